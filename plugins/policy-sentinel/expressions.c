/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates the expressions and rules of a Sentinel policy.
 *
 * Rules are evaluated when they are first used, and keep their value. The conditions that
 * determine a rule's value are recorded for the report (report.c). */
#include "internal.h"

/* ---- scopes ------------------------------------------------------------------------ */
struct scope *scope_new(struct run *r, struct scope *parent)
{
    struct scope *s = run_alloc(r, sizeof *s);

    s->parent = parent;
    return s;
}

void scope_declare(struct run *r, struct scope *s, const char *name, struct value v,
                   bool fixed)
{
    struct variable *x = run_alloc(r, sizeof *x);

    *x = (struct variable){ name, v, fixed, s->all };
    s->all = x;
}

struct variable *scope_find(struct run *r, const struct scope *s, const char *name)
{
    size_t steps = 0;

    for (; s; s = s->parent)
        for (struct variable *v = s->all; v; v = v->next, steps++)
            if (!strcmp(v->name, name)) {
                run_step(r, NULL, steps / 4);
                return v;
            }
    run_step(r, NULL, steps / 4);
    return NULL;
}

/* ---- the report -------------------------------------------------------------------- */
#define TRACE_MAX 100

/* Returns whether the report shows the result of this expression by itself. */
static bool node_is_condition(const struct node *n)
{
    return n->kind != N_LITERAL && n->kind != N_NOT &&
           !(n->kind == N_BINARY && n->op <= OP_AND);
}

/* Evaluates a condition of a rule, and records its result for the report. */
static struct value condition_evaluate(struct run *r, struct scope *s,
                                       const struct node *n)
{
    struct trace_line *t;
    const struct variable *x = n->kind == N_NAME ? scope_find(r, s, n->text) : NULL;

    if (!node_is_condition(n) || r->trace_n >= TRACE_MAX ||
        (x && x->value.type == RULE)) /* the rule records its own conditions */
        return expression_evaluate(r, s, n);
    t = run_alloc(r, sizeof *t);
    t->node = n;
    t->depth = r->trace_depth;
    *r->trace_end = t;
    r->trace_end = &t->next;
    r->trace_n++;
    r->trace_depth++;
    t->value = expression_evaluate(r, s, n);
    r->trace_depth--;
    return t->value;
}

/* ---- rules and functions ----------------------------------------------------------- */
struct value rule_evaluate(struct run *r, struct rule *rule)
{
    const struct node *n = rule->node;
    struct value when = value_bool(true);

    if (rule->state == RULE_DONE)
        return rule->value;
    if (rule->state == RULE_RUNNING)
        run_fail(r, n, "the rule \"%.100s\" depends on itself", rule->name);
    rule->state = RULE_RUNNING;
    *r->rules_end = rule;
    r->rules_end = &rule->next;
    if (n->a)
        when = expression_evaluate(r, rule->scope, n->a);
    if (when.type != BOOL && when.type != UNDEFINED)
        run_fail(r, n->a, "the condition of a rule must be a bool, not %s",
                 value_type_name(when));
    if (when.type == UNDEFINED)
        rule->value = when;
    else if (!when.b)
        rule->value = value_bool(true); /* the rule does not apply */
    else
        rule->value = condition_evaluate(r, scope_new(r, rule->scope), n->b);
    rule->state = RULE_DONE;
    return rule->value;
}

static struct value function_call(struct run *r, const struct node *at,
                                  const struct function *f, const struct value *args,
                                  size_t n)
{
    struct scope *s = scope_new(r, f->scope);

    if (n != f->node->list.n)
        run_fail(r, at, "the function needs %zu arguments, not %zu", f->node->list.n, n);
    for (size_t i = 0; i < n; i++)
        scope_declare(r, s, f->node->list.v[i]->text, args[i], false);
    if (statement_execute(r, s, f->node->a) != FLOW_RETURN)
        run_fail(r, at, "the function ends without a return statement");
    return r->returned;
}

