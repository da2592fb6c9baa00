/* SPDX-License-Identifier: Apache-2.0 */
/* Applies log entries for CSI volumes and the claims on them. rules/csi.h defines which
 * claims and changes are allowed. The health of the plugin is added when a volume is
 * read; this file uses the health only to accept or reject a claim. */
#include "fsm/internal.h"
#include "rules/rules.h"

static struct nm_csi_volume *csi_volume_copy(const struct nm_csi_volume *from)
{
    struct nm_csi_volume *v = NM_COPY(NULL, nm_csi_volume, from);
    struct nm_arena *a = nm_arena_of(v);
    nm_dict *claims[] = { &v->read_allocs, &v->write_allocs, &v->read_claims,
                          &v->write_claims, &v->past_claims };
    nomad_map *maps[] = { &v->secrets, &v->parameters, &v->context };

    /* Empty members are shown as empty, not as absent. */
    for (size_t i = 0; i < NM_COUNT(claims); i++)
        if (!claims[i]->v)
            *claims[i] = (nm_dict){ 0, NM_GET(a, const char *), NM_GET(a, void *) };
    for (size_t i = 0; i < NM_COUNT(maps); i++)
        if (!maps[i]->k)
            *maps[i] =
                (nomad_map){ .k = NM_GET(a, const char *), .v = NM_GET(a, const char *) };
    if (!v->topologies.v)
        v->topologies.v = NM_GET(a, void *);
    if (!v->mount_options)
        v->mount_options = NM_NEW(a, nm_csi_mount_options);
    return v;
}

static int csi_volume_check_register(struct fsm_tx *tx, const struct nm_csi_volume *v)
{
    const struct nm_csi_volume *old = store_csi_volume(tx->s, v->namespace, v->id);

    if (!store_namespace(tx->s, v->namespace))
        return tx_fail(tx, 0, "volume %s is in nonexistent namespace %s", v->id,
                       v->namespace);
    if (old && (!nm_streq(old->external_id, v->external_id) ||
                !nm_streq(old->plugin_id, v->plugin_id)))
        return tx_fail(tx, 0, "volume identity cannot be updated: %s", v->id);
    return 0;
}

/* Copies the stored claims from `old` to `v`, because the proposer did not see claims
 * that were added after its proposal. */
static void csi_volume_copy_claims(struct nm_csi_volume *v,
                                   const struct nm_csi_volume *old)
{
    struct nm_csi_volume *was = NM_COPY(nm_arena_of(v), nm_csi_volume, old);

    v->read_allocs = was->read_allocs;
    v->write_allocs = was->write_allocs;
    v->read_claims = was->read_claims;
    v->write_claims = was->write_claims;
    v->past_claims = was->past_claims;
    v->access_mode = was->access_mode;
    v->attachment_mode = was->attachment_mode;
}

int apply_csi_volume_register(struct fsm_tx *tx,
                              struct nm_csi_volume_register_request *req)
{
    for (uint32_t i = 0; i < req->volumes.n; i++)
        if (csi_volume_check_register(tx, req->volumes.v[i]) < 0)
            return -NM_EVALIDATION;
    for (uint32_t i = 0; i < req->volumes.n; i++) {
        struct nm_csi_volume *v = csi_volume_copy(req->volumes.v[i]);
        const struct nm_csi_volume *old = store_csi_volume(tx->s, v->namespace, v->id);

        if (old)
            csi_volume_copy_claims(v, old);
        v->create_index = old ? old->create_index : tx->index;
        v->modify_index = tx->index;
        tx_put_owned(tx, STORE_CSI_VOLUMES, v, FACT_CSI_VOLUME, old);
    }
    return 0;
}

/* ---- deregistration ---------------------------------------------------------------- */

static bool claims_are_terminal(const struct fsm_tx *tx, const nm_dict *claims)
{
    for (uint32_t i = 0; i < claims->n; i++) {
        const struct nm_alloc *a = store_alloc(tx->s, claims->k[i]);

        if (a && !fsm_alloc_is_terminal(a))
            return false;
    }
    return true;
}

int apply_csi_volume_deregister(struct fsm_tx *tx,
                                struct nm_csi_volume_deregister_request *req)
{
    for (uint32_t i = 0; i < req->volume_ids.n; i++) {
        const struct nm_csi_volume *v =
            store_csi_volume(tx->s, req->opt.namespace, req->volume_ids.v[i]);

        if (!v)
            return tx_fail(tx, 0, "volume not found: %s", req->volume_ids.v[i]);
        if (nm_csi_in_use(v) &&
            !(req->force && claims_are_terminal(tx, &v->read_claims) &&
              claims_are_terminal(tx, &v->write_claims)))
            return tx_fail(tx, 0, "volume in use: %s", v->id);
    }
    for (uint32_t i = 0; i < req->volume_ids.n; i++) {
        const struct nm_csi_volume *v =
            store_csi_volume(tx->s, req->opt.namespace, req->volume_ids.v[i]);

        if (v)
            tx_delete(tx, STORE_CSI_VOLUMES, v, FACT_CSI_VOLUME_DELETED);
    }
    return 0;
}

/* ---- claims ------------------------------------------------------------------------ */

int apply_csi_volume_claim(struct fsm_tx *tx, struct nm_csi_volume_claim_request *req)
{
    const struct nm_csi_volume *old =
        store_csi_volume(tx->s, req->opt.namespace, req->volume_id);
    struct nm_csi_volume_claim *c = NM_NEW(tx->a, nm_csi_volume_claim);
    struct nm_csi_volume *v;
    struct nm_error e = { 0 };
    int r;

    if (!old)
        return tx_fail(tx, 0, "volume not found: %s", req->volume_id);
    c->allocation_id = req->allocation_id;
    c->node_id = req->node_id;
    c->external_node_id = req->external_node_id;
    c->mode = req->claim;
    c->access_mode = req->access_mode;
    c->attachment_mode = req->attachment_mode;
    c->state = req->state;
    v = csi_volume_copy(old);
    nm_csi_with_plugin(v, store_csi_plugin(tx->s, v->plugin_id), nm_arena_of(v));
    v->modify_index = tx->index;
    r = nm_empty(c->allocation_id)
            ? 0
            : nm_csi_claim(v, c, store_alloc(tx->s, c->allocation_id) != NULL, &e);
    if (r < 0) {
        nm_unref(v);
        return r == -ENOENT
                   ? tx_fail(tx, 0, "%s", e.what)
                   : tx_fail(tx, 0, "alloc \"%s\" failed to claim volume \"%s\": %s",
                             c->allocation_id, req->volume_id, e.what);
    }
    tx_put_owned(tx, STORE_CSI_VOLUMES, v, FACT_CSI_VOLUME, old);
    return 0;
}
