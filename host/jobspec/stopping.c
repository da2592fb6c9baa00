/* SPDX-License-Identifier: Apache-2.0 */
/* Decides how long a stopped allocation can still run, for the scheduler and for the
 * client of its successor. */
#include "jobspec/jobspec.h"

/* Limits each duration of a job, so that the sums cannot overflow. */
static int64_t duration_clamp(int64_t duration_ns)
{
    return NM_MIN(NM_MAX(duration_ns, 0), INT64_MAX / 16);
}

int64_t jobspec_group_stop_ns(const struct nm_task_group *group)
{
    int64_t leader_ns = 0, others_ns = 0, sidecars_ns = 0;

    if (!group)
        return 0;
    /* The client stops the leader, the other tasks and the sidecars one after another. */
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        int64_t task_ns = duration_clamp(task->shutdown_delay.ns) +
                          duration_clamp(task->kill_timeout.ns);

        if (task->leader)
            leader_ns = task_ns;
        else if (task->lifecycle && task->lifecycle->sidecar)
            sidecars_ns = NM_MAX(sidecars_ns, task_ns);
        else
            others_ns = NM_MAX(others_ns, task_ns);
    }
    return duration_clamp(group->shutdown_delay.ns) + leader_ns + others_ns + sidecars_ns;
}

int64_t jobspec_group_client_stop_ns(const struct nm_task_group *group)
{
    int64_t silence_ns;

    if (!group)
        return 0;
    silence_ns = group->disconnect ? group->disconnect->stop_on_client_after.ns
                                   : group->stop_after_client_disconnect.ns;
    if (silence_ns <= 0)
        return 0;
    return duration_clamp(silence_ns) + jobspec_group_stop_ns(group);
}

static bool alloc_tasks_are_dead(const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];

        if (task && !nm_state_is(task->state, NM_TASK_DEAD))
            return false;
    }
    return alloc->task_states.n > 0;
}

/* Returns when the client of a lost allocation has stopped it by itself, or 0. The client
 * has been silent at least since the servers marked the allocation as lost. */
static int64_t alloc_client_stop_time(const struct nm_alloc *alloc)
{
    int64_t stop_ns = 0;

    for (uint32_t i = 0; alloc->job && i < alloc->job->task_groups.n; i++) {
        const struct nm_task_group *group = alloc->job->task_groups.v[i];

        if (nm_streq(group->name, alloc->task_group))
            stop_ns = jobspec_group_client_stop_ns(group);
    }
    return stop_ns ? alloc->modify_time + stop_ns : 0;
}

int64_t jobspec_alloc_stopping_until(const struct nm_alloc *alloc)
{
    /* If such an allocation has a successor, its node was disconnected, and its job
     * allows both allocations to run. */
    if (nm_state_is(alloc->desired_status, NM_DESIRED_RUN))
        return 0;
    if (nm_state_is(alloc->client_status, NM_ALLOC_PENDING) ||
        nm_state_is(alloc->client_status, NM_ALLOC_RUNNING))
        return INT64_MAX;
    if (nm_state_is(alloc->client_status, NM_ALLOC_LOST) && !alloc_tasks_are_dead(alloc))
        return alloc_client_stop_time(alloc);
    return 0;
}

bool jobspec_alloc_has_started(const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];

        if (task && !nm_time_is_zero(task->started_at))
            return true;
    }
    return nm_state_is(alloc->client_status, NM_ALLOC_RUNNING);
}

const char *jobspec_alloc_disk_source(const struct nm_alloc *alloc, uint32_t position)
{
    if (position == 0)
        return nm_empty(alloc->previous_allocation) ? NULL : alloc->previous_allocation;
    return position <= alloc->earlier_disks.n ? alloc->earlier_disks.v[position - 1]
                                              : NULL;
}

bool jobspec_group_passes_disk(const struct nm_task_group *group)
{
    return group && group->ephemeral_disk &&
           (group->ephemeral_disk->sticky || group->ephemeral_disk->migrate);
}
