/* SPDX-License-Identifier: Apache-2.0 */
/* The agent configuration (agent-config): one row per key, with its name in
 * /v1/agent/self and in the configuration files. The rows have the order of
 * /v1/agent/self.
 *
 * A name in angle brackets is the label of the block. The name "*" stands for every key
 * that no other row names. SECRET values are shown as "<redacted>". RPC_ONLY rows are
 * keys that Nomad does not have; they are not shown. HTTP_ONLY rows are only shown, and
 * files cannot set them. PTR: an absent value differs from zero.
 *
 *   OBJECT(object, "Go name", flags)
 *   F(object, kind, member, "API name", "HCL name" or NULL, flags, description)
 *   S(object, kind, member, "API name", "HCL name" or NULL, schema, flags, description)
 *
 * model/kinds.h describes kinds and flags, hcl/agent/agent_defaults.tbl.h contains the
 * defaults. */

OBJECT(nm_agent_version, "AgentVersionInfo", 0)
F(nm_agent_version, TIME, build_date, "BuildDate", NULL, 0, "Date of the build.")
F(nm_agent_version, STRING, revision, "Revision", NULL, 0, "Version of this program.")
F(nm_agent_version, STRING, version, "Version", NULL, 0, "\"2.0.5\".")
F(nm_agent_version, STRING, version_metadata, "VersionMetadata", NULL, 0, "")
F(nm_agent_version, STRING, version_prerelease, "VersionPrerelease", NULL, 0, "")
END(nm_agent_version)

OBJECT(nm_agent_ports, "AgentPorts", 0)
F(nm_agent_ports, INT, http, "HTTP", "http", 0, "Port of the HTTP API.")
F(nm_agent_ports, INT, rpc, "RPC", "rpc", 0, "Port for RPC of servers and clients.")
F(nm_agent_ports, INT, serf, "Serf", "serf", 0, "Port for gossip, TCP and UDP.")
END(nm_agent_ports)

OBJECT(nm_agent_addresses, "AgentAddresses", 0)
F(nm_agent_addresses, STRING, http, "HTTP", "http", 0,
  "Address for the HTTP API; several addresses are separated by spaces.")
F(nm_agent_addresses, STRING, rpc, "RPC", "rpc", 0, "Address for RPC.")
F(nm_agent_addresses, STRING, serf, "Serf", "serf", 0, "Address for gossip.")
END(nm_agent_addresses)

OBJECT(nm_agent_advertise, "AgentAdvertiseAddrs", 0)
F(nm_agent_advertise, STRING, http, "HTTP", "http", 0,
  "Address of the HTTP API that other agents receive, with or without a port.")
F(nm_agent_advertise, STRING, rpc, "RPC", "rpc", 0, "Address for RPC that clients receive.")
F(nm_agent_advertise, STRING, serf, "Serf", "serf", 0, "Address for gossip that servers receive.")
END(nm_agent_advertise)

OBJECT(nm_agent_rpc, "AgentRPCConfig", 0)
F(nm_agent_rpc, INT, accept_backlog, "AcceptBacklog", "accept_backlog", 0,
  "Maximum number of streams that wait to be accepted.")
F(nm_agent_rpc, DURATION, connection_write_timeout, "ConnectionWriteTimeout", "connection_write_timeout", 0,
  "Maximum time of a write; afterwards the connection is closed.")
F(nm_agent_rpc, STRING, connection_write_timeout_hcl, "ConnectionWriteTimeoutHCL", NULL, HTTP_ONLY, "")
F(nm_agent_rpc, DURATION, dial_timeout, "DialTimeout", "dial_timeout", 0, "Maximum time to connect to a server.")
F(nm_agent_rpc, STRING, dial_timeout_hcl, "DialTimeoutHCL", NULL, HTTP_ONLY, "")
F(nm_agent_rpc, DURATION, keep_alive_interval, "KeepAliveInterval", "keep_alive_interval", 0,
  "Time between keep-alive messages.")
F(nm_agent_rpc, STRING, keep_alive_interval_hcl, "KeepAliveIntervalHCL", NULL, HTTP_ONLY, "")
F(nm_agent_rpc, DURATION, stream_close_timeout, "StreamCloseTimeout", "stream_close_timeout", 0,
  "Maximum time for which a stream can be half closed.")
F(nm_agent_rpc, STRING, stream_close_timeout_hcl, "StreamCloseTimeoutHCL", NULL, HTTP_ONLY, "")
F(nm_agent_rpc, DURATION, stream_open_timeout, "StreamOpenTimeout", "stream_open_timeout", 0,
  "Maximum time to open a stream.")
F(nm_agent_rpc, STRING, stream_open_timeout_hcl, "StreamOpenTimeoutHCL", NULL, HTTP_ONLY, "")
END(nm_agent_rpc)

OBJECT(nm_agent_limits, "AgentLimits", 0)
F(nm_agent_limits, INT, http_max_conns_per_client, "HTTPMaxConnsPerClient", "http_max_conns_per_client", PTR,
  "Maximum number of HTTP connections from one address; 0: no limit.")
F(nm_agent_limits, STRING, https_handshake_timeout, "HTTPSHandshakeTimeout", "https_handshake_timeout", 0,
  "Maximum time of a TLS handshake on the HTTP port.")
F(nm_agent_limits, STRING, rpc_handshake_timeout, "RPCHandshakeTimeout", "rpc_handshake_timeout", 0,
  "Maximum time of a TLS handshake on the RPC port.")
F(nm_agent_limits, INT, rpc_max_conns_per_client, "RPCMaxConnsPerClient", "rpc_max_conns_per_client", PTR,
  "Maximum number of RPC connections from one address; 0: no limit.")
END(nm_agent_limits)

OBJECT(nm_agent_acl, "AgentACLConfig", 0)
F(nm_agent_acl, BOOL, enabled, "Enabled", "enabled", 0, "Require tokens and enforce policies.")
F(nm_agent_acl, DURATION, policy_ttl, "PolicyTTL", "policy_ttl", 0, "Time for which a client caches a policy.")
F(nm_agent_acl, STRING, replication_token, "ReplicationToken", "replication_token", SECRET,
  "Token for replication from the authoritative region.")
F(nm_agent_acl, DURATION, role_ttl, "RoleTTL", "role_ttl", 0, "Time for which a client caches a role.")
F(nm_agent_acl, DURATION, token_max_expiration_ttl, "TokenMaxExpirationTTL", "token_max_expiration_ttl", 0,
  "Longest lifetime of a token that expires.")
F(nm_agent_acl, DURATION, token_min_expiration_ttl, "TokenMinExpirationTTL", "token_min_expiration_ttl", 0,
  "Shortest lifetime of a token that expires.")
F(nm_agent_acl, DURATION, token_ttl, "TokenTTL", "token_ttl", 0, "Time for which a client caches a token.")
F(nm_agent_acl, BOOL, token_replication, "TokenReplication", "token_replication", RPC_ONLY,
  "Also replicate tokens, with replication_token.")
END(nm_agent_acl)

OBJECT(nm_agent_tls, "AgentTLSConfig", 0)
F(nm_agent_tls, STRING, ca_file, "CAFile", "ca_file", 0, "Certificates of the trusted authorities.")
F(nm_agent_tls, STRING, cert_file, "CertFile", "cert_file", 0, "Certificate of this agent.")
F(nm_agent_tls, STRING, cert_from, "CertFrom", "cert_from", RPC_ONLY,
  "Secret with the certificate and its private key, as PLUGIN:PATH, instead of cert_file and key_file.")
F(nm_agent_tls, STRING, checksum, "Checksum", NULL, HTTP_ONLY, "")
F(nm_agent_tls, BOOL, http, "EnableHTTP", "http", 0, "Use TLS on the HTTP port.")
F(nm_agent_tls, BOOL, rpc, "EnableRPC", "rpc", 0, "Use TLS on the RPC port, also between servers.")
F(nm_agent_tls, STRING, issuer_file, "IssuerFile", "issuer_file", RPC_ONLY,
  "Certificate of the intermediate authority with which a server renews certificates.")
F(nm_agent_tls, STRING, issuer_key_file, "IssuerKeyFile", "issuer_key_file", RPC_ONLY, "Private key of issuer_file.")
F(nm_agent_tls, STRING, key_file, "KeyFile", "key_file", 0, "Private key of cert_file.")
F(nm_agent_tls, MAP, key_loader, "KeyLoader", NULL, HTTP_ONLY, "")
F(nm_agent_tls, BOOL, renew, "Renew", "renew", RPC_ONLY,
  "Renew the certificate after two thirds of its lifetime; the servers need issuer_file.")
F(nm_agent_tls, BOOL, rpc_upgrade_mode, "RPCUpgradeMode", "rpc_upgrade_mode", 0,
  "Also accept RPC without TLS, while you introduce TLS.")
F(nm_agent_tls, STRING, tls_cipher_suites, "TLSCipherSuites", "tls_cipher_suites", 0,
  "Cipher suites, separated by commas.")
F(nm_agent_tls, STRING, tls_min_version, "TLSMinVersion", "tls_min_version", 0,
  "Lowest accepted version: tls10 to tls13.")
F(nm_agent_tls, BOOL, verify_https_client, "VerifyHTTPSClient", "verify_https_client", 0,
  "Refuse HTTP clients without a certificate: browsers, and Vault, Consul and Entra ID, which fetch the public keys of workload identities.")
F(nm_agent_tls, BOOL, verify_server_hostname, "VerifyServerHostname", "verify_server_hostname", 0,
  "Require that certificates of servers contain server.<region>.nomad, and those of clients client.<region>.nomad.")
END(nm_agent_tls)

OBJECT(nm_agent_telemetry, "AgentTelemetry", 0)
F(nm_agent_telemetry, STRINGS, allowed_metadata_keys_in_metrics, "AllowedMetadataKeysInMetrics", "allowed_metadata_keys_in_metrics", 0,
  "Metadata keys that become labels.")
