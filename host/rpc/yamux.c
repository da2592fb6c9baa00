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

#include "base/logging/log.h"

enum { T_DATA, T_WINDOW, T_PING, T_GOAWAY };
enum { F_SYN = 1, F_ACK = 2, F_FIN = 4, F_RST = 8 };

#define HEADER 12
/* a body of up to this many bytes is sent in one write with its header */
#define JOINED_MAX 4096
/* bytes that a stream can keep even above YAMUX_UNSENT_MAX or UNPROCESSED_MAX */
#define SHORT_MAX (16u << 10)
/* Streams with a budget send in rounds of this size while the connection has at least as
 * much to send. The windows of thousands of them would exceed its limits. A round ends
 * when its bytes have left, so other output cannot stop these streams. */
#define ROUND_BYTES (8u << 20)
/* unprocessed input of an accepted session: the unfinished answers of a node */
#define UNPROCESSED_MAX (128u << 20)
/* Interval for pinging the peer: TCP does not report a peer that has disappeared. */
#define PING_EVERY (30 * NM_SECOND)
/* Pings that get an answer in one read. Each answer needs a system call. */
#define PING_ANSWERS_MAX 100
/* After this many frames, the session reads no more in the same loop iteration. */
#define BATCH_FRAMES_MAX 1024

struct yamux_stream {
    struct yamux *yamux;
    uint32_t id;
    UT_hash_handle hh;
    const struct yamux_stream_ops *ops;
    void *arg;
    struct nm_buf in, out;
    size_t sent; /* bytes at the front of `out` that were passed to the connection */
    size_t held; /* share of yamux->held */
    size_t unprocessed;          /* share of yamux->unprocessed */
    struct yamux_budget *budget; /* can be NULL */
    struct nm_list budget_item;
    struct nm_timer budget_check;
    /* set while the stream has no owner and waits for the end of the other side */
    struct net_charge charge;
    size_t budget_bytes; /* share of budget->bytes */
    uint32_t window_in, window_out;
    struct nm_list waiting_item; /* in yamux->waiting */
    bool ack_due; /* opened by the other side: our first frame must carry ACK */
    bool local_ended, remote_ended; /* we have ended it; they have ended it */
    bool reset, busy, fin_due;
    bool paused;  /* the window of the other side is not extended: yamux_stream_pause() */
    bool limited; /* counts toward YAMUX_UNSENT_MAX */
    size_t *counter; /* a member of `yamux` that counts this stream, or NULL */
    /* last event reported to the owner: 0 none, 1 the other side's end, 2 a reset */
    uint8_t notified;
};

struct yamux {
    struct net_loop *loop;
    struct net_conn *conn;
    const struct yamux_ops *ops;
    void *arg;
    struct yamux_stream *streams; /* by ID */
    size_t held;                  /* bytes in the `out` of streams without a budget */
    size_t unprocessed;           /* bytes in the `in` of all streams */
    size_t accepted_count, forwarded_count; /* of `streams` */
    uint64_t written_bytes;                 /* of all frames */
    uint64_t round_end; /* written_bytes after the last frame of the round */
    size_t round_bytes; /* see ROUND_BYTES */
    /* streams whose output waits for the connection, the longest waiting one first */
    struct nm_list waiting;
    uint32_t next_id, ping_id;
    bool dialler, closing;
    bool is_unlimited; /* yamux_lift_stream_limit() was called */
    struct nm_timer ping;
    int64_t ping_every;
    int64_t input_ns; /* monotonic time of the last input */
    bool ping_out;
    size_t ping_count;        /* pings of the other side in the current read */
    size_t batch_frame_count; /* frames since the last net_yield() */
    int err;
};

static void yamux_put_u32(uint8_t *data, uint32_t value)
{
    data[0] = (uint8_t)(value >> 24);
    data[1] = (uint8_t)(value >> 16);
    data[2] = (uint8_t)(value >> 8);
    data[3] = (uint8_t)value;
}

static uint32_t yamux_get_u32(const uint8_t *data)
{
    return (uint32_t)data[0] << 24 | (uint32_t)data[1] << 16 | (uint32_t)data[2] << 8 |
           data[3];
}

