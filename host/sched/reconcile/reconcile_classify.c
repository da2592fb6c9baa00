/* SPDX-License-Identifier: Apache-2.0 */
/* Classifies each allocation of a group by the status of its node, and decides whether a
 * terminated allocation is rescheduled (docs/internals/scheduling.md, "Reconciliation").
 */
#include "sched/reconcile/order.h"
#include "sched/reconcile/reconcile.h"
#include "sched/reschedule.h"

/* ---- the class of an allocation ---------------------------------------------------- */

static bool alloc_has_client_status(const struct nm_alloc *alloc, enum nm_state status)
{
    return nm_state_is(alloc->client_status, status);
}

/* Returns true if the node last ran the allocation, or its predecessor in its place. */
static bool alloc_had_work(const struct sched_context *context,
                           const struct nm_alloc *alloc)
{
    return alloc_has_client_status(alloc, NM_ALLOC_RUNNING) ||
           (alloc_has_client_status(alloc, NM_ALLOC_PENDING) &&
            alloc_find_kept_on_node(context, alloc));
}

/* Returns the class of an allocation whose node is disconnected, or 0 if the
 * disconnection does not determine the class. */
static unsigned alloc_class_if_disconnected(const struct sched_context *context,
                                            const struct nm_alloc *alloc, bool supports)
{
    if (!supports) {
        if (task_group_replaces_lost(sched_alloc_group(alloc)))
            return RA_LOST;
        return alloc_had_work(context, alloc) ? RA_DISCONNECTING : RA_UNTAINTED;
    }
    if (alloc_had_work(context, alloc))
        return RA_DISCONNECTING;
    if (!alloc_has_client_status(alloc, NM_ALLOC_PENDING))
        return 0;
    /* The report of a returning client can arrive before its heartbeat. */
    return alloc_was_unknown(alloc) ? RA_DISCONNECTING : RA_LOST;
}

/* Returns the class of an allocation whose node is down or was deleted. */
static unsigned alloc_class_if_node_down(const struct sched_context *context,
                                         const struct nm_alloc *alloc,
                                         const struct nm_node *node)
{
    if (node && !task_group_replaces_lost(sched_alloc_group(alloc))) {
        if (alloc_has_client_status(alloc, NM_ALLOC_UNKNOWN))
            return RA_UNTAINTED;
        if (alloc_had_work(context, alloc))
            return RA_DISCONNECTING;
    }
    return RA_LOST;
}

/* Returns true if the client is in contact with the servers, whether it is ready for work
 * or not. */
static bool node_is_connected(const struct nm_node *node)
{
    return node && !nm_state_is(node->status, NM_NODE_DISCONNECTED) &&
           !nm_state_is(node->status, NM_NODE_DOWN);
}

static bool alloc_must_leave(const struct nm_alloc *alloc)
{
    return alloc->desired_transition && alloc->desired_transition->migrate;
}

/* Returns true if the wait for an unknown allocation is over: its node was purged, it
 * must leave a node that is down, or its lost_after has passed. */
static bool alloc_is_expired(const struct nm_alloc *alloc, const struct nm_node *node,
                             int64_t now_ns)
{
    int64_t since = alloc_unknown_since_ns(alloc),
            limit = task_group_lost_after_ns(sched_alloc_group(alloc));

    if (!alloc_has_client_status(alloc, NM_ALLOC_UNKNOWN))
        return false;
    if (!node || (nm_state_is(node->status, NM_NODE_DOWN) && alloc_must_leave(alloc)))
        return true;
    return since && limit > 0 && since + limit <= now_ns;
}

/* Returns true if the client reported the allocation after the servers had lost contact.
 * If batch work was completed in the meantime, its replacement is not needed. */
static bool alloc_was_reported_again(const struct reconciler *reconciler,
                                     const struct nm_alloc *alloc)
{
    bool run = nm_state_is(alloc->desired_status, NM_DESIRED_RUN);

    return alloc_was_unknown(alloc) && run &&
           (alloc_has_client_status(alloc, NM_ALLOC_FAILED) ||
            (reconciler->batch && alloc_has_client_status(alloc, NM_ALLOC_COMPLETE)));
}

