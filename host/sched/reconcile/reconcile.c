/* SPDX-License-Identifier: Apache-2.0 */
/* Reconciles a whole job: chooses its deployment, sorts its allocations by task group,
 * and stops the allocations of stopped jobs. reconcile_group.c handles one group. */
#include <stdckdint.h>

#include "jobspec/jobspec.h"
#include "sched/reconcile/order.h"
#include "sched/reconcile/reconcile.h"
#include "sched/reschedule.h"
#include "base/text/join.h"

const char WHY_NOT_NEEDED[] = "alloc not needed due to job update";
const char WHY_LOST[] = "alloc is lost since its node is down";
const char WHY_MIGRATING[] = "alloc is being migrated";
const char WHY_UPDATING[] = "alloc is being updated due to job update";
const char WHY_RECONNECTED[] = "alloc not needed due to disconnected client reconnect";
const char WHY_RESCHEDULED[] = "alloc was rescheduled because it failed";
const char WHY_UNKNOWN[] = "alloc is unknown since its node is disconnected";
const char WHY_TAINTED[] = "alloc not needed as node is tainted";
const char WHY_FAILOVER[] = "alloc runs instead of one in an unreachable region: ";
const char WHY_REGION_BACK[] = "alloc not needed as its region runs it again";
const char WHY_SCHEDULE[] = "alloc not needed outside of its schedule";
static const char FAILED_BY_DEPENDENCY[] = "Failed because group";
static const char FAILED_BY_OPERATOR[] = "Deployment marked as failed";
static const char CANCELED_BY_SCHEDULE[] =
    "Cancelled because the schedule of a group ended";
static const char CANCELED_BY_START[] = "Cancelled because the schedule of a group began";

void reconciler_stop_alloc(struct reconciler *reconciler, const struct nm_alloc *alloc,
                           const char *status, const char *reason, const char *followup)
{
    assert(alloc && status && reason && followup);
    if (reconciler->n_stop == reconciler->cap_stop) {
        size_t cap = reconciler->cap_stop ? reconciler->cap_stop * 2 : 16;
        struct planned_stop *stop =
            NM_GET_N(reconciler->context->arena, cap, struct planned_stop);

        if (reconciler->n_stop)
            memcpy(stop, reconciler->stop, reconciler->n_stop * sizeof *stop);
        reconciler->stop = stop;
        reconciler->cap_stop = cap;
    }
    reconciler->stop[reconciler->n_stop++] =
        (struct planned_stop){ alloc, status, reason, followup, false };
}

bool sched_alloc_was_stopped_by_update(const struct nm_alloc *alloc)
{
    return nm_streq(nm_s(alloc->desired_description), WHY_NOT_NEEDED) ||
           nm_streq(nm_s(alloc->desired_description), WHY_UPDATING);
}

bool sched_stop_needs_replacement(const struct nm_alloc *stop)
{
    static const char *const whys[] = { "", WHY_LOST, WHY_MIGRATING, WHY_UPDATING };

    if (stop->deployment_status && stop->deployment_status->canary)
        return false; /* the scheduler creates a new canary independently of this stop */
    for (size_t i = 0; i < NM_COUNT(whys); i++)
        if (nm_streq(stop->desired_description, whys[i]))
            return nm_state_is(stop->desired_status, NM_DESIRED_STOP);
    return false;
}

bool sched_alloc_was_lost(const struct nm_alloc *alloc)
{
    return nm_state_is(alloc->client_status, NM_ALLOC_LOST) ||
           nm_streq(alloc->desired_description, WHY_LOST);
}

bool sched_alloc_was_interrupted(const struct nm_alloc *alloc)
{
    if (sched_alloc_has_succeeded(alloc))
        return false;
    return sched_alloc_was_lost(alloc) ||
           nm_state_is(alloc->desired_status, NM_DESIRED_EVICT) ||
           nm_streq(alloc->desired_description, WHY_TAINTED);
}

