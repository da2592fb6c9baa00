/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes objects as msgpack in Nomad's format (go-msgpack with RawToString and
 * without WriteExt): raw strings of the old specification (fixraw, raw16, raw32; never
 * str8 or bin), structs as maps with the Go names in declared order, the smallest
 * integer form for the signedness of the field, always float64, times as 15 raw bytes,
 * nil for nil and an empty container for an empty one. Six types omit members that are
 * zero (OMIT_ZERO). compact.h describes the shorter format for the log. */
#include "model/codec/compact.h"
#include "model/layout.h"
#include "model/walk.h"

#include <endian.h>

/* Appends n bytes to the buffer and returns them. The caller fills them. */
static inline uint8_t *buf_extend(struct nm_buf *out, size_t n)
{
    if (n >= out->cap - out->n)
        nm_buf_reserve(out, n);
    out->n += n;
    return out->p + out->n - n;
}

static inline void put_big_endian(struct nm_buf *out, uint8_t tag, uint64_t v, int bytes)
{
    uint8_t *raw = buf_extend(out, (size_t)bytes + 1);
    uint64_t swapped = htobe64(v);

    raw[0] = tag;
    memcpy(raw + 1, (uint8_t *)&swapped + 8 - bytes, (size_t)bytes);
}

void nm_msgpack_put_map(struct nm_buf *out, uint32_t n)
{
    if (n < 16)
        nm_buf_putc(out, (int)(0x80 | n));
    else if (n < 65536)
        put_big_endian(out, 0xde, n, 2);
    else
        put_big_endian(out, 0xdf, n, 4);
}

void nm_msgpack_put_array(struct nm_buf *out, uint32_t n)
{
    if (n < 16)
        nm_buf_putc(out, (int)(0x90 | n));
    else if (n < 65536)
        put_big_endian(out, 0xdc, n, 2);
    else
        put_big_endian(out, 0xdd, n, 4);
}

void nm_msgpack_put_str(struct nm_buf *out, const char *s, size_t n)
{
    if (n < 32)
        *buf_extend(out, 1) = (uint8_t)(0xa0 | n);
    else if (n < 65536)
        put_big_endian(out, 0xda, n, 2);
    else
        put_big_endian(out, 0xdb, n, 4);
    if (n)
        memcpy(buf_extend(out, n), s, n);
}

void nm_msgpack_put_int(struct nm_buf *out, int64_t v)
{
    if (v >= 0 && v < 128)
        nm_buf_putc(out, (int)v);
    else if (v < 0 && v >= -32)
        nm_buf_putc(out, (int)(uint8_t)v);
    else if (v >= INT8_MIN && v <= INT8_MAX)
        put_big_endian(out, 0xd0, (uint64_t)v, 1);
    else if (v >= INT16_MIN && v <= INT16_MAX)
        put_big_endian(out, 0xd1, (uint64_t)v, 2);
    else if (v >= INT32_MIN && v <= INT32_MAX)
        put_big_endian(out, 0xd2, (uint64_t)v, 4);
    else
        put_big_endian(out, 0xd3, (uint64_t)v, 8);
}

void nm_msgpack_put_uint(struct nm_buf *out, uint64_t v)
{
    if (v < 128)
        nm_buf_putc(out, (int)v);
    else if (v <= UINT8_MAX)
        put_big_endian(out, 0xcc, v, 1);
    else if (v <= UINT16_MAX)
        put_big_endian(out, 0xcd, v, 2);
    else if (v <= UINT32_MAX)
        put_big_endian(out, 0xce, v, 4);
    else
        put_big_endian(out, 0xcf, v, 8);
}

void nm_msgpack_put_bool(struct nm_buf *out, bool v)
{
    nm_buf_putc(out, v ? 0xc3 : 0xc2);
}

void nm_msgpack_put_nil(struct nm_buf *out)
{
    nm_buf_putc(out, 0xc0);
}

void nm_msgpack_put_float(struct nm_buf *out, double v)
{
    uint64_t bits;

    memcpy(&bits, &v, 8);
    put_big_endian(out, 0xcb, bits, 8);
}

