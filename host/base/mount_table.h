/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the mounts of this process (proc_pid_mountinfo(5)). This enters no file system,
 * so a mount that hangs cannot block the caller. A reader belongs to one thread.
 *
 * Jobs choose the names of mounted folders. A path can therefore have any length, and
 * contain any character. The agent uses base/node_mounts.h, which limits the wait. */
#ifndef NM_MOUNT_TABLE_H
#define NM_MOUNT_TABLE_H

#include <stdio.h>

#define NM_MOUNT_PATH_BYTES_MAX                                                          \
    1024 /* Only a job creates a mount with a longer path.                               \
          */

/* The texts have no escapes. They belong to the reader, until its next call; the caller
 * can change them. */
struct nm_mount_row {
    char *device; /* "MAJOR:MINOR" */
    char *root;   /* the path of the mounted file or folder in its file system */
    char *point;
    char *type, *source;
};

struct nm_mount_table {
    FILE *file; /* NULL if the table is not readable; it then has no rows */
    char *line;
    size_t capacity;
};

struct nm_mount_table nm_mount_table_open(void);
/* Reads the next mount. Returns false after the last one. */
bool nm_mount_table_next(struct nm_mount_table *table, struct nm_mount_row *ret);
/* Returns true if the reader has reached the end of the table without an error. */
bool nm_mount_table_is_complete(const struct nm_mount_table *table);
void nm_mount_table_done(struct nm_mount_table *table);

#endif
