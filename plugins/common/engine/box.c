/* SPDX-License-Identifier: Apache-2.0 */
/* Watches a running container with two threads: the waiter, which the plugin implements,
 * waits for its exit, and the logger forwards its output.
 *
 * The logger requests the output with time stamps. After an interruption of the engine or
 * the agent, the logger requests the output since the last forwarded line. Every few
 * seconds, the task's state stores this time stamp and the size of the task's log files.
 * When the driver recovers the task, bytes beyond that size were forwarded already and
 * are skipped. */
#include <poll.h>
#include <signal.h>
#include <time.h>

#include "common/engine/engine.h"
#include "common/engine/frames.h"
#include "common/task/connector.h"
#include "nomad/task_events.h"

#define SAVE_S 5
#define STOP_GRACE_NS 10000000000 /* time to wait for the exit after SIGKILL */
#define DRAIN_NS 2000000000       /* silence after the exit that ends a request */
/* Longest silence of the last request. Engines first search the log from its start. */
#define LAST_SILENCE_NS 300000000000
#define RETRY_NS 500000000
/* Retries after which a missing process is assumed to be in another PID namespace. */
#define PROCESS_MISSES_MAX 10
#define ENGINE_KILL_NS 3000000000 /* time for the engine before the launcher kills */
/* An engine that restarts gets this many further stops to deliver the task's signal. */
#define REFUSED_STOPS_MAX 3
/* The sum of these times lets the health of a job show a frozen engine within 10 s. */
#define EXIT_OVERDUE_NS 1500000000
#define PING_TIMEOUT_NS 3000000000
#define EXIT_EVENT_NS 4500000000      /* an exit that is this late is a fault */
#define OVERDUE_INSPECT_NS 1000000000 /* time limit; it must not delay that event */
#define FRAME_MAX (1 << 20)
#define RESERVE_MAX (1 << 18)

static int64_t box_now_ns(void)
{
    struct timespec ts;

    clock_gettime(CLOCK_MONOTONIC, &ts);
    return ts.tv_sec * 1000000000LL + ts.tv_nsec;
}

bool box_sleep(struct engine_container *container, int64_t ns)
{
    struct timespec at;
    bool closing;

    clock_gettime(CLOCK_MONOTONIC, &at);
    at.tv_nsec += ns % 1000000000;
    at.tv_sec += ns / 1000000000 + at.tv_nsec / 1000000000;
    at.tv_nsec %= 1000000000;
    pthread_mutex_lock(&container->lock);
    while (!container->closing &&
           pthread_cond_timedwait(&container->changed, &container->lock, &at) == 0)
        ;
    closing = container->closing;
    pthread_mutex_unlock(&container->lock);
    return closing;
}

bool box_is_closing(struct engine_container *container)
{
    bool closing;

    pthread_mutex_lock(&container->lock);
    closing = container->closing;
    pthread_mutex_unlock(&container->lock);
    return closing;
}

bool box_wait(struct engine_container *container, int64_t timeout_ns)
{
    struct timespec at;
    bool exited;

    clock_gettime(CLOCK_MONOTONIC, &at);
    at.tv_nsec += timeout_ns % 1000000000;
    at.tv_sec += timeout_ns / 1000000000 + at.tv_nsec / 1000000000;
    at.tv_nsec %= 1000000000;
    pthread_mutex_lock(&container->lock);
    while (!container->exited && timeout_ns > 0 &&
           pthread_cond_timedwait(&container->changed, &container->lock, &at) == 0)
        ;
    exited = container->exited;
    pthread_mutex_unlock(&container->lock);
    return exited;
}

static bool process_exists(pid_t pid)
{
    return kill(pid, 0) == 0 || errno != ESRCH;
}

int box_poll_closing(void *container)
{
    return box_is_closing(container);
}

