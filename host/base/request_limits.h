/* SPDX-License-Identifier: Apache-2.0 */
/* Limits on the work for one request before it is authorized and while it is decoded.
 * Limits on its length are in base/limits.h. */
#ifndef NM_REQUEST_LIMITS_H
#define NM_REQUEST_LIMITS_H

#include <stddef.h>

#define NM_TOKEN_MAX (16u << 10) /* bytes of a token; longer ones are rejected unread */
/* Largest number of query parameters, and of headers, in an HTTP request. Handlers can
 * search and repeat work for each of them, so the length alone is no sufficient limit. */
#define NM_HTTP_PARAMETERS_MAX 512
#define NM_HTTP_HEADER_COUNT_MAX 256
/* Largest request, in bytes, that is decoded on the loop. Worker threads decode larger
 * ones. */
#define NM_DECODE_LOOP_MAX (64u << 10)

/* Returns the memory limit, in bytes, for decoding n bytes of JSON or msgpack. The
 * smallest task groups that users write need 16 bytes of memory for each byte of input
 * (tests/bench/bench_decode.c). */
static inline size_t nm_decode_memory_max(size_t n)
{
    return (1u << 20) + 32 * n;
}

/* Bytes of a stream that can wait for their reader, in each direction. Only a sender
 * that ignores the flow control reaches this limit. */
#define NM_STREAM_UNREAD_MAX (1u << 30)
#define NM_STREAM_UNREAD_TEXT(direction)                                                 \
    "more than 1 GiB of " direction " is unread; read it faster, or send it in parts"

#endif
