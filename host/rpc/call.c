/* SPDX-License-Identifier: Apache-2.0 */
/* Sends calls over a session. Each call has its own stream, which ends with the response.
 *
 *   wire_call    kind 1, header, body ->  <- header, body      -> cb in a later iteration
 *   wire_stream  kind 5, {Method} -> <- {Error} -> request ->  <- frames ...
 *
 * [I1] `cb` and `end` are called from the loop, once, never inside wire_call() or
 *      wire_stream() and never after a cancellation.
 * [I2] `st` is NULL after we have ended the stream.
 * [I3] Nobody can take the streams that a node needs for its own work. Requests that it
 *      forwards have a share of its session, and so have the watches of its jobs
 *      (client/state/share.c) and the calls of servers (YAMUX_REVERSE_STREAMS_MAX). Only
 *      methods for nodes can use the last streams. Likewise, the requests that a server
 *      forwards to a node leave streams for the methods of servers. */
#include "rpc/wire.h"

/* Limits for the messages of a node, which the server decodes on the loop. */
#define NODE_ANSWER_MAX (32u << 20)
#define NODE_FRAME_MAX (8u << 20)

/* [I3] */
#define TO_SERVER_FORWARDED_MAX 3072u
#define TO_SERVER_WAITS_MAX 2560u /* of these: blocking queries and streams */
#define TO_NODE_FORWARDED_MAX (YAMUX_REVERSE_STREAMS_MAX - 256u)
#define TO_NODE_WAITS_MAX (YAMUX_REVERSE_STREAMS_MAX - 512u)
#define NODE_RESERVED_STREAMS 256u

struct yamux_budget wire_stream_budget;

struct rpc_pending {
    struct nm_env *env;
    struct yamux_stream *st;
    const struct rpc_method *method;
    rpc_local_cb *cb;
    void *arg;
    struct nm_arena *arena; /* contains the response */
    struct wire_scan scan;
    struct wire_header header;
    bool have_header, cancelled, done, to_node;
    struct nm_error error;
    void *resp;
};

static uint64_t next_seq = 1; /* one counter for the whole process, as in Nomad */

static void call_put_text(struct nm_buf *out, const char *text)
{
    nm_msgpack_put_str(out, text, strlen(text));
}

/* Returns the method name to send over this session. If the other side has opened the
 * session, that side is a node, and the method's `to_node` name applies. */
static const char *call_method_name(const struct wire_session *session,
                                    const struct rpc_method *method)
{
    return !session->dialled && method->to_node ? method->to_node : method->name;
}

/* Returns false if the call must be refused [I3]. `req` is NULL for a stream. */
static bool session_has_room(const struct wire_session *session,
                             const struct rpc_method *method, const void *req,
                             bool is_forwarded)
{
    const struct nm_query_options *query =
        req ? rpc_request_get_options(method->req, req, &nm_query_options_schema) : NULL;
    size_t forwarded = yamux_count_forwarded(session->yamux);
    bool waits = !req || (query && query->min_query_index);

    if (!session->dialled)
        return !is_forwarded ||
               forwarded < (waits ? TO_NODE_WAITS_MAX : TO_NODE_FORWARDED_MAX);
    if (is_forwarded &&
        forwarded >= (waits ? TO_SERVER_WAITS_MAX : TO_SERVER_FORWARDED_MAX))
        return false;
    return method->audience == RPC_NODE || yamux_count_streams(session->yamux) <
                                               YAMUX_STREAMS_MAX - NODE_RESERVED_STREAMS;
}

