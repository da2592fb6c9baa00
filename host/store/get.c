/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the typed read functions of store.h, such as store_job(). Each function
 * selects an index and the parts of its key. */
#include "store/internal.h"

static struct store_iter index_scan(const struct store *store, enum store_index_id ix)
{
    return (struct store_iter){ .store = store,
                                .tree = &store->tree[ix],
                                .def = &store_defs[ix] };
}

struct store_iter store_scan(const struct store *store, enum store_index_id ix, size_t n,
                             const char *left, const char *right, const char *prefix)
{
    struct store_iter it = index_scan(store, ix);

    assert(n <= 2);
    it.n = n;
    it.part[0].s = nm_s(left);
    it.part[1].s = nm_s(right);
    it.prefix = nm_empty(prefix) ? NULL : prefix;
    return it;
}

/* Returns the only row with these leading parts, or NULL. */
static const void *index_get_row(const struct store *store, enum store_index_id ix,
                                 size_t n, const char *left, const char *right)
{
    const struct store_index_def *definition = &store_defs[ix];
    struct store_iter it;
    const void *row;

    if (!store->tree[ix].count)
        return NULL;
    if (definition->primary && n == definition->n && n &&
        (row = recent_find(store->recent, definition->table, nm_s(left),
                           n == 2 ? nm_s(right) : NULL)))
        return row;
    it = store_scan(store, ix, n, left, right, NULL);
    return iter_next_row(&it);
}

/* Like index_get_row(), but returns the object of the row. */
static const void *index_get_only(const struct store *store, enum store_index_id ix,
                                  size_t n, const char *left, const char *right)
{
    const void *row = index_get_row(store, ix, n, left, right);

    return row && store_defs[ix].table == STORE_ALLOCS ? store_alloc_open(row) : row;
}

static const void *index_get_version(const struct store *store, enum store_index_id ix,
                                     const char *ns, const char *id, uint64_t version)
{
    struct store_iter it = store_scan(store, ix, 2, ns, id, NULL);

    it.n = 3;
    it.part[2].u = version;
    return store_next(&it);
}

/* Iterates over the rows of one namespace, or of all. With all namespaces, `prefix` is
 * ignored, because the index is sorted by namespace first: the caller must filter the
 * rows by their ID. */
static struct store_iter index_scan_namespace(const struct store *store,
                                              enum store_index_id ix, const char *ns,
                                              const char *prefix)
{
    if (nm_empty(ns) || nm_streq(ns, "*"))
        return store_scan(store, ix, 0, NULL, NULL, NULL);
    return store_scan(store, ix, 1, ns, NULL, prefix);
}

/* ---- one object -------------------------------------------------------------------- */

const struct nm_node *store_node(const struct store *store, const char *id)
{
    return index_get_only(store, STORE_BY_NODES, 1, id, NULL);
}

bool store_node_is_disconnected(const struct nm_node *node)
{
    return node && nm_state_is(node->status, NM_NODE_DISCONNECTED);
}

const struct nm_acl_policy *store_acl_policy(const struct store *store, const char *name)
{
    return index_get_only(store, STORE_BY_ACL_POLICIES, 1, name, NULL);
}

const struct nm_acl_token *store_acl_token(const struct store *store,
                                           const char *accessor_id)
{
    return index_get_only(store, STORE_BY_ACL_TOKENS, 1, accessor_id, NULL);
}

const struct nm_acl_token *store_acl_token_by_secret(const struct store *store,
                                                     const char *secret_id)
{
    return nm_empty(secret_id)
               ? NULL
               : index_get_only(store, STORE_ACL_TOKENS_BY_SECRET, 1, secret_id, NULL);
}

const struct nm_acl_role *store_acl_role(const struct store *store, const char *id)
{
    return index_get_only(store, STORE_BY_ACL_ROLES, 1, id, NULL);
}

const struct nm_acl_role *store_acl_role_by_name(const struct store *store,
                                                 const char *name)
{
    return index_get_only(store, STORE_ACL_ROLES_BY_NAME, 1, name, NULL);
}

const struct nm_acl_auth_method *store_acl_auth_method(const struct store *store,
                                                       const char *name)
{
    return index_get_only(store, STORE_BY_ACL_AUTH_METHODS, 1, name, NULL);
}

