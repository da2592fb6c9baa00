/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether an old allocation keeps running when its successor is lost, moved or
 * preempted during the downloads (client/allocation/alloc_prefetch.c).
 *
 * The stopped successor has awaits_successor for as long as the scheduler wants to
 * replace it, even if no node fits. The FSM passes this flag on to the predecessors. Once
 * the replacement exists, the FSM derives the flag from that replacement. */
#include "base/memory/hash.h"
#include "sched/reconcile/reconcile.h"

bool alloc_awaits_placement(const struct nm_alloc *alloc)
{
    return alloc->awaits_successor && nm_empty(alloc->next_allocation);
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
