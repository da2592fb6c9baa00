/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which allocations of a service or batch job stop, change and start. */
#include "reference.h"

#define INDEXES 64
#define RESCHEDULE_WINDOW_NS NM_SECOND
#define FOLLOWUP_WINDOW_NS (5 * NM_SECOND)

/* The reconciliation of one group. */
struct pass {
    const struct cluster *cluster;
    struct decision *decision;
    const struct nm_task_group *group;
    const struct nm_deployment *deployment;  /* of this job version, or NULL */
    const struct nm_deployment_state *state; /* of the group in it, or NULL */
    bool is_canarying;                       /* canaries wait for their promotion */
    bool is_halted;                          /* the deployment is paused or has failed */
    struct allocs staying; /* count as instances: live, done, or failed and waiting */
    struct allocs canaries, migrating, lost, failed, later, outdated, excess;
    bool index_is_used[INDEXES];
    uint32_t n_in_place, n_missing;
};

/* ---- single allocations ------------------------------------------------------------ */

bool alloc_node_is_down(const struct cluster *cluster, const struct nm_alloc *alloc)
{
    const struct nm_node *node = store_node(cluster->store, alloc->node_id);

    return !node || nm_streq(node->status, "down");
}

bool alloc_was_interrupted(const struct nm_alloc *alloc)
{
    return nm_streq(alloc->desired_status, "evict") ||
           nm_streq(alloc->desired_description, "alloc is lost since its node is down") ||
           nm_streq(alloc->desired_description, "alloc is being migrated") ||
           nm_streq(alloc->desired_description, "alloc not needed as node is tainted");
}

/* Returns true if one of the versions since the allocation's lacks its group, or has
 * given the group of a service the count 0. */
static bool alloc_precedes_group_stop(const struct cluster *cluster,
                                      const struct nm_alloc *alloc)
{
    for (uint64_t version = alloc->job->version + 1; version < cluster->job->version;
         version++) {
        const struct nm_job *job = store_job_version(
            cluster->store, cluster->job->namespace, cluster->job->id, version);
        const struct nm_task_group *group = job_find_group(job, alloc->task_group);

        if (!group || (!group->count && !nm_has_suffix(job->type, "batch")))
            return true;
    }
    return false;
}

/* Returns true if the job or the group was stopped and started again after the
 * allocation's version. A sticky disk outlasts the stop of its group. */
bool alloc_precedes_job_stop(const struct cluster *cluster, const struct nm_alloc *alloc)
{
    const struct nm_ephemeral_disk *disk =
        job_find_group(alloc->job, alloc->task_group)->ephemeral_disk;

    for (uint64_t version = alloc->job->version; version < cluster->job->version;
         version++)
        if (store_job_version(cluster->store, cluster->job->namespace, cluster->job->id,
                              version)
                ->stop)
            return true;
    return alloc_precedes_group_stop(cluster, alloc) &&
           (!disk || !disk->sticky || nm_streq(alloc->client_status, "failed") ||
            nm_has_prefix(cluster->job->type, "sys"));
}

/* A new version of a batch job repeats the work that is not live. */
static bool alloc_is_old_batch_work(const struct cluster *cluster,
                                    const struct nm_alloc *alloc)
{
    return nm_streq(cluster->job->type, "batch") && !alloc_is_live(alloc) &&
           alloc->job->version < cluster->job->version;
}

void decision_stop(const struct cluster *cluster, struct decision *decision,
                   const struct nm_alloc *alloc)
{
    allocs_add(&decision->stop, alloc);
    if (alloc_node_is_down(cluster, alloc) && !alloc_has_ended(alloc))
        allocs_add(&decision->lost, alloc);
}

static bool lists_are_equal(const struct nomad_schema *schema, void *const *left,
                            uint32_t n_a, void *const *right, uint32_t n_b)
{
    for (uint32_t i = 0; i < n_a && i < n_b; i++)
        if (!nm_equal(schema, left[i], right[i]))
            return false;
    return n_a == n_b;
}

bool group_needs_restart(const struct nm_task_group *left,
                         const struct nm_task_group *right)
{
    if (left->tasks.n != right->tasks.n ||
        !nm_equal(&nm_ephemeral_disk_schema, left->ephemeral_disk,
                  right->ephemeral_disk) ||
        !lists_are_equal(&nm_network_resource_schema, left->networks.v, left->networks.n,
                         right->networks.v, right->networks.n) ||
        !lists_are_equal(&nm_volume_request_schema, left->volumes.v, left->volumes.n,
                         right->volumes.v, right->volumes.n))
        return true;
    for (uint32_t i = 0; i < left->tasks.n; i++) {
        const struct nm_task *x = left->tasks.v[i], *y = right->tasks.v[i];

        if (!nm_streq(x->driver, y->driver) ||
            !nm_streq(nm_map_value(&x->env, "RELEASE"),
                      nm_map_value(&y->env, "RELEASE")) ||
            !nm_equal(&nm_resources_schema, x->resources, y->resources))
            return true;
    }
    return false;
}

