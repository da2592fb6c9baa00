/* SPDX-License-Identifier: Apache-2.0 */
/* Restarts and stops the timers with which the leader detects missed client heartbeats
 * (heartbeat.c). All functions run on the leader's loop thread. */
#ifndef SERVER_CLUSTER_HEARTBEAT_H
#define SERVER_CLUSTER_HEARTBEAT_H

#include "base/base.h"

struct server;

/* Restarts the timer of a node that has sent a heartbeat.  Returns the time to live that
 * the client receives, in nanoseconds. */
int64_t heartbeat_reset(struct server *server, const char *node_id);
/* Returns true if only the failover TTL keeps the node alive: the leader has waited for
 * its heartbeat longer than the shortest ordinary TTL and the grace period. */
bool heartbeat_is_overdue(const struct server *server, const char *node_id);
/* Stops the timer of a node. */
void heartbeat_clear(struct server *server, const char *node_id);

#endif
