/* SPDX-License-Identifier: Apache-2.0 */
/* Applies log entries for variables, which the proposer has already encrypted, and for
 * the keys that encrypt them. */
#include "fsm/internal.h"

/* ---- keys -------------------------------------------------------------------------- */

int apply_root_keys_upsert(struct fsm_tx *tx, struct nm_keyring_upsert_request *req)
{
    struct nm_wrapped_root_keys *keys =
        NM_COPY(NULL, nm_wrapped_root_keys, req->wrapped_root_keys);
    const struct nm_wrapped_root_keys *old = store_root_key(tx->store, keys->key_id),
                                      *other;
    struct store_iter it = store_root_keys(tx->store);

    /* Only one key can be active. The previously active key stays in the state, so that
     * its signatures can still be verified. */
    while (nm_state_is(keys->state, NM_KEY_ACTIVE) && (other = store_next(&it)) != NULL) {
        struct nm_wrapped_root_keys *o;

        if (!nm_state_is(other->state, NM_KEY_ACTIVE) ||
            nm_streq(other->key_id, keys->key_id))
            continue;
        o = NM_COPY(NULL, nm_wrapped_root_keys, other);
        o->state =
            req->rekey ? nm_state_text(NM_KEY_REKEYING) : nm_state_text(NM_KEY_INACTIVE);
        o->modify_index = tx->index;
        tx_put_owned(tx, STORE_ROOT_KEYS, o, FACT_ROOT_KEY, other);
    }
    assert(!old || nm_streq(old->key_id, keys->key_id));
    keys->create_index = old ? old->create_index : tx->index;
    keys->modify_index = tx->index;
    tx_put_owned(tx, STORE_ROOT_KEYS, keys, FACT_ROOT_KEY, old);
    return 0;
}

int apply_root_keys_delete(struct fsm_tx *tx, struct nm_root_key_meta *req)
{
    const struct nm_wrapped_root_keys *keys = store_root_key(tx->store, req->key_id);

    if (keys)
        tx_delete(tx, STORE_ROOT_KEYS, keys, FACT_ROOT_KEY_DELETED);
    return 0;
}

/* ---- variables (encrypted by the proposer) ----------------------------------------- */

static bool variable_is_locked(const struct nm_variable_encrypted *variable)
{
    return variable && variable->lock && !nm_empty(variable->lock->id);
}

/* Returns true if the variable is not locked, or the writer holds its lock. */
static bool variable_can_write(const struct nm_variable_encrypted *old,
                               const struct nm_variable_encrypted *variable)
{
    return !variable_is_locked(old) ||
           (variable->lock && nm_streq(variable->lock->id, old->lock->id));
}

static void variable_put(struct fsm_tx *tx, struct nm_variable_encrypted *variable,
                         const struct nm_variable_encrypted *old)
{
    variable->create_index = old ? old->create_index : tx->index;
    variable->create_time = old ? old->create_time : variable->create_time;
    variable->modify_index = tx->index;
    assert(!old || nm_streq(old->path, variable->path));
    kept_variables_before_write(tx, variable);
    tx_put(tx, STORE_VARIABLES, variable, FACT_VARIABLE, old);
    kept_variables_on_write(tx, variable);
    tx->res->obj = variable;
    tx->res->flag = true;
    nm_unref(variable);
}

/* Locks a variable. If the request contains no data, the variable keeps its data. */
static int variable_lock(struct fsm_tx *tx, const struct nm_var_apply_state_request *req,
                         const struct nm_variable_encrypted *old)
{
    struct nm_variable_encrypted *variable;
    int r;

    if (variable_is_locked(old)) {
        tx->res->obj = old;
        return 0;
    }
    if (!old && nm_empty(req->var->key_id))
        return tx_fail(tx, 409, "the variable was deleted meanwhile: try again");
    r = variable_check_quota(tx, req, old);
    if (r < 0)
        return r;
    variable = NM_COPY(NULL, nm_variable_encrypted, req->var);
    if (old && variable->data.n == 0) {
        variable->data.n = old->data.n;
        variable->data.p = nm_arena_mem(nm_arena_of(variable), old->data.p, old->data.n);
        variable->key_id = nm_arena_str(nm_arena_of(variable), old->key_id);
        /* a revert identifies the value by this time */
        variable->modify_time = old->modify_time;
    }
    variable_put(tx, variable, old);
    return 0;
}

static int variable_unlock(struct fsm_tx *tx, const struct nm_variable_encrypted *src,
                           const struct nm_variable_encrypted *old)
{
    struct nm_variable_encrypted *variable;

    if (!old)
        return tx_fail(tx, 404, "variable doesn't exist");
    if (!variable_is_locked(old))
        return tx_fail(tx, 0, "variable doesn't hold a lock");
    if (!variable_can_write(old, src)) {
        tx->res->obj = old;
        return 0;
    }
    variable = NM_COPY(NULL, nm_variable_encrypted, old);
    variable->lock =
        NULL; /* keep modify_time: it is the time of the last change of the items */
    variable_put(tx, variable, old);
    return 0;
}

/* Applies a write of a variable. Checks indexes and locks here, because entries since the
 * proposal may have changed them. Result: `flag` is true if the change was made; `obj` is
 * the stored variable, or the one that conflicts with the request. */
int apply_variable_apply(struct fsm_tx *tx, struct nm_var_apply_state_request *req)
{
    struct nm_variable_encrypted *variable = req->var;
    const struct nm_variable_encrypted *old;
    int r;

    if (!variable || nm_empty(variable->path))
        return tx_fail(tx, 400, "missing variable");
    old = store_variable(tx->store, variable->namespace, variable->path);
    if (nm_streq(req->op, "lock-acquire"))
        return variable_lock(tx, req, old);
    if (nm_streq(req->op, "lock-release"))
        return variable_unlock(tx, variable, old);
    if ((nm_has_suffix(req->op, "cas") &&
         variable->modify_index != (old ? old->modify_index : 0)) ||
        !variable_can_write(old, variable)) {
        tx->res->obj = old;
        return 0;
    }
    if (nm_has_prefix(req->op, "delete")) {
        kept_variables_delete_for_path(tx, variable->namespace, variable->path);
        if (old)
            tx_delete(tx, STORE_VARIABLES, old, FACT_VARIABLE_DELETED);
        tx->res->flag = true;
        return 0;
    }
    r = variable_check_quota(tx, req, old);
    if (r < 0)
        return r;
    variable = NM_COPY(NULL, nm_variable_encrypted, variable);
    if (!variable_is_locked(old))
        variable->lock = NULL;
    variable_put(tx, variable, old);
    return 0;
}
