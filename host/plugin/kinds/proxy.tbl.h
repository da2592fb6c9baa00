/* SPDX-License-Identifier: Apache-2.0 */
/* The calls of proxy plugins (nomad/proxy.h). table.h describes the rows. */
SDK_MESSAGE(nomad_proxy_endpoint, TEXT(address), INT(port))
SDK_MESSAGE(nomad_proxy_certificate, TEXT(chain), TEXT(key))
SDK_MESSAGE(nomad_proxy_route,
            TEXT(host), TEXT(path), BOOL(strips_path), BOOL(has_tls), BOOL(uses_acme),
            LIST(nomad_proxy_endpoint, endpoints), TEXT(ns))
SDK_MESSAGE(nomad_proxy_tcp_route,
            TEXT(port_label), LIST(nomad_proxy_endpoint, endpoints))
SDK_MESSAGE(nomad_proxy_routes,
            TEXT(marker), TEXT(proxy_marker), INT(public_https_port),
            BLOCK(nomad_proxy_certificate, placeholder),
            LIST(nomad_proxy_route, routes), LIST(nomad_proxy_tcp_route, tcp_routes))
SDK_MESSAGE(nomad_proxy_certificates,
            TEXT(marker), LIST(nomad_proxy_certificate, certificates))
SDK_MESSAGE(nomad_proxy_rule, TEXT(identity), TEXT(server_name), BOOL(allow))
SDK_MESSAGE(nomad_proxy_listener,
            TEXT(address), INT(port), TEXT(identity),
            LIST(nomad_proxy_endpoint, endpoints))
SDK_MESSAGE(nomad_proxy_peers,
            TEXT(folder), TEXT(ready_socket), TEXT(chain), TEXT(key), TEXT(roots),
            TEXT(server_name),
            LIST(nomad_proxy_rule, rules), LIST(nomad_proxy_listener, listeners))
/* A list, because the order of the files matters. It is never empty. */
MESSAGE(proxy_file, TEXT(name), TEXT(text))
MESSAGE(proxy_answer, LIST(proxy_file, files))

CALL(routes, nomad_proxy_routes, proxy_answer, 30 * NM_SECOND, ON_APART,
     CALL_REPEAT | CALL_PROBE)
CALL(certificates, nomad_proxy_certificates, proxy_answer, 30 * NM_SECOND, ON_APART,
     CALL_REPEAT | CALL_PROBE)
CALL(peers, nomad_proxy_peers, proxy_answer, 30 * NM_SECOND, ON_APART,
     CALL_REPEAT | CALL_PROBE)
