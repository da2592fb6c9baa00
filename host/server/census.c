/* SPDX-License-Identifier: Apache-2.0 */
/* Lets watchers skip the allocations that have not changed (census.h).
 *
 * Settled allocations need no memory: each allocation that the first pass has reached is
 * settled unless census.open has its ID. */
#include "server/census.h"

#define SETTLED_MIN                                                                      \
    4                  /* with fewer settled allocations, a census is not worth keeping  \
                        */
#define OPEN_MAX 8192u /* limits the time to sort the IDs */
#ifdef NM_SANITIZED
#define IS_CHECKED true
#else
#define IS_CHECKED false
#endif

struct census_pass {
    struct nm_arena *arena; /* contains this struct and `ids` */
    bool is_scanning;       /* a first pass has not reached the end of `rows` */
    struct store_iter rows;
    char *last_id; /* of the allocation that `rows` has returned last, or NULL */
    nm_list ids;   /* that a later pass has not returned yet, the highest first */
};

static void census_forget(struct census *census)
{
    for (struct nm_map_iter iter = { 0 };
         census->marks && nm_map_next(census->marks, &iter);)
        free(iter.val);
    nm_map_free(nm_take(&census->marks));
    nm_map_free(nm_take(&census->open));
    nm_map_free(nm_take(&census->groups));
    nm_map_free(nm_take(&census->pending));
    nm_map_free(nm_take(&census->outdated));
    census->count = census->outdated_count = census->settled_count = 0;
}

static int64_t counts_get(const struct nm_map *counts, const char *group)
{
    return counts ? (intptr_t)nm_map_get(counts, nm_s(group)) : 0;
}

static void counts_add(struct nm_map *counts, const char *group, int sign)
{
    nm_map_put(counts, nm_s(group), (void *)(intptr_t)(counts_get(counts, group) + sign));
}

int64_t census_count_group(const struct census *census, const char *group)
{
    return counts_get(census->groups, group);
}

int64_t census_count_pending(const struct census *census, const char *group)
{
    return counts_get(census->pending, group);
}

int64_t census_count_outdated(const struct census *census, const char *group)
{
    return counts_get(census->outdated, group);
}

static void census_count_settled(struct census *census, const struct nm_alloc *alloc,
                                 int sign)
{
    census->settled_count += sign;
    if (!census->counts(alloc))
        return;
    census->count += sign;
    if (alloc->job && alloc->job->version != census->job_version) {
        census->outdated_count += sign;
        counts_add(census->outdated, alloc->task_group, sign);
    }
    counts_add(census->groups, alloc->task_group, sign);
    if (nm_state_is(alloc->client_status, NM_ALLOC_PENDING))
        counts_add(census->pending, alloc->task_group, sign);
}

static void census_add_open(struct census *census, const char *id)
{
    if (!census->open)
        return;
    nm_map_put(census->open, id, census);
    if (nm_map_count(census->open) > OPEN_MAX)
        census_forget(census);
}

void census_check(const struct census *census,
                  bool (*holds)(const struct nm_alloc *alloc, void *arg), void *arg)
{
    struct store_iter rows = census->pass->rows;
    const struct nm_alloc *alloc;
    int64_t settled_count = 0, count = 0;

    if (!IS_CHECKED || census->pass->is_scanning)
        return;
    while ((alloc = store_next(&rows)) != NULL) {
        if (nm_map_get(census->open, alloc->id))
            continue;
        assert(!holds || holds(alloc, arg));
        settled_count++;
        count += census->counts(alloc);
    }
    assert(settled_count == census->settled_count && count == census->count);
}

static int census_compare_ids(const void *left, const void *right)
{
    return strcmp(*(void *const *)right, *(void *const *)left);
}

