/* SPDX-License-Identifier: Apache-2.0 */
/* Describes this machine: every probe of fingerprint.tbl.h adds attributes and resources
 * to a new description (docs/reference/AGENT.md). All probes run again when the machine
 * may have changed.
 *
 * Probes read small files in /proc and /sys. They do not block for long, and do not fail:
 * unknown values are omitted. */
#include <fcntl.h>
#include <unistd.h>

#include "base/node_attributes.h"
#include "client/fingerprint/fingerprint.h"
#include "client/services/services.h"
#include "client/fingerprint/warnings.h"
#include "client/volumes/volumes.h"
#include "jobspec/jobspec.h"

nm_ints fp_id_list(struct nm_arena *arena, const char *text)
{
    enum { MAX = 4096 };
    nm_ints numbers = { 0, nm_arena_get_n(arena, MAX, sizeof(int64_t)) };
    const char *p = nm_s(text);

    while (*p && numbers.n < MAX) {
        char *end;
        long from = strtol(p, &end, 10), to = from;

        if (end == p)
            break;
        if (*end == '-') {
            p = end + 1;
            to = strtol(p, &end, 10);
            if (end == p)
                break;
        }
        for (long i = from; i >= 0 && i <= to && numbers.n < MAX; i++)
            numbers.v[numbers.n++] = i;
        p = *end == ',' ? end + 1 : end;
        if (*end && *end != ',')
            break;
    }
    return numbers;
}

static const char *const mesh_meta[][2] = {
#define D(key, value) { key, value },
#include "jobspec/node_meta.tbl.h"
#undef D
};

void fp_static_meta(const struct client *client, struct nm_arena *arena, nomad_map *to)
{
    for (uint32_t i = 0; i < client->o.meta.n; i++)
        nm_map_set(arena, to, client->o.meta.k[i], client->o.meta.v[i]);
    for (size_t i = 0; i < NM_COUNT(mesh_meta); i++)
        if (!nm_map_value(to, mesh_meta[i][0]))
            nm_map_set(arena, to, mesh_meta[i][0], mesh_meta[i][1]);
}

void fp_drop_meta(nomad_map *map, const char *key)
{
    for (uint32_t k = 0; k < map->n; k++) {
        if (!nm_streq(map->k[k], key))
            continue;
        map->n--;
        memmove(map->k + k, map->k + k + 1, (map->n - k) * sizeof *map->k);
        memmove(map->v + k, map->v + k + 1, (map->n - k) * sizeof *map->v);
        return;
    }
}

static void fp_set_meta(struct client *client, struct nm_node *node)
{
    struct nm_arena *arena = nm_arena_of(node);

    fp_static_meta(client, arena, &node->meta);
    /* A NULL value removes the key (nomad node meta apply -unset). */
    for (uint32_t i = 0; i < client->node.meta.n; i++) {
        if (client->node.meta.v[i])
            nm_map_set(arena, &node->meta, client->node.meta.k[i],
                       client->node.meta.v[i]);
        else
            fp_drop_meta(&node->meta, client->node.meta.k[i]);
    }
}

