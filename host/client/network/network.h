/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the network that a group requests. */
#ifndef CLIENT_NETWORK_H
#define CLIENT_NETWORK_H

#include "client/state/state.h"

/* ---- network.c --------------------------------------------------------------------- */
/* Returns true if the mode has the form "PLUGIN/NAME". */
bool network_mode_has_plugin(const char *mode);
/* Returns true if the group has its own network namespace. */
bool alloc_has_own_network(const struct alloc_runner *alloc);
/* Returns the network block of the group, or NULL. */
const struct nm_network_resource *alloc_network_config(const struct alloc_runner *alloc);

/* ---- node_ports.c ------------------------------------------------------------------ */
struct node_port {
    const char *name; /* "10.0.0.1:80" */
    const char *address;
    int64_t number;
    bool ignores_collision;
};

/* Returns a struct node_port for each port that task_fill_ports() passes to a driver. A
 * container engine can forward each of them, in every mode. */
nm_list alloc_list_ports(const struct alloc_runner *alloc, struct nm_arena *arena);
/* Calls launcher_set_held_ports() with the ports of all allocations. */
void node_ports_send(const struct client *client, const char *namespace, launcher_cb *cb,
                     void *arg);
/* The same without ports. After the answer -ESTALE, use node_ports_send(). */
void node_ports_create_groups(const struct client *client, const char *namespace,
                              launcher_cb *cb, void *arg);
/* Report the ports of a hardened client: after an allocation has acquired or released its
 * ports, and after all saved allocations have been loaded. */
void node_ports_update(const struct alloc_runner *alloc);
void node_ports_restore(const struct client *client);
/* Call this after a task has started or was removed. With each report, the launcher also
 * adjusts the CPU weights of the control groups that deny ports to containers. */
void node_ports_update_weights(const struct task_runner *task);
/* Call this periodically, because each reload of systemd resets these weights. */
void node_ports_restore_weights(const struct client *client);

#endif
