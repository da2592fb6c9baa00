/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes msgpack into objects: members are found by key, unknown keys are ignored,
 * missing members stay zero; str8, bin and every integer form are accepted.
 *
 * A single byte can stand for an object of a kilobyte. Therefore the memory for a message
 * is limited by its length (nm_decode_memory_max): msgpack_check_memory is called before
 * each object and each array. */
#include <stdckdint.h>

#include "model/codec/compact.h"
#include "model/codec/decode.h"
#include "model/codec/msgpack_reader.h"
#include "model/codec/uuid.h"
#include "model/layout.h"

/* A stored message can use this many times the memory of a request of the same length.
 * An accepted object must always be readable again, although its stored form can be much
 * shorter than the request: it has no padding, and it can be compact. The factor is
 * sufficient for the largest object that a single byte can represent. */
#define STORED_EXPANSION_MAX 64u
/* Minimum distance in bytes between the starts of two values that references can point
 * to. */
#define REFERRED_SPACING 4u

static int msgpack_decode_object(struct msgpack_reader *reader,
                                 const struct nomad_schema *schema, void *obj);

/* ---- references of compact messages ------------------------------------------------ */
struct referenced_object {
    const void *value;                 /* NULL: not decoded yet */
    const struct nomad_schema *schema; /* NULL: the value is a string */
};

static struct referenced_object *referred_at(const struct msgpack_reader *reader,
                                             const uint8_t *at)
{
    return &reader->referred[(size_t)(at - reader->start) / REFERRED_SPACING];
}

/* Remembers a value that began at `at` and ends at the reader's position. */
static void referred_set(struct msgpack_reader *reader, const uint8_t *at,
                         const void *value, const struct nomad_schema *schema)
{
    if (reader->referred && reader->p - at >= COMPACT_REFERRED_MIN)
        *referred_at(reader, at) = (struct referenced_object){ value, schema };
}

static bool reference_is_next(const struct msgpack_reader *reader)
{
    return reader->referred && reader->end - reader->p >= COMPACT_REFERENCE_BYTES &&
           reader->p[0] == COMPACT_REFERENCE_TAG &&
           reader->p[1] == COMPACT_REFERENCE_TYPE;
}

static const char *msgpack_read_string(struct msgpack_reader *reader,
                                       const struct msgpack_head *head)
{
    const char *text;

    if (head->text)
        return head->text;
    text = head->n ? nm_arena_strn(reader->arena, (const char *)reader->p, head->n) : "";
    reader->p += head->n;
    referred_set(reader, head->at, text, NULL);
    return text;
}

/* Reads an abbreviated UUID and returns its text. Returns NULL if another value is next.
 */
static const char *compact_read_uuid(struct msgpack_reader *reader)
{
    const uint8_t *at = reader->p;
    const char *text;

    if (!reader->referred || reader->end - at < COMPACT_UUID_BYTES ||
        at[0] != COMPACT_UUID_TAG || at[1] != COMPACT_UUID_TYPE)
        return NULL;
    text = uuid_format(at + 2, nm_arena_get(reader->arena, NM_UUID_LEN + 1));
    reader->p += COMPACT_UUID_BYTES;
    referred_set(reader, at, text, NULL);
    return text;
}

/* Decodes the target of a reference if the target was skipped earlier, because it is in a
 * member that this version ignores. */
static int referred_decode(struct msgpack_reader reader,
                           const struct nomad_schema *schema)
{
    const uint8_t *at = reader.p;
    struct msgpack_head head;
    void *obj;
    int r = msgpack_check_memory(&reader, schema ? schema->object_size : 0);

    if (r == 0 && schema) {
        obj = nm_new_(schema, reader.arena);
        r = msgpack_decode_object(&reader, schema, obj);
        referred_set(&reader, at, r == 0 ? obj : NULL, schema);
    } else if (r == 0 && !compact_read_uuid(&reader) &&
               (r = msgpack_read_next(&reader, &head)) == 0 && head.type == T_STR) {
        msgpack_read_string(&reader, &head);
    }
    return r;
}

/* Reads a reference to an object of schema `schema`, or to a string if `schema` is NULL.
 */
