/* SPDX-License-Identifier: Apache-2.0 */
/* Judges the hosts that a job tells a container engine to connect to. */
#ifndef ENGINE_DESTINATION_H
#define ENGINE_DESTINATION_H

#include <jansson.h>

/* Returns true if "[SCHEME://]HOST[:PORT][/PATH]" can lead to another service than a
 * log server, or if parsers could disagree about its host. Blocks while it resolves a
 * name. */
bool destination_is_denied(const char *address);
/* Returns a metadata network that overlaps `network`, such as "0.0.0.0/0", and that no
 * network in the array `exceptions` covers. Returns NULL if there is none. */
const char *network_find_metadata(const char *network, const json_t *exceptions);

#endif
