/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the resources that the namespaces of a quota use, and checks the quota: see
 * quota.h. */
#include "sched/quota.h"

/* ---- counting in the view ---------------------------------------------------------- */
void view_count_quota(struct cluster_view *view, const struct store_alloc *row, int sign)
{
    struct quota_use *use = nm_map_get(view->counted, row->namespace);

    if (use)
        store_usage_count(use, row, sign, &view->groups);
}

void view_add_stopping(struct cluster_view *view, const struct store_alloc *row)
{
    if (!view->counted || !nm_map_get(view->counted, row->namespace))
        return;
    store_alloc_ref(row);
    view_remove_stopping(view, row->id);
    nm_map_put(view->stopping, row->id, (void *)(uintptr_t)row);
    view_count_quota(view, row, 1);
}

void view_remove_stopping(struct cluster_view *view, const char *id)
{
    const struct store_alloc *row =
        view->stopping ? nm_map_del(view->stopping, id) : NULL;

    if (!row)
        return;
    view_count_quota(view, row, -1);
    store_alloc_unref(row);
}

void view_clear_quotas(struct cluster_view *view)
{
    for (struct nm_map_iter iter = { 0 };
         view->stopping && nm_map_next(view->stopping, &iter);)
        store_alloc_unref(iter.val);
    nm_map_free(nm_take(&view->stopping));
    for (struct nm_map_iter iter = { 0 };
         view->counted && nm_map_next(view->counted, &iter);) {
        quota_use_done(iter.val);
        free(iter.val);
    }
    nm_map_free(view->counted);
    view->counted = NULL;
    usage_groups_done(&view->groups);
}

/* Counts the allocations of the namespaces in `fresh`, all in one walk. The view does not
 * change during the walk, because only this evaluation uses it. */
static void quota_count_allocs(struct sched_context *context, const struct nm_map *fresh)
{
    struct cluster_view *view = context->v;

    for (size_t t = 0; t < VIEW_IDS; t++)
        for (uint32_t i = 0; i < view->ids[t].cap; i++) {
            const struct store_alloc *row = view->ids[t].v[i];
            struct quota_use *use = row ? nm_map_get(fresh, row->namespace) : NULL;

            if (use)
                store_usage_count(use, row, 1, &view->groups);
            ctx_count_work(context, WORK_VISIT);
        }
}

static struct quota_use *quota_use_get(struct cluster_view *view, struct nm_map *fresh,
                                       const char *ns)
{
    struct quota_use *use = nm_map_get(view->counted, ns);

    if (!use)
        use = nm_map_get(fresh, ns);
    if (!use) {
        use = nm_alloc(sizeof *use);
        nm_map_put(fresh, ns, use);
    }
    return use;
}

static void quota_load_namespaces(struct sched_context *context,
                                  struct sched_quota *quota)
{
    struct store_iter it = store_namespaces_by_quota(context->st, quota->spec->name);
    struct nm_map *fresh = nm_map_new();
    const struct nm_namespace *ns;
    size_t cap = 0;

    if (!context->v->counted) {
        context->v->counted = nm_map_new();
        context->v->stopping = nm_map_new();
    }
    while ((ns = store_next(&it)) != NULL) {
        if (quota->n == cap) {
            const struct quota_use **more;

            cap = cap ? cap * 2 : 8;
            more = nm_arena_get_n(context->arena, cap, sizeof *more);
            if (quota->n)
                memcpy(more, quota->use, quota->n * sizeof *more);
            quota->use = more;
        }
        quota->use[quota->n++] = quota_use_get(context->v, fresh, ns->name);
        ctx_count_work(context, WORK_VISIT);
    }
    if (nm_map_count(fresh))
        quota_count_allocs(context, fresh);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(fresh, &iter);)
        nm_map_put(context->v->counted, iter.key, iter.val);
    nm_map_free(fresh);
    assert(quota->n); /* at least the namespace of the job */
}

/* ---- replacements [Q2] ------------------------------------------------------------- */
/* Most allocations of one instance that a replacement can ignore. Only one of them runs,
 * but each one reserves resources of a node. */
