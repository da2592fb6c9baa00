/* SPDX-License-Identifier: Apache-2.0 */
/* Recovers the tasks that an earlier run of the agent started.
 *
 * [I5] If a task cannot be recovered, parts of it may still run. They are killed before
 * the task starts again. If its driver is missing, the client waits for the driver first.
 * This wait has no limit if only the driver can kill the task.
 */
#include "client/state/redact.h"
#include "client/task/sweep.h"
#include "client/task/log_sinks.h"
#include "client/task/task_run.h"
#include "client/task/task_run_state.h"

/* Polling interval while a driver cannot reach the task yet. The SDK has no event that
 * reports when the task is reachable. */
#define RECOVER_INTERVAL NM_SECOND
/* while the driver answers that it cannot reach the task */
#define UNREACHABLE_TIMEOUT NM_MINUTE
#define DRIVER_TIMEOUT (5 * NM_MINUTE) /* while the driver is missing */
/* A driver reports an earlier exit only after its answer to `recover`. A stop of batch
 * work waits for this report, because finished work would count as interrupted. */
#define EARLIER_EXIT_WAIT_NS (4 * NM_SECOND)

static void task_on_recover_answer(const struct nm_error *error, void *arg)
{
    struct task_runner *task = arg;
    struct alloc_runner *alloc = task->alloc;

    if (error)
        task->run->err = *error;
    task_runner_event(task, error ? TASK_EV_START_FAILED : TASK_EV_STARTED);
    alloc_runner_unref(alloc);
}

void task_resume(struct task_runner *task)
{
    if (nm_state_is(task->state, NM_TASK_DEAD)) {
        task->st = TASK_DEAD;
        return;
    }
    if (!task->begun || nm_empty(task->run->driver_id)) {
        int64_t remaining = task->wait_until_ns - env_now(task_client(task)->env);

        task->state = nm_state_text(NM_TASK_PENDING);
        if (task->killing) { /* the agent has stopped while a hook was being canceled */
            task_finish_killed(task);
        } else if (task->wait_until_ns) {
            task->st = TASK_BACKOFF;
            task_set_timer(task, NM_MAX(remaining, 0));
        }
        return;
    }
    task->st = TASK_RECOVERING;
}

void task_runner_recover(struct task_runner *task)
{
    if (task->st == TASK_RECOVERING && !task->handle && !task->seek_since_ns)
        task_action_recover(task);
}

/* The result is empty if the kernel's ID is not readable. */
static void boot_id_read(char ret[TASK_BOOT_ID_SIZE])
{
    _cleanup_(nm_fclosep) FILE *file = fopen("/proc/sys/kernel/random/boot_id", "re");

    if (!file || !fgets(ret, TASK_BOOT_ID_SIZE, file))
        *ret = 0;
}

void task_note_supervision(struct task_runner *task)
{
    const struct plugin *driver = task_driver(task);

    task->run->is_supervised = !driver || plugin_driver_is_supervised(driver);
    task->run->driver_traits = task_get_driver_traits(task);
    *task->run->boot_id = 0;
    if (driver && !(plugin_driver_flags(driver) & NOMAD_RUNS_ELSEWHERE))
        boot_id_read(task->run->boot_id);
}

bool task_predates_boot(const struct task_runner *task)
{
    char boot_id[TASK_BOOT_ID_SIZE];

    if (!*task->run->boot_id)
        return false;
    boot_id_read(boot_id);
    return *boot_id && !nm_streq(boot_id, task->run->boot_id);
}

/* Returns true if the task may still run, and only its driver can kill it. */
static bool task_needs_driver(const struct task_runner *task)
{
    if (task->run->is_supervised)
        return false;
    return !*task->run->boot_id || (!task->run->ended && !task_predates_boot(task));
}

/* Returns true if a recovery has failed without an answer of the driver: its worker has
 * exited, or this version rejects the configuration of a task that has started. */
static bool task_recovery_is_unanswered(const struct task_runner *task)
{
    return task->handle ? task->run->err.code == -EPIPE : task->run->driver_state.n > 0;
}

/* Schedules another attempt, and returns true, if the driver is still starting or is
 * missing: the task may be running, and an upgrade of the driver may be in progress.
 * For a task that the client can kill, returns false if the attempts have taken too long,
 * or if the task must end and its driver is missing. */
static bool task_retry_recovery(struct task_runner *task)
{
    int64_t now = env_mono(task_client(task)->env), waited;
    bool needs_driver = task_needs_driver(task);
    bool missing = !task_driver(task) || task->run->err.code == -NM_ENOTFOUND ||
                   (needs_driver && task_recovery_is_unanswered(task));
    _cleanup_free_ char *text = NULL;

    if ((!missing && task->run->err.code != -EAGAIN) ||
        (missing && task->killing && !needs_driver))
        return false;
    if (!task->seek_since_ns) {
        task->seek_since_ns = now;
        if (missing) {
            text = nm_asprintf(
                "The task continues without its driver. %s: %s",
                !needs_driver
                    ? "The agent stops it if the driver does not return within 5m"
                : *task->run->boot_id
                    ? "To stop it, restore the driver or, if its engine is local, reboot"
                    : "To stop it, restore the driver",
                task->run->err.what);
            task_driver_event(text, task);
        }
    }
    waited = now - task->seek_since_ns;
    if (needs_driver && waited > UNREACHABLE_TIMEOUT && !task->run->seek_reported) {
        text = nm_asprintf("The driver cannot determine whether the task is still "
                           "running. Restore the driver and its engine: %s",
                           task->run->err.what);
        task_driver_event(text, task);
        task->run->seek_reported = true;
    }
    if (!needs_driver && waited > (missing ? DRIVER_TIMEOUT : UNREACHABLE_TIMEOUT))
        return false;
    if (task->handle)
        driver_task_free(nm_take(&task->handle));
    task_set_timer(task, RECOVER_INTERVAL);
    return true;
}

