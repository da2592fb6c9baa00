/* SPDX-License-Identifier: Apache-2.0 */
/* The reconciler for one group: decides which allocations are stopped, updated and placed
 * (docs/internals/scheduling.md; docs/internals/servers.md, "Deployments").
 *
 * The order of the steps matters and is Nomad's: canaries that are not needed;
 * classification of the allocations; reconnected clients; failed allocations to
 * reschedule now or later; excess allocations; updates; canaries; placements;
 * replacements; destructive updates as far as the deployment allows; migrations; the
 * deployment itself. */
#include "jobspec/jobspec.h"
#include "sched/reconcile/order.h"
#include "sched/reconcile/reconcile.h"
#include "sched/reschedule.h"
#include "base/memory/hash.h"
#include "model/service_fault.h"

/* ---- canaries ---------------------------------------------------------------------- */

static bool alloc_is_canary(const struct nm_alloc *alloc)
{
    return alloc->deployment_status && alloc->deployment_status->canary;
}

/* Adds the IDs of the group's canaries in a deployment, which can be NULL. If
 * `unpromoted` is true, omits canaries that are already promoted. */
static void group_find_canaries(const struct reconcile_group *group,
                                const struct nm_deployment *deployment, bool unpromoted,
                                struct nm_places *ids)
{
    const struct nm_deployment_state *state =
        deployment ? nm_dict_get(&deployment->task_groups, group->name) : NULL;

    if (!state || (unpromoted && state->promoted))
        return;
    for (uint32_t i = 0; i < state->placed_canaries.n; i++)
        nm_places_insert(ids, state->placed_canaries.v[i]);
}

static void group_stop_old_canaries(struct reconcile_group *group)
{
    _cleanup_(nm_places_done) struct nm_places old = { 0 };
    _cleanup_(nm_places_done) struct nm_places own = { 0 };
    struct reconciler *reconciler = group->reconciler;

    group_find_canaries(group, reconciler->old_deployment, true, &old);
    if (reconciler->deployment &&
        nm_state_is(reconciler->deployment->status, NM_DEPLOYMENT_FAILED))
        group_find_canaries(group, reconciler->deployment, true, &old);
    group_find_canaries(group, reconciler->deployment, false, &own);
    for (size_t i = 0; i < group->n; i++) {
        struct group_alloc *alloc = &group->v[i];
        /* An attempt that has found no node outlasts a stop, and `old` only lists the
         * canaries of the latest deployment. */
        bool has_old_attempt = alloc_is_canary(alloc->alloc) &&
                               sched_alloc_server_terminal(alloc->alloc) &&
                               sched_last_reschedule_failed(alloc->alloc) &&
                               nm_places_get(&own, alloc->alloc->id) == NM_NOWHERE;

        if (!has_old_attempt && nm_places_get(&old, alloc->alloc->id) == NM_NOWHERE)
            continue;
        if (!sched_alloc_server_terminal(alloc->alloc)) {
            reconciler_stop_alloc(reconciler, alloc->alloc, "", WHY_NOT_NEEDED, "");
            group->desired->stop++;
        }
        alloc->marks = RA_GONE;
    }
    for (size_t i = 0; i < group->n && own.n; i++) {
        struct group_alloc *alloc = &group->v[i];

        /* A canary that was stopped does not count, or it would never be replaced. */
        if (sched_alloc_server_terminal(alloc->alloc) &&
            !sched_last_reschedule_failed(alloc->alloc))
            continue;
        if (!(alloc->marks & RA_GONE) &&
            nm_places_get(&own, alloc->alloc->id) != NM_NOWHERE)
            alloc->marks |= RA_CANARY;
    }
}

/* Stops canaries on nodes that are lost or draining. These stops are not included in the
 * reported number of stops. A promoted canary counts as an instance, so it needs a
 * successor like any other one, even if the deployment allows no new placement. */
static void group_stop_tainted_canaries(struct reconcile_group *group)
{
    for (size_t i = 0; i < group->n; i++) {
        struct group_alloc *alloc = &group->v[i];

        if (!(alloc->marks & RA_CANARY) || !(alloc->marks & (RA_MIGRATE | RA_LOST)))
            continue;
        if (group->ds && group->ds->promoted) {
            alloc->marks &= ~(unsigned)RA_CANARY;
            continue;
        }
        reconciler_stop_alloc(group->reconciler, alloc->alloc,
                              alloc->marks & RA_LOST ? nm_state_text(NM_ALLOC_LOST) : "",
                              alloc->marks & RA_LOST ? WHY_LOST : WHY_MIGRATING, "");
        alloc->marks = RA_GONE;
    }
}

/* ---- updates ----------------------------------------------------------------------- */

/* Returns true if a batch group must not start any allocation, not even a replacement. */
static bool group_holds_work(const struct reconcile_group *group)
{
    return group->reconciler->batch && !group_order_is_released(group->order);
}

/* Returns true if the group had nothing to deploy in this region, and the other regions
 * have not released the newest version. A failover then starts the released one. */
static bool group_stands_by(const struct reconcile_group *group)
{
    return group->failover && group->reconciler->regions && group->existing &&
           !group->ds->desired_total && group_find_failover_version(group);
}

/* Returns the position from which on the unknown allocations exceed the count.
 * group_stop_excess() stops them only when their nodes return. */
static size_t group_find_unknown_excess(const struct reconcile_group *group)
{
    int64_t excess = group_count_kept(group) - group->tg->count;
    size_t position = group->n;

    for (; position > 0 && excess > 0; position--) {
        const struct group_alloc *alloc = &group->v[position - 1];

        if (group->reconciler->batch && alloc->index < group->tg->count)
            break;
        excess -= nm_state_is(alloc->alloc->client_status, NM_ALLOC_UNKNOWN) &&
                  group_counts_alloc(group, alloc);
    }
    return position;
}

static bool alloc_is_disconnecting(const struct reconcile_group *group,
                                   const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; i < group->reconciler->disconnect.n; i++) {
        if (nm_streq(((struct nm_alloc *)group->reconciler->disconnect.v[i])->id,
                     alloc->id))
            return true;
    }
    return false;
}

/* Returns true if an update that no user has submitted would start a forbidden second
 * copy. Only a return to the last stable release is stable before it has replaced the
 * others. */
static bool alloc_outlasts_update(const struct reconcile_group *group,
                                  const struct nm_alloc *alloc)
{
    const struct reconciler *reconciler = group->reconciler;

    return (reconciler->rolls_out_data || reconciler->job->stable) &&
           !task_group_replaces_lost(sched_alloc_group(alloc)) &&
           !sched_alloc_terminal(alloc) &&
           (nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN) ||
            alloc_is_unreachable(reconciler->context, alloc));
}

