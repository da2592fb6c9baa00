/* SPDX-License-Identifier: Apache-2.0 */
/* Reads YAML with libyaml, resolves scalars by the rules of YAML 1.1, and writes plain
 * data in block style. */
#include <ctype.h>
#include <math.h>
#include <yaml.h>

#include "template/library/funcs.h"
#include "base/text/strings.h"

/* ---- scalars ----------------------------------------------------------------------- */

static const char *const yes[] = { "y",  "Y",  "yes",  "Yes",  "YES", "on",
                                   "On", "ON", "true", "True", "TRUE" };
static const char *const no[] = { "n",   "N",   "no",    "No",    "NO",   "off",
                                  "Off", "OFF", "false", "False", "FALSE" };
static const char *const null[] = { "", "~", "null", "Null", "NULL" };

static gtv scalar_parse_number(struct nm_arena *arena, const char *text)
{
    char plain[64];
    size_t n = 0, len = strlen(text);
    bool digit = false;
    int64_t i;
    double f;

    if (!strcmp(text, ".inf") || !strcmp(text, "+.inf") || !strcmp(text, "-.inf"))
        return template_float(arena, *text == '-' ? -HUGE_VAL : HUGE_VAL);
    if (!strcmp(text, ".nan"))
        return template_float(arena, (double)NAN);
    if (len >= sizeof plain || !*text || !strchr("+-.0123456789", *text))
        return NULL;
    for (const char *p = text; *p; p++) {
        digit |= isdigit((unsigned char)*p) != 0;
        if (*p != '_')
            plain[n++] = *p;
    }
    plain[n] = '\0';
    if (!digit)
        return NULL;
    if (template_parse_int(plain, n, 0, &i) == 0)
        return template_int(arena, i);
    for (size_t k = 0; k < n; k++)
        if (!isdigit((unsigned char)plain[k]) && !strchr("+-.eE", plain[k]))
            return NULL;
    return template_parse_float(plain, n, false, &f) == 0 ? template_float(arena, f)
                                                          : NULL;
}

/* Returns the value of an unquoted scalar that stands for null, a boolean or a number.
 * Returns NULL if the scalar is a string. */
static gtv scalar_resolve(struct nm_arena *arena, const char *text)
{
    if (nm_is_one_of(text, null, NM_COUNT(null)))
        return &template_nil;
    if (nm_is_one_of(text, yes, NM_COUNT(yes)))
        return &template_true;
    if (nm_is_one_of(text, no, NM_COUNT(no)))
        return &template_false;
    return scalar_parse_number(arena, text);
}

static gtv scalar_read(struct nm_arena *arena, const yaml_node_t *n)
{
    const char *text = (const char *)n->data.scalar.value;
    bool plain = n->data.scalar.style == YAML_PLAIN_SCALAR_STYLE &&
                 n->data.scalar.length == strlen(text);
    gtv value = plain && !nm_streq((const char *)n->tag, "!")
                    ? scalar_resolve(arena, text)
                    : NULL;

    return value ? value : template_strn(arena, text, n->data.scalar.length);
}

/* ---- reading ----------------------------------------------------------------------- */

#define INPUT_PART_BYTES ((size_t)1024)

struct yaml_reader {
    struct template_call *call;
    gtv text;
    size_t offset; /* bytes of the text that libyaml has received */
    struct nm_arena *arena;
    yaml_document_t *doc;
    struct nm_error *err;
    size_t nodes;
    bool is_too_large;
};