enum update alloc_update_kind(const struct cluster *cluster, const struct nm_alloc *alloc)
{
    const struct nm_node *node = store_node(cluster->store, alloc->node_id);
    struct placement placement = { .job = cluster->job,
                                   .group =
                                       job_find_group(cluster->job, alloc->task_group),
                                   .index = alloc_index(alloc) };
    struct allocs others;

    if (alloc->job->version == cluster->job->version)
        return UPDATE_NONE;
    if (group_needs_restart(job_find_group(alloc->job, alloc->task_group),
                            placement.group))
        return UPDATE_DESTRUCTIVE;
    if (!alloc_is_live(alloc))
        return UPDATE_NONE;
    allocs_copy_staying(&others, &cluster->users, node);
    allocs_remove(&others, alloc);
    if (APPLIES(NODE_UNFIT, !node_is_in_scope(node, cluster->job) ||
                                !node_can_run(cluster, &others, node, &placement)))
        return UPDATE_DESTRUCTIVE;
    return UPDATE_IN_PLACE;
}

/* ---- classification ---------------------------------------------------------------- */

static bool deployment_has_canary(const struct nm_deployment *deployment,
                                  const struct nm_alloc *alloc, bool unpromoted_only)
{
    const struct nm_deployment_state *state =
        deployment ? nm_dict_get(&deployment->task_groups, alloc->task_group) : NULL;

    if (!state || (unpromoted_only && state->promoted))
        return false;
    for (uint32_t i = 0; i < state->placed_canaries.n; i++)
        if (nm_streq(state->placed_canaries.v[i], alloc->id))
            return true;
    return false;
}

static bool deployment_has_status(const struct nm_deployment *deployment,
                                  const char *status)
{
    return deployment && nm_streq(deployment->status, status);
}

bool deployment_is_halted(const struct nm_deployment *deployment)
{
    return deployment_has_status(deployment, "paused") ||
           deployment_has_status(deployment, "failed");
}

static bool alloc_attempt_found_no_node(const struct nm_alloc *alloc)
{
    return alloc->reschedule_tracker &&
           nm_streq(alloc->reschedule_tracker->last_reschedule, "no placement");
}

/* A service forgets the attempt of an instance that a lower count has removed. */
static bool alloc_keeps_attempt(const struct cluster *cluster,
                                const struct nm_alloc *alloc)
{
    return alloc_attempt_found_no_node(alloc) &&
           (nm_streq(cluster->job->type, "batch") ||
            !nm_streq(alloc->desired_description, "alloc not needed due to job update"));
}

static void pass_classify_failed(struct pass *pass, const struct nm_alloc *alloc)
{
    bool is_marked = alloc->desired_transition && alloc->desired_transition->reschedule;
    int64_t at_ns;

    if (alloc_precedes_job_stop(pass->cluster, alloc))
        return;
    if (APPLIES(RESCHEDULE_DEPLOYMENT,
                pass->state && deployment_is_active(pass->deployment) &&
                    nm_streq(alloc->deployment_id, pass->deployment->id) && !is_marked)) {
        allocs_add(&pass->staying, alloc);
        return;
    }
    at_ns = alloc_reschedule_time_ns(alloc);
    if (at_ns && (at_ns - pass->cluster->now_ns <= RESCHEDULE_WINDOW_NS ||
                  nm_streq(alloc->followup_eval_id, pass->cluster->eval->id))) {
        allocs_add(&pass->failed, alloc);
        return;
    }
    allocs_add(&pass->staying, alloc);
    if (at_ns && !*alloc->followup_eval_id)
        allocs_add(&pass->later, alloc);
}

/* Returns true if batch work beyond the count would have to start again. */
static bool pass_drops_item(const struct pass *pass, const struct nm_alloc *alloc,
                            bool is_lost)
{
    const struct nm_task_group *own = job_find_group(alloc->job, alloc->task_group);

    if (alloc_index(alloc) < pass->group->count)
        return false;
    return group_needs_restart(own, pass->group) ||
           (is_lost && alloc_index(alloc) < own->count);
}

