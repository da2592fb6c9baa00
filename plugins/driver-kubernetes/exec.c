/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a command inside a pod over a WebSocket. Each message begins with the number of
 * its stream (v4.channel.k8s.io; v5, from Kubernetes 1.30, can also signal the end of the
 * input).
 *
 * The timeout of a command includes the time to connect. A command without a timeout can
 * be silent for hours, so pings detect a connection that is lost without a reset. */
#include <poll.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <unistd.h>
#include <wslay/wslay.h>

#include "common/text/text.h"
#include "kube.h"

#define INPUT_MAX (64u << 20) /* bytes that the command has not read yet */
/* Above INPUT_HIGH, the driver reads only one byte at each check. This slows down the
 * caller, and still detects a cancellation, which has no event of its own. */
#define INPUT_HIGH (256u << 10)
#define CANCEL_CHECK_MS 200
#define PING_INTERVAL_NS (10 * SECOND)
#define UNANSWERED_PINGS_MAX 5
#define PROBE_TIMEOUT_NS (5 * SECOND)
/* Time for all attempts to send one signal. The job chooses the programs that send it. A
 * stop can wait for an earlier signal and for its own, and must then still delete the pod
 * within the minute that the host adds to the kill timeout. */
#define SIGNAL_TIMEOUT_NS (20 * SECOND)
enum channel { C_IN, C_OUT, C_ERR, C_STATUS, C_RESIZE, C_CLOSE = 255 };

struct kubernetes_session {
    struct nomad_task *task;
    struct nomad_exec_io *io;
    int fd;
    const uint8_t *rest; /* bytes that were received with the headers */
    size_t rest_n;
    wslay_event_context_ptr ws;
    bool can_close, has_input, input_ended, eof, done;
    bool has_written; /* in this loop iteration; endless output must not delay input */
    /* Monotonic times: the end of the timeout (0: none), the next ping and check. */
    int64_t deadline_ns, ping_ns, check_ns;
    int unanswered_pings;
    int r; /* result of the command */
};

/* ---- frames ------------------------------------------------------------------------ */
static ssize_t on_recv(wslay_event_context_ptr ws, uint8_t *buf, size_t size, int flags,
                       void *ref)
{
    struct kubernetes_session *session = ref;
    ssize_t k;

    (void)flags;
    if (session->rest_n) {
        size = size < session->rest_n ? size : session->rest_n;
        memcpy(buf, session->rest, size);
        session->rest += size;
        session->rest_n -= size;
        return (ssize_t)size;
    }
    if (session->has_written) {
        wslay_event_set_error(ws, WSLAY_ERR_WOULDBLOCK);
        return -1;
    }
    k = recv(session->fd, buf, size, MSG_DONTWAIT);
    if (k > 0) {
        session->unanswered_pings = 0;
        return k;
    }
    session->eof = k == 0 || (errno != EAGAIN && errno != EINTR);
    wslay_event_set_error(ws, session->eof ? WSLAY_ERR_CALLBACK_FAILURE
                                           : WSLAY_ERR_WOULDBLOCK);
    return -1;
}

static ssize_t exec_on_send(wslay_event_context_ptr ws, const uint8_t *data, size_t size,
                            int flags, void *ref)
{
    struct kubernetes_session *session = ref;
    ssize_t k = send(session->fd, data, size, MSG_DONTWAIT | MSG_NOSIGNAL);

    (void)flags;
    if (k >= 0)
        return k;
    /* Only on_recv() reports the end, because output and the status can be unread. */
    if (errno == EPIPE || errno == ECONNRESET)
        return (ssize_t)size;
    wslay_event_set_error(ws, errno == EAGAIN || errno == EINTR
                                  ? WSLAY_ERR_WOULDBLOCK
                                  : WSLAY_ERR_CALLBACK_FAILURE);
    return -1;
}

static int on_mask(wslay_event_context_ptr ws, uint8_t *buf, size_t size, void *ref)
{
    (void)ws;
    (void)ref;
    return getrandom(buf, size, 0) == (ssize_t)size ? 0 : -1;
}

