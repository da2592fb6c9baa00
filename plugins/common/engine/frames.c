/* SPDX-License-Identifier: Apache-2.0 */
/* Splits a container engine's output stream into stdout and stderr frames as it arrives.
 * Only the header of a frame is buffered. */
#include "common/engine/frames.h"

bool frames_cut(struct frames *f, const uint8_t *p, size_t n, size_t max, frames_cb *fn,
                void *ref)
{
    while (n) {
        size_t k;

        if (f->head_n < sizeof f->head) {
            f->head[f->head_n++] = *p++;
            n--;
            if (f->head_n < sizeof f->head)
                continue;
            f->left = (size_t)f->head[4] << 24 | (size_t)f->head[5] << 16 |
                      (size_t)f->head[6] << 8 | f->head[7];
            if (f->head[0] > 2 || f->left > max)
                return false;
        }
        k = n < f->left ? n : f->left;
        f->left -= k;
        if (!f->left)
            f->head_n = 0;
        fn(ref, f->head[0] == 2, p, k, !f->left);
        p += k;
        n -= k;
    }
    return true;
}