static void pass_classify(struct pass *pass, const struct nm_alloc *alloc)
{
    const struct cluster *cluster = pass->cluster;
    const struct nm_deployment *latest = store_latest_deployment(
        cluster->store, cluster->job->namespace, cluster->job->id);
    bool is_batch = nm_streq(cluster->job->type, "batch");
    bool is_canary = deployment_has_canary(pass->deployment, alloc, false);
    bool migrates =
        alloc_must_migrate(alloc) && (!alloc_has_ended(alloc) || alloc_is_canary(alloc));
    bool is_lost = !alloc_has_ended(alloc) && alloc_node_is_down(cluster, alloc);

    if (alloc_is_old_batch_work(cluster, alloc)) {
        if (pass->group->count == 0)
            decision_stop(cluster, pass->decision, alloc);
        return;
    }
    if (APPLIES(BATCH_DROPPED,
                is_batch && pass_drops_item(pass, alloc, is_lost && !migrates))) {
        decision_stop(cluster, pass->decision, alloc);
        return;
    }
    if (APPLIES(STOP_CANARY,
                deployment_has_canary(latest, alloc, true) &&
                    (!pass->deployment || deployment_has_status(latest, "failed")))) {
        decision_stop(cluster, pass->decision, alloc);
        return;
    }
    if (alloc_is_stopped(alloc) && alloc_is_canary(alloc) && !is_canary)
        return;
    if (deployment_has_canary(pass->deployment, alloc, true) && (migrates || is_lost)) {
        decision_stop(cluster, pass->decision, alloc);
        return;
    }
    if (is_canary && !migrates && !is_lost)
        allocs_add(&pass->canaries, alloc);
    if (migrates)
        allocs_add(&pass->migrating, alloc);
    else if (is_lost)
        allocs_add(&pass->lost, alloc);
    else if (!alloc_has_ended(alloc))
        allocs_add(&pass->staying, alloc);
    else if (*alloc->next_allocation)
        return;
    else if (nm_streq(alloc->client_status, "failed"))
        pass_classify_failed(pass, alloc);
    else if (APPLIES(BATCH_COMPLETE, is_batch))
        allocs_add(&pass->staying, alloc);
}

/* Failures within five seconds after the first one share its evaluation. */
static void pass_schedule_later(struct pass *pass)
{
    struct decision *decision = pass->decision;
    struct allocs left;
    int64_t shared_ns = 0;

    allocs_copy(&left, &pass->later);
    while (left.n) {
        const struct nm_alloc *first = left.v[0];

        FOR_EACH (nm_alloc, alloc, left)
            if (alloc_reschedule_time_ns(alloc) < alloc_reschedule_time_ns(first))
                first = alloc;
        if (!APPLIES(RESCHEDULE_SHARED,
                     alloc_reschedule_time_ns(first) - shared_ns < FOLLOWUP_WINDOW_NS))
            shared_ns = alloc_reschedule_time_ns(first);
        EXERCISE(RESCHEDULE_LATER);
        decision->later_ns[decision->later.n] = shared_ns;
        allocs_add(&decision->later, first);
        allocs_remove(&left, first);
    }
}

/* ---- names ------------------------------------------------------------------------- */

static bool allocs_have_index(const struct allocs *set, int index)
{
    FOR_EACH (nm_alloc, alloc, *set)
        if (alloc_index(alloc) == index)
            return true;
    return false;
}

static void pass_mark_indexes(struct pass *pass, const struct allocs *set)
{
    FOR_EACH (nm_alloc, alloc, *set)
        pass->index_is_used[alloc_index(alloc)] = true;
}

static int pass_take_free_index(struct pass *pass)
{
    int index = 0;

    while (pass->index_is_used[index])
        index++;
    APPLIES(NAME_GAP, pass->index_is_used[index + 1]);
    pass->index_is_used[index] = true;
    return index;
}

/* Orders allocations by their index, and those with the same name by their age. */
static bool alloc_precedes(const struct nm_alloc *left, const struct nm_alloc *right)
{
    if (alloc_index(left) != alloc_index(right))
        return alloc_index(left) < alloc_index(right);
    if (left->create_index != right->create_index)
        return left->create_index < right->create_index;
    return strcmp(left->id, right->id) < 0;
}

static const struct nm_alloc *allocs_first(const struct allocs *set)
{
    const struct nm_alloc *first = NULL;

    FOR_EACH (nm_alloc, alloc, *set)
        if (!first || alloc_precedes(alloc, first))
            first = alloc;
    return first;
}

static const struct nm_alloc *allocs_last(const struct allocs *set)
{
    const struct nm_alloc *last = NULL;

    FOR_EACH (nm_alloc, alloc, *set)
        if (!last || alloc_precedes(last, alloc))
            last = alloc;
    return last;
}

/* ---- too many allocations ---------------------------------------------------------- */

