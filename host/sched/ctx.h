/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the state of a running evaluation: its input, the plan being built, and its
 * findings about nodes and groups. Results live in the arena of the call, which the plan
 * keeps until it is applied. */
#ifndef SCHED_CTX_H
#define SCHED_CTX_H

#include "base/base.h"
#include "model/model.h"
#include "sched/node/feasible.h"
#include "sched/node/rank.h"
#include "sched/sched.h"
#include "sched/node/view.h"
#include "store/store.h"

/* A change of the state that arrived during a pause: see deferred.c. */
struct deferred_work;
struct sched_quota; /* see quota.h */

/* Members of settled.c. */
struct settled_jobs {
    struct nm_map *all, *system; /* struct settled_job by namespace and ID */
    struct nm_buf key;
};

struct sched {
    const struct store *store;
    struct cluster_view view;
    struct sched_stats stats;
    bool busy;    /* an evaluation uses the view: changes of the state are deferred */
    bool checked; /* see sched_check_choices() */
    /* Small jobs are evaluated incrementally, too, and these evaluations are checked. */
    bool checks_settled;
    struct settled_jobs settled;
    struct deferred_work *deferred;
    size_t deferred_count, deferred_cap;
    /* ids of the nodes that deferred changes concern; NULL: none */
    struct nm_map *touched_nodes;
    /* the last evaluation's working memory, cleared for reuse; NULL while an evaluation
     * uses it */
    struct nm_arena *scratch;
    struct sched_presence presence;
};

/* The nodes that a job can use: ready, in its node pool and its datacenters. */
struct nodeset {
    const struct nm_job *job;
    uint32_t n;    /* number of nodes */
    uint32_t from; /* the node order starts at this slot */
    /* `group` lists the node index groups (index.h) that make up the set; has_group[g] is
     * true if group g is one of them. */
    uint32_t *group, n_groups;
    uint8_t *has_group;
    uint32_t *slot; /* all nodes in order; NULL before nodeset_list_slots() */
    int64_t *by_dc; /* number of ready nodes, by datacenter number */
    uint32_t n_dcs;
    struct nodeset *next;
};

struct node_selector; /* see select.h */
struct preempt_nodes; /* see preempt_nodes.c */

/* The result of comparing a group with its counterpart in an older version of the job. */
struct sched_comparison {
    const struct nm_job *old;
    const struct nm_task_group *tg;
    bool destructive;
    struct sched_comparison *next;
};

