/* SPDX-License-Identifier: Apache-2.0 */
/* Adds up the score of a node (rank.h), and computes its parts for affinities, spreads,
 * anti-affinity and stranded devices. resources.c computes how full the node becomes,
 * devices.c the affinities for devices, and sched/preempt.c the score of a preemption. */
#include "sched/node/rank.h"

#include <math.h>

#include "sched/ctx.h"

#define SPREAD_REST "*" /* values without a target of their own share one count */

const char *const score_names[SCORE_KINDS] = {
    [SCORE_BINPACK] = "binpack",
    [SCORE_DEVICES] = "devices",
    [SCORE_ANTI_AFFINITY] = "job-anti-affinity",
    [SCORE_PENALTY] = "node-reschedule-penalty",
    [SCORE_AFFINITY] = "node-affinity",
    [SCORE_SPREAD] = "allocation-spread",
    [SCORE_PREEMPTION] = "preemption",
    [SCORE_STRANDED] = "stranded-devices",
};

void score_add(struct rank_score *score, enum score_kind kind, double value, bool counts)
{
    assert(!score->listed[kind]); /* each score is added once */
    score->v[kind] = value;
    score->listed[kind] = true;
    score->has[kind] = counts;
}

void score_finish(struct rank_score *score)
{
    double sum = 0;
    int n = 0;

    for (int i = 0; i < SCORE_KINDS; i++) {
        if (score->has[i]) {
            sum += score->v[i];
            n += i != SCORE_STRANDED;
        }
    }
    score->final = n ? sum / n : 0;
}

/* ---- uses of a value --------------------------------------------------------------- */

int64_t uses_get(const struct attribute_usage *usage, const char *value)
{
    intptr_t n = (intptr_t)nm_map_get(usage->count, value);

    return n ? n - 1 : 0;
}

static void uses_add(struct attribute_usage *usage, const char *value, int delta)
{
    int64_t n = uses_get(usage, value) + delta;

    nm_map_put(usage->count, value, (void *)(intptr_t)(NM_MAX(n, 0) + 1));
}

/* ---- spread ------------------------------------------------------------------------ */

static const struct nm_spread_target *spread_find_target(const struct rank_spread *spread,
                                                         const char *value)
{
    uint32_t at = (uint32_t)(intptr_t)nm_map_get(spread->targets, value);

    return at ? NM_AT(nm_spread_target, spread->block->spread_target, at - 1) : NULL;
}

static const char *spread_counted_value(const struct rank_spread *spread,
                                        const char *value)
{
    if (!spread->block->spread_target.n || spread_find_target(spread, value))
        return value;
    return SPREAD_REST;
}

static double target_desired_count(const struct nm_spread_target *target, double count)
{
    return (double)target->percent / 100 * count;
}

/* Returns how many allocations the spread wants on nodes with this attribute value, or a
 * negative number if no spread target applies to the value. */
static double spread_desired_count(const struct rank_spread *spread, const char *value,
                                   double count)
{
    const struct nm_spread_target *target = spread_find_target(spread, value);
    double found = target ? target_desired_count(target, count) : -1;

    if (found < 0 && spread->desired_total > 0 && spread->desired_total < count)
        found = count - spread->desired_total;
    return found;
}

/* Sets spread->least and spread->most to the smallest and the largest allocation count
 * among the attribute values that are in use. */
static void spread_update_range(struct rank_spread *spread)
{
    spread->least = spread->most = 0;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(spread->uses.count, &iter);) {
        int64_t n = (intptr_t)iter.val - 1;

        if (n > 0 && (!spread->least || n < spread->least))
            spread->least = n;
        spread->most = NM_MAX(spread->most, n);
    }
    spread->is_even = true;
}

/* Returns the score of a value in a spread without targets: the least used values are
 * preferred. */
