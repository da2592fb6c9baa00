/* SPDX-License-Identifier: Apache-2.0 */
/* Preemption: chooses the allocations of lower priority that are stopped to free capacity
 * for a new allocation (docs/internals/scheduling.md, "Preemption"; recorded cases in
 * tests/unit/sched/node/preemption.tsv).
 *
 * Victims are chosen from the lowest priority upwards, each time the one nearest to the
 * resources that are still missing (Euclidean distance of the normalized memory, cpu and
 * disk). If this plan preempts more allocations of a group than its migrate.max_parallel,
 * a penalty is added to their distance. Afterwards the victims that turn out not to be
 * needed are left out, beginning with the nearest. */
#include "sched/preempt.h"
#include "base/node_attributes.h"
#include "jobspec/admission/governance.h"
#include "jobspec/jobspec.h"

#include <math.h>

#define PARALLEL_PENALTY 50.0

struct preemption_victim {
    const struct store_alloc *alloc;
    struct resource_amounts res;
    int64_t priority, max_parallel;
    /* NULL if max_parallel is 0, because the group then has no penalty */
    struct victim_group *group;
    double distance; /* from the resources that are missing in the current step */
    bool chosen;
};

struct preemption {
    struct victim_search *search;
    struct preemption_victim *v;
    size_t n;
    /* free resources of the node, and the resources that are needed in total */
    struct resource_amounts free, need;
};

static double shortfall_ratio(int64_t ask, int64_t have)
{
    return ask > 0 ? ((double)ask - (double)have) / (double)ask : 0;
}

/* Returns how far the resources `amounts` are from those requested, in units of the
 * request. */
static double res_distance(const struct resource_amounts *ask,
                           const struct resource_amounts *amounts)
{
    double m = shortfall_ratio(ask->memory, amounts->memory),
           c = shortfall_ratio(ask->cpu, amounts->cpu);
    double d = shortfall_ratio(ask->disk, amounts->disk);

    return sqrt(m * m + c * c + d * d);
}

static double victim_penalty(const struct preemption_victim *victim)
{
    if (!victim->group || victim->group->preempted < victim->max_parallel)
        return 0;
    return (double)(victim->group->preempted + 1 - victim->max_parallel) *
           PARALLEL_PENALTY;
}

static bool res_covers(const struct resource_amounts *have,
                       const struct resource_amounts *need)
{
    return have->cpu >= need->cpu && have->memory >= need->memory &&
           have->disk >= need->disk;
}

static void res_add_victim(struct resource_amounts *to,
                           const struct resource_amounts *amounts)
{
    to->cpu += amounts->cpu;
    to->memory += amounts->memory;
    to->disk += amounts->disk;
}

static void res_subtract_victim(struct resource_amounts *from,
                                const struct resource_amounts *amounts)
{
    from->cpu -= amounts->cpu;
    from->memory -= amounts->memory;
    from->disk -= amounts->disk;
}

struct victim_group *victim_group_get(struct sched_context *context,
                                      const char *namespace, const char *job_id,
                                      const char *name)
{
    struct victim_group *first, *group;

    if (!context->victim_groups)
        context->victim_groups = nm_map_new();
    first = nm_map_get(context->victim_groups, job_id);
    for (group = first; group; group = group->next) {
        if (nm_streq(group->name, name) && nm_streq(group->namespace, namespace))
            return group;
        ctx_count_work(context, WORK_VISIT);
    }
    group = NM_GET(context->scratch, struct victim_group);
    group->namespace = nm_arena_str(context->scratch, namespace);
    group->name = nm_arena_str(context->scratch, name);
    group->next = first;
    nm_map_put(context->victim_groups, job_id, group);
    return group;
}

static bool alloc_belongs_to_job(const struct store_alloc *row, const struct nm_job *job)
{
    return nm_streq(row->job_id, job->id) && nm_streq(row->namespace, job->namespace);
}

