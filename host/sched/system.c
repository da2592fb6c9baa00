/* SPDX-License-Identifier: Apache-2.0 */
/* The scheduler for system and sysbatch jobs: one allocation of each group on every node
 * that can run it (docs/internals/scheduling.md, "System jobs").
 *
 * The live allocations of each node are compared with the groups of the job. A node that
 * the constraints exclude is not a failure. A node without capacity is a failure, and
 * gets a blocked evaluation of its own. system_deploy.c decides how fast a change
 * proceeds from node to node. */
#include "sched/system.h"

#include "base/memory/hash.h"
#include "jobspec/jobspec.h"
#include "sched/quota.h"
#include "sched/reconcile/order.h"
#include "sched/node/volumes.h"
#include "sched/reschedule.h"

struct system_node *system_get_node(struct system_eval *eval, const char *id)
{
    struct system_node *node = nm_map_get(eval->by_id, nm_s(id));

    if (node)
        return node;
    node = NM_GET(eval->context->scratch, struct system_node);
    node->id = nm_arena_str(eval->context->scratch, nm_s(id));
    node->node = store_node(eval->context->st, node->id);
    nm_map_put(eval->by_id, node->id, node);
    *eval->last = node;
    eval->last = &node->next;
    return node;
}

void system_add_alloc(struct system_eval *eval, const struct nm_alloc *alloc)
{
    struct sched_context *context = eval->context;
    struct system_node *node = system_get_node(eval, alloc->node_id);

    nm_list_push(context->scratch, &context->allocs, (void *)alloc);
    nm_list_push(context->scratch,
                 sched_alloc_terminal(alloc) ? &node->ended : &node->live, (void *)alloc);
    plan_mark_stopped_as_lost(context, alloc);
    ctx_count_work(context, WORK_DECODE);
}

static void system_load_all_nodes(struct system_eval *eval)
{
    struct sched_context *context = eval->context;
    struct store_iter it =
        store_allocs_by_job(context->st, context->eval->namespace, context->eval->job_id);
    const struct nm_alloc *alloc;

    if (eval->set)
        nodeset_list_slots(context, eval->set);
    for (uint32_t i = 0; eval->set && i < eval->set->n; i++) {
        system_get_node(eval, context->v->node[eval->set->slot[i]].id)->eligible = true;
        ctx_count_work(context, WORK_INSPECT);
    }
    while ((alloc = store_next(&it)) != NULL)
        system_add_alloc(eval, alloc);
}

struct nm_desired_updates *system_get_updates(struct system_eval *eval, const char *group)
{
    struct nm_desired_updates *updates = nm_dict_get(&eval->desired, group);

    if (!updates) {
        updates = NM_NEW(eval->context->arena, nm_desired_updates);
        nm_dict_put(eval->context->arena, &eval->desired, group, updates);
    }
    return updates;
}

struct system_group *system_find_group(struct system_eval *eval, const char *name)
{
    for (size_t i = 0; i < eval->n_groups; i++) {
        if (nm_streq(eval->group[i].tg->name, name))
            return &eval->group[i];
    }
    return NULL;
}

static void system_load_groups(struct system_eval *eval)
{
    struct sched_context *context = eval->context;
    const struct nm_job *job = context->job;
    uint32_t n = sched_job_stopped(job) ? 0 : job->task_groups.n;

    eval->group = NM_GET_N(context->arena, n + 1, struct system_group);
    if (!job)
        return;
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = job->task_groups.v[i];

        queued_reset(context, tg);
        (void)system_get_updates(eval, tg->name);
    }
    for (; eval->n_groups < n; eval->n_groups++) {
        struct system_group *group = &eval->group[eval->n_groups];

        group->tg = job->task_groups.v[eval->n_groups];
        group->order = context->order ? context->order->groups.v[eval->n_groups] : NULL;
        group->desired = system_get_updates(eval, group->tg->name);
        group->settled = settled_get_group(context, group->tg->name);
        group->desired->ignore = (uint64_t)settled_count_current(group->settled);
        if (!group->desired->ignore)
            continue;
        group->has_live = group->has_allocs = true;
        group->oldest = job;
    }
}

void system_add_placement(struct system_eval *eval, struct system_node *node,
                          const struct reconcile_placement *placement)
{
    if (eval->n == eval->cap) {
        size_t cap = eval->cap ? eval->cap * 2 : 64;
        struct reconcile_placement *more =
            NM_GET_N(eval->context->scratch, cap, struct reconcile_placement);
        struct system_node **w = nm_arena_get_n(eval->context->scratch, cap, sizeof *w);

        if (eval->n) {
            memcpy(more, eval->place, eval->n * sizeof *more);
            memcpy(w, eval->placement_nodes, eval->n * sizeof *w);
        }
        eval->place = more;
        eval->placement_nodes = w;
        eval->cap = cap;
    }
    eval->placement_nodes[eval->n] = node;
    assert(placement->tg &&
           node->node); /* allocations are placed on existing nodes only */
    eval->place[eval->n++] = *placement;
}

/* ---- existing allocations ---------------------------------------------------------- */

static bool is_sysbatch(const struct sched_context *context)
{
    return nm_streq(context->eval->type, "sysbatch");
}

/* Returns how many allocations of the group each node runs. */
static int64_t group_copies_per_node(const struct sched_context *context,
                                     const struct nm_task_group *tg)
{
    return is_sysbatch(context) ? tg->count : NM_MIN(tg->count, 1);
}

static bool node_is_tainted(const struct system_node *node)
{
    return !node->node || nm_state_is(node->node->status, NM_NODE_DOWN) ||
           node->node->drain_strategy ||
           nm_state_is(node->node->status, NM_NODE_DISCONNECTED);
}

static bool alloc_waits_for_client(const struct system_node *node,
                                   const struct nm_alloc *alloc)
{
    const struct nm_task_group *tg = sched_group(alloc->job, alloc->task_group);
    bool waits = tg && ((tg->disconnect && tg->disconnect->lost_after.ns) ||
                        tg->max_client_disconnect.ns);

    return node->node && nm_state_is(node->node->status, NM_NODE_DISCONNECTED) && waits;
}

