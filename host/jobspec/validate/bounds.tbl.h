/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the bound of each quantity that a job chooses. A node must not turn such a value
 * into unlimited memory, descriptors, processes, timers, disk space or loop time.
 *
 * GROUP(name, what, max, block)  a limit of each task group, which validate_size.c
 *                                enforces. It counts the blocks of a schema, if any.
 * LIST(object, member, limit)    a list or map, and the GROUP row that limits its length
 * TEXT(object, member)           a text that can exceed LONGEST_TEXT: nothing repeats it
 * NUMBER(object, member, bound)  a number or a duration
 * OPTION(driver, name, bound)    a number or a duration in the config of a driver
 * OUTPUT(what, bound)            something that a running task produces or causes
 *
 * A bound is one of these:
 *
 * BY(file, name)  This constant or function limits the cost.
 * RESERVED        The scheduler reserves the amount on the node.
 * CHARGED         The cost counts toward the task's own control group or pod.
 * TIMER           The value sets one timer for its block, which does not repeat.
 * COPIED          The node only compares the value, or passes it on.
 * SERVERS         The node does not use the value.
 * OPEN(remedy)    There is no bound by default. The operator can apply this remedy.
 *
 * Other texts need no rows: each counts toward TEXT_BYTES. Each duration also has the limit
 * of validate_size.c. tests/unit/jobspec/test_bounds.c and tests/modules/bounds.py fail
 * if a row is missing. */
#ifndef GROUP
#define GROUP(...)
#endif
#ifndef LIST
#define LIST(...)
#endif
#ifndef TEXT
#define TEXT(...)
#endif
#ifndef NUMBER
#define NUMBER(...)
#endif
#ifndef OPTION
#define OPTION(...)
#endif
#ifndef OUTPUT
#define OUTPUT(...)
#endif

GROUP(TASKS, "tasks", 128, &nm_task_schema)
GROUP(TEMPLATES, "templates", 1024, &nm_template_schema)
GROUP(ARTIFACTS, "artifacts", 512, &nm_task_artifact_schema)
GROUP(SECRETS, "secrets", 256, &nm_secret_schema)
GROUP(IDENTITIES, "identities", 1024, &nm_workload_identity_schema)
GROUP(SERVICES, "services", 512, &nm_service_schema)
GROUP(CHECKS, "checks", 1024, &nm_service_check_schema)
GROUP(UPSTREAMS, "upstreams", 1024, &nm_consul_upstream_schema)
GROUP(PORTS, "ports", 2048, &nm_port_schema)
GROUP(VOLUMES, "volumes", 256, &nm_volume_request_schema)
GROUP(MOUNTS, "volume mounts", 1024, &nm_volume_mount_schema)
GROUP(LONGEST_LIST, "entries in one list or map", 4096, NULL)
GROUP(LONGEST_KEY, "bytes in one key of a map", 1024, NULL)
GROUP(LONGEST_NAME, "bytes in the job ID, or in a group or task name", 2048, NULL)
GROUP(LONGEST_TEXT, "bytes in one setting", 4096, NULL)
GROUP(NETWORK_BYTES, "bytes of text in networks", 64u << 10, NULL)
GROUP(ENTRIES, "entries in all lists and maps", 32768, NULL)
GROUP(TEXT_BYTES, "bytes of text", 32u << 20, NULL)
GROUP(REFERENCES, "references that begin with \"${\"", 65536, NULL)
GROUP(VARIABLES, "environment variables in all tasks", 50000, NULL)
GROUP(VARIABLE_BYTES, "bytes of environment variables in all tasks", 8u << 20, NULL)
GROUP(SIGNATURES, "renewals of identities per minute (raise the shortest ttl)", 600, NULL)

/* ---- long texts -------------------------------------------------------------------- */
TEXT(nm_template, embedded_tmpl)
TEXT(nm_service_check, body)
TEXT(nm_task_artifact, getter_source)
TEXT(nm_constraint, r_target)
TEXT(nm_affinity, r_target)

