/* SPDX-License-Identifier: Apache-2.0 */
/* Prepares a newly cloned process (control group, namespaces, stdio, privileges) and
 * executes the task's program in it (child.h). */
#include "executor/child.h"
#include "executor/isolation/root.h"

#include <fcntl.h>
#include <linux/openat2.h>
#include <net/if.h>
#include <sched.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/crypto/guard.h"
#include "executor/state.h"

#define PTY_FIRST 136 /* major device numbers of the slaves of pseudo terminals */
#define PTY_LAST 143
#define DEFAULT_PATH "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

void child_fail(const struct child *c, int code, const char *fmt, ...)
{
    char text[1024];
    va_list ap;
    int n = snprintf(text, sizeof text, "%d ", code < 0 ? -code : code);

    va_start(ap, fmt);
    vsnprintf(text + n, sizeof text - (size_t)n, fmt, ap);
    va_end(ap);
    while (write(c->why, text, strlen(text)) < 0 && errno == EINTR)
        ;
    _exit(127);
}

int child_clone_flags(const struct exec_spec *s)
{
    int flags = 0;

    if (s->flags & NOMAD_NS_MOUNT || !nm_empty(s->root))
        flags |= CLONE_NEWNS;
    if (s->flags & NOMAD_NS_PID)
        flags |= CLONE_NEWPID;
    if (s->flags & NOMAD_NS_IPC)
        flags |= CLONE_NEWIPC;
    if (s->flags & NOMAD_NS_NET && nm_empty(s->netns))
        flags |= CLONE_NEWNET;
    if (!nm_empty(s->hostname))
        flags |= CLONE_NEWUTS;
    return flags;
}

/* Returns true if the task sees only its own control group. */
static bool spec_has_own_cgroup_view(const struct exec_spec *s)
{
    return !nm_empty(s->root) && s->flags & NOMAD_DEV && s->flags & NOMAD_CGROUP;
}

static void child_reset_signals(void)
{
    const uint64_t dfl[20] = {
        0
    }; /* the kernel's struct sigaction, whatever its members are */
    sigset_t none;

    /* Reset all signals to their default action, because ignored signals stay ignored
     * after exec. Use the system call directly: signal() would skip two signals that the
     * C library uses. */
    for (int i = 1; i < NSIG; i++)
        (void)syscall(SYS_rt_sigaction, i, dfl, NULL, (NSIG - 1) / 8);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
}

/* Sets stdin, stdout and stderr, and starts a session, so that signals reach all
 * processes of a pipeline. */
static void child_set_stdio(const struct child *c)
{
    struct stat st;
    int fds[3];

    setsid();
    /* Duplicate all three descriptors first, so that none is overwritten. */
    for (int i = 0; i < 3; i++)
        if ((fds[i] = fcntl(c->stdio[i], F_DUPFD_CLOEXEC, 3)) < 0)
            child_fail(c, errno, "cannot keep descriptor %d: %s", i, strerror(errno));
    for (int i = 0; i < 3; i++)
        if (dup2(fds[i], i) < 0)
            child_fail(c, errno, "cannot set descriptor %d: %s", i, strerror(errno));
    if (!c->tty)
        return;
    if (ioctl(0, TIOCSCTTY, 0) < 0)
        child_fail(c, errno, "cannot set the controlling terminal: %s", strerror(errno));
    /* Make the task's user the owner of the terminal, so that the program can open
     * /dev/tty and change its modes. Do this only for a pty slave that the agent has
     * created: the agent could pass any descriptor, and /dev/ptmx is a terminal too. */
    if (c->spec->ids_set && fstat(0, &st) == 0 && S_ISCHR(st.st_mode) &&
        major(st.st_rdev) >= PTY_FIRST && major(st.st_rdev) <= PTY_LAST &&
        (!c->spec->no_links || st.st_uid == (uid_t)c->spec->owner))
        (void)!fchown(0, (uid_t)c->spec->uid, (gid_t)-1);
}

/* Activates the interface lo, which is down in a new network namespace. */
static void child_activate_loopback(void)
{
    struct ifreq r = { .ifr_name = "lo" };
    int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);

    if (fd < 0 || ioctl(fd, SIOCGIFFLAGS, &r) < 0)
        return;
    r.ifr_flags = (short)(r.ifr_flags | IFF_UP | IFF_RUNNING);
    (void)ioctl(fd, SIOCSIFFLAGS, &r);
    close(fd);
}

static void child_wait_for_go(const struct child *c)
{
    char byte;
    ssize_t n;

    do
        n = read(c->go, &byte, 1);
    while (n < 0 && errno == EINTR);
    if (n != 1)
        _exit(127); /* the supervisor is gone or has given up */
}

/* Enters the control group, unless the process was created in it (super_clone). Returns
 * a negative code on failure. */
