/* SPDX-License-Identifier: Apache-2.0 */
/* Starts, stops and tracks the supervised processes of tasks: the agent's side of the
 * exec_* services that drivers call.
 *
 * For exec_start, the launcher starts a supervisor (nomad-executor). From then on the
 * agent is connected to the supervisor's socket (executor/control.h), so it sees an exit
 * even while the plugin's worker is being replaced. The agent also watches the program
 * itself, because a supervisor can be frozen, even by its own task. */
#include <signal.h>
#include <unistd.h>

#include "base/crypto/guard.h"
#include "base/logging/log.h"
#include "base/text/strings.h"
#include "executor/executor.h"
#include "nomad/task_events.h"
#include "plugin/internal.h"
#include "plugin/supervise.h"

#define UNKNOWN_VALUE "${unknown}" /* see unknown_options in docs/SDK.md */
/* A supervisor can wait two seconds for the remaining processes and their output. */
#define EXIT_OVERDUE_NS (5 * NM_SECOND)
/* After the timeout of a stop, a supervisor answers within twelve seconds. */
#define STOP_OVERDUE_NS (20 * NM_SECOND)
/* A driver handles one call of a task at a time, so an unanswered request for statistics
 * or a signal would block the stop. */
#define ANSWER_TIMEOUT_NS (10 * NM_SECOND)

/* ---- responses to the worker ------------------------------------------------------- */
void supervise_fail(struct plugin *plugin, uint64_t id, int code, const char *what)
{
    struct pw_error error = { code < 0 ? code : -EIO, "",
                              nm_empty(what) ? nm_code_text(code) : what };

    plugin_send_message(plugin, PW_FAILED, id, &pw_error_schema, &error);
}

/* ---- events of a supervisor -------------------------------------------------------- */
static void proc_stop_watching_program(struct plugin_process *pr)
{
    env_timer_cancel(pr->task->plugin->all->env, &pr->overdue_timer);
    if (!pr->program_watch)
        return;
    net_watch_stop(nm_take(&pr->program_watch));
    close(pr->program_fd);
}

static void proc_stop_watching(struct plugin_process *pr)
{
    proc_stop_watching_program(pr);
    env_timer_cancel(pr->task->plugin->all->env, &pr->stop_timer);
    net_watch_stop(pr->watch);
    pr->watch = NULL;
}

static void proc_finish_command(struct plugin_process *pr, const struct control_event *ev)
{
    NM_LIST_EACH_SAFE (it, &pr->commands) {
        struct supervise_command *command =
            NM_CONTAINER(it, struct supervise_command, item);
        if (command->seq != ev->seq)
            continue;
        nm_list_del(&command->item);
        command->done(command, ev);
        free(command);
        return;
    }
}

static void proc_fail_commands(struct plugin_process *pr)
{
    struct control_event ev = { .kind = CONTROL_DONE,
                                .code = -ESRCH,
                                .error = "the supervisor has exited" };

    while (!nm_list_empty(&pr->commands)) {
        ev.seq = NM_CONTAINER(pr->commands.next, struct supervise_command, item)->seq;
        proc_finish_command(pr, &ev);
    }
    run_on_supervisor_end(pr);
}

static void proc_handle_exit(struct plugin_process *pr, const struct control_exit *exit)
{
    struct nomad_exit e = { .size = sizeof e,
                            .code = exit->code,
                            .signal = exit->signal,
                            .oom = exit->oom,
                            .error = nm_empty(exit->error) ? NULL : exit->error,
                            .interrupted = exit->interrupted };

    proc_stop_watching_program(pr);
    env_timer_cancel(pr->task->plugin->all->env, &pr->stop_timer);
    pr->exited = true;
    pr->lost = !nm_empty(exit->error);
    task_set_exit(pr->task, &e);
}

static void proc_handle_events(struct plugin_process *pr)
{
    struct control_event ev;
    int r = 0;

    while (pr->control && (r = control_next_event(pr->control, &ev)) > 0) {
        switch (ev.kind) {
        case CONTROL_EXIT:
            proc_handle_exit(pr, &ev.exit);
            break;
        case CONTROL_EXEC_EXIT:
            run_set_exit(pr, &ev);
            break;
        default:
            proc_finish_command(pr, &ev);
        }
    }
    if (r == -EPIPE) {
        proc_stop_watching(pr);
        proc_fail_commands(pr);
    }
}

static void proc_on_readable(void *arg)
{
    proc_handle_events(arg);
}

/* Reports a fault, but no exit: only the supervisor has the result and the last output,
 * and other processes of the task can still run. */
static void proc_on_exit_overdue(void *arg)
{
    struct plugin_process *pr = arg;
    struct driver_task *task = pr->task;

    proc_handle_events(pr); /* The agent itself can have been frozen. */
    if (!task->exited && !task->exit_delayed && task->ev.event)
        task->ev.event(NOMAD_EVENT_EXIT_OVERDUE, task->ev.arg);
}

