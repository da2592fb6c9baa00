/* SPDX-License-Identifier: Apache-2.0 */
/* Denies tasks in the node's network the ports that other namespaces of jobs hold.
 *
 * Each client has a BPF map from ports to namespaces. For each namespace, the groups of
 * metadata.h have a child with programs that read this map. The kernel keeps all of this,
 * so it outlasts the agent and the launcher, and a change applies to running tasks. */
#ifndef NM_EXECUTOR_HELD_PORTS_H
#define NM_EXECUTOR_HELD_PORTS_H

#include "base/base.h"

/* Returns the name of the child group. plugins/common/engine/metadata.c builds the same
 * name for containers. */
const char *held_ports_name_group(const char *node_id, const char *namespace,
                                  struct nm_arena *arena);
/* Performs launcher_set_held_ports(). Before Linux 5.14, the groups get no programs. */
int held_ports_set(const char *node_id, const char *namespace, const char *ports,
                   struct nm_error *reterr);

#endif
