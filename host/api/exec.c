/* SPDX-License-Identifier: Apache-2.0 */
/* Runs commands in tasks over a WebSocket: JSON text frames from the client, msgpack
 * frames (nm_exec_input) to the node, and JSON frames from it.
 *
 *   GET ...exec -> 101 -> [handshake with the token] -> stream open -> frames
 *               -> the node ends the stream: the connection is closed, after an error
 *                  with a close frame of 1011 or 1008 and its text
 *
 * If either the stream or the WebSocket closes, the session closes the other one too.
 *
 * The command starts only after the audit log has recorded the user. Frames that arrive
 * earlier are buffered.
 *
 * A stream does not report that it is authorized, and any caller can send frames. So the
 * session decodes only NM_DECODE_LOOP_MAX bytes until it is admitted: the servers have
 * confirmed that the token has some right, or the command has produced output. */
#include "api/route.h"
#include "base/request_limits.h"
#include "http/http.h"
#include "rpc/rpc.h"

#define HANDSHAKE_OVERHEAD_MAX 1024 /* bytes of a handshake besides its token */
#define HANDSHAKE_WAIT_NS (10 * NM_SECOND)
/* While the input pauses, no event reports that the client has disconnected. */
#define PROBE_INTERVAL_NS NM_SECOND
#define ADMISSION_RETRY_NS NM_SECOND
/* Bytes of early frames: the longest message, and those that are read together with it.
 */
#define EARLY_MAX (2u << 20)

struct early_frame {
    struct early_frame *next;
    const void *p;
    size_t n;
};

struct exec_session {
    struct api *api;
    struct nm_timer handshake_timer, probe_timer, admission_timer;
    struct audit_record *record;            /* NULL if the session is not audited */
    struct early_frame *early, **early_end; /* early_end NULL: frames are not kept */
    size_t early_bytes;                     /* includes the frames that were sent */
    struct rpc_pending *admission;          /* the call that checks the token, or NULL */
    bool is_admitted, awaits_admission, is_stream_full;
    struct nm_arena *arena;
    struct http_socket *socket;
    struct rpc_stream_call *call;
    struct nm_alloc_exec_request *req;
    const char *peer; /* address of the HTTP client */
    const char *command, *tty, *shake;
    bool handshake; /* the next message must be the handshake */
};

static void session_close(struct exec_session *session, int code, const char *reason)
{
    if (session->call)
        rpc_stream_cancel(session->call);
    session->call = NULL;
    if (session->socket)
        http_socket_close(session->socket, code, reason);
}

static size_t session_on_output(const void *data, size_t size, void *arg)
{
    struct exec_session *session = arg;

    session->is_admitted = true;
    return session->socket ? http_socket_text(session->socket, data, size) : 0;
}

static void session_on_stream_end(const struct nm_error *error, void *arg)
{
    struct exec_session *session = arg;

    session->call = NULL;
    session->api->hooks->audit_finish(session->record, error ? error->what : NULL);
    if (session->socket)
        http_socket_close(session->socket,
                          !error                        ? 0
                          : nm_error_http(error) == 500 ? 1011
                                                        : 1008,
                          error ? error->what : "");
}

static void session_probe(void *arg)
{
    struct exec_session *session = arg;

    http_socket_probe(session->socket);
    env_timer(session->api->env, &session->probe_timer, PROBE_INTERVAL_NS, session_probe,
              session);
}

static void session_update_pause(struct exec_session *session)
{
    bool pause = session->is_stream_full || session->awaits_admission;

    http_socket_pause(session->socket, pause);
    if (pause)
        env_timer(session->api->env, &session->probe_timer, PROBE_INTERVAL_NS,
                  session_probe, session);
    else
        env_timer_cancel(session->api->env, &session->probe_timer);
}

static void session_pause_input(bool pause, void *arg)
{
    struct exec_session *session = arg;

    session->is_stream_full = pause;
    session_update_pause(session);
}

static void session_open_stream(struct exec_session *session)
{
    static const struct rpc_stream_events events = { session_on_output,
                                                     session_on_stream_end };
    struct nm_error error = { 0 };

    session->call = rpc_stream(
        session->peer, node_lookup_get_caller(session->api, session->req->alloc_id, NULL),
        RPC_allocations_exec, session->req, &events, session);
    if (session->call) {
        rpc_stream_on_input_pause(session->call, session_pause_input, session);
        return;
    }
    nm_fail_http(&error, 500, "rpc error: failed to get conn: no server answers");
    session_on_stream_end(&error, session);
}

