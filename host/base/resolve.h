/* SPDX-License-Identifier: Apache-2.0 */
/* Follows the symbolic links of a task with a limited amount of work.
 *
 * A process that serves several jobs must not leave these links to the kernel. They can
 * have 80,000 names in total, and the cost of ".." grows with the depth of its folder.
 * With RESOLVE_BENEATH, ".." also fails with EAGAIN if any process has renamed a file
 * since the start of the lookup, so a task can make each repetition fail. */
#ifndef NM_RESOLVE_H
#define NM_RESOLVE_H

/* Opens a path below a folder with O_PATH. Of `flags`, only O_DIRECTORY and O_NOFOLLOW
 * apply; the latter follows no link in the whole path. Returns the descriptor or -errno:
 * -EXDEV if the path leaves the folder, and -ELOOP if a path with links or ".." leads
 * through more than 128 names. */
int nm_resolve_beneath(int folder, const char *path, int flags);
/* Returns true if the path can be used below a root: it has no "..", is not too long, and
 * is not the root itself. */
bool nm_path_is_below_root(const char *path);

#endif