static void system_check_tainted_alloc(struct system_eval *eval, struct system_node *node,
                                       const struct nm_alloc *alloc)
{
    struct sched_context *context = eval->context;
    struct nm_desired_updates *updates = system_get_updates(eval, alloc->task_group);

    if (alloc_waits_for_client(node, alloc)) {
        if (nm_state_is(alloc->client_status, NM_ALLOC_RUNNING)) {
            struct nm_alloc *copy = plan_copy_alloc(context, alloc);

            plan_set_client_status(context, copy, nm_state_text(NM_ALLOC_UNKNOWN));
            copy->client_description = WHY_UNKNOWN;
            plan_place_alloc(context, copy, alloc->job, false);
            updates->disconnect++;
        } else {
            updates->ignore++;
        }
    } else if (!node->node || nm_state_is(node->node->status, NM_NODE_DOWN) ||
               nm_state_is(node->node->status, NM_NODE_DISCONNECTED)) {
        plan_stop_alloc(context, alloc, WHY_LOST, nm_state_text(NM_ALLOC_LOST), "");
        updates->stop++;
    } else {
        /* the drainer decides when the allocations of a draining node stop */
        updates->ignore++;
    }
}

static void system_stop_alloc(struct system_eval *eval, const struct nm_alloc *alloc,
                              const char *reason)
{
    plan_stop_alloc(eval->context, alloc, reason, "", "");
    system_get_updates(eval, alloc->task_group)->stop++;
}

/* Returns true if the allocation was created by the current version of the job. */
static bool alloc_is_current(const struct sched_context *context,
                             const struct nm_alloc *alloc)
{
    return alloc->job && alloc->job->job_modify_index == context->job->job_modify_index &&
           alloc->job->version == context->job->version;
}

static void system_check_alloc(struct system_eval *eval, struct system_node *node,
                               const struct nm_alloc *alloc)
{
    struct sched_context *context = eval->context;
    struct system_group *group = system_find_group(eval, alloc->task_group);
    const struct nm_desired_transition *transition = alloc->desired_transition;
    struct nm_alloc *updated = NULL;

    assert(
        !sched_alloc_terminal(alloc)); /* the list node->live has live allocations only */
    if (!group ||
        sched_alloc_index(alloc->name) >= group_copies_per_node(context, group->tg)) {
        system_stop_alloc(eval, alloc, WHY_NOT_NEEDED);
        return;
    }
    group->has_live = true;
    if (alloc->job && alloc->job->create_index == context->job->create_index &&
        (!group->oldest || alloc->job->version < group->oldest->version))
        group->oldest = alloc->job;
    if (transition && transition->migrate) {
        plan_stop_alloc(context, alloc, WHY_TAINTED, "", "");
        group->desired->migrate++;
        /* Later steps wait for this work, so the next evaluation starts it again. */
        context->unfinished |= is_sysbatch(context) && context->order && node->eligible;
        return;
    }
    if (group_order_is_closed(group->order) && node->node &&
        !nm_state_is(node->node->status, NM_NODE_DOWN)) {
        system_stop_alloc(eval, alloc, WHY_SCHEDULE);
        return;
    }
    if (node_is_tainted(node)) {
        system_check_tainted_alloc(eval, node, alloc);
        return;
    }
    if (!node->eligible && sched_node_ready(node->node)) {
        system_stop_alloc(eval, alloc, WHY_NOT_NEEDED);
        return;
    }
    if (!node->eligible || alloc_is_current(context, alloc)) {
        group->desired->ignore++;
        return;
    }
    switch (alloc_compare_with_job(context, alloc, group->tg, &updated)) {
    case UPDATE_INPLACE:
        assert(updated);
        nm_list_push(context->arena, &group->inplace, updated);
        break;
    case UPDATE_DESTRUCTIVE:
        nm_list_push(context->arena, &group->update, (void *)alloc);
        break;
    case UPDATE_IGNORE:
        group->desired->ignore++;
        break;
    }
}

static const struct nm_alloc *allocs_find_latest(const nm_list *l, const char *group,
                                                 int64_t index)
{
    const struct nm_alloc *found = NULL;

    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_alloc *alloc = l->v[i];

        if (nm_streq(alloc->task_group, group) &&
            sched_alloc_index(alloc->name) == index &&
            (!found || alloc->create_index >= found->create_index))
            found = alloc;
    }
    return found;
}

static void system_mark_current_groups(struct system_eval *eval, const nm_list *l)
{
    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_alloc *alloc = l->v[i];
        struct system_group *group = system_find_group(eval, alloc->task_group);

        if (group && alloc_is_current(eval->context, alloc))
            group->has_allocs = true;
    }
}

/* Returns true if the deployment has stopped `ended`, the last allocation of its node,
 * for a replacement that was not placed. */
static bool alloc_was_displaced(const struct reconciler *reconciler,
                                const struct nm_alloc *ended)
{
    return ended && reconciler->deployment && !reconciler->created &&
           ended->modify_index >= reconciler->deployment->create_index &&
           nm_streq(ended->desired_description, WHY_UPDATING);
}

/* Returns true if an earlier update has left the node of `ended` empty, and no version
 * has become stable or was stopped since. Its own version can have left the history. */
static bool alloc_was_displaced_earlier(struct reconciler *reconciler,
                                        const struct nm_alloc *ended)
{
    const struct nm_job *job = reconciler->job;
    struct store_iter it;

    if (!ended->job || !nm_streq(ended->desired_description, WHY_UPDATING) ||
        alloc_was_displaced(reconciler, ended))
        return false;
    it = store_job_versions(reconciler->context->st, job->namespace, job->id);
    while ((job = store_next(&it)) != NULL && job->version > ended->job->version) {
        if (job->stable || job->stop)
            return false;
    }
    return true;
}

