/* SPDX-License-Identifier: Apache-2.0 */
/* sched: decides which allocations run on which nodes. This module is pure: it reads no
 * clock, generates no random numbers of its own, and writes no log and no file. The same
 * input gives the same plan on every machine.
 *
 * One scheduler works on the leader's live state (docs/internals/decisions.md). It keeps
 * a view of the nodes (host/sched/node/view.h) that follows every change of the store, so
 * one placement reads arrays instead of walking through objects. The choice is exact:
 * every feasible node is a candidate (Nomad samples log2 N of them).
 *
 * Callers: the server calls all functions that take a struct sched, on the loop thread.
 * The helper functions at the end of this file can be called on any thread.
 *
 * Reference behavior: Nomad 2.0.5's schedulers "service", "batch", "system" and
 * "sysbatch" (docs/internals/servers.md, "Evaluations", "Deployments";
 * docs/internals/scheduling.md). */
#ifndef SCHED_SCHED_H
#define SCHED_SCHED_H

#include "base/base.h"
#include "model/model.h"

struct store;
struct store_iter;
struct sched;

/* ---- creation and changes of the state ---------------------------------------------
 * sched_new() reads the nodes and allocations of the store. The scheduler borrows the
 * store, which must live longer. Afterwards the caller reports every insert, update and
 * delete of the store with sched_on_change() (call it from store_on_change; tables that
 * do not matter are ignored). `table` is an enum store_table; `old` is NULL for an
 * insert, `new_` for a delete.
 *
 * Reading a large state takes seconds. When another state replaces the current one
 * (store_swap), the thread that creates the state therefore creates a scheduler for it,
 * too, and sched_swap() exchanges the views of the two schedulers. `other` then has the
 * old view, which is freed in batches. No evaluation may be running. */
struct sched *sched_new(const struct store *store);
void sched_free(struct sched *sched); /* `sched` can be NULL. */
/* Reports nodes that are `ready`, but have no connection. Their allocations meet no
 * dependency, and allow no move of other allocations. */
struct sched_presence {
    bool (*is_absent)(const void *arg, const char *node_id);
    const void *arg;
};
void sched_set_presence(struct sched *sched, struct sched_presence presence);
/* Also returns true for a lost node, and for one that a new leader has not found yet.
 * Call it on the loop. On a follower, no node is absent. */
bool sched_node_is_absent(const struct sched *sched, const char *node_id);
/* Returns true if the allocation has become healthy, still is by its last report, and its
 * node is not absent. */
bool sched_alloc_works(const struct sched *sched, const struct nm_alloc *alloc);
/* Returns one of `rows` whose node is absent, and whose job forbids a second copy, or
 * NULL. The servers must then start no update by themselves. `group` can be NULL for all.
 * The result is valid until the store changes. */
const struct store_alloc *sched_find_irreplaceable_alloc(const struct sched *sched,
                                                         struct store_iter rows,
                                                         const char *group);
void sched_swap(struct sched *sched, struct sched *other);
/* Returns true while an evaluation is paused. */
bool sched_is_busy(const struct sched *sched);
/* Frees about `n` nodes and allocations of the scheduler. Returns true when everything is
 * freed, the scheduler included. */
bool sched_free_some(struct sched *sched, size_t n);
void sched_on_change(struct sched *sched, int table, const void *old, const void *new_);

/* ---- one evaluation ---------------------------------------------------------------- */

/* Controls how an evaluation pauses to let other work run on its thread. After each
 * `slice` units of work the scheduler calls pause(). A unit is an allocation that is read
 * or a node that is scored, never time, so that all machines pause at the same points.
 * During pause() the state can change, and the caller can call sched_on_change() and
 * sched_inflight_remove(). pause() returns false if the result is not needed any more;
 * the evaluation then ends early. */
struct sched_pace {
    bool (*pause)(void *arg);
    void *arg;
    uint32_t slice;  /* units of work until the next pause */
    int64_t used_ns; /* time of the task without its pauses; updated by pause() */
};

