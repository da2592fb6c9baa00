/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes objects as msgpack in Nomad's format (go-msgpack with RawToString and
 * without WriteExt): raw strings of the old specification (fixraw, raw16, raw32; never
 * str8 or bin), structs as maps with the Go names in declared order, the smallest
 * integer form for the signedness of the field, always float64, times as 15 raw bytes,
 * nil for nil and an empty container for an empty one. Six types omit members that are
 * zero (OMIT_ZERO). compact.h describes the shorter format for the log. */
#include "base/memory/buf_limit.h"
#include "model/codec/compact.h"
#include "model/codec/uuid.h"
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

static inline void put_big_endian(struct nm_buf *out, uint8_t tag, uint64_t value,
                                  int bytes)
{
    uint8_t *raw = buf_extend(out, (size_t)bytes + 1);
    uint64_t swapped = htobe64(value);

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

void nm_msgpack_put_str(struct nm_buf *out, const char *text, size_t length)
{
    if (length < 32)
        *buf_extend(out, 1) = (uint8_t)(0xa0 | length);
    else if (length < 65536)
        put_big_endian(out, 0xda, length, 2);
    else
        put_big_endian(out, 0xdb, length, 4);
    if (length)
        memcpy(buf_extend(out, length), text, length);
}

void nm_msgpack_put_int(struct nm_buf *out, int64_t value)
{
    if (value >= 0 && value < 128)
        nm_buf_putc(out, (int)value);
    else if (value < 0 && value >= -32)
        nm_buf_putc(out, (int)(uint8_t)value);
    else if (value >= INT8_MIN && value <= INT8_MAX)
        put_big_endian(out, 0xd0, (uint64_t)value, 1);
    else if (value >= INT16_MIN && value <= INT16_MAX)
        put_big_endian(out, 0xd1, (uint64_t)value, 2);
    else if (value >= INT32_MIN && value <= INT32_MAX)
        put_big_endian(out, 0xd2, (uint64_t)value, 4);
    else
        put_big_endian(out, 0xd3, (uint64_t)value, 8);
}

void nm_msgpack_put_uint(struct nm_buf *out, uint64_t value)
{
    if (value < 128)
        nm_buf_putc(out, (int)value);
    else if (value <= UINT8_MAX)
        put_big_endian(out, 0xcc, value, 1);
    else if (value <= UINT16_MAX)
        put_big_endian(out, 0xcd, value, 2);
    else if (value <= UINT32_MAX)
        put_big_endian(out, 0xce, value, 4);
    else
        put_big_endian(out, 0xcf, value, 8);
}

void nm_msgpack_put_bool(struct nm_buf *out, bool value)
{
    nm_buf_putc(out, value ? 0xc3 : 0xc2);
}

void nm_msgpack_put_nil(struct nm_buf *out)
{
    nm_buf_putc(out, 0xc0);
}

void nm_msgpack_put_float(struct nm_buf *out, double value)
{
    uint64_t bits;

    memcpy(&bits, &value, 8);
    put_big_endian(out, 0xcb, bits, 8);
}

void nm_msgpack_put_value(struct nm_buf *out, const struct nm_value *value)
{
    switch (value->type) {
    case NM_NULL:
        nm_msgpack_put_nil(out);
        return;
    case NM_BOOL:
        nm_msgpack_put_bool(out, value->b);
        return;
    case NM_INT:
        nm_msgpack_put_int(out, value->i);
        return;
    case NM_FLOAT:
        nm_msgpack_put_float(out, value->f);
        return;
    case NM_STRING:
        nm_msgpack_put_str(out, value->s, value->len);
        return;
    case NM_LIST:
        nm_msgpack_put_array(out, (uint32_t)value->n);
        for (size_t i = 0; i < value->n; i++)
            nm_msgpack_put_value(out, value->v[i]);
        return;
    case NM_MAP:
        nm_msgpack_put_map(out, (uint32_t)value->n);
        for (size_t i = 0; i < value->n; i++) {
            nm_msgpack_put_str(out, value->k[i], strlen(value->k[i]));
            nm_msgpack_put_value(out, value->v[i]);
        }
    }
}

/* ---- objects ----------------------------------------------------------------------- */
#define NEVER_ENCODED (NM_C_HTTP_ONLY | NM_C_CLIENT)
#define NEVER_STORED (NEVER_ENCODED | NM_C_CALLER)
#define REPEAT_MIN 1024 /* minimum bytes of a block whose encoding is reused */
#define SEEN_BITS 8
#define SEEN_SLOTS (1u << SEEN_BITS)
#define SEEN_MAX (SEEN_SLOTS * 3 / 4)
#define BASES_MAX 24u /* types of objects in one message that can be differences */

/* The last object of a type that was written with all its members. */
struct compact_base {
    const struct nomad_schema *schema; /* NULL: the entry is unused */
    const void *obj;
    nm_row_set rows; /* that were written */
    uint16_t at;     /* offset in the message */
};

/* State of a compact message. */
struct compact_writer {
    size_t start; /* offset of the message in the output */
    enum nm_compact_level level;
    struct compact_base bases[BASES_MAX];
    /* Strings and objects that were written lately, by a hash of their address. A
     * collision must not replace an entry: the message would depend on the addresses. */
    const void *seen[SEEN_SLOTS];
    uint16_t seen_at[SEEN_SLOTS]; /* offset in the message */
    unsigned seen_count;
};

struct msgpack_writer {
    struct nm_buf *out;
    struct compact_writer *compact; /* NULL: Nomad's format */
    uint32_t omitted_flags;         /* members with one of them are never written */
    /* The last large block that was encoded, and its position in the output. Hundreds of
     * allocations in one response can have the same job, which is much larger than the
     * rest: it is encoded once and then copied. */
    struct msgpack_encode_repeat {
        const void *obj;
        size_t from, n;
    } last;
};

/* Returns the slot that has this address, or else a free slot for it. */
static size_t compact_find_slot(const struct compact_writer *compact, const void *data)
{
    size_t slot = (uintptr_t)data * UINT64_C(0x9e3779b97f4a7c15) >> (64 - SEEN_BITS);

    while (compact->seen[slot] && compact->seen[slot] != data)
        slot = (slot + 1) % SEEN_SLOTS;
    return slot;
}

static void compact_put_offset(struct nm_buf *out, uint16_t at)
{
    put_big_endian(out, COMPACT_REFERENCE_TAG, COMPACT_REFERENCE_TYPE << 16 | at, 3);
}

/* Writes a reference if the value at this address is in the message already. */
static bool compact_put_reference(struct msgpack_writer *writer, const void *data)
{
    size_t slot = compact_find_slot(writer->compact, data);

    if (writer->compact->seen[slot] != data)
        return false;
    compact_put_offset(writer->out, writer->compact->seen_at[slot]);
    return true;
}

/* Remembers that the output from offset `from` on is the value at address `data`. */
static void compact_remember(struct msgpack_writer *writer, const void *data, size_t from)
{
    struct compact_writer *compact = writer->compact;
    size_t slot;

    if (writer->out->n - from < COMPACT_REFERRED_MIN)
        return;
    if (compact->seen_count == SEEN_MAX) {
        memset(compact->seen, 0, sizeof compact->seen);
        compact->seen_count = 0;
    }
    slot = compact_find_slot(compact, data);
    compact->seen[slot] = data;
    compact->seen_at[slot] = (uint16_t)(from - compact->start);
    compact->seen_count++;
}

static bool compact_is_too_large(const struct msgpack_writer *writer)
{
    return writer->out->n - writer->compact->start > COMPACT_MESSAGE_MAX;
}

/* Writes a text of NM_UUID_LEN bytes if it is a UUID, and the format abbreviates it. */
static bool compact_put_uuid(struct msgpack_writer *writer, const char *text)
{
    uint8_t raw[COMPACT_UUID_BYTES] = { COMPACT_UUID_TAG, COMPACT_UUID_TYPE };

    if (!writer->compact || writer->compact->level < NM_COMPACT_DIFFERENCES ||
        !uuid_parse(text, raw + 2))
        return false;
    nm_buf_put(writer->out, raw, sizeof raw);
    return true;
}

static void msgpack_encode_string(struct msgpack_writer *writer, const char *text)
{
    size_t from = writer->out->n, n;

    text = nm_s(text);
    if (writer->compact && compact_put_reference(writer, text))
        return;
    n = strlen(text);
    if (n != NM_UUID_LEN || !compact_put_uuid(writer, text))
        nm_msgpack_put_str(writer->out, text, n);
    if (writer->compact && n <= COMPACT_REFERRED_STRING_MAX)
        compact_remember(writer, text, from);
}

static void msgpack_encode_time(struct nm_buf *out, struct nm_time time)
{
    uint64_t sec = (uint64_t)(time.sec - NM_TIME_ZERO_SEC);
    uint8_t raw[15] = { 1 };

    for (int i = 0; i < 8; i++)
        raw[1 + i] = (uint8_t)(sec >> 8 * (7 - i));
    for (int i = 0; i < 4; i++)
        raw[9 + i] = (uint8_t)((uint32_t)time.nsec >> 8 * (3 - i));
    raw[13] = (uint8_t)((uint16_t)time.zone_min >> 8);
    raw[14] = (uint8_t)time.zone_min;
    nm_msgpack_put_str(out, (const char *)raw, sizeof raw);
}

static void msgpack_encode_strings(struct msgpack_writer *writer,
                                   const nomad_strings *strings)
{
    if (!strings->v) {
        nm_msgpack_put_nil(writer->out);
        return;
    }
    nm_msgpack_put_array(writer->out, strings->n);
    for (uint32_t i = 0; i < strings->n; i++)
        msgpack_encode_string(writer, strings->v[i]);
}

static void msgpack_encode_object(struct msgpack_writer *writer,
                                  const struct nomad_schema *schema, const void *obj);

static void msgpack_encode_object_or_nil(struct msgpack_writer *writer,
                                         const struct nomad_schema *schema,
                                         const void *obj)
{
    if (obj)
        msgpack_encode_object(writer, schema, obj);
    else
        nm_msgpack_put_nil(writer->out);
}

static void msgpack_encode_list(struct msgpack_writer *writer,
                                const struct nomad_schema *schema, const nm_list *l)
{
    if (!l->v) {
        nm_msgpack_put_nil(writer->out);
        return;
    }
    nm_msgpack_put_array(writer->out, l->n);
    for (uint32_t i = 0; i < l->n && nm_buf_has_space(writer->out); i++)
        msgpack_encode_object_or_nil(writer, schema, l->v[i]);
}

static void msgpack_encode_map(struct msgpack_writer *writer,
                               const struct nomad_field *field, const void *data)
{
    const nomad_map *map = data;

    if (!map->k) {
        nm_msgpack_put_nil(writer->out);
        return;
    }
    nm_msgpack_put_map(writer->out, map->n);
    for (uint32_t i = 0; i < map->n && nm_buf_has_space(writer->out); i++) {
        msgpack_encode_string(writer, map->k[i]);
        switch (field->kind) {
        case NOMAD_MAP:
            msgpack_encode_string(writer, map->v[i]);
            break;
        case NM_K_INTMAP:
            nm_msgpack_put_int(writer->out, ((const nm_int_map *)data)->v[i]);
            break;
        case NM_K_UINTMAP:
            nm_msgpack_put_uint(writer->out, (uint64_t)((const nm_int_map *)data)->v[i]);
            break;
        case NM_K_BOOLMAP:
            nm_msgpack_put_bool(writer->out, ((const nm_int_map *)data)->v[i] != 0);
            break;
        case NM_K_FLOATMAP:
            nm_msgpack_put_float(writer->out, ((const nm_float_map *)data)->v[i]);
            break;
        case NM_K_STRINGSMAP:
            msgpack_encode_strings(writer, &((const nm_strings_map *)data)->v[i]);
            break;
        case NM_K_DICT:
            msgpack_encode_object_or_nil(writer, field->sub,
                                         ((const nm_dict *)data)->v[i]);
            break;
        default:
            msgpack_encode_list(writer, field->sub, &((const nm_dict_list *)data)->v[i]);
        }
    }
}

/* Encodes a block. If it is the same object as the last large block, copies the bytes of
 * that block instead. */
static void msgpack_encode_block(struct msgpack_writer *writer,
                                 const struct nomad_schema *schema, const void *obj)
{
    size_t from = writer->out->n;

    if (obj && obj == writer->last.obj && !writer->compact) {
        nm_buf_reserve(writer->out, writer->last.n);
        memcpy(writer->out->p + writer->out->n, writer->out->p + writer->last.from,
               writer->last.n);
        writer->out->n += writer->last.n;
        return;
    }
    msgpack_encode_object_or_nil(writer, schema, obj);
    if (obj && writer->out->n - from >= REPEAT_MIN)
        writer->last = (struct msgpack_encode_repeat){ obj, from, writer->out->n - from };
}

static void msgpack_encode_field(struct msgpack_writer *writer,
                                 const struct nomad_field *field, const void *data)
{
    switch (field->kind) {
    case NOMAD_BOOL:
        nm_msgpack_put_bool(writer->out, *(const bool *)data);
        return;
    case NOMAD_INT:
    case NOMAD_DURATION:
        nm_msgpack_put_int(writer->out, *(const int64_t *)data);
        return;
    case NOMAD_UINT:
        nm_msgpack_put_uint(writer->out, *(const uint64_t *)data);
        return;
    case NOMAD_FLOAT:
        nm_msgpack_put_float(writer->out, *(const double *)data);
        return;
    case NOMAD_STRING:
        msgpack_encode_string(writer, *(const char *const *)data);
        return;
    case NOMAD_ANY:
        msgpack_encode_string(writer, ((const nomad_any *)data)->json);
        return;
    case NM_K_TIME:
        msgpack_encode_time(writer->out, *(const struct nm_time *)data);
        return;
    case NM_K_BYTES: {
        const nm_bytes *bytes = data;
        if (bytes->p)
            nm_msgpack_put_str(writer->out, (const char *)bytes->p, bytes->n);
        else
            nm_msgpack_put_nil(writer->out);
        return;
    }
    case NOMAD_STRINGS:
        msgpack_encode_strings(writer, data);
        return;
    case NM_K_INTS: {
        const nm_ints *numbers = data;
        if (!numbers->v) {
            nm_msgpack_put_nil(writer->out);
            return;
        }
        nm_msgpack_put_array(writer->out, numbers->n);
        for (uint32_t i = 0; i < numbers->n; i++)
            nm_msgpack_put_uint(writer->out, (uint64_t)numbers->v[i]);
        return;
    }
    case NM_K_ANY:
        if (*(struct nm_value *const *)data)
            nm_msgpack_put_value(writer->out, *(struct nm_value *const *)data);
        else
            nm_msgpack_put_nil(writer->out);
        return;
    case NOMAD_BLOCK:
        msgpack_encode_block(writer, field->sub, *(void *const *)data);
        return;
    case NOMAD_BLOCKS:
        msgpack_encode_list(writer, field->sub, data);
        return;
    default:
        msgpack_encode_map(writer, field, data);
    }
}

static void msgpack_encode_duration_text(struct nm_buf *out, const char *text)
{
    int64_t ns = 0;

    nm_duration_parse(nm_s(text), &ns); /* an invalid duration counts as 0 */
    nm_msgpack_put_int(out, ns);
}

static bool member_is_omitted(const struct msgpack_writer *writer,
                              const struct nomad_schema *schema, const void *obj,
                              uint32_t index)
{
    const struct nomad_field *field = nm_row(schema, index);
    uint32_t flags = nm_row_flags(schema, index);

    if (flags & writer->omitted_flags)
        return true;
    if (!(nm_object_flags(schema) & NM_O_OMIT_ZERO) && !(flags & NM_C_ADDED))
        return false;
    if (flags & NM_C_PTR)
        return !nm_has_bit(obj, index);
    if (flags & NM_C_VALUE) {
        const struct nm_head *head = *(void *const *)NM_CAT_OFFSET(obj, field);
        return !head || !(head->set[0] || head->set[1]);
    }
    return nm_is_zero(field, NM_CAT_OFFSET(obj, field));
}

static void msgpack_encode_name(struct msgpack_writer *writer,
                                const struct nomad_schema *schema, uint32_t index)
{
    const struct nm_layout *layout = nm_layout_of(schema);
    const struct nomad_field *field = nm_row(schema, index);
    const char *name = nm_s(field->api ? field->api : field->name);

    nm_msgpack_put_str(writer->out, name,
                       layout && field->api ? layout->members[index].name_length
                                            : strlen(name));
}

static void msgpack_encode_member(struct msgpack_writer *writer,
                                  const struct nomad_field *field, uint32_t flags,
                                  const void *data)
{
    if (flags & NM_C_SPELT)
        msgpack_encode_duration_text(writer->out, *(const char *const *)data);
    else
        msgpack_encode_field(writer, field, data);
}

static void msgpack_encode_members(struct msgpack_writer *writer,
                                   const struct nomad_schema *schema, const void *obj,
                                   const struct nomad_schema *outer)
{
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        const void *p = NM_CAT_OFFSET(obj, field);
        uint32_t flags = nm_row_flags(schema, i);

        if (field->kind == NM_K_EMBED) {
            msgpack_encode_members(writer, field->sub, p, nm_shadow_schema(schema, i));
            continue;
        }
        if (member_is_omitted(writer, schema, obj, i) ||
            nm_row_is_shadowed(outer, schema, i))
            continue;
        msgpack_encode_name(writer, schema, i);
        if (flags & NM_C_PTR && !nm_has_bit(obj, i))
            nm_msgpack_put_nil(writer->out);
        else
            msgpack_encode_member(writer, field, flags, p);
    }
}

