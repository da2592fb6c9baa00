/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the types of template values, their constructors, and the order of map keys. */
#include <math.h>

#include "tmpl/internal.h"

const struct gt_type gt_t_none = { .name = "<nil>", .kind = GT_NONE };
const struct gt_type gt_t_any = { .name = "interface {}", .kind = GT_NIL };
const struct gt_type gt_t_bool = { .name = "bool", .kind = GT_BOOL };
const struct gt_type gt_t_int = { .name = "int", .kind = GT_INT };
const struct gt_type gt_t_int64 = { .name = "int64", .kind = GT_INT };
const struct gt_type gt_t_uint64 = { .name = "uint64", .kind = GT_UINT };
const struct gt_type gt_t_uint8 = { .name = "uint8", .kind = GT_UINT };
const struct gt_type gt_t_float = { .name = "float64", .kind = GT_FLOAT };
const struct gt_type gt_t_complex = { .name = "complex128", .kind = GT_COMPLEX };
const struct gt_type gt_t_string = { .name = "string", .kind = GT_STRING };
const struct gt_type gt_t_list = { .name = "[]interface {}", .kind = GT_LIST };
const struct gt_type gt_t_strings = { .name = "[]string",
                                      .kind = GT_LIST,
                                      .elem = &gt_t_string };
const struct gt_type gt_t_map = { .name = "map[string]interface {}", .kind = GT_MAP };
const struct gt_type gt_t_string_map = { .name = "map[string]string",
                                         .kind = GT_MAP,
                                         .elem = &gt_t_string };
const struct gt_type gt_t_any_map = { .name = "map[interface {}]interface {}",
                                      .kind = GT_MAP,
                                      .key = &gt_t_any };

const struct gt_value gt_none = { .t = &gt_t_none };
const struct gt_value gt_nil = { .t = &gt_t_any };
const struct gt_value gt_true = { .t = &gt_t_bool, .b = true };
const struct gt_value gt_false = { .t = &gt_t_bool, .b = false };
const struct gt_value gt_empty = { .t = &gt_t_string, .s = "", .len = 0 };

struct gt_value *gt_value_new(struct nm_arena *a, const struct gt_type *t)
{
    struct gt_value *v = NM_GET(a, struct gt_value);

    v->t = t;
    return v;
}

const struct gt_value *gt_int(struct nm_arena *a, int64_t i)
{
    struct gt_value *v = gt_value_new(a, &gt_t_int);

    v->i = i;
    return v;
}

const struct gt_value *gt_int64(struct nm_arena *a, int64_t i)
{
    struct gt_value *v = gt_value_new(a, &gt_t_int64);

    v->i = i;
    return v;
}

const struct gt_value *gt_uint(struct nm_arena *a, uint64_t u)
{
    struct gt_value *v = gt_value_new(a, &gt_t_uint64);

    v->u = u;
    return v;
}

const struct gt_value *gt_float(struct nm_arena *a, double f)
{
    struct gt_value *v = gt_value_new(a, &gt_t_float);

    v->f = f;
    return v;
}

const struct gt_value *gt_bool(bool b)
{
    return b ? &gt_true : &gt_false;
}

const struct gt_value *gt_strn(struct nm_arena *a, const char *s, size_t n)
{
    struct gt_value *v;

    if (n == 0)
        return &gt_empty;
    v = gt_value_new(a, &gt_t_string);
    v->s = nm_arena_strn(a, s, n);
    v->len = n;
    return v;
}

const struct gt_value *gt_str(struct nm_arena *a, const char *s)
{
    return gt_strn(a, nm_s(s), strlen(nm_s(s)));
}

static void value_grow(struct nm_arena *a, struct gt_value *v, bool keys)
{
    size_t cap = v->cap ? v->cap * 2 : 4;
    const struct gt_value **items;

    if (v->n < v->cap)
        return;
    items = NM_GET_N(a, cap, const struct gt_value *);
    if (v->n)
        memcpy(items, v->v, v->n * sizeof *items);
    v->v = items;
    if (keys) {
        items = NM_GET_N(a, cap, const struct gt_value *);
        if (v->n)
            memcpy(items, v->k, v->n * sizeof *items);
        v->k = items;
    }
    v->cap = cap;
}

void gt_list_add(struct nm_arena *a, struct gt_value *list, const struct gt_value *item)
{
    value_grow(a, list, false);
    list->v[list->n++] = item->t->kind == GT_NONE ? &gt_nil : item;
}

void gt_map_put_key(struct nm_arena *a, struct gt_value *map, const struct gt_value *key,
                    const struct gt_value *v)
{
    value_grow(a, map, true);
    if (map->n && gt_key_compare(map->k[map->n - 1], key) >= 0)
        map->unsorted = true;
    map->k[map->n] = key;
    map->v[map->n++] = v->t->kind == GT_NONE ? &gt_nil : v;
}

void gt_map_put(struct nm_arena *a, struct gt_value *map, const char *key,
                const struct gt_value *v)
{
    gt_map_put_key(a, map, gt_str(a, key), v);
}

static int key_rank(const struct gt_value *v)
{
    switch (v->t->kind) {
    case GT_NONE:
    case GT_NIL:
        return 0;
    case GT_BOOL:
        return 1;
    case GT_INT:
    case GT_UINT:
    case GT_FLOAT:
        return 2;
    case GT_STRING:
        return 3;
    default:
        return 4;
    }
}

static double key_to_double(const struct gt_value *v)
{
    return v->t->kind == GT_INT    ? (double)v->i
           : v->t->kind == GT_UINT ? (double)v->u
                                   : v->f;
}

