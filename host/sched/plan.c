/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the plan: the changes by node. Each change is also applied to the view at once,
 * so that the next choice of a node takes it into account. */
#include "sched/ctx.h"
#include "sched/node/select.h"
#include "sched/quota.h"
#include "sched/preempt.h"
#include "sched/reconcile/reconcile.h"

nm_list *plan_node_list(const nm_dict_list *d, const char *node_id)
{
    uint32_t lo = 0, hi = d->n; /* sorted by key, like all maps of lists */

    while (lo < hi) {
        uint32_t mid = lo + (hi - lo) / 2;

        if (strcmp(d->k[mid], node_id) < 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo < d->n && nm_streq(d->k[lo], node_id) ? &d->v[lo] : NULL;
}

struct nm_alloc *plan_copy_alloc(struct sched_context *context,
                                 const struct nm_alloc *alloc)
{
    struct nm_alloc *copy = NM_SHALLOW(context->arena, nm_alloc, alloc);

    copy->job = NULL;
    copy->resources = NULL;
    return copy;
}

void plan_set_client_status(struct sched_context *context, struct nm_alloc *alloc,
                            const char *status)
{
    struct nm_alloc_state *st = NM_NEW(context->arena, nm_alloc_state);
    nm_list old = alloc->alloc_states;

    st->value = status;
    st->time = nm_time_from_ns(context->in->now_ns);
    alloc->client_status = status;
    /* The list is shared with the stored object: copy it instead of appending to it. */
    alloc->alloc_states = (nm_list){ 0 };
    for (uint32_t i = 0; i < old.n; i++)
        nm_list_push(context->arena, &alloc->alloc_states, old.v[i]);
    nm_list_push(context->arena, &alloc->alloc_states, st);
}

/* Returns true if a stop makes the allocation lost, because its client cannot report the
 * end for which its successor and its quota wait. A node can stay disconnected for
 * days. No successor waits for an unknown allocation. */
static bool alloc_stops_as_lost(const struct sched_context *context,
                                const struct nm_alloc *alloc)
{
    const struct nm_node *node;

    if (sched_alloc_client_terminal(alloc))
        return false;
    node = store_node(context->st, alloc->node_id);
    if (!node || nm_state_is(node->status, NM_NODE_DOWN))
        return true;
    return nm_state_is(node->status, NM_NODE_DISCONNECTED) &&
           (!nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN) ||
            store_namespace_has_quota(context->st, alloc->namespace));
}

/* Marks the predecessor as lost that was unknown because of the lost allocation. */
static void plan_lose_kept_work(struct sched_context *context,
                                const struct nm_alloc *alloc)
{
    const struct nm_alloc *kept = alloc_find_kept_on_node(context, alloc);

    if (!kept || !alloc_is_kept_while_silent(context, kept))
        return;
    plan_cancel_stop(context, kept);
    plan_stop_alloc(context, kept, nm_s(kept->desired_description),
                    nm_state_text(NM_ALLOC_LOST), "");
}

struct nm_alloc *plan_stop_alloc(struct sched_context *context,
                                 const struct nm_alloc *alloc, const char *reason,
                                 const char *client_status, const char *followup_eval)
{
    struct nm_alloc *stop = plan_copy_alloc(context, alloc);
    bool was_live = view_alloc_is_live(context->v, alloc->id);

    assert(reason && !nm_empty(alloc->id));
    if (!context->plan->job)
        context->plan->job = (struct nm_job *)alloc->job;
    stop->desired_status = nm_state_text(NM_DESIRED_STOP);
    stop->desired_description = reason;
    stop->preempted_by_allocation = ""; /* or the stop would be stored as a preemption */
    if (nm_empty(client_status))
        client_status = alloc_stops_as_lost(context, alloc) ? nm_state_text(NM_ALLOC_LOST)
                                                            : alloc->client_status;
    plan_set_client_status(context, stop, client_status);
    if (!nm_empty(followup_eval))
        stop->followup_eval_id = followup_eval;
    nm_list_push(
        context->arena,
        nm_dict_list_at(context->arena, &context->plan->node_update, alloc->node_id),
        stop);
    if (sched_alloc_client_terminal(stop))
        view_set_alloc(context->v, stop);
    else if (was_live)
        view_stop_alloc(context->v, alloc->id);
    if (was_live)
        selector_count_alloc(context, alloc, -1);
    if (nm_state_is(client_status, NM_ALLOC_LOST))
        plan_lose_kept_work(context, alloc);
    return stop;
}

void plan_mark_stopped_as_lost(struct sched_context *context,
                               const struct nm_alloc *alloc)
{
    bool is_evicted;

    if (!sched_alloc_server_terminal(alloc) || !alloc_stops_as_lost(context, alloc))
        return;
    if (alloc_is_kept_while_silent(context, alloc)) {
        if (!nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN))
            plan_stop_alloc(context, alloc, nm_s(alloc->desired_description),
                            nm_state_text(NM_ALLOC_UNKNOWN), "");
        return;
    }
    /* Keep the original stop reason: it decides whether a replacement refers to this
     * allocation. */
    is_evicted = nm_state_is(alloc->desired_status, NM_DESIRED_EVICT);
    plan_stop_alloc(context, alloc,
                    is_evicted ? WHY_LOST : nm_s(alloc->desired_description),
                    nm_state_text(NM_ALLOC_LOST), "");
}