/* A timeout of 0 selects the driver's default. */
static int box_inspect_within(struct engine_container *container, int64_t timeout_ns,
                              struct http_answer *ret)
{
    struct nomad_http_request request = { .method = "GET",
                                          .timeout = { timeout_ns },
                                          .poll = box_poll_closing,
                                          .ref = container };
    int code = engine_request_limited(container->task, container->task->instance, request,
                                      NULL, ret, "/containers/%s/json", container->id);

    if (code == 0 && ret->status < 300) {
        container->pid = (pid_t)json_int(json_object_get(ret->json, "State"), "Pid");
        container->has_no_ports = !json_object_size(
            json_object_get(json_object_get(ret->json, "HostConfig"), "PortBindings"));
        box_note_run(container, ret->json);
    }
    return code;
}

int box_inspect(struct engine_container *container, struct http_answer *ret)
{
    return box_inspect_within(container, 0, ret);
}

pid_t box_find_process(struct engine_container *container)
{
    struct http_answer answer;
    pid_t pid;

    if (box_inspect(container, &answer) < 0)
        return 0;
    pid = (pid_t)json_int(json_object_get(answer.json, "State"), "Pid");
    answer_done(&answer);
    if (pid <= 0)
        return 0;
    return process_exists(pid) ? pid : -ESRCH;
}

/* ---- exit and removal -------------------------------------------------------------- */
/* Number of containers whose process has ended, but whose engine does not report this. */
static _Atomic unsigned overdue_exit_count;

struct exit_request {
    struct engine_container *container;
    pid_t pid;        /* 0 if the process is not visible, as with a remote engine */
    int64_t sent_ns;  /* monotonic */
    int64_t ended_ns; /* monotonic time at which the process was first missing, or 0 */
    /* monotonic time of the next inspection, if the exit is overdue */
    int64_t inspect_ns;
    int exit_fd;
    bool is_certain; /* `exit_fd` or `pid` is known to belong to the container */
    bool is_overdue, has_event;
};

/* An engine in another PID namespace reports the IDs of unrelated local processes. */
static bool box_has_process(const struct engine_container *container, pid_t pid)
{
    char path[40], cgroups[4096];
    FILE *file;

    snprintf(path, sizeof path, "/proc/%d/cgroup", (int)pid);
    file = fopen(path, "re");
    if (!file)
        return false;
    cgroups[fread(cgroups, 1, sizeof cgroups - 1, file)] = '\0';
    fclose(file);
    return strstr(cgroups, container->id) != NULL;
}

/* The event outlasts this process, so the next one must be able to revoke it. */
static void box_save_overdue_event(struct engine_container *container, bool has_event)
{
    pthread_mutex_lock(&container->lock);
    container->output->has_overdue_event = has_event;
    container->task->host->driver->save(container->task);
    pthread_mutex_unlock(&container->lock);
}

static bool exit_request_is_due(const struct exit_request *request)
{
    if (request->exit_fd >= 0)
        return poll(&(struct pollfd){ request->exit_fd, POLLIN, 0 }, 1, 0) > 0;
    return request->pid && !process_exists(request->pid);
}

/* Podman polls the state for its answer, and can miss the exit of a restart. The pauses
 * grow, because an engine that hangs keeps each request. */
static void exit_request_find_second_run(struct exit_request *request)
{
    struct http_answer answer;

    if (!request->is_overdue || box_now_ns() < request->inspect_ns)
        return;
    (void)box_inspect_within(request->container, OVERDUE_INSPECT_NS, &answer);
    answer_done(&answer);
    request->inspect_ns = 2 * box_now_ns() - request->ended_ns;
}

/* If the exit is overdue, requests a fingerprint and later sends an event, because an
 * engine that answers pings can still hang. Only the engine's answer ends the task, so a
 * slow engine loses neither the exit status nor output. */
