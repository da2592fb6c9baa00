/* SPDX-License-Identifier: Apache-2.0 */
/* Preemption stops allocations of lower priority, the victims, to make room for another
 * allocation (docs/internals/scheduling.md, "Preemption").
 *
 *   preempt.c           the victims on one node for processor time, memory and disk
 *   preempt_devices.c   the victims on one node for devices
 *   preempt_reserved.c  the victims on one node for static ports and cores
 *   preempt_nodes.c     the best node
 *
 * [P1] The victims do not depend on the order of a node's allocations in the view, which
 *      changes with each attempt. Among equal allocations, the lowest ID is chosen. */
#ifndef SCHED_PREEMPT_H
#define SCHED_PREEMPT_H

#include "sched/node/select.h"

/* A task group of another job, with the number of its allocations that this plan
 * preempts. */
struct victim_group {
    const char *namespace, *name;
    int64_t preempted;
    /* Slots of the nodes whose score can change with `preempted`. Slots can repeat. */
    uint32_t *watchers, n_watchers, cap_watchers;
    struct victim_group *next; /* another group with the same job ID */
};

/* The search for victims on one node. */
struct victim_search {
    struct sched_context *context;
    struct nm_arena *arena; /* working memory, which also holds the resulting lists */
    const struct nm_job *job;
    uint32_t slot;
    /* Only the amounts of the victims matter, not which ports or cores they release. */
    bool by_amounts;
    /* Result: the victim_group objects for which further preemptions can change the
     * victims. With `by_amounts`, only changes of the victims' resource amounts count. */
    nm_list depends_on;
};

/* ---- preempt.c --------------------------------------------------------------------- */
/* Returns the victims (struct store_alloc) that free the needed resources, or an empty
 * list if that is not possible. */
nm_list preempt_find_victims(struct victim_search *search,
                             const struct resource_amounts *need);
/* Returns true if an allocation of `job` can preempt `victim`, which is on `node`. */
bool preempt_is_allowed(const struct nm_job *job, const struct view_node *node,
                        const struct store_alloc *victim);
/* Returns false if the node certainly has no victim for the job, in constant time. */
bool preempt_may_find_victims(const struct view_node *node, const struct nm_job *job);
double preempt_score(const nm_list *victims);
/* Returns the victim_group for the task group `name` of this job. The first call for a
 * group creates the object. */
struct victim_group *victim_group_get(struct sched_context *context,
                                      const char *namespace, const char *job_id,
                                      const char *name);

/* ---- preempt_devices.c ------------------------------------------------------------- */
/* Finds the victims (struct store_alloc) that free the devices which a group requests;
 * the list is empty if enough are free. Returns false if that is not possible. */
bool preempt_find_device_victims(const struct victim_search *search,
                                 const struct nm_task_group *tg, nm_list *ret);

/* ---- preempt_reserved.c ------------------------------------------------------------ */
bool request_reserves_ports_or_cores(const struct group_request *request);
/* Finds the victims (struct store_alloc) that free the ports, cores and devices for the
 * group; the list is empty if these are free. Returns false if that is not possible. */
bool preempt_find_reserved_victims(const struct victim_search *search,
                                   struct node_selector *selector, nm_list *ret);

/* ---- preempt_nodes.c --------------------------------------------------------------- */
/* Tries one node with preemption. On success fills `score` and `ret`, except for the
 * metric. Nothing is preempted yet. */
bool preempt_try_node(struct node_selector *selector, uint32_t slot,
                      const struct choice_options *options, struct node_choice *ret,
                      struct rank_score *score);
/* Chooses the best node among those where preemption makes the allocation possible. All
 * feasible nodes must be candidates of the selector. Returns false if preemption helps on
 * no node. */
bool preempt_choose_node(struct node_selector *selector,
                         const struct choice_options *options, struct node_choice *ret);
/* Records that the plan preempts the allocation. */
void preempt_count_victim(struct sched_context *context, const struct nm_alloc *victim);
/* Frees the state of preemption at the end of an evaluation. */
void preempt_done(struct sched_context *context);

#endif
