/* SPDX-License-Identifier: Apache-2.0 */
/* Manages the storage plugins of this node and their health.
 *
 * Each plugin is probed every PROBE_INTERVAL_NS, more often while it is new or unhealthy.
 * If a plugin's task has terminated, the node still reports the plugin, as unhealthy,
 * because its volumes cannot be used until the plugin runs again. */
#include "client/volumes/storage.h"
#include "client/node/node.h"
#include "client/volumes/volumes.h"

#include <unistd.h>

#include "base/text/strings.h"
#include "plugin/facts.h"

#define TASK_PROTOCOL "csi" /* the protocol of a task with the block csi_plugin */

/* Interval for probing the health of a storage plugin. The CSI protocol has no event for
 * it. */
#define PROBE_INTERVAL_NS (30 * NM_SECOND)
/* interval while a plugin that has just started is not healthy yet */
#define PROBE_START_INTERVAL_NS (500 * NM_MILLISECOND)
#define PROBE_OFTEN_NS NM_MINUTE
/* if it is still unhealthy after PROBE_OFTEN_NS, or healthy before: its deployment can
 * depend on the result */
#define PROBE_DOUBT_INTERVAL_NS (5 * NM_SECOND)

/* ---- health ------------------------------------------------------------------------ */
static void storage_probe(void *arg);

struct plugin *storage_plugin(const struct client_storage *storage,
                              struct nm_error *reterr)
{
    struct plugins *plugins = storage->client->plugins;
    bool is_task = nm_empty(storage->o.plugin);
    const char *name = is_task ? TASK_PROTOCOL : storage->o.plugin;
    struct plugin *plugin = NULL;

    if (plugins && is_task)
        plugin =
            plugins_find_for_block(plugins, NOMAD_STORAGE, FACT_STORAGE_PROTOCOL, name);
    else if (plugins)
        plugin = plugins_find(plugins, NOMAD_STORAGE, name);
    if (!plugin)
        nm_fail(reterr, -ENODEV, "the plugin 'storage-%s' is not installed on this node",
                name);
    return plugin;
}

static void storage_set_health(struct client_storage *storage, bool healthy,
                               const char *reason)
{
    bool changed = healthy != storage->healthy || !storage->probed;
    bool logged = changed || !nm_streq(storage->health, reason);

    if (logged) {
        free(storage->health);
        storage->health = nm_strdup(reason);
    }
    if (changed) {
        storage->since_ns = env_now(storage->client->env);
        log_info(CLIENT_LOG,
                 "the state of a storage plugin has "
                 "changed",
                 "plugin", storage->o.id, "health", healthy ? "healthy" : "unhealthy",
                 "reason", reason, NULL);
        if (storage->probed)
            node_event(storage->client, "CSI", healthy ? "healthy" : reason, "plugin",
                       storage->o.id);
    }
    storage->healthy = healthy;
    storage->probed = true;
    if (logged)
        node_schedule_register(storage->client);
    if (changed && storage->o.changed)
        storage->o.changed(storage, storage->o.arg);
    if (changed && healthy)
        client_volumes_retry(storage->client);
    client_note_change(storage->client);
}

static void storage_on_probed(const struct nm_error *error,
                              const struct volume_answer *answer, void *arg)
{
    struct client_storage *storage = arg;
    int64_t interval_ns;
    bool known = storage->description != NULL, healthy;

    storage->call = NULL;
    if (!error && answer->store) {
        struct nm_arena *arena = nm_arena_new();
        struct nomad_store *is = volume_store_copy(arena, answer->store);

        if (!known || !volume_store_same(is, storage->description))
            node_schedule_register(storage->client);
        nm_arena_free(storage->description_arena);
        storage->description_arena = arena;
        storage->description = is;
    }
    healthy = !error && answer->store && answer->store->healthy;
    if (env_mono(storage->client->env) < storage->probe_often_until_ns)
        interval_ns = healthy ? PROBE_DOUBT_INTERVAL_NS : PROBE_START_INTERVAL_NS;
    else
        interval_ns = healthy ? PROBE_INTERVAL_NS : PROBE_DOUBT_INTERVAL_NS;
    env_timer(storage->client->env, &storage->timer, interval_ns, storage_probe, storage);
    storage_set_health(storage, healthy,
                       error           ? error->what
                       : answer->store ? nm_s(answer->store->health)
                                       : "the plugin returned no reason");
}