static void proc_on_program_ended(void *arg)
{
    struct plugin_process *pr = arg;

    proc_stop_watching_program(pr);
    env_timer(pr->task->plugin->all->env, &pr->overdue_timer, EXIT_OVERDUE_NS,
              proc_on_exit_overdue, pr);
}

static void proc_watch(struct plugin_process *pr)
{
    struct net_loop *loop = pr->task->plugin->all->loop;

    pr->watch = net_watch(loop, control_fd(pr->control), proc_on_readable, pr);
    pr->program_fd = control_open_program(pr->control);
    if (pr->program_fd >= 0)
        pr->program_watch = net_watch(loop, pr->program_fd, proc_on_program_ended, pr);
    else if (pr->program_fd == -ESRCH)
        proc_on_program_ended(pr);
}

/* Connects to the supervisor through its directory. */
static int proc_open(struct plugin_process *pr, struct nm_error *error)
{
    char *dir;
    int r;

    if (pr->control)
        return 0;
    dir = nm_asprintf("%s/executor/%s", pr->task->plugin->all->data_dir, pr->id);
    r = control_open(dir, pr->pid, pr->started, &pr->control, error);
    free(dir);
    if (r < 0)
        return r;
    pr->pid = control_pid(pr->control);
    pr->started = control_started(pr->control);
    if (control_fd(pr->control) >= 0)
        proc_watch(pr);
    else
        proc_handle_events(pr);
    return 0;
}

struct plugin_process *proc_new(struct driver_task *task, const char *id, int64_t pid,
                                int64_t started)
{
    struct plugin_process *pr = nm_alloc(sizeof *pr);

    pr->task = task;
    pr->id = nm_strdup(id);
    pr->pid = pid;
    pr->started = started;
    nm_list_init(&pr->commands);
    nm_list_add(&task->procs, &pr->item);
    return pr;
}

/* Returns the name of the n-th process that a driver starts for a task. The name is
 * deterministic, so that a restarted agent finds a process that was started but not
 * recorded (procs_find_unrecorded). */
static char *proc_name(const struct driver_task *task, unsigned n)
{
    return nm_asprintf("%s.%u", task->m.id, n);
}

static struct plugin_process *proc_find_by_id(struct driver_task *task, const char *id)
{
    NM_LIST_EACH (it, &task->procs) {
        struct plugin_process *pr = NM_CONTAINER(it, struct plugin_process, item);
        if (nm_streq(pr->id, id))
            return pr;
    }
    return NULL;
}

static bool proc_file_exists(const struct driver_task *task, const char *id,
                             const char *file)
{
    char *path = nm_asprintf("%s/executor/%s/%s", task->plugin->all->data_dir, id, file);
    bool exists = access(path, F_OK) == 0;

    free(path);
    return exists;
}

void procs_find_unrecorded(struct driver_task *task)
{
    bool exists = true;

    for (task->procs_made = 0; exists; task->procs_made += exists) {
        char *id = proc_name(task, task->procs_made);
        bool known = proc_find_by_id(task, id);

        exists = known || proc_file_exists(task, id, ".");
        /* The file "state" is written before a process runs. If it is missing, the
         * launcher or the supervisor died before the process started. */
        if (exists && !known)
            proc_new(task, id, 0, 0)->never_ran = !proc_file_exists(task, id, "state") &&
                                                  !proc_file_exists(task, id, "exit");
        free(id);
    }
}

static void proc_free_without_control(struct plugin_process *pr)
{
    if (pr->cleaning)
        *pr->cleaning = NULL;
    proc_stop_watching(pr);
    proc_fail_commands(pr);
    nm_list_del(&pr->item);
    free(pr->id);
    free(pr);
}

void proc_free(struct plugin_process *pr)
{
    struct executor_control *control = pr->control;

    pr->control = NULL;
    proc_free_without_control(pr);
    control_close(control);
}

/* ---- exec_start -------------------------------------------------------------------- */
struct proc_start {
    struct nm_list item;      /* member of all->starts */
    struct plugin *plugin;    /* NULL: the agent is shutting down */
    struct plugin_link *link; /* worker that sent the request */
    /* looked up again by its ID, because the task may have been freed */
    struct driver_task *task;
    char *task_id, *id;
    uint64_t request;
    struct nm_buf spec; /* encoded */
    struct nm_arena *arena;
    const char *user;
    nomad_strings owned_paths;   /* paths that do not belong to `user` yet */
    const char *missing_program; /* error of a prefetch, or NULL */
};

static void proc_start_free(struct proc_start *start)
{
    nm_buf_done(&start->spec);
    nm_arena_unref(start->arena);
    nm_list_del(&start->item);
    free(start->task_id);
    free(start->id);
    free(start);
}

