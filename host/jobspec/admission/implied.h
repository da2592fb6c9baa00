/* SPDX-License-Identifier: Apache-2.0 */
/* Separates the constraints that a job's author chose from those that its features imply
 * (admit.c). */
#ifndef JOBSPEC_IMPLIED_H
#define JOBSPEC_IMPLIED_H

#include "model/model.h"

/* Returns the constraints of an admitted group and of its tasks, without the implied
 * ones. The list belongs to `arena`. */
nm_list jobspec_group_list_own_constraints(const struct nm_job *job,
                                           const struct nm_task_group *group,
                                           struct nm_arena *arena);

#endif
