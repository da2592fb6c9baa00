/* SPDX-License-Identifier: Apache-2.0 */
/* Removes supervisors (executor/control.h) that belong to no task: their allocation is
 * unknown, or their task is dead or has another driver ID. This also kills their
 * programs: a task that the servers regard as terminated must not continue to run. */
#ifndef NM_CLIENT_SWEEP_H
#define NM_CLIENT_SWEEP_H

#include "client/state/state.h"

/* Removes the supervisors without a task now, and then every gc_interval. */
void client_sweep(struct client *client);
void client_sweep_stop(struct client *client);
/* Kills everything that was started with this driver ID, without using the driver. Then
 * calls fn(arg), never before this function has returned. */
void client_sweep_task(struct client *client, const char *driver_id,
                       void (*fn)(void *arg), void *arg);
/* Sets the driver ID of a task from the name of its supervisor, if it has one. */
void client_sweep_find_driver_id(struct task_runner *task);

#endif
