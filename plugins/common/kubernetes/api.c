/* SPDX-License-Identifier: Apache-2.0 */
/* Sends requests to the Kubernetes API server. Requests and responses are JSON. */
#include "common/kubernetes/kubernetes.h"
#include "common/net/retry.h"
#include "common/text/json_lossy.h"
#include "common/text/text.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define SECOND 1000000000LL

#define API_TIMEOUT_S 60
#define BUSY_TRIES 5
#define PAGE_OBJECTS_MAX 500
/* This size holds the largest object of a cluster, also if JSON escapes each byte. */
#define PAGE_BYTES_MAX (16u << 20)
/* Kubernetes API concepts, "Metadata-only fetches". */
#define ACCEPT_METADATA                                                                  \
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json"

/* Reads the error message of a response, which is an object of kind Status. */
void kube_read_error(struct http_answer *answer, const void *body, size_t size)
{
    json_t *object = body ? json_loadb(body, size, 0, NULL) : NULL;

    snprintf(answer->reason, sizeof answer->reason, "%s", json_text(object, "reason"));
    if (*json_text(object, "message"))
        snprintf(answer->message, sizeof answer->message, "%s",
                 json_text(object, "message"));
    else if (size)
        snprintf(answer->message, sizeof answer->message, "%.*s",
                 (int)(size < 500 ? size : 500), (const char *)body);
    else
        snprintf(answer->message, sizeof answer->message, "status %ld", answer->status);
    if (answer->status == 401)
        snprintf(answer->message, sizeof answer->message,
                 "the cluster rejects the credentials of the driver (401 Unauthorized)");
    json_decref(object);
}

static void request_set_credentials(const struct kubernetes_access *access,
                                    struct nomad_http_request *rq)
{
    rq->ca_file = access->ca_file;
    rq->cert_file = access->cert_file;
    rq->key_file = access->key_file;
    rq->server_name = access->server_name;
    rq->insecure = access->skip_verify;
    rq->username = access->username;
    rq->password = access->password;
}

#define HEADERS 8
static int api_send_format(const void *ref, struct nomad_instance *in,
                           struct nomad_http_request *rq, struct nomad_http_response *rs,
                           const char *fmt, va_list ap)
{
    struct kubernetes_access *access = access_get(in);
    const char *k[HEADERS], *v[HEADERS];
    const nomad_map given = rq->headers;
    char *path = text_url_vformat(fmt, ap), *url, *token, *bearer = NULL;
    size_t n;
    int r;

    rs->size = sizeof *rs;
    rs->fd = -1;
    if (!access) {
        free(path);
        return -ENODEV;
    }
    n = strlen(access->server);
    if (asprintf(&url, "%.*s%s", (int)(n && access->server[n - 1] == '/' ? n - 1 : n),
                 access->server, path) < 0)
        abort();
    for (uint32_t i = 0; i < given.n && i + 2 < HEADERS; i++) {
        k[i] = given.k[i];
        v[i] = given.v[i];
    }
    rq->headers = (nomad_map){ given.n, k, v };
    r = access_token(in, access, &token);
    if (token && asprintf(&bearer, "Bearer %s", token) < 0)
        abort();
    if (bearer) {
        k[rq->headers.n] = "Authorization";
        v[rq->headers.n++] = bearer;
    }
    rq->size = sizeof *rq;
    rq->url = url;
    request_set_credentials(access, rq);
    if (r == 0)
        r = in->host->http(ref, rq, rs);
    if (r == 0 && rs->status == 401 && access->login)
        kube_login_reject_token(access->login, token);
    rq->headers = given;
    access_token_free(token);
    access_token_free(bearer);
    access_release(in, access);
    free(path);
    free(url);
    return r;
}

int kube_request_raw(const void *ref, struct nomad_instance *in,
                     struct nomad_http_request *rq, struct nomad_http_response *rs,
                     const char *fmt, ...)
{
    va_list ap;
    int r;

    va_start(ap, fmt);
    r = api_send_format(ref, in, rq, rs, fmt, ap);
    va_end(ap);
    return r;
}

static const char *api_content_type(const char **method)
{
    if (!strcmp(*method, "LIST") || !strcmp(*method, "PAGE"))
        *method = "GET";
    if (!strcmp(*method, "APPLY")) {
        *method = "PATCH";
        return "application/apply-patch+yaml";
    }
    if (!strcmp(*method, "MERGE")) {
        *method = "PATCH";
        return "application/merge-patch+json";
    }
    return "application/json";
}

/* Sleeps and returns true if the server did not apply the request and it must be sent
 * again. With status 429 the server is busy and sends the time to wait. With 409 another
 * client has changed the same object at the same time, and a patch can be applied to the
 * new version. With 401 the token may have been replaced meanwhile. */
static bool api_should_retry(const char *method, const struct nomad_http_response *rs,
                             int tries)
{
    bool conflict = rs->status == 409 && !strcmp(method, "PATCH");
    struct timespec pause = { 1, 0 };

    if (rs->status == 401)
        return tries == 0;
    if ((rs->status != 429 && !conflict) || tries >= BUSY_TRIES)
        return false;
    if (conflict) {
        retry_sleep(SECOND / 20, tries);
        return true;
    }
    pause.tv_sec = atoi(text_map_get(&rs->headers, "retry-after"));
    if (pause.tv_sec < 1 || pause.tv_sec > 10)
        pause.tv_sec = pause.tv_sec < 1 ? 1 : 10;
    nanosleep(&pause, NULL);
    return true;
}

