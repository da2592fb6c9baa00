/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the actions of a task's state machine (task_states.tbl.h), which start, stop
 * and restart the task:
 *
 *     WAITING -begin-> PRESTART -start-> STARTING -started-> RUNNING -exited-> CLEANING
 *        ^                 `-hooks_bad-.      `-start_bad-----------------------^  |
 *        |                             v                                          decide
 *     (lost)                         BACKOFF <---- restart, after a delay ---------+
 *                                      `-begin-> PRESTART        never, killed: DEAD
 *
 * [I1] handle is NULL except from STARTING to CLEANING.
 * [I2] Each call to the driver holds a reference to the allocation until it is answered.
 * [I3] Only task_runner_revive() resets killing.
 * [I4] The state file is written before the driver is called: the task's ID is saved
 * before the start (begun), and its exit is saved before the driver removes the task
 * (ended). So an agent that starts after a crash finds the one task that may exist, or
 * knows that there is none, and never repeats a task that has run. */
#include "base/backoff.h"
#include "client/network/network.h"
#include "client/state/alloc_files.h"
#include "client/state/alloc_memory.h"
#include "client/state/redact.h"
#include "client/task/log_sinks.h"
#include "client/task/task_run.h"
#include "plugin/facts.h"
#include "client/task/task_run_state.h"
#include "jobspec/jobspec.h"
#include "plugin/task_memory.h"

#include <fcntl.h>

#define RESULT_FILE "local/nomad-result"
#define RESULT_MAX 4096 /* bytes */

#define STOP_TRIES 5
#define STOP_RETRY_MIN (5 * NM_SECOND)
#define STOP_RETRY_MAX (2 * NM_MINUTE)
/* Interval for checking, after a restart of the agent, whether the servers have sent
 * their list of allocations and the disk is mounted again. These two events start only
 * tasks in WAITING. A task in BACKOFF or PAUSED polls instead, because its own delay may
 * not be over when the event occurs. */
#define SERVERS_CHECK_INTERVAL NM_SECOND
#define EXIT_TIMEOUT (5 * NM_SECOND) /* from a successful stop to the exit event */

struct client *task_client(const struct task_runner *task)
{
    return task->alloc->client;
}

void task_set_state(struct task_runner *task, enum nm_state state)
{
    const struct nm_allocated_task_resources *resources = task_runner_resources(task);

    task->state = nm_state_text(state);
    task_runner_save(task);
    alloc_runner_changed(task->alloc);
    if (resources && resources->cpu->reserved_cores.n)
        cores_share_unreserved(task->alloc->client);
}

static void task_on_timer(void *arg)
{
    task_runner_event(arg, TASK_EV_TIMER);
}

void task_set_timer(struct task_runner *task, int64_t after_ns)
{
    env_timer(task_client(task)->env, &task->run->timer, after_ns, task_on_timer, task);
}

static void task_cancel_timer(struct task_runner *task)
{
    env_timer_cancel(task_client(task)->env, &task->run->timer);
}

static void task_finish(struct task_runner *task)
{
    task_cancel_timer(task);
    task_hooks_stop(task);
    task->run->has_unrevoked_secrets = task->alloc->is_loading_secrets;
    task->st = TASK_DEAD;
    task->run->finished_ns = env_now(task_client(task)->env);
    nm_buf_clear(&task->run->driver_state);
    task_set_state(task, NM_TASK_DEAD);
    metrics_count_end(task);
}

/* Marks a task that was not running as killed. The event "Killing" was already added. */
void task_finish_killed(struct task_runner *task)
{
    task->run->killed = true;
    task_finish(task);
}

/* ---- start ------------------------------------------------------------------------- */

static enum res_phase task_get_phase(const struct task_runner *task)
{
    return res_get_phase(task->task->lifecycle);
}

/* Returns true if the task is on its way to a program, so that it ignores a restart. */
static bool task_is_launching(const struct task_runner *task)
{
    return task->st == TASK_PRESTART || task->st == TASK_STARTING ||
           task->st == TASK_RECOVERING;
}

bool task_awaits_other_phase(const struct task_runner *task)
{
    enum res_phase phase = task_get_phase(task);

    for (size_t i = 0; i < task->alloc->tasks_n; i++) {
        const struct task_runner *other = task->alloc->tasks[i];

        if (phase == RES_PHASE_MAIN && task_get_phase(other) == RES_PHASE_BEFORE &&
            !task_runner_is_dead(other))
            return true;
        if (phase == RES_PHASE_BEFORE && task_get_phase(other) == RES_PHASE_MAIN &&
            (task_is_launching(other) || other->handle))
            return true;
    }
    return false;
}

void task_action_prepare(struct task_runner *task)
{
    if (task_awaits_other_phase(task)) {
        task->st = TASK_WAITING;
        task->wait_until_ns = 0;
        task_set_state(task, NM_TASK_PENDING);
        return;
    }
    if (task_pause_before_start(task) || task_wait_for_owner(task))
        return;
    task->st = TASK_PRESTART;
    task->run->start_failed = task->start_retry = task->failure_reported =
        task->run->early_exit = false;
    task->restarting = task->run->restart_counts = task->run->pausing = false;
    task->stop_tries = 0;
    task->run->may_be_signaled = task->run->wait_is_reported = false;
    task->run->earliest_stop_ns = 0;
    task->wait_until_ns = 0;
    task_hooks_run(task);
}

void task_action_prepare_now(struct task_runner *task)
{
    task_cancel_timer(task);
    task_action_prepare(task);
}

/* After a restart of the agent, no task starts before the servers have sent their list of
 * allocations. */
void task_action_prepare_again(struct task_runner *task)
{
    if (task->alloc->is_mounting ||
        (task->alloc->restored && !task_client(task)->synced.contacted))
        task_set_timer(task, SERVERS_CHECK_INTERVAL);
    else
        task_action_prepare(task);
}

static void task_report_hook_failure(struct task_runner *task)
{
    _cleanup_free_ char *text = NULL;
    char reason[CLIENT_ERROR_MAX];
    const char *name = task->hooks->steps[task->hook < HOOKS_N ? task->hook : 0].name;

    if (task->failure_reported)
        return;
    nm_error_text(&task->run->err, reason, sizeof reason);
    text = nm_asprintf("%s: %s", name, reason);
    task_runner_message(task, "Task hook failed", text);
}

void task_action_hooks_failed(struct task_runner *task)
{
    if (task->alloc->detached)
        return; /* the next run of the agent repeats the hooks that were not completed */
    if (task->killing) {
        task_finish_killed(task);
        return;
    }
    task_report_hook_failure(task);
    task->run->start_failed = true;
    task_action_decide_restart(task);
}

void task_action_cancel_hooks(struct task_runner *task)
{
    if (task->hook_busy)
        task_hooks_cancel(task); /* leads to the event HOOKS_FAILED */
    else
        task_finish_killed(task);
}

void task_action_end_unstarted(struct task_runner *task)
{
    task_finish(task);
}

void task_action_end_killed(struct task_runner *task)
{
    task_finish_killed(task);
}

/* ---- the driver's answers and events ----------------------------------------------- */

static void task_on_exit(const struct nomad_exit *exit, void *arg)
{
    struct task_runner *task = arg;

    free(task->run->exit_error);
    task->run->exit_error = exit->error ? nm_strdup(exit->error) : NULL;
    memset(&task->run->exit, 0, sizeof task->run->exit);
    memcpy(&task->run->exit, exit,
           NM_MIN((size_t)exit->size ? (size_t)exit->size : sizeof task->run->exit,
                  sizeof task->run->exit));
    task->run->exit.error = task->run->exit_error;
    /* The servers read the exit code 0 as a success. */
    if (!exit->code && !exit->signal && !exit->oom &&
        (task->run->exit.interrupted || !nm_empty(exit->error)))
        task->run->exit.code = -1;
    task_runner_event(task, TASK_EV_EXITED);
}

void task_driver_event(const char *message, void *arg)
{
    struct nm_task_event *event = task_event_new("Driver");

    event->driver_message = nm_arena_str(nm_arena_of(event), message);
    task_event_detail(event, "driver_message", message);
    task_runner_emit(arg, event);
}

static void task_on_driver_state(const void *data, size_t size, void *arg)
{
    struct task_runner *task = arg;

    nm_buf_clear(&task->run->driver_state);
    nm_buf_put(&task->run->driver_state, data, size);
    task_runner_save(task);
}

static void task_on_lost(const char *reason, void *arg)
{
    struct task_runner *task = arg;

    nm_fail(&task->run->err, -ENOENT, "%s", reason);
    task_runner_event(task, TASK_EV_LOST);
}

static void task_store_network(struct task_runner *task,
                               const struct nomad_network *network)
{
    nm_arena_free(nm_take(&task->run->net_arena));
    task->has_network = network != NULL;
    memset(&task->network, 0, sizeof task->network);
    if (!network)
        return;
    task->run->net_arena = nm_arena_new();
    task->network.size = sizeof task->network;
    task->network.ip = nm_arena_str(task->run->net_arena, nm_s(network->ip));
    task->network.auto_advertise = network->auto_advertise;
    for (uint32_t i = 0; i < network->ports.n; i++)
        nm_map_set(task->run->net_arena, &task->network.ports, network->ports.k[i],
                   network->ports.v[i]);
}

/* Stores the address of a task whose start was interrupted. The saved address is missing,
 * or belongs to the previous run of the task. */
static void task_on_located(const struct nomad_network *network, void *arg)
{
    struct task_runner *task = arg;

    if (!nm_state_is(task->state, NM_TASK_RUNNING))
        task_store_network(task, network);
}

struct plugin *task_driver(const struct task_runner *task)
{
    struct plugins *plugins = task_client(task)->plugins;

    return plugins ? plugins_find(plugins, NOMAD_DRIVER, task->task->driver) : NULL;
}

int64_t task_get_driver_traits(const struct task_runner *task)
{
    const struct plugin *driver = task_driver(task);
    int64_t traits = DRIVER_IS_KNOWN;

    if (!driver || (!plugin_is_described(driver) && task->run->driver_traits))
        return task->run->driver_traits;
    if (plugin_driver_flags(driver) & NOMAD_RUNS_ELSEWHERE)
        traits |= DRIVER_RUNS_ELSEWHERE | DRIVER_LOCATES_TASKS;
    if (nm_streq(plugin_fact(driver, FACT_ISOLATION), "elsewhere"))
        traits |= DRIVER_RUNS_ELSEWHERE;
    if (nm_streq(plugin_fact(driver, FACT_NETWORK), "own"))
        traits |= DRIVER_HAS_OWN_NETWORK;
    if (nm_streq(plugin_fact(driver, FACT_PUBLISHES_PORTS), "always"))
        traits |= DRIVER_ALWAYS_PUBLISHES;
    return traits;
}

bool task_runs_elsewhere(const struct task_runner *task)
{
    return task_get_driver_traits(task) & DRIVER_RUNS_ELSEWHERE;
}

int task_create_handle(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct driver_task_events ev = { task_on_exit,         task_driver_event,
                                     task_on_driver_state, task_on_lost,
                                     task_on_located,      task };
    struct driver_task_options options = { 0 };
    struct nm_error error = { 0 };
    int r;

    task->plugin = task_driver(task);
    if (!task->plugin)
        return nm_fail(&task->run->err, -ENOENT,
                       "driver '%s' is not available on this node", task->task->driver);
    r = task_driver_options(task, arena, &options, &task->run->err);
    if (r < 0) {
        /* -EAGAIN: the driver is not running, and has validated nothing */
        if (r != -EAGAIN && !task->seek_since_ns)
            task_runner_report_invalid(task, &task->run->err);
        return r;
    }
    task->handle = driver_task_new(task->plugin, &options, &ev);
    r = alloc_memory_charge(task->alloc, driver_task_get_arena(task->handle), 0, &error);
    if (r == 0 || task->st == TASK_RECOVERING) /* A running task needs its handle. */
        return 0;
    driver_task_free(nm_take(&task->handle));
    task->run->err = error;
    return r;
}

static void task_on_start_answer(const struct nm_error *error,
                                 const struct nomad_network *network, void *arg)
{
    struct task_runner *task = arg;
    struct alloc_runner *alloc = task->alloc;

    if (error)
        task->run->err = *error;
    else
        task_store_network(task, network);
    task_runner_event(task, error ? TASK_EV_START_FAILED : TASK_EV_STARTED);
    alloc_runner_unref(alloc);
}

static void task_new_driver_id(struct task_runner *task)
{
    uint8_t r[4];
    char hex[9];

    task_client(task)->env->entropy(task_client(task)->env, r, sizeof r);
    nm_hex(r, sizeof r, hex);
    free(task->run->driver_id);
    task->run->driver_id =
        nm_asprintf("%s-%s-%s", task->alloc->id, task->task->name, hex);
    nm_buf_clear(&task->run->driver_state);
}

static void task_on_start_saved(int code, void *arg)
{
    struct task_runner *task = arg;

    if (task->st != TASK_STARTING) {
        /* The agent stops. */
    } else if (task->killing) {
        task_finish_killed(task);
    } else if (code < 0) {
        nm_fail(&task->run->err, -EAGAIN, "cannot record the start of the task: %s",
                nm_code_text(code));
        task_runner_event(task, TASK_EV_START_FAILED);
    } else if (task_create_handle(task) < 0) {
        task_runner_event(task, TASK_EV_START_FAILED);
    } else {
        alloc_runner_ref(task->alloc);
        driver_task_start(task->handle, task_on_start_answer, task);
    }
    task_runner_request_end(task);
}

/* Revokes a reported wait, because the driver can need minutes to start the task. */
static void task_report_end_of_wait(struct task_runner *task)
{
    const nm_list events = { .v = (void **)task->events, .n = (uint32_t)task->events_n };
    int reason = jobspec_task_events_find_reason(&events);

    if (reason >= 0 && jobspec_task_event_is_wait(task->events[reason]))
        task_runner_message(task, "Task Setup", NM_EVENT_WAIT_ENDED);
}

void task_action_start(struct task_runner *task)
{
    if (task->killing) {
        task_finish_killed(task);
        return;
    }
    task_report_end_of_wait(task);
    task->st = TASK_STARTING;
    task_notices_discard(task);
    task_new_driver_id(task);
    task_note_supervision(task);
    task->begun = true;
    /* The task reads its templates in their current version. Save this version first: if
     * the agent is killed during the start, the next run must not treat the templates as
     * changed. */
    task->hooks->started(task);
    task_runner_save(task);
    task_runner_request_begin(task);
    statedb_sync(task_client(task)->db, task_on_start_saved, task); /* [I4] */
}

void task_enter_running(struct task_runner *task)
{
    task->st = TASK_RUNNING;
    task->run->knows_owners = false;
    task->alloc->ran = true;
    task_set_state(task, NM_TASK_RUNNING);
    node_ports_update_weights(task);
    task->hooks->running(task);
    if (task->run->early_exit)
        task_action_exited(task);
    else if (task->killing)
        task_runner_event(task, TASK_EV_KILL);
    else if (task->restarting) /* an earlier run of the agent began the restart */
        task_runner_event(task, TASK_EV_RESTART);
    else if (task->run->pausing) /* The program can already have received its signal. */
        task_stop_for_restart(task);
    else
        task_action_check_pause(task);
    task_notices_send(task);
}

void task_action_started(struct task_runner *task)
{
    task_note_supervision(task); /* The driver may have been loaded only meanwhile. */
    if (task->started_ns)
        task_restart_guests(task);
    task->started_ns = env_now(task_client(task)->env);
    task->is_silent = task->has_silence_warning = false;
    task->hooks->started(task);
    task_logs_follow(task);
    task_runner_emit(task, task_event_new("Started"));
    task_enter_running(task);
}

static void task_on_result_read(struct alloc_file *file, void *arg)
{
    struct task_runner *task = arg;
    const char *text = nm_buf_cstr(&file->content);
    size_t size = file->content.n;

    task->run->is_result_invalid =
        file->code < 0 ? file->code != -ENOENT
                       : memchr(text, 0, size) || !nm_utf8_valid(text, size);
    if (file->code == 0 && !task->run->is_result_invalid)
        task->run->next_result =
            nm_asprintf("%.*s", (int)(size - (size && text[size - 1] == '\n')), text);
    task_runner_event(task, TASK_EV_CLEANED);
    free(nm_take(&task->run->next_result));
    task->run->is_result_invalid = false;
}

void task_finish_cleanup(struct task_runner *task)
{
    _cleanup_free_ char *path = nm_asprintf("%s/" RESULT_FILE, task->task->name);

    if (task->st == TASK_CLEANING && !task->run->lost && task_result_is_success(task) &&
        nm_has_suffix(task->alloc->alloc->job->type, "batch"))
        (void)alloc_read_start(task->alloc, path, O_RDONLY | O_NOFOLLOW, RESULT_MAX,
                               task_on_result_read, task);
    else
        task_runner_event(task, TASK_EV_CLEANED);
}

void task_on_destroyed(const struct nm_error *error, void *arg)
{
    struct task_runner *task = arg;
    struct alloc_runner *alloc = task->alloc;

    node_ports_update_weights(task);
    if (error)
        task_log(NM_LOG_WARN, task, "a driver could not remove the resources of a task",
                 error->what);
    task_finish_cleanup(task);
    alloc_runner_unref(alloc);
}

static void task_on_end_saved(int code, void *arg)
{
    struct task_runner *task = arg;

    (void)code; /* a failed write was logged; the task has ended anyway */
    if (task->st == TASK_CLEANING && task->handle) {
        alloc_runner_ref(task->alloc);
        driver_task_destroy(nm_take(&task->handle), task_on_destroyed, task);
    }
    task_runner_request_end(task);
}

void task_start_cleanup(struct task_runner *task)
{
    task_cancel_timer(task);
    task->st = TASK_CLEANING;
    if (!task->handle) {
        task_action_decide_restart(task);
        return;
    }
    task->run->ended = true;
    task_runner_save(task);
    task_runner_request_begin(task);
    if (!task->run->start_failed)
        statedb_allow_reserve(task_client(task)->db);
    statedb_sync(task_client(task)->db, task_on_end_saved, task); /* [I4] */
}

void task_action_start_failed(struct task_runner *task)
{
    struct nm_task_event *event;
    char reason[CLIENT_ERROR_MAX];

    /* A new worker has searched for the task, which may have run. */
    if (task->run->err.code == -EIDRM && task_is_batch_work(task)) {
        task_action_recover_failed(task);
        return;
    }
    event = task_event_new("Driver Failure");
    nm_error_text(&task->run->err, reason, sizeof reason);
    event->driver_error = nm_arena_str(nm_arena_of(event), reason);
    task_event_detail(event, "driver_error", reason);
    if (task->failure_reported || task->killing)
        nm_unref(event); /* the reason is already known, or not needed */
    else
        task_runner_emit(task, event);
    task->run->start_failed = true;
    task->start_retry =
        /* the plugin or the launcher has crashed */
        task->run->err.code == -EAGAIN || task->run->err.code == -EPIPE ||
        task->run->err.code == -EIDRM;
    task_start_cleanup(task);
}

void task_action_early_exit(struct task_runner *task)
{
    task->run->early_exit = true;
}

void task_action_exited(struct task_runner *task)
{
    task_result_report(task);
    task_start_cleanup(task);
}

void task_action_lost(struct task_runner *task)
{
    task_result_report_unknown(task);
    task_start_cleanup(task);
}

/* ---- stop -------------------------------------------------------------------------- */

static int64_t task_kill_timeout(const struct task_runner *task)
{
    return NM_MIN(task->task->kill_timeout.ns, task_client(task)->o.max_kill_timeout_ns);
}

static void task_on_start_canceled(const struct nm_error *error, void *arg)
{
    (void)error;
    alloc_runner_unref(arg);
}

/* Cancels a start that is in progress. If the driver completes the start anyway, it stops
 * the task afterwards. The client then sends the usual stop request, which has no effect.
 */
void task_action_cancel_start(struct task_runner *task)
{
    nomad_duration timeout = { task_kill_timeout(task) };

    if (!task->handle)
        return; /* task_on_start_saved checks `killing` */
    task->run->may_be_signaled = true;
    task_runner_save(task);
    alloc_runner_ref(task->alloc);
    driver_task_stop(task->handle, timeout, task->task->kill_signal,
                     task_on_start_canceled, task->alloc);
}

/* Returns true if the client must repeat a failed stop without a limit. It cannot kill a
 * container or a task on another machine, which would then run beside its successor. */
static bool task_stop_needs_driver(const struct task_runner *task)
{
    return task->run->err.code && !task->run->is_supervised;
}

static void task_on_stop_answer(const struct nm_error *error, void *arg)
{
    struct task_runner *task = arg;
    struct alloc_runner *alloc = task->alloc;
    int64_t wait = nm_backoff_pause(task->stop_tries, STOP_RETRY_MIN, STOP_RETRY_MAX);

    if (task->st == TASK_STOPPING && error) {
        task_log(NM_LOG_WARN, task, "a task cannot be stopped", error->what);
        task->run->err = *error;
        if (task->stop_tries == STOP_TRIES && task_stop_needs_driver(task))
            task_driver_event("The driver cannot stop the task; the agent retries. "
                              "Restore the driver and its engine",
                              task);
        task_set_timer(task, wait);
    } else if (task->st == TASK_STOPPING) {
        task->run->err = (struct nm_error){ 0 };
        task_set_timer(task, EXIT_TIMEOUT);
    }
    alloc_runner_unref(alloc);
}

/* Stops the task after the state was saved [I4]. Otherwise the next run of the agent
 * could regard the exit as a failure. */
static void task_on_stop_saved(int code, void *arg)
{
    struct task_runner *task = arg;
    nomad_duration timeout = { task_kill_timeout(task) };

    (void)code; /* a failed write was logged; the task must end anyway */
    if (task->st == TASK_STOPPING && task->handle) {
        alloc_runner_ref(task->alloc);
        driver_task_stop(task->handle, timeout, task->task->kill_signal,
                         task_on_stop_answer, task);
    }
    task_runner_request_end(task);
}

void task_action_stop(struct task_runner *task)
{
    int64_t wait_ns = task->run->earliest_stop_ns - env_mono(task_client(task)->env);

    task_cancel_timer(task);
    if (wait_ns > 0 && !task->alloc->timed_out) {
        task->st = TASK_DELAY;
        task_set_timer(task, wait_ns);
        return;
    }
    if (task->st == TASK_DELAY && !task->killing)
        alloc_runner_changed(task->alloc); /* The ingress loses this fallback. */
    task->st = TASK_STOPPING;
    task->run->may_be_signaled = true;
    if (task->hooks->defers_stop(task))
        return;
    if (!task->stop_tries || !task->end_requested_ns) {
        task->end_requested_ns = task->killing ? env_mono(task_client(task)->env) : 0;
        alloc_runner_changed(task->alloc);
    }
    if (task->stop_tries++ >= STOP_TRIES && !task_stop_needs_driver(task)) {
        if (!task->run->err.code)
            nm_fail(&task->run->err, -ETIMEDOUT,
                    "the driver did not report that the task exited");
        task_action_lost(task);
        return;
    }
    task_runner_save(task);
    task_runner_request_begin(task);
    statedb_sync(task_client(task)->db, task_on_stop_saved, task);
}

/* Stops the task after shutdown_delay. Its services are already removed from the catalog.
 * During the delay, the task still answers consumers that have cached its address. A
 * delay continues after a restart of the agent. */
static void task_stop_after_delay(struct task_runner *task)
{
    int64_t delay = task->task->shutdown_delay.ns, now = env_now(task_client(task)->env);
    _cleanup_free_ char *text = NULL;
    char d_text[40];

    if (delay <= 0) {
        task_action_stop(task);
        return;
    }
    task->st = TASK_DELAY;
    if (!task->wait_until_ns) {
        task->wait_until_ns = now + delay;
        nm_duration_text(delay, d_text);
        text = nm_asprintf("Waiting for shutdown_delay of %s before killing the task.",
                           d_text);
        task_runner_message(task, "Waiting for shutdown delay", text);
    }
    task_set_timer(task, NM_MAX(task->wait_until_ns - now, 0));
}

void task_runner_end_shutdown_delay(struct task_runner *task)
{
    if (task->st == TASK_DELAY)
        task_set_timer(task, 0);
}

void task_action_kill(struct task_runner *task)
{
    const struct nm_desired_transition *transition =
        task->alloc->alloc->desired_transition;

    memset(&task->run->err, 0, sizeof task->run->err);
    task->hooks->prekill(task);
    if (task->task->shutdown_delay.ns > 0 && transition &&
        NM_HAS(nm_desired_transition, transition, no_shutdown_delay) &&
        transition->no_shutdown_delay) {
        task_runner_message(task, "Skipping shutdown delay",
                            "Skipping shutdown_delay before killing the task.");
        task_action_stop(task);
        return;
    }
    task_stop_after_delay(task);
}

void task_stop_for_restart(struct task_runner *task)
{
    task->hooks->prekill(task);
    /* Skip shutdown_delay: failed checks caused this restart, so no consumer needs the
     * delay. */
    if (task->run->restart_counts)
        task_action_stop(task);
    else
        task_stop_after_delay(task);
}

void task_action_restart(struct task_runner *task)
{
    task->restarting = true;
    memset(&task->run->err, 0, sizeof task->run->err);
    task_stop_for_restart(task);
}

/* ---- after the end ----------------------------------------------------------------- */

static enum restart_end task_end_kind(struct task_runner *task, int64_t *ret_wait_ns)
{
    if (task->killing)
        return RESTART_KILLED;
    if (task->restarting)
        return task->run->restart_counts ? RESTART_CHECK : RESTART_REQUEST;
    if (task->run->start_failed && task->run->ended &&
        task_excuse_failed_start(task, ret_wait_ns))
        return RESTART_REQUEST;
    if (task->run->start_failed)
        return task->start_retry ? RESTART_START_RETRY : RESTART_START_ERROR;
    if (task->run->exit.interrupted)
        return RESTART_INTERRUPTED;
    return task_exit_is_unknown(&task->run->exit) ? RESTART_UNKNOWN : RESTART_EXIT;
}

static void task_schedule_restart(struct task_runner *task, int64_t delay,
                                  const char *reason)
{
    struct nm_task_event *event = task_event_new("Restarting");
    struct client *client = task_client(task);
    int64_t pace_ns =
        restart_pace(&task->run->tracker, env_mono(client->env), &client->loops_paid_ns);
    char d[32];

    delay = NM_MAX(delay, pace_ns);
    event->start_delay = delay;
    snprintf(d, sizeof d, "%lld", (long long)delay);
    task_event_detail(event, "start_delay", d);
    task_event_reason(event, reason);
    task->restarts++;
    task->run->last_restart_ns = env_now(task_client(task)->env);
    task->st = TASK_BACKOFF;
    task->restarting = task->begun = task->run->ended = false;
    task->wait_until_ns = task->run->last_restart_ns + delay;
    nm_buf_clear(&task->run->driver_state);
    task->state = nm_state_text(NM_TASK_PENDING);
    task_runner_emit(task, event);
    task_set_timer(task, delay);
}

static void task_fail_permanently(struct task_runner *task, const char *reason)
{
    struct nm_task_event *event = task_event_new("Not Restarting");

    task_event_fails(event);
    task_event_reason(event, reason);
    task->failed = true;
    task_finish(task);
    task_runner_emit(task, event);
}

/* Takes the text that a batch task has left for the groups that depend on it. If its file
 * exists and cannot be passed on, the task fails: these groups would otherwise start
 * without their input. */
static void task_take_result(struct task_runner *task)
{
    struct nm_task_event *event;

    if (task->run->next_result) {
        free(task->run->result);
        task->run->result = nm_take(&task->run->next_result);
    }
    if (!task->run->is_result_invalid)
        return;
    event = task_event_new("Invalid Result");
    event->fails_task = true;
    task_event_message(
        event, RESULT_FILE
        " must be a readable file with at most 4096 bytes of "
        "UTF-8 text. Store larger results elsewhere, and pass on their address");
    task_runner_emit(task, event);
}

void task_action_decide_restart(struct task_runner *task)
{
    struct client *client = task_client(task);
    bool success = task_result_is_success(task);
    char reason[128];
    int64_t delay, wait_ns = 0;

    if (task->run->lost) {
        task_wait_for_servers(task);
        return;
    }
    if (task_pause_after_end(task))
        return;
    if (alloc_awaits_only_poststop(
            task->alloc)) /* the replacement must not wait for ever */
        task->run->tracker.mode_delay = false;
    switch (restart_decide(&task->run->tracker, task_end_kind(task, &wait_ns), success,
                           env_now(client->env), &client->rng, &delay, reason)) {
    case RESTART_AGAIN:
        task_schedule_restart(task, NM_MAX(delay, wait_ns), reason);
        break;
    case RESTART_NEVER:
        task_fail_permanently(task, reason);
        break;
    case RESTART_FINISHED:
        if (success)
            task_take_result(task);
        task_finish(task);
        break;
    case RESTART_DEAD:
        /* The servers count work as finished if the stop came after its exit. */
        if (success && !task->run->start_failed && !task->stop_tries)
            task_take_result(task);
        task_finish_killed(task);
        if (!task->run->start_failed)
            task_runner_emit(task, task_event_new("Killed"));
        break;
    }
}

/* ---- requests from other files ----------------------------------------------------- */

void task_runner_kill(struct task_runner *task, struct nm_task_event *why)
{
    if (task->st == TASK_DEAD || task->killing) {
        nm_unref(why);
        return;
    }
    task->killing = true;
    if (why)
        task_runner_emit(task, why);
    /* The kill waits for the recovery, but the services must not be renewed meanwhile. */
    if (task->st == TASK_RECOVERING && (task->services || task->is_located))
        task->hooks->prekill(task);
    task_runner_event(task, TASK_EV_KILL);
}

int task_runner_restart(struct task_runner *task, const char *reason, bool counts,
                        struct nm_error *reterr)
{
    struct nm_task_event *event;

    if (task->st != TASK_RUNNING && task->st != TASK_BACKOFF)
        return nm_fail(reterr, NM_EINVALID, "Task not running");
    task->run->restart_counts = counts;
    if (task->st == TASK_RUNNING) {
        event = task_event_new("Restart Signaled");
        task_event_reason(event, reason);
        task_runner_emit(task, event);
    }
    task_runner_event(task, TASK_EV_RESTART);
    return 0;
}

bool task_runner_revive(struct task_runner *task, const char *reason)
{
    enum res_phase phase = task_get_phase(task);
    struct nm_task_event *event;

    if (task->st != TASK_DEAD || task->alloc->ending ||
        task->alloc->phase != ALLOC_RUNNING || phase == RES_PHASE_AFTER)
        return false;
    for (size_t i = 0; i < task->alloc->tasks_n; i++) {
        const struct task_runner *other = task->alloc->tasks[i];

        /* The poststop tasks have taken over the resources. */
        if (task_get_phase(other) == RES_PHASE_AFTER && other->st != TASK_WAITING)
            return false;
        /* A prestart task would wait forever for a main task that does not restart. */
        if (phase == RES_PHASE_BEFORE && task_get_phase(other) == RES_PHASE_MAIN &&
            task_is_launching(other))
            return false;
    }
    task->st = TASK_WAITING;
    task->state = nm_state_text(NM_TASK_PENDING);
    task->failed = task->run->killed = task->killing = task->begun = task->run->ended =
        false;
    task->started_ns = task->run->finished_ns = 0;
    event = task_event_new("Restart Signaled");
    task_event_reason(event, reason);
    task_runner_emit(task, event);
    return true;
}

bool task_runner_has_program(const struct task_runner *task)
{
    return task->handle && (task->st == TASK_RUNNING || task->st == TASK_DELAY ||
                            task->st == TASK_STOPPING);
}

void task_runner_signal(struct task_runner *task, const char *sig, const char *reason,
                        driver_cb *cb, void *arg)
{
    struct nm_task_event *event = task_event_new("Signaling");

    assert(task_runner_has_program(task));
    event->task_signal_reason = nm_arena_str(nm_arena_of(event), nm_s(reason));
    task_event_detail(event, "signal", nm_s(sig));
    if (!nm_empty(reason))
        task_event_detail(event, "task_signal_reason", reason);
    task_runner_emit(task, event);
    driver_task_signal(task->handle, sig, cb, arg);
}

void task_runner_fail_setup(struct task_runner *task, const char *reason)
{
    struct nm_task_event *event;

    if (task->st == TASK_DEAD)
        return;
    event = task_event_new("Setup Failure");
    event->setup_error = nm_arena_str(nm_arena_of(event), reason);
    task_event_detail(event, "setup_error", reason);
    task_event_fails(event);
    task->failed = true;
    task_finish(task);
    task_runner_emit(task, event);
}

void task_runner_revoke_late(struct task_runner *task)
{
    if (task->run->has_unrevoked_secrets && task->st == TASK_DEAD)
        task_hooks_stop(task);
    task->run->has_unrevoked_secrets = false;
}

void task_runner_request_begin(struct task_runner *task)
{
    client_ref(task->alloc->client);
    alloc_runner_ref(task->alloc);
}

void task_runner_request_end(struct task_runner *task)
{
    struct client *client = task->alloc->client;

    alloc_runner_unref(task->alloc);
    client_unref(client);
}

void task_runner_detach(struct task_runner *task)
{
    task_cancel_timer(task);
    if (task->hook_busy)
        task_hooks_cancel(task);
    task_hooks_stop(task);
    task_logs_stop(task);
    if (task->handle)
        driver_task_free(nm_take(&task->handle));
    task->plugin =
        NULL; /* requests can hold the task until after the plugins have closed */
    task->st = TASK_DEAD;
}
