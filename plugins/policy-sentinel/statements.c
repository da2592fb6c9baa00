/* SPDX-License-Identifier: Apache-2.0 */
/* Executes the statements of a Sentinel policy. */
#include "internal.h"

static void assign_name(struct run *r, struct scope *s, const struct node *to,
                        struct value v)
{
    struct variable *x = scope_find(r, s, to->text);

    if (v.type == RULE)
        v.rule->name = to->text;
    if (!x)
        scope_declare(r, s, to->text, v, false);
    else if (x->fixed)
        run_fail(r, to, "\"%.100s\" cannot be assigned: it names a function or an import",
                 to->text);
    else
        x->value = v;
    /* The report shows the position of the rule's name. */
    if (v.type == RULE && !v.rule->named)
        v.rule->named = to;
}

static void assign_member(struct run *r, struct scope *s, const struct node *to,
                          struct value v)
{
    struct value of = expression_evaluate(r, s, to->a);
    struct value key = to->kind == N_SELECT ? run_string(r, to->text, strlen(to->text))
                                            : expression_evaluate(r, s, to->b);

    if (of.type == MAP) {
        map_set(r, of.map, key, v);
        return;
    }
    if (of.type != LIST || key.type != INT)
        run_fail(r, to, "%s has no member that can be assigned", value_type_name(of));
    if (key.i < 0)
        key.i += (int64_t)of.list->n;
    if (key.i < 0 || (uint64_t)key.i >= of.list->n)
        run_fail(r, to, "index out of range: the list has only %zu elements", of.list->n);
    of.list->v[key.i] = v;
}

static void execute_assignment(struct run *r, struct scope *s, const struct node *n)
{
    struct value v = expression_evaluate(r, s, n->b);

    if (n->op != OP_NONE)
        v = operator_apply(r, n, n->op, expression_evaluate(r, s, n->a), v);
    if (n->a->kind == N_NAME)
        assign_name(r, s, n->a, v);
    else
        assign_member(r, s, n->a, v);
}

static bool condition_is_true(struct run *r, struct scope *s, const struct node *n)
{
    struct value v = expression_evaluate(r, s, n);

    if (v.type != BOOL && v.type != UNDEFINED)
        run_fail(r, n, "a bool is expected here, not %s", value_type_name(v));
    return v.type == BOOL && v.b;
}

static enum flow execute_block(struct run *r, struct scope *s, const struct node *n)
{
    enum flow f = FLOW_NEXT;

    for (size_t i = 0; f == FLOW_NEXT && i < n->list.n; i++)
        f = statement_execute(r, s, n->list.v[i]);
    return f;
}

static enum flow execute_case(struct run *r, struct scope *s, const struct node *n)
{
    struct value v = n->a ? expression_evaluate(r, s, n->a) : value_bool(true);

    for (size_t i = 0; i < n->list.n; i++) {
        const struct node *when = n->list.v[i];
        bool found = when->list.n == 0; /* the `else` clause */

        for (size_t k = 0; !found && k < when->list.n; k++)
            found = value_is_equal(r, v, expression_evaluate(r, s, when->list.v[k]));
        if (found)
            return execute_block(r, s, when->a);
    }
    return FLOW_NEXT;
}

struct loop {
    const struct node *node;
    enum flow flow;
};

static bool loop_execute(struct run *r, struct scope *s, struct value k, struct value v,
                         void *arg)
{
    struct loop *l = arg;

    (void)k;
    (void)v;
    l->flow = execute_block(r, s, l->node->b);
    return l->flow == FLOW_NEXT || l->flow == FLOW_CONTINUE;
}

static enum flow execute_for(struct run *r, struct scope *s, const struct node *n)
{
    struct value of = expression_evaluate(r, s, n->a);
    struct loop l = { n, FLOW_NEXT };

    if (of.type == UNDEFINED)
        return FLOW_NEXT;
    collection_each(r, s, n, of, loop_execute, &l);
    return l.flow == FLOW_RETURN ? FLOW_RETURN : FLOW_NEXT;
}

static void execute_import(struct run *r, struct scope *s, const struct node *n)
{
    const struct module *m = module_find(n->text);

    if (!m)
        run_fail(r, n,
                 "there is no import \"%.100s\"; available are base64, json, strings, "
                 "time, types and units",
                 n->text);
    scope_declare(r, s, n->text2, (struct value){ MODULE, { .module = m } }, true);
}

static void execute_param(struct run *r, struct scope *s, const struct node *n)
{
    if (!n->a)
        run_fail(r, n, "the parameter \"%.100s\" needs a default value", n->text);
    scope_declare(r, s, n->text, expression_evaluate(r, s, n->a), true);
}

enum flow statement_execute(struct run *r, struct scope *s, const struct node *n)
{
    run_step(r, n, 1);
    switch (n->kind) {
    case N_BLOCK:
        return execute_block(r, s, n);
    case N_ASSIGN:
        execute_assignment(r, s, n);
        return FLOW_NEXT;
    case N_IF:
        if (condition_is_true(r, s, n->a))
            return execute_block(r, s, n->b);
        return n->c ? statement_execute(r, s, n->c) : FLOW_NEXT;
    case N_FOR:
        return execute_for(r, s, n);
    case N_CASE:
        return execute_case(r, s, n);
    case N_RETURN:
        r->returned = n->a ? expression_evaluate(r, s, n->a) : undefined_at(n);
        return FLOW_RETURN;
    case N_BREAK:
        return FLOW_BREAK;
    case N_CONTINUE:
        return FLOW_CONTINUE;
    case N_IMPORT:
        execute_import(r, s, n);
        return FLOW_NEXT;
    case N_PARAM:
        execute_param(r, s, n);
        return FLOW_NEXT;
    case N_FUNCTION:
        if (scope_find(r, s, n->text))
            run_fail(r, n, "the name \"%.100s\" is already used", n->text);
        scope_declare(r, s, n->text, expression_evaluate(r, s, n), true);
        return FLOW_NEXT;
    default:
        expression_evaluate(r, s, n->a);
        return FLOW_NEXT;
    }
}
