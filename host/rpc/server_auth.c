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

struct server_handshake {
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

static void hello_encode(const struct rpc_server *server, uint8_t *out)
{
    const struct rpc_links_options *options = &server->links->o;

    out[0] = VERSION;
    for (int i = 0; i < 8; i++)
        out[1 + i] = (uint8_t)(options->id >> (8 * i));
    greet_hash_region(options->region, out + 9);
    server->env->entropy(server->env, out + 17, HELLO - 17);
}

static uint64_t hello_get_id(const uint8_t *hello)
{
    uint64_t id = 0;

    for (int i = 0; i < 8; i++)
        id |= (uint64_t)hello[1 + i] << (8 * i);
    return id;
}

static void proof_compute(const struct server_handshake *handshake,
                          const struct rpc_link_key *key, bool of_caller,
                          uint8_t out[PROOF])
{
    uint8_t text[1 + 2 * HELLO];

    text[0] = of_caller;
    memcpy(text + 1, handshake->hellos, sizeof handshake->hellos);
    nm_hmac_sha256(key->p, key->n, text, sizeof text, out);
}

static size_t greet_get_keys(const struct rpc_server *server,
                             struct rpc_link_key keys[RPC_LINK_KEYS])
{
    const struct rpc_links_options *options = &server->links->o;

    memset(keys, 0, RPC_LINK_KEYS * sizeof *keys);
    return options->keys ? options->keys(keys, options->arg) : 0;
}

static void proof_send(struct server_handshake *handshake, bool with_hello)
{
    struct rpc_link_key keys[RPC_LINK_KEYS];
    uint8_t out[HELLO + PROOF];

    greet_get_keys(handshake->server, keys);
    memcpy(out, handshake->hellos + HELLO, HELLO);
    proof_compute(handshake, &keys[0], !with_hello, out + HELLO);
    net_write(handshake->conn, with_hello ? out : out + HELLO,
              with_hello ? sizeof out : PROOF);
    nm_wipe(keys, sizeof keys);
}

/* A refusal with this reason is not reported: the server will probably be a gossip member
 * by the next attempt. */
static const char not_yet[] = "the peer is not a gossip member";

/* Checks the region of the other side ([L4]). A called server must be of the expected
 * region; a caller may be of any known region. Returns the reason for a refusal, or NULL.
 */
static const char *greet_check_region(struct server_handshake *handshake,
                                      const uint8_t *other, bool of_caller)
{
    const struct rpc_links_options *options = &handshake->server->links->o;
    const char *of = options->region;
    uint8_t mark[8];

    greet_hash_region(of, mark);
    if (of_caller && memcmp(mark, other + 9, 8) != 0) {
        of = options->region_of ? options->region_of(hello_get_id(other), options->arg)
                                : NULL;
        if (!of)
            return not_yet;
    }
    if (of_caller)
        snprintf(handshake->region, sizeof handshake->region, "%s", of);
    greet_hash_region(handshake->region, mark);
    return memcmp(mark, other + 9, 8) ? "the peer belongs to another region" : NULL;
}

static bool greet_peer_has_certificate(const struct server_handshake *handshake)
{
    char name[LINK_REGION_MAX + 16];

    snprintf(name, sizeof name, "server.%s.nomad", handshake->region);
    return net_tls_peer_has_name(handshake->conn, name);
}

/* Returns true if the other server is a gossip member ([L2]). */
static bool greet_peer_is_member(const struct server_handshake *handshake, uint64_t id,
                                 bool of_caller)
{
    const struct rpc_links_options *options = &handshake->server->links->o;

    return options->member && options->member(id, options->arg) &&
           (!of_caller || !options->may_call || options->may_call(id, options->arg));
}

/* Returns the reason why the other side is not accepted as a server, or NULL if it is. */
static const char *greet_check_peer(struct server_handshake *handshake,
                                    const uint8_t *proof, bool of_caller)
{
    const uint8_t *other = handshake->hellos + (of_caller ? 0 : HELLO);
    const char *reason;
    struct rpc_link_key keys[RPC_LINK_KEYS];
    size_t n = greet_get_keys(handshake->server, keys);
    uint8_t want[PROOF];
    bool ok = false;

    for (size_t i = 0; i < NM_MAX(n, 1); i++) {
        proof_compute(handshake, &keys[i], of_caller, want);
        ok |= nm_equal_secret(want, proof, PROOF);
    }
    nm_wipe(keys, sizeof keys);
    if (other[0] != VERSION)
        return "the peer uses another version of the protocol between servers";
    if (!ok)
        return "the peer uses another gossip key";
    reason = greet_check_region(handshake, other, of_caller);
    if (reason)
        return reason;
    if (handshake->server->tls_required && !greet_peer_has_certificate(handshake))
        return "the peer's certificate does not belong to a server of its region";
    if (!handshake->server->tls_required && !n &&
        !greet_peer_is_member(handshake, hello_get_id(other), of_caller))
        return not_yet;
    return NULL;
}

/* ---- called side ------------------------------------------------------------------- */
static void greet_accept_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct server_handshake *handshake = arg;
    struct wire_session *session = handshake->session;
    const char *reason;