/* Returns the number of allocations that count as instances of the group. */
static int64_t pass_count_instances(const struct pass *pass)
{
    int64_t count = pass->migrating.n;

    FOR_EACH (nm_alloc, alloc, pass->staying)
        count += !(pass->is_canarying && allocs_has(&pass->canaries, alloc));
    return count;
}

/* Returns the next allocation to stop if the group has too many, or NULL. */
static const struct nm_alloc *pass_choose_excess(const struct pass *pass)
{
    struct allocs live, replaced, failed, failed_and_replaced;

    live.n = replaced.n = failed.n = failed_and_replaced.n = 0;
    FOR_EACH (nm_alloc, alloc, pass->staying) {
        bool is_canary = allocs_has(&pass->canaries, alloc);
        bool has_canary =
            !is_canary && allocs_have_index(&pass->canaries, alloc_index(alloc));

        if (is_canary && pass->is_canarying)
            continue;
        if (nm_streq(alloc->client_status, "failed"))
            allocs_add(has_canary ? &failed_and_replaced : &failed, alloc);
        else if (alloc_is_live(alloc))
            allocs_add(has_canary && !pass->is_canarying ? &replaced : &live, alloc);
    }
    if (APPLIES(STOP_FAILED, failed_and_replaced.n + failed.n > 0))
        return allocs_last(failed_and_replaced.n ? &failed_and_replaced : &failed);
    if (APPLIES(STOP_PROMOTED, replaced.n > 0))
        return allocs_first(&replaced);
    if (APPLIES(STOP_MIGRATING, pass->migrating.n > 0))
        return allocs_last(&pass->migrating);
    APPLIES(STOP_HIGHEST, live.n > 0);
    return allocs_last(&live);
}

/* No update will replace an allocation that already has the version of its canary. */
static void pass_stop_canary_twins(struct pass *pass)
{
    struct allocs live, others;

    if (pass->is_canarying || pass->is_halted)
        return;
    live.n = others.n = 0;
    FOR_EACH (nm_alloc, alloc, pass->staying)
        if (alloc_is_live(alloc))
            allocs_add(allocs_has(&pass->canaries, alloc) ? &live : &others, alloc);
    FOR_EACH (nm_alloc, alloc, others) {
        if (alloc->job->version != pass->cluster->job->version ||
            !allocs_have_index(&live, alloc_index(alloc)))
            continue;
        decision_stop(pass->cluster, pass->decision, alloc);
        allocs_add(&pass->excess, alloc);
        allocs_remove(&pass->staying, alloc);
    }
}

static void pass_stop_excess(struct pass *pass)
{
    const struct nm_alloc *alloc;
    struct allocs due; /* attempts that would add an instance */

    allocs_copy(&due, &pass->failed);
    FOR_EACH (nm_alloc, canary, pass->canaries)
        if (pass->is_canarying)
            allocs_remove(&due, canary);
    while (due.n && pass_count_instances(pass) + due.n > pass->group->count) {
        alloc = allocs_last(&due);
        decision_stop(pass->cluster, pass->decision, alloc);
        allocs_add(&pass->excess, alloc);
        allocs_remove(&due, alloc);
        allocs_remove(&pass->failed, alloc);
    }
    while (pass_count_instances(pass) > pass->group->count &&
           (alloc = pass_choose_excess(pass))) {
        decision_stop(pass->cluster, pass->decision, alloc);
        allocs_add(&pass->excess, alloc);
        allocs_remove(&pass->staying, alloc);
        allocs_remove(&pass->migrating, alloc);
        allocs_remove(&pass->later, alloc);
    }
}

/* ---- new allocations --------------------------------------------------------------- */

static void pass_place(struct pass *pass, struct placement placement)
{
    if (placement.previous) {
        placement.index = alloc_index(placement.previous);
        placement.is_canary = !placement.is_update &&
                              alloc_is_canary(placement.previous) &&
                              !(pass->state && pass->state->promoted);
    }
    placement.job = pass->cluster->job;
    if ((pass->is_canarying || pass->is_halted) && placement.previous &&
        placement.previous->job->version != placement.job->version)
        placement.job = placement.previous->job;
    placement.group = job_find_group(placement.job, pass->group->name);
    APPLIES(OLD_VERSION, placement.job != pass->cluster->job);
    decision_place(pass->decision, placement);
}

