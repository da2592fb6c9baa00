/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the evaluations that follow from an evaluation, and the updated copy of the
 * evaluation itself (docs/internals/servers.md, "Evaluations"). */
#include "sched/ctx.h"
#include "sched/quota.h"
#include "sched/node/volumes.h"

char *ctx_new_uuid(struct sched_context *context)
{
    char buf[NM_UUID_LEN + 1];

    nm_rng_uuid(context->in->rng, buf);
    return nm_arena_str(context->arena, buf);
}

const struct nm_job *ctx_find_job(const struct sched_context *context,
                                  const struct store *store)
{
    const struct nm_job *job =
        store_job(store, context->eval->namespace, context->eval->job_id);

    if (sched_job_stopped(job) || context->in->job)
        return job;
    return job->periodic || (job->parameterized_job && !job->dispatched) ? NULL : job;
}

void queued_set(struct sched_context *context, const char *group, int64_t n)
{
    assert(n >= 0); /* Each placement subtracts one from its own group only. */
    nm_map_put(context->queued, group, (void *)(intptr_t)(n + 1));
}

void queued_reset(struct sched_context *context, const struct nm_task_group *group)
{
    const struct nm_job *job = context->job;

    if (job->stop && nm_streq(job->type, "sysbatch") &&
        (job->schedule || group->schedule))
        return;
    queued_set(context, group->name, 0);
}

int64_t queued_get(struct sched_context *context, const char *group)
{
    intptr_t n = (intptr_t)nm_map_get(context->queued, group);

    return n ? n - 1 : 0;
}

struct nm_eval *eval_new(struct sched_context *context, const char *status,
                         const char *trigger, const char *description)
{
    struct nm_eval *eval = NM_NEW(context->arena, nm_eval);
    const struct nm_eval *from = context->eval;

    assert(!nm_empty(trigger) && (nm_state_is(status, NM_EVAL_PENDING) ||
                                  nm_state_is(status, NM_EVAL_BLOCKED)));
    eval->id = ctx_new_uuid(context);
    eval->namespace = from->namespace;
    eval->priority = from->priority;
    eval->type = from->type;
    eval->triggered_by = trigger;
    eval->job_id = from->job_id;
    eval->job_modify_index = from->job_modify_index;
    eval->status = status;
    eval->status_description = description;
    eval->previous_eval = from->id;
    eval->create_time = context->in->now_ns;
    eval->modify_time = context->in->now_ns;
    return eval;
}

static void eval_set_failed_groups(struct sched_context *context, struct nm_eval *eval)
{
    eval->failed_tg_allocs = (nm_dict){ 0 };
    for (uint32_t i = 0; i < context->failed.n; i++)
        nm_dict_put(context->arena, &eval->failed_tg_allocs, context->failed.k[i],
                    context->failed.v[i]);
}

/* Returns true if the job uses a CSI volume. Such a volume can appear or disappear on
 * nodes of any class. */
static bool job_uses_csi(const struct nm_job *job)
{
    for (uint32_t i = 0; job && i < job->task_groups.n; i++) {
        const nm_dict *v = &NM_AT(nm_task_group, job->task_groups, i)->volumes;

        for (uint32_t k = 0; k < v->n; k++)
            if (nm_streq(((const struct nm_volume_request *)v->v[k])->type, "csi"))
                return true;
    }
    return false;
}

static void eval_set_missing_volumes(struct sched_context *context, struct nm_eval *eval)
{
    memset(&eval->missing_non_node_resources, 0, sizeof eval->missing_non_node_resources);
    for (uint32_t i = 0; i < context->failed.n; i++)
        csi_add_missing(context->arena, eval->namespace, context->failed.v[i],
                        &eval->missing_non_node_resources);
}

static void eval_set_classes(struct sched_context *context, struct nm_eval *eval)
{
    eval->quota_limit_reached =
        context->quota && context->quota->hit ? context->quota->spec->name : "";
    /* An attempt that withholds its allocations (all_or_nothing) has not examined the
     * node classes, and the classes are recorded only for the current version. */
    eval->escaped_computed_class = eligibility_is_escaped(&context->elig) ||
                                   job_uses_csi(context->job) || context->withheld ||
                                   context->has_failed_older_version;
    if (context->withheld && context->quota)
        eval->quota_limit_reached = context->quota->spec->name;
    eval_set_missing_volumes(context, eval);
    memset(&eval->class_eligibility, 0, sizeof eval->class_eligibility);
    if (!eval->escaped_computed_class)
        eligibility_write_classes(&context->elig, eval);
}

struct nm_eval *eval_new_blocked(struct sched_context *context)
{
    struct nm_eval *eval =
        eval_new(context, nm_state_text(NM_EVAL_BLOCKED), "queued-allocs",
                 "created to place remaining allocations");

    /* without a failed group, no change would unblock the evaluation */
    assert(context->failed.n);
    eval_set_failed_groups(context, eval);
    eval_set_classes(context, eval);
    eval->snapshot_index = store_latest_index(context->st);
    return eval;
}

/* Writes the number of queued allocations of each group. Each group is in context->queued
 * only once, so no search is needed: there can be thousands. */
static void eval_set_queued(struct sched_context *context, nm_int_map *to)
{
    size_t n = nm_map_count(context->queued);

    *to = (nm_int_map){ 0 };
    if (!n)
        return;
    to->k = NM_GET_N(context->arena, n, const char *);
    to->v = NM_GET_N(context->arena, n, int64_t);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(context->queued, &iter); to->n++) {
        to->k[to->n] = nm_arena_str(context->arena, iter.key);
        to->v[to->n] = (intptr_t)iter.val - 1;
    }
}

struct nm_eval *eval_copy_updated(struct sched_context *context, const char *status,
                                  const char *description)
{
    struct nm_eval *eval = NM_SHALLOW(context->arena, nm_eval, context->eval);

    eval->modify_time = context->in->now_ns;
    eval_set_failed_groups(context, eval);
    if (nm_state_is(status, NM_EVAL_BLOCKED)) {
        eval_set_classes(context, eval);
        return eval;
    }
    eval->status = status;
    if (!nm_streq(eval->status_description, SCHED_ONLY_CHECKS_ORDER))
        eval->status_description = description;
    if (context->deployment)
        eval->deployment_id = nm_arena_str(context->arena, context->deployment->id);
    if (context->blocked)
        eval->blocked_eval = context->blocked->id;
    eval_set_queued(context, &eval->queued_allocations);
    if (context->plan && context->plan->annotations)
        eval->plan_annotations = context->plan->annotations;
    return eval;
}
