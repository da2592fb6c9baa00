/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the decision of the reference with the plan of the scheduler.
 *
 * A plan does not say in which order its allocations were placed, and the rules only
 * demand that destructive updates are first, or last if they have no slot. So this file
 * searches for an order in which each allocation gets a node with the best score, and
 * each missing one finds no node. */
#include "reference.h"

#include <math.h>
#include <stdarg.h>

#define SCORE_TOLERANCE 1e-9
#define STEPS_MAX 32

static char difference[512];

__attribute__((format(printf, 1, 2))) static const char *
difference_format(const char *format, ...)
{
    va_list arguments;

    va_start(arguments, format);
    vsnprintf(difference, sizeof difference, format, arguments);
    va_end(arguments);
    return difference;
}

/* ---- reading the plan -------------------------------------------------------------- */

static void allocs_from_plan(const nm_dict_list *by_node, struct allocs *ret)
{
    for (uint32_t i = 0; i < by_node->n; i++)
        FOR_EACH (nm_alloc, alloc, by_node->v[i])
            allocs_add(ret, alloc);
}

static const struct nm_alloc *plan_find(const nm_dict_list *by_node, const char *id)
{
    for (uint32_t i = 0; i < by_node->n; i++)
        FOR_EACH (nm_alloc, alloc, by_node->v[i])
            if (nm_streq(alloc->id, id))
                return alloc;
    return NULL;
}

const struct nm_alloc *plan_find_stop(const struct nm_plan *plan,
                                      const struct nm_alloc *alloc)
{
    return plan ? plan_find(&plan->node_update, alloc->id) : NULL;
}

bool plan_replaces(const struct nm_plan *plan, const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; plan && i < plan->node_allocation.n; i++)
        FOR_EACH (nm_alloc, placed, plan->node_allocation.v[i])
            if (nm_streq(placed->previous_allocation, alloc->id))
                return true;
    return false;
}

static uint64_t plan_alloc_version(const struct nm_plan *plan,
                                   const struct nm_alloc *alloc)
{
    return (alloc->job ? alloc->job : plan->job)->version;
}

/* ---- the order of placements ------------------------------------------------------- */

/* A placement, and the allocation that the scheduler has created for it, or NULL. */
struct step {
    struct placement p;
    const struct nm_alloc *alloc;
};

struct search {
    const struct cluster *cluster;
    const struct allocs *base; /* users of resources before the first step */
    struct step steps[STEPS_MAX];
    uint32_t n;
    struct nm_map *dead_ends; /* sets of steps after which no order is left */
    int depth;                /* of the step that `difference` describes */
};

static bool search_is_done(uint32_t done, uint32_t step)
{
    return done & (UINT32_C(1) << step);
}

/* Lists the users of resources when `next` is placed after the steps in `done`. */
static void search_list_users(const struct search *search, uint32_t done,
                              const struct step *next, struct allocs *ret)
{
    allocs_copy(ret, search->base);
    for (uint32_t i = 0; i < search->n; i++) {
        const struct step *step = &search->steps[i];

        if (!search_is_done(done, i) || !step->alloc)
            continue;
        allocs_add(ret, step->alloc);
        for (uint32_t k = 0; k < step->alloc->preempted_allocations.n; k++)
            allocs_remove(ret, store_alloc(search->cluster->store,
                                           step->alloc->preempted_allocations.v[k]));
        if (step->p.is_update)
            allocs_remove(ret, step->p.previous);
    }
    if (next->p.is_update)
        allocs_remove(ret, next->p.previous);
}

/* The search for a node counts a device twice while a stopping allocation and another
 * one than its successor both have it, as it does with their memory. */
static bool node_has_device_count(const struct allocs *users, const struct nm_node *node,
                                  const struct nm_task_group *group)
{
    int64_t wanted = 0, left = node_handed_over(node, users).devices;

    FOR_EACH (nm_task, task, group->tasks)
        FOR_EACH (nm_requested_device, request, task->resources->devices)
            wanted += (int64_t)request->count;
    FOR_EACH (nm_node_device_resource, device, node->node_resources->devices)
        FOR_EACH (nm_node_device, instance, device->instances) {
            left++;
            FOR_EACH (nm_alloc, alloc, *users)
                left -= alloc_uses_instance(alloc, instance->id);
        }
    return !wanted || wanted <= left;
}

