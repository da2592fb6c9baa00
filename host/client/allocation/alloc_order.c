/* SPDX-License-Identifier: Apache-2.0 */
/* Decides the order in which the tasks of an allocation start and stop
 * (docs/internals/client.md, "Order of tasks"):
 *
 *     start:  1. prestart tasks
 *             2. main tasks, when prestart tasks have succeeded and their sidecars run
 *             3. poststart tasks, when every main task runs
 *             4. poststop tasks, when all other tasks are dead
 *     stop:   the leader, then the others, then sidecars
 *
 * alloc_order_apply computes this again from the states of all tasks after each change.
 */
#include "client/allocation/allocation.h"
#include "client/hooks/hooks.h"
#include "client/services/services.h"
#include "client/volumes/volumes.h"

struct task_order {
    bool leader_death_reported;    /* the tasks have the event "Leader Task Dead" */
    struct change_wait users_wait; /* a storage plugin delays its stop for its users */
    int64_t hold_until_ns;         /* monotonic deadline of users_wait */
    struct nm_timer overdue_timer; /* for the earliest deadline of a stop */
    int64_t report_by_ns;          /* monotonic; 0 until it ends by itself */
};

#define STORAGE_TIMEOUT (20 * NM_SECOND)
#define STOP_GRACE_NS (30 * NM_SECOND) /* after kill_timeout */
#define FAILURE_REPORT_NS (2 * NM_SECOND)

enum role { MAIN, PRESTART, PRESTART_SIDECAR, POSTSTART, POSTSTART_SIDECAR, POSTSTOP };

static enum role task_role(const struct task_runner *task)
{
    const struct nm_task_lifecycle_config *config = task->task->lifecycle;

    if (!config || nm_empty(config->hook))
        return MAIN;
    if (nm_streq(config->hook, "prestart"))
        return config->sidecar ? PRESTART_SIDECAR : PRESTART;
    if (nm_streq(config->hook, "poststart"))
        return config->sidecar ? POSTSTART_SIDECAR : POSTSTART;
    return POSTSTOP;
}

static bool task_is_sidecar(const struct task_runner *task)
{
    enum role role = task_role(task);

    return role == PRESTART_SIDECAR || role == POSTSTART_SIDECAR;
}

struct order_summary {
    bool prestart_done, main_started, main_dead; /* true for every task of this kind */
    /* These flags ignore poststop tasks; workers_alive also ignores sidecars. */
    bool others_alive, workers_alive, leader_alive;
    bool has_sidecar_alive;
    const struct task_runner *failed, *leader_dead;
};

static void task_summary_add(const struct task_runner *task,
                             struct order_summary *summary)
{
    enum role role = task_role(task);
    bool dead = task_runner_is_dead(task);

    if (role == PRESTART && !(dead && !task->failed && task->started_ns))
        summary->prestart_done = false;
    /* a sidecar that is restarting counts as started */
    if (role == PRESTART_SIDECAR && (!task->started_ns || task_proxy_is_starting(task)))
        summary->prestart_done = false;
    if (role == MAIN && !task->started_ns)
        summary->main_started = false;
    if (role == MAIN && !dead)
        summary->main_dead = false;
    if (role == POSTSTOP)
        return;
    if (!dead) {
        summary->others_alive = true;
        summary->leader_alive |= task->task->leader;
        if (task_is_sidecar(task))
            summary->has_sidecar_alive = true;
        else
            summary->workers_alive = true;
    } else if (task->failed && !summary->failed) {
        summary->failed = task;
    } else if (task->task->leader) {
        summary->leader_dead = task;
    }
}

static struct order_summary task_summary_of(const struct alloc_runner *alloc)
{
    struct order_summary summary = { .prestart_done = true,
                                     .main_started = true,
                                     .main_dead = true };

    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_summary_add(alloc->tasks[i], &summary);
    return summary;
}

static bool task_may_start(const struct task_runner *task,
                           const struct order_summary *summary, bool ending)
{
    enum role role = task_role(task);

    if (role == POSTSTOP)
        return !summary->others_alive && !task->alloc->timed_out;
    if (ending || task_awaits_other_phase(task))
        return false;
    switch (role) {
    case PRESTART:
    case PRESTART_SIDECAR:
        return true;
    case MAIN:
        return summary->prestart_done;
    default:
        return summary->prestart_done && summary->main_started;
    }
}

/* ---- stop -------------------------------------------------------------------------- */

static struct nm_task_event *task_new_killing_event(const struct task_runner *task)
{
    struct nm_task_event *event = task_event_new("Killing");

    task_event_kill_timeout(event, NM_MIN(task->task->kill_timeout.ns,
                                          task->alloc->client->o.max_kill_timeout_ns));
    if (task->alloc
            ->description_owned) /* the allocation has a specific reason for stopping */
        event->kill_reason =
            nm_arena_str(nm_arena_of(event), task->alloc->description_owned);
    return event;
}

