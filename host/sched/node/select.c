/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses a node for an allocation: see select.h. */
#include "sched/node/select.h"

#include <math.h>

#include "sched/node/tournament.h"
#include "sched/preempt.h"
#include "sched/quota.h"
#include "sched/settled.h"

/* ---- existing allocations of the job ----------------------------------------------- */

/* Records how the number of allocations of one task group has changed on each node. A
 * selector that is created later replays these changes. */
struct job_group_allocs {
    const char *name;
    struct alloc_change {
        uint32_t slot;
        int32_t delta;
    } * note;
    size_t n, cap;
    struct node_selector *selectors; /* linked by next_of_group */
    struct job_group_allocs *next;
};

static struct job_group_allocs *job_allocs_get_group(struct sched_context *context,
                                                     const char *name)
{
    struct job_group_allocs *allocs = nm_map_get(context->job_allocs->by_name, name);

    if (allocs)
        return allocs;
    allocs = NM_GET(context->scratch, struct job_group_allocs);
    allocs->name = nm_arena_str(context->scratch, name);
    allocs->next = context->job_allocs->groups;
    context->job_allocs->groups = allocs;
    nm_map_put(context->job_allocs->by_name, allocs->name, allocs);
    return allocs;
}

static void job_allocs_note(struct sched_context *context,
                            struct job_group_allocs *allocs, uint32_t slot, int delta)
{
    tally_add(&context->job_allocs->of_job, slot, delta);
    if (allocs->n == allocs->cap) {
        allocs->cap = allocs->cap ? allocs->cap * 2 : 4;
        allocs->note = nm_realloc(allocs->note, allocs->cap, sizeof *allocs->note);
    }
    allocs->note[allocs->n++] = (struct alloc_change){ slot, delta };
}

static void job_allocs_count(struct sched_context *context, const char *group,
                             uint32_t slot, int delta)
{
    struct job_group_allocs *allocs = job_allocs_get_group(context, group);

    if (slot == VIEW_NONE || slot >= context->v->n)
        return;
    job_allocs_note(context, allocs, slot, delta);
    for (struct node_selector *selector = allocs->selectors; selector;
         selector = selector->next_of_group) {
        rank_count_alloc(&selector->rank, slot, delta);
        distinct_count_alloc(selector, slot, delta, true);
    }
    for (struct node_selector *selector = context->job_allocs->wide; selector;
         selector = selector->next_wide)
        if (!nm_streq(selector->request.tg->name, group))
            distinct_count_alloc(selector, slot, delta, false);
}

/* Adds all counts of `from`. A large job has thousands, so an empty tally gets a copy. */
static void tally_add_all(struct sched_context *context, struct rank_tally *tally,
                          const struct rank_tally *from)
{
    if (!tally->cap && from->cap) {
        *tally = *from;
        tally->v = nm_realloc(NULL, from->cap, sizeof *from->v);
        memcpy(tally->v, from->v, from->cap * sizeof *from->v);
        return;
    }
    for (uint32_t i = 0; i < from->cap; i++) {
        if (!from->v[i].n)
            continue;
        tally_add(tally, from->v[i].place - 1, (int)from->v[i].n);
        ctx_count_work(context, WORK_VISIT);
    }
}

static void job_allocs_count_settled(struct sched_context *context)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(context->settled->groups, &iter);) {
        const struct settled_group *group = iter.val;

        job_allocs_get_group(context, iter.key); /* for selector_apply_notes() */
        tally_add_all(context, &context->job_allocs->of_job, &group->on_node);
    }
}

static void job_allocs_count_stored(struct sched_context *context,
                                    const struct nm_alloc *alloc)
{
    if (!sched_alloc_terminal(alloc) && view_alloc_is_live(context->v, alloc->id))
        job_allocs_count(context, alloc->task_group,
                         view_find_slot(context->v, alloc->node_id), 1);
    ctx_count_work(context, WORK_VISIT);
}

/* Counts the job's allocations on each node: the live stored ones that this plan does not
 * stop, plus those that this plan places. */
