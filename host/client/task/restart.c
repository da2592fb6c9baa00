/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the restart policy, which decides whether and when a task restarts. The
 * first interval begins when the tracker is created. The next one begins with the first
 * exit of the task after the interval has expired. Every exit counts as an attempt, even
 * a successful one, except for restarts that a user requested.
 *
 * If the result of a task is unknown, a service restarts. A batch task does not, because
 * its work may be complete, and for example a payment must not be made twice. Nomad
 * treats an unknown result as a failure. */
#include "client/task/restart.h"

/* If a task is interrupted twice within this time, its second restart waits for the delay
 * of the restart policy. Otherwise a task that kills its own supervisor would restart
 * without a pause. */
#define INTERRUPTIONS_APART (5 * NM_MINUTE)

/* A restart costs processes, disk writes and entries in the log of the servers. A task is
 * in a loop if it is RESTARTS_FREE restarts ahead of the rate of the default policy. */
#define RESTARTS_FREE 10
#define USUAL_DELAY_NS (15 * NM_SECOND)
#define LOOP_DELAY_MIN_NS NM_SECOND
#define LOOP_RESTARTS_PER_SECOND 10 /* of all tasks of the node that are in a loop */

static bool restarts_on_success(const struct nm_task_lifecycle_config *config,
                                const char *job_type)
{
    if (config && nm_streq(config->hook, "poststop"))
        return false;
    if (config && !nm_empty(config->hook))
        return config->sidecar;
    return !nm_streq(job_type, "batch") && !nm_streq(job_type, "sysbatch");
}

void restart_init(struct restart_tracker *tracker, const struct nm_restart_policy *policy,
                  const struct nm_task_lifecycle_config *lifecycle, const char *job_type,
                  int64_t now_ns)
{
    if (!tracker->since_ns)
        tracker->since_ns = now_ns;
    tracker->attempts = policy ? policy->attempts : 0;
    tracker->interval_ns = policy ? policy->interval.ns : 0;
    tracker->delay_ns = policy ? NM_MAX(policy->delay.ns, 0) : 0;
    tracker->mode_delay = policy && nm_streq(policy->mode, "delay");
    tracker->on_success = restarts_on_success(lifecycle, job_type);
}

static void restart_set_reason(char reason[128], const char *text)
{
    snprintf(reason, 128, "%s", text);
}

static int64_t restart_add_jitter(int64_t delay_ns, struct nm_rng *rng)
{
    uint64_t spread = (uint64_t)delay_ns / 4;

    return delay_ns + (spread ? (int64_t)nm_rng_below(rng, spread) : 0);
}

static enum restart_verdict
restart_decide_exhausted(const struct restart_tracker *tracker, int64_t now_ns,
                         int64_t *ret_delay_ns, char reason[128])
{
    char interval[40];

    if (tracker->mode_delay) {
        restart_set_reason(reason, "Exceeded allowed attempts, applying a delay");
        *ret_delay_ns = tracker->since_ns + tracker->interval_ns - now_ns;
        return RESTART_AGAIN;
    }
    nm_duration_text(tracker->interval_ns, interval);
    snprintf(reason, 128,
             "Exceeded allowed attempts %lld in interval %s and mode is \"fail\"",
             (long long)tracker->attempts, interval);
    return RESTART_NEVER;
}

/* Decides when to restart a task that was interrupted by a failure of the machine or of
 * its supervisor. The restart policy applies only to programs that exit. An interrupted
 * program restarts immediately, whatever the policy allows, and the interruption does not
 * count as an attempt. */
static enum restart_verdict restart_decide_interrupted(struct restart_tracker *tracker,
                                                       int64_t now_ns, struct nm_rng *rng,
                                                       int64_t *ret_delay_ns,
                                                       char reason[128])
{
    bool repeated = tracker->interrupted_ns && now_ns >= tracker->interrupted_ns &&
                    now_ns - tracker->interrupted_ns < INTERRUPTIONS_APART;

    tracker->interrupted_ns = now_ns;
    if (repeated)
        *ret_delay_ns = restart_add_jitter(NM_MAX(tracker->delay_ns, NM_SECOND), rng);
    restart_set_reason(reason, "The task was interrupted and restarts");
    return RESTART_AGAIN;
}

enum restart_verdict restart_decide(struct restart_tracker *tracker, enum restart_end end,
                                    bool success, int64_t now_ns, struct nm_rng *rng,
                                    int64_t *ret_delay_ns, char reason[128])
{
    bool finished = end == RESTART_EXIT && success && !tracker->on_success;

    *ret_delay_ns = 0;
    restart_set_reason(reason, "");
    if (end == RESTART_KILLED)
        return RESTART_DEAD;
    if (end == RESTART_REQUEST)
        return RESTART_AGAIN;
    if (end == RESTART_INTERRUPTED)
        return restart_decide_interrupted(tracker, now_ns, rng, ret_delay_ns, reason);
    if (tracker->attempts == 0) {
        restart_set_reason(reason, "Policy allows no restarts");
        return finished ? RESTART_FINISHED : RESTART_NEVER;
    }
    if (now_ns >= tracker->since_ns + tracker->interval_ns) {
        tracker->count = 0;
        tracker->since_ns = now_ns;
    }
    tracker->count++;
    if (end == RESTART_START_ERROR) {
        restart_set_reason(reason, "Error was unrecoverable");
        return RESTART_NEVER;
    }
    if (end == RESTART_UNKNOWN && !tracker->on_success) {
        restart_set_reason(reason,
                           "The result of the task is unknown; a batch task that may be "
                           "complete does not run again automatically");
        return RESTART_NEVER;
    }
    if (finished) {
        restart_set_reason(reason, "Restart unnecessary as task terminated successfully");
        return RESTART_FINISHED;
    }
    if (tracker->count > tracker->attempts)
        return restart_decide_exhausted(tracker, now_ns, ret_delay_ns, reason);
    restart_set_reason(reason, "Restart within policy");
    *ret_delay_ns = restart_add_jitter(tracker->delay_ns, rng);
    return RESTART_AGAIN;
}

int64_t restart_pace(struct restart_tracker *tracker, int64_t mono_ns,
                     int64_t *loops_paid_ns)
{
    int64_t paid_ns = NM_MAX(tracker->paid_ns, mono_ns) + USUAL_DELAY_NS;

    if (paid_ns - mono_ns <= RESTARTS_FREE * USUAL_DELAY_NS) {
        tracker->paid_ns = paid_ns;
        return 0;
    }
    *loops_paid_ns = NM_MAX(*loops_paid_ns + NM_SECOND / LOOP_RESTARTS_PER_SECOND,
                            mono_ns + LOOP_DELAY_MIN_NS);
    return *loops_paid_ns - mono_ns;
}
