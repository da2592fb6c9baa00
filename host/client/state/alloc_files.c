/* SPDX-License-Identifier: Apache-2.0 */
/* Opens files of an allocation, on a worker thread (alloc_files.h).
 *
 * The kernel confines every lookup to the allocation's folder (see
 * base/resolve.h), so "..", links that a task created and races between check and use
 * cannot lead out of it. If the agent lacks the permission, the launcher opens the file
 * (alloc_open_raw). The client opens files of tasks only with these functions. */
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/resolve.h"
#include "client/state/alloc_files.h"

char *alloc_rel(const struct alloc_runner *alloc, const char *below)
{
    return nm_asprintf("%s%s%s", alloc->id, below ? "/" : "", nm_s(below));
}

char *alloc_path(const struct alloc_runner *alloc, const char *below)
{
    return nm_asprintf("%s/%s%s%s", alloc->client->o.alloc_dir, alloc->id,
                       below ? "/" : "", nm_s(below));
}

const char *alloc_path_trim(const char *path)
{
    while (*path == '/')
        path++;
    return *path ? path : ".";
}

/* Returns true if ".." components take the path above its starting folder. Checks only
 * the text, not the file system. */
static bool path_leaves_start(const char *path)
{
    int depth = 0;

    while (*path) {
        size_t n;

        path += strspn(path, "/");
        n = strcspn(path, "/");
        if (n == 2 && !memcmp(path, "..", 2))
            depth--;
        else if (n && !(n == 1 && *path == '.'))
            depth++;
        if (depth < 0)
            return true;
        path += n;
    }
    return false;
}

static const char *fs_error_text(int code)
{
    switch (code) {
    case -ENOENT:
        return "no such file or directory";
    case -ENOTDIR:
        return "not a directory";
    case -EACCES:
        return "permission denied";
    default:
        return nm_code_text(code);
    }
}

static int fs_fail(const struct alloc_folder *folder, const char *path, const char *verb,
                   int code, const char *text, struct nm_error *error)
{
    const char *rel = alloc_path_trim(path);

    return nm_fail_http(error, code == -ENOENT ? 404 : 500, "%s %s%s%s: %s", verb,
                        folder->path, strcmp(rel, ".") ? "/" : "",
                        strcmp(rel, ".") ? rel : "", text);
}

/* Opens a path with O_PATH and the agent's own rights. Returns the descriptor or -errno;
 * -EXDEV if the path leads out of the folder. */
static int alloc_open_below(const struct alloc_folder *folder, const char *path,
                            int flags)
{
    _cleanup_close_ int dir = open(folder->path, O_PATH | O_DIRECTORY | O_CLOEXEC);

    return dir < 0 ? -errno : nm_resolve_beneath(dir, alloc_path_trim(path), flags);
}

/* Reopens an O_PATH descriptor with `flags`. Returns the descriptor or -errno, which is
 * -ENOTSUP for devices and pipes. A task with CAP_MKNOD can create a device file for a
 * disk of the node, and opening a device can have effects of its own. */
static int file_reopen(int fd, int flags)
{
    char link[32];
    struct stat st;

    if (fstat(fd, &st) < 0)
        return -errno;
    if (S_ISBLK(st.st_mode) || S_ISCHR(st.st_mode) || S_ISFIFO(st.st_mode))
        return -ENOTSUP;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    fd = open(link, (flags & ~O_NOFOLLOW) | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
    return fd < 0 ? -errno : fd;
}

int alloc_open_raw(const struct alloc_folder *folder, const char *path, int flags,
                   struct nm_error *ret_refusal)
{
    int fd = alloc_open_below(folder, path, flags);

    if (fd >= 0 && !(flags & O_PATH)) {
        _cleanup_close_ int found = fd;

        fd = file_reopen(found, flags);
    }
    if (fd != -EACCES)
        return fd;
    return launcher_open(folder->opener, folder->id, alloc_path_trim(path), flags,
                         ret_refusal);
}

int alloc_open_file(const struct alloc_folder *folder, const char *path, int flags,
                    const char *verb, struct nm_error *error)
{
    struct nm_error refusal = { 0 };
    int fd =
        path_leaves_start(path) ? -EXDEV : alloc_open_raw(folder, path, flags, &refusal);

    if (refusal.code)
        return fs_fail(folder, path, verb, fd, refusal.what, error);
    if (fd == -EXDEV)
        return nm_fail_http(error, 500, "Path escapes the alloc directory");
    if (fd == -ENOTSUP)
        return nm_fail_http(error, 400, "file \"%s\" is not a regular file", path);
    return fd < 0 ? fs_fail(folder, path, verb, fd, fs_error_text(fd), error) : fd;
}

bool alloc_file_get_path(int fd, char ret[PATH_MAX])
{
    char link[32];
    ssize_t n;

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    n = readlink(link, ret, PATH_MAX - 1);
    ret[NM_MAX(n, 0)] = 0;
    return n > 0 && n < PATH_MAX - 1;
}
