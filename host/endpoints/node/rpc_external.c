/* SPDX-License-Identifier: Apache-2.0 */
/* Methods for objects outside of the cluster: Node.FindAbandoned decides which objects of
 * lost nodes plugins can remove (nomad/external.h), and Catalog.Call passes the call of a
 * node to a discovery plugin of the leader.
 *
 * Running nodes are down for servers with a copied or an older state. So the objects of a
 * node that has sent no heartbeat to this leader stay in these cases:
 *
 * [X1] No other node has sent one.
 * [X2] The node comes from a restored snapshot, and no node of that snapshot has sent
 *      one. The original cluster can still exist.
 * [X3] The node still checks the history of the servers, so it rejects them.
 * [X4] The leadership has just begun, so such a node can still call.
 * [X5] The node is deleted, and this server has not applied the deletion. A tombstone
 *      does not show whether [X2] applies. */
#include "base/limits.h"
#include "endpoints/internal.h"
#include "endpoints/node/rpc_external.h"
#include "model/service_fault.h"

/* Each server remembers at least this many deleted nodes. */
#define DELETED_NODES_MAX 4096
#define SUBSTITUTES_MAX 8              /* allocations that one search unpacks */
#define CHECK_VALID_NS (3 * NM_MINUTE) /* exceeds the pause between attempts [X3] */

/* The calls of one node to this leader. */
struct node_contact {
    bool has_heartbeat;
    int64_t checked_ns; /* monotonic */
};

struct deleted_node {
    bool is_restored; /* [X2] */
};

struct node_losses {
    struct endpoints_external agent;
    /* Increases whenever objects can have been abandoned. 0: no node is known to be
     * lost, or this server does not lead. */
    uint64_t index;
    bool leads;
    struct nm_timer new_leadership; /* armed while [X4] applies */
    /* struct deleted_node by node ID. When `deleted` is full, it replaces
     * `deleted_earlier`. */
    struct nm_map *deleted, *deleted_earlier;
    struct nm_map *contacts;                    /* struct node_contact by node ID */
    bool has_heartbeat, has_restored_heartbeat; /* [X1], [X2] */
};

static bool node_lacks_contact(const struct nm_node *node)
{
    return nm_state_is(node->status, NM_NODE_DOWN) ||
           nm_state_is(node->status, NM_NODE_DISCONNECTED);
}

static const struct deleted_node *deleted_node_find(struct server *server,
                                                    const char *node_id)
{
    const struct node_losses *losses = endpoint_methods(server)->losses;
    const struct deleted_node *deleted = nm_map_get(losses->deleted, node_id);

    return deleted ? deleted : nm_map_get(losses->deleted_earlier, node_id);
}

/* Returns true if the node was in the snapshot of the last restore. */
static bool node_is_restored(struct server *server, const struct nm_node *node)
{
    const struct nm_cluster_metadata *cluster = store_cluster_meta(server_store(server));

    return cluster && node->create_index < cluster->restore_index;
}

/* Returns true if the state of this leader can decide about the node's objects. */
static bool node_is_confirmed(struct server *server, const char *node_id)
{
    const struct node_losses *losses = endpoint_methods(server)->losses;
    const struct node_contact *contact = nm_map_get(losses->contacts, node_id);
    const struct nm_node *node = store_node(server_store(server), node_id);
    const struct deleted_node *deleted = deleted_node_find(server, node_id);

    if (!node && !deleted) /* [X5], or a node of another cluster */
        return false;
    if (contact && contact->has_heartbeat)
        return true;
    if (contact && env_mono(server_env(server)) - contact->checked_ns < CHECK_VALID_NS)
        return false;
    if (node && !node_lacks_contact(node)) /* It can still reject this leader. */
        return false;
    if (losses->new_leadership.armed)
        return false;
    if (node ? node_is_restored(server, node) : deleted->is_restored)
        return losses->has_restored_heartbeat;
    return losses->has_heartbeat;
}

/* A service without allocations is dead, too, but can be scaled up again. */
static bool owner_job_has_ended(struct server *server, const char *ns, const char *job_id)
{
    const struct nm_job *job = store_job(server_store(server), ns, job_id);

    if (!job || job->stop)
        return true;
    return nm_state_is(job->status, NM_JOB_DEAD) &&
           (nm_streq(job->type, "batch") || nm_streq(job->type, "sysbatch"));
}

