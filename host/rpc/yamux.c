/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the yamux protocol, which carries many streams over one connection. A frame
 * has a header of 12 bytes: version 0, type, flags (16 bits), stream (32), length (32),
 * in big endian.
 *
 * [I1] window_in is the number of bytes that the other side may still send. If it sends
 *      more, the session closes.
 * [I2] `out` holds data that waits for the other side's window (window_out).
 * [I3] A stream is freed when both sides have ended it, or at once after a reset. Frames
 *      for unknown streams are ignored.
 * [I4] Callbacks may end or reset their stream: `busy` delays freeing it.
 * [I5] Callbacks may end other streams too: loops that call them store IDs, never
 *      pointers.
 * [I6] A stream that we have ended discards its input and still extends the window.
 *      Otherwise the other side could never send its queued data and its own end. A reset
 *      would also achieve that, but can destroy our last data before it is read. */
#include "rpc/yamux.h"

#include <uthash.h>

enum { T_DATA, T_WINDOW, T_PING, T_GOAWAY };
enum { F_SYN = 1, F_ACK = 2, F_FIN = 4, F_RST = 8 };

#define HEADER 12
/* a body of up to this many bytes is sent in one write with its header */
#define JOINED_MAX 4096
/* unsent bytes that a stream may have even if YAMUX_UNSENT_MAX is exceeded */
#define SHORT_MAX (16u << 10)
/* Interval for pinging the peer: TCP does not report a peer that has disappeared. */
#define PING_EVERY (30 * NM_SECOND)

struct ystream {
    struct yamux *y;
    uint32_t id;
    UT_hash_handle hh;
    const struct ystream_ops *ops;
    void *arg;
    struct nm_buf in, out;
    size_t sent; /* bytes at the front of `out` that were passed to the connection */
    uint32_t window_in, window_out, consumed;
    bool ack_due; /* opened by the other side: our first frame must carry ACK */
    bool local_ended, remote_ended; /* we have ended it; they have ended it */
    bool reset, busy, fin_due;
    bool paused;  /* the window of the other side is not extended: ystream_pause() */
    bool limited; /* counts toward YAMUX_UNSENT_MAX */
    /* last event reported to the owner: 0 none, 1 the other side's end, 2 a reset */
    uint8_t notified;
};

struct yamux {
    struct net_loop *loop;
    struct net_conn *c;
    const struct yamux_ops *ops;
    void *arg;
    struct ystream *streams; /* by ID */
    uint32_t next_id, ping_id;
    bool dialler, closing;
    struct nm_timer ping;
    int64_t ping_every;
    bool ping_out;
    int err;
};

static void yamux_put_u32(uint8_t *p, uint32_t v)
{
    p[0] = (uint8_t)(v >> 24);
    p[1] = (uint8_t)(v >> 16);
    p[2] = (uint8_t)(v >> 8);
    p[3] = (uint8_t)v;
}

static uint32_t yamux_get_u32(const uint8_t *p)
{
    return (uint32_t)p[0] << 24 | (uint32_t)p[1] << 16 | (uint32_t)p[2] << 8 | p[3];
}

static void yamux_send_frame(struct yamux *y, int type, int flags, uint32_t id,
                             uint32_t length, const void *p)
{
    uint8_t frame[HEADER + JOINED_MAX];
    size_t joined = p && length <= JOINED_MAX ? length : 0;

    if (y->closing)
        return;
    frame[0] = frame[2] = 0;
    frame[1] = (uint8_t)type;
    frame[3] = (uint8_t)flags;
    yamux_put_u32(frame + 4, id);
    yamux_put_u32(frame + 8, length);
    /* Send a short body together with its header: each write costs a system call and a
     * packet, which is more than the work of a short RPC. */
    if (joined)
        memcpy(frame + HEADER, p, joined);
    net_write(y->c, frame, HEADER + joined);
    nm_wipe(frame + HEADER, joined); /* the body can contain secrets */
    if (p && !joined)
        net_write(y->c, p, length);
}

/* ---- streams ----------------------------------------------------------------------- */
static void ystream_free_if_done(struct ystream *s)
{
    if (s->busy || !s->local_ended || s->fin_due || (!s->remote_ended && !s->reset))
        return;
    HASH_DEL(s->y->streams, s);
    nm_buf_done(&s->in);
    nm_buf_done(&s->out);
    free(s);
}

static struct ystream *ystream_new(struct yamux *y, uint32_t id)
{
    struct ystream *s = nm_alloc(sizeof *s);

