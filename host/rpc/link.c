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
 * [M2] At most BACKLOG bytes are queued for a server that is too slow.
 * [M3] The sender replaces a connection that delivers nothing, and the receiver notices
 *      its end only later. That end is not reported: a follower would forget its leader,
 *      whose lease relies on the answers to the newer connection. */
#include "base/backoff.h"
#include "rpc/wire.h"

#define BACKLOG (64u << 20)
#define WAITING (4u << 20) /* bytes queued while connecting */
#define PAUSE_MIN (100 * NM_MILLISECOND)
#define PAUSE_MAX (3 * NM_SECOND)

struct link_peer {
    struct nm_list item;
    struct wire_links *links;
    uint64_t id;
    char address[LINK_ADDRESS_MAX];
    struct server_handshake *greet;
    struct net_conn *conn;
    struct nm_buf waiting;
    /* delay before the next connection attempt, and its earliest monotonic time;
     * nanoseconds */
    int64_t pause, not_before;
    bool leaving;
};

/* ---- sending ----------------------------------------------------------------------- */
static void peer_on_lost(struct link_peer *peer)
{
    int64_t now = env_mono(peer->links->server->env);

    nm_buf_done(&peer->waiting);
    peer->pause = nm_backoff_double(peer->pause, PAUSE_MIN, PAUSE_MAX);
    peer->not_before = now + peer->pause;
}

static void peer_discard_input(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    (void)conn;
    (void)arg;
    nm_buf_drop(in, in->n); /* the receiver of messages sends nothing here */
}

static void peer_on_closed(struct net_conn *conn, int err, void *arg)
{
    struct link_peer *peer = arg;

    (void)err;
    if (peer->leaving) {
        free(peer);
        return;
    }
    if (peer->conn == conn) {
        const struct rpc_links_options *options = &peer->links->o;

        peer->conn = NULL;
        peer_on_lost(peer);
        if (options->lost && peer->links->server->listeners_n)
            options->lost(peer->id, options->arg);
    }
}

static void peer_on_connected(struct net_conn *conn, const struct nm_error *error,
                              void *arg)
{
    static const struct net_conn_ops ops = { .data = peer_discard_input,
                                             .closed = peer_on_closed };
    struct link_peer *peer = arg;

    (void)error; /* refusals were reported already; the gossip reports dead servers */
    peer->greet = NULL;
    if (!conn) {
        peer_on_lost(peer);
        return;
    }
    peer->conn = conn;
    peer->pause = 0;
    net_set_ops(conn, &ops, peer);
    net_set_send_timeout(conn, LINK_SEND_TIMEOUT_NS);
    net_write(conn, "", 1); /* a zero byte selects the message protocol */
    net_write(conn, peer->waiting.p, peer->waiting.n);
    nm_buf_done(&peer->waiting);
}

static void peer_remove(struct link_peer *peer)
{
    nm_list_del(&peer->item);
    nm_buf_done(&peer->waiting);
    if (peer->greet)
        greet_cancel(peer->greet);
    peer->leaving = true;
    if (peer->conn)
        net_close(peer->conn);
    else
        free(peer);
}

static struct link_peer *peer_get_or_add(struct wire_links *links, uint64_t id,
                                         const char *address)
{
    struct link_peer *peer;

    NM_LIST_EACH (i, &links->peers) {
        peer = NM_CONTAINER(i, struct link_peer, item);
        if (peer->id != id)
            continue;
        if (!strcmp(peer->address, address))
            return peer;
        peer_remove(peer); /* the server has a new address */
        break;
    }
    peer = nm_alloc(sizeof *peer);
    peer->links = links;
    peer->id = id;
    snprintf(peer->address, sizeof peer->address, "%s", address);
    nm_list_add(&links->peers, &peer->item);
    return peer;
}

static void message_encode_length(uint8_t head[4], size_t n)
{
    for (int i = 0; i < 4; i++)
        head[i] = (uint8_t)(n >> (8 * i));
}

void rpc_link_send(struct rpc_server *server, uint64_t to, const char *address,
                   const void *bytes, size_t size)
{
    struct link_peer *peer;
    uint8_t head[4];

    nm_assert_loop();
    if (!server->links || !server->listeners_n)
        return;
    assert(size <= RPC_MESSAGE_MAX);
    peer = peer_get_or_add(server->links, to, address);
    message_encode_length(head, size);
    if (peer->conn) {
        if (net_backlog(peer->conn) > BACKLOG)
            return; /* [M2] */
        net_write(peer->conn, head, sizeof head);
        net_write(peer->conn, bytes, size);
        return;
    }
    if (!peer->greet && env_mono(server->env) < peer->not_before)
        return;
    if (peer->waiting.n + size <= WAITING) {
        nm_buf_put(&peer->waiting, head, sizeof head);
        nm_buf_put(&peer->waiting, bytes, size);
    }
    if (!peer->greet)
        peer->greet =
            greet_dial(server, address, server->links->o.region, peer_on_connected, peer);
}

/* ---- checking the identity of a server --------------------------------------------- */
struct link_proof {
    struct nm_list item;
    struct server_handshake *greet;
};