/* Adds the unknown allocations that need a stop instead of an update to `excess`. */
static void group_find_updates(struct reconcile_group *group, nm_list *excess)
{
    size_t first_excess = group_find_unknown_excess(group);

    group->desired->ignore += (uint64_t)settled_count_live(group->settled);
    for (size_t i = 0; i < group->n; i++) {
        struct group_alloc *alloc = &group->v[i];
        struct nm_alloc *updated = NULL;
        bool is_unknown = nm_state_is(alloc->alloc->client_status, NM_ALLOC_UNKNOWN);

        if (!(alloc->marks & RA_UNTAINTED) || (alloc->marks & RA_STOP))
            continue;
        ctx_count_work(group->reconciler->context, WORK_DECODE);
        if (group_holds_work(group) || group_stands_by(group)) {
            group->desired->ignore++; /* an update in place would skip the wait */
            continue;
        }
        /* An update would make it count again. A stop would free its name, so a higher
         * count would start a second copy. */
        if (is_unknown && group_has_dropped(group, alloc)) {
            if (task_group_replaces_lost(sched_alloc_group(alloc->alloc)) &&
                update_is_destructive(group->reconciler->context, alloc->alloc->job,
                                      group->tg))
                nm_list_push(group->reconciler->context->arena, excess, alloc);
            else
                group->desired->ignore++;
            continue;
        }
        switch (alloc_compare_with_job(group->reconciler->context, alloc->alloc,
                                       group->tg, &updated)) {
        case UPDATE_IGNORE:
            group->desired->ignore++;
            break;
        case UPDATE_DESTRUCTIVE:
            if (is_unknown && group_alloc_is_replaced(group, alloc))
                group->desired->ignore++; /* the update applies to its replacement */
            else if (is_unknown && i >= first_excess)
                nm_list_push(group->reconciler->context->arena, excess, alloc);
            else if (alloc_outlasts_update(group, alloc->alloc))
                group->desired->ignore++;
            else
                alloc->marks |= RA_DESTRUCTIVE;
            break;
        case UPDATE_INPLACE:
            assert(updated);
            /* The updated copy would erase the record of the disconnection. */
            if (alloc_is_disconnecting(group, alloc->alloc)) {
                group->desired->ignore++;
                break;
            }
            alloc->marks |= RA_INPLACE;
            group->desired->in_place_update++;
            nm_list_push(group->reconciler->context->arena, &group->reconciler->inplace,
                         updated);
            break;
        }
    }
}

/* Stops the outdated unknown allocations beyond the count. Otherwise, they would later
 * count in the place of an allocation that needs a replacement. */
static void group_stop_unknown_excess(struct reconcile_group *group,
                                      const nm_list *excess)
{
    for (uint32_t i = 0; i < excess->n; i++) {
        struct group_alloc *alloc = excess->v[i];

        reconciler_stop_alloc(group->reconciler, alloc->alloc, "", WHY_NOT_NEEDED, "");
        group->desired->stop++;
        alloc->marks = RA_STOP;
    }
}

bool task_group_uses_deployments(const struct nm_task_group *tg)
{
    return tg->update && tg->update->max_parallel != 0;
}

enum alloc_health alloc_get_health(const struct nm_alloc *alloc)
{
    const struct nm_alloc_deployment_status *ds = alloc->deployment_status;

    if (!ds || !NM_HAS(nm_alloc_deployment_status, ds, healthy))
        return ALLOC_HEALTH_UNKNOWN;
    return ds->healthy ? ALLOC_HEALTHY : ALLOC_UNHEALTHY;
}

bool sched_alloc_is_healthy_now(const struct nm_alloc *alloc)
{
    return !sched_alloc_terminal(alloc) &&
           nm_state_is(alloc->client_status, NM_ALLOC_RUNNING) &&
           alloc_get_health(alloc) == ALLOC_HEALTHY && !alloc->unready;
}

/* Returns true if each task that must keep running does so, outside of a crash loop. */
static bool alloc_tasks_are_steady(const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_alloc_group(alloc);

    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        if (task->lifecycle && !task->lifecycle->sidecar)
            continue;
        if (state && nm_has_suffix(nm_s(state->paused), "_pause"))
            continue;
        if (!state || !nm_state_is(state->state, NM_TASK_RUNNING) ||
            jobspec_task_is_in_crash_loop(&state->events, state->restarts))
            return false;
    }
    return true;
}

bool sched_alloc_serves_move(const struct nm_alloc *alloc,
                             const struct nm_task_group *group)
{
    /* `unready` includes the checks, unless `update` ignores them. */
    if (group->migrate && nm_streq(group->migrate->health_check, "task_states"))
        return !sched_alloc_terminal(alloc) &&
               nm_state_is(alloc->client_status, NM_ALLOC_RUNNING) &&
               alloc_get_health(alloc) == ALLOC_HEALTHY &&
               (!alloc->unready || alloc_tasks_are_steady(alloc));
    if (group->update && nm_streq(group->update->health_check, "task_states") &&
        !nm_empty(alloc->service_fault) &&
        !nm_service_fault_is_minor(alloc->service_fault))
        return false;
    return sched_alloc_is_healthy_now(alloc);
}

bool alloc_uses_update_slot(const struct nm_alloc *alloc)
{
    const struct nm_task_group *group;

    if (alloc_get_health(alloc) == ALLOC_HEALTH_UNKNOWN)
        return true;
    /* The last report of a disconnected node says nothing about the present. */
    if (!alloc->unready || nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN))
        return false;
    group = sched_group(alloc->job, alloc->task_group);
    return !(group && group->update && nm_streq(group->update->health_check, "manual"));
}

enum update_rank alloc_get_update_rank(const struct sched_context *context,
                                       const struct nm_alloc *alloc)
{
    if (sched_alloc_is_healthy_now(alloc))
        return UPDATE_HEALTHY;
    if (sched_alloc_terminal(alloc))
        return UPDATE_BROKEN;
    /* The replacement of a waiting allocation also stops the work that is kept for it. */
    if (nm_state_is(alloc->client_status, NM_ALLOC_PENDING))
        alloc =
            jobspec_alloc_has_started(alloc) ? NULL : alloc_find_working(context, alloc);
    return !alloc || alloc->unready ? UPDATE_BROKEN : UPDATE_UNPROVEN;
}

bool reconciler_inplace_takes_slot(const struct reconciler *reconciler,
                                   const struct nm_alloc *alloc)
{
    /* A disconnected node sends no report that would free the slot. */
    return !sched_alloc_is_healthy_now(alloc) &&
           (reconciler->rolls_out_data ||
            !nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN));
}

/* Returns true if the deployment has updated the allocation in place, and neither a
 * health report nor a replacement can arrive while its node is disconnected. */
static bool alloc_is_out_of_reach(const struct nm_alloc *alloc,
                                  const struct nm_deployment *deployment)
{
    return nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN) &&
           alloc->create_index < deployment->create_index &&
           !task_group_replaces_lost(sched_alloc_group(alloc));
}