/* Reads the exit code from the final message, which is an object of kind Status. */
static void exec_read_status(struct kubernetes_session *session, const char *text,
                             size_t length)
{
    json_t *object = json_loadb(text, length, 0, NULL), *value;
    size_t i;

    session->done = true;
    session->io->exit->code = 0;
    if (strcmp(json_text(object, "status"), "Success")) {
        session->r =
            nomad_fail(session->task, -EIO, "the command was not started: %s",
                       *json_text(object, "message") ? json_text(object, "message")
                                                     : "the cluster returned no reason");
        json_array_foreach (json_object_get(json_object_get(object, "details"), "causes"),
                            i, value)
            if (!strcmp(json_text(value, "reason"), "ExitCode")) {
                session->io->exit->code = atoll(json_text(value, "message"));
                session->r = 0;
            }
    }
    json_decref(object);
}

static void on_message(wslay_event_context_ptr ws,
                       const struct wslay_event_on_msg_recv_arg *arg, void *ref)
{
    struct kubernetes_session *session = ref;
    const char *p = (const char *)arg->msg;

    (void)ws;
    if (arg->opcode == WSLAY_CONNECTION_CLOSE) {
        session->eof = true;
        return;
    }
    if (wslay_is_ctrl_frame(arg->opcode) || !arg->msg_length)
        return;
    session->has_written = true;
    if (arg->msg[0] == C_STATUS)
        exec_read_status(session, p + 1, arg->msg_length - 1);
    else if (arg->msg_length > 1 && (arg->msg[0] == C_OUT || arg->msg[0] == C_ERR))
        session->io->write(session->io->ref,
                           arg->msg[0] == C_ERR ? NOMAD_STDERR : NOMAD_STDOUT, p + 1,
                           arg->msg_length - 1);
}

static void exec_send_frame(struct kubernetes_session *session, enum channel channel,
                            const char *text, size_t length)
{
    uint8_t *msg = malloc(length + 1);

    if (!msg)
        abort();
    msg[0] = (uint8_t)channel;
    memcpy(msg + 1, text, length);
    wslay_event_queue_msg(
        session->ws, &(struct wslay_event_msg){ WSLAY_BINARY_FRAME, msg, length + 1 });
    free(msg);
}

/* ---- session ----------------------------------------------------------------------- */
static void exec_resize_terminal(struct kubernetes_session *session)
{
    uint16_t rows, cols;
    char text[64];

    if (!session->io->tty || !session->io->resized ||
        !session->io->resized(session->io->ref, &rows, &cols))
        return;
    snprintf(text, sizeof text, "{\"Width\":%u,\"Height\":%u}", cols, rows);
    exec_send_frame(session, C_RESIZE, text, strlen(text));
}

static bool input_is_full(const struct kubernetes_session *session)
{
    return wslay_event_get_queued_msg_length(session->ws) >= INPUT_HIGH;
}

/* Reads the caller's input for the command, or detects that the caller has canceled it.
 */
static void session_read_input(struct kubernetes_session *session)
{
    struct pollfd ready = { session->io->event_fd, POLLIN, 0 };
    char buf[16384];
    int64_t n;

    exec_resize_terminal(session);
    if (!session->io->read || poll(&ready, 1, 0) <= 0)
        return; /* only the size of the terminal has changed */
    n = session->io->read(session->io->ref, buf, input_is_full(session) ? 1 : sizeof buf);
    if (n == -ECANCELED) {
        session->done = true;
        session->r = -ECANCELED;
    } else if (n > 0 && wslay_event_get_queued_msg_length(session->ws) > INPUT_MAX) {
        session->done = true;
        session->r = nomad_fail(session->task, -ENOBUFS,
                                "the command does not read its input: %u MiB are "
                                "waiting",
                                INPUT_MAX >> 20);
    } else if (n > 0) {
        session->has_input = true;
        exec_send_frame(session, C_IN, buf, (size_t)n);
    } else if (n == 0 && session->can_close && !session->input_ended) {
        exec_send_frame(session, C_CLOSE, "\0", 1);
        session->input_ended = true;
    }
}

/* Returns true if the API server answers on another connection. */
static bool cluster_is_reachable(struct nomad_task *task)
{
    struct nomad_http_request request = { .method = "GET",
                                          .timeout = { PROBE_TIMEOUT_NS } };
    struct nomad_http_response response = { 0 };
    int code = kube_request_raw(task, task->instance, &request, &response, "/version");
    bool is_reachable = code == 0 && response.status < 500;

    task->host->http_free(&response);
    return is_reachable;
}

/* Sends a ping if one is due. Returns the milliseconds until the next check, or -errno if
 * the session must end. */
