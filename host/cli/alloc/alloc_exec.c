/* SPDX-License-Identifier: Apache-2.0 */
/* Commands alloc exec and job action: run a command in a task, with its streams over a
 * WebSocket.
 *
 *   stdin -> {"stdin":{"data":"<base64>"}}, at its end {"stdin":{"close":true}}
 *   {"stdout":{"data":..}} -> stdout, {"stderr":..} -> stderr
 *   {"exited":true,"result":{"exit_code":n}} -> exit code
 *   SIGWINCH -> {"tty_size":{"height":r,"width":c}}
 *
 * A terminal is in raw mode, and is restored on every exit. "~." at the start of a line
 * ends the session. */
#include "cli/cli_internal.h"

#include <curl/curl.h>
#include <poll.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>
#include <wslay/wslay.h>

#define LOCAL_ERROR 1

struct session {
    struct cli *c;
    curl_socket_t fd;
    wslay_event_context_ptr ws;
    bool tty, input, closed, exited;
    int code;
    const char *escape;
    int escape_at; /* 1: after a line end, 2: after the escape character, 0: otherwise */
    char close_reason[256];
};

static struct termios saved;
static volatile sig_atomic_t raw, resized;

static void terminal_restore(void)
{
    if (raw)
        tcsetattr(0, TCSANOW, &saved);
    raw = 0;
}

static void terminal_on_resize(int sig)
{
    (void)sig;
    resized = 1;
}

static void terminal_set_raw(void)
{
    struct termios t;
    struct sigaction sa = { .sa_handler = terminal_on_resize };

    if (tcgetattr(0, &saved) < 0)
        return;
    t = saved;
    cfmakeraw(&t);
    tcsetattr(0, TCSANOW, &t);
    raw = 1;
    resized = 1;
    atexit(terminal_restore);
    sigaction(SIGWINCH, &sa, NULL);
}

/* ---- WebSocket -------------------------------------------------------------------- */
static ssize_t ws_recv(wslay_event_context_ptr ctx, uint8_t *buf, size_t n, int flags,
                       void *arg)
{
    struct session *s = arg;
    size_t got = 0;
    CURLcode r = curl_easy_recv(s->c->curl, buf, n, &got);

    (void)flags;
    if (r == CURLE_OK && got)
        return (ssize_t)got;
    wslay_event_set_error(ctx, r == CURLE_AGAIN ? WSLAY_ERR_WOULDBLOCK
                                                : WSLAY_ERR_CALLBACK_FAILURE);
    return -1;
}

static ssize_t ws_send(wslay_event_context_ptr ctx, const uint8_t *p, size_t n, int flags,
                       void *arg)
{
    struct session *s = arg;
    size_t sent = 0;
    CURLcode r = curl_easy_send(s->c->curl, p, n, &sent);

    (void)flags;
    if (r == CURLE_OK)
        return (ssize_t)sent;
    wslay_event_set_error(ctx, r == CURLE_AGAIN ? WSLAY_ERR_WOULDBLOCK
                                                : WSLAY_ERR_CALLBACK_FAILURE);
    return -1;
}

static int ws_mask(wslay_event_context_ptr ctx, uint8_t *p, size_t n, void *arg)
{
    FILE *f = fopen("/dev/urandom", "rbe");
    size_t k = f ? fread(p, 1, n, f) : 0;

    (void)ctx;
    (void)arg;
    if (f)
        fclose(f);
    return k == n ? 0 : -1;
}

static void send_text(struct session *s, const char *text, size_t n)
{
    struct wslay_event_msg m = { WSLAY_TEXT_FRAME, (const uint8_t *)text, n };

    wslay_event_queue_msg(s->ws, &m);
}

static void write_all(int fd, const uint8_t *p, size_t n)
{
    while (n) {
        ssize_t k = write(fd, p, n);

        if (k < 0 && errno != EINTR)
            return;
        if (k > 0) {
            p += k;
            n -= (size_t)k;
        }
    }
}