void fp_config(struct client *client, struct nm_node *node)
{
    struct nm_arena *arena = nm_arena_of(node);
    struct nm_node_reserved_resources *resources =
        NM_NEW(arena, nm_node_reserved_resources);
    struct nm_node_resources *res = NM_NEW(arena, nm_node_resources);

    node->id = nm_arena_str(arena, client->node.id);
    node->secret_id = nm_arena_str(arena, client->node.secret);
    node->datacenter = nm_arena_str(arena, client->o.datacenter);
    node->name = nm_arena_str(arena, client->o.name);
    node->node_class = nm_arena_str(arena, nm_s(client->o.node_class));
    /* This applies only to a new node; for a known node, the servers keep their value. */
    if (client->o.ineligible)
        node->scheduling_eligibility = nm_state_text(NM_SCHEDULING_INELIGIBLE);
    node->node_pool = nm_arena_str(arena, client->o.node_pool);
    node->node_max_allocs = client->o.node_max_allocs;
    node->tls_enabled = client->o.tls;
    node->http_addr = nm_arena_str(arena, nm_s(client->o.http_addr));
    node->status = client->node.registered ? nm_state_text(NM_NODE_READY)
                                           : nm_state_text(NM_NODE_INITIALIZING);
    node->node_resources = res;
    node->reserved_resources = resources;
    node->links.k = node->links.v = NM_GET_N(arena, 1, const char *);
    node->csi_controller_plugins.k = node->csi_node_plugins.k =
        NM_GET_N(arena, 1, const char *);
    node->csi_controller_plugins.v = node->csi_node_plugins.v =
        NM_GET_N(arena, 1, void *);
    res->min_dynamic_port = client->o.min_dynamic_port;
    res->max_dynamic_port = client->o.max_dynamic_port;
    if (client->o.reserved) {
        resources->cpu->cpu_shares = client->o.reserved->cpu;
        resources->memory->memory_mb = client->o.reserved->memory_mb;
        resources->disk->disk_mb = client->o.reserved->disk_mb;
    }
    resources->networks->reserved_host_ports =
        nm_arena_str(arena, nm_s(client->o.reserved_ports));
    fp_set_meta(client, node);
}

/* Returns true if the secrets plugin cannot work on this node. A plugin that is
 * temporarily unavailable remains a provider, because otherwise running jobs could not be
 * changed. */
static bool secret_store_is_undetected(const struct client *client, const char *attribute)
{
    for (uint32_t i = 0; i < client->store_health.n; i++) {
        _cleanup_free_ char *key =
            nm_asprintf("plugins.secrets.%s.version", client->store_health.k[i]);

        if (nm_streq(key, attribute))
            return nm_streq(client->store_health.v[i], "undetected");
    }
    return false;
}

void fp_nomad(struct client *client, struct nm_node *node)
{
    char limit[40];

    nm_duration_text(client->o.max_kill_timeout_ns, limit);
    fp_attr(node, "nomad.max_kill_timeout", limit);
    fp_attr(node, NM_MIGRATE_PROOF_ATTRIBUTE, "true");
    if (client_is_hardened(client))
        fp_attr(node, NM_PREEMPTION_NAMESPACES, client_get_preempting_namespaces(client));
    fp_attr(node, "nomad.version", client->o.version);
    fp_attr(node, "nomad.revision", NM_VERSION);
    fp_attr(node, NM_PROVIDERS_ATTRIBUTE, "1");
    fp_attr(node, "checks.version", "1");
    fp_attr(node, "nomad.service_discovery", client->o.no_services ? "false" : "true");
    if (!nm_empty(client->o.http_addr))
        fp_attr(node, "unique.advertise.address", client->o.http_addr);
    for (uint32_t i = 0; i < client->secret_providers.n; i++)
        if (!secret_store_is_undetected(client, client->secret_providers.k[i]))
            fp_attr(node, client->secret_providers.k[i], client->secret_providers.v[i]);
    catalogs_add_to_node(client, node);
}

void fp_volumes(struct client *client, struct nm_node *node)
{
    struct nm_arena *arena = nm_arena_of(node);

    node->host_volumes =
        (nm_dict){ 0, NM_GET_N(arena, 1, const char *), NM_GET_N(arena, 1, void *) };
    for (uint32_t i = 0; client->o.host_volumes && i < client->o.host_volumes->n; i++) {
        const struct nm_client_host_volume_config *config =
            NM_AT(nm_client_host_volume_config, *client->o.host_volumes, i);

        nm_dict_put(arena, &node->host_volumes, config->name,
                    NM_COPY(arena, nm_client_host_volume_config, config));
    }
    host_volumes_add_to_node(client, node);
    for (uint32_t i = 0; client->o.host_networks && i < client->o.host_networks->n; i++) {
        const struct nm_client_host_network_config *network_config =
            NM_AT(nm_client_host_network_config, *client->o.host_networks, i);

        nm_dict_put(arena, &node->host_networks, network_config->name,
                    NM_COPY(arena, nm_client_host_network_config, network_config));
    }
}