/* Returns the number of members that msgpack_encode_members() writes. */
static uint32_t object_count_members(const struct msgpack_writer *writer,
                                     const struct nomad_schema *schema, const void *obj,
                                     const struct nomad_schema *outer)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < schema->n; i++)
        n += nm_row(schema, i)->kind == NM_K_EMBED
                 ? object_count_members(writer, nm_row(schema, i)->sub,
                                        NM_CAT_OFFSET(obj, nm_row(schema, i)),
                                        nm_shadow_schema(schema, i))
                 : !member_is_omitted(writer, schema, obj, i) &&
                       !nm_row_is_shadowed(outer, schema, i);
    return n;
}

static bool float_maps_are_same(const nm_float_map *left, const nm_float_map *right)
{
    if (!left->n || left->n != right->n)
        return false;
    for (uint32_t i = 0; i < left->n; i++)
        if (!nm_streq(left->k[i], right->k[i]))
            return false;
    return !memcmp(left->v, right->v, left->n * sizeof *left->v);
}

/* Returns true only if two values have the same encoding. This function compares the
 * kinds that placements repeat, and does not read nested objects. */
static bool members_are_same(const struct nm_member *member, const void *left,
                             const void *right)
{
    const nomad_map *left_map = left, *right_map = right;

    switch (member->kind) {
    case NOMAD_BOOL:
        return *(const bool *)left == *(const bool *)right;
    case NOMAD_INT:
    case NOMAD_UINT:
    case NOMAD_FLOAT:
    case NOMAD_DURATION:
        return !memcmp(left, right, sizeof(int64_t));
    case NOMAD_STRING:
        return nm_streq(*(const char *const *)left, *(const char *const *)right);
    case NOMAD_BLOCK:
        return *(void *const *)left == *(void *const *)right;
    case NM_K_FLOATMAP:
        return float_maps_are_same(left, right);
    case NOMAD_MAP:
    case NM_K_INTMAP:
        return left_map->n == right_map->n && left_map->k == right_map->k &&
               left_map->v == right_map->v;
    default:
        return false;
    }
}

