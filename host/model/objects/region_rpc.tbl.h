/* SPDX-License-Identifier: Apache-2.0 */
/* Requests and responses between regions. Nomad does not have them. */

/* One registration of a job in several regions. It has the same ID in each region. It
 * contains the job as it was submitted; each region derives its own job from it.
 * AcceptedBy lists regions that are known to have received the registration. */
OBJECT(nm_rollout, "Rollout", 0)
F(nm_rollout, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_rollout, STRING, job_id, "JobID", NULL, 0, "")
F(nm_rollout, UINT, version, "Version", NULL, 0, "")
F(nm_rollout, STRING, id, "ID", NULL, 0, "")
F(nm_rollout, BYTES, origin, "Origin", NULL, 0, "")
F(nm_rollout, UINT, modify_index, "ModifyIndex", NULL, 0, "")
F(nm_rollout, STRINGS, accepted_by, "AcceptedBy", NULL, 0, "")
END(nm_rollout)

/* The Raft log command that registers a rollout. Between regions it is sent without the
 * member Request, because each region creates its own. A command without Request adds
 * AcceptedBy to the stored rollout. */
OBJECT(nm_rollout_register_request, "RolloutRegisterRequest", 0)
S(nm_rollout_register_request, BLOCK, rollout, "Rollout", NULL, nm_rollout, 0, "")
S(nm_rollout_register_request, BLOCK, request, "Request", NULL, nm_job_register_request, 0, "")
E(nm_rollout_register_request, opt, nm_write_options)
END(nm_rollout_register_request)

/* Reports whether the job can be registered in this region, and which version it would
 * have. */
OBJECT(nm_rollout_prepare_response, "RolloutPrepareResponse", 0)
F(nm_rollout_prepare_response, UINT, version, "Version", NULL, 0, "")
F(nm_rollout_prepare_response, BOOL, changes, "Changes", NULL, 0, "")
F(nm_rollout_prepare_response, BOOL, has_failed, "HasFailed", NULL, 0, "")
E(nm_rollout_prepare_response, meta, nm_query_meta)
END(nm_rollout_prepare_response)

/* Asks for the progress of a rollout in another region. */
OBJECT(nm_rollout_status_request, "RolloutStatusRequest", 0)
F(nm_rollout_status_request, STRING, namespace, "JobNamespace", NULL, 0, "")
F(nm_rollout_status_request, STRING, job_id, "JobID", NULL, 0, "")
F(nm_rollout_status_request, STRING, id, "ID", NULL, 0, "")
F(nm_rollout_status_request, UINT, version, "Version", NULL, 0, "")
E(nm_rollout_status_request, opt, nm_query_options)
END(nm_rollout_status_request)

OBJECT(nm_rollout_status_response, "RolloutStatusResponse", 0)
F(nm_rollout_status_response, BOOL, known, "Known", NULL, 0, "")
F(nm_rollout_status_response, BOOL, accepted, "Accepted", NULL, 0, "")
F(nm_rollout_status_response, STRING, status, "Status", NULL, 0, "")
F(nm_rollout_status_response, STRING, newest_id, "NewestID", NULL, 0, "")
F(nm_rollout_status_response, UINT, newest_version, "NewestVersion", NULL, 0, "")
E(nm_rollout_status_response, meta, nm_query_meta)
END(nm_rollout_status_response)

/* Records that this region has lost contact with another region. Times are Unix time in
 * nanoseconds. Back is the time since which the region is reachable again; 0: it is still
 * unreachable. */
OBJECT(nm_region_outage, "RegionOutage", 0)
F(nm_region_outage, STRING, region, "Region", NULL, 0, "")
F(nm_region_outage, INT, since, "Since", NULL, 0, "")
F(nm_region_outage, INT, back, "Back", NULL, 0, "")
F(nm_region_outage, UINT, modify_index, "ModifyIndex", NULL, 0, "")
END(nm_region_outage)

/* The failover state of a job: lists the regions whose allocations the other regions have
 * taken over. */
OBJECT(nm_job_failover, "JobFailover", 0)
F(nm_job_failover, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_job_failover, STRING, job_id, "JobID", NULL, 0, "")
F(nm_job_failover, STRINGS, regions, "Regions", NULL, 0, "")
F(nm_job_failover, UINT, modify_index, "ModifyIndex", NULL, 0, "")
END(nm_job_failover)

/* A Raft log command that stores outages and failovers. An outage without Since, or a
 * failover without regions, deletes the stored object instead. */
