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
 * [I3] Authorization is repeated while a stream is open. If the guard refuses, or cannot
 *      confirm the right for a minute, the stream ends for both sides.
 * [I4] A sender that does not pause can be at most NM_STREAM_UNREAD_MAX bytes ahead of
 *      the receiver. Beyond that, the stream ends for both sides.
 * [I5] No stream outlives its handler: the removal of a handler closes its streams.
 * [I6] Any caller can send input before the stream is authorized or accepted. Such input
 *      has one limit for the whole process. */
#include "base/request_limits.h"
#include "net/net.h"
#include "rpc/internal.h"
#include "rpc/remote_error.h"

#define ASK_AGAIN (10 * NM_SECOND)
#define UNCONFIRMED_MAX 5u /* repetitions without an answer, which outlast an election   \
                            */
#define EARLY_TOTAL_MAX (256u << 20)
#define EARLY_SHORT_MAX 4096u /* bytes that a stream can keep even above that limit */
#define FRAME_OVERHEAD 32u    /* approximate bytes of memory besides the payload */

static size_t early_total_bytes; /* [I6] */

struct stream_frame {
    struct stream_frame *next;
    size_t n;
    uint8_t p[];
};

struct stream_queue {
    struct stream_frame *head, **tail;
    size_t bytes;
    size_t *total_bytes; /* a sum that includes `bytes`, or NULL */
};

struct rpc_stream_call {
    struct rpc_stream pub;
    struct rpc_server *server;
    struct nm_list item;
    struct rpc_stream_events ev;
    void *arg;
    struct stream_queue to_caller, to_handler;
    struct nm_error error;
    size_t backlog; /* the caller's own backlog, as returned by its `data` callback */
    const struct remote_ops *remote; /* NULL: the handler is in this process */
    void *remote_impl;
    size_t early_bytes; /* share of early_total_bytes */
    bool started, ended, failed, cancelled, scheduled, high;
    struct rpc_observed *observed; /* NULL: the observer has not seen the stream */
    /* guard_called: the guard was called; asking: its answer, or that of the observer, is
     * pending */
    bool guard_called, asking;
    bool
        is_handled; /* the handler of this process has the stream; it was not forwarded */
    bool refused;   /* the stream ends because of [I3], [I4] or [I6] */
    bool is_handler_full, is_caller_paused;
    void (*on_input_pause)(bool pause, void *arg); /* can be NULL */
    void *pause_arg;
    struct nm_timer retry;
    unsigned unconfirmed_count; /* repetitions since the guard has last agreed */
    struct net_charge charge;   /* set while only the guard or the observer keeps it */
};

static void queue_push(struct stream_queue *queue, const void *data, size_t size)
{
    struct stream_frame *frame = nm_realloc(NULL, sizeof *frame + size, 1);

    *frame = (struct stream_frame){ .n = size };
    if (size)
        memcpy(frame->p, data, size);
    if (!queue->head)
        queue->tail = &queue->head;
    *queue->tail = frame;
    queue->tail = &frame->next;
    queue->bytes += size;
    if (queue->total_bytes)
        *queue->total_bytes += size;
}

static struct stream_frame *queue_pop(struct stream_queue *queue)
{
    struct stream_frame *frame = queue->head;

    if (frame) {
        queue->head = frame->next;
        queue->bytes -= frame->n;
        if (queue->total_bytes)
            *queue->total_bytes -= frame->n;
    }
    return frame;
}

static void queue_clear(struct stream_queue *queue)
{
    for (struct stream_frame *frame; (frame = queue_pop(queue));)
        free(frame);
}

int rpc_stream_count_early_input(struct rpc_stream_call *call, size_t size,
                                 struct nm_error *reterr)
{
    call->early_bytes += size + FRAME_OVERHEAD;
    early_total_bytes += size + FRAME_OVERHEAD;
    if (early_total_bytes <= EARLY_TOTAL_MAX || call->early_bytes <= EARLY_SHORT_MAX)
        return 0;
    return nm_fail(reterr, -ENOBUFS,
                   "too much input waits for commands that have not started; try again");
}

void rpc_stream_release_early_input(struct rpc_stream_call *call)
{
    early_total_bytes -= call->early_bytes;
    call->early_bytes = 0;
}

static void stream_release_charge(void *charge)
{
    net_charge_release(charge);
}

