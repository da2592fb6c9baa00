/* SPDX-License-Identifier: Apache-2.0 */
/* Dispatches a call to the handler of its method and returns the response.
 *
 *   rpc_local -> (next iteration) handler -> rpc_reply, rpc_fail -> (next) callback
 *
 * [I1] The handler and the callback each run in a loop iteration of their own, never
 *      inside the function that caused them.
 * [I2] A call is answered exactly once. It is freed after the response was delivered, or
 *      at once if the caller has canceled it before the handler ran.
 * [I3] After a cancellation the caller's callback is not called, whatever the handler
 *      does. */
#include "net/net.h"
#include "rpc/wire.h"

/* Approximate memory of a blocking query besides its request and its channel. */
#define CALL_OVERHEAD_BYTES 1500

size_t rpc_request_count_memory(const void *req)
{
    const struct nm_arena *arena = nm_arena_of(req);

    return CALL_OVERHEAD_BYTES + (arena ? nm_arena_size(arena) : 0);
}

struct rpc_observed *rpc_observed_new(const struct rpc_server *server,
                                      const struct rpc_method *method, const void *req,
                                      struct rpc_peer peer, struct nm_arena *arena)
{
    struct rpc_observed *observed;

    if (!server->observer.received || peer.local || peer.server || peer.dialed)
        return NULL;
    observed = NM_GET(arena, struct rpc_observed);
    *observed = (struct rpc_observed){ method, req, arena, peer, NULL };
    return observed;
}

void rpc_observed_end(const struct rpc_server *server,
                      const struct rpc_observed *observed, const struct nm_error *error)
{
    if (observed && observed->note)
        server->observer.ended(observed->note, error);
}

static void dispatch_free(struct rpc_call_state *state)
{
    net_charge_release(&state->charge);
    nm_list_del(&state->item);
    nm_arena_unref(state->pub.arena); /* `state` is allocated in this arena */
}

static void dispatch_deliver(void *arg)
{
    struct rpc_call_state *state = arg;

    if (state->cb && !state->cancelled)
        state->cb(state->error, state->error ? NULL : state->pub.resp, state->arg);
    dispatch_free(state);
}

static void dispatch_on_answered(struct rpc_call_state *state)
{
    assert(!state->answered);
    state->answered = true;
    state->cancel_fn = NULL;
    rpc_report_metrics(state);
    rpc_observed_end(state->server, state->observed, state->error);
    state->server->env->defer(state->server->env, dispatch_deliver, state);
}

void rpc_reply(struct rpc_call *pub)
{
    nm_assert_loop();
    dispatch_on_answered(pub->impl);
}

void rpc_fail(struct rpc_call *pub, const struct nm_error *error)
{
    struct rpc_call_state *state = pub->impl;

    nm_assert_loop();
    state->error = NM_GET(pub->arena, struct nm_error);
    *state->error = *error;
    dispatch_on_answered(state);
}

void rpc_on_cancel(struct rpc_call *pub, void (*fn)(void *arg), void *arg)
{
    struct rpc_call_state *state = pub->impl;

    state->cancel_fn = fn;
    state->cancel_arg = arg;
}

void rpc_conn_set_node(struct rpc_call *pub, const char *node_id)
{
    struct rpc_call_state *state = pub->impl;

    /* The session of a canceled call may have been freed. A session that we dialed cannot
     * belong to a node, because nodes open their sessions themselves. */
    if (state->cancelled || (state->session && state->session->dialled))
        return;
    if (!pub->peer.server && !*pub->peer.region)
        rpc_nodes_set(state->server, node_id, state->session);
}

static void dispatch_run_handler(void *arg);

static void dispatch_on_guard_result(const struct nm_error *error, void *arg)
{
    struct rpc_call_state *state = arg;

    if (error && !state->cancelled)
        rpc_fail(&state->pub, error);
    else
        dispatch_run_handler(state);
}

static void dispatch_run_handler(void *arg)
{
    struct rpc_call_state *state = arg;
    struct rpc_server *server = state->server;
    enum rpc_method_id id = state->pub.method->id;
    struct nm_error error;

    if (state->cancelled) {
        nm_fail(&error, -ECANCELED, "the caller closed the connection");
        rpc_observed_end(server, state->observed, &error);
        dispatch_free(state);
        return;
    }
    if (!state->observed) {
        state->observed = rpc_observed_new(server, state->pub.method, state->pub.req,
                                           state->pub.peer, state->pub.arena);
        if (state->observed &&
            server->observer.received(state->observed, dispatch_on_guard_result, state,
                                      server->observer.arg))
            return;
    }
    if (region_forward_call(server, &state->pub)) {
        state->running = true;
        return;
    }
    /* Calls for other nodes pass the guard, too: a node can lack access control. */
    if (server->guard && !state->guarded && state->pub.method->mode == RPC_CLIENT &&
        state->pub.method->audience != RPC_SERVER) {
        state->guarded = true;
        server->guard(state->pub.method, state->pub.req, dispatch_on_guard_result, state,
                      server->guard_arg);
        return;
    }
    state->running = true;
    if (node_forward_call(server, &state->pub))
        return;
    if (!server->handlers[id].fn) {
        if (state->pub.method->mode == RPC_CLIENT)
            nm_fail(&error, NM_ENONODE, "%s", nm_code_text(NM_ENONODE));
        else
            nm_fail(&error, NM_EREMOTE, "rpc: can't find method %s",
                    state->pub.method->name);
        rpc_fail(&state->pub, &error);
        return;
    }
    server->handlers[id].fn(&state->pub, server->handlers[id].arg);
}

