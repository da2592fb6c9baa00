/* SPDX-License-Identifier: Apache-2.0 */
/* Lets a task write to folders of the node that its root file system shows, without
 * changing the node's files. */
#ifndef NM_EXECUTOR_LAYER_H
#define NM_EXECUTOR_LAYER_H

#include "base/base.h"

/* Creates an overlay mount of the folder `from` (an absolute path). Changes are stored in
 * `store`, a folder that is created below `home`. Returns a descriptor of the mount or
 * -errno: -EXDEV if something is mounted inside the folder, other errors if the file
 * system of `store` does not support overlays. The folder can then only be shown
 * read-only. */
int layer_mount_folder(const char *mount_points, const char *from, int home,
                       const char *store);
/* Creates a read-only overlay mount of the open `folder`, and returns it or -errno. The
 * kernel demands a second layer: `empty`, an attached mount. No process can read more
 * through this mount than the caller can now, whatever its own rights are (Linux,
 * Documentation/filesystems/overlayfs.rst, "Permission model"). */
int layer_mount_view(int folder, int empty);
/* Returns the mount points of this process, or NULL. A null character follows each of
 * them, and another one ends the list. The caller frees it. Other jobs decide how much
 * memory this function needs, so it must not run in the control group of a task. */
char *layer_list_mount_points(void);
/* `mount_points` is a result of layer_list_mount_points(). */
bool layer_is_mount_point(const char *mount_points, const char *path);
/* Returns true if something can be mounted inside a folder. No overlay would show it. */
bool layer_has_mounts(const char *mount_points, const char *folder);
/* Copies a file to the path `to` below root. Keeps an existing file. Returns 0 or -errno.
 */
int layer_copy_file(const char *from, int root, const char *to);
/* Copies the access control list of a file or folder, if it has one. Its mode alone can
 * allow more than the list. Returns 0 or -errno. */
int layer_copy_acl(const char *from, const char *to);
/* Returns true if the mode and this list let each user read and enter the folder. */
bool layer_folder_is_open(int folder);

#endif
