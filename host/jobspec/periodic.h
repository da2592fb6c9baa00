/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the launch times of periodic jobs, for servers and commands. */
#ifndef JOBSPEC_PERIODIC_H
#define JOBSPEC_PERIODIC_H

#include "model/model.h"

/* Returns the next launch after `after_ns` (Unix ns), or a zero time if there is none. */
struct nm_time jobspec_periodic_next(const struct nm_job *job, int64_t after_ns);

#endif
