/* SPDX-License-Identifier: Apache-2.0 */
/* Applies log entries for access control: policies, tokens, roles, auth methods and
 * binding rules. The proposer has chosen hashes, IDs and times; these functions set the
 * indexes and replace existing objects.
 *
 * A role, method or rule with unchanged contents keeps its indexes. Policies and tokens
 * are always written again (as observed with Nomad 2.0.5). */
#include "fsm/internal.h"

/* Compares two objects without their bookkeeping. An equal Hash proves nothing, because
 * Nomad's formulas omit members and join texts without separators. */
static bool contents_are_equal(const struct nomad_schema *schema, const void *left,
                               const void *right)
{
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);

        if (nm_streq(field->api, "CreateIndex") || nm_streq(field->api, "ModifyIndex") ||
            nm_streq(field->api, "CreateTime") || nm_streq(field->api, "ModifyTime"))
            continue;
        if (!nm_field_equal(field, NM_CAT_OFFSET(left, field),
                            NM_CAT_OFFSET(right, field)))
            return false;
    }
    return true;
}

/* Stores every object of a list. O: type of the object, OLD: expression that returns the
 * currently stored version of the object. */
#define PUT_ALL(O, list, TABLE, FACT, OLD)                                               \
    for (uint32_t i = 0; i < (list).n; i++) {                                            \
        struct O *n = NM_COPY(NULL, O, (list).v[i]);                                     \
        const struct O *old = OLD;                                                       \
                                                                                         \
        if (old && contents_are_equal(&O##_schema, old, n)) {                            \
            nm_unref(n);                                                                 \
            continue;                                                                    \
        }                                                                                \
        n->create_index = old ? old->create_index : tx->index;                           \
        n->modify_index = tx->index;                                                     \
        tx_put_owned(tx, TABLE, n, FACT, old);                                           \
    }

/* Deletes every named object. If `missing` is not NULL, an unknown name rejects the
 * command with `missing` as the error message. */
#define DELETE_ALL(names, TABLE, FACT, GET, missing)                                     \
    for (uint32_t i = 0; (missing) && i < (names).n; i++)                                \
        if (!GET(tx->store, (names).v[i]))                                               \
            return tx_fail(tx, 0, "%s", nm_s(missing));                                  \
    for (uint32_t i = 0; i < (names).n; i++) {                                           \
        const void *row = GET(tx->store, (names).v[i]);                                  \
                                                                                         \
        if (row)                                                                         \
            tx_delete(tx, TABLE, row, FACT);                                             \
    }

int apply_acl_policies_upsert(struct fsm_tx *tx, struct nm_acl_policy_upsert_request *req)
{
    for (uint32_t i = 0; i < req->policies.n; i++) {
        struct nm_acl_policy *policy = NM_COPY(NULL, nm_acl_policy, req->policies.v[i]);
        const struct nm_acl_policy *old = store_acl_policy(tx->store, policy->name);

        policy->create_index = old ? old->create_index : tx->index;
        policy->modify_index = tx->index;
        kept_variables_on_policy(tx, old, policy, req->keeps_rejections);
        tx_put_owned(tx, STORE_ACL_POLICIES, policy, FACT_ACL_POLICY, old);
    }
    return 0;
}

int apply_acl_policies_delete(struct fsm_tx *tx, struct nm_acl_policy_delete_request *req)
{
    for (uint32_t i = 0; i < req->names.n; i++)
        kept_variables_on_policy(tx, store_acl_policy(tx->store, req->names.v[i]), NULL,
                                 req->keeps_rejections);
    DELETE_ALL(req->names, STORE_ACL_POLICIES, FACT_ACL_POLICY_DELETED, store_acl_policy,
               (const char *)NULL)
    return 0;
}

/* ---- tokens ------------------------------------------------------------------------ */
static void acl_token_put(struct fsm_tx *tx, const struct nm_acl_token *token)
{
    const struct nm_acl_token *old = store_acl_token(tx->store, token->accessor_id);
    struct nm_acl_token *acl_token = NM_COPY(NULL, nm_acl_token, token);

    assert(!old || nm_streq(old->accessor_id, token->accessor_id));
    /* Replication delivers a deletion and an import as one change of the secret. */
    acl_token->create_index =
        old && nm_streq(old->secret_id, token->secret_id) ? old->create_index : tx->index;
    acl_token->modify_index = tx->index;
    tx_put_owned(tx, STORE_ACL_TOKENS, acl_token, FACT_ACL_TOKEN, old);
}

int apply_acl_tokens_upsert(struct fsm_tx *tx, struct nm_acl_token_upsert_request *req)
{
    for (uint32_t i = 0; i < req->tokens.n; i++)
        acl_token_put(tx, req->tokens.v[i]);
    return 0;
}

int apply_acl_tokens_delete(struct fsm_tx *tx, struct nm_acl_token_delete_request *req)
{
    DELETE_ALL(req->accessor_ids, STORE_ACL_TOKENS, FACT_ACL_TOKEN_DELETED,
               store_acl_token, (const char *)NULL)
    return 0;
}

/* Stores the bootstrap token. A second bootstrap is rejected unless the request contains
 * the index of the last bootstrap, which the operator writes to the reset file. */
int apply_acl_bootstrap(struct fsm_tx *tx, struct nm_acl_token_bootstrap_request *req)
{
    uint64_t done = store_index(tx->store, STORE_ACL_BOOTSTRAP);

    if (!req->token)
        return tx_fail(tx, 0, "missing token");
    if (done && (!req->reset_index || req->reset_index != done))
        return tx_fail(tx, 400, "ACL bootstrap already done (reset index: %llu)",
                       (unsigned long long)done);
    acl_token_put(tx, req->token);
    store_touch(tx->store, STORE_ACL_BOOTSTRAP);
    return 0;
}

int apply_one_time_token_upsert(struct fsm_tx *tx,
                                struct nm_one_time_token_upsert_request *req)
{
    struct nm_one_time_token *token;

    if (!req->token)
        return tx_fail(tx, 0, "missing token");
    token = NM_COPY(NULL, nm_one_time_token, req->token);
    token->create_index = token->modify_index = tx->index;
    tx_put_silent(tx, STORE_ONE_TIME_TOKENS, token);
    return 0;
}

int apply_one_time_tokens_delete(struct fsm_tx *tx,
                                 struct nm_one_time_token_delete_request *req)
{
    struct store_iter it =
        store_scan(tx->store, STORE_BY_ONE_TIME_TOKENS, 0, NULL, NULL, NULL);
    const struct nm_one_time_token *token;

    while ((token = store_next(&it)) != NULL)
        for (uint32_t i = 0; i < req->accessor_ids.n; i++)
            if (nm_streq(token->accessor_id, req->accessor_ids.v[i])) {
                store_delete(tx->store, STORE_ONE_TIME_TOKENS, token);
                break;
            }
    return 0;
}

int apply_one_time_tokens_expire(struct fsm_tx *tx,
                                 struct nm_one_time_token_expire_request *req)
{
    struct store_iter it =
        store_scan(tx->store, STORE_BY_ONE_TIME_TOKENS, 0, NULL, NULL, NULL);
    const struct nm_one_time_token *token;

    while ((token = store_next(&it)) != NULL)
        if (nm_time_to_ns(token->expires_at) <= nm_time_to_ns(req->timestamp))
            store_delete(tx->store, STORE_ONE_TIME_TOKENS, token);
    return 0;
}

/* ---- roles, auth methods, binding rules -------------------------------------------- */
int apply_acl_roles_upsert(struct fsm_tx *tx, struct nm_acl_roles_upsert_request *req)
{
    PUT_ALL(nm_acl_role, req->acl_roles, STORE_ACL_ROLES, FACT_ACL_ROLE,
            store_acl_role(tx->store, n->id))
    return 0;
}

int apply_acl_roles_delete(struct fsm_tx *tx, struct nm_acl_roles_delete_request *req)
{
    DELETE_ALL(req->acl_role_ids, STORE_ACL_ROLES, FACT_ACL_ROLE_DELETED, store_acl_role,
               "ACL role not found")
    return 0;
}

int apply_acl_auth_methods_upsert(struct fsm_tx *tx,
                                  struct nm_acl_auth_methods_upsert_request *req)
{
    PUT_ALL(nm_acl_auth_method, req->auth_methods, STORE_ACL_AUTH_METHODS,
            FACT_ACL_AUTH_METHOD, store_acl_auth_method(tx->store, n->name))
    return 0;
}

int apply_acl_auth_methods_delete(struct fsm_tx *tx,
                                  struct nm_acl_auth_methods_delete_request *req)
{
    DELETE_ALL(req->names, STORE_ACL_AUTH_METHODS, FACT_ACL_AUTH_METHOD_DELETED,
               store_acl_auth_method, "ACL auth method not found")
    return 0;
}

int apply_acl_binding_rules_upsert(struct fsm_tx *tx,
                                   struct nm_acl_binding_rules_upsert_request *req)
{
    PUT_ALL(nm_acl_binding_rule, req->acl_binding_rules, STORE_ACL_BINDING_RULES,
            FACT_ACL_BINDING_RULE, store_acl_binding_rule(tx->store, n->id))
    return 0;
}

int apply_acl_binding_rules_delete(struct fsm_tx *tx,
                                   struct nm_acl_binding_rules_delete_request *req)
{
    DELETE_ALL(req->acl_binding_rule_ids, STORE_ACL_BINDING_RULES,
               FACT_ACL_BINDING_RULE_DELETED, store_acl_binding_rule,
               "ACL binding rule not found")
    return 0;
}
