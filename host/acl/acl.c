/* SPDX-License-Identifier: Apache-2.0 */
/* Combines the rules of several ACL policies into one set, and checks whether this set
 * allows an operation (acl.h).
 *
 * [A1] Rules with the same name are combined. If one of them denies, the name is denied.
 * [A2] A rule with the exact name takes precedence over rules with wildcards. Of several
 *      matching wildcard rules, the one whose wildcards match the fewest characters
 *      applies; in a tie, the last rule in byte order applies.
 *
 * The path of a variable is looked up together with its namespace, as one string. */
#include "acl/acl.h"

struct acl_entry {
    const char *name;
    acl_caps caps;
    bool glob;
};
struct acl_set {
    struct acl_entry *v;
    size_t n, cap;
};
struct acl {
    bool management;
    struct acl_set namespaces, variables, pools, volumes;
    enum acl_level level[ACL_AREAS];
    acl_caps area_caps[ACL_AREAS];
};

static const struct acl management = { .management = true };
static const struct acl nothing;
const struct acl *const acl_management = &management, *const acl_nothing = &nothing;

/* Separates the namespace from the path in a rule's name. Neither can contain this byte.
 */
#define BETWEEN "\x01"
/* Wildcards grant nothing for a longer name: a request can repeat its check many times.
 */
#define NAME_BYTES_MAX 1024

/* ---- combining rules [A1] ---------------------------------------------------------- */
static void rules_add(struct nm_arena *arena, struct acl_set *set, const char *name,
                      acl_caps caps)
{
    struct acl_entry *entry = NULL;

    for (size_t i = 0; i < set->n && !entry; i++)
        if (!strcmp(set->v[i].name, name))
            entry = &set->v[i];
    if (!entry) {
        if (set->n == set->cap) {
            struct acl_entry *more =
                NM_GET_N(arena, set->cap = set->cap ? 2 * set->cap : 8, struct acl_entry);

            if (set->n)
                memcpy(more, set->v, set->n * sizeof *more);
            set->v = more;
        }
        entry = &set->v[set->n++];
        *entry = (struct acl_entry){ .name = name, .glob = strchr(name, '*') != NULL };
    }
    entry->caps |= caps;
    if (entry->caps & ACL_BIT(0)) /* "deny" is bit 0 in every kind of capability */
        entry->caps = ACL_BIT(0);
}

static_assert(ACL_NS_DENY == 0 && ACL_VAR_DENY == 0 && ACL_POOL_DENY == 0 &&
                  ACL_VOLUME_DENY == 0,
              "deny is bit 0");

static void rules_add_all(struct nm_arena *arena, struct acl_set *set,
                          const struct acl_rules *rules)
{
    for (size_t i = 0; i < rules->n; i++)
        rules_add(arena, set, rules->v[i].name, rules->v[i].caps);
}

const struct acl *acl_new(const struct acl_policy *const *v, size_t count,
                          struct nm_arena *arena)
{
    struct acl *acl = NM_GET(arena, struct acl);

    for (size_t i = 0; i < count; i++) {
        rules_add_all(arena, &acl->namespaces, &v[i]->namespaces);
        rules_add_all(arena, &acl->pools, &v[i]->pools);
        rules_add_all(arena, &acl->volumes, &v[i]->volumes);
        for (size_t j = 0; j < v[i]->namespaces.n; j++) {
            const struct acl_rule *rule = &v[i]->namespaces.v[j];

            for (size_t k = 0; k < rule->paths_n; k++)
                rules_add(arena, &acl->variables,
                          nm_arena_printf(arena, "%s" BETWEEN "%s", rule->name,
                                          rule->paths[k].name),
                          rule->paths[k].caps);
        }
        for (size_t j = 0; j < ACL_AREAS; j++) {
            acl->level[j] = NM_MAX(acl->level[j], v[i]->level[j]);
            acl->area_caps[j] |= v[i]->area_caps[j];
        }
    }
    return acl;
}

/* ---- finding the rule for a name [A2] ---------------------------------------------- */
static size_t name_count_wildcards(const char *text)
{
    size_t n = 0;

    for (; *text; text++)
        n += *text == '*';
    return n;
}

/* Returns the rule with exactly this name, without wildcards, or NULL. */
static const struct acl_entry *rule_find_exact(const struct acl_set *set,
                                               const char *name)
{
    for (size_t i = 0; i < set->n; i++)
        if (!set->v[i].glob && !strcmp(set->v[i].name, name))
            return &set->v[i];
    return NULL;
}

static acl_caps rule_find_caps(const struct acl_set *set, const char *name)
{
    const struct acl_entry *best = rule_find_exact(set, name);
    long least = 0;

    if (best)
        return best->caps;
    if (strnlen(name, NAME_BYTES_MAX + 1) > NAME_BYTES_MAX)
        return 0;
    for (size_t i = 0; i < set->n; i++) {
        const struct acl_entry *entry = &set->v[i];
        long rest;

        if (!entry->glob || !nm_glob(entry->name, name))
            continue;
        rest = (long)strlen(name) - (long)strlen(entry->name) +
               (long)name_count_wildcards(entry->name);
        if (!best || rest < least ||
            (rest == least && strcmp(entry->name, best->name) > 0)) {
            best = entry;
            least = rest;
        }
    }
    return best ? best->caps : 0;
}

static bool caps_allow_any(acl_caps caps)
{
    return caps && !(caps & ACL_BIT(0));
}

/* ---- queries ----------------------------------------------------------------------- */
bool acl_is_management(const struct acl *acl)
{
    return acl->management;
}

