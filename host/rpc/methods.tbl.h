/* SPDX-License-Identifier: Apache-2.0 */
/* All RPC methods: M(id, "Name", request, response, mode, capability, audience, ...).
 * Names and objects are those of Nomad (its *_endpoint.go), so that real clients can call
 * them.
 *
 *   mode        WRITE: the leader handles it and writes to the Raft log; READ: the leader
 *               or, for stale reads, any server; BLOCKING: a READ that can wait for
 *               changes; LOCAL: the server that receives it; CLIENT: a node; STREAM: many
 *               payloads instead of one response
 *   capability  the caller needs it (acl/needs.tbl.h)
 *   audience    who may call it: USER; NODE: a node with its own identity; SERVER: servers
 *               of this region; REGION: servers of any region; ANY
 *
 * Optional columns:
 *
 *   .whose      for methods that nodes call: which object in the request must belong to the
 *               node: NODE_IN, ALLOC_IN, SERVICE_IN ("path of the ID"), FORMER_IN (also an
 *               allocation that one of the node's allocations replaces), or ANYBODYS (any
 *               object). Every NODE method has this column; nodes cannot call an ANY method
 *               without it
 *   .names      NAMES(...): objects in the request whose namespace can differ from that of
 *               the request. The caller needs the capability in each of these namespaces:
 *               BY(ALLOC, "path of the ID"), BY(NS, "path of a namespace"), ...; the kinds
 *               are those of enum rpc_named_kind. REQUEST_NS adds the namespace of the
 *               request, which is the only one that counts without this column
 *   .open       for ACL methods: also available while access control is disabled
 *   .local_only about the server that receives it: never forwarded to another region
 *   .to_node    the method's name when a node is called, if it differs */
M(status_ping, "Status.Ping", nm_generic_request, nm_empty, LOCAL, NONE, ANY, .local_only = true)
M(status_leader, "Status.Leader", nm_generic_request, nm_string_response, LOCAL, NONE, ANY)
M(status_peers, "Status.Peers", nm_generic_request, nm_strings_response, LOCAL, NONE, ANY)
M(status_members, "Status.Members", nm_generic_request, nm_members_response, LOCAL, NODE_READ, ANY, .local_only = true)
M(status_raft_stats, "Status.RaftStats", nm_generic_request, nm_raft_stats, LOCAL, NONE, ANY, .local_only = true)
M(status_regions, "Region.List", nm_generic_request, nm_region_list_response, LOCAL, NONE, ANY, .local_only = true)
M(status_has_node_conn, "Status.HasNodeConn", nm_node_specific_request, nm_node_conn_query_response, LOCAL, NONE, SERVER)
/* Not in Nomad: lets a client recognize its cluster, before it has a valid identity. */
M(status_history, "Status.History", nm_node_specific_request, nm_history_response, READ, NONE, ANY)
/* Not in Nomad: the gossip keyring of one server. */
M(gossip_key, "Gossip.Key", nm_gossip_key_request, nm_gossip_key_response, LOCAL, NONE, SERVER)
/* Not in Nomad: whether a change of the gossip keys in another region excludes this one. */
M(gossip_check_key, "Gossip.CheckKey", nm_gossip_key_request, nm_gossip_key_response, LOCAL, NONE, REGION)
/* Not in Nomad: renews a certificate. The caller proves its identity with the private key
 * of the old certificate, which must belong to a registered node. */
M(cluster_renew, "Cluster.Renew", nm_cert_renew_request, nm_cert_renew_response, LOCAL, NONE, ANY, .whose = ANYBODYS,
  .local_only = true)

M(node_register, "Node.Register", nm_node_register_request, nm_node_update_response, WRITE, NONE, NODE,
  .whose = NODE_IN("Node.ID"))
M(node_update_status, "Node.UpdateStatus", nm_node_update_status_request, nm_node_update_response, WRITE, NONE, NODE,
  .whose = NODE_IN("NodeID"))
M(node_get_client_allocs, "Node.GetClientAllocs", nm_node_specific_request, nm_node_client_allocs_response, BLOCKING, NONE, NODE,
  .whose = NODE_IN("NodeID"))
M(node_update_alloc, "Node.UpdateAlloc", nm_alloc_update_request, nm_generic_response, WRITE, NONE, NODE,
  .whose = ALLOC_IN("Alloc.ID"))
M(node_emit_events, "Node.EmitEvents", nm_emit_node_events_request, nm_emit_node_events_response, WRITE, NONE, NODE,
  .whose = NODE_IN("NodeEvents"))
M(node_get_node, "Node.GetNode", nm_node_specific_request, nm_single_node_response, BLOCKING, NODE_READ, ANY,
  .whose = ANYBODYS)
M(node_list, "Node.List", nm_node_list_request, nm_node_list_response, BLOCKING, NODE_READ, USER)
M(node_get_allocs, "Node.GetAllocs", nm_node_specific_request, nm_node_allocs_response, BLOCKING, NODE_READ, USER)
M(node_update_eligibility, "Node.UpdateEligibility", nm_node_update_eligibility_request, nm_node_eligibility_update_response, WRITE, NODE_WRITE, USER)
M(node_update_drain, "Node.UpdateDrain", nm_node_update_drain_request, nm_node_drain_update_response, WRITE, NODE_WRITE, ANY,
  .whose = NODE_IN("NodeID"))
M(node_evaluate, "Node.Evaluate", nm_node_evaluate_request, nm_node_update_response, WRITE, NODE_WRITE, USER)
M(node_deregister, "Node.Deregister", nm_node_deregister_request, nm_node_update_response, WRITE, NODE_WRITE, USER)
M(node_batch_deregister, "Node.BatchDeregister", nm_node_batch_deregister_request, nm_node_update_response, WRITE, NODE_WRITE, USER)