static void job_allocs_load(struct sched_context *context, const struct nm_job *job)
{
    struct store_iter it = store_allocs_by_job(context->st, job->namespace, job->id);
    const struct store_alloc *row;

    assert(!context->job_allocs);
    context->job_allocs = NM_GET(context->scratch, struct job_allocs);
    context->job_allocs->by_name = nm_map_new();
    if (context->settled) {
        job_allocs_count_settled(context);
        for (uint32_t i = 0; i < context->allocs.n; i++)
            job_allocs_count_stored(context, context->allocs.v[i]);
    } else {
        while ((row = store_next_alloc(&it)) != NULL) {
            if (!row->is_terminal && view_alloc_is_live(context->v, row->id))
                job_allocs_count(context, row->task_group,
                                 view_find_slot(context->v, row->node_id), 1);
            ctx_count_work(context, WORK_VISIT);
        }
    }
    for (uint32_t i = 0; i < context->placed.n; i++) {
        const struct nm_alloc *alloc = context->placed.v[i];

        job_allocs_count(context, alloc->task_group,
                         view_find_slot(context->v, alloc->node_id), 1);
    }
}

static void job_allocs_free(struct sched_context *context)
{
    for (struct job_group_allocs *allocs =
             context->job_allocs ? context->job_allocs->groups : NULL;
         allocs; allocs = allocs->next) {
        free(allocs->note);
        ctx_count_work(context, WORK_VISIT);
    }
    if (!context->job_allocs)
        return;
    nm_map_free(context->job_allocs->by_name);
    tally_done(&context->job_allocs->of_job);
}

/* ---- creating a selector ----------------------------------------------------------- */
static void selector_count_on_node(struct node_selector *selector, uint32_t slot,
                                   int delta, bool is_own_group)
{
    if (is_own_group)
        rank_count_alloc(&selector->rank, slot, delta);
    distinct_count_alloc(selector, slot, delta, is_own_group);
}

static void selector_count_settled(struct node_selector *selector, const char *group,
                                   bool is_own_group)
{
    const struct rank_tally *tally =
        &settled_get_group(selector->context, group)->on_node;

    if (!selector->rank.n_spreads && !selector->n_distinct) {
        assert(is_own_group);
        tally_add_all(selector->context, &selector->rank.collisions, tally);
        return;
    }
    for (uint32_t i = 0; i < tally->cap; i++)
        if (tally->v[i].n)
            selector_count_on_node(selector, tally->v[i].place - 1, (int)tally->v[i].n,
                                   is_own_group);
}

static void selector_apply_notes(struct node_selector *selector,
                                 const struct job_group_allocs *own)
{
    for (const struct job_group_allocs *allocs =
             selector->wide ? selector->context->job_allocs->groups : own;
         allocs; allocs = selector->wide ? allocs->next : NULL) {
        selector_count_settled(selector, allocs->name, allocs == own);
        for (size_t i = 0; i < allocs->n; i++)
            selector_count_on_node(selector, allocs->note[i].slot, allocs->note[i].delta,
                                   allocs == own);
    }
}

/* Returns a cache of feasible classes for an older job version, which is placed beside
 * canaries and has its own constraints. */
static struct feasible_eligibility *eligibility_new(struct sched_context *context,
                                                    const struct nm_job *job)
{
    struct feasible_eligibility *own =
        NM_GET(context->scratch, struct feasible_eligibility);

    eligibility_init(own, context->v, job, context->scratch);
    /* A blocked evaluation must also wait for classes that only this version can use. */
    context->elig.job_escaped = true;
    return own;
}

static bool group_has_device_affinities(const struct nm_task_group *tg)
{
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_resources *resources = NM_AT(nm_task, tg->tasks, i)->resources;

        for (uint32_t k = 0; resources && k < resources->devices.n; k++)
            if (NM_AT(nm_requested_device, resources->devices, k)->affinities.n)
                return true;
    }
    return false;
}