static void session_send_input(struct exec_session *session, const void *data,
                               size_t size);

static void session_ask_admission(void *arg);

/* Sends the buffered frames, or pauses the input until the session is admitted. */
static void session_send_early(struct exec_session *session)
{
    if (!session->call || session->awaits_admission)
        return;
    if (!session->is_admitted && session->early_bytes > NM_DECODE_LOOP_MAX) {
        session->awaits_admission = true;
        session_update_pause(session);
        session_ask_admission(session);
        return;
    }
    for (struct early_frame *frame = nm_take(&session->early); frame && session->call;
         frame = frame->next)
        session_send_input(session, frame->p, frame->n);
    session->early_end = session->is_admitted ? NULL : &session->early;
}

/* After a refusal, the stream ends with its own error. Servers of Nomad lack the method.
 */
static void session_on_admission(const struct nm_error *error, void *resp, void *arg)
{
    struct exec_session *session = arg;

    (void)resp;
    session->admission = NULL;
    if (error && !session->is_admitted && rpc_error_reason(error) != RPC_WHY_NO_METHOD) {
        if (session->call)
            env_timer(session->api->env, &session->admission_timer, ADMISSION_RETRY_NS,
                      session_ask_admission, session);
        return;
    }
    session->is_admitted = true;
    session->awaits_admission = false;
    session_update_pause(session);
    session_send_early(session);
}

static void session_ask_admission(void *arg)
{
    _cleanup_unref_ struct nm_acl_allows_request *request =
        NM_MAKE(nm_acl_allows_request);
    struct nm_arena *arena = nm_arena_of(request);
    struct exec_session *session = arg;
    struct api *api = session->api;
    bool is_local =
        node_lookup_get_caller(api, session->req->alloc_id, NULL) != api->caller;

    request->need = "ANYTHING";
    request->opt.region =
        nm_arena_str(arena, is_local ? api->region : session->req->opt.region);
    request->opt.auth_token = nm_arena_str(arena, session->req->opt.auth_token);
    request->opt.allow_stale = true;
    session->admission =
        rpc_call(api->caller, RPC_acl_allows, request, session_on_admission, session);
}

static void session_start(const char *refusal, void *arg)
{
    struct exec_session *session = arg;

    if (!session->socket)
        return;
    if (refusal) {
        session_close(session, 1011, refusal);
        return;
    }
    session_open_stream(session);
    session_send_early(session);
}

static void session_keep_frame(struct exec_session *session, const void *data,
                               size_t size)
{
    struct early_frame *frame;

    session->early_bytes += sizeof *frame + size; /* An empty frame needs memory, too. */
    if (session->early_bytes > EARLY_MAX) {
        session_close(session, 1009,
                      "the client sent too much input before the command "
                      "started");
        return;
    }
    frame = NM_GET(session->arena, struct early_frame);
    frame->p = nm_arena_mem(session->arena, data, size);
    frame->n = size;
    *session->early_end = frame;
    session->early_end = &frame->next;
}

/* Reads {"version":1,"auth_token":"..."}. On failure, closes the session and returns
 * false. */
static bool session_read_handshake(struct exec_session *session, const void *data,
                                   size_t size)
{
    struct nm_error error = { 0 };
    struct nm_value *value;
    const char *token;
    int64_t version;

    if (size > NM_TOKEN_MAX + HANDSHAKE_OVERHEAD_MAX) {
        session_close(session, 1009, "the handshake is too long");
        return false;
    }
    if (nm_value_from_json(session->arena, data, size, &value, &error) < 0) {
        session_close(session, 1008, error.what);
        return false;
    }
    version = value->type == NM_MAP ? nm_value_get_int(value, "version", 0) : 0;
    if (version != 1) {
        session_close(session, 1008,
                      nm_arena_printf(session->arena, "unexpected handshake value: %lld",
                                      (long long)version));
        return false;
    }
    token = nm_value_get_str(value, "auth_token", "");
    if (*session->req->opt.auth_token && strcmp(session->req->opt.auth_token, token)) {
        session_close(session, 1008, "mismatched auth token");
        return false;
    }
    session->req->opt.auth_token = token;
    session->handshake = false;
    env_timer_cancel(session->api->env, &session->handshake_timer);
    return true;
}

/* Decodes {"stdin":{"data":"b64","close":b}}, {"tty_size":{"height":h,"width":w}} or {}.
 */
