/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the archives of snapshots in pieces, so that no command holds one in
 * memory. */
#ifndef CLI_SNAPSHOT_FILE_H
#define CLI_SNAPSHOT_FILE_H

#include "base/byte_source.h"
#include "cli/cli_internal.h"

/* Returns the source for a file, or for stdin ("-"). If the file cannot be opened, the
 * error begins with "open ". */
struct nm_byte_source cli_snapshot_from_path(const char *path);
/* Returns the source for the rest of an open file. */
struct nm_byte_source cli_snapshot_from_file(FILE *file);
/* Returns the source for a new snapshot of the cluster, with the option -stale. */
struct nm_byte_source cli_snapshot_from_cluster(struct cli *cli);
/* Writes a new snapshot of the cluster to `file`. Returns 0, or a code with cli->err. */
int cli_snapshot_download(struct cli *cli, FILE *file);

/* Writes an archive, and returns an exit code. */
typedef int cli_snapshot_writer(struct cli *cli, FILE *file);
/* Creates or replaces a file. The file gets its name when it is complete, so that an
 * interrupted command leaves nothing that looks like a backup. Returns an exit code. */
int cli_snapshot_write(struct cli *cli, const char *path, cli_snapshot_writer *writer);

#endif
