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

#include "base/descriptors.h"
#include "executor/state.h"
#include "executor/wire.h"

struct executor_control {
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

int control_open(const char *dir, int64_t pid, int64_t started,
                 struct executor_control **ret, struct nm_error *reterr)
{
    struct executor_control *control;
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int code;

    if (fd < 0)
        return nm_fail(reterr, -errno, "no supervisor was found at '%s': %s", dir,
                       nm_code_text(-errno));
    control = nm_alloc(sizeof *control);
    control->dir = fd;
    control->fd = -1;
    code = state_read(fd, &control->state);
    /* An incomplete file is possible after a crash of the machine. In that case no
     * supervisor is running. */
    if (code < 0 && code != -ENOENT && code != -EINVAL) {
        control_close(control);
        return nm_fail(reterr, code, "the supervisor's state at '%s' cannot be read: %s",
                       dir, nm_code_text(code));
    }
    if (code == 0 && ((pid && control->state.task_pid != pid) ||
                      (started && control->state.task_started != started))) {
        control_close(control);
        return nm_fail(reterr, -ESTALE, "the supervisor at '%s' manages a different task",
                       dir);
    }
    control->fd = control_connect(fd);
    if (control->fd == -EACCES || control->fd == -EPERM || control->fd == -EAGAIN) {
        code = control->fd;
        control_close(control);
        return nm_fail(reterr, code, "the supervisor at '%s' does not respond: %s", dir,
                       nm_code_text(code));
    }
    *ret = control;
    return 0;
}

void control_close(struct executor_control *control)
{
    if (!control)
        return;
    nm_closep(&control->fd);
    nm_closep(&control->dir);
    free(control->buf);
    free(control);
}

int control_fd(const struct executor_control *control)
{
    return control->fd < 0 ? -1 : control->fd;
}

int64_t control_pid(const struct executor_control *control)
{
    return control->state.task_pid;
}

int64_t control_started(const struct executor_control *control)
{
    return control->state.task_started;
}

int control_open_program(const struct executor_control *control)
{
    const struct exec_state *state = &control->state;
    int fd = proc_open_descriptor(state->task_pid, state->task_started);

    /* The process IDs mean nothing if the supervisor is in another PID namespace. */
    return fd == -ESRCH && !proc_is_alive(state->pid, state->started) ? -ENOTSUP : fd;
}

/* ---- events ------------------------------------------------------------------------ */
/* Creates the exit event after the supervisor is gone, from the result in the exit file.
 * If this file is missing, the program was interrupted: a task does not outlive its
 * supervisor. */
static int control_read_final_exit(struct executor_control *control,
                                   struct control_event *ret)
{
    char id[BOOT_ID_SIZE];

    nm_closep(&control->fd);
    control->fd = -1;
    if (control->over)
        return -EPIPE;
    control->over = true;
    *ret = (struct control_event){ .kind = CONTROL_EXIT, .error = "" };
    if (exit_read(control->dir, &ret->exit) == 0)
        return 1;
    ret->exit.interrupted = true;
    ret->exit.signal = SIGKILL;
    ret->exit.code = 128 + SIGKILL;
    snprintf(ret->exit.error, sizeof ret->exit.error, "%s",
             boot_id(id) == 0 && strcmp(id, control->state.boot_id) != 0
                 ? "the machine has restarted"
                 : "the task's supervisor was killed, and the task with it");
    return 1;
}

static void control_decode_exit(const struct wire_answer *answer, const char *error,
                                struct control_exit *exit)
{
    exit->code = answer->exit_code;
    exit->signal = answer->exit_signal;
    exit->oom = answer->oom != 0;
    exit->interrupted = answer->interrupted != 0;
    exit->at_ns = answer->at_ns;
    snprintf(exit->error, sizeof exit->error, "%s", error);
}

static bool control_decode_answer(struct executor_control *control, size_t n,
                                  struct control_event *ret)
{
    struct wire_answer answer = { 0 };
    const char *rest = wire_decode(control->buf, n, &answer, sizeof answer);

