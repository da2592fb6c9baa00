/* SPDX-License-Identifier: Apache-2.0 */
/* Prepares a newly cloned process (control group, namespaces, stdio, privileges) and
 * executes the task's program in it (child.h).
 *
 * The job chooses the program and the working directory, and /proc/self/fd turns each
 * descriptor into a path. The process therefore closes the supervisor's descriptors
 * before it resolves such a path; close-on-exec would take effect too late. */
#include "executor/child.h"
#include "executor/isolation/root.h"

#include <fcntl.h>
#include <linux/capability.h>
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
#define LOOP_TEXT "the path contains a loop, or a link of a process in /proc"
#define DEFAULT_PATH "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

void child_fail(const struct executor_child *child, int code, const char *fmt, ...)
{
    char text[1024];
    va_list ap;
    int n = snprintf(text, sizeof text, "%d ", code < 0 ? -code : code);

    va_start(ap, fmt);
    vsnprintf(text + n, sizeof text - (size_t)n, fmt, ap);
    va_end(ap);
    while (write(child->why, text, strlen(text)) < 0 && errno == EINTR)
        ;
    _exit(127);
}

int child_clone_flags(const struct exec_spec *spec)
{
    int flags = 0;

    if (spec->flags & NOMAD_NS_MOUNT || !nm_empty(spec->root))
        flags |= CLONE_NEWNS;
    if (spec->flags & NOMAD_NS_PID)
        flags |= CLONE_NEWPID;
    if (spec->flags & NOMAD_NS_IPC)
        flags |= CLONE_NEWIPC;
    if (spec->flags & NOMAD_NS_NET && nm_empty(spec->netns))
        flags |= CLONE_NEWNET;
    if (!nm_empty(spec->hostname))
        flags |= CLONE_NEWUTS;
    return flags;
}

/* Returns true if the task sees only its own control group. */
static bool spec_has_own_cgroup_view(const struct exec_spec *spec)
{
    return !nm_empty(spec->root) && spec->flags & NOMAD_DEV && spec->flags & NOMAD_CGROUP;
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

static void child_set_stdio(const struct executor_child *child)
{
    int fds[3];

    /* Duplicate all three descriptors first, so that none is overwritten. */
    for (int i = 0; i < 3; i++)
        if ((fds[i] = fcntl(child->stdio[i], F_DUPFD_CLOEXEC, 3)) < 0)
            child_fail(child, errno, "cannot keep descriptor %d: %s", i, strerror(errno));
    for (int i = 0; i < 3; i++)
        if (dup2(fds[i], i) < 0)
            child_fail(child, errno, "cannot set descriptor %d: %s", i, strerror(errno));
}

/* Starts a session, so that signals reach all processes of a pipeline. */
static void child_start_session(const struct executor_child *child)
{
    setsid();
    if (child->tty && ioctl(0, TIOCSCTTY, 0) < 0)
        child_fail(child, errno, "cannot set the controlling terminal: %s",
                   strerror(errno));
}

/* Makes the task's user the owner of the terminal, so that the program can open /dev/tty
 * and change its modes. Does this only for a pty slave that the agent has created: the
 * agent could pass any descriptor, and /dev/ptmx is a terminal too. */
static void child_set_terminal_owner(const struct executor_child *child)
{
    struct stat st;

    if (child->tty && child->spec->ids_set && fstat(0, &st) == 0 && S_ISCHR(st.st_mode) &&
        major(st.st_rdev) >= PTY_FIRST && major(st.st_rdev) <= PTY_LAST &&
        (!child->spec->no_links || st.st_uid == (uid_t)child->spec->owner))
        (void)!fchown(0, (uid_t)child->spec->uid, (gid_t)-1);
}

/* Activates the interface lo, which is down in a new network namespace. */
static void child_activate_loopback(void)
{
    struct ifreq ifreq = { .ifr_name = "lo" };
    int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);

    if (fd < 0 || ioctl(fd, SIOCGIFFLAGS, &ifreq) < 0)
        return;
    ifreq.ifr_flags = (short)(ifreq.ifr_flags | IFF_UP | IFF_RUNNING);
    (void)ioctl(fd, SIOCSIFFLAGS, &ifreq);
    close(fd);
}

