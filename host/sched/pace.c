/* SPDX-License-Identifier: Apache-2.0 */
/* Runs an evaluation in slices, so that it does not block the loop thread.
 *
 *    begin --> works on a frozen store and on a view that only it changes
 *      ^         |  ^
 *      |         v  |
 *      |        pause: the state changes; deferred.c keeps the changes
 *      |         |
 *      |         v
 *      |        decided: the deferred changes are applied
 *      |         |        |
 *      |         v        v
 *      `--- plan is stale  plan is valid, and in flight
 *
 * [E1] Small evaluations end before their first pause and see no change of the state.
 * [E2] Objects that an evaluation got from the state stay alive until the plan is freed,
 * or at least until the evaluation is over.
 * [E3] Other jobs wait for this evaluation, so its placements are limited to one turn,
 * and its whole time has a limit. */
#include "sched/settled.h"

#define THAW_PART 512u /* rows of the frozen store that are released at once */
#define UNDO_PART 16u  /* changes of the view that are undone at once */

void pace_begin(struct sched_context *context)
{
    struct sched *sched = context->sched;

    assert(!sched->busy); /* one evaluation at a time */
    context->slice = UINT64_MAX;
    context->st = sched->store;
    if (!context->in->pace)
        return;
    context->slice =
        NM_MAX(NM_MAX(context->in->pace->slice, context->in->first_slice), 1);
    context->st = context->frozen = store_freeze(sched->store);
    sched->busy = true;
}

static void ctx_exceed_limit(struct sched_context *context, const char *error)
{
    context->canceled = true;
    context->excess = error;
}

static bool plan_is_divisible(const struct sched_context *context)
{
    return !context->system && !context->plan->all_at_once;
}

static int64_t ctx_get_used_ns(const struct sched_context *context)
{
    return context->in->pace ? context->in->pace->used_ns : 0;
}

/* A dry run has no turns, because no evaluation would continue it. */
static bool ctx_has_used_turn(const struct sched_context *context)
{
    size_t bytes_max = context->in->is_namespace_full ? 0 : SCHED_TURN_MIB << 20;

    if (!context->placed.n || !plan_is_divisible(context) || context->in->job)
        return false;
    return context->work_before + context->work - context->placement_start >
               SCHED_TURN_WORK ||
           ctx_get_used_ns(context) - context->placement_start_ns > SCHED_TURN_NS ||
           context->large_alloc_bytes > bytes_max;
}

bool pace_begin_placement(struct sched_context *context)
{
    if (context->is_turn_over)
        return false;
    ctx_count_work(context, WORK_PLACE);
    if (!context->placement_start) {
        context->placement_start = context->work_before + context->work;
        context->placement_start_ns = ctx_get_used_ns(context);
    }
    if (ctx_has_used_turn(context)) /* [E3] */
        context->is_turn_over = context->unfinished = true;
    return !context->is_turn_over && !ctx_is_canceled(context);
}

void pace_count_alloc(struct sched_context *context, const struct nm_alloc *alloc,
                      const struct nm_task_group *group)
{
    size_t bytes,
        max_mib = context->in->is_namespace_full ? 1 : SCHED_LARGE_ALLOCS_MAX_MIB;

    if (group == context->small_group) /* Its other allocations have a similar size. */
        return;
    bytes = store_measure_object(&nm_alloc_schema, alloc);
    context->work += bytes >> 10; /* The caller cannot pause now. */
    if (bytes <= STORE_LIVE_ALLOC_FREE_BYTES) {
        /* A replacement can have the results of its predecessor. */
        if (!group->depends_on.n && !context->job->depends_on.n)
            context->small_group = group;
        return;
    }
    context->large_alloc_bytes += bytes - STORE_LIVE_ALLOC_FREE_BYTES;
    if (!plan_is_divisible(context) && context->large_alloc_bytes >> 20 >= max_mib)
        ctx_exceed_limit(
            context, context->in->is_namespace_full
                         ? "the allocations are too large for server.namespace_max_size: "
                           "purge jobs of this namespace"
                         : "the allocations of this job are too large: lower its count, "
                           "or shorten its networks or the results of its dependencies");
}

static size_t ctx_count_memory(const struct sched_context *context)
{
    return (context->arena ? nm_arena_size(context->arena) : 0) +
           (context->scratch ? nm_arena_size(context->scratch) : 0);
}

/* A stop must succeed, and so must the bookkeeping after a decision. */
static bool ctx_is_overdue(const struct sched_context *context)
{
    return !sched_job_stopped(context->job) && context->v->journal &&
           ctx_get_used_ns(context) >
               SCHED_TIME_MAX_NS + context->allocs.n * SCHED_TIME_PER_ALLOC_NS;
}

static void ctx_keep_open_allocs(struct sched_context *context)
{
    if (context->arena && !context->keeper.arena)
        store_keep_open_allocs(context->sched->store, &(uint32_t){ 0 }, context->arena);
}

