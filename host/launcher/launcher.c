/* SPDX-License-Identifier: Apache-2.0 */
/* Runs in the agent: starts and restarts the launcher, sends requests to it, and delivers
 * its answers.
 *
 *            spawned          hello           it holds the lock
 *   DOWN --------------> UP ----------> WAITS -----------------> READY
 *     ^  `- pause         |               |                        |
 *     `--- socket closed, or no hello in time ---------------------'
 *
 * [L1] Only launcher_new() and launcher_free() wait for the launcher; the loop does not
 *      call them. The owner watches a single descriptor, an epoll of the socket and a
 *      timer. Answers, a writable socket and the next start are therefore all handled by
 *      launcher_pump().
 * [L2] A request is in `waiting` until it was sent completely, then in `sent` until it is
 *      answered. Requests are sent only to a launcher that is ready.
 * [L3] If the launcher terminates, its unanswered requests are sent to the next one, if
 *      repeating them is harmless (ops.tbl.h) and fewer than TRIES_MAX launchers have
 *      terminated while they handled them.
 * [L4] While an ordered request (enum op_files) is unanswered, `held` has a list with
 *      the later requests for its folder. So a task that holds the lock of a folder
 *      delays only the requests of its allocation.
 * [L5] If the launcher lacks the process for an ordered request, the request waits in
 *      `postponed`, and is sent again. Its failure could kill a running task. */
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/crypto/guard.h"
#include "base/crypto/secret.h"
#include "base/descriptors.h"
#include "launcher/request.h"

#define HELLO_TIMEOUT (10 * NM_SECOND)
#define SEND_BUFFER (4 << 20)
#define PAUSE_MIN (10 * NM_MILLISECOND)
#define PAUSE_MAX (10 * NM_SECOND)
#define POSTPONE_NS (200 * NM_MILLISECOND)
#define TRIES_MAX 5

static const char gone[] = "the launcher has exited";

/* ---- starting a process ------------------------------------------------------------ */

/* Returns the environment for the launcher. It does not affect the tasks, whose
 * environment is part of the request. */
static char **launcher_make_env(void)
{
    size_t n = 0, to = 0;
    char **env;

    while (environ[n])
        n++;
    env = nm_alloc((n + 2) * sizeof *env);
    for (size_t i = 0; i < n; i++)
        if (!nm_has_prefix(environ[i], "GLIBC_TUNABLES="))
            env[to++] = environ[i];
    env[to] = (char *)(uintptr_t)NM_GUARD_ENV;
    return env;
}

static int launcher_spawn(struct launcher *launcher, int end, struct nm_error *reterr)
{
    const struct launcher_options *options = &launcher->o;
    char *argv[] = { "nomad-launcher",
                     (char *)(uintptr_t)options->executor,
                     (char *)(uintptr_t)options->data_dir,
                     (char *)(uintptr_t)options->alloc_dir,
                     options->has_tasks ? "--tasks" : NULL,
                     NULL };
    posix_spawn_file_actions_t fa;
    posix_spawnattr_t attr;
    _cleanup_free_ char **env = launcher_make_env();
    sigset_t none, all;
    int r;

    posix_spawn_file_actions_init(&fa);
    posix_spawn_file_actions_adddup2(&fa, end, LAUNCHER_FD);
    posix_spawnattr_init(&attr);
    sigemptyset(&none);
    sigfillset(&all);
    posix_spawnattr_setsigmask(&attr, &none);
    posix_spawnattr_setsigdefault(&attr, &all);
    /* Give the launcher its own process group, so that Ctrl-C in a terminal reaches only
     * the agent. */
    posix_spawnattr_setpgroup(&attr, 0);
    posix_spawnattr_setflags(&attr, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF |
                                        POSIX_SPAWN_SETPGROUP);
    nm_guard_set_core_limit(
        false); /* tasks inherit the core limit with which the agent was started */
    r = posix_spawn(&launcher->pid, options->program, &fa, &attr, argv, env);
    nm_guard_set_core_limit(true);
    posix_spawnattr_destroy(&attr);
    posix_spawn_file_actions_destroy(&fa);
    if (!r)
        return 0;
    return nm_fail(reterr, -r, "cannot start the launcher '%s': %s%s", options->program,
                   nm_code_text(-r),
                   r == ENOENT ? ". The program nomad requires its helper programs: "
                                 "install the package, or use cmake --install"
                               : "");
}

