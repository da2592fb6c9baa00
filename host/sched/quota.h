/* SPDX-License-Identifier: Apache-2.0 */
/* Enforces the quota of the job's namespace during one evaluation.
 *
 * The view counts the resources that the namespaces of a quota use, plans in flight
 * included. It starts to count a namespace when a job under its quota is first placed: it
 * reads all allocations once and keeps the sum up to date from then on. Without a quota
 * nothing is counted.
 *
 * [Q1] A stopped allocation counts until its client reports the end.
 * [Q2] Only replacements can overlap with stopped allocations. The check of a replacement
 *      ignores its predecessor, and the other predecessors of the same group and job
 *      version. Every other placement counts them all. The real usage therefore stays
 *      below twice the limit, however often a job is updated. A predecessor that
 *      has not started includes the allocation that it keeps running. A replacement
 *      that keeps an earlier version counts like one of the current version.
 * [Q3] If the predecessors that have started exceed the limit together, each replacement
 *      ignores only its own. They would otherwise pay for other instances again. */
#ifndef SCHED_QUOTA_H
#define SCHED_QUOTA_H

#include "sched/ctx.h"

struct sched_quota {
    const struct nm_quota_spec *spec;
    const struct nm_quota_limit *limit; /* limit for this region */
    const struct quota_use **use; /* usage of each namespace that shares the quota */
    size_t n;
    struct nm_map *replaced; /* version and group -> quota_use of predecessors [Q2] */
    struct nm_map *started;  /* group -> quota_use of the started ones among them [Q3] */
    struct nm_map
        *replaced_ids; /* allocation -> the value in `replaced` that counts it */
    /* kept allocation -> quota_use that it shares with its waiting successor. `replaced`
     * contains it until that successor is replaced. */
    struct nm_map *overlaps;
    struct quota_use all_replaced; /* sum of `replaced` */
    bool hit;                      /* an allocation was not placed because of the quota */
    bool blocked; /* an evaluation already waits for the quota (system jobs) */
};

/* Loads the quota of the job, if it has one. Call this function before the evaluation
 * changes the view. */
void quota_begin(struct sched_context *context);
void quota_end(struct sched_context *context);
/* Returns true if the quota has no capacity for one more allocation of the group, and
 * records the reason in `metric`. `replaces` is the ID of its predecessor, or NULL. */
bool quota_blocks_group(struct sched_context *context, const struct nm_job *job,
                        const struct nm_task_group *tg, const char *replaces,
                        struct nm_alloc_metric *metric);
/* Records that the allocation with this ID (NULL: none) has a replacement with this
 * version of the job. */
void quota_add_replaced(struct sched_context *context, const struct nm_job *job,
                        const char *id);
/* Returns true if the quota limits memory_max, in the region or in any node pool. */
bool quota_limits_memory_max(const struct sched_context *context);
/* Returns true if an update of the allocation to `group` would use more of the quota, or
 * the limits of another node pool. Such an update is destructive, because only placements
 * are checked. */
bool quota_is_needed_for_update(const struct sched_context *context,
                                const struct nm_alloc *alloc,
                                const struct nm_task_group *group);
/* Returns true if the plan exceeds the current version of the quota in the state. The
 * view already contains the plan. */
bool quota_is_exceeded(struct sched_context *context);

#endif
