/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes a configuration block of a job or agent file as msgpack for an external
 * go-plugin driver, according to the driver's description of the block.
 *
 * The description is a tree of messages Spec, which maps parts of the block to values.
 * The block is JSON in which nested blocks are lists. The result is msgpack: maps with
 * names as keys, and null for missing values. */
#include <ctype.h>
#include <math.h>
#include <stdarg.h>

#include "goplugin.h"

struct coder {
    uint8_t *p;
    size_t n, capacity;
    char path[256]; /* path of the current member, for error messages */
    char *why;
    size_t why_n;
    bool failed;
};

/* ---- errors ------------------------------------------------------------------------ */
__attribute__((format(printf, 2, 3))) static bool coder_fail(struct coder *c,
                                                             const char *fmt, ...)
{
    va_list ap;
    int n;

    if (c->failed)
        return false;
    c->failed = true;
    n = snprintf(c->why, c->why_n, "config%s: ", c->path);
    va_start(ap, fmt);
    if (n > 0 && (size_t)n < c->why_n)
        vsnprintf(c->why + n, c->why_n - (size_t)n, fmt, ap);
    va_end(ap);
    return false;
}

/* Appends a member to the path. Pass the result to coder_leave_member() to restore the
 * path. */
static size_t coder_enter_member(struct coder *c, const char *name)
{
    size_t n = strlen(c->path);

    snprintf(c->path + n, sizeof c->path - n, ".%s", name);
    return n;
}

static bool coder_leave_member(struct coder *c, size_t at, bool ok)
{
    c->path[at] = '\0';
    return ok;
}

/* ---- msgpack ----------------------------------------------------------------------- */
static void coder_put(struct coder *c, const void *p, size_t n)
{
    if (c->capacity - c->n < n) {
        c->capacity = 2 * c->capacity + n + 256;
        c->p = realloc(c->p, c->capacity);
        if (!c->p)
            abort();
    }
    if (n)
        memcpy(c->p + c->n, p, n);
    c->n += n;
}

static void coder_put_byte(struct coder *c, int b)
{
    coder_put(c, &(uint8_t){ (uint8_t)b }, 1);
}

/* Writes a type byte and a number of `bytes` bytes. */
static void coder_put_number(struct coder *c, int type, uint64_t v, int bytes)
{
    coder_put_byte(c, type);
    while (bytes--)
        coder_put_byte(c, (int)(v >> (8 * bytes) & 0xff));
}

/* Writes the size of a list or map. Small sizes are part of the type byte. */
static void coder_put_count(struct coder *c, int few, int type16, size_t n)
{
    if (n < 16)
        coder_put_byte(c, few | (int)n);
    else if (n < 65536)
        coder_put_number(c, type16, n, 2);
    else
        coder_put_number(c, type16 + 1, n, 4);
}
#define put_list(c, n) coder_put_count(c, 0x90, 0xdc, n)
#define put_map(c, n) coder_put_count(c, 0x80, 0xde, n)

static bool coder_put_null(struct coder *c)
{
    coder_put_byte(c, 0xc0);
    return true;
}

static bool put_bool(struct coder *c, bool b)
{
    coder_put_byte(c, b ? 0xc3 : 0xc2);
    return true;
}

static bool coder_put_text(struct coder *c, const char *s)
{
    size_t n = strlen(s);

    if (n < 32)
        coder_put_byte(c, 0xa0 | (int)n);
    else if (n < 65536)
        /* a 16-bit length, which old decoders also support */
        coder_put_number(c, 0xda, n, 2);
    else
        coder_put_number(c, 0xdb, n, 4);
    coder_put(c, s, n);
    return true;
}

static bool coder_put_integer(struct coder *c, int64_t v)
{
    if (v >= -32 && v < 128)
        coder_put_byte(c, (int)(v & 0xff));
    else
        coder_put_number(c, 0xd3, (uint64_t)v, 8);
    return true;
}

static bool coder_put_real(struct coder *c, double d)
{
    uint64_t bits;

    if (floor(d) == d && fabs(d) < 9e15)
        return coder_put_integer(c, (int64_t)d);
    memcpy(&bits, &d, sizeof bits);
    coder_put_number(c, 0xcb, bits, 8);
    return true;
}