/* ---- lists whose entries cause work on the node ------------------------------------ */
LIST(nm_consul_proxy, upstreams, UPSTREAMS)
LIST(nm_sidecar_task, volume_mounts, MOUNTS)
LIST(nm_sidecar_task, identities, IDENTITIES)
LIST(nm_network_resource, reserved_ports, PORTS)
LIST(nm_network_resource, dynamic_ports, PORTS)
LIST(nm_service, checks, CHECKS)
LIST(nm_task, services, SERVICES)
LIST(nm_task, secrets, SECRETS)
LIST(nm_task, templates, TEMPLATES)
LIST(nm_task, artifacts, ARTIFACTS)
LIST(nm_task, volume_mounts, MOUNTS)
LIST(nm_task, identities, IDENTITIES)
LIST(nm_task_group, tasks, TASKS)
LIST(nm_task_group, services, SERVICES)
LIST(nm_task_group, volumes, VOLUMES)

/* ---- other lists ------------------------------------------------------------------- */
LIST(nm_spread, spread_target, LONGEST_LIST)
LIST(nm_scaling_policy, target, LONGEST_LIST)
LIST(nm_scaling_policy, policy, LONGEST_LIST)
LIST(nm_service_check, args, LONGEST_LIST)
LIST(nm_service_check, header, LONGEST_LIST)
LIST(nm_consul_sidecar_service, tags, LONGEST_LIST)
LIST(nm_consul_sidecar_service, meta, LONGEST_LIST)
LIST(nm_consul_proxy, config, LONGEST_LIST)
LIST(nm_consul_upstream, config, LONGEST_LIST)
LIST(nm_consul_expose_config, paths, LONGEST_LIST)
LIST(nm_consul_transparent_proxy, exclude_inbound_ports, LONGEST_LIST)
LIST(nm_consul_transparent_proxy, exclude_outbound_ports, LONGEST_LIST)
LIST(nm_consul_transparent_proxy, exclude_outbound_cid_rs, LONGEST_LIST)
LIST(nm_consul_transparent_proxy, exclude_u_ids, LONGEST_LIST)
LIST(nm_sidecar_task, config, LONGEST_LIST)
LIST(nm_sidecar_task, env, LONGEST_LIST)
LIST(nm_sidecar_task, meta, LONGEST_LIST)
LIST(nm_dns_config, servers, LONGEST_LIST)
LIST(nm_dns_config, searches, LONGEST_LIST)
LIST(nm_dns_config, options, LONGEST_LIST)
LIST(nm_cni_config, args, LONGEST_LIST)
LIST(nm_requested_device, constraints, LONGEST_LIST)
LIST(nm_requested_device, affinities, LONGEST_LIST)
LIST(nm_numa, devices, LONGEST_LIST)
LIST(nm_resources, networks, LONGEST_LIST)
LIST(nm_resources, devices, LONGEST_LIST)
LIST(nm_workload_identity, audience, LONGEST_LIST)
LIST(nm_workload_identity, extra_claims, LONGEST_LIST)
LIST(nm_consul_gateway_proxy, envoy_gateway_bind_addresses, LONGEST_LIST)
LIST(nm_consul_gateway_proxy, config, LONGEST_LIST)
LIST(nm_consul_ingress_config_entry, listeners, LONGEST_LIST)
LIST(nm_consul_gateway_tls_config, cipher_suites, LONGEST_LIST)
LIST(nm_consul_ingress_listener, services, LONGEST_LIST)
LIST(nm_consul_ingress_service, hosts, LONGEST_LIST)
LIST(nm_consul_http_header_modifiers, add, LONGEST_LIST)
LIST(nm_consul_http_header_modifiers, set, LONGEST_LIST)
LIST(nm_consul_http_header_modifiers, remove, LONGEST_LIST)
LIST(nm_consul_terminating_config_entry, services, LONGEST_LIST)
LIST(nm_ingress, hosts, LONGEST_LIST)
LIST(nm_ingress, paths, LONGEST_LIST)
LIST(nm_service, tags, LONGEST_LIST)
LIST(nm_service, canary_tags, LONGEST_LIST)
LIST(nm_service, meta, LONGEST_LIST)
LIST(nm_service, canary_meta, LONGEST_LIST)
LIST(nm_service, tagged_addresses, LONGEST_LIST)
LIST(nm_service, ingress, LONGEST_LIST)
LIST(nm_vault, policies, LONGEST_LIST)
LIST(nm_secret, config, LONGEST_LIST)
LIST(nm_secret, env, LONGEST_LIST)
LIST(nm_change_script, args, LONGEST_LIST)
LIST(nm_task_artifact, getter_options, LONGEST_LIST)
LIST(nm_task_artifact, getter_headers, LONGEST_LIST)
LIST(nm_action, args, LONGEST_LIST)
LIST(nm_task, config, LONGEST_LIST)
LIST(nm_task, env, LONGEST_LIST)
LIST(nm_task, constraints, LONGEST_LIST)
LIST(nm_task, affinities, LONGEST_LIST)
LIST(nm_task, meta, LONGEST_LIST)
LIST(nm_task, scaling_policies, LONGEST_LIST)
LIST(nm_task, actions, LONGEST_LIST)
LIST(nm_csi_mount_options, mount_flags, LONGEST_LIST)
LIST(nm_task_group, constraints, LONGEST_LIST)
LIST(nm_task_group, meta, LONGEST_LIST)
LIST(nm_task_group, affinities, LONGEST_LIST)
LIST(nm_task_group, spreads, LONGEST_LIST)
LIST(nm_task_group, networks, LONGEST_LIST)
LIST(nm_task_group, depends_on, LONGEST_LIST)
LIST(nm_multiregion, regions, LONGEST_LIST)
LIST(nm_multiregion_failover, counts, LONGEST_LIST)
LIST(nm_multiregion_region, datacenters, LONGEST_LIST)
LIST(nm_multiregion_region, meta, LONGEST_LIST)
LIST(nm_periodic_config, specs, LONGEST_LIST)
LIST(nm_parameterized_job_config, meta_required, LONGEST_LIST)
LIST(nm_parameterized_job_config, meta_optional, LONGEST_LIST)
LIST(nm_job_ui_config, links, LONGEST_LIST)
LIST(nm_job, datacenters, LONGEST_LIST)
LIST(nm_job, constraints, LONGEST_LIST)
LIST(nm_job, affinities, LONGEST_LIST)
LIST(nm_job, spreads, LONGEST_LIST)
LIST(nm_job, group_stops, LONGEST_LIST)
LIST(nm_job, meta, LONGEST_LIST)
LIST(nm_job, depends_on, LONGEST_LIST)

