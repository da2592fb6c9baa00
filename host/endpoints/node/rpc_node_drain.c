/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Node.UpdateDrain and Node.UpdateEligibility (docs/internals/servers.md,
 * "Drains"). server/cluster/drain.c carries out the drain. */
#include "endpoints/internal.h"
#include "endpoints/node_load.h"

struct node_drain_change {
    char *id;
    bool evals; /* the node becomes eligible, so jobs may have to be placed on it */
    uint64_t index;
    nomad_strings *eval_ids;
    uint64_t *eval_create_index;
};

static struct nm_node_event *node_event_new(struct endpoint_call *call,
                                            const char *subsystem, const char *message)
{
    struct nm_node_event *event = NM_NEW(call->arena, nm_node_event);

    event->message = message;
    event->subsystem = subsystem;
    event->timestamp = nm_time_from_ns(endpoint_now(call));
    return event;
}

static void node_change_on_evals_made(void *arg, const struct nm_error *error,
                                      uint64_t index, const nomad_strings *evals)
{
    struct endpoint_call *call = arg;
    struct node_drain_change *ch = call->state;

    if (error) {
        endpoint_fail(call, error);
        return;
    }
    if (index)
        *ch->eval_create_index = index;
    endpoint_copy_ids(call, evals, ch->eval_ids);
    endpoint_reply(call);
}

/* Creates evaluations for the jobs that can run on the node after the change. */
static void node_change_evaluate(struct endpoint_call *call)
{
    struct node_drain_change *ch = call->state;
    const struct nm_node *node = store_node(endpoint_store(call), ch->id);

    if (ch->evals && node)
        node_load_make_evals(call, node, ch->index, node_change_on_evals_made);
    else
        endpoint_reply(call);
}

/* ---- drain ------------------------------------------------------------------------- */

static void drain_on_applied(struct endpoint_call *call, uint64_t index,
                             const struct fsm_result *res)
{
    struct nm_node_drain_update_response *response = call->resp;
    struct node_drain_change *ch = call->state;

    (void)res;
    ch->index = response->node_modify_index = response->meta.index = index;
    node_change_evaluate(call);
}

/* Returns a copy of the requested strategy with the times that the server sets. */
static struct nm_drain_strategy *drain_strategy_make(struct endpoint_call *call,
                                                     const struct nm_node *node,
                                                     const struct nm_drain_strategy *in)
{
    struct nm_drain_strategy *strategy;

    if (!in)
        return NULL;
    strategy = NM_COPY(call->arena, nm_drain_strategy, in);
    strategy->started_at = node->drain_strategy ? node->drain_strategy->started_at
                                                : nm_time_from_ns(endpoint_now(call));
    strategy->force_deadline = (struct nm_time){ NM_TIME_ZERO_SEC, 0, -1 };
    if (strategy->deadline.ns > 0)
        strategy->force_deadline =
            nm_time_from_ns(endpoint_now(call) + strategy->deadline.ns);
    return strategy;
}

static const char *drain_get_message(const struct nm_node *node,
                                     const struct nm_drain_strategy *strategy)
{
    if (!strategy)
        return node->drain_strategy ? "Node drain disabled" : NULL;
    return node->drain_strategy ? "Node drain strategy updated"
                                : "Node drain strategy set";
}

static bool node_can_end_drain(const struct nm_node *node)
{
    return node->last_drain &&
           nm_streq(node->last_drain->accessor_id, NM_DRAIN_OWNED_BY_NODE);
}

/* Returns the text that is stored as the author of the node's last drain, such as
 * "token:<accessor ID>". Returns NULL if ACLs are enabled and the caller has no ACL
 * token. */
static const char *drain_get_accessor(struct endpoint_call *call)
{
    const struct nm_node_update_drain_request *request = call->req;

    if (call->caller.node && request->mark_eligible &&
        server_all_speak(call->server, SERVER_SPEAKS_NODE_DRAINS))
        return NM_DRAIN_OWNED_BY_NODE;
    if (!server_get_options(call->server)->acl_enabled)
        return "token:acls-disabled";
    return call->caller.token
               ? nm_arena_printf(call->arena, "token:%s", call->caller.token->accessor_id)
               : NULL;
}