static void yamux_send_frame(struct yamux *yamux, int type, int flags, uint32_t id,
                             uint32_t length, const void *data)
{
    uint8_t frame[HEADER + JOINED_MAX];
    size_t joined = data && length <= JOINED_MAX ? length : 0;

    if (yamux->closing)
        return;
    yamux->written_bytes += HEADER + (data ? length : 0);
    frame[0] = frame[2] = 0;
    frame[1] = (uint8_t)type;
    frame[3] = (uint8_t)flags;
    yamux_put_u32(frame + 4, id);
    yamux_put_u32(frame + 8, length);
    /* Send a short body together with its header: each write costs a system call and a
     * packet, which is more than the work of a short RPC. */
    if (joined)
        memcpy(frame + HEADER, data, joined);
    net_write(yamux->conn, frame, HEADER + joined);
    nm_wipe(frame + HEADER, joined); /* the body can contain secrets */
    if (data && !joined)
        net_write(yamux->conn, data, length);
}

/* ---- streams ----------------------------------------------------------------------- */
static size_t yamux_stream_count_unsent(const struct yamux_stream *stream)
{
    return stream->out.n - stream->sent;
}

void yamux_buffer_shrink(struct nm_buf *buffer)
{
    struct nm_buf rest = { 0 };

    if (buffer->n > buffer->cap / 4)
        return;
    nm_buf_put(&rest, buffer->p, buffer->n);
    nm_buf_done(buffer);
    *buffer = rest;
}

/* Updates the stream's share of each common limit. */
static void yamux_stream_report_buffers(struct yamux_stream *stream)
{
    struct yamux *yamux = stream->yamux;
    /* A budget ends only the stream, but the limit for held output closes the session. */
    size_t held = stream->budget ? 0 : stream->out.n;

    yamux->held += held - stream->held;
    stream->held = held;
    yamux->unprocessed += stream->in.n - stream->unprocessed;
    stream->unprocessed = stream->in.n;
    net_set_held_output(yamux->conn, yamux->held + yamux->unprocessed);
    if (stream->budget) {
        stream->budget->bytes += yamux_stream_count_unsent(stream) - stream->budget_bytes;
        stream->budget_bytes = yamux_stream_count_unsent(stream);
    }
}

static void yamux_stream_drop_output(struct yamux_stream *stream)
{
    nm_buf_done(&stream->out);
    stream->sent = 0;
    yamux_stream_report_buffers(stream);
}

static void yamux_stream_free_if_done(struct yamux_stream *stream)
{
    if (stream->busy || !stream->local_ended || stream->fin_due ||
        (!stream->remote_ended && !stream->reset))
        return;
    HASH_DEL(stream->yamux->streams, stream);
    if (stream->counter)
        --*stream->counter;
    nm_buf_done(&stream->in);
    yamux_stream_drop_output(stream);
    nm_list_del(&stream->budget_item);
    nm_list_del(&stream->waiting_item);
    net_charge_release(&stream->charge);
    env_timer_cancel(net_loop_env(stream->yamux->loop), &stream->budget_check);
    free(stream);
}

static struct yamux_stream *yamux_stream_new(struct yamux *yamux, uint32_t id)
{
    struct yamux_stream *stream = nm_alloc(sizeof *stream);

    stream->yamux = yamux;
    stream->id = id;
    stream->window_in = stream->window_out = YAMUX_WINDOW;
    HASH_ADD(hh, yamux->streams, id, sizeof stream->id, stream);
    return stream;
}

static int yamux_stream_take_ack_flag(struct yamux_stream *stream)
{
    int flags = stream->ack_due ? F_ACK : 0;

    stream->ack_due = false;
    return flags;
}

bool yamux_stream_is_blocked(const struct yamux_stream *stream)
{
    return yamux_stream_count_unsent(stream) > 0;
}

/* Returns the number of bytes that the next frame can carry. A peer can grant any window
 * without reading, so an enlarged window counts only while the connection keeps up. */
