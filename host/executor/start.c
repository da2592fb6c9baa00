/* SPDX-License-Identifier: Apache-2.0 */
/* Starts the task in the supervisor: builds its arguments and environment, clones its
 * process, and waits until the program runs. */
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "common/task/proc_stat.h"
#include "executor/isolation/layer.h"
#include "executor/isolation/metadata.h"
#include "executor/isolation/root.h"
#include "executor/supervisor.h"

/* The kernel's struct clone_args. It is repeated here because the kernel's header
 * conflicts with the C library's. */
struct clone_request {
    uint64_t flags, pidfd, child_tid, parent_tid, exit_signal;
    uint64_t stack, stack_size, tls, set_tid, set_tid_size, cgroup;
};
#define CLONE_INTO_GROUP 0x200000000ull /* CLONE_INTO_CGROUP of linux/sched.h */

#define TASK_START_NS (5 * NM_MINUTE) /* includes the mounts of the task's root */
#define STOP_CHECK_MS 20              /* pause between two checks for a stopped child */
#define ORPHANED_START_NS (5 * NM_SECOND) /* after the launcher has exited */
#define KILL_WAIT_MS 10000
#define TASK_ENDED_EARLY "the task's process ended before its program was started"

/* Creates a process in a group of version 2. Moving it there afterwards would stop all
 * forks and exits on the machine for some milliseconds. Returns -1 if that is impossible:
 * some system call filters refuse clone3(2), and groups accept no real-time process. */
static int64_t super_clone_into_cgroup(int flags, const struct cgroup *cgroup, int *pidfd)
{
    const char *folder = cgroup->version == 2 ? cgroup->path[0] : cgroup->filtered;
    _cleanup_close_ int group = -1;
    struct clone_request request = { .flags =
                                         (uint64_t)(unsigned)flags | CLONE_INTO_GROUP,
                                     .pidfd = (uint64_t)(uintptr_t)pidfd,
                                     .exit_signal = SIGCHLD };

    if (!folder || sched_getscheduler(0) != SCHED_OTHER)
        return -1;
    group = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    request.cgroup = (uint64_t)(unsigned)group;
    return group < 0 ? -1 : syscall(SYS_clone3, &request, sizeof request);
}

/* Creates a process without clone3(2), and moves it into cgroup->filtered while it waits
 * for its release. Returns -1 and sets errno on failure. */
static int64_t super_clone_and_move(int flags, const struct cgroup *cgroup, int *pidfd)
{
    int64_t pid = syscall(SYS_clone, (long)flags | SIGCHLD, NULL, pidfd, NULL, NULL);
    int code = pid > 0 && cgroup->filtered ? cgroup_add_to_filtered(cgroup, pid) : 0;

    if (code == 0)
        return pid;
    kill((pid_t)pid, SIGKILL);
    while (waitpid((pid_t)pid, NULL, 0) < 0 && errno == EINTR)
        ;
    nm_closep(pidfd);
    errno = -code;
    return -1;
}

int64_t super_clone(int flags, const struct cgroup *cgroup, bool *ret_grouped,
                    int *ret_pidfd)
{
    int pidfd = -1;
    int64_t pid;

    flags |= ret_pidfd ? CLONE_PIDFD : 0;
    pid = super_clone_into_cgroup(flags, cgroup, &pidfd);
    *ret_grouped = pid >= 0 || cgroup_can_enter(cgroup);
    if (pid < 0)
        pid = super_clone_and_move(flags, cgroup, &pidfd);
    if (pid < 0)
        return -errno;
    if (pid > 0 && ret_pidfd)
        *ret_pidfd = pidfd;
    return pid;
}

bool super_child_is_stopped(int64_t pid)
{
    siginfo_t info = { 0 };

    return waitid(P_PID, (id_t)pid, &info, WSTOPPED | WNOHANG | WNOWAIT) == 0 &&
           info.si_pid != 0;
}

int super_wait_for_child(int fd, int64_t pid, int64_t deadline_ns,
                         struct nm_error *reterr)
{
    struct pollfd pipe_end = { .fd = fd, .events = POLLIN };
    bool stopped = super_child_is_stopped(pid);