/* Returns a new stream for a call, or NULL and the error. */
static struct yamux_stream *session_open_stream(struct wire_session *session,
                                                const struct rpc_method *method,
                                                const void *req, const char *origin,
                                                const struct yamux_stream_ops *ops,
                                                void *arg, struct nm_error *reterr)
{
    struct yamux *yamux = session->yamux;
    bool is_divided = yamux && yamux_has_stream_limit(yamux);
    bool is_forwarded =
        session->dialled ? origin != NULL : method->audience != RPC_SERVER;
    struct yamux_stream *stream;

    if (is_divided && !session_has_room(session, method, req, is_forwarded)) {
        nm_fail(reterr, NM_ELIMIT,
                "too many requests are open between this node and its server: "
                "try again later, or ask the %s directly",
                session->dialled ? "server" : "node");
        return NULL;
    }
    stream = yamux ? yamux_stream_open(yamux, ops, arg) : NULL;
    if (!stream)
        nm_fail(reterr, NM_EREMOTE, "rpc error: session shutdown");
    else if (is_divided && is_forwarded)
        yamux_stream_set_forwarded(stream);
    return stream;
}

static void call_deliver(void *arg)
{
    struct rpc_pending *pending = arg;

    if (!pending->cancelled)
        pending->cb(pending->error.code ? &pending->error : NULL,
                    pending->error.code ? NULL : pending->resp, pending->arg);
    nm_arena_unref(pending->arena);
    free(pending);
}

static void call_finish(struct rpc_pending *pending)
{
    if (pending->st)
        yamux_stream_end(nm_take(&pending->st));
    if (pending->done)
        return;
    pending->done = true;
    pending->env->defer(pending->env, call_deliver, pending);
}

static void call_on_value(struct rpc_pending *pending, const uint8_t *b, size_t size)
{
    if (!pending->have_header) {
        pending->have_header = true;
        if (wire_header_read(b, size, pending->arena, &pending->header) < 0) {
            nm_fail(&pending->error, NM_EREMOTE, "rpc error: malformed response");
            call_finish(pending);
        }
        return;
    }
    if (!nm_empty(pending->header.error)) {
        wire_error_read(pending->header.error, &pending->error);
    } else {
        pending->resp = nm_new_(pending->method->resp, pending->arena);
        if (wire_answer_read(pending->method, pending->resp, b, size, pending->arena,
                             &pending->error) < 0 &&
            !pending->error.code)
            nm_fail(&pending->error, NM_EREMOTE, "rpc error: malformed response");
    }
    call_finish(pending);
}

static void call_on_data(struct yamux_stream *st, struct nm_buf *in, void *arg)
{
    struct rpc_pending *pending = arg;

    (void)st;
    if (pending->to_node && in->n > NODE_ANSWER_MAX) {
        nm_fail(&pending->error, -EMSGSIZE, "the answer of the node has more than %u MiB",
                NODE_ANSWER_MAX >> 20);
        yamux_stream_reset(nm_take(&pending->st));
        call_finish(pending);
    }
    while (in->n && !pending->done) {
        int r = wire_scan(&pending->scan, in->p, in->n);

        if (r == 0)
            return;
        if (r < 0) {
            nm_fail(&pending->error, NM_EREMOTE, "rpc error: malformed response");
            call_finish(pending);
            return;
        }
        call_on_value(pending, in->p, pending->scan.scanned);
        nm_buf_drop(in, pending->scan.scanned);
    }
}

static void call_on_ended(struct yamux_stream *st, bool reset, void *arg)
{
    struct rpc_pending *pending = arg;

    (void)st;
    (void)reset;
    if (!pending->done)
        nm_fail(&pending->error, NM_EREMOTE, "rpc error: EOF");
    call_finish(pending);
}

static const struct yamux_stream_ops call_ops = { .data = call_on_data,
                                                  .ended = call_on_ended };

struct rpc_pending *wire_call(struct wire_session *session, struct nm_env *env,
                              enum rpc_method_id id, const void *req, const char *origin,
                              rpc_local_cb *cb, void *arg)
{
    struct rpc_pending *pending = nm_alloc(sizeof *pending);
    struct nm_buf out = { 0 };

    pending->env = env;
    pending->method = rpc_method(id);
    pending->to_node = !session->dialled;
    pending->cb = cb;
    pending->arg = arg;
    pending->arena = nm_arena_new();
    pending->st = session_open_stream(session, pending->method, req, origin, &call_ops,
                                      pending, &pending->error);
    if (!pending->st) {
        call_finish(pending);
        return pending;
    }
    if (session->modes)
        nm_buf_putc(&out, 1);
    wire_header_write(
        &out,
        &(struct wire_header){ .seq = next_seq++,
                               .method = call_method_name(session, pending->method),
                               .origin = origin },
        false);
    nm_msgpack_encode(pending->method->req, req, &out);
    yamux_stream_write(pending->st, out.p, out.n);
    nm_buf_done(&out);
    return pending;
}

