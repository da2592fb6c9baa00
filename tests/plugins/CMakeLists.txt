# SPDX-License-Identifier: Apache-2.0
# Plugins for tests: a correct one, and one for each fault that the host must handle.
function(test_plugin name source)
  add_library(${name} MODULE ${source})
  target_link_libraries(${name} PRIVATE nm_flags)
  target_compile_definitions(${name} PRIVATE ${ARGN})
  target_link_options(${name} PRIVATE -Wl,-z,now)
  set_target_properties(${name} PROPERTIES PREFIX "" OUTPUT_NAME ${name}
    LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/plugins)
  list(APPEND made ${name})
  set(made ${made} PARENT_SCOPE)
endfunction()

test_plugin(driver-hello src/hello.c)
test_plugin(driver-hello-image src/hello.c IMAGE_FLAGS=NOMAD_CAN_EXEC)
test_plugin(driver-hello-outside src/hello.c IMAGE_FLAGS=NOMAD_CAN_EXEC+NOMAD_EXEC_IN_TASK)
set(n 0)
foreach(bad crash hang abi sizes ops symbol load init name flood default none recover)
  math(EXPR n "${n} + 1")
  test_plugin(driver-bad-${bad} src/bad.c BAD=${n})
endforeach()
test_plugin(discovery-template ${CMAKE_SOURCE_DIR}/sdk/template-discovery/template.c)
test_plugin(device-template ${CMAKE_SOURCE_DIR}/sdk/template-device/template.c)
test_plugin(storage-template ${CMAKE_SOURCE_DIR}/sdk/template-storage/template.c)
test_plugin(logs-template ${CMAKE_SOURCE_DIR}/sdk/template-logs/template.c)
test_plugin(driver-facts src/facts.c)
test_plugin(driver-facts-old src/facts.c OLD_ABI)
test_plugin(secrets-salted src/salted.c)
test_plugin(metrics-crash src/push_crash.c)
foreach(version 0 1 2 3)
  test_plugin(driver-versions-${version} src/versions.c VERSION=${version})
endforeach()

# The unit tests of the module plugin load these plugins and start these programs.
foreach(t unit_plugin_mock unit_plugin_exec unit_plugin_bad unit_plugin_fetch unit_plugin_cli
    unit_plugin_versions unit_plugin_secrets unit_plugin_facts
    unit_plugin_discovery)
  if(TARGET ${t})
    add_dependencies(${t} ${made} nomad-plugin-worker nomad-launcher nomad-executor
      plugin_driver_mock plugin_driver_goplugin plugin_fetch_http plugin_metrics_prometheus
      plugin_secrets_file plugin_secrets_env plugin_secrets_vault plugin_controller_dns)
  endif()
endforeach()