    /* Poll once more after a stop: the program may have started just before it. */
    while (poll(&pipe_end, 1, STOP_CHECK_MS) <= 0) {
        if (stopped || nm_mono_ns() >= deadline_ns) {
            kill((pid_t)pid, SIGKILL);
            return nm_fail(reterr, -ETIMEDOUT, "the program did not start: %s",
                           stopped ? "a signal stopped its process"
                                   : "timeout; check that its file systems answer");
        }
        stopped = super_child_is_stopped(pid);
    }
    return 0;
}

int super_read_child_error(int fd, int64_t pid, int64_t deadline_ns,
                           struct nm_error *reterr)
{
    char text[1024];
    int code = super_wait_for_child(fd, pid, deadline_ns, reterr), at = 0;
    ssize_t n;

    if (code < 0)
        return code;
    n = read(fd, text, sizeof text - 1); /* child_fail() writes once, atomically */
    if (n == 0)
        return 0;
    text[NM_MAX(n, 0)] = 0;
    if (sscanf(text, "%d %n", &code, &at) < 1 || code <= 0 || at == 0)
        return nm_fail(reterr, -EIO, "the task could not be started");
    return nm_fail(reterr, -code, "%s", text + at);
}

const char **super_build_argv(struct executor_supervisor *supervisor, const char *command,
                              const nomad_strings *args)
{
    const char **v = NM_GET_N(supervisor->arena, args->n + 2, const char *);
    size_t n = 0;

    if (command)
        v[n++] = command;
    for (uint32_t i = 0; i < args->n; i++)
        v[n++] = args->v[i];
    return v;
}