/* ---- numbers and durations --------------------------------------------------------- */
NUMBER(nm_restart_policy, attempts, BY("host/client/task/restart.c", restart_pace))
NUMBER(nm_restart_policy, interval, BY("host/client/task/restart.c", restart_pace))
NUMBER(nm_restart_policy, delay, BY("host/client/task/restart.c", restart_pace))
NUMBER(nm_check_restart, limit, BY("host/client/task/restart.c", restart_pace))
NUMBER(nm_check_restart, grace, BY("host/client/task/restart.c", restart_pace))
NUMBER(nm_template, splay, BY("host/client/task/restart.c", restart_pace))
NUMBER(nm_service_check, interval, BY("host/client/state/share.c", SHARE_PROBE))
NUMBER(nm_service_check, timeout, BY("host/client/state/share.c", SHARE_PROBE))
NUMBER(nm_task_artifact, refresh_interval,
       BY("host/client/state/share.c", SHARE_DOWNLOAD))
NUMBER(nm_change_script, timeout, BY("host/plugin/exec.c", COMMANDS_MAX))
NUMBER(nm_wait_config, min,
       BY("host/client/template/template_budget.c", PAUSE_PER_CPU_TIME))
NUMBER(nm_wait_config, max,
       BY("host/client/template/template_budget.c", PAUSE_PER_CPU_TIME))