static size_t yamux_stream_get_frame_max(const struct yamux_stream *stream)
{
    if (stream->budget && yamux_stream_count_unsent(stream) > SHORT_MAX &&
        stream->yamux->round_bytes >= ROUND_BYTES &&
        net_backlog(stream->yamux->conn) >= ROUND_BYTES)
        return 0;
    if (stream->window_out <= YAMUX_WINDOW)
        return stream->window_out;
    return net_backlog(stream->yamux->conn) < NET_HIGH ? YAMUX_WINDOW : 0;
}

static void yamux_stream_flush(struct yamux_stream *stream)
{
    while (yamux_stream_count_unsent(stream) && !stream->reset &&
           yamux_stream_get_frame_max(stream)) {
        uint32_t n = (uint32_t)NM_MIN(yamux_stream_count_unsent(stream),
                                      yamux_stream_get_frame_max(stream));

        yamux_send_frame(stream->yamux, T_DATA, yamux_stream_take_ack_flag(stream),
                         stream->id, n, stream->out.p + stream->sent);
        stream->sent += n;
        stream->window_out -= n;
        nm_list_del(&stream->waiting_item);
        if (stream->budget && stream->yamux->round_bytes < ROUND_BYTES) {
            stream->yamux->round_bytes += n;
            stream->yamux->round_end = stream->yamux->written_bytes;
        }
    }
    if (!yamux_stream_count_unsent(stream) || !stream->window_out)
        nm_list_del(&stream->waiting_item);
    else if (!stream->waiting_item.next)
        nm_list_add(&stream->yamux->waiting, &stream->waiting_item);
    /* Compact the buffer only if at least as many bytes were sent as remain. This keeps
     * the total time linear. */
    if (stream->sent >= yamux_stream_count_unsent(stream)) {
        nm_buf_drop(&stream->out, stream->sent);
        stream->sent = 0;
    }
    yamux_buffer_shrink(&stream->out);
    yamux_stream_report_buffers(stream);
    if (stream->fin_due && (!stream->out.n || stream->reset)) {
        stream->fin_due = false;
        if (!stream->reset)
            yamux_send_frame(stream->yamux, T_WINDOW,
                             yamux_stream_take_ack_flag(stream) | F_FIN, stream->id, 0,
                             NULL);
    }
}

bool yamux_is_full(const struct yamux *yamux)
{
    return !yamux->is_unlimited && HASH_COUNT(yamux->streams) >= YAMUX_STREAMS_MAX;
}

void yamux_lift_stream_limit(struct yamux *yamux)
{
    yamux->is_unlimited = true;
}

bool yamux_has_stream_limit(const struct yamux *yamux)
{
    return !yamux->is_unlimited;
}

size_t yamux_count_streams(const struct yamux *yamux)
{
    return HASH_COUNT(yamux->streams);
}

size_t yamux_count_forwarded(const struct yamux *yamux)
{
    return yamux->forwarded_count;
}

void yamux_stream_set_forwarded(struct yamux_stream *stream)
{
    stream->counter = &stream->yamux->forwarded_count;
    ++*stream->counter;
}

struct yamux_stream *yamux_stream_open(struct yamux *yamux,
                                       const struct yamux_stream_ops *ops, void *arg)
{
    struct yamux_stream *stream;

    if (yamux->closing || yamux_is_full(yamux))
        return NULL;
    stream = yamux_stream_new(yamux, yamux->next_id);
    yamux->next_id += 2;
    yamux_stream_set_ops(stream, ops, arg);
    yamux_send_frame(yamux, T_WINDOW, F_SYN, stream->id, 0, NULL);
    return stream;
}

void yamux_stream_set_ops(struct yamux_stream *stream, const struct yamux_stream_ops *ops,
                          void *arg)
{
    stream->ops = ops;
    stream->arg = arg;
}

void yamux_stream_set_limited(struct yamux_stream *stream, bool limited)
{
    stream->limited = limited;
}

void yamux_stream_set_budget(struct yamux_stream *stream, struct yamux_budget *budget)
{
    if (!budget->limit)
        budget->limit = net_get_buffer_limit(stream->yamux->loop);
    if (!budget->streams.next)
        nm_list_init(&budget->streams);
    stream->budget = budget;
    nm_list_add(&budget->streams, &stream->budget_item);
}