static bool node_is_candidate(const struct cluster *cluster, const struct allocs *users,
                              const struct nm_node *node,
                              const struct placement *placement)
{
    return node_is_ready(node) && node_is_in_scope(node, placement->job) &&
           node_can_run(cluster, users, node, placement) &&
           (placement->node || node_has_device_count(users, node, placement->group));
}

/* Returns the node that the placement must get regardless of scores, or NULL. */
static const struct nm_node *placement_fixed_node(const struct cluster *cluster,
                                                  const struct allocs *users,
                                                  const struct placement *placement)
{
    const struct nm_node *node = placement->node;
    struct allocs staying;

    if (!node && placement->previous && placement->group->ephemeral_disk->sticky)
        node = store_node(cluster->store, placement->previous->node_id);
    allocs_copy_staying(&staying, users, placement->previous ? node : NULL);
    if (!node || !node_is_candidate(cluster, &staying, node, placement))
        return NULL;
    APPLIES(STICKY, !placement->node);
    return node;
}

/* Returns a node that the placement can get, or NULL. Among nodes with the best score, it
 * prefers `chosen`. */
static const struct nm_node *placement_best_node(const struct cluster *cluster,
                                                 const struct allocs *users,
                                                 const struct placement *placement,
                                                 const struct nm_node *chosen)
{
    const struct nm_node *best = placement_fixed_node(cluster, users, placement);
    double best_score = -INFINITY;

    if (best || placement->node)
        return best;
    FOR_EACH (nm_node, node, cluster->nodes) {
        double score;

        if (!node_is_candidate(cluster, users, node, placement))
            continue;
        score = node_score(cluster, users, NULL, node, placement) +
                (node == chosen ? SCORE_TOLERANCE : 0);
        if (score > best_score) {
            best = node;
            best_score = score;
        }
    }
    return best;
}

/* Does the same for a placement that needs a preemption. */
static const struct nm_node *placement_best_preemption(const struct cluster *cluster,
                                                       const struct allocs *users,
                                                       const struct placement *placement,
                                                       const struct nm_node *chosen)
{
    const struct nm_node *best = NULL;
    double best_score = -INFINITY;
    struct allocs victims, left;

    FOR_EACH (nm_node, node, cluster->nodes) {
        double score;

        if ((placement->node && node != placement->node) || !node_is_ready(node) ||
            !node_is_in_scope(node, placement->job) ||
            !node_find_victims(cluster, users, node, placement, &victims, &left))
            continue;
        score = node_score(cluster, &left, &victims, node, placement) +
                (node == chosen ? SCORE_TOLERANCE : 0);
        if (score > best_score) {
            best = node;
            best_score = score;
        }
    }
    return best;
}

/* Returns true if the allocation names exactly these victims, and the plan evicts them.
 */
static bool alloc_has_victims(const struct cluster *cluster, const struct nm_alloc *alloc,
                              const struct allocs *victims)
{
    FOR_EACH (nm_alloc, victim, *victims) {
        const struct nm_alloc *evicted =
            plan_find(&cluster->plan->node_preemptions, victim->id);

        if (!evicted || !nm_streq(evicted->preempted_by_allocation, alloc->id))
            return false;
    }
    return alloc->preempted_allocations.n == victims->n;
}

static double alloc_reported_score(const struct nm_alloc *alloc)
{
    FOR_EACH (nm_node_score_meta, meta, alloc->metrics->score_meta_data)
        if (nm_streq(meta->node_id, alloc->node_id))
            return meta->norm_score;
    return NAN;
}

