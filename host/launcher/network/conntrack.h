/* SPDX-License-Identifier: Apache-2.0 */
/* Deletes entries of the kernel's connection tracking table (ctnetlink). */
#ifndef NM_LAUNCHER_CONNTRACK_H
#define NM_LAUNCHER_CONNTRACK_H

#include "launcher/network/firewall.h"

/* Deletes the entries for UDP to these ports of the node. A UDP flow is never closed:
 * without this deletion, a sender that continues to send would always reach the previous
 * target of the port. */
void conntrack_forget(const struct port_map *p, size_t n);

#endif