struct node_selector *selector_get(struct sched_context *context,
                                   const struct nm_job *job,
                                   const struct nm_task_group *tg)
{
    bool is_current = !context->job || job->version == context->job->version;
    double own_weights = 0;
    struct job_group_allocs *allocs;
    struct node_selector *selector;

    if (!context->job_allocs)
        job_allocs_load(context, job);
    allocs = job_allocs_get_group(context, tg->name);
    for (selector = allocs->selectors; selector; selector = selector->next_of_group) {
        /* The copies of a version's group differ only in the count, for a failover. */
        if (selector->request.job == job && selector->request.tg->count == tg->count)
            return selector;
    }
    ctx_count_work(context, WORK_PREPARE);
    selector = NM_GET(context->scratch, struct node_selector);
    selector->context = context;
    group_request_init(&selector->request, job, tg,
                       is_current ? &context->elig : eligibility_new(context, job),
                       ctx_oversubscribes(context, job), context->arena);
    selector->request.context = context;
    selector->request.st = context->st;
    rank_init(&selector->rank, &selector->request,
              is_current ? &context->spread_weights : &own_weights,
              context->spread_algorithm, context->system, context->scratch);
    distinct_init(selector);
    selector->has_device_affinities = group_has_device_affinities(tg);
    for (size_t i = 0; i < selector->n_distinct; i++)
        selector->wide |= selector->distinct[i].whole_job;
    selector->set = nodeset_get(context, job);
    shortlist_init(selector);
    selector_apply_notes(selector, allocs);
    selector->next = context->selectors;
    context->selectors = selector;
    selector->next_of_group = allocs->selectors;
    allocs->selectors = selector;
    if (selector->wide) {
        selector->next_wide = context->job_allocs->wide;
        context->job_allocs->wide = selector;
    }
    return selector;
}

void selector_count_alloc(struct sched_context *context, const struct nm_alloc *alloc,
                          int delta)
{
    if (!context->job_allocs || !context->job ||
        !nm_streq(alloc->job_id, context->job->id) ||
        !nm_streq(alloc->namespace, context->job->namespace))
        return;
    job_allocs_count(context, alloc->task_group,
                     view_find_slot(context->v, alloc->node_id), delta);
}

void selector_free_all(struct sched_context *context)
{
    job_allocs_free(context);
    preempt_done(context);
    for (struct node_selector *selector = context->selectors; selector;
         selector = selector->next) {
        rank_done(&selector->rank);
        for (size_t i = 0; i < selector->n_distinct; i++)
            nm_map_free(selector->distinct[i].uses.count);
        free(selector->refused);
        ctx_count_work(context, WORK_DECODE);
    }
}

/* ---- the tree ---------------------------------------------------------------------- */

struct resource_amounts selector_node_need(const struct node_selector *selector,
                                           uint32_t slot)
{
    struct resource_amounts need = selector->request.need;

    need.cpu += selector->request.cores * selector->context->v->node[slot].core_mhz;
    need.memory -= selector->unreserved_mb;
    return need;
}

static double scores_compute_leaf(struct node_selector *selector, uint32_t leaf,
                                  bool penalty)
{
    uint32_t slot = selector->candidates[leaf];
    struct resource_amounts need = selector_node_need(selector, slot);
    struct rank_score score;

    assert(leaf < selector->n);
    selector->rejected[leaf] = NULL;
    if (ctx_is_canceled(selector->context) ||
        !view_fits(selector->context->v, slot, &need))
        return -INFINITY;
    if (!view_has_devices(selector->context->v, slot, selector->request.devices)) {
        selector->rejected[leaf] = "devices: no devices match request";
        return -INFINITY;
    }
    if (distinct_hosts_is_violated(selector, slot) ||
        distinct_find_violated(selector, slot))
        return -INFINITY;
    selector->context->scores++;
    rank_score(&selector->rank, slot, &need, penalty, &score);
    offer_add_device_score(selector, slot, &score);
    score_finish(&score);
    /* NaN cannot be compared and would break the tree. */
    return isnan(score.final) ? 0 : score.final;
}

void scores_set_leaf(struct node_selector *selector, uint32_t leaf, double value)
{
    assert(leaf < selector->n);
    tournament_set(selector->tree, selector->leaves, leaf, value);
}

static void scores_compute_all(struct node_selector *selector)
{
    for (uint32_t i = 0; i < selector->leaves; i++) {
        selector->tree[selector->leaves + i] =
            i < selector->n ? scores_compute_leaf(selector, i, false) : -INFINITY;
        ctx_count_work(selector->context, WORK_VISIT);
    }
    tournament_build(selector->tree, selector->leaves);
    selector->dirty_seen = selector->context->v->n_dirty;
}

