/* SPDX-License-Identifier: Apache-2.0 */
/* Binds nodes to the certificates of their machines, and refuses banned machines
 * (docs/guide/cluster/clusters.md, "Remove a compromised machine").
 *
 * A machine chooses its node ID, so a ban names the machine ID of its certificate, which
 * renewals keep (struct cert_holder). The certificate can also name a node pool.
 *
 *   [M1] Only the server that has the connection sees the certificate. This server checks
 *        it, and writes the machine ID into the request before it forwards the request.
 *        Its state can be empty or old. So each method of nodes also carries a
 *        description of the certificate, which the server that runs it checks again.
 *   [M2] The module rpc refuses all requests over connections of a banned machine. Such
 *        connections are closed whenever the bans change, also by a restore.
 *   [M3] Tokens work without a certificate, over HTTP. So the tokens of a node and of its
 *        tasks are valid only while the node exists and its machine is not banned.
 *   [M4] Allocations, volumes and identities name a node ID and can outlive the node. So
 *        a tombstone reserves the ID while such objects exist, and the identity of a node
 *        is valid only together with the secret ID for which it was issued.
 *   [M5] A join secret yields any number of certificates, and the state has no record of
 *        them. So they are provisional: without a node, they end when their secret has
 *        ended and any machine has been banned since the creation of the secret, in
 *        either order. A node renews its certificate at once. The new one has the digest
 *        of the node instead of the secret, and a ban lists this digest like a machine
 *        ID. So it outlives the secret and the node, but not a ban of the node. */
#include "endpoints/internal.h"
#include "endpoints/node_load.h"

/* Nodes of one certificate. A machine that has joined has its own certificate, but gets a
 * new node ID when it loses its data. Many machines can share other certificates. */
#define JOINED_NODES_MAX 32u
#define SHARED_NODES_MAX 20000u

/* The length of a machine ID (struct cert_holder). */
#define NODE_DIGEST_LEN 32

/* The claim "jti" of a node's identity is a UUID of version 8 (RFC 9562). Its last group
 * is the start of the digest of the secret ID. The two groups before it are a mark,
 * because Nomad's IDs are random in all digits, including that of the version. */
#define JTI_MARK "8000-8000"
#define JTI_MARK_OFFSET 14
#define JTI_DIGEST_OFFSET 24
#define JTI_DIGEST_LEN (NM_UUID_LEN - JTI_DIGEST_OFFSET)

#define NEW_ID_REMEDY                                                                    \
    "To get a new node ID, stop the agent and delete the folder 'client' in its data "   \
    "directory"

/* Checks that the certificate permits a node in this region. */
static int machine_check_region(const struct endpoint_call *call, struct nm_error *error)
{
    const struct rpc_peer *peer = &call->rpc->peer;

    if (!peer->machine_id || peer->has_client_certificate || peer->has_server_certificate)
        return 0;
    if (!server_verifies_node_names(call->server) && !*peer->node_pool)
        return 0;
    return nm_fail(error, NM_EDENIED,
                   "%s: a node needs a certificate for client.%s.nomad",
                   nm_code_text(NM_EDENIED), server_region(call->server));
}

static int machine_check_node_pool(const struct rpc_peer *peer,
                                   const struct nm_node *node, struct nm_error *error)
{
    const char *node_pool = nm_empty(node->node_pool) ? "default" : node->node_pool;

    if (nm_empty(peer->node_pool) || nm_streq(peer->node_pool, node_pool))
        return 0;
    return nm_fail(
        error, NM_EVALIDATION,
        "client.node_pool is \"%.128s\", but this machine has joined the node pool "
        "\"%s\". Correct the setting, or join again: 'nomad cluster secret' and "
        "'nomad cluster invite' have the option -node-pool",
        node_pool, peer->node_pool);
}

/* Checks that a registration moves no allocations or volumes of another node pool to the
 * node pool of the certificate. */
static int machine_check_former_pool(const struct endpoint_call *call,
                                     const char *node_pool, const char *node_id,
                                     struct nm_error *error)
{
    const struct nm_node_tombstone *tombstone =
        store_node_tombstone(endpoint_store(call), node_id);
    const struct nm_node *old = store_node(endpoint_store(call), node_id);

    if (nm_empty(node_pool) || (!old && !tombstone) ||
        nm_streq(node_pool, old ? old->node_pool : tombstone->node_pool) ||
        !fsm_node_has_objects(endpoint_store(call), node_id))
        return 0;
    return nm_fail(error, NM_EVALIDATION,
                   "the node ID has allocations or volumes in another node "
                   "pool. " NEW_ID_REMEDY);
}

