/* SPDX-License-Identifier: Apache-2.0 */
/* Functions with which an HTTP handler reads its request and sends the response. */
#include "base/clock.h"
#include "base/text/decimal.h"
#include "http/internal.h"
#include "model/model.h"

#include <strings.h>
#include <time.h>
#include <zlib.h>

/* bodies of at least this size are sent without a copy */
#define BODY_NO_COPY_MIN (64u << 10)
#define HEADERS_USUAL 400 /* bytes; more than the headers of most responses have */
/* Larger responses are not compressed here; their routes stream them. */
#define COMPRESS_MAX (16u << 20)

void request_free(struct http_request *request)
{
    net_charge_release(&request->charge);
    nm_buf_done(&request->body);
    nm_buf_done(&request->kept);
    nm_arena_unref(request->arena); /* frees `request`, too */
}

const char *http_method(const struct http_request *request)
{
    return request->method;
}

const char *http_path(const struct http_request *request)
{
    return request->path;
}

const char *http_param(const struct http_request *request, const char *name)
{
    for (size_t i = 0; i < request->params_n; i++)
        if (!strcmp(request->params[i][0], name))
            return request->params[i][1];
    return NULL;
}

const char *http_query_text(const struct http_request *request)
{
    return request->query;
}

const char *http_query(const struct http_request *request, const char *name)
{
    return http_query_at(request, name, 0);
}

const char *http_query_at(const struct http_request *request, const char *name,
                          size_t skip)
{
    for (size_t i = 0; i < request->parameters_n; i++)
        if (!strcmp(request->parameters[i].name, name) && !skip--)
            return request->parameters[i].value;
    return NULL;
}

const char *http_header(const struct http_request *request, const char *name)
{
    for (size_t i = 0; i < request->headers_n; i++)
        if (!strcasecmp(request->headers[i].name, name))
            return request->headers[i].value;
    return NULL;
}

const void *http_body(const struct http_request *request, size_t *ret_n)
{
    *ret_n = request->body.n;
    return request->body.p;
}

const char *http_peer(const struct http_request *request)
{
    return request->conn ? net_peer(request->conn->net) : "";
}

struct nm_arena *http_arena(struct http_request *request)
{
    return request->arena;
}

void http_set_header(struct http_request *request, const char *name, const char *value)
{
    char *text;
    size_t i;

    for (i = 0; i < request->answer_n && strcasecmp(request->answer[i].name, name); i++)
        ;
    assert(i < NM_COUNT(request->answer));
    text = nm_arena_str(request->arena, value);
    for (char *p = text; *p; p++)
        if ((unsigned char)*p < ' ') /* a line end would start another header */
            *p = ' ';
    request->answer[i] = (struct http_header){ nm_arena_str(request->arena, name), text };
    if (i == request->answer_n)
        request->answer_n++;
}

void http_omit_headers(struct http_request *request)
{
    request->omit_headers = true;
}

static const char *status_text(int status)
{
    switch (status) {
    case 101:
        return "Switching Protocols";
    case 200:
        return "OK";
    case 204:
        return "No Content";
    case 304:
        return "Not Modified";
    case 307:
        return "Temporary Redirect";
    case 400:
        return "Bad Request";
    case 401:
        return "Unauthorized";
    case 403:
        return "Forbidden";
    case 404:
        return "Not Found";
    case 405:
        return "Method Not Allowed";
    case 409:
        return "Conflict";
    case 413:
        return "Request Entity Too Large";
    case 422:
        return "Unprocessable Entity";
    case 415:
        return "Unsupported Media Type";
    case 429:
        return "Too Many Requests";
    case 500:
        return "Internal Server Error";
    case 501:
        return "Not Implemented";
    case 504:
        return "Gateway Timeout";
    default:
        return "Status";
    }
}

/* Returns the current time in the format of RFC 9110; formats it once per second. */
static const char *date_header(void)
{
    static char text[40];
    static time_t made;
    time_t now = (time_t)(nm_now_ns() / NM_SECOND);
    struct tm tm;

    if (now != made) {
        made = now;
        strftime(text, sizeof text, "%a, %d %b %Y %H:%M:%S GMT", gmtime_r(&now, &tm));
    }
    return text;
}

static void header_write(struct nm_buf *out, const char *name, const char *value)
{
    nm_buf_puts(out, name);
    nm_buf_put(out, ": ", 2);
    nm_buf_puts(out, value);
    nm_buf_put(out, "\r\n", 2);
}