M(acl_client_introduction, "ACL.CreateClientIntroductionToken", nm_client_introduction_request, nm_client_introduction_token, READ, NODE_WRITE, USER, .open = true)

M(job_register, "Job.Register", nm_job_register_request, nm_job_register_response, WRITE, REGISTER_JOB, USER,
  .names = NAMES(BY(SAME_NS, "Job.Namespace"), BY(UNREAD, "Submission.Namespace"),
                 BY(UNREAD, "Eval"), BY(UNREAD, "Deployment")))
M(job_deregister, "Job.Deregister", nm_job_deregister_request, nm_job_deregister_response, WRITE, DEREGISTER_JOB, USER,
  .names = NAMES(REQUEST_NS, BY(UNREAD, "Eval")))
M(job_batch_deregister, "Job.BatchDeregister", nm_job_batch_deregister_request, nm_job_deregister_response, WRITE, NONE, SERVER)
M(job_evaluate, "Job.Evaluate", nm_job_evaluate_request, nm_job_register_response, WRITE, EVALUATE_JOB, USER)
M(job_plan, "Job.Plan", nm_job_plan_request, nm_job_plan_response, READ, PLAN_JOB, USER,
  .names = NAMES(BY(SAME_NS, "Job.Namespace")))
/* Not in Nomad: which nodes can run a group of a job, and why the others cannot. */
M(job_explain, "Job.Explain", nm_job_explain_request, nm_job_explain_response, READ, READ_JOB, USER)
M(job_health, "Job.Health", nm_job_health_request, nm_job_health_response, BLOCKING, READ_JOB, USER)
M(job_order, "Job.Order", nm_job_order_request, nm_job_order_response, READ, READ_JOB, USER)
M(job_rebalance, "Job.Rebalance", nm_job_rebalance_request, nm_job_register_response, WRITE, SUBMIT_JOB, USER)
M(job_validate, "Job.Validate", nm_job_validate_request, nm_job_validate_response, READ, READ_JOB, USER,
  .names = NAMES(BY(SAME_NS, "Job.Namespace")))
M(job_get_job, "Job.GetJob", nm_job_specific_request, nm_single_job_response, BLOCKING, READ_JOB, USER)
M(job_list, "Job.List", nm_job_list_request, nm_job_list_response, BLOCKING, LIST_JOBS, USER)
M(job_summary, "Job.Summary", nm_job_summary_request, nm_job_summary_response, BLOCKING, READ_JOB, USER)
M(job_allocations, "Job.Allocations", nm_job_specific_request, nm_job_allocations_response, BLOCKING, READ_JOB, USER)
M(job_evaluations, "Job.Evaluations", nm_job_specific_request, nm_job_evaluations_response, BLOCKING, READ_JOB, USER)
M(job_deployments, "Job.Deployments", nm_job_specific_request, nm_deployment_list_response, BLOCKING, READ_JOB, USER)
M(job_latest_deployment, "Job.LatestDeployment", nm_job_specific_request, nm_single_deployment_response, BLOCKING, READ_JOB, USER)
M(job_get_job_versions, "Job.GetJobVersions", nm_job_versions_request, nm_job_get_versions_response, BLOCKING, READ_JOB, USER)
M(job_get_job_submission, "Job.GetJobSubmission", nm_job_submission_request, nm_job_submission_response, BLOCKING, READ_JOB, USER)
M(job_revert, "Job.Revert", nm_job_revert_request, nm_job_register_response, WRITE, REVERT_JOB, USER)
M(job_stable, "Job.Stable", nm_job_stability_request, nm_job_stability_response, WRITE, STABLE_JOB, USER)
M(job_dispatch, "Job.Dispatch", nm_job_dispatch_request, nm_job_dispatch_response, WRITE, DISPATCH_JOB, USER)
M(job_scale, "Job.Scale", nm_job_scale_request, nm_job_register_response, WRITE, SCALE_JOB, USER)
M(job_scale_status, "Job.ScaleStatus", nm_job_scale_status_request, nm_job_scale_status_response, BLOCKING, READ_SCALE, USER)
M(job_statuses, "Job.Statuses", nm_job_statuses_request, nm_job_statuses_response, BLOCKING, READ_JOB, USER,
  .names = NAMES(REQUEST_NS, BY(ROWS, "Jobs.Namespace")))
M(job_tag_version, "Job.TagVersion", nm_job_tag_request, nm_job_tag_response, WRITE, TAG_JOB, USER)
M(job_get_service_registrations, "Job.GetServiceRegistrations", nm_job_service_registrations_request, nm_job_service_registrations_response, BLOCKING, READ_JOB, USER)
M(periodic_force, "Periodic.Force", nm_periodic_force_request, nm_periodic_force_response, WRITE, FORCE_PERIODIC, USER)

M(alloc_get_alloc, "Alloc.GetAlloc", nm_alloc_specific_request, nm_single_alloc_response, BLOCKING, READ_JOB, ANY,
  .whose = FORMER_IN("AllocID"),
  .names = NAMES(BY(ALLOC, "AllocID")))
M(alloc_get_allocs, "Alloc.GetAllocs", nm_allocs_get_request, nm_allocs_get_response, BLOCKING, NONE, NODE,
  .whose = ALLOC_IN("AllocIDs"))
/* Not in Nomad: whether the caller of a node may read the disk of an allocation now. */
M(alloc_check_migration, "Alloc.CheckMigration", nm_migration_check_request, nm_migration_check_response, READ, NONE, NODE,
  .whose = ALLOC_IN("AllocID"))
M(alloc_list, "Alloc.List", nm_alloc_list_request, nm_alloc_list_response, BLOCKING, READ_JOB, USER)
M(alloc_stop, "Alloc.Stop", nm_alloc_stop_request, nm_alloc_stop_response, WRITE, ALLOC_LIFECYCLE, USER,
  .names = NAMES(BY(ALLOC, "AllocID")))