int64_t sched_get_group_count(const struct store *store, const struct nm_job *job,
                              const struct nm_task_group *group)
{
    const struct nm_job_failover *failover =
        store_job_failover(store, job->namespace, job->id);
    _cleanup_free_ int64_t *shares = NULL;
    int64_t count = group->count;

    if (!failover)
        return count;
    shares = nm_alloc(job->task_groups.n * sizeof *shares);
    jobspec_failover_shares(job, &failover->regions, job->region, shares);
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        if (job->task_groups.v[i] == group && ckd_add(&count, count, shares[i]))
            return INT64_MAX;
    return count;
}

bool sched_alloc_awaits_replacement(const struct store *store,
                                    const struct nm_alloc *alloc,
                                    const struct nm_job *job)
{
    const struct nm_task_group *group;
    int64_t index;

    if (!sched_alloc_terminal(alloc) || !nm_empty(alloc->next_allocation))
        return false;
    group = sched_group(job, alloc->task_group);
    index = sched_alloc_index(alloc->name);
    if (!group ||
        (index >= group->count && index >= sched_get_group_count(store, job, group)))
        return false;
    if (nm_streq(job->type, "system"))
        return (!sched_alloc_server_terminal(alloc) ||
                sched_alloc_was_interrupted(alloc)) &&
               store_node(store, alloc->node_id);
    if (sched_alloc_server_terminal(alloc))
        return nm_state_is(alloc->desired_status, NM_DESIRED_EVICT) ||
               sched_stop_needs_replacement(alloc);
    return sched_alloc_was_interrupted(alloc) ||
           sched_should_reschedule(alloc, alloc->modify_time);
}

/* ---- deployments ------------------------------------------------------------------- */

bool sched_deployment_active(const struct nm_deployment *deployment)
{
    static const enum nm_state active[] = {
        NM_DEPLOYMENT_RUNNING,    NM_DEPLOYMENT_PAUSED,       NM_DEPLOYMENT_BLOCKED,
        NM_DEPLOYMENT_UNBLOCKING, NM_DEPLOYMENT_INITIALIZING, NM_DEPLOYMENT_PENDING
    };

    for (size_t i = 0; deployment && i < NM_COUNT(active); i++) {
        if (nm_state_is(deployment->status, active[i]))
            return true;
    }
    return false;
}

bool sched_deployment_requires_promotion(const struct nm_deployment *deployment)
{
    if (!deployment || !nm_state_is(deployment->status, NM_DEPLOYMENT_RUNNING))
        return false;
    for (uint32_t i = 0; i < deployment->task_groups.n; i++) {
        const struct nm_deployment_state *state = deployment->task_groups.v[i];

        if (state->desired_canaries > 0 && !state->promoted)
            return true;
    }
    return false;
}

bool sched_deployment_has_auto_promote(const struct nm_deployment *deployment)
{
    if (!deployment || !deployment->task_groups.n ||
        !nm_state_is(deployment->status, NM_DEPLOYMENT_RUNNING))
        return false;
    for (uint32_t i = 0; i < deployment->task_groups.n; i++) {
        const struct nm_deployment_state *state = deployment->task_groups.v[i];

        if (state->desired_canaries > 0 && !state->auto_promote)
            return false;
    }
    return true;
}

static void reconciler_update_deployment(struct reconciler *reconciler,
                                         const struct nm_deployment *deployment,
                                         const char *status, const char *reason)
{
    struct nm_deployment_status_update *update =
        NM_NEW(reconciler->context->arena, nm_deployment_status_update);

    assert(sched_deployment_active(
        deployment)); /* a deployment that has ended keeps its status */
    update->deployment_id = nm_arena_str(reconciler->context->arena, deployment->id);
    update->status = status;
    update->status_description = reason;
    update->updated_at = reconciler->context->in->now_ns;
    nm_list_push(reconciler->context->arena, &reconciler->deployment_updates, update);
}