static void response_write_headers(struct http_request *request, struct nm_buf *out,
                                   int status, const char *type)
{
    bool stays = request->keep_alive && !request->body_unread;

    nm_buf_reserve(out, HEADERS_USUAL);
    nm_buf_puts(out, request->is_http10 ? "HTTP/1.0 " : "HTTP/1.1 ");
    nm_buf_put_int(out, status);
    nm_buf_putc(out, ' ');
    nm_buf_puts(out, status_text(status));
    nm_buf_puts(out, "\r\n");
    if ((request->route || request->body_unread) && !request->omit_headers)
        for (const char *const *h = request->server->o.headers; h && h[0]; h += 2)
            header_write(out, h[0], h[1]);
    nm_buf_puts(out, "Vary: Accept-Encoding\r\n");
    if (type)
        header_write(out, "Content-Type", type);
    for (size_t i = 0; i < request->answer_n; i++)
        header_write(out, request->answer[i].name, request->answer[i].value);
    if (stays == request->is_http10) /* differs from the default of the HTTP version */
        header_write(out, "Connection", request->is_http10 ? "keep-alive" : "close");
    header_write(out, "Date", date_header());
}

/* Returns "gzip" or "deflate", whichever the client lists first without q=0; NULL: no
 * compression. */
const char *answer_encoding(const struct http_request *request)
{
    const char *list = http_header(request, "Accept-Encoding");

    for (const char *p = list; p && *p;) {
        size_t n = strcspn(p, ","), word;
        const char *end = p + n;
        p += strspn(p, " ");
        word = strcspn(p, ";, ");
        if (word == 4 && !strncasecmp(p, "gzip", 4) &&
            !(memmem(p, (size_t)(end - p), "q=0", 3) &&
              !memmem(p, (size_t)(end - p), "q=0.", 4)))
            return "gzip";
        if (word == 7 && !strncasecmp(p, "deflate", 7) &&
            !(memmem(p, (size_t)(end - p), "q=0", 3) &&
              !memmem(p, (size_t)(end - p), "q=0.", 4)))
            return "deflate";
        p = *end ? end + 1 : end;
    }
    return NULL;
}

bool answer_compress(struct nm_buf *out, const char *how, const void *data, size_t size)
{
    z_stream z = { 0 };
    int bits = !strcmp(how, "gzip") ? 15 + 16 : -15;

    if (deflateInit2(&z, Z_BEST_SPEED, Z_DEFLATED, bits, 8, Z_DEFAULT_STRATEGY) != Z_OK)
        return false;
    nm_buf_reserve(out, deflateBound(&z, size));
    z.next_in = (Bytef *)(uintptr_t)data;
    z.avail_in = (uInt)size;
    z.next_out = out->p;
    z.avail_out = (uInt)deflateBound(&z, size);
    if (deflate(&z, Z_FINISH) != Z_STREAM_END) {
        deflateEnd(&z);
        return false;
    }
    out->n = z.total_out;
    deflateEnd(&z);
    return true;
}

/* An answer that would grow by more than this stays without indentation. */
#define PRETTY_FREE_BYTES (64u << 10)
#define PRETTY_GROWTH_FACTOR_MAX 8
#define PRETTY_GROWTH_BYTES_MAX ((size_t)64 << 20)

bool answer_wants_pretty(const struct http_request *request)
{
    const char *value = http_query(request, "pretty");

    return value && strcmp(value, "0") && strcmp(value, "false");
}

void answer_pretty(const void *data, size_t size, struct nm_buf *out)
{
    /* A job chooses the depth of its values, and thus the length of the indentation. */
    size_t growth = NM_MIN(size * PRETTY_GROWTH_FACTOR_MAX, PRETTY_GROWTH_BYTES_MAX);

    if (!nm_json_pretty(data, size, size + growth + PRETTY_FREE_BYTES, out)) {
        out->n = 0;
        nm_buf_put(out, data, size);
    }
    if (!out->n || out->p[out->n - 1] != '\n')
        nm_buf_putc(out, '\n');
}

/* Sends the whole response. how: encoding that was applied to the body, or NULL. */
void answer_send(struct http_request *request, int status, const char *type,
                 const void *data, size_t size, const char *how)
{
    int outcome = request->failure_status ? request->failure_status : status;
    struct nm_buf out = { 0 };

    /* Other bodies are data, such as the stored variable after a conflict. */
    response_report(request, outcome,
                    outcome >= 400 && size && request->body_is_message ? data : NULL,
                    size);
    if (!request->conn) {
        response_end(request);
        return;
    }
    if (how)
        http_set_header(request, "Content-Encoding", how);
    response_write_headers(request, &out, status, type);
    if (status != 204 && status != 304 && status != 101) {
        nm_buf_puts(&out, "Content-Length: ");
        nm_buf_put_uint(&out, size);
        nm_buf_puts(&out, "\r\n");
    }
    nm_buf_puts(&out, "\r\n");
    if (!request->head && size < BODY_NO_COPY_MIN)
        nm_buf_put(&out, data, size);
    response_write(request, out.p, out.n);
    nm_buf_done(&out);
    if (!request->head && size >= BODY_NO_COPY_MIN)
        response_write(request, data, size);
    response_end(request);
}