const struct nm_acl_binding_rule *store_acl_binding_rule(const struct store *store,
                                                         const char *id)
{
    return index_get_only(store, STORE_BY_ACL_BINDING_RULES, 1, id, NULL);
}

const struct nm_one_time_token *store_one_time_token(const struct store *store,
                                                     const char *secret_id)
{
    return index_get_only(store, STORE_BY_ONE_TIME_TOKENS, 1, secret_id, NULL);
}

const struct nm_node_pool *store_node_pool(const struct store *store, const char *name)
{
    return index_get_only(store, STORE_BY_NODE_POOLS, 1, name, NULL);
}

const struct nm_namespace *store_namespace(const struct store *store, const char *name)
{
    return index_get_only(store, STORE_BY_NAMESPACES, 1, name, NULL);
}

const struct nm_sentinel_policy *store_sentinel_policy(const struct store *store,
                                                       const char *name)
{
    return index_get_only(store, STORE_BY_SENTINEL_POLICIES, 1, name, NULL);
}

const struct nm_recommendation *store_recommendation(const struct store *store,
                                                     const char *id)
{
    return index_get_only(store, STORE_BY_RECOMMENDATIONS, 1, id, NULL);
}

const struct nm_quota_spec *store_quota(const struct store *store, const char *name)
{
    return index_get_only(store, STORE_BY_QUOTAS, 1, name, NULL);
}

const struct nm_eval *store_eval(const struct store *store, const char *id)
{
    return index_get_only(store, STORE_BY_EVALS, 1, id, NULL);
}

const struct nm_alloc *store_alloc(const struct store *store, const char *id)
{
    return index_get_only(store, STORE_BY_ALLOCS, 1, id, NULL);
}

const struct store_alloc *store_alloc_record(const struct store *store, const char *id)
{
    return index_get_row(store, STORE_BY_ALLOCS, 1, id, NULL);
}

const struct nm_deployment *store_deployment(const struct store *store, const char *id)
{
    return index_get_only(store, STORE_BY_DEPLOYMENTS, 1, id, NULL);
}

const struct nm_scaling_policy *store_scaling_policy(const struct store *store,
                                                     const char *id)
{
    return index_get_only(store, STORE_BY_SCALING_POLICIES, 1, id, NULL);
}

const struct nm_task_group_host_volume_claim *
store_volume_claim(const struct store *store, const char *id)
{
    return index_get_only(store, STORE_BY_VOLUME_CLAIMS, 1, id, NULL);
}

const struct nm_wrapped_root_keys *store_root_key(const struct store *store,
                                                  const char *id)
{
    return index_get_only(store, STORE_BY_ROOT_KEYS, 1, id, NULL);
}

const struct nm_job *store_job(const struct store *store, const char *ns, const char *id)
{
    return index_get_only(store, STORE_BY_JOBS, 2, ns, id);
}

const struct nm_job_summary *store_summary(const struct store *store, const char *ns,
                                           const char *id)
{
    return index_get_only(store, STORE_BY_JOB_SUMMARIES, 2, ns, id);
}

const struct nm_periodic_launch *store_periodic_launch(const struct store *store,
                                                       const char *ns, const char *id)
{
    return index_get_only(store, STORE_BY_PERIODIC_LAUNCHES, 2, ns, id);
}

const struct nm_job_scaling_events *store_scaling_events(const struct store *store,
                                                         const char *ns, const char *id)
{
    return index_get_only(store, STORE_BY_SCALING_EVENTS, 2, ns, id);
}

const struct nm_service_registration *store_service(const struct store *store,
                                                    const char *ns, const char *id)
{
    return index_get_only(store, STORE_BY_SERVICES, 2, ns, id);
}

const struct nm_variable_encrypted *store_variable(const struct store *store,
                                                   const char *ns, const char *path)
{
    return index_get_only(store, STORE_BY_VARIABLES, 2, ns, path);
}

const struct nm_node *store_node_by_secret(const struct store *store,
                                           const char *secret_id)
{
    return index_get_only(store, STORE_NODES_BY_SECRET, 1, secret_id, NULL);
}

const struct nm_alloc_tombstone *store_alloc_tombstone(const struct store *store,
                                                       const char *id)
{
    return index_get_only(store, STORE_BY_ALLOC_TOMBSTONES, 1, nm_s(id), NULL);
}

