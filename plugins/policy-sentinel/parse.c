/* SPDX-License-Identifier: Apache-2.0 */
/* Parses Sentinel expressions. The operators, from the lowest precedence to the highest:
 *
 *     or xor | and | not | comparisons, in, contains, matches | else | + - | * / %
 *
 * A new line ends an expression, except inside parentheses and before an operator that is
 * a word. */
#include "internal.h"

struct node *node_new(struct lexer *l, enum node_kind kind)
{
    struct node *n = run_alloc(l->run, sizeof *n);

    n->kind = kind;
    n->line = l->token.line;
    n->column = l->token.column;
    n->start = l->token.start;
    n->end = l->token.end;
    return n;
}

static struct node *node_finish(struct lexer *l, struct node *n)
{
    n->end = l->token.before;
    return n;
}

void nodes_add(struct run *r, struct nodes *to, struct node *n)
{
    if (to->n == to->room) {
        size_t room = to->room ? to->room * 2 : 4;
        struct node **v = run_alloc(r, room * sizeof *v);

        if (to->n)
            memcpy(v, to->v, to->n * sizeof *v);
        to->v = v;
        to->room = room;
    }
    to->v[to->n++] = n;
}

/* ---- operands ---------------------------------------------------------------------- */
static struct node *parse_literal(struct lexer *l, struct value v)
{
    struct node *n = node_new(l, N_LITERAL);

    n->value = v;
    lexer_next(l);
    return n;
}

static struct node *parse_list(struct lexer *l)
{
    struct node *n = node_new(l, N_LIST);

    lexer_next(l);
    while (!token_is(l, "]")) {
        nodes_add(l->run, &n->list, parse_expression(l));
        if (!lexer_accept(l, ","))
            break;
    }
    lexer_expect(l, "]", "after the elements of the list");
    return node_finish(l, n);
}

static struct node *parse_map(struct lexer *l)
{
    struct node *n = node_new(l, N_MAP);

    lexer_next(l);
    while (!token_is(l, "}")) {
        nodes_add(l->run, &n->list, parse_expression(l));
        lexer_expect(l, ":", "after the key");
        nodes_add(l->run, &n->list, parse_expression(l));
        if (!lexer_accept(l, ","))
            break;
    }
    lexer_expect(l, "}", "after the members of the map");
    return node_finish(l, n);
}

struct node *parse_function(struct lexer *l, const char *name)
{
    struct node *n = node_new(l, N_FUNCTION);

    n->text = name;
    lexer_expect(l, "(", "before the parameters of the function");
    while (!token_is(l, ")")) {
        struct node *p = node_new(l, N_NAME);

        p->text = lexer_read_name(l, "the name of a parameter");
        nodes_add(l->run, &n->list, p);
        if (!lexer_accept(l, ","))
            break;
    }
    lexer_expect(l, ")", "after the parameters of the function");
    n->a = parse_block(l);
    return node_finish(l, n);
}

static struct node *parse_rule(struct lexer *l)
{
    struct node *n = node_new(l, N_RULE);

    lexer_next(l);
    if (lexer_accept(l, "when"))
        n->a = parse_expression(l);
    lexer_expect(l, "{", "before the expression of the rule");
    n->b = parse_expression(l);
    lexer_expect(l, "}", "after the expression of the rule");
    return node_finish(l, n);
}

/* Parses any|all|filter|map COLLECTION as [KEY,] VALUE { EXPRESSION }. */
static struct node *parse_each(struct lexer *l, enum operation op)
{
    struct node *n = node_new(l, N_EACH);

    n->op = op;
    lexer_next(l);
    n->a = parse_expression(l);
    lexer_expect(l, "as", "after the collection");
    n->text = lexer_read_name(l, "the name of the element");
    if (lexer_accept(l, ","))
        n->text2 = lexer_read_name(l, "the name of the value");
    lexer_expect(l, "{", "before the expression for each element");
    n->b = parse_expression(l);
    lexer_expect(l, "}", "after the expression for each element");
    return node_finish(l, n);
}