struct value call_value(struct run *r, const struct node *at, struct value fn,
                        const struct value *args, size_t n)
{
    run_step(r, at, 1);
    if (fn.type == UNDEFINED)
        return fn;
    if (fn.type == FUNCTION)
        return function_call(r, at, fn.function, args, n);
    if (fn.type != BUILTIN)
        run_fail(r, at, "%s cannot be called", value_type_name(fn));
    if ((int)n < fn.builtin->min || (fn.builtin->max >= 0 && (int)n > fn.builtin->max))
        run_fail(r, at, "%s() cannot be called with %zu arguments", fn.builtin->name, n);
    return fn.builtin->call(r, at, args, n);
}

static struct value evaluate_call(struct run *r, struct scope *s, const struct node *n)
{
    struct value fn = expression_evaluate(r, s, n->a);
    struct value *args = run_alloc(r, (n->list.n + 4) * sizeof *args);

    for (size_t i = 0; i < n->list.n; i++)
        args[i] = expression_evaluate(r, s, n->list.v[i]);
    return call_value(r, n, fn, args, n->list.n);
}

/* ---- names, members, elements ------------------------------------------------------ */
static struct value evaluate_name(struct run *r, struct scope *s, const struct node *n)
{
    const struct variable *x = scope_find(r, s, n->text);
    const struct builtin *b = x ? NULL : builtin_find(n->text);

    if (b)
        return (struct value){ BUILTIN, { .builtin = b } };
    if (!x)
        return undefined_at(n);
    return x->value.type == RULE ? rule_evaluate(r, x->value.rule) : x->value;
}

static struct value module_get(struct run *r, const struct node *at,
                               const struct module *m, const char *name)
{
    struct value v = { 0 };

    for (size_t i = 0; i < m->functions_n; i++)
        if (!strcmp(m->functions[i].name, name))
            return (struct value){ BUILTIN, { .builtin = &m->functions[i] } };
    if (m->get)
        v = m->get(r, name);
    if (v.type == UNDEFINED)
        run_fail(r, at, "the import \"%s\" has no member \"%.100s\"", m->name, name);
    return v;
}

static struct value evaluate_select(struct run *r, struct scope *s, const struct node *n)
{
    struct value of = expression_evaluate(r, s, n->a), v;

    if (of.type == MODULE)
        return module_get(r, n, of.module, n->text);
    if (of.type == UNDEFINED)
        return of;
    v = of.type == MAP ? map_get_text(r, of.map, n->text) : undefined_at(n);
    return v.type == UNDEFINED ? undefined_at(n) : v;
}

static struct value evaluate_index(struct run *r, struct scope *s, const struct node *n)
{
    struct value of = expression_evaluate(r, s, n->a),
                 at = expression_evaluate(r, s, n->b), *v;
    size_t count;

    if (of.type == UNDEFINED || at.type == UNDEFINED)
        return of.type == UNDEFINED ? of : at;
    if (of.type == MAP) {
        v = map_find(r, of.map, at);
        return v ? *v : undefined_at(n);
    }
    if (of.type != LIST && of.type != STRING)
        return undefined_at(n);
    if (at.type != INT)
        run_fail(r, n->b, "the index must be an int, not %s", value_type_name(at));
    count = of.type == LIST ? of.list->n : of.s->n;
    if (at.i < 0)
        at.i += (int64_t)count;
    if (at.i < 0 || (uint64_t)at.i >= count)
        return undefined_at(n);
    return of.type == LIST ? of.list->v[at.i] : run_string(r, of.s->s + at.i, 1);
}

static int64_t evaluate_bound(struct run *r, struct scope *s, const struct node *n,
                              int64_t missing)
{
    struct value v = n ? expression_evaluate(r, s, n) : value_int(missing);

    if (v.type != INT)
        run_fail(r, n, "the index must be an int, not %s", value_type_name(v));
    return v.i;
}

static struct value evaluate_slice(struct run *r, struct scope *s, const struct node *n)
{
    struct value of = expression_evaluate(r, s, n->a), l;
    int64_t count, from, to;

