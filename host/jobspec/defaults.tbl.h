/* SPDX-License-Identifier: Apache-2.0 */
/* The defaults that the client library sets for absent fields.
 *
 *  D(object, member, when, number)  for INT, UINT, BOOL and DURATION
 *  T(object, member, when, text)    for STRING
 *
 * `when` is ANY, or the job types to which the default applies: SERVICE (service and
 * system), BATCH (batch and sysbatch), EVERYWHERE (system and sysbatch, which are never
 * rescheduled). The rows of one object stand together. */
T(nm_job, parent_id, ANY, "")
T(nm_job, namespace, ANY, "default")
D(nm_job, priority, ANY, 50)
D(nm_job, stop, ANY, 0)
T(nm_job, region, ANY, "global")
T(nm_job, node_pool, ANY, "")
T(nm_job, type, ANY, "service")
D(nm_job, all_at_once, ANY, 0)
T(nm_job, consul_namespace, ANY, "")
T(nm_job, vault_namespace, ANY, "")
T(nm_job, nomad_token_id, ANY, "")
T(nm_job, status, ANY, "")
T(nm_job, status_description, ANY, "")
D(nm_job, stable, ANY, 0)
D(nm_job, version, ANY, 0)
D(nm_job, create_index, ANY, 0)
D(nm_job, modify_index, ANY, 0)
D(nm_job, job_modify_index, ANY, 0)

D(nm_update_strategy, stagger, ANY, 30 * NM_SECOND)
D(nm_update_strategy, max_parallel, ANY, 1)
T(nm_update_strategy, health_check, ANY, "checks")
D(nm_update_strategy, min_healthy_time, ANY, 10 * NM_SECOND)
D(nm_update_strategy, healthy_deadline, ANY, 5 * NM_MINUTE)
D(nm_update_strategy, progress_deadline, ANY, 10 * NM_MINUTE)
D(nm_update_strategy, auto_revert, ANY, 0)
D(nm_update_strategy, auto_promote, ANY, 0)
D(nm_update_strategy, canary, ANY, 0)

D(nm_migrate_strategy, max_parallel, ANY, 1)
T(nm_migrate_strategy, health_check, ANY, "checks")
D(nm_migrate_strategy, min_healthy_time, ANY, 10 * NM_SECOND)
D(nm_migrate_strategy, healthy_deadline, ANY, 5 * NM_MINUTE)

D(nm_restart_policy, attempts, SERVICE, 2)
D(nm_restart_policy, attempts, BATCH, 3)
D(nm_restart_policy, interval, SERVICE, 30 * NM_MINUTE)
D(nm_restart_policy, interval, BATCH, 24 * NM_HOUR)
D(nm_restart_policy, delay, ANY, 15 * NM_SECOND)
T(nm_restart_policy, mode, ANY, "fail")
D(nm_restart_policy, render_templates, ANY, 0)

D(nm_reschedule_policy, attempts, SERVICE, 0)
D(nm_reschedule_policy, attempts, BATCH, 1)
D(nm_reschedule_policy, interval, SERVICE, 0)
D(nm_reschedule_policy, interval, BATCH, 24 * NM_HOUR)
D(nm_reschedule_policy, delay, SERVICE, 30 * NM_SECOND)
D(nm_reschedule_policy, delay, BATCH, 5 * NM_SECOND)
T(nm_reschedule_policy, delay_function, SERVICE, "exponential")
T(nm_reschedule_policy, delay_function, BATCH, "constant")
D(nm_reschedule_policy, max_delay, SERVICE, NM_HOUR)
D(nm_reschedule_policy, max_delay, BATCH, 0)
D(nm_reschedule_policy, unlimited, SERVICE, 1)
D(nm_reschedule_policy, unlimited, BATCH, 0)
D(nm_reschedule_policy, attempts, EVERYWHERE, 0)
D(nm_reschedule_policy, interval, EVERYWHERE, 0)
D(nm_reschedule_policy, delay, EVERYWHERE, 0)
T(nm_reschedule_policy, delay_function, EVERYWHERE, "")
D(nm_reschedule_policy, max_delay, EVERYWHERE, 0)
D(nm_reschedule_policy, unlimited, EVERYWHERE, 0)

D(nm_affinity, weight, ANY, 50)
D(nm_spread, weight, ANY, 50)

D(nm_multiregion_strategy, max_parallel, ANY, 0)
T(nm_multiregion_strategy, on_failure, ANY, "")
D(nm_multiregion_region, count, ANY, 1)
D(nm_multiregion_failover, after, ANY, 5 * NM_MINUTE)
D(nm_multiregion_failover, back_after, ANY, 10 * NM_MINUTE)

D(nm_periodic_config, enabled, ANY, 1)
T(nm_periodic_config, spec, ANY, "")
T(nm_periodic_config, spec_type, ANY, "cron")
D(nm_periodic_config, prohibit_overlap, ANY, 0)
T(nm_periodic_config, time_zone, ANY, "UTC")

D(nm_scaling_policy, enabled, ANY, 1)

D(nm_ephemeral_disk, sticky, ANY, 0)
D(nm_ephemeral_disk, size_mb, ANY, 300)
D(nm_ephemeral_disk, migrate, ANY, 0)

D(nm_disconnect_strategy, replace, ANY, 1)
T(nm_disconnect_strategy, reconcile, ANY, "best_score")

D(nm_check_restart, grace, ANY, NM_SECOND)

D(nm_consul_gateway_proxy, connect_timeout, ANY, 5 * NM_SECOND)

D(nm_sidecar_task, kill_timeout, ANY, 5 * NM_SECOND)
D(nm_sidecar_task, shutdown_delay, ANY, 0)

D(nm_log_config, max_files, ANY, 10)
D(nm_log_config, max_file_size_mb, ANY, 10)
D(nm_log_config, disabled, ANY, 0)

D(nm_requested_device, count, ANY, 1)

D(nm_resources, cores, ANY, 0)
D(nm_resources, memory_mb, ANY, JOBSPEC_DEFAULT_MEMORY_MB)

D(nm_volume_mount, read_only, ANY, 0)
T(nm_volume_mount, propagation_mode, ANY, "private")
T(nm_volume_mount, se_linux_label, ANY, "")

T(nm_vault, namespace, ANY, "")
D(nm_vault, env, ANY, 1)
D(nm_vault, disable_file, ANY, 0)
T(nm_vault, change_mode, ANY, "restart")
T(nm_vault, change_signal, ANY, "SIGHUP")
D(nm_vault, allow_token_expiration, ANY, 0)

T(nm_template, source_path, ANY, "")
T(nm_template, dest_path, ANY, "")
T(nm_template, embedded_tmpl, ANY, "")
T(nm_template, change_mode, ANY, "restart")
D(nm_template, once, ANY, 0)
D(nm_template, splay, ANY, 5 * NM_SECOND)
T(nm_template, perms, ANY, "0644")
T(nm_template, left_delim, ANY, "{{")
T(nm_template, right_delim, ANY, "}}")
D(nm_template, envvars, ANY, 0)
D(nm_template, vault_grace, ANY, 0)
D(nm_template, err_missing_key, ANY, 0)

D(nm_change_script, timeout, ANY, 5 * NM_SECOND)

T(nm_task_artifact, getter_source, ANY, "")
T(nm_task_artifact, getter_mode, ANY, "any")
D(nm_task_artifact, getter_insecure, ANY, 0)

D(nm_task, kill_timeout, ANY, 5 * NM_SECOND)
