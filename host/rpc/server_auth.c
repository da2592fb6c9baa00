/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the handshake in which two servers prove their identity to each other.
 *
 *   caller   4e, hello ->                         proof, purpose of the connection ->
 *   called                 <- hello, its proof
 *
 * A hello contains the protocol version, the server's ID, its region, and a random
 * number. A proof is an HMAC over both hellos with a gossip key. If a server has several
 * gossip keys, it accepts a proof made with any of them.
 *
 * [L1] With TLS the other side must also present a certificate for server.<region>.nomad.
 * [L2] With neither TLS nor a gossip key, the gossip must know a server with this ID.
 *      This only prevents accidental connections between clusters; it does not stop
 *      attackers.
 * [L3] The byte after the proof selects the protocol, like the first byte of a connection
 *      (session.c).
 * [L4] The gossip knows the regions of other servers. A server of another region may send
 *      calls but no Raft messages. */
#include "base/crypto/secret.h"
#include "rpc/wire.h"

#define VERSION 1
#define HELLO 33u /* bytes: version, ID, region, random number */
#define PROOF 32u
#define DIAL_TIMEOUT (5 * NM_SECOND)

struct greet {
    struct rpc_server *server;
    struct net_conn *conn;
    uint8_t hellos[2 * HELLO];    /* the caller's hello comes first */
    bool got_hello;               /* the other side's hello has arrived */
    struct wire_session *session; /* set on the called side */
    /* for the calling side */
    struct net_dial *dial;
    struct nm_timer timer;
    char address[LINK_ADDRESS_MAX];
    char region[LINK_REGION_MAX]; /* the region that the other side must have */
    greet_cb *done;
    void *arg;
    struct nm_error error;
};

static void greet_hash_region(const char *region, uint8_t out[8])
{
    uint64_t hash = nm_hash64(region, strlen(region), 0);

    for (int i = 0; i < 8; i++)
        out[i] = (uint8_t)(hash >> (8 * i));
}

static void hello_encode(const struct rpc_server *s, uint8_t *out)
{
    const struct rpc_links_options *o = &s->links->o;

    out[0] = VERSION;
    for (int i = 0; i < 8; i++)
        out[1 + i] = (uint8_t)(o->id >> (8 * i));
    greet_hash_region(o->region, out + 9);
    s->env->entropy(s->env, out + 17, HELLO - 17);
}

static uint64_t hello_get_id(const uint8_t *hello)
{
    uint64_t id = 0;

    for (int i = 0; i < 8; i++)
        id |= (uint64_t)hello[1 + i] << (8 * i);
    return id;
}

static void proof_compute(const struct greet *g, const struct rpc_link_key *k,
                          bool of_caller, uint8_t out[PROOF])
{
    uint8_t text[1 + 2 * HELLO];

    text[0] = of_caller;
    memcpy(text + 1, g->hellos, sizeof g->hellos);
    nm_hmac_sha256(k->p, k->n, text, sizeof text, out);
}

static size_t greet_get_keys(const struct rpc_server *s,
                             struct rpc_link_key keys[RPC_LINK_KEYS])
{
    const struct rpc_links_options *o = &s->links->o;

    memset(keys, 0, RPC_LINK_KEYS * sizeof *keys);
    return o->keys ? o->keys(keys, o->arg) : 0;
}

static void proof_send(struct greet *g, bool with_hello)
{
    struct rpc_link_key keys[RPC_LINK_KEYS];
    uint8_t out[HELLO + PROOF];

    greet_get_keys(g->server, keys);
    memcpy(out, g->hellos + HELLO, HELLO);
    proof_compute(g, &keys[0], !with_hello, out + HELLO);
    net_write(g->conn, with_hello ? out : out + HELLO, with_hello ? sizeof out : PROOF);
    nm_wipe(keys, sizeof keys);
}

/* A refusal with this reason is not reported: the server will probably be a gossip member
 * by the next attempt. */
static const char not_yet[] = "the peer is not a gossip member";

/* Checks the region of the other side ([L4]). A called server must be of the expected
 * region; a caller may be of any known region. Returns the reason for a refusal, or NULL.
 */
