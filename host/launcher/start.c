/* SPDX-License-Identifier: Apache-2.0 */
/* Starts supervisors, plugin workers, and programs that run to completion. */
#include <fcntl.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <grp.h>
#include <unistd.h>

#include "base/mounts.h"
#include "base/clock.h"
#include "base/confine.h"
#include "executor/executor.h"
#include "launcher/launcher.h"
#include "launcher/serve.h"

#define RUN_FILES_MAX 1024
#define RUN_TIMEOUT_DEFAULT (10 * NM_MINUTE)
#define CLEAN_TRIES 200
#define ARGUMENTS_BYTES_MIN (128u << 10) /* Linux accepts them with each stack size */
#define USE_TEMPLATE "write the text to a file with a template"
#define FDS_FROM 3
#define WORKER_PROGRAM_INDEX 3 /* among the descriptors of a worker; optional */

/* ---- supervisors ------------------------------------------------------------------- */
static bool executor_id_is_valid(const char *id)
{
    return *id && *id != '.' && !strchr(id, '/') && strlen(id) <= NAME_MAX;
}

/* Returns true if the task could join any group by itself, with the capabilities that it
 * gets in a root file system of its own. */
static bool spec_can_set_groups(const struct exec_spec *spec)
{
    for (uint32_t i = 0; i < spec->capabilities.n; i++) {
        const char *name = spec->capabilities.v[i];

        if (nm_strcaseeq(name, "setgid") || nm_strcaseeq(name, "cap_setgid") ||
            nm_strcaseeq(name, "all"))
            return true;
    }
    return false;
}

/* Returns the space for the arguments and variables of a task: a quarter of the stack
 * that it inherits. If the driver sets the stack size, only the kernel decides. */
static size_t spec_get_argument_space(const struct exec_spec *spec)
{
    struct rlimit stack;

    for (uint32_t i = 0; i < spec->rlimits.n; i++)
        if (nm_strcaseeq(spec->rlimits.k[i], "stack"))
            return SIZE_MAX;
    if (getrlimit(RLIMIT_STACK, &stack) < 0)
        return SIZE_MAX;
    return NM_MAX(stack.rlim_cur / 4, ARGUMENTS_BYTES_MIN);
}

/* Applies "Limits on size of arguments and environment" of execve(2). */
static int spec_check_lengths(const struct exec_spec *spec, struct nm_error *reterr)
{
    size_t limit = 32 * (size_t)sysconf(_SC_PAGESIZE), total = 0;

    for (uint32_t i = 0; i < spec->args.n + spec->env.n; i++) {
        bool is_variable = i >= spec->args.n;
        const char *text = is_variable ? spec->env.v[i - spec->args.n] : spec->args.v[i];
        int name_length = is_variable ? (int)NM_MIN(strcspn(text, "="), 100) : 0;

        if (strlen(text) >= limit)
            return nm_fail(
                reterr, -E2BIG,
                "%s%.*s is too long: Linux accepts less than %zu KiB; " USE_TEMPLATE,
                is_variable ? "the variable " : "an argument", name_length, text,
                limit >> 10);
        total += strlen(text) + 1 + sizeof text;
    }
    limit = spec_get_argument_space(spec);
    if (total > limit)
        return nm_fail(reterr, -E2BIG,
                       "the arguments and variables are too long together: this node "
                       "accepts %zu KiB; " USE_TEMPLATE,
                       limit >> 10);
    return 0;
}

static int spec_read(const struct op_request *request, struct exec_spec *ret,
                     struct nm_error *reterr)
{
    int code =
        exec_spec_decode(request->bytes, request->f.bytes_n, request->arena, ret, reterr);

    return code < 0 ? code : spec_check_lengths(ret, reterr);
}

/* Completes the specification of a task: resolves names to IDs, adds the system call
 * filter, and overwrites everything that the agent must not choose. The caller must also
 * call host_path_check_access(), in a child process. */
static int spec_complete(struct launcher_state *launcher, struct exec_spec *spec,
                         struct nm_arena *arena, struct nm_error *error)
{
    bool names_user = !nm_empty(spec->user);
    struct serve_user user;
    int code;