static void stream_free(struct rpc_stream_call *call)
{
    if (call->asking && !call->started && !call->pub.peer.local && call->server->loop) {
        net_charge_set(call->server->loop, &call->charge, call->pub.peer.origin,
                       rpc_request_count_memory(call->pub.req));
        nm_arena_atexit(call->pub.arena, stream_release_charge, &call->charge);
    }
    rpc_stream_release_early_input(call);
    rpc_observed_end(call->server, call->observed, call->failed ? &call->error : NULL);
    env_timer_cancel(call->server->env, &call->retry);
    queue_clear(&call->to_caller);
    queue_clear(&call->to_handler);
    nm_list_del(&call->item);
    nm_arena_unref(call->pub.arena); /* `call` is allocated in this arena */
}

static void stream_schedule(struct rpc_stream_call *call);

/* Ends the stream because its receiver does not keep up ([I4]). */
static void stream_fail_unread(struct rpc_stream_call *call, const char *text)
{
    call->refused = call->failed = true;
    nm_fail(&call->error, -ENOBUFS, "%s", text);
    queue_clear(&call->to_caller);
    queue_clear(&call->to_handler);
}

void rpc_stream_on_input_pause(struct rpc_stream_call *call,
                               void (*fn)(bool pause, void *arg), void *arg)
{
    call->on_input_pause = fn;
    call->pause_arg = arg;
}

void rpc_stream_pause_caller(struct rpc_stream_call *call, bool pause)
{
    if (!call->on_input_pause || call->cancelled || pause == call->is_caller_paused)
        return;
    call->is_caller_paused = pause;
    call->on_input_pause(pause, call->pause_arg);
}

static void stream_update_pause(struct rpc_stream_call *call)
{
    rpc_stream_pause_caller(call, call->is_handler_full ||
                                      call->to_handler.bytes >= RPC_STREAM_HIGH);
}

void rpc_stream_pause_input(struct rpc_stream *stream, bool pause)
{
    struct rpc_stream_call *call = stream->impl;

    call->is_handler_full = pause;
    stream_update_pause(call);
}

/* ---- authorization [I3] ------------------------------------------------------------ */
static void stream_ask_guard(struct rpc_stream_call *call, rpc_guard_cb *go)
{
    call->asking = true;
    nm_arena_ref(call->pub.arena);
    call->server->guard(call->pub.method, call->pub.req, go, call,
                        call->server->guard_arg);
}

static void stream_revoke(struct rpc_stream_call *call, const struct nm_error *error)
{
    call->refused = call->failed = true;
    call->error = *error;
    env_timer_cancel(call->server->env, &call->retry);
    queue_clear(&call->to_caller);
    stream_schedule(call);
}

/* Handles the result of a repeated authorization: ends the stream if the guard refuses. A
 * deleted token, an expired token and an identity whose allocation has terminated cause
 * different errors, so every refusal counts. */
static void stream_on_guard_repeated(const struct nm_error *error, void *arg)
{
    struct rpc_stream_call *call = arg;

    call->asking = false;
    if (!error)
        call->unconfirmed_count = 0;
    else if (!call->cancelled && !call->ended && !call->refused &&
             !rpc_error_is_unanswered(error))
        stream_revoke(call, error);
    nm_arena_unref(call->pub.arena);
}

/* The holder of a revoked token can cause the errors that hide the answer. */
static void stream_repeat_guard(void *arg)
{
    struct rpc_stream_call *call = arg;
    struct nm_error error = { 0 };

    if (call->cancelled || call->ended || call->refused)
        return;
    if (call->unconfirmed_count++ == UNCONFIRMED_MAX) {
        nm_fail_http(&error, 503,
                     "the servers have not confirmed the token for a minute: "
                     "open the stream again when this agent reaches them");
        stream_revoke(call, &error);
        return;
    }
    env_timer(call->server->env, &call->retry, ASK_AGAIN, stream_repeat_guard, call);
    if (!call->asking)
        stream_ask_guard(call, stream_on_guard_repeated);
}

/* Handles the first answer of the guard. The stream may have ended meanwhile. */
static void stream_on_guard_result(const struct nm_error *error, void *arg)
{
    struct rpc_stream_call *call = arg;

    call->asking = false;
    if (!call->cancelled && !call->ended) {
        if (error) {
            rpc_stream_end(&call->pub, error);
        } else {
            env_timer(call->server->env, &call->retry, ASK_AGAIN, stream_repeat_guard,
                      call);
            stream_schedule(call);
        }
    }
    nm_arena_unref(call->pub.arena);
}

