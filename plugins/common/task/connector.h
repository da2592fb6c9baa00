/* SPDX-License-Identifier: Apache-2.0 */
/* Starts the launcher as a connector, which reaches sockets that the agent's user cannot
 * reach. host/launcher/connector describes its options and its checks. */
#ifndef CONNECTOR_H
#define CONNECTOR_H

#include <sys/types.h>

#define CONNECTOR_NAME "nomad-connector"

/* Starts "nomad-launcher OPTION [ARGUMENT]" with `connection` as its descriptor 3.
 * `argument` can be NULL, and `connection` -1. Returns the process ID, or -1. */
pid_t connector_start(const char *option, const char *argument, int connection);
/* Does the same with several arguments. `argv` begins with CONNECTOR_NAME. */
pid_t connector_spawn(const char *const *argv, int connection);
/* Waits for the exit of a connector, and returns true if it has succeeded. Otherwise the
 * connector has written the reason to the plugin's error output. */
bool connector_wait(pid_t connector);

#endif
