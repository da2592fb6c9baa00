/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the deployments of system jobs: limits how many nodes are updated at a time
 * (docs/internals/scheduling.md; docs/internals/servers.md, "Deployments").
 *
 * A change of the job proceeds from node to node as the update block of the group says:
 * at most max_parallel nodes at a time, and the next nodes follow when the new
 * allocations are healthy. `canary` is a percentage of the nodes that can run the group:
 * these are replaced first, the others wait for the promotion. A node never runs the old
 * and the new allocation at the same time.
 *
 * A new node gets its allocation at once, except while canaries run. */
#include "sched/system.h"

#include "jobspec/jobspec.h"
#include "sched/reconcile/order.h"

/* ---- before anything is placed ----------------------------------------------------- */

/* Returns true if the node can run this version of the group. The group's allocation and
 * stopping allocations end before that start, so their volumes count as free. */
static bool node_can_run_version(struct sched_context *context,
                                 const struct system_node *node, const struct nm_job *job,
                                 const struct nm_task_group *group)
{
    struct group_request *request = &selector_get(context, job, group)->request;
    uint32_t slot = view_find_slot(context->v, node->id), hidden;
    nm_list own = { 0 };
    bool can_run;

    if (!request->volumes_change)
        return group_request_can_run_on(request, slot);
    for (uint32_t i = 0; i < node->live.n; i++) {
        const struct store_alloc *row =
            view_find_alloc(context->v, NM_AT(nm_alloc, node->live, i)->id);

        if (row && nm_streq(row->task_group, group->name))
            nm_list_push(context->scratch, &own, (void *)row);
    }
    view_hide_allocs(context->v, slot, &own);
    hidden = own.n + view_hide_stopping(context->v, slot);
    can_run = group_request_can_run_on(request, slot);
    view_show_allocs(context->v, slot, hidden);
    return can_run;
}

bool system_node_is_feasible(const struct system_eval *eval,
                             const struct system_group *group,
                             const struct system_node *node)
{
    return node->eligible &&
           node_can_run_version(eval->context, node, eval->context->job, group->tg);
}

static void group_count_feasible_nodes(struct system_eval *eval,
                                       struct system_group *group)
{
    for (const struct system_node *node = eval->first; node; node = node->next) {
        group->feasible += system_node_is_feasible(eval, group, node);
        ctx_count_work(eval->context, WORK_VISIT);
    }
}

/* Returns the value of system_group.unequipped. */
static const struct nm_alloc *group_find_unequipped(struct system_eval *eval,
                                                    const struct system_group *group)
{
    struct sched_context *ctx = eval->context;
    nm_list outdated = group->update.n ? group->update : (nm_list){ 0 };

    for (const struct system_node *node = eval->first; node && !group->update.n;
         node = node->next) {
        const struct nm_alloc *ended = system_find_unreplaced(eval, group, node);

        if (ended)
            nm_list_push(ctx->arena, &outdated, (void *)ended);
        ctx_count_work(ctx, node->ended.n * WORK_VISIT);
    }
    for (const struct system_node *node = eval->first; node && outdated.n;
         node = node->next) {
        if (system_node_is_feasible(eval, group, node))
            return NULL;
        ctx_count_work(ctx, WORK_VISIT);
    }
    for (uint32_t i = 0; i < outdated.n; i++) {
        const struct nm_alloc *alloc = outdated.v[i];

        if (group_request_selects_node(&selector_get(ctx, ctx->job, group->tg)->request,
                                       view_find_slot(ctx->v, alloc->node_id)))
            return alloc;
        ctx_count_work(ctx, WORK_VISIT);
    }
    return NULL;
}

/* Returns a percentage of the nodes, rounded up. */
static int64_t nodes_percentage(int64_t nodes, int64_t percent)
{
    assert(nodes >= 0);
    return (nodes * NM_MIN(percent, 100) + 99) / 100;
}

/* Returns true if this version of the job had a deployment. A deployment that finds no
 * node is complete at once; nodes that join later get the job without a deployment. */
static bool job_was_deployed(const struct reconciler *reconciler)
{
    const struct nm_deployment *deployment = reconciler->old_deployment;

    return deployment && deployment->job_version == reconciler->job->version &&
           deployment->job_create_index == reconciler->job->create_index;
}

