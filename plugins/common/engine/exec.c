/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a command inside a container: sends POST /exec, then relays the command's input
 * and output over a connection to the engine.
 *
 * The loop in session_relay_streams() never blocks in a read or write of the connection.
 * Therefore it reacts to cancellation and the deadline at any time: after the end of the
 * input, while the command does not read its input, and while it writes without pause. A
 * command is killed when its caller no longer waits for it. */
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "common/engine/engine.h"
#include "common/engine/exec_input.h"
#include "common/engine/frames.h"
#include "common/text/json_lossy.h"

#define SECOND 1000000000LL
#define KILL_WAIT_MS 2000 /* for the shell that kills a command */
/* time to wait for the exit code after the output has ended */
#define EXIT_WAIT (10 * SECOND)
/* bytes of output that the host accepts without a wait */
#define TAIL_AFTER (64u << 10)
#define TAIL_MAX (8u << 20) /* bytes; more than the buffers of an engine */
/* Interval of the check that the command runs; the connection does not report this. */
#define TAIL_CHECK_MS 200
#define TAIL_ANSWER_WAIT_NS (SECOND / 2)
#define TAIL_RETRY_NS SECOND /* time for reading after a check without an answer */
#define TAIL_DELAY_MAX_NS (3 * SECOND / 2)
#define LINK_CHECK_MS 500 /* the interval of the same check for a remote engine */
#define LINK_DISCARD_NS (2 * SECOND)
/* Docker discards output only if its buffer of 1 MB is full, and still sends that. */
#define LINK_LATE_MAX (512u << 10)

/* Two seconds after the end of a command, Docker discards the output that it could not
 * send. Meanwhile it may not answer requests about the command. Therefore a slow user
 * pauses the output only while the engine confirms that the command runs. At other times,
 * a second thread reads ahead. If output still waits too long, the command fails. */
struct output_tail {
    pthread_t thread;
    pthread_mutex_t lock; /* the session releases it only while it forwards output */
    uint8_t *data;        /* ring of TAIL_MAX bytes; NULL: the thread was not started */
    /* Bytes since the start of the command. The ring contains their difference. */
    _Atomic uint64_t received, forwarded;
    /* Only the thread changes the following members. */
    int64_t check_ns; /* monotonic time of the next check */
    int64_t delay_ns; /* time that output has waited since the last confirmation */
    uint64_t counted; /* the value of `received` at the last update of delay_ns */
};

/* Output can also wait on the way from a remote engine, where the driver cannot see it.
 * If a request finds the command running, Docker discards nothing until LINK_DISCARD_NS
 * after the start of this request. The output is therefore complete if at most
 * LINK_LATE_MAX bytes arrive later. A timely report of the exit proves nothing. */
struct link_watch {
    pthread_t thread;
    bool is_started;
    _Atomic int64_t safe_until_ns; /* monotonic; INT64_MAX if all arrived in time */
    _Atomic uint64_t late_bytes;   /* received after safe_until_ns */
    bool has_ended_early;          /* the command still ran after the end of its output */
};

struct engine_exec_session {
    struct nomad_task *task;
    struct nomad_exec_io *io;
    char id[80];
    int fd;
    int64_t deadline_ns; /* monotonic; 0: none */
    struct engine_frames frames;
    struct output_tail tail;
    struct link_watch link;
    struct exec_input input;
    bool input_closed; /* the end of the input was sent to the engine */
    bool is_remote;
    bool is_broken; /* the connection has failed; protected by tail.lock */
};

/* Records the errno of send() or recv(), which the kernel reports only once. EPIPE
 * follows a regular end, and the reset of a unix socket loses no output. */
static void session_record_errno(struct engine_exec_session *session)
{
    int error = errno, domain = AF_UNIX;
    socklen_t size = sizeof domain;

    if (error == EAGAIN || error == EINTR || error == EPIPE)
        return;
    getsockopt(session->fd, SOL_SOCKET, SO_DOMAIN, &domain, &size);
    session->is_broken = domain != AF_UNIX;
}

