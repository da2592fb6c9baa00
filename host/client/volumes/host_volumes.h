/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the checks that decide whether a task can mount a host volume. */
#ifndef CLIENT_VOLUMES_HOST_VOLUMES_H
#define CLIENT_VOLUMES_HOST_VOLUMES_H

#include "client/state/state.h"

/* Returns whether tasks of the namespace can mount a result of host_volumes_find(). The
 * scheduler checks this, too, but the name can have another owner when a task starts.
 * Volumes of the agent's configuration have no namespace. */
bool host_volume_allows_namespace(const struct client *client,
                                  const struct nm_client_host_volume_config *config,
                                  const char *namespace);

/* Returns the name of a host volume whose path is inside `folder`, or NULL. Compares the
 * paths as the operator has written them, without following links. */
const char *host_volumes_find_inside(struct client *client, const char *folder);

/* Returns the name of the host volume that the allocation requests. Replaces no
 * variables, because the servers have checked the rights for this text. */
const char *host_volume_source_name(const struct nm_alloc *alloc,
                                    const struct nm_volume_request *request,
                                    struct nm_arena *arena);

#endif