F(nm_agent_telemetry, STRING, circonus_api_app, "CirconusAPIApp", "circonus_api_app", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_api_token, "CirconusAPIToken", "circonus_api_token", SECRET,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_api_url, "CirconusAPIURL", "circonus_api_url", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_broker_id, "CirconusBrokerID", "circonus_broker_id", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_broker_select_tag, "CirconusBrokerSelectTag", "circonus_broker_select_tag", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_check_display_name, "CirconusCheckDisplayName", "circonus_check_display_name", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_check_force_metric_activation, "CirconusCheckForceMetricActivation", "circonus_check_force_metric_activation", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_check_id, "CirconusCheckID", "circonus_check_id", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_check_instance_id, "CirconusCheckInstanceID", "circonus_check_instance_id", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_check_search_tag, "CirconusCheckSearchTag", "circonus_check_search_tag", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_submission_url, "CirconusCheckSubmissionURL", "circonus_submission_url", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_check_tags, "CirconusCheckTags", "circonus_check_tags", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, circonus_submission_interval, "CirconusSubmissionInterval", "circonus_submission_interval", 0,
  "Accepted, without effect.")
F(nm_agent_telemetry, STRING, collection_interval, "CollectionInterval", "collection_interval", 0,
  "Time between two collections of measurements.")
F(nm_agent_telemetry, STRING, datadog_address, "DataDogAddr", "datadog_address", 0,
  "Address of a DataDog agent.")
F(nm_agent_telemetry, STRINGS, datadog_tags, "DataDogTags", "datadog_tags", 0,
  "Tags of all metrics for DataDog.")
F(nm_agent_telemetry, BOOL, disable_allocation_hook_metrics, "DisableAllocationHookMetrics", "disable_allocation_hook_metrics", PTR,
  "Omit the metrics of client hooks.")
F(nm_agent_telemetry, BOOL, disable_dispatched_job_summary_metrics, "DisableDispatchedJobSummaryMetrics", "disable_dispatched_job_summary_metrics", 0,
  "Omit the summaries of dispatched jobs.")
F(nm_agent_telemetry, BOOL, disable_hostname, "DisableHostname", "disable_hostname", 0,
  "Omit the label host.")
F(nm_agent_telemetry, BOOL, disable_quota_utilization_metrics, "DisableQuotaUtilizationMetrics", "disable_quota_utilization_metrics", 0,
  "Omit the metrics of quotas.")
F(nm_agent_telemetry, BOOL, disable_rpc_rate_metrics_labels, "DisableRPCRateMetricsLabels", "disable_rpc_rate_metrics_labels", 0,
  "Omit the labels of RPC rates.")
F(nm_agent_telemetry, BOOL, filter_default, "FilterDefault", "filter_default", PTR,
  "Keep metrics that match no entry of prefix_filter.")
F(nm_agent_telemetry, STRING, in_memory_collection_interval, "InMemoryCollectionInterval", "in_memory_collection_interval", 0,
  "Length of an interval in /v1/metrics.")
F(nm_agent_telemetry, STRING, in_memory_retention_period, "InMemoryRetentionPeriod", "in_memory_retention_period", 0,
  "Time for which intervals are kept.")
F(nm_agent_telemetry, BOOL, include_alloc_metadata_in_metrics, "IncludeAllocMetadataInMetrics", "include_alloc_metadata_in_metrics", 0,
  "Add job metadata as labels of allocation metrics.")
F(nm_agent_telemetry, STRINGS, prefix_filter, "PrefixFilter", "prefix_filter", 0,
  "\"+prefix\" keeps these metrics, \"-prefix\" omits them.")
F(nm_agent_telemetry, BOOL, prometheus_metrics, "PrometheusMetrics", "prometheus_metrics", 0,
  "Serve /v1/metrics?format=prometheus.")
F(nm_agent_telemetry, BOOL, publish_allocation_metrics, "PublishAllocationMetrics", "publish_allocation_metrics", 0,
  "Publish the resource usage of tasks.")
F(nm_agent_telemetry, BOOL, publish_node_metrics, "PublishNodeMetrics", "publish_node_metrics", 0,
  "Publish the resource usage of the node.")
F(nm_agent_telemetry, BOOL, require_token, "RequireToken", "require_token", RPC_ONLY | PTR,
  "Serve /v1/metrics only to tokens with the right agent:read. Needs acl.enabled.")
F(nm_agent_telemetry, STRING, statsd_address, "StatsdAddr", "statsd_address", 0,
  "Address of a statsd server.")
F(nm_agent_telemetry, STRING, statsite_address, "StatsiteAddr", "statsite_address", 0,
  "Address of a statsite server.")
F(nm_agent_telemetry, BOOL, use_node_name, "UseNodeName", "use_node_name", 0,
  "Use the node's name instead of the host name.")
END(nm_agent_telemetry)

OBJECT(nm_agent_autopilot, "AgentAutopilotConfig", 0)
F(nm_agent_autopilot, BOOL, cleanup_dead_servers, "CleanupDeadServers", "cleanup_dead_servers", PTR,
  "Remove failed servers automatically.")
F(nm_agent_autopilot, BOOL, disable_upgrade_migration, "DisableUpgradeMigration", "disable_upgrade_migration", PTR,
  "Do not transfer votes to servers with a higher upgrade_version.")
F(nm_agent_autopilot, BOOL, enable_custom_upgrades, "EnableCustomUpgrades", "enable_custom_upgrades", PTR,
  "Transfer the votes to the servers with the highest upgrade_version when there are as many of them as other voters.")
F(nm_agent_autopilot, BOOL, enable_redundancy_zones, "EnableRedundancyZones", "enable_redundancy_zones", PTR,
  "Give a vote to one server in each redundancy_zone.")
F(nm_agent_autopilot, DURATION, last_contact_threshold, "LastContactThreshold", "last_contact_threshold", 0,
  "Time without contact after which a server is unhealthy.")
F(nm_agent_autopilot, INT, max_trailing_logs, "MaxTrailingLogs", "max_trailing_logs", 0,
  "Number of missing log entries after which a server is unhealthy.")
F(nm_agent_autopilot, INT, min_quorum, "MinQuorum", "min_quorum", 0, "Number of servers that automatic removals must leave.")
F(nm_agent_autopilot, DURATION, server_stabilization_time, "ServerStabilizationTime", "server_stabilization_time", 0,
  "Time for which a new server must be healthy before it gets a vote.")
END(nm_agent_autopilot)

OBJECT(nm_agent_ui_link, "AgentUILink", 0)
F(nm_agent_ui_link, STRING, ui_url, "BaseUIURL", "ui_url", 0, "Address of the web interface.")
END(nm_agent_ui_link)

OBJECT(nm_agent_ui_label, "AgentLabelUIConfig", 0)
F(nm_agent_ui_label, STRING, background_color, "BackgroundColor", "background_color", 0,
  "Background color of the label.")
F(nm_agent_ui_label, STRING, text, "Text", "text", 0, "Text of the label.")
F(nm_agent_ui_label, STRING, text_color, "TextColor", "text_color", 0, "Color of the text.")
END(nm_agent_ui_label)

OBJECT(nm_agent_ui_csp, "AgentContentSecurityPolicy", 0)
F(nm_agent_ui_csp, STRINGS, connect_src, "ConnectSrc", "connect_src", 0, "Sources for connect-src.")
F(nm_agent_ui_csp, STRINGS, default_src, "DefaultSrc", "default_src", 0, "Sources for default-src.")
F(nm_agent_ui_csp, STRINGS, form_action, "FormAction", "form_action", 0, "Sources for form-action.")
F(nm_agent_ui_csp, STRINGS, frame_ancestors, "FrameAncestors", "frame_ancestors", 0, "Sources for frame-ancestors.")
F(nm_agent_ui_csp, STRINGS, img_src, "ImgSrc", "img_src", 0, "Sources for img-src.")
F(nm_agent_ui_csp, STRINGS, script_src, "ScriptSrc", "script_src", 0, "Sources for script-src.")
F(nm_agent_ui_csp, STRINGS, style_src, "StyleSrc", "style_src", 0, "Sources for style-src.")
END(nm_agent_ui_csp)

OBJECT(nm_agent_ui, "AgentUIConfig", 0)
S(nm_agent_ui, BLOCK, consul, "Consul", "consul", nm_agent_ui_link, 0, "Link to Consul.")
S(nm_agent_ui, BLOCK, content_security_policy, "ContentSecurityPolicy", "content_security_policy", nm_agent_ui_csp, 0,
  "Content security policy of the web page.")
F(nm_agent_ui, BOOL, enabled, "Enabled", "enabled", PTR, "Serve the web page.")
S(nm_agent_ui, BLOCK, label, "Label", "label", nm_agent_ui_label, 0, "Label at the top of the web page, for example the name of the cluster.")
F(nm_agent_ui, BOOL, show_cli_hints, "ShowCLIHints", "show_cli_hints", PTR,
  "Let commands print links to the web page.")
S(nm_agent_ui, BLOCK, vault, "Vault", "vault", nm_agent_ui_link, 0, "Link to Vault.")
END(nm_agent_ui)

OBJECT(nm_agent_audit_sink, "AgentAuditSink", 0)
F(nm_agent_audit_sink, STRING, delivery_guarantee, "DeliveryGuarantee", "delivery_guarantee", 0,
  "enforced (default): a request that cannot be recorded is refused. best-effort: it continues.")
F(nm_agent_audit_sink, STRING, format, "Format", "format", 0, "json.")
F(nm_agent_audit_sink, STRING, mode, "Mode", "mode", 0, "Permissions of new files, in octal (default 0600).")
F(nm_agent_audit_sink, STRING, name, "Name", "<name>", 0, "Name of the sink.")
F(nm_agent_audit_sink, STRING, path, "Path", "path", 0, "Path of the file (default DATA_DIR/audit/audit.log), or of the socket of syslog (/dev/log).")
F(nm_agent_audit_sink, INT, rotate_bytes, "RotateBytes", "rotate_bytes", 0,
  "Size in bytes after which a new file is started. 0: no limit.")
F(nm_agent_audit_sink, DURATION, rotate_duration, "RotateDuration", "rotate_duration", 0,
  "Age after which a new file is started (default 24h).")
F(nm_agent_audit_sink, STRING, rotate_duration_hcl, "RotateDurationHCL", NULL, HTTP_ONLY, "")
F(nm_agent_audit_sink, INT, rotate_max_files, "RotateMaxFiles", "rotate_max_files", 0,
  "Number of rotated files; older ones are deleted. 0: keep all.")
F(nm_agent_audit_sink, STRING, type, "Type", "type", 0, "file (default), syslog, or the name of a log plugin.")
END(nm_agent_audit_sink)