static int reference_read(struct msgpack_reader *reader,
                          const struct nomad_schema *schema, const void **ret)
{
    size_t offset = msgpack_read_big_endian(reader->p + 2, 2);
    struct msgpack_reader earlier;
    const struct referenced_object *found;

    if (offset >= (size_t)(reader->p - reader->start))
        return nm_fail(reader->error, -EINVAL,
                       "msgpack: a reference does not point to an earlier value");
    found = referred_at(reader, reader->start + offset);
    if (!found->value) {
        earlier = *reader;
        earlier.p = reader->start + offset;
        earlier.end = reader->p;
        if (referred_decode(earlier, schema) < 0)
            return reader->error->code;
    }
    if (!found->value || found->schema != schema)
        return nm_fail(reader->error, -EINVAL,
                       "msgpack: a reference points to a value of the wrong type");
    reader->p += COMPACT_REFERENCE_BYTES;
    *ret = found->value;
    return 0;
}

/* Reads the head of an element that can be a string. */
static int msgpack_read_element(struct msgpack_reader *reader, struct msgpack_head *head)
{
    const void *text = NULL;
    int r = 0;

    if (reference_is_next(reader))
        r = reference_read(reader, NULL, &text);
    else if ((text = compact_read_uuid(reader)) == NULL)
        return msgpack_read_next(reader, head);
    *head = (struct msgpack_head){ .type = T_STR, .text = text };
    return r;
}

/* ---- members ----------------------------------------------------------------------- */
static int msgpack_fail_type(struct msgpack_reader *reader,
                             const struct nomad_field *field)
{
    return nm_fail(reader->error, -EINVAL,
                   "msgpack: the value of '%s' has the wrong type",
                   field->api ? field->api : field->name);
}

static int msgpack_decode_strings(struct msgpack_reader *reader,
                                  const struct nomad_field *field,
                                  const struct msgpack_head *head, nomad_strings *strings)
{
    if (head->type != T_ARRAY)
        return msgpack_fail_type(reader, field);
    if (msgpack_check_memory(reader, nm_array_capacity(head->n) * sizeof *strings->v) < 0)
        return reader->error->code;
    strings->n = 0; /* a key can occur twice */
    strings->v = NM_GET_N(reader->arena, nm_array_capacity(head->n), const char *);
    for (uint32_t i = 0; i < head->n; i++) {
        struct msgpack_head msgpack_head = { 0 };
        int r = msgpack_read_element(reader, &msgpack_head);
        if (r < 0)
            return r;
        if (msgpack_head.type != T_STR && msgpack_head.type != T_NIL)
            return msgpack_fail_type(reader, field);
        strings->v[strings->n++] =
            msgpack_head.type == T_NIL ? "" : msgpack_read_string(reader, &msgpack_head);
    }
    return 0;
}

static int msgpack_decode_block(struct msgpack_reader *reader,
                                const struct nomad_schema *schema, void **ret)
{
    const uint8_t *at = reader->p;
    int r;

    if (reference_is_next(reader))
        return reference_read(reader, schema, (const void **)ret);
    if (reader->p < reader->end && *reader->p == 0xc0) {
        reader->p++;
        *ret = NULL;
        return 0;
    }
    if (!*ret && msgpack_check_memory(reader, schema->object_size) < 0)
        return reader->error->code;
    if (!*ret)
        *ret = nm_new_(schema, reader->arena);
    r = msgpack_decode_object(reader, schema, *ret);
    referred_set(reader, at, *ret, schema);
    return r;
}

/* Decodes an element of a list or map. It is never NULL: nil becomes an empty object. */
static int msgpack_decode_element(struct msgpack_reader *reader,
                                  const struct nomad_schema *schema, void **ret)
{
    int r = msgpack_decode_block(reader, schema, ret);

    if (r == 0 && !*ret)
        r = msgpack_check_memory(reader, schema->object_size);
    if (r == 0 && !*ret)
        *ret = nm_new_(schema, reader->arena);
    return r;
}

