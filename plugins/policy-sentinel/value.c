/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the values of the Sentinel language: comparison, lists, maps, and conversion
 * from and to JSON and text. */
#include <ctype.h>
#include <math.h>
#include <stdio.h>

#include "internal.h"

const char *value_type_name(struct value v)
{
    static const char *const names[] = { "undefined", "null",   "bool", "int",
                                         "float",     "string", "list", "map",
                                         "func",      "func",   "rule", "import" };

    return names[v.type];
}

/* ---- comparison -------------------------------------------------------------------- */
static bool list_is_equal(struct run *r, const struct list *a, const struct list *b)
{
    if (a->n != b->n)
        return false;
    for (size_t i = 0; i < a->n; i++)
        if (!value_is_equal(r, a->v[i], b->v[i]))
            return false;
    return true;
}

static bool map_is_equal(struct run *r, const struct map *a, const struct map *b)
{
    if (a->n != b->n)
        return false;
    for (size_t i = 0; i < a->n; i++) {
        const struct value *v = map_find(r, b, a->k[i]);

        if (!v || !value_is_equal(r, a->v[i], *v))
            return false;
    }
    return true;
}

static double value_get_number(struct value v)
{
    return v.type == INT ? (double)v.i : v.f;
}

bool value_is_equal(struct run *r, struct value a, struct value b)
{
    run_step(r, NULL, 1);
    if ((a.type == INT || a.type == FLOAT) && (b.type == INT || b.type == FLOAT) &&
        a.type != b.type)
        return value_get_number(a) == value_get_number(b);
    if (a.type != b.type)
        return false;
    switch (a.type) {
    case UNDEFINED:
    case NULL_VALUE:
        return true;
    case BOOL:
        return a.b == b.b;
    case INT:
        return a.i == b.i;
    case FLOAT:
        return a.f == b.f;
    case STRING:
        run_step(r, NULL, a.s->n / 64);
        return a.s->n == b.s->n && !memcmp(a.s->s, b.s->s, a.s->n);
    case LIST:
        return a.list == b.list || list_is_equal(r, a.list, b.list);
    case MAP:
        return a.map == b.map || map_is_equal(r, a.map, b.map);
    default:
        return a.list == b.list; /* the same object */
    }
}

/* ---- collections ------------------------------------------------------------------- */
/* Returns a copy with twice the capacity. */
static struct value *values_grow(struct run *r, const struct value *v, size_t n,
                                 size_t room)
{
    struct value *more = run_alloc(r, room * sizeof *more);

    if (n)
        memcpy(more, v, n * sizeof *v);
    return more;
}

void list_add(struct run *r, struct list *l, struct value v)
{
    if (l->n == l->room) {
        l->room = l->room ? l->room * 2 : 4;
        l->v = values_grow(r, l->v, l->n, l->room);
    }
    l->v[l->n++] = v;
}

struct value value_new_list(struct run *r)
{
    return (struct value){ LIST, { .list = run_alloc(r, sizeof(struct list)) } };
}

struct value value_new_map(struct run *r)
{
    return (struct value){ MAP, { .map = run_alloc(r, sizeof(struct map)) } };
}

struct value *map_find(struct run *r, const struct map *m, struct value key)
{
    for (size_t i = 0; i < m->n; i++)
        if (value_is_equal(r, m->k[i], key))
            return &m->v[i];
    return NULL;
}

static void map_add(struct run *r, struct map *m, struct value key, struct value v)
{
    if (m->n == m->room) {
        size_t room = m->room ? m->room * 2 : 4;

        m->k = values_grow(r, m->k, m->n, room);
        m->v = values_grow(r, m->v, m->n, room);
        m->room = room;
    }
    m->k[m->n] = key;
    m->v[m->n++] = v;
}

void map_set(struct run *r, struct map *m, struct value key, struct value v)
{
    struct value *old = map_find(r, m, key);

    if (old)
        *old = v;
    else
        map_add(r, m, key, v);
}

struct value map_get_text(struct run *r, const struct map *m, const char *key)
{
    size_t n = strlen(key);

    run_step(r, NULL, m->n / 8);
    for (size_t i = 0; i < m->n; i++)
        if (m->k[i].type == STRING && m->k[i].s->n == n && !memcmp(m->k[i].s->s, key, n))
            return m->v[i];
    return (struct value){ 0 };
}

/* ---- text -------------------------------------------------------------------------- */
struct writer {
    struct run *run;
    char *p;
    size_t n, room;
};

static void writer_add(struct writer *w, const char *s, size_t n)
{
    if (!n)
        return;
    if (w->n + n > w->room) {
        size_t room = (w->n + n) * 2 + 64;
        char *p = run_alloc(w->run, room);

        if (w->n)
            memcpy(p, w->p, w->n);
        w->p = p;
        w->room = room;
    }
    memcpy(w->p + w->n, s, n);
    w->n += n;
}

static void writer_add_text(struct writer *w, const char *s)
{
    writer_add(w, s, strlen(s));
}

static void writer_add_value(struct writer *w, struct value v, bool inside);

static void writer_add_collection(struct writer *w, struct value v)
{
    const struct value *values = v.type == LIST ? v.list->v : v.map->v;
    size_t n = v.type == LIST ? v.list->n : v.map->n;

    writer_add_text(w, v.type == LIST ? "[" : "{");
    for (size_t i = 0; i < n; i++) {
        writer_add_text(w, i ? ", " : "");
        if (v.type == MAP) {
            writer_add_value(w, v.map->k[i], true);
            writer_add_text(w, ": ");
        }
        writer_add_value(w, values[i], true);
    }
    writer_add_text(w, v.type == LIST ? "]" : "}");
}