NUMBER(nm_workload_identity, ttl, BY("host/jobspec/validate/validate_size.c", SIGNATURES))
NUMBER(nm_task, kill_timeout, BY("host/client/task/task_run.c", max_kill_timeout_ns))
NUMBER(nm_sidecar_task, kill_timeout,
       BY("host/client/task/task_run.c", max_kill_timeout_ns))
NUMBER(nm_log_config, max_files,
       BY("host/jobspec/validate/validate_task.c", task_logs_validate))
NUMBER(nm_log_config, max_file_size_mb,
       BY("host/jobspec/validate/validate_task.c", task_logs_validate))
NUMBER(nm_resources, disk_mb,
       BY("host/jobspec/validate/validate_task.c", resources_validate))
NUMBER(nm_job, payload, BY("host/client/hooks/hook_dispatch.c", PAYLOAD_MAX))
NUMBER(nm_resources, cpu, RESERVED)
NUMBER(nm_resources, cores, RESERVED)
NUMBER(nm_resources, memory_mb, RESERVED)
NUMBER(nm_resources, secrets_mb,
       BY("host/client/allocation/alloc_dir.c", alloc_dir_check_memory))
NUMBER(nm_requested_device, count, RESERVED)
NUMBER(nm_port, value, RESERVED)
NUMBER(nm_ephemeral_disk, size_mb, RESERVED)
NUMBER(nm_task_group, count, RESERVED)
NUMBER(nm_resources, memory_max_mb, OPEN("leave memory oversubscription off"))
NUMBER(nm_ephemeral_disk, retain, OPEN("limit it with an admission policy"))
NUMBER(nm_consul_gateway_proxy, connect_timeout, CHARGED)
NUMBER(nm_consul_ingress_service, max_connections, CHARGED)
NUMBER(nm_consul_ingress_service, max_pending_requests, CHARGED)
NUMBER(nm_consul_ingress_service, max_concurrent_requests, CHARGED)
NUMBER(nm_update_strategy, min_healthy_time, TIMER)
NUMBER(nm_update_strategy, healthy_deadline, TIMER)
NUMBER(nm_migrate_strategy, min_healthy_time, TIMER)
NUMBER(nm_migrate_strategy, healthy_deadline, TIMER)
NUMBER(nm_disconnect_strategy, stop_on_client_after, TIMER)
NUMBER(nm_sidecar_task, shutdown_delay, TIMER)
NUMBER(nm_task, shutdown_delay, TIMER)
NUMBER(nm_task_csi_plugin_config, health_timeout, TIMER)
NUMBER(nm_task_group, shutdown_delay, TIMER)
NUMBER(nm_task_group, max_run_duration, TIMER)
NUMBER(nm_task_group, stop_after_client_disconnect, TIMER)
NUMBER(nm_update_strategy, max_parallel, COPIED)
NUMBER(nm_disconnect_strategy, lost_after, COPIED)
NUMBER(nm_service_check, success_before_passing, COPIED)
NUMBER(nm_service_check, failures_before_critical, COPIED)
NUMBER(nm_service_check, failures_before_warning, COPIED)
NUMBER(nm_consul_proxy, local_service_port, COPIED)
NUMBER(nm_consul_upstream, local_bind_port, COPIED)
NUMBER(nm_consul_expose_path, local_path_port, COPIED)
NUMBER(nm_consul_transparent_proxy, outbound_port, COPIED)
NUMBER(nm_port, to, COPIED)
NUMBER(nm_network_resource, mbits, COPIED)
NUMBER(nm_consul_gateway_bind_address, port, COPIED)
NUMBER(nm_consul_ingress_listener, port, COPIED)
NUMBER(nm_service_weights, passing, COPIED)
NUMBER(nm_service_weights, warning, COPIED)
NUMBER(nm_ingress, tcp_port, COPIED)
NUMBER(nm_ingress_plugin, public_http_port, COPIED)
NUMBER(nm_ingress_plugin, public_https_port, COPIED)
NUMBER(nm_template, uid, COPIED)
NUMBER(nm_template, gid, COPIED)
NUMBER(nm_task_group, max_client_disconnect, COPIED)
NUMBER(nm_task_group, template_version, COPIED)
NUMBER(nm_job, priority, COPIED)
NUMBER(nm_job, version, COPIED)
NUMBER(nm_job, adjustments, COPIED)
NUMBER(nm_group_stop, version, SERVERS)
NUMBER(nm_job, submit_time, COPIED)
NUMBER(nm_job, create_index, COPIED)
NUMBER(nm_job, modify_index, COPIED)
NUMBER(nm_job, job_modify_index, COPIED)
NUMBER(nm_spread_target, percent, SERVERS)
NUMBER(nm_affinity, weight, SERVERS)
NUMBER(nm_spread, weight, SERVERS)
NUMBER(nm_update_strategy, stagger, SERVERS)
NUMBER(nm_update_strategy, progress_deadline, SERVERS)
NUMBER(nm_update_strategy, canary, SERVERS)
NUMBER(nm_migrate_strategy, max_parallel, SERVERS)
NUMBER(nm_scaling_policy, min, SERVERS)
NUMBER(nm_scaling_policy, max, SERVERS)
NUMBER(nm_scaling_policy, create_index, SERVERS)
NUMBER(nm_scaling_policy, modify_index, SERVERS)
NUMBER(nm_resources, iops, SERVERS)
NUMBER(nm_template, vault_grace, SERVERS)
NUMBER(nm_reschedule_policy, attempts, SERVERS)
NUMBER(nm_reschedule_policy, interval, SERVERS)
NUMBER(nm_reschedule_policy, delay, SERVERS)
NUMBER(nm_reschedule_policy, max_delay, SERVERS)
NUMBER(nm_dependency, timeout, SERVERS)
NUMBER(nm_rebalance, max_moves, SERVERS)
NUMBER(nm_rebalance, interval, SERVERS)
NUMBER(nm_rebalance, min_healthy, SERVERS)
NUMBER(nm_task_group, max_running, SERVERS)
NUMBER(nm_multiregion_failover, after, SERVERS)
NUMBER(nm_multiregion_failover, back_after, SERVERS)
NUMBER(nm_multiregion_strategy, max_parallel, SERVERS)
NUMBER(nm_multiregion_region, count, SERVERS)
NUMBER(nm_periodic_config, max_running, SERVERS)
NUMBER(nm_parameterized_job_config, max_running, SERVERS)
NUMBER(nm_job_version_tag, tagged_time, SERVERS)

