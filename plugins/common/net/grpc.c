/* SPDX-License-Identifier: Apache-2.0 */
/* Implements gRPC calls. Each call is a connection with one HTTP/2 stream. nghttp2
 * implements HTTP/2, this file adds gRPC: a POST with the method as its path, a prefix of
 * five bytes (compression flag, length) before each message, and the status in the
 * trailers.
 *
 * Everything runs on the calling thread, in the loop of call_run(): it sends, then waits
 * until the socket or the caller's descriptor is ready, the deadline passes, or the call
 * is canceled. */
#include "common/net/dial.h"
#include "common/net/grpc.h"
#include "common/text/text.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <nghttp2/nghttp2.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#define WINDOW (1 << 20) /* bytes that the server can send before they are read */
#define PREFIX 5         /* bytes before each message */
#define STALL_CHECK_MS 200 /* see grpc_exchange.is_stalled */

struct grpc_call_state {
    const struct grpc_call *call;
    struct grpc_status *st;
    struct grpc_exchange exchange;
    ProtobufCMessage **only; /* receives the only response, or NULL */
    nghttp2_session *h2;
    int fd;
    int32_t stream;
    int64_t deadline; /* monotonic; 0: none */
    int64_t stall_check_ns; /* monotonic time of the next check */
    /* the messages that are being sent */
    uint8_t *out;
    size_t out_n, out_at;
    bool out_end;
    /* may_send: exchange.next can be called; send_deferred: sending is paused until
     * exchange.fd is readable */
    bool may_send, send_deferred;
    const uint8_t *wire; /* buffer of nghttp2 that is being written to the socket */
    size_t wire_n;
    /* the message that is being received */
    uint8_t head[PREFIX], *body;
    size_t head_n, body_n, body_at;
    int http_status;
    char status_message[1024]; /* value of grpc-message */
    int code;                  /* value of grpc-status; -1: not received */
    bool status_is_set;        /* st has the result of the call */
};

/* ---- status ------------------------------------------------------------------------ */
static void text_truncate(char *text, size_t size)
{
    size_t n = strlen(text);

    if (n + 1 < size)
        return;
    /* do not cut inside a UTF-8 character */
    while (n && ((uint8_t)text[n - 1] & 0xc0) == 0x80)
        n--;
    text[n ? n - 1 : 0] = '\0';
}

/* Sets the result of the gRPC call, unless it is already set: later errors are
 * consequences of the first one. */
__attribute__((format(printf, 3, 4))) static void
call_set_status(struct grpc_call_state *state, int code, const char *fmt, ...)
{
    va_list ap;

    if (state->status_is_set)
        return;
    state->status_is_set = true;
    state->st->code = code;
    va_start(ap, fmt);
    vsnprintf(state->st->message, sizeof state->st->message, fmt, ap);
    va_end(ap);
    text_truncate(state->st->message, sizeof state->st->message);
}

int grpc_errno(const struct grpc_status *st)
{
    static const int as[] = {
        [GRPC_OK] = 0,
        [GRPC_CANCELLED] = ECANCELED,
        [GRPC_INVALID_ARGUMENT] = EINVAL,
        [GRPC_DEADLINE_EXCEEDED] = ETIMEDOUT,
        [GRPC_NOT_FOUND] = ENOENT,
        [GRPC_ALREADY_EXISTS] = EEXIST,
        [GRPC_PERMISSION_DENIED] = EPERM,
        [GRPC_RESOURCE_EXHAUSTED] = ENOSPC,
        [GRPC_FAILED_PRECONDITION] = EBUSY,
        [GRPC_ABORTED] = EAGAIN,
        [GRPC_OUT_OF_RANGE] = ERANGE,
        [GRPC_UNIMPLEMENTED] = ENOSYS,
        [GRPC_UNAVAILABLE] = EAGAIN,
        [GRPC_UNAUTHENTICATED] = EACCES,
    };

    if (st->code == GRPC_OK)
        return 0;
    if (st->code > 0 && (size_t)st->code < sizeof as / sizeof as[0] && as[st->code])
        return -as[st->code];
    return -EIO;
}