    if (!handshake->got_hello && in->n >= HELLO) {
        memcpy(handshake->hellos, in->p, HELLO);
        nm_buf_drop(in, HELLO);
        hello_encode(handshake->server, handshake->hellos + HELLO);
        handshake->got_hello = true;
        proof_send(handshake, true);
    }
    if (!handshake->got_hello || in->n < PROOF)
        return;
    reason = greet_check_peer(handshake, in->p, true);
    if (reason) {
        if (reason != not_yet)
            link_report_refused(handshake->server, session->peer, reason);
        net_close(conn);
        return;
    }
    nm_buf_drop(in, PROOF);
    if (!strcmp(handshake->region, handshake->server->links->o.region))
        session->server_id = hello_get_id(handshake->hellos);
    else
        snprintf(session->region, sizeof session->region, "%s", handshake->region);
    free(handshake);
    net_exempt_output(conn);
    wire_session_reread(session, conn, in);
}

static void greet_accept_on_closed(struct net_conn *conn, int err, void *arg)
{
    struct server_handshake *handshake = arg;
    struct wire_session *session = handshake->session;

    (void)conn;
    (void)err;
    free(handshake);
    session->closed(session, session->arg);
}

void greet_accept(struct wire_session *session, struct net_conn *conn, struct nm_buf *in)
{
    static const struct net_conn_ops ops = { .data = greet_accept_on_data,
                                             .closed = greet_accept_on_closed };
    struct server_handshake *handshake = nm_alloc(sizeof *handshake);

    handshake->server = session->server;
    handshake->session = session;
    handshake->conn = conn;
    net_set_ops(conn, &ops, handshake);
    if (in->n)
        greet_accept_on_data(conn, in, handshake);
}

/* ---- calling side ------------------------------------------------------------------ */
static void greet_dial_finish(struct server_handshake *handshake, struct net_conn *conn)
{
    struct nm_error error = handshake->error;
    greet_cb *done = handshake->done;
    void *arg = handshake->arg;

    env_timer_cancel(handshake->server->env, &handshake->timer);
    free(handshake);
    if (done)
        done(conn, conn ? NULL : &error, arg);
}

static void greet_dial_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct server_handshake *handshake = arg;
    const char *reason;

    if (in->n < HELLO + PROOF || handshake->error.code)
        return;
    memcpy(handshake->hellos + HELLO, in->p, HELLO);
    reason = greet_check_peer(handshake, in->p + HELLO, false);
    nm_buf_drop(in, HELLO + PROOF);
    if (reason) {
        nm_fail(&handshake->error, NM_EREMOTE,
                "%s is not a server of this cluster: "
                "%s",
                handshake->address, reason);
        if (reason != not_yet)
            link_report_refused(handshake->server, handshake->address, reason);
        net_close(conn);
        return;
    }
    proof_send(handshake, false);
    if (handshake->server->links->o.proved)
        handshake->server->links->o.proved(hello_get_id(handshake->hellos + HELLO),
                                           handshake->address,
                                           handshake->server->links->o.arg);
    greet_dial_finish(handshake, conn);
}

static void greet_dial_on_closed(struct net_conn *conn, int err, void *arg)
{
    struct server_handshake *handshake = arg;

    (void)conn;
    if (err == -EPROTO) /* TLS has rejected the certificate */
        link_report_refused(handshake->server, handshake->address,
                            "the peer presents no certificate of a server of its region");
    if (!handshake->error.code)
        nm_fail(&handshake->error, NM_EREMOTE, "%s: %s", handshake->address,
                err ? nm_code_text(err) : "the server rejected the authentication");
    greet_dial_finish(handshake, NULL);
}

static void greet_dial_on_timeout(void *arg)
{
    struct server_handshake *handshake = arg;

    nm_fail(&handshake->error, -ETIMEDOUT, "%s: the server did not authenticate in time",
            handshake->address);
    net_close(handshake->conn);
}

static void greet_dial_on_connected(struct net_conn *conn, const struct nm_error *error,
                                    void *arg)
{
    static const struct net_conn_ops ops = { .data = greet_dial_on_data,
                                             .closed = greet_dial_on_closed };
    struct server_handshake *handshake = arg;

    handshake->dial = NULL;
    if (!conn) {
        handshake->error = *error;
        greet_dial_finish(handshake, NULL);
        return;
    }
    handshake->conn = conn;
    net_start(conn, &ops, handshake);
    if (handshake->server->tls) {
        char name[LINK_REGION_MAX + 16];

        snprintf(name, sizeof name, "server.%s.nomad", handshake->region);
        net_write(conn, "\x04", 1);
        net_tls_connect(conn, handshake->server->tls, name);
    }
    hello_encode(handshake->server, handshake->hellos);
    net_write(conn, (const uint8_t[]){ RPC_SERVERS_BYTE }, 1);
    net_write(conn, handshake->hellos, HELLO);
    env_timer(handshake->server->env, &handshake->timer, DIAL_TIMEOUT,
              greet_dial_on_timeout, handshake);
}

struct server_handshake *greet_dial(struct rpc_server *server, const char *address,
                                    const char *region, greet_cb *done, void *arg)
{
    struct server_handshake *handshake = nm_alloc(sizeof *handshake);

    handshake->server = server;
    handshake->done = done;
    handshake->arg = arg;
    snprintf(handshake->address, sizeof handshake->address, "%s", address);
    snprintf(handshake->region, sizeof handshake->region, "%s", region);
    handshake->dial =
        net_dial(server->loop, address, DIAL_TIMEOUT, greet_dial_on_connected, handshake);
    return handshake;
}

void greet_cancel(struct server_handshake *handshake)
{
    handshake->done = NULL;
    if (handshake->dial) {
        net_dial_cancel(handshake->dial);
        greet_dial_finish(handshake, NULL);
    } else {
        net_close(handshake->conn); /* greet_dial_on_closed() frees `handshake` */
    }
}
