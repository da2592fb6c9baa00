/* SPDX-License-Identifier: Apache-2.0 */
/* Starts, stops and tracks the supervised processes of tasks: the agent's side of the
 * exec_* services that drivers call.
 *
 * For exec_start, the launcher starts a supervisor (nomad-executor). From then on the
 * agent is connected to the supervisor's socket (executor/control.h), so it sees an exit
 * even while the plugin's worker is being replaced. */
#include <signal.h>

#include "base/crypto/guard.h"
#include "base/logging/log.h"
#include "base/text/strings.h"
#include "executor/executor.h"
#include "plugin/internal.h"
#include "plugin/supervise.h"

/* ---- responses to the worker ------------------------------------------------------- */
void supervise_fail(struct plugin *p, uint64_t id, int code, const char *what)
{
    struct pw_error m = { code < 0 ? code : -EIO, "",
                          nm_empty(what) ? nm_code_text(code) : what };

    plugin_send_message(p, PW_FAILED, id, &pw_error_schema, &m);
}

/* ---- events of a supervisor -------------------------------------------------------- */
static void proc_stop_watching(struct proc *pr)
{
    net_watch_stop(pr->watch);
    pr->watch = NULL;
}

static void proc_finish_command(struct proc *pr, const struct control_event *ev)
{
    NM_LIST_EACH_SAFE(it, &pr->commands)
    {
        struct command *c = NM_CONTAINER(it, struct command, item);
        if (c->seq != ev->seq)
            continue;
        nm_list_del(&c->item);
        c->done(c, ev);
        free(c);
        return;
    }
}

static void proc_fail_commands(struct proc *pr)
{
    struct control_event ev = { .kind = CONTROL_DONE,
                                .code = -ESRCH,
                                .error = "the supervisor has exited" };

    while (!nm_list_empty(&pr->commands)) {
        ev.seq = NM_CONTAINER(pr->commands.next, struct command, item)->seq;
        proc_finish_command(pr, &ev);
    }
    run_on_supervisor_end(pr);
}

static void proc_handle_exit(struct proc *pr, const struct control_exit *x)
{
    struct nomad_exit e = { .size = sizeof e,
                            .code = x->code,
                            .signal = x->signal,
                            .oom = x->oom,
                            .error = nm_empty(x->error) ? NULL : x->error,
                            .interrupted = x->interrupted };

    pr->exited = true;
    pr->lost = !nm_empty(x->error);
    task_set_exit(pr->t, &e);
}

