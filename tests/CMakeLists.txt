# SPDX-License-Identifier: Apache-2.0
add_library(fast_keys OBJECT fast_keys.c)
target_link_libraries(fast_keys PRIVATE nm_flags PkgConfig::OPENSSL)

foreach(module base model jobspec hcl template store acl gossip fsm sched wal proxy net rpc http launcher executor plugin
             consensus server endpoints client import cli agent)
  nm_unit_tests(${module} LIBS module_jobspec fast_keys)
endforeach()

# These tests run the programs.
file(GLOB run_programs CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/unit/launcher/test_*.c)
foreach(t ${run_programs})
  get_filename_component(base ${t} NAME_WE)
  string(REPLACE "test_" "" base ${base})
  add_dependencies(unit_launcher_${base} nomad-launcher nomad-executor)
endforeach()

add_dependencies(unit_plugin_process_drivers nomad-launcher nomad-executor
  nomad-plugin-worker plugin_driver_raw_exec plugin_driver_exec)

# These tests read the facts of plugins.
add_dependencies(unit_agent_private_paths plugin_discovery_consul plugin_secrets_vault
  plugin_driver_docker plugin_driver_exec plugin_driver_java plugin_driver_qemu)
add_dependencies(unit_agent_claimed_settings plugin_discovery_consul plugin_secrets_vault
  plugin_driver_docker plugin_driver_exec plugin_driver_raw_exec plugin_metrics_statsd plugin_blob_azure_blob)

# This test gets its requests from the code of the plugin.
target_sources(unit_client_consul PRIVATE ../plugins/discovery-consul/templates.c
  ../plugins/common/text/text.c)
target_include_directories(unit_client_consul PRIVATE ../plugins)
foreach(name base_path_walk base_task_user executor_state launcher_supervisor plugin_process_drivers)
  target_include_directories(unit_${name} PRIVATE ../plugins)
endforeach()

# This test runs the login plugin in its own process, with simulated time.
target_sources(unit_endpoints_rpc_login PRIVATE $<TARGET_OBJECTS:plugin_auth_oidc>)
target_link_libraries(unit_endpoints_rpc_login PRIVATE plugin_common PkgConfig::JANSSON PkgConfig::OPENSSL)

target_link_options(unit_endpoints_absence PRIVATE -Wl,--wrap=node_locator_start,--wrap=node_locator_cancel,--wrap=health_tally_add_alloc)
target_link_options(unit_client_acme_watch PRIVATE
  -Wl,--wrap=net_request_send,--wrap=net_fetch_cancel,--wrap=alloc_find_port,--wrap=alloc_services_update_proxies
  -Wl,--wrap=statedb_put,--wrap=statedb_get)

# All cases of this test need root.
nm_system_test(unit.launcher.isolation unit_launcher_isolation)

# The longest tests begin first, so that all processors are used until the end.
set_tests_properties(unit.sched.bounds PROPERTIES COST 50)

# This test counts the bytes that are compared and moved.
set(counted strcmp strcasecmp strncmp strncasecmp memcmp strlen strstr memcpy memmove memset)
list(TRANSFORM counted PREPEND "-Wl,--wrap=")
target_link_options(unit_jobspec_growth PRIVATE ${counted})

add_test(NAME modules.includes COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/check.py ${CMAKE_CURRENT_SOURCE_DIR}/modules/modules.txt
  ${CMAKE_SOURCE_DIR}/host)
add_test(NAME modules.columns COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/columns.py ${CMAKE_SOURCE_DIR}/host ${CMAKE_SOURCE_DIR}/include
  ${CMAKE_SOURCE_DIR}/plugins ${CMAKE_SOURCE_DIR}/sdk ${CMAKE_SOURCE_DIR}/tests)
add_test(NAME modules.boundaries COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/boundaries.py ${CMAKE_SOURCE_DIR})
set_tests_properties(modules.boundaries PROPERTIES LABELS "fast;modules")
add_test(NAME modules.appends COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/appends.py ${CMAKE_SOURCE_DIR})
set_tests_properties(modules.appends PROPERTIES LABELS "fast;modules")
add_test(NAME modules.bounds COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/bounds.py ${CMAKE_SOURCE_DIR})
set_tests_properties(modules.bounds PROPERTIES LABELS "fast;modules")
add_test(NAME modules.searches COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/searches.py ${CMAKE_SOURCE_DIR})
set_tests_properties(modules.searches PROPERTIES LABELS "fast;modules")
add_test(NAME modules.errors COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/errors.py
  ${CMAKE_SOURCE_DIR}/host ${CMAKE_SOURCE_DIR}/sdk ${CMAKE_CURRENT_SOURCE_DIR})