M(alloc_roll_out_templates, "Alloc.RollOutTemplates", nm_template_rollout_request, nm_generic_response, WRITE, NONE, NODE,
  .whose = ALLOC_IN("AllocID"))
M(alloc_get_service_registrations, "Alloc.GetServiceRegistrations", nm_alloc_service_registrations_request, nm_alloc_service_registrations_response, BLOCKING, READ_JOB, ANY,
  .whose = ALLOC_IN("AllocID"))
M(alloc_sign_identities, "Alloc.SignIdentities", nm_alloc_identities_request, nm_alloc_identities_response, BLOCKING, NONE, NODE,
  .whose = ALLOC_IN("Identities.AllocID"))
M(alloc_update_desired_transition, "Alloc.UpdateDesiredTransition", nm_alloc_update_desired_transition_request, nm_generic_response, WRITE, NONE, SERVER)

M(eval_get_eval, "Eval.GetEval", nm_eval_specific_request, nm_single_eval_response, BLOCKING, READ_JOB, USER,
  .names = NAMES(REQUEST_NS, BY(EVAL, "EvalID")))
M(eval_list, "Eval.List", nm_eval_list_request, nm_eval_list_response, BLOCKING, READ_JOB, USER)
M(eval_allocations, "Eval.Allocations", nm_eval_specific_request, nm_eval_allocations_response, BLOCKING, READ_JOB, USER,
  .names = NAMES(REQUEST_NS, BY(EVAL, "EvalID")))
M(eval_count, "Eval.Count", nm_eval_count_request, nm_eval_count_reply, BLOCKING, READ_JOB, USER)
M(eval_delete, "Eval.Delete", nm_eval_delete_request, nm_eval_delete_response, WRITE, MANAGEMENT, USER)

M(deployment_list, "Deployment.List", nm_deployment_list_request, nm_deployment_list_response, BLOCKING, READ_JOB, USER)
M(deployment_get_deployment, "Deployment.GetDeployment", nm_deployment_specific_request, nm_single_deployment_response, BLOCKING, READ_JOB, USER)
M(deployment_allocations, "Deployment.Allocations", nm_deployment_specific_request, nm_deployment_allocations_response, BLOCKING, READ_JOB, USER,
  .names = NAMES(REQUEST_NS, BY(DEPLOYMENT, "DeploymentID")))
M(deployment_fail, "Deployment.Fail", nm_deployment_fail_request, nm_deployment_update_response, WRITE, FAIL_DEPLOYMENT, USER,
  .names = NAMES(BY(DEPLOYMENT, "DeploymentID")))
M(deployment_pause, "Deployment.Pause", nm_deployment_pause_request, nm_deployment_update_response, WRITE, PAUSE_DEPLOYMENT, USER,
  .names = NAMES(BY(DEPLOYMENT, "DeploymentID")))
M(deployment_promote, "Deployment.Promote", nm_deployment_promote_request, nm_deployment_update_response, WRITE, PROMOTE_DEPLOYMENT, USER,
  .names = NAMES(BY(DEPLOYMENT, "DeploymentID")))
M(deployment_unblock, "Deployment.Unblock", nm_deployment_unblock_request, nm_deployment_update_response, WRITE, UNBLOCK_DEPLOYMENT, USER,
  .names = NAMES(BY(DEPLOYMENT, "DeploymentID")))
M(deployment_set_alloc_health, "Deployment.SetAllocHealth", nm_deployment_alloc_health_request, nm_deployment_update_response, WRITE, SET_ALLOC_HEALTH, USER,
  .names = NAMES(BY(DEPLOYMENT, "DeploymentID")))

/* Not in Nomad: replication and rollouts between regions. */
M(region_differences, "Region.Differences", nm_region_difference_request, nm_region_difference_response, BLOCKING, MANAGEMENT, ANY)
M(region_revocations, "Region.Revocations", nm_region_difference_request, nm_region_difference_response, READ, NONE, REGION)
M(region_uses, "Region.Uses", nm_region_use_request, nm_region_use_response, READ, NONE, REGION)
M(rollout_prepare, "Job.PrepareRollout", nm_job_register_request, nm_rollout_prepare_response, READ, REGISTER_JOB, USER,
  .names = NAMES(BY(SAME_NS, "Job.Namespace"), BY(UNREAD, "Submission.Namespace"),
                 BY(UNREAD, "Eval"), BY(UNREAD, "Deployment")))
M(rollout_register, "Region.RegisterJob", nm_rollout_register_request, nm_job_register_response, WRITE, NONE, REGION,
  .names = NAMES(BY(SAME_NS, "Request.Job.Namespace")))
M(region_job, "Region.JobStatus", nm_region_job_request, nm_region_job_response, READ, NONE, REGION)
M(rollout_status, "Region.RolloutStatus", nm_rollout_status_request, nm_rollout_status_response, BLOCKING, NONE, REGION)

M(namespace_list, "Namespace.ListNamespaces", nm_namespace_list_request, nm_namespace_list_response, BLOCKING, RULE, USER)
M(namespace_get, "Namespace.GetNamespace", nm_namespace_specific_request, nm_single_namespace_response, BLOCKING, RULE, USER)
M(namespace_upsert, "Namespace.UpsertNamespaces", nm_namespace_upsert_request, nm_generic_response, WRITE, MANAGEMENT, USER)
M(namespace_delete, "Namespace.DeleteNamespaces", nm_namespace_delete_request, nm_generic_response, WRITE, MANAGEMENT, USER)