static void yamux_stream_on_flags(struct yamux_stream *stream, int flags);

/* Resets the stream, and notifies its owner if it has one. */
static void yamux_stream_abort(struct yamux_stream *stream)
{
    yamux_stream_drop_output(stream);
    yamux_send_frame(stream->yamux, T_WINDOW, F_RST, stream->id, 0, NULL);
    yamux_stream_on_flags(stream, F_RST);
}

static void yamux_stream_on_charge_end(struct net_charge *charge)
{
    yamux_stream_abort(NM_CONTAINER(charge, struct yamux_stream, charge));
}

static void yamux_budget_enforce(void *arg)
{
    struct yamux_budget *budget = arg;

    while (budget->bytes > budget->limit) {
        struct yamux_stream *largest = NULL;

        NM_LIST_EACH (item, &budget->streams) {
            struct yamux_stream *stream =
                NM_CONTAINER(item, struct yamux_stream, budget_item);

            if (!largest || stream->budget_bytes > largest->budget_bytes)
                largest = stream;
        }
        assert(largest);
        log_warn("rpc", "ending a stream: too much data of all streams is unread", "peer",
                 net_peer(largest->yamux->conn), NULL);
        yamux_stream_abort(largest);
    }
}

size_t yamux_count_unsent(const struct yamux *yamux)
{
    size_t total = net_backlog(yamux->conn);

    for (const struct yamux_stream *stream = yamux->streams; stream;
         stream = stream->hh.next)
        if (stream->limited)
            total += yamux_stream_count_unsent(stream);
    return total;
}

/* Returns true if the session cannot store `size` more bytes for this stream. The stream
 * itself does not count, so that a single message can have any length. */
static bool yamux_stream_exceeds_limit(const struct yamux_stream *stream, size_t size)
{
    size_t own = yamux_stream_count_unsent(stream);

    return stream->limited && own + size > SHORT_MAX &&
           yamux_count_unsent(stream->yamux) - own > YAMUX_UNSENT_MAX;
}

size_t yamux_stream_write(struct yamux_stream *stream, const void *data, size_t size)
{
    assert(!stream->local_ended);
    if (!stream->reset && !stream->yamux->closing &&
        yamux_stream_exceeds_limit(stream, size)) {
        log_warn("rpc", "closing a connection: too many of its answers are unread",
                 "peer", net_peer(stream->yamux->conn), NULL);
        stream->yamux->err = -ENOBUFS;
        yamux_close(stream->yamux);
    }
    if (stream->reset || stream->yamux->closing)
        return 0;
    nm_buf_put(&stream->out, data, size);
    yamux_stream_flush(stream);
    if (stream->budget && stream->budget->bytes > stream->budget->limit &&
        !stream->budget_check.armed)
        env_timer(net_loop_env(stream->yamux->loop), &stream->budget_check, 0,
                  yamux_budget_enforce, stream->budget);
    return yamux_stream_count_unsent(stream) + net_backlog(stream->yamux->conn);
}

static void yamux_stream_update_window(struct yamux_stream *stream);

void yamux_stream_end(struct yamux_stream *stream)
{
    assert(!stream->local_ended);
    stream->local_ended = stream->fin_due = true;
    stream->reset = stream->reset || stream->yamux->closing;
    stream->paused = false;
    yamux_stream_update_window(stream); /* [I6] */
    yamux_stream_flush(stream);
    if (!stream->yamux->dialler && !stream->yamux->is_unlimited && !stream->reset &&
        (!stream->remote_ended || stream->fin_due)) {
        stream->charge.end = yamux_stream_on_charge_end;
        net_charge_set(stream->yamux->loop, &stream->charge,
                       net_peer(stream->yamux->conn), sizeof *stream);
    }
    yamux_stream_free_if_done(stream);
}