static bool owner_is_lost(struct server *server, const char *node_id,
                          const char *alloc_id)
{
    const struct store *store = server_store(server);
    const struct store_alloc *alloc = store_alloc_record(store, alloc_id);
    const struct nm_node *node;

    if (alloc && !alloc->is_terminal)
        return false;
    node = store_node(store, node_id);
    if (!node)
        return deleted_node_find(server, node_id) != NULL;
    return *alloc_id ? node_lacks_contact(node) : nm_state_is(node->status, NM_NODE_DOWN);
}

/* Returns the allocation if it has not ended and its node is disconnected, or NULL. */
static const struct nm_alloc *alloc_find_disconnected(const struct store *store,
                                                      const char *alloc_id)
{
    const struct store_alloc *record = store_alloc_record(store, alloc_id);

    if (!record || record->is_terminal ||
        !store_node_is_disconnected(store_node(store, record->node_id)))
        return NULL;
    return store_alloc(store, alloc_id);
}

/* Returns true if the catalogs have a passing instance of `other` for each passing
 * instance of `alloc`. */
static bool alloc_is_covered(const struct nm_alloc *alloc, const struct nm_alloc *other)
{
    const nomad_map *states = &alloc->service_states;

    for (uint32_t i = 0; i < states->n; i++)
        if (nm_streq(states->v[i], NM_SERVICE_PASSES) &&
            !nm_streq(nm_map_value(&other->service_states, states->k[i]),
                      NM_SERVICE_PASSES))
            return false;
    return states->n && nm_state_is(other->client_status, NM_ALLOC_RUNNING);
}

/* Returns true if the allocation is disconnected, and its group serves the same names on
 * a connected node. Without such a substitute, the servers can be the ones that are cut
 * off, and the last records must stay. The built-in DNS has the same rule. */
static bool owner_has_substitute(const struct store *store, const char *alloc_id)
{
    const struct nm_alloc *alloc = alloc_find_disconnected(store, alloc_id);
    const struct store_alloc *other;
    struct store_iter others;
    int unpacked_count = 0;

    if (!alloc)
        return false;
    others = store_allocs_by_job(store, alloc->namespace, alloc->job_id);
    while (unpacked_count < SUBSTITUTES_MAX && (other = store_next_alloc(&others))) {
        const struct nm_node *node;

        if (other->is_terminal || !nm_streq(other->task_group, alloc->task_group))
            continue;
        node = store_node(store, other->node_id);
        if (!node || node_lacks_contact(node))
            continue;
        if (alloc_is_covered(alloc, store_alloc(store, other->id)))
            return true;
        unpacked_count++;
    }
    return false;
}

nm_bytes endpoints_find_abandoned(struct server *server,
                                  const struct nm_owners_request *owners,
                                  struct nm_arena *arena)
{
    nm_bytes abandoned = { owners->node_ids.n,
                           NM_GET_N(arena, owners->node_ids.n + 1, uint8_t) };

    for (uint32_t i = 0; i < abandoned.n; i++) {
        const char *node_id = nm_s(owners->node_ids.v[i]);
        const char *alloc_id = nm_s(owners->alloc_ids.v[i]);

        if (!node_is_confirmed(server, node_id))
            abandoned.p[i] = false;
        else if (i < owners->job_ids.n && i < owners->namespaces.n)
            abandoned.p[i] = owner_job_has_ended(server, nm_s(owners->namespaces.v[i]),
                                                 nm_s(owners->job_ids.v[i]));
        else
            abandoned.p[i] = owner_is_lost(server, node_id, alloc_id) ||
                             (owners->has_only_records &&
                              owner_has_substitute(server_store(server), alloc_id));
    }
    return abandoned;
}

