/* SPDX-License-Identifier: Apache-2.0 */
/* Reads YAML with libyaml, resolves scalars by the rules of YAML 1.1, and writes plain
 * data in block style. */
#include <ctype.h>
#include <math.h>
#include <yaml.h>

#include "tmpl/library/funcs.h"
#include "base/text/strings.h"

/* ---- scalars ----------------------------------------------------------------------- */

static const char *const yes[] = { "y",  "Y",  "yes",  "Yes",  "YES", "on",
                                   "On", "ON", "true", "True", "TRUE" };
static const char *const no[] = { "n",   "N",   "no",    "No",    "NO",   "off",
                                  "Off", "OFF", "false", "False", "FALSE" };
static const char *const null[] = { "", "~", "null", "Null", "NULL" };

static gtv scalar_parse_number(struct nm_arena *a, const char *s)
{
    char plain[64];
    size_t n = 0, len = strlen(s);
    bool digit = false;
    int64_t i;
    double f;

    if (!strcmp(s, ".inf") || !strcmp(s, "+.inf") || !strcmp(s, "-.inf"))
        return gt_float(a, *s == '-' ? -HUGE_VAL : HUGE_VAL);
    if (!strcmp(s, ".nan"))
        return gt_float(a, (double)NAN);
    if (len >= sizeof plain || !*s || !strchr("+-.0123456789", *s))
        return NULL;
    for (const char *p = s; *p; p++) {
        digit |= isdigit((unsigned char)*p) != 0;
        if (*p != '_')
            plain[n++] = *p;
    }
    plain[n] = '\0';
    if (!digit)
        return NULL;
    if (gt_parse_int(plain, n, 0, &i) == 0)
        return gt_int(a, i);
    for (size_t k = 0; k < n; k++)
        if (!isdigit((unsigned char)plain[k]) && !strchr("+-.eE", plain[k]))
            return NULL;
    return gt_parse_float(plain, n, false, &f) == 0 ? gt_float(a, f) : NULL;
}

/* Returns the value of an unquoted scalar that stands for null, a boolean or a number.
 * Returns NULL if the scalar is a string. */
static gtv scalar_resolve(struct nm_arena *a, const char *s)
{
    if (nm_is_one_of(s, null, NM_COUNT(null)))
        return &gt_nil;
    if (nm_is_one_of(s, yes, NM_COUNT(yes)))
        return &gt_true;
    if (nm_is_one_of(s, no, NM_COUNT(no)))
        return &gt_false;
    return scalar_parse_number(a, s);
}

static gtv scalar_read(struct nm_arena *a, const yaml_node_t *n)
{
    const char *s = (const char *)n->data.scalar.value;
    bool plain = n->data.scalar.style == YAML_PLAIN_SCALAR_STYLE &&
                 n->data.scalar.length == strlen(s);
    gtv v = plain && !nm_streq((const char *)n->tag, "!") ? scalar_resolve(a, s) : NULL;

    return v ? v : gt_strn(a, s, n->data.scalar.length);
}

/* ---- reading ----------------------------------------------------------------------- */

#define INPUT_PART_BYTES ((size_t)1024)

struct reader {
    struct gt_call *call;
    gtv text;
    size_t offset; /* bytes of the text that libyaml has received */
    struct nm_arena *a;
    yaml_document_t *doc;
    struct nm_error *err;
    size_t nodes;
    bool is_too_large;
};

static gtv yaml_read_node(struct reader *r, int id, int depth)
{
    yaml_node_t *n = yaml_document_get_node(r->doc, id);
    yaml_node_pair_t *p;
    struct gt_value *v;
    size_t bytes;
    gtv k, x;

    if (!n)
        return &gt_nil;
    bytes = n->type == YAML_SCALAR_NODE ? n->data.scalar.length : 0;
    /* limit depth and size, because YAML aliases multiply the nodes and their texts */
    if (depth > NM_DEPTH_MAX || ++r->nodes > NM_MEMBERS_MAX) {
        nm_fail(r->err, -EINVAL, "yaml: document contains excessive aliasing");
        return NULL;
    }
    if (!gt_call_reserve(r->call, bytes) || !gt_call_has_time(r->call, bytes))
        return NULL;
    switch (n->type) {
    case YAML_SEQUENCE_NODE:
        v = gt_value_new(r->a, &gt_t_list);
        for (int *i = n->data.sequence.items.start; i < n->data.sequence.items.top; i++) {
            if (!(x = yaml_read_node(r, *i, depth + 1)))
                return NULL;
            gt_list_add(r->a, v, x);
        }
        return v;
    case YAML_MAPPING_NODE:
        v = gt_value_new(r->a, &gt_t_any_map);
        for (p = n->data.mapping.pairs.start; p < n->data.mapping.pairs.top; p++) {
            if (!(k = yaml_read_node(r, p->key, depth + 1)) ||
                !(x = yaml_read_node(r, p->value, depth + 1)))
                return NULL;
            gt_map_put_key(r->a, v, k, x);
        }
        gt_map_done(v);
        return v;
    default:
        return scalar_read(r->a, n);
    }
}

