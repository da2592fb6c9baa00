/* SPDX-License-Identifier: Apache-2.0 */
/* metrics-otlp: sends the metrics of each interval to an OpenTelemetry collector, or to a
 * service that accepts its protocol (OTLP over HTTP, binary Protocol Buffers).
 *
 *   gauge -> Gauge    counter -> Sum, cumulative    sample -> Summary
 *
 * Counters count since the start of the agent, which can be earlier than the start of
 * this plugin. Their start time is therefore omitted: receivers recognize a restart by a
 * lower value, and a repeated or lost request changes nothing. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/cloud/azure_token.h"
#include "common/text/text.h"
#include "common/text/ignored.h"
#include "nomad/http.h"
#include "nomad/metrics.h"
#include "protobuf.h"

#define PATH "/v1/metrics"
/* Services limit the size of a request to 1 MB. Jobs choose the length of labels. */
#define POINTS_BYTES_MAX 900000
#define POINT_BYTES 160 /* the most for a point without its name and labels */
#define LABEL_BYTES 16  /* the most for a label without its texts */
#define HEADERS_MAX 32
#define REST_S 5 /* seconds until the next request, if the response names no time */
#define REST_MAX_S 300

struct otlp_settings {
    const char *endpoint, *service_name, *azure_resource;
    nomad_map headers, resource_attributes;
    nomad_duration timeout;
    const char *cert_file, *key_file;
    bool insecure;
    struct azure_identity azure;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct otlp_settings, endpoint,
                .doc = "Address of the collector (OTEL_EXPORTER_OTLP_METRICS_ENDPOINT, "
                       "OTEL_EXPORTER_OTLP_ENDPOINT), for example "
                       "\"http://localhost:4318\". Empty: no metrics are sent."),
    NOMAD_FIELD(struct otlp_settings, headers, .flags = NOMAD_SECRET,
                .doc = "Headers of every request, for example an API key "
                       "(OTEL_EXPORTER_OTLP_HEADERS)."),
    NOMAD_FIELD(struct otlp_settings, service_name, .dflt = "\"nomad\"",
                .doc = "Attribute service.name of all metrics."),
    NOMAD_FIELD(struct otlp_settings, resource_attributes,
                .doc = "Further attributes of all metrics (OTEL_RESOURCE_ATTRIBUTES)."),
    NOMAD_FIELD(struct otlp_settings, timeout, .dflt = "\"10s\"",
                .doc = "Time limit of a request; at most 50s."),
    NOMAD_FIELD(struct otlp_settings, cert_file,
                .doc = "Client certificate, PEM; empty: none."),
    NOMAD_FIELD(struct otlp_settings, key_file, .doc = "Private key of the certificate."),
    NOMAD_FIELD(struct otlp_settings, insecure,
                .doc = "Do not verify the collector's certificate."),
    NOMAD_FIELD(struct otlp_settings, azure_resource,
                .doc = "Resource for which Microsoft Entra issues access tokens, "
                       "\"https://monitor.azure.com\" for Azure Monitor; empty: requests "
                       "have no such token, and the settings below have no effect."),
    AZURE_FIELDS(struct otlp_settings, azure),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct otlp_settings, settings_rows);

/* A list from an environment variable: "key=value,key=value". */
struct otlp_pairs {
    char *text; /* holds the names and values */
    uint32_t n;
    const char *k[HEADERS_MAX], *v[HEADERS_MAX];
};

struct otlp_exporter {
    struct azure_tokens tokens;
    char url[1024];
    struct otlp_pairs headers, attributes;
    int64_t quiet_until_s; /* the service has asked for a pause; Unix time */
};

/* ---- settings ---------------------------------------------------------------------- */
static const char *environment_get(const char *name)
{
    const char *value = getenv(name);

    return value ? value : "";
}

/* Decodes "%20" in place. */
static void text_unescape(char *text)
{
    char *to = text;
    unsigned c;

    for (; *text; text++) {
        if (*text == '%' && text[1] && text[2] && sscanf(text + 1, "%2x", &c) == 1) {
            *to++ = (char)c;
            text += 2;
        } else {
            *to++ = *text;
        }
    }
    *to = '\0';
}

static int pairs_parse(struct nomad_instance *in, const char *name,
                       struct otlp_pairs *ret)
{
    char *save = NULL;

