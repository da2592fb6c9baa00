# SPDX-License-Identifier: Apache-2.0
# Each fuzz_<x>.c is a target with LLVMFuzzerTestOneInput that is linked with module <x>, or with the
# module that fuzz_<x>.module names. The fuzz preset builds libFuzzer programs. Other presets build programs
# that run with the files of tests/fuzz/corpus/<x>/ and of its subfolders as a test.
file(GLOB targets CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/fuzz_*.c
     ${CMAKE_CURRENT_SOURCE_DIR}/*/fuzz_*.c)
foreach(t ${targets})
  get_filename_component(name ${t} NAME_WE)
  get_filename_component(folder ${t} DIRECTORY)
  string(REPLACE "fuzz_" "" module ${name})
  set(corpus ${CMAKE_CURRENT_SOURCE_DIR}/corpus/${module})
  if(EXISTS ${folder}/${name}.module)
    file(READ ${folder}/${name}.module module)
    string(STRIP "${module}" module)
  endif()
  if(NM_FUZZ)
    add_executable(${name} ${t})
    target_link_options(${name} PRIVATE -fsanitize=fuzzer)
  else()
    add_executable(${name} ${t} run/replay.c)
    add_test(NAME fuzz.${name} COMMAND ${name} ${corpus})
    set_tests_properties(fuzz.${name} PROPERTIES LABELS "fast;fuzz" TIMEOUT 120)
  endif()
  target_link_libraries(${name} PRIVATE module_${module} nm_flags)
  target_include_directories(${name} PRIVATE ${CMAKE_SOURCE_DIR}/plugins)
endforeach()

# These targets decode untrusted input, so the work and the memory for each input are limited.
set(counted strcmp strncasecmp memcmp memcpy memmove memset malloc calloc realloc free)
list(TRANSFORM counted PREPEND "-Wl,--wrap=")
foreach(target fuzz_rpc fuzz_model fuzz_http fuzz_hcl)
  target_sources(${target} PRIVATE run/budget.c)
  target_link_options(${target} PRIVATE ${counted})
endforeach()

target_link_libraries(fuzz_grpc PRIVATE nm_grpc)
nm_protos(fuzz_grpc ${CMAKE_SOURCE_DIR}/tests/plugins/src/note.proto)
