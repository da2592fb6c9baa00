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
#define UNPOLLED_MAX (64u << 10) /* Endless output must not delay the input. */
#define UNSENT_MAX (256u << 10)  /* bytes of input above which stdin is not read */

struct alloc_exec_session {
    struct cli *cli;
    curl_socket_t fd;
    wslay_event_context_ptr ws;
    bool tty, input, closed, exited;
    size_t unpolled_bytes; /* received since the last check for input */
    int code;
    int write_errno; /* of the local output; 0: no error */
    const char *escape;
    int escape_at; /* 1: after a line end, 2: after the escape character, 0: otherwise */
    char close_reason[256];
    char first_output[256]; /* An engine reports a failed start as output. */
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
    struct termios termios;
    struct sigaction sa = { .sa_handler = terminal_on_resize };

    if (tcgetattr(0, &saved) < 0)
        return;
    termios = saved;
    cfmakeraw(&termios);
    tcsetattr(0, TCSANOW, &termios);
    raw = 1;
    resized = 1;
    atexit(terminal_restore);
    sigaction(SIGWINCH, &sa, NULL);
}

/* ---- WebSocket -------------------------------------------------------------------- */
static ssize_t ws_recv(wslay_event_context_ptr ctx, uint8_t *buf, size_t size, int flags,
                       void *arg)
{
    struct alloc_exec_session *session = arg;
    size_t got = 0;
    CURLcode r = CURLE_AGAIN;

    (void)flags;
    if (session->unpolled_bytes < UNPOLLED_MAX || session->closed)
        r = curl_easy_recv(session->cli->curl, buf, size, &got);
    session->unpolled_bytes += got;
    if (r == CURLE_OK && got)
        return (ssize_t)got;
    wslay_event_set_error(ctx, r == CURLE_AGAIN ? WSLAY_ERR_WOULDBLOCK
                                                : WSLAY_ERR_CALLBACK_FAILURE);
    return -1;
}

static ssize_t ws_send(wslay_event_context_ptr ctx, const uint8_t *data, size_t size,
                       int flags, void *arg)
{
    struct alloc_exec_session *session = arg;
    size_t sent = 0;
    CURLcode r = curl_easy_send(session->cli->curl, data, size, &sent);

    (void)flags;
    if (r == CURLE_OK)
        return (ssize_t)sent;
    wslay_event_set_error(ctx, r == CURLE_AGAIN ? WSLAY_ERR_WOULDBLOCK
                                                : WSLAY_ERR_CALLBACK_FAILURE);
    return -1;
}

static int ws_mask(wslay_event_context_ptr ctx, uint8_t *data, size_t size, void *arg)
{
    FILE *file = fopen("/dev/urandom", "rbe");
    size_t k = file ? fread(data, 1, size, file) : 0;

    (void)ctx;
    (void)arg;
    if (file)
        fclose(file);
    return k == size ? 0 : -1;
}

static void send_text(struct alloc_exec_session *session, const char *text, size_t length)
{
    struct wslay_event_msg msg = { WSLAY_TEXT_FRAME, (const uint8_t *)text, length };

    wslay_event_queue_msg(session->ws, &msg);
}

/* Writes output. If that fails, the session ends with an error. */
static void session_write(struct alloc_exec_session *session, int fd, const uint8_t *data,
                          size_t size)
{
    if (size && !*session->first_output)
        memcpy(session->first_output, data,
               NM_MIN(size, sizeof session->first_output - 1));
    while (size && !session->write_errno) {
        ssize_t k = write(fd, data, size);

        if (k < 0 && errno == EAGAIN)
            poll(&(struct pollfd){ fd, POLLOUT, 0 }, 1, -1);
        else if (k < 0 && errno != EINTR)
            session->write_errno = errno;
        if (k > 0) {
            data += k;
            size -= (size_t)k;
        }
    }
}

static void frame_write_output(struct alloc_exec_session *session, const json_t *object,
                               const char *key, int fd)
{
    const char *data = json_text(json_member(object, key), "data");
    struct nm_buf buffer = { 0 };

    if (*data && nm_unbase64(&buffer, data, strlen(data), false) == 0)
        session_write(session, fd, buffer.p, buffer.n);
    nm_buf_done(&buffer);
}

/* Writes a frame that contains only data of stdout, without the slow parser of JSON.
 * Returns false for any other frame. */
