/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, looks up and compares free-form values (struct nm_value), which are allocated
 * in an arena. */
#include "model/value.h"

#include <math.h>

#include "model/walk.h"

static struct nm_value *value_new(struct nm_arena *a, enum nm_value_type type)
{
    struct nm_value *v = NM_GET(a, struct nm_value);

    v->type = type;
    return v;
}

struct nm_value *nm_value_null(struct nm_arena *a)
{
    return value_new(a, NM_NULL);
}

struct nm_value *nm_value_bool(struct nm_arena *a, bool b)
{
    struct nm_value *v = value_new(a, NM_BOOL);

    v->b = b;
    return v;
}

struct nm_value *nm_value_int(struct nm_arena *a, int64_t i)
{
    struct nm_value *v = value_new(a, NM_INT);

    v->i = i;
    return v;
}

struct nm_value *nm_value_float(struct nm_arena *a, double f)
{
    struct nm_value *v = value_new(a, NM_FLOAT);

    v->f = f;
    return v;
}

struct nm_value *nm_value_strn(struct nm_arena *a, const char *s, size_t n)
{
    struct nm_value *v = value_new(a, NM_STRING);

    v->s = nm_arena_strn(a, s, n);
    v->len = n;
    return v;
}

struct nm_value *nm_value_str(struct nm_arena *a, const char *s)
{
    return nm_value_strn(a, nm_s(s), strlen(nm_s(s)));
}

struct nm_value *nm_value_list(struct nm_arena *a)
{
    return value_new(a, NM_LIST);
}

struct nm_value *nm_value_map(struct nm_arena *a)
{
    return value_new(a, NM_MAP);
}

/* A map with at least this capacity has a hash index: an array that follows its keys in
 * memory and has twice as many slots. A slot contains the number of a member, counted
 * from 1, or 0 if it is free. A map whose arrays were allocated elsewhere has no index.
 */
#define INDEXED 32u

static uint32_t *map_slots(const struct nm_value *map)
{
    return map->cap >= INDEXED ? (uint32_t *)(map->k + map->cap) : NULL;
}

/* Returns the slot of the key, or the free slot where it belongs. */
static uint32_t *map_find_slot(const struct nm_value *map, uint32_t *places,
                               const char *key)
{
    size_t mask = map->cap * 2 - 1, i = nm_hash_text(key, strlen(key)) & mask;

    while (places[i] && (places[i] > map->n || strcmp(map->k[places[i] - 1], key) != 0))
        i = (i + 1) & mask;
    return &places[i];
}

static void value_grow(struct nm_arena *a, struct nm_value *v, bool keys)
{
    size_t cap = 4;
    struct nm_value **items;
    const char **k;

    if (v->n < v->cap)
        return;
    while (cap <= v->n)
        cap *= 2;
    items = NM_GET_N(a, cap, struct nm_value *);
    if (v->n)
        memcpy(items, v->v, v->n * sizeof *items);
    v->v = items;
    v->cap = cap;
    if (!keys)
        return;
    k = NM_GET_N(a, cap >= INDEXED ? cap * 2 : cap, const char *);
    if (v->n)
        memcpy(k, v->k, v->n * sizeof *k);
    v->k = k;
    for (uint32_t i = 0; map_slots(v) && i < v->n; i++)
        *map_find_slot(v, map_slots(v), k[i]) = i + 1;
}

void nm_value_add(struct nm_arena *a, struct nm_value *list, struct nm_value *item)
{
    assert(list->type == NM_LIST);
    value_grow(a, list, false);
    list->v[list->n++] = item;
}

static struct nm_value **map_find_member(const struct nm_value *map, const char *key)
{
    uint32_t *places = map_slots(map), i;

    if (places) {
        i = *map_find_slot(map, places, key);
        return i ? &map->v[i - 1] : NULL;
    }
    for (size_t k = 0; k < map->n; k++)
        if (!strcmp(map->k[k], key))
            return &map->v[k];
    return NULL;
}

void nm_value_put(struct nm_arena *a, struct nm_value *map, const char *key,
                  struct nm_value *val)
{
    struct nm_value **at = map_find_member(map, key);