static void proc_handle_events(struct proc *pr)
{
    struct control_event ev;
    int r = 0;

    while (pr->c && (r = control_next_event(pr->c, &ev)) > 0) {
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

/* Connects to the supervisor through its directory. */
static int proc_open(struct proc *pr, struct nm_error *e)
{
    char *dir;
    int r;

    if (pr->c)
        return 0;
    dir = nm_asprintf("%s/executor/%s", pr->t->p->all->data_dir, pr->id);
    r = control_open(dir, pr->pid, pr->started, &pr->c, e);
    free(dir);
    if (r < 0)
        return r;
    pr->pid = control_pid(pr->c);
    pr->started = control_started(pr->c);
    if (control_fd(pr->c) >= 0)
        pr->watch =
            net_watch(pr->t->p->all->loop, control_fd(pr->c), proc_on_readable, pr);
    else
        proc_handle_events(pr);
    return 0;
}

struct proc *proc_new(struct driver_task *t, const char *id, int64_t pid, int64_t started)
{
    struct proc *pr = nm_alloc(sizeof *pr);

    pr->t = t;
    pr->id = nm_strdup(id);
    pr->pid = pid;
    pr->started = started;
    nm_list_init(&pr->commands);
    nm_list_add(&t->procs, &pr->item);
    return pr;
}

/* Returns the name of the n-th process that a driver starts for a task. The name is
 * deterministic, so that a restarted agent finds a process that was started but not
 * recorded (procs_find_unrecorded). */
static char *proc_name(const struct driver_task *t, unsigned n)
{
    return nm_asprintf("%s.%u", t->m.id, n);
}

static struct proc *proc_find_by_id(struct driver_task *t, const char *id)
{
    NM_LIST_EACH(it, &t->procs)
    {
        struct proc *pr = NM_CONTAINER(it, struct proc, item);
        if (nm_streq(pr->id, id))
            return pr;
    }
    return NULL;
}

static bool proc_file_exists(const struct driver_task *t, const char *id,
                             const char *file)
{
    char *path = nm_asprintf("%s/executor/%s/%s", t->p->all->data_dir, id, file);
    bool exists = access(path, F_OK) == 0;

    free(path);
    return exists;
}

void procs_find_unrecorded(struct driver_task *t)
{
    bool exists = true;

    for (t->procs_made = 0; exists; t->procs_made += exists) {
        char *id = proc_name(t, t->procs_made);
        bool known = proc_find_by_id(t, id);

        exists = known || proc_file_exists(t, id, ".");
        /* The file "state" is written before a process runs. If it is missing, the
         * launcher or the supervisor died before the process started. */
        if (exists && !known)
            proc_new(t, id, 0, 0)->never_ran =
                !proc_file_exists(t, id, "state") && !proc_file_exists(t, id, "exit");
        free(id);
    }
}

static void proc_free_without_control(struct proc *pr)
{
    if (pr->cleaning)
        *pr->cleaning = NULL;
    proc_stop_watching(pr);
    proc_fail_commands(pr);
    nm_list_del(&pr->item);
    free(pr->id);
    free(pr);
}

void proc_free(struct proc *pr)
{
    struct control *c = pr->c;

    pr->c = NULL;
    proc_free_without_control(pr);
    control_close(c);
}

/* ---- exec_start -------------------------------------------------------------------- */
struct proc_start {
    struct nm_list item; /* member of all->starts */
    struct plugin *p;    /* NULL: the agent is shutting down */
    struct link *link;   /* worker that sent the request */
    /* looked up again by its ID, because the task may have been freed */
    struct driver_task *t;
    char *task_id, *id;
    uint64_t request;
    struct nm_buf spec; /* encoded */
    struct nm_arena *arena;
    const char *user;
    nomad_strings owned_paths; /* paths that do not belong to `user` yet */
};

static void proc_start_free(struct proc_start *s)
{
    nm_buf_done(&s->spec);
    nm_arena_unref(s->arena);
    nm_list_del(&s->item);
    free(s->task_id);
    free(s->id);
    free(s);
}

void supervise_drop_starts(struct plugins *all)
{
    NM_LIST_EACH_SAFE(it, &all->starts)
    {
        NM_CONTAINER(it, struct proc_start, item)->p = NULL;
        nm_list_del(it);
    }
}

static void proc_on_started(const struct launcher_answer *a, void *arg)
{
    struct proc_start *s = arg;
    struct driver_task *t = s->p ? task_find_by_id(s->p, s->task_id) : NULL;
    struct proc *pr = t ? proc_find_by_id(t, s->id) : NULL;
    struct nm_error e = { 0 };
    struct pw_proc m = { .task = s->task_id, .signal = "" };
    int r = a->code;

    if (a->fd >= 0)
        close(a->fd);
    if (!s->p) {
        proc_start_free(s);
        return;
    }
    if (pr)
        pr->starting = false;
    if (r < 0)
        nm_fail(&e, r, "%s", nm_empty(a->error) ? nm_code_text(r) : a->error);
    else if (!pr)
        r = nm_fail(&e, -ESRCH, "the task has exited");
    else
        r = proc_open(pr, &e);
    /* If the launcher has exited, it may have started the process first. Keep the record,
     * so that destroying the task checks for the process. */
    if (pr && r < 0 && a->code < 0 && r != -EPIPE && r != -ECANCELED)
        proc_free(pr);
    if (r < 0 || !pr) {
        if (s->p->link == s->link)
            supervise_fail(s->p, s->request, r, e.what);
    } else {
        task_save_state(t); /* [T2] */
        m.pid = pr->pid;
        m.started = pr->started;
        if (s->p->link == s->link)
            plugin_send_message(s->p, PW_REPLY, s->request, &pw_proc_schema, &m);
    }
    proc_start_free(s);
}

static void proc_on_owner_changed(const struct launcher_answer *answer, void *arg);

/* Gives the next path to the task's user, or starts the process if none is left. */
static void proc_start_continue(struct proc_start *start)
{
    struct launcher *launcher = start->p->all->launcher;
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
        start->p ? task_find_by_id(start->p, start->task_id) : NULL;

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

static void spec_set_limits(struct exec_spec *x, const struct pw_spec *s,
                            const struct pw_task *t, struct nm_arena *a)
{
    const struct nomad_resources *rs = t->resources;

    x->cgroup_name = nm_arena_printf(a, "%s.%s", t->alloc_id, t->name);
    x->cgroup_v1 = s->cgroup_v1;
    x->cgroup_v2 = s->cgroup_v2;
    x->cpuset = rs->cpuset;
    /* The CPU weight is set even without NOMAD_CGROUP, because a weight is not a limit.
     */
    x->cpu_shares = rs->cpu_mhz;
    if (!(s->flags & NOMAD_CGROUP))
        return;
    x->pids_max = rs->pids_max;
    x->memory_bytes = rs->memory_bytes;
    x->memory_max_bytes = rs->memory_max_bytes;
    if (s->memory_overhead_bytes > 0)
        x->memory_max_bytes =
            NM_MAX(rs->memory_bytes, rs->memory_max_bytes) + s->memory_overhead_bytes;
}

void plugins_hide_paths(struct plugins *p, const nomad_strings *paths)
{
    nomad_strings *hidden = &p->private_paths;

    for (uint32_t i = 0; i < paths->n; i++)
        if (!nm_is_one_of(paths->v[i], hidden->v, hidden->n))
            nm_strings_push(p->arena, hidden, paths->v[i]);
}

static void spec_set_chroot(struct exec_spec *x, const struct plugins *all)
{
    x->private_paths = all->private_paths;
    if (!nm_empty(x->root) && !x->chroot.n)
        x->chroot = all->chroot_env;
}

static void spec_set_filesystem(struct exec_spec *x, const struct pw_spec *s,
                                const struct pw_task *t, struct nm_arena *a)
{
    nm_list mounts = { 0 };

    x->root = s->has_root ? s->root : "";
    x->chroot = s->chroot;
    for (uint32_t i = 0; i < t->mounts.n; i++)
        nm_list_push(a, &mounts, t->mounts.v[i]);
    for (uint32_t i = 0; i < s->mounts.n; i++)
        nm_list_push(a, &mounts, s->mounts.v[i]);
    x->mounts = (nomad_blocks){ mounts.n, mounts.v };
    x->devices = (nomad_blocks){ t->devices.n, t->devices.v };
    x->netns = s->has_netns ? s->netns : t->network->netns;
    x->deny_metadata = t->network->deny_metadata && !nm_empty(x->root);
    x->hostname = nm_empty(x->root) ? "" : t->network->hostname;
    x->capabilities = s->capabilities;
    x->keep_capabilities = !s->has_capabilities && nm_empty(x->root);
    if (!s->has_capabilities && !nm_empty(x->root)) {
        x->capabilities = (nomad_strings){ 0 };
        for (size_t i = 0; i < NM_COUNT(root_capabilities); i++)
            nm_strings_push(a, &x->capabilities, root_capabilities[i]);
    }
}

/* Sets the directories in which a command is searched: those of the task, then the
 * agent's PATH. */
static void spec_set_search_path(struct exec_spec *x, const struct plugins *all,
                                 const struct pw_task *t, struct nm_arena *a)
{
    bool root = !nm_empty(x->root);

    nm_strings_push(a, &x->search, root ? "/local" : t->local_dir);
    nm_strings_push(a, &x->search, root ? "/" : t->task_dir);
    x->path = nm_s(getenv("PATH"));
    if (nm_has_prefix(t->alloc_dir, all->alloc_dir))
        x->own_dir = t->alloc_dir + strlen(all->alloc_dir) + 1;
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

static void request_start_process(struct plugin *p, uint64_t id, struct driver_task *t,
                                  const struct pw_spec *s, struct nm_arena *a)
{
    const char *alloc_dir = p->all->alloc_dir, *logs = t->m.log_dir;
    struct exec_spec x = { 0 };
    struct proc_start *st = nm_alloc(sizeof *st);

    x.command = s->command;
    x.args = s->args;
    x.env = s->env;
    x.flags = s->flags;
    if (plugin_driver_isolation(p) == NOMAD_FS_CHROOT)
        x.flags |= EXEC_OWN_FILES_ON_TOP;
    x.oom_score_adj = s->oom_score_adj;
    x.user = s->has_user ? s->user : t->m.user;
    x.cwd = s->has_cwd ? s->cwd : s->has_root && !nm_empty(s->root) ? "/" : t->m.task_dir;
    x.stop_signal = t->m.kill_signal;
    spec_set_limits(&x, s, &t->m, a);
    spec_set_rlimits(&x, &s->rlimits, a);
    spec_set_filesystem(&x, s, &t->m, a);
    /* If a driver with isolation starts a plain process, that process is only a helper.
     */
    if (plugin_driver_isolation(p) != NOMAD_FS_NONE && nm_empty(x.root) && !s->flags)
        x.mounts = x.devices = (nomad_blocks){ 0 };
    spec_set_chroot(&x, p->all);
    spec_set_search_path(&x, p->all, &t->m, a);
    if (!t->m.log_disabled && nm_has_prefix(logs, alloc_dir)) {
        x.log_dir = logs + strlen(alloc_dir) + 1;
        x.log_name = t->m.name;
        x.log_files_max = t->m.log_files_max;
        x.log_file_bytes = t->m.log_file_bytes;
    }
    *st = (struct proc_start){
        .p = p, .link = p->link, .task_id = nm_strdup(t->m.id), .request = id
    };
    exec_spec_encode(&x, &st->spec);
    st->arena = nm_arena_new();
    st->user = nm_arena_str(st->arena, nm_s(x.user));
    for (uint32_t i = 0; *st->user && i < s->owned_paths.n; i++)
        nm_strings_push(
            st->arena, &st->owned_paths,
            nm_arena_printf(st->arena, "%s/%s", t->m.alloc_id, s->owned_paths.v[i]));
    st->id = proc_name(t, t->procs_made++);
    proc_new(t, st->id, 0, 0)->starting = true;
    nm_list_add(&p->all->starts, &st->item);
    proc_start_continue(st);
}

/* ---- the other requests ------------------------------------------------------------ */
/* Returns the task's process with this pid and start time. `pid` is 0 if the driver was
 * killed during a start; the function then returns the process that this start created,
 * if there is one. */
static struct proc *task_find_proc(struct driver_task *t, int64_t pid, int64_t started)
{
    NM_LIST_EACH(it, &t->procs)
    {
        struct proc *pr = NM_CONTAINER(it, struct proc, item);
        if (!pr->starting && !pr->never_ran &&
            (!pid || (pr->pid == pid && pr->started == started)))
            return pr;
    }
    return NULL;
}

static bool task_has_starting_proc(const struct driver_task *t)
{
    NM_LIST_EACH(it, &t->procs)
    if (NM_CONTAINER(it, struct proc, item)->starting)
        return true;
    return false;
}

struct worker_request {
    struct command c;
    struct plugin *p;
    struct link *link;
    uint64_t request;
};

static void worker_request_on_done(struct command *c, const struct control_event *ev)
{
    struct worker_request *w = NM_CONTAINER(c, struct worker_request, c);

    if (w->p->link != w->link)
        return; /* the worker that sent the request has been replaced */
    if (ev->code < 0)
        supervise_fail(w->p, w->request, ev->code, ev->error);
    else
        plugin_send_message(w->p, PW_REPLY, w->request, NULL, NULL);
}

static void worker_request_on_stats(struct command *c, const struct control_event *ev)
{
    struct worker_request *w = NM_CONTAINER(c, struct worker_request, c);
    struct pw_stats m;

    if (ev->code < 0 || ev->kind != CONTROL_STATS) {
        worker_request_on_done(c, ev);
    } else if (w->p->link == w->link) {
        pw_stats_pack(&m, &ev->stats);
        plugin_send_message(w->p, PW_REPLY, w->request, &pw_stats_schema, &m);
    }
}

static void request_send_command(struct plugin *p, const struct pw_header *h,
                                 struct proc *pr, const struct pw_proc *m)
{
    int signum = nm_empty(m->signal) ? 0 : exec_signal_number(m->signal);
    struct worker_request *w;
    int64_t seq;

    if (signum < 0 || (h->type == PW_X_SIGNAL && !signum)) {
        char what[128];
        snprintf(what, sizeof what, "'%s' is not a signal", m->signal);
        supervise_fail(p, h->id, -EINVAL, what);
        return;
    }
    if (h->type == PW_X_STOP && pr->exited) {
        plugin_send_message(p, PW_REPLY, h->id, NULL, NULL);
        return;
    }
    seq = h->type == PW_X_STOP     ? control_stop(pr->c, signum, m->timeout.ns)
          : h->type == PW_X_SIGNAL ? control_signal(pr->c, signum)
                                   : control_stats(pr->c);
    if (seq < 0) {
        supervise_fail(p, h->id, (int)seq, seq == -EPIPE ? "the process has exited" : "");
        return;
    }
    w = nm_alloc(sizeof *w);
    *w = (struct worker_request){
        .c = { .seq = (uint32_t)seq }, .p = p, .link = p->link, .request = h->id
    };
    w->c.done = h->type == PW_X_STATS ? worker_request_on_stats : worker_request_on_done;
    nm_list_add(&pr->commands, &w->c.item);
}

static void request_handle_proc(struct plugin *p, const struct pw_header *h,
                                struct driver_task *t, const struct pw_proc *m)
{
    struct proc *pr = task_find_proc(t, m->pid, m->started);
    struct nm_error e = { 0 };
    char what[160];

    if (!pr && !m->pid && task_has_starting_proc(t)) {
        supervise_fail(p, h->id, -EAGAIN, "the process is still starting");
    } else if (!pr && !m->pid) {
        supervise_fail(p, h->id, -ENOENT, "no process was started for this task");
    } else if (!pr) {
        snprintf(what, sizeof what, "process %lld does not belong to this task",
                 (long long)m->pid);
        supervise_fail(p, h->id, -ESRCH, what);
    } else if (proc_open(pr, &e) < 0) {
        supervise_fail(p, h->id, e.code, e.what);
    } else if (h->type == PW_X_ATTACH) {
        plugin_send_message(p, PW_REPLY, h->id, NULL, NULL);
    } else {
        request_send_command(p, h, pr, m);
    }
}

static void request_dispatch(struct plugin *p, const struct pw_header *h,
                             const uint8_t *body, struct nm_arena *a, struct nm_error *e)
{
    struct driver_task *t;
    struct pw_spec *spec;
    struct pw_proc *proc;
    struct pw_run *run;
    const char *task;
    int r;

    if (h->type == PW_X_START)
        r = PW_DECODE(pw_spec, body, h->length, a, &spec, e);
    else if (h->type == PW_X_RUN)
        r = PW_DECODE(pw_run, body, h->length, a, &run, e);
    else
        r = PW_DECODE(pw_proc, body, h->length, a, &proc, e);
    if (r < 0)
        return;
    task = h->type == PW_X_START ? spec->task
           : h->type == PW_X_RUN ? run->task
                                 : proc->task;
    t = task_find_by_id(p, task);
    if (!t) {
        nm_fail(e, -ESRCH, "the task has exited");
    } else if (h->type == PW_X_START) {
        request_start_process(p, h->id, t, spec, a);
    } else if (h->type == PW_X_RUN) {
        struct proc *pr = task_find_proc(t, run->pid, run->started);
        if (!pr)
            nm_fail(e, -ESRCH, "process %lld does not belong to this task",
                    (long long)run->pid);
        else if (proc_open(pr, e) == 0)
            run_start(p, h->id, pr, run);
    } else {
        request_handle_proc(p, h, t, proc);
    }
}

void supervise_request(struct plugin *p, const struct pw_header *h, const uint8_t *body)
{
    struct nm_arena *a = nm_arena_new();
    struct nm_error e = { 0 };

    request_dispatch(p, h, body, a, &e);
    if (e.code)
        supervise_fail(p, h->id, e.code, e.what);
    nm_arena_unref(a);
}

void command_add(struct proc *pr, struct command *c)
{
    nm_list_add(&pr->commands, &c->item);
}

/* ---- queries that bypass the driver ------------------------------------------------ */
struct proc_query {
    struct command c;
    proc_answer *done; /* NULL: the result is ignored */
    void *arg;
};

static void proc_query_on_done(struct command *c, const struct control_event *ev)
{
    struct proc_query *d = NM_CONTAINER(c, struct proc_query, c);
    struct nm_error e = { 0 };

    if (!d->done)
        return;
    if (ev->code < 0)
        nm_fail(&e, ev->code, "%s",
                nm_empty(ev->error) ? nm_code_text(ev->code) : ev->error);
    d->done(e.code ? &e : NULL, ev->kind == CONTROL_STATS ? &ev->stats : NULL, d->arg);
}

/* Returns the process of a task that runs under a supervisor, or NULL. */
static struct proc *task_find_live_proc(struct driver_task *t)
{
    NM_LIST_EACH(it, &t->procs)
    {
        struct proc *pr = NM_CONTAINER(it, struct proc, item);

        if (pr->c && !pr->exited && !pr->starting)
            return pr;
    }
    return NULL;
}

struct proc_query *proc_query_start(struct driver_task *t, int signum, proc_answer *done,
                                    void *arg)
{
    struct proc *pr = task_find_live_proc(t);
    int64_t seq = !pr      ? -ESRCH
                  : signum ? control_signal(pr->c, signum)
                           : control_stats(pr->c);
    struct proc_query *d;

    if (seq < 0)
        return NULL;
    d = nm_alloc(sizeof *d);
    *d = (struct proc_query){ .c = { .seq = (uint32_t)seq, .done = proc_query_on_done },
                              .done = done,
                              .arg = arg };
    command_add(pr, &d->c);
    return d;
}

void proc_query_drop(struct proc_query *d)
{
    d->done = NULL;
}

/* ---- destroy ----------------------------------------------------------------------- */
/* Interval for polling whether supervisors have exited. An earlier agent may have started
 * them, and then this process is not notified of their exit. */
#define EXIT_POLL_NS (50 * NM_MILLISECOND)
/* A supervisor that does not terminate its task is killed after this many checks (one
 * minute). */
#define EXIT_POLLS_MAX 1200

static void proc_on_cleaned(const struct launcher_answer *a, void *arg)
{
    struct proc **cleaning = arg, *pr = *cleaning;

    if (a->fd >= 0)
        close(a->fd);
    if (pr) {
        pr->cleaning = NULL;
        /* after -EPIPE, the next launcher removes the files */
        pr->cleaned = a->code != -EPIPE;
        if (a->code < 0 && pr->cleaned)
            log_warn("plugin", "cannot remove the files of a supervisor", "supervisor",
                     pr->id, "reason", a->error, NULL);
    }
    free(cleaning);
}

/* Asks the launcher to remove everything that is left of the process, because the
 * supervisor died or does not respond. */
static void proc_clean_by_launcher(struct proc *pr)
{
    if (pr->cleaning)
        return;
    proc_stop_watching(pr);
    control_close(nm_take(&pr->c));
    pr->cleaning = nm_alloc(sizeof *pr->cleaning);
    *pr->cleaning = pr;
    launcher_clean(pr->t->p->all->launcher, pr->id, proc_on_cleaned, pr->cleaning);
}

/* Terminates a process if it runs. Returns true if nothing is left of it. */
static bool proc_end(struct proc *pr)
{
    struct nm_error e = { 0 };
    char *dir;
    int r;

    if (pr->starting || pr->cleaned || !launcher_is_ready(pr->t->p->all->launcher))
        return pr->cleaned;
    pr->lost |= pr->never_ran;
    r = pr->lost ? 0 : proc_open(pr, &e);
    if (r == 0 && pr->c)
        proc_handle_events(pr);
    if (pr->c && !pr->exited && pr->checks++ < EXIT_POLLS_MAX) {
        if (pr->checks == 1)
            control_stop(pr->c, SIGKILL, 0);
        return false;
    }
    if (pr->lost || (r < 0 && r != -ENOENT) || (pr->c && !pr->exited)) {
        pr->lost = true;
        proc_clean_by_launcher(pr);
        return false;
    }
    proc_stop_watching(pr);
    dir = nm_asprintf("%s/executor/%s", pr->t->p->all->data_dir, pr->id);
    r = control_forget(dir, nm_take(&pr->c));
    free(dir);
    if (r < 0 && r != -ENOENT)
        log_warn("plugin", "cannot remove the folder of a supervisor", "supervisor",
                 pr->id, "reason", nm_code_text(r), NULL);
    return true;
}

static void task_end_procs(void *arg)
{
    struct driver_task *t = arg;

    NM_LIST_EACH_SAFE(it, &t->procs)
    {
        struct proc *pr = NM_CONTAINER(it, struct proc, item);
        if (proc_end(pr))
            proc_free_without_control(pr);
    }
    if (nm_list_empty(&t->procs))
        t->procs_gone(t->destroying);
    else
        env_timer(t->p->all->env, &t->ending, EXIT_POLL_NS, task_end_procs, t);
}

void procs_destroy(struct driver_task *t, void (*fn)(void *arg))
{
    t->procs_gone = fn;
    env_timer(t->p->all->env, &t->ending, 0, task_end_procs, t);
}