static const char *greet_check_region(struct greet *g, const uint8_t *other,
                                      bool of_caller)
{
    const struct rpc_links_options *o = &g->server->links->o;
    const char *of = o->region;
    uint8_t mark[8];

    greet_hash_region(of, mark);
    if (of_caller && memcmp(mark, other + 9, 8) != 0) {
        of = o->region_of ? o->region_of(hello_get_id(other), o->arg) : NULL;
        if (!of)
            return not_yet;
    }
    if (of_caller)
        snprintf(g->region, sizeof g->region, "%s", of);
    greet_hash_region(g->region, mark);
    return memcmp(mark, other + 9, 8) ? "the peer belongs to another region" : NULL;
}

static bool greet_peer_has_certificate(const struct greet *g)
{
    char name[LINK_REGION_MAX + 16];

    snprintf(name, sizeof name, "server.%s.nomad", g->region);
    return net_tls_peer_has_name(g->conn, name);
}

/* Returns true if the other server is a gossip member ([L2]). */
static bool greet_peer_is_member(const struct greet *g, uint64_t id, bool of_caller)
{
    const struct rpc_links_options *o = &g->server->links->o;

    return o->member && o->member(id, o->arg) &&
           (!of_caller || !o->may_call || o->may_call(id, o->arg));
}

/* Returns the reason why the other side is not accepted as a server, or NULL if it is. */
static const char *greet_check_peer(struct greet *g, const uint8_t *proof, bool of_caller)
{
    const uint8_t *other = g->hellos + (of_caller ? 0 : HELLO);
    const char *reason;
    struct rpc_link_key keys[RPC_LINK_KEYS];
    size_t n = greet_get_keys(g->server, keys);
    uint8_t want[PROOF];
    bool ok = false;

    for (size_t i = 0; i < NM_MAX(n, 1); i++) {
        proof_compute(g, &keys[i], of_caller, want);
        ok |= nm_equal_secret(want, proof, PROOF);
    }
    nm_wipe(keys, sizeof keys);
    if (other[0] != VERSION)
        return "the peer uses another version of the protocol between servers";
    if (!ok)
        return "the peer uses another gossip key";
    reason = greet_check_region(g, other, of_caller);
    if (reason)
        return reason;
    if (g->server->tls_required && !greet_peer_has_certificate(g))
        return "the peer's certificate does not belong to a server of its region";
    if (!g->server->tls_required && !n &&
        !greet_peer_is_member(g, hello_get_id(other), of_caller))
        return not_yet;
    return NULL;
}

/* ---- called side ------------------------------------------------------------------- */
static void greet_accept_on_data(struct net_conn *c, struct nm_buf *in, void *arg)
{
    struct greet *g = arg;
    struct wire_session *s = g->session;
    const char *reason;

    if (!g->got_hello && in->n >= HELLO) {
        memcpy(g->hellos, in->p, HELLO);
        nm_buf_drop(in, HELLO);
        hello_encode(g->server, g->hellos + HELLO);
        g->got_hello = true;
        proof_send(g, true);
    }
    if (!g->got_hello || in->n < PROOF)
        return;
    reason = greet_check_peer(g, in->p, true);
    if (reason) {
        if (reason != not_yet)
            link_report_refused(g->server, s->peer, reason);
        net_close(c);
        return;
    }
    nm_buf_drop(in, PROOF);
    if (!strcmp(g->region, g->server->links->o.region))
        s->server_id = hello_get_id(g->hellos);
    else
        snprintf(s->region, sizeof s->region, "%s", g->region);
    free(g);
    wire_session_reread(s, c, in);
}

static void greet_accept_on_closed(struct net_conn *c, int err, void *arg)
{
    struct greet *g = arg;
    struct wire_session *s = g->session;

    (void)c;
    (void)err;
    free(g);
    s->closed(s, s->arg);
}

