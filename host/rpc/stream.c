/* SPDX-License-Identifier: Apache-2.0 */
/* Implements streaming RPC calls, such as logs and exec, between a caller and a handler
 * inside the process. Payloads are copied from one side to the other in later loop
 * iterations.
 *
 *   caller  rpc_stream_local ---(next iteration)--> handler
 *           rpc_stream_input -----------payloads--> on_input
 *           data <---------payloads---------------- rpc_stream_send
 *           end  <--------------------------------- rpc_stream_end
 *           rpc_stream_cancel --------------------> on_close
 *
 * [I1] Payloads arrive in order, each in a later iteration than the one in which it was
 *      sent.
 * [I2] After `end` or a cancellation the caller's handle is invalid; after
 *      rpc_stream_end() or on_close() the handler's handle is invalid. The memory is
 *      freed when both handles are invalid.
 * [I3] Authorization is repeated while a stream is open. If the guard refuses, the stream
 *      ends for both sides.
 * [I4] A sender that cannot pause, such as exec, can be at most NM_STREAM_UNREAD_MAX
 *      bytes ahead of the receiver. Beyond that, the stream ends for both sides.
 * [I5] No stream outlives its handler: the removal of a handler closes its streams. */
#include "base/request_limits.h"
#include "net/net.h"
#include "rpc/internal.h"
#include "rpc/remote_error.h"

#define ASK_AGAIN (10 * NM_SECOND)

struct frame {
    struct frame *next;
    size_t n;
    uint8_t p[];
};

struct queue {
    struct frame *head, **tail;
    size_t bytes;
};

struct rpc_stream_call {
    struct rpc_stream pub;
    struct rpc_server *server;
    struct nm_list item;
    struct rpc_stream_events ev;
    void *arg;
    struct queue to_caller, to_handler;
    struct nm_error error;
    size_t backlog; /* the caller's own backlog, as returned by its `data` callback */
    const struct remote_ops *remote; /* NULL: the handler is in this process */
    void *remote_impl;
    bool started, ended, failed, cancelled, scheduled, high;
    struct rpc_observed *observed; /* NULL: the observer has not seen the stream */
    /* guard_called: the guard was called; asking: its answer, or that of the observer, is
     * pending */
    bool guard_called, asking;
    bool
        is_handled; /* the handler of this process has the stream; it was not forwarded */
    bool refused;   /* the stream ends because of [I3] or [I4] */
    struct nm_timer retry;
};

static void queue_push(struct queue *q, const void *p, size_t n)
{
    struct frame *f = nm_alloc(sizeof *f + n);

    f->n = n;
    if (n)
        memcpy(f->p, p, n);
    if (!q->head)
        q->tail = &q->head;
    *q->tail = f;
    q->tail = &f->next;
    q->bytes += n;
}

static struct frame *queue_pop(struct queue *q)
{
    struct frame *f = q->head;

    if (f) {
        q->head = f->next;
        q->bytes -= f->n;
    }
    return f;
}

static void queue_clear(struct queue *q)
{
    for (struct frame *f; (f = queue_pop(q));)
        free(f);
}

static void stream_free(struct rpc_stream_call *c)
{
    rpc_observed_end(c->server, c->observed, c->failed ? &c->error : NULL);
    env_timer_cancel(c->server->env, &c->retry);
    queue_clear(&c->to_caller);
    queue_clear(&c->to_handler);
    nm_list_del(&c->item);
    nm_arena_unref(c->pub.arena); /* c is allocated in this arena */
}

static void stream_schedule(struct rpc_stream_call *c);

/* Ends the stream because its receiver does not keep up ([I4]). */
static void stream_fail_unread(struct rpc_stream_call *c, const char *text)
{
    c->refused = c->failed = true;
    nm_fail(&c->error, -ENOBUFS, "%s", text);
    queue_clear(&c->to_caller);
    queue_clear(&c->to_handler);
}

/* ---- authorization [I3] ------------------------------------------------------------ */
static void stream_ask_guard(struct rpc_stream_call *c, rpc_guard_cb *go)
{
    c->asking = true;
    nm_arena_ref(c->pub.arena);
    c->server->guard(c->pub.method, c->pub.req, go, c, c->server->guard_arg);
}

static void stream_repeat_guard(void *arg);

/* Handles the result of a repeated authorization: ends the stream if the guard refuses. A
 * deleted token, an expired token and an identity whose allocation has terminated cause
 * different errors, so every refusal counts. If the servers cannot answer at the moment,
 * the stream continues. */