/* Returns true if the host reports a failed TLS connection (nomad/http.h). */
static bool socket_has_tls_failure(int fd)
{
    struct sockaddr peer = { 0 };
    socklen_t size = sizeof peer;

    return getpeername(fd, &peer, &size) == 0 && peer.sa_family == AF_UNIX &&
           size > sizeof peer.sa_family;
}

/* Converts the result of a request. A missing response says nothing about the task. */
static int exec_convert_loss(int code)
{
    return engine_result_is_loss(code, "/exec") ? -EAGAIN : code;
}

static int exec_create(struct nomad_task *task, const char *container,
                       const struct nomad_exec_io *io, char *ret_id, size_t size)
{
    json_t *cmd = json_array(), *body;
    struct http_answer answer;
    int r;

    for (uint32_t i = 0; i < io->command.n; i++)
        json_array_append_new(cmd, json_string(io->command.v[i]));
    /* Each stream must be a pipe or a terminal, and not a file of the node. */
    body = json_pack("{s:b,s:b,s:b,s:b,s:o}", "AttachStdin", 1, "AttachStdout", 1,
                     "AttachStderr", 1, "Tty", io->tty, "Cmd", cmd);
    r = engine_request(task, task->instance, "POST", body, &answer, "/containers/%s/exec",
                       container);
    r = exec_convert_loss(r);
    json_decref(body);
    if (r == 0 && answer.status >= 300)
        r = nomad_fail(task, -EIO, "failed to create exec object: %s", answer.message);
    if (r == 0)
        snprintf(ret_id, size, "%s", json_text(answer.json, "Id"));
    answer_done(&answer);
    return r;
}

/* Starts the command, always attached. The caller frees the response, and closes its
 * descriptor. */
static int exec_start(struct nomad_task *task, const char *id, bool has_terminal,
                      struct nomad_http_response *ret, bool *ret_is_remote)
{
    static const char *keys[] = { "Content-Type" }, *values[] = { "application/json" };
    const char *body = has_terminal ? "{\"Detach\":false,\"Tty\":true}"
                                    : "{\"Detach\":false,\"Tty\":false}";
    struct nomad_http_request request = { .method = "POST",
                                          .upgrade = true,
                                          .timeout = { ENGINE_TIMEOUT_NS },
                                          .headers = { 1, keys, values },
                                          .body = body,
                                          .body_n = strlen(body) };
    int code =
        engine_request_raw(task, task->instance, &request, ret, "/exec/%s/start", id);

    *ret_is_remote = !request.unix_socket;
    return exec_convert_loss(code);
}

static void exec_on_frame(void *ref, bool is_stderr, const uint8_t *data, size_t size,
                          bool last)
{
    const struct engine_exec_session *session = ref;

    (void)last;
    if (size)
        session->io->write(session->io->ref, is_stderr ? NOMAD_STDERR : NOMAD_STDOUT,
                           data, size);
}

/* Returns false if the received bytes are not valid output. */
static bool exec_forward_output(struct engine_exec_session *session, const uint8_t *data,
                                size_t size)
{
    if (!session->io->tty)
        return frames_cut(&session->frames, data, size, SIZE_MAX, exec_on_frame, session);
    session->io->write(session->io->ref, NOMAD_STDOUT, data, size);
    return true;
}

static void exec_resize_terminal(struct engine_exec_session *session)
{
    uint16_t rows, cols;
    struct http_answer answer;

    if (!session->io->resized || !session->io->resized(session->io->ref, &rows, &cols))
        return;
    engine_request(session->task, session->task->instance, "POST", NULL, &answer,
                   "/exec/%s/resize?h=%u&w=%u", session->id, rows, cols);
    answer_done(&answer);
}

/* ---- input ------------------------------------------------------------------------- */
/* Sends as much input as the engine accepts now. A command that has closed its input can
 * still write output, so an error here only ends the input. */