static size_t machine_count_nodes(const struct store *store, const char *machine_id)
{
    struct store_iter nodes =
        store_scan(store, STORE_NODES_BY_MACHINE, 1, machine_id, NULL, NULL);
    size_t count = 0;

    while (store_next(&nodes))
        count++;
    return count;
}

/* Refuses a new node if its certificate has too many nodes, including those whose
 * registrations this server has not answered yet. */
static int machine_check_node_count(struct endpoint_call *call,
                                    const struct nm_node *node, struct nm_error *reterr)
{
    unsigned limit =
        nm_empty(call->rpc->peer.node_pool) ? SHARED_NODES_MAX : JOINED_NODES_MAX;
    const struct store *store = endpoint_store(call);
    size_t pending;

    if (nm_empty(node->machine_id) || store_node(store, nm_s(node->id)))
        return 0;
    if (node_load_add_call(call,
                           nm_arena_printf(call->arena, "machine %s", node->machine_id),
                           reterr) < 0)
        return reterr->code;
    pending = node_load_count_calls(call);
    if (pending + store_count(store, STORE_NODES) <= limit || /* avoids the scan */
        pending + machine_count_nodes(store, node->machine_id) <= limit)
        return 0;
    return nm_fail(reterr, NM_EVALIDATION,
                   "the certificate of this machine has reached the limit of %u nodes. "
                   "Remove unused nodes with 'nomad node purge', or give each machine "
                   "its own certificate",
                   limit);
}

/* Checks that the node whose token the call has is in the pool of the certificate. A
 * server of another region cannot check this, so it must not forward such a call. */
static int machine_check_caller_pool(struct endpoint_call *call, const char *node_pool,
                                     bool is_from_region, struct nm_error *error)
{
    const char *token;
    const struct nm_node *node;

    if ((nm_empty(node_pool) && !is_from_region) || !call->rpc->method->whose.thing ||
        (!call->options && !call->write_options))
        return 0;
    token = call->options ? call->options->auth_token : call->write_options->auth_token;
    node = endpoint_resolve_node(call->server, nm_s(token), call->arena).node;
    if (node && is_from_region)
        return nm_fail(error, NM_EDENIED, "%s: a node must call its own region directly",
                       nm_code_text(NM_EDENIED));
    if (!node || nm_streq(node->node_pool, node_pool))
        return 0;
    return nm_fail(error, NM_EDENIED,
                   "%s: the node is not in the node pool \"%s\", which this machine has "
                   "joined",
                   nm_code_text(NM_EDENIED), node_pool);
}

/* Replaces the machine ID that the sender has claimed. The node of a server gets none: a
 * server has the keys of the cluster, so a ban could not exclude it.
 *
 * A ban lists only the latest certificates of a node. So those of a join secret, of which
 * a machine can get any number, must not displace the earlier ones. */
static void machine_write_id(const struct rpc_peer *peer, const char *const *machine_id,
                             const bool *keeps_machine_ids)
{
    const char *proved = peer->has_server_certificate ? "" : nm_s(peer->machine_id);

    if (!nm_streq(nm_s(*machine_id), proved))
        *(const char **)(uintptr_t)machine_id = proved;
    *(bool *)(uintptr_t)keeps_machine_ids =
        peer->join_time || !nm_empty(peer->node_digest);
}

/* Returns the member for the certificate, or NULL if the request has none. */
static struct nm_node_certificate **
call_find_certificate(const struct endpoint_call *call)
{
    if (call->write_options)
        return &((struct nm_write_options *)(uintptr_t)call->write_options)->certificate;
    return call->options
               ? &((struct nm_query_options *)(uintptr_t)call->options)->certificate
               : NULL;
}

/* Replaces the description that the sender has claimed. */
static void call_write_certificate(const struct endpoint_call *call)
{
    struct nm_node_certificate **member = call_find_certificate(call), *certificate;
    const struct rpc_peer *peer = &call->rpc->peer;
    struct nm_arena *arena;

    if (!member)
        return;
    *member = NULL;
    if (!call->rpc->method->whose.thing || (!peer->machine_id && !*peer->region))
        return;
    arena = nm_arena_of(call->req);
    certificate = *member = NM_NEW(arena, nm_node_certificate);
    certificate->is_of_region = *peer->region;
    if (certificate->is_of_region)
        return;
    certificate->machine_id = nm_arena_str(arena, peer->machine_id);
    certificate->node_pool = nm_arena_str(arena, peer->node_pool);
    certificate->node_digest = nm_arena_str(arena, peer->node_digest);
    certificate->join_accessor_id = nm_arena_str(arena, peer->join_accessor_id);
    certificate->join_time = peer->join_time;
    certificate->join_ban_count = peer->join_ban_count;
}

