/* SPDX-License-Identifier: Apache-2.0 */
/* Pauses tasks: outside the times of their `schedule` block, and when an operator asks
 * for it (nomad alloc pause). A paused task has no process, but keeps its resources on
 * the node.
 *
 * [P1] In RUNNING and PAUSED, the task's timer belongs to this file.
 * [P2] A pause never uses up an attempt of the restart policy. */
#include "client/task/task_run.h"
#include "rules/rules.h"

/* Interval for checking the schedule again, because the node's clock can be changed while
 * a task waits for a time of day. */
#define CLOCK_CHECK_INTERVAL (10 * NM_MINUTE)

static const char *const override_names[] = {
    [TASK_BY_SCHEDULE] = "",
    [TASK_FORCE_RUN] = "force_run",
    [TASK_FORCE_PAUSE] = "force_pause",
};

/* Returns whether the task may run now. *ret_wait_ns is the time for which this result is
 * valid (0: until the override changes). */
static bool task_may_run(const struct taskrun *t, int64_t *ret_wait_ns)
{
    const struct nm_task_schedule *s = t->task->schedule;
    _cleanup_(nm_arena_freep) struct nm_arena *a = NULL;
    int64_t now = env_now(task_client(t)->env), change;
    const char *zone_name;
    struct nm_zone *zone;
    bool open;

    *ret_wait_ns = 0;
    if (t->override != TASK_BY_SCHEDULE)
        return t->override == TASK_FORCE_RUN;
    if (!s || !s->cron)
        return true;
    a = nm_arena_new();
    zone_name = nm_empty(s->cron->timezone) ? "Local" : s->cron->timezone;
    if (!nm_zone_load(zone_name, a, &zone)) {
        log_warn(CLIENT_LOG,
                 "a task's schedule uses UTC, because this node cannot load the "
                 "schedule's time zone",
                 "alloc_id", t->a->id, "task", t->task->name, "timezone", zone_name,
                 NULL);
        zone = NULL;
    }
    open = nm_task_schedule_is_open(s->cron, zone, now / NM_SECOND, &change);
    *ret_wait_ns = CLOCK_CHECK_INTERVAL;
    if (change != NM_CRON_NONE)
        *ret_wait_ns = NM_MIN(NM_MAX(change * NM_SECOND - now, 1), CLOCK_CHECK_INTERVAL);
    return open;
}

static void task_report_pause(struct taskrun *t, const char *type)
{
    _cleanup_free_ char *text = nm_asprintf(
        "%s due to %s", type, t->override == TASK_BY_SCHEDULE ? "schedule" : "override");

    taskrun_message(t, type, text);
}

const char *taskrun_pause_state(const struct taskrun *t)
{
    if (t->override == TASK_BY_SCHEDULE && (t->st == TASK_PAUSED || t->pausing))
        return "scheduled_pause";
    return override_names[t->override];
}

int task_override_find(const char *name)
{
    for (size_t i = 0; i < NM_COUNT(override_names); i++)
        if (nm_streq(name, override_names[i]))
            return (int)i;
    return -1;
}

/* Waits in PAUSED until the task may run. */
static void task_wait_paused(struct taskrun *t, int64_t wait_ns)
{
    t->st = TASK_PAUSED;
    t->pausing = t->restarting = t->begun = t->ended = false;
    nm_buf_clear(&t->driver_state);
    if (wait_ns)
        task_set_timer(t, wait_ns);
    task_set_state(t, "pending");
}

bool task_pause_before_start(struct taskrun *t)
{
    int64_t wait;

    if (task_may_run(t, &wait))
        return false;
    /* After a restart of the agent, the last event already says that it is paused. */
    if (!t->events_n || !nm_streq(t->events[t->events_n - 1]->type, "Pausing"))
        task_report_pause(t, "Pausing");
    task_wait_paused(t, wait);
    return true;
}

bool task_pause_after_end(struct taskrun *t)
{
    int64_t wait;

    if (!t->pausing || t->killing)
        return false;
    if (task_may_run(t, &wait))
        wait = 1; /* resumed while it was stopping: task_action_resume() starts it */
    task_wait_paused(t, wait);
    return true;
}

/* Handles the end of the scheduled time, or a changed override, in the state RUNNING. */
void task_action_check_pause(struct taskrun *t)
{
    int64_t wait;

    if (!task_may_run(t, &wait)) {
        t->pausing = true;
        memset(&t->err, 0, sizeof t->err);
        task_report_pause(t, "Pausing");
        task_stop_for_restart(t);
        return;
    }
    t->pausing = false;
    if (wait)
        task_set_timer(t, wait);
}

/* Handles the start of the scheduled time, or a changed override, in the state PAUSED. */
void task_action_resume(struct taskrun *t)
{
    int64_t wait;

    if (task_may_run(t, &wait)) {
        task_report_pause(t, "Running");
        task_action_prepare_again(t);
    } else if (wait) {
        task_set_timer(t, wait);
    }
}

int taskrun_override(struct taskrun *t, enum task_override o, struct nm_error *reterr)
{
    if (t->st == TASK_DEAD || t->killing)
        return nm_fail(reterr, NM_EINVALID, "Task not running");
    t->override = o;
    taskrun_save(t);
    allocrun_changed(t->a);
    if (t->st == TASK_RUNNING || t->st == TASK_PAUSED)
        task_set_timer(t, 0); /* [P1] */
    return 0;
}
