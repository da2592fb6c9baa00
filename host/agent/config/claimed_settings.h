/* SPDX-License-Identifier: Apache-2.0 */
/* Gives plugins the blocks and options of the agent's configuration that they claim.
 * docs/SDK.md, "Settings from the agent's configuration", describes the facts. */
#ifndef AGENT_CLAIMED_SETTINGS_H
#define AGENT_CLAIMED_SETTINGS_H

#include "plugin/plugin.h"

struct installed_plugin;
struct nm_agent_config;

/* Returns an installed_plugin for each file in `plugin_dir`, which can be "", and in the
 * folder of the installation. */
nm_list plugin_files_list(const char *plugin_dir, struct nm_arena *arena);
/* Returns the names of the drivers among these files whose fact "network" is "own". */
nomad_strings plugin_files_list_network_drivers(const char *plugin_dir,
                                                struct nm_arena *arena);
/* Returns the plugins that claim settings (struct installed_plugin), each name once. A
 * file that claims nothing, such as one of ABI 1.0, thus gets the settings of the plugin
 * that it hides. `loaded` can be NULL; its plugins keep their claims if their files
 * cannot be read any more. */
nm_list claimants_list(const struct nm_agent_config *config, const struct plugins *loaded,
                       struct nm_arena *arena);
/* Fails if an option of the client names a driver that would not receive it, because no
 * installed file of this driver has facts. */
int claimants_check_options(const struct nm_agent_config *config, struct nm_arena *arena,
                            struct nm_error *reterr);
/* Fails if a file without facts has overwritten the plugin that claims a block with an
 * address, because the plugin would run without that block. */
int claimants_check_blocks(const struct nm_agent_config *config, struct nm_arena *arena,
                           struct nm_error *reterr);
/* Returns true if the plugin with this name claims the block. */
bool claimants_have_block(const nm_list *claimants, const char *name, const char *block);
/* Returns { cluster = { NAME = settings } } from a repeated block, or NULL. */
struct nm_value *claimant_make_clusters(const struct installed_plugin *plugin,
                                        const struct nm_agent_config *config,
                                        struct nm_arena *arena);
/* Returns the settings from a single block and from the client's options, or NULL. */
struct nm_value *claimant_make_settings(const struct installed_plugin *plugin,
                                        const struct nm_agent_config *config,
                                        struct nm_arena *arena);
/* Returns the keys of single blocks that a plugin block replaces, each with its plugin.
 */
nomad_map claimants_list_replaced_keys(const struct nm_agent_config *config,
                                       struct nm_arena *arena);
/* Returns the client's options that a plugin block replaces, each with its plugin. */
nomad_map claimants_list_replaced_options(const struct nm_agent_config *config,
                                          struct nm_arena *arena);
/* Returns the conversion, which can be "", with which a plugin reads an option of the
 * client. Returns NULL if no plugin reads the option. */
const char *claimants_find_conversion(const nm_list *claimants, const char *option,
                                      struct nm_arena *arena);
/* Returns the result of the conversion "bool". */
bool claimed_text_is_true(const char *text);
/* Does the same as plugin_settings_make(), without reading the plugin folders. */
size_t plugin_settings_make_for(const struct nm_agent_config *config,
                                const nm_list *claimants, struct nm_arena *arena,
                                const struct plugin_settings **ret);
bool config_hardens_drivers(const struct nm_agent_config *config);
/* Keeps the drivers hardened in a reloaded `config` if the agent has started so. The rest
 * of the client stays hardened until a restart, too. */
void config_keep_hardening(struct nm_agent_config *config,
                           const struct nm_agent_config *started, struct nm_arena *arena);

#endif