M(quota_list, "Quota.ListQuotaSpecs", nm_quota_list_request, nm_quota_list_response, BLOCKING, RULE, USER)
M(quota_get, "Quota.GetQuotaSpec", nm_quota_specific_request, nm_single_quota_response, BLOCKING, RULE, USER)
M(quota_upsert, "Quota.UpsertQuotaSpecs", nm_quota_upsert_request, nm_generic_response, WRITE, QUOTA_WRITE, USER)
M(quota_delete, "Quota.DeleteQuotaSpecs", nm_quota_delete_request, nm_generic_response, WRITE, QUOTA_WRITE, USER)
M(quota_usages, "Quota.ListQuotaUsages", nm_quota_list_request, nm_quota_usage_list_response, BLOCKING, RULE, USER)
M(quota_usage, "Quota.GetQuotaUsage", nm_quota_specific_request, nm_single_quota_usage_response, BLOCKING, RULE, USER)

M(recommendation_list, "Recommendation.ListRecommendations", nm_recommendation_list_request, nm_recommendation_list_response, BLOCKING, LIST_RECOMMENDATIONS, USER)
M(recommendation_get, "Recommendation.GetRecommendation", nm_recommendation_specific_request, nm_single_recommendation_response, BLOCKING, READ_JOB, USER,
  .names = NAMES(BY(RECOMMENDATION, "RecommendationID")))
M(recommendation_upsert, "Recommendation.UpsertRecommendation", nm_recommendation_upsert_request, nm_single_recommendation_response, WRITE, SUBMIT_RECOMMENDATION, USER,
  .names = NAMES(BY(NS, "Recommendation.Namespace")))
M(recommendation_apply, "Recommendation.ApplyRecommendations", nm_recommendation_apply_request, nm_recommendation_apply_response, WRITE, SUBMIT_JOB, USER,
  .names = NAMES(BY(RECOMMENDATION, "Apply"), BY(RECOMMENDATION, "Dismiss")))

M(sentinel_list, "Sentinel.ListPolicies", nm_sentinel_policy_list_request, nm_sentinel_policy_list_response, BLOCKING, SENTINEL_READ, USER)
M(sentinel_get, "Sentinel.GetPolicy", nm_sentinel_policy_specific_request, nm_single_sentinel_policy_response, BLOCKING, SENTINEL_READ, USER)
M(sentinel_upsert, "Sentinel.UpsertPolicies", nm_sentinel_policy_upsert_request, nm_generic_response, WRITE, SENTINEL_SUBMIT, USER)
M(sentinel_delete, "Sentinel.DeletePolicies", nm_sentinel_policy_delete_request, nm_generic_response, WRITE, SENTINEL_DELETE, USER)

M(node_pool_list, "NodePool.List", nm_node_pool_list_request, nm_node_pool_list_response, BLOCKING, RULE, USER)
M(node_pool_get, "NodePool.GetNodePool", nm_node_pool_specific_request, nm_single_node_pool_response, BLOCKING, RULE, USER)
M(node_pool_upsert, "NodePool.UpsertNodePools", nm_node_pool_upsert_request, nm_generic_response, WRITE, RULE, USER)
M(node_pool_delete, "NodePool.DeleteNodePools", nm_node_pool_delete_request, nm_generic_response, WRITE, RULE, USER)
M(node_pool_list_nodes, "NodePool.ListNodes", nm_node_pool_nodes_request, nm_node_pool_nodes_response, BLOCKING, RULE, USER)
M(node_pool_list_jobs, "NodePool.ListJobs", nm_node_pool_jobs_request, nm_node_pool_jobs_response, BLOCKING, LIST_JOBS, USER,
  .names = NAMES(BY(ROWS, NULL)))

M(service_upsert, "ServiceRegistration.Upsert", nm_service_registration_upsert_request, nm_service_registration_upsert_response, WRITE, NONE, NODE,
  .whose = NODE_IN("Services.NodeID"))
M(service_delete_by_id, "ServiceRegistration.DeleteByID", nm_service_registration_delete_by_id_request, nm_service_registration_delete_by_id_response, WRITE, DELETE_SERVICE, ANY,
  .whose = SERVICE_IN("ID"))
/* Not in Nomad: objects that plugins create outside of the cluster. */
M(catalog_call, "Catalog.Call", nm_catalog_call_request, nm_catalog_call_response, WRITE, NONE, NODE,
  .whose = NODE_IN("NodeID"))
M(node_find_abandoned, "Node.FindAbandoned", nm_owners_request, nm_owners_response, READ, NONE, NODE,
  .whose = ANYBODYS)
M(service_list, "ServiceRegistration.List", nm_service_registration_list_request, nm_service_registration_list_response, BLOCKING, RULE, USER)
M(service_get, "ServiceRegistration.GetService", nm_service_registration_by_name_request, nm_service_registration_by_name_response, BLOCKING, RULE, ANY,
  .whose = ANYBODYS)

M(operator_scheduler_get, "Operator.SchedulerGetConfiguration", nm_generic_request, nm_scheduler_configuration_response, READ, OPERATOR_READ, USER)
M(operator_scheduler_set, "Operator.SchedulerSetConfiguration", nm_scheduler_set_config_request, nm_scheduler_set_configuration_response, WRITE, OPERATOR_WRITE, USER)
M(operator_raft_get, "Operator.RaftGetConfiguration", nm_generic_request, nm_raft_configuration_response, READ, MANAGEMENT, USER)
M(operator_autopilot_get, "Operator.AutopilotGetConfiguration", nm_generic_request, nm_autopilot_config, READ, OPERATOR_READ, USER)
M(system_gc, "System.GarbageCollect", nm_generic_request, nm_generic_response, WRITE, MANAGEMENT, USER)
M(system_reconcile, "System.ReconcileJobSummaries", nm_generic_request, nm_generic_response, WRITE, MANAGEMENT, USER)
M(search_prefix, "Search.PrefixSearch", nm_search_request, nm_search_response, BLOCKING, RULE, USER)
M(search_fuzzy, "Search.FuzzySearch", nm_fuzzy_search_request, nm_fuzzy_search_response, BLOCKING, RULE, USER)
M(scaling_list, "Scaling.ListPolicies", nm_scaling_policy_list_request, nm_scaling_policy_list_response, BLOCKING, LIST_SCALING, USER,
  .names = NAMES(BY(ROWS_OF_ALL, NULL)))
