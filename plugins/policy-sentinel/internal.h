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
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include "language.h"

#define COUNT_OF(a) (sizeof(a) / sizeof *(a))

struct run;
struct node;
struct scope;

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

struct text {
    size_t n;
    char s[]; /* n bytes and a null character */
};

struct value {
    enum value_type type;
    union {
        const struct node *where; /* UNDEFINED: the expression that created it, or NULL */
        bool b;
        int64_t i;
        double f;
        const struct text *s;
        struct list *list;
        struct map *map;
        struct function *function;
        const struct builtin *builtin;
        struct rule *rule;
        const struct module *module;
    };
};

struct list {
    size_t n, room;
    struct value *v;
};

struct map {
    size_t n, room;
    struct value *k, *v; /* in the order of their insertion */
};

struct function {
    const char *name; /* NULL: an anonymous function */
    const struct node *node;
    struct scope *scope;
};

struct rule {
    const char *name;
    const struct node *node;
    struct scope *scope;
    enum { RULE_NEW, RULE_RUNNING, RULE_DONE } state;
    struct value value;
    const struct node *named; /* the name in its first assignment */
    struct rule *next;        /* in the order of their evaluation */
};

/* A function of the language or of an import. A missing argument has the type UNDEFINED;
 * args_n says how many the caller passed. */
struct builtin {
    const char *name;
    int min, max; /* number of arguments; max -1: any */
    struct value (*call)(struct run *r, const struct node *at, const struct value *args,
                         size_t args_n);
};

