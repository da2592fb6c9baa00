/* SPDX-License-Identifier: Apache-2.0 */
/* Checks whether the plan of an evaluation that was paused is still valid in the current
 * state. Nomad's plan applier checks every plan; here only evaluations with pauses can
 * miss changes.
 *
 * A plan is stale if the job or its deployment has changed, or if it places new
 * allocations on a node that was deleted, is not ready, or is full. Allocations of the
 * job that ended in the meantime do not matter: they have an evaluation of their own,
 * which runs next. */
#include "sched/ctx.h"
#include "sched/node/devices.h"
#include "sched/node/select.h"
#include "sched/quota.h"

static const struct nm_deployment *
job_latest_deployment(const struct sched_context *context)
{
    return store_latest_deployment(context->st, context->eval->namespace,
                                   context->eval->job_id);
}

/* Returns the latest index of the tables about volumes and their claims, or 0 if the job
 * uses no volumes. */
static uint64_t volumes_index(const struct sched_context *context)
{
    static const enum store_table tables[] = { STORE_HOST_VOLUMES, STORE_VOLUME_CLAIMS,
                                               STORE_CSI_VOLUMES, STORE_CSI_PLUGINS };
    uint64_t n = 0;
    bool any = false;

    for (uint32_t i = 0; context->job && i < context->job->task_groups.n; i++)
        any |= NM_AT(nm_task_group, context->job->task_groups, i)->volumes.n > 0;
    for (size_t i = 0; any && i < NM_COUNT(tables); i++)
        n = NM_MAX(n, store_index(context->st, tables[i]));
    return n;
}

void stale_record_basis(struct sched_context *context)
{
    const struct nm_deployment *deployment = job_latest_deployment(context);

    assert(context->frozen);
    context->basis.deployment =
        nm_arena_str(context->arena, deployment ? deployment->id : "");
    context->basis.status =
        nm_arena_str(context->arena, deployment ? deployment->status : "");
    context->basis.volumes = volumes_index(context);
}

const char *stale_check_job(const struct sched_context *context, const struct store *st)
{
    const struct nm_job *now = ctx_find_job(context, st);

    if (!now != !context->job)
        return now ? "the job was registered during scheduling"
                   : "the job was removed during scheduling";
    if (now && (now->create_index != context->job->create_index ||
                now->job_modify_index != context->job->job_modify_index ||
                now->version != context->job->version || now->stop != context->job->stop))
        return "the job has changed";
    return NULL;
}

static const char *stale_check_basis(const struct sched_context *context)
{
    const struct nm_deployment *deployment = job_latest_deployment(context);
    const char *reason = stale_check_job(context, context->st);

    if (reason)
        return reason;
    if (!nm_streq(deployment ? deployment->id : "", context->basis.deployment) ||
        !nm_streq(deployment ? deployment->status : "", context->basis.status))
        return "the deployment has changed";
    return volumes_index(context) != context->basis.volumes ? "volumes have changed"
                                                            : NULL;
}

/* ---- nodes ------------------------------------------------------------------------- */
static bool lists_new_alloc(const struct sched_context *context, const nm_list *l)
{
    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_alloc *alloc = l->v[i];

        if (!alloc->create_index || !store_alloc_record(context->st, alloc->id))
            return true;
    }
    return false;
}

/* Returns the kind of resource ("ports", "cores" or "devices") that two allocations on
 * the node use at the same time, or NULL. Each port, core and device must belong to only
 * one allocation. */
static const char *node_find_conflict(const struct view_node *node)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct node_devices devices;
    struct resources_cores cores = { 0 };
    struct node_ports ports;

    if (node->ports_error)
        return "ports";
    ports_init_from(&ports, &node->ports, arena);
    devices_init(&devices, NULL, node->node, arena);
    for (uint32_t i = 0; i < node->n; i++) {
        const struct nm_allocated_resources *resources;

        if (!node->allocs[i]->is_exclusive)
            continue;
        resources = store_alloc_open(node->allocs[i])->allocated_resources;
        if (!ports_add_resources(&ports, resources))
            return "ports";
        if (!res_alloc_cores(resources, &cores))
            return "cores";
        devices_add(&devices, resources);
    }
    return devices_are_distinct(&devices) ? NULL : "devices";
}

