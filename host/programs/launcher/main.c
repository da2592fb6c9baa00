/* SPDX-License-Identifier: Apache-2.0 */
/* The main loop of nomad-launcher <executor> <data dir> <alloc dir> [--tasks], which
 * serves the agent's requests for privileged operations (launcher.h).
 *
 * The agent starts it with a stream socket as descriptor 3. It performs the operations of
 * ops.tbl.h and nothing else. It exits when the socket closes and then kills workers,
 * runs (programs of launcher_run) and jobs (operations in a child process); supervisors
 * continue.
 *
 * [I1] Only one launcher works in a data directory at a time. It holds a lock, and so
 * does every supervisor until its task runs; the next launcher waits for the lock.
 * Therefore the folder of supervisors is complete when the next launcher reads it:
 * nothing that an earlier launcher started is added later. A start that hangs fails a few
 * seconds after its launcher has exited, and so releases the lock. */
#include <dirent.h>
#include <fcntl.h>
#include <grp.h>
#include <poll.h>
#include <signal.h>
#include <sys/file.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/crypto/guard.h"
#include "base/crypto/secret.h"
#include "base/descriptors.h"
#include "launcher/network/firewall.h"
#include "launcher/serve.h"

#define CHILDREN_MAX 4096 /* pipes that are watched at the same time */
#define LOCK_AGAIN_MS 5
#define FILES_MIN 1024

/* ---- answers ----------------------------------------------------------------------- */
void serve_reply_full(struct launcher_state *launcher, struct frame_reply *reply,
                      const char *error, const void *bytes, size_t size, int fd)
{
    struct nm_buf buffer = { 0 };

    reply->error_n = (uint32_t)(*error ? strlen(error) + 1 : 0);
    reply->bytes_n = (uint32_t)size;
    reply->size = (uint32_t)(sizeof *reply + reply->error_n + size);
    reply->fds_n = fd >= 0;
    nm_buf_put(&buffer, reply, sizeof *reply);
    nm_buf_put(&buffer, error, reply->error_n);
    nm_buf_put(&buffer, bytes, size);
    nm_list_add(&launcher->out, &outframe_new(buffer.p, buffer.n, &fd, fd >= 0)->link);
    nm_buf_done(&buffer);
    (void)outframes_flush(
        &launcher->out, launcher->fd); /* if the agent is gone, the next read shows it */
}

void serve_reply(struct launcher_state *launcher, uint64_t seq, int code,
                 const char *error)
{
    struct frame_reply reply = { .seq = seq, .code = code };

    serve_reply_full(launcher, &reply, error, NULL, 0, -1);
}

/* ---- child processes --------------------------------------------------------------- */
struct child_process *child_add(struct launcher_state *launcher, enum child_kind kind,
                                int64_t pid, uint64_t seq, int pipe)
{
    struct child_process *process = nm_alloc(sizeof *process);

    process->kind = kind;
    process->pid = pid;
    process->seq = seq;
    process->pipe = pipe;
    process->listener = -1;
    nm_list_add(&launcher->children, &process->link);
    return process;
}

void child_reset_process(const struct launcher_state *launcher)
{
    sigset_t none;

    /* Leave the agent's terminal: otherwise its user could suspend this root process
     * between a check and the action that relies on it. */
    (void)setsid();
    for (int i = 1; i < NSIG; i++)
        signal(i, SIG_DFL);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    (void)setrlimit(RLIMIT_NOFILE, &launcher->file_limit);
    nm_guard_set_core_limit(false);
}

void child_die_with_parent(pid_t parent)
{
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != parent)
        _exit(127);
}

static void child_free(struct child_process *process)
{
    nm_list_del(&process->link);
    nm_closep(&process->pipe);
    nm_closep(&process->listener);
    nm_buf_done(&process->output);
    free(process->id);
    free(process);
}

/* Sends the answer of a job (an operation in a child process), whose output is "<errno>
 * <message>" or "0 <data>". */
static void job_on_answer(struct launcher_state *launcher, struct child_process *process)
{
    const char *text = nm_buf_cstr(&process->output);
    struct frame_reply reply = { .seq = process->seq };
    int code = 0, at = 0;

    if (process->output.n && sscanf(text, "%d %n", &code, &at) == 1 && at && !code)
        serve_reply_full(launcher, &reply, "", text + at, strlen(text + at),
                         process->listener);
    else if (at)
        serve_reply(launcher, process->seq, -code, text + at);
    else
        serve_reply_full(launcher,
                         &(struct frame_reply){ .seq = process->seq,
                                                .code = -EIO,
                                                .fault = FRAME_FAULT_EXITED },
                         "the launcher's helper process exited", NULL, 0, -1);
    nm_closep(&process->listener);
    process->listener = -1;
    process->seq = 0;
}