/* Reaps killed launchers that have exited by now. */
static void launcher_reap_dead(struct launcher *launcher)
{
    size_t n = 0;

    for (size_t i = 0; i < launcher->dead_n; i++)
        if (waitpid(launcher->dead[i], NULL, WNOHANG) == 0)
            launcher->dead[n++] = launcher->dead[i];
    launcher->dead_n = n;
}

static void launcher_set_timer(struct launcher *launcher, int64_t ns)
{
    struct itimerspec itimerspec = { .it_value = { ns / NM_SECOND, ns % NM_SECOND } };

    (void)timerfd_settime(launcher->timer, 0, &itimerspec, NULL);
}

/* Watches the socket. Waits for it to be writable only while requests are waiting. */
static void launcher_watch_socket(struct launcher *launcher, int op)
{
    bool full = launcher->life == LAUNCHER_READY && !nm_list_empty(&launcher->waiting);
    struct epoll_event ev = { .events = EPOLLIN | (full ? EPOLLOUT : 0) };

    if (op == EPOLL_CTL_MOD && full == launcher->waits_writable)
        return;
    launcher->waits_writable = full;
    (void)epoll_ctl(launcher->epoll_fd, op, launcher->fd, &ev);
}

static int launcher_start(struct launcher *launcher, struct nm_error *reterr)
{
    int ends[2], size = SEND_BUFFER, code;

    launcher_reap_dead(launcher);
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0)
        return nm_fail(reterr, -errno, "cannot create a socket pair: %s",
                       nm_code_text(-errno));
    (void)setsockopt(ends[0], SOL_SOCKET, SO_SNDBUF, &size, sizeof size);
    (void)setsockopt(ends[1], SOL_SOCKET, SO_SNDBUF, &size, sizeof size);
    /* dup2() onto the same descriptor would keep the close-on-exec flag. */
    if (ends[1] == LAUNCHER_FD) {
        int other = fcntl(ends[1], F_DUPFD_CLOEXEC, LAUNCHER_FD + 1);

        close(ends[1]);
        ends[1] = other;
    }
    code = launcher_spawn(launcher, ends[1], reterr);
    close(ends[1]);
    if (code < 0) {
        close(ends[0]);
        return code;
    }
    launcher->fd = ends[0];
    launcher->life = LAUNCHER_UP;
    launcher_watch_socket(launcher, EPOLL_CTL_ADD);
    launcher_set_timer(launcher, HELLO_TIMEOUT);
    return 0;
}

/* Closes the connection, which makes the launcher exit. `kill_it`: also kills the
 * launcher, in case it does not respond. */
static void launcher_disconnect(struct launcher *launcher, bool kill_it)
{
    nm_closep(&launcher->fd); /* this also removes it from the epoll */
    launcher->fd = -1;
    launcher->life = LAUNCHER_DOWN;
    for (size_t i = 0; i < launcher->fds_n; i++)
        close(launcher->fds[i]);
    launcher->fds_n = 0;
    nm_buf_clear(&launcher->in);
    if (launcher->pid <= 0)
        return;
    if (kill_it)
        (void)kill(launcher->pid, SIGKILL);
    if (launcher->dead_n < NM_COUNT(launcher->dead))
        launcher->dead[launcher->dead_n++] = launcher->pid;
    launcher->pid = 0;
}

/* ---- order of requests [L4] -------------------------------------------------------- */
/* Returns true if the request must wait for an earlier one. */
static bool request_hold(struct launcher *launcher, struct launcher_request *request)
{
    struct nm_list *later =
        request->folder ? nm_map_get(launcher->held, request->folder) : NULL;

    if (later) {
        nm_list_add(later, &request->link);
        return true;
    }
    if (request->is_ordered) {
        later = nm_alloc(sizeof *later);
        nm_list_init(later);
        nm_map_put(launcher->held, request->folder, later);
    }
    return false;
}

/* Queues the requests that have waited for `request`, up to the next ordered one. */
static void request_release_later(struct launcher *launcher,
                                  const struct launcher_request *request)
{
    struct nm_list *later = nm_map_get(launcher->held, request->folder);

    NM_LIST_EACH_SAFE (it, later) {
        nm_list_del(it);
        nm_list_add(&launcher->waiting, it);
        if (NM_CONTAINER(it, struct launcher_request, link)->is_ordered)
            return;
    }
    nm_map_del(launcher->held, request->folder);
    free(later);
}

