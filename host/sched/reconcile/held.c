/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which job version starts while an update is held. An update is held if its
 * deployment is paused or has failed, or if it waits for a promotion or a dependency.
 * The allocations of the earlier release can all have ended, so these functions read the
 * history of the job, which always keeps the newest stable version. */
#include "sched/reconcile/order.h"

#include "jobspec/jobspec.h"

/* Returns the newest stable version of the job that is not stopped, or NULL. */
static const struct nm_job *job_find_stable_version(const struct store *store,
                                                    const struct nm_job *job)
{
    struct store_iter it = store_job_versions(store, job->namespace, job->id);
    const struct nm_job *version;

    do
        version = store_next(&it);
    while (version && (!version->stable || version->stop));
    return version;
}

bool group_is_reverted(struct sched_context *context, const struct nm_task_group *tg,
                       struct update_ages ages)
{
    const struct nm_job *stable = job_find_stable_version(context->st, context->job);

    if (stable && sched_group(stable, tg->name))
        return !update_is_destructive(context, stable, tg);
    return ages.newest_taker < ages.oldest_broken;
}

const struct nm_job *group_find_released_version(struct sched_context *context,
                                                 const struct nm_task_group *group,
                                                 const struct nm_group_order *order,
                                                 const struct nm_job *started)
{
    const struct nm_job *job = context->job, *version;
    struct store_iter it = store_job_versions(context->st, job->namespace, job->id);

    if (group_order_is_released(order) &&
        (job->stable || (started && !task_group_uses_deployments(group))))
        return job;
    while ((version = store_next(&it)) != NULL) {
        const struct nm_task_group *earlier = sched_group(version, group->name);
        bool has_started;

        if (version->version >= job->version)
            continue;
        if (version->stop || !earlier ||
            (!earlier->count && !jobspec_has_failover(version)))
            return NULL;
        has_started = started && ((!version->depends_on.n && !earlier->depends_on.n) ||
                                  started->version == version->version);
        /* No admission examines a replaced version that is not stable. */
        if (has_started && !task_group_uses_deployments(earlier) && !version->stable)
            return version->version < started->version ? NULL : version;
        if (!version->stable)
            continue;
        if (!job->stable)
            return version;
        /* The admission examines only the newest stable version. After a rollback, this
         * is the job itself, which repeats an earlier release. */
        ctx_count_work(context, WORK_DECODE * job->task_groups.n);
        return jobspec_is_same_release(version, job) ? version : NULL;
    }
    return NULL;
}

bool alloc_was_unwanted_since(const struct nm_job *job, const struct nm_alloc *alloc)
{
    return alloc->job && alloc->job->create_index == job->create_index &&
           jobspec_group_was_stopped(job, alloc->task_group, alloc->job->version);
}

static bool task_failed_preparation(const struct nm_task *task,
                                    const struct nm_task_state *state)
{
    bool has_image = task->config && nm_value_get(task->config, "image");

    for (uint32_t i = 0; state && i < state->events.n; i++) {
        const char *type = NM_AT(nm_task_event, state->events, i)->type;

        if (nm_streq(type, "Prefetch Failed") || nm_streq(type, "Failed Validation") ||
            nm_streq(type, "Failed Artifact Download") ||
            (has_image && nm_streq(type, "Driver Failure")))
            return true;
    }
    return false;
}

bool alloc_never_took_over(const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);

    if (!group || !group->update || !jobspec_group_prefetches(alloc->job, group) ||
        nm_empty(alloc->previous_allocation) || jobspec_alloc_has_started(alloc) ||
        (alloc->deployment_status && alloc->deployment_status->canary) ||
        (alloc->desired_transition && alloc->desired_transition->force_reschedule))
        return false;
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        if (task_failed_preparation(task, nm_dict_get(&alloc->task_states, task->name)))
            return true;
    }
    return false;
}

/* Returns true if dependencies hold back only the newest release of a group: the group
 * runs an earlier one, or each unmet dependency does so with the region's own count. */
static bool group_only_awaits_update(const struct reconcile_group *group)
{
    struct sched_context *context = group->reconciler->context;
    bool awaits_update = false;

    if (group_order_is_closed(group->order))
        return false;
    if (dependency_group_is_outdated(context, group->name))
        return true;
    for (uint32_t i = 0; i < group->order->dependencies.n; i++) {
        const struct nm_dependency_status *status = group->order->dependencies.v[i];
        const struct nm_task_group *before;

        if (nm_state_is(status->state, NM_DEPENDENCY_MET) ||
            nm_state_is(status->state, NM_DEPENDENCY_IGNORED))
            continue;
        before = nm_empty(status->job) ? sched_group(context->job, status->group) : NULL;
        if (!before || !before->count ||
            !dependency_group_is_outdated(context, before->name))
            return false;
        awaits_update = true;
    }
    return awaits_update;
}

