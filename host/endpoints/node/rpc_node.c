/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Node.*: registration, heartbeats and reads (docs/internals/servers.md, "Missed
 * heartbeats"). */
#include "base/logging/log.h"
#include "endpoints/internal.h"
#include "endpoints/node/rpc_external.h"
#include "endpoints/node_epoch.h"
#include "endpoints/node_load.h"
#include "jobspec/jobspec.h"

#define DEFAULT_IDENTITY_TTL (24 * NM_HOUR)
/* Limit for the texts of a node that are copied into allocations and identities. */
#define NODE_LABEL_BYTES_MAX 1024
#define NODE_ADDRESSES_MAX 2048
#define RESERVED_PORTS_BYTES_MAX (128u << 10) /* for all addresses together */

struct node_step {
    struct nm_node_update_response *resp;
    struct nm_node *node; /* the proposed node, for registrations only */
    char *id;
    bool evals; /* create evaluations after the change is applied */
    bool sign;
    uint64_t index;
    void (*done)(struct endpoint_call *call);
};

static struct node_step *node_step_of_call(struct endpoint_call *call)
{
    return call->state;
}

static void node_step_finish(struct endpoint_call *call)
{
    struct node_step *st = node_step_of_call(call);

    st->done(call);
}

static void node_on_evals_made(void *arg, const struct nm_error *error, uint64_t index,
                               const nomad_strings *evals)
{
    struct endpoint_call *call = arg;
    struct node_step *st = node_step_of_call(call);

    if (error) {
        endpoint_fail(call, error);
        return;
    }
    if (index)
        st->resp->eval_create_index = index;
    endpoint_copy_ids(call, evals, &st->resp->eval_ids);
    node_step_finish(call);
}

/* Creates the evaluations if the change needs them, then finishes the call. */
static void node_evaluate_jobs(struct endpoint_call *call)
{
    struct node_step *st = node_step_of_call(call);
    const struct nm_node *node = store_node(endpoint_store(call), st->id);

    if (st->evals && node)
        node_load_make_evals(call, node, st->index, node_on_evals_made);
    else
        node_step_finish(call);
}

/* ---- members of every answer to a node --------------------------------------------- */

static void response_add_server(struct endpoint_call *call,
                                struct nm_node_update_response *response,
                                const char *address, const char *dc)
{
    struct nm_node_server_info *info = NM_NEW(call->arena, nm_node_server_info);

    info->rpc_advertise_addr = nm_arena_str(call->arena, address);
    info->datacenter = nm_arena_str(call->arena, dc);
    /* Nomad does not use this member. It shows a node that an upgrade has ended. */
    if (response->heartbeat_ttl && server_all_speak(call->server, SERVER_SPEAKS_OWN))
        info->rpc_minor_version = SERVER_SPEAKS_OWN;
    nm_list_push(call->arena, &response->servers, info);
}

/* Returns whether the server is in this cluster's Raft configuration. Gossip can also
 * contain servers of other clusters, which would tell the node to stop its allocations.
 */
static bool server_is_in_cluster(const struct server *server, uint64_t id)
{
    struct consensus_server in[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(server_consensus(server), in);

    for (size_t i = 0; i < n; i++)
        if (in[i].id == id)
            return true;
    return false;
}

static void response_add_servers(struct endpoint_call *call,
                                 struct nm_node_update_response *response)
{
    const char *leader = server_leader_address(call->server);

    response_add_server(call, response, server_get_options(call->server)->rpc_address,
                        server_get_options(call->server)->datacenter);
    for (const struct cluster_member *member = member_next(call->server, NULL); member;
         member = member_next(call->server, member))
        if (member_is_up(member) && member->id != server_id(call->server) &&
            server_is_in_cluster(call->server, member->id))
            response_add_server(call, response, member->rpc_address,
                                nm_s(nm_map_value(&member->pub.tags, "dc")));
    response->leader_rpc_addr = nm_arena_str(
        call->arena, leader ? leader : server_get_options(call->server)->rpc_address);
    response->num_nodes = (int64_t)store_count(endpoint_store(call), STORE_NODES);
    response->meta.next_token = "";
}

static void response_add_key_ids(struct endpoint_call *call,
                                 struct nm_node_update_response *response)
{
    struct store_iter it = store_root_keys(endpoint_store(call));
    const struct nm_wrapped_root_keys *key;

    while ((key = store_next(&it)) != NULL)
        nm_strings_push(call->arena, &response->root_key_ids, key->key_id);
}

static void node_reply(struct endpoint_call *call)
{
    struct node_step *st = node_step_of_call(call);
    const struct nm_node *node = store_node(endpoint_store(call), st->id);

    if (node)
        st->resp->scheduling_eligibility =
            nm_arena_str(call->arena, node->scheduling_eligibility);
    response_add_servers(call, st->resp);
    if (call->caller.node)
        response_add_key_ids(call, st->resp);
    if (st->resp->heartbeat_ttl)
        rpc_external_record_heartbeat(call->server, node);
    st->resp->loss_index = rpc_external_get_loss_index(call->server);
    st->resp->meta.index = st->index;
    endpoint_reply(call);
}

/* ---- identity ---------------------------------------------------------------------- */

static int64_t node_identity_get_ttl(struct endpoint_call *call, const char *pool)
{
    const struct nm_node_pool *node_pool = store_node_pool(endpoint_store(call), pool);

    return node_pool && node_pool->node_identity_ttl.ns > 0
               ? node_pool->node_identity_ttl.ns
               : DEFAULT_IDENTITY_TTL;
}

static void node_identity_set_claims(struct endpoint_call *call,
                                     const struct nm_node *node,
                                     struct keyring_claims *claims)
{
    int64_t now = endpoint_now(call) / NM_SECOND;

    *claims = (struct keyring_claims){
        .aud = keyring_own_audience,
        .sub = nm_arena_printf(call->arena, "node:%s:%s:%s:default",
                               server_region(call->server), node->node_pool, node->id),
        .jti = machine_make_identity_id(call, node),
        .iat = now,
        .exp = now + node_identity_get_ttl(call, node->node_pool) / NM_SECOND,
        .node_id = node->id,
        .node_pool = node->node_pool,
        .node_dc = node->datacenter,
        .node_class = node->node_class,
        /* A client of Nomad can return to Nomad's servers, which verify only signatures.
         */
        .for_servers_only = sched_node_client(node) != SCHED_CLIENT_NOMAD,
    };
}

static void node_identity_on_signed(void *arg, char **tokens, size_t count)
{
    struct endpoint_call *call = arg;
    struct node_step *st = node_step_of_call(call);

    if (tokens && count) {
        st->resp->signed_identity = nm_arena_str(call->arena, tokens[0]);
        NM_SET(nm_node_update_response, st->resp, signed_identity);
    }
    node_reply(call);
}

static void node_identity_retry(void *arg);

static void node_identity_sign_and_reply(struct endpoint_call *call)
{
    struct node_step *st = node_step_of_call(call);
    const struct nm_node *node = store_node(endpoint_store(call), st->id);
    struct keyring_claims claims;

    if (!st->sign || !node) {
        node_reply(call);
        return;
    }
    /* A new cluster may not have its first key yet. Wait for it, so that the node does
     * not stay without an identity until its next heartbeat. Registrations do not wait,
     * so that the node is ready sooner. */
    if (!st->node && !keyring_active_id(server_keyring(call->server)) &&
        env_mono(server_env(call->server)) < call->deadline) {
        endpoint_wait_until_ready(call, call->deadline, node_identity_retry);
        return;
    }
    node_identity_set_claims(call, st->node ? st->node : node, &claims);
    keyring_sign(server_keyring(call->server), &claims, 1, node_identity_on_signed, call);
}

static void node_identity_retry(void *arg)
{
    node_identity_sign_and_reply(arg);
}

/* ---- Register ---------------------------------------------------------------------- */

static bool node_status_is_valid(const char *text)
{
    return nm_state_is(text, NM_NODE_INITIALIZING) || nm_state_is(text, NM_NODE_READY) ||
           nm_state_is(text, NM_NODE_DOWN) || nm_state_is(text, NM_NODE_DISCONNECTED);
}

/* Limits the table of ports, in which the scheduler repeats the reserved ports of the
 * node for each address (sched/node/ports.c). */
static int node_validate_ports(const struct nm_node *node, struct nm_error *reterr)
{
    const struct nm_node_reserved_resources *reserved = node->reserved_resources;
    const struct nm_node_resources *resources = node->node_resources;
    uint64_t address_count, bytes = 0;

    if (!resources)
        return 0;
    address_count = resources->networks.n;
    for (uint32_t i = 0; i < resources->node_networks.n; i++) {
        const struct nm_node_network_resource *network = resources->node_networks.v[i];

        address_count += network->addresses.n;
        for (uint32_t k = 0; k < network->addresses.n; k++) {
            const struct nm_node_network_address *address = network->addresses.v[k];

            bytes += strlen(nm_s(address->reserved_ports));
        }
    }
    if (reserved && reserved->networks)
        bytes += address_count * strlen(nm_s(reserved->networks->reserved_host_ports));
    if (address_count <= NODE_ADDRESSES_MAX && bytes <= RESERVED_PORTS_BYTES_MAX)
        return 0;
    return nm_fail(
        reterr, NM_EVALIDATION,
        "a node can have %d addresses, with %u bytes of reserved_ports for all "
        "of them together; use fewer host networks, or ranges of ports",
        NODE_ADDRESSES_MAX, RESERVED_PORTS_BYTES_MAX);
}

static int node_validate(const struct nm_node *node, struct nm_error *error)
{
    if (!node)
        return nm_fail(error, NM_EVALIDATION, "missing node for client registration");
    if (nm_empty(node->id))
        return nm_fail(error, NM_EVALIDATION, "missing node ID for client registration");
    if (!nm_is_uuid(node->id)) /* Commands could not name such a node to purge it. */
        return nm_fail(error, NM_EVALIDATION, "the node ID must be a UUID");
    if (nm_empty(node->datacenter))
        return nm_fail(error, NM_EVALIDATION,
                       "missing datacenter for client registration");
    if (nm_empty(node->name))
        return nm_fail(error, NM_EVALIDATION,
                       "missing node name for client registration");
    if (strlen(node->name) > NODE_LABEL_BYTES_MAX ||
        strlen(node->datacenter) > NODE_LABEL_BYTES_MAX ||
        strlen(nm_s(node->node_class)) > NODE_LABEL_BYTES_MAX)
        return nm_fail(error, NM_EVALIDATION,
                       "name, datacenter and client.node_class can each have %d bytes; "
                       "shorten the setting",
                       NODE_LABEL_BYTES_MAX);
    if (node->attributes.n == 0 || nm_empty(node->secret_id))
        return nm_fail(error, NM_EVALIDATION,
                       "missing attributes for client registration");
    if (!nm_empty(node->status) && !node_status_is_valid(node->status))
        return nm_fail(error, NM_EVALIDATION, "invalid status for node");
    if (!nm_empty(node->node_pool) && !jobspec_name_is_valid(node->node_pool, "-_"))
        return nm_fail(error, NM_EVALIDATION,
                       "invalid node pool: invalid name \"%.128s\", must match regex "
                       "^[a-zA-Z0-9-_]{1,128}$",
                       node->node_pool);
    if (nm_streq(node->node_pool, "all"))
        return nm_fail(error, NM_EVALIDATION,
                       "node is not allowed to register in node pool \"all\"");
    return node_validate_ports(node, error);
}

/* Returns whether the claims belong to an introduction token that permits this new node.
 * An operator can limit such a token to a node name and a node pool (rpc_keyring.c). */
static bool claims_introduce_node(const struct nm_value *claims,
                                  const struct nm_node *node)
{
    const char *sub = nm_value_get_str(claims, "sub", NULL),
               *name = nm_value_get_str(claims, "nomad_node_name", NULL),
               *pool = nm_value_get_str(claims, "nomad_node_pool", NULL);

    return sub && nm_has_prefix(sub, "node-introduction:") &&
           (nm_empty(name) || nm_streq(name, node->name)) &&
           (nm_empty(pool) ||
            nm_streq(pool, nm_empty(node->node_pool) ? "default" : node->node_pool));
}

/* Applies client_introduction.enforcement to a node that was never registered. */
static int node_check_introduction(struct endpoint_call *call, const struct nm_node *node,
                                   bool introduced, struct nm_error *error)
{
    static const char message[] = "a new node registers without an introduction token";

    if (introduced || server_get_options(call->server)->introduction == SERVER_INTRO_NONE)
        return 0;
    if (server_get_options(call->server)->introduction == SERVER_INTRO_STRICT) {
        log_error("server", message, "node", node->name, "node_id", node->id, "refused",
                  "true", NULL);
        return nm_fail(error, NM_EDENIED, "%s", nm_code_text(NM_EDENIED));
    }
    log_warn("server", message, "node", node->name, "node_id", node->id, "refused",
             "false", NULL);
    return 0;
}

/* Refuses a change of the node pool if new nodes need an introduction token. Otherwise a
 * node could leave the node pool that its token has named. */
static int node_check_pool_change(struct endpoint_call *call, const struct nm_node *old,
                                  const struct nm_node *node, struct nm_error *error)
{
    const char *node_pool = nm_empty(node->node_pool) ? "default" : node->node_pool;

    if (server_get_options(call->server)->introduction != SERVER_INTRO_STRICT ||
        nm_streq(old->node_pool, node_pool))
        return 0;
    return nm_fail(error, NM_EDENIED,
                   "%s: a node that changes its node pool needs an introduction token "
                   "for the new one (server.client_introduction.enforcement is strict)",
                   nm_code_text(NM_EDENIED));
}

/* Rejects a token that another cluster can have issued. After "Permission denied",
 * Nomad's client registers as a new node and stops all tasks that the servers do not
 * list. Servers without jobs can be waiting for a restore, so they answer with another
 * error. */
static int node_reject_token(const struct store *store, const struct nm_node *node,
                             struct nm_error *reterr)
{
    if (sched_node_client(node) == SCHED_CLIENT_NOMAD && !store_count(store, STORE_JOBS))
        return nm_fail(
            reterr, NM_EVALIDATION,
            "the servers have no jobs and do not know this node: run 'nomad operator "
            "snapshot restore'. To stop the tasks of the node instead, register any job");
    return nm_fail(reterr, NM_EDENIED, "%s", nm_code_text(NM_EDENIED));
}

/* Checks the token of a registration: it is empty for the first registration, and later
 * must belong to the node. An expired identity is accepted, so that a node can return
 * after a long time, and so is that of a known node whose root key was removed: the
 * secret ID identifies the node. *ret_sign is true if the node needs a new identity. */
static int node_check_identity(struct endpoint_call *call, const struct nm_node *node,
                               bool *ret_sign, struct nm_error *error)
{
    const struct nm_node *old = store_node(endpoint_store(call), node->id);
    const char *token = call->write_options->auth_token;
    struct nm_value *claims = NULL;
    bool introduced;
    int r = 0;

    *ret_sign = nm_empty(token) || nm_is_uuid(token);
    if (nm_is_uuid(token) && !store_node_by_secret(endpoint_store(call), token))
        return node_reject_token(endpoint_store(call), node, error);
    if (!nm_empty(token) && !nm_is_uuid(token))
        r = keyring_verify(server_keyring(call->server), token, call->arena, &claims,
                           NM_UNREAD);
    if (r < 0 && r != -EKEYEXPIRED && !(r == -ENOKEY && old))
        return node_reject_token(endpoint_store(call), node, error);
    *ret_sign = *ret_sign || r < 0 || !call->caller.node;
    introduced = claims && claims_introduce_node(claims, node);
    if (!old && node_check_introduction(call, node, introduced, error) < 0)
        return error->code;
    if (old && !nm_streq(old->secret_id, node->secret_id))
        return nm_fail(error, NM_EVALIDATION,
                       "node secret ID does not match. Not registering node.");
    return old && !introduced ? node_check_pool_change(call, old, node, error) : 0;
}

static bool node_has_live_allocs(const struct store *store, const char *node_id)
{
    struct store_iter it = store_allocs_by_node(store, node_id);
    const struct nm_alloc *alloc;

    while ((alloc = store_next(&it)) != NULL) {
        if (!fsm_alloc_is_client_terminal(alloc))
            return true;
    }
    return false;
}

/* Refuses a change between Nomad's client and ours while the node has tasks. Neither
 * takes over the tasks of the other, so each task would run twice. */
static int node_check_client_change(const struct store *store, const struct nm_node *node,
                                    struct nm_error *reterr)
{
    enum sched_client before = sched_node_client(store_node(store, node->id));
    enum sched_client after = sched_node_client(node);

    if (before == after || before == SCHED_CLIENT_UNKNOWN ||
        after == SCHED_CLIENT_UNKNOWN || !node_has_live_allocs(store, node->id))
        return 0;
    return nm_fail(reterr, NM_EVALIDATION,
                   "another program has started the tasks of this node: start that "
                   "program again, and drain the node before you replace it");
}

static bool node_registration_needs_evals(const struct nm_node *old,
                                          const struct nm_node *node)
{
    if (!old || (nm_state_is(node->status, NM_NODE_READY) &&
                 !nm_state_is(old->status, NM_NODE_READY)))
        return true;
    return !evals_nodes_are_equivalent(old, node);
}

static void node_on_registered(struct endpoint_call *call, uint64_t index,
                               const struct fsm_result *res)
{
    struct node_step *st = node_step_of_call(call);

    (void)res;
    st->index = index;
    st->resp->node_modify_index = index;
    if (!nm_state_is(st->node->status, NM_NODE_DOWN))
        st->resp->heartbeat_ttl = heartbeat_reset(call->server, st->id);
    node_evaluate_jobs(call);
}

/* Clears the members that the servers own. If the node is known, apply_node_register()
 * copies them from the state. */
static void node_reset_server_members(struct nm_node *node)
{
    node->drain = false;
    node->drain_strategy = NULL;
    node->last_drain = NULL;
    node->last_missed_heartbeat_index = node->last_alloc_update_index = 0;
    node->identity_signing_key_id = "";
    node->former_machine_ids = (nomad_strings){ 0 };
}

static void node_set_defaults(struct endpoint_call *call, struct nm_node *node)
{
    if (nm_empty(node->status))
        node->status = nm_state_text(NM_NODE_INITIALIZING);
    if (nm_empty(node->scheduling_eligibility))
        node->scheduling_eligibility = nm_state_text(NM_SCHEDULING_ELIGIBLE);
    if (nm_empty(node->node_pool))
        node->node_pool = "default";
    node->status_updated_at = endpoint_now(call) / NM_SECOND;
    node->computed_class = sched_computed_class(node, call->arena);
}

/* Removes the CSI controllers that neither an allocation nor the operator confirms. */
static void node_filter_controllers(struct endpoint_call *call, struct nm_node *node)
{
    nm_dict *controllers = &node->csi_controller_plugins;
    const char *ignored = NULL;
    uint32_t count = 0;

    if (csi_node_is_trusted(call->server, node))
        return;
    for (uint32_t i = 0; i < controllers->n; i++) {
        if (!store_csi_plugin(endpoint_store(call), controllers->k[i]) ||
            !fsm_node_has_csi_controller(endpoint_store(call), node->id,
                                         controllers->k[i], false)) {
            ignored = controllers->k[i];
            continue;
        }
        controllers->k[count] = controllers->k[i];
        controllers->v[count++] = controllers->v[i];
    }
    controllers->n = count;
    if (ignored)
        log_warn("server",
                 "ignoring a storage controller without a job, because its node pool "
                 "is not in server.csi_controller_node_pools",
                 "plugin", ignored, "node_id", node->id, "node_pool", node->node_pool,
                 NULL);
}

/* Returns the machine ID to store for a node. The ID does not change while an older
 * server would ignore it, because the states of the servers would differ. */
static const char *node_choose_machine_id(struct endpoint_call *call, const char *node_id,
                                          const char *proved)
{
    const struct nm_node *old = store_node(endpoint_store(call), node_id);
    const char *stored = old ? nm_s(old->machine_id) : "";

    if (nm_streq(stored, nm_s(proved)) || machine_can_ban(call->server))
        return nm_s(proved);
    return nm_arena_str(call->arena, stored);
}

/* Adds the machine ID that a deleted node had before it returned, for a later ban. */
static void node_recall_machine_id(struct endpoint_call *call, struct nm_node *node)
{
    const struct nm_node_tombstone *tombstone =
        store_node_tombstone(endpoint_store(call), node->id);
    char digest[FSM_NODE_DIGEST_LEN + 1];

    if (!tombstone || nm_empty(tombstone->machine_id) ||
        nm_streq(tombstone->machine_id, node->machine_id))
        return;
    fsm_node_digest_secret(node->secret_id, digest);
    if (nm_streq(digest, tombstone->secret_digest))
        nm_strings_push(call->arena, &node->former_machine_ids,
                        nm_arena_str(call->arena, tombstone->machine_id));
}

static void node_register(struct endpoint_call *call)
{
    const struct nm_node_register_request *in = call->req;
    struct nm_node_register_request *req;
    struct node_step *st = NM_GET(call->arena, struct node_step);
    struct nm_error error = { 0 };
    struct nm_node *node;

    if (node_validate(in->node, &error) < 0 ||
        node_check_identity(call, in->node, &st->sign, &error) < 0 ||
        node_check_client_change(endpoint_store(call), in->node, &error) < 0 ||
        machine_check_node_id(call->server, in->node, &error) < 0 ||
        /* A registration without a token is not counted or checked yet. */
        node_load_add_call(call, in->node->id, &error) < 0 ||
        node_epoch_check(call, in->node->id, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    node = NM_COPY(call->arena, nm_node, in->node);
    node_reset_server_members(node);
    node_set_defaults(call, node);
    node_filter_controllers(call, node);
    node->machine_id = node_choose_machine_id(call, node->id, node->machine_id);
    node_recall_machine_id(call, node);
    if (st->sign) {
        const char *key = keyring_active_id(server_keyring(call->server));

        node->identity_signing_key_id = nm_arena_str(call->arena, nm_s(key));
    }
    st->resp = call->resp;
    st->node = node;
    st->id = nm_arena_str(call->arena, node->id);
    st->evals =
        node_registration_needs_evals(store_node(endpoint_store(call), node->id), node);
    st->done = node_identity_sign_and_reply;
    call->state = st;
    req = NM_NEW(call->arena, nm_node_register_request);
    req->node = node;
    req->node_event = in->node_event;
    req->create_node_pool = in->create_node_pool;
    req->keeps_secret_id = server_cluster_speaks(call->server, SERVER_SPEAKS_KEPT_IDS);
    req->keeps_machine_ids = in->keeps_machine_ids && req->keeps_secret_id;
    rpc_conn_set_node(call->rpc, node->id);
    endpoint_propose(call, FSM_node_register, req, node_on_registered);
}

/* ---- UpdateStatus ------------------------------------------------------------------ */

/* Returns the status that the node gets when `expected` is requested
 * (docs/internals/servers.md, "Missed heartbeats"). A node that was disconnected stays
 * initializing until it has reported its allocations. */
static const char *node_get_next_status(const struct store *store,
                                        const struct nm_node *node, const char *expected)
{
    if (!nm_state_is(expected, NM_NODE_READY))
        return expected;
    if (nm_state_is(node->status, NM_NODE_DISCONNECTED))
        return nm_state_text(NM_NODE_INITIALIZING);
    if (nm_state_is(node->status, NM_NODE_INITIALIZING) &&
        node->last_alloc_update_index < node->last_missed_heartbeat_index &&
        node_has_live_allocs(store, node->id))
        return nm_state_text(NM_NODE_INITIALIZING);
    return expected;
}

/* Returns true if the node has authenticated with its secret ID, or with an identity that
 * is due for renewal. */
static bool node_identity_needs_renewal(struct endpoint_call *call)
{
    return nm_is_uuid(call->write_options->auth_token) ||
           (call->caller.renew_after_s &&
            endpoint_now(call) / NM_SECOND > call->caller.renew_after_s);
}

static void node_on_services_deleted(struct endpoint_call *call, uint64_t index,
                                     const struct fsm_result *res)
{
    (void)index;
    (void)res;
    node_evaluate_jobs(call);
}

static void node_on_status_applied(struct endpoint_call *call, uint64_t index,
                                   const struct fsm_result *res)
{
    struct node_step *st = node_step_of_call(call);
    const struct nm_node *node = store_node(endpoint_store(call), st->id);

    (void)res;
    st->index = st->resp->node_modify_index = index;
    if (node && nm_state_is(node->status, NM_NODE_DOWN)) {
        struct nm_service_registration_delete_by_node_id_request *req =
            NM_NEW(call->arena, nm_service_registration_delete_by_node_id_request);

        heartbeat_clear(call->server, st->id);
        req->node_id = st->id;
        endpoint_propose(call, FSM_services_delete_by_node, req,
                         node_on_services_deleted);
        return;
    }
    node_evaluate_jobs(call);
}

static struct nm_node_event *node_make_event(struct endpoint_call *call,
                                             const char *message)
{
    struct nm_node_event *event = NM_NEW(call->arena, nm_node_event);

    event->message = message;
    event->subsystem = "Cluster";
    event->timestamp = nm_time_from_ns(endpoint_now(call));
    return event;
}

/* Returns the key ID to store for the node's identity: the active key if `sign` is true
 * or the node has no key ID, otherwise the stored ID. The result can be "", because the
 * first node can register before the first key exists. */
static const char *node_identity_get_key(struct endpoint_call *call,
                                         const struct nm_node *node, bool sign)
{
    const char *active = nm_s(keyring_active_id(server_keyring(call->server)));
    bool renew = sign || nm_empty(node->identity_signing_key_id);

    return nm_arena_str(call->arena,
                        renew && *active ? active : nm_s(node->identity_signing_key_id));
}

static void node_update_status(struct endpoint_call *call)
{
    const struct nm_node_update_status_request *in = call->req;
    const struct nm_node *node = store_node(endpoint_store(call), in->node_id);
    struct nm_node_update_status_request *req;
    struct node_step *st;
    const char *status, *key, *machine_id;

    if (!node) {
        endpoint_fail_unknown_node(call, in->node_id);
        return;
    }
    if (!node_status_is_valid(in->status)) {
        endpoint_fail_http(call, 0, "invalid status for node");
        return;
    }
    st = call->state = NM_GET(call->arena, struct node_step);
    st->resp = call->resp;
    st->id = nm_arena_str(call->arena, in->node_id);
    st->done = node_identity_sign_and_reply;
    st->sign = in->force_identity_renewal || node_identity_needs_renewal(call);
    status = node_get_next_status(endpoint_store(call), node, in->status);
    st->evals = node_needs_evals(status, node->status);
    rpc_conn_set_node(call->rpc, node->id);
    if (!nm_state_is(status, NM_NODE_DOWN))
        st->resp->heartbeat_ttl = heartbeat_reset(call->server, st->id);
    endpoint_return_host_volumes(call, node);
    key = node_identity_get_key(call, node, st->sign);
    machine_id = node_choose_machine_id(call, node->id, in->machine_id);
    /* an ordinary heartbeat, which changes nothing */
    if (nm_streq(status, node->status) && !in->node_event &&
        nm_streq(key, node->identity_signing_key_id) &&
        (nm_empty(machine_id) || nm_streq(machine_id, node->machine_id))) {
        st->index = 0;
        st->evals = false;
        node_step_finish(call);
        return;
    }
    req = NM_NEW(call->arena, nm_node_update_status_request);
    req->node_id = st->id;
    req->status = status;
    req->updated_at = endpoint_now(call) / NM_SECOND;
    req->identity_signing_key_id = key;
    req->machine_id = machine_id; /* an operator can replace the certificate */
    req->keeps_machine_ids = in->keeps_machine_ids &&
                             server_cluster_speaks(call->server, SERVER_SPEAKS_KEPT_IDS);
    req->node_event = in->node_event;
    if (nm_state_is(node->status, NM_NODE_DOWN) && !req->node_event)
        req->node_event = node_make_event(call, "Node reregistered by heartbeat");
    endpoint_propose(call, FSM_node_update_status, req, node_on_status_applied);
}

/* ---- Evaluate, Deregister, EmitEvents ---------------------------------------------- */

static void node_evaluate(struct endpoint_call *call)
{
    const struct nm_node_evaluate_request *in = call->req;
    const struct nm_node *node = store_node(endpoint_store(call), in->node_id);
    struct node_step *st;

    if (nm_empty(in->node_id)) {
        endpoint_fail_http(call, 0, "missing node ID for evaluation");
        return;
    }
    if (!node) {
        endpoint_fail_unknown_node(call, in->node_id);
        return;
    }
    st = call->state = NM_GET(call->arena, struct node_step);
    st->resp = call->resp;
    st->id = nm_arena_str(call->arena, in->node_id);
    st->evals = true;
    st->index = node->modify_index;
    st->done = node_reply;
    node_evaluate_jobs(call);
}

static void node_on_events_applied(struct endpoint_call *call, uint64_t index,
                                   const struct fsm_result *res)
{
    struct nm_emit_node_events_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

static void node_emit_events(struct endpoint_call *call)
{
    const struct nm_emit_node_events_request *in = call->req;

    if (in->node_events.n == 0)
        endpoint_fail_http(call, 0, "no node events given");
    else
        endpoint_propose(call, FSM_node_events, in, node_on_events_applied);
}

/* ---- reads ------------------------------------------------------------------------- */

static void node_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_node_specific_request *in = call->req;

    store_watch_key(watch, STORE_BY_NODES, in->node_id, NULL);
}

static int node_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_node_specific_request *in = call->req;
    struct nm_single_node_response *response = call->resp;
    const struct nm_node *node;

    if (!endpoint_check_uuid(in->node_id, "node", error))
        return error->code;
    node = store_node(endpoint_store(call), in->node_id);
    response->node = NULL;
    if (!node) {
        endpoint_set_index_of_table(call, STORE_NODES);
        return 0;
    }
    response->node = NM_SHALLOW(call->arena, nm_node, node);
    response->node->secret_id = "";
    response->node->drain = node->drain_strategy != NULL;
    endpoint_set_index(call, node->modify_index);
    return 0;
}

static void node_get(struct endpoint_call *call)
{
    struct nm_single_node_response *response = call->resp;

    endpoint_read(call, &response->meta, node_watch_get, node_run_get);
}

static char *address_get_host(struct endpoint_call *call, const char *addr)
{
    const char *colon = strrchr(nm_s(addr), ':');

    if (!colon)
        return nm_arena_str(call->arena, nm_s(addr));
    if (addr[0] == '[' && colon > addr + 1 && colon[-1] == ']')
        return nm_arena_strn(call->arena, addr + 1, (size_t)(colon - addr - 2));
    return nm_arena_strn(call->arena, addr, (size_t)(colon - addr));
}

struct nm_node_list_stub *endpoint_node_stub(struct endpoint_call *call,
                                             const struct nm_node *node, bool resources,
                                             bool os)
{
    struct nm_node_list_stub *st = NM_NEW(call->arena, nm_node_list_stub);
    const char *version = nm_map_value(&node->attributes, "nomad.version");
    const char *os_name = nm_map_value(&node->attributes, "os.name");

    endpoint_keep(call, node);
    st->address = address_get_host(call, node->http_addr);
    st->id = node->id;
    st->datacenter = node->datacenter;
    st->name = node->name;
    st->node_pool = node->node_pool;
    st->node_class = node->node_class;
    st->version = nm_s(version);
    st->drain = node->drain_strategy != NULL;
    st->scheduling_eligibility = node->scheduling_eligibility;
    st->status = node->status;
    st->status_description = node->status_description;
    st->drivers = node->drivers;
    st->host_volumes = node->host_volumes;
    st->last_drain = node->last_drain;
    st->create_index = node->create_index;
    st->modify_index = node->modify_index;
    if (resources) {
        st->node_resources = node->node_resources;
        st->reserved_resources = node->reserved_resources;
    }
    if (os && os_name)
        nm_map_set(call->arena, &st->attributes, "os.name", os_name);
    return st;
}

static void node_add_to_list(struct endpoint_page *page, const void *row)
{
    const struct nm_node_list_request *in = page->call->req;
    struct nm_node_list_response *response = page->call->resp;
    bool resources = in->fields && in->fields->resources;
    bool os = in->fields && in->fields->os;

    nm_list_push(page->call->arena, &response->nodes,
                 endpoint_node_stub(page->call, row, resources, os));
}

static int node_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_node_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_nodes(endpoint_store(call), call->options->prefix),
        .schema = &nm_node_schema,
        .add = node_add_to_list,
    };

    response->nodes = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    if (!endpoint_check_uuid_prefix(call->options->prefix, "node", error))
        return error->code;
    endpoint_set_index_of_table(call, STORE_NODES);
    return endpoint_page_run(&page, error);
}

static void node_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_NODES);
}

static void node_list(struct endpoint_call *call)
{
    struct nm_node_list_response *response = call->resp;

    endpoint_read(call, &response->meta, node_watch_list, node_run_list);
}

void rpc_node_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_node_register, node_register },
        { RPC_node_update_status, node_update_status },
        { RPC_node_evaluate, node_evaluate },
        { RPC_node_emit_events, node_emit_events },
        { RPC_node_get_node, node_get },
        { RPC_node_list, node_list },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}
