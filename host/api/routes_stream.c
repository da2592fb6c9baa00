/* SPDX-License-Identifier: Apache-2.0 */
/* Routes that answer with a stream: files and logs of allocations, events, and the
 * agent's log. The HTTP headers are sent only when the first bytes of the stream arrive,
 * so that an earlier error can set the status.
 *
 *   opened -> WAITING -(data)-> FLOWING -> ended
 *        \-(error)-> answered with its status (cat, readat: 200 and the text)
 *
 * The routes cat and readat always answer with status 200, because Nomad sends its
 * headers before it opens the file. */
#include "api/route.h"
#include "model/model.h"

struct route_stream {
    struct api *api;
    struct http_request *request;
    struct rpc_stream_call *call;
    const char *type; /* content type; NULL: JSON */
    bool flowing, always_ok, lines, close;
    int64_t limit; /* remaining bytes to send; -1: no limit */
};

static void stream_begin(struct route_stream *stream)
{
    if (stream->flowing)
        return;
    stream->flowing = true;
    if (stream->close)
        http_begin_close(stream->request, 200, stream->type);
    else
        http_begin(stream->request, 200, stream->type);
}

static size_t stream_on_data(const void *data, size_t size, void *arg)
{
    struct route_stream *stream = arg;
    size_t backlog;

    stream_begin(stream);
    if (stream->limit >= 0) {
        size = (size_t)NM_MIN((int64_t)size, stream->limit);
        stream->limit -= (int64_t)size;
    }
    backlog = http_write(stream->request, data, size);
    if (stream->lines && size && ((const char *)data)[size - 1] != '\n')
        backlog = http_write(stream->request, "\n", 1);
    return backlog;
}

static void stream_on_end(const struct nm_error *error, void *arg)
{
    struct route_stream *stream = arg;

    stream->call = NULL;
    http_on_close(stream->request, NULL, NULL);
    http_on_drain(stream->request, NULL, NULL);
    if (stream->flowing) {
        http_end(stream->request);
    } else if (error && stream->always_ok) {
        http_reply_failure_as_ok(stream->request, nm_error_http(error), error->what);
    } else if (error) {
        http_reply_error(stream->request, error);
    } else {
        stream_begin(stream);
        http_end(stream->request);
    }
}

static void stream_on_drain(void *arg)
{
    struct route_stream *stream = arg;

    if (stream->call)
        rpc_stream_drained(stream->call);
}

static void stream_on_disconnect(void *arg)
{
    struct route_stream *stream = arg;

    if (stream->call)
        rpc_stream_cancel(stream->call);
    stream->call = NULL;
    if (stream->flowing)
        http_end(stream->request);
    else
        http_reply(stream->request, 200, NULL, NULL, 0);
}

static struct route_stream *stream_new(struct api *api, struct http_request *request,
                                       const char *type)
{
    struct route_stream *stream = NM_GET(http_arena(request), struct route_stream);

    stream->api = api;
    stream->request = request;
    stream->type = type;
    stream->limit = -1;
    return stream;
}

static const struct rpc_stream_events events = { stream_on_data, stream_on_end };

static void stream_open_at(struct route_stream *stream, struct rpc_caller *to,
                           enum rpc_method_id id, const void *req)
{
    struct nm_error error = { 0 };

    http_on_close(stream->request, stream_on_disconnect, stream);
    http_on_drain(stream->request, stream_on_drain, stream);
    stream->call = rpc_stream(http_peer(stream->request), to, id, req, &events, stream);
    if (stream->call)
        return;
    nm_fail_http(&error, 500, "rpc error: failed to get conn: no server answers");
    stream_on_end(&error, stream);
}

static void stream_open(struct route_stream *stream, enum rpc_method_id id,
                        const void *req)
{
    const char *alloc = http_param(stream->request, "AllocID");

    stream_open_at(stream,
                   alloc ? node_lookup_get_caller(stream->api, alloc, NULL)
                         : stream->api->caller,
                   id, req);
}