/* Returns true if the start order has released the group after the last deployment. */
static bool group_starts_again(const struct reconciler *reconciler,
                               const struct system_group *group)
{
    return group->order && group_order_is_released(group->order) && !group->has_live &&
           (!reconciler->old_deployment ||
            group->order->since > reconciler->old_deployment->modify_time);
}

bool system_alloc_awaits_promotion(const struct store *store,
                                   const struct nm_alloc *alloc)
{
    const struct nm_deployment *deployment;
    const struct nm_deployment_state *state;

    if (!alloc->deployment_status || !alloc->deployment_status->canary)
        return false;
    deployment = store_deployment(store, nm_s(alloc->deployment_id));
    state = deployment ? nm_dict_get(&deployment->task_groups, alloc->task_group) : NULL;
    return !state || !state->promoted;
}

/* Returns the number of canaries for a new deployment. */
static int64_t group_count_desired_canaries(const struct system_eval *eval,
                                            const struct system_group *group)
{
    const struct nm_update_strategy *strategy = group->tg->update;
    int64_t candidates = group->update.n;
    int64_t desired = NM_MIN(nodes_percentage(group->ds->desired_total, strategy->canary),
                             strategy->max_parallel);

    for (uint32_t i = 0; i < group->inplace.n; i++)
        candidates +=
            system_alloc_awaits_promotion(eval->context->st, group->inplace.v[i]);
    if (!candidates || eval->rec.job->stable) /* a rollback needs no promotion */
        return 0;
    /* The other allocations that are updated in place never become canaries. */
    return group->inplace.n ? NM_MIN(desired, candidates) : desired;
}

/* Adds the group to a new deployment if the group changes. */
static void group_start_deployment(struct system_eval *eval, struct system_group *group)
{
    struct reconciler *reconciler = &eval->rec;

    if (!eval->set || !eval->set->n)
        return; /* without a node there is no deployment */
    if (group_order_is_closed(group->order) ||
        (group->order && nm_state_is(group->order->state, NM_ORDER_FAILED)))
        return; /* the group cannot start, so the deployment would never finish */
    if (!group->update.n && !group->inplace.n &&
        (group->has_allocs || job_was_deployed(reconciler)) &&
        !group_starts_again(reconciler, group))
        return;
    settled_give_up(eval->context);
    group_count_feasible_nodes(eval, group);
    if (!reconciler->deployment)
        reconciler_new_deployment(reconciler);
    group->fresh = true;
    group->ds = reconciler_new_group_state(reconciler, group->tg);
    group->ds->desired_total =
        group->unequipped ? NM_MAX(group->update.n, 1) : group->feasible;
    group->ds->desired_canaries = group_count_desired_canaries(eval, group);
    assert(group->ds->desired_canaries <= group->ds->desired_total);
    nm_dict_put(eval->context->arena, &reconciler->deployment->task_groups,
                group->tg->name, group->ds);
}

/* Returns true if the group is updated without a deployment, but still keeps the
 * allocations whose replacements cannot run. */
static bool group_checks_immediate_update(const struct system_eval *eval,
                                          const struct system_group *group)
{
    return group->update.n && !eval->rec.batch &&
           !task_group_uses_deployments(group->tg) &&
           jobspec_group_prefetches(eval->context->job, group->tg);
}

void system_deploy_begin(struct system_eval *eval)
{
    struct reconciler *reconciler = &eval->rec;
    bool running = reconciler->deployment != NULL;

    for (size_t i = 0; i < eval->n_groups; i++) {
        struct system_group *group = &eval->group[i];
        bool uses_deployments = task_group_uses_deployments(group->tg);

        if (reconciler->batch || group->tg->count < 1 ||
            !(uses_deployments || group_checks_immediate_update(eval, group)))
            continue;
        group->unequipped = group_find_unequipped(eval, group);
        if (group->unequipped)
            settled_give_up(eval->context); /* a settled node can be feasible */
        if (!uses_deployments)
            continue;
        if (running)
            group->ds =
                nm_dict_get(&reconciler->deployment->task_groups, group->tg->name);
        else
            group_start_deployment(eval, group);
        group->unpromoted =
            group->ds && group->ds->desired_canaries > 0 && !group->ds->promoted;
    }
    eval->context->deployment =
        sched_deployment_active(reconciler->deployment) ? reconciler->deployment : NULL;
}

