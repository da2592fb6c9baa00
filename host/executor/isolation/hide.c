/* SPDX-License-Identifier: Apache-2.0 */
/* Hides the agent's private files and folders in the mounts that a task gets (hide.h).
 *
 * An empty file system covers a folder. The kernel removes a mount on a file when the
 * file is replaced, as happens with each renewal of a key. A file is therefore left out
 * of a copy of its folder, whose other entries are mounted one by one. The path
 * "FOLDER/." requests such a copy with all present entries, which hides later ones.
 *
 * Paths are opened relative to the mount, without following links. The task can change
 * the folder on which the mount is attached, but that does not move a cover. */
#include "executor/isolation/hide.h"

#include <dirent.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/mounts.h"
#include "base/text/strings.h"
#include "executor/isolation/layer.h"

#define TREE_COPY (OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC)
#define LINKS_MAX 40 /* as in the kernel */

static void paths_add(nomad_strings *paths, const char *folder, const char *name)
{
    _cleanup_free_ char *path = nm_asprintf("%s%s", folder, name);

    if (nm_is_one_of(path, paths->v, paths->n))
        return;
    paths->v = nm_realloc(paths->v, paths->n + 1, sizeof *paths->v);
    paths->v[paths->n++] = nm_strdup(path);
}

/* Adds "FOLDER/." for each folder in which an absolute path meets a link or a missing
 * entry. The next version of a key can appear there. */
static void paths_add_changing(nomad_strings *paths, const char *path, int links)
{
    _cleanup_free_ char *part = nm_strdup(path), *next = NULL;
    char folder[PATH_MAX] = "", target[PATH_MAX];
    size_t start, end = 0;
    ssize_t length;

    do {
        if (!path[end])
            return;
        start = end;
        end += 1 + strcspn(path + end + 1, "/");
        part[start] = '/';
        part[end] = 0;
        length = readlink(part, target, sizeof target - 1);
    } while (length < 0 && errno == EINVAL);
    part[start] = 0;
    if ((length < 0 && errno != ENOENT) || (start && !realpath(part, folder)))
        return;
    paths_add(paths, nm_streq(folder, "/") ? "" : folder, "/.");
    if (length < 0 || links == LINKS_MAX)
        return;
    target[length] = 0;
    next = nm_asprintf("%s/%s%s", *target == '/' ? "" : folder, target, path + end);
    paths_add_changing(paths, next, links + 1);
}

/* A read-only mount still allows locks. A task that holds one of these files would stop
 * a container engine for all namespaces. */
static void paths_add_lock_files(nomad_strings *paths)
{
    /* Without the first folder, the node has no such engine, and needs no copy of /etc.
     */
    static const char *const files[][2] = {
        { "/etc/cni", "/etc/cni/net.d/cni.lock" },
        { "/etc/containers", "/etc/containers/networks/netavark.lock" },
    };
    char real[PATH_MAX];

    for (size_t i = 0; i < NM_COUNT(files); i++) {
        if (access(files[i][0], F_OK) < 0)
            continue;
        paths_add_changing(paths, files[i][1], 0);
        if (realpath(files[i][1], real))
            paths_add(paths, real, "");
    }
}

nomad_strings hide_resolve_paths(const struct exec_spec *spec)
{
    const nomad_strings *given = &spec->private_paths;
    nomad_strings paths = { 0 };
    char real[PATH_MAX];

    for (uint32_t i = 0; i < given->n; i++) {
        if (!nm_has_suffix(given->v[i], "/"))
            paths_add_changing(&paths, given->v[i], 0);
        if (realpath(given->v[i], real))
            paths_add(&paths, real, "");
    }
    paths_add_lock_files(&paths);
    return paths;
}

bool hide_is_needed(const nomad_strings *paths, const char *path)
{
    char real[PATH_MAX];

    if (!realpath(path, real))
        return false;
    for (uint32_t i = 0; i < paths->n; i++)
        if (nm_streq(paths->v[i], real))
            return true;
    return false;
}

