/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the client's limit for processes and threads to containers. */
#ifndef ENGINE_PIDS_H
#define ENGINE_PIDS_H

#include "nomad/driver.h"

/* Returns the limit of a container whose job has `requested` as its pids_limit; 0 or
 * less: none. Adds a task event if the job requests more than the client allows. */
int64_t pids_get_limit(struct nomad_task *task, int64_t requested);

#endif
