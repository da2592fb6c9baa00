/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the built-in functions of the Sentinel language, which need no import. */
#include <errno.h>
#include <math.h>
#include <stdio.h>

#include "internal.h"

int64_t argument_int(struct run *r, const struct node *at, struct value v)
{
    if (v.type != INT)
        run_fail(r, at, "the argument must be an int, not %s", value_type_name(v));
    return v.i;
}

const struct text *argument_text(struct run *r, const struct node *at, struct value v)
{
    if (v.type != STRING)
        run_fail(r, at, "the argument must be a string, not %s", value_type_name(v));
    return v.s;
}

static struct value builtin_append(struct run *r, const struct node *at,
                                   const struct value *a, size_t n)
{
    (void)n;
    if (a[0].type != LIST)
        run_fail(r, at, "append() needs a list, not %s", value_type_name(a[0]));
    list_add(r, a[0].list, a[1]);
    return undefined_at(at);
}

static struct value builtin_delete(struct run *r, const struct node *at,
                                   const struct value *a, size_t n)
{
    struct value *found;
    size_t i;

    (void)n;
    if (a[0].type != MAP)
        run_fail(r, at, "delete() needs a map, not %s", value_type_name(a[0]));
    found = map_find(r, a[0].map, a[1]);
    if (found) {
        i = (size_t)(found - a[0].map->v);
        a[0].map->n--;
        memmove(a[0].map->v + i, a[0].map->v + i + 1, (a[0].map->n - i) * sizeof *found);
        memmove(a[0].map->k + i, a[0].map->k + i + 1, (a[0].map->n - i) * sizeof *found);
    }
    return undefined_at(at);
}

static struct value builtin_error(struct run *r, const struct node *at,
                                  const struct value *a, size_t n)
{
    run_fail(r, at, "%.300s", n ? value_to_text(r, a[0])->s : "error()");
}

static struct value builtin_length(struct run *r, const struct node *at,
                                   const struct value *a, size_t n)
{
    (void)n;
    if (a[0].type == UNDEFINED)
        return a[0];
    if (a[0].type == LIST)
        return value_int((int64_t)a[0].list->n);
    if (a[0].type == MAP)
        return value_int((int64_t)a[0].map->n);
    if (a[0].type == STRING)
        return value_int((int64_t)a[0].s->n);
    if (a[0].type == NULL_VALUE)
        return value_int(0);
    run_fail(r, at, "%s has no length", value_type_name(a[0]));
}

static struct value map_list_members(struct run *r, const struct node *at, struct value m,
                                     bool keys)
{
    struct value l = value_new_list(r);

    if (m.type == UNDEFINED)
        return m;
    if (m.type == NULL_VALUE)
        return l;
    if (m.type != MAP)
        run_fail(r, at, "the argument must be a map, not %s", value_type_name(m));
    for (size_t i = 0; i < m.map->n; i++)
        list_add(r, l.list, keys ? m.map->k[i] : m.map->v[i]);
    return l;
}

static struct value builtin_keys(struct run *r, const struct node *at,
                                 const struct value *a, size_t n)
{
    (void)n;
    return map_list_members(r, at, a[0], true);
}

static struct value builtin_values(struct run *r, const struct node *at,
                                   const struct value *a, size_t n)
{
    (void)n;
    return map_list_members(r, at, a[0], false);
}

static struct value builtin_print(struct run *r, const struct node *at,
                                  const struct value *a, size_t n)
{
    (void)at;
    for (size_t i = 0; i < n; i++) {
        const struct text *t = value_to_text(r, a[i]), *old = r->printed;
        size_t had = old ? old->n : 0;
        struct text *all = run_alloc(r, sizeof *all + had + t->n + 2);

        run_step(r, at, had / 8);
        all->n = had + t->n + 1;
        if (had)
            memcpy(all->s, old->s, had);
        memcpy(all->s + had, t->s, t->n);
        all->s[had + t->n] = i + 1 < n ? ' ' : '\n';
        r->printed = all;
    }
    return value_bool(true);
}

