/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the hooks that belong to no other folder, and the table of all hooks. */
#ifndef CLIENT_HOOKS_H
#define CLIENT_HOOKS_H

#include "client/task/task_run.h"

extern const struct task_hooks all_task_hooks; /* hook_table.c */

/* Returns true if an artifact must be downloaded before the next start. */
bool hook_artifacts_are_due(const struct task_runner *task);
void hook_artifacts_cancel(struct task_runner *task);
void hook_artifacts_running(struct task_runner *task); /* artifact_watch.c */
void hook_artifacts_stop(struct task_runner *task);
/* Frees the state of the hook, and leaves the staged downloads on the disk. */
void hook_artifacts_release(struct task_runner *task);
void hook_cleanup_cancel(struct task_runner *task);
void hook_devices_cancel(struct task_runner *task);
/* Returns the next group of the task's devices from *index on, or NULL. Skips the groups
 * that another task uses, because a reservation can reset their devices. */
const struct nm_allocated_device_resource *
hook_devices_next_unused(const struct task_runner *task, uint32_t *index);
/* Returns the variables that other tasks have received for devices of this task. If such
 * a task has further groups, only the variables that name a common device count. */
nomad_map hook_devices_get_used_env(const struct task_runner *task,
                                    struct nm_arena *arena);
void hook_secrets_cancel(struct task_runner *task);
void hook_secrets_recovered(struct task_runner *task);
void hook_secrets_running(struct task_runner *task);
void hook_secrets_stop(struct task_runner *task);
void hook_vault_cancel(struct task_runner *task);
void hook_vault_recovered(struct task_runner *task);
void hook_vault_stop(struct task_runner *task);
void hook_api_recovered(struct task_runner *task);
void hook_api_stop(struct task_runner *task);
/* Adds the environment variables of a task that is a storage plugin. */
void hook_storage_env(const struct task_runner *task, struct nm_arena *arena,
                      nomad_map *ret);
/* Appends the mounts of a task that is a storage plugin. */
void hook_storage_add_mounts(const struct task_runner *task, struct nm_arena *arena,
                             nm_list *mounts);
void hook_storage_running(struct task_runner *task);
void hook_storage_prekill(struct task_runner *task);
void hook_storage_stop(struct task_runner *task);
void hook_mesh_cancel(struct task_runner *task);
void hook_mesh_recovered(struct task_runner *task);
void hook_mesh_running(struct task_runner *task);
/* Returns true while the first request of this agent to a sidecar proxy is open. */
bool task_proxy_awaits_answer(const struct task_runner *task);
void hook_mesh_stop(struct task_runner *task);
/* Adds the environment variables of a task in a service mesh. */
void hook_mesh_env(const struct task_runner *task, struct nm_arena *arena,
                   nomad_map *ret);
void hook_volumes_cancel(struct task_runner *task);
/* Returns a mount of the task without its target, or NULL. A CSI volume has no source
 * yet. -EACCES means that the task must not use the volume in this way. */
struct nomad_mount *hook_volumes_predict_mount(struct task_runner *task, uint32_t index,
                                               struct nm_arena *arena,
                                               struct nm_error *reterr);

/* Checks whether the task can have this user. If the user needs no check, returns NULL
 * and does not call `done`. The result is valid until that call or its cancellation. */
struct user_check *hook_user_check(struct task_runner *task, const char *user,
                                   void (*done)(const struct nm_error *error, void *arg),
                                   void *arg);
void hook_user_cancel_check(struct user_check *check);

/* Each function fails if its hook is certain to reject the task. It changes nothing. */
int hook_validate_check(const struct task_runner *task, struct nm_error *reterr);
int hook_storage_check(const struct task_runner *task, struct nm_error *reterr);
int hook_volumes_check(const struct task_runner *task, struct nm_error *reterr);

/* ---- hook_identity.c --------------------------------------------------------------- */
/* Writes renewed identity tokens for the task. If `quiet` is true, the task is neither
 * signaled nor restarted. */
void task_identity_renewed(struct task_runner *task, bool quiet);

/* ---- hook_mesh.c ------------------------------------------------------------------- */
/* Returns true while the other tasks of the group must wait, because this one is a proxy
 * of the service mesh that does not accept connections yet. */
bool task_proxy_is_starting(const struct task_runner *task);

/* ---- hook_secrets.c ---------------------------------------------------------------- */
/* Receives the result of a request for a task whose allocation is not set up yet. */
typedef void hook_prefetch_cb(const struct nm_error *error, void *arg);
/* Reads the secret blocks of such a task into its variables. The start reads them again.
 * hook_secrets_stop() cancels the read without the callback. */
void hook_secrets_prefetch(struct task_runner *task, hook_prefetch_cb *cb, void *arg);
/* Runs each program of the plugin folder to get its version. */
void secret_providers_probe(struct client *client);

/* ---- hook_storage.c ---------------------------------------------------------------- */
/* Returns true if a storage plugin of the last run has not been probed yet. */
bool storages_are_pending(const struct client *client);
bool alloc_awaits_storage_probe(const struct alloc_runner *alloc);
/* Returns true while a storage plugin of the allocation has not answered a probe. */
bool alloc_has_open_storage_probe(const struct alloc_runner *alloc);
/* Returns why a running storage plugin of the allocation does not work, or NULL. During
 * its health_timeout, the text is NM_SERVICE_FAULT_PENDING. The caller frees the text. */
char *alloc_find_storage_fault(const struct alloc_runner *alloc);

/* ---- hook_vault.c ------------------------------------------------------------------ */
/* Requests a token that is not saved or renewed, for a task whose allocation is not set
 * up yet. Call hook_vault_stop() in each case: it revokes the token, or cancels the login
 * without the callback. */
void hook_vault_prefetch(struct task_runner *task, hook_prefetch_cb *cb, void *arg);
/* Returns the Vault token of the task, or NULL. */
const char *task_vault_token(const struct task_runner *task);

#endif
