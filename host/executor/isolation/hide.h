/* SPDX-License-Identifier: Apache-2.0 */
/* Hides the agent's private files and folders in the mounts that a task gets. */
#ifndef NM_EXECUTOR_HIDE_H
#define NM_EXECUTOR_HIDE_H

#include "executor/spec.h"

/* Returns the private paths of a specification as `paths` for the other functions. A path
 * that ends with "/" is hidden only if it exists now. The memory is never freed. */
nomad_strings hide_resolve_paths(const struct exec_spec *spec);
/* Returns true if the real path of `path` is one of `paths`. */
bool hide_is_needed(const nomad_strings *paths, const char *path);
/* Hides those of `paths` that are below the host folder `source`, in its attached mount
 * `tree`. With `rebuild`, a file stays hidden when the operator replaces it, but the task
 * sees no new files beside it, and its own changes there are temporary. Returns 0 or
 * -errno. */
int hide_below(const nomad_strings *paths, const char *source, int tree, bool rebuild);

#endif
