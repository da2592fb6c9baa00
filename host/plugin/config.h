/* SPDX-License-Identifier: Apache-2.0 */
/* Gives other modules access to the settings of plugins. */
#ifndef PLUGIN_CONFIG_H
#define PLUGIN_CONFIG_H

#include "plugin/plugin.h"

/* Reads the file NAME.cfg of the folder `dir`. If there is no such file, returns 0 and
 * does not change *ret. */
int plugin_read_cfg_file(int dir, const char *name, struct nm_arena *arena,
                         struct nm_value **ret, struct nm_error *error);

#endif
