/* SPDX-License-Identifier: Apache-2.0 */
/* The reconciler compares a job's specification with its existing allocations, their
 * nodes and the deployment, and returns what must change. It changes neither the plan nor
 * the view (docs/internals/scheduling.md; docs/internals/servers.md, "Deployments").
 *
 * Every allocation of a group is a struct group_alloc with a set of marks (RA_*). A
 * "class" is the set of all allocations with a certain mark, so differences and unions
 * are computed by setting and clearing bits. */
#ifndef SCHED_RECONCILE_H
#define SCHED_RECONCILE_H

#include "sched/settled.h"

enum {
    RA_UNTAINTED = 1 << 0,
    RA_MIGRATE = 1 << 1,
    RA_LOST = 1 << 2,
    RA_DISCONNECTING = 1 << 3,
    RA_RECONNECTING = 1 << 4,
    RA_IGNORE = 1 << 5,
    RA_EXPIRING = 1 << 6,
    RA_NOW = 1 << 7, /* is replaced now, because it failed or its node is disconnected */
    RA_LATER = 1 << 8,  /* is rescheduled at .at_ns */
    RA_CANARY = 1 << 9, /* is a canary of the active deployment */
    RA_STOP = 1 << 10,  /* the plan stops it already */
    RA_GONE = 1 << 11,  /* is ignored in all further steps */
    RA_DESTRUCTIVE = 1 << 12,
    RA_INPLACE = 1 << 13,
    RA_CLASSES = RA_UNTAINTED | RA_MIGRATE | RA_LOST | RA_DISCONNECTING |
                 RA_RECONNECTING | RA_IGNORE | RA_EXPIRING
};

struct group_alloc {
    const struct nm_alloc *alloc;
    int64_t index;
    unsigned marks; /* RA_* */
    int64_t at_ns;
    bool is_reconnected; /* its client is back, and this evaluation keeps it */
};

struct planned_stop {
    const struct nm_alloc *alloc;
    const char *client_status, *why, *followup;
    bool awaits_successor; /* its predecessor keeps running (see kept.c) */
};

struct reconcile_placement {
    const char *name;
    const struct nm_task_group *tg;
    const struct nm_alloc *prev; /* the allocation that this one replaces, or NULL */
    /* allocation that stops when this one is placed (destructive update) */
    const struct nm_alloc *stop;
    nomad_strings awaited; /* IDs of further allocations that must end first */
    /* the job version to run while the newest one waits or is held; NULL: the newest */
    const struct nm_job *job;
    bool keeps_deployment; /* with `job`: it joins the deployment of `prev` */
    bool reschedule, canary;
    bool prev_stopped; /* `prev` is already stopped (see alloc_lacks_replacement()) */
    /* An additional allocation, not a replacement; `prev` only provides the disk. */
    bool adds;
    bool forced; /* a user requested it: it is placed even if the deployment has failed */
    const char *why; /* DesiredDescription of the new allocation; NULL: none */
    /* number of further allocations like this one, which are counted but not listed */
    int64_t more;
    /* The group whose max_parallel this placement counts for, or NULL. */
    struct reconcile_group *slot_owner;
    /* If positive, this update has no slot. It takes place only if at least this many
     * missing instances of its group find no node. */
    int64_t needs_unplaced;
};

/* The maximum number of new allocations that one evaluation lists individually. A job can
 * request more: the next evaluation places the rest, or they wait for the blocked
 * evaluation. */
#define PLACES_MAX (INT64_C(1) << 16)

enum update_kind { UPDATE_IGNORE, UPDATE_DESTRUCTIVE, UPDATE_INPLACE };

struct reconciler {
    struct sched_context *context;
    const struct nm_job *job; /* can be NULL or stopped */
    bool batch;
    const struct nm_deployment *old_deployment;
    /* a copy that can be changed, or a new deployment */
    struct nm_deployment *deployment;
    bool created, paused, failed;
    bool has_shrunk; /* a desired_total of `deployment` is less than the stored one */
    bool regions;    /* this version of the job is deployed in several regions */
    /* Changed data has created this version. That can happen during an update, so the
     * instances that this update has taken down count for max_parallel. */
    bool rolls_out_data;
    /* The changes that the plan must contain. */
    struct planned_stop *stop;
    size_t n_stop, cap_stop;
    struct reconcile_placement *place;
    size_t n_place, cap_place;
    struct reconcile_placement *destroy;
    size_t n_destroy, cap_destroy;
    nm_list inplace, attributes, disconnect, reconnect; /* struct nm_alloc */
    nm_list deployment_updates;                         /* nm_deployment_status_update */
    nm_list followups;
    nm_dict desired;        /* group -> nm_desired_updates */
    nm_list groups;         /* struct reconcile_group: those of the job, in its order */
    nm_list removed_groups; /* those that only older versions have */
};