void yamux_stream_reset(struct yamux_stream *stream)
{
    assert(!stream->local_ended);
    if (!stream->reset && !stream->yamux->closing)
        yamux_send_frame(stream->yamux, T_WINDOW,
                         yamux_stream_take_ack_flag(stream) | F_RST, stream->id, 0, NULL);
    stream->local_ended = stream->reset = true;
    yamux_stream_free_if_done(stream);
}

/* Notifies the owner that the other side has ended the stream. If a reset follows that
 * end, notifies the owner again, because the other side now ignores our data. */
static void yamux_stream_notify_end(struct yamux_stream *stream)
{
    if (stream->local_ended || stream->notified > stream->reset)
        return;
    stream->notified = 1 + stream->reset;
    stream->ops->ended(stream, stream->reset, stream->arg);
}

/* Notifies the owner that all data was sent. The caller checks whether the stream has
 * ended meanwhile. */
static void yamux_stream_notify_drain(struct yamux_stream *stream)
{
    stream->busy = true;
    if (!stream->local_ended && !stream->out.n && stream->ops->drain)
        stream->ops->drain(stream, stream->arg);
    stream->busy = false;
}

/* Lets the other side send more once it has used half of the window. Unprocessed input
 * does not count, because the rest of a large message could never arrive. */
static void yamux_stream_update_window(struct yamux_stream *stream)
{
    if (stream->reset || stream->remote_ended || stream->paused ||
        stream->window_in > YAMUX_WINDOW / 2)
        return;
    yamux_send_frame(stream->yamux, T_WINDOW, yamux_stream_take_ack_flag(stream),
                     stream->id, YAMUX_WINDOW - stream->window_in, NULL);
    stream->window_in = YAMUX_WINDOW;
}

void yamux_stream_pause(struct yamux_stream *stream, bool pause)
{
    stream->paused = pause;
    yamux_stream_update_window(stream);
}

static void yamux_stream_on_flags(struct yamux_stream *stream, int flags)
{
    stream->busy = true;
    if (flags & F_RST) {
        stream->reset = stream->remote_ended = true;
        stream->fin_due = false; /* the queued data can no longer be sent */
    }
    if (flags & F_FIN)
        stream->remote_ended = true;
    if (flags & (F_RST | F_FIN))
        yamux_stream_notify_end(stream);
    stream->busy = false;
    yamux_stream_free_if_done(stream);
}

static void yamux_stream_on_data(struct yamux_stream *stream, const uint8_t *data,
                                 uint32_t size)
{
    stream->window_in -= size;
    if (stream->local_ended) {
        yamux_stream_update_window(stream); /* [I6] */
        return;
    }
    nm_buf_put(&stream->in, data, size);
    stream->busy = true;
    stream->ops->data(stream, &stream->in, stream->arg);
    stream->busy = false;
    if (stream->local_ended)
        nm_buf_done(&stream->in);
    yamux_stream_report_buffers(stream);
    if (stream->local_ended)
        return;
    yamux_buffer_shrink(&stream->in);
    yamux_stream_update_window(stream);
}

/* ---- frames ------------------------------------------------------------------------ */

/* Accepts a new stream of the other side (SYN). Returns NULL if the session must close.
 */
static struct yamux_stream *yamux_accept_stream(struct yamux *yamux, uint32_t id)
{
    struct yamux_stream *stream;

    if (!id || yamux_is_full(yamux))
        return NULL;
    stream = yamux_stream_new(yamux, id);
    stream->counter = &yamux->accepted_count;
    ++*stream->counter;
    stream->ack_due = stream->busy = true;
    yamux->ops->opened(yamux, stream, yamux->arg);
    stream->busy = false;
    assert(stream->ops);
    return stream;
}

static void yamux_on_ping_frame(struct yamux *yamux, int flags, uint32_t value)
{
    if (flags & F_SYN) {
        if (yamux->ping_count++ < PING_ANSWERS_MAX)
            yamux_send_frame(yamux, T_PING, F_ACK, 0, value, NULL);
    } else if (value == yamux->ping_id) {
        yamux->ping_out = false;
    }
}

