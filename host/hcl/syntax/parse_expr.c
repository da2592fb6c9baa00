/* SPDX-License-Identifier: Apache-2.0 */
/* Parses HCL expressions: operators by precedence climbing, then terms and their
 * accessors (.name, [index], splats).
 *
 *   expr   = or [ "?" expr ":" expr ]
 *   or .. mul: left-associative levels of the table `binaries`
 *   term   = primary { "." NAME | "." NUMBER | ".*" | "[" expr "]" | "[*]" }
 *
 * A newline ends an expression, except inside of brackets. Only an object constructor
 * keeps newlines, as separators of its items. */
#include "hcl/syntax/parse.h"

struct hcl_expr *hcl_expr_new(struct hcl_parser *p, enum hcl_expr_kind k,
                              struct hcl_range range)
{
    struct hcl_expr *e = NM_GET(p->r->a, struct hcl_expr);

    e->kind = k;
    e->range = range;
    if (!hcl_spend_node(p->r, range))
        p->failed = true;
    return e;
}

struct hcl_expr *hcl_expr_bad(struct hcl_parser *p)
{
    p->failed = true;
    return hcl_expr_new(p, HCL_E_BAD, hcl_tok_range(p, hcl_tok_peek(p)));
}

void hcl_expr_push(struct hcl_run *r, struct hcl_expr ***v, size_t *n, size_t *cap,
                   struct hcl_expr *e)
{
    *v = hcl_list_grow(r->a, *v, *n, cap, sizeof **v);
    (*v)[(*n)++] = e;
}

static struct hcl_expr *expr_fail(struct hcl_parser *p, struct hcl_range range,
                                  const char *summary, const char *detail)
{
    hcl_syntax_error(p, range, summary, "%s", detail);
    return hcl_expr_bad(p);
}

static struct hcl_range next_token_range(struct hcl_parser *p)
{
    return hcl_tok_range(p, hcl_tok_peek(p));
}

/* ---- accessors --------------------------------------------------------------------- */
static struct hcl_expr *parse_literal_index(struct hcl_parser *p, struct hcl_expr *of,
                                            struct hcl_range range, const char *digits,
                                            size_t n)
{
    struct hcl_expr *e = hcl_expr_new(p, HCL_E_INDEX, hcl_range_join(of->range, range));

    e->a = of;
    e->b = hcl_expr_new(p, HCL_E_LITERAL, range);
    e->b->val = hcl_num_parse(p->r->a, digits, n);
    if (!e->b->val)
        return expr_fail(p, range, "Invalid legacy index syntax",
                         "An index must be a whole number.");
    e->name_range = range;
    return e;
}

/* Parses the old index form ".0". The scanner reads ".0.1" as one number, which is
 * rejected. star: range of the splat around the index, or NULL. */
static struct hcl_expr *parse_legacy_index(struct hcl_parser *p, struct hcl_expr *of,
                                           struct hcl_range dot,
                                           const struct hcl_range *star)
{
    struct hcl_range digits = next_token_range(p);
    size_t n;
    const char *s = hcl_tok_bytes(p, hcl_tok_read(p), &n), *second = memchr(s, '.', n);

    if (!second)
        return parse_literal_index(p, of, hcl_range_join(dot, digits), s, n);
    hcl_syntax_error(
        p, star ? *star : digits, "Invalid legacy index syntax",
        "When using the legacy index syntax, chaining two indexes together is not "
        "permitted. Use the proper index syntax%s instead, like [%.*s][%.*s].",
        star ? " with a full splat expression [*]" : "", (int)(second - s), s,
        (int)(s + n - second - 1), second + 1);
    return hcl_expr_bad(p);
}

static struct hcl_expr *parse_attribute_access(struct hcl_parser *p, struct hcl_expr *of,
                                               struct hcl_range dot)
{
    struct hcl_range range = hcl_range_join(dot, next_token_range(p));
    struct hcl_expr *e = hcl_expr_new(p, HCL_E_ATTR, hcl_range_join(of->range, range));

    e->a = of;
    e->name = hcl_tok_text(p, hcl_tok_read(p));
    e->name_range = range;
    return e;
}

static struct hcl_expr *expr_new_splat(struct hcl_parser *p, struct hcl_expr *of,
                                       struct hcl_range range)
{
    struct hcl_expr *e = hcl_expr_new(p, HCL_E_SPLAT, hcl_range_join(of->range, range));

