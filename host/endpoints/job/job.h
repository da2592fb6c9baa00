/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions that the RPC methods Job.* share: the admission of submitted
 * jobs, and the registration that Register, Revert and Scale use. */
#ifndef ENDPOINTS_JOB_JOB_H
#define ENDPOINTS_JOB_JOB_H

#include "endpoints/access/admit.h"
#include "jobspec/admission/governance.h"
#include "jobspec/jobspec.h"

static inline bool job_is_periodic(const struct nm_job *job)
{
    return job->periodic != NULL;
}
/* Returns true for a job that only serves as a template. Jobs dispatched from it are not
 * parameterized. */
static inline bool job_is_parameterized(const struct nm_job *job)
{
    return job->parameterized_job != NULL && !job->dispatched;
}
static inline bool job_has_allocations_of_its_own(const struct nm_job *job)
{
    return !job_is_periodic(job) && !job_is_parameterized(job);
}

/* ---- job_admit.c ------------------------------------------------------------------- */
/* The result of a validation: the job as the server stores it, with its defaults and
 * additions, and the messages for the caller. */
struct job_checked {
    struct nm_job *job;
    nomad_strings warnings, errors;
    struct nm_error e; /* set if the job could not be completed */
};
/* Adds defaults to a job and validates it. Returns true if `ret` is already filled in.
 * For a large job, returns false; a worker thread then does the work, and `done` is
 * called afterward. `in` is not changed. `ret` must live as long as the call; the results
 * are in the call's memory. */
bool job_validate_start(struct endpoint_call *call, const struct nm_job *in,
                        struct job_checked *ret,
                        void (*done)(struct endpoint_call *call));
/* The state of job_admit(). The caller sets the first members, and reads the others. */
struct job_admission {
    /* Makes the caller's last changes to the validated job. It runs again after a policy
     * has changed the job. */
    int (*prepare)(struct endpoint_call *call, struct nm_job *job,
                   struct nm_error *error);
    void (*done)(struct endpoint_call *call);
    /* The job is a version from the state, and keeps the members that the servers own. */
    bool is_stored_version;
    bool is_scaling;       /* the request cannot remove auto_revert */
    bool is_regional_copy; /* see job_is_regional_copy() */
    /* Also admits the counts of other regions, which a failover can start here. */
    bool examines_takeover;
    struct admit_request request; /* only the flags are set by the caller */
    bool is_patched;              /* policy plugins have changed the job */
    struct job_checked result;
    nomad_strings warnings;      /* of the validation and of the policies */
    const struct nm_job *stable; /* the earlier version that the admission examines */
    bool is_stable_undecided;    /* a policy has given no answer about `stable` */
    nm_list refused; /* struct nm_job: stable versions to clear, the newest first */
    void (*on_cleared)(struct endpoint_call *call);
    /* For each group, the reason why all nodes refuse its static ports, or NULL. The
     * array is NULL unless job_check_ports() has asked the nodes. */
    const char **port_rejections;
};
/* Completes a submitted job for this region, validates it, and admits it (admit.h). Calls
 * admission->done, possibly before it returns, or fails the call. `admission` must be in
 * the call's memory. */
void job_admit(struct endpoint_call *call, const struct nm_job *in,
               struct job_admission *admission);
/* Admits the latest stable version, which can return while result.job is deployed. Then
 * calls `done` of the call's job_admission, or fails the call. job_admit() does this. */
void job_admit_rollback(struct endpoint_call *call);
/* With `examines_takeover`, examines the job with the counts of other regions, which a
 * failover can start here. Continues with job_admit_rollback(). */
void job_admit_takeover(struct endpoint_call *call);
/* Clears the stability of the versions that the admission has refused, and calls `done`,
 * possibly before it returns. Call it after all other checks of the write. */
void job_clear_refused_versions(struct endpoint_call *call,
                                void (*done)(struct endpoint_call *call));
/* Returns the newest stable version that is older than `limit` (NULL: no limit), or NULL.
 */
const struct nm_job *job_find_rollback_version(struct endpoint_call *call,
                                               const struct nm_job *job,
                                               const struct nm_job *limit);