    if (of.type == UNDEFINED)
        return of;
    if (of.type != LIST && of.type != STRING)
        run_fail(r, n, "%s has no parts", value_type_name(of));
    count = (int64_t)(of.type == LIST ? of.list->n : of.s->n);
    from = evaluate_bound(r, s, n->b, 0);
    to = evaluate_bound(r, s, n->c, count);
    if (from < 0 || to > count || from > to)
        return undefined_at(n);
    if (of.type == STRING)
        return run_string(r, of.s->s + from, (size_t)(to - from));
    l = value_new_list(r);
    for (int64_t i = from; i < to; i++)
        list_add(r, l.list, of.list->v[i]);
    return l;
}

/* ---- logic ------------------------------------------------------------------------- */
static void logic_check(struct run *r, const struct node *at, struct value v)
{
    if (v.type != BOOL && v.type != UNDEFINED)
        run_fail(r, at, "a bool is expected here, not %s", value_type_name(v));
}

/* The right operand is evaluated only if it can change the result. `undefined or true` is
 * true; all other results with an undefined operand are undefined. */
static struct value evaluate_logic(struct run *r, struct scope *s, const struct node *n)
{
    struct value a = condition_evaluate(r, s, n->a), b;

    logic_check(r, n->a, a);
    if ((a.type == UNDEFINED && n->op != OP_OR) ||
        (a.type == BOOL && n->op != OP_XOR && a.b == (n->op == OP_OR)))
        return a;
    b = condition_evaluate(r, s, n->b);
    logic_check(r, n->b, b);
    if (a.type == UNDEFINED)
        return b.type == BOOL && b.b ? b : a;
    if (n->op == OP_XOR && b.type == BOOL)
        return value_bool(a.b != b.b);
    return b;
}

static struct value evaluate_binary(struct run *r, struct scope *s, const struct node *n)
{
    struct value a, b;

    if (n->op <= OP_AND)
        return evaluate_logic(r, s, n);
    a = expression_evaluate(r, s, n->a);
    if (n->op == OP_ELSE)
        return a.type == UNDEFINED ? expression_evaluate(r, s, n->b) : a;
    b = expression_evaluate(r, s, n->b);
    a = operator_apply(r, n, n->op, a, b);
    return n->negated && a.type == BOOL ? value_bool(!a.b) : a;
}

static struct value evaluate_not(struct run *r, struct scope *s, const struct node *n)
{
    struct value v = condition_evaluate(r, s, n->a);

    logic_check(r, n->a, v);
    return v.type == BOOL ? value_bool(!v.b) : v;
}

static struct value evaluate_state(struct run *r, struct scope *s, const struct node *n)
{
    struct value v = expression_evaluate(r, s, n->a);
    bool is;

    if (n->op == OP_DEFINED)
        return value_bool((v.type != UNDEFINED) != n->negated);
    if (v.type == UNDEFINED)
        return v;
    if (v.type != LIST && v.type != MAP && v.type != STRING && v.type != NULL_VALUE)
        run_fail(r, n, "%s cannot be empty", value_type_name(v));
    is = v.type == NULL_VALUE || (v.type == LIST  ? v.list->n
                                  : v.type == MAP ? v.map->n
                                                  : v.s->n) == 0;
    return value_bool(is != n->negated);
}

/* ---- any, all, filter, map --------------------------------------------------------- */
void collection_each(struct run *r, struct scope *parent, const struct node *n,
                     struct value collection,
                     bool (*fn)(struct run *r, struct scope *s, struct value k,
                                struct value v, void *arg),
                     void *arg)
{
    bool is_map = collection.type == MAP;
    bool go_on = true;

    if (collection.type == NULL_VALUE) /* the API writes null for an empty list */
        return;
    if (!is_map && collection.type != LIST)
        run_fail(r, n->a, "a list or map is expected here, not %s",
                 value_type_name(collection));
    /* The collection can grow meanwhile, so its length is read each time. */
    for (size_t i = 0; go_on && i < (is_map ? collection.map->n : collection.list->n);
         i++) {
        struct value k = is_map ? collection.map->k[i] : value_int((int64_t)i);
        struct value v = is_map ? collection.map->v[i] : collection.list->v[i];
        struct scope *s = scope_new(r, parent);

        run_step(r, n, 1);
        if (n->text2)
            scope_declare(r, s, n->text2, v, false);
        scope_declare(r, s, n->text, n->text2 || is_map ? k : v, false);
        go_on = fn(r, s, k, v, arg);
    }
}