/* The caller must then flush the queue. */
static void request_finish(struct launcher *launcher, struct launcher_request *request,
                           struct launcher_answer *answer)
{
    nm_list_del(&request->link);
    if (request->is_ordered)
        request_release_later(launcher, request);
    if (request->cb)
        request->cb(answer, request->arg);
    else
        nm_closep(&answer->fd);
    launcher_request_free(request);
}

/* ---- end of a launcher ------------------------------------------------------------- */
static void request_fail(struct launcher *launcher, struct launcher_request *request,
                         int code, const char *error)
{
    request_finish(launcher, request,
                   &(struct launcher_answer){ .code = code, .error = error, .fd = -1 });
}

static void request_fail_all(struct launcher *launcher, struct nm_list *list, int code,
                             const char *error)
{
    while (!nm_list_empty(list))
        request_fail(launcher, NM_CONTAINER(list->next, struct launcher_request, link),
                     code, error);
}

/* Returns true if the request is sent again later ([L5]). */
static bool request_postpone(struct launcher *launcher, struct launcher_request *request,
                             enum frame_fault fault)
{
    if (!request->is_ordered || fault == FRAME_FAULT_NONE ||
        (fault == FRAME_FAULT_EXITED && ++request->tries >= TRIES_MAX) ||
        !launcher_request_prepare_retry(request))
        return false;
    if (nm_list_empty(&launcher->postponed))
        launcher_set_timer(launcher, POSTPONE_NS);
    nm_list_del(&request->link);
    nm_list_add(&launcher->postponed, &request->link);
    return true;
}

static void launcher_resume_postponed(struct launcher *launcher)
{
    NM_LIST_EACH_SAFE (it, &launcher->postponed) {
        nm_list_del(it);
        nm_list_add(&launcher->waiting, it);
    }
}

/* Moves unanswered requests back to the queue; fails those that must not be repeated
 * ([L3]). */
static void launcher_requeue_requests(struct launcher *launcher)
{
    struct nm_list lost, waiting;

    launcher_resume_postponed(launcher);
    nm_list_init(&lost);
    nm_list_init(&waiting);
    NM_LIST_EACH_SAFE (it, &launcher->sent) {
        struct launcher_request *request =
            NM_CONTAINER(it, struct launcher_request, link);
        bool again =
            launcher_request_prepare_retry(request) && ++request->tries < TRIES_MAX;

        nm_list_del(it);
        nm_list_add(again ? &waiting : &lost, it);
    }
    NM_LIST_EACH_SAFE (it, &launcher->waiting) {
        NM_CONTAINER(it, struct launcher_request, link)->frame->sent = 0;
        nm_list_del(it);
        nm_list_add(&waiting, it);
    }
    while (!nm_list_empty(&waiting)) {
        struct nm_list *it = waiting.next;

        nm_list_del(it);
        nm_list_add(&launcher->waiting, it);
    }
    request_fail_all(launcher, &lost, -EPIPE, gone);
}

static void launcher_notify(const struct launcher *launcher, bool ok, const char *what)
{
    if (launcher->o.news)
        launcher->o.news(ok, what, launcher->o.arg);
}

static void launcher_on_lost(struct launcher *launcher, const char *reason)
{
    int64_t pause = nm_backoff_next(&launcher->backoff, nm_mono_ns());

    launcher_disconnect(launcher, true);
    launcher_set_timer(launcher, pause);
    launcher_notify(launcher, false, reason);
    launcher_requeue_requests(launcher);
}

static void launcher_on_timer(struct launcher *launcher)
{
    struct nm_error error = { 0 };

    launcher_resume_postponed(launcher);
    if (launcher->life == LAUNCHER_UP)
        launcher_on_lost(launcher, "the launcher did not start in time");
    else if (launcher->life == LAUNCHER_WAITS)
        launcher_notify(
            launcher, false,
            "the launcher waits until an earlier launcher has started its tasks");
    else if (launcher->life == LAUNCHER_DOWN && launcher_start(launcher, &error) < 0)
        launcher_on_lost(launcher, error.what);
}