void wire_call_cancel(struct rpc_pending *pending)
{
    bool done = pending->done;

    pending->cancelled = pending->done = true;
    if (pending->st)
        yamux_stream_reset(nm_take(&pending->st));
    if (!done)
        pending->env->defer(pending->env, call_deliver, pending);
}

/* ---- streams ----------------------------------------------------------------------- */
struct call_stream {
    struct rpc_stream_call *handle;
    struct nm_env *env;
    struct yamux_stream *st;
    const struct rpc_method *method;
    struct rpc_stream_events ev;
    void *arg;
    struct wire_scan scan;
    struct nm_error error;
    struct nm_buf request; /* sent after the other side has accepted the method */
    bool acked, cancelled, over, to_node;
};

static void stream_deliver_end(void *arg)
{
    struct call_stream *stream = arg;

    if (!stream->cancelled)
        stream->ev.end(stream->error.code ? &stream->error : NULL, stream->arg);
    rpc_stream_remote_free(stream->handle);
    nm_buf_done(&stream->request);
    free(stream);
}

static void stream_finish(struct call_stream *stream)
{
    if (stream->st)
        yamux_stream_end(nm_take(&stream->st));
    if (stream->over)
        return;
    stream->over = true;
    stream->env->defer(stream->env, stream_deliver_end, stream);
}

/* Ends the stream at once: both sides drop the data that they have queued. */
static void stream_abort(struct call_stream *stream)
{
    if (stream->st)
        yamux_stream_reset(nm_take(&stream->st));
    stream_finish(stream);
}

static void stream_set_remote_error(struct call_stream *stream,
                                    const struct nm_value *value)
{
    int64_t code = nm_value_get_int(value, "Code", 500);
    const char *text = nm_value_get_str(value, "Message",
                                        "the remote agent returned an "
                                        "error without a text");

    nm_fail_http(&stream->error, code >= 400 && code < 600 ? (int)code : 500, "%s", text);
}

static void stream_on_ack(struct call_stream *stream, const struct nm_value *value)
{
    const char *error = nm_value_get_str(value, "Error", "");

    stream->acked = true;
    rpc_stream_release_early_input(stream->handle);
    if (*error) {
        nm_fail_http(&stream->error, 404, "%s", error);
        stream_finish(stream);
        return;
    }
    yamux_stream_write(stream->st, stream->request.p, stream->request.n);
    rpc_stream_pause_caller(stream->handle, yamux_stream_is_blocked(stream->st));
    nm_buf_done(&stream->request);
}

static void stream_on_value(struct call_stream *stream, const uint8_t *b, size_t size)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_value *value, *e, *payload;
    size_t used;

    if (nm_msgpack_value(b, size, arena, &value, &used, NM_UNREAD) < 0 ||
        value->type != NM_MAP) {
        nm_fail(&stream->error, NM_EREMOTE, "rpc error: malformed frame");
        stream_abort(stream);
        return;
    }
    if (!stream->acked) {
        stream_on_ack(stream, value);
        return;
    }
    e = nm_value_get(value, "Error");
    payload = nm_value_get(value, "Payload");
    if (stream->method->id == RPC_event_stream &&
        (payload = nm_value_get(value, "Event")) != NULL)
        payload = payload->type == NM_MAP ? nm_value_get(payload, "Data") : NULL;
    if (e && e->type == NM_MAP) {
        stream_set_remote_error(stream, e);
        stream_finish(stream);
    } else if (payload && payload->type == NM_STRING) {
        if (stream->ev.data(payload->s, payload->len, stream->arg) >= NET_HIGH &&
            stream->st)
            yamux_stream_pause(stream->st, true);
    }
}

