/* SPDX-License-Identifier: Apache-2.0 */
/* Opens paths below a folder in which tasks can write. The kernel resolves the paths with
 * openat2(2): neither ".." nor any kind of link leads outside. */
#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "launcher/serve.h"

/* The launcher creates folders in its loop, and all jobs of the node wait meanwhile. */
#define MKDIR_DEPTH_MAX 40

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

int beneath_reopen(int found)
{
    char link[32];
    struct stat st;
    int fd;

    if (fstat(found, &st) < 0)
        return -errno;
    if (!S_ISREG(st.st_mode) && !S_ISDIR(st.st_mode))
        return S_ISLNK(st.st_mode) ? -ELOOP : -ENOTSUP;
    snprintf(link, sizeof link, "/proc/self/fd/%d", found);
    /* Without O_NONBLOCK, a task could delay the answer by holding a lease. */
    fd = open(link, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    return fd < 0 ? -errno : fd;
}

int beneath_chmod(int fd, mode_t mode)
{
    char self[32];

    /* fchmod() does not accept an O_PATH descriptor, so change the mode through /proc. */
    snprintf(self, sizeof self, "/proc/self/fd/%d", fd);
    return chmod(self, mode & FILE_MODE_MASK) < 0 ? -errno : 0;
}

/* Creates the last folder of a path, and opens it. */
static int beneath_create_folder(int dir, const char *path,
                                 const struct serve_user *owner)
{
    const char *name;
    _cleanup_close_ int parent = beneath_parent(dir, path, false, &name);
    bool is_new;
    int fd, code = 0;

    if (parent < 0)
        return parent;
    is_new = mkdirat(parent, name, 0755) == 0;
    if (!is_new && errno != EEXIST)
        return -errno;
    fd = beneath_open(dir, path, O_PATH | O_DIRECTORY);
    if (fd >= 0 && is_new && owner)
        code = file_set_owner(fd, owner, NM_UNREAD);
    if (code == 0)
        return fd;
    close(fd);
    return code;
}

int beneath_mkdir(int dir, const char *path, mode_t mode)
{
    return beneath_mkdir_for(dir, path, mode, NULL);
}

int beneath_mkdir_for(int dir, const char *path, mode_t mode,
                      const struct serve_user *owner)
{
    char prefix[PATH_MAX];
    size_t n = strlen(path), depth = 1;
    int fd = -EINVAL;

    if (n == 0 || n >= sizeof prefix || *path == '/')
        return -EINVAL;
    for (size_t i = 1; i < n; i++)
        depth += path[i - 1] == '/' && path[i] != '/';
    if (depth > MKDIR_DEPTH_MAX)
        return -ENAMETOOLONG;
    for (size_t at = 0; at < n;) {
        size_t end = at + strcspn(path + at, "/");
        bool last = path[end + strspn(path + end, "/")] == 0;

        memcpy(prefix, path, end);
        prefix[end] = 0;
        fd = beneath_open(dir, prefix, O_PATH | O_DIRECTORY);
        if (fd == -ENOENT)
            fd = beneath_create_folder(dir, prefix, owner);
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
