/* SPDX-License-Identifier: Apache-2.0 */
/* Applies log entries for namespaces and quotas, and checks the quotas of writes that do
 * not go through the scheduler.
 *
 * A quota that a namespace refers to always exists: a namespace cannot refer to an
 * unknown quota, and a quota in use cannot be deleted. Both rules are checked here, so
 * that they hold regardless of entries that were applied since the proposal. The same
 * applies to the namespace and the node pool of a live job. */
#include "fsm/internal.h"
#include "store/store.h"

static bool jobs_have_live_one(struct store_iter jobs)
{
    const struct nm_job *job;

    while ((job = store_next(&jobs)) != NULL)
        if (!nm_state_is(job->status, NM_JOB_DEAD))
            return true;
    return false;
}

static bool allocs_have_live_one(struct store_iter allocs)
{
    const struct store_alloc *alloc;

    while ((alloc = store_next_alloc(&allocs)) != NULL)
        if (!alloc->is_terminal)
            return true;
    return false;
}

static bool rows_exist(struct store_iter rows)
{
    return store_next(&rows) != NULL;
}

nomad_strings fsm_list_uses(const struct store *store, enum store_table table,
                            const char *name, struct nm_arena *arena)
{
    nomad_strings uses = { 0 };

    if (table == STORE_NAMESPACES) {
        if (jobs_have_live_one(store_jobs(store, name, NULL)))
            nm_strings_push(arena, &uses, "non-terminal jobs");
        if (allocs_have_live_one(
                store_scan(store, STORE_ALLOCS_BY_JOB, 1, name, NULL, NULL)))
            nm_strings_push(arena, &uses, "non-terminal allocations");
        if (rows_exist(store_scan(store, STORE_BY_CSI_VOLUMES, 1, name, NULL, NULL)))
            nm_strings_push(arena, &uses, "volumes associated with it");
        if (rows_exist(store_variables(store, name, NULL)))
            nm_strings_push(arena, &uses, "variables associated with it");
    } else if (table == STORE_NODE_POOLS) {
        if (jobs_have_live_one(store_jobs_by_pool(store, name)))
            nm_strings_push(arena, &uses, "non-terminal jobs");
        if (rows_exist(store_nodes_by_pool(store, name)))
            nm_strings_push(arena, &uses, "nodes");
    } else if (table == STORE_QUOTAS) {
        if (rows_exist(store_namespaces_by_quota(store, name)))
            nm_strings_push(arena, &uses, "namespaces");
    }
    return uses;
}

bool fsm_alloc_outlives_namespace(const struct store *store, const struct nm_alloc *alloc)
{
    const struct nm_namespace *namespace = store_namespace(store, alloc->namespace);

    if (nm_streq(alloc->namespace, "default"))
        return false;
    return !namespace || namespace->create_index > alloc->create_index;
}

int apply_quotas_upsert(struct fsm_tx *tx, struct nm_quota_upsert_request *req)
{
    for (uint32_t i = 0; i < req->quotas.n; i++) {
        struct nm_quota_spec *spec = NM_COPY(NULL, nm_quota_spec, req->quotas.v[i]);
        const struct nm_quota_spec *old = store_quota(tx->store, spec->name);

        spec->create_index = old ? old->create_index : tx->index;
        spec->modify_index = tx->index;
        tx_put_owned(tx, STORE_QUOTAS, spec, FACT_QUOTA, old);
    }
    return 0;
}

int apply_quotas_delete(struct fsm_tx *tx, struct nm_quota_delete_request *req)
{
    for (uint32_t i = 0; i < req->names.n; i++) {
        struct store_iter it = store_namespaces_by_quota(tx->store, req->names.v[i]);
        const struct nm_namespace *ns = store_next(&it);

        if (!store_quota(tx->store, req->names.v[i]))
            return tx_fail(tx, 404, "quota \"%s\" doesn't exist", req->names.v[i]);
        if (ns)
            return tx_fail(tx, 400,
                           "quota \"%s\" is used by namespace \"%s\": assign another "
                           "quota to the namespace, or none (nomad namespace apply "
                           "-quota \"\" %s)",
                           req->names.v[i], ns->name, ns->name);
    }
    for (uint32_t i = 0; i < req->names.n; i++) {
        const struct nm_quota_spec *spec = store_quota(tx->store, req->names.v[i]);

        if (spec) /* a name can occur twice in the request */
            tx_delete(tx, STORE_QUOTAS, spec, FACT_QUOTA_DELETED);
    }
    return 0;
}

int namespace_check_quotas(struct fsm_tx *tx, const nm_list *namespaces)
{
    for (uint32_t i = 0; i < namespaces->n; i++) {
        const struct nm_namespace *namespace = namespaces->v[i];

        if (!nm_empty(namespace->quota) && !store_quota(tx->store, namespace->quota))
            return tx_fail(tx, 400, "namespace \"%s\" using non-existent quota \"%s\"",
                           namespace->name, namespace->quota);
    }
    return 0;
}

