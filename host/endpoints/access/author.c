/* SPDX-License-Identifier: Apache-2.0 */
/* Stores and finds the author of a job: see author.h. */
#include "endpoints/access/author.h"

#include "endpoints/access/policy.h"
#include "jobspec/jobspec.h"

void job_copy_author(struct nm_job *to, const struct nm_job *from)
{
    to->nomad_token_id = from->nomad_token_id;
    to->author = from->author;
    to->coauthor = from->coauthor;
}

/* Returns the present token as policies see it, or else `copy`, which can be NULL. */
static struct nm_acl_token *token_find_present(struct endpoint_call *call,
                                               const char *accessor_id,
                                               const struct nm_acl_token *copy)
{
    const struct nm_acl_token *token =
        store_acl_token(endpoint_store(call), nm_s(accessor_id));

    if (token)
        return policy_view_token(call, token);
    return copy ? NM_COPY(call->arena, nm_acl_token, copy) : NULL;
}

/* Returns the stored version that the call repeats or adjusts, or NULL. */
static const struct nm_job *job_find_source(struct endpoint_call *call,
                                            const struct nm_job *job)
{
    const struct nm_job *stored;
    struct nm_job *started;

    if (call->reverted_version)
        return call->reverted_version;
    stored = store_job(endpoint_store(call), job->namespace, job->id);
    if (!stored || call->rpc->peer.is_nested)
        return stored;
    if (!stored->stop)
        return NULL;
    started = NM_SHALLOW(call->arena, nm_job, stored);
    started->stop = false;
    return jobspec_is_same_release(started, job) ? stored : NULL;
}

/* Returns the token, other than that of the caller, which has written most of `job`. */
static struct nm_acl_token *job_choose_coauthor(struct endpoint_call *call,
                                                const struct nm_job *job)
{
    const struct nm_job *source = job->author ? job_find_source(call, job) : NULL;
    struct nm_acl_token *token;

    if (!source)
        return NULL;
    if (source->coauthor && !nm_streq(source->coauthor->type, "management"))
        token = NM_COPY(call->arena, nm_acl_token, source->coauthor);
    else
        token = token_find_present(call, source->nomad_token_id, source->author);
    return token && !nm_streq(token->accessor_id, job->nomad_token_id) ? token : NULL;
}

void job_set_author(struct endpoint_call *call, struct nm_job *job,
                    const struct nm_job *sent)
{
    if (sent) {
        job_copy_author(job, sent);
    } else {
        job->author = policy_view_token(call, call->caller.token);
        job->nomad_token_id = job->author ? job->author->accessor_id : "";
        job->coauthor = job_choose_coauthor(call, job);
    }
    if (!server_cluster_speaks(call->server, SERVER_SPEAKS_AUTHORS))
        job->author = NULL;
    if (!server_cluster_speaks(call->server, SERVER_SPEAKS_COAUTHORS))
        job->coauthor = NULL;
}

const struct nm_acl_token *job_find_author(struct endpoint_call *call,
                                           const struct nm_job *job)
{
    return token_find_present(call, job->nomad_token_id, job->author);
}

const struct nm_acl_token *job_find_coauthor(struct endpoint_call *call,
                                             const struct nm_job *job)
{
    return job->coauthor
               ? token_find_present(call, job->coauthor->accessor_id, job->coauthor)
               : NULL;
}

const struct acl *job_find_author_acl(struct endpoint_call *call,
                                      const struct nm_job *job)
{
    const struct nm_acl_token *token = job_find_author(call, job);

    return token ? endpoint_get_token_acl(call->server, token, call->arena) : NULL;
}