static void task_kill_if_alive(struct task_runner *task)
{
    if (!task_runner_is_dead(task) && !task->killing)
        task_runner_kill(task, task_new_killing_event(task));
}

static void alloc_order_on_timer(void *arg)
{
    alloc_runner_changed(arg);
}

/* Returns true if a task has outlived the request to end by far, in whichever state.
 * Otherwise arms a timer for that time. */
static bool alloc_order_check_overdue(struct alloc_runner *alloc)
{
    struct nm_env *env = alloc->client->env;
    int64_t now_ns = env_mono(env), deadline_ns = INT64_MAX;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct task_runner *task = alloc->tasks[i];

        if (!task->killing || task_runner_is_dead(task))
            continue;
        /* These two states can contain an intended wait, and set the time themselves. */
        if (!task->end_requested_ns && task->st != TASK_DELAY &&
            task->st != TASK_STOPPING)
            task->end_requested_ns = now_ns;
        if (task->end_requested_ns && task->st != TASK_DELAY)
            deadline_ns =
                NM_MIN(deadline_ns, task->end_requested_ns + STOP_GRACE_NS +
                                        NM_MIN(task->task->kill_timeout.ns,
                                               alloc->client->o.max_kill_timeout_ns));
    }
    if (deadline_ns > now_ns && deadline_ns != INT64_MAX)
        env_timer(env, &alloc->order->overdue_timer, deadline_ns - now_ns,
                  alloc_order_on_timer, alloc);
    return deadline_ns <= now_ns;
}

/* Kills the leader first. When it is dead, kills all tasks but sidecars; then the
 * sidecars. The order ends if a task does not die, because a later one can be the cause,
 * for example by the lock of a pipe. */
static void alloc_order_kill_tasks(struct alloc_runner *alloc,
                                   const struct order_summary *summary)
{
    bool is_overdue = alloc_order_check_overdue(alloc);

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct task_runner *task = alloc->tasks[i];
        bool must_wait =
            !task->task->leader &&
            (summary->leader_alive || (task_is_sidecar(task) && summary->workers_alive));

        if (task_role(task) != POSTSTOP && (!must_wait || is_overdue))
            task_kill_if_alive(task);
    }
    (void)alloc_order_check_overdue(alloc);
}

/* Ends the paused poststop tasks of a stopped or failed allocation. A pause can last for
 * days, and the replacement waits for these tasks. */
static void alloc_order_kill_paused_tasks(struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct nm_task_event *event;

        if (alloc->tasks[i]->st != TASK_PAUSED || !alloc_awaits_only_poststop(alloc))
            continue;
        event = task_event_new("Killing");
        event->kill_reason =
            "Skipped, because the task is paused and its allocation ends";
        task_runner_kill(alloc->tasks[i], event);
    }
}

static void alloc_order_add_events(struct alloc_runner *alloc, const char *type,
                                   const char *sibling)
{
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct task_runner *task = alloc->tasks[i];
        struct nm_task_event *event;

        if (task_runner_is_dead(task) || task_role(task) == POSTSTOP)
            continue;
        event = task_event_new(type);
        if (sibling) {
            event->failed_sibling = nm_arena_str(nm_arena_of(event), sibling);
            task_event_detail(event, "failed_sibling", sibling);
        }
        task_runner_emit(task, event);
    }
}

static void alloc_order_report_leader_dead(struct alloc_runner *alloc)
{
    if (!alloc->order->leader_death_reported)
        alloc_order_add_events(alloc, "Leader Task Dead", NULL);
    alloc->order->leader_death_reported = true;
}

/* Returns true if the normal end of this leader leaves the main tasks no time to work. */
static bool leader_ends_too_early(const struct task_runner *leader)
{
    const char *type = leader->alloc->alloc->job->type;

    return task_role(leader) == PRESTART ||
           (task_role(leader) == POSTSTART &&
            (nm_streq(type, "service") || nm_streq(type, "system")));
}

/* A complete allocation would count as finished work, or be replaced without a delay. */
static void alloc_order_fail_main_tasks(struct alloc_runner *alloc,
                                        const struct task_runner *leader)
{
    _cleanup_free_ char *text =
        nm_asprintf("The %s task \"%.100s\" is the leader, so its end stops this task. "
                    "Remove its setting leader",
                    leader->task->lifecycle->hook, leader->task->name);

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct nm_task_event *event;

        if (task_role(alloc->tasks[i]) != MAIN || task_runner_is_dead(alloc->tasks[i]))
            continue;
        event = task_new_killing_event(alloc->tasks[i]);
        event->kill_reason = nm_arena_str(nm_arena_of(event), text);
        task_event_fails(event);
        task_runner_kill(alloc->tasks[i], event);
    }
}

