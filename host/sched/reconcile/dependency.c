/* SPDX-License-Identifier: Apache-2.0 */
/* Determines the progress of the groups that a job depends on, and collects their
 * results. An evaluation reads the allocations of each job only once. */
#include "sched/reconcile/order.h"
#include "jobspec/jobspec.h"
#include "sched/reschedule.h"

#include <ctype.h>

#define RESULTS_MAX (32u << 10) /* bytes that one dependency can pass on */

/* Counts the allocations of one task group by their state. */
struct group_progress {
    const struct nm_task_group *tg;
    int64_t live, running, healthy, complete;
    int64_t failing;        /* the part of `running` that has a failed task */
    int64_t exited;         /* services that have ended with the code 0, and stay so */
    int64_t failed_earlier; /* services that have failed for good in an earlier version */
    int64_t stopping;       /* stopped batch work whose tasks still run */
    int64_t finishing;      /* the part of `complete` that is stopping */
    int64_t unplaced;       /* sysbatch work that waits for capacity */
    int64_t interrupted;    /* sysbatch work that has ended without a final result */
    int64_t moved;          /* the part of `interrupted` that an operator has stopped */
    bool is_closed;         /* according to the stored start order */
    bool is_released;       /* according to the stored start order */
    int64_t outdated;       /* live allocations of an older release */
    bool old_returns;       /* an allocation of an older release awaits its replacement */
    bool has_other_work;    /* a node has last run sysbatch work that has changed since */
    bool has_own_release;   /* a counted allocation belongs to the present release */
    nomad_map received;     /* results that an allocation of this release has received */
    uint64_t newest_index;  /* highest create index of its counted allocations */
    int64_t failed;         /* failed, and will not be rescheduled */
    const char *obstacle;   /* why the group will not start, or NULL */
    nomad_strings results;  /* pairs of the index of an allocation and its result */
    size_t result_bytes;
    nomad_map passed; /* results of its own dependencies; valid if `has_passed` is set */
    bool has_passed;
    const struct nm_job *compared; /* the older version that `same_work` describes */
    bool same_work;
    const struct nm_job *inputs_compared; /* the version that `same_inputs` describes */
    bool same_inputs;
    const struct nm_job
        *earlier_version; /* the version that `earlier_results` describes */
    nomad_map earlier_results;
    bool awaits_promotion; /* only for groups of the evaluated job */
    /* The index of the failover that adds allocations to the count 0; otherwise 0. */
    uint64_t failover_index;
};

struct job_progress {
    const struct nm_job *job;
    bool batch, system;
    bool deployment_failed;
    bool has_order;           /* a start order is stored for this version */
    bool awaits_eval;         /* only for sysbatch jobs */
    struct nm_map *groups;    /* struct group_progress by name */
    struct nm_map *succeeded; /* names of the allocations that count as complete */
};

/* ---- reading allocations ----------------------------------------------------------- */
/* Returns true if a user has requested another attempt that the scheduler will make. */
static bool alloc_will_be_retried(const struct nm_alloc *alloc)
{
    const struct nm_desired_transition *transition = alloc->desired_transition;

    return transition && transition->force_reschedule &&
           (transition->reschedule || !nm_streq(alloc->job->type, "sysbatch"));
}

static bool alloc_has_failed_permanently(const struct nm_alloc *alloc)
{
    int64_t at;

    return sched_alloc_has_failed(alloc) && !sched_alloc_server_terminal(alloc) &&
           nm_empty(alloc->next_allocation) && !sched_next_reschedule(alloc, &at) &&
           !alloc_will_be_retried(alloc);
}

/* Returns true if a service has failed only because it has exited with the code 0. */
static bool alloc_has_exited_cleanly(const struct nm_alloc *alloc)
{
    bool has_exited = false;

    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *state = alloc->task_states.v[i];
        const struct nm_task_event *event;
        int reason;

        if (!state || !state->failed)
            continue;
        reason = jobspec_task_events_find_reason(&state->events);
        if (reason < 0)
            return false;
        event = state->events.v[reason];
        if (!nm_streq(event->type, "Terminated") || event->exit_code || event->signal)
            return false;
        has_exited = true;
    }
    return has_exited;
}

/* The status stays "running" until the other tasks have ended, such as poststop tasks. */
static bool alloc_has_failed_task(const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *state = alloc->task_states.v[i];

        if (state && state->failed)
            return true;
    }
    return false;
}

/* Limits the work for an item that has failed again and again. */
#define ATTEMPTS_MAX 16

/* Returns true if the allocation stands in for one on a disconnected node that can still
 * succeed, or has succeeded. */