static void frame_write_output(const json_t *o, const char *key, int fd)
{
    const char *data = json_text(json_member(o, key), "data");
    struct nm_buf b = { 0 };

    if (*data && nm_unbase64(&b, data, strlen(data), false) == 0)
        write_all(fd, b.p, b.n);
    nm_buf_done(&b);
}

static void on_message(wslay_event_context_ptr ctx,
                       const struct wslay_event_on_msg_recv_arg *m, void *arg)
{
    struct session *s = arg;
    json_t *o;

    (void)ctx;
    if (m->opcode == WSLAY_CONNECTION_CLOSE) {
        s->closed = true;
        if (m->msg_length > 2)
            snprintf(s->close_reason, sizeof s->close_reason, "%.*s",
                     (int)m->msg_length - 2, (const char *)m->msg + 2);
        return;
    }
    o = json_loadb((const char *)m->msg, m->msg_length, 0, NULL);
    frame_write_output(o, "stdout", 1);
    frame_write_output(o, "stderr", 2);
    if (json_bool(o, "exited")) {
        s->exited = true;
        s->code = (int)json_int(json_member(o, "result"), "exit_code");
    }
    json_decref(o);
}

/* ---- input ------------------------------------------------------------------------- */
/* Detects "~." at the start of a line, which ends the session. */
static bool input_is_escape(struct session *s, char ch)
{
    if (!s->tty || !*s->escape || !strcmp(s->escape, "none"))
        return false;
    if (s->escape_at == 2 && ch == '.')
        return true;
    if (s->escape_at == 1 && ch == s->escape[0])
        s->escape_at = 2;
    else
        s->escape_at = ch == '\r' || ch == '\n';
    return false;
}

static void end_input(struct session *s)
{
    static const char end[] = "{\"stdin\":{\"close\":true}}";

    s->input = false;
    send_text(s, end, sizeof end - 1);
}

static void read_input(struct session *s)
{
    char buf[16384];
    ssize_t n = read(0, buf, sizeof buf);
    struct nm_buf b = { 0 };

    if (n < 0 && errno == EINTR)
        return;
    if (n <= 0) {
        end_input(s);
        return;
    }
    for (ssize_t i = 0; i < n; i++) {
        if (input_is_escape(s, buf[i])) {
            s->closed = s->exited = true;
            s->code = LOCAL_ERROR;
            return;
        }
    }
    nm_buf_puts(&b, "{\"stdin\":{\"data\":\"");
    nm_base64(&b, buf, (size_t)n, false);
    nm_buf_puts(&b, "\"}}");
    send_text(s, (const char *)b.p, b.n);
    nm_buf_done(&b);
}

static void send_size(struct session *s)
{
    struct winsize w;
    char text[96];

    resized = 0;
    if (ioctl(1, TIOCGWINSZ, &w) < 0 && ioctl(0, TIOCGWINSZ, &w) < 0)
        return;
    send_text(s, text,
              (size_t)snprintf(text, sizeof text,
                               "{\"tty_size\":{\"height\":%d,\"width\":%d}}", w.ws_row,
                               w.ws_col));
}

static void session_forward_input(struct session *s)
{
    while (!s->exited && !s->closed) {
        struct pollfd f[2] = { { s->fd, POLLIN, 0 }, { 0, POLLIN, 0 } };

        if (s->tty && resized)
            send_size(s);
        if (wslay_event_want_write(s->ws))
            f[0].events |= POLLOUT;
        if (poll(f, s->input ? 2 : 1, 1000) < 0 && errno != EINTR)
            break;
        if (s->input && f[1].revents)
            read_input(s);
        if (wslay_event_recv(s->ws) < 0) {
            s->closed = true;
        } else if (wslay_event_send(s->ws) < 0) {
            /* sending failed: read once more, because the peer may have sent the reason
             */
            wslay_event_recv(s->ws);
            s->closed = true;
        }
    }
}

