/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether and when a failed allocation gets another attempt
 * (docs/internals/scheduling.md, "Rescheduling"; recorded cases in
 * tests/unit/sched/reconcile/reschedule.tsv). */
#include "sched/reschedule.h"

#include "jobspec/jobspec.h"
#include "sched/sched.h"
#include "store/store.h"

/* ---- status predicates ------------------------------------------------------------- */

bool sched_alloc_server_terminal(const struct nm_alloc *alloc)
{
    return desired_status_is_terminal(alloc->desired_status);
}

bool sched_alloc_client_terminal(const struct nm_alloc *alloc)
{
    return client_status_is_terminal(alloc->client_status);
}

bool sched_alloc_terminal(const struct nm_alloc *alloc)
{
    return sched_alloc_server_terminal(alloc) || sched_alloc_client_terminal(alloc);
}

/* Returns true if the task's program exited successfully without being told to stop. The
 * exit code is not enough, because a signaled program can also return 0. So this function
 * checks the task's events since its last start. */
static bool task_has_finished(const struct nm_task_state *state)
{
    static const char *const interrupts[] = { "Killing", "Killed", "Restart Signaled",
                                              "Pausing" };
    bool interrupted = false, finished = false;
    bool is_killing = false; /* A stop during the start precedes the event "Started". */

    if (!state || !nm_state_is(state->state, NM_TASK_DEAD) || state->failed)
        return false;
    for (uint32_t i = 0; i < state->events.n; i++) {
        const struct nm_task_event *event = state->events.v[i];
        const char *type = event->type;

        if (nm_streq(type, "Killing"))
            is_killing = true;
        else if (nm_streq(type, "Terminated") || nm_has_prefix(type, "Restart"))
            is_killing = false;
        if (nm_streq(type, "Started") || nm_streq(type, "Restarting")) {
            interrupted = is_killing;
            finished = false;
        }
        for (size_t k = 0; k < NM_COUNT(interrupts); k++)
            interrupted |= nm_streq(type, interrupts[k]);
        finished |= nm_streq(type, "Terminated") && !interrupted && !event->exit_code &&
                    !event->signal;
    }
    return finished;
}

/* Returns true if this task's result determines the result of its group. This applies to
 * the leader task, or to every main task if there is no leader. */
static bool task_decides(const struct nm_task_group *tg, const struct nm_task *task)
{
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        if (NM_AT(nm_task, tg->tasks, i)->leader)
            return task->leader;
    }
    return !task->lifecycle;
}

bool sched_alloc_has_finished(const struct nm_alloc *alloc)
{
    const struct nm_task_group *tg = sched_alloc_group(alloc);
    bool any = false;

    if (!sched_alloc_server_terminal(alloc))
        return nm_state_is(alloc->client_status, NM_ALLOC_COMPLETE);
    for (uint32_t i = 0; tg && i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);

        if (!task_decides(tg, task))
            continue;
        if (!task_has_finished(nm_dict_get(&alloc->task_states, task->name)))
            return false;
        any = true;
    }
    return any;
}

static bool task_was_killed(const struct nm_task_state *state)
{
    for (uint32_t i = 0; state && i < state->events.n; i++)
        if (nm_streq(NM_AT(nm_task_event, state->events, i)->type, "Killing"))
            return !task_has_finished(state);
    return false;
}

bool sched_alloc_has_succeeded(const struct nm_alloc *alloc)
{
    const struct nm_task_group *tg = sched_alloc_group(alloc);

    if (!sched_alloc_has_finished(alloc) ||
        nm_state_is(alloc->client_status, NM_ALLOC_FAILED) ||
        client_description_is_timeout(alloc->client_description))
        return false;
    for (uint32_t i = 0; tg && i < tg->tasks.n; i++) {
        const struct nm_task *task = tg->tasks.v[i];

        if (task_decides(tg, task) &&
            task_was_killed(nm_dict_get(&alloc->task_states, task->name)))
            return false;
    }
    return true;
}

