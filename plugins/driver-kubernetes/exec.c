/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a command inside a pod over a WebSocket. Each message begins with the number of
 * its stream (v4.channel.k8s.io; v5, from Kubernetes 1.30, can also signal the end of the
 * input). */
#include <poll.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <unistd.h>
#include <wslay/wslay.h>

#include "common/text/text.h"
#include "kube.h"

#define INPUT_MAX (64u << 20) /* bytes that the command has not read yet */
enum channel { C_IN, C_OUT, C_ERR, C_STATUS, C_RESIZE, C_CLOSE = 255 };

struct session {
    struct nomad_task *t;
    struct nomad_exec_io *io;
    int fd;
    const uint8_t *rest; /* bytes that were received with the headers */
    size_t rest_n;
    wslay_event_context_ptr ws;
    bool can_close, input_ended, eof, done;
    int r; /* result of the command */
};

/* ---- frames ------------------------------------------------------------------------ */
static ssize_t on_recv(wslay_event_context_ptr ws, uint8_t *buf, size_t n, int flags,
                       void *ref)
{
    struct session *s = ref;
    ssize_t k;

    (void)flags;
    if (s->rest_n) {
        n = n < s->rest_n ? n : s->rest_n;
        memcpy(buf, s->rest, n);
        s->rest += n;
        s->rest_n -= n;
        return (ssize_t)n;
    }
    k = recv(s->fd, buf, n, MSG_DONTWAIT);
    if (k > 0)
        return k;
    s->eof = k == 0 || (errno != EAGAIN && errno != EINTR);
    wslay_event_set_error(ws, s->eof ? WSLAY_ERR_CALLBACK_FAILURE : WSLAY_ERR_WOULDBLOCK);
    return -1;
}

static ssize_t exec_on_send(wslay_event_context_ptr ws, const uint8_t *p, size_t n,
                            int flags, void *ref)
{
    struct session *s = ref;
    ssize_t k = send(s->fd, p, n, MSG_DONTWAIT | MSG_NOSIGNAL);

    (void)flags;
    if (k >= 0)
        return k;
    wslay_event_set_error(ws, errno == EAGAIN || errno == EINTR
                                  ? WSLAY_ERR_WOULDBLOCK
                                  : WSLAY_ERR_CALLBACK_FAILURE);
    return -1;
}

static int on_mask(wslay_event_context_ptr ws, uint8_t *buf, size_t n, void *ref)
{
    (void)ws;
    (void)ref;
    return getrandom(buf, n, 0) == (ssize_t)n ? 0 : -1;
}

/* Reads the exit code from the final message, which is an object of kind Status. */
static void exec_read_status(struct session *s, const char *text, size_t n)
{
    json_t *o = json_loadb(text, n, 0, NULL), *v;
    size_t i;

    s->done = true;
    s->io->exit->code = 0;
    if (strcmp(json_text(o, "status"), "Success")) {
        s->r = nomad_fail(s->t, -EIO, "the command was not started: %s",
                          *json_text(o, "message") ? json_text(o, "message")
                                                   : "the cluster returned no reason");
        json_array_foreach(json_object_get(json_object_get(o, "details"), "causes"), i,
                           v) if (!strcmp(json_text(v, "reason"), "ExitCode"))
        {
            s->io->exit->code = atoll(json_text(v, "message"));
            s->r = 0;
        }
    }
    json_decref(o);
}

static void on_message(wslay_event_context_ptr ws,
                       const struct wslay_event_on_msg_recv_arg *m, void *ref)
{
    struct session *s = ref;
    const char *p = (const char *)m->msg;

    (void)ws;
    if (m->opcode == WSLAY_CONNECTION_CLOSE) {
        s->eof = true;
        return;
    }
    if (wslay_is_ctrl_frame(m->opcode) || !m->msg_length)
        return;
    if (m->msg[0] == C_STATUS)
        exec_read_status(s, p + 1, m->msg_length - 1);
    else if (m->msg_length > 1 && (m->msg[0] == C_OUT || m->msg[0] == C_ERR))
        s->io->write(s->io->ref, m->msg[0] == C_ERR ? NOMAD_STDERR : NOMAD_STDOUT, p + 1,
                     m->msg_length - 1);
}

