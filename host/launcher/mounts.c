/* SPDX-License-Identifier: Apache-2.0 */
/* Mounts and unmounts file systems below the allocation directory. */
#include <fcntl.h>
#include <linux/magic.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "base/mounts.h"
#include "launcher/serve.h"

static int mount_attach(int tree, int target)
{
    return move_mount(tree, "", target, "",
                      MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) < 0
               ? -errno
               : 0;
}

/* Creates a file by which Nomad's cleanup tools recognize the mount. */
static void mount_create_marker(int tree)
{
    int fd =
        openat(tree, ".nomad-mount", O_CREAT | O_WRONLY | O_NOFOLLOW | O_CLOEXEC, 0644);

    if (fd >= 0)
        close(fd);
}

/* ---- tmpfs ------------------------------------------------------------------------- */
static int mount_new_tmpfs(int64_t bytes, unsigned mode)
{
    int fs = fsopen("tmpfs", FSOPEN_CLOEXEC), tree = -1, code;
    char size[24], octal[16];

    if (fs < 0)
        return -errno;
    snprintf(size, sizeof size, "%lld", (long long)bytes);
    snprintf(octal, sizeof octal, "0%o", mode & 07777);
    if (fsconfig(fs, FSCONFIG_SET_STRING, "size", size, 0) == 0 &&
        fsconfig(fs, FSCONFIG_SET_STRING, "mode", octal, 0) == 0 &&
        fsconfig(fs, FSCONFIG_CMD_CREATE, NULL, NULL, 0) == 0)
        tree = fsmount(fs, FSMOUNT_CLOEXEC,
                       MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOEXEC);
    code = tree < 0 ? -errno : tree;
    close(fs);
    if (tree >= 0)
        mount_create_marker(tree);
    return code;
}

/* Returns true if a tmpfs is mounted at the folder. */
static bool tmpfs_is_mounted(int parent, int dir)
{
    struct stat here, above;
    struct statfs fs;

    return fstatfs(dir, &fs) == 0 && fs.f_type == TMPFS_MAGIC && fstat(dir, &here) == 0 &&
           fstat(parent, &above) == 0 && here.st_dev != above.st_dev;
}

int tmpfs_mount(int parent, int dir, int64_t bytes, unsigned mode, const struct user *u,
                struct nm_error *e)
{
    int tree, code;

    if (tmpfs_is_mounted(parent, dir))
        return file_set_owner(dir, u, e);
    tree = mount_new_tmpfs(bytes, mode);
    code = tree < 0 ? tree : file_set_owner(tree, u, e);
    if (code >= 0)
        code = mount_attach(tree, dir);
    nm_closep(&tree);
    return code < 0 ? nm_fail(e, code, "cannot mount a tmpfs: %s", nm_code_text(code))
                    : 0;
}

/* ---- deleting ---------------------------------------------------------------------- */
int mount_detach(int dir, const char *name)
{
    /* Unmount by descriptor, not by path: a parent folder could be replaced with a
     * symbolic link to a mount that is not ours. */
    _cleanup_close_ int fd = openat(dir, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    char link[40];

    if (fd < 0)
        return -errno;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return umount2(link, MNT_DETACH) < 0 ? -errno : 0;
}

int op_remove(struct launcher_state *l, const struct op_request *a, struct nm_error *e)
{
    const char *name;
    _cleanup_close_ int dir = beneath_parent(l->alloc_dir, a->v[0], false, &name);
    int code = dir == -ENOENT ? 0 : dir < 0 ? dir : tree_remove(dir, name, true);

    return code < 0
               ? nm_fail(e, code, "cannot remove '%s': %s", a->v[0], nm_code_text(code))
               : 0;
}