static void stream_on_observer_result(const struct nm_error *error, void *arg)
{
    struct rpc_stream_call *call = arg;

    call->asking = false;
    if (!call->cancelled && !call->ended && error)
        rpc_stream_end(&call->pub, error);
    else if (!call->cancelled && !call->ended)
        stream_schedule(call);
    nm_arena_unref(call->pub.arena);
}

/* Reports a new stream to the observer. Returns true if the stream must wait. */
static bool stream_ask_observer(struct rpc_stream_call *call)
{
    const struct rpc_server *server = call->server;

    call->observed = rpc_observed_new(server, call->pub.method, call->pub.req,
                                      call->pub.peer, call->pub.arena);
    if (!call->observed ||
        !server->observer.received(call->observed, stream_on_observer_result, call,
                                   server->observer.arg))
        return false;
    call->asking = true;
    nm_arena_ref(call->pub.arena);
    return true;
}

static void stream_start(struct rpc_stream_call *call)
{
    enum rpc_method_id id = call->pub.method->id;

    if (!call->observed && stream_ask_observer(call))
        return;
    if (region_forward_stream(call->server, &call->pub)) {
        call->started = true;
        return;
    }
    if (call->server->guard && !call->guard_called) {
        call->guard_called = true;
        stream_ask_guard(call, stream_on_guard_result);
        return;
    }
    call->started = true;
    if (node_forward_stream(call->server, &call->pub))
        return;
    if (call->server->handlers[id].stream) {
        call->is_handled = true;
        call->server->handlers[id].stream(&call->pub, call->server->handlers[id].arg);
        return;
    }
    call->ended = call->failed = true;
    nm_fail_http(&call->error, 404, "Unknown rpc method: \"%s\"", call->pub.method->name);
}

static void stream_process(void *arg)
{
    struct rpc_stream_call *call = arg;
    struct stream_frame *frame;

    call->scheduled = false;
    if (!call->started && !call->cancelled && !call->ended && !call->refused &&
        !call->asking)
        stream_start(call);
    if (call->pub.on_input)
        rpc_stream_release_early_input(call);
    while (!call->ended && !call->cancelled && !call->refused && call->pub.on_input &&
           (frame = queue_pop(&call->to_handler))) {
        call->pub.on_input(&call->pub, frame->p, frame->n, call->pub.arg);
        free(frame);
    }
    stream_update_pause(call);
    while (!call->cancelled && (frame = queue_pop(&call->to_caller))) {
        call->backlog = call->ev.data(frame->p, frame->n, call->arg);
        free(frame);
    }
    /* A caller with a backlog below NET_HIGH never calls rpc_stream_drained(), so wait
     * for that call only if the backlog has reached NET_HIGH. */
    if (call->high && !call->ended && !call->cancelled && !call->refused &&
        call->backlog < NET_HIGH && call->to_caller.bytes < RPC_STREAM_HIGH / 2) {
        call->high = false;
        if (call->pub.on_drain)
            call->pub.on_drain(&call->pub, call->pub.arg);
    }
    if ((call->cancelled || call->refused) && !call->ended) {
        call->ended = true;
        if (call->started && call->pub.on_close)
            call->pub.on_close(&call->pub, call->pub.arg);
    }
    /* a callback has scheduled another iteration, which does the rest */
    if (call->scheduled)
        return;
    if (call->ended && !call->to_caller.head) {
        if (!call->cancelled)
            call->ev.end(call->failed ? &call->error : NULL, call->arg);
        stream_free(call);
    }
}

static void stream_schedule(struct rpc_stream_call *call)
{
    if (call->scheduled)
        return;
    call->scheduled = true;
    call->server->env->defer(call->server->env, stream_process, call);
}

