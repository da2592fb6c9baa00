/* SPDX-License-Identifier: Apache-2.0 */
/* The decisions of hook_metadata.c that a prefetch makes in advance. */
#ifndef CLIENT_HOOK_METADATA_H
#define CLIENT_HOOK_METADATA_H

#include "client/hooks/hooks.h"

/* Calls launcher_create_metadata_groups() with the protected ports of the node. */
void hook_metadata_create_groups(const struct task_runner *task, launcher_cb *cb,
                                 void *arg);
/* Returns true if the start of the task calls hook_metadata_create_groups(). */
bool hook_metadata_needs_groups(const struct task_runner *task);
/* Returns true if the answer to that call shows that the node cannot run the task. Sets
 * `reterr` for each failed call. */
bool hook_metadata_refuses(const struct task_runner *task,
                           const struct launcher_answer *answer, struct nm_error *reterr);

#endif