    s->y = y;
    s->id = id;
    s->window_in = s->window_out = YAMUX_WINDOW;
    HASH_ADD(hh, y->streams, id, sizeof s->id, s);
    return s;
}

static int ystream_take_ack_flag(struct ystream *s)
{
    int flags = s->ack_due ? F_ACK : 0;

    s->ack_due = false;
    return flags;
}

static size_t ystream_count_unsent(const struct ystream *s)
{
    return s->out.n - s->sent;
}

bool ystream_is_blocked(const struct ystream *s)
{
    return ystream_count_unsent(s) > 0;
}

/* Returns the number of bytes that the next frame can carry. A peer can grant any window
 * without reading, so an enlarged window counts only while the connection keeps up. */
static size_t ystream_get_frame_max(const struct ystream *s)
{
    if (s->window_out <= YAMUX_WINDOW)
        return s->window_out;
    return net_backlog(s->y->c) < NET_HIGH ? YAMUX_WINDOW : 0;
}

static void ystream_flush(struct ystream *s)
{
    while (ystream_count_unsent(s) && !s->reset && ystream_get_frame_max(s)) {
        uint32_t n = (uint32_t)NM_MIN(ystream_count_unsent(s), ystream_get_frame_max(s));

        yamux_send_frame(s->y, T_DATA, ystream_take_ack_flag(s), s->id, n,
                         s->out.p + s->sent);
        s->sent += n;
        s->window_out -= n;
    }
    /* Compact the buffer only if at least as many bytes were sent as remain. This keeps
     * the total time linear. */
    if (s->sent >= ystream_count_unsent(s)) {
        nm_buf_drop(&s->out, s->sent);
        s->sent = 0;
    }
    if (!s->out.n) /* An idle stream must not keep the memory of its longest message. */
        nm_buf_done(&s->out);
    if (s->fin_due && (!s->out.n || s->reset)) {
        s->fin_due = false;
        if (!s->reset)
            yamux_send_frame(s->y, T_WINDOW, ystream_take_ack_flag(s) | F_FIN, s->id, 0,
                             NULL);
    }
}

bool yamux_is_full(const struct yamux *y)
{
    return HASH_COUNT(y->streams) >= YAMUX_STREAMS_MAX;
}

struct ystream *ystream_open(struct yamux *y, const struct ystream_ops *ops, void *arg)
{
    struct ystream *s;

    if (y->closing || yamux_is_full(y))
        return NULL;
    s = ystream_new(y, y->next_id);
    y->next_id += 2;
    ystream_set_ops(s, ops, arg);
    yamux_send_frame(y, T_WINDOW, F_SYN, s->id, 0, NULL);
    return s;
}

void ystream_set_ops(struct ystream *s, const struct ystream_ops *ops, void *arg)
{
    s->ops = ops;
    s->arg = arg;
}

void ystream_set_limited(struct ystream *s, bool limited)
{
    s->limited = limited;
}

/* Returns true if the session cannot store `size` more bytes for this stream. The stream
 * itself does not count, so that a single message can have any length. */
static bool ystream_exceeds_limit(const struct ystream *s, size_t size)
{
    size_t total = net_backlog(s->y->c);

    if (!s->limited || ystream_count_unsent(s) + size <= SHORT_MAX)
        return false;
    for (const struct ystream *other = s->y->streams; other; other = other->hh.next)
        if (other != s && other->limited)
            total += ystream_count_unsent(other);
    return total > YAMUX_UNSENT_MAX;
}

size_t ystream_write(struct ystream *s, const void *p, size_t n)
{
    assert(!s->local_ended);
    if (!s->reset && !s->y->closing && ystream_exceeds_limit(s, n)) {
        s->y->err = -ENOBUFS;
        yamux_close(s->y);
    }
    if (s->reset || s->y->closing)
        return 0;
    nm_buf_put(&s->out, p, n);
    ystream_flush(s);
    return ystream_count_unsent(s) + net_backlog(s->y->c);
}

static void ystream_update_window(struct ystream *s);

void ystream_end(struct ystream *s)
{
    assert(!s->local_ended);
    s->local_ended = s->fin_due = true;
    s->reset = s->reset || s->y->closing;
    s->paused = false;
    ystream_update_window(s); /* [I6] */
    ystream_flush(s);
    ystream_free_if_done(s);
}

void ystream_reset(struct ystream *s)
{
    assert(!s->local_ended);
    if (!s->reset && !s->y->closing)
        yamux_send_frame(s->y, T_WINDOW, ystream_take_ack_flag(s) | F_RST, s->id, 0,
                         NULL);
    s->local_ended = s->reset = true;
    ystream_free_if_done(s);
}

