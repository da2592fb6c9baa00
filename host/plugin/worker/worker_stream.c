/* SPDX-License-Identifier: Apache-2.0 */
/* Buffers the data of a worker's streams, such as exec input and output, between the
 * plugin, which may block, and the reader thread, which must not. */
#include "plugin/worker/worker.h"

#include <poll.h>
#include <sys/eventfd.h>
#include <unistd.h>

/* limit of unread bytes; a stream that exceeds it is canceled */
#define BACKLOG_MAX (64u << 20)

struct stream *stream_new(struct worker *w, uint64_t id)
{
    struct stream *s = nm_alloc(sizeof *s);

    s->w = w;
    s->id = id;
    pthread_mutex_init(&s->lock, NULL);
    pthread_cond_init(&s->more, NULL);
    s->event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return s;
}

void stream_free(struct stream *s)
{
    if (!s)
        return;
    if (s->event_fd >= 0)
        close(s->event_fd);
    pthread_mutex_destroy(&s->lock);
    pthread_cond_destroy(&s->more);
    nm_buf_done(&s->in);
    nm_buf_done(&s->reply);
    free(s->what);
    free(s);
}

/* Makes event_fd readable exactly while stream_read or stream_resized has a result. The
 * caller holds the lock. */
static void stream_update_event_fd(struct stream *s)
{
    bool ready =
        s->in.n || (s->eof && !s->eof_taken) || s->cancelled || s->resized || s->done;
    uint64_t v = 1;
    ssize_t k;

    if (ready)
        k = write(s->event_fd, &v, sizeof v);
    else
        k = read(s->event_fd, &v, sizeof v);
    (void)k; /* a failure means that event_fd already has the wanted state */
    pthread_cond_broadcast(&s->more);
}

void stream_add_input(struct stream *s, const void *p, size_t n)
{
    pthread_mutex_lock(&s->lock);
    if (!n)
        s->eof = true;
    else if (s->in.n + n > BACKLOG_MAX)
        s->cancelled = true;
    else if (!s->eof)
        nm_buf_put(&s->in, p, n);
    stream_update_event_fd(s);
    pthread_mutex_unlock(&s->lock);
}

void stream_set_size(struct stream *s, uint16_t rows, uint16_t cols)
{
    pthread_mutex_lock(&s->lock);
    s->rows = rows;
    s->cols = cols;
    s->resized = true;
    stream_update_event_fd(s);
    pthread_mutex_unlock(&s->lock);
}

void stream_cancel(struct stream *s)
{
    pthread_mutex_lock(&s->lock);
    s->cancelled = true;
    stream_update_event_fd(s);
    pthread_mutex_unlock(&s->lock);
}

void stream_add_output(struct stream *s, int which, const void *p, size_t n)
{
    uint32_t len = (uint32_t)n;

    pthread_mutex_lock(&s->lock);
    nm_buf_putc(&s->in, which);
    nm_buf_put(&s->in, &len, 4);
    nm_buf_put(&s->in, p, n);
    stream_update_event_fd(s);
    pthread_mutex_unlock(&s->lock);
}

void stream_set_result(struct stream *s, int code, const char *what, const void *p,
                       size_t n)
{
    pthread_mutex_lock(&s->lock);
    s->done = true;
    s->code = code;
    s->what = code < 0 ? nm_strdup(nm_s(what)) : NULL;
    nm_buf_put(&s->reply, p, n);
    stream_update_event_fd(s);
    pthread_mutex_unlock(&s->lock);
}

int64_t stream_read(void *ref, void *p, size_t n)
{
    struct stream *s = ref;
    int64_t r = 0;

    pthread_mutex_lock(&s->lock);
    while (!s->in.n && !s->eof && !s->cancelled)
        pthread_cond_wait(&s->more, &s->lock);
    if (s->cancelled) {
        r = -ECANCELED;
    } else if (s->in.n) {
        r = (int64_t)NM_MIN(n, s->in.n);
        memcpy(p, s->in.p, (size_t)r);
        nm_buf_drop(&s->in, (size_t)r);
    } else {
        s->eof_taken = true;
    }
    stream_update_event_fd(s);
    pthread_mutex_unlock(&s->lock);
    return r;
}

bool stream_resized(void *ref, uint16_t *rows, uint16_t *cols)
{
    struct stream *s = ref;
    bool changed;

    pthread_mutex_lock(&s->lock);
    changed = s->resized;
    s->resized = false;
    *rows = s->rows;
    *cols = s->cols;
    stream_update_event_fd(s);
    pthread_mutex_unlock(&s->lock);
    return changed;
}

