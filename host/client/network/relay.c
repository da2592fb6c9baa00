/* SPDX-License-Identifier: Apache-2.0 */
/* Forwards bytes in both directions between a task's unix socket and a network address,
 * without inspecting them:
 *
 *     task -- unix socket --> pair.ends[NEAR] <-> pair.ends[FAR] -- network --> address
 *
 * A side that sends faster than the other one receives is paused.
 * [I1] A pair is freed when both of its connections have closed, which can be after its
 * relay was freed. */
#include "client/network/relay.h"

#include "net/net.h"

#define CONNECT_TIMEOUT (5 * NM_SECOND)

enum side { NEAR, FAR };

struct pair;
struct end {
    struct pair *pair;
    struct net_conn *conn; /* NULL: closed, or not connected yet */
};
struct pair {
    struct nm_list link; /* in relay->pairs */
    struct end ends[2];
    struct net_dial *dial; /* the connection to the address is being established */
};
struct relay {
    struct net_listener *listener;
    struct net_loop *loop;
    struct nm_list pairs;
    char *address;
};

static struct end *end_get_other(struct end *e)
{
    return &e->pair->ends[e == &e->pair->ends[NEAR] ? FAR : NEAR];
}

static void pair_free_if_closed(struct pair *p)
{
    if (p->dial || p->ends[NEAR].conn || p->ends[FAR].conn)
        return;
    nm_list_del(&p->link);
    free(p);
}

static void end_on_data(struct net_conn *c, struct nm_buf *in, void *arg)
{
    struct end *other = end_get_other(arg);

    if (!other->conn) {
        net_pause(c, true); /* the input waits until the other side is connected */
        return;
    }
    if (net_write(other->conn, in->p, in->n) > NET_HIGH)
        net_pause(c, true);
    nm_buf_drop(in, in->n);
}

static void end_on_drain(struct net_conn *c, void *arg)
{
    struct end *other = end_get_other(arg);

    (void)c;
    if (other->conn)
        net_pause(other->conn, false);
}

static void end_on_closed(struct net_conn *c, int err, void *arg)
{
    struct end *e = arg, *other = end_get_other(e);

    (void)c;
    (void)err;
    e->conn = NULL;
    if (e->pair->dial)
        net_dial_cancel(nm_take(&e->pair->dial));
    if (other->conn)
        net_finish(other->conn);
    pair_free_if_closed(e->pair);
}

static const struct net_conn_ops end_ops = { end_on_data, end_on_drain, end_on_closed };

static void pair_on_connected(struct net_conn *c, const struct nm_error *e, void *arg)
{
    struct pair *p = arg;

    p->dial = NULL;
    if (!c) {
        log_debug(CLIENT_LOG, "a task cannot be connected to a service of its node",
                  "reason", e->what, NULL);
        net_close(p->ends[NEAR].conn);
        return;
    }
    p->ends[FAR].conn = c;
    net_start(c, &end_ops, &p->ends[FAR]);
    net_pause(p->ends[NEAR].conn, false);
    net_redeliver(p->ends[NEAR].conn);
}

static void relay_on_accept(struct net_conn *c, void *arg)
{
    struct relay *r = arg;
    struct pair *p = nm_alloc(sizeof *p);

    *p = (struct pair){ .ends = { { p, c }, { p, NULL } } };
    nm_list_add(&r->pairs, &p->link);
    p->dial = net_dial(r->loop, r->address, CONNECT_TIMEOUT, pair_on_connected, p);
    net_start(c, &end_ops, &p->ends[NEAR]);
}

struct relay *relay_new(struct client *c, int fd, const char *address)
{
    struct relay *r = nm_alloc(sizeof *r);

    *r = (struct relay){ .loop = c->o.loop, .address = nm_strdup(address) };
    nm_list_init(&r->pairs);
    r->listener = net_listen_fd(r->loop, fd, relay_on_accept, r);
    if (!r->listener) {
        relay_free(r);
        return NULL;
    }
    return r;
}

void relay_free(struct relay *r)
{
    if (!r)
        return;
    net_listener_free(r->listener);
    NM_LIST_EACH_SAFE(i, &r->pairs)
    {
        struct pair *p = NM_CONTAINER(i, struct pair, link);

        nm_list_del(i);
        nm_list_init(i); /* the pair lives until its connections have closed */
        for (int side = NEAR; side <= FAR; side++)
            if (p->ends[side].conn)
                net_close(p->ends[side].conn);
    }
    free(r->address);
    free(r);
}