/* Notifies the owner that the other side has ended the stream. If a reset follows that
 * end, notifies the owner again, because the other side now ignores our data. */
static void ystream_notify_end(struct ystream *s)
{
    if (s->local_ended || s->notified > s->reset)
        return;
    s->notified = 1 + s->reset;
    s->ops->ended(s, s->reset, s->arg);
}

/* Notifies the owner that all data was sent. The caller checks whether the stream has
 * ended meanwhile. */
static void ystream_notify_drain(struct ystream *s)
{
    s->busy = true;
    if (!s->local_ended && !s->out.n && s->ops->drain)
        s->ops->drain(s, s->arg);
    s->busy = false;
}

/* Lets the other side send more once half of the window was processed. */
static void ystream_update_window(struct ystream *s)
{
    if (s->reset || s->remote_ended || s->paused)
        return;
    if (s->local_ended)
        s->consumed = YAMUX_WINDOW - s->window_in;
    /* Extend the window although the input is not processed yet. Otherwise the rest of a
     * large message could never arrive. */
    if (s->in.n >= YAMUX_WINDOW / 2 && s->window_in < YAMUX_WINDOW / 2)
        s->consumed = YAMUX_WINDOW - s->window_in;
    if (s->consumed < YAMUX_WINDOW / 2)
        return;
    yamux_send_frame(s->y, T_WINDOW, ystream_take_ack_flag(s), s->id, s->consumed, NULL);
    s->window_in += s->consumed;
    s->consumed = 0;
}

void ystream_pause(struct ystream *s, bool pause)
{
    s->paused = pause;
    ystream_update_window(s);
}

static void ystream_on_flags(struct ystream *s, int flags)
{
    s->busy = true;
    if (flags & F_RST) {
        s->reset = s->remote_ended = true;
        s->fin_due = false; /* the queued data can no longer be sent */
    }
    if (flags & F_FIN)
        s->remote_ended = true;
    if (flags & (F_RST | F_FIN))
        ystream_notify_end(s);
    s->busy = false;
    ystream_free_if_done(s);
}

static void ystream_on_data(struct ystream *s, const uint8_t *p, uint32_t n)
{
    size_t before;

    s->window_in -= n;
    if (s->local_ended) {
        ystream_update_window(s); /* [I6] */
        return;
    }
    nm_buf_put(&s->in, p, n);
    before = s->in.n;
    s->busy = true;
    s->ops->data(s, &s->in, s->arg);
    s->busy = false;
    if (s->local_ended)
        return;
    s->consumed += (uint32_t)(before - s->in.n);
    /* Free the buffer: the stream of a blocking query receives no input for minutes. */
    if (!s->in.n)
        nm_buf_done(&s->in);
    ystream_update_window(s);
}

/* ---- frames ------------------------------------------------------------------------ */

/* Accepts a new stream of the other side (SYN). Returns NULL if the session must close.
 */
static struct ystream *yamux_accept_stream(struct yamux *y, uint32_t id)
{
    struct ystream *s;

    if (!id || yamux_is_full(y))
        return NULL;
    s = ystream_new(y, id);
    s->ack_due = s->busy = true;
    y->ops->opened(y, s, y->arg);
    s->busy = false;
    assert(s->ops);
    return s;
}

static void yamux_on_ping_frame(struct yamux *y, int flags, uint32_t value)
{
    if (flags & F_SYN)
        yamux_send_frame(y, T_PING, F_ACK, 0, value, NULL);
    else if (value == y->ping_id)
        y->ping_out = false;
}

/* Processes one whole frame. Returns false if it violates the protocol. */
static bool yamux_on_frame(struct yamux *y, const uint8_t *h, const uint8_t *body)
{
    int type = h[1], flags = h[2] << 8 | h[3];
    uint32_t id = yamux_get_u32(h + 4), length = yamux_get_u32(h + 8);
    struct ystream *s = NULL;

    if (type == T_PING) {
        yamux_on_ping_frame(y, flags, length);
        return true;
    }
    if (type == T_GOAWAY)
        return false;
    HASH_FIND(hh, y->streams, &id, sizeof id, s);
    if (flags & F_SYN) {
        if (s || (s = yamux_accept_stream(y, id)) == NULL)
            return false;
    }
    if (!s)
        return true;
    if (type == T_WINDOW) {
        if (length > UINT32_MAX - s->window_out)
            return false;
        s->window_out += length;
        ystream_flush(s);
        ystream_notify_drain(s);
    } else if (length) {
        if (length > s->window_in)
            return false;
        ystream_on_data(s, body, length);
    }
    ystream_on_flags(s, flags);
    return true;
}