struct sched_context {
    struct sched *sched;
    struct cluster_view *v;
    const struct store *st;
    const struct sched_input *in;
    struct nm_arena *arena;
    /* working memory that is freed after the evaluation: everything that grows with the
     * number of nodes and is not part of the result */
    struct nm_arena *scratch;
    const struct nm_eval *eval;
    const struct nm_job *job; /* NULL: the job was deleted */
    bool batch, system, oversubscribe, spread_algorithm, preempt;
    struct nm_plan *plan;
    struct feasible_eligibility elig;
    struct nodeset *sets;
    struct node_selector *selectors;
    /* The parts of the job that are only counted (settled.h); NULL: all are read. */
    struct settled_job *settled;
    bool can_settle;               /* this evaluation can store settled parts */
    bool needs_all_parts;          /* see settled_give_up() */
    nm_list allocs;                /* the stored nm_alloc of the job that were read */
    struct job_allocs *job_allocs; /* allocations that the job already has (select.c) */
    /* job ID -> struct victim_group (preempt.h); NULL before the first one is needed */
    struct nm_map *victim_groups;
    struct preempt_nodes *preempt_nodes; /* NULL before the first preemption */
    /* comparisons with older job versions that still have allocations (generic.c) */
    struct sched_comparison *compared;
    struct sched_quota *quota; /* NULL: no quota, or none for this region */
    double spread_weights;
    nm_list placed;        /* new allocations of this plan */
    nm_dict failed;        /* group -> nm_alloc_metric */
    struct nm_map *queued; /* group -> count + 1 */
    /* "VERSION GROUP" -> the metric in `failed`, if this version has found no node */
    nm_dict failed_versions;
    bool has_failed_older_version;
    /* the job's latest deployment, or a new one */
    const struct nm_deployment *deployment;
    nm_list followups; /* nm_eval */
    struct nm_eval *blocked;
    nm_list evals;   /* all new evaluations, for the output */
    nm_list claims;  /* nm_task_group_host_volume_claim */
    uint64_t scores; /* number of nodes scored */
    /* Members of pace.c. */
    const struct store *frozen; /* equal to `st` if the evaluation can pause, else NULL */
    /* work: units done since the last pause; slice: units after which the next pause
     * occurs */
    uint64_t work, slice;
    uint64_t work_before;       /* total units of work before the last pause */
    struct store_keeper keeper; /* is set after the first pause */
    /* paused: has paused at least once; canceled: the result is no longer needed */
    bool paused, canceled;
    const char *excess; /* the error if it was canceled because of a limit, else NULL */
    /* see pace_count_alloc() */
    const struct nm_task_group *small_group;
    size_t large_alloc_bytes;
    uint64_t placement_start; /* total work at the first placement, or 0 */
    int64_t placement_start_ns;
    bool is_turn_over;   /* see pace_begin_placement() */
    size_t reason_bytes; /* of the keys in all placement metrics */
    bool plan_kept; /* the plan is in the view: it was not undone after the evaluation */
    /* The job changed during a pause: the evaluation ends early with a stale result. */
    bool job_changed;
    /* The plan omits placements for which there is capacity; another evaluation places
     * them. */
    bool unfinished;
    struct nm_job_order
        *order;     /* NULL: the job has no start order settings (order/order.h) */
    bool order_due; /* see sched_output */
    struct nm_map *progress; /* jobs that were read for dependencies (dependency.c) */
    /* For jobs with all_or_nothing: the placement failures of the first attempt. If set,
     * the evaluation places no new allocation. NULL during the first attempt. */
    const nm_dict *withheld;
    /* No allocation of an all_or_nothing job continues, so replacements count as new. */
    bool starts_again;
    bool placed_new; /* the plan has a new allocation */
    struct {
        const char *deployment, *status;
        /* latest index of the tables about volumes; 0: the job uses none */
        uint64_t volumes;
    } basis;
};

/* ---- pace.c: evaluations that share their thread ----------------------------------- */
enum {
    WORK_VISIT = 1,      /* visit an allocation or a node */
    WORK_INSPECT = 2,    /* read the status of an allocation and of its node */
    WORK_DECODE = 12,    /* decode a stored allocation with all its members */
    WORK_PLACE = 32,     /* create an allocation */
    WORK_PREPARE = 64,   /* prepare a group: its resources and the feasible nodes */
    WORK_CONSTRAINT = 2, /* check a constraint, affinity or spread of a job on one node */
};
/* Groups, rules and nodes multiply, so no limit of a job bounds the memory. */
#define SCHED_MEMORY_MAX_MIB 1024u
/* Limits for the placements of one evaluation: their work, their time, and the bytes of
 * their allocations beyond STORE_LIVE_ALLOC_FREE_BYTES each. At these limits, another
 * evaluation continues. */
#define SCHED_TURN_WORK UINT64_C(10000000)
#define SCHED_TURN_NS (2 * NM_SECOND)
#define SCHED_TURN_MIB 16u
#define SCHED_LARGE_ALLOCS_MAX_MIB 128u /* for a plan that cannot be divided */
/* An evaluation fails after this time. Units of work only approximate it. */
#define SCHED_TIME_MAX_NS (15 * NM_SECOND)
#define SCHED_TIME_PER_ALLOC_NS (NM_MILLISECOND / 20) /* for those that the job has */
void pace_begin(struct sched_context *context);
void pace_pause(struct sched_context *context);
/* Returns false if the evaluation must place nothing more: it is canceled, or its turn is
 * over. A turn has at least one placement. */
bool pace_begin_placement(struct sched_context *context);
/* Counts the size of a new allocation. Allocations share their members in the plan, but
 * not in the log and in the state. */
void pace_count_alloc(struct sched_context *context, const struct nm_alloc *alloc,
                      const struct nm_task_group *group);
/* Keeps alive all stored objects that the plan refers to, if the plan can outlive them.
 */
void pace_keep_objects(struct sched_context *context);
/* Undoes the evaluation's changes to the view. If the plan only places allocations and
 * will be in flight (decided, but not yet applied), the changes stay in the view instead.
 */