/* ---- arguments --------------------------------------------------------------------- */
static bool request_fail(struct http_request *request, int status, const char *fmt,
                         const char *value)
{
    char text[1024];

    snprintf(text, sizeof text, fmt, value);
    if (status == 200)
        http_reply_failure_as_ok(request, 400, text);
    else
        http_reply_text(request, status, text);
    return false;
}

static bool request_get_flag(struct http_request *request, const char *name, bool *ret,
                             int status)
{
    char fmt[128];

    if (route_query_bool(request, name, ret) == 0)
        return true;
    snprintf(fmt, sizeof fmt,
             "failed to parse %s field to boolean: strconv.ParseBool: parsing \"%%s\": "
             "invalid syntax",
             name);
    return request_fail(request, status, fmt, http_query(request, name));
}

/* Parses an integer. If it is required, a missing one is an error. */
static bool request_get_number(struct http_request *request, const char *name,
                               bool required, int64_t *ret, int status)
{
    const char *value = nm_s(http_query(request, name));
    char fmt[128];

    if (!*value && !required)
        return true;
    if (*value && nm_parse_i64(value, ret) == 0)
        return true;
    snprintf(fmt, sizeof fmt,
             "error parsing %s: strconv.ParseInt: parsing \"%%s\": invalid syntax", name);
    return request_fail(request, status, fmt, value);
}

static bool request_get_origin(struct http_request *request, const char **ret, int status)
{
    const char *value = nm_s(http_query(request, "origin"));

    *ret = *value ? value : "start";
    if (!strcmp(*ret, "start") || !strcmp(*ret, "end"))
        return true;
    return request_fail(request, status, "%s", "origin must be start or end");
}

static bool request_get_alloc(struct http_request *request, const char **ret, int status)
{
    *ret = http_param(request, "AllocID");
    return **ret ? true
                 : request_fail(request, status, "%s", "must provide a valid alloc id");
}

static bool request_get_path(struct http_request *request, const char **ret, int status)
{
    *ret = nm_s(http_query(request, "path"));
    return **ret ? true : request_fail(request, status, "%s", "must provide a file name");
}

/* ---- files ------------------------------------------------------------------------- */
/* Returns the content type of a file. Text that a browser could execute is sent as plain
 * text. */
static const char *path_get_content_type(const char *path)
{
    static const char *const types[][2] = {
        { ".json", "application/json" }, { ".png", "image/png" },
        { ".jpg", "image/jpeg" },        { ".jpeg", "image/jpeg" },
        { ".gif", "image/gif" },         { ".pdf", "application/pdf" },
        { ".gz", "application/gzip" },   { ".zip", "application/zip" },
        { ".tar", "application/x-tar" }
    };

    for (size_t i = 0; i < NM_COUNT(types); i++)
        if (nm_has_suffix(path, types[i][0]))
            return types[i][1];
    return "text/plain; charset=utf-8";
}

static void file_stream(struct api *api, struct http_request *request, bool part)
{
    struct nm_fs_stream_request *stream_request =
        NM_NEW(http_arena(request), nm_fs_stream_request);
    struct route_stream *stream;

    if (!request_get_alloc(request, &stream_request->alloc_id, 200) ||
        !request_get_path(request, &stream_request->path, 200))
        return;
    if (part &&
        (!request_get_number(request, "offset", true, &stream_request->offset, 200) ||
         !request_get_number(request, "limit", false, &stream_request->limit, 200)))
        return;
    if (!route_query_options(api, request, &stream_request->opt))
        return;
    stream_request->origin = "start";
    stream_request->plain_text = true;
    stream = stream_new(api, request, path_get_content_type(stream_request->path));
    stream->always_ok = true;
    stream->limit = stream_request->limit > 0 ? stream_request->limit : -1;
    stream_open(stream, RPC_fs_stream, stream_request);
}

void fs_cat(struct api *api, struct http_request *request)
{
    file_stream(api, request, false);
}

void fs_readat(struct api *api, struct http_request *request)
{
    file_stream(api, request, true);
}