static bool job_uses_deployments(const struct nm_job *job)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);

        if ((tg->count > 0 || jobspec_has_failover(job)) &&
            task_group_uses_deployments(tg))
            return !nm_streq(job->type, "batch") && !nm_streq(job->type, "sysbatch");
    }
    return false;
}

/* Returns why the schedules cancel an active deployment, or NULL. A deployment that waits
 * for a person stays, because its successor would not wait. */
static const char *deployment_find_cancellation(struct sched_context *ctx,
                                                const struct nm_deployment *deployment)
{
    bool is_paused = nm_state_is(deployment->status, NM_DEPLOYMENT_PAUSED);
    const char *reason = NULL;

    for (uint32_t i = 0; i < ctx->order->groups.n; i++) {
        const struct nm_group_order *order = ctx->order->groups.v[i];
        const struct nm_deployment_state *state =
            nm_dict_get(&deployment->task_groups, order->name);

        if (is_paused && !nm_state_is(order->state, NM_ORDER_EXPIRED))
            return NULL;
        if (state && state->desired_canaries && !state->promoted &&
            nm_state_is(order->state, NM_ORDER_SCHEDULED))
            return NULL;
        if (state && group_order_is_closed(order))
            reason = CANCELED_BY_SCHEDULE;
        /* The group has started during a pause. Its update needs a new deployment. */
        if (!state && nm_state_is(deployment->status, NM_DEPLOYMENT_RUNNING) &&
            group_opened_during(ctx, ctx->job->task_groups.v[i], order, deployment) &&
            dependency_group_is_outdated(ctx, order->name))
            reason = CANCELED_BY_START;
    }
    return reason;
}

/* Returns true if a failover in a standby region runs an earlier release of the group. */
static bool group_keeps_release(struct sched_context *ctx, const struct nm_task_group *tg,
                                const struct nm_group_order *order)
{
    const struct nm_job *released;

    if (tg->count || !jobspec_has_failover(ctx->job))
        return false;
    released = group_find_released_version(ctx, tg, order, NULL);
    return released && released != ctx->job;
}

/* Returns true if a failed deployment must not block a group that has started again
 * since. A rejected update stays rejected while any group has an earlier release.
 * A group that the operator has rejected before its first start does not start again. */
static bool deployment_failure_is_obsolete(struct sched_context *ctx,
                                           const struct nm_deployment *deployment)
{
    bool is_rejected =
        nm_has_prefix(nm_s(deployment->status_description), FAILED_BY_OPERATOR);
    bool starts_again = false, is_outdated = false;

    if (!store_job_order(ctx->st, deployment->namespace, deployment->job_id))
        return false;
    for (uint32_t i = 0; i < ctx->order->groups.n; i++) {
        const struct nm_group_order *order = ctx->order->groups.v[i];
        const struct nm_deployment_state *state =
            nm_dict_get(&deployment->task_groups, order->name);

        is_outdated |= dependency_group_is_outdated(ctx, order->name);
        is_outdated |= group_keeps_release(ctx, ctx->job->task_groups.v[i], order);
        starts_again |= state && (state->placed_allocs || !is_rejected) &&
                        !nm_state_is(order->state, NM_ORDER_FAILED) &&
                        !group_order_is_closed(order) &&
                        order->since > deployment->modify_time;
    }
    if (nm_has_prefix(nm_s(deployment->status_description), FAILED_BY_DEPENDENCY))
        return starts_again;
    return starts_again && !is_outdated &&
           !sched_schedule_starts_new_release(ctx->st, ctx->job);
}

/* Returns true if the start order makes a deployment of the current job version obsolete.
 * Cancels such a deployment if it is active. */
