# SPDX-License-Identifier: Apache-2.0
# An example node plugin. Copy this directory, replace the name "template", build.
#
#   cmake -B build && cmake --build build && ctest --test-dir build
#   cmake --build build --target package         creates a Debian package
cmake_minimum_required(VERSION 4.4)
project(node-template VERSION 1.0.0 LANGUAGES C)
set(CMAKE_C_STANDARD 23)

find_package(NomadSdk REQUIRED)
nomad_add_plugin(node template template.c)

enable_testing()
nomad_check_plugin(node-template --config "{\"rack\": \"a7\"}")

# The package installs the plugin where the agent finds it.
nomad_package_plugins()
