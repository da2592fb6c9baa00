# SPDX-License-Identifier: Apache-2.0
# A program of its own, for containers: static, and carried by the plugin (devices.c).
add_executable(podman-searcher searcher/searcher.c)
target_compile_definitions(podman-searcher PRIVATE _GNU_SOURCE)
target_include_directories(podman-searcher PRIVATE ..)
target_compile_options(podman-searcher PRIVATE -Wall -Wextra $<$<BOOL:${NM_WERROR}>:-Werror> -Os -ffunction-sections)
target_link_options(podman-searcher PRIVATE -static -s -Wl,--gc-sections)
set_target_properties(podman-searcher PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_CURRENT_BINARY_DIR})

nm_plugin(driver podman LIBS PkgConfig::JANSSON Threads::Threads)
target_compile_definitions(plugin_driver_podman PRIVATE
  PODMAN_SEARCHER="${CMAKE_CURRENT_BINARY_DIR}/podman-searcher")
add_dependencies(plugin_driver_podman podman-searcher)
set_source_files_properties(devices.c PROPERTIES OBJECT_DEPENDS ${CMAKE_CURRENT_BINARY_DIR}/podman-searcher)