/* ---- cancel ------------------------------------------------------------------------ */
int grpc_cancel_init(struct grpc_cancel *cancel)
{
    cancel->fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return cancel->fd < 0 ? -errno : 0;
}

void grpc_cancel(struct grpc_cancel *cancel)
{
    uint64_t one = 1;

    while (write(cancel->fd, &one, sizeof one) < 0 && errno == EINTR)
        ;
}

void grpc_cancel_done(struct grpc_cancel *cancel)
{
    if (cancel->fd >= 0)
        close(cancel->fd);
    cancel->fd = -1;
}

/* ---- sending messages -------------------------------------------------------------- */
static void call_pack_message(struct grpc_call_state *state, const ProtobufCMessage *m,
                              bool end)
{
    size_t n = m ? protobuf_c_message_get_packed_size(m) : 0;
    uint8_t *head;

    if (state->out_at == state->out_n)
        state->out_n = state->out_at = 0;
    state->out_end = end;
    if (!m)
        return;
    state->out = realloc(state->out, state->out_n + PREFIX + n);
    if (!state->out)
        abort();
    head = state->out + state->out_n;
    head[0] = 0;
    for (int i = 0; i < 4; i++)
        head[1 + i] = (uint8_t)(n >> (24 - 8 * i));
    protobuf_c_message_pack(m, head + PREFIX);
    state->out_n += PREFIX + n;
}

static void call_queue_next_message(struct grpc_call_state *state)
{
    bool end = false;
    const void *message = state->exchange.next(state->exchange.ref, &end);

    state->may_send = false;
    if (state->exchange.cancelled && *state->exchange.cancelled)
        call_set_status(state, GRPC_CANCELLED, "%s: canceled", state->call->method);
    else
        call_pack_message(state, message, end);
}

static ssize_t call_on_send(nghttp2_session *h2, int32_t stream, uint8_t *data,
                            size_t size, uint32_t *flags, nghttp2_data_source *source,
                            void *ref)
{
    struct grpc_call_state *state = ref;
    size_t n;

    (void)h2, (void)stream, (void)source;
    if (state->out_at == state->out_n && !state->out_end) {
        if (state->may_send || state->exchange.fd < 0)
            call_queue_next_message(state);
        if (state->out_at == state->out_n && !state->out_end) {
            state->send_deferred = true;
            return NGHTTP2_ERR_DEFERRED;
        }
    }
    n = state->out_n - state->out_at < size ? state->out_n - state->out_at : size;
    if (n)
        memcpy(data, state->out + state->out_at, n);
    state->out_at += n;
    if (state->out_at == state->out_n && state->out_end)
        *flags |= NGHTTP2_DATA_FLAG_EOF;
    return (ssize_t)n;
}

/* ---- receiving messages ------------------------------------------------------------ */
static bool call_deliver_message(struct grpc_call_state *state)
{
    ProtobufCMessage *m =
        protobuf_c_message_unpack(state->call->reply, NULL, state->body_n, state->body);
    bool more;

    if (!m) {
        call_set_status(state, GRPC_INTERNAL,
                        "%s: the response is not a valid "
                        "%s",
                        state->call->method, state->call->reply->name);
        return false;
    }
    if (state->only && *state->only) {
        call_set_status(state, GRPC_INTERNAL,
                        "%s: the server sent more than one "
                        "response",
                        state->call->method);
        grpc_free(m);
        return false;
    }
    if (state->only) {
        *state->only = m;
        return true;
    }
    more = state->exchange.each(state->exchange.ref, m);
    grpc_free(m);
    if (!more)
        call_set_status(state, GRPC_OK, "%s", "");
    return more;
}