M(scaling_get, "Scaling.GetPolicy", nm_scaling_policy_specific_request, nm_single_scaling_policy_response, BLOCKING, READ_SCALING, USER,
  .names = NAMES(REQUEST_NS, BY(SCALING_POLICY, "ID")))
M(operator_autopilot_set, "Operator.AutopilotSetConfiguration", nm_autopilot_set_config_request, nm_autopilot_set_response, WRITE, OPERATOR_WRITE, USER)
M(operator_health, "Operator.ServerHealth", nm_generic_request, nm_operator_health_reply, READ, OPERATOR_READ, USER)
M(operator_raft_remove, "Operator.RaftRemovePeerByID", nm_raft_peer_request, nm_generic_response, WRITE, MANAGEMENT, USER)
M(operator_transfer, "Operator.TransferLeadershipToPeer", nm_raft_peer_request, nm_leadership_transfer_response, WRITE, MANAGEMENT, USER)
M(operator_snapshot_save, "Operator.SnapshotSave", nm_snapshot_save_request, nm_snapshot_save_response, READ, SNAPSHOT_SAVE, USER)
M(operator_snapshot_restore, "Operator.SnapshotRestore", nm_snapshot_restore_request, nm_generic_response, WRITE, MANAGEMENT, USER)
M(variables_list, "Variables.List", nm_variables_list_request, nm_variables_list_response, BLOCKING, RULE, ANY)
M(variables_read, "Variables.Read", nm_variables_read_request, nm_variables_read_response, BLOCKING, RULE, ANY)
M(variables_apply, "Variables.Apply", nm_variables_apply_request, nm_variables_apply_response, WRITE, RULE, ANY,
  .names = NAMES(BY(NS, "Var.Namespace")))
M(variables_renew_lock, "Variables.RenewLock", nm_variables_renew_lock_request, nm_variables_renew_lock_response, WRITE, RULE, ANY)
/* Not in Nomad: certificates of tasks, and the cluster's own service mesh. */
M(authority_get, "Authority.Get", nm_generic_request, nm_authority_response, BLOCKING, NONE, ANY, .whose = ANYBODYS)
M(authority_rotate, "Authority.Rotate", nm_authority_rotate_request, nm_authority_rotate_response, WRITE, KEYRING_ROTATE, USER)
M(authority_sign, "Authority.Sign", nm_certificate_request, nm_certificate_response, WRITE, NONE, NODE,
  .whose = ALLOC_IN("AllocID"))
M(intention_list, "Intention.List", nm_generic_request, nm_intention_list_response, BLOCKING, READ_JOB, USER)
M(intention_check, "Intention.Check", nm_intention_check_request, nm_intention_check_response, BLOCKING, READ_JOB, USER,
  .names = NAMES(REQUEST_NS, BY(SOURCE_NS, "SourceNamespace")))
M(intention_upsert, "Intention.Upsert", nm_intention_request, nm_generic_response, WRITE, WRITE_INTENTION, USER,
  .names = NAMES(REQUEST_NS, BY(SOURCE_NS, "SourceNamespace")))
M(intention_delete, "Intention.Delete", nm_intention_request, nm_generic_response, WRITE, WRITE_INTENTION, USER,
  .names = NAMES(REQUEST_NS, BY(SOURCE_NS, "SourceNamespace")))
M(mesh_view, "Mesh.View", nm_mesh_view_request, nm_mesh_view_response, BLOCKING, NONE, NODE,
  .whose = ALLOC_IN("AllocID"))
/* Not in Nomad: routes from host names to services. */
M(ingress_list, "Ingress.List", nm_ingress_list_request, nm_ingress_routes_response, BLOCKING, READ_JOB, USER)
M(ingress_view, "Ingress.View", nm_ingress_view_request, nm_ingress_routes_response, BLOCKING, NONE, NODE,
  .whose = ALLOC_IN("AllocID"))
M(ingress_drain, "Ingress.Drain", nm_ingress_drain_request, nm_ingress_drain_response, READ, NONE, NODE,
  .whose = ALLOC_IN("AllocID"))

M(keyring_list, "Keyring.List", nm_generic_request, nm_keyring_list_response, BLOCKING, KEYRING_READ, USER)
M(keyring_rotate, "Keyring.Rotate", nm_keyring_rotate_request, nm_keyring_rotate_root_key_response, WRITE, KEYRING_ROTATE, USER)
M(keyring_delete, "Keyring.Delete", nm_keyring_delete_request, nm_generic_response, WRITE, KEYRING_DELETE, USER)
M(acl_who_am_i, "ACL.WhoAmI", nm_generic_request, nm_acl_who_am_i_response, LOCAL, NONE, ANY, .open = true)
M(keyring_get_config, "Keyring.GetConfig", nm_generic_request, nm_keyring_get_config_response, LOCAL, NONE, ANY)
M(keyring_list_public, "Keyring.ListPublic", nm_generic_request, nm_jwks, BLOCKING, NONE, ANY)
M(host_volume_list, "HostVolume.List", nm_host_volume_list_request, nm_host_volume_list_response, BLOCKING, HOST_VOLUME_READ, USER,
  .names = NAMES(BY(ROWS, NULL)))