void supervise_drop_starts(struct plugins *all)
{
    NM_LIST_EACH_SAFE (it, &all->starts) {
        NM_CONTAINER(it, struct proc_start, item)->plugin = NULL;
        nm_list_del(it);
    }
}

static void proc_on_started(const struct launcher_answer *answer, void *arg)
{
    struct proc_start *start = arg;
    struct driver_task *task =
        start->plugin ? task_find_by_id(start->plugin, start->task_id) : NULL;
    struct plugin_process *pr = task ? proc_find_by_id(task, start->id) : NULL;
    struct nm_error error = { 0 };
    struct pw_proc proc = { .task = start->task_id, .signal = "" };
    int r = answer->code;

    if (answer->fd >= 0)
        close(answer->fd);
    if (!start->plugin) {
        proc_start_free(start);
        return;
    }
    if (pr)
        pr->starting = false;
    if (r < 0)
        nm_fail(&error, r, "%s",
                nm_empty(answer->error) ? nm_code_text(r) : answer->error);
    else if (!pr)
        r = nm_fail(&error, -ESRCH, "the task has exited");
    else
        r = proc_open(pr, &error);
    /* If the launcher has exited, it may have started the process first. Keep the record,
     * so that destroying the task checks for the process. */
    if (pr && r < 0 && answer->code < 0 && r != -EPIPE && r != -ECANCELED)
        proc_free(pr);
    if (r < 0 || !pr) {
        if (start->plugin->link == start->link)
            supervise_fail(start->plugin, start->request, r, error.what);
    } else {
        task_save_state(task); /* [T2] */
        proc.pid = pr->pid;
        proc.started = pr->started;
        if (start->plugin->link == start->link)
            plugin_send_message(start->plugin, PW_REPLY, start->request, &pw_proc_schema,
                                &proc);
    }
    proc_start_free(start);
}

static void proc_on_owner_changed(const struct launcher_answer *answer, void *arg);

/* Gives the next path to the task's user, or starts the process if none is left. */
static void proc_start_continue(struct proc_start *start)
{
    struct launcher *launcher = start->plugin->all->launcher;
    nomad_strings *paths = &start->owned_paths;

    if (paths->n)
        launcher_chown(launcher, paths->v[--paths->n], start->user, proc_on_owner_changed,
                       start);
    else
        launcher_exec(launcher, start->id, start->spec.p, start->spec.n, proc_on_started,
                      start);
}

static void proc_on_owner_changed(const struct launcher_answer *answer, void *arg)
{
    struct proc_start *start = arg;
    struct driver_task *task =
        start->plugin ? task_find_by_id(start->plugin, start->task_id) : NULL;

    if (answer->code >= 0 && task && proc_find_by_id(task, start->id))
        proc_start_continue(start);
    else
        proc_on_started(answer, start); /* reports the failure */
}

/* Default capabilities of root in a task: enough for ordinary programs. */
static const char *const root_capabilities[] = {
    "audit_write", "chown",  "dac_override",     "fowner",  "fsetid",
    "kill",        "mknod",  "net_bind_service", "setfcap", "setgid",
    "setpcap",     "setuid", "sys_chroot",
};

static void spec_set_limits(struct exec_spec *spec, const struct pw_spec *s,
                            const struct pw_task *task, struct nm_arena *arena)
{
    const struct nomad_resources *rs = task->resources;

    spec->cgroup_name = nm_arena_printf(arena, "%s.%s", task->alloc_id, task->name);
    spec->cgroup_v1 = s->cgroup_v1;
    spec->cgroup_v2 = s->cgroup_v2;
    spec->cpuset = rs->cpuset;
    /* The CPU weight is set even without NOMAD_CGROUP, because a weight is not a limit.
     */
    spec->cpu_shares = rs->cpu_mhz;
    if (!(s->flags & NOMAD_CGROUP))
        return;
    spec->pids_max = rs->pids_max;
    spec->memory_bytes = rs->memory_bytes;
    spec->memory_max_bytes = rs->memory_max_bytes;
    if (s->memory_overhead_bytes > 0)
        spec->memory_max_bytes =
            NM_MAX(rs->memory_bytes, rs->memory_max_bytes) + s->memory_overhead_bytes;
}

void plugins_hide_paths(struct plugins *plugins, const nomad_strings *paths)
{
    nomad_strings *hidden = &plugins->private_paths;

    for (uint32_t i = 0; i < paths->n; i++)
        if (!nm_is_one_of(paths->v[i], hidden->v, hidden->n))
            nm_strings_push(plugins->arena, hidden, paths->v[i]);
}

static void spec_set_chroot(struct exec_spec *spec, const struct plugins *all)
{
    spec->private_paths = all->private_paths;
    if (!nm_empty(spec->root) && !spec->chroot.n)
        spec->chroot = all->chroot_env;
}