/* ---- the connection ---------------------------------------------------------------- */
static char *exec_path_format(struct cli *c, const char *alloc, const char *task,
                              bool tty, json_t *command)
{
    _cleanup_free_ char *list = json_dumps(command, JSON_COMPACT);
    char *path = nm_arena_printf(
        c->arena,
        "/v1/client/allocation/%s/exec?command=%s&task=%s&tty=%s&ws_handshake=true",
        alloc, cli_esc(c, list), cli_esc(c, task), tty ? "true" : "false");

    if (c->ns && *c->ns)
        path = nm_arena_printf(c->arena, "%s&namespace=%s", path, cli_esc(c, c->ns));
    if (c->region && *c->region)
        path = nm_arena_printf(c->arena, "%s&region=%s", path, cli_esc(c, c->region));
    return path;
}

/* Sends the upgrade request and reads the headers of the response. Returns the status, or
 * -1. */
static int websocket_connect(struct session *s, const char *path, struct nm_buf *in)
{
    const char *host = strstr(s->c->address, "://");
    struct nm_buf b = { 0 };
    size_t sent = 0, got;
    int status = -1;

    nm_buf_printf(
        &b,
        "GET %s HTTP/1.1\r\nHost: %s\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
        "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: "
        "bm9tYWQgYWxsb2MgZXhlYw==\r\n\r\n",
        path, host ? host + 3 : "nomad");
    while (sent < b.n) {
        CURLcode r = curl_easy_send(s->c->curl, b.p + sent, b.n - sent, &got);

        if (r == CURLE_AGAIN)
            poll(&(struct pollfd){ s->fd, POLLOUT, 0 }, 1, 1000);
        else if (r != CURLE_OK)
            break;
        else
            sent += got;
    }
    nm_buf_done(&b);
    for (;;) {
        /* byte by byte, because the data after the headers belongs to wslay */
        uint8_t byte;
        CURLcode r = curl_easy_recv(s->c->curl, &byte, 1, &got);

        if (r == CURLE_AGAIN) {
            if (poll(&(struct pollfd){ s->fd, POLLIN, 0 }, 1, 30000) <= 0)
                break;
            continue;
        }
        if (r != CURLE_OK || !got || in->n > NM_HTTP_HEADERS_MAX)
            break;
        nm_buf_putc(in, byte);
        if (in->n >= 4 && !memcmp(in->p + in->n - 4, "\r\n\r\n", 4)) {
            sscanf(nm_buf_cstr(in), "HTTP/1.%*d %d", &status);
            break;
        }
    }
    return status;
}

static void send_token(struct session *s)
{
    json_t *o = json_pack("{s:i,s:s}", "version", 1, "auth_token", nm_s(s->c->token));
    _cleanup_free_ char *text = json_dumps(o, JSON_COMPACT);

    send_text(s, text, strlen(text));
    json_decref(o);
}

static int session_run(struct session *s, const char *path)
{
    static const struct wslay_event_callbacks callbacks = { ws_recv,   ws_send, ws_mask,
                                                            NULL,      NULL,    NULL,
                                                            on_message };
    struct nm_buf head = { 0 };
    int status;

    if (cli_connect(s->c) < 0)
        return cli_fail("failed to exec into task: %s", s->c->err.what);
    curl_easy_getinfo(s->c->curl, CURLINFO_ACTIVESOCKET, &s->fd);
    status = websocket_connect(s, path, &head);
    nm_buf_done(&head);
    if (status != 101)
        return cli_fail(
            "failed to exec into task: the agent did not open a websocket (status %d)",
            status);
    wslay_event_context_client_init(&s->ws, &callbacks, s);
    send_token(s);
    if (s->tty)
        terminal_set_raw();
    else if (!s->input)
        end_input(s); /* send end of input, because otherwise the node waits for input */
    session_forward_input(s);
    terminal_restore();
    wslay_event_context_free(s->ws);
    if (!s->exited)
        return cli_fail("failed to exec into task: %s",
                        *s->close_reason ? s->close_reason : "the connection was closed");
    return s->code;
}

