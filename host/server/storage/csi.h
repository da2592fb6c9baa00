/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the server's functions for storage plugins (CSI): sending requests to plugins
 * and releasing claims on volumes.
 *
 *    csi_request.c                     requests to the nodes that run a plugin
 *    csi_release.c                 releases claims, and finds forgotten claims
 *    endpoints: rpc_csi_volume.c   registers, creates, expands and deletes volumes
 *               rpc_csi_claim.c    claims of clients
 *               rpc_csi_storage.c  volumes and snapshots that the storage reports */
#ifndef SERVER_STORAGE_CSI_H
#define SERVER_STORAGE_CSI_H

#include "rpc/rpc.h"
#include "server/server.h"
#include "jobspec/jobspec.h"

/* ---- csi_request.c ----------------------------------------------------------------- */
/* Receives the response of a plugin, valid until the callback returns. `error` is NULL on
 * success. */
typedef void csi_response_cb(void *arg, const struct nm_error *error, const void *resp);

/* Sends a request to a controller of the plugin, and to the next controller if the first
 * cannot be reached. `req` has the type of the method, contains a
 * nm_csi_controller_query, and lives in an arena of its own, to which this function takes
 * a reference. `subject` is the provider's name of the volume or snapshot that the
 * request changes, or NULL if the request only reads. Changes are sent to a plugin one at
 * a time, and a slow one delays the others of its `namespace`, whose reads are limited.
 * `cb` is called once, after this function has returned. */
void csi_ask_controller(struct server *server, const char *plugin, enum rpc_method_id id,
                        void *req, const char *namespace, const char *subject,
                        csi_response_cb *cb, void *arg);
void csi_ask_node(struct server *server, const char *node_id, enum rpc_method_id id,
                  const void *req, csi_response_cb *cb, void *arg);
/* Returns true if a request to delete the storage of the volume is unfinished. */
bool csi_storage_is_being_deleted(const struct server *server,
                                  const struct nm_csi_volume *volume);
/* Returns true if the operator trusts the node's report of a controller that no
 * allocation confirms. */
bool csi_node_is_trusted(struct server *server, const struct nm_node *node);
/* Returns the report of a controller whose capabilities are known, or NULL. Until a
 * controller answers for the first time, its node reports it without capabilities. */
const struct nm_csi_info *csi_plugin_find_description(const struct nm_csi_plugin *plugin);
/* Returns true if the plugin's controllers have a capability. `flag` is the offset of a
 * flag in nm_csi_controller_info. */
bool csi_plugin_supports(const struct nm_csi_plugin *plugin, size_t flag);
#define CSI_PLUGIN_SUPPORTS(p, what)                                                     \
    csi_plugin_supports(p, offsetof(struct nm_csi_controller_info, supports_##what))
/* Returns true if a controller must attach and detach the volume, or if this is unknown
 * because no controller has answered. `plugin` can be NULL. */
bool csi_volume_needs_attachment(const struct nm_csi_volume *volume,
                                 const struct nm_csi_plugin *plugin);

/* Processes a list one item after another; an item can finish synchronously or
 * asynchronously. one(arg) processes the next item and calls csi_steps_next() again when
 * it has finished. The function does not recurse, so the length of the list is not
 * limited. `steps` and `arg` live in arena `a`, which is kept alive meanwhile. */
struct csi_steps {
    bool inside, pending;
};
void csi_steps_next(struct csi_steps *steps, struct nm_arena *arena,
                    void (*one)(void *arg), void *arg);

/* ---- csi_release.c ----------------------------------------------------------------- */
/* Releases a claim, starting with the step that it has reached: the node detaches the
 * volume, then the controller, then the claim is free. Each step is in the log, so a new
 * leader can continue. If the claim is already being released, `cb` is called when that
 * release finishes. */
typedef void csi_released_cb(void *arg, const struct nm_error *error);
void csi_release(struct server *server, const char *ns, const char *volume,
                 const struct nm_csi_volume_claim *claim, csi_released_cb *cb, void *arg);
/* Returns true if a volume with the same plugin and external ID has a claim. */
bool csi_storage_is_in_use(const struct store *store, const struct nm_csi_volume *volume);
/* Returns the ID of a node that can have a claim of the volume which a restore has
 * removed, and that has not reported its claims yet. Returns NULL if there is none. */
const char *csi_find_unreported_node(const struct store *store,
                                     const struct nm_csi_volume *volume);
/* Returns true if a volume with the same storage has a claim that the node has not
 * unmounted yet. `external_node_id` also finds the machine under another node ID. */
bool csi_storage_is_on_node(const struct store *store, const struct nm_csi_volume *volume,
                            const char *node_id, const char *external_node_id);
/* Asks a controller to detach the storage, whatever claims exist. Calls `cb` like
 * csi_ask_controller(). */
void csi_detach_by_controller(struct server *server, const struct nm_csi_volume *volume,
                              const char *external_node_id, csi_response_cb *cb,
                              void *arg);
/* Returns the storage provider's ID of a node, from the claims of the volume or from the
 * node's plugin. Returns NULL and an error if it is unknown. */
const char *csi_get_external_node_id(const struct store *store,
                                     const struct nm_csi_volume *volume,
                                     const char *node_id, struct nm_arena *arena,
                                     struct nm_error *error);

struct server_csi {
    struct server *server;
    struct nm_list questions; /* struct csi_request (csi_request.c) */
    struct nm_list releases;  /* struct release (csi_release.c) */
    struct nm_map *watched;   /* volumes to check again: struct watch by name */
    bool enabled;             /* this server leads */
};
void csi_init(struct server *server);
void csi_free(struct server *server);
void csi_requests_free(struct server_csi *csi);

#endif
