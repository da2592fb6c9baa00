/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the context of a log entry that is being applied (struct fsm_tx), and the
 * helpers that the files of the module fsm share. */
#ifndef FSM_INTERNAL_H
#define FSM_INTERNAL_H

#include "fsm/fsm.h"

/* The entry that is being applied. Its decoded request belongs to this entry alone, so an
 * apply function can change it in place and store it, or parts of it. */
struct fsm_tx {
    struct store *store;
    uint64_t index;
    struct nm_arena *arena;  /* arena of the request */
    struct fsm_facts *facts; /* may be NULL */
    struct fsm_result *res;
    /* Set if the job is registered in several regions. */
    const struct nm_rollout *rollout;
    nm_list parts; /* arenas created by shared_groups.c */
};

void job_health_delete(struct fsm_tx *tx, const struct nm_job *job);

/* Stores an object and adds a fact. */
void tx_put(struct fsm_tx *tx, enum store_table table, const void *obj,
            enum fsm_fact_kind kind, const void *old);
/* Like tx_put, and drops the caller's own reference (of NM_MAKE or NM_COPY(NULL)). */
void tx_put_owned(struct fsm_tx *tx, enum store_table table, void *obj,
                  enum fsm_fact_kind kind, const void *old);
void tx_delete(struct fsm_tx *tx, enum store_table table, const void *obj,
               enum fsm_fact_kind kind);
/* Stores an object without a fact and drops the caller's reference. */
void tx_put_silent(struct fsm_tx *tx, enum store_table table, void *obj);
/* Rejects the command with an error. Returns the code for the apply function. */
int tx_fail(struct fsm_tx *tx, int http, const char *fmt, ...) NM_PRINTF(3, 4);

/* apply_eval.c */
void eval_upsert(struct fsm_tx *tx, const struct nm_eval *src);
void eval_upsert_all(struct fsm_tx *tx,
                     const nm_list *evals); /* and updates job statuses */
void eval_upsert_if_any(struct fsm_tx *tx,
                        const struct nm_eval *eval); /* NULL is allowed */

/* job_status.c: updates the start order and the queue for a new version of a job, which
 * is not stored yet. `old` is NULL if the job is new. */
void job_order_update_for_job(struct fsm_tx *tx, const struct nm_job *job,
                              const struct nm_job *old);
/* Adds a dead child to the queue of its parent, because `eval` can start it again. */
void job_enqueue_for_retry(struct fsm_tx *tx, const struct nm_eval *eval);
void job_order_delete(struct fsm_tx *tx, const struct nm_job *job);

/* apply_job.c. keep_version: an internal field has changed, not the specification. */
void job_upsert(struct fsm_tx *tx, const struct nm_job *job,
                const struct nm_job_submission *sub, bool keep_version);
void job_set_stability(struct fsm_tx *tx, const char *ns, const char *id,
                       uint64_t version, bool stable);

/* job_status.c */
const char *job_compute_status(struct store *store, const struct nm_job *job,
                               bool eval_delete);
/* Returns a copy of the job in which the caller can change the status and the numeric
 * fields. The copy shares everything else with `old`. Release it with nm_unref. */
struct nm_job *job_copy_shared(const struct nm_job *old);
/* Computes the status of the job again, or sets it to `force` if that is not NULL. */
void job_update_status(struct fsm_tx *tx, const char *ns, const char *id,
                       bool eval_delete, const char *force);
/* Jobs that an entry has changed. The status of each is updated once, in the order of the
 * first change. */
struct touched_jobs {
    struct nm_map *map;
    /* Key and value that were added last, because most entries concern one job. */
    char *last_key;
    bool last_is_forced;
};
void touched_jobs_add(struct touched_jobs *jobs, const char *ns, const char *id,
                      const char *force);
void touched_jobs_update(struct fsm_tx *tx, struct touched_jobs *jobs, bool eval_delete);
void summary_count_child(struct fsm_tx *tx, const struct nm_job *child, const char *from,
                         const char *to);

/* summary.c: update the summary of a job after a change of the job, an allocation or an
 * evaluation */
void summary_update_for_job(struct fsm_tx *tx, const struct nm_job *job);
void summary_update_for_alloc(struct fsm_tx *tx, const struct nm_alloc *alloc,
                              const struct nm_alloc *old);
void summary_update_for_eval(struct fsm_tx *tx, const struct nm_eval *eval);

