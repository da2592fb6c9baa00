/* SPDX-License-Identifier: Apache-2.0 */
/* Reconciles the allocations of clients that have lost contact with the servers or have
 * reconnected (docs/internals/scheduling.md, "Reconciliation").
 *
 *   running --client silent--> unknown --lost_after--> lost
 *                                |  \--delay of the next attempt--> replacement
 *                                `--client reports again--> one of the two stays
 *
 * The replacement of a disconnected allocation is a reschedule attempt, as for a failed
 * allocation: the `reschedule` block of the group decides whether and when it is made.
 * Which copy stays is decided when the client has reported the allocation, not when its
 * node is ready: the client sends both messages at the same time, so either can arrive
 * first. */
#include "jobspec/jobspec.h"
#include "sched/reconcile/reconcile.h"
#include "sched/reschedule.h"

/* ---- disconnect block, new and old form -------------------------------------------- */

int64_t task_group_lost_after_ns(const struct nm_task_group *tg)
{
    if (!tg)
        return 0;
    if (tg->disconnect)
        return tg->disconnect->lost_after.ns;
    return tg->max_client_disconnect.ns;
}

bool task_group_replaces_lost(const struct nm_task_group *tg)
{
    if (!tg)
        return true;
    if (tg->disconnect)
        return !NM_HAS(nm_disconnect_strategy, tg->disconnect, replace) ||
               tg->disconnect->replace;
    return !tg->prevent_reschedule_on_lost;
}

const struct store_alloc *sched_find_irreplaceable_alloc(const struct sched *sched,
                                                         struct store_iter rows,
                                                         const char *group)
{
    const struct store_alloc *row;

    while ((row = store_next_alloc(&rows)) != NULL)
        if (!row->is_terminal && row->job && !nm_has_prefix(row->job->type, "sys") &&
            (!group || nm_streq(row->task_group, group)) &&
            sched_node_is_absent(sched, row->node_id) &&
            !task_group_replaces_lost(sched_group(row->job, row->task_group)))
            return row;
    return NULL;
}

static bool alloc_has_client_status(const struct nm_alloc *alloc, enum nm_state status)
{
    return nm_state_is(alloc->client_status, status);
}

bool alloc_was_unknown(const struct nm_alloc *alloc)
{
    const struct nm_alloc_state *state =
        alloc->alloc_states.n
            ? NM_AT(nm_alloc_state, alloc->alloc_states, alloc->alloc_states.n - 1)
            : NULL;

    return state && nm_state_is(state->value, NM_ALLOC_UNKNOWN);
}

int64_t alloc_unknown_since_ns(const struct nm_alloc *alloc)
{
    for (uint32_t i = alloc->alloc_states.n; i-- > 0;) {
        const struct nm_alloc_state *state =
            NM_AT(nm_alloc_state, alloc->alloc_states, i);

        if (nm_state_is(state->value, NM_ALLOC_UNKNOWN))
            return nm_time_to_ns(state->time);
    }
    return 0;
}

/* ---- silent clients ---------------------------------------------------------------- */

/* Returns true if the allocation is to be replaced while its client is disconnected, and
 * stores the time in *ret_at_ns. The delay starts at the disconnection. */
static bool alloc_replacement_time(const struct reconcile_group *group,
                                   const struct group_alloc *alloc, int64_t since_ns,
                                   int64_t *ret_at_ns)
{
    struct sched_reschedule next;

    if (!task_group_replaces_lost(sched_alloc_group(alloc->alloc)) ||
        group_alloc_is_replaced(group, alloc) ||
        (group->reconciler->batch && group_has_dropped(group, alloc)))
        return false;
    sched_reschedule_next(alloc->alloc, since_ns, &next);
    *ret_at_ns = next.at_ns;
    return next.eligible;
}

static bool attempt_is_due(const struct reconcile_group *group, int64_t at_ns)
{
    return at_ns - group->reconciler->context->in->now_ns <= RESCHEDULE_WINDOW_NS;
}

