/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes a tree of values into an object with HCL's type conversions: string to number
 * and back, string to duration, a single block for a list with one element. Errors
 * suggest a name ("did you mean"). For plugin settings and for plain HCL. */
#include "model/walk.h"

#include <math.h>

struct value_decoder {
    enum nm_names names;
    struct nm_arena *a;
    struct nm_error *e;
    int depth;
};

static int value_decode_object(struct value_decoder *d, const struct nomad_schema *s,
                               void *obj, const struct nm_value *v);

static const char *row_name(const struct value_decoder *d, const struct nomad_field *f)
{
    if (d->names == NM_NAMES_API)
        return f->api ? f->api : f->name;
    return f->name;
}

static const char *value_type_name(const struct nm_value *v)
{
    static const char *const text[] = { "null", "a bool", "a number", "a number",
                                        "text", "a list", "an object" };

    return text[v->type];
}

static int value_fail_type(struct value_decoder *d, const struct nm_value *v,
                           const char *wanted)
{
    return nm_fail(d->e, -EINVAL, "expected %s, got %s", wanted, value_type_name(v));
}

static int value_decode_number(struct value_decoder *d, const struct nomad_field *f,
                               void *p, const struct nm_value *v)
{
    double dbl;

    if (f->kind == NOMAD_FLOAT) {
        if (v->type == NM_STRING && nm_parse_f64(v->s, p) == 0)
            return 0;
        if (v->type != NM_INT && v->type != NM_FLOAT)
            return value_fail_type(d, v, "a number");
        *(double *)p = v->type == NM_INT ? (double)v->i : v->f;
        return 0;
    }
    if (v->type == NM_STRING) {
        if ((f->kind == NOMAD_UINT ? nm_parse_u64(v->s, p) : nm_parse_i64(v->s, p)) < 0)
            return nm_fail(d->e, -EINVAL, "expected a whole number, got \"%s\"", v->s);
        return 0;
    }
    if (v->type != NM_INT && v->type != NM_FLOAT)
        return value_fail_type(d, v, "a whole number");
    dbl = v->type == NM_FLOAT ? v->f : 0;
    if (v->type == NM_FLOAT && (dbl != floor(dbl) || fabs(dbl) > 9e18))
        return nm_fail(d->e, -EINVAL, "expected a whole number, got %g", dbl);
    if (f->kind == NOMAD_UINT && (v->type == NM_INT ? v->i < 0 : dbl < 0))
        return nm_fail(d->e, -EINVAL, "the number must not be negative");
    *(int64_t *)p = v->type == NM_INT ? v->i : (int64_t)dbl;
    return 0;
}

static int value_decode_duration(struct value_decoder *d, nomad_duration *p,
                                 const struct nm_value *v)
{
    if (v->type == NM_INT) {
        p->ns = v->i;
        return 0;
    }
    if (v->type != NM_STRING)
        return value_fail_type(d, v, "a duration such as \"30s\"");
    if (nm_duration_parse(v->s, &p->ns) < 0)
        return nm_fail(d->e, -EINVAL, "time: invalid duration \"%s\"", v->s);
    return 0;
}

/* Converts a scalar to a string as HCL does. */
static int value_decode_string(struct value_decoder *d, const char **ret,
                               const struct nm_value *v)
{
    char text[64];

    switch (v->type) {
    case NM_STRING:
        *ret = nm_arena_str(d->a, v->s);
        return 0;
    case NM_BOOL:
        *ret = v->b ? "true" : "false";
        return 0;
    case NM_INT:
        snprintf(text, sizeof text, "%lld", (long long)v->i);
        break;
    case NM_FLOAT:
        snprintf(text, sizeof text, "%.15g", v->f);
        break;
    default:
        return value_fail_type(d, v, "text");
    }
    *ret = nm_arena_str(d->a, text);
    return 0;
}

static int value_decode_strings(struct value_decoder *d, nomad_strings *l,
                                const struct nm_value *v)
{
    if (v->type != NM_LIST)
        return value_fail_type(d, v, "a list of text");
    l->v = NM_GET_N(d->a, nm_array_capacity((uint32_t)v->n), const char *);
    l->n = 0;
    for (size_t i = 0; i < v->n; i++) {
        int r = value_decode_string(d, &l->v[i], v->v[i]);
        if (r < 0)
            return r;
        l->n++;
    }
    return 0;
}

