/* SPDX-License-Identifier: Apache-2.0 */
/* Maintains job summaries: the number of allocations of each group in each state. As in
 * Nomad, the numbers are updated incrementally with each change, so an allocation stays
 * counted after it is garbage collected. The arithmetic is the same as Nomad's
 * (docs/internals/servers.md, "Ownership of fields"). */
#include "fsm/shared_groups.h"

/* Returns a summary whose counters can be changed. If this log entry has already stored
 * the summary, returns the stored object instead of a copy. */
static struct nm_job_summary *summary_open(struct fsm_tx *tx, const char *ns,
                                           const char *job)
{
    const struct nm_job_summary *old = store_summary(tx->store, ns, job);

    if (old && old->modify_index == tx->index)
        return (struct nm_job_summary *)(uintptr_t)nm_ref(old);
    return old ? SHARED_COPY(tx, nm_job_summary, summary, old) : NULL;
}

static struct nm_task_group_summary *
summary_open_group(struct fsm_tx *tx, struct nm_job_summary *summary, const char *name)
{
    return SHARED_GROUP(tx, nm_job_summary, summary, nm_task_group_summary, summary,
                        name);
}

static void summary_put(struct fsm_tx *tx, struct nm_job_summary *summary, bool changed)
{
    if (changed &&
        summary != store_summary(tx->store, summary->namespace, summary->job_id)) {
        summary->modify_index = tx->index;
        store_put(tx->store, STORE_JOB_SUMMARIES, summary);
    }
    nm_unref(summary);
}

/* Returns how many groups of the job the summary does not contain yet. */
static uint32_t summary_count_missing(const struct nm_job_summary *summary,
                                      const struct nm_job *job)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < job->task_groups.n; i++)
        n += !nm_dict_get(&summary->summary,
                          NM_AT(nm_task_group, job->task_groups, i)->name);
    return n;
}

/* Adds all missing groups at once: there can be thousands, and this way the existing
 * groups are moved only once. */
static void summary_add_groups(struct nm_job_summary *summary, const struct nm_job *job,
                               uint32_t more)
{
    struct nm_arena *arena = nm_arena_of(summary);
    nm_dict had = summary->summary, all = { .n = had.n };

    all.k = NM_GET_N(arena, nm_array_capacity(had.n + more), const char *);
    all.v = NM_GET_N(arena, nm_array_capacity(had.n + more), void *);
    for (uint32_t i = 0; i < had.n; i++) {
        all.k[i] = had.k[i];
        all.v[i] = had.v[i];
    }
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const char *name = NM_AT(nm_task_group, job->task_groups, i)->name;

        if (had.n && nm_dict_get(&had, name))
            continue;
        assert(all.n < had.n + more); /* no two groups have the same name */
        all.k[all.n] = nm_arena_str(arena, name);
        all.v[all.n++] = NM_NEW(arena, nm_task_group_summary);
    }
    nm_map_normalize(&all, NM_K_DICT);
    summary->summary = all;
}

static struct nm_job_summary *summary_new(struct fsm_tx *tx, const struct nm_job *job)
{
    struct nm_job_summary *summary = NM_MAKE(nm_job_summary);
    struct nm_arena *arena = nm_arena_of(summary);

    summary->job_id = nm_arena_str(arena, job->id);
    summary->namespace = nm_arena_str(arena, job->namespace);
    summary->children = NM_NEW(arena, nm_job_children_summary);
    summary->create_index = tx->index;
    return summary;
}

void summary_update_for_job(struct fsm_tx *tx, const struct nm_job *job)
{
    const struct nm_job_summary *old = store_summary(tx->store, job->namespace, job->id);
    uint32_t more = old ? summary_count_missing(old, job) : job->task_groups.n;
    struct nm_job_summary *summary;

    if (old && !more)
        return;
    summary = old ? NM_COPY(NULL, nm_job_summary, old) : summary_new(tx, job);
    if (more)
        summary_add_groups(summary, job, more);
    if (store_job_is_queued(tx->store, job))
        summary = row_take_compact(&nm_job_summary_schema, summary);
    summary_put(tx, summary, true);
}

/* Returns the counter of a client status, or NULL. */
static int64_t *group_status_counter(struct nm_task_group_summary *summary,
                                     const char *status)
{
    struct {
        const char *status;
        int64_t *n;
    } rows[] = {
        { nm_state_text(NM_ALLOC_PENDING), &summary->starting },
        { nm_state_text(NM_ALLOC_RUNNING), &summary->running },
        { nm_state_text(NM_ALLOC_FAILED), &summary->failed },
        { nm_state_text(NM_ALLOC_COMPLETE), &summary->complete },
        { nm_state_text(NM_ALLOC_LOST), &summary->lost },
        { nm_state_text(NM_ALLOC_UNKNOWN), &summary->unknown },
    };

    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        if (nm_streq(rows[i].status, status))
            return rows[i].n;
    }
    return NULL;
}