static void launcher_set_opener(struct launcher *launcher, int opener_take)
{
    /* The opener accepts a request at once, so one that hangs is replaced. */
    static const struct timeval limit = { .tv_sec = 30 };

    nm_closep(&launcher->opener);
    launcher->opener = opener_take;
    if (launcher->opener >= 0)
        (void)setsockopt(launcher->opener, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
}

static void launcher_on_hello(struct launcher *launcher, const struct frame_reply *reply,
                              const char *error, int opener_take)
{
    if (opener_take >= 0)
        launcher_set_opener(launcher, opener_take);
    if (reply->code < 0) {
        launcher_on_lost(launcher, error);
        return;
    }
    launcher->life = reply->status ? LAUNCHER_READY : LAUNCHER_WAITS;
    snprintf(launcher->no_bridge, sizeof launcher->no_bridge, "%s",
             reply->error_n ? error : "");
    launcher_set_timer(launcher, reply->status ? 0 : HELLO_TIMEOUT);
    if (!reply->status)
        return;
    nm_backoff_set_up(&launcher->backoff, nm_mono_ns());
    if (launcher->ready_count++)
        launcher_notify(launcher, true, "");
}

/* ---- starting and stopping --------------------------------------------------------- */
/* Waits for the first frame: the launcher reports whether it can use its folders. */
static int launcher_wait_hello(struct launcher *launcher, struct nm_error *reterr)
{
    struct pollfd poll_fd = { .fd = launcher->fd, .events = POLLIN };
    struct frame_reply reply;
    char text[2048] = "";
    int r;

    do
        r = poll(&poll_fd, 1, (int)(HELLO_TIMEOUT / NM_MILLISECOND));
    while (r < 0 && errno == EINTR);
    if (r <= 0 ||
        frame_receive(launcher->fd, &reply, sizeof reply, &launcher->opener) < 0)
        return nm_fail(reterr, -EPIPE, "the launcher did not start within %d s",
                       (int)(HELLO_TIMEOUT / NM_SECOND));
    if (reply.error_n && reply.error_n < sizeof text)
        (void)recv(launcher->fd, text, reply.error_n, MSG_WAITALL);
    if (reply.code < 0)
        return nm_fail(reterr, reply.code, "%s", text);
    launcher_on_hello(launcher, &reply, text, -1);
    return 0;
}

int launcher_new(const struct launcher_options *options, struct launcher **ret,
                 struct nm_error *reterr)
{
    struct launcher *launcher = nm_alloc(sizeof *launcher);
    struct epoll_event ev = { .events = EPOLLIN };
    int code;

    nm_descriptors_set_relay(options->program);
    launcher->o = *options;
    launcher->o.program = nm_strdup(options->program);
    launcher->o.executor = nm_strdup(options->executor);
    launcher->o.data_dir = nm_strdup(options->data_dir);
    launcher->o.alloc_dir = nm_strdup(options->alloc_dir);
    launcher->backoff = (struct nm_backoff){ .min_ns = PAUSE_MIN, .max_ns = PAUSE_MAX };
    launcher->fd = launcher->opener = -1;
    nm_list_init(&launcher->waiting);
    nm_list_init(&launcher->sent);
    nm_list_init(&launcher->postponed);
    launcher->held = nm_map_new();
    launcher->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    launcher->timer = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK);
    code = launcher->epoll_fd < 0 || launcher->timer < 0 ||
                   epoll_ctl(launcher->epoll_fd, EPOLL_CTL_ADD, launcher->timer, &ev) < 0
               ? nm_fail(reterr, -errno,
                         "cannot set up epoll or a timer for the launcher: %s",
                         nm_code_text(-errno))
               : launcher_start(launcher, reterr);
    if (code == 0)
        code = launcher_wait_hello(launcher, reterr);
    if (code < 0) {
        launcher_free(launcher);
        return code;
    }
    *ret = launcher;
    return 0;
}

int launcher_fd(const struct launcher *launcher)
{
    return launcher->epoll_fd;
}

const char *launcher_bridge_error(const struct launcher *launcher)
{
    return *launcher->no_bridge ? launcher->no_bridge : NULL;
}

bool launcher_is_ready(const struct launcher *launcher)
{
    return launcher->life == LAUNCHER_READY;
}

