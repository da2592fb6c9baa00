/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions that create the modules of an agent from its settings
 * (modules.c, plugins.c). */
#ifndef AGENT_MODULES_H
#define AGENT_MODULES_H

#include "agent/internal.h"
#include "jobspec/jobspec.h"

/* Convert blocks of the configuration for the client and for plugins. The results are in
 * `arena`. */
const nm_list *agent_host_volumes(const struct nm_agent_client *client,
                                  struct nm_arena *arena);
size_t plugin_settings_make(const struct nm_agent_config *cfg, struct nm_arena *arena,
                            const struct plugin_settings **ret);
/* Fails if only a cover keeps tasks from reading a credential: the kernel removes this
 * cover when the operator replaces the folder. */
int config_check_key_modes(const struct nm_agent_config *config, struct nm_error *reterr);
/* Returns the absolute paths of the agent's configuration, keys and state, which no task
 * may see (config/private_paths.c). The list is in `arena`. */
nomad_strings config_list_private_paths(const struct nm_agent_config *config,
                                        const char *data_dir, struct nm_arena *arena);
/* Returns the private paths, and all other files and folders that the settings name. */
nomad_strings config_list_used_paths(const struct nm_agent_config *config,
                                     const char *data_dir, struct nm_arena *arena);
/* Returns a struct client_driver_folder for each folder that the settings of a driver
 * make writable for its tasks. */
nm_list config_list_driver_folders(const struct nm_agent_config *config,
                                   struct nm_arena *arena);
/* The functions agent_start_*() create and start one module each. They return 0, or an
 * error in *e. */
/* Returns the path of a helper program of this installation. */
const char *agent_program_path(struct agent *ag, const char *name);
void agent_plugin_options(struct agent *ag, struct plugins_options *options);
/* Protects the paths of `config` from the tasks that start from now on. */
void agent_hide_private_paths(struct agent *ag, const struct nm_agent_config *config);
/* Starts the plugins. Only for servers without a client. */
int agent_start_plugins(struct agent *ag, struct nm_error *error);
int agent_start_launcher(struct agent *ag, struct nm_error *error);
void agent_watch_launcher(struct agent *ag); /* requires the loop */
int agent_start_server(struct agent *ag, struct nm_error *error);
/* Returns the introduction token of this node, or "". Valid as long as `ag`. */
const char *introduction_token(const struct agent *ag);
/* Sets the limits of HTTP connections from the limit of open files, and logs them. */
void capacity_set(struct http_options *options);
/* sets the limits of RPC connections from the configuration */
void agent_set_rpc_limits(struct agent *ag);
int agent_start_http(struct agent *ag, struct nm_error *error);
int agent_start_client(struct agent *ag, struct nm_error *error);
/* Sets *servers to the configured server addresses, *found to the discovery entries, and
 * *seeks to whether the client must search for servers. Returns -EINVAL if the client has
 * no way to find a server. */
int agent_get_client_servers(struct agent *ag, nomad_strings *servers,
                             nomad_strings *found, bool *seeks, struct nm_error *error);
/* tls_files_read() and tls_files_load() read the files of the tls block. If a file is
 * invalid, nothing changes. */
/* Reads the files; *ret is NULL if TLS is disabled. */
int tls_files_read(const struct nm_agent_tls *tls, struct net_tls **ret,
                   struct nm_error *error);
int tls_files_load(struct agent *ag, const struct nm_agent_tls *agent_tls,
                   struct nm_error *error);
/* call it again after creating client_caller */
void tls_files_apply_to_rpc(struct agent *ag);
/* Renewal of certificates by the cluster (cert_renew.c). */
void renew_register(struct agent *ag); /* for servers, which sign the certificates */
void renew_start(struct agent *ag);
void renew_check(struct agent *ag); /* renews the certificate now if that is due */
void renew_stop(struct agent *ag);
/* The certificate from a store of secrets (tls.cert_from), and warnings before any
 * certificate of this agent expires (cert_store.c). cert_store_settle() sets cert_file
 * and key_file to the file in which cert_store_load() stores the certificate and its key.
 */
void cert_store_settle(struct nm_agent_config *cfg, const char *data_dir,
                       struct nm_arena *arena);
int cert_store_load(struct agent *ag, struct nm_error *error);
void cert_watch_start(struct agent *ag);
void cert_watch_stop(struct agent *ag);
/* Reads the certificate from the store again, for example after a reload. */
void cert_watch_check(struct agent *ag);
/* Joins a cluster if the environment names a join secret and this machine has no cluster
 * yet (first_join.c). Returns 0, or an exit code after printing the reason. */
int first_join(const struct agent_flags *flags);
/* Reads one secret with a plugin that is started only for this call (secret_source.c).
 * The plugin gets a temporary folder in `parent_dir`. Call this only while the agent has
 * no event loop. */
int secret_read_once(const struct plugin_settings *settings, size_t settings_n,
                     const char *parent_dir, const char *plugin, const char *path,
                     struct nm_buf *out, struct nm_error *reterr);
/* Returns the dates of a certificate as Unix times in seconds. */
int certificate_get_dates(const char *path, int64_t *not_before, int64_t *not_after);
/* Returns the path of the renewed certificate with its key, if it is valid and expires
 * later than the configured one; or NULL. The caller frees the path. */
char *renew_file(const struct agent *ag, const struct nm_agent_tls *tls);
/* Returns the name of the blob plugin for a storage block of snapshots. */
const char *backup_plugin(const struct nm_agent_snapshot_storage *storage,
                          const char *plugin_dir, struct nm_arena *arena);
/* Returns the settings of that plugin, in `arena` (plugins.c). */
struct plugin_settings
backup_plugin_settings(const struct nm_agent_snapshot_storage *storage,
                       const char *plugin, struct nm_arena *arena);
void auth_register(struct agent *agent); /* connects plugins of kind auth (auth.c) */
void policy_register(struct agent *ag);  /* connects plugins of kind policy (policy.c) */
/* Connects the catalog of the service mesh with jobs that have gateways (gateways.c). */
void gateways_register(struct agent *ag);
/* Start and stop the work of the leader's plugins for nodes (leader_plugins.c). */
void leader_plugins_start(struct agent *agent);
void leader_plugins_stop(struct agent *agent);

#endif