static bool reconciler_retire_deployment(struct reconciler *reconciler,
                                         const struct nm_deployment *deployment)
{
    const char *reason;

    if (!reconciler->context->order)
        return false;
    if (nm_state_is(deployment->status, NM_DEPLOYMENT_FAILED))
        return deployment_failure_is_obsolete(reconciler->context, deployment);
    if (!sched_deployment_active(deployment))
        return nm_streq(deployment->status_description, CANCELED_BY_SCHEDULE) ||
               nm_streq(deployment->status_description, CANCELED_BY_START);
    reason = deployment_find_cancellation(reconciler->context, deployment);
    if (reason)
        reconciler_update_deployment(reconciler, deployment,
                                     nm_state_text(NM_DEPLOYMENT_CANCELED), reason);
    return reason != NULL;
}

/* Fails the deployment if one of its groups will never start. Returns true if it did. */
static bool reconciler_fail_for_dependency(struct reconciler *reconciler)
{
    const struct nm_job_order *order = reconciler->context->order;
    const struct nm_deployment *deployment = reconciler->deployment;

    for (uint32_t i = 0;
         order && deployment && !reconciler->paused && i < deployment->task_groups.n;
         i++) {
        const struct nm_deployment_state *state = deployment->task_groups.v[i];

        if (state->auto_revert && state->unhealthy_allocs)
            return false; /* the deployment watcher fails it, and reverts the job */
    }
    for (uint32_t i = 0;
         order && sched_deployment_active(deployment) && i < order->groups.n; i++) {
        const struct nm_group_order *group_order = order->groups.v[i];

        if (!nm_state_is(group_order->state, NM_ORDER_FAILED) ||
            !nm_dict_get(&deployment->task_groups, group_order->name))
            continue;
        reconciler_update_deployment(
            reconciler, deployment, nm_state_text(NM_DEPLOYMENT_FAILED),
            nm_arena_printf(reconciler->context->arena, "%s %s cannot start: %s",
                            FAILED_BY_DEPENDENCY, group_order->name,
                            group_order->reason));
        return true;
    }
    return false;
}

void reconciler_choose_deployment(struct reconciler *reconciler,
                                  const struct nm_deployment *deployment)
{
    const struct nm_job *job = reconciler->job;
    bool other;

    assert(!reconciler->deployment && !reconciler->old_deployment);
    reconciler->rolls_out_data = job && jobspec_rolls_out_data(job);
    reconciler->regions = reconciler->paused =
        job && !job->stop && job_uses_deployments(job) &&
        store_rollout(reconciler->context->st, job->namespace, job->id, job->version);
    if (!deployment)
        return;
    if (!job || job->stop) {
        if (sched_deployment_active(deployment))
            reconciler_update_deployment(reconciler, deployment,
                                         nm_state_text(NM_DEPLOYMENT_CANCELED),
                                         "Cancelled because job is stopped");
        reconciler->old_deployment = deployment;
        return;
    }
    other = deployment->job_create_index != job->create_index ||
            deployment->job_version != job->version;
    if (other && sched_deployment_active(deployment))
        reconciler_update_deployment(reconciler, deployment,
                                     nm_state_text(NM_DEPLOYMENT_CANCELED),
                                     "Cancelled due to newer version of job");
    reconciler->paused = reconciler->regions && other;
    if (other || nm_state_is(deployment->status, NM_DEPLOYMENT_SUCCESSFUL) ||
        reconciler_retire_deployment(reconciler, deployment)) {
        /* If the version is unchanged, all regions have already deployed it. A further
         * deployment of this version, for example for a group that had no allocations,
         * does not wait for other regions. */
        reconciler->regions = reconciler->regions && other;
        reconciler->old_deployment = deployment;
        return;
    }
    reconciler->deployment =
        NM_COPY(reconciler->context->arena, nm_deployment, deployment);
    reconciler->paused = nm_state_is(deployment->status, NM_DEPLOYMENT_PAUSED) ||
                         nm_state_is(deployment->status, NM_DEPLOYMENT_PENDING) ||
                         nm_state_is(deployment->status, NM_DEPLOYMENT_INITIALIZING);
    reconciler->failed = nm_state_is(deployment->status, NM_DEPLOYMENT_FAILED);
}