    ret->text = strdup(environment_get(name));
    if (!ret->text)
        return nomad_fail(in, -ENOMEM, "out of memory");
    for (char *text = strtok_r(ret->text, ",", &save); text;
         text = strtok_r(NULL, ",", &save)) {
        char *value = strchr(text, '=');

        text += strspn(text, " ");
        if (!value || ret->n == HEADERS_MAX)
            return nomad_fail(in, -EINVAL,
                              "%s must be a list such as key=value,key=value with at "
                              "most %d items",
                              name, HEADERS_MAX);
        *value++ = '\0';
        text_unescape(value);
        ret->k[ret->n] = text;
        ret->v[ret->n++] = value;
    }
    return 0;
}

/* Sets the URL as OpenTelemetry defines it: the metrics path is appended to a general
 * endpoint, and a metrics endpoint is used as it is. An endpoint in the settings may
 * already contain the path. */
static int exporter_set_url(struct nomad_instance *in, struct otlp_exporter *exporter)
{
    const struct otlp_settings *settings = in->config;
    const char *exact = environment_get("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT");
    const char *base = environment_get("OTEL_EXPORTER_OTLP_ENDPOINT");
    size_t n;

    if (!*settings->endpoint && !*exact && !*base)
        return 0; /* no metrics are sent */
    if (!*settings->endpoint && *exact) {
        snprintf(exporter->url, sizeof exporter->url, "%s", exact);
    } else {
        base = *settings->endpoint ? settings->endpoint : base;
        n = strlen(base);
        while (n && base[n - 1] == '/')
            n--;
        snprintf(exporter->url, sizeof exporter->url, "%.*s%s", (int)n, base,
                 n > strlen(PATH) && !strncmp(base + n - strlen(PATH), PATH, strlen(PATH))
                     ? ""
                     : PATH);
    }
    if (strncmp(exporter->url, "http://", 7) && strncmp(exporter->url, "https://", 8))
        return nomad_fail(in, -EINVAL,
                          "endpoint must begin with http:// or https://, not '%s'. Write "
                          "the port for HTTP, usually 4318, not the one for gRPC (4317)",
                          exporter->url);
    return 0;
}

static int otlp_init(struct nomad_instance *in)
{
    const struct otlp_settings *settings = in->config;
    struct otlp_exporter *exporter = in->state;
    int r;

    azure_identity_warn_ignored(in, &settings->azure);
    azure_tokens_init(&exporter->tokens);
    setting_warn_if(in, *settings->key_file && !*settings->cert_file, "key_file",
                    "without cert_file");
    setting_warn_if(in, *settings->azure.client_id && !*settings->azure_resource,
                    "client_id", "without azure_resource");
    if (settings->timeout.ns <= 0 || settings->timeout.ns > 50000000000)
        return nomad_fail(in, -EINVAL, "timeout must be between 1ns and 50s");
    if (settings->headers.n > HEADERS_MAX - 2)
        return nomad_fail(in, -EINVAL, "headers can have at most %d items",
                          HEADERS_MAX - 2);
    r = exporter_set_url(in, exporter);
    if (r == 0)
        r = pairs_parse(in, "OTEL_EXPORTER_OTLP_HEADERS", &exporter->headers);
    return r < 0 ? r : pairs_parse(in, "OTEL_RESOURCE_ATTRIBUTES", &exporter->attributes);
}

static void otlp_fini(struct nomad_instance *in)
{
    struct otlp_exporter *exporter = in->state;

    if (exporter->headers.text)
        explicit_bzero(exporter->headers.text, strlen(exporter->headers.text));
    free(exporter->headers.text);
    free(exporter->attributes.text);
    azure_tokens_done(&exporter->tokens);
}