static int msgpack_decode_list(struct msgpack_reader *reader,
                               const struct nomad_field *field,
                               const struct msgpack_head *head, nm_list *l)
{
    if (head->type != T_ARRAY)
        return msgpack_fail_type(reader, field);
    if (msgpack_check_memory(reader, nm_array_capacity(head->n) * sizeof *l->v) < 0)
        return reader->error->code;
    l->n = 0;
    l->v = NM_GET_N(reader->arena, nm_array_capacity(head->n), void *);
    for (uint32_t i = 0; i < head->n; i++) {
        int r = msgpack_decode_element(reader, field->sub, &l->v[l->n++]);
        if (r < 0)
            return r;
    }
    return 0;
}

static int head_to_int(struct msgpack_reader *reader, const struct nomad_field *field,
                       const struct msgpack_head *head, int64_t *ret)
{
    if (head->type != T_INT && head->type != T_UINT && head->type != T_FLOAT &&
        head->type != T_BOOL)
        return msgpack_fail_type(reader, field);
    *ret = head->type == T_FLOAT ? nm_float_to_int(head->f) : head->i;
    return 0;
}

static int msgpack_decode_map_value(struct msgpack_reader *reader,
                                    const struct nomad_field *field, void *data,
                                    uint32_t index)
{
    struct msgpack_head head;
    int r;

    if (field->kind == NM_K_DICT)
        return msgpack_decode_element(reader, field->sub, &((nm_dict *)data)->v[index]);
    r = msgpack_read_element(reader, &head);
    if (r < 0)
        return r;
    switch (field->kind) {
    case NOMAD_MAP:
        if (head.type != T_STR && head.type != T_NIL)
            return msgpack_fail_type(reader, field);
        ((nomad_map *)data)->v[index] =
            head.type == T_NIL ? "" : msgpack_read_string(reader, &head);
        return 0;
    case NM_K_FLOATMAP:
        ((nm_float_map *)data)->v[index] = head.type == T_FLOAT ? head.f
                                           : head.type == T_INT ? (double)head.i
                                                                : (double)head.u;
        return 0;
    case NM_K_STRINGSMAP:
        return head.type == T_NIL
                   ? 0
                   : msgpack_decode_strings(reader, field, &head,
                                            &((nm_strings_map *)data)->v[index]);
    case NM_K_DICTLIST:
        return head.type == T_NIL
                   ? 0
                   : msgpack_decode_list(reader, field, &head,
                                         &((nm_dict_list *)data)->v[index]);
    default:
        return head_to_int(reader, field, &head, &((nm_int_map *)data)->v[index]);
    }
}

static int msgpack_decode_map(struct msgpack_reader *reader,
                              const struct nomad_field *field,
                              const struct msgpack_head *head, void *data)
{
    nomad_map *any = data;
    uint32_t n = 0;

    if (head->type != T_MAP)
        return msgpack_fail_type(reader, field);
    if (msgpack_check_memory(reader,
                             nm_array_capacity(head->n) *
                                 (sizeof *any->k + nm_map_value_size(field->kind))) < 0)
        return reader->error->code;
    any->n = 0;
    any->k = NM_GET_N(reader->arena, nm_array_capacity(head->n), const char *);
    any->v = nm_arena_get_n(reader->arena, nm_array_capacity(head->n),
                            nm_map_value_size(field->kind));
    for (uint32_t i = 0; i < head->n; i++) {
        struct msgpack_head msgpack_head;
        int r = msgpack_read_element(reader, &msgpack_head);
        if (r < 0)
            return r;
        if (msgpack_head.type != T_STR)
            return msgpack_fail_type(reader, field);
        any->k[n] = msgpack_read_string(reader, &msgpack_head);
        r = msgpack_decode_map_value(reader, field, data, n);
        if (r < 0)
            return r;
        n++;
    }
    any->n = n;
    nm_map_normalize(any, field->kind);
    return 0;
}

/* Years 0 to 9999: the range that JSON can express. */
#define TIME_SEC_MIN INT64_C(-62167219200)
#define TIME_SEC_MAX INT64_C(253402300799)

