/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the archives of snapshots in pieces (snapshot_file.h). */
#include "cli/operator/snapshot_file.h"

#include <fcntl.h>
#include <unistd.h>

#define PIECE_BYTES 65536

static int file_deliver(void *file, nm_byte_sink *sink, void *sink_arg,
                        struct nm_error *reterr)
{
    char piece[PIECE_BYTES];
    size_t size;

    while ((size = fread(piece, 1, sizeof piece, file)) > 0)
        if (!sink(piece, size, sink_arg))
            return 0;
    return ferror(file) ? nm_fail(reterr, -EIO, "read: %s", cli_errno(errno)) : 0;
}

static int path_deliver(void *input, nm_byte_sink *sink, void *sink_arg,
                        struct nm_error *reterr)
{
    const char *path = input;
    FILE *file = nm_streq(path, "-") ? stdin : fopen(path, "re");
    int result;

    if (!file)
        return nm_fail(reterr, -errno, "open %s: %s", path, cli_errno(errno));
    result = file_deliver(file, sink, sink_arg, reterr);
    if (file != stdin)
        fclose(file);
    return result;
}

static int cluster_deliver(void *input, nm_byte_sink *sink, void *sink_arg,
                           struct nm_error *reterr)
{
    struct cli *cli = input;
    int result = cli_stream(cli, sink, sink_arg, "/v1/operator/snapshot%s",
                            cli_flag(cli, "stale") ? "?stale=" : "");

    if (result < 0 && reterr != &cli->err)
        *reterr = cli->err;
    return result;
}

struct nm_byte_source cli_snapshot_from_path(const char *path)
{
    return (struct nm_byte_source){ path_deliver, (void *)(uintptr_t)path };
}

struct nm_byte_source cli_snapshot_from_file(FILE *file)
{
    return (struct nm_byte_source){ file_deliver, file };
}

struct nm_byte_source cli_snapshot_from_cluster(struct cli *cli)
{
    return (struct nm_byte_source){ cluster_deliver, cli };
}

static bool file_add_piece(const char *piece, size_t size, void *file)
{
    return fwrite(piece, 1, size, file) == size;
}

int cli_snapshot_download(struct cli *cli, FILE *file)
{
    return cluster_deliver(cli, file_add_piece, file, &cli->err);
}

int cli_snapshot_write(struct cli *cli, const char *path, cli_snapshot_writer *writer)
{
    _cleanup_free_ char *partial = nm_asprintf("%s.XXXXXX.tmp", path);
    FILE *file;
    int fd, code;

    if (nm_streq(path, "-"))
        return cli_fail("This command cannot write a snapshot to standard output. "
                        "Replace \"-\" with the name of a file");
    fd = mkostemps(partial, strlen(".tmp"), O_CLOEXEC); /* mode 0600: it has keys */
    file = fd < 0 ? NULL : fdopen(fd, "w");
    if (!file)
        return cli_fail("Error opening snapshot file: open %s: %s", path,
                        cli_errno(errno));
    code = writer(cli, file);
    if (code == 0 &&
        (fflush(file) || ferror(file) || fsync(fd) < 0 || rename(partial, path) < 0))
        code =
            cli_fail("Failed to write the snapshot to \"%s\": %s", path, strerror(errno));
    fclose(file);
    if (code != 0)
        unlink(partial);
    return code;
}
