/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the client start, recover, signal, stop and destroy tasks through a driver plugin
 * (the agent's side).
 *
 * [T1] After driver_task_free() or _destroy(), nothing about the task is reported any
 * more.
 *
 * [T2] The state for recovery is one message: the driver's state and the supervisors that
 * were started for the task. So no supervisor is lost if a worker exits after it has
 * started a process but before it has reported the start.
 *
 * [T3] `exited` is reported once, and never before start or recover is answered.
 *
 * [T4] The exit of a worker does not fail the task. Its pending calls are sent to the
 * next worker. For a start, that worker first searches for the task, and starts it only
 * if there is none.
 *
 * [T5] A driver gets one call at a time for a task, and its stop takes up to the kill
 * timeout. Signals and statistics do not wait for the stop: if the task is a process
 * under a supervisor, the supervisor answers them.
 *
 * [T6] The worker gets one signal at a time for a task. A deadline includes the time in
 * the worker's queue, so many slow signals of one job would restart the worker. */
#include "base/logging/log.h"
#include "executor/executor.h"
#include "plugin/internal.h"
#include "plugin/kinds/driver.h"
#include "plugin/kinds/request.h"
#include "plugin/task_memory.h"

#define WAITING_SIGNALS_MAX 128

/* A pending call of the client. */
struct plugin_driver_call {
    struct nm_list item;
    struct driver_task *task;
    struct plugin_request *request; /* NULL: between two calls to the worker */
    struct proc_query *direct;      /* query to the supervisor [T5], or NULL */
    bool stops;                     /* this call stops the task */
    bool prefetches, signals;
    char *signal;          /* name of a signal for the worker [T6], or NULL */
    bool may_have_started; /* a worker has received a start request */
    bool is_state_corrupt; /* the driver searches for the task by its ID */
    driver_cb *cb;
    driver_start_cb *start_cb;
    driver_stats_cb *stats_cb;
    void *arg;
    unsigned lost;    /* number of workers that ended during this call */
    unsigned starts;  /* number of start requests */
    unsigned retries; /* number of waits for the next `recover` */
    struct nm_timer retry, slow;
    /* an error that occurred without a worker, or the reason why the first worker exited
     */
    struct nm_error e;
};

static void tcall_free(struct plugin_driver_call *call)
{
    nm_list_del(&call->item);
    if (call->direct)
        proc_query_drop(call->direct);
    env_timer_cancel(call->task->plugin->all->env, &call->retry);
    env_timer_cancel(call->task->plugin->all->env, &call->slow);
    free(call->signal);
    free(call);
}

/* ---- state for recovery ------------------------------------------------------------ */
struct kept_proc {
    const char *id;
    int64_t pid, started;
};
struct saved_task {
    nm_bytes driver;
    nm_list procs;
};
static const struct nomad_field kept_proc_rows[] = {
    NOMAD_FIELD(struct kept_proc, id),
    NOMAD_FIELD(struct kept_proc, pid),
    NOMAD_FIELD(struct kept_proc, started),
};
static const struct nomad_schema kept_proc_schema =
    NOMAD_SCHEMA(struct kept_proc, kept_proc_rows);
static const struct nomad_field kept_rows[] = {
    { .size = sizeof(struct nomad_field),
      .kind = NM_K_BYTES,
      .name = "driver",
      .offset = offsetof(struct saved_task, driver) },
    NOMAD_FIELD_BLOCKS(struct saved_task, procs, &kept_proc_schema),
};
static const struct nomad_schema kept_schema = NOMAD_SCHEMA(struct saved_task, kept_rows);

void task_save_state(struct driver_task *task)
{
    struct nm_arena *arena = nm_arena_new();
    struct saved_task saved_task = { .driver = { (uint32_t)task->state.n,
                                                 task->state.p } };
    struct nm_buf buffer = { 0 };

    NM_LIST_EACH (it, &task->procs) {
        struct plugin_process *pr = NM_CONTAINER(it, struct plugin_process, item);
        struct kept_proc *kp = NM_GET(arena, struct kept_proc);
        *kp = (struct kept_proc){ pr->id, pr->pid, pr->started };
        nm_list_push(arena, &saved_task.procs, kp);
    }
    nm_msgpack_encode(&kept_schema, &saved_task, &buffer);
    nm_arena_unref(arena);
    if (task->ev.state)
        task->ev.state(buffer.p, buffer.n, task->ev.arg);
    nm_buf_done(&buffer);
}

static int task_restore_state(struct driver_task *task, const void *state, size_t size,
                              struct nm_error *error)
{
    struct nm_arena *arena = nm_arena_new();
    struct saved_task *saved_task = nm_new_(&kept_schema, arena);
    int r =
        size ? nm_msgpack_decode(&kept_schema, saved_task, state, size, arena, error) : 0;

    nm_buf_clear(&task->state);
    if (r == 0) {
        nm_buf_put(&task->state, saved_task->driver.p, saved_task->driver.n);
        for (uint32_t i = 0; i < saved_task->procs.n; i++) {
            const struct kept_proc *kp = saved_task->procs.v[i];
            if (kp && !nm_empty(kp->id) && !strchr(kp->id, '/') && kp->id[0] != '.')
                proc_new(task, kp->id, kp->pid, kp->started);
        }
    }
    procs_find_unrecorded(task);
    nm_arena_unref(arena);
    return r;
}

/* ---- creation and end -------------------------------------------------------------- */
static void task_copy_lists(struct driver_task *task,
                            const struct driver_task_options *options)
{
    struct pw_task *m = &task->m;
    struct nomad_resources *rs = NM_GET(task->arena, struct nomad_resources);

    m->updates_local_dir = options->updates_local_dir;
    for (const char *const *e = options->env; e && *e; e++)
        nm_strings_push(task->arena, &m->env, *e);
    for (uint32_t i = 0; i < options->device_env.n; i++)
        nm_map_set(task->arena, &m->device_env,
                   nm_arena_str(task->arena, options->device_env.k[i]),
                   nm_arena_str(task->arena, options->device_env.v[i]));
    for (uint32_t i = 0; i < options->meta.n; i++)
        nm_map_add(task->arena, &m->meta, options->meta.k[i], options->meta.v[i]);
    *rs = options->resources;
    rs->cpuset = nm_arena_str(task->arena, nm_s(rs->cpuset));
    m->resources = rs;
    for (uint32_t i = 0; i < options->ports.n; i++)
        nm_list_push(task->arena, &m->ports,
                     nm_copy_(&nomad_port_schema, options->ports.v[i], task->arena));
    for (uint32_t i = 0; i < options->mounts.n; i++)
        nm_list_push(task->arena, &m->mounts,
                     nm_copy_(&nomad_mount_schema, options->mounts.v[i], task->arena));
    for (uint32_t i = 0; i < options->devices.n; i++)
        nm_list_push(
            task->arena, &m->devices,
            nm_copy_(&nomad_device_file_schema, options->devices.v[i], task->arena));
    m->network = nm_copy_(&nomad_task_network_schema, &options->network, task->arena);
}

static void task_copy_config(struct driver_task *task, const struct nm_value *config)
{
    struct nm_buf buffer = { 0 };

    if (!config)
        return;
    nm_msgpack_put_value(&buffer, config);
    task->m.config =
        (nm_bytes){ (uint32_t)buffer.n, nm_arena_mem(task->arena, buffer.p, buffer.n) };
    nm_buf_done(&buffer);
}

/* Returns the absolute path of `path`, which is relative to the directory of allocations,
 * with `more` appended. */
static const char *task_make_path(struct driver_task *task, const char *path,
                                  const char *more)
{
    if (nm_empty(path))
        return "";
    if (path[0] == '/')
        return nm_arena_printf(task->arena, "%s%s", path, more);
    return nm_arena_printf(task->arena, "%s/%s%s", task->plugin->all->alloc_dir, path,
                           more);
}

struct driver_task *driver_task_new(struct plugin *plugin,
                                    const struct driver_task_options *options,
                                    const struct driver_task_events *ev)
{
    struct driver_task *task = nm_alloc(sizeof *task);
    struct nm_arena *arena = nm_arena_new();

#define STR(m) nm_arena_str(arena, nm_s(options->m))
    nm_assert_loop();
    task->plugin = plugin;
    task->arena = arena;
    task->m = (struct pw_task){
        .id = STR(id),
        .alloc_id = STR(alloc_id),
        .alloc_name = STR(alloc_name),
        .name = STR(name),
        .job_id = STR(job_id),
        .job_name = STR(job_name),
        .group = STR(group),
        .ns = STR(ns),
        .node_id = STR(node_id),
        .node_name = STR(node_name),
        .user = STR(user),
        .kill_signal = STR(kill_signal),
        .kill_timeout = options->kill_timeout,
        .log_files_max = options->log_files_max,
        .log_file_bytes = options->log_file_bytes,
        .log_disabled = options->log_disabled,
        .alloc_dir = task_make_path(task, options->alloc_dir, ""),
        .task_dir = task_make_path(task, options->task_dir, ""),
        .local_dir = task_make_path(task, options->task_dir, "/local"),
        .secrets_dir = task_make_path(task, options->task_dir, "/secrets"),
        .shared_dir = task_make_path(task, options->alloc_dir, "/alloc"),
        .log_dir = task_make_path(task, options->log_dir, ""),
    };
#undef STR
    task_copy_lists(task, options);
    task->has_read_only_proc = options->has_read_only_proc;
    task->are_files_known = options->provided_paths != NULL;
    for (uint32_t i = 0; task->are_files_known && i < options->provided_paths->n; i++)
        nm_strings_push(arena, &task->provided_paths,
                        nm_arena_str(arena, options->provided_paths->v[i]));
    task_copy_config(task, options->config);
    task->ev = *ev;
    nm_list_init(&task->procs);
    nm_list_init(&task->calls);
    nm_list_init(&task->execs);
    nm_list_add(&plugin->tasks, &task->item);
    return task;
}

struct nm_arena *driver_task_get_arena(const struct driver_task *task)
{
    return task->arena;
}

/* Marks the task as unwanted in the worker. The request waits for the end of the
 * prefetch, so it has no deadline either. */
static void task_abort_prefetch(struct driver_task *task)
{
    struct driver_stop_request request = { .task = task->m.id, .signal = "" };

    plugin_request_drop(plugin_driver_stop(task->plugin, &request, NULL, NULL));
}

/* Signals and statistics get an answer, because their callers do not own the handle. */
static void tcall_cancel(struct plugin_driver_call *call)
{
    const struct plugin_driver_call was = *call;
    struct nm_error error = { 0 };

    if (call->prefetches && call->request->call->sent)
        task_abort_prefetch(call->task);
    if (call->request)
        plugin_request_drop(call->request);
    tcall_free(call);
    nm_fail(&error, -ECANCELED, "the task has ended, or the agent is stopping");
    if (was.stats_cb)
        was.stats_cb(&error, NULL, was.arg);
    else if (was.signals && was.cb)
        was.cb(&error, was.arg);
}

void driver_task_free(struct driver_task *task)
{
    if (!task)
        return;
    nm_assert_loop();
    nm_list_del(&task->item);
    idle_check(task->plugin);
    env_timer_cancel(task->plugin->all->env, &task->exit_timer);
    env_timer_cancel(task->plugin->all->env, &task->ending);
    free(task->destroying);
    NM_LIST_EACH_SAFE (it, &task->calls)
        tcall_cancel(NM_CONTAINER(it, struct plugin_driver_call, item));
    task_drop_execs(task);
    while (!nm_list_empty(&task->procs))
        proc_free(NM_CONTAINER(task->procs.next, struct plugin_process, item));
    nm_buf_done(&task->state);
    nm_arena_unref(task->arena);
    free(task);
}

struct driver_task *task_find_by_id(struct plugin *plugin, const char *id)
{
    NM_LIST_EACH (it, &plugin->tasks) {
        struct driver_task *task = NM_CONTAINER(it, struct driver_task, item);
        if (!strcmp(task->m.id, id))
            return task;
    }
    return NULL;
}

/* ---- the end of a task ------------------------------------------------------------- */
static void task_report_exit(void *arg)
{
    struct driver_task *task = arg;

    if (!task->exit_delayed || task->exited || task->starting)
        return;
    task->exit_delayed = false;
    task->exited = true;
    task->running = false;
    if (task->ev.exited)
        task->ev.exited(&task->exit, task->ev.arg);
}

void task_set_exit(struct driver_task *task, const struct nomad_exit *exit)
{
    if (task->exited || task->exit_delayed)
        return;
    task->exit = *exit;
    task->exit.size = sizeof task->exit;
    task->exit.error = NULL;
    if (!nm_empty(exit->error)) {
        snprintf(task->exit_error, sizeof task->exit_error, "%s", exit->error);
        task->exit.error = task->exit_error;
    }
    task->exit_delayed = true;
    env_timer(task->plugin->all->env, &task->exit_timer, 0, task_report_exit, task);
}

/* ---- calls ------------------------------------------------------------------------- */
static struct plugin_driver_call *tcall_new(struct driver_task *task, void *arg)
{
    struct plugin_driver_call *call = nm_alloc(sizeof *call);

    call->task = task;
    call->arg = arg;
    nm_list_add(&task->calls, &call->item);
    return call;
}

static void tcall_on_response(const struct nm_error *error,
                              const struct plugin_nothing *response, void *arg)
{
    struct plugin_driver_call *call = arg;
    driver_cb *cb = call->cb;
    void *cb_arg = call->arg;

    (void)response;
    tcall_free(call);
    if (cb)
        cb(error, cb_arg);
}

/* Stores the result of a start or recover. */
static void task_set_started(struct driver_task *task,
                             const struct driver_started *started)
{
    task->running = true;
    nm_buf_clear(&task->state);
    nm_buf_put(&task->state, started->state.p, started->state.n);
    task_save_state(task);
    /* The engine has returned, and the job stays degraded until the next fingerprint. */
    if (task->plugin->health != NOMAD_HEALTHY)
        plugin_fingerprint_soon(task->plugin);
}

/* Returns the deadline of a call that may have to wait for a stop. */
static int64_t task_get_call_timeout(const struct driver_task *task)
{
    return NM_MAX(task->m.kill_timeout.ns, 0) + 4 * task->plugin->all->call_ns;
}

/* Reports the result of a start or recover to the client. */
static void tcall_report_started(struct plugin_driver_call *call,
                                 const struct nm_error *error,
                                 const struct driver_started *started)
{
    struct driver_task *task = call->task;
    struct nomad_network net = { .size = sizeof net };
    struct plugin_driver_call was = *call;

    if (error == &call->e)
        error = &was.e;
    tcall_free(call);
    task->starting = false;
    if (started) {
        net.ip = started->ip;
        net.ports = started->ports;
        net.auto_advertise = started->auto_advertise;
    }
    if (!error && !was.start_cb && task->ev.located)
        task->ev.located(started->network ? &net : NULL, task->ev.arg);
    if (!error)
        task_set_started(task, started);
    if (error)
        task->exit_delayed = false; /* report only the error, not the exit */
    if (task->exit_delayed)
        env_timer(task->plugin->all->env, &task->exit_timer, 0, task_report_exit, task);
    if (was.start_cb)
        was.start_cb(error, started && started->network ? &net : NULL, was.arg);
    else if (was.cb)
        was.cb(error, was.arg);
}

#define RECOVER_POLLS_MAX 60
/* Interval for asking a driver again that does not know the state of a task yet. The SDK
 * has no event for it. */
#define RECOVER_POLL_NS NM_SECOND

static void tcall_send_start(struct plugin_driver_call *call);
static void tcall_send_recover(void *arg);

/* Returns true if the task may still run, and the host cannot kill it. The host then
 * repeats `recover` without a limit. */
static bool task_is_unreachable(const struct driver_task *task,
                                const struct nm_error *error)
{
    /* Without a worker, the error is not the driver's answer. */
    return error && (error->code == -EAGAIN || task->plugin->state != PLUGIN_RUNNING) &&
           !task->destroying && !task->plugin->all->closing &&
           !plugin_driver_is_supervised(task->plugin);
}

/* Schedules `send`, and reports the first such wait of the call in a task event. */
static void tcall_recover_later(struct plugin_driver_call *call,
                                const struct nm_error *error, void (*send)(void *arg))
{
    struct driver_task *task = call->task;
    _cleanup_free_ char *text = nm_asprintf(
        "The task may be running. To continue, restore its driver and its engine: %s",
        error->what);

    call->request = NULL;
    env_timer(task->plugin->all->env, &call->retry, RECOVER_POLL_NS, send, call);
    if (!call->retries++ && task->ev.event)
        task->ev.event(text, task->ev.arg);
}

/* Retries the call with the next worker if the current worker has exited [T4]. Returns
 * false if the worker hung during this call, or if too many workers have exited during
 * it. This limit is high: the task may run, and a failure would start it again. */
static bool tcall_retry_with_next_worker(struct plugin_driver_call *call,
                                         const struct nm_error *error)
{
    struct plugin *plugin = call->task->plugin;
    bool late = call->request && call->request->call->timed_out;

    call->request = NULL;
    if (!error || late || plugin->state != PLUGIN_DOWN || plugin->all->closing ||
        ++call->lost >= (call->task->unwanted ? CALL_TRIES : RECOVER_POLLS_MAX))
        return false;
    call->e = *error;
    tcall_send_recover(call);
    return true;
}

static void tcall_on_destroyed(const struct nm_error *error,
                               const struct plugin_nothing *response, void *arg)
{
    struct plugin_driver_call *call = arg;

    (void)response;
    if (tcall_retry_with_next_worker(call, error))
        return;
    if (error && error->code != -ESRCH)
        tcall_report_started(call, error, NULL);
    else if (call->starts >= CALL_TRIES) /* The task is probably the cause. */
        tcall_report_started(call, &call->e, NULL);
    else
        tcall_send_start(call);
}

static void tcall_repeat_start(struct plugin_driver_call *call)
{
    struct driver_task *task = call->task;
    struct driver_task_request request = { task->m.id, task_get_call_timeout(task) };

    call->request =
        plugin_driver_destroy(task->plugin, &request, tcall_on_destroyed, call);
}

/* Removes the mount points of a failed start and of all running tasks, which keep their
 * own copies. A search cannot find a task that has already moved its mount back. */
static void task_clear_mount_table(struct driver_task *failed)
{
    NM_LIST_EACH (plugin, &failed->plugin->all->all) {
        NM_LIST_EACH (it, &NM_CONTAINER(plugin, struct plugin, item)->tasks) {
            struct driver_task *task = NM_CONTAINER(it, struct driver_task, item);

            if (task->running || task == failed) {
                mount_points_remove(task);
                task->mount_count = 0;
            }
        }
    }
}

static void tcall_on_started(const struct nm_error *error,
                             const struct driver_started *started, void *arg)
{
    struct plugin_driver_call *call = arg;
    struct driver_task *task = call->task;

    call->may_have_started = call->request->call->sent;
    if (tcall_retry_with_next_worker(call, error))
        return;
    if (error && (error->code == -EINPROGRESS ||
                  (call->may_have_started && task->plugin->state != PLUGIN_RUNNING &&
                   task_is_unreachable(task, error)))) {
        /* If the driver finds no task, the restart policy applies. */
        nm_fail(&call->e, -EAGAIN, "%s", error->what);
        call->starts = CALL_TRIES;
        tcall_recover_later(call, error, tcall_send_recover);
    } else if (error && error->code == -EOVERFLOW && task->mount_count &&
               !task->unwanted) {
        /* A task may have moved a mount to a very long path (launcher/strays.c). */
        call->e = *error;
        task_clear_mount_table(task);
        tcall_repeat_start(call);
    } else {
        tcall_report_started(call, error, started);
    }
}

/* Continues the start of a task after the worker exited during that start. The next
 * worker has searched for the task and reports that the task runs, that its state is not
 * known yet, or that it was never started. */
static void tcall_on_recovered(const struct nm_error *error,
                               const struct driver_started *started, void *arg)
{
    struct plugin_driver_call *call = arg;
    struct driver_task *task = call->task;

    if (tcall_retry_with_next_worker(call, error))
        return;
    if (call->start_cb && error &&
        ((error->code == -EAGAIN && call->retries < RECOVER_POLLS_MAX) ||
         (call->may_have_started && task_is_unreachable(task, error)))) {
        tcall_recover_later(call, error, tcall_send_recover);
    } else if (call->start_cb && error && error->code == -ENOENT && !task->unwanted) {
        tcall_repeat_start(call);
    } else if (call->start_cb && error && error->code == -ENOTSUP) {
        /* the driver cannot determine whether the task was started */
        tcall_report_started(call, &call->e, NULL);
    } else if (call->is_state_corrupt && error && error->code == -ENOENT) {
        /* -ENOENT would mean that the task has never run. */
        nm_fail(&call->e, -NM_ECORRUPT, "cannot read the saved state of the task");
        tcall_report_started(call, &call->e, NULL);
    } else {
        tcall_report_started(call, error, started);
    }
}

static void tcall_send_start(struct plugin_driver_call *call)
{
    call->starts++;
    call->request =
        plugin_driver_start(call->task->plugin, &call->task->m, tcall_on_started, call);
}

static void tcall_send_recover(void *arg)
{
    struct plugin_driver_call *call = arg;
    struct pw_task task = call->task->m;

    task.state = (nm_bytes){ (uint32_t)call->task->state.n, call->task->state.p };
    call->request =
        plugin_driver_recover(call->task->plugin, &task, tcall_on_recovered, call);
}

/* Adds a task event which explains why the start takes long. */
static void tcall_report_slow_start(void *arg)
{
    struct plugin_driver_call *call = arg;
    struct driver_task *task = call->task;
    char text[200];

    snprintf(text, sizeof text, "Driver %s is still starting the task after 1m",
             task->plugin->name);
    if (task->ev.event)
        task->ev.event(text, task->ev.arg);
}

void driver_task_start(struct driver_task *task, driver_start_cb *cb, void *arg)
{
    struct plugin_driver_call *call = tcall_new(task, arg);

    task->starting = true;
    call->start_cb = cb;
    env_timer(task->plugin->all->env, &call->slow, NM_MINUTE, tcall_report_slow_start,
              call);
    tcall_send_start(call);
}

bool plugin_driver_prefetches(const struct plugin *plugin)
{
    /* The call also validates the configuration. */
    return plugin_has(plugin, "prefetch") || plugin_has(plugin, "validate");
}

void driver_task_prefetch(struct driver_task *task, driver_cb *cb, void *arg)
{
    struct plugin_driver_call *call = tcall_new(task, arg);

    call->cb = cb;
    call->prefetches = true;
    call->request =
        plugin_driver_prefetch(task->plugin, &task->m, tcall_on_response, call);
}

static void tcall_report_error(void *arg)
{
    struct plugin_driver_call *call = arg;

    tcall_report_started(call, &call->e, NULL);
}

void driver_task_recover(struct driver_task *task, const void *state, size_t size,
                         driver_cb *cb, void *arg)
{
    struct plugin_driver_call *call = tcall_new(task, arg);

    call->cb = cb;
    task->starting = true;
    /* Without the launcher, a start of the previous agent may still be running. The state
     * is restored in any case: driver_task_destroy() kills the processes in it. */
    call->is_state_corrupt = task_restore_state(task, state, size, NM_UNREAD) < 0;
    if (launcher_is_ready(task->plugin->all->launcher)) {
        tcall_send_recover(call);
        return;
    }
    nm_fail(&call->e, -EAGAIN, "the launcher is not running");
    env_timer(task->plugin->all->env, &call->retry, 0, tcall_report_error, call);
}

/* ---- while the driver stops the task [T5] ------------------------------------------ */
static bool driver_has(const struct plugin *plugin, const char *op)
{
    for (uint32_t i = 0; plugin->desc && i < plugin->desc->ops.n; i++)
        if (!strcmp(plugin->desc->ops.v[i], op))
            return true;
    return false;
}

static bool task_is_stopping(const struct driver_task *task)
{
    NM_LIST_EACH (it, &task->calls)
        if (NM_CONTAINER(it, struct plugin_driver_call, item)->stops)
            return true;
    return false;
}

static void tcall_on_supervisor_response(const struct nm_error *error,
                                         const struct nomad_stats *st, void *arg)
{
    struct plugin_driver_call *call = arg, was = *call;

    call->direct = NULL;
    tcall_free(call);
    if (was.stats_cb)
        was.stats_cb(error, st, was.arg);
    else if (was.cb)
        was.cb(error, was.arg);
}

/* Sends a signal or a statistics query directly to the supervisor of a stopping task
 * [T5]. Returns false if the call has to go to the driver instead. */
static bool task_query_supervisor(struct driver_task *task, int signum, driver_cb *cb,
                                  driver_stats_cb *stats_cb, void *arg)
{
    struct plugin_driver_call *call;

    /* For a driver made for Nomad, the supervised process only carries the output. */
    if (signum < 0 || !task_is_stopping(task) || task->plugin->image.foreign ||
        !driver_has(task->plugin, cb ? "signal" : "stats"))
        return false;
    call = tcall_new(task, arg);
    call->cb = cb;
    call->stats_cb = stats_cb;
    call->signals = !stats_cb;
    call->direct = proc_query_start(task, signum, tcall_on_supervisor_response, call);
    if (call->direct)
        return true;
    tcall_free(call);
    return false;
}

void driver_task_stop(struct driver_task *task, nomad_duration timeout,
                      const char *signal, driver_cb *cb, void *arg)
{
    struct driver_stop_request request = {
        .task = task->m.id,
        .deadline_ns = NM_MAX(timeout.ns, 0) + NM_MINUTE,
        .signal = nm_s(signal),
        .timeout = timeout,
    };
    struct plugin_driver_call *stop = tcall_new(task, arg);

    /* A pending start must complete first. It gets a shorter deadline, because its result
     * is no longer needed. */
    NM_LIST_EACH (it, &task->calls) {
        struct plugin_driver_call *call =
            NM_CONTAINER(it, struct plugin_driver_call, item);
        if (call->start_cb && call->request)
            call_set_deadline(call->request->call, task_get_call_timeout(task));
    }
    task->unwanted = true;
    if (task->starting)
        request.deadline_ns += task_get_call_timeout(task);
    stop->cb = cb;
    stop->stops = true;
    stop->request = plugin_driver_stop(task->plugin, &request, tcall_on_response, stop);
}

static void task_send_signal(struct driver_task *task);

static void tcall_on_signaled(const struct nm_error *error,
                              const struct plugin_nothing *response, void *arg)
{
    struct plugin_driver_call *call = arg;

    free(nm_take(&call->signal));
    task_send_signal(call->task);
    tcall_on_response(error, response, call);
}

/* Sends the oldest signal of the task, unless the worker already has it [T6]. */
static void task_send_signal(struct driver_task *task)
{
    NM_LIST_EACH (it, &task->calls) {
        struct plugin_driver_call *call =
            NM_CONTAINER(it, struct plugin_driver_call, item);
        struct driver_signal_request request = { task->m.id, task_get_call_timeout(task),
                                                 call->signal };

        if (!call->signal)
            continue;
        if (!call->request)
            call->request =
                plugin_driver_signal(task->plugin, &request, tcall_on_signaled, call);
        return;
    }
}

static size_t task_count_signals(const struct driver_task *task)
{
    size_t count = 0;

    NM_LIST_EACH (it, &task->calls) {
        count += NM_CONTAINER(it, struct plugin_driver_call, item)->signal != NULL;
    }
    return count;
}

static void tcall_refuse_signal(void *call)
{
    struct nm_error error = { 0 };

    nm_fail(&error, -EAGAIN, "too many signals wait for the task; try again later");
    tcall_on_response(&error, NULL, call);
}

void driver_task_signal(struct driver_task *task, const char *signal, driver_cb *cb,
                        void *arg)
{
    int signum = exec_signal_number(nm_s(signal));
    struct plugin_driver_call *call;

    if (signum && plugin_driver_flags(task->plugin) & NOMAD_CAN_SIGNAL &&
        task_query_supervisor(task, signum, cb, NULL, arg))
        return;
    call = tcall_new(task, arg);
    call->cb = cb;
    call->signals = true;
    if (task_count_signals(task) >= WAITING_SIGNALS_MAX) {
        env_timer(task->plugin->all->env, &call->retry, 0, tcall_refuse_signal, call);
        return;
    }
    call->signal = nm_strdup(nm_s(signal));
    task_send_signal(task);
}

static void tcall_on_stats(const struct nm_error *error, const struct pw_stats *response,
                           void *arg)
{
    struct plugin_driver_call *call = arg, was = *call;
    struct nomad_stats stats = { 0 };

    tcall_free(call);
    if (!error)
        pw_stats_unpack(&stats, response);
    was.stats_cb(error, error ? NULL : &stats, was.arg);
}

void driver_task_stats(struct driver_task *task, driver_stats_cb *cb, void *arg)
{
    struct driver_task_request request = { task->m.id, task_get_call_timeout(task) };
    struct plugin_driver_call *call;

    if (task_query_supervisor(task, 0, NULL, cb, arg))
        return;
    call = tcall_new(task, arg);
    call->stats_cb = cb;
    call->request = plugin_driver_stats(task->plugin, &request, tcall_on_stats, call);
}

/* ---- destroy ----------------------------------------------------------------------- */
struct task_destroy {
    struct driver_task *task;
    driver_cb *cb;
    void *arg;
    struct nm_error e;
};

static void task_destroy_on_procs_ended(void *arg)
{
    struct task_destroy *destroy = arg;

    destroy->task->destroying = NULL;
    mount_points_remove(destroy->task);
    driver_task_free(destroy->task);
    destroy->cb(destroy->e.code ? &destroy->e : NULL, destroy->arg);
    free(destroy);
}

static void task_destroy_on_response(const struct nm_error *error,
                                     const struct plugin_nothing *response, void *arg)
{
    struct task_destroy *destroy = arg;

    (void)response;
    /* Even if the worker does not know the task or has exited, procs_destroy() below
     * kills the task's processes. */
    if (error && error->code != -ESRCH)
        destroy->e = *error;
    procs_destroy(destroy->task, task_destroy_on_procs_ended);
}

void driver_task_destroy(struct driver_task *task, driver_cb *cb, void *arg)
{
    struct task_destroy *destroy = nm_alloc(sizeof *destroy);
    struct driver_task_request request = { task->m.id, task_get_call_timeout(task) };

    *destroy = (struct task_destroy){ task, cb, arg, { 0 } };
    task->destroying = destroy;
    task->unwanted = true;
    task->ev = (struct driver_task_events){ 0 }; /* [T1] */
    plugin_driver_destroy(task->plugin, &request, task_destroy_on_response, destroy);
}

/* ---- a new worker ------------------------------------------------------------------ */
static void task_send_recover(void *arg);

static void task_on_recovered(const struct nm_error *error,
                              const struct driver_started *started, void *arg)
{
    struct plugin_driver_call *call = arg;
    struct driver_task *task = call->task;

    if (task_is_unreachable(task, error) && error->code == -EAGAIN && !task->exited) {
        tcall_recover_later(call, error, task_send_recover);
        return;
    }
    tcall_free(call);
    task->starting = false;
    if (!error)
        task_set_started(task, started);
    if (task->exit_delayed)
        env_timer(task->plugin->all->env, &task->exit_timer, 0, task_report_exit, task);
    if (!error || task->plugin->state != PLUGIN_RUNNING)
        /* the task was found, or the worker has exited again and the next worker retries
         * the recovery */
        return;
    task->running = false;
    if (task->ev.lost && !task->exit_delayed && !task->exited)
        task->ev.lost(error->what, task->ev.arg);
}

static void task_send_recover(void *arg)
{
    struct plugin_driver_call *call = arg;
    struct driver_task *task = call->task;
    struct pw_task message = task->m;

    message.state = (nm_bytes){ (uint32_t)task->state.n, task->state.p };
    task->starting = true;
    call->request =
        plugin_driver_recover(task->plugin, &message, task_on_recovered, call);
}

/* Returns true if a call of task_send_recover() continues with the new worker. */
static bool task_repeats_recover(const struct driver_task *task)
{
    NM_LIST_EACH (it, &task->calls)
        if (NM_CONTAINER(it, struct plugin_driver_call, item)->retries)
            return true;
    return false;
}

void tasks_recover(struct plugin *plugin)
{
    NM_LIST_EACH_SAFE (it, &plugin->tasks) {
        struct driver_task *task = NM_CONTAINER(it, struct driver_task, item);

        /* A task that has exited is included, because its driver must clean up. */
        if ((task->running || task->exited) && !task_repeats_recover(task))
            task_send_recover(tcall_new(task, NULL));
    }
}

/* ---- messages of a worker about tasks ---------------------------------------------- */
static void plugin_log_line(struct plugin *plugin, const struct pw_line *line)
{
    static const enum nm_log_level levels[] = { NM_LOG_ERROR, NM_LOG_WARN, NM_LOG_INFO,
                                                NM_LOG_DEBUG };
    enum nm_log_level level =
        line->severity >= 0 && line->severity < 4 ? levels[line->severity] : NM_LOG_DEBUG;
    char name[96];

    snprintf(name, sizeof name, "plugin.%s", plugin->name);
    if (nm_empty(line->task))
        nm_log(level, __FILE__, __LINE__, name, line->text, NULL);
    else
        nm_log(level, __FILE__, __LINE__, name, line->text, "task_id", line->task, NULL);
}

static void task_on_save(struct plugin *plugin, const struct pw_header *header,
                         const struct pw_state *state)
{
    struct driver_task *task = task_find_by_id(plugin, state->task);

    if (!task) {
        plugin_send_message(plugin, PW_FAILED, header->id, &pw_error_schema,
                            &(struct pw_error){ -ESRCH, "", "the task has exited" });
        return;
    }
    nm_buf_clear(&task->state);
    nm_buf_put(&task->state, state->state.p, state->state.n);
    task_save_state(task);
    plugin_send_message(plugin, PW_REPLY, header->id, NULL, NULL);
}

void tasks_handle_message(struct plugin *plugin, const struct pw_header *header,
                          const uint8_t *body)
{
    struct nm_arena *arena = nm_arena_new();
    struct driver_task *task;
    struct pw_line *line;
    struct pw_exited *exited;
    struct pw_state *state;
    struct pw_mount *mount;

    if (header->type == PW_LOG &&
        PW_DECODE(pw_line, body, header->length, arena, &line, NM_UNREAD) == 0) {
        plugin_log_line(plugin, line);
    } else if (header->type == PW_EVENT &&
               PW_DECODE(pw_line, body, header->length, arena, &line, NM_UNREAD) == 0) {
        task = task_find_by_id(plugin, line->task);
        if (task && task->ev.event)
            task->ev.event(line->text, task->ev.arg);
    } else if (header->type == PW_EXITED && PW_DECODE(pw_exited, body, header->length,
                                                      arena, &exited, NM_UNREAD) == 0) {
        task = task_find_by_id(plugin, exited->task);
        if (task && exited->exit)
            task_set_exit(task, exited->exit);
    } else if (header->type == PW_SAVE &&
               PW_DECODE(pw_state, body, header->length, arena, &state, NM_UNREAD) == 0) {
        task_on_save(plugin, header, state);
    } else if (header->type == PW_MOUNT &&
               PW_DECODE(pw_mount, body, header->length, arena, &mount, NM_UNREAD) == 0) {
        mount_point_request(plugin, header->id, mount);
    }
    nm_arena_unref(arena);
}
