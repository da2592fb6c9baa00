/* SPDX-License-Identifier: Apache-2.0 */
/* Forwards requests to nodes: calls and streams that a server receives but a node serves.
 *
 *   call, stream -> s->node_of(request)
 *       -> none, or this process:   the handler here
 *       -> node has a session:      over that session
 *       -> another server has it:   through that server (find_node.c)
 *       -> not connected:           NM_ENONODE
 *
 * [I1] A request from a server to a node is handled there: nodes have no node_of.
 * [I2] A request that another server has forwarded to us is not forwarded again. */
#include "rpc/wire.h"

void rpc_set_node_lookup(struct rpc_server *server, rpc_node_of *fn, void *arg)
{
    server->node_of = fn;
    server->node_arg = arg;
}

/* Finds where a request is handled. Returns 1 if the node is elsewhere, 0 if this process
 * handles the request, or a negative error. */
static int node_find_target(struct rpc_server *server, const struct rpc_method *method,
                            const void *req, bool from_server, const char **ret_node,
                            struct nm_error *error)
{
    bool here;
    int r;

    *ret_node = NULL;
    if (!server->node_of || (method->mode != RPC_CLIENT && method->mode != RPC_STREAM))
        return 0;
    r = server->node_of(method, req, ret_node, error, server->node_arg);
    if (r < 0 || !*ret_node)
        return r;
    if (rpc_node_session(server, *ret_node, &here))
        return 1;
    if (!here && server->links && !from_server) /* [I2] */
        return 1;
    return here ? 0 : nm_fail(error, NM_ENONODE, "%s", nm_code_text(NM_ENONODE));
}

/* ---- calls ------------------------------------------------------------------------- */
struct forward_relay {
    /* the call that is being forwarded; this struct lives in its arena */
    struct rpc_call *from;
    struct rpc_pending *to;
};

static void relay_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    struct forward_relay *relay = arg;

    if (error) {
        rpc_fail(relay->from, error);
        return;
    }
    nm_arena_keep(relay->from->arena, nm_arena_of(resp));
    relay->from->resp = resp;
    rpc_reply(relay->from);
}

static void relay_on_cancel(void *arg)
{
    struct forward_relay *relay = arg;
    struct nm_error error = { 0 };

    rpc_call_cancel(relay->to);
    nm_fail(&error, -ECANCELED, "%s", nm_code_text(-ECANCELED));
    rpc_fail(relay->from, &error);
}

bool node_forward_call(struct rpc_server *server, struct rpc_call *call)
{
    struct nm_error error = { 0 };
    const char *node;
    int code = node_find_target(server, call->method, call->req, call->peer.server, &node,
                                &error);
    struct forward_relay *relay;

    if (code == 0)
        return false;
    if (code < 0) {
        rpc_fail(call, &error);
        return true;
    }
    relay = NM_GET(call->arena, struct forward_relay);
    relay->from = call;
    relay->to =
        rpc_call_node(server, node, call->method->id, call->req, relay_on_answer, relay);
    if (relay->to) {
        rpc_on_cancel(call, relay_on_cancel, relay);
    } else {
        nm_fail(&error, NM_ENONODE, "%s", nm_code_text(NM_ENONODE));
        rpc_fail(call, &error);
    }
    return true;
}

void rpc_call_forward(struct rpc_call *call, struct rpc_caller *to)
{
    struct forward_relay *relay = NM_GET(call->arena, struct forward_relay);

    relay->from = call;
    relay->to = rpc_call_for(call->peer.origin, to, call->method->id, call->req,
                             relay_on_answer, relay);
    rpc_on_cancel(call, relay_on_cancel, relay);
}

/* ---- streams ----------------------------------------------------------------------- */
struct forward_pipe {
    struct rpc_stream *from;
    struct rpc_stream_call *to;
    struct node_locator *seek;
    struct rpc_caller *target;
    struct rpc_pending *ping; /* opens the connection to the server */
};