static void stream_on_guard_repeated(const struct nm_error *e, void *arg)
{
    struct rpc_stream_call *c = arg;

    c->asking = false;
    if (!c->cancelled && !c->ended) {
        if (e && !rpc_error_is_unanswered(e)) {
            c->refused = c->failed = true;
            c->error = *e;
            queue_clear(&c->to_caller);
            stream_schedule(c);
        } else {
            env_timer(c->server->env, &c->retry, ASK_AGAIN, stream_repeat_guard, c);
        }
    }
    nm_arena_unref(c->pub.arena);
}

static void stream_repeat_guard(void *arg)
{
    stream_ask_guard(arg, stream_on_guard_repeated);
}

/* Handles the first answer of the guard. The stream may have ended meanwhile. */
static void stream_on_guard_result(const struct nm_error *e, void *arg)
{
    struct rpc_stream_call *c = arg;

    c->asking = false;
    if (!c->cancelled && !c->ended) {
        if (e) {
            rpc_stream_end(&c->pub, e);
        } else {
            env_timer(c->server->env, &c->retry, ASK_AGAIN, stream_repeat_guard, c);
            stream_schedule(c);
        }
    }
    nm_arena_unref(c->pub.arena);
}

static void stream_on_observer_result(const struct nm_error *e, void *arg)
{
    struct rpc_stream_call *c = arg;

    c->asking = false;
    if (!c->cancelled && !c->ended && e)
        rpc_stream_end(&c->pub, e);
    else if (!c->cancelled && !c->ended)
        stream_schedule(c);
    nm_arena_unref(c->pub.arena);
}

/* Reports a new stream to the observer. Returns true if the stream must wait. */
static bool stream_ask_observer(struct rpc_stream_call *c)
{
    const struct rpc_server *s = c->server;

    c->observed =
        rpc_observed_new(s, c->pub.method, c->pub.req, c->pub.peer, c->pub.arena);
    if (!c->observed ||
        !s->observer.received(c->observed, stream_on_observer_result, c, s->observer.arg))
        return false;
    c->asking = true;
    nm_arena_ref(c->pub.arena);
    return true;
}

static void stream_start(struct rpc_stream_call *c)
{
    enum rpc_method_id id = c->pub.method->id;

    if (!c->observed && stream_ask_observer(c))
        return;
    if (region_forward_stream(c->server, &c->pub)) {
        c->started = true;
        return;
    }
    if (c->server->guard && !c->guard_called && c->server->handlers[id].stream) {
        c->guard_called = true;
        stream_ask_guard(c, stream_on_guard_result);
        return;
    }
    c->started = true;
    if (node_forward_stream(c->server, &c->pub))
        return;
    if (c->server->handlers[id].stream) {
        c->is_handled = true;
        c->server->handlers[id].stream(&c->pub, c->server->handlers[id].arg);
        return;
    }
    c->ended = c->failed = true;
    nm_fail_http(&c->error, 404, "Unknown rpc method: \"%s\"", c->pub.method->name);
}

static void stream_process(void *arg)
{
    struct rpc_stream_call *c = arg;
    struct frame *f;

    c->scheduled = false;
    if (!c->started && !c->cancelled && !c->ended && !c->refused && !c->asking)
        stream_start(c);
    while (!c->ended && !c->cancelled && !c->refused && c->pub.on_input &&
           (f = queue_pop(&c->to_handler))) {
        c->pub.on_input(&c->pub, f->p, f->n, c->pub.arg);
        free(f);
    }
    while (!c->cancelled && (f = queue_pop(&c->to_caller))) {
        c->backlog = c->ev.data(f->p, f->n, c->arg);
        free(f);
    }
    /* A caller with a backlog below NET_HIGH never calls rpc_stream_drained(), so wait
     * for that call only if the backlog has reached NET_HIGH. */
    if (c->high && !c->ended && !c->cancelled && !c->refused && c->backlog < NET_HIGH &&
        c->to_caller.bytes < RPC_STREAM_HIGH / 2) {
        c->high = false;
        if (c->pub.on_drain)
            c->pub.on_drain(&c->pub, c->pub.arg);
    }
    if ((c->cancelled || c->refused) && !c->ended) {
        c->ended = true;
        if (c->started && c->pub.on_close)
            c->pub.on_close(&c->pub, c->pub.arg);
    }
    /* a callback has scheduled another iteration, which does the rest */
    if (c->scheduled)
        return;
    if (c->ended && !c->to_caller.head) {
        if (!c->cancelled)
            c->ev.end(c->failed ? &c->error : NULL, c->arg);
        stream_free(c);
    }
}

static void stream_schedule(struct rpc_stream_call *c)
{
    if (c->scheduled)
        return;
    c->scheduled = true;
    c->server->env->defer(c->server->env, stream_process, c);
}