/* Returns true if one of the planned allocations reserves ports, devices or cores. */
static bool list_has_exclusive(const struct sched_context *context, const nm_list *l)
{
    for (uint32_t i = 0; i < l->n; i++) {
        const struct store_alloc *row =
            view_find_alloc(context->v, NM_AT(nm_alloc, *l, i)->id);

        if (!row || row->is_exclusive)
            return true;
    }
    return false;
}

enum port_scope { SAME_ADDRESS, ANY_ADDRESS };

/* Returns true if a new allocation has a port that another namespace does not share. */
static bool list_has_foreign_port(const struct sched_context *context,
                                  const struct view_node *node, const nm_list *planned,
                                  enum port_scope scope)
{
    for (uint32_t i = 0; i < planned->n; i++) {
        const struct nm_alloc *alloc = planned->v[i];
        const struct nm_allocated_resources *resources = alloc->allocated_resources;
        const char *ns = alloc->namespace;
        const struct nm_task_group *group;

        if (alloc->create_index || !resources)
            continue;
        group = sched_group(alloc->job ? alloc->job : context->job, alloc->task_group);
        if (scope == ANY_ADDRESS && offer_has_foreign_number(node, ns, group, resources))
            return true;
        if (scope == SAME_ADDRESS &&
            offer_check_shared_ports(node, ns, group, resources, context->arena))
            return true;
    }
    return false;
}

static const char *stale_check_node(const struct sched_context *context,
                                    const char *node_id, const nm_list *planned)
{
    uint32_t slot = view_find_slot(context->v, node_id);
    const struct view_node *node = slot == VIEW_NONE ? NULL : &context->v->node[slot];
    const struct resource_amounts none = { 0 };
    uint32_t hidden;
    const char *reason;

    if (!node || !node->node)
        return "does not exist";
    if (!context->v->ready[slot])
        return "is not ready for placements";
    if (node->node->node_max_allocs > 0 &&
        (int64_t)node->n - node->n_stopping > node->node->node_max_allocs)
        return "has reached its limit of allocations (node_max_allocs)";
    hidden =
        view_hide_stopping(context->v, slot); /* they overlap with their successors */
    reason = view_exhausted_dimension(context->v, slot, &none);
    if (!reason && (node->ports_error || list_has_exclusive(context, planned)))
        reason = node_find_conflict(node);
    if (!reason && list_has_exclusive(context, planned) &&
        list_has_foreign_port(context, node, planned, ANY_ADDRESS))
        reason = "ports";
    view_show_allocs(context->v, slot, hidden);
    if (!reason && list_has_foreign_port(context, node, planned, SAME_ADDRESS))
        reason = "ports";
    return reason ? nm_arena_printf(context->arena, "has no more %s", reason) : NULL;
}

const char *stale_check_plan(struct sched_context *context, const struct nm_plan *plan)
{
    const nm_dict_list *nodes = plan ? &plan->node_allocation : NULL;
    const char *reason = stale_check_basis(context);

    assert(context->st ==
           context->sched->store); /* the current state, not the frozen one */
    for (uint32_t i = 0;
         !reason && nodes && context->sched->touched_nodes && i < nodes->n; i++) {
        if (!nm_map_get(context->sched->touched_nodes, nodes->k[i]) ||
            !lists_new_alloc(context, &nodes->v[i]))
            continue;
        reason = stale_check_node(context, nodes->k[i], &nodes->v[i]);
        if (reason)
            reason = nm_arena_printf(context->arena, "node %s %s", nodes->k[i], reason);
    }
    if (!reason && plan && context->quota && quota_is_exceeded(context))
        reason = "the quota of the job's namespace is used up";
    return reason;
}
