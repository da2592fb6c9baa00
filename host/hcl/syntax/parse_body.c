/* SPDX-License-Identifier: Apache-2.0 */
/* Parses attributes, blocks and whole files in HCL's native syntax.
 *
 *   body  = { NEWLINE | attr | block }          attr  = NAME "=" expr NEWLINE
 *   block = NAME { NAME | QUOTED } "{" body "}" NEWLINE
 *         | NAME { NAME | QUOTED } "{" [ NAME "=" expr ] "}" NEWLINE
 *
 * Parsing stops at the first syntax error, because errors after it would be guesses. The
 * scanner has already reported invalid characters. */
#include "hcl/syntax/parse.h"

#define LABELS_MAX 16
/* the attributes of a body are indexed by name once it has this many */
#define INDEX_FROM 32

struct adding {
    size_t cap_attrs, cap_blocks;
    struct nm_map *index; /* name -> index + 1 in attrs */
};

/* ---- tokens ------------------------------------------------------------------------ */
const struct hcl_tok *hcl_tok_peek(struct hcl_parser *p)
{
    while (p->toks->v[p->at].type == HCL_T_COMMENT ||
           (!p->newlines && p->toks->v[p->at].type == HCL_T_NEWLINE))
        p->at++;
    return &p->toks->v[p->at];
}

const struct hcl_tok *hcl_tok_read(struct hcl_parser *p)
{
    const struct hcl_tok *t = hcl_tok_peek(p);

    if (t->type != HCL_T_EOF)
        p->at++;
    return t;
}

/* The range of a newline includes a line comment before it. */
struct hcl_range hcl_tok_range(const struct hcl_parser *p, const struct hcl_tok *t)
{
    struct hcl_range range = { .file = p->r->source.file,
                               .start = t->start,
                               .end = t->end };
    const char *s;
    size_t n;

    if (t->type == HCL_T_NEWLINE && t > p->toks->v && t[-1].type == HCL_T_COMMENT) {
        s = hcl_tok_bytes(p, t - 1, &n);
        if (s[0] == '#' || s[1] == '/')
            range.start = t[-1].start;
    }
    return range;
}

struct hcl_range hcl_tok_prev_range(const struct hcl_parser *p)
{
    size_t i = p->at;

    while (i > 0 && (p->toks->v[i - 1].type == HCL_T_COMMENT ||
                     (!p->newlines && p->toks->v[i - 1].type == HCL_T_NEWLINE)))
        i--;
    return hcl_tok_range(p, &p->toks->v[i ? i - 1 : 0]);
}

const char *hcl_tok_bytes(const struct hcl_parser *p, const struct hcl_tok *t,
                          size_t *ret_n)
{
    *ret_n = t->end.byte - t->start.byte;
    return p->text + (t->start.byte - p->first);
}

char *hcl_tok_text(const struct hcl_parser *p, const struct hcl_tok *t)
{
    size_t n;
    const char *s = hcl_tok_bytes(p, t, &n);

    return nm_arena_strn(p->r->a, s, n);
}

bool hcl_tok_is(const struct hcl_parser *p, const struct hcl_tok *t, const char *word)
{
    size_t n;
    const char *s = hcl_tok_bytes(p, t, &n);

    return t->type == HCL_T_IDENT && n == strlen(word) && !memcmp(s, word, n);
}

void hcl_syntax_error(struct hcl_parser *p, struct hcl_range range, const char *summary,
                      const char *fmt, ...)
{
    char detail[600];
    va_list ap;

    if (p->failed || p->r->stopped) {
        p->failed = true;
        return;
    }
    p->failed = true;
    va_start(ap, fmt);
    vsnprintf(detail, sizeof detail, fmt, ap);
    va_end(ap);
    hcl_error(p->r, range, summary, "%s", detail);
}

/* Returns true if the current item can end without a newline, as HCL 1 permits. Consumes
 * the comma between two items, but not a "}" that closes the body. */