static bool group_alloc_is_moving(const struct group_alloc *alloc)
{
    return (alloc->marks & (RA_MIGRATE | RA_STOP)) == RA_MIGRATE;
}

/* Each instance that has yet to prove its health takes a slot, also if this plan only
 * begins to move it. An unhealthy one takes all. */
static struct update_slots group_free_update_slots(const struct reconcile_group *group)
{
    struct reconciler *reconciler = group->reconciler;
    const struct nm_deployment *deployment = reconciler->deployment;
    struct update_ages ages = { .oldest_broken = UINT64_MAX };
    int64_t limit, taken = 0, taken_by_new = 0;

    assert(!reconciler->failed || deployment); /* `failed` is the deployment's status */
    if (!task_group_uses_deployments(group->tg) ||
        !(group_count_live(group, RA_DESTRUCTIVE) + group_count_live(group, RA_MIGRATE)))
        return (struct update_slots){ group->tg->count, group->tg->count };
    if (deployment && (reconciler->paused || reconciler->failed ||
                       group_has_unpromoted_canaries(group)))
        return (struct update_slots){ 0 };
    limit = group->tg->update->max_parallel;
    for (size_t i = 0; i < group->n && taken_by_new < limit; i++) {
        const struct nm_alloc *alloc = group->v[i].alloc;
        bool is_moving = group_alloc_is_moving(&group->v[i]), is_new = false;
        int64_t n = is_moving || ((group->v[i].marks & RA_INPLACE) &&
                                  reconciler_inplace_takes_slot(reconciler, alloc));

        if (deployment && nm_streq(alloc->deployment_id, deployment->id) &&
            (is_moving || group_counts_alloc(group, &group->v[i]))) {
            if (alloc_get_health(alloc) == ALLOC_UNHEALTHY)
                n = limit;
            else if (!alloc_is_out_of_reach(alloc, deployment))
                n |= alloc_uses_update_slot(alloc);
            is_new = alloc->create_index >= deployment->create_index;
        }
        if (is_new)
            taken_by_new += NM_MIN(n, limit - taken_by_new);
        else if (n)
            ages.newest_taker = NM_MAX(ages.newest_taker, alloc->create_index);
        if ((group->v[i].marks & (RA_DESTRUCTIVE | RA_STOP)) == RA_DESTRUCTIVE &&
            alloc_get_update_rank(reconciler->context, alloc) == UPDATE_BROKEN)
            ages.oldest_broken = NM_MIN(ages.oldest_broken, alloc->create_index);
        taken += NM_MIN(n, limit - taken);
    }
    if (taken_by_new < taken && !group_is_reverted(reconciler->context, group->tg, ages))
        taken_by_new = taken;
    return (struct update_slots){ limit - taken, limit - taken_by_new };
}

/* ---- placements -------------------------------------------------------------------- */

const char *group_explain_alloc(const struct reconcile_group *group, const char *name)
{
    return group->failover && sched_alloc_index(name) >= group->own_count
               ? group->failover
               : NULL;
}

static struct reconcile_placement *placements_add(struct reconciler *reconciler,
                                                  struct reconcile_placement **v,
                                                  size_t *n, size_t *cap)
{
    if (*n == *cap) {
        size_t more = *cap ? *cap * 2 : 16;
        struct reconcile_placement *grown =
            NM_GET_N(reconciler->context->arena, more, struct reconcile_placement);

        if (*n)
            memcpy(grown, *v, *n * sizeof *grown);
        *v = grown;
        *cap = more;
    }
    return &(*v)[(*n)++];
}

/* Returns true if only canaries can get the newest version of the group now. */
static bool group_is_held(const struct reconcile_group *group)
{
    return group->reconciler->paused || group->reconciler->failed ||
           group_stands_by(group) || group_has_unpromoted_canaries(group) ||
           !group_order_is_released(group->order);
}

static struct reconcile_placement
placement_to_replace(const struct reconcile_group *group, const struct nm_alloc *prev)
{
    struct reconcile_placement placement = { .name = prev->name,
                                             .tg = group->tg,
                                             .prev = prev };

    /* After the promotion, a new canary would stay one for ever. */
    placement.canary = alloc_is_canary(prev) && !(group->ds && group->ds->promoted);
    if (group_is_held(group) && prev->job &&
        prev->job->create_index == group->reconciler->job->create_index &&
        prev->job->version != group->reconciler->job->version)
        /* Only a sticky disk links a successor to an allocation of a stopped group. */
        placement.job = sched_alloc_terminal(prev) &&
                                alloc_was_unwanted_since(group->reconciler->job, prev)
                            ? group_find_released_for(group, prev)
                            : prev->job;
    else if ((group->reconciler->failed || group->reconciler->paused) &&
             !group->reconciler->job->stable &&
             (prev->awaits_successor || alloc_never_took_over(prev)))
        placement.job = group_find_released_for(group, prev);
    placement.keeps_deployment = group_has_unpromoted_canaries(group);
    placement.why = group_explain_alloc(group, prev->name);
    return placement;
}

static bool alloc_is_forced(const struct nm_alloc *alloc)
{
    return alloc->desired_transition && alloc->desired_transition->force_reschedule;
}

/* Returns true if an earlier log entry of this evaluation's plan stopped the allocation,
 * but the entry with its replacement was never written. This happens when a new leader
 * has to repeat the evaluation. */
static bool alloc_lacks_replacement(const struct reconcile_group *group,
                                    const struct group_alloc *alloc)
{
    const struct reconciler *reconciler = group->reconciler;
    const struct nm_alloc *stored = alloc->alloc;

    return !(alloc->marks & (RA_CLASSES | RA_NOW | RA_STOP)) &&
           nm_empty(stored->next_allocation) &&
           nm_streq(stored->followup_eval_id, reconciler->context->eval->id) &&
           sched_stop_needs_replacement(stored) && stored->job &&
           stored->job->create_index == reconciler->job->create_index;
}

bool alloc_waits_for_client_stop(const struct sched_context *ctx,
                                 const struct nm_alloc *alloc)
{
    const struct nm_eval *next;

    /* An allocation that was unknown still refers to the evaluation for lost_after. */
    if (nm_empty(alloc->followup_eval_id) ||
        !nm_streq(alloc->desired_description, WHY_LOST) ||
        !jobspec_group_client_stop_ns(sched_alloc_group(alloc)))
        return false;
    next = store_eval(ctx->st, alloc->followup_eval_id);
    return next && nm_state_is(next->status, NM_EVAL_PENDING) &&
           nm_empty(alloc->next_allocation) && !nm_streq(next->id, ctx->eval->id) &&
           nm_time_to_ns(next->wait_until) > ctx->in->now_ns;
}