struct rpc_stream_call *rpc_dispatch_stream(struct rpc_server *s,
                                            const struct rpc_method *m, const void *req,
                                            struct rpc_peer peer,
                                            const struct rpc_stream_events *ev, void *arg)
{
    struct nm_arena *a = nm_arena_new();
    struct rpc_stream_call *c = NM_GET(a, struct rpc_stream_call);

    nm_assert_loop();
    assert(m->mode == RPC_STREAM);
    nm_arena_keep(a, nm_arena_of(req));
    c->pub.method = m;
    c->pub.req = req;
    c->pub.arena = a;
    c->pub.peer = peer;
    c->pub.peer.address = nm_arena_str(a, peer.address);
    c->pub.peer.region = nm_arena_str(a, peer.region);
    c->pub.peer.machine_id = c->pub.peer.node_pool = NULL;
    c->pub.impl = c;
    c->server = s;
    c->ev = *ev;
    c->arg = arg;
    nm_list_add(&s->streams, &c->item);
    stream_schedule(c);
    return c;
}

struct rpc_stream_call *rpc_stream_local(struct rpc_server *s, enum rpc_method_id id,
                                         const void *req,
                                         const struct rpc_stream_events *ev, void *arg)
{
    return rpc_dispatch_stream(s, rpc_method(id), req, rpc_peer_local, ev, arg);
}

struct rpc_stream_call *rpc_stream_remote(const struct remote_ops *ops, void *impl)
{
    struct rpc_stream_call *c = nm_alloc(sizeof *c);

    c->remote = ops;
    c->remote_impl = impl;
    return c;
}

void rpc_stream_remote_free(struct rpc_stream_call *c)
{
    assert(c->remote);
    free(c);
}

void rpc_stream_input(struct rpc_stream_call *c, const void *p, size_t n)
{
    if (c->remote) {
        c->remote->input(c->remote_impl, p, n);
        return;
    }
    if (c->ended || c->refused)
        return;
    queue_push(&c->to_handler, p, n);
    if (c->to_handler.bytes > NM_STREAM_UNREAD_MAX)
        stream_fail_unread(c, NM_STREAM_UNREAD_TEXT("input"));
    stream_schedule(c);
}

void rpc_stream_wake(struct rpc_stream *st)
{
    stream_schedule(st->impl);
}

void rpc_stream_drained(struct rpc_stream_call *c)
{
    if (c->remote) {
        c->remote->drained(c->remote_impl);
        return;
    }
    c->backlog = 0;
    stream_schedule(c);
}

void rpc_stream_cancel(struct rpc_stream_call *c)
{
    if (c->remote) {
        c->remote->cancel(c->remote_impl);
        return;
    }
    assert(!c->cancelled);
    c->cancelled = true;
    queue_clear(&c->to_caller);
    stream_schedule(c);
}

size_t rpc_stream_send(struct rpc_stream *st, const void *p, size_t n)
{
    struct rpc_stream_call *c = st->impl;
    size_t backlog;

    nm_assert_loop();
    assert(!c->ended);
    if (!c->cancelled && !c->refused) {
        queue_push(&c->to_caller, p, n);
        if (c->to_caller.bytes + c->backlog > NM_STREAM_UNREAD_MAX)
            stream_fail_unread(c, NM_STREAM_UNREAD_TEXT("output"));
        stream_schedule(c);
    }
    backlog = c->to_caller.bytes + c->backlog;
    c->high = c->high || backlog >= RPC_STREAM_HIGH;
    return backlog;
}

void rpc_stream_end(struct rpc_stream *st, const struct nm_error *e)
{
    struct rpc_stream_call *c = st->impl;

    nm_assert_loop();
    assert(!c->ended);
    c->ended = true;
    if (e) {
        c->failed = true;
        c->error = *e;
    }
    stream_schedule(c);
}

/* [I5] */
static void handler_close_streams(struct rpc_server *server, enum rpc_method_id id)
{
    struct nm_error error = { 0 };

    nm_fail(&error, NM_ESHUTDOWN, "%s", nm_code_text(NM_ESHUTDOWN));
    for (struct nm_list *i = server->streams.next; i != &server->streams; i = i->next) {
        struct rpc_stream_call *call = NM_CONTAINER(i, struct rpc_stream_call, item);

        if (call->pub.method->id != id || !call->is_handled || call->ended)
            continue;
        rpc_stream_end(&call->pub, &error);
        if (call->pub.on_close)
            call->pub.on_close(&call->pub, call->pub.arg);
    }
}

void rpc_handle_stream(struct rpc_server *s, enum rpc_method_id id,
                       rpc_stream_handler *fn, void *arg)
{
    assert(rpc_method(id)->mode == RPC_STREAM);
    assert(!s->handlers[id].stream || !fn);
    s->handlers[id].stream = fn;
    s->handlers[id].arg = arg;
    if (!fn)
        handler_close_streams(s, id);
}
