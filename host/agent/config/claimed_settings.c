/* SPDX-License-Identifier: Apache-2.0 */
/* Translates blocks and options into the settings of a plugin, as its facts say. */
#include "agent/config/claimed_settings.h"

#include "agent/internal.h"
#include "base/text/strings.h"
#include "plugin/facts.h"

#define BLOCK_FACT "settings_block"
#define KEYS_FACT "settings_keys"
#define OPTIONS_FACT "settings_options"

/* One word of a fact: SETTING[=SOURCE][:CONVERSION]. */
struct claimed_settings_mapping {
    const char *setting, *source, *conversion;
};

static const char *claimant_fact(const struct installed_plugin *plugin, const char *key)
{
    return nm_s(nm_map_value(&plugin->facts, key));
}

static bool claimants_contain(const nm_list *claimants,
                              const struct installed_plugin *plugin)
{
    for (uint32_t i = 0; i < claimants->n; i++) {
        const struct installed_plugin *other = claimants->v[i];

        if (other->kind == plugin->kind && nm_streq(other->name, plugin->name))
            return true;
    }
    return false;
}

nm_list plugin_files_list(const char *plugin_dir, struct nm_arena *arena)
{
    struct agent_settings programs = { 0 };

    settings_find_programs(arena, &programs);
    return plugin_list_installed((const char *[]){ plugin_dir, programs.plugins, NULL },
                                 arena);
}

nomad_strings plugin_files_list_network_drivers(const char *plugin_dir,
                                                struct nm_arena *arena)
{
    _cleanup_(nm_arena_freep) struct nm_arena *scratch = nm_arena_new();
    nm_list files = plugin_files_list(plugin_dir, scratch);
    nomad_strings seen = { 0 }, drivers = { 0 };

    for (uint32_t i = 0; i < files.n; i++) {
        const struct installed_plugin *plugin = files.v[i];

        if (plugin->kind != NOMAD_DRIVER || nm_strings_has(&seen, plugin->name))
            continue;
        nm_strings_push(scratch, &seen, plugin->name);
        if (nm_streq(nm_map_value(&plugin->facts, "network"), "own"))
            nm_strings_push(arena, &drivers, plugin->name);
    }
    return drivers;
}

/* Returns the NAME of "NAME.KEY" or "driver.NAME.KEY". Returns NULL for other options,
 * and if a plugin block replaces the options of this driver. */
static const char *option_get_driver(const struct nm_agent_config *config,
                                     const char *option, struct nm_arena *arena)
{
    char *key = nm_arena_str(arena, option);
    const char *name = strsep(&key, ".");

    if (nm_streq(name, "driver"))
        name = strsep(&key, ".");
    for (uint32_t i = 0; key && i < config->plugin.n; i++)
        if (plugin_settings_are_for(NM_AT(nm_agent_plugin, config->plugin, i)->name,
                                    NOMAD_DRIVER, name))
            return NULL;
    return key ? name : NULL;
}

static bool driver_lacks_facts(const nm_list *files, const char *name)
{
    bool is_installed = false, has_facts = false;

    for (uint32_t i = 0; i < files->n; i++) {
        const struct installed_plugin *plugin = files->v[i];

        if (plugin->kind == NOMAD_DRIVER && nm_streq(plugin->name, name)) {
            is_installed = true;
            has_facts |= plugin->facts.n > 0;
        }
    }
    return is_installed && !has_facts;
}

int claimants_check_options(const struct nm_agent_config *config, struct nm_arena *arena,
                            struct nm_error *reterr)
{
    const nomad_map *options = &config->client->options;
    nm_list files = { 0 };

    for (uint32_t i = 0; config->client->enabled && i < options->n; i++) {
        const char *driver = option_get_driver(config, options->k[i], arena);

        if (driver && !files.n)
            files = plugin_files_list(config->plugin_dir, arena);
        if (driver && driver_lacks_facts(&files, driver))
            return nm_fail(reterr, -EINVAL,
                           "the installed driver does not read the client's option "
                           "\"%s\": move the setting into a block plugin \"%s\", or "
                           "install a newer driver",
                           options->k[i], driver);
    }
    return 0;
}

nm_list claimants_list(const struct nm_agent_config *config, const struct plugins *loaded,
                       struct nm_arena *arena)
{
    nm_list files = plugin_files_list(config->plugin_dir, arena), all = { 0 },
            claimants = { 0 };