uint32_t scores_best_leaf(const struct node_selector *selector)
{
    return tournament_best(selector->tree, selector->leaves, selector->n);
}

uint32_t scores_find_leaf(const struct node_selector *selector, uint32_t slot)
{
    uint32_t position = slot_position(slot, selector->set->from), first = 0,
             end = selector->n;

    while (first < end) {
        uint32_t middle = first + (end - first) / 2;

        if (slot_position(selector->candidates[middle], selector->set->from) < position)
            first = middle + 1;
        else
            end = middle;
    }
    return first < selector->n && selector->candidates[first] == slot ? first
                                                                      : selector->n;
}

void selector_reserve(struct node_selector *selector, uint32_t n)
{
    if (selector->capacity && n <= selector->capacity)
        return;
    selector->capacity = nm_array_capacity(n);
    selector->candidates =
        NM_GET_N(selector->context->scratch, selector->capacity, uint32_t);
    selector->tree =
        NM_GET_N(selector->context->scratch, 2 * (size_t)selector->capacity, double);
    selector->rejected =
        NM_GET_N(selector->context->scratch, selector->capacity, const char *);
}

void scores_build(struct node_selector *selector)
{
    for (selector->leaves = 1; selector->leaves < selector->n; selector->leaves *= 2)
        ;
    assert(selector->leaves >= selector->n && selector->leaves <= selector->capacity);
    scores_compute_all(selector);
}

/* Checks the feasibility of every node of the set, and makes the feasible nodes the
 * candidates. */
static void selector_filter_nodes(struct node_selector *selector)
{
    struct sched_context *context = selector->context;

    nodeset_list_slots(context, selector->set);
    selector->filtered = metric_new(context, selector->set);
    selector_reserve(selector, selector->set->n);
    selector->n = 0;
    for (uint32_t i = 0; i < selector->set->n; i++) {
        uint32_t slot = selector->set->slot[i];
        const char *reason = group_request_check_node(&selector->request, slot);

        if (reason)
            metric_add_filtered(context, selector->filtered, context->v->node[slot].node,
                                reason, 1);
        else
            selector->candidates[selector->n++] = slot;
        ctx_count_work(context, WORK_VISIT);
    }
    selector->feasible = selector->n;
    selector->filtered->nodes_evaluated = selector->set->n;
    assert(selector->n + (uint64_t)selector->filtered->nodes_filtered ==
           selector->set->n);
}

static void selector_build_tree(struct node_selector *selector)
{
    assert(!selector->built || selector->request.volumes_change);
    selector->built = true;
    if (selector->by_group) {
        shortlist_filter_groups(selector);
        shortlist_build(selector);
    } else {
        selector_filter_nodes(selector);
        scores_build(selector);
    }
}

/* Updates the tree after changes that concern many nodes. */
static void selector_update_all_leaves(struct node_selector *selector)
{
    selector->n_refused = 0;
    if (selector->shortlisted)
        shortlist_build(selector);
    else
        scores_compute_all(selector);
}

/* Updates the leaves of the index groups whose standing has changed [S2], and clears all
 * rejections. Returns false if the caller must update all leaves instead. */
static bool selector_update_group_leaves(struct node_selector *selector)
{
    const uint32_t *group_of = selector->context->v->index.group_of;

    if (!selector->standings || shortlist_update_standings(selector))
        return false;
    selector->is_reused = true;
    selector->n_refused = 0;
    for (uint32_t leaf = 0; leaf < selector->n; leaf++) {
        if (selector->rejected[leaf] ||
            selector->standings[group_of[selector->candidates[leaf]]].has_changed)
            scores_set_leaf(selector, leaf, scores_compute_leaf(selector, leaf, false));
        ctx_count_work(selector->context, WORK_VISIT);
    }
    return true;
}

