/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the services that drivers call (struct nomad_driver_host), in the worker
 * process. Requests to the agent use the worker's socket. */
#include <sys/stat.h>

#include "plugin/worker/worker.h"

static void service_event(struct nomad_task *task, const char *message)
{
    struct pw_line line = { .task = task->id, .text = message };

    services_limit_rate(worker_of_task(task));
    worker_send(worker_of_task(task), PW_EVENT, 0, &pw_line_schema, &line);
}

static void service_exited(struct nomad_task *task, const struct nomad_exit *exit)
{
    struct nomad_exit x = { .size = sizeof x };
    struct pw_exited exited = { .task = task->id, .exit = &x };

    memcpy(&x, exit, NM_MIN(exit->size, sizeof x));
    worker_send(worker_of_task(task), PW_EXITED, 0, &pw_exited_schema, &exited);
}

static bool service_unwanted(const struct nomad_task *task)
{
    return __atomic_load_n(&NM_CONTAINER(task, struct worker_task, t)->unwanted,
                           __ATOMIC_RELAXED);
}

/* ---- output ------------------------------------------------------------------------ */
/* Opens both log files at the first output, so that an empty stream has an empty file. */
static struct nm_rotate *task_get_log(struct worker_task *task, int stream)
{
    static const char *const names[] = { "stdout", "stderr" };
    struct nm_error error = { 0 };
    char path[4352];

    for (int i = 0; i < 2 && !task->log_failed; i++) {
        if (task->log[i])
            continue;
        snprintf(path, sizeof path, "%s/%s.%s", task->log_dir, task->t.name, names[i]);
        if (nm_rotate_new(path, task->log_files_max, task->log_file_bytes, &task->log[i],
                          &error) < 0) {
            task->log_failed = true;
            task->worker->host.log(&task->t, NOMAD_ERROR,
                                   "cannot write the output of the task: %s", error.what);
        }
    }
    return task->log[stream];
}

static void service_output(struct nomad_task *task, int stream, const void *data,
                           size_t size)
{
    struct worker_task *worker_task = NM_CONTAINER(task, struct worker_task, t);
    struct nm_rotate *rotate;

    if (worker_task->log_disabled || nm_empty(worker_task->log_dir) || stream < 0 ||
        stream > 1)
        return;
    pthread_mutex_lock(&worker_task->log_lock);
    rotate = task_get_log(worker_task, stream);
    if (rotate)
        /* errors are ignored: a full disk is temporary, and the task must not wait for it
         */
        nm_rotate_write(rotate, data, size);
    pthread_mutex_unlock(&worker_task->log_lock);
}

static int64_t service_output_mark(struct nomad_task *task, int stream)
{
    struct worker_task *worker_task = NM_CONTAINER(task, struct worker_task, t);
    const struct nm_rotate *rotate;
    int64_t mark = 0;

    if (worker_task->log_disabled || nm_empty(worker_task->log_dir) || stream < 0 ||
        stream > 1)
        return 0;
    pthread_mutex_lock(&worker_task->log_lock);
    rotate = task_get_log(worker_task, stream);
    if (rotate)
        mark = nm_rotate_mark(rotate);
    pthread_mutex_unlock(&worker_task->log_lock);
    return mark;
}

static int64_t service_output_since(struct nomad_task *task, int stream, int64_t mark)
{
    struct worker_task *worker_task = NM_CONTAINER(task, struct worker_task, t);
    const struct nm_rotate *rotate;
    int64_t n = 0;

    if (worker_task->log_disabled || nm_empty(worker_task->log_dir) || stream < 0 ||
        stream > 1)
        return 0;
    pthread_mutex_lock(&worker_task->log_lock);
    rotate = task_get_log(worker_task, stream);
    if (rotate)
        n = nm_rotate_bytes_since(rotate, mark);
    pthread_mutex_unlock(&worker_task->log_lock);
    return n;
}

static int service_save(struct nomad_task *task)
{
    struct worker_task *worker_task = NM_CONTAINER(task, struct worker_task, t);
    struct nm_buf buffer = { 0 };
    struct pw_state state = { .task = task->id };
    int r;

    if (!worker_task->worker->ops.driver.task_state)
        return reason_set(-EINVAL, "the driver has no task state to save");
    worker_task_encode_state(worker_task, &buffer);
    state.state = (nm_bytes){ (uint32_t)buffer.n, buffer.p };
    r = worker_call_agent(worker_task->worker, PW_SAVE, &pw_state_schema, &state, NULL,
                          NULL, NULL);
    nm_buf_done(&buffer);
    return r;
}

/* ---- mount points ------------------------------------------------------------------ */
static int mount_point_call(struct nomad_task *task, const char *path, bool is_read_only,
                            char *ret_path, size_t size)
{
    struct worker_task *own = NM_CONTAINER(task, struct worker_task, t);
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct pw_mount source = { task->id, path, is_read_only }, *point;
    int code = worker_call_agent(own->worker, PW_MOUNT, &pw_mount_schema, &source,
                                 &pw_mount_schema, arena, &point);

    if (code < 0)
        return code;
    if ((size_t)snprintf(ret_path, size, "%s", point->path) >= size)
        return reason_set(-ENAMETOOLONG, "the path of the mount point is too long");
    nm_strings_push(own->arena, &own->mount_points, ret_path);
    return 0;
}

