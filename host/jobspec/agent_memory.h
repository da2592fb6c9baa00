/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the memory of a client agent that an allocation can always use. */
#ifndef JOBSPEC_AGENT_MEMORY_H
#define JOBSPEC_AGENT_MEMORY_H

#include "jobspec/needs.h"

#define ASSURED_BYTES_MIN ((size_t)1 << 20)
#define ASSURED_BYTES_PER_MB ((size_t)64 << 10) /* of reserved memory */

static inline size_t jobspec_get_assured_bytes(const struct nm_task_group *group)
{
    size_t reserved_mb = (size_t)res_of_group(group, false).memory;

    return NM_MAX(reserved_mb * ASSURED_BYTES_PER_MB, ASSURED_BYTES_MIN);
}

#endif
