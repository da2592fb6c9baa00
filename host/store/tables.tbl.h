/* SPDX-License-Identifier: Apache-2.0 */
/* Lists all tables of the state and all their indexes.
 *
 *   T(ID, object, "name", n, parts...)     a table and its primary key; "name" is the one
 *                                          that Nomad uses in its own index table
 *   X(ID, TABLE, object, flags, n, parts...)  another ordered index of a table
 *
 * A part is P(object, member, kind). Kinds: STR is a string in ascending byte order, U64
 * an ascending number, DOWN a descending number. The parts together must be unique, so
 * each index ends with the parts of the primary key. The flag OPT excludes rows whose
 * first part is "".
 *
 * An index costs 8 bytes per row: the trees store pointers to the objects and compare
 * their members. To add a table or an index, only add a row here. */
T(NODES, nm_node, "nodes", 1, P(nm_node, id, STR))
T(NODE_POOLS, nm_node_pool, "node_pools", 1, P(nm_node_pool, name, STR))
T(NAMESPACES, nm_namespace, "namespaces", 1, P(nm_namespace, name, STR))
T(QUOTAS, nm_quota_spec, "quota_spec", 1, P(nm_quota_spec, name, STR))
T(SENTINEL_POLICIES, nm_sentinel_policy, "sentinel_policy", 1,
  P(nm_sentinel_policy, name, STR))
T(RECOMMENDATIONS, nm_recommendation, "recommendations", 1, P(nm_recommendation, id, STR))
T(JOBS, nm_job, "jobs", 2, P(nm_job, namespace, STR), P(nm_job, id, STR))
T(JOB_VERSIONS, nm_job, "job_version", 3, P(nm_job, namespace, STR), P(nm_job, id, STR),
  P(nm_job, version, DOWN))
T(JOB_SUMMARIES, nm_job_summary, "job_summary", 2, P(nm_job_summary, namespace, STR),
  P(nm_job_summary, job_id, STR))
T(JOB_SUBMISSIONS, nm_job_submission, "job_submission", 3,
  P(nm_job_submission, namespace, STR), P(nm_job_submission, job_id, STR),
  P(nm_job_submission, version, DOWN))
T(PERIODIC_LAUNCHES, nm_periodic_launch, "periodic_launch", 2,
  P(nm_periodic_launch, namespace, STR), P(nm_periodic_launch, id, STR))
T(EVALS, nm_eval, "evals", 1, P(nm_eval, id, STR))
T(ALLOCS, nm_alloc, "allocs", 1, P(store_alloc, id, STR))
T(DEPLOYMENTS, nm_deployment, "deployment", 1, P(nm_deployment, id, STR))
T(SCALING_POLICIES, nm_scaling_policy, "scaling_policy", 1, P(nm_scaling_policy, id, STR))
T(SCALING_EVENTS, nm_job_scaling_events, "scaling_event", 2,
  P(nm_job_scaling_events, namespace, STR), P(nm_job_scaling_events, job_id, STR))
T(SERVICES, nm_service_registration, "service_registrations", 2,
  P(nm_service_registration, namespace, STR), P(nm_service_registration, id, STR))
T(VARIABLES, nm_variable_encrypted, "variables", 2,
  P(nm_variable_encrypted, namespace, STR), P(nm_variable_encrypted, path, STR))
T(ROOT_KEYS, nm_wrapped_root_keys, "root_keys", 1, P(nm_wrapped_root_keys, key_id, STR))
T(HOST_VOLUMES, nm_host_volume, "host_volumes", 2, P(nm_host_volume, namespace, STR),
  P(nm_host_volume, id, STR))
T(CSI_VOLUMES, nm_csi_volume, "csi_volumes", 2, P(nm_csi_volume, namespace, STR),
  P(nm_csi_volume, id, STR))
T(CSI_PLUGINS, nm_csi_plugin, "csi_plugins", 1, P(nm_csi_plugin, id, STR))
T(ACL_POLICIES, nm_acl_policy, "acl_policy", 1, P(nm_acl_policy, name, STR))
T(ACL_TOKENS, nm_acl_token, "acl_token", 1, P(nm_acl_token, accessor_id, STR))
T(ACL_ROLES, nm_acl_role, "acl_roles", 1, P(nm_acl_role, id, STR))
T(ACL_AUTH_METHODS, nm_acl_auth_method, "acl_auth_methods", 1,
  P(nm_acl_auth_method, name, STR))