static void exec_send_frame(struct session *s, enum channel c, const char *p, size_t n)
{
    uint8_t *msg = malloc(n + 1);

    if (!msg)
        abort();
    msg[0] = (uint8_t)c;
    memcpy(msg + 1, p, n);
    wslay_event_queue_msg(s->ws,
                          &(struct wslay_event_msg){ WSLAY_BINARY_FRAME, msg, n + 1 });
    free(msg);
}

/* ---- session ----------------------------------------------------------------------- */
static void exec_resize_terminal(struct session *s)
{
    uint16_t rows, cols;
    char text[64];

    if (!s->io->tty || !s->io->resized || !s->io->resized(s->io->ref, &rows, &cols))
        return;
    snprintf(text, sizeof text, "{\"Width\":%u,\"Height\":%u}", cols, rows);
    exec_send_frame(s, C_RESIZE, text, strlen(text));
}

/* Reads the caller's input for the command, or detects that the caller has canceled it.
 */
static void session_read_input(struct session *s)
{
    struct pollfd ready = { s->io->event_fd, POLLIN, 0 };
    char buf[16384];
    int64_t n;

    exec_resize_terminal(s);
    if (!s->io->read || poll(&ready, 1, 0) <= 0)
        return; /* only the size of the terminal has changed */
    n = s->io->read(s->io->ref, buf, sizeof buf);
    if (n == -ECANCELED) {
        s->done = true;
        s->r = -ECANCELED;
    } else if (n > 0 && wslay_event_get_queued_msg_length(s->ws) > INPUT_MAX) {
        s->done = true;
        s->r = nomad_fail(s->t, -ENOBUFS,
                          "the command does not read its input: %u MiB are "
                          "waiting",
                          INPUT_MAX >> 20);
    } else if (n > 0) {
        exec_send_frame(s, C_IN, buf, (size_t)n);
    } else if (n == 0 && s->can_close && !s->input_ended) {
        exec_send_frame(s, C_CLOSE, "\0", 1);
        s->input_ended = true;
    }
}

static int exec_forward_input(struct session *s)
{
    struct pollfd f[2] = { { s->fd, 0, 0 }, { s->io->event_fd, POLLIN, 0 } };
    int64_t until = s->io->timeout_ns ? watch_now_ns() + s->io->timeout_ns : 0;

    exec_resize_terminal(s);
    while (!s->done && !s->eof) {
        int64_t remaining = until ? (until - watch_now_ns()) / 1000000 : 60000;

        if (until && remaining <= 0)
            return nomad_fail(s->t, -ETIMEDOUT, "the command did not finish in time");
        f[0].events = (short)(POLLIN | (wslay_event_want_write(s->ws) ? POLLOUT : 0));
        if (!s->rest_n && poll(f, 2, (int)(remaining < 60000 ? remaining : 60000)) < 0 &&
            errno != EINTR)
            return -errno;
        if (f[1].revents)
            session_read_input(s);
        if ((f[0].revents & ~POLLOUT) || s->rest_n)
            if (wslay_event_recv(s->ws))
                s->eof = true;
        if (wslay_event_want_write(s->ws) && wslay_event_send(s->ws))
            s->eof = true;
    }
    if (!s->done)
        return nomad_fail(s->t, -EIO,
                          "the connection to the pod was lost, so the result of the "
                          "command is unknown");
    return s->r;
}

static int exec_run_session(struct session *s)
{
    static const struct wslay_event_callbacks calls = { .recv_callback = on_recv,
                                                        .send_callback = exec_on_send,
                                                        .genmask_callback = on_mask,
                                                        .on_msg_recv_callback =
                                                            on_message };
    int r;

    if (wslay_event_context_client_init(&s->ws, &calls, s))
        abort();
    r = exec_forward_input(s);
    wslay_event_queue_close(s->ws, WSLAY_CODE_NORMAL_CLOSURE, NULL, 0);
    wslay_event_send(s->ws);
    wslay_event_context_free(s->ws);
    return r;
}