    if (loaded)
        plugins_append_loaded(loaded, &all, arena);
    for (uint32_t i = 0; i < files.n; i++)
        nm_list_push(arena, &all, files.v[i]);
    for (uint32_t i = 0; i < all.n; i++) {
        struct installed_plugin *plugin = all.v[i];

        if ((*claimant_fact(plugin, BLOCK_FACT) || *claimant_fact(plugin, OPTIONS_FACT) ||
             *claimant_fact(plugin, "hardening")) &&
            !claimants_contain(&claimants, plugin))
            nm_list_push(arena, &claimants, plugin);
    }
    return claimants;
}

bool claimants_have_block(const nm_list *claimants, const char *name, const char *block)
{
    for (uint32_t i = 0; i < claimants->n; i++) {
        const struct installed_plugin *plugin = claimants->v[i];

        if (nm_streq(plugin->name, name) &&
            nm_streq(claimant_fact(plugin, BLOCK_FACT), block))
            return true;
    }
    return false;
}

/* Reads the next word of *rest. Returns false at the end. */
static bool mapping_next(const char **rest, struct nm_arena *arena,
                         struct claimed_settings_mapping *ret)
{
    const char *start = *rest + strspn(*rest, " ");
    size_t length = strcspn(start, " ");
    char *conversion = nm_arena_strn(arena, start, length);
    char *source = strsep(&conversion, ":");

    ret->setting = strsep(&source, "=");
    ret->source = source ? source : ret->setting;
    ret->conversion = nm_s(conversion);
    *rest = start + length;
    return length > 0;
}

/* `path` has dots between its levels. */
static void settings_put(struct nm_value *settings, const char *path,
                         struct nm_value *value, struct nm_arena *arena)
{
    for (const char *dot; (dot = strchr(path, '.')); path = dot + 1) {
        const char *name = nm_arena_strn(arena, path, (size_t)(dot - path));
        struct nm_value *inner = nm_value_get(settings, name);

        if (!inner || inner->type != NM_MAP) {
            inner = nm_value_map(arena);
            nm_value_put(arena, settings, name, inner);
        }
        settings = inner;
    }
    nm_value_put(arena, settings, path, value);
}

bool claimed_text_is_true(const char *text)
{
    return nm_streq(text, "1") || nm_strcaseeq(text, "t") || nm_strcaseeq(text, "true");
}

static struct nm_value *text_convert(const char *text, const char *conversion,
                                     struct nm_arena *arena)
{
    struct nm_value *list;

    if (nm_streq(conversion, "bool"))
        return nm_value_bool(arena, claimed_text_is_true(text));
    if (!nm_streq(conversion, "list"))
        return nm_value_str(arena, text);
    list = nm_value_list(arena);
    while (*text) {
        size_t length = strcspn(text, ",");

        nm_value_add(arena, list, nm_value_strn(arena, text, length));
        text += length + (text[length] == ',');
    }
    return list;
}

static struct nm_value *flag_convert(bool flag, bool is_set, const char *conversion,
                                     struct nm_arena *arena)
{
    if (nm_streq(conversion, "bool"))
        return nm_value_bool(arena, flag);
    if (nm_streq(conversion, "not"))
        return nm_value_bool(arena, is_set && !flag);
    if (nm_streq(conversion, "all"))
        return is_set && flag ? text_convert("*", "list", arena) : NULL;
    return is_set ? nm_value_bool(arena, flag) : NULL;
}

static struct nm_value *strings_convert(const nomad_strings *strings,
                                        struct nm_arena *arena)
{
    struct nm_value *list = nm_value_list(arena);

    for (uint32_t i = 0; i < strings->n; i++)
        nm_value_add(arena, list, nm_value_str(arena, strings->v[i]));
    return list;
}

static const struct nomad_field *schema_find_key(const struct nomad_schema *schema,
                                                 const char *key)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (schema->fields[i].name && nm_streq(schema->fields[i].name, key))
            return &schema->fields[i];
    return NULL;
}

/* Returns the converted value of a key, or NULL if it gives no setting. */
static struct nm_value *block_read(const struct nomad_schema *schema, const void *block,
                                   const char *key, const char *conversion,
                                   struct nm_arena *arena)
{
    const struct nomad_field *field = schema_find_key(schema, key);
    const void *member = field ? (const char *)block + field->offset : NULL;
    const nomad_duration *duration = member;
    const char *const *text = member;

