/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the values, syntax tree and run state that the files of the Sentinel
 * interpreter share.
 *
 *     text -> lex.c -> parse.c, parse_statements.c -> tree of nodes
 *          -> statements.c, expressions.c, operators.c -> value of the rule `main`
 *
 * All memory of a run is allocated from the run's blocks and is freed when the run ends.
 * Therefore an error can abort the run with longjmp() without leaks. */
#ifndef SENTINEL_INTERNAL_H
#define SENTINEL_INTERNAL_H

#include <setjmp.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include "language.h"

#define COUNT_OF(a) (sizeof(a) / sizeof *(a))

struct sentinel_run;
struct sentinel_node;
struct sentinel_scope;

/* ---- values ------------------------------------------------------------------------ */
enum value_type {
    UNDEFINED, /* the zero value */
    NULL_VALUE,
    BOOL,
    INT,
    FLOAT,
    STRING,
    LIST,
    MAP,
    FUNCTION,
    BUILTIN,
    RULE,
    MODULE,
};

struct sentinel_text {
    size_t n;
    char s[]; /* n bytes and a null character */
};

struct sentinel_value {
    enum value_type type;
    union {
        const struct sentinel_node
            *where; /* UNDEFINED: the expression that created it, or NULL */
        bool b;
        int64_t i;
        double f;
        const struct sentinel_text *text;
        struct sentinel_list *list;
        struct sentinel_map *map;
        struct sentinel_function *function;
        const struct sentinel_builtin *builtin;
        struct sentinel_rule *rule;
        const struct sentinel_module *module;
    };
};

struct sentinel_list {
    size_t n, room;
    struct sentinel_value *v;
};

struct sentinel_map {
    size_t n, room;
    struct sentinel_value *k, *v; /* in the order of their insertion */
};

struct sentinel_function {
    const char *name; /* NULL: an anonymous function */
    const struct sentinel_node *node;
    struct sentinel_scope *scope;
};

struct sentinel_rule {
    const char *name;
    const struct sentinel_node *node;
    struct sentinel_scope *scope;
    enum { RULE_NEW, RULE_RUNNING, RULE_DONE } state;
    struct sentinel_value value;
    const struct sentinel_node *named; /* the name in its first assignment */
    struct sentinel_rule *next;        /* in the order of their evaluation */
};

/* A function of the language or of an import. A missing argument has the type UNDEFINED;
 * args_n says how many the caller passed. */
struct sentinel_builtin {
    const char *name;
    int min, max; /* number of arguments; max -1: any */
    struct sentinel_value (*call)(struct sentinel_run *run,
                                  const struct sentinel_node *at,
                                  const struct sentinel_value *args, size_t args_n);
};

struct sentinel_module {
    const char *name;
    const struct sentinel_builtin *functions;
    size_t functions_n;
    /* Returns the import's non-function member `name`, or UNDEFINED. NULL if the import
     * has only functions. */
    struct sentinel_value (*get)(struct sentinel_run *run, const char *name);
};

/* ---- tree -------------------------------------------------------------------------- */
enum node_kind {
    N_LITERAL,  /* value */
    N_NAME,     /* text */
    N_LIST,     /* list */
    N_MAP,      /* list: keys and values in turn */
    N_FUNCTION, /* text: its name or NULL; list: parameters; a: body */
    N_RULE,     /* a: the condition of `when`, or NULL; b: the expression */
    N_SELECT,   /* a . text */
    N_INDEX,    /* a [ b ] */
    N_SLICE,    /* a [ b : c ] */
    N_CALL,     /* a ( list ) */
    N_NOT,      /* a */
    N_NEGATE,   /* a */
    N_BINARY,   /* a op b */
    N_IS_STATE, /* a is [not] empty|defined: op is OP_EMPTY or OP_DEFINED */
    N_EACH,     /* op: OP_ANY ...; a as text, text2 { b } */
    /* statements */
    N_BLOCK,  /* list */
    N_ASSIGN, /* a op b; op OP_NONE: a = b */
    N_IF,     /* if a { b } else { c } */
    N_FOR,    /* for a as text, text2 { b } */
    N_CASE,   /* case a; list: N_WHEN */
    N_WHEN,   /* list: values (none: else); a: block */
    N_RETURN, /* a */
    N_BREAK,
    N_CONTINUE,
    N_IMPORT, /* text: module, text2: its name here */
    N_PARAM,  /* text, a: default or NULL */
    N_EXPRESSION,
};