M(host_volume_get, "HostVolume.Get", nm_host_volume_get_request, nm_host_volume_get_response, BLOCKING, HOST_VOLUME_READ, USER)
M(host_volume_create, "HostVolume.Create", nm_host_volume_create_request, nm_host_volume_create_response, WRITE, HOST_VOLUME_CREATE, USER,
  .names = NAMES(BY(NS, "Volume.Namespace")))
M(host_volume_register, "HostVolume.Register", nm_host_volume_create_request, nm_host_volume_register_response, WRITE, HOST_VOLUME_REGISTER, USER,
  .names = NAMES(BY(NS, "Volume.Namespace")))
M(volume_claim_list, "TaskGroupHostVolumeClaim.List", nm_volume_claim_list_request, nm_volume_claim_list_response, BLOCKING, HOST_VOLUME_READ, USER)
M(volume_claim_delete, "TaskGroupHostVolumeClaim.Delete", nm_volume_claim_delete_request, nm_volume_claim_delete_response, WRITE, HOST_VOLUME_DELETE, USER,
  .names = NAMES(REQUEST_NS, BY(VOLUME_CLAIM, "ClaimID")))
M(host_volume_delete, "HostVolume.Delete", nm_host_volume_delete_request, nm_host_volume_delete_response, WRITE, HOST_VOLUME_DELETE, USER)
M(csi_volume_list, "CSIVolume.List", nm_csi_volume_list_request, nm_csi_volume_list_response, BLOCKING, CSI_LIST, USER)
M(csi_volume_get, "CSIVolume.Get", nm_csi_volume_get_request, nm_csi_volume_get_response, BLOCKING, CSI_READ, ANY,
  .whose = ANYBODYS) /* but see node_uses_csi_volume() */
M(csi_volume_register, "CSIVolume.Register", nm_csi_volume_register_request, nm_csi_volumes_response, WRITE, CSI_WRITE, USER,
  .names = NAMES(BY(NS, "Volumes.Namespace")))
M(csi_volume_deregister, "CSIVolume.Deregister", nm_csi_volume_deregister_request, nm_csi_written_response, WRITE, CSI_WRITE, USER)
M(csi_volume_create, "CSIVolume.Create", nm_csi_volume_create_request, nm_csi_volumes_response, WRITE, CSI_WRITE, USER,
  .names = NAMES(BY(NS, "Volumes.Namespace")))
M(csi_volume_delete, "CSIVolume.Delete", nm_csi_volume_delete_request, nm_csi_written_response, WRITE, CSI_WRITE, USER)
M(csi_volume_claim, "CSIVolume.Claim", nm_csi_volume_claim_request, nm_csi_volume_claim_response, WRITE, CSI_MOUNT, ANY,
  .whose = NODE_IN("NodeID"))
M(csi_volume_unpublish, "CSIVolume.Unpublish", nm_csi_volume_unpublish_request, nm_csi_written_response, WRITE, CSI_MOUNT, ANY,
  .whose = NODE_IN("Claim.NodeID"))
M(csi_volume_list_external, "CSIVolume.ListExternal", nm_csi_volume_external_list_request, nm_csi_volume_external_list_response, READ, CSI_LIST, USER)
M(csi_snapshot_create, "CSIVolume.CreateSnapshot", nm_csi_snapshot_create_request, nm_csi_snapshot_create_response, READ, CSI_WRITE, USER)
M(csi_snapshot_delete, "CSIVolume.DeleteSnapshot", nm_csi_snapshot_delete_request, nm_csi_written_response, READ, CSI_WRITE, USER)
M(csi_snapshot_list, "CSIVolume.ListSnapshots", nm_csi_snapshot_list_request, nm_csi_snapshot_list_response, READ, CSI_LIST, USER)
M(csi_plugin_list, "CSIPlugin.List", nm_csi_plugin_list_request, nm_csi_plugin_list_response, BLOCKING, PLUGIN_LIST, USER)
M(csi_plugin_get, "CSIPlugin.Get", nm_csi_plugin_get_request, nm_csi_plugin_get_response, BLOCKING, PLUGIN_READ, USER)
M(event_stream, "Event.Stream", nm_event_stream_request, nm_empty, STREAM, RULE, USER)

