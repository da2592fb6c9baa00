/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the admission step, which every job and volume passes before it is proposed.
 *
 * The step examines the final object: the same struct that the log entry contains, with
 * defaults, sidecar tasks, the values of this region and the chosen node.
 * endpoint_propose() refuses a command with a job or a volume that the call has not
 * admitted. docs/internals/servers.md, "Admission", lists the ways that write such
 * objects. */
#ifndef ENDPOINTS_ADMIT_H
#define ENDPOINTS_ADMIT_H

#include "endpoints/internal.h"

struct admit_request {
    /* The object. Exactly one of these members is set. The object must stay valid and
     * unchanged until it is proposed, except for the values that its storage reports. */
    const struct nm_job *job;
    const struct nm_host_volume *host_volume;
    const struct nm_csi_volume *csi_volume;
    /* Required with `host_volume`: checks its quota, as the last step of the admission.
     */
    int (*check_quota)(const struct endpoint_call *call,
                       const struct nm_host_volume *volume, struct nm_error *error);

    /* Receives the warnings of policies, in the memory of the call. Can be NULL. */
    nomad_strings *warnings;
    bool dry_run; /* the object is not stored */
    /* The job has the volumes and CSI plugins of the stored job, so the caller needs no
     * rights for them. */
    bool keeps_volumes;
    bool scales_down; /* the only change is a lower count */
    /* For requests that have no option -policy-override: the stored job from which `job`
     * is derived. A soft-mandatory policy that also refuses this job is only a warning,
     * because a user with the right may have overridden it. Can be NULL. */
    const struct nm_job *origin;
    /* A hard-mandatory policy that also refuses `origin` is only a warning, too. The
     * refusal of plugins counts only if they give fewer reasons for `origin`. */
    bool origin_excuses_all;
    /* The job that policies see as the existing one. NULL: the stored job. */
    const struct nm_job *replaced;
    bool accepts_patch; /* policy plugins can change the job; otherwise they only judge */
    /* Another region has checked the rights of the user, and sends the job. The policies
     * see the token that the job names, and `override` is the user's option. */
    bool from_region, override;
    /* A controller scales the job. The policies see the token that the job names. */
    bool from_controller;
    /* The leader examines a stable version under new rules (job_stability.c), in a call
     * without an RPC. Only hard-mandatory stored policies are asked. Requires
     * `ret_is_undecided`, and `origin_excuses_all`: otherwise a freeze of all changes
     * would prevent rollbacks. */
    bool is_review;
    bool reviews_plugins; /* the review also asks the policy plugins */
    /* A review asks only the stored policies that have changed after this index. */
    uint64_t reviewed_index;
    /* Checks these rights for volumes instead of the caller's, even with `from_region`.
     * Can be NULL. */
    const struct acl *acl;
    /* Set to true if a policy has given no answer, so that an error does not prove that
     * the object is forbidden. Can be NULL. */
    bool *ret_is_undecided;
};

/* Receives the decision; `error` is NULL unless the object is refused. If `patched` is
 * set, the job is not admitted yet: validate `patched`, and admit it without
 * accepts_patch. */
typedef void admit_cb(void *arg, const struct nm_error *error, struct nm_job *patched);

/* Checks the caller's rights for the volumes of a job, the drivers and node pools of the
 * namespace, the policies, and the quota of host volumes. Calls `done` once, possibly
 * before it returns, unless the call ends first. */
void admit_object(struct endpoint_call *call, const struct admit_request *request,
                  admit_cb *done, void *arg);
/* Lets the call propose a job that no user has influenced, without checks. */
void admit_unchanged_job(struct endpoint_call *call, const struct nm_job *job);
/* Fails if the command contains a job or a volume that the call has not admitted, or if
 * it adds other data to a full namespace. */
int admit_check_command(const struct endpoint_call *call, enum fsm_command command,
                        const void *request, struct nm_error *reterr);

#endif
