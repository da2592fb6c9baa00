/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a caller from using the storage of another namespace through a shared plugin.
 *
 * A storage system knows no namespaces, and can accept many spellings of one ID. So a
 * caller without csi-register-plugin can name only storage that is known to belong to the
 * namespace of the request, unless this caller can write the volumes of all teams. */
#ifndef ENDPOINTS_CSI_OWNER_H
#define ENDPOINTS_CSI_OWNER_H

#include "endpoints/internal.h"

/* Returns the name that the plugin gets for a new volume or snapshot. For a known name, a
 * controller returns the existing storage, even if no volume is registered for it. So the
 * name gets a prefix of the namespace, unless the caller manages the storage. The result
 * is `name` itself, or belongs to the arena of the call. */
const char *csi_owner_get_storage_name(struct endpoint_call *call, const char *namespace,
                                       const char *name);
/* Adds a warning with both names if another caller would get other storage for this new
 * volume. The servers cannot know which name a deregistered volume had. */
void csi_owner_warn_of_name(struct endpoint_call *call,
                            const struct nm_csi_volume *volume);
/* Returns true if the caller can deregister a volume that has claims. Its storage then
 * stays attached, and takes a slot of the node that no scheduler counts. */
bool csi_owner_may_drop_claims(struct endpoint_call *call);
/* Removes the entries from a list of the plugin that the caller cannot see. Each entry
 * has the external ID of a volume at `id_offset`. The old array stays unchanged. */
void csi_owner_filter_list(struct endpoint_call *call, const char *plugin,
                           nm_list *entries, size_t id_offset);
/* Checks a volume before the plugin gets a request, except for its snapshot. `creates` is
 * false for a registration. */
int csi_owner_check_volume(struct endpoint_call *call, const struct nm_csi_volume *volume,
                           bool creates, struct nm_error *reterr);
/* Checks the final external ID of a volume, unless the stored volume has this ID. */
int csi_owner_check_external_id(struct endpoint_call *call,
                                const struct nm_csi_volume *volume,
                                struct nm_error *reterr);
/* Refuses an action that affects the whole storage of a stored volume, if another
 * namespace shares it. `action` is a subject for the message, such as "deleting it". */
int csi_owner_check_unshared(struct endpoint_call *call,
                             const struct nm_csi_volume *volume, const char *action,
                             struct nm_error *reterr);
/* Checks the secrets that a request sends to a plugin. */
int csi_owner_check_secrets(struct endpoint_call *call, const char *namespace,
                            const char *plugin, const nomad_map *secrets,
                            struct nm_error *reterr);
/* Checks the name, the parameters and the secrets for a new snapshot of `volume`. */
int csi_owner_check_new_snapshot(struct endpoint_call *call,
                                 const struct nm_csi_volume *volume,
                                 const struct nm_csi_snapshot *snapshot,
                                 struct nm_error *reterr);

typedef void csi_owner_cb(void *arg, const struct nm_error *error);
/* Checks that the caller can restore or delete a snapshot, of which only the ID, the
 * plugin and the secrets are read. `is_copied` is false for a deletion. Can call `done`
 * before it returns. */
void csi_owner_check_snapshot(struct endpoint_call *call, const char *namespace,
                              const struct nm_csi_snapshot *snapshot, bool is_copied,
                              csi_owner_cb *done, void *arg);

#endif
