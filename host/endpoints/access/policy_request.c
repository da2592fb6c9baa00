/* SPDX-License-Identifier: Apache-2.0 */
/* Asks the operator's plugins about the requests of policy.tbl.h, before the method runs.
 *
 * A call has one question for each of its effects, even if another method is the usual
 * way to this effect. Where the method ignores or completes a member of the request, the
 * question shows the value that takes effect. */
#include "endpoints/access/policy.h"

#define BEFORE_BYTES_MAX (4u << 20)

struct policy_effect {
    enum rpc_method_id method;
    void *request; /* a copy, of the type that this method has */
    /* The stored object that changes. Both are NULL if it does not exist. */
    const struct nm_job *job;
    const struct nm_node *node;
    const char *namespace; /* "" for a node */
};

struct policy_effects {
    struct endpoint_call *call;
    nm_list list;  /* struct policy_effect */
    uint32_t next; /* index of the first effect without a question */
};

static const char *policy_get_operation(enum rpc_method_id id)
{
    static const struct {
        enum rpc_method_id id;
        const char *operation;
    } all[] = {
#define P(method, operation) { RPC_##method, operation },
#include "endpoints/access/policy.tbl.h"
#undef P
    };

    for (size_t i = 0; i < NM_COUNT(all); i++)
        if (all[i].id == id)
            return all[i].operation;
    return NULL;
}

/* ---- the effects of a call --------------------------------------------------------- */
static void effects_add(struct policy_effects *effects, struct policy_effect effect)
{
    struct endpoint_call *call = effects->call;
    const struct endpoints_policy *plugins = &endpoint_methods(call->server)->policy;

    if (!plugins->applies(policy_get_operation(effect.method), plugins->arg))
        return;
    endpoint_keep(call, effect.job);
    endpoint_keep(call, effect.node);
    nm_list_push(call->arena, &effects->list,
                 nm_arena_mem(call->arena, &effect, sizeof effect));
}

static void effects_add_for_job(struct policy_effects *effects, enum rpc_method_id method,
                                void *request, const char *job_id)
{
    struct policy_effect effect = { .method = method,
                                    .request = request,
                                    .namespace = endpoint_ns(effects->call) };

    effect.job = store_job(endpoint_store(effects->call), effect.namespace, job_id);
    effects_add(effects, effect);
}

static void effects_add_for_node(struct policy_effects *effects,
                                 enum rpc_method_id method, void *request,
                                 const char *node_id)
{
    struct policy_effect effect = { .method = method,
                                    .request = request,
                                    .namespace = "" };

    effect.node = store_node(endpoint_store(effects->call), node_id);
    effects_add(effects, effect);
}

/* Adds a deregistration if this new version (or NULL) stops its job. */
static void effects_add_stop(struct policy_effects *effects, const struct nm_job *version)
{
    struct endpoint_call *call = effects->call;
    struct nm_job_deregister_request *request;
    const struct nm_job *stored;

    if (!version || !version->stop)
        return;
    stored = store_job(endpoint_store(call), endpoint_ns(call), version->id);
    if (!stored || stored->stop)
        return;
    request = NM_NEW(call->arena, nm_job_deregister_request);
    request->job_id = stored->id;
    effects_add_for_job(effects, RPC_job_deregister, request, stored->id);
}

static void effects_add_revert(struct policy_effects *effects,
                               struct nm_job_revert_request *request)
{
    struct endpoint_call *call = effects->call;
    const struct nm_job *version;

    if (nm_empty(request->tagged_version))
        version = store_job_version(endpoint_store(call), endpoint_ns(call),
                                    request->job_id, request->job_version);
    else
        version = job_find_tagged_version(call, request->job_id, request->tagged_version);
    if (version)
        request->job_version = version->version;
    request->consul_token = request->vault_token = "";
    effects_add_for_job(effects, RPC_job_revert, request, request->job_id);
    effects_add_stop(effects, version);
}

static void effects_add_scale(struct policy_effects *effects,
                              struct nm_job_scale_request *request)
{
    const char *group = nm_s(nm_map_value(&request->target, "Group"));
    struct nm_arena *arena = effects->call->arena;

    request->target = (nomad_map){ 0 };
    nm_map_set(arena, &request->target, "Group", group);
    nm_map_set(arena, &request->target, "Job", request->job_id);
    nm_map_set(arena, &request->target, "Namespace", endpoint_ns(effects->call));
    effects_add_for_job(effects, RPC_job_scale, request, request->job_id);
}

static void effects_add_drain(struct policy_effects *effects,
                              struct nm_node_update_drain_request *request)
{
    struct nm_node_update_eligibility_request *change;

    request->accessor_id = "";
    effects_add_for_node(effects, RPC_node_update_drain, request, request->node_id);
    /* A node that shuts down has no token with which a rule could allow this. */
    if (effects->call->caller.node ||
        (!request->drain_strategy && !request->mark_eligible))
        return;
    change = NM_NEW(effects->call->arena, nm_node_update_eligibility_request);
    change->node_id = request->node_id;
    change->eligibility = nm_state_text(request->drain_strategy ? NM_SCHEDULING_INELIGIBLE
                                                                : NM_SCHEDULING_ELIGIBLE);
    effects_add_for_node(effects, RPC_node_update_eligibility, change, change->node_id);
}

/* Adds the other nodes that the ban of this machine purges. */
static void effects_add_ban(struct policy_effects *effects,
                            const struct nm_node_deregister_request *request,
                            const char *machine_id)
{
    struct store_iter nodes = store_scan(
        endpoint_store(effects->call), STORE_NODES_BY_MACHINE, 1, machine_id, NULL, NULL);
    const struct nm_node *node;

    while ((node = store_next(&nodes)) != NULL) {
        struct nm_node_deregister_request *purge;

        if (nm_streq(node->id, request->node_id))
            continue;
        purge = NM_SHALLOW(effects->call->arena, nm_node_deregister_request, request);
        purge->node_id = node->id;
        effects_add_for_node(effects, RPC_node_deregister, purge, node->id);
    }
}