static bool session_decode_input(struct exec_session *session, const void *p, size_t n,
                                 struct nm_arena *arena, struct nm_exec_input *in)
{
    struct nm_value *value, *io, *size, *b;
    const char *data;
    struct nm_buf raw = { 0 };

    if (nm_value_from_json(arena, p, n, &value, NM_UNREAD) < 0 || value->type != NM_MAP) {
        session_close(session, 0, ""); /* without a message, as in Nomad */
        return false;
    }
    io = nm_value_get(value, "stdin");
    size = nm_value_get(value, "tty_size");
    if (io && io->type == NM_MAP) {
        in->stdin = NM_NEW(arena, nm_exec_stdio);
        b = nm_value_get(io, "close");
        in->stdin->close = b && b->type == NM_BOOL && b->b;
        data = nm_value_get_str(io, "data", "");
        if (nm_unbase64(&raw, data, strlen(data), false) < 0) {
            nm_buf_done(&raw);
            session_close(session, 1008, "illegal base64 data");
            return false;
        }
        in->stdin->data.p = nm_arena_mem(arena, raw.p ? raw.p : (void *)"", raw.n);
        in->stdin->data.n = (uint32_t)raw.n;
        nm_buf_done(&raw);
    }
    if (size && size->type == NM_MAP) {
        in->tty_size = NM_NEW(arena, nm_exec_tty_size);
        in->tty_size->height = nm_value_get_int(size, "height", 0);
        in->tty_size->width = nm_value_get_int(size, "width", 0);
    }
    return true;
}

static void session_send_input(struct exec_session *session, const void *data,
                               size_t size)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_exec_input *in;
    struct nm_buf out = { 0 };

    in = NM_NEW(arena, nm_exec_input);
    if (session_decode_input(session, data, size, arena, in) &&
        (in->stdin || in->tty_size)) {
        nm_msgpack_encode(&nm_exec_input_schema, in, &out);
        rpc_stream_input(session->call, out.p, out.n);
    }
    nm_buf_done(&out);
    nm_arena_unref(arena);
}

static void session_on_message(struct http_socket *socket, const void *data, size_t size,
                               void *arg)
{
    struct exec_session *session = arg;

    (void)socket;
    if (session->handshake) {
        if (!session_read_handshake(session, data, size))
            return;
        session->api->hooks->audit_identify(session->record, session->req->opt.auth_token,
                                            session_start, session);
    } else if (session->early_end) {
        session_keep_frame(session, data, size);
        session_send_early(session);
    } else if (session->call) {
        session_send_input(session, data, size);
    }
}

static void session_on_drain(struct http_socket *socket, void *arg)
{
    struct exec_session *session = arg;

    (void)socket;
    if (session->call)
        rpc_stream_drained(session->call);
}

static void session_on_closed(int code, void *arg)
{
    struct exec_session *session = arg;

    (void)code;
    session->socket = NULL;
    env_timer_cancel(session->api->env, &session->probe_timer);
    env_timer_cancel(session->api->env, &session->handshake_timer);
    env_timer_cancel(session->api->env, &session->admission_timer);
    if (session->admission)
        rpc_call_cancel(session->admission);
    if (session->call)
        rpc_stream_cancel(session->call);
    session->call = NULL;
    session->api->hooks->audit_finish(session->record, NULL);
    nm_arena_unref(session->arena); /* `session` is allocated in it */
}

/* Parses a command such as ["a","b"]. */
static int command_parse_json(const char *text, struct nm_arena *arena,
                              nomad_strings *ret, struct nm_error *error)
{
    struct nm_value *value;
    int r = nm_value_from_json(arena, text, strlen(text), &value, error);

    if (r < 0)
        return r;
    if (value->type != NM_LIST)
        return nm_fail(error, -EINVAL,
                       "json: cannot unmarshal object into Go value of type []string");
    for (size_t i = 0; i < value->n; i++) {
        if (value->v[i]->type != NM_STRING)
            return nm_fail(error, -EINVAL,
                           "json: cannot unmarshal number into Go value of type string");
        nm_strings_push(arena, ret, value->v[i]->s);
    }
    return 0;
}

static void session_refuse(struct exec_session *session, int code, const char *fmt, ...)
    NM_PRINTF(3, 4);
static void session_refuse(struct exec_session *session, int code, const char *fmt, ...)
{
    char text[1024];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    http_socket_close(session->socket, code, text);
}