bool sched_alloc_has_failed(const struct nm_alloc *alloc)
{
    if (!nm_state_is(alloc->client_status, NM_ALLOC_COMPLETE))
        return nm_state_is(alloc->client_status, NM_ALLOC_FAILED);
    return alloc->job &&
           (nm_streq(alloc->job->type, "batch") ||
            nm_streq(alloc->job->type, "sysbatch")) &&
           !sched_alloc_server_terminal(alloc) && !sched_alloc_has_succeeded(alloc);
}

static bool alloc_is_of_release(const struct nm_alloc *alloc, const struct nm_job *job)
{
    return alloc->job && alloc->job->create_index == job->create_index &&
           alloc->job->version >= jobspec_release(job);
}

bool sched_alloc_stays_done(const struct nm_alloc *alloc, const struct nm_job *job)
{
    return alloc_is_of_release(alloc, job) && sched_alloc_has_succeeded(alloc);
}

bool sched_alloc_is_late_success(const struct nm_alloc *alloc, const struct nm_job *job)
{
    return sched_alloc_server_terminal(alloc) && sched_alloc_client_terminal(alloc) &&
           (nm_streq(job->type, "batch") || nm_streq(job->type, "sysbatch")) &&
           sched_alloc_stays_done(alloc, job);
}

/* Limits the work for an item that has failed again and again. */
#define PREDECESSORS_MAX 16

const struct nm_alloc *sched_alloc_find_late_success(const struct store *store,
                                                     const struct nm_alloc *alloc)
{
    const struct nm_job *job = alloc->job;

    for (int depth = 0; job && alloc && depth < PREDECESSORS_MAX; depth++) {
        for (uint32_t i = 0; i < alloc->awaited_allocations.n; i++) {
            const struct nm_alloc *other =
                store_alloc(store, alloc->awaited_allocations.v[i]);

            if (other && nm_streq(other->name, alloc->name) &&
                sched_alloc_is_late_success(other, job))
                return other;
        }
        alloc = store_alloc(store, nm_s(alloc->previous_allocation));
        if (alloc && sched_alloc_is_late_success(alloc, job))
            return alloc;
    }
    return NULL;
}

int64_t sched_alloc_index(const char *name)
{
    const char *open = name ? strrchr(name, '[') : NULL;
    char *end;
    long long n;

    if (!open || open[1] < '0' || open[1] > '9')
        return -1;
    n = strtoll(open + 1, &end, 10);
    return end[0] == ']' && !end[1] ? n : -1;
}

const struct nm_task_group *sched_group(const struct nm_job *job, const char *name)
{
    return rules_group(job, name);
}

bool sched_job_stopped(const struct nm_job *job)
{
    return !job || job->stop;
}

const struct nm_task_group *sched_alloc_group(const struct nm_alloc *alloc)
{
    return sched_group(alloc->job, alloc->task_group);
}

/* ---- policy ------------------------------------------------------------------------ */

/* Returns true if the result of the task's last run is unknown. The client reports this
 * with the exit code -1 and a reason. */
static bool task_result_is_unknown(const struct nm_task_state *state)
{
    for (uint32_t i = state ? state->events.n : 0; i > 0; i--) {
        const struct nm_task_event *event = state->events.v[i - 1];

        if (nm_streq(event->type, "Restarting"))
            break;
        if (nm_streq(event->type, "Terminated"))
            return event->exit_code == -1 && !nm_empty(event->message);
    }
    return false;
}

/* Returns true if an unknown result has failed the batch allocation, and a main task may
 * have done its work. Only an operator repeats such work. */