static size_t pipe_on_data(const void *data, size_t size, void *arg)
{
    struct forward_pipe *pipe = arg;

    return rpc_stream_send(pipe->from, data, size);
}

static void pipe_on_end(const struct nm_error *error, void *arg)
{
    struct forward_pipe *pipe = arg;

    rpc_stream_end(pipe->from, error);
    free(pipe);
}

static void pipe_on_input(struct rpc_stream *st, const void *data, size_t size, void *arg)
{
    (void)st;
    rpc_stream_input(((struct forward_pipe *)arg)->to, data, size);
}

static void pipe_pause_input(bool pause, void *arg)
{
    rpc_stream_pause_input(((struct forward_pipe *)arg)->from, pause);
}

static void pipe_on_drain(struct rpc_stream *st, void *arg)
{
    (void)st;
    rpc_stream_drained(((struct forward_pipe *)arg)->to);
}

static void pipe_on_close(struct rpc_stream *st, void *arg)
{
    (void)st;
    struct forward_pipe *pipe = arg;

    if (pipe->to)
        rpc_stream_cancel(pipe->to);
    else if (pipe->ping)
        rpc_call_cancel(pipe->ping);
    else
        node_locator_cancel(pipe->seek);
    free(pipe);
}

static const struct rpc_stream_events events = { pipe_on_data, pipe_on_end };

static void pipe_start(struct forward_pipe *pipe)
{
    struct nm_error error = { 0 };

    if (pipe->to) {
        pipe->from->on_input = pipe_on_input;
        pipe->from->on_drain = pipe_on_drain;
        rpc_stream_on_input_pause(pipe->to, pipe_pause_input, pipe);
        rpc_stream_wake(pipe->from);
        return;
    }
    nm_fail(&error, NM_ENONODE, "%s", nm_code_text(NM_ENONODE));
    pipe_on_end(&error, pipe);
}

static void pipe_on_server_found(struct rpc_caller *to, void *arg)
{
    struct forward_pipe *pipe = arg;

    pipe->seek = NULL;
    if (to)
        pipe->to = rpc_stream(pipe->from->peer.origin, to, pipe->from->method->id,
                              pipe->from->req, &events, pipe);
    pipe_start(pipe);
}

bool node_forward_stream(struct rpc_server *server, struct rpc_stream *st)
{
    struct nm_error error = { 0 };
    const char *node;
    int code =
        node_find_target(server, st->method, st->req, st->peer.server, &node, &error);
    struct forward_pipe *pipe;

    if (code == 0)
        return false;
    if (code < 0) {
        rpc_stream_end(st, &error);
        return true;
    }
    pipe = nm_alloc(sizeof *pipe);
    pipe->from = st;
    st->arg = pipe;
    st->on_close = pipe_on_close;
    pipe->to = rpc_stream_node(server, node, st->method->id, st->req, &events, pipe);
    pipe->seek = pipe->to
                     ? NULL
                     : node_locator_start(server, node, true, pipe_on_server_found, pipe);
    if (!pipe->seek)
        pipe_start(pipe);
    return true;
}

static void pipe_on_ping(const struct nm_error *error, void *resp, void *arg)
{
    struct forward_pipe *pipe = arg;

    (void)resp;
    pipe->ping = NULL;
    if (error)
        pipe_on_end(error, pipe);
    else
        pipe_on_server_found(pipe->target, pipe);
}

void rpc_stream_forward(struct rpc_stream *st, struct rpc_caller *to)
{
    struct forward_pipe *pipe = nm_alloc(sizeof *pipe);
    struct nm_generic_request *req = NM_MAKE(nm_generic_request);

    pipe->from = st;
    pipe->target = to;
    st->arg = pipe;
    st->on_close = pipe_on_close;
    pipe->ping = rpc_call(to, RPC_status_ping, req, pipe_on_ping, pipe);
    nm_unref(req);
}
