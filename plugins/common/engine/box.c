/* SPDX-License-Identifier: Apache-2.0 */
/* Watches a running container with two threads: the waiter, which the plugin implements,
 * waits for its exit, and the logger forwards its output.
 *
 * The logger requests the output with time stamps. After an interruption of the engine or
 * the agent, the logger requests the output since the last forwarded line. Every few
 * seconds, the task's state stores this time stamp and the size of the task's log files.
 * When the driver recovers the task, bytes beyond that size were forwarded already and
 * are skipped. */
#include <time.h>

#include "common/engine/engine.h"
#include "common/engine/frames.h"

#define SAVE_S 5
#define STOP_GRACE_NS 10000000000 /* time to wait for the exit after SIGKILL */
#define FRAME_MAX (1 << 20)

static int64_t box_now_ns(void)
{
    struct timespec ts;

    clock_gettime(CLOCK_MONOTONIC, &ts);
    return ts.tv_sec * 1000000000LL + ts.tv_nsec;
}

bool box_sleep(struct box *b, int64_t ns)
{
    struct timespec at;
    bool closing;

    clock_gettime(CLOCK_MONOTONIC, &at);
    at.tv_nsec += ns % 1000000000;
    at.tv_sec += ns / 1000000000 + at.tv_nsec / 1000000000;
    at.tv_nsec %= 1000000000;
    pthread_mutex_lock(&b->lock);
    while (!b->closing && pthread_cond_timedwait(&b->changed, &b->lock, &at) == 0)
        ;
    closing = b->closing;
    pthread_mutex_unlock(&b->lock);
    return closing;
}

bool box_is_closing(struct box *b)
{
    bool closing;

    pthread_mutex_lock(&b->lock);
    closing = b->closing;
    pthread_mutex_unlock(&b->lock);
    return closing;
}

bool box_wait(struct box *b, int64_t timeout_ns)
{
    struct timespec at;
    bool exited;

    clock_gettime(CLOCK_MONOTONIC, &at);
    at.tv_nsec += timeout_ns % 1000000000;
    at.tv_sec += timeout_ns / 1000000000 + at.tv_nsec / 1000000000;
    at.tv_nsec %= 1000000000;
    pthread_mutex_lock(&b->lock);
    while (!b->exited && timeout_ns > 0 &&
           pthread_cond_timedwait(&b->changed, &b->lock, &at) == 0)
        ;
    exited = b->exited;
    pthread_mutex_unlock(&b->lock);
    return exited;
}

/* ---- exit and removal -------------------------------------------------------------- */
void box_report(struct box *b, const char *error)
{
    if (!b->machine_restarted && !b->exit.oom)
        b->exit.interrupted = machine_is_stopping();
    if (b->exit.interrupted)
        error = b->machine_restarted ? "the machine was restarted while the container ran"
                                     : "the machine is shutting down";
    b->exit.size = sizeof b->exit;
    b->exit.error = error;
    pthread_mutex_lock(&b->lock);
    b->exited = true;
    pthread_cond_broadcast(&b->changed);
    pthread_mutex_unlock(&b->lock);
    if (b->logger_on) {
        /* the last lines are forwarded before the exit is reported */
        pthread_join(b->logger, NULL);
        b->logger_on = false;
    }
    b->t->host->driver->exited(b->t, &b->exit);
}

/* ---- stopping ---------------------------------------------------------------------- */
int box_kill(struct box *b, const char *signal)
{
    struct nomad_task *t = b->t;
    struct answer a;
    int r = engine_request(t, t->instance, "POST", NULL, &a,
                           "/containers/%s/kill?signal=%s", b->id, signal);

    if (r == 0 && a.status >= 300 && a.status != 404 && a.status != 409)
        r = nomad_fail(t, -EIO, "failed to signal the container: %s", a.message);
    answer_done(&a);
    return r;
}

int box_stop(struct box *b, int64_t timeout_ns, const char *signal)
{
    int r;

    if (timeout_ns > 0 && box_kill(b, signal) == 0 && box_wait(b, timeout_ns))
        return 0;
    r = box_kill(b, "SIGKILL");
    if (box_wait(b, STOP_GRACE_NS))
        return 0;
    return r < 0 ? r
                 : nomad_fail(b->t, -ETIMEDOUT,
                              "container %.12s was killed, but does not "
                              "terminate",
                              b->id);
}