#define PREDECESSORS_MAX 4

/* Returns the allocation if it has ended during its downloads, or NULL. Its replacement
 * also replaces the predecessor that it has kept running. */
static const struct nm_alloc *quota_find_link(const struct sched_context *context,
                                              const char *id)
{
    const struct nm_alloc *alloc;

    if (nm_empty(id) || view_find_alloc(context->v, id) ||
        nm_map_get(context->v->stopping, id))
        return NULL;
    alloc = store_alloc(context->st, id);
    return alloc && (alloc->is_prefetching || alloc->awaits_successor) ? alloc : NULL;
}

/* Returns the allocation if it is stopping, or NULL. Skips links to the predecessor. */
static const struct store_alloc *quota_find_stopping(const struct sched_context *context,
                                                     const char *id)
{
    const struct store_alloc *row;
    const struct nm_alloc *link;

    if (nm_empty(id) || !context->v->stopping)
        return NULL;
    while ((link = quota_find_link(context, id)) != NULL)
        id = nm_s(link->previous_allocation);
    row = view_find_alloc(context->v, id);
    return row && row->is_terminal ? row : nm_map_get(context->v->stopping, id);
}

/* Returns the predecessor that `row` can keep running during its downloads, or NULL.
 * After a failed download, that predecessor ends only when `row` is replaced. */
static const struct store_alloc *quota_find_kept(const struct sched_context *context,
                                                 const struct store_alloc *row)
{
    const struct nm_alloc *alloc = store_alloc(context->st, row->id);
    const struct nm_task_group *group =
        alloc && alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;

    if (!group || !jobspec_group_prefetches(alloc->job, group) ||
        !nm_state_is(alloc->client_status, NM_ALLOC_PENDING) ||
        sched_node_client(store_node(context->st, alloc->node_id)) != SCHED_CLIENT_OWN)
        return NULL;
    return quota_find_stopping(context, alloc->previous_allocation);
}

/* Lists the stopping allocation `id` and those that it keeps. Returns their number, or 0
 * if there are too many. */
static size_t quota_list_predecessors(const struct sched_context *context, const char *id,
                                      const struct store_alloc *ret[PREDECESSORS_MAX])
{
    const struct store_alloc *row = quota_find_stopping(context, id);
    size_t count = 0;

    for (; row && count < PREDECESSORS_MAX; row = quota_find_kept(context, row))
        ret[count++] = row;
    return row ? 0 : count;
}

/* Returns the version with which a replacement counts. A replacement in the version of
 * its predecessor does not grow, so a waiting update must not block it. */
static const struct nm_job *quota_select_version(const struct sched_context *context,
                                                 const struct nm_job *job,
                                                 const struct store_alloc *predecessor)
{
    return predecessor->job && predecessor->job->version == job->version ? context->job
                                                                         : job;
}

/* Returns what the replacements of this group and version of the job can ignore. */
static struct quota_use *quota_get_replaced(struct sched_context *context,
                                            const struct nm_job *job, const char *group)
{
    _cleanup_free_ char *key =
        nm_asprintf("%llu/%s", (unsigned long long)job->version, group);
    struct quota_use *use = nm_map_get(context->quota->replaced, key);

    if (!use) {
        use = nm_alloc(sizeof *use);
        nm_map_put(context->quota->replaced, key, use);
    }
    return use;
}

static struct quota_use *quota_get_started(struct sched_context *context,
                                           const char *group)
{
    struct quota_use *use = nm_map_get(context->quota->started, group);

    if (!use) {
        use = nm_alloc(sizeof *use);
        nm_map_put(context->quota->started, group, use);
    }
    return use;
}

/* Adds (sign 1) or subtracts (-1) a predecessor that is not in `replaced_ids` yet [Q3].
 */