/* Processes one whole frame. Returns false if it violates the protocol. */
static bool yamux_on_frame(struct yamux *yamux, const uint8_t *h, const uint8_t *body)
{
    int type = h[1], flags = h[2] << 8 | h[3];
    uint32_t id = yamux_get_u32(h + 4), length = yamux_get_u32(h + 8);
    struct yamux_stream *stream = NULL;

    if (type == T_PING) {
        yamux_on_ping_frame(yamux, flags, length);
        return true;
    }
    if (type == T_GOAWAY)
        return false;
    HASH_FIND(hh, yamux->streams, &id, sizeof id, stream);
    if ((flags & F_SYN) && !stream && yamux->dialler && !yamux->is_unlimited &&
        yamux->accepted_count >= YAMUX_REVERSE_STREAMS_MAX) {
        yamux_send_frame(yamux, T_WINDOW, F_RST, id, 0, NULL);
    } else if (flags & F_SYN) {
        if (stream || (stream = yamux_accept_stream(yamux, id)) == NULL)
            return false;
    }
    if (!stream)
        return true;
    if (type == T_WINDOW) {
        if (length > UINT32_MAX - stream->window_out)
            return false;
        stream->window_out += length;
        yamux_stream_flush(stream);
        yamux_stream_notify_drain(stream);
    } else if (length) {
        if (length > stream->window_in)
            return false;
        yamux_stream_on_data(stream, body, length);
        /* The session stays open, because a job can cause long answers of its node. */
        if (!yamux->dialler && yamux->unprocessed > UNPROCESSED_MAX &&
            stream->in.n > SHORT_MAX) {
            yamux_send_frame(yamux, T_WINDOW, F_RST, id, 0, NULL);
            flags |= F_RST;
        }
    }
    yamux_stream_on_flags(stream, flags);
    return true;
}

static bool input_has_only_pings(const struct nm_buf *in)
{
    size_t at = 0;

    while (in->n - at >= HEADER && in->p[at + 1] == T_PING && (in->p[at + 3] & F_SYN))
        at += HEADER;
    return at == in->n;
}

void yamux_input(struct yamux *yamux, struct nm_buf *in)
{
    size_t at = 0;

    /* A server also pings a client whose packets no longer arrive. */
    if (!yamux->dialler || !input_has_only_pings(in))
        yamux->input_ns = env_mono(net_loop_env(yamux->loop));
    yamux->ping_count = 0;
    while (!yamux->closing && in->n - at >= HEADER) {
        const uint8_t *h = in->p + at;
        uint32_t body = h[1] == T_DATA ? yamux_get_u32(h + 8) : 0;

        if (h[0] != 0 || h[1] > T_GOAWAY || body > YAMUX_WINDOW) {
            yamux_close(yamux);
            break;
        }
        if (in->n - at < HEADER + (size_t)body)
            break;
        at += HEADER + body;
        yamux->batch_frame_count++;
        if (!yamux_on_frame(yamux, h, h + HEADER)) {
            yamux->err = h[1] == T_GOAWAY ? 0 : -EPROTO;
            yamux_close(yamux);
        }
    }
    nm_buf_drop(in, at);
}

/* ---- sessions ---------------------------------------------------------------------- */
/* Begins a new round. The streams that have waited send first. */
static void yamux_on_drain(struct net_conn *conn, void *arg)
{
    struct yamux *yamux = arg;
    uint32_t n = 0, *ids = nm_alloc((HASH_COUNT(yamux->streams) + 1) * sizeof *ids);

    (void)conn;
    yamux->round_bytes = 0;
    /* [I5] The callbacks may end any stream of the session. */
    NM_LIST_EACH (item, &yamux->waiting)
        ids[n++] = NM_CONTAINER(item, struct yamux_stream, waiting_item)->id;
    for (struct yamux_stream *stream = yamux->streams; stream; stream = stream->hh.next)
        if (!stream->waiting_item.next)
            ids[n++] = stream->id;
    for (uint32_t i = 0; i < n; i++) {
        struct yamux_stream *stream;

        HASH_FIND(hh, yamux->streams, &ids[i], sizeof *ids, stream);
        if (stream) {
            yamux_stream_flush(stream);
            yamux_stream_notify_drain(stream);
            yamux_stream_free_if_done(stream);
        }
    }
    free(ids);
}

