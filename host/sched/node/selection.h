/* SPDX-License-Identifier: Apache-2.0 */
/* Tells callers outside of an evaluation whether a job selects a node. The functions
 * ignore the status, the drivers and the resources of the node. */
#ifndef SCHED_SELECTION_H
#define SCHED_SELECTION_H

#include "sched/sched.h"

/* The limit for one loop iteration; see sched_node_meets(). */
#define SCHED_SELECTION_WORK_MAX 3000

/* Compares the node pool, the namespace and the datacenters. */
bool sched_job_selects_node(const struct nm_job *job, const struct nm_node *node);
/* Also applies the constraints of the job, the group and its tasks, and adds their cost
 * to *work. Ignores the remaining constraints when *work has reached the limit. */
bool sched_group_selects_node(const struct nm_job *job, const struct nm_task_group *group,
                              const struct nm_node *node, uint64_t *work);

#endif
