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

void score_add(struct score *s, enum score_kind k, double v, bool counts)
{
    assert(!s->listed[k]); /* each score is added once */
    s->v[k] = v;
    s->listed[k] = true;
    s->has[k] = counts;
}

void score_finish(struct score *s)
{
    double sum = 0;
    int n = 0;

    for (int i = 0; i < SCORE_KINDS; i++) {
        if (s->has[i]) {
            sum += s->v[i];
            n += i != SCORE_STRANDED;
        }
    }
    s->final = n ? sum / n : 0;
}

/* ---- uses of a value --------------------------------------------------------------- */

int64_t uses_get(const struct uses *u, const char *value)
{
    intptr_t n = (intptr_t)nm_map_get(u->count, value);

    return n ? n - 1 : 0;
}

static void uses_add(struct uses *u, const char *value, int delta)
{
    int64_t n = uses_get(u, value) + delta;

    nm_map_put(u->count, value, (void *)(intptr_t)(NM_MAX(n, 0) + 1));
}

/* ---- spread ------------------------------------------------------------------------ */

static const struct nm_spread_target *spread_find_target(const struct spread *s,
                                                         const char *value)
{
    uint32_t at = (uint32_t)(intptr_t)nm_map_get(s->targets, value);

    return at ? NM_AT(nm_spread_target, s->block->spread_target, at - 1) : NULL;
}

static const char *spread_counted_value(const struct spread *s, const char *value)
{
    if (!s->block->spread_target.n || spread_find_target(s, value))
        return value;
    return SPREAD_REST;
}

static double target_desired_count(const struct nm_spread_target *t, double count)
{
    return (double)t->percent / 100 * count;
}

/* Returns how many allocations the spread wants on nodes with this attribute value, or a
 * negative number if no spread target applies to the value. */
static double spread_desired_count(const struct spread *s, const char *value,
                                   double count)
{
    const struct nm_spread_target *t = spread_find_target(s, value);
    double found = t ? target_desired_count(t, count) : -1;

    if (found < 0 && s->desired_total > 0 && s->desired_total < count)
        found = count - s->desired_total;
    return found;
}

/* Sets s->least and s->most to the smallest and the largest allocation count among the
 * attribute values that are in use. */
static void spread_update_range(struct spread *s)
{
    s->least = s->most = 0;
    for (struct nm_map_iter i = { 0 }; nm_map_next(s->uses.count, &i);) {
        int64_t n = (intptr_t)i.val - 1;

        if (n > 0 && (!s->least || n < s->least))
            s->least = n;
        s->most = NM_MAX(s->most, n);
    }
    s->is_even = true;
}

/* Returns the score of a value in a spread without targets: the least used values are
 * preferred. */
static double spread_score_even(struct spread *s, const char *value)
{
    int64_t here = uses_get(&s->uses, value);

    if (!s->is_even)
        spread_update_range(s);
    if (!s->most)
        return 0;
    if (here != s->least)
        return (double)(s->least - here) / (double)s->least;
    if (s->least == s->most)
        return -1;
    return (double)(s->most - s->least) / (double)s->least;
}

static double spread_score_value(struct rank *r, struct spread *s, const char *value)
{
    double want, boost, used;

    assert(s->details); /* at least the spread itself has the attribute */
    if (!s->details->block->spread_target.n)
        return spread_score_even(s, value);
    value = spread_counted_value(s, value);
    used = (double)uses_get(&s->uses, value) + 1;
    want = spread_desired_count(s->details, value, (double)r->k->tg->count);
    if (want < 0)
        return -1;
    if (want == 0)
        return r->lowest_boost;
    boost =
        (want - used) / want * ((double)s->details->block->weight / r->spread_weights);
    r->lowest_boost = fmin(r->lowest_boost, boost);
    return boost;
}

