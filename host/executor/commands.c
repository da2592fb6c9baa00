/* SPDX-License-Identifier: Apache-2.0 */
/* Accepts connections on the supervisor's control socket, and runs the commands that
 * arrive on them. */
#define PEER_BACKLOG 16

#include <fcntl.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/clock.h"
#include "executor/supervisor.h"
#include "executor/tree.h"

/* Changes the owner of the socket, by descriptor: the folder may already belong to the
 * agent's user, who could have replaced the file. */
static int peers_set_socket_owner(uid_t owner)
{
    _cleanup_close_ int fd = open("ctl", O_PATH | O_NOFOLLOW | O_CLOEXEC);
    struct stat st;

    if (fd < 0 || fstat(fd, &st) < 0)
        return -errno;
    if (!S_ISSOCK(st.st_mode) || st.st_nlink != 1)
        return -EPERM;
    return fchownat(fd, "", owner, (gid_t)-1, AT_EMPTY_PATH) < 0 ? -errno : 0;
}

int peers_listen(struct super *s)
{
    struct sockaddr_un sa = { .sun_family = AF_UNIX, .sun_path = "ctl" };
    uid_t owner = (uid_t)s->spec.owner;
    int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0), r;
    mode_t mask;

    if (fd < 0)
        return -errno;
    (void)unlink("ctl");
    mask =
        umask(0177); /* not chmod(): by then the name could refer to another file */
    r = bind(fd, (struct sockaddr *)&sa, sizeof sa);
    (void)umask(mask);
    if (r < 0 || listen(fd, PEER_BACKLOG) < 0)
        return -errno;
    s->listener = fd;
    return owner != geteuid() ? peers_set_socket_owner(owner) : 0;
}

static bool peer_is_trusted(const struct super *s, int fd)
{
    struct ucred cred;
    socklen_t n = sizeof cred;
    struct stat st;

    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &cred, &n) < 0)
        return false;
    return cred.uid == 0 || cred.uid == geteuid() ||
           (fstat(s->dir, &st) == 0 && cred.uid == st.st_uid);
}

void peers_send(struct super *s, int fd, struct wire_answer *a, const void *rest,
                size_t n)
{
    struct iovec v[2] = { { a, sizeof *a }, { (void *)(uintptr_t)rest, n } };
    struct msghdr m = { .msg_iov = v, .msg_iovlen = 2 };

    (void)s;
    a->size = sizeof *a;
    /* Do not wait for a client that does not read. The client can read the result from
     * disk. */
    if (fd >= 0)
        (void)sendmsg(fd, &m, MSG_NOSIGNAL | MSG_DONTWAIT);
}

static void peer_send_done(struct super *s, int fd, uint32_t seq, int code,
                           const char *error)
{
    struct wire_answer a = { .type = WIRE_DONE, .seq = seq, .code = code };

    peers_send(s, fd, &a, error, strlen(error) + 1);
}

static void peer_send_exit(struct super *s, struct peer *p)
{
    struct wire_answer a = { .type = WIRE_EXIT,
                             .exit_code = s->exit.code,
                             .exit_signal = s->exit.signal,
                             .oom = s->exit.oom,
                             .interrupted = s->exit.interrupted,
                             .at_ns = s->exit.at_ns };

    if (p->greeted)
        return;
    p->greeted = true;
    peers_send(s, p->fd, &a, s->exit.error, strlen(s->exit.error) + 1);
}

void peers_send_exit(struct super *s)
{
    for (size_t i = 0; i < s->peers_n; i++)
        peer_send_exit(s, &s->peers[i]);
}

void peers_answer_stops(struct super *s, int code, const char *error)
{
    for (size_t i = 0; i < s->stops_n; i++)
        peer_send_done(s, s->stops[i].peer, s->stops[i].seq, code, error);
    s->stops_n = 0;
}

void peers_accept(struct super *s)
{
    int fd, size = 1 << 20;

    while (s->peers_n < PEERS_MAX &&
           (fd = accept4(s->listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK)) >= 0) {
        if (!peer_is_trusted(s, fd)) {
            close(fd);
            continue;
        }
        (void)setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &size, sizeof size);
        s->peers[s->peers_n] = (struct peer){ .fd = fd };
        if (s->phase == OVER)
            peer_send_exit(s, &s->peers[s->peers_n]);
        s->peers_n++;
    }
}

static void peer_remove(struct super *s, size_t i)
{
    int fd = s->peers[i].fd;

    for (size_t k = 0; k < s->stops_n; k++)
        if (s->stops[k].peer == fd)
            s->stops[k].peer = -1;
    session_kill_of_peer(s, fd);
    close(fd);
    s->peers[i] = s->peers[--s->peers_n];
}

/* ---- commands ---------------------------------------------------------------------- */
/* Reads the resource usage. For a task with limits, this is the usage of its control
 * group. Otherwise it is the sum over the task's processes, as in Nomad (raw_exec). CPU
 * time still comes from the group, if there is one, because the group includes processes
 * that have exited. */