/* Handles a change of a child process. Its result is complete when its pipe is closed and
 * it was reaped. Executors and jobs may continue to run after their answer. The exit
 * status of a worker is kept until the agent requests it. */
static void child_on_change(struct launcher_state *launcher,
                            struct child_process *process)
{
    if (process->kind == CHILD_EXECUTOR && process->pipe < 0 && process->seq)
        executor_on_answer(launcher, process);
    if (process->kind == CHILD_JOB && process->pipe < 0 && process->seq)
        job_on_answer(launcher, process);
    if (!process->reaped || process->pipe >= 0)
        return;
    if (process->kind == CHILD_RUN && process->seq)
        run_on_exit(launcher, process);
    if (process->kind == CHILD_WORKER && !process->seq)
        return;
    if (process->kind == CHILD_WORKER)
        worker_on_exit(launcher, process);
    child_free(process);
}

static void child_read_pipe(struct launcher_state *launcher,
                            struct child_process *process)
{
    char buf[32 << 10];
    ssize_t n = read(process->pipe, buf, sizeof buf);

    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (n > 0) {
        if (process->output.n < LAUNCHER_OUTPUT_MAX)
            nm_buf_put(&process->output, buf,
                       NM_MIN((size_t)n, LAUNCHER_OUTPUT_MAX - process->output.n));
        return;
    }
    close(process->pipe);
    process->pipe = -1;
    child_on_change(launcher, process);
}

/* Kills the processes that a run (launcher_run) or a plugin worker has started. Otherwise
 * the children of a run could keep its output open. And if an unresponsive worker was
 * killed, its children would run beside the children of the next worker. */
static void child_kill_group(const struct launcher_state *launcher, pid_t pid)
{
    NM_LIST_EACH (it, &launcher->children) {
        const struct child_process *process =
            NM_CONTAINER(it, struct child_process, link);

        if (process->pid == pid &&
            (process->kind == CHILD_RUN || process->kind == CHILD_WORKER) &&
            !process->reaped)
            (void)kill(-pid, SIGKILL);
    }
}

static void child_reap_all(struct launcher_state *launcher)
{
    siginfo_t si = { 0 };
    int status;
    pid_t pid;

    /* Inspect the process before reaping it: until then its pid and process group cannot
     * be reused. */
    while (waitid(P_ALL, 0, &si, WEXITED | WNOHANG | WNOWAIT) == 0 &&
           (pid = si.si_pid) > 0) {
        child_kill_group(launcher, pid);
        (void)waitpid(pid, &status, 0);
        NM_LIST_EACH_SAFE (it, &launcher->children) {
            struct child_process *process = NM_CONTAINER(it, struct child_process, link);

            if (process->pid != pid || process->reaped)
                continue;
            process->reaped = true;
            process->status = status;
            child_on_change(launcher, process);
            break;
        }
        si.si_pid = 0;
    }
}

/* Kills processes that have exceeded their deadline. Returns the time until the next
 * deadline in milliseconds, or -1. */
static int child_check_deadlines(struct launcher_state *launcher)
{
    int64_t now = nm_mono_ns(), next = INT64_MAX;

    NM_LIST_EACH (it, &launcher->children) {
        struct child_process *process = NM_CONTAINER(it, struct child_process, link);

        if (!process->deadline_ns || process->reaped)
            continue;
        if (process->deadline_ns <= now && !process->timed_out) {
            process->timed_out = true;
            (void)kill(-(pid_t)process->pid, SIGKILL);
            (void)kill((pid_t)process->pid, SIGKILL);
        } else if (!process->timed_out) {
            next = NM_MIN(next, process->deadline_ns - now);
        }
    }
    return next == INT64_MAX ? -1
                             : (int)NM_MIN(next / NM_MILLISECOND + 1, (int64_t)INT_MAX);
}

/* ---- requests ---------------------------------------------------------------------- */
static void op_kill(struct launcher_state *launcher, const struct op_request *request)
{
    NM_LIST_EACH (it, &launcher->children) {
        struct child_process *process = NM_CONTAINER(it, struct child_process, link);

        if (process->pid == request->f.v[0] && !process->reaped &&
            (process->kind == CHILD_WORKER || process->kind == CHILD_RUN))
            (void)kill((pid_t)process->pid, (int)request->f.v[1]);
    }
}