/* Returns true if the node of `ended`, which can be NULL, still needs its replacement. */
static bool alloc_left_gap(struct reconciler *reconciler, const struct nm_alloc *ended)
{
    if (!ended || !ended->job ||
        ended->job->create_index != reconciler->job->create_index ||
        alloc_was_unwanted_since(reconciler->job, ended))
        return false;
    if (alloc_was_displaced(reconciler, ended) ||
        alloc_was_displaced_earlier(reconciler, ended))
        return true;
    return sched_alloc_awaits_replacement(reconciler->context->st, ended,
                                          reconciler->job) &&
           !job_was_stopped_since(reconciler, ended);
}

const struct nm_alloc *system_find_unreplaced(struct system_eval *eval,
                                              const struct system_group *group,
                                              const struct system_node *node)
{
    const struct sched_context *ctx = eval->context;
    const struct nm_alloc *ended = allocs_find_latest(&node->ended, group->tg->name, 0);

    if (!node->eligible || allocs_find_latest(&node->live, group->tg->name, 0) ||
        !alloc_left_gap(&eval->rec, ended))
        return NULL;
    return alloc_is_current(ctx, ended) || alloc_was_displaced(&eval->rec, ended) ? NULL
                                                                                  : ended;
}

/* Returns true if a node whose last allocation has ended counts for max_parallel and for
 * the canaries. Otherwise an update that cannot run would stop the job on all nodes. */
static bool node_is_vacant(struct system_eval *eval, const struct system_node *node,
                           const struct system_group *group, const struct nm_alloc *ended)
{
    if (!group->ds || !ended || !system_node_is_feasible(eval, group, node))
        return false;
    if (alloc_was_displaced(&eval->rec, ended))
        return true;
    if (alloc_was_displaced_earlier(&eval->rec, ended))
        return !group->unpromoted; /* until the promotion, it runs the earlier version */
    /* Another node can take over from a stopped canary or a preempted allocation. */
    return nm_streq(ended->deployment_id, eval->rec.deployment->id) &&
           !nm_state_is(ended->desired_status, NM_DESIRED_EVICT) &&
           !(group->unpromoted && sched_alloc_server_terminal(ended));
}

/* Returns true if the newest version waits for a dependency or a region, or if its
 * deployment was halted during such a wait. */
static bool group_awaits_first_start(const struct reconciler *reconciler,
                                     const struct system_group *group)
{
    if (!group_order_is_released(group->order))
        return true;
    if (reconciler->regions && reconciler->paused && !group->has_allocs)
        return true;
    return (reconciler->paused || reconciler->failed) && group->ds &&
           !group->ds->placed_allocs && group->order &&
           group->order->since > reconciler->deployment->create_time;
}

/* Returns the newer of two versions, each of which can be NULL. */
static const struct nm_job *job_choose_newer(const struct nm_job *left,
                                             const struct nm_job *right)
{
    return !left || (right && right->version > left->version) ? right : left;
}

/* Returns the job version for an empty node while the update is held: the released one.
 * `replaced` is the allocation that the node has lost, or NULL. */
static const struct nm_job *group_choose_held_version(struct sched_context *context,
                                                      const struct system_group *group,
                                                      const struct nm_alloc *replaced)
{
    const struct nm_job *own = replaced ? replaced->job : NULL;
    const struct nm_job *oldest = group->oldest ? group->oldest : context->job;
    const struct nm_job *version = group_find_released_version(
        context, group->tg, group->order, job_choose_newer(own, group->oldest));

    /* A crash reverts nothing, like the restart of a task. */
    if (own && !sched_alloc_server_terminal(replaced) &&
        !sched_alloc_was_interrupted(replaced) && !alloc_never_took_over(replaced))
        return job_choose_newer(own, version);
    if (version)
        return version;
    /* Nothing was released yet, so the oldest version in use is the best guess. */
    return own && own->version < oldest->version ? own : oldest;
}

/* Returns true if `ended`, which can be NULL, is a crashed canary with the tasks of the
 * newest version. Its successor runs these tasks in any case, so it must be a canary. */
static bool alloc_is_crashed_canary(struct reconciler *reconciler,
                                    const struct nm_alloc *ended)
{
    const char *field;

    return alloc_left_gap(reconciler, ended) && !sched_alloc_server_terminal(ended) &&
           !sched_alloc_was_interrupted(ended) &&
           system_alloc_awaits_promotion(reconciler->context->st, ended) &&
           !jobspec_group_is_destructive(ended->job, reconciler->job, ended->task_group,
                                         &field);
}

/* Returns the job version that an empty node starts now, or NULL if the node waits.
 * `ended` is its last allocation, or NULL. */
static const struct nm_job *node_choose_version(struct system_eval *eval,
                                                const struct system_node *node,
                                                const struct system_group *group,
                                                const struct nm_alloc *ended)
{
    struct reconciler *reconciler = &eval->rec;
    bool is_halted = reconciler->paused || reconciler->failed;
    bool is_waiting = !group_order_is_released(group->order);
    const struct nm_job *scheduled;

    if (!is_halted && !is_waiting) {
        if (!group->unpromoted || alloc_was_displaced(reconciler, ended))
            return reconciler->job;
        if (!group->unequipped && !system_node_is_feasible(eval, group, node))
            return NULL; /* the update would stop the allocation again */
        if (alloc_is_crashed_canary(reconciler, ended))
            return reconciler->job;
    }
    if (alloc_left_gap(reconciler, ended))
        return group_choose_held_version(eval->context, group, ended);
    /* An additional node waits for a dependency, a region or a promotion. */
    if (is_waiting || (reconciler->regions && reconciler->paused && !ended))
        return NULL;
    scheduled = group_find_held_start(reconciler, group->tg, group->order);
    return scheduled || !is_halted
               ? scheduled
               : group_choose_held_version(eval->context, group, NULL);
}

