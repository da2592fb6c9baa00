# SPDX-License-Identifier: Apache-2.0
# Helpers shared by every CMakeLists.txt of the project.

add_library(nm_flags INTERFACE)
target_compile_options(nm_flags INTERFACE
  -Wall -Wextra -Wconversion -Wno-sign-conversion -Wno-format-truncation -Wstrict-prototypes
  -Wmissing-prototypes -Wvla -fvisibility=hidden -fno-common
  -fno-omit-frame-pointer)
# Assertions are part of every build: a process that has lost its invariants must end.
target_compile_options(nm_flags INTERFACE -UNDEBUG)
if(NM_WERROR)
  target_compile_options(nm_flags INTERFACE -Werror)
endif()
target_compile_definitions(nm_flags INTERFACE _GNU_SOURCE NM_VERSION="${PROJECT_VERSION}"
  NM_COMPAT_VERSION="2.0.5")
target_include_directories(nm_flags INTERFACE
  ${CMAKE_SOURCE_DIR}/host ${CMAKE_SOURCE_DIR}/include)

# Since version 15, GCC leaves the padding and the rest of a union uninitialized after `= { 0 }`.
target_compile_options(nm_flags INTERFACE $<$<C_COMPILER_ID:GNU>:-fzero-init-padding-bits=all>)

if(CMAKE_C_COMPILER_ID MATCHES "Clang")
  # clang reports variables that exist for their cleanup function, and assert(!"reason").
  target_compile_options(nm_flags INTERFACE -Wno-unknown-warning-option -Wno-unused-variable
    -Wno-string-conversion -Wno-string-plus-int -Wno-format-zero-length)
endif()

if(NM_SANITIZE)
  target_compile_options(nm_flags INTERFACE -fsanitize=address,undefined
    -fno-sanitize-recover=all)
  target_link_options(nm_flags INTERFACE -fsanitize=address,undefined)
  target_compile_definitions(nm_flags INTERFACE NM_SANITIZED=1)
  # The messages of UBSan need 25 MB of data in the program nomad, and the leak check of each
  # process reads them.
  if(NM_UBSAN_TRAP AND NOT NM_FUZZ)
    target_compile_options(nm_flags INTERFACE -fsanitize-undefined-trap-on-error)
    add_library(sanitizer_options OBJECT ${CMAKE_CURRENT_LIST_DIR}/sanitizer_options.c)
    target_sources(nm_flags INTERFACE
      $<$<STREQUAL:$<TARGET_PROPERTY:TYPE>,EXECUTABLE>:$<TARGET_OBJECTS:sanitizer_options>>)
  endif()
  # Checks that are calls compile faster than inline checks, and run slower.
  if(CMAKE_C_COMPILER_ID STREQUAL "GNU")
    target_compile_options(nm_flags INTERFACE
      $<$<NOT:$<BOOL:$<TARGET_PROPERTY:NM_HOT>>>:--param=asan-instrumentation-with-call-threshold=0>)
  endif()
  # The tests are about 250 large programs, which gold links faster than the default linker.
  include(CheckLinkerFlag)
  check_linker_flag(C -fuse-ld=gold NM_HAVE_GOLD)
  if(NM_HAVE_GOLD AND NOT NM_FUZZ)
    target_link_options(nm_flags INTERFACE -fuse-ld=gold)
  endif()
endif()
if(NM_TSAN)
  target_compile_options(nm_flags INTERFACE -fsanitize=thread)
  target_link_options(nm_flags INTERFACE -fsanitize=thread)
  target_compile_definitions(nm_flags INTERFACE NM_SANITIZED=1)
endif()
if(NM_COVERAGE)
  target_compile_options(nm_flags INTERFACE --coverage -fprofile-update=atomic)
  target_link_options(nm_flags INTERFACE --coverage)