int machine_check_call(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_node_update_status_request *heartbeat = call->req;
    const struct nm_node_register_request *registration = call->req;
    const struct rpc_peer *peer = &call->rpc->peer;

    if (peer->server || peer->local) /* [M1] */
        return 0;
    call_write_certificate(call);
    if (call->rpc->method->id == RPC_node_update_status) {
        machine_write_id(peer, &heartbeat->machine_id, &heartbeat->keeps_machine_ids);
        if (machine_check_region(call, error) < 0)
            return error->code;
    }
    if (call->rpc->method->id != RPC_node_register || !registration->node)
        return machine_check_caller_pool(call, peer->node_pool, *peer->region, error);
    machine_write_id(peer, &registration->node->machine_id,
                     &registration->keeps_machine_ids);
    if (machine_check_region(call, error) < 0 ||
        machine_check_node_pool(peer, registration->node, error) < 0 ||
        machine_check_node_count(call, registration->node, error) < 0)
        return error->code;
    return machine_check_former_pool(call, peer->node_pool, nm_s(registration->node->id),
                                     error);
}

/* ---- node IDs [M4] ----------------------------------------------------------------- */
static void node_write_digest(const struct nm_node *node,
                              char ret[FSM_NODE_DIGEST_LEN + 1])
{
    _cleanup_free_ char *text = nm_asprintf("%s %s", node->id, nm_s(node->secret_id));

    fsm_node_digest_secret(text, ret);
    ret[NODE_DIGEST_LEN] = '\0';
}

const char *endpoints_node_get_digest(const struct nm_node *node, struct nm_arena *arena)
{
    char digest[FSM_NODE_DIGEST_LEN + 1];

    node_write_digest(node, digest);
    return nm_arena_str(arena, digest);
}

/* A restore can bring back a banned node, and with another certificate than at its ban.
 */
static bool node_is_banned(const struct store *store, const struct nm_node *node)
{
    char digest[FSM_NODE_DIGEST_LEN + 1];

    if (!store_count(store, STORE_MACHINE_BANS))
        return false;
    node_write_digest(node, digest);
    return store_machine_ban(store, digest) != NULL;
}

static int error_set_node_banned(struct nm_error *error)
{
    return nm_fail(error, NM_EVALIDATION,
                   "an operator has banned this node. " NEW_ID_REMEDY);
}

int machine_check_node_id(struct server *server, const struct nm_node *node,
                          struct nm_error *error)
{
    const struct store *store = server_store(server);
    const struct nm_node_tombstone *tombstone = store_node_tombstone(store, node->id);
    const struct nm_node *old = store_node(store, node->id);
    char digest[FSM_NODE_DIGEST_LEN + 1];
    bool same_secret, same_machine;

    if (node_is_banned(store, node))
        return error_set_node_banned(error);
    /* A restore can bring back a node with a certificate that was banned later. Its
     * machine can have shared this certificate, and have one of its own now. */
    if (old && !machine_filter_node(server, old) && nm_empty(node->machine_id))
        return error_set_node_banned(error);
    if (old)
        return 0;
    if (!tombstone)
        return 0;
    fsm_node_digest_secret(node->secret_id, digest);
    same_secret = nm_streq(digest, tombstone->secret_digest);
    same_machine =
        !nm_empty(node->machine_id) && nm_streq(node->machine_id, tombstone->machine_id);
    if (same_secret && store_machine_ban(store, tombstone->machine_id))
        return error_set_node_banned(error);
    if (same_secret || same_machine || !fsm_node_has_objects(store, node->id))
        return 0;
    return nm_fail(error, NM_EVALIDATION,
                   "the node ID belongs to another machine, which still has allocations "
                   "or volumes. Use another node ID, or delete the volumes and run "
                   "'nomad system gc'");
}

const char *machine_make_identity_id(struct endpoint_call *call,
                                     const struct nm_node *node)
{
    char jti[NM_UUID_LEN + 1], digest[FSM_NODE_DIGEST_LEN + 1];

    env_uuid(server_env(call->server), jti);
    fsm_node_digest_secret(node->secret_id, digest);
    memcpy(jti + JTI_MARK_OFFSET, JTI_MARK, sizeof JTI_MARK - 1);
    memcpy(jti + JTI_DIGEST_OFFSET, digest, JTI_DIGEST_LEN);
    return nm_arena_str(call->arena, jti);
}

bool machine_owns_identity(const struct nm_node *node, const char *jti)
{
    char digest[FSM_NODE_DIGEST_LEN + 1];

    /* Identities from older servers or from Nomad stay valid until they expire. */
    if (!nm_is_uuid(jti) || !nm_has_prefix(jti + JTI_MARK_OFFSET, JTI_MARK))
        return true;
    fsm_node_digest_secret(node->secret_id, digest);
    return memcmp(jti + JTI_DIGEST_OFFSET, digest, JTI_DIGEST_LEN) == 0;
}

