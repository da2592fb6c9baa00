/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the bytes of long answers: see buf_limit.h. */
#include "base/memory/buf_limit.h"

#define STEP_BYTES (1u << 20)
#define SHORT_BYTES (8u << 20) /* Other answers cannot block such an answer. */

static _Atomic size_t total_bytes;

bool nm_buf_count_growth(struct nm_buf *buffer)
{
    struct nm_buf_limit *limit = buffer->limit;

    if (!limit->is_exceeded && buffer->n >= limit->counted_bytes + STEP_BYTES) {
        size_t total = total_bytes += buffer->n - limit->counted_bytes;

        limit->counted_bytes = buffer->n;
        limit->is_exceeded = buffer->n > SHORT_BYTES && total > limit->total_bytes_max;
    }
    return !limit->is_exceeded;
}

int nm_buf_limit_fail(const struct nm_buf_limit *limit, struct nm_error *reterr)
{
    bool is_alone = limit->counted_bytes > limit->total_bytes_max;

    return nm_fail_http(reterr, is_alone ? 400 : 429,
                        "the answer needs more than the %zu MiB that an agent has for "
                        "long answers: %sread the list in pages (per_page and "
                        "next_token), or select one namespace or a prefix",
                        limit->total_bytes_max >> 20, is_alone ? "" : "try again, ");
}

void nm_buf_limit_release(struct nm_buf_limit *limit)
{
    total_bytes -= limit->counted_bytes;
    limit->counted_bytes = 0;
}
