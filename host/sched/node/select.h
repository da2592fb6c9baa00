/* SPDX-License-Identifier: Apache-2.0 */
/* Selector: chooses the best of all feasible nodes for an allocation.
 *
 * For each group a tournament tree of scores (its leaves are the candidates) is built
 * once per evaluation. A placement changes only the leaves of the nodes that it touched,
 * so the next winner costs log N. Among equal scores the first candidate wins, in an
 * order that is rotated by the evaluation's id, so that many jobs use equal nodes evenly.
 *
 * [S1] The candidates are all feasible nodes, or a shortlist: the best nodes of the index
 * (index.h) and all nodes with allocations of the job. The shortlist grows before a node
 * outside of it could win. The choice, the random numbers that it uses and its metric are
 * the same in both cases. sched_check_choices() verifies this.
 *
 * [S2] With spreads or distinct properties, a placement changes the scores of whole index
 * groups. Usually it only lowers them. No node outside of the shortlist then ranks better
 * than before, so the shortlist stays valid. */
#ifndef SCHED_SELECT_H
#define SCHED_SELECT_H

#include "sched/ctx.h"

#define SCORE_TOP 5 /* number of nodes whose scores are kept in the metric */

struct distinct_property {
    const char *target;
    int64_t allowed;
    bool whole_job;
    struct attribute_usage uses;
};

/* Counts the job's allocations on each node: see select.c. */
struct job_allocs {
    struct rank_tally of_job; /* number of allocations of any group */
    struct nm_map *by_name;   /* name -> struct job_group_allocs */
    struct job_group_allocs *groups;
    struct node_selector *wide; /* linked by next_wide */
};

struct node_selector {
    struct sched_context *context;
    struct group_request request;
    struct node_rank rank;
    struct nodeset *set;
    uint32_t *candidates; /* slots of feasible nodes, in the order of the set */
    uint32_t n, leaves;   /* number of candidates, and the next power of two */
    uint32_t capacity;    /* number of candidates that the arrays have room for */
    uint32_t feasible;    /* number of all feasible nodes */
    double *tree;         /* the scores of the candidates (tournament.h) */
    size_t
        dirty_seen; /* length of the view's dirty log that the tree takes into account */
    struct nm_alloc_metric *filtered; /* metric of the nodes that were filtered */
    const char **rejected;            /* by leaf: why the node cannot be used, or NULL */
    struct distinct_property *distinct;
    size_t n_distinct;
    bool has_device_affinities;
    bool built, wide; /* wide: allocations of the job's other groups count, too */
    /* Objects that the allocations of the group share. They must not be changed. */
    struct nm_allocated_resources *plain_offer; /* without ports, devices and cores */
    struct resource_amounts plain_need;         /* the sums of plain_offer */
    /* During the check of an update in place: memory of the request that is not taken. */
    int64_t unreserved_mb;
    /* Resources whose ports are used instead of the offered ones, or NULL. */
    const struct nm_allocated_resources *kept;
    struct nm_resources *plain_shared; /* its part for the whole group */
    struct listed_score {
        uint32_t slot;
        struct rank_score score;
        struct nm_node_score_meta *meta;
    } listed[SCORE_TOP]; /* the best nodes of the last choice */
    /* Members of shortlist.c. */
    /* the nodes of an index group are either all feasible or all infeasible */
    bool by_group;
    uint8_t *usable;  /* by group of the index: its nodes are feasible */
    bool shortlisted; /* the candidates are a shortlist */
    uint32_t wanted;  /* number of nodes that were requested from the index */
    /* the worst node that the index returned; all nodes outside of the shortlist rank
     * after it */
    struct index_match last;
    /* By group of the index [S2]. NULL: each placement builds a new shortlist. */
    struct group_standing {
        double spread; /* -INFINITY: a distinct property excludes the group */
        bool has_changed;
    } * standings;
    bool is_reused; /* standings have changed since the shortlist was built */
    struct select_refusal {
        uint32_t slot;
        const char *why;
    } * refused; /* copies of `rejected` that outlive the shortlist */
    uint32_t n_refused, cap_refused;
    struct node_selector *next, *next_of_group, *next_wide;
};

