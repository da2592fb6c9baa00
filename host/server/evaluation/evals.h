/* SPDX-License-Identifier: Apache-2.0 */
/* Declares helpers with which the server and its endpoints create evaluations (evals.c),
 * and the planner's counters. All functions run on the loop. */
#ifndef SERVER_EVALUATION_EVALS_H
#define SERVER_EVALUATION_EVALS_H

#include "base/base.h"

struct server;
struct nm_node;
struct nm_eval;
struct nm_job;

/* Returns true if the scheduler would decide the same for both nodes, apart from their
 * used capacity. */
bool evals_nodes_are_equivalent(const struct nm_node *left, const struct nm_node *right);
/* Creates a pending evaluation in the arena. */
struct nm_eval *evals_make(struct server *server, struct nm_arena *arena, const char *ns,
                           const char *type, int64_t priority, const char *trigger,
                           const char *job_id);
/* Maximum number of deliveries of one evaluation, including deliveries by earlier
 * leaders. */
#define EVAL_DELIVERIES_MAX 3
/* Returns the pending evaluation that has the job's count of lost leaders, or NULL.
 * Ignores the evaluation `except_id`, which can be "". */
const struct nm_eval *evals_find_counted(const struct server *server,
                                         const struct nm_job *job, const char *except_id);

/* Counters of the planner since the start of the server. */
struct planner_stats {
    uint64_t taken, plans, placed;
    uint64_t stale; /* decisions that were repeated because the state had changed */
    size_t inflight;
    const struct nm_eval *deciding; /* the paused evaluation; borrowed, or NULL */
};
void planner_get_stats(const struct server *server, struct planner_stats *ret);

/* Returns the value of sched_input.size_quota for a namespace. */
const char *evals_find_size_quota(const struct server *server, const char *namespace,
                                  struct nm_arena *arena);

#endif
