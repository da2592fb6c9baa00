/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which instances of a service are settled (settled.h). An instance consists of
 * all allocations with the same name. It is settled if one of them runs undisturbed, and
 * no later decision can concern the others. */
#include "sched/reconcile/reconcile.h"
#include "sched/reschedule.h"

enum settled_kind reconciler_classify_settled(const struct reconciler *reconciler,
                                              const struct nm_task_group *tg,
                                              const struct nm_alloc *alloc)
{
    const struct nm_desired_transition *transition = alloc->desired_transition;
    bool is_deployed = reconciler->deployment &&
                       nm_streq(alloc->deployment_id, reconciler->deployment->id);

    if (!alloc->job || nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN) ||
        (alloc->deployment_status && alloc->deployment_status->canary) ||
        (transition && (transition->migrate || transition->force_reschedule)))
        return SETTLED_NONE;
    if (alloc->job->version != reconciler->job->version) {
        if (is_deployed || !task_group_uses_deployments(tg) ||
            !sched_alloc_is_healthy_now(alloc) ||
            !update_is_destructive(reconciler->context, alloc->job, tg))
            return SETTLED_NONE;
        return SETTLED_OUTDATED;
    }
    if (alloc->job->job_modify_index != reconciler->job->job_modify_index)
        return SETTLED_NONE;
    if (!is_deployed)
        return SETTLED_CURRENT;
    if (reconciler->context->system && alloc_get_health(alloc) == ALLOC_HEALTH_UNKNOWN)
        return alloc->create_index >= reconciler->deployment->create_index
                   ? SETTLED_STARTING
                   : SETTLED_NONE;
    return alloc_get_health(alloc) == ALLOC_HEALTHY && !alloc_uses_update_slot(alloc)
               ? SETTLED_DEPLOYED
               : SETTLED_NONE;
}

/* Returns true if the allocation has ended, and will never need a replacement. */
static bool alloc_is_history(const struct group_alloc *item)
{
    const struct nm_alloc *alloc = item->alloc;

    if (item->marks || !sched_alloc_server_terminal(alloc) ||
        !sched_alloc_client_terminal(alloc) || alloc_was_unknown(alloc))
        return false;
    return !nm_empty(alloc->next_allocation) ||
           (nm_streq(alloc->desired_description, WHY_NOT_NEEDED) &&
            !sched_last_reschedule_failed(alloc));
}

static enum settled_kind instance_classify(const struct reconcile_group *group,
                                           const struct group_alloc *items, size_t count)
{
    const struct cluster_view *view = group->reconciler->context->v;
    const struct group_alloc *live = NULL;
    const struct nm_node *node;
    enum settled_kind kind;

    if (!group->tg || items->index < 0 ||
        items->index >= NM_MIN(group->tg->count, NAME_INDEX_MAX))
        return SETTLED_NONE;
    for (size_t i = 0; i < count; i++) {
        if (alloc_is_history(&items[i]))
            continue;
        if (live)
            return SETTLED_NONE;
        live = &items[i];
    }
    if (!live || (live->marks & ~(unsigned)RA_DESTRUCTIVE) != RA_UNTAINTED ||
        sched_alloc_terminal(live->alloc) || alloc_was_unknown(live->alloc) ||
        !view_alloc_is_live(view, live->alloc->id))
        return SETTLED_NONE;
    node = view->node[view_find_slot(view, live->alloc->node_id)].node;
    if (!node || !nm_state_is(node->status, NM_NODE_READY))
        return SETTLED_NONE;
    kind = reconciler_classify_settled(group->reconciler, group->tg, live->alloc);
    return kind == SETTLED_OUTDATED && !group->existing ? SETTLED_NONE : kind;
}

static void instance_settle(const struct reconcile_group *group,
                            const struct group_alloc *items, size_t count)
{
    struct sched_context *context = group->reconciler->context;
    enum settled_kind kind = instance_classify(group, items, count);
    const struct store_alloc **rows;

    ctx_count_work(context, count * WORK_INSPECT);
    if (kind == SETTLED_NONE) {
        for (size_t i = 0; i < count; i++)
            settled_keep_open(context, items[i].alloc->id);
        return;
    }
    rows = nm_alloc((count + 1) * sizeof(struct store_alloc *));
    for (size_t i = 0; i < count; i++)
        rows[i] = store_alloc_ref(store_alloc_record(context->st, items[i].alloc->id));
    settled_add_part(context, group->name, (uint32_t)items->index, kind, rows);
}

static void groups_settle_instances(const nm_list *groups)
{
    for (uint32_t i = 0; i < groups->n; i++) {
        const struct reconcile_group *group = groups->v[i];

        for (size_t first = 0, end = 0; first < group->n; first = end) {
            while (end < group->n && group->v[end].index == group->v[first].index)
                end++;
            instance_settle(group, &group->v[first], end - first);
        }
    }
}

void reconciler_settle_instances(const struct reconciler *reconciler)
{
    if (!settled_begin_update(reconciler->context, reconciler->context->allocs.n))
        return;
    groups_settle_instances(&reconciler->groups);
    groups_settle_instances(&reconciler->removed_groups);
}