struct choice_options {
    const char *alloc_name;
    const char *const *penalty; /* ids of nodes that get a penalty */
    size_t n_penalty;
    const char *preferred; /* id of the node to try first, or NULL */
    const char *replaces;  /* id of the allocation that this one replaces, or NULL */
    bool preempt, is_canary;
    /* The allocation or its predecessor is on the node of selector_try_node(). The
     * resources of stopping allocations then count as free. */
    bool keeps_node;
    bool in_place; /* the allocation stays on the node of selector_try_node() */
    bool exists; /* the allocation exists and only keeps its resources: no quota check */
};

struct node_choice {
    uint32_t slot;
    struct nm_allocated_resources *resources;
    struct nm_resources *shared; /* the part of `resources` for the whole group */
    struct nm_alloc_metric *metric;
    nm_list preempted; /* const struct nm_alloc * */
    double score;
};

/* Returns the selector of a group of this job version. It is created at the first call.
 */
struct node_selector *selector_get(struct sched_context *context,
                                   const struct nm_job *job,
                                   const struct nm_task_group *tg);
/* Chooses a node. Returns false if no node can take the allocation; ret->metric says why.
 * Nothing is placed yet. */
bool selector_choose(struct node_selector *selector, const struct choice_options *options,
                     struct node_choice *ret);
/* Like selector_choose(), but considers only the node in `slot`. */
bool selector_try_node(struct node_selector *selector, uint32_t slot,
                       const struct choice_options *options, struct node_choice *ret);
/* Assigns resources of the node. On success fills `score` and `ret`, except for the
 * metric, and returns NULL. Otherwise returns the dimension that is exhausted. */
const char *selector_assign_resources(struct node_selector *selector, uint32_t slot,
                                      const struct choice_options *options,
                                      struct node_choice *ret, struct rank_score *score);
bool node_has_penalty(const struct choice_options *options, const char *node_id);
void selector_count_alloc(struct sched_context *context, const struct nm_alloc *alloc,
                          int delta);
void selector_free_all(struct sched_context *context);

/* ---- nodeset.c --------------------------------------------------------------------- */
struct nodeset *nodeset_get(struct sched_context *context, const struct nm_job *job);
/* Fills set->slot. This visits all nodes of the view. */
void nodeset_list_slots(struct sched_context *context, struct nodeset *set);
/* Sorts slots into the order of the set. */
void nodeset_sort_slots(struct nodeset *set, uint32_t *slots, uint32_t count);
void ctx_update_index(struct sched_context *context);

/* ---- distinct.c -------------------------------------------------------------------- */
void distinct_init(struct node_selector *selector);
/* Adds (delta 1) or subtracts (-1) an allocation of the job on a node. own_group: the
 * allocation belongs to the selector's group. */
void distinct_count_alloc(struct node_selector *selector, uint32_t slot, int delta,
                          bool own_group);
bool distinct_hosts_is_violated(const struct node_selector *selector, uint32_t slot);
/* Returns the first distinct_property that excludes the node, or NULL. */
const struct distinct_property *distinct_find_violated(struct node_selector *selector,
                                                       uint32_t slot);
/* Returns why distinct_hosts or distinct_property excludes the node, or NULL. */
const char *distinct_explain(struct node_selector *selector, uint32_t slot);
/* Returns true if each property has the same value on all nodes of a class. */
bool distinct_is_by_class(const struct node_selector *selector);

/* ---- the tree of scores ------------------------------------------------------------ */
/* Allocates space for n candidates. The current candidates and their scores become
 * invalid. */