void group_replace_unknown(struct reconcile_group *group, struct group_alloc *alloc)
{
    int64_t at;

    assert(alloc_has_client_status(alloc->alloc, NM_ALLOC_UNKNOWN));
    /* Replace it only while the client is out of contact: a reconnected client will
     * report the allocation soon. */
    if (alloc_is_unreachable(group->reconciler->context, alloc->alloc) &&
        alloc_replacement_time(group, alloc, alloc_unknown_since_ns(alloc->alloc), &at) &&
        attempt_is_due(group, at))
        alloc->marks = (alloc->marks & ~(unsigned)RA_CLASSES) | RA_NOW;
}

static void alloc_mark_unknown(struct reconcile_group *group, struct group_alloc *alloc,
                               struct nm_eval *eval)
{
    struct nm_alloc *copy = plan_copy_alloc(group->reconciler->context, alloc->alloc);

    plan_set_client_status(group->reconciler->context, copy,
                           nm_state_text(NM_ALLOC_UNKNOWN));
    copy->client_description = WHY_UNKNOWN;
    copy->followup_eval_id = eval ? eval->id : "";
    nm_list_push(group->reconciler->context->arena, &group->reconciler->disconnect, copy);
}

/* Delays the follow-up evaluation until the latest due time of its allocations. The
 * evaluation checks the status and time of each allocation, so it must not run too early
 * for any of them. */
static void followup_extend_wait(struct reconcile_group *group, struct group_alloc *alloc,
                                 struct nm_eval *eval)
{
    (void)group;
    eval->wait_until = nm_time_from_ns(alloc->at_ns);
}

/* Marks the allocations of disconnected clients as unknown. Creates an evaluation for the
 * time when each of them counts as lost, and one for the time when its replacement is
 * due. */
void group_handle_disconnected(struct reconcile_group *group)
{
    size_t n, timed = 0, later = 0;
    struct group_alloc **v = group_collect_allocs(group, RA_DISCONNECTING, &n);
    struct group_alloc **delayed =
        NM_GET_N(group->reconciler->context->arena, n + 1, struct group_alloc *);
    int64_t now = group->reconciler->context->in->now_ns, at;

    group->desired->disconnect += (int64_t)n;
    for (size_t i = 0; i < n; i++) {
        struct group_alloc *alloc = v[i];
        bool stopped = sched_alloc_server_terminal(alloc->alloc);
        bool replaced = !stopped && alloc_replacement_time(group, alloc, now, &at);
        int64_t lost_after = task_group_lost_after_ns(sched_alloc_group(alloc->alloc));

        alloc->marks = (alloc->marks & ~(unsigned)RA_CLASSES) |
                       (replaced && attempt_is_due(group, at) ? RA_NOW : RA_UNTAINTED);
        /* A report before the node's return must not make the allocation count again. See
         * group_counts_alloc(). */
        if (stopped ||
            (alloc_was_unknown(alloc->alloc) &&
             (group_alloc_is_replaced(group, alloc) || group_has_dropped(group, alloc))))
            alloc->marks = (alloc->marks & ~(unsigned)RA_CLASSES) | RA_IGNORE;
        if (replaced && !attempt_is_due(group, at))
            delayed[later++] = alloc;
        alloc->at_ns = now + lost_after;
        if (lost_after > 0)
            v[timed++] = alloc;
        else
            alloc_mark_unknown(group, alloc, NULL);
    }
    group_batch_followups(group, v, timed, "max-disconnect-timeout",
                          "created for delayed disconnect timeout", alloc_mark_unknown);
    for (size_t i = 0; i < later; i++)
        (void)alloc_replacement_time(group, delayed[i], now, &delayed[i]->at_ns);
    group_batch_followups(group, delayed, later, "alloc-reschedule",
                          "created for delayed rescheduling", followup_extend_wait);
}

