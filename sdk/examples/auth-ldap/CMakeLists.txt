# SPDX-License-Identifier: Apache-2.0
cmake_minimum_required(VERSION 4.4)
project(auth-ldap VERSION 1.0.0 LANGUAGES C)
set(CMAKE_C_STANDARD 23)

find_package(NomadSdk REQUIRED)
nomad_add_plugin(auth ldap ldap.c)
target_compile_definitions(auth-ldap PRIVATE _GNU_SOURCE)
target_link_libraries(auth-ldap PRIVATE ldap lber jansson)

nomad_package_plugins()