struct module {
    const char *name;
    const struct builtin *functions;
    size_t functions_n;
    /* Returns the import's non-function member `name`, or UNDEFINED. NULL if the import
     * has only functions. */
    struct value (*get)(struct run *r, const char *name);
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

struct nodes {
    size_t n, room;
    struct node **v;
};

struct node {
    enum node_kind kind;
    enum operation op;
    bool negated; /* `not in`, `is not empty` ... */
    uint32_t line, column;
    const char *start, *end; /* in the text of the policy */
    const char *text, *text2;
    struct node *a, *b, *c;
    struct nodes list;
    struct value value;
};

/* ---- a run ------------------------------------------------------------------------- */
struct variable {
    const char *name;
    struct value value;
    bool fixed; /* named functions and imports cannot be assigned */
    struct variable *next;
};

struct scope {
    struct scope *parent;
    struct variable *all;
};

struct trace_line {
    const struct node *node;
    struct value value;
    int depth;
    struct trace_line *next;
};

struct run {
    const struct sentinel_policy *policy;
    struct block *blocks;
    size_t memory_left;
    uint64_t steps_left;
    const char *stack; /* stack address at the start of the run, for the stack limit */
    jmp_buf on_error;
    char error[512];
    /* the result of a `return`, while the function ends */
    struct value returned;
    struct rule *rules, **rules_end; /* evaluated rules */
    struct trace_line *trace, **trace_end;
    size_t trace_n;
    int trace_depth;
    struct text *printed; /* output of print(), or NULL */
    json_t *json;         /* input of json.unmarshal while it is converted */
};

/* memory.c */
void *run_alloc(struct run *r, size_t n); /* zeroed; never NULL */
void *run_try_alloc(struct run *r, size_t n);
const struct text *run_text(struct run *r, const char *s, size_t n);
struct value run_string(struct run *r, const char *s, size_t n);
/* Adds n to the run's step count. Aborts the run if it exceeds its step limit or its
 * stack limit. */
void run_step(struct run *r, const struct node *at, size_t n);
/* Ends the run with an error at this node. `at` can be NULL. */
void run_fail(struct run *r, const struct node *at, const char *format, ...)
    __attribute__((format(printf, 3, 4), noreturn));
void run_fail_at(struct run *r, uint32_t line, uint32_t column, const char *format, ...)
    __attribute__((format(printf, 4, 5), noreturn));
void run_free(struct run *r);

/* lex.c */
enum token_type { T_END, T_WORD, T_INT, T_FLOAT, T_STRING, T_SIGN };
struct token {
    enum token_type type;
    const char *start, *end, *before; /* before: end of the previous token */
    uint32_t line, column;
    bool first; /* first token of its line */
    struct value value;
    char sign[3];
};
struct lexer {
    struct run *run;
    const char *at, *end, *line_start;
    uint32_t line;
    struct token token; /* the next token, not consumed yet */
};
void lexer_start(struct lexer *l, struct run *r);
void lexer_next(struct lexer *l);
bool token_is(const struct lexer *l, const char *text); /* a word or a sign */
bool lexer_accept(struct lexer *l, const char *text);
void lexer_expect(struct lexer *l, const char *text, const char *after);
const char *lexer_read_name(struct lexer *l, const char *what);
void lexer_fail(const struct lexer *l, const char *expected) __attribute__((noreturn));

/* parse.c, parse_statements.c */
struct node *node_new(struct lexer *l, enum node_kind kind);
void nodes_add(struct run *r, struct nodes *to, struct node *n);
struct node *parse_expression(struct lexer *l);
struct node *parse_block(struct lexer *l);
struct node *parse_function(struct lexer *l, const char *name);
struct node *parse_policy(struct run *r);

/* value.c */
const char *value_type_name(struct value v);
bool value_is_equal(struct run *r, struct value a, struct value b);
void list_add(struct run *r, struct list *l, struct value v);
struct value value_new_list(struct run *r);
struct value value_new_map(struct run *r);
/* map_find() returns the value of a key, or NULL if the map does not have the key. */
struct value *map_find(struct run *r, const struct map *m, struct value key);
void map_set(struct run *r, struct map *m, struct value key, struct value v);
struct value map_get_text(struct run *r, const struct map *m, const char *key);
/* Converts a value to text as print() shows it. */
const struct text *value_to_text(struct run *r, struct value v);
/* Converts an object of the API. Names of its members become identifiers of the
 * language: "TaskGroups" becomes task_groups. */
struct value value_from_api(struct run *r, const json_t *j);
struct value value_from_json(struct run *r, const json_t *j);
/* Returns JSON that the caller frees, or NULL if the value has no form in JSON. Pass 0 as
 * depth. */
json_t *value_to_json(struct value v, int depth);

/* operators.c */
struct value operator_apply(struct run *r, const struct node *at, enum operation op,
                            struct value a, struct value b);
struct value undefined_at(const struct node *at);
struct value value_bool(bool b);
struct value value_int(int64_t i);

/* expressions.c */
struct value expression_evaluate(struct run *r, struct scope *s, const struct node *n);
struct value call_value(struct run *r, const struct node *at, struct value fn,
                        const struct value *args, size_t n);
struct value rule_evaluate(struct run *r, struct rule *rule);
struct scope *scope_new(struct run *r, struct scope *parent);
void scope_declare(struct run *r, struct scope *s, const char *name, struct value v,
                   bool fixed);
struct variable *scope_find(struct run *r, const struct scope *s, const char *name);
/* Calls fn for each element of a list or map, until fn returns false. Each call has a new
 * scope with the loop variables that the node `n` names. */
void collection_each(struct run *r, struct scope *parent, const struct node *n,
                     struct value collection,
                     bool (*fn)(struct run *r, struct scope *s, struct value k,
                                struct value v, void *arg),
                     void *arg);

/* statements.c */
enum flow { FLOW_NEXT, FLOW_BREAK, FLOW_CONTINUE, FLOW_RETURN };
enum flow statement_execute(struct run *r, struct scope *s, const struct node *n);

/* builtins.c, imports.c, time.c */
const struct builtin *builtin_find(const char *name);
const struct module *module_find(const char *name);
extern const struct module module_time;
int64_t argument_int(struct run *r, const struct node *at, struct value v);
const struct text *argument_text(struct run *r, const struct node *at, struct value v);

#endif
