/* SPDX-License-Identifier: Apache-2.0 */
/* Adds the descriptions of node plugins (nomad/node.h) to the node, and drains the node
 * when such a plugin announces the removal of the machine. */
#ifndef CLIENT_NODE_PLUGINS_H
#define CLIENT_NODE_PLUGINS_H

struct client;

/* Selects the plugins for this machine, sets client->cloud, and requests the
 * descriptions. Call this function at the start, and when the set of plugins changes. */
void node_plugins_update(struct client *client);
/* Calls node_start() as soon as each selected plugin has answered once. */
void node_start_when_described(struct client *client);
void node_plugins_stop(struct client *client);
/* Returns true if a word "FILE=TEXT" of the fact names a file in `folder` that begins
 * with the text. In the text, '_' also matches a space. */
bool firmware_matches(const char *folder, const char *fact);

#endif