T(ACL_BINDING_RULES, nm_acl_binding_rule, "acl_binding_rules", 1,
  P(nm_acl_binding_rule, id, STR))
T(ONE_TIME_TOKENS, nm_one_time_token, "one_time_token", 1,
  P(nm_one_time_token, one_time_secret_id, STR))
/* This table has no rows. Its index is that of the entry that created the first token. */
T(ACL_BOOTSTRAP, nm_empty, "acl_token_bootstrap", 0, P_NONE)
T(VOLUME_CLAIMS, nm_task_group_host_volume_claim, "task_volume", 1,
  P(nm_task_group_host_volume_claim, id, STR))
/* Deployments of a job version across several regions. */
T(ROLLOUTS, nm_rollout, "rollouts", 3, P(nm_rollout, namespace, STR),
  P(nm_rollout, job_id, STR), P(nm_rollout, version, DOWN))
/* Regions to which the contact was lost, and jobs that run in other regions meanwhile. */
T(REGION_OUTAGES, nm_region_outage, "region_outages", 1, P(nm_region_outage, region, STR))
T(JOB_FAILOVERS, nm_job_failover, "job_failovers", 2, P(nm_job_failover, namespace, STR),
  P(nm_job_failover, job_id, STR))
/* Tables with a single row have no key. */
T(SCHEDULER_CONFIG, nm_scheduler_configuration, "scheduler_config", 0, P_NONE)
T(AUTOPILOT_CONFIG, nm_autopilot_config, "autopilot-config", 0, P_NONE)
T(CLUSTER_META, nm_cluster_metadata, "cluster_meta", 0, P_NONE)
/* The authority for certificates of tasks, and the rules of the service mesh. */
T(AUTHORITY, nm_authority, "authority", 0, P_NONE)
T(INTENTIONS, nm_intention, "intentions", 4, P(nm_intention, namespace, STR),
  P(nm_intention, destination, STR), P(nm_intention, source_namespace, STR),
  P(nm_intention, source, STR))
/* What the groups of a job wait for, and the children of jobs with max_running. */
T(JOB_ORDERS, nm_job_order, "job_orders", 2, P(nm_job_order, namespace, STR),
  P(nm_job_order, job_id, STR))
T(QUEUED_JOBS, nm_queued_job, "queued_jobs", 2, P(nm_queued_job, namespace, STR),
  P(nm_queued_job, job_id, STR))
/* Earlier values of variables, for auto_revert. */
T(KEPT_VARIABLES, nm_kept_variable, "kept_variables", 3,
  P(nm_kept_variable, namespace, STR), P(nm_kept_variable, path, STR),
  P(nm_kept_variable, job_id, STR))
T(MACHINE_BANS, nm_machine_ban, "machine_bans", 1, P(nm_machine_ban, machine_id, STR))
T(NODE_TOMBSTONES, nm_node_tombstone, "node_tombstones", 1, P(nm_node_tombstone, id, STR))
T(ALLOC_TOMBSTONES, nm_alloc_tombstone, "alloc_tombstones", 1,
  P(nm_alloc_tombstone, id, STR))
T(JOB_HEALTH, nm_job_health, "job_health", 2, P(nm_job_health, namespace, STR),
  P(nm_job_health, job_id, STR))

X(ACL_TOKENS_BY_SECRET, ACL_TOKENS, nm_acl_token, OPT, 2, P(nm_acl_token, secret_id, STR),
  P(nm_acl_token, accessor_id, STR))
X(ACL_TOKENS_BY_CREATE, ACL_TOKENS, nm_acl_token, 0, 2,
  P(nm_acl_token, create_index, U64), P(nm_acl_token, accessor_id, STR))
X(ACL_ROLES_BY_NAME, ACL_ROLES, nm_acl_role, 0, 2, P(nm_acl_role, name, STR),
  P(nm_acl_role, id, STR))