/* Returns true if the allocation, or the last of its successors, was discarded. */
static bool alloc_is_dead_end(const struct reconcile_group *group,
                              const struct group_alloc *item)
{
    const struct nm_alloc *last = item->alloc;

    for (const struct group_alloc *next = item + 1;
         next < group->v + group->n && next->index == item->index; next++)
        if (nm_streq(last->next_allocation, next->alloc->id))
            last = next->alloc;
    return alloc_was_discarded(last) && nm_empty(last->next_allocation);
}

/* Returns true if an earlier evaluation stopped this allocation for a replacement that
 * found no node. The allocation that is placed now becomes that replacement. It inherits
 * the old disk and, if the disk is sticky, prefers the old node. */
static bool alloc_replacement_is_pending(const struct reconcile_group *group,
                                         const struct group_alloc *alloc)
{
    const struct nm_alloc *stored = alloc->alloc;

    if (!nm_empty(stored->next_allocation))
        return false;
    for (const struct group_alloc *member = alloc + 1;
         member < group->v + group->n && member->index == alloc->index; member++)
        if (!alloc_is_canary(member->alloc) && !alloc_is_dead_end(group, member))
            return false;
    return !(alloc->marks & (RA_CLASSES | RA_NOW | RA_STOP | RA_GONE)) &&
           !alloc_is_canary(stored) &&
           (nm_state_is(stored->desired_status, NM_DESIRED_EVICT) ||
            sched_stop_needs_replacement(stored)) &&
           stored->job &&
           stored->job->create_index == group->reconciler->job->create_index &&
           !alloc_waits_for_client_stop(group->reconciler->context, stored) &&
           !job_was_stopped_since(group->reconciler, stored);
}

/* Returns the newest allocation with this name whose disk is retained, or NULL. `*at` is
 * the position in the group at which the search continues, so the caller must pass names
 * in ascending index order. */
static const struct nm_alloc *
group_find_retained_disk(const struct reconcile_group *group, const char *name,
                         size_t *at)
{
    const struct nm_ephemeral_disk *disk = group->tg->ephemeral_disk;
    const struct nm_alloc *found = NULL;
    int64_t index;

    if (!disk || !disk->sticky)
        return NULL;
    index = sched_alloc_index(name);
    for (; *at < group->n && group->v[*at].index <= index; ++*at) {
        const struct nm_alloc *alloc = group->v[*at].alloc;

        if (group->v[*at].index == index && nm_empty(alloc->next_allocation) &&
            !(found && alloc_was_discarded(alloc)) &&
            sched_alloc_retains_disk(group->reconciler->context->st, alloc,
                                     group->reconciler->context->in->now_ns) &&
            alloc->job->create_index == group->reconciler->job->create_index)
            found = alloc;
    }
    return found;
}

struct placement_list {
    struct reconcile_placement *v;
    size_t n, cap;
    int64_t more; /* number of allocations that are counted, not listed */
};

/* Returns how many of the `wanted` new allocations to list individually. At least one is
 * listed, because its `more` member counts the rest. */
static int64_t reconciler_limit_placements(const struct reconciler *reconciler, size_t n,
                                           int64_t wanted)
{
    int64_t free = PLACES_MAX - (int64_t)(reconciler->n_place + n);

    return NM_MIN(wanted, NM_MAX(free, 1));
}

/* Returns true if an earlier copy of the failed item can still run on a disconnected
 * node. */
static bool item_can_reconnect(const struct reconcile_group *group,
                               const struct group_alloc *item)
{
    if (!sched_alloc_has_failed(item->alloc))
        return false;
    for (const struct group_alloc *copy = item;
         copy > group->v && (--copy)->index == item->index;)
        if (!sched_alloc_terminal(copy->alloc) && !group_counts_alloc(group, copy) &&
            !(copy->marks & (RA_STOP | RA_GONE | RA_LOST | RA_MIGRATE)))
            return true;
    return false;
}

/* Returns how many allocations can start within max_running; the result is negative if
 * too many run. An allocation that waits for its next attempt counts as running. */
static int64_t group_count_free_places(const struct reconcile_group *group)
{
    int64_t places =
        group->tg->max_running - (int64_t)group_count_live(group, RA_MIGRATE);

    for (size_t i = 0; i < group->n; i++) {
        const struct nm_alloc *alloc = group->v[i].alloc;

        places -= group_counts_alloc(group, &group->v[i]) &&
                  (!sched_alloc_terminal(alloc) || (group->v[i].marks & RA_LATER) ||
                   item_can_reconnect(group, &group->v[i]) ||
                   (nm_state_is(alloc->client_status, NM_ALLOC_FAILED) &&
                    !nm_empty(alloc->followup_eval_id)));
    }
    return places;
}

/* Returns how many stopped allocations can still run and have no successor, which would
 * count in their place. Includes those that this plan stops, unless they are lost. */
static int64_t group_count_stopping(const struct reconcile_group *group)
{
    int64_t count = 0;

    for (size_t i = 0; i < group->n; i++) {
        const struct nm_alloc *alloc = group->v[i].alloc;
        unsigned marks = group->v[i].marks;
        bool can_run = nm_state_is(alloc->client_status, NM_ALLOC_RUNNING) ||
                       nm_state_is(alloc->client_status, NM_ALLOC_PENDING) ||
                       (nm_state_is(alloc->client_status, NM_ALLOC_LOST) &&
                        alloc_waits_for_client_stop(group->reconciler->context, alloc));

        count += (sched_alloc_server_terminal(alloc) || (marks & (RA_STOP | RA_GONE))) &&
                 !(marks & RA_LOST) && can_run && nm_empty(alloc->next_allocation);
    }
    return count;
}

/* Turns migrations and destructive updates into plain stops if their replacements cannot
 * start now. A later evaluation places the missing allocations. */
static void group_limit_replacements(struct reconcile_group *group)
{
    bool held = group_holds_work(group);
    unsigned marks = held ? RA_MIGRATE : RA_MIGRATE | RA_DESTRUCTIVE;
    int64_t excess = group->tg->max_running ? -group_count_free_places(group) : 0;

    for (size_t i = group->n; i-- > 0 && (held || excess > 0);) {
        struct group_alloc *alloc = &group->v[i];

        if (!(alloc->marks & marks) || (alloc->marks & RA_STOP))
            continue;
        reconciler_stop_alloc(group->reconciler, alloc->alloc, "",
                              alloc->marks & RA_MIGRATE ? WHY_MIGRATING : WHY_UPDATING,
                              "");
        group->desired->stop++;
        alloc->marks = RA_STOP;
        excess--;
    }
}

/* Applies max_running to the replacements in `to`, and then to `wanted` new allocations.
 * Removes the replacements that must wait, and returns how many new ones can start. */