/* Returns the entry for the base of this type, which can be unused, or NULL. */
static struct compact_base *compact_find_base(struct compact_writer *compact,
                                              const struct nomad_schema *schema)
{
    for (size_t i = 0; compact->level >= NM_COMPACT_DIFFERENCES && i < BASES_MAX; i++) {
        if (!compact->bases[i].schema)
            compact->bases[i].schema = schema;
        if (compact->bases[i].schema == schema)
            return &compact->bases[i];
    }
    return NULL;
}

/* Removes the rows that `obj` can inherit from `rows`, and returns their number. An
 * object with other rows than the base inherits nothing, and becomes the next base. */
static uint32_t compact_base_remove_common(const struct compact_base *base,
                                           const void *obj, nm_row_set rows)
{
    const struct nm_member *members = nm_layout_of(base->schema)->members;
    uint32_t count = 0;

    for (size_t i = 0; i < NM_COUNT(base->rows); i++)
        if (base->rows[i] != rows[i])
            return 0;
    NM_FOR_EACH_ROW (i, base->rows) {
        const struct nm_member *member = &members[i];

        if (members_are_same(member, NM_CAT_OFFSET(base->obj, member),
                             NM_CAT_OFFSET(obj, member))) {
            rows[i / 64] &= ~(UINT64_C(1) << i % 64);
            count++;
        }
    }
    return count;
}

