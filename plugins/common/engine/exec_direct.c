/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a command in an untrusted container without its engine, which would read files of
 * the container as root. host/launcher/connector/command.c starts the command, and
 * describes the messages. This file relays the streams. */
#include <fcntl.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/engine/exec_input.h"
#include "common/task/connector.h"

/* After the exit of the command, the driver waits this long for the end of its output,
 * which its children can continue. The size exceeds the buffers on the way. */
#define LINGER_NS 2000000000LL
#define LINGER_BYTES (2 << 20)
#define CONNECTOR_EXIT_MS 3000
#define BLOCKED_CONNECTORS_MAX 16 /* of a namespace */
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
    struct winsize size; /* of the terminal */
    bool has_exited;
    size_t late_bytes; /* of output after the exit */
};

/* A connector that a task keeps from exiting, by the lock of a pipe. */
struct blocked_connector {
    struct blocked_connector *next;
    pid_t pid;
    char namespace[];
};

static pthread_mutex_t blocked_lock = PTHREAD_MUTEX_INITIALIZER;
static struct blocked_connector *blocked_connectors;

/* Also reaps the connectors that have exited. */
static size_t connectors_count_blocked(const char *namespace)
{
    size_t count = 0;

    pthread_mutex_lock(&blocked_lock);
    for (struct blocked_connector **link = &blocked_connectors, *it; (it = *link);) {
        if (waitpid(it->pid, NULL, WNOHANG) != 0) {
            *link = it->next;
            free(it);
        } else {
            count += !strcmp(it->namespace, namespace);
            link = &it->next;
        }
    }
    pthread_mutex_unlock(&blocked_lock);
    return count;
}

/* Waits briefly for the exit of a connector, and otherwise records it as blocked. */
static void connector_release(pid_t pid, const char *namespace)
{
    struct pollfd exit_event = { (int)syscall(SYS_pidfd_open, pid, 0), POLLIN, 0 };
    struct blocked_connector *blocked;

    if (exit_event.fd >= 0) {
        (void)poll(&exit_event, 1, CONNECTOR_EXIT_MS);
        close(exit_event.fd);
    }
    if (waitpid(pid, NULL, WNOHANG) != 0)
        return;
    blocked = malloc(sizeof *blocked + strlen(namespace) + 1);
    if (!blocked)
        abort();
    blocked->pid = pid;
    strcpy(blocked->namespace, namespace);
    pthread_mutex_lock(&blocked_lock);
    blocked->next = blocked_connectors;
    blocked_connectors = blocked;
    pthread_mutex_unlock(&blocked_lock);
}

static void session_close(struct direct_session *session, int index)
{
    if (session->fds[index] >= 0)
        close(session->fds[index]);
    session->fds[index] = -1;
}

static void session_resize_terminal(struct direct_session *session)
{
    struct nomad_exec_io *io = session->io;
    struct winsize *size = &session->size;

    if (io->resized)
        (void)io->resized(io->ref, &size->ws_row, &size->ws_col);
    if (io->tty && size->ws_row)
        (void)ioctl(session->fds[FD_OUTPUT], TIOCSWINSZ, size);
}

static void session_take_streams(struct direct_session *session,
                                 const struct cmsghdr *header)
{
    memcpy(session->fds, CMSG_DATA(header), header->cmsg_len - CMSG_LEN(0));
    if (session->io->tty)
        session->fds[FD_OUTPUT] = fcntl(session->fds[FD_INPUT], F_DUPFD_CLOEXEC, 0);
    for (int i = FD_INPUT; i <= FD_ERRORS; i++)
        (void)fcntl(session->fds[i], F_SETFL, O_NONBLOCK);
    session_resize_terminal(session);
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

static void session_forward_output(struct direct_session *session, int index)
{
    char data[32768];
    ssize_t size = read(session->fds[index], data, sizeof data);
    int64_t start_ns = exec_now_ns();

    if (size <= 0) {
        if (size == 0 || (errno != EAGAIN && errno != EINTR))
            session_close(session, index);
        return;
    }
    session->io->write(session->io->ref, index == FD_ERRORS ? NOMAD_STDERR : NOMAD_STDOUT,
                       data, (size_t)size);
    if (session->has_exited) { /* The wait for a slow user does not count. */
        session->deadline_ns += exec_now_ns() - start_ns;
        session->late_bytes += (size_t)size;
    }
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
    if (session->has_exited)
        events[FD_CONNECTOR].fd = -1;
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
    for (int i = FD_OUTPUT; i <= FD_ERRORS; i++)
        if (events[i].revents)
            session_forward_output(session, i);
    if (code == 0 && events[FD_CONNECTOR].revents)
        code = session_read_message(session);
    session_send_input(session);
    return code;
}

static int session_relay_streams(struct direct_session *session)
{
    int code = 0;

    while (code == 0 && (!session->has_exited || session->fds[FD_OUTPUT] >= 0 ||
                         session->fds[FD_ERRORS] >= 0)) {
        int timeout_ms = exec_get_poll_timeout(&session->input, session->deadline_ns);

        if (timeout_ms == 0 && !session->has_exited)
            return nomad_fail(session->task, -ETIMEDOUT,
                              "the command did not finish in time");
        if (timeout_ms == 0 || session->late_bytes > LINGER_BYTES)
            break;
        code = session_poll(session, timeout_ms);
    }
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

    if (connectors_count_blocked(task->ns) >= BLOCKED_CONNECTORS_MAX)
        return nomad_fail(task, -EAGAIN,
                          "processes of earlier commands in this namespace block their "
                          "pipes: restart the tasks that ran these commands");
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
    if (connector > 0)
        connector_release(connector, task->ns);
    for (int i = FD_INPUT; i <= FD_ERRORS; i++)
        session_close(&session, i);
    free(session.input.data);
    return code;
}
