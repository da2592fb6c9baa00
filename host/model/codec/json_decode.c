/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes JSON text directly into the members of an object, without an intermediate tree.
 *
 * As in Go's encoding/json, keys match without regard to case, unknown keys are ignored,
 * the last of two equal keys wins, and text after the first value is ignored. Depth,
 * number of members and size are checked before memory is allocated. */
#include "base/text/duration.h"
#include "model/codec/json_text.h"
#include "model/layout.h"

#include <ctype.h>
#include <strings.h>

static int json_decode_object(struct json_in *j, const struct nomad_schema *s, void *obj);

/* ---- members ----------------------------------------------------------------------- */
static const char *json_type_name(char c)
{
    return c == '{'               ? "object"
           : c == '['             ? "array"
           : c == '"'             ? "string"
           : c == 't' || c == 'f' ? "bool"
           : c == 'n'             ? "null"
                                  : "number";
}

static int json_fail_unmarshal(struct json_in *j, const struct nomad_schema *s,
                               const struct nomad_field *f, const char *what,
                               const char *type)
{
    return nm_fail(j->e, -EINVAL,
                   "json: cannot unmarshal %s into Go struct field %s.%s of type %s",
                   what, s->name, f->api ? f->api : f->name, type);
}

static int json_fail_type(struct json_in *j, const struct nomad_schema *s,
                          const struct nomad_field *f, const char *what)
{
    return json_fail_unmarshal(j, s, f, what, nm_go_type_name(s, f));
}

static int json_fail_member(struct json_in *j, const struct nomad_schema *s,
                            const struct nomad_field *f, const char *what)
{
    bool many = f->sub && (f->kind == NOMAD_BLOCKS || f->kind == NM_K_DICT);

    return json_fail_unmarshal(j, s, f, what,
                               many ? nm_go_list_name(j->a, f) : nm_go_type_name(s, f));
}

struct target {
    const struct nomad_schema *s;
    const struct nomad_field *f;
    void *p;
};

static int json_decode_field(struct json_in *j, const struct nomad_schema *s,
                             const struct nomad_field *f, void *p);

static int json_decode_string_item(struct json_in *j, void *arg, const char *key)
{
    struct target *t = arg;
    const char *s = "";
    size_t n;
    int r = 0;

    (void)key;
    if (j->p < j->end && *j->p == 'n')
        r = json_read_literal(j, "null");
    else if (j->p >= j->end || *j->p != '"')
        return json_fail_type(j, t->s, t->f,
                              j->p < j->end ? json_type_name(*j->p) : "nothing");
    else
        r = json_read_string(j, &s, &n);
    if (r == 0)
        nm_strings_push(j->a, t->p, s);
    return r;
}

static int json_decode_int_item(struct json_in *j, void *arg, const char *key)
{
    struct target *t = arg;
    nm_ints *l = t->p;
    char text[64];
    bool whole;
    int64_t v;
    int r = json_read_number(j, text, &whole);

    (void)key;
    if (r < 0)
        return r;
    if (!whole || nm_parse_i64(text, &v) < 0)
        return json_fail_type(j, t->s, t->f, "number");
    if ((l->n & (l->n - 1)) == 0) {
        int64_t *bigger = NM_GET_N(j->a, l->n ? l->n * 2 : 1, int64_t);
        if (l->n)
            memcpy(bigger, l->v, l->n * sizeof *bigger);
        l->v = bigger;
    }
    l->v[l->n++] = v;
    return 0;
}

static int json_decode_list_item(struct json_in *j, void *arg, const char *key)
{
    struct target *t = arg;
    void *obj;

    (void)key;
    /* `null` is rejected too: no reader expects a NULL item. */
    if (j->p >= j->end || *j->p != '{')
        return json_fail_type(j, t->s, t->f,
                              j->p < j->end ? json_type_name(*j->p) : "nothing");
    obj = nm_new_(t->f->sub, j->a);
    nm_list_push(j->a, t->p, obj);
    return json_decode_object(j, t->f->sub, obj);
}

static int json_decode_dict_member(struct json_in *j, struct target *t, const char *key)
{
    void *obj;

    if (j->p < j->end && *j->p == 'n')
        return json_read_literal(j, "null"); /* like an absent member */
    if (j->p >= j->end || *j->p != '{')
        return json_fail_type(j, t->s, t->f,
                              j->p < j->end ? json_type_name(*j->p) : "nothing");
    obj = nm_new_(t->f->sub, j->a);
    *(void **)nm_map_append(j->a, t->p, NM_K_DICT, key) = obj;
    return json_decode_object(j, t->f->sub, obj);
}

