/* SPDX-License-Identifier: Apache-2.0 */
/* Applies log entries for variables, which the proposer has already encrypted, and for
 * the keys that encrypt them. */
#include "fsm/internal.h"

/* ---- keys -------------------------------------------------------------------------- */

int apply_root_keys_upsert(struct fsm_tx *tx, struct nm_keyring_upsert_request *req)
{
    struct nm_wrapped_root_keys *k =
        NM_COPY(NULL, nm_wrapped_root_keys, req->wrapped_root_keys);
    const struct nm_wrapped_root_keys *old = store_root_key(tx->s, k->key_id), *other;
    struct store_iter it = store_root_keys(tx->s);

    /* Only one key can be active. The previously active key stays in the state, so that
     * its signatures can still be verified. */
    while (nm_streq(k->state, "active") && (other = store_next(&it)) != NULL) {
        struct nm_wrapped_root_keys *o;

        if (!nm_streq(other->state, "active") || nm_streq(other->key_id, k->key_id))
            continue;
        o = NM_COPY(NULL, nm_wrapped_root_keys, other);
        o->state = req->rekey ? "rekeying" : "inactive";
        o->modify_index = tx->index;
        tx_put_owned(tx, STORE_ROOT_KEYS, o, FACT_ROOT_KEY, other);
    }
    assert(!old || nm_streq(old->key_id, k->key_id));
    k->create_index = old ? old->create_index : tx->index;
    k->modify_index = tx->index;
    tx_put_owned(tx, STORE_ROOT_KEYS, k, FACT_ROOT_KEY, old);
    return 0;
}

int apply_root_keys_delete(struct fsm_tx *tx, struct nm_root_key_meta *req)
{
    const struct nm_wrapped_root_keys *k = store_root_key(tx->s, req->key_id);

    if (k)
        tx_delete(tx, STORE_ROOT_KEYS, k, FACT_ROOT_KEY_DELETED);
    return 0;
}

/* ---- variables (encrypted by the proposer) ----------------------------------------- */

static bool variable_is_locked(const struct nm_variable_encrypted *v)
{
    return v && v->lock && !nm_empty(v->lock->id);
}

/* Returns true if the variable is not locked, or the writer holds its lock. */
static bool variable_can_write(const struct nm_variable_encrypted *old,
                               const struct nm_variable_encrypted *v)
{
    return !variable_is_locked(old) || (v->lock && nm_streq(v->lock->id, old->lock->id));
}

static void variable_put(struct fsm_tx *tx, struct nm_variable_encrypted *v,
                         const struct nm_variable_encrypted *old)
{
    v->create_index = old ? old->create_index : tx->index;
    v->create_time = old ? old->create_time : v->create_time;
    v->modify_index = tx->index;
    assert(!old || nm_streq(old->path, v->path));
    kept_variables_before_write(tx, v);
    tx_put(tx, STORE_VARIABLES, v, FACT_VARIABLE, old);
    kept_variables_on_write(tx, v);
    tx->res->obj = v;
    tx->res->flag = true;
    nm_unref(v);
}

/* Locks a variable. If the request contains no data, the variable keeps its data. */
static int variable_lock(struct fsm_tx *tx, const struct nm_var_apply_state_request *req,
                         const struct nm_variable_encrypted *old)
{
    struct nm_variable_encrypted *v;
    int r;

    if (variable_is_locked(old)) {
        tx->res->obj = old;
        return 0;
    }
    r = variable_check_quota(tx, req, old);
    if (r < 0)
        return r;
    v = NM_COPY(NULL, nm_variable_encrypted, req->var);
    if (old && v->data.n == 0) {
        v->data.n = old->data.n;
        v->data.p = nm_arena_mem(nm_arena_of(v), old->data.p, old->data.n);
        v->key_id = nm_arena_str(nm_arena_of(v), old->key_id);
        /* a revert identifies the value by this time */
        v->modify_time = old->modify_time;
    }
    variable_put(tx, v, old);
    return 0;
}

static int variable_unlock(struct fsm_tx *tx, const struct nm_variable_encrypted *src,
                           const struct nm_variable_encrypted *old)
{
    struct nm_variable_encrypted *v;

    if (!old)
        return tx_fail(tx, 404, "variable doesn't exist");
    if (!variable_is_locked(old))
        return tx_fail(tx, 0, "variable doesn't hold a lock");
    if (!variable_can_write(old, src)) {
        tx->res->obj = old;
        return 0;
    }
    v = NM_COPY(NULL, nm_variable_encrypted, old);
    v->lock = NULL; /* keep modify_time: it is the time of the last change of the items */
    variable_put(tx, v, old);
    return 0;
}

/* Applies a write of a variable. Checks indexes and locks here, because entries since the
 * proposal may have changed them. Result: `flag` is true if the change was made; `obj` is
 * the stored variable, or the one that conflicts with the request. */
int apply_variable_apply(struct fsm_tx *tx, struct nm_var_apply_state_request *req)
{
    struct nm_variable_encrypted *v = req->var;
    const struct nm_variable_encrypted *old;
    int r;

    if (!v || nm_empty(v->path))
        return tx_fail(tx, 400, "missing variable");
    old = store_variable(tx->s, v->namespace, v->path);
    if (nm_streq(req->op, "lock-acquire"))
        return variable_lock(tx, req, old);
    if (nm_streq(req->op, "lock-release"))
        return variable_unlock(tx, v, old);
    if ((nm_has_suffix(req->op, "cas") &&
         v->modify_index != (old ? old->modify_index : 0)) ||
        !variable_can_write(old, v)) {
        tx->res->obj = old;
        return 0;
    }
    if (nm_has_prefix(req->op, "delete")) {
        kept_variables_delete_for_path(tx, v->namespace, v->path);
        if (old)
            tx_delete(tx, STORE_VARIABLES, old, FACT_VARIABLE_DELETED);
        tx->res->flag = true;
        return 0;
    }
    r = variable_check_quota(tx, req, old);
    if (r < 0)
        return r;
    v = NM_COPY(NULL, nm_variable_encrypted, v);
    if (!variable_is_locked(old))
        v->lock = NULL;
    variable_put(tx, v, old);
    return 0;
}
