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
int layer_mount_folder(const char *from, int home, const char *store);
/* Copies a file to the path `to` below root. Keeps an existing file. Returns 0 or -errno.
 */
int layer_copy_file(const char *from, int root, const char *to);
/* Copies the access control list of a file or folder, if it has one. Its mode alone can
 * allow more than the list. Returns 0 or -errno. */
int layer_copy_acl(const char *from, const char *to);
/* Returns true if the mode and this list let each user read and enter the folder. */
bool layer_folder_is_open(int folder);

#endif
