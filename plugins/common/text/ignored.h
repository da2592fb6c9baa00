/* SPDX-License-Identifier: Apache-2.0 */
/* Reports settings of a plugin that have no effect because of another setting. */
#ifndef PLUGINS_IGNORED_H
#define PLUGINS_IGNORED_H

#include <nomad/plugin.h>

/* Logs a warning if `is_ignored` is true. `reason` ends the sentence "the setting NAME
 * has no effect ...". Call this function from the plugin's init. */
static inline void setting_warn_if(struct nomad_instance *instance, bool is_ignored,
                                   const char *name, const char *reason)
{
    if (is_ignored)
        nomad_warn(instance, "the setting %s has no effect %s", name, reason);
}

#endif