/* ---- values of a type -------------------------------------------------------------- */
static bool coder_put_any(struct coder *c, const json_t *v)
{
    const char *key;
    json_t *one;
    size_t i;

    switch (json_typeof(v)) {
    case JSON_OBJECT:
        put_map(c, json_object_size(v));
        json_object_foreach((json_t *)(uintptr_t)v, key, one)
        {
            coder_put_text(c, key);
            coder_put_any(c, one);
        }
        return true;
    case JSON_ARRAY:
        put_list(c, json_array_size(v));
        json_array_foreach(v, i, one) coder_put_any(c, one);
        return true;
    case JSON_STRING:
        return coder_put_text(c, json_string_value(v));
    case JSON_INTEGER:
        return coder_put_integer(c, json_integer_value(v));
    case JSON_REAL:
        return coder_put_real(c, json_real_value(v));
    case JSON_TRUE:
    case JSON_FALSE:
        return put_bool(c, json_is_true(v));
    default:
        return coder_put_null(c);
    }
}

static bool coder_put_text_value(struct coder *c, const json_t *v)
{
    char text[40];

    if (json_is_string(v))
        return coder_put_text(c, json_string_value(v));
    if (json_is_boolean(v))
        return coder_put_text(c, json_is_true(v) ? "true" : "false");
    if (json_is_integer(v))
        snprintf(text, sizeof text, "%lld", (long long)json_integer_value(v));
    else if (json_is_real(v))
        snprintf(text, sizeof text, "%.15g", json_real_value(v));
    else
        return coder_fail(c, "a string is expected here");
    return coder_put_text(c, text);
}

static bool coder_put_number_value(struct coder *c, const json_t *v)
{
    const char *s = json_string_value(v);
    char *end = NULL;
    double d;

    if (json_is_integer(v))
        return coder_put_integer(c, json_integer_value(v));
    d = s && *s ? strtod(s, &end) : json_real_value(v);
    if (!json_is_real(v) && (!end || *end))
        return coder_fail(c, "a number is expected here");
    return coder_put_real(c, d);
}

static bool coder_put_bool(struct coder *c, const json_t *v)
{
    const char *s = json_string_value(v);

    if (json_is_boolean(v))
        return put_bool(c, json_is_true(v));
    if (s && (!strcmp(s, "true") || !strcmp(s, "1")))
        return put_bool(c, true);
    if (s && (!strcmp(s, "false") || !strcmp(s, "0")))
        return put_bool(c, false);
    return coder_fail(c, "true or false is expected here");
}

/* Returns true if the type has this name. Types are written as "list(map(string))";
 * *ret_inside points to the text after the opening parenthesis. */
static bool type_has_name(const char *type, const char *name, const char **ret_inside)
{
    size_t n = strlen(name);

    while (isspace((uint8_t)*type))
        type++;
    *ret_inside = type + n + 1;
    return !strncmp(type, name, n) && !isalnum((uint8_t)type[n]) && type[n] != '_';
}

static bool coder_put_typed(struct coder *c, const char *type, const json_t *v);

static bool coder_put_list(struct coder *c, const char *type, const json_t *v)
{
    json_t *one;
    size_t i;

    if (!json_is_array(v))
        return coder_fail(c, "a list is expected here");
    put_list(c, json_array_size(v));
    json_array_foreach(v, i, one)
    {
        char name[24];
        size_t at;

        snprintf(name, sizeof name, "%zu", i);
        at = coder_enter_member(c, name);
        if (!coder_leave_member(c, at, coder_put_typed(c, type, one)))
            return false;
    }
    return true;
}

static bool coder_put_map(struct coder *c, const char *type, const json_t *v)
{
    const char *key;
    json_t *one;

    if (!json_is_object(v))
        return coder_fail(c, "a map is expected here; write it with '='");
    put_map(c, json_object_size(v));
    json_object_foreach((json_t *)(uintptr_t)v, key, one)
    {
        size_t at = coder_enter_member(c, key);

        coder_put_text(c, key);
        if (!coder_leave_member(c, at, coder_put_typed(c, type, one)))
            return false;
    }
    return true;
}

/* Writes `v` as a value of `type`. Objects and tuples, whose members have types of their
 * own, are written without conversion: the driver checks them. */
static bool coder_put_typed(struct coder *c, const char *type, const json_t *v)
{
    const char *inside;

    if (json_is_null(v))
        return coder_put_null(c);
    if (type_has_name(type, "string", &inside))
        return coder_put_text_value(c, v);
    if (type_has_name(type, "number", &inside))
        return coder_put_number_value(c, v);
    if (type_has_name(type, "bool", &inside))
        return coder_put_bool(c, v);
    if (type_has_name(type, "list", &inside) || type_has_name(type, "set", &inside))
        return coder_put_list(c, inside, v);
    if (type_has_name(type, "map", &inside))
        return coder_put_map(c, inside, v);
    return coder_put_any(c, v);
}