static void group_decrement(struct nm_task_group_summary *summary, const char *status)
{
    int64_t *n;

    /* Terminated allocations stay counted. */
    if (nm_state_is(status, NM_ALLOC_FAILED) || nm_state_is(status, NM_ALLOC_COMPLETE))
        return;
    n = group_status_counter(summary, status);
    if (n && *n > 0)
        --*n;
}

void summary_update_for_alloc(struct fsm_tx *tx, const struct nm_alloc *alloc,
                              const struct nm_alloc *old)
{
    struct nm_job_summary *summary;
    struct nm_task_group_summary *group_summary;
    bool changed = false;

    if (!alloc->job)
        return;
    assert(!old || nm_streq(old->id, alloc->id));
    if (old ? nm_streq(old->client_status, alloc->client_status)
            : !nm_state_is(alloc->desired_status, NM_DESIRED_RUN))
        return;
    summary = summary_open(tx, alloc->namespace, alloc->job_id);
    if (!summary)
        return;
    assert(nm_streq(summary->job_id, alloc->job_id));
    /* Do not count an allocation of an earlier instance of the job. */
    group_summary = summary->create_index == alloc->job->create_index
                        ? summary_open_group(tx, summary, alloc->task_group)
                        : NULL;
    if (group_summary) {
        int64_t *n = group_status_counter(group_summary, alloc->client_status);

        if (!old) {
            group_summary->starting++;
            if (group_summary->queued > 0)
                group_summary->queued--;
        } else {
            if (n)
                ++*n;
            group_decrement(group_summary, old->client_status);
        }
        changed = true;
        csi_plugin_update_for_summary(tx, alloc->job, summary);
    }
    summary_put(tx, summary, changed);
}

void summary_update_for_eval(struct fsm_tx *tx, const struct nm_eval *eval)
{
    struct nm_job_summary *summary;
    bool changed = false;

    if (eval->queued_allocations.n == 0)
        return;
    summary = summary_open(tx, eval->namespace, eval->job_id);
    if (!summary)
        return;
    for (uint32_t i = 0; i < eval->queued_allocations.n; i++) {
        const char *name = eval->queued_allocations.k[i];
        const struct nm_task_group_summary *group_summary =
            nm_dict_get(&summary->summary, name);
        int64_t queued = eval->queued_allocations.v[i];

        if (!group_summary || group_summary->queued == queued)
            continue;
        summary_open_group(tx, summary, name)->queued = queued;
        changed = true;
    }
    summary_put(tx, summary, changed);
}

/* ---- rebuilding (nomad system reconcile summaries) --------------------------------- */

static void summary_add_alloc(struct nm_job_summary *summary,
                              const struct nm_alloc *alloc)
{
    struct nm_task_group_summary *group_summary =
        nm_dict_get(&summary->summary, alloc->task_group);
    int64_t *n =
        group_summary ? group_status_counter(group_summary, alloc->client_status) : NULL;

    assert(nm_streq(summary->job_id, alloc->job_id));
    if (n)
        ++*n;
}

/* Recomputes the summary from the allocations of the job. Keeps the counts of queued
 * allocations, which come from the latest evaluation, and the counts of child jobs. */
static void summary_rebuild(struct fsm_tx *tx, const struct nm_job *job)
{
    const struct nm_job_summary *old = store_summary(tx->store, job->namespace, job->id);
    struct nm_job_summary *summary = NM_MAKE(nm_job_summary);
    struct nm_arena *arena = nm_arena_of(summary);
    struct store_iter it = store_allocs_by_job(tx->store, job->namespace, job->id);
    const struct nm_alloc *alloc;

    summary->job_id = nm_arena_str(arena, job->id);
    summary->namespace = nm_arena_str(arena, job->namespace);
    summary->create_index = old ? old->create_index : tx->index;
    summary->children = old && old->children
                            ? NM_COPY(arena, nm_job_children_summary, old->children)
                            : NM_NEW(arena, nm_job_children_summary);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];
        const struct nm_task_group_summary *was =
            old ? nm_dict_get(&old->summary, group->name) : NULL;
        struct nm_task_group_summary *group_summary =
            NM_NEW(arena, nm_task_group_summary);

        group_summary->queued = was ? was->queued : 0;
        nm_dict_put(arena, &summary->summary, nm_arena_str(arena, group->name),
                    group_summary);
    }
    store_iter_set_transient(&it);
    while ((alloc = store_next(&it)) != NULL) {
        if (alloc->job && alloc->job->create_index == job->create_index)
            summary_add_alloc(summary, alloc);
    }
    summary_put(tx, summary, true);
}

int apply_reconcile_summaries(struct fsm_tx *tx, struct nm_generic_request *req)
{
    struct store_iter it = store_jobs(tx->store, NULL, NULL);
    const struct nm_job *job;

    (void)req;
    while ((job = store_next(&it)) != NULL)
        summary_rebuild(tx, job);
    return 0;
}