# Link the object files of a plugin with the mock host, to test rare responses of its service.
# The test FOLDER/NAME has the source FOLDER/test_NAME.c, unless SOURCE names another file.
function(mock_test test kind_name)
  cmake_parse_arguments(A "" "SOURCE" "LIBS" ${ARGN})
  get_filename_component(name ${test} NAME)
  get_filename_component(folder ${CMAKE_CURRENT_SOURCE_DIR}/${test} DIRECTORY)
  string(REPLACE "-" "_" plugin plugin_${kind_name})
  if(NOT A_SOURCE)
    set(A_SOURCE test_${name}.c)
  endif()
  add_executable(plugins_${name} ${folder}/${A_SOURCE} $<TARGET_OBJECTS:${plugin}>)
  add_dependencies(plugins_${name} ${plugin})
  target_link_libraries(plugins_${name} PRIVATE plugin_common nomad-mock-host PkgConfig::CMOCKA ${A_LIBS})
  set_target_properties(plugins_${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
  add_test(NAME plugins.mock.${name} COMMAND plugins_${name})
  set_tests_properties(plugins.mock.${name} PROPERTIES LABELS "fast;plugins" TIMEOUT 120
    SKIP_REGULAR_EXPRESSION "${NM_CMOCKA_SKIPPED}")
endfunction()
mock_test(secrets/vault secrets-vault LIBS PkgConfig::JANSSON)
mock_test(consul_mesh discovery-consul LIBS PkgConfig::JANSSON)
mock_test(drivers/qemu driver-qemu)
set(docker_libraries PkgConfig::JANSSON PkgConfig::PCRE2 Threads::Threads)
mock_test(drivers/docker driver-docker LIBS ${docker_libraries})
# The driver finds the launcher, which connects it to shims, beside the running program.
set_target_properties(plugins_docker PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/bin)
add_dependencies(plugins_docker nomad-launcher)
mock_test(drivers/docker_rights driver-docker LIBS ${docker_libraries})
mock_test(drivers/docker_exec driver-docker LIBS ${docker_libraries})
target_link_options(plugins_docker_exec PRIVATE -Wl,--wrap=clock_gettime,--wrap=poll)
mock_test(drivers/docker_ports driver-docker LIBS ${docker_libraries})
mock_test(drivers/docker_output driver-docker LIBS ${docker_libraries})
mock_test(drivers/docker_version driver-docker LIBS ${docker_libraries})
mock_test(drivers/podman driver-podman LIBS PkgConfig::JANSSON Threads::Threads)
foreach(driver docker podman)
  mock_test(drivers/${driver}_options driver-${driver} SOURCE test_engine_options.c
    LIBS ${docker_libraries})
  target_compile_definitions(plugins_${driver}_options PRIVATE DRIVER_${driver})
endforeach()
mock_test(devices/nvidia device-nvidia)
mock_test(devices/gpu device-gpu)
mock_test(statsd metrics-statsd LIBS m)
mock_test(secrets/gcp_kms secrets-gcp_kms LIBS PkgConfig::JANSSON PkgConfig::OPENSSL)
mock_test(secrets/gcp_secrets secrets-gcp_secrets LIBS PkgConfig::JANSSON PkgConfig::OPENSSL)
mock_test(secrets/aws_secrets secrets-aws_secrets
  LIBS PkgConfig::CURL PkgConfig::JANSSON PkgConfig::OPENSSL PkgConfig::EXPAT Threads::Threads)
mock_test(secrets/keyvault secrets-azure_keyvault LIBS PkgConfig::CURL PkgConfig::JANSSON PkgConfig::OPENSSL Threads::Threads)
mock_test(kubernetes_services discovery-kubernetes LIBS PkgConfig::JANSSON PkgConfig::YAML Threads::Threads)
mock_test(otlp metrics-otlp LIBS PkgConfig::JANSSON PkgConfig::OPENSSL Threads::Threads)
mock_test(elasticsearch logs-elasticsearch LIBS PkgConfig::JANSSON)
mock_test(promql scaling-promql LIBS PkgConfig::JANSSON)
mock_test(azure_monitor logs-azure_monitor LIBS PkgConfig::JANSSON PkgConfig::OPENSSL Threads::Threads)
mock_test(loki logs-loki LIBS PkgConfig::JANSSON)
foreach(sink syslog fluentd)
  mock_test(${sink}_lock logs-${sink} SOURCE test_log_lock.c
    LIBS PkgConfig::JANSSON PkgConfig::OPENSSL PkgConfig::MSGPACK Threads::Threads)
  target_link_options(plugins_${sink}_lock PRIVATE -Wl,--wrap=clock_gettime)
endforeach()
mock_test(blob_s3 blob-s3 LIBS PkgConfig::CURL PkgConfig::JANSSON PkgConfig::OPENSSL PkgConfig::EXPAT Threads::Threads)
mock_test(azure_page discovery-azure LIBS PkgConfig::CURL PkgConfig::JANSSON PkgConfig::OPENSSL Threads::Threads)
mock_test(proxies/traefik proxy-traefik)
mock_test(proxies/envoy proxy-envoy LIBS module_model PkgConfig::JANSSON)
mock_test(fetch_http fetch-http)
mock_test(fetch_git fetch-git LIBS PkgConfig::CURL)
mock_test(fetch_azure_blob fetch-azure_blob
  LIBS PkgConfig::CURL PkgConfig::JANSSON PkgConfig::OPENSSL PkgConfig::EXPAT Threads::Threads)

mock_test(jwt auth-oidc LIBS PkgConfig::JANSSON PkgConfig::OPENSSL)
mock_test(opa policy-opa LIBS PkgConfig::JANSSON PkgConfig::OPENSSL)
mock_test(sentinel policy-sentinel LIBS PkgConfig::JANSSON PkgConfig::PCRE2 m)
target_compile_definitions(plugins_sentinel PRIVATE
  SENTINEL_CASES="${CMAKE_CURRENT_SOURCE_DIR}/src/sentinel.txt")

# Replaces the library of NVIDIA's driver.
add_library(fake_nvml SHARED src/nvml.c)
set_target_properties(fake_nvml PROPERTIES PREFIX "" OUTPUT_NAME libnvidia-ml SUFFIX .so.1
  LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/plugins)
set(nvml ${CMAKE_BINARY_DIR}/tests/plugins/libnvidia-ml.so.1)
file(WRITE ${nvml}.cards "GPU-1 15360 ok Tesla T4\nGPU-2 40960 mig A100\n")
target_compile_definitions(plugins_nvidia PRIVATE FAKE_NVML="${nvml}")
add_dependencies(plugins_nvidia fake_nvml)
mock_test(drivers/kubernetes driver-kubernetes LIBS PkgConfig::JANSSON PkgConfig::YAML wslay Threads::Threads)
target_link_options(plugins_kubernetes PRIVATE -Wl,--wrap=watch_now_ns)

# The gRPC client that plugins share, with a server in Python.
add_executable(plugins_grpc test_grpc.c)
target_compile_definitions(plugins_grpc PRIVATE
  GRPC_SERVER="${CMAKE_CURRENT_SOURCE_DIR}/src/grpc_server.py")
target_link_libraries(plugins_grpc PRIVATE plugin_common nm_grpc PkgConfig::CMOCKA Threads::Threads)
nm_protos(plugins_grpc src/note.proto)
set_target_properties(plugins_grpc PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
add_test(NAME plugins.grpc COMMAND plugins_grpc)
set_tests_properties(plugins.grpc PROPERTIES LABELS "plugins" TIMEOUT 60)
nm_system_test(plugins.grpc plugins_grpc) # needs python3-grpcio

foreach(name autoscaler dns dns_lookup runtime targets)
  add_executable(plugins_${name} test_${name}.c)
  target_link_libraries(plugins_${name} PRIVATE plugin_common PkgConfig::CMOCKA)
  set_target_properties(plugins_${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
  add_test(NAME plugins.${name} COMMAND plugins_${name})
  set_tests_properties(plugins.${name} PROPERTIES LABELS "fast;plugins" TIMEOUT 60)
endforeach()
target_link_libraries(plugins_dns_lookup PRIVATE nomad-mock-host PkgConfig::JANSSON PkgConfig::UV)
target_link_libraries(plugins_runtime PRIVATE PkgConfig::JANSSON)
target_link_libraries(plugins_targets PRIVATE PkgConfig::JANSSON)

# Configurations for drivers made for Nomad; tests/e2e/drivers/test_goplugin_jobs.py runs such a driver.
add_executable(plugins_goplugin drivers/test_goplugin.c ${CMAKE_SOURCE_DIR}/plugins/driver-goplugin/config.c)
target_include_directories(plugins_goplugin PRIVATE ${CMAKE_SOURCE_DIR}/plugins)
target_link_libraries(plugins_goplugin PRIVATE nm_flags PkgConfig::JANSSON PkgConfig::CMOCKA m)
nm_protos(plugins_goplugin ${CMAKE_SOURCE_DIR}/plugins/driver-goplugin/nomad.proto)
set_target_properties(plugins_goplugin PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
add_test(NAME plugins.goplugin COMMAND plugins_goplugin)
set_tests_properties(plugins.goplugin PROPERTIES LABELS "fast;plugins" TIMEOUT 60)

# nomad-plugin-check must accept the plugins of this repository.
function(check_plugin target name)
  add_test(NAME plugins.check.${name} COMMAND nomad-plugin-check $<TARGET_FILE:${target}> ${ARGN})
  set_tests_properties(plugins.check.${name} PROPERTIES LABELS "plugins" TIMEOUT 300)
endfunction()

# nomad-plugin-check must report these faults.
function(check_reports name wanted)
  check_plugin(secrets-salted ${name} --mode worker ${ARGN})
  set_tests_properties(plugins.check.${name} PROPERTIES PASS_REGULAR_EXPRESSION "${wanted}")
endfunction()
check_reports(lacks-setting "not ok [0-9]+ - the plugin accepts its settings\n# [^\n]*'salt' is required\n# [^\n]*--config")
check_reports(secret-for-all "# no error for the path \"no-such-secret-here\"" --config "{\"salt\": \"x\"}")
check_plugin(metrics-crash crash-in-push --mode worker)
set_tests_properties(plugins.check.crash-in-push PROPERTIES
  PASS_REGULAR_EXPRESSION "not ok [0-9]+ - push returns, and the plugin continues to run")

set(sleep "{\"command\": \"/bin/sleep\", \"args\": [\"60\"]}")
check_plugin(plugin_driver_mock driver-mock --exec cat
  --task "{\"run_for\": \"60s\", \"exec_command\": {\"stdout_string\": \"x\"}}")
check_plugin(plugin_controller_autoscaler controller-autoscaler)
check_plugin(plugin_controller_dns controller-dns)
check_plugin(plugin_controller_snapshots controller-snapshots)
check_plugin(plugin_network_cni network-cni)
check_plugin(plugin_fetch_http fetch-http)
check_plugin(plugin_proxy_traefik proxy-traefik)
check_plugin(plugin_proxy_envoy proxy-envoy)
check_plugin(plugin_metrics_prometheus metrics-prometheus)
check_plugin(plugin_metrics_statsd metrics-statsd)
check_plugin(logs-template logs-template --mode worker --config "{\"file\": \"/dev/null\"}")
check_plugin(plugin_logs_syslog logs-without-server --mode worker
  --config "{\"address\": \"unix:///dev/null\"}")
set_tests_properties(plugins.check.logs-without-server PROPERTIES
  PASS_REGULAR_EXPRESSION "not ok [0-9]+ - the destination of --config accepts a plain line")
file(WRITE ${CMAKE_CURRENT_BINARY_DIR}/secrets/db "{\"user\": \"app\", \"port\": 5432}")
check_plugin(plugin_secrets_file secrets-file --path db
  --config "{\"dir\": \"${CMAKE_CURRENT_BINARY_DIR}/secrets\"}")
check_plugin(plugin_secrets_env secrets-env)
check_plugin(plugin_secrets_vault secrets-vault)
check_plugin(plugin_discovery_azure discovery-azure)
check_plugin(plugin_secrets_azure_keyvault secrets-azure_keyvault)
check_plugin(plugin_driver_kubernetes driver-kubernetes) # with a cluster: tests/e2e/drivers/test_kubernetes_jobs.py
check_plugin(plugin_device_kubernetes device-kubernetes)
check_plugin(driver-hello driver-hello --exec cat --task "${sleep}")
check_plugin(driver-hello-outside command-outside-of-task --mode worker --exec cat --task "${sleep}")
set_tests_properties(plugins.check.command-outside-of-task PROPERTIES
  PASS_REGULAR_EXPRESSION "not ok [0-9]+ - a command is not in the mount namespace of the node")
check_plugin(driver-hello driver-hello-without-task)
set_tests_properties(plugins.check.driver-hello-without-task PROPERTIES
  PASS_REGULAR_EXPRESSION "ok [0-9]+ - tasks # SKIP a task must set 'command': give its config with --task JSON")
if(TARGET plugin_driver_raw_exec)
  check_plugin(plugin_driver_raw_exec driver-raw_exec --exec cat --task "${sleep}"
    --config "{\"enabled\": true}")
endif()
check_plugin(plugin_device_nvidia device-nvidia --config "{\"library\": \"${nvml}\"}")
check_plugin(plugin_device_gpu device-gpu)
file(MAKE_DIRECTORY ${CMAKE_CURRENT_BINARY_DIR}/volumes)
add_test(NAME plugins.check.storage-csi COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/storage_csi.sh
  $<TARGET_FILE:nomad-plugin-check> $<TARGET_FILE:plugin_storage_csi> ${CMAKE_SOURCE_DIR}/tests/e2e/volumes/csi.py)
set_tests_properties(plugins.check.storage-csi PROPERTIES LABELS "plugins" TIMEOUT 300)
check_plugin(storage-template storage-template
  --config "{\"path\": \"${CMAKE_CURRENT_BINARY_DIR}/volumes\"}")
# Only root can mount volumes.
nm_system_test(plugins.check.storage-csi)
nm_system_test(plugins.check.storage-template storage-template)
check_plugin(plugin_auth_oidc auth-oidc)
check_plugin(plugin_policy_sentinel policy-sentinel)
check_plugin(plugin_policy_opa policy-opa --config "{\"url\": \"http://127.0.0.1:9/v1/data\"}")
check_plugin(plugin_blob_local blob-local
  --config "{\"path\": \"${CMAKE_CURRENT_BINARY_DIR}/blobs\"}")
set(images "${CMAKE_CURRENT_BINARY_DIR}/images")
file(WRITE ${images}/empty.img "empty")
check_plugin(plugin_driver_qemu driver-qemu --config "{\"image_paths\": [\"${images}\"]}"
  --task "{\"image_path\": \"${images}/empty.img\"}")
nm_system_test(plugins.check.driver-qemu) # needs QEMU

set(flags "")
if(NM_SANITIZE)
  set(flags "-fsanitize=address,undefined")
elseif(NM_TSAN)
  set(flags "-fsanitize=thread")
endif()
add_test(NAME plugins.out_of_tree COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/out_of_tree.sh
  ${CMAKE_BINARY_DIR} ${CMAKE_CURRENT_SOURCE_DIR} ${CMAKE_CURRENT_BINARY_DIR}/out_of_tree "${flags}")
set_tests_properties(plugins.out_of_tree PROPERTIES LABELS "plugins" TIMEOUT 600)
nm_system_test(plugins.out_of_tree) # builds and packages a project of each kind

# The binary interface for plugins must stay compatible.
add_test(NAME plugins.abi COMMAND ${Python3_EXECUTABLE} ${CMAKE_CURRENT_SOURCE_DIR}/abi)
set_tests_properties(plugins.abi PROPERTIES LABELS "plugins" TIMEOUT 120 SKIP_RETURN_CODE 77)
nm_system_test(plugins.abi) # needs abigail-tools
# With AddressSanitizer, this test also fails if the host reads past the end of an older, shorter struct.
add_test(NAME plugins.old_plugins COMMAND ${Python3_EXECUTABLE} ${CMAKE_CURRENT_SOURCE_DIR}/old_plugins
  --without-root $<TARGET_FILE:nomad-plugin-check> "${flags}")
add_test(NAME plugins.old_plugins.as_root COMMAND ${Python3_EXECUTABLE} ${CMAKE_CURRENT_SOURCE_DIR}/old_plugins
  $<TARGET_FILE:nomad-plugin-check> "${flags}")
set_tests_properties(plugins.old_plugins plugins.old_plugins.as_root PROPERTIES LABELS "plugins" TIMEOUT 300)
nm_system_test(plugins.old_plugins.as_root)