static double spread_score_even(struct rank_spread *spread, const char *value)
{
    int64_t here = uses_get(&spread->uses, value);

    if (!spread->is_even)
        spread_update_range(spread);
    if (!spread->most)
        return 0;
    if (here != spread->least)
        return (double)(spread->least - here) / (double)spread->least;
    if (spread->least == spread->most)
        return -1;
    return (double)(spread->most - spread->least) / (double)spread->least;
}

static double spread_score_value(struct node_rank *rank, struct rank_spread *spread,
                                 const char *value)
{
    double want, boost, used;

    assert(spread->details); /* at least the spread itself has the attribute */
    if (!spread->details->block->spread_target.n)
        return spread_score_even(spread, value);
    value = spread_counted_value(spread, value);
    used = (double)uses_get(&spread->uses, value) + 1;
    want = spread_desired_count(spread->details, value, (double)rank->request->tg->count);
    if (want < 0)
        return -1;
    if (want == 0)
        return rank->lowest_boost;
    boost = (want - used) / want *
            ((double)spread->details->block->weight / rank->spread_weights);
    rank->lowest_boost = fmin(rank->lowest_boost, boost);
    return boost;
}

bool rank_spreads_by_class(const struct node_rank *rank)
{
    for (size_t i = 0; i < rank->n_spreads; i++) {
        const nm_list *targets = &rank->spread[i].block->spread_target;

        if (sched_target_escapes(rank->spread[i].attribute))
            return false;
        /* A target that wants 0 allocations gets the lowest score computed so far, which
         * depends on the order of the nodes. */
        for (uint32_t k = 0; k < targets->n; k++)
            if (!NM_AT(nm_spread_target, *targets, k)->percent ||
                !rank->request->tg->count)
                return false;
    }
    return true;
}

void rank_cache_spreads(struct node_rank *rank, struct nm_arena *arena)
{
    for (size_t i = 0; i < rank->n_spreads; i++)
        rank->spread[i].value_of_group =
            NM_GET_N(arena, rank->v->index.n_groups, struct spread_value *);
}

/* Returns the cache entry of an attribute value, and creates it if needed. */
static struct spread_value *spread_get_value(struct rank_spread *spread, const char *text)
{
    struct spread_value *value;

    if (!spread->values)
        spread->values = nm_map_new();
    value = nm_map_get(spread->values, text);
    if (!value) {
        value = nm_alloc(sizeof *value);
        *value = (struct spread_value){ .text = text, .change_count = UINT64_MAX };
        nm_map_put(spread->values, text, value);
    }
    return value;
}

static double spread_score_node(struct node_rank *rank, struct rank_spread *spread,
                                uint32_t slot)
{
    uint32_t group = spread->value_of_group ? rank->v->index.group_of[slot] : 0;
    struct spread_value *value =
        spread->value_of_group ? spread->value_of_group[group] : NULL;
    const char *text;

    pace_count_check(rank->request->context);
    if (!value) {
        if (!sched_resolve_target(spread->attribute, rank->v->node[slot].node, &text))
            return -1;
        if (!spread->value_of_group)
            return spread_score_value(rank, spread, text);
        value = spread->value_of_group[group] = spread_get_value(spread, text);
    }
    if (value->change_count != spread->change_count) {
        value->change_count = spread->change_count;
        value->score = spread_score_value(rank, spread, value->text);
    }
    return value->score;
}

double rank_spread_score(struct node_rank *rank, uint32_t slot)
{
    double total = 0;

    for (size_t i = 0; i < rank->n_spreads; i++)
        total += spread_score_node(rank, &rank->spread[i], slot);
    return total;
}

static void spread_load_targets(struct rank_spread *spread, double count)
{
    const nm_list *l = &spread->block->spread_target;

    spread->targets = nm_map_new();
    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_spread_target *target = NM_AT(nm_spread_target, *l, i);

        nm_map_put(spread->targets, target->value, (void *)(intptr_t)(i + 1));
        spread->desired_total += target_desired_count(target, count);
    }
}