    spec->alloc_dir = launcher->alloc_path;
    spec->ids_set = false;
    spec->seccomp_n = 0;
    spec->groups = (nomad_strings){ 0 };
    spec->home = spec->login = "";
    spec->no_links = launcher->policy != NULL;
    spec->owner = launcher->owner;
    spec->owner_group = launcher->owner_group;
    if (launcher->policy &&
        nm_empty(spec->user)) /* default to the agent's user, not root */
        spec->user =
            nm_arena_printf(arena, "%u:%u", launcher->owner, launcher->owner_group);
    if (!nm_empty(spec->user)) {
        code = user_find(spec->user, &user, error);
        if (code == 0 && launcher->policy && !user_has_group(launcher, &user))
            code = nm_fail(error, -EACCES,
                           "'%s': the user does not belong to this group; to allow it, "
                           "add '%u:%u' to the line 'users = ...' in " POLICY_PATH,
                           spec->user, user.uid, user.gid);
        /* A job must not choose the agent's user for a task that is isolated. */
        if (code == 0 && names_user && !nm_empty(spec->root) &&
            user.uid == launcher->owner)
            code = policy_check_user(launcher->policy, user.name, user.uid, error);
        if (code < 0)
            return code;
        if (geteuid() != 0 && user.uid != geteuid())
            return nm_fail(error, -EPERM,
                           "cannot run as user '%s': the agent does not run as "
                           "root",
                           spec->user);
        spec->ids_set = geteuid() == 0;
        spec->uid = user.uid;
        spec->gid = user.gid;
        spec->home = nm_arena_str(arena, user.home);
        spec->login = nm_arena_str(arena, user.name);
        /* In Nomad, a task with its own root file system runs with the group root. Do the
         * same only if this group gives no access to files that the task could not open
         * otherwise. */
        if (!nm_empty(spec->root) && !launcher->policy && !strchr(spec->user, ':') &&
            spec_can_set_groups(spec))
            spec->gid = 0;
        spec->groups.v = NM_GET_N(arena, (size_t)user.groups_n + 2, const char *);
        /* As in Nomad: a task in the host's root file system also gets the supplementary
         * group root. A task with its own root file system gets no supplementary groups.
         */
        if (nm_empty(spec->root) && !launcher->policy)
            spec->groups.v[spec->groups.n++] = "0";
        for (int i = 0; nm_empty(spec->root) && i < user.groups_n; i++)
            spec->groups.v[spec->groups.n++] =
                nm_arena_printf(arena, "%u", user.groups[i]);
    }
    policy_restrict_task(launcher->policy, spec);
    if (launcher->policy)
        host_paths_normalize(spec, arena);
    code = policy_check_task(launcher->policy, spec, launcher->alloc_path,
                             launcher->owner, error);
    if (code == 0 && launcher->policy && !nm_empty(spec->netns) &&
        !network_is_recorded(launcher, strrchr(spec->netns, '/') + 1))
        code = nm_fail(error, -EACCES, "the network '%s' was not created for this agent",
                       spec->netns);
    if (code < 0 || !(spec->flags & NOMAD_SECCOMP))
        return code;
    if (!launcher->filter && (code = filter_compile(!launcher->policy, &launcher->filter,
                                                    &launcher->filter_n, error)) < 0)
        return code;
    spec->seccomp = launcher->filter;
    spec->seccomp_n = launcher->filter_n;
    return 0;
}

int op_check(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error)
{
    struct exec_spec spec;
    int code = spec_read(request, &spec, error);

    if (code < 0 || !launcher->policy)
        return code;
    if (!nm_empty(spec.root)) /* The task is isolated, but has no folder yet. */
        spec.root = nm_arena_printf(request->arena, "%s/task", launcher->alloc_path);
    /* The user can still be unknown, and a request can omit all namespaces. */
    if (nm_empty(spec.user) || !(spec.flags & NOMAD_NS_MOUNT))
        spec.flags = NOMAD_NS_PID;
    spec.flags &= NOMAD_NS_PID;
    spec.netns = "";
    code = spec_complete(launcher, &spec, request->arena, error);
    return code < 0 ? code : host_path_check_access(launcher, &spec, -1, error);
}

