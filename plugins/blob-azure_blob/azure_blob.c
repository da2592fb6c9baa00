/* SPDX-License-Identifier: Apache-2.0 */
/* blob-azure_blob: stores objects in a container of Azure Storage.
 *
 * Requests are authorized with the key of the storage account ("Authorize with Shared
 * Key" in Azure's documentation), or, if no key is set, with a Microsoft Entra identity.
 * Small objects are written with one request, larger ones in blocks, which become visible
 * when the list of blocks is written. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/cloud/azure_key.h"
#include "common/cloud/azure_token.h"
#include "common/cloud/blob_fill.h"
#include "common/net/retry.h"
#include "common/text/text.h"
#include "common/text/xml.h"
#include "common/text/ignored.h"
#include "nomad/blob.h"
#include "nomad/http.h"

#define VERSION "2021-12-02"
#define RESOURCE "https://storage.azure.com"
#define BLOCK_MIN (8LL << 20)
#define BLOCKS_MAX 50000
#define TRIES 6
/* delay before the second attempt; doubled for each further one */
#define RETRY_NS 500000000

struct azure_blob_settings {
    const char *account_name, *account_key, *container, *endpoint, *prefix;
    struct azure_identity azure;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct azure_blob_settings, account_name, .flags = NOMAD_REQUIRED,
                .doc = "Name of the storage account."),
    NOMAD_FIELD(struct azure_blob_settings, account_key, .flags = NOMAD_SECRET,
                .doc = "Access key of the storage account. Empty: the plugin logs in "
                       "with the identity below."),
    NOMAD_FIELD(struct azure_blob_settings, container, .flags = NOMAD_REQUIRED,
                .doc = "Name of the container."),
    NOMAD_FIELD(struct azure_blob_settings, endpoint,
                .doc =
                    "URL of the service. Empty: https://ACCOUNT.blob.core.windows.net."),
    NOMAD_FIELD(struct azure_blob_settings, prefix,
                .doc = "Prefix of all keys, such as \"cluster-1/\"."),
    AZURE_FIELDS(struct azure_blob_settings, azure),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct azure_blob_settings, settings_rows);

struct azure_blob_state {
    struct azure_tokens tokens;
    unsigned char *key;
    size_t key_n;
    char base[400]; /* without "/" at its end */
};

static int azure_blob_init(struct nomad_instance *in)
{
    const struct azure_blob_settings *settings = in->config;
    struct azure_blob_state *st = in->state;

    azure_identity_warn_ignored(in, &settings->azure);
    azure_tokens_init(&st->tokens);
    setting_warn_if(in, *settings->account_key && *settings->azure.client_id, "client_id",
                    "beside account_key");
    if (*settings->account_key) {
        st->key = (unsigned char *)text_unbase64(settings->account_key, &st->key_n);
        if (!st->key)
            return nomad_fail(in, -EINVAL,
                              "account_key is not the key of a storage account: it is "
                              "not valid base64");
    }
    if (*settings->endpoint)
        snprintf(st->base, sizeof st->base, "%s", settings->endpoint);
    else
        snprintf(st->base, sizeof st->base, "https://%s.blob.core.windows.net",
                 settings->account_name);
    if (!strstr(st->base, "://"))
        return nomad_fail(in, -EINVAL, "endpoint must begin with https://, not '%s'",
                          settings->endpoint);
    if (st->base[strlen(st->base) - 1] == '/')
        st->base[strlen(st->base) - 1] = '\0';
    return 0;
}

static void azure_blob_fini(struct nomad_instance *in)
{
    struct azure_blob_state *st = in->state;

    if (st->key)
        explicit_bzero(st->key, st->key_n);
    free(st->key);
    azure_tokens_done(&st->tokens);
}

/* ---- requests ---------------------------------------------------------------------- */
struct blob_request {
    const char *method, *key; /* key: NULL for a request about the container */
    struct azure_parameter q[6];
    const void *body;
    size_t n;
    bool is_blob, only_new;
    int (*write)(void *ref, const void *data, size_t size);
    void *ref;
};

#define TYPE "application/octet-stream"

