# SPDX-License-Identifier: Apache-2.0
# An example blob store. Copy this directory, replace the name "template", build.
#
#   cmake -B build && cmake --build build && ctest --test-dir build
#   cmake --build build --target package         creates a Debian package
cmake_minimum_required(VERSION 4.4)
project(blob-template VERSION 1.0.0 LANGUAGES C)
set(CMAKE_C_STANDARD 23)

find_package(NomadSdk REQUIRED)
nomad_add_plugin(blob template template.c)

enable_testing()
file(MAKE_DIRECTORY ${CMAKE_CURRENT_BINARY_DIR}/objects)
nomad_check_plugin(blob-template --config "{\"folder\": \"${CMAKE_CURRENT_BINARY_DIR}/objects\"}")

# The package installs the plugin where the agent finds it.
nomad_package_plugins()