static int msgpack_decode_time(struct msgpack_reader *reader,
                               const struct nomad_field *field,
                               const struct msgpack_head *head, struct nm_time *ret)
{
    if (head->type != T_STR || head->n != 15 || reader->p[0] != 1)
        return msgpack_fail_type(reader, field);
    if (ckd_add(&ret->sec, (int64_t)msgpack_read_big_endian(reader->p + 1, 8),
                NM_TIME_ZERO_SEC) ||
        ret->sec < TIME_SEC_MIN || ret->sec > TIME_SEC_MAX)
        return nm_fail(reader->error, -EINVAL,
                       "msgpack: the time '%s' is not in the years 0 to 9999",
                       field->api ? field->api : field->name);
    ret->nsec = (int32_t)msgpack_read_big_endian(reader->p + 9, 4);
    ret->zone_min = (int16_t)msgpack_read_big_endian(reader->p + 13, 2);
    reader->p += 15;
    return 0;
}

static int msgpack_decode_ints(struct msgpack_reader *reader,
                               const struct nomad_field *field,
                               const struct msgpack_head *head, nm_ints *numbers)
{
    if (head->type != T_ARRAY)
        return msgpack_fail_type(reader, field);
    if (msgpack_check_memory(reader, head->n * sizeof *numbers->v) < 0)
        return reader->error->code;
    numbers->n = 0;
    numbers->v = NM_GET_N(reader->arena, head->n, int64_t);
    for (uint32_t i = 0; i < head->n; i++) {
        struct msgpack_head msgpack_head = { 0 };
        int r = msgpack_read_next(reader, &msgpack_head);
        if (r == 0)
            r = head_to_int(reader, field, &msgpack_head, &numbers->v[i]);
        if (r < 0)
            return r;
        numbers->n++;
    }
    return 0;
}

static int msgpack_decode_field(struct msgpack_reader *reader,
                                const struct nomad_field *field, void *data)
{
    struct msgpack_head head;
    int r;

    if (field->kind == NM_K_ANY && reader->p < reader->end && *reader->p == 0xc0) {
        reader->p++; /* nil: absent, as before encoding */
        return 0;
    }
    if (field->kind == NM_K_ANY)
        return msgpack_decode_value(reader, data);
    if (field->kind == NOMAD_BLOCK)
        return msgpack_decode_block(reader, field->sub, data);
    r = msgpack_read_element(reader, &head);
    if (r < 0 || head.type == T_NIL)
        return r;
    switch (field->kind) {
    case NOMAD_BOOL:
        if (head.type != T_BOOL)
            return msgpack_fail_type(reader, field);
        *(bool *)data = head.u != 0;
        return 0;
    case NOMAD_INT:
    case NOMAD_UINT:
    case NOMAD_DURATION:
        return head_to_int(reader, field, &head, data);
    case NOMAD_FLOAT:
        if (head.type != T_FLOAT && head.type != T_INT && head.type != T_UINT)
            return msgpack_fail_type(reader, field);
        *(double *)data = head.type == T_FLOAT ? head.f
                          : head.type == T_INT ? (double)head.i
                                               : (double)head.u;
        return 0;
    case NOMAD_STRING:
        if (head.type != T_STR)
            return msgpack_fail_type(reader, field);
        *(const char **)data = msgpack_read_string(reader, &head);
        return 0;
    case NOMAD_ANY:
        if (head.type != T_STR)
            return msgpack_fail_type(reader, field);
        ((nomad_any *)data)->json =
            head.n || head.text ? msgpack_read_string(reader, &head) : NULL;
        return 0;
    case NM_K_BYTES:
        if (head.type != T_STR && head.type != T_EXT)
            return msgpack_fail_type(reader, field);
        *(nm_bytes *)data =
            (nm_bytes){ head.n, nm_arena_mem(reader->arena, reader->p, head.n) };
        reader->p += head.n;
        return 0;
    case NM_K_TIME:
        return msgpack_decode_time(reader, field, &head, data);
    case NOMAD_STRINGS:
        return msgpack_decode_strings(reader, field, &head, data);
    case NM_K_INTS:
        return msgpack_decode_ints(reader, field, &head, data);
    case NOMAD_BLOCKS:
        return msgpack_decode_list(reader, field, &head, data);
    default:
        return msgpack_decode_map(reader, field, &head, data);
    }
}