static bool frame_write_plain(struct alloc_exec_session *session, const char *text,
                              size_t length)
{
    static const char head[] = "{\"stdout\":{\"data\":\"", tail[] = "\"}}";
    const size_t head_length = sizeof head - 1, tail_length = sizeof tail - 1;
    _cleanup_(nm_buf_done) struct nm_buf data = { 0 };

    if (length < head_length + tail_length || memcmp(text, head, head_length) ||
        memcmp(text + length - tail_length, tail, tail_length))
        return false;
    length -= head_length + tail_length;
    if (nm_unbase64(&data, text + head_length, length, false) < 0)
        return false;
    session_write(session, 1, data.p, data.n);
    return true;
}

static void on_message(wslay_event_context_ptr ctx,
                       const struct wslay_event_on_msg_recv_arg *recv_arg, void *arg)
{
    struct alloc_exec_session *session = arg;
    json_t *object;

    (void)ctx;
    if (recv_arg->opcode == WSLAY_CONNECTION_CLOSE) {
        session->closed = true;
        if (recv_arg->msg_length > 2)
            snprintf(session->close_reason, sizeof session->close_reason, "%.*s",
                     (int)recv_arg->msg_length - 2, (const char *)recv_arg->msg + 2);
        return;
    }
    if (wslay_is_ctrl_frame(recv_arg->opcode) ||
        frame_write_plain(session, (const char *)recv_arg->msg, recv_arg->msg_length))
        return;
    object = json_loadb((const char *)recv_arg->msg, recv_arg->msg_length, 0, NULL);
    frame_write_output(session, object, "stdout", 1);
    frame_write_output(session, object, "stderr", 2);
    if (json_bool(object, "exited")) {
        session->exited = true;
        session->code = (int)json_int(json_member(object, "result"), "exit_code");
    }
    json_decref(object);
}

/* ---- input ------------------------------------------------------------------------- */
/* Detects "~." at the start of a line, which ends the session. */
static bool input_is_escape(struct alloc_exec_session *session, char ch)
{
    if (!session->tty || !*session->escape || !strcmp(session->escape, "none"))
        return false;
    if (session->escape_at == 2 && ch == '.')
        return true;
    if (session->escape_at == 1 && ch == session->escape[0])
        session->escape_at = 2;
    else
        session->escape_at = ch == '\r' || ch == '\n';
    return false;
}

static void end_input(struct alloc_exec_session *session)
{
    static const char end[] = "{\"stdin\":{\"close\":true}}";

    session->input = false;
    send_text(session, end, sizeof end - 1);
}

static void read_input(struct alloc_exec_session *session)
{
    char buf[16384];
    ssize_t n = read(0, buf, sizeof buf);
    struct nm_buf buffer = { 0 };

    if (n < 0 && errno == EINTR)
        return;
    if (n <= 0) {
        end_input(session);
        return;
    }
    for (ssize_t i = 0; i < n; i++) {
        if (input_is_escape(session, buf[i])) {
            session->closed = session->exited = true;
            session->code = LOCAL_ERROR;
            return;
        }
    }
    nm_buf_puts(&buffer, "{\"stdin\":{\"data\":\"");
    nm_base64(&buffer, buf, (size_t)n, false);
    nm_buf_puts(&buffer, "\"}}");
    send_text(session, (const char *)buffer.p, buffer.n);
    nm_buf_done(&buffer);
}

static void send_size(struct alloc_exec_session *session)
{
    struct winsize winsize;
    char text[96];

    resized = 0;
    if (ioctl(1, TIOCGWINSZ, &winsize) < 0 && ioctl(0, TIOCGWINSZ, &winsize) < 0)
        return;
    send_text(session, text,
              (size_t)snprintf(text, sizeof text,
                               "{\"tty_size\":{\"height\":%d,\"width\":%d}}",
                               winsize.ws_row, winsize.ws_col));
}

static void session_forward_input(struct alloc_exec_session *session)
{
    while (!session->exited && !session->closed && !session->write_errno) {
        struct pollfd f[2] = { { session->fd, POLLIN, 0 }, { 0, POLLIN, 0 } };
        /* poll() does not see the bytes that TLS has buffered. */
        int timeout_ms = session->unpolled_bytes < UNPOLLED_MAX ? 1000 : 0;

        session->unpolled_bytes = 0;
        if (session->tty && resized)
            send_size(session);
        if (wslay_event_want_write(session->ws))
            f[0].events |= POLLOUT;
        if (wslay_event_get_queued_msg_length(session->ws) >= UNSENT_MAX)
            f[1].fd = -1;
        if (poll(f, session->input ? 2 : 1, timeout_ms) < 0 && errno != EINTR)
            break;
        if (session->input && f[1].revents)
            read_input(session);
        if (wslay_event_recv(session->ws) < 0) {
            session->closed = true;
        } else if (wslay_event_send(session->ws) < 0) {
            /* sending failed: read once more, because the peer may have sent the reason
             */
            session->closed = true;
            wslay_event_recv(session->ws);
        }
    }
}