static void quota_count_started(struct sched_context *context,
                                const struct store_alloc *row, int sign)
{
    const struct nm_alloc *alloc = store_alloc(context->st, row->id);

    if (alloc && jobspec_alloc_has_started(alloc) &&
        !nm_map_get(context->quota->replaced_ids, row->id))
        store_usage_count(quota_get_started(context, row->task_group), row, sign,
                          &context->v->groups);
}

/* Adds (sign 1) or subtracts (-1) the overlap that `use` contains for this allocation. */
static void quota_count_overlap(struct sched_context *context, struct quota_use *use,
                                const struct store_alloc *row, int sign)
{
    const struct quota_use *overlap = nm_map_get(context->quota->overlaps, row->id);

    if (overlap && use == quota_get_replaced(context, context->job, row->task_group))
        quota_use_merge(use, overlap, sign);
}

void quota_add_replaced(struct sched_context *context, const struct nm_job *job,
                        const char *id)
{
    const struct store_alloc *rows[PREDECESSORS_MAX];
    size_t count = quota_list_predecessors(context, id, rows);
    struct sched_quota *quota = context->quota;

    for (size_t i = 0; i < count; i++) {
        struct quota_use *overlap, *use;

        if (nm_map_get(quota->replaced_ids, rows[i]->id))
            continue;
        use = quota_get_replaced(context, quota_select_version(context, job, rows[0]),
                                 rows[i]->task_group);
        quota_count_started(context, rows[i], 1);
        nm_map_put(quota->replaced_ids, rows[i]->id, use);
        store_usage_count(use, rows[i], 1, &context->v->groups);
        store_usage_count(&quota->all_replaced, rows[i], 1, &context->v->groups);
        quota_count_overlap(context, use, rows[i], -1);
        if ((overlap = nm_map_del(quota->overlaps, rows[i]->id)) != NULL) {
            quota_use_merge(&quota->all_replaced, overlap, -1);
            quota_use_done(overlap);
            free(overlap);
        }
    }
}

/* Counts only the maximum of a waiting allocation and those that it keeps, because they
 * never run together. */
static void quota_ignore_overlap(struct sched_context *context,
                                 const struct store_alloc *waiting)
{
    const struct store_alloc *kept = quota_find_kept(context, waiting);
    const struct store_alloc *rows[PREDECESSORS_MAX + 1];
    size_t count = kept ? quota_list_predecessors(context, kept->id, rows) : 0;
    struct quota_use allocs[NM_COUNT(rows)] = { 0 }, *overlap;
    struct sched_quota *quota = context->quota;

    if (!count || nm_map_get(quota->overlaps, kept->id))
        return;
    rows[count++] = waiting;
    for (size_t i = 0; i < count; i++)
        store_usage_count(&allocs[i], rows[i], 1, &context->v->groups);
    overlap = nm_alloc(sizeof *overlap);
    quota_use_add_overlap(overlap, allocs, count);
    for (size_t i = 0; i < count; i++)
        quota_use_done(&allocs[i]);
    nm_map_put(quota->overlaps, kept->id, overlap);
    quota_use_merge(quota_get_replaced(context, context->job, kept->task_group), overlap,
                    1);
    quota_use_merge(&quota->all_replaced, overlap, 1);
}

/* Finds the predecessors of the live allocations of the job's current version, and the
 * instances that an earlier update keeps running. */
static void quota_load_replaced(struct sched_context *context)
{
    struct store_iter it =
        store_allocs_by_job(context->st, context->job->namespace, context->job->id);
    const struct store_alloc *row, *next;

    while ((row = store_next_alloc(&it)) != NULL) {
        const struct nm_alloc *link;
        const char *next_id;

        ctx_count_work(context, WORK_VISIT);
        if (!row->is_terminal || row->is_client_terminal)
            continue;
        next_id = nm_s(store_alloc_open(row)->next_allocation);
        while ((link = quota_find_link(context, next_id)) != NULL)
            next_id = nm_s(link->next_allocation);
        next = view_find_alloc(context->v, next_id);
        if (next && !next->is_terminal && next->job &&
            next->job->version == context->job->version)
            quota_add_replaced(context, context->job, row->id);
        else if (next && !next->is_terminal)
            quota_ignore_overlap(context, next);
        ctx_count_work(context, WORK_DECODE);
    }
}