void nm_msgpack_put_value(struct nm_buf *out, const struct nm_value *v)
{
    switch (v->type) {
    case NM_NULL:
        nm_msgpack_put_nil(out);
        return;
    case NM_BOOL:
        nm_msgpack_put_bool(out, v->b);
        return;
    case NM_INT:
        nm_msgpack_put_int(out, v->i);
        return;
    case NM_FLOAT:
        nm_msgpack_put_float(out, v->f);
        return;
    case NM_STRING:
        nm_msgpack_put_str(out, v->s, v->len);
        return;
    case NM_LIST:
        nm_msgpack_put_array(out, (uint32_t)v->n);
        for (size_t i = 0; i < v->n; i++)
            nm_msgpack_put_value(out, v->v[i]);
        return;
    case NM_MAP:
        nm_msgpack_put_map(out, (uint32_t)v->n);
        for (size_t i = 0; i < v->n; i++) {
            nm_msgpack_put_str(out, v->k[i], strlen(v->k[i]));
            nm_msgpack_put_value(out, v->v[i]);
        }
    }
}

/* ---- objects ----------------------------------------------------------------------- */
#define REPEAT_MIN 1024 /* minimum bytes of a block whose encoding is reused */
#define SEEN_BITS 8

/* State of a compact message. */
struct compact_writer {
    size_t start; /* offset of the message in the output */
    bool shares_objects;
    /* Strings and objects that were written lately, by a hash of their address. */
    const void *seen[1 << SEEN_BITS];
    uint16_t seen_at[1 << SEEN_BITS]; /* offset in the message */
};

struct msgpack_writer {
    struct nm_buf *out;
    struct compact_writer *compact; /* NULL: Nomad's format */
    /* The last large block that was encoded, and its position in the output. Hundreds of
     * allocations in one response can have the same job, which is much larger than the
     * rest: it is encoded once and then copied. */
    struct repeat {
        const void *obj;
        size_t from, n;
    } last;
};

static size_t compact_slot_of(const void *p)
{
    return (size_t)((uintptr_t)p * UINT64_C(0x9e3779b97f4a7c15) >> (64 - SEEN_BITS));
}

/* Writes a reference if the value at this address is in the message already. */
static bool compact_put_reference(struct msgpack_writer *w, const void *p)
{
    size_t slot = compact_slot_of(p);

    if (w->compact->seen[slot] != p)
        return false;
    put_big_endian(w->out, COMPACT_REFERENCE_TAG,
                   COMPACT_REFERENCE_TYPE << 16 | w->compact->seen_at[slot], 3);
    return true;
}

/* Remembers that the output from offset `from` on is the value at address `p`. */
static void compact_remember(struct msgpack_writer *w, const void *p, size_t from)
{
    size_t slot = compact_slot_of(p);

    if (w->out->n - from < COMPACT_REFERRED_MIN)
        return;
    w->compact->seen[slot] = p;
    w->compact->seen_at[slot] = (uint16_t)(from - w->compact->start);
}

static bool compact_is_too_large(const struct msgpack_writer *w)
{
    return w->out->n - w->compact->start > COMPACT_MESSAGE_MAX;
}

static void msgpack_encode_string(struct msgpack_writer *w, const char *s)
{
    size_t from = w->out->n, n;

    s = nm_s(s);
    if (w->compact && compact_put_reference(w, s))
        return;
    n = strlen(s);
    nm_msgpack_put_str(w->out, s, n);
    if (w->compact && n <= COMPACT_REFERRED_STRING_MAX)
        compact_remember(w, s, from);
}

static void msgpack_encode_time(struct nm_buf *out, struct nm_time t)
{
    uint64_t sec = (uint64_t)(t.sec - NM_TIME_ZERO_SEC);
    uint8_t raw[15] = { 1 };

    for (int i = 0; i < 8; i++)
        raw[1 + i] = (uint8_t)(sec >> 8 * (7 - i));
    for (int i = 0; i < 4; i++)
        raw[9 + i] = (uint8_t)((uint32_t)t.nsec >> 8 * (3 - i));
    raw[13] = (uint8_t)((uint16_t)t.zone_min >> 8);
    raw[14] = (uint8_t)t.zone_min;
    nm_msgpack_put_str(out, (const char *)raw, sizeof raw);
}