void pace_undo_plan(struct sched_context *context, int result);
/* Applies the deferred changes to the view. If the plan is still valid, it is then in
 * flight. */
void pace_end(struct sched_context *context, struct sched_output *ret);
void pace_done(struct sched_context *context); /* No pause may follow. */

/* Returns true if the result is not needed any more: the rest of the work is skipped. */
static inline bool ctx_is_canceled(const struct sched_context *context)
{
    return context->canceled || context->job_changed;
}

/* Returns true if new allocations of this version of the job get their memory_max. An
 * earlier version can have another node pool. */
bool ctx_oversubscribes(const struct sched_context *context, const struct nm_job *job);

/* Counts `n` units of work, and pauses the evaluation when the slice is used up. Call
 * this function after each piece of work that can occur often. */
static inline void ctx_count_work(struct sched_context *context, uint64_t n)
{
    context->work += n;
    if (context->work >= context->slice)
        pace_pause(context);
}

/* These functions check a constraint or affinity and count the work, because a job can
 * have thousands. If `context` is NULL, nothing is counted. If the evaluation is
 * abandoned, they return true without a check. */
bool pace_node_meets(struct sched_context *context, const struct nm_node *node,
                     const char *op, const char *ltarget, const char *rtarget);
bool pace_device_meets(struct sched_context *context,
                       const struct nm_node_device_resource *dev, const char *op,
                       const char *ltarget, const char *rtarget);
static inline void pace_count_check(struct sched_context *context)
{
    if (context)
        ctx_count_work(context, WORK_CONSTRAINT);
}

/* ---- deferred.c: changes of the state during a pause ------------------------------- */
void deferred_add_change(struct sched *sched, int table, const void *old,
                         const void *new_);
/* Queues a deferred view_reload_alloc(), which reads the store when the deferred changes
 * are applied. */
void deferred_add_reload(struct sched *sched, const char *alloc_id);
void deferred_apply_all(struct sched_context *context);
void deferred_done(struct sched *sched);
/* Replaces an allocation of the view with the stored one, or removes it if there is none.
 */
void view_reload_alloc(struct sched *sched, const char *alloc_id);

/* ---- plan_check.c: whether a plan is still valid ----------------------------------- */
void stale_record_basis(struct sched_context *context); /* Records the state on which the
                                                           decision is based. */
/* Returns NULL if the job in `st` is still the job that the evaluation uses. Otherwise
 * returns the reason why it is not. */
const char *stale_check_job(const struct sched_context *context, const struct store *st);
/* Returns why the plan is not valid any more, or NULL. The view already contains the
 * plan. */
const char *stale_check_plan(struct sched_context *context, const struct nm_plan *plan);

/* ---- plan.c: changes of the plan, mirrored in the view ----------------------------- */
/* Adds a stop to the plan, and returns the planned copy of the allocation. */
struct nm_alloc *plan_stop_alloc(struct sched_context *context,
                                 const struct nm_alloc *alloc, const char *reason,
                                 const char *client_status, const char *followup_eval);
/* Returns the predecessor that the node keeps running until `alloc` can start, or NULL.
 */
const struct nm_alloc *alloc_find_kept_on_node(const struct sched_context *context,
                                               const struct nm_alloc *alloc);
/* Returns true if the silent node of a stopped allocation keeps it for a successor that
 * the block `disconnect` protects. */
bool alloc_is_kept_while_silent(const struct sched_context *context,
                                const struct nm_alloc *alloc);
/* Marks an allocation as lost if the servers have stopped it, and its node went down
 * before the client confirmed the stop. Under a quota, a disconnected node suffices. A
 * kept allocation can become unknown instead. */
void plan_mark_stopped_as_lost(struct sched_context *context,
                               const struct nm_alloc *alloc);
/* Removes the stop of an allocation from the plan. Returns false if there was none. */
bool plan_cancel_stop(struct sched_context *context, const struct nm_alloc *alloc);
/* Adds a new or updated allocation to the plan. The allocation is owned by this
 * evaluation. `job` is its job version, or NULL for the plan's job version. */
void plan_place_alloc(struct sched_context *context, struct nm_alloc *alloc,
                      const struct nm_job *job, bool new_);