/* Changes the owner of the socket, which belongs to root if the plugin runs as root, as
 * in containers. */
static void storage_chown_socket(struct client_storage *storage)
{
    const char *path = storage->o.socket;
    _cleanup_free_ char *me = nm_asprintf("%u:%u", geteuid(), getegid());

    if (geteuid() != 0 && !nm_empty(path))
        launcher_chown(storage->client->launcher, path, me, NULL, NULL);
}

static void storage_probe(void *arg)
{
    struct client_storage *storage = arg;
    struct nomad_volume volume = { .size = sizeof volume,
                                   .store = storage->o.address,
                                   .parts = storage->o.parts };
    struct nm_error error = { 0 };
    struct plugin *plugin = storage_plugin(storage, &error);

    if (!storage->healthy)
        storage_chown_socket(storage);
    if (plugin && !storage->call)
        storage->call = plugin_volume(plugin, VOLUME_describe, &volume, NULL, NULL,
                                      storage_on_probed, storage);
    else if (!plugin)
        storage_on_probed(&error, NULL, storage);
}

void storage_schedule_probe(struct client_storage *storage)
{
    if (storage->removed)
        return;
    storage->probe_often_until_ns = env_mono(storage->client->env) + PROBE_OFTEN_NS;
    env_timer(storage->client->env, &storage->timer, 0, storage_probe, storage);
}

const char *storage_base(const struct client *client, struct nm_arena *arena)
{
    return nm_arena_printf(arena, "%s/csi",
                           geteuid() == 0 ? client->o.state_dir : client->o.alloc_dir);
}

/* ---- available plugins ------------------------------------------------------------- */
static void storage_free(struct client_storage *storage)
{
    nm_list_del(&storage->item);
    env_timer_cancel(storage->client->env, &storage->timer);
    if (storage->call)
        volume_call_cancel(storage->call);
    nm_arena_free(storage->description_arena);
    nm_arena_free(storage->arena);
    free(storage->health);
    free(storage);
}

struct client_storage *storage_add(struct client *client,
                                   const struct storage_options *options)
{
    struct client_storage *storage = nm_alloc(sizeof *storage);
    struct nm_arena *arena = storage->arena = nm_arena_new();

    NM_LIST_EACH_SAFE (i, &client->storages) {
        struct client_storage *old = NM_CONTAINER(i, struct client_storage, item);

        if (old->removed && nm_streq(old->o.id, options->id) &&
            !(old->o.parts & ~options->parts))
            storage_free(old);
    }
    storage->client = client;
    storage->o = *options;
    storage->o.id = nm_arena_str(arena, options->id);
    storage->o.plugin = nm_arena_str(arena, options->plugin);
    storage->o.alloc_id = nm_arena_str(arena, options->alloc_id);
    storage->o.address = nm_arena_str(arena, options->address);
    storage->o.socket = nm_arena_str(arena, nm_s(options->socket));
    storage->o.root = nm_arena_str(arena, options->root);
    storage->o.inside = nm_arena_str(arena, options->inside);
    storage->health = nm_strdup("the plugin was not checked yet");
    storage->since_ns = env_now(client->env);
    nm_list_add(client->storages.next, &storage->item); /* at the head of the list */
    storage_schedule_probe(storage);
    return storage;
}

void storage_remove(struct client_storage *storage)
{
    storage->o.changed = NULL;
    storage->removed = true;
    env_timer_cancel(storage->client->env, &storage->timer);
    if (storage->call)
        volume_call_cancel(nm_take(&storage->call));
    if (storage->description && !storage->client->node.stopped)
        storage_set_health(storage, false, "the plugin's task has stopped");
    else
        storage_free(storage); /* it was never reported, or the node has stopped */
}

struct client_storage *storage_find(struct client *client, const char *id, uint64_t part)
{
    struct client_storage *found = NULL;

    NM_LIST_EACH (i, &client->storages) {
        struct client_storage *storage = NM_CONTAINER(i, struct client_storage, item);

        if (!nm_streq(storage->o.id, id) || !(storage->o.parts & part) ||
            storage->removed)
            continue;
        if (storage->healthy)
            return storage;
        found = found ? found : storage;
    }
    return found;
}