void reconciler_finish_deployment(struct reconciler *reconciler, bool complete)
{
    struct nm_deployment *deployment = reconciler->deployment;

    if (reconciler_fail_for_dependency(reconciler))
        return;
    if (deployment && complete && deployment->is_multiregion &&
        nm_state_is(deployment->status, NM_DEPLOYMENT_RUNNING))
        reconciler_update_deployment(
            reconciler, deployment, nm_state_text(NM_DEPLOYMENT_BLOCKED),
            "Deployment is complete but waiting for peer region");
    else if (deployment && complete && !deployment->is_multiregion &&
             sched_deployment_active(deployment))
        reconciler_update_deployment(reconciler, deployment,
                                     nm_state_text(NM_DEPLOYMENT_SUCCESSFUL),
                                     "Deployment completed successfully");
    if (!deployment || !reconciler->created ||
        !sched_deployment_requires_promotion(deployment))
        return;
    deployment->status_description =
        sched_deployment_has_auto_promote(deployment)
            ? "Deployment is running pending automatic promotion"
            : "Deployment is running but requires manual promotion";
}

/* ---- groups ------------------------------------------------------------------------ */

#define RUN 1024u

static int group_alloc_compare_by_index(const void *left, const void *right)
{
    const struct group_alloc *x = left, *y = right;

    if (x->index != y->index)
        return x->index < y->index ? -1 : 1;
    if (x->alloc->create_index != y->alloc->create_index)
        return x->alloc->create_index < y->alloc->create_index ? -1 : 1;
    return strcmp(x->alloc->id, y->alloc->id);
}

static void group_alloc_merge_runs(struct sched_context *context,
                                   const struct group_alloc *x, size_t n,
                                   const struct group_alloc *y, size_t m,
                                   struct group_alloc *to)
{
    assert(!m || n % RUN == 0); /* only the last run is short */
    while (n || m) {
        bool first = n && (!m || group_alloc_compare_by_index(x, y) <= 0);

        *to++ = first ? *x++ : *y++;
        n -= first;
        m -= !first;
        if ((n + m) % RUN == 0)
            ctx_count_work(context, RUN * WORK_VISIT / 4);
    }
}

/* Sorts the allocations by index. Tens of thousands take too long for one slice: runs of
 * RUN allocations are sorted, then merged in pairs. */
static void group_sort_allocs(struct sched_context *context,
                              struct reconcile_group *group)
{
    struct group_alloc *other;

    for (size_t i = 0; i < group->n; i += RUN) {
        size_t n = NM_MIN(group->n - i, RUN);

        qsort(group->v + i, n, sizeof *group->v, group_alloc_compare_by_index);
        ctx_count_work(context, n * WORK_VISIT);
    }
    other =
        group->n > RUN ? NM_GET_N(context->arena, group->n, struct group_alloc) : NULL;
    for (size_t run = RUN; run < group->n; run *= 2) {
        struct group_alloc *was = group->v;

        for (size_t i = 0; i < group->n; i += 2 * run) {
            size_t n = NM_MIN(group->n - i, run), m = NM_MIN(group->n - i - n, run);

            group_alloc_merge_runs(context, was + i, n, was + i + n, m, other + i);
        }
        group->v = other;
        other = was;
    }
}

/* Returns the group of this name, and creates it if needed. `tg` is NULL if the job does
 * not have the group any more. */
static struct reconcile_group *reconciler_get_group(struct reconciler *reconciler,
                                                    struct nm_map *groups,
                                                    const char *name,
                                                    const struct nm_task_group *tg)
{
    struct reconcile_group *group = nm_map_get(groups, name);

    if (group)
        return group;
    group = NM_GET(reconciler->context->arena, struct reconcile_group);
    group->reconciler = reconciler;
    group->name = nm_arena_str(reconciler->context->arena, name);
    group->tg = tg;
    group->settled = settled_get_group(reconciler->context, name);
    if (!tg)
        nm_list_push(reconciler->context->arena, &reconciler->removed_groups, group);
    group->desired = NM_NEW(reconciler->context->arena, nm_desired_updates);
    nm_dict_put(reconciler->context->arena, &reconciler->desired, group->name,
                group->desired);
    nm_map_put(groups, name, group);
    return group;
}

