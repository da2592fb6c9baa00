# SPDX-License-Identifier: Apache-2.0
# One target per module (host/<module>), one per plugin (plugins/<kind>-<name>), one
# executable per unit test file (tests/unit/<module>/test_<file>.c).  Sources are
# globbed: a new file needs no edit here.  modules: tests/modules/modules.txt
cmake_minimum_required(VERSION 4.4)
project(nomad VERSION 0.1.0 LANGUAGES C)

# contrib/arm64 has a cross compiler of an earlier version, which also supports C23.
if(NOT CMAKE_CROSSCOMPILING AND
   (CMAKE_C_COMPILER_ID STREQUAL "GNU" AND CMAKE_C_COMPILER_VERSION VERSION_LESS 16 OR
    CMAKE_C_COMPILER_ID STREQUAL "Clang" AND CMAKE_C_COMPILER_VERSION VERSION_LESS 22))
  message(FATAL_ERROR "${CMAKE_C_COMPILER} has version ${CMAKE_C_COMPILER_VERSION}, but the build needs GCC 16 or clang 22. "
    "Set CC to such a compiler, or run contrib/toolchain. Then configure an empty build folder.")
endif()

# Without a build type, the compiler would not optimize.
get_property(multi_config GLOBAL PROPERTY GENERATOR_IS_MULTI_CONFIG)
if(NOT CMAKE_BUILD_TYPE AND NOT multi_config)
  set(CMAKE_BUILD_TYPE Release CACHE STRING "Debug, Release, RelWithDebInfo or MinSizeRel" FORCE)
endif()

set(CMAKE_C_STANDARD 23)
set(CMAKE_C_EXTENSIONS ON)
set(CMAKE_C_STANDARD_REQUIRED ON)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
set(CMAKE_RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/bin)
set(CMAKE_POSITION_INDEPENDENT_CODE ON)

option(NM_SANITIZE "build with AddressSanitizer and UBSan" OFF)
option(NM_UBSAN_TRAP "UBSan reports only a stack trace; the programs build and start faster" ON)
option(NM_TSAN "build with ThreadSanitizer" OFF)
option(NM_COVERAGE "build with gcov counters" OFF)
option(NM_FUZZ "build the libFuzzer targets (clang)" OFF)
option(NM_HARDEN "hardening flags of a release" OFF)
option(NM_FIPS "always use the FIPS provider of OpenSSL, and do not start without it" OFF)
option(NM_TESTS "build the tests" ON)
option(NM_WERROR "treat warnings as errors (for developers; the presets set it)" OFF)

# A package contains no paths of the machine that has built it: contrib/reproduce checks that its build can be repeated.
# Messages of assertions have paths below the sources.
if(NM_PACKAGE)
  add_compile_options(-fmacro-prefix-map=${CMAKE_SOURCE_DIR}/= -ffile-prefix-map=${CMAKE_SOURCE_DIR}=/usr/src/nomad -ffile-prefix-map=${CMAKE_BINARY_DIR}=/usr/src/nomad/build)
endif()

# What an installation has: the program with its plugins, and what their authors need.
set(CMAKE_INSTALL_DEFAULT_COMPONENT_NAME nomad)
include(GNUInstallDirs)
include(cmake/nomad.cmake)
include(cmake/dependencies.cmake)

if(NM_TESTS)
  enable_testing()
endif()

add_subdirectory(host)
add_subdirectory(sdk)
add_subdirectory(plugins)
include(cmake/package.cmake)
if(NM_TESTS)
  add_subdirectory(tests)
endif()
