/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the string pool and the helpers for the packed format that pool.c, pack.c,
 * unpack.c and pack_shape.c share. */
#ifndef NM_POOL_H
#define NM_POOL_H

#include "base/memory/slab.h"
#include "model/codec/pack.h"

struct pool_text {
    uint32_t refs, id, hash;
    /* number of the last packed object that uses this text; position of the text in that
     * object's list */
    uint32_t mark, at;
    uint32_t saved, saved_at; /* like mark and at, for the file that is being written */
    char s[];
};

struct nm_pool {
    struct pool_text **text; /* by ID; unused entries form a list of IDs + 1 */
    uint32_t used, cap, free_id;
    uint32_t *slot, mask; /* hash table: ID + 1, or 0 */
    size_t n, bytes;
    struct nm_slab *blocks;
    uint32_t saves;
    /* The following members are used while packing. */
    uint32_t mark, count; /* number of this object; number of its texts */
    uint64_t last_float;
    int64_t last_int;
    struct nm_buf body, head;
};

/* Returns the pool's entry for s, or NULL if s is not in the pool. */
struct pool_text *pool_find(const struct nm_pool *p, const char *s);
struct pool_text *pool_text_ref(struct nm_pool *p, const char *s);
void pool_text_unref(struct nm_pool *p, struct pool_text *t);

/* The rows of an object in another version of this program, and the matching rows of this
 * version (pack_shape.c). */
struct shape {
    const struct nomad_schema *schema; /* NULL: unknown in this version */
    uint32_t n;
    struct shape_row {
        int32_t to, sub; /* row in this version; shape of the nested object; -1: none */
        uint16_t kind;
    } * row;
};
/* Frees an array of shapes, which ends with a shape of UINT32_MAX rows. NULL is allowed.
 */
void shapes_free(struct shape *s);

/* ---- the packed format (described in pack.c) --------------------------------------- */
enum { TEXT_PLAIN, TEXT_UUID, TEXT_NUMBERED, TEXT_SHARED };
enum { FLOAT_AGAIN = 1, FLOAT_ODD };
/* Escape code for an integer that is too large for the usual form. In the usual form,
 * this value would encode a difference of -1 from the last large integer; therefore the
 * encoder never writes that difference. */
#define INT_ODD 3

#define UINT_MAX_BYTES 10
static inline size_t varint_write(uint8_t p[UINT_MAX_BYTES], uint64_t v)
{
    size_t n = 0;

    for (; v >= 0x80; v >>= 7)
        p[n++] = (uint8_t)(v | 0x80);
    p[n++] = (uint8_t)v;
    return n;
}

static inline void buf_put_varint(struct nm_buf *b, uint64_t v)
{
    if (b->cap - b->n <= UINT_MAX_BYTES)
        nm_buf_reserve(b, UINT_MAX_BYTES);
    b->n += varint_write(b->p + b->n, v);
}

/* Allocates a packed object from its parts: length, list of texts, body. */
uint8_t *pack_block_new(struct nm_pool *p, const struct nm_buf *list, uint32_t count,
                        const void *body, size_t n);

/* ---- reading -----------------------------------------------------------------------
 * Objects that this process has packed are valid, but data from a file can be damaged.
 * Therefore every function checks the end of the data, and after an error all of them
 * return zeros. */
struct unpacker {
    const struct pool_text **list;
    uint64_t list_n;
    const uint8_t *p, *end;
    struct nm_arena *a;
    uint64_t last_float;
    int64_t last_int;
    const struct shape *shapes; /* for objects of another version, or NULL */
    int depth;
    bool failed;
};

static inline uint64_t unpack_fail(struct unpacker *u)
{
    u->failed = true;
    u->p = u->end;
    return 0;
}

static inline uint64_t unpack_uint(struct unpacker *u)
{
    uint64_t v = 0;

    for (int shift = 0; u->p < u->end && shift < 64; shift += 7) {
        uint8_t c = *u->p++;

        v |= (uint64_t)(c & 0x7f) << shift;
        if (c < 0x80)
            return v;
    }
    return unpack_fail(u);
}

static inline uint64_t zigzag_encode(int64_t v)
{
    return (uint64_t)v << 1 ^ (uint64_t)(v >> 63);
}

static inline int64_t zigzag_decode(uint64_t v)
{
    return (int64_t)(v >> 1) ^ -(int64_t)(v & 1);
}

static inline int64_t unpack_int(struct unpacker *u)
{
    uint64_t v = unpack_uint(u);
    int64_t n;

    if (v == INT_ODD)
        return zigzag_decode(unpack_uint(u));
    n = zigzag_decode(v >> 1);
    if (v & 1)
        n = (int64_t)((uint64_t)n + (uint64_t)u->last_int);
    if (zigzag_encode(n) >> 32)
        u->last_int = n;
    return n;
}

/* Returns the next n bytes, or NULL. */
static inline const uint8_t *unpack_bytes(struct unpacker *u, uint64_t n)
{
    const uint8_t *p = u->p;

    if (n > (uint64_t)(u->end - u->p)) {
        unpack_fail(u);
        return NULL;
    }
    u->p += n;
    return p;
}

/* Reads the number of the following elements. Each element takes at least one byte, so
 * the number cannot exceed the remaining bytes. */
static inline uint32_t unpack_count(struct unpacker *u)
{
    uint64_t n = unpack_uint(u);

    return (uint32_t)(n > (uint64_t)(u->end - u->p) ? unpack_fail(u) : n);
}

static inline struct unpacker unpack_begin(const uint8_t *packed)
{
    uint32_t n;

    memcpy(&n, packed, sizeof n);
    return (struct unpacker){ .p = packed + sizeof(uint32_t), .end = packed + n };
}

#endif
