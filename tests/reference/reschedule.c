/* SPDX-License-Identifier: Apache-2.0 */
/* The delays and limits of the `reschedule` block. */
#include "reference.h"

static const struct nm_reschedule_policy *alloc_policy(const struct nm_alloc *alloc)
{
    return job_find_group(alloc->job, alloc->task_group)->reschedule_policy;
}

static nm_list alloc_attempts(const struct nm_alloc *alloc)
{
    return alloc->reschedule_tracker ? alloc->reschedule_tracker->events : (nm_list){ 0 };
}

static int64_t alloc_failure_time_ns(const struct nm_alloc *alloc)
{
    int64_t last = 0;

    FOR_EACH (nm_task_state, task, alloc->task_states)
        last = NM_MAX(last, nm_time_to_ns(task->finished_at));
    return last;
}

int64_t alloc_next_delay_ns(const struct nm_alloc *failed)
{
    const struct nm_reschedule_policy *policy = alloc_policy(failed);
    nm_list attempts = alloc_attempts(failed);
    const struct nm_reschedule_event *last;
    int64_t delay = policy->delay.ns;

    if (!attempts.n || nm_streq(policy->delay_function, "constant"))
        return delay;
    last = attempts.v[attempts.n - 1];
    if (APPLIES(DELAY_EXPONENTIAL, nm_streq(policy->delay_function, "exponential"))) {
        delay = 2 * last->delay.ns;
    } else if (APPLIES(DELAY_FIBONACCI, attempts.n >= 2)) {
        const struct nm_reschedule_event *before = attempts.v[attempts.n - 2];
        bool has_restarted = before->delay.ns == policy->max_delay.ns &&
                             last->delay.ns == policy->delay.ns;

        delay = last->delay.ns + (has_restarted ? 0 : before->delay.ns);
    }
    if (!APPLIES(DELAY_MAX, delay > policy->max_delay.ns))
        return delay;
    /* After an attempt that ran longer than max_delay, the delays start again. */
    if (alloc_failure_time_ns(failed) - last->reschedule_time > policy->max_delay.ns)
        return policy->delay.ns;
    return policy->max_delay.ns;
}

int64_t alloc_reschedule_time_ns(const struct nm_alloc *failed)
{
    const struct nm_reschedule_policy *policy = alloc_policy(failed);
    int64_t failed_at = alloc_failure_time_ns(failed),
            delay = alloc_next_delay_ns(failed);
    nm_list attempts = alloc_attempts(failed);
    int64_t recent = 0;

    if (policy->unlimited)
        return failed_at + delay;
    FOR_EACH (nm_reschedule_event, attempt, attempts)
        recent += failed_at - attempt->reschedule_time < policy->interval.ns;
    if (APPLIES(RESCHEDULE_LIMIT, recent >= policy->attempts ||
                                      (attempts.n && delay >= policy->interval.ns)))
        return 0;
    return failed_at + delay;
}
