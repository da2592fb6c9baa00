/* SPDX-License-Identifier: Apache-2.0 */
/* Stores and deletes evaluations, and cancels a job's needless evaluations when another
 * evaluation of the job succeeds (docs/internals/servers.md, "Evaluations", "Blocked
 * evaluations"). */
#include "fsm/internal.h"

static bool job_has_unknown_alloc(const struct store *store, const struct nm_eval *eval)
{
    const struct nm_job_summary *summary =
        store_summary(store, eval->namespace, eval->job_id);

    for (uint32_t i = 0; summary && i < summary->summary.n; i++)
        if (NM_AT(nm_task_group_summary, summary->summary, i)->unknown)
            return true;
    return false;
}

static void eval_cancel(struct fsm_tx *tx, const struct nm_eval *old,
                        const struct nm_eval *done)
{
    struct nm_eval *eval;

    if (nm_streq(old->id, done->id))
        return;
    eval = NM_COPY(NULL, nm_eval, old);
    eval->status = nm_state_text(NM_EVAL_CANCELED);
    eval->status_description =
        nm_arena_printf(nm_arena_of(eval), "evaluation \"%s\" successful", done->id);
    eval->modify_index = tx->index;
    eval->modify_time = done->modify_time;
    tx_put_owned(tx, STORE_EVALS, eval, FACT_EVAL, old);
}

static void eval_cancel_needless(struct fsm_tx *tx, const struct nm_eval *done)
{
    struct store_iter it = store_job_evals_by_status(
        tx->store, done->namespace, done->job_id, nm_state_text(NM_EVAL_BLOCKED), NULL);
    const struct nm_eval *old;

    while ((old = store_next(&it)) != NULL)
        eval_cancel(tx, old, done);
    if (job_has_unknown_alloc(tx->store, done))
        return;
    /* These evaluations wait for the end of lost_after. One that is nearly due stays,
     * because the broker may have dropped others in its favor. */
    it = store_job_evals_by_status(tx->store, done->namespace, done->job_id,
                                   nm_state_text(NM_EVAL_PENDING),
                                   "max-disconnect-timeout");
    while ((old = store_next(&it)) != NULL)
        if (nm_time_to_ns(old->wait_until) > done->modify_time + NM_MINUTE)
            eval_cancel(tx, old, done);
}

/* Returns true if the evaluation could start a dead job of a deleted namespace. */
static bool eval_revives_orphan(const struct store *store, const struct nm_eval *eval)
{
    const struct nm_job *job;

    if (store_namespace(store, eval->namespace) ||
        !nm_state_is(eval->status, NM_EVAL_PENDING))
        return false;
    job = store_job(store, eval->namespace, eval->job_id);
    return job && !job->stop && nm_state_is(job->status, NM_JOB_DEAD);
}

void eval_upsert(struct fsm_tx *tx, const struct nm_eval *src)
{
    const struct nm_eval *old = store_eval(tx->store, src->id);
    struct nm_eval *eval = NM_COPY(NULL, nm_eval, src);

    eval->create_index = old ? old->create_index : tx->index;
    eval->modify_index = tx->index;
    if (eval_revives_orphan(tx->store, eval)) {
        eval->status = nm_state_text(NM_EVAL_CANCELED);
        eval->status_description = "the namespace was deleted";
    }
    summary_update_for_eval(tx, eval);
    if (nm_state_is(eval->status, NM_EVAL_COMPLETE) && eval->failed_tg_allocs.n == 0)
        eval_cancel_needless(tx, eval);
    tx_put_owned(tx, STORE_EVALS, eval, FACT_EVAL, old);
}

void eval_upsert_all(struct fsm_tx *tx, const nm_list *evals)
{
    struct touched_jobs jobs = { 0 };

    for (uint32_t i = 0; i < evals->n; i++) {
        const struct nm_eval *eval = evals->v[i];

        eval_upsert(tx, eval);
        touched_jobs_add(&jobs, eval->namespace, eval->job_id, NULL);
    }
    touched_jobs_update(tx, &jobs, false);
}

void eval_upsert_if_any(struct fsm_tx *tx, const struct nm_eval *eval)
{
    struct touched_jobs jobs = { 0 };

    if (!eval)
        return;
    eval_upsert(tx, eval);
    touched_jobs_add(&jobs, eval->namespace, eval->job_id, NULL);
    touched_jobs_update(tx, &jobs, false);
}

int apply_eval_update(struct fsm_tx *tx, struct nm_eval_update_request *req)
{
    eval_upsert_all(tx, &req->evals);
    return 0;
}

/* Deletes evaluations, allocations and tombstones. Unknown IDs are ignored. */
int apply_eval_delete(struct fsm_tx *tx, struct nm_eval_reap_request *req)
{
    struct touched_jobs jobs = { 0 };

    for (uint32_t i = 0; i < req->evals.n; i++) {
        const struct nm_eval *eval = store_eval(tx->store, req->evals.v[i]);

        if (!eval)
            continue;
        touched_jobs_add(&jobs, eval->namespace, eval->job_id, NULL);
        tx_delete(tx, STORE_EVALS, eval, FACT_EVAL_DELETED);
    }
    for (uint32_t i = 0; i < req->allocs.n; i++) {
        const struct nm_alloc *alloc = store_alloc(tx->store, req->allocs.v[i]);

        if (!alloc)
            continue;
        if (!fsm_alloc_is_server_terminal(alloc) || !fsm_alloc_is_client_terminal(alloc))
            csi_plugin_update_for_alloc(tx, alloc);
        alloc_delete(tx, alloc, req->tombstone_time);
    }
    for (uint32_t i = 0; i < req->new_tombstones.n; i++)
        tx_put_silent(tx, STORE_ALLOC_TOMBSTONES,
                      NM_COPY(NULL, nm_alloc_tombstone, req->new_tombstones.v[i]));
    for (uint32_t i = 0; i < req->claims.n; i++)
        csi_volume_recover_claim(tx, req->claims.v[i]);
    for (uint32_t i = 0; i < req->tombstones.n; i++) {
        const void *tombstone = store_alloc_tombstone(tx->store, req->tombstones.v[i]);

        if (tombstone)
            tx_delete(tx, STORE_ALLOC_TOMBSTONES, tombstone,
                      FACT_ALLOC_TOMBSTONE_DELETED);
    }
    touched_jobs_update(tx, &jobs, true);
    return 0;
}