/* ---- the message ------------------------------------------------------------------- */
/* Field numbers of opentelemetry/proto/metrics/v1/metrics.proto and common.proto. */
enum {
    REQUEST_RESOURCE_METRICS = 1,
    RESOURCE_METRICS_RESOURCE = 1,
    RESOURCE_METRICS_SCOPE_METRICS = 2,
    RESOURCE_ATTRIBUTES = 1,
    SCOPE_METRICS_SCOPE = 1,
    SCOPE_METRICS_METRICS = 2,
    SCOPE_NAME = 1,
    METRIC_NAME = 1,
    METRIC_GAUGE = 5,
    METRIC_SUM = 7,
    METRIC_SUMMARY = 11,
    DATA_POINTS = 1, /* of Gauge, Sum and Summary */
    SUM_TEMPORALITY = 2,
    SUM_IS_MONOTONIC = 3,
    POINT_TIME = 3,
    POINT_VALUE = 4,
    POINT_ATTRIBUTES = 7,
    SUMMARY_COUNT = 4,
    SUMMARY_SUM = 5,
    SUMMARY_QUANTILES = 6,
    QUANTILE = 1,
    QUANTILE_VALUE = 2,
    KEY = 1,
    VALUE = 2,
    VALUE_STRING = 1,
    CUMULATIVE = 2
};

static void attribute_write(struct protobuf *protobuf, uint32_t field, const char *key,
                            const char *value)
{
    size_t pair = protobuf_begin(protobuf, field), any;

    protobuf_string(protobuf, KEY, key);
    any = protobuf_begin(protobuf, VALUE);
    protobuf_string(protobuf, VALUE_STRING, value);
    protobuf_end(protobuf, any);
    protobuf_end(protobuf, pair);
}

static bool map_has(const nomad_map *map, const char *key)
{
    for (uint32_t i = 0; i < map->n; i++)
        if (!strcmp(map->k[i], key))
            return true;
    return false;
}

static void resource_write(struct nomad_instance *in, struct protobuf *protobuf)
{
    const struct otlp_settings *settings = in->config;
    const struct otlp_exporter *exporter = in->state;
    size_t resource = protobuf_begin(protobuf, RESOURCE_METRICS_RESOURCE);

    if (!map_has(&settings->resource_attributes, "service.name"))
        attribute_write(protobuf, RESOURCE_ATTRIBUTES, "service.name",
                        settings->service_name);
    for (uint32_t i = 0; i < settings->resource_attributes.n; i++)
        attribute_write(protobuf, RESOURCE_ATTRIBUTES, settings->resource_attributes.k[i],
                        settings->resource_attributes.v[i]);
    for (uint32_t i = 0; i < exporter->attributes.n; i++)
        if (strcmp(exporter->attributes.k[i], "service.name") != 0 &&
            !map_has(&settings->resource_attributes, exporter->attributes.k[i]))
            attribute_write(protobuf, RESOURCE_ATTRIBUTES, exporter->attributes.k[i],
                            exporter->attributes.v[i]);
    protobuf_end(protobuf, resource);
}

static void quantile_write(struct protobuf *protobuf, double quantile, double value)
{
    size_t at = protobuf_begin(protobuf, SUMMARY_QUANTILES);

    if (quantile > 0) /* 0 is the default, which messages omit */
        protobuf_double(protobuf, QUANTILE, quantile);
    protobuf_double(protobuf, QUANTILE_VALUE, value);
    protobuf_end(protobuf, at);
}

static void point_write(struct protobuf *protobuf, const struct nomad_metric *metric,
                        int64_t at_ns)
{
    size_t point = protobuf_begin(protobuf, DATA_POINTS);

    protobuf_fixed64(protobuf, POINT_TIME, (uint64_t)at_ns);
    if (metric->type == NOMAD_SAMPLE) {
        protobuf_fixed64(protobuf, SUMMARY_COUNT, metric->times);
        protobuf_double(protobuf, SUMMARY_SUM, metric->value);
        if (metric->count) { /* the quantiles are those of the last interval */
            quantile_write(protobuf, 0, metric->min);
            quantile_write(protobuf, 0.5, metric->p50);
            quantile_write(protobuf, 0.9, metric->p90);
            quantile_write(protobuf, 0.99, metric->p99);
            quantile_write(protobuf, 1, metric->max);
        }
    } else {
        protobuf_double(protobuf, POINT_VALUE, metric->value);
    }
    for (uint32_t i = 0; i < metric->labels.n; i++)
        attribute_write(protobuf, POINT_ATTRIBUTES, metric->labels.k[i],
                        metric->labels.v[i]);
    protobuf_end(protobuf, point);
}