static bool call_begin_message(struct grpc_call_state *state)
{
    size_t max = state->call->max ? state->call->max : GRPC_MAX;

    state->body_n = 0;
    for (int i = 1; i < PREFIX; i++)
        state->body_n = state->body_n << 8 | state->head[i];
    state->body_at = 0;
    if (state->head[0])
        call_set_status(state, GRPC_INTERNAL,
                        "%s: the response is compressed, although the request does not "
                        "allow it",
                        state->call->method);
    else if (state->body_n > max)
        call_set_status(state, GRPC_RESOURCE_EXHAUSTED,
                        "%s: the response has %zu bytes; the limit is %zu "
                        "bytes",
                        state->call->method, state->body_n, max);
    else if (!(state->body = malloc(state->body_n + 1)))
        abort();
    return !state->status_is_set;
}

/* Processes received bytes, which can begin and end anywhere in a message. Returns false
 * if the call accepts no more data. */
static bool call_add_data(struct grpc_call_state *state, const uint8_t *data, size_t size)
{
    while (size) {
        size_t k = state->body ? state->body_n - state->body_at : PREFIX - state->head_n;
        uint8_t *to =
            state->body ? state->body + state->body_at : state->head + state->head_n;

        k = k < size ? k : size;
        memcpy(to, data, k);
        data += k;
        size -= k;
        *(state->body ? &state->body_at : &state->head_n) += k;
        if (!state->body && state->head_n == PREFIX && !call_begin_message(state))
            return false;
        if (state->body && state->body_at == state->body_n) {
            bool more = call_deliver_message(state);

            free(state->body);
            state->body = NULL;
            state->head_n = 0;
            if (!more)
                return false;
        }
    }
    return true;
}

static int call_on_data(nghttp2_session *h2, uint8_t flags, int32_t stream,
                        const uint8_t *data, size_t size, void *ref)
{
    struct grpc_call_state *state = ref;

    (void)h2, (void)flags, (void)stream;
    if (!state->status_is_set && state->http_status == 200)
        call_add_data(state, data, size);
    return 0;
}

static int hex_digit_value(int c)
{
    return c >= '0' && c <= '9'                 ? c - '0'
           : (c | 32) >= 'a' && (c | 32) <= 'f' ? (c | 32) - 'a' + 10
                                                : -1;
}

/* Decodes "%C3%A9". Invalid escapes are copied. */
static void percent_decode(const uint8_t *data, size_t n, char *out, size_t size)
{
    size_t at = 0;

    for (size_t i = 0; i < n && at + 1 < size; i++) {
        int c = data[i];

        if (c == '%' && i + 2 < n && hex_digit_value(data[i + 1]) >= 0 &&
            hex_digit_value(data[i + 2]) >= 0) {
            c = hex_digit_value(data[i + 1]) << 4 | hex_digit_value(data[i + 2]);
            i += 2;
        }
        if (c)
            out[at++] = (char)c;
    }
    out[at] = '\0';
}

/* ---- end of a call ----------------------------------------------------------------- */
/* Decodes base64 with or without padding. Returns 0 if it is invalid or does not fit. */
static size_t base64_decode(const uint8_t *data, size_t n, uint8_t *out, size_t size)
{
    char *text = strndup((const char *)data, n),
         *bytes = text ? text_unbase64(text, &n) : NULL;

    if (!bytes || n > size)
        n = 0;
    if (n)
        memcpy(out, bytes, n);
    free(bytes);
    free(text);
    return n;
}

static int call_on_header(nghttp2_session *h2, const nghttp2_frame *frame,
                          const uint8_t *name, size_t name_n, const uint8_t *value,
                          size_t value_n, uint8_t flags, void *ref)
{
    struct grpc_call_state *state = ref;
    char text[16];

    (void)h2, (void)frame, (void)name_n, (void)flags;
    snprintf(text, sizeof text, "%.*s", (int)value_n, value);
    if (!strcmp((const char *)name, ":status"))
        state->http_status = atoi(text);
    else if (!strcmp((const char *)name, "grpc-status"))
        state->code = *text >= '0' && *text <= '9' ? atoi(text) : GRPC_UNKNOWN;
    else if (!strcmp((const char *)name, "grpc-message"))
        percent_decode(value, value_n, state->status_message,
                       sizeof state->status_message);
    else if (!strcmp((const char *)name, "grpc-status-details-bin"))
        state->st->details_n =
            base64_decode(value, value_n, state->st->details, sizeof state->st->details);
    return 0;
}