static void effects_add_purge(struct policy_effects *effects,
                              struct nm_node_deregister_request *request)
{
    const struct nm_node *node =
        store_node(endpoint_store(effects->call), request->node_id);

    effects_add_for_node(effects, RPC_node_deregister, request, request->node_id);
    if (!request->ban || !node || nm_empty(node->machine_id))
        return;
    effects_add_ban(effects, request, node->machine_id);
    for (uint32_t i = 0; i < node->former_machine_ids.n; i++)
        effects_add_ban(effects, request, node->former_machine_ids.v[i]);
}

static void effects_find(struct policy_effects *effects)
{
    const struct rpc_method *method = effects->call->rpc->method;
    const struct nm_job_register_request *registration = effects->call->req;
    const struct nm_job_deregister_request *stop = effects->call->req;
    const struct nm_job_dispatch_request *dispatch = effects->call->req;
    const struct nm_node_update_eligibility_request *change = effects->call->req;
    void *copy;

    if (method->req == &nm_job_register_request_schema)
        effects_add_stop(effects, registration->job);
    if (!policy_get_operation(method->id))
        return;
    copy = nm_shallow_(method->req, effects->call->req, effects->call->arena);
    switch (method->id) {
    case RPC_job_dispatch:
        effects_add_for_job(effects, method->id, copy, dispatch->job_id);
        break;
    case RPC_job_deregister:
        effects_add_for_job(effects, method->id, copy, stop->job_id);
        break;
    case RPC_job_scale:
        effects_add_scale(effects, copy);
        break;
    case RPC_job_revert:
        effects_add_revert(effects, copy);
        break;
    case RPC_node_update_eligibility:
        effects_add_for_node(effects, method->id, copy, change->node_id);
        break;
    case RPC_node_update_drain:
        effects_add_drain(effects, copy);
        break;
    default:
        assert(method->id == RPC_node_deregister);
        effects_add_purge(effects, copy);
    }
}

/* ---- questions --------------------------------------------------------------------- */
static void effects_on_verdict(const struct policy_verdict *verdict, void *arg);

/* Returns the JSON of a job without its parts. A team chooses the size of its job, and
 * must not make the question about its stop too large for a plugin. */
static const char *job_encode_summary(struct nm_arena *arena, const struct nm_job *job)
{
    struct nm_job *summary = NM_NEW(arena, nm_job);

    summary->id = job->id;
    summary->namespace = job->namespace;
    summary->type = job->type;
    summary->priority = job->priority;
    summary->node_pool = job->node_pool;
    summary->version = job->version;
    return policy_encode_object(arena, &nm_job_schema, summary);
}

static void effects_on_encoded(const char *unused, const char *before, void *arg)
{
    struct policy_effects *effects = arg;
    const struct policy_effect *effect = effects->list.v[effects->next++];
    const struct nomad_schema *schema = rpc_method(effect->method)->req;
    struct nm_write_options *options = (void *)(uintptr_t)rpc_request_get_options(
        schema, effect->request, &nm_write_options_schema);
    struct endpoint_call *call = effects->call;
    struct policy_question question = {
        .operation = policy_get_operation(effect->method),
        .namespace = effect->namespace,
        .before = before,
        .remote = call->rpc->peer.origin,
    };

    (void)unused;
    if (effect->job && strlen(before) > BEFORE_BYTES_MAX)
        question.before = job_encode_summary(call->arena, effect->job);
    options->auth_token = "";
    options->namespace = effect->namespace;
    options->region = server_region(call->server);
    question.object = policy_encode_object(call->arena, schema, effect->request);
    policy_ask(call, &question, policy_view_token(call, call->caller.token),
               effects_on_verdict, effects);
}

static void effects_ask_next(struct policy_effects *effects)
{
    const struct policy_effect *effect = effects->list.v[effects->next];
    struct endpoint_call *call = effects->call;
    struct nm_node *node;

    if (!effect->node) {
        policy_encode_pair(call, &nm_job_schema, NULL, endpoint_keep(call, effect->job),
                           effects_on_encoded, effects);
        return;
    }
    node = NM_SHALLOW(call->arena, nm_node, effect->node);
    node->secret_id = "";
    node->drain = node->drain_strategy != NULL;
    policy_encode_pair(call, &nm_node_schema, NULL, node, effects_on_encoded, effects);
}

static void effects_on_verdict(const struct policy_verdict *verdict, void *arg)
{
    struct policy_effects *effects = arg;
    struct endpoint_call *call = effects->call;
    bool override = policy_is_overridden(call, endpoint_ns(call));
    struct nm_error error = { 0 };

    if (policy_check_verdict(call->arena, verdict, override, &call->warnings, &error) <
            0 ||
        policy_refuse_patches(verdict, &error) < 0)
        endpoint_fail(call, &error);
    else if (effects->next < effects->list.n)
        effects_ask_next(effects);
    else
        call->retry(call);
}

bool policy_request_verdict(struct endpoint_call *call, void (*go_on)(void *arg))
{
    struct policy_effects effects = { .call = call };

    if (call->was_asked || !endpoint_methods(call->server)->policy.decide)
        return false;
    effects_find(&effects);
    if (!effects.list.n)
        return false;
    call->was_asked = true;
    call->retry = go_on;
    effects_ask_next(nm_arena_mem(call->arena, &effects, sizeof effects));
    return true;
}
