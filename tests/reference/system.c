/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which allocations of a system or sysbatch job stop, change and start. */
#include "reference.h"

static void system_reconcile_alloc(const struct cluster *cluster,
                                   struct decision *decision,
                                   const struct nm_alloc *alloc, struct allocs *outdated)
{
    const struct nm_task_group *group = job_find_group(cluster->job, alloc->task_group);
    const struct nm_node *node = store_node(cluster->store, alloc->node_id);
    enum update kind;

    if (APPLIES(SYSTEM_STOP, cluster->job->stop || !group)) {
        decision_stop(cluster, decision, alloc);
        return;
    }
    if (APPLIES(SYSTEM_MIGRATE, alloc_must_migrate(alloc)) ||
        APPLIES(SYSTEM_LOST, alloc_node_is_down(cluster, alloc))) {
        decision_stop(cluster, decision, alloc);
        return;
    }
    if (!node_is_ready(node))
        return;
    if (APPLIES(SYSTEM_STOP, !node_is_in_scope(node, cluster->job))) {
        decision_stop(cluster, decision, alloc);
        return;
    }
    kind = alloc_update_kind(cluster, alloc);
    if (APPLIES(SYSTEM_IN_PLACE, kind == UPDATE_IN_PLACE))
        allocs_add(&decision->in_place, alloc);
    if (kind == UPDATE_DESTRUCTIVE)
        allocs_add(outdated, alloc);
}

/* Returns the newest allocation of the group on the node, or NULL. */
static const struct nm_alloc *node_newest_alloc(const struct cluster *cluster,
                                                const struct nm_node *node,
                                                const struct nm_task_group *group)
{
    const struct nm_alloc *newest = NULL;

    FOR_EACH (nm_alloc, alloc, cluster->own)
        if (nm_streq(alloc->node_id, node->id) &&
            nm_streq(alloc->task_group, group->name) &&
            (!newest || alloc->create_index > newest->create_index))
            newest = alloc;
    return newest;
}

/* Returns the newest version that needs no further approval, or NULL. */
static const struct nm_job *group_released_job(const struct cluster *cluster,
                                               const char *name)
{
    const struct nm_job *released = NULL;

    for (uint64_t version = 0; version <= cluster->job->version; version++) {
        const struct nm_job *job = store_job_version(
            cluster->store, cluster->job->namespace, cluster->job->id, version);
        const struct nm_task_group *group = job ? job_find_group(job, name) : NULL;

        if (job && (job->stop || !group))
            released = NULL;
        else if (job && (job->stable || !group->update))
            released = job;
    }
    return released;
}

static bool alloc_was_stopped_by_update(const struct nm_alloc *alloc)
{
    return nm_streq(alloc->desired_description,
                    "alloc is being updated due to job update");
}

/* Returns true if the deployment (NULL: a new one) has stopped the allocation, or an
 * earlier update that has not succeeded. */
static bool deployment_has_stopped(const struct cluster *cluster,
                                   const struct nm_deployment *deployment,
                                   const struct nm_alloc *alloc)
{
    if (!alloc || !alloc_was_stopped_by_update(alloc))
        return false;
    if (deployment && alloc->modify_index >= deployment->create_index)
        return true;
    for (uint64_t version = cluster->job->version; version > alloc->job->version;
         version--) {
        const struct nm_job *job =
            store_job_version(cluster->store, alloc->namespace, alloc->job_id, version);

        if (job && (job->stable || job->stop))
            return false;
    }
    return true;
}

/* Counts the nodes that the deployment has reached, and on which the group is down. */
static int64_t group_count_vacant_nodes(const struct cluster *cluster,
                                        const struct nm_task_group *group,
                                        const struct nm_deployment *deployment)
{
    struct placement placement = { .job = cluster->job, .group = group };
    int64_t count = 0;

    FOR_EACH (nm_node, node, cluster->nodes) {
        const struct nm_alloc *last = node_newest_alloc(cluster, node, group);

        if (last && !alloc_is_live(last) && node_is_ready(node) &&
            node_is_in_scope(node, cluster->job) && node_is_suitable(node, &placement))
            count += deployment_has_stopped(cluster, deployment, last) ||
                     (deployment && nm_streq(last->deployment_id, deployment->id) &&
                      !nm_streq(last->desired_status, "evict"));
    }
    return count;
}