/* Returns false, and writes the reason to `why`, if the step cannot be the next one. */
static bool step_check(const struct cluster *cluster, const struct allocs *users,
                       const struct step *step, char *why, size_t size)
{
    const struct nm_alloc *alloc = step->alloc;
    const struct nm_node *chosen =
        alloc ? store_node(cluster->store, alloc->node_id) : NULL;
    const struct nm_node *best = placement_best_node(cluster, users, &step->p, chosen);
    bool preempts = !best && cluster->may_preempt;
    struct allocs victims, left;
    const char *fault;
    double score;

    if (preempts)
        best = placement_best_preemption(cluster, users, &step->p, chosen);
    if (best != chosen) {
        snprintf(why, size, "expected node %s, got %s", best ? best->id : "none",
                 chosen ? chosen->id : "none");
        return false;
    }
    if (APPLIES(NO_NODE, !alloc))
        return true;
    assert(chosen); /* the plan contains only nodes of the store */
    victims.n = 0;
    if (rule_applies(step->p.node ? RULE_SYSTEM_PREEMPT : RULE_PREEMPT, preempts) &&
        node_find_victims(cluster, users, chosen, &step->p, &victims, &left))
        users = &left;
    else if (step->p.previous && placement_fixed_node(cluster, users, &step->p)) {
        allocs_copy_staying(&left, users, chosen);
        users = &left;
    }
    fault = alloc_has_victims(cluster, alloc, &victims)
                ? alloc_check_resources(alloc, users, chosen, &step->p)
                : "the preempted allocations are wrong";
    if (fault) {
        snprintf(why, size, "%s", fault);
        return false;
    }
    if (step->p.node)
        return true;
    score = node_score(cluster, users, preempts ? &victims : NULL, chosen, &step->p);
    snprintf(why, size, "expected score %.6f on %s, got %.6f", score, chosen->id,
             alloc_reported_score(alloc));
    return fabs(score - alloc_reported_score(alloc)) < SCORE_TOLERANCE;
}

static bool group_has_volume_per_alloc(const struct nm_task_group *group)
{
    for (uint32_t i = 0; i < group->volumes.n; i++)
        if (((const struct nm_volume_request *)group->volumes.v[i])->per_alloc)
            return true;
    return false;
}

static int step_get_phase(const struct step *step)
{
    if (step->p.needs_unplaced)
        return 2;
    return step->p.is_update ? 0 : 1;
}

/* Returns the steps that are done after step `next`, or 0 if it cannot follow `done`.
 * After a placement without a node, the scheduler tries no other one of its group and
 * version, unless each has its own volume. */
static uint32_t search_advance(const struct search *search, uint32_t done, uint32_t next)
{
    const struct step *step = &search->steps[next];
    uint32_t after = done | UINT32_C(1) << next;

    for (uint32_t i = 0; i < search->n; i++) {
        const struct step *other = &search->steps[i];

        if (search_is_done(after, i))
            continue;
        if (step_get_phase(other) < step_get_phase(step))
            return 0;
        if (other->p.needs_unplaced && !step->p.needs_unplaced)
            continue;
        if (step->alloc || group_has_volume_per_alloc(step->p.group) ||
            other->p.job->version != step->p.job->version ||
            !nm_streq(other->p.group->name, step->p.group->name))
            continue;
        if (other->alloc)
            return 0;
        after |= UINT32_C(1) << i;
    }
    return after;
}

static bool search_step_is_valid(struct search *search, uint32_t done,
                                 const struct step *step)
{
    struct allocs users;
    char why[128];

    search_list_users(search, done, step, &users);
    if (step_check(search->cluster, &users, step, why, sizeof why))
        return true;
    if (__builtin_popcount(done) > search->depth) {
        search->depth = __builtin_popcount(done);
        difference_format("%s[%d], after %d other placements: %s", step->p.group->name,
                          step->p.index, search->depth, why);
    }
    return false;
}

/* Returns true if the steps that are not in `done` can follow in some order. */
static bool search_order(struct search *search, uint32_t done)
{
    char key[16];

    if ((uint32_t)__builtin_popcount(done) == search->n)
        return true;
    snprintf(key, sizeof key, "%x", done);
    if (nm_map_get(search->dead_ends, key))
        return false;
    for (uint32_t i = 0; i < search->n; i++) {
        uint32_t after = search_is_done(done, i) ? 0 : search_advance(search, done, i);

        if (after && search_step_is_valid(search, done, &search->steps[i]) &&
            search_order(search, after))
            return true;
    }
    nm_map_put(search->dead_ends, key, search);
    return false;
}

/* Checks the steps for one node of a system job, or all steps if `node` is NULL. */
static const char *steps_check(const struct cluster *cluster, const struct allocs *base,
                               const struct step *steps, uint32_t n,
                               const struct nm_node *node)
{
    struct search search = {
        .cluster = cluster, .base = base, .dead_ends = nm_map_new(), .depth = -1
    };
    bool found;

    for (uint32_t i = 0; i < n; i++)
        if (steps[i].p.node == node) {
            assert(search.n < STEPS_MAX);
            search.steps[search.n++] = steps[i];
        }
    difference_format("a placement is missing, and a later one of its group exists");
    found = search_order(&search, 0);
    nm_map_free(search.dead_ends);
    return found ? NULL : difference;
}

