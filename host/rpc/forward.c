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

void rpc_set_node_lookup(struct rpc_server *s, rpc_node_of *fn, void *arg)
{
    s->node_of = fn;
    s->node_arg = arg;
}

/* Finds where a request is handled. Returns 1 if the node is elsewhere, 0 if this process
 * handles the request, or a negative error. */
static int node_find_target(struct rpc_server *s, const struct rpc_method *m,
                            const void *req, bool from_server, const char **ret_node,
                            struct nm_error *e)
{
    bool here;
    int r;

    *ret_node = NULL;
    if (!s->node_of || (m->mode != RPC_CLIENT && m->mode != RPC_STREAM))
        return 0;
    r = s->node_of(m, req, ret_node, e, s->node_arg);
    if (r < 0 || !*ret_node)
        return r;
    if (rpc_node_session(s, *ret_node, &here))
        return 1;
    if (!here && s->links && !from_server) /* [I2] */
        return 1;
    return here ? 0 : nm_fail(e, NM_ENONODE, "%s", nm_code_text(NM_ENONODE));
}

/* ---- calls ------------------------------------------------------------------------- */
struct relay {
    /* the call that is being forwarded; this struct lives in its arena */
    struct rpc_call *from;
    struct rpc_pending *to;
};

static void relay_on_answer(const struct nm_error *e, void *resp, void *arg)
{
    struct relay *r = arg;

    if (e) {
        rpc_fail(r->from, e);
        return;
    }
    nm_arena_keep(r->from->arena, nm_arena_of(resp));
    r->from->resp = resp;
    rpc_reply(r->from);
}

static void relay_on_cancel(void *arg)
{
    struct relay *r = arg;
    struct nm_error e = { 0 };

    rpc_call_cancel(r->to);
    nm_fail(&e, -ECANCELED, "%s", nm_code_text(-ECANCELED));
    rpc_fail(r->from, &e);
}

bool node_forward_call(struct rpc_server *s, struct rpc_call *c)
{
    struct nm_error e = { 0 };
    const char *node;
    int code = node_find_target(s, c->method, c->req, c->peer.server, &node, &e);
    struct relay *r;

    if (code == 0)
        return false;
    if (code < 0) {
        rpc_fail(c, &e);
        return true;
    }
    r = NM_GET(c->arena, struct relay);
    r->from = c;
    r->to = rpc_call_node(s, node, c->method->id, c->req, relay_on_answer, r);
    if (r->to) {
        rpc_on_cancel(c, relay_on_cancel, r);
    } else {
        nm_fail(&e, NM_ENONODE, "%s", nm_code_text(NM_ENONODE));
        rpc_fail(c, &e);
    }
    return true;
}

void rpc_call_forward(struct rpc_call *c, struct rpc_caller *to)
{
    struct relay *r = NM_GET(c->arena, struct relay);

    r->from = c;
    r->to = rpc_call(to, c->method->id, c->req, relay_on_answer, r);
    rpc_on_cancel(c, relay_on_cancel, r);
}

/* ---- streams ----------------------------------------------------------------------- */
struct pipe {
    struct rpc_stream *from;
    struct rpc_stream_call *to;
    struct node_locator *seek;
    struct rpc_caller *target;
    struct rpc_pending *ping; /* opens the connection to the server */
};

static size_t pipe_on_data(const void *p, size_t n, void *arg)
{
    struct pipe *x = arg;

    return rpc_stream_send(x->from, p, n);
}

static void pipe_on_end(const struct nm_error *e, void *arg)
{
    struct pipe *x = arg;

    rpc_stream_end(x->from, e);
    free(x);
}

static void pipe_on_input(struct rpc_stream *st, const void *p, size_t n, void *arg)
{
    (void)st;
    rpc_stream_input(((struct pipe *)arg)->to, p, n);
}

static void pipe_on_drain(struct rpc_stream *st, void *arg)
{
    (void)st;
    rpc_stream_drained(((struct pipe *)arg)->to);
}

static void pipe_on_close(struct rpc_stream *st, void *arg)
{
    (void)st;
    struct pipe *x = arg;

    if (x->to)
        rpc_stream_cancel(x->to);
    else if (x->ping)
        rpc_call_cancel(x->ping);
    else
        node_locator_cancel(x->seek);
    free(x);
}

static const struct rpc_stream_events events = { pipe_on_data, pipe_on_end };

static void pipe_start(struct pipe *x)
{
    struct nm_error e = { 0 };

    if (x->to) {
        x->from->on_input = pipe_on_input;
        x->from->on_drain = pipe_on_drain;
        rpc_stream_wake(x->from);
        return;
    }
    nm_fail(&e, NM_ENONODE, "%s", nm_code_text(NM_ENONODE));
    pipe_on_end(&e, x);
}

static void pipe_on_server_found(struct rpc_caller *to, void *arg)
{
    struct pipe *x = arg;

    x->seek = NULL;
    if (to)
        x->to = rpc_stream(to, x->from->method->id, x->from->req, &events, x);
    pipe_start(x);
}

bool node_forward_stream(struct rpc_server *s, struct rpc_stream *st)
{
    struct nm_error e = { 0 };
    const char *node;
    int code = node_find_target(s, st->method, st->req, st->peer.server, &node, &e);
    struct pipe *x;

    if (code == 0)
        return false;
    if (code < 0) {
        rpc_stream_end(st, &e);
        return true;
    }
    x = nm_alloc(sizeof *x);
    x->from = st;
    st->arg = x;
    st->on_close = pipe_on_close;
    x->to = rpc_stream_node(s, node, st->method->id, st->req, &events, x);
    x->seek = x->to ? NULL : node_locator_start(s, node, pipe_on_server_found, x);
    if (!x->seek)
        pipe_start(x);
    return true;
}

static void pipe_on_ping(const struct nm_error *e, void *resp, void *arg)
{
    struct pipe *x = arg;

    (void)resp;
    x->ping = NULL;
    if (e)
        pipe_on_end(e, x);
    else
        pipe_on_server_found(x->target, x);
}

void rpc_stream_forward(struct rpc_stream *st, struct rpc_caller *to)
{
    struct pipe *x = nm_alloc(sizeof *x);
    struct nm_generic_request *req = NM_MAKE(nm_generic_request);

    x->from = st;
    x->target = to;
    st->arg = x;
    st->on_close = pipe_on_close;
    x->ping = rpc_call(to, RPC_status_ping, req, pipe_on_ping, x);
    nm_unref(req);
}