    if (!rest)
        return false;
    *ret = (struct control_event){ .seq = answer.seq,
                                   .code = answer.code,
                                   .pid = answer.pid,
                                   .error = rest < control->buf + n ? rest : "" };
    switch (answer.type) {
    case WIRE_DONE:
        ret->kind = CONTROL_DONE;
        return true;
    case WIRE_EXEC_STARTED:
        ret->kind = CONTROL_EXEC_STARTED;
        return true;
    case WIRE_EXIT:
        if (control->over)
            return false;
        control->over = true;
        ret->kind = CONTROL_EXIT;
        control_decode_exit(&answer, ret->error, &ret->exit);
        ret->error = "";
        return true;
    case WIRE_EXEC_EXIT:
        ret->kind = CONTROL_EXEC_EXIT;
        control_decode_exit(&answer, ret->error, &ret->exit);
        ret->error = "";
        return true;
    case WIRE_STATS_ARE:
        ret->kind = CONTROL_STATS;
        ret->error = "";
        if (answer.code < 0)
            return true;
        if (!wire_decode(rest, (size_t)(control->buf + n - rest), &ret->stats,
                         sizeof ret->stats))
            return false;
        ret->stats.size = sizeof ret->stats;
        return true;
    default:
        return false; /* a newer version wrote the message: ignore it */
    }
}

int control_next_event(struct executor_control *control, struct control_event *ret)
{
    if (!control->buf)
        control->buf = nm_alloc(WIRE_BYTES_MAX + 1);
    while (control->fd >= 0) {
        ssize_t n = recv(control->fd, control->buf, WIRE_BYTES_MAX, MSG_DONTWAIT);

        if (n < 0 && (errno == EAGAIN || errno == EINTR))
            return 0;
        if (n <= 0)
            break;
        control->buf[n] = 0;
        if (control_decode_answer(control, (size_t)n, ret))
            return 1;
    }
    return control_read_final_exit(control, ret);
}

/* ---- commands ---------------------------------------------------------------------- */
static int64_t control_send_command(struct executor_control *control,
                                    struct wire_command *command,
                                    const struct nm_buf *buffer, const int *fds,
                                    size_t fds_n)
{
    struct iovec v[2] = { { command, sizeof *command },
                          { buffer ? buffer->p : NULL, buffer ? buffer->n : 0 } };
    ssize_t sent;

    if (control->fd < 0)
        return -EPIPE;
    if (v[1].iov_len > WIRE_BYTES_MAX - sizeof *command)
        return -E2BIG;
    command->size = sizeof *command;
    command->seq = control->seq + 1;
    sent = nm_descriptors_send(control->fd, v, NM_COUNT(v), fds, fds_n);
    if (sent == -EAGAIN || sent == -EINTR || sent == -ENOBUFS)
        return -EAGAIN;
    if (sent < 0)
        return sent == -EMSGSIZE ? -E2BIG : -EPIPE;
    return ++control->seq;
}

int64_t control_signal(struct executor_control *control, int signum)
{
    return control_send_command(
        control, &(struct wire_command){ .type = WIRE_SIGNAL, .signum = signum }, NULL,
        NULL, 0);
}

int64_t control_stop(struct executor_control *control, int signum, int64_t timeout_ns)
{
    return control_send_command(control,
                                &(struct wire_command){ .type = WIRE_STOP,
                                                        .signum = signum,
                                                        .timeout_ns = timeout_ns },
                                NULL, NULL, 0);
}

int64_t control_stats(struct executor_control *control)
{
    return control_send_command(control, &(struct wire_command){ .type = WIRE_STATS },
                                NULL, NULL, 0);
}

int64_t control_exec_kill(struct executor_control *control, int64_t exec_seq, int signum)
{
    return control_send_command(control,
                                &(struct wire_command){ .type = WIRE_EXEC_KILL,
                                                        .signum = signum,
                                                        .exec_seq = (uint32_t)exec_seq },
                                NULL, NULL, 0);
}

static void control_put_strings(struct nm_buf *buffer, const nomad_strings *strings)
{
    for (uint32_t i = 0; strings && i < strings->n; i++)
        nm_buf_put(buffer, strings->v[i], strlen(strings->v[i]) + 1);
}

int64_t control_exec(struct executor_control *control, const nomad_strings *argv,
                     const nomad_strings *env, const char *cwd, const int fds[3],
                     bool tty)
{
    struct wire_command command = { .type = WIRE_EXEC,
                                    .flags = tty ? WIRE_TTY : 0,
                                    .argv_n = argv->n,
                                    .env_n = env ? env->n : 0 };
    struct nm_buf buffer = { 0 };
    int given[3];
    size_t given_n = 0;
    int64_t seq;

    for (uint32_t i = 0; i < 3; i++)
        if (fds[i] >= 0) {
            command.flags |= (uint32_t)WIRE_FD0 << i;
            given[given_n++] = fds[i];
        }
    control_put_strings(&buffer, argv);
    control_put_strings(&buffer, env);
    nm_buf_put(&buffer, nm_s(cwd), strlen(nm_s(cwd)) + 1);
    seq = control_send_command(control, &command, &buffer, given, given_n);
    nm_buf_done(&buffer);
    return seq;
}

/* ---- terminals --------------------------------------------------------------------- */
int control_resize(int master, uint16_t rows, uint16_t cols)
{
    struct winsize winsize = { .ws_row = rows, .ws_col = cols };

    return ioctl(master, TIOCSWINSZ, &winsize) < 0 ? -errno : 0;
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
int control_forget(const char *dir, struct executor_control *control)
{
    static const char *const names[] = { "ctl",       "spec",     "spec.new", "state",
                                         "state.new", "exit.new", "exit" };
    struct control_exit exit;
    _cleanup_close_ int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd < 0) {
        control_close(control);
        return errno == ENOENT ? 0 : -errno;
    }
    if (exit_read(fd, &exit) < 0) {
        int probe = control_connect(fd);

        nm_closep(&probe);
        if (probe >= 0) {
            control_close(control);
            return -EBUSY;
        }
    }
    if (control)
        (void)control_send_command(control, &(struct wire_command){ .type = WIRE_FORGET },
                                   NULL, NULL, 0);
    control_close(control);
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