    e->a = of;
    e->name_range = range;
    e->b = hcl_expr_new(p, HCL_E_ITEM, range);
    return e;
}

/* Parses the accessors after ".*". Names and numbers apply to each element, brackets to
 * the result. */
static struct hcl_expr *parse_attribute_splat(struct hcl_parser *p, struct hcl_expr *of,
                                              struct hcl_range dot)
{
    struct hcl_range star = hcl_tok_range(p, hcl_tok_read(p));
    struct hcl_expr *e = expr_new_splat(p, of, hcl_range_join(dot, star));

    while (!p->failed && hcl_tok_peek(p)->type == HCL_T_DOT) {
        dot = hcl_tok_range(p, hcl_tok_read(p));
        if (hcl_tok_peek(p)->type == HCL_T_IDENT)
            e->b = parse_attribute_access(p, e->b, dot);
        else if (hcl_tok_peek(p)->type == HCL_T_NUMBER)
            e->b = parse_legacy_index(p, e->b, dot, &star);
        else
            return expr_fail(p, next_token_range(p),
                             hcl_tok_peek(p)->type == HCL_T_STAR
                                 ? "Nested splat expression not allowed"
                                 : "Invalid attribute name",
                             hcl_tok_peek(p)->type == HCL_T_STAR
                                 ? "A splat expression (*) cannot be used inside another "
                                   "attribute-only splat expression."
                                 : "An attribute name is required after a dot.");
    }
    e->range = hcl_range_join(e->range, hcl_tok_prev_range(p));
    return e;
}

static struct hcl_expr *parse_dot_access(struct hcl_parser *p, struct hcl_expr *of)
{
    struct hcl_range dot = hcl_tok_range(p, hcl_tok_read(p));

    switch (hcl_tok_peek(p)->type) {
    case HCL_T_IDENT:
        return parse_attribute_access(p, of, dot);
    case HCL_T_NUMBER:
        return parse_legacy_index(p, of, dot, NULL);
    case HCL_T_STAR:
        return parse_attribute_splat(p, of, dot);
    default:
        return expr_fail(p, next_token_range(p), "Invalid attribute name",
                         "An attribute name is required after a dot.");
    }
}

static struct hcl_expr *parse_accessors(struct hcl_parser *p, struct hcl_expr *of);

static struct hcl_expr *parse_bracket_access(struct hcl_parser *p, struct hcl_expr *of)
{
    struct hcl_range open = hcl_tok_range(p, hcl_tok_read(p));
    bool newlines = p->newlines;
    struct hcl_expr *e;

    p->newlines = false;
    if (hcl_tok_peek(p)->type == HCL_T_STAR) {
        hcl_tok_read(p);
        p->newlines = newlines;
        if (hcl_tok_peek(p)->type != HCL_T_CBRACK)
            return expr_fail(
                p, next_token_range(p), "Missing close bracket on splat index",
                "The star for a full splat operator must be immediately followed "
                "by a closing bracket "
                "(\"]\").");
        e = expr_new_splat(p, of,
                           hcl_range_join(open, hcl_tok_range(p, hcl_tok_read(p))));
        e->b = parse_accessors(p, e->b);
        e->range = hcl_range_join(e->range, hcl_tok_prev_range(p));
        return e;
    }
    e = hcl_expr_new(p, HCL_E_INDEX, of->range);
    e->a = of;
    e->b = hcl_parse_expression(p);
    if (!p->failed && hcl_tok_peek(p)->type != HCL_T_CBRACK)
        expr_fail(p, next_token_range(p), "Missing close bracket on index",
                  "The index operator must end with a closing bracket (\"]\").");
    p->newlines = newlines;
    if (p->failed)
        return e;
    e->name_range = hcl_range_join(open, hcl_tok_range(p, hcl_tok_read(p)));
    e->range = hcl_range_join(of->range, e->name_range);
    return e;
}

/* Parses a chain of accessors. Each accessor adds a level to the syntax tree, so the
 * chain's length counts against the depth limit. */
static struct hcl_expr *parse_accessors(struct hcl_parser *p, struct hcl_expr *of)
{
    for (int depth = p->r->depth; !p->failed; depth++) {
        enum hcl_tok_type t = hcl_tok_peek(p)->type;

        if (t != HCL_T_DOT && t != HCL_T_OBRACK)
            break;
        if (depth > NM_DEPTH_MAX)
            return expr_fail(p, next_token_range(p), "Nested too deeply",
                             "This chain of accessors is too long.");
        of = t == HCL_T_DOT ? parse_dot_access(p, of) : parse_bracket_access(p, of);
    }
    return of;
}

