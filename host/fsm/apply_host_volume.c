/* SPDX-License-Identifier: Apache-2.0 */
/* Applies log entries for dynamic host volumes, and for the claims of task groups on
 * these volumes. */
#include "fsm/internal.h"

static const struct nm_host_volume *host_volume_find(struct fsm_tx *tx, const char *ns,
                                                     const char *id)
{
    struct store_iter it = store_scan(tx->s, STORE_BY_HOST_VOLUMES, 2, ns, id, NULL);

    return store_next(&it);
}

int apply_host_volume_put(struct fsm_tx *tx, struct nm_host_volume_create_request *req)
{
    struct nm_host_volume *v = req->volume;
    const struct nm_client_host_volume_config *have;
    const struct nm_host_volume *old;
    const struct nm_node *n;

    if (!v || nm_empty(v->id) || nm_empty(v->node_id))
        return tx_fail(tx, 0, "missing volume definition");
    n = store_node(tx->s, v->node_id);
    if (!n)
        return tx_fail(tx, 0, "node %s does not exist", v->node_id);
    have = nm_dict_get(&n->host_volumes, v->name);
    /* The node has already reported the volume. */
    if (have && nm_streq(have->id, v->id)) {
        v->state = nm_arena_str(nm_arena_of(v), "ready");
        v->node_pool = nm_arena_str(nm_arena_of(v), n->node_pool);
    }
    old = host_volume_find(tx, v->namespace, v->id);
    v->create_index = old ? old->create_index : tx->index;
    v->modify_index = tx->index;
    tx_put(tx, STORE_HOST_VOLUMES, v, FACT_HOST_VOLUME, old);
    tx->res->obj = v;
    return 0;
}

/* Removes a deleted volume from its node. The node also reports the removal, but later.
 * Until then neither jobs nor a new volume with the same name may see the deleted one. */
static void node_remove_host_volume(struct fsm_tx *tx, const struct nm_host_volume *v)
{
    const struct nm_node *old = store_node(tx->s, v->node_id);
    const struct nm_client_host_volume_config *have =
        old ? nm_dict_get(&old->host_volumes, v->name) : NULL;
    struct nm_node *n;
    nm_dict all;

    if (!have || !nm_streq(have->id, v->id))
        return;
    n = NM_COPY(NULL, nm_node, old);
    all = n->host_volumes;
    n->host_volumes = (nm_dict){ 0 };
    for (uint32_t i = 0; i < all.n; i++)
        if (!nm_streq(all.k[i], v->name))
            nm_dict_put(nm_arena_of(n), &n->host_volumes, all.k[i], all.v[i]);
    assert(n->host_volumes.n + 1 == all.n);
    n->modify_index = tx->index;
    tx_put_owned(tx, STORE_NODES, n, FACT_NODE, old);
}

int apply_host_volume_delete(struct fsm_tx *tx, struct nm_host_volume_delete_request *req)
{
    const struct nm_host_volume *v =
        host_volume_find(tx, req->opt.namespace, req->volume_id);
    struct store_iter it = store_scan(tx->s, STORE_BY_VOLUME_CLAIMS, 0, NULL, NULL, NULL);
    const struct nm_task_group_host_volume_claim *c;

    if (!v)
        return tx_fail(tx, 0, "no such volume: %s", req->volume_id);
    while ((c = store_next(&it)) != NULL) {
        if (nm_streq(c->volume_id, v->id))
            store_delete(tx->s, STORE_VOLUME_CLAIMS, c);
    }
    if (!req->force) /* after a forced deletion, the node may keep the volume forever */
        node_remove_host_volume(tx, v);
    tx_delete(tx, STORE_HOST_VOLUMES, v, FACT_HOST_VOLUME_DELETED);
    return 0;
}

int apply_volume_claim_delete(struct fsm_tx *tx,
                              struct nm_volume_claim_delete_request *req)
{
    struct store_iter it =
        store_scan(tx->s, STORE_BY_VOLUME_CLAIMS, 1, req->claim_id, NULL, NULL);
    const void *claim = nm_empty(req->claim_id) ? NULL : store_next(&it);

    if (!claim)
        return tx_fail(tx, 0, "task group volume claim does not exist");
    store_delete(tx->s, STORE_VOLUME_CLAIMS, claim);
    return 0;
}
