/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the health of one job from the state (docs/guide/troubleshooting.md,
 * "Health"). The caller passes the job's allocations one by one, so that a large job can
 * take several loop iterations. All functions run on the loop. */
#ifndef SERVER_HEALTH_VERDICT_H
#define SERVER_HEALTH_VERDICT_H

#include "server/census.h"
#include "server/health/absence.h"
#include "server/health/passing.h"

/* Ends the reason if a group works only on absent nodes. */
#define HEALTH_UNCONFIRMED_SUFFIX " is known to work"
/* Is part of the reason if an allocation or a route needs an overdue node. */
#define HEALTH_OVERDUE_TEXT ", and heartbeats are overdue"

struct health_tally;

#define HEALTH_ROUTE_FAULT_FORMAT "Route %s is not ready: %s"

/* A route without an instance. Only an instance can show that the route works. */
struct health_empty_route {
    const char *service, *url;
    const char *fault; /* a cause that an instance would not repair, or NULL */
    bool can_work;     /* with an instance; the proxy of an absent node can still run */
};

/* The ingress routes of one job. */
struct health_routes {
    const char *fault; /* why one of the routes with instances does not work, or NULL */
    bool has_working;
    nm_list empty;                 /* struct health_empty_route */
    nomad_strings judged_services; /* services of routes with instances; can repeat */
};

/* Creates an empty tally in `arena`, which also keeps the job. `now_ns` is Unix time. */
struct health_tally *health_tally_new(struct nm_arena *arena, const struct store *store,
                                      const struct absences *absences,
                                      const struct nm_job *job, int64_t now_ns);
/* Starts a pass of the job's census, and adds its settled allocations. Call this function
 * first, and then add the allocations of the pass. Report an allocation to the census
 * also if its services, its node or the presence of this node change. */
void health_tally_begin_census(struct health_tally *tally, struct census *census);
void health_tally_add_alloc(struct health_tally *tally, const struct nm_alloc *alloc);
/* Returns the work for constraints since the last call; see sched_node_meets(). */
uint64_t health_tally_take_work(struct health_tally *tally);
/* Sets the result of periodic_get_failure(), and copies the text. */
void health_tally_set_launch_failure(struct health_tally *tally, const char *failure);
/* Returns true if the group has a check with on_update = "ignore". */
bool health_group_has_ignored_check(const struct nm_task_group *group);
/* Sets the index, which must be ready if the job has such a group. */
void health_tally_set_passing(struct health_tally *tally,
                              const struct passing_index *passing);
/* Sets the Unix times (int64_t) of the last removal or failure of an instance, by the ID
 * of its allocation. The map must outlive the tally. */
void health_tally_set_removal_times(struct health_tally *tally,
                                    const struct nm_map *removals);
/* Sets the spans (int64_t) by which the clocks of nodes are known to be behind, by the ID
 * of an allocation. A negative span means ahead. The map must outlive the tally. */
void health_tally_set_clock_lags(struct health_tally *tally, const struct nm_map *lags);
/* Sets the Unix time of the last healthy verdict. Earlier tasks have finished their
 * start. While this time can matter, each verdict has a limited validity. */
void health_tally_set_healthy_time(struct health_tally *tally, int64_t healthy_ns);
/* Sets the last result of health_tally_list_outages(), which must outlive the tally. With
 * NULL, as under a new leader, an outage of the job applies to all its groups. */
void health_tally_set_outages(struct health_tally *tally, const struct nm_map *groups);
/* Returns the set of the groups that health_tally_judge() has found in an outage, or NULL
 * if there are none. The caller frees the set. */
struct nm_map *health_tally_list_outages(const struct health_tally *tally);
/* Returns false after a pass if the result can depend on a settled allocation. The caller
 * must then discard the tally, call census_done(), and start again. */
bool health_tally_is_complete(const struct health_tally *tally);
/* Returns the health, in the arena of the tally. `routes` can be NULL. *ret_valid_ns is
 * the duration after which the clock alone can change the result; 0: never. */
struct nm_job_health *health_tally_judge(struct health_tally *tally,
                                         const struct health_routes *routes,
                                         int64_t *ret_valid_ns);
bool health_is_healthy(const struct nm_job_health *health);
/* Returns true if overdue nodes have taken the job down. Absent nodes then count as
 * overdue for this job, because each election restarts their time. `health` can be NULL.
 */
bool health_is_overdue(const struct nm_job_health *health);
/* Returns true if the node has reported since the registration that its task does not
 * run. The removal is lost if the agent or the servers are down when the task ends. */
bool health_instance_outlives_task(const struct nm_service_registration *service,
                                   const struct nm_alloc *alloc);
/* Returns true if the allocation was rescheduled repeatedly, last after a short run. */
bool health_alloc_follows_crash_loop(const struct store *store,
                                     const struct nm_alloc *alloc);
/* Returns true if the servers' catalog has the allocation's instance of the service.
 * `task` is NULL for a service of the group. With `counts`, the instance must also pass
 * this filter. */
bool health_instance_exists(const struct store *store, const struct nm_alloc *alloc,
                            const struct nm_task *task, const struct nm_service *service,
                            bool (*counts)(const struct nm_service_registration *));

#endif