static void rank_add_spreads(struct node_rank *rank, const nm_list *l)
{
    for (uint32_t i = 0; i < l->n; i++) {
        struct rank_spread *spread = &rank->spread[rank->n_spreads++];

        spread->block = NM_AT(nm_spread, *l, i);
        spread->attribute = spread->block->attribute;
        spread->uses.count = nm_map_new();
        spread_load_targets(spread, (double)rank->request->tg->count);
        pace_count_check(rank->request->context);
    }
}

/* Chooses the spread targets that apply to each attribute. If several spreads name the
 * same attribute, the targets of the last spread apply. The job's spreads come after the
 * group's spreads in this order. */
static void rank_choose_targets(struct node_rank *rank, size_t of_job)
{
    struct nm_map *last = nm_map_new();

    assert(of_job <= rank->n_spreads);
    for (size_t i = 0; i < rank->n_spreads; i++) {
        struct rank_spread *spread = &rank->spread[(i + of_job) % rank->n_spreads];

        nm_map_put(last, spread->attribute, spread);
    }
    for (size_t i = 0; i < rank->n_spreads; i++) {
        rank->spread[i].details = nm_map_get(last, rank->spread[i].attribute);
        assert(rank->spread[i].details);
    }
    nm_map_free(last);
}

static void spreads_add_weights(double *sum, const nm_list *l)
{
    for (uint32_t i = 0; i < l->n; i++)
        *sum += (double)NM_AT(nm_spread, *l, i)->weight;
}

/* ---- affinity ---------------------------------------------------------------------- */

static bool affinity_escapes_class(const struct nm_affinity *affinity)
{
    return sched_target_escapes(affinity->l_target) ||
           sched_target_escapes(affinity->r_target);
}

/* Adds affinities from the list. If `of_node` is true, adds only those whose result can
 * differ between nodes of one class; otherwise adds only the others. */
static void rank_add_affinities(struct node_rank *rank, const nm_list *l, bool of_node)
{
    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_affinity *affinity = NM_AT(nm_affinity, *l, i);

        if (affinity_escapes_class(affinity) != of_node)
            continue;
        rank->affinity[rank->n_affinities++] = affinity;
        rank->affinity_sum += fabs((double)affinity->weight);
    }
}

static void rank_init_affinities(struct node_rank *rank, struct nm_arena *arena)
{
    const struct nm_task_group *tg = rank->request->tg;
    size_t n = rank->request->job->affinities.n + tg->affinities.n;

    for (uint32_t i = 0; i < tg->tasks.n; i++)
        n += NM_AT(nm_task, tg->tasks, i)->affinities.n;
    rank->affinity = nm_arena_get_n(arena, n + 1, sizeof(struct nm_affinity *));
    for (int of_node = 1; of_node >= 0; of_node--) {
        rank_add_affinities(rank, &rank->request->job->affinities, of_node);
        rank_add_affinities(rank, &tg->affinities, of_node);
        for (uint32_t i = 0; i < tg->tasks.n; i++)
            rank_add_affinities(rank, &NM_AT(nm_task, tg->tasks, i)->affinities, of_node);
        rank->n_of_node = of_node ? rank->n_affinities : rank->n_of_node;
    }
    assert(rank->n_of_node <= rank->n_affinities);
    assert(rank->n_affinities == n);
    rank->n_classes = rank->v->classes.n;
    rank->of_class = nm_arena_get_n(arena, rank->n_classes + 1, sizeof(double));
    for (uint32_t i = 0; i < rank->n_classes; i++)
        rank->of_class[i] = NAN;
}

/* Returns the total weight of the affinities `from` to `to` - 1 that the node matches.
 * Weights are integers, so their sum is exact in any order. */