void census_begin(struct census *census, struct store_iter rows, uint64_t job_version,
                  bool (*counts)(const struct nm_alloc *alloc))
{
    struct nm_arena *arena = nm_arena_new();
    struct census_pass *pass = NM_GET(arena, struct census_pass);

    assert(!census->pass);
    pass->arena = arena;
    pass->rows = rows;
    if (!census->open || census->job_version != job_version ||
        census->generation != store_generation(rows.store)) {
        census_forget(census);
        *census = (struct census){ .store = rows.store,
                                   .generation = store_generation(rows.store),
                                   .job_version = job_version,
                                   .counts = counts,
                                   .groups = nm_map_new(),
                                   .pending = nm_map_new(),
                                   .outdated = nm_map_new(),
                                   .marks = nm_map_new(),
                                   .open = nm_map_new(),
                                   .pass = pass };
        census->scan_index = store_index(rows.store, STORE_ALLOCS);
        pass->is_scanning = true;
        store_iter_set_transient(&pass->rows);
        store_iter_hold(&pass->rows);
        return;
    }
    census->pass = pass;
    census->has_changed = false;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(census->open, &iter);)
        nm_list_push(arena, &pass->ids, nm_arena_str(arena, iter.key));
    if (pass->ids.n)
        qsort(pass->ids.v, pass->ids.n, sizeof *pass->ids.v, census_compare_ids);
}

static const struct nm_alloc *census_scan_next(struct census *census)
{
    struct census_pass *pass = census->pass;
    const struct nm_alloc *alloc = store_next(&pass->rows);

    if (!alloc) {
        store_iter_release(&pass->rows);
        pass->is_scanning = false;
        return NULL;
    }
    free(pass->last_id);
    pass->last_id = nm_strdup(alloc->id);
    census_add_open(census, alloc->id);
    return alloc;
}

const struct nm_alloc *census_next(struct census *census)
{
    nm_list *ids = &census->pass->ids;
    const struct nm_alloc *alloc = NULL;

    if (census->pass->is_scanning)
        return census_scan_next(census);
    while (!alloc && ids->n) {
        const char *id = ids->v[--ids->n];

        if (!census->open || nm_map_get(census->open, id))
            alloc = store_alloc(census->store, id);
    }
    return alloc;
}

void census_settle(struct census *census, const struct nm_alloc *alloc)
{
    if (census->open && nm_map_del(census->open, alloc->id))
        census_count_settled(census, alloc, 1);
}

const char *census_get_mark(const struct census *census, const char *group)
{
    return census->marks ? nm_map_get(census->marks, nm_s(group)) : NULL;
}

void census_settle_marked(struct census *census, const struct nm_alloc *alloc)
{
    const char *mark = census_get_mark(census, alloc->task_group);

    census_settle(census, alloc);
    if (census->marks && (!mark || strcmp(alloc->id, mark) < 0))
        free(nm_map_put(census->marks, nm_s(alloc->task_group), nm_strdup(alloc->id)));
}

void census_end(struct census *census)
{
    struct census_pass *pass = nm_take(&census->pass);

    if (!pass)
        return;
    if (pass->is_scanning || census->settled_count < SETTLED_MIN)
        census_forget(census);
    if (pass->is_scanning)
        store_iter_release(&pass->rows);
    free(pass->last_id);
    nm_arena_unref(pass->arena);
}

bool census_has_settled(const struct census *census)
{
    return census->open != NULL;
}

void census_on_change(struct census *census, const struct store_alloc *old,
                      const struct store_alloc *new_)
{
    const struct census_pass *pass = census->pass;
    const char *id = old ? old->id : new_->id;

    census->has_changed |= new_ && new_ != old;
    if (!census->open)
        return;
    if (pass && pass->is_scanning && strcmp(id, nm_s(pass->last_id)) > 0)
        return; /* the pass will reach the allocation */
    if (old && !nm_map_del(census->open, id))
        census_count_settled(census, store_alloc_open(old), -1);
    if (new_)
        census_add_open(census, id);
}

void census_done(struct census *census)
{
    census_end(census);
    census_forget(census);
}
