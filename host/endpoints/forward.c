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
 *        A heartbeat is the exception, because its node would repeat it, too.
 *   [F2] A forwarded call is not forwarded again. Otherwise calls could circulate while
 *        the leader changes.
 *   [F3] If the leader is unknown or silent, a heartbeat gets "No cluster leader" after
 *        5 s even if it was sent. This server can be cut off, and the node must reach
 *        another in time. Raft does not always notice that: its messages arrive on
 *        another connection, and a follower keeps its leader while its disk hangs.
 *   [F4] After its deadline, a call is repeated only if it has blocked, or if the leader
 *        has changed. Its caller may be gone, and nothing else would end it. */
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
/* time after which a read counts as a blocking query that has reached the leader */
#define BLOCKED_NS NM_SECOND
/* how long a read waits for a new leader after the old one was lost */
#define NEW_LEADER_WAIT (5 * NM_SECOND)
/* time without input, despite pings, after which the leader counts as silent [F3] */
#define LEADER_SILENCE_NS (4 * NM_SECOND)

struct forward_request {
    struct endpoint_call *call;
    void (*retry)(void *arg);
    struct rpc_pending *to;
    char leader[CONSENSUS_ADDRESS_MAX];
    struct nm_timer timer;
    int64_t start_ns; /* monotonic */
    int deposed; /* number of checks that found another leader */
};

static bool *forward_get_mark(const struct endpoint_call *call)
{
    if (call->write_options)
        return &((struct nm_write_options *)(uintptr_t)call->write_options)->forwarded;
    return call->options
               ? &((struct nm_query_options *)(uintptr_t)call->options)->forwarded
               : NULL;
}

static void forward_end(struct forward_request *request)
{
    env_timer_cancel(server_env(request->call->server), &request->timer);
    *forward_get_mark(request->call) =
        false; /* the caller can send the same request to another server */
    request->call->forward = NULL;
}

static bool forward_may_repeat(const struct endpoint_call *call,
                               const struct nm_error *error)
{
    bool is_repeatable =
        call->options || (rpc_method_is_heartbeat(call->rpc->method->id) && /* [F1] */
                          env_mono(server_env(call->server)) < call->deadline);

    if (error->code == -NM_ENOLEADER) /* the request was never sent */
        return true;
    return is_repeatable && (rpc_error_reason(error) == RPC_WHY_LOST ||
                             rpc_error_reason(error) == RPC_WHY_UNREACHED);
}

/* Records that the caller's connection belongs to the calling node, so that requests to
 * this node use the connection. */
static void forward_set_node_of_connection(const struct endpoint_call *call)
{
    const struct nm_node_register_request *request = call->req;
    const struct nm_node_update_status_request *status_request = call->req;
    const struct nm_node_specific_request *specific_request = call->req;

    if (call->rpc->method->id == RPC_node_register && request->node)
        rpc_conn_set_node(call->rpc, request->node->id);
    else if (call->rpc->method->id == RPC_node_update_status)
        rpc_conn_set_node(call->rpc, status_request->node_id);
    else if (call->rpc->method->id == RPC_node_get_client_allocs)
        rpc_conn_set_node(call->rpc, specific_request->node_id);
}

static void forward_on_response(const struct nm_error *error, void *resp, void *arg)
{
    struct forward_request *request = arg;
    struct endpoint_call *call = request->call;
    const char *leader = server_leader_address(call->server);
    int64_t now = env_mono(server_env(call->server));
    bool has_blocked = call->options && now - request->start_ns >= BLOCKED_NS;
    bool has_same_leader = leader && nm_streq(leader, request->leader);

    forward_end(request);
    if (error && forward_may_repeat(call, error) &&
        (now < call->deadline || has_blocked || !has_same_leader)) { /* [F4] */
        /* A read that has blocked past its deadline still gets time to wait for a new
         * leader. */
        if (call->deadline < now && error->code == -NM_EREMOTE)
            call->deadline = now + NEW_LEADER_WAIT;
        endpoint_wait_until_ready(
            call, leader && !has_same_leader ? now : now + RETRY_DELAY, request->retry);
        return;
    }
    if (error) {
        endpoint_fail(call, error);
        return;
    }
    forward_set_node_of_connection(call);
    nm_arena_keep(call->arena, nm_arena_of(resp));
    call->rpc->resp = resp;
    endpoint_reply(call);
}