static void spec_set_filesystem(struct exec_spec *spec, const struct pw_spec *s,
                                const struct pw_task *task, struct nm_arena *arena)
{
    nm_list mounts = { 0 };

    spec->root = s->has_root ? s->root : "";
    if (s->has_root && nm_empty(task->alloc_dir))
        spec->root = "/"; /* A prefetch has no folder yet, and starts nothing. */
    spec->chroot = s->chroot;
    for (uint32_t i = 0; i < task->mounts.n; i++)
        nm_list_push(arena, &mounts, task->mounts.v[i]);
    for (uint32_t i = 0; i < s->mounts.n; i++)
        nm_list_push(arena, &mounts, s->mounts.v[i]);
    spec->mounts = (nomad_blocks){ mounts.n, mounts.v };
    spec->devices = (nomad_blocks){ task->devices.n, task->devices.v };
    spec->netns = s->has_netns ? s->netns : task->network->netns;
    spec->deny_metadata = task->network->deny_metadata && !nm_empty(spec->root);
    if (spec->deny_metadata && nm_empty(spec->netns))
        spec->ports_group = held_ports_name_group(task->node_id, task->ns, arena);
    spec->hostname = nm_empty(spec->root) ? "" : task->network->hostname;
    spec->capabilities = s->capabilities;
    spec->keep_capabilities = !s->has_capabilities && nm_empty(spec->root);
    if (!s->has_capabilities && !nm_empty(spec->root)) {
        spec->capabilities = (nomad_strings){ 0 };
        for (size_t i = 0; i < NM_COUNT(root_capabilities); i++)
            nm_strings_push(arena, &spec->capabilities, root_capabilities[i]);
    }
}

/* Sets the directories in which a command is searched: those of the task, then the
 * agent's PATH. */
static void spec_set_search_path(struct exec_spec *spec, const struct plugins *all,
                                 const struct pw_task *task, struct nm_arena *arena)
{
    bool root = !nm_empty(spec->root);

    nm_strings_push(arena, &spec->search, root ? "/local" : task->local_dir);
    nm_strings_push(arena, &spec->search, root ? "/" : task->task_dir);
    spec->path = nm_s(getenv("PATH"));
    if (nm_has_prefix(task->alloc_dir, all->alloc_dir))
        spec->own_dir = task->alloc_dir + strlen(all->alloc_dir) + 1;
}

/* Sets the limit of core dumps with which the agent was started, then the driver's
 * limits, which override it. The task cannot inherit this limit: a set-user-ID launcher
 * resets it for all its child processes. */
static void spec_set_rlimits(struct exec_spec *spec, const nomad_map *of_driver,
                             struct nm_arena *arena)
{
    struct rlimit core = nm_guard_get_core_limit();
    nomad_map *limits = &spec->rlimits;

    limits->n = of_driver->n + 1;
    limits->k = NM_GET_N(arena, limits->n, const char *);
    limits->v = NM_GET_N(arena, limits->n, const char *);
    limits->k[0] = "core";
    limits->v[0] = nm_arena_printf(arena, "%lld:%lld", (long long)core.rlim_cur,
                                   (long long)core.rlim_max); /* -1 means unlimited */
    for (uint32_t i = 0; i < of_driver->n; i++) {
        limits->k[i + 1] = of_driver->k[i];
        limits->v[i + 1] = of_driver->v[i];
    }
}

static void proc_on_checked(const struct launcher_answer *answer, void *arg)
{
    struct proc_start *start = arg;
    struct pw_proc none = { .task = start->task_id, .signal = "" };
    bool is_awaited = start->plugin && start->plugin->link == start->link;

    /* Other errors can be temporary, so only the start reports them. */
    if (is_awaited && (answer->code == -EACCES || answer->code == -E2BIG))
        supervise_fail(start->plugin, start->request, -EINVAL, answer->error);
    else if (is_awaited && start->missing_program)
        supervise_fail(start->plugin, start->request, -ENOENT, start->missing_program);
    else if (is_awaited)
        plugin_send_message(start->plugin, PW_REPLY, start->request, &pw_proc_schema,
                            &none);
    proc_start_free(start);
}

/* Lets the launcher check the known parts of a process during the call `prefetch`. */
static void proc_start_check(struct proc_start *start, const struct driver_task *task,
                             struct exec_spec *spec)
{
    struct nm_error error = { 0 };
    uint32_t count = 0;