add_test(NAME modules.metrics COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/metrics.py ${CMAKE_SOURCE_DIR}/host)
add_test(NAME modules.messages COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/messages.py ${CMAKE_SOURCE_DIR})
add_test(NAME modules.cites COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/cites.py ${CMAKE_SOURCE_DIR})
add_test(NAME modules.environment COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/environment.py ${CMAKE_SOURCE_DIR})
add_test(NAME modules.properties COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/properties.py ${CMAKE_SOURCE_DIR})
set_tests_properties(modules.properties PROPERTIES LABELS "fast;modules")
add_test(NAME modules.names COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/names.py ${CMAKE_SOURCE_DIR})
add_test(NAME modules.unused COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/unused.py ${CMAKE_SOURCE_DIR})
add_test(NAME modules.options COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/options.py ${CMAKE_SOURCE_DIR})
set_tests_properties(modules.options PROPERTIES LABELS "fast;modules")
add_test(NAME modules.products COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/products.py ${CMAKE_SOURCE_DIR})
set_tests_properties(modules.products PROPERTIES LABELS "fast;modules")
add_test(NAME modules.proposals COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/proposals.py ${CMAKE_SOURCE_DIR})
set_tests_properties(modules.proposals PROPERTIES LABELS "fast;modules")
add_test(NAME modules.page COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/page.py ${CMAKE_SOURCE_DIR})
add_test(NAME modules.links COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/links.py ${CMAKE_SOURCE_DIR})
add_test(NAME modules.license COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/license.py ${CMAKE_SOURCE_DIR})
add_test(NAME modules.file_map COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/file_map.py ${CMAKE_SOURCE_DIR})
file(GLOB module_names LIST_DIRECTORIES true RELATIVE ${CMAKE_SOURCE_DIR}/host ${CMAKE_SOURCE_DIR}/host/*/)
list(FILTER module_names EXCLUDE REGEX "\\.|^programs$")
list(TRANSFORM module_names REPLACE "(.+)" "$<TARGET_FILE:module_\\1>")
add_test(NAME modules.daemon COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/daemon.py $<TARGET_FILE:nomad-agent> $<TARGET_FILE:module_cli> ${module_names})
set_tests_properties(modules.daemon PROPERTIES LABELS "fast;modules")
add_test(NAME modules.symbols COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/symbols.py $<TARGET_FILE:nomad> $<TARGET_FILE:nomad-agent> ${module_names})
add_test(NAME modules.cycles COMMAND ${Python3_EXECUTABLE}
  ${CMAKE_CURRENT_SOURCE_DIR}/modules/cycles.py ${PROJECT_SOURCE_DIR} ${PROJECT_BINARY_DIR})
add_test(NAME modules.picture COMMAND ${Python3_EXECUTABLE} ${CMAKE_CURRENT_SOURCE_DIR}/modules/picture.py ${PROJECT_SOURCE_DIR})
add_test(NAME modules.states COMMAND ${Python3_EXECUTABLE} ${CMAKE_CURRENT_SOURCE_DIR}/modules/states.py ${PROJECT_SOURCE_DIR}/host)
add_test(NAME modules.saved_keys COMMAND ${Python3_EXECUTABLE} ${CMAKE_CURRENT_SOURCE_DIR}/modules/saved_keys.py ${PROJECT_SOURCE_DIR}/host)
set_tests_properties(modules.cycles modules.picture modules.saved_keys modules.states PROPERTIES LABELS "fast;modules")
set_tests_properties(modules.includes modules.columns modules.errors modules.metrics modules.cites modules.messages modules.environment modules.names modules.unused modules.page modules.links modules.license modules.file_map modules.symbols PROPERTIES LABELS "fast;modules")

file(GLOB folders CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*/CMakeLists.txt)
foreach(f ${folders})
  get_filename_component(dir ${f} DIRECTORY)
  if(dir MATCHES "/bench$" AND (NM_SANITIZE OR NM_TSAN))
    # Measurements with sanitizers mean nothing. contrib/check --system builds the benchmarks.
    add_subdirectory(${dir} EXCLUDE_FROM_ALL)
  else()
    add_subdirectory(${dir})
  endif()
endforeach()

# Fewer tests run beside this long one, so that it stays within its time limit.
set_tests_properties(unit.endpoints.stories PROPERTIES PROCESSORS 2)