/* ---- options of drivers ------------------------------------------------------------ */
OPTION("docker", "container_exists_attempts",
       BY("plugins/common/engine/rights.c", attempts_check))
OPTION("docker", "cpu_cfs_period", BY("plugins/common/engine/rights.c", cpu_period_check))
OPTION("podman", "cpu_cfs_period", BY("plugins/common/engine/rights.c", cpu_period_check))
OPTION("docker", "image_pull_timeout",
       BY("host/plugin/worker/worker_tasks.c", strand_new_with_thread))
OPTION("podman", "image_pull_timeout",
       BY("host/plugin/worker/worker_tasks.c", strand_new_with_thread))
OPTION("docker", "pids_limit", BY("plugins/common/engine/pids.c", pids_get_limit))
OPTION("podman", "pids_limit", BY("plugins/common/engine/pids.c", pids_get_limit))
OPTION("docker", "oom_score_adj", BY("plugins/common/engine/rights.c", oom_score_check))
OPTION("docker", "shm_size", CHARGED)
OPTION("podman", "shm_size", CHARGED)
OPTION("docker", "mount.tmpfs_options.size", CHARGED)
OPTION("docker", "mounts.tmpfs_options.size", CHARGED)
OPTION("docker", "mount.tmpfs_options.mode", COPIED)
OPTION("docker", "mounts.tmpfs_options.mode", COPIED)
OPTION("docker", "memory_hard_limit",
       BY("plugins/common/engine/rights.c", memory_limit_check))
OPTION("docker", "storage_opt",
       BY("plugins/common/engine/rights.c", storage_option_check))
