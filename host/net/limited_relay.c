/* SPDX-License-Identifier: Apache-2.0 */
/* Copies bytes on the loop between a peer and a socket pair that a library reads. The
 * input of the peer is limited, and reaches the pair only in pieces that the owner
 * releases. A library that reads until its socket is empty therefore returns soon. */
#include "net/internal.h"

#define PIECE_BYTES (4u << 10)

struct limited_relay {
    struct net_conn *peer, *library; /* NULL: closed */
    struct nm_buf input;             /* of the peer, not released yet */
    size_t remaining_bytes;
    void (*on_input)(int error, void *arg); /* NULL after limited_relay_close() */
    void *arg;
};

static void limited_relay_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct limited_relay *relay = arg;

    if (conn == relay->peer) {
        size_t size = NM_MIN(in->n, relay->remaining_bytes);

        relay->remaining_bytes -= size;
        nm_buf_put(&relay->input, in->p, size);
        if (size < in->n)
            net_close(conn);
        relay->on_input(size < in->n ? -EFBIG : 0, relay->arg);
    } else if (relay->peer) {
        net_write(relay->peer, in->p, in->n);
    }
    nm_buf_clear(in);
}

bool limited_relay_release(struct limited_relay *relay)
{
    size_t size = NM_MIN(relay->input.n, PIECE_BYTES);

    if (!relay->library)
        return false;
    if (size) {
        net_write(relay->library, relay->input.p, size);
        nm_buf_drop(&relay->input, size);
    }
    if (!relay->input.n && !relay->peer) /* The library can still write. */
        net_finish_discard(relay->library);
    return relay->input.n > 0;
}

static void limited_relay_free_if_unused(struct limited_relay *relay)
{
    if (relay->peer || relay->library || relay->on_input)
        return;
    nm_buf_done(&relay->input);
    free(relay);
}

static void limited_relay_on_closed(struct net_conn *conn, int code, void *arg)
{
    struct limited_relay *relay = arg;
    bool is_peer = conn == relay->peer;

    if (is_peer)
        relay->peer = NULL;
    else
        relay->library = NULL;
    if (relay->on_input)
        relay->on_input(is_peer ? code : 0, relay->arg);
    limited_relay_free_if_unused(relay);
}

struct limited_relay *limited_relay_new(struct net_loop *loop, int peer_fd, int pair_fd,
                                        size_t bytes_max,
                                        void (*on_input)(int error, void *arg), void *arg)
{
    static const struct net_conn_ops ops = { .data = limited_relay_on_data,
                                             .closed = limited_relay_on_closed };
    struct limited_relay *relay = nm_alloc(sizeof *relay);

    *relay = (struct limited_relay){ .peer = net_open_fd(loop, peer_fd),
                                     .library = net_open_fd(loop, pair_fd),
                                     .remaining_bytes = bytes_max,
                                     .on_input = on_input,
                                     .arg = arg };
    net_start(relay->peer, &ops, relay);
    net_start(relay->library, &ops, relay);
    return relay;
}

void limited_relay_close(struct limited_relay *relay)
{
    if (!relay)
        return;
    relay->on_input = NULL;
    if (relay->peer)
        net_close(relay->peer);
    if (relay->library)
        net_close(relay->library);
    limited_relay_free_if_unused(relay);
}