static void yamux_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct yamux *yamux = arg;

    yamux_input(yamux, in);
    if (!yamux->closing && yamux->round_bytes >= ROUND_BYTES &&
        yamux->round_end + net_backlog(conn) <= yamux->written_bytes)
        yamux_on_drain(conn, yamux);
    if (yamux->batch_frame_count < BATCH_FRAMES_MAX)
        return;
    /* libuv reads up to 32 times before it serves the next connection. */
    yamux->batch_frame_count = 0;
    net_yield(conn);
}

static void yamux_on_closed(struct net_conn *conn, int err, void *arg)
{
    struct yamux *yamux = arg;
    struct yamux_stream *stream;

    (void)conn;
    yamux->closing = true;
    env_timer_cancel(net_loop_env(yamux->loop), &yamux->ping);
    while ((stream = yamux->streams) != NULL) { /* the callback may end other streams */
        stream->busy = true;
        stream->reset = stream->remote_ended = true;
        yamux_stream_notify_end(stream);
        stream->local_ended = true;
        stream->fin_due = stream->busy = false;
        yamux_stream_free_if_done(stream);
    }
    yamux->ops->closed(yamux, err ? err : yamux->err, yamux->arg);
    free(yamux);
}

static const struct net_conn_ops conn_ops = { .data = yamux_on_data,
                                              .drain = yamux_on_drain,
                                              .closed = yamux_on_closed };

/* Acknowledges the streams that have had no answer yet, such as blocking queries. Nomad
 * closes the whole session if a stream is not acknowledged within 75 seconds. */
static void yamux_acknowledge_streams(struct yamux *session)
{
    for (struct yamux_stream *stream = session->streams; stream; stream = stream->hh.next)
        if (stream->ack_due && !stream->reset)
            yamux_send_frame(session, T_WINDOW, yamux_stream_take_ack_flag(stream),
                             stream->id, 0, NULL);
}

static void yamux_on_ping_timer(void *arg)
{
    struct yamux *yamux = arg;
    struct nm_env *env = net_loop_env(yamux->loop);

    if (yamux->ping_out) {
        yamux->err = -ETIMEDOUT;
        yamux_close(yamux);
        return;
    }
    yamux_acknowledge_streams(yamux);
    yamux->ping_out = true;
    /* The value is random, so that only a peer that reads can answer. */
    env->entropy(env, &yamux->ping_id, sizeof yamux->ping_id);
    yamux_send_frame(yamux, T_PING, F_SYN, 0, yamux->ping_id, NULL);
    env_timer(env, &yamux->ping, yamux->ping_every, yamux_on_ping_timer, yamux);
}

void yamux_set_ping_interval(struct yamux *yamux, int64_t every_ns)
{
    yamux->ping_every = every_ns;
    env_timer(net_loop_env(yamux->loop), &yamux->ping, every_ns, yamux_on_ping_timer,
              yamux);
}

void yamux_probe(struct yamux *yamux)
{
    if (!yamux->closing)
        yamux_send_frame(yamux, T_PING, F_SYN, 0, yamux->ping_id, NULL);
}

int64_t yamux_get_input_ns(const struct yamux *yamux)
{
    return yamux->input_ns;
}

struct yamux *yamux_new(struct net_loop *loop, struct net_conn *conn, bool dialler,
                        const struct yamux_ops *ops, void *arg)
{
    struct yamux *yamux = nm_alloc(sizeof *yamux);

    yamux->loop = loop;
    yamux->conn = conn;
    yamux->dialler = dialler;
    yamux->ops = ops;
    yamux->arg = arg;
    yamux->next_id = dialler ? 1 : 2;
    nm_list_init(&yamux->waiting);
    yamux_set_ping_interval(yamux, PING_EVERY);
    net_set_ops(conn, &conn_ops, yamux);
    return yamux;
}

void yamux_close(struct yamux *yamux)
{
    if (yamux->closing)
        return;
    yamux->closing = true;
    net_close(yamux->conn);
}