/* ---- calls ------------------------------------------------------------------------- */
/* Parses one argument and the separator after it. Returns false after the last argument.
 */
static bool parse_call_argument(struct hcl_parser *p, struct hcl_expr *call, size_t *cap)
{
    const struct hcl_tok *sep;

    if (hcl_tok_peek(p)->type == HCL_T_CPAREN)
        return false;
    hcl_expr_push(p->r, &call->items, &call->n, cap, hcl_parse_expression(p));
    sep = hcl_tok_peek(p);
    if (p->failed || sep->type == HCL_T_CPAREN)
        return false;
    if (sep->type == HCL_T_ELLIPSIS) {
        call->expand = true;
        hcl_tok_read(p);
        if (hcl_tok_peek(p)->type != HCL_T_CPAREN)
            expr_fail(
                p, hcl_tok_range(p, sep), "Missing closing parenthesis",
                "An expanded function argument (with ...) must be immediately followed "
                "by closing parentheses.");
        return false;
    }
    if (sep->type == HCL_T_EOF)
        expr_fail(
            p, hcl_start_range(call), "Unterminated function call",
            "There is no closing parenthesis for this function call before the end of "
            "the file. This may be "
            "caused by incorrect parenthesis nesting elsewhere in this file.");
    else if (sep->type != HCL_T_COMMA)
        expr_fail(
            p, hcl_tok_range(p, sep), "Missing argument separator",
            "A comma is required to separate each function argument from the next.");
    else
        hcl_tok_read(p);
    return !p->failed;
}

static struct hcl_expr *parse_call(struct hcl_parser *p, const struct hcl_tok *name)
{
    struct hcl_expr *e = hcl_expr_new(p, HCL_E_CALL, hcl_tok_range(p, name));
    bool newlines = p->newlines;
    size_t cap = 0;

    e->name = hcl_tok_text(p, name);
    e->name_range = e->range;
    hcl_tok_read(p);
    p->newlines = false;
    while (parse_call_argument(p, e, &cap))
        ;
    p->newlines = newlines;
    if (!p->failed)
        e->range = hcl_range_join(e->range, hcl_tok_range(p, hcl_tok_read(p)));
    return e;
}

/* ---- constructors ------------------------------------------------------------------ */
static struct hcl_expr *parse_tuple(struct hcl_parser *p, const struct hcl_tok *open)
{
    struct hcl_expr *e = hcl_parse_for(p, open);
    bool newlines = p->newlines;
    size_t cap = 0;

    if (e)
        return e;
    e = hcl_expr_new(p, HCL_E_TUPLE, hcl_tok_range(p, open));
    p->newlines = false;
    while (!p->failed && hcl_tok_peek(p)->type != HCL_T_CBRACK) {
        const struct hcl_tok *next;

        hcl_expr_push(p->r, &e->items, &e->n, &cap, hcl_parse_expression(p));
        next = hcl_tok_peek(p);
        if (p->failed || next->type == HCL_T_CBRACK)
            break;
        if (next->type == HCL_T_EOF)
            expr_fail(
                p, e->range, "Unterminated tuple constructor expression",
                "There is no corresponding closing bracket before the end of the file. "
                "This may be caused by "
                "incorrect bracket nesting elsewhere in this file.");
        else if (next->type != HCL_T_COMMA)
            expr_fail(p, hcl_tok_range(p, next), "Missing item separator",
                      "Expected a comma to mark the beginning of the next item.");
        else
            hcl_tok_read(p);
    }
    p->newlines = newlines;
    if (!p->failed)
        e->range = hcl_range_join(e->range, hcl_tok_range(p, hcl_tok_read(p)));
    return e;
}

static void object_report_separator(struct hcl_parser *p, const struct hcl_expr *e,
                                    const struct hcl_tok *next)
{
    if (next->type == HCL_T_EOF)
        expr_fail(
            p, e->range, "Unterminated object constructor expression",
            "There is no corresponding closing brace before the end of the file. This "
            "may "
            "be caused by incorrect brace nesting elsewhere in this file.");
    else if (next->type == HCL_T_NEWLINE || next->type == HCL_T_COMMA)
        expr_fail(p, hcl_tok_range(p, next), "Missing attribute value",
                  "Expected an attribute value, introduced by an equals sign (\"=\").");
    else if (next->type == HCL_T_IDENT)
        expr_fail(
            p, hcl_tok_range(p, next), "Missing key/value separator",
            "Expected an equals sign (\"=\") to mark the beginning of the attribute "
            "value. "
            "If you intended to given an attribute name containing periods or spaces, "
            "write the name in quotes to create a string literal.");
    else
        expr_fail(
            p, hcl_tok_range(p, next), "Missing key/value separator",
            "Expected an equals sign (\"=\") to mark the beginning of the attribute "
            "value.");
}