M(allocations_stats, "Allocations.Stats", nm_alloc_stats_request, nm_alloc_stats_response, CLIENT, READ_JOB, ANY)
/* Not in Nomad: like Allocations.Stats, for calls from servers. */
M(allocations_usage, "Allocations.Usage", nm_alloc_stats_request, nm_alloc_stats_response, CLIENT, NONE, SERVER)
M(allocations_checks, "Allocations.Checks", nm_alloc_checks_request, nm_alloc_checks_response, CLIENT, READ_JOB, ANY)
M(allocations_signal, "Allocations.Signal", nm_alloc_signal_request, nm_generic_response, CLIENT, ALLOC_LIFECYCLE, ANY)
M(allocations_restart, "Allocations.Restart", nm_alloc_restart_request, nm_generic_response, CLIENT, ALLOC_LIFECYCLE, ANY)
M(allocations_set_pause_state, "Allocations.SetPauseState", nm_alloc_pause_request, nm_generic_response, CLIENT, PAUSE_ALLOCATION, ANY)
M(allocations_get_pause_state, "Allocations.GetPauseState", nm_alloc_get_pause_state_request, nm_alloc_get_pause_state_response, CLIENT, READ_JOB, ANY)
M(allocations_gc, "Allocations.GarbageCollect", nm_alloc_gc_request, nm_generic_response, CLIENT, GC_ALLOCATION, ANY)
M(allocations_gc_all, "Allocations.GarbageCollectAll", nm_node_specific_request, nm_generic_response, CLIENT, NODE_WRITE, ANY)
M(allocations_exec, "Allocations.Exec", nm_alloc_exec_request, nm_empty, STREAM, ALLOC_EXEC, ANY)
M(client_stats, "ClientStats.Stats", nm_client_stats_request, nm_client_stats_response, CLIENT, NODE_READ, ANY)
M(fs_list, "FileSystem.List", nm_fs_list_request, nm_fs_list_response, CLIENT, READ_FS, ANY)
M(fs_stat, "FileSystem.Stat", nm_fs_stat_request, nm_fs_stat_response, CLIENT, READ_FS, ANY)
M(fs_stream, "FileSystem.Stream", nm_fs_stream_request, nm_empty, STREAM, READ_FS, ANY)
M(fs_logs, "FileSystem.Logs", nm_fs_logs_request, nm_empty, STREAM, READ_LOGS, ANY)
M(node_meta_apply, "NodeMeta.Apply", nm_node_meta_apply_request, nm_node_meta_response, CLIENT, NODE_WRITE, ANY)
M(node_meta_read, "NodeMeta.Read", nm_node_meta_read_request, nm_node_meta_response, CLIENT, NODE_READ, ANY)
M(node_identity_get, "NodeIdentity.Get", nm_node_identity_get_req, nm_node_identity_get_resp, CLIENT, NODE_READ, ANY)
M(node_identity_renew, "NodeIdentity.Renew", nm_node_identity_renew_req, nm_node_identity_renew_resp, CLIENT, NODE_WRITE, ANY)
/* Not in Nomad: why a node would reject one planned allocation, or "". */
M(allocations_validate, "ClientAllocations.Validate", nm_alloc_update_request, nm_string_response, CLIENT, NONE, SERVER)
M(client_host_volume_create, "ClientHostVolume.Create", nm_client_host_volume_request, nm_client_host_volume_response, CLIENT, NONE, SERVER,
  .to_node = "HostVolume.Create")
M(client_host_volume_register, "ClientHostVolume.Register", nm_client_host_volume_request, nm_client_host_volume_response, CLIENT, NONE, SERVER,
  .to_node = "HostVolume.Register")
M(client_host_volume_delete, "ClientHostVolume.Delete", nm_client_host_volume_request, nm_client_host_volume_response, CLIENT, NONE, SERVER,
  .to_node = "HostVolume.Delete")
M(client_csi_controller_validate_volume, "ClientCSI.ControllerValidateVolume", nm_client_csi_controller_validate_volume_request, nm_empty, CLIENT, NONE, SERVER,
  .to_node = "CSI.ControllerValidateVolume")
M(client_csi_controller_attach_volume, "ClientCSI.ControllerAttachVolume", nm_client_csi_controller_attach_volume_request, nm_client_csi_controller_attach_volume_response, CLIENT, NONE, SERVER,
  .to_node = "CSI.ControllerAttachVolume")
M(client_csi_controller_detach_volume, "ClientCSI.ControllerDetachVolume", nm_client_csi_controller_detach_volume_request, nm_empty, CLIENT, NONE, SERVER,
  .to_node = "CSI.ControllerDetachVolume")
M(client_csi_controller_create_volume, "ClientCSI.ControllerCreateVolume", nm_client_csi_controller_create_volume_request, nm_client_csi_controller_create_volume_response, CLIENT, NONE, SERVER,
  .to_node = "CSI.ControllerCreateVolume")
M(client_csi_controller_expand_volume, "ClientCSI.ControllerExpandVolume", nm_client_csi_controller_expand_volume_request, nm_client_csi_controller_expand_volume_response, CLIENT, NONE, SERVER,
  .to_node = "CSI.ControllerExpandVolume")
M(client_csi_controller_delete_volume, "ClientCSI.ControllerDeleteVolume", nm_client_csi_controller_delete_volume_request, nm_empty, CLIENT, NONE, SERVER,
  .to_node = "CSI.ControllerDeleteVolume")
M(client_csi_controller_list_volumes, "ClientCSI.ControllerListVolumes", nm_client_csi_controller_list_volumes_request, nm_client_csi_controller_list_volumes_response, CLIENT, NONE, SERVER,
  .to_node = "CSI.ControllerListVolumes")
M(client_csi_controller_create_snapshot, "ClientCSI.ControllerCreateSnapshot", nm_client_csi_controller_create_snapshot_request, nm_client_csi_controller_create_snapshot_response, CLIENT, NONE, SERVER,
  .to_node = "CSI.ControllerCreateSnapshot")
M(client_csi_controller_delete_snapshot, "ClientCSI.ControllerDeleteSnapshot", nm_client_csi_controller_delete_snapshot_request, nm_empty, CLIENT, NONE, SERVER,
  .to_node = "CSI.ControllerDeleteSnapshot")
M(client_csi_controller_list_snapshots, "ClientCSI.ControllerListSnapshots", nm_client_csi_controller_list_snapshots_request, nm_client_csi_controller_list_snapshots_response, CLIENT, NONE, SERVER,
  .to_node = "CSI.ControllerListSnapshots")
M(client_csi_node_detach_volume, "ClientCSI.NodeDetachVolume", nm_client_csi_node_detach_volume_request, nm_empty, CLIENT, NONE, SERVER,
  .to_node = "CSI.NodeDetachVolume")
M(client_csi_node_expand_volume, "ClientCSI.NodeExpandVolume", nm_client_csi_node_expand_volume_request, nm_client_csi_node_expand_volume_response, CLIENT, NONE, SERVER,
  .to_node = "CSI.NodeExpandVolume")
