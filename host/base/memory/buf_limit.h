/* SPDX-License-Identifier: Apache-2.0 */
/* Declares a limit that all long answers of the process share while they are in memory.
 *
 * The length of an answer is known only when it is encoded: it refers to stored objects,
 * and JSON can need six bytes for each of their bytes. So the encoders ask after each
 * item of a list whether they can continue. Each thread can have its own buffers. */
#ifndef NM_BUF_LIMIT_H
#define NM_BUF_LIMIT_H

#include "base/base.h"

/* Set `total_bytes_max` and zeros, and let nm_buf.limit point to the struct. */
struct nm_buf_limit {
    size_t total_bytes_max;
    size_t counted_bytes;
    bool is_exceeded; /* the buffer is incomplete */
};

/* Adds the growth of a limited buffer to the total. Only nm_buf_has_space() calls it. */
bool nm_buf_count_growth(struct nm_buf *buffer);

/* Returns false if an encoder must omit its remaining items. Short buffers always have
 * space. */
static inline bool nm_buf_has_space(struct nm_buf *buffer)
{
    return !buffer->limit || nm_buf_count_growth(buffer);
}

/* Sets the error for the caller of an answer that has exceeded its limit. */
int nm_buf_limit_fail(const struct nm_buf_limit *limit, struct nm_error *reterr);
/* Returns the bytes of the buffer to the shared limit. Can be called repeatedly. */
void nm_buf_limit_release(struct nm_buf_limit *limit);

#endif