static bool item_ends_in_line(struct hcl_parser *p)
{
    enum hcl_tok_type t = hcl_tok_peek(p)->type;

    if (!p->r->one_line || (t != HCL_T_COMMA && t != HCL_T_CBRACE && t != HCL_T_IDENT))
        return false;
    if (t == HCL_T_COMMA)
        hcl_tok_read(p);
    return true;
}

/* ---- attributes -------------------------------------------------------------------- */
static struct hcl_attr parse_attribute(struct hcl_parser *p, const struct hcl_tok *name,
                                       bool single)
{
    struct hcl_attr attr = { .name_range = hcl_tok_range(p, name) };
    const struct hcl_tok *end;

    attr.name = hcl_tok_text(p, name);
    hcl_tok_read(p); /* the equals sign */
    attr.expr = hcl_parse_expression(p);
    attr.range = hcl_range_join(attr.name_range,
                                p->failed ? attr.name_range : hcl_tok_prev_range(p));
    if (single || p->failed || item_ends_in_line(p))
        return attr;
    end = hcl_tok_peek(p);
    if (end->type != HCL_T_NEWLINE && end->type != HCL_T_EOF)
        hcl_syntax_error(
            p, hcl_tok_range(p, end),
            end->type == HCL_T_COMMA ? "Unexpected comma after argument"
                                     : "Missing newline after argument",
            "%sAn argument definition must end with a newline.",
            end->type == HCL_T_COMMA
                ? "Argument definitions must be separated by newlines, not commas. "
                : "");
    else
        hcl_tok_read(p);
    return attr;
}

/* Returns the attribute of this name, or NULL. Large bodies have an index. */
static const struct hcl_attr *
body_find_attribute(const struct adding *x, const struct hcl_body *b, const char *name)
{
    size_t i;

    if (x->index) {
        i = (size_t)(uintptr_t)nm_map_get(x->index, name);
        return i ? &b->attrs[i - 1] : NULL;
    }
    for (i = 0; i < b->n_attrs; i++)
        if (!strcmp(b->attrs[i].name, name))
            return &b->attrs[i];
    return NULL;
}

static void body_add_attribute(struct hcl_parser *p, struct hcl_body *b, struct adding *x,
                               struct hcl_attr attr)
{
    const struct hcl_attr *old = body_find_attribute(x, b, attr.name);
    size_t *cap = &x->cap_attrs;

    if (old) {
        hcl_error(p->r, attr.name_range, "Attribute redefined",
                  "The argument \"%s\" was already set at %s:%d,%d-%d. Each argument may "
                  "be set only once.",
                  attr.name, nm_s(attr.range.file), old->name_range.start.line,
                  old->name_range.start.col, old->name_range.end.col);
        return;
    }
    if (b->n_attrs == INDEX_FROM)
        x->index = nm_map_new();
    for (size_t i = b->n_attrs == INDEX_FROM ? 0 : b->n_attrs; x->index && i < b->n_attrs;
         i++)
        nm_map_put(x->index, b->attrs[i].name, (void *)(uintptr_t)(i + 1));
    if (x->index)
        nm_map_put(x->index, attr.name, (void *)(uintptr_t)(b->n_attrs + 1));
    b->attrs = hcl_list_grow(p->r->a, b->attrs, b->n_attrs, cap, sizeof *b->attrs);
    b->attrs[b->n_attrs++] = attr;
}

/* ---- blocks ------------------------------------------------------------------------ */
static void block_add_label(struct hcl_parser *p, struct hcl_block *b, const char *label,
                            struct hcl_range range)
{
    size_t cap = b->n_labels, cap2 = b->n_labels;

    if (b->n_labels == LABELS_MAX) {
        hcl_syntax_error(p, range, "Too many labels", "A block has at most %d labels.",
                         LABELS_MAX);
        return;
    }
    b->labels = hcl_list_grow(p->r->a, b->labels, b->n_labels, &cap, sizeof *b->labels);
    b->label_ranges = hcl_list_grow(p->r->a, b->label_ranges, b->n_labels, &cap2,
                                    sizeof *b->label_ranges);
    b->labels[b->n_labels] = label;
    b->label_ranges[b->n_labels++] = range;
    b->def_range = hcl_range_join(b->def_range, range);
}

