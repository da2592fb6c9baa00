/* SPDX-License-Identifier: Apache-2.0 */
/* Applies parsed configuration files to the agent's configuration.
 *
 * In HCL 1, a block can also be written as an attribute with an object, and in JSON as a
 * list of objects; all three mean the same. When several files set the same key, the
 * later value wins, except that a zero value of a plain key is ignored. Lists of servers
 * to join are appended, maps are merged by key, and named blocks by name. */
#include "hcl/agent/agent.h"

#include <math.h>

/* Applies the keys of `map` to `obj`. `path` is the key path of the block, such as
 * "client.reserved", or "" for the top level of the file. */
static void config_read_object(struct hcl_run *run, const struct nomad_schema *schema,
                               void *obj, const struct hcl_node *map, const char *path);

static int node_report_type(struct hcl_run *run, const struct hcl_node *node,
                            const char *wanted)
{
    static const char *const is[] = { "null",   "a bool", "a number", "a number",
                                      "a text", "a list", "an object" };

    return hcl_error(run, node->range, "Incorrect value", "%s: expected %s, got %s.",
                     node->key ? node->key : "item", wanted, is[node->type]);
}

static const char *node_to_text(struct hcl_run *run, const struct hcl_node *node,
                                bool bools)
{
    char text[64];

    switch (node->type) {
    case NM_STRING:
        return node->value->s;
    case NM_INT:
        snprintf(text, sizeof text, "%lld", (long long)node->value->i);
        return nm_arena_str(run->arena, text);
    case NM_FLOAT:
        snprintf(text, sizeof text, "%.15g", node->value->f);
        return nm_arena_str(run->arena, text);
    case NM_BOOL:
        if (bools)
            return node->value->b ? "true" : "false";
        /* fall through */
    default:
        node_report_type(run, node, "a text");
        return NULL;
    }
}

static void config_read_bool(struct hcl_run *run, const struct hcl_node *node, bool *p)
{
    if (node->type == NM_BOOL)
        *p = node->value->b;
    else if (node->type == NM_STRING && nm_streq(node->value->s, "true"))
        *p = true;
    else if (node->type == NM_STRING && nm_streq(node->value->s, "false"))
        *p = false;
    else
        node_report_type(run, node, "true or false");
}

static void config_read_int(struct hcl_run *run, const struct hcl_node *node, int kind,
                            int64_t *p)
{
    int64_t v = 0;
    bool ok = false;

    if (node->type == NM_INT) {
        v = node->value->i;
        ok = true;
    } else if (node->type == NM_FLOAT) {
        ok = node->value->f == floor(node->value->f) && fabs(node->value->f) < 9e18;
        v = ok ? (int64_t)node->value->f : 0;
    } else if (node->type == NM_STRING) {
        ok = nm_parse_i64(node->value->s, &v) == 0;
    }
    if (!ok)
        node_report_type(run, node, "a whole number");
    else if (kind == NM_K_UINT && v < 0)
        node_report_type(run, node, "a number not below zero");
    else
        *p = v;
}

static void config_read_float(struct hcl_run *run, const struct hcl_node *node, double *p)
{
    if (node->type == NM_INT)
        *p = (double)node->value->i;
    else if (node->type == NM_FLOAT)
        *p = node->value->f;
    else if (node->type != NM_STRING || nm_parse_f64(node->value->s, p) < 0)
        node_report_type(run, node, "a number");
}

static void config_read_duration(struct hcl_run *run, const struct nomad_schema *schema,
                                 void *obj, const struct nomad_field *field,
                                 const struct hcl_node *node)
{
    int64_t *p = (int64_t *)((char *)obj + field->offset), ns;
    bool text = node->type == NM_STRING;

    /* A number without a unit is rejected, except 0: it would count as nanoseconds, which
     * users do not intend. */
    if (text ? nm_duration_parse(node->value->s, &ns) < 0 || ns < 0
             : node->type != NM_INT || (ns = node->value->i)) {
        node_report_type(run, node, "a duration such as \"30s\"");
        return;
    }
    *p = ns;
    if (text)
        agent_duration_keep_text(schema, obj, field, node->value->s, run->arena);
}

