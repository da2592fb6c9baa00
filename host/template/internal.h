/* SPDX-License-Identifier: Apache-2.0 */
/* Private parts of this module: tokens, syntax nodes, the state of a rendering. */
#ifndef TEMPLATE_INTERNAL_H
#define TEMPLATE_INTERNAL_H

#include "template/template.h"

/* ---- tokens ------------------------------------------------------------------------ */
enum template_token_type {
    TOK_ERROR,
    TOK_BOOL,
    TOK_CHAR,
    TOK_CHAR_CONST,
    TOK_COMPLEX,
    TOK_ASSIGN,
    TOK_DECLARE,
    TOK_EOF,
    TOK_FIELD,
    TOK_IDENT,
    TOK_LEFT,
    TOK_LPAREN,
    TOK_NUMBER,
    TOK_PIPE,
    TOK_RAW,
    TOK_RIGHT,
    TOK_RPAREN,
    TOK_SPACE,
    TOK_STRING,
    TOK_TEXT,
    TOK_VAR,
    TOK_KEYWORD, /* all types after this one are keywords */
    TOK_BLOCK,
    TOK_BREAK,
    TOK_CONTINUE,
    TOK_DOT,
    TOK_DEFINE,
    TOK_ELSE,
    TOK_END,
    TOK_IF,
    TOK_NIL,
    TOK_RANGE,
    TOK_TEMPLATE,
    TOK_WITH
};

struct template_token {
    enum template_token_type type;
    int line;
    /* text of the token in the template; for TOK_ERROR the error message */
    const char *s;
    size_t n, pos;
};

/* Splits the text into tokens. The last token is TOK_EOF or TOK_ERROR. The caller frees
 * the array. */
struct template_token *template_tokenize(const char *text, size_t length,
                                         const char *left, const char *right,
                                         struct nm_arena *arena, size_t *ret_n);

/* ---- nodes ------------------------------------------------------------------------- */
enum template_node_type {
    NODE_TEXT,
    NODE_ACTION,
    NODE_PIPE,
    NODE_COMMAND,
    NODE_FIELD,
    NODE_VARIABLE,
    NODE_CHAIN,
    NODE_IDENT,
    NODE_DOT,
    NODE_NIL,
    NODE_BOOL,
    NODE_NUMBER,
    NODE_STRING,
    NODE_IF,
    NODE_RANGE,
    NODE_WITH,
    NODE_TEMPLATE,
    NODE_BREAK,
    NODE_CONTINUE,
    NODE_LIST,
    NODE_END,
    NODE_ELSE
};

struct template_number {
    bool is_int, is_uint, is_float, is_complex;
    int64_t i;
    uint64_t u;
    double f, re, im;
};

struct template_node {
    enum template_node_type type;
    size_t pos;
    const char *s; /* text, literal as written, or name */
    size_t n;
    /* children: nodes of a list, commands of a pipeline, or arguments of a command */
    struct template_node **kids;
    size_t kids_n, kids_cap;
    /* names: of a field, variable or chain, or of the variables that a pipeline sets */
    const char **ident;
    size_t ident_n, ident_cap;
    struct template_node *pipe; /* pipeline of an action; first operand of a chain */
    struct template_node *list, *other;
    bool assign, b;
    struct template_number num;
    const char *text; /* content of a string literal, unquoted */
    size_t text_n;
    const struct template_func *func;
    void *ctx;
};

struct template_def {
    const char *name;
    struct template_node *root;
    struct template_def *next;
};

struct template_set {
    const struct template_options *options;
    const char *text;
    size_t n;
    /* all defined templates, including the main one under the name of the set */
    struct template_def *defs;
    struct template_def *main;
};

/* Writes a node as Go prints it in messages. */
void template_node_write(const struct template_node *node, struct nm_buf *out);

/* Unquotes a literal like Go's strconv.Unquote. Returns false if its syntax is invalid.
 */
bool template_unquote(const char *text, size_t length, struct nm_arena *arena,
                      const char **ret, size_t *ret_n);