struct sched_input {
    const struct nm_eval *eval;
    int64_t now_ns; /* wall clock, Unix nanoseconds */
    /* source of ids (allocations, evaluations, deployments) and ports */
    struct nm_rng *rng;
    const struct nm_scheduler_configuration *config; /* NULL: Nomad's defaults */
    const char *region; /* region whose quota limits apply; NULL: "global" */
    bool annotate;      /* fill plan->annotations (for Job.Plan) */
    /* Name of a group whose placement the output explains, or "" for the first group with
     * allocations that wait for a node; NULL: no explanation. */
    const char *explain_group;
    uint32_t explain_nodes; /* maximum number of nodes in the explanation */
    /* The job of a dry run, or NULL. The scheduler treats it as the stored version of the
     * job, and the stored one as an older version. Nothing is written anywhere. */
    const struct nm_job *job;
    const struct sched_pace *pace; /* NULL: no pauses, and the state does not change */
    /* Visit all nodes and allocations, not only those that have changed or can have the
     * best score. The result is the same. */
    bool all_nodes;
    /* the plan counts as in flight when sched_process() returns (see
     * sched_inflight_remove()) */
    bool inflight;
    /* The number of stops and preemptions that the caller writes in the first log entry
     * of a plan; 0: all of them. If a plan has more, other plans can precede its
     * remaining stops in the log. The stops of such a plan therefore have no effect
     * until they are applied. */
    uint32_t first_stops;
    /* Only compute output.order and output.order_due; the plan must not be used. */
    bool order_only;
    bool can_postpone_stops; /* all servers store is_prefetching */
    bool can_list_disks;     /* all servers store earlier_disks */
    bool can_keep_work;      /* all servers apply awaits_successor of a stop */
    /* If the namespace is too large for new allocations: the name of a quota for which
     * they wait. Otherwise NULL. */
    const char *size_quota;
    uint32_t first_slice;   /* the least work before the first pause */
    bool is_namespace_full; /* also true if the evaluation is exempt from size_quota */
};

/* How jobs of a node pool are placed. */
struct sched_pool_rules {
    bool spread;        /* spread over all nodes; false: fill one node after another */
    bool oversubscribe; /* tasks may use up to memory_max                            */
};

/* Returns the scheduler settings of a node pool. Settings that the pool does not specify
 * come from `cluster` (NULL: Nomad's defaults). */
struct sched_pool_rules
sched_pool_rules(const struct store *store, const char *pool,
                 const struct nm_scheduler_configuration *cluster);

/* The result of an evaluation. All objects live in the arena given to sched_process(),
 * except references to stored jobs, which that arena keeps alive.
 *
 *  plan       node_update (stops, and allocations marked as lost or unknown),
 *             node_allocation (new and updated allocations; `job` is NULL for
 *             plan->job), node_preemptions, deployment, deployment_updates,
 *             annotations.  plan->job is the job of the new allocations.  NULL if
 *             there is nothing to change.
 *  eval       updated copy of the input evaluation: status complete, blocked or
 *             failed, status_description, failed_tg_allocs, queued_allocations,
 *             blocked_eval, next_eval, plan_annotations.
 *  evals      list of new nm_eval to create with it: blocked (status blocked),
 *             follow-up (status pending, wait_until).  The caller creates the
 *             evaluations of jobs whose allocations the plan preempts.
 *  explanation  whether each node can run one more allocation of in->explain_group; NULL
 *             if nothing was requested, or the job has no such group.
 *  claims     list of nm_task_group_host_volume_claim: the volumes to which this plan
 *             binds groups with sticky requests, new claims or claims with a new user.
 *  reblock    true if the input evaluation stays blocked, and its stored causes still
 *             apply: return eval to the blocked evaluations without storing it.  If a
 *             cause has changed, eval is also blocked, but reblock is false.
 *  index      index of the state on which the plan is based.
 *  stale      the reason why the plan is not valid any more, because the state changed
 *             during a pause: the job has changed, or a node of the plan was deleted or
 *             has no capacity left.  Nothing is in flight then; run the evaluation again.
 *             NULL: the plan is valid.
 *  work       units of work (sched_pace) that the evaluation took; UINT64_MAX: it ended
 *             early, and the amount is unknown.
 *
 * A plan of up to SCHED_BORROWS changes can point to the ids of nodes and allocations in
 * the state itself: encode it before you return to the event loop. A larger plan keeps
 * these objects alive. If the input has first_stops, that number is the limit. */
#define SCHED_BORROWS 32u
struct sched_output {
    struct nm_plan *plan;
    struct nm_eval *eval;
    struct nm_group_explanation *explanation;
    /* What the groups wait for, and which allocations move; NULL if the job has no
     * settings for that. `order_due`: an evaluation would start further allocations of a
     * group with max_running, or move some. */
    struct nm_job_order *order;
    bool order_due;
    nm_list evals, claims;
    nm_list placed; /* the new allocations of the plan, in the order of their placement */
    bool reblock, inflight;
    uint64_t index, work;
    size_t large_alloc_bytes; /* what `placed` adds to the size of the namespace */
    const char *stale;
};

