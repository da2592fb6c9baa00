/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the index n in allocation names of the form "job.group[n]". The lowest free
 * index is used first. A name has one running allocation at a time, apart from canaries
 * and allocations of disconnected nodes. */
#include "jobspec/jobspec.h"
#include "sched/reconcile/reconcile.h"

/* Returns true if the replacement of this stopped allocation can get its name later. */
static bool alloc_may_keep_name(const struct nm_alloc *alloc)
{
    return alloc->awaits_successor ||
           (nm_empty(alloc->next_allocation) &&
            (nm_state_is(alloc->desired_status, NM_DESIRED_EVICT) ||
             sched_stop_needs_replacement(alloc)));
}

void names_init(struct reconcile_names *names, struct nm_arena *arena, const char *job,
                const char *group, int64_t count,
                const struct reconcile_group *reconcile_group, unsigned marks)
{
    const struct settled_group *settled = reconcile_group->settled;
    int64_t size = (int64_t)reconcile_group->n + settled_count_live(settled);

    /* Limit the size of the table: however large the count is, the lowest free index is
     * below this limit. */
    count = NM_MIN(count, NM_MIN(size + PLACES_MAX, NAME_INDEX_MAX));
    size = NM_MAX(count, 1);
    *names = (struct reconcile_names){
        .arena = arena, .job = job, .group = group, .count = count
    };
    for (size_t i = 0; i < reconcile_group->n; i++) {
        if (((reconcile_group->v[i].marks & marks) ||
             alloc_may_keep_name(reconcile_group->v[i].alloc)) &&
            reconcile_group->v[i].index < NAME_INDEX_MAX)
            size = NM_MAX(size, reconcile_group->v[i].index + 1);
    }
    names->used = nm_arena_get(arena, (size_t)size);
    assert(size >= 1 &&
           size >= names->count); /* names_reserve_next() needs at least one element */
    names->size = size;
    if (settled->size)
        memcpy(names->used, settled->kinds, (size_t)NM_MIN(size, (int64_t)settled->size));
    for (size_t i = 0; i < reconcile_group->n; i++) {
        if ((reconcile_group->v[i].marks & marks) && reconcile_group->v[i].index >= 0 &&
            reconcile_group->v[i].index < size)
            names->used[reconcile_group->v[i].index] = 1;
    }
}

char *names_format(const struct reconcile_names *names, int64_t i)
{
    return nm_arena_printf(names->arena, "%s.%s[%lld]", names->job, names->group,
                           (long long)i);
}

bool names_reserve(struct reconcile_names *names, int64_t i)
{
    if (i < 0 || i >= names->size || names->used[i])
        return false;
    names->used[i] = 1;
    return true;
}

const char *names_reserve_next(struct reconcile_names *names)
{
    int64_t i = names->lowest;

    while (i < names->count && names->used[i])
        i++;
    names->lowest = i;
    if (i >= names->count)
        i = 0; /* if all indexes are in use, a name is used twice, as in Nomad */
    assert(i < names->size);
    names->used[i] = 1;
    return names_format(names, i);
}

/* Returns an array with one element for each name index below the count. An element is 1
 * if an allocation with that index has the mark. */
static uint8_t *group_mark_indexes(const struct reconcile_names *names,
                                   const struct reconcile_group *group, unsigned mark)
{
    uint8_t *v = nm_arena_get(names->arena, (size_t)NM_MAX(names->count, 0) + 1);

    for (size_t k = 0; k < group->n; k++)
        if ((group->v[k].marks & mark) && group->v[k].index >= 0 &&
            group->v[k].index < names->count)
            v[group->v[k].index] = 1;
    return v;
}

nomad_strings names_reserve_canaries(struct reconcile_names *names, int64_t n,
                                     const struct reconcile_group *group)
{
    const uint8_t *canary = group_mark_indexes(names, group, RA_CANARY),
                  *old = group_mark_indexes(names, group, RA_DESTRUCTIVE);
    nomad_strings out = { 0 };

    assert(n > 0);
    /* Give the canaries first the names of the allocations that they will replace, then
     * free names, then names beyond the count. */
    for (int64_t i = 0; i < names->count && (int64_t)out.n < n; i++) {
        if (old[i] && !canary[i]) {
            nm_strings_push(names->arena, &out, names_format(names, i));
            names->used[i] = 1;
        }
    }
    for (int64_t i = 0; i < names->count && (int64_t)out.n < n; i++) {
        if (!names->used[i] && !canary[i]) /* stays free for a late replacement */
            nm_strings_push(names->arena, &out, names_format(names, i));
    }
    for (int64_t i = names->count; (int64_t)out.n < n; i++)
        nm_strings_push(names->arena, &out, names_format(names, i));
    return out;
}

/* ---- names that several allocations have ------------------------------------------- */

/* Returns the placement in v[first] to v[n - 1] that replaces the allocation, or NULL. */
static struct reconcile_placement *
placements_find_replacement(struct reconcile_placement *v, size_t first, size_t n,
                            const struct nm_alloc *alloc)
{
    for (size_t i = first; i < n; i++)
        if (v[i].prev == alloc && !v[i].adds)
            return &v[i];
    return NULL;
}

/* Counts how many instances of the group have each index below names->size after the
 * plan. */
