/* SPDX-License-Identifier: Apache-2.0 */
/* Opens and creates paths below a task's root folder, without letting symbolic links lead
 * outside of it (root.h). */
#include "executor/isolation/root.h"

#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/mounts.h"

static int root_open_beneath(int root, const char *path, uint64_t flags)
{
    struct open_how how = { .flags = flags | O_CLOEXEC,
                            .resolve = RESOLVE_IN_ROOT | RESOLVE_NO_MAGICLINKS };
    int fd;

    do
        fd = (int)syscall(SYS_openat2, root, *path ? path : ".", &how, sizeof how);
    while (fd < 0 && (errno == EAGAIN || errno == EINTR));
    return fd < 0 ? -errno : fd;
}

int path_open(const char *path, bool no_links)
{
    struct open_how how = { .flags = O_PATH | O_CLOEXEC,
                            .resolve = no_links ? RESOLVE_NO_SYMLINKS : 0 };
    int fd = (int)syscall(SYS_openat2, AT_FDCWD, path, &how, sizeof how);

    return fd < 0 ? -errno : fd;
}

int path_mount_read_only(const char *path)
{
    struct mount_attr attributes = { .attr_set = MOUNT_ATTR_RDONLY };
    int tree =
        open_tree(AT_FDCWD, path, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_RECURSIVE);
    int code;

    if (tree >= 0 &&
        mount_setattr(tree, "", AT_EMPTY_PATH, &attributes, sizeof attributes) == 0)
        return tree;
    code = -errno;
    nm_closep(&tree);
    return code;
}

int root_open(int root, const char *path)
{
    return root_open_beneath(root, path, O_PATH);
}

int root_create(int root, const char *path, bool folder)
{
    char prefix[PATH_MAX] = "";
    size_t at = 0;
    int parent = root_open_beneath(root, "", O_PATH | O_DIRECTORY);

    for (const char *p = path + strspn(path, "/"); parent >= 0 && *p;) {
        size_t n = strcspn(p, "/");
        const char *next = p + n + strspn(p + n, "/");
        bool last = !*next, as_folder = folder || !last;
        int fd;

        if (at + n + 2 > sizeof prefix) {
            close(parent);
            return -ENAMETOOLONG;
        }
        memcpy(prefix + at, p, n);
        prefix[at + n] = 0;
        fd = root_open_beneath(root, prefix, O_PATH);
        if (fd == -ENOENT) {
            const char *name = prefix + at;
            /* The mode 0 distinguishes a mount point from an empty file of the job. */
            int made = as_folder ? mkdirat(parent, name, 0755)
                                 : mknodat(parent, name, S_IFREG, 0);

            if (made < 0 && errno != EEXIST)
                fd = -errno;
            else
                fd = root_open_beneath(root, prefix, O_PATH);
        }
        close(parent);
        parent = fd;
        at += n;
        prefix[at++] = '/';
        p = next;
    }
    return parent;
}
