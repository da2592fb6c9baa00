/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the checks of jobs and volumes against the rules of their namespace. */
#ifndef JOBSPEC_GOVERNANCE_H
#define JOBSPEC_GOVERNANCE_H

#include "model/model.h"

/* The configurations of a namespace for node pools, Vault and Consul have the same
 * members: a default name, and patterns of allowed or denied names. */
struct namespace_choice {
    const char *default_; /* NULL or "": "default" */
    nomad_strings allowed, denied;
};
#define NAMESPACE_CHOICE(conf)                                                           \
    ((conf) ? (struct namespace_choice){ (conf)->default_, (conf)->allowed,              \
                                         (conf)->denied }                                \
            : (struct namespace_choice){ 0 })
/* Returns true if the task can get the node's network, whatever the default of its driver
 * is. A variable counts, because only the client knows its value. */
bool jobspec_task_implies_host_mode(const struct nm_task_group *group,
                                    const struct nm_task *task);
/* Returns true if the task's "ports" or "port_map" contains the label. Any thread can
 * call this function. (ports.c) */
bool jobspec_task_lists_port(const struct nm_task *task, const char *label);
enum service_task {
    SERVICE_TASK_DECLARED,   /* The service names its task, or has a check. */
    SERVICE_TASK_LISTS_PORT, /* At least one main task lists the port. */
    SERVICE_TASK_ONLY_MAIN,
    SERVICE_TASK_UNKNOWN, /* Each of several main tasks can listen. */
};
/* Returns how a node knows which task listens for a service of the group: the first value
 * that applies. Any thread can call this function. (ports.c) */
enum service_task jobspec_service_identify_task(const struct nm_service *service,
                                                const struct nm_task_group *group);
/* Returns true if the task leaves the network of its group with network_mode, and its
 * engine publishes the port with this label for TCP. Variables give false, and so does a
 * static port that the engine can ignore. `has_address` is true if the driver has
 * reported an address of the container, and `always_publishes` if it declares that its
 * engine ignores no port. (ports.c) */
bool jobspec_task_publishes_port(const struct nm_task_group *group,
                                 const struct nm_task *task, const char *label,
                                 bool has_address, bool always_publishes);
/* Adds an error message for everything that the job uses and its namespace does not
 * allow. `network_drivers` are known to give each task its own network by default. */
void job_check_governance(struct nm_arena *arena, const struct nm_namespace *ns,
                          const struct nm_job *job, const nomad_strings *network_drivers,
                          nomad_strings *errors);
/* Sets the default clusters of a namespace where the job names none. Clients send
 * "default" for a missing name, so this name is replaced, too. An empty `vault` or
 * `consul` argument changes nothing. */
void job_set_default_clusters(struct nm_job *job, const char *vault, const char *consul);
/* Returns the Consul cluster for templates of tasks without a consul block, or "" if the
 * namespace denies this cluster. */
const char *namespace_get_template_cluster(const struct nm_namespace *ns);
/* Stores that cluster in the tasks, as NM_TEMPLATE_CLUSTER_VARIABLE. */
void job_set_template_cluster(struct nm_job *job, const char *cluster,
                              struct nm_arena *arena);
/* Returns whether jobs and volumes of the namespace can use this node pool. */
bool namespace_allows_pool(const struct nm_namespace *ns, const char *pool);

/* The key in the metadata of a node that lists the namespaces whose work the node
 * accepts. Commas separate the names. "*" or a missing key means all namespaces. */
#define JOBSPEC_NODE_NAMESPACES "nomad.namespaces"
/* The reason in a placement failure, for a node that does not accept the namespace. */
#define JOBSPEC_NAMESPACE_REFUSED                                                        \
    "namespace is listed in the node's metadata " JOBSPEC_NODE_NAMESPACES

bool jobspec_node_accepts_namespace(const struct nm_node *node, const char *namespace);
/* Returns how many volumes of a CSI plugin the namespace can have on the node. No quota
 * counts them, so a namespace that cannot preempt others leaves them a quarter. The use
 * of others does not change the result, so that they cannot prevent a replacement. */
int64_t jobspec_node_get_volume_share(const struct nm_node *node, const char *plugin,
                                      const char *namespace);
/* Returns true if `job` can stop allocations of `victim` on a node. Each job chooses its
 * own priority, so only the jobs of `namespaces` can preempt those of other namespaces.
 * Pass the node's attribute NM_PREEMPTION_NAMESPACES, or NULL for all namespaces. */
bool jobspec_job_can_preempt(const struct nm_job *job, const struct nm_job *victim,
                             const char *namespaces);

#endif