/* Converts nanoseconds to text, "1m30s"; a string is kept. */
static int msgpack_decode_duration_text(struct msgpack_reader *reader,
                                        const struct nomad_field *field, const char **ret)
{
    struct msgpack_head head;
    char text[40];
    int64_t ns;
    int r = msgpack_read_next(reader, &head);

    if (r < 0 || head.type == T_NIL)
        return r;
    if (head.type == T_STR) {
        *ret = msgpack_read_string(reader, &head);
        return 0;
    }
    if (head.type != T_INT && head.type != T_UINT)
        return msgpack_fail_type(reader, field);
    ns = head.type == T_INT ? head.i : (int64_t)head.u;
    nm_duration_text(ns, text);
    *ret = ns ? nm_arena_str(reader->arena, text) : "";
    return 0;
}

/* ---- objects ----------------------------------------------------------------------- */

/* Decodes the value of row `index`, and sets its presence bit unless the value is nil. */
static int msgpack_decode_member(struct msgpack_reader *reader,
                                 const struct nomad_schema *schema, void *obj,
                                 uint32_t index)
{
    const struct nomad_field *field = nm_row(schema, index);
    bool nil = reader->p < reader->end && *reader->p == 0xc0;
    int r = nm_row_flags(schema, index) & NM_C_SPELT
                ? msgpack_decode_duration_text(reader, field, NM_AT_OFFSET(obj, field))
                : msgpack_decode_field(reader, field, NM_AT_OFFSET(obj, field));

    if (r < 0)
        nm_error_prepend(reader->error, field->api ? field->api : field->name);
    else if (nm_columns(schema))
        nm_set_bit(obj, index, !nil);
    return r;
}

/* Returns the row with exactly this name, from row `from` on, or schema->n. Encoders keep
 * the order of the rows, so a key usually belongs to the next row. The rows of embedded
 * objects can have the names of other rows, so this function returns schema->n for a
 * schema with embedded objects. */
static uint32_t schema_find_next_row(const struct nomad_schema *schema, uint32_t from,
                                     const char *key, size_t length)
{
    const struct nm_layout *layout = nm_layout_of(schema);

    for (uint32_t i = from; layout && !layout->has_embedded && length && i < schema->n;
         i++)
        if (layout->members[i].name_length == length &&
            !memcmp(schema->fields[i].api, key, length))
            return i;
    return schema->n;
}

/* Decodes a name and its value. *next is the row that is expected. */
static int msgpack_decode_named(struct msgpack_reader *reader,
                                const struct nomad_schema *schema, void *obj,
                                uint32_t *next)
{
    const char *name;
    struct msgpack_head key;
    uint32_t i;
    int r = msgpack_read_next(reader, &key);

    if (r < 0)
        return r;
    if (key.type != T_STR)
        return nm_fail(reader->error, -EINVAL, "msgpack: a key of %s is not text",
                       schema->name);
    name = (const char *)reader->p;
    reader->p += key.n;
    i = schema_find_next_row(schema, *next, name, key.n);
    if (i == schema->n && !nm_find_row(&schema, &obj, name, key.n, &i))
        return msgpack_skip_value(reader);
    *next = i + 1;
    return msgpack_decode_member(reader, schema, obj, i);
}

/* Decodes a key of a compact object and its value. *next is the row that is expected. */
static int compact_decode_keyed(struct msgpack_reader *reader,
                                const struct nomad_schema *schema, void *obj,
                                uint32_t *next)
{
    const struct nm_member *members = nm_layout_of(schema)->members;
    uint16_t key = (uint16_t)msgpack_read_big_endian(reader->p + 1, 2);

    reader->p += 3;
    for (uint32_t tried = 0, i = *next; tried < schema->n; tried++, i++) {
        i = i < schema->n ? i : 0;
        if (members[i].key == key && members[i].name_length) {
            *next = i + 1;
            return msgpack_decode_member(reader, schema, obj, i);
        }
    }
    return msgpack_skip_value(reader);
}

/* Copies the members that a difference has omitted from its base. */
static void compact_inherit(const struct nomad_schema *schema, void *obj,
                            const void *base, const nm_row_set decoded)
{
    const struct nm_member *members = nm_layout_of(schema)->members;
    const struct nm_head *base_head = base;
    struct nm_head *head = obj;

    /* The members of a struct have the order of its rows. */
    for (uint32_t first = 0, end; first < schema->n; first = end + 1) {
        size_t from = members[first].offset, to;

        end = nm_row_set_next(decoded, first);
        to = end < schema->n ? members[end].offset : schema->object_size;
        memcpy((char *)obj + from, (const char *)base + from, to - from);
    }
    for (size_t i = 0; i < NM_COUNT(head->set); i++)
        head->set[i] = (head->set[i] & decoded[i]) | (base_head->set[i] & ~decoded[i]);
}