X(NAMESPACES_BY_QUOTA, NAMESPACES, nm_namespace, OPT, 2, P(nm_namespace, quota, STR),
  P(nm_namespace, name, STR))
X(RECOMMENDATIONS_BY_JOB, RECOMMENDATIONS, nm_recommendation, 0, 3,
  P(nm_recommendation, namespace, STR), P(nm_recommendation, job_id, STR),
  P(nm_recommendation, id, STR))
X(NODES_BY_SECRET, NODES, nm_node, OPT, 2, P(nm_node, secret_id, STR),
  P(nm_node, id, STR))
X(NODES_BY_MACHINE, NODES, nm_node, OPT, 2, P(nm_node, machine_id, STR),
  P(nm_node, id, STR))
X(NODES_BY_POOL, NODES, nm_node, 0, 2, P(nm_node, node_pool, STR), P(nm_node, id, STR))
X(HOST_VOLUMES_BY_NODE, HOST_VOLUMES, nm_host_volume, 0, 3,
  P(nm_host_volume, node_id, STR), P(nm_host_volume, namespace, STR),
  P(nm_host_volume, id, STR))
X(CSI_VOLUMES_BY_PLUGIN, CSI_VOLUMES, nm_csi_volume, 0, 3,
  P(nm_csi_volume, plugin_id, STR), P(nm_csi_volume, namespace, STR),
  P(nm_csi_volume, id, STR))
X(CSI_VOLUMES_BY_EXTERNAL_ID, CSI_VOLUMES, nm_csi_volume, 0, 3,
  P(nm_csi_volume, external_id, STR), P(nm_csi_volume, namespace, STR),
  P(nm_csi_volume, id, STR))
X(VOLUME_CLAIMS_BY_JOB, VOLUME_CLAIMS, nm_task_group_host_volume_claim, 0, 3,
  P(nm_task_group_host_volume_claim, namespace, STR),
  P(nm_task_group_host_volume_claim, job_id, STR),
  P(nm_task_group_host_volume_claim, id, STR))
X(JOBS_BY_POOL, JOBS, nm_job, 0, 3, P(nm_job, node_pool, STR), P(nm_job, namespace, STR),
  P(nm_job, id, STR))
X(JOBS_BY_TYPE, JOBS, nm_job, 0, 3, P(nm_job, type, STR), P(nm_job, namespace, STR),
  P(nm_job, id, STR))
X(JOBS_BY_PARENT, JOBS, nm_job, OPT, 3, P(nm_job, parent_id, STR),
  P(nm_job, namespace, STR), P(nm_job, id, STR))
X(JOBS_BY_TOKEN, JOBS, nm_job, OPT, 4, P(nm_job, dispatch_idempotency_token, STR),
  P(nm_job, namespace, STR), P(nm_job, parent_id, STR), P(nm_job, id, STR))
X(KEPT_VARIABLES_BY_JOB, KEPT_VARIABLES, nm_kept_variable, 0, 3,
  P(nm_kept_variable, namespace, STR), P(nm_kept_variable, job_id, STR),
  P(nm_kept_variable, path, STR))
X(JOB_HEALTH_BY_STATE, JOB_HEALTH, nm_job_health, 0, 4, P(nm_job_health, state, STR),
  P(nm_job_health, parent_id, STR), P(nm_job_health, namespace, STR),
  P(nm_job_health, job_id, STR))
X(JOBS_BY_MODIFY, JOBS, nm_job, 0, 3, P(nm_job, modify_index, U64),
  P(nm_job, namespace, STR), P(nm_job, id, STR))
X(QUEUED_JOBS_WAITING, QUEUED_JOBS, nm_queued_job, OPT, 4, P(nm_queued_job, waits_in, STR),
  P(nm_queued_job, priority, DOWN), P(nm_queued_job, create_index, U64),
  P(nm_queued_job, job_id, STR))
X(QUEUED_JOBS_RUNNING, QUEUED_JOBS, nm_queued_job, OPT, 2, P(nm_queued_job, runs_in, STR),
  P(nm_queued_job, job_id, STR))