/* Marks an allocation as lost without replacing it yet, because its client keeps it
 * running until stop_on_client_after has passed. The follow-up evaluation `eval`, which
 * runs at that time, replaces the allocation. */
static void alloc_mark_lost(struct reconcile_group *group, struct group_alloc *alloc,
                            struct nm_eval *eval)
{
    reconciler_stop_alloc(group->reconciler, alloc->alloc, nm_state_text(NM_ALLOC_LOST),
                          WHY_LOST, eval->id);
    group->desired->stop++;
    alloc->marks = (alloc->marks & ~(unsigned)RA_CLASSES) | RA_STOP;
}

void group_delay_lost(struct reconcile_group *group, bool *ret_any)
{
    size_t n, keep = 0;
    struct group_alloc **v = group_collect_allocs(group, RA_LOST, &n);

    for (size_t i = 0; i < n; i++) {
        int64_t stop_ns = jobspec_group_client_stop_ns(sched_alloc_group(v[i]->alloc));

        if (!stop_ns || sched_alloc_client_terminal(v[i]->alloc))
            continue;
        v[i]->at_ns = group->reconciler->context->in->now_ns + stop_ns;
        v[keep++] = v[i];
    }
    group_batch_followups(group, v, keep, "alloc-failure",
                          "created for delayed rescheduling", alloc_mark_lost);
    *ret_any = keep > 0;
}

/* ---- clients that are back --------------------------------------------------------- */

static double alloc_norm_score(const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; alloc->metrics && i < alloc->metrics->score_meta_data.n; i++) {
        const struct nm_node_score_meta *meta =
            NM_AT(nm_node_score_meta, alloc->metrics->score_meta_data, i);

        if (nm_streq(meta->node_id, alloc->node_id))
            return meta->norm_score;
    }
    return 0;
}

/* Returns the start time of the leader task, or else of the oldest running task. Returns
 * 0 if no task runs. */
static int64_t alloc_running_since(const struct nm_alloc *alloc)
{
    const struct nm_task_group *tg = sched_alloc_group(alloc);
    int64_t oldest = 0;

    for (uint32_t i = 0; tg && i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);
        int64_t at;

        if (!state || !nm_state_is(state->state, NM_TASK_RUNNING) ||
            nm_time_is_zero(state->started_at))
            continue;
        at = nm_time_to_ns(state->started_at);
        if (task->leader)
            return at;
        if (!oldest || at < oldest)
            oldest = at;
    }
    return oldest;
}

/* Returns true if the allocation runs, and no main task waits for its start. The status
 * alone is also "running" if only a sidecar runs, or if the report is outdated. */
static bool alloc_runs_now(const struct sched_context *context,
                           const struct nm_alloc *alloc)
{
    const struct nm_task_group *tg = sched_alloc_group(alloc);

    for (uint32_t i = 0; tg && i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        if (!task->lifecycle && state && nm_state_is(state->state, NM_TASK_PENDING))
            return false;
    }
    return alloc_has_client_status(alloc, NM_ALLOC_RUNNING) &&
           !alloc_is_unreachable(context, alloc);
}

static bool alloc_keeps_replacement(const struct sched_context *context,
                                    const struct nm_alloc *orig,
                                    const struct nm_alloc *rep)
{
    const struct nm_task_group *tg = sched_alloc_group(orig);
    const char *how = tg && tg->disconnect ? tg->disconnect->reconcile : "best_score";
    int64_t o, p;

    if (rep->job && orig->job &&
        (rep->job->version > orig->job->version ||
         rep->job->create_index > orig->job->create_index))
        return true;
    /* No deployment would replace the original again. */
    if (alloc_get_health(orig) == ALLOC_UNHEALTHY &&
        alloc_get_health(rep) != ALLOC_UNHEALTHY && alloc_runs_now(context, rep))
        return true;
    if (nm_streq(how, "keep_original"))
        return false;
    /* Both wait to start the same version, and only the original keeps older work. */
    if (!jobspec_alloc_has_started(rep) && rep->job && orig->job &&
        rep->job->version == orig->job->version && alloc_find_kept_on_node(context, orig))
        return false;
    if (nm_streq(how, "keep_replacement"))
        return true;
    if (!alloc_runs_now(context, rep))
        return false;
    if (!alloc_runs_now(context, orig))
        return true;
    if (nm_streq(how, "longest_running")) {
        o = alloc_running_since(orig);
        p = alloc_running_since(rep);
        if (o != p && p)
            return !o || p < o;
        if (o != p)
            return false;
    }
    return alloc_norm_score(rep) > alloc_norm_score(orig);
}