struct each {
    const struct node *node;
    struct value result;
};

static bool each_evaluate(struct run *r, struct scope *s, struct value k, struct value v,
                          void *arg)
{
    struct each *e = arg;
    enum operation op = e->node->op;
    struct value x = op <= OP_ALL ? condition_evaluate(r, s, e->node->b)
                                  : expression_evaluate(r, s, e->node->b);

    if (op == OP_MAP) {
        list_add(r, e->result.list, x);
        return true;
    }
    logic_check(r, e->node->b, x);
    if (op == OP_FILTER && x.type == BOOL) {
        if (x.b && e->result.type == MAP)
            map_set(r, e->result.map, k, v);
        else if (x.b)
            list_add(r, e->result.list, v);
        return true;
    }
    if (x.type == BOOL && x.b == (op == OP_ALL))
        return true;
    e->result = x;
    /* `any` can still find an element for which the condition is true */
    return op == OP_ANY && x.type == UNDEFINED;
}

static struct value evaluate_each(struct run *r, struct scope *s, const struct node *n)
{
    struct value of = expression_evaluate(r, s, n->a);
    struct each e = { n, value_bool(n->op == OP_ALL) };

    if (of.type == UNDEFINED)
        return of;
    if (n->op == OP_MAP || n->op == OP_FILTER)
        e.result =
            n->op == OP_FILTER && of.type == MAP ? value_new_map(r) : value_new_list(r);
    collection_each(r, s, n, of, each_evaluate, &e);
    return e.result;
}

/* ---- all expressions --------------------------------------------------------------- */
static struct value evaluate_collection(struct run *r, struct scope *s,
                                        const struct node *n)
{
    struct value v = n->kind == N_LIST ? value_new_list(r) : value_new_map(r);

    for (size_t i = 0; i < n->list.n; i += n->kind == N_LIST ? 1 : 2) {
        struct value x = expression_evaluate(r, s, n->list.v[i]);

        if (n->kind == N_LIST)
            list_add(r, v.list, x);
        else
            map_set(r, v.map, x, expression_evaluate(r, s, n->list.v[i + 1]));
    }
    return v;
}

static struct value evaluate_negate(struct run *r, struct scope *s, const struct node *n)
{
    struct value v = expression_evaluate(r, s, n->a);

    if (v.type == FLOAT)
        return (struct value){ FLOAT, { .f = -v.f } };
    return operator_apply(r, n, OP_SUBTRACT, value_int(0), v);
}

static struct value evaluate_definition(struct run *r, struct scope *s,
                                        const struct node *n)
{
    struct function *f;
    struct rule *rule;

    if (n->kind == N_FUNCTION) {
        f = run_alloc(r, sizeof *f);
        *f = (struct function){ n->text, n, s };
        return (struct value){ FUNCTION, { .function = f } };
    }
    rule = run_alloc(r, sizeof *rule);
    *rule = (struct rule){ .name = "rule", .node = n, .scope = s };
    return (struct value){ RULE, { .rule = rule } };
}

struct value expression_evaluate(struct run *r, struct scope *s, const struct node *n)
{
    run_step(r, n, 1);
    switch (n->kind) {
    case N_LITERAL:
        return n->value.type == UNDEFINED ? undefined_at(n) : n->value;
    case N_NAME:
        return evaluate_name(r, s, n);
    case N_LIST:
    case N_MAP:
        return evaluate_collection(r, s, n);
    case N_SELECT:
        return evaluate_select(r, s, n);
    case N_INDEX:
        return evaluate_index(r, s, n);
    case N_SLICE:
        return evaluate_slice(r, s, n);
    case N_CALL:
        return evaluate_call(r, s, n);
    case N_NOT:
        return evaluate_not(r, s, n);
    case N_NEGATE:
        return evaluate_negate(r, s, n);
    case N_BINARY:
        return evaluate_binary(r, s, n);
    case N_IS_STATE:
        return evaluate_state(r, s, n);
    case N_EACH:
        return evaluate_each(r, s, n);
    default:
        return evaluate_definition(r, s, n);
    }
}