/* Handles a terminal allocation on this node. The allocation is replaced only if the job
 * has changed in a way that needs a destructive update. */
static void system_check_ended_alloc(struct system_eval *eval, struct system_group *group,
                                     const struct nm_alloc *alloc)
{
    struct nm_alloc *unused;

    /* the list n->ended has terminal allocations only */
    assert(sched_alloc_terminal(alloc) && alloc->job);
    if (alloc->job->job_modify_index == eval->context->job->job_modify_index)
        group->desired->ignore++;
    else if (alloc_compare_with_job(eval->context, alloc, group->tg, &unused) ==
             UPDATE_DESTRUCTIVE)
        nm_list_push(eval->context->arena, &group->update, (void *)alloc);
    else
        group->desired->in_place_update++;
}

/* Returns true if a user has requested another attempt for a failed allocation. */
static bool alloc_is_retried(const struct nm_alloc *alloc)
{
    const struct nm_desired_transition *transition = alloc->desired_transition;

    return transition && transition->reschedule && transition->force_reschedule;
}

/* Returns true if this evaluation must not replace a failed allocation yet. Each failure
 * has its own evaluation, which runs when its retry is due. If the earliest evaluation
 * replaced all failed allocations, a job that fails on many nodes would restart without a
 * delay. */
static bool alloc_awaits_retry(const struct sched_context *context,
                               const struct nm_alloc *alloc)
{
    return nm_streq(context->eval->triggered_by, "alloc-reschedule") &&
           nm_state_is(alloc->client_status, NM_ALLOC_FAILED) &&
           !sched_alloc_server_terminal(alloc) && alloc_is_current(context, alloc) &&
           !(alloc->desired_transition && alloc->desired_transition->reschedule) &&
           alloc->modify_time + sched_system_retry_delay(context->st, alloc) -
                   context->in->now_ns >
               RESCHEDULE_WINDOW_NS;
}

/* Returns true if the allocation was stopped by the end of its schedule, by a stop or
 * a change of its job, or by its client, before it had finished its work. */
static bool alloc_was_cut_short(const struct nm_alloc *alloc)
{
    return (nm_streq(alloc->desired_description, WHY_SCHEDULE) ||
            nm_streq(alloc->desired_description, SCHED_WHY_DONE) ||
            nm_streq(alloc->desired_description, WHY_UPDATING) ||
            nm_streq(alloc->desired_description, SCHED_WHY_CLIENT_STOP) ||
            nm_streq(alloc->desired_description, WHY_NOT_NEEDED)) &&
           !sched_alloc_has_finished(alloc);
}

/* Returns true if only a change of the job repeats this terminal sysbatch allocation. */
static bool alloc_is_last_attempt(const struct sched_context *context,
                                  const struct nm_alloc *ended)
{
    return sched_alloc_find_late_success(context->st, ended) ||
           (ended->job && !sched_alloc_was_interrupted(ended) &&
            !alloc_is_retried(ended) && !alloc_was_cut_short(ended));
}

static void system_place_copy(struct system_eval *eval, struct system_node *node,
                              struct system_group *group, int64_t index)
{
    struct sched_context *context = eval->context;
    const struct nm_alloc *ended =
        allocs_find_latest(&node->ended, group->tg->name, index);
    struct reconcile_placement placement = { .tg = group->tg, .prev = ended };
    const struct nm_job *version;
    bool is_vacant;

    assert(node->eligible && index < group_copies_per_node(context, group->tg));
    if (allocs_find_latest(&node->live, group->tg->name, index))
        return;
    is_vacant = node_is_vacant(eval, node, group, ended);
    group->vacant += is_vacant;
    if (!is_sysbatch(context) && ended && alloc_awaits_retry(context, ended))
        return;
    if (is_sysbatch(context) && ended && alloc_is_last_attempt(context, ended)) {
        system_check_ended_alloc(eval, group, ended);
        return;
    }
    version = node_choose_version(eval, node, group, ended);
    if (!version || !node_matches_job(context, node->node, version))
        return;
    if (version->version != context->job->version) {
        placement.job = version;
        placement.tg = sched_group(version, group->tg->name);
    } else if (group_awaits_first_start(&eval->rec, group)) {
        group->busy = true;
        return;
    } else {
        placement.canary = group->unpromoted;
        /* The successor of an earlier deployment's crashed canary counts, too. */
        group->vacant += placement.canary && !is_vacant;
    }
    placement.name = nm_arena_printf(context->arena, "%s.%s[%lld]", context->job->id,
                                     group->tg->name, (long long)index);
    group->desired->place++;
    system_add_placement(eval, node, &placement);
}

/* Returns how many new allocations of a group one evaluation lists for one node. */
static size_t system_places_per_node(const struct system_eval *eval)
{
    return NM_MAX((size_t)PLACES_MAX / NM_MAX(eval->set->n, 1), 64);
}

/* Returns true if the sysbatch work of `step` on this node meets the dependency. */
static bool node_meets_dependency(struct sched_context *ctx,
                                  const struct system_node *node,
                                  const struct nm_task_group *step,
                                  const struct nm_dependency *dependency)
{
    bool needs_end =
        nm_empty(dependency->condition) || nm_streq(dependency->condition, "complete");

    for (int64_t index = 0; index < step->count; index++) {
        const struct nm_alloc *live = allocs_find_latest(&node->live, step->name, index);
        const struct nm_alloc *last =
            live ? live : allocs_find_latest(&node->ended, step->name, index);

        ctx_count_work(ctx,
                       WORK_DECODE + (node->live.n + node->ended.n) / 8 * WORK_VISIT);
        if (!last || !last->job)
            return false;
        if (!alloc_is_current(ctx, last) &&
            (!jobspec_group_has_same_work(last->job, ctx->job, step) ||
             dependency_has_run_since(ctx, step, last)))
            return false;
        if (live && (needs_end || !nm_state_is(live->client_status, NM_ALLOC_RUNNING)))
            return false;
        if (!live && !sched_alloc_has_succeeded(last) &&
            !sched_alloc_find_late_success(ctx->st, last) &&
            !(nm_streq(dependency->on_failure, "start") && sched_alloc_has_failed(last)))
            return false;
    }
    return true;
}

