/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions that register and stop jobs in several regions, which
 * registration and rollouts share. */
#ifndef ENDPOINTS_JOB_ROLLOUT_H
#define ENDPOINTS_JOB_ROLLOUT_H

#include "endpoints/job/job.h"

/* ---- job_regions.c ----------------------------------------------------------------- */
/* If the job does not run in this region, forwards the call to one of the job's regions
 * and returns true. */
bool job_forward_to_its_region(struct endpoint_call *call, const struct nm_job *job);
/* Returns true if the job is a multiregion job that the caller has read from this region.
 * It then has this region's counts, datacenters, node pool and metadata, which must not
 * replace those of the other regions. */
bool job_is_regional_copy(struct endpoint_call *call, const struct nm_job *job);
/* Fails the call and returns false if such a copy needs the other regions. Otherwise
 * adds the warning that only this region changes. */
bool job_check_regional_copy(struct endpoint_call *call, const struct nm_job *job);
/* Registers a job in all of its regions. The call is answered when all regions have
 * registered it. */
void job_register_in_all_regions(struct endpoint_call *call,
                                 const struct nm_job_register_request *in);
/* Returns the request that registered this version in several regions, or NULL if the
 * version exists only in this region. */
struct nm_job_register_request *job_get_multiregion_request(struct endpoint_call *call,
                                                            const struct nm_job *version);
/* Stops the job in its other regions, then calls `go`, which stops it here. */
void job_stop_in_other_regions(struct endpoint_call *call, const struct nm_job *job,
                               void (*go)(struct endpoint_call *call));

/* If a region did not stop the job, fails the call and returns true. */
bool job_stop_fail_if_incomplete(struct endpoint_call *call);
void job_regions_init(struct server *server);
void rpc_rollout_init(struct server *server);

/* ---- rpc_job.c --------------------------------------------------------------------- */
/* Registers a job only in this region. `rollout` is the rollout to which this
 * registration belongs, or NULL. */
void job_register_in_region(struct endpoint_call *call,
                            const struct nm_job_register_request *in,
                            const struct nm_rollout *rollout);
/* The result of job_preview_registration(), which stores nothing. That function calls
 * `done`, possibly before it returns, or fails the call if the job would be refused. */
struct job_trial {
    uint64_t version;
    bool changes;
    bool has_failed; /* see job_has_failed_update() */
    /* Used by rpc_job.c. */
    const struct nm_job_register_request *in;
    struct job_admission admission;
    bool same;
    void *state; /* state of the caller, restored at the end */
    void (*done)(struct endpoint_call *call, const struct job_trial *trial);
};
void job_preview_registration(struct endpoint_call *call,
                              const struct nm_job_register_request *in,
                              void (*done)(struct endpoint_call *call,
                                           const struct job_trial *trial));

#endif
