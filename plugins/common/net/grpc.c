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

struct call {
    const struct grpc_call *c;
    struct grpc_status *st;
    struct grpc_exchange exchange;
    ProtobufCMessage **only; /* receives the only response, or NULL */
    nghttp2_session *h2;
    int fd;
    int32_t stream;
    int64_t deadline; /* monotonic; 0: none */
    /* the message that is being sent */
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
static void text_truncate(char *s, size_t size)
{
    size_t n = strlen(s);

    if (n + 1 < size)
        return;
    /* do not cut inside a UTF-8 character */
    while (n && ((uint8_t)s[n - 1] & 0xc0) == 0x80)
        n--;
    s[n ? n - 1 : 0] = '\0';
}

/* Sets the result of the gRPC call, unless it is already set: later errors are
 * consequences of the first one. */
__attribute__((format(printf, 3, 4))) static void
call_set_status(struct call *l, int code, const char *fmt, ...)
{
    va_list ap;

    if (l->status_is_set)
        return;
    l->status_is_set = true;
    l->st->code = code;
    va_start(ap, fmt);
    vsnprintf(l->st->message, sizeof l->st->message, fmt, ap);
    va_end(ap);
    text_truncate(l->st->message, sizeof l->st->message);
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
int grpc_cancel_init(struct grpc_cancel *c)
{
    c->fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return c->fd < 0 ? -errno : 0;
}

void grpc_cancel(struct grpc_cancel *c)
{
    uint64_t one = 1;

    while (write(c->fd, &one, sizeof one) < 0 && errno == EINTR)
        ;
}

void grpc_cancel_done(struct grpc_cancel *c)
{
    if (c->fd >= 0)
        close(c->fd);
    c->fd = -1;
}

/* ---- sending messages -------------------------------------------------------------- */
static void call_pack_message(struct call *l, const ProtobufCMessage *m, bool end)
{
    size_t n = m ? protobuf_c_message_get_packed_size(m) : 0;

    free(l->out);
    l->out = NULL;
    l->out_n = l->out_at = 0;
    l->out_end = end;
    if (!m)
        return;
    l->out = malloc(PREFIX + n);
    if (!l->out)
        abort();
    l->out[0] = 0;
    for (int i = 0; i < 4; i++)
        l->out[1 + i] = (uint8_t)(n >> (24 - 8 * i));
    protobuf_c_message_pack(m, l->out + PREFIX);
    l->out_n = PREFIX + n;
}

static ssize_t call_on_send(nghttp2_session *h2, int32_t stream, uint8_t *p, size_t size,
                            uint32_t *flags, nghttp2_data_source *source, void *ref)
{
    struct call *l = ref;
    size_t n;

    (void)h2, (void)stream, (void)source;
    if (l->out_at == l->out_n && !l->out_end) {
        bool end = false, may = l->may_send || l->exchange.fd < 0;
        const void *m = may ? l->exchange.next(l->exchange.ref, &end) : NULL;

        l->may_send = false;
        if (l->exchange.cancelled && *l->exchange.cancelled) {
            call_set_status(l, GRPC_CANCELLED, "%s: canceled", l->c->method);
            m = NULL;
            end = false;
        }
        call_pack_message(l, m, end);
        if (!m && !end) {
            l->send_deferred = true;
            return NGHTTP2_ERR_DEFERRED;
        }
    }
    n = l->out_n - l->out_at < size ? l->out_n - l->out_at : size;
    if (n)
        memcpy(p, l->out + l->out_at, n);
    l->out_at += n;
    if (l->out_at == l->out_n && l->out_end)
        *flags |= NGHTTP2_DATA_FLAG_EOF;
    return (ssize_t)n;
}

/* ---- receiving messages ------------------------------------------------------------ */
static bool call_deliver_message(struct call *l)
{
    ProtobufCMessage *m =
        protobuf_c_message_unpack(l->c->reply, NULL, l->body_n, l->body);
    bool more;

    if (!m) {
        call_set_status(l, GRPC_INTERNAL,
                        "%s: the response is not a valid "
                        "%s",
                        l->c->method, l->c->reply->name);
        return false;
    }
    if (l->only && *l->only) {
        call_set_status(l, GRPC_INTERNAL,
                        "%s: the server sent more than one "
                        "response",
                        l->c->method);
        grpc_free(m);
        return false;
    }
    if (l->only) {
        *l->only = m;
        return true;
    }
    more = l->exchange.each(l->exchange.ref, m);
    grpc_free(m);
    if (!more)
        call_set_status(l, GRPC_OK, "%s", "");
    return more;
}

static bool call_begin_message(struct call *l)
{
    size_t max = l->c->max ? l->c->max : GRPC_MAX;

    l->body_n = 0;
    for (int i = 1; i < PREFIX; i++)
        l->body_n = l->body_n << 8 | l->head[i];
    l->body_at = 0;
    if (l->head[0])
        call_set_status(l, GRPC_INTERNAL,
                        "%s: the response is compressed, although the request does not "
                        "allow it",
                        l->c->method);
    else if (l->body_n > max)
        call_set_status(l, GRPC_RESOURCE_EXHAUSTED,
                        "%s: the response has %zu bytes; the limit is %zu "
                        "bytes",
                        l->c->method, l->body_n, max);
    else if (!(l->body = malloc(l->body_n + 1)))
        abort();
    return !l->status_is_set;
}

/* Processes received bytes, which can begin and end anywhere in a message. Returns false
 * if the call accepts no more data. */
static bool call_add_data(struct call *l, const uint8_t *p, size_t n)
{
    while (n) {
        size_t k = l->body ? l->body_n - l->body_at : PREFIX - l->head_n;
        uint8_t *to = l->body ? l->body + l->body_at : l->head + l->head_n;

        k = k < n ? k : n;
        memcpy(to, p, k);
        p += k;
        n -= k;
        *(l->body ? &l->body_at : &l->head_n) += k;
        if (!l->body && l->head_n == PREFIX && !call_begin_message(l))
            return false;
        if (l->body && l->body_at == l->body_n) {
            bool more = call_deliver_message(l);

            free(l->body);
            l->body = NULL;
            l->head_n = 0;
            if (!more)
                return false;
        }
    }
    return true;
}

static int call_on_data(nghttp2_session *h2, uint8_t flags, int32_t stream,
                        const uint8_t *p, size_t n, void *ref)
{
    struct call *l = ref;

    (void)h2, (void)flags, (void)stream;
    if (!l->status_is_set && l->http_status == 200)
        call_add_data(l, p, n);
    return 0;
}

static int hex_digit_value(int c)
{
    return c >= '0' && c <= '9'                 ? c - '0'
           : (c | 32) >= 'a' && (c | 32) <= 'f' ? (c | 32) - 'a' + 10
                                                : -1;
}

/* Decodes "%C3%A9". Invalid escapes are copied. */
static void percent_decode(const uint8_t *p, size_t n, char *out, size_t size)
{
    size_t at = 0;

    for (size_t i = 0; i < n && at + 1 < size; i++) {
        int c = p[i];

        if (c == '%' && i + 2 < n && hex_digit_value(p[i + 1]) >= 0 &&
            hex_digit_value(p[i + 2]) >= 0) {
            c = hex_digit_value(p[i + 1]) << 4 | hex_digit_value(p[i + 2]);
            i += 2;
        }
        if (c)
            out[at++] = (char)c;
    }
    out[at] = '\0';
}

/* ---- end of a call ----------------------------------------------------------------- */
/* Decodes base64 with or without padding. Returns 0 if it is invalid or does not fit. */
static size_t base64_decode(const uint8_t *p, size_t n, uint8_t *out, size_t size)
{
    char *text = strndup((const char *)p, n),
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
    struct call *l = ref;
    char text[16];

    (void)h2, (void)frame, (void)name_n, (void)flags;
    snprintf(text, sizeof text, "%.*s", (int)value_n, value);
    if (!strcmp((const char *)name, ":status"))
        l->http_status = atoi(text);
    else if (!strcmp((const char *)name, "grpc-status"))
        l->code = *text >= '0' && *text <= '9' ? atoi(text) : GRPC_UNKNOWN;
    else if (!strcmp((const char *)name, "grpc-message"))
        percent_decode(value, value_n, l->status_message, sizeof l->status_message);
    else if (!strcmp((const char *)name, "grpc-status-details-bin"))
        l->st->details_n =
            base64_decode(value, value_n, l->st->details, sizeof l->st->details);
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
static void call_end(struct call *l, uint32_t error)
{
    const char *method = l->c->method;

    if (l->code > 0)
        call_set_status(l, l->code, "%s%s", *l->status_message ? "" : method,
                        *l->status_message ? l->status_message
                                           : ": the server returned no reason");
    else if (l->http_status && l->http_status != 200)
        call_set_status(l, code_from_http_status(l->http_status),
                        "%s: the server returned HTTP status %d", method, l->http_status);
    else if (l->code < 0)
        call_set_status(l, code_from_reset(error),
                        "%s: the server ended the call (%s) without a status", method,
                        nghttp2_http2_strerror(error));
    else if (l->head_n)
        call_set_status(l, GRPC_INTERNAL, "%s: the response is incomplete", method);
    else
        call_set_status(l, GRPC_OK, "%s", "");
}

static int call_on_frame(nghttp2_session *h2, const nghttp2_frame *frame, void *ref)
{
    struct call *l = ref;

    (void)h2;
    if (frame->hd.stream_id == l->stream && frame->hd.flags & NGHTTP2_FLAG_END_STREAM &&
        (frame->hd.type == NGHTTP2_HEADERS || frame->hd.type == NGHTTP2_DATA))
        call_end(l, NGHTTP2_NO_ERROR);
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
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return t.tv_sec * 1000000000LL + t.tv_nsec;
}

/* Waits until the connection is ready for these events, or until the caller's descriptor
 * (exchange.fd) signals that there is a message to send. Returns false if the call has
 * ended. */
static bool call_wait(struct call *l, short events)
{
    struct pollfd f[3] = { { l->fd, events, 0 },
                           { l->c->cancel ? l->c->cancel->fd : -1, POLLIN, 0 },
                           { l->send_deferred ? l->exchange.fd : -1, POLLIN, 0 } };
    int64_t remaining = l->deadline ? l->deadline - call_now_ns() : 0;
    int r = poll(f, 3,
                 !l->deadline                ? -1
                 : remaining <= 0            ? 0
                 : remaining > 3600000000000 ? 3600000
                                             : (int)(remaining / 1000000) + 1);

    if (f[1].revents)
        call_set_status(l, GRPC_CANCELLED, "%s: cancelled", l->c->method);
    else if (l->deadline && call_now_ns() >= l->deadline)
        call_set_status(l, GRPC_DEADLINE_EXCEEDED, "%s: %s did not respond within %.3g s",
                        l->c->method, l->c->address, (double)l->c->timeout_ns / 1e9);
    else if (r < 0 && errno != EINTR)
        call_set_status(l, GRPC_INTERNAL, "unable to wait for %s: %m", l->c->address);
    else if (r > 0 && f[2].revents) {
        l->send_deferred = false;
        l->may_send = true;
        nghttp2_session_resume_data(l->h2, l->stream);
    }
    return !l->status_is_set;
}

static bool call_connect_address(struct call *l, int family, const struct sockaddr *to,
                                 socklen_t n)
{
    socklen_t size = sizeof errno;
    int error = 0;

    l->fd = socket(family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (l->fd >= 0 && connect(l->fd, to, n) == 0)
        return true;
    if (l->fd >= 0 && errno == EINPROGRESS) {
        if (!call_wait(l, POLLOUT))
            return false;
        getsockopt(l->fd, SOL_SOCKET, SO_ERROR, &error, &size);
        if (!error)
            return true;
        errno = error;
    }
    error = errno;
    if (l->fd >= 0)
        close(l->fd);
    l->fd = -1;
    errno = error;
    return false;
}

/* Connects to a unix socket. A path in an allocation can be longer than a socket address,
 * so this function opens the parent folder and addresses the socket through the folder's
 * descriptor. */
static bool call_connect_unix(struct call *l, const char *path)
{
    struct sockaddr_un to = { .sun_family = AF_UNIX };
    const char *name = strrchr(path, '/');
    int folder = -1, error;
    bool ok;

    if (strlen(path) < sizeof to.sun_path) {
        strcpy(to.sun_path, path);
    } else if (name) {
        char *above = strndup(path, (size_t)(name - path));

        folder = above ? open(above, O_PATH | O_DIRECTORY | O_CLOEXEC) : -1;
        free(above);
        if (folder < 0)
            return false;
        snprintf(to.sun_path, sizeof to.sun_path, "/proc/self/fd/%d%s", folder, name);
    }
    ok = call_connect_address(l, AF_UNIX, (const struct sockaddr *)&to, sizeof to);
    error = errno;
    if (folder >= 0)
        close(folder);
    errno = error;
    return ok;
}

static bool call_connect_tcp(struct call *l, const char *address)
{
    struct addrinfo *list = dial_resolve(address, SOCK_STREAM);
    bool ok = false;

    for (struct addrinfo *a = list; a && !ok && !l->status_is_set; a = a->ai_next)
        ok = call_connect_address(l, a->ai_family, a->ai_addr, a->ai_addrlen);
    if (list)
        freeaddrinfo(list);
    return ok;
}

static bool call_connect(struct call *l)
{
    const char *a = l->c->address;
    bool ok = !strncmp(a, "unix://", 7) ? call_connect_unix(l, a + 7)
              : !strncmp(a, "unix:", 5) ? call_connect_unix(l, a + 5)
                                        : call_connect_tcp(l, a);

    if (!ok)
        call_set_status(l, GRPC_UNAVAILABLE, "unable to connect to %s: %m", a);
    return ok;
}

/* ---- calls ------------------------------------------------------------------------- */
static nghttp2_nv header_field(const char *name, const char *value)
{
    return (nghttp2_nv){ (uint8_t *)name, (uint8_t *)value, strlen(name), strlen(value),
                         NGHTTP2_NV_FLAG_NONE };
}

static bool call_open_session(struct call *l)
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
    if (nghttp2_session_client_new(&l->h2, cb, l) != 0)
        l->h2 = NULL;
    nghttp2_session_callbacks_del(cb);
    return l->h2 && nghttp2_submit_settings(l->h2, NGHTTP2_FLAG_NONE, set, 2) == 0 &&
           nghttp2_session_set_local_window_size(l->h2, NGHTTP2_FLAG_NONE, 0, WINDOW) ==
               0;
}

/* Formats a timeout with at most eight digits and a unit, as gRPC requires. */
static const char *timeout_text(int64_t ns, char out[32])
{
    const long long ms = ns / 1000000 + 1;

    snprintf(out, 32, ms < 100000000 ? "%lldm" : "%lldS",
             ms < 100000000 ? ms : ms / 1000);
    return out;
}

static bool call_submit_request(struct call *l)
{
    const nghttp2_data_provider body = { .read_callback = call_on_send };
    char timeout[32];
    const nghttp2_nv h[] = {
        header_field(":method", "POST"),
        header_field(":scheme", "http"),
        header_field(":path", l->c->method),
        header_field(":authority",
                     strncmp(l->c->address, "unix:", 5) ? l->c->address : "localhost"),
        header_field("te", "trailers"),
        header_field("content-type", "application/grpc"),
        header_field("user-agent", "nomad/" NM_VERSION),
        header_field("grpc-timeout", timeout_text(l->c->timeout_ns, timeout)),
    };
    const size_t n = sizeof h / sizeof h[0] - !l->deadline;

    l->stream = nghttp2_submit_request(l->h2, NULL, h, n, &body, NULL);
    return l->stream > 0;
}

static void call_fail_http2(struct call *l, ssize_t error)
{
    call_set_status(l, GRPC_INTERNAL, "%s: %s violates the HTTP/2 protocol%s%s",
                    l->c->method, l->c->address, error ? ": " : "",
                    error ? nghttp2_strerror((int)error) : "");
}

/* Writes pending data of nghttp2 until the socket accepts no more. */
static void call_write(struct call *l)
{
    while (!l->status_is_set) {
        ssize_t n =
            l->wire_n ? (ssize_t)l->wire_n : nghttp2_session_mem_send(l->h2, &l->wire);

        if (n < 0 || (!n && !nghttp2_session_want_read(l->h2)))
            call_fail_http2(l, n); /* nghttp2 ended the session after a protocol error */
        if (n <= 0)
            return;
        l->wire_n = (size_t)n;
        n = send(l->fd, l->wire, l->wire_n, MSG_NOSIGNAL);
        if (n < 0 && errno == EAGAIN)
            return;
        if (n < 0 && errno != EINTR)
            /* the connection is closed, but received data must still be read */
            n = (ssize_t)l->wire_n;
        if (n > 0) {
            l->wire += n;
            l->wire_n -= (size_t)n;
        }
    }
}

static void call_read(struct call *l)
{
    uint8_t buf[32768];
    ssize_t n = recv(l->fd, buf, sizeof buf, 0);

    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (n <= 0) {
        call_set_status(l, GRPC_UNAVAILABLE, "%s: %s has closed the connection",
                        l->c->method, l->c->address);
        return;
    }
    n = nghttp2_session_mem_recv(l->h2, buf, (size_t)n);
    if (n < 0)
        call_fail_http2(l, n);
}

/* Runs a call to its end. ret_only receives the response if there is exactly one;
 * otherwise exchange->each receives the responses. */
static int call_run(const struct grpc_call *c, const struct grpc_exchange *exchange,
                    struct grpc_status *ret, ProtobufCMessage **ret_only)
{
    struct call l = { .c = c,
                      .st = ret,
                      .exchange = *exchange,
                      .only = ret_only,
                      .may_send = true,
                      .fd = -1,
                      .code = -1 };

    ret->details_n = 0;
    l.deadline = c->timeout_ns ? call_now_ns() + c->timeout_ns : 0;
    if (call_connect(&l)) {
        if (!call_open_session(&l) || !call_submit_request(&l))
            call_set_status(&l, GRPC_INTERNAL, "%s: cannot start the call", c->method);
        for (call_write(&l); !l.status_is_set; call_write(&l))
            if (call_wait(&l, l.wire_n ? POLLIN | POLLOUT : POLLIN))
                call_read(&l);
    }
    if (l.h2)
        nghttp2_session_del(l.h2);
    if (l.fd >= 0)
        close(l.fd);
    free(l.out);
    free(l.body);
    return grpc_errno(ret);
}

int grpc_exchange(const struct grpc_call *c, const struct grpc_exchange *exchange,
                  struct grpc_status *ret)
{
    return call_run(c, exchange, ret, NULL);
}

/* ---- calls with one request -------------------------------------------------------- */
struct question {
    const void *request;
    bool (*each)(void *ref, const void *message);
    void *ref;
};

static const void *question_next(void *ref, bool *ret_end)
{
    const struct question *q = ref;

    *ret_end = true;
    return q->request;
}

static bool question_on_answer(void *ref, const void *message)
{
    const struct question *q = ref;

    return q->each(q->ref, message);
}

int grpc_stream(const struct grpc_call *c, const void *request,
                bool (*each)(void *ref, const void *message), void *ref,
                struct grpc_status *ret)
{
    struct question q = { request, each, ref };
    const struct grpc_exchange exchange = {
        .next = question_next, .fd = -1, .each = question_on_answer, .ref = &q
    };

    return call_run(c, &exchange, ret, NULL);
}

void *grpc_request(const struct grpc_call *c, const void *request,
                   struct grpc_status *ret)
{
    struct question q = { .request = request };
    const struct grpc_exchange exchange = { .next = question_next, .fd = -1, .ref = &q };
    ProtobufCMessage *answer = NULL;

    if (call_run(c, &exchange, ret, &answer) == 0 && !answer) {
        ret->code = GRPC_INTERNAL;
        snprintf(ret->message, sizeof ret->message,
                 "%s: the server sent no "
                 "response",
                 c->method);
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