/* An update replaces the outdated allocations in this order. */
enum update_rank {
    UPDATE_BROKEN,   /* does not work now */
    UPDATE_UNPROVEN, /* works, but was not judged as healthy */
    UPDATE_HEALTHY,
};
enum update_rank alloc_get_update_rank(const struct sched_context *context,
                                       const struct nm_alloc *alloc);

/* How many allocations an update can replace now. During a revert, only the allocations
 * that it has created delay the replacement of broken ones: it must not wait for an
 * original that the bad version keeps from working. */
struct update_slots {
    int64_t any, broken; /* any <= broken */
};

/* Recognizes a revert. Both members are create indexes. */
struct update_ages {
    uint64_t newest_taker;  /* of the allocations that take a slot, but are not new */
    uint64_t oldest_broken; /* of the outdated ones; UINT64_MAX: there is none */
};
/* Returns true if the group has the tasks of its last stable version. Without such a
 * version, returns true if the update keeps allocations that are older than the broken
 * ones. */
bool group_is_reverted(struct sched_context *context, const struct nm_task_group *tg,
                       struct update_ages ages);

/* Returns true if an allocation that this plan updates in place counts toward
 * max_parallel at once. Otherwise it counts only from the next evaluation. */
bool reconciler_inplace_takes_slot(const struct reconciler *reconciler,
                                   const struct nm_alloc *alloc);

struct reconcile_names;

/* One task group and its allocations. */
struct reconcile_group {
    struct reconciler *reconciler;
    const char *name;
    const struct nm_task_group *tg;
    const struct settled_group *settled; /* the instances that are not in `v` */
    struct group_alloc *v;
    size_t n;
    struct nm_desired_updates *desired;
    struct nm_deployment_state *ds;
    bool existing; /* the deployment already had the group */
    /* The missing instances that this evaluation places, and those without a node. */
    int64_t missing, unplaced;
    /* Set while other regions are unreachable. `own_count` is the group's count without
     * failover. `failover` is the description for the allocations beyond that count, or
     * NULL if there are none. */
    int64_t own_count;
    const char *failover;
    /* What the group waits for (order/order.h), or NULL if the job has no start order. */
    struct nm_group_order *order;
};

/* Computes all changes of the job. `deployment` is the latest one of the job, or NULL. */
void reconcile_job(struct reconciler *reconciler, struct sched_context *context,
                   const struct nm_deployment *deployment);
/* Returns true if the node exists and is in a datacenter and the node pool of `job`. */
bool node_matches_job(struct sched_context *context, const struct nm_node *node,
                      const struct nm_job *job);
/* Returns true if the new job version replaces the tasks of the group instead of updating
 * them in place. */
bool update_is_destructive(struct sched_context *context, const struct nm_job *old,
                           const struct nm_task_group *tg);
/* Compares an allocation with the current version of its job and returns whether it stays
 * as it is, is replaced, or is updated in place. In the last case the updated copy is
 * stored in *ret. See generic.c. */
enum update_kind alloc_compare_with_job(struct sched_context *context,
                                        const struct nm_alloc *alloc,
                                        const struct nm_task_group *tg,
                                        struct nm_alloc **ret);

/* Returns the allocation that does the work of `alloc` now: `alloc` itself, or the
 * predecessor for which it waits. Returns NULL if none runs, or if `alloc` is NULL. */
const struct nm_alloc *alloc_find_working(const struct sched_context *context,
                                          const struct nm_alloc *alloc);
/* Returns true if an allocation on another node runs until the downloads of `alloc` have
 * succeeded. */
bool alloc_keeps_remote_work(const struct sched_context *context,
                             const struct nm_alloc *alloc);
/* Returns true if the node of the allocation is disconnected, down or deleted. Runs in
 * the thread of the evaluation, and keeps no pointer. */
bool alloc_is_unreachable(const struct sched_context *context,
                          const struct nm_alloc *alloc);