/* ---- one evaluation ---------------------------------------------------------------- */
static void quota_load(struct sched_context *context)
{
    const struct nm_namespace *ns;
    struct sched_quota quota = { 0 };

    assert(!context->v->journal); /* the evaluation has not changed the view yet */
    if (!store_count(context->st, STORE_QUOTAS)) {
        if (context->v->counted)
            view_clear_quotas(context->v);
        return;
    }
    if (sched_job_stopped(context->job))
        return;
    ns = store_namespace(context->st, context->job->namespace);
    if (!ns || nm_empty(ns->quota))
        return;
    quota.spec = store_quota(context->st, ns->quota);
    quota.limit = quota.spec ? quota_limit_of(quota.spec, nm_empty(context->in->region)
                                                              ? "global"
                                                              : context->in->region)
                             : NULL;
    if (!quota.limit)
        return;
    nm_arena_keep(context->arena, nm_arena_of(quota.spec));
    quota_load_namespaces(context, &quota);
    context->quota = NM_GET(context->arena, struct sched_quota);
    quota.replaced = nm_map_new();
    quota.started = nm_map_new();
    quota.replaced_ids = nm_map_new();
    quota.overlaps = nm_map_new();
    *context->quota = quota;
    quota_load_replaced(context);
}

void quota_begin(struct sched_context *context)
{
    struct nm_quota_spec *spec;

    quota_load(context);
    if (!context->in->size_quota || sched_job_stopped(context->job))
        return;
    /* A namespace that is too large behaves like one whose quota is used up. */
    if (!context->quota) {
        context->quota = NM_GET(context->arena, struct sched_quota);
        context->quota->limit = NM_NEW(context->arena, nm_quota_limit);
        context->quota->replaced = nm_map_new();
        context->quota->started = nm_map_new();
        context->quota->replaced_ids = nm_map_new();
        context->quota->overlaps = nm_map_new();
    }
    spec = NM_NEW(context->arena, nm_quota_spec);
    spec->name = context->in->size_quota;
    context->quota->spec = spec;
}

static void quota_uses_free(struct nm_map *uses)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(uses, &iter);) {
        quota_use_done(iter.val);
        free(iter.val);
    }
    nm_map_free(uses);
}

void quota_end(struct sched_context *context)
{
    struct sched_quota *quota = context->quota;

    if (!quota)
        return;
    quota_uses_free(quota->replaced);
    quota_uses_free(quota->started);
    quota_uses_free(quota->overlaps);
    nm_map_free(quota->replaced_ids);
    quota_use_done(&quota->all_replaced);
}

/* ---- checking the quota ------------------------------------------------------------ */
static void quota_count_predecessors(struct sched_context *context, struct quota_use *use,
                                     const struct store_alloc **rows, size_t count,
                                     int sign)
{
    for (size_t i = 0; i < count; i++) {
        if (nm_map_get(context->quota->replaced_ids, rows[i]->id) != use)
            store_usage_count(use, rows[i], sign, &context->v->groups);
        quota_count_overlap(context, use, rows[i], -sign);
    }
}

/* Returns true if a replacement can ignore the predecessors of other instances [Q3]. */
static bool quota_shares_predecessors(struct sched_context *context,
                                      const struct quota_ask *one,
                                      const struct store_alloc **rows, size_t count)
{
    const struct quota_use *started = quota_get_started(context, one->tg->name);
    bool is_exceeded;

    for (size_t i = 0; i < count; i++)
        quota_count_started(context, rows[i], 1);
    is_exceeded = quota_limit_is_exceeded(context->quota->limit, &started, 1, one);
    for (size_t i = 0; i < count; i++)
        quota_count_started(context, rows[i], -1);
    return !is_exceeded;
}

