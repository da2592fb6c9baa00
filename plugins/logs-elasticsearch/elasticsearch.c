/* SPDX-License-Identifier: Apache-2.0 */
/* logs-elasticsearch: sends log lines of tasks to Elasticsearch or OpenSearch (POST
 * /_bulk).
 *
 * The ID of a document is derived from the line's position in the log. So a line that is
 * sent twice is stored once: the server reports a version conflict for the second one.
 * The action is always "create", the only one that data streams accept. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/text/log_words.h"
#include "common/text/text.h"
#include "common/net/web.h"
#include "common/text/ignored.h"

struct elasticsearch_settings {
    const char *url, *index, *api_key;
    nomad_strings meta;
    struct web_client web;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct elasticsearch_settings, url, .flags = NOMAD_REQUIRED,
                .doc =
                    "URL of the cluster, such as \"https://search.example.com:9200\"."),
    NOMAD_FIELD(struct elasticsearch_settings, index, .dflt = "\"logs-nomad-default\"",
                .doc = "Name of the data stream or index."),
    NOMAD_FIELD(
        struct elasticsearch_settings, meta,
        .doc = "Keys of the task's metadata to send with each line, as nomad.meta.KEY."),
    NOMAD_FIELD(struct elasticsearch_settings, api_key, .flags = NOMAD_SECRET,
                .doc = "Encoded API key of Elasticsearch."),
    WEB_FIELDS(struct elasticsearch_settings, web, "20s", "50s"),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct elasticsearch_settings, settings_rows);

struct elasticsearch_sink {
    struct namespace_peers peers;
    char url[1024];
};

static int elasticsearch_init(struct nomad_instance *in)
{
    const struct elasticsearch_settings *settings = in->config;
    struct elasticsearch_sink *sink = in->state;

    setting_warn_if(in, *settings->api_key && *settings->web.token, "token",
                    "beside api_key");
    setting_warn_if(in, *settings->api_key && *settings->web.username, "username",
                    "beside api_key");
    web_url(sink->url, sizeof sink->url, settings->url, "/_bulk");
    return web_check(in, &settings->web, "url", settings->url, 50000000000);
}

/* ---- request body ------------------------------------------------------------------ */
static json_t *document_from_source(const struct elasticsearch_settings *settings,
                                    const struct nomad_log_source *from)
{
    json_t *object = json_object(), *meta = json_object();
    char name[256];

    for (const char *const *f = log_facts; *f; f++) {
        const char *value = log_fact(from, *f);

        if (*value)
            json_object_set_new(object, *f, log_text(value, strlen(value)));
    }
    for (uint32_t i = 0; i < settings->meta.n; i++) {
        const char *value;

        snprintf(name, sizeof name, "meta.%s", settings->meta.v[i]);
        value = log_fact(from, name);
        if (*value)
            json_object_set_new(meta, settings->meta.v[i],
                                log_text(value, strlen(value)));
    }
    if (json_object_size(meta))
        json_object_set(object, "meta", meta);
    json_decref(meta);
    return object;
}

/* Formats an ID that is the same each time the line is sent. */
static void document_id_format(const struct nomad_log_source *from,
                               const struct nomad_log_line *line, char *to, size_t size)
{
    uint64_t task = text_hash(0, from->task, strlen(from->task));

    snprintf(to, size, "%.36s-%08x%c%llx-%llx", from->alloc_id, (unsigned)task,
             line->stream == NOMAD_STDERR ? 'e' : 'o', (unsigned long long)line->file,
             (unsigned long long)line->offset);
}

static void time_format(int64_t ns, char *to, size_t size)
{
    time_t s = ns / 1000000000;
    struct tm tm;
    char day[32];

    gmtime_r(&s, &tm);
    strftime(day, sizeof day, "%Y-%m-%dT%H:%M:%S", &tm);
    snprintf(to, size, "%s.%09lldZ", day, (long long)(ns % 1000000000));
}

static void body_add_line(FILE *file, json_t *take)
{
    json_dumpf(take, file, JSON_COMPACT);
    fputc('\n', file);
    json_decref(take);
}