/* Parses the labels of a block, up to and including its opening brace. */
static void parse_block_labels(struct hcl_parser *p, struct hcl_block *b)
{
    for (;;) {
        const struct hcl_tok *t = hcl_tok_peek(p);
        struct hcl_range range = hcl_tok_range(p, t);

        if (p->failed || t->type == HCL_T_OBRACE)
            break;
        if (t->type == HCL_T_OQUOTE) {
            const char *label = hcl_parse_plain(p, &range);
            block_add_label(p, b, label, range);
        } else if (t->type == HCL_T_IDENT) {
            block_add_label(p, b, hcl_tok_text(p, hcl_tok_read(p)), range);
        } else if (t->type == HCL_T_EQUAL) {
            hcl_syntax_error(
                p, range, "Invalid block definition",
                "The equals sign \"=\" indicates an argument definition, and must "
                "not be used when "
                "defining a block.");
        } else if (t->type == HCL_T_NEWLINE) {
            hcl_syntax_error(
                p, range, "Invalid block definition",
                "A block definition must have block content delimited by \"{\" "
                "and \"}\", starting on "
                "the same line as the block header.");
        } else {
            hcl_syntax_error(
                p, range, "Invalid block definition",
                "Either a quoted string block label or an opening brace (\"{\") "
                "is expected here.");
        }
    }
    if (!p->failed)
        b->open_range = hcl_tok_range(p, hcl_tok_read(p));
}

static void report_unclosed_block(struct hcl_parser *p, struct hcl_range open)
{
    hcl_syntax_error(
        p, open, "Unclosed configuration block",
        "There is no closing brace for this block before the end of the file. This "
        "may be caused by incorrect brace nesting elsewhere in this file.");
}

/* Parses the rest of "{ name = value }" on one line. The opening brace was read, and the
 * next token is not "}". */
static struct hcl_body *parse_single_line_body(struct hcl_parser *p,
                                               struct hcl_range open)
{
    struct hcl_body *b = NM_GET(p->r->a, struct hcl_body);
    const struct hcl_tok *name = hcl_tok_read(p), *next = hcl_tok_peek(p), *end;
    struct adding x = { 0 };

    if (name->type != HCL_T_IDENT) {
        hcl_syntax_error(p, hcl_tok_range(p, name),
                         "Argument or block definition required",
                         "An argument or block definition is required here.");
        return b;
    }
    if (next->type != HCL_T_EQUAL) {
        bool block = next->type == HCL_T_OQUOTE || next->type == HCL_T_OBRACE ||
                     next->type == HCL_T_IDENT;
        struct hcl_range range = hcl_tok_range(p, name);

        if (block)
            hcl_syntax_error(
                p, hcl_range_join(range, hcl_tok_range(p, next)),
                "Argument definition required",
                "A single-line block definition can contain only a single "
                "argument. If you meant to "
                "define argument \"%s\", use an equals sign to assign it a value. "
                "To define a nested "
                "block, place it on a line of its own within its parent block.",
                hcl_tok_text(p, name));
        else
            hcl_syntax_error(
                p, range, "Argument or block definition required",
                "An argument or block definition is required here. To set an "
                "argument, use the equals "
                "sign \"=\" to introduce the argument value.");
        return b;
    }
    body_add_attribute(p, b, &x, parse_attribute(p, name, true));
    end = hcl_tok_peek(p);
    if (p->failed || end->type == HCL_T_CBRACE) {
        b->end_range = hcl_tok_range(p, hcl_tok_read(p));
        return b;
    }
    if (end->type == HCL_T_EOF) {
        report_unclosed_block(p, open);
        return b;
    }
    hcl_syntax_error(
        p, hcl_tok_range(p, end), "Invalid single-argument block definition", "%s",
        end->type == HCL_T_COMMA ? "Single-line block syntax can include only one "
                                   "argument definition. To define multiple "
                                   "arguments, use the multi-line block syntax "
                                   "with one argument definition per line."
        : end->type == HCL_T_NEWLINE
            ? "An argument definition on the same line as its containing block "
              "creates a single-line "
              "block definition, which must also be closed on the same line. "
              "Place the block's closing "
              "brace immediately after the argument definition."
            : "A single-line block definition must end with a closing brace "
              "immediately after its "
              "single argument definition.");
    return b;
}