/* Runs one evaluation and stores the result in *ret. Returns 0, or a negative number with
 * *reterr if the evaluation cannot be processed at all (unknown type or trigger): the
 * caller marks it as failed with that text. */
int sched_process(struct sched *sched, const struct sched_input *in,
                  struct nm_arena *arena, struct sched_output *ret,
                  struct nm_error *reterr);

/* From now on, runs every evaluation a second time with input.all_nodes, and aborts
 * the process if the results differ. This is for tests and the simulator. A build with
 * sanitizers always checks its incremental evaluations in this way. */
void sched_check_choices(struct sched *sched);

/* Removes a plan that is in flight from the view. In flight means decided but not yet
 * applied (output.inflight). While a plan is in flight, its placements use capacity and
 * its stops count as begun, unless the caller writes them in several log entries
 * (input.first_stops). Call this function when the plan was applied or abandoned: the
 * view then agrees with the store again. The plan must stay alive until then. `pace` can
 * be NULL. */
void sched_inflight_remove(struct sched *sched, const struct nm_plan *plan,
                           const struct sched_pace *pace);

/* Returns true if a plan stops this allocation in order to replace it. When a plan is
 * written in several log entries, such a stop names the evaluation (followup_eval_id). If
 * the entry with the replacement is missing, the evaluation runs again and uses this
 * function to find the allocations that still need a replacement. */
bool sched_stop_needs_replacement(const struct nm_alloc *stop);
/* Returns the count of a group of the job, plus the allocations that this region runs for
 * unreachable regions. During a failover, the cost grows with the number of groups. */
int64_t sched_get_group_count(const struct store *store, const struct nm_job *job,
                              const struct nm_task_group *group);
/* Returns true if the allocation was lost, moved or preempted, or has failed, and `job`,
 * the newest version, still lacks its replacement. */
bool sched_alloc_awaits_replacement(const struct store *store,
                                    const struct nm_alloc *alloc,
                                    const struct nm_job *job);

/* Returns true if the servers stopped an allocation of a system or sysbatch job before
 * its work was done: its node was lost or drained, or another job needed the
 * resources. */
bool sched_alloc_was_interrupted(const struct nm_alloc *alloc);
/* Returns true even if the node has returned, and has reported another status. */
bool sched_alloc_was_lost(const struct nm_alloc *alloc);

/* Evaluation triggers. ORDER: a condition that a group waits for has changed. REBALANCE:
 * groups with a rebalance block may move allocations. REBALANCE_ALL: a user requested
 * that all groups move allocations. */
#define SCHED_TRIGGER_ORDER "job-order"
#define SCHED_TRIGGER_REBALANCE "rebalance"
#define SCHED_TRIGGER_REBALANCE_ALL "rebalance-request"
/* The status description of an evaluation that places nothing for its sysbatch job. */
#define SCHED_ONLY_CHECKS_ORDER "created to check the start order"

/* Returns true if the start order delays or prevents allocations of the group. */
bool sched_group_is_delayed(const struct nm_group_order *order);

/* Counters for tests and metrics. */
struct sched_stats {
    size_t nodes, nodes_ready, allocs, classes;
    uint64_t processed, placed, node_scores;
    /* evaluations that began incrementally, and those of them that had to run again */
    uint64_t incremental, repeated;
};
void sched_stats(const struct sched *sched, struct sched_stats *ret);

/* ---- pure helper functions for any thread ------------------------------------------ */

/* Resolves an interpolation target ("${attr.kernel.name}", "${node.class}", or a literal)
 * for a node and stores its value in *ret. Returns false if the node does not have what
 * the target names. */
bool sched_resolve_target(const char *target, const struct nm_node *node,
                          const char **ret);
/* Applies a constraint operator to two resolved operands. Adds its cost to *work, in the
 * units of sched_pace.slice, as do sched_node_meets() and sched_device_meets(). */
bool sched_check_constraint(const char *op, const char *l, const char *r, bool l_found,
                            bool r_found, uint64_t *work);
struct nm_volume_request;
/* Returns the id of the CSI volume that an allocation of this name requests, or NULL if
 * the request is not for a CSI volume. */