static void stream_on_data(struct yamux_stream *st, struct nm_buf *in, void *arg)
{
    struct call_stream *stream = arg;

    (void)st;
    if (stream->to_node && in->n > NODE_FRAME_MAX) {
        nm_fail(&stream->error, -EMSGSIZE, "a frame of the node has more than %u MiB",
                NODE_FRAME_MAX >> 20);
        stream_abort(stream);
    }
    while (in->n && !stream->over) {
        int r = wire_scan(&stream->scan, in->p, in->n);

        if (r == 0)
            return;
        if (r < 0) {
            nm_fail(&stream->error, NM_EREMOTE, "rpc error: malformed frame");
            stream_abort(stream);
            return;
        }
        stream_on_value(stream, in->p, stream->scan.scanned);
        nm_buf_drop(in, stream->scan.scanned);
    }
}

static void stream_on_ended(struct yamux_stream *st, bool reset, void *arg)
{
    struct call_stream *stream = arg;

    (void)st;
    if (!stream->over && (reset || !stream->acked))
        nm_fail(&stream->error, NM_EREMOTE, "rpc error: EOF");
    stream_finish(stream);
}

static void stream_on_drain(struct yamux_stream *st, void *arg)
{
    struct call_stream *stream = arg;

    (void)st;
    if (stream->acked)
        rpc_stream_pause_caller(stream->handle, false);
}

static const struct yamux_stream_ops stream_ops = { .data = stream_on_data,
                                                    .drain = stream_on_drain,
                                                    .ended = stream_on_ended };

static void stream_remote_input(void *impl, const void *data, size_t size)
{
    struct call_stream *stream = impl;

    if (!stream->st)
        return;
    if (!stream->acked) { /* queue the input, to be sent after the request */
        if (rpc_stream_count_early_input(stream->handle, size, &stream->error) < 0)
            stream_abort(stream);
        else
            nm_buf_put(&stream->request, data, size);
    } else {
        yamux_stream_write(stream->st, data, size);
    }
    if (stream->st)
        rpc_stream_pause_caller(stream->handle, yamux_stream_is_blocked(stream->st) ||
                                                    stream->request.n >= RPC_STREAM_HIGH);
}

static void stream_remote_drained(void *impl)
{
    struct call_stream *stream = impl;

    if (stream->st)
        yamux_stream_pause(stream->st, false);
}

static void stream_remote_cancel(void *impl)
{
    struct call_stream *stream = impl;

    stream->cancelled = true;
    stream_abort(stream);
}

static const struct remote_ops remote_ops = { stream_remote_input, stream_remote_drained,
                                              stream_remote_cancel };

struct rpc_stream_call *wire_stream(struct wire_session *session, struct nm_env *env,
                                    enum rpc_method_id id, const void *req,
                                    const char *origin,
                                    const struct rpc_stream_events *ev, void *arg)
{
    struct call_stream *stream = nm_alloc(sizeof *stream);
    struct nm_buf out = { 0 };

    stream->env = env;
    stream->method = rpc_method(id);
    stream->to_node = !session->dialled;
    stream->ev = *ev;
    stream->arg = arg;
    stream->handle = rpc_stream_remote(&remote_ops, stream);
    stream->st = session_open_stream(session, stream->method, NULL, origin, &stream_ops,
                                     stream, &stream->error);
    if (!stream->st) {
        stream_finish(stream);
        return stream->handle;
    }
    yamux_stream_set_budget(stream->st, &wire_stream_budget);
    nm_msgpack_encode(stream->method->req, req, &stream->request);
    if (session->modes)
        nm_buf_putc(&out, 5);
    nm_msgpack_put_map(&out, nm_empty(origin) ? 1 : 2);
    call_put_text(&out, "Method");
    call_put_text(&out, stream->method->name);
    if (!nm_empty(origin)) {
        call_put_text(&out, "Origin");
        call_put_text(&out, origin);
    }
    yamux_stream_write(stream->st, out.p, out.n);
    nm_buf_done(&out);
    return stream->handle;
}