bool rank_spreads_by_class(const struct rank *r)
{
    for (size_t i = 0; i < r->n_spreads; i++) {
        const nm_list *targets = &r->spread[i].block->spread_target;

        if (sched_target_escapes(r->spread[i].attribute))
            return false;
        /* A target that wants 0 allocations gets the lowest score computed so far, which
         * depends on the order of the nodes. */
        for (uint32_t k = 0; k < targets->n; k++)
            if (!NM_AT(nm_spread_target, *targets, k)->percent || !r->k->tg->count)
                return false;
    }
    return true;
}

double rank_spread_score(struct rank *r, uint32_t slot)
{
    const struct nm_node *node = r->v->node[slot].node;
    double total = 0;

    for (size_t i = 0; i < r->n_spreads; i++) {
        const char *value;

        pace_count_check(r->k->c);
        if (sched_resolve_target(r->spread[i].attribute, node, &value))
            total += spread_score_value(r, &r->spread[i], value);
        else
            total -= 1;
    }
    return total;
}

static void spread_load_targets(struct spread *s, double count)
{
    const nm_list *l = &s->block->spread_target;

    s->targets = nm_map_new();
    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_spread_target *t = NM_AT(nm_spread_target, *l, i);

        nm_map_put(s->targets, t->value, (void *)(intptr_t)(i + 1));
        s->desired_total += target_desired_count(t, count);
    }
}

static void rank_add_spreads(struct rank *r, const nm_list *l)
{
    for (uint32_t i = 0; i < l->n; i++) {
        struct spread *s = &r->spread[r->n_spreads++];

        s->block = NM_AT(nm_spread, *l, i);
        s->attribute = s->block->attribute;
        s->uses.count = nm_map_new();
        spread_load_targets(s, (double)r->k->tg->count);
        pace_count_check(r->k->c);
    }
}

/* Chooses the spread targets that apply to each attribute. If several spreads name the
 * same attribute, the targets of the last spread apply. The job's spreads come after the
 * group's spreads in this order. */
static void rank_choose_targets(struct rank *r, size_t of_job)
{
    struct nm_map *last = nm_map_new();

    assert(of_job <= r->n_spreads);
    for (size_t i = 0; i < r->n_spreads; i++) {
        struct spread *s = &r->spread[(i + of_job) % r->n_spreads];

        nm_map_put(last, s->attribute, s);
    }
    for (size_t i = 0; i < r->n_spreads; i++) {
        r->spread[i].details = nm_map_get(last, r->spread[i].attribute);
        assert(r->spread[i].details);
    }
    nm_map_free(last);
}

static void spreads_add_weights(double *sum, const nm_list *l)
{
    for (uint32_t i = 0; i < l->n; i++)
        *sum += (double)NM_AT(nm_spread, *l, i)->weight;
}

/* ---- affinity ---------------------------------------------------------------------- */

static bool affinity_escapes_class(const struct nm_affinity *f)
{
    return sched_target_escapes(f->l_target) || sched_target_escapes(f->r_target);
}

/* Adds affinities from the list. If `of_node` is true, adds only those whose result can
 * differ between nodes of one class; otherwise adds only the others. */
static void rank_add_affinities(struct rank *r, const nm_list *l, bool of_node)
{
    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_affinity *f = NM_AT(nm_affinity, *l, i);

        if (affinity_escapes_class(f) != of_node)
            continue;
        r->affinity[r->n_affinities++] = f;
        r->affinity_sum += fabs((double)f->weight);
    }
}

static void rank_init_affinities(struct rank *r, struct nm_arena *a)
{
    const struct nm_task_group *tg = r->k->tg;
    size_t n = r->k->job->affinities.n + tg->affinities.n;

    for (uint32_t i = 0; i < tg->tasks.n; i++)
        n += NM_AT(nm_task, tg->tasks, i)->affinities.n;
    r->affinity = nm_arena_get_n(a, n + 1, sizeof(struct nm_affinity *));
    for (int of_node = 1; of_node >= 0; of_node--) {
        rank_add_affinities(r, &r->k->job->affinities, of_node);
        rank_add_affinities(r, &tg->affinities, of_node);
        for (uint32_t i = 0; i < tg->tasks.n; i++)
            rank_add_affinities(r, &NM_AT(nm_task, tg->tasks, i)->affinities, of_node);
        r->n_of_node = of_node ? r->n_affinities : r->n_of_node;
    }
    assert(r->n_of_node <= r->n_affinities);
    assert(r->n_affinities == n);
    r->n_classes = r->v->classes.n;
    r->of_class = nm_arena_get_n(a, r->n_classes + 1, sizeof(double));
    for (uint32_t i = 0; i < r->n_classes; i++)
        r->of_class[i] = NAN;
}

