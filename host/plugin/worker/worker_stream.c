/* SPDX-License-Identifier: Apache-2.0 */
/* Buffers the data of a worker's streams, such as exec input and output, between the
 * plugin, which may block, and the reader thread, which must not. */
#include "plugin/worker/worker.h"

#include <poll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/request_limits.h"

struct worker_stream *stream_new(struct worker *worker, uint64_t id)
{
    struct worker_stream *stream = nm_alloc(sizeof *stream);

    stream->worker = worker;
    stream->id = id;
    pthread_mutex_init(&stream->lock, NULL);
    pthread_cond_init(&stream->more, NULL);
    stream->event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return stream;
}

void stream_free(struct worker_stream *stream)
{
    if (!stream)
        return;
    if (stream->event_fd >= 0)
        close(stream->event_fd);
    pthread_mutex_destroy(&stream->lock);
    pthread_cond_destroy(&stream->more);
    nm_buf_done(&stream->in);
    nm_buf_done(&stream->reply);
    free(stream->what);
    free(stream);
}

/* Makes event_fd readable exactly while stream_read or stream_resized has a result. The
 * caller holds the lock. */
static void stream_update_event_fd(struct worker_stream *stream)
{
    bool ready = stream->in.n || (stream->eof && !stream->eof_taken) ||
                 stream->cancelled || stream->resized || stream->done;
    uint64_t v = 1;
    ssize_t k;

    if (ready)
        k = write(stream->event_fd, &v, sizeof v);
    else
        k = read(stream->event_fd, &v, sizeof v);
    (void)k; /* a failure means that event_fd already has the wanted state */
    pthread_cond_broadcast(&stream->more);
}

void stream_add_input(struct worker_stream *stream, const void *data, size_t size)
{
    pthread_mutex_lock(&stream->lock);
    if (!size)
        stream->eof = true;
    else if (!stream->eof && !stream->cancelled)
        nm_buf_put(&stream->in, data, size);
    stream_update_event_fd(stream);
    pthread_mutex_unlock(&stream->lock);
}

void streams_limit_input(struct worker_stream *list, size_t max_bytes)
{
    struct worker_stream *largest = NULL;
    size_t total = 0, largest_bytes = 0;

    for (struct worker_stream *stream = list; stream; stream = stream->next) {
        size_t bytes;

        pthread_mutex_lock(&stream->lock);
        bytes = stream->in.n - stream->consumed;
        pthread_mutex_unlock(&stream->lock);
        total += bytes;
        if (bytes > largest_bytes) {
            largest = stream;
            largest_bytes = bytes;
        }
    }
    if (!largest || total <= max_bytes)
        return;
    pthread_mutex_lock(&largest->lock);
    largest->cancelled = largest->overflowed = true;
    nm_buf_done(&largest->in);
    largest->consumed = 0;
    stream_update_event_fd(largest);
    pthread_mutex_unlock(&largest->lock);
}

int stream_check_result(struct worker_stream *stream, int result)
{
    pthread_mutex_lock(&stream->lock);
    if (stream->overflowed)
        result = reason_set(-ENOBUFS, NM_STREAM_UNREAD_TEXT("input"));
    pthread_mutex_unlock(&stream->lock);
    return result;
}

void stream_set_size(struct worker_stream *stream, uint16_t rows, uint16_t cols)
{
    pthread_mutex_lock(&stream->lock);
    stream->rows = rows;
    stream->cols = cols;
    stream->resized = true;
    stream_update_event_fd(stream);
    pthread_mutex_unlock(&stream->lock);
}

void stream_cancel(struct worker_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    stream->cancelled = true;
    stream_update_event_fd(stream);
    pthread_mutex_unlock(&stream->lock);
}

void stream_add_output(struct worker_stream *stream, int which, const void *data,
                       size_t size)
{
    uint32_t len = (uint32_t)size;

    pthread_mutex_lock(&stream->lock);
    nm_buf_putc(&stream->in, which);
    nm_buf_put(&stream->in, &len, 4);
    nm_buf_put(&stream->in, data, size);
    stream_update_event_fd(stream);
    pthread_mutex_unlock(&stream->lock);
}

