/* SPDX-License-Identifier: Apache-2.0 */
/* Applies log entries for CSI volumes and the claims on them. jobspec/csi.h defines which
 * claims and changes are allowed. The health of the plugin is added when a volume is
 * read; this file uses the health only to accept or reject a claim. */
#include "fsm/internal.h"
#include "jobspec/jobspec.h"

static struct nm_csi_volume *csi_volume_copy(const struct nm_csi_volume *from)
{
    struct nm_csi_volume *volume = NM_COPY(NULL, nm_csi_volume, from);
    struct nm_arena *arena = nm_arena_of(volume);
    nm_dict *claims[] = { &volume->read_allocs, &volume->write_allocs,
                          &volume->read_claims, &volume->write_claims,
                          &volume->past_claims };
    nomad_map *maps[] = { &volume->secrets, &volume->parameters, &volume->context };

    /* Empty members are shown as empty, not as absent. */
    for (size_t i = 0; i < NM_COUNT(claims); i++)
        if (!claims[i]->v)
            *claims[i] =
                (nm_dict){ 0, NM_GET(arena, const char *), NM_GET(arena, void *) };
    for (size_t i = 0; i < NM_COUNT(maps); i++)
        if (!maps[i]->k)
            *maps[i] = (nomad_map){ .k = NM_GET(arena, const char *),
                                    .v = NM_GET(arena, const char *) };
    if (!volume->topologies.v)
        volume->topologies.v = NM_GET(arena, void *);
    if (!volume->mount_options)
        volume->mount_options = NM_NEW(arena, nm_csi_mount_options);
    return volume;
}

static int csi_volume_check_register(struct fsm_tx *tx,
                                     const struct nm_csi_volume *volume,
                                     bool checks_index)
{
    const struct nm_csi_volume *old =
        store_csi_volume(tx->store, volume->namespace, volume->id);

    if (checks_index && volume->modify_index != (old ? old->modify_index : 0))
        return tx_fail(tx, 409,
                       "volume %s was changed or claimed during the request; try again",
                       volume->id);
    if (!store_namespace(tx->store, volume->namespace))
        return tx_fail(tx, 0, "volume %s is in nonexistent namespace %s", volume->id,
                       volume->namespace);
    if (old && (!nm_streq(old->external_id, volume->external_id) ||
                !nm_streq(old->plugin_id, volume->plugin_id)))
        return tx_fail(tx, 0, "volume identity cannot be updated: %s", volume->id);
    return 0;
}

/* Copies the stored claims from `old` to `volume`, because the proposer did not see
 * claims that were added after its proposal. */
static void csi_volume_copy_claims(struct nm_csi_volume *volume,
                                   const struct nm_csi_volume *old)
{
    struct nm_csi_volume *was = NM_COPY(nm_arena_of(volume), nm_csi_volume, old);

    volume->read_allocs = was->read_allocs;
    volume->write_allocs = was->write_allocs;
    volume->read_claims = was->read_claims;
    volume->write_claims = was->write_claims;
    volume->past_claims = was->past_claims;
    volume->access_mode = was->access_mode;
    volume->attachment_mode = was->attachment_mode;
}

int apply_csi_volume_register(struct fsm_tx *tx,
                              struct nm_csi_volume_register_request *req)
{
    for (uint32_t i = 0; i < req->volumes.n; i++)
        if (csi_volume_check_register(tx, req->volumes.v[i], req->checks_index) < 0)
            return -NM_EVALIDATION;
    for (uint32_t i = 0; i < req->volumes.n; i++) {
        struct nm_csi_volume *volume = csi_volume_copy(req->volumes.v[i]);
        const struct nm_csi_volume *old =
            store_csi_volume(tx->store, volume->namespace, volume->id);

        if (old)
            csi_volume_copy_claims(volume, old);
        volume->create_index = old ? old->create_index : tx->index;
        volume->modify_index = tx->index;
        tx_put_owned(tx, STORE_CSI_VOLUMES, volume, FACT_CSI_VOLUME, old);
    }
    return 0;
}

/* ---- deregistration ---------------------------------------------------------------- */

