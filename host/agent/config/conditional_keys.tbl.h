/* SPDX-License-Identifier: Apache-2.0 */
/* Keys of the configuration that have an effect only under a condition:
 * C(keys, is_ignored, end of the sentence "KEY has no effect ...").
 *
 * Keys are written as in ignored_keys.tbl.h; a key after "-" is an exception to the later
 * keys of its row. `is_ignored` is an expression about `cfg`. FORGOTTEN(block, key) is
 * true if this switch is off although no file and no option turns it off.
 *
 * Each row has a case in tests/e2e/commands/test_ignored_settings.py. */
C("server", FORGOTTEN(server, enabled), "without server { enabled = true }")
/* Servers also read the first two exceptions. `cluster create` prepares the others. */
C("-client.artifact -client.server_join.secret_from -client.options -client.meta "
  "-client.node_pool client host_volume",
  FORGOTTEN(client, enabled), "without client { enabled = true }")
C("scaling", !cfg->server->enabled, "on an agent that is not a server")
/* Servers write dns.domain into certificates. */
C("-dns.domain dns", FORGOTTEN(dns, enabled), "without dns { enabled = true }")
C("acl.token_min_expiration_ttl acl.token_max_expiration_ttl acl.token_ttl "
  "acl.policy_ttl acl.role_ttl",
  FORGOTTEN(acl, enabled), "without acl { enabled = true }")
C("acl.replication_token", cfg->server->enabled && !*cfg->server->authoritative_region,
  "without server.authoritative_region")
C("tls", FORGOTTEN(tls, http) && FORGOTTEN(tls, rpc),
  "without tls { http = true } or tls { rpc = true }")
C("tls.verify_https_client", FORGOTTEN(tls, http) && cfg->tls->rpc,
  "without tls { http = true }")
C("tls.verify_server_hostname tls.rpc_upgrade_mode",
  FORGOTTEN(tls, rpc) && cfg->tls->http, "without tls { rpc = true }")
C("tls.cert_file tls.key_file", !nm_empty(cfg->tls->cert_from), "beside tls.cert_from")
C("tls.issuer_key_file", nm_empty(cfg->tls->issuer_file), "without tls.issuer_file")
C("log_rotate_bytes log_rotate_duration log_rotate_max_files", !*cfg->log_file,
  "without log_file")
C("syslog_facility", !flags_mention(flags, "enable_syslog") && !cfg->audit->enabled,
  "without enable_syslog = true")
C("telemetry.datadog_tags", !*cfg->telemetry->datadog_address,
  "without telemetry.datadog_address")
C("telemetry.include_alloc_metadata_in_metrics",
  FORGOTTEN(telemetry, publish_allocation_metrics),
  "without telemetry { publish_allocation_metrics = true }")
C("telemetry.allowed_metadata_keys_in_metrics",
  FORGOTTEN(telemetry, include_alloc_metadata_in_metrics),
  "without telemetry { include_alloc_metadata_in_metrics = true }")
C("telemetry.disable_hostname", cfg->telemetry->use_node_name,
  "beside telemetry.use_node_name")
C("telemetry.collection_interval",
  duration_is_below(cfg->telemetry->collection_interval, NM_SECOND / 10),
  "below 100ms: the agent uses 1s")
C("telemetry.in_memory_collection_interval",
  duration_is_below(cfg->telemetry->in_memory_collection_interval, 1),
  "if it is 0: the agent uses 10s")
C("server.upgrade_version", !version_is_empty_or_valid(cfg->server->upgrade_version),
  "unless it is a version such as 1.2.0")
C("vault", !flags_mention(flags, "vault.enabled") && !flags->dev_vault,
  "without vault { enabled = true }")
C("vault.name", flags_mention(flags, "vault.enabled") && config_has_forgotten_store(cfg),
  "without enabled = true in the same block: jobs cannot use that cluster")
C("consul.ca_file consul.cert_file consul.key_file consul.verify_ssl",
  !flags_mention(flags, "consul.ssl") && !config_has_tls_catalog(cfg),
  "on HTTP requests, which are not encrypted without consul { ssl = true }")
C("consul.service_identity.ttl",
  !flags_given(flags, "consul.service_identity.aud") && !flags->dev_consul,
  "without consul.service_identity.aud")
C("-consul.task_identity.extra_claims consul.task_identity",
  !flags_given(flags, "consul.task_identity.aud") && !flags->dev_consul,
  "without consul.task_identity.aud")
C("client.drain_on_shutdown.deadline",
  cfg->client->drain_on_shutdown && cfg->client->drain_on_shutdown->force,
  "beside force = true")
C("client.max_kill_timeout", duration_is_below(cfg->client->max_kill_timeout, 1),
  "if it is 0: the agent uses 30s")
C("server.retry_interval", flags_given(flags, "server.server_join.retry_interval"),
  "beside server.server_join.retry_interval")
C("server.retry_max", cfg->server->server_join->retry_max,
  "beside server.server_join.retry_max")
/* The program copies these keys, or reads the same member of another block. So tests/keys
 * does not allow them in ignored_keys.tbl.h. */
C("client.server_join.retry_interval client.server_join.retry_max", true,
  "on a client, which retries without a limit and chooses its own pauses")
C("consul.service_identity.env consul.service_identity.file "
  "consul.service_identity.filepath",
  true, "on a service, whose identity no task receives")
C("server.default_scheduler_config.node_limit_for_feasibility_checks", true,
  "on the scheduler, which compares all feasible nodes")