/* Returns true if the reconnected allocation must stop for `other`. The older of the two
 * is the original, which wins only if its client is in contact. */
static bool alloc_yields_to(const struct sched_context *context,
                            const struct group_alloc *reconnected,
                            const struct group_alloc *other)
{
    if (other->marks & (RA_LOST | RA_EXPIRING))
        return false;
    if (other > reconnected)
        return alloc_keeps_replacement(context, reconnected->alloc, other->alloc);
    return (other->marks & RA_UNTAINTED) &&
           !alloc_has_client_status(other->alloc, NM_ALLOC_UNKNOWN) &&
           !alloc_keeps_replacement(context, other->alloc, reconnected->alloc);
}

static bool alloc_must_stop(const struct reconcile_group *group,
                            const struct group_alloc *item)
{
    const struct nm_alloc *alloc = item->alloc;
    const struct nm_desired_transition *transition = alloc->desired_transition;
    const struct nm_job *job = group->reconciler->job;

    if (sched_alloc_stays_done(alloc, job))
        return false;
    if (group->reconciler->batch && group_has_dropped(group, item))
        return true;
    /* The mark `reschedule` only allows a replacement after a failure. */
    return (transition && (transition->migrate || transition->force_reschedule)) ||
           !alloc->job || alloc->job->create_index < job->create_index;
}

/* Stores that the allocation has reconnected, and that it has no successor any more. */
static void group_record_reconnection(struct reconcile_group *group,
                                      const struct nm_alloc *alloc)
{
    struct sched_context *ctx = group->reconciler->context;
    struct nm_alloc *copy = plan_copy_alloc(ctx, alloc);

    plan_set_client_status(ctx, copy, alloc->client_status);
    if (!sched_alloc_terminal(copy))
        copy->next_allocation = "";
    nm_list_push(ctx->arena, &group->reconciler->reconnect, copy);
}

void group_record_held_reconnections(struct reconcile_group *group)
{
    for (size_t i = 0; i < group->n; i++) {
        const struct nm_alloc *alloc = group->v[i].alloc;

        if (group->v[i].is_reconnected && !sched_alloc_terminal(alloc) &&
            alloc->job->version != group->reconciler->job->version &&
            !(group->v[i].marks & (RA_INPLACE | RA_STOP)))
            group_record_reconnection(group, alloc);
    }
}

bool alloc_was_discarded(const struct nm_alloc *alloc)
{
    return nm_streq(alloc->desired_description, WHY_RECONNECTED);
}

static void group_keep_reconnected(struct reconcile_group *group,
                                   struct group_alloc *alloc)
{
    alloc->is_reconnected = true;
    alloc->marks = (alloc->marks & ~(unsigned)RA_CLASSES) | RA_UNTAINTED;
    group->desired->reconnect++;
    /* This plan can replace a failed or outdated allocation. A copy would undo its stop.
     */
    if (alloc_has_client_status(alloc->alloc, NM_ALLOC_FAILED) ||
        (!sched_alloc_terminal(alloc->alloc) &&
         alloc->alloc->job->version != group->reconciler->job->version))
        return;
    group_record_reconnection(group, alloc->alloc);
}