/* Stops the allocation if one of its tasks has failed or exited in a way that must stop
 * the other tasks. */
static void alloc_order_end_siblings(struct alloc_runner *alloc,
                                     const struct order_summary *summary)
{
    if (!summary->others_alive)
        return;
    if (summary->failed)
        alloc_order_add_events(alloc, "Sibling Task Failed", summary->failed->task->name);
    else if (summary->leader_dead)
        alloc_order_report_leader_dead(alloc);
    else if (summary->has_sidecar_alive && !summary->workers_alive && summary->main_dead)
        alloc_order_add_events(alloc, "Main Tasks Dead", NULL);
    else
        return;
    alloc->ending = true;
    if (!summary->failed && summary->leader_dead &&
        leader_ends_too_early(summary->leader_dead))
        alloc_order_fail_main_tasks(alloc, summary->leader_dead);
}

/* Reports wait while the remaining tasks stop, so that the servers receive one report
 * with the final status. But a slow stop must not hide an end that the servers have not
 * requested. */
int64_t alloc_order_get_report_time(const struct alloc_runner *alloc)
{
    if (!alloc->ending || alloc->phase != ALLOC_RUNNING ||
        !task_summary_of(alloc).others_alive)
        return 0;
    return alloc->order->report_by_ns ? alloc->order->report_by_ns : INT64_MAX;
}

static void alloc_order_check_users(void *arg)
{
    struct alloc_runner *alloc = arg;

    if (alloc_is_needed_to_unmount(alloc))
        change_wait(alloc->client, &alloc->order->users_wait, alloc_order_check_users,
                    alloc);
    else
        alloc_runner_changed(alloc);
}

/* Returns true while a storage plugin must continue to run, because allocations that end
 * at the same time (the node is drained, or the client leaves) still have to unmount its
 * volumes. The wait is limited to STORAGE_TIMEOUT. */
static bool alloc_order_must_wait(struct alloc_runner *alloc)
{
    int64_t now = env_mono(alloc->client->env);

    if (!alloc->ending || !alloc_is_needed_to_unmount(alloc))
        return false;
    if (!alloc->order->hold_until_ns)
        alloc->order->hold_until_ns = now + STORAGE_TIMEOUT;
    if (now >= alloc->order->hold_until_ns)
        return false;
    env_timer(alloc->client->env, &alloc->delay, alloc->order->hold_until_ns - now,
              alloc_order_on_timer, alloc);
    change_wait(alloc->client, &alloc->order->users_wait, alloc_order_check_users, alloc);
    return true;
}

void alloc_order_apply(struct alloc_runner *alloc)
{
    struct order_summary summary = task_summary_of(alloc);

    if (alloc->phase == ALLOC_RUNNING && !alloc->ending)
        alloc_order_end_siblings(alloc, &summary);
    else if (alloc->ending && summary.leader_dead && !summary.failed)
        alloc_order_report_leader_dead(alloc);
    if (!alloc->order->report_by_ns &&
        (summary.failed || (alloc->ending && !alloc_is_stopped_by_servers(alloc))))
        alloc->order->report_by_ns = env_mono(alloc->client->env) + FAILURE_REPORT_NS;
    if (summary.failed && !summary.others_alive) /* only poststop tasks can remain */
        alloc_services_stop(alloc);
    /* alloc->delay is also armed during the group's shutdown_delay */
    if (alloc->delay.armed || alloc_order_must_wait(alloc))
        return;
    if (alloc->ending)
        alloc_order_kill_tasks(alloc, &summary);
    if (alloc->is_mounting || !alloc->client->synced.contacted)
        return;
    summary = task_summary_of(alloc);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->st == TASK_WAITING &&
            task_may_start(alloc->tasks[i], &summary, alloc->ending))
            task_runner_event(alloc->tasks[i], TASK_EV_GO);
    alloc_order_kill_paused_tasks(alloc);
    /* Poststop tasks do not run if no other task has run, after max_run_duration, or
     * after an eviction. */
    if (alloc->ending && !summary.others_alive &&
        (!alloc->ran || alloc->timed_out || alloc->eviction == EVICTION_DUE))
        for (size_t i = 0; i < alloc->tasks_n; i++)
            task_kill_if_alive(alloc->tasks[i]);
}

void alloc_order_init(struct alloc_runner *alloc)
{
    alloc->order = nm_alloc(sizeof *alloc->order);
}

void alloc_order_free(struct alloc_runner *alloc)
{
    env_timer_cancel(alloc->client->env, &alloc->order->overdue_timer);
    change_wait_cancel(&alloc->order->users_wait);
    free(alloc->order);
}
