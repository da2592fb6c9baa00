/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up the rights that RPC methods and HTTP routes require (needs.tbl.h), and checks
 * whether a caller has them. */
#include "acl/acl.h"

static const struct acl_need needs[] = {
#define K(id, k) { .name = #id, .kind = ACL_NEED_##k },
#define S(id, any) { .name = #id, .kind = ACL_NEED_NS, .caps = any },
#define A(id, any, all_) { .name = #id, .kind = ACL_NEED_NS, .caps = any, .all = all_ },
#define L(id, a, l)                                                                      \
    { .name = #id, .kind = ACL_NEED_AREA, .area = ACL_##a, .level = ACL_##l },
#define IN_AREA(id, a, cap)                                                              \
    { .name = id, .kind = ACL_NEED_AREA_CAPS, .area = a, .caps = ACL_BIT(cap) },
#define C(id, cap) IN_AREA(#id, ACL_OPERATOR, ACL_OP_##cap)
#define P(id) IN_AREA(#id, ACL_SENTINEL, ACL_##id)
#include "acl/needs.tbl.h"
};

const struct acl_need *acl_need_find(const char *name)
{
    for (size_t i = 0; i < NM_COUNT(needs); i++)
        if (!strcmp(needs[i].name, name))
            return &needs[i];
    return NULL;
}

static bool acl_has_rights(const struct acl *acl)
{
    for (int i = 0; i < ACL_AREAS; i++)
        if (acl_allows_area(acl, (enum acl_area)i, ACL_LIST))
            return true;
    return acl_has_namespace(acl, "*") || acl_has_variables(acl, "*") ||
           acl_has_pools(acl) || acl_allows_in_area(acl, ACL_SENTINEL, UINT64_MAX);
}

bool acl_meets_need(const struct acl *acl, const struct acl_need *need, const char *ns)
{
    switch (need->kind) {
    case ACL_NEED_ANYONE:
        return true;
    case ACL_NEED_NS:
        return acl_allows_namespace(acl, ns, need->caps) ||
               (need->all && acl_allows_namespace_all(acl, ns, need->all));
    case ACL_NEED_AREA:
        return acl_allows_area(acl, need->area, need->level);
    case ACL_NEED_AREA_CAPS:
        return acl_allows_in_area(acl, need->area, need->caps);
    case ACL_NEED_RULE:
        if (!strcmp(need->name, "ANYTHING"))
            return acl_has_rights(acl);
        break;
    case ACL_NEED_MANAGEMENT:
        break;
    }
    return acl_is_management(acl);
}
