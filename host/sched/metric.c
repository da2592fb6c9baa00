/* SPDX-License-Identifier: Apache-2.0 */
/* Fills the placement metrics of an allocation (AllocMetric), which record why nodes were
 * not chosen, in Nomad's wording. */
#include "sched/ctx.h"

static void metric_count(struct ctx *c, nm_int_map *m, const char *key, int64_t n)
{
    nm_int_map_put(c->a, m, key, nm_int_map_get(m, key) + n);
}

struct nm_alloc_metric *metric_new(struct ctx *c, const struct nodeset *set)
{
    struct nm_alloc_metric *m = NM_NEW(c->a, nm_alloc_metric);

    assert(set->n_dcs <= c->v->dcs.n);
    m->nodes_in_pool = set->n;
    if (!c->system) /* Nomad's system scheduler omits the node pool, too. */
        m->node_pool = nm_empty(set->job->node_pool) ? "default" : set->job->node_pool;
    /* An empty map, not an absent one. */
    m->nodes_available.k = nm_arena_get(c->a, sizeof(char *));
    m->nodes_available.v = NM_GET(c->a, int64_t);
    for (uint32_t d = 0; d < set->n_dcs; d++) {
        if (set->by_dc[d])
            nm_int_map_put(c->a, &m->nodes_available, c->v->dcs.name[d], set->by_dc[d]);
    }
    return m;
}

void metric_add_filtered(struct ctx *c, struct nm_alloc_metric *m,
                         const struct nm_node *node, const char *reason, uint32_t n)
{
    m->nodes_filtered += n;
    if (!nm_empty(node->node_class))
        metric_count(c, &m->class_filtered, node->node_class, n);
    metric_count(c, &m->constraint_filtered, reason, n);
}

void metric_add_exhausted(struct ctx *c, struct nm_alloc_metric *m,
                          const struct nm_node *node, const char *dimension)
{
    m->nodes_exhausted++;
    if (!nm_empty(node->node_class))
        metric_count(c, &m->class_exhausted, node->node_class, 1);
    if (!nm_empty(dimension))
        metric_count(c, &m->dimension_exhausted, dimension, 1);
}

void metric_add_score(struct ctx *c, struct nm_alloc_metric *m,
                      const struct nm_node *node, const struct score *s)
{
    struct nm_node_score_meta *meta = NM_NEW(c->a, nm_node_score_meta);
    nm_float_map *to = &meta->scores;

    meta->node_id = nm_arena_str(c->a, node->id);
    to->k = nm_arena_get_n(c->a, SCORE_KINDS, sizeof(char *));
    to->v = NM_GET_N(c->a, SCORE_KINDS, double);
    for (int i = 0; i < SCORE_KINDS; i++) {
        if (!s->listed[i])
            continue;
        to->k[to->n] = score_names[i];
        to->v[to->n++] = s->v[i];
    }
    assert(to->n > 0); /* every score has at least one part */
    meta->norm_score = s->final;
    nm_list_push(c->a, &m->score_meta_data, meta);
}

/* Returns sum + each * n, or INT64_MAX if that is too large. */
static int64_t sum_add_product(int64_t sum, int64_t each, int64_t n)
{
    int64_t all;

    if (__builtin_mul_overflow(each, n, &all) || __builtin_add_overflow(sum, all, &sum))
        return INT64_MAX;
    return sum;
}

void metric_add_resources(struct ctx *c, struct nm_alloc_metric *m,
                          const struct nm_task_group *tg, int64_t n)
{
    if (!m->dimension_exhausted.n)
        return;
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *t = NM_AT(nm_task, tg->tasks, i);
        struct nm_resources *r = nm_dict_get(&m->resources_exhausted, t->name);

        ctx_count_work(c, WORK_VISIT);
        if (!t->resources)
            continue;
        if (!r) {
            r = NM_NEW(c->a, nm_resources);
            nm_dict_put(c->a, &m->resources_exhausted, t->name, r);
        }
        if (nm_int_map_get(&m->dimension_exhausted, "memory"))
            r->memory_mb = sum_add_product(r->memory_mb, t->resources->memory_mb, n);
        if (nm_int_map_get(&m->dimension_exhausted, "cpu"))
            r->cpu = sum_add_product(r->cpu, t->resources->cpu, n);
    }
}

void metric_add_failure(struct ctx *c, const struct nm_task_group *tg,
                        struct nm_alloc_metric *m)
{
    struct nm_alloc_metric *first = nm_dict_get(&c->failed, tg->name);

    if (!first) {
        metric_add_resources(c, m, tg, 1);
        nm_dict_put(c->a, &c->failed, tg->name, m);
        return;
    }
    metric_add_untried(c, tg, 1);
}

void metric_add_untried(struct ctx *c, const struct nm_task_group *tg, int64_t n)
{
    struct nm_alloc_metric *first = nm_dict_get(&c->failed, tg->name);

    assert(first && n > 0);
    first->coalesced_failures = sum_add_product(first->coalesced_failures, 1, n);
    metric_add_resources(c, first, tg, n);
}