/* ---- new allocations --------------------------------------------------------------- */

static bool placement_matches(const struct cluster *cluster,
                              const struct placement *placement,
                              const struct nm_alloc *alloc)
{
    char name[64];

    snprintf(name, sizeof name, "%s.%s[%d]", cluster->job->id, placement->group->name,
             placement->index);
    if (!nm_streq(alloc->name, name) ||
        !nm_streq(alloc->task_group, placement->group->name) ||
        alloc_is_canary(alloc) != placement->is_canary ||
        plan_alloc_version(cluster->plan, alloc) != placement->job->version)
        return false;
    if (placement->node)
        return nm_streq(alloc->node_id, placement->node->id);
    return nm_streq(alloc->previous_allocation,
                    placement->previous ? placement->previous->id : "");
}

static const char *step_check_attempt(const struct cluster *cluster,
                                      const struct step *step)
{
    const struct nm_reschedule_tracker *tracker = step->alloc->reschedule_tracker;
    const struct nm_alloc *failed = step->p.previous;
    const struct nm_reschedule_event *event =
        tracker && tracker->events.n ? tracker->events.v[tracker->events.n - 1] : NULL;

    if (!event || !nm_streq(event->prev_alloc_id, failed->id) ||
        !nm_streq(event->prev_node_id, failed->node_id) ||
        event->reschedule_time != cluster->now_ns ||
        event->delay.ns != alloc_next_delay_ns(failed))
        return difference_format("%s does not record its attempt", step->alloc->name);
    return NULL;
}

/* Finds the new allocation of each placement. */
static const char *steps_match(const struct cluster *cluster,
                               const struct decision *decision, struct step *ret)
{
    struct allocs left;

    left.n = 0;
    if (cluster->plan)
        allocs_from_plan(&cluster->plan->node_allocation, &left);
    for (uint32_t i = 0; i < decision->n_placements; i++) {
        struct step *step = &ret[i];

        *step = (struct step){ decision->placements[i], NULL };
        FOR_EACH (nm_alloc, alloc, left)
            if (!step->alloc && !store_alloc(cluster->store, alloc->id) &&
                placement_matches(cluster, &step->p, alloc))
                step->alloc = alloc;
        if (!step->alloc)
            continue;
        allocs_remove(&left, step->alloc);
        if (step->p.is_reschedule && step_check_attempt(cluster, step))
            return difference;
    }
    FOR_EACH (nm_alloc, alloc, left)
        if (!store_alloc(cluster->store, alloc->id))
            return difference_format("unexpected new allocation %s", alloc->name);
    return NULL;
}

/* Removes the updates that get no slot, unless the plan has them nevertheless. */
static const char *steps_remove_slotless(struct step *steps, uint32_t *count)
{
    for (uint32_t i = *count; i-- > 0;) {
        int64_t unplaced = 0;

        for (uint32_t k = 0; k < *count; k++)
            unplaced += steps[k].p.is_missing && !steps[k].alloc &&
                        nm_streq(steps[k].p.group->name, steps[i].p.group->name);
        if (!steps[i].p.needs_unplaced ||
            APPLIES(SLOT_LENT, unplaced >= steps[i].p.needs_unplaced))
            continue;
        if (steps[i].alloc)
            return difference_format("%s exceeds max_parallel", steps[i].alloc->name);
        steps[i] = steps[--*count];
    }
    return NULL;
}

/* ---- existing allocations ---------------------------------------------------------- */

static int64_t followup_time_ns(const struct nm_alloc *update, const nm_list *evals)
{
    FOR_EACH (nm_eval, eval, *evals)
        if (update && nm_streq(eval->id, update->followup_eval_id))
            return nm_time_to_ns(eval->wait_until);
    return 0;
}