struct rpc_stream_call *rpc_dispatch_stream(struct rpc_server *server,
                                            const struct rpc_method *method,
                                            const void *req, struct rpc_peer peer,
                                            const struct rpc_stream_events *ev, void *arg)
{
    struct nm_arena *arena = nm_arena_new();
    struct rpc_stream_call *call = NM_GET(arena, struct rpc_stream_call);

    nm_assert_loop();
    assert(method->mode == RPC_STREAM);
    nm_arena_keep(arena, nm_arena_of(req));
    call->pub.method = method;
    call->pub.req = req;
    call->pub.arena = arena;
    call->pub.peer = peer;
    call->pub.peer.address = nm_arena_str(arena, peer.address);
    call->pub.peer.origin = nm_arena_str(arena, nm_s(peer.origin));
    call->pub.peer.region = nm_arena_str(arena, peer.region);
    call->pub.peer.machine_id = call->pub.peer.node_pool = NULL;
    call->pub.impl = call;
    call->server = server;
    call->to_caller.total_bytes = &server->handlers[method->id].queued_bytes;
    call->ev = *ev;
    call->arg = arg;
    nm_list_add(&server->streams, &call->item);
    stream_schedule(call);
    return call;
}

struct rpc_stream_call *rpc_stream_local(struct rpc_server *server, enum rpc_method_id id,
                                         const void *req,
                                         const struct rpc_stream_events *ev, void *arg)
{
    return rpc_dispatch_stream(server, rpc_method(id), req, rpc_peer_local, ev, arg);
}

struct rpc_stream_call *rpc_stream_remote(const struct remote_ops *ops, void *impl)
{
    struct rpc_stream_call *call = nm_alloc(sizeof *call);

    call->remote = ops;
    call->remote_impl = impl;
    return call;
}

void rpc_stream_remote_free(struct rpc_stream_call *call)
{
    assert(call->remote);
    rpc_stream_release_early_input(call);
    free(call);
}

void rpc_stream_input(struct rpc_stream_call *call, const void *data, size_t size)
{
    if (call->remote) {
        call->remote->input(call->remote_impl, data, size);
        return;
    }
    if (call->ended || call->refused)
        return;
    if (!call->pub.on_input && rpc_stream_count_early_input(call, size, &call->error) < 0)
        call->refused = call->failed = true;
    else
        queue_push(&call->to_handler, data, size);
    if (call->to_handler.bytes > NM_STREAM_UNREAD_MAX)
        stream_fail_unread(call, NM_STREAM_UNREAD_TEXT("input"));
    stream_update_pause(call);
    stream_schedule(call);
}

void rpc_stream_wake(struct rpc_stream *st)
{
    stream_schedule(st->impl);
}

void rpc_stream_drained(struct rpc_stream_call *call)
{
    if (call->remote) {
        call->remote->drained(call->remote_impl);
        return;
    }
    call->backlog = 0;
    stream_schedule(call);
}

void rpc_stream_cancel(struct rpc_stream_call *call)
{
    if (call->remote) {
        call->remote->cancel(call->remote_impl);
        return;
    }
    assert(!call->cancelled);
    call->cancelled = true;
    queue_clear(&call->to_caller);
    stream_schedule(call);
}

size_t rpc_stream_send(struct rpc_stream *st, const void *data, size_t size)
{
    struct rpc_stream_call *call = st->impl;
    size_t backlog;

    nm_assert_loop();
    assert(!call->ended);
    if (!call->cancelled && !call->refused) {
        queue_push(&call->to_caller, data, size);
        if (call->to_caller.bytes + call->backlog > NM_STREAM_UNREAD_MAX)
            stream_fail_unread(call, NM_STREAM_UNREAD_TEXT("output"));
        stream_schedule(call);
    }
    backlog = call->to_caller.bytes + call->backlog;
    call->high = call->high || backlog >= RPC_STREAM_HIGH;
    return backlog;
}

size_t rpc_stream_count_queued(const struct rpc_stream *st)
{
    const struct rpc_stream_call *call = st->impl;

    return *call->to_caller.total_bytes;
}

void rpc_stream_end(struct rpc_stream *st, const struct nm_error *error)
{
    struct rpc_stream_call *call = st->impl;

    nm_assert_loop();
    assert(!call->ended);
    call->ended = true;
    if (error) {
        call->failed = true;
        call->error = *error;
    }
    stream_schedule(call);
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

void rpc_handle_stream(struct rpc_server *server, enum rpc_method_id id,
                       rpc_stream_handler *fn, void *arg)
{
    assert(rpc_method(id)->mode == RPC_STREAM);
    assert(!server->handlers[id].stream || !fn);
    server->handlers[id].stream = fn;
    server->handlers[id].arg = arg;
    if (!fn)
        handler_close_streams(server, id);
}
