/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the unsent output of a connection, and slows down its input. */
#ifndef NET_BACKLOG_H
#define NET_BACKLOG_H

#include "net/net.h"

/* Returns the bytes of memory that the backlog needs. A short write needs much more
 * memory for its request than for its data. */
size_t net_backlog_memory(const struct net_conn *conn);
/* Like net_pause(), for an accepted connection. A later net_finish() discards the input
 * until the peer closes: unread input would cause a reset, which destroys the output. */
void net_throttle(struct net_conn *conn, bool pause);

#endif