static const struct nomad_metric *metric_at(const struct nomad_metrics_set *set,
                                            uint32_t index)
{
    return (const void *)((const char *)set->v + (size_t)index * set->v->size);
}

/* Writes a metric with one data point for each of its label sets, starting at index
 * `index`. Returns the index of the next metric. */
static uint32_t metric_write(struct protobuf *protobuf,
                             const struct nomad_metrics_set *set, uint32_t index,
                             uint32_t end)
{
    const struct nomad_metric *first = metric_at(set, index), *m = first;
    size_t metric = protobuf_begin(protobuf, SCOPE_METRICS_METRICS), data;

    protobuf_string(protobuf, METRIC_NAME, first->name);
    data = protobuf_begin(protobuf, first->type == NOMAD_GAUGE     ? METRIC_GAUGE
                                    : first->type == NOMAD_COUNTER ? METRIC_SUM
                                                                   : METRIC_SUMMARY);
    while (index < end && m->type == first->type && !strcmp(m->name, first->name)) {
        point_write(protobuf, m, set->at_ns);
        if (++index < end)
            m = metric_at(set, index);
    }
    if (first->type == NOMAD_COUNTER) {
        protobuf_varint(protobuf, SUM_TEMPORALITY, CUMULATIVE);
        protobuf_varint(protobuf, SUM_IS_MONOTONIC, 1);
    }
    protobuf_end(protobuf, data);
    protobuf_end(protobuf, metric);
    return index;
}

static void request_write(struct nomad_instance *in, struct protobuf *protobuf,
                          const struct nomad_metrics_set *set, uint32_t index,
                          uint32_t end)
{
    size_t all = protobuf_begin(protobuf, REQUEST_RESOURCE_METRICS), scoped, scope;

    resource_write(in, protobuf);
    scoped = protobuf_begin(protobuf, RESOURCE_METRICS_SCOPE_METRICS);
    scope = protobuf_begin(protobuf, SCOPE_METRICS_SCOPE);
    protobuf_string(protobuf, SCOPE_NAME, "nomad");
    protobuf_end(protobuf, scope);
    while (index < end)
        index = metric_write(protobuf, set, index, end);
    protobuf_end(protobuf, scoped);
    protobuf_end(protobuf, all);
}

/* ---- requests ---------------------------------------------------------------------- */
/* Logs the data points that the service has rejected: ExportMetricsServiceResponse
 * { partial_success = 1 { rejected_data_points = 1, error_message = 2 } }. */
static void response_check_rejected(struct nomad_instance *in,
                                    const struct nomad_http_response *rs)
{
    const char *p = rs->body, *end = p + rs->body_n, *part;
    struct protobuf_field field, g;
    uint64_t rejected = 0;
    char reason[300] = "";

    while (p && protobuf_next(&p, end, &field)) {
        part = field.p;
        while (field.number == 1 && part && protobuf_next(&part, field.p + field.n, &g)) {
            if (g.number == 1)
                rejected = g.value;
            else if (g.number == 2)
                snprintf(reason, sizeof reason, "%.*s", (int)(g.n < 299 ? g.n : 299),
                         g.p);
        }
    }
    if (rejected)
        nomad_warn(in, "%s rejects %llu metrics: %s",
                   ((struct otlp_exporter *)in->state)->url, (unsigned long long)rejected,
                   reason);
}

static const char *headers_get(const nomad_map *map, const char *name)
{
    for (uint32_t i = 0; i < map->n; i++)
        if (!strcmp(map->k[i], name))
            return map->v[i];
    return "";
}

static int response_check(struct nomad_instance *in, const struct nomad_http_response *rs)
{
    struct otlp_exporter *exporter = in->state;
    int status = (int)rs->status;
    int64_t rest = atoll(headers_get(&rs->headers, "retry-after"));

    if (status / 100 == 2) {
        response_check_rejected(in, rs);
        return 0;
    }
    if (status == 429 || status == 503)
        exporter->quiet_until_s = time(NULL) + (rest <= 0           ? REST_S
                                                : rest > REST_MAX_S ? REST_MAX_S
                                                                    : rest);
    return nomad_fail(in, status == 429 || status >= 500 ? -EAGAIN : -EINVAL,
                      "%s returned %d%s", exporter->url, status,
                      status == 401 || status == 403
                          ? "; set the required credentials in 'headers'"
                      : status == 404 ? "; check that this is the address of an "
                                        "OTLP/HTTP receiver"
                      : status == 415 ? "; the receiver does not accept Protocol Buffers"
                                      : "");
}

