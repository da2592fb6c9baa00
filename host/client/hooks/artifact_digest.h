/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the digest of a download in short steps. The job chooses its size, and the
 * agent's few worker threads also start tasks and connect to the servers. */
#ifndef CLIENT_ARTIFACT_DIGEST_H
#define CLIENT_ARTIFACT_DIGEST_H

#include <fts.h>

#include "client/hooks/artifact.h"

#define ARTIFACT_DIGEST_STEP_BYTES (8 << 20)

/* The caller sets the first three members, and zeroes the others. */
struct artifact_digest {
    const char *path;
    bool is_tree; /* `path` is a folder: its names, links and contents count, not .git */
    enum nm_digest kind;
    uint8_t sum[64]; /* the result */
    size_t sum_size;
    struct nm_digest_ctx *context;
    FTS *tree;
    int fd;
};

/* Opens a file that a fetcher has created. Returns a descriptor that the caller closes,
 * or a negative errno value. Accepts only regular files, because a FIFO would block. */
int artifact_open_download(const char *path);

/* Reads the next part, and blocks meanwhile. Returns 1 if the caller must call it again,
 * 0 at the end, or a negative errno value. The last call frees all resources. */
int artifact_digest_step(struct artifact_digest *digest);

#endif