/* Updates the tree with the changes that the plan has made since the last update. */
static void selector_update_tree(struct node_selector *selector)
{
    const struct cluster_view *view = selector->context->v;
    bool outdated = false;

    assert(
        selector->dirty_seen <=
        view->n_dirty); /* [V4] the dirty log is not truncated while an evaluation runs */
    if (!selector->built || selector->request.volumes_change) {
        selector_build_tree(selector);
        return;
    }
    if ((selector->rank.n_spreads || selector->n_distinct) &&
        selector->dirty_seen != view->n_dirty &&
        !selector_update_group_leaves(selector)) {
        selector_update_all_leaves(selector);
        return;
    }
    for (; selector->dirty_seen < view->n_dirty; selector->dirty_seen++) {
        uint32_t slot = view->dirty[selector->dirty_seen],
                 leaf = scores_find_leaf(selector, slot);

        shortlist_forget(selector, slot);
        if (leaf < selector->n)
            scores_set_leaf(selector, leaf, scores_compute_leaf(selector, leaf, false));
        else
            outdated = outdated || shortlist_lacks(selector, slot);
    }
    if (outdated)
        shortlist_build(selector);
}

/* ---- choosing a node --------------------------------------------------------------- */

bool node_has_penalty(const struct choice_options *options, const char *node_id)
{
    for (size_t i = 0; i < options->n_penalty; i++) {
        if (nm_streq(options->penalty[i], node_id))
            return true;
    }
    return false;
}

static void scores_set_penalties(struct node_selector *selector,
                                 const struct choice_options *options, bool on)
{
    for (size_t i = 0; i < options->n_penalty; i++) {
        uint32_t slot = view_find_slot(selector->context->v, options->penalty[i]);
        uint32_t leaf =
            slot == VIEW_NONE ? selector->n : scores_find_leaf(selector, slot);

        if (leaf < selector->n && !selector->rejected[leaf])
            scores_set_leaf(selector, leaf, scores_compute_leaf(selector, leaf, on));
    }
}

static void selector_score_node(struct node_selector *selector, uint32_t slot,
                                const struct choice_options *options,
                                struct rank_score *ret)
{
    struct resource_amounts need = selector_node_need(selector, slot);

    rank_score(&selector->rank, slot, &need,
               node_has_penalty(options, selector->context->v->node[slot].node->id), ret);
}

static struct nm_resources *
selector_get_shared(struct node_selector *selector,
                    const struct nm_allocated_resources *resources)
{
    struct nm_resources *shared =
        resources == selector->plain_offer ? selector->plain_shared : NULL;

    if (shared)
        return shared;
    shared = NM_NEW(selector->context->arena, nm_resources);
    shared->disk_mb = group_disk(selector->request.tg);
    shared->networks = resources->shared->networks;
    if (resources == selector->plain_offer)
        selector->plain_shared = shared;
    return shared;
}

const char *selector_assign_resources(struct node_selector *selector, uint32_t slot,
                                      const struct choice_options *options,
                                      struct node_choice *ret, struct rank_score *score)
{
    double matched = 0, weights = 0;
    const char *reason = offer_make(selector, slot, &ret->resources, &matched, &weights);

    if (reason)
        return reason;
    selector_score_node(selector, slot, options, score);
    if (weights != 0)
        score_add(score, SCORE_DEVICES, matched / weights, true);
    score_finish(score);
    ret->slot = slot;
    ret->shared = selector_get_shared(selector, ret->resources);
    ret->score = score->final;
    return NULL;
}

static bool scores_are_equal(const struct rank_score *left,
                             const struct rank_score *right)
{
    for (int i = 0; i < SCORE_KINDS; i++)
        if (left->listed[i] != right->listed[i] || left->has[i] != right->has[i] ||
            left->v[i] != right->v[i])
            return false;
    return true;
}

/* Adds a node's score to the metric. Most top nodes were also top nodes of the previous
 * choice, so the metrics share these score objects. */
static void selector_list_score(struct node_selector *selector,
                                struct nm_alloc_metric *metric,
                                struct listed_score *score)
{
    for (int i = 0; i < SCORE_TOP && selector->listed[i].meta; i++) {
        if (selector->listed[i].slot != score->slot ||
            !scores_are_equal(&selector->listed[i].score, &score->score))
            continue;
        score->meta = selector->listed[i].meta;
        nm_list_push(selector->context->arena, &metric->score_meta_data, score->meta);
        return;
    }
    metric_add_score(selector->context, metric,
                     selector->context->v->node[score->slot].node, &score->score);
    score->meta = metric->score_meta_data.v[metric->score_meta_data.n - 1];
}