/* Returns the part of `path` after `folder`, or NULL if the path is not below it. */
static const char *path_skip_folder(const char *path, const char *folder)
{
    size_t length = nm_streq(folder, "/") ? 0 : strlen(folder);

    if (strncmp(path, folder, length) != 0 || path[length] != '/' || !path[length + 1])
        return NULL;
    return path + length + 1;
}

/* Opens a path in the mount `top`. The path "" is the mount itself. */
static int hide_open(int top, const char *path, uint64_t flags)
{
    struct open_how how = { .flags = flags | O_CLOEXEC,
                            .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS };
    int fd = (int)syscall(SYS_openat2, top, *path ? path : ".", &how, sizeof how);

    return fd < 0 ? -errno : fd;
}

/* Mounts an empty file system on a folder, and returns the mount. It is writable for
 * root, so that volumes and templates can have mount points in it. */
static int hide_cover_folder(int folder)
{
    _cleanup_close_ int system = fsopen("tmpfs", FSOPEN_CLOEXEC), tree = -1;
    int code;

    if (system < 0 || fsconfig(system, FSCONFIG_SET_STRING, "mode", "0755", 0) < 0 ||
        fsconfig(system, FSCONFIG_SET_STRING, "size", "16m", 0) < 0)
        return -errno;
    tree = nm_mount_create(system, 0);
    if (tree < 0)
        return tree;
    code = nm_mount_attach(tree, folder, NM_MOUNT_SAFE);
    if (code < 0)
        return code;
    code = tree;
    tree = -1;
    return code;
}

static int hide_cover_file(int file)
{
    _cleanup_close_ int null = open_tree(AT_FDCWD, "/dev/null", TREE_COPY);
    struct mount_attr closed = { .attr_set = MOUNT_ATTR_RDONLY };

    if (null < 0 || mount_setattr(null, "", AT_EMPTY_PATH, &closed, sizeof closed) < 0)
        return -errno;
    return nm_mount_attach(null, file, NM_MOUNT_SAFE);
}

/* Programs such as useradd replace files, which is impossible for a mount point. Data
 * files of a writable overlay are therefore copied, until the copy is a quarter full. */
static bool hide_should_copy(int file, const struct stat *status, int copy)
{
    struct statvfs from, to;
    uint64_t used;

    if (!S_ISREG(status->st_mode) || status->st_mode & 0111 ||
        fstatvfs(file, &from) < 0 || from.f_flag & ST_RDONLY || fstatvfs(copy, &to) < 0)
        return false;
    used = to.f_blocks - to.f_bfree;
    return used + (uint64_t)status->st_size / to.f_frsize < to.f_blocks / 4;
}

/* Shows an entry of the covered folder `original` in the folder `copy`. */
static int hide_keep_entry(int original, int copy, const char *name)
{
    _cleanup_close_ int tree = -1, place = -1;
    char target[PATH_MAX];
    ssize_t length = readlinkat(original, name, target, sizeof target - 1);
    struct stat status;
    int made;

    if (length >= 0) {
        target[length] = 0;
        return symlinkat(target, copy, name) < 0 ? -errno : 0;
    }
    tree = open_tree(original, name, TREE_COPY | AT_RECURSIVE | AT_SYMLINK_NOFOLLOW);
    if (tree < 0 || fstat(tree, &status) < 0)
        return errno == ENOENT ? 0 : -errno;
    if (hide_should_copy(tree, &status, copy)) {
        snprintf(target, sizeof target, "/proc/self/fd/%d", tree);
        return layer_copy_file(target, copy, name);
    }
    if (S_ISDIR(status.st_mode))
        made = mkdirat(copy, name, 0755);
    else
        made = mknodat(copy, name, S_IFREG | 0644, 0);
    place = made < 0 ? -errno : hide_open(copy, name, O_PATH);
    return place < 0 ? place : nm_mount_attach(tree, place, NM_MOUNT_KEEP_SET_ID);
}

