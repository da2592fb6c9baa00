# SPDX-License-Identifier: Apache-2.0
# The modules, lowest first.  USES repeats tests/modules/modules.txt for the linker.
nm_module(base LIBS PkgConfig::OPENSSL PkgConfig::PCRE2 PkgConfig::SECCOMP PkgConfig::MNL ${B2_LIBRARY} crypt unistring m Threads::Threads)
if(NM_FIPS)
  set_source_files_properties(base/crypto/fips.c PROPERTIES COMPILE_DEFINITIONS NM_FIPS=1)
endif()
nm_module(model USES base LIBS PkgConfig::JANSSON)
nm_module(jobspec USES model base)
nm_module(hcl USES model base LIBS PkgConfig::MPFR PkgConfig::YAML PkgConfig::CONFIG PkgConfig::JANSSON gmp)
nm_module(template USES model base LIBS PkgConfig::YAML)
nm_module(store USES jobspec model base)
nm_module(acl USES hcl model base)
nm_module(gossip USES model base)
nm_module(fsm USES store model base)
nm_module(sched USES store jobspec model base)
nm_module(wal USES base)
nm_module(proxy USES model base LIBS PkgConfig::UV PkgConfig::OPENSSL)
nm_module(net USES base LIBS PkgConfig::UV PkgConfig::OPENSSL PkgConfig::CURL)
nm_module(rpc USES net model base)
nm_module(http USES net model base LIBS nm_http_parser wslay PkgConfig::ZLIB)
nm_module(executor USES base)
nm_module(launcher USES executor model base LIBS PkgConfig::SECCOMP PkgConfig::MNL)
nm_module(plugin USES launcher executor net hcl model base LIBS ltdl PkgConfig::JANSSON)
nm_module(ui USES base)
nm_module(consensus USES wal base LIBS nm_raft)
nm_module(server USES consensus fsm sched rpc wal gossip store acl net hcl jobspec model base LIBS PkgConfig::ZLIB)
nm_module(endpoints USES server consensus fsm sched store acl rpc hcl jobspec model base)
nm_module(import USES hcl jobspec model base LIBS PkgConfig::YAML)
nm_module(client USES plugin launcher rpc http acl net template jobspec model base)
nm_module(cli USES http net template hcl jobspec model base LIBS PkgConfig::JANSSON PkgConfig::CURL
  PkgConfig::OPENSSL PkgConfig::ZLIB wslay)
nm_module(api USES server client ui http rpc net acl store jobspec model base)
# The module agent implements the hooks of cli.h, and calls no function of cli.
nm_module(agent USES api endpoints server client http rpc plugin net wal fsm sched gossip acl store template hcl jobspec model base)

# The command `operator snapshot agent` names and deletes snapshots as the plugin does.
set(snapshot_name ${CMAKE_SOURCE_DIR}/plugins/common/text/snapshot_name.c)
target_sources(module_agent PRIVATE ${snapshot_name})
# `job validate` checks ulimits and capabilities with the code of the drivers.
set(linux_options ${CMAKE_SOURCE_DIR}/plugins/common/text/linux_options.c)
target_sources(module_cli PRIVATE ${linux_options})
# The daemon and the drivers read the user of a task with the same code.
set(task_user ${CMAKE_SOURCE_DIR}/plugins/common/text/task_user.c)
target_sources(module_base PRIVATE ${task_user})
# The executor and the drivers read the state of a process with the same code.
set(proc_stat ${CMAKE_SOURCE_DIR}/plugins/common/task/proc_stat.c)
target_sources(module_executor PRIVATE ${proc_stat})
# The daemon and the drivers avoid file systems that can hang with the same code.
set(path_walk ${CMAKE_SOURCE_DIR}/plugins/common/task/path_walk.c)
target_sources(module_base PRIVATE ${path_walk})
set_source_files_properties(agent/backup_command.c ${snapshot_name}
  client/hooks/hook_task_dir.c client/hooks/hook_user.c jobspec/validate/validate_ingress.c
  launcher/users.c ${task_user}
  base/node_mounts.c client/volumes/guarded_paths.c plugin/program_search.c ${path_walk}
  executor/start.c executor/state.c executor/tree.c ${proc_stat}
  cli/review/check.c executor/isolation/privileges.c ${linux_options}
  PROPERTIES INCLUDE_DIRECTORIES ${CMAKE_SOURCE_DIR}/plugins)