static void node_find_abandoned(struct endpoint_call *call)
{
    const struct nm_owners_request *owners = call->req;
    struct nm_owners_response *response = call->resp;

    if (owners->node_ids.n > NM_OWNERS_MAX || owners->node_ids.n != owners->alloc_ids.n) {
        endpoint_fail_http(call, 400,
                           "NodeIDs and AllocIDs must have the same length of at most %d",
                           NM_OWNERS_MAX);
        return;
    }
    response->abandoned = endpoints_find_abandoned(call->server, owners, call->arena);
    response->meta.index = rpc_external_get_loss_index(call->server);
    endpoint_reply(call);
}

/* ---- the index of the last loss ---------------------------------------------------- */
uint64_t rpc_external_get_loss_index(struct server *server)
{
    return endpoint_methods(server)->losses->index;
}

static void losses_set_index(struct node_losses *losses, uint64_t index)
{
    losses->index = index;
    if (losses->agent.loss_changed)
        losses->agent.loss_changed(index, losses->agent.arg);
}

/* Repeats the cleanup, which can now select more objects. */
static void losses_repeat_cleanup(void *arg)
{
    struct node_losses *losses = arg;

    if (losses->index)
        losses_set_index(losses, losses->index + 1);
}

static struct node_contact *losses_get_contact(struct node_losses *losses,
                                               const char *node_id)
{
    if (!nm_map_get(losses->contacts, node_id))
        nm_map_put(losses->contacts, node_id, nm_alloc(sizeof(struct node_contact)));
    return nm_map_get(losses->contacts, node_id);
}

static void losses_clear_contacts(struct node_losses *losses)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(losses->contacts, &iter);)
        free(nm_map_del(losses->contacts, iter.key));
    losses->has_heartbeat = losses->has_restored_heartbeat = false;
}

void rpc_external_record_check(struct server *server, const char *node_id)
{
    struct node_losses *losses = endpoint_methods(server)->losses;

    if (losses->leads &&
        (store_node(server_store(server), node_id) || deleted_node_find(server, node_id)))
        losses_get_contact(losses, node_id)->checked_ns = env_mono(server_env(server));
}

void rpc_external_record_heartbeat(struct server *server, const struct nm_node *node)
{
    struct node_losses *losses = endpoint_methods(server)->losses;
    bool is_restored;

    if (!node || !losses->leads)
        return;
    losses_get_contact(losses, node->id)->has_heartbeat = true;
    is_restored = node_is_restored(server, node);
    if (is_restored ? losses->has_restored_heartbeat : losses->has_heartbeat)
        return;
    losses->has_heartbeat = true;
    losses->has_restored_heartbeat = is_restored;
    losses_repeat_cleanup(losses);
}

/* Frees a map of deleted nodes, and their contacts. */
static void losses_free_deleted(struct node_losses *losses, struct nm_map *deleted)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(deleted, &iter);) {
        free(nm_map_del(losses->contacts, iter.key));
        free(iter.val);
    }
    nm_map_free(deleted);
}

static void losses_add_deleted(struct server *server, const struct nm_node *node)
{
    struct node_losses *losses = endpoint_methods(server)->losses;
    struct deleted_node *deleted = nm_alloc(sizeof *deleted);

    deleted->is_restored = node_is_restored(server, node);
    free(nm_map_del(losses->deleted, node->id));
    if (nm_map_count(losses->deleted) == DELETED_NODES_MAX) {
        losses_free_deleted(losses, losses->deleted_earlier);
        losses->deleted_earlier = losses->deleted;
        losses->deleted = nm_map_new();
    }
    nm_map_put(losses->deleted, node->id, deleted);
}

/* Returns true if the report of a replacement makes its predecessor's records obsolete.
 * The periodic cleanup finds the other substitutes. */
static bool alloc_supersedes_records(const struct store *store,
                                     const struct nm_alloc *alloc)
{
    const struct nm_alloc *previous;

    if (!alloc->service_states.n)
        return false;
    previous = alloc_find_disconnected(store, nm_s(alloc->previous_allocation));
    return previous && alloc_is_covered(previous, alloc);
}

