/* SPDX-License-Identifier: Apache-2.0 */
/* Names periodic snapshots, such as "nomad-20261221T040512Z-123.snap", and decides which
 * of them are kept. The plugin controller-snapshots and the command `operator snapshot
 * agent` both contain this code. Any thread can call the functions. */
#ifndef COMMON_SNAPSHOT_NAME_H
#define COMMON_SNAPSHOT_NAME_H

#include <stdint.h>

#define SNAPSHOT_NAME_PREFIX "nomad-"
#define SNAPSHOT_NAME_SIZE 64

/* Writes the name for a Unix time and a Raft index. Names sort by their time. */
void snapshot_name_format(int64_t time_ns, uint64_t index, char out[SNAPSHOT_NAME_SIZE]);
/* Returns the Unix time in nanoseconds, or 0 if this is not the name of a snapshot. */
int64_t snapshot_name_get_time(const char *name);

struct snapshot_retention {
    const char *new_name; /* the snapshot that was just stored */
    int64_t retain;       /* snapshots to keep, including the new one; 0: all */
    int64_t older_count;  /* starts at 0 */
};
/* Returns true if a stored snapshot must be deleted. Call it for each snapshot, the
 * newest first. A snapshot replaces none with a higher index. Otherwise empty servers
 * would delete the backups of the lost cluster. */
bool snapshot_retention_drops(struct snapshot_retention *retention, const char *name);

#endif
