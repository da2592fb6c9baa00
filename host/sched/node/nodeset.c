/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the set of nodes that a job can use: the ready nodes in its node pool and its
 * datacenters. The set contains either all ready nodes of an index group (index.h), or
 * none of them. */
#include "sched/node/select.h"

#define INDEX_PART 64u /* changed nodes that one batch repositions in the index */

/* Brings the index up to date with the view. A plan can have changed thousands of nodes.
 */
void ctx_update_index(struct ctx *c)
{
    while (!index_update(c->v, INDEX_PART))
        ctx_count_work(c, INDEX_PART * WORK_DECODE);
}

static void nodeset_add_group(struct nodeset *set, const struct view *v, uint32_t group)
{
    const struct index_group *g = &v->index.group[group];

    set->has_group[group] = true;
    set->group[set->n_groups++] = group;
    set->n += g->n;
    set->by_dc[g->dc_id] += g->n;
}

struct nodeset *nodeset_get(struct ctx *c, const struct nm_job *job)
{
    struct view *v = c->v;
    struct nodeset *set;
    bool any_pool = nm_empty(job->node_pool) || nm_streq(job->node_pool, "all");
    uint8_t *dc_ok;

    for (set = c->sets; set; set = set->next) {
        if (set->job == job)
            return set;
    }
    ctx_update_index(c);
    set = NM_GET(c->scratch, struct nodeset);
    set->job = job;
    set->from =
        v->n ? (uint32_t)(nm_hash64(c->eval->id, strlen(c->eval->id), 0) % v->n) : 0;
    set->n_dcs = v->dcs.n;
    set->by_dc = NM_GET_N(c->scratch, v->dcs.n + 1, int64_t);
    dc_ok = nm_arena_get(c->scratch, v->dcs.n + 1);
    for (uint32_t d = 0; d < v->dcs.n; d++) {
        dc_ok[d] = sched_datacenter_matches(&job->datacenters, v->dcs.name[d]);
        ctx_count_work(c, job->datacenters.n / 4);
    }
    set->group = NM_GET_N(c->scratch, v->index.n_groups + 1, uint32_t);
    set->has_group = nm_arena_get(c->scratch, v->index.n_groups + 1);
    for (uint32_t i = 0; i < v->index.n_groups; i++) {
        const struct index_group *g = &v->index.group[i];

        if (g->n && dc_ok[g->dc_id] &&
            (any_pool || nm_streq(v->pools.name[g->pool_id], job->node_pool)))
            nodeset_add_group(set, v, i);
    }
    assert(set->n <= v->n_ready);
    set->next = c->sets;
    c->sets = set;
    return set;
}

void nodeset_list_slots(struct ctx *c, struct nodeset *set)
{
    const struct view *v = c->v;
    uint32_t n = 0;

    if (set->slot)
        return;
    set->slot = NM_GET_N(c->scratch, set->n + 1, uint32_t);
    for (uint32_t k = 0; k < v->n; k++) {
        uint32_t i = k + set->from < v->n ? k + set->from : k + set->from - v->n;

        if (!v->ready[i] || !set->has_group[v->index.group_of[i]])
            continue;
        assert(v->node[i].node && n < set->n); /* only existing nodes are ready */
        set->slot[n++] = i;
    }
    assert(n == set->n); /* [N1] */
}