static int value_decode_map(struct value_decoder *d, nomad_map *m,
                            const struct nm_value *v)
{
    if (v->type == NM_LIST) { /* blocks with the same name are merged, as in HCL */
        for (size_t i = 0; i < v->n; i++) {
            int r = value_decode_map(d, m, v->v[i]);
            if (r < 0)
                return r;
        }
        return 0;
    }
    if (v->type != NM_MAP)
        return value_fail_type(d, v, "a map");
    for (size_t i = 0; i < v->n; i++) {
        const char *text = NULL;
        int r = value_decode_string(d, &text, v->v[i]);
        if (r < 0)
            return nm_error_prepend(d->e, v->k[i]);
        nm_map_add(d->a, m, v->k[i], text);
    }
    nm_map_normalize(m, NOMAD_MAP);
    if (!m->k) {
        m->k = nm_arena_get(d->a, 1);
        m->v = nm_arena_get(d->a, 1);
    }
    return 0;
}

static int value_decode_block(struct value_decoder *d, const struct nomad_field *f,
                              void **p, const struct nm_value *v)
{
    if (v->type == NM_LIST && v->n == 1)
        v = v->v[0];
    if (v->type == NM_LIST && v->n > 1)
        return nm_fail(d->e, -EINVAL, "only one block is allowed, there are %zu", v->n);
    if (v->type != NM_MAP)
        return value_fail_type(d, v, "a block");
    if (!*p)
        *p = nm_new_(f->sub, d->a);
    return value_decode_object(d, f->sub, *p, v);
}

/* Returns the field that stores a block's label, or NULL. Blocks with a label arrive as a
 * map of labels to bodies. */
static const struct nomad_field *schema_find_label(const struct nomad_schema *s)
{
    for (uint32_t i = 0; i < s->n; i++)
        if (nm_row(s, i)->flags & NOMAD_LABEL)
            return nm_row(s, i);
    return NULL;
}

static int value_decode_blocks(struct value_decoder *d, const struct nomad_field *f,
                               nm_list *l, const struct nm_value *v)
{
    const struct nomad_field *label = schema_find_label(f->sub);

    if (v->type == NM_MAP && label && !nm_value_get(v, row_name(d, label))) {
        for (size_t i = 0; i < v->n; i++) {
            void *obj = nm_new_(f->sub, d->a);
            const struct nm_value *body =
                v->v[i]->type == NM_LIST && v->v[i]->n == 1 ? v->v[i]->v[0] : v->v[i];
            int r = body->type == NM_MAP ? value_decode_object(d, f->sub, obj, body)
                                         : value_fail_type(d, body, "a block");
            if (r < 0)
                return nm_error_prepend(d->e, v->k[i]);
            *(const char **)NM_AT_OFFSET(obj, label) = nm_arena_str(d->a, v->k[i]);
            nm_list_push(d->a, l, obj);
        }
        return 0;
    }
    if (v->type == NM_MAP) {
        void *obj = nm_new_(f->sub, d->a);
        nm_list_push(d->a, l, obj);
        return value_decode_object(d, f->sub, obj, v);
    }
    if (v->type != NM_LIST)
        return value_fail_type(d, v, "a block or a list of blocks");
    for (size_t i = 0; i < v->n; i++) {
        int r = v->v[i]->type == NM_MAP || v->v[i]->type == NM_LIST
                    ? value_decode_blocks(d, f, l, v->v[i])
                    : value_fail_type(d, v->v[i], "a block");
        if (r < 0)
            return r;
    }
    return 0;
}

