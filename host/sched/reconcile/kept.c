/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether an old allocation keeps running when its successor is lost, moved or
 * preempted during the downloads (client/allocation/alloc_prefetch.c).
 *
 * The stopped successor has awaits_successor for as long as the scheduler wants to
 * replace it, even if no node fits. The FSM passes this flag on to the predecessors. Once
 * the replacement exists, the FSM derives the flag from that replacement.
 *
 * On one node, the client keeps the old allocation for as long as the successor is
 * wanted. If that node is silent, the block `disconnect` therefore treats the successor
 * as running. */
#include "base/memory/hash.h"
#include "sched/reconcile/reconcile.h"
#include "sched/reschedule.h"

bool alloc_awaits_placement(const struct nm_alloc *alloc)
{
    return alloc->awaits_successor && nm_empty(alloc->next_allocation);
}

const struct nm_alloc *alloc_find_kept_on_node(const struct sched_context *context,
                                               const struct nm_alloc *alloc)
{
    const struct nm_alloc *previous = alloc;

    if (sched_alloc_terminal(alloc) || jobspec_alloc_has_started(alloc) ||
        sched_node_client(store_node(context->st, alloc->node_id)) != SCHED_CLIENT_OWN)
        return NULL;
    do {
        previous = store_alloc(context->st, nm_s(previous->previous_allocation));
        if (!previous || !nm_streq(previous->node_id, alloc->node_id))
            return NULL;
    } while (!jobspec_alloc_has_started(previous));
    return sched_alloc_client_terminal(previous) ? NULL : previous;
}

bool alloc_is_kept_while_silent(const struct sched_context *context,
                                const struct nm_alloc *alloc)
{
    const struct nm_node *node = store_node(context->st, alloc->node_id);
    const struct nm_alloc *next = alloc, *kept;
    const struct nm_task_group *group;

    do
        next = store_alloc(context->st, nm_s(next->next_allocation));
    while (next && sched_alloc_server_terminal(next));
    kept = next ? alloc_find_kept_on_node(context, next) : NULL;
    if (!node || !kept || !nm_streq(kept->id, alloc->id))
        return false;
    group = sched_alloc_group(next);
    if (nm_state_is(node->status, NM_NODE_DISCONNECTED) &&
        task_group_lost_after_ns(group) > 0)
        return true;
    return !task_group_replaces_lost(group) && !task_group_lost_after_ns(group) &&
           !nm_has_prefix(context->eval->type, "sys");
}

/* Returns true if the replacement of the allocation waits for stop_on_client_after. */
static bool group_replaces_later(const struct reconcile_group *group,
                                 const struct group_alloc *item)
{
    return !(item->marks & RA_GONE) &&
           alloc_waits_for_client_stop(group->reconciler->context, item->alloc) &&
           (item->index < group->tg->count || group_count_kept(group) < group->tg->count);
}

void group_decide_kept_work(struct reconcile_group *group, size_t first_stop,
                            size_t first_place, bool is_delayed)
{
    _cleanup_(nm_places_done) struct nm_places replaced = { 0 };
    struct reconciler *reconciler = group->reconciler;
    struct sched_context *context = reconciler->context;

    for (size_t i = first_place; i < reconciler->n_place; i++) {
        const struct nm_alloc *previous = reconciler->place[i].prev;

        if (previous && (previous->is_prefetching || previous->awaits_successor))
            nm_places_insert(&replaced, previous->id);
    }
    for (size_t i = first_stop; i < reconciler->n_stop; i++) {
        struct planned_stop *stop = &reconciler->stop[i];

        stop->awaits_successor =
            alloc_keeps_remote_work(context, stop->alloc) &&
            (is_delayed || nm_places_get(&replaced, stop->alloc->id) != NM_NOWHERE);
    }
    for (size_t i = 0; i < group->n && !is_delayed; i++) {
        const struct nm_alloc *alloc = group->v[i].alloc;
        struct nm_alloc *released;

        if (!alloc_awaits_placement(alloc) ||
            nm_places_get(&replaced, alloc->id) != NM_NOWHERE ||
            group_replaces_later(group, &group->v[i]))
            continue;
        released = plan_copy_alloc(context, alloc);
        released->awaits_successor = false;
        nm_list_push(context->arena, &reconciler->attributes, released);
    }
}
