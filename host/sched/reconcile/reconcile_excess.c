/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the allocations of a group and stops those that exceed its count.
 *
 * An allocation is kept, which means it counts for its group, if it runs, waits for its
 * next attempt, or is batch work that is done. Two kinds do not count: canaries before
 * their promotion, and unknown allocations that are replaced or dropped. */
#include "sched/reconcile/reconcile.h"
#include "sched/reschedule.h"

size_t group_count_live(const struct reconcile_group *group, unsigned mark)
{
    size_t n = 0;

    for (size_t i = 0; i < group->n; i++)
        n += (group->v[i].marks & mark) && !(group->v[i].marks & RA_STOP);
    return n;
}

bool group_has_unpromoted_canaries(const struct reconcile_group *group)
{
    return group->ds && group->ds->desired_canaries && !group->ds->promoted;
}

bool group_alloc_is_replaced(const struct reconcile_group *group,
                             const struct group_alloc *alloc)
{
    /* Allocations with the same name are adjacent in the array, the oldest first. */
    for (const struct group_alloc *member = alloc + 1;
         member < group->v + group->n && member->index == alloc->index; member++) {
        bool apart = group_has_unpromoted_canaries(group) &&
                     ((member->marks ^ alloc->marks) & RA_CANARY);
        /* A copy that this plan stops as lost gets a successor of its own. */
        bool ends = (member->marks & (RA_STOP | RA_GONE)) && !(member->marks & RA_LOST);
        /* A copy that has failed without contact is not stopped, but its successor
         * decides. */
        bool is_superseded = sched_alloc_has_failed(member->alloc) &&
                             !nm_empty(member->alloc->next_allocation);

        if (!apart && !ends && !is_superseded &&
            (!sched_alloc_server_terminal(member->alloc) ||
             (group->reconciler->batch && sched_alloc_has_succeeded(member->alloc))))
            return true;
    }
    return false;
}

bool group_has_dropped(const struct reconcile_group *group,
                       const struct group_alloc *alloc)
{
    const struct nm_task_group *own;

    if (!group->tg || alloc->index < group->tg->count)
        return false;
    own = sched_alloc_group(alloc->alloc);
    return own && alloc->index < own->count;
}

bool group_counts_alloc(const struct reconcile_group *group,
                        const struct group_alloc *alloc)
{
    if (!(alloc->marks & RA_UNTAINTED) || (alloc->marks & RA_STOP))
        return false;
    if (group_has_unpromoted_canaries(group) && (alloc->marks & RA_CANARY))
        return false;
    return !nm_state_is(alloc->alloc->client_status, NM_ALLOC_UNKNOWN) ||
           !(group_alloc_is_replaced(group, alloc) || group_has_dropped(group, alloc));
}

int64_t group_count_kept(const struct reconcile_group *group)
{
    int64_t n = settled_count_live(group->settled);

    for (size_t i = 0; i < group->n; i++)
        n += group_counts_alloc(group, &group->v[i]);
    return n;
}

/* Returns true if the allocation can be stopped as excess. Allocations on a disconnected
 * node cannot, because their client would not receive the stop. */
static bool group_can_stop_alloc(const struct reconcile_group *group,
                                 const struct group_alloc *alloc)
{
    ctx_count_work(group->reconciler->context, WORK_VISIT);
    return group_counts_alloc(group, alloc) &&
           !nm_state_is(alloc->alloc->client_status, NM_ALLOC_UNKNOWN);
}

static bool group_runs_alloc(const struct reconcile_group *group,
                             const struct group_alloc *alloc)
{
    return group_can_stop_alloc(group, alloc) && !sched_alloc_terminal(alloc->alloc);
}

static void group_stop_alloc(struct reconcile_group *group, struct group_alloc *alloc)
{
    bool of_region = nm_has_prefix(nm_s(alloc->alloc->desired_description), WHY_FAILOVER);

    assert(
        !(alloc->marks & (RA_STOP | RA_GONE))); /* an allocation is stopped only once */
    alloc->marks = (alloc->marks & ~(unsigned)RA_CLASSES) | RA_STOP;
    /* A stopped allocation is here because of an attempt that has found no node.
     */
    if (sched_alloc_server_terminal(alloc->alloc))
        return;
    reconciler_stop_alloc(group->reconciler, alloc->alloc, "",
                          of_region ? WHY_REGION_BACK : WHY_NOT_NEEDED, "");
    group->desired->stop++;
}