static void child_wait_for_go(const struct executor_child *child)
{
    char byte;
    ssize_t n;

    do
        n = read(child->go, &byte, 1);
    while (n < 0 && errno == EINTR);
    if (n != 1)
        _exit(127); /* the supervisor is gone or has given up */
}

/* Enters the control group, unless the process was created in it (super_clone). Returns
 * a negative code on failure. */
static int child_enter_cgroup(const struct executor_child *child, struct nm_error *reterr)
{
    return cgroup_can_enter(child->group) ? cgroup_enter(child->group, reterr) : 0;
}

static void child_set_oom_score(const struct executor_child *child)
{
    char text[16];
    int64_t v = NM_MIN(NM_MAX(child->spec->oom_score_adj, -1000), 1000);

    snprintf(text, sizeof text, "%lld", (long long)v);
    /* Lowering the score requires CAP_SYS_RESOURCE; without it the task still runs.
     * Without root privileges the process can write this file only while it is dumpable.
     */
    if (geteuid() != 0 && v)
        prctl(PR_SET_DUMPABLE, 1);
    (void)file_write(AT_FDCWD, "/proc/self/oom_score_adj", text);
    prctl(PR_SET_DUMPABLE, 0);
}

/* Closes all descriptors except stdio and the pipes `why` and `other`. */
static void child_close_descriptors(const struct executor_child *child, int other)
{
    const int kept[] = { NM_MIN(child->why, other), NM_MAX(child->why, other), INT_MAX };
    int first = STDERR_FILENO + 1;

    for (size_t i = 0; i < NM_COUNT(kept); i++) {
        if (first < kept[i] && syscall(SYS_close_range, first, kept[i] - 1, 0) < 0)
            child_fail(child, errno, "cannot close the descriptors of the supervisor: %s",
                       strerror(errno));
        if (kept[i] < INT_MAX)
            first = kept[i] + 1;
    }
}

/* Opens a path of the job with O_PATH, or returns -errno. In a task with its own root,
 * links such as /proc/1/root are refused, because they can lead out of this root. */
static int child_open_path(const struct executor_child *child, const char *path)
{
    _cleanup_close_ int root = -1;
    int file;

    if (nm_empty(child->spec->root)) {
        file = open(path, O_PATH | O_CLOEXEC);
        return file < 0 ? -errno : file;
    }
    root = open("/", O_PATH | O_DIRECTORY | O_CLOEXEC);
    return root < 0 ? -errno : root_open(root, path);
}

/* ---- finding and executing the program --------------------------------------------- */
/* The status of the folders of a task with its own root, as the node sees them. In the
 * task, a volume can cover each of them. A missing folder has only zeros. */
struct own_folders {
    struct stat root, shared;
};

/* Must run before the process enters the task's root. */
static struct own_folders own_folders_find(const struct exec_spec *spec)
{
    _cleanup_close_ int root = -1, alloc = -1;
    _cleanup_free_ char *alloc_path = NULL;
    struct own_folders own = { 0 };

    if (nm_empty(spec->root))
        return own;
    alloc_path = nm_asprintf("%s/%s", spec->alloc_dir, nm_s(spec->own_dir));
    alloc = path_open(alloc_path, spec->no_links);
    root = path_open(spec->root, spec->no_links);
    if (alloc >= 0)
        (void)fstatat(alloc, "alloc", &own.shared, AT_SYMLINK_NOFOLLOW);
    if (root >= 0)
        (void)fstat(root, &own.root);
    return own;
}

/* The program's path. It is searched with the privileges of the supervisor; execve() then
 * reports whether the task's user may run it. */
struct child_program {
    const struct executor_child *child;
    char path[PATH_MAX];
};

static bool program_is_file(const struct child_program *program)
{
    _cleanup_close_ int file = child_open_path(program->child, program->path);
    struct stat st;

    return file >= 0 && fstat(file, &st) == 0 && !S_ISDIR(st.st_mode);
}

static bool program_is_in(struct child_program *program, const char *folder,
                          size_t length, const char *name)
{
    size_t k = length && folder[length - 1] == '/' ? length - 1 : length;

    return (size_t)snprintf(program->path, sizeof program->path, "%.*s/%s", (int)k,
                            folder, name) < sizeof program->path &&
           program_is_file(program);
}