static void config_read_strings(struct hcl_run *run, const struct nomad_field *field,
                                const struct hcl_node *node, nomad_strings *strings)
{
    bool grows = !strcmp(field->name, "servers") || !strcmp(field->name, "retry_join") ||
                 !strcmp(field->name, "start_join");
    const char *t;

    if (!grows)
        *strings = (nomad_strings){ .v = nm_arena_get(run->arena, 1) };
    if (node->type == NM_LIST) {
        for (size_t i = 0; i < node->n; i++)
            if ((t = node_to_text(run, node->items[i], false)))
                nm_strings_push(run->arena, strings, t);
    } else if ((t = node_to_text(run, node, false))) {
        nm_strings_push(run->arena, strings, t);
    }
}

static void config_read_map(struct hcl_run *run, const struct hcl_node *node,
                            nomad_map *map)
{
    if (node->type == NM_LIST) {
        for (size_t i = 0; i < node->n; i++)
            config_read_map(run, node->items[i], map);
        return;
    }
    if (node->type != NM_MAP) {
        node_report_type(run, node, "a block");
        return;
    }
    for (size_t i = 0; i < node->n; i++) {
        const char *t = node_to_text(run, node->items[i], true);
        if (t)
            nm_map_set(run->arena, map, node->items[i]->key, t);
    }
}

static void config_read_strings_map(struct hcl_run *run, const struct nomad_field *field,
                                    const struct hcl_node *node, nm_strings_map *m)
{
    if (node->type == NM_LIST && node->block) {
        for (size_t i = 0; i < node->n; i++)
            config_read_strings_map(run, field, node->items[i], m);
        return;
    }
    if (node->type != NM_MAP) {
        node_report_type(run, node, "a block");
        return;
    }
    for (size_t i = 0; i < node->n; i++) {
        nomad_strings strings = { 0 };
        uint32_t at = m->n;
        config_read_strings(run, field, node->items[i], &strings);
        m->k = memcpy(nm_arena_get_n(run->arena, at + 1, sizeof *m->k),
                      m->k ? m->k : (void *)"", at * sizeof *m->k);
        m->v = memcpy(nm_arena_get_n(run->arena, at + 1, sizeof *m->v),
                      m->v ? m->v : (void *)"", at * sizeof *m->v);
        m->k[at] = node->items[i]->key;
        m->v[at] = strings;
        m->n++;
    }
}

/* ---- blocks ------------------------------------------------------------------------ */
/* Calls fn for a map, or for each map of a list. Returns false if `node` is neither. */
static bool node_for_each_map(struct hcl_run *run, const struct hcl_node *node,
                              void (*fn)(struct hcl_run *run, const struct hcl_node *map,
                                         void *arg),
                              void *arg)
{
    if (node->type == NM_MAP) {
        fn(run, node, arg);
        return true;
    }
    if (node->type != NM_LIST) {
        node_report_type(run, node, "a block");
        return false;
    }
    for (size_t i = 0; i < node->n; i++) {
        if (node->items[i]->type == NM_MAP)
            fn(run, node->items[i], arg);
        else
            node_report_type(run, node->items[i], "a block");
    }
    return true;
}

struct config_destination {
    const struct nomad_field *field;
    const char *path;
    void *obj;
    nm_list *list;
};

static void config_read_block(struct hcl_run *run, const struct hcl_node *map, void *arg)
{
    struct config_destination *in = arg;

    config_read_object(run, in->field->sub, in->obj, map, in->path);
}

static bool node_is_label(const struct config_destination *in,
                          const struct hcl_node *node)
{
    uint32_t i;

    if (node->type != NM_MAP &&
        !(node->type == NM_LIST && node->n && node->items[0]->type == NM_MAP))
        return false;
    return node->block ||
           !agent_field_find(in->field->sub, node->key, strlen(node->key), &i);
}

/* The keyring blocks that have one provider as their label. */
struct keyring_label {
    const struct config_destination *in;
    const char *provider;
};

/* Applies a keyring block. The pair of provider and attribute "name" identifies the
 * block. */