static bool alloc_may_be_complete(const struct nm_alloc *alloc)
{
    const struct nm_task_group *tg = sched_alloc_group(alloc);
    bool has_failed = false, may_be_done = false;

    if (!tg || !nm_streq(alloc->job->type, "batch"))
        return false;
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *task = tg->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);
        bool is_unknown = task_result_is_unknown(state);

        has_failed |= is_unknown && state->failed;
        may_be_done |= (!task->lifecycle || task->leader) &&
                       (is_unknown || task_has_finished(state));
    }
    return has_failed && may_be_done;
}

bool sched_alloc_awaits_operator(const struct nm_alloc *alloc, const struct nm_job *job)
{
    return alloc_is_of_release(alloc, job) && !sched_alloc_server_terminal(alloc) &&
           nm_empty(alloc->next_allocation) && alloc_may_be_complete(alloc);
}

const struct nm_reschedule_policy *sched_reschedule_policy(const struct nm_alloc *alloc)
{
    const struct nm_task_group *tg = sched_alloc_group(alloc);

    return tg && !alloc_may_be_complete(alloc) ? tg->reschedule_policy : NULL;
}

int64_t sched_alloc_last_event_ns(const struct nm_alloc *alloc)
{
    int64_t last = 0;

    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *state = alloc->task_states.v[i];

        if (!nm_time_is_zero(state->finished_at))
            last = NM_MAX(last, nm_time_to_ns(state->finished_at));
    }
    return last ? last : alloc->modify_time;
}

static const struct nm_reschedule_event *
reschedule_event_from_end(const struct nm_alloc *alloc, uint32_t from_end)
{
    const struct nm_reschedule_tracker *tracker = alloc->reschedule_tracker;

    if (!tracker || tracker->events.n <= from_end)
        return NULL;
    return NM_AT(nm_reschedule_event, tracker->events, tracker->events.n - 1 - from_end);
}

/* Returns the delay of the next attempt for an allocation that ended at `ended_ns`. */
static int64_t reschedule_delay_after(const struct nm_alloc *alloc, int64_t ended_ns)
{
    const struct nm_reschedule_policy *policy = sched_reschedule_policy(alloc);
    const struct nm_reschedule_event *last = reschedule_event_from_end(alloc, 0),
                                     *before = reschedule_event_from_end(alloc, 1);
    int64_t d;

    if (!policy)
        return 0;
    d = policy->delay.ns;
    if (!last)
        return d;
    if (nm_streq(policy->delay_function, "exponential")) {
        d = last->delay.ns > INT64_MAX / 2 ? INT64_MAX / 2 : last->delay.ns * 2;
    } else if (nm_streq(policy->delay_function, "fibonacci")) {
        /* If the last delay was a reset from the maximum delay to the initial delay,
         * start the Fibonacci series again. */
        if (before && before->delay.ns == policy->max_delay.ns && last->delay.ns == d)
            d = last->delay.ns;
        else if (before)
            d = last->delay.ns + before->delay.ns;
    } else {
        return d;
    }
    if (policy->max_delay.ns > 0 && d > policy->max_delay.ns) {
        d = policy->max_delay.ns;
        if (ended_ns - last->reschedule_time > d)
            d = policy->delay.ns;
    }
    return d;
}

int64_t sched_reschedule_delay(const struct nm_alloc *alloc)
{
    return reschedule_delay_after(alloc, sched_alloc_last_event_ns(alloc));
}

static int64_t reschedule_count_attempts(const struct nm_alloc *alloc,
                                         const struct nm_reschedule_policy *policy,
                                         int64_t at_ns)
{
    const struct nm_reschedule_tracker *tracker = alloc->reschedule_tracker;
    int64_t n = 0;

    for (uint32_t i = 0; tracker && i < tracker->events.n; i++) {
        if (at_ns - NM_AT(nm_reschedule_event, tracker->events, i)->reschedule_time <
            policy->interval.ns)
            n++;
    }
    return n;
}