const char *sched_csi_volume_id(struct nm_arena *arena, const char *alloc_name,
                                const struct nm_volume_request *request);
bool sched_request_names_volume(const char *alloc_name,
                                const struct nm_volume_request *request,
                                const char *volume);
/* Returns true if the node meets a constraint (or an affinity). */
bool sched_node_meets(const struct nm_node *node, const char *op, const char *ltarget,
                      const char *rtarget, uint64_t *work);
/* Returns true if the target names an attribute that is unique to a node. */
bool sched_target_escapes(const char *target);
/* Returns true if a device group of a node meets a constraint. Attributes have types and
 * units. */
struct nm_node_device_resource;
bool sched_device_meets(const struct nm_node_device_resource *dev, const char *op,
                        const char *ltarget, const char *rtarget, uint64_t *work);
/* Returns true if the datacenter of a node matches one of the job's patterns. */
bool sched_datacenter_matches(const nomad_strings *globs, const char *node_dc);
/* The program that runs the client of a node. */
enum sched_client { SCHED_CLIENT_UNKNOWN, SCHED_CLIENT_OWN, SCHED_CLIENT_NOMAD };
enum sched_client sched_node_client(const struct nm_node *node); /* NULL is allowed */
/* Returns the computed class of a node, "v1:<number>", in arena `arena`. Nodes of one
 * class are alike for feasibility. */
char *sched_computed_class(const struct nm_node *node, struct nm_arena *arena);
/* Returns the computed class and, after a newline, a hash of the state that feasibility
 * also depends on: health of drivers and devices, networks. Nodes with equal results can
 * run the same groups. */
char *sched_state_class(const struct nm_node *node, struct nm_arena *arena);

/* Returns true if the node has status ready, is eligible, and is not draining. */
bool sched_node_ready(const struct nm_node *node);
/* Returns true if the scheduler counts the allocation for its node and its quota. */
bool sched_alloc_holds_resources(const struct nm_alloc *alloc);

/* Returns the name of the driver that runs the task on the node, if this driver is
 * missing or unhealthy there. Otherwise returns NULL. `state` is NULL for a new task; the
 * events of a proxy name the driver that the node has chosen. */
const char *sched_find_faulty_driver(const struct nm_node *node,
                                     const struct nm_task *task,
                                     const struct nm_task_state *state);

/* Returns true if the node has enough resources for all given allocations together.
 * Client-terminal allocations need no resources. On failure *ret_dimension names what is
 * exhausted, in Nomad's words. `ret_used` can be NULL. */
struct sched_used {
    int64_t cpu, memory, memory_max, disk;
};
bool sched_allocs_fit(const struct nm_node *node, const nm_list *allocs,
                      struct sched_used *ret_used, const char **ret_dimension,
                      struct nm_arena *arena);
/* Return the raw score, 0 to 18, of a node with these resources in use, the new
 * allocation included. */
double sched_score_binpack(double node_cpu, double node_mem, double used_cpu,
                           double used_mem);
double sched_score_spread(double node_cpu, double node_mem, double used_cpu,
                          double used_mem);

/* Parses "22,80,8000-8003" to a list of numbers, in order, duplicates included. The list
 * lives in arena `arena`. Returns -EINVAL with Nomad's text on failure. */
int sched_parse_port_ranges(const char *text, struct nm_arena *arena, nm_ints *ret,
                            struct nm_error *reterr);

/* The next attempt for a failed allocation, by the policy of its own job version. */
struct sched_reschedule {
    bool eligible;    /* the policy allows another attempt at failed_at */
    int64_t delay_ns; /* delay of the next attempt */
    int64_t at_ns;    /* failed_at + delay_ns */
    /* `attempted`: attempts within the policy's interval. `limit`: attempts that the
     * policy allows; 0: unlimited. */
    int64_t attempted, limit;
};
struct nm_reschedule_policy;
/* Returns the policy of the allocation's group, or NULL. */
const struct nm_reschedule_policy *sched_reschedule_policy(const struct nm_alloc *alloc);
/* Returns when the last task of the allocation ended (Unix nanoseconds), or 0 if that is
 * not known. */
int64_t sched_alloc_last_event_ns(const struct nm_alloc *alloc);
int64_t sched_reschedule_delay(const struct nm_alloc *alloc);
void sched_reschedule_next(const struct nm_alloc *alloc, int64_t failed_at_ns,
                           struct sched_reschedule *ret);
