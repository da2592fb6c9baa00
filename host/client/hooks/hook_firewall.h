/* SPDX-License-Identifier: Apache-2.0 */
/* The decision of hook_firewall.c that a prefetch makes in advance. */
#ifndef CLIENT_HOOK_FIREWALL_H
#define CLIENT_HOOK_FIREWALL_H

#include "client/hooks/hooks.h"

/* Returns true, and sets `reterr`, if this answer to launcher_restrict_source_ports()
 * prevents the start of the allocation's containers. */
bool hook_firewall_refuses(const struct alloc_runner *alloc,
                           const struct launcher_answer *answer, struct nm_error *reterr);

#endif
