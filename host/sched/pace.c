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
 * or at least until the evaluation is over. */
#include "sched/ctx.h"

#define THAW_PART 512u /* rows of the frozen store that are released at once */
#define UNDO_PART 16u  /* changes of the view that are undone at once */

void pace_begin(struct ctx *c)
{
    struct sched *s = c->s;

    assert(!s->busy); /* one evaluation at a time */
    c->slice = UINT64_MAX;
    c->st = s->store;
    if (!c->in->pace)
        return;
    c->slice = NM_MAX(c->in->pace->slice, 1);
    c->st = c->frozen = store_freeze(s->store);
    s->busy = true;
}

void pace_pause(struct ctx *c)
{
    const struct sched_pace *p = c->in->pace;

    assert(p);
    c->work_before += c->work;
    c->work = 0;
    c->paused = true;
    if (c->a)
        store_keep_open_allocs(c->s->store, &c->kept, c->a);
    if (p->pause(p->arg)) {
        c->slice = NM_MAX(p->slice, 1);
        /* Detect whether the job was stopped, deleted or changed during the pause. That
         * change has its own evaluation, which the running evaluation must not delay. */
        c->job_changed =
            c->job_changed || (!c->in->job && c->eval && stale_check_job(c, c->s->store));
        return;
    }
    c->canceled = true;
    c->slice = UINT64_MAX;
}

bool pace_node_meets(struct ctx *c, const struct nm_node *node, const char *op,
                     const char *ltarget, const char *rtarget)
{
    uint64_t work = WORK_CONSTRAINT;
    bool meets =
        (c && ctx_is_canceled(c)) || sched_node_meets(node, op, ltarget, rtarget, &work);

    if (c)
        ctx_count_work(c, work);
    return meets;
}

bool pace_device_meets(struct ctx *c, const struct nm_node_device_resource *dev,
                       const char *op, const char *ltarget, const char *rtarget)
{
    uint64_t work = WORK_CONSTRAINT;
    bool meets =
        (c && ctx_is_canceled(c)) || sched_device_meets(dev, op, ltarget, rtarget, &work);

    if (c)
        ctx_count_work(c, work);
    return meets;
}

static size_t lists_count_allocs(const nm_dict_list *l)
{
    size_t n = 0;

    for (uint32_t i = 0; i < l->n; i++)
        n += l->v[i].n;
    return n;
}

void pace_keep_objects(struct ctx *c)
{
    const struct nm_plan *p = c->plan;
    const struct view *v = c->v;

    if (!c->paused && !c->in->job &&
        lists_count_allocs(&p->node_update) + lists_count_allocs(&p->node_preemptions) +
                lists_count_allocs(&p->node_allocation) <=
            (c->in->first_stops ? c->in->first_stops : SCHED_BORROWS))
        return;
    store_keep_open_allocs(c->s->store, &c->kept, c->a);
    /* Keep the nodes of new allocations alive, because the allocations point to their
     * members. Other nodes are not needed: metrics hold copies. */
    for (uint32_t i = 0; i < p->node_allocation.n; i++) {
        uint32_t slot = view_find_slot(v, p->node_allocation.k[i]);

        if (slot != VIEW_NONE && v->node[slot].node)
            nm_arena_keep(c->a, nm_arena_of(v->node[slot].node));
    }
}

/* ---- plans in flight --------------------------------------------------------------- */
typedef void alloc_fn(struct ctx *c, const struct nm_alloc *alloc);

static void lists_for_each_alloc(struct ctx *c, const nm_dict_list *d, alloc_fn *fn)
{
    for (uint32_t i = 0; i < d->n; i++) {
        const nm_list *l = &d->v[i];

        for (uint32_t j = 0; j < l->n; j++) {
            fn(c, l->v[j]);
            ctx_count_work(c, WORK_DECODE);
        }
    }
}

static void plan_for_each_alloc(struct ctx *c, const struct nm_plan *plan, alloc_fn *fn)
{
    lists_for_each_alloc(c, &plan->node_update, fn);
    lists_for_each_alloc(c, &plan->node_preemptions, fn);
    lists_for_each_alloc(c, &plan->node_allocation, fn);
}

static void inflight_add_alloc(struct ctx *c, const struct nm_alloc *alloc)
{
    const struct store_alloc *was, *stopping;

    if (!sched_alloc_server_terminal(alloc)) {
        view_set_alloc(c->v, alloc);
        return;
    }
    was = view_find_alloc(c->v, alloc->id);
    if (!was) /* it has terminated */
        return;
    /* Its own job version, not that of the plan, decides about its quota and volumes. */
    stopping = store_alloc_make_planned(c->v->st, alloc, was->job);
    view_set_record(c->v, stopping);
    store_alloc_unref(stopping);
}

