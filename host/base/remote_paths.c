/* SPDX-License-Identifier: Apache-2.0 */
#include "base/remote_paths.h"

#include <mntent.h>

#include "common/task/path_walk.h"

bool nm_mount_is_local_disk(const struct mntent *entry)
{
    /* Many programs give their FUSE mounts the source "/dev/fuse". */
    return entry->mnt_fsname[0] == '/' && entry->mnt_fsname[1] != '/' &&
           !mount_is_remote(entry);
}

nomad_strings nm_remote_mounts_list(struct nm_arena *arena)
{
    _cleanup_(remote_mounts_done) nomad_strings remote = remote_mounts_read();
    nomad_strings copy = { .n = remote.n, .v = NM_GET_N(arena, remote.n, const char *) };

    for (uint32_t i = 0; i < remote.n; i++)
        copy.v[i] = nm_arena_str(arena, remote.v[i]);
    return copy;
}