static uint16_t map_value_kind(uint16_t map)
{
    switch (map) {
    case NOMAD_MAP:
        return NOMAD_STRING;
    case NM_K_FLOATMAP:
        return NOMAD_FLOAT;
    case NM_K_BOOLMAP:
        return NOMAD_BOOL;
    case NM_K_STRINGSMAP:
        return NOMAD_STRINGS;
    case NM_K_DICTLIST:
        return NOMAD_BLOCKS;
    default:
        return NOMAD_INT;
    }
}

static int json_decode_map_member(struct json_in *j, void *arg, const char *key)
{
    struct target *t = arg;
    struct nomad_field one = *t->f;
    bool yes = false;
    void *at;
    int r;

    if (t->f->kind == NM_K_DICT)
        return json_decode_dict_member(j, t, key);
    one.kind = map_value_kind(t->f->kind);
    at = nm_map_append(j->a, t->p, t->f->kind, key);
    if (one.kind == NOMAD_STRING)
        *(const char **)at = "";
    if (one.kind != NOMAD_BOOL)
        return json_decode_field(j, t->s, &one, at);
    r = json_decode_field(j, t->s, &one, &yes);
    *(int64_t *)at = yes;
    return r;
}

static int json_decode_number(struct json_in *j, const struct nomad_schema *s,
                              const struct nomad_field *f, void *p)
{
    char text[64];
    bool whole;
    int r = json_read_number(j, text, &whole);

    if (r < 0)
        return r;
    if (f->kind == NOMAD_FLOAT) {
        *(double *)p = strtod(text, NULL);
        return 0;
    }
    if (f->kind == NOMAD_UINT ? !whole || nm_parse_u64(text, p) < 0
                              : !whole || nm_parse_i64(text, p) < 0)
        return json_fail_type(j, s, f, nm_arena_printf(j->a, "number %s", text));
    return 0;
}

static int json_decode_text(struct json_in *j, const struct nomad_schema *s,
                            const struct nomad_field *f, void *p)
{
    struct nm_buf raw = { 0 };
    const char *text;
    size_t n;
    int r = json_read_string(j, &text, &n);

    if (r < 0)
        return r;
    if (strlen(text) != n) {
        nm_strings_push(j->a, &j->nulls,
                        nm_arena_printf(j->a, "%s %s contains a null character", s->name,
                                        f->api ? f->api : f->name));
        j->null_in_name |=
            s == &nm_job_schema && (nm_streq(f->api, "ID") || nm_streq(f->api, "Name"));
    }
    if (f->kind == NOMAD_STRING) {
        *(const char **)p = text;
        return 0;
    }
    if (f->kind == NM_K_TIME) {
        if (nm_time_parse(text, p) < 0)
            return nm_fail(j->e, -EINVAL,
                           "parsing time \"%s\" as \"2006-01-02T15:04:05Z07:00\" failed",
                           text);
        return 0;
    }
    if (f->kind == NM_K_BYTES) {
        size_t bad = nm_unbase64_at(&raw, text, n, false);
        if (bad == SIZE_MAX)
            *(nm_bytes *)p =
                (nm_bytes){ (uint32_t)raw.n, nm_arena_mem(j->a, raw.p, raw.n) };
        nm_buf_done(&raw);
        return bad == SIZE_MAX
                   ? 0
                   : nm_fail(j->e, -EINVAL, "illegal base64 data at input byte %zu", bad);
    }
    return json_fail_type(j, s, f, "string");
}

static int json_decode_container(struct json_in *j, const struct nomad_schema *s,
                                 const struct nomad_field *f, void *p)
{
    struct target t = { s, f, p };
    bool list = *j->p == '[';
    int r;

    if (f->kind == NOMAD_STRINGS || f->kind == NM_K_INTS || f->kind == NOMAD_BLOCKS) {
        nomad_strings *l = p;
        if (!list)
            return json_fail_member(j, s, f, json_type_name(*j->p));
        *l =
            (nomad_strings){ 0, nm_arena_get(j->a, sizeof(void *)) }; /* empty, not nil */
        return json_each_item(j,
                              f->kind == NOMAD_STRINGS ? json_decode_string_item
                              : f->kind == NM_K_INTS   ? json_decode_int_item
                                                       : json_decode_list_item,
                              &t);
    }
    if (list)
        return json_fail_member(j, s, f, "array");
    if (f->kind == NOMAD_BLOCK) {
        void *obj = *(void **)p;
        if (!obj)
            *(void **)p = obj = nm_new_(f->sub, j->a);
        return json_decode_object(j, f->sub, obj);
    }
    memset(p, 0, sizeof(nm_dict));
    ((nm_dict *)p)->k = nm_arena_get(j->a, sizeof(void *));
    ((nm_dict *)p)->v = nm_arena_get(j->a, sizeof(nomad_strings));
    r = json_each_member(j, json_decode_map_member, &t);
    nm_map_normalize(p, f->kind);
    return r;
}