/* Returns true if the server creates an evaluation for this failed allocation: its group
 * has a policy that allows another attempt, and the servers have not stopped the
 * allocation. */
bool sched_should_reschedule(const struct nm_alloc *alloc, int64_t failed_at_ns);

/* Returns true if the allocation has become healthy, and still works: its tasks run, and
 * its checks pass. DeploymentStatus alone is the verdict of its first seconds. */
bool sched_alloc_is_healthy_now(const struct nm_alloc *alloc);
/* The same for drains and rebalancing: the block `migrate` of `group` decides whether
 * checks count, and not its block `update`. */
bool sched_alloc_serves_move(const struct nm_alloc *alloc,
                             const struct nm_task_group *group);

/* Returns the delay after which a failed allocation of a system job is replaced. The
 * delay grows with the number of its predecessors that failed soon after their start. */
int64_t sched_system_retry_delay(const struct store *store, const struct nm_alloc *alloc);
/* Returns true until ephemeral_disk.retain of a stopped allocation has passed. A
 * successor does not end this time: only the client knows whether it got the data. */
bool sched_alloc_retains_disk(const struct store *store, const struct nm_alloc *alloc,
                              int64_t now_ns);

/* Status predicates that the server uses, too. */
bool sched_alloc_server_terminal(const struct nm_alloc *alloc);
bool sched_alloc_client_terminal(const struct nm_alloc *alloc);
/* server-terminal or client-terminal */
bool sched_alloc_terminal(const struct nm_alloc *alloc);
/* Returns true if an allocation has done its work. The status "complete" does not prove
 * that: an allocation that was killed has this status, too. */
bool sched_alloc_has_succeeded(const struct nm_alloc *alloc);
/* Returns true for the status "failed", and for batch work that its client has killed. */
bool sched_alloc_has_failed(const struct nm_alloc *alloc);
/* Returns true if the allocation has succeeded in the present release of the batch job,
 * so that its work must not run again. */
bool sched_alloc_stays_done(const struct nm_alloc *alloc, const struct nm_job *job);
/* Returns true if batch work of the job's current release has an unknown result. */
bool sched_alloc_awaits_operator(const struct nm_alloc *alloc, const struct nm_job *job);
/* Returns an allocation that `alloc` replaces or awaits, and that has done the same work
 * although it was stopped or lost. Returns NULL if there is none. */
const struct nm_alloc *sched_alloc_find_late_success(const struct store *store,
                                                     const struct nm_alloc *alloc);
/* Returns true if the allocation was stopped or lost, has ended, and stays done. */
bool sched_alloc_is_late_success(const struct nm_alloc *alloc, const struct nm_job *job);
/* Returns an iterator over the tombstones of the allocation's group. */
struct store_iter sched_group_tombstones(const struct store *store,
                                         const struct nm_alloc *alloc,
                                         struct nm_arena *arena);
/* Returns true if a change of its job has stopped the allocation. */
bool sched_alloc_was_stopped_by_update(const struct nm_alloc *alloc);
/* Reasons for the stop of batch work. */
#define SCHED_WHY_DONE "alloc not needed as an earlier alloc has done its work"
#define SCHED_WHY_CLIENT_STOP "alloc was stopped before a snapshot was restored"
/* Returns the index n of a name "job.group[n]", or -1 if the name has none. */
int64_t sched_alloc_index(const char *name);
bool sched_deployment_active(const struct nm_deployment *deployment);
/* Returns true if all unfinished groups of a running deployment (NULL: none) wait for
 * their dependencies. That can take days, so the job can be scaled and restarted. */
bool sched_deployment_only_waits(const struct store *store,
                                 const struct nm_deployment *deployment);
/* Returns true if a repeated schedule starts a group of this job, and the last stable
 * version is another release. A failed update is then held even while nothing runs. */
bool sched_schedule_starts_new_release(const struct store *store,
                                       const struct nm_job *job);
bool sched_deployment_requires_promotion(const struct nm_deployment *deployment);
bool sched_deployment_has_auto_promote(const struct nm_deployment *deployment);
const struct nm_task_group *sched_group(const struct nm_job *job, const char *name);
bool sched_job_stopped(const struct nm_job *job); /* Returns true for NULL, too. */
/* Returns true if jobs of this type can preempt. `cluster` can be NULL. */
bool sched_may_preempt(const struct nm_scheduler_configuration *cluster,
                       const char *type);

#endif