    if (program_predict_search(task, spec, &error) < 0)
        start->missing_program = nm_arena_str(start->arena, error.what);
    for (uint32_t i = 0; i < spec->mounts.n; i++)
        if (!nm_empty(((const struct nomad_mount *)spec->mounts.v[i])->host_path))
            spec->mounts.v[count++] = spec->mounts.v[i];
    spec->mounts.n = count;
    /* The default user of the launcher can run every program. */
    if (nm_streq(spec->user, UNKNOWN_VALUE) ||
        (nm_empty(spec->root) && nm_streq(spec->command, UNKNOWN_VALUE)))
        spec->user = "";
    exec_spec_encode(spec, &start->spec);
    launcher_check_exec(start->plugin->all->launcher, start->spec.p, start->spec.n,
                        proc_on_checked, start);
}

static void request_start_process(struct plugin *plugin, uint64_t id,
                                  struct driver_task *task, const struct pw_spec *spec,
                                  struct nm_arena *arena)
{
    const char *alloc_dir = plugin->all->alloc_dir, *logs = task->m.log_dir;
    struct exec_spec exec_spec = { 0 };
    struct proc_start *st = nm_alloc(sizeof *st);

    exec_spec.command = spec->command;
    exec_spec.args = spec->args;
    exec_spec.env = spec->env;
    exec_spec.flags = spec->flags;
    if (plugin_driver_isolation(plugin) == NOMAD_FS_CHROOT)
        exec_spec.flags |= EXEC_OWN_FILES_ON_TOP;
    if (task->has_read_only_proc)
        exec_spec.flags |= EXEC_READ_ONLY_PROC;
    exec_spec.oom_score_adj = spec->oom_score_adj;
    exec_spec.user = spec->has_user ? spec->user : task->m.user;
    exec_spec.cwd = spec->has_cwd                             ? spec->cwd
                    : spec->has_root && !nm_empty(spec->root) ? "/"
                                                              : task->m.task_dir;
    exec_spec.stop_signal = task->m.kill_signal;
    spec_set_limits(&exec_spec, spec, &task->m, arena);
    spec_set_rlimits(&exec_spec, &spec->rlimits, arena);
    spec_set_filesystem(&exec_spec, spec, &task->m, arena);
    /* If a driver with isolation starts a plain process, that process is only a helper.
     */
    if (plugin_driver_isolation(plugin) != NOMAD_FS_NONE && nm_empty(exec_spec.root) &&
        !spec->flags)
        exec_spec.mounts = exec_spec.devices = (nomad_blocks){ 0 };
    spec_set_chroot(&exec_spec, plugin->all);
    spec_set_search_path(&exec_spec, plugin->all, &task->m, arena);
    if (!task->m.log_disabled && nm_has_prefix(logs, alloc_dir)) {
        exec_spec.log_dir = logs + strlen(alloc_dir) + 1;
        exec_spec.log_name = task->m.name;
        exec_spec.log_files_max = task->m.log_files_max;
        exec_spec.log_file_bytes = task->m.log_file_bytes;
    }
    *st = (struct proc_start){ .plugin = plugin,
                               .link = plugin->link,
                               .task_id = nm_strdup(task->m.id),
                               .request = id };
    st->arena = nm_arena_new();
    nm_list_add(&plugin->all->starts, &st->item);
    if (nm_empty(task->m.alloc_dir)) {
        proc_start_check(st, task, &exec_spec);
        return;
    }
    exec_spec_encode(&exec_spec, &st->spec);
    st->user = nm_arena_str(st->arena, nm_s(exec_spec.user));
    for (uint32_t i = 0; *st->user && i < spec->owned_paths.n; i++)
        nm_strings_push(st->arena, &st->owned_paths,
                        nm_arena_printf(st->arena, "%s/%s", task->m.alloc_id,
                                        spec->owned_paths.v[i]));
    st->id = proc_name(task, task->procs_made++);
    proc_new(task, st->id, 0, 0)->starting = true;
    proc_start_continue(st);
}

/* ---- the other requests ------------------------------------------------------------ */
/* Returns the task's process with this pid and start time. `pid` is 0 if the driver was
 * killed during a start; the function then returns the process that this start created,
 * if there is one. */
static struct plugin_process *task_find_proc(struct driver_task *task, int64_t pid,
                                             int64_t started)
{
    NM_LIST_EACH (it, &task->procs) {
        struct plugin_process *pr = NM_CONTAINER(it, struct plugin_process, item);
        if (!pr->starting && !pr->never_ran &&
            (!pid || (pr->pid == pid && pr->started == started)))
            return pr;
    }
    return NULL;
}

static bool task_has_starting_proc(const struct driver_task *task)
{
    NM_LIST_EACH (it, &task->procs)
        if (NM_CONTAINER(it, struct plugin_process, item)->starting)
            return true;
    return false;
}

struct worker_request {
    struct supervise_command c;
    struct plugin *plugin;
    struct plugin_link *link;
    uint64_t request;
    struct plugin_process *process;
    struct nm_timer timeout;
};

