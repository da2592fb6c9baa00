/* SPDX-License-Identifier: Apache-2.0 */
/* Keys of the configuration that are accepted and shown, but have no effect: U(keys,
 * why), with spaces between keys; a block includes all keys in it. An agent warns at the
 * start if one is set. If `why` is empty, there is no warning: the program always does
 * what the key requests, or the key does not apply to this program.
 *
 * tests/keys compares this list with the code. It fails if a key is read but listed here,
 * or neither read nor listed. */
/* rights are resolved for each request */
U("acl.token_ttl acl.policy_ttl acl.role_ttl", "")
U("acl.token_replication", "")               /* enabled by a replication_token */
U("audit.sink.format audit.filter.type", "") /* there is one format, and one type */
U("sentinel", "policies use the built-in imports")
U("eventlog", "the event log exists only on Windows")
/* all features are always available, and the agent sends no usage reports */
U("reporting server.license_path server.non_production", "")
U("client.alloc_mounts_dir", "") /* no driver needs such mounts */
U("client.artifact.gcs_timeout client.artifact.git_timeout client.artifact.hg_timeout "
  "client.artifact.s3_timeout",
  "these artifact sources are either not supported, or their plugin has its own "
  "timeout")
U("client.artifact.disable_artifact_inspection "
  "client.artifact.filesystem_isolation_extra_paths",
  "the agent always checks the links in archives, and downloads can read all paths "
  "except the agent's own, and write only to their destination")
U("client.bind_wildcard_default_host_network", "ports are always bound to the "
                                               "addresses of the node")
U("client.cgroup_parent", "the control groups of tasks have a fixed parent")
U("client.client_min_port client.client_max_port", "") /* plugins need no ports */
U("client.cpu_disable_dmidecode", "")                  /* dmidecode is never called */
U("client.fingerprint.exit_on_failure client.fingerprint.retry_attempts "
  "client.fingerprint.retry_interval",
  "the agent tries to reach the metadata service of a cloud five times in 15 seconds, "
  "and also starts without an answer")
U("client.gc_volumes_on_node_gc", "volumes remain when their node is removed")
U("client.log_file server.log_file",
  "the agent has one log: set log_file outside of this block")
U("client.no_host_uuid", "") /* the ID is random, as by default */
U("client.template.block_query_wait client.template.consul_retry "
  "client.template.max_stale "
  "client.template.nomad_retry client.template.vault_retry",
  "templates retry failed requests with increasing delays, without a limit")
U("client.users", "the agent creates no users for tasks")
/* nothing is sent to the vendor */
U("disable_anonymous_signature disable_update_check", "")
U("limits.https_handshake_timeout", "the agent closes idle connections after two "
                                    "minutes, with and without TLS")
U("node_pool", "create node pools with 'nomad node pool apply'")
U("rpc", "connections between agents have fixed timeouts")
U("serf", "") /* gossip is always enabled */
U("server.csi_plugin_gc_threshold server.csi_volume_claim_gc_interval "
  "server.csi_volume_claim_gc_threshold",
  "claims are released as soon as their allocation has ended, and plugins are removed "
  "with their last node and job")
U("server.deploy_query_rate_limit server.plan_apply_pipeline "
  "server.plan_rejection_tracker",
  "")
U("server.protocol_version server.raft_protocol server.start_timeout", "")
U("server.raft_boltdb server.raft_logstore.backend server.raft_logstore.boltdb "
  "server.raft_logstore.disable_log_cache server.raft_logstore.verification",
  "the Raft log has its own format, with checksums")
U("server.raft_snapshot_interval",
  "the servers create a snapshot when raft_snapshot_threshold is reached")
U("vault.allow_unauthenticated vault.task_token_ttl vault.token",
  "tasks log in to Vault with their workload identity; run 'nomad setup vault'")
U("ui.consul ui.label ui.show_cli_hints ui.vault", "") /* read from /v1/agent/self */
U("telemetry.circonus_api_app telemetry.circonus_api_token telemetry.circonus_api_url "
  "telemetry.circonus_broker_id telemetry.circonus_broker_select_tag "
  "telemetry.circonus_check_display_name "
  "telemetry.circonus_check_force_metric_activation telemetry.circonus_check_id "
  "telemetry.circonus_check_instance_id telemetry.circonus_check_search_tag "
  "telemetry.circonus_check_tags "
  "telemetry.circonus_submission_interval telemetry.circonus_submission_url",
  "Circonus is not supported: use prometheus_metrics or statsd_address")
U("telemetry.disable_allocation_hook_metrics "
  "telemetry.disable_rpc_rate_metrics_labels",
  "") /* these metrics do not exist */
U("telemetry.in_memory_retention_period", "/v1/metrics always returns the last interval")
