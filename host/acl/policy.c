/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the text of a policy into rules (acl.h), and converts rules to JSON.
 *
 *   namespace "team-*" { policy = "read"  capabilities = ["submit-job"]
 *                        variables { path "app*" { capabilities = ["read"] } } }
 *   node_pool "gpu" { policy = "write" }   host_volume "data-*" { policy = "read" }
 *   agent { policy = "read" }  node {...}  operator {...}  quota {...}  plugin {...}
 *
 * The shorthand "policy" stands for a list of capabilities. A rule can have both. */
#include <ctype.h>

#include "acl/acl.h"
#include "hcl/hcl.h"
#include "base/text/join.h"

#define NAME_MAX_LEN 128

struct cap_row {
    const char *text;
    uint8_t place[3]; /* position in the lists of read, write, scale; 0: not included */
};
static const struct cap_row ns_caps[] = {
#define N(id, text, ...) { text, { __VA_ARGS__ } },
#include "acl/capabilities.tbl.h"
};
static const struct cap_row var_caps[] = {
#define V(id, text) { text, { 0 } },
#include "acl/capabilities.tbl.h"
};
static const struct cap_row pool_caps[] = {
#define P(id, text, ...) { text, { __VA_ARGS__ } },
#include "acl/capabilities.tbl.h"
};
static const struct cap_row volume_caps[] = {
#define H(id, text, ...) { text, { __VA_ARGS__ } },
#include "acl/capabilities.tbl.h"
};
static const struct cap_row operator_caps[] = {
#define O(id, text, ...) { text, { __VA_ARGS__ } },
#include "acl/capabilities.tbl.h"
};
static const struct cap_row sentinel_caps[] = {
#define S(id, text, ...) { text, { __VA_ARGS__ } },
#include "acl/capabilities.tbl.h"
};
static const struct area_capabilities {
    const struct cap_row *rows;
    size_t count;
} area_caps[ACL_AREAS] = {
    [ACL_OPERATOR] = { operator_caps, NM_COUNT(operator_caps) },
    [ACL_SENTINEL] = { sentinel_caps, NM_COUNT(sentinel_caps) },
};
static const char *const area_names[] = {
#define A(id, text) text,
#include "acl/capabilities.tbl.h"
};
static const struct {
    enum acl_ns have, given;
} implied[] = {
#define I(have, given) { ACL_NS_##have, ACL_NS_##given },
#include "acl/capabilities.tbl.h"
};

/* The kinds of rules that have a name. */
static const struct policy_kind {
    const char *key, *what;
    const struct cap_row *caps;
    size_t caps_n;
    const char *also; /* allowed characters of a name besides letters and digits */
    const char *type; /* type name in Nomad's error messages, or NULL */
} kinds[] = {
    { "namespace", "namespace", ns_caps, NM_COUNT(ns_caps), "-*", "NamespacePolicy" },
    { "node_pool", "node pool", pool_caps, NM_COUNT(pool_caps), "-_*", NULL },
    { "host_volume", "host volume", volume_caps, NM_COUNT(volume_caps), "-*",
      "HostVolumePolicy" },
};

struct policy_parser {
    struct nm_arena *arena;
    struct nm_error *error;
    bool strict;
    struct acl_policy *policy;
};

/* ---- blocks: a block is a map or a list of maps ------------------------------------ */
static size_t block_count(const struct nm_value *value)
{
    return value && value->type == NM_LIST ? value->n : value && value->type == NM_MAP;
}

static const struct nm_value *block_at(const struct nm_value *value, size_t index)
{
    return value->type == NM_LIST ? value->v[index] : value;
}

/* ---- capabilities ------------------------------------------------------------------ */
static int capability_find(const struct cap_row *rows, size_t n, const char *text)
{
    for (size_t i = 0; i < n; i++)
        if (!strcmp(rows[i].text, text))
            return (int)i;
    return -1;
}

/* Returns the value as text. An integer is converted to its digits. */
static const char *value_to_text(struct nm_arena *arena, const struct nm_value *value)
{
    if (value && value->type == NM_INT)
        return nm_arena_printf(arena, "%lld", (long long)value->i);
    return value && value->type == NM_STRING ? value->s : "";
}

