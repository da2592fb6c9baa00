/* SPDX-License-Identifier: Apache-2.0 */
/* Unix sockets whose peer is a task. Only relays (base/relay.h) read, write and close
 * them. A relay counts toward the limits for connections until its thread ends.
 * Call these functions on the event loop. */
#ifndef NM_NET_TASK_SOCKET_H
#define NM_NET_TASK_SOCKET_H

/* Counts the relays of one socket file. They can outlive net_task_share_free(). */
struct net_task_share;
struct net_task_share *net_task_share_new(void);
void net_task_share_free(struct net_task_share *share); /* ignores NULL */

/* Takes over a connection, and returns a private socket that replaces it. After an error
 * (-errno; -EAGAIN at the limit), the caller still owns fd. */
int net_task_relay(struct net_task_share *share, int fd);
/* Connects to the socket file of a task, and returns what net_task_relay() returns.
 * The caller keeps path_fd. */
int net_task_connect(struct net_task_share *share, int path_fd);
/* Closes a connection that exceeds the limit. Fails with -EAGAIN, and leaves fd open,
 * while the previous one is still closing. */
int net_task_refuse(struct net_task_share *share, int fd);
/* Closes a socket without a limit. Use it for listeners. Ignores a negative fd. */
void net_task_close(int fd);

#endif
