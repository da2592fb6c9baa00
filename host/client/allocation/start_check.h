/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the paths and names with which the start of a task is certain to fail. A check
 * skips what start_prediction.h calls unknown. All functions run on the loop, and return
 * 0 or an error that names the remedy. */
#ifndef CLIENT_START_CHECK_H
#define CLIENT_START_CHECK_H

#include "client/task/task.h"

/* Lists the mounts of the volumes that exist. Fails if one of them is forbidden. */
int task_list_host_mounts(struct task_runner *task, struct nm_arena *arena, nm_list *ret,
                          struct nm_error *reterr);
/* Checks the paths whose variables are known. */
int task_check_paths(struct task_runner *task, struct nm_arena *arena,
                     struct nm_error *reterr);
/* Fails if a download prevents a template from writing to the task's own folder. */
int task_check_collisions(struct task_runner *task, struct nm_error *reterr);
/* Fails if the source of a template will be missing at the start of the task. */
int task_check_template_sources(struct task_runner *task, struct nm_arena *arena,
                                struct nm_error *reterr);
/* Checks the targets of volumes if the launcher mounts them. */
int task_check_mount_targets(struct task_runner *task, struct nm_arena *arena,
                             struct nm_error *reterr);
/* Checks the host name if the launcher sets it. Other drivers check it themselves. */
int task_check_hostname(struct task_runner *task, struct nm_arena *arena,
                        struct nm_error *reterr);

#endif