/* Returns the version for a node without a live allocation during a halted update. */
static const struct nm_job *placement_halted_job(const struct cluster *cluster,
                                                 const struct placement *placement,
                                                 const struct nm_deployment *deployment)
{
    const struct nm_job *released = group_released_job(cluster, placement->group->name);
    const struct nm_alloc *last = placement->previous;
    const struct nm_job *own = NULL, *oldest = NULL;
    bool has_crashed = false;

    if (last && !alloc_precedes_job_stop(cluster, last)) {
        if (alloc_was_interrupted(last) || nm_streq(last->client_status, "lost"))
            own = last->job;
        else
            has_crashed = nm_streq(last->desired_status, "run");
    }
    if (has_crashed || deployment_has_stopped(cluster, deployment, last))
        own = last->job;
    FOR_EACH (nm_alloc, alloc, cluster->own)
        if (alloc_is_live(alloc) && nm_streq(alloc->task_group, placement->group->name) &&
            (!oldest || alloc->job->version < oldest->version))
            oldest = alloc->job;
    /* A version that is not stable does not return after it was replaced. */
    if (released && !released->stable &&
        ((own && own->version > released->version) ||
         (oldest && oldest->version > released->version)))
        released = NULL;
    if (has_crashed && (!released || released->version < own->version))
        return own;
    if (released)
        return released;
    if (own && (!oldest || own->version < oldest->version))
        return own;
    return oldest ? oldest : cluster->job;
}

/* Returns true if the update is meant for a node that runs the group, but no node can run
 * it. */
static bool group_update_is_impossible(const struct cluster *cluster,
                                       const struct nm_task_group *group,
                                       const struct allocs *outdated)
{
    struct placement placement = { .job = cluster->job, .group = group };

    FOR_EACH (nm_node, node, cluster->nodes)
        if (node_is_ready(node) && node_is_in_scope(node, cluster->job) &&
            node_is_suitable(node, &placement))
            return false;
    FOR_EACH (nm_alloc, alloc, *outdated)
        if (nm_streq(alloc->task_group, group->name) &&
            node_is_selected(store_node(cluster->store, alloc->node_id), &placement))
            return true;
    return false;
}

static void system_reconcile_node(const struct cluster *cluster,
                                  struct decision *decision, const struct nm_node *node,
                                  const struct nm_task_group *group,
                                  const struct nm_deployment *deployment)
{
    const struct nm_alloc *newest = node_newest_alloc(cluster, node, group);
    struct placement placement = {
        .job = cluster->job, .group = group, .previous = newest, .node = node
    };

    if (newest && alloc_is_live(newest))
        return;
    if (newest && nm_streq(cluster->job->type, "sysbatch") &&
        !alloc_was_interrupted(newest) &&
        !nm_streq(newest->desired_description, "alloc not needed due to job update") &&
        !alloc_was_stopped_by_update(newest) &&
        !nm_streq(newest->client_status, "lost")) {
        if (APPLIES(SYSBATCH_COMPLETE, alloc_update_kind(cluster, newest) == UPDATE_NONE))
            return;
        decision_stop(cluster, decision, newest);
    }
    EXERCISE(SYSTEM_PLACE);
    if (deployment_is_halted(deployment)) {
        placement.job = placement_halted_job(cluster, &placement, deployment);
        placement.group = job_find_group(placement.job, group->name);
    }
    decision_place(decision, placement);
}