static int compact_decode_members(struct msgpack_reader *reader,
                                  const struct nomad_schema *schema, void *obj,
                                  uint32_t element_count)
{
    const struct nm_layout *layout = nm_layout_of(schema);
    nm_row_set decoded = { 0 };
    const void *base = NULL;
    uint32_t next = 0;
    int r = 0;

    if (element_count % 2) {
        if (layout->has_embedded || !reference_is_next(reader))
            return nm_fail(reader->error, -EINVAL,
                           "msgpack: a difference of %s has no base", schema->name);
        r = reference_read(reader, schema, &base);
    }
    for (size_t i = 0; i < NM_COUNT(layout->always_present); i++) /* [C1] */
        ((struct nm_head *)obj)->set[i] |= layout->always_present[i];
    for (uint32_t left = element_count / 2; r == 0 && left; left--) {
        r = reader->end - reader->p >= 3 && *reader->p == COMPACT_KEY_TAG
                ? compact_decode_keyed(reader, schema, obj, &next)
                : msgpack_decode_named(reader, schema, obj, &next);
        if (next)
            decoded[(next - 1) / 64] |= UINT64_C(1) << (next - 1) % 64;
    }
    if (r == 0 && base && base != obj) /* They are equal if a key occurs twice. */
        compact_inherit(schema, obj, base, decoded);
    return r;
}

static int msgpack_decode_object(struct msgpack_reader *reader,
                                 const struct nomad_schema *schema, void *obj)
{
    const struct nm_layout *layout = nm_layout_of(schema);
    uint32_t next = 0;
    bool compact;
    struct msgpack_head head;
    int r = msgpack_read_next(reader, &head);

    if (r < 0)
        return r;
    compact = reader->referred && layout && head.type == T_ARRAY;
    if (head.type != T_MAP && !compact)
        return nm_fail(reader->error, -EINVAL, "msgpack: %s is not a map", schema->name);
    if (++reader->depth > NM_DEPTH_MAX)
        return nm_fail(reader->error, -EINVAL, "msgpack: nested deeper than %d levels",
                       NM_DEPTH_MAX);
    if (compact)
        r = compact_decode_members(reader, schema, obj, head.n);
    else
        for (uint32_t left = head.n; r == 0 && left; left--)
            r = msgpack_decode_named(reader, schema, obj, &next);
    reader->depth--;
    return r;
}

int nm_msgpack_decode(const struct nomad_schema *schema, void *obj, const void *data,
                      size_t size, struct nm_arena *arena, struct nm_error *reterr)
{
    struct msgpack_reader reader = msgpack_reader_new(data, size, arena, reterr);

    return msgpack_decode_object(&reader, schema, obj);
}

int nm_msgpack_decode_stored(const struct nomad_schema *schema, void *obj,
                             const void *data, size_t size, struct nm_arena *arena,
                             struct nm_error *reterr)
{
    _cleanup_free_ struct referenced_object *referred = NULL;
    bool is_compact = size && *(const uint8_t *)data == COMPACT_MARK;
    struct msgpack_reader reader = msgpack_reader_new(data, size, arena, reterr);

    reader.memory_max =
        nm_arena_size(arena) + nm_decode_memory_max(STORED_EXPANSION_MAX * size);
    if (!is_compact)
        return msgpack_decode_object(&reader, schema, obj);
    if (size - 1 > COMPACT_MESSAGE_MAX)
        return nm_fail(reterr, -EINVAL,
                       "msgpack: a compact message has %zu bytes; the limit is %u",
                       size - 1, COMPACT_MESSAGE_MAX);
    reader.start = ++reader.p;
    reader.referred = referred =
        nm_alloc((size / REFERRED_SPACING + 1) * sizeof *referred);
    return msgpack_decode_object(&reader, schema, obj);
}