OBJECT(nm_agent_audit_filter, "AgentAuditFilter", 0)
F(nm_agent_audit_filter, STRINGS, endpoints, "Endpoints", "endpoints", 0, "Paths of the HTTP API, or names of RPC methods, that are not recorded. * stands for any characters.")
F(nm_agent_audit_filter, STRING, name, "Name", "<name>", 0, "Name of the filter.")
F(nm_agent_audit_filter, STRINGS, operations, "Operations", "operations", 0,
  "HTTP methods that are not recorded, RPC, or *.")
F(nm_agent_audit_filter, STRINGS, stages, "Stages", "stages", 0, "OperationReceived, OperationComplete or *.")
F(nm_agent_audit_filter, STRING, type, "Type", "type", 0, "HTTPEvent.")
END(nm_agent_audit_filter)

OBJECT(nm_agent_audit, "AgentAuditConfig", 0)
F(nm_agent_audit, BOOL, enabled, "Enabled", "enabled", PTR, "Record all requests to the HTTP API, and on a server the RPC calls of users and tasks.")
S(nm_agent_audit, LIST, filter, "Filters", "filter", nm_agent_audit_filter, 0, "Events that are not recorded.")
S(nm_agent_audit, LIST, sink, "Sinks", "sink", nm_agent_audit_sink, 0, "Destination of the events.")
END(nm_agent_audit)

OBJECT(nm_agent_sentinel_import, "AgentSentinelImport", 0)
F(nm_agent_sentinel_import, STRINGS, args, "Args", "args", 0, "Arguments of the import.")
F(nm_agent_sentinel_import, STRING, name, "Name", "<name>", 0, "Name of the import.")
F(nm_agent_sentinel_import, STRING, path, "Path", "path", 0, "Path of the import.")
END(nm_agent_sentinel_import)

OBJECT(nm_agent_sentinel, "AgentSentinelConfig", 0)
F(nm_agent_sentinel, STRINGS, additional_enabled_modules, "AdditionalEnabledModules", "additional_enabled_modules", 0,
  "Ignored, with a warning: policies use the built-in imports.")
S(nm_agent_sentinel, LIST, import, "Imports", "import", nm_agent_sentinel_import, 0,
  "Ignored, with a warning: policies use the built-in imports.")
END(nm_agent_sentinel)

OBJECT(nm_agent_reporting_license, "AgentLicenseReporting", 0)
F(nm_agent_reporting_license, BOOL, enabled, "Enabled", "enabled", PTR, "Ignored: the agent sends no usage reports.")
END(nm_agent_reporting_license)

OBJECT(nm_agent_reporting, "AgentReportingConfig", 0)
F(nm_agent_reporting, STRING, address, "Address", "address", RPC_ONLY, "Ignored: the agent sends no usage reports.")
F(nm_agent_reporting, BOOL, disable_product_usage_reporting, "DisableUsageReporting", "disable_product_usage_reporting", PTR,
  "Ignored: the agent sends no usage reports.")
F(nm_agent_reporting, DURATION, export_interval, "ExportInterval", "export_interval", 0,
  "Ignored: the agent sends no usage reports.")
S(nm_agent_reporting, BLOCK, license, "License", "license", nm_agent_reporting_license, 0,
  "Ignored: the agent sends no usage reports.")
F(nm_agent_reporting, BOOL, non_production, "NonProduction", NULL, HTTP_ONLY, "")
F(nm_agent_reporting, DURATION, snapshot_retention_time, "SnapshotRetentionTime", "snapshot_retention_time", 0,
  "Ignored: the agent sends no usage reports.")
F(nm_agent_reporting, STRING, snapshot_retention_time_hcl, "SnapshotRetentionTimeHCL", NULL, HTTP_ONLY, "")
END(nm_agent_reporting)

OBJECT(nm_agent_eventlog, "AgentEventlog", 0)
F(nm_agent_eventlog, BOOL, enabled, "Enabled", "enabled", 0, "Windows only; accepted.")
F(nm_agent_eventlog, STRING, level, "Level", "level", 0, "Windows only; accepted.")
END(nm_agent_eventlog)

OBJECT(nm_agent_keyring, "AgentKEKProviderConfig", 0)
F(nm_agent_keyring, BOOL, active, "Active", "active", 0, "Use this keyring to encrypt new keys.")
F(nm_agent_keyring, MAP, config, "Config", "*", 0, "Settings of the provider.")
F(nm_agent_keyring, STRING, name, "Name", "name", 0, "Name, to distinguish several keyrings of one provider.")
F(nm_agent_keyring, STRING, provider, "Provider", "<name>", 0,
  "aead, awskms, azurekeyvault, gcpckms or transit.")
END(nm_agent_keyring)

OBJECT(nm_agent_identity, "AgentWorkloadIdentityConfig", 0)
F(nm_agent_identity, STRINGS, aud, "Audience", "aud", 0, "Audiences of the identity.")
F(nm_agent_identity, BOOL, env, "Env", "env", PTR, "Set the identity as an environment variable of the task.")
F(nm_agent_identity, MAP, extra_claims, "ExtraClaims", "extra_claims", 0, "Additional claims, as templates.")
F(nm_agent_identity, BOOL, file, "File", "file", PTR, "Write the identity into a file of the task.")
F(nm_agent_identity, STRING, filepath, "Filepath", "filepath", 0, "Path of this file.")
F(nm_agent_identity, DURATION, ttl, "TTL", "ttl", PTR, "Lifetime of the identity.")
F(nm_agent_identity, STRING, ttlhcl, "TTLHCL", NULL, HTTP_ONLY, "")
END(nm_agent_identity)

OBJECT(nm_agent_consul, "AgentConsulConfig", 0)
F(nm_agent_consul, STRING, address, "Addr", "address", 0, "Address of the local Consul agent.")
F(nm_agent_consul, STRING, auth, "Auth", "auth", SECRET, "User name and password, as user:password.")
F(nm_agent_consul, BOOL, auto_advertise, "AutoAdvertise", "auto_advertise", PTR,
  "Register the agent as a service in Consul.")
F(nm_agent_consul, STRING, ca_file, "CAFile", "ca_file", 0, "Certificates of the trusted authorities.")
F(nm_agent_consul, STRING, cert_file, "CertFile", "cert_file", 0, "Certificate of this agent for Consul.")
F(nm_agent_consul, BOOL, checks_use_advertise, "ChecksUseAdvertise", "checks_use_advertise", PTR,
  "Let checks use the advertised address.")
F(nm_agent_consul, BOOL, client_auto_join, "ClientAutoJoin", "client_auto_join", PTR,
  "Let clients find servers through Consul.")
F(nm_agent_consul, INT, client_failures_before_critical, "ClientFailuresBeforeCritical", "client_failures_before_critical", 0,
  "Number of failures before the check of a client is critical.")
F(nm_agent_consul, INT, client_failures_before_warning, "ClientFailuresBeforeWarning", "client_failures_before_warning", 0,
  "Number of failures before the check of a client is a warning.")
F(nm_agent_consul, STRING, client_http_check_name, "ClientHTTPCheckName", "client_http_check_name", 0,
  "Name of the check of clients.")
F(nm_agent_consul, STRING, client_service_name, "ClientServiceName", "client_service_name", 0,
  "Name of the service of clients.")
F(nm_agent_consul, BOOL, ssl, "EnableSSL", "ssl", PTR, "Use TLS for Consul.")
F(nm_agent_consul, STRING, grpc_address, "GRPCAddr", "grpc_address", 0, "Address of Consul's gRPC port.")
F(nm_agent_consul, STRING, grpc_ca_file, "GRPCCAFile", "grpc_ca_file", 0, "Certificates of the trusted authorities for gRPC.")
F(nm_agent_consul, STRING, key_file, "KeyFile", "key_file", 0, "Private key of cert_file.")
F(nm_agent_consul, STRING, name, "Name", "name", 0, "Name of the Consul cluster.")
F(nm_agent_consul, STRING, namespace, "Namespace", "namespace", 0, "Consul namespace for jobs that name none, if Consul has namespaces.")
F(nm_agent_consul, BOOL, server_auto_join, "ServerAutoJoin", "server_auto_join", PTR,
  "Let servers find each other through Consul.")
F(nm_agent_consul, INT, server_failures_before_critical, "ServerFailuresBeforeCritical", "server_failures_before_critical", 0,
  "Number of failures before the check of a server is critical.")
F(nm_agent_consul, INT, server_failures_before_warning, "ServerFailuresBeforeWarning", "server_failures_before_warning", 0,
  "Number of failures before the check of a server is a warning.")
F(nm_agent_consul, STRING, server_http_check_name, "ServerHTTPCheckName", "server_http_check_name", 0,
  "Name of the HTTP check of servers.")
F(nm_agent_consul, STRING, server_rpc_check_name, "ServerRPCCheckName", "server_rpc_check_name", 0,
  "Name of the RPC check of servers.")
F(nm_agent_consul, STRING, server_serf_check_name, "ServerSerfCheckName", "server_serf_check_name", 0,
  "Name of the gossip check of servers.")
F(nm_agent_consul, STRING, server_service_name, "ServerServiceName", "server_service_name", 0,
  "Name of the service of servers.")
S(nm_agent_consul, BLOCK, service_identity, "ServiceIdentity", "service_identity", nm_agent_identity, 0,
  "Default workload identity of services.")
F(nm_agent_consul, STRING, service_auth_method, "ServiceIdentityAuthMethod", "service_auth_method", 0,
  "Authentication method of services.")
F(nm_agent_consul, BOOL, share_ssl, "ShareSSL", "share_ssl", PTR,
  "Also use these TLS settings for sidecars and templates.")
F(nm_agent_consul, STRINGS, tags, "Tags", "tags", 0, "Tags of the agent's services.")
S(nm_agent_consul, BLOCK, task_identity, "TaskIdentity", "task_identity", nm_agent_identity, 0,
  "Default workload identity of tasks.")
F(nm_agent_consul, STRING, task_auth_method, "TaskIdentityAuthMethod", "task_auth_method", 0,
  "Authentication method of tasks.")
F(nm_agent_consul, DURATION, timeout, "Timeout", "timeout", 0, "Maximum time of a request.")
F(nm_agent_consul, STRING, token, "Token", "token", SECRET, "Token of the agent.")
F(nm_agent_consul, BOOL, verify_ssl, "VerifySSL", "verify_ssl", PTR, "Verify Consul's certificate.")
F(nm_agent_consul, STRING, timeout_hcl, "TimeoutHCL", NULL, RPC_ONLY, "")
END(nm_agent_consul)