static bool alloc_is_spare(const struct store *store, const struct nm_alloc *alloc)
{
    for (int i = 0; i < ATTEMPTS_MAX && alloc; i++) {
        alloc = store_alloc(store, nm_s(alloc->previous_allocation));
        if (alloc && !sched_alloc_server_terminal(alloc) &&
            (!sched_alloc_terminal(alloc) ||
             (alloc_was_unknown(alloc) && sched_alloc_has_succeeded(alloc))))
            return true;
    }
    return false;
}

static bool alloc_can_run_again(const struct sched_context *ctx,
                                const struct nm_alloc *alloc)
{
    const struct nm_node *node = store_node(ctx->st, alloc->node_id);

    return node && sched_node_ready(node) && !alloc_has_failed_permanently(alloc);
}

static void progress_add_result(struct sched_context *context,
                                struct group_progress *progress,
                                const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; i < progress->tg->tasks.n; i++) {
        const struct nm_task_state *state = nm_dict_get(
            &alloc->task_states, NM_AT(nm_task, progress->tg->tasks, i)->name);

        if (!state || nm_empty(state->result))
            continue;
        progress->result_bytes += strlen(state->result) + strlen(alloc->name);
        if (progress->result_bytes > RESULTS_MAX)
            return;
        nm_strings_push(context->arena, &progress->results,
                        nm_arena_printf(context->arena, "%lld",
                                        (long long)sched_alloc_index(alloc->name)));
        nm_strings_push(context->arena, &progress->results,
                        nm_arena_str(context->arena, state->result));
        return;
    }
}

static bool progress_has_same_work(struct sched_context *ctx,
                                   const struct job_progress *job,
                                   struct group_progress *group, const struct nm_job *old)
{
    if (group->compared != old) {
        group->compared = old;
        group->same_work = jobspec_group_has_same_work(old, job->job, group->tg);
        ctx_count_work(ctx, WORK_PREPARE);
    }
    return group->same_work;
}

/* Returns true if no step of the job that precedes the group has changed since `old`. */
static bool progress_has_same_inputs(struct sched_context *ctx,
                                     const struct job_progress *job,
                                     struct group_progress *group,
                                     const struct nm_job *old)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
    _cleanup_(nm_map_freep) struct nm_map *visited = NULL;
    nm_list steps = { 0 };

    if (group->inputs_compared == old)
        return group->same_inputs;
    group->inputs_compared = old;
    group->same_inputs = true;
    arena = nm_arena_new();
    visited = nm_map_new();
    nm_list_push(arena, &steps, group);
    for (uint32_t i = 0; i < steps.n && group->same_inputs; i++) {
        const nm_list *dependencies = &NM_AT(group_progress, steps, i)->tg->depends_on;

        for (uint32_t k = 0; k < dependencies->n; k++) {
            const struct nm_dependency *dependency = dependencies->v[k];
            struct group_progress *step =
                nm_map_get(job->groups, nm_s(dependency->group));

            ctx_count_work(ctx, WORK_VISIT);
            if (!step || !nm_empty(dependency->job) ||
                nm_map_put(visited, step->tg->name, step))
                continue;
            group->same_inputs &= progress_has_same_work(ctx, job, step, old);
            nm_list_push(arena, &steps, step);
        }
    }
    return group->same_inputs;
}

/* Returns true if the allocation has the work that its group must do now. A release of a
 * batch job repeats all groups. Other jobs replace the groups that have changed, and a
 * sysbatch job also repeats the steps that follow these groups. */
static bool progress_alloc_is_current(struct sched_context *context,
                                      const struct job_progress *progress,
                                      struct group_progress *group_progress,
                                      const struct nm_alloc *alloc)
{
    if (alloc->job->version == progress->job->version)
        return true;
    if (progress->batch && sched_alloc_index(alloc->name) >= group_progress->tg->count)
        return false;
    if (alloc->job->version >= jobspec_release(progress->job))
        return true;
    if (progress->batch && !progress->system)
        return false;
    return progress_has_same_work(context, progress, group_progress, alloc->job) &&
           (!progress->batch ||
            progress_has_same_inputs(context, progress, group_progress, alloc->job));
}

/* Returns true if the evaluated job waits for the update of a group, instead of accepting
 * its older allocations. Batch work uses a service as it runs. The other exceptions avoid
 * endless waits: a system job does not update ineligible nodes, and the canaries of all
 * groups of a job are promoted together. */
static bool progress_needs_update(const struct sched_context *context,
                                  const struct job_progress *progress,
                                  const struct nm_task_group *tg)
{
    /* A stable version that starts again has already worked without this update. */
    if (context->job->stable && progress->job != context->job)
        return false;
    return !context->batch && !progress->system &&
           !(progress->job == context->job && tg->update && tg->update->canary &&
             tg->update->max_parallel);
}