static int service_mount_point(struct nomad_task *task, const char *path, char *ret_path,
                               size_t size)
{
    return mount_point_call(task, path, false, ret_path, size);
}

static int service_read_only_mount(struct nomad_task *task, const char *path,
                                   char *ret_path, size_t size)
{
    return mount_point_call(task, path, true, ret_path, size);
}

bool worker_task_has_replaced_mount(const struct worker_task *task)
{
    struct stat status;

    for (uint32_t i = 0; i < task->mount_points.n; i++)
        if (stat(task->mount_points.v[i], &status) == 0 && status.st_nlink == 0)
            return true;
    return false;
}

/* ---- processes --------------------------------------------------------------------- */
static void spec_add_mounts(struct nm_arena *arena, nm_list *to, const nomad_blocks *from)
{
    for (uint32_t i = 0; i < from->n; i++)
        nm_list_push(arena, to, from->v[i]);
}

static void spec_add_env(struct nm_arena *arena, nomad_strings *to,
                         const char *const *env)
{
    for (; *env; env++)
        nm_strings_push(arena, to, *env);
}

static int service_exec_start(struct nomad_task *task,
                              const struct nomad_exec_spec *given,
                              struct nomad_exec *ret_exec)
{
    struct nomad_exec_spec spec = { 0 };
    struct nm_arena *arena = nm_arena_new();
    struct pw_spec m = { .task = task->id };
    struct pw_proc *proc;
    int r;

    memcpy(&spec, given, NM_MIN(given->size, sizeof spec));
    m.command = nm_s(spec.command);
    m.flags = spec.flags;
    m.oom_score_adj = spec.oom_score_adj;
    m.memory_overhead_bytes = spec.memory_overhead_bytes;
    m.owned_paths = spec.owned_paths;
    m.args = spec.args;
    m.cwd = spec.cwd;
    m.has_cwd = spec.cwd;
    m.user = spec.user;
    m.has_user = spec.user;
    m.root = spec.root;
    m.has_root = spec.root;
    m.netns = spec.netns;
    m.has_netns = spec.netns;
    m.capabilities = spec.capabilities;
    m.has_capabilities = spec.capabilities.v;
    m.chroot = spec.chroot;
    m.rlimits = spec.rlimits;
    m.cgroup_v1 = spec.cgroup_v1;
    m.cgroup_v2 = spec.cgroup_v2;
    m.has_env = spec.env;
    spec_add_env(arena, &m.env, spec.env ? spec.env : task->env);
    spec_add_mounts(arena, &m.mounts, &spec.mounts);
    r = worker_call_agent(worker_of_task(task), PW_X_START, &pw_spec_schema, &m,
                          &pw_proc_schema, arena, &proc);
    if (r == 0)
        *ret_exec = (struct nomad_exec){ sizeof *ret_exec, proc->pid, proc->started };
    nm_arena_unref(arena);
    return r;
}

static int task_call_proc(struct nomad_task *task, enum pw_type type,
                          const struct nomad_exec *exec, nomad_duration timeout,
                          const char *signal)
{
    struct pw_proc proc = { .task = task->id,
                            .signal = nm_s(signal),
                            .pid = exec->pid,
                            .started = exec->started,
                            .timeout = timeout };

    return worker_call_agent(worker_of_task(task), type, &pw_proc_schema, &proc, NULL,
                             NULL, NULL);
}

static int service_exec_attach(struct nomad_task *task, const struct nomad_exec *exec)
{
    return task_call_proc(task, PW_X_ATTACH, exec, (nomad_duration){ 0 }, "");
}

static int service_exec_stop(struct nomad_task *task, const struct nomad_exec *exec,
                             nomad_duration timeout, const char *signal)
{
    return task_call_proc(task, PW_X_STOP, exec, timeout, signal);
}

static int service_exec_signal(struct nomad_task *task, const struct nomad_exec *exec,
                               const char *signal)
{
    return task_call_proc(task, PW_X_SIGNAL, exec, (nomad_duration){ 0 }, signal);
}

static int service_exec_stats(struct nomad_task *task, const struct nomad_exec *exec,
                              struct nomad_stats *ret)
{
    struct nm_arena *arena = nm_arena_new();
    struct pw_proc proc = {
        .task = task->id, .signal = "", .pid = exec->pid, .started = exec->started
    };
    struct nomad_stats full = { 0 };
    struct pw_stats *st;
    uint32_t size = ret->size;
    int r = worker_call_agent(worker_of_task(task), PW_X_STATS, &pw_proc_schema, &proc,
                              &pw_stats_schema, arena, &st);

    if (r == 0) {
        pw_stats_unpack(&full, st);
        memcpy(ret, &full, NM_MIN(size, sizeof full));
        ret->size = size;
    }
    nm_arena_unref(arena);
    return r;
}

void driver_host_fill(struct worker *worker)
{
    static const struct nomad_driver_host services = {
        .size = sizeof services,
        .event = service_event,
        .exited = service_exited,
        .save = service_save,
        .unwanted = service_unwanted,
        .output = service_output,
        .output_mark = service_output_mark,
        .output_since = service_output_since,
        .exec_start = service_exec_start,
        .exec_attach = service_exec_attach,
        .exec_stop = service_exec_stop,
        .exec_signal = service_exec_signal,
        .exec_run = service_exec_run,
        .exec_stats = service_exec_stats,
        .mount_point = service_mount_point,
        .read_only_mount = service_read_only_mount,
    };

    worker->host.driver = &services;
}
