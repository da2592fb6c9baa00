/* SPDX-License-Identifier: Apache-2.0 */
/* Describes an input of any size that is delivered in pieces, such as a file or a
 * download. */
#ifndef NM_BYTE_SOURCE_H
#define NM_BYTE_SOURCE_H

#include "base/base.h"

/* Receives the next piece. Returns false to end the delivery. */
typedef bool nm_byte_sink(const char *piece, size_t size, void *arg);

struct nm_byte_source {
    /* Passes all pieces to `sink`, and blocks meanwhile. Returns 0, also if the sink has
     * ended the delivery, or a negative code. */
    int (*deliver)(void *input, nm_byte_sink *sink, void *sink_arg,
                   struct nm_error *reterr);
    void *input;
};

#endif