/* Adds the allocations of unreachable regions to the counts of the job's groups. The job
 * itself does not change. */
static void reconciler_add_failover(struct reconciler *reconciler, struct nm_map *groups)
{
    const struct nm_job_failover *failover =
        reconciler->job
            ? store_job_failover(reconciler->context->st, reconciler->job->namespace,
                                 reconciler->job->id)
            : NULL;
    const char *why;
    int64_t *shares;

    if (!failover || !jobspec_has_failover(reconciler->job))
        return;
    shares =
        NM_GET_N(reconciler->context->arena, reconciler->job->task_groups.n + 1, int64_t);
    jobspec_failover_shares(reconciler->job, &failover->regions, reconciler->job->region,
                            shares);
    why = nm_arena_printf(
        reconciler->context->arena, "%s%s", WHY_FAILOVER,
        nm_strings_join(reconciler->context->arena, &failover->regions, ", "));
    for (uint32_t i = 0; i < reconciler->job->task_groups.n; i++) {
        const struct nm_task_group *tg =
            NM_AT(nm_task_group, reconciler->job->task_groups, i);
        struct reconcile_group *group = nm_map_get(groups, tg->name);
        struct nm_task_group *more;

        if (!shares[i])
            continue;
        more = NM_SHALLOW(reconciler->context->arena, nm_task_group, tg);
        if (ckd_add(&more->count, tg->count, shares[i]))
            more->count = INT64_MAX;
        group->tg = more;
        group->own_count = tg->count;
        group->failover = why;
    }
}

/* Lists the allocations that are not settled in context->allocs, sorted by their IDs. */
static void reconciler_read_allocs(struct sched_context *context)
{
    struct store_iter it =
        store_allocs_by_job(context->st, context->eval->namespace, context->eval->job_id);
    const struct nm_alloc *alloc;
    nm_list ids;

    /* A failover changes the counts without a new version of the job. */
    settled_begin(context, context->job && !jobspec_has_failover(context->job), 0);
    if (!context->settled) {
        while ((alloc = store_next(&it)) != NULL) {
            nm_list_push(context->scratch, &context->allocs, (void *)alloc);
            ctx_count_work(context, WORK_DECODE);
        }
        return;
    }
    ids = settled_list_open(context);
    for (uint32_t i = 0; i < ids.n; i++) {
        alloc = store_alloc(context->st, ids.v[i]);
        if (alloc)
            nm_list_push(context->scratch, &context->allocs, (void *)alloc);
        ctx_count_work(context, WORK_DECODE);
    }
}

/* Reads the allocations of the job and assigns them to their groups. The groups that the
 * job defines come first, in the job's order. */