static int super_open_netns(const struct exec_spec *spec, struct nm_error *reterr)
{
    int fd;

    if (nm_empty(spec->netns))
        return -1;
    fd = open(spec->netns, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return nm_fail(reterr, -errno, "cannot open the network namespace '%s': %s",
                       spec->netns, nm_code_text(-errno));
    return fd;
}

/* Builds the environment. If the task has its own root file system, HOME, LOGNAME and
 * USER always describe the task's user. The inherited values describe the agent's user,
 * whose home the task does not see. */
static const char *const *super_build_env(struct executor_supervisor *supervisor)
{
    const struct {
        const char *name, *value;
    } who[] = {
        { "HOME", supervisor->spec.home },
        { "LOGNAME", supervisor->spec.login },
        { "USER", supervisor->spec.login },
    };
    nomad_strings *strings = &supervisor->spec.env;
    const char **v =
        NM_GET_N(supervisor->arena, strings->n + NM_COUNT(who) + 1, const char *);
    uint32_t n = 0;

    for (uint32_t i = 0; i < strings->n; i++)
        v[n++] = strings->v[i];
    for (size_t i = 0; i < NM_COUNT(who) && !nm_empty(supervisor->spec.root); i++) {
        size_t len = strlen(who[i].name);
        uint32_t at = 0;

        if (nm_empty(who[i].value))
            continue;
        while (at < n && (strncmp(v[at], who[i].name, len) != 0 || v[at][len] != '='))
            at++;
        v[at] = nm_arena_printf(supervisor->arena, "%s=%s", who[i].name, who[i].value);
        n = NM_MAX(n, at + 1);
    }
    *strings =
        (nomad_strings){ n, v }; /* commands inside the task get the same environment */
    return v;
}

/* Waits until the task's program runs. The next launcher waits for the lock meanwhile, so
 * the start has little time left when its own launcher exits. */
static int super_wait_for_program(const struct executor_supervisor *supervisor, int why,
                                  struct nm_error *reterr)
{
    struct pollfd events[] = { { .fd = why, .events = POLLIN },
                               { .fd = supervisor->launcher_pipe } };
    int64_t pid = supervisor->state.task_pid, deadline_ns = nm_mono_ns() + TASK_START_NS;

    while (poll(events, NM_COUNT(events), STOP_CHECK_MS) <= 0 &&
           !super_child_is_stopped(pid) && nm_mono_ns() < deadline_ns)
        continue;
    if (events[1].revents)
        deadline_ns = nm_mono_ns() + ORPHANED_START_NS;
    return super_read_child_error(why, pid, deadline_ns, reterr);
}

/* Writes the state to disk, then lets the child process continue ([I1]). */
static int super_release_child(struct executor_supervisor *supervisor, bool grouped,
                               int go, int why, struct nm_error *reterr)
{
    struct proc_stat st;
    int code = grouped ? 0
                       : cgroup_add_process(&supervisor->group,
                                            supervisor->state.task_pid, reterr);

    if (code < 0 && supervisor->spec.flags & NOMAD_CGROUP)
        return code;
    code = proc_read_stat(supervisor->state.task_pid, &st);
    if (code < 0)
        return nm_fail(reterr, code, TASK_ENDED_EARLY);
    supervisor->state.task_started = st.started;
    code = supervisor->exit_file = exit_reserve(supervisor->dir);
    if (code >= 0)
        code = state_write(supervisor->dir, &supervisor->state);
    if (code < 0)
        return nm_fail(reterr, code, "cannot write the supervisor's state: %s",
                       nm_code_text(code));
    if (write(go, "g", 1) != 1)
        return nm_fail(reterr, -EIO, TASK_ENDED_EARLY);
    return super_wait_for_program(supervisor, why, reterr);
}

static void super_kill_task(struct executor_supervisor *supervisor)
{
    struct pollfd ended = { .fd = supervisor->task_pidfd, .events = POLLIN };

    kill((pid_t)supervisor->state.task_pid, SIGKILL);
    (void)poll(&ended, 1, KILL_WAIT_MS);
    (void)waitpid((pid_t)supervisor->state.task_pid, NULL, WNOHANG);
    nm_closep(&supervisor->task_pidfd);
    supervisor->task_pidfd = -1;
}

static int super_spawn_task(struct executor_supervisor *supervisor,
                            struct executor_child *child, const int write_ends[2],
                            struct nm_error *reterr)
{
    _cleanup_(streams_done) struct child_streams streams = { 0 };
    _cleanup_free_ char *mount_points =
        nm_empty(supervisor->spec.root) ? NULL : layer_list_mount_points();
    int go[2] = { -1, -1 }, why[2] = { -1, -1 }, code;
    bool grouped;
    int64_t pid;

    child->mount_points = mount_points;
    child->stdio[0] = supervisor->null;
    child->stdio[1] = write_ends[0];
    child->stdio[2] = write_ends[1];
    /* A task without isolation has other ways to harm the node, and saves two threads. */
    if (!nm_empty(supervisor->spec.root) &&
        (code = streams_open(&streams, child, supervisor, reterr)) < 0)
        return code;
    if (pipe2(go, O_CLOEXEC) < 0 || pipe2(why, O_CLOEXEC) < 0)
        return nm_fail(reterr, -errno, "cannot create a pipe: %s", nm_code_text(-errno));
    child->go = go[0];
    child->why = why[1];
    pid = super_clone(child_clone_flags(&supervisor->spec), &supervisor->group, &grouped,
                      &supervisor->task_pidfd);
    if (pid == 0) {
        close(go[1]);
        close(why[0]);
        /* A lookup that hangs can outlast each signal, and would keep these open. */
        close(supervisor->launcher_pipe);
        close(supervisor->launcher_lock);
        close(supervisor->listener);
        child_run(child);
    }
    close(go[0]);
    close(why[1]);
    code = pid < 0 ? nm_fail(reterr, (int)pid, "cannot create the task's process: %s",
                             nm_code_text((int)pid))
                   : 0;
    if (code == 0) {
        supervisor->state.task_pid = pid;
        code = streams_start(&streams, reterr);
        if (code == 0)
            code = super_release_child(supervisor, grouped, go[1], why[0], reterr);
        if (code < 0)
            super_kill_task(supervisor);
    }
    close(go[1]);
    close(why[0]);
    return code;
}

static int super_read_own_state(struct executor_supervisor *supervisor,
                                struct nm_error *reterr)
{
    struct proc_stat st;
    int code = boot_id(supervisor->state.boot_id);

    if (code >= 0)
        code = proc_read_stat(getpid(), &st);
    if (code < 0)
        return nm_fail(reterr, code, "cannot read /proc: %s", nm_code_text(code));
    supervisor->state.pid = getpid();
    supervisor->state.started = st.started;
    return 0;
}

/* Opens /dev/null as the task's stdin. An isolated task that becomes root must not be
 * able to change the mode of the node's file through this descriptor. */
static int super_open_null(struct executor_supervisor *supervisor,
                           struct nm_error *reterr)
{
    _cleanup_close_ int view = -1;
    char path[40] = "/dev/null";

    if (!nm_empty(supervisor->spec.root)) {
        view = path_mount_read_only(path);
        if (view < 0)
            return nm_fail(reterr, view, "cannot mount /dev/null for the task: %s",
                           nm_code_text(view));
        snprintf(path, sizeof path, "/proc/self/fd/%d", view);
    }
    supervisor->null = open(path, O_RDWR | O_CLOEXEC);
    if (supervisor->null < 0)
        return nm_fail(reterr, -errno, "cannot open /dev/null: %s", nm_code_text(-errno));
    return 0;
}

struct output_opening {
    struct executor_supervisor *supervisor;
    int write_ends[2];
    int done; /* The thread closes this end of a pipe. */
    struct nm_error error;
    int code;
};

static void *opening_run(void *arg)
{
    struct output_opening *opening = arg;

    opening->code =
        output_open(opening->supervisor, opening->write_ends, &opening->error);
    close(opening->done);
    return NULL;
}

/* Calls output_open() on a thread, because another task can hold the lock of the log
 * folder. The next launcher must not wait for this. */
static int super_open_output(struct executor_supervisor *supervisor, int write_ends[2],
                             struct nm_error *reterr)
{
    static struct output_opening opening; /* The thread can outlive this call. */
    struct pollfd events[] = { { .events = POLLIN },
                               { .fd = supervisor->launcher_pipe } };
    _cleanup_close_ int done = -1;
    pthread_t thread;
    int ends[2], code;

    if (nm_empty(supervisor->spec.root)) /* The task is not isolated. */
        return output_open(supervisor, write_ends, reterr);
    if (pipe2(ends, O_CLOEXEC) < 0)
        return nm_fail(reterr, -errno, "cannot create a pipe: %s", nm_code_text(-errno));
    events[0].fd = done = ends[0];
    opening = (struct output_opening){ .supervisor = supervisor,
                                       .write_ends = { -1, -1 },
                                       .done = ends[1] };
    code = -pthread_create(&thread, NULL, opening_run, &opening);
    if (code < 0)
        return nm_fail(reterr, code, "cannot create a thread: %s", nm_code_text(code));
    (void)poll(events, NM_COUNT(events), (int)(TASK_START_NS / NM_MILLISECOND));
    if (poll(events, 1, (int)(ORPHANED_START_NS / NM_MILLISECOND)) <= 0) {
        supervisor->has_blocked_thread = true;
        return nm_fail(
            reterr, -ETIMEDOUT,
            "the folder alloc/logs does not answer: stop the tasks that use it");
    }
    pthread_join(thread, NULL);
    memcpy(write_ends, opening.write_ends, sizeof opening.write_ends);
    if (opening.code < 0)
        *reterr = opening.error;
    return opening.code;
}

int super_start(struct executor_supervisor *supervisor, struct nm_error *reterr)
{
    struct executor_child child = { .spec = &supervisor->spec,
                                    .by_path = true,
                                    .parent = getpid() };
    int write_ends[2] = { -1, -1 };
    int code = super_read_own_state(supervisor, reterr);

    if (code == 0)
        code = super_open_null(supervisor, reterr);
    if (code < 0)
        return code;
    child.cwd = supervisor->spec.cwd;
    child.argv =
        super_build_argv(supervisor, supervisor->spec.command, &supervisor->spec.args);
    child.env = super_build_env(supervisor);
    child.netns = super_open_netns(&supervisor->spec, reterr);
    if (child.netns < -1)
        return child.netns;
    code = cgroup_make(&supervisor->spec, CGROUP_MOUNT, &supervisor->group, reterr);
    if (code == 0 && supervisor->spec.deny_metadata)
        code = metadata_deny(&supervisor->group, supervisor->spec.ports_group, reterr);
    if (code == 0)
        code = super_open_output(supervisor, write_ends, reterr);
    if (code == 0) {
        supervisor->ooms_before = cgroup_count_ooms(&supervisor->group);
        child.group = &supervisor->group;
        code = super_spawn_task(supervisor, &child, write_ends, reterr);
    }
    nm_closep(&child.netns);
    nm_closep(&write_ends[0]);
    nm_closep(&write_ends[1]);
    if (code < 0) {
        (void)cgroup_kill(&supervisor->group);
        (void)cgroup_remove(&supervisor->group);
    }
    return code;
}
