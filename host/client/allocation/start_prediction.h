/* SPDX-License-Identifier: Apache-2.0 */
/* Predicts what a task will have at its start, before its hooks have run: variables,
 * mounts and files. A value that a hook or another task can still change is unknown, and
 * must not reject an update. All functions run on the loop, and allocate their results in
 * `arena`. */
#ifndef CLIENT_START_PREDICTION_H
#define CLIENT_START_PREDICTION_H

#include "client/task/task.h"

#define UNKNOWN_VALUE "${unknown}" /* see unknown_options in docs/SDK.md */

/* Returns true if a task that runs earlier can provide the files of this task. With
 * prefetch = true, the job states that its files exist in advance. */
bool task_follows_another(const struct task_runner *task);
/* Returns true if another task of the group is a prestart task, even a sidecar. */
bool task_has_prestart_neighbor(const struct task_runner *task);
/* Returns true if no hook of the task can change this part of its configuration, which
 * can be NULL. */
bool value_is_known(const struct task_runner *task, const struct task_env *env,
                    struct nm_arena *arena, const struct nm_value *value);
/* Calls value_is_known() with the present environment of the task. */
bool task_value_is_known(struct task_runner *task, const struct nm_value *value);
/* Returns the value that a text will have at the start of the task, or UNKNOWN_VALUE. */
const char *task_predict_text(const struct task_runner *task, const struct task_env *env,
                              const char *text, struct nm_arena *arena);
/* Returns the user that the task will have, or UNKNOWN_VALUE. */
const char *task_predict_user(struct task_runner *task, struct nm_arena *arena);
/* Returns true if the task runs from an image, and on this node. */
bool task_is_local_container(const struct task_runner *task);
/* Returns `env` with only SMALL_ENV_BYTES of the variables that a hook or an unknown
 * option can shorten or remove. Their length must not reject the update. For a container,
 * appends an unknown PATH if the start can have a value that the result lacks. */
const char *const *task_predict_env(struct task_runner *task, const char *const *env,
                                    struct nm_arena *arena);
/* Returns the mounts of volumes and templates. Only containers get their sources. The
 * target UNKNOWN_VALUE also represents mounts that hooks or unknown options can add. */
nm_list task_predict_mounts(struct task_runner *task, struct nm_arena *arena);
/* Returns the paths that the job chooses for the files of a task's identities. */
nomad_strings task_list_identity_paths(const struct nm_task *spec,
                                       struct nm_arena *arena);
/* Returns true if the start will place exactly the downloads that are staged now. */
bool task_has_final_downloads(struct task_runner *task, const struct task_env *env,
                              struct nm_arena *arena);
/* Returns true if templates cannot use a source that an earlier allocation has left. */
bool task_distrusts_disk(const struct task_runner *task);
/* Returns the paths in the task's folder at or below which a file can appear before
 * the start, or before the templates are rendered. Returns NULL if they are unknown. */
const nomad_strings *task_list_provided_paths(struct task_runner *task,
                                              bool with_templates,
                                              struct nm_arena *arena);
/* Describes the task's files to the driver of a container, which knows the image's
 * entrypoint. */
const char *const *task_add_file_env(struct task_runner *task, const char *const *env,
                                     struct nm_arena *arena);
/* Passes the scripts that templates write to the search of the program. Each destination
 * must be known, because a later template can replace a script. */
void task_predict_scripts(struct task_runner *task, struct driver_task *handle,
                          struct nm_arena *arena);
/* Returns true if a hook can define the variable before the task starts. */
bool task_can_get_variable(struct task_runner *task, const char *name);
/* Returns true if a provider program supplies a secret. Such a program can return a value
 * only once, or create a credential that the client cannot revoke. */
bool task_has_secret_program(const struct task_runner *task);
/* Returns true if a secret that cannot be read now would also make the start fail. */
bool task_secrets_are_known(struct task_runner *task);
/* Returns true if the task already has each key of a secret that its start would have. */
bool task_has_final_secrets(struct task_runner *task);
/* Returns true if the image or an artifact can use a secret, an identity or a token. */
bool task_downloads_need_credentials(struct task_runner *task);
/* Returns true if a download names a key that the secrets of the task do not have. */
bool task_downloads_lack_secret(struct task_runner *task);
/* Returns true if the configuration uses a variable that no hook can define. */
bool task_uses_undefined_variable(struct task_runner *task, struct nm_arena *arena);
/* Returns true if the artifacts lack no variable that can appear before the start. One
 * undefined variable is not enough, because a server can ignore that part of a URL. */
bool task_artifacts_are_known(struct task_runner *task);
/* Returns true if a hook can define the variable before templates read it. They do not
 * see the variables that templates set. */
bool task_template_can_get_variable(struct task_runner *task, const char *name);

#endif
