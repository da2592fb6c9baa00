/* SPDX-License-Identifier: Apache-2.0 */
/* CSI volumes: who can use a volume in which mode, and which of its settings can change.
 * Rules of Nomad 2.0.5. Pure functions, for any thread. */
#ifndef JOBSPEC_CSI_H
#define JOBSPEC_CSI_H

#include "model/model.h"

/* The purpose of a claim (CSIVolumeClaim.Mode, .Claim of a request). */
enum csi_mode { CSI_READ, CSI_WRITE, CSI_COLLECT };
/* The progress of releasing a claim (CSIVolumeClaim.State). */
enum csi_state {
    CSI_TAKEN,
    CSI_NODE_DETACHED,
    CSI_CONTROLLER_DETACHED,
    CSI_FREE,
    CSI_LEAVING
};

/* Sets the members of the volume that describe its plugin: health, counts, provider.
 * `plugin` is NULL if the plugin does not exist. Texts are copied into `arena`; if
 * `arena` is NULL, they are shared with the plugin. */
void jobspec_csi_with_plugin(struct nm_csi_volume *volume,
                             const struct nm_csi_plugin *plugin, struct nm_arena *arena);
/* Return true if the plugin of the volume works and its modes allow the access. Existing
 * claims are not considered. */
bool jobspec_csi_readable(const struct nm_csi_volume *volume);
bool jobspec_csi_writable(const struct nm_csi_volume *volume);
/* Return true if the mode of the volume allows one more claim. */
bool jobspec_csi_room_to_read(const struct nm_csi_volume *volume);
bool jobspec_csi_room_to_write(const struct nm_csi_volume *volume);
bool jobspec_csi_in_use(const struct nm_csi_volume *volume);
/* Returns the claim at a position among the read and write claims, or NULL behind the
 * last one. The claim belongs to the volume. */
const struct nm_csi_volume_claim *
jobspec_csi_get_claim(const struct nm_csi_volume *volume, uint32_t position);
/* Empties the claims and the lists of their allocations. */
void jobspec_csi_omit_claims(struct nm_csi_volume *volume);
/* Returns the id that the storage provider uses for the volume. */
const char *jobspec_csi_remote_id(const struct nm_csi_volume *volume);
/* Compares mount options. Absent options equal empty options, so that a volume in use can
 * be registered again without a change. */
bool jobspec_csi_mount_options_are_equal(const struct nm_csi_mount_options *left,
                                         const struct nm_csi_mount_options *right);

/* The error of a claim that must wait. Clients of Nomad retry after this text, too. */
#define JOBSPEC_CSI_SAYS_TAKEN "volume max claims reached"

/* Acquires a claim, continues releasing it, or frees it, depending on the claim's state.
 * Changes `volume`, or returns an error. `known` is true if the claim's allocation
 * exists. Returns -ENOENT if the operation needs the allocation and `known` is false.
 * A recovered claim describes a mount that exists, so it is always added. */
int jobspec_csi_claim(struct nm_csi_volume *volume,
                      const struct nm_csi_volume_claim *claim, bool known,
                      struct nm_error *reterr);

/* Validates a volume before it is registered. The error text lists everything that is
 * wrong. */
int jobspec_csi_volume_check(const struct nm_csi_volume *volume, struct nm_arena *arena,
                             struct nm_error *reterr);
/* Copies the settings that can change from `wanted`. Sizes are ignored. */
int jobspec_csi_volume_merge(struct nm_csi_volume *volume,
                             const struct nm_csi_volume *wanted, struct nm_arena *arena,
                             struct nm_error *reterr);
/* Returns a copy for API responses, in `arena`, without secrets and mount flags, which
 * can contain passwords. Absent lists and maps become empty ones. The other members are
 * shared with `from`. */
struct nm_csi_volume *jobspec_csi_volume_shown(struct nm_arena *arena,
                                               const struct nm_csi_volume *from);
/* Returns true if the volume has no topologies, or if the node has all segments of one of
 * them. */
bool jobspec_csi_reaches(const struct nm_csi_topology *node, const nm_list *volume);

#endif
