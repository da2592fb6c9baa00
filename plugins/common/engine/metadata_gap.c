/* SPDX-License-Identifier: Apache-2.0 */
/* Reports that a driver cannot deny metadata services to a task. Drivers without a
 * container engine link this file, too. */
#include "common/engine/metadata.h"

int metadata_report_gap(struct nomad_task *task, const char *reason)
{
    char text[400];

    if (!task->network || !task->network->deny_metadata)
        return 0;
    snprintf(text, sizeof text,
             "the node cannot deny metadata services to this task: %s. The operator can "
             "allow them with the client's option \"metadata.namespaces\"",
             reason);
    if (task->network->has_metadata)
        return nomad_fail(task, -EPERM, "%s", text);
    task->host->driver->event(task, text);
    return 0;
}