/* ---- deployments, for system jobs, too --------------------------------------------- */
enum alloc_health { ALLOC_HEALTH_UNKNOWN, ALLOC_HEALTHY, ALLOC_UNHEALTHY };
enum alloc_health alloc_get_health(const struct nm_alloc *alloc);
/* Returns true if a new allocation uses one of the max_parallel slots of its update. */
bool alloc_uses_update_slot(const struct nm_alloc *alloc);
/* Returns true if changes of the group use deployments: it needs an update block with a
 * max_parallel other than 0. */
bool task_group_uses_deployments(const struct nm_task_group *tg);
/* Chooses the deployment that applies: `deployment`, the latest of the job, unless it
 * belongs to another version or has succeeded. Cancels a deployment that the job has
 * superseded. If several regions deploy together, nothing changes before this region has
 * a deployment that is running. */
void reconciler_choose_deployment(struct reconciler *reconciler,
                                  const struct nm_deployment *deployment);
void reconciler_new_deployment(struct reconciler *reconciler);
/* Creates the deployment state of a group from its update block. Does not add the state
 * to a deployment. */
struct nm_deployment_state *reconciler_new_group_state(struct reconciler *reconciler,
                                                       const struct nm_task_group *tg);
/* Updates the status of the deployment. `complete` means that nothing is left to do and
 * all allocations are healthy. */
void reconciler_finish_deployment(struct reconciler *reconciler, bool complete);

/* ---- functions shared by the files of the reconciler ------------------------------- */
void reconciler_stop_alloc(struct reconciler *reconciler, const struct nm_alloc *alloc,
                           const char *status, const char *reason, const char *followup);
/* Stops all allocations with the mark and removes them from every class. */
size_t group_stop_allocs(struct reconcile_group *group, unsigned mark, const char *status,
                         const char *reason);
void group_classify_allocs(struct reconcile_group *group); /* reconcile_classify.c */
void group_find_reschedulable(struct reconcile_group *group);
void group_handle_reconnected(struct reconcile_group *group);
/* Stores the reconnection of outdated allocations. Call this function only if the update
 * is held, so that the plan does not replace them. */
void group_record_held_reconnections(struct reconcile_group *group);
/* Returns true if the allocation was stopped for another copy after a reconnection. */
bool alloc_was_discarded(const struct nm_alloc *alloc);
void group_handle_disconnected(struct reconcile_group *group);
void group_delay_lost(struct reconcile_group *group, bool *ret_any);
void group_create_followups(struct reconcile_group *group);
/* Returns true if the job or the group was stopped in a version after the allocation's.
 * The allocation's unfinished work then no longer matters to the job. */
bool job_was_stopped_since(const struct reconciler *reconciler,
                           const struct nm_alloc *alloc);
/* Returns true if a lost allocation can still be running, because its client stops it
 * only after stop_on_client_after. A follow-up evaluation replaces it at that time. */
bool alloc_waits_for_client_stop(const struct sched_context *ctx,
                                 const struct nm_alloc *alloc);
/* Returns the allocations that have the mark. */
struct group_alloc **group_collect_allocs(struct reconcile_group *group, unsigned mark,
                                          size_t *ret_n);
/* Creates follow-up evaluations for the times v[i]->at_ns; times within
 * RESCHEDULE_BATCH_NS of each other share an evaluation. Calls fn for each allocation
 * with its evaluation. */
void group_batch_followups(struct reconcile_group *group, struct group_alloc **v,
                           size_t count, const char *trigger, const char *reason,
                           void (*fn)(struct reconcile_group *group,
                                      struct group_alloc *alloc, struct nm_eval *eval));

/* ---- reconcile_disconnect.c -------------------------------------------------------- */
int64_t
task_group_lost_after_ns(const struct nm_task_group *tg); /* nanoseconds; 0: at once */
bool task_group_replaces_lost(const struct nm_task_group *tg);
/* Returns true if the last entry in the allocation's alloc_states is "unknown", which
 * means that the scheduler has made no decision about it since. */
bool alloc_was_unknown(const struct nm_alloc *alloc);
int64_t
alloc_unknown_since_ns(const struct nm_alloc *alloc); /* Unix nanoseconds; 0: never */
/* Marks an unknown allocation RA_NOW if its replacement is due. */
void group_replace_unknown(struct reconcile_group *group, struct group_alloc *alloc);