void fs_stream(struct api *api, struct http_request *request)
{
    struct nm_fs_stream_request *stream_request =
        NM_NEW(http_arena(request), nm_fs_stream_request);

    stream_request->follow = true;
    if (!request_get_alloc(request, &stream_request->alloc_id, 400) ||
        !request_get_path(request, &stream_request->path, 400) ||
        !request_get_flag(request, "follow", &stream_request->follow, 500) ||
        !request_get_number(request, "offset", false, &stream_request->offset, 500) ||
        !request_get_origin(request, &stream_request->origin, 400) ||
        !route_query_options(api, request, &stream_request->opt))
        return;
    stream_open(stream_new(api, request, "text/plain; charset=utf-8"), RPC_fs_stream,
                stream_request);
}

void fs_logs(struct api *api, struct http_request *request)
{
    struct nm_fs_logs_request *logs_request =
        NM_NEW(http_arena(request), nm_fs_logs_request);

    logs_request->task = nm_s(http_query(request, "task"));
    logs_request->log_type = nm_s(http_query(request, "type"));
    if (!request_get_alloc(request, &logs_request->alloc_id, 400))
        return;
    if (!*logs_request->task) {
        request_fail(request, 400, "%s", "must provide task name");
        return;
    }
    if (!request_get_flag(request, "follow", &logs_request->follow, 400) ||
        !request_get_flag(request, "times", &logs_request->times, 400) ||
        !request_get_flag(request, "plain", &logs_request->plain_text, 400))
        return;
    if (strcmp(logs_request->log_type, "stdout") &&
        strcmp(logs_request->log_type, "stderr")) {
        request_fail(request, 400, "%s", "must provide log type (stdout/stderr)");
        return;
    }
    if (!request_get_number(request, "offset", false, &logs_request->offset, 400) ||
        !request_get_origin(request, &logs_request->origin, 400) ||
        !route_query_options(api, request, &logs_request->opt))
        return;
    stream_open(stream_new(api, request,
                           logs_request->plain_text ? "text/plain" : "application/json"),
                RPC_fs_logs, logs_request);
}

/* ---- the disk of an allocation ----------------------------------------------------- */
#define DISK_RECHECK_NS (10 * NM_SECOND) /* of the receiver's permission */

struct stream_file {
    struct nm_env *env;
    struct nm_timer recheck_timer;
    struct http_request *request;
    struct api *api;                /* Its client can stop while the question is open. */
    struct rpc_pending *permission; /* the open question to the servers */
    struct client_snapshot *data;
};

static void disk_end(struct stream_file *file)
{
    env_timer_cancel(file->env, &file->recheck_timer);
    if (file->permission)
        rpc_call_cancel(file->permission);
    http_on_close(file->request, NULL, NULL);
    http_on_drain(file->request, NULL, NULL);
    if (!file->data) { /* The receiver has left before the servers have answered. */
        http_reply_text(file->request, 503, "the request was canceled");
        return;
    }
    client_snapshot_free(file->data);
    http_end(file->request);
}

static void disk_on_disconnect(void *arg)
{
    disk_end(arg);
}

static void disk_send(void *arg);

static void disk_on_piece(const void *data, size_t size, bool is_last, void *arg)
{
    struct stream_file *file = arg;
    bool is_full = size && http_write(file->request, data, size) >= NET_HIGH;

    if (is_last)
        disk_end(file);
    else if (!is_full)
        disk_send(file);
}

static void disk_send(void *arg)
{
    struct stream_file *file = arg;

    client_snapshot_read(file->data, disk_on_piece, file);
}

