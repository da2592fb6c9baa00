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
    const struct nm_job_summary *old = store_summary(tx->s, ns, job);

    if (old && old->modify_index == tx->index)
        return (struct nm_job_summary *)(uintptr_t)nm_ref(old);
    return old ? SHARED_COPY(tx, nm_job_summary, summary, old) : NULL;
}

static struct nm_task_group_summary *
summary_open_group(struct fsm_tx *tx, struct nm_job_summary *s, const char *name)
{
    return SHARED_GROUP(tx, nm_job_summary, summary, nm_task_group_summary, s, name);
}

static void summary_put(struct fsm_tx *tx, struct nm_job_summary *s, bool changed)
{
    if (changed && s != store_summary(tx->s, s->namespace, s->job_id)) {
        s->modify_index = tx->index;
        store_put(tx->s, STORE_JOB_SUMMARIES, s);
    }
    nm_unref(s);
}

/* Returns how many groups of the job the summary does not contain yet. */
static uint32_t summary_count_missing(const struct nm_job_summary *s,
                                      const struct nm_job *j)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < j->task_groups.n; i++)
        n += !nm_dict_get(&s->summary, NM_AT(nm_task_group, j->task_groups, i)->name);
    return n;
}

/* Adds all missing groups at once: there can be thousands, and this way the existing
 * groups are moved only once. */
static void summary_add_groups(struct nm_job_summary *s, const struct nm_job *j,
                               uint32_t more)
{
    struct nm_arena *a = nm_arena_of(s);
    nm_dict had = s->summary, all = { .n = had.n };

    all.k = NM_GET_N(a, nm_array_capacity(had.n + more), const char *);
    all.v = NM_GET_N(a, nm_array_capacity(had.n + more), void *);
    for (uint32_t i = 0; i < had.n; i++) {
        all.k[i] = had.k[i];
        all.v[i] = had.v[i];
    }
    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const char *name = NM_AT(nm_task_group, j->task_groups, i)->name;

        if (had.n && nm_dict_get(&had, name))
            continue;
        assert(all.n < had.n + more); /* no two groups have the same name */
        all.k[all.n] = nm_arena_str(a, name);
        all.v[all.n++] = NM_NEW(a, nm_task_group_summary);
    }
    nm_map_normalize(&all, NM_K_DICT);
    s->summary = all;
}

static struct nm_job_summary *summary_new(struct fsm_tx *tx, const struct nm_job *j)
{
    struct nm_job_summary *s = NM_MAKE(nm_job_summary);
    struct nm_arena *a = nm_arena_of(s);

    s->job_id = nm_arena_str(a, j->id);
    s->namespace = nm_arena_str(a, j->namespace);
    s->children = NM_NEW(a, nm_job_children_summary);
    s->create_index = tx->index;
    return s;
}

void summary_update_for_job(struct fsm_tx *tx, const struct nm_job *j)
{
    const struct nm_job_summary *old = store_summary(tx->s, j->namespace, j->id);
    uint32_t more = old ? summary_count_missing(old, j) : j->task_groups.n;
    struct nm_job_summary *s;

    if (old && !more)
        return;
    s = old ? NM_COPY(NULL, nm_job_summary, old) : summary_new(tx, j);
    if (more)
        summary_add_groups(s, j, more);
    if (store_job_is_queued(tx->s, j))
        s = row_take_compact(&nm_job_summary_schema, s);
    summary_put(tx, s, true);
}

/* Returns the counter of a client status, or NULL. */
static int64_t *group_status_counter(struct nm_task_group_summary *g, const char *status)
{
    struct {
        const char *status;
        int64_t *n;
    } rows[] = {
        { "pending", &g->starting }, { "running", &g->running },
        { "failed", &g->failed },    { "complete", &g->complete },
        { "lost", &g->lost },        { "unknown", &g->unknown },
    };

    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        if (nm_streq(rows[i].status, status))
            return rows[i].n;
    }
    return NULL;
}

static void group_decrement(struct nm_task_group_summary *g, const char *status)
{
    int64_t *n;

    /* Terminated allocations stay counted. */
    if (nm_streq(status, "failed") || nm_streq(status, "complete"))
        return;
    n = group_status_counter(g, status);
    if (n && *n > 0)
        --*n;
}