static void input_send(struct engine_exec_session *session)
{
    while (session->input.at < session->input.size) {
        ssize_t n =
            send(session->fd, session->input.data + session->input.at,
                 session->input.size - session->input.at, MSG_DONTWAIT | MSG_NOSIGNAL);

        if (n < 0 && (errno == EAGAIN || errno == EINTR))
            return;
        if (n < 0) {
            session_record_errno(session);
            session->input.has_ended = true;
            session->input.at = session->input.size;
            break;
        }
        session->input.at += (size_t)n;
    }
    if (session->input.has_ended && !session->input_closed)
        shutdown(session->fd, SHUT_WR);
    session->input_closed = session->input.has_ended;
}

/* ---- the last output --------------------------------------------------------------- */
/* Returns the state of the command, which the caller frees, or NULL. */
static json_t *exec_get_state(struct engine_exec_session *session, int64_t timeout_ns)
{
    struct nomad_http_request request = { .method = "GET", .timeout = { timeout_ns } };
    struct nomad_http_response response = { 0 };
    json_t *state = NULL;

    if (engine_request_raw(session->task, session->task->instance, &request, &response,
                           "/exec/%s/json", session->id) == 0 &&
        response.body_n)
        state = json_parse_lossy(response.body, response.body_n);
    session->task->host->http_free(&response);
    return state;
}

/* Returns true if the command runs, or has not started yet. `state` can be NULL. */
static bool state_is_unfinished(const json_t *state)
{
    return json_is_true(json_object_get(state, "Running")) ||
           json_is_null(json_object_get(state, "ExitCode"));
}

/* Runs until the engine has sent all output, or until session_stop_threads(). */
static void *link_run(void *arg)
{
    struct engine_exec_session *session = arg;
    struct pollfd end = { session->fd, POLLRDHUP, 0 };
    int64_t wait_ms = LINK_CHECK_MS;
    json_t *state;

    while (poll(&end, 1, (int)MAX(wait_ms, 0)) <= 0) {
        int64_t start_ns = exec_now_ns();

        state = exec_get_state(session, LINK_DISCARD_NS);
        if (json_is_true(json_object_get(state, "Running"))) {
            session->link.safe_until_ns = start_ns + LINK_DISCARD_NS;
            if (exec_now_ns() < session->link.safe_until_ns)
                session->link.late_bytes = 0;
        }
        json_decref(state);
        wait_ms = LINK_CHECK_MS - (exec_now_ns() - start_ns) / 1000000;
    }
    if (exec_now_ns() < session->link.safe_until_ns)
        session->link.safe_until_ns = INT64_MAX;
    /* The command can end before a slow user has read the buffered output. */
    state = exec_get_state(session, LINK_DISCARD_NS);
    session->link.has_ended_early = state_is_unfinished(state);
    json_decref(state);
    return NULL;
}

static int link_start(struct engine_exec_session *session)
{
    if (pthread_create(&session->link.thread, NULL, link_run, session) != 0)
        return nomad_fail(session->task, -ENOMEM, "cannot start a thread for the output");
    session->link.is_started = true;
    return 0;
}

/* Returns true if the engine confirms now that the command runs. */
static bool tail_check_command(struct engine_exec_session *session)
{
    json_t *state;
    bool is_running;

    if (exec_now_ns() < session->tail.check_ns)
        return false;
    state = exec_get_state(session, TAIL_ANSWER_WAIT_NS);
    is_running = json_is_true(json_object_get(state, "Running"));
    json_decref(state);
    if (!is_running)
        session->tail.check_ns = exec_now_ns() + TAIL_RETRY_NS;
    return is_running;
}

/* Counts time in which output has waited. A flow of TAIL_MAX bytes per second empties the
 * engine's buffers in time, so received bytes reduce the delay. */
static void tail_add_delay(struct output_tail *tail, int64_t waited_ns)
{
    uint64_t bytes = tail->received - tail->counted;

    tail->counted += bytes;
    if (tail->delay_ns > TAIL_DELAY_MAX_NS)
        return;
    tail->delay_ns += waited_ns - (int64_t)bytes * (SECOND / TAIL_MAX);
    if (tail->delay_ns < 0)
        tail->delay_ns = 0;
}

static void session_add_received(struct engine_exec_session *session, size_t bytes)
{
    if (session->link.is_started && exec_now_ns() >= session->link.safe_until_ns)
        session->link.late_bytes += bytes;
    session->tail.received += bytes;
}