static const struct {
    const char *word;
    enum operation op;
} each_words[] = {
    { "any", OP_ANY }, { "all", OP_ALL }, { "filter", OP_FILTER }, { "map", OP_MAP }
};

static const char *const reserved[] = {
    "as",  "break",  "case", "continue", "else",  "for",     "func",
    "if",  "import", "in",   "is",       "and",   "or",      "xor",
    "not", "when",   "rule", "return",   "param", "matches", "contains",
};

static struct node *parse_word(struct lexer *l)
{
    struct node *n;

    for (size_t i = 0; i < COUNT_OF(each_words); i++)
        if (token_is(l, each_words[i].word))
            return parse_each(l, each_words[i].op);
    if (token_is(l, "true") || token_is(l, "false"))
        return parse_literal(l, value_bool(token_is(l, "true")));
    if (token_is(l, "null"))
        return parse_literal(l, (struct value){ .type = NULL_VALUE });
    if (token_is(l, "rule"))
        return parse_rule(l);
    if (token_is(l, "func")) {
        lexer_next(l);
        return parse_function(l, NULL);
    }
    for (size_t i = 0; i < COUNT_OF(reserved); i++)
        if (token_is(l, reserved[i]))
            lexer_fail(l, "a value");
    n = node_new(l, N_NAME);
    n->text = lexer_read_name(l, "a value");
    if (!strcmp(n->text, "undefined"))
        n->kind = N_LITERAL;
    return n;
}

static struct node *parse_operand(struct lexer *l)
{
    struct node *n;

    if (l->token.type == T_WORD)
        return parse_word(l);
    if (l->token.type == T_INT || l->token.type == T_FLOAT || l->token.type == T_STRING)
        return parse_literal(l, l->token.value);
    if (token_is(l, "["))
        return parse_list(l);
    if (token_is(l, "{"))
        return parse_map(l);
    if (!lexer_accept(l, "("))
        lexer_fail(l, "a value");
    n = parse_expression(l);
    lexer_expect(l, ")", "after the expression");
    return n;
}

/* ---- selectors, indexes, calls ----------------------------------------------------- */
static struct node *node_after(struct lexer *l, enum node_kind kind, struct node *a)
{
    struct node *n = node_new(l, kind);

    n->line = a->line;
    n->column = a->column;
    n->start = a->start;
    n->a = a;
    return n;
}

static struct node *parse_index(struct lexer *l, struct node *of)
{
    struct node *n = node_after(l, N_INDEX, of);

    lexer_next(l);
    if (!token_is(l, ":"))
        n->b = parse_expression(l);
    if (lexer_accept(l, ":")) {
        n->kind = N_SLICE;
        if (!token_is(l, "]"))
            n->c = parse_expression(l);
    }
    lexer_expect(l, "]", "after the index");
    return node_finish(l, n);
}

static struct node *parse_call(struct lexer *l, struct node *fn)
{
    struct node *n = node_after(l, N_CALL, fn);

    lexer_next(l);
    while (!token_is(l, ")")) {
        nodes_add(l->run, &n->list, parse_expression(l));
        if (!lexer_accept(l, ","))
            break;
    }
    lexer_expect(l, ")", "after the arguments");
    return node_finish(l, n);
}

static struct node *parse_primary(struct lexer *l)
{
    struct node *n = parse_operand(l);

    for (;;) {
        run_step(l->run, n, 1);
        if (token_is(l, ".")) {
            n = node_after(l, N_SELECT, n);
            lexer_next(l);
            n->text = lexer_read_name(l, "the name of a member");
            node_finish(l, n);
        } else if (!l->token.first && token_is(l, "[")) {
            n = parse_index(l, n);
        } else if (!l->token.first && token_is(l, "(")) {
            n = parse_call(l, n);
        } else {
            return n;
        }
    }
}

/* ---- operators --------------------------------------------------------------------- */
enum {
    LEVEL_OR,
    LEVEL_AND,
    LEVEL_COMPARE,
    LEVEL_ELSE,
    LEVEL_ADD,
    LEVEL_MULTIPLY,
    LEVEL_OPERAND,
};

