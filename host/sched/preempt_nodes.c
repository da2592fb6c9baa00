/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the node for a preemption. The first placement of a group examines each node
 * that has allocations of lower priority, and keeps its scores in a tournament tree.
 *
 * [P2] The scores of a node stay valid until the plan changes the node, or preempts
 *      another allocation of a group that the node watches (struct victim_group).
 * [P3] The choice and the random numbers that it uses are the same as if each placement
 *      examined all nodes. sched_check_choices() verifies this. */
#include "sched/node/tournament.h"
#include "sched/preempt.h"

#define WORK_KEPT 65536u /* bytes of working memory that are reused for the next node */

struct preempt_node {
    struct rank_score score; /* with its victims removed; without penalty and spreads */
    bool is_known;           /* the other members are up to date [P2] */
    bool has_victims;
    bool is_refused; /* ports, cores or the limit of allocations exclude the node */
};

/* The results for each node, kept only for the selector that preempted last. The
 * placements of a group follow each other, so one set of results suffices for a job with
 * thousands of groups. */
struct preempt_nodes {
    struct node_selector *selector;
    struct preempt_node *node; /* by slot */
    uint32_t n_slots;          /* length of `node`, which lacks slots added later */
    uint32_t *stale, n_stale;  /* slots that lost `is_known` since the last choice */
    double *tree;      /* tournament tree with the same leaves as the selector's tree */
    size_t dirty_seen; /* length of the view's dirty log at the last choice */
    struct nm_arena *work; /* memory for the examination of one node */
};

/* ---- one node ---------------------------------------------------------------------- */

static struct victim_search victim_search_make(const struct node_selector *selector,
                                               uint32_t slot, struct nm_arena *arena)
{
    return (struct victim_search){ .context = selector->context,
                                   .arena = arena,
                                   .job = selector->request.job,
                                   .slot = slot,
                                   .by_amounts = request_is_plain(&selector->request) };
}

/* Chooses the victims on a node, and hides them in the view. Also hides the stopping
 * allocations, whose resources become free without a victim. The caller restores
 * *ret_stopping allocations and the victims with view_show_allocs(). */
static nm_list victims_hide(struct node_selector *selector, struct victim_search *search,
                            uint32_t *ret_stopping)
{
    struct resource_amounts need = selector_node_need(selector, search->slot);
    nm_list victims = { 0 }, more;
    bool is_possible = true;

    ctx_count_work(selector->context,
                   WORK_DECODE +
                       selector->context->v->node[search->slot].n * WORK_INSPECT);
    *ret_stopping = view_hide_stopping(selector->context->v, search->slot);
    if (request_reserves_ports_or_cores(&selector->request))
        is_possible = preempt_find_reserved_victims(search, selector, &victims);
    else if (selector->request.has_devices)
        is_possible = preempt_find_device_victims(search, selector->request.tg, &victims);
    if (!is_possible)
        return victims;
    view_hide_allocs(selector->context->v, search->slot, &victims);
    if ((victims.n || *ret_stopping) &&
        view_fits(selector->context->v, search->slot, &need))
        return victims;
    more = preempt_find_victims(search, &need);
    view_hide_allocs(selector->context->v, search->slot, &more);
    for (uint32_t i = 0; i < more.n; i++)
        nm_list_push(search->arena, &victims, more.v[i]);
    return victims;
}

/* Returns true if an allocation that the job could preempt is already stopping. The job
 * then needs no other victim to get the node, whose client limits the wait. */
static bool node_has_stopping_victim(const struct node_selector *selector, uint32_t slot)
{
    const struct view_node *node = &selector->context->v->node[slot];

    for (uint32_t i = 0; node->n_stopping && i < node->n; i++)
        if (node->allocs[i]->is_terminal &&
            preempt_is_allowed(selector->request.job, node, node->allocs[i]))
            return true;
    return false;
}

bool preempt_try_node(struct node_selector *selector, uint32_t slot,
                      const struct choice_options *options, struct node_choice *ret,
                      struct rank_score *score)
{
    _cleanup_(nm_arena_freep) struct nm_arena *work = nm_arena_new();
    struct victim_search search = victim_search_make(selector, slot, work);
    bool has_stopping_victim = node_has_stopping_victim(selector, slot);
    struct resource_amounts need = selector_node_need(selector, slot);
    uint32_t stopping;
    nm_list victims = victims_hide(selector, &search, &stopping);
    /* Check with offer_is_possible() first: a failed assignment would consume random
     * numbers [P3]. */
    bool fits = (victims.n || has_stopping_victim) &&
                view_fits(selector->context->v, slot, &need) &&
                (search.by_amounts || offer_is_possible(selector, slot, work)) &&
                !selector_assign_resources(selector, slot, options, ret, score);