void summary_update_for_alloc(struct fsm_tx *tx, const struct nm_alloc *alloc,
                              const struct nm_alloc *old)
{
    struct nm_job_summary *s;
    struct nm_task_group_summary *g;
    bool changed = false;

    if (!alloc->job)
        return;
    assert(!old || nm_streq(old->id, alloc->id));
    if (old ? nm_streq(old->client_status, alloc->client_status)
            : !nm_streq(alloc->desired_status, "run"))
        return;
    s = summary_open(tx, alloc->namespace, alloc->job_id);
    if (!s)
        return;
    assert(nm_streq(s->job_id, alloc->job_id));
    /* Do not count an allocation of an earlier instance of the job. */
    g = s->create_index == alloc->job->create_index
            ? summary_open_group(tx, s, alloc->task_group)
            : NULL;
    if (g) {
        int64_t *n = group_status_counter(g, alloc->client_status);

        if (!old) {
            g->starting++;
            if (g->queued > 0)
                g->queued--;
        } else {
            if (n)
                ++*n;
            group_decrement(g, old->client_status);
        }
        changed = true;
        csi_plugin_update_for_summary(tx, alloc->job, s);
    }
    summary_put(tx, s, changed);
}

void summary_update_for_eval(struct fsm_tx *tx, const struct nm_eval *e)
{
    struct nm_job_summary *s;
    bool changed = false;

    if (e->queued_allocations.n == 0)
        return;
    s = summary_open(tx, e->namespace, e->job_id);
    if (!s)
        return;
    for (uint32_t i = 0; i < e->queued_allocations.n; i++) {
        const char *name = e->queued_allocations.k[i];
        const struct nm_task_group_summary *g = nm_dict_get(&s->summary, name);
        int64_t queued = e->queued_allocations.v[i];

        if (!g || g->queued == queued)
            continue;
        summary_open_group(tx, s, name)->queued = queued;
        changed = true;
    }
    summary_put(tx, s, changed);
}

/* ---- rebuilding (nomad system reconcile summaries) --------------------------------- */

static void summary_add_alloc(struct nm_job_summary *s, const struct nm_alloc *a)
{
    struct nm_task_group_summary *g = nm_dict_get(&s->summary, a->task_group);
    int64_t *n = g ? group_status_counter(g, a->client_status) : NULL;

    assert(nm_streq(s->job_id, a->job_id));
    if (n)
        ++*n;
}

/* Recomputes the summary from the allocations of the job. Keeps the counts of queued
 * allocations, which come from the latest evaluation, and the counts of child jobs. */
static void summary_rebuild(struct fsm_tx *tx, const struct nm_job *j)
{
    const struct nm_job_summary *old = store_summary(tx->s, j->namespace, j->id);
    struct nm_job_summary *s = NM_MAKE(nm_job_summary);
    struct nm_arena *a = nm_arena_of(s);
    struct store_iter it = store_allocs_by_job(tx->s, j->namespace, j->id);
    const struct nm_alloc *alloc;

    s->job_id = nm_arena_str(a, j->id);
    s->namespace = nm_arena_str(a, j->namespace);
    s->create_index = old ? old->create_index : tx->index;
    s->children = old && old->children
                      ? NM_COPY(a, nm_job_children_summary, old->children)
                      : NM_NEW(a, nm_job_children_summary);
    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const struct nm_task_group *g = j->task_groups.v[i];
        const struct nm_task_group_summary *was =
            old ? nm_dict_get(&old->summary, g->name) : NULL;
        struct nm_task_group_summary *n = NM_NEW(a, nm_task_group_summary);

        n->queued = was ? was->queued : 0;
        nm_dict_put(a, &s->summary, nm_arena_str(a, g->name), n);
    }
    while ((alloc = store_next(&it)) != NULL) {
        if (alloc->job && alloc->job->create_index == j->create_index)
            summary_add_alloc(s, alloc);
    }
    summary_put(tx, s, true);
}

int apply_reconcile_summaries(struct fsm_tx *tx, struct nm_generic_request *req)
{
    struct store_iter it = store_jobs(tx->s, NULL, NULL);
    const struct nm_job *j;

    (void)req;
    while ((j = store_next(&it)) != NULL)
        summary_rebuild(tx, j);
    return 0;
}