static void group_stop_copy(struct reconcile_group *group, struct group_alloc *alloc,
                            const char *status, const char *reason)
{
    reconciler_stop_alloc(group->reconciler, alloc->alloc, status, reason, "");
    group->desired->stop++;
    alloc->marks = (alloc->marks & ~(unsigned)RA_CLASSES) | RA_STOP | RA_GONE;
}

/* Returns true if `other` does the work of the reconnected allocation, or has completed
 * it. A canary runs in addition to its namesake until the promotion. */
static bool allocs_do_same_work(const struct reconcile_group *group,
                                const struct group_alloc *reconnected,
                                const struct group_alloc *other)
{
    if (!nm_streq(other->alloc->name, reconnected->alloc->name))
        return false;
    if (sched_alloc_terminal(other->alloc))
        return group->reconciler->batch && other > reconnected &&
               !sched_alloc_terminal(reconnected->alloc) &&
               sched_alloc_has_succeeded(other->alloc);
    return !group_has_unpromoted_canaries(group) ||
           (other->marks & RA_CANARY) == (reconnected->marks & RA_CANARY);
}

/* Stops the failed replacements of an allocation that stays. They would count as further
 * instances, and their next attempts would repeat its work. */
static void group_discard_failed_copies(struct reconcile_group *group,
                                        struct group_alloc *kept)
{
    for (struct group_alloc *copy = kept + 1;
         copy < group->v + group->n && copy->index == kept->index; copy++)
        if (!(copy->marks & (RA_STOP | RA_GONE)) &&
            (copy->marks & RA_CANARY) == (kept->marks & RA_CANARY) &&
            sched_alloc_has_failed(copy->alloc) &&
            !sched_alloc_server_terminal(copy->alloc))
            group_stop_copy(group, copy, "", WHY_RECONNECTED);
}

/* Chooses whether to keep a reconnected allocation or its replacement. A batch allocation
 * that has succeeded is kept, regardless of the group's strategy. */
static void alloc_reconcile_reconnected(struct reconcile_group *group,
                                        struct group_alloc *alloc)
{
    /* A later reconnected copy makes the choice itself, but ignores ended originals. */
    unsigned skipped = RA_STOP | RA_GONE |
                       (sched_alloc_has_succeeded(alloc->alloc) ? 0 : RA_RECONNECTING);

    for (size_t i = 0; i < group->n; i++) {
        struct group_alloc *member = &group->v[i];

        if (member == alloc || (member->marks & skipped) ||
            !allocs_do_same_work(group, alloc, member))
            continue;
        if (sched_alloc_has_failed(alloc->alloc) || sched_alloc_terminal(member->alloc) ||
            (!sched_alloc_has_succeeded(alloc->alloc) &&
             alloc_yields_to(group->reconciler->context, alloc, member))) {
            group_stop_copy(group, alloc, "", WHY_RECONNECTED);
            return;
        }
        group_stop_copy(group, member, "", WHY_RECONNECTED);
    }
    if (!sched_alloc_has_failed(alloc->alloc))
        group_discard_failed_copies(group, alloc);
    group_keep_reconnected(group, alloc);
}

void group_handle_reconnected(struct reconcile_group *group)
{
    for (size_t i = 0; i < group->n; i++) {
        struct group_alloc *alloc = &group->v[i];

        if (!(alloc->marks & RA_RECONNECTING))
            continue;
        if (alloc_has_client_status(alloc->alloc, NM_ALLOC_FAILED) &&
            group_alloc_is_replaced(group, alloc))
            group_stop_copy(group, alloc, nm_state_text(NM_ALLOC_FAILED),
                            WHY_RESCHEDULED);
        else if (alloc_has_client_status(alloc->alloc, NM_ALLOC_FAILED))
            group_keep_reconnected(group, alloc); /* its reschedule policy applies */
        else if (alloc_must_stop(group, alloc))
            group_stop_copy(group, alloc, "", WHY_NOT_NEEDED);
        else
            alloc_reconcile_reconnected(group, alloc);
    }
}