static char *exec_path_format(const struct pod *p, const struct nomad_exec_io *io)
{
    size_t n;
    char *path,
        *base = text_url_format("/api/v1/namespaces/%s/pods/%s/"
                                "exec?container=%s&stdin=%d&stdout=1&stderr=%d&tty=%d",
                                p->namespace, p->name, p->container, io->read != NULL,
                                !io->tty, io->tty);
    FILE *f = open_memstream(&path, &n);

    if (!f)
        abort();
    fputs(base, f);
    free(base);
    for (uint32_t i = 0; i < io->command.n; i++) {
        char *word = text_url(io->command.v[i]);

        fprintf(f, "&command=%s", word);
        free(word);
    }
    fclose(f);
    return path;
}

int kube_exec(struct nomad_task *t, struct nomad_exec_io *io)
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
                                     .headers = { 4, k, v } };
    struct nomad_http_response rs = { 0 };
    struct session s = { .t = t, .io = io };
    struct pod *p = t->user_data;
    struct answer why = { 0 };
    char *path;
    int r;

    if (!key || !p || pod_get_known_status(p).life != POD_RUNS) {
        free(key);
        return nomad_fail(t, -ESRCH, "the pod is not running");
    }
    path = exec_path_format(p, io);
    r = kube_request_raw(t, t->instance, &rq, &rs, "%-s", path);
    if (r == 0 && rs.status != 101) {
        why.status = (long)rs.status;
        kube_read_error(&why, rs.body, rs.body_n);
        r = nomad_fail(t, -EIO, "the cluster did not run the command: %s", why.message);
    }
    if (r == 0) {
        s.fd = rs.fd;
        s.rest = rs.body;
        s.rest_n = rs.body_n;
        s.can_close =
            !strncmp(text_map_get(&rs.headers, "sec-websocket-protocol"), "v5", 2);
        r = exec_run_session(&s);
    }
    if (rs.fd >= 0)
        close(rs.fd);
    t->host->http_free(&rs);
    free(path);
    free(key);
    return r;
}

/* ---- signals ----------------------------------------------------------------------- */
static void output_discard(void *ref, int stream, const void *p, size_t n)
{
    (void)ref;
    (void)stream;
    (void)p;
    (void)n;
}

int kube_run(struct nomad_task *t, const nomad_strings *command, int64_t timeout_ns,
             int64_t *ret_code)
{
    struct nomad_exit e = { .size = sizeof e };
    struct nomad_exec_io io = { .size = sizeof io,
                                .command = *command,
                                .timeout_ns = timeout_ns,
                                .exit = &e,
                                .write = output_discard,
                                .event_fd = -1 };
    int r = kube_exec(t, &io);

    *ret_code = e.code;
    return r;
}

/* Signals the container by running kill or a shell in it, because Kubernetes has no
 * request for signals. */
int kube_signal(struct nomad_task *t, const char *signal)
{
    const char *name = strncmp(signal, "SIG", 3) ? signal : signal + 3;
    char line[64];
    const char *program[] = { "kill", "-s", name, "1" },
               *shell[] = { "/bin/sh", "-c", line };
    const nomad_strings ways[] = { { 4, program }, { 3, shell } };
    int64_t code;
    int r = 0;

    if (strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+-") != strlen(name) ||
        strlen(name) > 20)
        return nomad_fail(t, -EINVAL, "'%s' is not a signal", signal);
    snprintf(line, sizeof line, "kill -s %s 1", name);
    for (size_t i = 0; i < 2; i++) {
        r = kube_run(t, &ways[i], 30 * SECOND, &code);
        if (r == -ESRCH || (r == 0 && code == 0))
            return r;
    }
    return nomad_fail(t, -ENOTSUP,
                      "the pod cannot receive signals: its image contains neither a "
                      "working kill program nor a shell");
}
