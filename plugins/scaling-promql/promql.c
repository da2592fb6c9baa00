/* SPDX-License-Identifier: Apache-2.0 */
/* scaling-promql: reads metrics for scaling policies from Prometheus, or another server
 * with /api/v1/query_range (Thanos, Mimir, VictoriaMetrics). */
#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/cloud/node_identity.h"
#include "common/text/text.h"
#include "common/net/web.h"
#include "nomad/scaling.h"

struct promql_settings {
    const char *address;
    struct web_client web;
    nomad_strings namespaces;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct promql_settings, address, .flags = NOMAD_REQUIRED,
                .doc =
                    "URL of Prometheus, such as \"http://prometheus.example.com:9090\"."),
    WEB_FIELDS(struct promql_settings, web, "10s", "25s"),
    NOMAD_FIELD(struct promql_settings, namespaces,
                .doc = "Namespaces whose jobs can send queries. \"*\" means all. Not "
                       "set: all if the plugin has no credentials, otherwise none."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct promql_settings, settings_rows);

struct promql_source {
    struct namespace_peers peers; /* a pause applies only to the query that caused it */
    char url[1024];
};

static int promql_init(struct nomad_instance *in)
{
    const struct promql_settings *settings = in->config;
    struct promql_source *source = in->state;

    web_url(source->url, sizeof source->url, settings->address, "/api/v1/query_range");
    return web_check(in, &settings->web, "address", settings->address, 25000000000);
}

/* ---- response ---------------------------------------------------------------------- */
/* Reads the values [[time, "value"], ...] of the only series in the response. */
static int series_read(struct nomad_instance *in, const struct nomad_measure *rq,
                       const json_t *data)
{
    const json_t *result = json_object_get(data, "result"), *row;
    const char *type = json_string_value(json_object_get(data, "resultType"));
    size_t i;

    if (!type || strcmp(type, "matrix") || !json_is_array(result))
        return peer_fail_format(in, "Prometheus");
    if (json_array_size(result) > 1)
        return nomad_fail(in, -EINVAL,
                          "the query returns %zu series, but a check needs one: put "
                          "avg() or sum() around it",
                          json_array_size(result));
    json_array_foreach (json_object_get(json_array_get(result, 0), "values"), i, row) {
        const char *v = json_string_value(json_array_get(row, 1));
        double value = v ? strtod(v, NULL) : NAN,
               at = json_number_value(json_array_get(row, 0));

        if (isfinite(value))
            rq->sample(rq->ref, (int64_t)(at * 1000) * 1000000, value);
    }
    return 0;
}

static int promql_check_response(struct nomad_instance *in, int status,
                                 const json_t *answer, const struct nomad_measure *rq)
{
    const char *reason = json_string_value(json_object_get(answer, "error"));

    if (status == 200)
        return series_read(in, rq, json_object_get(answer, "data"));
    return nomad_fail(in, status == 400 || status == 422 ? -EINVAL : -EAGAIN,
                      "Prometheus returned %d%s%.300s", status, reason ? ": " : "",
                      reason ? reason : "");
}

/* Formats the request body for the query. The step is chosen to return about 60 points,
 * and is at least one second. */
static char *query_to_body(const struct nomad_measure *rq)
{
    int64_t from = rq->from_ns / 1000000000, to = rq->to_ns / 1000000000,
            step = (to - from) / 60 > 0 ? (to - from) / 60 : 1;
    char *query = text_url(rq->query), *body;

    if (asprintf(&body, "query=%s&start=%lld&end=%lld&step=%lld", query, (long long)from,
                 (long long)to, (long long)step) < 0)
        body = NULL;
    free(query);
    return body;
}

/* A query can select the series of all teams, and its job gets the result in an event. */
static int query_check_namespace(struct nomad_instance *in,
                                 const struct nomad_measure *measure)
{
    const struct promql_settings *settings = in->config;
    const struct web_client *web = &settings->web;
    bool has_credentials =
        *web->username || *web->password || *web->token || strchr(settings->address, '@');

    if (!has_credentials && !settings->namespaces.v)
        return 0;
    if (measure->size <= offsetof(struct nomad_measure, job_ns))
        return nomad_fail(
            in, -ENOTSUP,
            "the agent does not report the namespace of a query: upgrade it");
    return node_identity_check(in, "promql", &settings->namespaces, measure->job_ns);
}

static int promql_measure(struct nomad_instance *in, const struct nomad_measure *measure)
{
    const struct promql_settings *settings = in->config;
    struct promql_source *source = in->state;
    int status = 0, r = query_check_namespace(in, measure);
    json_t *answer;
    char *body;

    if (r < 0)
        return r;
    body = query_to_body(measure);
    r = web_post(in, namespace_peers_get(&source->peers, measure->query, NULL),
                 "Prometheus", &settings->web, NULL, source->url,
                 "application/x-www-form-urlencoded", body, body ? strlen(body) : 0,
                 &status, &answer);
    if (r == 0)
        r = promql_check_response(in, status, answer, measure);
    json_decref(answer);
    free(body);
    return r;
}

static const char *const names[] = { "prometheus", NULL };
static const struct nomad_scaling scaling = {
    .size = sizeof scaling,
    .sources = names,
    .measure = promql_measure,
};
NOMAD_PLUGIN(SCALING, "promql", "1.0.0", &scaling, .config = &settings_schema,
             .state_size = sizeof(struct promql_source), .init = promql_init);