OBJECT(nm_agent_vault, "AgentVaultConfig", 0)
F(nm_agent_vault, STRING, address, "Addr", "address", 0, "Address of Vault.")
F(nm_agent_vault, DURATION, connection_retry_intv, "ConnectionRetryIntv", NULL, HTTP_ONLY, "")
S(nm_agent_vault, BLOCK, default_identity, "DefaultIdentity", "default_identity", nm_agent_identity, 0,
  "Default workload identity of tasks that use Vault.")
F(nm_agent_vault, BOOL, enabled, "Enabled", "enabled", PTR, "Allow tasks to use Vault.")
F(nm_agent_vault, STRING, jwt_auth_backend_path, "JWTAuthBackendPath", "jwt_auth_backend_path", 0,
  "Path of the JWT authentication method.")
F(nm_agent_vault, STRING, name, "Name", "name", 0, "Name of the Vault cluster.")
F(nm_agent_vault, STRING, namespace, "Namespace", "namespace", 0, "Vault namespace.")
F(nm_agent_vault, STRING, create_from_role, "Role", "create_from_role", 0, "Role for jobs that set no role.")
F(nm_agent_vault, STRING, ca_file, "TLSCaFile", "ca_file", 0, "Certificates of the trusted authorities.")
F(nm_agent_vault, STRING, ca_path, "TLSCaPath", "ca_path", 0, "Folder with certificates of trusted authorities.")
F(nm_agent_vault, STRING, cert_file, "TLSCertFile", "cert_file", 0, "Certificate of this agent for Vault.")
F(nm_agent_vault, STRING, key_file, "TLSKeyFile", "key_file", 0, "Private key of cert_file.")
F(nm_agent_vault, STRING, tls_server_name, "TLSServerName", "tls_server_name", 0,
  "Name that Vault's certificate must have.")
F(nm_agent_vault, BOOL, tls_skip_verify, "TLSSkipVerify", "tls_skip_verify", PTR,
  "Do not verify Vault's certificate.")
F(nm_agent_vault, STRING, token, "Token", "token", SECRET, "Accepted, without effect.")
F(nm_agent_vault, BOOL, allow_unauthenticated, "AllowUnauthenticated", "allow_unauthenticated", RPC_ONLY,
  "Setting of older versions; accepted without effect.")
F(nm_agent_vault, STRING, task_token_ttl, "TaskTokenTTL", "task_token_ttl", RPC_ONLY,
  "Setting of older versions; accepted without effect.")
END(nm_agent_vault)

OBJECT(nm_agent_server_join, "AgentServerJoin", 0)
F(nm_agent_server_join, DURATION, retry_interval, "RetryInterval", "retry_interval", 0,
  "Time between two attempts.")
F(nm_agent_server_join, STRINGS, retry_join, "RetryJoin", "retry_join", 0,
  "Servers to join; the agent retries until it succeeds.")
F(nm_agent_server_join, INT, retry_max, "RetryMaxAttempts", "retry_max", 0,
  "Maximum number of attempts; 0: no limit.")
F(nm_agent_server_join, STRING, secret_from, "SecretFrom", "secret_from", RPC_ONLY,
  "Source of the join secret with which this machine joins a cluster at its first start, for example file:/run/join-secret.")
F(nm_agent_server_join, STRINGS, start_join, "StartJoin", "start_join", 0,
  "Servers to join at the start; the agent ends if this fails.")
END(nm_agent_server_join)

OBJECT(nm_agent_plan_rejection, "AgentPlanRejectionTracker", 0)
F(nm_agent_plan_rejection, BOOL, enabled, "Enabled", "enabled", PTR,
  "Make nodes ineligible whose plans are often rejected.")
F(nm_agent_plan_rejection, INT, node_threshold, "NodeThreshold", "node_threshold", 0, "Number of rejections.")
F(nm_agent_plan_rejection, DURATION, node_window, "NodeWindow", "node_window", 0, "Time within which the rejections occur.")
F(nm_agent_plan_rejection, STRING, node_window_hcl, "NodeWindowHCL", NULL, RPC_ONLY, "")
END(nm_agent_plan_rejection)

OBJECT(nm_agent_search, "AgentSearchConfig", 0)
F(nm_agent_search, BOOL, fuzzy_enabled, "FuzzyEnabled", "fuzzy_enabled", 0, "Allow fuzzy search.")
F(nm_agent_search, INT, limit_query, "LimitQuery", "limit_query", 0, "Maximum number of searched objects of each kind.")
F(nm_agent_search, INT, limit_results, "LimitResults", "limit_results", 0, "Maximum number of results of each kind.")
F(nm_agent_search, INT, min_term_length, "MinTermLength", "min_term_length", 0, "Minimum length of the search text.")
END(nm_agent_search)

OBJECT(nm_agent_boltdb, "AgentRaftBoltConfig", 0)
F(nm_agent_boltdb, BOOL, no_freelist_sync, "NoFreelistSync", "no_freelist_sync", 0,
  "Setting of another log store; accepted without effect.")
END(nm_agent_boltdb)

OBJECT(nm_agent_raft_wal, "AgentRaftLogStoreWALConfig", 0)
F(nm_agent_raft_wal, INT, segment_size_mb, "SegmentSizeMB", "segment_size_mb", 0,
  "Size of one segment of the log.")
END(nm_agent_raft_wal)

OBJECT(nm_agent_raft_verification, "AgentRaftLogStoreVerification", 0)
F(nm_agent_raft_verification, BOOL, enabled, "Enabled", "enabled", 0, "Setting of another log store; accepted without effect.")
F(nm_agent_raft_verification, STRING, interval, "Interval", "interval", 0, "Setting of another log store; accepted without effect.")
END(nm_agent_raft_verification)

OBJECT(nm_agent_raft_logstore, "AgentRaftLogStoreConfig", 0)
F(nm_agent_raft_logstore, STRING, backend, "Backend", "backend", 0, "Accepted without effect: the program has its own log store.")
S(nm_agent_raft_logstore, BLOCK, boltdb, "BoltDBConfig", "boltdb", nm_agent_boltdb, 0,
  "Setting of another log store; accepted without effect.")
F(nm_agent_raft_logstore, BOOL, disable_log_cache, "DisableLogCache", "disable_log_cache", 0,
  "Setting of another log store; accepted without effect.")
S(nm_agent_raft_logstore, BLOCK, verification, "Verification", "verification", nm_agent_raft_verification, 0,
  "Setting of another log store; accepted without effect.")
S(nm_agent_raft_logstore, BLOCK, wal, "WALConfig", "wal", nm_agent_raft_wal, 0, "Segments of the log.")
END(nm_agent_raft_logstore)

OBJECT(nm_agent_preemption, "AgentPreemptionConfig", 0)
F(nm_agent_preemption, BOOL, batch_scheduler_enabled, "BatchSchedulerEnabled", "batch_scheduler_enabled", 0,
  "Allow batch jobs to preempt others.")
F(nm_agent_preemption, BOOL, service_scheduler_enabled, "ServiceSchedulerEnabled", "service_scheduler_enabled", 0,
  "Allow service jobs to preempt others.")
F(nm_agent_preemption, BOOL, sysbatch_scheduler_enabled, "SysBatchSchedulerEnabled", "sysbatch_scheduler_enabled", 0,
  "Allow sysbatch jobs to preempt others.")
F(nm_agent_preemption, BOOL, system_scheduler_enabled, "SystemSchedulerEnabled", "system_scheduler_enabled", PTR,
  "Allow system jobs to preempt others.")
END(nm_agent_preemption)

OBJECT(nm_agent_scheduler_config, "AgentSchedulerConfiguration", 0)
F(nm_agent_scheduler_config, BOOL, memory_oversubscription_enabled, "MemoryOversubscriptionEnabled", "memory_oversubscription_enabled", 0,
  "Allow tasks to use memory up to memory_max.")
F(nm_agent_scheduler_config, UINT, node_limit_for_feasibility_checks, "NodeLimitForFeasibilityChecks", "node_limit_for_feasibility_checks", 0,
  "Stored, but without effect: the scheduler always compares all feasible nodes.")
F(nm_agent_scheduler_config, BOOL, pause_eval_broker, "PauseEvalBroker", "pause_eval_broker", 0,
  "Pause the processing of evaluations.")
S(nm_agent_scheduler_config, BLOCK, preemption_config, "PreemptionConfig", "preemption_config", nm_agent_preemption, 0,
  "Types of jobs that can preempt others.")
F(nm_agent_scheduler_config, BOOL, reject_job_registration, "RejectJobRegistration", "reject_job_registration", 0,
  "Allow only management tokens to register jobs.")
F(nm_agent_scheduler_config, STRING, scheduler_algorithm, "SchedulerAlgorithm", "scheduler_algorithm", 0,
  "binpack or spread.")
END(nm_agent_scheduler_config)

OBJECT(nm_agent_introduction, "AgentClientIntroduction", 0)
F(nm_agent_introduction, DURATION, default_identity_ttl, "DefaultIdentityTTL", "default_identity_ttl", 0,
  "Default lifetime of an introduction token.")
F(nm_agent_introduction, STRING, enforcement, "Enforcement", "enforcement", 0, "none, warn or strict.")
F(nm_agent_introduction, DURATION, max_identity_ttl, "MaxIdentityTTL", "max_identity_ttl", 0,
  "Longest lifetime of an introduction token.")
END(nm_agent_introduction)

OBJECT(nm_agent_snapshot_storage, "AgentSnapshotStorage", 0)
F(nm_agent_snapshot_storage, STRING, access_key_id, "AccessKey", "access_key_id", SECRET, "s3: access key ID.")
F(nm_agent_snapshot_storage, STRING, account_key, "AccountKey", "account_key", SECRET, "azure: key of the storage account.")
F(nm_agent_snapshot_storage, STRING, account_name, "AccountName", "account_name", 0, "azure: name of the storage account.")
F(nm_agent_snapshot_storage, STRING, bucket, "Bucket", "bucket", 0, "s3: name of the bucket.")
F(nm_agent_snapshot_storage, STRING, container_name, "Container", "container_name", 0, "azure: name of the container.")
F(nm_agent_snapshot_storage, STRING, endpoint, "Endpoint", "endpoint", 0, "s3 and azure: address of the service.")
F(nm_agent_snapshot_storage, STRING, kind, "Kind", "<name>", 0, "local, s3 or azure.")
F(nm_agent_snapshot_storage, STRING, path, "Path", "path", 0, "local: folder; s3 and azure: prefix of the names.")
F(nm_agent_snapshot_storage, STRING, region, "Region", "region", 0, "s3: region.")
F(nm_agent_snapshot_storage, STRING, secret_access_key, "SecretKey", "secret_access_key", SECRET, "s3: secret access key.")
END(nm_agent_snapshot_storage)

