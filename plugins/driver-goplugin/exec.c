/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a command inside a task of an external go-plugin driver, over one gRPC call with
 * streams in both directions. */
#include <poll.h>

#include "goplugin.h"

struct goplugin_session {
    struct nomad_task *task;
    struct nomad_exec_io *io;
    Go__Command out;
    Go__Setup setup;
    Go__Terminal size;
    Go__Piece in;
    uint8_t buf[16384];
    bool begun, ended, cancelled, exited, is_stalled;
};

static bool fd_is_readable(int fd)
{
    struct pollfd poll_fd = { fd, POLLIN, 0 };

    return fd >= 0 && poll(&poll_fd, 1, 0) > 0;
}

/* Returns the next message: first the command, later input or the size of the terminal.
 */
static const void *exec_next_message(void *ref, bool *ret_end)
{
    struct goplugin_session *session = ref;
    struct nomad_exec_io *io = session->io;
    uint16_t rows, cols;
    int64_t n;

    go__command__init(&session->out);
    if (!session->begun) {
        session->begun = true;
        session->out.setup = &session->setup;
        return &session->out;
    }
    if (io->resized && io->resized(io->ref, &rows, &cols)) {
        session->size.height = rows;
        session->size.width = cols;
        session->out.size = &session->size;
    }
    /* keep reading after the end of the input, because the caller can still cancel */
    if (io->read && fd_is_readable(io->event_fd)) {
        n = io->read(io->ref, session->buf,
                     session->is_stalled ? 1 : sizeof session->buf);
        session->cancelled = n == -ECANCELED;
        if (!session->cancelled && !session->ended && n != -EAGAIN) {
            session->in.data =
                (ProtobufCBinaryData){ n > 0 ? (size_t)n : 0, session->buf };
            session->in.close = session->ended = n <= 0;
            session->out.input = &session->in;
        }
    }
    *ret_end = false;
    return session->out.size || session->out.input ? &session->out : NULL;
}

static bool exec_on_message(void *ref, const void *message)
{
    const Go__Said *m = message;
    struct goplugin_session *session = ref;

    if (m->out && m->out->data.len)
        session->io->write(session->io->ref, NOMAD_STDOUT, m->out->data.data,
                           m->out->data.len);
    if (m->err && m->err->data.len)
        session->io->write(session->io->ref, NOMAD_STDERR, m->err->data.data,
                           m->err->data.len);
    if (m->exited && m->result) {
        session->exited = true;
        session->io->exit->code = m->result->code;
        session->io->exit->signal = m->result->signal;
    }
    return !session->cancelled;
}

/* Runs a command without streams, for older drivers that send one response after the
 * command has exited. */
static int exec_run_without_stream(struct nomad_task *task, struct nomad_exec_io *io)
{
    const struct grpc_call call =
        peer_call(DRIVER "ExecTask", &go__ran__descriptor, io->timeout_ns);
    Go__Run m = GO__RUN__INIT;
    Go__Duration d = GO__DURATION__INIT;
    struct grpc_status st;
    Go__Ran *ran;

    d.seconds = io->timeout_ns ? io->timeout_ns / SECOND + 1 : 3600;
    m.task_id = (char *)(uintptr_t)task->id;
    m.command = (char **)(uintptr_t)io->command.v;
    m.n_command = io->command.n;
    m.timeout = &d;
    ran = peer_ask(&call, &m, &st);
    if (!ran)
        return nomad_fail(task, grpc_errno(&st), "%s", st.message);
    io->write(io->ref, NOMAD_STDOUT, ran->out.data, ran->out.len);
    io->write(io->ref, NOMAD_STDERR, ran->err.data, ran->err.len);
    if (ran->result)
        io->exit->code = ran->result->code;
    grpc_free(ran);
    return 0;
}

int task_exec(struct nomad_task *task, struct nomad_exec_io *io)
{
    struct goplugin_session session = { .task = task, .io = io };
    struct grpc_call call =
        peer_call(DRIVER "ExecTaskStreaming", &go__said__descriptor, io->timeout_ns);
    const struct grpc_exchange talk = { exec_next_message, io->event_fd, exec_on_message,
                                        &session, &session.cancelled,
                                        &session.is_stalled };
    struct grpc_status st;

    go__setup__init(&session.setup);
    go__terminal__init(&session.size);
    go__piece__init(&session.in);
    session.setup.task_id = (char *)(uintptr_t)task->id;
    session.setup.command = (char **)(uintptr_t)io->command.v;
    session.setup.n_command = io->command.n;
    session.setup.tty = io->tty;
    grpc_exchange(&call, &talk, &st);
    if (session.cancelled)
        return -ECANCELED;
    if (session.exited)
        return 0;
    if (strstr(st.message, "driver does not support exec") && !io->tty)
        return exec_run_without_stream(task, io);
    if (st.code == GRPC_DEADLINE_EXCEEDED)
        return nomad_fail(task, -ETIMEDOUT, "the command did not finish in time");
    return nomad_fail(task, st.code ? grpc_errno(&st) : -EIO, "%s",
                      st.code ? st.message
                              : "the driver did not return the result of the command");
}