static bool group_needs_deployment(const struct cluster *cluster,
                                   const struct decision *decision,
                                   const struct nm_task_group *group,
                                   const struct allocs *outdated)
{
    const struct nm_deployment *latest = store_latest_deployment(
        cluster->store, cluster->job->namespace, cluster->job->id);
    bool has_node = false, is_updated = false;
    bool version_has_run = latest && latest->job_version == cluster->job->version;

    FOR_EACH (nm_node, node, cluster->nodes)
        has_node |= node_is_ready(node) && node_is_in_scope(node, cluster->job);
    FOR_EACH (nm_alloc, alloc, cluster->own)
        if (nm_streq(alloc->task_group, group->name)) {
            is_updated |=
                allocs_has(outdated, alloc) || allocs_has(&decision->in_place, alloc);
            version_has_run |= alloc->job->version == cluster->job->version;
        }
    return group->update && has_node && (is_updated || !version_has_run);
}

/* Replaces as many outdated allocations of the group as the deployment allows. An
 * allocation whose node cannot run the new version stops at once, unless it is halted. */
static void group_replace_outdated(const struct cluster *cluster,
                                   struct decision *decision,
                                   const struct nm_task_group *group,
                                   const struct allocs *outdated, const int64_t limits[2],
                                   bool is_halted)
{
    int64_t used = 0;

    /* The broken ones go first. Among equals, those of the scheduler go first. */
    for (int turn = 0; turn < 4; turn++)
        FOR_EACH (nm_alloc, alloc, *outdated) {
            struct placement placement = { .job = cluster->job,
                                           .group = group,
                                           .previous = alloc,
                                           .node = store_node(cluster->store,
                                                              alloc->node_id) };

            if (!nm_streq(alloc->task_group, group->name) ||
                turn != 2 * !alloc_is_broken(cluster, alloc) +
                            !plan_find_stop(cluster->plan, alloc))
                continue;
            if (is_halted || node_is_suitable(placement.node, &placement)) {
                if (APPLIES(SYSTEM_MAX_PARALLEL,
                            used >= limits[alloc_is_broken(cluster, alloc)])) {
                    decision->may_succeed = false;
                    continue;
                }
                used++;
            }
            EXERCISE(SYSTEM_DESTRUCTIVE);
            decision_stop(cluster, decision, alloc);
            decision_place(decision, placement);
        }
}

static void system_reconcile_group(const struct cluster *cluster,
                                   struct decision *decision,
                                   const struct nm_deployment *deployment,
                                   const struct nm_task_group *group,
                                   const struct allocs *outdated)
{
    bool is_deployed = deployment
                           ? nm_dict_get(&deployment->task_groups, group->name) != NULL
                           : group_needs_deployment(cluster, decision, group, outdated);
    struct update_state state = { .cluster = cluster,
                                  .group = group,
                                  .deployment = deployment,
                                  .outdated = outdated,
                                  .in_place = &decision->in_place };
    int64_t limits[2] = { INT32_MAX, INT32_MAX }; /* the second: for broken allocations */

    FOR_EACH (nm_alloc, alloc, cluster->own)
        if (alloc_is_live(alloc) && nm_streq(alloc->task_group, group->name))
            allocs_add(&state.instances, alloc);
    for (int i = 0; is_deployed && i < 2; i++)
        limits[i] = group_update_limit(&state, i) -
                    group_count_vacant_nodes(cluster, group, deployment);
    decision->creates_deployment |= is_deployed && !deployment;
    if (is_deployed && group_update_is_impossible(cluster, group, outdated))
        decision->may_succeed = false;
    else
        group_replace_outdated(cluster, decision, group, outdated, limits,
                               is_deployed && deployment_is_halted(deployment));
    FOR_EACH (nm_node, node, cluster->nodes)
        if (node_is_ready(node) && node_is_in_scope(node, cluster->job))
            system_reconcile_node(cluster, decision, node, group, deployment);
}

void system_job_decide(const struct cluster *cluster, struct decision *decision)
{
    const struct nm_deployment *deployment = job_choose_deployment(cluster, decision);
    struct allocs outdated;

    outdated.n = 0;
    decision->may_succeed = !cluster->job->stop;
    FOR_EACH (nm_alloc, alloc, cluster->own)
        if (alloc_is_live(alloc))
            system_reconcile_alloc(cluster, decision, alloc, &outdated);
    FOR_EACH (nm_task_group, group, cluster->job->task_groups)
        if (!cluster->job->stop)
            system_reconcile_group(cluster, decision, deployment, group, &outdated);
}
