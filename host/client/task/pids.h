/* SPDX-License-Identifier: Apache-2.0 */
/* Divides the processes and threads of a hardened node among its tasks.
 *
 * A task gets a share in proportion to its memory, and at least a minimum that decreases
 * with the number of tasks. The Nth oldest task has counted at least N tasks at its
 * start, so the sum is bounded without saved state. The sum stays below a third of
 * KERNEL_PIDS_MAX, because a process also holds the IDs of its group and its session. */
#ifndef CLIENT_TASK_PIDS_H
#define CLIENT_TASK_PIDS_H

#include "base/base.h"

/* The largest kernel.pid_max. nomad.service sets it, and the same kernel.threads-max. */
#define KERNEL_PIDS_MAX INT64_C(4194304)

/* Returns the limit of a task that starts. `task_count` includes this task. */
static inline int64_t pids_get_default_limit(int64_t kernel_limit, int64_t node_mb,
                                             int64_t task_mb, int64_t task_count)
{
    static const struct {
        int64_t task_count, limit;
    } minimums[] = { { 64, 4096 }, { 512, 512 }, { 4096, 64 } };
    bool bounds_sum = kernel_limit >= KERNEL_PIDS_MAX;
    int64_t shared = bounds_sum ? KERNEL_PIDS_MAX / 8 : kernel_limit / 2;
    int64_t share = shared * NM_MIN(task_mb, node_mb) / NM_MAX(node_mb, 1);

    /* Parts of a lower limit, such as 32,768, would be too small for ordinary tasks. */
    for (size_t i = 0; i < NM_COUNT(minimums); i++)
        if (!bounds_sum || task_count <= minimums[i].task_count)
            return NM_MAX(share, minimums[i].limit);
    return NM_MAX(share, 1);
}

#endif
