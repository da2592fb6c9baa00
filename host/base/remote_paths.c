/* SPDX-License-Identifier: Apache-2.0 */
#include "base/remote_paths.h"

#include <limits.h>
#include <mntent.h>
#include <unistd.h>

#define LINKS_MAX 40 /* as in the kernel */

static bool mount_is_remote(const struct mntent *entry)
{
    static const char *const types[] = { "9p",   "afs",  "autofs",  "beegfs", "ceph",
                                         "cifs", "fuse", "gpfs",    "lustre", "nfs",
                                         "nfs4", "smb3", "virtiofs" };

    return nm_has_prefix(entry->mnt_type, "fuse.") ||
           nm_is_one_of(entry->mnt_type, types, NM_COUNT(types));
}

bool nm_mount_is_local_disk(const struct mntent *entry)
{
    /* Many programs give their FUSE mounts the source "/dev/fuse". */
    return entry->mnt_fsname[0] == '/' && entry->mnt_fsname[1] != '/' &&
           !mount_is_remote(entry);
}

nomad_strings nm_remote_mounts_list(struct nm_arena *arena)
{
    FILE *file = setmntent("/proc/self/mounts", "re");
    nomad_strings remote = { 0 };
    _cleanup_free_ const char **points = NULL;
    struct mntent storage;
    char line[3 * PATH_MAX];

    for (const struct mntent *entry;
         file && (entry = getmntent_r(file, &storage, line, sizeof line));) {
        if (!mount_is_remote(entry))
            continue;
        points = nm_realloc(points, remote.n + 1, sizeof *points);
        points[remote.n++] = nm_arena_str(arena, entry->mnt_dir);
    }
    if (file)
        endmntent(file);
    if (points)
        remote.v = nm_arena_mem(arena, points, remote.n * sizeof *points);
    return remote;
}

/* Continues a lookup at the folder `real`, which has no links and no final "/". */
static bool path_follow(struct nm_buf *real, const char *path, int *links_left,
                        const nomad_strings *remote)
{
    _cleanup_free_ char *copy = nm_strdup(path), *target = nm_alloc(PATH_MAX);
    char *rest = copy;

    if (*path == '/')
        nm_buf_clear(real);
    for (const char *name; (name = strsep(&rest, "/"));) {
        size_t folder_length = real->n;
        ssize_t length;

        if (nm_streq(name, "..") && real->n) {
            const char *text = nm_buf_cstr(real);

            real->n = (size_t)(strrchr(text, '/') - text);
        }
        if (!*name || nm_streq(name, ".") || nm_streq(name, ".."))
            continue;
        nm_buf_printf(real, "/%s", name);
        /* The links of /proc lead to other places than their text names. */
        if (nm_strings_has(remote, nm_buf_cstr(real)) ||
            nm_streq(nm_buf_cstr(real), "/proc"))
            return true;
        length = readlink(nm_buf_cstr(real), target, PATH_MAX - 1);
        if (length < 0)
            continue;
        target[length] = 0;
        real->n = folder_length;
        if (--*links_left < 0 || path_follow(real, target, links_left, remote))
            return true;
    }
    return false;
}

bool nm_path_reaches_remote(const char *path, const nomad_strings *remote)
{
    _cleanup_(nm_buf_done) struct nm_buf real = { 0 };
    int links_left = LINKS_MAX;
    char folder[PATH_MAX];

    if (*path != '/' && getcwd(folder, sizeof folder) &&
        path_follow(&real, folder, &links_left, remote))
        return true;
    return path_follow(&real, path, &links_left, remote);
}
