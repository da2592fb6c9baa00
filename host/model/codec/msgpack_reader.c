/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the elements of a msgpack message, and decodes values that have no schema.
 * Lengths are compared with the remaining bytes before memory is allocated, because an
 * element takes at least one byte. */
#include "model/codec/msgpack_reader.h"

#include "model/codec/decode.h"

struct msgpack_reader msgpack_reader_new(const void *p, size_t n, struct nm_arena *a,
                                         struct nm_error *e)
{
    return (struct msgpack_reader){ .p = p,
                                    .end = (const uint8_t *)p + n,
                                    .a = a,
                                    .e = e,
                                    .size = n,
                                    .memory_max =
                                        nm_arena_size(a) + nm_decode_memory_max(n) };
}

int msgpack_check_memory(struct msgpack_reader *m, size_t more)
{
    size_t size = nm_arena_size(m->a);

    if (size <= m->memory_max && more <= m->memory_max - size)
        return 0;
    return nm_decode_too_large(m->e, "msgpack", m->size);
}

static int msgpack_fail_short(struct msgpack_reader *m)
{
    m->cut = true;
    return nm_fail(m->e, -EINVAL, "msgpack: the message is truncated");
}

/* Returns the number of bytes after the tag that belong to the head: lengths and
 * numbers. */
static int tag_head_size(uint8_t t)
{
    static const uint8_t size[32] = { /* 0xc0 .. 0xdf */
                                      0, 0xff, 0, 0, 1, 2, 4, 2, 3, 5, 4, 8, 1, 2, 4, 8,
                                      1, 2,    4, 8, 1, 1, 1, 1, 1, 1, 2, 4, 2, 4, 2, 4
    };

    return t >= 0xc0 && t <= 0xdf ? size[t - 0xc0] : 0;
}

static int64_t sign_extend(uint64_t v, int bytes)
{
    int shift = 64 - 8 * bytes;

    return (int64_t)(v << shift) >> shift;
}

static void head_set_float(struct msgpack_head *h, uint8_t t, uint64_t v)
{
    h->type = T_FLOAT;
    if (t == 0xca) {
        uint32_t bits = (uint32_t)v;
        float f;
        memcpy(&f, &bits, 4);
        h->f = (double)f;
    } else {
        memcpy(&h->f, &v, 8);
    }
}

static int msgpack_read_head(struct msgpack_reader *m, struct msgpack_head *h)
{
    uint8_t t;
    uint64_t v;
    int n;

    if (m->p >= m->end)
        return msgpack_fail_short(m);
    t = *m->p++;
    *h = (struct msgpack_head){ .type = T_NIL, .at = m->p - 1 };
    if (t < 0x80) {
        h->type = T_UINT;
        h->u = t;
        return 0;
    }
    if (t >= 0xe0) {
        h->type = T_INT;
        h->i = t - 0x100; /* -32 to -1 */
        return 0;
    }
    if (t < 0xc0) {
        h->type = t < 0x90 ? T_MAP : t < 0xa0 ? T_ARRAY : T_STR;
        h->n = t < 0xa0 ? t & 15u : t & 31u;
        return 0;
    }
    n = tag_head_size(t);
    if (n == 0xff)
        return nm_fail(m->e, -EINVAL, "msgpack: 0x%02x is not a valid type byte", t);
    if (m->end - m->p < n)
        return msgpack_fail_short(m);
    v = msgpack_read_big_endian(m->p, n);
    m->p += n;
    switch (t) {
    case 0xc0:
        break;
    case 0xc2:
    case 0xc3:
        h->type = T_BOOL;
        h->u = t == 0xc3;
        break;
    case 0xc4:
    case 0xc5:
    case 0xc6:
    case 0xd9:
    case 0xda:
    case 0xdb:
        h->type = T_STR;
        h->n = (uint32_t)v;
        break;
    case 0xc7:
    case 0xc8:
    case 0xc9:
        h->type = T_EXT;
        h->n = (uint32_t)(v >> 8);
        break;
    case 0xca:
    case 0xcb:
        head_set_float(h, t, v);
        break;
    case 0xcc:
    case 0xcd:
    case 0xce:
    case 0xcf:
        h->type = T_UINT;
        h->u = v;
        break;
    case 0xd0:
    case 0xd1:
    case 0xd2:
    case 0xd3:
        h->type = T_INT;
        h->i = sign_extend(v, n);
        break;
    case 0xd4:
    case 0xd5:
    case 0xd6:
    case 0xd7:
    case 0xd8:
        h->type = T_EXT;
        h->n = 1u << (t - 0xd4);
        break;
    case 0xdc:
    case 0xdd:
        h->type = T_ARRAY;
        h->n = (uint32_t)v;
        break;
    default:
        h->type = T_MAP;
        h->n = (uint32_t)v;
    }
    return 0;
}