const char *system_deployment_id(const struct system_eval *eval,
                                 const struct system_group *group)
{
    return group && group->ds && eval->context->deployment ? eval->context->deployment->id
                                                           : "";
}

struct nm_alloc_deployment_status *system_new_canary_status(struct system_eval *eval)
{
    struct nm_alloc_deployment_status *status =
        NM_NEW(eval->context->arena, nm_alloc_deployment_status);

    status->canary = true;
    status->timestamp.sec = NM_TIME_ZERO_SEC;
    return status;
}

/* ---- rolling updates --------------------------------------------------------------- */

/* Each allocation of the deployment that does not work now takes a slot. An unhealthy one
 * takes all. */
static struct update_slots group_free_update_slots(const struct system_eval *eval,
                                                   const struct system_group *group,
                                                   int64_t *ret_canaries)
{
    const struct reconciler *reconciler = &eval->rec;
    int64_t n = group->tg->update->max_parallel - group->vacant -
                group->settled->count[SETTLED_STARTING];
    struct update_slots slots = { n, n };
    struct update_ages ages = { .oldest_broken = UINT64_MAX };

    assert(reconciler->deployment); /* group->ds is a part of it */
    *ret_canaries = group->vacant + group->inherited_canaries;
    if (reconciler->paused || reconciler->failed)
        return (struct update_slots){ 0 };
    for (uint32_t i = 0; i < group->inplace.n; i++) {
        const struct nm_alloc *alloc =
            store_alloc(eval->context->st, NM_AT(nm_alloc, group->inplace, i)->id);

        if (!reconciler_inplace_takes_slot(reconciler, alloc))
            continue;
        slots.any--;
        ages.newest_taker = NM_MAX(ages.newest_taker, alloc->create_index);
    }
    for (uint32_t i = 0; i < group->update.n; i++) {
        const struct nm_alloc *alloc = group->update.v[i];

        if (alloc_get_update_rank(eval->context, alloc) == UPDATE_BROKEN)
            ages.oldest_broken = NM_MIN(ages.oldest_broken, alloc->create_index);
    }
    for (const struct system_node *node = eval->first; node; node = node->next) {
        for (uint32_t i = 0; i < node->live.n; i++) {
            const struct nm_alloc *alloc = node->live.v[i];
            bool is_new = alloc->create_index >= reconciler->deployment->create_index;

            if (!nm_streq(alloc->task_group, group->tg->name) ||
                !nm_streq(alloc->deployment_id, reconciler->deployment->id))
                continue;
            /* If this plan stops it, the next evaluation can use its slot. */
            eval->context->unfinished |= group->update.n && !node->eligible &&
                                         !view_alloc_is_live(eval->context->v, alloc->id);
            if (alloc_get_health(alloc) == ALLOC_UNHEALTHY) {
                if (is_new)
                    return (struct update_slots){ 0 };
                slots.any = NM_MIN(slots.any, 0);
            }
            slots.any -= alloc_uses_update_slot(alloc);
            if (is_new)
                slots.broken -= alloc_uses_update_slot(alloc);
            else if (alloc_uses_update_slot(alloc) ||
                     alloc_get_health(alloc) == ALLOC_UNHEALTHY)
                ages.newest_taker = NM_MAX(ages.newest_taker, alloc->create_index);
            *ret_canaries += alloc->deployment_status && alloc->deployment_status->canary;
        }
    }
    if (slots.any < slots.broken && !group_is_reverted(eval->context, group->tg, ages))
        slots.broken = slots.any;
    return slots;
}

static void system_replace_alloc(struct system_eval *eval, struct system_group *group,
                                 const struct nm_alloc *alloc, bool canary)
{
    struct reconcile_placement placement = {
        .name = alloc->name, .tg = group->tg, .prev = alloc, .canary = canary
    };

    /* A quota can refuse the replacement. Then the allocation must keep its resources, so
     * no earlier placement may use them. */
    if (eval->context->quota)
        placement.stop = alloc;
    else
        plan_stop_alloc(eval->context, alloc, WHY_UPDATING, "", "");
    system_add_placement(eval, system_get_node(eval, alloc->node_id), &placement);
}