/* Returns false after an error response. */
static bool disk_open(struct stream_file *file)
{
    struct http_request *request = file->request;
    const char *alloc_id = http_param(request, "AllocID");
    struct client *client = file->api->client;

    file->data = client ? client_snapshot_new(client, alloc_id) : NULL;
    if (!file->data && (!client || client_awaits_alloc(client, alloc_id) ||
                        client_alloc_namespace(client, alloc_id))) {
        http_reply_text(request, 503, "the allocation is being restored");
        return false;
    }
    if (!file->data) {
        http_reply_text(request, 500, "allocation not found");
        return false;
    }
    http_begin(request, 200, "application/octet-stream");
    http_on_close(request, disk_on_disconnect, file);
    http_on_drain(request, disk_send, file);
    disk_send(file);
    return true;
}

static void disk_ask_servers(void *arg);

/* An error says nothing about the receiver: the servers can also reject this node for a
 * moment. Servers of Nomad cannot ban a machine, and rely on the token alone. */
static void disk_on_permission(const struct nm_error *error, void *answer, void *arg)
{
    const struct nm_migration_check_response *response = answer;
    bool is_refused = !error && !response->is_allowed;
    struct stream_file *file = arg;

    file->permission = NULL;
    if (file->data && is_refused) {
        disk_end(file);
        return;
    }
    if (!file->data)
        http_on_close(file->request, NULL, NULL);
    if (is_refused)
        http_reply_text(file->request, 403, nm_code_text(NM_EDENIED));
    else if (!file->data && error && rpc_error_reason(error) != RPC_WHY_NO_METHOD)
        http_reply_text(file->request, 503,
                        "the servers have not confirmed the migration");
    else if (file->data || disk_open(file))
        env_timer(file->env, &file->recheck_timer, DISK_RECHECK_NS, disk_ask_servers,
                  file);
}

static void disk_ask_servers(void *arg)
{
    struct stream_file *file = arg;

    if (!file->api->client)
        return;
    file->permission = client_snapshot_ask_servers(
        file->api->client, http_param(file->request, "AllocID"),
        nm_s(http_query_at(file->request, "proof", 0)), disk_on_permission, file);
}

/* Sends an allocation's ephemeral disk to the node that runs its replacement
 * (ephemeral_disk { migrate = true }). */
void alloc_snapshot(struct api *api, struct http_request *request)
{
    struct stream_file *file = NM_GET(http_arena(request), struct stream_file);
    const char *alloc_id = http_param(request, "AllocID");

    if (!api->client) {
        http_reply_text(request, 400, "node is not running a Nomad Client");
        return;
    }
    if (api->config->acl->enabled &&
        !client_snapshot_allowed(api->client, alloc_id, route_token(request))) {
        http_reply_text(request, 403, nm_code_text(NM_EDENIED));
        return;
    }
    file->env = api->env;
    file->request = request;
    file->api = api;
    if (!api->config->acl->enabled) {
        (void)disk_open(file);
        return;
    }
    http_on_close(request, disk_on_disconnect, file);
    disk_ask_servers(file);
}

/* ---- events ------------------------------------------------------------------------ */
/* Parses ?topic=Job&topic=Allocation:web. */
static bool request_get_topics(struct http_request *request, nm_strings_map *m)
{
    struct nm_arena *arena = http_arena(request);
    const char *value;

    for (size_t i = 0; (value = http_query_at(request, "topic", i)); i++) {
        const char *colon = strchr(value, ':');
        if (colon && strchr(colon + 1, ':'))
            return request_fail(
                request, 400,
                "Invalid topic query: error parsing topics: Invalid key value "
                "pair for topic, topic: %s",
                value);
        if (colon)
            nm_strings_map_push(arena, m,
                                nm_arena_strn(arena, value, (size_t)(colon - value)),
                                colon + 1);
        else
            nm_strings_map_push(arena, m, value, "*");
    }
    if (!m->n)
        nm_strings_map_push(arena, m, "*", "*");
    return true;
}