static bool alloc_shares_name_with_canary(const struct reconcile_group *group,
                                          const struct group_alloc *alloc)
{
    for (size_t i = 0; i < group->n; i++) {
        if ((group->v[i].marks & RA_CANARY) && &group->v[i] != alloc &&
            nm_streq(group->v[i].alloc->name, alloc->alloc->name))
            return true;
    }
    return false;
}

void reconciler_remove_attempt(struct reconciler *reconciler,
                               const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; i < reconciler->attributes.n; i++) {
        if (nm_streq(NM_AT(nm_alloc, reconciler->attributes, i)->id, alloc->id)) {
            reconciler->attributes.v[i] =
                reconciler->attributes.v[--reconciler->attributes.n];
            return;
        }
    }
}

/* Stops up to `remove` failed allocations that wait for their next attempt, before any
 * running allocation is stopped. Allocations that a promoted canary replaces are stopped
 * first. */
static void group_stop_failed(struct reconcile_group *group, int64_t remove)
{
    for (int pass = 0; pass < 2; pass++) {
        for (size_t i = group->n; i-- > 0 && remove > 0;) {
            struct group_alloc *alloc = &group->v[i];

            if (!group_can_stop_alloc(group, alloc) ||
                !nm_state_is(alloc->alloc->client_status, NM_ALLOC_FAILED) ||
                (!pass && ((alloc->marks & RA_CANARY) ||
                           !alloc_shares_name_with_canary(group, alloc))))
                continue;
            reconciler_remove_attempt(group->reconciler, alloc->alloc);
            group_stop_alloc(group, alloc);
            remove--;
        }
    }
}

static int64_t group_stop_replaced_by_canaries(struct reconcile_group *group,
                                               int64_t remove)
{
    for (size_t i = 0; i < group->n && remove > 0; i++) {
        struct group_alloc *alloc = &group->v[i];

        if (!group_runs_alloc(group, alloc) || (alloc->marks & RA_CANARY) ||
            !alloc_shares_name_with_canary(group, alloc))
            continue;
        group_stop_alloc(group, alloc);
        remove--;
    }
    return remove;
}

/* Stops the allocations that have the name and the version of a promoted canary, even in
 * an incomplete group. After an update in place, no replacement will rename them. */
static void group_stop_canary_twins(struct reconcile_group *group)
{
    const struct reconciler *reconciler = group->reconciler;

    if (!group->ds->promoted || reconciler->paused || reconciler->failed)
        return;
    for (size_t i = 0; i < group->n; i++) {
        const struct group_alloc *canary = &group->v[i];
        size_t k = i;

        if (!(canary->marks & RA_CANARY) || !group_runs_alloc(group, canary))
            continue;
        while (k > 0 && group->v[k - 1].index == canary->index)
            k--;
        for (; k < group->n && group->v[k].index == canary->index; k++)
            if (!(group->v[k].marks & RA_CANARY) &&
                group_runs_alloc(group, &group->v[k]) &&
                group->v[k].alloc->job->version == reconciler->job->version)
                group_stop_alloc(group, &group->v[k]);
    }
}

/* Stops up to `remove` migrating allocations, and returns how many stops are still
 * needed. The allocations of a group are sorted by index, so this function and the next
 * stop the highest index first. */
static int64_t group_stop_migrating(struct reconcile_group *group, int64_t remove)
{
    for (size_t i = group->n; i-- > 0 && remove > 0;) {
        if (!(group->v[i].marks & RA_MIGRATE))
            continue;
        group_stop_alloc(group, &group->v[i]);
        remove--;
    }
    return remove;
}

