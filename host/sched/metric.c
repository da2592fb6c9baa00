/* SPDX-License-Identifier: Apache-2.0 */
/* Fills the placement metrics of an allocation (AllocMetric), which record why nodes were
 * not chosen, in Nomad's wording. */
#include <stdckdint.h>

#include "sched/ctx.h"

/* A reason can quote the job, and each allocation stores its reasons. */
#define REASON_BYTES_MAX 2048
#define KEPT_BYTES_MAX 4096               /* of each map of reasons in an allocation */
#define ALL_REASONS_BYTES_MAX (32u << 20) /* of one evaluation */

static void metric_count(struct sched_context *context, nm_int_map *m, const char *key,
                         int64_t n)
{
    size_t length = strnlen(key, REASON_BYTES_MAX);

    while (length && (key[length] & 0xc0) == 0x80) /* inside of a UTF-8 character */
        length--;
    if (key[length])
        key = nm_arena_strn(context->arena, key, length);
    if (!nm_int_map_get(m, key)) {
        context->reason_bytes += length;
        if (context->reason_bytes > ALL_REASONS_BYTES_MAX)
            key = "other";
    }
    nm_int_map_put(context->arena, m, key, nm_int_map_get(m, key) + n);
}

struct nm_alloc_metric *metric_new(struct sched_context *context,
                                   const struct nodeset *set)
{
    struct nm_alloc_metric *metric = NM_NEW(context->arena, nm_alloc_metric);

    assert(set->n_dcs <= context->v->dcs.n);
    metric->nodes_in_pool = set->n;
    if (!context->system) /* Nomad's system scheduler omits the node pool, too. */
        metric->node_pool =
            nm_empty(set->job->node_pool) ? "default" : set->job->node_pool;
    /* An empty map, not an absent one. */
    metric->nodes_available.k = nm_arena_get(context->arena, sizeof(char *));
    metric->nodes_available.v = NM_GET(context->arena, int64_t);
    for (uint32_t d = 0; d < set->n_dcs; d++) {
        if (set->by_dc[d])
            nm_int_map_put(context->arena, &metric->nodes_available,
                           context->v->dcs.name[d], set->by_dc[d]);
    }
    return metric;
}

static void reasons_shorten(nm_int_map *reasons)
{
    enum { ENTRY_BYTES = 16 };
    size_t bytes = 0;

    for (uint32_t i = 0; i < reasons->n; i++) {
        bytes += ENTRY_BYTES + strlen(reasons->k[i]);
        if (bytes > KEPT_BYTES_MAX)
            reasons->n = i;
    }
}

struct nm_alloc_metric *metric_shorten(struct nm_alloc_metric *metric)
{
    if (metric) {
        reasons_shorten(&metric->constraint_filtered);
        reasons_shorten(&metric->dimension_exhausted);
    }
    return metric;
}

void metric_add_filtered(struct sched_context *context, struct nm_alloc_metric *metric,
                         const struct nm_node *node, const char *reason, uint32_t n)
{
    metric->nodes_filtered += n;
    if (!nm_empty(node->node_class))
        metric_count(context, &metric->class_filtered, node->node_class, n);
    metric_count(context, &metric->constraint_filtered, reason, n);
}

void metric_add_exhausted(struct sched_context *context, struct nm_alloc_metric *metric,
                          const struct nm_node *node, const char *dimension)
{
    metric->nodes_exhausted++;
    if (!nm_empty(node->node_class))
        metric_count(context, &metric->class_exhausted, node->node_class, 1);
    if (!nm_empty(dimension))
        metric_count(context, &metric->dimension_exhausted, dimension, 1);
}

void metric_add_score(struct sched_context *context, struct nm_alloc_metric *metric,
                      const struct nm_node *node, const struct rank_score *score)
{
    struct nm_node_score_meta *meta = NM_NEW(context->arena, nm_node_score_meta);
    nm_float_map *to = &meta->scores;

    meta->node_id = nm_arena_str(context->arena, node->id);
    to->k = nm_arena_get_n(context->arena, SCORE_KINDS, sizeof(char *));
    to->v = NM_GET_N(context->arena, SCORE_KINDS, double);
    for (int i = 0; i < SCORE_KINDS; i++) {
        if (!score->listed[i])
            continue;
        to->k[to->n] = score_names[i];
        to->v[to->n++] = score->v[i];
    }
    assert(to->n > 0); /* every score has at least one part */
    meta->norm_score = score->final;
    nm_list_push(context->arena, &metric->score_meta_data, meta);
}

/* Returns sum + each * n, or INT64_MAX if that is too large. */
static int64_t sum_add_product(int64_t sum, int64_t each, int64_t n)
{
    int64_t all;

    if (ckd_mul(&all, each, n) || ckd_add(&sum, sum, all))
        return INT64_MAX;
    return sum;
}

void metric_add_resources(struct sched_context *context, struct nm_alloc_metric *metric,
                          const struct nm_task_group *tg, int64_t n)
{
    if (!metric->dimension_exhausted.n)
        return;
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        struct nm_resources *resources =
            nm_dict_get(&metric->resources_exhausted, task->name);

        ctx_count_work(context, WORK_VISIT);
        if (!task->resources)
            continue;
        if (!resources) {
            resources = NM_NEW(context->arena, nm_resources);
            nm_dict_put(context->arena, &metric->resources_exhausted, task->name,
                        resources);
        }
        if (nm_int_map_get(&metric->dimension_exhausted, "memory"))
            resources->memory_mb =
                sum_add_product(resources->memory_mb, task->resources->memory_mb, n);
        if (nm_int_map_get(&metric->dimension_exhausted, "cpu"))
            resources->cpu = sum_add_product(resources->cpu, task->resources->cpu, n);
    }
}

void metric_add_failure(struct sched_context *context, const struct nm_task_group *tg,
                        struct nm_alloc_metric *metric)
{
    struct nm_alloc_metric *first = nm_dict_get(&context->failed, tg->name);

    if (!first) {
        metric_add_resources(context, metric, tg, 1);
        nm_dict_put(context->arena, &context->failed, tg->name, metric);
        return;
    }
    metric_add_untried(context, tg, 1);
}

void metric_add_untried(struct sched_context *context, const struct nm_task_group *tg,
                        int64_t n)
{
    struct nm_alloc_metric *first = nm_dict_get(&context->failed, tg->name);

    assert(first && n > 0);
    first->coalesced_failures = sum_add_product(first->coalesced_failures, 1, n);
    metric_add_resources(context, first, tg, n);
}
