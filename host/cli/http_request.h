/* SPDX-License-Identifier: Apache-2.0 */
/* Private state of one request, shared by http.c and http_many.c. */
#ifndef CLI_HTTP_REQUEST_H
#define CLI_HTTP_REQUEST_H

#include "cli/cli_internal.h"

#include <curl/curl.h>

struct request {
    struct cli *c;
    CURL *h;
    struct nm_buf body;
    bool (*data)(const char *p, size_t n, void *arg);
    void *arg;
    bool stopped, too_large;
    const char *digest; /* SHA-256 in Base64, from the header Digest, or NULL */
    struct nm_digest_ctx *received; /* hashes the stream if `digest` is set */
    char detail[CURL_ERROR_SIZE];   /* libcurl's description of the error */
    struct cli_raw *raw;            /* NULL except for cli_send() */
    struct curl_slist *resolve;     /* see url_for_server_name() */
};

/* Prepares a->h for a request. Returns the URL for error messages. The caller frees
 * *ret_headers after the request. */
const char *request_prepare(struct cli *c, const char *method, const char *path,
                            const char *body, struct request *a,
                            struct curl_slist **ret_headers);
/* Converts the result of a request. Returns 0, or a code with the message in c->err. */
int request_check_result(struct cli *c, const char *method, const char *url,
                         struct request *a, CURLcode code);
/* Parses the response as JSON if r is 0. Frees the body. */
int request_decode(struct cli *c, struct request *a, int r, json_t **ret);

#endif
