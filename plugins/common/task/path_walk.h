/* SPDX-License-Identifier: Apache-2.0 */
/* Follows a path like the kernel, but enters no remote mount: a network file system or
 * FUSE, in which a lookup can block without a limit. The agent and the drivers share this
 * file. Any thread can call these functions. */
#ifndef PATH_WALK_H
#define PATH_WALK_H

#include "nomad/schema.h"

struct path_walk {
    const nomad_strings *remote; /* links below these folders stay unread; can be NULL */
    /* Receives the real path of each link on the way, and of each folder that ".."
     * leaves. If this member is NULL, the walk ends as soon as `can_hang` is set. */
    void (*on_stop)(const char *real, void *arg);
    void *arg;

    char *real; /* the end, without links, "." and ".."; "" for the root folder */
    /* The path enters `remote` or /proc, whose links lead to the mounts of tasks, or has
     * too many links. */
    bool can_hang;
    int link_count;
};

/* Sets the results of the walk. The caller frees walk->real. An entry that is missing, or
 * that the process cannot reach, counts as a folder. */
void path_walk_run(struct path_walk *walk, const char *path);
/* Returns true if a lookup of `path` can enter a remote mount. `remote` lists these
 * mounts; if it is NULL, this function reads the mount table, which the agent must not
 * do (base/node_mounts.h). */
bool path_can_hang(const char *path, const nomad_strings *remote);

bool mount_type_is_remote(const char *type);

#endif