static int child_enter_cgroup(const struct child *c, struct nm_error *reterr)
{
    return cgroup_can_enter(c->group) ? cgroup_enter(c->group, reterr) : 0;
}

static void child_set_oom_score(const struct child *c)
{
    char text[16];
    int64_t v = NM_MIN(NM_MAX(c->spec->oom_score_adj, -1000), 1000);

    snprintf(text, sizeof text, "%lld", (long long)v);
    /* Lowering the score requires CAP_SYS_RESOURCE; without it the task still runs.
     * Without root privileges the process can write this file only while it is dumpable.
     */
    if (geteuid() != 0 && v)
        prctl(PR_SET_DUMPABLE, 1);
    (void)file_write(AT_FDCWD, "/proc/self/oom_score_adj", text);
    prctl(PR_SET_DUMPABLE, 0);
}

/* ---- finding and executing the program --------------------------------------------- */
/* The program's path. It is searched with the privileges of the supervisor; execve() then
 * reports whether the task's user may run it. */
struct program {
    const struct child *c;
    char path[PATH_MAX];
};

static bool path_is_file(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 && !S_ISDIR(st.st_mode);
}

static bool program_is_in(struct program *p, const char *folder, size_t n,
                          const char *name)
{
    size_t k = n && folder[n - 1] == '/' ? n - 1 : n;

    return (size_t)snprintf(p->path, sizeof p->path, "%.*s/%s", (int)k, folder, name) <
               sizeof p->path &&
           path_is_file(p->path);
}

static bool program_is_on_path(struct program *p, const char *name)
{
    const char *path = nm_empty(p->c->spec->path) ? DEFAULT_PATH : p->c->spec->path;

    while (*path) {
        size_t n = strcspn(path, ":");

        if (n && program_is_in(p, path, n, name) && access(p->path, X_OK) == 0)
            return true;
        path += n + (path[n] == ':');
    }
    return false;
}

static void program_find(struct program *p)
{
    const nomad_strings *search = &p->c->spec->search;
    const char *name = p->c->argv[0];

    if (*name == '/') {
        snprintf(p->path, sizeof p->path, "%s", name);
        return;
    }
    for (uint32_t i = 0; i < search->n; i++)
        if (program_is_in(p, search->v[i], strlen(search->v[i]), name))
            return;
    if (strchr(name, '/'))
        child_fail(p->c, ENOENT, "exec: \"%s\": stat %s: no such file or directory", name,
                   name);
    if (!program_is_on_path(p, name))
        child_fail(p->c, ENOENT, "exec: \"%s\": executable file not found in $PATH",
                   name);
}

/* Sets the execute bits of the program `path` if it is inside the task's `folder`,
 * because downloaded and rendered files often lack them. Changes nothing else: follows no
 * links and enters no mount of other folders. */
static void program_make_executable_below(const char *folder, const char *path,
                                          uint64_t resolve, bool no_links)
{
    struct open_how how = { .flags = O_RDONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC,
                            .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS | resolve };
    size_t n = strlen(folder);
    int dir = -1, fd = -1;
    struct stat st;

    while (n && folder[n - 1] == '/')
        n--;
    if (strncmp(path, folder, n) != 0 || path[n] != '/' ||
        (dir = path_open(folder, no_links)) < 0)
        return;
    path += n + strspn(path + n, "/");
    fd = (int)syscall(SYS_openat2, dir, path, &how, sizeof how);
    if (fd >= 0 && fstat(fd, &st) == 0 && S_ISREG(st.st_mode) &&
        (st.st_mode & 0111) != 0111 &&
        /* a file with several hard links may belong to someone else */
        (!no_links || st.st_nlink == 1))
        (void)!fchmod(fd, (st.st_mode & 0777) | 0111);
    nm_closep(&fd);
    close(dir);
}

static void program_make_executable(const struct program *p)
{
    static const char *const own[] = { "/", "/alloc", "/secrets" };
    const struct exec_spec *s = p->c->spec;
    char folder[PATH_MAX];

    if (!nm_empty(s->root)) {
        for (size_t i = 0; i < NM_COUNT(own); i++)
            program_make_executable_below(own[i], p->path, RESOLVE_NO_XDEV, false);
    } else if (!nm_empty(s->own_dir)) {
        snprintf(folder, sizeof folder, "%s/%s", s->alloc_dir, s->own_dir);
        program_make_executable_below(folder, p->path, 0, s->no_links);
    }
}

static _Noreturn void program_execute(const struct program *p)
{
    const struct child *c = p->c;

    if (c->by_path)
        c->argv[0] = p->path;
    execve(p->path, (char *const *)c->argv, (char *const *)c->env);
    child_fail(c, errno, "fork/exec %s: %s", p->path,
               errno == ENOENT && path_is_file(p->path) ? "its interpreter does not exist"
               : errno == ENOENT                        ? "no such file or directory"
               : errno == EACCES                        ? "permission denied"
                                                        : strerror(errno));
}