/* Adds the scores of the best nodes to the metric. The tree is restored afterwards. */
static void selector_record_best(struct node_selector *selector,
                                 const struct choice_options *options,
                                 struct nm_alloc_metric *metric, uint32_t chosen,
                                 const struct rank_score *chosen_score)
{
    struct listed_score listed[SCORE_TOP];
    uint32_t leaf[SCORE_TOP];
    double was[SCORE_TOP];
    int n = 0;

    for (; n < SCORE_TOP; n++) {
        uint32_t w = scores_best_leaf(selector);
        struct listed_score *score = &listed[n];

        if (w == selector->n)
            break;
        leaf[n] = w;
        was[n] = selector->tree[selector->leaves + w];
        score->slot = selector->candidates[w];
        if (score->slot == chosen) {
            score->score = *chosen_score;
        } else {
            selector_score_node(selector, score->slot, options, &score->score);
            offer_add_device_score(selector, score->slot, &score->score);
            score_finish(&score->score);
        }
        selector_list_score(selector, metric, score);
        scores_set_leaf(selector, w, -INFINITY);
    }
    memcpy(selector->listed, listed, (size_t)n * sizeof *listed);
    while (n--)
        scores_set_leaf(selector, leaf[n], was[n]);
}

/* Records for every candidate why it could not be used. */
static void selector_record_failures(struct node_selector *selector,
                                     struct nm_alloc_metric *metric)
{
    struct sched_context *context = selector->context;

    for (uint32_t i = 0; i < selector->n; i++) {
        const struct nm_node *node = context->v->node[selector->candidates[i]].node;
        struct resource_amounts need =
            selector_node_need(selector, selector->candidates[i]);
        const char *reason = distinct_explain(selector, selector->candidates[i]);

        ctx_count_work(context, WORK_VISIT);
        if (reason) {
            metric_add_filtered(context, metric, node, reason, 1);
            continue;
        }
        reason = view_exhausted_dimension(context->v, selector->candidates[i], &need);
        if (!reason)
            reason = selector->rejected[i];
        if (reason)
            metric_add_exhausted(context, metric, node, reason);
    }
}

static bool selector_choose_preferred(struct node_selector *selector,
                                      const struct choice_options *options,
                                      struct node_choice *ret)
{
    uint32_t slot = options->preferred
                        ? view_find_slot(selector->context->v, options->preferred)
                        : VIEW_NONE;
    uint32_t leaf, hidden;
    struct rank_score score;
    const char *rejected;
    bool fits;

    if (slot == VIEW_NONE)
        return false;
    shortlist_replace_by_all(selector);
    leaf = scores_find_leaf(selector, slot);
    if (leaf == selector->n)
        return false;
    /* A stopping allocation must not separate a replacement from its disk. */
    hidden = view_hide_stopping(selector->context->v, slot);
    rejected = selector->rejected[leaf];
    fits = !isinf(hidden ? scores_compute_leaf(selector, leaf, false)
                         : selector->tree[selector->leaves + leaf]) &&
           !selector_assign_resources(selector, slot, options, ret, &score);
    selector->rejected[leaf] = rejected;
    view_show_allocs(selector->context->v, slot, hidden);
    if (!fits)
        return false;
    ret->metric = NM_COPY(selector->context->arena, nm_alloc_metric, selector->filtered);
    metric_add_score(selector->context, ret->metric,
                     selector->context->v->node[slot].node, &score);
    return true;
}

/* Returns the best leaf of all nodes, or selector->n. Grows the shortlist until no node
 * outside of it can be better. */
static uint32_t selector_best_leaf(struct node_selector *selector,
                                   const struct choice_options *options)
{
    while (!shortlist_is_sufficient(selector)) {
        shortlist_grow(selector);
        scores_set_penalties(selector, options, true);
    }
    return scores_best_leaf(selector);
}

bool selector_choose(struct node_selector *selector, const struct choice_options *options,
                     struct node_choice *ret)
{
    struct rank_score score;
    uint32_t leaf;