/* Adds the mode "bridge" if the driver creates the network of groups itself. */
static void fp_add_driver_network(struct nm_node *node, const struct driver_seen *seen)
{
    struct nm_arena *arena = nm_arena_of(node);
    struct nm_node_resources *resources = node->node_resources;
    struct nm_network_resource *net;

    if (seen->health != NOMAD_HEALTHY || !seen->plugin ||
        !(plugin_driver_flags(seen->plugin) & NOMAD_OWN_NETWORK))
        return;
    for (uint32_t i = 0; i < resources->networks.n; i++)
        if (nm_streq(NM_AT(nm_network_resource, resources->networks, i)->mode, "bridge"))
            return;
    net = NM_NEW(arena, nm_network_resource);
    net->mode = "bridge";
    nm_list_push(arena, &resources->networks, net);
}

void fp_drivers(struct client *client, struct nm_node *node)
{
    struct nm_arena *arena = nm_arena_of(node);

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->node.drivers, &iter);) {
        const struct driver_seen *seen = iter.val;
        struct nm_driver_info *info = NM_NEW(arena, nm_driver_info);
        char *key = nm_arena_printf(arena, "driver.%s", iter.key);

        info->attributes.k = info->attributes.v =
            NM_GET_N(arena, 1, const char *); /* encoded as an empty map, not as nil */
        info->detected = seen->health != NOMAD_UNDETECTED;
        info->healthy = seen->health == NOMAD_HEALTHY;
        info->health_description = nm_arena_str(arena, seen->description);
        info->update_time = nm_time_from_ns(seen->since_ns);
        for (uint32_t k = 0; k < seen->attrs.n; k++) {
            nm_map_set(arena, &info->attributes, seen->attrs.k[k], seen->attrs.v[k]);
            if (info->detected)
                fp_attr(node, seen->attrs.k[k], seen->attrs.v[k]);
        }
        if (info->detected) {
            nm_map_set(arena, &info->attributes, key, "true");
            fp_attr(node, key, "1");
        }
        nm_dict_put(arena, &node->drivers, iter.key, info);
        fp_add_driver_network(node, seen);
    }
}

struct nm_node *fingerprint_node(struct client *client)
{
    struct nm_node *node = NM_MAKE(nm_node);

#define P(name, fn, what)                                                                \
    if (fp_is_enabled(client, name))                                                     \
        fn(client, node);
#include "client/fingerprint/fingerprint.tbl.h"
#undef P
    return node;
}

/* `total` is 0 if the probe of the resource is disabled or has failed. */
static void reserved_warn_of_excess(const char *setting, const char *unit,
                                    int64_t reserved, int64_t total)
{
    if (total > 0 && reserved >= total)
        log_warn(CLIENT_LOG, "the node reserves all of a resource, so no allocation fits",
                 "setting", setting, "unit", unit, "reserved", LOG_INT(reserved), "total",
                 LOG_INT(total), NULL);
}

void fingerprint_warn_of_settings(const struct client *client, const struct nm_node *node)
{
    const struct nm_node_reserved_resources *reserved = node->reserved_resources;
    const struct nm_node_resources *total = node->node_resources;

    reserved_warn_of_excess("client.reserved.cpu", "MHz", reserved->cpu->cpu_shares,
                            total->cpu->cpu_shares);
    reserved_warn_of_excess("client.reserved.memory", "MiB", reserved->memory->memory_mb,
                            total->memory->memory_mb);
    reserved_warn_of_excess("client.reserved.disk", "MiB", reserved->disk->disk_mb,
                            total->disk->disk_mb);
    if (fp_is_enabled(client, "network"))
        fp_network_warn_of_interface(client);
}