/* ---- blocks ------------------------------------------------------------------------ */
static bool coder_put_spec(struct coder *c, const Go__Spec *s, const json_t *body,
                           const char *implied);

/* Returns the name of the argument or block that a Spec describes, or NULL if it
 * describes the whole body. */
static const char *spec_name(const Go__Spec *s, const char *implied)
{
    const char *name;

    switch (s->kind_case) {
    case GO__SPEC__KIND_ATTR:
    case GO__SPEC__KIND_BLOCK_ATTRS:
        name = s->attr->name;
        break;
    case GO__SPEC__KIND_BLOCK:
        name = s->block->name;
        break;
    case GO__SPEC__KIND_BLOCK_LIST:
    case GO__SPEC__KIND_BLOCK_SET:
        name = s->block_list->name;
        break;
    case GO__SPEC__KIND_BLOCK_MAP:
        name = s->block_map->name;
        break;
    default:
        return NULL;
    }
    return *name ? name : implied;
}

/* Returns the number of blocks in `blocks`, which is null, a single block, or a list of
 * blocks with the same name. */
static size_t blocks_count(const json_t *blocks)
{
    return !blocks || json_is_null(blocks) ? 0
           : json_is_array(blocks)         ? json_array_size(blocks)
                                           : 1;
}

static const json_t *block_at(const json_t *blocks, size_t i)
{
    return json_is_array(blocks) ? json_array_get(blocks, i) : blocks;
}

/* Returns true if the Spec describes an argument or nested block with this name. */
static bool spec_has_name(const Go__Spec *s, const char *implied, const char *name)
{
    const char *own = spec_name(s, implied);

    if (own)
        return !strcmp(own, name);
    if (s->kind_case == GO__SPEC__KIND_DEFAULT)
        return s->default_->primary && spec_has_name(s->default_->primary, implied, name);
    for (size_t i = 0; s->kind_case == GO__SPEC__KIND_ARRAY && i < s->array->n_values;
         i++)
        if (spec_has_name(s->array->values[i], "", name))
            return true;
    for (size_t i = 0;
         s->kind_case == GO__SPEC__KIND_OBJECT && i < s->object->n_attributes; i++)
        if (s->object->attributes[i]->value &&
            spec_has_name(s->object->attributes[i]->value, s->object->attributes[i]->key,
                          name))
            return true;
    return false;
}

static bool coder_put_block_body(struct coder *c, const Go__Spec *s, const json_t *body)
{
    const char *key;
    json_t *one;

    if (!s)
        return coder_fail(
            c, "the driver's configuration schema does not describe this block");
    if (!json_is_object(body))
        return coder_fail(c, "a block is expected here");
    json_object_foreach((json_t *)(uintptr_t)body, key, one)
    {
        if (!spec_has_name(s, "", key))
            return coder_fail(c, "the driver supports no argument or block named '%s'",
                              key);
    }
    return coder_put_spec(c, s, body, "");
}

static bool list_of_blocks(struct coder *c, const Go__Blocks *s, const json_t *blocks)
{
    size_t n = blocks_count(blocks);

    if (n < s->min_items && !s->max_items)
        return coder_fail(
            c, "there are %zu of these blocks; the driver requires at least %llu", n,
            (unsigned long long)s->min_items);
    if (n < s->min_items || (s->max_items && n > s->max_items))
        return coder_fail(
            c, "there are %zu of these blocks; the driver requires %llu to %llu", n,
            (unsigned long long)s->min_items, (unsigned long long)s->max_items);
    put_list(c, n);
    for (size_t i = 0; i < n; i++)
        if (!coder_put_block_body(c, s->nested, block_at(blocks, i)))
            return false;
    return true;
}

/* Writes blocks as maps with their labels as keys, { "a": [ { } ] }, with one level for
 * each label. */
static bool map_of_blocks(struct coder *c, const Go__BlockMap *s, size_t level,
                          const json_t *blocks)
{
    size_t n = blocks_count(blocks), labels = 0;
    const char *key;
    json_t *one;

    if (level == s->n_labels)
        return n == 1 ? coder_put_block_body(c, s->nested, block_at(blocks, 0))
                      : coder_fail(c, "there are %zu blocks with the same label", n);
    for (size_t i = 0; i < n; i++) {
        if (!json_is_object(block_at(blocks, i)))
            return coder_fail(c, "a block with a label is expected here");
        labels += json_object_size(block_at(blocks, i));
    }
    put_map(c, labels);
    for (size_t i = 0; i < n; i++)
        json_object_foreach((json_t *)(uintptr_t)block_at(blocks, i), key, one)
        {
            size_t at = coder_enter_member(c, key);

            coder_put_text(c, key);
            if (!coder_leave_member(c, at, map_of_blocks(c, s, level + 1, one)))
                return false;
        }
    return true;
}