struct rpc_call_state *rpc_dispatch_call(struct rpc_server *server,
                                         const struct rpc_method *method, const void *req,
                                         struct rpc_peer peer,
                                         struct wire_session *session, rpc_local_cb *cb,
                                         void *arg)
{
    struct nm_arena *arena = nm_arena_new();
    struct rpc_call_state *state = NM_GET(arena, struct rpc_call_state);

    nm_assert_loop();
    assert(method->mode != RPC_STREAM);
    nm_arena_keep(arena, nm_arena_of(req));
    state->pub.method = method;
    state->pub.req = req;
    state->pub.resp = nm_new_(method->resp, arena);
    state->pub.arena = arena;
    state->pub.peer = peer;
    state->pub.peer.address = nm_arena_str(arena, peer.address);
    state->pub.peer.origin = nm_arena_str(arena, nm_s(peer.origin));
    state->pub.peer.region = nm_arena_str(arena, peer.region);
    if (peer.machine_id) {
        state->pub.peer.machine_id = nm_arena_str(arena, peer.machine_id);
        state->pub.peer.node_pool = nm_arena_str(arena, peer.node_pool);
        state->pub.peer.node_digest = nm_arena_str(arena, nm_s(peer.node_digest));
        state->pub.peer.join_accessor_id =
            nm_arena_str(arena, nm_s(peer.join_accessor_id));
    }
    if (!nm_empty(peer.origin))
        state->memory_bytes = rpc_request_count_memory(req);
    state->pub.impl = state;
    state->server = server;
    state->session = session;
    state->began = env_mono(server->env);
    state->cb = cb;
    state->arg = arg;
    nm_list_add(&server->calls, &state->item);
    server->env->defer(server->env, dispatch_run_handler, state);
    return state;
}

struct rpc_local *rpc_local(struct rpc_server *server, enum rpc_method_id id,
                            const void *req, rpc_local_cb *cb, void *arg)
{
    return rpc_local_for(NULL, server, id, req, cb, arg);
}

struct rpc_local *rpc_local_for(const char *origin, struct rpc_server *server,
                                enum rpc_method_id id, const void *req, rpc_local_cb *cb,
                                void *arg)
{
    struct rpc_peer peer = rpc_peer_local;

    peer.origin = origin;
    return (struct rpc_local *)rpc_dispatch_call(server, rpc_method(id), req, peer, NULL,
                                                 cb, arg);
}

void rpc_local_cancel(struct rpc_local *local)
{
    struct rpc_call_state *state = (struct rpc_call_state *)local;
    void (*fn)(void *) = state->cancel_fn;

    nm_assert_loop();
    state->cancelled = true;
    state->cancel_fn = NULL;
    /* The call can outlive its connection, for example while it waits for a leader. */
    if (state->server->loop && *state->pub.peer.origin)
        net_charge_set(state->server->loop, &state->charge, state->pub.peer.origin,
                       state->memory_bytes);
    if (state->running && !state->answered && fn)
        fn(state->cancel_arg);
}

void rpc_set_guard(struct rpc_server *server, rpc_guard_fn *fn, void *arg)
{
    server->guard = fn;
    server->guard_arg = arg;
}

void rpc_set_observer(struct rpc_server *server, const struct rpc_observer *observer)
{
    server->observer = *observer;
}

void rpc_set_admission(struct rpc_server *server, rpc_admit_fn *admit, void *arg)
{
    server->admit = admit;
    server->admit_arg = arg;
}

/* ---- the server -------------------------------------------------------------------- */
struct rpc_server *rpc_server_new(struct nm_env *env)
{
    struct rpc_server *server = nm_alloc(sizeof *server);

    server->env = env;
    nm_list_init(&server->calls);
    nm_list_init(&server->streams);
    nm_list_init(&server->sessions);
    nm_list_init(&server->waiting_answers);
    nm_list_init(&server->paced_queues);
    server->nodes = nm_map_new();
    server->long_answers = nm_map_new();
    server->limit = net_limit_new(0);
    return server;
}

void rpc_server_drop_answers(struct rpc_server *server)
{
    for (struct nm_list *item = server->calls.next, *next; item != &server->calls;
         item = next) {
        struct rpc_call_state *call = NM_CONTAINER(item, struct rpc_call_state, item);

        next = item->next;
        if (call->answered)
            dispatch_free(call);
    }
}

void rpc_server_free(struct rpc_server *server)
{
    if (!server)
        return;
    assert(nm_list_empty(&server->calls) && nm_list_empty(&server->streams));
    assert(nm_list_empty(&server->sessions));
    links_free(server->links);
    rpc_nodes_free(server);
    nm_map_free(server->long_answers);
    net_limit_free(server->limit);
    free(server);
}

bool rpc_server_idle(const struct rpc_server *server)
{
    return nm_list_empty(&server->calls) && nm_list_empty(&server->streams) &&
           nm_list_empty(&server->sessions) && !server->decoding && !server->encoding;
}

void rpc_handle(struct rpc_server *server, enum rpc_method_id id, rpc_handler *fn,
                void *arg)
{
    assert(!server->handlers[id].fn || !fn);
    assert(rpc_method(id)->mode != RPC_STREAM);
    server->handlers[id].fn = fn;
    server->handlers[id].arg = arg;
}