OBJECT(nm_agent_snapshot_agent, "AgentSnapshotAgent", 0)
F(nm_agent_snapshot_agent, DURATION, interval, "Interval", "interval", 0, "Time between two snapshots.")
F(nm_agent_snapshot_agent, INT, retain, "Retain", "retain", 0, "Number of snapshots that are kept.")
S(nm_agent_snapshot_agent, LIST, storage, "Storage", "storage", nm_agent_snapshot_storage, 0,
  "Destination of the snapshots.")
END(nm_agent_snapshot_agent)

OBJECT(nm_agent_server, "AgentServerConfig", 0)
F(nm_agent_server, STRING, acl_token_gc_threshold, "ACLTokenGCThreshold", "acl_token_gc_threshold", 0,
  "Time after which expired tokens are deleted.")
F(nm_agent_server, STRING, authoritative_region, "AuthoritativeRegion", "authoritative_region", 0,
  "Region that stores ACL objects, namespaces and node pools for all regions.")
S(nm_agent_server, BLOCK, autopilot, "Autopilot", "autopilot", nm_agent_autopilot, RPC_ONLY,
  "The same as the block autopilot at the top level.")
F(nm_agent_server, STRING, batch_eval_gc_threshold, "BatchEvalGCThreshold", "batch_eval_gc_threshold", 0,
  "Time after which evaluations of batch jobs are deleted.")
F(nm_agent_server, INT, bootstrap_expect, "BootstrapExpect", "bootstrap_expect", 0,
  "Number of servers that must have found each other before they elect a leader.")
F(nm_agent_server, STRING, csi_plugin_gc_threshold, "CSIPluginGCThreshold", "csi_plugin_gc_threshold", 0,
  "Time after which unused CSI plugins are deleted.")
F(nm_agent_server, STRING, csi_volume_claim_gc_interval, "CSIVolumeClaimGCInterval", "csi_volume_claim_gc_interval", 0,
  "Time between two searches for claims that can be deleted.")
F(nm_agent_server, STRING, csi_volume_claim_gc_threshold, "CSIVolumeClaimGCThreshold", "csi_volume_claim_gc_threshold", 0,
  "Time after which claims are deleted.")
S(nm_agent_server, BLOCK, client_introduction, "ClientIntroduction", "client_introduction", nm_agent_introduction, 0,
  "Requirements for the registration of new clients.")
F(nm_agent_server, STRING, data_dir, "DataDir", "data_dir", 0,
  "Folder for the state of the server; default: server in data_dir.")
S(nm_agent_server, BLOCK, default_scheduler_config, "DefaultSchedulerConfig", "default_scheduler_config", nm_agent_scheduler_config, 0,
  "Scheduler configuration of a new cluster.")
F(nm_agent_server, STRING, default_secret_provider, "DefaultSecretProvider", "default_secret_provider", RPC_ONLY,
  "Secrets plugin from which templates read paths that name no plugin; default vault.")
F(nm_agent_server, STRING, default_service_provider, "DefaultServiceProvider", "default_service_provider", RPC_ONLY,
  "Catalog of services without a provider, and of service and services in templates: consul (the default), nomad, or a discovery plugin.")
F(nm_agent_server, STRING, deployment_gc_threshold, "DeploymentGCThreshold", "deployment_gc_threshold", 0,
  "Time after which deployments are deleted.")
F(nm_agent_server, FLOAT, deploy_query_rate_limit, "DeploymentQueryRateLimit", "deploy_query_rate_limit", 0,
  "Maximum number of queries per second for deployments.")
F(nm_agent_server, BOOL, enable_event_broker, "EnableEventBroker", "enable_event_broker", PTR,
  "Store events for /v1/event/stream.")
F(nm_agent_server, BOOL, enabled, "Enabled", "enabled", 0, "Run a server.")
F(nm_agent_server, STRINGS, enabled_schedulers, "EnabledSchedulers", "enabled_schedulers", 0,
  "Types of jobs that this server schedules.")
F(nm_agent_server, STRING, encrypt, "EncryptKey", "encrypt", RPC_ONLY,
  "Gossip key: base64 of 16, 24 or 32 bytes.")
F(nm_agent_server, STRING, eval_gc_threshold, "EvalGCThreshold", "eval_gc_threshold", 0,
  "Time after which evaluations are deleted.")
F(nm_agent_server, INT, event_buffer_size, "EventBufferSize", "event_buffer_size", PTR,
  "Number of stored events.")
F(nm_agent_server, DURATION, failover_heartbeat_ttl, "FailoverHeartbeatTTL", "failover_heartbeat_ttl", 0,
  "Time in which clients must send a heartbeat after a change of the leader; default 5m.")
F(nm_agent_server, DURATION, heartbeat_grace, "HeartbeatGrace", "heartbeat_grace", 0,
  "Time after a missed heartbeat before the node is marked as down; default 10s.")
F(nm_agent_server, INT, job_default_priority, "JobDefaultPriority", "job_default_priority", PTR,
  "Priority of jobs that set none.")
F(nm_agent_server, STRING, job_gc_interval, "JobGCInterval", "job_gc_interval", 0,
  "Time between two garbage collections.")
F(nm_agent_server, STRING, job_gc_threshold, "JobGCThreshold", "job_gc_threshold", 0,
  "Time after which dead jobs are deleted.")
F(nm_agent_server, INT, job_max_count, "JobMaxCount", "job_max_count", PTR,
  "Maximum sum of the counts of a job's groups; 0: no limit.")
F(nm_agent_server, INT, job_max_priority, "JobMaxPriority", "job_max_priority", PTR, "Highest allowed priority.")
F(nm_agent_server, STRING, job_max_source_size, "JobMaxSourceSize", "job_max_source_size", PTR,
  "Maximum size of a stored job file.")
F(nm_agent_server, INT, job_tracked_versions, "JobTrackedVersions", "job_tracked_versions", PTR,
  "Versions of a job that are kept; at least 2. The value 1 counts as 2, and lower values are refused. The setting of the leader counts for all servers.")
F(nm_agent_server, STRING, license_env, "LicenseEnv", NULL, HTTP_ONLY, "")
F(nm_agent_server, STRING, license_path, "LicensePath", "license_path", 0, "Ignored: all features are always available.")
F(nm_agent_server, STRING, log_file, "LogFile", "log_file", 0, "Log file of the server.")
F(nm_agent_server, FLOAT, max_heartbeats_per_second, "MaxHeartbeatsPerSecond", "max_heartbeats_per_second", 0,
  "Maximum rate of heartbeats, default 50; with many clients, the time between their heartbeats grows.")
F(nm_agent_server, DURATION, min_heartbeat_ttl, "MinHeartbeatTTL", "min_heartbeat_ttl", 0,
  "Shortest time between two heartbeats of a client; default 10s.")
F(nm_agent_server, STRING, namespace_max_size, "NamespaceMaxSize", "namespace_max_size", RPC_ONLY,
  "Memory for the objects of one namespace; default: at most a quarter of the machine's memory; 0: no limit.")
F(nm_agent_server, STRING, node_gc_threshold, "NodeGCThreshold", "node_gc_threshold", 0,
  "Time after which nodes that are down are deleted.")
F(nm_agent_server, BOOL, non_production, "NonProduction", "non_production", 0, "Ignored: all features are always available.")
F(nm_agent_server, BOOL, non_voting_server, "NonVotingServer", "non_voting_server", 0,
  "This server never votes; it only answers reads.")
F(nm_agent_server, INT, num_schedulers, "NumSchedulers", "num_schedulers", PTR,
  "Number of schedulers; at most one for each processor.")
F(nm_agent_server, STRING, oidc_issuer, "OIDCIssuer", "oidc_issuer", 0,
  "Issuer in workload identities: the address at which others find their public keys.")
F(nm_agent_server, INT, plan_apply_pipeline, "PlanApplyPipeline", "plan_apply_pipeline", 0,
  "Maximum number of plans that are applied at the same time.")
S(nm_agent_server, BLOCK, plan_rejection_tracker, "PlanRejectionTracker", "plan_rejection_tracker", nm_agent_plan_rejection, 0,
  "Handling of nodes whose plans are often rejected.")
F(nm_agent_server, INT, protocol_version, "ProtocolVersion", "protocol_version", RPC_ONLY,
  "Setting of older versions; accepted without effect.")
S(nm_agent_server, BLOCK, raft_boltdb, "RaftBoltConfig", "raft_boltdb", nm_agent_boltdb, 0,
  "Setting of another log store; accepted without effect.")
S(nm_agent_server, BLOCK, raft_logstore, "RaftLogStoreConfig", "raft_logstore", nm_agent_raft_logstore, 0,
  "The log store.")
F(nm_agent_server, INT, raft_multiplier, "RaftMultiplier", "raft_multiplier", PTR,
  "Factor for the timeouts of elections, 1 to 10.")
F(nm_agent_server, INT, raft_protocol, "RaftProtocol", "raft_protocol", 0, "Must be 3.")
F(nm_agent_server, STRING, raft_snapshot_interval, "RaftSnapshotInterval", "raft_snapshot_interval", PTR,
  "Time between two checks of the size of the log.")
F(nm_agent_server, INT, raft_snapshot_threshold, "RaftSnapshotThreshold", "raft_snapshot_threshold", PTR,
  "Number of log entries after which a snapshot is created.")
F(nm_agent_server, INT, raft_trailing_logs, "RaftTrailingLogs", "raft_trailing_logs", PTR,
  "Number of log entries that are kept after a snapshot.")
F(nm_agent_server, STRING, redundancy_zone, "RedundancyZone", "redundancy_zone", 0,
  "Zone of this server, for autopilot { enable_redundancy_zones }.")
F(nm_agent_server, BOOL, rejoin_after_leave, "RejoinAfterLeave", "rejoin_after_leave", 0,
  "Join the cluster again after the server had left it.")
F(nm_agent_server, DURATION, retry_interval, "RetryInterval", "retry_interval", 0, "The same as in server_join.")
F(nm_agent_server, STRINGS, retry_join, "RetryJoin", "retry_join", 0, "The same as in server_join.")
F(nm_agent_server, INT, retry_max, "RetryMaxAttempts", "retry_max", 0, "The same as in server_join.")
F(nm_agent_server, STRING, root_key_gc_interval, "RootKeyGCInterval", "root_key_gc_interval", 0,
  "Time between two searches for old encryption keys.")
