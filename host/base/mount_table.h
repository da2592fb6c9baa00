/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the mounts of a process (proc_pid_mountinfo(5)). This enters no file system,
 * so a mount that hangs cannot block the caller. A reader belongs to one thread.
 *
 * Jobs choose the names of mounted folders. A path can therefore have any length, and
 * contain any character. The agent uses base/node_mounts.h, which limits the wait. */
#ifndef NM_MOUNT_TABLE_H
#define NM_MOUNT_TABLE_H

#include <stdint.h>
#include <stdio.h>

#define NM_MOUNT_PATH_BYTES_MAX                                                          \
    1024 /* Only a job creates a mount with a longer path.                               \
          */

/* The texts have no escapes. They belong to the reader, until its next call; the caller
 * can change them. */
struct nm_mount_row {
    uint64_t id;  /* as stx_mnt_id of statx(2) */
    char *device; /* "MAJOR:MINOR" */
    char *root;   /* the path of the mounted file or folder in its file system */
    char *point;
    char *type, *source;
    bool is_read_only; /* the option of the mount, not that of its file system */
};

struct nm_mount_table {
    FILE *file; /* NULL if the table is not readable; it then has no rows */
    char *line;
    size_t capacity;
};

/* Opens the table of this process, or the file mountinfo of another one. */
struct nm_mount_table nm_mount_table_open(void);
struct nm_mount_table nm_mount_table_open_at(int folder, const char *path);
/* Reads the next mount. Returns false after the last one. */
bool nm_mount_table_next(struct nm_mount_table *table, struct nm_mount_row *ret);
/* Returns true if the reader has reached the end of the table without an error. */
bool nm_mount_table_is_complete(const struct nm_mount_table *table);
void nm_mount_table_done(struct nm_mount_table *table);

#endif
