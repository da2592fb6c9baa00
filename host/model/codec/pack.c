/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes objects in the packed format, which saves memory (pack.h). The format is:
 *
 *   number of texts, their IDs in the pool       nm_pack_free releases them
 *   object:  field* 0
 *   field:   rows since the last one << 2 | 2: no value follows | 1: presence bit, value
 *   text:    0 length bytes | 1 sixteen bytes of a UUID | 2 text number ("web.api[7]") |
 *            3 + position in the list above
 *
 * Integers have a variable length (LEB128); the lowest bit of signed ones is the sign.
 * Floats are written with reversed bytes, so that round numbers are short; 1 means the
 * last float again. */
#include "model/codec/pool.h"
#include "model/codec/uuid.h"
#include "model/layout.h"
#include "model/walk.h"

#define TEXT_SHARED_MAX 80 /* bytes; longer texts rarely occur twice */

/* ---- numbers ----------------------------------------------------------------------- */
/* Writes an integer. Times of events are large and close to each other, so an integer can
 * be written as its difference from the last large integer. The lowest bit is set for
 * this form. */
static void pack_put_int(struct nm_pool *pool, int64_t value)
{
    uint64_t plain = zigzag_encode(value),
             near = zigzag_encode((int64_t)((uint64_t)value - (uint64_t)pool->last_int));

    if (plain >> 62) {
        buf_put_varint(&pool->body, INT_ODD);
        buf_put_varint(&pool->body, plain);
        return;
    }
    if (pool->last_int && near < plain >> 8 && near != 1)
        buf_put_varint(&pool->body, near << 1 | 1);
    else
        buf_put_varint(&pool->body, plain << 1);
    if (plain >> 32)
        pool->last_int = value;
}

static void pack_put_float(struct nm_pool *pool, double value)
{
    uint64_t bits, turned;

    memcpy(&bits, &value, sizeof bits);
    turned = __builtin_bswap64(bits);
    /* A float often repeats the previous one, for example a score and the norm of scores.
     */
    if (turned && turned == pool->last_float) {
        buf_put_varint(&pool->body, FLOAT_AGAIN);
        return;
    }
    if (turned == FLOAT_AGAIN || turned == FLOAT_ODD)
        buf_put_varint(&pool->body, FLOAT_ODD);
    buf_put_varint(&pool->body, turned);
    if (turned)
        pool->last_float = turned;
}

/* ---- texts ------------------------------------------------------------------------- */
/* Splits a text such as "web.api[7]": returns the length of "web.api" and stores the
 * number in *ret. Returns 0 for texts of another form. */
static size_t text_split_number(const char *text, size_t length, uint32_t *ret)
{
    size_t at = length - 1, digits;
    uint64_t v = 0;

    if (length < 4 || text[at] != ']')
        return 0;
    while (at > 0 && text[at - 1] >= '0' && text[at - 1] <= '9')
        at--;
    digits = length - 1 - at;
    if (digits == 0 || digits > 9 || at < 2 || text[at - 1] != '[' ||
        (digits > 1 && text[at] == '0'))
        return 0;
    for (size_t i = at; i < length - 1; i++)
        v = v * 10 + (uint64_t)(text[i] - '0');
    *ret = (uint32_t)v;
    return at - 1;
}

/* Adds a pooled text to the object's list of texts, unless it is already there, and
 * returns its position. If `held` is true, the list takes over the caller's reference. */
static uint32_t pack_add_shared(struct nm_pool *pool, struct pool_text *text, bool held)
{
    if (text->mark == pool->mark) { /* the list already has a reference */
        if (held)
            pool_text_unref(pool, text);
        return text->at;
    }
    if (!held)
        text->refs++;
    text->mark = pool->mark;
    text->at = pool->count++;
    buf_put_varint(&pool->head, text->id);
    return text->at;
}

