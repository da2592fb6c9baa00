/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the types of template values, their constructors, and the order of map keys. */
#include <math.h>

#include "template/internal.h"

const struct template_type template_t_none = { .name = "<nil>", .kind = TEMPLATE_NONE };
const struct template_type template_t_any = { .name = "interface {}",
                                              .kind = TEMPLATE_NIL };
const struct template_type template_t_bool = { .name = "bool", .kind = TEMPLATE_BOOL };
const struct template_type template_t_int = { .name = "int", .kind = TEMPLATE_INT };
const struct template_type template_t_int64 = { .name = "int64", .kind = TEMPLATE_INT };
const struct template_type template_t_uint64 = { .name = "uint64",
                                                 .kind = TEMPLATE_UINT };
const struct template_type template_t_uint8 = { .name = "uint8", .kind = TEMPLATE_UINT };
const struct template_type template_t_float = { .name = "float64",
                                                .kind = TEMPLATE_FLOAT };
const struct template_type template_t_complex = { .name = "complex128",
                                                  .kind = TEMPLATE_COMPLEX };
const struct template_type template_t_string = { .name = "string",
                                                 .kind = TEMPLATE_STRING };
const struct template_type template_t_list = { .name = "[]interface {}",
                                               .kind = TEMPLATE_LIST };
const struct template_type template_t_strings = { .name = "[]string",
                                                  .kind = TEMPLATE_LIST,
                                                  .elem = &template_t_string };
const struct template_type template_t_map = { .name = "map[string]interface {}",
                                              .kind = TEMPLATE_MAP };
const struct template_type template_t_string_map = { .name = "map[string]string",
                                                     .kind = TEMPLATE_MAP,
                                                     .elem = &template_t_string };
const struct template_type template_t_any_map = { .name = "map[interface {}]interface {}",
                                                  .kind = TEMPLATE_MAP,
                                                  .key = &template_t_any };

const struct template_value template_none = { .type = &template_t_none };
const struct template_value template_nil = { .type = &template_t_any };
const struct template_value template_true = { .type = &template_t_bool, .b = true };
const struct template_value template_false = { .type = &template_t_bool, .b = false };
const struct template_value template_empty = { .type = &template_t_string,
                                               .s = "",
                                               .len = 0 };

struct template_value *template_value_new(struct nm_arena *arena,
                                          const struct template_type *type)
{
    struct template_value *value = NM_GET(arena, struct template_value);

    value->type = type;
    return value;
}

const struct template_value *template_int(struct nm_arena *arena, int64_t i)
{
    struct template_value *value = template_value_new(arena, &template_t_int);

    value->i = i;
    return value;
}

const struct template_value *template_int64(struct nm_arena *arena, int64_t i)
{
    struct template_value *value = template_value_new(arena, &template_t_int64);

    value->i = i;
    return value;
}

const struct template_value *template_uint(struct nm_arena *arena, uint64_t u)
{
    struct template_value *value = template_value_new(arena, &template_t_uint64);

    value->u = u;
    return value;
}

const struct template_value *template_float(struct nm_arena *arena, double f)
{
    struct template_value *value = template_value_new(arena, &template_t_float);

    value->f = f;
    return value;
}

const struct template_value *template_bool(bool b)
{
    return b ? &template_true : &template_false;
}

const struct template_value *template_strn(struct nm_arena *arena, const char *text,
                                           size_t length)
{
    struct template_value *value;

    if (length == 0)
        return &template_empty;
    value = template_value_new(arena, &template_t_string);
    value->s = nm_arena_strn(arena, text, length);
    value->len = length;
    return value;
}

const struct template_value *template_str(struct nm_arena *arena, const char *text)
{
    return template_strn(arena, nm_s(text), strlen(nm_s(text)));
}

static void value_grow(struct nm_arena *arena, struct template_value *value, bool keys)
{
    size_t cap = value->cap ? value->cap * 2 : 4;
    const struct template_value **items;

    if (value->n < value->cap)
        return;
    items = NM_GET_N(arena, cap, const struct template_value *);
    if (value->n)
        memcpy(items, value->v, value->n * sizeof *items);
    value->v = items;
    if (keys) {
        items = NM_GET_N(arena, cap, const struct template_value *);
        if (value->n)
            memcpy(items, value->k, value->n * sizeof *items);
        value->k = items;
    }
    value->cap = cap;
}