static void worker_request_on_timeout(void *arg)
{
    const struct worker_request *request = arg;
    struct control_event event = { .kind = CONTROL_DONE,
                                   .seq = request->c.seq,
                                   .code = -ETIMEDOUT,
                                   .error = "the supervisor does not respond, but can "
                                            "still carry out the request" };

    proc_finish_command(request->process, &event);
}

static void worker_request_on_done(struct supervise_command *command,
                                   const struct control_event *ev)
{
    struct worker_request *request = NM_CONTAINER(command, struct worker_request, c);

    env_timer_cancel(request->plugin->all->env, &request->timeout);
    if (request->plugin->link != request->link)
        return; /* the worker that sent the request has been replaced */
    if (ev->code < 0)
        supervise_fail(request->plugin, request->request, ev->code, ev->error);
    else
        plugin_send_message(request->plugin, PW_REPLY, request->request, NULL, NULL);
}

static void worker_request_on_stats(struct supervise_command *command,
                                    const struct control_event *ev)
{
    struct worker_request *request = NM_CONTAINER(command, struct worker_request, c);
    struct pw_stats stats;

    env_timer_cancel(request->plugin->all->env, &request->timeout);
    if (ev->code < 0 || ev->kind != CONTROL_STATS) {
        worker_request_on_done(command, ev);
    } else if (request->plugin->link == request->link) {
        pw_stats_pack(&stats, &ev->stats);
        plugin_send_message(request->plugin, PW_REPLY, request->request, &pw_stats_schema,
                            &stats);
    }
}

static void supervisor_on_killed(const struct launcher_answer *answer, void *arg)
{
    (void)arg;
    if (answer->fd >= 0)
        close(answer->fd);
}

/* Kills the supervisor and its task. The closed connection then reports the exit. */
static void proc_on_stop_overdue(void *arg)
{
    struct plugin_process *pr = arg;
    const struct plugins *plugins = pr->task->plugin->all;

    proc_handle_events(pr);
    if (pr->exited)
        return;
    log_warn("plugin", "a supervisor does not stop its task, and is killed", "supervisor",
             pr->id, NULL);
    env_timer(plugins->env, &pr->stop_timer, STOP_OVERDUE_NS, proc_on_stop_overdue, pr);
    if (launcher_is_ready(plugins->launcher))
        launcher_clean(plugins->launcher, pr->id, supervisor_on_killed, NULL);
}

/* A later stop can shorten the deadline, but not extend it. */
static void proc_set_stop_deadline(struct plugin_process *pr, int64_t timeout_ns)
{
    struct nm_env *env = pr->task->plugin->all->env;
    int64_t wait_ns = NM_MIN(NM_MAX(timeout_ns, 0), 366 * 24 * NM_HOUR) + STOP_OVERDUE_NS;

    if (pr->stop_timer.armed && pr->stop_deadline_ns <= env_mono(env) + wait_ns)
        return;
    pr->stop_deadline_ns = env_mono(env) + wait_ns;
    env_timer(env, &pr->stop_timer, wait_ns, proc_on_stop_overdue, pr);
}

static void request_send_command(struct plugin *plugin, const struct pw_header *header,
                                 struct plugin_process *pr, const struct pw_proc *proc)
{
    int signum = nm_empty(proc->signal) ? 0 : exec_signal_number(proc->signal);
    struct worker_request *request;
    int64_t seq;

    if (signum < 0 || (header->type == PW_X_SIGNAL && !signum)) {
        char what[128];
        snprintf(what, sizeof what, "'%s' is not a signal", proc->signal);
        supervise_fail(plugin, header->id, -EINVAL, what);
        return;
    }
    if (header->type == PW_X_STOP && pr->exited) {
        plugin_send_message(plugin, PW_REPLY, header->id, NULL, NULL);
        return;
    }
    if (header->type == PW_X_STOP)
        proc_set_stop_deadline(pr, proc->timeout.ns);
    seq = header->type == PW_X_STOP ? control_stop(pr->control, signum, proc->timeout.ns)
          : header->type == PW_X_SIGNAL ? control_signal(pr->control, signum)
                                        : control_stats(pr->control);
    if (seq < 0) {
        supervise_fail(plugin, header->id, (int)seq,
                       seq == -EPIPE ? "the process has exited" : "");
        return;
    }
    request = nm_alloc(sizeof *request);
    *request = (struct worker_request){ .c = { .seq = (uint32_t)seq },
                                        .plugin = plugin,
                                        .link = plugin->link,
                                        .request = header->id,
                                        .process = pr };
    if (header->type != PW_X_STOP)
        env_timer(plugin->all->env, &request->timeout, ANSWER_TIMEOUT_NS,
                  worker_request_on_timeout, request);
    request->c.done =
        header->type == PW_X_STATS ? worker_request_on_stats : worker_request_on_done;
    nm_list_add(&pr->commands, &request->c.item);
}