    view_show_allocs(selector->context->v, slot, stopping + victims.n);
    if (!fits)
        return false;
    ret->preempted = (nm_list){ 0 };
    for (uint32_t i = 0; i < victims.n; i++)
        nm_list_push(selector->context->arena, &ret->preempted,
                     (void *)(uintptr_t)store_alloc_open(victims.v[i]));
    score_add(score, SCORE_PREEMPTION, preempt_score(&victims), true);
    score_finish(score);
    ret->score = score->final;
    return true;
}

/* ---- the results of the nodes ------------------------------------------------------ */

static void victim_group_add_watcher(struct victim_group *group, uint32_t slot)
{
    if (group->n_watchers && group->watchers[group->n_watchers - 1] == slot)
        return;
    if (group->n_watchers == group->cap_watchers) {
        group->cap_watchers = group->cap_watchers ? group->cap_watchers * 2 : 16;
        group->watchers =
            nm_realloc(group->watchers, group->cap_watchers, sizeof *group->watchers);
    }
    group->watchers[group->n_watchers++] = slot;
}

static void node_update_priority_floor(struct view_node *node)
{
    node->priority_floor = INT64_MAX;
    for (uint32_t i = 0; i < node->n; i++)
        if (node->allocs[i]->job)
            node->priority_floor =
                NM_MIN(node->priority_floor, node->allocs[i]->job->priority);
}

static void preempt_nodes_examine(struct preempt_nodes *nodes, uint32_t slot)
{
    struct preempt_node *node = &nodes->node[slot];
    struct node_selector *selector = nodes->selector;
    struct cluster_view *view = selector->context->v;
    struct victim_search search;
    struct resource_amounts need;
    uint32_t stopping;
    nm_list victims;
    bool has_stopping_victim;

    node->is_known = true;
    node->has_victims = node->is_refused = false;
    if (!selector->context->in->all_nodes &&
        !preempt_may_find_victims(&view->node[slot], selector->request.job))
        return;
    selector->context->scores++;
    search = victim_search_make(selector, slot, nodes->work);
    need = selector_node_need(selector, slot);
    has_stopping_victim = node_has_stopping_victim(selector, slot);
    victims = victims_hide(selector, &search, &stopping);
    node->has_victims =
        (victims.n || has_stopping_victim) && view_fits(view, slot, &need);
    if (node->has_victims) {
        rank_score_node(&selector->rank, slot, &need, &node->score);
        offer_add_device_score(selector, slot, &node->score);
        score_add(&node->score, SCORE_PREEMPTION, preempt_score(&victims), true);
    }
    view_show_allocs(view, slot, stopping + victims.n);
    if (!victims.n)
        node_update_priority_floor(&view->node[slot]);
    for (uint32_t i = 0; i < search.depends_on.n; i++)
        victim_group_add_watcher(search.depends_on.v[i], slot);
    nm_arena_clear(nodes->work, WORK_KEPT);
}

static void preempt_nodes_forget(struct preempt_nodes *nodes, uint32_t slot)
{
    if (slot >= nodes->n_slots || !nodes->node[slot].is_known)
        return;
    nodes->node[slot].is_known = false;
    nodes->stale[nodes->n_stale++] = slot;
}

void preempt_count_victim(struct sched_context *context, const struct nm_alloc *victim)
{
    struct victim_group *group =
        victim_group_get(context, victim->namespace, victim->job_id, victim->task_group);

    group->preempted++;
    while (group->n_watchers)
        preempt_nodes_forget(context->preempt_nodes,
                             group->watchers[--group->n_watchers]);
}

void preempt_done(struct sched_context *context)
{
    if (context->preempt_nodes)
        nm_arena_free(context->preempt_nodes->work);
    if (!context->victim_groups)
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(context->victim_groups, &iter);)
        for (struct victim_group *group = iter.val; group; group = group->next)
            free(group->watchers);
    nm_map_free(context->victim_groups);
}

/* ---- the tree ---------------------------------------------------------------------- */

static struct preempt_nodes *preempt_nodes_get(struct sched_context *context)
{
    struct preempt_nodes *nodes = context->preempt_nodes;

    if (nodes)
        return nodes;
    nodes = context->preempt_nodes = NM_GET(context->scratch, struct preempt_nodes);
    nodes->node = NM_GET_N(context->scratch, context->v->n, struct preempt_node);
    nodes->stale = NM_GET_N(context->scratch, context->v->n, uint32_t);
    nodes->tree =
        NM_GET_N(context->scratch, 2 * (size_t)nm_array_capacity(context->v->n), double);
    nodes->n_slots = context->v->n;
    nodes->work = nm_arena_new();
    return nodes;
}