/* Converts the HTTP status of a server that sent no gRPC status. */
static int code_from_http_status(int status)
{
    switch (status) {
    case 400:
        return GRPC_INTERNAL;
    case 401:
        return GRPC_UNAUTHENTICATED;
    case 403:
        return GRPC_PERMISSION_DENIED;
    case 404:
        return GRPC_UNIMPLEMENTED;
    case 429:
    case 502:
    case 503:
    case 504:
        return GRPC_UNAVAILABLE;
    default:
        return GRPC_UNKNOWN;
    }
}

static int code_from_reset(uint32_t error)
{
    switch (error) {
    case NGHTTP2_REFUSED_STREAM:
        return GRPC_UNAVAILABLE;
    case NGHTTP2_CANCEL:
        return GRPC_CANCELLED;
    case NGHTTP2_ENHANCE_YOUR_CALM:
        return GRPC_RESOURCE_EXHAUSTED;
    case NGHTTP2_INADEQUATE_SECURITY:
        return GRPC_PERMISSION_DENIED;
    default:
        return GRPC_INTERNAL;
    }
}

/* Sets the result when the server has ended the stream. */
static void call_end(struct grpc_call_state *state, uint32_t error)
{
    const char *method = state->call->method;

    if (state->code > 0)
        call_set_status(state, state->code, "%s%s", *state->status_message ? "" : method,
                        *state->status_message ? state->status_message
                                               : ": the server returned no reason");
    else if (state->http_status && state->http_status != 200)
        call_set_status(state, code_from_http_status(state->http_status),
                        "%s: the server returned HTTP status %d", method,
                        state->http_status);
    else if (state->code < 0)
        call_set_status(state, code_from_reset(error),
                        "%s: the server ended the call (%s) without a status", method,
                        nghttp2_http2_strerror(error));
    else if (state->head_n)
        call_set_status(state, GRPC_INTERNAL, "%s: the response is incomplete", method);
    else
        call_set_status(state, GRPC_OK, "%s", "");
}

static int call_on_frame(nghttp2_session *h2, const nghttp2_frame *frame, void *ref)
{
    struct grpc_call_state *state = ref;

    (void)h2;
    if (frame->hd.stream_id == state->stream &&
        frame->hd.flags & NGHTTP2_FLAG_END_STREAM &&
        (frame->hd.type == NGHTTP2_HEADERS || frame->hd.type == NGHTTP2_DATA))
        call_end(state, NGHTTP2_NO_ERROR);
    return 0;
}

static int call_on_close(nghttp2_session *h2, int32_t stream, uint32_t error, void *ref)
{
    (void)h2, (void)stream;
    call_end(ref, error);
    return 0;
}

/* ---- the connection ---------------------------------------------------------------- */
static int64_t call_now_ns(void)
{
    struct timespec timespec;

    clock_gettime(CLOCK_MONOTONIC, &timespec);
    return timespec.tv_sec * 1000000000LL + timespec.tv_nsec;
}

/* Lets the caller cancel a call whose server accepts no data. Returns the timeout for
 * poll(), which is at most `timeout_ms`. */
static int call_check_stall(struct grpc_call_state *state, int timeout_ms)
{
    if (!state->exchange.is_stalled || !state->h2 || state->send_deferred ||
        state->out_end)
        return timeout_ms;
    if (call_now_ns() >= state->stall_check_ns) {
        state->stall_check_ns = call_now_ns() + STALL_CHECK_MS * 1000000LL;
        *state->exchange.is_stalled = true;
        call_queue_next_message(state);
        *state->exchange.is_stalled = false;
    }
    return timeout_ms < 0 || timeout_ms > STALL_CHECK_MS ? STALL_CHECK_MS : timeout_ms;
}