/* Copies the rights of a folder, which may be all that protects its files. The copy
 * belongs to root, so that no task can change them. */
static int hide_copy_rights(int original, int copy)
{
    char from[32], to[32];
    struct stat status;

    if (fstat(original, &status) < 0 ||
        fchownat(copy, "", 0, status.st_gid, AT_EMPTY_PATH) < 0 ||
        fchmodat(copy, ".", status.st_mode & 01777, 0) < 0)
        return -errno;
    snprintf(from, sizeof from, "/proc/self/fd/%d", original);
    snprintf(to, sizeof to, "/proc/self/fd/%d", copy);
    return layer_copy_acl(from, to);
}

/* Covers a folder with a copy that lacks the entry `omitted`, and returns the copy. The
 * copy is empty if a view cannot list the folder: its mode would not keep the names from
 * root in a container. */
static int hide_rebuild_folder(int top, const char *path, const char *omitted)
{
    int original = hide_open(top, path, O_RDONLY | O_DIRECTORY), copy, code = 0;
    DIR *entries = original < 0 ? NULL : fdopendir(original);

    if (original == -EACCES) {
        _cleanup_close_ int closed = hide_open(top, path, O_PATH | O_DIRECTORY);

        return closed < 0 ? closed : hide_cover_folder(closed);
    }
    if (!entries)
        return original < 0 ? original : -errno;
    copy = hide_cover_folder(original);
    for (struct dirent *entry; copy >= 0 && code == 0 && (entry = readdir(entries));)
        if (!nm_streq(entry->d_name, ".") && !nm_streq(entry->d_name, "..") &&
            !nm_streq(entry->d_name, omitted))
            code = hide_keep_entry(original, copy, entry->d_name);
    if (copy >= 0 && code == 0)
        code = hide_copy_rights(original, copy);
    closedir(entries);
    return code < 0 ? code : copy;
}

/* Hides one path of the mount `top`. If the function covers this whole mount, the
 * descriptor `top` then refers to the cover. */
static int hide_path(int top, const char *path, bool rebuild)
{
    _cleanup_close_ int fd = hide_open(top, path, O_PATH), cover = -1;
    _cleanup_free_ char *parent = nm_strdup(path);
    char *slash = strrchr(parent, '/');
    bool hides_later_entries = nm_streq(slash ? slash + 1 : path, ".");
    struct stat status;

    if (hides_later_entries && !rebuild)
        return 0;
    /* Another cover hides the path, or the task has replaced it in its overlay. In a
     * view, no process can enter a closed folder. */
    if (fd == -ENOENT || fd == -ENOTDIR || fd == -ELOOP || (fd == -EACCES && rebuild))
        return 0;
    if (fd < 0 || fstat(fd, &status) < 0)
        return fd < 0 ? fd : -errno;
    if (S_ISDIR(status.st_mode) && !hides_later_entries) {
        cover = hide_cover_folder(fd);
    } else if (!rebuild) {
        return hide_cover_file(fd);
    } else if (slash) {
        *slash = 0;
        cover = hide_rebuild_folder(top, parent, slash + 1);
    } else {
        cover = hide_rebuild_folder(top, "", path);
        if (cover >= 0 && dup3(cover, top, O_CLOEXEC) < 0)
            return -errno;
    }
    return NM_MIN(cover, 0);
}

int hide_below(const nomad_strings *paths, const char *source, int tree, bool rebuild)
{
    _cleanup_close_ int top = fcntl(tree, F_DUPFD_CLOEXEC, 3);
    char real[PATH_MAX];
    int code = 0;

    if (top < 0 || !realpath(source, real))
        return -errno;
    for (uint32_t i = 0; code == 0 && i < paths->n; i++) {
        const char *below = path_skip_folder(paths->v[i], real);

        if (below)
            code = hide_path(top, below, rebuild);
    }
    return code;
}
