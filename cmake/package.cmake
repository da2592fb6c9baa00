# SPDX-License-Identifier: Apache-2.0
# Debian packages: contrib/package, or "cpack" in a build folder.
#   nomad      the program, its helpers, its plugins, the unit, /etc/nomad
#   nomad-sdk  headers, mock host, nomad-plugin-check, templates
# Papers beside the program, made from its own tables.
set(manual ${CMAKE_BINARY_DIR}/nomad.1.gz)
add_custom_command(OUTPUT ${manual} DEPENDS nomad VERBATIM
  COMMAND sh -c "\"$@\" manual > nomad.1 && gzip -9nf nomad.1" sh ${CMAKE_CROSSCOMPILING_EMULATOR} $<TARGET_FILE:nomad>)
add_custom_target(manual ALL DEPENDS ${manual})

install(FILES ${manual} DESTINATION share/man/man1)
install(FILES ${CMAKE_BINARY_DIR}/nomad.spdx.json DESTINATION share/doc/nomad OPTIONAL) # contrib/sbom
# Both name the installed program. Its prefix is known when it is installed: cmake --install can change it.
install(CODE "
foreach(file debian/completion systemd/nomad.service systemd/nomad-join.service)
  file(READ \"${CMAKE_SOURCE_DIR}/contrib/\${file}\" text)
  string(REPLACE /usr/bin/nomad \"\${CMAKE_INSTALL_PREFIX}/${CMAKE_INSTALL_BINDIR}/nomad\" text \"\${text}\")
  string(REPLACE /usr/libexec/nomad \"\${CMAKE_INSTALL_PREFIX}/${CMAKE_INSTALL_LIBEXECDIR}/nomad\" text \"\${text}\")
  file(WRITE \"${CMAKE_BINARY_DIR}/installed/\${file}\" \"\${text}\")
endforeach()")
install(FILES ${CMAKE_BINARY_DIR}/installed/debian/completion DESTINATION share/bash-completion/completions RENAME nomad)
install(FILES ${CMAKE_BINARY_DIR}/installed/systemd/nomad.service ${CMAKE_BINARY_DIR}/installed/systemd/nomad-join.service
  DESTINATION lib/systemd/system)
install(FILES README.md SECURITY.md CONTRIBUTING.md LICENSE contrib/debian/copyright DESTINATION share/doc/nomad)
install(DIRECTORY docs contrib/ansible contrib/examples contrib/pipelines DESTINATION share/doc/nomad)
install(PROGRAMS contrib/pipelines/deploy DESTINATION share/doc/nomad/pipelines)
# The jobs of Prometheus and Grafana read these files from the folder beside them.
foreach(folder share/nomad share/doc/nomad)
  install(FILES contrib/monitoring/prometheus.yml contrib/monitoring/alerts.yml contrib/monitoring/grafana.json
    DESTINATION ${folder}/monitoring)
endforeach()
install(FILES contrib/debian/copyright DESTINATION share/doc/nomad-sdk COMPONENT sdk)
# The notices of the libraries in the web page.
foreach(file IN LISTS NM_PAGE_LIBRARIES)
  if(file MATCHES "^(.*)/javascript/([^/]+)/")
    install(FILES ${CMAKE_MATCH_1}/doc/libjs-${CMAKE_MATCH_2}/copyright DESTINATION share/doc/nomad/licenses
      RENAME ${CMAKE_MATCH_2} OPTIONAL)
  endif()
endforeach()
# Below /etc whatever the prefix: only packages have them.
if(NM_PACKAGE)
  install(FILES contrib/debian/nomad.hcl contrib/debian/launcher.conf DESTINATION /etc/nomad)
  install(DIRECTORY DESTINATION /etc/nomad/plugins)
endif()

set(CPACK_GENERATOR DEB)
set(CPACK_PACKAGE_NAME nomad)
set(CPACK_PACKAGE_CONTACT "The authors of nomad <nomad@localhost>")
set(CPACK_PACKAGING_INSTALL_PREFIX /usr)
set(CPACK_COMPONENTS_ALL nomad sdk)
set(CPACK_DEB_COMPONENT_INSTALL ON)
set(CPACK_STRIP_FILES ON)
# Another program has packages of this name with versions above ours: an upgrade of the machine must not
# put it in our place.
set(CPACK_DEBIAN_PACKAGE_EPOCH 1)
set(CPACK_DEBIAN_PACKAGE_CONTROL_STRICT_PERMISSION ON)

set(debian ${CMAKE_SOURCE_DIR}/contrib/debian)
set(CPACK_DEBIAN_NOMAD_PACKAGE_NAME nomad)
set(CPACK_DEBIAN_NOMAD_PACKAGE_SECTION admin)
set(CPACK_DEBIAN_NOMAD_PACKAGE_DEPENDS "ca-certificates, passwd, nftables")
set(CPACK_DEBIAN_NOMAD_PACKAGE_RECOMMENDS "busybox-static | busybox, iptables, iproute2, e2fsprogs")
set(CPACK_DEBIAN_NOMAD_PACKAGE_SUGGESTS "docker.io, git, nomad-sdk")
set(CPACK_DEBIAN_NOMAD_PACKAGE_CONTROL_EXTRA
  "${debian}/postinst;${debian}/prerm;${debian}/postrm;${debian}/conffiles")
set(CPACK_COMPONENT_NOMAD_DESCRIPTION "workload orchestrator
Runs containers, programs and virtual machines on one machine or on many: job files, agent
configuration, HTTP API and command line are those of HashiCorp Nomad. Task drivers, service
discovery, secrets, devices and metrics are plugins.")
set(CPACK_DEBIAN_SDK_PACKAGE_NAME nomad-sdk)
set(CPACK_DEBIAN_SDK_PACKAGE_SECTION devel)
set(CPACK_DEBIAN_SDK_PACKAGE_DEPENDS "libc6-dev")
set(CPACK_COMPONENT_SDK_DESCRIPTION "write plugins for nomad
Headers, a mock host for unit tests, a conformance check, and plugins to copy: drivers,
secrets, service discovery and more in plain C.")
# A toolchain file sets the architecture. Its packages name no libraries, and are only the input of contrib/bundle.
if(NOT CMAKE_CROSSCOMPILING)
  set(CPACK_DEBIAN_PACKAGE_SHLIBDEPS ON)
  execute_process(COMMAND dpkg --print-architecture OUTPUT_VARIABLE CPACK_DEBIAN_PACKAGE_ARCHITECTURE ERROR_QUIET
    OUTPUT_STRIP_TRAILING_WHITESPACE)
endif()
# Names of files have no epoch.
set(CPACK_DEBIAN_NOMAD_FILE_NAME nomad_${PROJECT_VERSION}_${CPACK_DEBIAN_PACKAGE_ARCHITECTURE}.deb)
set(CPACK_DEBIAN_SDK_FILE_NAME nomad-sdk_${PROJECT_VERSION}_${CPACK_DEBIAN_PACKAGE_ARCHITECTURE}.deb)
include(CPack)