static bool parse_object_item(struct hcl_parser *p, struct hcl_expr *e, size_t *cap_k,
                              size_t *cap_v)
{
    size_t keys = e->n;
    const struct hcl_tok *next;

    while (hcl_tok_peek(p)->type == HCL_T_NEWLINE)
        hcl_tok_read(p);
    if (hcl_tok_peek(p)->type == HCL_T_CBRACE)
        return false;
    hcl_expr_push(p->r, &e->keys, &keys, cap_k, hcl_parse_expression(p));
    next = hcl_tok_peek(p);
    if (p->failed)
        return false;
    if (next->type != HCL_T_EQUAL && next->type != HCL_T_COLON) {
        object_report_separator(p, e, next);
        return false;
    }
    hcl_tok_read(p);
    hcl_expr_push(p->r, &e->items, &e->n, cap_v, hcl_parse_expression(p));
    next = hcl_tok_peek(p);
    if (p->failed || next->type == HCL_T_CBRACE)
        return false;
    if (next->type == HCL_T_EOF)
        expr_fail(
            p, e->range, "Unterminated object constructor expression",
            "There is no corresponding closing brace before the end of the file. This "
            "may be caused by "
            "incorrect brace nesting elsewhere in this file.");
    else if (next->type != HCL_T_COMMA && next->type != HCL_T_NEWLINE)
        expr_fail(
            p, hcl_tok_range(p, next), "Missing attribute separator",
            "Expected a newline or comma to mark the beginning of the next attribute.");
    else
        hcl_tok_read(p);
    return !p->failed;
}

static struct hcl_expr *parse_object(struct hcl_parser *p, const struct hcl_tok *open)
{
    struct hcl_expr *e = hcl_parse_for(p, open);
    bool newlines = p->newlines;
    size_t cap_k = 0, cap_v = 0;

    if (e)
        return e;
    e = hcl_expr_new(p, HCL_E_OBJECT, hcl_tok_range(p, open));
    p->newlines = true;
    while (parse_object_item(p, e, &cap_k, &cap_v))
        ;
    p->newlines = newlines;
    if (!p->failed)
        e->range = hcl_range_join(e->range, hcl_tok_range(p, hcl_tok_read(p)));
    return e;
}

/* ---- terms ------------------------------------------------------------------------- */
static struct hcl_expr *parse_term(struct hcl_parser *p);

static struct hcl_expr *parse_parentheses(struct hcl_parser *p,
                                          const struct hcl_tok *open)
{
    struct hcl_expr *e = hcl_expr_new(p, HCL_E_PAREN, hcl_tok_range(p, open));
    bool newlines = p->newlines;

    p->newlines = false;
    e->a = hcl_parse_expression(p);
    if (!p->failed && hcl_tok_peek(p)->type != HCL_T_CPAREN)
        expr_fail(p, next_token_range(p), "Unbalanced parentheses",
                  "Expected a closing parenthesis to terminate the expression.");
    p->newlines = newlines;
    if (!p->failed)
        e->range = hcl_range_join(e->range, hcl_tok_range(p, hcl_tok_read(p)));
    return e;
}

static struct hcl_expr *expr_new_literal(struct hcl_parser *p, const struct hcl_tok *t,
                                         struct hcl_val *v)
{
    struct hcl_expr *e = hcl_expr_new(p, HCL_E_LITERAL, hcl_tok_range(p, t));

    e->val = v;
    if (t->type == HCL_T_IDENT)
        /* keep the text, because the word can turn out to be the key of an object */
        e->name = hcl_tok_text(p, t);
    return e;
}

static struct hcl_expr *parse_number_literal(struct hcl_parser *p,
                                             const struct hcl_tok *t)
{
    size_t n;
    const char *s = hcl_tok_bytes(p, t, &n);
    struct hcl_val *v = hcl_num_parse(p->r->a, s, n);

    if (!v)
        return expr_fail(p, hcl_tok_range(p, t), "Invalid number literal",
                         "Failed to recognize the value of this number literal.");
    return expr_new_literal(p, t, v);
}

