/* SPDX-License-Identifier: Apache-2.0 */
/* The start order: decides which groups of a job can have allocations now
 * (docs/internals/scheduling.md, "Start order"). A group passes these states:
 *
 *    queued ----> scheduled ----> waiting ----> released
 *    by max_running   ^   |       for its  |       |
 *    of its parent    |   v   dependencies v       | the schedule ends
 *                     | expired          failed    |
 *                     `----------------------------'
 *
 * The decision is a function of the state and the time. The leader stores it
 * (server/order), because two states persist after their cause is gone:
 *
 * [O1] A released group stays released, whatever happens to its dependencies, until the
 * job is stopped, its schedule ends, or the job gets a new release (jobspec/jobspec.h).
 * Until then, all its allocations get the results with which the group was released. A
 * group of a service or system job that the release does not change continues without
 * waiting.
 *
 * [O2] A failed group stays failed until the job is registered, evaluated or restarted.
 */
#ifndef SCHED_ORDER_H
#define SCHED_ORDER_H

#include "sched/reconcile/reconcile.h"

/* Returns true for the dry run of Job.Plan, which shows what a registration would do. */
static inline bool order_is_preview(const struct sched_context *context)
{
    return context->in->job && context->in->annotate;
}

/* ---- order.c ----------------------------------------------------------------------- */
/* Sets context->order, with one element for each group of the job in the job's order. It
 * stays NULL if the job is stopped or has no start order settings. */
void order_decide(struct sched_context *context);
/* Returns the state of a group in an order, or NULL. `order` can be NULL. The group is
 * looked for at position `hint` first. */
const struct nm_group_order *order_find_group(struct sched_context *context,
                                              const struct nm_job_order *order,
                                              const char *name, uint32_t hint);
/* Returns true if the schedule of a group does not allow allocations now. This function
 * and the next accept NULL, which stands for a released group. */
bool group_order_is_closed(const struct nm_group_order *order);
bool group_order_is_released(const struct nm_group_order *order);
/* Records that the start order will change at `at_ns` merely because time passes. Keeps
 * the earliest of the recorded times. An `at_ns` of 0 is ignored. */
void order_expect_change(struct sched_context *context, int64_t at_ns);
/* Returns true if the stored order describes this version of the job, and no user has
 * registered, evaluated or restarted the job since [O2]. */
bool order_failures_stand(struct sched_context *context, const struct nm_job *job,
                          const struct nm_job_order *stored);

/* ---- dependency.c ------------------------------------------------------------------ */
/* Returns the status of one dependency of the evaluated job. The state is met, waiting or
 * failed: the caller applies timeout and on_failure. */
struct nm_dependency_status *dependency_check(struct sched_context *context,
                                              const struct nm_dependency *dependency);
/* Returns true if an allocation of this group of the evaluated job proves that the group
 * was released earlier. */
bool dependency_group_has_begun(struct sched_context *context, const char *group);
/* Returns true if this group of the evaluated job has the count 0, and a failover that
 * adds allocations to it has not started any yet. */
bool dependency_group_awaits_failover(struct sched_context *context, const char *group);
/* Returns true if a group of the dependency has allocations only during a failover. */
bool dependency_needs_failover(struct sched_context *context,
                               const struct nm_dependency *dependency);
/* Returns true if this group of the evaluated job runs or restores an older release. */
bool dependency_group_is_outdated(struct sched_context *context, const char *group);
/* Returns true if all allocations of a batch group of the evaluated job have terminated
 * and will not run again. */
bool dependency_group_has_ended(struct sched_context *context,
                                const struct nm_task_group *tg);
/* Returns true if batch or sysbatch work of an older release must start again, because a
 * step that it depends on has run again. */
bool dependency_has_run_since(struct sched_context *context,
                              const struct nm_task_group *tg,
                              const struct nm_alloc *alloc);
/* Returns the environment variables with the results of the dependencies of a group.
 * The results with which the group was released replace newer ones [O1]. */
nomad_map dependency_get_results(struct sched_context *context,
                                 const struct nm_task_group *tg);
/* Returns the results for a new allocation. A replacement that runs an older version gets
 * the results of its predecessor. */
nomad_map placement_get_results(struct sched_context *context,
                                const struct reconcile_placement *placement);
void dependency_free_all(struct sched_context *context);

/* ---- held.c ------------------------------------------------------------------------ */
/* Returns the released version of a group: the newest job version that is stable, or that
 * has started without a deployment. Returns NULL if none exists since the group was added
 * or stopped. `started` is a version that is known to have met its dependencies. If it
 * is NULL, only stable versions count. An earlier version is returned only if it has the
 * release of the newest stable one, or is not older than `started`. */
const struct nm_job *group_find_released_version(struct sched_context *context,
                                                 const struct nm_task_group *group,
                                                 const struct nm_group_order *order,
                                                 const struct nm_job *started);
/* Returns true if a download or the configuration has kept a replacement from starting,
 * and no user has requested another attempt. Its instance has never run its version. */
bool alloc_never_took_over(const struct nm_alloc *alloc);
/* Returns true if a group with a schedule was released after the creation of the
 * deployment. `order` and `deployment` can be NULL. */
bool group_opened_during(const struct sched_context *ctx,
                         const struct nm_task_group *group,
                         const struct nm_group_order *order,
                         const struct nm_deployment *deployment);
/* Returns the job version with which the group replaces the allocations of a lost region
 * although the update is held, or NULL if no earlier version was released. */
const struct nm_job *group_find_failover_version(const struct reconcile_group *group);
/* Returns the job version with which a schedule starts a group although the update is
 * held, or NULL if the group gets no additional allocations. */
const struct nm_job *group_find_held_start(const struct reconciler *reconciler,
                                           const struct nm_task_group *group,
                                           const struct nm_group_order *order);
/* Returns how many allocations the group can have if it starts the version `held`: the
 * highest counts that were admitted for this release, including a failover. */
int64_t group_get_held_count(const struct reconcile_group *group,
                             const struct nm_job *held);
/* The same for a group in which only the allocations of a failover start `held`. */
int64_t group_get_failover_count(const struct reconcile_group *group,
                                 const struct nm_job *held);
/* Returns the released version for the replacement of an allocation, or NULL if none
 * exists or the instance is beyond its admitted count. */
const struct nm_job *group_find_released_for(const struct reconcile_group *group,
                                             const struct nm_alloc *previous);
/* Returns true if a later version than the allocation's has stopped its group. No
 * admission examines the version of the allocation again, so no successor may run it. */
bool alloc_was_unwanted_since(const struct nm_job *job, const struct nm_alloc *alloc);

/* ---- rebalance.c ------------------------------------------------------------------- */
/* Returns a sentence about the rebalance block of a group, or "" if it has none. */
const char *rebalance_describe(struct sched_context *context,
                               const struct nm_task_group *tg);
/* Finds allocations to move, unless the reconciler has other work. In a dry run all moves
 * are listed in c->order. Otherwise the moves that are allowed now are added to the plan.
 */
void rebalance_job(struct reconciler *reconciler);

#endif
