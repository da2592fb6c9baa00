/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the result of a plan in one entry: placed, stopped and preempted allocations,
 * and their deployment (docs/internals/servers.md, "Plans"). */
#include "fsm/internal.h"

/* Returns the new allocation for a stop or a preemption. The entry contains only the
 * fields that change. */
static struct nm_alloc *alloc_from_diff(struct fsm_tx *tx, const struct nm_alloc *diff)
{
    const struct nm_alloc *old = store_alloc(tx->store, diff->id);
    struct nm_alloc *alloc;
    struct nm_arena *arena;

    if (!old)
        return NULL;
    alloc = NM_COPY(NULL, nm_alloc, old);
    arena = nm_arena_of(alloc);
    assert(nm_streq(alloc->id, diff->id));
    if (!nm_empty(diff->preempted_by_allocation)) {
        alloc->preempted_by_allocation =
            nm_arena_str(arena, diff->preempted_by_allocation);
        alloc->desired_description = nm_arena_printf(arena, "Preempted by alloc ID %s",
                                                     diff->preempted_by_allocation);
        alloc->desired_status = nm_state_text(NM_DESIRED_EVICT);
    } else {
        alloc->desired_description = nm_arena_str(arena, diff->desired_description);
        alloc->desired_status = nm_state_text(NM_DESIRED_STOP);
        if (!nm_empty(diff->client_status))
            alloc->client_status = nm_arena_str(arena, diff->client_status);
        if (!nm_empty(diff->followup_eval_id))
            alloc->followup_eval_id = nm_arena_str(arena, diff->followup_eval_id);
    }
    alloc->awaits_successor = diff->awaits_successor;
    if (diff->modify_time)
        alloc->modify_time = diff->modify_time;
    return alloc;
}

static void plan_put_diffs(struct fsm_tx *tx, const nm_list *diffs,
                           struct touched_jobs *jobs)
{
    for (uint32_t i = 0; i < diffs->n; i++) {
        struct nm_alloc *alloc = alloc_from_diff(tx, diffs->v[i]);

        if (alloc)
            alloc_upsert(tx, alloc, jobs);
    }
}

/* Returns true if another job has preempted the allocation since the scheduler copied it.
 * The evaluation of the preemption decides about it again. */
static bool alloc_undoes_eviction(struct fsm_tx *tx, const struct nm_alloc *alloc)
{
    const struct nm_alloc *old = store_alloc(tx->store, alloc->id);

    return old && nm_state_is(old->desired_status, NM_DESIRED_EVICT) &&
           !fsm_alloc_is_terminal(alloc);
}

/* Stores placed allocations. `job` is NULL if the job was purged in the meantime: then no
 * new allocation is created. New allocations are stored without a copy. They share parts
 * with each other, and keep the entry's memory until the store packs them. */
static void plan_put_allocs(struct fsm_tx *tx, const nm_list *allocs,
                            const struct nm_job *job, struct touched_jobs *jobs)
{
    for (uint32_t i = 0; i < allocs->n; i++) {
        struct nm_alloc *alloc = allocs->v[i];

        if (!alloc->job && !job && !store_alloc_record(tx->store, alloc->id))
            continue;
        if (alloc_undoes_eviction(tx, alloc))
            continue;
        alloc = alloc->create_index ? NM_COPY(NULL, nm_alloc, alloc) : nm_ref(alloc);
        if (!alloc->job && job && !fsm_alloc_is_terminal(alloc)) {
            nm_arena_keep(nm_arena_of(alloc), nm_arena_of(job));
            alloc->job = (struct nm_job *)(uintptr_t)job;
        }
        alloc_upsert(tx, alloc, jobs);
    }
}

/* Updates the index of the evaluation that created the plan: workers wait for it. */
static void plan_touch_eval(struct fsm_tx *tx, const char *id)
{
    const struct nm_eval *old = nm_empty(id) ? NULL : store_eval(tx->store, id);
    struct nm_eval *eval;

    if (!old)
        return;
    eval = NM_COPY(NULL, nm_eval, old);
    eval->modify_index = tx->index;
    tx_put_silent(tx, STORE_EVALS, eval);
}

/* Takes over the progress deadlines that a plan starts, and the totals that it lowers.
 * The rest of the planned copy can be outdated, for example by a pause. */