/* Waits until the connection is ready for these events, or until the caller's descriptor
 * (exchange.fd) signals that there is a message to send. Returns false if the call has
 * ended. */
static bool call_wait(struct grpc_call_state *state, short events)
{
    struct pollfd f[3] = {
        { state->fd, events, 0 },
        { state->call->cancel ? state->call->cancel->fd : -1, POLLIN, 0 },
        { state->send_deferred ? state->exchange.fd : -1, POLLIN, 0 }
    };
    int64_t remaining = state->deadline ? state->deadline - call_now_ns() : 0;
    int timeout_ms = !state->deadline            ? -1
                     : remaining <= 0            ? 0
                     : remaining > 3600000000000 ? 3600000
                                                 : (int)(remaining / 1000000) + 1;
    int r = poll(f, 3, call_check_stall(state, timeout_ms));

    if (f[1].revents)
        call_set_status(state, GRPC_CANCELLED, "%s: cancelled", state->call->method);
    else if (state->deadline && call_now_ns() >= state->deadline)
        call_set_status(state, GRPC_DEADLINE_EXCEEDED,
                        "%s: %s did not respond within %.3g s", state->call->method,
                        state->call->address, (double)state->call->timeout_ns / 1e9);
    else if (r < 0 && errno != EINTR)
        call_set_status(state, GRPC_INTERNAL, "unable to wait for %s: %m",
                        state->call->address);
    else if (r > 0 && f[2].revents) {
        state->send_deferred = false;
        state->may_send = true;
        nghttp2_session_resume_data(state->h2, state->stream);
    }
    return !state->status_is_set;
}