/* Adds plugins that manage volumes themselves, without a task. */
void storages_discover(struct client *client)
{
    struct plugin_info info;

    for (size_t i = 0; plugins_info(client->plugins, i, &info); i++) {
        struct plugin *plugin =
            info.kind == NOMAD_STORAGE && info.running
                ? plugins_find(client->plugins, NOMAD_STORAGE, info.name)
                : NULL;
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct storage_options options = { .id = info.name,
                                           .plugin = info.name,
                                           .alloc_id = "",
                                           .address = "",
                                           .parts = NOMAD_CONTROLLER | NOMAD_NODE };

        if (!plugin || plugin_storage_for_tasks(plugin) ||
            storage_find(client, info.name, options.parts))
            continue;
        options.root = options.inside = nm_arena_printf(
            arena, "%s/plugin/%s", storage_base(client, arena), info.name);
        storage_add(client, &options);
    }
}

void storages_done(struct client *client)
{
    NM_LIST_EACH_SAFE (i, &client->storages)
        storage_free(NM_CONTAINER(i, struct client_storage, item));
}

/* ---- description for the servers --------------------------------------------------- */
static struct nm_csi_info *storage_new_info(struct nm_arena *arena,
                                            const struct client_storage *storage)
{
    struct nm_csi_info *to = NM_NEW(arena, nm_csi_info);

    to->plugin_id = nm_arena_str(arena, storage->o.id);
    to->alloc_id = nm_arena_str(arena, storage->o.alloc_id);
    to->healthy = storage->healthy;
    to->health_description =
        nm_arena_str(arena, storage->healthy ? "healthy" : storage->health);
    to->update_time = nm_time_from_ns(storage->since_ns);
    if (!storage->description)
        return to;
    to->provider = nm_arena_str(arena, storage->description->provider);
    to->provider_version = nm_arena_str(arena, storage->description->version);
    /* Servers send requests for volumes only to plugins that require a controller. */
    to->requires_controller_plugin =
        (storage->description->can & NOMAD_NEEDS_CONTROLLER) ||
        (nm_empty(storage->o.address) && (storage->description->can & NOMAD_CAN_CREATE));
    to->requires_topologies = storage->description->can & NOMAD_NEEDS_TOPOLOGY;
    return to;
}

static struct nm_csi_controller_info *storage_new_controller_info(struct nm_arena *arena,
                                                                  uint64_t can)
{
    struct nm_csi_controller_info *to = NM_NEW(arena, nm_csi_controller_info);

    to->supports_create_delete = can & NOMAD_CAN_CREATE;
    to->supports_attach_detach = can & NOMAD_CAN_ATTACH;
    to->supports_list_volumes = can & NOMAD_CAN_LIST;
    to->supports_get_capacity = can & NOMAD_CAN_CAPACITY;
    to->supports_create_delete_snapshot = can & NOMAD_CAN_SNAPSHOT;
    to->supports_list_snapshots = can & NOMAD_CAN_LIST_SNAPSHOTS;
    to->supports_clone = can & NOMAD_CAN_CLONE;
    to->supports_read_only_attach = can & NOMAD_CAN_ATTACH_READONLY;
    to->supports_expand = can & NOMAD_CAN_EXPAND;
    to->supports_list_volumes_attached_nodes = can & NOMAD_CAN_LIST_NODES;
    to->supports_condition = can & NOMAD_CAN_CONDITION;
    to->supports_get = can & NOMAD_CAN_GET;
    return to;
}

static struct nm_csi_node_info *storage_new_node_info(struct nm_arena *arena,
                                                      const struct nomad_store *is)
{
    struct nm_csi_node_info *to = NM_NEW(arena, nm_csi_node_info);

    to->max_volumes = INT64_MAX; /* no limit, as other clients report it */
    if (!is)
        return to;
    to->id = nm_arena_str(arena, is->node);
    if (is->volumes_max > 0)
        to->max_volumes = is->volumes_max;
    if (is->topology.n) {
        to->accessible_topology = NM_NEW(arena, nm_csi_topology);
        for (uint32_t i = 0; i < is->topology.n; i++)
            nm_map_set(arena, &to->accessible_topology->segments,
                       nm_arena_str(arena, is->topology.k[i]),
                       nm_arena_str(arena, is->topology.v[i]));
    }
    to->requires_node_stage_volume = is->can & NOMAD_CAN_STAGE;
    to->supports_stats = is->can & NOMAD_CAN_NODE_STATS;
    to->supports_expand = is->can & NOMAD_CAN_GROW;
    to->supports_condition = is->can & NOMAD_CAN_NODE_CONDITION;
    return to;
}