void launcher_free(struct launcher *launcher)
{
    if (!launcher)
        return;
    launcher_disconnect(launcher, launcher->life == LAUNCHER_UP);
    for (size_t i = 0; i < launcher->dead_n; i++)
        while (waitpid(launcher->dead[i], NULL, 0) < 0 && errno == EINTR)
            ;
    launcher_resume_postponed(launcher);
    request_fail_all(launcher, &launcher->sent, -ECANCELED, "the agent is shutting down");
    request_fail_all(launcher, &launcher->waiting, -ECANCELED,
                     "the agent is shutting down");
    nm_map_free(launcher->held);
    nm_buf_done(&launcher->in);
    nm_closep(&launcher->epoll_fd);
    nm_closep(&launcher->timer);
    nm_closep(&launcher->opener);
    free((void *)(uintptr_t)launcher->o.program);
    free((void *)(uintptr_t)launcher->o.executor);
    free((void *)(uintptr_t)launcher->o.data_dir);
    free((void *)(uintptr_t)launcher->o.alloc_dir);
    free(launcher);
}

/* ---- sending ----------------------------------------------------------------------- */
/* Sends waiting requests until the socket is full. If the launcher is gone, the next read
 * detects that. */
static void launcher_flush(struct launcher *launcher)
{
    while (launcher->life == LAUNCHER_READY && !nm_list_empty(&launcher->waiting)) {
        struct launcher_request *request =
            NM_CONTAINER(launcher->waiting.next, struct launcher_request, link);
        int code;

        if (request->is_too_large) {
            request_fail(launcher, request, -E2BIG,
                         "the request is too large for the launcher: use fewer or "
                         "shorter ports, exclusions, arguments, variables or files");
            continue;
        }
        code = outframe_send(request->frame, launcher->fd);
        if (code == -EMFILE) {
            request_fail(launcher, request, code, nm_code_text(code));
            continue;
        }
        if (code == -ETOOMANYREFS) { /* Waiting would block all later requests. */
            request_fail(launcher, request, code,
                         "the agent's user has too many descriptors in transit: stop "
                         "the containers that use its user ID");
            continue;
        }
        if (code <= 0)
            break;
        nm_list_del(&request->link);
        if (request->seq)
            nm_list_add(&launcher->sent, &request->link);
        else
            launcher_request_free(request); /* no answer is expected */
    }
    if (launcher->fd >= 0)
        launcher_watch_socket(launcher, EPOLL_CTL_MOD);
}

/* Queues a request, and sends it at once if possible. A request that has descriptors or
 * is too large can fail immediately, so launcher_pump() handles such requests: their
 * callbacks must not run inside the caller's function. */
void launcher_send(struct launcher *launcher, struct launcher_request *request)
{
    bool alone = nm_list_empty(&launcher->waiting) && !request->frame->fds_n &&
                 !request->is_too_large;

    if (request_hold(launcher, request))
        return;
    nm_list_add(&launcher->waiting, &request->link);
    if (alone && launcher->life == LAUNCHER_READY)
        launcher_flush(launcher);
    else if (launcher->fd >= 0)
        launcher_watch_socket(launcher, EPOLL_CTL_MOD);
}

/* ---- receiving --------------------------------------------------------------------- */
/* Reads from the socket. Returns 1 if it has read data, 0 if there is none, or -EPIPE. */
static int launcher_receive(struct launcher *launcher)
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
    ssize_t n;

    nm_buf_reserve(&launcher->in, 64 << 10);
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
        size_t got = cmsghdr->cmsg_type == SCM_RIGHTS
                         ? (cmsghdr->cmsg_len - CMSG_LEN(0)) / sizeof(int)
                         : 0;

        for (size_t i = 0; i < got; i++) {
            int fd;

            memcpy(&fd, CMSG_DATA(cmsghdr) + i * sizeof fd, sizeof fd);
            if (launcher->fds_n < LAUNCHER_FDS_MAX)
                launcher->fds[launcher->fds_n++] = fd;
            else
                close(fd);
        }
    }
    return 1;
}

static int launcher_take_fd(struct launcher *launcher, const struct frame_reply *reply)
{
    int fd;

    if (!reply->fds_n || !launcher->fds_n)
        return -1;
    fd = launcher->fds[0];
    memmove(launcher->fds, launcher->fds + 1, --launcher->fds_n * sizeof *launcher->fds);
    return fd;
}