static void results_copy(struct sched_context *context, nomad_map *to,
                         const nomad_map *from)
{
    for (uint32_t i = 0; i < from->n; i++)
        nm_map_set(context->arena, to, from->k[i], from->v[i]);
}

bool sched_node_is_absent(const struct sched *sched, const char *node_id)
{
    const struct sched_presence *presence = &sched->presence;

    return presence->is_absent && presence->is_absent(presence->arg, node_id);
}

bool sched_alloc_works(const struct sched *sched, const struct nm_alloc *alloc)
{
    return sched_alloc_is_healthy_now(alloc) &&
           !sched_node_is_absent(sched, alloc->node_id);
}

/* Returns true if an allocation works, but has missed its healthy_deadline. Without a
 * deployment, nothing fails or replaces it. Only our client reports that it works. */
static bool alloc_works_late(const struct sched_context *context,
                             const struct nm_alloc *alloc)
{
    const struct nm_alloc_deployment_status *status = alloc->deployment_status;

    return status && NM_HAS(nm_alloc_deployment_status, status, healthy) &&
           nm_empty(alloc->deployment_id) && !alloc->unready &&
           sched_node_client(store_node(context->st, alloc->node_id)) == SCHED_CLIENT_OWN;
}

static void group_count_ended_service(struct group_progress *group,
                                      const struct nm_alloc *alloc,
                                      const struct nm_job *job)
{
    if (!alloc_has_exited_cleanly(alloc)) {
        group->failed_earlier += alloc->job->version != job->version;
        return;
    }
    group->exited++;
    group->healthy += alloc->deployment_status && alloc->deployment_status->healthy;
}

static void progress_count_alloc(struct sched_context *context,
                                 struct job_progress *progress,
                                 const struct nm_alloc *alloc)
{
    struct group_progress *group_progress =
        nm_map_get(progress->groups, alloc->task_group);
    bool sysbatch = progress->batch && progress->system, current;

    if (!group_progress || !alloc->job ||
        alloc->job->create_index != progress->job->create_index)
        return;
    current = progress_alloc_is_current(context, progress, group_progress, alloc);
    if (sysbatch && !nm_empty(alloc->next_allocation))
        return;
    group_progress->has_other_work |= sysbatch && !current;
    if (progress->batch && !current)
        return;
    group_progress->has_own_release |=
        alloc->job->version >= jobspec_release(progress->job);
    if (sysbatch && sched_alloc_terminal(alloc)) {
        const struct nm_alloc *done = sched_alloc_find_late_success(context->st, alloc);

        alloc = done ? done : alloc;
    }
    group_progress->newest_index =
        NM_MAX(group_progress->newest_index, alloc->create_index);
    if (current && progress->job == context->job && !group_progress->received.n &&
        (progress->batch || !sched_alloc_terminal(alloc)) &&
        !sched_alloc_has_failed(alloc))
        results_copy(context, &group_progress->received, &alloc->results);
    group_progress->old_returns |=
        !current && sched_alloc_awaits_replacement(context->st, alloc, progress->job);
    group_progress->stopping +=
        progress->batch && jobspec_alloc_stopping_until(alloc) == INT64_MAX;
    if (current && !progress->batch && !progress->system &&
        alloc_has_failed_permanently(alloc))
        group_count_ended_service(group_progress, alloc, progress->job);
    if (!sched_alloc_terminal(alloc)) {
        bool running = nm_state_is(alloc->client_status, NM_ALLOC_RUNNING);
        bool is_failing = running && alloc_has_failed_task(alloc);

        group_progress->live++;
        group_progress->outdated += !current;
        /* A failover runs the stable version while an update is held. */
        if (!current && !group_progress->failover_index &&
            progress_needs_update(context, progress, group_progress->tg))
            return;
        /* The update of another job can still be rejected while it has only canaries. */
        if (progress->job != context->job && !progress->system &&
            alloc->deployment_status && alloc->deployment_status->canary)
            return;
        group_progress->running += running;
        group_progress->failing += is_failing;
        group_progress->healthy +=
            running && !is_failing &&
            !sched_node_is_absent(context->sched, alloc->node_id) &&
            (progress->batch
                 ? !alloc->unready && nm_empty(alloc->service_fault)
                 : sched_alloc_is_healthy_now(alloc) || alloc_works_late(context, alloc));
    } else if (progress->batch && sched_alloc_has_succeeded(alloc)) {
        /* An item can succeed twice, for example on a lost node and on another one. */
        if (!sysbatch && nm_map_put(progress->succeeded, alloc->name, group_progress))
            return;
        group_progress->complete++;
        group_progress->finishing += nm_state_is(alloc->client_status, NM_ALLOC_RUNNING);
        progress_add_result(context, group_progress, alloc);
    } else if (sysbatch || alloc->job->version == progress->job->version ||
               sched_alloc_awaits_operator(alloc, progress->job)) {
        group_progress->failed +=
            alloc_has_failed_permanently(alloc) &&
            (progress->system || !alloc_is_spare(context->st, alloc));
        if (sysbatch && alloc_can_run_again(context, alloc)) {
            group_progress->interrupted++;
            group_progress->moved += alloc->job->version == progress->job->version &&
                                     alloc->desired_transition &&
                                     alloc->desired_transition->migrate;
        }
    }
}

