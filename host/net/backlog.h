/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the unsent output of a connection, for senders that cannot pause. */
#ifndef NET_BACKLOG_H
#define NET_BACKLOG_H

#include "net/net.h"

/* Returns the bytes of memory that the backlog needs. A short write needs much more
 * memory for its request than for its data. */
size_t net_backlog_memory(const struct net_conn *conn);

#endif
