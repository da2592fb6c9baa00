/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the unanswered calls of each node, the rate of its calls, and the evaluations
 * that they create.
 *
 * A call counts until the method answers it, even if its connection has closed. Each
 * method has its own count, so that calls which jobs cause cannot block the heartbeats or
 * reports of their node.
 *
 * Each evaluation adds to a debt, which is a time and decreases with the clock. A change
 * of a node is never refused for its debt, because it can be a heartbeat. Its evaluations
 * wait instead, and then cover all changes so far. If the leader is lost meanwhile, the
 * next one creates them (server/evaluation/missed.c). */
#include "endpoints/node_load.h"

#include "endpoints/list_budget.h"

#define PERIOD_NS (5 * NM_SECOND)
#define SWEPT_PER_NEW 3 /* entries that are examined before one is added */
#define DEBT_MAX_NS (20 * NM_MINUTE)
#define REPORT_EVAL_COST_NS (200 * NM_MILLISECOND)
#define CHANGE_EVAL_COST_NS NM_SECOND
#define CHANGE_COST_MAX_NS NM_MINUTE /* also the longest wait of its evaluations */

/* A call is refused if the earlier calls have reached one of these values. */
struct load_limit {
    unsigned calls;
    uint64_t bytes;
    unsigned calls_per_period;
};

/* A client can have a call for each of its allocations. */
static const struct load_limit load_limit_default = { 4096, 32u << 20, 10000 };

static const struct load_limit load_limits[RPC_METHODS_N] = {
    /* A client sends one at a time, and each can create evaluations for all its jobs. */
    [RPC_node_update_status] = { 64, 1u << 20, 200 },
    [RPC_node_update_drain] = { 64, 8u << 20, 200 },
    [RPC_node_register] = { 4096, 32u << 20, 200 },
    /* A few bytes cost a signature. */
    [RPC_alloc_sign_identities] = { 4096, 1u << 20, 10000 },
};

struct node_load {
    char *key; /* in methods.node_loads */
    unsigned calls;
    uint64_t bytes;
    int64_t period; /* of the last call */
    unsigned calls_in_period;
    int64_t debt_end_ns; /* monotonic time at which the debt is zero */
    struct server *server;
    struct nm_timer postponed; /* armed while evaluations for changes wait */
};

/* The creation of evaluations for a change of a node. It counts as a call of `load`. */
struct change_evals {
    struct node_load *load;
    struct endpoint_call *call; /* NULL if the evaluations were postponed */
    node_evals_done *done;
};

static int64_t node_load_get_debt_ns(const struct node_load *load)
{
    int64_t debt_ns = load->debt_end_ns - env_mono(server_env(load->server));

    return NM_MAX(debt_ns, 0);
}

static void node_load_add_debt(struct node_load *load, int64_t cost_ns)
{
    load->debt_end_ns =
        env_mono(server_env(load->server)) + node_load_get_debt_ns(load) + cost_ns;
}

static void node_load_free(struct node_load *load)
{
    env_timer_cancel(server_env(load->server), &load->postponed);
    free(load->key);
    free(load);
}

/* Frees the first entries if they limit nothing, and otherwise moves them to the end.
 * Each node has an entry for its blocking query, so visiting all of them takes long. */
static void node_loads_sweep(struct endpoints_methods *methods)
{
    for (int i = 0; i < SWEPT_PER_NEW; i++) {
        struct nm_map_iter first = { 0 };
        struct node_load *load;

        if (!nm_map_next(methods->node_loads, &first))
            return;
        load = first.val;
        nm_map_del(methods->node_loads, load->key);
        if (load->calls || load->period == methods->node_load_period ||
            load->postponed.armed || node_load_get_debt_ns(load))
            nm_map_put(methods->node_loads, load->key, load);
        else
            node_load_free(load);
    }
}

void node_loads_free(struct endpoints_methods *methods)
{
    for (struct nm_map_iter entry = { 0 }; nm_map_next(methods->node_loads, &entry);) {
        struct node_load *load = entry.val;

        if (!load->calls)
            node_load_free(load);
    }
    nm_map_free(methods->node_loads);
}

static struct node_load *node_load_get(struct endpoint_call *call, const char *subject,
                                       const char *owner)
{
    _cleanup_free_ char *key = nm_asprintf("%s %s", subject, owner);
    struct nm_map *loads = endpoint_methods(call->server)->node_loads;
    struct node_load *load = nm_map_get(loads, key);

    if (!load) {
        node_loads_sweep(endpoint_methods(call->server));
        load = nm_alloc(sizeof *load);
        load->server = call->server;
        load->key = nm_take(&key);
        nm_map_put(loads, load->key, load);
    }
    return load;
}