/* ---- kept.c ------------------------------------------------------------------------ */
/* Returns true if only the scheduler can end the wait of the allocation's predecessor. */
bool alloc_awaits_placement(const struct nm_alloc *alloc);
/* Keeps the predecessors of the group's stopped allocations running if a replacement is
 * wanted, and releases the others. The group's decisions begin at the given positions in
 * the reconciler's lists. If `is_delayed`, a later evaluation lists the replacements. */
void group_decide_kept_work(struct reconcile_group *group, size_t first_stop,
                            size_t first_place, bool is_delayed);

/* ---- reconcile_settled.c ----------------------------------------------------------- */
/* Returns how a live allocation can be settled, apart from its node and its namesakes. */
enum settled_kind reconciler_classify_settled(const struct reconciler *reconciler,
                                              const struct nm_task_group *tg,
                                              const struct nm_alloc *alloc);
/* Stores which of the instances the next evaluation can skip. */
void reconciler_settle_instances(const struct reconciler *reconciler);

/* ---- reconcile_excess.c ------------------------------------------------------------ */
/* Returns how many allocations have the mark and are not stopped. */
size_t group_count_live(const struct reconcile_group *group, unsigned mark);
/* Returns true while canaries of the group wait for their promotion. */
bool group_has_unpromoted_canaries(const struct reconcile_group *group);
/* Returns true if a later job version has lowered the count to or below the index of the
 * allocation. An instance that has kept a high index through an update is not dropped. */
bool group_has_dropped(const struct reconcile_group *group,
                       const struct group_alloc *alloc);
/* Returns true if the allocation counts towards the count of the group. */
bool group_counts_alloc(const struct reconcile_group *group,
                        const struct group_alloc *alloc);
int64_t group_count_kept(const struct reconcile_group *group);
/* Returns true if a newer allocation with the same name as `alloc` exists and was not
 * stopped. */
bool group_alloc_is_replaced(const struct reconcile_group *group,
                             const struct group_alloc *alloc);
/* Stops the allocations that exceed the count of the group, and the lost ones. */
void group_stop_excess(struct reconcile_group *group);
/* Removes the planned update that records the allocation's next reschedule attempt. */
void reconciler_remove_attempt(struct reconciler *reconciler,
                               const struct nm_alloc *alloc);

/* Computes the changes of one group. Returns true if the deployment of the group is
 * complete. */
bool group_reconcile(struct reconcile_group *group); /* reconcile_group.c */
/* Returns the description of an allocation that runs only because another region is
 * unreachable, or NULL if it is one of the group's own. */
const char *group_explain_alloc(const struct reconcile_group *group, const char *name);

extern const char WHY_NOT_NEEDED[], WHY_SCHEDULE[], WHY_LOST[], WHY_MIGRATING[],
    WHY_UPDATING[], WHY_RECONNECTED[], WHY_RESCHEDULED[], WHY_UNKNOWN[], WHY_TAINTED[],
    WHY_FAILOVER[], WHY_REGION_BACK[];

/* ---- alloc_names.c: indexes of names "job.group[n]" -------------------------------- */
#define NAME_INDEX_MAX (INT64_C(1) << 20) /* indexes beyond this are not tracked */
struct reconcile_names {
    struct nm_arena *arena;
    const char *job, *group;
    int64_t count;
    uint8_t *used;
    int64_t size, lowest; /* size of `used`; all indexes below `lowest` are used */
};
void names_init(struct reconcile_names *names, struct nm_arena *arena, const char *job,
                const char *group, int64_t count,
                const struct reconcile_group *reconcile_group, unsigned marks);
char *names_format(const struct reconcile_names *names, int64_t i);
/* Marks index `i` as used. Returns false if it already was. */
bool names_reserve(struct reconcile_names *names, int64_t i);
/* Returns the free name with the lowest index and marks it as used. */
const char *names_reserve_next(struct reconcile_names *names);
nomad_strings names_reserve_canaries(struct reconcile_names *names, int64_t n,
                                     const struct reconcile_group *group);
/* Gives a replacement the lowest free name if another instance already uses its
 * predecessor's name. This happens with a promoted canary in a group that is below its
 * count. The placements of the group begin at r->place[first_place] and
 * r->destroy[first_destroy]. */
void group_rename_duplicates(struct reconcile_group *group,
                             const struct reconcile_names *names, size_t first_place,
                             size_t first_destroy);
/* Lets the same placements wait for the stopping allocations that have their names. */
void group_await_namesakes(struct reconcile_group *group, size_t first_place,
                           size_t first_destroy);

#endif
