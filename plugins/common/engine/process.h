/* SPDX-License-Identifier: Apache-2.0 */
/* Decides what the probes of both engines can find out about a container's process. The
 * keys of `targets` are the targets of the container's mounts (targets.h). */
#ifndef ENGINE_PROCESS_H
#define ENGINE_PROCESS_H

#include "common/engine/engine.h"

struct process_program {
    const char *name; /* as in the request */
    /* The absolute paths at which the runtime searches the program, or NULL if probes
     * cannot find out whether it is missing. The caller frees the array. */
    json_t *paths;
    int fault; /* why process_drop_unusable_paths() has removed a path, or 0 */
};

/* Returns true if a container or a volume can have this name. Runs in any thread. */
bool engine_name_is_valid(const char *name);
/* Fails if the name of the task cannot begin the name of a container. */
int container_check_name(struct nomad_task *task);
/* Returns true if the engine must search the image for a user or group, or can reject
 * its number. */
bool account_needs_probe(const char *account);
/* Returns true if a mount can define users and groups. */
bool targets_cover_accounts(const json_t *targets);
/* Fails if neither the request nor the image has a command. `entrypoint`, `command` and
 * `work_dir` are those of the request. */
int process_find_program(struct nomad_task *task, const json_t *image,
                         const json_t *entrypoint, const json_t *command,
                         const char *work_dir, struct process_program *ret);
/* Removes each path of the program that leads to the task's folder, also through `binds`,
 * and that the host has named in NOMAD_NOEXEC_FILE or NOMAD_INVALID_SCRIPT, or omitted
 * from NOMAD_PROVIDED_PATHS. `has_init` is the task's option `init`. */
void process_drop_unusable_paths(const struct nomad_task *task,
                                 struct process_program *program, json_t *targets,
                                 const json_t *binds, bool has_init);
/* Returns true if the error of a probe that ran "PROGRAM/." reports a missing file or a
 * folder. */
bool probe_found_no_file(const char *message);
/* Reports that none of the paths of the program can be executed. */
int process_fail_program(struct nomad_task *task, const struct process_program *program);
/* Fails if the error of a probe reports a missing user or group. */
int process_check_accounts(struct nomad_task *task, const char *message);

#endif
