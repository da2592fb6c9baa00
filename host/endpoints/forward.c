/* SPDX-License-Identifier: Apache-2.0 */
/* Forwards RPC calls that only the leader can answer to the leader, and returns the
 * leader's answer to the caller.
 *
 *   no leader: wait (5 s: "No cluster leader")
 *   a leader:  the same request, marked as forwarded, over the connection to it
 *              answered                          -> reply to the caller
 *              it does not lead any more, or the connection was lost during a read
 *                                                -> start again
 *              another server leads, and the request was never sent -> start again
 *
 *   [F1] A write whose result is unknown is never sent again: the caller gets an error.
 *   [F2] A forwarded call is not forwarded again. Otherwise calls could circulate while
 *        the leader changes. */
#include "endpoints/internal.h"
#include "rpc/rpc.h"

/* Interval for checking whether the leader that got a call was replaced. An unreachable
 * leader cannot report that it was replaced. */
#define LEADER_CHECK_INTERVAL (200 * NM_MILLISECOND)
/* number of checks after which the call stops waiting for a deposed leader */
#define DEPOSED_CHECKS_MAX 5
/* Delay before a call is sent to the same leader again, if no new leader is known by
 * then. */
#define RETRY_DELAY (50 * NM_MILLISECOND)
/* how long a read waits for a new leader after the old one was lost */
#define NEW_LEADER_WAIT (5 * NM_SECOND)

struct forward {
    struct srv_call *c;
    void (*retry)(void *arg);
    struct rpc_pending *to;
    char leader[CONSENSUS_ADDRESS_MAX];
    struct nm_timer timer;
    int deposed; /* number of checks that found another leader */
};

static bool *forward_get_mark(const struct srv_call *c)
{
    if (c->w)
        return &((struct nm_write_options *)(uintptr_t)c->w)->forwarded;
    return c->q ? &((struct nm_query_options *)(uintptr_t)c->q)->forwarded : NULL;
}

static void forward_end(struct forward *f)
{
    env_timer_cancel(server_env(f->c->s), &f->timer);
    *forward_get_mark(f->c) =
        false; /* the caller can send the same request to another server */
    f->c->forward = NULL;
}

static bool forward_may_repeat(const struct srv_call *c, const struct nm_error *e)
{
    if (e->code == -NM_ENOLEADER) /* the request was never sent */
        return true;
    return c->q && (rpc_error_reason(e) == RPC_WHY_LOST ||
                    rpc_error_reason(e) == RPC_WHY_UNREACHED);
}

/* Records that the caller's connection belongs to the calling node, so that requests to
 * this node use the connection. */
static void forward_set_node_of_connection(const struct srv_call *c)
{
    const struct nm_node_register_request *r = c->req;
    const struct nm_node_update_status_request *u = c->req;
    const struct nm_node_specific_request *a = c->req;

    if (c->rpc->method->id == RPC_node_register && r->node)
        rpc_conn_set_node(c->rpc, r->node->id);
    else if (c->rpc->method->id == RPC_node_update_status)
        rpc_conn_set_node(c->rpc, u->node_id);
    else if (c->rpc->method->id == RPC_node_get_client_allocs)
        rpc_conn_set_node(c->rpc, a->node_id);
}

static void forward_on_response(const struct nm_error *e, void *resp, void *arg)
{
    struct forward *f = arg;
    struct srv_call *c = f->c;
    const char *leader = server_leader_address(c->s);
    int64_t now = env_mono(server_env(c->s));

    forward_end(f);
    if (e && forward_may_repeat(c, e)) {
        /* A read that has blocked past its deadline still gets time to wait for a new
         * leader. */
        if (c->deadline < now && e->code == -NM_EREMOTE)
            c->deadline = now + NEW_LEADER_WAIT;
        srv_wait_until_ready(
            c, leader && !nm_streq(leader, f->leader) ? now : now + RETRY_DELAY,
            f->retry);
        return;
    }
    if (e) {
        srv_fail(c, e);
        return;
    }
    forward_set_node_of_connection(c);
    nm_arena_keep(c->a, nm_arena_of(resp));
    c->rpc->resp = resp;
    srv_reply(c);
}

/* Checks whether the leader that got the call was replaced. The old leader may still
 * answer, or may be unreachable. */
static void forward_check_leader(void *arg)
{
    struct forward *f = arg;
    struct srv_call *c = f->c;
    const char *leader = server_leader_address(c->s);
    struct nm_error e = { 0 };

    f->deposed += leader && !nm_streq(leader, f->leader);
    if (!f->deposed || (rpc_call_sent(f->to) && f->deposed < DEPOSED_CHECKS_MAX)) {
        env_timer(server_env(c->s), &f->timer, LEADER_CHECK_INTERVAL,
                  forward_check_leader, f);
        return;
    }
    if (rpc_call_sent(f->to) && c->w) { /* [F1] */
        nm_fail(
            &e, NM_EREMOTE,
            "the leader failed during the request; check whether the change was applied");
        srv_fail(c, &e);
        return;
    }
    rpc_call_cancel(f->to);
    forward_end(f);
    f->retry(c);
}

bool forward_to_leader(struct srv_call *c, void (*again)(void *arg))
{
    const char *leader = server_leader_address(c->s);
    struct rpc_caller *to;
    struct forward *f;

    if (!leader || server_is_leader(c->s) || c->was_forwarded || !forward_get_mark(c) ||
        nm_streq(leader, server_get_options(c->s)->rpc_address))
        return false;
    to = rpc_link_caller(server_rpc(c->s), leader);
    if (!to)
        return false;
    f = NM_GET(c->a, struct forward);
    f->c = c;
    f->retry = again;
    snprintf(f->leader, sizeof f->leader, "%s", leader);
    *forward_get_mark(c) = true;
    c->forward = f;
    f->to = rpc_call(to, c->rpc->method->id, c->req, forward_on_response, f);
    env_timer(server_env(c->s), &f->timer, LEADER_CHECK_INTERVAL, forward_check_leader,
              f);
    return true;
}

void forward_cancel(struct srv_call *c)
{
    rpc_call_cancel(c->forward->to);
    forward_end(c->forward);
}

bool forward_is_marked(const struct srv_call *c)
{
    return forward_get_mark(c) && *forward_get_mark(c) && c->rpc->peer.server;
}
