/* SPDX-License-Identifier: Apache-2.0 */
/* Rights that routes with a handler of their own require: A(handler, need), with the
 * names of acl/needs.tbl.h. A handler that is not listed requires a management token. For
 * other routes, the row of the RPC method in rpc/methods.tbl.h defines the right.
 *
 * Any server can grant a right of an A row, also without a leader. The handler of an L row
 * reveals or creates a key that outlives the token, so only the leader can grant it. */
A(jobs_parse, PARSE_JOB)
A(exec_route, NONE)                /* the token can be in the first message; the node checks it */
A(fs_cat, NONE) /* the node checks the rights, as for the other file routes */
A(fs_readat, NONE)
A(fs_stream, NONE)
A(fs_logs, NONE)
A(alloc_snapshot, NONE)            /* the handler checks a migration token */
A(event_stream, NONE)              /* checked for each topic */
A(volumes_serve, NONE)                   /* the method of each kind checks the rights */
A(csi_plugins, NONE)               /* its method checks the rights */
A(refuse_volume, CSI_READ)
A(var_put, NONE)                   /* the method checks the rights */
A(var_delete, NONE)
A(refuse_variable_method, NONE)
A(upgrade_check, OPERATOR_READ)
A(refuse_upgrade_check, OPERATOR_READ)
A(features_route, NONE) /* the answer is the same in every cluster */
A(openapi_route, ANYTHING) /* not secret, but too large for strangers */
A(acl_rights, NONE) /* returns what the caller's own token allows */
A(delegate_self, AGENT_READ)
A(delegate_health, NONE)
A(agent_plugin_list, AGENT_READ)
A(delegate_servers, AGENT_READ)
A(delegate_servers_set, AGENT_WRITE)
A(delegate_schedulers, AGENT_READ)
A(delegate_schedulers_config, AGENT_READ)
A(delegate_schedulers_set, AGENT_WRITE)
A(delegate_reload, AGENT_WRITE)
A(delegate_join, NONE)
A(delegate_force_leave, AGENT_WRITE)
L(delegate_admit_client, JOIN_CLIENT)
L(delegate_admit_server, JOIN_SERVER)
L(delegate_keyring, AGENT_WRITE)
A(agent_host, AGENT_READ)
A(agent_cmdline, AGENT_WRITE)
A(debug_cmdline, NONE)             /* enable_debug allows it for all callers */
A(agent_pprof, AGENT_WRITE)
A(monitor_export, AGENT_READ)
A(agent_monitor, AGENT_READ)
A(delegate_metrics, AGENT_READ) /* only with telemetry.require_token */
A(refuse_method, NONE)
A(refuse_wrong_method, NONE)
A(refuse_namespace, NONE)
A(refuse_variable, NONE)
A(refuse_resource, NONE)
A(refuse_method_as_not_found, NONE)
A(ui_redirect, NONE)
A(ui_page, NONE)
