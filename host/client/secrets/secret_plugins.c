/* SPDX-License-Identifier: Apache-2.0 */
/* Offers the plugins of the kind secrets as attributes of the node. */
#include "client/secrets/secret_plugins.h"
#include "client/node/node.h"

void secret_plugins_discover(struct client *client)
{
    struct plugin_info info;

    for (size_t i = 0; plugins_info(client->plugins, i, &info); i++) {
        _cleanup_free_ char *key = nm_asprintf("plugins.secrets.%s.version", info.name);

        if (info.kind != NOMAD_SECRETS || !nm_empty(info.error))
            continue;
        if (!nm_streq(nm_map_value(&client->secret_providers, key), info.version))
            nm_map_set(client->arena, &client->secret_providers, key, info.version);
        /* A plugin that was removed and installed again reports nothing until a task
         * calls it, and the node gets no such task without the attribute. */
        if (plugin_is_resting(plugins_find(client->plugins, info.kind, info.name)) &&
            nm_streq(nm_map_value(&client->store_health, info.name), "undetected"))
            nm_map_set(client->arena, &client->store_health, info.name, "healthy");
    }
}

void secret_store_update(struct client *client, struct plugin *plugin,
                         const nomad_map *attrs, int health, const char *description)
{
    const char *now = health == NOMAD_HEALTHY      ? "healthy"
                      : health == NOMAD_UNDETECTED ? "undetected"
                                                   : "unhealthy";
    const char *before = nm_map_value(&client->store_health, plugin_name(plugin));

    if (client->plugins &&
        plugins_find(client->plugins, NOMAD_SECRETS, plugin_name(plugin)) != plugin)
        return; /* replaced by another plugin of the same name */
    for (uint32_t i = 0; i < attrs->n; i++) {
        if (nm_streq(nm_map_value(&client->secret_providers, attrs->k[i]), attrs->v[i]))
            continue;
        nm_map_set(client->arena, &client->secret_providers,
                   nm_arena_str(client->arena, attrs->k[i]),
                   nm_arena_str(client->arena, attrs->v[i]));
        node_schedule_register(client);
    }
    if (nm_streq(before, now))
        return;
    nm_map_set(client->arena, &client->store_health, plugin_name(plugin), now);
    node_schedule_register(client); /* An undetected plugin is not a provider. */
    if (before || health != NOMAD_HEALTHY)
        node_event(client, "Secrets",
                   health == NOMAD_HEALTHY ? "Secret store responds" : description,
                   "plugin", plugin_name(plugin));
    log_info(CLIENT_LOG, "the status of the secret store has changed", "name",
             plugin_name(plugin), "health", now, "reason", nm_s(description), NULL);
}
