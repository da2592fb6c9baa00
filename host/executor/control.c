/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the agent's side of the connection to a supervisor: sends commands, and
 * reads answers and the task's exit (control.h). */
#include "executor/control.h"

#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "executor/state.h"
#include "executor/wire.h"

struct control {
    int dir, fd; /* fd -1: not connected */
    struct exec_state state;
    bool over; /* CONTROL_EXIT was returned */
    uint32_t seq;
    size_t cap;
    char *buf; /* the last message */
};

/* ---- connecting -------------------------------------------------------------------- */
/* Connects through the descriptor of the folder, because the folder's path can be too
 * long for a socket address. */
static int control_connect(int dir)
{
    struct sockaddr_un sa = { .sun_family = AF_UNIX };
    int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    int size = 1 << 20;

    if (fd < 0)
        return -errno;
    snprintf(sa.sun_path, sizeof sa.sun_path, "/proc/self/fd/%d/ctl", dir);
    if (connect(fd, (struct sockaddr *)&sa, sizeof sa) < 0) {
        int code = -errno;

        close(fd);
        return code;
    }
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &size, sizeof size);
    return fd;
}

int control_open(const char *dir, int64_t pid, int64_t started, struct control **ret,
                 struct nm_error *reterr)
{
    struct control *c;
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int code;

    if (fd < 0)
        return nm_fail(reterr, -errno, "no supervisor was found at '%s': %s", dir,
                       nm_code_text(-errno));
    c = nm_alloc(sizeof *c);
    c->dir = fd;
    c->fd = -1;
    code = state_read(fd, &c->state);
    /* An incomplete file is possible after a crash of the machine. In that case no
     * supervisor is running. */
    if (code < 0 && code != -ENOENT && code != -EINVAL) {
        control_close(c);
        return nm_fail(reterr, code, "the supervisor's state at '%s' cannot be read: %s",
                       dir, nm_code_text(code));
    }
    if ((pid && c->state.task_pid != pid) ||
        (started && c->state.task_started != started)) {
        control_close(c);
        return nm_fail(reterr, -ESTALE, "the supervisor at '%s' manages a different task",
                       dir);
    }
    c->fd = control_connect(fd);
    if (c->fd == -EACCES || c->fd == -EPERM || c->fd == -EAGAIN) {
        code = c->fd;
        control_close(c);
        return nm_fail(reterr, code, "the supervisor at '%s' does not respond: %s", dir,
                       nm_code_text(code));
    }
    *ret = c;
    return 0;
}

void control_close(struct control *c)
{
    if (!c)
        return;
    nm_closep(&c->fd);
    nm_closep(&c->dir);
    free(c->buf);
    free(c);
}

int control_fd(const struct control *c)
{
    return c->fd < 0 ? -1 : c->fd;
}

int64_t control_pid(const struct control *c)
{
    return c->state.task_pid;
}

int64_t control_started(const struct control *c)
{
    return c->state.task_started;
}

/* ---- events ------------------------------------------------------------------------ */
/* Creates the exit event after the supervisor is gone, from the result in the exit file.
 * If this file is missing, the program was interrupted: a task does not outlive its
 * supervisor. */
static int control_read_final_exit(struct control *c, struct control_event *ret)
{
    char id[BOOT_ID_SIZE];

    nm_closep(&c->fd);
    c->fd = -1;
    if (c->over)
        return -EPIPE;
    c->over = true;
    *ret = (struct control_event){ .kind = CONTROL_EXIT, .error = "" };
    if (exit_read(c->dir, &ret->exit) == 0)
        return 1;
    ret->exit.interrupted = true;
    ret->exit.signal = SIGKILL;
    ret->exit.code = 128 + SIGKILL;
    snprintf(ret->exit.error, sizeof ret->exit.error, "%s",
             boot_id(id) == 0 && strcmp(id, c->state.boot_id) != 0
                 ? "the machine has restarted"
                 : "the task's supervisor was killed, and the task with it");
    return 1;
}

static void control_decode_exit(const struct wire_answer *a, const char *error,
                                struct control_exit *x)
{
    x->code = a->exit_code;
    x->signal = a->exit_signal;
    x->oom = a->oom != 0;
    x->interrupted = a->interrupted != 0;
    x->at_ns = a->at_ns;
    snprintf(x->error, sizeof x->error, "%s", error);
}