static bool kind_is_map(uint16_t kind)
{
    return kind == NOMAD_MAP || (kind >= NM_K_INTMAP && kind <= NM_K_STRINGSMAP) ||
           kind == NM_K_DICT || kind == NM_K_DICTLIST;
}

static int json_decode_field(struct json_in *j, const struct nomad_schema *s,
                             const struct nomad_field *f, void *p)
{
    char c;

    json_skip_space(j);
    if (j->p >= j->end)
        return json_fail_syntax(j, "");
    c = *j->p;
    if (c == 'n')
        return json_read_literal(j, "null");
    if (f->kind == NM_K_ANY && (c == '{' || !nm_go_needs_object(s, f)))
        return json_read_value(j, p);
    if (f->kind == NOMAD_BOOL && (c == 't' || c == 'f')) {
        *(bool *)p = c == 't';
        return json_read_literal(j, c == 't' ? "true" : "false");
    }
    if ((f->kind >= NOMAD_INT && f->kind <= NOMAD_DURATION) &&
        (c == '-' || isdigit((unsigned char)c)))
        return json_decode_number(j, s, f, p);
    if ((f->kind == NOMAD_STRING || f->kind == NM_K_TIME || f->kind == NM_K_BYTES) &&
        c == '"')
        return json_decode_text(j, s, f, p);
    if ((c == '{' || c == '[') &&
        (kind_is_map(f->kind) || f->kind == NOMAD_STRINGS || f->kind == NM_K_INTS ||
         f->kind == NOMAD_BLOCK || f->kind == NOMAD_BLOCKS))
        return json_decode_container(j, s, f, p);
    if (c == '{' || c == '[' || c == '"' || c == 't' || c == 'f' || c == '-' ||
        isdigit((unsigned char)c))
        return json_fail_member(j, s, f, json_type_name(c));
    return json_fail_syntax(j, "looking for beginning of value");
}

/* ---- objects ----------------------------------------------------------------------- */
const struct nomad_field *nm_find_row(const struct nomad_schema **s, void **obj,
                                      const char *key, size_t n, uint32_t *ret_i)
{
    const struct nm_layout *l = nm_layout_of(*s);

    for (uint32_t i = 0; i < (*s)->n; i++) {
        const struct nomad_field *f = nm_row(*s, i);

        if (l && l->members[i].name_length != n && l->members[i].kind != NM_K_EMBED)
            continue;
        if (f->kind == NM_K_EMBED) {
            const struct nomad_schema *sub = f->sub;
            void *inner = NM_AT_OFFSET(*obj, f);
            const struct nomad_field *found = nm_find_row(&sub, &inner, key, n, ret_i);
            if (found) {
                *s = sub;
                *obj = inner;
                return found;
            }
            continue;
        }
        /* If a row of a plugin's schema has no API name, its HCL name is used in JSON
         * too. */
        const char *name = f->api || nm_columns(*s) ? f->api : f->name;
        if (name && !strncasecmp(name, key, n) && strlen(name) == n) {
            *ret_i = i;
            return f;
        }
    }
    return NULL;
}

struct object {
    const struct nomad_schema *s;
    void *obj;
};

/* Reads a duration as text or nanoseconds; "" is 0. */
static int json_decode_duration(struct json_in *j, int64_t *ret_ns)
{
    const struct nomad_field f = { .kind = NOMAD_DURATION, .api = "Duration" };
    const char *text;
    size_t n;
    int r;

    if (*j->p != '"')
        return json_decode_number(j, &nm_empty_schema, &f, ret_ns);
    r = json_read_string(j, &text, &n);
    if (r < 0)
        return r;
    *ret_ns = 0;
    if (*text && nm_duration_parse(text, ret_ns) < 0)
        return nm_fail(j->e, -EINVAL, "%s", nm_duration_error_text(j->a, text));
    return 0;
}

/* Reads a duration and stores it as text; 0 is "". */
static int json_decode_duration_text(struct json_in *j, const char **ret)
{
    char words[40] = "";
    int64_t ns;
    int r = json_decode_duration(j, &ns);

    if (r < 0)
        return r;
    if (ns)
        nm_duration_text(ns, words);
    *ret = nm_arena_str(j->a, words);
    return 0;
}