# The files of the page, packed into the program.
file(GLOB_RECURSE page CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/ui/page/*)
# Its libraries are files of their packages (docs/DEPENDENCIES.md).
set(NM_JAVASCRIPT_PATH /usr/local/share/nomad-build/usr/share/javascript /usr/share/javascript
  CACHE STRING "Folders that contain the libraries of the web page")
set(page_libraries)
foreach(file codemirror/lib/codemirror.js codemirror/lib/codemirror.css codemirror/addon/mode/simple.js
    dygraphs/dygraph.min.js xterm/addons/fit/xterm-addon-fit.js xterm/xterm.js xterm/xterm.css)
  unset(page_library)
  find_file(page_library ${file} PATHS ${NM_JAVASCRIPT_PATH} NO_CACHE NO_DEFAULT_PATH NO_CMAKE_FIND_ROOT_PATH)
  if(NOT page_library)
    message(FATAL_ERROR "The web page needs ${file}. Run contrib/packages, or set NM_JAVASCRIPT_PATH (docs/DEPENDENCIES.md).")
  endif()
  list(APPEND page_libraries ${page_library})
endforeach()
set(NM_PAGE_LIBRARIES "${page_libraries}" CACHE INTERNAL "for contrib/sbom")
add_custom_command(OUTPUT ${CMAKE_CURRENT_BINARY_DIR}/ui_files.c
  COMMAND ${Python3_EXECUTABLE} ${CMAKE_CURRENT_SOURCE_DIR}/ui/embed.py ${CMAKE_CURRENT_SOURCE_DIR}/ui/page
    ${CMAKE_CURRENT_BINARY_DIR}/ui_files.c ${page_libraries}
  DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/ui/embed.py ${page} ${page_libraries} VERBATIM)
target_sources(module_ui PRIVATE ${CMAKE_CURRENT_BINARY_DIR}/ui_files.c)

# The OpenAPI description, packed into the program.
file(GLOB openapi_sources CONFIGURE_DEPENDS api/openapi/*.py api/*.tbl.h acl/*.tbl.h rpc/*.tbl.h model/objects/*.tbl.h)
add_custom_command(OUTPUT ${CMAKE_CURRENT_BINARY_DIR}/openapi.c
  COMMAND ${Python3_EXECUTABLE} -B ${CMAKE_CURRENT_SOURCE_DIR}/api/openapi/generate.py ${PROJECT_VERSION}
    ${CMAKE_CURRENT_BINARY_DIR}/openapi.c
  DEPENDS ${openapi_sources} VERBATIM)
target_sources(module_api PRIVATE ${CMAKE_CURRENT_BINARY_DIR}/openapi.c)

# Where an installation has the agent's helpers, seen from its program.
file(RELATIVE_PATH libexec ${CMAKE_INSTALL_FULL_BINDIR} ${CMAKE_INSTALL_FULL_LIBEXECDIR}/nomad)
file(RELATIVE_PATH plugins ${CMAKE_INSTALL_FULL_BINDIR} ${CMAKE_INSTALL_PREFIX}/lib/nomad/plugins)
target_compile_definitions(module_agent PRIVATE NM_LIBEXEC_REL="${libexec}" NM_PLUGINS_REL="${plugins}")
set_source_files_properties(cli/job/job_import.c PROPERTIES COMPILE_DEFINITIONS NM_LIBEXEC_REL="${libexec}")

# The programs. Each has a folder in programs/.
add_executable(nomad programs/nomad/main.c)
target_link_libraries(nomad PRIVATE module_cli module_agent)
# The command line needs only those parts of the agent that read and check files.
target_compile_options(module_agent PRIVATE -ffunction-sections -fdata-sections)
target_link_options(nomad PRIVATE -Wl,--gc-sections)
add_executable(nomad-agent programs/agent/main.c)
target_link_libraries(nomad-agent PRIVATE module_agent)
install(TARGETS nomad nomad-agent RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})
add_executable(nomad-executor programs/executor/main.c)
# The archives by themselves, without what base needs elsewhere (OpenSSL, PCRE2): a
# supervisor is static and small.
target_link_libraries(nomad-executor PRIVATE nm_flags $<TARGET_FILE:module_executor>
  $<TARGET_FILE:module_base>)
add_dependencies(nomad-executor module_executor module_base)
set_property(TARGET nomad-executor APPEND PROPERTY LINK_DEPENDS
  $<TARGET_FILE:module_executor> $<TARGET_FILE:module_base>)
if(NOT NM_SANITIZE AND NOT NM_TSAN)
  target_link_options(nomad-executor PRIVATE -static-pie)
endif()
install(TARGETS nomad-executor RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/nomad)
add_executable(nomad-launcher programs/launcher/main.c)
target_link_libraries(nomad-launcher PRIVATE module_launcher)
install(TARGETS nomad-launcher RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/nomad)
add_executable(nomad-plugin-worker programs/plugin-worker/main.c)
target_link_libraries(nomad-plugin-worker PRIVATE module_plugin)
install(TARGETS nomad-plugin-worker RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/nomad)
add_executable(nomad-unpack programs/unpack/main.c base/confine.c base/mounts.c base/artifact_filter.c)
target_link_libraries(nomad-unpack PRIVATE nm_flags PkgConfig::ARCHIVE PkgConfig::SECCOMP)
install(TARGETS nomad-unpack RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/nomad)
add_executable(nomad-import programs/import/main.c)
target_link_libraries(nomad-import PRIVATE module_import)
install(TARGETS nomad-import RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/nomad)
add_executable(nomad-proxy programs/proxy/main.c)
target_link_libraries(nomad-proxy PRIVATE module_proxy)
install(TARGETS nomad-proxy RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/nomad)

# The agent speaks with its helpers in numbers that change: one built alone would find old ones.
foreach(helper nomad-agent nomad-executor nomad-launcher nomad-plugin-worker nomad-unpack nomad-import nomad-proxy)
  if(TARGET nomad AND TARGET ${helper})
    add_dependencies(nomad ${helper})
  endif()
endforeach()