/* Decodes one character of a quoted text. *ret is a byte if *ret_byte is true, else a
 * code point. Returns the number of bytes read, or 0 if they are invalid. */
size_t template_unquote_char(const char *text, size_t length, char quote, uint32_t *ret,
                             bool *ret_byte);
/* Parses a number. Returns NULL, or an error message allocated in `arena`. */
const char *template_number_parse(struct nm_arena *arena,
                                  const struct template_token *token,
                                  struct template_number *ret);
/* Parse numbers like Go's ParseInt, ParseUint and ParseFloat. Return 0, -EINVAL or
 * -ERANGE. Base 0 permits prefixes and '_'; `under` permits '_'. */
int template_parse_int(const char *text, size_t length, int base, int64_t *ret);
int template_parse_uint(const char *text, size_t length, int base, uint64_t *ret);
int template_parse_float(const char *text, size_t length, bool under, double *ret);

extern const struct template_func template_builtins[];
extern const size_t template_builtins_n;

/* ---- state of a rendering ---------------------------------------------------------- */
struct template_var {
    const char *name;
    const struct template_value *v;
};

enum template_flow { FLOW_NEXT, FLOW_BREAK, FLOW_CONTINUE, FLOW_FAIL };

struct template_execution {
    const struct template_set *set;
    const struct template_def *def;
    const struct template_node *at;
    struct nm_arena *arena;
    struct nm_buf *out;
    struct nm_error *err;
    struct template_var *vars;
    size_t vars_n, vars_cap, vars_base;
    struct template_usage *usage; /* its `bytes` exclude this rendering until it ends */
    size_t arena_was;
    size_t work; /* estimate of the bytes read since the CPU time was checked */
    bool out_of_time;
    int depth, nest;
    struct template_value *scratch;
    const char *callee; /* source text of the first argument of the function "call" */
};

typedef const struct template_value *gtv;

/* Reports an error at the current node and returns NULL (exec.c). */
NM_PRINTF(2, 3)
void *template_run_fail(struct template_execution *run, const char *fmt, ...);
/* Like template_call_has_time(). */
bool template_run_has_time(struct template_execution *run, size_t bytes);
/* Returns false if `out` exceeds TEMPLATE_OUT_MAX, or if the rendering of this thread has
 * no time left. A small value can contain another one billions of times, so each loop
 * that writes values must call this, with the bytes that an iteration reads. The
 * evaluator rejects the incomplete text. */
bool template_output_can_continue(const struct nm_buf *out, size_t bytes);
/* Parses JSON within the limits of the call. Returns NULL after an error (json.c). */
gtv template_call_parse_json(struct template_call *call, gtv text);
/* Like template_execute(). If `outer` is not NULL, both renderings share their limits. */
int template_execute_within(struct template_execution *outer,
                            const struct template_set *set, gtv dot,
                            struct nm_arena *arena, struct nm_buf *out,
                            struct nm_error *reterr);
const char *template_param_type_name(char want);
/* Converts a value for a parameter of the type `expected` (a letter, see struct
 * template_func; NULL: any type). Returns NULL after an error (arg.c). */
gtv template_arg_convert(struct template_execution *run, gtv value, const char *expected);
/* Returns the value of a missing member of a map. `type` is NULL for any type. */
gtv template_zero_value(struct nm_arena *arena, const struct template_type *type);
gtv template_number_to_value(
    struct template_execution *run,
    const struct template_node *node); /* `node` must be a number */
gtv template_arg_from_literal(struct template_execution *run, const char *expected,
                              const struct template_node *node);

bool template_is_nil(const struct template_value *value);
/* Estimates the bytes of a copy of the value, without the contents of its members. */
size_t template_value_size(const struct template_value *value);
const char *template_type_name(const struct template_value *value);
/* Compares two keys of a map: numbers sort before text. */
int template_key_compare(const struct template_value *left,
                         const struct template_value *right);
void template_float_digits(double value, char digits[24], int *ret_n, int *ret_point);
void template_html_escape(struct nm_buf *buffer, const char *text, size_t length);

#endif