X(EVALS_BY_CREATE, EVALS, nm_eval, 0, 2, P(nm_eval, create_index, U64),
  P(nm_eval, id, STR))
X(EVALS_BY_JOB, EVALS, nm_eval, 0, 4, P(nm_eval, namespace, STR), P(nm_eval, job_id, STR),
  P(nm_eval, create_index, U64), P(nm_eval, id, STR))
X(EVALS_BY_STATUS, EVALS, nm_eval, 0, 5, P(nm_eval, status, STR), P(nm_eval, job_id, STR),
  P(nm_eval, namespace, STR), P(nm_eval, triggered_by, STR), P(nm_eval, id, STR))
X(ALLOCS_BY_CREATE, ALLOCS, nm_alloc, 0, 2, P(store_alloc, create_index, U64),
  P(store_alloc, id, STR))
X(ALLOCS_BY_JOB, ALLOCS, nm_alloc, 0, 3, P(store_alloc, namespace, STR),
  P(store_alloc, job_id, STR), P(store_alloc, id, STR))
X(ALLOCS_BY_NODE, ALLOCS, nm_alloc, 0, 2, P(store_alloc, node_id, STR),
  P(store_alloc, id, STR))
X(ALLOCS_BY_EVAL, ALLOCS, nm_alloc, 0, 2, P(store_alloc, eval_id, STR),
  P(store_alloc, id, STR))
X(ALLOCS_BY_DEPLOYMENT, ALLOCS, nm_alloc, OPT, 2, P(store_alloc, deployment_id, STR),
  P(store_alloc, id, STR))
X(ALLOC_TOMBSTONES_BY_JOB, ALLOC_TOMBSTONES, nm_alloc_tombstone, 0, 4,
  P(nm_alloc_tombstone, namespace, STR), P(nm_alloc_tombstone, job_id, STR),
  P(nm_alloc_tombstone, name, STR), P(nm_alloc_tombstone, id, STR))
X(ALLOC_TOMBSTONES_BY_PARENT, ALLOC_TOMBSTONES, nm_alloc_tombstone, OPT, 4,
  P(nm_alloc_tombstone, parent_id, STR), P(nm_alloc_tombstone, namespace, STR),
  P(nm_alloc_tombstone, job_id, STR), P(nm_alloc_tombstone, id, STR))
X(ALLOC_TOMBSTONES_BY_NODE, ALLOC_TOMBSTONES, nm_alloc_tombstone, 0, 2,
  P(nm_alloc_tombstone, node_id, STR), P(nm_alloc_tombstone, id, STR))
X(DEPLOYMENTS_BY_CREATE, DEPLOYMENTS, nm_deployment, 0, 2,
  P(nm_deployment, create_index, U64), P(nm_deployment, id, STR))
X(DEPLOYMENTS_BY_JOB, DEPLOYMENTS, nm_deployment, 0, 4, P(nm_deployment, namespace, STR),
  P(nm_deployment, job_id, STR), P(nm_deployment, create_index, U64),
  P(nm_deployment, id, STR))
X(SERVICES_BY_NAME, SERVICES, nm_service_registration, 0, 3,
  P(nm_service_registration, namespace, STR),
  P(nm_service_registration, service_name, STR), P(nm_service_registration, id, STR))
X(SERVICES_BY_JOB, SERVICES, nm_service_registration, 0, 3,
  P(nm_service_registration, namespace, STR), P(nm_service_registration, job_id, STR),
  P(nm_service_registration, id, STR))
X(SERVICES_BY_ALLOC, SERVICES, nm_service_registration, 0, 3,
  P(nm_service_registration, alloc_id, STR), P(nm_service_registration, namespace, STR),
  P(nm_service_registration, id, STR))
X(SERVICES_BY_INGRESS, SERVICES, nm_service_registration, OPT, 3,
  P(nm_service_registration, ingress_role, STR),
  P(nm_service_registration, namespace, STR), P(nm_service_registration, id, STR))
X(SERVICES_BY_NODE, SERVICES, nm_service_registration, 0, 3,
  P(nm_service_registration, node_id, STR), P(nm_service_registration, namespace, STR),
  P(nm_service_registration, id, STR))