F(nm_agent_server, STRING, root_key_gc_threshold, "RootKeyGCThreshold", "root_key_gc_threshold", 0,
  "Time after which unused encryption keys are deleted.")
F(nm_agent_server, STRING, root_key_rotation_threshold, "RootKeyRotationThreshold", "root_key_rotation_threshold", 0,
  "Time after which a new encryption key is created.")
S(nm_agent_server, BLOCK, search, "Search", "search", nm_agent_search, 0, "Limits of search.")
S(nm_agent_server, BLOCK, server_join, "ServerJoin", "server_join", nm_agent_server_join, 0,
  "Servers to join.")
S(nm_agent_server, BLOCK, snapshot_agent, "SnapshotAgent", "snapshot_agent", nm_agent_snapshot_agent, RPC_ONLY,
  "Automatic snapshots.")
F(nm_agent_server, STRINGS, start_join, "StartJoin", "start_join", 0, "The same as in server_join.")
F(nm_agent_server, STRING, start_timeout, "StartTimeout", "start_timeout", 0,
  "Maximum time for the start of the server.")
F(nm_agent_server, STRING, upgrade_version, "UpgradeVersion", "upgrade_version", 0,
  "Version of this server for upgrades by autopilot, for example \"1.2.0\".")
F(nm_agent_server, STRINGS, csi_controller_node_pools, "CSIControllerNodePools", "csi_controller_node_pools", RPC_ONLY,
  "Node pools whose nodes can be storage controllers without a job, if access control is enabled.")
END(nm_agent_server)

OBJECT(nm_agent_reserved, "AgentResources", 0)
F(nm_agent_reserved, INT, cpu, "CPU", "cpu", 0, "CPU, in MHz.")
F(nm_agent_reserved, STRING, cores, "Cores", "cores", 0, "Cores, for example \"0-2,7\".")
F(nm_agent_reserved, INT, disk, "DiskMB", "disk", 0, "Disk space, in MiB.")
F(nm_agent_reserved, INT, memory, "MemoryMB", "memory", 0, "Memory, in MiB.")
F(nm_agent_reserved, STRING, reserved_ports, "ReservedPorts", "reserved_ports", 0,
  "Ports on all host networks, for example \"22,80,8000-8100\".")
END(nm_agent_reserved)

OBJECT(nm_agent_host_volume, "AgentHostVolumeConfig", 0)
F(nm_agent_host_volume, STRING, name, "Name", "<name>", 0, "Name of the volume.")
F(nm_agent_host_volume, STRING, path, "Path", "path", 0, "Folder of the node.")
F(nm_agent_host_volume, BOOL, read_only, "ReadOnly", "read_only", 0, "Allow tasks only to read.")
F(nm_agent_host_volume, STRING, id, "ID", NULL, HTTP_ONLY, "")
END(nm_agent_host_volume)

OBJECT(nm_agent_host_network, "AgentHostNetwork", 0)
F(nm_agent_host_network, STRING, cidr, "CIDR", "cidr", 0, "Addresses of the network.")
F(nm_agent_host_network, STRING, interface, "Interface", "interface", 0, "Network interface.")
F(nm_agent_host_network, STRING, name, "Name", "<name>", 0, "Name of the network.")
F(nm_agent_host_network, STRING, reserved_ports, "ReservedPorts", "reserved_ports", 0,
  "Ports that tasks cannot use.")
END(nm_agent_host_network)

OBJECT(nm_agent_artifact, "AgentArtifactConfig", 0)
F(nm_agent_artifact, INT, decompression_file_count_limit, "DecompressionFileCountLimit", "decompression_file_count_limit", PTR,
  "Maximum number of files in an archive.")
F(nm_agent_artifact, STRING, decompression_size_limit, "DecompressionSizeLimit", "decompression_size_limit", PTR,
  "Maximum size of an unpacked archive.")
F(nm_agent_artifact, BOOL, disable_artifact_inspection, "DisableArtifactInspection", "disable_artifact_inspection", PTR,
  "Do not check artifacts for links to files outside their folder.")
F(nm_agent_artifact, BOOL, disable_filesystem_isolation, "DisableFilesystemIsolation", "disable_filesystem_isolation", PTR,
  "Download artifacts without restricting the access to files.")
F(nm_agent_artifact, STRINGS, filesystem_isolation_extra_paths, "FilesystemIsolationExtraPaths", "filesystem_isolation_extra_paths", 0,
  "Additional paths that downloads can read.")
F(nm_agent_artifact, STRING, gcs_timeout, "GCSTimeout", "gcs_timeout", PTR, "Maximum time of a download from GCS.")
F(nm_agent_artifact, STRING, git_timeout, "GitTimeout", "git_timeout", PTR, "Maximum time of a git clone.")
F(nm_agent_artifact, STRING, http_max_size, "HTTPMaxSize", "http_max_size", PTR, "Maximum size of a download over HTTP.")
F(nm_agent_artifact, STRING, http_read_timeout, "HTTPReadTimeout", "http_read_timeout", PTR,
  "Maximum time of a download over HTTP.")
F(nm_agent_artifact, STRING, hg_timeout, "HgTimeout", "hg_timeout", PTR, "Maximum time of an hg clone.")
F(nm_agent_artifact, STRING, s3_timeout, "S3Timeout", "s3_timeout", PTR, "Maximum time of a download from S3.")
F(nm_agent_artifact, STRING, set_environment_variables, "SetEnvironmentVariables", "set_environment_variables", PTR,
  "Environment variables of the agent that downloads can use.")
F(nm_agent_artifact, STRINGS, allowed_networks, "AllowedNetworks", "allowed_networks", RPC_ONLY,
  "Loopback, link-local and metadata addresses that downloads and checks can reach, such as \"127.0.0.0/8\".")
END(nm_agent_artifact)

OBJECT(nm_agent_wait, "AgentWaitConfig", 0)
F(nm_agent_wait, DURATION, max, "Max", "max", PTR, "Longest wait.")
F(nm_agent_wait, STRING, max_hcl, "MaxHCL", NULL, HTTP_ONLY, "")
F(nm_agent_wait, DURATION, min, "Min", "min", PTR, "Shortest wait.")
F(nm_agent_wait, STRING, min_hcl, "MinHCL", NULL, HTTP_ONLY, "")
END(nm_agent_wait)

OBJECT(nm_agent_retry, "AgentRetryConfig", 0)
F(nm_agent_retry, INT, attempts, "Attempts", "attempts", PTR, "Maximum number of attempts; 0: no limit.")
F(nm_agent_retry, DURATION, backoff, "Backoff", "backoff", PTR, "First pause.")
F(nm_agent_retry, STRING, backoff_hcl, "BackoffHCL", NULL, HTTP_ONLY, "")
F(nm_agent_retry, DURATION, max_backoff, "MaxBackoff", "max_backoff", PTR, "Longest pause.")
F(nm_agent_retry, STRING, max_backoff_hcl, "MaxBackoffHCL", NULL, HTTP_ONLY, "")
END(nm_agent_retry)

OBJECT(nm_agent_template, "AgentClientTemplateConfig", 0)
F(nm_agent_template, DURATION, block_query_wait, "BlockQueryWaitTime", "block_query_wait", PTR,
  "Maximum time of a blocking query.")
F(nm_agent_template, STRING, block_query_wait_time_hcl, "BlockQueryWaitTimeHCL", NULL, HTTP_ONLY, "")
S(nm_agent_template, BLOCK, consul_retry, "ConsulRetry", "consul_retry", nm_agent_retry, 0,
  "Retries for Consul.")
F(nm_agent_template, BOOL, disable_file_sandbox, "DisableSandbox", "disable_file_sandbox", 0,
  "Allow templates to read files outside the folder of the task.")
F(nm_agent_template, STRINGS, function_blacklist, "FunctionBlacklist", "function_blacklist", 0,
  "Old name of function_denylist.")
F(nm_agent_template, STRINGS, function_denylist, "FunctionDenylist", "function_denylist", 0,
  "Functions that templates cannot use.")
F(nm_agent_template, DURATION, max_stale, "MaxStale", "max_stale", PTR,
  "Maximum age of answers from Consul.")
F(nm_agent_template, STRING, max_stale_hcl, "MaxStaleHCL", NULL, HTTP_ONLY, "")
S(nm_agent_template, BLOCK, nomad_retry, "NomadRetry", "nomad_retry", nm_agent_retry, 0,
  "Retries for the servers of this cluster.")
F(nm_agent_template, BOOL, use_client_consul_token, "UseClientConsulToken", "use_client_consul_token", PTR,
  "Use the Consul token of the agent for templates.")
F(nm_agent_template, DURATION, vault_default_lease_duration, "VaultDefaultLeaseDuration", "vault_default_lease_duration", PTR,
  "Time after which secrets without a lease are read again.")
F(nm_agent_template, STRING, vault_default_lease_duration_hcl, "VaultDefaultLeaseDurationHCL", NULL, HTTP_ONLY,
  "")
S(nm_agent_template, BLOCK, vault_retry, "VaultRetry", "vault_retry", nm_agent_retry, 0, "Retries for Vault.")
S(nm_agent_template, BLOCK, wait, "Wait", "wait", nm_agent_wait, 0, "Time in which changes are collected before a template is rendered.")
S(nm_agent_template, BLOCK, wait_bounds, "WaitBounds", "wait_bounds", nm_agent_wait, 0,
  "Limits for wait in jobs.")
END(nm_agent_template)

OBJECT(nm_agent_drain, "AgentDrainConfig", 0)
F(nm_agent_drain, STRING, deadline, "Deadline", "deadline", PTR, "Maximum time of the drain.")
F(nm_agent_drain, BOOL, force, "Force", "force", PTR, "Stop the allocations immediately.")
F(nm_agent_drain, BOOL, ignore_system_jobs, "IgnoreSystemJobs", "ignore_system_jobs", PTR,
  "Do not stop allocations of system jobs.")
END(nm_agent_drain)

OBJECT(nm_agent_users, "AgentUsersConfig", 0)
F(nm_agent_users, INT, dynamic_user_max, "MaxDynamicUser", "dynamic_user_max", PTR,
  "Highest user ID for tasks.")
F(nm_agent_users, INT, dynamic_user_min, "MinDynamicUser", "dynamic_user_min", PTR,
  "Lowest user ID for tasks.")