static void node_update_drain(struct endpoint_call *call)
{
    const struct nm_node_update_drain_request *in = call->req;
    const struct nm_node *node = store_node(endpoint_store(call), in->node_id);
    struct nm_node_drain_update_response *response = call->resp;
    struct nm_node_update_drain_request *req;
    struct node_drain_change *ch = call->state =
        NM_GET(call->arena, struct node_drain_change);
    const char *message;

    if (nm_empty(in->node_id)) {
        endpoint_fail_http(call, 0, "missing node ID for drain update");
        return;
    }
    if (in->node_event) {
        endpoint_fail_http(call, 0, "node event must not be set");
        return;
    }
    if (!node) {
        endpoint_fail_unknown_node(call, in->node_id);
        return;
    }
    /* A node can drain itself. It cannot undo what operators do. */
    if (call->caller.node && !in->drain_strategy &&
        !(in->mark_eligible && node_can_end_drain(node))) {
        endpoint_fail_http(
            call, 400,
            "a node cannot end its drain or make itself eligible: use a token "
            "with the right node:write");
        return;
    }
    req = NM_NEW(call->arena, nm_node_update_drain_request);
    req->node_id = ch->id = nm_arena_str(call->arena, in->node_id);
    req->drain_strategy = drain_strategy_make(call, node, in->drain_strategy);
    req->mark_eligible = in->mark_eligible;
    req->meta = in->meta;
    req->accessor_id = drain_get_accessor(call);
    req->updated_at = endpoint_now(call) / NM_SECOND;
    message = drain_get_message(node, req->drain_strategy);
    if (message)
        req->node_event = node_event_new(call, "Drain", message);
    ch->evals = nm_state_is(node->scheduling_eligibility, NM_SCHEDULING_INELIGIBLE) &&
                in->mark_eligible && !in->drain_strategy;
    ch->eval_ids = &response->eval_ids;
    ch->eval_create_index = &response->eval_create_index;
    endpoint_propose(call, FSM_node_update_drain, req, drain_on_applied);
}

/* ---- eligibility ------------------------------------------------------------------- */

static void eligibility_on_applied(struct endpoint_call *call, uint64_t index,
                                   const struct fsm_result *res)
{
    struct nm_node_eligibility_update_response *response = call->resp;
    struct node_drain_change *ch = call->state;

    (void)res;
    ch->index = response->meta.index = index;
    node_change_evaluate(call);
}

static void node_update_eligibility(struct endpoint_call *call)
{
    const struct nm_node_update_eligibility_request *in = call->req;
    const struct nm_node *node = store_node(endpoint_store(call), in->node_id);
    struct nm_node_eligibility_update_response *response = call->resp;
    struct nm_node_update_eligibility_request *req;
    struct node_drain_change *ch = call->state =
        NM_GET(call->arena, struct node_drain_change);
    bool eligible = nm_state_is(in->eligibility, NM_SCHEDULING_ELIGIBLE);

    if (nm_empty(in->node_id)) {
        endpoint_fail_http(call, 0, "missing node ID for setting scheduling eligibility");
        return;
    }
    if (in->node_event) {
        endpoint_fail_http(call, 0, "node event must not be set");
        return;
    }
    if (!eligible && !nm_state_is(in->eligibility, NM_SCHEDULING_INELIGIBLE)) {
        endpoint_fail_http(call, 0, "invalid scheduling eligibility %s",
                           nm_quoted(call->arena, in->eligibility));
        return;
    }
    if (!node) {
        endpoint_fail_unknown_node(call, in->node_id);
        return;
    }
    /* An operator who confirms the ineligibility takes the drain over from the node. */
    if (nm_streq(node->scheduling_eligibility, in->eligibility) &&
        !node_can_end_drain(node)) {
        endpoint_reply(call);
        return;
    }
    req = NM_NEW(call->arena, nm_node_update_eligibility_request);
    req->node_id = ch->id = nm_arena_str(call->arena, in->node_id);
    req->eligibility = nm_arena_str(call->arena, in->eligibility);
    req->updated_at = endpoint_now(call) / NM_SECOND;
    req->node_event =
        node_event_new(call, "Cluster",
                       eligible ? "Node marked as eligible for scheduling"
                                : "Node marked as ineligible for scheduling");
    ch->evals =
        eligible && nm_state_is(node->scheduling_eligibility, NM_SCHEDULING_INELIGIBLE);
    ch->eval_ids = &response->eval_ids;
    ch->eval_create_index = &response->eval_create_index;
    endpoint_propose(call, FSM_node_eligibility, req, eligibility_on_applied);
}

void rpc_node_drain_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_node_update_drain, node_update_drain },
        { RPC_node_update_eligibility, node_update_eligibility },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}