/* Returns the capabilities in the format of Nomad's messages: []string{"a", "b"} */
static const char *capabilities_show(struct nm_arena *arena, const struct nm_value *list)
{
    struct nm_buf buffer = { 0 };
    char *text;

    if (!list || list->type != NM_LIST)
        return "[]string(nil)";
    nm_buf_puts(&buffer, "[]string{");
    for (size_t i = 0; i < list->n; i++)
        nm_buf_printf(&buffer, "%s%s", i ? ", " : "",
                      nm_quoted(arena, value_to_text(arena, list->v[i])));
    nm_buf_puts(&buffer, "}");
    text = nm_arena_str(arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

/* Adds the capabilities of the list to *caps. Returns the first unknown one, or NULL. */
static const char *capabilities_parse(struct policy_parser *parser,
                                      const struct nm_value *list,
                                      const struct cap_row *rows, size_t n,
                                      acl_caps *caps)
{
    for (size_t i = 0; list && list->type == NM_LIST && i < list->n; i++) {
        const char *text = value_to_text(parser->arena, list->v[i]);
        int at = capability_find(rows, n, text);

        if (at < 0)
            return text;
        *caps |= ACL_BIT(at);
    }
    return NULL;
}

static int capabilities_check_list(struct policy_parser *parser,
                                   const struct nm_value *list, const char *what)
{
    if (!list || list->type == NM_LIST)
        return 0;
    return nm_fail(parser->error, -EINVAL,
                   "Invalid %s policy: 'capabilities' must be a list", what);
}

/* Returns the index of the shorthand (0: read, 1: write, 2: scale), or -1 if this kind of
 * rule does not support it. */
static int shorthand_find(const struct policy_kind *kind, const char *policy)
{
    static const char *const names[] = { "read", "write", "scale" };

    for (int i = 0; i < (kind == &kinds[0] ? 3 : 2); i++)
        if (nm_streq(policy, names[i]))
            return i;
    return -1;
}

static acl_caps shorthand_capabilities(const struct cap_row *rows, size_t n, int which)
{
    acl_caps caps = 0;

    for (size_t i = 0; i < n; i++)
        if (rows[i].place[which])
            caps |= ACL_BIT(i);
    return caps;
}

/* ---- variables --------------------------------------------------------------------- */
static int variable_path_parse(struct policy_parser *parser, const char *ns,
                               const char *name, const struct nm_value *value,
                               struct acl_path *ret)
{
    const struct nm_value *caps = nm_value_get(value, "capabilities");
    const char *invalid;

    *ret = (struct acl_path){ .name = name };
    if (!*name)
        return nm_fail(parser->error, -EINVAL,
                       "Invalid missing variable path in namespace %s", ns);
    if (*name == '/')
        return nm_fail(parser->error, -EINVAL,
                       "Invalid variable path \"%s\" in namespace %s: cannot start "
                       "with a leading '/'`",
                       name, ns);
    if (capabilities_check_list(parser, caps, "variable") < 0)
        return -EINVAL;
    invalid = capabilities_parse(parser, caps, var_caps, NM_COUNT(var_caps), &ret->caps);
    if (invalid)
        return nm_fail(parser->error, -EINVAL,
                       "Invalid variable capability '%s' in namespace %s", invalid, ns);
    ret->written = caps;
    if (ret->caps & ACL_BIT(ACL_VAR_READ))
        ret->caps |= ACL_BIT(ACL_VAR_LIST);
    return 0;
}

static int variables_parse(struct policy_parser *parser, const struct nm_value *value,
                           struct acl_rule *rule)
{
    struct acl_path *paths = NULL;
    size_t cap = 0;

    for (size_t i = 0; i < block_count(value); i++) {
        const struct nm_value *path = nm_value_get(block_at(value, i), "path");

        for (size_t j = 0; j < block_count(path); j++)
            for (size_t k = 0; k < block_at(path, j)->n; k++)
                cap += block_count(block_at(path, j)->v[k]);
    }
    paths = NM_GET_N(parser->arena, cap + 1, struct acl_path);
    for (size_t i = 0; i < block_count(value); i++) {
        const struct nm_value *path = nm_value_get(block_at(value, i), "path");

        for (size_t j = 0; j < block_count(path); j++) {
            const struct nm_value *m = block_at(path, j);

            for (size_t k = 0; m->type == NM_MAP && k < m->n; k++)
                for (size_t l = 0; l < block_count(m->v[k]); l++)
                    if (variable_path_parse(parser, rule->name, m->k[k],
                                            block_at(m->v[k], l),
                                            &paths[rule->paths_n++]) < 0)
                        return -EINVAL;
        }
    }
    if (value && !rule->paths_n && parser->strict)
        return nm_fail(parser->error, -EINVAL,
                       "Invalid variable policy: no variable paths in namespace %s",
                       rule->name);
    rule->has_variables = value != NULL;
    rule->paths = paths;
    return 0;
}

/* ---- rules with a name ------------------------------------------------------------- */
static bool name_is_valid(const char *text, const char *also)
{
    if (!*text || strlen(text) > NAME_MAX_LEN)
        return false;
    for (; *text; text++)
        if (!isalnum((unsigned char)*text) && !strchr(also, *text))
            return false;
    return true;
}

/* Rejects a rule. `what` names the invalid part: "name", "policy" or "capability". The
 * message shows the rule as Nomad does. */
static int rule_reject(struct policy_parser *parser, const struct policy_kind *kind,
                       const struct acl_rule *rule, const struct nm_value *value,
                       const char *what, const char *cap)
{
    bool name = nm_streq(what, "name");
    const char *invalid = cap ? nm_arena_printf(parser->arena, " '%s'", cap) : "";

    if (!kind->type && name)
        return nm_fail(parser->error, -EINVAL, "Invalid %s name '%s'", kind->what,
                       rule->name);
    if (!kind->type)
        return nm_fail(parser->error, -EINVAL, "Invalid %s %s '%s' for '%s'", kind->what,
                       what, cap ? cap : rule->policy, rule->name);
    return nm_fail(
        parser->error, -EINVAL,
        "Invalid %s %s%s: &acl.%s{Name:%s, Policy:%s, Capabilities:%s%s}", kind->what,
        what, invalid, kind->type, nm_quoted(parser->arena, rule->name),
        nm_quoted(parser->arena, rule->policy),
        capabilities_show(parser->arena, nm_value_get(value, "capabilities")),
        kind != &kinds[0]                  ? ""
        : nm_value_get(value, "variables") ? ", Variables:(*acl.VariablesPolicy)(...)"
                                           : ", Variables:(*acl.VariablesPolicy)(nil)");
}

static int rule_parse(struct policy_parser *parser, const struct policy_kind *kind,
                      const char *name, const struct nm_value *value,
                      struct acl_rule *rule)
{
    const struct nm_value *caps = nm_value_get(value, "capabilities");
    const char *invalid;
    int which;

    *rule = (struct acl_rule){ .name = name,
                               .policy = value_to_text(parser->arena,
                                                       nm_value_get(value, "policy")) };
    if (!name_is_valid(name, kind->also))
        return rule_reject(parser, kind, rule, value, "name", NULL);
    which = shorthand_find(kind, rule->policy);
    if (which >= 0)
        rule->caps |= shorthand_capabilities(kind->caps, kind->caps_n, which);
    else if (nm_streq(rule->policy, "deny"))
        rule->caps |= ACL_BIT(ACL_NS_DENY);
    else if (!nm_empty(rule->policy))
        return rule_reject(parser, kind, rule, value, "policy", NULL);
    if (capabilities_check_list(parser, caps, kind->what) < 0)
        return -EINVAL;
    invalid = capabilities_parse(parser, caps, kind->caps, kind->caps_n, &rule->caps);
    if (invalid)
        return rule_reject(parser, kind, rule, value, "capability", invalid);
    if (kind != &kinds[0])
        return 0;
    for (size_t i = 0; i < NM_COUNT(implied); i++)
        if (rule->caps & ACL_BIT(implied[i].have))
            rule->caps |= ACL_BIT(implied[i].given);
    return variables_parse(parser, nm_value_get(value, "variables"), rule);
}

static int rules_parse(struct policy_parser *parser, const struct policy_kind *kind,
                       const struct nm_value *value, struct acl_rules *ret)
{
    struct acl_rule *rules;
    size_t n = 0;

    for (size_t i = 0; i < block_count(value); i++)
        for (size_t j = 0;
             block_at(value, i)->type == NM_MAP && j < block_at(value, i)->n; j++)
            n += NM_MAX(block_count(block_at(value, i)->v[j]), 1u);
    rules = NM_GET_N(parser->arena, n + 1, struct acl_rule);
    ret->v = rules;
    for (size_t i = 0; i < block_count(value); i++) {
        const struct nm_value *m = block_at(value, i);

        for (size_t j = 0; m->type == NM_MAP && j < m->n; j++)
            for (size_t l = 0; l < NM_MAX(block_count(m->v[j]), 1u); l++) {
                bool named = block_count(m->v[j]) && block_at(m->v[j], l)->type == NM_MAP;

                if (rule_parse(parser, kind, named ? m->k[j] : "",
                               named ? block_at(m->v[j], l) : m, &rules[ret->n++]) < 0)
                    return -EINVAL;
            }
    }
    return 0;
}

/* ---- areas ------------------------------------------------------------------------- */
static int area_reject(struct policy_parser *parser, enum acl_area area,
                       const char *policy, const struct nm_value *caps)
{
    const char *name = area_names[area];
    bool has_caps = area_caps[area].count > 0;

    return nm_fail(parser->error, -EINVAL,
                   "Invalid %s policy: &acl.%c%sPolicy{Policy:%s%s%s}", name,
                   toupper((unsigned char)*name), name + 1,
                   nm_quoted(parser->arena, policy), has_caps ? ", Capabilities:" : "",
                   has_caps ? capabilities_show(parser->arena, caps) : "");
}

static int area_parse(struct policy_parser *parser, enum acl_area area,
                      const struct nm_value *value)
{
    static const struct {
        const char *text;
        enum acl_level level;
    } levels[] = { { "", ACL_NONE },
                   { "list", ACL_LIST },
                   { "read", ACL_READ },
                   { "write", ACL_WRITE },
                   { "deny", ACL_DENIED } };
    const struct area_capabilities *known = &area_caps[area];
    /* Earlier versions have stored these capabilities without a check. */
    bool is_lenient = !parser->strict && area == ACL_SENTINEL;

    for (size_t i = 0; i < block_count(value); i++) {
        const char *policy = value_to_text(parser->arena,
                                           nm_value_get(block_at(value, i), "policy")),
                   *invalid;
        const struct nm_value *caps = nm_value_get(block_at(value, i), "capabilities");
        size_t l = 0;

        while (l < NM_COUNT(levels) && !nm_streq(levels[l].text, policy))
            l++;
        if (l == NM_COUNT(levels) ||
            (levels[l].level == ACL_LIST && area != ACL_PLUGIN) ||
            (levels[l].level == ACL_NONE && !(caps && known->count)))
            return area_reject(parser, area, policy, caps);
        parser->policy->is_set[area] = true;
        parser->policy->level[area] =
            NM_MAX(parser->policy->level[area], levels[l].level);
        if (!known->count)
            continue;
        if (!is_lenient && capabilities_check_list(parser, caps, area_names[area]) < 0)
            return -EINVAL;
        invalid = capabilities_parse(parser, caps, known->rows, known->count,
                                     &parser->policy->area_caps[area]);
        if (invalid && !is_lenient)
            return nm_fail(parser->error, -EINVAL, "Invalid %s capability '%s'",
                           area_names[area], invalid);
        if (levels[l].level == ACL_READ || levels[l].level == ACL_WRITE)
            parser->policy->area_caps[area] |= shorthand_capabilities(
                known->rows, known->count, levels[l].level == ACL_WRITE);
    }
    return 0;
}

static int policy_parse_member(struct policy_parser *parser, const char *key,
                               const struct nm_value *value, nomad_strings *unknown,
                               nomad_strings *twice)
{
    struct acl_rules *to[] = { &parser->policy->namespaces, &parser->policy->pools,
                               &parser->policy->volumes };

    for (size_t i = 0; i < NM_COUNT(kinds); i++)
        if (!strcmp(key, kinds[i].key))
            return rules_parse(parser, &kinds[i], value, to[i]);
    for (size_t i = 0; i < ACL_AREAS; i++)
        if (!strcmp(key, area_names[i])) {
            if (block_count(value) > 1)
                nm_strings_push(parser->arena, twice, key);
            return area_parse(parser, (enum acl_area)i, value);
        }
    nm_strings_push(parser->arena, unknown, key);
    return 0;
}

/* ---- the whole policy -------------------------------------------------------------- */
static int policy_parse_text(const char *text, struct nm_arena *arena,
                             struct nm_value **ret, struct nm_error *error)
{
    struct hcl_diags diags = { 0 };
    const char *p = text;
    int r;

    while (isspace((unsigned char)*p))
        p++;
    if (*p == '{') {
        r = nm_value_from_json(arena, text, strlen(text), ret, NM_UNREAD);
        if (r < 0)
            nm_fail(error, -EINVAL, "Invalid policy: %s", text);
    } else {
        r = hcl1_tree_read(text, strlen(text), "policy", arena, ret, &diags);
        if (r < 0)
            nm_fail(error, -EINVAL, "Failed to parse ACL Policy: At %d:%d: %s",
                    diags.v[0].range.start.line, diags.v[0].range.start.col,
                    diags.v[0].detail);
        hcl_diags_done(&diags);
    }
    return r;
}

int acl_policy_parse(const char *text, bool strict, struct nm_arena *arena,
                     struct acl_policy **ret, struct nm_error *error)
{
    struct policy_parser parser = { .arena = arena,
                                    .error = error,
                                    .strict = strict,
                                    .policy = NM_GET(arena, struct acl_policy) };
    nomad_strings unknown = { 0 }, invalid = { 0 };
    struct nm_value *value;

    *ret = parser.policy;
    parser.policy->text = nm_arena_str(arena, nm_s(text));
    if (nm_empty(text))
        return 0;
    if (policy_parse_text(text, arena, &value, error) < 0)
        return -EINVAL;
    for (size_t i = 0; value->type == NM_MAP && i < value->n; i++)
        if (policy_parse_member(&parser, value->k[i], value->v[i], &unknown, &invalid) <
            0)
            return -EINVAL;
    if (value->type != NM_MAP || value->n == unknown.n)
        return nm_fail(error, -EINVAL, "Invalid policy: %s", text);
    for (uint32_t i = 0; i < unknown.n; i++)
        nm_strings_push(arena, &invalid, unknown.v[i]);
    if (invalid.n && strict) {
        qsort(invalid.v, invalid.n, sizeof *invalid.v, nm_text_compare);
        return nm_fail(error, -EINVAL, "Invalid or duplicate policy keys: %s",
                       nm_strings_join(arena, &invalid, ", "));
    }
    return 0;
}

/* ---- conversion to JSON ------------------------------------------------------------ */

/* Returns the capabilities as a list: first the explicit ones, then the capabilities of
 * the shorthand in the order of its list. */
static struct nm_value *capabilities_to_value(struct nm_arena *arena,
                                              const struct cap_row *rows, size_t n,
                                              acl_caps caps, int which)
{
    struct nm_value *value = nm_value_list(arena);

    if (!caps)
        return nm_value_null(arena);
    for (size_t i = 0; i < n; i++)
        if ((caps & ACL_BIT(i)) && (which < 0 || !rows[i].place[which]))
            nm_value_add(arena, value, nm_value_str(arena, rows[i].text));
    for (size_t place = 1; which >= 0 && place <= n; place++)
        for (size_t i = 0; i < n; i++)
            if (rows[i].place[which] == place)
                nm_value_add(arena, value, nm_value_str(arena, rows[i].text));
    return value;
}

/* Returns the capabilities of a path as a list: first as written in the policy, then the
 * capabilities that these imply. */
static struct nm_value *path_capabilities_to_value(struct nm_arena *arena,
                                                   const struct acl_path *path)
{
    struct nm_value *value = nm_value_list(arena);
    acl_caps left = path->caps;

    for (size_t i = 0; path->written && i < path->written->n; i++) {
        int at = capability_find(var_caps, NM_COUNT(var_caps), path->written->v[i]->s);

        if (at >= 0 && left & ACL_BIT(at))
            nm_value_add(arena, value, nm_value_str(arena, var_caps[at].text));
        left &= at >= 0 ? ~ACL_BIT(at) : left;
    }
    for (size_t i = 0; i < NM_COUNT(var_caps); i++)
        if (left & ACL_BIT(i))
            nm_value_add(arena, value, nm_value_str(arena, var_caps[i].text));
    return path->caps ? value : nm_value_null(arena);
}

static struct nm_value *variables_to_value(const struct acl_rule *rule,
                                           struct nm_arena *arena)
{
    struct nm_value *value = nm_value_map(arena), *l = nm_value_list(arena);

    if (!rule->has_variables)
        return nm_value_null(arena);
    for (size_t i = 0; i < rule->paths_n; i++) {
        struct nm_value *p = nm_value_map(arena);

        nm_value_put(arena, p, "Capabilities",
                     path_capabilities_to_value(arena, &rule->paths[i]));
        nm_value_put(arena, p, "PathSpec", nm_value_str(arena, rule->paths[i].name));
        nm_value_add(arena, l, p);
    }
    nm_value_put(arena, value, "Paths", rule->paths_n ? l : nm_value_null(arena));
    return value;
}

static struct nm_value *rules_to_value(const struct policy_kind *kind,
                                       const struct acl_rules *rules,
                                       struct nm_arena *arena)
{
    struct nm_value *l = nm_value_list(arena);

    for (size_t i = 0; i < rules->n; i++) {
        const struct acl_rule *rule = &rules->v[i];
        struct nm_value *value = nm_value_map(arena);

        nm_value_put(arena, value, "Capabilities",
                     capabilities_to_value(arena, kind->caps, kind->caps_n, rule->caps,
                                           shorthand_find(kind, rule->policy)));
        nm_value_put(arena, value, "Name", nm_value_str(arena, rule->name));
        nm_value_put(arena, value, "Policy", nm_value_str(arena, rule->policy));
        if (kind == &kinds[0])
            nm_value_put(arena, value, "Variables", variables_to_value(rule, arena));
        nm_value_add(arena, l, value);
    }
    return rules->n ? l : nm_value_null(arena);
}

static struct nm_value *area_to_value(const struct acl_policy *policy, enum acl_area area,
                                      struct nm_arena *arena)
{
    static const char *const texts[] = { "", "list", "read", "write", "deny" };
    struct nm_value *value = nm_value_map(arena);

    if (!policy->is_set[area])
        return nm_value_null(arena);
    if (area_caps[area].count)
        nm_value_put(arena, value, "Capabilities",
                     capabilities_to_value(arena, area_caps[area].rows,
                                           area_caps[area].count, policy->area_caps[area],
                                           -1));
    nm_value_put(arena, value, "Policy", nm_value_str(arena, texts[policy->level[area]]));
    return value;
}

struct nm_value *acl_policy_to_value(const struct acl_policy *policy,
                                     struct nm_arena *arena)
{
    struct nm_value *value = nm_value_map(arena);

    nm_value_put(arena, value, "Agent", area_to_value(policy, ACL_AGENT, arena));
    nm_value_put(arena, value, "ExtraKeysHCL", nm_value_null(arena));
    nm_value_put(arena, value, "HostVolumes",
                 rules_to_value(&kinds[2], &policy->volumes, arena));
    nm_value_put(arena, value, "Namespaces",
                 rules_to_value(&kinds[0], &policy->namespaces, arena));
    nm_value_put(arena, value, "Node", area_to_value(policy, ACL_NODE, arena));
    nm_value_put(arena, value, "NodePools",
                 rules_to_value(&kinds[1], &policy->pools, arena));
    nm_value_put(arena, value, "Operator", area_to_value(policy, ACL_OPERATOR, arena));
    nm_value_put(arena, value, "Plugin", area_to_value(policy, ACL_PLUGIN, arena));
    nm_value_put(arena, value, "Quota", area_to_value(policy, ACL_QUOTA, arena));
    nm_value_put(arena, value, "Raw", nm_value_str(arena, policy->text));
    nm_value_put(arena, value, "Sentinel", area_to_value(policy, ACL_SENTINEL, arena));
    return value;
}