/* Returns the escaped path of an object, including the path of the account's endpoint. */
static char *blob_path_format(struct nomad_instance *in, const char *key)
{
    const struct azure_blob_settings *settings = in->config;
    const struct azure_blob_state *st = in->state;
    const char *above = strchr(strstr(st->base, "://") + 3, '/');
    char *text = NULL, *at;
    size_t n;
    FILE *file = open_memstream(&text, &n);

    fprintf(file, "%s/%s", above ? above : "", settings->container);
    if (key) {
        char *both, *escaped;
        if (asprintf(&both, "%s%s", settings->prefix, key) < 0)
            abort();
        escaped = text_url(both);
        fputc('/', file);
        for (at = escaped; *at; at++) /* "/" is not escaped */
            if (!strncasecmp(at, "%2F", 3)) {
                fputc('/', file);
                at += 2;
            } else {
                fputc(*at, file);
            }
        free(escaped);
        free(both);
    }
    fclose(file);
    return text;
}

static char *request_url_format(const struct azure_blob_state *st, const char *path,
                                const struct blob_request *request)
{
    const char *host_end = strchr(strstr(st->base, "://") + 3, '/');
    char *text = NULL;
    size_t n;
    FILE *file = open_memstream(&text, &n);

    fprintf(file, "%.*s%s", host_end ? (int)(host_end - st->base) : (int)strlen(st->base),
            st->base, path);
    for (const struct azure_parameter *parameter = request->q; parameter->k;
         parameter++) {
        char *value = text_url(parameter->v);
        fprintf(file, "%c%s=%s", parameter == request->q ? '?' : '&', parameter->k,
                value);
        free(value);
    }
    fclose(file);
    return text;
}

static int request_send_once(struct nomad_instance *in,
                             const struct blob_request *request, const char *path,
                             const char *url, struct nomad_http_response *rs)
{
    const struct azure_blob_settings *settings = in->config;
    struct azure_blob_state *st = in->state;
    const char *k[8], *v[8];
    char date[64], *bearer = NULL, shared[300];
    time_t now = time(NULL);
    struct tm tm;
    uint32_t n = 0;
    int r = 0;
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = request->method,
        .url = url,
        .body = request->body,
        .body_n = request->n,
        .write = request->write,
        .body_on_ok = request->write != NULL,
        .ref = request->ref,
        .idle_timeout = { 60000000000 },
        .ca_file = *settings->azure.ca_file ? settings->azure.ca_file : NULL,
    };

    strftime(date, sizeof date, "%a, %d %b %Y %H:%M:%S GMT", gmtime_r(&now, &tm));
    if (request->is_blob) {
        k[n] = "x-ms-blob-type";
        v[n++] = "BlockBlob";
    }
    k[n] = "x-ms-date";
    v[n++] = date;
    k[n] = "x-ms-version";
    v[n++] = VERSION;
    if (st->key) {
        azure_key_sign(&(struct azure_signed){ .method = request->method,
                                               .account = settings->account_name,
                                               .key = st->key,
                                               .key_n = st->key_n,
                                               .path = path,
                                               .parameter = request->q,
                                               .headers = { n, k, v },
                                               .body_n = request->n,
                                               .type = request->body ? TYPE : "",
                                               .only_new = request->only_new },
                       shared, sizeof shared);
    } else {
        bearer = azure_token_get(in, &st->tokens, &settings->azure, RESOURCE, &r);
        if (!bearer)
            return r;
    }
    k[n] = "Authorization";
    v[n++] = bearer ? bearer : shared;
    if (request->body) {
        k[n] = "Content-Type";
        v[n++] = TYPE;
    }
    if (request->only_new) {
        k[n] = "If-None-Match";
        v[n++] = "*";
    }
    rq.headers = (nomad_map){ n, k, v };
    *rs = (struct nomad_http_response){ .size = sizeof *rs };
    r = in->host->http(in, &rq, rs);
    if (r == 0 && rs->status == 401)
        azure_token_invalidate(&st->tokens, &settings->azure, RESOURCE);
    if (bearer)
        explicit_bzero(bearer, strlen(bearer));
    free(bearer);
    return r;
}