static const char *alloc_compare(const struct cluster *cluster,
                                 const struct decision *decision,
                                 const struct nm_alloc *alloc, bool stops,
                                 const nm_list *evals)
{
    const struct nm_alloc *stop = plan_find_stop(cluster->plan, alloc);
    const struct nm_alloc *update =
        cluster->plan ? plan_find(&cluster->plan->node_allocation, alloc->id) : NULL;
    bool is_updated =
        update && plan_alloc_version(cluster->plan, update) != alloc->job->version;
    int64_t later_ns = 0;

    for (uint32_t i = 0; i < decision->later.n; i++)
        if (decision->later.v[i] == alloc)
            later_ns = decision->later_ns[i];
    if (stops != (stop != NULL))
        return stops ? "must stop" : "must not stop";
    if (stop && update && alloc_has_ended(alloc))
        return "has an update that undoes its stop";
    if (allocs_has(&decision->lost, alloc) !=
        (stop && nm_streq(stop->client_status, "lost")))
        return "has the wrong client status";
    if (alloc_is_live(alloc) && allocs_has(&decision->in_place, alloc) != is_updated)
        return is_updated ? "must not be updated in place" : "must be updated in place";
    if (is_updated &&
        (!nm_streq(update->node_id, alloc->node_id) ||
         !nm_equal(&nm_allocated_resources_schema, update->allocated_resources,
                   alloc->allocated_resources)))
        return "must keep its node and its resources";
    if (!stops && followup_time_ns(update, evals) != later_ns)
        return "has the wrong time for its next attempt";
    return NULL;
}

/* An allocation is lost if its node goes down before the client confirms the stop. */
static const char *stopped_alloc_compare(const struct cluster *cluster,
                                         const struct nm_alloc *alloc)
{
    const struct nm_alloc *stop = plan_find_stop(cluster->plan, alloc);
    bool is_lost = APPLIES(STOPPED_LOST,
                           !alloc_has_ended(alloc) && alloc_node_is_down(cluster, alloc));

    if (!alloc_has_ended(alloc) &&
        is_lost != (stop && nm_streq(stop->client_status, "lost")))
        return "is stopped, and has the wrong client status";
    return NULL;
}

static const char *deployment_compare(const struct cluster *cluster,
                                      const struct decision *decision)
{
    const char *status = "", *expected = nm_s(decision->deployment_status);
    bool is_new = cluster->plan && cluster->plan->deployment &&
                  !store_deployment(cluster->store, cluster->plan->deployment->id);

    if (cluster->plan)
        FOR_EACH (nm_deployment_status_update, update, cluster->plan->deployment_updates)
            status = update->status;
    if (is_new != decision->creates_deployment)
        return is_new ? "unexpected deployment" : "a deployment is missing";
    if (!nm_streq(status, expected) &&
        !(decision->may_succeed && nm_streq(status, "successful")))
        return difference_format("expected the deployment status \"%s\", got \"%s\"",
                                 expected, status);
    return NULL;
}

const char *decision_compare(const struct cluster *cluster,
                             const struct decision *decision,
                             const struct nm_eval *result, const nm_list *evals)
{
    struct step steps[PLACEMENTS_MAX];
    uint32_t n = decision->n_placements;
    const char *fault = steps_match(cluster, decision, steps);
    struct allocs base;

    if (!fault)
        fault = steps_remove_slotless(steps, &n);
    if (fault)
        return fault;
    FOR_EACH (nm_alloc, alloc, cluster->own) {
        bool stops = allocs_has(&decision->stop, alloc);

        for (uint32_t i = 0; i < n; i++)
            stops |= steps[i].alloc && steps[i].p.previous == alloc &&
                     (steps[i].p.is_update || steps[i].p.is_reschedule);
        fault = alloc_is_stopped(alloc)
                    ? stopped_alloc_compare(cluster, alloc)
                    : alloc_compare(cluster, decision, alloc, stops, evals);
        if (fault)
            return difference_format("%s (%.8s) %s", alloc->name, alloc->id, fault);
    }
    for (uint32_t i = 0; i < n; i++)
        if (!steps[i].alloc && !steps[i].p.node &&
            !nm_dict_get(&result->failed_tg_allocs, steps[i].p.group->name))
            return difference_format("%s[%d] is neither placed nor reported as failed",
                                     steps[i].p.group->name, steps[i].p.index);
    FOR_EACH (nm_alloc, alloc, cluster->users)
        APPLIES(STOPPING, n && alloc_is_stopped(alloc));
    allocs_copy(&base, &cluster->users);
    FOR_EACH (nm_alloc, alloc, decision->stop)
        if (alloc_is_live(alloc)) /* a repeated stop frees nothing */
            allocs_remove(&base, alloc);
    fault = steps_check(cluster, &base, steps, n, NULL);
    FOR_EACH (nm_node, node, cluster->nodes)
        if (!fault && n && steps[0].p.node)
            fault = steps_check(cluster, &base, steps, n, node);
    return fault ? fault : deployment_compare(cluster, decision);
}
