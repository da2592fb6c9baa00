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

/* Returns true if the evaluation waits for the end of lost_after. An evaluation that is
 * nearly due does not count, because the broker may have dropped others in its favor. */
static bool eval_awaits_loss(const struct nm_eval *eval, int64_t now_ns)
{
    return nm_streq(eval->status, "pending") &&
           nm_streq(eval->triggered_by, "max-disconnect-timeout") &&
           nm_time_to_ns(eval->wait_until) > now_ns + NM_MINUTE;
}

static void eval_cancel_needless(struct fsm_tx *tx, const struct nm_eval *done)
{
    struct store_iter it = store_evals_by_job(tx->s, done->namespace, done->job_id);
    const struct nm_eval *old;

    while ((old = store_next(&it)) != NULL) {
        struct nm_eval *e;

        assert(nm_streq(old->job_id, done->job_id));
        if (nm_streq(old->id, done->id))
            continue;
        if (!nm_streq(old->status, "blocked") &&
            (!eval_awaits_loss(old, done->modify_time) ||
             job_has_unknown_alloc(tx->s, old)))
            continue;
        e = NM_COPY(NULL, nm_eval, old);
        e->status = "canceled";
        e->status_description =
            nm_arena_printf(nm_arena_of(e), "evaluation \"%s\" successful", done->id);
        e->modify_index = tx->index;
        e->modify_time = done->modify_time;
        tx_put_owned(tx, STORE_EVALS, e, FACT_EVAL, old);
    }
}

void eval_upsert(struct fsm_tx *tx, const struct nm_eval *src)
{
    const struct nm_eval *old = store_eval(tx->s, src->id);
    struct nm_eval *e = NM_COPY(NULL, nm_eval, src);

    e->create_index = old ? old->create_index : tx->index;
    e->modify_index = tx->index;
    summary_update_for_eval(tx, e);
    if (nm_streq(e->status, "complete") && e->failed_tg_allocs.n == 0)
        eval_cancel_needless(tx, e);
    tx_put_owned(tx, STORE_EVALS, e, FACT_EVAL, old);
}

void eval_upsert_all(struct fsm_tx *tx, const nm_list *evals)
{
    struct touched_jobs jobs = { 0 };

    for (uint32_t i = 0; i < evals->n; i++) {
        const struct nm_eval *e = evals->v[i];

        eval_upsert(tx, e);
        touched_jobs_add(&jobs, e->namespace, e->job_id, NULL);
    }
    touched_jobs_update(tx, &jobs, false);
}

void eval_upsert_if_any(struct fsm_tx *tx, const struct nm_eval *e)
{
    struct touched_jobs jobs = { 0 };

    if (!e)
        return;
    eval_upsert(tx, e);
    touched_jobs_add(&jobs, e->namespace, e->job_id, NULL);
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
        const struct nm_eval *e = store_eval(tx->s, req->evals.v[i]);

        if (!e)
            continue;
        touched_jobs_add(&jobs, e->namespace, e->job_id, NULL);
        tx_delete(tx, STORE_EVALS, e, FACT_EVAL_DELETED);
    }
    for (uint32_t i = 0; i < req->allocs.n; i++) {
        const struct nm_alloc *a = store_alloc(tx->s, req->allocs.v[i]);

        if (!a)
            continue;
        if (!fsm_alloc_is_server_terminal(a) || !fsm_alloc_is_client_terminal(a))
            csi_plugin_update_for_alloc(tx, a);
        alloc_delete(tx, a, req->tombstone_time);
    }
    for (uint32_t i = 0; i < req->tombstones.n; i++) {
        const void *tombstone = store_alloc_tombstone(tx->s, req->tombstones.v[i]);

        if (tombstone)
            tx_delete(tx, STORE_ALLOC_TOMBSTONES, tombstone,
                      FACT_ALLOC_TOMBSTONE_DELETED);
    }
    touched_jobs_update(tx, &jobs, true);
    return 0;
}