static int exit_request_poll(void *ref)
{
    struct exit_request *request = ref;
    struct nomad_task *task = request->container->task;

    if (!request->ended_ns && exit_request_is_due(request))
        request->ended_ns = box_now_ns();
    if (request->ended_ns && !request->is_overdue &&
        box_now_ns() - request->ended_ns > EXIT_OVERDUE_NS) {
        request->is_overdue = true;
        overdue_exit_count++;
        task->host->changed(task->instance);
    }
    if (request->is_overdue && request->is_certain && !request->has_event &&
        box_now_ns() - request->ended_ns > EXIT_EVENT_NS) {
        request->has_event = true;
        box_save_overdue_event(request->container, true);
        task->host->driver->event(task, NOMAD_EVENT_EXIT_OVERDUE);
    }
    /* A new `exit_fd` needs a moment to report an earlier exit. */
    if (request->container->output->has_overdue_event && request->is_certain &&
        !request->ended_ns && box_now_ns() - request->sent_ns > EXIT_OVERDUE_NS) {
        task->host->driver->event(task, NOMAD_EVENT_RUNS_AGAIN);
        box_save_overdue_event(request->container, false);
    }
    exit_request_find_second_run(request);
    /* The logger can find a second run before the engine has answered this request. */
    return (request->is_overdue && request->container->has_second_run) ||
           box_is_closing(request->container);
}

int box_request_exit(struct engine_container *container, const char *query, int exit_fd,
                     struct nomad_http_response *ret)
{
    struct nomad_task *task = container->task;
    struct exit_request request = { .container = container,
                                    .pid = container->pid,
                                    .sent_ns = box_now_ns(),
                                    .exit_fd = exit_fd };
    struct nomad_http_request http = { .method = "POST",
                                       .ref = &request,
                                       .poll = exit_request_poll };
    int code;

    if (request.pid <= 0 || !process_exists(request.pid))
        request.pid = 0;
    request.is_certain = exit_fd >= 0 || box_has_process(container, request.pid);
    code = engine_request_raw(task, task->instance, &http, ret, "/containers/%s/wait?%-s",
                              container->id, query);
    if (request.is_overdue) {
        overdue_exit_count--;
        task->host->changed(task->instance);
    }
    return code;
}

int engine_poll_frozen(void *instance)
{
    static thread_local int64_t next_ping_ns;
    struct http_answer answer;
    int code;

    if (!overdue_exit_count || box_now_ns() < next_ping_ns)
        return false;
    code =
        engine_request_limited(instance, instance, ENGINE_WITHIN("GET", PING_TIMEOUT_NS),
                               NULL, &answer, "/_ping");
    answer_done(&answer);
    next_ping_ns = box_now_ns() + RETRY_NS; /* The polled request needs time, too. */
    return code == -ETIMEDOUT;
}

void box_report(struct engine_container *container, const char *error)
{
    /* The task's removal comes too late: the logger would follow the second run, and
     * gc.container = false would keep it. */
    if (container->has_second_run && !box_stop_second_run(container))
        return;
    if (container->has_second_run && container->exit.code == 0) {
        container->exit.code = -1;
        error = "the container was restarted by another program: the result is unknown";
    }
    if (!container->machine_restarted && !container->exit.oom)
        container->exit.interrupted = machine_is_stopping();
    if (container->exit.interrupted)
        error = container->machine_restarted
                    ? "the machine was restarted while the container ran"
                    : "the machine is shutting down";
    if (!error && container->machine_restarted && container->exit.code == 0) {
        container->exit.code = -1;
        error = "the container exited with 0 before a restart of the machine, whose "
                "shutdown may have stopped it: the result is unknown";
    }
    container->exit.size = sizeof container->exit;
    container->exit.error = error;
    pthread_mutex_lock(&container->lock);
    container->exited = true;
    pthread_cond_broadcast(&container->changed);
    pthread_mutex_unlock(&container->lock);
    if (container->logger_on) {
        /* the last lines are forwarded before the exit is reported */
        pthread_join(container->logger, NULL);
        container->logger_on = false;
    }
    container->task->host->driver->exited(container->task, &container->exit);
}

void box_report_removed(struct engine_container *container)
{
    container->exit = (struct nomad_exit){ .code = -1 };
    box_report(container,
               "the container was removed by another program: the result is unknown");
}