static bool program_is_on_path(struct child_program *program, const char *name)
{
    const char *path =
        nm_empty(program->child->spec->path) ? DEFAULT_PATH : program->child->spec->path;

    while (*path) {
        size_t n = strcspn(path, ":");

        if (n && program_is_in(program, path, n, name) &&
            access(program->path, X_OK) == 0)
            return true;
        path += n + (path[n] == ':');
    }
    return false;
}

static void program_find(struct child_program *program)
{
    const nomad_strings *search = &program->child->spec->search;
    const char *name = program->child->argv[0];

    if (*name == '/') {
        _cleanup_close_ int file = child_open_path(program->child, name);

        if (file == -ELOOP)
            child_fail(program->child, ELOOP, "cannot run '%s': " LOOP_TEXT, name);
        /* Nomad also searches an absolute path below local/. */
        if (file == -ENOENT && program->child->by_path &&
            program->child->spec->flags & EXEC_OWN_FILES_ON_TOP &&
            !nm_empty(program->child->spec->root) &&
            program_is_in(program, "/local", strlen("/local"), name + 1))
            return;
        /* A path that was not checked must not reach execve(). EACCES is the exception:
         * a network file system can refuse root and admit the task's user. */
        if (file < 0 && file != -EACCES && !nm_empty(program->child->spec->root))
            child_fail(program->child, file, "fork/exec %.800s: %s", name,
                       file == -ENOENT ? "no such file or directory" : strerror(-file));
        if ((size_t)snprintf(program->path, sizeof program->path, "%s", name) >=
            sizeof program->path)
            child_fail(program->child, ENAMETOOLONG, "fork/exec %.800s: %s", name,
                       strerror(ENAMETOOLONG));
        return;
    }
    for (uint32_t i = 0; i < search->n; i++)
        if (program_is_in(program, search->v[i], strlen(search->v[i]), name))
            return;
    if (strchr(name, '/'))
        child_fail(program->child, ENOENT,
                   "exec: \"%s\": stat %s: no such file or directory", name, name);
    if (!program_is_on_path(program, name))
        child_fail(program->child, ENOENT,
                   "exec: \"%s\": executable file not found in $PATH", name);
}

/* Opens a regular file below `folder` without following links, and stores its status.
 * Returns -1 if the file has another type, or cannot be opened. */
static int program_open_below(const struct exec_spec *spec, int folder, const char *path,
                              uint64_t flags, struct stat *ret)
{
    struct open_how how = { .flags = flags | O_CLOEXEC,
                            .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS };
    int file;

    if (!nm_empty(spec->root))
        how.resolve |= RESOLVE_NO_XDEV;
    file = (int)syscall(SYS_openat2, folder, path, &how, sizeof how);
    if (file < 0 || (fstat(file, ret) == 0 && S_ISREG(ret->st_mode)))
        return file;
    close(file);
    return -1;
}

/* Sets the execute bits of the program if it is inside the task's `folder`, because
 * downloaded and rendered files often lack them. Changes nothing else: follows no links,
 * enters no mount of other folders, and opens no device. If `expected` is not NULL, the
 * folder must be this file. */
static void program_make_executable_below(const struct child_program *program,
                                          const char *folder, const struct stat *expected)
{
    const struct exec_spec *spec = program->child->spec;
    _cleanup_close_ int dir = -1, located = -1, file = -1;
    bool own_root = !nm_empty(spec->root);
    const char *path = program->path;
    size_t n = strlen(folder);
    struct stat st;

    while (n && folder[n - 1] == '/')
        n--;
    if (strncmp(path, folder, n) != 0 || path[n] != '/')
        return;
    /* In the task's root, the job can replace the folder itself by a link. */
    dir = path_open(folder, own_root || spec->no_links);
    if (dir < 0 || fstat(dir, &st) < 0)
        return;
    if (expected && (st.st_dev != expected->st_dev || st.st_ino != expected->st_ino))
        return;
    path += n + strspn(path + n, "/");
    located = program_open_below(spec, dir, path, O_PATH, &st);
    if (located < 0 || (st.st_mode & 0111) == 0111)
        return;
    /* fchmod() refuses O_PATH, and the job controls what /proc/self/fd is. */
    file = program_open_below(spec, dir, path, O_RDONLY | O_NONBLOCK | O_NOCTTY, &st);
    /* A file with several hard links may belong to someone else. */
    if (file >= 0 && (own_root || !spec->no_links || st.st_nlink == 1))
        (void)!fchmod(file, (st.st_mode & 0777) | 0111);
}