static void msgpack_encode_strings(struct msgpack_writer *w, const nomad_strings *l)
{
    if (!l->v) {
        nm_msgpack_put_nil(w->out);
        return;
    }
    nm_msgpack_put_array(w->out, l->n);
    for (uint32_t i = 0; i < l->n; i++)
        msgpack_encode_string(w, l->v[i]);
}

static void msgpack_encode_object(struct msgpack_writer *w, const struct nomad_schema *s,
                                  const void *obj);

static void msgpack_encode_object_or_nil(struct msgpack_writer *w,
                                         const struct nomad_schema *s, const void *obj)
{
    if (obj)
        msgpack_encode_object(w, s, obj);
    else
        nm_msgpack_put_nil(w->out);
}

static void msgpack_encode_list(struct msgpack_writer *w, const struct nomad_schema *s,
                                const nm_list *l)
{
    if (!l->v) {
        nm_msgpack_put_nil(w->out);
        return;
    }
    nm_msgpack_put_array(w->out, l->n);
    for (uint32_t i = 0; i < l->n; i++)
        msgpack_encode_object_or_nil(w, s, l->v[i]);
}

static void msgpack_encode_map(struct msgpack_writer *w, const struct nomad_field *f,
                               const void *p)
{
    const nomad_map *m = p;

    if (!m->k) {
        nm_msgpack_put_nil(w->out);
        return;
    }
    nm_msgpack_put_map(w->out, m->n);
    for (uint32_t i = 0; i < m->n; i++) {
        msgpack_encode_string(w, m->k[i]);
        switch (f->kind) {
        case NOMAD_MAP:
            msgpack_encode_string(w, m->v[i]);
            break;
        case NM_K_INTMAP:
            nm_msgpack_put_int(w->out, ((const nm_int_map *)p)->v[i]);
            break;
        case NM_K_UINTMAP:
            nm_msgpack_put_uint(w->out, (uint64_t)((const nm_int_map *)p)->v[i]);
            break;
        case NM_K_BOOLMAP:
            nm_msgpack_put_bool(w->out, ((const nm_int_map *)p)->v[i] != 0);
            break;
        case NM_K_FLOATMAP:
            nm_msgpack_put_float(w->out, ((const nm_float_map *)p)->v[i]);
            break;
        case NM_K_STRINGSMAP:
            msgpack_encode_strings(w, &((const nm_strings_map *)p)->v[i]);
            break;
        case NM_K_DICT:
            msgpack_encode_object_or_nil(w, f->sub, ((const nm_dict *)p)->v[i]);
            break;
        default:
            msgpack_encode_list(w, f->sub, &((const nm_dict_list *)p)->v[i]);
        }
    }
}

/* Encodes a block. If it is the same object as the last large block, copies the bytes of
 * that block instead. */
static void msgpack_encode_block(struct msgpack_writer *w, const struct nomad_schema *s,
                                 const void *obj)
{
    size_t from = w->out->n;

    if (obj && obj == w->last.obj && !w->compact) {
        nm_buf_reserve(w->out, w->last.n);
        memcpy(w->out->p + w->out->n, w->out->p + w->last.from, w->last.n);
        w->out->n += w->last.n;
        return;
    }
    msgpack_encode_object_or_nil(w, s, obj);
    if (obj && w->out->n - from >= REPEAT_MIN)
        w->last = (struct repeat){ obj, from, w->out->n - from };
}