static void task_read_stats(const struct super *s, struct nomad_stats *st)
{
    struct nomad_stats group = *st;
    bool grouped = cgroup_read_stats(&s->group, &group);

    if (grouped && s->spec.flags & NOMAD_CGROUP) {
        *st = group;
        return;
    }
    tree_read_stats(st);
    if (!grouped || !(group.measured >> NOMAD_M_CPU_SPLIT & 1))
        return;
    st->cpu_ns = group.cpu_ns;
    st->cpu_user_ns = group.cpu_user_ns;
    st->cpu_system_ns = group.cpu_system_ns;
}

static void command_stats(struct super *s, int fd, uint32_t seq)
{
    struct nomad_stats st = { .size = sizeof st, .at_ns = nm_now_ns() };
    struct wire_answer a = { .type = WIRE_STATS_ARE, .seq = seq };

    if (s->phase == OVER)
        a.code = -ESRCH;
    else
        task_read_stats(s, &st);
    peers_send(s, fd, &a, &st, sizeof st);
}

static int command_stop_signal(const struct super *s, int asked)
{
    int own =
        nm_empty(s->spec.stop_signal) ? SIGINT : exec_signal_number(s->spec.stop_signal);

    return asked > 0 && asked < NSIG ? asked : own > 0 ? own : SIGINT;
}

static void command_stop(struct super *s, int fd, const struct wire_command *w)
{
    if (s->phase == OVER) {
        peer_send_done(s, fd, w->seq, 0, "");
        return;
    }
    if (s->stops_n == STOPS_MAX) {
        peer_send_done(s, fd, w->seq, -EBUSY, "the task is already being stopped");
        return;
    }
    s->stops[s->stops_n++] = (struct stop_wait){ fd, w->seq };
    super_stop(s, command_stop_signal(s, w->signum), w->timeout_ns);
}

static void command_signal(struct super *s, int fd, const struct wire_command *w)
{
    int code = 0;

    if (w->signum <= 0 || w->signum >= NSIG)
        code = -EINVAL;
    else if (s->reaped)
        code = -ESRCH;
    else if (kill((pid_t)s->state.task_pid, w->signum) < 0)
        code = -errno;
    peer_send_done(s, fd, w->seq, code,
                   code == -ESRCH ? "the task has exited"
                   : code         ? "unknown signal"
                                  : "");
}

static void command_dispatch(struct super *s, int fd, const struct wire_command *w,
                             const char *strings, size_t n, int fds[3])
{
    switch (w->type) {
    case WIRE_SIGNAL:
        command_signal(s, fd, w);
        break;
    case WIRE_STOP:
        command_stop(s, fd, w);
        break;
    case WIRE_STATS:
        command_stats(s, fd, w->seq);
        break;
    case WIRE_EXEC:
        session_start(s, fd, w, strings, n, fds);
        break;
    case WIRE_EXEC_KILL:
        session_kill(s, fd, w->exec_seq, w->signum, w->seq);
        break;
    case WIRE_FORGET:
        s->forgotten = s->phase == OVER;
        peer_send_done(s, fd, w->seq, s->forgotten ? 0 : -EBUSY,
                       s->forgotten ? "" : "the task is still running");
        break;
    default:
        peer_send_done(s, fd, w->seq, -ENOTSUP,
                       "the supervisor has an older version than the agent and does not "
                       "support this command");
    }
}

/* Reads the descriptors of a message, in order. Keeps the first three and closes the
 * others. */
static size_t peer_take_descriptors(struct msghdr *m, int fds[3])
{
    size_t n = 0;

    for (struct cmsghdr *h = CMSG_FIRSTHDR(m); h; h = CMSG_NXTHDR(m, h)) {
        size_t got;

        if (h->cmsg_level != SOL_SOCKET || h->cmsg_type != SCM_RIGHTS)
            continue;
        got = (h->cmsg_len - CMSG_LEN(0)) / sizeof(int);
        for (size_t i = 0; i < got; i++) {
            int fd;

            memcpy(&fd, CMSG_DATA(h) + i * sizeof fd, sizeof fd);
            if (n < 3)
                fds[n++] = fd;
            else
                close(fd);
        }
    }
    return n;
}

void peers_read(struct super *s, size_t i)
{
    union {
        char bytes[CMSG_SPACE(3 * sizeof(int))];
        struct cmsghdr align;
    } u;
    struct iovec v = { s->buf, WIRE_BYTES_MAX };
    struct msghdr m = { .msg_iov = &v,
                        .msg_iovlen = 1,
                        .msg_control = u.bytes,
                        .msg_controllen = sizeof u.bytes };
    struct wire_command w = { 0 };
    int fds[3] = { -1, -1, -1 }, fd = s->peers[i].fd;
    const char *strings;
    ssize_t n = recvmsg(fd, &m, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);

    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (n <= 0) {
        peer_remove(s, i);
        return;
    }
    (void)peer_take_descriptors(&m, fds);
    s->buf[n] = 0;
    strings =
        m.msg_flags & MSG_TRUNC ? NULL : wire_decode(s->buf, (size_t)n, &w, sizeof w);
    if (strings)
        command_dispatch(s, fd, &w, strings, (size_t)(s->buf + n - strings), fds);
    for (int k = 0; k < 3; k++)
        nm_closep(&fds[k]);
    if (!strings)
        peer_remove(s, i);
}