    memset(ret, 0, sizeof *ret);
    selector->request.alloc_name = nm_s(options->alloc_name);
    selector->request.replaces = options->replaces;
    selector->request.is_canary = options->is_canary;
    selector_update_tree(selector);
    if (selector->context->quota && selector->feasible) {
        ret->metric =
            NM_COPY(selector->context->arena, nm_alloc_metric, selector->filtered);
        if (quota_blocks_group(selector->context, selector->request.job,
                               selector->request.tg, options->replaces, ret->metric))
            return false;
        ret->metric = NULL;
    }
    if (selector_choose_preferred(selector, options, ret))
        return true;
    /* If a spread has pushed a node's mean below -1, a penalty raises that mean, so any
     * node could win. */
    if (options->n_penalty && selector->rank.n_spreads)
        shortlist_replace_by_all(selector);
    scores_set_penalties(selector, options, true);
    while ((leaf = selector_best_leaf(selector, options)) < selector->n) {
        const char *reason = selector_assign_resources(
            selector, selector->candidates[leaf], options, ret, &score);

        if (!reason)
            break;
        selector->rejected[leaf] = reason;
        scores_set_leaf(selector, leaf, -INFINITY);
        shortlist_refuse(selector, selector->candidates[leaf], reason);
    }
    if (leaf < selector->n) {
        assert(ret->resources && ret->slot == selector->candidates[leaf]);
        ret->metric =
            NM_SHALLOW(selector->context->arena, nm_alloc_metric, selector->filtered);
        selector_record_best(selector, options, ret->metric, ret->slot, &score);
    }
    scores_set_penalties(selector, options, false);
    if (!ret->metric)
        shortlist_replace_by_all(selector);
    if (ret->metric || (options->preempt && preempt_choose_node(selector, options, ret)))
        return true;
    ret->metric = NM_COPY(selector->context->arena, nm_alloc_metric, selector->filtered);
    selector_record_failures(selector, ret->metric);
    return false;
}

/* ---- one given node ---------------------------------------------------------------- */

static bool selector_check_node(struct node_selector *selector, uint32_t slot,
                                const struct choice_options *options,
                                struct node_choice *ret, struct rank_score *score)
{
    struct sched_context *context = selector->context;
    const struct nm_node *node = context->v->node[slot].node;
    struct resource_amounts need;
    const char *reason;

    memset(ret, 0, sizeof *ret);
    selector->request.alloc_name = nm_s(options->alloc_name);
    selector->request.replaces = options->replaces;
    selector->request.is_canary = options->is_canary;
    ret->metric = metric_new(context, selector->set);
    ret->metric->nodes_evaluated = 1;
    reason = options->in_place ? group_request_check_in_place(&selector->request, slot)
                               : group_request_check_node(&selector->request, slot);
    if (!reason)
        reason = distinct_explain(selector, slot);
    if (reason) {
        metric_add_filtered(context, ret->metric, node, reason, 1);
        return false;
    }
    need = selector_node_need(selector, slot);
    reason = view_exhausted_dimension(context->v, slot, &need);
    if (!reason)
        reason = selector_assign_resources(selector, slot, options, ret, score);
    if (reason && options->preempt &&
        preempt_try_node(selector, slot, options, ret, score))
        reason = NULL;
    if (reason) {
        metric_add_exhausted(context, ret->metric, node, reason);
        return false;
    }
    metric_add_score(context, ret->metric, node, score);
    return true;
}

bool selector_try_node(struct node_selector *selector, uint32_t slot,
                       const struct choice_options *options, struct node_choice *ret)
{
    struct sched_context *context = selector->context;
    struct rank_score score;
    uint32_t hidden;
    bool fits;

    assert(slot < context->v->n);
    hidden = options->keeps_node ? view_hide_stopping(context->v, slot) : 0;
    fits = selector_check_node(selector, slot, options, ret, &score);
    view_show_allocs(context->v, slot, hidden);
    if (!fits)
        return false;
    if (!context->quota || options->exists)
        return true;
    ret->metric = metric_new(context, selector->set);
    ret->metric->nodes_evaluated = 1;
    if (quota_blocks_group(context, selector->request.job, selector->request.tg,
                           options->replaces, ret->metric))
        return false;
    metric_add_score(context, ret->metric, context->v->node[slot].node, &score);
    return true;
}
