/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the targets of a container's mounts by the rules that all engines share. */
#ifndef ENGINE_TARGETS_H
#define ENGINE_TARGETS_H

#include "common/engine/engine.h"

/* Adds the first `length` bytes of `text`, as a normalized path, to the keys of
 * `targets`. Fails if the path is relative, the root, or there already. */
int targets_add(struct nomad_task *task, json_t *targets, const char *text,
                size_t length);

#endif
