/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions that ask policies: the operator's plugins, and the stored
 * policies of the cluster (`nomad sentinel apply`). */
#ifndef ENDPOINTS_POLICY_H
#define ENDPOINTS_POLICY_H

#include "endpoints/internal.h"

#define SENTINEL_SCOPE_JOB "submit-job"
#define SENTINEL_SCOPE_HOST_VOLUME "submit-host-volume"
#define SENTINEL_SCOPE_CSI_VOLUME "submit-csi-volume"

/* Returns a copy of the token as policies see it: with the present names of its roles,
 * and without its secret. Returns NULL for NULL. */
struct nm_acl_token *policy_view_token(struct endpoint_call *call,
                                       const struct nm_acl_token *token);
/* Adds the region and the view of a token (NULL: none) to the question, and sends it.
 * Calls `done` once, possibly before it returns. Until then, call->policy is set for
 * policy_cancel(). */
void policy_ask(struct endpoint_call *call, struct policy_question *question,
                const struct nm_acl_token *token, policy_verdict_cb *done, void *arg);
/* Appends the object as policies see it, or "null". This is the JSON of the API, but each
 * block in the config of a task is a flat list of objects, and a volume has no secrets.
 */
void policy_write_object(const struct nomad_schema *schema, const void *object,
                         struct nm_buf *json);
/* Returns the text of policy_write_object(). */
const char *policy_encode_object(struct nm_arena *arena,
                                 const struct nomad_schema *schema, const void *object);
/* Passes the texts of policy_write_object() for two objects to `done`, in the memory of
 * the call. A worker thread encodes large jobs, so both objects must live as long as that
 * memory. Calls `done` like policy_ask(). */
typedef void policy_encoded_cb(const char *object, const char *before, void *arg);
void policy_encode_pair(struct endpoint_call *call, const struct nomad_schema *schema,
                        const void *object, const void *before, policy_encoded_cb *done,
                        void *arg);
/* Returns true if the caller uses -policy-override, and has the right to do so. */
bool policy_is_overridden(const struct endpoint_call *call, const char *namespace);
/* Fails if a plugin refuses the change. Adds the warnings of the verdict, and the
 * overridden refusals, to `warnings`. */
int policy_check_verdict(struct nm_arena *arena, const struct policy_verdict *verdict,
                         bool override, nomad_strings *warnings, struct nm_error *reterr);
/* Fails if the verdict has patches. Use it for questions that contain no job. */
int policy_refuse_patches(const struct policy_verdict *verdict, struct nm_error *reterr);
/* Takes the counts of the job file from the groups of the same name in `from` (NULL:
 * none), because the JSON of the API omits them. `job` must have a failover block. */
void policy_keep_failover_counts(struct nm_arena *arena, struct nm_job *job,
                                 const struct nm_job *from);
/* Returns a copy of the job with the patches applied, or NULL with the reason. */
struct nm_job *policy_patch_job(struct nm_arena *arena, const struct nm_job *job,
                                const nomad_strings *patches, struct nm_error *reterr);

#endif
