/* SPDX-License-Identifier: Apache-2.0 */
/* Provides host volumes, and mounts the volumes of storage plugins for allocations. */
#ifndef CLIENT_VOLUMES_H
#define CLIENT_VOLUMES_H

#include "client/state/state.h"

/* Runs a program with the operation "create" or "delete". The callback receives the path
 * and the size of the volume; `error` is NULL on success. */
typedef void volume_made(const struct nm_error *error, const char *path, int64_t bytes,
                         void *arg);
void volume_plugin_run(struct client *client, const char *operation,
                       const struct nm_client_host_volume_request *rq, volume_made *cb,
                       void *arg);

/* ---- alloc_volumes.c --------------------------------------------------------------- */
/* Claims and mounts the volumes of storage plugins. `done` is called once, at the latest
 * by alloc_volumes_cancel(). */
void alloc_volumes_mount(struct alloc_runner *alloc,
                         void (*done)(struct alloc_runner *alloc));
void alloc_volumes_cancel(struct alloc_runner *alloc);
/* Unmounts the volumes and releases their claims after the tasks have ended. Retries
 * until this succeeds. */
void alloc_volumes_release(struct alloc_runner *alloc);
/* Returns true if a volume is still mounted or claimed. */
bool alloc_has_volumes(const struct alloc_runner *alloc);
/* Appends the claims that servers have granted, and that are not released yet, as
 * nm_csi_volume_claim_request. */
void alloc_volumes_list_claims(const struct alloc_runner *alloc, struct nm_arena *arena,
                               nm_list *claims);
/* Retries volumes that wait for a storage plugin, after one has become healthy. */
void client_volumes_retry(struct client *client);
/* Returns true if ending allocations still need its storage plugin to unmount. */
bool alloc_is_needed_to_unmount(const struct alloc_runner *alloc);
/* Fails if the group has a CSI volume, but no task whose driver supports mounts. */
int alloc_volumes_check_drivers(const struct alloc_runner *alloc,
                                struct nm_error *reterr);
/* Returns 1 if all volumes are mounted, 0 if they are being mounted (the caller retries),
 * or an error. */
int alloc_volumes_check_ready(struct alloc_runner *alloc, struct nm_error *reterr);
/* Returns the path where the volume is mounted on this node, or NULL. */
const char *alloc_volume_path(const struct alloc_runner *alloc, const char *name);
void alloc_volumes_save(const struct alloc_runner *alloc, struct nm_saved_alloc *saved);
void alloc_volumes_load(struct alloc_runner *alloc, const struct nm_saved_alloc *saved);
void alloc_volumes_free(struct alloc_runner *alloc);

/* ---- host_volume_plugins.c --------------------------------------------------------- */
/* Runs each program of host_volume_plugin_dir to get its version. */
void volume_plugins_probe(struct client *client);

/* ---- host_volumes.c ---------------------------------------------------------------- */
/* Returns a volume of the configuration, or one that was created at run time. */
const struct nm_client_host_volume_config *host_volumes_find(struct client *client,
                                                             const char *name);
void host_volumes_add_to_node(struct client *client, struct nm_node *node);
void host_volumes_done(struct client *client);
void serve_host_volume_create(struct rpc_call *call, void *arg);
void serve_host_volume_register(struct rpc_call *call, void *arg);
void serve_host_volume_delete(struct rpc_call *call, void *arg);

/* ---- storage.c --------------------------------------------------------------------- */
/* Looks for storage plugins; storages_done() frees all of them. */
void storages_discover(struct client *client);
void storages_done(struct client *client);

#endif