static bool call_connect_address(struct grpc_call_state *state, int family,
                                 const struct sockaddr *to, socklen_t n)
{
    socklen_t size = sizeof errno;
    int error = 0;

    state->fd = socket(family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (state->fd >= 0 && family == AF_UNIX)
        dial_refuse_descriptors(state->fd);
    if (state->fd >= 0 && connect(state->fd, to, n) == 0)
        return true;
    if (state->fd >= 0 && errno == EINPROGRESS) {
        if (!call_wait(state, POLLOUT))
            return false;
        getsockopt(state->fd, SOL_SOCKET, SO_ERROR, &error, &size);
        if (!error)
            return true;
        errno = error;
    }
    error = errno;
    if (state->fd >= 0)
        close(state->fd);
    state->fd = -1;
    errno = error;
    return false;
}

/* Connects to a unix socket by its descriptor. A task can replace its socket with a link
 * to another socket of the node, and the path can be longer than a socket address. */
static bool call_connect_unix(struct grpc_call_state *state, const char *path)
{
    struct sockaddr_un to = { .sun_family = AF_UNIX };
    int file = open(path, O_PATH | O_NOFOLLOW | O_CLOEXEC), error;
    bool ok;

    if (file < 0)
        return false;
    snprintf(to.sun_path, sizeof to.sun_path, "/proc/self/fd/%d", file);
    ok = call_connect_address(state, AF_UNIX, (const struct sockaddr *)&to, sizeof to);
    error = errno;
    close(file);
    errno = error;
    return ok;
}

static bool call_connect_tcp(struct grpc_call_state *state, const char *address)
{
    struct addrinfo *list = dial_resolve(address, SOCK_STREAM);
    bool ok = false;

    for (struct addrinfo *addrinfo = list; addrinfo && !ok && !state->status_is_set;
         addrinfo = addrinfo->ai_next)
        ok = call_connect_address(state, addrinfo->ai_family, addrinfo->ai_addr,
                                  addrinfo->ai_addrlen);
    if (list)
        freeaddrinfo(list);
    return ok;
}

static bool call_connect(struct grpc_call_state *state)
{
    const char *a = state->call->address;
    bool ok = !strncmp(a, "unix://", 7) ? call_connect_unix(state, a + 7)
              : !strncmp(a, "unix:", 5) ? call_connect_unix(state, a + 5)
                                        : call_connect_tcp(state, a);

    if (!ok)
        call_set_status(state, GRPC_UNAVAILABLE, "unable to connect to %s: %m", a);
    return ok;
}

/* ---- calls ------------------------------------------------------------------------- */
static nghttp2_nv header_field(const char *name, const char *value)
{
    return (nghttp2_nv){ (uint8_t *)name, (uint8_t *)value, strlen(name), strlen(value),
                         NGHTTP2_NV_FLAG_NONE };
}

static bool call_open_session(struct grpc_call_state *state)
{
    const nghttp2_settings_entry set[] = {
        { NGHTTP2_SETTINGS_ENABLE_PUSH, 0 },
        { NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, WINDOW },
    };
    nghttp2_session_callbacks *cb;

    if (nghttp2_session_callbacks_new(&cb) != 0)
        return false;
    nghttp2_session_callbacks_set_on_header_callback(cb, call_on_header);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(cb, call_on_data);
    nghttp2_session_callbacks_set_on_frame_recv_callback(cb, call_on_frame);
    nghttp2_session_callbacks_set_on_stream_close_callback(cb, call_on_close);
    if (nghttp2_session_client_new(&state->h2, cb, state) != 0)
        state->h2 = NULL;
    nghttp2_session_callbacks_del(cb);
    return state->h2 &&
           nghttp2_submit_settings(state->h2, NGHTTP2_FLAG_NONE, set, 2) == 0 &&
           nghttp2_session_set_local_window_size(state->h2, NGHTTP2_FLAG_NONE, 0,
                                                 WINDOW) == 0;
}

/* Formats a timeout with at most eight digits and a unit, as gRPC requires. */
static const char *timeout_text(int64_t ns, char out[32])
{
    const long long ms = ns / 1000000 + 1;

    snprintf(out, 32, ms < 100000000 ? "%lldm" : "%lldS",
             ms < 100000000 ? ms : ms / 1000);
    return out;
}

static bool call_submit_request(struct grpc_call_state *state)
{
    const nghttp2_data_provider body = { .read_callback = call_on_send };
    char timeout[32];
    const nghttp2_nv h[] = {
        header_field(":method", "POST"),
        header_field(":scheme", "http"),
        header_field(":path", state->call->method),
        header_field(":authority", strncmp(state->call->address, "unix:", 5)
                                       ? state->call->address
                                       : "localhost"),
        header_field("te", "trailers"),
        header_field("content-type", "application/grpc"),
        header_field("user-agent", "nomad/" NM_VERSION),
        header_field("grpc-timeout", timeout_text(state->call->timeout_ns, timeout)),
    };
    const size_t n = sizeof h / sizeof h[0] - !state->deadline;

    state->stream = nghttp2_submit_request(state->h2, NULL, h, n, &body, NULL);
    return state->stream > 0;
}

static void call_fail_http2(struct grpc_call_state *state, ssize_t error)
{
    call_set_status(state, GRPC_INTERNAL, "%s: %s violates the HTTP/2 protocol%s%s",
                    state->call->method, state->call->address, error ? ": " : "",
                    error ? nghttp2_strerror((int)error) : "");
}

/* Writes pending data of nghttp2 until the socket accepts no more. */
static void call_write(struct grpc_call_state *state)
{
    while (!state->status_is_set) {
        ssize_t n = state->wire_n ? (ssize_t)state->wire_n
                                  : nghttp2_session_mem_send(state->h2, &state->wire);

        if (n < 0 || (!n && !nghttp2_session_want_read(state->h2)))
            call_fail_http2(state,
                            n); /* nghttp2 ended the session after a protocol error */
        if (n <= 0)
            return;
        state->wire_n = (size_t)n;
        n = send(state->fd, state->wire, state->wire_n, MSG_NOSIGNAL);
        if (n < 0 && errno == EAGAIN)
            return;
        if (n < 0 && errno != EINTR)
            /* the connection is closed, but received data must still be read */
            n = (ssize_t)state->wire_n;
        if (n > 0) {
            state->wire += n;
            state->wire_n -= (size_t)n;
        }
    }
}

static void call_read(struct grpc_call_state *state)
{
    uint8_t buf[32768];
    ssize_t n = recv(state->fd, buf, sizeof buf, 0);

    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (n <= 0) {
        call_set_status(state, GRPC_UNAVAILABLE, "%s: %s has closed the connection",
                        state->call->method, state->call->address);
        return;
    }
    n = nghttp2_session_mem_recv(state->h2, buf, (size_t)n);
    if (n < 0)
        call_fail_http2(state, n);
}

/* Runs a call to its end. ret_only receives the response if there is exactly one;
 * otherwise exchange->each receives the responses. */
static int call_run(const struct grpc_call *call, const struct grpc_exchange *exchange,
                    struct grpc_status *ret, ProtobufCMessage **ret_only)
{
    struct grpc_call_state state = { .call = call,
                                     .st = ret,
                                     .exchange = *exchange,
                                     .only = ret_only,
                                     .may_send = true,
                                     .fd = -1,
                                     .code = -1 };

    ret->details_n = 0;
    state.deadline = call->timeout_ns ? call_now_ns() + call->timeout_ns : 0;
    if (call_connect(&state)) {
        if (!call_open_session(&state) || !call_submit_request(&state))
            call_set_status(&state, GRPC_INTERNAL, "%s: cannot start the call",
                            call->method);
        for (call_write(&state); !state.status_is_set; call_write(&state))
            if (call_wait(&state, state.wire_n ? POLLIN | POLLOUT : POLLIN))
                call_read(&state);
    }
    if (state.h2)
        nghttp2_session_del(state.h2);
    if (state.fd >= 0)
        close(state.fd);
    free(state.out);
    free(state.body);
    return grpc_errno(ret);
}

int grpc_exchange(const struct grpc_call *call, const struct grpc_exchange *exchange,
                  struct grpc_status *ret)
{
    return call_run(call, exchange, ret, NULL);
}

/* ---- calls with one request -------------------------------------------------------- */
struct grpc_unary_request {
    const void *request;
    bool (*each)(void *ref, const void *message);
    void *ref;
};

static const void *question_next(void *ref, bool *ret_end)
{
    const struct grpc_unary_request *request = ref;

    *ret_end = true;
    return request->request;
}

static bool question_on_answer(void *ref, const void *message)
{
    const struct grpc_unary_request *request = ref;

    return request->each(request->ref, message);
}

int grpc_stream(const struct grpc_call *call, const void *request,
                bool (*each)(void *ref, const void *message), void *ref,
                struct grpc_status *ret)
{
    struct grpc_unary_request unary_request = { request, each, ref };
    const struct grpc_exchange exchange = {
        .next = question_next, .fd = -1, .each = question_on_answer, .ref = &unary_request
    };

    return call_run(call, &exchange, ret, NULL);
}

void *grpc_request(const struct grpc_call *call, const void *request,
                   struct grpc_status *ret)
{
    struct grpc_unary_request unary_request = { .request = request };
    const struct grpc_exchange exchange = { .next = question_next,
                                            .fd = -1,
                                            .ref = &unary_request };
    ProtobufCMessage *answer = NULL;

    if (call_run(call, &exchange, ret, &answer) == 0 && !answer) {
        ret->code = GRPC_INTERNAL;
        snprintf(ret->message, sizeof ret->message,
                 "%s: the server sent no "
                 "response",
                 call->method);
    }
    if (ret->code != GRPC_OK) {
        grpc_free(answer);
        answer = NULL;
    }
    return answer;
}

void grpc_free(void *message)
{
    if (message)
        protobuf_c_message_free_unpacked(message, NULL);
}
