/* SPDX-License-Identifier: Apache-2.0 */
/* Host volumes and CSI volumes of a placement: volumes.c, csi.c. */
#ifndef SCHED_VOLUMES_H
#define SCHED_VOLUMES_H

#include "sched/ctx.h"

/* Returns NULL if the node has all volumes that the group requests, else the reason in
 * Nomad's words. */
const char *volumes_check_node(struct group_request *k, const struct nm_node *node);
/* Like volumes_check_node(), but checks only CSI volumes (csi.c). */
const char *csi_check_node(struct group_request *k, const struct nm_node *node);
/* Adds the volumes that a failed placement did not find, as
 * "csi-volume:<namespace>:<id>". */
void csi_add_missing(struct nm_arena *a, const char *ns, const struct nm_alloc_metric *m,
                     nomad_strings *to);
/* Returns the task group of an allocation, or NULL. Allocations of a plan have no job:
 * theirs is found by its id. */
const struct nm_task_group *alloc_find_group(const struct group_request *k,
                                             const struct store_alloc *a);
/* Returns true if placing one allocation of the group changes which nodes can take the
 * next one. */
bool group_volumes_change(const struct nm_task_group *tg);
/* Returns true if the check of a node depends only on the host volumes in its
 * configuration. That includes groups without volumes. */
bool volumes_are_static(const struct group_request *k);
/* Adds the claims that bind the group to the volumes of a new allocation (sticky
 * requests) to the output. */
void volumes_add_claims(struct ctx *c, const struct nm_alloc *a,
                        const struct nm_task_group *tg, const struct nm_node *node);

#endif