    assert(map->type == NM_MAP);
    if (at) {
        *at = val;
        return;
    }
    value_grow(a, map, true);
    map->k[map->n] = nm_arena_str(a, key);
    map->v[map->n++] = val;
    if (map_slots(map))
        *map_find_slot(map, map_slots(map), key) = (uint32_t)map->n;
}

struct nm_value *nm_value_get(const struct nm_value *map, const char *key)
{
    struct nm_value **at = map && map->type == NM_MAP ? map_find_member(map, key) : NULL;

    return at ? *at : NULL;
}

const char *nm_value_get_str(const struct nm_value *map, const char *key,
                             const char *dflt)
{
    const struct nm_value *v = nm_value_get(map, key);

    return v && v->type == NM_STRING ? v->s : dflt;
}

int64_t nm_float_to_int(double f)
{
    return f >= -0x1p63 && f < 0x1p63 ? (int64_t)f
                                      : INT64_MIN; /* as the processor's conversion */
}

int64_t nm_value_get_int(const struct nm_value *map, const char *key, int64_t dflt)
{
    const struct nm_value *v = nm_value_get(map, key);

    return v && v->type == NM_INT     ? v->i
           : v && v->type == NM_FLOAT ? nm_float_to_int(v->f)
                                      : dflt;
}

bool nm_value_equal(const struct nm_value *a, const struct nm_value *b)
{
    if (a->type != b->type) {
        if (a->type == NM_INT && b->type == NM_FLOAT)
            return (double)a->i == b->f;
        if (a->type == NM_FLOAT && b->type == NM_INT)
            return a->f == (double)b->i;
        return false;
    }
    switch (a->type) {
    case NM_NULL:
        return true;
    case NM_BOOL:
        return a->b == b->b;
    case NM_INT:
        return a->i == b->i;
    case NM_FLOAT:
        return a->f == b->f;
    case NM_STRING:
        return a->len == b->len && !memcmp(a->s, b->s, a->len);
    case NM_LIST:
        if (a->n != b->n)
            return false;
        for (size_t i = 0; i < a->n; i++)
            if (!nm_value_equal(a->v[i], b->v[i]))
                return false;
        return true;
    case NM_MAP:
        if (a->n != b->n)
            return false;
        for (size_t i = 0; i < a->n; i++) {
            const struct nm_value *other = nm_value_get(b, a->k[i]);
            if (!other || !nm_value_equal(a->v[i], other))
                return false;
        }
        return true;
    }
    return false;
}

struct nm_value *nm_value_copy(struct nm_arena *a, const struct nm_value *v)
{
    struct nm_value *out;

    if (v->type == NM_STRING)
        return nm_value_strn(a, v->s, v->len);
    out = value_new(a, v->type);
    if (v->type == NM_LIST)
        for (size_t i = 0; i < v->n; i++)
            nm_value_add(a, out, nm_value_copy(a, v->v[i]));
    else if (v->type == NM_MAP)
        for (size_t i = 0; i < v->n; i++)
            nm_value_put(a, out, v->k[i], nm_value_copy(a, v->v[i]));
    else
        *out = *v;
    return out;
}

void nm_value_to_json(const struct nm_value *v, struct nm_buf *out)
{
    switch (v->type) {
    case NM_NULL:
        nm_buf_puts(out, "null");
        return;
    case NM_BOOL:
        nm_buf_puts(out, v->b ? "true" : "false");
        return;
    case NM_INT:
        nm_buf_printf(out, "%lld", (long long)v->i);
        return;
    case NM_FLOAT:
        nm_json_float(out, v->f);
        return;
    case NM_STRING:
        nm_json_string(out, v->s, v->len);
        return;
    case NM_LIST:
        nm_buf_putc(out, '[');
        for (size_t i = 0; i < v->n; i++) {
            if (i)
                nm_buf_putc(out, ',');
            nm_value_to_json(v->v[i], out);
        }
        nm_buf_putc(out, ']');
        return;
    case NM_MAP:
        nm_buf_putc(out, '{');
        for (size_t i = 0; i < v->n; i++) {
            if (i)
                nm_buf_putc(out, ',');
            nm_json_string(out, v->k[i], strlen(v->k[i]));
            nm_buf_putc(out, ':');
            nm_value_to_json(v->v[i], out);
        }
        nm_buf_putc(out, '}');
    }
}