static void response_send_body(struct http_request *request, int status, const char *type,
                               const void *data, size_t size, bool packs)
{
    _cleanup_(nm_buf_done) struct nm_buf pretty = { 0 }, packed = { 0 };
    const char *how;

    assert(!request->streaming && !request->complete);
    request->complete = true;
    if (!request->conn) {
        answer_send(request, status, type, data, size, NULL);
        return;
    }
    if (size && type && !strcmp(type, "application/json") &&
        answer_wants_pretty(request)) {
        answer_pretty(data, size, &pretty);
        data = pretty.p;
        size = pretty.n;
    }
    how = packs && size && size <= COMPRESS_MAX && status == 200
              ? answer_encoding(request)
              : NULL;
    if (how && answer_compress(&packed, how, data, size))
        answer_send(request, status, type, packed.p, packed.n, how);
    else
        answer_send(request, status, type, data, size, NULL);
}

void http_reply(struct http_request *request, int status, const char *type,
                const void *data, size_t size)
{
    response_send_body(request, status, type, data, size, true);
}

void http_reply_gzip(struct http_request *request, const char *type, const void *data,
                     size_t size, size_t plain_n)
{
    _cleanup_free_ Bytef *plain = NULL;
    const char *how = answer_encoding(request);
    z_stream z = { .next_in = (Bytef *)(uintptr_t)data, .avail_in = (uInt)size };
    int end;

    if (how && !strcmp(how, "gzip")) {
        http_set_header(request, "Content-Encoding", how);
        response_send_body(request, 200, type, data, size, false);
        return;
    }
    plain = nm_alloc(plain_n);
    z.next_out = plain;
    z.avail_out = (uInt)plain_n;
    if (inflateInit2(&z, 15 + 16) != Z_OK)
        abort(); /* out of memory */
    end = inflate(&z, Z_FINISH);
    inflateEnd(&z);
    assert(end == Z_STREAM_END); /* the compressed bytes are part of the program */
    (void)end;
    http_reply(request, 200, type, plain, plain_n);
}

void http_reply_text(struct http_request *request, int status, const char *text)
{
    request->body_is_message = true;
    http_reply(request, status, "text/plain; charset=utf-8", text, strlen(text));
}

void http_reply_failure_as_ok(struct http_request *request, int status, const char *text)
{
    request->failure_status = status;
    http_reply_text(request, 200, text);
}

void http_reply_error(struct http_request *request, const struct nm_error *error)
{
    char text[2600];

    if (*error->where)
        nm_error_text(error, text, sizeof text);
    else
        snprintf(text, sizeof text, "%s",
                 *error->what ? error->what : nm_code_text(error->code));
    http_reply_text(request, nm_error_http(error), text);
}

/* ---- streamed responses ------------------------------------------------------------ */
static void response_begin(struct http_request *request, int status, const char *type,
                           bool chunked)
{
    struct nm_buf out = { 0 };

    assert(!request->streaming && !request->complete);
    request->streaming = true;
    request->chunked = chunked && !request->is_http10;
    request->keep_alive = request->keep_alive && request->chunked;
    response_report(request, status, NULL, 0);
    if (!request->conn)
        return;
    response_write_headers(request, &out, status, type);
    nm_buf_puts(&out, request->chunked ? "Transfer-Encoding: chunked\r\n\r\n" : "\r\n");
    response_write(request, out.p, out.n);
    nm_buf_done(&out);
}

void http_begin(struct http_request *request, int status, const char *type)
{
    response_begin(request, status, type, true);
}

void http_begin_close(struct http_request *request, int status, const char *type)
{
    response_begin(request, status, type, false);
}

size_t http_write(struct http_request *request, const void *data, size_t size)
{
    struct nm_buf out = { 0 };
    size_t backlog;

    assert(request->streaming && !request->complete);
    if (!request->conn || !size || request->head)
        return 0;
    if (!request->chunked)
        return response_write(request, data, size);
    nm_buf_printf(&out, "%zx\r\n", size);
    nm_buf_put(&out, data, size);
    nm_buf_puts(&out, "\r\n");
    backlog = response_write(request, out.p, out.n);
    nm_buf_done(&out);
    return backlog;
}

void http_end(struct http_request *request)
{
    assert(request->streaming && !request->complete);
    request->complete = true;
    if (request->conn && request->chunked && !request->head)
        response_write(request, "0\r\n\r\n", 5);
    response_end(request);
}

void http_abort(struct http_request *request)
{
    request->chunked = request->keep_alive = false;
    http_end(request);
}

void http_on_drain(struct http_request *request, void (*fn)(void *arg), void *arg)
{
    request->on_drain = fn;
    request->drain_arg = arg;
}

void http_on_close(struct http_request *request, void (*fn)(void *arg), void *arg)
{
    request->on_close = fn;
    request->close_arg = arg;
}