static int session_check_time(struct kubernetes_session *session)
{
    int64_t now_ns = watch_now_ns(), next_ns;

    if (session->deadline_ns && now_ns >= session->deadline_ns)
        return nomad_fail(session->task, -ETIMEDOUT,
                          "the command did not finish in time");
    if (now_ns >= session->ping_ns) {
        /* Pings wait behind input that the command has not read. If only this connection
         * is lost, TCP reports that it cannot deliver them. */
        if (session->has_input && session->unanswered_pings > 1 &&
            cluster_is_reachable(session->task))
            session->unanswered_pings = 0;
        if (++session->unanswered_pings > UNANSWERED_PINGS_MAX)
            return nomad_fail(
                session->task, -EIO,
                "the cluster does not respond, so the result of the command is unknown");
        wslay_event_queue_msg(session->ws,
                              &(struct wslay_event_msg){ .opcode = WSLAY_PING });
        session->ping_ns = now_ns + PING_INTERVAL_NS;
    }
    next_ns = session->ping_ns;
    if (session->deadline_ns && session->deadline_ns < next_ns)
        next_ns = session->deadline_ns;
    return (int)((next_ns - now_ns) / 1000000) + 1;
}

/* Returns true once in CANCEL_CHECK_MS, because each check can queue a message. */
static bool session_take_cancel_check(struct kubernetes_session *session)
{
    if (!input_is_full(session) || watch_now_ns() < session->check_ns)
        return false;
    session->check_ns = watch_now_ns() + CANCEL_CHECK_MS * (SECOND / 1000);
    return true;
}

static int exec_forward_input(struct kubernetes_session *session)
{
    struct pollfd f[2] = { { session->fd, 0, 0 }, { session->io->event_fd, POLLIN, 0 } };

    session->ping_ns = watch_now_ns() + PING_INTERVAL_NS;
    exec_resize_terminal(session);
    while (!session->done && !session->eof) {
        int wait_ms = session_check_time(session);

        if (wait_ms < 0)
            return wait_ms;
        f[0].events =
            (short)(POLLIN | (wslay_event_want_write(session->ws) ? POLLOUT : 0));
        f[1].events = input_is_full(session) ? 0 : POLLIN;
        if (input_is_full(session) && wait_ms > CANCEL_CHECK_MS)
            wait_ms = CANCEL_CHECK_MS;
        session->has_written = false;
        if (!session->rest_n && poll(f, 2, wait_ms) < 0 && errno != EINTR)
            return -errno;
        if (f[1].revents || session_take_cancel_check(session))
            session_read_input(session);
        if ((f[0].revents & ~POLLOUT) || session->rest_n)
            if (wslay_event_recv(session->ws))
                session->eof = true;
        if (wslay_event_want_write(session->ws) && wslay_event_send(session->ws))
            session->eof = true;
    }
    if (!session->done)
        return nomad_fail(session->task, -EIO,
                          "the connection to the pod was lost, so the result of the "
                          "command is unknown");
    return session->r;
}

static int exec_run_session(struct kubernetes_session *session)
{
    static const struct wslay_event_callbacks calls = { .recv_callback = on_recv,
                                                        .send_callback = exec_on_send,
                                                        .genmask_callback = on_mask,
                                                        .on_msg_recv_callback =
                                                            on_message };
    int r;

    if (wslay_event_context_client_init(&session->ws, &calls, session))
        abort();
    r = exec_forward_input(session);
    wslay_event_queue_close(session->ws, WSLAY_CODE_NORMAL_CLOSURE, NULL, 0);
    wslay_event_send(session->ws);
    wslay_event_context_free(session->ws);
    return r;
}

static char *exec_path_format(const struct pod *pod, const struct nomad_exec_io *io)
{
    size_t n;
    char *path,
        *base = text_url_format("/api/v1/namespaces/%s/pods/%s/"
                                "exec?container=%s&stdin=%d&stdout=1&stderr=%d&tty=%d",
                                pod->namespace, pod->name, pod->container,
                                io->read != NULL, !io->tty, io->tty);
    FILE *file = open_memstream(&path, &n);

    if (!file)
        abort();
    fputs(base, file);
    free(base);
    for (uint32_t i = 0; i < io->command.n; i++) {
        char *word = text_url(io->command.v[i]);

        fprintf(file, "&command=%s", word);
        free(word);
    }
    fclose(file);
    return path;
}