static bool claims_are_terminal(const struct fsm_tx *tx, const nm_dict *claims)
{
    for (uint32_t i = 0; i < claims->n; i++) {
        const struct nm_alloc *alloc = store_alloc(tx->store, claims->k[i]);

        if (alloc && !fsm_alloc_is_terminal(alloc))
            return false;
    }
    return true;
}

int apply_csi_volume_deregister(struct fsm_tx *tx,
                                struct nm_csi_volume_deregister_request *req)
{
    for (uint32_t i = 0; i < req->volume_ids.n; i++) {
        const struct nm_csi_volume *volume =
            store_csi_volume(tx->store, req->opt.namespace, req->volume_ids.v[i]);

        if (!volume)
            return tx_fail(tx, 0, "volume not found: %s", req->volume_ids.v[i]);
        if (jobspec_csi_in_use(volume) &&
            !(req->force && claims_are_terminal(tx, &volume->read_claims) &&
              claims_are_terminal(tx, &volume->write_claims)))
            return tx_fail(tx, 0, "volume in use: %s", volume->id);
    }
    for (uint32_t i = 0; i < req->volume_ids.n; i++) {
        const struct nm_csi_volume *volume =
            store_csi_volume(tx->store, req->opt.namespace, req->volume_ids.v[i]);

        if (volume)
            tx_delete(tx, STORE_CSI_VOLUMES, volume, FACT_CSI_VOLUME_DELETED);
    }
    return 0;
}

/* ---- claims ------------------------------------------------------------------------ */

static int csi_volume_change_claim(struct fsm_tx *tx,
                                   const struct nm_csi_volume_claim_request *req,
                                   bool is_recovered)
{
    const struct nm_csi_volume *old =
        store_csi_volume(tx->store, req->opt.namespace, req->volume_id);
    struct nm_csi_volume_claim *claim = NM_NEW(tx->arena, nm_csi_volume_claim);
    struct nm_csi_volume *volume;
    struct nm_error error = { 0 };
    int r;

    if (!old)
        return tx_fail(tx, 0, "volume not found: %s", req->volume_id);
    claim->allocation_id = req->allocation_id;
    claim->node_id = req->node_id;
    claim->external_node_id = req->external_node_id;
    claim->mode = req->claim;
    claim->access_mode = req->access_mode;
    claim->attachment_mode = req->attachment_mode;
    claim->state = req->state;
    claim->needs_attachment = req->needs_attachment;
    claim->recovery_index = is_recovered ? tx->index : 0;
    volume = csi_volume_copy(old);
    jobspec_csi_with_plugin(volume, store_csi_plugin(tx->store, volume->plugin_id),
                            nm_arena_of(volume));
    volume->modify_index = tx->index;
    r = nm_empty(claim->allocation_id)
            ? 0
            : jobspec_csi_claim(volume, claim,
                                store_alloc(tx->store, claim->allocation_id) != NULL,
                                &error);
    if (r < 0) {
        nm_unref(volume);
        return r == -ENOENT
                   ? tx_fail(tx, 0, "%s", error.what)
                   : tx_fail(tx, 0, "alloc \"%s\" failed to claim volume \"%s\": %s",
                             claim->allocation_id, req->volume_id, error.what);
    }
    tx_put_owned(tx, STORE_CSI_VOLUMES, volume, FACT_CSI_VOLUME, old);
    return 0;
}

int apply_csi_volume_claim(struct fsm_tx *tx, struct nm_csi_volume_claim_request *req)
{
    return csi_volume_change_claim(tx, req, false);
}

void csi_volume_recover_claim(struct fsm_tx *tx,
                              const struct nm_csi_volume_claim_request *req)
{
    const struct nm_csi_volume *volume =
        store_csi_volume(tx->store, req->opt.namespace, req->volume_id);

    if (volume && !nm_dict_get(&volume->write_claims, req->allocation_id) &&
        (req->claim == CSI_WRITE ||
         !nm_dict_get(&volume->read_claims, req->allocation_id)))
        csi_volume_change_claim(tx, req, true);
}
