/* SPDX-License-Identifier: Apache-2.0 */
/* Applies log entries for service registrations, for the certificate authority of tasks,
 * and for mesh intentions. */
#include "fsm/internal.h"

static void service_put(struct fsm_tx *tx, const struct nm_service_registration *src)
{
    const struct nm_service_registration *old =
        store_service(tx->s, src->namespace, src->id);
    struct nm_service_registration *n = NM_COPY(NULL, nm_service_registration, src);

    if (old) {
        n->create_index = old->create_index;
        n->modify_index = old->modify_index;
        if (nm_equal(&nm_service_registration_schema, n, old)) {
            nm_unref(n);
            return;
        }
    } else {
        n->create_index = tx->index;
    }
    n->modify_index = tx->index;
    tx_put_owned(tx, STORE_SERVICES, n, FACT_SERVICE, old);
}

int apply_services_upsert(struct fsm_tx *tx,
                          struct nm_service_registration_upsert_request *req)
{
    for (uint32_t i = 0; i < req->services.n; i++)
        service_put(tx, req->services.v[i]);
    return 0;
}

int apply_service_delete(struct fsm_tx *tx,
                         struct nm_service_registration_delete_by_id_request *req)
{
    const struct nm_service_registration *s =
        store_service(tx->s, req->opt.namespace, req->id);

    if (!s)
        return tx_fail(tx, 0, "service registration not found");
    tx_delete(tx, STORE_SERVICES, s, FACT_SERVICE_DELETED);
    return 0;
}

int apply_services_delete_by_node(
    struct fsm_tx *tx, struct nm_service_registration_delete_by_node_id_request *req)
{
    struct store_iter it = store_services_by_node(tx->s, req->node_id);
    const struct nm_service_registration *s;

    while ((s = store_next(&it)) != NULL) {
        assert(nm_streq(s->node_id, req->node_id));
        tx_delete(tx, STORE_SERVICES, s, FACT_SERVICE_DELETED);
    }
    return 0;
}

/* ---- the service mesh -------------------------------------------------------------- */
int apply_authority_set(struct fsm_tx *tx, struct nm_authority *req)
{
    const struct nm_authority *old = store_authority(tx->s);
    struct nm_authority *n;

    if (!req->roots.n)
        return tx_fail(tx, 0, "the certificate authority has no root certificate");
    if (req->modify_index != (old ? old->modify_index : 0))
        return 0; /* the result's flag stays false */
    n = NM_COPY(NULL, nm_authority, req);
    n->create_index = old ? old->create_index : tx->index;
    n->modify_index = tx->index;
    tx_put_silent(tx, STORE_AUTHORITY, n);
    tx->res->flag = true;
    return 0;
}

static const struct nm_intention *intention_find(const struct fsm_tx *tx,
                                                 const struct nm_intention_request *req)
{
    return store_intention(tx->s, req->opt.namespace, req->destination,
                           req->source_namespace, req->source);
}

int apply_intention_upsert(struct fsm_tx *tx, struct nm_intention_request *req)
{
    const struct nm_intention *old = intention_find(tx, req);
    struct nm_intention *n;
    struct nm_arena *a;

    if (!store_namespace(tx->s, req->opt.namespace))
        return tx_fail(tx, 400, "namespace \"%s\" does not exist", req->opt.namespace);
    if (!nm_streq(req->source_namespace, "*") &&
        !store_namespace(tx->s, req->source_namespace))
        return tx_fail(tx, 400, "namespace \"%s\" does not exist", req->source_namespace);
    n = NM_MAKE(nm_intention);
    a = nm_arena_of(n);
    n->namespace = nm_arena_str(a, req->opt.namespace);
    n->destination = nm_arena_str(a, req->destination);
    n->source_namespace = nm_arena_str(a, req->source_namespace);
    n->source = nm_arena_str(a, req->source);
    n->action = nm_arena_str(a, req->action);
    n->description = nm_arena_str(a, req->description);
    n->create_index = old ? old->create_index : tx->index;
    n->modify_index = tx->index;
    tx_put_silent(tx, STORE_INTENTIONS, n);
    return 0;
}

int apply_intention_delete(struct fsm_tx *tx, struct nm_intention_request *req)
{
    const struct nm_intention *old = intention_find(tx, req);

    if (!old)
        return tx_fail(tx, 404, "intention not found");
    store_delete(tx->s, STORE_INTENTIONS, old);
    return 0;
}

void tx_delete_intentions(struct fsm_tx *tx, const char *ns)
{
    struct store_iter it = store_intentions(tx->s, NULL, NULL);
    const struct nm_intention *x;

    while ((x = store_next(&it)) != NULL)
        if (nm_streq(x->namespace, ns) || nm_streq(x->source_namespace, ns))
            store_delete(tx->s, STORE_INTENTIONS, x);
}
