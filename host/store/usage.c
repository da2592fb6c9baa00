/* SPDX-License-Identifier: Apache-2.0 */
/* Maintains the resource usage of each namespace. The usage is updated with every change
 * of allocations, variables and host volumes, so no caller has to iterate over them. The
 * usage is derived data: snapshots do not contain it.
 *
 * [U1] An allocation counts until its client reports the end, or it is lost. A stop does
 *      not end it, because the job decides how long its tasks continue. An update changes
 *      the usage only if it changes whether the allocation counts, its job or its group.
 * [U2] When a namespace and everything in it has been deleted, its entry is deleted
 *      too. */
#include "store/usage.h"

#include "store/internal.h"

#define VOLUME_MAX                                                                       \
    (INT64_C(1) << 50) /* bytes; larger sizes are clamped to this value                  \
                        */

struct usage_table {
    struct nm_map *by_ns;
    struct usage_groups groups;
};

struct usage_table *usages_new(void)
{
    struct usage_table *table = nm_alloc(sizeof *table);

    table->by_ns = nm_map_new();
    return table;
}

void usages_free(struct usage_table *table)
{
    if (!table)
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(table->by_ns, &iter);) {
        struct store_usage *one = iter.val;

        quota_use_done(&one->use);
        free(one);
    }
    nm_map_free(table->by_ns);
    usage_groups_done(&table->groups);
    free(table);
}

const struct store_usage *store_usage(const struct store *store, const char *ns)
{
    static const struct store_usage none;
    const struct store_usage *usage;

    assert(store->usage); /* a frozen store has no usage */
    usage = nm_map_get(store->usage->by_ns, nm_s(ns));
    return usage ? usage : &none;
}

static struct store_usage *usage_get_or_add(struct usage_table *table, const char *ns)
{
    struct store_usage *one = nm_map_get(table->by_ns, nm_s(ns));

    if (!one) {
        one = nm_alloc(sizeof *one);
        nm_map_put(table->by_ns, nm_s(ns), one);
    }
    return one;
}

static bool usage_is_empty(const struct store_usage *usage)
{
    for (uint32_t i = 0; i < usage->use.n; i++)
        if (usage->use.pool[i].allocs)
            return false;
    return !usage->variables && !usage->host_volumes;
}

/* [U2] Deletes the entry of a namespace if nothing is left of it. */
static void usage_remove_if_empty(struct store *store, const char *ns)
{
    struct store_usage *usage = nm_map_get(store->usage->by_ns, nm_s(ns));

    if (!usage || !usage_is_empty(usage) || store_namespace(store, nm_s(ns)))
        return;
    nm_map_del(store->usage->by_ns, nm_s(ns));
    quota_use_done(&usage->use);
    free(usage);
}

/* ---- allocations ------------------------------------------------------------------- */
#define MANY 32u /* a job with more groups than this gets an index of them */

void usage_groups_done(struct usage_groups *groups)
{
    for (size_t i = 0; i < NM_COUNT(groups->v); i++) {
        nm_map_free(groups->v[i].by_name);
        nm_unref(groups->v[i].job);
    }
    *groups = (struct usage_groups){ 0 };
}

/* Returns the groups of a job by name, from the cache. The cache is keyed by the job
 * object, which all allocations of a job version share. Without it, a job with thousands
 * of groups would be searched linearly for each group. */
static const struct nm_map *usage_groups_index(struct usage_groups *groups,
                                               const struct nm_job *job)
{
    size_t i = 0;

    while (i < NM_COUNT(groups->v) && groups->v[i].job != job)
        i++;
    if (i < NM_COUNT(groups->v))
        return groups->v[i].by_name;
    i = groups->next++ % NM_COUNT(groups->v);
    nm_map_free(groups->v[i].by_name);
    nm_unref(groups->v[i].job);
    groups->v[i].job = nm_ref(job);
    groups->v[i].by_name = nm_map_new();
    for (uint32_t k = 0; k < job->task_groups.n; k++)
        nm_map_put(groups->v[i].by_name,
                   nm_s(NM_AT(nm_task_group, job->task_groups, k)->name),
                   job->task_groups.v[k]);
    return groups->v[i].by_name;
}

static const struct nm_task_group *alloc_find_group(const struct store_alloc *row,
                                                    struct usage_groups *groups)
{
    const nm_list *l = row->job ? &row->job->task_groups : NULL;

    if (l && l->n > MANY)
        return nm_map_get(usage_groups_index(groups, row->job), nm_s(row->task_group));
    for (uint32_t i = 0; l && i < l->n; i++)
        if (nm_streq(NM_AT(nm_task_group, *l, i)->name, row->task_group))
            return l->v[i];
    return NULL;
}

void store_usage_count(struct quota_use *use, const struct store_alloc *row, int sign,
                       struct usage_groups *groups)
{
    const struct nm_task_group *tg = alloc_find_group(row, groups);
    /* If the job no longer exists, use the resources that the allocation has on its
     * node. */
    struct resource_amounts need = { .cpu = row->cpu,
                                     .memory = row->memory,
                                     .memory_max = row->memory };

    if (tg)
        need = res_of_group(tg, !row->lacks_memory_max);
    quota_use_add(use, row->job ? row->job->node_pool : NULL, &need, tg, sign);
}