void template_list_add(struct nm_arena *arena, struct template_value *list,
                       const struct template_value *item)
{
    value_grow(arena, list, false);
    list->v[list->n++] = item->type->kind == TEMPLATE_NONE ? &template_nil : item;
}

void template_map_put_key(struct nm_arena *arena, struct template_value *map,
                          const struct template_value *key,
                          const struct template_value *value)
{
    value_grow(arena, map, true);
    if (map->n && template_key_compare(map->k[map->n - 1], key) >= 0)
        map->unsorted = true;
    map->k[map->n] = key;
    map->v[map->n++] = value->type->kind == TEMPLATE_NONE ? &template_nil : value;
}

void template_map_put(struct nm_arena *arena, struct template_value *map, const char *key,
                      const struct template_value *value)
{
    template_map_put_key(arena, map, template_str(arena, key), value);
}

static int key_rank(const struct template_value *value)
{
    switch (value->type->kind) {
    case TEMPLATE_NONE:
    case TEMPLATE_NIL:
        return 0;
    case TEMPLATE_BOOL:
        return 1;
    case TEMPLATE_INT:
    case TEMPLATE_UINT:
    case TEMPLATE_FLOAT:
        return 2;
    case TEMPLATE_STRING:
        return 3;
    default:
        return 4;
    }
}

static double key_to_double(const struct template_value *value)
{
    return value->type->kind == TEMPLATE_INT    ? (double)value->i
           : value->type->kind == TEMPLATE_UINT ? (double)value->u
                                                : value->f;
}

int template_key_compare(const struct template_value *left,
                         const struct template_value *right)
{
    int ra = key_rank(left), rb = key_rank(right), r;

    if (ra != rb)
        return ra - rb;
    switch (ra) {
    case 1:
        return (int)left->b - (int)right->b;
    case 2:
        if (left->type->kind == TEMPLATE_INT && right->type->kind == TEMPLATE_INT)
            return left->i < right->i ? -1 : left->i > right->i;
        return key_to_double(left) < key_to_double(right)
                   ? -1
                   : key_to_double(left) > key_to_double(right);
    case 3:
        r = memcmp(left->s, right->s, NM_MIN(left->len, right->len));
        return r ? r : left->len < right->len ? -1 : left->len > right->len;
    default:
        return 0;
    }
}

struct template_value_pair {
    const struct template_value *k, *v;
    size_t order;
};

static int pair_compare(const void *pa, const void *pb)
{
    const struct template_value_pair *a = pa, *b = pb;
    int r = template_key_compare(a->k, b->k);

    return r ? r : a->order < b->order ? -1 : 1;
}

void template_map_done(struct template_value *map)
{
    struct template_value_pair *p;
    size_t n = 0;

    if (!map->unsorted || map->type->kind != TEMPLATE_MAP)
        return;
    p = nm_realloc(NULL, map->n, sizeof *p);
    for (size_t i = 0; i < map->n; i++)
        p[i] = (struct template_value_pair){ map->k[i], map->v[i], i };
    qsort(p, map->n, sizeof *p, pair_compare);
    for (size_t i = 0; i < map->n; i++) {
        if (i + 1 < map->n && template_key_compare(p[i].k, p[i + 1].k) == 0)
            continue;
        map->k[n] = p[i].k;
        map->v[n++] = p[i].v;
    }
    map->n = n;
    map->unsorted = false;
    free(p);
}