bool sched_last_reschedule_failed(const struct nm_alloc *alloc)
{
    const struct nm_reschedule_tracker *tracker = alloc->reschedule_tracker;

    return tracker && !nm_empty(tracker->last_reschedule) &&
           !nm_streq(tracker->last_reschedule, "ok");
}

void sched_reschedule_next(const struct nm_alloc *alloc, int64_t failed_at_ns,
                           struct sched_reschedule *ret)
{
    const struct nm_reschedule_policy *policy = sched_reschedule_policy(alloc);
    const struct nm_reschedule_tracker *tracker = alloc->reschedule_tracker;

    *ret = (struct sched_reschedule){ 0 };
    if (!policy || (!policy->attempts && !policy->unlimited))
        return;
    ret->limit = policy->attempts;
    ret->attempted = reschedule_count_attempts(alloc, policy, failed_at_ns);
    ret->delay_ns = reschedule_delay_after(alloc, failed_at_ns);
    ret->at_ns = failed_at_ns + ret->delay_ns;
    /* A tracker without events belongs to a first attempt that found no node. */
    ret->eligible =
        policy->unlimited || (policy->attempts > 0 && !(tracker && tracker->events.n));
    if (policy->attempts > 0 && tracker && tracker->events.n)
        ret->eligible =
            ret->attempted < policy->attempts && ret->delay_ns < policy->interval.ns;
}

bool sched_next_reschedule(const struct nm_alloc *alloc, int64_t *ret_at_ns)
{
    int64_t failed = sched_alloc_last_event_ns(alloc);
    struct sched_reschedule reschedule;

    if (nm_state_is(alloc->desired_status, NM_DESIRED_STOP) &&
        !sched_last_reschedule_failed(alloc))
        return false;
    if (!nm_state_is(alloc->client_status, NM_ALLOC_FAILED) &&
        !nm_state_is(alloc->client_status, NM_ALLOC_LOST))
        return false;
    if (!failed)
        return false;
    sched_reschedule_next(alloc, failed, &reschedule);
    *ret_at_ns = reschedule.at_ns;
    return reschedule.eligible;
}

bool sched_should_reschedule(const struct nm_alloc *alloc, int64_t failed_at_ns)
{
    const struct nm_reschedule_policy *policy = sched_reschedule_policy(alloc);
    const struct nm_reschedule_tracker *tracker = alloc->reschedule_tracker;

    if (sched_alloc_server_terminal(alloc) ||
        !nm_state_is(alloc->client_status, NM_ALLOC_FAILED) || !policy)
        return false;
    if (policy->unlimited)
        return true;
    if (policy->attempts <= 0)
        return false;
    if (!tracker || !tracker->events.n)
        return true;
    return reschedule_count_attempts(alloc, policy, failed_at_ns) < policy->attempts;
}

/* ---- system jobs, which have no policy --------------------------------------------- */

#define SYSTEM_DELAY_MIN_NS (30 * NM_SECOND)
#define SYSTEM_DELAY_MAX_NS (8 * NM_MINUTE)
/* an allocation that ran this long before it failed resets the delay */
#define SYSTEM_STABLE_NS NM_HOUR

int64_t sched_system_retry_delay(const struct store *store, const struct nm_alloc *alloc)
{
    int64_t delay = SYSTEM_DELAY_MIN_NS;

    while (delay < SYSTEM_DELAY_MAX_NS && !nm_empty(alloc->previous_allocation) &&
           alloc->modify_time - alloc->create_time < SYSTEM_STABLE_NS) {
        alloc = store_alloc(store, alloc->previous_allocation);
        if (!alloc || !nm_state_is(alloc->client_status, NM_ALLOC_FAILED))
            break;
        delay *= 2;
    }
    return delay;
}

/* ---- retained disks ---------------------------------------------------------------- */

static int64_t job_count_wanted(const struct nm_job *job, const char *group_name)
{
    const struct nm_task_group *group = sched_group(job, group_name);

    return job->stop || !group ? -1 : group->count;
}

