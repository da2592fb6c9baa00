/* SPDX-License-Identifier: Apache-2.0 */
/* Appends integers to a buffer. For code that writes many of them, because printf takes
 * ten times as long. */
#ifndef NM_DECIMAL_H
#define NM_DECIMAL_H

#include "base/base.h"

static inline void nm_buf_put_uint(struct nm_buf *out, uint64_t value)
{
    char digits[20];
    size_t first = sizeof digits;

    do {
        digits[--first] = (char)('0' + value % 10);
        value /= 10;
    } while (value);
    nm_buf_put(out, digits + first, sizeof digits - first);
}

static inline void nm_buf_put_int(struct nm_buf *out, int64_t value)
{
    if (value < 0)
        nm_buf_putc(out, '-');
    nm_buf_put_uint(out, value < 0 ? -(uint64_t)value : (uint64_t)value);
}

#endif
