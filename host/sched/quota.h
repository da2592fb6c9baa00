/* SPDX-License-Identifier: Apache-2.0 */
/* Enforces the quota of the job's namespace during one evaluation.
 *
 * The view counts the resources that the namespaces of a quota use, plans in flight
 * included. It starts to count a namespace when a job under its quota is first placed: it
 * reads all allocations once and keeps the sum up to date from then on. Without a quota
 * nothing is counted. */
#ifndef SCHED_QUOTA_H
#define SCHED_QUOTA_H

#include "sched/ctx.h"

struct quota {
    const struct nm_quota_spec *spec;
    const struct nm_quota_limit *limit; /* limit for this region */
    const struct quota_use **use; /* usage of each namespace that shares the quota */
    size_t n;
    bool hit;     /* an allocation was not placed because of the quota */
    bool blocked; /* an evaluation already waits for the quota (system jobs) */
};

/* Loads the quota of the job, if it has one. Call this function before the evaluation
 * changes the view. */
void quota_begin(struct ctx *c);
/* Returns true if the quota has no capacity for one more allocation of the group, and
 * records the reason in `m`. */
bool quota_blocks_group(struct ctx *c, const struct nm_job *job,
                        const struct nm_task_group *tg, struct nm_alloc_metric *m);
/* Returns true if the job moves to another node pool and the quota has limits for pools.
 * Such an update is destructive. */
bool quota_changes_pool(const struct ctx *c, const struct nm_job *from);
/* Returns true if the plan exceeds the current version of the quota in the state. The
 * view already contains the plan. */
bool quota_is_exceeded(struct ctx *c);

#endif