const struct nm_node_tombstone *store_node_tombstone(const struct store *store,
                                                     const char *id)
{
    return index_get_only(store, STORE_BY_NODE_TOMBSTONES, 1, nm_s(id), NULL);
}

const struct nm_machine_ban *store_machine_ban(const struct store *store,
                                               const char *machine_id)
{
    return index_get_only(store, STORE_BY_MACHINE_BANS, 1, nm_s(machine_id), NULL);
}

const struct nm_job *store_job_version(const struct store *store, const char *ns,
                                       const char *id, uint64_t version)
{
    return index_get_version(store, STORE_BY_JOB_VERSIONS, ns, id, version);
}

const struct nm_job_submission *store_submission(const struct store *store,
                                                 const char *ns, const char *id,
                                                 uint64_t version)
{
    return index_get_version(store, STORE_BY_JOB_SUBMISSIONS, ns, id, version);
}

const struct nm_csi_volume *store_csi_volume(const struct store *store, const char *ns,
                                             const char *id)
{
    return index_get_only(store, STORE_BY_CSI_VOLUMES, 2, ns, id);
}

const struct nm_csi_plugin *store_csi_plugin(const struct store *store, const char *id)
{
    return index_get_only(store, STORE_BY_CSI_PLUGINS, 1, id, NULL);
}

const struct nm_rollout *store_rollout(const struct store *store, const char *ns,
                                       const char *id, uint64_t version)
{
    return index_get_version(store, STORE_BY_ROLLOUTS, ns, id, version);
}

const struct nm_region_outage *store_region_outage(const struct store *store,
                                                   const char *region)
{
    return index_get_only(store, STORE_BY_REGION_OUTAGES, 1, region, NULL);
}

const struct nm_job_health *store_job_health(const struct store *store, const char *ns,
                                             const char *id)
{
    return index_get_only(store, STORE_BY_JOB_HEALTH, 2, ns, id);
}

const struct nm_job_order *store_job_order(const struct store *store, const char *ns,
                                           const char *id)
{
    return index_get_only(store, STORE_BY_JOB_ORDERS, 2, ns, id);
}

const struct nm_queued_job *store_queued_job(const struct store *store, const char *ns,
                                             const char *id)
{
    return index_get_only(store, STORE_BY_QUEUED_JOBS, 2, ns, id);
}

bool store_job_is_queued(const struct store *store, const struct nm_job *job)
{
    const struct nm_queued_job *queued_job =
        nm_empty(job->parent_id) ? NULL
                                 : store_queued_job(store, job->namespace, job->id);

    return queued_job && !nm_empty(queued_job->waits_in);
}

const struct nm_kept_variable *store_kept_variable(const struct store *store,
                                                   const char *ns, const char *path,
                                                   const char *job_id)
{
    struct store_iter it =
        store_scan(store, STORE_BY_KEPT_VARIABLES, 2, ns, path, job_id);
    const struct nm_kept_variable *variable = store_next(&it);

    return variable && nm_streq(variable->job_id, job_id) ? variable : NULL;
}

const struct nm_kept_variable *
store_variable_substitute(const struct store *store,
                          const struct nm_variable_encrypted *variable,
                          const char *job_id)
{
    const struct nm_kept_variable *kept_variable =
        store_kept_variable(store, variable->namespace, variable->path, job_id);

    return kept_variable && kept_variable->rejected_index &&
                   kept_variable->rejected_time == variable->modify_time
               ? kept_variable
               : NULL;
}

const struct nm_job_failover *store_job_failover(const struct store *store,
                                                 const char *ns, const char *id)
{
    return index_get_only(store, STORE_BY_JOB_FAILOVERS, 2, ns, id);
}

const struct nm_scheduler_configuration *store_scheduler_config(const struct store *store)
{
    const void *o = index_get_only(store, STORE_BY_SCHEDULER_CONFIG, 0, NULL, NULL);

    return o ? o : store->scheduler_default;
}

const struct nm_autopilot_config *store_autopilot_config(const struct store *store)
{
    const void *o = index_get_only(store, STORE_BY_AUTOPILOT_CONFIG, 0, NULL, NULL);

    return o ? o : store->autopilot_default;
}