/* Returns true if the node must run an earlier step of the sysbatch job first. This
 * happens if the node was absent when the group was released. */
static bool node_awaits_step(struct system_eval *eval, const struct system_node *node,
                             const struct system_group *group)
{
    _cleanup_(nm_places_done) struct nm_places skipped = { 0 };
    nm_list groups = { 0 };

    if (group->tg->depends_on.n)
        nm_list_push(eval->context->scratch, &groups, (void *)group);
    for (uint32_t i = 0; i < groups.n; i++) {
        const nm_list *dependencies = &NM_AT(system_group, groups, i)->tg->depends_on;

        for (uint32_t k = 0; k < dependencies->n; k++) {
            const struct nm_dependency *dependency = dependencies->v[k];
            struct system_group *step = system_find_group(eval, dependency->group);

            ctx_count_work(eval->context, eval->n_groups * WORK_VISIT);
            /* The group can have been released although this step does not end. */
            if (!step || !nm_empty(dependency->job) ||
                (nm_streq(dependency->on_failure, "start") &&
                 (dependency->timeout.ns || !group_order_is_released(step->order))))
                continue;
            if (!step->tg->count || !system_node_is_feasible(eval, step, node)) {
                if (nm_places_insert(&skipped, step->tg->name))
                    nm_list_push(eval->context->scratch, &groups, step);
            } else if (!node_meets_dependency(eval->context, node, step->tg,
                                              dependency)) {
                return true;
            }
        }
    }
    return false;
}

/* Places the allocations that the node lacks. A sysbatch job can request any number of
 * copies: the last listed placement counts the unlisted rest in `more`. */
static void system_place_missing(struct system_eval *eval, struct system_node *node)
{
    for (size_t i = 0; node->eligible && i < eval->n_groups; i++) {
        struct system_group *group = &eval->group[i];
        int64_t all = group_copies_per_node(eval->context, group->tg), k;
        size_t had = eval->n;

        if (group_order_is_closed(group->order) ||
            (is_sysbatch(eval->context) && (!group_order_is_released(group->order) ||
                                            node_awaits_step(eval, node, group))))
            continue;
        for (k = 0; k < all && eval->n - had < system_places_per_node(eval); k++) {
            system_place_copy(eval, node, group, k);
            ctx_count_work(eval->context,
                           (node->live.n + node->ended.n) / 8 * WORK_VISIT);
        }
        if (k == all)
            continue;
        assert(eval->n - had ==
               system_places_per_node(
                   eval)); /* the last placement is for this group and node */
        eval->place[eval->n - 1].more = all - k;
        group->desired->place += (uint64_t)(all - k);
    }
}

/* ---- placing ----------------------------------------------------------------------- */

static void metric_merge_counts(struct sched_context *context, nm_int_map *to,
                                const nm_int_map *from)
{
    for (uint32_t i = 0; i < from->n; i++)
        nm_int_map_put(context->arena, to, from->k[i],
                       nm_int_map_get(to, from->k[i]) + from->v[i]);
}

static void metric_merge_filtered(struct sched_context *context,
                                  struct nm_alloc_metric *to,
                                  const struct nm_alloc_metric *from)
{
    to->nodes_evaluated += from->nodes_evaluated;
    to->nodes_filtered += from->nodes_filtered;
    metric_merge_counts(context, &to->class_filtered, &from->class_filtered);
    metric_merge_counts(context, &to->constraint_filtered, &from->constraint_filtered);
}

/* Returns true if a filtered placement stops an allocation on a node that the job's
 * author still selects, for example because the node lacks the new driver. */
static bool placement_abandons_node(struct sched_context *context,
                                    const struct reconcile_placement *placement)
{
    return placement->prev && !sched_alloc_terminal(placement->prev) &&
           group_request_selects_node(
               &selector_get(context, context->job, placement->tg)->request,
               view_find_slot(context->v, placement->prev->node_id));
}

/* Reports abandoned nodes as placement failures. Call this function after
 * system_deploy_end(), because the deployment must not wait for these nodes. */
static void system_report_abandoned_nodes(struct system_eval *eval)
{
    struct sched_context *context = eval->context;

    for (size_t i = 0; i < eval->n_groups; i++) {
        const char *name = eval->group[i].tg->name;
        struct nm_alloc_metric *filtered, *failed;

        if (!eval->group[i].abandons_node)
            continue;
        filtered = nm_dict_get(&eval->filtered, name);
        failed = nm_dict_get(&context->failed, name);
        if (!failed)
            nm_dict_put(context->arena, &context->failed, name, filtered);
        else if (failed != filtered)
            metric_merge_filtered(context, failed, filtered);
    }
}

/* Records that constraints exclude a node. The job does not want to run there, so this is
 * a failure only if all nodes are excluded, or if the node is abandoned. */
static void placement_record_filtered(struct system_eval *eval,
                                      const struct reconcile_placement *placement,
                                      struct nm_alloc_metric *metric)
{
    struct sched_context *context = eval->context;
    int64_t queued = queued_get(context, placement->tg->name) - 1;
    struct nm_alloc_metric *all = nm_dict_get(&eval->filtered, placement->tg->name);
    struct nm_desired_updates *updates = system_get_updates(eval, placement->tg->name);
    struct system_group *group = system_find_group(eval, placement->tg->name);