static bool control_decode_answer(struct control *c, size_t n, struct control_event *ret)
{
    struct wire_answer a = { 0 };
    const char *rest = wire_decode(c->buf, n, &a, sizeof a);

    if (!rest)
        return false;
    *ret = (struct control_event){
        .seq = a.seq, .code = a.code, .pid = a.pid, .error = rest < c->buf + n ? rest : ""
    };
    switch (a.type) {
    case WIRE_DONE:
        ret->kind = CONTROL_DONE;
        return true;
    case WIRE_EXEC_STARTED:
        ret->kind = CONTROL_EXEC_STARTED;
        return true;
    case WIRE_EXIT:
        if (c->over)
            return false;
        c->over = true;
        ret->kind = CONTROL_EXIT;
        control_decode_exit(&a, ret->error, &ret->exit);
        ret->error = "";
        return true;
    case WIRE_EXEC_EXIT:
        ret->kind = CONTROL_EXEC_EXIT;
        control_decode_exit(&a, ret->error, &ret->exit);
        ret->error = "";
        return true;
    case WIRE_STATS_ARE:
        ret->kind = CONTROL_STATS;
        ret->error = "";
        if (a.code < 0)
            return true;
        if (!wire_decode(rest, (size_t)(c->buf + n - rest), &ret->stats,
                         sizeof ret->stats))
            return false;
        ret->stats.size = sizeof ret->stats;
        return true;
    default:
        return false; /* a newer version wrote the message: ignore it */
    }
}

int control_next_event(struct control *c, struct control_event *ret)
{
    if (!c->buf)
        c->buf = nm_alloc(WIRE_BYTES_MAX + 1);
    while (c->fd >= 0) {
        ssize_t n = recv(c->fd, c->buf, WIRE_BYTES_MAX, MSG_DONTWAIT);

        if (n < 0 && (errno == EAGAIN || errno == EINTR))
            return 0;
        if (n <= 0)
            break;
        c->buf[n] = 0;
        if (control_decode_answer(c, (size_t)n, ret))
            return 1;
    }
    return control_read_final_exit(c, ret);
}

/* ---- commands ---------------------------------------------------------------------- */
static int64_t control_send_command(struct control *c, struct wire_command *w,
                                    const struct nm_buf *b, const int *fds, size_t fds_n)
{
    struct iovec v[2] = { { w, sizeof *w }, { b ? b->p : NULL, b ? b->n : 0 } };
    union {
        char bytes[CMSG_SPACE(3 * sizeof(int))];
        struct cmsghdr align;
    } u = { { 0 } };
    struct msghdr m = { .msg_iov = v, .msg_iovlen = 2 };
    struct cmsghdr *h;

    if (c->fd < 0)
        return -EPIPE;
    if (v[1].iov_len > WIRE_BYTES_MAX - sizeof *w)
        return -E2BIG;
    w->size = sizeof *w;
    w->seq = c->seq + 1;
    if (fds_n) {
        m.msg_control = u.bytes;
        m.msg_controllen = CMSG_SPACE(fds_n * sizeof *fds);
        h = CMSG_FIRSTHDR(&m);
        h->cmsg_level = SOL_SOCKET;
        h->cmsg_type = SCM_RIGHTS;
        h->cmsg_len = CMSG_LEN(fds_n * sizeof *fds);
        memcpy(CMSG_DATA(h), fds, fds_n * sizeof *fds);
    }
    if (sendmsg(c->fd, &m, MSG_NOSIGNAL | MSG_DONTWAIT) < 0)
        return errno == EAGAIN || errno == EINTR || errno == ENOBUFS ? -EAGAIN
               : errno == EMSGSIZE                                   ? -E2BIG
                                                                     : -EPIPE;
    return ++c->seq;
}

int64_t control_signal(struct control *c, int signum)
{
    return control_send_command(
        c, &(struct wire_command){ .type = WIRE_SIGNAL, .signum = signum }, NULL, NULL,
        0);
}

int64_t control_stop(struct control *c, int signum, int64_t timeout_ns)
{
    return control_send_command(c,
                                &(struct wire_command){ .type = WIRE_STOP,
                                                        .signum = signum,
                                                        .timeout_ns = timeout_ns },
                                NULL, NULL, 0);
}