static struct hcl_block parse_block(struct hcl_parser *p, const struct hcl_tok *name)
{
    struct hcl_block b = { .type = hcl_tok_text(p, name),
                           .type_range = hcl_tok_range(p, name) };
    const struct hcl_tok *t;

    b.def_range = b.type_range;
    b.body = NM_GET(p->r->a, struct hcl_body);
    parse_block_labels(p, &b);
    if (p->failed)
        return b;
    t = hcl_tok_peek(p);
    if (t->type == HCL_T_NEWLINE || t->type == HCL_T_EOF || t->type == HCL_T_CBRACE ||
        p->r->one_line)
        b.body = hcl_parse_body(p, HCL_T_CBRACE);
    else
        b.body = parse_single_line_body(p, b.open_range);
    b.body->range = hcl_range_join(b.open_range, b.body->end_range);
    t = hcl_tok_peek(p);
    if (t->type == HCL_T_NEWLINE)
        hcl_tok_read(p);
    else if (t->type != HCL_T_EOF && !item_ends_in_line(p))
        hcl_syntax_error(p, hcl_tok_range(p, t), "Missing newline after block definition",
                         "A block definition must end with a newline.");
    return b;
}

/* ---- bodies ------------------------------------------------------------------------ */
static void parse_body_item(struct hcl_parser *p, struct hcl_body *b, struct adding *add)
{
    const struct hcl_tok *name = hcl_tok_read(p), *next = hcl_tok_peek(p);

    switch (next->type) {
    case HCL_T_EQUAL:
        body_add_attribute(p, b, add, parse_attribute(p, name, false));
        return;
    case HCL_T_OQUOTE:
    case HCL_T_OBRACE:
    case HCL_T_IDENT: {
        struct hcl_block x = parse_block(p, name);

        b->blocks = hcl_list_grow(p->r->a, b->blocks, b->n_blocks, &add->cap_blocks,
                                  sizeof *b->blocks);
        b->blocks[b->n_blocks++] = x;
        return;
    }
    default:
        hcl_syntax_error(p, hcl_tok_range(p, name),
                         "Argument or block definition required",
                         "An argument or block definition is required here. To set an "
                         "argument, use the equals sign "
                         "\"=\" to introduce the argument value.");
    }
}

static void report_unexpected_token(struct hcl_parser *p, const struct hcl_tok *t,
                                    struct hcl_range open)
{
    if (t->type == HCL_T_OQUOTE)
        hcl_syntax_error(p, hcl_tok_range(p, t), "Invalid argument name",
                         "Argument names must not be quoted.");
    else if (t->type == HCL_T_EOF)
        report_unclosed_block(p, open);
    else
        hcl_syntax_error(p, hcl_tok_range(p, t), "Argument or block definition required",
                         "An argument or block definition is required here.");
}

struct hcl_body *hcl_parse_body(struct hcl_parser *p, enum hcl_tok_type end)
{
    struct hcl_body *b = NM_GET(p->r->a, struct hcl_body);
    struct hcl_range open =
        p->at ? hcl_tok_prev_range(p) : hcl_tok_range(p, hcl_tok_peek(p));
    struct adding add = { 0 };

    if (!hcl_depth_enter(p->r, open))
        p->failed = true;
    while (!p->failed) {
        const struct hcl_tok *t = hcl_tok_peek(p);

        if (t->type == end) {
            b->end_range = hcl_tok_range(p, hcl_tok_read(p));
            break;
        }
        if (!hcl_spend_node(p->r, hcl_tok_range(p, t)))
            p->failed = true;
        else if (t->type == HCL_T_NEWLINE)
            hcl_tok_read(p);
        else if (t->type == HCL_T_IDENT)
            parse_body_item(p, b, &add);
        else
            report_unexpected_token(p, t, open);
    }
    nm_map_free(add.index);
    hcl_depth_leave(p->r);
    return b;
}