static void deployment_merge_planned(struct nm_deployment *deployment,
                                     const struct nm_deployment *planned)
{
    for (uint32_t i = 0; i < deployment->task_groups.n; i++) {
        struct nm_deployment_state *state = deployment->task_groups.v[i];
        const struct nm_deployment_state *started =
            nm_dict_get(&planned->task_groups, deployment->task_groups.k[i]);

        if (!state || !started)
            continue;
        state->desired_total = NM_MIN(state->desired_total, started->desired_total);
        if (nm_time_is_zero(state->require_progress_by))
            state->require_progress_by = started->require_progress_by;
    }
}

static void plan_put_deployment(struct fsm_tx *tx,
                                const struct nm_apply_plan_results_request *req)
{
    const struct nm_deployment *old;
    struct nm_deployment *deployment;

    if (req->deployment) {
        old = store_deployment(tx->store, req->deployment->id);
        deployment = NM_COPY(NULL, nm_deployment, old ? old : req->deployment);
        if (old)
            deployment_merge_planned(deployment, req->deployment);
        else if (!deployment->create_time)
            deployment->create_time = req->updated_at;
        deployment_upsert(tx, deployment);
    }
    for (uint32_t i = 0; i < req->deployment_updates.n; i++) {
        const struct nm_deployment_status_update *update = req->deployment_updates.v[i];

        /* A deployment that has ended in the meantime needs no update. */
        old = store_deployment(tx->store, update->deployment_id);
        if (old && fsm_deployment_is_active(old))
            deployment_update_status(tx, update);
    }
}

/* Stores volume claims. A claim is permanent; only the allocation that uses the volume
 * changes. */
static void plan_put_claims(struct fsm_tx *tx, const nm_list *claims)
{
    for (uint32_t i = 0; i < claims->n; i++) {
        struct nm_task_group_host_volume_claim *claim =
            NM_COPY(NULL, nm_task_group_host_volume_claim, claims->v[i]);
        struct store_iter it =
            store_scan(tx->store, STORE_BY_VOLUME_CLAIMS, 1, claim->id, NULL, NULL);
        const struct nm_task_group_host_volume_claim *old = store_next(&it);

        claim->create_index = old ? old->create_index : tx->index;
        claim->modify_index = tx->index;
        tx_put_silent(tx, STORE_VOLUME_CLAIMS, claim);
    }
}

/* Marks nodes that rejected too many plans as ineligible (plan_rejection_tracker). */
static void nodes_mark_ineligible(struct fsm_tx *tx, const nomad_strings *nodes,
                                  int64_t at_ns)
{
    for (uint32_t i = 0; i < nodes->n; i++) {
        const struct nm_node *old = store_node(tx->store, nodes->v[i]);
        struct nm_node *node;

        if (!old || nm_state_is(old->scheduling_eligibility, NM_SCHEDULING_INELIGIBLE))
            continue;
        node = NM_COPY(NULL, nm_node, old);
        node->scheduling_eligibility = nm_state_text(NM_SCHEDULING_INELIGIBLE);
        node->status_updated_at = at_ns / NM_SECOND;
        node->modify_index = tx->index;
        tx_put_owned(tx, STORE_NODES, node, FACT_NODE, old);
    }
}

int apply_apply_plan_results(struct fsm_tx *tx, struct nm_apply_plan_results_request *req)
{
    struct touched_jobs jobs = { 0 };
    const struct nm_job *job = req->job;

    /* New allocations refer to the stored job version. */
    if (job) {
        const struct nm_job *stored =
            store_job_version(tx->store, job->namespace, job->id, job->version);

        assert(!stored || stored->version == job->version);
        if (stored && stored->create_index == job->create_index)
            job = stored;
        else if (!job->task_groups.n) /* the entry contains only the name of the job */
            job = NULL;
    }
    plan_put_deployment(tx, req);
    if (!req->evals.n || !nm_streq(NM_AT(nm_eval, req->evals, 0)->id, req->eval_id))
        plan_touch_eval(tx, req->eval_id); /* else the evaluation is replaced below */
    plan_put_diffs(tx, &req->allocs_stopped, &jobs);
    plan_put_allocs(tx, &req->allocs_updated, job, &jobs);
    plan_put_diffs(tx, &req->allocs_preempted, &jobs);
    touched_jobs_update(tx, &jobs, false);
    plan_put_claims(tx, &req->claims);
    nodes_mark_ineligible(tx, &req->ineligible_nodes, req->updated_at);
    eval_upsert_all(tx, &req->preemption_evals);
    eval_upsert_all(tx, &req->evals);
    return 0;
}