/* Adds the rows whose members are not blank to `rows`, and returns their number. */
static uint32_t compact_select_rows(const struct msgpack_writer *writer,
                                    const struct nomad_schema *schema, const void *obj,
                                    nm_row_set rows)
{
    const struct nm_member *members = nm_layout_of(schema)->members;
    uint32_t count = 0;

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nm_member *member = &members[i];

        if ((member->flags & NM_C_PTR
                 ? !nm_has_bit(obj, i)
                 : nm_member_is_blank(member, NM_CAT_OFFSET(obj, member))) ||
            member_is_omitted(writer, schema, obj, i))
            continue;
        rows[i / 64] |= UINT64_C(1) << i % 64;
        count++;
    }
    return count;
}

/* Writes an object as a reference, as a difference, or with all its members. */
static void compact_encode_object(struct msgpack_writer *writer,
                                  const struct nomad_schema *schema, const void *obj)
{
    const struct nm_member *members = nm_layout_of(schema)->members;
    struct compact_writer *compact = writer->compact;
    size_t from = writer->out->n;
    struct compact_base own = { schema, obj, .at = (uint16_t)(from - compact->start) };
    struct compact_base *base;
    uint32_t count, inherited;

    if (compact->level >= NM_COMPACT_OBJECTS && compact_put_reference(writer, obj))
        return;
    count = compact_select_rows(writer, schema, obj, own.rows);
    base = compact_find_base(compact, schema);
    inherited = base ? compact_base_remove_common(base, obj, own.rows) : 0;
    if (inherited) {
        nm_msgpack_put_array(writer->out, 1 + 2 * (count - inherited));
        compact_put_offset(writer->out, base->at);
    } else {
        put_big_endian(writer->out, COMPACT_OBJECT_TAG, 2 * count, 2);
    }
    NM_FOR_EACH_ROW (i, own.rows) {
        const struct nm_member *member = &members[i];

        if (member->has_unique_key)
            put_big_endian(writer->out, COMPACT_KEY_TAG, member->key, 2);
        else
            msgpack_encode_name(writer, schema, i);
        msgpack_encode_member(writer, &schema->fields[i], member->flags,
                              NM_CAT_OFFSET(obj, member));
    }
    if (base && !inherited && writer->out->n - from >= COMPACT_REFERRED_MIN)
        *base = own;
    if (compact->level >= NM_COMPACT_OBJECTS)
        compact_remember(writer, obj, from);
}

