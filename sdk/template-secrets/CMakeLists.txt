# SPDX-License-Identifier: Apache-2.0
# An example secret store. Copy this directory, replace the name "template", build.
#
#   cmake -B build && cmake --build build && ctest --test-dir build
#   cmake --build build --target package         creates a Debian package
cmake_minimum_required(VERSION 4.4)
project(secrets-template VERSION 1.0.0 LANGUAGES C)
set(CMAKE_C_STANDARD 23)

find_package(NomadSdk REQUIRED)
nomad_add_plugin(secrets template template.c)

enable_testing()
set(example ${CMAKE_CURRENT_SOURCE_DIR}/example.txt)
# Unit tests with the mock host
add_executable(test_template test_template.c template.c)
target_link_libraries(test_template PRIVATE NomadSdk::mock_host)
add_test(NAME unit.template COMMAND test_template ${example})
# Checks of all guarantees of the headers
nomad_check_plugin(secrets-template --path db --config "{\"file\": \"${example}\"}")

# The package installs the plugin where the agent finds it.
nomad_package_plugins()