END(nm_agent_users)

OBJECT(nm_agent_fingerprint, "AgentFingerprint", 0)
F(nm_agent_fingerprint, BOOL, exit_on_failure, "ExitOnFailure", "exit_on_failure", PTR,
  "End the agent if this fingerprint fails.")
F(nm_agent_fingerprint, STRING, name, "Name", "<name>", 0, "env_aws, env_azure, env_gce or env_digitalocean.")
F(nm_agent_fingerprint, INT, retry_attempts, "RetryAttempts", "retry_attempts", 0, "Maximum number of attempts; -1: no limit.")
F(nm_agent_fingerprint, DURATION, retry_interval, "RetryInterval", "retry_interval", 0,
  "Time between two attempts.")
F(nm_agent_fingerprint, STRINGS, whitelist, "Whitelist", "whitelist", RPC_ONLY, "Run only these fingerprints.")
F(nm_agent_fingerprint, STRINGS, blacklist, "Blacklist", "blacklist", RPC_ONLY, "Do not run these fingerprints.")
END(nm_agent_fingerprint)

OBJECT(nm_agent_client, "AgentClientConfig", 0)
F(nm_agent_client, STRING, alloc_dir, "AllocDir", "alloc_dir", 0, "Folder for allocations; default: alloc in data_dir.")
F(nm_agent_client, STRING, alloc_mounts_dir, "AllocMountsDir", "alloc_mounts_dir", 0,
  "Folder for mounts of allocations.")
S(nm_agent_client, BLOCK, artifact, "Artifact", "artifact", nm_agent_artifact, 0, "Limits for artifacts.")
F(nm_agent_client, BOOL, bind_wildcard_default_host_network, "BindWildcardDefaultHostNetwork", "bind_wildcard_default_host_network", PTR,
  "Open ports without a host network on all addresses.")
F(nm_agent_client, BOOL, bridge_network_hairpin_mode, "BridgeNetworkHairpinMode", "bridge_network_hairpin_mode", 0,
  "Allow tasks to reach their own ports through the bridge.")
F(nm_agent_client, STRING, bridge_network_name, "BridgeNetworkName", "bridge_network_name", 0,
  "Name of the bridge.")
F(nm_agent_client, STRING, bridge_network_subnet, "BridgeNetworkSubnet", "bridge_network_subnet", 0,
  "IPv4 network of the bridge.")
F(nm_agent_client, STRING, bridge_network_subnet_ipv6, "BridgeNetworkSubnetIPv6", "bridge_network_subnet_ipv6", 0,
  "IPv6 network of the bridge.")
F(nm_agent_client, STRING, cni_config_dir, "CNIConfigDir", "cni_config_dir", 0,
  "Folder with configurations of CNI networks.")
F(nm_agent_client, STRING, cni_path, "CNIPath", "cni_path", 0, "Folders with CNI programs.")
F(nm_agent_client, STRING, cgroup_parent, "CgroupParent", "cgroup_parent", 0, "Control group of all tasks.")
F(nm_agent_client, MAP, chroot_env, "ChrootEnv", "chroot_env", 0,
  "Files and folders of the node that tasks see: source and destination.")
F(nm_agent_client, INT, client_max_port, "ClientMaxPort", "client_max_port", 0, "Highest port for plugins.")
F(nm_agent_client, INT, client_min_port, "ClientMinPort", "client_min_port", 0, "Lowest port for plugins.")
F(nm_agent_client, STRING, common_plugin_dir, "CommonPluginDir", "common_plugin_dir", 0,
  "Folder with secrets plugins.")
F(nm_agent_client, INT, cpu_total_compute, "CpuCompute", "cpu_total_compute", 0,
  "CPU of the node in MHz, instead of the detected value.")
F(nm_agent_client, BOOL, cpu_disable_dmidecode, "CpuDisableDmidecode", "cpu_disable_dmidecode", 0,
  "Do not run dmidecode.")
F(nm_agent_client, BOOL, default_ineligible, "DefaultIneligible", "default_ineligible", 0,
  "Register the node as ineligible.")
F(nm_agent_client, BOOL, disable_remote_exec, "DisableRemoteExec", "disable_remote_exec", 0,
  "Disable nomad alloc exec and actions.")
F(nm_agent_client, INT, disk_free_mb, "DiskFreeMB", "disk_free_mb", 0, "Free disk space in MiB, instead of the detected value.")
F(nm_agent_client, INT, disk_total_mb, "DiskTotalMB", "disk_total_mb", 0,
  "Disk space in MiB, instead of the detected value.")
S(nm_agent_client, BLOCK, drain_on_shutdown, "Drain", "drain_on_shutdown", nm_agent_drain, 0,
  "Drain the node when the agent shuts down.")
F(nm_agent_client, BOOL, enabled, "Enabled", "enabled", 0, "Run a client.")
S(nm_agent_client, LIST, fingerprint, "Fingerprinters", "fingerprint", nm_agent_fingerprint, 0,
  "Settings of fingerprints.")
F(nm_agent_client, FLOAT, gc_disk_usage_threshold, "GCDiskUsageThreshold", "gc_disk_usage_threshold", 0,
  "Used disk space in percent at which the oldest terminated allocations are deleted.")
F(nm_agent_client, FLOAT, gc_inode_usage_threshold, "GCInodeUsageThreshold", "gc_inode_usage_threshold", 0,
  "Used inodes in percent at which the oldest terminated allocations are deleted.")
F(nm_agent_client, DURATION, gc_interval, "GCInterval", "gc_interval", 0, "Time between two checks of these limits.")
F(nm_agent_client, INT, gc_max_allocs, "GCMaxAllocs", "gc_max_allocs", 0,
  "Number of allocations on disk at which the oldest terminated ones are deleted.")
F(nm_agent_client, INT, gc_parallel_destroys, "GCParallelDestroys", "gc_parallel_destroys", 0,
  "Maximum number of allocations that are deleted at the same time. A deletion counts only for ten seconds.")
F(nm_agent_client, BOOL, gc_volumes_on_node_gc, "GCVolumesOnNodeGC", "gc_volumes_on_node_gc", 0,
  "Delete dynamic host volumes together with their node.")
S(nm_agent_client, LIST, host_network, "HostNetworks", "host_network", nm_agent_host_network, 0,
  "Networks of the node.")
F(nm_agent_client, STRING, host_volume_plugin_dir, "HostVolumePluginDir", "host_volume_plugin_dir", 0,
  "Folder with programs that create volumes; default: host_volume_plugins in data_dir.")
S(nm_agent_client, LIST, host_volume, "HostVolumes", "host_volume", nm_agent_host_volume, 0,
  "Folders of the node that tasks can use.")
F(nm_agent_client, STRING, host_volumes_dir, "HostVolumesDir", "host_volumes_dir", 0,
  "Folder for dynamic host volumes; default: host_volumes in the folder of allocations.")
F(nm_agent_client, STRING, intro_token, "IntroToken", NULL, HTTP_ONLY, "Introduction token.")
F(nm_agent_client, STRING, log_file, "LogFile", "log_file", 0, "Log file of the client.")
F(nm_agent_client, INT, max_dynamic_port, "MaxDynamicPort", "max_dynamic_port", 0,
  "Highest dynamic port.")
F(nm_agent_client, STRING, max_kill_timeout, "MaxKillTimeout", "max_kill_timeout", 0, "Maximum kill_timeout of tasks.")
F(nm_agent_client, INT, memory_total_mb, "MemoryMB", "memory_total_mb", 0,
  "Memory in MiB, instead of the detected value.")
F(nm_agent_client, MAP, meta, "Meta", "meta", 0, "Metadata for constraints.")
F(nm_agent_client, INT, min_dynamic_port, "MinDynamicPort", "min_dynamic_port", 0,
  "Lowest dynamic port.")
F(nm_agent_client, STRING, network_interface, "NetworkInterface", "network_interface", 0,
  "Interface with the address of the node.")
F(nm_agent_client, INT, network_speed, "NetworkSpeed", "network_speed", 0, "Network speed in MBit/s.")
F(nm_agent_client, BOOL, no_host_uuid, "NoHostUUID", "no_host_uuid", PTR, "Use a random node ID.")
F(nm_agent_client, STRING, node_class, "NodeClass", "node_class", 0, "Class of the node, for constraints.")
F(nm_agent_client, INT, node_max_allocs, "NodeMaxAllocs", "node_max_allocs", 0,
  "Maximum number of allocations; 0: no limit.")
F(nm_agent_client, STRING, node_pool, "NodePool", "node_pool", 0, "Node pool.")
F(nm_agent_client, BOOL, nomad_service_discovery, "NomadServiceDiscovery", "nomad_service_discovery", PTR,
  "Register services with provider = \"nomad\".")
F(nm_agent_client, MAP, options, "Options", "options", 0,
  "Settings of drivers and fingerprints in the form of older versions.")
F(nm_agent_client, STRING, preferred_address_family, "PreferredAddressFamily", "preferred_address_family", 0,
  "ipv4 or ipv6.")
F(nm_agent_client, STRING, reservable_cores, "ReservableCores", "reservable_cores", 0,
  "Cores that tasks can reserve.")
S(nm_agent_client, BLOCK, reserved, "Reserved", "reserved", nm_agent_reserved, 0, "Resources that tasks cannot use.")
S(nm_agent_client, BLOCK, server_join, "ServerJoin", "server_join", nm_agent_server_join, 0,
  "Servers to join.")
F(nm_agent_client, STRINGS, servers, "Servers", "servers", 0, "Addresses of servers.")
F(nm_agent_client, STRING, state_dir, "StateDir", "state_dir", 0,
  "Folder for the state of the client; default: client in data_dir.")
S(nm_agent_client, BLOCK, template, "TemplateConfig", "template", nm_agent_template, 0,
  "Settings of templates.")
S(nm_agent_client, BLOCK, users, "Users", "users", nm_agent_users, 0, "User IDs for tasks.")
F(nm_agent_client, BOOL, drain_before_removal, "DrainBeforeRemoval", "drain_before_removal", RPC_ONLY,
  "Drain the node when Azure, AWS or Google Cloud announces that it removes the machine.")
F(nm_agent_client, INT, task_pids_limit, "TaskPidsLimit", "task_pids_limit", RPC_ONLY,
  "Maximum number of processes and threads of each isolated task; -1: no limit. With the option driver.hardened, the default depends on the memory of the task and the number of tasks.")
