/* SPDX-License-Identifier: Apache-2.0 */
/* Entries that describe how to find agents: "provider=azure tag_name=a tag_value=b" asks
 * the plugin azure (nomad/discovery.h) for their current addresses. */
#ifndef AGENT_AGENT_DISCOVERY_H
#define AGENT_AGENT_DISCOVERY_H

#include "model/model.h"

struct agent;
struct places;

/* Returns whether `entry` is a discovery entry ("provider=..."), and not an address. */
bool places_is(const char *entry);
/* Parses a discovery entry into the plugin's name and its arguments, allocated in `a`. */
int places_parse(const char *entry, struct nm_arena *a, const char **ret_plugin,
                 nomad_map *ret_args, struct nm_error *reterr);

/* Creates a search. `entries` contains addresses and discovery entries, and is copied.
 * `implied` is an additional entry that was not configured, or NULL; its errors are
 * logged only at debug level. */
struct places *places_new(struct agent *ag, const nomad_strings *entries,
                          const char *implied, bool for_client);
void places_free(struct places *p); /* accepts NULL; a pending callback is not called */
/* Returns whether any entry uses a plugin, so that the addresses can change. */
bool places_may_change(const struct places *p);
/* Finds all addresses, in the order of the entries. The list is valid only in the
 * callback. An entry that fails is logged and skipped. Only one search can run at a time.
 */
typedef void places_cb(const nomad_strings *l, void *arg);
void places_look(struct places *p, places_cb *cb, void *arg);

/* Returns the entry for Consul if it is enabled (consul.*_auto_join), or NULL. */
const char *places_of_consul(struct agent *ag, bool for_client);

/* server_discovery.c: finds servers for a client that has lost its servers or knows none.
 */
struct seeking;
struct seeking *seeking_new(struct agent *ag, const nomad_strings *entries);
void seeking_free(struct seeking *s); /* accepts NULL */

#endif