    queued = NM_MAX(queued - placement->more, 0);
    queued_set(context, placement->tg->name, queued);
    if (!all) {
        all = metric;
        nm_dict_put(context->arena, &eval->filtered, placement->tg->name, metric);
    } else {
        metric_merge_filtered(context, all, metric);
    }
    group->abandons_node |= placement_abandons_node(context, placement);
    /* A destructive update was not counted as a placement, so do not subtract below 0. */
    updates->place -= NM_MIN(updates->place, 1 + (uint64_t)placement->more);
    if (queued <= 0 && updates->place + updates->ignore + updates->in_place_update == 0 &&
        !group->busy && !nm_dict_get(&context->failed, placement->tg->name))
        nm_dict_put(context->arena, &context->failed, placement->tg->name, all);
}

static void placement_record_exhausted(struct system_eval *eval,
                                       const struct reconcile_placement *placement,
                                       struct system_node *node,
                                       struct nm_alloc_metric *metric)
{
    struct sched_context *context = eval->context;
    struct nm_eval *e;

    assert((metric->nodes_exhausted || metric->quota_exhausted.n) &&
           !metric->nodes_filtered);
    metric_add_failure(context, placement->tg, metric);
    if (placement->more)
        metric_add_untried(context, placement->tg, placement->more);
    /* one blocked evaluation is enough for all copies */
    if (eval->full == node && eval->full_of == placement->tg)
        return;
    eval->full = node;
    eval->full_of = placement->tg;
    if (context->in->job || /* a dry run */
        (metric->quota_exhausted.n && context->quota->blocked))
        return;
    e = eval_new_blocked(context);
    /* Capacity on this node would not help: one evaluation waits for the quota. */
    if (metric->quota_exhausted.n)
        context->quota->blocked = true;
    else
        e->node_id = nm_arena_str(context->arena, node->id);
    nm_list_push(context->arena, &context->evals, e);
}

static void placement_record_alloc(struct system_eval *eval,
                                   const struct reconcile_placement *placement,
                                   struct system_node *node, const struct node_choice *ch)
{
    struct sched_context *context = eval->context;
    struct system_group *group = system_find_group(eval, placement->tg->name);
    struct nm_alloc *al = NM_NEW(context->arena, nm_alloc);

    assert(group && ch->slot == view_find_slot(context->v, node->id));
    al->id = ctx_new_uuid(context);
    al->namespace = context->job->namespace;
    al->eval_id = context->eval->id;
    al->name = placement->name;
    al->job_id = context->job->id;
    al->task_group = placement->tg->name;
    al->metrics = metric_shorten(ch->metric);
    al->node_id = node->node->id;
    al->node_name = node->node->name;
    al->allocated_resources = ch->resources;
    al->shared_resources = ch->shared;
    al->desired_status = nm_state_text(NM_DESIRED_RUN);
    al->client_status = nm_state_text(NM_ALLOC_PENDING);
    al->create_time = context->in->now_ns;
    al->modify_time = context->in->now_ns;
    al->results = placement_get_results(context, placement);
    pace_count_alloc(context, al, placement->tg);
    al->previous_allocation =
        placement->prev ? nm_arena_str(context->arena, placement->prev->id) : "";
    al->needs_clearance = context->batch && placement->prev;
    if (placement->job)
        nm_arena_keep(context->arena, nm_arena_of(placement->job));
    else
        al->deployment_id = system_deployment_id(eval, group);
    if (placement->canary)
        al->deployment_status = system_new_canary_status(eval);
    for (uint32_t i = 0; i < ch->preempted.n; i++) {
        const struct nm_alloc *victim = ch->preempted.v[i];

        plan_preempt_alloc(context, victim, al->id);
        nm_strings_push(context->arena, &al->preempted_allocations, victim->id);
    }
    volumes_add_claims(context, al, placement->tg, node->node);
    plan_place_alloc(context, al, placement->job, true);
    /* After a scheduled start or the loss of a canary, the next evaluation chooses the
     * nodes of the canaries. */
    context->unfinished |=
        placement->job && group->unpromoted &&
        (!group->has_live ||
         (placement->prev && alloc_is_current(context, placement->prev)));
    group->busy = true;
    queued_set(context, placement->tg->name,
               queued_get(context, placement->tg->name) - 1);
    context->sched->stats.placed++;
}

/* Returns true if the node has the volumes once its stopping allocations have ended. */
static bool placement_awaits_volume(struct system_eval *eval,
                                    const struct reconcile_placement *placement,
                                    const struct system_node *node)
{
    const struct cluster_view *view = eval->context->v;

    return group_volumes_change(placement->tg) &&
           view->node[view_find_slot(view, node->id)].n_stopping &&
           system_node_is_feasible(eval, system_find_group(eval, placement->tg->name),
                                   node);
}

/* Returns true if work of the job has waited for a node that is unavailable now. */
static bool job_has_awaited_absent_node(struct sched_context *context)
{
    const struct nm_eval *eval;
    struct store_iter evals =
        store_evals_by_job(context->st, context->job->namespace, context->job->id);

    while ((eval = store_next(&evals)) != NULL) {
        const struct nm_node *node;

        ctx_count_work(context, WORK_VISIT);
        if (!nm_streq(eval->triggered_by, "queued-allocs"))
            continue;
        node = store_node(context->st, nm_s(eval->node_id));
        /* The wait for a quota names no node. */
        if (nm_empty(eval->node_id)
                ? context->v->n_ready != nm_map_count(context->v->slots)
                : !node || !sched_node_ready(node))
            return true;
    }
    return false;
}

/* Returns the last evaluation if its sysbatch work can be due on absent nodes, or NULL.
 * A new version and `nomad job eval` give up these nodes. */
static const struct nm_eval *system_find_backlog(struct sched_context *context)
{
    const struct nm_job *job = context->job;
    const struct nm_eval *eval = context->eval;
    struct store_iter evals =
        store_evals_by_job(context->st, eval->namespace, eval->job_id);

    if (!is_sysbatch(context) || sched_job_stopped(job) ||
        !job_has_awaited_absent_node(context))
        return NULL;
    store_iter_reverse(&evals);
    /* This evaluation can have superseded that of a registration. */
    while (eval && !nm_state_is(eval->status, NM_EVAL_COMPLETE)) {
        if (nm_streq(eval->triggered_by, "job-register"))
            return NULL;
        ctx_count_work(context, WORK_VISIT);
        eval = store_next(&evals);
    }
    return eval && eval->snapshot_index >= job->job_modify_index ? eval : NULL;
}

