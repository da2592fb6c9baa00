/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the mounts of the node for the agent, whose event loop must not block.
 *
 * A task can move mounts to paths of many megabytes (launcher/strays.c). Reading the
 * mount table then takes minutes. So a thread reads it, and the caller waits only while
 * the table looks normal. Otherwise the caller gets the previous list. A job also chooses
 * the number of calls, so a pause follows each read, which is nine times as long.
 *
 * These functions perform no lookup in a file system, and can run on any thread. */
#ifndef NM_NODE_MOUNTS_H
#define NM_NODE_MOUNTS_H

#include "base/mount_table.h"
#include "base/text/strings.h"

/* The launcher's mount points for containers are below <allocation>.mounts. */
#define NM_MOUNTS_SUFFIX ".mounts"
/* For an agent without root, the read-only ones are below this folder and its user ID. */
#define NM_READ_ONLY_MOUNTS "/var/lib/nomad-mounts"

struct nm_mounts {
    struct nm_mount_row *v;
    size_t n;
};

/* Returns the mounts in the kernel's order; the arena owns them. Truncates a root, and
 * omits a mount point, of more than NM_MOUNT_PATH_BYTES_MAX. Also omits the mount points
 * for containers. */
struct nm_mounts nm_node_mounts_list(struct nm_arena *arena);
/* Returns the mount points of network file systems and of FUSE, in which a lookup can
 * block without a limit. common/task/path_walk.h finds the paths that lead there. */
nomad_strings nm_remote_mounts_list(struct nm_arena *arena);
/* Returns true if the mount has a device, and is not one of these file systems. */
bool nm_mount_is_local_disk(const struct nm_mount_row *mount);

#endif