static void tail_read_ahead(struct engine_exec_session *session)
{
    struct output_tail *tail = &session->tail;
    size_t at, space;
    ssize_t got;

    pthread_mutex_lock(&tail->lock);
    at = (size_t)(tail->received % TAIL_MAX);
    space = TAIL_MAX - (size_t)(tail->received - tail->forwarded);
    got = recv(session->fd, tail->data + at, MIN(space, TAIL_MAX - at), MSG_DONTWAIT);
    if (got > 0)
        session_add_received(session, (size_t)got);
    else if (got < 0)
        session_record_errno(session);
    pthread_mutex_unlock(&tail->lock);
}

/* Runs until the engine has sent all output, or until session_stop_threads(). */
static void *tail_run(void *arg)
{
    struct engine_exec_session *session = arg;
    struct output_tail *tail = &session->tail;
    struct pollfd output = { session->fd, POLLIN | POLLRDHUP, 0 };
    struct pollfd end = { session->fd, POLLRDHUP, 0 };

    while (poll(&output, 1, -1) <= 0 || output.revents == POLLIN) {
        int64_t start_ns = exec_now_ns();
        bool is_running = tail_check_command(session);
        bool must_wait = is_running || tail->received - tail->forwarded == TAIL_MAX;

        if (is_running)
            tail->delay_ns = 0;
        if (must_wait)
            poll(&end, 1, TAIL_CHECK_MS);
        tail_add_delay(tail, poll(&output, 1, 0) ? exec_now_ns() - start_ns : 0);
        if (!must_wait)
            tail_read_ahead(session);
    }
    return NULL;
}

static int tail_start(struct engine_exec_session *session)
{
    struct output_tail *tail = &session->tail;

    tail->data = malloc(TAIL_MAX);
    if (tail->data && pthread_create(&tail->thread, NULL, tail_run, session) == 0)
        return 0;
    free(tail->data);
    tail->data = NULL;
    return nomad_fail(session->task, -ENOMEM, "cannot start a thread for the output");
}

static void session_stop_threads(struct engine_exec_session *session)
{
    shutdown(session->fd, SHUT_RDWR);
    if (session->link.is_started)
        pthread_join(session->link.thread, NULL);
    if (session->tail.data)
        pthread_join(session->tail.thread, NULL);
    free(session->tail.data);
}

/* Like recv(), but first returns the bytes that tail_run() has read. */
static ssize_t tail_receive(struct engine_exec_session *session, void *data, size_t size)
{
    struct output_tail *tail = &session->tail;
    size_t at = (size_t)(tail->forwarded % TAIL_MAX);
    size_t ready = MIN((size_t)(tail->received - tail->forwarded), TAIL_MAX - at);
    ssize_t got = (ssize_t)MIN(size, ready);

    if (got)
        memcpy(data, tail->data + at, (size_t)got);
    else if ((got = recv(session->fd, data, size, MSG_DONTWAIT)) > 0)
        session_add_received(session, (size_t)got);
    if (got > 0)
        tail->forwarded += (size_t)got;
    return got;
}

/* ---- session ----------------------------------------------------------------------- */
/* Reads output once. Returns 1 at its end, 0 if more can follow, or a negative code. */
static int output_read(struct engine_exec_session *session)
{
    struct output_tail *tail = &session->tail;
    uint8_t buf[32768];
    ssize_t n = tail_receive(session, buf, sizeof buf);
    bool is_valid;

    if (n < 0 && (errno == EINTR || errno == EAGAIN))
        return 0;
    if (n < 0)
        session_record_errno(session);
    if (n <= 0)
        return 1;
    if (!tail->data && !session->deadline_ns && tail->received >= TAIL_AFTER &&
        tail_start(session) < 0)
        return -ENOMEM;
    pthread_mutex_unlock(&tail->lock);
    is_valid = exec_forward_output(session, buf, (size_t)n);
    pthread_mutex_lock(&tail->lock);
    if (!is_valid)
        return nomad_fail(
            session->task, -EIO,
            "the container engine sent the command's output in an invalid format");
    return 0;
}