/* Returns true if the queued work of evaluation `last` can include that of the node.
 * `prev` is the allocation that this work repeats, or NULL. */
static bool node_is_in_backlog(struct sched_context *context, const struct nm_node *node,
                               const struct nm_alloc *prev, const struct nm_eval *last)
{
    uint64_t since = prev ? prev->create_index : node->create_index;
    const struct nm_eval *eval;
    struct store_iter evals =
        store_evals_by_job(context->st, last->namespace, last->job_id);

    if (NM_MAX(node->modify_index, prev ? prev->modify_index : 0) <= last->snapshot_index)
        return true;
    store_iter_reverse(&evals);
    while ((eval = store_next(&evals)) != NULL && eval->create_index > since) {
        /* The wait for a quota names no node. */
        if (nm_streq(eval->triggered_by, "queued-allocs") &&
            (nm_empty(eval->node_id) || nm_streq(eval->node_id, node->id)))
            return true;
        ctx_count_work(context, WORK_VISIT);
    }
    return false;
}

/* Returns how many copies of a sysbatch group the node has not run to their end. */
static int64_t node_count_open_work(struct sched_context *context,
                                    const struct system_node *node,
                                    const struct nm_task_group *group)
{
    int64_t count = group->count;

    for (uint32_t i = 0; i < node->ended.n; i++) {
        const struct nm_alloc *ended = node->ended.v[i];
        int64_t index = sched_alloc_index(ended->name);
        struct nm_alloc *unused;

        ctx_count_work(context, WORK_VISIT);
        if (!nm_streq(ended->task_group, group->name) || index >= group->count)
            continue;
        ctx_count_work(context, node->ended.n / 8 * WORK_VISIT);
        if (ended == allocs_find_latest(&node->ended, group->name, index) &&
            alloc_is_last_attempt(context, ended) &&
            alloc_compare_with_job(context, ended, group, &unused) != UPDATE_DESTRUCTIVE)
            count--;
    }
    return count;
}

/* Returns the open work of the nodes that the group selects, but at most `limit`. */
static int64_t group_count_open_work(struct system_eval *eval,
                                     const struct nm_task_group *group, int64_t limit)
{
    struct sched_context *context = eval->context;
    int64_t count = 0;

    for (const struct system_node *node = eval->first; node && count < limit;
         node = node->next) {
        struct group_request *request =
            &selector_get(context, context->job, group)->request;

        if (node->eligible &&
            group_request_selects_node(request, view_find_slot(context->v, node->id)))
            count += node_count_open_work(context, node, group);
        ctx_count_work(context, WORK_VISIT);
    }
    return NM_MIN(count, limit);
}

/* Returns true if only the queued count can show the unfinished work of the allocation.
 * The health ignores earlier releases, and the allocations that a job has stopped. */
static bool alloc_leaves_hidden_work(const struct sched_context *context,
                                     const struct nm_alloc *ended)
{
    if (!nm_empty(ended->next_allocation) || alloc_is_last_attempt(context, ended) ||
        !ended->job || ended->job->create_index != context->job->create_index)
        return false;
    return nm_streq(ended->desired_description, WHY_NOT_NEEDED) ||
           (ended->job->version < jobspec_release(context->job) &&
            !(ended->desired_transition && ended->desired_transition->migrate));
}

/* Returns true if the open work of a closed group is due on the node, even if it was
 * never queued: the work was interrupted, or the schedule opens again and the job was
 * submitted for this node. */
static bool node_owes_work(const struct sched_context *context,
                           const struct system_node *node,
                           const struct system_group *group)
{
    const nm_list *lists[] = { &node->live, &node->ended };
    bool is_due = nm_state_is(group->order->state, NM_ORDER_SCHEDULED) &&
                  node->node->create_index < context->job->job_modify_index;

    for (size_t i = 0; i < NM_COUNT(lists); i++) {
        for (uint32_t k = 0; k < lists[i]->n; k++) {
            const struct nm_alloc *alloc = lists[i]->v[k];

            if (!nm_streq(alloc->task_group, group->tg->name))
                continue;
            if (!sched_alloc_client_terminal(alloc))
                return false; /* The allocation can still finish its work. */
            is_due |= alloc_leaves_hidden_work(context, alloc);
        }
    }
    return is_due;
}

static int64_t group_count_owed_work(struct system_eval *eval,
                                     const struct system_group *group)
{
    struct sched_context *context = eval->context;
    int64_t count = 0;

    for (const struct system_node *node = eval->first; node; node = node->next) {
        if (system_node_is_feasible(eval, group, node) &&
            node_owes_work(context, node, group))
            count += node_count_open_work(context, node, group->tg);
        ctx_count_work(context, (1 + node->live.n + node->ended.n) * WORK_VISIT);
    }
    return count;
}

/* Keeps the queued sysbatch work that this evaluation has found on none of the earlier
 * nodes, or has not searched for because the schedule of its group is closed. */
static void system_keep_backlog(struct system_eval *eval, const bool *is_filtered)
{
    struct sched_context *context = eval->context;
    const struct nm_eval *last = system_find_backlog(context);
    const struct nm_job_summary *summary =
        is_sysbatch(context)
            ? store_summary(context->st, context->eval->namespace, context->eval->job_id)
            : NULL;

    for (size_t i = 0; summary && i < eval->n_groups; i++) {
        const char *name = eval->group[i].tg->name;
        const struct nm_task_group_summary *counts = nm_dict_get(&summary->summary, name);
        int64_t absent = counts ? counts->queued : 0;

        if (group_order_is_closed(eval->group[i].order) && eval->group[i].tg->count) {
            int64_t queued =
                last ? absent : group_count_open_work(eval, eval->group[i].tg, absent);

            /* Without queued work, the finished part would count as the whole. */
            if (!queued && counts && counts->complete)
                queued = group_count_owed_work(eval, &eval->group[i]);
            queued_set(context, name, queued);
        }
        if (!last || context->order) /* A start order skips absent nodes. */
            continue;
        for (size_t k = 0; absent > 0 && k < eval->n; k++) {
            if (!is_filtered[k] && nm_streq(eval->place[k].tg->name, name) &&
                node_is_in_backlog(context, eval->placement_nodes[k]->node,
                                   eval->place[k].prev, last))
                absent -= 1 + eval->place[k].more;
            ctx_count_work(context, 1);
        }
        if (absent > 0)
            queued_set(context, name, queued_get(context, name) + absent);
    }
}