endif()
if(NM_HARDEN)
  target_compile_options(nm_flags INTERFACE -D_FORTIFY_SOURCE=2
    -fstack-protector-strong -fstack-clash-protection
    -ftrivial-auto-var-init=zero)
  if(CMAKE_SYSTEM_PROCESSOR MATCHES "aarch64")
    target_compile_options(nm_flags INTERFACE -mbranch-protection=standard)
  else()
    target_compile_options(nm_flags INTERFACE -fcf-protection)
  endif()
  target_link_options(nm_flags INTERFACE -Wl,-z,relro,-z,now -Wl,-z,noexecstack)
endif()
if(NM_FUZZ)
  target_compile_options(nm_flags INTERFACE -fsanitize=fuzzer-no-link)
endif()

# The tests spend most of their time in these modules. The preset dev optimizes only them, because
# the optimization of the others would take longer than it saves.
set(NM_HOT_MODULES base model jobspec hcl store fsm sched wal consensus)

# nm_module(<name> [USES module...] [LIBS target...]): the static library of a module,
# made of all .c files in host/<name>.
function(nm_module name)
  cmake_parse_arguments(A "" "" "USES;LIBS" ${ARGN})
  file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/host/${name}/*.c)
  list(FILTER sources EXCLUDE REGEX "/main(_[a-z_]+)?\\.c$")
  if(NOT sources)
    add_library(module_${name} INTERFACE)
    target_link_libraries(module_${name} INTERFACE nm_flags ${A_LIBS})
    foreach(u ${A_USES})
      target_link_libraries(module_${name} INTERFACE module_${u})
    endforeach()
    return()
  endif()
  add_library(module_${name} STATIC ${sources})
  if(NM_SANITIZE AND name IN_LIST NM_HOT_MODULES)
    target_compile_options(module_${name} PRIVATE -O1)
    set_target_properties(module_${name} PROPERTIES NM_HOT ON)
  endif()
  target_link_libraries(module_${name} PUBLIC nm_flags ${A_LIBS})
  foreach(u ${A_USES})
    target_link_libraries(module_${name} PUBLIC module_${u})
  endforeach()
endfunction()

# The headers that the build generates. contrib/tidy needs them without the rest of the build.
add_custom_target(generated_headers)

# nm_protos(<target> <file.proto>...): gives it the messages that the files describe.
# csi.proto -> #include "csi.pb-c.h"
function(nm_protos target)
  set(out ${CMAKE_CURRENT_BINARY_DIR}/${target}.protos)
  file(MAKE_DIRECTORY ${out})
  foreach(proto ${ARGN})
    get_filename_component(proto ${proto} ABSOLUTE)
    get_filename_component(dir ${proto} DIRECTORY)
    get_filename_component(base ${proto} NAME_WLE)
    add_custom_command(OUTPUT ${out}/${base}.pb-c.c ${out}/${base}.pb-c.h DEPENDS ${proto} VERBATIM
      COMMAND ${PROTOC_C} -I${dir} --c_out=${out} ${proto})
    # Not our style.
    set_source_files_properties(${out}/${base}.pb-c.c PROPERTIES COMPILE_OPTIONS -w)
    target_sources(${target} PRIVATE ${out}/${base}.pb-c.c ${out}/${base}.pb-c.h)
    add_custom_target(${target}.${base}.proto DEPENDS ${out}/${base}.pb-c.h)
    add_dependencies(generated_headers ${target}.${base}.proto)
  endforeach()
  target_include_directories(${target} SYSTEM PRIVATE ${out})
  target_link_libraries(${target} PRIVATE PkgConfig::PROTOBUF_C)
endfunction()

# nm_plugin(<kind> <name> [FOR_TESTS] [LIBS target...] [PROTO file...]):
# plugins/<kind>-<name>, a shared object that links nothing of the host's.  driver -> driver-<name>.so
# LIBS: libraries that it needs, also for the files of plugins/common that it uses.  PROTO: its messages.
# FOR_TESTS: not installed, and not where an agent looks by itself.
function(nm_plugin kind name)
  cmake_parse_arguments(A "FOR_TESTS" "" "LIBS;PROTO" ${ARGN})
  file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.c)
  if(NOT sources)
    message(WARNING "${kind}-${name} has no sources yet")
    return()
  endif()
  add_library(plugin_${kind}_${name} MODULE ${sources})
  target_link_libraries(plugin_${kind}_${name} PRIVATE plugin_common ${A_LIBS})
  if(A_PROTO)
    nm_protos(plugin_${kind}_${name} ${A_PROTO})
  endif()
  set_target_properties(plugin_${kind}_${name} PROPERTIES
    PREFIX "" OUTPUT_NAME ${kind}-${name}
    LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/plugins)
  if(NOT NM_SANITIZE AND NOT NM_TSAN)
    target_link_options(plugin_${kind}_${name} PRIVATE -Wl,-z,defs)
  endif()
  target_link_options(plugin_${kind}_${name} PRIVATE -Wl,-z,now)
  if(A_FOR_TESTS)
    file(REMOVE ${CMAKE_BINARY_DIR}/plugins/${kind}-${name}.so) # of a build before this rule
    set_target_properties(plugin_${kind}_${name} PROPERTIES
      LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/plugins)
  else()
    install(TARGETS plugin_${kind}_${name}
      LIBRARY DESTINATION lib/nomad/plugins)
  endif()
endfunction()

# cmocka succeeds although it has skipped a case. Its output ends with this text if it has skipped
# a case and nothing has failed.
set(NM_CMOCKA_SKIPPED "SKIPPED TEST\\(S\\)\n$")

# The programs that the tests with the label system need.
add_custom_target(system_tests)

# nm_system_test(<test> [target...]): moves a test from contrib/check to contrib/check --system, which
# builds the targets for it.  For tests that need root, a large package, or much time.
function(nm_system_test test)
  get_test_property(${test} LABELS labels)
  list(REMOVE_ITEM labels fast NOTFOUND)
  set_property(TEST ${test} PROPERTY LABELS ${labels} system)
  if(ARGN)
    add_dependencies(system_tests ${ARGN})
  endif()
endfunction()

# nm_unit_tests(<module> [LIBS target...]): every test_*.c below tests/unit/<module> is a
# cmocka program of its own, labeled fast.  Data files live beside it; the
# macro NM_TEST_DIR names the folder.  A program that includes as_root.h has a second test,
# NAME.as_root, with the label system.
function(nm_unit_tests module)
  cmake_parse_arguments(A "" "" "LIBS" ${ARGN})
  file(GLOB_RECURSE tests CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/tests/unit/${module}/test_*.c)
  foreach(t ${tests})
    get_filename_component(base ${t} NAME_WE)
    string(REPLACE "test_" "" base ${base})
    set(target unit_${module}_${base})
    set(test unit.${module}.${base})
    add_executable(${target} ${t})
    target_compile_options(${target} PRIVATE -Wno-missing-prototypes)
    target_include_directories(${target} PRIVATE ${CMAKE_SOURCE_DIR}/tests/unit/${module})
    target_compile_definitions(${target} PRIVATE
      NM_TEST_DIR="${CMAKE_SOURCE_DIR}/tests/unit/${module}"
      NM_BUILD_DIR="${CMAKE_BINARY_DIR}")
    target_link_libraries(${target} PRIVATE module_${module} nm_flags PkgConfig::CMOCKA ${A_LIBS})
    set_target_properties(${target} PROPERTIES
      RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
    set(properties LABELS "fast\;unit" TIMEOUT 300 SKIP_REGULAR_EXPRESSION "${NM_CMOCKA_SKIPPED}")
    add_test(NAME ${test} COMMAND ${target})
    set_tests_properties(${test} PROPERTIES ${properties})
    file(STRINGS ${t} has_root_cases REGEX "^#include .*as_root\\.h")
    if(has_root_cases)
      add_test(NAME ${test}.as_root COMMAND ${target} --as-root)
      set_tests_properties(${test}.as_root PROPERTIES ${properties})
      nm_system_test(${test}.as_root ${target})
    endif()
  endforeach()
endfunction()