/* Returns true if the node reports this plugin. If several plugins have the same ID, it
 * reports only the plugin in use. */
static bool storage_is_reported(struct client *client,
                                const struct client_storage *storage, uint64_t part)
{
    const struct client_storage *asked = storage_find(client, storage->o.id, part);

    return (storage->o.parts & part) && storage->probed &&
           (asked == storage || (!asked && storage->removed));
}

void fp_storages(struct client *client, struct nm_node *node)
{
    struct nm_arena *arena = nm_arena_of(node);

    NM_LIST_EACH (i, &client->storages) {
        const struct client_storage *storage =
            NM_CONTAINER(i, struct client_storage, item);

        if (storage_is_reported(client, storage, NOMAD_CONTROLLER)) {
            struct nm_csi_info *to = storage_new_info(arena, storage);

            to->controller_info = storage_new_controller_info(
                arena, storage->description ? storage->description->can : 0);
            nm_dict_put(arena, &node->csi_controller_plugins, to->plugin_id, to);
        }
        if (storage_is_reported(client, storage, NOMAD_NODE)) {
            struct nm_csi_info *to = storage_new_info(arena, storage);

            to->node_info = storage_new_node_info(arena, storage->description);
            nm_dict_put(arena, &node->csi_node_plugins, to->plugin_id, to);
        }
    }
}

/* ---- use of volumes ---------------------------------------------------------------- */
int64_t volume_parse_access(const char *mode)
{
    static const char *const names[] = {
        [NOMAD_SINGLE_WRITER] = "single-node-writer",
        [NOMAD_SINGLE_READER] = "single-node-reader-only",
        [NOMAD_MANY_READERS] = "multi-node-reader-only",
        [NOMAD_ONE_WRITER] = "multi-node-single-writer",
        [NOMAD_MANY_WRITERS] = "multi-node-multi-writer",
    };

    for (size_t i = 1; i < NM_COUNT(names); i++)
        if (nm_streq(names[i], mode))
            return (int64_t)i;
    return NOMAD_ACCESS_ANY;
}

/* The path contains a digest, because an external ID can be long and contain slashes. */
const char *volume_mount_subpath(struct nm_arena *arena, const struct volume_usage *usage)
{
    const char *names = nm_arena_printf(arena, "%s\n%s\n%s", nm_s(usage->namespace),
                                        nm_s(usage->volume_id), nm_s(usage->external_id));
    uint8_t digest[64];
    char hex[33];

    nm_digest(NM_SHA256, names, strlen(names), digest);
    nm_hex(digest, 16, hex);
    return nm_arena_printf(arena, "%s/%s-%d%s", hex, usage->read_only ? "ro" : "rw",
                           (int)volume_parse_access(usage->access_mode),
                           nm_streq(usage->attachment_mode, "block-device") ? "-device"
                                                                            : "");
}

struct nomad_volume_use *volume_new_use(struct nm_arena *arena, const char *attachment,
                                        const char *access,
                                        const struct nm_csi_mount_options *of,
                                        const struct nm_csi_mount_options *by)
{
    struct nomad_volume_use *use = NM_GET(arena, struct nomad_volume_use);

    *use = (struct nomad_volume_use){ .size = sizeof *use,
                                      .access = volume_parse_access(access),
                                      .block = nm_streq(attachment, "block-device"),
                                      .fs_type = "" };
    /* The options of the volume are last, so that they override those of the job. */
    for (int i = 0; i < 2; i++) {
        const struct nm_csi_mount_options *options = i ? of : by;

        if (options && !nm_empty(options->fs_type))
            use->fs_type = options->fs_type;
        for (uint32_t k = 0; options && k < options->mount_flags.n; k++)
            if (options == of || !of ||
                !nm_strings_has(&of->mount_flags, options->mount_flags.v[k]))
                nm_strings_push(arena, &use->mount_flags, options->mount_flags.v[k]);
    }
    if (of && by && nm_strings_has(&by->mount_flags, "ro") &&
        nm_strings_has(&of->mount_flags, "rw"))
        nm_strings_push(arena, &use->mount_flags, "ro");
    return use;
}
