/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the built-in functions of the Sentinel language, which need no import. */
#include <errno.h>
#include <math.h>
#include <stdckdint.h>
#include <stdio.h>

#include "internal.h"

int64_t argument_int(struct sentinel_run *run, const struct sentinel_node *at,
                     struct sentinel_value value)
{
    if (value.type != INT)
        run_fail(run, at, "the argument must be an int, not %s", value_type_name(value));
    return value.i;
}

const struct sentinel_text *argument_text(struct sentinel_run *run,
                                          const struct sentinel_node *at,
                                          struct sentinel_value value)
{
    if (value.type != STRING)
        run_fail(run, at, "the argument must be a string, not %s",
                 value_type_name(value));
    return value.text;
}

static struct sentinel_value builtin_append(struct sentinel_run *run,
                                            const struct sentinel_node *at,
                                            const struct sentinel_value *values, size_t n)
{
    (void)n;
    if (values[0].type != LIST)
        run_fail(run, at, "append() needs a list, not %s", value_type_name(values[0]));
    list_add(run, values[0].list, values[1]);
    return undefined_at(at);
}

static struct sentinel_value builtin_delete(struct sentinel_run *run,
                                            const struct sentinel_node *at,
                                            const struct sentinel_value *values, size_t n)
{
    struct sentinel_value *found;
    size_t i;

    (void)n;
    if (values[0].type != MAP)
        run_fail(run, at, "delete() needs a map, not %s", value_type_name(values[0]));
    found = map_find(run, values[0].map, values[1]);
    if (found) {
        i = (size_t)(found - values[0].map->v);
        values[0].map->n--;
        memmove(values[0].map->v + i, values[0].map->v + i + 1,
                (values[0].map->n - i) * sizeof *found);
        memmove(values[0].map->k + i, values[0].map->k + i + 1,
                (values[0].map->n - i) * sizeof *found);
    }
    return undefined_at(at);
}

static struct sentinel_value builtin_error(struct sentinel_run *run,
                                           const struct sentinel_node *at,
                                           const struct sentinel_value *values, size_t n)
{
    run_fail(run, at, "%.300s", n ? value_to_text(run, values[0])->s : "error()");
}

static struct sentinel_value builtin_length(struct sentinel_run *run,
                                            const struct sentinel_node *at,
                                            const struct sentinel_value *values, size_t n)
{
    (void)n;
    if (values[0].type == UNDEFINED)
        return values[0];
    if (values[0].type == LIST)
        return value_int((int64_t)values[0].list->n);
    if (values[0].type == MAP)
        return value_int((int64_t)values[0].map->n);
    if (values[0].type == STRING)
        return value_int((int64_t)values[0].text->n);
    if (values[0].type == NULL_VALUE)
        return value_int(0);
    run_fail(run, at, "%s has no length", value_type_name(values[0]));
}

static struct sentinel_value map_list_members(struct sentinel_run *run,
                                              const struct sentinel_node *at,
                                              struct sentinel_value value, bool keys)
{
    struct sentinel_value sentinel_value = value_new_list(run);

    if (value.type == UNDEFINED)
        return value;
    if (value.type == NULL_VALUE)
        return sentinel_value;
    if (value.type != MAP)
        run_fail(run, at, "the argument must be a map, not %s", value_type_name(value));
    for (size_t i = 0; i < value.map->n; i++)
        list_add(run, sentinel_value.list, keys ? value.map->k[i] : value.map->v[i]);
    return sentinel_value;
}

static struct sentinel_value builtin_keys(struct sentinel_run *run,
                                          const struct sentinel_node *at,
                                          const struct sentinel_value *values, size_t n)
{
    (void)n;
    return map_list_members(run, at, values[0], true);
}

static struct sentinel_value builtin_values(struct sentinel_run *run,
                                            const struct sentinel_node *at,
                                            const struct sentinel_value *values, size_t n)
{
    (void)n;
    return map_list_members(run, at, values[0], false);
}