/* Creates a missing folder below the task's root, as container runtimes do. Never changes
 * the node's own folders. Returns 0 or -errno. */
static int child_create_cwd(const char *cwd)
{
    _cleanup_close_ int root = open("/", O_PATH | O_DIRECTORY | O_CLOEXEC);
    int fd = root < 0 ? -errno : root_create(root, cwd, true);

    if (fd < 0)
        return fd;
    close(fd);
    return 0;
}

static void child_enter_cwd(const struct child *c)
{
    const char *cwd = nm_empty(c->cwd) ? "/" : c->cwd;
    int code = chdir(cwd) < 0 ? -errno : 0;

    if (code == -ENOENT && !nm_empty(c->spec->root)) {
        code = child_create_cwd(cwd);
        if (code < 0)
            child_fail(c, code, "cannot create the working directory '%s': %s", cwd,
                       strerror(-code));
        code = chdir(cwd) < 0 ? -errno : 0;
    }
    if (code < 0)
        child_fail(c, code, "cannot enter the working directory '%s': %s", cwd,
                   strerror(-code));
}

/* Runs the last steps and executes the program, for a task or for a command inside a
 * task. */
static _Noreturn void child_prepare_and_execute(const struct child *c)
{
    struct program p = { .c = c };

    /* Disable core dumps until the program starts: the process still has root privileges,
     * and the file would be written to an arbitrary folder. */
    prctl(PR_SET_DUMPABLE, 0);
    nm_guard_set_core_limit(false);
    child_set_rlimits(c);
    program_find(&p);
    program_make_executable(&p);
    /* If the agent is not root, enter the working directory only after switching to the
     * task's user. Otherwise the task could access a folder whose parent is closed to
     * that user. */
    if (!c->spec->no_links)
        child_enter_cwd(c);
    child_become_user(c);
    if (c->spec->no_links)
        child_enter_cwd(c);
    /* Die with the supervisor: without a supervisor, nothing could stop the task or
     * report its exit. */
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (!(c->spec->flags & NOMAD_NS_PID) && getppid() != c->parent)
        _exit(127);
    program_execute(&p);
}

void child_run(const struct child *c)
{
    struct nm_error e = { 0 };
    int code;

    child_reset_signals();
    child_set_stdio(c);
    child_wait_for_go(c);
    code = child_enter_cgroup(c, &e);
    if (code < 0 && c->spec->flags & NOMAD_CGROUP)
        child_fail(c, code, "%s", e.what);
    child_set_oom_score(c); /* while the host's /proc is visible */
    if (c->netns >= 0 && setns(c->netns, CLONE_NEWNET) < 0)
        child_fail(c, errno, "cannot join the network namespace '%s': %s", c->spec->netns,
                   strerror(errno));
    if (child_clone_flags(c->spec) & CLONE_NEWNET)
        child_activate_loopback();
    if (!nm_empty(c->spec->hostname) &&
        sethostname(c->spec->hostname, strlen(c->spec->hostname)) < 0)
        child_fail(c, errno, "cannot set the hostname: %s", strerror(errno));
    /* Use unshare() instead of a clone flag: the root of the namespace is the current
     * control group of the process, which may have entered its group only after the
     * clone. */
    if (spec_has_own_cgroup_view(c->spec) && unshare(CLONE_NEWCGROUP) < 0)
        child_fail(c, errno, "cannot create a cgroup namespace: %s", strerror(errno));
    if (child_clone_flags(c->spec) & CLONE_NEWNS)
        root_enter(c);
    child_prepare_and_execute(c);
}

void child_run_in_task(const struct child *c, int task_pidfd, int pid_pipe)
{
    int flags = child_clone_flags(c->spec) | (c->netns >= 0 ? CLONE_NEWNET : 0) |
                (spec_has_own_cgroup_view(c->spec) ? CLONE_NEWCGROUP : 0);
    int64_t pid;

    child_wait_for_go(c);
    (void)child_enter_cgroup(c, NM_UNREAD);
    child_set_oom_score(c);
    if (flags && setns(task_pidfd, flags) < 0)
        child_fail(c, errno, "cannot enter the task's namespaces: %s", strerror(errno));
    /* CLONE_PARENT makes the command a child of the supervisor, which waits for it. This
     * process then exits. */
    pid = syscall(SYS_clone, CLONE_PARENT | SIGCHLD, NULL, NULL, NULL, NULL);
    if (pid < 0)
        child_fail(c, errno, "cannot create a process: %s", strerror(errno));
    if (pid > 0) {
        if (write(pid_pipe, &pid, sizeof pid) != sizeof pid)
            _exit(1);
        _exit(0);
    }
    close(pid_pipe);
    child_reset_signals();
    child_set_stdio(c);
    child_prepare_and_execute(c);
}