int gt_key_compare(const struct gt_value *a, const struct gt_value *b)
{
    int ra = key_rank(a), rb = key_rank(b), r;

    if (ra != rb)
        return ra - rb;
    switch (ra) {
    case 1:
        return (int)a->b - (int)b->b;
    case 2:
        if (a->t->kind == GT_INT && b->t->kind == GT_INT)
            return a->i < b->i ? -1 : a->i > b->i;
        return key_to_double(a) < key_to_double(b) ? -1
                                                   : key_to_double(a) > key_to_double(b);
    case 3:
        r = memcmp(a->s, b->s, NM_MIN(a->len, b->len));
        return r ? r : a->len < b->len ? -1 : a->len > b->len;
    default:
        return 0;
    }
}

struct pair {
    const struct gt_value *k, *v;
    size_t order;
};

static int pair_compare(const void *pa, const void *pb)
{
    const struct pair *a = pa, *b = pb;
    int r = gt_key_compare(a->k, b->k);

    return r ? r : a->order < b->order ? -1 : 1;
}

void gt_map_done(struct gt_value *map)
{
    struct pair *p;
    size_t n = 0;

    if (!map->unsorted || map->t->kind != GT_MAP)
        return;
    p = nm_realloc(NULL, map->n, sizeof *p);
    for (size_t i = 0; i < map->n; i++)
        p[i] = (struct pair){ map->k[i], map->v[i], i };
    qsort(p, map->n, sizeof *p, pair_compare);
    for (size_t i = 0; i < map->n; i++) {
        if (i + 1 < map->n && gt_key_compare(p[i].k, p[i + 1].k) == 0)
            continue;
        map->k[n] = p[i].k;
        map->v[n++] = p[i].v;
    }
    map->n = n;
    map->unsorted = false;
    free(p);
}

const struct gt_value *gt_map_get_key(const struct gt_value *map,
                                      const struct gt_value *key)
{
    size_t lo = 0, hi = map->n;

    if (map->t->kind == GT_STRUCT || map->unsorted) {
        for (size_t i = map->n; i-- > 0;)
            if (gt_key_compare(map->k[i], key) == 0)
                return map->v[i];
        return NULL;
    }
    while (lo < hi) {
        size_t mid = lo + (hi - lo) / 2;
        int r = gt_key_compare(map->k[mid], key);

        if (r == 0)
            return map->v[mid];
        if (r < 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    return NULL;
}

static bool type_accepts(const struct gt_type *type, gtv v)
{
    if (!type || type->kind == GT_NIL)
        return true;
    if (type->kind == GT_STRUCT) /* the zero value of a struct lacks its members */
        return v->t == type && v->n > 0;
    if (type->kind == GT_LIST || type->kind == GT_MAP)
        return v->t == type;
    return v->t->kind == type->kind;
}

static bool map_check_member(struct gt_call *c, gtv map, gtv key, gtv value)
{
    if (!type_accepts(map->t->key ? map->t->key : &gt_t_string, key))
        return gt_call_fail(c, "cannot use %s as a key of %s", gt_type_name(key),
                            gt_type_name(map));
    if (!type_accepts(map->t->elem, value))
        return gt_call_fail(c, "cannot use %s as a value of %s", gt_type_name(value),
                            gt_type_name(map));
    return true;
}

bool gt_call_map_set(struct gt_call *c, struct gt_value *map, gtv key, gtv value)
{
    size_t at = 0, end, moved;

    if (!map_check_member(c, map, key, value))
        return false;
    gt_map_done(map);
    for (end = map->n; at < end;) {
        size_t middle = at + (end - at) / 2;

        if (gt_key_compare(map->k[middle], key) < 0)
            at = middle + 1;
        else
            end = middle;
    }
    moved = (map->n - at) * sizeof *map->k;
    if (at == map->n || gt_key_compare(map->k[at], key) != 0) {
        value_grow(c->a, map, true);
        memmove(map->k + at + 1, map->k + at, moved);
        memmove(map->v + at + 1, map->v + at, moved);
        map->n++;
    }
    map->k[at] = key;
    map->v[at] = value->t->kind == GT_NONE ? &gt_nil : value;
    return gt_call_has_time(c, moved + gt_value_size(key)) && gt_call_reserve(c, 0);
}

size_t gt_value_size(const struct gt_value *v)
{
    if (v->t->kind == GT_LIST || v->t->kind == GT_MAP)
        return v->n * 4 * sizeof *v->v; /* a copy grows by doubling */
    return v->t->kind == GT_STRING ? v->len : 0;
}

const struct gt_value *gt_map_get(const struct gt_value *map, const char *key)
{
    struct gt_value k = { .t = &gt_t_string, .s = key, .len = strlen(key) };

    return map->t->kind == GT_MAP || map->t->kind == GT_STRUCT ? gt_map_get_key(map, &k)
                                                               : NULL;
}

bool gt_is_true(const struct gt_value *v)
{
    switch (v->t->kind) {
    case GT_NONE:
    case GT_NIL:
        return false;
    case GT_BOOL:
        return v->b;
    case GT_INT:
        return v->i != 0;
    case GT_UINT:
        return v->u != 0;
    case GT_FLOAT:
        return v->f < 0 || v->f > 0 || isnan(v->f);
    case GT_COMPLEX:
        return v->re < 0 || v->re > 0 || v->im < 0 || v->im > 0;
    case GT_STRING:
        return v->len > 0;
    case GT_LIST:
    case GT_MAP:
        return v->n > 0;
    case GT_STRUCT:
        return true;
    }
    return false;
}

bool gt_is_nil(const struct gt_value *v)
{
    return v->t->kind == GT_NONE || v->t->kind == GT_NIL;
}

const char *gt_type_name(const struct gt_value *v)
{
    return v->t->name;
}