/* A canary gets the name of an allocation that it will replace, or else a free one. */
static void pass_place_canaries(struct pass *pass)
{
    int64_t missing = pass->group->update->canary - pass->canaries.n;
    int count = (int)pass->group->count;

    for (int i = 0; i < count && missing > 0; i++)
        if (allocs_have_index(&pass->outdated, i) &&
            !allocs_have_index(&pass->canaries, i)) {
            pass_place(pass, (struct placement){ .index = i, .is_canary = true });
            missing--;
        }
    for (int i = 0; i < count && missing > 0; i++)
        if (!pass->index_is_used[i] && !allocs_have_index(&pass->canaries, i)) {
            pass_place(pass, (struct placement){ .index = i, .is_canary = true });
            missing--;
        }
    for (int i = 0; i < missing; i++)
        pass_place(pass, (struct placement){ .index = count + i, .is_canary = true });
    EXERCISE(CANARY);
}

/* Returns the newest allocation with this index if it still waits for a replacement,
 * because an earlier evaluation found no node. Otherwise returns NULL. */
static const struct nm_alloc *pass_find_unreplaced(const struct pass *pass, int index)
{
    const struct nm_alloc *newest = NULL;

    FOR_EACH (nm_alloc, alloc, pass->cluster->own)
        if (nm_streq(alloc->task_group, pass->group->name) &&
            alloc_index(alloc) == index && !alloc_is_canary(alloc) &&
            (!newest || alloc_precedes(newest, alloc)))
            newest = alloc;
    if (!newest || pass->index_is_used[index] || !alloc_was_interrupted(newest) ||
        *newest->next_allocation || alloc_precedes_job_stop(pass->cluster, newest) ||
        alloc_is_old_batch_work(pass->cluster, newest))
        return NULL;
    return newest;
}

static void pass_place_new(struct pass *pass)
{
    for (int i = 0; i < pass->group->count; i++) {
        const struct nm_alloc *previous = pass_find_unreplaced(pass, i);

        if (APPLIES(LATE_REPLACEMENT, previous != NULL)) {
            pass->index_is_used[i] = true;
            pass_place(pass, (struct placement){ .previous = previous });
            return;
        }
    }
    pass_place(pass, (struct placement){ .index = pass_take_free_index(pass) });
}

/* Returns true if a failed deployment has created the allocation, which was never
 * healthy. */
static bool alloc_was_rejected(const struct nm_alloc *alloc,
                               const struct nm_deployment *deployment)
{
    return deployment_has_status(deployment, "failed") &&
           nm_streq(alloc->deployment_id, deployment->id) &&
           alloc->create_index >= deployment->create_index &&
           !(alloc->deployment_status && alloc->deployment_status->healthy);
}

/* While the new version is held, a late replacement runs the version of its predecessor.
 * A service can have kept an index above its count. */
static void pass_restore_old(struct pass *pass)
{
    int64_t end =
        nm_streq(pass->cluster->job->type, "batch") ? pass->group->count : INDEXES;

    for (int i = 0; i < end; i++) {
        struct placement placement = { .index = i,
                                       .previous = pass_find_unreplaced(pass, i) };

        if (!placement.previous)
            continue;
        pass->index_is_used[i] = true;
        placement.job = placement.previous->job;
        placement.group = job_find_group(placement.job, pass->group->name);
        if (placement.job->version != pass->cluster->job->version)
            decision_place(pass->decision, placement);
        else if (!alloc_was_rejected(placement.previous, pass->deployment))
            pass_place(pass, (struct placement){ .previous = placement.previous });
        return;
    }
}

/* Replaces failed and lost allocations, and adds new ones up to the count. A deployment
 * that is halted or waits for a promotion allows only replacements. */
static void pass_place_missing(struct pass *pass)
{
    int64_t missing = pass->group->count - pass_count_instances(pass);
    struct allocs lost;

    FOR_EACH (nm_alloc, alloc, pass->failed) {
        missing -= !(pass->is_canarying && allocs_has(&pass->canaries, alloc));
        pass->n_missing++;
        if (deployment_has_status(pass->deployment, "failed") &&
            nm_streq(alloc->deployment_id, pass->deployment->id))
            continue;
        EXERCISE(RESCHEDULE_NOW);
        pass_place(pass, (struct placement){ .previous = alloc, .is_reschedule = true });
    }
    allocs_copy(&lost, &pass->lost);
    for (; missing > 0 && lost.n; missing--) {
        const struct nm_alloc *next = allocs_first(&lost);

        FOR_EACH (nm_alloc, alloc, lost) /* any of them: first those of the scheduler */
            if (plan_replaces(pass->cluster->plan, alloc))
                next = alloc;
        EXERCISE(LOST);
        pass_place(pass, (struct placement){ .previous = next });
        allocs_remove(&lost, next);
        pass->n_missing++;
    }
    for (; missing > 0; missing--) {
        pass->n_missing++;
        if (APPLIES(PLACE, !pass->is_halted && !pass->is_canarying))
            pass_place_new(pass);
        else
            pass_restore_old(pass);
    }
}

