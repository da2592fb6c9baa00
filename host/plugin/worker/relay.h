/* SPDX-License-Identifier: Apache-2.0 */
/* Gives access to a TLS connection through a plain socket. */
#ifndef PLUGIN_RELAY_H
#define PLUGIN_RELAY_H

#include <curl/curl.h>

/* Starts a relay thread. `curl` is a connected libcurl handle (CURLOPT_CONNECT_ONLY),
 * with `fd` as its socket. `to` is its CURLOPT_CONNECT_TO list, or NULL. Returns a
 * blocking socket with the decrypted data, or -errno. On success `curl` and `to` belong
 * to the thread, which exits when the connection or the returned socket is closed.
 * With `can_half_close`, the peer also receives a shutdown() of that socket's output. It
 * must be false if only the connection to a proxy has TLS. */
int relay_start(CURL *curl, int fd, struct curl_slist *to, bool can_half_close);

#endif
