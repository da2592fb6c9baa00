/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the state of an evaluation of a system or sysbatch job. system.c compares the
 * allocations on each node with the job; system_deploy.c decides which changes the
 * deployment allows now. */
#ifndef SCHED_SYSTEM_H
#define SCHED_SYSTEM_H

#include "sched/reconcile/reconcile.h"
#include "sched/node/select.h"

struct system_node {
    const char *id;
    const struct nm_node *node; /* NULL: deleted from the store */
    bool eligible; /* the node is ready, and in the job's pool and datacenters */
    /* the job's nm_alloc on this node; in `ended`, the newest comes last */
    nm_list live, ended;
    struct system_node *next;
};

struct system_group {
    const struct nm_task_group *tg;
    const struct nm_group_order *order;  /* NULL: nothing delays the group */
    const struct settled_group *settled; /* the nodes that are only counted */
    struct nm_desired_updates *desired;
    struct nm_deployment_state *ds; /* state of the group in the deployment, or NULL */
    nm_list update;                 /* live nm_alloc that must be replaced */
    nm_list inplace;  /* changed copies of allocations that are updated in place */
    int64_t feasible; /* number of nodes that can run the group */
    /* oldest job version of the live allocations, or NULL */
    const struct nm_job *oldest;
    /* nodes that the deployment has reached and that have no live allocation */
    int64_t vacant;
    /* canaries of an earlier deployment that this plan updates in place */
    int64_t inherited_canaries;
    /* If no node can run the update: an outdated or unreplaced allocation whose node
     * meets the new constraints, but lacks a driver, for example. Otherwise NULL. */
    const struct nm_alloc *unequipped;
    /* The plan stops an allocation on a selected node that cannot run the update. */
    bool abandons_node;
    bool has_allocs; /* this version of the job already has allocations */
    bool has_live;   /* the group has allocations that have not ended */
    bool fresh;      /* this evaluation created `ds` */
    bool unpromoted; /* canaries await promotion, and the other nodes wait until then */
    bool busy;       /* an allocation was placed, or must be */
};

struct system_eval {
    struct sched_context *context;
    struct reconciler rec; /* the deployment, and updates of deployments */
    struct nm_map *by_id;
    struct system_node *first, **last;
    struct nodeset *set;
    struct system_group *group;
    size_t n_groups;
    nm_dict desired, filtered;
    /* wanted allocations (name, tg, prev); the node of each is in `placement_nodes` */
    struct reconcile_placement *place;
    struct system_node **placement_nodes;
    size_t n, cap;
    /* the last node without capacity, and the group that did not fit */
    const struct system_node *full;
    const struct nm_task_group *full_of;
};

struct system_node *system_get_node(struct system_eval *eval, const char *id);
/* Adds a stored allocation of the job to its node. */
void system_add_alloc(struct system_eval *eval, const struct nm_alloc *alloc);
/* Returns NULL if the job has no such group. */
struct system_group *system_find_group(struct system_eval *eval, const char *name);
struct nm_desired_updates *system_get_updates(struct system_eval *eval,
                                              const char *group);
void system_add_placement(struct system_eval *eval, struct system_node *node,
                          const struct reconcile_placement *placement);
/* Returns the last allocation of an empty node if it has an earlier version and still
 * needs a replacement. Otherwise returns NULL. */
const struct nm_alloc *system_find_unreplaced(struct system_eval *eval,
                                              const struct system_group *group,
                                              const struct system_node *node);

/* ---- system_settled.c -------------------------------------------------------------- */
/* Reads the open nodes and their allocations. Returns false if the caller must read all
 * nodes instead. */
bool system_load_open_nodes(struct system_eval *eval);
/* Stores which of the nodes the next evaluation can skip. */
void system_settle_nodes(struct system_eval *eval);

/* ---- system_deploy.c --------------------------------------------------------------- */
/* Chooses or creates the deployment and the states of its groups. Call this function
 * after all allocations were compared with the job. */
void system_deploy_begin(struct system_eval *eval);
/* Adds the updates to the plan that the deployment allows now. */
void system_deploy_update(struct system_eval *eval);
/* Updates the status of the deployment. Call this function after everything was placed.
 */
void system_deploy_end(struct system_eval *eval);
/* Returns the id of the deployment for new allocations of the group, or "". */
const char *system_deployment_id(const struct system_eval *eval,
                                 const struct system_group *group);
/* Returns true if the allocation is a canary that no promotion has accepted. */
bool system_alloc_awaits_promotion(const struct store *store,
                                   const struct nm_alloc *alloc);
/* Returns the status of a canary without a health. The plan owns the status. */
struct nm_alloc_deployment_status *system_new_canary_status(struct system_eval *eval);
/* Returns true if the node is eligible and can run the newest version of the group. */
bool system_node_is_feasible(const struct system_eval *eval,
                             const struct system_group *group,
                             const struct system_node *node);

#endif