static int64_t group_limit_running(struct reconcile_group *group,
                                   struct placement_list *to, int64_t wanted)
{
    struct sched_context *context = group->reconciler->context;
    int64_t all = (int64_t)to->n + wanted, places;

    if (group_holds_work(group)) {
        to->n = 0;
        return 0;
    }
    if (!group->tg->max_running || !group->order || !all)
        return wanted;
    places = group_count_free_places(group) - group_count_stopping(group);
    places = NM_MIN(NM_MAX(places, 0), all);
    group->order->unstarted = context->in->order_only ? all : all - places;
    context->order->pending = true;
    context->order_due = context->order_due || places;
    to->n = NM_MIN(to->n, (size_t)places);
    return places - (int64_t)to->n;
}

static void group_find_placements(struct reconcile_group *group,
                                  struct reconcile_names *names,
                                  struct placement_list *to)
{
    struct reconciler *reconciler = group->reconciler;
    int64_t existing =
        group_count_kept(group) + (int64_t)group_count_live(group, RA_MIGRATE);
    const struct nm_job *held_start =
        group_is_held(group) ? group_find_held_start(reconciler, group->tg, group->order)
                             : NULL;
    const struct nm_job *failover_start =
        group->failover && !held_start && group_is_held(group)
            ? group_find_failover_version(group)
            : NULL;
    size_t retained_at = 0;
    int64_t count, wanted;

    assert(!to->n);
    for (size_t i = 0; i < group->n; i++) {
        struct reconcile_placement *placement;

        if (!(group->v[i].marks & RA_NOW))
            continue;
        placement = placements_add(reconciler, &to->v, &to->n, &to->cap);
        *placement = placement_to_replace(group, group->v[i].alloc);
        placement->reschedule = true;
        placement->forced = alloc_is_forced(group->v[i].alloc);
        existing +=
            !(group_has_unpromoted_canaries(group) && (group->v[i].marks & RA_CANARY));
    }
    for (size_t i = 0; i < group->n && existing < group->tg->count; i++) {
        struct reconcile_placement *placement;

        if (!(group->v[i].marks & RA_LOST))
            continue;
        if (alloc_was_unknown(group->v[i].alloc) &&
            group_alloc_is_replaced(group, &group->v[i]))
            continue; /* it was replaced before its lost_after had passed */
        if (reconciler->batch && group_has_dropped(group, &group->v[i]))
            continue;
        placement = placements_add(reconciler, &to->v, &to->n, &to->cap);
        *placement = placement_to_replace(group, group->v[i].alloc);
        existing++;
    }
    for (size_t i = 0; i < group->n && existing < group->tg->count; i++) {
        struct reconcile_placement *placement;

        if (!alloc_lacks_replacement(group, &group->v[i]) ||
            !names_reserve(names, group->v[i].index))
            continue;
        placement = placements_add(reconciler, &to->v, &to->n, &to->cap);
        *placement = placement_to_replace(group, group->v[i].alloc);
        placement->reschedule =
            nm_state_is(group->v[i].alloc->client_status, NM_ALLOC_FAILED);
        placement->prev_stopped = true;
        existing++;
    }
    for (size_t i = 0; i < group->n && existing < group->tg->count; i++) {
        if (!alloc_waits_for_client_stop(group->reconciler->context, group->v[i].alloc))
            continue;
        (void)names_reserve(names, group->v[i].index); /* for its replacement */
        existing++;
    }
    for (size_t i = 0; i < group->n && existing < group->tg->count; i++) {
        /* After a reduction of the count, a service can have kept a higher index. */
        bool keeps_work = !reconciler->batch &&
                          (group->v[i].alloc->awaits_successor || group_is_held(group));
        struct reconcile_placement *placement;

        if ((group->v[i].index >= group->tg->count && !keeps_work) ||
            !alloc_replacement_is_pending(group, &group->v[i]) ||
            !names_reserve(names, group->v[i].index))
            continue;
        placement = placements_add(reconciler, &to->v, &to->n, &to->cap);
        *placement = placement_to_replace(group, group->v[i].alloc);
        existing++;
    }
    count = held_start       ? group_get_held_count(group, held_start)
            : failover_start ? group_get_failover_count(group, failover_start)
                             : group->tg->count;
    wanted = group_limit_running(group, to, NM_MAX(count - existing, 0));
    if (!wanted)
        return;
    for (int64_t n = reconciler_limit_placements(reconciler, to->n, wanted); n > 0;
         n--, wanted--) {
        struct reconcile_placement *placement =
            placements_add(reconciler, &to->v, &to->n, &to->cap);

        *placement = (struct reconcile_placement){ .name = names_reserve_next(names),
                                                   .tg = group->tg,
                                                   .job = held_start };
        placement->why = group_explain_alloc(group, placement->name);
        if (placement->why && failover_start)
            placement->job = failover_start;
        placement->prev = group_find_retained_disk(group, placement->name, &retained_at);
        placement->adds = true;
        ctx_count_work(reconciler->context, WORK_VISIT);
    }
    assert(to->n && wanted >= 0);
    to->more = to->v[to->n - 1].more = wanted;
}

static void group_add_placement(struct reconcile_group *group,
                                const struct reconcile_placement *placement)
{
    assert(placement->tg == group->tg);
    *placements_add(group->reconciler, &group->reconciler->place,
                    &group->reconciler->n_place, &group->reconciler->cap_place) =
        *placement;
    group->desired->place += 1 + (uint64_t)placement->more;
    ctx_count_work(group->reconciler->context, WORK_VISIT);
}

static void alloc_stop_failed(struct reconcile_group *group, const struct nm_alloc *alloc)
{
    if (alloc_is_disconnecting(group, alloc) ||
        nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN))
        return;
    /* no description: the failure explains the stop */
    reconciler_stop_alloc(group->reconciler, alloc, "", "", "");
    group->desired->stop++;
}

/* Returns true if the deployment has created the allocation, and an earlier evaluation
 * has stopped it before it was healthy. Kept work needs a successor nevertheless. */
static bool alloc_ended_unproven(const struct nm_alloc *alloc,
                                 const struct nm_deployment *deployment)
{
    return sched_alloc_server_terminal(alloc) && !alloc->awaits_successor &&
           alloc->create_index >= deployment->create_index &&
           alloc_get_health(alloc) != ALLOC_HEALTHY;
}

/* Adds the placements that the deployment allows now. Returns how many updates are still
 * possible; the result is negative if the placements exceed the slots. */
