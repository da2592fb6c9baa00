/* SPDX-License-Identifier: Apache-2.0 */
/* Maintains the connections over which a server sends Raft messages and RPC calls to
 * other servers. There is one connection per direction and purpose, opened when needed.
 *
 *   rpc_link_send -> connected?  yes: send
 *                                no:  queue (bounded), connect, send the queue
 *                    lost, refused: a pause that doubles; the next message connects again
 *
 * [M1] A message arrives completely or not at all, in order while the connection exists.
 *      The sender must tolerate losses, as Raft does.
 * [M2] At most BACKLOG bytes are queued for a server that is too slow. */
#include "base/backoff.h"
#include "rpc/wire.h"

#define BACKLOG (64u << 20)
#define WAITING (4u << 20) /* bytes queued while connecting */
#define PAUSE_MIN (100 * NM_MILLISECOND)
#define PAUSE_MAX (3 * NM_SECOND)

struct peer {
    struct nm_list item;
    struct links *links;
    uint64_t id;
    char address[LINK_ADDRESS_MAX];
    struct greet *greet;
    struct net_conn *conn;
    struct nm_buf waiting;
    /* delay before the next connection attempt, and its earliest monotonic time;
     * nanoseconds */
    int64_t pause, not_before;
    bool leaving;
};

/* ---- sending ----------------------------------------------------------------------- */
static void peer_on_lost(struct peer *p)
{
    int64_t now = env_mono(p->links->server->env);

    nm_buf_done(&p->waiting);
    p->pause = nm_backoff_double(p->pause, PAUSE_MIN, PAUSE_MAX);
    p->not_before = now + p->pause;
}

static void peer_discard_input(struct net_conn *c, struct nm_buf *in, void *arg)
{
    (void)c;
    (void)arg;
    nm_buf_drop(in, in->n); /* the receiver of messages sends nothing here */
}

static void peer_on_closed(struct net_conn *c, int err, void *arg)
{
    struct peer *p = arg;

    (void)err;
    if (p->leaving) {
        free(p);
        return;
    }
    if (p->conn == c) {
        const struct rpc_links_options *o = &p->links->o;

        p->conn = NULL;
        peer_on_lost(p);
        if (o->lost && p->links->server->listeners_n)
            o->lost(p->id, o->arg);
    }
}

static void peer_on_connected(struct net_conn *c, const struct nm_error *e, void *arg)
{
    static const struct net_conn_ops ops = { .data = peer_discard_input,
                                             .closed = peer_on_closed };
    struct peer *p = arg;

    (void)e; /* refusals were reported already; the gossip reports dead servers */
    p->greet = NULL;
    if (!c) {
        peer_on_lost(p);
        return;
    }
    p->conn = c;
    p->pause = 0;
    net_set_ops(c, &ops, p);
    net_write(c, "", 1); /* a zero byte selects the message protocol */
    net_write(c, p->waiting.p, p->waiting.n);
    nm_buf_done(&p->waiting);
}

static void peer_remove(struct peer *p)
{
    nm_list_del(&p->item);
    nm_buf_done(&p->waiting);
    if (p->greet)
        greet_cancel(p->greet);
    p->leaving = true;
    if (p->conn)
        net_close(p->conn);
    else
        free(p);
}

static struct peer *peer_get_or_add(struct links *l, uint64_t id, const char *address)
{
    struct peer *p;

    NM_LIST_EACH(i, &l->peers)
    {
        p = NM_CONTAINER(i, struct peer, item);
        if (p->id != id)
            continue;
        if (!strcmp(p->address, address))
            return p;
        peer_remove(p); /* the server has a new address */
        break;
    }
    p = nm_alloc(sizeof *p);
    p->links = l;
    p->id = id;
    snprintf(p->address, sizeof p->address, "%s", address);
    nm_list_add(&l->peers, &p->item);
    return p;
}

static void message_encode_length(uint8_t head[4], size_t n)
{
    for (int i = 0; i < 4; i++)
        head[i] = (uint8_t)(n >> (8 * i));
}

void rpc_link_send(struct rpc_server *s, uint64_t to, const char *address,
                   const void *bytes, size_t n)
{
    struct peer *p;
    uint8_t head[4];

    nm_assert_loop();
    if (!s->links || !s->listeners_n)
        return;
    assert(n <= RPC_MESSAGE_MAX);
    p = peer_get_or_add(s->links, to, address);
    message_encode_length(head, n);
    if (p->conn) {
        if (net_backlog(p->conn) > BACKLOG)
            return; /* [M2] */
        net_write(p->conn, head, sizeof head);
        net_write(p->conn, bytes, n);
        return;
    }
    if (!p->greet && env_mono(s->env) < p->not_before)
        return;
    if (p->waiting.n + n <= WAITING) {
        nm_buf_put(&p->waiting, head, sizeof head);
        nm_buf_put(&p->waiting, bytes, n);
    }
    if (!p->greet)
        p->greet = greet_dial(s, address, s->links->o.region, peer_on_connected, p);
}

