/* SPDX-License-Identifier: Apache-2.0 */
/* Adds external catalogs to the node's attributes, so that jobs are placed on nodes with
 * the catalog that they need.
 *
 * The node keeps these attributes while the catalog is unavailable, because otherwise
 * running jobs that use it could not be changed. So the attributes are saved. After a
 * restart of the agent, they are valid as long as an allocation uses the catalog. */
#include "client/node/node.h"
#include "client/services/catalog.h"
#include "jobspec/providers/task_catalog.h"
#include "plugin/facts.h"

#define FILE_NAME "catalogues"

/* ---- saved attributes -------------------------------------------------------------- */
static struct nm_value *catalog_read_saved(struct client *client, struct nm_arena *arena)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    struct nm_value *value = NULL;

    if (statedb_get(client->db, FILE_NAME, &buffer) < 0 ||
        nm_value_from_json(arena, (char *)buffer.p, buffer.n, &value, NM_UNREAD) < 0 ||
        value->type != NM_MAP)
        return nm_value_map(arena);
    return value;
}

void catalog_save(const struct service_catalog *catalog)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_value *all = catalog_read_saved(catalog->client, arena),
                    *value = nm_value_map(arena);
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    for (uint32_t i = 0; i < catalog->attrs.n; i++)
        nm_value_put(arena, value, catalog->attrs.k[i],
                     nm_value_str(arena, catalog->attrs.v[i]));
    nm_value_put(arena, all, plugin_name(catalog->plugin), value);
    nm_value_to_json(all, &buffer);
    statedb_put(catalog->client->db, FILE_NAME, buffer.p, buffer.n);
}

void catalog_load(struct service_catalog *catalog)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_value *value = nm_value_get(
        catalog_read_saved(catalog->client, arena), plugin_name(catalog->plugin));

    catalog->was_known = value && value->type == NM_MAP;
    for (size_t i = 0; catalog->was_known && i < value->n; i++)
        if (value->v[i]->type == NM_STRING)
            nm_map_set(catalog->arena, &catalog->attrs,
                       nm_arena_str(catalog->arena, value->k[i]),
                       nm_arena_str(catalog->arena, value->v[i]->s));
    catalog->attrs_are_saved = catalog->attrs.n > 0;
}

static bool services_use_provider(const nm_list *services, const char *provider)
{
    for (uint32_t i = 0; i < services->n; i++)
        if (nm_streq(NM_AT(nm_service, *services, i)->provider, provider))
            return true;
    return false;
}

/* Returns true if an allocation of this node has services in the catalog. */
static bool catalog_is_used(const struct service_catalog *catalog)
{
    const char *name = plugin_name(catalog->plugin);

    for (struct nm_map_iter iter = { 0 }; nm_map_next(catalog->client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;

        if (alloc->phase >= ALLOC_STOPPING)
            continue;
        if (services_use_provider(&alloc->tg->services, name))
            return true;
        for (size_t t = 0; t < alloc->tasks_n; t++)
            if (services_use_provider(&alloc->tasks[t]->task->services, name))
                return true;
    }
    return false;
}

/* ---- health and attributes --------------------------------------------------------- */
void catalog_update(struct client *client, struct plugin *plugin, const nomad_map *attrs,
                    int health, const char *description)
{
    struct service_catalog *catalog =
        plugin_is_catalog(plugin) ? catalog_get(client, plugin) : NULL;
    const nomad_map *now;
    bool differs;

    if (!catalog)
        return;
    now = health == NOMAD_HEALTHY ? attrs : &catalog->attrs;
    differs = now->n != catalog->attrs.n ||
              (health == NOMAD_HEALTHY && catalog->attrs_are_saved);

    for (uint32_t i = 0; !differs && i < now->n; i++)
        differs = !nm_streq(nm_map_value(&catalog->attrs, now->k[i]), now->v[i]);
    if (differs) {
        nm_arena_free(catalog->arena);
        catalog->arena = nm_arena_new();
        catalog->attrs = catalog_map(catalog->arena, now);
        catalog->attrs_are_saved = false;
        catalog_save(catalog);
        node_schedule_register(client);
        log_info(CLIENT_LOG, "the status of the service catalog has changed", "name",
                 plugin_name(plugin), "health",
                 health == NOMAD_HEALTHY ? "healthy" : "unhealthy", "reason",
                 nm_s(description), NULL);
    }
    /* The first call has waited behind this request, which was therefore a timeout. */
    if (!catalog->health_known && health != NOMAD_HEALTHY && catalog->silent_seconds &&
        !catalog->failures)
        catalog->failures = 1;
    catalog->health_known = true;
    catalog->healthy = health == NOMAD_HEALTHY;
    catalog->known |= catalog->healthy;
    if (catalog->healthy && !catalog->timer.armed)
        catalog_schedule_run(catalog);
    if (health == NOMAD_UNHEALTHY &&
        !catalog->known) /* nothing will be registered there yet */
        catalog_set_unavailable(catalog, -EACCES, nm_s(description));
}

/* Adds the limits of a catalog, which servers check when a job is submitted. */
static void catalog_add_limits(const struct plugin *plugin, struct nm_node *node)
{
    static const struct {
        uint32_t flag;
        const char *name;
    } limits[] = { { NOMAD_LACKS_LOOKUPS, "lookups" }, { NOMAD_LACKS_TAGS, "tags" } };
    const char *max_instances = plugin_fact(plugin, FACT_MAX_INSTANCES);

    for (size_t i = 0; i < NM_COUNT(limits); i++) {
        _cleanup_free_ char *key = nm_asprintf("plugins.discovery.%s.lacks.%s",
                                               plugin_name(plugin), limits[i].name);

        if (plugin_driver_flags(plugin) & limits[i].flag)
            fp_attr(node, key, "true");
    }
    if (*max_instances) { /* servers collect only the names of these attributes */
        _cleanup_free_ char *key = nm_asprintf("plugins.discovery.%s.max_instances.%s",
                                               plugin_name(plugin), max_instances);

        fp_attr(node, key, "true");
    }
}

/* Adds the versions of discovery plugins, which jobs with such a provider require. (For
 * Consul, the plugin itself provides consul.version.) */
static void catalog_add_versions(const struct client *client, struct nm_node *node)
{
    struct plugin_info info;

    for (size_t i = 0; client->plugins && plugins_info(client->plugins, i, &info); i++) {
        const struct service_catalog *catalog = nm_map_get(client->catalogs, info.name);
        _cleanup_free_ char *key = nm_asprintf("plugins.discovery.%s.version", info.name);

        if (info.kind == NOMAD_DISCOVERY && info.running &&
            !nm_streq(info.name, jobspec_implied_catalog) &&
            plugin_is_catalog(plugins_find(client->plugins, info.kind, info.name)) &&
            (!catalog || catalog->known ||
             (catalog->was_known && catalog_is_used(catalog)) ||
             (catalog->health_known ? catalog->healthy : !catalog->unavailable))) {
            fp_attr(node, key, info.version);
            catalog_add_limits(plugins_find(client->plugins, info.kind, info.name), node);
        }
    }
}

void catalogs_add_to_node(const struct client *client, struct nm_node *node)
{
    catalog_add_versions(client, node);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->catalogs, &iter);) {
        const struct service_catalog *catalog = iter.val;

        for (uint32_t v = 0; v < catalog->attrs.n &&
                             (!catalog->attrs_are_saved || catalog_is_used(catalog));
             v++)
            fp_attr(node, catalog->attrs.k[v], catalog->attrs.v[v]);
    }
}