/* Returns false if the result is no longer needed. */
static bool ctx_yield(struct sched_context *context)
{
    const struct sched_pace *pace = context->in->pace;
    bool is_needed;

    ctx_keep_open_allocs(context); /* [E2] */
    store_set_keeper(context->sched->store, NULL);
    is_needed = pace->pause(pace->arg);
    context->keeper.arena = context->arena;
    if (context->arena)
        store_set_keeper(context->sched->store, &context->keeper);
    return is_needed;
}

void pace_pause(struct sched_context *context)
{
    const struct sched_pace *pace = context->in->pace;

    assert(pace);
    context->work_before += context->work;
    context->work = 0;
    context->paused = true;
    if (ctx_count_memory(context) >> 20 >= SCHED_MEMORY_MAX_MIB)
        ctx_exceed_limit(context, "the scheduler needs more than 1 GiB for this job: "
                                  "split it, or give it fewer groups or constraints");
    else if (ctx_is_overdue(context))
        ctx_exceed_limit(context, "the scheduler needs too long for this job: split it, "
                                  "or give it fewer instances, ports or constraints");
    if (ctx_yield(context)) {
        context->slice = NM_MAX(pace->slice, 1);
        /* Detect whether the job was stopped, deleted or changed during the pause. That
         * change has its own evaluation, which the running evaluation must not delay. */
        context->job_changed =
            context->job_changed || (!context->in->job && context->eval &&
                                     stale_check_job(context, context->sched->store));
        return;
    }
    context->canceled = true;
    context->slice = UINT64_MAX;
}

bool pace_node_meets(struct sched_context *context, const struct nm_node *node,
                     const char *op, const char *ltarget, const char *rtarget)
{
    uint64_t work = WORK_CONSTRAINT;
    bool meets = (context && ctx_is_canceled(context)) ||
                 sched_node_meets(node, op, ltarget, rtarget, &work);

    if (context)
        ctx_count_work(context, work);
    return meets;
}

bool pace_device_meets(struct sched_context *context,
                       const struct nm_node_device_resource *dev, const char *op,
                       const char *ltarget, const char *rtarget)
{
    uint64_t work = WORK_CONSTRAINT;
    bool meets = (context && ctx_is_canceled(context)) ||
                 sched_device_meets(dev, op, ltarget, rtarget, &work);

    if (context)
        ctx_count_work(context, work);
    return meets;
}

static size_t lists_count_allocs(const nm_dict_list *l)
{
    size_t n = 0;

    for (uint32_t i = 0; i < l->n; i++)
        n += l->v[i].n;
    return n;
}

void pace_keep_objects(struct sched_context *context)
{
    const struct nm_plan *plan = context->plan;
    const struct cluster_view *view = context->v;

    if (!context->paused && !context->in->job &&
        lists_count_allocs(&plan->node_update) +
                lists_count_allocs(&plan->node_preemptions) +
                lists_count_allocs(&plan->node_allocation) <=
            (context->in->first_stops ? context->in->first_stops : SCHED_BORROWS))
        return;
    ctx_keep_open_allocs(context);
    /* Keep the nodes of new allocations alive, because the allocations point to their
     * members. Other nodes are not needed: metrics hold copies. */
    for (uint32_t i = 0; i < plan->node_allocation.n; i++) {
        uint32_t slot = view_find_slot(view, plan->node_allocation.k[i]);

        if (slot != VIEW_NONE && view->node[slot].node)
            nm_arena_keep(context->arena, nm_arena_of(view->node[slot].node));
    }
}

/* ---- plans in flight --------------------------------------------------------------- */
typedef void alloc_fn(struct sched_context *context, const struct nm_alloc *alloc);

static void lists_for_each_alloc(struct sched_context *context, const nm_dict_list *d,
                                 alloc_fn *fn)
{
    for (uint32_t i = 0; i < d->n; i++) {
        const nm_list *l = &d->v[i];

        for (uint32_t j = 0; j < l->n; j++) {
            fn(context, l->v[j]);
            ctx_count_work(context, WORK_DECODE);
        }
    }
}

static void plan_for_each_alloc(struct sched_context *context, const struct nm_plan *plan,
                                alloc_fn *fn)
{
    lists_for_each_alloc(context, &plan->node_update, fn);
    lists_for_each_alloc(context, &plan->node_preemptions, fn);
    lists_for_each_alloc(context, &plan->node_allocation, fn);
}

static void inflight_add_alloc(struct sched_context *context,
                               const struct nm_alloc *alloc)
{
    const struct store_alloc *was, *stopping;

    if (!sched_alloc_server_terminal(alloc)) {
        view_set_alloc(context->v, alloc);
        return;
    }
    was = view_find_alloc(context->v, alloc->id);
    if (!was) /* it has terminated */
        return;
    /* Its own job version, not that of the plan, decides about its quota and volumes. */
    stopping = store_alloc_make_planned(context->v->st, alloc, was->job);
    settled_on_alloc(context->sched, stopping); /* it no longer counts on its node */
    view_set_record(context->v, stopping);
    store_alloc_unref(stopping);
}

