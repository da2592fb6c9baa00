/* SPDX-License-Identifier: Apache-2.0 */
/* Reaches containers without their engine. */
#ifndef NM_LAUNCHER_CONTAINERS_H
#define NM_LAUNCHER_CONTAINERS_H

#include "base/base.h"

#define CONTAINER_ID_LENGTH 64

/* Opens the folder with the container's config.json, or returns a negative number. */
int container_open_bundle(const char *id);
/* Kills the container of a task. Returns 0 only if it has no processes afterwards. */
int container_kill(const char *id, struct nm_error *reterr);

#endif
