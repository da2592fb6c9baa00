/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the constraints distinct_hosts and distinct_property: a job's existing
 * allocations exclude nodes for its further allocations. */
#include "sched/node/select.h"

static void distinct_add_constraints(struct selector *s, const nm_list *l, bool whole_job)
{
    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_constraint *con = NM_AT(nm_constraint, *l, i);
        struct distinct *d;

        if (!nm_streq(con->operand, "distinct_property"))
            continue;
        d = &s->distinct[s->n_distinct++];
        d->target = con->l_target;
        d->whole_job = whole_job;
        d->uses.count = nm_map_new();
        if (nm_parse_i64(con->r_target, &d->allowed) < 0)
            d->allowed = 1;
    }
}

void distinct_init(struct selector *s)
{
    const struct nm_task_group *tg = s->request.tg;
    size_t n = s->request.job->constraints.n + tg->constraints.n;

    for (uint32_t i = 0; i < tg->tasks.n; i++)
        n += NM_AT(nm_task, tg->tasks, i)->constraints.n;
    s->distinct = NM_GET_N(s->c->scratch, n + 1, struct distinct);
    distinct_add_constraints(s, &s->request.job->constraints, true);
    distinct_add_constraints(s, &tg->constraints, false);
    for (uint32_t i = 0; i < tg->tasks.n; i++)
        distinct_add_constraints(s, &NM_AT(nm_task, tg->tasks, i)->constraints, false);
    assert(s->n_distinct <= n);
}

void distinct_count_alloc(struct selector *s, uint32_t slot, int delta, bool own_group)
{
    const struct nm_node *node = s->c->v->node[slot].node;

    for (size_t i = 0; node && i < s->n_distinct; i++) {
        struct distinct *d = &s->distinct[i];
        const char *value;

        pace_count_check(s->c);
        if (!d->whole_job && !own_group)
            continue;
        if (sched_resolve_target(d->target, node, &value)) {
            int64_t n = uses_get(&d->uses, value) + delta;

            nm_map_put(d->uses.count, value, (void *)(intptr_t)(NM_MAX(n, 0) + 1));
        }
    }
}

const struct distinct *distinct_find_violated(struct selector *s, uint32_t slot)
{
    for (size_t i = 0; i < s->n_distinct; i++) {
        const struct distinct *d = &s->distinct[i];
        const char *value;

        pace_count_check(s->c);
        if (!sched_resolve_target(d->target, s->c->v->node[slot].node, &value) ||
            uses_get(&d->uses, value) >= d->allowed)
            return d;
    }
    return NULL;
}

bool distinct_hosts_is_violated(const struct selector *s, uint32_t slot)
{
    return (s->request.distinct_job && tally_get(&s->c->job_allocs->of_job, slot)) ||
           (s->request.distinct_group && tally_get(&s->rank.collisions, slot));
}

const char *distinct_explain(struct selector *s, uint32_t slot)
{
    const struct distinct *d;
    const char *value;

    if (distinct_hosts_is_violated(s, slot))
        return "distinct_hosts";
    d = distinct_find_violated(s, slot);
    if (!d)
        return NULL;
    if (!sched_resolve_target(d->target, s->c->v->node[slot].node, &value))
        return nm_arena_printf(s->c->a, "missing property \"%s\"", d->target);
    return nm_arena_printf(s->c->a, "distinct_property: %s=%s used by %lld allocs",
                           d->target, value, (long long)uses_get(&d->uses, value));
}

bool distinct_is_by_class(const struct selector *s)
{
    for (size_t i = 0; i < s->n_distinct; i++)
        if (sched_target_escapes(s->distinct[i].target))
            return false;
    return true;
}