static void program_make_executable(const struct child_program *program,
                                    const struct own_folders *own)
{
    const struct exec_spec *spec = program->child->spec;
    char folder[PATH_MAX];

    if (!nm_empty(spec->root)) {
        program_make_executable_below(program, "/", &own->root);
        program_make_executable_below(program, "/alloc", &own->shared);
    } else if (!nm_empty(spec->own_dir) &&
               (size_t)snprintf(folder, sizeof folder, "%s/%s", spec->alloc_dir,
                                spec->own_dir) < sizeof folder) {
        program_make_executable_below(program, folder, NULL);
    }
}

[[noreturn]] static void program_execute(const struct child_program *program)
{
    const struct executor_child *child = program->child;
    const char *reason;
    int code;

    /* Die with the supervisor: without a supervisor, nothing could stop the task or
     * report its exit. */
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (!(child->spec->flags & NOMAD_NS_PID) && getppid() != child->parent)
        _exit(127);
    if (child->by_path)
        child->argv[0] = program->path;
    execve(program->path, (char *const *)child->argv, (char *const *)child->env);
    code = errno;
    if (code == ENOENT && access(program->path, F_OK) == 0)
        reason = "its interpreter does not exist";
    else if (code == ENOENT)
        reason = "no such file or directory";
    else
        reason = code == EACCES ? "permission denied" : strerror(code);
    child_fail(child, code, "fork/exec %s: %s", program->path, reason);
}

/* Creates a missing folder below the task's root, as container runtimes do. Never changes
 * the node's own folders. Returns its descriptor or -errno. */
static int child_create_cwd(const char *cwd)
{
    _cleanup_close_ int root = open("/", O_PATH | O_DIRECTORY | O_CLOEXEC);

    return root < 0 ? -errno : root_create(root, cwd, true);
}

static void child_enter_cwd(const struct executor_child *child)
{
    const char *cwd = nm_empty(child->cwd) ? "/" : child->cwd;
    int folder = child_open_path(child, cwd), code;

    if (folder == -ENOENT && !nm_empty(child->spec->root)) {
        folder = child_create_cwd(cwd);
        if (folder < 0)
            child_fail(child, folder, "cannot create the working directory '%s': %s", cwd,
                       strerror(-folder));
    }
    code = folder >= 0 && fchdir(folder) < 0 ? -errno : folder;
    if (code < 0)
        child_fail(child, code, "cannot enter the working directory '%s': %s", cwd,
                   code == -ELOOP ? LOOP_TEXT : strerror(-code));
    close(folder);
}

/* Finds the program and drops the privileges, for a task or for a command inside a task.
 */
static void program_prepare(struct child_program *program, const struct own_folders *own)
{
    const struct executor_child *child = program->child;

    /* Disable core dumps until the program starts: the process still has root privileges,
     * and the file would be written to an arbitrary folder. */
    prctl(PR_SET_DUMPABLE, 0);
    nm_guard_set_core_limit(false);
    child_set_terminal_owner(child);
    child_set_rlimits(child);
    program_find(program);
    program_make_executable(program, own);
    /* If the agent is not root or the task is hardened, the task's user must enter the
     * working directory. Otherwise the task could access a folder whose parent is closed
     * to that user. An agent of root first creates a missing folder. */
    if (!child->spec->no_links)
        child_enter_cwd(child);
    /* The filter can refuse openat2(), so it comes last. Without no_new_privs, however,
     * only a privileged process can install it. */
    if (!(child->spec->flags & NOMAD_NO_NEW_PRIVS))
        child_install_filter(child);
    child_become_user(child);
    if (child->spec->no_links ||
        (child->spec->flags & NOMAD_NO_NEW_PRIVS && !nm_empty(child->spec->root)))
        child_enter_cwd(child);
    if (child->spec->flags & NOMAD_NO_NEW_PRIVS)
        child_install_filter(child);
}

