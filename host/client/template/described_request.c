/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the HTTP requests that discovery plugins describe, and caches their certificates.
 */
#include "client/template/described_request.h"

#include "base/text/url.h"

#define RESPONSE_MARGIN_NS (25 * NM_SECOND) /* in addition to the wait of the query */
#define CERTIFICATES_MAX_AGE_NS (10 * NM_MINUTE)
#define HEADER_PREFIX "header:"

struct cached_tls {
    struct net_tls *tls;
    int64_t read_ns; /* monotonic time */
};

/* Returns the TLS settings for the files of a description. If the files cannot be read
 * again, the previous settings stay in use. */
static struct net_tls *description_get_tls(struct client *client, const nomad_map *items,
                                           struct nm_error *reterr)
{
    struct net_tls_options options = { .ca_file = nm_s(nm_map_value(items, "ca_file")),
                                       .cert_file =
                                           nm_s(nm_map_value(items, "cert_file")),
                                       .key_file = nm_s(nm_map_value(items, "key_file")),
                                       .min_version = "",
                                       .ciphers = "" };
    _cleanup_free_ char *key =
        nm_asprintf("%s\n%s\n%s", options.ca_file, options.cert_file, options.key_file);
    struct cached_tls *cached = nm_map_get(client->catalog_tls, key);
    struct net_tls *tls = NULL;

    if (!cached) {
        cached = nm_alloc(sizeof *cached);
        nm_map_put(client->catalog_tls, key, cached);
    }
    if (cached->tls && env_mono(client->env) - cached->read_ns < CERTIFICATES_MAX_AGE_NS)
        return cached->tls;
    if (net_tls_new(&options, &tls, reterr) == 0) {
        net_tls_free(cached->tls); /* open connections keep a reference */
        *cached = (struct cached_tls){ tls, env_mono(client->env) };
    }
    return cached->tls;
}

void described_requests_done(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->catalog_tls, &iter);) {
        net_tls_free(((struct cached_tls *)iter.val)->tls);
        free(iter.val);
    }
    nm_map_free(client->catalog_tls);
}

static bool description_is_valid(const nomad_map *items)
{
    for (uint32_t i = 0; i < items->n; i++)
        if (!nm_http_is_target(items->k[i]) || !nm_http_is_value(items->v[i]))
            return false;
    return nm_http_is_target(nm_s(nm_map_value(items, "url")));
}

struct net_transfer *
described_request_send(struct client *client, const nomad_map *items, int64_t wait_ns,
                       size_t body_bytes_max, struct nm_error *reterr,
                       void (*done)(const struct net_response *response, void *arg),
                       void *arg)
{
    _cleanup_free_ const char **names = nm_realloc(NULL, items->n + 1, sizeof *names);
    _cleanup_free_ const char **values = nm_realloc(NULL, items->n + 1, sizeof *values);
    struct net_request request = {
        .fetch.url = nm_map_value(items, "url"),
        .fetch.authorization = nm_map_value(items, "authorization"),
        .fetch.any_certificate = nm_map_value(items, "insecure") != NULL,
        .fetch.timeout_ns = wait_ns + RESPONSE_MARGIN_NS,
        .unix_socket = nm_map_value(items, "unix_socket"),
        .header_names = names,
        .header_values = values,
        .wanted_header = nm_map_value(items, "index_header"),
        .body_bytes_max = body_bytes_max,
    };

    if (!description_is_valid(items)) {
        nm_fail(reterr, -EINVAL,
                "the address or the token of the catalog contains a space or a control "
                "character; remove it from the agent's configuration");
        return NULL;
    }
    for (uint32_t i = 0; i < items->n; i++)
        if (nm_has_prefix(items->k[i], HEADER_PREFIX)) {
            names[request.header_count] = items->k[i] + strlen(HEADER_PREFIX);
            values[request.header_count++] = items->v[i];
        }
    if (nm_has_prefix(request.fetch.url, "https://")) {
        request.tls = description_get_tls(client, items, reterr);
        if (!request.tls)
            return NULL;
    }
    return net_request_send(client->o.loop, &request, done, arg);
}