/* Returns the length of the UTF-8 character at `text` if YAML 1.1 refuses it or reads it
 * as a line break (sections 5.1 and 5.4), and stores its code. Otherwise returns 0. */
static size_t character_needs_escape(const char *text, unsigned *ret_code)
{
    const unsigned char *bytes = (const unsigned char *)text;

    if (bytes[0] == 0x7f || (bytes[0] == 0xc2 && bytes[1] <= 0x9f)) {
        *ret_code = bytes[bytes[0] == 0xc2];
        return bytes[0] == 0xc2 ? 2 : 1;
    }
    if ((bytes[0] & 0xf0) != 0xe0)
        return 0;
    *ret_code = (bytes[0] & 0x0fu) << 12 | (bytes[1] & 0x3fu) << 6 | (bytes[2] & 0x3fu);
    return *ret_code == 0x2028 || *ret_code == 0x2029 || *ret_code >= 0xfffe ? 3 : 0;
}

/* Returns JSON that has the same meaning as YAML, which a server-side apply expects.
 * JSON_ENSURE_ASCII would write surrogate pairs, which YAML refuses. */
static char *api_encode_body(const json_t *body)
{
    char *text = json_dumps(body, JSON_COMPACT), *escaped, *end;
    size_t escape_count = 0;
    unsigned code;

    for (const char *at = text; at && *at; at++)
        escape_count += character_needs_escape(at, &code) > 0;
    if (!escape_count)
        return text;
    end = escaped = malloc(strlen(text) + escape_count * strlen("\\u0000") + 1);
    if (!escaped)
        abort();
    for (const char *at = text; *at;) {
        size_t length = character_needs_escape(at, &code);

        if (length)
            end += snprintf(end, sizeof "\\u0000", "\\u%04x", code & 0xffff);
        else
            *end++ = *at++;
        at += length;
    }
    *end = '\0';
    access_token_free(text);
    return escaped;
}

int kube_request(const void *ref, struct nomad_instance *in, const char *method,
                 json_t *body, struct http_answer *ret, const char *fmt, ...)
{
    static const char *keys[] = { "Accept", "Content-Type" };
    const bool is_metadata = !strcmp(method, "LIST");
    const bool is_page = is_metadata || !strcmp(method, "PAGE");
    const char *values[] = { is_metadata ? ACCEPT_METADATA : "application/json",
                             api_content_type(&method) };
    struct nomad_http_request rq = {
        .method = method,
        .timeout = { API_TIMEOUT_S * SECOND },
        .headers = { body ? 2 : 1, keys, values },
        .secret = true,
        .max = is_page ? PAGE_BYTES_MAX : 256u << 20,
    };
    struct nomad_http_response rs = { 0 };
    char *text = body ? api_encode_body(body) : NULL;
    int r;

    *ret = (struct http_answer){ 0 };
    rq.body = text;
    rq.body_n = text ? strlen(text) : 0;
    for (int tries = 0;; tries++) {
        va_list ap;

        va_start(ap, fmt);
        r = api_send_format(ref, in, &rq, &rs, fmt, ap);
        va_end(ap);
        if (r < 0 || !api_should_retry(method, &rs, tries))
            break;
        in->host->http_free(&rs);
    }
    access_token_free(text);
    if (r < 0) {
        snprintf(ret->message, sizeof ret->message, "the API server does not respond");
        return r;
    }
    ret->status = (long)rs.status;
    if (rs.status >= 300)
        kube_read_error(ret, rs.body, rs.body_n);
    else if (rs.body_n)
        ret->json = json_parse_lossy(rs.body, rs.body_n);
    in->host->http_free(&rs);
    return 0;
}

static void api_list_pages(struct nomad_instance *in, const char *path, bool is_metadata,
                           void (*visit)(void *arg, const json_t *item), void *arg,
                           struct http_answer *ret)
{
    struct http_answer previous = { 0 }; /* owns `next` */
    int limit = PAGE_OBJECTS_MAX;
    const char *next = "";
    json_t *object;
    size_t i;

    for (;;) {
        int code = kube_request(in, in, is_metadata ? "LIST" : "PAGE", NULL, ret,
                                "%-s&limit=%d&continue=%s", path, limit, next);

        /* Jobs choose labels and annotations, so the metadata can be huge, too. */
        if (code == -EFBIG && limit > 1) {
            limit = (limit + 3) / 4;
            continue;
        }
        answer_done(&previous);
        json_array_foreach (json_object_get(ret->json, "items"), i, object)
            visit(arg, is_metadata ? json_object_get(object, "metadata") : object);
        next = json_text(json_object_get(ret->json, "metadata"), "continue");
        if (!*next)
            return;
        previous = *ret;
    }
}

void kube_list_metadata(struct nomad_instance *in, const char *path,
                        void (*visit)(void *arg, const json_t *meta), void *arg,
                        struct http_answer *ret)
{
    api_list_pages(in, path, true, visit, arg, ret);
}

void kube_list_cached(struct nomad_instance *in, const char *path,
                      void (*visit)(void *arg, const json_t *object), void *arg,
                      struct http_answer *ret)
{
    json_t *object;
    size_t i;

    /* The server's cache is much cheaper than pages, but can ignore `limit`. */
    if (kube_request(in, in, "PAGE", NULL, ret, "%-s&resourceVersion=0", path) == -EFBIG)
        api_list_pages(in, path, false, visit, arg, ret);
    else
        json_array_foreach (json_object_get(ret->json, "items"), i, object)
            visit(arg, object);
}