bool preempt_is_allowed(const struct nm_job *job, const struct view_node *node,
                        const struct store_alloc *victim)
{
    const char *namespaces = NULL;

    if (!victim->job || victim->is_planned)
        return false;
    if (!nm_streq(victim->namespace, job->namespace))
        namespaces = nm_map_value(&node->node->attributes, NM_PREEMPTION_NAMESPACES);
    return jobspec_job_can_preempt(job, victim->job, namespaces);
}

bool preempt_may_find_victims(const struct view_node *node, const struct nm_job *job)
{
    return node->priority_floor <= job->priority - NM_PREEMPT_PRIORITY_GAP;
}

static void victims_add(struct preemption *preemption, const struct store_alloc *al,
                        const struct resource_amounts *has)
{
    const struct nm_task_group *tg = sched_group(al->job, al->task_group);
    struct preemption_victim *victim = &preemption->v[preemption->n++];

    *victim = (struct preemption_victim){ .alloc = al,
                                          .res = *has,
                                          .priority = al->job->priority };
    victim->max_parallel = tg && tg->migrate ? tg->migrate->max_parallel : 0;
    if (victim->max_parallel > 0)
        victim->group = victim_group_get(preemption->search->context, al->namespace,
                                         al->job_id, al->task_group);
}

static void victims_find(struct preemption *preemption)
{
    const struct victim_search *search = preemption->search;
    const struct view_node *node = &search->context->v->node[search->slot];

    assert(!preemption->n);
    preemption->v = NM_GET_N(search->arena, node->n + 1, struct preemption_victim);
    for (uint32_t i = 0; i < node->n; i++) {
        const struct store_alloc *al = node->allocs[i];
        struct resource_amounts has = { .cpu = al->cpu,
                                        .memory = al->memory,
                                        .disk = al->disk };

        /* The job's own allocations are never victims, but their resources count as free
         * here: the caller checks again whether everything fits when the victims are
         * removed. */
        if (alloc_belongs_to_job(al, search->job))
            res_add_victim(&preemption->free, &has);
        else if (preempt_is_allowed(search->job, node, al))
            victims_add(preemption, al, &has);
    }
}

/* Returns the next priority above `last` that has victims, or INT64_MAX. */
static int64_t victims_next_priority(const struct preemption *preemption, int64_t last)
{
    int64_t best = INT64_MAX;

    for (size_t i = 0; i < preemption->n; i++) {
        if (preemption->v[i].priority > last && preemption->v[i].priority < best)
            best = preemption->v[i].priority;
    }
    return best;
}

static bool victim_is_nearer(const struct preemption_victim *left,
                             const struct preemption_victim *right)
{
    double x = left->distance + victim_penalty(left),
           y = right->distance + victim_penalty(right);

    if (x != y)
        return x < y;
    /* Rounding of the sum must not change the order of victims with the same penalty. */
    if (left->distance != right->distance)
        return left->distance < right->distance;
    return strcmp(left->alloc->id, right->alloc->id) < 0; /* [P1] */
}

static struct preemption_victim *victims_nearest(struct preemption *preemption,
                                                 int64_t priority,
                                                 const struct resource_amounts *missing)
{
    struct preemption_victim *best = NULL;

    for (struct preemption_victim *victim = preemption->v;
         victim < preemption->v + preemption->n; victim++) {
        if (victim->chosen || victim->priority != priority)
            continue;
        victim->distance = res_distance(missing, &victim->res);
        if (!best || victim_is_nearer(victim, best))
            best = victim;
    }
    return best;
}

/* Marks victims as chosen until they free enough resources. Returns the victim that was
 * chosen last, or NULL if all victims together do not free enough. */
static const struct preemption_victim *victims_choose(struct preemption *preemption)
{
    struct resource_amounts missing = preemption->need, avail = preemption->free;
    int64_t p = INT64_MIN;

    while ((p = victims_next_priority(preemption, p)) != INT64_MAX) {
        struct preemption_victim *victim;

        while ((victim = victims_nearest(preemption, p, &missing)) != NULL) {
            victim->chosen = true;
            res_add_victim(&avail, &victim->res);
            if (res_covers(&avail, &preemption->need))
                return victim;
            res_subtract_victim(&missing, &victim->res);
        }
    }
    return NULL;
}

