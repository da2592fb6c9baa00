# SPDX-License-Identifier: Apache-2.0
# The simulator runs real modules in a simulated environment (simenv.h). Its programs print
# the seed of each violation. SIM_SEEDS=<n> runs n seeds, and SIM_SEED=<n> SIM_VERBOSE=1 prints
# the events of one. The tests have the time limit of ctest, which contrib/check --full raises.
add_library(sim_env STATIC simenv.c seeds.c)
target_link_libraries(sim_env PUBLIC module_base nm_flags)
target_include_directories(sim_env PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})

# The consensus module without the other modules of a server.
add_executable(sim_consensus sim_consensus.c)
target_link_libraries(sim_consensus PRIVATE sim_env module_consensus)
foreach(scenario one three members lost restore moved)
  add_test(NAME sim.consensus.${scenario} COMMAND sim_consensus ${scenario})
  set_tests_properties(sim.consensus.${scenario} PROPERTIES LABELS "fast;sim" COST 50)
endforeach()

# Complete servers without RPC methods.
add_executable(sim_server sim_server.c)
target_link_libraries(sim_server PRIVATE sim_env fast_keys module_server)
foreach(servers 1 3)
  add_test(NAME sim.server.${servers} COMMAND sim_server ${servers})
  set_tests_properties(sim.server.${servers} PROPERTIES LABELS "fast;sim")
endforeach()

# The same servers with a job that crashes each leader that evaluates it.
add_executable(sim_poison sim_poison.c)
target_link_options(sim_poison PRIVATE -Wl,--wrap=sched_process)
target_link_libraries(sim_poison PRIVATE sim_env fast_keys module_server)
add_test(NAME sim.poison COMMAND sim_poison)
set_tests_properties(sim.poison PROPERTIES LABELS "fast;sim")

# Complete servers with their RPC methods.
add_executable(sim_methods sim_methods.c sim_clients.c)
target_link_libraries(sim_methods PRIVATE sim_env fast_keys module_endpoints)
foreach(servers 1 3)
  add_test(NAME sim.methods.${servers} COMMAND sim_methods ${servers})
  set_tests_properties(sim.methods.${servers} PROPERTIES LABELS "fast;sim")
endforeach()

# Complete servers and clients, with a simulated launcher and task driver.
file(GLOB work_sources CONFIGURE_DEPENDS work/*.c)
file(STRINGS work/replaced.tbl.h replaced REGEX "^R\\(")
list(TRANSFORM replaced REPLACE "^R\\((.*)\\)$" "-Wl,--wrap=\\1")
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS work/replaced.tbl.h)
add_executable(sim_work ${work_sources})
target_compile_options(sim_work PRIVATE -Wno-unused-parameter)
target_link_options(sim_work PRIVATE ${replaced})
target_link_libraries(sim_work PRIVATE sim_env module_endpoints module_client)
foreach(part RANGE 3)
  set(seeds SIM_PARTS=4 SIM_PART=${part})
  if(NOT NM_SANITIZE) # The build with sanitizers has run the first 300 seeds.
    list(APPEND seeds SIM_FROM=301)
  endif()
  add_test(NAME sim.work.${part} COMMAND sim_work)
  set_tests_properties(sim.work.${part} PROPERTIES LABELS "fast;sim" COST 20 ENVIRONMENT "${seeds}")
endforeach()
add_test(NAME sim.work.twice COMMAND sim_work twice)
set_tests_properties(sim.work.twice PROPERTIES LABELS "fast;sim" COST 50)

# The creation of a cluster.
add_executable(sim_form sim_form.c)
target_link_libraries(sim_form PRIVATE sim_env fast_keys module_server)
add_test(NAME sim.form COMMAND sim_form)
set_tests_properties(sim.form PROPERTIES LABELS "fast;sim")

# The journal of a client, with crashes of the agent and of the machine.
add_executable(sim_journal sim_journal.c)
target_link_libraries(sim_journal PRIVATE sim_env module_client)
add_test(NAME sim.journal COMMAND sim_journal)
set_tests_properties(sim.journal PROPERTIES LABELS "fast;sim")

# Checks that the simulator finds the first twelve inserted bugs. contrib/check --full
# inserts all of them.
if(NOT NM_SANITIZE)
  add_test(NAME sim.planted COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/planted ${CMAKE_BINARY_DIR}
                                    --first 12 --seeds 150)
  set_tests_properties(sim.planted PROPERTIES LABELS "sim" TIMEOUT 1200)
  nm_system_test(sim.planted)
endif()

add_test(NAME sim.planted.text COMMAND ${Python3_EXECUTABLE} ${CMAKE_CURRENT_SOURCE_DIR}/planted --check)
set_tests_properties(sim.planted.text PROPERTIES LABELS "fast;modules")