static void config_read_keyring(struct hcl_run *run, const struct hcl_node *map,
                                void *arg)
{
    const struct keyring_label *label = arg;
    const struct hcl_node *node = hcl_node_get(map, "name");
    const char *name = node && node->type == NM_STRING ? node->value->s : "";
    nm_list *list = label->in->list;
    struct nm_agent_keyring *block = NULL;

    for (uint32_t i = 0; !block && i < list->n; i++) {
        struct nm_agent_keyring *other = list->v[i];

        if (nm_streq(other->provider, label->provider) && nm_streq(other->name, name))
            block = other;
    }
    if (!block) {
        block = NM_NEW(run->arena, nm_agent_keyring);
        block->provider = nm_arena_str(run->arena, label->provider);
        nm_list_push(run->arena, list, block);
    }
    config_read_object(run, &nm_agent_keyring_schema, block, map, label->in->path);
}

/* Returns the label of a plugin block without the optional prefix of a driver. */
static const char *plugin_label_strip_driver(const char *label)
{
    if (nm_has_prefix(label, "nomad-driver-"))
        return label + strlen("nomad-driver-");
    return nm_has_prefix(label, "driver-") ? label + strlen("driver-") : label;
}

/* Warns if the last plugin block names the driver of an earlier one by another label. */
static void config_report_driver_alias(struct hcl_run *run, const struct hcl_node *node,
                                       const nm_list *plugins)
{
    for (uint32_t i = 0; i + 1 < plugins->n; i++) {
        const struct nm_agent_plugin *earlier = plugins->v[i];

        if (earlier->config && nm_streq(plugin_label_strip_driver(earlier->name),
                                        plugin_label_strip_driver(node->key)))
            hcl_warn(run, node->key_range, "Settings are replaced",
                     "The driver ignores the earlier block plugin \"%s\", because "
                     "plugin \"%s\" replaces it. Put all settings into one block.",
                     earlier->name, node->key);
    }
}

/* Applies the blocks that have the key of `node` as their label. */
static void config_read_labeled_blocks(struct hcl_run *run, const struct hcl_node *node,
                                       const struct config_destination *in)
{
    struct keyring_label label = { in, node->key };
    struct config_destination one = { in->field, in->path, NULL, NULL };
    uint32_t earlier_count = in->list->n;

    if (in->field->sub == &nm_agent_keyring_schema) {
        node_for_each_map(run, node, config_read_keyring, &label);
        return;
    }
    one.obj = agent_object_get(in->field, in->list, node->key, run->arena);
    if (in->field->sub == &nm_agent_plugin_schema && in->list->n > earlier_count)
        config_report_driver_alias(run, node, in->list);
    node_for_each_map(run, node, config_read_block, &one);
}

/* Applies a named block. The name is the label, the attribute "name", or "default". */
static void config_read_named_block(struct hcl_run *run, const struct hcl_node *map,
                                    void *arg)
{
    struct config_destination *in = arg;
    const struct nomad_field *label = agent_field_label(in->field->sub);
    const struct hcl_node *name = hcl_node_get(map, "name");

    if (label && map->n && node_is_label(in, map->items[0])) {
        for (size_t i = 0; i < map->n; i++)
            config_read_labeled_blocks(run, map->items[i], in);
        return;
    }
    in->obj = agent_object_get(in->field, in->list,
                               name && name->type == NM_STRING ? name->value->s
                               : label                         ? ""
                                                               : "default",
                               run->arena);
    config_read_object(run, in->field->sub, in->obj, map, in->path);
}

static void config_read_any(struct hcl_run *run, const struct hcl_node *node,
                            struct nm_value **p)
{
    const struct nm_value *value = node->value;

    if (node->type == NM_LIST && node->n == 1 && node->items[0]->type == NM_MAP)
        value = node->items[0]->value;
    *p = nm_value_copy(run->arena, value);
}

/* Returns the map of a value that is a map or a single block, otherwise NULL. */
static const struct nm_value *value_get_block(const struct nm_value *value)
{
    if (value && value->type == NM_LIST && value->n == 1)
        value = value->v[0];
    return value && value->type == NM_MAP ? value : NULL;
}

/* Appends the paths of the keys that `earlier` has and `later` lacks. */
static void settings_list_lost(const struct nm_value *earlier,
                               const struct nm_value *later, const char *prefix,
                               struct nm_buf *out)
{
    earlier = value_get_block(earlier);
    later = value_get_block(later);
    for (size_t i = 0; earlier && later && i < earlier->n; i++) {
        const struct nm_value *kept = nm_value_get(later, earlier->k[i]);
        _cleanup_free_ char *inner = nm_asprintf("%s%s.", prefix, earlier->k[i]);

        if (kept)
            settings_list_lost(earlier->v[i], kept, inner, out);
        else
            nm_buf_printf(out, "%s%s%s", out->n ? ", " : "", prefix, earlier->k[i]);
    }
}