static void proof_on_closed(struct net_conn *conn, int err, void *arg)
{
    (void)conn;
    (void)err;
    (void)arg;
}

/* Closes the connection. It was needed only for the identity check, whose result
 * greet_dial() has reported. */
static void proof_on_result(struct net_conn *conn, const struct nm_error *error,
                            void *arg)
{
    static const struct net_conn_ops ops = { .data = peer_discard_input,
                                             .closed = proof_on_closed };
    struct link_proof *proof = arg;

    (void)error;
    if (conn) {
        net_set_ops(conn, &ops, NULL);
        net_finish(conn);
    }
    nm_list_del(&proof->item);
    free(proof);
}

void rpc_link_verify(struct rpc_server *server, const char *region, const char *address)
{
    struct link_proof *proof;

    if (!server->links || !server->listeners_n)
        return;
    proof = nm_alloc(sizeof *proof);
    nm_list_add(&server->links->proofs, &proof->item);
    proof->greet = greet_dial(server, address, region, proof_on_result, proof);
}

static void proofs_free(struct wire_links *links)
{
    NM_LIST_EACH_SAFE (i, &links->proofs) {
        struct link_proof *proof = NM_CONTAINER(i, struct link_proof, item);

        greet_cancel(proof->greet);
        nm_list_del(&proof->item);
        free(proof);
    }
}

/* ---- receiving --------------------------------------------------------------------- */
static void link_on_messages(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct wire_session *session = arg;
    const struct rpc_links_options *options = &session->server->links->o;

    while (in->n >= 4) {
        size_t n = (size_t)in->p[0] | (size_t)in->p[1] << 8 | (size_t)in->p[2] << 16 |
                   (size_t)in->p[3] << 24;

        if (n > RPC_MESSAGE_MAX) {
            net_close(conn);
            return;
        }
        if (in->n < 4 + n)
            return;
        options->message(session->server_id, in->p + 4, n, options->arg);
        nm_buf_drop(in, 4 + n);
    }
}

static void link_on_closed(struct net_conn *conn, int err, void *arg)
{
    struct wire_session *session = arg;
    const struct rpc_links_options *options = &session->server->links->o;

    (void)conn;
    (void)err;
    if (options->disconnected && session->server->listeners_n && !session->is_replaced)
        options->disconnected(session->server_id, options->arg);
    session->closed(session, session->arg);
}

void link_serve(struct wire_session *session, struct net_conn *conn, struct nm_buf *in)
{
    static const struct net_conn_ops ops = { .data = link_on_messages,
                                             .closed = link_on_closed };

    NM_LIST_EACH (i, &session->server->sessions) {
        struct wire_session *other = NM_CONTAINER(i, struct wire_session, item);

        if (other->server_id == session->server_id)
            other->is_replaced = other != session; /* [M3] */
    }
    net_set_ops(conn, &ops, session);
    link_on_messages(conn, in, session);
}

/* ---- calls ------------------------------------------------------------------------- */
struct rpc_caller *rpc_link_caller(struct rpc_server *server, const char *address)
{
    struct rpc_caller *caller;

    if (!server->links || !server->listeners_n)
        return NULL;
    caller = nm_map_get(server->links->callers, address);
    if (!caller) {
        caller = rpc_caller_new_link(server, address);
        nm_map_put(server->links->callers, address, caller);
    }
    return caller;
}

/* ---- starting and stopping --------------------------------------------------------- */
void link_report_refused(struct rpc_server *server, const char *who, const char *reason)
{
    const struct rpc_links_options *options = &server->links->o;
    const char *colon = strrchr(who, ':');
    _cleanup_free_ char *key =
        nm_asprintf("%.*s %s", (int)(colon ? colon - who : 0), who, reason);

    if (nm_map_count(server->links->refused) >= 256 ||
        nm_map_put(server->links->refused, key, server))
        return;
    if (options->refused)
        options->refused(who, reason, options->arg);
}

void rpc_links_start(struct rpc_server *server, const struct rpc_links_options *options)
{
    struct wire_links *links = nm_alloc(sizeof *links);

    assert(!server->links && server->loop && options->id);
    links->server = server;
    links->o = *options;
    nm_list_init(&links->peers);
    nm_list_init(&links->proofs);
    links->callers = nm_map_new();
    links->regions = nm_map_new();
    links->refused = nm_map_new();
    server->links = links;
}

static void callers_free(struct nm_map *map)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(map, &iter);) {
        struct rpc_caller *caller = iter.val;

        nm_map_del(map, iter.key);
        rpc_caller_free(caller);
    }
}

void links_close(struct wire_links *links)
{
    if (!links)
        return;
    while (!nm_list_empty(&links->peers))
        peer_remove(NM_CONTAINER(links->peers.next, struct link_peer, item));
    proofs_free(links);
    callers_free(links->callers);
    callers_free(links->regions);
}

void links_free(struct wire_links *links)
{
    if (!links)
        return;
    links_close(links);
    nm_map_free(links->callers);
    nm_map_free(links->regions);
    nm_map_free(links->refused);
    free(links);
}
