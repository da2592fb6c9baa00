/* SPDX-License-Identifier: Apache-2.0 */
/* Texts of task events that clients write, and that jobspec_task_events_find_reason()
 * reads on machines with other versions. They never change. */
#ifndef JOBSPEC_TASK_REASON_H
#define JOBSPEC_TASK_REASON_H

#include "jobspec/jobspec.h"

#define NM_EVENT_WAIT_ENDED "The task has the data that it waited for"
#define NM_EVENT_NO_VALUE_PREFIX "The template for " /* only a warning */

/* Returns true if the event can report that the start of a task waits for data. */
bool jobspec_task_event_is_wait(const struct nm_task_event *event);
/* Returns the position of NOMAD_EVENT_EXIT_OVERDUE if it still applies, or -1. */
int jobspec_task_events_find_overdue_exit(const nm_list *events);

#endif