static unsigned alloc_class(const struct reconciler *reconciler,
                            const struct nm_alloc *alloc)
{
    const struct nm_node *node = store_node(reconciler->context->st, alloc->node_id);
    const struct nm_task_group *tg = sched_alloc_group(alloc);
    bool supports = task_group_lost_after_ns(tg) > 0;
    /* A reconnected allocation is pending while its tasks wait for a restart. */
    bool candidate = (alloc_has_client_status(alloc, NM_ALLOC_PENDING) &&
                      !sched_alloc_server_terminal(alloc)) ||
                     alloc_has_client_status(alloc, NM_ALLOC_UNKNOWN) ||
                     alloc_has_client_status(alloc, NM_ALLOC_RUNNING) ||
                     alloc_has_client_status(alloc, NM_ALLOC_FAILED);
    bool disconnects = supports || !task_group_replaces_lost(tg);
    bool reconnect = disconnects && candidate && alloc_was_unknown(alloc);
    int64_t now = reconciler->context->in->now_ns;

    /* its client has reported it as lost */
    if (alloc_has_client_status(alloc, NM_ALLOC_LOST) &&
        !sched_alloc_server_terminal(alloc))
        return RA_LOST;
    if (disconnects && alloc_was_reported_again(reconciler, alloc))
        return RA_RECONNECTING;
    if (sched_alloc_terminal(alloc) && !reconnect)
        return RA_UNTAINTED;
    if (node && nm_state_is(node->status, NM_NODE_DISCONNECTED)) {
        unsigned m = alloc_class_if_disconnected(reconciler->context, alloc, supports);

        assert(!(m & ~(unsigned)RA_CLASSES));
        if (m)
            return m;
    }
    if (alloc_must_leave(alloc) && !sched_alloc_server_terminal(alloc) &&
        !alloc_has_client_status(alloc, NM_ALLOC_UNKNOWN))
        return RA_MIGRATE;
    if (alloc_is_expired(alloc, node, now))
        return RA_EXPIRING;
    if (reconnect && sched_alloc_server_terminal(alloc))
        return RA_IGNORE;
    if (node_is_connected(node) && reconnect &&
        !alloc_has_client_status(alloc, NM_ALLOC_UNKNOWN))
        return RA_RECONNECTING;
    if (supports && alloc_has_client_status(alloc, NM_ALLOC_UNKNOWN) &&
        nm_state_is(alloc->desired_status, NM_DESIRED_RUN))
        return RA_UNTAINTED;
    if (!node || nm_state_is(node->status, NM_NODE_DOWN))
        return alloc_class_if_node_down(reconciler->context, alloc, node);
    return RA_UNTAINTED;
}

void group_classify_allocs(struct reconcile_group *group)
{
    for (size_t i = 0; i < group->n; i++) {
        if (!(group->v[i].marks & RA_GONE))
            group->v[i].marks = (group->v[i].marks & ~(unsigned)RA_CLASSES) |
                                alloc_class(group->reconciler, group->v[i].alloc);
        /* If it was replaced while it was unknown, it needs no second successor. */
        if ((group->v[i].marks & RA_MIGRATE) && alloc_was_unknown(group->v[i].alloc) &&
            group_alloc_is_replaced(group, &group->v[i]))
            group->v[i].marks =
                (group->v[i].marks & ~(unsigned)RA_CLASSES) | RA_RECONNECTING;
        ctx_count_work(group->reconciler->context, WORK_INSPECT);
    }
}

/* ---- rescheduling ------------------------------------------------------------------ */

enum alloc_fate { KEEP, DROP, APPLY_POLICY };

/* Returns what to do about an allocation that may have terminated. KEEP: it still counts
 * for its group. DROP: it no longer counts, so another allocation is needed.
 * APPLY_POLICY: its reschedule policy decides. A terminated batch allocation counts only
 * if its program completed the work. */
