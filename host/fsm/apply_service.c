/* SPDX-License-Identifier: Apache-2.0 */
/* Applies log entries for service registrations, for the certificate authority of tasks,
 * and for mesh intentions. */
#include "fsm/internal.h"

static void service_put(struct fsm_tx *tx, const struct nm_service_registration *src)
{
    const struct nm_service_registration *old =
        store_service(tx->store, src->namespace, src->id);
    struct nm_service_registration *registration =
        NM_COPY(NULL, nm_service_registration, src);

    if (old) {
        registration->create_index = old->create_index;
        registration->modify_index = old->modify_index;
        if (nm_equal(&nm_service_registration_schema, registration, old)) {
            nm_unref(registration);
            return;
        }
    } else {
        registration->create_index = tx->index;
    }
    registration->modify_index = tx->index;
    tx_put_owned(tx, STORE_SERVICES, registration, FACT_SERVICE, old);
}

int apply_services_upsert(struct fsm_tx *tx,
                          struct nm_service_registration_upsert_request *req)
{
    for (uint32_t i = 0; i < req->services.n; i++) {
        const struct nm_service_registration *registration = req->services.v[i];
        const struct nm_alloc *alloc = store_alloc(tx->store, registration->alloc_id);

        if (!req->checks_namespace || !alloc ||
            !fsm_alloc_outlives_namespace(tx->store, alloc))
            service_put(tx, registration);
    }
    return 0;
}

int apply_service_delete(struct fsm_tx *tx,
                         struct nm_service_registration_delete_by_id_request *req)
{
    const struct nm_service_registration *registration =
        store_service(tx->store, req->opt.namespace, req->id);

    if (!registration)
        return tx_fail(tx, 0, "service registration not found");
    tx_delete(tx, STORE_SERVICES, registration, FACT_SERVICE_DELETED);
    return 0;
}

int apply_services_delete_by_node(
    struct fsm_tx *tx, struct nm_service_registration_delete_by_node_id_request *req)
{
    struct store_iter it = store_services_by_node(tx->store, req->node_id);
    const struct nm_service_registration *registration;

    while ((registration = store_next(&it)) != NULL) {
        assert(nm_streq(registration->node_id, req->node_id));
        tx_delete(tx, STORE_SERVICES, registration, FACT_SERVICE_DELETED);
    }
    return 0;
}

/* ---- the service mesh -------------------------------------------------------------- */
int apply_authority_set(struct fsm_tx *tx, struct nm_authority *req)
{
    const struct nm_authority *old = store_authority(tx->store);
    struct nm_authority *authority;

    if (!req->roots.n)
        return tx_fail(tx, 0, "the certificate authority has no root certificate");
    if (req->modify_index != (old ? old->modify_index : 0))
        return 0; /* the result's flag stays false */
    authority = NM_COPY(NULL, nm_authority, req);
    authority->create_index = old ? old->create_index : tx->index;
    authority->modify_index = tx->index;
    tx_put_silent(tx, STORE_AUTHORITY, authority);
    tx->res->flag = true;
    return 0;
}

static const struct nm_intention *intention_find(const struct fsm_tx *tx,
                                                 const struct nm_intention_request *req)
{
    return store_intention(tx->store, req->opt.namespace, req->destination,
                           req->source_namespace, req->source);
}

int apply_intention_upsert(struct fsm_tx *tx, struct nm_intention_request *req)
{
    const struct nm_intention *old = intention_find(tx, req);
    struct nm_intention *intention;
    struct nm_arena *arena;

    if (!store_namespace(tx->store, req->opt.namespace))
        return tx_fail(tx, 400, "namespace \"%s\" does not exist", req->opt.namespace);
    if (!nm_streq(req->source_namespace, "*") &&
        !store_namespace(tx->store, req->source_namespace))
        return tx_fail(tx, 400, "namespace \"%s\" does not exist", req->source_namespace);
    intention = NM_MAKE(nm_intention);
    arena = nm_arena_of(intention);
    intention->namespace = nm_arena_str(arena, req->opt.namespace);
    intention->destination = nm_arena_str(arena, req->destination);
    intention->source_namespace = nm_arena_str(arena, req->source_namespace);
    intention->source = nm_arena_str(arena, req->source);
    intention->action = nm_arena_str(arena, req->action);
    intention->description = nm_arena_str(arena, req->description);
    intention->create_index = old ? old->create_index : tx->index;
    intention->modify_index = tx->index;
    tx_put_silent(tx, STORE_INTENTIONS, intention);
    return 0;
}

int apply_intention_delete(struct fsm_tx *tx, struct nm_intention_request *req)
{
    const struct nm_intention *old = intention_find(tx, req);

    if (!old)
        return tx_fail(tx, 404, "intention not found");
    store_delete(tx->store, STORE_INTENTIONS, old);
    return 0;
}

void tx_delete_intentions(struct fsm_tx *tx, const char *ns)
{
    struct store_iter it = store_intentions(tx->store, NULL, NULL);
    const struct nm_intention *intention;

    while ((intention = store_next(&it)) != NULL)
        if (nm_streq(intention->namespace, ns) ||
            nm_streq(intention->source_namespace, ns))
            store_delete(tx->store, STORE_INTENTIONS, intention);
}
