/* SPDX-License-Identifier: Apache-2.0 */
/* yamux: many streams over one connection. Compatible with hashicorp/yamux (its spec.md,
 * and the behavior of Nomad 2.0.5). Only files of the module rpc include it.
 *
 *   yamux_stream_open() of the dialer: IDs 1, 3, 5 ...      of the acceptor: IDs 2, 4, 6
 * ...
 *
 * Use it on the loop thread. Callbacks run when the session receives input, never inside
 * yamux_stream_open(), yamux_stream_write() or yamux_stream_end(). */
#ifndef RPC_YAMUX_H
#define RPC_YAMUX_H

#include "net/net.h"

/* bytes that a stream may send before the receiver extends its window */
#define YAMUX_WINDOW (256u << 10)
#define YAMUX_STREAMS_MAX 8192 /* open streams in one session; call.c divides them */
/* those of them that the other side opens, if this side has opened the connection.
 * Further streams are reset. */
#define YAMUX_REVERSE_STREAMS_MAX 2048
/* unsent bytes of the limited streams of one session: see yamux_stream_set_limited() */
#define YAMUX_UNSENT_MAX (256u << 20)

struct yamux;
struct yamux_stream;

/* A common limit for the unsent bytes of streams. The owner sets only `limit`; 0 means
 * net_get_buffer_limit(). */
struct yamux_budget {
    size_t limit, bytes;
    struct nm_list streams;
};

/* Frees the unused memory of a buffer, because the limits count only its bytes. */
void yamux_buffer_shrink(struct nm_buf *buffer);

struct yamux_ops {
    /* The other side has opened a stream. The callback must call yamux_stream_set_ops().
     */
    void (*opened)(struct yamux *yamux, struct yamux_stream *stream, void *arg);
    /* The connection is closed and every stream was notified; `yamux` is freed
     * afterwards. */
    void (*closed)(struct yamux *yamux, int err, void *arg);
};
struct yamux_stream_ops {
    /* Receives input. The callback removes the bytes that it has processed from the front
     * of `in` with nm_buf_drop(); the rest is delivered again with the next input. */
    void (*data)(struct yamux_stream *stream, struct nm_buf *in, void *arg);
    /* all queued data was sent; may be NULL */
    void (*drain)(struct yamux_stream *stream, void *arg);
    /* The other side sends no more data. `reset`: it also accepts no more data, or the
     * session is closed. The owner must still call yamux_stream_end(). A reset can follow
     * an end. */
    void (*ended)(struct yamux_stream *stream, bool reset, void *arg);
};

/* Creates a session and takes over the connection. Pass input that was already received
 * to yamux_input(). */
struct yamux *yamux_new(struct net_loop *loop, struct net_conn *conn, bool dialler,
                        const struct yamux_ops *ops, void *arg);
/* Sets the interval at which the session checks that the other side responds (default: 30
 * s). If a check has no response when the next one is due, the session closes. */
void yamux_set_ping_interval(struct yamux *yamux, int64_t every_ns);
/* Sends a ping. The session stays open if the other side does not respond to this one. */
void yamux_probe(struct yamux *yamux);
/* Returns the monotonic time at which the session has last received data. If this side
 * has opened the connection, pings of the other side do not count, but answers do. */
int64_t yamux_get_input_ns(const struct yamux *yamux);
void yamux_close(struct yamux *yamux);         /* `closed` is called later */
bool yamux_is_full(const struct yamux *yamux); /* no further stream can be opened */
/* Removes YAMUX_STREAMS_MAX from a session between servers. Such a session carries the
 * calls of many senders, and one of them must not use up the streams of the others. */
void yamux_lift_stream_limit(struct yamux *yamux);
bool yamux_has_stream_limit(const struct yamux *yamux);
size_t yamux_count_streams(const struct yamux *yamux);
/* Returns the bytes that count toward YAMUX_UNSENT_MAX. Visits each stream. */
size_t yamux_count_unsent(const struct yamux *yamux);
/* Makes the stream count in yamux_count_forwarded() until both sides have ended it. */
void yamux_stream_set_forwarded(struct yamux_stream *stream);
size_t yamux_count_forwarded(const struct yamux *yamux);
/* Processes input that the previous owner of the connection has received. */
void yamux_input(struct yamux *yamux, struct nm_buf *in);

/* Opens a stream. Returns NULL if there are too many streams or the session is closing.
 */
struct yamux_stream *yamux_stream_open(struct yamux *yamux,
                                       const struct yamux_stream_ops *ops, void *arg);
void yamux_stream_set_ops(struct yamux_stream *stream, const struct yamux_stream_ops *ops,
                          void *arg);
/* Queues data. Returns the number of bytes that were not sent yet. */
size_t yamux_stream_write(struct yamux_stream *stream, const void *data, size_t size);
/* Sets whether the stream counts toward YAMUX_UNSENT_MAX. If the other limited streams
 * exceed that limit, a long write to this stream closes the session. */
void yamux_stream_set_limited(struct yamux_stream *stream, bool limited);
/* Counts the stream toward the budget, also after yamux_stream_end(). Above the limit, a
 * later loop iteration resets the stream that has the most unsent bytes. */
void yamux_stream_set_budget(struct yamux_stream *stream, struct yamux_budget *budget);
/* Returns true if data waits for the other side. `drain` reports when this ends. */
bool yamux_stream_is_blocked(const struct yamux_stream *stream);
/* Stops or resumes extending the window of the other side, to slow it down. Data within
 * the current window is still delivered. */
void yamux_stream_pause(struct yamux_stream *stream, bool pause);
/* Ends our direction after the queued data (FIN). The caller must not use the stream any
 * more. Further input is discarded. */
void yamux_stream_end(struct yamux_stream *stream);
void yamux_stream_reset(
    struct yamux_stream *stream); /* like yamux_stream_end(), but at once and with RST */

#endif