const struct nm_cluster_metadata *store_cluster_meta(const struct store *store)
{
    return index_get_only(store, STORE_BY_CLUSTER_META, 0, NULL, NULL);
}

const struct nm_deployment *store_latest_deployment(const struct store *store,
                                                    const char *ns, const char *job)
{
    struct store_iter it = store_deployments_by_job(store, ns, job);

    store_iter_reverse(&it);
    return store_next(&it);
}

/* ---- many objects ------------------------------------------------------------------ */

struct store_iter store_nodes(const struct store *store, const char *prefix)
{
    return store_scan(store, STORE_BY_NODES, 0, NULL, NULL, prefix);
}

struct store_iter store_node_pools(const struct store *store, const char *prefix)
{
    return store_scan(store, STORE_BY_NODE_POOLS, 0, NULL, NULL, prefix);
}

struct store_iter store_namespaces(const struct store *store, const char *prefix)
{
    return store_scan(store, STORE_BY_NAMESPACES, 0, NULL, NULL, prefix);
}

struct store_iter store_sentinel_policies(const struct store *store, const char *prefix)
{
    return store_scan(store, STORE_BY_SENTINEL_POLICIES, 0, NULL, NULL, prefix);
}

struct store_iter store_recommendations(const struct store *store, const char *ns,
                                        const char *job)
{
    return store_scan(store, STORE_RECOMMENDATIONS_BY_JOB, ns ? 2 : 0, ns, job, NULL);
}

struct store_iter store_quotas(const struct store *store, const char *prefix)
{
    return store_scan(store, STORE_BY_QUOTAS, 0, NULL, NULL, prefix);
}

struct store_iter store_namespaces_by_quota(const struct store *store, const char *quota)
{
    return store_scan(store, STORE_NAMESPACES_BY_QUOTA, 1, quota, NULL, NULL);
}

struct store_iter store_evals(const struct store *store, const char *prefix)
{
    return store_scan(store, STORE_BY_EVALS, 0, NULL, NULL, prefix);
}

struct store_iter store_allocs(const struct store *store, const char *prefix)
{
    return store_scan(store, STORE_BY_ALLOCS, 0, NULL, NULL, prefix);
}

struct store_iter store_deployments(const struct store *store, const char *prefix)
{
    return store_scan(store, STORE_BY_DEPLOYMENTS, 0, NULL, NULL, prefix);
}

struct store_iter store_scaling_policies(const struct store *store, const char *prefix)
{
    return store_scan(store, STORE_BY_SCALING_POLICIES, 0, NULL, NULL, prefix);
}

struct store_iter store_jobs(const struct store *store, const char *ns,
                             const char *prefix)
{
    return index_scan_namespace(store, STORE_BY_JOBS, ns, prefix);
}

struct store_iter store_summaries(const struct store *store, const char *ns,
                                  const char *prefix)
{
    return index_scan_namespace(store, STORE_BY_JOB_SUMMARIES, ns, prefix);
}

struct store_iter store_variables(const struct store *store, const char *ns,
                                  const char *prefix)
{
    return index_scan_namespace(store, STORE_BY_VARIABLES, ns, prefix);
}

struct store_iter store_nodes_by_pool(const struct store *store, const char *pool)
{
    return store_scan(store, STORE_NODES_BY_POOL, 1, pool, NULL, NULL);
}

struct store_iter store_jobs_by_pool(const struct store *store, const char *pool)
{
    return store_scan(store, STORE_JOBS_BY_POOL, 1, pool, NULL, NULL);
}

struct store_iter store_jobs_by_type(const struct store *store, const char *type)
{
    return store_scan(store, STORE_JOBS_BY_TYPE, 1, type, NULL, NULL);
}

struct store_iter store_jobs_by_parent(const struct store *store, const char *parent)
{
    return store_scan(store, STORE_JOBS_BY_PARENT, 1, parent, NULL, NULL);
}

struct store_iter store_evals_by_status(const struct store *store, const char *status)
{
    return store_scan(store, STORE_EVALS_BY_STATUS, 1, status, NULL, NULL);
}

struct store_iter store_job_evals_by_status(const struct store *store, const char *ns,
                                            const char *job, const char *status,
                                            const char *trigger)
{
    struct store_iter it = store_scan(store, STORE_EVALS_BY_STATUS, 2, status, job, NULL);

    it.part[it.n++].s = nm_s(ns);
    if (trigger)
        it.part[it.n++].s = trigger;
    return it;
}