/* ---- checking the identity of a server --------------------------------------------- */
struct proof {
    struct nm_list item;
    struct greet *greet;
};

static void proof_on_closed(struct net_conn *c, int err, void *arg)
{
    (void)c;
    (void)err;
    (void)arg;
}

/* Closes the connection. It was needed only for the identity check, whose result
 * greet_dial() has reported. */
static void proof_on_result(struct net_conn *c, const struct nm_error *e, void *arg)
{
    static const struct net_conn_ops ops = { .data = peer_discard_input,
                                             .closed = proof_on_closed };
    struct proof *p = arg;

    (void)e;
    if (c) {
        net_set_ops(c, &ops, NULL);
        net_finish(c);
    }
    nm_list_del(&p->item);
    free(p);
}

void rpc_link_verify(struct rpc_server *s, const char *region, const char *address)
{
    struct proof *p;

    if (!s->links || !s->listeners_n)
        return;
    p = nm_alloc(sizeof *p);
    nm_list_add(&s->links->proofs, &p->item);
    p->greet = greet_dial(s, address, region, proof_on_result, p);
}

static void proofs_free(struct links *l)
{
    NM_LIST_EACH_SAFE(i, &l->proofs)
    {
        struct proof *p = NM_CONTAINER(i, struct proof, item);

        greet_cancel(p->greet);
        nm_list_del(&p->item);
        free(p);
    }
}

/* ---- receiving --------------------------------------------------------------------- */
static void link_on_messages(struct net_conn *c, struct nm_buf *in, void *arg)
{
    struct wire_session *s = arg;
    const struct rpc_links_options *o = &s->server->links->o;

    while (in->n >= 4) {
        size_t n = (size_t)in->p[0] | (size_t)in->p[1] << 8 | (size_t)in->p[2] << 16 |
                   (size_t)in->p[3] << 24;

        if (n > RPC_MESSAGE_MAX) {
            net_close(c);
            return;
        }
        if (in->n < 4 + n)
            return;
        o->message(s->server_id, in->p + 4, n, o->arg);
        nm_buf_drop(in, 4 + n);
    }
}

static void link_on_closed(struct net_conn *c, int err, void *arg)
{
    struct wire_session *s = arg;
    const struct rpc_links_options *o = &s->server->links->o;

    (void)c;
    (void)err;
    if (o->disconnected && s->server->listeners_n)
        o->disconnected(s->server_id, o->arg);
    s->closed(s, s->arg);
}

void link_serve(struct wire_session *s, struct net_conn *c, struct nm_buf *in)
{
    static const struct net_conn_ops ops = { .data = link_on_messages,
                                             .closed = link_on_closed };

    net_set_ops(c, &ops, s);
    link_on_messages(c, in, s);
}

/* ---- calls ------------------------------------------------------------------------- */
struct rpc_caller *rpc_link_caller(struct rpc_server *s, const char *address)
{
    struct rpc_caller *c;

    if (!s->links || !s->listeners_n)
        return NULL;
    c = nm_map_get(s->links->callers, address);
    if (!c) {
        c = rpc_caller_new_link(s, address);
        nm_map_put(s->links->callers, address, c);
    }
    return c;
}

/* ---- starting and stopping --------------------------------------------------------- */
void link_report_refused(struct rpc_server *s, const char *who, const char *reason)
{
    const struct rpc_links_options *o = &s->links->o;
    const char *colon = strrchr(who, ':');
    _cleanup_free_ char *key =
        nm_asprintf("%.*s %s", (int)(colon ? colon - who : 0), who, reason);

    if (nm_map_count(s->links->refused) >= 256 || nm_map_put(s->links->refused, key, s))
        return;
    if (o->refused)
        o->refused(who, reason, o->arg);
}

void rpc_links_start(struct rpc_server *s, const struct rpc_links_options *o)
{
    struct links *l = nm_alloc(sizeof *l);

    assert(!s->links && s->loop && o->id);
    l->server = s;
    l->o = *o;
    nm_list_init(&l->peers);
    nm_list_init(&l->proofs);
    l->callers = nm_map_new();
    l->regions = nm_map_new();
    l->refused = nm_map_new();
    s->links = l;
}

static void callers_free(struct nm_map *m)
{
    for (struct nm_map_iter i = { 0 }; nm_map_next(m, &i);) {
        struct rpc_caller *c = i.val;

        nm_map_del(m, i.key);
        rpc_caller_free(c);
    }
}

void links_close(struct links *l)
{
    if (!l)
        return;
    while (!nm_list_empty(&l->peers))
        peer_remove(NM_CONTAINER(l->peers.next, struct peer, item));
    proofs_free(l);
    callers_free(l->callers);
    callers_free(l->regions);
}

void links_free(struct links *l)
{
    if (!l)
        return;
    links_close(l);
    nm_map_free(l->callers);
    nm_map_free(l->regions);
    nm_map_free(l->refused);
    free(l);
}