int node_load_add_call(struct endpoint_call *call, const char *owner,
                       struct nm_error *reterr)
{
    const struct rpc_method *method = call->rpc->method;
    const struct load_limit *limit = &load_limits[method->id];
    struct endpoints_methods *methods = endpoint_methods(call->server);
    int64_t period = endpoint_now(call) / PERIOD_NS;
    struct node_load *load;

    if (call->load)
        return 0;
    if (!limit->calls)
        limit = &load_limit_default;
    methods->node_load_period = period;
    load = node_load_get(call, method->name, owner);
    if (load->period != period)
        load->calls_in_period = 0;
    load->period = period;
    /* The rate of a machine is not limited: many new nodes can share its certificate. */
    if (load->calls_in_period >= limit->calls_per_period &&
        store_node(endpoint_store(call), owner))
        return nm_fail_http(reterr, 429, "this node calls %s too often; try again",
                            method->name);
    if (load->calls >= limit->calls || load->bytes >= limit->bytes)
        return nm_fail_http(reterr, 429,
                            "this node has too many unanswered calls of %s; try again",
                            method->name);
    call->load = load;
    call->load_bytes = list_budget_measure(method->req, call->req);
    load->calls++;
    load->calls_in_period++;
    load->bytes += call->load_bytes;
    return 0;
}

unsigned node_load_count_calls(const struct endpoint_call *call)
{
    return call->load->calls;
}

void node_load_remove_call(struct endpoint_call *call)
{
    struct node_load *load = nm_take(&call->load);

    if (!load)
        return;
    load->bytes -= call->load_bytes;
    load->calls--;
}

/* ---- evaluations ------------------------------------------------------------------- */

void node_load_charge_evals(struct endpoint_call *call, unsigned count)
{
    if (call->load)
        node_load_add_debt(call->load, count * REPORT_EVAL_COST_NS);
}

int node_load_check_evals(const struct endpoint_call *call, struct nm_error *reterr)
{
    if (!call->load || node_load_get_debt_ns(call->load) <= DEBT_MAX_NS)
        return 0;
    return nm_fail_http(reterr, 429,
                        "this node has caused too many evaluations with %s; try again",
                        call->rpc->method->name);
}

static void change_evals_resume(void *arg);

static void change_evals_postpone(struct node_load *load, int64_t wait_ns)
{
    if (!load->postponed.armed)
        env_timer(server_env(load->server), &load->postponed, wait_ns,
                  change_evals_resume, load);
}

static void change_evals_on_made(void *arg, const struct nm_error *error, uint64_t index,
                                 const nomad_strings *ids)
{
    _cleanup_free_ struct change_evals *change = arg;
    int64_t refund_ns = CHANGE_COST_MAX_NS - ids->n * CHANGE_EVAL_COST_NS;

    change->load->calls--;
    change->load->debt_end_ns -= NM_MAX(refund_ns, 0);
    if (change->call)
        change->done(change->call, error, index, ids);
    else if (error)
        change_evals_postpone(change->load, CHANGE_COST_MAX_NS);
}

/* Charges the highest cost in advance, so that concurrent calls cannot overdraw. */
static void change_evals_start(struct change_evals change, const struct nm_node *node,
                               uint64_t index)
{
    struct change_evals *copy = nm_alloc(sizeof *copy);

    *copy = change;
    change.load->calls++;
    node_load_add_debt(change.load, CHANGE_COST_MAX_NS);
    node_make_evals(change.load->server, node, "node-update", index, change_evals_on_made,
                    copy);
}

static void change_evals_resume(void *arg)
{
    struct node_load *load = arg;
    const char *node_id = strchr(load->key, ' ') + 1;
    const struct nm_node *node = store_node(server_store(load->server), node_id);

    if (node && server_is_ready(load->server))
        change_evals_start((struct change_evals){ .load = load }, node,
                           node->modify_index);
}

static void change_evals_report_none(void *arg)
{
    const struct change_evals *change = arg;

    change->done(change->call, NULL, 0, &(nomad_strings){ 0 });
}

void node_load_make_evals(struct endpoint_call *call, const struct nm_node *node,
                          uint64_t index, node_evals_done *done)
{
    struct change_evals *change = NM_GET(call->arena, struct change_evals);
    int64_t wait_ns;

    if (!call->load) { /* The caller is an operator. */
        node_make_evals(call->server, node, "node-update", index, done, call);
        return;
    }
    *change =
        (struct change_evals){ node_load_get(call, "changes", node->id), call, done };
    wait_ns = node_load_get_debt_ns(change->load) - DEBT_MAX_NS;
    if (wait_ns <= 0 && !change->load->postponed.armed) {
        change_evals_start(*change, node, index);
        return;
    }
    change_evals_postpone(change->load, wait_ns);
    env_timer(server_env(call->server), &call->timer, 0, change_evals_report_none,
              change);
}