static void request_handle_proc(struct plugin *plugin, const struct pw_header *header,
                                struct driver_task *task, const struct pw_proc *proc)
{
    struct plugin_process *pr = task_find_proc(task, proc->pid, proc->started);
    struct nm_error error = { 0 };
    char what[160];

    if (!pr && !proc->pid && task_has_starting_proc(task)) {
        supervise_fail(plugin, header->id, -EAGAIN, "the process is still starting");
    } else if (!pr && !proc->pid) {
        supervise_fail(plugin, header->id, -ENOENT,
                       "no process was started for this task");
    } else if (!pr) {
        snprintf(what, sizeof what, "process %lld does not belong to this task",
                 (long long)proc->pid);
        supervise_fail(plugin, header->id, -ESRCH, what);
    } else if (proc_open(pr, &error) < 0) {
        supervise_fail(plugin, header->id, error.code, error.what);
    } else if (header->type == PW_X_ATTACH) {
        plugin_send_message(plugin, PW_REPLY, header->id, NULL, NULL);
    } else {
        request_send_command(plugin, header, pr, proc);
    }
}

static void request_dispatch(struct plugin *plugin, const struct pw_header *header,
                             const uint8_t *body, struct nm_arena *arena,
                             struct nm_error *error)
{
    struct driver_task *driver_task;
    struct pw_spec *spec;
    struct pw_proc *proc;
    struct pw_run *run;
    const char *task;
    int r;

    if (header->type == PW_X_START)
        r = PW_DECODE(pw_spec, body, header->length, arena, &spec, error);
    else if (header->type == PW_X_RUN)
        r = PW_DECODE(pw_run, body, header->length, arena, &run, error);
    else
        r = PW_DECODE(pw_proc, body, header->length, arena, &proc, error);
    if (r < 0)
        return;
    task = header->type == PW_X_START ? spec->task
           : header->type == PW_X_RUN ? run->task
                                      : proc->task;
    driver_task = task_find_by_id(plugin, task);
    if (!driver_task) {
        nm_fail(error, -ESRCH, "the task has exited");
    } else if (header->type == PW_X_START) {
        request_start_process(plugin, header->id, driver_task, spec, arena);
    } else if (header->type == PW_X_RUN) {
        struct plugin_process *pr = task_find_proc(driver_task, run->pid, run->started);
        if (!pr)
            nm_fail(error, -ESRCH, "process %lld does not belong to this task",
                    (long long)run->pid);
        else if (proc_open(pr, error) == 0)
            run_start(plugin, header->id, pr, run);
    } else {
        request_handle_proc(plugin, header, driver_task, proc);
    }
}

void supervise_request(struct plugin *plugin, const struct pw_header *header,
                       const uint8_t *body)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_error error = { 0 };

    request_dispatch(plugin, header, body, arena, &error);
    if (error.code)
        supervise_fail(plugin, header->id, error.code, error.what);
    nm_arena_unref(arena);
}

void command_add(struct plugin_process *pr, struct supervise_command *command)
{
    nm_list_add(&pr->commands, &command->item);
}

/* ---- queries that bypass the driver ------------------------------------------------ */
struct proc_query {
    struct supervise_command c;
    proc_answer *done; /* NULL: the result is ignored */
    void *arg;
};

static void proc_query_on_done(struct supervise_command *command,
                               const struct control_event *ev)
{
    struct proc_query *query = NM_CONTAINER(command, struct proc_query, c);
    struct nm_error error = { 0 };

    if (!query->done)
        return;
    if (ev->code < 0)
        nm_fail(&error, ev->code, "%s",
                nm_empty(ev->error) ? nm_code_text(ev->code) : ev->error);
    query->done(error.code ? &error : NULL, ev->kind == CONTROL_STATS ? &ev->stats : NULL,
                query->arg);
}

/* Returns the process of a task that runs under a supervisor, or NULL. */
static struct plugin_process *task_find_live_proc(struct driver_task *task)
{
    NM_LIST_EACH (it, &task->procs) {
        struct plugin_process *pr = NM_CONTAINER(it, struct plugin_process, item);

        if (pr->control && !pr->exited && !pr->starting)
            return pr;
    }
    return NULL;
}

struct proc_query *proc_query_start(struct driver_task *task, int signum,
                                    proc_answer *done, void *arg)
{
    struct plugin_process *pr = task_find_live_proc(task);
    int64_t seq = !pr      ? -ESRCH
                  : signum ? control_signal(pr->control, signum)
                           : control_stats(pr->control);
    struct proc_query *query;

    if (seq < 0)
        return NULL;
    query = nm_alloc(sizeof *query);
    *query =
        (struct proc_query){ .c = { .seq = (uint32_t)seq, .done = proc_query_on_done },
                             .done = done,
                             .arg = arg };
    command_add(pr, &query->c);
    return query;
}

void proc_query_drop(struct proc_query *query)
{
    query->done = NULL;
}