void task_action_recover(struct task_runner *task)
{
    memset(&task->run->err, 0, sizeof task->run->err);
    if (task_create_handle(task) < 0) {
        task_action_recover_failed(task);
        return;
    }
    alloc_runner_ref(task->alloc);
    driver_task_recover(task->handle, task->run->driver_state.p,
                        task->run->driver_state.n, task_on_recover_answer, task);
}

/* Returns false if the event "Started" is missing, because the agent was killed between
 * the start and the event. */
static bool task_start_is_reported(const struct task_runner *task)
{
    for (size_t i = task->events_n; i > 0; i--) {
        if (nm_streq(task->events[i - 1]->type, "Started"))
            return true;
        if (nm_streq(task->events[i - 1]->type, "Restarting") ||
            nm_streq(task->events[i - 1]->type, "Task Setup"))
            return false;
    }
    return task->events_n ==
           TASK_EVENTS_MAX; /* the event has been dropped from the list */
}

void task_action_recovered(struct task_runner *task)
{
    client_note_recovery(task_client(task));
    task->seek_since_ns = 0;
    task->run->seek_reported = false;
    if (task->run->ended) {
        task_start_cleanup(task);
        return;
    }
    log_info(CLIENT_LOG, "a running task was recovered", "alloc_id", task->alloc->id,
             "task", task->task->name, NULL);
    task_note_supervision(task); /* Earlier versions have not saved it. */
    if (!task->started_ns)
        task->started_ns = env_now(task_client(task)->env);
    else if (!task_start_is_reported(task))
        task_restart_guests(task);
    if (!task_start_is_reported(task))
        task_runner_emit(task, task_event_new("Started"));
    if (task_is_batch_work(task) && !task->run->may_be_signaled)
        task->run->earliest_stop_ns =
            env_mono(task_client(task)->env) + EARLIER_EXIT_WAIT_NS;
    task->hooks->recovered(task);
    task_logs_follow(task);
    task_enter_running(task);
}

static void task_on_unstarted_destroyed(const struct nm_error *error, void *arg)
{
    (void)error;
    alloc_runner_unref(arg);
}

/* Resets a task whose start was requested, but which the driver never started. */
static void task_reset_unstarted(struct task_runner *task)
{
    alloc_runner_ref(task->alloc);
    driver_task_destroy(nm_take(&task->handle), task_on_unstarted_destroyed, task->alloc);
    task->begun = false;
    task->st = TASK_WAITING;
    if (task->killing)
        task_finish_killed(task);
    else
        task_set_state(task, NM_TASK_PENDING);
}

static void task_on_supervisors_removed(void *arg)
{
    struct task_runner *task = arg;

    task_finish_cleanup(task);
    task_runner_request_end(task);
}

/* Returns false only if the start was not completed, and the driver has found no task. */
static bool task_may_have_run(const struct task_runner *task)
{
    return nm_state_is(task->state, NM_TASK_RUNNING) || !task->handle ||
           task->run->err.code != -ENOENT;
}

/* Handles a task that cannot be recovered. Kills any remains of the task [I5]. Batch work
 * that may have run has an unknown result, whatever its driver is. Other tasks wait until
 * the servers confirm that they must run. */
void task_action_recover_failed(struct task_runner *task)
{
    struct nm_task_event *event;

    client_note_recovery(task_client(task));
    if (task_retry_recovery(task))
        return;
    task->seek_since_ns = 0;
    task->run->seek_reported = false;
    if (task->services || task->is_located) /* Services can precede the recovery. */
        task->hooks->prekill(task);
    if (!task->run->ended && !task->run->is_supervised &&
        (!task->handle || task->run->err.code == -NM_ENOTFOUND ||
         task->run->err.code == -EAGAIN || task->run->err.code == -NM_ECORRUPT))
        task_driver_event("The driver has not confirmed the end of the task. If the task "
                          "remains in its engine, stop it there",
                          task);
    if (!task->run->ended && task_is_batch_work(task) && task_may_have_run(task)) {
        task->run->ended = true;
        task_result_report_unknown(task);
    }
    if (task->run->ended && task->handle) {
        task_start_cleanup(task);
        return;
    }
    if (!task->run->driver_state.n && task->run->err.code == -ENOENT && task->handle) {
        task_reset_unstarted(task);
        return;
    }
    task_log(NM_LOG_WARN, task, "a task of an earlier run of the agent was not found",
             task->run->err.what);
    task->run->lost = !task->run->ended;
    if (task->run->lost) {
        event = task_event_new("Failed Restoring Task");
        task_event_message(
            event, "failed to restore task; will not run until server is contacted");
        task_runner_emit(task, event);
    }
    task->st = TASK_CLEANING;
    if (task->handle) {
        alloc_runner_ref(task->alloc);
        driver_task_destroy(nm_take(&task->handle), task_on_destroyed, task);
    } else {
        task_runner_request_begin(task);
        client_sweep_task(task_client(task), task->run->driver_id,
                          task_on_supervisors_removed, task);
    }
}

void task_wait_for_servers(struct task_runner *task)
{
    task->run->lost = task->begun = false;
    task->st = TASK_WAITING;
    nm_buf_clear(&task->run->driver_state);
    if (task->killing)
        task_finish_killed(task);
    else
        task_set_state(task, NM_TASK_PENDING);
}
