/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the settings of plugins: from plugin blocks, other blocks, and older options of
 * the client. A plugin block replaces all options for its plugin, but only adds to the
 * clusters of repeated blocks. Also starts the plugins of a server without a client. */
#include "agent/audit/audit.h"
#include "agent/config/claimed_settings.h"
#include "agent/external_keys.h"
#include "agent/internal.h"
#include "agent/modules.h"
#include "base/text/join.h"
#include "plugin/config.h"
#include "plugin/facts.h"
#include "plugin/kind_properties.h"

#define PLUGIN_IDLE_NS (3 * NM_SECOND)

/* Puts the settings of one block `cluster` into `clusters`, a map by name. Returns false
 * if `body` is not a block. */
static bool cluster_override(struct nm_value *clusters, const char *name,
                             const struct nm_value *body, struct nm_arena *arena)
{
    struct nm_value *cluster = nm_value_get(clusters, name);

    if (body->type == NM_LIST && body->n == 1)
        body = body->v[0];
    if (body->type != NM_MAP)
        return false;
    if (!cluster) {
        cluster = nm_value_map(arena);
        nm_value_put(arena, clusters, name, cluster);
    }
    for (size_t i = 0; i < body->n; i++)
        if (body->v[i]->type != NM_NULL)
            nm_value_put(arena, cluster, body->k[i], nm_value_copy(arena, body->v[i]));
    return true;
}

/* Applies blocks `cluster` in each form that HCL and JSON give them. Returns false if
 * `blocks` has another form. */
static bool clusters_override(struct nm_value *clusters, const struct nm_value *blocks,
                              struct nm_arena *arena)
{
    bool is_valid = blocks->type == NM_LIST || blocks->type == NM_MAP;

    if (blocks->type == NM_MAP && nm_value_get(blocks, "name"))
        return cluster_override(clusters, nm_value_get_str(blocks, "name", ""), blocks,
                                arena);
    for (size_t i = 0; is_valid && i < blocks->n; i++)
        is_valid = blocks->type == NM_LIST
                       ? clusters_override(clusters, blocks->v[i], arena)
                       : cluster_override(clusters, blocks->k[i], blocks->v[i], arena);
    return is_valid;
}

/* Returns the settings of a plugin block with the clusters of `generated`. Returns
 * invalid settings unchanged, so that the plugin reports the error. */
static const struct nm_value *settings_add_clusters(const struct nm_value *given,
                                                    const struct nm_value *generated,
                                                    struct nm_arena *arena)
{
    struct nm_value *clusters = nm_value_copy(arena, nm_value_get(generated, "cluster"));
    struct nm_value *merged;
    const struct nm_value *blocks;

    if (!given || given->type == NM_NULL)
        return generated;
    if (given->type != NM_MAP)
        return given;
    blocks = nm_value_get(given, "cluster");
    if (blocks && blocks->type != NM_NULL && !clusters_override(clusters, blocks, arena))
        return given;
    merged = nm_value_copy(arena, given);
    nm_value_put(arena, merged, "cluster", clusters);
    return merged;
}

/* Adds the clusters of the agent's own blocks, which can be NULL, to a plugin's settings.
 * A plugin block overrides single settings, so that it cannot remove a cluster. */
static size_t clusters_add_settings(int kind, const char *name, struct nm_value *clusters,
                                    struct nm_arena *arena, struct plugin_settings *s,
                                    size_t n)
{
    bool has_block = false;

    for (size_t i = 0; clusters && i < n; i++)
        if (plugin_settings_are_for(s[i].name, kind, name)) {
            s[i].config = settings_add_clusters(s[i].config, clusters, arena);
            has_block = true;
        }
    if (clusters && !has_block)
        s[n++] = (struct plugin_settings){ .name = name, .config = clusters };
    return n;
}

/* Returns the settings of a blob plugin from a storage block of the snapshot agent. */
static struct nm_value *
storage_make_settings(const struct nm_agent_snapshot_storage *storage,
                      struct nm_arena *arena)
{
    bool local = !strcmp(storage->kind, "local");
    size_t n = strlen(storage->path);
    const char *prefix = n && storage->path[n - 1] != '/'
                             ? nm_arena_printf(arena, "%s/", storage->path)
                             : storage->path;
    const char *const texts[][2] = {
        { "access_key_id", storage->access_key_id },
        { "secret_access_key", storage->secret_access_key },
        { "bucket", storage->bucket },
        { "region", storage->region },
        { "endpoint", storage->endpoint },
        { "account_name", storage->account_name },
        { "account_key", storage->account_key },
        { "container", storage->container_name },
        { local ? "path" : "prefix", local ? storage->path : prefix },
    };
    struct nm_value *value = nm_value_map(arena);

    for (size_t i = 0; i < NM_COUNT(texts); i++)
        if (*texts[i][1])
            nm_value_put(arena, value, texts[i][0], nm_value_str(arena, texts[i][1]));
    return value;
}

