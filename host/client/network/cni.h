/* SPDX-License-Identifier: Apache-2.0 */
/* Supports networks of mode "cni/NAME". The operator provides their configurations and
 * programs, which follow version 1.0 of the Container Network Interface. */
#ifndef CLIENT_CNI_H
#define CLIENT_CNI_H

#include "client/client_internal.h"

/* A file in the folder of configurations. (cni_config.c) */
struct cni_config {
    const char *file, *name;     /* such as "lab.conflist", "lab" */
    const struct nm_value *list; /* with "plugins" */
    const char *why; /* why it cannot be used, such as "is not JSON"; or NULL */
};
void cni_configs(const char *folder, const char *path, struct nm_arena *a,
                 void (*fn)(const struct cni_config *f, void *arg), void *arg);
/* Returns the path of a program in client.cni_path, or NULL. */
const char *cni_program(const char *path, const char *type, struct nm_arena *a);
/* Watches the folders of networks and CNI plugins, and registers the node again after a
 * change. Polls if a folder cannot be watched. */
void cni_watch(struct client *c);
void cni_watch_stop(struct client *c);

bool network_mode_is_cni(const char *mode); /* begins with "cni/" */

/* Connects the network namespace of an allocation to its CNI network. Passes the
 * addresses to alloc_network_add_address, and calls `done` once. */
typedef void cni_cb(struct allocrun *a, const struct nm_error *e);
void cni_connect(struct allocrun *a, const char *const *ports, cni_cb *done);
/* Disconnects an allocation from its CNI network, even if an earlier run of the agent
 * connected it. `done` may be NULL. */
void cni_disconnect(struct client *c, const char *alloc_id, void (*done)(void *arg),
                    void *arg);
/* Disconnects allocations that do not exist any more. */
void cni_sweep(struct client *c);

#endif