M(agent_monitor, "Agent.Monitor", nm_monitor_request, nm_empty, STREAM, AGENT_READ, USER)
M(agent_monitor_export, "Agent.MonitorExport", nm_monitor_export_request, nm_empty, STREAM, AGENT_READ, USER)
M(agent_host, "Agent.Host", nm_host_data_request, nm_host_data_response, CLIENT, AGENT_READ, USER)
/* Not in Nomad: the plugins of one agent. */
M(agent_plugins, "Agent.Plugins", nm_host_data_request, nm_agent_plugins_response, CLIENT, AGENT_READ, USER)
M(agent_profile, "Agent.Profile", nm_agent_pprof_request, nm_agent_pprof_response, CLIENT, AGENT_WRITE, USER)

M(acl_bootstrap, "ACL.Bootstrap", nm_acl_token_bootstrap_request, nm_acl_token_upsert_response, WRITE, NONE, USER)
M(acl_policy_list, "ACL.ListPolicies", nm_generic_request, nm_acl_policy_list_response, BLOCKING, RULE, USER)
M(acl_policy_get, "ACL.GetPolicy", nm_acl_policy_specific_request, nm_single_acl_policy_response, BLOCKING, RULE, USER)
M(acl_policies_get, "ACL.GetPolicies", nm_acl_policy_set_request, nm_acl_policy_set_response, BLOCKING, RULE, ANY,
  .whose = ANYBODYS)
M(acl_policy_self, "ACL.GetClaimPolicies", nm_generic_request, nm_acl_policy_list_response, BLOCKING, RULE, USER)
M(acl_policy_upsert, "ACL.UpsertPolicies", nm_acl_policy_upsert_request, nm_generic_response, WRITE, MANAGEMENT, USER)
M(acl_policy_delete, "ACL.DeletePolicies", nm_acl_policy_delete_request, nm_generic_response, WRITE, MANAGEMENT, USER)
M(acl_token_list, "ACL.ListTokens", nm_acl_token_list_request, nm_acl_token_list_response, BLOCKING, MANAGEMENT, USER)
M(acl_token_get, "ACL.GetToken", nm_acl_token_specific_request, nm_single_acl_token_response, BLOCKING, RULE, USER)
M(acl_token_resolve, "ACL.ResolveToken", nm_resolve_acl_token_request, nm_resolve_acl_token_response, BLOCKING, NONE, ANY)
M(acl_token_upsert, "ACL.UpsertTokens", nm_acl_token_upsert_request, nm_acl_token_upsert_response, WRITE, MANAGEMENT, USER)
M(acl_token_delete, "ACL.DeleteTokens", nm_acl_token_delete_request, nm_generic_response, WRITE, MANAGEMENT, USER)
M(acl_onetime_upsert, "ACL.UpsertOneTimeToken", nm_one_time_token_upsert_request, nm_one_time_token_upsert_response, WRITE, NONE, USER)
M(acl_onetime_exchange, "ACL.ExchangeOneTimeToken", nm_one_time_token_exchange_request, nm_one_time_token_exchange_response, WRITE, NONE, USER)
M(acl_role_list, "ACL.ListRoles", nm_generic_request, nm_acl_roles_list_response, BLOCKING, RULE, USER)
M(acl_role_get, "ACL.GetRoleByID", nm_acl_role_by_id_request, nm_single_acl_role_response, BLOCKING, RULE, USER)
M(acl_role_get_by_name, "ACL.GetRoleByName", nm_acl_role_by_name_request, nm_single_acl_role_response, BLOCKING, RULE, USER)
M(acl_role_upsert, "ACL.UpsertRoles", nm_acl_roles_upsert_request, nm_acl_roles_upsert_response, WRITE, MANAGEMENT, USER)
M(acl_role_delete, "ACL.DeleteRolesByID", nm_acl_roles_delete_request, nm_generic_response, WRITE, MANAGEMENT, USER)
M(acl_method_list, "ACL.ListAuthMethods", nm_generic_request, nm_acl_auth_method_list_response, BLOCKING, NONE, USER)
M(acl_method_get, "ACL.GetAuthMethod", nm_acl_auth_method_get_request, nm_acl_auth_method_get_response, BLOCKING, MANAGEMENT, USER)
M(acl_method_upsert, "ACL.UpsertAuthMethods", nm_acl_auth_methods_upsert_request, nm_acl_auth_methods_upsert_response, WRITE, MANAGEMENT, USER)
M(acl_method_delete, "ACL.DeleteAuthMethods", nm_acl_auth_methods_delete_request, nm_generic_response, WRITE, MANAGEMENT, USER)
M(acl_rule_list, "ACL.ListBindingRules", nm_generic_request, nm_acl_binding_rules_list_response, BLOCKING, MANAGEMENT, USER)
M(acl_rule_get, "ACL.GetBindingRule", nm_acl_binding_rule_request, nm_acl_binding_rule_response, BLOCKING, MANAGEMENT, USER)
M(acl_rule_upsert, "ACL.UpsertBindingRules", nm_acl_binding_rules_upsert_request, nm_acl_binding_rules_upsert_response, WRITE, MANAGEMENT, USER)
M(acl_rule_delete, "ACL.DeleteBindingRules", nm_acl_binding_rules_delete_request, nm_generic_response, WRITE, MANAGEMENT, USER)
M(acl_login, "ACL.Login", nm_acl_login_request, nm_acl_login_response, WRITE, NONE, USER)
M(acl_oidc_auth_url, "ACL.OIDCAuthURL", nm_acl_oidc_auth_url_request, nm_acloidc_auth_url_response, WRITE, NONE, USER)
M(acl_oidc_complete, "ACL.OIDCCompleteAuth", nm_acl_oidc_complete_auth_request, nm_acl_login_response, WRITE, NONE, USER)
/* Not in Nomad: checks whether the caller has a capability, for another process that acts
 * on its behalf. */
M(acl_allows, "ACL.Allows", nm_acl_allows_request, nm_empty, READ, NONE, ANY, .open = true)