static void inflight_remove_alloc(struct ctx *c, const struct nm_alloc *alloc)
{
    if (c->s->busy) /* the view belongs to another evaluation */
        deferred_add_reload(c->s, alloc->id);
    else
        view_reload_alloc(c->s, alloc->id);
}

void sched_inflight_remove(struct sched *s, const struct nm_plan *plan,
                           const struct sched_pace *pace)
{
    struct sched_input in = { .pace = pace };
    struct ctx c = { .s = s, .in = &in, .slice = pace ? pace->slice : UINT64_MAX };

    plan_for_each_alloc(&c, plan, inflight_remove_alloc);
}

/* Returns true if log entries of other plans can precede some stops of this plan. */
static bool plan_has_delayed_stops(const struct ctx *c, const struct nm_plan *plan)
{
    return c->in->first_stops && !plan->all_at_once &&
           lists_count_allocs(&plan->node_update) +
                   lists_count_allocs(&plan->node_preemptions) >
               c->in->first_stops;
}

/* Makes the allocations that the plan stops live again. Otherwise another plan
 * could use their capacity and be applied before the stops, which would overcommit the
 * node or the quota until then. */
static void plan_undo_stops(struct ctx *c, const struct nm_plan *plan)
{
    lists_for_each_alloc(c, &plan->node_update, inflight_remove_alloc);
    lists_for_each_alloc(c, &plan->node_preemptions, inflight_remove_alloc);
}

static bool plan_has_changes(const struct nm_plan *p)
{
    return p->node_update.n || p->node_allocation.n || p->node_preemptions.n ||
           p->deployment || p->deployment_updates.n;
}

void pace_undo_plan(struct ctx *c, int result)
{
    const struct nm_plan *p = c->plan;
    /* Deferred changes must be applied before the plan if they can concern the same
     * allocations. New allocations are not in the state yet. */
    bool commutes =
        !c->s->deferred_count || c->placed.n == lists_count_allocs(&p->node_allocation);

    c->plan_kept = !result && c->in->inflight && !ctx_is_canceled(c) && commutes &&
                   p->node_allocation.n && !p->node_update.n && !p->node_preemptions.n;
    while (!(c->plan_kept ? view_keep_some(c->v, UNDO_PART)
                          : view_undo_some(c->v, UNDO_PART)))
        ctx_count_work(c, UNDO_PART * (c->plan_kept ? WORK_VISIT : WORK_DECODE));
}

/* Releases the frozen store in batches. Call this function before the deferred changes
 * are applied for the last time, because more can arrive during its pauses. */
static void pace_release_frozen(struct ctx *c)
{
    while (!store_thaw_some(c->frozen, THAW_PART))
        ctx_count_work(c, THAW_PART);
    c->frozen = NULL;
    c->st = c->s->store;
}

void pace_end(struct ctx *c, struct sched_output *ret)
{
    struct sched *s = c->s;

    assert(!s->view.journal);
    ret->index = store_latest_index(c->st);
    ret->work = c->job_changed ? UINT64_MAX : c->work_before + c->work;
    ret->inflight =
        c->in->inflight && !c->canceled && ret->plan && plan_has_changes(ret->plan);
    /* the evaluation was canceled after the plan was kept */
    if (c->plan_kept && !ret->inflight)
        plan_for_each_alloc(c, c->plan, inflight_remove_alloc);
    if (!s->busy) {
        if (ret->inflight && !c->plan_kept)
            plan_for_each_alloc(c, ret->plan, inflight_add_alloc);
        if (ret->inflight && plan_has_delayed_stops(c, ret->plan))
            plan_undo_stops(c, ret->plan);
        return;
    }
    stale_record_basis(c);
    deferred_apply_all(c);
    if (ret->inflight && !c->plan_kept)
        plan_for_each_alloc(c, ret->plan, inflight_add_alloc);
    pace_release_frozen(c);
    deferred_apply_all(c);
    if (c->paused && !c->canceled && ret->eval && !c->in->job)
        ret->stale = stale_check_plan(c, ret->plan);
    s->busy = false;
    deferred_done(s);
    if ((ret->stale || c->canceled) && ret->inflight) {
        plan_for_each_alloc(c, ret->plan, inflight_remove_alloc);
        ret->inflight = false;
    } else if (ret->inflight && plan_has_delayed_stops(c, ret->plan)) {
        plan_undo_stops(c, ret->plan);
    }
}