/* ---- updates ----------------------------------------------------------------------- */

static void pass_find_updates(struct pass *pass)
{
    FOR_EACH (nm_alloc, alloc, pass->staying) {
        enum update kind = alloc_update_kind(pass->cluster, alloc);

        if (kind == UPDATE_DESTRUCTIVE)
            allocs_add(&pass->outdated, alloc);
        if (APPLIES(IN_PLACE, kind == UPDATE_IN_PLACE)) {
            allocs_add(&pass->decision->in_place, alloc);
            pass->n_in_place++;
        }
    }
}

static bool alloc_is_judged(const struct nm_alloc *alloc, bool healthy)
{
    const struct nm_alloc_deployment_status *status = alloc->deployment_status;

    return status && NM_HAS(nm_alloc_deployment_status, status, healthy) &&
           status->healthy == healthy;
}

bool alloc_is_broken(const struct cluster *cluster, const struct nm_alloc *alloc)
{
    if (!alloc_is_live(alloc))
        return true;
    while (alloc && nm_streq(alloc->client_status, "pending"))
        alloc = store_alloc(cluster->store, nm_s(alloc->previous_allocation));
    return !alloc || !nm_streq(alloc->client_status, "running");
}

static bool alloc_is_proven(const struct nm_alloc *alloc)
{
    return alloc_is_live(alloc) && nm_streq(alloc->client_status, "running") &&
           alloc_is_judged(alloc, true);
}

static bool update_has_created(const struct update_state *state,
                               const struct nm_alloc *alloc)
{
    return state->deployment && nm_streq(alloc->deployment_id, state->deployment->id) &&
           alloc->create_index >= state->deployment->create_index;
}

/* Returns the number of slots that an instance takes. An unhealthy one takes all. */
static int64_t alloc_count_slots(const struct update_state *state,
                                 const struct nm_alloc *alloc)
{
    bool is_deployed =
        state->deployment && nm_streq(alloc->deployment_id, state->deployment->id);

    if (APPLIES(UNHEALTHY, is_deployed && alloc_is_judged(alloc, false)))
        return INT32_MAX;
    return (is_deployed && !alloc_is_judged(alloc, true)) ||
           APPLIES(SLOT_OF_MOVE, state->moving && allocs_has(state->moving, alloc)) ||
           APPLIES(SLOT_IN_PLACE,
                   allocs_has(state->in_place, alloc) && !alloc_is_proven(alloc));
}

static bool update_is_revert(const struct update_state *state)
{
    const struct nm_job *job = state->cluster->job;
    bool keeps_newer = false;

    FOR_EACH (nm_alloc, kept, state->instances)
        FOR_EACH (nm_alloc, alloc, *state->outdated)
            keeps_newer |= nm_streq(alloc->task_group, state->group->name) &&
                           alloc_is_broken(state->cluster, alloc) &&
                           !update_has_created(state, kept) &&
                           alloc_count_slots(state, kept) &&
                           kept->create_index >= alloc->create_index;
    for (uint64_t number = job->version + 1; number-- > 0;) {
        const struct nm_job *version =
            store_job_version(state->cluster->store, job->namespace, job->id, number);

        if (!version || !version->stable || version->stop)
            continue;
        if (job_find_group(version, state->group->name))
            return !jobspec_group_is_destructive(version, job, state->group->name, NULL);
        break;
    }
    return !keeps_newer;
}

int64_t group_update_limit(const struct update_state *state, bool for_broken)
{
    const struct nm_update_strategy *update = state->group->update;
    int64_t limit = update ? update->max_parallel : INT32_MAX;
    bool counts_only_new = for_broken && update_is_revert(state);

    if (APPLIES(HALTED, deployment_is_halted(state->deployment)))
        return 0;
    FOR_EACH (nm_alloc, alloc, state->instances)
        if (update && (!counts_only_new || update_has_created(state, alloc)))
            limit -= alloc_count_slots(state, alloc);
    return limit;
}

/* Returns the outdated allocation that an update replaces next. */
static const struct nm_alloc *allocs_next_outdated(const struct cluster *cluster,
                                                   const struct allocs *outdated)
{
    struct allocs broken, unproven;

    broken.n = unproven.n = 0;
    FOR_EACH (nm_alloc, alloc, *outdated)
        if (!alloc_is_proven(alloc))
            allocs_add(alloc_is_broken(cluster, alloc) ? &broken : &unproven, alloc);
    APPLIES(BROKEN_FIRST, broken.n && allocs_first(&broken) != allocs_first(outdated));
    return allocs_first(broken.n ? &broken : unproven.n ? &unproven : outdated);
}

