/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the bytes that callers add to the audit log: see budget.h. */
#include "agent/audit/budget.h"

#define PRUNE_INTERVAL 1024 /* added budgets */

struct named_budget {
    struct audit_budget budget;
    char name[];
};

bool audit_budget_has_credit(struct audit_budget *budget, const struct audit_rate *rate,
                             int64_t now_ns)
{
    int64_t seconds = (now_ns - budget->refilled_ns) / NM_SECOND;

    budget->refilled_ns += seconds * NM_SECOND;
    budget->used_bytes = NM_MAX(budget->used_bytes - seconds * rate->bytes_per_second, 0);
    return budget->used_bytes < rate->burst_bytes;
}

/* Each login creates a token, so tokens with the same rights count together. */
static const char *token_get_budget_name(const struct nm_acl_token *token,
                                         struct nm_arena *arena)
{
    _cleanup_(nm_buf_done) struct nm_buf name = { 0 };

    for (uint32_t i = 0; i < token->policies.n; i++)
        nm_buf_printf(&name, "policy %s ", token->policies.v[i]);
    for (uint32_t i = 0; i < token->roles.n; i++)
        nm_buf_printf(&name, "role %s ",
                      NM_AT(nm_acl_token_role_link, token->roles, i)->id);
    return nm_arena_str(arena, name.n ? nm_buf_cstr(&name) : token->accessor_id);
}

const char *audit_budget_get_member(const struct nm_authenticated_identity *identity)
{
    const struct nm_identity_claims *claims = identity->claims;

    if (identity->acl_token)
        return identity->acl_token->accessor_id;
    if (!claims)
        return nm_s(identity->client_id);
    return nm_empty(claims->allocation_id) ? nm_s(claims->node_id)
                                           : claims->allocation_id;
}

const char *audit_budget_get_name(const struct nm_authenticated_identity *identity,
                                  const char *namespace, struct nm_arena *arena)
{
    const struct nm_identity_claims *claims = identity->claims;
    const struct nm_acl_token *token = identity->acl_token;

    /* Only the token of a controller is not stored. It works for all teams, and the jobs
     * of one team must not use up its budget. */
    if (token && !token->create_index && nm_is_uuid(nm_s(token->accessor_id)))
        return nm_arena_printf(arena, "controller %s %s", token->name, nm_s(namespace));
    if (token)
        return nm_streq(token->type, "management") ? NULL
                                                   : token_get_budget_name(token, arena);
    if (claims && !nm_empty(claims->allocation_id))
        return nm_arena_printf(arena, "namespace %s", claims->namespace);
    return nm_arena_printf(arena, "node %s", audit_budget_get_member(identity));
}

static void budgets_remove_full(struct nm_map *budgets, const struct audit_rate *rate,
                                int64_t now_ns)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(budgets, &iter);) {
        struct named_budget *named = iter.val;

        if (audit_budget_has_credit(&named->budget, rate, now_ns) &&
            !named->budget.used_bytes) {
            nm_map_del(budgets, named->name);
            free(named);
        }
    }
}

struct audit_budget *audit_budgets_get(struct nm_map *budgets, const char *name,
                                       const struct audit_rate *rate, int64_t now_ns)
{
    struct named_budget *named = nm_map_get(budgets, name);

    if (named)
        return &named->budget;
    if (nm_map_count(budgets) % PRUNE_INTERVAL == PRUNE_INTERVAL - 1)
        budgets_remove_full(budgets, rate, now_ns);
    named = nm_alloc(sizeof *named + strlen(name) + 1);
    memcpy(named->name, name, strlen(name));
    named->budget.refilled_ns = now_ns;
    nm_map_put(budgets, named->name, named);
    return &named->budget;
}

void audit_budgets_free(struct nm_map *budgets)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(budgets, &iter);)
        free(iter.val);
    nm_map_free(budgets);
}
