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
#include "model/layout.h"
#include "model/walk.h"

#define TEXT_SHARED_MAX 80 /* bytes; longer texts rarely occur twice */

/* ---- numbers ----------------------------------------------------------------------- */
/* Writes an integer. Times of events are large and close to each other, so an integer can
 * be written as its difference from the last large integer. The lowest bit is set for
 * this form. */
static void pack_put_int(struct nm_pool *p, int64_t v)
{
    uint64_t plain = zigzag_encode(v),
             near = zigzag_encode((int64_t)((uint64_t)v - (uint64_t)p->last_int));

    if (plain >> 62) {
        buf_put_varint(&p->body, INT_ODD);
        buf_put_varint(&p->body, plain);
        return;
    }
    if (p->last_int && near < plain >> 8 && near != 1)
        buf_put_varint(&p->body, near << 1 | 1);
    else
        buf_put_varint(&p->body, plain << 1);
    if (plain >> 32)
        p->last_int = v;
}

static void pack_put_float(struct nm_pool *p, double v)
{
    uint64_t bits, turned;

    memcpy(&bits, &v, sizeof bits);
    turned = __builtin_bswap64(bits);
    /* A float often repeats the previous one, for example a score and the norm of scores.
     */
    if (turned && turned == p->last_float) {
        buf_put_varint(&p->body, FLOAT_AGAIN);
        return;
    }
    if (turned == FLOAT_AGAIN || turned == FLOAT_ODD)
        buf_put_varint(&p->body, FLOAT_ODD);
    buf_put_varint(&p->body, turned);
    if (turned)
        p->last_float = turned;
}

/* ---- texts ------------------------------------------------------------------------- */
/* The value of each hexadecimal digit, plus one. Upper case is missing, because the
 * decoder writes lower case. */
static const uint8_t hex_digits[256] = {
    ['0'] = 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, ['a'] = 11, 12, 13, 14, 15, 16,
};

/* Parses a text of NM_UUID_LEN bytes. */
static bool uuid_parse(const char *s, uint8_t out[16])
{
    for (size_t n = 0; n < 16; n++, s += 2) {
        uint8_t high, low;

        if ((n == 4 || n == 6 || n == 8 || n == 10) && *s++ != '-')
            return false;
        high = hex_digits[(uint8_t)s[0]];
        low = hex_digits[(uint8_t)s[1]];
        if (!high || !low)
            return false;
        out[n] = (uint8_t)((high - 1) << 4 | (low - 1));
    }
    return true;
}

/* Splits a text such as "web.api[7]": returns the length of "web.api" and stores the
 * number in *ret. Returns 0 for texts of another form. */
static size_t text_split_number(const char *s, size_t n, uint32_t *ret)
{
    size_t at = n - 1, digits;
    uint64_t v = 0;

    if (n < 4 || s[at] != ']')
        return 0;
    while (at > 0 && s[at - 1] >= '0' && s[at - 1] <= '9')
        at--;
    digits = n - 1 - at;
    if (digits == 0 || digits > 9 || at < 2 || s[at - 1] != '[' ||
        (digits > 1 && s[at] == '0'))
        return 0;
    for (size_t i = at; i < n - 1; i++)
        v = v * 10 + (uint64_t)(s[i] - '0');
    *ret = (uint32_t)v;
    return at - 1;
}

/* Adds a pooled text to the object's list of texts, unless it is already there, and
 * returns its position. If `held` is true, the list takes over the caller's reference. */
static uint32_t pack_add_shared(struct nm_pool *p, struct pool_text *t, bool held)
{
    if (t->mark == p->mark) { /* the list already has a reference */
        if (held)
            pool_text_unref(p, t);
        return t->at;
    }
    if (!held)
        t->refs++;
    t->mark = p->mark;
    t->at = p->count++;
    buf_put_varint(&p->head, t->id);
    return t->at;
}

static void pack_put_text(struct nm_pool *p, const char *s)
{
    size_t n = strlen(nm_s(s)), base;
    struct pool_text *t;
    uint8_t id[16];
    uint32_t number;

    /* If other objects refer to this ID of a node or an evaluation, it is already in the
     * pool. */
    if (n == NM_UUID_LEN && (t = pool_find(p, s)) != NULL) {
        buf_put_varint(&p->body, TEXT_SHARED + pack_add_shared(p, t, false));
    } else if (n == NM_UUID_LEN && uuid_parse(s, id)) {
        buf_put_varint(&p->body, TEXT_UUID);
        nm_buf_put(&p->body, id, sizeof id);
    } else if (n && n <= TEXT_SHARED_MAX &&
               (base = text_split_number(s, n, &number)) != 0) {
        char text[TEXT_SHARED_MAX + 1];

        memcpy(text, s, base);
        text[base] = '\0';
        buf_put_varint(&p->body, TEXT_NUMBERED);
        buf_put_varint(&p->body, pack_add_shared(p, pool_text_ref(p, text), true));
        buf_put_varint(&p->body, number);
    } else if (n && n <= TEXT_SHARED_MAX) {
        buf_put_varint(&p->body,
                       TEXT_SHARED + pack_add_shared(p, pool_text_ref(p, s), true));
    } else {
        buf_put_varint(&p->body, TEXT_PLAIN);
        buf_put_varint(&p->body, n);
        nm_buf_put(&p->body, nm_s(s), n);
    }
}