void greet_accept(struct wire_session *s, struct net_conn *c, struct nm_buf *in)
{
    static const struct net_conn_ops ops = { .data = greet_accept_on_data,
                                             .closed = greet_accept_on_closed };
    struct greet *g = nm_alloc(sizeof *g);

    g->server = s->server;
    g->session = s;
    g->conn = c;
    net_set_ops(c, &ops, g);
    if (in->n)
        greet_accept_on_data(c, in, g);
}

/* ---- calling side ------------------------------------------------------------------ */
static void greet_dial_finish(struct greet *g, struct net_conn *c)
{
    struct nm_error e = g->error;
    greet_cb *done = g->done;
    void *arg = g->arg;

    env_timer_cancel(g->server->env, &g->timer);
    free(g);
    if (done)
        done(c, c ? NULL : &e, arg);
}

static void greet_dial_on_data(struct net_conn *c, struct nm_buf *in, void *arg)
{
    struct greet *g = arg;
    const char *reason;

    if (in->n < HELLO + PROOF || g->error.code)
        return;
    memcpy(g->hellos + HELLO, in->p, HELLO);
    reason = greet_check_peer(g, in->p + HELLO, false);
    nm_buf_drop(in, HELLO + PROOF);
    if (reason) {
        nm_fail(&g->error, NM_EREMOTE,
                "%s is not a server of this cluster: "
                "%s",
                g->address, reason);
        if (reason != not_yet)
            link_report_refused(g->server, g->address, reason);
        net_close(c);
        return;
    }
    proof_send(g, false);
    if (g->server->links->o.proved)
        g->server->links->o.proved(hello_get_id(g->hellos + HELLO), g->address,
                                   g->server->links->o.arg);
    greet_dial_finish(g, c);
}

static void greet_dial_on_closed(struct net_conn *c, int err, void *arg)
{
    struct greet *g = arg;

    (void)c;
    if (err == -EPROTO) /* TLS has rejected the certificate */
        link_report_refused(g->server, g->address,
                            "the peer presents no certificate of a server of its region");
    if (!g->error.code)
        nm_fail(&g->error, NM_EREMOTE, "%s: %s", g->address,
                err ? nm_code_text(err) : "the server rejected the authentication");
    greet_dial_finish(g, NULL);
}

static void greet_dial_on_timeout(void *arg)
{
    struct greet *g = arg;

    nm_fail(&g->error, -ETIMEDOUT, "%s: the server did not authenticate in time",
            g->address);
    net_close(g->conn);
}

static void greet_dial_on_connected(struct net_conn *c, const struct nm_error *e,
                                    void *arg)
{
    static const struct net_conn_ops ops = { .data = greet_dial_on_data,
                                             .closed = greet_dial_on_closed };
    struct greet *g = arg;

    g->dial = NULL;
    if (!c) {
        g->error = *e;
        greet_dial_finish(g, NULL);
        return;
    }
    g->conn = c;
    net_start(c, &ops, g);
    if (g->server->tls) {
        char name[LINK_REGION_MAX + 16];

        snprintf(name, sizeof name, "server.%s.nomad", g->region);
        net_write(c, "\x04", 1);
        net_tls_connect(c, g->server->tls, name);
    }
    hello_encode(g->server, g->hellos);
    net_write(c, (const uint8_t[]){ RPC_SERVERS_BYTE }, 1);
    net_write(c, g->hellos, HELLO);
    env_timer(g->server->env, &g->timer, DIAL_TIMEOUT, greet_dial_on_timeout, g);
}

struct greet *greet_dial(struct rpc_server *s, const char *address, const char *region,
                         greet_cb *done, void *arg)
{
    struct greet *g = nm_alloc(sizeof *g);

    g->server = s;
    g->done = done;
    g->arg = arg;
    snprintf(g->address, sizeof g->address, "%s", address);
    snprintf(g->region, sizeof g->region, "%s", region);
    g->dial = net_dial(s->loop, address, DIAL_TIMEOUT, greet_dial_on_connected, g);
    return g;
}

void greet_cancel(struct greet *g)
{
    g->done = NULL;
    if (g->dial) {
        net_dial_cancel(g->dial);
        greet_dial_finish(g, NULL);
    } else {
        net_close(g->conn); /* greet_dial_on_closed() frees g */
    }
}