static void group_stop_highest(struct reconcile_group *group, int64_t remove)
{
    for (size_t i = group->n; i-- > 0 && remove > 0;) {
        struct group_alloc *alloc = &group->v[i];

        if (!group_runs_alloc(group, alloc))
            continue;
        group_stop_alloc(group, alloc);
        remove--;
    }
}

/* Cancels reschedule attempts that are due if the group has its full count without them:
 * the count can have changed since the allocations failed. */
static void group_stop_needless_attempts(struct reconcile_group *group)
{
    int64_t over = group_count_kept(group) - group->tg->count;
    bool apart = group_has_unpromoted_canaries(group);

    over += (int64_t)group_count_live(group, RA_MIGRATE);
    for (size_t i = 0; i < group->n; i++)
        over +=
            (group->v[i].marks & RA_NOW) && !(apart && (group->v[i].marks & RA_CANARY));
    for (size_t i = group->n; i-- > 0 && over > 0;) {
        struct group_alloc *alloc = &group->v[i];

        if (!(alloc->marks & RA_NOW) || (apart && (alloc->marks & RA_CANARY)))
            continue;
        over--;
        alloc->marks &= ~(unsigned)RA_NOW;
        if (nm_state_is(alloc->alloc->client_status, NM_ALLOC_FAILED))
            group_stop_alloc(group, alloc);
        else if (nm_state_is(alloc->alloc->client_status, NM_ALLOC_UNKNOWN))
            alloc->marks |= RA_UNTAINTED;
    }
}

/* Returns true for an unknown batch item within the count: no other item can do its
 * work. */
static bool group_awaits_item(const struct reconcile_group *group,
                              const struct group_alloc *alloc)
{
    return group->reconciler->batch && alloc->index < group->tg->count &&
           nm_state_is(alloc->alloc->client_status, NM_ALLOC_UNKNOWN) &&
           !sched_alloc_terminal(alloc->alloc) && group_counts_alloc(group, alloc);
}

/* Stops the items beyond the count that would run in the place of awaited items. Returns
 * `remove` minus these stops, so an awaited item never displaces a wanted one. */
static int64_t group_stop_substitutes(struct reconcile_group *group, int64_t remove)
{
    int64_t awaited = 0;

    for (size_t i = 0; i < group->n; i++)
        awaited += group_awaits_item(group, &group->v[i]);
    for (size_t i = group->n; i-- > 0 && awaited && remove + awaited > 0;) {
        struct group_alloc *alloc = &group->v[i];

        if (alloc->index < group->tg->count || sched_alloc_terminal(alloc->alloc) ||
            !((alloc->marks & RA_MIGRATE) || group_can_stop_alloc(group, alloc)))
            continue;
        group_stop_alloc(group, alloc);
        remove--;
    }
    return remove;
}

void group_stop_excess(struct reconcile_group *group)
{
    int64_t remove, all = 0;

    for (size_t i = 0; i < group->n; i++) {
        struct group_alloc *alloc = &group->v[i];

        if (!(alloc->marks & RA_LOST) || (alloc->marks & RA_STOP))
            continue;
        reconciler_stop_alloc(group->reconciler, alloc->alloc,
                              nm_state_text(NM_ALLOC_LOST), WHY_LOST, "");
        group->desired->stop++;
        alloc->marks |= RA_STOP;
    }
    group_stop_canary_twins(group);
    group_stop_needless_attempts(group);
    remove = (int64_t)group_count_live(group, RA_MIGRATE) +
             settled_count_live(group->settled) - group->tg->count;
    for (size_t i = 0; i < group->n; i++)
        all += group_can_stop_alloc(group, &group->v[i]);
    group_stop_failed(group, remove + all);
    for (size_t i = 0; i < group->n; i++)
        remove += group_runs_alloc(group, &group->v[i]);
    remove = group_stop_substitutes(group, remove);
    if (remove > 0 && !group_has_unpromoted_canaries(group))
        remove = group_stop_replaced_by_canaries(group, remove);
    if (remove > 0)
        remove = group_stop_migrating(group, remove);
    if (remove <= 0)
        return;
    settled_give_up(group->reconciler->context); /* the highest index can be settled */
    group_stop_highest(group, remove);
}