/* Marks the groups that are released, and those that will not start because their own
 * stored start order state is "failed" or "expired". */
static void progress_read_order(struct sched_context *context,
                                struct job_progress *progress)
{
    const struct nm_job *job = progress->job;
    const struct nm_job_order *order =
        store_job_order(context->st, job->namespace, job->id);
    bool failures_stand = !(job == context->job && order_is_preview(context)) &&
                          order_failures_stand(context, job, order);

    if (!order || order->job_modify_index != job->job_modify_index)
        return;
    progress->has_order = true;
    for (uint32_t i = 0; i < order->groups.n; i++) {
        const struct nm_group_order *stored = order->groups.v[i];
        struct group_progress *group_progress =
            nm_map_get(progress->groups, stored->name);

        if (group_progress) {
            group_progress->is_released = group_order_is_released(stored);
            group_progress->is_closed = group_order_is_closed(stored);
        }
        if (group_progress && failures_stand &&
            nm_state_is(stored->state, NM_ORDER_FAILED))
            group_progress->obstacle = "its own dependency has failed";
        else if (group_progress && failures_stand &&
                 nm_state_is(stored->state, NM_ORDER_EXPIRED))
            group_progress->obstacle = "its schedule has ended";
        ctx_count_work(context, WORK_VISIT);
    }
}

/* Returns the failover of a job, or NULL. Another job can fail over later than the
 * evaluated one, so the result includes the regions that it is about to take over. */
static const struct nm_job_failover *job_expect_failover(struct sched_context *context,
                                                         const struct nm_job *job)
{
    const struct nm_job_failover *stored =
        store_job_failover(context->st, job->namespace, job->id);
    const struct nm_job_failover *own =
        store_job_failover(context->st, job->namespace, context->job->id);
    struct nm_job_failover *expected;

    if (!own || own == stored || job->stop)
        return stored;
    expected = NM_GET(context->scratch, struct nm_job_failover);
    expected->modify_index = own->modify_index;
    for (uint32_t i = 0; stored && i < stored->regions.n; i++)
        nm_strings_push(context->scratch, &expected->regions, stored->regions.v[i]);
    for (uint32_t i = 0; i < own->regions.n; i++) {
        const struct nm_region_outage *outage =
            store_region_outage(context->st, own->regions.v[i]);

        if (outage && !outage->back)
            nm_strings_push(context->scratch, &expected->regions, own->regions.v[i]);
    }
    return expected;
}

/* Marks the groups that have allocations only because of a failover. */
static void progress_read_failover(struct sched_context *context,
                                   struct job_progress *progress)
{
    const struct nm_job *job = progress->job;
    const struct nm_job_failover *failover = job_expect_failover(context, job);
    int64_t *shares;

    if (!failover)
        return;
    shares = NM_GET_N(context->scratch, job->task_groups.n + 1, int64_t);
    jobspec_failover_shares(job, &failover->regions, job->region, shares);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = job->task_groups.v[i];
        struct group_progress *group = nm_map_get(progress->groups, tg->name);

        if (!tg->count && shares[i])
            group->failover_index = failover->modify_index;
    }
}

static bool group_awaits_promotion(const struct nm_job *job,
                                   const struct nm_task_group *group,
                                   const struct nm_deployment *deployment)
{
    const struct nm_deployment_state *state;

    if (!group->update || !group->update->canary ||
        !sched_deployment_active(deployment) || deployment->job_version != job->version)
        return false;
    state = nm_dict_get(&deployment->task_groups, group->name);
    return state && state->desired_canaries && !state->promoted;
}