/* Returns a copy of a child job that shares the groups of `other`, or NULL if their
 * groups differ. `other` can be NULL. (shared_groups.c) */
struct nm_job *job_copy_sharing(const struct nm_job *job, const struct nm_job *other);
/* Returns a copy of a job that shares `groups` as its task groups. The list must not be
 * empty. */
struct nm_job *job_copy_with_groups(const struct nm_job *job, const nm_list *groups);
/* Returns a copy of `row` whose arena has no unused space, and drops the caller's
 * reference to `row`. */
void *row_take_compact(const struct nomad_schema *schema, void *row);

/* kept_variables.c */
void kept_variables_on_stable(struct fsm_tx *tx, const struct nm_job *job);
void kept_variables_on_stop(struct fsm_tx *tx, const struct nm_job *job);
void kept_variables_on_revert(struct fsm_tx *tx, const struct nm_job *stable);
void kept_variables_before_write(struct fsm_tx *tx,
                                 const struct nm_variable_encrypted *variable);
/* `old` is NULL for a new policy, and `now` for a deleted one. */
void kept_variables_on_policy(struct fsm_tx *tx, const struct nm_acl_policy *old,
                              const struct nm_acl_policy *now, bool keeps_rejections);
void kept_variables_on_write(struct fsm_tx *tx,
                             const struct nm_variable_encrypted *variable);
void kept_variables_delete_for_job(struct fsm_tx *tx, const struct nm_job *job);
void kept_variables_delete_for_path(struct fsm_tx *tx, const char *ns, const char *path);

/* apply_alloc.c */
void alloc_upsert(struct fsm_tx *tx, struct nm_alloc *alloc_take,
                  struct touched_jobs *jobs);
/* Deletes the allocation. If its tasks can still run and `tombstone_time` is not 0,
 * stores a tombstone (server/order/tombstones.c). */
void alloc_delete(struct fsm_tx *tx, const struct nm_alloc *alloc,
                  int64_t tombstone_time);
struct nm_desired_transition;
void alloc_set_transition(struct fsm_tx *tx, const struct nm_alloc *old,
                          const struct nm_desired_transition *transition, int64_t now_ns);

/* apply_deployment.c */
void deployment_upsert(struct fsm_tx *tx, struct nm_deployment *d_take);
int deployment_update_status(struct fsm_tx *tx,
                             const struct nm_deployment_status_update *update);
void deployment_count_alloc(struct fsm_tx *tx, const struct nm_alloc *alloc,
                            const struct nm_alloc *old);

/* apply_csi_volume.c: adds a claim that its node has reported after a restore. */
void csi_volume_recover_claim(struct fsm_tx *tx,
                              const struct nm_csi_volume_claim_request *req);

/* apply_csi_plugin.c: update the storage plugins after a change of a node or a job (`now`
 * is NULL: it was deleted), an allocation, or the count of a system job. */
void csi_plugin_update_for_node(struct fsm_tx *tx, const struct nm_node *old,
                                const struct nm_node *now);
void csi_plugin_update_for_job(struct fsm_tx *tx, const struct nm_job *old,
                               const struct nm_job *now);
void csi_plugin_update_for_alloc(struct fsm_tx *tx, const struct nm_alloc *al);
void csi_plugin_update_for_summary(struct fsm_tx *tx, const struct nm_job *job,
                                   const struct nm_job_summary *summary);

/* apply_namespace.c */
int namespace_check_quotas(struct fsm_tx *tx, const nm_list *namespaces);
int variable_check_quota(struct fsm_tx *tx, const struct nm_var_apply_state_request *req,
                         const struct nm_variable_encrypted *old);

/* apply_service.c: deletes the intentions that name a namespace, so that a later
 * namespace of the same name inherits no access. */
void tx_delete_intentions(struct fsm_tx *tx, const char *ns);
/* apply_job.c: stops the dead jobs of a deleted namespace. They can otherwise start again
 * by themselves, such as by a scaling policy, in a later namespace of the same name. */
void tx_stop_dead_jobs(struct fsm_tx *tx, const char *ns);

/* init.c: encodes a row; an allocation without its job */
void fsm_encode_row(enum store_table table, const void *obj, struct nm_buf *out);

/* apply_<x>.c: one function per row of commands.tbl.h */
#define C(name, number, object) int apply_##name(struct fsm_tx *tx, struct object *req);
#include "fsm/commands.tbl.h"
#undef C

#endif