/* ---- bans -------------------------------------------------------------------------- */
static bool machine_is_banned(const char *machine_id, struct server *server)
{
    return store_machine_ban(server_store(server), machine_id) != NULL;
}

bool machine_can_ban(struct server *server)
{
    return server_cluster_speaks(server, SERVER_SPEAKS_BANS);
}

const struct nm_node *machine_filter_node(struct server *server,
                                          const struct nm_node *node)
{
    if (!node || machine_is_banned(node->machine_id, server))
        return NULL;
    return node_is_banned(server_store(server), node) ? NULL : node;
}

const struct nm_node *endpoints_machine_find_node(struct server *server,
                                                  const char *machine_id)
{
    struct store_iter it = store_scan(server_store(server), STORE_NODES_BY_MACHINE, 1,
                                      machine_id, NULL, NULL);

    return machine_filter_node(server, store_next(&it));
}

bool endpoints_machine_has_node(struct server *server, const char *machine_id)
{
    /* Nodes get their machine IDs only after all servers are upgraded. */
    if (!machine_can_ban(server))
        return !machine_is_banned(machine_id, server);
    return endpoints_machine_find_node(server, machine_id) != NULL;
}

/* Returns true if a provisional certificate is valid without a node [M5]. The end of a
 * secret alone is routine, and must not lock out a machine that starts late. A ban shows
 * an attack, after which the operator must see all machines in the list of nodes. */
static bool join_is_open(struct server *server, const struct rpc_peer *peer)
{
    const struct store *store = server_store(server);
    const struct nm_acl_token *token = store_acl_token(store, peer->join_accessor_id);

    if (token && !endpoint_token_is_expired(server, token))
        return true;
    return store_count(store, STORE_MACHINE_BANS) <= peer->join_ban_count;
}

static bool peer_is_refused(const struct rpc_peer *peer, void *server,
                            struct nm_error *reterr)
{
    if (machine_is_banned(peer->machine_id, server) ||
        machine_is_banned(peer->node_digest, server)) {
        nm_fail(reterr, NM_EDENIED,
                "%s: an operator has banned this machine; it must join the cluster "
                "again, with a new certificate",
                nm_code_text(NM_EDENIED));
        return true;
    }
    if (!peer->join_time || join_is_open(server, peer) ||
        endpoints_machine_find_node(server, peer->machine_id))
        return false;
    /* After "Permission denied", Nomad's client would stop its tasks. */
    nm_fail(reterr, NM_EVALIDATION,
            "a ban has ended the unused certificate of this machine, because its join "
            "secret has expired or was revoked. Run 'nomad cluster renew' on this "
            "machine with a "
            "new join secret or join token, and reload the agent");
    return true;
}

int machine_check_certificate(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_node_register_request *registration = call->req;
    struct nm_node_certificate *const *member = call_find_certificate(call);
    struct rpc_peer peer = call->rpc->peer;

    if (member && *member && (*member)->is_of_region)
        return machine_check_caller_pool(call, NULL, true, error);
    if (member && *member) {
        peer.machine_id = (*member)->machine_id;
        peer.node_pool = (*member)->node_pool;
        peer.node_digest = (*member)->node_digest;
        peer.join_accessor_id = (*member)->join_accessor_id;
        peer.join_time = (*member)->join_time;
        peer.join_ban_count = (*member)->join_ban_count;
    } else if (!peer.machine_id || peer.server || *peer.region) {
        return 0;
    }
    if (peer_is_refused(&peer, call->server, error))
        return error->code;
    if (call->rpc->method->id == RPC_node_register && registration->node)
        return machine_check_former_pool(call, peer.node_pool,
                                         nm_s(registration->node->id), error);
    return machine_check_caller_pool(call, peer.node_pool, false, error);
}

static void machine_on_bans_changed(struct store_watch *watch, uint64_t index,
                                    void *server)
{
    (void)index;
    rpc_close_banned(server_rpc(server)); /* [M2] */
    store_watch_table(watch, STORE_MACHINE_BANS);
}

void machine_init(struct server *server)
{
    struct store_watch *watch = &endpoint_methods(server)->bans;

    if (!server_rpc(server))
        return;
    rpc_set_bans(server_rpc(server), server_region(server), peer_is_refused, server);
    store_watch_init(watch, server_store(server), machine_on_bans_changed, server);
    store_watch_table(watch, STORE_MACHINE_BANS);
}

void machine_free(struct server *server)
{
    if (server_rpc(server))
        rpc_set_bans(server_rpc(server), NULL, NULL, NULL);
    store_watch_done(&endpoint_methods(server)->bans);
}