static int64_t group_add_placements(struct reconcile_group *group,
                                    const struct placement_list *list, bool ready,
                                    int64_t slots)
{
    struct reconciler *reconciler = group->reconciler;
    size_t i;

    assert(!ready || (!reconciler->paused && !reconciler->failed));
    if (ready) {
        for (i = 0; i < list->n; i++) {
            list->v[i].slot_owner = group;
            group_add_placement(group, &list->v[i]);
            if (list->v[i].reschedule && !list->v[i].prev_stopped)
                alloc_stop_failed(group, list->v[i].prev);
        }
        group->missing = (int64_t)list->n + list->more;
        return slots - group->missing;
    }
    /* The deployment allows no new work now, but interrupted and failed allocations are
     * replaced. */
    for (i = 0; i < list->n; i++) {
        const struct nm_alloc *prev = list->v[i].prev;
        bool of_failed = reconciler->failed && prev &&
                         nm_streq(prev->deployment_id, reconciler->deployment->id);
        bool returns = !list->v[i].adds &&
                       !(of_failed && alloc_ended_unproven(prev, reconciler->deployment));

        if (list->v[i].prev_stopped ||
            (!list->v[i].reschedule && (list->v[i].job || returns))) {
            group_add_placement(group, &list->v[i]);
        } else if (list->v[i].reschedule &&
                   (!of_failed || list->v[i].forced || list->v[i].job)) {
            assert(prev); /* a rescheduled placement replaces another one */
            group_add_placement(group, &list->v[i]);
            alloc_stop_failed(group, prev);
        }
    }
    return slots;
}

/* Returns how many missing instances leave their slots to the update of `alloc` if they
 * find no node. These instances can need the resources that only this update frees. An
 * instance within the old count is an outage, so it still protects started work. */
static int64_t group_count_lenders(const struct reconcile_group *group,
                                   const struct nm_alloc *alloc)
{
    const struct nm_task_group *old;

    if (!group->missing || sched_alloc_terminal(alloc))
        return 0;
    if (nm_state_is(alloc->client_status, NM_ALLOC_PENDING) &&
        !jobspec_alloc_has_started(alloc))
        return group->missing;
    old = sched_alloc_group(alloc);
    return old ? NM_MIN(NM_MAX(group->tg->count - old->count, 0), group->missing) : 0;
}

/* Replaces the outdated allocations of one rank. Returns how many updates are still
 * possible. */
static int64_t group_add_destructive_updates(struct reconcile_group *group, int64_t slots,
                                             enum update_rank rank)
{
    struct reconciler *reconciler = group->reconciler;

    for (size_t i = 0; i < group->n; i++) {
        struct group_alloc *alloc = &group->v[i];
        struct reconcile_placement placement;

        if (!(alloc->marks & RA_DESTRUCTIVE) || (alloc->marks & RA_STOP) ||
            alloc_get_update_rank(reconciler->context, alloc->alloc) != rank)
            continue;
        if (slots > 0)
            group->desired->destructive_update++;
        else
            group->desired->ignore++;
        if (slots <= 0 && slots + group_count_lenders(group, alloc->alloc) <= 0)
            continue;
        slots--;
        placement = (struct reconcile_placement){ .name = alloc->alloc->name,
                                                  .tg = group->tg,
                                                  .prev = alloc->alloc,
                                                  .stop = alloc->alloc,
                                                  .slot_owner = group,
                                                  .needs_unplaced = NM_MAX(-slots, 0) };
        placement.why = group_explain_alloc(group, placement.name);
        *placements_add(reconciler, &reconciler->destroy, &reconciler->n_destroy,
                        &reconciler->cap_destroy) = placement;
    }
    /* each placement stops an allocation */
    assert(!reconciler->n_destroy || reconciler->destroy[reconciler->n_destroy - 1].stop);
    return slots;
}

static void group_migrate_allocs(struct reconcile_group *group)
{
    for (size_t i = 0; i < group->n; i++) {
        const struct nm_alloc *alloc = group->v[i].alloc;
        struct reconcile_placement placement;

        if (!group_alloc_is_moving(&group->v[i]))
            continue;
        group->desired->migrate++;
        reconciler_stop_alloc(group->reconciler, alloc, "", WHY_MIGRATING, "");
        placement = placement_to_replace(group, alloc);
        *placements_add(group->reconciler, &group->reconciler->place,
                        &group->reconciler->n_place, &group->reconciler->cap_place) =
            placement;
    }
}

/* ---- the deployment ---------------------------------------------------------------- */

struct nm_deployment_state *reconciler_new_group_state(struct reconciler *reconciler,
                                                       const struct nm_task_group *tg)
{
    const struct nm_update_strategy *strategy = tg->update;
    struct nm_deployment_state *ds =
        NM_NEW(reconciler->context->arena, nm_deployment_state);

    assert(!task_group_uses_deployments(tg) || strategy);
    ds->require_progress_by.sec = NM_TIME_ZERO_SEC;
    if (!task_group_uses_deployments(tg))
        return ds;
    ds->auto_revert = strategy->auto_revert;
    ds->auto_promote = strategy->auto_promote;
    ds->progress_deadline = strategy->progress_deadline;
    return ds;
}

static void group_load_deployment_state(struct reconcile_group *group)
{
    struct reconciler *reconciler = group->reconciler;

    group->ds = reconciler->deployment
                    ? nm_dict_get(&reconciler->deployment->task_groups, group->name)
                    : NULL;
    group->existing = group->ds != NULL;
    if (!group->ds)
        group->ds = reconciler_new_group_state(reconciler, group->tg);
    /* The end of a failover lowers the count without a new job version. */
    if (group->ds->desired_total > group->tg->count &&
        jobspec_has_failover(reconciler->job) &&
        sched_deployment_active(reconciler->deployment)) {
        group->ds->desired_total = group->tg->count;
        reconciler->has_shrunk = true;
    }
}

/* Returns true if the group has an allocation of this job version that still counts. A
 * job that was drained from all nodes starts again with a new deployment. */
static bool group_has_current_allocs(const struct reconcile_group *group)
{
    const struct nm_job *job = group->reconciler->job;

    for (size_t i = 0; i < group->n; i++) {
        const struct nm_job *j = group->v[i].alloc->job;

        ctx_count_work(group->reconciler->context, WORK_VISIT);
        if ((group->v[i].marks & (RA_CLASSES | RA_NOW | RA_LATER | RA_STOP)) && j &&
            j->version == job->version && j->create_index == job->create_index)
            return true;
    }
    return settled_count_current(group->settled) > 0;
}

void reconciler_new_deployment(struct reconciler *reconciler)
{
    const struct nm_job *job = reconciler->job;
    struct nm_deployment *deployment = NM_NEW(reconciler->context->arena, nm_deployment);

    assert(!reconciler->deployment && !reconciler->batch);
    deployment->id = ctx_new_uuid(reconciler->context);
    deployment->namespace = job->namespace;
    deployment->job_id = job->id;
    deployment->job_version = job->version;
    deployment->job_modify_index = job->modify_index;
    deployment->job_spec_modify_index = job->job_modify_index;
    deployment->job_create_index = job->create_index;
    deployment->is_multiregion = reconciler->regions;
    deployment->status = reconciler->regions ? nm_state_text(NM_DEPLOYMENT_PENDING)
                                             : nm_state_text(NM_DEPLOYMENT_RUNNING);
    deployment->status_description =
        reconciler->regions ? "Deployment is pending, waiting for peer region"
                            : "Deployment is running";
    deployment->eval_priority = reconciler->context->eval->priority;
    deployment->create_time = reconciler->context->in->now_ns;
    reconciler->deployment = deployment; /* modify_time is set by its first allocation */
    reconciler->created = true;
}

