/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the checks that decide whether a task can mount a host volume. */
#ifndef CLIENT_VOLUMES_HOST_VOLUMES_H
#define CLIENT_VOLUMES_HOST_VOLUMES_H

#include "client/state/state.h"

/* Returns true while the storage of a result of host_volumes_find() is being deleted. */
bool host_volume_is_being_deleted(const struct client *client,
                                  const struct nm_client_host_volume_config *config);
/* Returns whether tasks of the namespace can mount a result of host_volumes_find(). The
 * scheduler checks this, too, but the name can have another owner when a task starts.
 * Volumes of the agent's configuration have no namespace. */
bool host_volume_allows_namespace(const struct client *client,
                                  const struct nm_client_host_volume_config *config,
                                  const char *namespace);

/* Returns the name of the host volume that the allocation requests. Replaces no
 * variables, because the servers have checked the rights for this text. */
const char *host_volume_source_name(const struct nm_alloc *alloc,
                                    const struct nm_volume_request *request,
                                    struct nm_arena *arena);

/* ---- guarded_paths.c --------------------------------------------------------------- */
/* Finds out whether a lookup of `path` ends within a few seconds, without blocking the
 * loop. */
typedef void path_probe_cb(bool has_answered, void *arg);
void path_probe_start(struct client *client, const char *path, path_probe_cb *done,
                      void *arg);
/* Adds a path that no task may redirect, if the client is hardened. `key` is the ID of a
 * dynamic volume, the name of a configured volume, or else the path. Does not look for
 * links below the folders in `remote`, which can be NULL. */
void guarded_paths_add(struct client *client, const char *key, const char *path,
                       bool is_writable_volume, const nomad_strings *remote);
/* Records whether tasks can write to the volume. Ignores an unknown `key`. */
void guarded_paths_set_writable(struct client *client, const char *key, bool is_writable);
void guarded_paths_remove(struct client *client, const char *key);
void guarded_paths_done(struct client *client);
/* Returns a guarded path that leads through the volume, or NULL. */
const char *guarded_paths_find_inside(const struct client *client,
                                      const struct nm_client_host_volume_config *config);
/* Fails if a guarded path leads through a folder that this driver mounts writable. */
int guarded_paths_check_driver(const struct client *client, const char *driver,
                               struct nm_error *reterr);
/* Returns the entry of chroot_env that shows the volume to all isolated tasks, or NULL.
 */
const char *guarded_paths_find_chroot(const struct client *client,
                                      const struct nm_client_host_volume_config *config);
/* Returns true if `path` is the folder, or leads through it. Enters no network file
 * system to follow a link. */
bool path_leads_through(const char *path, const char *folder);
/* Returns the path of a writable host volume through which `path` leads, or NULL. */
const char *guarded_paths_find_outer_volume(const struct client *client,
                                            const char *path);

#endif