static void msgpack_encode_field(struct msgpack_writer *w, const struct nomad_field *f,
                                 const void *p)
{
    switch (f->kind) {
    case NOMAD_BOOL:
        nm_msgpack_put_bool(w->out, *(const bool *)p);
        return;
    case NOMAD_INT:
    case NOMAD_DURATION:
        nm_msgpack_put_int(w->out, *(const int64_t *)p);
        return;
    case NOMAD_UINT:
        nm_msgpack_put_uint(w->out, *(const uint64_t *)p);
        return;
    case NOMAD_FLOAT:
        nm_msgpack_put_float(w->out, *(const double *)p);
        return;
    case NOMAD_STRING:
        msgpack_encode_string(w, *(const char *const *)p);
        return;
    case NOMAD_ANY:
        msgpack_encode_string(w, ((const nomad_any *)p)->json);
        return;
    case NM_K_TIME:
        msgpack_encode_time(w->out, *(const struct nm_time *)p);
        return;
    case NM_K_BYTES: {
        const nm_bytes *b = p;
        if (b->p)
            nm_msgpack_put_str(w->out, (const char *)b->p, b->n);
        else
            nm_msgpack_put_nil(w->out);
        return;
    }
    case NOMAD_STRINGS:
        msgpack_encode_strings(w, p);
        return;
    case NM_K_INTS: {
        const nm_ints *l = p;
        if (!l->v) {
            nm_msgpack_put_nil(w->out);
            return;
        }
        nm_msgpack_put_array(w->out, l->n);
        for (uint32_t i = 0; i < l->n; i++)
            nm_msgpack_put_uint(w->out, (uint64_t)l->v[i]);
        return;
    }
    case NM_K_ANY:
        if (*(struct nm_value *const *)p)
            nm_msgpack_put_value(w->out, *(struct nm_value *const *)p);
        else
            nm_msgpack_put_nil(w->out);
        return;
    case NOMAD_BLOCK:
        msgpack_encode_block(w, f->sub, *(void *const *)p);
        return;
    case NOMAD_BLOCKS:
        msgpack_encode_list(w, f->sub, p);
        return;
    default:
        msgpack_encode_map(w, f, p);
    }
}

static void msgpack_encode_duration_text(struct nm_buf *out, const char *text)
{
    int64_t ns = 0;

    nm_duration_parse(nm_s(text), &ns); /* an invalid duration counts as 0 */
    nm_msgpack_put_int(out, ns);
}

static bool member_is_omitted(const struct nomad_schema *s, const void *obj, uint32_t i)
{
    const struct nomad_field *f = nm_row(s, i);
    uint32_t flags = nm_row_flags(s, i);

    if (flags & (NM_C_HTTP_ONLY | NM_C_CLIENT))
        return true;
    if (!(nm_object_flags(s) & NM_O_OMIT_ZERO) && !(flags & NM_C_ADDED))
        return false;
    if (flags & NM_C_PTR)
        return !nm_has_bit(obj, i);
    if (flags & NM_C_VALUE) {
        const struct nm_head *h = *(void *const *)NM_CAT_OFFSET(obj, f);
        return !h || !(h->set[0] || h->set[1]);
    }
    return nm_is_zero(f, NM_CAT_OFFSET(obj, f));
}

static void msgpack_encode_name(struct msgpack_writer *w, const struct nomad_schema *s,
                                uint32_t i)
{
    const struct nm_layout *l = nm_layout_of(s);
    const struct nomad_field *f = nm_row(s, i);
    const char *name = nm_s(f->api ? f->api : f->name);

    nm_msgpack_put_str(w->out, name,
                       l && f->api ? l->members[i].name_length : strlen(name));
}

static void msgpack_encode_member(struct msgpack_writer *w, const struct nomad_field *f,
                                  uint32_t flags, const void *p)
{
    if (flags & NM_C_SPELT)
        msgpack_encode_duration_text(w->out, *(const char *const *)p);
    else
        msgpack_encode_field(w, f, p);
}

static void msgpack_encode_members(struct msgpack_writer *w, const struct nomad_schema *s,
                                   const void *obj, const struct nomad_schema *outer)
{
    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = nm_row(s, i);
        const void *p = NM_CAT_OFFSET(obj, f);
        uint32_t flags = nm_row_flags(s, i);

        if (f->kind == NM_K_EMBED) {
            msgpack_encode_members(w, f->sub, p, nm_shadow_schema(s, i));
            continue;
        }
        if (member_is_omitted(s, obj, i) || nm_row_is_shadowed(outer, s, i))
            continue;
        msgpack_encode_name(w, s, i);
        if (flags & NM_C_PTR && !nm_has_bit(obj, i))
            nm_msgpack_put_nil(w->out);
        else
            msgpack_encode_member(w, f, flags, p);
    }
}

/* Returns the number of members that msgpack_encode_members() writes. */
static uint32_t object_count_members(const struct nomad_schema *s, const void *obj,
                                     const struct nomad_schema *outer)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->n; i++)
        n += nm_row(s, i)->kind == NM_K_EMBED
                 ? object_count_members(nm_row(s, i)->sub,
                                        NM_CAT_OFFSET(obj, nm_row(s, i)),
                                        nm_shadow_schema(s, i))
                 : !member_is_omitted(s, obj, i) && !nm_row_is_shadowed(outer, s, i);
    return n;
}

