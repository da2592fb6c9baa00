/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the links and ".." of a path, name by name (resolve.h). Each lookup starts at
 * the top folder and follows no link, so concurrent changes cannot lead outside. */
#include "base/resolve.h"

#include <fcntl.h>
#include <limits.h>
#include <linux/openat2.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/base.h"

#define NAMES_MAX 128

struct path_walk {
    int folder;
    char done[PATH_MAX]; /* "." or "./a/b", without links and further dots */
    char rest[PATH_MAX];
};

static int path_open_plain(int folder, const char *path, int flags)
{
    struct open_how how = { .flags = (unsigned)flags | O_PATH | O_CLOEXEC,
                            .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS };
    int fd = (int)syscall(SYS_openat2, folder, path, &how, sizeof how);

    return fd < 0 ? -errno : fd;
}

static bool path_has_parent_name(const char *path)
{
    return nm_streq(path, "..") || nm_has_prefix(path, "../") || strstr(path, "/../") ||
           nm_has_suffix(path, "/..");
}

static int walk_go_up(struct path_walk *walk)
{
    char *slash = strrchr(walk->done, '/');

    if (!slash)
        return -EXDEV;
    *slash = 0;
    return 0;
}

/* Removes the link at the end of `done`, and puts its target before `rest`. */
static int walk_follow_link(struct path_walk *walk)
{
    _cleanup_close_ int link = path_open_plain(walk->folder, walk->done, O_NOFOLLOW);
    size_t rest_size = strlen(walk->rest) + 1;
    char target[PATH_MAX];
    ssize_t length;

    if (link < 0)
        return link;
    length = readlinkat(link, "", target, sizeof target);
    if (length <= 0)
        return -ELOOP; /* The link has just been replaced. */
    if (*target == '/')
        return -EXDEV;
    if ((size_t)length + rest_size > sizeof walk->rest)
        return -ENAMETOOLONG;
    memmove(walk->rest + length, walk->rest, rest_size);
    memcpy(walk->rest, target, (size_t)length);
    return walk_go_up(walk);
}

/* Takes the first name of `rest`. Returns 0 or -errno. */
static int walk_take_name(struct path_walk *walk, int flags)
{
    const char *start = walk->rest + strspn(walk->rest, "/");
    size_t length = strcspn(start, "/"), used = strlen(walk->done);
    _cleanup_free_ char *name = nm_asprintf("/%.*s", (int)length, start);
    _cleanup_close_ int fd = -1;

    memmove(walk->rest, start + length, strlen(start + length) + 1);
    if (nm_streq(name, "/") || nm_streq(name, "/."))
        return 0;
    if (nm_streq(name, "/.."))
        return walk_go_up(walk);
    if (used + strlen(name) >= sizeof walk->done)
        return -ENAMETOOLONG;
    memcpy(walk->done + used, name, strlen(name) + 1);
    fd = path_open_plain(walk->folder, walk->done, *walk->rest ? O_DIRECTORY : flags);
    return fd == -ELOOP && !(flags & O_NOFOLLOW) ? walk_follow_link(walk) : NM_MIN(fd, 0);
}

static int path_open_by_names(int folder, const char *path, int flags)
{
    struct path_walk walk = { .folder = folder, .done = "." };
    int code = *path == '/' ? -EXDEV : 0;

    if (strlen(path) >= sizeof walk.rest)
        return -ENAMETOOLONG;
    memcpy(walk.rest, path, strlen(path) + 1);
    for (int count = 0; code == 0 && *walk.rest; count++)
        code = count < NAMES_MAX ? walk_take_name(&walk, flags) : -ELOOP;
    return code < 0 ? code : path_open_plain(folder, walk.done, flags);
}

int nm_resolve_beneath(int folder, const char *path, int flags)
{
    int fd;

    flags &= O_DIRECTORY | O_NOFOLLOW;
    fd = path_has_parent_name(path) ? -ELOOP : path_open_plain(folder, path, flags);
    return fd == -ELOOP ? path_open_by_names(folder, path, flags) : fd;
}

bool nm_path_is_below_root(const char *path)
{
    const char *p = path;
    size_t names = 0;

    if (strlen(path) >= PATH_MAX)
        return false;
    while (*p) {
        size_t n = strcspn(p, "/");

        if (n == 2 && p[0] == '.' && p[1] == '.')
            return false;
        names += n > 0 && !(n == 1 && *p == '.');
        p += n + (p[n] == '/');
    }
    return names > 0;
}