struct store_iter store_allocs_by_node(const struct store *store, const char *node_id)
{
    return store_scan(store, STORE_ALLOCS_BY_NODE, 1, node_id, NULL, NULL);
}

struct store_iter store_allocs_by_eval(const struct store *store, const char *eval_id)
{
    return store_scan(store, STORE_ALLOCS_BY_EVAL, 1, eval_id, NULL, NULL);
}

struct store_iter store_allocs_by_deployment(const struct store *store, const char *id)
{
    return store_scan(store, STORE_ALLOCS_BY_DEPLOYMENT, 1, id, NULL, NULL);
}

struct store_iter store_services_by_alloc(const struct store *store, const char *alloc_id)
{
    return store_scan(store, STORE_SERVICES_BY_ALLOC, 1, alloc_id, NULL, NULL);
}

struct store_iter store_services_by_node(const struct store *store, const char *node_id)
{
    return store_scan(store, STORE_SERVICES_BY_NODE, 1, node_id, NULL, NULL);
}

struct store_iter store_jobs_by_modify(const struct store *store)
{
    return store_scan(store, STORE_JOBS_BY_MODIFY, 0, NULL, NULL, NULL);
}

struct store_iter store_evals_by_create(const struct store *store)
{
    return store_scan(store, STORE_EVALS_BY_CREATE, 0, NULL, NULL, NULL);
}

struct store_iter store_allocs_by_create(const struct store *store)
{
    return store_scan(store, STORE_ALLOCS_BY_CREATE, 0, NULL, NULL, NULL);
}

struct store_iter store_deployments_by_create(const struct store *store)
{
    return store_scan(store, STORE_DEPLOYMENTS_BY_CREATE, 0, NULL, NULL, NULL);
}

struct store_iter store_root_keys(const struct store *store)
{
    return store_scan(store, STORE_BY_ROOT_KEYS, 0, NULL, NULL, NULL);
}

struct store_iter store_job_versions(const struct store *store, const char *ns,
                                     const char *id)
{
    return store_scan(store, STORE_BY_JOB_VERSIONS, 2, ns, id, NULL);
}

struct store_iter store_submissions(const struct store *store, const char *ns,
                                    const char *id)
{
    return store_scan(store, STORE_BY_JOB_SUBMISSIONS, 2, ns, id, NULL);
}

struct store_iter store_evals_by_job(const struct store *store, const char *ns,
                                     const char *job)
{
    return store_scan(store, STORE_EVALS_BY_JOB, 2, ns, job, NULL);
}

struct store_iter store_allocs_by_job(const struct store *store, const char *ns,
                                      const char *job)
{
    return store_scan(store, STORE_ALLOCS_BY_JOB, 2, ns, job, NULL);
}

struct store_iter store_deployments_by_job(const struct store *store, const char *ns,
                                           const char *job)
{
    return store_scan(store, STORE_DEPLOYMENTS_BY_JOB, 2, ns, job, NULL);
}

const struct nm_authority *store_authority(const struct store *store)
{
    return index_get_only(store, STORE_BY_AUTHORITY, 0, NULL, NULL);
}

struct store_iter store_intentions(const struct store *store, const char *ns,
                                   const char *destination)
{
    return store_scan(store, STORE_BY_INTENTIONS, destination ? 2 : ns != NULL, ns,
                      destination, NULL);
}

const struct nm_intention *store_intention(const struct store *store, const char *ns,
                                           const char *destination, const char *source_ns,
                                           const char *source)
{
    struct store_iter it = store_intentions(store, nm_s(ns), nm_s(destination));
    const struct nm_intention *intention;

    while ((intention = store_next(&it)) != NULL)
        if (nm_streq(intention->source_namespace, source_ns) &&
            nm_streq(intention->source, source))
            break;
    return intention;
}

struct store_iter store_services_by_name(const struct store *store, const char *ns,
                                         const char *name)
{
    return store_scan(store, STORE_SERVICES_BY_NAME, 2, ns, name, NULL);
}

struct store_iter store_services_by_job(const struct store *store, const char *ns,
                                        const char *job)
{
    return store_scan(store, STORE_SERVICES_BY_JOB, 2, ns, job, NULL);
}