struct stream *stream_find(struct stream *list, uint64_t id)
{
    while (list && list->id != id)
        list = list->next;
    return list;
}

void stream_remove(struct worker *w, struct stream **list, struct stream *s)
{
    pthread_mutex_lock(&w->lock);
    while (*list && *list != s)
        list = &(*list)->next;
    if (*list)
        *list = s->next;
    pthread_mutex_unlock(&w->lock);
}

/* ---- exec_run: a command of the agent's supervisor, streams of the driver ---------- */
/* Sends the available input without blocking. Returns false after the last input. */
static bool exec_run_forward_input(struct stream *s)
{
    struct nomad_exec_io *io = s->io;
    struct pollfd again = { io->event_fd, POLLIN, 0 };
    char buf[16384];
    uint16_t rows, cols;
    int64_t n;

    if (io->resized && io->resized(io->ref, &rows, &cols))
        worker_send(s->w, PW_RESIZE, s->id, &pw_size_schema,
                    &(struct pw_size){ rows, cols });
    if (!io->read || poll(&again, 1, 0) <= 0)
        return true; /* only the terminal size has changed */
    n = io->read(io->ref, buf, sizeof buf);
    if (n < 0)
        worker_send(s->w, PW_CANCEL, s->id, NULL, NULL);
    else
        worker_send_bytes(s->w, PW_INPUT, s->id, -1, buf, (size_t)n);
    return n >= 0;
}

/* Writes the received output. Each buffered piece consists of one byte for the stream,
 * four bytes for the length, and the data. Returns true at the end of the output. */
static bool exec_run_forward_output(struct stream *s)
{
    struct nm_buf got = { 0 };
    bool done;

    pthread_mutex_lock(&s->lock);
    got = s->in;
    s->in = (struct nm_buf){ 0 };
    done = s->done || s->cancelled;
    stream_update_event_fd(s);
    pthread_mutex_unlock(&s->lock);
    for (size_t at = 0; at + 5 <= got.n;) {
        uint32_t n;
        memcpy(&n, got.p + at + 1, 4);
        if (s->io->write)
            s->io->write(s->io->ref, got.p[at], got.p + at + 5, n);
        at += 5 + (size_t)n;
    }
    nm_buf_done(&got);
    return done;
}

static void exit_copy(struct nomad_exit *to, const struct nomad_exit *from)
{
    struct nomad_exit x = *from;

    x.size = to->size;
    x.error = NULL;
    memcpy(to, &x, NM_MIN(to->size, sizeof x));
}

static int exec_run_get_result(struct stream *s)
{
    struct nm_arena *a = nm_arena_new();
    struct nm_error e = { 0 };
    struct nomad_exit *x;
    int r = s->code;

    if (!s->done)
        r = reason_set(-EPIPE, "the agent has exited");
    else if (r < 0)
        reason_set(r, s->what);
    else if ((r = PW_DECODE(nomad_exit, s->reply.p, s->reply.n, a, &x, &e)) < 0)
        reason_set(r, e.what);
    else
        exit_copy(s->io->exit, x);
    nm_arena_unref(a);
    return r;
}

int service_exec_run(struct nomad_task *t, const struct nomad_exec *e,
                     struct nomad_exec_io *io)
{
    struct worker *w = worker_of_task(t);
    struct stream *s;
    struct pw_run m = { .task = t->id,
                        .pid = e->pid,
                        .started = e->started,
                        .timeout_ns = io->timeout_ns,
                        .command = io->command,
                        .tty = io->tty };
    struct pollfd fds[2];
    int r;

    pthread_mutex_lock(&w->lock);
    s = stream_new(w, ++w->next_id);
    s->io = io;
    s->next = w->runs;
    w->runs = s;
    s->cancelled = w->broken;
    pthread_mutex_unlock(&w->lock);
    worker_send(w, PW_X_RUN, s->id, &pw_run_schema, &m);
    if (io->event_fd < 0)
        worker_send_bytes(w, PW_INPUT, s->id, -1, NULL, 0);
    fds[0] = (struct pollfd){ io->event_fd, POLLIN, 0 };
    fds[1] = (struct pollfd){ s->event_fd, POLLIN, 0 };
    for (bool done = false; !done;) {
        if (poll(fds, 2, -1) < 0 && errno != EINTR)
            break;
        if (fds[0].revents && !exec_run_forward_input(s))
            fds[0].fd = -1;
        if (fds[1].revents)
            done = exec_run_forward_output(s);
    }
    stream_remove(w, &w->runs, s);
    r = exec_run_get_result(s);
    stream_free(s);
    return r;
}