/* ---- whole texts ------------------------------------------------------------------- */
static const struct hcl_pos origin = { .line = 1, .col = 1 };

static int parse_native_text(struct hcl_run *r, const char *text, size_t n,
                             struct hcl_body **ret)
{
    struct hcl_toks toks = { 0 };
    struct hcl_parser p = { .r = r, .toks = &toks, .text = text, .newlines = true };
    size_t errors = r->diags->errors;

    hcl_tokenize(r, text, n, origin, HCL_SCAN_CONFIG, &toks);
    if (r->stopped || !toks.n)
        return -EINVAL;
    *ret = hcl_parse_body(&p, HCL_T_EOF);
    (*ret)->range = (struct hcl_range){ .file = r->source.file,
                                        .start = origin,
                                        .end = (*ret)->end_range.end };
    return r->diags->errors > errors ? -EINVAL : 0;
}

static int parse_json_text(struct hcl_run *r, const char *text, size_t n,
                           const char *file, struct hcl_body **ret)
{
    const struct hcl_json *j;
    int code = hcl_json_parse(r, text, n, file, &j);

    if (code < 0)
        return code;
    if (j->type != NM_MAP && j->type != NM_LIST)
        return hcl_error(r, j->range, "Root value must be object",
                         "The root value in a JSON-based configuration must be either a "
                         "JSON object or a JSON "
                         "array of objects.");
    (*ret)->json = j;
    (*ret)->range = j->range;
    (*ret)->end_range = j->close;
    return 0;
}

int hcl_parse(struct hcl_run *r, const char *text, size_t n, const char *file,
              enum hcl_syntax syntax, struct hcl_body **ret)
{
    size_t i = 0;

    text = text ? text : "";
    *ret = NM_GET(r->a, struct hcl_body);
    r->source = (struct hcl_source){ .file = file, .text = text, .n = n };
    (*ret)->range = (*ret)->end_range =
        (struct hcl_range){ .file = file, .start = origin, .end = origin };
    if (n > NM_HCL_FILE_MAX)
        return hcl_error(r, (*ret)->range, "File is too large",
                         "A file may have at most %u bytes.", NM_HCL_FILE_MAX);
    while (i < n && text[i] == ' ')
        i++;
    if (syntax == HCL_JSON || (syntax == HCL_GUESS && i < n && text[i] == '{'))
        return parse_json_text(r, text, n, file, ret);
    return parse_native_text(r, text, n, ret);
}

int hcl_parse_expr(struct hcl_run *r, const char *text, size_t n, struct hcl_pos start,
                   struct hcl_expr **ret)
{
    struct hcl_toks toks = { 0 };
    struct hcl_parser p = { .r = r, .toks = &toks, .text = text, .first = start.byte };
    size_t errors = r->diags->errors;
    const struct hcl_tok *end;

    hcl_tokenize(r, text, n, start, HCL_SCAN_CONFIG, &toks);
    if (r->stopped || !toks.n)
        return -EINVAL;
    *ret = hcl_parse_expression(&p);
    end = hcl_tok_peek(&p);
    if (end->type != HCL_T_EOF)
        hcl_syntax_error(
            &p, hcl_tok_range(&p, end), "Extra characters after expression",
            "An expression was successfully parsed, but extra characters were "
            "found after it.");
    return r->diags->errors > errors ? -EINVAL : 0;
}

int hcl_parse_template(struct hcl_run *r, const char *text, size_t n,
                       struct hcl_pos start, struct hcl_expr **ret)
{
    struct hcl_toks toks = { 0 };
    struct hcl_parser p = { .r = r, .toks = &toks, .text = text, .first = start.byte };
    size_t errors = r->diags->errors;

    hcl_tokenize(r, text, n, start, HCL_SCAN_TEMPLATE, &toks);
    if (r->stopped || !toks.n)
        return -EINVAL;
    *ret = hcl_parse_parts(&p, &toks.v[0], HCL_T_EOF, false);
    return r->diags->errors > errors ? -EINVAL : 0;
}