static double affinity_sum_weights(const struct node_rank *rank,
                                   const struct nm_node *node, size_t from, size_t to)
{
    double total = 0;

    for (size_t i = from; i < to; i++) {
        const struct nm_affinity *affinity = rank->affinity[i];

        if (pace_node_meets(rank->request->context, node, affinity->operand,
                            affinity->l_target, affinity->r_target))
            total += (double)affinity->weight;
    }
    return total;
}

double rank_affinity_score(const struct node_rank *rank, uint32_t slot)
{
    const struct nm_node *node = rank->v->node[slot].node;
    uint32_t class = rank->v->class_id[slot];
    double total = affinity_sum_weights(rank, node, 0, rank->n_of_node), of_class;

    if (class < rank->n_classes && !isnan(rank->of_class[class])) {
        of_class = rank->of_class[class];
    } else {
        of_class = affinity_sum_weights(rank, node, rank->n_of_node, rank->n_affinities);
        if (class < rank->n_classes)
            rank->of_class[class] = of_class;
    }
    total += of_class;
    return rank->affinity_sum > 0 ? total / rank->affinity_sum : 0;
}

/* ---- stranded devices -------------------------------------------------------------- */

/* A free device is stranded if its node has too little processor time or memory left for
 * a task that uses a device. The score measures how much a placement reduces the number
 * of stranded devices. On a trace of 6,212 GPUs, 99.9 % are in use when the first task
 * has to wait, compared with 98.7 % without this score (tests/bench/gpu_packing). */
static void rank_init_devices(struct node_rank *rank)
{
    const struct resource_amounts *need = &rank->request->need;
    int64_t wanted = rank->request->devices;
    double n = (double)(rank->v->with_devices.count + wanted);

    if (rank->spread_algorithm || rank->system || n <= 0)
        return;
    rank->cpu_per_device =
        (double)(rank->v->with_devices.cpu + (wanted ? need->cpu : 0)) / n;
    rank->memory_per_device =
        (double)(rank->v->with_devices.memory + (wanted ? need->memory : 0)) / n;
}

double rank_stranded_devices(const struct node_rank *rank, double devices, double cpu,
                             double memory)
{
    double useful = devices;

    assert(rank->cpu_per_device >= 0 && rank->memory_per_device >= 0);
    if (rank->cpu_per_device > 0)
        useful = fmin(useful, cpu / rank->cpu_per_device);
    if (rank->memory_per_device > 0)
        useful = fmin(useful, memory / rank->memory_per_device);
    return devices - fmax(useful, 0);
}

static double rank_stranded_score(const struct node_rank *rank, uint32_t index,
                                  const struct resource_amounts *need)
{
    const struct cluster_view *view = rank->v;
    double devices = (double)(view->devices[index] - view->used_devices[index]);
    double cpu = (double)(view->cpu[index] - view->used_cpu[index]);
    double memory = (double)(view->memory[index] - view->used_memory[index]);
    double gain;

    if (devices <= 0)
        return 0;
    gain = rank_stranded_devices(rank, devices, cpu, memory) -
           rank_stranded_devices(rank, devices - (double)rank->request->devices,
                                 cpu - (double)need->cpu, memory - (double)need->memory);
    return fmin(fmax(gain, -1), 1); /* within the range of the other scores */
}

/* ---- the ranking of a group -------------------------------------------------------- */

void rank_init(struct node_rank *rank, struct group_request *request,
               double *pass_weights, bool spread_algorithm, bool system,
               struct nm_arena *arena)
{
    *rank = (struct node_rank){ .request = request,
                                .v = request->v,
                                .spread_algorithm = spread_algorithm,
                                .system = system,
                                .lowest_boost = -1 };
    rank_init_affinities(rank, arena);
    rank->spread = NM_GET_N(arena, request->job->spreads.n + request->tg->spreads.n + 1,
                            struct rank_spread);
    rank_add_spreads(rank, &request->job->spreads);
    rank_add_spreads(rank, &request->tg->spreads);
    assert(rank->n_spreads == request->job->spreads.n + request->tg->spreads.n);
    rank_choose_targets(rank, request->job->spreads.n);
    spreads_add_weights(pass_weights, &request->tg->spreads);
    spreads_add_weights(pass_weights, &request->job->spreads);
    rank->spread_weights = *pass_weights;
    rank_init_devices(rank);
}