const char *backup_plugin(const struct nm_agent_snapshot_storage *storage,
                          const char *plugin_dir, struct nm_arena *arena)
{
    nm_list files = plugin_files_list(plugin_dir, arena);

    for (uint32_t i = 0; i < files.n; i++) {
        const struct installed_plugin *plugin = files.v[i];

        if (plugin->kind == NOMAD_BLOB &&
            (nm_streq(plugin->name, storage->kind) ||
             nm_streq(nm_map_value(&plugin->facts, "alias"), storage->kind)))
            return plugin->name;
    }
    return storage->kind;
}

struct plugin_settings
backup_plugin_settings(const struct nm_agent_snapshot_storage *storage,
                       const char *plugin, struct nm_arena *arena)
{
    return (struct plugin_settings){
        .name = nm_arena_printf(arena, "blob-%s", plugin),
        .config = storage_make_settings(storage, arena),
        .by_name = true,
    };
}

/* Adds settings for the storages that have no plugin block of their own. */
static size_t storage_add_settings(const struct nm_agent_config *cfg,
                                   struct nm_arena *arena, struct plugin_settings *s,
                                   size_t n)
{
    const struct nm_agent_snapshot_agent *agent = cfg->server->snapshot_agent;

    for (uint32_t i = 0; agent && i < agent->storage.n; i++) {
        const struct nm_agent_snapshot_storage *storage =
            NM_AT(nm_agent_snapshot_storage, agent->storage, i);
        const char *name = backup_plugin(storage, cfg->plugin_dir, arena);
        size_t k = 0;

        while (k < n && !plugin_settings_are_for(s[k].name, NOMAD_BLOB, name))
            k++;
        if (k == n)
            s[n++] = backup_plugin_settings(storage, name, arena);
    }
    return n;
}

bool config_hardens_drivers(const struct nm_agent_config *config)
{
    const char *option = nm_map_value(&config->client->options, "driver.hardened");

    return option && !nm_strcaseeq(option, "false") && !nm_streq(option, "0");
}

void config_keep_hardening(struct nm_agent_config *config,
                           const struct nm_agent_config *started, struct nm_arena *arena)
{
    if (config_hardens_drivers(started))
        nm_map_set(arena, &config->client->options, "driver.hardened", "true");
}

/* Returns a copy of a driver's settings with the defaults of a hardened driver. */
static const struct nm_value *driver_settings_harden(const struct nm_value *given,
                                                     const char *capabilities,
                                                     struct nm_arena *arena)
{
    struct nm_value *config;
    const struct nm_value *choice;

    if (given && given->type != NM_MAP)
        return given; /* the plugin reports the error */
    config = given ? nm_value_copy(arena, given) : nm_value_map(arena);
    choice = nm_value_get(config, "hardened");
    if (choice && choice->type == NM_BOOL && !choice->b)
        return given;
    if (!choice || choice->type == NM_NULL)
        nm_value_put(arena, config, "hardened", nm_value_bool(arena, true));
    choice = nm_value_get(config, "allow_caps");
    if (capabilities && (!choice || choice->type == NM_NULL)) {
        struct nm_value *list = nm_value_list(arena);
        char *rest = nm_arena_str(arena, capabilities);

        for (const char *word; (word = strtok_r(rest, " ", &rest));)
            nm_value_add(arena, list, nm_value_str(arena, word));
        nm_value_put(arena, config, "allow_caps", list);
    }
    return config;
}

/* Applies the option "driver.hardened". Unlike the other options, it also applies to a
 * driver with a plugin block, so that an unrelated setting cannot remove it. */
static size_t hardening_add_settings(const struct installed_plugin *plugin,
                                     struct nm_arena *arena,
                                     struct plugin_settings *settings, size_t count)
{
    const char *capabilities = nm_map_value(&plugin->facts, "hardened_capabilities");
    bool has_block = false;

    if (plugin->kind != NOMAD_DRIVER ||
        !nm_streq(nm_map_value(&plugin->facts, "hardening"), "setting"))
        return count;
    for (size_t i = 0; i < count; i++)
        has_block |=
            plugin_settings_are_for(settings[i].name, NOMAD_DRIVER, plugin->name);
    if (!has_block)
        settings[count++] = (struct plugin_settings){ .name = plugin->name };
    for (size_t i = 0; i < count; i++)
        if (plugin_settings_are_for(settings[i].name, NOMAD_DRIVER, plugin->name))
            settings[i].config =
                driver_settings_harden(settings[i].config, capabilities, arena);
    return count;
}

/* Adds at most one entry with what the plugin claims. Returns the new count. */
static size_t claimant_add_settings(const struct installed_plugin *plugin,
                                    const struct nm_agent_config *config,
                                    struct nm_arena *arena,
                                    struct plugin_settings *settings, size_t count)
{
    struct nm_value *claimed = claimant_make_settings(plugin, config, arena);
    bool has_block = false;

