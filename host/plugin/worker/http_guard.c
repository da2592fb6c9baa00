/* SPDX-License-Identifier: Apache-2.0 */
#include "plugin/worker/http_guard.h"

#include <netdb.h>

#include "base/destination.h"
#include "base/route.h"
#include "base/text/url.h"

#define HOST_CHARACTERS                                                                  \
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789.-_:"
#define PROXY_PORT "1080" /* the default of libcurl for proxies without TLS */

const char *http_proxy_find(const char *url)
{
    /* in the order of libcurl, which ignores HTTP_PROXY */
    static const char *const names[2][4] = {
        { "http_proxy", "all_proxy", "ALL_PROXY" },
        { "https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY" },
    };
    bool is_secure = strncasecmp(url, "https:", 6) == 0;

    for (size_t i = 0; i < NM_COUNT(names[0]) && names[is_secure][i]; i++)
        if (!nm_empty(getenv(names[is_secure][i])))
            return getenv(names[is_secure][i]);
    return NULL;
}

/* Returns the host of a URL without brackets and final dots, or NULL. The caller frees
 * the result. */
static char *url_get_host(CURLU *url)
{
    char *text = NULL, *host;
    size_t length;

    if (curl_url_get(url, CURLUPART_HOST, &text, 0) != CURLUE_OK)
        return NULL;
    host = nm_strdup(text + (*text == '['));
    curl_free(text);
    length = strlen(host);
    while (length && strchr("].", host[length - 1]))
        host[--length] = '\0';
    return host;
}

/* Returns the addresses of a host, or NULL. The caller frees them with freeaddrinfo(). */
static struct addrinfo *host_resolve(const char *host, const char *port)
{
    const struct addrinfo hints = { .ai_socktype = SOCK_STREAM };
    struct addrinfo *addresses = NULL;

    return host && getaddrinfo(host, port, &hints, &addresses) == 0 ? addresses : NULL;
}

/* Returns true if the address and its port are those of the proxy, which can be NULL. */
static bool proxy_has_address(const char *proxy, const struct curl_sockaddr *address)
{
    CURLU *url = curl_url();
    _cleanup_free_ char *host = NULL;
    struct addrinfo *addresses;
    char *port = NULL;
    bool is_found = false;

    if (proxy && url &&
        curl_url_set(url, CURLUPART_URL, proxy,
                     CURLU_GUESS_SCHEME | CURLU_NON_SUPPORT_SCHEME) == CURLUE_OK) {
        host = url_get_host(url);
        curl_url_get(url, CURLUPART_PORT, &port,
                     nm_has_prefix(proxy, "https:") ? CURLU_DEFAULT_PORT : 0);
    }
    addresses = host_resolve(host, port ? port : PROXY_PORT);
    for (const struct addrinfo *one = addresses; one && !is_found; one = one->ai_next)
        is_found = one->ai_addrlen == address->addrlen &&
                   !memcmp(one->ai_addr, &address->addr, one->ai_addrlen);
    if (addresses)
        freeaddrinfo(addresses);
    curl_free(port);
    curl_url_cleanup(url);
    return is_found;
}

static int http_guard_check_address(const struct http_guard *guard,
                                    const struct sockaddr *address,
                                    struct nm_error *reterr)
{
    int code = nm_destination_check(address, guard->allowed, reterr);
    struct nm_ip ip;

    if (code < 0 || !guard->denies_containers)
        return code;
    ip = nm_destination_get_ip(address);
    return nm_route_check(&ip, guard->allowed, reterr);
}

static curl_socket_t http_guard_open_socket(void *arg, curlsocktype purpose,
                                            struct curl_sockaddr *address)
{
    struct http_guard *guard = arg;
    struct nm_error error = { 0 };

    (void)purpose;
    if (http_guard_check_address(guard, &address->addr, &error) < 0 &&
        !(guard->has_proxy && (proxy_has_address(http_proxy_find("http:"), address) ||
                               proxy_has_address(http_proxy_find("https:"), address)))) {
        guard->refusal = error;
        return CURL_SOCKET_BAD;
    }
    return socket(address->family, address->socktype | SOCK_CLOEXEC, address->protocol);
}

/* Judges all addresses of the host of `location`, which can be relative to `base`. A name
 * that only the proxy can resolve passes. */
static int http_guard_check_url(struct http_guard *guard, const char *base,
                                const char *location)
{
    _cleanup_(nm_buf_done) struct nm_buf escaped = { 0 };
    _cleanup_free_ char *host = NULL;
    struct addrinfo *addresses;
    CURLU *url = curl_url();
    int code = 0;

    nm_url_put_whole(&escaped, location);
    if (url && curl_url_set(url, CURLUPART_URL, base, 0) == CURLUE_OK &&
        curl_url_set(url, CURLUPART_URL, nm_buf_cstr(&escaped), 0) == CURLUE_OK)
        host = url_get_host(url);
    curl_url_cleanup(url);
    guard->refusal = (struct nm_error){ 0 };
    /* libcurl would convert other characters, such as circled digits, to ASCII. */
    if (!host || host[strspn(host, HOST_CHARACTERS)])
        return nm_fail(&guard->refusal, -EPERM,
                       "with a proxy, each URL must have a scheme and a host in ASCII");
    addresses = host_resolve(host, NULL);
    for (const struct addrinfo *one = addresses; one && code == 0; one = one->ai_next)
        code = http_guard_check_address(guard, one->ai_addr, &guard->refusal);
    if (addresses)
        freeaddrinfo(addresses);
    return code;
}

int http_guard_start(struct http_guard *guard, CURL *handle, const char *url,
                     bool is_direct)
{
    if (!guard->allowed)
        return 0;
    guard->has_proxy =
        !is_direct && (http_proxy_find("http:") || http_proxy_find("https:"));
    curl_easy_setopt(handle, CURLOPT_OPENSOCKETFUNCTION, http_guard_open_socket);
    curl_easy_setopt(handle, CURLOPT_OPENSOCKETDATA, guard);
    return guard->has_proxy ? http_guard_check_url(guard, url, url) : 0;
}

int http_guard_check_redirect(struct http_guard *guard, CURL *handle,
                              const char *location)
{
    char *base = NULL;

    if (!guard->has_proxy)
        return 0;
    curl_easy_getinfo(handle, CURLINFO_EFFECTIVE_URL, &base);
    return http_guard_check_url(guard, nm_s(base), location);
}
