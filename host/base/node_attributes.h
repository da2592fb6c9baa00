/* SPDX-License-Identifier: Apache-2.0 */
/* Names attributes that a client reports for the scheduler. */
#ifndef BASE_NODE_ATTRIBUTES_H
#define BASE_NODE_ATTRIBUTES_H

/* Exists while the file system of alloc_dir has no space to start a task. */
#define NM_STORAGE_FULL "nomad.storage.full"
/* Lists the namespaces that can preempt other namespaces on a hardened node. */
#define NM_PREEMPTION_NAMESPACES "nomad.preemption.namespaces"
/* Each of these attributes lists ports that the node keeps for one namespace, such as
 * "20001,20345", because ingress proxies can still have routes to them. The key ends with
 * the CRC-32C of the namespace, whose name must stay hidden from readers of the node. */
#define NM_RETAINED_PORTS_PREFIX "unique.network.retained-ports."
#define NM_RETAINED_PORTS_FORMAT NM_RETAINED_PORTS_PREFIX "%08x"

#endif
