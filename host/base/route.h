/* SPDX-License-Identifier: Apache-2.0 */
/* Asks the kernel where the packets for an address go. Unlike a list of interfaces, the
 * route also covers local networks. Source: rtnetlink(7).
 *
 * Any thread can call these functions. nm_route_check() can wait for the kernel's lock
 * while another process changes interfaces. The functions return -EAGAIN if the
 * process lacks the resources for a request, and -errno for other failures. */
#ifndef NM_ROUTE_H
#define NM_ROUTE_H

#include "base/ip.h"

struct nm_route {
    bool is_local; /* the kernel delivers the packets to this node */
    int prefix;    /* prefix length of the route in bits; -1 if there is no route */
    int link;      /* index of the interface; 0 for a local address or with a gateway */
};

int nm_route_find(const struct nm_ip *ip, struct nm_route *ret, struct nm_error *reterr);
/* Returns -EPERM if the address is in a network of this node's containers. Firewalls can
 * close such a network to other tasks, but not to programs of the node. `allowed` lists
 * the exceptions, as for nm_destination_check(). */
int nm_route_check(const struct nm_ip *ip, const char *allowed, struct nm_error *reterr);

#endif
