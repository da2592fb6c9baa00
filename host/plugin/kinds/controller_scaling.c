/* SPDX-License-Identifier: Apache-2.0 */
/* The worker's side of the services for an autoscaler (nomad/autoscaler.h). */
#include "hcl/hcl.h"
#include "plugin/kinds/controller_worker.h"
#include "plugin/kinds/request.h"

struct parsed_policy {
    struct nomad_scale_policy shared;
    struct nm_arena *arena; /* also contains this struct */
};

static int scaling_parse_policy(const char *json, struct nomad_scale_policy **ret)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_arena_freep) struct nm_arena *scratch = nm_arena_new();
    struct parsed_policy *policy = NM_GET(arena, struct parsed_policy);
    struct nm_error error = { 0 };
    struct nm_value *value;

    if (nm_value_from_json(scratch, json, strlen(json), &value, &error) < 0 ||
        hcl_scaling_policy_read(value, arena, &policy->shared, &error) < 0)
        return reason_set(-EINVAL, error.what);
    policy->shared.memory_bytes = nm_arena_size(arena);
    policy->arena = nm_take(&arena);
    *ret = &policy->shared;
    return 0;
}

static void scaling_free_policy(struct nomad_scale_policy *policy)
{
    if (policy)
        nm_arena_free(NM_CONTAINER(policy, struct parsed_policy, shared)->arena);
}

static int scaling_call_agent(const struct nomad_session *shared,
                              const struct controller_scaling *message,
                              const struct nomad_schema *schema, struct nm_arena *arena,
                              void *ret)
{
    const struct worker_session *session = (const void *)shared;

    return worker_call_agent(session->worker, PW_X_SCALING, &controller_scaling_schema,
                             message, schema, arena, ret);
}

static int scaling_list_groups(
    const struct nomad_session *session, const struct nomad_scale_group *group,
    void (*item)(void *ref, const struct nomad_scale_group *group), void *ref)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nomad_scale_group names = *group;
    const struct controller_scaling message = { .verb = PW_SCALING_LIST_GROUPS,
                                                .group = &names };
    struct controller_load *load;
    int code =
        scaling_call_agent(session, &message, &controller_load_schema, arena, &load);

    if (code < 0)
        return code;
    message_set_sizes(&controller_load_schema, load);
    for (uint32_t i = 0; i < load->groups.n; i++)
        item(ref, load->groups.v[i]);
    return 0;
}

static int scaling_list_nodes(const struct nomad_session *session,
                              void (*item)(void *ref, const struct nomad_node_load *node),
                              void *ref)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct controller_scaling message = { .verb = PW_SCALING_LIST_NODES };
    struct controller_load *load;
    int code =
        scaling_call_agent(session, &message, &controller_load_schema, arena, &load);

    if (code < 0)
        return code;
    message_set_sizes(&controller_load_schema, load);
    for (uint32_t i = 0; i < load->nodes.n; i++)
        item(ref, load->nodes.v[i]);
    return 0;
}

/* Asks a scaling plugin if `group` is NULL. */
static int scaling_measure_group(const struct nomad_session *session,
                                 const struct nomad_scale_group *group,
                                 const struct nomad_measure *request)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nomad_measure query = { 0 };
    struct controller_scaling message = { .verb = PW_SCALING_MEASURE, .measure = &query };
    struct scaling_series *series;
    int code;

    memcpy(&query, request, NM_MIN(request->size, sizeof query));
    query.size = sizeof query;
    if (group) {
        message.verb = PW_SCALING_MEASURE_GROUP;
        message.group = nm_arena_mem(arena, group, sizeof *group);
    }
    code = scaling_call_agent(session, &message, &scaling_series_schema, arena, &series);
    for (uint32_t i = 0; code == 0 && i < series->samples.n; i++) {
        const struct scaling_sample *sample = series->samples.v[i];

        request->sample(request->ref, sample->at_ns, sample->value);
    }
    return code;
}

static int scaling_measure(const struct nomad_session *session,
                           const struct nomad_measure *request)
{
    return scaling_measure_group(session, NULL, request);
}

static int scaling_decide(const struct nomad_session *session,
                          struct nomad_decide *decision)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct scaling_input input = {
        decision->strategy, decision->config, decision->count, { 0 }
    };
    const struct controller_scaling message = { .verb = PW_SCALING_DECIDE,
                                                .input = &input };
    struct scaling_decision *response;
    int code;

    for (uint32_t i = 0; i < decision->n; i++) {
        const struct scaling_sample sample = { decision->at_ns[i], decision->values[i] };

        nm_list_push(arena, &input.samples, nm_arena_mem(arena, &sample, sizeof sample));
    }
    code =
        scaling_call_agent(session, &message, &scaling_decision_schema, arena, &response);
    if (code < 0)
        return code;
    decision->new_count = response->new_count;
    snprintf(decision->reason, sizeof decision->reason, "%s", nm_s(response->reason));
    return 0;
}

static int scaling_get_status(const struct nomad_session *session, const char *target,
                              const nomad_map *config, struct nomad_scale_status *ret)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct scaling_change change = { .target = target, .config = *config };
    const struct controller_scaling message = { .verb = PW_SCALING_STATUS,
                                                .change = &change };
    struct nomad_scale_status *status;
    int code =
        scaling_call_agent(session, &message, &nomad_scale_status_schema, arena, &status);

    if (code < 0)
        return code;
    ret->count = status->count;
    ret->ready = status->ready;
    ret->last_ns = status->last_ns;
    return 0;
}

static int scaling_scale(const struct nomad_session *session,
                         const struct nomad_scale *request)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct scaling_change change = {
        request->target, request->config, request->count, request->new_count, { 0 }
    };
    const struct controller_scaling message = { .verb = PW_SCALING_SCALE,
                                                .change = &change };
    struct list_builder nodes = { arena, &change.nodes };

    for (size_t i = 0; i < request->nodes_n; i++)
        list_builder_add(&nodes, &nomad_scale_node_schema,
                         (const char *)request->nodes + i * request->nodes->size);
    return scaling_call_agent(session, &message, NULL, NULL, NULL);
}

const struct nomad_scaling_services controller_scaling_services = {
    .size = sizeof controller_scaling_services,
    .policy_parse = scaling_parse_policy,
    .policy_free = scaling_free_policy,
    .list_groups = scaling_list_groups,
    .list_nodes = scaling_list_nodes,
    .measure_group = scaling_measure_group,
    .measure = scaling_measure,
    .decide = scaling_decide,
    .status = scaling_get_status,
    .scale = scaling_scale,
};