enum operation {
    OP_NONE,
    OP_OR,
    OP_XOR,
    OP_AND,
    OP_EQUAL,
    OP_DIFFERENT,
    OP_LESS,
    OP_LESS_EQUAL,
    OP_GREATER,
    OP_GREATER_EQUAL,
    OP_IN,
    OP_CONTAINS,
    OP_MATCHES,
    OP_ELSE,
    OP_ADD,
    OP_SUBTRACT,
    OP_MULTIPLY,
    OP_DIVIDE,
    OP_MODULO,
    OP_EMPTY,
    OP_DEFINED,
    OP_ANY,
    OP_ALL,
    OP_FILTER,
    OP_MAP,
};

struct sentinel_nodes {
    size_t n, room;
    struct sentinel_node **v;
};

struct sentinel_node {
    enum node_kind kind;
    enum operation op;
    bool negated; /* `not in`, `is not empty` ... */
    uint32_t line, column;
    const char *start, *end; /* in the text of the policy */
    const char *text, *text2;
    struct sentinel_node *a, *b, *c;
    struct sentinel_nodes list;
    struct sentinel_value value;
};

/* ---- a run ------------------------------------------------------------------------- */
struct sentinel_variable {
    const char *name;
    struct sentinel_value value;
    bool fixed; /* named functions and imports cannot be assigned */
    struct sentinel_variable *next;
};

struct sentinel_scope {
    struct sentinel_scope *parent;
    struct sentinel_variable *all;
};

struct trace_line {
    const struct sentinel_node *node;
    struct sentinel_value value;
    int depth;
    struct trace_line *next;
};

struct sentinel_run {
    const struct sentinel_policy *policy;
    struct sentinel_block *blocks;
    size_t memory_left;
    uint64_t steps_left;
    const char *stack; /* stack address at the start of the run, for the stack limit */
    jmp_buf on_error;
    char error[512];
    enum sentinel_result error_result;
    /* the result of a `return`, while the function ends */
    struct sentinel_value returned;
    struct sentinel_rule *rules, **rules_end; /* evaluated rules */
    struct trace_line *trace, **trace_end;
    size_t trace_n;
    int trace_depth;
    struct sentinel_text *printed; /* output of print(), or NULL */
    json_t *json;                  /* input of json.unmarshal while it is converted */
};

/* memory.c */
void *run_alloc(struct sentinel_run *run, size_t n); /* zeroed; never NULL */
void *run_try_alloc(struct sentinel_run *run, size_t n);
const struct sentinel_text *run_text(struct sentinel_run *run, const char *text,
                                     size_t length);
struct sentinel_value run_string(struct sentinel_run *run, const char *text,
                                 size_t length);
/* Adds n to the run's step count. Aborts the run if it exceeds its step limit or its
 * stack limit. */
void run_step(struct sentinel_run *run, const struct sentinel_node *at, size_t n);
/* Ends the run with an error at this node. `at` can be NULL. */
void run_fail(struct sentinel_run *run, const struct sentinel_node *at,
              const char *format, ...) __attribute__((format(printf, 3, 4), noreturn));
void run_fail_at(struct sentinel_run *run, uint32_t line, uint32_t column,
                 const char *format, ...) __attribute__((format(printf, 4, 5), noreturn));
void run_free(struct sentinel_run *run);

/* lex.c */
enum token_type { T_END, T_WORD, T_INT, T_FLOAT, T_STRING, T_SIGN };
struct sentinel_token {
    enum token_type type;
    const char *start, *end, *before; /* before: end of the previous token */
    uint32_t line, column;
    bool first; /* first token of its line */
    struct sentinel_value value;
    char sign[3];
};
struct sentinel_lexer {
    struct sentinel_run *run;
    const char *at, *end, *line_start;
    uint32_t line;
    struct sentinel_token token; /* the next token, not consumed yet */
};
void lexer_start(struct sentinel_lexer *lexer, struct sentinel_run *run);
void lexer_next(struct sentinel_lexer *lexer);
bool token_is(const struct sentinel_lexer *lexer,
              const char *text); /* a word or a sign */
bool lexer_accept(struct sentinel_lexer *lexer, const char *text);
void lexer_expect(struct sentinel_lexer *lexer, const char *text, const char *after);
const char *lexer_read_name(struct sentinel_lexer *lexer, const char *what);
void lexer_fail(const struct sentinel_lexer *lexer, const char *expected)
    __attribute__((noreturn));