static void pack_put_text(struct nm_pool *pool, const char *s)
{
    size_t n = strlen(nm_s(s)), base;
    struct pool_text *pool_text;
    uint8_t id[16];
    uint32_t number;

    /* If other objects refer to this ID of a node or an evaluation, it is already in the
     * pool. */
    if (n == NM_UUID_LEN && (pool_text = pool_find(pool, s)) != NULL) {
        buf_put_varint(&pool->body,
                       TEXT_SHARED + pack_add_shared(pool, pool_text, false));
    } else if (n == NM_UUID_LEN && uuid_parse(s, id)) {
        buf_put_varint(&pool->body, TEXT_UUID);
        nm_buf_put(&pool->body, id, sizeof id);
    } else if (n && n <= TEXT_SHARED_MAX &&
               (base = text_split_number(s, n, &number)) != 0) {
        char text[TEXT_SHARED_MAX + 1];

        memcpy(text, s, base);
        text[base] = '\0';
        buf_put_varint(&pool->body, TEXT_NUMBERED);
        buf_put_varint(&pool->body,
                       pack_add_shared(pool, pool_text_ref(pool, text), true));
        buf_put_varint(&pool->body, number);
    } else if (n && n <= TEXT_SHARED_MAX) {
        buf_put_varint(&pool->body,
                       TEXT_SHARED + pack_add_shared(pool, pool_text_ref(pool, s), true));
    } else {
        buf_put_varint(&pool->body, TEXT_PLAIN);
        buf_put_varint(&pool->body, n);
        nm_buf_put(&pool->body, nm_s(s), n);
    }
}

/* ---- values ------------------------------------------------------------------------ */
static void pack_put_object(struct nm_pool *pool, const struct nomad_schema *schema,
                            const void *obj);

static void pack_put_strings(struct nm_pool *pool, const nomad_strings *strings)
{
    buf_put_varint(&pool->body, strings->n);
    for (uint32_t i = 0; i < strings->n; i++)
        pack_put_text(pool, strings->v[i]);
}

static void pack_put_objects(struct nm_pool *pool, const struct nomad_schema *schema,
                             uint32_t n, void *const *v)
{
    for (uint32_t i = 0; i < n; i++) {
        nm_buf_putc(&pool->body, v[i] != NULL);
        if (v[i])
            pack_put_object(pool, schema, v[i]);
    }
}

static void pack_put_map_value(struct nm_pool *pool, const struct nomad_field *field,
                               const void *map, uint32_t index)
{
    switch (field->kind) {
    case NOMAD_MAP:
        pack_put_text(pool, ((const nomad_map *)map)->v[index]);
        break;
    case NM_K_FLOATMAP:
        pack_put_float(pool, ((const nm_float_map *)map)->v[index]);
        break;
    case NM_K_STRINGSMAP:
        pack_put_strings(pool, &((const nm_strings_map *)map)->v[index]);
        break;
    case NM_K_DICT:
        pack_put_objects(pool, field->sub, 1, &((const nm_dict *)map)->v[index]);
        break;
    case NM_K_DICTLIST: {
        const nm_list *l = &((const nm_dict_list *)map)->v[index];

        buf_put_varint(&pool->body, l->n);
        pack_put_objects(pool, field->sub, l->n, l->v);
        break;
    }
    default: /* INTMAP, UINTMAP, BOOLMAP */
        pack_put_int(pool, ((const nm_int_map *)map)->v[index]);
    }
}

