/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up the facts that plugins declare (facts.tbl.h). The host reads them from the
 * plugin's file, so they are known before the plugin starts. A value is a list of words
 * that are separated by spaces. */
#ifndef PLUGIN_FACTS_H
#define PLUGIN_FACTS_H

#include <stddef.h>

#include "model/model.h"

struct plugin;
struct plugins;

enum plugin_fact {
#define F(name, key) FACT_##name,
#include "plugin/facts.tbl.h"
#undef F
};

/* Returns the value, or "" if the plugin does not declare the fact. The value is valid
 * until the next plugins_reload(). */
const char *plugin_fact(const struct plugin *plugin, enum plugin_fact fact);
/* Returns true if the value of the fact contains the word. */
bool plugin_has_fact(const struct plugin *plugin, enum plugin_fact fact,
                     const char *word);
/* Returns the usable plugins of a kind in the order of the folders, whether they run or
 * not. Returns NULL if `index` is past the last one. */
struct plugin *plugins_of_kind(struct plugins *plugins, int kind, size_t index);
/* Returns the first of these plugins whose fact contains the word, or NULL. */
struct plugin *plugins_find_by_fact(struct plugins *plugins, int kind,
                                    enum plugin_fact fact, const char *word);
/* Returns the plugin that claims a block with this fact, or NULL. The default of the fact
 * is the name of the plugin, because plugins of ABI 1.0 cannot declare facts. The result
 * can be unusable; its calls then return the reason. */
struct plugin *plugins_find_for_block(struct plugins *plugins, int kind,
                                      enum plugin_fact fact, const char *block);
/* Returns true if the driver is installed and runs its tasks without any isolation. */
bool plugins_driver_lacks_isolation(struct plugins *plugins, const char *driver);

struct installed_plugin {
    int kind;
    const char *name;
    nomad_map facts; /* by the keys of facts.tbl.h */
};

/* Returns an installed_plugin for each usable file in a NULL-terminated list of folders,
 * also if an earlier file has the same name. Runs no plugin, and needs no agent. */
nm_list plugin_list_installed(const char *const *folders, struct nm_arena *arena);
/* Appends an installed_plugin for each plugin that plugins_reload() will keep without
 * reading its file again. */
void plugins_append_loaded(const struct plugins *plugins, nm_list *list,
                           struct nm_arena *arena);

#endif