void event_stream(struct api *api, struct http_request *request)
{
    struct nm_event_stream_request *stream_request =
        NM_NEW(http_arena(request), nm_event_stream_request);
    const char *value = nm_s(http_query(request, "index"));
    struct route_stream *stream;

    if (*value && nm_parse_i64(value, &stream_request->index) < 0) {
        request_fail(
            request, 400,
            "Unable to parse index: strconv.Atoi: parsing \"%s\": invalid syntax", value);
        return;
    }
    if (!request_get_topics(request, &stream_request->topics) ||
        !route_query_options(api, request, &stream_request->opt))
        return;
    stream_request->opt.min_query_index = 0;
    http_set_header(request, "Cache-Control", "no-cache");
    stream = stream_new(api, request, "application/json");
    stream->lines = true;
    stream->close = true;
    stream_open(stream, RPC_event_stream, stream_request);
}

/* ---- the agent's log --------------------------------------------------------------- */
void agent_monitor(struct api *api, struct http_request *request)
{
    struct nm_monitor_request *monitor_request =
        NM_NEW(http_arena(request), nm_monitor_request);
    const char *value = http_query(request, "log_level");
    enum nm_log_level level;

    monitor_request->log_level = value && *value ? value : "INFO";
    monitor_request->node_id = nm_s(http_query(request, "node_id"));
    monitor_request->server_id = nm_s(http_query(request, "server_id"));
    if (nm_log_level_parse(monitor_request->log_level, &level) < 0) {
        request_fail(request, 400, "Unknown log level: %s", monitor_request->log_level);
        return;
    }
    if (route_query_bool(request, "log_json", &monitor_request->log_json) < 0) {
        request_fail(
            request, 400,
            "Unknown option for log json: strconv.ParseBool: parsing \"%s\": invalid "
            "syntax",
            http_query(request, "log_json"));
        return;
    }
    if (route_query_bool(request, "plain", &monitor_request->plain_text) < 0) {
        request_fail(
            request, 400,
            "Unknown option for plain: strconv.ParseBool: parsing \"%s\": invalid syntax",
            http_query(request, "plain"));
        return;
    }
    route_query_bool(request, "log_include_location",
                     &monitor_request->log_include_location);
    if (*monitor_request->node_id && *monitor_request->server_id) {
        request_fail(request, 400, "%s", "Cannot target node and server simultaneously");
        return;
    }
    if (!route_query_options(api, request, &monitor_request->opt))
        return;
    stream_open_at(
        stream_new(api, request,
                   monitor_request->plain_text ? "text/plain" : "application/json"),
        *monitor_request->server_id
            ? api->caller
            : node_lookup_get_caller(api, NULL, monitor_request->node_id),
        RPC_agent_monitor, monitor_request);
}

/* Sends stored log lines. */
void monitor_export(struct api *api, struct http_request *request)
{
    struct nm_monitor_export_request *export_request =
        NM_NEW(http_arena(request), nm_monitor_export_request);
    const char *disk = nm_s(http_query(request, "on_disk"));

    export_request->logs_since = nm_s(http_query(request, "logs_since"));
    export_request->service_name = nm_s(http_query(request, "service_name"));
    export_request->node_id = nm_s(http_query(request, "node_id"));
    export_request->server_id = nm_s(http_query(request, "server_id"));
    if (*disk && route_bool(disk, &export_request->on_disk) < 0) {
        const char *fmt = "Unknown value for on-disk: Failed to parse value of "
                          "\"on_disk\" (%s) as a bool: strconv.ParseBool: parsing "
                          "\"%s\": invalid syntax";

        http_reply_text(request, 400,
                        nm_arena_printf(http_arena(request), fmt, disk, disk));
        return;
    }
    if (*export_request->node_id && *export_request->server_id) {
        request_fail(request, 400, "%s", "Cannot target node and server simultaneously");
        return;
    }
    route_query_bool(request, "follow", &export_request->follow);
    route_query_bool(request, "plain", &export_request->plain_text);
    if (!route_query_options(api, request, &export_request->opt))
        return;
    stream_open_at(
        stream_new(api, request,
                   export_request->plain_text ? "text/plain" : "application/json"),
        *export_request->server_id
            ? api->caller
            : node_lookup_get_caller(api, NULL, export_request->node_id),
        RPC_agent_monitor_export, export_request);
}