/* Fails if the end of the output can be missing. Call session_stop_threads() first. */
static int output_check_complete(const struct engine_exec_session *session)
{
    if (session->is_broken)
        return nomad_fail(session->task, -EAGAIN,
                          "the connection to the container engine has failed, so the "
                          "output can be incomplete");
    if (session->frames.head_n || session->frames.left)
        return nomad_fail(session->task, -EIO,
                          "the container engine sent only a part of the output");
    if (session->tail.delay_ns > TAIL_DELAY_MAX_NS)
        return nomad_fail(session->task, -EIO,
                          "the command has ended, but the container engine may have "
                          "discarded its last output; read the output faster");
    if (session->link.late_bytes > LINK_LATE_MAX)
        return nomad_fail(session->task, -EIO,
                          "the command has ended, but the container engine may have "
                          "discarded its last output, because the connection is slow");
    return 0;
}

static int session_relay_streams(struct engine_exec_session *session)
{
    struct pollfd f[2] = { { session->fd, 0, 0 }, { session->io->event_fd, POLLIN, 0 } };
    int r = 0;

    exec_resize_terminal(session);
    while (r == 0) {
        int timeout = exec_get_poll_timeout(&session->input, session->deadline_ns);
        bool has_tail = session->tail.received > session->tail.forwarded;

        if (timeout == 0)
            return nomad_fail(session->task, -ETIMEDOUT,
                              "the command did not finish in time");
        f[0].events =
            (short)(POLLIN | (session->input.at < session->input.size ? POLLOUT : 0));
        f[1].events = exec_input_is_full(&session->input) ? 0 : POLLIN;
        if (poll(f, 2, has_tail ? 0 : timeout) < 0) {
            if (errno != EINTR)
                return -errno;
            continue;
        }
        if (f[1].revents || exec_input_is_full(&session->input)) {
            exec_resize_terminal(session);
            r = exec_input_read(&session->input, session->task, session->io);
        }
        if (r == 0)
            input_send(session);
        if (r == 0 && (has_tail || (f[0].revents & ~POLLOUT)))
            r = output_read(session);
    }
    return r < 0 ? r : 0;
}

bool process_is_inside(int64_t pid, const char *container)
{
    char path[64], line[1024];
    bool found = false;
    FILE *file;

    snprintf(path, sizeof path, "/proc/%lld/cgroup", (long long)pid);
    file = *container && pid > 1 ? fopen(path, "re") : NULL;
    while (file && !found && fgets(line, sizeof line, file))
        found = strstr(line, container) != NULL;
    if (file)
        fclose(file);
    return found;
}

/* Returns the ID that a process has in its own PID namespace, or 0. */
static long process_get_inner_id(int64_t pid)
{
    char path[64], line[256];
    long inner = 0;
    FILE *status;

    snprintf(path, sizeof path, "/proc/%lld/status", (long long)pid);
    status = fopen(path, "re");
    while (status && fgets(line, sizeof line, status))
        if (!strncmp(line, "NSpid:\t", 7))
            inner = strtol(strrchr(line, '\t'), NULL, 10);
    if (status)
        fclose(status);
    return inner;
}

/* Lets a shell in the container kill a process and its group. An agent without root
 * cannot send signals to the processes of other users. */
static void command_kill_inside(struct nomad_task *task, const char *container,
                                int64_t pid)
{
    static const char script[] = "kill -9 -$0 || kill -9 $0";
    char inner[24], exec_id[128];
    const char *argv[] = { "sh", "-c", script, inner };
    struct nomad_exec_io io = { .command = { .n = 4, .v = argv } };
    long inner_id = process_get_inner_id(pid);
    struct nomad_http_response response = { 0 };
    bool is_remote;

    snprintf(inner, sizeof inner, "%ld", inner_id);
    if (inner_id <= 1 || exec_create(task, container, &io, exec_id, sizeof exec_id) < 0)
        return;
    if (exec_start(task, exec_id, false, &response, &is_remote) == 0 &&
        response.fd >= 0) {
        (void)poll(&(struct pollfd){ response.fd, POLLRDHUP, 0 }, 1, KILL_WAIT_MS);
        close(response.fd);
    }
    task->host->http_free(&response);
}