/* ---- destroy ----------------------------------------------------------------------- */
/* Interval for polling whether supervisors have exited. An earlier agent may have started
 * them, and then this process is not notified of their exit. */
#define EXIT_POLL_NS (50 * NM_MILLISECOND)
/* A supervisor that does not terminate its task is killed after this many checks (one
 * minute). */
#define EXIT_POLLS_MAX 1200

static void proc_on_cleaned(const struct launcher_answer *answer, void *arg)
{
    struct plugin_process **cleaning = arg, *pr = *cleaning;

    if (answer->fd >= 0)
        close(answer->fd);
    if (pr) {
        pr->cleaning = NULL;
        /* after -EPIPE, the next launcher removes the files */
        pr->cleaned = answer->code != -EPIPE;
        if (answer->code < 0 && pr->cleaned)
            log_warn("plugin", "cannot remove the files of a supervisor", "supervisor",
                     pr->id, "reason", answer->error, NULL);
    }
    free(cleaning);
}

/* Asks the launcher to remove everything that is left of the process, because the
 * supervisor died or does not respond. */
static void proc_clean_by_launcher(struct plugin_process *pr)
{
    proc_stop_watching(pr);
    control_close(nm_take(&pr->control));
    pr->cleaning = nm_alloc(sizeof *pr->cleaning);
    *pr->cleaning = pr;
    launcher_clean(pr->task->plugin->all->launcher, pr->id, proc_on_cleaned,
                   pr->cleaning);
}

/* A worker thread removes the folder of a supervisor, because the disk can be slow. */
struct folder_removal {
    struct nm_work work;
    struct plugin_process *process; /* NULL after it was freed */
    struct executor_control *control;
    char *folder;
    int result;
};

static void task_end_procs(void *arg);

static void folder_removal_run(void *arg)
{
    struct folder_removal *removal = arg;

    removal->result = control_forget(removal->folder, removal->control);
}

static void folder_removal_on_done(void *arg)
{
    struct folder_removal *removal = arg;
    struct plugin_process *process = removal->process;

    if (removal->result < 0)
        log_warn("plugin", "cannot remove the folder of a supervisor", "folder",
                 removal->folder, "reason", nm_code_text(removal->result), NULL);
    if (process) {
        struct driver_task *task = process->task;

        process->cleaning = NULL;
        process->cleaned = true;
        env_timer(task->plugin->all->env, &task->ending, 0, task_end_procs, task);
    }
    free(removal->folder);
    free(removal);
}

static void proc_remove_folder(struct plugin_process *process)
{
    const struct plugins *plugins = process->task->plugin->all;
    struct folder_removal *removal = nm_alloc(sizeof *removal);

    proc_stop_watching(process);
    *removal = (struct folder_removal){
        .work = { .run = folder_removal_run,
                  .done = folder_removal_on_done,
                  .arg = removal },
        .process = process,
        .control = nm_take(&process->control),
        .folder = nm_asprintf("%s/executor/%s", plugins->data_dir, process->id),
    };
    process->cleaning = &removal->process;
    plugins->env->work(plugins->env, &removal->work);
}

/* Terminates a process if it runs. Returns true if nothing is left of it. */
static bool proc_end(struct plugin_process *pr)
{
    struct nm_error error = { 0 };
    int r;

    if (pr->starting || pr->cleaning || pr->cleaned ||
        !launcher_is_ready(pr->task->plugin->all->launcher))
        return pr->cleaned;
    pr->lost |= pr->never_ran;
    r = pr->lost ? 0 : proc_open(pr, &error);
    if (r == 0 && pr->control)
        proc_handle_events(pr);
    if (pr->control && !pr->exited && pr->checks++ < EXIT_POLLS_MAX) {
        if (pr->checks == 1)
            control_stop(pr->control, SIGKILL, 0);
        return false;
    }
    if (pr->lost || (r < 0 && r != -ENOENT) || (pr->control && !pr->exited)) {
        pr->lost = true;
        proc_clean_by_launcher(pr);
        return false;
    }
    proc_remove_folder(pr);
    return false;
}

static void task_end_procs(void *arg)
{
    struct driver_task *task = arg;

    NM_LIST_EACH_SAFE (it, &task->procs) {
        struct plugin_process *pr = NM_CONTAINER(it, struct plugin_process, item);
        if (proc_end(pr))
            proc_free(pr);
    }
    if (nm_list_empty(&task->procs))
        task->procs_gone(task->destroying);
    else
        env_timer(task->plugin->all->env, &task->ending, EXIT_POLL_NS, task_end_procs,
                  task);
}

void procs_destroy(struct driver_task *task, void (*fn)(void *arg))
{
    task->procs_gone = fn;
    env_timer(task->plugin->all->env, &task->ending, 0, task_end_procs, task);
}