static int value_decode_field(struct value_decoder *d, const struct nomad_field *f,
                              void *p, const struct nm_value *v)
{
    struct nm_buf json = { 0 };

    if (v->type == NM_NULL)
        return 0;
    switch (f->kind) {
    case NOMAD_BOOL:
        if (v->type == NM_STRING && (!strcmp(v->s, "true") || !strcmp(v->s, "false"))) {
            *(bool *)p = v->s[0] == 't';
            return 0;
        }
        if (v->type != NM_BOOL)
            return value_fail_type(d, v, "true or false");
        *(bool *)p = v->b;
        return 0;
    case NOMAD_INT:
    case NOMAD_UINT:
    case NOMAD_FLOAT:
        return value_decode_number(d, f, p, v);
    case NOMAD_DURATION:
        return value_decode_duration(d, p, v);
    case NOMAD_STRING:
        return value_decode_string(d, p, v);
    case NOMAD_STRINGS:
        return value_decode_strings(d, p, v);
    case NOMAD_MAP:
        return value_decode_map(d, p, v);
    case NOMAD_BLOCK:
        return value_decode_block(d, f, p, v);
    case NOMAD_BLOCKS:
        return value_decode_blocks(d, f, p, v);
    case NOMAD_ANY:
        nm_value_to_json(v, &json);
        ((nomad_any *)p)->json = nm_arena_str(d->a, nm_buf_cstr(&json));
        nm_buf_done(&json);
        return 0;
    case NM_K_ANY:
        *(struct nm_value **)p = nm_value_copy(d->a, v);
        return 0;
    default:
        return nm_fail(d->e, -EINVAL, "this field cannot be set here");
    }
}

/* ---- reporting several errors ------------------------------------------------------ */
/* All errors of an object are reported together, so that users can fix them at once. */
#define MISTAKES_MAX 10 /* per object */
struct mistakes {
    uint32_t n;
    struct nm_error *first;
    const char *text;          /* all errors, numbered */
    nomad_strings suggestions; /* suggested names for unknown keys */
};

static void mistakes_add(struct value_decoder *d, struct mistakes *m)
{
    const struct nm_error *e = d->e;

    if (!m->n++) {
        m->first = NM_GET(d->a, struct nm_error);
        *m->first = *e;
    }
    m->text = nm_arena_printf(d->a, "%s%s(%u) %s%s%s", nm_s(m->text), m->n > 1 ? " " : "",
                              m->n, e->where, *e->where ? ": " : "", e->what);
    *d->e = (struct nm_error){ 0 };
}

static int mistakes_report(struct value_decoder *d, const struct mistakes *m)
{
    if (m->n > 1)
        return nm_fail(d->e, -EINVAL, "%s", m->text);
    if (m->n)
        *d->e = *m->first;
    return m->n ? m->first->code : 0;
}

static bool mistakes_suggest_name(const struct mistakes *m, const char *name)
{
    for (uint32_t i = 0; i < m->suggestions.n; i++)
        if (!strcmp(m->suggestions.v[i], name))
            return true;
    return false;
}

static int value_fail_unknown_key(struct value_decoder *d, const struct nomad_schema *s,
                                  const char *key, struct mistakes *m)
{
    const char *names[256], *near;
    size_t n = 0;

    for (uint32_t i = 0; i < s->n && n < NM_COUNT(names); i++)
        if (row_name(d, nm_row(s, i)))
            names[n++] = row_name(d, nm_row(s, i));
    near = nm_did_you_mean(key, names, n);
    if (near)
        nm_strings_push(d->a, &m->suggestions, near);
    return nm_fail(d->e, -EINVAL, "'%s' is not known here%s%s%s", key,
                   near ? "; did you mean '" : "", near ? near : "", near ? "'?" : "");
}

static int value_decode_member(struct value_decoder *d, const struct nomad_schema *s,
                               void *obj, const char *key, const struct nm_value *v,
                               struct mistakes *m)
{
    uint32_t i;

    for (i = 0; i < s->n; i++) {
        const char *name = row_name(d, nm_row(s, i));
        if (name &&
            (d->names == NM_NAMES_API ? nm_strcaseeq(name, key) : !strcmp(name, key)))
            break;
    }
    if (i == s->n)
        return value_fail_unknown_key(d, s, key, m);
    if (value_decode_field(d, nm_row(s, i), NM_AT_OFFSET(obj, nm_row(s, i)), v) < 0)
        return nm_error_prepend(d->e, key);
    if (nm_columns(s) && v->type != NM_NULL)
        nm_set_bit(obj, i, true);
    return 0;
}