static const struct {
    const char *text;
    enum operation op;
    int level;
} operators[] = {
    { "or", OP_OR, LEVEL_OR },
    { "xor", OP_XOR, LEVEL_OR },
    { "and", OP_AND, LEVEL_AND },
    { "==", OP_EQUAL, LEVEL_COMPARE },
    { "is", OP_EQUAL, LEVEL_COMPARE },
    { "!=", OP_DIFFERENT, LEVEL_COMPARE },
    { "<", OP_LESS, LEVEL_COMPARE },
    { "<=", OP_LESS_EQUAL, LEVEL_COMPARE },
    { ">", OP_GREATER, LEVEL_COMPARE },
    { ">=", OP_GREATER_EQUAL, LEVEL_COMPARE },
    { "in", OP_IN, LEVEL_COMPARE },
    { "contains", OP_CONTAINS, LEVEL_COMPARE },
    { "matches", OP_MATCHES, LEVEL_COMPARE },
    { "else", OP_ELSE, LEVEL_ELSE },
    { "+", OP_ADD, LEVEL_ADD },
    { "-", OP_SUBTRACT, LEVEL_ADD },
    { "*", OP_MULTIPLY, LEVEL_MULTIPLY },
    { "/", OP_DIVIDE, LEVEL_MULTIPLY },
    { "%", OP_MODULO, LEVEL_MULTIPLY },
};

static struct node *parse_unary(struct lexer *l);

/* Returns the index of the operator at this token, or -1. */
static int lexer_find_operator(const struct lexer *l)
{
    for (size_t i = 0; i < COUNT_OF(operators); i++)
        if (token_is(l, operators[i].text))
            return l->token.first &&
                           (l->token.type == T_SIGN || operators[i].op == OP_ELSE)
                       ? -1
                       : (int)i;
    return -1;
}

/* Parses what follows "is" and "is not". Returns true for "empty" and "defined", which
 * have no right operand. */
static bool parse_state(struct lexer *l, struct node *n)
{
    n->op = token_is(l, "empty")     ? OP_EMPTY
            : token_is(l, "defined") ? OP_DEFINED
                                     : OP_EQUAL;
    if (n->op == OP_EQUAL)
        return false;
    n->kind = N_IS_STATE;
    lexer_next(l);
    return true;
}

static struct node *parse_binary(struct lexer *l, int level)
{
    struct node *left, *n;
    int at;

    if (level == LEVEL_OPERAND)
        return parse_unary(l);
    left = parse_binary(l, level + 1);
    for (;;) {
        bool negated = level == LEVEL_COMPARE && token_is(l, "not");

        run_step(l->run, left, 1);
        if (negated)
            lexer_next(l); /* not in, not contains, not matches */
        at = lexer_find_operator(l);
        if (at < 0 || operators[at].level != level ||
            (negated && operators[at].op < OP_IN)) {
            if (negated)
                lexer_fail(l, "'in', 'contains' or 'matches'");
            return left;
        }
        n = node_after(l, N_BINARY, left);
        n->op = operators[at].op;
        n->negated = negated;
        if (lexer_accept(l, "is")) {
            n->negated = lexer_accept(l, "not");
            if (parse_state(l, n)) {
                left = node_finish(l, n);
                continue;
            }
        } else {
            lexer_next(l);
        }
        n->b = parse_binary(l, level + 1);
        left = node_finish(l, n);
    }
}

/* `not` has lower precedence than comparisons; unary `-` has the highest precedence. */
static struct node *parse_unary(struct lexer *l)
{
    struct node *n;

    run_step(l->run, NULL, 1);
    if (token_is(l, "not") || token_is(l, "!")) {
        n = node_new(l, N_NOT);
        lexer_next(l);
        n->a = parse_binary(l, LEVEL_COMPARE);
        return node_finish(l, n);
    }
    if (token_is(l, "-")) {
        n = node_new(l, N_NEGATE);
        lexer_next(l);
        n->a = parse_unary(l);
        return node_finish(l, n);
    }
    lexer_accept(l, "+");
    return parse_primary(l);
}

struct node *parse_expression(struct lexer *l)
{
    run_step(l->run, NULL, 1);
    return parse_binary(l, LEVEL_OR);
}