void stream_set_result(struct worker_stream *stream, int code, const char *what,
                       const void *data, size_t size)
{
    pthread_mutex_lock(&stream->lock);
    stream->done = true;
    stream->code = code;
    stream->what = code < 0 ? nm_strdup(nm_s(what)) : NULL;
    nm_buf_put(&stream->reply, data, size);
    stream_update_event_fd(stream);
    pthread_mutex_unlock(&stream->lock);
}

/* Lets the agent send `size` more bytes. */
static void stream_confirm(struct worker_stream *stream, enum pw_type type, size_t size)
{
    size_t chunks;

    pthread_mutex_lock(&stream->lock);
    chunks = (stream->read_bytes + size) / PW_CHUNK;
    stream->read_bytes = (stream->read_bytes + size) % PW_CHUNK;
    pthread_mutex_unlock(&stream->lock);
    for (size_t i = 0; i < chunks; i++)
        worker_send(stream->worker, type, stream->id, NULL, NULL);
}

void stream_write(void *ref, int which, const void *data, size_t size)
{
    struct worker_stream *stream = ref;

    if (!size)
        return;
    pthread_mutex_lock(&stream->lock);
    while (stream->written_bytes >= PW_WINDOW && !stream->cancelled)
        pthread_cond_wait(&stream->more, &stream->lock);
    stream->written_bytes += size;
    pthread_mutex_unlock(&stream->lock);
    worker_send_bytes(stream->worker, PW_OUTPUT, stream->id, which == NOMAD_STDERR, data,
                      size);
}

void stream_on_output_read(struct worker_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    stream->written_bytes -= NM_MIN(stream->written_bytes, PW_CHUNK);
    pthread_cond_broadcast(&stream->more);
    pthread_mutex_unlock(&stream->lock);
}

int64_t stream_read(void *ref, void *data, size_t size)
{
    struct worker_stream *stream = ref;
    int64_t r = 0;

    pthread_mutex_lock(&stream->lock);
    while (!stream->in.n && !stream->eof && !stream->cancelled)
        pthread_cond_wait(&stream->more, &stream->lock);
    if (stream->cancelled) {
        r = -ECANCELED;
    } else if (stream->in.n) {
        r = (int64_t)NM_MIN(size, stream->in.n - stream->consumed);
        memcpy(data, stream->in.p + stream->consumed, (size_t)r);
        stream->consumed += (size_t)r;
        /* Moving the rest after each read would make a reader that lags even slower. */
        if (stream->consumed >= stream->in.n - stream->consumed) {
            nm_buf_drop(&stream->in, stream->consumed);
            stream->consumed = 0;
            /* The limit counts only unread input, so the other memory must be freed. */
            stream->in.cap = stream->in.n + 1;
            stream->in.p = nm_realloc(stream->in.p, stream->in.cap, 1);
        }
    } else {
        stream->eof_taken = true;
    }
    stream_update_event_fd(stream);
    pthread_mutex_unlock(&stream->lock);
    if (r > 0)
        stream_confirm(stream, PW_INPUT_READ, (size_t)r);
    return r;
}

bool stream_resized(void *ref, uint16_t *rows, uint16_t *cols)
{
    struct worker_stream *stream = ref;
    bool changed;

    pthread_mutex_lock(&stream->lock);
    changed = stream->resized;
    stream->resized = false;
    *rows = stream->rows;
    *cols = stream->cols;
    stream_update_event_fd(stream);
    pthread_mutex_unlock(&stream->lock);
    return changed;
}

struct worker_stream *stream_find(struct worker_stream *list, uint64_t id)
{
    while (list && list->id != id)
        list = list->next;
    return list;
}

void stream_remove(struct worker *worker, struct worker_stream **list,
                   struct worker_stream *stream)
{
    pthread_mutex_lock(&worker->lock);
    while (*list && *list != stream)
        list = &(*list)->next;
    if (*list)
        *list = stream->next;
    pthread_mutex_unlock(&worker->lock);
}