/* Checks that the message has enough bytes for the length in the head. */
static int msgpack_check_length(struct msgpack_reader *m, const struct msgpack_head *h)
{
    uint64_t remaining = (uint64_t)(m->end - m->p);

    if ((h->type == T_STR || h->type == T_EXT || h->type == T_ARRAY) && h->n > remaining)
        return msgpack_fail_short(m);
    if (h->type == T_MAP && h->n > remaining / 2)
        return msgpack_fail_short(m);
    return 0;
}

int msgpack_read_next(struct msgpack_reader *m, struct msgpack_head *h)
{
    int r = msgpack_read_head(m, h);

    return r < 0 ? r : msgpack_check_length(m, h);
}

/* Moves past the text of an element and returns the number of elements inside of it. */
static uint64_t msgpack_pass_element(struct msgpack_reader *m,
                                     const struct msgpack_head *h)
{
    if (h->type == T_STR || h->type == T_EXT)
        m->p += h->n;
    return h->type == T_ARRAY ? h->n : h->type == T_MAP ? (uint64_t)h->n * 2 : 0;
}

int msgpack_skip_value(struct msgpack_reader *m)
{
    uint64_t todo = 1;

    while (todo) { /* a counter instead of recursion: the depth is not limited */
        struct msgpack_head h;
        int r = msgpack_read_next(m, &h);

        if (r < 0)
            return r;
        todo += msgpack_pass_element(m, &h) - 1;
    }
    return 0;
}

int nm_msgpack_scan(struct nm_msgpack_scan *s, const void *p, size_t n)
{
    struct nm_error e = { 0 };
    const uint8_t *bytes = p;
    struct msgpack_reader m = { .p = bytes + s->at, .end = bytes + n, .e = &e };

    if (!s->open)
        s->open = 1;
    while (s->open) {
        struct msgpack_head h;
        int r = msgpack_read_next(&m, &h);

        if (r < 0)
            return m.cut ? 0 : r;
        s->open += msgpack_pass_element(&m, &h) - 1;
        s->elements++;
        s->at = (size_t)(m.p - bytes);
    }
    return 1;
}

/* ---- values of any type ------------------------------------------------------------ */
int msgpack_decode_value(struct msgpack_reader *m, struct nm_value **ret)
{
    struct msgpack_head h;
    int r = msgpack_read_next(m, &h);

    if (r < 0)
        return r;
    switch (h.type) {
    case T_NIL:
        *ret = nm_value_null(m->a);
        return 0;
    case T_BOOL:
        *ret = nm_value_bool(m->a, h.u != 0);
        return 0;
    case T_INT:
        *ret = nm_value_int(m->a, h.i);
        return 0;
    case T_UINT:
        *ret = h.u > INT64_MAX ? nm_value_float(m->a, (double)h.u)
                               : nm_value_int(m->a, (int64_t)h.u);
        return 0;
    case T_FLOAT:
        *ret = nm_value_float(m->a, h.f);
        return 0;
    case T_STR:
    case T_EXT:
        *ret = nm_value_strn(m->a, (const char *)m->p, h.n);
        m->p += h.n;
        return 0;
    default:
        break;
    }
    if (++m->depth > NM_DEPTH_MAX)
        return nm_fail(m->e, -EINVAL, "msgpack: nested deeper than %d levels",
                       NM_DEPTH_MAX);
    *ret = h.type == T_MAP ? nm_value_map(m->a) : nm_value_list(m->a);
    for (uint32_t i = 0; r == 0 && i < h.n; i++) {
        struct nm_value *k = NULL, *v = NULL;
        r = msgpack_check_memory(m, sizeof *v);
        if (r == 0 && h.type == T_MAP)
            r = msgpack_decode_value(m, &k);
        if (r == 0)
            r = msgpack_decode_value(m, &v);
        if (r == 0 && h.type == T_MAP)
            nm_value_put(m->a, *ret, k->type == NM_STRING ? k->s : "", v);
        else if (r == 0)
            nm_value_add(m->a, *ret, v);
    }
    m->depth--;
    return r;
}

int nm_msgpack_value(const void *p, size_t n, struct nm_arena *a, struct nm_value **ret,
                     size_t *ret_used, struct nm_error *reterr)
{
    struct msgpack_reader m = msgpack_reader_new(p, n, a, reterr);
    int r = msgpack_decode_value(&m, ret);

    if (r == 0 && ret_used)
        *ret_used = (size_t)(m.p - (const uint8_t *)p);
    return r;
}