/* Rejects an integer that does not fit into this number of bits. */
static int json_check_width(struct json_in *j, const struct nomad_schema *s,
                            const struct nomad_field *f, int bits, const void *p)
{
    bool is_signed = f->kind == NOMAD_INT;
    /* A signed value fits if `top` is 0 or -1. */
    int64_t v = *(const int64_t *)p, top = v >> (bits - 1);

    if (is_signed ? top == 0 || top == -1 : bits == 64 || !((uint64_t)v >> bits))
        return 0;
    return nm_fail(
        j->e, -EINVAL,
        "json: cannot unmarshal number %lld into Go struct field %s.%s of type %sint%d",
        (long long)v, s->name, f->api, is_signed ? "" : "u", bits);
}

static int json_decode_object_member(struct json_in *j, void *arg, const char *key)
{
    struct object *o = arg;
    const struct nomad_schema *s = o->s;
    void *obj = o->obj;
    uint32_t i = 0;
    const struct nomad_field *f = nm_find_row(&s, &obj, key, strlen(key), &i);
    bool null, scalar;
    int r;

    if (!f || (j->format == NM_JSON_CLIENT && nm_row_flags(s, i) & NM_C_HTTP_ONLY))
        return json_skip_value(j);
    json_skip_space(j);
    null = j->p < j->end && *j->p == 'n';
    scalar = j->p < j->end && strchr("\"-0123456789", *j->p);
    if (scalar && nm_row_flags(s, i) & NM_C_SPELT)
        r = json_decode_duration_text(j, NM_AT_OFFSET(obj, f));
    else if (scalar && nm_row_flags(s, i) & NM_C_WORDS)
        r = json_decode_duration(j, NM_AT_OFFSET(obj, f));
    else
        r = json_decode_field(j, o->s, f, NM_AT_OFFSET(obj, f));
    if (r == 0 && (f->kind == NOMAD_INT || f->kind == NOMAD_UINT))
        r = json_check_width(j, o->s, f, nm_integer_bits(nm_row_flags(s, i)),
                             NM_AT_OFFSET(obj, f));
    if (r < 0) {
        nm_error_prepend(j->e, f->api);
        return s == o->s ? r
                         /* Go's error message also names the embedded object. */
                         : nm_error_prepend(j->e, s->name);
    }
    if (nm_columns(s))
        nm_set_bit(obj, i, !null);
    return 0;
}

static int json_decode_object(struct json_in *j, const struct nomad_schema *s, void *obj)
{
    struct object o = { s, obj };

    return json_each_member(j, json_decode_object_member, &o);
}

/* Reports a syntax error anywhere in the text instead of an earlier type error, as Go
 * does: it checks the syntax of the whole value first. */
static int json_check_syntax(const struct json_in *of, const char *text,
                             struct nm_error *reterr)
{
    struct nm_error e = { 0 };
    struct json_in j = json_in_new(text, of->size, of->a, &e);
    int r = json_skip_value(&j);

    if (r < 0 && reterr)
        *reterr = e;
    return r;
}

int nm_json_decode(const struct nomad_schema *s, void *obj, const char *text, size_t n,
                   enum nm_json_format format, struct nm_arena *a,
                   struct nm_error *reterr)
{
    struct json_in j = json_in_new(text, n, a, reterr);
    int r;

    j.format = format;
    if (n > NM_JSON_BODY_MAX)
        return nm_fail(reterr, -NM_ETOOLARGE, "JSON is larger than %u MiB",
                       NM_JSON_BODY_MAX >> 20);
    json_skip_space(&j);
    if (j.p < j.end && *j.p == 'n')
        return json_read_literal(&j, "null");
    if (j.p >= j.end)
        return nm_fail(reterr, -EINVAL, "EOF");
    if (*j.p == '{')
        r = json_decode_object(&j, s, obj);
    else if (strchr("[\"tf-0123456789", *j.p))
        r = nm_fail(reterr, -EINVAL, "json: cannot unmarshal %s into Go value of type %s",
                    json_type_name(*j.p), s->name);
    else
        return json_fail_syntax(&j, "looking for beginning of value");
    if (r == 0 && j.nulls.n) /* valid JSON with invalid strings */
        return nm_fail_http(reterr, j.null_in_name ? 500 : 400, "%s",
                            nm_multierror(a, &j.nulls));
    if (r < 0 && r != -NM_ETOOLARGE && json_check_syntax(&j, text, reterr) == 0)
        nm_error_add_path(reterr);
    return r;
}
