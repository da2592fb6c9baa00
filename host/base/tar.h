/* SPDX-License-Identifier: Apache-2.0 */
/* Writes tar archives: ustar, with extended headers (POSIX.1-2001, "pax") for values that
 * do not fit into it. */
#ifndef NM_TAR_H
#define NM_TAR_H

#include <sys/stat.h>

#include "base/base.h"

/* Appends a file with mode 0600. */
void nm_tar_add(struct nm_buf *tar, const char *name, int64_t time_ns, const void *data,
                size_t size);
/* Appends the header of an entry, with mode, owner and time of `st`. type: '0' file, '2'
 * symbolic link to `link`, '5' folder. The content of a file follows, then
 * nm_tar_pad(). */
void nm_tar_put_header(struct nm_buf *tar, const char *name, const char *link, char type,
                       int64_t size, const struct stat *st);
/* A part of a file that contains data. */
struct nm_tar_extent {
    int64_t start, end; /* offsets in bytes; `end` is the first byte after the data */
};
/* Go's archive/tar reads a map of at most 1 MiB, and an extent needs up to 40 bytes. */
#define NM_TAR_EXTENTS_MAX 26000
/* Appends the header of a file with holes ("Sparse Formats" in the manual of GNU tar, pax
 * version 1.0). The extents are sorted, and aligned to blocks except at the end of the
 * file. Their contents follow, then nm_tar_pad(). */
void nm_tar_put_sparse_header(struct nm_buf *tar, const char *name,
                              const struct nm_tar_extent *extents, size_t extent_count,
                              const struct stat *st);
/* Pads the last block. `tar` must begin at a block boundary. */
void nm_tar_pad(struct nm_buf *tar);
/* Appends the end marker of the archive. */
void nm_tar_end(struct nm_buf *tar);

#endif