/* Writes the same bytes as object_count_members() and msgpack_encode_members(), for an
 * object without embedded objects. Members whose flags show that they are never omitted
 * need no further check. */
static void msgpack_encode_flat_object(struct msgpack_writer *writer,
                                       const struct nomad_schema *schema, const void *obj)
{
    const uint32_t optional = writer->omitted_flags | NM_C_ADDED;
    const struct nm_member *members = nm_layout_of(schema)->members;
    bool omits_zero = nm_object_flags(schema) & NM_O_OMIT_ZERO;
    uint8_t rows[NM_ROWS_MAX];
    uint32_t n = 0;

    for (uint32_t i = 0; i < schema->n; i++)
        if (!(omits_zero || members[i].flags & optional) ||
            !member_is_omitted(writer, schema, obj, i))
            rows[n++] = (uint8_t)i;
    nm_msgpack_put_map(writer->out, n);
    for (uint32_t k = 0; k < n; k++) {
        const struct nomad_field *field = &schema->fields[rows[k]];
        const struct nm_member *member = &members[rows[k]];

        if (field->api)
            nm_msgpack_put_str(writer->out, field->api, member->name_length);
        else
            msgpack_encode_name(writer, schema, rows[k]);
        if (member->flags & NM_C_PTR && !nm_has_bit(obj, rows[k]))
            nm_msgpack_put_nil(writer->out);
        else
            msgpack_encode_member(writer, field, member->flags,
                                  NM_CAT_OFFSET(obj, member));
    }
}

