/* SPDX-License-Identifier: Apache-2.0 */
/* The HTTP client that the host provides to plugins.
 *
 *     struct nomad_http_request request = { sizeof request, .method = "GET",
 *         .unix_socket = "/run/docker.sock", .url = "http://localhost/v1.41/info" };
 *     struct nomad_http_response response = { sizeof response };
 *     int r = instance->host->http(instance, &request, &response);
 *     ...
 *     instance->host->http_free(&response);
 *
 * The call blocks until the response is complete; with `upgrade`, only until the headers
 * have arrived. It returns 0 if a response arrived, whatever its status is, and a
 * negative errno value with a recorded reason if none arrived. Status and headers are in
 * the response before the first call of `write`. TLS certificates are verified unless
 * `insecure` is set. */
#ifndef NOMAD_HTTP_H
#define NOMAD_HTTP_H

#include "nomad/plugin.h"

#ifdef __cplusplus
extern "C" {
#endif

/* Bits of nomad_http_request.flags. */
enum nomad_http_flag {
    /* Jobs choose the URLs of fetchers. The host therefore refuses their connections to
     * loopback, link-local and metadata addresses with -EPERM, unless the operator allows
     * them. This flag lifts the limit. Set it only if the operator or the plugin has
     * fixed the URL, as in a request for a token. */
    NOMAD_HTTP_FIXED_URL = 1 << 0,
    /* Only connects to the host and port of the URL, and returns the socket in `fd`. The
     * scheme selects the proxy; the host does not start TLS with the server. */
    NOMAD_HTTP_CONNECT_ONLY = 1 << 1
};

/* A request. Members that are 0 or NULL have the default that their comment names. */
struct nomad_http_request {
    uint32_t size;
    const char *method; /* default: "GET" */
    const char *url;    /* http:// or https:// */
    const char
        *unix_socket; /* path of a socket to connect to; NULL: connect to the URL */
    nomad_map headers;
    const void *body;
    size_t body_n; /* size of `body` in bytes */
    /* Produces the body piece by piece, instead of `body`. Writes up to `size` bytes to
     * `data` and returns their number, 0 at the end, or a negative value to cancel the
     * request. */
    int64_t (*read)(void *ref, void *data, size_t size);
    /* Receives each piece of the response body as it arrives; the response then has no
     * body. A non-zero result ends the call with -ECANCELED. It is also called for error
     * responses, unless body_on_ok is set. */
    int (*write)(void *ref, const void *data, size_t size);
    /* Calls `write` only for responses with a 2xx status. Bodies of other responses are
     * stored in the response. */
    bool body_on_ok;
    void *ref;                      /* first argument of read, write and poll */
    nomad_duration connect_timeout; /* 0: 10 s */
    nomad_duration timeout;         /* limit for the whole call; 0: none */
    nomad_duration idle_timeout;    /* longest time without any data; 0: no limit */
    size_t max;                     /* largest stored body in bytes; 0: 16 MiB */
    bool upgrade;  /* send "Connection: Upgrade" and return the connection in `fd` */
    bool follow;   /* follow up to 10 redirects */
    bool insecure; /* do not verify the certificate of the server */
    /* PEM files: certificate authorities (NULL: those of the system), client certificate
     * and its private key (NULL: none). */
    const char *ca_file, *cert_file, *key_file;
    const char *ca_path; /* directory of certificate authorities; NULL: none */
    const char
        *server_name; /* name to verify in the certificate; NULL: that of the URL */
    const char *username, *password; /* HTTP basic authentication; NULL: none */
    bool secret; /* never log request and response, and wipe their memory after use */
    /* The host calls this function about once a second while no data arrives. A non-zero
     * result cancels the request: the call returns -ECANCELED. May be NULL. */
    int (*poll)(void *ref);
    bool direct;    /* ignore the proxy settings in the environment */
    uint64_t flags; /* bits of enum nomad_http_flag */
};

/* A response. Free it with host->http_free(). */
struct nomad_http_response {
    uint32_t size;
    int64_t status;    /* HTTP status code */
    nomad_map headers; /* names in lower case */
    const void *body;  /* followed by a zero byte that body_n does not count */
    size_t body_n;
    /* With `upgrade` or NOMAD_HTTP_CONNECT_ONLY: a connected socket, which the caller
     * must close. Otherwise it is -1. Bytes that arrived after the headers are in `body`.
     * With TLS, it is a unix socket. Its peer gets an address (getpeername) before the
     * end of the data if the connection has failed. */
    int fd;
    void *impl; /* private to the host */
};

#ifdef __cplusplus
}
#endif

#endif