static void system_place_all(struct system_eval *eval)
{
    struct sched_context *context = eval->context;
    bool *is_filtered = NM_GET_N(context->scratch, eval->n + 1, bool);

    for (size_t i = 0; i < eval->n; i++)
        queued_set(context, eval->place[i].tg->name,
                   queued_get(context, eval->place[i].tg->name) + 1 +
                       eval->place[i].more);
    for (size_t i = 0; i < eval->n; i++) {
        const struct reconcile_placement *placement = &eval->place[i];
        struct choice_options options = { .alloc_name = placement->name,
                                          .preempt = context->preempt };
        const struct nm_job *job = placement->job ? placement->job : context->job;
        uint32_t slot = view_find_slot(context->v, eval->placement_nodes[i]->id);
        struct node_choice ch;

        if (!pace_begin_placement(context))
            return;
        assert(slot != VIEW_NONE && job);
        options.replaces = placement->prev ? placement->prev->id : NULL;
        options.keeps_node = placement->prev != NULL;
        if (placement->stop)
            plan_stop_alloc(context, placement->stop, WHY_UPDATING, "", "");
        if (selector_try_node(selector_get(context, job, placement->tg), slot, &options,
                              &ch)) {
            placement_record_alloc(eval, placement, eval->placement_nodes[i], &ch);
            context->unfinished |= placement->more > 0;
            continue;
        }
        if (placement->stop && ch.metric->quota_exhausted.n)
            plan_cancel_stop(context, placement->stop);
        if (ch.metric->nodes_filtered &&
            placement_awaits_volume(eval, placement, eval->placement_nodes[i])) {
            ch.metric = metric_new(context, eval->set);
            ch.metric->nodes_evaluated = 1;
            metric_add_exhausted(context, ch.metric, eval->placement_nodes[i]->node,
                                 "volumes");
        }
        is_filtered[i] = ch.metric->nodes_filtered > 0;
        if (is_filtered[i])
            placement_record_filtered(eval, placement, ch.metric);
        else
            placement_record_exhausted(eval, placement, eval->placement_nodes[i],
                                       ch.metric);
    }
    system_keep_backlog(eval, is_filtered);
}

/* Returns the desired updates of the groups for which at least one node was checked: the
 * plan does not mention the others. */
static nm_dict system_desired_updates(struct system_eval *eval)
{
    nm_dict all = { 0 };

    for (uint32_t i = 0; i < eval->desired.n; i++) {
        struct nm_desired_updates *updates = eval->desired.v[i];

        if (updates->ignore + updates->place + updates->migrate + updates->stop +
                updates->in_place_update + updates->destructive_update + updates->canary +
                updates->preemptions + updates->disconnect + updates->reconnect +
                updates->reschedule_now + updates->reschedule_later ||
            nm_dict_get(&eval->filtered, eval->desired.k[i]))
            nm_dict_put(eval->context->arena, &all, eval->desired.k[i], updates);
    }
    return all;
}

static void system_plan(struct sched_context *context)
{
    struct system_eval eval = {
        .context = context,
        .by_id = nm_map_new(),
        .rec = { .context = context, .job = context->job, .batch = is_sysbatch(context) }
    };
    nm_dict touched;

    eval.last = &eval.first;
    if (!sched_job_stopped(context->job))
        eval.set = nodeset_get(context, context->job);
    if (!eval.rec.batch)
        reconciler_choose_deployment(
            &eval.rec, store_latest_deployment(context->st, context->eval->namespace,
                                               context->eval->job_id));
    if (!system_load_open_nodes(&eval))
        system_load_all_nodes(&eval);
    system_load_groups(&eval);
    for (struct system_node *node = eval.first; node; node = node->next) {
        for (uint32_t i = 0; i < node->live.n; i++)
            system_check_alloc(&eval, node, node->live.v[i]);
        system_mark_current_groups(&eval, &node->live);
        system_mark_current_groups(&eval, &node->ended);
        ctx_count_work(context, (node->live.n + 1) * WORK_DECODE);
    }
    system_deploy_begin(&eval);
    for (struct system_node *node = eval.first; node; node = node->next) {
        system_place_missing(&eval, node);
        ctx_count_work(context, eval.n_groups * WORK_VISIT + 1);
    }
    system_deploy_update(&eval);
    system_place_all(&eval);
    system_deploy_end(&eval);
    system_report_abandoned_nodes(&eval);
    if (!context->deployment && !sched_job_stopped(context->job) &&
        !eval.rec.batch) /* the evaluation records the deployment even if it has ended */
        context->deployment = store_latest_deployment(
            context->st, context->eval->namespace, context->eval->job_id);
    touched = system_desired_updates(&eval);
    plan_annotate(context, &touched);
    system_settle_nodes(&eval);
    nm_map_free(eval.by_id);
}

int system_process(struct sched_context *context, struct nm_error *reterr)
{
    (void)reterr;
    order_decide(context);
    if (!context->in->order_only &&
        !nm_streq(context->eval->status_description, SCHED_ONLY_CHECKS_ORDER) &&
        !(context->job && store_job_is_queued(context->st, context->job)))
        system_plan(context);
    dependency_free_all(context);
    return 0;
}
