/* SPDX-License-Identifier: Apache-2.0 */
/* Ranking: computes the scores of a group on a node. The final score is the mean of these
 * scores (docs/internals/scheduling.md, "Ranking"; recorded cases in
 * tests/unit/sched/node/score_components.tsv). */
#ifndef SCHED_RANK_H
#define SCHED_RANK_H

#include "base/base.h"
#include "model/model.h"
#include "sched/node/feasible.h"
#include "sched/node/view.h"

/* A counter for each node, or for each index of a name. It is a small hash table, because
 * an evaluation usually counts allocations for few of them. */
struct rank_tally {
    struct tally_count {
        uint32_t place; /* slot + 1; 0: unused */
        uint32_t n;     /* can be 0: the entry stays when its count drops to 0 */
    } * v;
    uint32_t used, cap; /* cap: 0 or a power of two */
};

static inline struct tally_count *tally_find(const struct rank_tally *tally,
                                             uint32_t slot)
{
    uint32_t i = slot * UINT32_C(2654435769) >> 7 & (tally->cap - 1);

    while (tally->v[i].place && tally->v[i].place != slot + 1)
        i = (i + 1) & (tally->cap - 1);
    return &tally->v[i];
}

/* Returns true if the slot was ever counted. */
static inline bool tally_has(const struct rank_tally *tally, uint32_t slot)
{
    return tally->used && tally_find(tally, slot)->place;
}

static inline uint32_t tally_get(const struct rank_tally *tally, uint32_t slot)
{
    return tally->used ? tally_find(tally, slot)->n : 0;
}

static inline void tally_add(struct rank_tally *tally, uint32_t slot, int delta)
{
    struct tally_count *count;

    if (tally->used >= tally->cap / 2) {
        struct rank_tally wider = { .used = tally->used,
                                    .cap = tally->cap ? tally->cap * 2 : 16 };

        wider.v = nm_alloc(wider.cap * sizeof *wider.v);
        for (uint32_t i = 0; i < tally->cap; i++)
            if (tally->v[i].place)
                *tally_find(&wider, tally->v[i].place - 1) = tally->v[i];
        free(tally->v);
        *tally = wider;
    }
    count = tally_find(tally, slot);
    tally->used += !count->place;
    count->place = slot + 1;
    assert(delta > 0 || count->n);
    count->n += (uint32_t)delta;
}

static inline void tally_done(struct rank_tally *tally)
{
    free(tally->v);
    memset(tally, 0, sizeof *tally);
}

enum score_kind {
    SCORE_BINPACK,
    SCORE_DEVICES,
    SCORE_ANTI_AFFINITY,
    SCORE_PENALTY,
    SCORE_AFFINITY,
    SCORE_SPREAD,
    SCORE_PREEMPTION,
    SCORE_STRANDED,
    SCORE_KINDS
};
extern const char *const score_names[SCORE_KINDS];

struct rank_score {
    double v[SCORE_KINDS];
    /* The score is part of the mean. SCORE_STRANDED is added to the sum but not to the
     * number of scores, so that without devices the mean equals Nomad's */
    bool has[SCORE_KINDS];
    bool listed[SCORE_KINDS]; /* the score is listed in the metric */
    double final;
};
void score_add(struct rank_score *score, enum score_kind kind, double value, bool counts);
void score_finish(struct rank_score *score);

/* Counts how many allocations of a job (or group) use each value of an attribute. */
struct attribute_usage {
    struct nm_map *count; /* value -> count + 1 */
};

/* The cached score of all nodes that have one value of a spread's attribute. */
struct spread_value {
    const char *text;
    double score;
    uint64_t change_count; /* of the spread when `score` was computed */
};

struct rank_spread {
    const char *attribute; /* target, like "${meta.rack}" */
    const struct nm_spread *block;
    const struct rank_spread
        *details; /* the spread whose targets apply to the attribute */
    struct attribute_usage uses;
    struct nm_map *targets; /* value -> index + 1 of its last target */
    double desired_total;   /* number of allocations that all targets want together */
    bool is_even;           /* `least` and `most` are up to date with `uses` */
    int64_t least, most;
    uint64_t change_count; /* of `uses` */
    /* After rank_cache_spreads(): the values by their text, and by index group. */
    struct nm_map *values;
    struct spread_value **value_of_group;
};

/* The scoring of one group during one evaluation. */
struct node_rank {
    struct group_request *request;
    const struct cluster_view *v;
    bool spread_algorithm;
    bool system; /* only the fit is scored */
    /* affinities that can differ between nodes of one class come first */
    const struct nm_affinity **affinity;
    size_t n_affinities, n_of_node;
    double affinity_sum;
    /* By class number: sum of the matched weights of the affinities that depend only on
     * the class; NAN: not computed yet. */
    double *of_class;
    uint32_t n_classes;
    struct rank_spread *spread;
    size_t n_spreads;
    /* sum of the weights of this evaluation, earlier groups included */
    double spread_weights;
    double lowest_boost;
    struct rank_tally collisions; /* number of allocations of this group on each node */
    /* Average processor time and memory that a task with a device uses. 0 means unknown;
     * then no device counts as stranded. */
    double cpu_per_device, memory_per_device;
};
void rank_init(struct node_rank *rank, struct group_request *request,
               double *pass_weights, bool spread_algorithm, bool system,
               struct nm_arena *arena);
/* Adds (delta 1) or subtracts (-1) an allocation of the group on the node in `slot`. */
void rank_count_alloc(struct node_rank *rank, uint32_t slot, int delta);
/* Computes all scores except those of devices and preemption. The caller then calls
 * score_finish(). */
void rank_score(struct node_rank *rank, uint32_t slot,
                const struct resource_amounts *need, bool penalty,
                struct rank_score *ret);
/* The two steps of rank_score(). rank_score_node() computes the scores that change only
 * when the allocations of this node change. rank_score_placement() adds the penalty and
 * the spread scores. */
void rank_score_node(const struct node_rank *rank, uint32_t slot,
                     const struct resource_amounts *need, struct rank_score *ret);
void rank_score_placement(struct node_rank *rank, uint32_t slot, bool penalty,
                          struct rank_score *to);
/* Returns only the final score, for the scan of all nodes. */
double rank_final(struct node_rank *rank, uint32_t slot,
                  const struct resource_amounts *need, bool penalty);
double rank_fit(const struct node_rank *rank, uint32_t slot,
                const struct resource_amounts *need);
/* Returns how many of a node's `devices` free devices are stranded (see rank.c) if the
 * node has `cpu` and `memory` left. */
double rank_stranded_devices(const struct node_rank *rank, double devices, double cpu,
                             double memory);
/* Returns the score of the affinities. */
double rank_affinity_score(const struct node_rank *rank, uint32_t slot);
/* Returns the sum of the scores of the spreads. A sum of 0 is not included in the node's
 * mean score. */
double rank_spread_score(struct node_rank *rank, uint32_t slot);
/* Returns true if rank_spread_score() is the same for all nodes of a class. */
bool rank_spreads_by_class(const struct node_rank *rank);
/* Lets rank_spread_score() compute one score for all nodes with equal values.
 * rank_spreads_by_class() must be true. */
void rank_cache_spreads(struct node_rank *rank, struct nm_arena *arena);
void rank_done(struct node_rank *rank);

int64_t uses_get(const struct attribute_usage *usage, const char *value);

#endif
