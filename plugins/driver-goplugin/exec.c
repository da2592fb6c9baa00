/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a command inside a task of an external go-plugin driver, over one gRPC call with
 * streams in both directions. */
#include <poll.h>

#include "goplugin.h"

struct session {
    struct nomad_task *t;
    struct nomad_exec_io *io;
    Go__Command out;
    Go__Setup setup;
    Go__Terminal size;
    Go__Piece in;
    uint8_t buf[16384];
    bool begun, ended, cancelled, exited;
};

static bool fd_is_readable(int fd)
{
    struct pollfd f = { fd, POLLIN, 0 };

    return fd >= 0 && poll(&f, 1, 0) > 0;
}

/* Returns the next message: first the command, later input or the size of the terminal.
 */
static const void *exec_next_message(void *ref, bool *ret_end)
{
    struct session *s = ref;
    struct nomad_exec_io *io = s->io;
    uint16_t rows, cols;
    int64_t n;

    go__command__init(&s->out);
    if (!s->begun) {
        s->begun = true;
        s->out.setup = &s->setup;
        return &s->out;
    }
    if (io->resized && io->resized(io->ref, &rows, &cols)) {
        s->size.height = rows;
        s->size.width = cols;
        s->out.size = &s->size;
    }
    /* keep reading after the end of the input, because the caller can still cancel */
    if (io->read && fd_is_readable(io->event_fd)) {
        n = io->read(io->ref, s->buf, sizeof s->buf);
        s->cancelled = n == -ECANCELED;
        if (!s->cancelled && !s->ended && n != -EAGAIN) {
            s->in.data = (ProtobufCBinaryData){ n > 0 ? (size_t)n : 0, s->buf };
            s->in.close = s->ended = n <= 0;
            s->out.input = &s->in;
        }
    }
    *ret_end = false;
    return s->out.size || s->out.input ? &s->out : NULL;
}

static bool exec_on_message(void *ref, const void *message)
{
    const Go__Said *m = message;
    struct session *s = ref;

    if (m->out && m->out->data.len)
        s->io->write(s->io->ref, NOMAD_STDOUT, m->out->data.data, m->out->data.len);
    if (m->err && m->err->data.len)
        s->io->write(s->io->ref, NOMAD_STDERR, m->err->data.data, m->err->data.len);
    if (m->exited && m->result) {
        s->exited = true;
        s->io->exit->code = m->result->code;
        s->io->exit->signal = m->result->signal;
    }
    return !s->cancelled;
}

/* Runs a command without streams, for older drivers that send one response after the
 * command has exited. */
static int exec_run_without_stream(struct nomad_task *t, struct nomad_exec_io *io)
{
    const struct grpc_call c =
        peer_call(DRIVER "ExecTask", &go__ran__descriptor, io->timeout_ns);
    Go__Run m = GO__RUN__INIT;
    Go__Duration d = GO__DURATION__INIT;
    struct grpc_status st;
    Go__Ran *ran;

    d.seconds = io->timeout_ns ? io->timeout_ns / SECOND + 1 : 3600;
    m.task_id = (char *)(uintptr_t)t->id;
    m.command = (char **)(uintptr_t)io->command.v;
    m.n_command = io->command.n;
    m.timeout = &d;
    ran = peer_ask(&c, &m, &st);
    if (!ran)
        return nomad_fail(t, grpc_errno(&st), "%s", st.message);
    io->write(io->ref, NOMAD_STDOUT, ran->out.data, ran->out.len);
    io->write(io->ref, NOMAD_STDERR, ran->err.data, ran->err.len);
    if (ran->result)
        io->exit->code = ran->result->code;
    grpc_free(ran);
    return 0;
}

int task_exec(struct nomad_task *t, struct nomad_exec_io *io)
{
    struct session s = { .t = t, .io = io };
    struct grpc_call c =
        peer_call(DRIVER "ExecTaskStreaming", &go__said__descriptor, io->timeout_ns);
    const struct grpc_exchange talk = { exec_next_message, io->event_fd, exec_on_message,
                                        &s, &s.cancelled };
    struct grpc_status st;

    go__setup__init(&s.setup);
    go__terminal__init(&s.size);
    go__piece__init(&s.in);
    s.setup.task_id = (char *)(uintptr_t)t->id;
    s.setup.command = (char **)(uintptr_t)io->command.v;
    s.setup.n_command = io->command.n;
    s.setup.tty = io->tty;
    grpc_exchange(&c, &talk, &st);
    if (s.cancelled)
        return -ECANCELED;
    if (s.exited)
        return 0;
    if (strstr(st.message, "driver does not support exec") && !io->tty)
        return exec_run_without_stream(t, io);
    if (st.code == GRPC_DEADLINE_EXCEEDED)
        return nomad_fail(t, -ETIMEDOUT, "the command did not finish in time");
    return nomad_fail(t, st.code ? grpc_errno(&st) : -EIO, "%s",
                      st.code ? st.message
                              : "the driver did not return the result of the command");
}
