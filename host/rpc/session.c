/* SPDX-License-Identifier: Apache-2.0 */
/* Sessions: handles a connection from its first byte to its end, and records which
 * session belongs to which node.
 *
 *   accept --(5 s for the first byte)--> 1, 5: plain   3, 6: yamux   other: closed
 *                                        4: TLS; 4e: a server proves its identity;
 *                                        after either, the next byte selects again
 *
 * [I1] A session is in server->sessions until its connection is closed. */
#include "rpc/wire.h"

/* ---- nodes ------------------------------------------------------------------------- */
struct node_link {
    struct wire_session *session; /* NULL: this process */
    struct nm_list item;          /* in session->nodes */
    char id[];
};

void rpc_nodes_set(struct rpc_server *s, const char *node_id,
                   struct wire_session *session)
{
    struct node_link *l = nm_map_get(s->nodes, node_id);

    if (!l) {
        l = nm_alloc(sizeof *l + strlen(node_id) + 1);
        strcpy(l->id, node_id);
        nm_map_put(s->nodes, node_id, l);
    }
    l->session = session;
    nm_list_del(&l->item);
    if (session)
        nm_list_add(&session->nodes, &l->item);
}

void rpc_nodes_remove(struct rpc_server *s, struct wire_session *session)
{
    NM_LIST_EACH_SAFE(i, &session->nodes)
    {
        struct node_link *l = NM_CONTAINER(i, struct node_link, item);

        nm_list_del(&l->item);
        nm_map_del(s->nodes, l->id);
        free(l);
    }
}

void rpc_nodes_free(struct rpc_server *s)
{
    for (struct nm_map_iter i = { 0 }; nm_map_next(s->nodes, &i);)
        free(i.val);
    nm_map_free(s->nodes);
}

bool rpc_node_known(const struct rpc_server *s, const char *node_id)
{
    return nm_map_get(s->nodes, node_id) != NULL;
}

struct rpc_stream_call *rpc_stream_node(struct rpc_server *s, const char *node_id,
                                        enum rpc_method_id id, const void *req,
                                        const struct rpc_stream_events *ev, void *arg)
{
    struct node_link *l = nm_map_get(s->nodes, node_id);

    if (!l)
        return NULL;
    return l->session ? wire_stream(l->session, s->env, id, req, ev, arg)
                      : rpc_stream_local(s, id, req, ev, arg);
}

struct wire_session *rpc_node_session(struct rpc_server *s, const char *node_id,
                                      bool *ret_here)
{
    struct node_link *l = nm_map_get(s->nodes, node_id);

    *ret_here = l && !l->session;
    return l ? l->session : NULL;
}

struct rpc_peer wire_session_get_peer(const struct wire_session *s)
{
    struct rpc_peer peer = { .address = s->peer,
                             .server = s->server_id != 0,
                             .dialed = s->dialled,
                             .region = s->region };

    if (*s->holder.machine_id) {
        peer.machine_id = s->holder.machine_id;
        peer.node_pool = s->holder.node_pool;
        peer.has_client_certificate = s->holder.is_client;
        peer.has_server_certificate = s->holder.is_server;
    }
    return peer;
}

/* ---- banned machines --------------------------------------------------------------- */
void rpc_set_bans(struct rpc_server *s, const char *region, rpc_ban_fn *is_banned,
                  void *arg)
{
    s->region = region;
    s->is_banned = is_banned;
    s->ban_arg = arg;
}

bool wire_session_is_banned(const struct wire_session *s)
{
    return *s->holder.machine_id && !s->server_id && !*s->region &&
           s->server->is_banned &&
           s->server->is_banned(s->holder.machine_id, s->server->ban_arg);
}

void rpc_close_banned(struct rpc_server *s)
{
    NM_LIST_EACH_SAFE(item, &s->sessions)
    {
        struct wire_session *session = NM_CONTAINER(item, struct wire_session, item);

        if (wire_session_is_banned(session))
            wire_session_close(session);
    }
}

/* ---- creating and closing ---------------------------------------------------------- */
static struct wire_session *
session_new(struct net_loop *l, struct net_conn *c, struct rpc_server *server,
            void (*session_free)(struct wire_session *, void *), void *arg)
{
    struct wire_session *s = nm_alloc(sizeof *s);

    s->loop = l;
    s->server = server;
    s->closed = session_free;
    s->arg = arg;
    snprintf(s->peer, sizeof s->peer, "%s", net_peer(c));
    nm_list_init(&s->serving);
    nm_list_init(&s->nodes);
    return s;
}

static void session_on_stream(struct yamux *y, struct ystream *st, void *arg)
{
    (void)y;
    wire_serve(arg, st);
}

static void session_on_closed(struct yamux *y, int err, void *arg)
{
    struct wire_session *s = arg;

    (void)y;
    (void)err;
    s->y = NULL;
    s->closed(s, s->arg);
}

static const struct yamux_ops y_ops = { .opened = session_on_stream,
                                        .closed = session_on_closed };