static int response_fail(struct nomad_instance *in, const struct blob_request *request,
                         const struct nomad_http_response *rs)
{
    const struct azure_blob_settings *settings = in->config;
    char code[128], message[512];
    int r = rs->status >= 500 || rs->status == 429 ? -EAGAIN
            : rs->status == 404                    ? -ENOENT
            : rs->status == 409                    ? -EEXIST
                                                   : -EACCES;

    xml_get_first(rs->body ? rs->body : "", rs->body_n, "Code", code, sizeof code);
    xml_get_first(rs->body ? rs->body : "", rs->body_n, "Message", message,
                  sizeof message);
    message[strcspn(message, "\n")] = '\0';
    return nomad_fail(in, r, "container '%s' of %s, object '%s': %d %s%s%s",
                      settings->container, settings->account_name,
                      request->key ? request->key : "", (int)rs->status, code,
                      *message ? ": " : "", message);
}

/* Sends a request, and retries while the service is busy. Returns 0 only if the HTTP
 * status indicates success. */
static int request_send(struct nomad_instance *in, const struct blob_request *request,
                        struct nomad_http_response *rs)
{
    char *path = blob_path_format(in, request->key),
         *url = request_url_format(in->state, path, request);
    int r;

    for (int i = 0;; i++) {
        r = request_send_once(in, request, path, url, rs);
        if (r < 0 || !retry_is_useful(rs->status) || i == TRIES - 1)
            break;
        in->host->http_free(rs);
        retry_sleep(RETRY_NS, i);
    }
    if (r == 0 && (rs->status < 200 || rs->status > 299)) {
        r = response_fail(in, request, rs);
        in->host->http_free(rs);
    }
    free(url);
    free(path);
    return r;
}

static int request_send_simple(struct nomad_instance *in,
                               const struct blob_request *request)
{
    struct nomad_http_response rs;
    int r = request_send(in, request, &rs);

    if (r == 0)
        in->host->http_free(&rs);
    return r;
}

/* ---- upload ------------------------------------------------------------------------ */
static int blob_upload_blocks(struct nomad_instance *in, const struct nomad_blob_put *rq,
                              char *buf, size_t size)
{
    char *list = NULL, name[16];
    int64_t n = (int64_t)size;
    size_t list_n;
    FILE *file = open_memstream(&list, &list_n);
    int r = 0;

    fputs("<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList>", file);
    for (int i = 0; r == 0 && n > 0; i++) {
        char *id = text_base64(name, (size_t)snprintf(name, sizeof name, "%06d", i));

        r = request_send_simple(
            in, &(struct blob_request){ .method = "PUT",
                                        .key = rq->key,
                                        .q = { { "blockid", id }, { "comp", "block" } },
                                        .body = buf,
                                        .n = (size_t)n });
        fprintf(file, "<Latest>%s</Latest>", id);
        free(id);
        n = blob_read_fully(rq, buf, size);
        if (n < 0)
            r = nomad_fail(in, (int)n, "object '%s' cannot be read: %s", rq->key,
                           strerror((int)-n));
    }
    fputs("</BlockList>", file);
    fclose(file);
    if (r == 0)
        r = request_send_simple(in,
                                &(struct blob_request){ .method = "PUT",
                                                        .key = rq->key,
                                                        .q = { { "comp", "blocklist" } },
                                                        .body = list,
                                                        .n = list_n,
                                                        .only_new = rq->only_new });
    free(list);
    return r;
}

static int azure_blob_put(struct nomad_instance *in, const struct nomad_blob_put *rq)
{
    size_t size =
        (size_t)(rq->bytes / (BLOCKS_MAX / 2) > BLOCK_MIN ? rq->bytes / (BLOCKS_MAX / 2)
                                                          : BLOCK_MIN);
    char *buf = malloc(size);
    int64_t n = buf ? blob_read_fully(rq, buf, size) : -ENOMEM;
    int r;

    if (n < 0)
        r = nomad_fail(in, (int)n, "object '%s' cannot be read: %s", rq->key,
                       strerror((int)-n));
    else if (n == (int64_t)size)
        r = blob_upload_blocks(in, rq, buf, size);
    else
        r = request_send_simple(in, &(struct blob_request){ .method = "PUT",
                                                            .key = rq->key,
                                                            .body = buf,
                                                            .n = (size_t)n,
                                                            .is_blob = true,
                                                            .only_new = rq->only_new });
    free(buf);
    return r;
}

