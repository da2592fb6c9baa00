/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the targets of a container's mounts by the rules that all engines share. */
#ifndef ENGINE_TARGETS_H
#define ENGINE_TARGETS_H

#include "common/engine/engine.h"

/* Adds the first `length` bytes of `text`, as a normalized path, to the keys of
 * `targets`. Fails if the path is relative, the root, or there already. The value is the
 * `type` of the mount, such as "tmpfs". */
int targets_add(struct nomad_task *task, json_t *targets, const char *type,
                const char *text, size_t length);
/* Returns -EINVAL after nomad_fail() if engine_check_dev_mount() will refuse the
 * container. `image` is the engine's description of the image. Pass NULL if the container
 * gets no VOLUME of it, or if a target is unknown, because a tmpfs replaces a VOLUME. */
int targets_check_dev(struct nomad_task *task, const json_t *targets, const json_t *image,
                      bool allows_node_paths);

/* `binds` maps the normalized target of each bind mount to a pair: its source, as the job
 * or the host has written it, and whether it has modes. These functions run in the thread
 * of the task. */

/* Returns the binds of the host, and those of the entries SOURCE:TARGET[:MODES]. The
 * caller frees the result. */
json_t *binds_new(const struct nomad_task *task, const nomad_strings *volumes);
void binds_add(json_t *binds, const char *source, const char *target, bool has_modes);
/* Writes the path, such as "/local/run", that the task's folder has for a normalized path
 * of the container. Returns false if another mount or the image provides the path. With
 * modes, some engines mount the source again, without its flags such as noexec. */
bool binds_find_task_file(const struct nomad_task *task, const json_t *binds,
                          json_t *targets, const char *path, char ret[PATH_MAX],
                          bool *ret_has_modes);
/* Returns true if the host has passed the variable NAME=value to the prefetch. */
bool task_has_variable(const struct nomad_task *task, const char *name,
                       const char *value);
/* Returns true if the host knows that no template, artifact or other task puts a file at
 * this path of the task's folder, such as "/local/run". */
bool task_lacks_file(const struct nomad_task *task, const char *path);

/* A probe tests the targets with substitutes, because it must not get the job's files.
 * `substitutes` maps each target to true for a folder, or to false for a file. These
 * functions run in the thread of the task, and the caller owns all arguments. */

/* Adds each bind mount, unless the type of its source is uncertain, or another of
 * `targets` hides its target. */
void substitutes_add_binds(const struct nomad_task *task, json_t *substitutes,
                           json_t *targets, json_t *binds);
/* Adds each tmpfs of `targets` that no other target hides. */
void substitutes_add_tmpfs(json_t *substitutes, json_t *targets);
/* Fails if the error of a probe with substitutes also applies to the task. An error
 * of another mount, such as the cover of a volume of the image, does not. */
int substitutes_check_error(struct nomad_task *task, const json_t *substitutes,
                            const char *message);

#endif