static enum alloc_fate alloc_check_ended(const struct nm_alloc *alloc, bool batch)
{
    if (sched_alloc_server_terminal(alloc)) {
        if (batch && sched_alloc_has_succeeded(alloc))
            return KEEP;
        /* An instance that a lower count has removed must not return with its version. */
        if (alloc_was_discarded(alloc) ||
            (!batch && nm_streq(alloc->desired_description, WHY_NOT_NEEDED)) ||
            (batch && !nm_state_is(alloc->desired_status, NM_DESIRED_STOP)))
            return DROP;
        return sched_last_reschedule_failed(alloc) ? APPLY_POLICY : DROP;
    }
    if (batch)
        return sched_alloc_has_failed(alloc) ? APPLY_POLICY : KEEP;
    return alloc_has_client_status(alloc, NM_ALLOC_COMPLETE) ||
                   alloc_has_client_status(alloc, NM_ALLOC_LOST)
               ? DROP
               : APPLY_POLICY;
}

/* If the allocation's job version is too old to be stored, and the servers have stopped
 * the allocation, this function assumes that the job was stopped since. It does not if a
 * successor would lose a sticky disk by this assumption. */
bool job_was_stopped_since(const struct reconciler *reconciler,
                           const struct nm_alloc *alloc)
{
    struct store_iter it = store_job_versions(
        reconciler->context->st, reconciler->job->namespace, reconciler->job->id);
    const struct nm_job *job;
    const struct nm_task_group *group = sched_alloc_group(alloc);
    bool known = !alloc->job;

    while (alloc->job && (job = store_next(&it)) != NULL) {
        if (job->stop && job->version > alloc->job->version &&
            job->version < reconciler->job->version)
            return true;
        known |= job->version <= alloc->job->version;
    }
    if (group && group->ephemeral_disk && group->ephemeral_disk->sticky &&
        !sched_alloc_has_failed(alloc))
        return false;
    if (alloc_was_unwanted_since(reconciler->job, alloc))
        return true;
    /* A stop of the job would have cleared awaits_successor. */
    return !known && sched_alloc_server_terminal(alloc) && !alloc->awaits_successor;
}

static unsigned alloc_next_attempt(const struct reconciler *reconciler,
                                   const struct nm_alloc *alloc, int64_t *ret_at)
{
    const struct nm_deployment *deployment = reconciler->deployment;
    const struct nm_desired_transition *transition = alloc->desired_transition;
    bool mine = nm_streq(alloc->followup_eval_id, reconciler->context->eval->id) &&
                !nm_empty(alloc->followup_eval_id);

    /* The watcher of a deployment decides only for the groups that it deploys. */
    if (deployment && nm_streq(alloc->deployment_id, deployment->id) &&
        nm_dict_get(&deployment->task_groups, alloc->task_group) &&
        sched_deployment_active(deployment) && !(transition && transition->reschedule))
        return 0;
    if (transition &&
        transition->force_reschedule) /* a user requested it, whatever the policy says */
        return RA_NOW;
    if (!sched_next_reschedule(alloc, ret_at))
        return 0;
    /* Reschedule now if the attempt is due, or if it was due earlier and found no node.
     */
    if (mine || sched_last_reschedule_failed(alloc) ||
        *ret_at - reconciler->context->in->now_ns <= RESCHEDULE_WINDOW_NS)
        return RA_NOW;
    /* The allocation has no follow-up yet, or an operator has deleted it. */
    if (!store_eval(reconciler->context->st, nm_s(alloc->followup_eval_id)))
        return RA_LATER;
    return 0;
}

/* Returns true if another allocation has taken over the work of this terminated
 * allocation. */
static bool alloc_has_successor(const struct reconcile_group *group,
                                const struct group_alloc *alloc)
{
    if (!sched_alloc_terminal(alloc->alloc))
        return false;
    /* A new version of the job repeats a stopped item without a link to its allocation.
     * If both copies succeed, they must not count as two items. */
    if (nm_empty(alloc->alloc->next_allocation))
        return group->reconciler->batch && sched_alloc_has_succeeded(alloc->alloc) &&
               group_alloc_is_replaced(group, alloc);
    /* Exception: if a batch allocation completed its work while its client was out of
     * contact, its replacement may have been stopped. Then it has no successor. */
    return !group->reconciler->batch || !sched_alloc_has_finished(alloc->alloc) ||
           group_alloc_is_replaced(group, alloc);
}

