/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the mounts of network file systems and of FUSE. A lookup in such a mount
 * can block without a limit, so the event loop must avoid it. These functions perform no
 * lookup on such a file system, and can run on any thread. */
#ifndef NM_REMOTE_PATHS_H
#define NM_REMOTE_PATHS_H

#include "base/text/strings.h"

struct mntent;

/* Returns true if the mount has a device, and is not one of these file systems. */
bool nm_mount_is_local_disk(const struct mntent *entry);
/* Returns the mount points of these file systems. The arena owns them.
 * common/task/path_walk.h finds the paths that lead there. */
nomad_strings nm_remote_mounts_list(struct nm_arena *arena);

#endif