const struct template_value *template_map_get_key(const struct template_value *map,
                                                  const struct template_value *key)
{
    size_t lo = 0, hi = map->n;

    if (map->type->kind == TEMPLATE_STRUCT || map->unsorted) {
        for (size_t i = map->n; i-- > 0;)
            if (template_key_compare(map->k[i], key) == 0)
                return map->v[i];
        return NULL;
    }
    while (lo < hi) {
        size_t mid = lo + (hi - lo) / 2;
        int r = template_key_compare(map->k[mid], key);

        if (r == 0)
            return map->v[mid];
        if (r < 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    return NULL;
}

static bool type_accepts(const struct template_type *type, gtv value)
{
    if (!type || type->kind == TEMPLATE_NIL)
        return true;
    if (type->kind == TEMPLATE_STRUCT) /* the zero value of a struct lacks its members */
        return value->type == type && value->n > 0;
    if (type->kind == TEMPLATE_LIST || type->kind == TEMPLATE_MAP)
        return value->type == type;
    return value->type->kind == type->kind;
}

static bool map_check_member(struct template_call *call, gtv map, gtv key, gtv value)
{
    if (!type_accepts(map->type->key ? map->type->key : &template_t_string, key))
        return template_call_fail(call, "cannot use %s as a key of %s",
                                  template_type_name(key), template_type_name(map));
    if (!type_accepts(map->type->elem, value))
        return template_call_fail(call, "cannot use %s as a value of %s",
                                  template_type_name(value), template_type_name(map));
    return true;
}

bool template_call_map_set(struct template_call *call, struct template_value *map,
                           gtv key, gtv value)
{
    size_t at = 0, end, moved;

    if (!map_check_member(call, map, key, value))
        return false;
    template_map_done(map);
    for (end = map->n; at < end;) {
        size_t middle = at + (end - at) / 2;

        if (template_key_compare(map->k[middle], key) < 0)
            at = middle + 1;
        else
            end = middle;
    }
    moved = (map->n - at) * sizeof *map->k;
    if (at == map->n || template_key_compare(map->k[at], key) != 0) {
        value_grow(call->arena, map, true);
        memmove(map->k + at + 1, map->k + at, moved);
        memmove(map->v + at + 1, map->v + at, moved);
        map->n++;
    }
    map->k[at] = key;
    map->v[at] = value->type->kind == TEMPLATE_NONE ? &template_nil : value;
    return template_call_has_time(call, moved + template_value_size(key)) &&
           template_call_reserve(call, 0);
}

size_t template_value_size(const struct template_value *value)
{
    if (value->type->kind == TEMPLATE_LIST || value->type->kind == TEMPLATE_MAP)
        return value->n * 4 * sizeof *value->v; /* a copy grows by doubling */
    return value->type->kind == TEMPLATE_STRING ? value->len : 0;
}

const struct template_value *template_map_get(const struct template_value *map,
                                              const char *key)
{
    struct template_value value = { .type = &template_t_string,
                                    .s = key,
                                    .len = strlen(key) };

    return map->type->kind == TEMPLATE_MAP || map->type->kind == TEMPLATE_STRUCT
               ? template_map_get_key(map, &value)
               : NULL;
}

bool template_is_true(const struct template_value *value)
{
    switch (value->type->kind) {
    case TEMPLATE_NONE:
    case TEMPLATE_NIL:
        return false;
    case TEMPLATE_BOOL:
        return value->b;
    case TEMPLATE_INT:
        return value->i != 0;
    case TEMPLATE_UINT:
        return value->u != 0;
    case TEMPLATE_FLOAT:
        return value->f < 0 || value->f > 0 || isnan(value->f);
    case TEMPLATE_COMPLEX:
        return value->re < 0 || value->re > 0 || value->im < 0 || value->im > 0;
    case TEMPLATE_STRING:
        return value->len > 0;
    case TEMPLATE_LIST:
    case TEMPLATE_MAP:
        return value->n > 0;
    case TEMPLATE_STRUCT:
        return true;
    }
    return false;
}

bool template_is_nil(const struct template_value *value)
{
    return value->type->kind == TEMPLATE_NONE || value->type->kind == TEMPLATE_NIL;
}

const char *template_type_name(const struct template_value *value)
{
    return value->type->name;
}

gtv template_zero_value(struct nm_arena *arena, const struct template_type *type)
{
    struct template_value *value;

    if (!type)
        return &template_nil;
    if (type->kind == TEMPLATE_STRING)
        return &template_empty;
    value = template_value_new(arena, type);
    for (const char *const *name = type->text_members; name && *name; name++)
        template_map_put(arena, value, *name, &template_empty);
    return value;
}