/* Writes an object as an array of the keys and values of its members that are not blank.
 */
static void compact_encode_object(struct msgpack_writer *w, const struct nomad_schema *s,
                                  const void *obj)
{
    const struct nm_member *members = nm_layout_of(s)->members;
    size_t from = w->out->n;
    uint16_t elements = 0;

    if (w->compact->shares_objects && compact_put_reference(w, obj))
        return;
    put_big_endian(w->out, COMPACT_OBJECT_TAG, 0, 2);
    for (uint32_t i = 0; i < s->n; i++) {
        const struct nm_member *m = &members[i];
        const void *p = NM_CAT_OFFSET(obj, m);

        if ((m->flags & NM_C_PTR ? !nm_has_bit(obj, i) : nm_member_is_blank(m, p)) ||
            member_is_omitted(s, obj, i))
            continue;
        if (m->has_unique_key)
            put_big_endian(w->out, COMPACT_KEY_TAG, m->key, 2);
        else
            msgpack_encode_name(w, s, i);
        msgpack_encode_member(w, &s->fields[i], m->flags, p);
        elements += 2;
    }
    elements = htobe16(elements);
    memcpy(w->out->p + from + 1, &elements, sizeof elements);
    if (w->compact->shares_objects)
        compact_remember(w, obj, from);
}

/* Writes the same bytes as object_count_members() and msgpack_encode_members(), for an
 * object without embedded objects. Members whose flags show that they are never omitted
 * need no further check. */
static void msgpack_encode_flat_object(struct msgpack_writer *w,
                                       const struct nomad_schema *s, const void *obj)
{
    const uint32_t optional = NM_C_HTTP_ONLY | NM_C_CLIENT | NM_C_ADDED;
    const struct nm_member *members = nm_layout_of(s)->members;
    bool omits_zero = nm_object_flags(s) & NM_O_OMIT_ZERO;
    uint8_t rows[NM_ROWS_MAX];
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->n; i++)
        if (!(omits_zero || members[i].flags & optional) || !member_is_omitted(s, obj, i))
            rows[n++] = (uint8_t)i;
    nm_msgpack_put_map(w->out, n);
    for (uint32_t k = 0; k < n; k++) {
        const struct nomad_field *f = &s->fields[rows[k]];
        const struct nm_member *m = &members[rows[k]];

        if (f->api)
            nm_msgpack_put_str(w->out, f->api, m->name_length);
        else
            msgpack_encode_name(w, s, rows[k]);
        if (m->flags & NM_C_PTR && !nm_has_bit(obj, rows[k]))
            nm_msgpack_put_nil(w->out);
        else
            msgpack_encode_member(w, f, m->flags, NM_CAT_OFFSET(obj, m));
    }
}

static void msgpack_encode_object(struct msgpack_writer *w, const struct nomad_schema *s,
                                  const void *obj)
{
    const struct nm_layout *l = nm_layout_of(s);

    if (w->compact && compact_is_too_large(w))
        return;
    if (w->compact && l && !l->has_embedded) {
        compact_encode_object(w, s, obj);
        return;
    }
    if (l && !l->has_embedded) {
        msgpack_encode_flat_object(w, s, obj);
        return;
    }
    nm_msgpack_put_map(w->out, object_count_members(s, obj, NULL));
    msgpack_encode_members(w, s, obj, NULL);
}

void nm_msgpack_encode(const struct nomad_schema *s, const void *obj, struct nm_buf *out)
{
    struct msgpack_writer w = { .out = out };

    msgpack_encode_object(&w, s, obj);
}

void nm_msgpack_encode_compact(const struct nomad_schema *s, const void *obj,
                               bool share_objects, struct nm_buf *out)
{
    struct compact_writer compact = { .start = out->n + 1,
                                      .shares_objects = share_objects };
    struct msgpack_writer w = { .out = out, .compact = &compact };

    nm_buf_putc(out, COMPACT_MARK);
    msgpack_encode_object(&w, s, obj);
    if (!compact_is_too_large(&w))
        return;
    out->n = compact.start - 1;
    nm_msgpack_encode(s, obj, out);
}