/* ---- stopping ---------------------------------------------------------------------- */
static int box_send_signal(struct engine_container *container, const char *signal,
                           struct nomad_http_request request)
{
    struct nomad_task *task = container->task;
    struct http_answer answer;
    int r =
        engine_request_limited(task, task->instance, request, NULL, &answer,
                               "/containers/%s/kill?signal=%s", container->id, signal);

    if (r == 0 && answer.status >= 300 && answer.status != 404 && answer.status != 409)
        r = nomad_fail(task, -EIO, "failed to signal the container: %s", answer.message);
    answer_done(&answer);
    return r;
}

int box_kill(struct engine_container *container, const char *signal)
{
    return box_send_signal(container, signal, ENGINE_UNTIL_STOP("POST", container->task));
}

bool box_kill_processes(struct engine_container *container)
{
    if (!container->is_killed &&
        connector_wait(connector_start("--kill-container", container->id, -1)))
        container->is_killed = true;
    return container->is_killed;
}

/* Returns true if the engine can listen on ports of the task, or forward them. It does
 * this even after the last process has terminated. */
static bool box_can_hold_ports(const struct engine_container *container)
{
    return container->task->ports.n && !container->has_no_ports &&
           !container->machine_restarted;
}

/* Returns the result of a stop for a container that the launcher has killed. */
static int box_check_killed(struct engine_container *container)
{
    if (box_wait(container, 0) || !box_can_hold_ports(container))
        return 0;
    return nomad_fail(container->task, -EBUSY,
                      "container %.12s was killed, but its engine has not released its "
                      "ports",
                      container->id);
}

/* Returns false if the engine still refuses the signal at the monotonic `deadline_ns`. */
static bool box_offer_signal(struct engine_container *container, const char *signal,
                             int64_t deadline_ns)
{
    do {
        int r =
            box_send_signal(container, signal, ENGINE_WITHIN("POST", ENGINE_BRIEF_NS));

        if (r == 0 || r == -ETIMEDOUT)
            return true;
    } while (box_now_ns() < deadline_ns && !box_wait(container, RETRY_NS));
    return false;
}

/* All waits besides `timeout_ns` must fit into the minute that the host adds to it. */
int box_stop(struct engine_container *container, int64_t timeout_ns, const char *signal)
{
    bool can_force = true;
    int r;

    if (container->is_killed)
        return box_check_killed(container);
    if (timeout_ns > 0) {
        int64_t deadline_ns = box_now_ns() + timeout_ns;

        if (box_offer_signal(container, signal, 0))
            (void)box_wait(container, timeout_ns);
        else if (container->refused_stops++ < REFUSED_STOPS_MAX)
            can_force = false;
        else if (box_offer_signal(container, signal, deadline_ns))
            (void)box_wait(container, deadline_ns - box_now_ns());
        if (box_wait(container, 0))
            return 0;
    }
    r = box_send_signal(container, "SIGKILL", ENGINE_WITHIN("POST", ENGINE_KILL_NS));
    if (!box_wait(container, r == 0 ? ENGINE_KILL_NS : 0) && can_force)
        (void)box_kill_processes(container);
    if (box_wait(container, STOP_GRACE_NS))
        return 0;
    if (container->is_killed)
        return box_check_killed(container);
    return r < 0 ? r
                 : nomad_fail(container->task, -ETIMEDOUT,
                              "container %.12s was killed, but does not "
                              "terminate",
                              container->id);
}

bool engine_remove(struct nomad_task *task, const char *id)
{
    struct http_answer answer;
    /* Anonymous volumes need `v` for Docker, and `volumes` for Podman. */
    bool is_gone = engine_request(task, task->instance, "DELETE", NULL, &answer,
                                  "/containers/%s?force=1&v=1&volumes=1", id) == 0 &&
                   (answer.status < 300 || answer.status == 404);

    if (!is_gone && answer.status != 409)
        nomad_warn(task, "container %s could not be removed: %s", id, answer.message);
    answer_done(&answer);
    return is_gone;
}