static int value_decode_object(struct value_decoder *d, const struct nomad_schema *s,
                               void *obj, const struct nm_value *v)
{
    struct mistakes m = { 0 };

    if (d->depth == NM_DEPTH_MAX)
        return nm_fail(d->e, -EINVAL, "nested deeper than %d levels", NM_DEPTH_MAX);
    d->depth++;
    for (size_t k = 0; k < v->n && m.n < MISTAKES_MAX; k++)
        if (value_decode_member(d, s, obj, v->k[k], v->v[k], &m) < 0)
            mistakes_add(d, &m);
    d->depth--;
    for (uint32_t i = 0; i < s->n && m.n < MISTAKES_MAX; i++) {
        const struct nomad_field *f = nm_row(s, i);
        const char *name = row_name(d, f);

        if (!(f->flags & NOMAD_REQUIRED) || !name || nm_value_get(v, name) ||
            mistakes_suggest_name(&m, name))
            continue;
        nm_fail(d->e, -EINVAL, "'%s' is required", name);
        mistakes_add(d, &m);
    }
    return mistakes_report(d, &m);
}

int nm_value_decode(const struct nomad_schema *s, void *obj, const struct nm_value *v,
                    enum nm_names names, struct nm_arena *a, struct nm_error *reterr)
{
    struct value_decoder d = { .names = names, .a = a, .e = reterr };

    if (v->type != NM_MAP)
        return value_fail_type(&d, v, "an object");
    return value_decode_object(&d, s, obj, v);
}

/* ---- encoding ---------------------------------------------------------------------- */
static struct nm_value *value_encode_field(const struct nomad_field *f, const void *p,
                                           enum nm_names names, struct nm_arena *a)
{
    struct nm_value *v = NULL;

    switch (f->kind) {
    case NOMAD_BOOL:
        return nm_value_bool(a, *(const bool *)p);
    case NOMAD_INT:
    case NOMAD_UINT:
    case NOMAD_DURATION:
        return nm_value_int(a, *(const int64_t *)p);
    case NOMAD_FLOAT:
        return nm_value_float(a, *(const double *)p);
    case NOMAD_STRING:
        return nm_value_str(a, *(const char *const *)p);
    case NOMAD_STRINGS: {
        const nomad_strings *l = p;
        v = nm_value_list(a);
        for (uint32_t i = 0; i < l->n; i++)
            nm_value_add(a, v, nm_value_str(a, l->v[i]));
        return v;
    }
    case NOMAD_MAP: {
        const nomad_map *m = p;
        v = nm_value_map(a);
        for (uint32_t i = 0; i < m->n; i++)
            nm_value_put(a, v, m->k[i], nm_value_str(a, m->v[i]));
        return v;
    }
    case NOMAD_BLOCK:
        return *(void *const *)p ? nm_value_encode(f->sub, *(void *const *)p, names, a)
                                 : nm_value_null(a);
    case NOMAD_BLOCKS: {
        const nm_list *l = p;
        v = nm_value_list(a);
        for (uint32_t i = 0; i < l->n; i++)
            nm_value_add(a, v, nm_value_encode(f->sub, l->v[i], names, a));
        return v;
    }
    case NOMAD_ANY: {
        const nomad_any *any = p;
        if (any->json &&
            nm_value_from_json(a, any->json, strlen(any->json), &v, NM_UNREAD) == 0)
            return v;
        return nm_value_null(a);
    }
    case NM_K_ANY:
        return *(struct nm_value *const *)p
                   ? nm_value_copy(a, *(struct nm_value *const *)p)
                   : nm_value_null(a);
    default:
        return nm_value_null(a);
    }
}

struct nm_value *nm_value_encode(const struct nomad_schema *s, const void *obj,
                                 enum nm_names names, struct nm_arena *a)
{
    struct value_decoder d = { .names = names };
    struct nm_value *v = nm_value_map(a);

    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = nm_row(s, i);
        if (row_name(&d, f))
            nm_value_put(a, v, row_name(&d, f),
                         value_encode_field(f, NM_CAT_OFFSET(obj, f), names, a));
    }
    return v;
}