static int executor_write_file(int dir, const char *name, const void *data, size_t size)
{
    int fd =
        openat(dir, name, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    int code = 0;

    if (fd < 0)
        return -errno;
    /* No fsync is needed: after a crash of the machine the task is gone as well. */
    if (write(fd, data, size) != (ssize_t)size)
        code = errno ? -errno : -EIO;
    close(fd);
    return code;
}

/* Creates <data dir>/executor/<id> with a specification from which op_clean() finds the
 * control group, and returns its descriptor. The executor gives the folder to the agent's
 * user, and reads the complete specification from memory: root must not act on a file
 * that the agent can write. */
static int executor_create_dir(struct launcher_state *launcher, const char *id,
                               const struct nm_buf *spec, struct nm_error *error)
{
    _cleanup_close_ int all = beneath_mkdir(launcher->data_dir, "executor", 0700);
    int own = -1;
    int code;

    if (all < 0)
        return nm_fail(error, all, "cannot create the folder of the supervisors: %s",
                       nm_code_text(all));
    (void)!fchownat(all, "", launcher->owner, launcher->owner_group, AT_EMPTY_PATH);
    if (mkdirat(all, id, 0700) < 0)
        return nm_fail(error, -errno,
                       errno == EEXIST ? "supervisor '%s' already exists"
                                       : "cannot create the folder of '%s'",
                       id);
    own = openat(all, id, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    code = own < 0 ? -errno : executor_write_file(own, "spec", spec->p, spec->n);
    if (code == 0)
        return own;
    nm_closep(&own);
    (void)tree_remove(all, id, false);
    return nm_fail(error, code,
                   "cannot write the task specification for supervisor '%s': %s", id,
                   nm_code_text(code));
}

static void executor_remove_dir(struct launcher_state *launcher, const char *id)
{
    int all = beneath_open(launcher->data_dir, "executor", O_PATH | O_DIRECTORY);

    if (all >= 0)
        (void)tree_remove(all, id, false);
    nm_closep(&all);
}

/* Moves descriptors to 3, 4, ... First duplicates all of them to higher numbers, so that
 * none is overwritten. */
static void child_place_fds(const int *fds, uint32_t count)
{
    int high[LAUNCHER_FDS_MAX];

    for (uint32_t i = 0; i < count; i++)
        high[i] = fcntl(fds[i], F_DUPFD_CLOEXEC, FDS_FROM + LAUNCHER_FDS_MAX);
    for (uint32_t i = 0; i < count; i++)
        if (dup2(high[i], FDS_FROM + (int)i) < 0)
            _exit(127); /* the program would use a wrong descriptor */
    (void)syscall(SYS_close_range, FDS_FROM + count, ~0U, 0);
}

/* Executes the executor from a read-only mount, and returns only on failure. A script of
 * a task can name /proc/self/exe as its interpreter. The task then has the executor's
 * file open, and as root it could otherwise replace a program of the node. */
static void executor_execute_read_only(const char *program, char *const *argv,
                                       char *const *env)
{
    char path[PATH_MAX], *name;
    int folder;

    if (!realpath(program, path))
        return;
    name = strrchr(path, '/');
    *name++ = 0;
    folder = path_mount_read_only(*path ? path : "/");
    if (folder < 0)
        errno = -folder;
    else
        (void)syscall(SYS_execveat, folder, name, argv, env, 0);
}

static int executor_write_spec(int fd, const struct exec_spec *spec,
                               struct nm_error *reterr)
{
    _cleanup_(nm_buf_done) struct nm_buf encoded = { 0 };

    exec_spec_encode(spec, &encoded);
    if (write(fd, encoded.p, encoded.n) != (ssize_t)encoded.n)
        return nm_fail(reterr, errno ? -errno : -EIO,
                       "cannot store the task specification for nomad-executor: %s",
                       nm_code_text(errno ? -errno : -EIO));
    return 0;
}

/* `own` has the folder of the supervisor, and the empty file for its specification. */
static int executor_start(struct launcher_state *launcher, const char *id,
                          const int own[2], struct exec_spec *spec, uint64_t seq,
                          struct nm_error *error)
{
    _cleanup_free_ char *folder = nm_asprintf("%s/executor/%s", launcher->data_path, id);
    char *const argv[] = { "nomad-executor", folder, NULL };
    char *const env[] = { NULL };
    int ends[2], code = 0;
    pid_t pid;

    if (pipe2(ends, O_CLOEXEC) < 0)
        return nm_fail(error, -errno, "cannot create a pipe: %s", nm_code_text(-errno));
    (void)fcntl(ends[0], F_SETFL, O_NONBLOCK);
    pid = fork();
    if (pid == 0) {
        child_reset_process(launcher);
        close(launcher->fd); /* The next step can wait for the lock of a folder. */
        if (spec->ids_set && nm_empty(spec->root) && !nm_empty(spec->own_dir))
            code = folder_admit_user(launcher, spec->own_dir, (uid_t)spec->uid, error);
        child_place_fds((int[]){ ends[1], launcher->lock, own[0], own[1] }, 4);
        if (code < 0 || host_path_check_access(launcher, spec, FDS_FROM, error) < 0 ||
            executor_write_spec(FDS_FROM + 3, spec, error) < 0) {
            dprintf(FDS_FROM, "%d %s", -error->code, error->what);
            _exit(127);
        }
        if (!nm_empty(spec->root))
            executor_execute_read_only(launcher->executor, argv, env);
        else
            execve(launcher->executor, argv, env);
        dprintf(FDS_FROM, "%d cannot start the executor '%s': %s", errno,
                launcher->executor, strerror(errno));
        _exit(127);
    }
    close(ends[1]);
    if (pid < 0) {
        close(ends[0]);
        return nm_fail(error, -errno, "cannot create a process: %s",
                       nm_code_text(-errno));
    }
    child_add(launcher, CHILD_EXECUTOR, pid, seq, ends[0])->id = nm_strdup(id);
    return 0;
}

/* Handles a repeated request: returns true, and sends the answer, if an earlier launcher
 * has already started the supervisor. The earlier start has finished ([I1] of main.c), so
 * a supervisor without a state file never had a task. */
static bool executor_was_started(struct launcher_state *launcher,
                                 const struct op_request *request)
{
    _cleanup_free_ char *folder = nm_asprintf("executor/%s", request->v[0]);
    _cleanup_close_ int dir =
        beneath_open(launcher->data_dir, folder, O_RDONLY | O_DIRECTORY);
    struct frame_reply reply = { .seq = request->f.seq };
    struct exec_state st;

    if (dir < 0)
        return false;
    if (state_read(dir, &st) < 0) {
        executor_remove_dir(launcher, request->v[0]);
        return false;
    }
    reply.pid = st.task_pid;
    serve_reply_full(launcher, &reply, "", NULL, 0, -1);
    return true;
}

int op_exec(struct launcher_state *launcher, const struct op_request *request,
            struct nm_error *error)
{
    const char *id = request->v[0];
    _cleanup_(nm_buf_done) struct nm_buf stored = { 0 };
    _cleanup_close_ int own = -1, told = -1;
    struct exec_spec exec_spec, without_env;
    int code;

    if (!executor_id_is_valid(id))
        return nm_fail(error, -EINVAL, "'%s' is not a valid name for a supervisor", id);
    if (request->f.repeated && executor_was_started(launcher, request))
        return 0;
    code = spec_read(request, &exec_spec, error);
    if (code == 0)
        code = spec_complete(launcher, &exec_spec, request->arena, error);
    if (code == 0 && (told = memfd_create("spec", MFD_CLOEXEC)) < 0)
        code = nm_fail(error, -errno,
                       "cannot store the task specification for nomad-executor: %s",
                       nm_code_text(-errno));
    if (code < 0)
        return code;
    without_env = exec_spec;
    without_env.env = (nomad_strings){ 0 }; /* secrets must not be written to the disk */
    exec_spec_encode(&without_env, &stored);
    code = own = executor_create_dir(launcher, id, &stored, error);
    if (code < 0)
        return code;
    code = executor_start(launcher, id, (const int[]){ own, told }, &exec_spec,
                          request->f.seq, error);
    if (code < 0)
        executor_remove_dir(launcher, id);
    return code;
}

void executor_on_answer(struct launcher_state *launcher, struct child_process *process)
{
    const char *text = nm_buf_cstr(&process->output);
    struct frame_reply reply = { .seq = process->seq };
    long long pid, started;
    int code = EIO, at = 0;

    process->seq = 0;
    if (sscanf(text, "0 %lld %lld", &pid, &started) == 2) {
        reply.pid = pid;
        serve_reply_full(launcher, &reply, "", NULL, 0, -1);
        return;
    }
    (void)sscanf(text, "%d %n", &code, &at);
    reply.code = code > 0 ? -code : -EIO;
    executor_remove_dir(launcher, process->id);
    serve_reply_full(launcher, &reply,
                     at ? text + at : "the supervisor exited before the task started",
                     NULL, 0, -1);
}

/* Also recognizes a supervisor whose program an upgrade has replaced (proc(5)). */
static bool process_is_executor(const struct launcher_state *launcher, int64_t pid)
{
    _cleanup_free_ char *path = realpath(launcher->executor, NULL);
    _cleanup_free_ char *replaced = nm_asprintf("%s (deleted)", nm_s(path));
    char link[40], target[PATH_MAX] = "";
    struct stat running, installed;

    snprintf(link, sizeof link, "/proc/%lld/exe", (long long)pid);
    if (readlink(link, target, sizeof target - 1) > 0 && nm_streq(target, replaced))
        return true;
    return stat(link, &running) == 0 && stat(launcher->executor, &installed) == 0 &&
           running.st_dev == installed.st_dev && running.st_ino == installed.st_ino;
}

/* Kills a supervisor through a pidfd, because its pid may be reused at any time. */
static void executor_kill(const struct launcher_state *launcher,
                          const struct exec_state *st)
{
    _cleanup_close_ int fd = (int)syscall(SYS_pidfd_open, (pid_t)st->pid, 0);

    if (fd >= 0 && (!launcher->policy || process_is_executor(launcher, st->pid)) &&
        proc_is_alive(st->pid, st->started))
        (void)syscall(SYS_pidfd_send_signal, fd, SIGKILL, NULL, 0);
}

/* Kills the processes that remain after a supervisor has died. The task's main process
 * died with the supervisor, but its descendants may still run in the task's control
 * group. If the supervisor has no state file, nothing is killed: it had no task, and the
 * next start attempt may already use the same control group. */
int op_clean(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error)
{
    _cleanup_free_ char *folder = executor_id_is_valid(request->v[0])
                                      ? nm_asprintf("executor/%s", request->v[0])
                                      : NULL;
    _cleanup_close_ int dir =
        folder ? beneath_open(launcher->data_dir, folder, O_RDONLY | O_DIRECTORY)
               : -EINVAL;
    _cleanup_free_ char *text = nm_alloc(EXEC_SPEC_BYTES_MAX + 1);
    struct exec_state st;
    struct exec_spec spec;
    struct cgroup cgroup = { 0 };
    int remaining = 0;
    ssize_t n;

    if (dir == -ENOENT)
        return 0;
    if (dir < 0)
        return nm_fail(error, dir, "cannot open the folder of supervisor '%s'",
                       request->v[0]);
    if (state_read(dir, &st) < 0) {
        executor_remove_dir(launcher, request->v[0]);
        return 0;
    }
    /* The agent's user can write this folder. So with a policy, the launcher does not
     * kill a process only because the state file names it. */
    executor_kill(launcher, &st);
    if (!launcher->policy)
        proc_kill(st.task_pid, st.task_started, SIGKILL);
    n = file_read(dir, "spec", text, EXEC_SPEC_BYTES_MAX);
    if (n > 0 &&
        exec_spec_decode(text, (size_t)n, request->arena, &spec, NM_UNREAD) == 0 &&
        policy_check_cgroup(launcher->policy, &spec, NM_UNREAD) == 0) {
        spec.flags = 0; /* find the group without changing its limits */
        spec.cpu_quota_us = spec.memory_bytes = 0;
        if (cgroup_make(&spec, CGROUP_MOUNT, &cgroup, NM_UNREAD) == 0) {
            for (int i = 0; i < CLEAN_TRIES; i++) {
                (void)cgroup_kill(&cgroup);
                remaining = cgroup_remove(&cgroup);
                if (!remaining)
                    break;
                (void)poll(NULL, 0, 10); /* killed processes leave the group soon */
            }
            cgroup_done(&cgroup);
        }
    }
    if (remaining) /* keep the folder, so that the agent tries again */
        return nm_fail(error, -EBUSY,
                       "processes of supervisor '%s' are still running after SIGKILL",
                       request->v[0]);
    executor_remove_dir(launcher, request->v[0]);
    return 0;
}

/* Returns the exit status as a shell does. */
static int child_exit_status(const struct child_process *process)
{
    return WIFSIGNALED(process->status) ? 128 + WTERMSIG(process->status)
                                        : WEXITSTATUS(process->status);
}

/* ---- plugin workers ---------------------------------------------------------------- */
/* Switches to the agent's user if the launcher has more privileges. */
static void child_switch_to_agent_user(const struct launcher_state *launcher)
{
    struct serve_user user;

    if (geteuid() != 0 || launcher->owner == 0)
        return;
    /* Also set the user's supplementary groups, for example for access to the socket of
     * the Docker Engine. */
    if (user_find(nm_asprintf("%u:%u", launcher->owner, launcher->owner_group), &user,
                  NM_UNREAD) < 0 ||
        setgroups((size_t)user.groups_n, user.groups) < 0 ||
        setresgid(launcher->owner_group, launcher->owner_group, launcher->owner_group) <
            0 ||
        setresuid(launcher->owner, launcher->owner, launcher->owner) < 0)
        _exit(127);
}

/* Returns true if the policy gives root to a worker. Its first argument is the name of
 * its plugin. The agent supplies the code of the worker, so no further check would limit
 * an attacker who controls the agent. */
static bool worker_needs_root(const struct launcher_state *launcher,
                              const struct op_request *request)
{
    const struct launcher_policy *policy = launcher->policy;

    return policy && request->f.a_n > 1 &&
           POLICY_CHECK_NAME(policy, root_plugins, "", request->v[1], NM_UNREAD) == 0;
}

bool workers_include_root(const struct launcher_state *launcher)
{
    NM_LIST_EACH (it, &launcher->children) {
        const struct child_process *child = NM_CONTAINER(it, struct child_process, link);

        if (child->is_root_worker && !child->reaped)
            return true;
    }
    return false;
}

bool workers_have_root_for(const struct launcher_state *launcher, const char *plugin)
{
    bool is_running = false;

    NM_LIST_EACH (it, &launcher->children) {
        const struct child_process *child = NM_CONTAINER(it, struct child_process, link);

        if (child->kind != CHILD_WORKER || child->reaped || !nm_streq(child->id, plugin))
            continue;
        if (child->is_root_worker)
            return true;
        is_running = true;
    }
    return !is_running &&
           POLICY_CHECK_NAME(launcher->policy, root_plugins, "", plugin, NM_UNREAD) == 0;
}

int op_worker(struct launcher_state *launcher, const struct op_request *request,
              struct nm_error *error)
{
    struct frame_reply reply = { .seq = request->f.seq };
    const char **env = request->v + request->f.a_n;
    pid_t self = getpid(), pid;
    struct child_process *child;
    const char **argv;
    bool as_root;
    int pidfd;

    if (request->f.a_n == 0 || request->f.a_n > request->f.strings_n)
        return nm_fail(error, -EINVAL,
                       "the request to start a worker process names no program");
    if (access(request->v[0], X_OK) < 0)
        return nm_fail(error, -errno, "cannot start '%s': %s", request->v[0],
                       nm_code_text(-errno));
    argv = NM_GET_N(request->arena, request->f.a_n + 1, const char *);
    memcpy(argv, request->v, request->f.a_n * sizeof *argv);
    as_root = worker_needs_root(launcher, request);
    pid = fork();
    if (pid == 0) {
        child_reset_process(launcher);
        child_place_fds(request->fds, request->f.fds_n);
        if (request->f.v[0]) { /* is_fetcher */
            download_group_enter(launcher);
            metadata_prepare_worker(launcher->owner);
        }
        if (!as_root)
            child_switch_to_agent_user(launcher);
        child_die_with_parent(self);
        if (request->f.fds_n > WORKER_PROGRAM_INDEX &&
            fcntl(FDS_FROM + WORKER_PROGRAM_INDEX, F_SETFD, FD_CLOEXEC) == 0)
            fexecve(FDS_FROM + WORKER_PROGRAM_INDEX, (char *const *)argv,
                    (char *const *)env);
        execve(argv[0], (char *const *)argv, (char *const *)env);
        _exit(127);
    }
    if (pid < 0)
        return nm_fail(error, -errno, "cannot create a process: %s",
                       nm_code_text(-errno));
    pidfd = (int)syscall(SYS_pidfd_open, pid, 0);
    child = child_add(launcher, CHILD_WORKER, pid, 0, -1);
    child->is_root_worker = as_root;
    child->id = nm_strdup(nm_s(argv[1]));
    reply.pid = pid;
    serve_reply_full(launcher, &reply, "", NULL, 0, pidfd);
    nm_closep(&pidfd);
    return 0;
}

void worker_on_exit(struct launcher_state *launcher, struct child_process *process)
{
    struct frame_reply reply = { .seq = process->seq,
                                 .pid = process->pid,
                                 .status = child_exit_status(process) };

    serve_reply_full(launcher, &reply, "", NULL, 0, -1);
}

/* ---- programs that run to their end ------------------------------------------------ */
[[noreturn]] static void run_exit_with_error(int fd, const char *what)
{
    dprintf(fd, "%s: %s", what, strerror(errno));
    _exit(126);
}

static void run_confine(const struct launcher_state *launcher, const struct op_request *a,
                        int out)
{
    struct rlimit as = { NM_CONFINED_MEMORY_MAX, NM_CONFINED_MEMORY_MAX };
    struct rlimit files = { RUN_FILES_MAX, RUN_FILES_MAX }, core = { 1, 1 };
    bool network = a->f.v[1] & RUN_NETWORK;

    nm_oom_score_raise();
    if (!nm_empty(a->v[0])) /* The program works in the folder of an allocation. */
        download_group_enter(launcher);
    if (geteuid() == 0) {
        /* The mounts of a namespace come apart when it ends. An agent that has opened
         * /proc/PID/root could then move files past the mount of its data folder. */
        int mounts = launcher->policy ? 0 : CLONE_NEWNS;

        if (unshare(mounts | (network ? 0 : CLONE_NEWNET)) < 0 ||
            (mounts && nm_mount_set_propagation("/", MS_PRIVATE) < 0))
            run_exit_with_error(out,
                                "cannot create the namespaces that isolate the program");
    } else if (!network && unshare(CLONE_NEWUSER | CLONE_NEWNET) < 0) {
        run_exit_with_error(out, "cannot disable the network for the program");
    }
#if !defined(NM_SANITIZED)
    (void)setrlimit(RLIMIT_AS, &as);
#else
    (void)as;
#endif
    (void)setrlimit(RLIMIT_NOFILE, &files);
    (void)setrlimit(RLIMIT_CORE, &core);
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0)
        run_exit_with_error(out, "cannot set no_new_privs for the program");
}

/* Returns true if the program of a request runs unconfined, as the launcher's user. */
static bool run_is_open(const struct launcher_state *launcher,
                        const struct op_request *request)
{
    return request->f.v[1] & RUN_OPEN &&
           POLICY_CHECK_PATH(launcher->policy, root_programs, "", request->v[1],
                             NM_UNREAD) == 0;
}

/* Switches to the user in the last string of a request, and removes this string. */
static void run_switch_user(const struct launcher_state *launcher,
                            const struct op_request *request)
{
    const char *name = request->v[request->f.strings_n - 1];
    struct nm_error error = { 0 };
    struct serve_user user;
    int code;

    request->v[request->f.strings_n - 1] = NULL;
    if (geteuid() != 0 && nm_streq(name, LAUNCHER_NOBODY))
        return;
    code = user_find(name, &user, &error);
    if (code == 0 && launcher->policy && !user_has_group(launcher, &user))
        code = nm_fail(&error, -EACCES, "the user does not belong to this group");
    if (code == 0 && user.uid != launcher->owner)
        code = policy_check_user(launcher->policy, user.name, user.uid, &error);
    if (code < 0) {
        dprintf(1, "cannot run as user '%s': %s", name, error.what);
        _exit(126);
    }
    if ((geteuid() == 0 && setgroups((size_t)user.groups_n, user.groups) < 0) ||
        setresgid(user.gid, user.gid, user.gid) < 0 ||
        setresuid(user.uid, user.uid, user.uid) < 0)
        run_exit_with_error(1, "cannot change the user of the program");
}

/* Keeps the messages of a program out of its output, which the agent parses. */
static void run_discard_errors(void)
{
    int null = open("/dev/null", O_WRONLY | O_CLOEXEC);

    if (null < 0 || dup2(null, STDERR_FILENO) < 0)
        run_exit_with_error(1, "cannot open /dev/null");
}

[[noreturn]] static void run_exec_program(struct launcher_state *launcher,
                                          const struct op_request *request, int in,
                                          int out, pid_t parent)
{
    const char **env = request->v + 1 + request->f.a_n;
    const char **argv = NM_GET_N(request->arena, request->f.a_n + 1, const char *);
    int cwd = nm_empty(request->v[0]) ? open("/", O_PATH | O_DIRECTORY | O_CLOEXEC)
                                      : beneath_open(launcher->alloc_dir, request->v[0],
                                                     O_PATH | O_DIRECTORY);

    memcpy(argv, request->v + 1, request->f.a_n * sizeof *argv);
    child_reset_process(launcher);
    if (dup2(in, 0) < 0 || dup2(out, 1) < 0 || dup2(out, 2) < 0)
        _exit(126);
    errno = cwd < 0 ? -cwd : 0;
    if (cwd < 0 || fchdir(cwd) < 0)
        run_exit_with_error(1, "cannot enter the working directory");
    if (request->f.v[1] & RUN_AS_USER) {
        run_discard_errors();
        run_confine(launcher, request, 1);
        run_switch_user(launcher, request);
    } else if (!run_is_open(launcher, request)) {
        run_confine(launcher, request, 1);
        child_switch_to_agent_user(launcher);
    }
    child_die_with_parent(parent);
    (void)syscall(SYS_close_range, 3, ~0U, 0);
    execve(argv[0], (char *const *)argv, (char *const *)env);
    run_exit_with_error(1, argv[0]);
}

int op_run(struct launcher_state *launcher, const struct op_request *request,
           struct nm_error *error)
{
    _cleanup_close_ int in = memfd_create("input", MFD_CLOEXEC);
    int64_t timeout = request->f.v[0] > 0 ? request->f.v[0] : RUN_TIMEOUT_DEFAULT;
    pid_t self = getpid(), pid;
    struct child_process *child;
    int ends[2];

    if (request->f.a_n == 0 || request->f.a_n > request->f.strings_n - 1)
        return nm_fail(error, -EINVAL, "the request to run a program has no command");
    if (in < 0 ||
        write(in, request->bytes, request->f.bytes_n) != (ssize_t)request->f.bytes_n ||
        lseek(in, 0, SEEK_SET) < 0 || pipe2(ends, O_CLOEXEC) < 0)
        return nm_fail(error, -errno, "cannot set up the program's input and output: %s",
                       nm_code_text(-errno));
    (void)fcntl(ends[0], F_SETFL, O_NONBLOCK);
    pid = fork();
    if (pid == 0)
        run_exec_program(launcher, request, in, ends[1], self);
    close(ends[1]);
    if (pid < 0) {
        close(ends[0]);
        return nm_fail(error, -errno, "cannot create a process: %s",
                       nm_code_text(-errno));
    }
    child = child_add(launcher, CHILD_RUN, pid, request->f.seq, ends[0]);
    child->deadline_ns = nm_mono_ns() + timeout;
    if (request->f.v[1] & RUN_OPEN && !run_is_open(launcher, request))
        child->id = nm_strdup(request->v[1]);
    return 0;
}

void run_on_exit(struct launcher_state *launcher, struct child_process *process)
{
    struct frame_reply reply = { .seq = process->seq, .pid = process->pid };

    process->seq = 0;
    reply.status = child_exit_status(process);
    reply.code = process->timed_out ? -ETIMEDOUT : 0;
    if (reply.status && process->id) {
        while (process->output.n && process->output.p[process->output.n - 1] == '\n')
            process->output.n--; /* the agent reports the last line */
        nm_buf_printf(&process->output,
                      " (if '%s' needs root, add it to 'root_programs' in " POLICY_PATH
                      ")",
                      process->id);
    }
    serve_reply_full(launcher, &reply,
                     process->timed_out ? "the program did not finish in time" : "",
                     process->output.p, process->output.n, -1);
}