static int metrics_send(struct nomad_instance *in, const struct protobuf *protobuf)
{
    const struct otlp_settings *settings = in->config;
    struct otlp_exporter *exporter = in->state;
    const char *k[2 * HEADERS_MAX], *v[2 * HEADERS_MAX];
    uint32_t n = 0;
    struct nomad_http_response rs = { .size = sizeof rs };
    char *bearer = NULL;
    int r = 0;
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = "POST",
        .url = exporter->url,
        .body = protobuf->p,
        .body_n = protobuf->n,
        .timeout = settings->timeout,
        .insecure = settings->insecure,
        .ca_file = *settings->azure.ca_file ? settings->azure.ca_file : NULL,
        .cert_file = *settings->cert_file ? settings->cert_file : NULL,
        .key_file = *settings->key_file ? settings->key_file : NULL,
    };

    k[n] = "Content-Type";
    v[n++] = "application/x-protobuf";
    if (*settings->azure_resource) {
        bearer = azure_token_get(in, &exporter->tokens, &settings->azure,
                                 settings->azure_resource, &r);
        if (!bearer)
            return r;
        k[n] = "Authorization";
        v[n++] = bearer;
    }
    for (uint32_t i = 0; i < settings->headers.n; i++) {
        k[n] = settings->headers.k[i];
        v[n++] = settings->headers.v[i];
    }
    for (uint32_t i = 0; !settings->headers.n && i < exporter->headers.n; i++) {
        k[n] = exporter->headers.k[i];
        v[n++] = exporter->headers.v[i];
    }
    rq.headers = (nomad_map){ n, k, v };
    r = in->host->http(in, &rq, &rs);
    if (r == 0) {
        if (rs.status == 401 && bearer)
            azure_token_invalidate(&exporter->tokens, &settings->azure,
                                   settings->azure_resource);
        r = response_check(in, &rs);
        in->host->http_free(&rs);
    }
    if (bearer)
        explicit_bzero(bearer, strlen(bearer));
    free(bearer);
    return r;
}

/* Returns the end of the metrics that fit into a request that begins at `start`. */
static uint32_t request_find_end(const struct nomad_metrics_set *set, uint32_t start)
{
    size_t bytes = 0;

    for (uint32_t i = start; i < set->n; i++) {
        const struct nomad_metric *metric = metric_at(set, i);
        const nomad_map *labels = &metric->labels;

        bytes += POINT_BYTES + strlen(metric->name);
        for (uint32_t k = 0; k < labels->n; k++)
            bytes += LABEL_BYTES + strlen(labels->k[k]) + strlen(labels->v[k]);
        if (bytes > POINTS_BYTES_MAX && i > start)
            return i;
    }
    return set->n;
}

static int otlp_push(struct nomad_instance *in, const struct nomad_metrics_set *set)
{
    const struct otlp_exporter *exporter = in->state;
    int r = 0;

    if (!*exporter->url)
        return nomad_fail(in, -EDESTADDRREQ, "no endpoint is configured");
    if (time(NULL) < exporter->quiet_until_s)
        return 0; /* the counters are cumulative, so the next interval includes them */
    for (uint32_t i = 0, end; r == 0 && i < set->n; i = end) {
        struct protobuf protobuf = { 0 };

        end = request_find_end(set, i);
        request_write(in, &protobuf, set, i, end);
        r = protobuf.failed ? nomad_fail(in, -ENOMEM,
                                         "not enough memory for %u "
                                         "metrics",
                                         end - i)
                            : metrics_send(in, &protobuf);
        protobuf_free(&protobuf);
    }
    return r;
}

static const struct nomad_metrics metrics = { .size = sizeof metrics, .push = otlp_push };

NOMAD_FACT("environment", "AZURE_ OTEL_");
NOMAD_FACT("idle", "stop_if_undetected");
NOMAD_PLUGIN(METRICS, "otlp", "1.0.0", &metrics, .config = &settings_schema,
             .state_size = sizeof(struct otlp_exporter), .init = otlp_init,
             .fini = otlp_fini);