static struct hcl_expr *parse_word(struct hcl_parser *p, const struct hcl_tok *t)
{
    struct hcl_expr *e;
    size_t n;

    if (hcl_tok_peek(p)->type == HCL_T_OPAREN)
        return parse_call(p, t);
    if (hcl_tok_is(p, t, "true") || hcl_tok_is(p, t, "false"))
        return expr_new_literal(p, t, hcl_bool_val(p->r->a, hcl_tok_is(p, t, "true")));
    if (hcl_tok_is(p, t, "null"))
        return expr_new_literal(p, t, hcl_null(p->r->a, &hcl_any));
    e = hcl_expr_new(p, HCL_E_ROOT, hcl_tok_range(p, t));
    e->name = hcl_tok_text(p, t);
    e->text = hcl_tok_bytes(p, t, &n);
    return e;
}

static struct hcl_expr *parse_unary(struct hcl_parser *p, const struct hcl_tok *t)
{
    struct hcl_expr *e = hcl_expr_new(p, HCL_E_UNARY, hcl_tok_range(p, t));

    e->op = t->type == HCL_T_MINUS ? HCL_OP_NEG : HCL_OP_NOT;
    e->a = hcl_depth_enter(p->r, e->range) ? parse_accessors(p, parse_term(p))
                                           : hcl_expr_bad(p);
    hcl_depth_leave(p->r);
    e->range = hcl_range_join(e->range, e->a->range);
    return e;
}

static struct hcl_expr *parse_term(struct hcl_parser *p)
{
    const struct hcl_tok *t = hcl_tok_peek(p);
    size_t n;

    switch (t->type) {
    case HCL_T_OPAREN:
        return parse_parentheses(p, hcl_tok_read(p));
    case HCL_T_NUMBER:
        return parse_number_literal(p, hcl_tok_read(p));
    case HCL_T_IDENT:
        return parse_word(p, hcl_tok_read(p));
    case HCL_T_OQUOTE:
        return hcl_parse_parts(p, hcl_tok_read(p), HCL_T_CQUOTE, false);
    case HCL_T_OHEREDOC:
        hcl_tok_bytes(p, hcl_tok_read(p), &n);
        return hcl_parse_parts(p, t, HCL_T_CHEREDOC, hcl_tok_bytes(p, t, &n)[2] == '-');
    case HCL_T_MINUS:
    case HCL_T_BANG:
        return parse_unary(p, hcl_tok_read(p));
    case HCL_T_OBRACK:
        return parse_tuple(p, hcl_tok_read(p));
    case HCL_T_OBRACE:
        return parse_object(p, hcl_tok_read(p));
    case HCL_T_EOF:
        return expr_fail(
            p, hcl_tok_range(p, t), "Missing expression",
            "Expected the start of an expression, but found the end of the file.");
    default:
        return expr_fail(p, hcl_tok_range(p, t), "Invalid expression",
                         "Expected the start of an expression, but found an invalid "
                         "expression token.");
    }
}

/* ---- operators --------------------------------------------------------------------- */
static const struct binary {
    int level;
    enum hcl_tok_type tok;
    enum hcl_op op;
} binaries[] = {
    { 0, HCL_T_OR, HCL_OP_OR },       { 1, HCL_T_AND, HCL_OP_AND },
    { 2, HCL_T_EQ_OP, HCL_OP_EQ },    { 2, HCL_T_NE_OP, HCL_OP_NE },
    { 3, HCL_T_GT, HCL_OP_GT },       { 3, HCL_T_GE, HCL_OP_GE },
    { 3, HCL_T_LT, HCL_OP_LT },       { 3, HCL_T_LE, HCL_OP_LE },
    { 4, HCL_T_PLUS, HCL_OP_ADD },    { 4, HCL_T_MINUS, HCL_OP_SUB },
    { 5, HCL_T_STAR, HCL_OP_MUL },    { 5, HCL_T_SLASH, HCL_OP_DIV },
    { 5, HCL_T_PERCENT, HCL_OP_MOD },
};
enum { LEVELS = 6 };

static const struct binary *next_operator(struct hcl_parser *p, int level)
{
    enum hcl_tok_type t = hcl_tok_peek(p)->type;

    for (size_t i = 0; i < NM_COUNT(binaries); i++)
        if (binaries[i].tok == t && binaries[i].level >= level)
            return &binaries[i];
    return NULL;
}