/* Returns true if the first document has a %TAG directive. The loader of libyaml copies
 * its prefix into each node, before any limit of this file applies. */
static bool yaml_has_tag_directive(const char *text, size_t length)
{
    yaml_parser_t scanner;
    yaml_token_t token;
    yaml_token_type_t type = YAML_STREAM_START_TOKEN;

    if (!yaml_parser_initialize(&scanner))
        abort();
    yaml_parser_set_input_string(&scanner, (const unsigned char *)text, length);
    while ((type == YAML_STREAM_START_TOKEN || type == YAML_VERSION_DIRECTIVE_TOKEN) &&
           yaml_parser_scan(&scanner, &token)) {
        type = token.type;
        yaml_token_delete(&token);
    }
    yaml_parser_delete(&scanner);
    return type == YAML_TAG_DIRECTIVE_TOKEN;
}

static bool document_is_too_large(const yaml_document_t *document)
{
    return document->nodes.top - document->nodes.start > NM_MEMBERS_MAX;
}

/* Passes the text to libyaml in small parts, because its work grows with the square of
 * the nesting and of the number of anchors. */
static int yaml_read_input(void *arg, unsigned char *buffer, size_t size, size_t *ret_n)
{
    struct reader *r = arg;

    *ret_n = NM_MIN(NM_MIN(size, INPUT_PART_BYTES), r->text->len - r->offset);
    memcpy(buffer, r->text->s + r->offset, *ret_n);
    r->offset += *ret_n;
    r->is_too_large = document_is_too_large(r->doc);
    return !r->is_too_large && gt_call_has_time(r->call, r->offset);
}

int gt_yaml_parse(struct gt_call *c, gtv text, const struct gt_value **ret)
{
    struct nm_error *reterr = c->err;
    yaml_parser_t p;
    yaml_document_t doc;
    struct reader r = { .call = c, .text = text, .a = c->a, .doc = &doc, .err = reterr };
    yaml_node_t *root;

    if (yaml_has_tag_directive(text->s, text->len))
        return nm_fail(reterr, -EINVAL, "yaml: %%TAG is not supported");
    if (!yaml_parser_initialize(&p))
        return nm_fail(reterr, -ENOMEM, "yaml: out of memory");
    yaml_parser_set_input(&p, yaml_read_input, &r);
    if (!yaml_parser_load(&p, &doc)) {
        size_t line = p.problem_mark.line + (p.error == YAML_SCANNER_ERROR);

        if (r.is_too_large)
            nm_fail(reterr, -EINVAL, "yaml: more than %u values", NM_MEMBERS_MAX);
        else if (line)
            nm_fail(reterr, -EINVAL, "yaml: line %zu: %s", line, nm_s(p.problem));
        else
            nm_fail(reterr, -EINVAL, "yaml: %s", nm_s(p.problem));
        yaml_parser_delete(&p);
        return -EINVAL;
    }
    root = yaml_document_get_root_node(&doc);
    *ret = root ? yaml_read_node(&r, 1, 0) : &gt_nil;
    yaml_document_delete(&doc);
    yaml_parser_delete(&p);
    return *ret ? 0 : -EINVAL;
}

/* ---- writing ----------------------------------------------------------------------- */

/* Returns true if the text can be written without quotes. */
static bool text_can_be_plain(const char *s, size_t n)
{
    if (n == 0 || strchr(" -?:,[]{}#&*!|>'\"%@`", s[0]) || s[n - 1] == ' ' ||
        s[n - 1] == ':')
        return n > 1 && strchr("-?:", s[0]) && s[1] != ' ' && s[n - 1] != ' ' &&
               s[n - 1] != ':' && strncmp(s, "---", 3) != 0;
    for (size_t i = 0; i < n; i++)
        if ((uint8_t)s[i] < ' ' || (s[i] == ':' && i + 1 < n && s[i + 1] == ' ') ||
            (s[i] == '#' && i && s[i - 1] == ' '))
            return false;
    return true;
}