void selector_reserve(struct node_selector *selector, uint32_t n);
/* Scores the candidates and clears all rejections. */
void scores_build(struct node_selector *selector);
void scores_set_leaf(struct node_selector *selector, uint32_t leaf, double value);
/* Returns the first leaf with the best score, or selector->n if no node is left. */
uint32_t scores_best_leaf(const struct node_selector *selector);
/* Returns the leaf of a node, or selector->n if the node is no candidate. */
uint32_t scores_find_leaf(const struct node_selector *selector, uint32_t slot);

/* ---- shortlist.c ------------------------------------------------------------------- */
void shortlist_init(struct node_selector *selector);
/* Fills selector->filtered and selector->usable with one check for each group of the
 * index. */
void shortlist_filter_groups(struct node_selector *selector);
/* Updates selector->standings. Returns true if a score in any group can have risen. */
bool shortlist_update_standings(struct node_selector *selector);
void shortlist_build(struct node_selector *selector);
/* Makes all feasible nodes candidates. */
void shortlist_replace_by_all(struct node_selector *selector);
/* Returns true if no node outside of the shortlist can rank before the best SCORE_TOP
 * candidates. */
bool shortlist_is_sufficient(struct node_selector *selector);
void shortlist_grow(struct node_selector *selector);
/* shortlist_refuse() records that a candidate was rejected; shortlist_forget() removes
 * that record. */
void shortlist_refuse(struct node_selector *selector, uint32_t slot, const char *reason);
void shortlist_forget(struct node_selector *selector, uint32_t slot);
/* Returns true if a shortlist is in use and the node is feasible, so that the shortlist
 * may be missing it. */
bool shortlist_lacks(const struct node_selector *selector, uint32_t slot);

/* ---- offer.c: ports, devices, cores on a chosen node ------------------------------- */
/* Assigns resources of the node and stores them in *ret, which lives in the arena of the
 * evaluation and can be shared with other allocations. Returns NULL, or the dimension
 * that is exhausted. *ret_dev_matched and *ret_dev_weights receive the matched weight and
 * the total weight of the device affinities. */
const char *offer_make(struct node_selector *selector, uint32_t slot,
                       struct nm_allocated_resources **ret, double *ret_dev_matched,
                       double *ret_dev_weights);
/* Returns true if offer_make() would succeed. This function allocates only from `arena`,
 * and takes no random numbers of the evaluation. */
bool offer_is_possible(struct node_selector *selector, uint32_t slot,
                       struct nm_arena *arena);
/* Returns true if `group` no longer sets ignore_collision for a port of `old`. */
bool offer_ends_port_sharing(const struct nm_task_group *old,
                             const struct nm_task_group *group);
/* Returns a reason if the resources of the group have a port that another namespace holds
 * without ignore_collision, else NULL. The job would block the replacement of the holder,
 * and then receive its connections. */
const char *offer_check_shared_ports(const struct view_node *node, const char *ns,
                                     const struct nm_task_group *group,
                                     const struct nm_allocated_resources *resources,
                                     struct nm_arena *arena);
/* Returns true if the resources of the group have a port number that the node gives to
 * another namespace at all its addresses. */
bool offer_has_foreign_number(const struct view_node *node, const char *ns,
                              const struct nm_task_group *group,
                              const struct nm_allocated_resources *resources);
/* Returns true if the ports, cores and devices for the group are free on the node. */
bool offer_finds_exclusive(struct node_selector *selector, uint32_t slot);
/* Returns true if the group gets the same resources on every node. */
bool request_is_plain(const struct group_request *request);
/* Adds the score of the devices that offer_make() would assign, if the group has
 * affinities for devices. */
void offer_add_device_score(struct node_selector *selector, uint32_t slot,
                            struct rank_score *score);
/* Returns the resources that the group needs on this node: each reserved core counts as
 * its speed in MHz. */
struct resource_amounts selector_node_need(const struct node_selector *selector,
                                           uint32_t slot);

#endif