static void usage_count_alloc(struct store *store, const struct store_alloc *row,
                              int sign, uint64_t index)
{
    struct store_usage *usage = usage_get_or_add(store->usage, row->namespace);

    assert(sign == 1 || sign == -1);
    store_usage_count(&usage->use, row, sign, &store->usage->groups);
    usage->index = NM_MAX(usage->index, index);
}

static void usage_update_alloc(struct store *store, const struct store_alloc *old,
                               const struct store_alloc *now, uint64_t index)
{
    bool was = old && !old->is_client_terminal, is = now && !now->is_client_terminal;

    if (was && is && old->job == now->job &&
        old->lacks_memory_max == now->lacks_memory_max &&
        nm_streq(old->task_group, now->task_group))
        return; /* [U1] */
    if (was)
        usage_count_alloc(store, old, -1, index);
    if (is)
        usage_count_alloc(store, now, 1, index);
    else if (was)
        usage_remove_if_empty(store, old->namespace);
}

/* ---- variables and volumes --------------------------------------------------------- */
static int64_t *usage_byte_counter(struct store *store, const char *ns,
                                   enum store_table table, uint64_t index)
{
    struct store_usage *usage = usage_get_or_add(store->usage, ns);

    usage->index = NM_MAX(usage->index, index);
    return table == STORE_VARIABLES ? &usage->variables : &usage->host_volumes;
}

static void usage_count_bytes(struct store *store, enum store_table table,
                              const void *row, int sign, uint64_t index)
{
    const struct nm_variable_encrypted *variable = row;
    const struct nm_host_volume *volume = row;

    if (row && table == STORE_VARIABLES)
        *usage_byte_counter(store, variable->namespace, table, index) +=
            sign * (int64_t)variable->data.n;
    else if (row)
        *usage_byte_counter(store, volume->namespace, table, index) +=
            sign * store_volume_bytes(volume);
}

int64_t store_volume_bytes(const struct nm_host_volume *volume)
{
    int64_t asked = NM_MAX(volume->requested_capacity_min_bytes,
                           volume->requested_capacity_max_bytes);

    if (volume->capacity_bytes > 0)
        asked = volume->capacity_bytes;
    return NM_MAX(NM_MIN(asked, VOLUME_MAX), 0);
}

/* Returns the position of a status in store.jobs_by_status, or -1. */
static int job_status_position(const char *status)
{
    return nm_state_is(status, NM_JOB_PENDING)   ? 0
           : nm_state_is(status, NM_JOB_RUNNING) ? 1
           : nm_state_is(status, NM_JOB_DEAD)    ? 2
                                                 : -1;
}

static void usage_update_job(struct store *store, const struct nm_job *old,
                             const struct nm_job *now)
{
    int from = old ? job_status_position(old->status) : -1;
    int to = now ? job_status_position(now->status) : -1;

    if (from >= 0)
        store->jobs_by_status[from]--;
    if (to >= 0)
        store->jobs_by_status[to]++;
}

size_t store_count_jobs(const struct store *store, const char *status)
{
    int at = job_status_position(status);

    assert(at >= 0);
    return store->jobs_by_status[at];
}

void usage_update(struct store *store, enum store_table table, const void *old,
                  const void *now, uint64_t index)
{
    const struct nm_variable_encrypted *variable = old;
    const struct nm_host_volume *volume = old;

    assert(old || now);
    namespace_sizes_update(store->sizes, table, old, now);
    if (table == STORE_ALLOCS) {
        usage_update_alloc(store, old, now, index);
    } else if (table == STORE_JOBS) {
        usage_update_job(store, old, now);
    } else if (table == STORE_VARIABLES || table == STORE_HOST_VOLUMES) {
        usage_count_bytes(store, table, old, -1, index);
        usage_count_bytes(store, table, now, 1, index);
        if (!now)
            usage_remove_if_empty(store, table == STORE_VARIABLES ? variable->namespace
                                                                  : volume->namespace);
    } else if (table == STORE_NAMESPACES && !now) {
        usage_remove_if_empty(store, ((const struct nm_namespace *)old)->name);
    }
}

static uint64_t row_modify_index(enum store_table table, const void *row)
{
    if (table == STORE_ALLOCS)
        return ((const struct store_alloc *)row)->modify_index;
    if (table == STORE_VARIABLES)
        return ((const struct nm_variable_encrypted *)row)->modify_index;
    return table == STORE_HOST_VOLUMES
               ? ((const struct nm_host_volume *)row)->modify_index
               : 0;
}

/* Computes the usage from a whole table after a restore. Each row counts with its own
 * modify index, so the usage gets the index of the row that changed last. */
void usage_load(struct store *store, enum store_table table, const void *const *rows,
                size_t count)
{
    for (size_t i = 0; i < count; i++)
        usage_update(store, table, NULL, rows[i], row_modify_index(table, rows[i]));
}

bool store_namespace_has_quota(const struct store *store, const char *name)
{
    const struct nm_namespace *namespace = store_namespace(store, name);

    return namespace && !nm_empty(namespace->quota);
}

bool store_job_uses_quota(const struct store *store, const struct nm_job *job)
{
    struct store_iter it = store_allocs_by_job(store, job->namespace, job->id);
    const struct store_alloc *alloc;

    if (!store_namespace_has_quota(store, job->namespace))
        return false;
    while ((alloc = store_next_alloc(&it)) != NULL)
        if (!alloc->is_client_terminal)
            return true;
    return false;
}