/* ---- exec_run: a command of the agent's supervisor, streams of the driver ---------- */
/* Sends the available input without blocking. Returns false after the last input. */
static bool exec_run_forward_input(struct worker_stream *stream)
{
    struct nomad_exec_io *io = stream->io;
    struct pollfd again = { io->event_fd, POLLIN, 0 };
    char buf[16384];
    uint16_t rows, cols;
    int64_t n;

    if (io->resized && io->resized(io->ref, &rows, &cols))
        worker_send(stream->worker, PW_RESIZE, stream->id, &pw_size_schema,
                    &(struct pw_size){ rows, cols });
    if (!io->read || poll(&again, 1, 0) <= 0)
        return true; /* only the terminal size has changed */
    n = io->read(io->ref, buf, sizeof buf);
    if (n < 0)
        worker_send(stream->worker, PW_CANCEL, stream->id, NULL, NULL);
    else
        worker_send_bytes(stream->worker, PW_INPUT, stream->id, -1, buf, (size_t)n);
    return n >= 0;
}

/* Writes the received output. Each buffered piece consists of one byte for the stream,
 * four bytes for the length, and the data. Returns true at the end of the output. */
static bool exec_run_forward_output(struct worker_stream *stream)
{
    struct nm_buf got = { 0 };
    bool done;

    pthread_mutex_lock(&stream->lock);
    got = stream->in;
    stream->in = (struct nm_buf){ 0 };
    done = stream->done || stream->cancelled;
    stream_update_event_fd(stream);
    pthread_mutex_unlock(&stream->lock);
    for (size_t at = 0; at + 5 <= got.n;) {
        uint32_t n;
        memcpy(&n, got.p + at + 1, 4);
        if (stream->io->write)
            stream->io->write(stream->io->ref, got.p[at], got.p + at + 5, n);
        stream_confirm(stream, PW_OUTPUT_READ, n);
        at += 5 + (size_t)n;
    }
    nm_buf_done(&got);
    return done;
}

static void exit_copy(struct nomad_exit *to, const struct nomad_exit *from)
{
    struct nomad_exit exit = *from;

    exit.size = to->size;
    exit.error = NULL;
    memcpy(to, &exit, NM_MIN(to->size, sizeof exit));
}

static int exec_run_get_result(struct worker_stream *stream)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_error error = { 0 };
    struct nomad_exit *exit;
    int r = stream->code;

    if (!stream->done)
        r = reason_set(-EPIPE, "the agent has exited");
    else if (r < 0)
        reason_set(r, stream->what);
    else if ((r = PW_DECODE(nomad_exit, stream->reply.p, stream->reply.n, arena, &exit,
                            &error)) < 0)
        reason_set(r, error.what);
    else
        exit_copy(stream->io->exit, exit);
    nm_arena_unref(arena);
    return r;
}

int service_exec_run(struct nomad_task *task, const struct nomad_exec *exec,
                     struct nomad_exec_io *io)
{
    struct worker *worker = worker_of_task(task);
    struct worker_stream *stream;
    struct pw_run run = { .task = task->id,
                          .pid = exec->pid,
                          .started = exec->started,
                          .timeout_ns = io->timeout_ns,
                          .command = io->command,
                          .tty = io->tty };
    struct pollfd fds[2];
    int r;

    if (io->read == stream_read)
        run.exec_id = ((struct worker_stream *)io->ref)->id;
    pthread_mutex_lock(&worker->lock);
    stream = stream_new(worker, ++worker->next_id);
    stream->io = io;
    stream->next = worker->runs;
    worker->runs = stream;
    stream->cancelled = worker->broken;
    pthread_mutex_unlock(&worker->lock);
    worker_send(worker, PW_X_RUN, stream->id, &pw_run_schema, &run);
    if (io->event_fd < 0)
        worker_send_bytes(worker, PW_INPUT, stream->id, -1, NULL, 0);
    fds[0] = (struct pollfd){ io->event_fd, POLLIN, 0 };
    fds[1] = (struct pollfd){ stream->event_fd, POLLIN, 0 };
    for (bool done = false; !done;) {
        if (poll(fds, 2, -1) < 0 && errno != EINTR)
            break;
        if (fds[0].revents && !exec_run_forward_input(stream))
            fds[0].fd = -1;
        if (fds[1].revents)
            done = exec_run_forward_output(stream);
    }
    stream_remove(worker, &worker->runs, stream);
    r = exec_run_get_result(stream);
    stream_free(stream);
    return r;
}