/* ---- descriptions ------------------------------------------------------------------ */
static bool coder_put_missing(struct coder *c, bool required)
{
    return required ? coder_fail(c, "the driver requires this "
                                    "argument")
                    : coder_put_null(c);
}

static bool coder_put_attribute(struct coder *c, const Go__Attr *s, const json_t *v)
{
    return !v || json_is_null(v) ? coder_put_missing(c, s->required)
                                 : coder_put_typed(c, s->type, v);
}

static bool coder_put_single_block(struct coder *c, const Go__Spec *s,
                                   const json_t *blocks)
{
    bool attrs = s->kind_case == GO__SPEC__KIND_BLOCK_ATTRS;
    size_t n = blocks_count(blocks);

    if (n == 0)
        return coder_put_missing(c,
                                 attrs ? s->block_attrs->required : s->block->required);
    if (n > 1)
        return coder_fail(c,
                          "there are %zu of these blocks, but only one is "
                          "possible",
                          n);
    return attrs ? coder_put_map(c, s->block_attrs->type, block_at(blocks, 0))
                 : coder_put_block_body(c, s->block->nested, block_at(blocks, 0));
}

/* ---- literals ---------------------------------------------------------------------- */
/* Parses an HCL expression without references, such as { container = true, names = ["a"]
 * }. Returns NULL if it is invalid. *at moves to its end. */
static json_t *literal_parse(const char **at, int depth);

static const char *literal_skip(const char *p, const char *what)
{
    return p + strspn(p, what);
}

/* Parses a quoted text or a word: true, false, null or a number. With `name`, any word is
 * accepted as the name of a member. */
static json_t *literal_parse_atom(const char **at, bool name)
{
    const char *p = *at, *end = p + 1;
    json_t *v;

    if (*p == '"') {
        while (*end && *end != '"')
            end += *end == '\\' && end[1] ? 2 : 1;
        end += *end == '"';
    } else {
        end = p + strcspn(p, " \t\r\n,=:{}[]\"");
    }
    *at = end;
    v = json_loadb(p, (size_t)(end - p), JSON_DECODE_ANY, NULL);
    return v || !name || end == p ? v : json_stringn(p, (size_t)(end - p));
}

static bool literal_parse_member(json_t *o, const char **at, int depth)
{
    json_t *key = literal_parse_atom(at, true), *v = NULL;
    const char *name = json_string_value(key);

    *at = literal_skip(*at, " \t\r\n");
    if (name && (**at == '=' || **at == ':')) {
        (*at)++;
        v = literal_parse(at, depth);
    }
    if (v)
        json_object_set_new(o, name, v);
    json_decref(key);
    return v != NULL;
}

static json_t *literal_parse(const char **at, int depth)
{
    json_t *v = NULL, *one;
    bool list, ok = true;

    *at = literal_skip(*at, " \t\r\n");
    list = **at == '[';
    if (depth > 16 || (**at != '{' && !list))
        return depth > 16 ? NULL : literal_parse_atom(at, false);
    v = list ? json_array() : json_object();
    for (++*at; ok && *(*at = literal_skip(*at, " \t\r\n,")) && !strchr("]}", **at);) {
        one = list ? literal_parse(at, depth + 1) : NULL;
        ok = list ? one && json_array_append_new(v, one) == 0
                  : literal_parse_member(v, at, depth + 1);
    }
    ok = ok && **at == (list ? ']' : '}');
    *at += ok;
    if (!ok)
        json_decref(v);
    return ok ? v : NULL;
}

static bool coder_put_literal(struct coder *c, const char *text)
{
    json_t *v = literal_parse(&text, 0);
    bool ok = v && !*literal_skip(text, " \t\r\n");

    if (ok)
        coder_put_any(c, v);
    json_decref(v);
    return ok ||
           coder_fail(
               c, "the driver's default value is an expression, which is not supported");
}

static bool coder_put_default(struct coder *c, const Go__Default *s, const json_t *body,
                              const char *implied)
{
    size_t at = c->n;

    if (!s->primary || !coder_put_spec(c, s->primary, body, implied))
        return coder_fail(
            c, "the driver's configuration schema does not describe this argument");
    if (c->n != at + 1 || c->p[at] != 0xc0 || !s->fallback)
        return true;
    c->n = at; /* the value is null: use the next default */
    return coder_put_spec(c, s->fallback, body, implied);
}