static int64_t group_count_unplaced(const struct sched_context *ctx,
                                    const struct nm_job *job, const char *group,
                                    bool is_undecided)
{
    const struct nm_job_summary *summary =
        store_summary(ctx->st, job->namespace, job->id);
    const struct nm_task_group_summary *counts =
        summary ? nm_dict_get(&summary->summary, group) : NULL;
    struct store_iter blocked = store_job_evals_by_status(
        ctx->st, job->namespace, job->id, nm_state_text(NM_EVAL_BLOCKED), NULL);

    /* If nothing delays the queued work, it is that of absent nodes. */
    return counts && (is_undecided || store_next(&blocked)) ? counts->queued : 0;
}

static bool job_has_pending_eval(struct sched_context *ctx, const struct nm_job *job)
{
    struct store_iter it = store_evals_by_job(ctx->st, job->namespace, job->id);
    const struct nm_eval *eval;

    while ((eval = store_next(&it)) != NULL) {
        if (nm_state_is(eval->status, NM_EVAL_PENDING))
            return true;
        ctx_count_work(ctx, WORK_VISIT);
    }
    return false;
}

static struct job_progress *progress_new(struct sched_context *context,
                                         const struct nm_job *job)
{
    const struct nm_deployment *deployment =
        store_latest_deployment(context->st, job->namespace, job->id);
    struct job_progress *progress = NM_GET(context->arena, struct job_progress);
    struct store_iter it = store_allocs_by_job(context->st, job->namespace, job->id);
    const struct nm_alloc *alloc;

    nm_arena_keep(context->arena, nm_arena_of(job));
    progress->job = job;
    progress->batch = nm_streq(job->type, "batch") || nm_streq(job->type, "sysbatch");
    progress->system = nm_streq(job->type, "system") || nm_streq(job->type, "sysbatch");
    progress->deployment_failed = deployment &&
                                  deployment->job_create_index == job->create_index &&
                                  deployment->job_version == job->version &&
                                  nm_state_is(deployment->status, NM_DEPLOYMENT_FAILED);
    progress->awaits_eval =
        progress->batch && progress->system && job_has_pending_eval(context, job);
    progress->groups = nm_map_new();
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct group_progress *group_progress =
            NM_GET(context->arena, struct group_progress);

        group_progress->tg = job->task_groups.v[i];
        group_progress->awaits_promotion =
            job == context->job &&
            group_awaits_promotion(job, group_progress->tg, deployment);
        nm_map_put(progress->groups, group_progress->tg->name, group_progress);
        ctx_count_work(context, WORK_VISIT);
    }
    progress_read_failover(context, progress);
    progress->succeeded = nm_map_new();
    if (job != context->job) /* A job can depend on many jobs with long histories. */
        store_iter_set_transient(&it);
    while ((alloc = store_next(&it)) != NULL) {
        progress_count_alloc(context, progress, alloc);
        ctx_count_work(context, WORK_DECODE);
    }
    nm_map_free(nm_take(&progress->succeeded));
    progress_read_order(context, progress);
    for (struct nm_map_iter iter = { 0 };
         progress->batch && progress->system && nm_map_next(progress->groups, &iter);) {
        struct group_progress *group = iter.val;

        group->unplaced = group_count_unplaced(context, job, group->tg->name,
                                               progress->awaits_eval || group->is_closed);
    }
    return progress;
}

/* Returns the progress of the job `id`, or NULL if that job does not exist. An empty `id`
 * means the job that is being evaluated. */
static struct job_progress *progress_get(struct sched_context *context, const char *id)
{
    const struct nm_job *job =
        nm_empty(id) ? context->job : store_job(context->st, context->job->namespace, id);
    struct job_progress *progress;

    if (!job)
        return NULL;
    if (!context->progress)
        context->progress = nm_map_new();
    progress = nm_map_get(context->progress, job->id);
    if (!progress) {
        progress = progress_new(context, job);
        nm_map_put(context->progress, job->id, progress);
    }
    return progress;
}

void dependency_free_all(struct sched_context *context)
{
    for (struct nm_map_iter iter = { 0 };
         context->progress && nm_map_next(context->progress, &iter);)
        nm_map_free(((struct job_progress *)iter.val)->groups);
    nm_map_free(nm_take(&context->progress));
}

/* After a revert, a node that has missed the update has done the sysbatch work already.
 * Returns true if the other nodes have not begun to repeat it. */
static bool group_awaits_repetition(const struct group_progress *group)
{
    return group->has_other_work && !group->has_own_release;
}

bool dependency_group_has_begun(struct sched_context *context, const char *group)
{
    const struct group_progress *progress =
        nm_map_get(progress_get(context, "")->groups, group);

    if (group_awaits_repetition(progress))
        return false;
    return progress->live > progress->outdated || progress->complete;
}

bool dependency_group_awaits_failover(struct sched_context *context, const char *group)
{
    const struct group_progress *progress =
        nm_map_get(progress_get(context, "")->groups, group);

    return !progress->live && progress->newest_index < progress->failover_index;
}

