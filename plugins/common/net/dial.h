/* SPDX-License-Identifier: Apache-2.0 */
/* Opens TCP, UDP and unix socket connections for plugins whose protocol is not HTTP. */
#ifndef PLUGINS_DIAL_H
#define PLUGINS_DIAL_H

#include <netdb.h>
#include <stddef.h>
#include <stdint.h>

#include "nomad/plugin.h"

struct dial {
    int fd;   /* -1: not connected */
    int type; /* SOCK_STREAM or SOCK_DGRAM */
};

/* Connects to "tcp://host:port", "udp://host:port" or "unix:///path". A unix socket is
 * tried with datagrams first. Every operation on the socket takes at most `seconds`.
 * Returns 0, or -EAGAIN after nomad_fail. */
int dial_open(struct nomad_instance *in, const char *address, int seconds,
              struct dial *ret);
/* Resolves "host:port" or "[ipv6]:port"; an empty host means this machine. The caller
 * frees the list with freeaddrinfo(). Returns NULL with errno. */
struct addrinfo *dial_resolve(const char *address, int type);
/* Connects to the first address of "host:port" that answers. Operations on the socket
 * take at most `seconds`. Returns the socket or a negative code. */
int dial_connect(const char *address, int type, int seconds);
/* Checks the form of an address. Returns 0, or -EINVAL after nomad_fail. */
int dial_check(struct nomad_instance *in, const char *address);
/* Sends all n bytes. Returns 0 or -errno. On a stream socket, returns -EPIPE without
 * sending if the peer has closed the connection. */
int dial_send(struct dial *d, const void *p, size_t n);
void dial_close(struct dial *d);

#endif