void plan_preempt_alloc(struct sched_context *context, const struct nm_alloc *alloc,
                        const char *by_alloc);
bool plan_is_empty(const struct nm_plan *plan);
/* Adds the desired updates (group -> nm_desired_updates) to the plan if the caller
 * requested annotations. */
void plan_annotate(struct sched_context *context, const nm_dict *desired);
/* Returns a copy of a stored allocation that can be changed. It has no job. */
struct nm_alloc *plan_copy_alloc(struct sched_context *context,
                                 const struct nm_alloc *alloc);
void plan_set_client_status(struct sched_context *context, struct nm_alloc *alloc,
                            const char *status);

/* Returns the list of a node in one of the plan's maps, or NULL. */
nm_list *plan_node_list(const nm_dict_list *d, const char *node_id);

/* ---- evals.c: evaluations that an evaluation creates or updates -------------------- */
struct nm_eval *eval_new(struct sched_context *context, const char *status,
                         const char *trigger, const char *description);
struct nm_eval *eval_new_blocked(struct sched_context *context);
/* Returns a copy of the input evaluation with this status and the results. */
struct nm_eval *eval_copy_updated(struct sched_context *context, const char *status,
                                  const char *description);
/* Returns the stored job of the evaluation, or NULL if it was purged. A periodic or
 * parameterized job runs nothing itself, so its ID means a purged job, except in dry
 * runs. */
const struct nm_job *ctx_find_job(const struct sched_context *context,
                                  const struct store *store);
char *ctx_new_uuid(struct sched_context *context);
void queued_set(struct sched_context *context, const char *group, int64_t n);
/* Begins the count at 0. A stopped sysbatch group with a schedule keeps its stored count:
 * if the job starts again after that schedule, nothing else shows the missed work. */
void queued_reset(struct sched_context *context, const struct nm_task_group *group);
int64_t queued_get(struct sched_context *context, const char *group);

/* ---- metric.c: why allocations were not placed ------------------------------------- */
struct nm_alloc_metric *metric_new(struct sched_context *context,
                                   const struct nodeset *set);
/* Adds `n` nodes of the same node class that were filtered for the same reason. */
void metric_add_filtered(struct sched_context *context, struct nm_alloc_metric *metric,
                         const struct nm_node *node, const char *reason, uint32_t n);
/* Omits all but the first reasons, because the state has a copy for each allocation.
 * Returns `metric`, which can be NULL. */
struct nm_alloc_metric *metric_shorten(struct nm_alloc_metric *metric);
void metric_add_exhausted(struct sched_context *context, struct nm_alloc_metric *metric,
                          const struct nm_node *node, const char *dimension);
void metric_add_score(struct sched_context *context, struct nm_alloc_metric *metric,
                      const struct nm_node *node, const struct rank_score *score);
/* Adds the resources of `n` allocations of the group to those that were exhausted. */
void metric_add_resources(struct sched_context *context, struct nm_alloc_metric *metric,
                          const struct nm_task_group *tg, int64_t n);
/* Records a failed placement. Keeps the metric of a group's first failure, and only
 * counts later failures. */
void metric_add_failure(struct sched_context *context, const struct nm_task_group *tg,
                        struct nm_alloc_metric *metric);
/* Records `n` placements that were not tried, because a placement of the same group has
 * failed. */
void metric_add_untried(struct sched_context *context, const struct nm_task_group *tg,
                        int64_t n);

/* ---- explain.c: which nodes can run a group, and why the others cannot ------------- */
/* Examines all nodes after the placements of the plan. Returns NULL if the job has no
 * such group. `name` "" selects the first group with allocations that wait for a node. */
struct nm_group_explanation *explain_group(struct sched_context *context,
                                           const char *name, uint32_t max_nodes);

/* ---- schedulers -------------------------------------------------------------------- */
int generic_process(struct sched_context *context, struct nm_error *reterr);
/* Places a new allocation on the node in `ch`. It replaces `prev`, which the plan has
 * stopped. `why` is the description of the new allocation. */
struct node_choice;
void generic_place_replacement(struct sched_context *context, const struct nm_alloc *prev,
                               const struct nm_task_group *tg,
                               const struct node_choice *ch, const char *why);
int system_process(struct sched_context *context, struct nm_error *reterr);

#endif
