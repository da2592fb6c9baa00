/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a command in an untrusted container without its engine, which would read files of
 * the container as root. host/launcher/connector/command.c starts the command, and
 * describes the messages. This file relays the streams. */
#include <fcntl.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/engine/exec_input.h"
#include "common/task/connector.h"

/* After the exit of the command, its children can write output for this time. */
#define LINGER_NS 2000000000LL
#define PIPE_BYTES_MAX (1 << 20) /* the default of fs.pipe-max-size */
#define MESSAGE_MAX 1024
/* The exit codes of a shell for a program that cannot be executed, or found. */
enum { EXIT_UNUSABLE = 126, EXIT_MISSING = 127 };
/* The descriptors that the loop polls. A terminal has the first two. */
enum { FD_INPUT, FD_OUTPUT, FD_ERRORS, FD_CONNECTOR, FD_USER, FD_COUNT };

struct direct_session {
    struct nomad_task *task;
    struct nomad_exec_io *io;
    int fds[FD_COUNT]; /* -1: not open */
    struct exec_input input;
    int64_t deadline_ns; /* monotonic; 0: none */
    bool has_exited;
};

static void session_close(struct direct_session *session, int index)
{
    if (session->fds[index] >= 0)
        close(session->fds[index]);
    session->fds[index] = -1;
}

static void session_resize_terminal(struct direct_session *session)
{
    struct nomad_exec_io *io = session->io;
    struct winsize size = { 0 };

    if (io->resized && io->resized(io->ref, &size.ws_row, &size.ws_col) && io->tty)
        (void)ioctl(session->fds[FD_OUTPUT], TIOCSWINSZ, &size);
}

static void session_take_streams(struct direct_session *session,
                                 const struct cmsghdr *header)
{
    memcpy(session->fds, CMSG_DATA(header), header->cmsg_len - CMSG_LEN(0));
    if (session->io->tty)
        session->fds[FD_OUTPUT] = fcntl(session->fds[FD_INPUT], F_DUPFD_CLOEXEC, 0);
    for (int i = FD_INPUT; i <= FD_ERRORS; i++)
        (void)fcntl(session->fds[i], F_SETFL, O_NONBLOCK);
    /* The wait for the runtime must not count as a timeout of the command. */
    if (session->io->timeout_ns)
        session->deadline_ns = exec_now_ns() + session->io->timeout_ns;
}

/* Reports a failed start like a shell and like Docker: with a line and an exit code. */
static void session_report_failure(struct direct_session *session, const char *text)
{
    struct nomad_exec_io *io = session->io;
    int stream = io->tty ? NOMAD_STDOUT : NOMAD_STDERR;
    bool is_missing = strstr(text, "not found") || strcasestr(text, "no such file");

    io->write(io->ref, stream, text, strlen(text));
    io->write(io->ref, stream, io->tty ? "\r\n" : "\n", io->tty ? 2 : 1);
    io->exit->code = is_missing ? EXIT_MISSING : EXIT_UNUSABLE;
}

static int session_read_message(struct direct_session *session)
{
    union {
        char bytes[CMSG_SPACE(3 * sizeof(int))];
        struct cmsghdr header;
    } control;
    char word[MESSAGE_MAX] = "", *text = word;
    struct iovec part = { word, sizeof word - 1 };
    struct msghdr message = { .msg_iov = &part,
                              .msg_iovlen = 1,
                              .msg_control = control.bytes,
                              .msg_controllen = CMSG_LEN(3 * sizeof(int)) };
    ssize_t size = recvmsg(session->fds[FD_CONNECTOR], &message, MSG_CMSG_CLOEXEC);

    strsep(&text, " ");
    if (size > 0 && CMSG_FIRSTHDR(&message))
        session_take_streams(session, &control.header);
    if (!text || message.msg_flags & MSG_CTRUNC)
        return nomad_fail(session->task, -EAGAIN, "the result of the command is unknown");
    if (!strcmp(word, "started"))
        return 0;
    if (!strcmp(word, "refused"))
        return nomad_fail(
            session->task, -EIO,
            "cannot run the command without the container engine: %s. For a "
            "rootless engine or another kind of runtime, list \"%s\" in "
            "old_runtime_namespaces of the agent's plugin",
            text, session->task->ns);
    if (!strcmp(word, "failed"))
        session_report_failure(session, text);
    else
        session->io->exit->code = atoi(text);
    session->has_exited = true;
    session->deadline_ns = exec_now_ns() + LINGER_NS;
    session_close(session, FD_CONNECTOR);
    return 0;
}

/* A command that has closed its input can still write output, so an error here only ends
 * the input. */