static int op_wait(struct launcher_state *launcher, const struct op_request *request,
                   struct nm_error *error)
{
    NM_LIST_EACH (it, &launcher->children) {
        struct child_process *process = NM_CONTAINER(it, struct child_process, link);

        if (process->pid != request->f.v[0] || process->kind != CHILD_WORKER ||
            process->seq)
            continue;
        process->seq = request->f.seq;
        child_on_change(launcher, process);
        return 0;
    }
    return nm_fail(error, -ESRCH, "the plugin's worker process does not exist");
}

void job_send_answer(struct launcher_state *launcher, int code, const char *text)
{
    char line[2200];

    snprintf(line, sizeof line, "%d %s", -code, text);
    if (launcher->answer >= 0)
        (void)!write(launcher->answer, line, strlen(line));
    nm_closep(&launcher->answer);
}

/* Closes what a child process must not keep while it waits for the lock of a task's file.
 * It cannot be killed then, but it completes at most one more system call. */
static void job_close_shared(struct launcher_state *launcher)
{
    close(launcher->fd);
    close(launcher->lock);
    NM_LIST_EACH (it, &launcher->children) {
        const struct child_process *process =
            NM_CONTAINER(it, struct child_process, link);

        nm_closep(&process->listener);
        nm_closep(&process->pipe); /* It shows a supervisor that the launcher lives. */
    }
}

/* Runs an operation in a child process, which sends its answer through a pipe. */
static int op_run_in_child(struct launcher_state *launcher,
                           const struct op_request *request, struct nm_error *error,
                           int (*fn)(struct launcher_state *launcher,
                                     const struct op_request *request,
                                     struct nm_error *error))
{
    pid_t self = getpid(), pid;
    _cleanup_close_ int listener = -1;
    int ends[2], code;

    if (request->f.op == OP_LISTEN &&
        (listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0)) < 0)
        return nm_fail(error, -errno, "cannot create a socket: %s", nm_code_text(-errno));
    if (pipe2(ends, O_CLOEXEC | O_NONBLOCK) < 0)
        return nm_fail(error, -errno, "cannot create a pipe: %s", nm_code_text(-errno));
    pid = fork();
    if (pid < 0) {
        code = -errno;
        close(ends[0]);
        close(ends[1]);
        return nm_fail(error, code, "cannot create a process: %s", nm_code_text(code));
    }
    if (pid == 0) {
        child_reset_process(launcher);
        child_die_with_parent(self);
        if (frame_get_op_files(request->f.op) != OP_FILES_NONE &&
            request->f.op != OP_DISK)
            job_close_shared(launcher);
        launcher->answer = ends[1];
        launcher->listener = listener;
        code = fn(launcher, request, error);
        job_send_answer(launcher, code, error->what);
        _exit(0);
    }
    close(ends[1]);
    child_add(launcher, CHILD_JOB, pid, request->f.seq, ends[0])->listener = listener;
    listener = -1;
    return 0;
}

int policy_still_allows_folders(struct launcher_state *launcher, struct nm_error *error)
{
    int code;

    if (!launcher->file)
        return 0;
    code = policy_reload(POLICY_PATH, launcher->file, error);
    if (code == 0)
        code = host_path_check_data_dir(launcher->policy, launcher->data_dir, error);
    return code < 0
               ? code
               : host_path_check_data_dir(launcher->policy, launcher->alloc_dir, error);
}