/* Returns the time of the last stop or reduction of the count, if that can have ended the
 * allocation's wait for a replacement, or 0. A reduction can do so for any index. The
 * scheduler does not change such an allocation, because it has ended before. */
static int64_t alloc_find_release_time(const struct store *store,
                                       const struct nm_alloc *alloc)
{
    struct store_iter it;
    const struct nm_job *job;
    int64_t release_ns = 0;

    if (!nm_empty(alloc->next_allocation) ||
        (nm_state_is(alloc->desired_status, NM_DESIRED_STOP) &&
         !sched_stop_needs_replacement(alloc)))
        return 0;
    it = store_job_versions(store, alloc->namespace, alloc->job_id);
    while ((job = store_next(&it)) != NULL) {
        const struct nm_job *before;

        if (job->version <= alloc->job->version)
            continue;
        before = store_job_version(store, job->namespace, job->id, job->version - 1);
        if (job_count_wanted(job, alloc->task_group) <
            job_count_wanted(before ? before : alloc->job, alloc->task_group))
            release_ns = NM_MAX(release_ns, job->submit_time);
    }
    return release_ns;
}

bool sched_alloc_retains_disk(const struct store *store, const struct nm_alloc *alloc,
                              int64_t now_ns)
{
    const struct nm_task_group *tg = sched_alloc_group(alloc);
    int64_t retain_ns = tg && tg->ephemeral_disk ? tg->ephemeral_disk->retain.ns : 0;

    if (retain_ns <= 0 || !sched_alloc_terminal(alloc) ||
        (alloc->deployment_status && alloc->deployment_status->canary))
        return false;
    /* The retention period starts when the client reports that the tasks have terminated.
     */
    return !sched_alloc_client_terminal(alloc) ||
           now_ns - alloc->modify_time < retain_ns ||
           now_ns - alloc_find_release_time(store, alloc) < retain_ns;
}

/* ---- the reschedule tracker -------------------------------------------------------- */

static void tracker_copy_events(struct nm_reschedule_tracker *to,
                                const struct nm_alloc *prev, int64_t now_ns,
                                struct nm_arena *arena)
{
    const struct nm_reschedule_policy *policy = sched_reschedule_policy(prev);
    const struct nm_reschedule_tracker *tracker = prev->reschedule_tracker;
    uint32_t from = 0;

    if (!tracker)
        return;
    if (!policy || policy->attempts <= 0)
        from = tracker->events.n > RESCHEDULE_EVENTS_MAX
                   ? tracker->events.n - RESCHEDULE_EVENTS_MAX
                   : 0;
    for (uint32_t i = from; i < tracker->events.n; i++) {
        const struct nm_reschedule_event *event =
            NM_AT(nm_reschedule_event, tracker->events, i);

        if (policy && policy->attempts > 0 &&
            (policy->interval.ns <= 0 ||
             now_ns - event->reschedule_time > policy->interval.ns))
            continue;
        nm_list_push(arena, &to->events, NM_COPY(arena, nm_reschedule_event, event));
    }
}

struct nm_reschedule_tracker *sched_tracker_new_attempt(const struct nm_alloc *prev,
                                                        int64_t now_ns,
                                                        struct nm_arena *arena)
{
    struct nm_reschedule_tracker *to = NM_NEW(arena, nm_reschedule_tracker);
    struct nm_reschedule_event *event = NM_NEW(arena, nm_reschedule_event);

    tracker_copy_events(to, prev, now_ns, arena);
    assert(!nm_empty(prev->id)); /* the next attempt stores the id of this allocation */
    event->reschedule_time = now_ns;
    event->prev_alloc_id = nm_arena_str(arena, prev->id);
    event->prev_node_id = nm_arena_str(arena, prev->node_id);
    event->delay.ns = sched_reschedule_delay(prev);
    nm_list_push(arena, &to->events, event);
    to->last_reschedule = "ok";
    return to;
}