/* Returns true if the stored job has newer data than its last stable version. */
bool job_has_unproven_data(struct endpoint_call *call, const struct nm_job *job);
/* Returns true if the deployment of the stored job has failed, and its data cannot be the
 * cause. Job.Revert then creates a version even without a change, because only a new
 * deployment replaces the allocations that the failed one has left. */
bool job_has_failed_update(struct endpoint_call *call, const struct nm_job *job);
/* Returns the admit_request.origin for a version that a rollback can restore: the stored
 * job if it runs the same release, else NULL. */
const struct nm_job *job_find_rollback_origin(struct endpoint_call *call,
                                              const struct nm_job *version);
/* Fails if `old` (NULL: no job) does not have the job modify index `expected`. */
int job_check_modify_index(const struct nm_job *old, uint64_t expected,
                           struct nm_error *error);
/* Compares a job with the stored one and sets *ret_same. Returns true if *ret_same is
 * already set. For a large job, returns false; a worker thread then does the work, and
 * `done` is called afterward. `ret_same` must be valid as long as the call. */
bool job_compare_start(struct endpoint_call *call, const struct nm_job *old,
                       const struct nm_job *job, bool *ret_same,
                       void (*done)(struct endpoint_call *call));
/* Writes the configuration of the job's gateways, which all instances of a gateway share,
 * to the catalog of the mesh. Returns true if there is nothing to write. Otherwise
 * returns false; then `done` is called, or the call fails. (job_gateways.c) */
bool job_write_gateways(struct endpoint_call *call, const struct nm_job *job,
                        void (*done)(struct endpoint_call *call));
/* Gives `job` the version and indexes that it gets as the successor of `old`. */
void job_set_next_version(struct nm_job *job, const struct nm_job *old);
/* Runs the scheduler as if `job` were stored, and changes nothing. `modify_index` is 0
 * for a new or unchanged job. `arena` receives the result. The caller is a fiber_task.
 * (job_plan.c) */
int job_schedule_dry(struct endpoint_call *call, const struct nm_job *job,
                     uint64_t modify_index, const struct sched_pace *pace,
                     struct nm_arena *arena, struct sched_output *ret,
                     struct nm_error *reterr);
/* Fails the call if `job` would stop running work for a group that the nodes reject.
 * Otherwise calls `done`, possibly before it returns. (job_drivers.c) */
void job_check_drivers(struct endpoint_call *call, const struct nm_job *job,
                       void (*done)(struct endpoint_call *call));
/* Returns why a task of the group cannot read a variable that it needs, or NULL. `work`
 * starts at 0, and limits the searches in all groups of a job. (job_variables.c) */
const char *job_find_denied_variable(struct endpoint_call *call, const struct nm_job *job,
                                     const struct nm_task_group *group, size_t *work);
/* Adds a warning for each group with such a task. (job_variables.c) */
void job_warn_of_variables(struct endpoint_call *call, const struct nm_job *job,
                           nomad_strings *warnings);
/* Returns the printable text for a node's answer to ClientAllocations.Validate. */
const char *job_format_rejection(struct nm_arena *arena, const char *node_id,
                                 const char *answer);
/* Sets port_rejections in the call's admission. Then calls `done`, possibly before it
 * returns. (job_ports.c) */
void job_check_ports(struct endpoint_call *call, const struct nm_job *job,
                     void (*done)(struct endpoint_call *call));
/* Adds a warning to the call's admission for each group with a port rejection that gets
 * new allocations in the scheduler's `output`, now or after a wait. (job_ports.c) */
void job_warn_of_ports(struct endpoint_call *call, const struct nm_job *job,
                       const struct sched_output *output);
/* Returns true if the node is ready, and its pool, datacenter and namespaces match the
 * job. (job_ingress.c) */
bool node_is_available_to_job(const struct nm_node *node, const struct nm_job *job);
/* Adds a warning to the call's admission if the scheduler's `output` stops running
 * allocations and finds no nodes for their successors. (job_drivers.c) */
void job_warn_of_stops(struct endpoint_call *call, const struct nm_job *job,
                       const struct sched_output *output);
/* Checks that the stored job (NULL: none) can be updated to `job`. */
int job_check_update(const struct nm_job *old, const struct nm_job *job,
                     struct nm_error *error);
/* Sets the IDs of scaling policies. Policies that exist in the stored job (NULL: none)
 * keep their ID. */
void job_set_scaling_policy_ids(struct endpoint_call *call, struct nm_job *job,
                                const struct nm_job *old);