/* Reads the block `config` of a plugin. As in Nomad, it replaces the whole earlier block,
 * unless it is empty. A lost setting causes a warning, because it can be a restriction.
 */
static void config_read_plugin_settings(struct hcl_run *run, const struct hcl_node *node,
                                        struct nm_agent_plugin *plugin)
{
    _cleanup_(nm_buf_done) struct nm_buf lost = { 0 };
    const struct nm_value *later = value_get_block(node->value);

    if (plugin->config && later && !later->n)
        return;
    settings_list_lost(plugin->config, later, "", &lost);
    if (lost.n)
        hcl_warn(run, node->key_range, "Settings are replaced",
                 "This block replaces the earlier config of plugin \"%s\", so these "
                 "settings have no effect: %s. Put all settings into one block.",
                 plugin->name, nm_buf_cstr(&lost));
    config_read_any(run, node, &plugin->config);
}

/* Fields without NM_C_PTR for which false or 0 differs from a missing key. */
static const struct {
    const struct nomad_schema *schema;
    uint32_t index;
} meaningful_zeros[] = {
    { &nm_agent_client_schema, nm_agent_client_F_drain_before_removal },
    { &nm_agent_search_schema, nm_agent_search_F_fuzzy_enabled },
    { &nm_agent_server_schema, nm_agent_server_F_namespace_max_size },
    { &nm_agent_snapshot_agent_schema, nm_agent_snapshot_agent_F_retain },
};

/* Returns true if a value is ignored: the zero value (false, 0, "") of a field that is
 * not a pointer (NM_C_PTR) must not reset what another file has set. */
static bool value_is_ignored(const struct nomad_schema *schema, uint32_t index,
                             const struct hcl_node *node)
{
    if (node->type == NM_NULL)
        return true;
    if (nm_columns(schema)[index].flags & NM_C_PTR)
        return false;
    for (size_t i = 0; i < NM_COUNT(meaningful_zeros); i++)
        if (meaningful_zeros[i].schema == schema && meaningful_zeros[i].index == index)
            return false;
    return (node->type == NM_BOOL && !node->value->b) ||
           (node->type == NM_INT && !node->value->i) ||
           (node->type == NM_STRING && !node->value->len);
}

static void config_read_field(struct hcl_run *run, const struct nomad_schema *schema,
                              void *obj, uint32_t index, const struct hcl_node *node,
                              const char *path)
{
    const struct nomad_field *field = &schema->fields[index];
    void *p = (char *)obj + field->offset;
    struct config_destination in = {
        field, nm_arena_printf(run->arena, "%s%s%s", path, *path ? "." : "", field->name),
        NULL, NULL
    };

    nm_set_bit(obj, index, true);
    switch ((int)field->kind) {
    case NM_K_BOOL:
        config_read_bool(run, node, p);
        break;
    case NM_K_INT:
    case NM_K_UINT:
        config_read_int(run, node, field->kind, p);
        break;
    case NM_K_FLOAT:
        config_read_float(run, node, p);
        break;
    case NM_K_DURATION:
        config_read_duration(run, schema, obj, field, node);
        break;
    case NM_K_STRINGS:
        config_read_strings(run, field, node, p);
        break;
    case NM_K_MAP:
        config_read_map(run, node, p);
        break;
    case NM_K_STRINGSMAP:
        config_read_strings_map(run, field, node, p);
        break;
    case NM_K_ANY:
        if (schema == &nm_agent_plugin_schema)
            config_read_plugin_settings(run, node, obj);
        else
            config_read_any(run, node, p);
        break;
    case NM_K_STRING: {
        const char *t = node_to_text(run, node, false);
        if (t)
            *(const char **)p = t;
        break;
    }
    case NM_K_BLOCK:
        if (!*(void **)p)
            *(void **)p = nm_new_(field->sub, run->arena);
        in.obj = *(void **)p;
        node_for_each_map(run, node, config_read_block, &in);
        break;
    case NM_K_LIST:
        in.list = p;
        node_for_each_map(run, node, config_read_named_block, &in);
        break;
    default:
        break;
    }
}