const struct nm_job *group_find_failover_version(const struct reconcile_group *group)
{
    const struct reconciler *reconciler = group->reconciler;
    const struct nm_job *released;

    if (!group_order_is_released(group->order) && !group_only_awaits_update(group))
        return NULL;
    released =
        group_find_released_version(reconciler->context, group->tg, group->order, NULL);
    /* The newest version starts only as a part of its deployment. */
    return released == reconciler->job ? NULL : released;
}

static bool schedule_repeats(const struct nm_schedule *schedule)
{
    return schedule && schedule->cron;
}

bool sched_schedule_starts_new_release(const struct store *store,
                                       const struct nm_job *job)
{
    const struct nm_job *stable = job_find_stable_version(store, job);

    for (uint32_t i = 0; stable && i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if ((schedule_repeats(job->schedule) || schedule_repeats(group->schedule)) &&
            (group->count || sched_get_group_count(store, job, group)))
            return !jobspec_is_same_release(stable, job);
    }
    return false;
}

bool group_opened_during(const struct sched_context *ctx,
                         const struct nm_task_group *group,
                         const struct nm_group_order *order,
                         const struct nm_deployment *deployment)
{
    return (ctx->job->schedule || group->schedule) && order && deployment &&
           group_order_is_released(order) && order->since > deployment->create_time;
}

const struct nm_job *group_find_held_start(const struct reconciler *reconciler,
                                           const struct nm_task_group *group,
                                           const struct nm_group_order *order)
{
    struct sched_context *ctx = reconciler->context;

    if (!group_opened_during(ctx, group, order, reconciler->deployment))
        return NULL;
    /* The first deployment of a job holds only its own groups. */
    if (!job_find_stable_version(ctx->st, ctx->job))
        return nm_dict_get(&reconciler->deployment->task_groups, group->name) ? NULL
                                                                              : ctx->job;
    return group_find_released_version(ctx, group, order, NULL);
}

/* The allocations of a group: those of its region, and those of a failover. */
struct group_counts {
    int64_t own, share;
};

/* Returns the counts of the group, limited to the highest ones that were admitted for the
 * release of `held`. A later version that only changes counts does not have to be stable.
 */
static struct group_counts group_limit_counts(const struct reconcile_group *group,
                                              const struct nm_job *held)
{
    struct sched_context *ctx = group->reconciler->context;
    struct store_iter it = store_job_versions(ctx->st, held->namespace, held->id);
    int64_t own = group->failover ? group->own_count : group->tg->count;
    int64_t share = group->tg->count - own;
    struct group_counts admitted = { 0 };

    for (const struct nm_job *version = held;
         version && (admitted.own < own || admitted.share < share);
         version = store_next(&it)) {
        const struct nm_task_group *scaled = sched_group(version, group->tg->name);

        ctx_count_work(ctx, WORK_DECODE * held->task_groups.n);
        if (!scaled || version->version < held->version ||
            (version != held && !jobspec_is_same_release(held, version)))
            continue;
        admitted.own = NM_MAX(admitted.own, scaled->count);
        admitted.share =
            NM_MAX(admitted.share,
                   sched_get_group_count(ctx->st, version, scaled) - scaled->count);
    }
    return (struct group_counts){ NM_MIN(own, admitted.own),
                                  NM_MIN(share, admitted.share) };
}

int64_t group_get_held_count(const struct reconcile_group *group,
                             const struct nm_job *held)
{
    struct group_counts counts = group_limit_counts(group, held);

    return counts.own + counts.share;
}

int64_t group_get_failover_count(const struct reconcile_group *group,
                                 const struct nm_job *held)
{
    return group->own_count + group_limit_counts(group, held).share;
}

/* Returns true if the last allocation of this instance that has started ran the release.
 */
static bool instance_has_run_release(struct sched_context *context,
                                     const struct nm_alloc *alloc,
                                     const struct nm_job *release)
{
    while (alloc && !jobspec_alloc_has_started(alloc)) {
        alloc = store_alloc(context->st, nm_s(alloc->previous_allocation));
        ctx_count_work(context, WORK_DECODE);
    }
    ctx_count_work(context, WORK_DECODE * release->task_groups.n);
    return alloc && alloc->job && jobspec_is_same_release(alloc->job, release);
}

const struct nm_job *group_find_released_for(const struct reconcile_group *group,
                                             const struct nm_alloc *previous)
{
    struct sched_context *context = group->reconciler->context;
    const struct nm_job *released =
        group_find_released_version(context, group->tg, group->order, NULL);

    /* After a reduction of the count, a service can have kept a higher index. */
    if (released &&
        (sched_alloc_index(previous->name) < group_get_held_count(group, released) ||
         instance_has_run_release(context, previous, released)))
        return released;
    return NULL;
}
