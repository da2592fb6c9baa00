/* SPDX-License-Identifier: Apache-2.0 */
#include "common/task/path_walk.h"

#include <limits.h>
#include <mntent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define LINKS_MAX 40 /* as in the kernel */

static void *memory_require(void *memory)
{
    if (!memory)
        abort();
    return memory;
}

bool mount_type_is_remote(const char *type)
{
    static const char *const types[] = { "9p",   "afs",  "autofs",  "beegfs", "ceph",
                                         "cifs", "fuse", "gpfs",    "lustre", "nfs",
                                         "nfs4", "smb3", "virtiofs" };

    for (size_t i = 0; i < sizeof types / sizeof *types; i++)
        if (!strcmp(type, types[i]))
            return true;
    return !strncmp(type, "fuse.", strlen("fuse."));
}

static nomad_strings remote_mounts_read(void)
{
    FILE *file = setmntent("/proc/self/mounts", "re");
    nomad_strings remote = { 0 };
    struct mntent entry;
    char line[3 * PATH_MAX];

    while (file && getmntent_r(file, &entry, line, sizeof line)) {
        if (!mount_type_is_remote(entry.mnt_type))
            continue;
        remote.v = memory_require(reallocarray(remote.v, remote.n + 1, sizeof *remote.v));
        remote.v[remote.n++] = memory_require(strdup(entry.mnt_dir));
    }
    if (file)
        endmntent(file);
    return remote;
}

static void remote_mounts_done(nomad_strings *remote)
{
    for (uint32_t i = 0; i < remote->n; i++)
        free((void *)(uintptr_t)remote->v[i]);
    free(remote->v);
}

static bool path_walk_is_remote(const struct path_walk *walk)
{
    for (uint32_t i = 0; walk->remote && i < walk->remote->n; i++) {
        size_t length = strlen(walk->remote->v[i]);

        if (!strncmp(walk->real, walk->remote->v[i], length) &&
            (!walk->real[length] || walk->real[length] == '/'))
            return true;
    }
    return false;
}

static bool path_walk_has_ended(const struct path_walk *walk)
{
    return walk->can_hang && !walk->on_stop;
}

/* Appends a name. Returns true, and fills the PATH_MAX bytes of `target`, for a link. */
static bool path_walk_enter(struct path_walk *walk, const char *name, char *target)
{
    size_t end = strlen(walk->real), size = strlen(name) + 2;
    ssize_t length;

    walk->real = memory_require(realloc(walk->real, end + size));
    snprintf(walk->real + end, size, "/%s", name);
    if (path_walk_is_remote(walk)) {
        walk->can_hang = true;
        return false;
    }
    walk->can_hang |= !strcmp(walk->real, "/proc");
    length = readlink(walk->real, target, PATH_MAX - 1);
    if (length < 0)
        return false;
    target[length] = 0;
    walk->can_hang |= ++walk->link_count > LINKS_MAX;
    return walk->link_count <= LINKS_MAX;
}

static void path_walk_leave(struct path_walk *walk)
{
    char *last = strrchr(walk->real, '/');

    if (!last)
        return;
    if (walk->on_stop)
        walk->on_stop(walk->real, walk->arg);
    *last = 0;
}

static void path_walk_follow(struct path_walk *walk, const char *path)
{
    char *copy = memory_require(strdup(path)), *rest = copy;
    char *target = memory_require(malloc(PATH_MAX));

    if (*path == '/')
        *walk->real = 0;
    for (const char *name; !path_walk_has_ended(walk) && (name = strsep(&rest, "/"));) {
        if (!strcmp(name, "..")) {
            path_walk_leave(walk);
        } else if (*name && strcmp(name, ".") != 0 &&
                   path_walk_enter(walk, name, target)) {
            path_walk_leave(walk);
            path_walk_follow(walk, target);
        }
    }
    free(target);
    free(copy);
}

void path_walk_run(struct path_walk *walk, const char *path)
{
    char folder[PATH_MAX];

    walk->real = memory_require(strdup(""));
    if (*path != '/' && getcwd(folder, sizeof folder))
        path_walk_follow(walk, folder);
    path_walk_follow(walk, path);
}

bool path_can_hang(const char *path, const nomad_strings *remote)
{
    nomad_strings all = remote ? (nomad_strings){ 0 } : remote_mounts_read();
    struct path_walk walk = { .remote = remote ? remote : &all };

    path_walk_run(&walk, path);
    free(walk.real);
    remote_mounts_done(&all);
    return walk.can_hang;
}
