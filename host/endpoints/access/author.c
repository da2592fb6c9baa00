/* SPDX-License-Identifier: Apache-2.0 */
/* Stores and finds the author of a job: see author.h. */
#include "endpoints/access/author.h"

#include "endpoints/access/policy.h"

#define COAUTHORS_MAX 8 /* Each costs the autoscaler one question to the policies. */

void job_copy_author(struct nm_job *to, const struct nm_job *from)
{
    to->nomad_token_id = from->nomad_token_id;
    to->author = from->author;
    to->coauthors = from->coauthors;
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

/* Returns the stored version that the call repeats or adjusts, or NULL. A start and a
 * recommendation are ordinary registrations, whose job has been read from the servers. */
static const struct nm_job *job_find_source(struct endpoint_call *call,
                                            const struct nm_job *job,
                                            const struct nm_job *submitted)
{
    const struct nm_job *stored;

    if (call->reverted_version)
        return call->reverted_version;
    stored = store_job(endpoint_store(call), job->namespace, job->id);
    return stored && (stored->stop || (submitted && submitted->create_index)) ? stored
                                                                              : NULL;
}

/* Keeps the first coauthor, who has written most of the job, and the latest ones. The
 * first one stays even while it is the author again. */
static void job_add_coauthor(struct endpoint_call *call, struct nm_job *job,
                             const struct nm_acl_token *token)
{
    nm_list *all = &job->coauthors;

    for (uint32_t i = 0; i < all->n; i++)
        if (nm_streq(token->accessor_id, NM_AT(nm_acl_token, *all, i)->accessor_id))
            return;
    if (all->n == COAUTHORS_MAX)
        memmove(all->v + 1, all->v + 2, (--all->n - 1) * sizeof *all->v);
    nm_list_push(call->arena, all, NM_COPY(call->arena, nm_acl_token, token));
}

static void job_set_coauthors(struct endpoint_call *call, struct nm_job *job,
                              const struct nm_job *source)
{
    const struct nm_acl_token *author = source ? job_find_author(call, source) : NULL;

    job->coauthors = (nm_list){ 0 };
    if (!source)
        return;
    for (uint32_t i = 0; i < source->coauthors.n; i++)
        job_add_coauthor(call, job, source->coauthors.v[i]);
    /* A workload, or a token that has ended without a copy, has no exemptions to lose,
     * but must not gain any. Its entry has no type. */
    if (!author) {
        struct nm_acl_token *unknown = NM_NEW(call->arena, nm_acl_token);

        unknown->accessor_id = nm_s(source->nomad_token_id);
        author = unknown;
    }
    if (!nm_streq(author->accessor_id, job->nomad_token_id))
        job_add_coauthor(call, job, author);
}

void job_set_author(struct endpoint_call *call, struct nm_job *job,
                    const struct nm_job *submitted)
{
    if (call->rpc->method->id == RPC_rollout_register) {
        job_copy_author(job, submitted);
    } else {
        job->author = policy_view_token(call, call->caller.token);
        job->nomad_token_id = job->author ? job->author->accessor_id : "";
        job_set_coauthors(call, job, job_find_source(call, job, submitted));
    }
    if (!server_cluster_speaks(call->server, SERVER_SPEAKS_AUTHORS))
        job->author = NULL;
    if (!server_cluster_speaks(call->server, SERVER_SPEAKS_COAUTHORS))
        job->coauthors = (nm_list){ 0 };
}

const struct nm_acl_token *job_find_author(struct endpoint_call *call,
                                           const struct nm_job *job)
{
    return token_find_present(call, job->nomad_token_id, job->author);
}

const struct nm_acl_token *job_find_coauthor(struct endpoint_call *call,
                                             const struct nm_job *job, uint32_t index)
{
    const struct nm_acl_token *copy = job->coauthors.v[index];

    return token_find_present(call, copy->accessor_id,
                              nm_empty(copy->type) ? NULL : copy);
}

const struct acl *job_find_author_acl(struct endpoint_call *call,
                                      const struct nm_job *job)
{
    const struct nm_acl_token *token = job_find_author(call, job);

    return token ? endpoint_get_token_acl(call->server, token, call->arena) : NULL;
}