    if (!field)
        return NULL;
    if (field->kind == NOMAD_STRING && !nm_empty(*text))
        return text_convert(*text, conversion, arena);
    if (field->kind == NOMAD_BOOL)
        return flag_convert(*(const bool *)member,
                            nm_has_bit(block, (unsigned)(field - schema->fields)),
                            conversion, arena);
    if (field->kind == NOMAD_DURATION && duration->ns > 0)
        return nm_value_str(arena,
                            nm_arena_printf(arena, "%lldns", (long long)duration->ns));
    return field->kind == NOMAD_STRINGS ? strings_convert(member, arena) : NULL;
}

/* Adds the claimed keys of a block to `settings`. Returns true if one of them is a text.
 */
static bool block_translate(const struct nomad_schema *schema, const void *block,
                            const struct installed_plugin *plugin,
                            struct nm_value *settings, struct nm_arena *arena)
{
    const char *words = claimant_fact(plugin, KEYS_FACT);
    bool has_text = false;

    for (struct claimed_settings_mapping mapping;
         block && mapping_next(&words, arena, &mapping);) {
        struct nm_value *value =
            block_read(schema, block, mapping.source, mapping.conversion, arena);

        if (value) {
            settings_put(settings, mapping.setting, value, arena);
            has_text |= value->type == NM_STRING;
        }
    }
    return has_text;
}

/* Returns the member of `config` that the plugin claims, or NULL if it has another kind.
 */
static const void *claimant_find_block(const struct installed_plugin *plugin,
                                       const struct nm_agent_config *config, int kind,
                                       const struct nomad_schema **ret_schema)
{
    const struct nomad_field *field =
        schema_find_key(&nm_agent_config_schema, claimant_fact(plugin, BLOCK_FACT));

    *ret_schema = field ? field->sub : NULL;
    return field && field->kind == kind ? (const char *)config + field->offset : NULL;
}

struct nm_value *claimant_make_clusters(const struct installed_plugin *plugin,
                                        const struct nm_agent_config *config,
                                        struct nm_arena *arena)
{
    const struct nomad_schema *schema;
    const nm_list *blocks = claimant_find_block(plugin, config, NOMAD_BLOCKS, &schema);
    struct nm_value *settings = nm_value_map(arena), *clusters = nm_value_map(arena);

    for (uint32_t i = 0; blocks && i < blocks->n; i++) {
        const void *block = blocks->v[i];
        struct nm_value *enabled = block_read(schema, block, "enabled", "bool", arena);
        struct nm_value *name = block_read(schema, block, "name", "", arena);
        struct nm_value *cluster = nm_value_map(arena);

        if (enabled && !enabled->b)
            continue;
        block_translate(schema, block, plugin, cluster, arena);
        nm_value_put(arena, clusters, name ? name->s : "default", cluster);
    }
    nm_value_put(arena, settings, "cluster", clusters);
    return clusters->n ? settings : NULL;
}

struct nm_value *claimant_make_settings(const struct installed_plugin *plugin,
                                        const struct nm_agent_config *config,
                                        struct nm_arena *arena)
{
    const struct nomad_schema *schema;
    const void *const *block = claimant_find_block(plugin, config, NOMAD_BLOCK, &schema);
    const char *words = claimant_fact(plugin, OPTIONS_FACT);
    struct nm_value *settings = nm_value_map(arena);
    bool is_used = block && block_translate(schema, *block, plugin, settings, arena);

    for (struct claimed_settings_mapping mapping;
         mapping_next(&words, arena, &mapping);) {
        const char *text = nm_map_value(&config->client->options, mapping.source);

        if (text) {
            settings_put(settings, mapping.setting,
                         text_convert(text, mapping.conversion, arena), arena);
            is_used = true;
        }
    }
    return is_used ? settings : NULL;
}

static bool claimant_has_plugin_block(const struct installed_plugin *plugin,
                                      const struct nm_agent_config *config)
{
    for (uint32_t i = 0; i < config->plugin.n; i++)
        if (plugin_settings_are_for(NM_AT(nm_agent_plugin, config->plugin, i)->name,
                                    plugin->kind, plugin->name))
            return true;
    return false;
}

nomad_map claimants_list_replaced_keys(const struct nm_agent_config *config,
                                       struct nm_arena *arena)
{
    nm_list claimants = { 0 };
    nomad_map replaced = { 0 };