bool quota_blocks_group(struct sched_context *context, const struct nm_job *job,
                        const struct nm_task_group *tg, const char *replaces,
                        struct nm_alloc_metric *metric)
{
    const struct store_alloc *predecessors[PREDECESSORS_MAX];
    size_t count = quota_list_predecessors(context, replaces, predecessors);
    struct quota_ask one = { job->node_pool, tg, ctx_oversubscribes(context, job), NULL };
    struct sched_quota *quota = context->quota;
    _cleanup_(quota_use_done) struct quota_use own = { 0 };
    struct quota_use *replaced = &own;

    if (context->in->size_quota) {
        nm_strings_push(context->arena, &metric->quota_exhausted,
                        "server.namespace_max_size exhausted");
        quota->hit = true;
        return true;
    }
    assert(quota->limit && quota->n);
    if (count && quota_shares_predecessors(context, &one, predecessors, count))
        replaced = quota_get_replaced(
            context, quota_select_version(context, job, predecessors[0]), tg->name);
    one.replaced = count ? replaced : NULL;
    quota_count_predecessors(context, replaced, predecessors, count, 1);
    quota_find_exceeded(quota->limit, quota->use, quota->n, &one, context->arena,
                        &metric->quota_exhausted);
    quota_count_predecessors(context, replaced, predecessors, count, -1);
    ctx_count_work(context, quota->n);
    quota->hit |= metric->quota_exhausted.n > 0;
    return metric->quota_exhausted.n > 0;
}

bool quota_limits_memory_max(const struct sched_context *context)
{
    const struct nm_quota_resources *resources =
        context->quota ? context->quota->limit->region_limit : NULL;

    for (uint32_t i = 0; resources && i < resources->node_pools.n; i++)
        if (NM_AT(nm_node_pool_limit, resources->node_pools, i)->memory_max_mb)
            return true;
    return resources && resources->memory_max_mb;
}

bool quota_is_needed_for_update(const struct sched_context *context,
                                const struct nm_alloc *alloc,
                                const struct nm_task_group *group)
{
    const struct nm_quota_resources *resources =
        context->quota ? context->quota->limit->region_limit : NULL;
    const struct store_alloc *row =
        resources ? view_find_alloc(context->v, alloc->id) : NULL;
    struct resource_amounts old, now;

    if (!row)
        return false;
    if (resources->node_pools.n &&
        !nm_streq(alloc->job->node_pool, context->job->node_pool))
        return true;
    /* The resources of each task are unchanged, but tasks can leave a phase that shared
     * them. An allocation neither gains nor loses memory_max in place. */
    old = res_of_group(sched_group(alloc->job, group->name), !row->lacks_memory_max);
    now = res_of_group(group, !row->lacks_memory_max);
    return now.cpu > old.cpu || now.cores > old.cores || now.memory > old.memory ||
           now.secrets > old.secrets ||
           (now.memory_max > old.memory_max && quota_limits_memory_max(context));
}

bool quota_is_exceeded(struct sched_context *context)
{
    const struct nm_namespace *ns =
        context->quota ? store_namespace(context->st, context->job->namespace) : NULL;
    const struct nm_quota_spec *spec =
        ns && !nm_empty(ns->quota) ? store_quota(context->st, ns->quota) : NULL;
    const struct nm_quota_limit *limit =
        spec ? quota_limit_of(spec, context->quota->limit->region) : NULL;

    for (uint32_t i = 0; limit && i < context->placed.n; i++) {
        const struct nm_alloc *alloc = context->placed.v[i];
        const struct nm_job *job = alloc->job ? alloc->job : context->job;
        struct quota_ask one = { job->node_pool, sched_group(job, alloc->task_group),
                                 ctx_oversubscribes(context, job),
                                 &context->quota->all_replaced };

        /* Check only one allocation of each group. The allocations of a group are
         * adjacent in the list. */
        if (i && nm_streq(alloc->task_group,
                          NM_AT(nm_alloc, context->placed, i - 1)->task_group))
            continue;
        if (one.tg &&
            quota_limit_is_exceeded(limit, context->quota->use, context->quota->n, &one))
            return true;
    }
    return false;
}