int cli_alloc_exec(struct cli *c)
{
    struct session s = { .c = c, .escape = nm_s(cli_value(c, "e")), .escape_at = 1 };
    const char *task = NULL, *path;
    json_t *alloc = NULL, *command = json_array();
    int r = cli_select_alloc(c, &alloc);

    if (r) {
        json_decref(command);
        return r;
    }
    for (int i = 1; i < c->args_n; i++)
        json_array_append_new(command, json_string(c->args[i]));
    s.input = cli_flag(c, "i");
    s.tty = cli_given(c, "t") ? cli_flag(c, "t") : isatty(0) && isatty(1);
    if (!json_array_size(command))
        r = cli_usage_error(c, "A command is required");
    else if (s.tty && !s.input)
        r = cli_fail("-i must be enabled if running with tty");
    else if (!(task = cli_select_task(c, alloc, NULL)))
        r = LOCAL_ERROR;
    else
        r = cli_check_task(c, alloc, "", task);
    if (r == 0) {
        path = exec_path_format(c, json_text(alloc, "ID"), task, s.tty, command);
        r = session_run(&s, path);
    }
    json_decref(command);
    json_decref(alloc);
    return r;
}

/* ---- job action: a command that the job file defines ------------------------------ */
static const char *action_path(struct cli *c, const char *job, const char *alloc,
                               const char *group, bool tty)
{
    struct nm_buf b = { 0 };
    const char *path;

    nm_buf_printf(&b, "/v1/job/%s/action?action=%s", cli_esc(c, job),
                  cli_esc(c, c->args[0]));
    nm_buf_printf(&b, "&allocID=%s&task=%s", alloc,
                  cli_esc(c, nm_s(cli_value(c, "task"))));
    nm_buf_printf(&b, "&group=%s&tty=%s", cli_esc(c, group), tty ? "true" : "false");
    nm_buf_puts(&b, "&ws_handshake=true");
    if (c->ns && *c->ns)
        nm_buf_printf(&b, "&namespace=%s", cli_esc(c, c->ns));
    if (c->region && *c->region)
        nm_buf_printf(&b, "&region=%s", cli_esc(c, c->region));
    path = nm_arena_str(c->arena, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return path;
}

int cli_job_action(struct cli *c)
{
    struct session s = { .c = c, .escape = nm_s(cli_value(c, "e")), .escape_at = 1 };
    const char *job = nm_s(cli_value(c, "job")), *group = nm_s(cli_value(c, "group"));
    const char *alloc = nm_s(cli_value(c, "alloc")), *task = nm_s(cli_value(c, "task"));
    const char *t = cli_value(c, "t"), *ns;
    json_t *a = NULL;
    int r;

    if (!*job)
        return cli_usage_error(c, "A job ID is required");
    if (!*alloc && !*group)
        return cli_usage_error(c,
                               "A group name is required if no allocation is provided");
    if (!*task)
        return cli_usage_error(c, "A task name is required");
    r = cli_find_job(c, job, &job, &ns);
    if (r)
        return r;
    c->ns = ns;
    if (!*alloc && cli_find_alloc_of_job(c, job, group, &alloc))
        return LOCAL_ERROR;
    if (cli_find_alloc(c, alloc, &a))
        return LOCAL_ERROR;
    r = cli_check_task(c, a, "", task);
    alloc = nm_arena_str(c->arena, json_text(a, "ID"));
    json_decref(a);
    if (r)
        return r;
    s.input = cli_flag(c, "i");
    s.tty = t && *t ? !strcmp(t, "true") : isatty(0) && isatty(1);
    if (s.tty && !s.input)
        return cli_fail("-i must be enabled if running with tty");
    return session_run(&s, action_path(c, job, alloc, group, s.tty));
}