/* Parses operators of this level or of a higher precedence. Each operator in a chain (a +
 * b + c) adds a level to the syntax tree, so the chain's length counts against the depth
 * limit. */
static struct hcl_expr *parse_binary(struct hcl_parser *p, int level)
{
    struct hcl_expr *left = parse_accessors(p, parse_term(p)), *e;
    const struct binary *op;

    for (int depth = p->r->depth; !p->failed && (op = next_operator(p, level)); depth++) {
        if (depth > NM_DEPTH_MAX)
            return expr_fail(p, next_token_range(p), "Nested too deeply",
                             "This chain of operators is too long.");
        hcl_tok_read(p);
        e = hcl_expr_new(p, HCL_E_BINARY, left->range);
        e->op = op->op;
        e->a = left;
        e->b = op->level + 1 < LEVELS ? parse_binary(p, op->level + 1)
                                      : parse_accessors(p, parse_term(p));
        e->range = hcl_range_join(left->range, e->b->range);
        left = e;
    }
    return left;
}

struct hcl_expr *hcl_parse_expression(struct hcl_parser *p)
{
    struct hcl_expr *cond, *e;

    if (p->failed || !hcl_depth_enter(p->r, next_token_range(p))) {
        hcl_depth_leave(p->r);
        return hcl_expr_bad(p);
    }
    cond = parse_binary(p, 0);
    if (!p->failed && hcl_tok_peek(p)->type == HCL_T_QUESTION) {
        hcl_tok_read(p);
        e = hcl_expr_new(p, HCL_E_CONDITION, cond->range);
        e->a = cond;
        e->b = hcl_parse_expression(p);
        if (!p->failed && hcl_tok_peek(p)->type != HCL_T_COLON)
            expr_fail(
                p, next_token_range(p), "Missing false expression in conditional",
                "The conditional operator (...?...:...) requires a false expression, "
                "delimited by a colon.");
        if (!p->failed) {
            hcl_tok_read(p);
            e->c = hcl_parse_expression(p);
            e->range = hcl_range_join(cond->range, e->c->range);
        }
        cond = e;
    }
    hcl_depth_leave(p->r);
    return cond;
}

/* Returns true for .name and for an index that is a literal. */
static bool accessor_is_fixed(const struct hcl_expr *e)
{
    if (e->kind != HCL_E_INDEX)
        return e->kind == HCL_E_ATTR;
    return e->b->kind == HCL_E_LITERAL || (e->b->kind == HCL_E_TEMPLATE && e->b->n == 1 &&
                                           e->b->items[0]->kind == HCL_E_LITERAL);
}

/* Returns the root of e if e is a name with fixed accessors (a.b[0]["c"]), else NULL. */
const struct hcl_expr *hcl_traversal_root(const struct hcl_expr *e)
{
    while (accessor_is_fixed(e))
        e = e->a;
    return e->kind == HCL_E_ROOT ? e : NULL;
}

/* Returns the range of the first character of a range. */
static struct hcl_range range_first_char(struct hcl_range range)
{
    range.end = range.start;
    range.end.col++;
    range.end.byte++;
    return range;
}

struct hcl_range hcl_start_range(const struct hcl_expr *e)
{
    for (;;) {
        switch (e->kind) {
        case HCL_E_TEMPLATE:
            return e->name_range;
        case HCL_E_CALL: {
            struct hcl_range range = e->name_range;

            range.end.col++;
            range.end.byte++;
            return range;
        }
        case HCL_E_INDEX:
            return accessor_is_fixed(e) ? e->range : range_first_char(e->name_range);
        case HCL_E_UNARY:
        case HCL_E_TUPLE:
        case HCL_E_OBJECT:
        case HCL_E_FOR:
            return range_first_char(e->range);
        case HCL_E_CONDITION:
        case HCL_E_BINARY:
        case HCL_E_PAREN:
            e = e->a;
            break;
        case HCL_E_SPLAT:
            return e->name_range;
        default:
            return e->range;
        }
    }
}

/* Also returns the name of a literal, because true and null are valid words where a key
 * is expected. */
const char *hcl_expr_keyword(const struct hcl_expr *e)
{
    return e->kind == HCL_E_ROOT || e->kind == HCL_E_LITERAL ? e->name : NULL;
}