static void pack_put_value(struct nm_pool *pool, const struct nomad_field *field,
                           const void *v)
{
    struct nm_buf *buffer = &pool->body;

    switch (field->kind) {
    case NOMAD_BOOL:
        nm_buf_putc(buffer, *(const bool *)v);
        return;
    case NOMAD_INT:
    case NOMAD_DURATION:
        pack_put_int(pool, *(const int64_t *)v);
        return;
    case NOMAD_UINT:
        buf_put_varint(buffer, *(const uint64_t *)v);
        return;
    case NOMAD_FLOAT:
        pack_put_float(pool, *(const double *)v);
        return;
    case NM_K_TIME: {
        const struct nm_time *time = v;

        pack_put_int(pool, time->sec);
        pack_put_int(pool, time->nsec);
        pack_put_int(pool, time->zone_min);
        return;
    }
    case NOMAD_STRING:
        pack_put_text(pool, *(const char *const *)v);
        return;
    case NM_K_BYTES:
        buf_put_varint(buffer, ((const nm_bytes *)v)->n);
        nm_buf_put(buffer, ((const nm_bytes *)v)->p, ((const nm_bytes *)v)->n);
        return;
    case NOMAD_STRINGS:
        pack_put_strings(pool, v);
        return;
    case NM_K_INTS:
        buf_put_varint(buffer, ((const nm_ints *)v)->n);
        for (uint32_t i = 0; i < ((const nm_ints *)v)->n; i++)
            pack_put_int(pool, ((const nm_ints *)v)->v[i]);
        return;
    case NM_K_ANY: {
        struct nm_buf text = { 0 };

        nm_value_to_json(*(struct nm_value *const *)v, &text);
        buf_put_varint(buffer, text.n);
        nm_buf_put(buffer, text.p, text.n);
        nm_buf_done(&text);
        return;
    }
    case NOMAD_BLOCK:
    case NM_K_EMBED:
        pack_put_object(pool, field->sub,
                        field->kind == NM_K_EMBED ? v : *(void *const *)v);
        return;
    case NOMAD_BLOCKS:
        buf_put_varint(buffer, ((const nm_list *)v)->n);
        pack_put_objects(pool, field->sub, ((const nm_list *)v)->n,
                         ((const nm_list *)v)->v);
        return;
    default: { /* every map begins with its count and keys */
        const nomad_map *map = v;

        buf_put_varint(buffer, map->n);
        for (uint32_t i = 0; i < map->n; i++) {
            pack_put_text(pool, map->k[i]);
            pack_put_map_value(pool, field, v, i);
        }
    }
    }
}

/* Returns true if the member needs no space. An empty list is not absent: it differs from
 * nil. */
static bool member_is_absent(const struct nm_member *member, const void *v)
{
    return member->flags & NM_C_REF || nm_member_is_blank(member, v) ||
           (member->kind == NOMAD_BLOCK && !*(void *const *)v);
}

static void pack_put_object(struct nm_pool *pool, const struct nomad_schema *schema,
                            const void *obj)
{
    const struct nm_layout *layout = nm_layout_of(schema);
    uint32_t last = 0;

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        struct nm_member member =
            layout ? layout->members[i]
                   : (struct nm_member){ .offset = (uint16_t)field->offset,
                                         .kind = (uint8_t)field->kind };
        const void *v = NM_CAT_OFFSET(obj, &member);
        bool set = layout && nm_has_bit(obj, i), empty = member_is_absent(&member, v);
        size_t before = pool->body.n, begin;

        if (empty && !set)
            continue;
        buf_put_varint(&pool->body,
                       (uint64_t)(i + 1 - last) << 2 | (uint64_t)empty << 1 | set);
        begin = pool->body.n;
        if (!empty)
            pack_put_value(pool, field, v);
        /* An embedded or VALUE object without any member takes no space. */
        if (!set && (member.kind == NM_K_EMBED || member.flags & NM_C_VALUE) &&
            pool->body.n == begin + 1) {
            pool->body.n = before;
            continue;
        }
        last = i + 1;
    }
    nm_buf_putc(&pool->body, 0);
}

uint8_t *pack_block_new(struct nm_pool *pool, const struct nm_buf *list, uint32_t count,
                        const void *body, size_t size)
{
    uint8_t number[UINT_MAX_BYTES], *ret, *at;
    size_t digits = varint_write(number, count);
    uint32_t length = (uint32_t)(sizeof length + digits + list->n + size);

    ret = at = nm_slab_get(pool->blocks, length);
    memcpy(at, &length, sizeof length);
    at += sizeof length;
    memcpy(at, number, digits);
    at += digits;
    if (list->n)
        memcpy(at, list->p, list->n);
    memcpy(at + list->n, body, size);
    return ret;
}

uint8_t *nm_pack(struct nm_pool *pool, const struct nomad_schema *schema, const void *obj)
{
    nm_buf_clear(&pool->body);
    nm_buf_clear(&pool->head);
    pool->mark++;
    pool->count = 0;
    pool->last_float = 0;
    pool->last_int = 0;
    pack_put_object(pool, schema, obj);
    return pack_block_new(pool, &pool->head, pool->count, pool->body.p, pool->body.n);
}