int variable_check_quota(struct fsm_tx *tx, const struct nm_var_apply_state_request *req,
                         const struct nm_variable_encrypted *old)
{
    const struct nm_namespace *ns = store_namespace(tx->store, req->var->namespace), *one;
    int64_t more = (int64_t)req->var->data.n - (old ? (int64_t)old->data.n : 0), have = 0;
    struct store_iter it;

    if (!req->quota_bytes || more <= 0 || !ns || nm_empty(ns->quota))
        return 0;
    it = store_namespaces_by_quota(tx->store, ns->quota);
    while ((one = store_next(&it)) != NULL)
        have += store_usage(tx->store, one->name)->variables;
    if (req->quota_bytes > 0 && have + more <= req->quota_bytes)
        return 0;
    if (req->quota_bytes < 0)
        return tx_fail(tx, 400, "quota \"%s\" does not allow variables", ns->quota);
    return tx_fail(
        tx, 400,
        "the variable exceeds quota \"%s\": the variables would use %lld of %lld bytes "
        "(nomad quota status %s)",
        ns->quota, (long long)have + more, (long long)req->quota_bytes, ns->quota);
}

/* ---- namespaces -------------------------------------------------------------------- */

static int namespace_check_unused(struct fsm_tx *tx, const char *name)
{
    nomad_strings uses = fsm_list_uses(tx->store, STORE_NAMESPACES, name, tx->arena);

    if (!store_namespace(tx->store, name))
        return tx_fail(tx, 0, "namespace \"%s\" doesn't exist", name);
    if (nm_streq(name, "default"))
        return tx_fail(tx, 0, "default namespace can not be deleted");
    if (uses.n)
        return tx_fail(tx, 0, "namespace \"%s\" has %s", name, uses.v[0]);
    return 0;
}

/* Deletes the tombstones of rollouts (apply_job.c). Dead jobs keep their rollouts. */
static void namespace_delete_rollouts(struct fsm_tx *tx, const char *name)
{
    struct store_iter it = store_scan(tx->store, STORE_BY_ROLLOUTS, 2, name, "", NULL);

    for (const void *row; (row = store_next(&it)) != NULL;)
        store_delete(tx->store, STORE_ROLLOUTS, row);
}

/* Deletes the services of tasks that outlive the namespace, such as poststop tasks. They
 * would get the requests of the next namespace with this name. */
static void namespace_delete_services(struct fsm_tx *tx, const char *name)
{
    struct store_iter it = store_scan(tx->store, STORE_BY_SERVICES, 1, name, NULL, NULL);

    for (const void *row; (row = store_next(&it)) != NULL;)
        tx_delete(tx, STORE_SERVICES, row, FACT_SERVICE_DELETED);
}

static void namespace_delete(struct fsm_tx *tx, const char *name, bool deletes_services)
{
    tx_delete_intentions(tx, name);
    namespace_delete_rollouts(tx, name);
    if (deletes_services)
        namespace_delete_services(tx, name);
    tx_delete(tx, STORE_NAMESPACES, store_namespace(tx->store, name),
              FACT_NAMESPACE_DELETED);
}

int apply_namespaces_delete(struct fsm_tx *tx, struct nm_namespace_delete_request *req)
{
    for (uint32_t i = 0; i < req->namespaces.n; i++) {
        int r = namespace_check_unused(tx, req->namespaces.v[i]);

        if (r < 0)
            return r;
    }
    for (uint32_t i = 0; i < req->namespaces.n; i++)
        namespace_delete(tx, req->namespaces.v[i], req->deletes_services);
    return 0;
}

/* Returns true if the authoritative region has deleted the stored namespace, and created
 * `copy` before this region has seen that. Like a deletion, this spares a namespace that
 * is in use here. */
static bool namespace_is_replaced(struct fsm_tx *tx, const struct nm_namespace *copy)
{
    const struct nm_namespace *old = store_namespace(tx->store, copy->name);

    return old && !nm_empty(old->id) && !nm_empty(copy->id) &&
           !nm_streq(old->id, copy->id) && !nm_streq(copy->name, "default") &&
           !fsm_list_uses(tx->store, STORE_NAMESPACES, copy->name, tx->arena).n;
}

int apply_namespaces_upsert(struct fsm_tx *tx, struct nm_namespace_upsert_request *req)
{
    int r = namespace_check_quotas(tx, &req->namespaces);

    if (r < 0)
        return r;
    for (uint32_t i = 0; i < req->namespaces.n; i++) {
        struct nm_namespace *namespace =
            NM_COPY(NULL, nm_namespace, req->namespaces.v[i]);
        const struct nm_namespace *old;

        if (req->is_copy && namespace_is_replaced(tx, namespace))
            namespace_delete(tx, namespace->name, true);
        old = store_namespace(tx->store, namespace->name);
        if (req->stores_ids && !old)
            tx_stop_dead_jobs(tx, namespace->name);
        if (!req->stores_ids)
            namespace->id = "";
        else if (!req->is_copy && old && !nm_empty(old->id))
            namespace->id = nm_arena_str(nm_arena_of(namespace), old->id);
        namespace->create_index = old ? old->create_index : tx->index;
        namespace->modify_index = tx->index;
        tx_put_owned(tx, STORE_NAMESPACES, namespace, FACT_NAMESPACE, old);
    }
    return 0;
}