/* parse.c, parse_statements.c */
struct sentinel_node *node_new(struct sentinel_lexer *lexer, enum node_kind kind);
void nodes_add(struct sentinel_run *run, struct sentinel_nodes *to,
               struct sentinel_node *node);
struct sentinel_node *parse_expression(struct sentinel_lexer *lexer);
struct sentinel_node *parse_block(struct sentinel_lexer *lexer);
struct sentinel_node *parse_function(struct sentinel_lexer *lexer, const char *name);
struct sentinel_node *parse_policy(struct sentinel_run *run);

/* value.c */
const char *value_type_name(struct sentinel_value value);
bool value_is_equal(struct sentinel_run *run, struct sentinel_value left,
                    struct sentinel_value right);
void list_add(struct sentinel_run *run, struct sentinel_list *list,
              struct sentinel_value value);
struct sentinel_value value_new_list(struct sentinel_run *run);
struct sentinel_value value_new_map(struct sentinel_run *run);
/* map_find() returns the value of a key, or NULL if the map does not have the key. */
struct sentinel_value *map_find(struct sentinel_run *run, const struct sentinel_map *map,
                                struct sentinel_value key);
void map_set(struct sentinel_run *run, struct sentinel_map *map,
             struct sentinel_value key, struct sentinel_value value);
struct sentinel_value map_get_text(struct sentinel_run *run,
                                   const struct sentinel_map *map, const char *key);
/* Converts a value to text as print() shows it. */
const struct sentinel_text *value_to_text(struct sentinel_run *run,
                                          struct sentinel_value value);
/* Converts an object of the API. Names of its members become identifiers of the
 * language: "TaskGroups" becomes task_groups. */
struct sentinel_value value_from_api(struct sentinel_run *run, const json_t *j);
struct sentinel_value value_from_json(struct sentinel_run *run, const json_t *j);
/* Returns JSON that the caller frees, or NULL if the value has no form in JSON. Pass 0 as
 * depth. */
json_t *value_to_json(struct sentinel_value value, int depth);

/* operators.c */
struct sentinel_value operator_apply(struct sentinel_run *run,
                                     const struct sentinel_node *at, enum operation op,
                                     struct sentinel_value left,
                                     struct sentinel_value right);
struct sentinel_value undefined_at(const struct sentinel_node *at);
struct sentinel_value value_bool(bool b);
struct sentinel_value value_int(int64_t i);

/* expressions.c */
struct sentinel_value expression_evaluate(struct sentinel_run *run,
                                          struct sentinel_scope *scope,
                                          const struct sentinel_node *node);
struct sentinel_value call_value(struct sentinel_run *run, const struct sentinel_node *at,
                                 struct sentinel_value fn,
                                 const struct sentinel_value *args, size_t n);
struct sentinel_value rule_evaluate(struct sentinel_run *run, struct sentinel_rule *rule);
struct sentinel_scope *scope_new(struct sentinel_run *run, struct sentinel_scope *parent);
void scope_declare(struct sentinel_run *run, struct sentinel_scope *scope,
                   const char *name, struct sentinel_value value, bool fixed);
struct sentinel_variable *scope_find(struct sentinel_run *run,
                                     const struct sentinel_scope *scope,
                                     const char *name);
/* Calls fn for each element of a list or map, until fn returns false. Each call has a new
 * scope with the loop variables that the node `node` names. */
void collection_each(struct sentinel_run *run, struct sentinel_scope *parent,
                     const struct sentinel_node *node, struct sentinel_value collection,
                     bool (*fn)(struct sentinel_run *run, struct sentinel_scope *scope,
                                struct sentinel_value k, struct sentinel_value value,
                                void *arg),
                     void *arg);

/* statements.c */
enum flow { FLOW_NEXT, FLOW_BREAK, FLOW_CONTINUE, FLOW_RETURN };
enum flow statement_execute(struct sentinel_run *run, struct sentinel_scope *scope,
                            const struct sentinel_node *node);

/* builtins.c, imports.c, time.c */
const struct sentinel_builtin *builtin_find(const char *name);
const struct sentinel_module *module_find(const char *name);
extern const struct sentinel_module module_time;
int64_t argument_int(struct sentinel_run *run, const struct sentinel_node *at,
                     struct sentinel_value value);
const struct sentinel_text *argument_text(struct sentinel_run *run,
                                          const struct sentinel_node *at,
                                          struct sentinel_value value);

#endif