/* ---- values ------------------------------------------------------------------------ */
static void pack_put_object(struct nm_pool *p, const struct nomad_schema *s,
                            const void *obj);

static void pack_put_strings(struct nm_pool *p, const nomad_strings *l)
{
    buf_put_varint(&p->body, l->n);
    for (uint32_t i = 0; i < l->n; i++)
        pack_put_text(p, l->v[i]);
}

static void pack_put_objects(struct nm_pool *p, const struct nomad_schema *s, uint32_t n,
                             void *const *v)
{
    for (uint32_t i = 0; i < n; i++) {
        nm_buf_putc(&p->body, v[i] != NULL);
        if (v[i])
            pack_put_object(p, s, v[i]);
    }
}

static void pack_put_map_value(struct nm_pool *p, const struct nomad_field *f,
                               const void *map, uint32_t i)
{
    switch (f->kind) {
    case NOMAD_MAP:
        pack_put_text(p, ((const nomad_map *)map)->v[i]);
        break;
    case NM_K_FLOATMAP:
        pack_put_float(p, ((const nm_float_map *)map)->v[i]);
        break;
    case NM_K_STRINGSMAP:
        pack_put_strings(p, &((const nm_strings_map *)map)->v[i]);
        break;
    case NM_K_DICT:
        pack_put_objects(p, f->sub, 1, &((const nm_dict *)map)->v[i]);
        break;
    case NM_K_DICTLIST: {
        const nm_list *l = &((const nm_dict_list *)map)->v[i];

        buf_put_varint(&p->body, l->n);
        pack_put_objects(p, f->sub, l->n, l->v);
        break;
    }
    default: /* INTMAP, UINTMAP, BOOLMAP */
        pack_put_int(p, ((const nm_int_map *)map)->v[i]);
    }
}

static void pack_put_value(struct nm_pool *p, const struct nomad_field *f, const void *v)
{
    struct nm_buf *b = &p->body;

    switch (f->kind) {
    case NOMAD_BOOL:
        nm_buf_putc(b, *(const bool *)v);
        return;
    case NOMAD_INT:
    case NOMAD_DURATION:
        pack_put_int(p, *(const int64_t *)v);
        return;
    case NOMAD_UINT:
        buf_put_varint(b, *(const uint64_t *)v);
        return;
    case NOMAD_FLOAT:
        pack_put_float(p, *(const double *)v);
        return;
    case NM_K_TIME: {
        const struct nm_time *t = v;

        pack_put_int(p, t->sec);
        pack_put_int(p, t->nsec);
        pack_put_int(p, t->zone_min);
        return;
    }
    case NOMAD_STRING:
        pack_put_text(p, *(const char *const *)v);
        return;
    case NM_K_BYTES:
        buf_put_varint(b, ((const nm_bytes *)v)->n);
        nm_buf_put(b, ((const nm_bytes *)v)->p, ((const nm_bytes *)v)->n);
        return;
    case NOMAD_STRINGS:
        pack_put_strings(p, v);
        return;
    case NM_K_INTS:
        buf_put_varint(b, ((const nm_ints *)v)->n);
        for (uint32_t i = 0; i < ((const nm_ints *)v)->n; i++)
            pack_put_int(p, ((const nm_ints *)v)->v[i]);
        return;
    case NM_K_ANY: {
        struct nm_buf text = { 0 };

        nm_value_to_json(*(struct nm_value *const *)v, &text);
        buf_put_varint(b, text.n);
        nm_buf_put(b, text.p, text.n);
        nm_buf_done(&text);
        return;
    }
    case NOMAD_BLOCK:
    case NM_K_EMBED:
        pack_put_object(p, f->sub, f->kind == NM_K_EMBED ? v : *(void *const *)v);
        return;
    case NOMAD_BLOCKS:
        buf_put_varint(b, ((const nm_list *)v)->n);
        pack_put_objects(p, f->sub, ((const nm_list *)v)->n, ((const nm_list *)v)->v);
        return;
    default: { /* every map begins with its count and keys */
        const nomad_map *m = v;

        buf_put_varint(b, m->n);
        for (uint32_t i = 0; i < m->n; i++) {
            pack_put_text(p, m->k[i]);
            pack_put_map_value(p, f, v, i);
        }
    }
    }
}

/* Returns true if the member needs no space. An empty list is not absent: it differs from
 * nil. */
static bool member_is_absent(const struct nm_member *m, const void *v)
{
    return m->flags & NM_C_REF || nm_member_is_blank(m, v) ||
           (m->kind == NOMAD_BLOCK && !*(void *const *)v);
}

