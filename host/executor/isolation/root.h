/* SPDX-License-Identifier: Apache-2.0 */
/* Safely opens and creates paths below a task's root folder, whose contents the task may
 * have changed. The kernel resolves the paths with this folder as "/" (openat2,
 * RESOLVE_IN_ROOT), so that symbolic links cannot lead outside. */
#ifndef NM_EXECUTOR_ROOT_H
#define NM_EXECUTOR_ROOT_H

#include "base/base.h"

/* Opens root/path with O_PATH. Returns a descriptor or -errno. */
int root_open(int root, const char *path);
/* Like root_open(), but creates missing parent folders. If the path itself is missing,
 * creates a folder (if `folder` is true) or an empty file. */
int root_create(int root, const char *path, bool folder);

/* Opens a path of the host with O_PATH. no_links: fails if any component is a symbolic
 * link. Returns -errno on failure. */
int path_open(const char *path, bool no_links);
/* Returns a detached read-only mount of a path of the host, or -errno. A task that gets a
 * file through this mount can change neither its contents, nor its mode, nor its owner.
 */
int path_mount_read_only(const char *path);

#endif