struct wire_session *
wire_session_new_client(struct net_loop *l, struct net_conn *c, struct rpc_server *server,
                        void (*session_free)(struct wire_session *, void *), void *arg)
{
    struct wire_session *s = session_new(l, c, server, session_free, arg);

    s->modes = s->dialled = true;
    s->conn = c;
    s->y = yamux_new(l, c, true, &y_ops, s);
    net_write(c, "\x06", 1);
    return s;
}

void wire_session_close(struct wire_session *s)
{
    if (s->y)
        yamux_close(s->y);
    else if (s->conn)
        net_close(s->conn);
}

void rpc_close_clients(struct rpc_server *server)
{
    NM_LIST_EACH_SAFE(item, &server->sessions)
    {
        struct wire_session *session = NM_CONTAINER(item, struct wire_session, item);

        if (!session->server_id && !*session->region)
            wire_session_close(session);
    }
}

/* ---- accepting --------------------------------------------------------------------- */
static void session_free(struct wire_session *s, void *arg)
{
    struct rpc_server *server = arg;

    env_timer_cancel(net_loop_env(s->loop), &s->handshake);
    rpc_nodes_remove(server, s);
    net_limit_release(server->limit, s->peer);
    nm_list_del(&s->item);
    assert(nm_list_empty(&s->serving));
    free(s);
}

static void session_on_first_byte(struct net_conn *c, struct nm_buf *in, void *arg)
{
    struct wire_session *s = arg;
    uint8_t kind = in->p[0];

    /* TLS: the first decrypted byte selects the protocol again */
    if (kind == 4 && s->server->tls && !s->tls) {
        s->tls = true;
        nm_buf_drop(in, 1);
        net_tls_accept(c, s->server->tls, true);
        return;
    }
    nm_buf_drop(in, 1);
    if (s->server->tls_required && !s->tls) {
        if (s->server->links)
            link_report_refused(s->server, s->peer,
                                "the peer does not use TLS, which tls.rpc requires");
        net_close(c);
        return;
    }
    if (s->tls && s->server->is_banned &&
        !net_tls_get_peer(c, s->server->region, &s->holder)) {
        net_close(c);
        return;
    }
    if (kind == RPC_SERVERS_BYTE && s->server->links && !s->server_id && !*s->region) {
        greet_accept(s, c, in);
        return;
    }
    env_timer_cancel(net_loop_env(s->loop), &s->handshake);
    if (kind == 0 && s->server_id) {
        link_serve(s, c, in);
    } else if (kind == 3 || kind == 6) {
        s->modes = kind == 6;
        s->y = yamux_new(s->loop, c, false, &y_ops, s);
        yamux_input(s->y, in);
    } else if (kind == 1 || kind == 5) {
        wire_serve_plain(s, c, kind, in);
    } else {
        net_close(c);
    }
}

static void session_on_early_close(struct net_conn *c, int err, void *arg)
{
    struct wire_session *s = arg;

    if (err == -EPROTO && s->server->links)
        link_report_refused(s->server, s->peer, net_tls_error_text(c));
    s->closed(s, s->arg);
}

static const struct net_conn_ops first_ops = { .data = session_on_first_byte,
                                               .closed = session_on_early_close };

void wire_session_reread(struct wire_session *s, struct net_conn *c, struct nm_buf *in)
{
    net_set_ops(c, &first_ops, s);
    if (in->n)
        session_on_first_byte(c, in, s);
}

static void session_on_handshake_timeout(void *arg)
{
    struct wire_session *s = arg;

    net_close(s->conn);
}

static void session_on_accept(struct net_conn *c, void *arg)
{
    struct rpc_server *server = arg;
    struct wire_session *s;

    if (!net_limit_acquire(server->limit, net_peer(c))) {
        net_close(c);
        return;
    }
    s = session_new(server->loop, c, server, session_free, server);
    s->conn = c;
    nm_list_add(&server->sessions, &s->item);
    env_timer(net_loop_env(s->loop), &s->handshake,
              server->handshake_ns ? server->handshake_ns : WIRE_HANDSHAKE,
              session_on_handshake_timeout, s);
    net_start(c, &first_ops, s);
}

void rpc_set_tls(struct rpc_server *s, struct net_tls *tls, bool required)
{
    s->tls = tls;
    s->tls_required = required;
}

void rpc_set_limits(struct rpc_server *s, size_t per_address_max, int64_t handshake_ns)
{
    net_limit_set(s->limit, per_address_max);
    s->handshake_ns = handshake_ns;
}

int rpc_listen(struct rpc_server *s, struct net_loop *l, const char *addr,
               struct nm_error *reterr)
{
    int r;

    assert(s->listeners_n < NM_COUNT(s->listeners));
    s->loop = l;
    r = net_listen(l, addr, session_on_accept, s, &s->listeners[s->listeners_n], reterr);
    if (r == 0)
        s->listeners_n++;
    return r;
}

int rpc_port(const struct rpc_server *s)
{
    return s->listeners_n ? net_listener_port(s->listeners[0]) : 0;
}

void rpc_server_close(struct rpc_server *s)
{
    while (s->listeners_n)
        net_listener_free(s->listeners[--s->listeners_n]);
    links_close(s->links);
    NM_LIST_EACH_SAFE(i, &s->sessions)
    wire_session_close(NM_CONTAINER(i, struct wire_session, item));
}