void group_find_reschedulable(struct reconcile_group *group)
{
    for (size_t i = 0; i < group->n; i++) {
        struct group_alloc *alloc = &group->v[i];
        enum alloc_fate fate;
        unsigned w;

        if (!(alloc->marks & RA_UNTAINTED))
            continue;
        ctx_count_work(group->reconciler->context, WORK_INSPECT);
        if (alloc_has_client_status(alloc->alloc, NM_ALLOC_UNKNOWN) &&
            !sched_alloc_server_terminal(alloc->alloc)) {
            group_replace_unknown(group, alloc);
            continue;
        }
        if (alloc_has_successor(group, alloc)) {
            alloc->marks &= ~(unsigned)RA_CLASSES;
            continue;
        }
        fate = alloc_check_ended(alloc->alloc, group->reconciler->batch);
        if (fate == APPLY_POLICY &&
            alloc_has_client_status(alloc->alloc, NM_ALLOC_FAILED) &&
            job_was_stopped_since(group->reconciler, alloc->alloc))
            fate = DROP;
        if (fate == DROP)
            alloc->marks &= ~(unsigned)RA_CLASSES;
        if (fate != APPLY_POLICY)
            continue;
        w = alloc_next_attempt(group->reconciler, alloc->alloc, &alloc->at_ns);
        if (w == RA_NOW)
            alloc->marks = (alloc->marks & ~(unsigned)RA_CLASSES) | RA_NOW;
        else if (w == RA_LATER)
            alloc->marks |= RA_LATER;
    }
}

/* ---- follow-up evaluations --------------------------------------------------------- */

static int group_alloc_compare_by_time(const void *left, const void *right)
{
    const struct group_alloc *x = *(struct group_alloc *const *)left,
                             *y = *(struct group_alloc *const *)right;

    if (x->at_ns != y->at_ns)
        return x->at_ns < y->at_ns ? -1 : 1;
    return strcmp(x->alloc->id, y->alloc->id);
}

void group_batch_followups(struct reconcile_group *group, struct group_alloc **v,
                           size_t count, const char *trigger, const char *reason,
                           void (*fn)(struct reconcile_group *group,
                                      struct group_alloc *alloc, struct nm_eval *eval))
{
    struct nm_eval *eval = NULL;
    int64_t from = 0;

    qsort(v, count, sizeof(struct group_alloc *), group_alloc_compare_by_time);
    for (size_t i = 0; i < count; i++) {
        if (!eval || v[i]->at_ns - from >= RESCHEDULE_BATCH_NS) {
            eval = eval_new(group->reconciler->context, nm_state_text(NM_EVAL_PENDING),
                            trigger, reason);
            eval->wait_until = nm_time_from_ns(v[i]->at_ns);
            from = v[i]->at_ns;
            nm_list_push(group->reconciler->context->arena, &group->reconciler->followups,
                         eval);
        }
        fn(group, v[i], eval);
    }
}

struct group_alloc **group_collect_allocs(struct reconcile_group *group, unsigned mark,
                                          size_t *ret_n)
{
    struct group_alloc **out =
        nm_arena_get_n(group->reconciler->context->arena, group->n + 1, sizeof *out);

    *ret_n = 0;
    for (size_t i = 0; i < group->n; i++) {
        if (group->v[i].marks & mark)
            out[(*ret_n)++] = &group->v[i];
    }
    return out;
}

static void alloc_store_followup(struct reconcile_group *group, struct group_alloc *alloc,
                                 struct nm_eval *eval)
{
    struct nm_alloc *copy = plan_copy_alloc(group->reconciler->context, alloc->alloc);

    copy->followup_eval_id = eval->id;
    nm_list_push(group->reconciler->context->arena, &group->reconciler->attributes, copy);
}

void group_create_followups(struct reconcile_group *group)
{
    size_t n;
    struct group_alloc **v = group_collect_allocs(group, RA_LATER, &n);

    group_batch_followups(group, v, n, "alloc-reschedule",
                          "created for delayed rescheduling", alloc_store_followup);
}