static void op_dispatch(struct launcher_state *launcher, const struct op_request *request)
{
    typedef int op_fn(struct launcher_state * launcher, const struct op_request *request,
                      struct nm_error *error);
    static const struct {
        op_fn *fn;
        uint32_t strings; /* minimum number of strings */
        enum { NOW, CHILD, LATER } how;
    } ops[OPS] = {
        [OP_EXEC] = { op_exec, 1, LATER },
        [OP_CHECK] = { op_check, 0, CHILD },
        [OP_CLEAN] = { op_clean, 1, CHILD },
        [OP_WORKER] = { op_worker, 1, LATER },
        [OP_RUN] = { op_run, 2, LATER },
        [OP_WAIT] = { op_wait, 0, LATER },
        [OP_MKDIR] = { op_mkdir, 2, CHILD },
        [OP_WRITE] = { op_write, 2, CHILD },
        [OP_CHOWN] = { op_chown, 2, CHILD },
        [OP_FOLDERS] = { op_folders, 3, CHILD },
        [OP_REMOVE] = { op_remove, 1, CHILD },
        [OP_RENAME] = { op_rename, 2, CHILD },
        [OP_MERGE] = { op_merge, 2, CHILD },
        [OP_OWNERS] = { op_owners, 2, CHILD },
        [OP_VOLUME_CREATE] = { op_volume_create, 3, CHILD },
        [OP_VOLUME_REMOVE] = { op_volume_remove, 2, CHILD },
        [OP_BIND] = { op_bind, 3, CHILD },
        [OP_BIND_READ_ONLY] = { op_bind_read_only, 3, CHILD },
        [OP_UNBIND] = { op_unbind, 1, CHILD },
        [OP_LISTEN] = { op_listen, 1, CHILD },
        [OP_NETNS] = { op_netns, 1, CHILD },
        [OP_NETNS_CHECK] = { op_netns_check, 1, CHILD },
        [OP_NETNS_REMOVE] = { op_netns_remove, 1, CHILD },
        [OP_DELEGATE] = { op_cni, 4, CHILD },
        [OP_CORES] = { op_cores, 1, NOW },
        [OP_METADATA] = { op_metadata, 0, NOW },
        [OP_HELD_PORTS] = { op_held_ports, 3, NOW },
        [OP_DISK] = { op_disk, 1, CHILD },
        [OP_RESERVE] = { op_reserve, 1, CHILD },
        [OP_COPY] = { op_copy, 2, CHILD },
        [OP_MEASURE] = { op_measure, 1, CHILD },
        [OP_HOLD] = { op_hold, 0, CHILD },
        [OP_SOURCE_PORTS] = { op_source_ports, 0, CHILD },
    };
    struct frame_reply failure = { .seq = request->f.seq };
    struct nm_error error = { 0 };
    int code;

    if (request->f.op == OP_KILL) {
        op_kill(launcher, request);
        return;
    }
    code = policy_still_allows_folders(launcher, &error);
    if (code < 0) {
        serve_reply(launcher, request->f.seq, code, error.what);
        return;
    }
    /* These requests add mounts, read their table, or could hide a move. */
    if (request->f.op == OP_FOLDERS || request->f.op == OP_EXEC ||
        request->f.op == OP_UNBIND)
        mounts_remove_strays_if_due(launcher);
    assert(frame_get_op_files(request->f.op) == OP_FILES_NONE ||
           ops[request->f.op].how == CHILD);
    if (request->f.op >= OPS || !ops[request->f.op].fn ||
        request->f.strings_n < ops[request->f.op].strings) {
        code = nm_fail(&error, -EINVAL, "the launcher does not support this request");
    } else if (ops[request->f.op].how == CHILD) {
        code = op_run_in_child(launcher, request, &error, ops[request->f.op].fn);
        failure.fault = FRAME_FAULT_NO_PROCESS;
    } else {
        code = ops[request->f.op].fn(launcher, request, &error);
    }
    failure.code = code;
    if (code < 0)
        serve_reply_full(launcher, &failure, error.what, NULL, 0, -1);
    else if (ops[request->f.op].how == NOW)
        serve_reply(launcher, request->f.seq, 0, "");
}

static bool request_parse(struct launcher_state *launcher, const uint8_t *data,
                          struct op_request *request)
{
    const char *text = (const char *)data + sizeof request->f,
               *end = (const char *)data + request->f.size;

    if (request->f.strings_n > LAUNCHER_STRINGS_MAX ||
        request->f.fds_n > launcher->fds_n ||
        request->f.bytes_n > request->f.size - sizeof request->f)
        return false;
    end -= request->f.bytes_n;
    request->bytes = end;
    request->v = NM_GET_N(request->arena, request->f.strings_n + 1, const char *);
    for (uint32_t i = 0; i < request->f.strings_n; i++) {
        const char *nul = text < end ? memchr(text, 0, (size_t)(end - text)) : NULL;

        if (!nul)
            return false;
        request->v[i] = text;
        text = nul + 1;
    }
    memcpy(request->fds, launcher->fds, request->f.fds_n * sizeof *launcher->fds);
    launcher->fds_n -= request->f.fds_n;
    memmove(launcher->fds, launcher->fds + request->f.fds_n,
            launcher->fds_n * sizeof *launcher->fds);
    return text == end;
}

/* Processes all complete frames. Returns -EPROTO if the agent violates the protocol. */
static int serve_process_requests(struct launcher_state *launcher)
{
    size_t at = 0;

    while (launcher->in.n - at >= sizeof(struct frame_request)) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
        struct op_request request = { 0 };

        memcpy(&request.f, launcher->in.p + at, sizeof request.f);
        if (request.f.size < sizeof request.f || request.f.size > LAUNCHER_FRAME_MAX)
            return -EPROTO;
        if (launcher->in.n - at < request.f.size)
            break;
        request.arena = arena = nm_arena_new();
        if (!request_parse(launcher, launcher->in.p + at, &request))
            return -EPROTO;
        op_dispatch(launcher, &request);
        for (uint32_t i = 0; i < request.f.fds_n; i++)
            close(request.fds[i]);
        at += request.f.size;
    }
    /* Drop the processed frames only once, after the loop: dropping writes to the buffer,
     * and after each fork a write causes page copies. */
    nm_buf_drop(&launcher->in, at);
    return 0;
}