    for (size_t i = 0; i < count; i++)
        has_block |=
            plugin_settings_are_for(settings[i].name, plugin->kind, plugin->name);
    if (claimed && !has_block)
        settings[count++] =
            (struct plugin_settings){ .name = plugin->name, .config = claimed };
    return clusters_add_settings(plugin->kind, plugin->name,
                                 claimant_make_clusters(plugin, config, arena), arena,
                                 settings, count);
}

size_t plugin_settings_make_for(const struct nm_agent_config *config,
                                const nm_list *claimants, struct nm_arena *arena,
                                const struct plugin_settings **ret)
{
    const struct nm_agent_snapshot_agent *backup = config->server->snapshot_agent;
    size_t count = config->plugin.n;
    size_t added_max = claimants->n + (backup ? backup->storage.n : 0);
    struct plugin_settings *settings =
        nm_arena_get_n(arena, count + added_max, sizeof *settings);

    for (size_t i = 0; i < count; i++) {
        const struct nm_agent_plugin *block = config->plugin.v[i];

        settings[i] = (struct plugin_settings){
            .name = block->name,
            .config = block->config,
            .isolation = *block->isolation ? block->isolation : NULL,
            .args = block->args,
            .by_name = true,
        };
    }
    for (uint32_t i = 0; i < claimants->n; i++)
        count = claimant_add_settings(claimants->v[i], config, arena, settings, count);
    count = storage_add_settings(config, arena, settings, count);
    for (uint32_t i = 0; config_hardens_drivers(config) && i < claimants->n; i++)
        count = hardening_add_settings(claimants->v[i], arena, settings, count);
    *ret = settings;
    return count;
}

size_t plugin_settings_make(const struct nm_agent_config *cfg, struct nm_arena *arena,
                            const struct plugin_settings **ret)
{
    nm_list claimants = claimants_list(cfg, NULL, arena);

    return plugin_settings_make_for(cfg, &claimants, arena, ret);
}

/* ---- the plugins ------------------------------------------------------------------- */
void agent_plugin_options(struct agent *ag, struct plugins_options *options)
{
    const char **dirs = nm_arena_get_n(ag->arena, 3, sizeof *dirs);
    size_t n = 0;

    if (*ag->cfg->plugin_dir)
        dirs[n++] = ag->cfg->plugin_dir;
    dirs[n++] = ag->set.plugins;
    options->dirs = dirs;
    options->settings_n = plugin_settings_make(ag->cfg, ag->arena, &options->settings);
    options->worker = agent_program_path(ag, "nomad-plugin-worker");
    options->data_dir = ag->set.data_dir;
    options->alloc_dir = ag->set.alloc_dir;
    options->fetch_env = ag->cfg->client->artifact->set_environment_variables;
    options->allowed_networks =
        nm_strings_join(ag->arena, &ag->cfg->client->artifact->allowed_networks, ",");
    options->kinds = ag->cfg->server->enabled ? plugin_kinds_with(KIND_ON_SERVERS) : 0;
    if (ag->cfg->client->enabled)
        options->kinds |= plugin_kinds_with(KIND_ON_CLIENTS);
    options->idle_ns = PLUGIN_IDLE_NS;
    options->hardens_drivers = config_hardens_drivers(ag->cfg);
    options->dev = ag->flags.dev;
    options->no_fetch_isolation = ag->cfg->client->artifact->disable_filesystem_isolation;
}

struct plugins *agent_plugins(const struct agent *ag)
{
    return ag->client ? client_plugins(ag->client) : ag->plugins;
}

void agent_hide_private_paths(struct agent *ag, const struct nm_agent_config *config)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings paths = config_list_private_paths(config, ag->set.data_dir, arena);
    nomad_strings shown;

    plugins_hide_paths(agent_plugins(ag), &paths);
    if (!ag->client || !config_hardens_drivers(ag->start_config))
        return;
    paths = config_list_used_paths(config, ag->set.data_dir, arena);
    nm_strings_push(arena, &paths, ag->set.libexec);
    nm_strings_push(arena, &paths, ag->set.plugins);
    shown = plugins_list_chroot_paths(&ag->start_config->client->chroot_env, arena);
    client_guard_paths(ag->client, &paths, &shown);
    client_guard_driver_folders(ag->client, config_list_driver_folders(config, arena));
}

/* Starts only the kinds of plugins that a server needs, because it runs no tasks. */
int agent_start_plugins(struct agent *ag, struct nm_error *error)
{
    unsigned more =
        (audit_uses_plugins(ag->cfg->audit) ? 1u << NOMAD_LOGS : 0) |
        (external_keys_used(ag->cfg) || *ag->cfg->tls->cert_from ? 1u << NOMAD_SECRETS
                                                                 : 0);
    struct plugins_options options = {
        .loop = ag->loop,
        .launcher = ag->launcher,
        .node_id = server_node_id(ag->server),
    };

    agent_plugin_options(ag, &options);
    options.kinds |= more;
    return plugins_new(&options, NULL, &ag->plugins, error);
}