/* ---- other operations -------------------------------------------------------------- */
static int azure_blob_get(struct nomad_instance *in, const struct nomad_blob_get *rq)
{
    return request_send_simple(
        in, &(struct blob_request){
                .method = "GET", .key = rq->key, .write = rq->write, .ref = rq->ref });
}

static int azure_blob_remove(struct nomad_instance *in, const char *key)
{
    int r =
        request_send_simple(in, &(struct blob_request){ .method = "DELETE", .key = key });

    return r == -ENOENT ? 0 : r;
}

struct azure_blob_listing {
    const struct nomad_blob_list *rq;
    /* length of the prefix from the settings, which is removed from each key */
    size_t skip;
    char key[2048], next[2048], at[64];
    int64_t bytes;
};

static void listing_on_element(void *ref, const char *name, const char *text)
{
    struct azure_blob_listing *listing = ref;

    if (!strcmp(name, "Name")) {
        snprintf(listing->key, sizeof listing->key, "%s", text);
    } else if (!strcmp(name, "Last-Modified")) {
        snprintf(listing->at, sizeof listing->at, "%s", text);
    } else if (!strcmp(name, "Content-Length")) {
        listing->bytes = atoll(text);
    } else if (!strcmp(name, "NextMarker")) {
        snprintf(listing->next, sizeof listing->next, "%s", text);
    } else if (!strcmp(name, "Blob") && strlen(listing->key) >= listing->skip) {
        listing->rq->item(
            listing->rq->ref,
            &(struct nomad_blob_info){ sizeof(struct nomad_blob_info),
                                       listing->key + listing->skip, listing->bytes,
                                       text_parse_time(listing->at) * 1000000000LL });
    }
}

static int listing_read_page(struct nomad_instance *in,
                             struct azure_blob_listing *listing, const char *prefix)
{
    char marker[sizeof listing->next];
    struct nomad_http_response rs;
    struct blob_request request = { .method = "GET", .q = { { "comp", "list" } } };
    int n = 1, r;

    snprintf(marker, sizeof marker, "%s", listing->next);
    listing->next[0] = '\0';
    if (*marker)
        request.q[n++] = (struct azure_parameter){ "marker", marker };
    if (*prefix)
        request.q[n++] = (struct azure_parameter){ "prefix", prefix };
    request.q[n] = (struct azure_parameter){ "restype", "container" };
    r = request_send(in, &request, &rs);
    if (r == 0) {
        if (xml_for_each(rs.body, rs.body_n, listing_on_element, listing) < 0)
            r = nomad_fail(in, -EBADMSG,
                           "the response of '%s' is not valid XML; check that it is an "
                           "Azure Storage endpoint",
                           ((struct azure_blob_state *)in->state)->base);
        in->host->http_free(&rs);
    }
    return r;
}

static int azure_blob_list(struct nomad_instance *in, const struct nomad_blob_list *rq)
{
    const struct azure_blob_settings *settings = in->config;
    struct azure_blob_listing *listing = calloc(1, sizeof *listing);
    char *prefix;
    int r = 0;

    if (!listing || asprintf(&prefix, "%s%s", settings->prefix, rq->prefix) < 0)
        abort();
    *listing = (struct azure_blob_listing){ .rq = rq, .skip = strlen(settings->prefix) };
    do
        r = listing_read_page(in, listing, prefix);
    while (r == 0 && *listing->next);
    free(prefix);
    free(listing);
    return r;
}

static const struct nomad_blob blob = { sizeof blob, azure_blob_put, azure_blob_get,
                                        azure_blob_list, azure_blob_remove };
NOMAD_FACT("environment", "AZURE_");
NOMAD_PLUGIN(BLOB, "azure_blob", "1.0.0", &blob, .config = &settings_schema,
             .state_size = sizeof(struct azure_blob_state), .init = azure_blob_init,
             .fini = azure_blob_fini);
NOMAD_FACT("alias", "azure");