void rank_count_alloc(struct node_rank *rank, uint32_t slot, int delta)
{
    const struct nm_node *node = rank->v->node[slot].node;

    tally_add(&rank->collisions, slot, delta);
    for (size_t i = 0; node && i < rank->n_spreads; i++) {
        struct rank_spread *spread = &rank->spread[i];
        const char *value;

        pace_count_check(rank->request->context);
        if (!sched_resolve_target(spread->attribute, node, &value))
            continue;
        uses_add(&spread->uses, spread_counted_value(spread, value), delta);
        spread->is_even = false;
        spread->change_count++;
    }
}

double rank_fit(const struct node_rank *rank, uint32_t index,
                const struct resource_amounts *need)
{
    const struct cluster_view *view = rank->v;
    double (*fn)(double, double, double, double) =
        rank->spread_algorithm ? sched_score_spread : sched_score_binpack;
    double fit = fn((double)view->cpu[index], (double)view->memory[index],
                    (double)(view->used_cpu[index] + need->cpu),
                    (double)(view->used_memory[index] + need->memory)) /
                 18;

    return isnan(fit) ? 0 : fit; /* the node has no processor time or no memory at all */
}

void rank_score_node(const struct node_rank *rank, uint32_t slot,
                     const struct resource_amounts *need, struct rank_score *ret)
{
    uint32_t collisions;
    double v;

    memset(ret, 0, sizeof *ret);
    score_add(ret, SCORE_BINPACK, rank_fit(rank, slot, need), true);
    if (rank->system)
        return;
    if (rank->v->devices[slot] &&
        (rank->cpu_per_device > 0 || rank->memory_per_device > 0))
        score_add(ret, SCORE_STRANDED, rank_stranded_score(rank, slot, need), true);
    collisions = tally_get(&rank->collisions, slot);
    /* A failover can place an older version of a group with the count 0. */
    v = collisions
            ? -(double)(collisions + 1) / (double)NM_MAX(rank->request->tg->count, 1)
            : 0;
    score_add(ret, SCORE_ANTI_AFFINITY, v, collisions > 0);
    v = rank->n_affinities ? rank_affinity_score(rank, slot) : 0;
    score_add(ret, SCORE_AFFINITY, v, rank->n_affinities > 0);
}

void rank_score_placement(struct node_rank *rank, uint32_t slot, bool penalty,
                          struct rank_score *to)
{
    double v;

    if (rank->system)
        return;
    score_add(to, SCORE_PENALTY, penalty ? -1 : 0, penalty);
    v = rank_spread_score(rank, slot);
    if (v != 0)
        score_add(to, SCORE_SPREAD, v, true);
}

void rank_score(struct node_rank *rank, uint32_t slot,
                const struct resource_amounts *need, bool penalty, struct rank_score *ret)
{
    rank_score_node(rank, slot, need, ret);
    rank_score_placement(rank, slot, penalty, ret);
}

double rank_final(struct node_rank *rank, uint32_t slot,
                  const struct resource_amounts *need, bool penalty)
{
    struct rank_score score;

    rank_score(rank, slot, need, penalty, &score);
    score_finish(&score);
    return score.final;
}

void rank_done(struct node_rank *rank)
{
    for (size_t i = 0; i < rank->n_spreads; i++) {
        struct nm_map *values = rank->spread[i].values;

        for (struct nm_map_iter iter = { 0 }; values && nm_map_next(values, &iter);)
            free(iter.val);
        nm_map_free(values);
        nm_map_free(rank->spread[i].uses.count);
        nm_map_free(rank->spread[i].targets);
    }
    rank->n_spreads = 0;
    tally_done(&rank->collisions);
}