static void group_count_indexes(const struct reconcile_group *group,
                                const struct reconcile_names *names, size_t first_place,
                                struct rank_tally *count)
{
    for (size_t i = 0; i < group->n; i++)
        if (group->v[i].index >= 0 && group->v[i].index < names->size &&
            group_counts_alloc(group, &group->v[i]))
            tally_add(count, (uint32_t)group->v[i].index, 1);
    for (size_t i = first_place; i < group->reconciler->n_place; i++) {
        int64_t index = sched_alloc_index(group->reconciler->place[i].name);

        if (index >= 0 && index < names->size)
            tally_add(count, (uint32_t)index, 1);
        ctx_count_work(group->reconciler->context, WORK_VISIT);
    }
}

/* Returns true if the allocation has the status "unknown" or its node is disconnected.
 * Such an allocation can reconnect, and its name is what links it to its replacement. */
static bool alloc_is_silent(const struct reconcile_group *group,
                            const struct nm_alloc *alloc)
{
    const struct nm_node *node =
        store_node(group->reconciler->context->st, alloc->node_id);

    return nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN) ||
           (node && nm_state_is(node->status, NM_NODE_DISCONNECTED));
}

void group_rename_duplicates(struct reconcile_group *group,
                             const struct reconcile_names *names, size_t first_place,
                             size_t first_destroy)
{
    _cleanup_(tally_done) struct rank_tally count = { 0 };
    struct reconciler *reconciler = group->reconciler;
    int64_t unused = 0;

    if (reconciler->batch || (int64_t)group->n + settled_count_live(group->settled) < 2 ||
        group_has_unpromoted_canaries(group))
        return;
    group_count_indexes(group, names, first_place, &count);
    for (size_t i = 0; i < group->n; i++) {
        const struct nm_alloc *alloc = group->v[i].alloc;
        int64_t index = group->v[i].index;
        struct reconcile_placement *placement;

        if (index < 0 || index >= names->size || tally_get(&count, (uint32_t)index) < 2 ||
            alloc_is_silent(group, alloc))
            continue;
        while (unused < names->count && (tally_get(&count, (uint32_t)unused) ||
                                         settled_has_part(group->settled, unused)))
            unused++;
        if (unused == names->count)
            return;
        ctx_count_work(reconciler->context,
                       (reconciler->n_destroy + reconciler->n_place) * WORK_VISIT / 16);
        placement = placements_find_replacement(reconciler->destroy, first_destroy,
                                                reconciler->n_destroy, alloc);
        if (!placement)
            placement = placements_find_replacement(reconciler->place, first_place,
                                                    reconciler->n_place, alloc);
        if (!placement)
            continue;
        placement->name = names_format(names, unused);
        placement->why = group_explain_alloc(group, placement->name);
        tally_add(&count, (uint32_t)index, -1);
        tally_add(&count, (uint32_t)unused, 1);
    }
}

/* ---- names that are still in use --------------------------------------------------- */

/* Returns true if this plan or an earlier one stops the allocation, and it can still run.
 */
static bool group_alloc_is_stopping(const struct reconcile_group *group,
                                    const struct group_alloc *alloc)
{
    ctx_count_work(group->reconciler->context, WORK_VISIT);
    if ((alloc->marks & (RA_STOP | RA_GONE | RA_MIGRATE)) &&
        !sched_alloc_terminal(alloc->alloc))
        return true;
    return jobspec_alloc_stopping_until(alloc->alloc) >
           group->reconciler->context->in->now_ns;
}

/* Returns the position of the first allocation whose index is at least `index`. */
static size_t group_find_index(const struct reconcile_group *group, int64_t index)
{
    size_t low = 0, high = group->n;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (group->v[middle].index < index)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static void placement_await(const struct reconcile_group *group,
                            struct reconcile_placement *placement,
                            const struct group_alloc *alloc)
{
    if (alloc->alloc != placement->prev && group_alloc_is_stopping(group, alloc))
        nm_strings_push(group->reconciler->context->arena, &placement->awaited,
                        alloc->alloc->id);
}

static void placement_await_namesakes(const struct reconcile_group *group,
                                      struct reconcile_placement *placement)
{
    int64_t index = sched_alloc_index(placement->name);

    if (settled_has_part(group->settled, index))
        settled_give_up(group->reconciler->context);
    for (size_t i = group_find_index(group, index);
         i < group->n && group->v[i].index == index; i++)
        placement_await(group, placement, &group->v[i]);
}

void group_await_namesakes(struct reconcile_group *group, size_t first_place,
                           size_t first_destroy)
{
    struct reconciler *reconciler = group->reconciler;
    size_t beyond_count = group_find_index(group, group->tg->count);

    for (size_t i = first_destroy; i < reconciler->n_destroy; i++)
        placement_await_namesakes(group, &reconciler->destroy[i]);
    for (size_t i = first_place; group->n && i < reconciler->n_place; i++) {
        struct reconcile_placement *placement = &reconciler->place[i];

        if (!placement->canary)
            placement_await_namesakes(group, placement);
        /* After a reduction of the count, an instance can have kept a higher index. */
        while (placement->adds && !placement->awaited.n && beyond_count < group->n)
            placement_await(group, placement, &group->v[beyond_count++]);
    }
}