/* ---- the connection ---------------------------------------------------------------- */
static char *exec_path_format(struct cli *cli, const char *alloc, const char *task,
                              bool tty, json_t *command)
{
    _cleanup_free_ char *list = json_dumps(command, JSON_COMPACT);
    char *path = nm_arena_printf(
        cli->arena,
        "/v1/client/allocation/%s/exec?command=%s&task=%s&tty=%s&ws_handshake=true",
        alloc, cli_esc(cli, list), cli_esc(cli, task), tty ? "true" : "false");

    if (cli->ns && *cli->ns)
        path =
            nm_arena_printf(cli->arena, "%s&namespace=%s", path, cli_esc(cli, cli->ns));
    if (cli->region && *cli->region)
        path =
            nm_arena_printf(cli->arena, "%s&region=%s", path, cli_esc(cli, cli->region));
    return path;
}

/* Sends the upgrade request and reads the headers of the response. Returns the status, or
 * -1. */
static int websocket_connect(struct alloc_exec_session *session, const char *path,
                             struct nm_buf *in)
{
    const char *host = strstr(session->cli->address, "://");
    struct nm_buf buffer = { 0 };
    size_t sent = 0, got;
    int status = -1;

    nm_buf_printf(
        &buffer,
        "GET %s HTTP/1.1\r\nHost: %s\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
        "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: "
        "bm9tYWQgYWxsb2MgZXhlYw==\r\n\r\n",
        path, host ? host + 3 : "nomad");
    while (sent < buffer.n) {
        CURLcode r =
            curl_easy_send(session->cli->curl, buffer.p + sent, buffer.n - sent, &got);

        if (r == CURLE_AGAIN)
            poll(&(struct pollfd){ session->fd, POLLOUT, 0 }, 1, 1000);
        else if (r != CURLE_OK)
            break;
        else
            sent += got;
    }
    nm_buf_done(&buffer);
    for (;;) {
        /* byte by byte, because the data after the headers belongs to wslay */
        uint8_t byte;
        CURLcode r = curl_easy_recv(session->cli->curl, &byte, 1, &got);

        if (r == CURLE_AGAIN) {
            if (poll(&(struct pollfd){ session->fd, POLLIN, 0 }, 1, 30000) <= 0)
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

static void send_token(struct alloc_exec_session *session)
{
    json_t *object =
        json_pack("{s:i,s:s}", "version", 1, "auth_token", nm_s(session->cli->token));
    _cleanup_free_ char *text = json_dumps(object, JSON_COMPACT);

    send_text(session, text, strlen(text));
    json_decref(object);
}

static int session_run(struct alloc_exec_session *session, const char *path)
{
    static const struct wslay_event_callbacks callbacks = { ws_recv,   ws_send, ws_mask,
                                                            NULL,      NULL,    NULL,
                                                            on_message };
    struct nm_buf head = { 0 };
    int status;

    if (cli_connect(session->cli) < 0)
        return cli_fail("failed to exec into task: %s", session->cli->err.what);
    curl_easy_getinfo(session->cli->curl, CURLINFO_ACTIVESOCKET, &session->fd);
    status = websocket_connect(session, path, &head);
    nm_buf_done(&head);
    if (status != 101)
        return cli_fail(
            "failed to exec into task: the agent did not open a websocket (status %d)",
            status);
    wslay_event_context_client_init(&session->ws, &callbacks, session);
    send_token(session);
    if (session->tty)
        terminal_set_raw();
    else if (!session->input)
        end_input(
            session); /* send end of input, because otherwise the node waits for input */
    session_forward_input(session);
    terminal_restore();
    wslay_event_context_free(session->ws);
    if (session->write_errno == EPIPE)
        return LOCAL_ERROR;
    if (session->write_errno)
        return cli_fail("cannot write the output: %s",
                        nm_code_text(-session->write_errno));
    if (!session->exited)
        return cli_fail("failed to exec into task: %s",
                        *session->close_reason ? session->close_reason
                                               : "the connection was closed");
    return session->code;
}

static void session_hint_no_program(const struct alloc_exec_session *session,
                                    const char *program)
{
    static const char missing[] = "executable file";
    bool is_missing = nm_find_text(session->close_reason, missing) ||
                      (strstr(session->first_output, "OCI runtime") &&
                       nm_find_text(session->first_output, missing));

    if (is_missing && cli_hints_enabled())
        fprintf(stderr,
                "\n==> The task has no program \"%s\". Name a program that the task "
                "contains. Most images have the shell /bin/sh.\n",
                program);
}

int cli_alloc_exec(struct cli *cli)
{
    struct alloc_exec_session session = { .cli = cli,
                                          .escape = nm_s(cli_value(cli, "e")),
                                          .escape_at = 1 };
    const char *task = NULL, *path;
    json_t *alloc = NULL, *command = json_array();
    int r = cli_select_alloc(cli, &alloc);

    if (r) {
        json_decref(command);
        return r;
    }
    for (int i = 1; i < cli->args_n; i++)
        json_array_append_new(command, json_string(cli->args[i]));
    session.input = cli_flag(cli, "i");
    session.tty = cli_given(cli, "t") ? cli_flag(cli, "t") : isatty(0) && isatty(1);
    if (!json_array_size(command))
        r = cli_usage_error(cli, "A command is required");
    else if (session.tty && !session.input)
        r = cli_fail("-i must be enabled if running with tty");
    else if (!(task = cli_select_task(cli, alloc, NULL)))
        r = LOCAL_ERROR;
    else
        r = cli_check_task(cli, alloc, "", task);
    if (r == 0) {
        path = exec_path_format(cli, json_text(alloc, "ID"), task, session.tty, command);
        r = session_run(&session, path);
        if (r)
            session_hint_no_program(&session, cli->args[1]);
    }
    json_decref(command);
    json_decref(alloc);
    return r;
}

/* ---- job action: a command that the job file defines ------------------------------ */
static const char *action_path(struct cli *cli, const char *job, const char *alloc,
                               const char *group, bool tty)
{
    struct nm_buf buffer = { 0 };
    const char *path;

    nm_buf_printf(&buffer, "/v1/job/%s/action?action=%s", cli_esc(cli, job),
                  cli_esc(cli, cli->args[0]));
    nm_buf_printf(&buffer, "&allocID=%s&task=%s", alloc,
                  cli_esc(cli, nm_s(cli_value(cli, "task"))));
    nm_buf_printf(&buffer, "&group=%s&tty=%s", cli_esc(cli, group),
                  tty ? "true" : "false");
    nm_buf_puts(&buffer, "&ws_handshake=true");
    if (cli->ns && *cli->ns)
        nm_buf_printf(&buffer, "&namespace=%s", cli_esc(cli, cli->ns));
    if (cli->region && *cli->region)
        nm_buf_printf(&buffer, "&region=%s", cli_esc(cli, cli->region));
    path = nm_arena_str(cli->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return path;
}

int cli_job_action(struct cli *cli)
{
    struct alloc_exec_session session = { .cli = cli,
                                          .escape = nm_s(cli_value(cli, "e")),
                                          .escape_at = 1 };
    const char *job = nm_s(cli_value(cli, "job")), *group = nm_s(cli_value(cli, "group"));
    const char *alloc = nm_s(cli_value(cli, "alloc")),
               *task = nm_s(cli_value(cli, "task"));
    const char *ns;
    json_t *a = NULL;
    int r;

    if (!*job)
        return cli_usage_error(cli, "A job ID is required");
    if (!*alloc && !*group)
        return cli_usage_error(cli,
                               "A group name is required if no allocation is provided");
    if (!*task)
        return cli_usage_error(cli, "A task name is required");
    if (cli->args_n > 1 && cli_hints_enabled())
        cli_warn("==> An action takes no arguments, so it ignores \"%s\"", cli->args[1]);
    r = cli_find_job(cli, job, &job, &ns);
    if (r)
        return r;
    cli->ns = ns;
    if (!*alloc && cli_find_alloc_of_job(cli, job, group, &alloc))
        return LOCAL_ERROR;
    if (cli_find_alloc(cli, alloc, &a))
        return LOCAL_ERROR;
    r = cli_check_task(cli, a, "", task);
    alloc = nm_arena_str(cli->arena, json_text(a, "ID"));
    json_decref(a);
    if (r)
        return r;
    session.input = cli_flag(cli, "i");
    session.tty = cli_given(cli, "t") ? cli_flag(cli, "t") : isatty(0) && isatty(1);
    if (session.tty && !session.input)
        return cli_fail("-i must be enabled if running with tty");
    return session_run(&session, action_path(cli, job, alloc, group, session.tty));
}