bool dependency_group_is_outdated(struct sched_context *context, const char *group)
{
    const struct group_progress *progress =
        nm_map_get(progress_get(context, "")->groups, group);

    return progress->outdated > 0 || progress->old_returns;
}

bool dependency_group_has_ended(struct sched_context *context,
                                const struct nm_task_group *tg)
{
    const struct group_progress *progress =
        nm_map_get(progress_get(context, "")->groups, tg->name);

    return !progress->live && progress->complete + progress->failed >= tg->count;
}

/* ---- conditions -------------------------------------------------------------------- */
/* The sums of all groups that one dependency names. */
struct dependency_verdict {
    int64_t reached, wanted, failed;
    size_t result_bytes;
    const char *obstacle;
    bool is_working;    /* batch work runs, stops, or continues after a failed item */
    bool skipped_waits; /* a group with the count 0 has not been released */
};

/* Returns the amount of sysbatch work that must still start. Interrupted work counts
 * until the scheduler has decided whether its node runs it again. */
static int64_t group_count_due(const struct job_progress *job,
                               const struct group_progress *group)
{
    bool is_undecided = job->awaits_eval || group->is_closed || group->stopping;
    bool awaits_repetition = group_awaits_repetition(group) &&
                             (job->has_order ? !group->is_released : job->awaits_eval);

    return NM_MAX(group->unplaced, is_undecided ? group->interrupted : group->moved) +
           awaits_repetition;
}

static void verdict_add_group(const struct job_progress *progress,
                              const struct group_progress *group_progress,
                              const char *condition, bool accepts_failure,
                              struct dependency_verdict *verdict)
{
    int64_t wanted = group_progress->tg->count, reached = group_progress->complete;

    if (progress->system && wanted)
        wanted = NM_MAX(group_progress->live + group_progress->complete +
                            group_count_due(progress, group_progress) +
                            (progress->batch ? group_progress->failed : 0),
                        1);
    /* The group grows only after the promotion, which needs the canaries of all groups.
     */
    if (group_progress->awaits_promotion)
        wanted = NM_MIN(wanted, NM_MAX(group_progress->live, 1));
    /* The region can lack the capacity for a whole failover. That must not block it. */
    if (group_progress->failover_index)
        wanted = NM_MAX(group_progress->live, 1);
    if (nm_streq(condition, "started"))
        reached +=
            group_progress->running - group_progress->failing + group_progress->exited;
    else if (nm_streq(condition, "healthy"))
        reached += group_progress->healthy;
    else /* The replacement of work that has succeeded late must end, too. */
        reached = NM_MIN(
            reached - group_progress->finishing,
            NM_MAX(wanted - group_progress->running - group_progress->stopping, 0));
    verdict->is_working |= group_progress->live || group_progress->stopping ||
                           (group_progress->failed && !group_progress->obstacle &&
                            group_progress->complete + group_progress->failed < wanted);
    verdict->wanted += wanted;
    verdict->reached += NM_MIN(reached, wanted);
    verdict->result_bytes += group_progress->result_bytes;
    /* A skipped step keeps the steps before and after it in order. */
    if (!wanted && !group_progress->is_released &&
        (group_progress->tg->depends_on.n || progress->job->depends_on.n))
        verdict->skipped_waits = true;
    else if (reached >= wanted)
        return;
    /* An earlier failure fails no dependent, because the new version can replace it. */
    verdict->failed +=
        group_progress->failed + (accepts_failure ? group_progress->failed_earlier : 0);
    if (group_progress->obstacle)
        verdict->obstacle = group_progress->obstacle;
}

/* Returns the groups (struct group_progress) that a dependency names. */
static nm_list dependency_list_groups(struct sched_context *context,
                                      const struct job_progress *progress,
                                      const struct nm_dependency *dependency)
{
    struct group_progress *one = nm_map_get(progress->groups, nm_s(dependency->group));
    nm_list l = { 0 };

    if (one)
        nm_list_push(context->scratch, &l, one);
    for (struct nm_map_iter iter = { 0 };
         nm_empty(dependency->group) && nm_map_next(progress->groups, &iter);)
        nm_list_push(context->scratch, &l, iter.val);
    ctx_count_work(context, WORK_DECODE + l.n * WORK_VISIT);
    return l;
}

bool dependency_needs_failover(struct sched_context *context,
                               const struct nm_dependency *dependency)
{
    const struct job_progress *progress = progress_get(context, dependency->job);
    nm_list groups =
        progress ? dependency_list_groups(context, progress, dependency) : (nm_list){ 0 };

    for (uint32_t i = 0; i < groups.n; i++)
        if (NM_AT(group_progress, groups, i)->failover_index)
            return true;
    return false;
}