int kube_exec(struct nomad_task *task, struct nomad_exec_io *io)
{
    uint8_t random[16];
    char *key = getrandom(random, sizeof random, 0) == sizeof random
                    ? text_base64(random, sizeof random)
                    : NULL;
    const char *k[] = { "Upgrade", "Sec-WebSocket-Version", "Sec-WebSocket-Key",
                        "Sec-WebSocket-Protocol" };
    const char *v[] = { "websocket", "13", key, "v5.channel.k8s.io, v4.channel.k8s.io" };
    struct nomad_http_request rq = { .method = "GET",
                                     .upgrade = true,
                                     .timeout = { io->timeout_ns },
                                     .headers = { 4, k, v } };
    struct nomad_http_response rs = { 0 };
    struct kubernetes_session session = { .task = task, .io = io };
    struct pod *pod = task->user_data;
    struct http_answer why = { 0 };
    char *path;
    int r;

    if (!key || !pod || pod_get_known_status(pod).life != POD_RUNS) {
        free(key);
        return nomad_fail(task, -ESRCH, "the pod is not running");
    }
    if (io->timeout_ns)
        session.deadline_ns = watch_now_ns() + io->timeout_ns;
    path = exec_path_format(pod, io);
    r = kube_request_raw(task, task->instance, &rq, &rs, "%-s", path);
    if (r < 0 && r != -ECANCELED) /* A missing response says nothing about the pod. */
        r = -EAGAIN;
    if (r == 0 && rs.status != 101) {
        why.status = (long)rs.status;
        kube_read_error(&why, rs.body, rs.body_n);
        r = nomad_fail(task, rs.status == 429 || rs.status >= 500 ? -EAGAIN : -EIO,
                       "the cluster did not run the command: %s", why.message);
    }
    if (r == 0) {
        session.fd = rs.fd;
        session.rest = rs.body;
        session.rest_n = rs.body_n;
        session.can_close =
            !strncmp(text_map_get(&rs.headers, "sec-websocket-protocol"), "v5", 2);
        r = exec_run_session(&session);
    }
    if (rs.fd >= 0)
        close(rs.fd);
    task->host->http_free(&rs);
    free(path);
    free(key);
    return r;
}

/* ---- signals ----------------------------------------------------------------------- */
static void output_discard(void *ref, int stream, const void *data, size_t size)
{
    (void)ref;
    (void)stream;
    (void)data;
    (void)size;
}

int kube_run(struct nomad_task *task, const nomad_strings *command, int64_t timeout_ns,
             int64_t *ret_code)
{
    struct nomad_exit exit = { .size = sizeof exit };
    struct nomad_exec_io io = { .size = sizeof io,
                                .command = *command,
                                .timeout_ns = timeout_ns,
                                .exit = &exit,
                                .write = output_discard,
                                .event_fd = -1 };
    int r = kube_exec(task, &io);

    *ret_code = exit.code;
    return r;
}

/* Signals the container by running kill or a shell in it, because Kubernetes has no
 * request for signals. */
int kube_signal(struct nomad_task *task, const char *signal)
{
    const char *name = strncmp(signal, "SIG", 3) ? signal : signal + 3;
    char line[64];
    const char *program[] = { "kill", "-s", name, "1" },
               *shell[] = { "/bin/sh", "-c", line };
    const nomad_strings ways[] = { { 4, program }, { 3, shell } };
    int64_t code, until_ns = watch_now_ns() + SIGNAL_TIMEOUT_NS;
    int r = 0;

    if (strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+-") != strlen(name) ||
        strlen(name) > 20)
        return nomad_fail(task, -EINVAL, "'%s' is not a signal", signal);
    snprintf(line, sizeof line, "kill -s %s 1", name);
    for (size_t i = 0; i < 2; i++) {
        int64_t remaining_ns = until_ns - watch_now_ns();

        if (remaining_ns <= 0)
            return nomad_fail(task, -ETIMEDOUT,
                              "the command that signals the pod did not finish in time");
        r = kube_run(task, &ways[i], remaining_ns, &code);
        if (r == -ESRCH || (r == 0 && code == 0))
            return r;
    }
    return nomad_fail(task, -ENOTSUP,
                      "the pod cannot receive signals: its image contains neither a "
                      "working kill program nor a shell");
}