static gtv yaml_read_node(struct yaml_reader *reader, int id, int depth)
{
    yaml_node_t *n = yaml_document_get_node(reader->doc, id);
    yaml_node_pair_t *p;
    struct template_value *value;
    size_t bytes;
    gtv k, x;

    if (!n)
        return &template_nil;
    bytes = n->type == YAML_SCALAR_NODE ? n->data.scalar.length : 0;
    /* limit depth and size, because YAML aliases multiply the nodes and their texts */
    if (depth > NM_DEPTH_MAX || ++reader->nodes > NM_MEMBERS_MAX) {
        nm_fail(reader->err, -EINVAL, "yaml: document contains excessive aliasing");
        return NULL;
    }
    if (!template_call_reserve(reader->call, bytes) ||
        !template_call_has_time(reader->call, bytes))
        return NULL;
    switch (n->type) {
    case YAML_SEQUENCE_NODE:
        value = template_value_new(reader->arena, &template_t_list);
        for (int *i = n->data.sequence.items.start; i < n->data.sequence.items.top; i++) {
            if (!(x = yaml_read_node(reader, *i, depth + 1)))
                return NULL;
            template_list_add(reader->arena, value, x);
        }
        return value;
    case YAML_MAPPING_NODE:
        value = template_value_new(reader->arena, &template_t_any_map);
        for (p = n->data.mapping.pairs.start; p < n->data.mapping.pairs.top; p++) {
            if (!(k = yaml_read_node(reader, p->key, depth + 1)) ||
                !(x = yaml_read_node(reader, p->value, depth + 1)))
                return NULL;
            template_map_put_key(reader->arena, value, k, x);
        }
        template_map_done(value);
        return value;
    default:
        return scalar_read(reader->arena, n);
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
    struct yaml_reader *reader = arg;

    *ret_n = NM_MIN(NM_MIN(size, INPUT_PART_BYTES), reader->text->len - reader->offset);
    memcpy(buffer, reader->text->s + reader->offset, *ret_n);
    reader->offset += *ret_n;
    reader->is_too_large = document_is_too_large(reader->doc);
    return !reader->is_too_large && template_call_has_time(reader->call, reader->offset);
}

int template_yaml_parse(struct template_call *call, gtv text,
                        const struct template_value **ret)
{
    struct nm_error *reterr = call->err;
    yaml_parser_t p;
    yaml_document_t doc;
    struct yaml_reader reader = {
        .call = call, .text = text, .arena = call->arena, .doc = &doc, .err = reterr
    };
    yaml_node_t *root;

    if (yaml_has_tag_directive(text->s, text->len))
        return nm_fail(reterr, -EINVAL, "yaml: %%TAG is not supported");
    if (!yaml_parser_initialize(&p))
        return nm_fail(reterr, -ENOMEM, "yaml: out of memory");
    yaml_parser_set_input(&p, yaml_read_input, &reader);
    if (!yaml_parser_load(&p, &doc)) {
        size_t line = p.problem_mark.line + (p.error == YAML_SCANNER_ERROR);

        if (reader.is_too_large)
            nm_fail(reterr, -EINVAL, "yaml: more than %u values", NM_MEMBERS_MAX);
        else if (line)
            nm_fail(reterr, -EINVAL, "yaml: line %zu: %s", line, nm_s(p.problem));
        else
            nm_fail(reterr, -EINVAL, "yaml: %s", nm_s(p.problem));
        yaml_parser_delete(&p);
        return -EINVAL;
    }
    root = yaml_document_get_root_node(&doc);
    *ret = root ? yaml_read_node(&reader, 1, 0) : &template_nil;
    yaml_document_delete(&doc);
    yaml_parser_delete(&p);
    return *ret ? 0 : -EINVAL;
}

/* ---- writing ----------------------------------------------------------------------- */

/* Returns true if the text can be written without quotes. */
static bool text_can_be_plain(const char *text, size_t length)
{
    if (length == 0 || strchr(" -?:,[]{}#&*!|>'\"%@`", text[0]) ||
        text[length - 1] == ' ' || text[length - 1] == ':')
        return length > 1 && strchr("-?:", text[0]) && text[1] != ' ' &&
               text[length - 1] != ' ' && text[length - 1] != ':' &&
               strncmp(text, "---", 3) != 0;
    for (size_t i = 0; i < length; i++)
        if ((uint8_t)text[i] < ' ' ||
            (text[i] == ':' && i + 1 < length && text[i + 1] == ' ') ||
            (text[i] == '#' && i && text[i - 1] == ' '))
            return false;
    return true;
}

static void yaml_write_indent(struct nm_buf *buffer, int n)
{
    nm_buf_printf(buffer, "%*s", n, "");
}

static void yaml_write_literal(struct nm_buf *buffer, const char *text, size_t length,
                               int depth)
{
    nm_buf_puts(buffer, length && text[length - 1] == '\n'
                            ? (length > 1 && text[length - 2] == '\n' ? "|+" : "|")
                            : "|-");
    for (const char *end = text + length;
         text < end && template_output_can_continue(buffer, 0);) {
        const char *nl = memchr(text, '\n', (size_t)(end - text));

        nm_buf_putc(buffer, '\n');
        if (nl != text)
            yaml_write_indent(buffer, depth);
        nm_buf_put(buffer, text, (size_t)((nl ? nl : end) - text));
        text = nl ? nl + 1 : end;
    }
}

static void yaml_write_text(struct nm_buf *buffer, const char *text, size_t length,
                            int depth)
{
    struct nm_arena *arena = nm_arena_new();
    bool clean = memchr(text, '\0', length) == NULL;

    for (size_t i = 0; i < length; i++)
        clean = clean && ((uint8_t)text[i] >= ' ' || text[i] == '\n');
    if (!clean || scalar_resolve(arena, text)) {
        nm_buf_quote(buffer, text, length, false);
    } else if (memchr(text, '\n', length)) {
        yaml_write_literal(buffer, text, length, NM_MAX(depth, 2));
    } else if (text_can_be_plain(text, length)) {
        nm_buf_put(buffer, text, length);
    } else {
        nm_buf_putc(buffer, '\'');
        for (size_t i = 0; i < length; i++) {
            if (text[i] == '\'')
                nm_buf_putc(buffer, '\'');
            nm_buf_putc(buffer, (uint8_t)text[i]);
        }
        nm_buf_putc(buffer, '\'');
    }
    nm_arena_free(arena);
}

static bool value_is_block(gtv value)
{
    return (value->type->kind == TEMPLATE_LIST || value->type->kind == TEMPLATE_MAP ||
            value->type->kind == TEMPLATE_STRUCT) &&
           value->n;
}

static void yaml_write_flat(struct nm_buf *buffer, gtv value, int depth)
{
    switch (value->type->kind) {
    case TEMPLATE_NONE:
    case TEMPLATE_NIL:
        nm_buf_puts(buffer, "null");
        return;
    case TEMPLATE_LIST:
        nm_buf_puts(buffer, "[]");
        return;
    case TEMPLATE_MAP:
    case TEMPLATE_STRUCT:
        nm_buf_puts(buffer, "{}");
        return;
    case TEMPLATE_STRING:
        yaml_write_text(buffer, value->s, value->len, depth);
        return;
    case TEMPLATE_FLOAT:
        if (isnan(value->f) || isinf(value->f))
            nm_buf_puts(buffer, isnan(value->f) ? ".nan"
                                : value->f < 0  ? "-.inf"
                                                : ".inf");
        else
            template_value_write(buffer, value);
        return;
    default:
        template_value_write(buffer, value);
    }
}

/* Writes a list or map in block style. The caller has indented the first line. */
static void yaml_write_block(struct nm_buf *buffer, gtv value, int depth, int level)
{
    bool list = value->type->kind == TEMPLATE_LIST;

    for (size_t i = 0;
         i < value->n && level < NM_DEPTH_MAX && template_output_can_continue(buffer, 0);
         i++) {
        gtv x = value->v[i];

        if (i) {
            nm_buf_putc(buffer, '\n');
            yaml_write_indent(buffer, depth);
        }
        if (list) {
            nm_buf_puts(buffer, "- ");
            if (value_is_block(x))
                yaml_write_block(buffer, x, depth + 2, level + 1);
            else
                yaml_write_flat(buffer, x, depth + 2);
            continue;
        }
        if (value->type->kind == TEMPLATE_STRUCT) /* Go writes members in lower case. */
            for (const char *name = value->k[i]->s; *name; name++)
                nm_buf_putc(buffer, (uint8_t)tolower((uint8_t)*name));
        else
            yaml_write_flat(buffer, value->k[i], depth + 2);
        nm_buf_putc(buffer, ':');
        if (value_is_block(x)) {
            int in = x->type->kind == TEMPLATE_LIST ? depth : depth + 2;

            nm_buf_putc(buffer, '\n');
            yaml_write_indent(buffer, in);
            yaml_write_block(buffer, x, in, level + 1);
        } else {
            nm_buf_putc(buffer, ' ');
            yaml_write_flat(buffer, x, depth + 2);
        }
    }
}

void template_yaml_write(struct nm_buf *out, const struct template_value *value)
{
    if (value_is_block(value))
        yaml_write_block(out, value, 0, 0);
    else
        yaml_write_flat(out, value, 0);
}
