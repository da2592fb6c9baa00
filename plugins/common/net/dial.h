/* SPDX-License-Identifier: Apache-2.0 */
/* Opens TCP, UDP and unix socket connections for plugins whose protocol is not HTTP. */
#ifndef PLUGINS_DIAL_H
#define PLUGINS_DIAL_H

#include <netdb.h>
#include <stddef.h>
#include <stdint.h>

/* Connects to a unix socket, with datagrams if it accepts them. Sets *ret_type to
 * SOCK_DGRAM or SOCK_STREAM. Returns the socket or a negative code. */
int dial_unix(const char *path, int seconds, int *ret_type);
/* Resolves "host:port" or "[ipv6]:port"; an empty host means this machine. The caller
 * frees the list with freeaddrinfo(). Returns NULL with errno. */
struct addrinfo *dial_resolve(const char *address, int type);
/* Connects to the first address of "host:port" that answers. Operations on the socket
 * take at most `seconds`. Returns the socket or a negative code. */
int dial_connect(const char *address, int type, int seconds);
/* Keeps the peer of a unix socket from sending descriptors. Call it before connect() if a
 * task can be the peer: recv() and close() release such descriptors, which can block
 * without limit. This function has no effect before Linux 6.16. */
void dial_refuse_descriptors(int unix_socket);

#endif