static void launcher_deliver_answer(struct launcher *launcher,
                                    const struct frame_reply *reply, const char *rest)
{
    struct launcher_answer answer = { .code = reply->code,
                                      .error = reply->error_n ? rest : "",
                                      .pid = reply->pid,
                                      .fd = launcher_take_fd(launcher, reply),
                                      .status = reply->status,
                                      .data = rest + reply->error_n,
                                      .n = reply->bytes_n };

    NM_LIST_EACH (it, &launcher->sent) {
        struct launcher_request *request =
            NM_CONTAINER(it, struct launcher_request, link);

        if (request->seq != reply->seq)
            continue;
        if (!request_postpone(launcher, request, reply->fault))
            request_finish(launcher, request, &answer);
        return;
    }
    nm_closep(&answer.fd);
}

/* Processes all complete frames. */
static void launcher_process_frames(struct launcher *launcher)
{
    struct frame_reply reply;

    while (launcher->in.n >= sizeof reply) {
        _cleanup_free_ char *rest = NULL;

        memcpy(&reply, launcher->in.p, sizeof reply);
        assert(reply.size >= sizeof reply && reply.size <= LAUNCHER_FRAME_MAX &&
               reply.size == sizeof reply + reply.error_n + reply.bytes_n);
        if (launcher->in.n < reply.size)
            return;
        /* Copy the payload: a callback may use this launcher again, so it must not get a
         * pointer into the input buffer. */
        rest = nm_alloc(reply.size - sizeof reply + 1);
        memcpy(rest, launcher->in.p + sizeof reply, reply.size - sizeof reply);
        nm_buf_drop(&launcher->in, reply.size);
        if (reply.seq)
            launcher_deliver_answer(launcher, &reply, rest);
        else
            launcher_on_hello(launcher, &reply, rest, launcher_take_fd(launcher, &reply));
    }
}

void launcher_pump(struct launcher *launcher)
{
    uint64_t ticks;
    int code = 1;

    if (read(launcher->timer, &ticks, sizeof ticks) == sizeof ticks)
        launcher_on_timer(launcher);
    while (launcher->fd >= 0 && code > 0) {
        code = launcher_receive(launcher);
        launcher_process_frames(launcher);
    }
    if (launcher->fd >= 0 && code == -EPIPE)
        launcher_on_lost(launcher, "the launcher has exited");
    launcher_flush(launcher);
}

/* ---- the opener -------------------------------------------------------------------- */
int launcher_get_opener(struct launcher *launcher)
{
    struct pollfd end = { .fd = launcher->opener };
    int copy;

    if (launcher->opener < 0)
        return -EACCES;
    /* Make launcher_pump() start the next launcher, which has a new opener. */
    if (launcher->life == LAUNCHER_READY && poll(&end, 1, 0) > 0)
        (void)shutdown(launcher->fd, SHUT_RDWR);
    copy = fcntl(launcher->opener, F_DUPFD_CLOEXEC, 3);
    return copy < 0 ? -errno : copy;
}

/* Returns the descriptor of a reply, or -errno. */
static int opener_receive(int connection, struct nm_error *reterr)
{
    struct open_reply reply;
    int fd;

    if (frame_receive(connection, &reply, sizeof reply, &fd) < 0) {
        (void)shutdown(connection, SHUT_RDWR); /* A late reply would fit no request. */
        return nm_fail(reterr, -EPIPE, "the process nomad-opener does not answer");
    }
    if (*reply.refusal)
        return nm_fail(reterr, reply.code, "%s", reply.refusal);
    if (reply.code < 0)
        return reply.code;
    return fd < 0 ? -EMFILE : fd; /* the kernel drops descriptors above the limit */
}

int launcher_open(int opener, const char *folder, const char *path, int flags,
                  struct nm_error *reterr)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* pairs request and reply */
    struct open_request request = { .flags = (uint32_t)flags };
    _cleanup_close_ int channel = -1;

    if (opener < 0)
        return opener;
    if (strlen(folder) >= sizeof request.folder || strlen(path) >= sizeof request.path)
        return -ENAMETOOLONG;
    memcpy(request.folder, folder, strlen(folder));
    memcpy(request.path, path, strlen(path));
    pthread_mutex_lock(&lock);
    while (send(opener, &request, sizeof request, MSG_NOSIGNAL) < 0 && errno == EINTR)
        ;
    channel = opener_receive(opener, reterr);
    pthread_mutex_unlock(&lock);
    return channel < 0 ? channel : opener_receive(channel, reterr);
}