/* Returns the total weight of the affinities `from` to `to` - 1 that the node matches.
 * Weights are integers, so their sum is exact in any order. */
static double affinity_sum_weights(const struct rank *r, const struct nm_node *node,
                                   size_t from, size_t to)
{
    double total = 0;

    for (size_t i = from; i < to; i++) {
        const struct nm_affinity *f = r->affinity[i];

        if (pace_node_meets(r->k->c, node, f->operand, f->l_target, f->r_target))
            total += (double)f->weight;
    }
    return total;
}

double rank_affinity_score(const struct rank *r, uint32_t slot)
{
    const struct nm_node *node = r->v->node[slot].node;
    uint32_t class = r->v->class_id[slot];
    double total = affinity_sum_weights(r, node, 0, r->n_of_node), of_class;

    if (class < r->n_classes && !isnan(r->of_class[class])) {
        of_class = r->of_class[class];
    } else {
        of_class = affinity_sum_weights(r, node, r->n_of_node, r->n_affinities);
        if (class < r->n_classes)
            r->of_class[class] = of_class;
    }
    total += of_class;
    return r->affinity_sum > 0 ? total / r->affinity_sum : 0;
}

/* ---- stranded devices -------------------------------------------------------------- */

/* A free device is stranded if its node has too little processor time or memory left for
 * a task that uses a device. The score measures how much a placement reduces the number
 * of stranded devices. On a trace of 6,212 GPUs, 99.9 % are in use when the first task
 * has to wait, compared with 98.7 % without this score (tests/bench/gpu_packing). */
static void rank_init_devices(struct rank *r)
{
    const struct res *need = &r->k->need;
    int64_t wanted = r->k->devices;
    double n = (double)(r->v->with_devices.count + wanted);

    if (r->spread_algorithm || r->system || n <= 0)
        return;
    r->cpu_per_device = (double)(r->v->with_devices.cpu + (wanted ? need->cpu : 0)) / n;
    r->memory_per_device =
        (double)(r->v->with_devices.memory + (wanted ? need->memory : 0)) / n;
}

double rank_stranded_devices(const struct rank *r, double devices, double cpu,
                             double memory)
{
    double useful = devices;

    assert(r->cpu_per_device >= 0 && r->memory_per_device >= 0);
    if (r->cpu_per_device > 0)
        useful = fmin(useful, cpu / r->cpu_per_device);
    if (r->memory_per_device > 0)
        useful = fmin(useful, memory / r->memory_per_device);
    return devices - fmax(useful, 0);
}

static double rank_stranded_score(const struct rank *r, uint32_t i,
                                  const struct res *need)
{
    const struct view *v = r->v;
    double devices = (double)(v->devices[i] - v->used_devices[i]);
    double cpu = (double)(v->cpu[i] - v->used_cpu[i]);
    double memory = (double)(v->memory[i] - v->used_memory[i]);
    double gain;

    if (devices <= 0)
        return 0;
    gain = rank_stranded_devices(r, devices, cpu, memory) -
           rank_stranded_devices(r, devices - (double)r->k->devices,
                                 cpu - (double)need->cpu, memory - (double)need->memory);
    return fmin(fmax(gain, -1), 1); /* within the range of the other scores */
}

/* ---- the ranking of a group -------------------------------------------------------- */

