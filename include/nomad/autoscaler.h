/* SPDX-License-Identifier: Apache-2.0 */
/* Services of the host for a controller that applies scaling policies
 * (nomad_session.scaling). They parse policies, read the load from the leader's state,
 * and call scaling plugins. The controller changes jobs and nodes with the HTTP API. */
#ifndef NOMAD_AUTOSCALER_H
#define NOMAD_AUTOSCALER_H

#include "nomad/scaling.h"

#ifdef __cplusplus
extern "C" {
#endif

#define NOMAD_POLICY_CHECKS_MAX 64

/* The blocks `check` and `policy` of docs/guide/scheduling/scaling.md, with their
 * defaults. */
struct nomad_scale_check {
    uint32_t size;
    const char *name, *source, *query, *group, *strategy; /* never NULL */
    nomad_map config;                                     /* settings of the strategy */
    /* The query covers `window_ns`, and ends `offset_ns` before the evaluation. */
    int64_t window_ns, offset_ns;
    bool fails; /* an error of this check prevents any change */
};
struct nomad_scale_policy {
    uint32_t size;
    int64_t interval_ns;       /* pause between two evaluations */
    int64_t cooldown_ns;       /* pause after a decrease */
    int64_t cooldown_up_ns;    /* pause after an increase */
    const char *target;        /* NULL if the policy has no block `target` */
    nomad_map target_config;   /* settings in that block */
    int64_t drain_deadline_ns; /* deadline of the drain before a node is removed */
    uint32_t check_count;      /* at most NOMAD_POLICY_CHECKS_MAX */
    const struct nomad_scale_check **checks;
    size_t memory_bytes; /* that policy_free() releases */
};

/* A task group. A request needs only the three names. */
struct nomad_scale_group {
    uint32_t size;
    const char *ns, *job, *name;
    int64_t count;             /* number of allocations that the job requests */
    uint64_t job_modify_index; /* for EnforceIndex in a request that scales the job */
    int64_t changed_ns;        /* Unix time at which the group was last scaled, or 0 */
    bool has_grown;            /* that change was an increase */
};

/* The resources that a node offers, and those that its allocations reserve. */
struct nomad_node_load {
    uint32_t size;
    const char *id, *node_class, *datacenter, *node_pool;
    bool is_eligible; /* the scheduler can place allocations on the node */
    int64_t cpu_mhz, memory_mb, allocated_cpu_mhz, allocated_memory_mb;
    /* Allocations that were stopped or must migrate, and whose tasks still run. */
    int64_t stopping_count;
};

struct nomad_session;

/* The rules of struct nomad_session apply. An item is valid during its callback. */
struct nomad_scaling_services {
    uint32_t size;
    /* Parses the JSON of a block `policy`. The caller frees the result. */
    int (*policy_parse)(const char *json, struct nomad_scale_policy **ret);
    void (*policy_free)(struct nomad_scale_policy *policy); /* ignores NULL */
    /* Reports the group if its count can change now: the job is neither stopped nor
     * being deployed, and the cluster accepts changes of jobs. For a periodic job,
     * reports this group of each unfinished launch. */
    int (*list_groups)(const struct nomad_session *session,
                       const struct nomad_scale_group *group,
                       void (*item)(void *ref, const struct nomad_scale_group *group),
                       void *ref);
    /* Reports each node that is not down. */
    int (*list_nodes)(const struct nomad_session *session,
                      void (*item)(void *ref, const struct nomad_node_load *node),
                      void *ref);
    /* Answers a query of the source `nomad-apm` with at most one sample. */
    int (*measure_group)(const struct nomad_session *session,
                         const struct nomad_scale_group *group,
                         const struct nomad_measure *request);
    /* These functions call the configured scaling plugin that provides the source,
     * strategy or target. They return -ENOENT if there is none. */
    int (*measure)(const struct nomad_session *session,
                   const struct nomad_measure *request);
    int (*decide)(const struct nomad_session *session, struct nomad_decide *decision);
    int (*status)(const struct nomad_session *session, const char *target,
                  const nomad_map *config, struct nomad_scale_status *ret);
    int (*scale)(const struct nomad_session *session, const struct nomad_scale *request);
};

#ifdef __cplusplus
}
#endif

#endif