void engine_remove(struct nomad_task *t, const char *id)
{
    struct answer a;

    if (engine_request(t, t->instance, "DELETE", NULL, &a, "/containers/%s?force=1&v=1",
                       id) < 0 ||
        (a.status >= 300 && a.status != 404 && a.status != 409))
        nomad_warn(t, "container %s could not be removed: %s", id, a.message);
    answer_done(&a);
}

/* ---- output ------------------------------------------------------------------------ */
struct follower {
    struct box *b;
    struct frames frames;
    int stream;
    /* buffer for one frame, or one line if the container has a terminal; begins with a
     * time stamp */
    char *line;
    size_t line_n, line_cap;
    int64_t since_s, since_n; /* lines up to this time stamp were forwarded before */
    /* bytes of stdout and stderr after that time stamp that were also forwarded */
    int64_t skip[2];
    /* number of the last line within its second, for engines whose stamps have no
     * nanoseconds */
    int64_t second, nth;
};

static void follower_forward_line(struct follower *f)
{
    struct box *b = f->b;
    int64_t s, ns;
    size_t skip = 0, done;

    if (text_parse_stamp(f->line, f->line_n, &s, &ns, &skip)) {
        /* Podman sends whole seconds and repeats all lines of a second, so number the
         * lines within each second */
        if (ns < 0) {
            f->nth = s == f->second ? f->nth + 1 : 1;
            f->second = s;
            ns = f->nth;
        }
        if (s < f->since_s || (s == f->since_s && ns <= f->since_n))
            return;
        b->log_second = s;
        b->log_nano = ns;
    }
    done = (size_t)f->skip[f->stream] < f->line_n - skip ? (size_t)f->skip[f->stream]
                                                         : f->line_n - skip;
    f->skip[f->stream] -= (int64_t)done;
    b->t->host->driver->output(b->t, f->stream, f->line + skip + done,
                               f->line_n - skip - done);
    /* While bytes are skipped, the log files are ahead of the time stamp, so their size
     * must not be saved together with this time stamp. */
    if (!f->skip[0] && !f->skip[1] &&
        box_now_ns() - b->saved_at > SAVE_S * 1000000000LL) {
        struct output_place *at = b->output;

        at->log_second = b->log_second;
        at->log_nano = b->log_nano;
        at->out_mark = b->t->host->driver->output_mark(b->t, NOMAD_STDOUT);
        at->err_mark = b->t->host->driver->output_mark(b->t, NOMAD_STDERR);
        b->saved_at = box_now_ns();
        b->t->host->driver->save(b->t);
    }
}

static void follower_append(struct follower *f, const uint8_t *p, size_t n)
{
    if (f->line_n + n > f->line_cap) {
        f->line_cap = (f->line_n + n) * 2;
        f->line = realloc(f->line, f->line_cap);
        if (!f->line)
            abort();
    }
    memcpy(f->line + f->line_n, p, n);
    f->line_n += n;
}

static void follower_on_frame(void *ref, bool is_stderr, const uint8_t *p, size_t n,
                              bool last)
{
    struct follower *f = ref;

    f->stream = is_stderr ? NOMAD_STDERR : NOMAD_STDOUT;
    follower_append(f, p, n);
    if (last) {
        follower_forward_line(f);
        f->line_n = 0;
    }
}

static int follower_split_lines(struct follower *f, const uint8_t *p, size_t n)
{
    for (size_t i = 0, from = 0; i < n; i++) {
        if (p[i] != '\n' && i + 1 < n)
            continue;
        follower_append(f, p + from, i + 1 - from);
        from = i + 1;
        if (p[i] == '\n' || f->line_n > FRAME_MAX) {
            follower_forward_line(f);
            f->line_n = 0;
        }
    }
    return 0;
}