static struct sentinel_value builtin_print(struct sentinel_run *run,
                                           const struct sentinel_node *at,
                                           const struct sentinel_value *values, size_t n)
{
    (void)at;
    for (size_t i = 0; i < n; i++) {
        const struct sentinel_text *text = value_to_text(run, values[i]),
                                   *old = run->printed;
        size_t had = old ? old->n : 0;
        struct sentinel_text *all = run_alloc(run, sizeof *all + had + text->n + 2);

        run_step(run, at, had / 8);
        all->n = had + text->n + 1;
        if (had)
            memcpy(all->s, old->s, had);
        memcpy(all->s + had, text->s, text->n);
        all->s[had + text->n] = i + 1 < n ? ' ' : '\n';
        run->printed = all;
    }
    return value_bool(true);
}

/* range(end), range(start, end), range(start, end, step) */
static struct sentinel_value builtin_range(struct sentinel_run *run,
                                           const struct sentinel_node *at,
                                           const struct sentinel_value *values, size_t n)
{
    int64_t i = n > 1 ? argument_int(run, at, values[0]) : 0;
    int64_t end = argument_int(run, at, values[n > 1]);
    int64_t step = n > 2 ? argument_int(run, at, values[2]) : 1;
    struct sentinel_value value = value_new_list(run);

    if (step == 0)
        run_fail(run, at, "the step of range() cannot be 0");
    while (step > 0 ? i < end : i > end) {
        run_step(run, at, 1);
        list_add(run, value.list, value_int(i));
        if (ckd_add(&i, i, step))
            break;
    }
    return value;
}

/* ---- conversions ------------------------------------------------------------------- */
static struct sentinel_value text_to_number(struct sentinel_run *run,
                                            const struct sentinel_text *text, bool is_int)
{
    char *end;
    double f;
    long long i;

    (void)run;
    errno = 0;
    if (is_int) {
        i = strtoll(text->s, &end, 0);
        if (text->n && !*end && !errno)
            return value_int(i);
    }
    errno = 0;
    f = strtod(text->s, &end);
    if (!text->n || *end || errno || !isfinite(f))
        return (struct sentinel_value){ 0 };
    return (struct sentinel_value){ FLOAT, { .f = f } };
}

static struct sentinel_value builtin_float(struct sentinel_run *run,
                                           const struct sentinel_node *at,
                                           const struct sentinel_value *values, size_t n)
{
    struct sentinel_value value = values[0];

    (void)n;
    if (value.type == STRING)
        value = text_to_number(run, value.text, false);
    if (value.type == INT)
        return (struct sentinel_value){ FLOAT, { .f = (double)value.i } };
    return value.type == FLOAT ? value : undefined_at(at);
}

static struct sentinel_value builtin_int(struct sentinel_run *run,
                                         const struct sentinel_node *at,
                                         const struct sentinel_value *values, size_t n)
{
    struct sentinel_value value = values[0];

    (void)n;
    if (value.type == STRING)
        value = text_to_number(run, value.text, true);
    if (value.type == FLOAT && fabs(value.f) < 9e18)
        return value_int((int64_t)value.f);
    return value.type == INT ? value : undefined_at(at);
}

static struct sentinel_value builtin_string(struct sentinel_run *run,
                                            const struct sentinel_node *at,
                                            const struct sentinel_value *values, size_t n)
{
    (void)n;
    if (values[0].type != BOOL && values[0].type != INT && values[0].type != FLOAT &&
        values[0].type != STRING)
        return undefined_at(at);
    return (struct sentinel_value){ STRING, { .text = value_to_text(run, values[0]) } };
}

static struct sentinel_value builtin_bool(struct sentinel_run *run,
                                          const struct sentinel_node *at,
                                          const struct sentinel_value *values, size_t n)
{
    static const char *const words[] = { "false", "0", "f", "F", "FALSE", "False",
                                         "true",  "1", "t", "T", "TRUE",  "True" };

    (void)run;
    (void)n;
    if (values[0].type == BOOL)
        return values[0];
    if (values[0].type == INT || values[0].type == FLOAT)
        return value_bool(values[0].type == INT ? values[0].i != 0 : values[0].f != 0);
    for (size_t i = 0; values[0].type == STRING && i < COUNT_OF(words); i++)
        if (!strcmp(values[0].text->s, words[i]))
            return value_bool(i >= COUNT_OF(words) / 2);
    return undefined_at(at);
}

const struct sentinel_builtin *builtin_find(const char *name)
{
    static const struct sentinel_builtin all[] = {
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