void rank_init(struct rank *r, struct group_request *k, double *pass_weights,
               bool spread_algorithm, bool system, struct nm_arena *a)
{
    *r = (struct rank){ .k = k,
                        .v = k->v,
                        .spread_algorithm = spread_algorithm,
                        .system = system,
                        .lowest_boost = -1 };
    rank_init_affinities(r, a);
    r->spread = NM_GET_N(a, k->job->spreads.n + k->tg->spreads.n + 1, struct spread);
    rank_add_spreads(r, &k->job->spreads);
    rank_add_spreads(r, &k->tg->spreads);
    assert(r->n_spreads == k->job->spreads.n + k->tg->spreads.n);
    rank_choose_targets(r, k->job->spreads.n);
    spreads_add_weights(pass_weights, &k->tg->spreads);
    spreads_add_weights(pass_weights, &k->job->spreads);
    r->spread_weights = *pass_weights;
    rank_init_devices(r);
}

void rank_count_alloc(struct rank *r, uint32_t slot, int delta)
{
    const struct nm_node *node = r->v->node[slot].node;

    tally_add(&r->collisions, slot, delta);
    for (size_t i = 0; node && i < r->n_spreads; i++) {
        struct spread *s = &r->spread[i];
        const char *value;

        pace_count_check(r->k->c);
        if (!sched_resolve_target(s->attribute, node, &value))
            continue;
        uses_add(&s->uses, spread_counted_value(s, value), delta);
        s->is_even = false;
    }
}

double rank_fit(const struct rank *r, uint32_t i, const struct res *need)
{
    const struct view *v = r->v;
    double (*fn)(double, double, double, double) =
        r->spread_algorithm ? sched_score_spread : sched_score_binpack;
    double fit =
        fn((double)v->cpu[i], (double)v->memory[i], (double)(v->used_cpu[i] + need->cpu),
           (double)(v->used_memory[i] + need->memory)) /
        18;

    return isnan(fit) ? 0 : fit; /* the node has no processor time or no memory at all */
}

void rank_score_node(const struct rank *r, uint32_t slot, const struct res *need,
                     struct score *ret)
{
    uint32_t collisions;
    double v;

    memset(ret, 0, sizeof *ret);
    score_add(ret, SCORE_BINPACK, rank_fit(r, slot, need), true);
    if (r->system)
        return;
    if (r->v->devices[slot] && (r->cpu_per_device > 0 || r->memory_per_device > 0))
        score_add(ret, SCORE_STRANDED, rank_stranded_score(r, slot, need), true);
    collisions = tally_get(&r->collisions, slot);
    v = collisions ? -(double)(collisions + 1) / (double)r->k->tg->count : 0;
    score_add(ret, SCORE_ANTI_AFFINITY, v, collisions > 0);
    v = r->n_affinities ? rank_affinity_score(r, slot) : 0;
    score_add(ret, SCORE_AFFINITY, v, r->n_affinities > 0);
}

void rank_score_placement(struct rank *r, uint32_t slot, bool penalty, struct score *to)
{
    double v;

    if (r->system)
        return;
    score_add(to, SCORE_PENALTY, penalty ? -1 : 0, penalty);
    v = rank_spread_score(r, slot);
    if (v != 0)
        score_add(to, SCORE_SPREAD, v, true);
}

void rank_score(struct rank *r, uint32_t slot, const struct res *need, bool penalty,
                struct score *ret)
{
    rank_score_node(r, slot, need, ret);
    rank_score_placement(r, slot, penalty, ret);
}

double rank_final(struct rank *r, uint32_t slot, const struct res *need, bool penalty)
{
    struct score s;

    rank_score(r, slot, need, penalty, &s);
    score_finish(&s);
    return s.final;
}

void rank_done(struct rank *r)
{
    for (size_t i = 0; i < r->n_spreads; i++) {
        nm_map_free(r->spread[i].uses.count);
        nm_map_free(r->spread[i].targets);
    }
    r->n_spreads = 0;
    tally_done(&r->collisions);
}
