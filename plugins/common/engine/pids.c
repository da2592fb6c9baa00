/* SPDX-License-Identifier: Apache-2.0 */
#include "common/engine/pids.h"

#include <stdio.h>

int64_t pids_get_limit(struct nomad_task *task, int64_t requested)
{
    int64_t limit = task->resources->pids_max;
    char text[160];

    if (limit <= 0 || (requested > 0 && requested <= limit))
        return requested;
    if (requested != 0) {
        snprintf(text, sizeof text,
                 "pids_limit is reduced to %lld. The operator can allow more processes "
                 "with the setting client.task_pids_limit",
                 (long long)limit);
        task->host->driver->event(task, text);
    }
    return limit;
}