static bool coder_put_object(struct coder *c, const Go__Object *s, const json_t *body)
{
    put_map(c, s->n_attributes);
    for (size_t i = 0; i < s->n_attributes; i++) {
        coder_put_text(c, s->attributes[i]->key);
        if (!s->attributes[i]->value)
            coder_put_null(c);
        else if (!coder_put_spec(c, s->attributes[i]->value, body, s->attributes[i]->key))
            return false;
    }
    return true;
}

static bool coder_put_member(struct coder *c, const Go__Spec *s, const json_t *v)
{
    switch (s->kind_case) {
    case GO__SPEC__KIND_ATTR:
        return coder_put_attribute(c, s->attr, v);
    case GO__SPEC__KIND_BLOCK_MAP:
        return map_of_blocks(c, s->block_map, 0, v);
    case GO__SPEC__KIND_BLOCK_LIST:
    case GO__SPEC__KIND_BLOCK_SET:
        return list_of_blocks(c, s->block_list, v);
    default:
        return coder_put_single_block(c, s, v);
    }
}

static bool coder_put_spec(struct coder *c, const Go__Spec *s, const json_t *body,
                           const char *implied)
{
    const char *name = spec_name(s, implied);

    if (name) {
        size_t at = coder_enter_member(c, name);

        return coder_leave_member(c, at,
                                  coder_put_member(c, s, json_object_get(body, name)));
    }
    switch (s->kind_case) {
    case GO__SPEC__KIND_OBJECT:
        return coder_put_object(c, s->object, body);
    case GO__SPEC__KIND_ARRAY:
        put_list(c, s->array->n_values);
        for (size_t i = 0; i < s->array->n_values; i++)
            if (!coder_put_spec(c, s->array->values[i], body, ""))
                return false;
        return true;
    case GO__SPEC__KIND_DEFAULT:
        return coder_put_default(c, s->default_, body, implied);
    case GO__SPEC__KIND_LITERAL:
        return coder_put_literal(c, s->literal->value);
    default:
        return coder_fail(c, "the driver's schema for this argument is not supported");
    }
}

/* ---- description for operators ----------------------------------------------------- */
/* Prints the accepted names: "script (string, required), set { name (string), value
 * (string) }". */
static void spec_print_names(const Go__Spec *s, const char *implied, FILE *out,
                             const char *before)
{
    const char *name = s ? spec_name(s, implied) : NULL;
    const Go__Spec *nested = NULL;

    if (!s)
        return;
    if (name)
        fprintf(out, "%s%s", before, name);
    if (s->kind_case == GO__SPEC__KIND_ATTR)
        fprintf(out, " (%s%s)", s->attr->type, s->attr->required ? ", required" : "");
    else if (s->kind_case == GO__SPEC__KIND_BLOCK)
        nested = s->block->nested;
    else if (s->kind_case == GO__SPEC__KIND_BLOCK_MAP)
        nested = s->block_map->nested;
    else if (name && s->kind_case != GO__SPEC__KIND_BLOCK_ATTRS)
        nested = s->block_list->nested;
    if (name && s->kind_case != GO__SPEC__KIND_ATTR) {
        fputs(" { ", out);
        spec_print_names(nested, "", out, "");
        fputs(nested ? " }" : "}", out);
    }
    if (s->kind_case == GO__SPEC__KIND_DEFAULT)
        spec_print_names(s->default_->primary, implied, out, before);
    for (size_t i = 0;
         s->kind_case == GO__SPEC__KIND_OBJECT && i < s->object->n_attributes; i++)
        spec_print_names(s->object->attributes[i]->value, s->object->attributes[i]->key,
                         out, i ? ", " : before);
}

char *config_words(const Go__Spec *spec)
{
    char *text = NULL;
    size_t n;
    FILE *out = open_memstream(&text, &n);

    if (!out)
        abort();
    spec_print_names(spec, "", out, "");
    fclose(out);
    return text;
}

bool config_encode(const Go__Spec *spec, const char *json, ProtobufCBinaryData *ret,
                   char *reason, size_t why_n)
{
    struct coder c = { .why = reason, .why_n = why_n };
    json_t *body = json_loads(json && *json ? json : "{}", 0, NULL);
    bool ok = body ? spec ? coder_put_block_body(&c, spec, body) : coder_put_null(&c)
                   : coder_fail(&c, "the configuration is not valid JSON");

    if (ok && !spec && json_object_size(body))
        ok = coder_fail(&c, "the driver has no settings");
    json_decref(body);
    if (!ok) {
        free(c.p);
        return false;
    }
    *ret = (ProtobufCBinaryData){ c.n, c.p };
    return true;
}