static int serve_receive(struct launcher_state *launcher)
{
    union {
        char bytes[CMSG_SPACE(LAUNCHER_FDS_MAX * sizeof(int))];
        struct cmsghdr align;
    } u;
    struct iovec iovec;
    struct msghdr msghdr = { .msg_iov = &iovec,
                             .msg_iovlen = 1,
                             .msg_control = u.bytes,
                             .msg_controllen = sizeof u.bytes };
    size_t had;
    ssize_t n;
    int r;

    nm_buf_reserve(&launcher->in, 256 << 10);
    iovec.iov_base = launcher->in.p + launcher->in.n;
    iovec.iov_len = launcher->in.cap - launcher->in.n;
    n = recvmsg(launcher->fd, &msghdr, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return 0;
    if (n <= 0)
        return -EPIPE;
    launcher->in.n += (size_t)n;
    for (struct cmsghdr *cmsghdr = CMSG_FIRSTHDR(&msghdr); cmsghdr;
         cmsghdr = CMSG_NXTHDR(&msghdr, cmsghdr)) {
        size_t got = cmsghdr->cmsg_level == SOL_SOCKET && cmsghdr->cmsg_type == SCM_RIGHTS
                         ? (cmsghdr->cmsg_len - CMSG_LEN(0)) / sizeof(int)
                         : 0;

        for (size_t i = 0; i < got; i++) {
            int fd;

            memcpy(&fd, CMSG_DATA(cmsghdr) + i * sizeof(int), sizeof fd);
            if (launcher->fds_n < LAUNCHER_FDS_MAX)
                launcher->fds[launcher->fds_n++] = fd;
            else
                close(fd); /* no request has this many descriptors */
        }
    }
    had = launcher->in.n;
    r = serve_process_requests(launcher);
    nm_wipe(launcher->in.p + launcher->in.n,
            had - launcher->in.n); /* requests contain secrets of tasks */
    return r;
}

/* ---- the loop ---------------------------------------------------------------------- */
static void serve_read_signals(struct launcher_state *launcher)
{
    struct signalfd_siginfo si;

    while (read(launcher->signals, &si, sizeof si) == sizeof si)
        ;
    child_reap_all(launcher);
}

static int serve_run_once(struct launcher_state *launcher)
{
    static struct pollfd p[2 + CHILDREN_MAX];
    static struct child_process *who[CHILDREN_MAX];
    nfds_t n = 0;
    int code = 0;

    p[n++] = (struct pollfd){ .fd = launcher->signals, .events = POLLIN };
    p[n++] = (struct pollfd){
        .fd = launcher->fd,
        .events = (short)(POLLIN | (nm_list_empty(&launcher->out) ? 0 : POLLOUT))
    };
    NM_LIST_EACH (it, &launcher->children) {
        struct child_process *process = NM_CONTAINER(it, struct child_process, link);

        if (process->pipe < 0 || n == 2 + CHILDREN_MAX)
            continue;
        who[n - 2] = process;
        p[n++] = (struct pollfd){ .fd = process->pipe, .events = POLLIN };
    }
    if (poll(p, n, child_check_deadlines(launcher)) < 0)
        return errno == EINTR ? 0 : -errno;
    /* Handle pipes before signals, because reaping can free a struct child_process. */
    for (nfds_t i = 2; i < n; i++)
        if (p[i].revents)
            child_read_pipe(launcher, who[i - 2]);
    if (p[0].revents)
        serve_read_signals(launcher);
    if (p[1].revents & POLLOUT)
        (void)outframes_flush(&launcher->out, launcher->fd);
    if (p[1].revents & (POLLIN | POLLHUP | POLLERR))
        code = serve_receive(launcher);
    return code;
}

/* Removes the launcher's mount of an empty alloc_dir, so that the operator can delete the
 * data directory. The kernel refuses this if the next launcher has opened the folder. */
static void serve_release_alloc_dir(struct launcher_state *launcher)
{
    DIR *entries = launcher->has_mounted_alloc_dir && !launcher->policy
                       ? opendir(launcher->alloc_path)
                       : NULL;
    int count = 0;

    if (!entries)
        return;
    while (count <= 2 && readdir(entries))
        count++;
    closedir(entries);
    close(launcher->alloc_dir);
    if (count <= 2) /* "." and ".." */
        (void)umount2(launcher->alloc_path, 0);
}

static void serve_shut_down(struct launcher_state *launcher)
{
    NM_LIST_EACH_SAFE (it, &launcher->children) {
        struct child_process *process = NM_CONTAINER(it, struct child_process, link);

        if (!process->reaped && process->kind != CHILD_EXECUTOR)
            (void)kill((pid_t)process->pid, SIGKILL);
        child_free(process);
    }
    (void)cores_reserve_for_containers(CGROUP_MOUNT, getpid(), "",
                                       &launcher->reserved_cores);
    serve_release_alloc_dir(launcher);
    nm_buf_done(&launcher->in);
    while (!nm_list_empty(&launcher->out))
        outframe_free(NM_CONTAINER(launcher->out.next, struct outgoing_frame, link));
    free((void *)(uintptr_t)launcher->filter);
}

static int serve_open_lock(struct launcher_state *launcher, struct nm_error *error)
{
    launcher->lock = openat(launcher->data_dir, "launcher.lock",
                            O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    return launcher->lock < 0
               ? nm_fail(error, -errno, "cannot open '%s/launcher.lock': %s",
                         launcher->data_path, nm_code_text(-errno))
               : 0;
}

static int serve_open_folders(struct launcher_state *launcher, struct nm_arena *arena,
                              struct nm_error *error)
{
    launcher->owner = launcher->policy ? launcher->agent : geteuid();
    launcher->owner_group = launcher->policy ? launcher->agent_group : getegid();
    launcher->data_dir =
        host_path_open_data_dir(launcher, arena, &launcher->data_path, error);
    if (launcher->data_dir < 0)
        return launcher->data_dir;
    launcher->alloc_dir =
        host_path_open_data_dir(launcher, arena, &launcher->alloc_path, error);
    if (launcher->alloc_dir < 0)
        return launcher->alloc_dir;
    if (access(launcher->executor, X_OK) < 0)
        return nm_fail(error, -errno, "cannot use the executor '%s': %s",
                       launcher->executor, nm_code_text(-errno));
    return 0;
}

/* Keeps the users of the node from using the set-user-ID programs and the device files
 * that tasks create. Without the permission to mount, the launcher starts no task that
 * could create them, but a container engine can; the agent then logs a warning. */
static int serve_restrict_alloc_dir(struct launcher_state *launcher,
                                    struct nm_arena *arena, struct nm_error *error)
{
    if (mount_restrict_folder(launcher->alloc_dir) <= 0)
        return 0;
    launcher->has_mounted_alloc_dir = true;
    close(launcher->alloc_dir);
    launcher->alloc_dir =
        host_path_open_data_dir(launcher, arena, &launcher->alloc_path, error);
    return NM_MIN(launcher->alloc_dir, 0);
}

/* Reports the state to the agent. status 1: the launcher is ready; 0: the launcher waits
 * for the lock. */
static void serve_send_hello(struct launcher_state *launcher, int code, int status,
                             const char *error)
{
    struct frame_reply reply = { .code = code, .status = status };

    serve_reply_full(launcher, &reply, error, NULL, 0, launcher->opener);
    nm_closep(&launcher->opener);
    launcher->opener = -1;
}

/* Waits for the lock ([I1]) as long as the agent exists. */
static int serve_wait_for_lock(struct launcher_state *launcher)
{
    struct pollfd poll_fd = { .fd = launcher->fd };

    if (flock(launcher->lock, LOCK_EX | LOCK_NB) == 0)
        return 0;
    serve_send_hello(launcher, 0, 0, "");
    while (flock(launcher->lock, LOCK_EX | LOCK_NB) < 0) {
        if (errno != EWOULDBLOCK && errno != EINTR)
            return -errno;
        if (poll(&poll_fd, 1, LOCK_AGAIN_MS) > 0)
            return -EPIPE;
    }
    return 0;
}

/* Raises the limit of open files: each pending start needs a pipe, each waiting answer a
 * descriptor. */
static int serve_raise_file_limit(struct launcher_state *launcher, struct nm_error *error)
{
    struct rlimit rlimit;

    if (getrlimit(RLIMIT_NOFILE, &launcher->file_limit) < 0)
        return 0;
    /* Require enough descriptors: otherwise the launcher could fail to open a descriptor
     * that is needed to confine a task. */
    if (launcher->policy && launcher->file_limit.rlim_max < FILES_MIN)
        return nm_fail(error, -EMFILE,
                       "an agent without root privileges needs %d open files: set "
                       "LimitNOFILE= in its systemd unit",
                       FILES_MIN);
    if (launcher->policy)
        launcher->file_limit.rlim_cur =
            NM_MAX(launcher->file_limit.rlim_cur, (rlim_t)FILES_MIN);
    rlimit = launcher->file_limit;
    rlimit.rlim_cur = rlimit.rlim_max;
    (void)setrlimit(RLIMIT_NOFILE, &rlimit);
    return 0;
}

/* Resets the resource limits that were inherited from the agent. Otherwise they could
 * interrupt a privileged operation, or allow a core dump in a folder that the agent has
 * chosen. */
static void serve_reset_limits(void)
{
    const struct rlimit none = { RLIM_INFINITY, RLIM_INFINITY },
                        no_image = { 0, RLIM_INFINITY };

    (void)setrlimit(RLIMIT_CPU, &none);
    (void)setrlimit(RLIMIT_FSIZE, &none);
    (void)setrlimit(RLIMIT_CORE, &no_image);
}

static int serve_open_signals(void)
{
    sigset_t all;

    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, NULL);
    sigemptyset(&all);
    sigaddset(&all, SIGCHLD);
    return signalfd(-1, &all, SFD_CLOEXEC | SFD_NONBLOCK);
}

/* Privileged operations rely on these records, so the agent must not be able to write
 * them. */
#define NETWORK_RECORDS "/run/nomad/records"
static int serve_open_network_records(int *ret)
{
    struct stat st;

    (void)mkdir("/run/nomad", 0755);
    (void)mkdir(NETWORK_RECORDS, 0700);
    *ret = open(NETWORK_RECORDS, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    return *ret < 0 || fstat(*ret, &st) < 0 || st.st_uid != 0 || st.st_mode & 022 ? -EPERM
                                                                                  : 0;
}

/* For a launcher that is installed set-user-ID root and was started by another user:
 * loads the policy. Ignores everything that this user could choose, like the path of the
 * executor and the descriptors 0 to 2. */
static int serve_apply_policy(struct launcher_state *launcher, struct nm_arena *arena,
                              struct nm_error *error)
{
    static struct policy_file file;
    uid_t user = getuid();
    gid_t group = getgid();
    char self[PATH_MAX], *slash;
    ssize_t n;
    int code, fd;

    if (geteuid() != 0 || user == 0)
        return 0;
    do
        fd = open("/dev/null", O_RDWR);
    while (fd >= 0 && fd < LAUNCHER_FD);
    if (fd >= 0)
        close(fd);
    /* If SIGCHLD were ignored, the exit of a child process would not be reported. */
    signal(SIGCHLD, SIG_DFL);
    /* prevent a core dump with root privileges in a folder that the agent has chosen */
    prctl(PR_SET_DUMPABLE, 0);
    if (chdir("/") < 0)
        return nm_fail(error, -errno, "cannot enter '/': %s", nm_code_text(-errno));
    if (setgroups(0, NULL) < 0 || setresgid(0, 0, 0) < 0 || setresuid(0, 0, 0) < 0)
        return nm_fail(error, -errno, "the launcher cannot get root privileges: %s",
                       nm_code_text(-errno));
    code = policy_reload(POLICY_PATH, &file, error);
    if (code < 0)
        return code;
    launcher->file = &file;
    launcher->policy = &file.policy;
    launcher->agent = user;
    launcher->agent_group = group;
    if (serve_open_network_records(&launcher->net_dir) < 0)
        return nm_fail(error, -errno, "cannot make " NETWORK_RECORDS ": %s",
                       nm_code_text(-errno));
    n = readlink("/proc/self/exe", self, sizeof self - 1);
    self[NM_MAX(n, 0)] = 0;
    slash = strrchr(self, '/');
    if (!slash)
        return nm_fail(error, -ENOENT, "cannot determine the launcher's own path");
    *slash = 0;
    launcher->executor = nm_arena_printf(arena, "%s/nomad-executor", self);
    return host_path_check_root_only(NULL, launcher->executor, error);
}

/* Implements --mount-data-dirs, and returns the exit status. The service runs this before
 * the agent, because a folder that was opened earlier leads past the mounts. */
static int serve_mount_data_dirs(struct launcher_state *launcher, struct nm_arena *arena)
{
    struct nm_error error = { 0 };
    int code = serve_apply_policy(launcher, arena, &error);

    if (code == 0 && launcher->policy)
        code = host_paths_mount_data_dirs(launcher, NULL, &error);
    if (code < 0)
        fprintf(stderr, "nomad-launcher: %s\n", error.what);
    return code < 0;
}

static const struct connector_option {
    const char *name;
    int (*run)(const struct launcher_state *launcher, char **arguments,
               struct nm_error *reterr);
    int arguments_min, arguments_max;
    bool needs_socket;
} connector_options[] = {
    { "--check-mounts", connector_check_mounts, 1, 1, false },
    { "--connect-shims", connector_serve_shims, 0, 0, true },
    { "--connect-task", connector_connect_task, 1, 1, true },
    { "--exec-container", connector_exec_container, 3, INT_MAX, true },
    { "--kill-container", connector_kill_container, 1, 1, false },
    { "--kill-start", connector_kill_start, 1, 1, false },
};

/* Returns the exit status. */
static int serve_as_connector(struct launcher_state *launcher, struct nm_arena *arena,
                              const struct connector_option *option, char **arguments)
{
    struct nm_error error = { 0 };
    int code;

    (void)syscall(SYS_close_range, LAUNCHER_FD + 1, ~0U, 0);
    if (setsid() < 0) { /* for the reason in child_reset_process() */
        fprintf(stderr, "nomad-launcher: a connector cannot lead a process group\n");
        return 2;
    }
    (void)prctl(PR_SET_NAME, "nomad-connector");
    (void)getrlimit(RLIMIT_NOFILE, &launcher->file_limit);
    code = serve_apply_policy(launcher, arena, &error);
    if (code == 0)
        code = option->run(launcher, arguments, &error);
    if (code < 0 && *error.what)
        fprintf(stderr, "nomad-launcher: %s\n", error.what);
    return code < 0;
}

int main(int argc, char **argv)
{
    struct launcher_state launcher = { .fd = LAUNCHER_FD,
                                       .signals = -1,
                                       .answer = -1,
                                       .data_dir = -1,
                                       .alloc_dir = -1,
                                       .opener = -1,
                                       .lock = -1 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    bool has_tasks = argc == 5 && nm_streq(argv[4], "--tasks");
    struct nm_error error = { 0 };
    bool has_socket = fcntl(LAUNCHER_FD, F_GETFD) >= 0;
    int code;

    umask(022);
    if (argc == 3 && nm_streq(argv[1], NM_RELAY_OPTION))
        return nm_descriptors_relay(argv[2]);
    if (argc == 2 && nm_streq(argv[1], "--mount-data-dirs"))
        return serve_mount_data_dirs(&launcher, arena);
    for (size_t i = 0; i < NM_COUNT(connector_options); i++) {
        const struct connector_option *option = &connector_options[i];

        if (argc - 2 >= option->arguments_min && argc - 2 <= option->arguments_max &&
            nm_streq(argv[1], option->name) && (has_socket || !option->needs_socket))
            return serve_as_connector(&launcher, arena, option, argv + 2);
    }
    if (!has_socket || argc != 4 + has_tasks) {
        fprintf(stderr, "nomad-launcher can be started only by the nomad agent.\n");
        return 2;
    }
    (void)syscall(SYS_close_range, LAUNCHER_FD + 1, ~0U, 0);
    (void)fcntl(LAUNCHER_FD, F_SETFD, FD_CLOEXEC);
    nm_list_init(&launcher.children);
    nm_list_init(&launcher.out);
    launcher.executor = argv[1];
    launcher.data_path = argv[2];
    launcher.alloc_path = argv[3];
    code = serve_apply_policy(&launcher, arena, &error);
    if (code == 0 && launcher.policy)
        serve_reset_limits();
    /* The launcher handles the environments of tasks, and glibc ignores NM_GUARD_ENV in a
     * set-user-ID program. */
    nm_guard_memory();
    if (code == 0)
        code = serve_open_folders(&launcher, arena, &error);
    if (code == 0 && has_tasks)
        code = serve_restrict_alloc_dir(&launcher, arena, &error);
    if (code == 0 && launcher.policy)
        code = opener_start(&launcher, &error);
    if (code == 0)
        code = serve_open_lock(&launcher, &error);
    if (code == 0 && (launcher.signals = serve_open_signals()) < 0)
        code = nm_fail(&error, -errno, "the launcher cannot set up its signal handling");
    if (code == 0)
        code = serve_raise_file_limit(&launcher, &error);
    if (code < 0 || (code = serve_wait_for_lock(&launcher)) == 0)
        serve_send_hello(&launcher, code, 1,
                         code < 0 ? error.what : nm_s(firewall_unsupported_reason()));
    while (code >= 0)
        code = serve_run_once(&launcher);
    serve_shut_down(&launcher);
    return code == -EPIPE ? 0 : 1;
}
