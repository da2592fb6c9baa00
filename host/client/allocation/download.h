/* SPDX-License-Identifier: Apache-2.0 */
/* Downloads a file from the HTTP API of another node's agent, with the TLS settings of
 * this agent. */
#ifndef CLIENT_DOWNLOAD_H
#define CLIENT_DOWNLOAD_H

#include "client/state/state.h"

struct artifact_download;
typedef void download_cb(const struct nm_error *error, void *arg);

/* Requests `path` from the agent of `node`, and writes the body to `file`, which must not
 * exist. The other agent can end the body early, so the caller must check that the file
 * is complete. Zeros become holes; the download fails with -EFBIG if the other data
 * needs more than `bytes_max` on the disk. After -EIO or -ETIMEDOUT, and after -EAGAIN
 * from a busy agent, another attempt can succeed. Calls `done` exactly once, later, and
 * then frees the download. */
struct artifact_download *download_start(struct client *client,
                                         const struct nm_node *node, const char *path,
                                         const char *token, const char *file,
                                         int64_t bytes_max, download_cb *done, void *arg);
/* Makes the download end soon, with -ECANCELED. */
void download_cancel(struct artifact_download *download);

#endif