/* Returns true if the calling node must try another server [F3]. On a new connection, its
 * heartbeat waits for Status.History. */
static bool forward_is_cut_off(struct forward_request *request)
{
    struct endpoint_call *call = request->call;
    enum rpc_method_id id = call->rpc->method->id;
    bool is_silent;

    if (!rpc_method_is_heartbeat(id) && id != RPC_status_history)
        return false;
    is_silent = rpc_call_probe_link(request->to) >= LEADER_SILENCE_NS;
    return (is_silent || !server_leader_address(call->server)) &&
           env_mono(server_env(call->server)) >= call->deadline;
}

/* Returns true if this server can answer the call, although with an older state. */
static bool forward_is_optional(const struct endpoint_call *call)
{
    return call->rpc->method->mode == RPC_LOCAL ||
           (call->rpc->method->mode != RPC_WRITE && call->options &&
            call->options->allow_stale);
}

/* Checks whether the leader that got the call was replaced. The old leader may still
 * answer, or may be unreachable. */
static void forward_check_leader(void *arg)
{
    struct forward_request *request = arg;
    struct endpoint_call *call = request->call;
    const char *leader = server_leader_address(call->server);
    struct nm_error error = { 0 };

    if (forward_is_cut_off(request)) {
        nm_fail(&error, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
        endpoint_fail(call, &error);
        return;
    }
    request->deposed += leader && !nm_streq(leader, request->leader);
    if ((leader || !forward_is_optional(call)) &&
        (!request->deposed ||
         (rpc_call_sent(request->to) && request->deposed < DEPOSED_CHECKS_MAX))) {
        env_timer(server_env(call->server), &request->timer, LEADER_CHECK_INTERVAL,
                  forward_check_leader, request);
        return;
    }
    if (rpc_call_sent(request->to) && call->write_options) { /* [F1] */
        nm_fail(
            &error, NM_EREMOTE,
            "the leader failed during the request; check whether the change was applied");
        endpoint_fail(call, &error);
        return;
    }
    rpc_call_cancel(request->to);
    forward_end(request);
    request->retry(call);
}

bool forward_to_leader(struct endpoint_call *call, void (*again)(void *arg))
{
    const char *leader = server_leader_address(call->server);
    struct rpc_caller *to;
    struct forward_request *request;

    if (!leader || server_is_leader(call->server) || call->was_forwarded ||
        !forward_get_mark(call) ||
        nm_streq(leader, server_get_options(call->server)->rpc_address))
        return false;
    to = rpc_link_caller(server_rpc(call->server), leader);
    if (!to)
        return false;
    request = NM_GET(call->arena, struct forward_request);
    request->call = call;
    request->retry = again;
    request->start_ns = env_mono(server_env(call->server));
    snprintf(request->leader, sizeof request->leader, "%s", leader);
    *forward_get_mark(call) = true;
    call->forward = request;
    request->to = rpc_call_for(call->rpc->peer.origin, to, call->rpc->method->id,
                               call->req, forward_on_response, request);
    env_timer(server_env(call->server), &request->timer, LEADER_CHECK_INTERVAL,
              forward_check_leader, request);
    return true;
}

void forward_cancel(struct endpoint_call *call)
{
    rpc_call_cancel(call->forward->to);
    forward_end(call->forward);
}

bool forward_is_marked(const struct endpoint_call *call)
{
    return forward_get_mark(call) && *forward_get_mark(call) && call->rpc->peer.server;
}