static void writer_add_value(struct writer *w, struct value v, bool inside)
{
    char text[64];

    run_step(w->run, NULL, 1);
    switch (v.type) {
    case BOOL:
        writer_add_text(w, v.b ? "true" : "false");
        break;
    case INT:
        snprintf(text, sizeof text, "%lld", (long long)v.i);
        writer_add_text(w, text);
        break;
    case FLOAT:
        snprintf(text, sizeof text, "%.15g", v.f);
        writer_add_text(w, text);
        break;
    case STRING:
        writer_add_text(w, inside ? "\"" : "");
        writer_add(w, v.s->s, v.s->n);
        writer_add_text(w, inside ? "\"" : "");
        break;
    case LIST:
    case MAP:
        writer_add_collection(w, v);
        break;
    default:
        writer_add_text(w, value_type_name(v));
    }
}

const struct text *value_to_text(struct run *r, struct value v)
{
    struct writer w = { .run = r };

    writer_add_value(&w, v, false);
    return run_text(r, w.p, w.n);
}

/* ---- JSON -------------------------------------------------------------------------- */
enum names { NAMES_API, NAMES_KEYS, NAMES_FREE };

static enum names member_get_names(const char *name)
{
    static const struct {
        const char *name;
        enum names names;
    } all[] = {
#define FREE(name) { name, NAMES_FREE },
#define KEYS(name) { name, NAMES_KEYS },
#include "free_names.tbl.h"
#undef FREE
#undef KEYS
    };

    for (size_t i = 0; i < COUNT_OF(all); i++)
        if (!strcmp(all[i].name, name))
            return all[i].names;
    return NAMES_API;
}

/* Writes "TaskGroups" as task_groups, "ParentID" as parent_id, "CSIPlugin" as
 * csi_plugin. */
static struct value name_to_identifier(struct run *r, const char *name)
{
    size_t n = strlen(name), to = 0;
    char *s = run_alloc(r, n * 2 + 1);

    for (size_t i = 0; i < n; i++) {
        bool upper = isupper((unsigned char)name[i]);
        bool begins =
            upper && i > 0 &&
            (!isupper((unsigned char)name[i - 1]) || islower((unsigned char)name[i + 1]));

        if (begins && name[i - 1] != '_')
            s[to++] = '_';
        s[to++] = (char)tolower((unsigned char)name[i]);
    }
    return run_string(r, s, to);
}

static struct value json_convert(struct run *r, const json_t *j, enum names names);

static struct value json_convert_object(struct run *r, const json_t *j, enum names names)
{
    struct value m = value_new_map(r);
    const char *key;
    json_t *v;

    json_object_foreach((json_t *)(uintptr_t)j, key, v)
    {
        enum names inner = names == NAMES_FREE   ? NAMES_FREE
                           : names == NAMES_KEYS ? NAMES_API
                                                 : member_get_names(key);

        map_add(r, m.map,
                names == NAMES_API ? name_to_identifier(r, key)
                                   : run_string(r, key, strlen(key)),
                json_convert(r, v, inner));
    }
    return m;
}

static struct value json_convert(struct run *r, const json_t *j, enum names names)
{
    struct value l;
    const json_t *v;
    size_t i;

    run_step(r, NULL, 1);
    switch (json_typeof(j)) {
    case JSON_TRUE:
    case JSON_FALSE:
        return value_bool(json_is_true(j));
    case JSON_INTEGER:
        return value_int(json_integer_value(j));
    case JSON_REAL:
        return (struct value){ FLOAT, { .f = json_real_value(j) } };
    case JSON_STRING:
        return run_string(r, json_string_value(j), json_string_length(j));
    case JSON_OBJECT:
        return json_convert_object(r, j, names);
    case JSON_ARRAY:
        l = value_new_list(r);
        json_array_foreach(j, i, v) list_add(r, l.list, json_convert(r, v, names));
        return l;
    default:
        return (struct value){ .type = NULL_VALUE };
    }
}

struct value value_from_api(struct run *r, const json_t *j)
{
    return json_convert(r, j, NAMES_API);
}

struct value value_from_json(struct run *r, const json_t *j)
{
    return json_convert(r, j, NAMES_FREE);
}

/* Returns the value as JSON that the caller frees, or NULL if it has no form in JSON. */
json_t *value_to_json(struct value v, int depth)
{
    json_t *j;

    if (depth > 100)
        return NULL;
    switch (v.type) {
    case BOOL:
        return json_boolean(v.b);
    case INT:
        return json_integer(v.i);
    case FLOAT:
        return isfinite(v.f) ? json_real(v.f) : NULL;
    case STRING:
        return json_stringn(v.s->s, v.s->n);
    case NULL_VALUE:
        return json_null();
    case LIST:
        j = json_array();
        for (size_t i = 0; i < v.list->n; i++)
            if (json_array_append_new(j, value_to_json(v.list->v[i], depth + 1)) < 0) {
                json_decref(j);
                return NULL;
            }
        return j;
    case MAP:
        j = json_object();
        for (size_t i = 0; i < v.map->n; i++)
            if (v.map->k[i].type != STRING ||
                json_object_set_new(j, v.map->k[i].s->s,
                                    value_to_json(v.map->v[i], depth + 1)) < 0) {
                json_decref(j);
                return NULL;
            }
        return j;
    default:
        return NULL;
    }
}
