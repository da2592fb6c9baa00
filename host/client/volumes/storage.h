/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions for the storage (CSI) plugins of this node, and for the volumes
 * of its allocations:
 *
 *   storage.c ........ finds the plugins (tasks with a csi_plugin block, and plugins that
 *                      manage volumes themselves), and describes them for the servers
 *   hook_storage.c ... prepares a task that is a plugin: folders, socket, health
 *   alloc_volumes.c .. claims, mounts and releases the volumes of a group
 *   serve_storage.c .. answers requests of the servers (ClientCSI.*)
 *
 * The folder <state_dir>/csi has plugins/<alloc>/csi.sock, and <type>/<plugin>/ with the
 * mounts. If the agent does not run as root, this folder is in alloc_dir, where the
 * launcher may change the owner of the socket and mount volumes into tasks. */
#ifndef CLIENT_STORAGE_H
#define CLIENT_STORAGE_H

#include "client/state/state.h"

struct storage_options {
    const char *id;       /* the plugin_id of its volumes */
    const char *plugin;   /* name of the plugin of kind storage; "" for a task */
    const char *alloc_id; /* the task's allocation; "": `plugin` manages volumes itself */
    const char *address;  /* path of the plugin's socket, or "" */
    const char *socket;   /* of a task: that path, relative to the data directory */
    /* folder for mounts: on this node, and as the plugin sees it */
    const char *root, *inside;
    uint64_t parts; /* NOMAD_CONTROLLER, NOMAD_NODE */
    /* Called after the first probe, and when the health has changed; may be NULL. */
    void (*changed)(struct client_storage *storage, void *arg);
    void *arg;
};

struct client_storage {
    struct nm_list item; /* in client->storages, newest first */
    struct client *client;
    struct storage_options o; /* owns its strings */
    struct nm_arena *arena;   /* owns the strings of o */
    struct nm_arena *description_arena;
    struct nomad_store *description; /* the last description by the plugin, or NULL */
    bool healthy, probed, removed;
    char *health;                 /* why it is unhealthy, or "" */
    int64_t since_ns;             /* wall clock, when `healthy` changed */
    int64_t probe_often_until_ns; /* monotonic; it is probed often until then */
    struct volume_call *call;
    struct nm_timer timer;
};
const char *storage_base(const struct client *client, struct nm_arena *arena);
struct client_storage *storage_add(struct client *client,
                                   const struct storage_options *options);
/* Probes the plugin now, and often for a while, because its state may have changed. */
void storage_schedule_probe(struct client_storage *storage);
/* Reports the plugin as unhealthy until another plugin replaces it. `changed` is not
 * called. */
void storage_remove(struct client_storage *storage);
/* Returns the plugin with this ID that implements `part` (NOMAD_CONTROLLER or
 * NOMAD_NODE), preferably a healthy one, or NULL. */
struct client_storage *storage_find(struct client *client, const char *id, uint64_t part);
/* Returns the plugin process, or NULL and the error. */
struct plugin *storage_plugin(const struct client_storage *storage,
                              struct nm_error *reterr);

/* Converts a mode such as "single-node-writer" to the number in nomad/storage.h. */
int64_t volume_parse_access(const char *mode);
/* All that the users of one staged mount have in common. Volumes with the same external
 * ID get separate mounts, because their flags, context and secrets can select different
 * parts of the storage. */
struct volume_usage {
    const char *namespace, *volume_id, *external_id;
    const char *attachment_mode, *access_mode;
    bool read_only;
};
/* Returns the path of a new mount relative to the plugin's root, in `arena`. */
const char *volume_mount_subpath(struct nm_arena *arena,
                                 const struct volume_usage *usage);
/* Returns this path for the mount of an allocation, which an earlier version of the agent
 * can have chosen. `alloc` is NULL if the client no longer has the allocation. */
const char *alloc_volume_find_subpath(const struct alloc_runner *alloc,
                                      const struct volume_usage *usage,
                                      struct nm_arena *arena);
/* Fails if the allocation (NULL: none) has a mount of the volume that this plugin cannot
 * see. */
int alloc_volumes_check_root(const struct alloc_runner *alloc, const char *volume_id,
                             const struct client_storage *storage,
                             struct nm_error *reterr);
/* Merges the mount options of the volume with the options of the request that uses it.
 * Those of the volume have precedence. Both may be NULL. */
struct nomad_volume_use *volume_new_use(struct nm_arena *arena, const char *attachment,
                                        const char *access,
                                        const struct nm_csi_mount_options *of,
                                        const struct nm_csi_mount_options *by);

#endif
