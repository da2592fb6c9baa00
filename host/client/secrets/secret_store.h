/* SPDX-License-Identifier: Apache-2.0 */
/* Reads secrets for tasks from plugins of kind secrets: Vault, Azure Key Vault, files.
 *
 * A path begins with the name of the plugin, as in "azure_keyvault:db-password". Without
 * a name, it is a path in the task's default store (jobspec/providers/providers.h). */
#ifndef CLIENT_SECRET_STORE_H
#define CLIENT_SECRET_STORE_H

#include "client/state/share.h"
#include "client/state/state.h"

/* Returns the plugin that serves the block `vault` of tasks, or NULL. */
struct plugin *store_find_for_block(struct plugins *plugins);

/* Calls ticket->on_granted() when the task can read from the store or log in to it, maybe
 * before this function returns. A namespace has a share for each store, so that a store
 * that does not answer delays no other. `plugin` is NULL for provider programs. The
 * caller ends the turn with share_release(). Runs on the event loop. */
void store_take_turn(struct task_runner *task, const struct plugin *plugin,
                     struct share_ticket *ticket);
/* Cancels a turn and its call, which can be NULL. The plugin continues the call, so the
 * call counts toward the share until the plugin answers. Runs on the event loop. */
void store_cancel_turn(struct secret_call *call, struct share_ticket *ticket);

/* Fails if a task without a vault block has no store for the path. */
int store_check_path(const struct task_runner *task, const char *path,
                     struct nm_error *reterr);

/* Sets the identity with which a task calls the plugin. For Vault this is always the
 * task's own token. The strings are valid until the task changes. */
int store_session(const struct task_runner *task, const struct plugin *plugin,
                  struct secret_session *ret, struct nm_error *reterr);

/* Watches one value and reads it again as its lease requires. The key contains the verb
 * ('r' read, 'w' write, 'l' list), the path, and parameters ("k=v"), separated by
 * newlines. */
struct store_watch;
/* Receives a new value. The callback takes ownership of the arena `take`. `value` is NULL
 * if the secret does not exist. `error` is the error of a request that will be retried.
 */
typedef void store_cb(const struct nm_error *error, struct nm_arena *take,
                      struct nm_value *value, void *arg);
struct store_watch *store_watch(struct task_runner *task, const char *key, store_cb *cb,
                                void *arg);
/* Returns the name of the store if default_secret_provider has chosen it for this key,
 * and else NULL. */
const char *store_find_replacement(const struct task_runner *task, const char *key);
/* Stops and frees the watch. If `revoke` is false, the lease stays valid for the next run
 * of the agent. */
void store_watch_free(struct store_watch *watch, bool revoke);
/* Revokes the saved leases of a key, or of all keys. The keys must have no watch. */
void store_revoke_saved(struct task_runner *task, const char *key);
void store_revoke_all_saved(struct task_runner *task);
/* Deletes the saved leases of a store, because they end with the task's last token. */
void store_forget_leases(struct task_runner *task, const struct plugin *plugin);
/* Requests the value again, because the task has new credentials. */
void store_watch_restart(struct store_watch *watch);

/* ---- saved secrets (secret_store_saved.c) ------------------------------------------ */
/* Reads the files of a restored allocation. Its tasks have no saved values meanwhile. */
void store_memory_load(struct alloc_runner *alloc,
                       void (*done)(struct alloc_runner *alloc));
/* Saves a copy of the map `value`; NULL deletes the key. */
void store_memory_set(struct task_runner *task, const char *key,
                      const struct nm_value *value);
/* Returns the saved map, or NULL. It is valid until the next store_memory_set. */
const struct nm_value *store_memory_find(struct task_runner *task, const char *key);
/* Returns copies of the saved keys. */
nomad_strings store_memory_list(struct task_runner *task, struct nm_arena *arena);
/* Saves task->secrets. If they are too large, deletes the saved ones instead. */
void store_memory_save_blocks(struct task_runner *task);
/* Sets task->secrets and its arena, which must be NULL, if the values were saved. */
void store_memory_restore_blocks(struct task_runner *task);
/* Returns true if the end of the task must revoke its saved tokens. No hook has loaded
 * them if the task did not run when the agent started. */
bool store_memory_needs_cleanup(const struct task_runner *task);
void store_memory_free(struct task_runner *task);

/* Returns the path of a key without its parameters, which can contain secrets. The caller
 * frees the result. */
char *store_format_path(const char *key);

#endif