static void pack_put_object(struct nm_pool *p, const struct nomad_schema *s,
                            const void *obj)
{
    const struct nm_layout *l = nm_layout_of(s);
    uint32_t last = 0;

    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = nm_row(s, i);
        struct nm_member m = l ? l->members[i]
                               : (struct nm_member){ .offset = (uint16_t)f->offset,
                                                     .kind = (uint8_t)f->kind };
        const void *v = NM_CAT_OFFSET(obj, &m);
        bool set = l && nm_has_bit(obj, i), empty = member_is_absent(&m, v);
        size_t before = p->body.n, begin;

        if (empty && !set)
            continue;
        buf_put_varint(&p->body,
                       (uint64_t)(i + 1 - last) << 2 | (uint64_t)empty << 1 | set);
        begin = p->body.n;
        if (!empty)
            pack_put_value(p, f, v);
        /* An embedded or VALUE object without any member takes no space. */
        if (!set && (m.kind == NM_K_EMBED || m.flags & NM_C_VALUE) &&
            p->body.n == begin + 1) {
            p->body.n = before;
            continue;
        }
        last = i + 1;
    }
    nm_buf_putc(&p->body, 0);
}

uint8_t *pack_block_new(struct nm_pool *p, const struct nm_buf *list, uint32_t count,
                        const void *body, size_t n)
{
    uint8_t number[UINT_MAX_BYTES], *ret, *at;
    size_t digits = varint_write(number, count);
    uint32_t length = (uint32_t)(sizeof length + digits + list->n + n);

    ret = at = nm_slab_get(p->blocks, length);
    memcpy(at, &length, sizeof length);
    at += sizeof length;
    memcpy(at, number, digits);
    at += digits;
    if (list->n)
        memcpy(at, list->p, list->n);
    memcpy(at + list->n, body, n);
    return ret;
}

uint8_t *nm_pack(struct nm_pool *p, const struct nomad_schema *s, const void *obj)
{
    nm_buf_clear(&p->body);
    nm_buf_clear(&p->head);
    p->mark++;
    p->count = 0;
    p->last_float = 0;
    p->last_int = 0;
    pack_put_object(p, s, obj);
    return pack_block_new(p, &p->head, p->count, p->body.p, p->body.n);
}

void nm_pack_free(struct nm_pool *p, uint8_t *packed)
{
    struct unpacker u;

    if (!packed)
        return;
    u = unpack_begin(packed);
    for (uint32_t n = unpack_count(&u); n; n--)
        pool_text_unref(p, p->text[unpack_uint(&u)]);
    nm_slab_put(p->blocks, packed, (size_t)(u.end - packed));
}

/* ---- files ------------------------------------------------------------------------- */
void nm_pack_save_begin(struct nm_pack_saver *sv, struct nm_pool *p)
{
    *sv = (struct nm_pack_saver){ .pool = p, .mark = ++p->saves };
}

static uint32_t saver_number_text(struct nm_pack_saver *sv, struct pool_text *t)
{
    size_t n;

    if (t->saved == sv->mark)
        return t->saved_at;
    n = strlen(t->s);
    t->saved = sv->mark;
    t->saved_at = sv->n++;
    buf_put_varint(&sv->texts, n);
    nm_buf_put(&sv->texts, t->s, n);
    return t->saved_at;
}

void nm_pack_save(struct nm_pack_saver *sv, const uint8_t *packed, struct nm_buf *out)
{
    struct unpacker u = unpack_begin(packed);
    uint32_t n = unpack_count(&u);
    struct nm_buf *b = &sv->one;

    nm_buf_clear(b);
    buf_put_varint(b, n);
    for (; n; n--)
        buf_put_varint(b, saver_number_text(sv, sv->pool->text[unpack_uint(&u)]));
    buf_put_varint(out, b->n + (size_t)(u.end - u.p));
    nm_buf_put(out, b->p, b->n);
    nm_buf_put(out, u.p, (size_t)(u.end - u.p));
}

static void buf_put_unshared_text(struct nm_buf *b, const char *s)
{
    size_t n = strlen(s);
    uint8_t id[16];

    if (n == NM_UUID_LEN && uuid_parse(s, id)) {
        buf_put_varint(b, TEXT_UUID);
        nm_buf_put(b, id, sizeof id);
        return;
    }
    buf_put_varint(b, TEXT_PLAIN);
    buf_put_varint(b, n);
    nm_buf_put(b, s, n);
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
    for (const struct nm_pack_member *m = members; m < members + n; m++) {
        if (m->text ? !*m->text : !m->number)
            continue;
        assert(m->row >= last);
        buf_put_varint(body, (uint64_t)(m->row + 1 - last) << 2);
        last = m->row + 1;
        if (!m->text) {
            buf_put_varint(body, m->number);
        } else if (m->is_pooled) {
            buf_put_varint(
                list, saver_number_text(sv, NM_CONTAINER(m->text, struct pool_text, s)));
            buf_put_varint(body, TEXT_SHARED + count++);
        } else {
            buf_put_unshared_text(body, m->text);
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