static char *batch_to_body(const struct elasticsearch_settings *settings,
                           const struct nomad_log_batch *batch, size_t *ret_n)
{
    json_t *from = document_from_source(settings, batch->source);
    char *text = NULL, id[128], at[64];
    FILE *file = open_memstream(&text, ret_n);

    for (uint32_t i = 0; file && i < batch->n; i++) {
        const struct nomad_log_line *line =
            (const void *)((const char *)batch->v + (size_t)i * batch->v->size);
        json_t *doc;

        document_id_format(batch->source, line, id, sizeof id);
        time_format(line->at_ns, at, sizeof at);
        body_add_line(file, json_pack("{s:{s:s, s:s}}", "create", "_index",
                                      settings->index, "_id", id));
        doc = json_pack("{s:s, s:o, s:s, s:O}", "@timestamp", at, "message",
                        log_text(line->text, line->n), "stream", log_stream(line),
                        "nomad", from);
        if (line->partial)
            json_object_set_new(doc, "partial", json_true());
        body_add_line(file, doc);
    }
    json_decref(from);
    if (file && fclose(file) != 0) {
        free(text);
        return NULL;
    }
    return text;
}

/* ---- response ---------------------------------------------------------------------- */
static const char *error_get_reason(const json_t *answer)
{
    const json_t *e = json_object_get(answer, "error"),
                 *why = json_object_get(e, "reason");

    return json_is_string(why)      ? json_string_value(why)
           : json_is_string(e)      ? json_string_value(e)
           : json_is_string(answer) ? json_string_value(answer)
                                    : "";
}

/* Checks the result of each line. If some lines failed with a temporary error, the whole
 * batch is sent again; lines that are already stored are not duplicated. */
static int response_check_items(struct nomad_instance *in,
                                const struct nomad_log_batch *batch, const json_t *answer)
{
    const json_t *items = json_object_get(answer, "items");
    int busy = 0;

    if (json_array_size(items) != batch->n)
        return peer_fail_format(in, "Elasticsearch");
    for (uint32_t i = 0; i < batch->n; i++) {
        const json_t *one = json_object_get(json_array_get(items, i), "create");
        int status = (int)json_integer_value(json_object_get(one, "status"));

        /* The cause is the account or a blocked index, and not this line. */
        if (status == 403)
            return nomad_fail(in, -EAGAIN,
                              "Elasticsearch returned 403: %.300s; the account needs the "
                              "privilege create_doc, and the index must be writable",
                              error_get_reason(one));
        if (status == 429 || status / 100 == 5)
            busy = status;
        else if (status / 100 != 2 && status != 409)
            batch->refused(batch->ref, i, error_get_reason(one));
    }
    return busy ? nomad_fail(in, -EAGAIN, "Elasticsearch is overloaded (%d)", busy) : 0;
}

static int elasticsearch_check_response(struct nomad_instance *in, int status,
                                        const json_t *answer,
                                        const struct nomad_log_batch *batch)
{
    const char *reason = error_get_reason(answer);

    if (status / 100 == 2)
        return response_check_items(in, batch, answer);
    return nomad_fail(in,
                      status == 413   ? -EMSGSIZE
                      : status == 400 ? -EINVAL
                                      : -EAGAIN,
                      "Elasticsearch returned %d%s%.300s%s", status, *reason ? ": " : "",
                      reason,
                      status == 401   ? "; set username and password, or api_key"
                      : status == 403 ? "; the account needs the privilege create_doc"
                                      : "");
}

static int elasticsearch_send(struct nomad_instance *in,
                              const struct nomad_log_batch *batch,
                              nomad_duration *ret_after)
{
    const struct elasticsearch_settings *settings = in->config;
    struct elasticsearch_sink *sink = in->state;
    struct web_client web = settings->web;
    json_t *answer;
    int status = 0, r;
    size_t n = 0;
    char *body = batch_to_body(settings, batch, &n);

    (void)ret_after; /* peer_request() applies Retry-After to the namespace */
    if (*settings->api_key)
        web.token = settings->api_key;
    r = web_post(in, namespace_peers_get(&sink->peers, "", batch->source->ns),
                 "Elasticsearch", &web, *settings->api_key ? "ApiKey" : NULL, sink->url,
                 "application/x-ndjson", body, n, &status, &answer);
    if (r == 0)
        r = elasticsearch_check_response(in, status, answer, batch);
    json_decref(answer);
    free(body);
    return r;
}

static const struct nomad_logs logs = { .size = sizeof logs, .send = elasticsearch_send };
NOMAD_PLUGIN(LOGS, "elasticsearch", "1.0.0", &logs, .config = &settings_schema,
             .state_size = sizeof(struct elasticsearch_sink), .init = elasticsearch_init);