/* Returns true for blocks in which Nomad ignores unknown keys (docs/reference/AGENT.md),
 * so that files that work with Nomad are valid here. */
static bool block_ignores_unknown_keys(const struct nomad_schema *schema)
{
    static const struct nomad_schema *const all[] = {
        &nm_agent_artifact_schema,      &nm_agent_audit_filter_schema,
        &nm_agent_audit_sink_schema,    &nm_agent_boltdb_schema,
        &nm_agent_consul_schema,        &nm_agent_drain_schema,
        &nm_agent_eventlog_schema,      &nm_agent_fingerprint_schema,
        &nm_agent_host_network_schema,  &nm_agent_host_volume_schema,
        &nm_agent_identity_schema,      &nm_agent_limits_schema,
        &nm_agent_plugin_schema,        &nm_agent_preemption_schema,
        &nm_agent_raft_logstore_schema, &nm_agent_raft_verification_schema,
        &nm_agent_raft_wal_schema,      &nm_agent_reporting_license_schema,
        &nm_agent_reporting_schema,     &nm_agent_retry_schema,
        &nm_agent_rpc_schema,           &nm_agent_scheduler_config_schema,
        &nm_agent_search_schema,        &nm_agent_sentinel_import_schema,
        &nm_agent_sentinel_schema,      &nm_agent_template_schema,
        &nm_agent_ui_csp_schema,        &nm_agent_ui_label_schema,
        &nm_agent_ui_link_schema,       &nm_agent_ui_schema,
        &nm_agent_users_schema,         &nm_agent_vault_schema,
        &nm_agent_wait_schema
    };

    for (size_t i = 0; i < NM_COUNT(all); i++)
        if (all[i] == schema)
            return true;
    return false;
}

static void config_report_unknown_key(struct hcl_run *run,
                                      const struct nomad_schema *schema,
                                      const struct hcl_node *node, const char *path)
{
    const char *names[128], *near, *where,
        *summary = block_ignores_unknown_keys(schema) ? HCL_IGNORED_KEY : HCL_UNKNOWN_KEY;
    size_t k = 0;

    for (uint32_t i = 0; i < schema->n; i++)
        if (schema->fields[i].name && schema->fields[i].name[0] != '<')
            names[k++] = schema->fields[i].name;
    near = nm_did_you_mean(node->key, names, k);
    where = *path ? nm_arena_printf(run->arena, "in \"%s\"", path) : "here";
    /* Unknown keys in server_join are errors: an agent without its list of servers would
     * form a cluster of its own. */
    if (schema == &nm_agent_server_join_schema)
        hcl_error(run, node->key_range, summary, "\"%s\" is not known %s.%s%s%s",
                  node->key, where, near ? " Did you mean \"" : "", nm_s(near),
                  near ? "\"?" : "");
    else if (near)
        hcl_warn(run, node->key_range, summary,
                 "\"%s\" is not known %s. Did you mean \"%s\"?", node->key, where, near);
    else
        hcl_warn(run, node->key_range, summary,
                 "\"%s\" is not known %s and has no effect.%s", node->key, where,
                 schema == &nm_agent_plugin_schema
                     ? " Put the settings of the plugin into its block config { }."
                     : "");
}

/* Warns if an ignored value is a `false` for a key that is already true. */
static void config_report_ignored_false(struct hcl_run *run,
                                        const struct nomad_field *field, const void *obj,
                                        const struct hcl_node *node, const char *path)
{
    if (node->type != NM_BOOL || field->kind != NM_K_BOOL ||
        !*(const bool *)((const char *)obj + field->offset))
        return;
    hcl_warn(run, node->key_range, "Setting without effect",
             "%s%s%s = false has no effect, because an earlier file or a default sets it "
             "to true. Remove the earlier setting instead.",
             path, *path ? "." : "", field->name);
}

