/* SPDX-License-Identifier: Apache-2.0 */
/* Stores and finds the author of a job: see author.h. */
#include "endpoints/access/author.h"

#include "endpoints/access/policy.h"

void job_copy_author(struct nm_job *to, const struct nm_job *from)
{
    to->nomad_token_id = from->nomad_token_id;
    to->author = from->author;
}

void job_set_author(struct endpoint_call *call, struct nm_job *job,
                    const struct nm_job *sent)
{
    /* A job with a recommendation has two authors. Neither must gain the rights of a
     * management token from the other. */
    if (!sent && call->rpc->peer.is_nested && call->caller.token &&
        nm_streq(call->caller.token->type, "management"))
        sent =
            endpoint_keep(call, store_job(endpoint_store(call), job->namespace, job->id));
    if (sent) {
        job_copy_author(job, sent);
    } else {
        job->author = policy_view_token(call, call->caller.token);
        job->nomad_token_id = job->author ? job->author->accessor_id : "";
    }
    if (!server_cluster_speaks(call->server, SERVER_SPEAKS_AUTHORS))
        job->author = NULL;
}

const struct nm_acl_token *job_find_author(struct endpoint_call *call,
                                           const struct nm_job *job)
{
    const struct nm_acl_token *token =
        store_acl_token(endpoint_store(call), nm_s(job->nomad_token_id));

    if (token)
        return policy_view_token(call, token);
    return job->author ? NM_COPY(call->arena, nm_acl_token, job->author) : NULL;
}

const struct acl *job_find_author_acl(struct endpoint_call *call,
                                      const struct nm_job *job)
{
    const struct nm_acl_token *token = job_find_author(call, job);

    return token ? endpoint_get_token_acl(call->server, token, call->arena) : NULL;
}
