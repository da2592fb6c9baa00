/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which addresses a request can reach if a job has chosen its destination.
 *
 * Some addresses give rights to every program of the node: the metadata services of
 * clouds, other link-local addresses, and the loopback interface. Callers judge the
 * address of each connection, because a name or a redirect can lead anywhere. */
#ifndef NM_DESTINATION_H
#define NM_DESTINATION_H

#include <sys/socket.h>

#include "base/ip.h"

/* The networks of the loopback interface, in the format of `allowed` below. */
#define NM_LOOPBACK_NETWORKS "127.0.0.0/8,::1/128,0.0.0.0/32,::/128"

/* The networks of metadata services, in the same format. */
extern const char nm_metadata_networks[];

/* Reads the next network of such a list, and advances *networks. Returns false at the end
 * of the list. */
bool nm_networks_next(const char **networks, struct nm_ip *ret);
/* Returns 0 if a job can cause a connection to the address, or else -EPERM with a message
 * that names the operator's setting. `allowed` lists the exceptions: networks, separated
 * by commas. */
int nm_destination_check(const struct sockaddr *address, const char *allowed,
                         struct nm_error *reterr);
/* These functions take an address of IPv4 or IPv6. An IPv6 address that leads to an IPv4
 * address is returned as the latter. */
struct nm_ip nm_destination_get_ip(const struct sockaddr *address);
int nm_destination_get_port(const struct sockaddr *address);
bool nm_destination_is_loopback(const struct nm_ip *ip);
/* Returns true if this text is one of these addresses. Each machine reaches a different
 * program at such an address. */
bool nm_destination_is_local(const char *address);

#endif