static bool fact_is_loss(struct server *server, const struct fsm_fact *fact)
{
    const struct nm_alloc *alloc = fact->obj;

    switch (fact->kind) {
    case FACT_NODE:
        return node_lacks_contact(fact->obj);
    case FACT_ALLOC_CLIENT:
        return owner_is_lost(server, nm_s(alloc->node_id), alloc->id) ||
               alloc_supersedes_records(server_store(server), alloc);
    case FACT_ALLOC:
    case FACT_ALLOC_DELETED:
        return owner_is_lost(server, nm_s(alloc->node_id), alloc->id);
    default:
        return fact->kind == FACT_NODE_DELETED || fact->kind == FACT_RESTORED;
    }
}

static void losses_on_fact(struct server *server, uint64_t index,
                           const struct fsm_fact *fact, void *arg)
{
    struct node_losses *losses = arg;

    if (fact->kind == FACT_NODE_DELETED)
        losses_add_deleted(server, fact->obj);
    if (fact->kind == FACT_RESTORED)
        losses_clear_contacts(losses);
    if (losses->leads && fact_is_loss(server, fact))
        losses_set_index(losses, NM_MAX(index, losses->index + 1));
}

/* Repeats the cleanup, which the previous leader may not have completed. */
static void losses_establish(struct server *server, void *arg)
{
    const struct store *store = server_store(server);
    struct store_iter nodes = store_nodes(store, NULL);
    struct node_losses *losses = arg;
    bool has_loss = nm_map_count(losses->deleted) > 0;
    const struct nm_node *node;

    while (!has_loss && (node = store_next(&nodes)) != NULL)
        has_loss = node_lacks_contact(node);
    losses->leads = true;
    env_timer(
        server_env(server), &losses->new_leadership,
        NM_MIN(server_get_options(server)->failover_heartbeat_ttl_ns, CHECK_VALID_NS),
        losses_repeat_cleanup, losses);
    losses_set_index(losses, has_loss ? store_latest_index(store) : 0);
}

static void losses_revoke(struct server *server, void *arg)
{
    struct node_losses *losses = arg;

    env_timer_cancel(server_env(server), &losses->new_leadership);
    losses->leads = false;
    losses_clear_contacts(losses);
    losses_set_index(losses, 0);
}

/* ---- Catalog.Call ------------------------------------------------------------------ */
static void catalog_on_served(const struct nm_catalog_call_response *response, void *arg)
{
    _cleanup_free_ struct endpoint_call **waiting = arg;
    struct endpoint_call *call = *waiting;

    if (!call)
        return;
    *(struct nm_catalog_call_response *)call->resp =
        *NM_COPY(call->arena, nm_catalog_call_response, response);
    endpoint_reply(call);
}

static void catalog_call(struct endpoint_call *call)
{
    const struct endpoints_external *agent =
        &endpoint_methods(call->server)->losses->agent;
    struct nm_catalog_call_response *response = call->resp;

    if (!agent->call_catalog) {
        response->declined = true;
        endpoint_reply(call);
        return;
    }
    call->weak_reference = nm_alloc(sizeof(struct endpoint_call *));
    *call->weak_reference = call;
    agent->call_catalog(call->req, catalog_on_served, call->weak_reference, agent->arg);
}

void endpoints_set_external(struct server *server, const struct endpoints_external *agent)
{
    struct node_losses *losses = endpoint_methods(server)->losses;

    losses->agent = *agent;
    losses_set_index(losses, losses->index);
}

void rpc_external_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_node_find_abandoned, node_find_abandoned },
        { RPC_catalog_call, catalog_call },
    };
    struct node_losses *losses = NM_GET(server_arena(server), struct node_losses);

    *losses = (struct node_losses){ .deleted = nm_map_new(),
                                    .deleted_earlier = nm_map_new(),
                                    .contacts = nm_map_new() };
    endpoint_methods(server)->losses = losses;
    endpoint_register(server, rows, NM_COUNT(rows));
    server_leader_hook(server, "losses", losses_establish, losses_revoke, losses);
    server_on_fact(server, losses_on_fact, losses);
}

void rpc_external_free(struct server *server)
{
    struct node_losses *losses = endpoint_methods(server)->losses;

    losses_clear_contacts(losses);
    env_timer_cancel(server_env(server), &losses->new_leadership);
    losses_free_deleted(losses, losses->deleted);
    losses_free_deleted(losses, losses->deleted_earlier);
    nm_map_free(losses->contacts);
}
