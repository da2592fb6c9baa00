/* SPDX-License-Identifier: Apache-2.0 */
/* logs-azure_monitor: sends log lines of tasks to a table of Azure Monitor (Logs
 * Ingestion API).
 *
 *   batch -> JSON array of rows -> data collection endpoint -> data collection rule
 *         -> table, for example NomadTasks_CL
 *
 * A request can have at most 1 MB. A larger batch is returned to the host, which halves
 * it. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/cloud/azure_token.h"
#include "common/text/log_words.h"
#include "common/net/peer.h"
#include "common/text/text.h"

#define API "api-version=2023-01-01"
#define RESOURCE "https://monitor.azure.com"
#define BODY_MAX 1000000

struct azure_monitor_settings {
    const char *endpoint, *rule_id, *stream, *resource;
    nomad_strings meta;
    nomad_duration timeout;
    struct azure_identity azure;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct azure_monitor_settings, endpoint, .flags = NOMAD_REQUIRED,
                .doc = "Logs ingestion address of the data collection endpoint or rule: "
                       "\"https://NAME.REGION-1.ingest.monitor.azure.com\"."),
    NOMAD_FIELD(struct azure_monitor_settings, rule_id, .flags = NOMAD_REQUIRED,
                .doc = "Immutable ID of the data collection rule, \"dcr-...\"."),
    NOMAD_FIELD(struct azure_monitor_settings, stream, .dflt = "\"Custom-NomadTasks_CL\"",
                .doc = "Stream that the rule declares."),
    NOMAD_FIELD(struct azure_monitor_settings, meta,
                .doc = "Keys of the task's metadata that the column Meta contains."),
    NOMAD_FIELD(struct azure_monitor_settings, timeout, .dflt = "\"20s\"",
                .doc = "Time limit of a request; at most 50s."),
    NOMAD_FIELD(struct azure_monitor_settings, resource, .dflt = "\"" RESOURCE "\"",
                .doc = "Resource of the access tokens; other clouds have their own, for "
                       "example https://monitor.azure.us."),
    AZURE_FIELDS(struct azure_monitor_settings, azure),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct azure_monitor_settings, settings_rows);

struct azure_monitor_sink {
    struct azure_tokens tokens;
    struct namespace_peers peers;
    char *url;
};

static int azure_monitor_init(struct nomad_instance *in)
{
    const struct azure_monitor_settings *settings = in->config;
    struct azure_monitor_sink *sink = in->state;
    size_t n = strlen(settings->endpoint);
    char base[512];

    azure_identity_warn_ignored(in, &settings->azure);
    azure_tokens_init(&sink->tokens);
    if (strncmp(settings->endpoint, "https://", 8) != 0)
        return nomad_fail(in, -EINVAL, "endpoint must begin with https://, not '%s'",
                          settings->endpoint);
    if (strncmp(settings->rule_id, "dcr-", 4) != 0)
        return nomad_fail(in, -EINVAL,
                          "rule_id must be the immutable ID of the data collection rule, "
                          "which begins with dcr-, not '%s'",
                          settings->rule_id);
    if (settings->timeout.ns <= 0 || settings->timeout.ns > 50000000000)
        return nomad_fail(in, -EINVAL, "timeout must be between 1ns and 50s");
    while (n && settings->endpoint[n - 1] == '/')
        n--;
    snprintf(base, sizeof base, "%.*s", (int)n, settings->endpoint);
    sink->url = text_url_format("%-s/dataCollectionRules/%s/streams/%s?" API, base,
                                settings->rule_id, settings->stream);
    return 0;
}

static void azure_monitor_fini(struct nomad_instance *in)
{
    struct azure_monitor_sink *sink = in->state;

    free(sink->url);
    azure_tokens_done(&sink->tokens);
}

/* ---- rows -------------------------------------------------------------------------- */
static const struct {
    const char *column, *fact; /* fact: a name from common/text/log_words.h */
} columns[] = {
    { "Namespace", "namespace" }, { "Job", "job" },
    { "TaskGroup", "group" },     { "Task", "task" },
    { "AllocId", "alloc_id" },    { "Node", "node" },
    { "NodeId", "node_id" },      { "Datacenter", "datacenter" },
    { "Region", "region" },
};

static json_t *meta_to_json(const struct azure_monitor_settings *settings,
                            const struct nomad_log_source *from)
{
    json_t *object = json_object();
    char name[256];

    for (uint32_t i = 0; i < settings->meta.n; i++) {
        const char *value;

        snprintf(name, sizeof name, "meta.%s", settings->meta.v[i]);
        value = log_fact(from, name);
        if (*value)
            json_object_set_new(object, settings->meta.v[i],
                                log_text(value, strlen(value)));
    }
    return object;
}