static struct nm_dependency_status *status_set(struct nm_dependency_status *status,
                                               enum nm_state state, const char *reason)
{
    status->state = nm_state_text(state);
    status->reason = reason;
    return status;
}

struct nm_dependency_status *dependency_check(struct sched_context *context,
                                              const struct nm_dependency *dependency)
{
    struct nm_dependency_status *status = NM_NEW(context->arena, nm_dependency_status);
    const struct job_progress *progress = progress_get(context, dependency->job);
    struct dependency_verdict verdict = { 0 };
    const char *counts;
    nm_list groups;

    status->job = dependency->job;
    status->group = dependency->group;
    status->condition = !nm_empty(dependency->condition) ? dependency->condition
                        : !progress                      ? "healthy or complete"
                        : progress->batch                ? "complete"
                                                         : "healthy";
    if (!progress || progress->job->stop)
        return status_set(status, NM_DEPENDENCY_WAITING,
                          progress ? "the job is stopped" : "the job does not exist");
    if (progress->job != context->job &&
        (progress->job->periodic ||
         (progress->job->parameterized_job && !progress->job->dispatched)))
        return status_set(status, NM_DEPENDENCY_FAILED,
                          "the job only launches other jobs");
    if (!progress->batch && nm_streq(status->condition, "complete"))
        return status_set(status, NM_DEPENDENCY_FAILED,
                          "the condition \"complete\" applies only to batch jobs");
    groups = dependency_list_groups(context, progress, dependency);
    if (!groups.n)
        return status_set(status, NM_DEPENDENCY_WAITING, "the job has no such group");
    for (uint32_t i = 0; i < groups.n; i++)
        verdict_add_group(progress, groups.v[i], status->condition,
                          nm_streq(dependency->on_failure, "start"), &verdict);
    counts =
        nm_arena_printf(context->arena, "%lld of %lld %s", (long long)verdict.reached,
                        (long long)verdict.wanted, status->condition);
    if (verdict.result_bytes > RESULTS_MAX)
        return status_set(status, NM_DEPENDENCY_FAILED,
                          "its results are larger than 32 KiB together");
    if (verdict.reached == verdict.wanted && !verdict.skipped_waits)
        return status_set(status, NM_DEPENDENCY_MET, counts);
    if (verdict.reached == verdict.wanted)
        counts = "a group with the count 0 waits for its own dependencies";
    /* A step that cleans up must not run beside the work. */
    if (verdict.is_working && nm_streq(status->condition, "complete") &&
        nm_streq(dependency->on_failure, "start"))
        return status_set(status, NM_DEPENDENCY_WAITING, counts);
    if (verdict.failed)
        return status_set(status, NM_DEPENDENCY_FAILED,
                          nm_arena_printf(context->arena, "%s, %lld failed", counts,
                                          (long long)verdict.failed));
    if (verdict.obstacle)
        return status_set(status, NM_DEPENDENCY_FAILED, verdict.obstacle);
    /* Ignore the evaluated job's own deployment: it fails as a consequence of a failed
     * dependency, and a retry replaces it. */
    if (progress->deployment_failed && progress->job != context->job)
        return status_set(status, NM_DEPENDENCY_FAILED, "its deployment has failed");
    return status_set(status, NM_DEPENDENCY_WAITING, counts);
}

static bool dependencies_have_run_since(struct sched_context *context,
                                        const nm_list *dependencies, uint64_t index)
{
    for (uint32_t i = 0; i < dependencies->n; i++) {
        const struct nm_dependency *dependency = dependencies->v[i];
        const struct job_progress *progress = progress_get(context, dependency->job);
        nm_list groups = progress && progress->batch
                             ? dependency_list_groups(context, progress, dependency)
                             : (nm_list){ 0 };

        for (uint32_t k = 0; k < groups.n; k++)
            if (NM_AT(group_progress, groups, k)->newest_index > index)
                return true;
    }
    return false;
}

bool dependency_has_run_since(struct sched_context *context,
                              const struct nm_task_group *tg,
                              const struct nm_alloc *alloc)
{
    bool is_unfinished_step = nm_streq(context->job->type, "batch") &&
                              !sched_alloc_terminal(alloc) &&
                              alloc->job->version < jobspec_release(context->job);

    /* A changed step with a count of 0 never runs, but its earlier results are outdated.
     */
    if (tg->depends_on.n && (nm_streq(context->job->type, "sysbatch") ||
                             (is_unfinished_step && alloc->results.n))) {
        const struct job_progress *job = progress_get(context, "");

        if (!progress_has_same_inputs(context, job, nm_map_get(job->groups, tg->name),
                                      alloc->job))
            return true;
    }
    return is_unfinished_step &&
           (dependencies_have_run_since(context, &context->job->depends_on,
                                        alloc->create_index) ||
            dependencies_have_run_since(context, &tg->depends_on, alloc->create_index));
}