static void inflight_remove_alloc(struct sched_context *context,
                                  const struct nm_alloc *alloc)
{
    if (context->sched->busy) /* the view belongs to another evaluation */
        deferred_add_reload(context->sched, alloc->id);
    else
        view_reload_alloc(context->sched, alloc->id);
}

void sched_inflight_remove(struct sched *sched, const struct nm_plan *plan,
                           const struct sched_pace *pace)
{
    struct sched_input in = { .pace = pace };
    struct sched_context context = { .sched = sched,
                                     .in = &in,
                                     .slice = pace ? pace->slice : UINT64_MAX };

    plan_for_each_alloc(&context, plan, inflight_remove_alloc);
}

/* Returns true if log entries of other plans can precede some stops of this plan. */
static bool plan_has_delayed_stops(const struct sched_context *context,
                                   const struct nm_plan *plan)
{
    return context->in->first_stops && !plan->all_at_once &&
           lists_count_allocs(&plan->node_update) +
                   lists_count_allocs(&plan->node_preemptions) >
               context->in->first_stops;
}

/* Makes the allocations that the plan stops live again. Otherwise another plan
 * could use their capacity and be applied before the stops, which would overcommit the
 * node or the quota until then. */
static void plan_undo_stops(struct sched_context *context, const struct nm_plan *plan)
{
    lists_for_each_alloc(context, &plan->node_update, inflight_remove_alloc);
    lists_for_each_alloc(context, &plan->node_preemptions, inflight_remove_alloc);
}

static bool plan_has_changes(const struct nm_plan *plan)
{
    return plan->node_update.n || plan->node_allocation.n || plan->node_preemptions.n ||
           plan->deployment || plan->deployment_updates.n;
}

void pace_undo_plan(struct sched_context *context, int result)
{
    const struct nm_plan *plan = context->plan;
    /* Deferred changes must be applied before the plan if they can concern the same
     * allocations. New allocations are not in the state yet. */
    bool commutes = !context->sched->deferred_count ||
                    context->placed.n == lists_count_allocs(&plan->node_allocation);

    context->plan_kept = !result && context->in->inflight && !ctx_is_canceled(context) &&
                         commutes && plan->node_allocation.n && !plan->node_update.n &&
                         !plan->node_preemptions.n;
    while (!(context->plan_kept ? view_keep_some(context->v, UNDO_PART)
                                : view_undo_some(context->v, UNDO_PART)))
        ctx_count_work(context,
                       UNDO_PART * (context->plan_kept ? WORK_VISIT : WORK_DECODE));
}

/* Releases the frozen store in batches. Call this function before the deferred changes
 * are applied for the last time, because more can arrive during its pauses. */
static void pace_release_frozen(struct sched_context *context)
{
    while (!store_thaw_some(context->frozen, THAW_PART))
        ctx_count_work(context, THAW_PART);
    context->frozen = NULL;
    context->st = context->sched->store;
}

void pace_end(struct sched_context *context, struct sched_output *ret)
{
    struct sched *sched = context->sched;

    assert(!sched->view.journal);
    ret->index = store_latest_index(context->st);
    ret->work = context->job_changed ? UINT64_MAX : context->work_before + context->work;
    ret->large_alloc_bytes = STORE_LIVE_ALLOC_WEIGHT * context->large_alloc_bytes;
    ret->inflight = context->in->inflight && !context->canceled && ret->plan &&
                    plan_has_changes(ret->plan);
    /* the evaluation was canceled after the plan was kept */
    if (context->plan_kept && !ret->inflight)
        plan_for_each_alloc(context, context->plan, inflight_remove_alloc);
    if (!sched->busy) {
        if (ret->inflight && !context->plan_kept)
            plan_for_each_alloc(context, ret->plan, inflight_add_alloc);
        if (ret->inflight && plan_has_delayed_stops(context, ret->plan))
            plan_undo_stops(context, ret->plan);
        return;
    }
    stale_record_basis(context);
    deferred_apply_all(context);
    if (ret->inflight && !context->plan_kept)
        plan_for_each_alloc(context, ret->plan, inflight_add_alloc);
    pace_release_frozen(context);
    deferred_apply_all(context);
    if (context->paused && !context->canceled && ret->eval && !context->in->job)
        ret->stale = stale_check_plan(context, ret->plan);
    sched->busy = false;
    deferred_done(sched);
    if ((ret->stale || context->canceled) && ret->inflight) {
        plan_for_each_alloc(context, ret->plan, inflight_remove_alloc);
        ret->inflight = false;
    } else if (ret->inflight && plan_has_delayed_stops(context, ret->plan)) {
        plan_undo_stops(context, ret->plan);
    }
}

void pace_done(struct sched_context *context)
{
    store_set_keeper(context->sched->store, NULL);
    store_keeper_done(&context->keeper);
}