int64_t control_stats(struct control *c)
{
    return control_send_command(c, &(struct wire_command){ .type = WIRE_STATS }, NULL,
                                NULL, 0);
}

int64_t control_exec_kill(struct control *c, int64_t exec_seq, int signum)
{
    return control_send_command(c,
                                &(struct wire_command){ .type = WIRE_EXEC_KILL,
                                                        .signum = signum,
                                                        .exec_seq = (uint32_t)exec_seq },
                                NULL, NULL, 0);
}

static void control_put_strings(struct nm_buf *b, const nomad_strings *s)
{
    for (uint32_t i = 0; s && i < s->n; i++)
        nm_buf_put(b, s->v[i], strlen(s->v[i]) + 1);
}

int64_t control_exec(struct control *c, const nomad_strings *argv,
                     const nomad_strings *env, const char *cwd, const int fds[3],
                     bool tty)
{
    struct wire_command w = { .type = WIRE_EXEC,
                              .flags = tty ? WIRE_TTY : 0,
                              .argv_n = argv->n,
                              .env_n = env ? env->n : 0 };
    struct nm_buf b = { 0 };
    int given[3];
    size_t given_n = 0;
    int64_t seq;

    for (uint32_t i = 0; i < 3; i++)
        if (fds[i] >= 0) {
            w.flags |= (uint32_t)WIRE_FD0 << i;
            given[given_n++] = fds[i];
        }
    control_put_strings(&b, argv);
    control_put_strings(&b, env);
    nm_buf_put(&b, nm_s(cwd), strlen(nm_s(cwd)) + 1);
    seq = control_send_command(c, &w, &b, given, given_n);
    nm_buf_done(&b);
    return seq;
}

/* ---- terminals --------------------------------------------------------------------- */
int control_resize(int master, uint16_t rows, uint16_t cols)
{
    struct winsize w = { .ws_row = rows, .ws_col = cols };

    return ioctl(master, TIOCSWINSZ, &w) < 0 ? -errno : 0;
}

int control_open_pty(uint16_t rows, uint16_t cols, int *ret_master, int *ret_slave)
{
    int master = posix_openpt(O_RDWR | O_NOCTTY | O_CLOEXEC | O_NONBLOCK);
    int slave = -1, code;

    if (master < 0)
        return -errno;
    if (unlockpt(master) == 0)
        slave = ioctl(master, TIOCGPTPEER, O_RDWR | O_NOCTTY | O_CLOEXEC);
    code = slave < 0 ? -errno : rows ? control_resize(master, rows, cols) : 0;
    if (code < 0) {
        nm_closep(&slave);
        close(master);
        return code;
    }
    *ret_master = master;
    *ret_slave = slave;
    return 0;
}

/* ---- deleting the folder ----------------------------------------------------------- */
int control_forget(const char *dir, struct control *c)
{
    static const char *const names[] = { "ctl",       "spec",     "spec.new", "state",
                                         "state.new", "exit.new", "exit" };
    struct control_exit x;
    _cleanup_close_ int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd < 0) {
        control_close(c);
        return errno == ENOENT ? 0 : -errno;
    }
    if (exit_read(fd, &x) < 0) {
        int probe = control_connect(fd);

        nm_closep(&probe);
        if (probe >= 0) {
            control_close(c);
            return -EBUSY;
        }
    }
    if (c)
        (void)control_send_command(c, &(struct wire_command){ .type = WIRE_FORGET }, NULL,
                                   NULL, 0);
    control_close(c);
    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (unlinkat(fd, names[i], 0) < 0 && errno != ENOENT)
            return -errno;
    return rmdir(dir) < 0 && errno != ENOENT ? -errno : 0;
}

int exec_signal_number(const char *name)
{
    static const struct {
        const char *name;
        int number;
    } signals[] = {
#define S(name) { #name, name },
#include "executor/signals.tbl.h"
#undef S
    };
    int64_t v;

    if (nm_parse_i64(name, &v) == 0)
        return v > 0 && v < NSIG ? (int)v : -EINVAL;
    for (size_t i = 0; i < NM_COUNT(signals); i++)
        if (nm_strcaseeq(name, signals[i].name) ||
            nm_strcaseeq(name, signals[i].name + 3))
            return signals[i].number;
    return -EINVAL;
}
