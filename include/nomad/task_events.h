/* SPDX-License-Identifier: Apache-2.0 */
/* Messages for nomad_driver_host.event that have a meaning for the servers. Their texts
 * are part of the ABI and never change. */
#ifndef NOMAD_TASK_EVENTS_H
#define NOMAD_TASK_EVENTS_H

/* The job has a fault until the driver reports the exit or NOMAD_EVENT_RUNS_AGAIN. */
#define NOMAD_EVENT_EXIT_OVERDUE "The task has ended; the driver waits for its result"
#define NOMAD_EVENT_RUNS_AGAIN "Another program has restarted the task"

#endif
