/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the paths that are on a network file system or on FUSE. A lookup of such a path
 * can block without a limit, so the event loop must avoid it. These functions perform no
 * lookup on such a file system, and can run on any thread. */
#ifndef NM_REMOTE_PATHS_H
#define NM_REMOTE_PATHS_H

#include "base/text/strings.h"

struct mntent;

/* Returns true if the mount has a device, and is not one of these file systems. */
bool nm_mount_is_local_disk(const struct mntent *entry);
/* Returns the mount points of these file systems. The arena owns them. */
nomad_strings nm_remote_mounts_list(struct nm_arena *arena);
/* Returns true if a lookup of `path` can enter one of the mounts in `remote`, directly or
 * through symbolic links, or /proc, which leads to the mounts of tasks. */
bool nm_path_reaches_remote(const char *path, const nomad_strings *remote);

#endif
