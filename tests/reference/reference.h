/* SPDX-License-Identifier: Apache-2.0 */
/* A reference implementation of the scheduler's decisions, written for clarity: it has no
 * index and no cache, and computes every sum again from the list of all allocations. It
 * calls no function of host/sched. The rules are in docs/internals/scheduling.md.
 *
 *   generate.c, main.c      random clusters, jobs and events; each evaluation is a case
 *   reconcile.c, system.c   which allocations must stop, change and start
 *   reschedule.c            when a failed allocation is replaced
 *   constraint.c, feasible.c, score.c     which nodes can run a group, and their scores
 *   preempt.c               which allocations make room if no node has any
 *   compare.c               compares all this with the plan of the scheduler
 *
 * The rules leave some choices open: the order of placements, the node among those with
 * the best score, free ports, cores and devices, which lost allocations are replaced, and
 * which nodes a system job updates first. There the reference checks that the choice of
 * the scheduler is allowed, and continues with it. */
#ifndef TESTS_REFERENCE_H
#define TESTS_REFERENCE_H

#include "base/base.h"
#include "model/model.h"
#include "store/store.h"

#define NODES_MAX 48
#define ALLOCS_MAX 1024
#define PLACEMENTS_MAX 128

/* Declares `item`, and sets it to each element of an nm_list or an nm_dict of T. */
#define FOR_EACH(T, item, list)                                                          \
    for (uint32_t item##_at = 0; item##_at < (list).n; item##_at++)                      \
        for (const struct T *item = (list).v[item##_at]; item; item = NULL)

enum rule {
#define RULE(name, description) RULE_##name,
#include "rules.tbl.h"
#undef RULE
    RULE_COUNT
};

/* Records that the current case exercises the rule if `applies` is true, and returns
 * `applies`. */
bool rule_applies(enum rule rule, bool applies);
#define APPLIES(name, condition) rule_applies(RULE_##name, (condition))
#define EXERCISE(name) ((void)rule_applies(RULE_##name, true))

/* ---- sets of allocations ----------------------------------------------------------- */

struct allocs {
    uint32_t n;
    const struct nm_alloc *v[ALLOCS_MAX];
};

static inline void allocs_add(struct allocs *set, const struct nm_alloc *alloc)
{
    assert(set->n < ALLOCS_MAX);
    set->v[set->n++] = alloc;
}

static inline bool allocs_has(const struct allocs *set, const struct nm_alloc *alloc)
{
    FOR_EACH (nm_alloc, member, *set)
        if (member == alloc)
            return true;
    return false;
}

static inline void allocs_remove(struct allocs *set, const struct nm_alloc *alloc)
{
    uint32_t kept = 0;

    FOR_EACH (nm_alloc, member, *set)
        if (member != alloc)
            set->v[kept++] = member;
    set->n = kept;
}

static inline void allocs_copy(struct allocs *to, const struct allocs *from)
{
    to->n = 0;
    FOR_EACH (nm_alloc, member, *from)
        allocs_add(to, member);
}

static inline bool alloc_is_stopped(const struct nm_alloc *alloc)
{
    return !nm_streq(alloc->desired_status, "run");
}

static inline bool alloc_has_ended(const struct nm_alloc *alloc)
{
    return !nm_streq(alloc->client_status, "pending") &&
           !nm_streq(alloc->client_status, "running");
}

static inline bool alloc_is_live(const struct nm_alloc *alloc)
{
    return !alloc_is_stopped(alloc) && !alloc_has_ended(alloc);
}

/* Copies `from` without the allocations that are stopping on the node. */
static inline void allocs_copy_staying(struct allocs *to, const struct allocs *from,
                                       const struct nm_node *node)
{
    to->n = 0;
    FOR_EACH (nm_alloc, alloc, *from)
        if (!alloc_is_stopped(alloc) || !node || !nm_streq(alloc->node_id, node->id))
            allocs_add(to, alloc);
}

static inline bool alloc_is_canary(const struct nm_alloc *alloc)
{
    return alloc->deployment_status && alloc->deployment_status->canary;
}

static inline bool alloc_must_migrate(const struct nm_alloc *alloc)
{
    return alloc->desired_transition && alloc->desired_transition->migrate;
}

/* Returns the number n of the name "job.group[n]". */
static inline int alloc_index(const struct nm_alloc *alloc)
{
    return (int)strtol(strrchr(alloc->name, '[') + 1, NULL, 10);
}

static inline const struct nm_task_group *job_find_group(const struct nm_job *job,
                                                         const char *name)
{
    FOR_EACH (nm_task_group, group, job->task_groups)
        if (nm_streq(group->name, name))
            return group;
    return NULL;
}

static inline bool deployment_is_active(const struct nm_deployment *deployment)
{
    return nm_streq(deployment->status, "running") ||
           nm_streq(deployment->status, "paused");
}

/* ---- a case ------------------------------------------------------------------------ */

struct cluster {
    const struct store *store;
    const struct nm_job *job; /* the job that is evaluated */
    const struct nm_eval *eval;
    int64_t now_ns;
    bool spread_algorithm;
    bool may_preempt; /* preemption is enabled for the type of the job */
    struct {
        uint32_t n;
        const struct nm_node *v[NODES_MAX];
    } nodes;
    struct allocs own;   /* all allocations of the job */
    struct allocs users; /* allocations of all jobs that have not ended */
    /* The plan of the scheduler, or NULL. It only decides the choices that are open. */
    const struct nm_plan *plan;
};

/* An allocation that must be created. */
struct placement {
    const struct nm_job *job; /* the version that the allocation runs */
    const struct nm_task_group *group;
    int index;
    const struct nm_alloc *previous; /* or NULL */
    const struct nm_node *node;      /* system jobs: the only possible node */
    bool is_canary, is_reschedule;
    bool is_update;  /* `previous` stops only if the placement finds a node */
    bool is_missing; /* it counts for max_parallel, but is no update */
    /* An update without a slot needs this many missing instances without a node. */
    int64_t needs_unplaced;
};

/* All that an evaluation must do. */
struct decision {
    struct allocs stop; /* includes `lost` */
    struct allocs lost, in_place;
    struct allocs later; /* failed allocations that get an evaluation at `later_ns` */
    int64_t later_ns[ALLOCS_MAX];
    uint32_t n_placements;
    struct placement placements[PLACEMENTS_MAX];
    bool creates_deployment;
    const char *deployment_status; /* new status of the latest deployment, or NULL */
    bool may_succeed; /* system jobs: the deployment can also become successful */
};

static inline void decision_place(struct decision *decision, struct placement placement)
{
    assert(decision->n_placements < PLACEMENTS_MAX);
    decision->placements[decision->n_placements++] = placement;
}

/* ---- constraint.c ------------------------------------------------------------------ */

/* Returns the value of "${...}" on this node, or NULL. Other texts are their own value.
 */
const char *node_value(const struct nm_node *node, const char *target);
bool node_meets(const struct nm_node *node, const char *left, const char *operand,
                const char *right);
bool device_meets(const struct nm_node_device_resource *device, const char *left,
                  const char *operand, const char *right);

/* ---- feasible.c -------------------------------------------------------------------- */

struct amount {
    int64_t cpu, memory, disk, devices;
};

static inline struct amount amount_subtract(struct amount left, struct amount right)
{
    return (struct amount){ left.cpu - right.cpu, left.memory - right.memory,
                            left.disk - right.disk, left.devices - right.devices };
}

struct amount node_capacity(const struct nm_node *node);
/* Returns the resources that stopping allocations share with their successors. */
struct amount node_handed_over(const struct nm_node *node, const struct allocs *users);
struct amount node_usage(const struct nm_node *node, const struct allocs *users);
struct amount alloc_usage(const struct nm_alloc *alloc);
struct amount group_need(const struct nm_task_group *group);
bool node_is_ready(const struct nm_node *node);
/* Returns true if the node is in a datacenter and in the pool of the job. */
bool node_is_in_scope(const struct nm_node *node, const struct nm_job *job);
/* Returns true if the node passes all checks that do not depend on other allocations. */
bool node_is_suitable(const struct nm_node *node, const struct placement *placement);
/* Returns true if the node meets the constraints of the job, the group and its tasks. */
bool node_is_selected(const struct nm_node *node, const struct placement *placement);
/* Returns true if the ports, cores and devices for the group are free. */
bool node_has_exclusive(const struct nm_node *node, const struct allocs *users,
                        const struct nm_task_group *group);
/* Returns true if the node is suitable, and can run the placement beside `users`. */
bool node_can_run(const struct cluster *cluster, const struct allocs *users,
                  const struct nm_node *node, const struct placement *placement);
/* Returns the number of live allocations of the job whose node has this value of the
 * target. If `group` is not NULL, only its allocations count. */
int value_count_allocs(const struct cluster *cluster, const struct allocs *users,
                       const char *group, const char *target, const char *value);
bool device_matches(const struct nm_node_device_resource *device,
                    const struct nm_requested_device *request);
bool alloc_uses_instance(const struct nm_alloc *alloc, const char *id);
bool instance_is_free(const struct nm_node_device *instance, const struct allocs *users);
/* Returns the highest sum of matching affinity weights among the devices of the node that
 * can serve the request, or INT64_MIN if no device can. */
int64_t node_best_device_weight(const struct nm_node *node, const struct allocs *users,
                                const struct nm_requested_device *request);
/* Returns what is wrong with the resources of a new allocation, or NULL. */
const char *alloc_check_resources(const struct nm_alloc *alloc,
                                  const struct allocs *users, const struct nm_node *node,
                                  const struct placement *placement);

/* ---- score.c ----------------------------------------------------------------------- */

/* `users` does not contain the `victims`, which can be NULL. */
double node_score(const struct cluster *cluster, const struct allocs *users,
                  const struct allocs *victims, const struct nm_node *node,
                  const struct placement *placement);

/* ---- preempt.c --------------------------------------------------------------------- */

/* Returns true if the node can run the placement after a preemption. Then `ret_victims`
 * has the allocations to preempt, and `ret_left` the other users. */
bool node_find_victims(const struct cluster *cluster, const struct allocs *users,
                       const struct nm_node *node, const struct placement *placement,
                       struct allocs *ret_victims, struct allocs *ret_left);
double victims_score(const struct allocs *victims);

/* ---- reschedule.c ------------------------------------------------------------------ */

int64_t alloc_next_delay_ns(const struct nm_alloc *failed);
/* Returns when a failed allocation is replaced, or 0 if its policy allows no attempt. */
int64_t alloc_reschedule_time_ns(const struct nm_alloc *failed);

/* ---- reconcile.c, system.c --------------------------------------------------------- */

enum update { UPDATE_NONE, UPDATE_IN_PLACE, UPDATE_DESTRUCTIVE };

/* Compares the generated settings that a running task cannot adopt. */
bool group_needs_restart(const struct nm_task_group *left,
                         const struct nm_task_group *right);
enum update alloc_update_kind(const struct cluster *cluster,
                              const struct nm_alloc *alloc);
bool deployment_is_halted(const struct nm_deployment *deployment);
/* Returns true if the allocation was preempted, or its node was lost or drained. */
bool alloc_was_interrupted(const struct nm_alloc *alloc);
bool alloc_precedes_job_stop(const struct cluster *cluster, const struct nm_alloc *alloc);
bool alloc_node_is_down(const struct cluster *cluster, const struct nm_alloc *alloc);
void decision_stop(const struct cluster *cluster, struct decision *decision,
                   const struct nm_alloc *alloc);
/* Cancels an outdated deployment. Returns the one that still applies, or NULL. */
const struct nm_deployment *job_choose_deployment(const struct cluster *cluster,
                                                  struct decision *decision);
struct update_state {
    const struct cluster *cluster;
    const struct nm_task_group *group;
    const struct nm_deployment *deployment; /* can be NULL */
    struct allocs instances;
    const struct allocs *outdated;          /* can include other groups */
    const struct allocs *moving, *in_place; /* in this evaluation; `moving` can be NULL */
};
/* Returns how many allocations of the group can be replaced by the new version now,
 * beside the `instances` that exist. */
int64_t group_update_limit(const struct update_state *state, bool for_broken);
bool alloc_is_broken(const struct cluster *cluster, const struct nm_alloc *alloc);
void job_decide(const struct cluster *cluster, struct decision *decision);
void system_job_decide(const struct cluster *cluster, struct decision *decision);

/* ---- compare.c --------------------------------------------------------------------- */

/* Returns the entry of the plan that stops the allocation, or NULL. */
const struct nm_alloc *plan_find_stop(const struct nm_plan *plan,
                                      const struct nm_alloc *alloc);
/* Returns true if the plan has a new allocation whose predecessor is `alloc`. */
bool plan_replaces(const struct nm_plan *plan, const struct nm_alloc *alloc);
/* Returns the first difference between the decision and the plan with its new
 * evaluations, or NULL. The text is valid until the next call. */
const char *decision_compare(const struct cluster *cluster,
                             const struct decision *decision,
                             const struct nm_eval *result, const nm_list *evals);

/* ---- generate.c -------------------------------------------------------------------- */

void random_seed(uint64_t seed);
int64_t random_below(int64_t limit);
bool random_chance(int percent);
const char *random_text(const char *const *texts, size_t count);
#define RANDOM_OF(...)                                                                   \
    random_text((const char *const[]){ __VA_ARGS__ },                                    \
                NM_COUNT(((const char *const[]){ __VA_ARGS__ })))

/* All cores of generated nodes have this speed. */
#define CORE_MHZ 1000

/* These functions return an object that the caller owns. */
struct nm_node *node_generate(int number, bool with_devices);
struct nm_job *job_generate(const char *id, const char *type, bool with_devices);
/* Prepares a job for preemption: sets one of several priorities, enlarges its tasks, and
 * adds `migrate` blocks if requested. */
void job_generate_priority(struct nm_job *job, bool with_migrate);
/* Returns a copy of the job with a random change. */
struct nm_job *job_generate_version(const struct nm_job *old, bool with_devices);
/* Returns a node without free resources and a job for it, which uses its device. */
struct nm_node *node_generate_for_device_user(void);
struct nm_job *job_generate_device_user(void);

#endif