bool plan_cancel_stop(struct sched_context *context, const struct nm_alloc *alloc)
{
    nm_list *l = plan_node_list(&context->plan->node_update, alloc->node_id);

    for (uint32_t i = l ? l->n : 0; i-- > 0;) {
        struct nm_alloc *stop = l->v[i];

        if (!nm_streq(stop->id, alloc->id))
            continue;
        memmove(l->v + i, l->v + i + 1, (l->n - i - 1) * sizeof *l->v);
        l->n--;
        if (!sched_alloc_terminal(alloc)) {
            view_set_alloc(context->v, alloc);
            selector_count_alloc(context, alloc, 1);
        }
        return true;
    }
    return false;
}

void plan_place_alloc(struct sched_context *context, struct nm_alloc *alloc,
                      const struct nm_job *job, bool new_)
{
    bool counted = view_alloc_is_live(context->v, alloc->id);

    assert(!nm_empty(alloc->node_id));
    assert(!new_ || !counted); /* its id was generated just now */
    alloc->job = NULL;
    if (job) {
        alloc->job = (struct nm_job *)job;
        nm_arena_keep(context->arena, nm_arena_of(job));
    }
    nm_list_push(
        context->arena,
        nm_dict_list_at(context->arena, &context->plan->node_allocation, alloc->node_id),
        alloc);
    view_set_alloc(context->v, alloc);
    if (new_)
        nm_list_push(context->arena, &context->placed, alloc);
    if (new_ && context->quota)
        quota_add_replaced(context, job ? job : context->job, alloc->previous_allocation);
    if (!counted && !sched_alloc_terminal(alloc))
        selector_count_alloc(context, alloc, 1);
}

void plan_preempt_alloc(struct sched_context *context, const struct nm_alloc *alloc,
                        const char *by_alloc)
{
    struct nm_alloc *gone = NM_NEW(context->arena, nm_alloc);

    assert(!nm_streq(alloc->id, by_alloc));
    /* Set only the members that the FSM needs. The FSM takes the rest from the stored
     * allocation. */
    gone->id = alloc->id;
    gone->job_id = alloc->job_id;
    gone->namespace = alloc->namespace;
    gone->node_id = alloc->node_id;
    gone->name = alloc->name;
    gone->task_group = alloc->task_group;
    gone->client_status = alloc->client_status;
    gone->desired_status = nm_state_text(NM_DESIRED_EVICT);
    gone->preempted_by_allocation = by_alloc;
    gone->desired_description =
        nm_arena_printf(context->arena, "Preempted by alloc ID %s", by_alloc);
    /* The evaluation of the preemption replaces the allocation, or ends this wait. */
    gone->awaits_successor = alloc_keeps_remote_work(context, alloc);
    gone->allocated_resources = alloc->allocated_resources;
    nm_arena_keep(context->arena, nm_arena_of(alloc));
    nm_list_push(
        context->arena,
        nm_dict_list_at(context->arena, &context->plan->node_preemptions, alloc->node_id),
        gone);
    view_stop_alloc(context->v, alloc->id);
    preempt_count_victim(context, alloc);
}

void plan_annotate(struct sched_context *context, const nm_dict *desired)
{
    nm_dict *to;

    if (!context->in->annotate)
        return;
    assert(!context->plan->annotations);
    context->plan->annotations = NM_NEW(context->arena, nm_plan_annotations);
    to = &context->plan->annotations->desired_tg_updates;
    *to = *desired;
    if (!to->n) /* an empty map, not an absent one */
        to->k = nm_arena_get(context->arena, sizeof *to->k);
}

static bool lists_are_empty(const nm_dict_list *d)
{
    for (uint32_t i = 0; i < d->n; i++) {
        if (d->v[i].n)
            return false;
    }
    return true;
}

bool plan_is_empty(const struct nm_plan *plan)
{
    return lists_are_empty(&plan->node_update) &&
           lists_are_empty(&plan->node_allocation) && !plan->deployment &&
           !plan->deployment_updates.n;
}