/* Sorts by rank. A rollout of data also begins with the canaries of the update that it
 * interrupts. Other canaries would spread that update. */
static void group_sort_updates(const struct system_eval *eval, struct system_group *group)
{
    uint32_t first = 0;

    for (enum update_rank rank = UPDATE_BROKEN; rank < UPDATE_HEALTHY; rank++)
        for (uint32_t i = first; i < group->update.n; i++) {
            struct nm_alloc *alloc = group->update.v[i];
            bool is_canary = alloc->deployment_status && alloc->deployment_status->canary;

            if (!(eval->rec.rolls_out_data && is_canary) &&
                alloc_get_update_rank(eval->context, alloc) != rank)
                continue;
            group->update.v[i] = group->update.v[first];
            group->update.v[first++] = alloc;
        }
}

/* Lets the deployment wait for the node of `alloc`, and reports the reason. */
static void group_wait_for_node(struct system_eval *eval, struct system_group *group,
                                const struct nm_alloc *alloc)
{
    struct sched_context *ctx = eval->context;
    struct choice_options options = { .alloc_name = alloc->name };
    struct node_choice choice;

    if (!selector_try_node(selector_get(ctx, ctx->job, group->tg),
                           view_find_slot(ctx->v, alloc->node_id), &options, &choice))
        metric_add_failure(ctx, group->tg, choice.metric);
    group->busy = true;
}

/* Keeps the allocations of an update that no node can run. */
static void group_refuse_update(struct system_eval *eval, struct system_group *group)
{
    group_wait_for_node(eval, group, group->unequipped);
    group->desired->ignore += group->update.n;
}

/* Returns true if a fault of the node, such as an unhealthy driver, prevents the update
 * of `alloc`: the job selects the node, but even the running version could not start
 * there. */
static bool alloc_node_is_impaired(struct system_eval *eval,
                                   const struct system_group *group,
                                   const struct nm_alloc *alloc)
{
    struct sched_context *ctx = eval->context;
    const struct nm_task_group *running = sched_group(alloc->job, alloc->task_group);

    return running &&
           group_request_selects_node(&selector_get(ctx, ctx->job, group->tg)->request,
                                      view_find_slot(ctx->v, alloc->node_id)) &&
           !node_can_run_version(ctx, system_get_node(eval, alloc->node_id), alloc->job,
                                 running);
}

static void group_update_next_nodes(struct system_eval *eval, struct system_group *group)
{
    struct update_slots slots = { group->update.n, group->update.n };
    int64_t canaries = 0, used = 0, allowed = INT64_MAX;
    bool checks_nodes = group->ds ? !eval->rec.paused && !eval->rec.failed
                                  : group_checks_immediate_update(eval, group);

    assert(!group->unpromoted || group->ds);
    if (group->ds)
        slots = group_free_update_slots(eval, group, &canaries);
    else if ((eval->rec.paused || eval->rec.failed) &&
             task_group_uses_deployments(group->tg))
        allowed = 0; /* its schedule was closed when the deployment began */
    if (group->unpromoted)
        allowed = group->ds->desired_canaries - canaries;
    group->desired->destructive_update +=
        group->update.n + (uint64_t)group->settled->count[SETTLED_OUTDATED];
    group->busy |= group->settled->count[SETTLED_OUTDATED] > 0;
    for (uint32_t i = 0; i < group->update.n; i++) {
        const struct nm_alloc *alloc = group->update.v[i];

        ctx_count_work(eval->context, WORK_DECODE);
        if (checks_nodes && !system_node_is_feasible(
                                eval, group, system_get_node(eval, alloc->node_id))) {
            if (alloc_node_is_impaired(eval, group, alloc)) {
                group_wait_for_node(eval, group, alloc);
                continue;
            }
            /* The node is infeasible, so the replacement is dropped later and the
             * allocation only stops. */
            system_replace_alloc(eval, group, alloc, false);
        } else if (used < allowed &&
                   used < (alloc_get_update_rank(eval->context, alloc) == UPDATE_BROKEN
                               ? slots.broken
                               : slots.any)) {
            used++;
            group->desired->canary += group->unpromoted;
            system_replace_alloc(eval, group, alloc, group->unpromoted);
        } else {
            group->busy = true; /* a later evaluation replaces it */
        }
    }
}

