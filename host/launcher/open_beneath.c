/* SPDX-License-Identifier: Apache-2.0 */
/* Opens paths below a folder in which tasks can write. The kernel resolves the paths with
 * openat2(2): neither ".." nor any kind of link leads outside. */
#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "launcher/serve.h"

int beneath_open(int dir, const char *path, int flags)
{
    struct open_how how = {
        .flags = (uint64_t)(unsigned)flags | O_CLOEXEC,
        .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS | RESOLVE_NO_MAGICLINKS,
    };
    int fd;

    if (!*path || *path == '/')
        return -EINVAL;
    do
        fd = (int)syscall(SYS_openat2, dir, path, &how, sizeof how);
    while (fd < 0 && (errno == EINTR || errno == EAGAIN));
    return fd < 0 ? -errno : fd;
}

int beneath_chmod(int fd, mode_t mode)
{
    char self[32];

    /* fchmod() does not accept an O_PATH descriptor, so change the mode through /proc. */
    snprintf(self, sizeof self, "/proc/self/fd/%d", fd);
    return chmod(self, mode) < 0 ? -errno : 0;
}

int beneath_mkdir(int dir, const char *path, mode_t mode)
{
    char prefix[PATH_MAX];
    size_t n = strlen(path);
    int fd = -EINVAL;

    if (n == 0 || n >= sizeof prefix || *path == '/')
        return -EINVAL;
    for (size_t at = 0; at < n;) {
        size_t end = at + strcspn(path + at, "/");
        bool last = path[end + strspn(path + end, "/")] == 0;

        memcpy(prefix, path, end);
        prefix[end] = 0;
        fd = beneath_open(dir, prefix, O_PATH | O_DIRECTORY);
        if (fd == -ENOENT) {
            const char *name;
            int parent = beneath_parent(dir, prefix, false, &name);
            int made = parent < 0 ? parent : mkdirat(parent, name, 0755);

            if (made < 0 && parent >= 0 && errno != EEXIST)
                made = -errno;
            else if (parent >= 0)
                made = 0;
            nm_closep(&parent);
            if (made < 0)
                return made;
            fd = beneath_open(dir, prefix, O_PATH | O_DIRECTORY);
        }
        if (fd < 0 || last)
            break;
        close(fd);
        at = end + strspn(path + end, "/");
    }
    if (fd >= 0 && mode) {
        int code = beneath_chmod(fd, mode);

        if (code < 0) {
            close(fd);
            return code;
        }
    }
    return fd;
}

int beneath_parent(int dir, const char *path, bool make, const char **ret_name)
{
    const char *slash = strrchr(path, '/');
    char folder[PATH_MAX];

    *ret_name = slash ? slash + 1 : path;
    if (!**ret_name || !strcmp(*ret_name, ".") || !strcmp(*ret_name, ".."))
        return -EINVAL;
    if (!slash) {
        int fd = fcntl(dir, F_DUPFD_CLOEXEC, 3);

        return fd < 0 ? -errno : fd;
    }
    if ((size_t)(slash - path) >= sizeof folder)
        return -ENAMETOOLONG;
    memcpy(folder, path, (size_t)(slash - path));
    folder[slash - path] = 0;
    return make ? beneath_mkdir(dir, folder, 0)
                : beneath_open(dir, folder, O_PATH | O_DIRECTORY);
}