static double preempt_nodes_score_leaf(struct preempt_nodes *nodes, uint32_t leaf,
                                       bool penalty)
{
    struct node_selector *selector = nodes->selector;
    uint32_t slot = selector->candidates[leaf];
    const struct preempt_node *node = &nodes->node[slot];
    struct rank_score score;

    ctx_count_work(selector->context, WORK_VISIT);
    if (ctx_is_canceled(selector->context))
        return -INFINITY;
    if (!node->is_known)
        preempt_nodes_examine(nodes, slot);
    if (!node->has_victims || distinct_hosts_is_violated(selector, slot) ||
        distinct_find_violated(selector, slot))
        return -INFINITY;
    /* Score a refused node, too: scoring updates the lowest spread score so far, on which
     * later scores depend [P3]. */
    score = node->score;
    rank_score_placement(&selector->rank, slot, penalty, &score);
    score_finish(&score);
    if (node->is_refused)
        return -INFINITY;
    return isnan(score.final) ? 0 : score.final;
}

static void preempt_nodes_update_leaf(struct preempt_nodes *nodes, uint32_t slot,
                                      bool penalty)
{
    struct node_selector *selector = nodes->selector;
    uint32_t leaf = slot == VIEW_NONE ? selector->n : scores_find_leaf(selector, slot);

    if (leaf < selector->n)
        tournament_set(nodes->tree, selector->leaves, leaf,
                       preempt_nodes_score_leaf(nodes, leaf, penalty));
}

static void preempt_nodes_build_tree(struct preempt_nodes *nodes)
{
    const struct node_selector *selector = nodes->selector;

    for (uint32_t i = 0; i < selector->leaves; i++)
        nodes->tree[selector->leaves + i] =
            i < selector->n ? preempt_nodes_score_leaf(nodes, i, false) : -INFINITY;
    tournament_build(nodes->tree, selector->leaves);
}

/* Brings the tree up to date with the plan. */
static void preempt_nodes_update(struct preempt_nodes *nodes,
                                 struct node_selector *selector)
{
    const struct cluster_view *view = selector->context->v;
    bool is_new = nodes->selector != selector || selector->context->in->all_nodes;
    /* With these features, a placement changes scores or candidates everywhere. */
    bool rebuilds = is_new || selector->rank.n_spreads || selector->n_distinct ||
                    selector->request.volumes_change;

    nodes->selector = selector;
    for (uint32_t slot = 0; is_new && slot < nodes->n_slots; slot++)
        nodes->node[slot].is_known = false;
    for (size_t i = nodes->dirty_seen; !is_new && i < view->n_dirty; i++)
        preempt_nodes_forget(nodes, view->dirty[i]);
    nodes->dirty_seen = view->n_dirty;
    if (rebuilds)
        preempt_nodes_build_tree(nodes);
    for (uint32_t i = 0; !rebuilds && i < nodes->n_stale; i++)
        preempt_nodes_update_leaf(nodes, nodes->stale[i], false);
    nodes->n_stale = 0;
}

static void preempt_nodes_set_penalties(struct preempt_nodes *nodes,
                                        const struct choice_options *options, bool on)
{
    for (size_t i = 0; i < options->n_penalty; i++)
        preempt_nodes_update_leaf(
            nodes, view_find_slot(nodes->selector->context->v, options->penalty[i]), on);
}

bool preempt_choose_node(struct node_selector *selector,
                         const struct choice_options *options, struct node_choice *ret)
{
    struct preempt_nodes *nodes;
    struct rank_score score;
    uint32_t leaf;

    assert(!selector->shortlisted);
    if (!selector->n)
        return false;
    nodes = preempt_nodes_get(selector->context);
    preempt_nodes_update(nodes, selector);
    preempt_nodes_set_penalties(nodes, options, true);
    while (
        (leaf = tournament_best(nodes->tree, selector->leaves, selector->n)) <
            selector->n &&
        !preempt_try_node(selector, selector->candidates[leaf], options, ret, &score)) {
        nodes->node[selector->candidates[leaf]].is_refused = true;
        tournament_set(nodes->tree, selector->leaves, leaf, -INFINITY);
    }
    preempt_nodes_set_penalties(nodes, options, false);
    if (leaf == selector->n)
        return false;
    ret->metric =
        NM_SHALLOW(selector->context->arena, nm_alloc_metric, selector->filtered);
    metric_add_score(selector->context, ret->metric,
                     selector->context->v->node[ret->slot].node, &score);
    return true;
}