/* Adds the in-place updates to the plan. The allocations belong to the new deployment
 * from now on. A canary stays a canary: otherwise each new version would bring the
 * unpromoted release to further nodes. */
static void group_add_inplace_updates(struct system_eval *eval,
                                      struct system_group *group)
{
    const char *id = system_deployment_id(eval, group);

    for (uint32_t i = 0; i < group->inplace.n; i++) {
        struct nm_alloc *alloc = group->inplace.v[i];

        if (!nm_streq(alloc->deployment_id, id)) {
            bool is_canary = group->unpromoted &&
                             system_alloc_awaits_promotion(eval->context->st, alloc);

            alloc->deployment_id = id;
            alloc->deployment_status = is_canary ? system_new_canary_status(eval) : NULL;
            group->inherited_canaries += is_canary;
        }
        plan_place_alloc(eval->context, alloc, NULL, false);
        ctx_count_work(eval->context, WORK_DECODE);
        group->desired->in_place_update++;
        group->busy = true;
    }
}

void system_deploy_update(struct system_eval *eval)
{
    for (size_t i = 0; i < eval->n_groups; i++) {
        struct system_group *group = &eval->group[i];

        if (!group_order_is_released(group->order)) {
            group->desired->ignore += group->update.n + group->inplace.n;
            continue;
        }
        group_add_inplace_updates(eval, group);
        group_sort_updates(eval, group);
        if (group->unequipped &&
            (group->ds || group_checks_immediate_update(eval, group)))
            group_refuse_update(eval, group);
        else
            group_update_next_nodes(eval, group);
    }
}

/* ---- after everything was placed --------------------------------------------------- */

static bool group_is_complete(const struct system_eval *eval,
                              const struct system_group *group)
{
    if (!group->ds)
        return true;
    /* A version that waits for a dependency must not become the stable one. */
    if (!group->ds->desired_total)
        return group_order_is_released(group->order);
    /* The loss of all nodes does not prove that the version works. */
    if (!group->ds->healthy_allocs)
        return false;
    if (group->unpromoted || group->busy || !group_order_is_released(group->order) ||
        group->settled->count[SETTLED_STARTING] ||
        nm_dict_get(&eval->context->failed, group->tg->name))
        return false;
    for (const struct system_node *node = eval->first; node; node = node->next) {
        for (uint32_t i = 0; node->eligible && i < node->live.n; i++) {
            const struct nm_alloc *alloc = node->live.v[i];

            if (nm_streq(alloc->task_group, group->tg->name) &&
                nm_streq(alloc->deployment_id, eval->rec.deployment->id) &&
                (alloc_get_health(alloc) != ALLOC_HEALTHY ||
                 alloc_uses_update_slot(alloc)))
                return false;
        }
    }
    return true;
}

/* Starts the progress deadline of an update whose placement has failed. Otherwise the
 * first allocation starts it. */
static void group_start_deadline(const struct system_eval *eval,
                                 struct system_group *group)
{
    struct nm_deployment_state *state = group->ds;
    struct sched_context *context = eval->context;

    if (!state || !state->progress_deadline.ns ||
        !nm_time_is_zero(state->require_progress_by))
        return;
    if (eval->rec.paused || eval->rec.failed || !group_order_is_released(group->order))
        return;
    if (!(group->update.n || group->vacant || group->unequipped) ||
        !nm_dict_get(&context->failed, group->tg->name))
        return;
    state->require_progress_by =
        nm_time_from_ns(context->in->now_ns + state->progress_deadline.ns);
    context->plan->deployment = eval->rec.deployment;
}

void system_deploy_end(struct system_eval *eval)
{
    struct nm_plan *plan = eval->context->plan;
    bool complete = true;

    for (size_t i = 0; i < eval->n_groups; i++) {
        struct system_group *group = &eval->group[i];

        group_start_deadline(eval, group);
        complete = group_is_complete(eval, group) && complete;
        if (group
                ->fresh) /* a new deployment reports the total number of its placements */
            group->desired->place = (uint64_t)group->ds->desired_total;
    }
    if (!sched_job_stopped(eval->context->job))
        reconciler_finish_deployment(&eval->rec, complete);
    if (eval->rec.created)
        plan->deployment = eval->rec.deployment;
    plan->deployment_updates = eval->rec.deployment_updates;
}
