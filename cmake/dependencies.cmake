# SPDX-License-Identifier: Apache-2.0
# Every library the project links, by pkg-config name.  Why each one:
# docs/DEPENDENCIES.md
find_package(PkgConfig REQUIRED)
find_package(Threads REQUIRED)
find_package(Python3 3.15 REQUIRED COMPONENTS Interpreter)
pkg_check_modules(UV REQUIRED IMPORTED_TARGET libuv)
pkg_check_modules(CURL REQUIRED IMPORTED_TARGET libcurl)
pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
pkg_check_modules(OPENSSL REQUIRED IMPORTED_TARGET openssl)
pkg_check_modules(EXPAT REQUIRED IMPORTED_TARGET expat)
pkg_search_module(MSGPACK REQUIRED IMPORTED_TARGET msgpack-c msgpack)
# The file of Debian 13 names the folder "include" without its path; the header is where the compiler looks.
get_target_property(folders PkgConfig::MSGPACK INTERFACE_INCLUDE_DIRECTORIES)
if(folders)
  list(FILTER folders INCLUDE REGEX "^/")
  set_target_properties(PkgConfig::MSGPACK PROPERTIES INTERFACE_INCLUDE_DIRECTORIES "${folders}")
endif()
pkg_check_modules(CONFIG REQUIRED IMPORTED_TARGET libconfig)
pkg_check_modules(PCRE2 REQUIRED IMPORTED_TARGET libpcre2-8)
pkg_check_modules(ARCHIVE REQUIRED IMPORTED_TARGET libarchive)
pkg_check_modules(SECCOMP REQUIRED IMPORTED_TARGET libseccomp)
pkg_check_modules(MNL REQUIRED IMPORTED_TARGET libmnl)
pkg_check_modules(ZLIB REQUIRED IMPORTED_TARGET zlib)
pkg_check_modules(MPFR REQUIRED IMPORTED_TARGET mpfr)
pkg_check_modules(YAML REQUIRED IMPORTED_TARGET yaml-0.1)
pkg_check_modules(NGHTTP2 REQUIRED IMPORTED_TARGET libnghttp2)
pkg_check_modules(PROTOBUF_C REQUIRED IMPORTED_TARGET libprotobuf-c)
find_program(PROTOC_C protoc-c REQUIRED)
pkg_check_modules(RAFT raft)

# The step interface we drive exists in 0.22 only (2201); ownership rules change
# later without a change of soname, so any other version is refused.
if(NOT RAFT_FOUND OR NOT RAFT_VERSION VERSION_GREATER_EQUAL 0.22 OR
   NOT RAFT_VERSION VERSION_LESS 0.23)
  message(FATAL_ERROR "libraft 0.22 is needed (found: '${RAFT_VERSION}'). "
    "On Debian 12 add the suite bookworm-backports and run "
    "'apt-get install -t bookworm-backports libraft-dev'; Debian 13 has it in main. "
    "contrib/check does this for you.")
endif()

# Linked into the program: Debian 12 has this version in a suite that machines do not look at.
find_library(RAFT_STATIC libraft.a HINTS ${RAFT_LIBDIR} REQUIRED)
add_library(nm_raft INTERFACE)
target_include_directories(nm_raft INTERFACE ${RAFT_INCLUDE_DIRS})
target_link_libraries(nm_raft INTERFACE ${RAFT_STATIC})

# The static library is preferred: the shared one loads OpenMP into each process, also into the launcher.
find_library(B2_LIBRARY NAMES libb2.a b2 REQUIRED)

# Debian's libwslay-dev ships no .pc file.
find_library(WSLAY_LIBRARY wslay REQUIRED)
add_library(wslay INTERFACE)
target_link_libraries(wslay INTERFACE ${WSLAY_LIBRARY})

find_library(LTDL_LIBRARY ltdl REQUIRED)
add_library(ltdl INTERFACE)
target_link_libraries(ltdl INTERFACE ${LTDL_LIBRARY})

# Libraries that plugins/common/net/grpc.c needs.
add_library(nm_grpc INTERFACE)
target_link_libraries(nm_grpc INTERFACE PkgConfig::NGHTTP2 PkgConfig::PROTOBUF_C)

# llhttp where the distribution has it (Debian 13), http-parser where not.
pkg_check_modules(LLHTTP IMPORTED_TARGET libllhttp)
add_library(nm_http_parser INTERFACE)
if(LLHTTP_FOUND)
  target_link_libraries(nm_http_parser INTERFACE PkgConfig::LLHTTP)
  target_compile_definitions(nm_http_parser INTERFACE NM_LLHTTP=1)
else()
  find_library(HTTP_PARSER_LIBRARY http_parser REQUIRED)
  target_link_libraries(nm_http_parser INTERFACE ${HTTP_PARSER_LIBRARY})
endif()

if(NM_TESTS)
  pkg_check_modules(CMOCKA IMPORTED_TARGET cmocka)
  if(NOT CMOCKA_FOUND)
    message(WARNING "The tests are not built, because they need cmocka. Install it with: "
      "contrib/packages --unit\nTo build without tests and without this message, add -DNM_TESTS=OFF.")
    set(NM_TESTS OFF)
  endif()
endif()