/* The node checks the job of the allocation, after the stream is authorized. */
static bool session_check_action(struct exec_session *session)
{
    const struct nm_alloc_exec_request *request = session->req;

    if (!*request->alloc_id)
        session_refuse(session, 1008, "missing AllocID");
    else if (!*request->task)
        session_refuse(session, 1008, "must provide task name");
    else
        return true;
    return false;
}

static int session_set_command(struct exec_session *session, struct nm_error *error)
{
    struct nm_error err = { 0 };

    if (command_parse_json(session->command, session->arena, &session->req->cmd, &err) <
        0)
        return nm_fail(error, -EINVAL, "failed to marshal command into json: %s",
                       *session->command ? err.what : "unexpected end of JSON input");
    if (*session->tty && route_bool(session->tty, &session->req->tty) < 0)
        return nm_fail(error, -EINVAL,
                       "tty value is not a boolean: strconv.ParseBool: parsing \"%s\": "
                       "invalid syntax",
                       session->tty);
    return 0;
}

/* Checks the request after the upgrade: errors are sent as close frames. */
static bool session_check(struct exec_session *session)
{
    struct nm_error error = { 0 };
    bool handshake = false;

    if (session->shake && route_bool(session->shake, &handshake) < 0) {
        session_refuse(
            session, 1008,
            "ws_handshake value is not a boolean: strconv.ParseBool: parsing \"%s\": "
            "invalid syntax",
            session->shake);
        return false;
    }
    session->handshake = handshake;
    if (*session->req->job_id)
        return session_check_action(session);
    if (session_set_command(session, &error) < 0)
        session_refuse(session, 1011, "%s", error.what);
    return !error.code;
}

static void session_read_request(struct http_request *request,
                                 struct exec_session *session)
{
    struct nm_alloc_exec_request *exec_request = session->req;
    const char *id = http_param(request, "AllocID"),
               *shake = http_query(request, "ws_handshake");

    exec_request->alloc_id = id ? id : nm_s(http_query(request, "allocID"));
    exec_request->job_id = nm_s(http_param(request, "JobID"));
    exec_request->task = nm_s(http_query(request, "task"));
    exec_request->action = nm_s(http_query(request, "action"));
    session->command = nm_s(http_query(request, "command"));
    session->tty = nm_s(http_query(request, "tty"));
    session->shake = shake && *shake ? shake : NULL;
    if (*exec_request->job_id)
        route_bool(session->tty, &exec_request->tty);
}

/* Returns whether the request comes from a page of this agent. Browsers let any page open
 * a WebSocket to any address, and pages of other sites must not run commands. */
static bool request_is_from_own_page(struct http_request *request)
{
    const char *origin = nm_s(http_header(request, "Origin")),
               *host = strstr(origin, "://");

    return !*origin || (host && nm_strcaseeq(host + 3, http_header(request, "Host")));
}

static void session_on_handshake_timeout(void *arg)
{
    session_refuse(arg, 1008, "timed out waiting for the handshake with the token");
}

void exec_route(struct api *api, struct http_request *request)
{
    static const struct http_socket_ops ops = { session_on_message, session_on_drain,
                                                session_on_closed };
    struct nm_arena *arena = http_arena(request);
    struct exec_session *session = NM_GET(arena, struct exec_session);
    struct nm_error error = { 0 };

    session->api = api;
    session->peer = nm_arena_str(arena, http_peer(request));
    session->arena = arena;
    session->early_end = &session->early;
    session->is_admitted = !api->config->acl->enabled;
    session->req = NM_NEW(arena, nm_alloc_exec_request);
    session_read_request(request, session);
    if (!http_is_websocket(request) && !*session->req->job_id &&
        session_set_command(session, &error) < 0) {
        http_reply_text(request, 500, error.what);
        return;
    }
    if (!route_query_options(api, request, &session->req->opt))
        return;
    if (!http_is_websocket(request)) {
        http_reply_text(request, 500, "websocket connection not found in context");
        return;
    }
    if (!request_is_from_own_page(request)) {
        http_reply_text(request, 403, "Forbidden");
        return;
    }
    nm_arena_ref(arena);
    session->record = session->api->hooks->audit_take_record(request);
    session->socket = http_upgrade(request, &ops, session);
    if (!session_check(session))
        return;
    if (session->handshake)
        env_timer(api->env, &session->handshake_timer, HANDSHAKE_WAIT_NS,
                  session_on_handshake_timeout, session);
    else
        session_open_stream(session);
}
