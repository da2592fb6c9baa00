/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the network that a group requests, and tracks the ports that it holds on the
 * node. Call all functions on the event loop. */
#ifndef CLIENT_NETWORK_H
#define CLIENT_NETWORK_H

#include "client/state/state.h"
#include "jobspec/jobspec.h"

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
    bool ignores_collision; /* as the port was assigned */
    bool is_shared;         /* with other namespaces; see jobspec_port_is_shared() */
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
/* Reports the present holders of these ports (struct node_port). Set `are_released` if a
 * previous holder has released them. */
void node_ports_send_changes(const struct client *client, nm_list ports,
                             bool are_released);
/* Call this after a task has started or was removed. With each report, the launcher also
 * adjusts the CPU weights of the control groups that deny ports to containers. */
void node_ports_update_weights(const struct task_runner *task);
/* Call this periodically, because each reload of systemd resets these weights. The
 * launcher then also renews its list of the machine's services. */
void node_ports_restore_weights(const struct client *client);

/* ---- retained_ports.c -------------------------------------------------------------- */
/* A port of an ended allocation, to which an ingress proxy can still send requests. */
struct retained_port {
    struct node_port port;
    const char *alloc_id, *namespace;
    /* Explains the wait to the user. NULL while the first answer is outstanding. */
    const char *cause;
};

/* Loads the records. Call this before the allocations are restored, and call
 * retained_ports_resume() afterward. */
void retained_ports_load(struct client *client);
void retained_ports_resume(struct client *client);
/* Cancels all calls, and frees the state. The records remain. */
void retained_ports_stop(struct client *client);
/* Saves the ports to which the routes of this version of the allocation lead. */
void retained_ports_record(const struct alloc_runner *alloc);
/* Retains these ports after the allocation has released them. */
void retained_ports_begin(const struct alloc_runner *alloc);
/* Returns a struct retained_port for each port, valid until the next loop iteration. */
nm_list retained_ports_list(const struct client *client, struct nm_arena *arena);
/* Lets the allocation wait until the port is free, or until its `cause` changes. */
void retained_port_await(const struct retained_port *port, struct alloc_runner *alloc);

#endif
