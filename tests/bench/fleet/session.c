/* SPDX-License-Identifier: Apache-2.0 */
/* Frames of yamux and messages of the RPC, for simulated nodes (session.h). */
#include "session.h"

#include <arpa/inet.h>
#include <err.h>
#include <uthash.h>

#define STREAM_WINDOW (256u << 10) /* bytes that a new stream may send */

enum { FRAME_DATA, FRAME_WINDOW, FRAME_PING };
enum { FLAG_SYN = 1, FLAG_ACK = 2, FLAG_FIN = 4, FLAG_RST = 8 };

/* The header of a frame. On the wire its numbers are in big endian. */
struct frame {
    uint8_t version, type;
    uint16_t flags;
    uint32_t stream, length;
};

struct call {
    uint32_t stream;
    UT_hash_handle hh;
    const struct method *method;
    void *arg;
    struct nm_buf in;
    struct nm_msgpack_scan scan;
    size_t header_size; /* of the response, in bytes; 0 until it is complete */
    uint32_t received;  /* bytes since the window was extended */
};

static void session_send_frame(struct session *s, uint8_t type, uint16_t flags,
                               uint32_t stream, uint32_t length)
{
    struct frame f = { 0, type, htons(flags), htonl(stream), htonl(length) };

    link_write(&s->link, &f, sizeof f);
}

static void call_deliver(const struct call *c)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    void *response = nm_new_(c->method->response, a);
    struct nm_value *header;
    struct nm_error e;
    size_t used;

    if (nm_msgpack_value(c->in.p, c->header_size, a, &header, &used, &e) < 0 ||
        nm_msgpack_decode(c->method->response, response, c->in.p + c->header_size,
                          c->in.n - c->header_size, a, &e) < 0)
        errx(1, "cannot decode the response to %s: %s", c->method->name, e.what);
    if (*nm_value_get_str(header, "Error", ""))
        errx(1, "%s has failed: %s", c->method->name,
             nm_value_get_str(header, "Error", ""));
    c->method->on_response(c->arg, response);
}

/* Returns true if the header and the body of the response have arrived. */
static bool call_is_complete(struct call *c)
{
    int r = nm_msgpack_scan(&c->scan, c->in.p, c->in.n);

    if (r > 0 && !c->header_size) {
        c->header_size = c->scan.at;
        r = nm_msgpack_scan(&c->scan, c->in.p, c->in.n);
    }
    if (r < 0)
        errx(1, "the response to %s is malformed", c->method->name);
    return r > 0;
}

static void session_on_data(struct session *s, struct call *c, const uint8_t *p,
                            uint32_t n)
{
    nm_buf_put(&c->in, p, n);
    c->received += n;
    if (call_is_complete(c)) {
        session_send_frame(s, FRAME_WINDOW, FLAG_FIN, c->stream, 0);
        HASH_DEL(s->calls, c);
        call_deliver(c);
        nm_buf_done(&c->in);
        free(c);
    } else if (c->received >= STREAM_WINDOW / 2) {
        session_send_frame(s, FRAME_WINDOW, 0, c->stream, c->received);
        c->received = 0;
    }
}

static void session_on_frame(struct session *s, const struct frame *f,
                             const uint8_t *body)
{
    struct call *c;

    HASH_FIND(hh, s->calls, &f->stream, sizeof f->stream, c);
    if (f->type == FRAME_PING && (f->flags & FLAG_SYN))
        session_send_frame(s, FRAME_PING, FLAG_ACK, 0, f->length);
    else if (f->flags & FLAG_SYN) /* Simulated nodes serve no requests. */
        session_send_frame(s, FRAME_WINDOW, FLAG_RST, f->stream, 0);
    else if (c && f->type == FRAME_DATA && f->length)
        session_on_data(s, c, body, f->length);
    else if (c && (f->flags & (FLAG_FIN | FLAG_RST)))
        errx(1, "the server has ended %s without a response", c->method->name);
}

static void session_on_input(struct link *l)
{
    struct session *s = NM_CONTAINER(l, struct session, link);
    size_t offset = 0;
    struct frame f;

    while (l->in.n - offset >= sizeof f) {
        size_t size = sizeof f;

        memcpy(&f, l->in.p + offset, sizeof f);
        f.flags = ntohs(f.flags);
        f.stream = ntohl(f.stream);
        f.length = ntohl(f.length);
        size += f.type == FRAME_DATA ? f.length : 0;
        if (l->in.n - offset < size)
            break;
        session_on_frame(s, &f, l->in.p + offset + sizeof f);
        offset += size;
    }
    nm_buf_drop(&l->in, offset);
}

size_t session_call(struct session *s, const struct method *m, const void *request,
                    void *arg)
{
    static struct nm_buf out;
    struct call *c = nm_alloc(sizeof *c);

    if (!s->next_stream) {
        link_connect(&s->link, s->address, session_on_input);
        link_write(&s->link, "\x06", 1); /* yamux; each stream begins with its kind */
        s->next_stream = 1;
    }
    c->stream = s->next_stream;
    c->method = m;
    c->arg = arg;
    s->next_stream += 2;
    HASH_ADD(hh, s->calls, stream, sizeof c->stream, c);
    nm_buf_clear(&out);
    nm_buf_putc(&out, 1); /* the kind of a stream with calls */
    nm_msgpack_put_map(&out, 2);
    nm_msgpack_put_str(&out, "Seq", strlen("Seq"));
    nm_msgpack_put_uint(&out, c->stream);
    nm_msgpack_put_str(&out, "ServiceMethod", strlen("ServiceMethod"));
    nm_msgpack_put_str(&out, m->name, strlen(m->name));
    nm_msgpack_encode(m->request, request, &out);
    if (out.n > STREAM_WINDOW)
        errx(1, "a request %s is larger than the window of its stream", m->name);
    session_send_frame(s, FRAME_WINDOW, FLAG_SYN, c->stream, 0);
    session_send_frame(s, FRAME_DATA, 0, c->stream, (uint32_t)out.n);
    link_write(&s->link, out.p, out.n);
    return out.n;
}