    if (config->plugin.n)
        claimants = claimants_list(config, NULL, arena);
    for (uint32_t i = 0; i < claimants.n; i++) {
        const struct installed_plugin *plugin = claimants.v[i];
        const char *words = claimant_fact(plugin, KEYS_FACT);
        const struct nomad_schema *schema;

        if (!claimant_find_block(plugin, config, NOMAD_BLOCK, &schema) ||
            !claimant_has_plugin_block(plugin, config))
            continue;
        for (struct claimed_settings_mapping mapping;
             mapping_next(&words, arena, &mapping);)
            nm_map_set(arena, &replaced,
                       nm_arena_printf(arena, "%s.%s", claimant_fact(plugin, BLOCK_FACT),
                                       mapping.source),
                       plugin->name);
    }
    return replaced;
}

nomad_map claimants_list_replaced_options(const struct nm_agent_config *config,
                                          struct nm_arena *arena)
{
    nm_list claimants = { 0 };
    nomad_map replaced = { 0 };

    if (config->plugin.n && config->client->options.n)
        claimants = claimants_list(config, NULL, arena);
    for (uint32_t i = 0; i < claimants.n; i++) {
        const struct installed_plugin *plugin = claimants.v[i];
        const char *words = claimant_fact(plugin, OPTIONS_FACT);
        bool has_block = claimant_has_plugin_block(plugin, config);

        for (struct claimed_settings_mapping mapping;
             has_block && mapping_next(&words, arena, &mapping);)
            if (nm_map_value(&config->client->options, mapping.source))
                nm_map_set(arena, &replaced, mapping.source, plugin->name);
    }
    return replaced;
}

const char *claimants_find_conversion(const nm_list *claimants, const char *option,
                                      struct nm_arena *arena)
{
    for (uint32_t i = 0; i < claimants->n; i++) {
        const char *words = claimant_fact(claimants->v[i], OPTIONS_FACT);

        for (struct claimed_settings_mapping mapping;
             mapping_next(&words, arena, &mapping);)
            if (nm_streq(mapping.source, option))
                return mapping.conversion;
    }
    return NULL;
}

static bool block_has_active_address(const struct nomad_schema *schema, const void *block,
                                     struct nm_arena *arena)
{
    const struct nm_value *enabled = block_read(schema, block, "enabled", "bool", arena);

    for (uint32_t i = 0; (!enabled || enabled->b) && i < schema->n; i++) {
        const char *key = nm_s(schema->fields[i].name);

        if (nm_has_suffix(key, "address") && block_read(schema, block, key, "", arena))
            return true;
    }
    return false;
}

/* Returns the name of the active block that is meant for the plugin NAME, or NULL: the
 * repeated block NAME, or `telemetry` if it knows the key NAME_address. */
static const char *config_find_block_for(const struct nm_agent_config *config,
                                         const char *name, struct nm_arena *arena)
{
    const struct nomad_schema *telemetry = &nm_agent_telemetry_schema;
    const struct nomad_field *field = schema_find_key(&nm_agent_config_schema, name);

    if (field && field->kind == NOMAD_BLOCKS) {
        const nm_list *blocks = (const void *)((const char *)config + field->offset);

        for (uint32_t i = 0; i < blocks->n; i++)
            if (block_has_active_address(field->sub, blocks->v[i], arena))
                return name;
    }
    if (config->telemetry &&
        schema_find_key(telemetry, nm_arena_printf(arena, "%s_address", name)) &&
        block_has_active_address(telemetry, config->telemetry, arena))
        return "telemetry";
    return NULL;
}

static bool files_claim_block(const nm_list *files, const char *block)
{
    for (uint32_t i = 0; i < files->n; i++)
        if (nm_streq(claimant_fact(files->v[i], BLOCK_FACT), block))
            return true;
    return false;
}

int claimants_check_blocks(const struct nm_agent_config *config, struct nm_arena *arena,
                           struct nm_error *reterr)
{
    nm_list files = plugin_files_list(config->plugin_dir, arena);

    for (uint32_t i = 0; i < files.n; i++) {
        const struct installed_plugin *plugin = files.v[i];
        const char *block =
            plugin->facts.n ? NULL : config_find_block_for(config, plugin->name, arena);

        if (block && !files_claim_block(&files, block))
            return nm_fail(reterr, -EINVAL,
                           "the installed plugin \"%s\" does not read the block \"%s\": "
                           "move its file to plugin_dir and restore the file of the "
                           "package, or install a newer plugin",
                           plugin->name, block);
    }
    return 0;
}
