/* SPDX-License-Identifier: Apache-2.0 */
/* Splits a container engine's output stream into stdout and stderr frames. A frame has a
 * header of 8 bytes (stream, three zeros, length) and a body. */
#ifndef FRAMES_H
#define FRAMES_H

#include <stddef.h>
#include <stdint.h>

struct engine_frames {
    uint8_t head[8];
    size_t head_n, left; /* left: bytes of the current frame that have not arrived */
};

/* Receives the bytes of a frame as they arrive. last: the frame is complete. A frame can
 * be empty. */
typedef void frames_cb(void *ref, bool is_stderr, const uint8_t *data, size_t size,
                       bool last);

/* Parses `size` received bytes and calls fn for each piece of a frame's body. Returns
 * false if the bytes are not valid frames, or if a frame is longer than max. */
bool frames_cut(struct engine_frames *frames, const uint8_t *data, size_t size,
                size_t max, frames_cb *fn, void *ref);

#endif
