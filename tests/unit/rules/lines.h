/* SPDX-License-Identifier: Apache-2.0 */
/* Reads recorded cases from a file in the folder of the test, one JSON object in each
 * line, and compares JSON trees. */
#ifndef TESTS_RULES_LINES_H
#define TESTS_RULES_LINES_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "model/model.h"

struct lines {
    FILE *f;
    char *text;
    size_t cap;
    struct nm_arena *a; /* owns the objects of the current line */
    struct nm_value *v;
    const char *name;
    int failed, count;
};

static inline void lines_open(struct lines *l, const char *name)
{
    char path[512];

    memset(l, 0, sizeof *l);
    snprintf(path, sizeof path, "%s/%s", NM_TEST_DIR, name);
    l->f = fopen(path, "r");
    if (!l->f)
        fail_msg("cannot open %s", path);
}

static inline bool lines_next(struct lines *l)
{
    struct nm_error e = { 0 };
    ssize_t n = getline(&l->text, &l->cap, l->f);

    nm_arena_free(l->a);
    l->a = NULL;
    if (n < 0)
        return false;
    l->a = nm_arena_new();
    if (nm_value_from_json(l->a, l->text, (size_t)n, &l->v, &e) < 0)
        fail_msg("line %d: %s", l->count + 1, e.what);
    l->name = nm_value_get_str(l->v, "name", "?");
    l->count++;
    return true;
}

static inline void lines_close(struct lines *l)
{
    nm_arena_free(l->a);
    fclose(l->f);
    free(l->text);
    assert_true(l->count > 0);
    if (l->failed)
        fail_msg("%d of %d cases failed", l->failed, l->count);
}

#define lines_fail(l, ...)                                                               \
    do {                                                                                 \
        print_error("%s: ", (l)->name);                                                  \
        print_error(__VA_ARGS__);                                                        \
        (l)->failed++;                                                                   \
    } while (0)

/* Returns a member of the current line as an object of the model, or NULL if it is
 * missing. */
static inline void *line_object(struct lines *l, const struct nomad_schema *s,
                                const char *key, enum nm_json_format format)
{
    struct nm_value *v = nm_value_get(l->v, key);
    struct nm_buf text = { 0 };
    struct nm_error e = { 0 };
    void *obj;

    if (!v || v->type == NM_NULL)
        return NULL;
    obj = nm_new_(s, l->a);
    nm_value_to_json(v, &text);
    if (nm_json_decode(s, obj, (const char *)text.p, text.n, format, l->a, &e) < 0)
        fail_msg("%s: %s: %s", l->name, e.where, e.what);
    nm_buf_done(&text);
    return obj;
}

static inline struct nm_value *tree_from_object(const struct nomad_schema *s,
                                                const void *obj,
                                                enum nm_json_format format,
                                                struct nm_arena *a)
{
    struct nm_buf text = { 0 };
    struct nm_error e = { 0 };
    struct nm_value *v;

    nm_json_encode(s, obj, format, &text);
    if (nm_value_from_json(a, (const char *)text.p, text.n, &v, &e) < 0)
        fail_msg("cannot parse the encoded object: %s", e.what);
    nm_buf_done(&text);
    return v;
}

/* Returns whether v contains everything that `want` contains. Missing members equal null,
 * zero and empty ones. Lists must have the same length; the order of constraints is
 * ignored. If the result is false, `path` is the position of the first difference. */
static inline bool tree_has(const struct nm_value *v, const struct nm_value *want,
                            char *path, size_t size);

static inline bool tree_has_any(const struct nm_value *v, const struct nm_value *want)
{
    char ignored[256] = "";

    for (size_t i = 0; i < v->n; i++)
        if (tree_has(v->v[i], want, ignored, sizeof ignored))
            return true;
    return false;
}

static inline bool tree_has_list(const struct nm_value *v, const struct nm_value *want,
                                 char *path, size_t size)
{
    size_t at = strlen(path);
    bool set = nm_has_suffix(path, ".Constraints");

    if (v->n != want->n)
        return false;
    for (size_t i = 0; i < want->n; i++) {
        if (set && tree_has_any(v, want->v[i]))
            continue;
        snprintf(path + at, size - at, "[%zu]", i);
        if (set || !tree_has(v->v[i], want->v[i], path, size))
            return false;
        path[at] = 0;
    }
    return true;
}

static inline bool tree_has(const struct nm_value *v, const struct nm_value *want,
                            char *path, size_t size)
{
    size_t at = strlen(path);

    if (want->type == NM_LIST)
        return v && v->type == NM_LIST && tree_has_list(v, want, path, size);
    if (want->type != NM_MAP)
        return v && (nm_value_equal(v, want) ||
                     (v->type == NM_STRING && want->type == NM_STRING &&
                      !strcmp(want->s, "<uuid>")));
    if (!v || v->type != NM_MAP)
        return false;
    for (size_t i = 0; i < want->n; i++) {
        snprintf(path + at, size - at, ".%s", want->k[i]);
        if (!tree_has(nm_value_get(v, want->k[i]), want->v[i], path, size))
            return false;
        path[at] = 0;
    }
    return true;
}

#endif