static void session_send_input(struct direct_session *session)
{
    struct exec_input *input = &session->input;

    while (session->fds[FD_INPUT] >= 0 && input->at < input->size) {
        ssize_t size = write(session->fds[FD_INPUT], input->data + input->at,
                             input->size - input->at);

        if (size < 0 && (errno == EAGAIN || errno == EINTR))
            return;
        input->has_ended |= size < 0;
        input->at = size < 0 ? input->size : input->at + (size_t)size;
    }
    if (input->has_ended)
        session_close(session, FD_INPUT);
}

/* Returns the number of bytes that it has forwarded. */
static size_t session_forward_output(struct direct_session *session, int index)
{
    char data[32768];
    ssize_t size = read(session->fds[index], data, sizeof data);

    if (size > 0)
        session->io->write(session->io->ref,
                           index == FD_ERRORS ? NOMAD_STDERR : NOMAD_STDOUT, data,
                           (size_t)size);
    else if (size == 0 || (errno != EAGAIN && errno != EINTR))
        session_close(session, index);
    return size > 0 ? (size_t)size : 0;
}

/* Forwards the output that has waited for a slow user since the exit. */
static void session_drain_output(struct direct_session *session, int index)
{
    size_t size = 1;

    for (size_t total = 0; size && total < PIPE_BYTES_MAX; total += size)
        size = session_forward_output(session, index);
}

static int session_poll(struct direct_session *session, int timeout_ms)
{
    bool is_full = exec_input_is_full(&session->input);
    struct pollfd events[FD_COUNT];
    int code = 0;

    for (int i = 0; i < FD_COUNT; i++)
        events[i] =
            (struct pollfd){ session->fds[i], i == FD_INPUT ? POLLOUT : POLLIN, 0 };
    if (session->input.at == session->input.size)
        events[FD_INPUT].fd = -1;
    if (is_full)
        events[FD_USER].fd = -1;
    if (poll(events, FD_COUNT, timeout_ms) < 0)
        return errno == EINTR ? 0 : -errno;
    if (events[FD_USER].revents || is_full) {
        session_resize_terminal(session);
        code = exec_input_read(&session->input, session->task, session->io);
    }
    /* A terminal accepts no further input after its last process has closed it. */
    if (events[FD_INPUT].revents & POLLHUP) {
        session->input.has_ended = true;
        session->input.at = session->input.size;
    }
    session_send_input(session);
    for (int i = FD_OUTPUT; i <= FD_ERRORS; i++)
        if (events[i].revents)
            session_forward_output(session, i);
    if (code == 0 && events[FD_CONNECTOR].revents)
        code = session_read_message(session);
    return code;
}

static int session_relay_streams(struct direct_session *session)
{
    /* The user's events wait for the start, because one of them sizes the terminal. The
     * connector limits this wait. */
    int code = session_read_message(session);

    session_resize_terminal(session);
    session_send_input(session);
    while (code == 0 && (!session->has_exited || session->fds[FD_OUTPUT] >= 0 ||
                         session->fds[FD_ERRORS] >= 0)) {
        int timeout_ms = exec_get_poll_timeout(&session->input, session->deadline_ns);

        if (timeout_ms == 0 && !session->has_exited)
            return nomad_fail(session->task, -ETIMEDOUT,
                              "the command did not finish in time");
        if (timeout_ms == 0)
            break;
        code = session_poll(session, timeout_ms);
    }
    for (int i = FD_OUTPUT; code == 0 && i <= FD_ERRORS; i++)
        session_drain_output(session, i);
    return code;
}

int engine_exec_directly(struct nomad_task *task, const char *id,
                         struct nomad_exec_io *io)
{
    struct direct_session session = { .task = task,
                                      .io = io,
                                      .fds = { -1, -1, -1, -1, io->event_fd },
                                      .input = { .has_ended = !io->read } };
    const char *first[] = { CONNECTOR_NAME, "--exec-container", id,
                            io->tty ? "terminal" : "pipes" };
    size_t count = sizeof first / sizeof *first;
    const char **argv;
    pid_t connector;
    int ends[2], code;

    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) < 0)
        return nomad_fail(task, -EAGAIN, "cannot create a socket: %s", strerror(errno));
    argv = calloc(count + io->command.n + 1, sizeof *argv);
    if (!argv)
        abort();
    memcpy(argv, first, sizeof first);
    for (uint32_t i = 0; i < io->command.n; i++)
        argv[count + i] = io->command.v[i];
    connector = connector_spawn(argv, ends[1]);
    free(argv);
    close(ends[1]);
    session.fds[FD_CONNECTOR] = ends[0];
    if (connector < 0)
        code = nomad_fail(task, -EIO,
                          "cannot start the launcher for the command; check "
                          "that its arguments are not too long");
    else
        code = session_relay_streams(&session);
    session_close(&session, FD_CONNECTOR);
    (void)connector_wait(connector);
    for (int i = FD_INPUT; i <= FD_ERRORS; i++)
        session_close(&session, i);
    free(session.input.data);
    return code;
}