/* ---- output ------------------------------------------------------------------------ */
struct box_follower {
    struct engine_container *container;
    enum { FORMAT_UNKNOWN, FORMAT_FRAMES, FORMAT_LINES } format; /* of this response */
    struct engine_frames frames;
    int stream;
    /* buffer for one frame, or one line if the container has a terminal; begins with a
     * time stamp */
    char *line;
    size_t line_n, line_cap;
    int64_t since_s, since_n; /* lines up to this time stamp were forwarded before */
    /* bytes of stdout and stderr after that time stamp that were also forwarded */
    int64_t skip[2];
    /* number of the last line within its second, for engines whose stamps are not
     * unique */
    int64_t second, nth;
    int64_t silent_since_ns; /* 0 while the container runs or output arrives */
    bool is_last_request;
    pid_t pid; /* If positive, the response has no gaps only while this process exists. */
    int process_misses;
    bool may_have_gaps; /* The rest of this response is only a reserve. */
};

static void reserve_append(struct box_reserve *reserve, const char *text, size_t size)
{
    reserve->text = realloc(reserve->text, reserve->size + size + 1);
    if (!reserve->text)
        abort();
    memcpy(reserve->text + reserve->size, text, size);
    reserve->size += size;
}

void box_forward_reserve(struct engine_container *container)
{
    for (int stream = 0; stream < 2; stream++) {
        struct box_reserve *reserve = &container->reserve[stream];

        if (reserve->size)
            container->task->host->driver->output(container->task, stream, reserve->text,
                                                  reserve->size);
        reserve->size = 0;
    }
}

static void follower_forward_line(struct box_follower *follower)
{
    struct engine_container *container = follower->container;
    int64_t s, ns;
    size_t skip = 0, done;

    if (text_parse_stamp(follower->line, follower->line_n, &s, &ns, &skip)) {
        /* Podman 4 sends whole seconds, and Podman 5 one stamp for many lines. A response
         * repeats all lines of a second, so number the lines within each second. */
        if (ns < 0 || container->follow_is_lossy) {
            follower->nth = s == follower->second ? follower->nth + 1 : 1;
            follower->second = s;
            ns = follower->nth;
        }
        if (s < follower->since_s || (s == follower->since_s && ns <= follower->since_n))
            return;
        if (!follower->may_have_gaps) {
            container->log_second = s;
            container->log_nano = ns;
        }
    }
    if (follower->may_have_gaps) {
        if (!follower->skip[follower->stream])
            reserve_append(&container->reserve[follower->stream], follower->line + skip,
                           follower->line_n - skip);
        return;
    }
    container->reserve[0].size = container->reserve[1].size = 0;
    done = (size_t)follower->skip[follower->stream] < follower->line_n - skip
               ? (size_t)follower->skip[follower->stream]
               : follower->line_n - skip;
    follower->skip[follower->stream] -= (int64_t)done;
    container->task->host->driver->output(container->task, follower->stream,
                                          follower->line + skip + done,
                                          follower->line_n - skip - done);
    /* While bytes are skipped, the log files are ahead of the time stamp, so their size
     * must not be saved together with this time stamp. */
    if (!follower->skip[0] && !follower->skip[1] &&
        box_now_ns() - container->saved_at > SAVE_S * 1000000000LL) {
        struct output_place *at = container->output;

        pthread_mutex_lock(&container->lock); /* The waiter also saves the state. */
        at->log_second = container->log_second;
        at->log_nano = container->log_nano;
        at->out_mark =
            container->task->host->driver->output_mark(container->task, NOMAD_STDOUT);
        at->err_mark =
            container->task->host->driver->output_mark(container->task, NOMAD_STDERR);
        container->saved_at = box_now_ns();
        container->task->host->driver->save(container->task);
        pthread_mutex_unlock(&container->lock);
    }
}

