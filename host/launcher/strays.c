/* SPDX-License-Identifier: Apache-2.0 */
/* Removes the launcher's mounts that a task has moved.
 *
 * A task can rename the source of a mount point (bind.c). Through a descriptor from
 * another mount namespace, it can also rename secrets/ and private/. The mount table of
 * the node shows the new paths, whatever their length, and runc starts no container while
 * a line of this table exceeds 64 KiB. A renamed tmpfs would also outlive its allocation.
 * The kernel reports no such change, so the launcher searches before it adds mounts.
 *
 * A task can rename faster than the launcher follows a path. The source of each tmpfs
 * therefore holds the file handle of the covered folder, and its change time, which each
 * rename updates. A new launcher finds both in the mount table. */
#include <fcntl.h>
#include <unistd.h>

#include "base/mount_table.h"
#include "base/clock.h"
#include "base/mounts.h"
#include "launcher/serve.h"

/* Engines read the table many times for each start, and tasks can have thousands of
 * mounts. Paths far below the limit of runc would delay each start by minutes. */
#define PATH_DEPTH_MAX 40
#define SEARCH_PAUSE_NS NM_SECOND
#define SOURCE_PREFIX "nomad-"
#define HANDLE_BYTES_MAX 96 /* The source of a mount has at most 255 characters. */

/* The source of a tmpfs is SOURCE_PREFIX and the used bytes of this struct in hex. */
struct covered_folder {
    int64_t changed_ns;
    unsigned char handle[sizeof(struct file_handle) + HANDLE_BYTES_MAX];
};

bool mount_path_is_long(const char *path)
{
    size_t bytes = 0, depth = 0;

    for (; *path && bytes <= NM_MOUNT_PATH_BYTES_MAX; path++) {
        bytes += strchr(" \t\n\\", *path) ? strlen("\\040") : 1;
        depth += *path == '/';
    }
    return bytes > NM_MOUNT_PATH_BYTES_MAX || depth > PATH_DEPTH_MAX;
}

static int64_t folder_get_change_time(int folder)
{
    struct stat status;

    if (fstat(folder, &status) < 0)
        return -1;
    return status.st_ctim.tv_sec * NM_SECOND + status.st_ctim.tv_nsec;
}

char *tmpfs_source_new(int folder)
{
    struct covered_folder covered = { .changed_ns = folder_get_change_time(folder) };
    _cleanup_free_ struct file_handle *handle = nm_alloc(sizeof covered.handle);
    char hex[2 * sizeof covered + 1];
    int mount_id;

    handle->handle_bytes = HANDLE_BYTES_MAX;
    if (covered.changed_ns < 0 ||
        name_to_handle_at(folder, "", handle, &mount_id, AT_EMPTY_PATH) < 0)
        return nm_strdup("tmpfs");
    memcpy(covered.handle, handle, sizeof covered.handle);
    nm_hex(&covered, sizeof covered - HANDLE_BYTES_MAX + handle->handle_bytes, hex);
    return nm_asprintf(SOURCE_PREFIX "%s", hex);
}

/* Unmounts a tmpfs of the allocation `id` if the tmpfs has ever left its place. Looks up
 * no name in the allocation's folder, whose lock a task can hold. */
static void tmpfs_remove_if_moved(int alloc_dir, const char *id, const char *hex,
                                  bool is_long)
{
    _cleanup_close_ int top = beneath_open(alloc_dir, id, O_RDONLY | O_DIRECTORY);
    _cleanup_close_ int folder = -1;
    struct covered_folder covered = { 0 };
    int64_t changed_ns;
    char link[40];

    if (top < 0 || nm_unhex(hex, (uint8_t *)&covered, sizeof covered) < 0)
        return;
    folder = open_by_handle_at(top, (void *)covered.handle, O_PATH | O_CLOEXEC);
    changed_ns = folder < 0 ? -1 : folder_get_change_time(folder);
    if (changed_ns < 0 || (changed_ns == covered.changed_ns && !is_long))
        return;
    /* umount2() continues from the covered folder to the mount on top of it. */
    snprintf(link, sizeof link, "/proc/self/fd/%d", folder);
    (void)umount2(link, MNT_DETACH);
}

static void mount_remove_if_stray(int alloc_dir, const char *alloc_path,
                                  const struct nm_mount_row *mount)
{
    char *path = mount->point;
    const char *top;
    bool is_long;

    if (!nm_has_prefix(path, alloc_path) || path[strlen(alloc_path)] != '/')
        return;
    path += strlen(alloc_path) + 1;
    is_long = mount_path_is_long(path) || mount_path_is_long(mount->root);
    top = strsep(&path, "/");
    if (nm_has_suffix(top, ".mounts")) {
        /* Running containers keep their own copies of the mounts. A file in the place of
         * the folder denies the allocation new mount points. */
        if (is_long && tree_remove(alloc_dir, top, true) == 0)
            (void)mknodat(alloc_dir, top, S_IFREG, 0);
    } else if (path && nm_streq(mount->type, "tmpfs") &&
               nm_has_prefix(mount->source, SOURCE_PREFIX)) {
        tmpfs_remove_if_moved(alloc_dir, top, mount->source + strlen(SOURCE_PREFIX),
                              is_long);
    }
}

void mounts_remove_strays(const struct launcher_state *launcher)
{
    _cleanup_(nm_mount_table_done) struct nm_mount_table table = nm_mount_table_open();
    char alloc_path[PATH_MAX];
    struct nm_mount_row mount;

    host_path_read_current(launcher->alloc_dir, alloc_path);
    while (*alloc_path && nm_mount_table_next(&table, &mount))
        mount_remove_if_stray(launcher->alloc_dir, alloc_path, &mount);
}

void mounts_remove_strays_if_due(struct launcher_state *launcher)
{
    if (nm_mono_ns() < launcher->stray_search_ns)
        return;
    mounts_remove_strays(launcher);
    launcher->stray_search_ns = nm_mono_ns() + SEARCH_PAUSE_NS;
}
