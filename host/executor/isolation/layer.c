/* SPDX-License-Identifier: Apache-2.0 */
/* Overlay mounts for folders of the node that a task may change (layer.h).
 *
 *     <store>/upper   the changes, kept as long as the allocation
 *     <store>/work    for the file system */
#include <endian.h>
#include <fcntl.h>
#include <linux/limits.h>
#include <linux/posix_acl_xattr.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/mount_table.h"
#include "base/mounts.h"
#include "executor/isolation/layer.h"
#include "executor/isolation/root.h"

#define COPY_BYTES_MAX (64 << 20)
#define ACL_ATTRIBUTE "system.posix_acl_access"

char *layer_list_mount_points(void)
{
    _cleanup_(nm_mount_table_done) struct nm_mount_table table = nm_mount_table_open();
    _cleanup_(nm_buf_done) struct nm_buf points = { 0 };

    for (struct nm_mount_row mount; nm_mount_table_next(&table, &mount);)
        if (strlen(mount.point) <= NM_MOUNT_PATH_BYTES_MAX)
            nm_buf_put(&points, mount.point, strlen(mount.point) + 1);
    return nm_mount_table_is_complete(&table) ? nm_buf_steal(&points) : NULL;
}

/* Returns true if a mount point begins with the path and the character `next`. */
static bool mount_points_have(const char *mount_points, const char *path, char next)
{
    for (const char *point = mount_points; *point; point += strlen(point) + 1)
        if (nm_has_prefix(point, path) && point[strlen(path)] == next)
            return true;
    return false;
}

bool layer_is_mount_point(const char *mount_points, const char *path)
{
    return mount_points_have(mount_points, path, '\0');
}

bool layer_has_mounts(const char *mount_points, const char *folder)
{
    return !mount_points || mount_points_have(mount_points, folder, '/');
}

static int layer_set_option(int fs, const char *key, const char *value)
{
    return fsconfig(fs, FSCONFIG_SET_STRING, key, value, 0) < 0 ? -errno : 0;
}

/* Creates or opens the folder store/name; the kernel ensures that the path stays below
 * `home`. Returns its descriptor, and writes the descriptor's path in /proc to ret_path,
 * because the name could be replaced at any time. */
static int layer_create_store(int home, const char *store, const char *name,
                              char ret_path[32])
{
    _cleanup_free_ char *path = nm_asprintf("%s/%s", store, name);
    int fd = root_create(home, path, true);

    snprintf(ret_path, 32, "/proc/self/fd/%d", fd);
    return fd;
}

int layer_copy_acl(const char *from, const char *to)
{
    _cleanup_free_ char *list = nm_alloc(XATTR_SIZE_MAX);
    ssize_t size = getxattr(from, ACL_ATTRIBUTE, list, XATTR_SIZE_MAX);

    if (size < 0)
        return errno == ENODATA || errno == ENOTSUP ? 0 : -errno;
    return setxattr(to, ACL_ATTRIBUTE, list, (size_t)size, 0) < 0 ? -errno : 0;
}

bool layer_folder_is_open(int folder)
{
    _cleanup_free_ char *list = nm_alloc(XATTR_SIZE_MAX);
    ssize_t size = fgetxattr(folder, ACL_ATTRIBUTE, list, XATTR_SIZE_MAX);
    struct posix_acl_xattr_entry entry;
    struct stat status;

    if (size < 0 && errno != ENODATA && errno != ENOTSUP)
        return false;
    for (size_t at = sizeof(struct posix_acl_xattr_header); (ssize_t)at < size;
         at += sizeof entry) {
        memcpy(&entry, list + at, sizeof entry);
        if (~le16toh(entry.e_perm) & (S_IROTH | S_IXOTH))
            return false;
    }
    return fstat(folder, &status) == 0 && (status.st_mode & 055) == 055;
}

/* Gives the upper folder the owner and mode of the original, because the task sees the
 * upper folder in place of the original. */
static int layer_copy_owner_and_mode(const char *from, const char *upper)
{
    struct stat st;

    return stat(from, &st) < 0 || chown(upper, st.st_uid, st.st_gid) < 0 ||
                   chmod(upper, st.st_mode & 07777) < 0
               ? -errno
               : layer_copy_acl(from, upper);
}

int layer_mount_folder(const char *mount_points, const char *from, int home,
                       const char *store)
{
    _cleanup_close_ int fs = -1, up = -1, at_work = -1;
    char upper[32], work[32];
    int r;

    if (layer_has_mounts(mount_points, from))
        return -EXDEV;
    up = layer_create_store(home, store, "upper", upper);
    at_work = layer_create_store(home, store, "work", work);
    if (up < 0 || at_work < 0)
        return NM_MIN(up, at_work);
    r = layer_copy_owner_and_mode(from, upper);
    if (r < 0)
        return r;
    fs = fsopen("overlay", FSOPEN_CLOEXEC);
    if (fs < 0)
        return -errno;
    /* A task must not rename a folder of the node: at its next start, the private files
     * in the folder would have other paths, and would be visible (hide.h). */
    if ((r = layer_set_option(fs, "redirect_dir", "off")) < 0 ||
        (r = layer_set_option(fs, "lowerdir", from)) < 0 ||
        (r = layer_set_option(fs, "upperdir", upper)) < 0 ||
        (r = layer_set_option(fs, "workdir", work)) < 0)
        return r;
    return nm_mount_create(fs, 0);
}

int layer_mount_view(int folder, int empty)
{
    _cleanup_close_ int fs = fsopen("overlay", FSOPEN_CLOEXEC);
    char layers[64];
    int code;

    if (fs < 0)
        return -errno;
    snprintf(layers, sizeof layers, "/proc/self/fd/%d:/proc/self/fd/%d", folder, empty);
    code = layer_set_option(fs, "lowerdir", layers);
    return code < 0 ? code : nm_mount_create(fs, MOUNT_ATTR_RDONLY);
}

int layer_copy_file(const char *from, int root, const char *to)
{
    _cleanup_close_ int in = open(from, O_RDONLY | O_CLOEXEC), at = -1, out = -1;
    struct stat st, have;
    char self[32];
    ssize_t n = 1;

    if (in < 0 || fstat(in, &st) < 0)
        return -errno;
    if (st.st_size > COPY_BYTES_MAX)
        return -EFBIG;
    at = root_create(root, to, false);
    if (at < 0 || fstat(at, &have) < 0)
        return at < 0 ? at : -errno;
    if (have.st_size)
        return 0; /* copied by an earlier start, and perhaps changed since */
    snprintf(self, sizeof self, "/proc/self/fd/%d", at);
    out = open(self, O_WRONLY | O_CLOEXEC);
    while (out >= 0 && n > 0)
        n = sendfile(out, in, NULL, COPY_BYTES_MAX);
    if (out < 0 || n < 0 || fchown(out, st.st_uid, st.st_gid) < 0 ||
        fchmod(out, st.st_mode & 07777) < 0)
        return -errno;
    return layer_copy_acl(from, self);
}