/* Added instances can lend their slots to any update of a live allocation. Other missing
 * instances do so only if the allocation has not started. */
static bool pass_can_lend_slots(const struct pass *pass, const struct nm_alloc *alloc,
                                int64_t needed)
{
    int64_t old_count = job_find_group(alloc->job, alloc->task_group)->count;

    return alloc_is_live(alloc) && needed <= pass->n_missing &&
           (nm_streq(alloc->client_status, "pending") ||
            needed <= pass->group->count - old_count);
}

static void pass_replace_outdated(struct pass *pass)
{
    struct update_state state = { .cluster = pass->cluster,
                                  .group = pass->group,
                                  .deployment = pass->deployment,
                                  .moving = &pass->migrating,
                                  .outdated = &pass->outdated,
                                  .in_place = &pass->decision->in_place };
    /* New allocations of this evaluation are not healthy yet either. */
    int64_t used = pass->n_missing;
    struct allocs left;

    if (!pass->outdated.n || pass->is_canarying)
        return;
    allocs_copy(&state.instances, &pass->staying);
    FOR_EACH (nm_alloc, alloc, pass->migrating)
        allocs_add(&state.instances, alloc);
    allocs_copy(&left, &pass->outdated);
    while (left.n) {
        const struct nm_alloc *alloc = allocs_next_outdated(pass->cluster, &left);
        int64_t limit = group_update_limit(&state, alloc_is_broken(pass->cluster, alloc));
        int64_t needed = used + 1 - NM_MAX(limit, 0);

        needed = NM_MAX(needed, 0);
        APPLIES(MAX_PARALLEL, needed && used > pass->n_missing);
        allocs_remove(&left, alloc);
        if (needed && !pass_can_lend_slots(pass, alloc, needed))
            continue;
        EXERCISE(DESTRUCTIVE);
        pass_place(pass, (struct placement){ .previous = alloc,
                                             .is_update = true,
                                             .needs_unplaced = needed });
        used++;
    }
}

/* ---- shared names ------------------------------------------------------------------ */

/* Returns the number of instances with this index after the evaluation. */
static int pass_count_index(const struct pass *pass, int index)
{
    int count = 0;

    FOR_EACH (nm_alloc, alloc, pass->staying)
        count += alloc_index(alloc) == index;
    for (uint32_t i = 0; i < pass->decision->n_placements; i++) {
        const struct placement *placement = &pass->decision->placements[i];

        if (nm_streq(placement->group->name, pass->group->name))
            count += (placement->index == index) -
                     (placement->is_update && alloc_index(placement->previous) == index);
    }
    return count;
}

static void pass_rename_replacement(struct pass *pass, struct placement *placement)
{
    for (int index = 0; index < pass->group->count; index++)
        if (pass_count_index(pass, index) == 0 &&
            APPLIES(NAME_SHARED, pass_count_index(pass, placement->index) > 1))
            placement->index = index;
}

/* A replacement whose name another instance has gets the lowest free name. */
static void pass_rename_replacements(struct pass *pass)
{
    struct allocs left;

    if (pass->is_canarying || nm_streq(pass->cluster->job->type, "batch"))
        return;
    left.n = 0;
    FOR_EACH (nm_alloc, alloc, pass->cluster->own)
        if (nm_streq(alloc->task_group, pass->group->name))
            allocs_add(&left, alloc);
    while (left.n) {
        const struct nm_alloc *first = allocs_first(&left);

        for (uint32_t i = 0; i < pass->decision->n_placements; i++)
            if (pass->decision->placements[i].previous == first)
                pass_rename_replacement(pass, &pass->decision->placements[i]);
        allocs_remove(&left, first);
    }
}

/* ---- groups and deployments -------------------------------------------------------- */

static bool pass_needs_deployment(const struct pass *pass)
{
    const struct allocs *counted[] = { &pass->staying, &pass->migrating, &pass->lost,
                                       &pass->failed, &pass->excess };
    bool version_has_run = false;

    for (size_t i = 0; i < NM_COUNT(counted); i++)
        FOR_EACH (nm_alloc, alloc, *counted[i])
            version_has_run |= alloc->job->version == pass->cluster->job->version;
    return pass->group->update && !pass->deployment &&
           (pass->outdated.n || pass->n_in_place ||
            (pass->n_missing && !version_has_run));
}