static json_t *row_from_line(const struct nomad_log_source *from, json_t *meta,
                             const struct nomad_log_line *line)
{
    json_t *row = json_object();
    time_t s = line->at_ns / 1000000000;
    char day[32], at[64];
    struct tm tm;

    gmtime_r(&s, &tm);
    strftime(day, sizeof day, "%Y-%m-%dT%H:%M:%S", &tm);
    /* Azure stores times with seven fractional digits. */
    snprintf(at, sizeof at, "%s.%07lldZ", day,
             (long long)(line->at_ns % 1000000000 / 100));
    json_object_set_new(row, "TimeGenerated", json_string(at));
    json_object_set_new(row, "Message", log_text(line->text, line->n));
    json_object_set_new(row, "Stream", json_string(log_stream(line)));
    for (size_t i = 0; i < sizeof columns / sizeof *columns; i++) {
        const char *value = log_fact(from, columns[i].fact);

        json_object_set_new(row, columns[i].column, log_text(value, strlen(value)));
    }
    if (json_object_size(meta))
        json_object_set(row, "Meta", meta);
    return row;
}

static char *batch_to_body(const struct azure_monitor_settings *settings,
                           const struct nomad_log_batch *batch)
{
    json_t *rows = json_array(), *meta = meta_to_json(settings, batch->source);
    char *text;

    for (uint32_t i = 0; i < batch->n; i++)
        json_array_append_new(rows,
                              row_from_line(batch->source, meta,
                                            (const void *)((const char *)batch->v +
                                                           (size_t)i * batch->v->size)));
    text = json_dumps(rows, JSON_COMPACT);
    json_decref(meta);
    json_decref(rows);
    return text;
}

/* ---- requests ---------------------------------------------------------------------- */
static int response_check(struct nomad_instance *in, int status, const json_t *answer)
{
    const json_t *e = json_object_get(answer, "error");
    const char *code = json_string_value(json_object_get(e, "code"));
    const char *text = json_string_value(json_object_get(e, "message"));

    if (status / 100 == 2)
        return 0;
    /* A new role or rule takes up to half an hour to propagate in Azure. */
    return nomad_fail(
        in,
        status == 413   ? -EMSGSIZE
        : status == 400 ? -EINVAL
                        : -EAGAIN,
        "Azure Monitor returned %d %s%s%.300s%s", status, code ? code : "",
        text ? ": " : "", text ? text : "",
        status == 403   ? "; the identity needs the role Monitoring Metrics Publisher on "
                          "the data collection rule"
        : status == 404 ? "; check endpoint, rule_id and stream"
                        : "");
}

static int rows_post(struct nomad_instance *in, const char *job_ns, const char *body)
{
    static const char *const names[] = { "Content-Type", "Authorization" };
    const struct azure_monitor_settings *settings = in->config;
    struct azure_monitor_sink *sink = in->state;
    int status = 0, r = 0;
    json_t *answer = NULL;
    char *bearer =
        azure_token_get(in, &sink->tokens, &settings->azure, settings->resource, &r);
    const char *values[] = { "application/json", bearer };
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = "POST",
        .url = sink->url,
        .headers = { 2, (const char **)(uintptr_t)names, values },
        .body = body,
        .body_n = strlen(body),
        .timeout = settings->timeout,
        .ca_file = *settings->azure.ca_file ? settings->azure.ca_file : NULL,
    };

    if (!bearer)
        return r < 0 ? r : -EAGAIN;
    r = peer_request(in, namespace_peers_get(&sink->peers, "", job_ns), "Azure Monitor",
                     &rq, &status, &answer);
    if (r == 0)
        r = response_check(in, status, answer);
    if (status == 401)
        azure_token_invalidate(&sink->tokens, &settings->azure, settings->resource);
    json_decref(answer);
    explicit_bzero(bearer, strlen(bearer));
    free(bearer);
    return r;
}

static int azure_monitor_send(struct nomad_instance *in,
                              const struct nomad_log_batch *batch,
                              nomad_duration *ret_after)
{
    char *body = batch_to_body(in->config, batch);
    int r;

    (void)ret_after; /* peer_request() applies Retry-After to the namespace */
    if (!body)
        return nomad_fail(in, -EAGAIN, "out of memory");
    r = strlen(body) > BODY_MAX && batch->n > 1 ? -EMSGSIZE
                                                : rows_post(in, batch->source->ns, body);
    free(body);
    return r;
}

static const struct nomad_logs logs = { .size = sizeof logs,
                                        .bytes_max = 500000,
                                        .send = azure_monitor_send };
NOMAD_FACT("environment", "AZURE_");
NOMAD_PLUGIN(LOGS, "azure_monitor", "1.0.0", &logs, .config = &settings_schema,
             .state_size = sizeof(struct azure_monitor_sink), .init = azure_monitor_init,
             .fini = azure_monitor_fini);