static int follower_on_output(void *ref, const void *p, size_t n)
{
    struct follower *f = ref;

    if (box_is_closing(f->b))
        return -1;
    if (f->b->tty)
        return follower_split_lines(f, p, n);
    return frames_cut(&f->frames, p, n, FRAME_MAX, follower_on_frame, f)
               ? 0
               : -1; /* ends the request */
}

static int follower_is_canceled(void *ref)
{
    return box_is_closing(((struct follower *)ref)->b);
}

static void *box_follow_output(void *arg)
{
    struct box *b = arg;
    struct follower f = { .b = b };
    bool last = false;

    for (int i = 0; i < 2; i++) {
        int64_t n = b->t->host->driver->output_since(
            b->t, i, i ? b->output->err_mark : b->output->out_mark);

        /* if the amount is unknown, skip nothing: duplicated output is better than lost
         * output */
        f.skip[i] = n > 0 ? n : 0;
    }
    while (!box_is_closing(b)) {
        struct nomad_http_request rq = { .method = "GET",
                                         .write = follower_on_output,
                                         .body_on_ok = true,
                                         .ref = &f,
                                         .poll = follower_is_canceled };
        struct nomad_http_response rs = { 0 };
        int r;

        f.frames = (struct frames){ .left = 0 };
        f.line_n = 0;
        f.second = f.nth = 0;
        f.since_s = b->log_second;
        f.since_n = b->log_nano;
        r = engine_request_raw(
            b->t, b->t->instance, &rq, &rs,
            "/containers/%s/"
            "logs?follow=1&stdout=1&stderr=1&timestamps=1&since=%lld.%09lld",
            b->id, (long long)b->log_second, (long long)b->log_nano);
        if (r == 0 && rs.status >= 400 && rs.status != 409) {
            char message[512];

            engine_read_error(rs.body, rs.body_n, message, sizeof message);
            nomad_warn(
                b->t,
                "the container engine does not return the output of this container: %s",
                message);
            last = true;
        }
        b->t->host->http_free(&rs);
        if (last)
            break;
        /* The request completes when the container exits or the engine stops. Docker can
         * close the request before it has stored a last line that has no newline, so
         * request the output once more. */
        if (r == 0 && box_wait(b, 2000000000)) {
            last = true;
            continue;
        }
        if (box_sleep(b, 500000000))
            break;
        /* the container has exited meanwhile: read the rest of its output */
        last = box_wait(b, 0);
    }
    free(f.line);
    return NULL;
}

/* ---- start and end of the threads -------------------------------------------------- */
void box_init(struct box *b, struct nomad_task *t, const char *id,
              struct output_place *output)
{
    pthread_condattr_t attr;

    *b = (struct box){ .t = t, .output = output };
    snprintf(b->id, sizeof b->id, "%s", id);
    b->pinned = t->resources && t->resources->cpuset && *t->resources->cpuset;
    b->log_second = output->log_second;
    b->log_nano = output->log_nano;
    b->machine_restarted = machine_was_restarted(output);
    pthread_mutex_init(&b->lock, NULL);
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&b->changed, &attr);
    pthread_condattr_destroy(&attr);
}

void box_done(struct box *b)
{
    pthread_cond_destroy(&b->changed);
    pthread_mutex_destroy(&b->lock);
}

int box_watch(struct box *b, void *(*waiter)(void *arg), void *arg)
{
    if (b->logs)
        b->logger_on = pthread_create(&b->logger, NULL, box_follow_output, b) == 0;
    b->waiter_on = pthread_create(&b->waiter, NULL, waiter, arg) == 0;
    if (b->waiter_on) {
        cores_add_box(b);
        return 0;
    }
    box_unwatch(b);
    return nomad_fail(b->t, -EAGAIN, "cannot create a thread that watches the container");
}

void box_close(struct box *b)
{
    pthread_mutex_lock(&b->lock);
    b->closing = true;
    pthread_cond_broadcast(&b->changed);
    pthread_mutex_unlock(&b->lock);
}

void box_unwatch(struct box *b)
{
    cores_remove_box(b);
    box_close(b);
    if (b->waiter_on)
        pthread_join(b->waiter, NULL); /* the waiter may have joined the logger */
    if (b->logger_on)
        pthread_join(b->logger, NULL);
    b->waiter_on = b->logger_on = false;
}
