/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the unanswered calls of each node, and so its part of the server's queues.
 *
 * A call counts until the method answers it, even if its connection has closed. Each
 * method has its own count, so that calls which jobs cause cannot block the heartbeats or
 * reports of their node. */
#include "endpoints/node_load.h"

#include "endpoints/list_budget.h"

/* A call is refused if the earlier calls have reached one of these values. */
struct load_limit {
    unsigned calls;
    uint64_t bytes;
};

/* A client can have a call for each of its allocations. */
static const struct load_limit load_limit_default = { 4096, 32u << 20 };

static const struct load_limit load_limits[RPC_METHODS_N] = {
    /* A client sends one at a time, and each can create evaluations for all its jobs. */
    [RPC_node_update_status] = { 64, 1u << 20 },
    [RPC_node_update_drain] = { 64, 8u << 20 },
    /* A few bytes cost a signature. */
    [RPC_alloc_sign_identities] = { 4096, 1u << 20 },
};

struct node_load {
    char *key; /* in methods.node_loads */
    unsigned calls;
    uint64_t bytes;
};

static struct node_load *node_load_get(struct srv_call *call, const char *owner)
{
    _cleanup_free_ char *key = nm_asprintf("%s %s", call->rpc->method->name, owner);
    struct nm_map *loads = srv_methods(call->s)->node_loads;
    struct node_load *load = nm_map_get(loads, key);

    if (!load) {
        load = nm_alloc(sizeof *load);
        load->key = nm_take(&key);
        nm_map_put(loads, load->key, load);
    }
    return load;
}

int node_load_add_call(struct srv_call *call, const char *owner, struct nm_error *reterr)
{
    const struct rpc_method *method = call->rpc->method;
    const struct load_limit *limit = &load_limits[method->id];
    struct node_load *load;

    if (call->load)
        return 0;
    if (!limit->calls)
        limit = &load_limit_default;
    load = node_load_get(call, owner);
    if (load->calls >= limit->calls || load->bytes >= limit->bytes)
        return nm_fail_http(reterr, 429,
                            "this node has too many unanswered calls of %s; try again",
                            method->name);
    call->load = load;
    call->load_bytes = list_budget_measure(method->req, call->req);
    load->calls++;
    load->bytes += call->load_bytes;
    return 0;
}

unsigned node_load_count_calls(const struct srv_call *call)
{
    return call->load->calls;
}

void node_load_remove_call(struct srv_call *call)
{
    struct node_load *load = nm_take(&call->load);

    if (!load)
        return;
    load->bytes -= call->load_bytes;
    if (--load->calls)
        return;
    nm_map_del(srv_methods(call->s)->node_loads, load->key);
    free(load->key);
    free(load);
}
