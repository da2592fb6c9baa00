/* SPDX-License-Identifier: Apache-2.0 */
/* Asks the kernel where the packets for an address go. Unlike a list of interfaces, the
 * route also covers local networks, and its cost does not grow with the number of tasks.
 */
#ifndef NM_ROUTE_H
#define NM_ROUTE_H

#include "base/ip.h"

struct nm_route {
    bool is_local; /* the kernel delivers the packets to this node */
    /* The interface index of the named container network that has the address, or 0. The
     * firewall closes such a network to other tasks, but not to programs of the node. */
    int named_network;
};

/* Clears *ret if the address has no route. Returns -EAGAIN if the process lacks the
 * resources for the request, and -errno for other failures. Any thread can call this
 * function, which does not block. Source: RTM_GETROUTE in rtnetlink(7). */
int nm_route_find(const struct nm_ip *ip, struct nm_route *ret, struct nm_error *reterr);

#endif