static void group_add_to_deployment(struct reconcile_group *group)
{
    struct reconciler *reconciler = group->reconciler;
    bool updating = group_count_live(group, RA_DESTRUCTIVE) || reconciler->inplace.n;

    if (group->existing || reconciler->batch || !task_group_uses_deployments(group->tg))
        return;
    /* A standby region learns from an empty deployment which versions are stable. */
    if (!group->ds->desired_total && !(reconciler->regions && !group->tg->count &&
                                       jobspec_has_failover(reconciler->job)))
        return;
    if (group_has_current_allocs(group) && !updating)
        return;
    if (!reconciler->deployment && group->order &&
        nm_state_is(group->order->state, NM_ORDER_FAILED))
        return; /* the group cannot start, so a new deployment would never finish */
    if (!reconciler->deployment)
        reconciler_new_deployment(reconciler);
    /* the deployment did not have the group */
    assert(!nm_dict_get(&reconciler->deployment->task_groups, group->name));
    nm_dict_put(reconciler->context->arena, &reconciler->deployment->task_groups,
                group->name, group->ds);
}

/* Returns true if a stable version has its count without the deployment. Such a
 * deployment was created for a returning allocation, which has been stopped as excess
 * since. */
static bool group_is_full_without_deployment(const struct reconcile_group *group)
{
    const struct reconciler *reconciler = group->reconciler;
    int64_t count = group->settled->count[SETTLED_CURRENT];

    if (!reconciler->job->stable)
        return false;
    for (size_t i = 0; i < group->n; i++) {
        const struct nm_alloc *alloc = group->v[i].alloc;

        count += group_counts_alloc(group, &group->v[i]) &&
                 !sched_alloc_terminal(alloc) &&
                 !nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN) &&
                 alloc->job->version == reconciler->job->version &&
                 !nm_streq(alloc->deployment_id, reconciler->deployment->id);
    }
    return count >= group->tg->count;
}

static bool group_is_healthy(const struct reconcile_group *group)
{
    const struct nm_deployment_state *state =
        group->reconciler->deployment
            ? nm_dict_get(&group->reconciler->deployment->task_groups, group->name)
            : NULL;
    int64_t live = group->settled->count[SETTLED_DEPLOYED], healthy = live;

    if (!group->reconciler->deployment)
        return false;
    if (!state)
        return true;
    /* The deployment's count includes allocations that have stopped working or were
     * replaced since. */
    for (size_t i = 0; i < group->n; i++) {
        const struct nm_alloc *alloc = group->v[i].alloc;

        if (!group_counts_alloc(group, &group->v[i]) || sched_alloc_terminal(alloc) ||
            !nm_streq(alloc->deployment_id, group->reconciler->deployment->id))
            continue;
        live++;
        if (alloc_get_health(alloc) != ALLOC_HEALTHY)
            continue;
        if (alloc_uses_update_slot(alloc))
            return false;
        healthy++;
    }
    if (healthy < NM_MIN(live, state->desired_total))
        return false;
    return (state->healthy_allocs >=
                NM_MAX(state->desired_total, state->desired_canaries) ||
            group_is_full_without_deployment(group)) &&
           !(state->desired_canaries > 0 && !state->promoted);
}

/* ---- the whole group --------------------------------------------------------------- */

/* Counts an unknown canary and its replacement as one. */
static int64_t group_count_canaries(const struct reconcile_group *group)
{
    int64_t count = 0;

    for (size_t i = 0; i < group->n; i++) {
        const struct group_alloc *item = &group->v[i];

        count += (item->marks & RA_CANARY) && !(item->marks & RA_STOP) &&
                 !alloc_was_discarded(item->alloc) &&
                 !(alloc_was_unknown(item->alloc) && !item->is_reconnected &&
                   group_alloc_is_replaced(group, item));
    }
    return count;
}

static bool group_place_canaries(struct reconcile_group *group,
                                 struct reconcile_names *names)
{
    struct reconciler *reconciler = group->reconciler;
    int64_t have = group_count_canaries(group), n;
    /* Without a deployment, nothing could promote a canary. */
    int64_t wanted =
        task_group_uses_deployments(group->tg) ? group->tg->update->canary : 0;
    nomad_strings next;

    /* The start of a deployment decides, even if old allocations end or appear later. */
    if (group->existing ? !group_has_unpromoted_canaries(group)
                        : !group_count_live(group, RA_DESTRUCTIVE))
        return false;
    if (have >= wanted)
        return false;
    group->ds->desired_canaries = wanted;
    if (reconciler->paused || reconciler->failed ||
        !group_order_is_released(group->order))
        return true;
    n = wanted - have;
    assert(n > 0);
    group->desired->canary += n;
    settled_give_up(reconciler->context); /* canaries take the names of other instances */
    next = names_reserve_canaries(names, reconciler_limit_placements(reconciler, 0, n),
                                  group);
    for (uint32_t i = 0; i < next.n; i++)
        *placements_add(reconciler, &reconciler->place, &reconciler->n_place,
                        &reconciler->cap_place) = (struct reconcile_placement){
            .name = next.v[i], .tg = group->tg, .canary = true
        };
    reconciler->place[reconciler->n_place - 1].more = n - next.n;
    return true;
}

/* Handles the allocations of older versions of a batch job. Terminal ones are ignored,
 * unless their work stays done or they keep a predecessor running. If the count of the
 * group is 0, they are marked as stopped, too. With a start order or changed tasks, items
 * beyond the count are stopped or ignored, so that they do not count in the place of an
 * item that has not run. */
static void group_ignore_old_work(struct reconcile_group *group)
{
    const struct nm_job *job = group->reconciler->job;

    for (size_t i = 0; i < group->n && group->reconciler->batch; i++) {
        const struct nm_alloc *alloc = group->v[i].alloc;
        bool live = !sched_alloc_terminal(alloc), beyond, done;

        if (!alloc->job || (alloc->job->version >= job->version &&
                            alloc->job->create_index >= job->create_index))
            continue;
        beyond = group->v[i].index >= group->tg->count &&
                 (job->adjustments || group->order ||
                  (live && update_is_destructive(group->reconciler->context, alloc->job,
                                                 group->tg)));
        done =
            sched_alloc_stays_done(alloc, job) || sched_alloc_awaits_operator(alloc, job);
        if (!beyond && (live || done || alloc_awaits_placement(alloc)))
            continue;
        if (live && nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN) &&
            group_has_dropped(group, &group->v[i]) &&
            !task_group_replaces_lost(sched_alloc_group(alloc)))
            continue; /* it does not count, and keeps its name against a second copy */
        group->v[i].marks = RA_GONE;
        if (!live &&
            (done || group->tg->count > 0 || sched_alloc_server_terminal(alloc))) {
            group->desired->ignore++;
            continue;
        }
        reconciler_stop_alloc(group->reconciler, alloc, "", WHY_NOT_NEEDED, "");
        group->desired->stop++;
    }
}