static void yaml_write_indent(struct nm_buf *b, int n)
{
    nm_buf_printf(b, "%*s", n, "");
}

static void yaml_write_literal(struct nm_buf *b, const char *s, size_t n, int depth)
{
    nm_buf_puts(b,
                n && s[n - 1] == '\n' ? (n > 1 && s[n - 2] == '\n' ? "|+" : "|") : "|-");
    for (const char *end = s + n; s < end && gt_output_can_continue(b, 0);) {
        const char *nl = memchr(s, '\n', (size_t)(end - s));

        nm_buf_putc(b, '\n');
        if (nl != s)
            yaml_write_indent(b, depth);
        nm_buf_put(b, s, (size_t)((nl ? nl : end) - s));
        s = nl ? nl + 1 : end;
    }
}

static void yaml_write_text(struct nm_buf *b, const char *s, size_t n, int depth)
{
    struct nm_arena *a = nm_arena_new();
    bool clean = memchr(s, '\0', n) == NULL;

    for (size_t i = 0; i < n; i++)
        clean = clean && ((uint8_t)s[i] >= ' ' || s[i] == '\n');
    if (!clean || scalar_resolve(a, s)) {
        nm_buf_quote(b, s, n, false);
    } else if (memchr(s, '\n', n)) {
        yaml_write_literal(b, s, n, NM_MAX(depth, 2));
    } else if (text_can_be_plain(s, n)) {
        nm_buf_put(b, s, n);
    } else {
        nm_buf_putc(b, '\'');
        for (size_t i = 0; i < n; i++) {
            if (s[i] == '\'')
                nm_buf_putc(b, '\'');
            nm_buf_putc(b, (uint8_t)s[i]);
        }
        nm_buf_putc(b, '\'');
    }
    nm_arena_free(a);
}

static bool value_is_block(gtv v)
{
    return (v->t->kind == GT_LIST || v->t->kind == GT_MAP || v->t->kind == GT_STRUCT) &&
           v->n;
}

static void yaml_write_flat(struct nm_buf *b, gtv v, int depth)
{
    switch (v->t->kind) {
    case GT_NONE:
    case GT_NIL:
        nm_buf_puts(b, "null");
        return;
    case GT_LIST:
        nm_buf_puts(b, "[]");
        return;
    case GT_MAP:
    case GT_STRUCT:
        nm_buf_puts(b, "{}");
        return;
    case GT_STRING:
        yaml_write_text(b, v->s, v->len, depth);
        return;
    case GT_FLOAT:
        if (isnan(v->f) || isinf(v->f))
            nm_buf_puts(b, isnan(v->f) ? ".nan" : v->f < 0 ? "-.inf" : ".inf");
        else
            gt_value_write(b, v);
        return;
    default:
        gt_value_write(b, v);
    }
}

/* Writes a list or map in block style. The caller has indented the first line. */
static void yaml_write_block(struct nm_buf *b, gtv v, int depth, int level)
{
    bool list = v->t->kind == GT_LIST;

    for (size_t i = 0; i < v->n && level < NM_DEPTH_MAX && gt_output_can_continue(b, 0);
         i++) {
        gtv x = v->v[i];

        if (i) {
            nm_buf_putc(b, '\n');
            yaml_write_indent(b, depth);
        }
        if (list) {
            nm_buf_puts(b, "- ");
            if (value_is_block(x))
                yaml_write_block(b, x, depth + 2, level + 1);
            else
                yaml_write_flat(b, x, depth + 2);
            continue;
        }
        yaml_write_flat(b, v->k[i], depth + 2);
        nm_buf_putc(b, ':');
        if (value_is_block(x)) {
            int in = x->t->kind == GT_LIST ? depth : depth + 2;

            nm_buf_putc(b, '\n');
            yaml_write_indent(b, in);
            yaml_write_block(b, x, in, level + 1);
        } else {
            nm_buf_putc(b, ' ');
            yaml_write_flat(b, x, depth + 2);
        }
    }
}

void gt_yaml_write(struct nm_buf *out, const struct gt_value *v)
{
    if (value_is_block(v))
        yaml_write_block(out, v, 0, 0);
    else
        yaml_write_flat(out, v, 0);
}
