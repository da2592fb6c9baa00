/* SPDX-License-Identifier: Apache-2.0 */
/* Checks feasibility: whether a node can run a task group at all. Capacity and other
 * allocations are not considered here, so that one answer is valid for all nodes of a
 * computed class.
 *
 * Order of the checks (docs/internals/scheduling.md, "Feasible nodes"): job constraints;
 * drivers, group and task constraints, devices, network, secrets providers (cached per
 * class, unless a constraint names an attribute that is unique to a node); volumes (never
 * cached).
 *
 * Within an evaluation answers are cached by state class (sched_state_class). The
 * evaluation also stores the eligibility of computed classes, and that result outlives
 * the run. So the evaluation stores a class as ineligible only because of a property that
 * is part of the computed class [F1]. */
#ifndef SCHED_FEASIBLE_H
#define SCHED_FEASIBLE_H

#include "base/base.h"
#include "model/model.h"
#include "sched/node/view.h"

enum { ELIG_UNKNOWN, ELIG_YES, ELIG_NO };

struct group_eligibility {
    const char *name;
    uint8_t *cls; /* ELIG_ value by class number */
    /* by class number: true if the reason for ELIG_NO can disappear while the computed
     * class stays the same [F1] */
    uint8_t *refusal_can_pass;
    bool escaped;
};

/* The eligibility of node classes, as determined by one evaluation. */
struct feasible_eligibility {
    const struct cluster_view *v;
    struct nm_arena *arena;
    uint8_t *job; /* ELIG_ value by class number, for the constraints of the job */
    uint32_t n;
    bool job_escaped;
    struct group_eligibility *group;
    size_t n_groups;
};
void eligibility_init(struct feasible_eligibility *eligibility,
                      const struct cluster_view *view, const struct nm_job *job,
                      struct nm_arena *arena);
bool eligibility_is_escaped(const struct feasible_eligibility *eligibility);
/* Fills Evaluation.ClassEligibility: class -> whether any group can run there. */
void eligibility_write_classes(const struct feasible_eligibility *eligibility,
                               struct nm_eval *to);

struct sched_context;

/* A group of one job version, prepared for checks of many nodes. */
struct group_request {
    struct sched_context *context; /* the evaluation whose work is counted, or NULL */
    const struct nm_job *job;
    const struct nm_task_group *tg;
    const struct cluster_view *v;
    const struct store *st; /* for dynamic host volumes; NULL: there are none */
    struct nm_arena *arena;
    struct feasible_eligibility *elig;
    struct group_eligibility *eg;
    struct resource_amounts need;
    /* cores, and device instances, that all tasks request together */
    int64_t cores, devices;
    /* The drivers of the tasks, as bits like those of view.healthy_drivers; 0: the
     * drivers are checked by name. */
    uint64_t drivers;
    bool oversubscribe;
    bool has_network, has_task_network, has_devices, has_volumes;
    /* placing one allocation changes which nodes can take the next */
    bool volumes_change;
    uint64_t volume_work; /* not counted yet, because a pause would change the store */
    bool quiet;           /* do not cache negative answers */
    /* the reason for the last refusal is not part of the computed class [F1] */
    bool refusal_can_pass;
    bool distinct_job, distinct_group;
    /* name of the allocation that is being placed, for per_alloc volumes */
    const char *alloc_name;
    const char *replaces; /* ID of its predecessor, or NULL; for sticky volumes */
    bool is_canary;       /* see node_ports.keeps_family */
    /* constraints of the group, then of its tasks */
    const struct nm_constraint **constraint;
    size_t n_constraints;
    /* the same without implied constraints; NULL until the first use */
    nm_list *own_constraints;
};
void group_request_init(struct group_request *request, const struct nm_job *job,
                        const struct nm_task_group *tg,
                        struct feasible_eligibility *eligibility, bool oversubscribe,
                        struct nm_arena *arena);
/* Returns NULL if the node is feasible, else the reason in Nomad's words. Only the first
 * node of a class gets the exact reason. For later nodes, the reason only says that the
 * class is ineligible. */
const char *group_request_check_node(struct group_request *request, uint32_t slot);
/* Returns NULL if the node is feasible, else the exact reason, also for nodes of a class
 * that was checked before. */
const char *group_request_explain_node(struct group_request *request, uint32_t slot);
/* Like group_request_explain_node(), for an allocation that stays on the node. Ignores
 * drivers and volumes: the allocation has them already, even while a plugin restarts. */
const char *group_request_check_in_place(struct group_request *request, uint32_t slot);
/* Returns true if the node is feasible, without an effect on the eligibility that the
 * evaluation stores. */
bool group_request_can_run_on(struct group_request *request, uint32_t slot);
/* Returns true if the node meets the constraints of the job's author. The node can still
 * lack a driver, a volume, or a feature that an implied constraint requires. */
bool group_request_selects_node(struct group_request *request, uint32_t slot);

/* Returns true if a list of constraints uses the operator. */
bool constraints_have_operator(const nm_list *constraints, const char *op);

#endif
