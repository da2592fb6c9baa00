/* SPDX-License-Identifier: Apache-2.0 */
/* Public header of access control, which parses ACL policies and decides what they allow.
 * The rules of a caller's policies are combined into one set. Functions check this set,
 * for example whether the caller can read a variable.
 *
 * The module is pure and runs on any thread. All results live in the given arena and are
 * frozen. Everything that no rule allows is denied. A deny for exactly the name takes
 * precedence over all other rules. Of the rules with wildcards only the closest match
 * applies (docs/internals/servers.md, "Rights").
 *
 * Callers: the servers (authorize.c, rpc_acl.c) and, for its own routes, the agent. */
#ifndef ACL_ACL_H
#define ACL_ACL_H

#include "base/base.h"
#include "model/model.h"

/* Numbers of the capabilities of each kind: their bits in an acl_caps. */
enum acl_ns {
#define N(id, ...) ACL_NS_##id,
#include "acl/capabilities.tbl.h"
    ACL_NS_N
};
enum acl_var {
#define V(id, ...) ACL_VAR_##id,
#include "acl/capabilities.tbl.h"
    ACL_VAR_N
};
enum acl_pool {
#define P(id, ...) ACL_POOL_##id,
#include "acl/capabilities.tbl.h"
    ACL_POOL_N
};
enum acl_volume {
#define H(id, ...) ACL_VOLUME_##id,
#include "acl/capabilities.tbl.h"
    ACL_VOLUME_N
};
enum acl_operator {
#define O(id, ...) ACL_OP_##id,
#include "acl/capabilities.tbl.h"
    ACL_OP_N
};
enum acl_stored_policy {
#define S(id, ...) ACL_##id,
#include "acl/capabilities.tbl.h"
};
enum acl_area {
#define A(id, ...) ACL_##id,
#include "acl/capabilities.tbl.h"
    ACL_AREAS
};
/* In ascending order. ACL_DENIED takes precedence over all others. */
enum acl_level { ACL_NONE, ACL_LIST, ACL_READ, ACL_WRITE, ACL_DENIED };

typedef uint64_t acl_caps;
#define ACL_BIT(cap) (UINT64_C(1) << (cap))

/* ---- one policy -------------------------------------------------------------------- */
struct acl_path {
    const char *name; /* a path, can contain wildcards */
    acl_caps caps;
    const struct nm_value
        *written; /* the capabilities as written in the policy, or NULL */
};
struct acl_rule {
    const char *name;   /* a namespace, pool or volume; can contain wildcards */
    const char *policy; /* the shorthand: "read", "write", ...; "": none */
    acl_caps caps;      /* includes the capabilities of the shorthand */
    bool has_variables;
    const struct acl_path *paths;
    size_t paths_n;
};
struct acl_rules {
    const struct acl_rule *v;
    size_t n;
};
struct acl_policy {
    struct acl_rules namespaces, pools, volumes;
    enum acl_level level[ACL_AREAS];
    bool is_set[ACL_AREAS];
    acl_caps area_caps[ACL_AREAS];
    const char *text;
};

/* Parses a policy in HCL 1 or JSON. An empty text allows nothing. If `strict` is set,
 * unknown names are errors, as when a policy is created; else they are ignored. Returns
 * -EINVAL with the reason in *error. */
int acl_policy_parse(const char *text, bool strict, struct nm_arena *arena,
                     struct acl_policy **ret, struct nm_error *error);
/* Returns the policy in the format of RulesJSON in /v1/acl/policy. */
struct nm_value *acl_policy_to_value(const struct acl_policy *policy,
                                     struct nm_arena *arena);

/* ---- the rights of a caller -------------------------------------------------------- */
struct acl;
/* Predefined rights: acl_management has full access, acl_nothing has no access. */
extern const struct acl *const acl_management, *const acl_nothing;
/* Combines `count` policies. */
const struct acl *acl_new(const struct acl_policy *const *v, size_t count,
                          struct nm_arena *arena);

bool acl_is_management(const struct acl *acl);
/* Returns true if any of the capabilities is allowed in the namespace; "*": in at least
 * one. */
bool acl_allows_namespace(const struct acl *acl, const char *ns, acl_caps any);
/* Returns true if all of the capabilities are allowed in the namespace; "*": in at least
 * one. */
bool acl_allows_namespace_all(const struct acl *acl, const char *ns, acl_caps all);
/* Returns true if the namespace ("*": at least one namespace) is not denied and any
 * capability is allowed in it. */
bool acl_has_namespace(const struct acl *acl, const char *ns);
bool acl_allows_variable(const struct acl *acl, const char *ns, const char *path,
                         enum acl_var cap);
/* Returns true if the policies have a rule for exactly this path. */
bool acl_has_variable_rule(const struct acl *acl, const char *ns, const char *path);
/* Returns true if any variable of the namespace ("*": of any namespace) can be
 * accessed. */
bool acl_has_variables(const struct acl *acl, const char *ns);
/* Like acl_has_variables(), for one capability. */
bool acl_allows_any_variable(const struct acl *acl, const char *ns, enum acl_var cap);
bool acl_allows_pool(const struct acl *acl, const char *pool, enum acl_pool cap);
bool acl_has_pools(const struct acl *acl); /* any capability in at least one pool */
bool acl_allows_volume(const struct acl *acl, const char *volume, enum acl_volume cap);
/* Returns true if `source` is allowed, and no rule withholds the capability from a volume
 * "source[N]". Every index counts, because a group can be scaled without this right. */
bool acl_allows_indexed_volumes(const struct acl *acl, const char *source,
                                enum acl_volume cap);
/* Returns true if the rights for the area include `level`, which is ACL_LIST, ACL_READ or
 * ACL_WRITE. */
bool acl_allows_area(const struct acl *acl, enum acl_area area, enum acl_level level);
/* Returns true if any of the capabilities of this area is allowed. */
bool acl_allows_in_area(const struct acl *acl, enum acl_area area, acl_caps any);

/* ---- rights that a method requires (needs.tbl.h) ----------------------------------- */
enum acl_need_kind {
    ACL_NEED_ANYONE,
    ACL_NEED_MANAGEMENT,
    ACL_NEED_RULE,
    ACL_NEED_NS, /* any of the capabilities */
    ACL_NEED_AREA,
    ACL_NEED_AREA_CAPS
};
struct acl_need {
    const char *name;
    enum acl_need_kind kind;
    acl_caps caps; /* in a namespace or area: any of them is sufficient */
    acl_caps all;  /* alternatively, all of these together; 0: no alternative */
    enum acl_area area;
    enum acl_level level;
};
const struct acl_need *acl_need_find(const char *name); /* NULL: unknown */
/* Returns true if the caller has the required rights. `ns` is the namespace for
 * capabilities of namespaces. For a need of kind RULE, this function returns true only
 * with full access, because the RPC method does its own check. The exception is the need
 * ANYTHING, which any right satisfies. */
bool acl_meets_need(const struct acl *acl, const struct acl_need *need, const char *ns);

#endif