/* Returns "2 warnings:\n\n* a\n* b", or "". */
char *job_format_warnings(struct nm_arena *arena, const nomad_strings *strings);
/* These functions return true if the request is allowed. Otherwise they answer the call
 * with an error and return false. */
bool job_check_registration_enabled(struct endpoint_call *call);
bool job_check_eval_priority(struct endpoint_call *call, int64_t priority);
/* Returns a copy of the submitted source of the job. Returns NULL and adds a warning if
 * it is too large to be stored. */
struct nm_job_submission *job_copy_submission(struct endpoint_call *call,
                                              const struct nm_job_submission *in,
                                              nomad_strings *warnings);

/* ---- rpc_job.c --------------------------------------------------------------------- */
/* Prepares a validated job to replace the stored one, with the options of `in`. Plans and
 * registrations both use this function, so that they judge the same job. */
int job_prepare_update(struct endpoint_call *call,
                       const struct nm_job_register_request *in, struct nm_job *job,
                       struct nm_error *error);
/* Registers req->job and answers the call with a nm_job_register_response. The request
 * must be in the call's memory. */
void job_register(struct endpoint_call *call, const struct nm_job_register_request *req);
/* Like job_register(), for a copy of a stored version, and only in this region. */
void job_register_stored_version(struct endpoint_call *call,
                                 const struct nm_job_register_request *req);

/* ---- job_retry.c ------------------------------------------------------------------- */
/* Evaluates the job and reschedules its failed allocations immediately, ignoring the
 * limits of their reschedule policy. With `all`, this includes allocations that would be
 * rescheduled later anyway. */
void job_reschedule_failed(struct endpoint_call *call, const struct nm_job *job, bool all,
                           struct nm_eval *eval,
                           void (*done)(struct endpoint_call *call, uint64_t index,
                                        const struct fsm_result *res));

/* ---- job_templates.c --------------------------------------------------------------- */
/* Copies template_version of each group from the stored job (NULL: none), so that a
 * registration neither starts a rollout nor undoes one. */
void job_keep_template_versions(struct nm_job *job, const struct nm_job *old);
void job_roll_out_templates(struct endpoint_call *call);

/* ---- job_deregister.c -------------------------------------------------------------- */
/* Fails the call and returns true if a purge would forget tasks that can still run,
 * because not all servers store tombstones. */
bool job_refuse_unsafe_purge(struct endpoint_call *call, const struct nm_job *job);
/* Stops or purges the job. If it has many allocations, first deletes or marks the
 * allocations in several log entries (job_deregister.c). */
void job_deregister_in_parts(struct endpoint_call *call, const struct nm_job *job,
                             struct nm_job_deregister_request *req,
                             void (*done)(struct endpoint_call *call, uint64_t index,
                                          const struct fsm_result *res));

/* ---- job_order.c ------------------------------------------------------------------- */
/* Adds an error message if the dependencies of the job form a cycle with those of stored
 * jobs, or if a server of the region does not support the job's settings. */
void job_check_order(struct endpoint_call *call, const struct nm_job *job,
                     nomad_strings *errors);
/* Limit for the routes (combinations of host name, path and service) that proxies serve
 * for one namespace. */
#define INGRESS_NAMESPACE_ROUTES_MAX 1000
/* job_ingress.c: adds errors for hosts of other namespaces and for too many routes, and
 * warnings for settings that contradict those of other services. */
void job_check_ingress(struct endpoint_call *call, const struct nm_job *job,
                       nomad_strings *errors, nomad_strings *warnings);
/* Removes the names of nodes from a start order (NULL: none) if the caller has no right
 * to read nodes. */
void job_order_hide_nodes(struct endpoint_call *call, struct nm_job_order *order);

/* ---- methods that rpc_job_version.c registers -------------------------------------- */
void job_plan(struct endpoint_call *call);      /* in job_plan.c */
void job_validate(struct endpoint_call *call);  /* in job_plan.c */
void job_dispatch(struct endpoint_call *call);  /* in job_dispatch.c */
void job_explain(struct endpoint_call *call);   /* in job_explain.c */
void job_get_order(struct endpoint_call *call); /* in job_order.c */
void job_rebalance(struct endpoint_call *call); /* in job_order.c */

#endif
