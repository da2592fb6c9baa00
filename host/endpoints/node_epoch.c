/* SPDX-License-Identifier: Apache-2.0 */
/* Refuses late writes of nodes (docs/internals/servers.md, "Late writes of nodes").
 *
 * The leader has one current epoch for each node, only in memory. A write is accepted if
 * it has this epoch, or if it names this epoch as the one that it replaces. Epochs are
 * only compared for equality, so clocks, restarts and restores cannot lock a node out.
 *
 * A leadership begins with its election time as the epoch of all nodes. No write from
 * before the election can name this value. */
#include "endpoints/node_epoch.h"

#include "rpc/write_epoch.h"

#define SWEPT_PER_NEW 2 /* entries that are examined before one is added */

struct node_epoch {
    int64_t election_time; /* of the leadership in which `current` is valid */
    uint64_t current;
    char node_id[]; /* the key in methods.node_epochs */
};

/* Frees the first entries if their nodes are deleted, and otherwise moves them to the
 * end. */
static void node_epochs_sweep(struct nm_map *epochs, const struct store *store)
{
    for (int i = 0; i < SWEPT_PER_NEW; i++) {
        struct nm_map_iter first = { 0 };
        struct node_epoch *epoch;

        if (!nm_map_next(epochs, &first))
            return;
        epoch = first.val;
        nm_map_del(epochs, epoch->node_id);
        if (store_node(store, epoch->node_id))
            nm_map_put(epochs, epoch->node_id, epoch);
        else
            free(epoch);
    }
}

static struct node_epoch *node_epoch_add(struct nm_map *epochs, const char *node_id)
{
    size_t size = strlen(node_id) + 1;
    struct node_epoch *epoch = nm_alloc(sizeof *epoch + size);

    memcpy(epoch->node_id, node_id, size);
    nm_map_put(epochs, epoch->node_id, epoch);
    return epoch;
}

int node_epoch_check(const struct endpoint_call *call, const char *node_id,
                     struct nm_error *reterr)
{
    struct endpoints_methods *methods = endpoint_methods(call->server);
    uint64_t current = (uint64_t)methods->election_time;
    struct node_epoch *epoch;
    struct rpc_epochs sent;

    if (call->rpc->method->mode != RPC_WRITE || !call->write_options ||
        !rpc_epochs_parse(call->write_options->idempotency_token, &sent))
        return 0;
    epoch = nm_map_get(methods->node_epochs, node_id);
    if (epoch && epoch->election_time == methods->election_time)
        current = epoch->current;
    /* The first registration of a node has nothing to replace. */
    if (sent.own != current && sent.seen != current &&
        (epoch || store_node(endpoint_store(call), node_id)))
        return rpc_epoch_refuse(current, reterr);
    if (!epoch) {
        node_epochs_sweep(methods->node_epochs, endpoint_store(call));
        epoch = node_epoch_add(methods->node_epochs, node_id);
    }
    epoch->election_time = methods->election_time;
    epoch->current = sent.own;
    return 0;
}

void node_epochs_free(struct endpoints_methods *methods)
{
    for (struct nm_map_iter entry = { 0 }; nm_map_next(methods->node_epochs, &entry);)
        free(entry.val);
    nm_map_free(methods->node_epochs);
}