void child_run(const struct executor_child *child)
{
    const struct own_folders own = own_folders_find(child->spec);
    struct child_program program = { .child = child };
    struct nm_error error = { 0 };
    int code;

    child_reset_signals();
    child_set_stdio(child);
    child_start_session(child);
    child_wait_for_go(child);
    code = child_enter_cgroup(child, &error);
    if (code < 0 && child->spec->flags & NOMAD_CGROUP)
        child_fail(child, code, "%s", error.what);
    child_set_oom_score(child); /* while the host's /proc is visible */
    if (child->netns >= 0 && setns(child->netns, CLONE_NEWNET) < 0)
        child_fail(child, errno, "cannot join the network namespace '%s': %s",
                   child->spec->netns, strerror(errno));
    if (child_clone_flags(child->spec) & CLONE_NEWNET)
        child_activate_loopback();
    if (!nm_empty(child->spec->hostname) &&
        sethostname(child->spec->hostname, strlen(child->spec->hostname)) < 0)
        child_fail(child, errno, "cannot set the hostname: %s", strerror(errno));
    /* Use unshare() instead of a clone flag: the root of the namespace is the current
     * control group of the process, which may have entered its group only after the
     * clone. */
    if (spec_has_own_cgroup_view(child->spec) && unshare(CLONE_NEWCGROUP) < 0)
        child_fail(child, errno, "cannot create a cgroup namespace: %s", strerror(errno));
    if (child_clone_flags(child->spec) & CLONE_NEWNS)
        root_enter(child);
    child_close_descriptors(child, child->why);
    program_prepare(&program, &own);
    program_execute(&program);
}

/* Returns true if a hardened task can take over each process that it sees. */
static bool spec_allows_tracing(const struct exec_spec *spec)
{
    uint64_t capabilities;
    const char *invalid;

    return spec->flags & NOMAD_NO_NEW_PRIVS &&
           caps_parse(&spec->capabilities, &capabilities, &invalid) == 0 &&
           capabilities & UINT64_C(1) << CAP_SYS_PTRACE;
}

void child_run_in_task(const struct executor_child *child, int task_pidfd, int pid_pipe)
{
    const struct own_folders own = own_folders_find(child->spec);
    int flags = child_clone_flags(child->spec) | (child->netns >= 0 ? CLONE_NEWNET : 0) |
                (spec_has_own_cgroup_view(child->spec) ? CLONE_NEWCGROUP : 0);
    struct child_program program = { .child = child };
    bool prepares_early = spec_allows_tracing(child->spec);
    struct nm_error error = { 0 };
    int64_t pid;
    int code;

    child_wait_for_go(child);
    code = child_enter_cgroup(child, &error);
    if (code < 0 && child->spec->flags & NOMAD_CGROUP)
        child_fail(child, code, "%s", error.what);
    child_set_oom_score(child);
    if (flags && setns(task_pidfd, flags) < 0)
        child_fail(child, errno, "cannot enter the task's namespaces: %s",
                   strerror(errno));
    /* The task can see the next process, which must not inherit anything of the node. */
    child_set_stdio(child);
    child_close_descriptors(child, pid_pipe);
    /* A tracer must not meet a process of root. Other tasks prepare later, because the
     * supervisor waits for this process, and a file of the task can block. */
    if (prepares_early) {
        setsid(); /* Otherwise kill(0, ...) in the next process reaches the supervisor. */
        program_prepare(&program, &own);
    }
    /* CLONE_PARENT makes the command a child of the supervisor, which waits for it. This
     * process then exits. */
    pid = syscall(SYS_clone, CLONE_PARENT | SIGCHLD, NULL, NULL, NULL, NULL);
    if (pid < 0)
        child_fail(child, errno, "cannot create a process: %s", strerror(errno));
    if (pid > 0) {
        if (write(pid_pipe, &pid, sizeof pid) != sizeof pid)
            _exit(1);
        _exit(0);
    }
    close(pid_pipe);
    child_reset_signals();
    child_start_session(child);
    if (!prepares_early)
        program_prepare(&program, &own);
    program_execute(&program);
}