static void follower_append(struct box_follower *follower, const uint8_t *data,
                            size_t size)
{
    if (follower->line_n + size > follower->line_cap) {
        follower->line_cap = (follower->line_n + size) * 2;
        follower->line = realloc(follower->line, follower->line_cap);
        if (!follower->line)
            abort();
    }
    memcpy(follower->line + follower->line_n, data, size);
    follower->line_n += size;
}

static void follower_on_frame(void *ref, bool is_stderr, const uint8_t *data, size_t size,
                              bool last)
{
    struct box_follower *follower = ref;

    follower->stream = is_stderr ? NOMAD_STDERR : NOMAD_STDOUT;
    follower_append(follower, data, size);
    if (last) {
        follower_forward_line(follower);
        follower->line_n = 0;
    }
}

static int follower_split_lines(struct box_follower *follower, const uint8_t *data,
                                size_t size)
{
    for (size_t i = 0, from = 0; i < size; i++) {
        if (data[i] != '\n' && i + 1 < size)
            continue;
        follower_append(follower, data + from, i + 1 - from);
        from = i + 1;
        if (data[i] == '\n' || follower->line_n > FRAME_MAX) {
            follower_forward_line(follower);
            follower->line_n = 0;
        }
    }
    return 0;
}

static int follower_on_output(void *ref, const void *data, size_t size)
{
    struct box_follower *follower = ref;
    const struct box_reserve *reserve = follower->container->reserve;

    if (box_is_closing(follower->container))
        return -1;
    if (follower->pid > 0 && !process_exists(follower->pid))
        follower->may_have_gaps = true;
    if (follower->may_have_gaps && reserve[0].size + reserve[1].size > RESERVE_MAX)
        return -1; /* The last request reads these lines again. */
    follower->silent_since_ns = 0;
    /* A frame begins with the number of its stream, and a line of a terminal with its
     * time stamp. After a recovery, the configuration can lack the value of `tty`. */
    if (follower->format == FORMAT_UNKNOWN && size)
        follower->format = *(const uint8_t *)data < '0' ? FORMAT_FRAMES : FORMAT_LINES;
    if (follower->format == FORMAT_LINES)
        return follower_split_lines(follower, data, size);
    return frames_cut(&follower->frames, data, size, FRAME_MAX, follower_on_frame,
                      follower)
               ? 0
               : -1; /* ends the request */
}

/* Podman never ends a response if it has missed the event of the exit. The last request
 * does not follow and needs no event; it reads what a canceled one has left. */
static int follower_is_canceled(void *ref)
{
    struct box_follower *follower = ref;

    if (box_is_closing(follower->container))
        return true;
    if (follower->is_last_request || !box_wait(follower->container, 0))
        return false;
    if (!follower->silent_since_ns)
        follower->silent_since_ns = box_now_ns();
    return box_now_ns() - follower->silent_since_ns > DRAIN_NS;
}

/* Prepares the next request. Returns false if its response could have unnoticed gaps. */
static bool follower_prepare(struct box_follower *follower)
{
    struct engine_container *container = follower->container;

    follower->format = FORMAT_UNKNOWN;
    follower->frames = (struct engine_frames){ .left = 0 };
    follower->line_n = 0;
    follower->second = follower->nth = 0;
    follower->since_s = container->log_second;
    follower->since_n = container->log_nano;
    follower->pid = 0;
    follower->may_have_gaps = false;
    if (follower->is_last_request || !container->follow_is_lossy)
        return true;
    follower->pid = box_find_process(container);
    if (follower->pid < 0)
        return ++follower->process_misses > PROCESS_MISSES_MAX;
    return follower->pid > 0;
}

