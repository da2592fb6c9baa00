/* SPDX-License-Identifier: Apache-2.0 */
/* Passes descriptors over Unix sockets.
 *
 * The kernel limits the descriptors in transit for each user ID, and a container can take
 * any ID. Root is exempt. If the limit is reached, a set-user-ID program, the relay,
 * therefore inherits the descriptors and sends the message. */
#ifndef NM_DESCRIPTORS_H
#define NM_DESCRIPTORS_H

#include <sys/uio.h>

#define NM_DESCRIPTORS_MAX 16
#define NM_RELAY_OPTION "--relay"

/* Sends data and descriptors without waiting for the receiver. Returns the number of
 * bytes that were sent, or -errno. */
ssize_t nm_descriptors_send(int connection, struct iovec *parts, size_t part_count,
                            const int *fds, size_t fd_count);
/* Sets the relay of this process. Call it before other threads send descriptors. */
void nm_descriptors_set_relay(const char *program);
/* Implements NM_RELAY_OPTION, and returns the exit status. The caller must not have
 * opened any file, because the request can name each descriptor of the process. */
int nm_descriptors_relay(const char *argument);

/* Keeps the peers of a Unix socket from sending descriptors. Call it before listen() or
 * connect() if a task can be the peer: a sent pipe can block a thread of base/relay.h so
 * that the process cannot exit. This function has no effect before Linux 6.16. */
void nm_descriptors_refuse(int unix_socket);

#endif