/* ---- results ----------------------------------------------------------------------- */
static void results_add_group(struct sched_context *context,
                              const struct nm_dependency *dependency,
                              const struct group_progress *progress, nomad_map *to)
{
    bool indexed = progress->tg->count > 1;

    for (uint32_t i = 0; i < progress->results.n; i += 2) {
        char *name = nm_arena_printf(
            context->arena, "NOMAD_RESULT_%s%s%s%s%s", nm_s(dependency->job),
            nm_empty(dependency->job) ? "" : "_", progress->tg->name, indexed ? "_" : "",
            indexed ? progress->results.v[i] : "");

        for (char *at = name; *at; at++)
            if (!isascii((unsigned char)*at) || !isalnum((unsigned char)*at))
                *at = '_';
        nm_map_set(context->arena, to, name, progress->results.v[i + 1]);
        ctx_count_work(context, WORK_DECODE);
    }
}

static void results_add_dependencies(struct sched_context *context, const nm_list *l,
                                     nomad_map *to)
{
    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_dependency *dependency = l->v[i];
        const struct job_progress *progress = progress_get(context, dependency->job);
        nm_list groups = progress ? dependency_list_groups(context, progress, dependency)
                                  : (nm_list){ 0 };

        for (uint32_t k = 0; k < groups.n; k++)
            results_add_group(context, dependency, groups.v[k], to);
    }
}

nomad_map dependency_get_results(struct sched_context *context,
                                 const struct nm_task_group *tg)
{
    struct group_progress *own;

    if (!context->job->depends_on.n && !tg->depends_on.n)
        return (nomad_map){ 0 };
    own = nm_map_get(progress_get(context, "")->groups, tg->name);
    if (!own->has_passed) {
        const struct nm_group_order *order =
            order_find_group(context, context->order, tg->name, 0);

        results_add_dependencies(context, &context->job->depends_on, &own->passed);
        results_add_dependencies(context, &tg->depends_on, &own->passed);
        results_copy(context, &own->passed, &own->received);
        if (order)
            results_copy(context, &own->passed, &order->results);
        own->has_passed = true;
    }
    return own->passed;
}

/* Returns the results that an allocation of this earlier version has received, if one
 * exists. The dependencies can have started again since then. */
static nomad_map version_find_results(struct sched_context *context,
                                      const struct nm_job *version,
                                      const struct nm_task_group *group)
{
    struct group_progress *own;
    const struct nm_alloc *alloc;
    struct store_iter allocs;

    if (!version->depends_on.n && !group->depends_on.n)
        return (nomad_map){ 0 };
    own = nm_map_get(progress_get(context, "")->groups, group->name);
    if (own->earlier_version && own->earlier_version->version == version->version)
        return own->earlier_results;
    own->earlier_version = version;
    own->earlier_results = (nomad_map){ 0 };
    allocs = store_allocs_by_job(context->st, version->namespace, version->id);
    while (!own->earlier_results.n && (alloc = store_next(&allocs)) != NULL) {
        if (alloc->job && alloc->job->version == version->version &&
            alloc->job->create_index == version->create_index &&
            nm_streq(alloc->task_group, group->name))
            results_copy(context, &own->earlier_results, &alloc->results);
        ctx_count_work(context, WORK_DECODE);
    }
    return own->earlier_results;
}

nomad_map placement_get_results(struct sched_context *context,
                                const struct reconcile_placement *placement)
{
    nomad_map results = { 0 };

    if (placement->job && placement->prev && placement->prev->job &&
        placement->prev->job->version == placement->job->version) {
        results_copy(context, &results, &placement->prev->results);
        return results;
    }
    /* An earlier version keeps its results, but a start by a schedule gets new ones. */
    if (placement->job && placement->prev && !placement->adds &&
        placement->job->version != context->job->version &&
        !nm_streq(placement->prev->desired_description, WHY_SCHEDULE)) {
        results = version_find_results(context, placement->job, placement->tg);
        if (!results.n) /* all allocations of that version were updated or collected */
            results_copy(context, &results, &placement->prev->results);
    } else if (placement->job && placement->job->version != context->job->version &&
               !context->job->schedule && !placement->tg->schedule) {
        results = version_find_results(context, placement->job, placement->tg);
    }
    return results.n ? results : dependency_get_results(context, placement->tg);
}