void yamux_input(struct yamux *y, struct nm_buf *in)
{
    size_t at = 0;

    while (!y->closing && in->n - at >= HEADER) {
        const uint8_t *h = in->p + at;
        uint32_t body = h[1] == T_DATA ? yamux_get_u32(h + 8) : 0;

        if (h[0] != 0 || h[1] > T_GOAWAY || body > YAMUX_WINDOW) {
            yamux_close(y);
            break;
        }
        if (in->n - at < HEADER + (size_t)body)
            break;
        at += HEADER + body;
        if (!yamux_on_frame(y, h, h + HEADER))
            yamux_close(y);
    }
    nm_buf_drop(in, at);
}

/* ---- sessions ---------------------------------------------------------------------- */
static void yamux_on_data(struct net_conn *c, struct nm_buf *in, void *arg)
{
    (void)c;
    yamux_input(arg, in);
}

static void yamux_on_drain(struct net_conn *c, void *arg)
{
    struct yamux *y = arg;
    uint32_t n = 0, *ids = nm_alloc((HASH_COUNT(y->streams) + 1) * sizeof *ids);

    (void)c;
    /* [I5] The callbacks may end any stream of the session. */
    for (struct ystream *s = y->streams; s; s = s->hh.next)
        ids[n++] = s->id;
    for (uint32_t i = 0; i < n; i++) {
        struct ystream *s;

        HASH_FIND(hh, y->streams, &ids[i], sizeof ids[i], s);
        if (s) {
            ystream_flush(s);
            ystream_notify_drain(s);
            ystream_free_if_done(s);
        }
    }
    free(ids);
}

static void yamux_on_closed(struct net_conn *c, int err, void *arg)
{
    struct yamux *y = arg;
    struct ystream *s;

    (void)c;
    y->closing = true;
    env_timer_cancel(net_loop_env(y->loop), &y->ping);
    while ((s = y->streams) != NULL) { /* the callback may end other streams */
        s->busy = true;
        s->reset = s->remote_ended = true;
        ystream_notify_end(s);
        s->local_ended = true;
        s->fin_due = s->busy = false;
        ystream_free_if_done(s);
    }
    y->ops->closed(y, err ? err : y->err, y->arg);
    free(y);
}

static const struct net_conn_ops conn_ops = { .data = yamux_on_data,
                                              .drain = yamux_on_drain,
                                              .closed = yamux_on_closed };

/* Acknowledges the streams that have had no answer yet, such as blocking queries. Nomad
 * closes the whole session if a stream is not acknowledged within 75 seconds. */
static void yamux_acknowledge_streams(struct yamux *session)
{
    for (struct ystream *stream = session->streams; stream; stream = stream->hh.next)
        if (stream->ack_due && !stream->reset)
            yamux_send_frame(session, T_WINDOW, ystream_take_ack_flag(stream), stream->id,
                             0, NULL);
}

static void yamux_on_ping_timer(void *arg)
{
    struct yamux *y = arg;
    struct nm_env *env = net_loop_env(y->loop);

    if (y->ping_out) {
        y->err = -ETIMEDOUT;
        yamux_close(y);
        return;
    }
    yamux_acknowledge_streams(y);
    y->ping_out = true;
    /* The value is random, so that only a peer that reads can answer. */
    env->entropy(env, &y->ping_id, sizeof y->ping_id);
    yamux_send_frame(y, T_PING, F_SYN, 0, y->ping_id, NULL);
    env_timer(env, &y->ping, y->ping_every, yamux_on_ping_timer, y);
}

void yamux_set_ping_interval(struct yamux *y, int64_t every_ns)
{
    y->ping_every = every_ns;
    env_timer(net_loop_env(y->loop), &y->ping, every_ns, yamux_on_ping_timer, y);
}

struct yamux *yamux_new(struct net_loop *l, struct net_conn *c, bool dialler,
                        const struct yamux_ops *ops, void *arg)
{
    struct yamux *y = nm_alloc(sizeof *y);

    y->loop = l;
    y->c = c;
    y->dialler = dialler;
    y->ops = ops;
    y->arg = arg;
    y->next_id = dialler ? 1 : 2;
    yamux_set_ping_interval(y, PING_EVERY);
    net_set_ops(c, &conn_ops, y);
    return y;
}

void yamux_close(struct yamux *y)
{
    if (y->closing)
        return;
    y->closing = true;
    net_close(y->c);
}