static void config_read_object(struct hcl_run *run, const struct nomad_schema *schema,
                               void *obj, const struct hcl_node *map, const char *path)
{
    uint32_t rest;
    const struct nomad_field *others = agent_field_find(schema, "*", 1, &rest);

    if (!hcl_depth_enter(run, map->range))
        return;
    for (size_t k = 0; k < map->n; k++) {
        const struct hcl_node *node = map->items[k];
        uint32_t i;
        const char *t;
        if (agent_field_find(schema, node->key, strlen(node->key), &i)) {
            if (!value_is_ignored(schema, i, node))
                config_read_field(run, schema, obj, i, node, path);
            else
                config_report_ignored_false(run, &schema->fields[i], obj, node, path);
        } else if (others) {
            if ((t = node_to_text(run, node, true)))
                nm_map_set(run->arena, (nomad_map *)((char *)obj + others->offset),
                           node->key, t);
        } else if (strcmp(node->key, "name") || !agent_field_label(schema)) {
            config_report_unknown_key(run, schema, node, path);
        }
    }
    hcl_depth_leave(run);
}

/* Adds the paths of the keys that a file sets to `given`. Labels are not part of a path.
 */
static void config_record_keys(struct hcl_run *run, const struct nomad_schema *schema,
                               const struct hcl_node *node, const char *path,
                               nomad_strings *given)
{
    for (size_t k = 0; k < node->n; k++) {
        const struct hcl_node *item = node->items[k];
        const struct nomad_field *field;
        const char *name;
        uint32_t i;

        if (node->type == NM_LIST) {
            config_record_keys(run, schema, item, path, given);
            continue;
        }
        field = agent_field_find(schema, item->key, strlen(item->key), &i);
        if (!field) { /* a label, or an unknown key */
            config_record_keys(run, schema, item, path, given);
            continue;
        }
        name = nm_arena_printf(run->arena, "%s%s%s", path, *path ? "." : "", field->name);
        if (field->kind == NM_K_BLOCK || field->kind == NM_K_LIST)
            config_record_keys(run, field->sub, item, name, given);
        else if (!value_is_ignored(schema, i, item))
            nm_strings_push(run->arena, given, name);
    }
}

/* Stores the position of each key, labels included. Positions of later files replace
 * earlier ones. */
static void config_record_positions(struct hcl_run *run, const struct hcl_node *node,
                                    const char *path, nomad_map *to)
{
    for (size_t k = 0; k < node->n; k++) {
        const struct hcl_node *item = node->items[k];
        const struct hcl_range *range = &item->key_range;
        const char *name = path;

        if (node->type != NM_LIST) {
            name =
                nm_arena_printf(run->arena, "%s%s%s", path, *path ? "." : "", item->key);
            if (range->file)
                nm_map_set(run->arena, to, name,
                           nm_arena_printf(run->arena, "%d:%d:%s", range->start.line,
                                           range->start.col, range->file));
        }
        config_record_positions(run, item, name, to);
    }
}

/* Returns the position of a key path. A single word also finds a nested key of that name.
 */
static const char *key_position_find(const nomad_map *places, const char *path)
{
    const char *at = nm_map_value(places, path), *end;

    for (uint32_t i = 0; !at && !strchr(path, '.') && i < places->n; i++) {
        end = strrchr(places->k[i], '.');
        if (end && !strcmp(end + 1, path))
            at = places->v[i];
    }
    return at;
}

void hcl_error_locate(const nomad_map *places, struct nm_error *error)
{
    const char *path = *error->where ? error->where : error->what,
               *quote = strchr(error->what, '\''), *at;
    char text[sizeof error->where + 64];
    int n = 0;

    if (*error->file)
        return;
    snprintf(text, sizeof text, "%.*s.%.*s",
             (int)NM_MIN(strcspn(path, ": [\""), sizeof error->where), path,
             quote ? (int)strcspn(quote + 1, "'") : 0, quote ? quote + 1 : "");
    while (!(at = key_position_find(places, text))) {
        char *dot = strrchr(text, '.');

        if (!dot)
            return;
        *dot = '\0';
    }
    if (sscanf(at, "%d:%d:%n", &error->line, &error->col, &n) == 2 && n)
        snprintf(error->file, sizeof error->file, "%s", at + n);
}

void agent_config_apply(struct hcl_run *run, const struct hcl_node *root,
                        struct nm_agent_config *cfg)
{
    config_read_object(run, &nm_agent_config_schema, cfg, root, "");
    config_record_keys(run, &nm_agent_config_schema, root, "", &run->diags->given);
    config_record_positions(run, root, "", &run->diags->places);
}
