/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the author of a job: the token that has submitted its version.
 *
 * The servers also change jobs without a request: they scale them, review their stable
 * versions, and send them to a region after an outage. These changes are judged with the
 * author's token, which can have ended by then. So each version stores a copy of it.
 *
 * A revert, a start or a recommendation derives a version from the work of other tokens,
 * its coauthors. The autoscaler needs the consent of the policies for each token, so that
 * none lends its rights to another. */
#ifndef ENDPOINTS_AUTHOR_H
#define ENDPOINTS_AUTHOR_H

#include "endpoints/internal.h"

/* Sets the author and the coauthors of a new version. `submitted` is the job of the
 * request, or NULL for a plan. The author is the caller, unless another region sends the
 * job. */
void job_set_author(struct endpoint_call *call, struct nm_job *job,
                    const struct nm_job *submitted);
/* Makes `to` refer to the author of `from`. */
void job_copy_author(struct nm_job *to, const struct nm_job *from);
/* Returns the author as policies see it: the present token, or else the copy. Returns
 * NULL if there is neither. */
const struct nm_acl_token *job_find_author(struct endpoint_call *call,
                                           const struct nm_job *job);
/* Like job_find_author(), for an index in job->coauthors. */
const struct nm_acl_token *job_find_coauthor(struct endpoint_call *call,
                                             const struct nm_job *job, uint32_t index);
/* Returns the rights of job_find_author(), or NULL if it finds no token. */
const struct acl *job_find_author_acl(struct endpoint_call *call,
                                      const struct nm_job *job);

#endif