END(nm_agent_client)

/* Settings with the names that the files of HashiCorp's Nomad Autoscaler use. */
OBJECT(nm_agent_scaling, "AgentScaling", 0)
F(nm_agent_scaling, BOOL, enabled, "Enabled", "enabled", 0, "Apply the policy.")
F(nm_agent_scaling, INT, max, "Max", "max", 0, "Highest number of machines.")
F(nm_agent_scaling, INT, min, "Min", "min", 0, "Lowest number of machines.")
F(nm_agent_scaling, STRING, name, "Name", "<name>", 0, "Name of the policy.")
F(nm_agent_scaling, ANY, policy, "Policy", "policy", 0, "Checks and target (docs/guide/scheduling/scaling.md).")
END(nm_agent_scaling)

OBJECT(nm_agent_plugin, "AgentPluginConfig", 0)
F(nm_agent_plugin, STRINGS, args, "Args", "args", 0, "Arguments of a program that was made for Nomad; other plugins have no arguments.")
F(nm_agent_plugin, ANY, config, "Config", "config", 0, "Settings of the plugin (docs/reference/PLUGINS.md).")
F(nm_agent_plugin, STRING, isolation, "Isolation", "isolation", RPC_ONLY, "worker (the default) or inline.")
F(nm_agent_plugin, STRING, name, "Name", "<name>", 0, "Name of the plugin.")
END(nm_agent_plugin)

OBJECT(nm_agent_dns, "AgentDNSConfig", 0)
F(nm_agent_dns, STRING, address, "Address", "address", 0,
  "Address for DNS, default 127.0.0.1; several addresses are separated by spaces.")
F(nm_agent_dns, STRING, domain, "Domain", "domain", 0, "Domain of the names, default nomad: api.service.nomad.")
F(nm_agent_dns, BOOL, enabled, "Enabled", "enabled", 0, "Answer DNS queries for services.")
F(nm_agent_dns, INT, port, "Port", "port", 0, "Port, UDP and TCP; default 8653.")
F(nm_agent_dns, STRING, token, "Token", "token", SECRET,
  "Token with which the agent reads services; default: the rights of the anonymous token.")
F(nm_agent_dns, DURATION, ttl, "TTL", "ttl", 0, "Time for which others can cache an answer, in whole seconds.")
END(nm_agent_dns)

OBJECT(nm_agent_serf, "AgentSerfConfig", 0)
F(nm_agent_serf, BOOL, enabled, "Enabled", "enabled", 0, "Accepted without effect: gossip is always enabled.")
END(nm_agent_serf)

OBJECT(nm_agent_node_pool, "AgentNodePoolConfig", 0)
F(nm_agent_node_pool, STRING, description, "Description", "description", 0, "Description of the node pool.")
F(nm_agent_node_pool, MAP, meta, "Meta", "meta", 0, "Metadata.")
F(nm_agent_node_pool, STRING, name, "Name", "<name>", 0, "Name of the pool.")
S(nm_agent_node_pool, BLOCK, scheduler_config, "SchedulerConfig", "scheduler_config", nm_agent_scheduler_config, 0,
  "Scheduler configuration of the node pool.")
END(nm_agent_node_pool)

OBJECT(nm_agent_config, "AgentConfig", 0)
S(nm_agent_config, BLOCK, acl, "ACL", "acl", nm_agent_acl, 0, "Access control.")
S(nm_agent_config, BLOCK, addresses, "Addresses", "addresses", nm_agent_addresses, 0,
  "Addresses on which the agent listens; default: bind_addr.")
S(nm_agent_config, BLOCK, advertise, "AdvertiseAddrs", "advertise", nm_agent_advertise, 0,
  "Addresses that other agents receive.")
S(nm_agent_config, BLOCK, audit, "Audit", "audit", nm_agent_audit, 0,
  "Log of all requests to the HTTP API.")
S(nm_agent_config, BLOCK, autopilot, "Autopilot", "autopilot", nm_agent_autopilot, 0,
  "Autopilot settings of a new cluster.")
F(nm_agent_config, STRING, bind_addr, "BindAddr", "bind_addr", 0, "Address on which the agent listens.")
S(nm_agent_config, BLOCK, client, "Client", "client", nm_agent_client, 0, "Settings of the client.")
F(nm_agent_config, STRINGS, config_paths, "ConfigPaths", NULL, HTTP_ONLY, "Paths that were given with -config.")
S(nm_agent_config, LIST, consul, "Consuls", "consul", nm_agent_consul, 0, "Connection to Consul.")
F(nm_agent_config, STRING, data_dir, "DataDir", "data_dir", 0, "Folder for the state of the agent.")
F(nm_agent_config, STRING, datacenter, "Datacenter", "datacenter", 0, "Datacenter of this agent.")
F(nm_agent_config, BOOL, dev_mode, "DevMode", NULL, HTTP_ONLY, "The agent was started with -dev.")
F(nm_agent_config, BOOL, disable_anonymous_signature, "DisableAnonymousSignature", "disable_anonymous_signature", 0,
  "Accepted without effect: the agent sends no usage data.")
F(nm_agent_config, BOOL, disable_update_check, "DisableUpdateCheck", "disable_update_check", PTR,
  "Accepted without effect: the agent does not search for updates.")
S(nm_agent_config, BLOCK, dns, "DNS", "dns", nm_agent_dns, RPC_ONLY, "DNS server for names of services.")
F(nm_agent_config, BOOL, enable_debug, "EnableDebug", "enable_debug", 0,
  "Serve the routes for debugging without a token.")
F(nm_agent_config, BOOL, enable_syslog, "EnableSyslog", "enable_syslog", 0, "Also write the log to syslog.")
S(nm_agent_config, BLOCK, eventlog, "Eventlog", "eventlog", nm_agent_eventlog, 0, "Windows only; accepted.")
F(nm_agent_config, STRINGS, files, "Files", NULL, HTTP_ONLY, "Files of the configuration.")
F(nm_agent_config, MAP, http_api_response_headers, "HTTPAPIResponseHeaders", "http_api_response_headers", 0,
  "Headers of all HTTP responses.")
S(nm_agent_config, LIST, host_volume, "HostVolumes", "host_volume", nm_agent_host_volume, RPC_ONLY,
  "The same as client.host_volume.")
S(nm_agent_config, LIST, keyring, "KEKProviders", "keyring", nm_agent_keyring, 0,
  "Service that encrypts the keys of the cluster.")
F(nm_agent_config, BOOL, leave_on_interrupt, "LeaveOnInt", "leave_on_interrupt", 0,
  "Leave the cluster on SIGINT.")
F(nm_agent_config, BOOL, leave_on_terminate, "LeaveOnTerm", "leave_on_terminate", 0,
  "Leave the cluster on SIGTERM.")
S(nm_agent_config, BLOCK, limits, "Limits", "limits", nm_agent_limits, 0, "Limits for connections.")
F(nm_agent_config, STRING, log_file, "LogFile", "log_file", 0, "File or folder for the log.")
F(nm_agent_config, BOOL, log_include_location, "LogIncludeLocation", "log_include_location", 0,
  "Add the source file and line to log lines.")
F(nm_agent_config, BOOL, log_json, "LogJson", "log_json", 0, "Write the log as JSON.")
F(nm_agent_config, STRING, log_level, "LogLevel", "log_level", 0, "TRACE, DEBUG, INFO, WARN, ERROR or OFF.")
F(nm_agent_config, INT, log_rotate_bytes, "LogRotateBytes", "log_rotate_bytes", 0,
  "Size after which a new file is started.")
F(nm_agent_config, STRING, log_rotate_duration, "LogRotateDuration", "log_rotate_duration", 0,
  "Age after which a new file is started.")
F(nm_agent_config, INT, log_rotate_max_files, "LogRotateMaxFiles", "log_rotate_max_files", 0,
  "Number of files; older ones are deleted. 0: keep all.")
F(nm_agent_config, STRING, name, "NodeName", "name", 0, "Name of this agent; default: the host name.")
S(nm_agent_config, LIST, node_pool, "NodePools", "node_pool", nm_agent_node_pool, RPC_ONLY,
  "Node pools of a new cluster.")
F(nm_agent_config, STRING, plugin_dir, "PluginDir", "plugin_dir", 0, "Folder with plugins.")
S(nm_agent_config, LIST, plugin, "Plugins", "plugin", nm_agent_plugin, 0, "Settings of plugins.")
S(nm_agent_config, BLOCK, ports, "Ports", "ports", nm_agent_ports, 0, "Ports on which the agent listens.")
S(nm_agent_config, BLOCK, rpc, "RPC", "rpc", nm_agent_rpc, 0, "Settings of RPC connections.")
F(nm_agent_config, STRING, region, "Region", "region", 0, "Region of this agent.")
F(nm_agent_config, STRINGSMAP, region_servers, "RegionServers", "region_servers", RPC_ONLY,
  "Servers of other regions.")
S(nm_agent_config, BLOCK, reporting, "Reporting", "reporting", nm_agent_reporting, 0,
  "Ignored: the agent sends no usage reports.")
S(nm_agent_config, LIST, scaling, "Scaling", "scaling", nm_agent_scaling, RPC_ONLY,
  "Policies that change the number of machines.")
S(nm_agent_config, BLOCK, sentinel, "Sentinel", "sentinel", nm_agent_sentinel, 0,
  "Ignored, with a warning: policies use the built-in imports.")
S(nm_agent_config, BLOCK, serf, "Serf", "serf", nm_agent_serf, RPC_ONLY, "Accepted without effect: gossip is always enabled.")
S(nm_agent_config, BLOCK, server, "Server", "server", nm_agent_server, 0, "Settings of the server.")
F(nm_agent_config, STRING, syslog_facility, "SyslogFacility", "syslog_facility", 0, "Syslog facility.")
S(nm_agent_config, BLOCK, tls, "TLSConfig", "tls", nm_agent_tls, 0, "TLS settings.")
S(nm_agent_config, BLOCK, telemetry, "Telemetry", "telemetry", nm_agent_telemetry, 0, "Settings of metrics.")
S(nm_agent_config, BLOCK, ui, "UI", "ui", nm_agent_ui, 0, "Settings of the web page.")
S(nm_agent_config, LIST, vault, "Vaults", "vault", nm_agent_vault, 0, "Connection to Vault.")
S(nm_agent_config, BLOCK, version, "Version", NULL, nm_agent_version, HTTP_ONLY, "The version of this agent.")
END(nm_agent_config)