/* Stops the replacements of batch work that has succeeded after its stop or loss. */
static void group_stop_repeated_work(struct reconcile_group *group)
{
    const struct group_alloc *done = NULL;

    for (size_t i = 0; i < group->n && group->reconciler->batch; i++) {
        struct group_alloc *item = &group->v[i];

        if (item->marks & RA_GONE)
            continue;
        if (sched_alloc_is_late_success(item->alloc, group->reconciler->job))
            done = item;
        if (!done || done->index != item->index || sched_alloc_has_succeeded(item->alloc))
            continue;
        item->marks = RA_GONE;
        if (sched_alloc_server_terminal(item->alloc))
            continue;
        reconciler_stop_alloc(group->reconciler, item->alloc, "", SCHED_WHY_DONE, "");
        group->desired->stop++;
    }
}

static void group_count_ignored(struct reconcile_group *group)
{
    for (size_t i = 0; i < group->n; i++)
        group->desired->ignore += (group->v[i].marks & RA_IGNORE) != 0;
}

/* Marks unknown allocations as lost if the wait for them is over. A stopped one no
 * longer counts for its group, so it needs no replacement and holds no name. */
static void group_expire_unknown(struct reconcile_group *group)
{
    for (size_t i = 0; i < group->n; i++) {
        struct group_alloc *alloc = &group->v[i];

        if (!(alloc->marks & RA_EXPIRING))
            continue;
        alloc->marks &= ~(unsigned)RA_CLASSES;
        if (!sched_alloc_server_terminal(alloc->alloc)) {
            alloc->marks |= RA_LOST;
            continue;
        }
        reconciler_stop_alloc(group->reconciler, alloc->alloc,
                              nm_state_text(NM_ALLOC_LOST), WHY_LOST, "");
        group->desired->stop++;
        alloc->marks |= RA_STOP;
    }
}

/* Counts the work of one step, which reads all allocations of the group. */
static void group_count_step(struct reconcile_group *group)
{
    ctx_count_work(group->reconciler->context,
                   group->n * WORK_VISIT / 4 + WORK_DECODE / 4);
}

static void group_classify(struct reconcile_group *group, bool *ret_delayed)
{
    group_ignore_old_work(group);
    group_stop_repeated_work(group);
    group_stop_old_canaries(group);
    group_count_step(group);
    group_classify_allocs(group);
    group_count_step(group);
    group_stop_tainted_canaries(group);
    group_count_ignored(group);
    group_handle_reconnected(group);
    group_expire_unknown(group);
    group_count_step(group);
    group_find_reschedulable(group);
    group_count_step(group);
    for (size_t i = 0; i < group->n; i++) {
        group->desired->reschedule_now += (group->v[i].marks & RA_NOW) != 0;
        group->desired->reschedule_later += (group->v[i].marks & RA_LATER) != 0;
    }
    group_delay_lost(group, ret_delayed);
    group_handle_disconnected(group);
    group_create_followups(group);
    group_count_step(group);
}

/* Excludes canaries from the count of the group until they are promoted. */
static void group_exclude_canaries(struct reconcile_group *group)
{
    for (size_t i = 0; i < group->n && group_has_unpromoted_canaries(group); i++) {
        if (group->v[i].marks & RA_CANARY)
            group->v[i].marks &= ~(unsigned)(RA_UNTAINTED | RA_DESTRUCTIVE);
    }
}

bool group_reconcile(struct reconcile_group *group)
{
    struct reconciler *reconciler = group->reconciler;
    struct reconcile_names names;
    struct placement_list places = { 0 };
    nm_list excess = { 0 };
    bool delayed = false, canaries, ready, quiet;
    size_t before, destroyed_before = reconciler->n_destroy;
    size_t stopped_before = reconciler->n_stop;
    struct update_slots slots;
    int64_t left;

    assert(group->tg && !sched_job_stopped(reconciler->job));
    group_load_deployment_state(group);
    group_classify(group, &delayed);
    group_stop_excess(group);
    names_init(&names, reconciler->context->arena, reconciler->context->eval->job_id,
               group->name, group->tg->count, group,
               RA_UNTAINTED | RA_MIGRATE | RA_NOW | RA_LOST);
    group_count_step(group);
    group_find_updates(group, &excess);
    group_limit_replacements(group);
    if (!group->existing)
        group->ds->desired_total += (int64_t)(group_count_live(group, RA_DESTRUCTIVE) +
                                              group_count_live(group, RA_INPLACE));
    group_exclude_canaries(group);
    before = reconciler->n_place;
    canaries = group_place_canaries(group, &names);
    slots = group_free_update_slots(group);
    if (!delayed)
        group_find_placements(group, &names, &places);
    /* A rescheduled allocation can have the name of a live one, which the next evaluation
     * stops. So limit the total to the count of the group. */
    if (!group->existing)
        group->ds->desired_total = NM_MIN(
            group->ds->desired_total + (int64_t)places.n + places.more, group->tg->count);
    ready = !group_is_held(group);
    quiet = !places.n && !canaries && before == reconciler->n_place &&
            !group_count_live(group, RA_DESTRUCTIVE | RA_INPLACE | RA_MIGRATE | RA_NOW |
                                         RA_LATER);
    group_count_step(group);
    left = group_add_placements(group, &places, ready, slots.broken);
    if (ready) {
        group_stop_unknown_excess(group, &excess);
        left = group_add_destructive_updates(group, left, UPDATE_BROKEN);
        left -= slots.broken - slots.any;
        left = group_add_destructive_updates(group, left, UPDATE_UNPROVEN);
        (void)group_add_destructive_updates(group, left, UPDATE_HEALTHY);
    } else {
        group->desired->ignore += (int64_t)group_count_live(group, RA_DESTRUCTIVE);
        group->desired->ignore += excess.n;
        group_record_held_reconnections(group);
    }
    group_count_step(group);
    group_migrate_allocs(group);
    group_rename_duplicates(group, &names, before, destroyed_before);
    group_await_namesakes(group, before, destroyed_before);
    group_decide_kept_work(group, stopped_before, before, delayed);
    group_add_to_deployment(group);
    return quiet && group_is_healthy(group);
}
