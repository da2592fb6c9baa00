/* SPDX-License-Identifier: Apache-2.0 */
/* Parses Sentinel statements and whole policies. */
#include "internal.h"

static struct node *parse_statement(struct lexer *l);

/* A statement ends at a newline, a semicolon, or the end of its block. */
static void parse_statement_end(struct lexer *l)
{
    if (lexer_accept(l, ";") || l->token.first || token_is(l, "}"))
        return;
    lexer_fail(l, "a new line");
}

/* Parses statements up to one of these words, which is not consumed. */
static struct node *parse_statements(struct lexer *l, const char *end, const char *end2,
                                     const char *end3)
{
    struct node *n = node_new(l, N_BLOCK);

    while (!token_is(l, end) && !token_is(l, end2) && !token_is(l, end3)) {
        if (lexer_accept(l, ";"))
            continue;
        nodes_add(l->run, &n->list, parse_statement(l));
        parse_statement_end(l);
    }
    return n;
}

struct node *parse_block(struct lexer *l)
{
    struct node *n;

    run_step(l->run, NULL, 1);
    lexer_expect(l, "{", "before the statements");
    n = parse_statements(l, "}", "}", "}");
    lexer_expect(l, "}", "after the statements");
    return n;
}

static struct node *parse_if(struct lexer *l)
{
    struct node *n = node_new(l, N_IF);

    run_step(l->run, n, 1);
    lexer_next(l);
    n->a = parse_expression(l);
    n->b = parse_block(l);
    if (lexer_accept(l, "else"))
        n->c = token_is(l, "if") ? parse_if(l) : parse_block(l);
    return n;
}

static struct node *parse_for(struct lexer *l)
{
    struct node *n = node_new(l, N_FOR);

    lexer_next(l);
    n->a = parse_expression(l);
    lexer_expect(l, "as", "after the collection");
    n->text = lexer_read_name(l, "the name of the element");
    if (lexer_accept(l, ","))
        n->text2 = lexer_read_name(l, "the name of the value");
    n->b = parse_block(l);
    return n;
}

static struct node *parse_when(struct lexer *l)
{
    struct node *n = node_new(l, N_WHEN);

    if (!lexer_accept(l, "else")) {
        lexer_expect(l, "when", "or 'else' in the block of case");
        do
            nodes_add(l->run, &n->list, parse_expression(l));
        while (lexer_accept(l, ","));
    }
    lexer_expect(l, ":", "before the statements");
    n->a = parse_statements(l, "when", "else", "}");
    return n;
}

/* Parses case VALUE { when A, B: ... else: ... }. Without a value, the first condition
 * that is true decides. */
static struct node *parse_case(struct lexer *l)
{
    struct node *n = node_new(l, N_CASE);

    lexer_next(l);
    if (!token_is(l, "{"))
        n->a = parse_expression(l);
    lexer_expect(l, "{", "after case");
    while (!token_is(l, "}"))
        nodes_add(l->run, &n->list, parse_when(l));
    lexer_next(l);
    return n;
}

static struct node *parse_assignment(struct lexer *l)
{
    static const struct {
        const char *sign;
        enum operation op;
    } signs[] = { { "=", OP_NONE },      { "+=", OP_ADD },    { "-=", OP_SUBTRACT },
                  { "*=", OP_MULTIPLY }, { "/=", OP_DIVIDE }, { "%=", OP_MODULO } };
    struct node *n = node_new(l, N_EXPRESSION);

    n->a = parse_expression(l);
    for (size_t i = 0; i < COUNT_OF(signs); i++) {
        if (!token_is(l, signs[i].sign))
            continue;
        if (n->a->kind != N_NAME && n->a->kind != N_SELECT && n->a->kind != N_INDEX)
            run_fail(l->run, n->a, "only variables and their members can be assigned");
        lexer_next(l);
        n->kind = N_ASSIGN;
        n->op = signs[i].op;
        n->b = parse_expression(l);
        return n;
    }
    return n;
}

static struct node *parse_statement(struct lexer *l)
{
    struct node *n;

    run_step(l->run, NULL, 1);
    if (token_is(l, "if"))
        return parse_if(l);
    if (token_is(l, "for"))
        return parse_for(l);
    if (token_is(l, "case"))
        return parse_case(l);
    if (token_is(l, "return")) {
        n = node_new(l, N_RETURN);
        lexer_next(l);
        if (!l->token.first && !token_is(l, "}") && !token_is(l, ";"))
            n->a = parse_expression(l);
        return n;
    }
    if (token_is(l, "break") || token_is(l, "continue")) {
        n = node_new(l, token_is(l, "break") ? N_BREAK : N_CONTINUE);
        lexer_next(l);
        return n;
    }
    return parse_assignment(l);
}

/* ---- the top level ----------------------------------------------------------------- */
static struct node *parse_import(struct lexer *l)
{
    struct node *n = node_new(l, N_IMPORT);

    lexer_next(l);
    if (l->token.type != T_STRING)
        lexer_fail(l, "the name of an import in quotation marks");
    n->text = n->text2 = l->token.value.s->s;
    lexer_next(l);
    if (lexer_accept(l, "as"))
        n->text2 = lexer_read_name(l, "the name of the import");
    return n;
}

static struct node *parse_param(struct lexer *l)
{
    struct node *n = node_new(l, N_PARAM);

    lexer_next(l);
    n->text = lexer_read_name(l, "the name of the parameter");
    if (lexer_accept(l, "default"))
        n->a = parse_expression(l);
    return n;
}

/* Parses func NAME(...) { ... }. An anonymous function is an expression. */
static struct node *parse_named_function(struct lexer *l)
{
    struct lexer before = *l;

    lexer_next(l);
    if (l->token.type == T_WORD)
        return parse_function(l, lexer_read_name(l, "the name of the function"));
    *l = before;
    return parse_statement(l);
}

struct node *parse_policy(struct run *r)
{
    struct lexer l;
    struct node *n;

    lexer_start(&l, r);
    n = node_new(&l, N_BLOCK);
    while (l.token.type != T_END) {
        struct node *s;

        if (lexer_accept(&l, ";"))
            continue;
        s = token_is(&l, "import")  ? parse_import(&l)
            : token_is(&l, "param") ? parse_param(&l)
            : token_is(&l, "func")  ? parse_named_function(&l)
                                    : parse_statement(&l);
        nodes_add(r, &n->list, s);
        if (token_is(&l, "}"))
            lexer_fail(&l, "a statement");
        parse_statement_end(&l);
    }
    return n;
}
