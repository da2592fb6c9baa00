/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the budgets that limit how many bytes callers add to the audit log. */
#ifndef AGENT_AUDIT_BUDGET_H
#define AGENT_AUDIT_BUDGET_H

#include "base/memory/hash.h"
#include "model/model.h"

struct audit_rate {
    int64_t burst_bytes, bytes_per_second;
};

/* A token bucket. Initialize it with zeros, which means full. */
struct audit_budget {
    int64_t used_bytes;  /* can exceed the burst by the last events */
    int64_t refilled_ns; /* monotonic time up to which `used_bytes` was reduced */
};

bool audit_budget_has_credit(struct audit_budget *budget, const struct audit_rate *rate,
                             int64_t now_ns);
/* Returns the name of the budget of a caller with a valid token, or NULL if there is no
 * limit. Callers share a budget if they can create each other's tokens. `namespace` is
 * that of the request, and can be NULL. */
const char *audit_budget_get_name(const struct nm_authenticated_identity *identity,
                                  const char *namespace, struct nm_arena *arena);
/* Returns the ID of the token, the allocation or the node of a caller. */
const char *audit_budget_get_member(const struct nm_authenticated_identity *identity);
/* Returns the budget with this name in `budgets`, and adds it if necessary. Can remove
 * the full budgets, so the result is valid until the next call. */
struct audit_budget *audit_budgets_get(struct nm_map *budgets, const char *name,
                                       const struct audit_rate *rate, int64_t now_ns);
void audit_budgets_free(struct nm_map *budgets);

#endif