static void reconciler_load_allocs(struct reconciler *reconciler, struct nm_map *groups)
{
    const nm_list *allocs = &reconciler->context->allocs;

    reconciler_read_allocs(reconciler->context);
    for (uint32_t i = 0; reconciler->job && i < reconciler->job->task_groups.n; i++) {
        const struct nm_task_group *tg =
            NM_AT(nm_task_group, reconciler->job->task_groups, i);
        struct reconcile_group *group =
            reconciler_get_group(reconciler, groups, tg->name, tg);

        group->order =
            reconciler->context->order ? reconciler->context->order->groups.v[i] : NULL;
        nm_list_push(reconciler->context->arena, &reconciler->groups, group);
        ctx_count_work(reconciler->context, WORK_DECODE);
    }
    reconciler_add_failover(reconciler, groups);
    for (uint32_t i = 0; i < allocs->n; i++) {
        const struct nm_alloc *alloc = allocs->v[i];

        reconciler_get_group(reconciler, groups, alloc->task_group, NULL)->n++;
        ctx_count_work(reconciler->context, WORK_VISIT);
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(groups, &iter);) {
        struct reconcile_group *group = iter.val;

        group->v = NM_GET_N(reconciler->context->arena, group->n + 1, struct group_alloc);
        group->n = 0;
    }
    for (uint32_t i = 0; i < allocs->n; i++) {
        const struct nm_alloc *alloc = allocs->v[i];
        struct reconcile_group *group = nm_map_get(groups, alloc->task_group);

        assert(group); /* both loops read the same allocations */
        group->v[group->n++] =
            (struct group_alloc){ .alloc = alloc,
                                  .index = sched_alloc_index(alloc->name) };
        plan_mark_stopped_as_lost(reconciler->context, alloc);
        ctx_count_work(reconciler->context, WORK_INSPECT);
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(groups, &iter);) {
        struct reconcile_group *group = iter.val;

        group_sort_allocs(reconciler->context, group);
    }
}

/* Stops all live allocations of the group, because the job is stopped or does not have
 * the group any more, or because of the group's schedule. */
static void group_stop_all(struct reconcile_group *group)
{
    const char *why = group_order_is_closed(group->order) ? WHY_SCHEDULE : WHY_NOT_NEEDED;

    assert(!group->tg || sched_job_stopped(group->reconciler->job) ||
           group_order_is_closed(group->order));
    for (size_t i = 0; i < group->n; i++) {
        if (sched_alloc_terminal(group->v[i].alloc))
            group->v[i].marks = RA_GONE;
    }
    group_classify_allocs(group);
    for (size_t i = 0; i < group->n; i++) {
        struct group_alloc *alloc = &group->v[i];
        bool unknown = nm_state_is(alloc->alloc->client_status, NM_ALLOC_UNKNOWN);

        if (!(alloc->marks & RA_CLASSES))
            continue;
        /* Its client cannot receive the stop, so the next start would run a second copy.
         */
        if (group_order_is_closed(group->order) && unknown &&
            (alloc->marks & RA_UNTAINTED) &&
            !task_group_replaces_lost(sched_alloc_group(alloc->alloc)))
            continue;
        group->desired->stop++;
        if (alloc->marks & RA_LOST)
            reconciler_stop_alloc(group->reconciler, alloc->alloc,
                                  nm_state_text(NM_ALLOC_LOST), WHY_LOST, "");
        else if (!(alloc->marks & (RA_IGNORE | RA_EXPIRING)) || unknown)
            reconciler_stop_alloc(group->reconciler, alloc->alloc, "", why, "");
        ctx_count_work(group->reconciler->context, WORK_VISIT);
    }
    group_decide_kept_work(group, group->reconciler->n_stop, group->reconciler->n_place,
                           false);
}

void reconcile_job(struct reconciler *reconciler, struct sched_context *context,
                   const struct nm_deployment *deployment)
{
    struct nm_map *groups = nm_map_new();
    bool stopped = sched_job_stopped(context->job), complete = true;

    *reconciler = (struct reconciler){ .context = context,
                                       .job = context->job,
                                       .batch = context->batch };
    reconciler_choose_deployment(reconciler, deployment);
    reconciler_load_allocs(reconciler, groups);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(groups, &iter);) {
        struct reconcile_group *group = iter.val;

        if (stopped || !group->tg || group_order_is_closed(group->order))
            group_stop_all(group);
        else
            complete = group_reconcile(group) && complete;
        if (group_order_is_closed(group->order) && reconciler->deployment &&
            nm_dict_get(&reconciler->deployment->task_groups, group->name))
            complete = false;
    }
    nm_map_free(groups);
    assert(!stopped ||
           (!reconciler->n_place && !reconciler->n_destroy && !reconciler->created));
    if (!stopped)
        reconciler_finish_deployment(reconciler, complete);
}
