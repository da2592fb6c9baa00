# SPDX-License-Identifier: Apache-2.0
# A program of its own, for containers: static, and carried by the plugin (network.c).
add_executable(docker-keeper keeper/keeper.c keeper/copy.c)
target_compile_definitions(docker-keeper PRIVATE _GNU_SOURCE)
target_compile_options(docker-keeper PRIVATE -Wall -Wextra $<$<BOOL:${NM_WERROR}>:-Werror> -Os -ffunction-sections)
target_link_options(docker-keeper PRIVATE -static -s -Wl,--gc-sections)
set_target_properties(docker-keeper PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_CURRENT_BINARY_DIR})

nm_plugin(driver docker LIBS PkgConfig::JANSSON PkgConfig::PCRE2 Threads::Threads)
target_compile_definitions(plugin_driver_docker PRIVATE
  DOCKER_KEEPER="${CMAKE_CURRENT_BINARY_DIR}/docker-keeper")
add_dependencies(plugin_driver_docker docker-keeper)
set_source_files_properties(network.c PROPERTIES OBJECT_DEPENDS ${CMAKE_CURRENT_BINARY_DIR}/docker-keeper)