/* range(end), range(start, end), range(start, end, step) */
static struct value builtin_range(struct run *r, const struct node *at,
                                  const struct value *a, size_t n)
{
    int64_t i = n > 1 ? argument_int(r, at, a[0]) : 0;
    int64_t end = argument_int(r, at, a[n > 1]);
    int64_t step = n > 2 ? argument_int(r, at, a[2]) : 1;
    struct value l = value_new_list(r);

    if (step == 0)
        run_fail(r, at, "the step of range() cannot be 0");
    while (step > 0 ? i < end : i > end) {
        run_step(r, at, 1);
        list_add(r, l.list, value_int(i));
        if (__builtin_add_overflow(i, step, &i))
            break;
    }
    return l;
}

/* ---- conversions ------------------------------------------------------------------- */
static struct value text_to_number(struct run *r, const struct text *t, bool is_int)
{
    char *end;
    double f;
    long long i;

    (void)r;
    errno = 0;
    if (is_int) {
        i = strtoll(t->s, &end, 0);
        if (t->n && !*end && !errno)
            return value_int(i);
    }
    errno = 0;
    f = strtod(t->s, &end);
    if (!t->n || *end || errno || !isfinite(f))
        return (struct value){ 0 };
    return (struct value){ FLOAT, { .f = f } };
}

static struct value builtin_float(struct run *r, const struct node *at,
                                  const struct value *a, size_t n)
{
    struct value v = a[0];

    (void)n;
    if (v.type == STRING)
        v = text_to_number(r, v.s, false);
    if (v.type == INT)
        return (struct value){ FLOAT, { .f = (double)v.i } };
    return v.type == FLOAT ? v : undefined_at(at);
}

static struct value builtin_int(struct run *r, const struct node *at,
                                const struct value *a, size_t n)
{
    struct value v = a[0];

    (void)n;
    if (v.type == STRING)
        v = text_to_number(r, v.s, true);
    if (v.type == FLOAT && fabs(v.f) < 9e18)
        return value_int((int64_t)v.f);
    return v.type == INT ? v : undefined_at(at);
}

static struct value builtin_string(struct run *r, const struct node *at,
                                   const struct value *a, size_t n)
{
    (void)n;
    if (a[0].type != BOOL && a[0].type != INT && a[0].type != FLOAT &&
        a[0].type != STRING)
        return undefined_at(at);
    return (struct value){ STRING, { .s = value_to_text(r, a[0]) } };
}

static struct value builtin_bool(struct run *r, const struct node *at,
                                 const struct value *a, size_t n)
{
    static const char *const words[] = { "false", "0", "f", "F", "FALSE", "False",
                                         "true",  "1", "t", "T", "TRUE",  "True" };

    (void)r;
    (void)n;
    if (a[0].type == BOOL)
        return a[0];
    if (a[0].type == INT || a[0].type == FLOAT)
        return value_bool(a[0].type == INT ? a[0].i != 0 : a[0].f != 0);
    for (size_t i = 0; a[0].type == STRING && i < COUNT_OF(words); i++)
        if (!strcmp(a[0].s->s, words[i]))
            return value_bool(i >= COUNT_OF(words) / 2);
    return undefined_at(at);
}

const struct builtin *builtin_find(const char *name)
{
    static const struct builtin all[] = {
        { "append", 2, 2, builtin_append }, { "bool", 1, 1, builtin_bool },
        { "delete", 2, 2, builtin_delete }, { "error", 0, 1, builtin_error },
        { "float", 1, 1, builtin_float },   { "int", 1, 1, builtin_int },
        { "keys", 1, 1, builtin_keys },     { "length", 1, 1, builtin_length },
        { "print", 0, -1, builtin_print },  { "range", 1, 3, builtin_range },
        { "string", 1, 1, builtin_string }, { "values", 1, 1, builtin_values },
    };

    for (size_t i = 0; i < COUNT_OF(all); i++)
        if (!strcmp(all[i].name, name))
            return &all[i];
    return NULL;
}
