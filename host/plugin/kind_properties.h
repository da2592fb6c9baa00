/* SPDX-License-Identifier: Apache-2.0 */
/* The properties that all plugins of a kind share (kinds.tbl.h). */
#ifndef PLUGIN_KIND_PROPERTIES_H
#define PLUGIN_KIND_PROPERTIES_H

#include <stdint.h>

/* The condition for starting a plugin with the agent. Every other plugin starts with its
 * first call. */
enum kind_start {
    START_ON_CALL,       /* never */
    START_WITH_SETTINGS, /* the plugin has settings */
    START_WITH_BLOCK,    /* the plugin has a `plugin` block, which can be empty */
    START_ALWAYS
};

enum kind_flags {
    KIND_ON_SERVERS = 1 << 0,  /* servers apply the condition for the start */
    KIND_ON_CLIENTS = 1 << 1,  /* clients apply it */
    KIND_HAS_SECRETS = 1 << 2, /* the worker's memory is protected from its start */
    KIND_AWAITED = 1 << 3,     /* the node waits for the first fingerprint */
    /* servers apply the condition only to a plugin with a `plugin` block */
    KIND_ON_SERVERS_WITH_BLOCK = 1 << 4,
    /* with one of these flags, the leader removes the objects of lost nodes */
    KIND_CLEANED_BY_LEADER = KIND_ON_SERVERS | KIND_ON_SERVERS_WITH_BLOCK
};

/* Returns the name in lower case, or "unknown". */
const char *plugin_kind_text(int kind);
enum kind_start plugin_kind_start(int kind);
bool plugin_kind_has(int kind, enum kind_flags flag);
/* Returns the kinds that have the flag, as bits for plugins_options.kinds. */
uint32_t plugin_kinds_with(enum kind_flags flag);

#endif
