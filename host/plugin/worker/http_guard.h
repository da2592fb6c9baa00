/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the HTTP requests of fetchers away from the addresses that jobs must not reach
 * (base/destination.h).
 *
 * The guard judges the address of each socket that libcurl opens. With a proxy, this is
 * the address of the proxy, which the operator has chosen. The guard then also resolves
 * and judges the host of the URL and of each redirect. A proxy can resolve a name
 * differently, so only the proxy itself can enforce the rule completely. */
#ifndef PLUGIN_HTTP_GUARD_H
#define PLUGIN_HTTP_GUARD_H

#include <curl/curl.h>

#include "base/base.h"

struct http_guard {
    const char *allowed;     /* the exceptions; NULL: the request is not guarded */
    bool denies_containers;  /* nm_route_check() also applies */
    bool has_proxy;          /* the environment names a proxy for this request */
    struct nm_error refusal; /* the last refusal; its code is 0 if there was none */
};

/* Guards the connections of `handle`, whose first URL is `url`. `is_direct` means that
 * the request uses no proxy. Returns 0, or a negative code that is also in `refusal`. */
int http_guard_start(struct http_guard *guard, CURL *handle, const char *url,
                     bool is_direct);
/* Judges the target of a redirect before libcurl follows it. Returns as above. */
int http_guard_check_redirect(struct http_guard *guard, CURL *handle,
                              const char *location);
/* Returns the proxy that the environment names for a URL, or NULL. Ignores no_proxy. */
const char *http_proxy_find(const char *url);

#endif