static void msgpack_encode_object(struct msgpack_writer *writer,
                                  const struct nomad_schema *schema, const void *obj)
{
    const struct nm_layout *layout = nm_layout_of(schema);

    if (writer->compact && compact_is_too_large(writer))
        return;
    if (writer->compact && layout && !layout->has_embedded) {
        compact_encode_object(writer, schema, obj);
        return;
    }
    if (layout && !layout->has_embedded) {
        msgpack_encode_flat_object(writer, schema, obj);
        return;
    }
    nm_msgpack_put_map(writer->out, object_count_members(writer, schema, obj, NULL));
    msgpack_encode_members(writer, schema, obj, NULL);
}

void nm_msgpack_encode(const struct nomad_schema *schema, const void *obj,
                       struct nm_buf *out)
{
    struct msgpack_writer writer = { .out = out, .omitted_flags = NEVER_ENCODED };

    msgpack_encode_object(&writer, schema, obj);
}

void nm_msgpack_encode_stored(const struct nomad_schema *schema, const void *obj,
                              struct nm_buf *out)
{
    struct msgpack_writer writer = { .out = out, .omitted_flags = NEVER_STORED };

    msgpack_encode_object(&writer, schema, obj);
}

void nm_msgpack_encode_compact(const struct nomad_schema *schema, const void *obj,
                               enum nm_compact_level level, struct nm_buf *out)
{
    struct compact_writer compact = { .start = out->n + 1, .level = level };
    struct msgpack_writer writer = { .out = out,
                                     .compact = &compact,
                                     .omitted_flags = NEVER_STORED };

    nm_buf_putc(out, COMPACT_MARK);
    msgpack_encode_object(&writer, schema, obj);
    if (!compact_is_too_large(&writer))
        return;
    out->n = compact.start - 1;
    nm_msgpack_encode_stored(schema, obj, out);
}