bool acl_allows_namespace(const struct acl *acl, const char *ns, acl_caps any)
{
    if (acl->management)
        return true;
    if (nm_streq(ns, "*"))
        for (size_t i = 0; i < acl->namespaces.n; i++)
            if (acl->namespaces.v[i].caps & any)
                return true;
    return rule_find_caps(&acl->namespaces, nm_s(ns)) & any;
}

bool acl_allows_namespace_all(const struct acl *acl, const char *ns, acl_caps all)
{
    if (acl->management)
        return true;
    if (nm_streq(ns, "*"))
        for (size_t i = 0; i < acl->namespaces.n; i++)
            if ((acl->namespaces.v[i].caps & all) == all)
                return true;
    return (rule_find_caps(&acl->namespaces, nm_s(ns)) & all) == all;
}

bool acl_has_namespace(const struct acl *acl, const char *ns)
{
    if (acl->management)
        return true;
    if (nm_streq(ns, "*"))
        for (size_t i = 0; i < acl->namespaces.n; i++)
            if (caps_allow_any(acl->namespaces.v[i].caps))
                return true;
    return caps_allow_any(rule_find_caps(&acl->namespaces, nm_s(ns)));
}

bool acl_allows_variable(const struct acl *acl, const char *ns, const char *path,
                         enum acl_var cap)
{
    char *name;
    bool yes;

    if (acl->management)
        return true;
    name = nm_asprintf("%s" BETWEEN "%s", nm_s(ns), nm_s(path));
    yes = rule_find_caps(&acl->variables, name) & ACL_BIT(cap);
    free(name);
    return yes;
}

bool acl_has_variable_rule(const struct acl *acl, const char *ns, const char *path)
{
    _cleanup_free_ char *name = nm_asprintf("%s" BETWEEN "%s", nm_s(ns), nm_s(path));

    return rule_find_exact(&acl->variables, name) != NULL;
}

/* Returns true if a rule for variables of the namespace grants one of `caps`. */
static bool variables_grant_any(const struct acl *acl, const char *ns, acl_caps caps)
{
    if (acl->management)
        return true;
    if (strnlen(nm_s(ns), NAME_BYTES_MAX + 1) > NAME_BYTES_MAX)
        return false;
    for (size_t i = 0; i < acl->variables.n; i++) {
        const char *name = acl->variables.v[i].name;
        char rule[300];

        snprintf(rule, sizeof rule, "%.*s", (int)strcspn(name, BETWEEN), name);
        if (caps_allow_any(acl->variables.v[i].caps) &&
            (acl->variables.v[i].caps & caps) &&
            (nm_streq(ns, "*") || nm_glob(rule, nm_s(ns))))
            return true;
    }
    return false;
}

bool acl_has_variables(const struct acl *acl, const char *ns)
{
    return variables_grant_any(acl, ns, ~(acl_caps)0);
}

bool acl_allows_any_variable(const struct acl *acl, const char *ns, enum acl_var cap)
{
    return variables_grant_any(acl, ns, ACL_BIT(cap));
}

bool acl_allows_pool(const struct acl *acl, const char *pool, enum acl_pool cap)
{
    return acl->management || (rule_find_caps(&acl->pools, nm_s(pool)) & ACL_BIT(cap));
}

bool acl_has_pools(const struct acl *acl)
{
    bool any = acl->management;

    for (size_t i = 0; i < acl->pools.n && !any; i++)
        any = caps_allow_any(acl->pools.v[i].caps);
    return any;
}

bool acl_allows_volume(const struct acl *acl, const char *volume, enum acl_volume cap)
{
    return acl->management ||
           (rule_find_caps(&acl->volumes, nm_s(volume)) & ACL_BIT(cap));
}

/* Returns true if the rule matches a name "source[N]" for which the capability is
 * missing. If the rule matches any such name, it matches one whose index is a suffix of
 * the rule's digits and wildcards. A wildcard in that index stands for any digits. */
static bool rule_withholds_index(const struct acl *acl, const struct acl_entry *rule,
                                 const char *source, enum acl_volume cap)
{
    _cleanup_(nm_buf_done) struct nm_buf digits = { 0 };

    for (const char *at = rule->name; *at; at++)
        if (strchr("0123456789*", *at))
            nm_buf_putc(&digits, *at);
    for (const char *index = nm_buf_cstr(&digits); *index; index++) {
        _cleanup_free_ char *name = nm_asprintf("%s[%s]", source, index);

        if (nm_glob(rule->name, name) && !acl_allows_volume(acl, name, cap))
            return true;
    }
    return false;
}

bool acl_allows_indexed_volumes(const struct acl *acl, const char *source,
                                enum acl_volume cap)
{
    for (size_t i = 0; i < acl->volumes.n; i++)
        if (!(acl->volumes.v[i].caps & ACL_BIT(cap)) &&
            rule_withholds_index(acl, &acl->volumes.v[i], nm_s(source), cap))
            return false;
    return acl_allows_volume(acl, source, cap);
}

bool acl_allows_area(const struct acl *acl, enum acl_area area, enum acl_level level)
{
    enum acl_level have = acl->level[area];

    if (acl->management)
        return true;
    if (area == ACL_PLUGIN) /* as in Nomad, plugin:write implies neither read nor list */
        return have == ACL_READ || (have == ACL_LIST && level == ACL_LIST);
    return have != ACL_DENIED && have >= level;
}

bool acl_allows_in_area(const struct acl *acl, enum acl_area area, acl_caps any)
{
    return acl->management ||
           (acl->level[area] != ACL_DENIED && (acl->area_caps[area] & any));
}