/* Kills the command and its process group. Engines have no request for this. */
static void command_kill(struct engine_exec_session *session)
{
    struct http_answer answer;

    if (engine_request(session->task, session->task->instance, "GET", NULL, &answer,
                       "/exec/%s/json", session->id) == 0 &&
        answer.status < 300 && json_is_true(json_object_get(answer.json, "Running"))) {
        const char *container = json_text(answer.json, "ContainerID");
        int64_t pid = json_int(answer.json, "Pid");

        if (process_is_inside(pid, container) &&
            kill(getpgid((pid_t)pid) == pid ? (pid_t)-pid : (pid_t)pid, SIGKILL) < 0 &&
            errno == EPERM)
            command_kill_inside(session->task, container, pid);
    }
    answer_done(&answer);
}

/* Docker records the exit code before it ends the output, so an earlier end of a remote
 * connection has lost output. A local engine has EXIT_WAIT to record the code. */
static int exec_get_exit_code(struct engine_exec_session *session)
{
    int64_t end_ns = exec_now_ns() + EXIT_WAIT;

    while (!session->link.has_ended_early) {
        json_t *state = exec_get_state(session, ENGINE_TIMEOUT_NS);
        const json_t *code = json_object_get(state, "ExitCode");
        bool is_unfinished = state_is_unfinished(state);
        bool has_exited = code && !is_unfinished;

        if (has_exited)
            session->io->exit->code = json_integer_value(code);
        json_decref(state);
        if (has_exited)
            return 0;
        if (is_unfinished && session->is_remote)
            break;
        if (exec_now_ns() >= end_ns)
            return nomad_fail(session->task, -EAGAIN,
                              "the result of the command is unknown");
        poll(NULL, 0, 20);
    }
    command_kill(session);
    return nomad_fail(session->task, -EAGAIN,
                      "the connection to the container engine has ended before the "
                      "command, so the output can be incomplete");
}

int engine_exec(struct nomad_task *task, const char *id, struct nomad_exec_io *io)
{
    struct engine_exec_session session = {
        .task = task, .io = io, .fd = -1, .tail = { .lock = PTHREAD_MUTEX_INITIALIZER }
    };
    struct nomad_http_response rs = { 0 };
    char message[512];
    int r = exec_create(task, id, io, session.id, sizeof session.id);

    if (r < 0)
        return r;
    session.link.safe_until_ns = exec_now_ns() + LINK_DISCARD_NS;
    r = exec_start(task, session.id, io->tty, &rs, &session.is_remote);
    if (r == 0 && rs.status != 101 && rs.status != 200) {
        engine_read_error(rs.body, rs.body_n, message, sizeof message);
        r = nomad_fail(task, -EIO, "failed to start exec object: %s", message);
    }
    if (r == 0 && rs.fd < 0)
        r = nomad_fail(task, -EIO,
                       "the container engine did not upgrade the HTTP connection to a "
                       "stream for the command");
    if (r == 0) {
        /* The wait for a slow engine must not count as a timeout of the command. */
        session.deadline_ns = io->timeout_ns ? exec_now_ns() + io->timeout_ns : 0;
        session.fd = rs.fd;
        session.input.has_ended = !io->read;
        input_send(&session);
        if (session.is_remote && !session.deadline_ns)
            r = link_start(&session);
        if (rs.body_n)
            exec_forward_output(&session, rs.body, rs.body_n);
        pthread_mutex_lock(&session.tail.lock);
        if (r == 0)
            r = session_relay_streams(&session);
        session.is_broken |= session.is_remote && socket_has_tls_failure(session.fd);
        pthread_mutex_unlock(&session.tail.lock);
        if (r < 0)
            command_kill(&session);
        session_stop_threads(&session);
        if (r == 0)
            r = output_check_complete(&session);
        close(session.fd);
        free(session.input.data);
    }
    task->host->http_free(&rs);
    return r < 0 ? r : exec_get_exit_code(&session);
}