OPTION("docker", "ulimit", BY("plugins/common/engine/rights.c", ulimit_check))
OPTION("podman", "memory_reservation",
       BY("plugins/common/engine/rights.c", memory_reservation_check))
OPTION("podman", "memory_swap", BY("plugins/common/engine/rights.c", memory_swap_check))
OPTION("podman", "ulimit", BY("plugins/common/engine/rights.c", ulimit_check))
OPTION("podman", "memory_swappiness", COPIED)
OPTION("kubernetes", "gpus", CHARGED)
OPTION("kubernetes", "toleration.seconds", COPIED)
OPTION("raw_exec", "oom_score_adj", COPIED)

/* ---- products of running tasks ----------------------------------------------------- */
OUTPUT("exits and restarts", BY("host/client/task/restart.c", restart_pace))
OUTPUT("log files", BY("host/base/logging/rotate.c", files_max))
OUTPUT("entries of the log folder", BY("host/client/task/log_files.c", LOG_ENTRIES_MAX))
OUTPUT("lines for log sinks", BY("host/client/task/log_sinks.c", BYTES_MAX))
OUTPUT("entries of other folders", BY("host/client/serve/serve_fs.c", LIST_MAX))
OUTPUT("depth of a migrated disk", BY("host/client/allocation/snapshot.c", DEPTH_MAX))
OUTPUT("result file", BY("host/client/task/task_run.c", RESULT_MAX))
OUTPUT("texts of events", BY("host/client/state/redact.c", TEXT_BYTES_MAX))
OUTPUT("interpolated text", BY("host/jobspec/environment/taskenv.h", TASK_ENV_REFERENCES_MAX_MIB))
OUTPUT("responses to checks", BY("host/client/services/check_probe.c", BODY_MAX))
OUTPUT("running commands", BY("host/plugin/exec.c", COMMANDS_MAX))
OUTPUT("output of commands", BY("host/plugin/exec.c", OUTPUT_MAX_MIB))
OUTPUT("running downloads", BY("host/client/state/share.c", SHARE_DOWNLOAD))
OUTPUT("size of a download", BY("host/client/hooks/hook_artifacts.c", file_bytes))
OUTPUT("template results", BY("host/client/template/template_budget.c", TEMPLATE_OUTPUT))
OUTPUT("template watches", BY("host/client/template/template_budget.c", TEMPLATE_WATCHES))
OUTPUT("connections of watches", BY("host/client/state/share.c", SHARE_CATALOG_REQUEST))
OUTPUT("threads of watches", BY("host/client/state/share.c", SHARE_CATALOG_CALL))
OUTPUT("tokens of identities", BY("host/endpoints/access/claims.c", claims_get_limit))
OUTPUT("signatures of identities", BY("host/client/state/share.c", SHARE_SIGNING))
OUTPUT("values of secrets", BY("host/client/hooks/hook_secrets.c", VALUES_MAX))
OUTPUT("registered services", BY("host/client/services/catalog.c", NAMESPACE_BYTES_MAX))
OUTPUT("connections to sockets", BY("host/net/connection_limit.c", limit_admits_task))
OUTPUT("requests to the API socket", BY("host/base/limits.h", NM_JSON_BODY_MAX))
OUTPUT("data for mesh sockets", BY("host/client/network/relay.c", net_request_drain))
OUTPUT("mount points", BY("host/plugin/mount_points.c", MOUNT_POINTS_MAX))
OUTPUT("files in secrets/", CHARGED)
OUTPUT("processes", BY("host/client/task/task_options.c", task_pids_limit))
OUTPUT("other files", OPEN("require ephemeral_disk.enforce"))
OUTPUT("images", OPEN("set allow_registries"))
OUTPUT("CPU time for logs, commands and sockets", OPEN("separate teams by node pools"))
OUTPUT("memory of the agent for all allocations",
       BY("host/client/state/alloc_memory.c", alloc_memory_charge))

#undef GROUP
#undef LIST
#undef TEXT
#undef NUMBER
#undef OPTION
#undef OUTPUT
