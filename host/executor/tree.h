/* SPDX-License-Identifier: Apache-2.0 */
/* Kills and measures all descendants of the supervisor. The supervisor is a subreaper, so
 * no process that a task starts can leave the tree. */
#ifndef NM_EXECUTOR_TREE_H
#define NM_EXECUTOR_TREE_H

#include "nomad/driver.h"

/* Kills all living descendants. Returns their number. */
int tree_kill(void);
/* Adds up the CPU time and memory of all descendants, for tasks whose control group has
 * no limits. */
void tree_read_stats(struct nomad_stats *st);

#endif