static bool victims_have_same_amounts(const struct preemption_victim *left,
                                      const struct preemption_victim *right)
{
    return res_covers(&left->res, &right->res) && res_covers(&right->res, &left->res) &&
           left->alloc->devices == right->alloc->devices;
}

/* Adds to q->depends_on the groups whose number of preempted allocations can change the
 * choice. All allocations below the priority of the last victim are chosen anyway. A
 * penalty only grows, so it cannot bring an allocation into the choice, but only push a
 * chosen one out of it. */
static void victims_list_dependencies(struct preemption *preemption,
                                      const struct preemption_victim *last)
{
    bool same_amounts = preemption->search->by_amounts, same_penalty = true;

    for (const struct preemption_victim *victim = preemption->v;
         victim < preemption->v + preemption->n; victim++) {
        if (victim->priority != last->priority)
            continue;
        same_amounts = same_amounts && victims_have_same_amounts(victim, last);
        same_penalty = same_penalty && victim->group == last->group &&
                       victim->max_parallel == last->max_parallel;
    }
    if (same_amounts || same_penalty)
        return;
    for (const struct preemption_victim *victim = preemption->v;
         victim < preemption->v + preemption->n; victim++)
        if (victim->priority == last->priority && victim->chosen && victim->group)
            nm_list_push(preemption->search->arena, &preemption->search->depends_on,
                         victim->group);
}

static int victim_compare_by_distance(const void *left, const void *right, void *arg)
{
    const struct preemption_victim *x = *(struct preemption_victim *const *)left,
                                   *y = *(struct preemption_victim *const *)right;
    double dx = res_distance(arg, &x->res), dy = res_distance(arg, &y->res);

    if (dx != dy)
        return dx < dy ? 1 : -1;
    if (x->priority != y->priority)
        return x->priority > y->priority ? 1 : -1;
    return strcmp(x->alloc->id, y->alloc->id);
}

/* Returns the victims that are really needed: they are added from the farthest to the
 * nearest until enough is free. */
static nm_list victims_reduce(struct preemption *preemption)
{
    struct preemption_victim **best =
        nm_arena_get_n(preemption->search->arena, preemption->n + 1, sizeof *best);
    struct resource_amounts avail = preemption->free;
    size_t n = 0;
    nm_list out = { 0 };

    for (size_t i = 0; i < preemption->n; i++) {
        if (preemption->v[i].chosen)
            best[n++] = &preemption->v[i];
    }
    qsort_r(best, n, sizeof *best, victim_compare_by_distance, &preemption->need);
    for (size_t i = 0; i < n; i++) {
        nm_list_push(preemption->search->arena, &out, (void *)(uintptr_t)best[i]->alloc);
        res_add_victim(&avail, &best[i]->res);
        if (res_covers(&avail, &preemption->need))
            break;
    }
    assert(res_covers(&avail,
                      &preemption->need)); /* all chosen victims together free enough */
    return out;
}

nm_list preempt_find_victims(struct victim_search *search,
                             const struct resource_amounts *need)
{
    struct preemption preemption = { .search = search, .need = *need };
    const struct cluster_view *view = search->context->v;
    const struct preemption_victim *last;

    preemption.free = (struct resource_amounts){
        .cpu = view->cpu[search->slot] - view->used_cpu[search->slot],
        .memory = view->memory[search->slot] - view->used_memory[search->slot],
        .disk = view->disk[search->slot] - view->used_disk[search->slot]
    };
    victims_find(&preemption);
    last = victims_choose(&preemption);
    if (!last)
        return (nm_list){ 0 };
    victims_list_dependencies(&preemption, last);
    return victims_reduce(&preemption);
}

double preempt_score(const nm_list *victims)
{
    int64_t most = 0, sum = 0;
    double p;

    for (uint32_t i = 0; i < victims->n; i++) {
        const struct store_alloc *row = victims->v[i];

        most = NM_MAX(most, row->job->priority);
        sum += row->job->priority;
    }
    p = most ? (double)most + (double)sum / (double)most : 0;
    return 1 / (1 + exp(0.0048 * (p - 2048)));
}
