/* SPDX-License-Identifier: Apache-2.0 */
/* Gives other modules access to the settings of plugins. */
#ifndef PLUGIN_CONFIG_H
#define PLUGIN_CONFIG_H

#include "plugin/plugin.h"

/* Reads the file NAME.cfg of the folder `dir`. If there is no such file, returns 0 and
 * does not change *ret. */
int plugin_read_cfg_file(int dir, const char *name, struct nm_arena *arena,
                         struct nm_value **ret, struct nm_error *error);
/* Returns true if the agent's configuration has a block for the plugin. */
bool plugin_has_settings_block(const struct plugins *all, const struct plugin *plugin);
/* Returns the paths of the host that isolated tasks get with this setting. */
nomad_strings plugins_list_chroot_paths(const nomad_map *chroot_env,
                                        struct nm_arena *arena);
/* Returns the ports of this machine to which the configured plugins connect, as decimal
 * texts. A port can occur several times. */
nomad_strings plugins_list_local_ports(struct plugins *plugins, struct nm_arena *arena);
/* Does the same for the fact "api_ports" and the settings `address` of its plugins. */
nomad_strings plugins_list_api_ports(struct plugins *plugins, struct nm_arena *arena);
/* Returns the local ports in settings that a plugin gets with each request. */
nomad_strings plugin_settings_list_local_ports(const nomad_map *settings,
                                               struct nm_arena *arena);

#endif