OBJECT(nm_region_failover_request, "RegionFailoverRequest", 0)
S(nm_region_failover_request, LIST, outages, "Outages", NULL, nm_region_outage, 0, "")
S(nm_region_failover_request, LIST, failovers, "Failovers", NULL, nm_job_failover, 0, "")
S(nm_region_failover_request, LIST, evals, "Evals", NULL, nm_eval, 0, "")
E(nm_region_failover_request, opt, nm_write_options)
END(nm_region_failover_request)

/* Asks whether all allocations of a job run in another region. */
OBJECT(nm_region_job_request, "RegionJobRequest", 0)
F(nm_region_job_request, STRING, namespace, "JobNamespace", NULL, 0, "")
F(nm_region_job_request, STRING, job_id, "JobID", NULL, 0, "")
E(nm_region_job_request, opt, nm_query_options)
END(nm_region_job_request)

OBJECT(nm_region_job_response, "RegionJobResponse", 0)
F(nm_region_job_response, BOOL, known, "Known", NULL, 0, "")
F(nm_region_job_response, BOOL, complete, "Complete", NULL, 0, "")
E(nm_region_job_response, meta, nm_query_meta)
END(nm_region_job_response)

/* Asks for the differences of the objects that all regions share. Have: the hashes of the
 * objects that the caller has. */
OBJECT(nm_region_difference_request, "RegionDifferenceRequest", 0)
F(nm_region_difference_request, STRING, kind, "Kind", NULL, 0, "")
F(nm_region_difference_request, BOOL, compare, "Compare", NULL, 0, "")
F(nm_region_difference_request, MAP, have, "Have", NULL, 0, "")
E(nm_region_difference_request, opt, nm_query_options)
END(nm_region_difference_request)

/* Identifies a state of the authoritative region. */
OBJECT(nm_region_history, "RegionHistory", 0)
F(nm_region_history, STRING, region, "Region", NULL, 0, "")
F(nm_region_history, STRING, cluster_id, "ClusterID", NULL, 0, "")
F(nm_region_history, INT, create_time, "CreateTime", NULL, 0, "When the cluster was created or last restored.")
F(nm_region_history, INT, election_time, "ElectionTime", NULL, 0, "Identifies the leadership.")
F(nm_region_history, UINT, election_index, "ElectionIndex", NULL, 0, "Index of the state with which the leadership began.")
F(nm_region_history, UINT, index, "Index", NULL, 0, "Index of the last change of a shared object.")
F(nm_region_history, BOOL, is_lost, "IsLost", NULL, 0, "The region has reported an older state since then.")
END(nm_region_history)

OBJECT(nm_region_difference_response, "RegionDifferenceResponse", 0)
F(nm_region_difference_response, UINT, sum, "Sum", NULL, 0, "")
F(nm_region_difference_response, BOOL, more, "More", NULL, 0, "")
F(nm_region_difference_response, STRINGS, gone, "Gone", NULL, 0, "")
S(nm_region_difference_response, LIST, policies, "Policies", NULL, nm_acl_policy, 0, "")
S(nm_region_difference_response, LIST, tokens, "Tokens", NULL, nm_acl_token, 0, "")
S(nm_region_difference_response, LIST, roles, "Roles", NULL, nm_acl_role, 0, "")
S(nm_region_difference_response, LIST, auth_methods, "AuthMethods", NULL, nm_acl_auth_method, 0, "")
S(nm_region_difference_response, LIST, binding_rules, "BindingRules", NULL, nm_acl_binding_rule, 0, "")
S(nm_region_difference_response, LIST, namespaces, "Namespaces", NULL, nm_namespace, 0, "")
S(nm_region_difference_response, LIST, quotas, "Quotas", NULL, nm_quota_spec, 0, "")
S(nm_region_difference_response, LIST, sentinel, "Sentinel", NULL, nm_sentinel_policy, 0, "")
S(nm_region_difference_response, LIST, node_pools, "NodePools", NULL, nm_node_pool, 0, "")
S(nm_region_difference_response, BLOCK, history, "History", NULL, nm_region_history, 0, "")
E(nm_region_difference_response, meta, nm_query_meta)
END(nm_region_difference_response)

/* Asks whether a namespace or a node pool is in use in another region. The response
 * describes the use. */
OBJECT(nm_region_use_request, "RegionUseRequest", 0)
F(nm_region_use_request, STRINGS, namespaces, "Namespaces", NULL, 0, "")
F(nm_region_use_request, STRINGS, node_pools, "NodePools", NULL, 0, "")
E(nm_region_use_request, opt, nm_query_options)
END(nm_region_use_request)

OBJECT(nm_region_use_response, "RegionUseResponse", 0)
F(nm_region_use_response, STRINGS, uses, "Uses", NULL, 0, "")
E(nm_region_use_response, meta, nm_query_meta)
END(nm_region_use_response)