static void *box_follow_output(void *arg)
{
    struct engine_container *container = arg;
    struct box_follower follower = { .container = container };

    for (int i = 0; i < 2; i++) {
        int64_t n = container->task->host->driver->output_since(
            container->task, i,
            i ? container->output->err_mark : container->output->out_mark);

        /* if the amount is unknown, skip nothing: duplicated output is better than lost
         * output */
        follower.skip[i] = n > 0 ? n : 0;
    }
    while (!box_is_closing(container)) {
        struct nomad_http_request rq = { .method = "GET",
                                         .write = follower_on_output,
                                         .body_on_ok = true,
                                         .ref = &follower,
                                         .poll = follower_is_canceled };
        struct nomad_http_response rs = { 0 };
        int r;

        if (!follower_prepare(&follower)) {
            if (box_sleep(container, RETRY_NS))
                break;
            follower.is_last_request = box_wait(container, 0);
            continue;
        }
        if (follower.is_last_request)
            rq.idle_timeout.ns = LAST_SILENCE_NS;
        /* The numbering needs all lines of the second; Podman excludes `since`. */
        r = engine_request_raw(
            container->task, container->task->instance, &rq, &rs,
            "/containers/%s/"
            "logs?follow=%d&stdout=1&stderr=1&timestamps=1&since=%lld.999999000",
            container->id, !follower.is_last_request,
            container->log_second > 0 ? container->log_second - 1LL : 0LL);
        if (r < 0 && follower.is_last_request && !box_is_closing(container))
            nomad_warn(container->task, "the container engine does not return the last "
                                        "output of this container");
        if (r == 0 && rs.status >= 400 && rs.status != 409) {
            char message[512];

            engine_read_error(rs.body, rs.body_n, message, sizeof message);
            nomad_warn(
                container->task,
                "the container engine does not return the output of this container: %s",
                message);
            follower.is_last_request = true;
        }
        container->task->host->http_free(&rs);
        if (follower.is_last_request)
            break;
        /* The request completes when the container exits or the engine stops. Docker can
         * close the request before it has stored a last line that has no newline, so
         * request the output once more. */
        if (r == 0 && box_wait(container, 2000000000)) {
            follower.is_last_request = true;
            continue;
        }
        if (box_sleep(container, RETRY_NS))
            break;
        /* the container has exited meanwhile: read the rest of its output */
        follower.is_last_request = box_wait(container, 0);
    }
    if (!box_is_closing(container))
        box_forward_reserve(container);
    free(follower.line);
    return NULL;
}

/* ---- start and end of the threads -------------------------------------------------- */
void box_init(struct engine_container *container, struct nomad_task *task, const char *id,
              struct output_place *output)
{
    pthread_condattr_t attr;

    *container = (struct engine_container){ .task = task, .output = output };
    snprintf(container->id, sizeof container->id, "%s", id);
    container->pinned =
        task->resources && task->resources->cpuset && *task->resources->cpuset;
    container->log_second = output->log_second;
    container->log_nano = output->log_nano;
    container->machine_restarted = machine_was_restarted(output);
    pthread_mutex_init(&container->lock, NULL);
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&container->changed, &attr);
    pthread_condattr_destroy(&attr);
}

void box_done(struct engine_container *container)
{
    free(container->reserve[0].text);
    free(container->reserve[1].text);
    pthread_cond_destroy(&container->changed);
    pthread_mutex_destroy(&container->lock);
}

int box_watch(struct engine_container *container, void *(*waiter)(void *arg), void *arg)
{
    if (container->logs)
        container->logger_on =
            pthread_create(&container->logger, NULL, box_follow_output, container) == 0;
    container->waiter_on = pthread_create(&container->waiter, NULL, waiter, arg) == 0;
    if (container->waiter_on) {
        cores_add_box(container);
        return 0;
    }
    box_unwatch(container);
    return nomad_fail(container->task, -EAGAIN,
                      "cannot create a thread that watches the container");
}

void box_close(struct engine_container *container)
{
    pthread_mutex_lock(&container->lock);
    container->closing = true;
    pthread_cond_broadcast(&container->changed);
    pthread_mutex_unlock(&container->lock);
}

void box_unwatch(struct engine_container *container)
{
    cores_remove_box(container);
    box_close(container);
    if (container->waiter_on)
        pthread_join(container->waiter, NULL); /* the waiter may have joined the logger */
    if (container->logger_on)
        pthread_join(container->logger, NULL);
    container->waiter_on = container->logger_on = false;
}