size_t nm_pack_measure(const struct nm_pool *pool, const uint8_t *packed)
{
    struct unpacker unpacker = unpack_begin(packed);
    size_t bytes = (size_t)(unpacker.end - packed);

    for (uint32_t n = unpack_count(&unpacker); n; n--)
        bytes += strlen(pool->text[unpack_uint(&unpacker)]->s);
    return bytes;
}

void nm_pack_free(struct nm_pool *pool, uint8_t *packed)
{
    struct unpacker unpacker;

    if (!packed)
        return;
    unpacker = unpack_begin(packed);
    for (uint32_t n = unpack_count(&unpacker); n; n--)
        pool_text_unref(pool, pool->text[unpack_uint(&unpacker)]);
    nm_slab_put(pool->blocks, packed, (size_t)(unpacker.end - packed));
}

/* ---- files ------------------------------------------------------------------------- */
void nm_pack_save_begin(struct nm_pack_saver *sv, struct nm_pool *pool)
{
    *sv = (struct nm_pack_saver){ .pool = pool, .mark = ++pool->saves };
}

static uint32_t saver_number_text(struct nm_pack_saver *sv, struct pool_text *text)
{
    size_t n;

    if (text->saved == sv->mark)
        return text->saved_at;
    n = strlen(text->s);
    text->saved = sv->mark;
    text->saved_at = sv->n++;
    buf_put_varint(&sv->texts, n);
    nm_buf_put(&sv->texts, text->s, n);
    return text->saved_at;
}

void nm_pack_save(struct nm_pack_saver *sv, const uint8_t *packed, struct nm_buf *out)
{
    struct unpacker unpacker = unpack_begin(packed);
    uint32_t n = unpack_count(&unpacker);
    struct nm_buf *buffer = &sv->one;

    nm_buf_clear(buffer);
    buf_put_varint(buffer, n);
    for (; n; n--)
        buf_put_varint(buffer,
                       saver_number_text(sv, sv->pool->text[unpack_uint(&unpacker)]));
    buf_put_varint(out, buffer->n + (size_t)(unpacker.end - unpacker.p));
    nm_buf_put(out, buffer->p, buffer->n);
    nm_buf_put(out, unpacker.p, (size_t)(unpacker.end - unpacker.p));
}

static void buf_put_unshared_text(struct nm_buf *buffer, const char *text)
{
    size_t n = strlen(text);
    uint8_t id[16];

    if (n == NM_UUID_LEN && uuid_parse(text, id)) {
        buf_put_varint(buffer, TEXT_UUID);
        nm_buf_put(buffer, id, sizeof id);
        return;
    }
    buf_put_varint(buffer, TEXT_PLAIN);
    buf_put_varint(buffer, n);
    nm_buf_put(buffer, text, n);
}

void nm_pack_save_members(struct nm_pack_saver *sv, const struct nm_pack_member *members,
                          size_t n, struct nm_buf *out)
{
    struct nm_buf *list = &sv->one, *body = &sv->pool->body;
    uint32_t last = 0;
    uint8_t count = 0;

    assert(n < 0x80); /* the number of texts takes one byte */
    nm_buf_clear(list);
    nm_buf_clear(body);
    for (const struct nm_pack_member *member = members; member < members + n; member++) {
        if (member->text ? !*member->text : !member->number)
            continue;
        assert(member->row >= last);
        buf_put_varint(body, (uint64_t)(member->row + 1 - last) << 2);
        last = member->row + 1;
        if (!member->text) {
            buf_put_varint(body, member->number);
        } else if (member->is_pooled) {
            buf_put_varint(
                list,
                saver_number_text(sv, NM_CONTAINER(member->text, struct pool_text, s)));
            buf_put_varint(body, TEXT_SHARED + count++);
        } else {
            buf_put_unshared_text(body, member->text);
        }
    }
    nm_buf_putc(body, 0);
    buf_put_varint(out, 1 + list->n + body->n);
    nm_buf_putc(out, count);
    nm_buf_put(out, list->p, list->n);
    nm_buf_put(out, body->p, body->n);
}

void nm_pack_save_end(struct nm_pack_saver *sv)
{
    nm_buf_done(&sv->texts);
    nm_buf_done(&sv->one);
}