static bool pass_is_complete(const struct pass *pass)
{
    const struct nm_deployment_state *state = pass->state;
    int64_t live = 0, healthy = 0;

    FOR_EACH (nm_alloc, alloc, pass->staying)
        if (state && alloc_is_live(alloc) &&
            nm_streq(alloc->deployment_id, pass->deployment->id)) {
            live++;
            healthy += alloc->deployment_status && alloc->deployment_status->healthy;
        }
    if (healthy < live && healthy < state->desired_total)
        return false;
    if (pass->outdated.n || pass->n_in_place || pass->n_missing || pass->migrating.n ||
        pass->later.n)
        return false;
    return !state ||
           (!pass->is_canarying && state->healthy_allocs >= state->desired_total &&
            state->healthy_allocs >= state->desired_canaries);
}

/* Returns true if the deployment has nothing left to do for the group. */
static bool group_reconcile(const struct cluster *cluster,
                            const struct nm_task_group *group,
                            const struct nm_deployment *deployment,
                            struct decision *decision)
{
    struct pass pass = { .cluster = cluster, .decision = decision, .group = group };
    uint32_t first_missing;

    pass.deployment = deployment;
    pass.state = deployment ? nm_dict_get(&deployment->task_groups, group->name) : NULL;
    pass.is_canarying =
        pass.state && pass.state->desired_canaries && !pass.state->promoted;
    pass.is_halted = deployment_is_halted(deployment);
    FOR_EACH (nm_alloc, alloc, cluster->own)
        if (nm_streq(alloc->task_group, group->name) &&
            (!alloc_is_stopped(alloc) || alloc_keeps_attempt(cluster, alloc)))
            pass_classify(&pass, alloc);
    pass_schedule_later(&pass);
    FOR_EACH (nm_alloc, alloc, pass.lost)
        decision_stop(cluster, decision, alloc);
    pass_stop_canary_twins(&pass);
    pass_stop_excess(&pass);
    pass_mark_indexes(&pass, &pass.staying);
    pass_mark_indexes(&pass, &pass.migrating);
    pass_mark_indexes(&pass, &pass.failed);
    pass_mark_indexes(&pass, &pass.lost);
    pass_find_updates(&pass);
    if ((pass.state ? pass.is_canarying : pass.outdated.n > 0) && group->update &&
        group->update->canary > pass.canaries.n) {
        pass.is_canarying = true;
        if (!pass.is_halted)
            pass_place_canaries(&pass);
    }
    first_missing = decision->n_placements;
    pass_place_missing(&pass);
    for (uint32_t i = first_missing; i < decision->n_placements; i++)
        decision->placements[i].is_missing = true;
    pass_replace_outdated(&pass);
    FOR_EACH (nm_alloc, alloc, pass.migrating) {
        EXERCISE(MIGRATE);
        decision_stop(cluster, decision, alloc);
        pass_place(&pass, (struct placement){ .previous = alloc });
    }
    pass_rename_replacements(&pass);
    decision->creates_deployment |= APPLIES(DEPLOYMENT_NEW, pass_needs_deployment(&pass));
    return pass_is_complete(&pass);
}

const struct nm_deployment *job_choose_deployment(const struct cluster *cluster,
                                                  struct decision *decision)
{
    const struct nm_job *job = cluster->job;
    const struct nm_deployment *deployment =
        store_latest_deployment(cluster->store, job->namespace, job->id);

    if (deployment && (job->stop || deployment->job_version != job->version)) {
        if (APPLIES(DEPLOYMENT_CANCELED, deployment_is_active(deployment)))
            decision->deployment_status = "cancelled";
        return NULL;
    }
    return deployment_has_status(deployment, "successful") ? NULL : deployment;
}

void job_decide(const struct cluster *cluster, struct decision *decision)
{
    const struct nm_deployment *deployment = job_choose_deployment(cluster, decision);
    const struct nm_job *job = cluster->job;
    const struct nm_deployment *latest =
        store_latest_deployment(cluster->store, job->namespace, job->id);
    bool is_complete = true;

    FOR_EACH (nm_alloc, alloc, cluster->own) {
        const struct nm_task_group *group = job_find_group(job, alloc->task_group);

        if (alloc_is_live(alloc) &&
            (APPLIES(STOP_JOB, job->stop) || APPLIES(STOP_GROUP, !group)))
            decision_stop(cluster, decision, alloc);
    }
    FOR_EACH (nm_task_group, group, job->task_groups)
        if (!job->stop)
            is_complete &= group_reconcile(cluster, group, deployment, decision);
    if (APPLIES(DEPLOYMENT_SUCCESSFUL,
                deployment && deployment_is_active(deployment) && is_complete))
        decision->deployment_status = "successful";
    /* The replacement of a canary is an ordinary allocation if no deployment was active.
     */
    if (!decision->creates_deployment && !(latest && deployment_is_active(latest)))
        for (uint32_t i = 0; i < decision->n_placements; i++)
            decision->placements[i].is_canary = false;
}
