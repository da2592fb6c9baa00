/* SPDX-License-Identifier: Apache-2.0 */
/* Forwards bytes in both directions between a task's unix socket and a network address,
 * without inspecting them:
 *
 *     task -- unix socket --> pair.ends[NEAR] <-> pair.ends[FAR] -- network --> address
 *
 * A side is paused while the other one has unsent bytes, so a pair holds little memory.
 * The limits for tasks count only the near side, so the far side must not outlive it.
 * [I1] A pair is freed when both of its connections have closed, which can be after its
 * relay was freed. */
#include "client/network/relay.h"

#include "net/net.h"

#define CONNECT_TIMEOUT (5 * NM_SECOND)

enum side { NEAR, FAR };

struct relay_pair;
struct relay_end {
    struct relay_pair *pair;
    struct net_conn *conn; /* NULL: closed, or not connected yet */
};
struct relay_pair {
    struct nm_list link; /* in relay->pairs */
    struct relay_end ends[2];
    struct net_dial *dial; /* the connection to the address is being established */
};
struct network_relay {
    struct net_listener *listener;
    struct net_loop *loop;
    struct nm_list pairs;
    char *address;
};

static struct relay_end *end_get_other(struct relay_end *end)
{
    return &end->pair->ends[end == &end->pair->ends[NEAR] ? FAR : NEAR];
}

static void pair_free_if_closed(struct relay_pair *pair)
{
    if (pair->dial || pair->ends[NEAR].conn || pair->ends[FAR].conn)
        return;
    nm_list_del(&pair->link);
    free(pair);
}

static void end_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct relay_end *other = end_get_other(arg);

    if (!other->conn) {
        net_pause(conn, true); /* the input waits until the other side is connected */
        return;
    }
    if (net_write(other->conn, in->p, in->n) > 0) {
        net_request_drain(other->conn);
        net_pause(conn, true);
    }
    nm_buf_drop(in, in->n);
}

static void end_on_drain(struct net_conn *conn, void *arg)
{
    struct relay_end *other = end_get_other(arg);

    (void)conn;
    if (other->conn)
        net_pause(other->conn, false);
}

static void end_on_closed(struct net_conn *conn, int err, void *arg)
{
    struct relay_end *end = arg, *other = end_get_other(end);

    (void)conn;
    (void)err;
    end->conn = NULL;
    if (end->pair->dial)
        net_dial_cancel(nm_take(&end->pair->dial));
    if (other->conn && other == &end->pair->ends[FAR])
        net_close(other->conn);
    else if (other->conn)
        net_finish(other->conn);
    pair_free_if_closed(end->pair);
}

static const struct net_conn_ops end_ops = { end_on_data, end_on_drain, end_on_closed };

static void pair_on_connected(struct net_conn *conn, const struct nm_error *error,
                              void *arg)
{
    struct relay_pair *pair = arg;

    pair->dial = NULL;
    if (!conn) {
        log_debug(CLIENT_LOG, "a task cannot be connected to a service of its node",
                  "reason", error->what, NULL);
        net_close(pair->ends[NEAR].conn);
        return;
    }
    pair->ends[FAR].conn = conn;
    net_start(conn, &end_ops, &pair->ends[FAR]);
    net_pause(pair->ends[NEAR].conn, false);
    net_redeliver(pair->ends[NEAR].conn);
}

static void relay_on_accept(struct net_conn *conn, void *arg)
{
    struct network_relay *relay = arg;
    struct relay_pair *pair = nm_alloc(sizeof *pair);

    *pair = (struct relay_pair){ .ends = { { pair, conn }, { pair, NULL } } };
    nm_list_add(&relay->pairs, &pair->link);
    pair->dial =
        net_dial(relay->loop, relay->address, CONNECT_TIMEOUT, pair_on_connected, pair);
    net_start(conn, &end_ops, &pair->ends[NEAR]);
}

struct network_relay *relay_new(struct client *client, int fd, const char *address)
{
    struct network_relay *relay = nm_alloc(sizeof *relay);

    *relay =
        (struct network_relay){ .loop = client->o.loop, .address = nm_strdup(address) };
    nm_list_init(&relay->pairs);
    relay->listener = net_listen_fd(relay->loop, fd, relay_on_accept, relay);
    if (!relay->listener) {
        relay_free(relay);
        return NULL;
    }
    return relay;
}

void relay_free(struct network_relay *relay)
{
    if (!relay)
        return;
    net_listener_free(relay->listener);
    NM_LIST_EACH_SAFE (i, &relay->pairs) {
        struct relay_pair *pair = NM_CONTAINER(i, struct relay_pair, link);

        nm_list_del(i);
        nm_list_init(i); /* the pair lives until its connections have closed */
        for (int side = NEAR; side <= FAR; side++)
            if (pair->ends[side].conn)
                net_close(pair->ends[side].conn);
    }
    free(relay->address);
    free(relay);
}
