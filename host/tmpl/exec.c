/* SPDX-License-Identifier: Apache-2.0 */
/* Renders a template by a walk over its syntax tree.
 *
 * s->at is the node that error messages name. It is set at the same points as in Go's
 * evaluator, because its position and text are part of the message.
 *
 * Functions that evaluate return a value, or NULL after gt_run_fail(). Each node counts
 * as one step. Steps differ in their cost, so the CPU time is limited, too. It is checked
 * after each function call, and whenever WORK_PER_CHECK bytes were read. */
#include "tmpl/internal.h"

#define NEST_MAX (10 * NM_DEPTH_MAX)
#define OUT_OF_TIME "too much CPU time"
#define WORK_PER_CHECK (64u << 10)
#define WORK_PER_ITERATION 64
#define WORK_PER_STEP 1024
/* An operation of this size cannot be interrupted, and would not end in time. */
#define WORK_AT_ONCE_MAX (1u << 28)

/* the innermost rendering of this thread, or NULL */
static _Thread_local struct gt_run *current_run;

/* Arguments of a function call. */
struct args {
    struct gt_node *const *v; /* v[0] is the function itself */
    size_t n;
    gtv final; /* value of the previous command of the pipeline, or NULL */
};

static gtv eval_pipe(struct gt_run *s, gtv dot, const struct gt_node *pipe);
static gtv eval_arg(struct gt_run *s, gtv dot, const char *expected,
                    const struct gt_node *n);
static enum gt_flow run_node(struct gt_run *s, gtv dot, const struct gt_node *n);

/* ---- messages ---------------------------------------------------------------------- */

void *gt_run_fail(struct gt_run *s, const char *fmt, ...)
{
    const char *text = s->set->text, *name = nm_s(s->set->o->name);
    size_t pos = s->at->pos, line = 1, col = pos;
    struct nm_buf b = { 0 }, q = { 0 };
    va_list ap;
    char *reason;

    for (size_t i = 0; i < pos; i++)
        if (text[i] == '\n') {
            line++;
            col = pos - i - 1;
        }
    va_start(ap, fmt);
    if (vasprintf(&reason, fmt, ap) < 0)
        abort();
    va_end(ap);
    gt_node_write(s->at, &b);
    nm_buf_quote(&q, s->def->name, strlen(s->def->name), false);
    nm_fail(s->err, -EINVAL, "template: %s:%zu:%zu: executing %s at <%s>: %s", name, line,
            col, nm_buf_cstr(&q), nm_buf_cstr(&b), reason);
    nm_buf_done(&b);
    nm_buf_done(&q);
    free(reason);
    return NULL;
}

const struct gt_value *gt_call_fail(struct gt_call *c, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    nm_failv(c->err, -EINVAL, fmt, ap);
    va_end(ap);
    return NULL;
}

static size_t run_get_bytes(const struct gt_run *run)
{
    return run->usage->bytes + nm_arena_size(run->a) - run->arena_was;
}

bool gt_call_reserve(struct gt_call *c, size_t n)
{
    if (n <= NM_TMPL_OUT_MAX && run_get_bytes(c->run) + n <= NM_TMPL_VALUE_MAX)
        return true;
    c->run->usage->is_exhausted = true;
    gt_call_fail(c, "too much memory for one template");
    return false;
}

bool gt_run_has_time(struct gt_run *s, size_t bytes)
{
    const struct gt_usage *usage = s->usage;

    s->work += WORK_PER_ITERATION + bytes;
    if (s->work >= WORK_PER_CHECK && usage->cpu_ns && !s->out_of_time) {
        s->work = 0;
        s->out_of_time =
            bytes > WORK_AT_ONCE_MAX || usage->cpu_ns() > usage->cpu_deadline_ns;
    }
    return !s->out_of_time;
}

bool gt_call_has_time(struct gt_call *c, size_t bytes)
{
    return gt_run_has_time(c->run, bytes);
}

bool gt_output_can_continue(const struct nm_buf *out, size_t bytes)
{
    return out->n <= NM_TMPL_OUT_MAX &&
           (!current_run || gt_run_has_time(current_run, bytes));
}

bool gt_call_step(struct gt_call *c)
{
    if (!gt_call_has_time(c, 0))
        return gt_call_fail(c, OUT_OF_TIME);
    if (++c->run->usage->steps <= NM_TMPL_STEPS_MAX)
        return (c->run->usage->steps & 63) != 0 || gt_call_reserve(c, 0);
    c->run->usage->is_exhausted = true;
    gt_call_fail(c, "more than %u steps", NM_TMPL_STEPS_MAX);
    return false;
}

const struct gt_value *gt_call_return_text(struct gt_call *c, struct nm_buf *b)
{
    gtv v =
        gt_call_reserve(c, b->n) ? gt_strn(c->a, b->n ? (char *)b->p : "", b->n) : NULL;

    nm_buf_done(b);
    return v;
}

int64_t gt_call_now(const struct gt_call *c)
{
    return c->run->set->o->now_ns;
}

/* Counts a step. Returns false if a limit is reached. */
static bool run_count_step(struct gt_run *s)
{
    if (!gt_run_has_time(s, WORK_PER_STEP)) {
        gt_run_fail(s, OUT_OF_TIME);
        return false;
    }
    if (++s->usage->steps > NM_TMPL_STEPS_MAX)
        gt_run_fail(s, "more than %u steps", NM_TMPL_STEPS_MAX);
    else if (run_get_bytes(s) > NM_TMPL_VALUE_MAX)
        gt_run_fail(s, "too much memory for one template");
    else
        return true;
    s->usage->is_exhausted = true;
    return false;
}

/* Enters one level of nested pipelines, blocks and templates. Returns false if there are
 * too many. */
static bool run_enter_level(struct gt_run *s)
{
    if (++s->nest <= NEST_MAX)
        return true;
    gt_run_fail(s, "exceeded maximum nesting (%d)", NEST_MAX);
    return false;
}

/* ---- variables --------------------------------------------------------------------- */

static void variable_add(struct gt_run *s, const char *name, gtv v)
{
    if (s->vars_n == s->vars_cap) {
        s->vars_cap = s->vars_cap ? s->vars_cap * 2 : 16;
        s->vars = nm_realloc(s->vars, s->vars_cap, sizeof *s->vars);
    }
    s->vars[s->vars_n++] = (struct gt_var){ name, v };
}

static struct gt_var *variable_find(struct gt_run *s, const char *name)
{
    for (size_t i = s->vars_n; i-- > s->vars_base;)
        if (!strcmp(s->vars[i].name, name))
            return &s->vars[i];
    return gt_run_fail(s, "undefined variable: %s", name);
}

static bool variable_set(struct gt_run *s, const char *name, gtv v)
{
    struct gt_var *x = variable_find(s, name);

    if (x)
        x->v = v;
    return x != NULL;
}

/* ---- calls ------------------------------------------------------------------------- */

/* Returns the type letter (see struct gt_func) of parameter i. */
static const char *function_param_type(const struct gt_func *f, size_t fixed,
                                       bool variadic, size_t i)
{
    return variadic && i >= fixed ? f->params + fixed : f->params + i;
}

static gtv eval_and_or(struct gt_run *s, gtv dot, const struct args *x, bool is_or)
{
    gtv v = &gt_none;

    for (size_t i = 1; i < x->n; i++) {
        v = eval_arg(s, dot, "a", x->v[i]);
        if (!v || gt_is_true(v) == is_or)
            return v;
    }
    return x->final ? x->final : v;
}

static const char *call_describe_callee(struct gt_run *s, const struct args *x)
{
    struct nm_buf b = { 0 };
    const char *text;

    if (x->n > 1)
        gt_node_write(x->v[1], &b);
    else
        nm_buf_printf(&b, "<%s Value>", gt_type_name(x->final));
    text = nm_arena_str(s->a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return text;
}

static bool call_check_arg_count(struct gt_run *s, const struct gt_func *f,
                                 const char *name, size_t fixed, bool variadic,
                                 size_t args, size_t n)
{
    if (variadic && n < fixed)
        gt_run_fail(s, "wrong number of args for %s: want at least %zu got %zu", name,
                    fixed, args);
    else if (!variadic && n != strlen(f->params))
        gt_run_fail(s, "wrong number of args for %s: want %zu got %zu", name,
                    strlen(f->params), n);
    else
        return true;
    return false;
}

/* Runs a function within the limits of the rendering. The limit of the arguments' size
 * bounds each function that reads them once, even if they repeat one large value. */
static gtv call_run(struct gt_call *c)
{
    size_t size = 0;
    gtv result;

    for (size_t i = 0; i < c->n; i++)
        size += gt_value_size(c->arg[i]);
    if (size > NM_TMPL_VALUE_MAX)
        return gt_call_fail(c, "too much memory for one template");
    result = c->func->fn(c);
    if (!gt_call_has_time(c, WORK_PER_CHECK))
        return gt_call_fail(c, OUT_OF_TIME);
    return result && gt_call_reserve(c, 0) ? result : NULL;
}

static gtv eval_call(struct gt_run *s, const struct gt_func *f, void *ctx,
                     const struct gt_node *node, gtv dot, const struct args *x,
                     gtv receiver)
{
    size_t len = strlen(f->params), args = x->n ? x->n - 1 : 0,
           n = args + (x->final != NULL);
    bool variadic = len && f->params[len - 1] == '*';
    size_t fixed = variadic ? len - 2 : len, at = 0;
    struct nm_error err = { 0 };
    struct gt_call c = { s, s->a, f, ctx, NULL, 0, &err };
    const struct gt_value **argv;
    gtv v;

    if (!call_check_arg_count(s, f, f->name, fixed, variadic, args, n))
        return NULL;
    if (f >= gt_builtins && f < gt_builtins + gt_builtins_n &&
        (!strcmp(f->name, "and") || !strcmp(f->name, "or")))
        return eval_and_or(s, dot, x, f->name[0] == 'o');
    argv = NM_GET_N(s->a, n + 2, const struct gt_value *);
    if (receiver)
        argv[at++] = receiver;
    for (size_t i = 0; i < args; i++) {
        v = eval_arg(s, dot, function_param_type(f, fixed, variadic, i), x->v[i + 1]);
        if (!v)
            return NULL;
        argv[at++] = v;
    }
    if (x->final) {
        v = gt_arg_convert(s, x->final, function_param_type(f, fixed, variadic, args));
        if (!v)
            return NULL;
        argv[at++] = v;
    }
    c.arg = argv;
    c.n = at;
    if (!strcmp(f->name, "call"))
        s->callee = call_describe_callee(s, x);
    v = call_run(&c);
    if (!v) {
        s->at = node;
        return gt_run_fail(s, "error calling %s: %s", f->name, err.what);
    }
    return v;
}

/* ---- fields ------------------------------------------------------------------------ */

static gtv type_zero_value(struct gt_run *s, const struct gt_type *elem)
{
    if (!elem)
        return &gt_nil;
    if (elem->kind == GT_STRING)
        return &gt_empty;
    return gt_value_new(s->a, elem);
}

static gtv eval_map_member(struct gt_run *s, gtv map, const char *name)
{
    gtv v = gt_map_get(map, name);

    if (v)
        return v;
    switch (s->set->o->missing) {
    case GT_MISSING_ERROR:
        return gt_run_fail(s, "map has no entry for key \"%s\"", name);
    case GT_MISSING_ZERO:
        return type_zero_value(s, map->t->elem);
    default:
        return &gt_none;
    }
}

static gtv eval_field(struct gt_run *s, gtv dot, const char *name,
                      const struct gt_node *node, const struct args *x, gtv receiver)
{
    bool has_args = x->n > 1 || x->final;
    gtv v;

    if (receiver->t->kind == GT_NONE) {
        if (s->set->o->missing == GT_MISSING_ERROR)
            return gt_run_fail(s, "nil data; no entry for key \"%s\"", name);
        return &gt_none;
    }
    if (receiver->t->kind == GT_NIL)
        return gt_run_fail(s, "nil pointer evaluating interface {}.%s", name);
    for (size_t i = 0; i < receiver->t->n; i++)
        if (!strcmp(receiver->t->methods[i].name, name))
            return eval_call(s, &receiver->t->methods[i], receiver->own, node, dot, x,
                             receiver);
    if (receiver->t->kind == GT_STRUCT && (v = gt_map_get(receiver, name)))
        return !has_args
                   ? v
                   : gt_run_fail(s, "%s has arguments but cannot be invoked as function",
                                 name);
    if (receiver->t->kind == GT_MAP &&
        (!receiver->t->key || receiver->t->key->kind != GT_INT)) {
        if (has_args)
            return gt_run_fail(s, "%s is not a method but has arguments", name);
        return eval_map_member(s, receiver, name);
    }
    return gt_run_fail(s, "can't evaluate field %s in type %s", name, receiver->t->name);
}

static gtv eval_fields(struct gt_run *s, gtv dot, const struct gt_node *node, size_t from,
                       const struct args *x, gtv receiver)
{
    static const struct args none = { 0 };

    for (size_t i = from; i < node->ident_n && receiver; i++)
        receiver = eval_field(s, dot, node->ident[i], node,
                              i + 1 == node->ident_n ? x : &none, receiver);
    return receiver;
}

/* ---- commands ---------------------------------------------------------------------- */

static bool command_check_no_args(struct gt_run *s, const struct args *x)
{
    struct nm_buf b = { 0 };

    if (x->n <= 1 && !x->final)
        return true;
    gt_node_write(x->v[0], &b);
    gt_run_fail(s, "can't give argument to non-function %s", nm_buf_cstr(&b));
    nm_buf_done(&b);
    return false;
}

/* Evaluates a term that can have arguments. If n cannot have arguments, sets *ret_is to
 * false and returns NULL. */
static gtv eval_callable(struct gt_run *s, gtv dot, const struct gt_node *n,
                         const struct gt_node *cmd, const struct args *x, bool *ret_is)
{
    struct gt_var *v;
    gtv value;

    *ret_is = true;
    switch (n->type) {
    case NODE_FIELD:
        s->at = n;
        return eval_fields(s, dot, n, 0, x, dot);
    case NODE_CHAIN:
        s->at = n;
        if (n->pipe->type == NODE_NIL)
            return gt_run_fail(s, "indirection through explicit nil in nil");
        value = eval_arg(s, dot, NULL, n->pipe);
        return value ? eval_fields(s, dot, n, 0, x, value) : NULL;
    case NODE_IDENT:
        s->at = n;
        return eval_call(s, n->func, n->ctx, cmd, dot, x, NULL);
    case NODE_VARIABLE:
        s->at = n;
        v = variable_find(s, n->ident[0]);
        if (!v)
            return NULL;
        if (n->ident_n > 1)
            return eval_fields(s, dot, n, 1, x, v->v);
        value = v->v;
        return x->n == 0 || command_check_no_args(s, x) ? value : NULL;
    default:
        *ret_is = false;
        return NULL;
    }
}

static gtv eval_command(struct gt_run *s, gtv dot, const struct gt_node *cmd, gtv final)
{
    const struct gt_node *first = cmd->kids[0];
    struct args x = { cmd->kids, cmd->kids_n, final };
    bool is;
    gtv v = eval_callable(s, dot, first, cmd, &x, &is);

    if (is)
        return v;
    if (first->type == NODE_PIPE)
        return command_check_no_args(s, &x) ? eval_pipe(s, dot, first) : NULL;
    s->at = first;
    if (!command_check_no_args(s, &x))
        return NULL;
    switch (first->type) {
    case NODE_BOOL:
        return gt_bool(first->b);
    case NODE_DOT:
        return dot;
    case NODE_NIL:
        return gt_run_fail(s, "nil is not a command");
    case NODE_NUMBER:
        return gt_number_to_value(s, first);
    default:
        return gt_strn(s->a, first->text, first->text_n);
    }
}

static gtv eval_arg(struct gt_run *s, gtv dot, const char *expected,
                    const struct gt_node *n)
{
    struct args x = { 0 };
    bool is;
    gtv v;

    s->at = n;
    if (!run_count_step(s))
        return NULL;
    switch (n->type) {
    case NODE_DOT:
        return gt_arg_convert(s, dot, expected);
    case NODE_NIL:
        if (expected && strchr("sbiIuUfTC", *expected))
            return gt_run_fail(s, "cannot assign nil to %s",
                               gt_param_type_name(*expected));
        return expected && *expected != 'a' ? gt_arg_convert(s, &gt_none, expected)
                                            : &gt_nil;
    case NODE_PIPE:
        return gt_arg_convert(s, eval_pipe(s, dot, n), expected);
    default:
        v = eval_callable(s, dot, n, n, &x, &is);
        return is ? gt_arg_convert(s, v, expected) : gt_arg_from_literal(s, expected, n);
    }
}

static gtv eval_pipe(struct gt_run *s, gtv dot, const struct gt_node *pipe)
{
    gtv v = NULL;

    if (!pipe)
        return &gt_none;
    s->at = pipe;
    if (!run_count_step(s) || !run_enter_level(s))
        return NULL;
    for (size_t i = 0; i < pipe->kids_n; i++) {
        v = eval_command(s, dot, pipe->kids[i], v);
        if (!v)
            return NULL;
        if (v->t->kind == GT_NIL)
            v = &gt_none;
    }
    for (size_t i = 0; i < pipe->ident_n; i++) {
        if (!pipe->assign)
            variable_add(s, pipe->ident[i], v);
        else if (!variable_set(s, pipe->ident[i], v))
            return NULL;
    }
    s->nest--;
    return v;
}

/* ---- actions ----------------------------------------------------------------------- */

static enum gt_flow output_write(struct gt_run *s, const void *p, size_t n)
{
    if (s->out_of_time) {
        gt_run_fail(s, OUT_OF_TIME);
        return FLOW_FAIL;
    }
    if (s->out->n + n > NM_TMPL_OUT_MAX) {
        gt_run_fail(s, "the output is larger than %u bytes", NM_TMPL_OUT_MAX);
        return FLOW_FAIL;
    }
    if (n)
        nm_buf_put(s->out, p, n);
    return FLOW_NEXT;
}

static enum gt_flow output_write_value(struct gt_run *s, const struct gt_node *n, gtv v)
{
    struct nm_buf b = { 0 };
    enum gt_flow r;

    s->at = n;
    if (v->t->kind == GT_STRING)
        return output_write(s, v->s, v->len);
    if (gt_is_nil(v))
        return output_write(s, "<no value>", 10);
    gt_value_write(&b, v);
    r = output_write(s, b.p, b.n);
    nm_buf_done(&b);
    return r;
}

static enum gt_flow run_node_list(struct gt_run *s, gtv dot, const struct gt_node *list)
{
    enum gt_flow r = FLOW_NEXT;

    s->at = list;
    if (!run_enter_level(s))
        return FLOW_FAIL;
    for (size_t i = 0; i < list->kids_n && r == FLOW_NEXT; i++)
        r = run_node(s, dot, list->kids[i]);
    s->nest--;
    return r;
}

static enum gt_flow run_if(struct gt_run *s, gtv dot, const struct gt_node *n)
{
    size_t vars = s->vars_n;
    gtv v = eval_pipe(s, dot, n->pipe);
    enum gt_flow r = FLOW_NEXT;

    if (!v)
        return FLOW_FAIL;
    if (gt_is_true(v))
        r = run_node_list(s, n->type == NODE_WITH ? v : dot, n->list);
    else if (n->other)
        r = run_node_list(s, dot, n->other);
    s->vars_n = vars;
    return r;
}

/* Runs one iteration of a range. */
static enum gt_flow run_range_iteration(struct gt_run *s, const struct gt_node *n,
                                        size_t mark, gtv index, gtv elem)
{
    const struct gt_node *p = n->pipe;
    enum gt_flow r;

    if (!run_count_step(s))
        return FLOW_FAIL;
    if (p->ident_n == 1) {
        if (p->assign)
            variable_set(s, p->ident[0], elem);
        else
            s->vars[mark - 1].v = elem;
    } else if (p->ident_n == 2) {
        if (p->assign) {
            variable_set(s, p->ident[0], index);
            variable_set(s, p->ident[1], elem);
        } else {
            s->vars[mark - 2].v = index;
            s->vars[mark - 1].v = elem;
        }
    }
    r = run_node_list(s, elem, n->list);
    s->vars_n = mark;
    return r == FLOW_CONTINUE ? FLOW_NEXT : r;
}

static enum gt_flow run_range_number(struct gt_run *s, const struct gt_node *n,
                                     size_t mark, gtv v, bool *ret_any)
{
    int64_t end = v->t->kind == GT_INT ? v->i
                  : v->u > INT64_MAX   ? INT64_MAX
                                       : (int64_t)v->u;
    enum gt_flow r = FLOW_NEXT;

    if (n->pipe->ident_n > 1) {
        gt_run_fail(s, "can't use %lld to iterate over more than one variable",
                    (long long)end);
        return FLOW_FAIL;
    }
    for (int64_t i = 0; i < end && r == FLOW_NEXT; i++) {
        struct gt_value *x = gt_value_new(s->a, v->t);

        x->i = i;
        *ret_any = true;
        r = run_range_iteration(s, n, mark, &gt_none, x);
    }
    return r;
}

static enum gt_flow run_range(struct gt_run *s, gtv dot, const struct gt_node *n)
{
    size_t vars = s->vars_n, mark;
    gtv v = eval_pipe(s, dot, n->pipe);
    enum gt_flow r = FLOW_NEXT;
    struct nm_buf b = { 0 };
    bool any = false;

    if (!v)
        return FLOW_FAIL;
    mark = s->vars_n;
    switch (v->t->kind) {
    case GT_LIST:
    case GT_MAP:
        any = v->n > 0;
        for (size_t i = 0; i < v->n && r == FLOW_NEXT; i++)
            r = run_range_iteration(
                s, n, mark, v->t->kind == GT_MAP ? v->k[i] : gt_int(s->a, (int64_t)i),
                v->v[i]);
        break;
    case GT_INT:
    case GT_UINT:
        r = run_range_number(s, n, mark, v, &any);
        break;
    case GT_NONE:
    case GT_NIL:
        break;
    default:
        gt_value_write(&b, v);
        gt_run_fail(s, "range can't iterate over %s", nm_buf_cstr(&b));
        nm_buf_done(&b);
        return FLOW_FAIL;
    }
    if (!any && r == FLOW_NEXT && n->other)
        r = run_node_list(s, dot, n->other);
    else if (r == FLOW_BREAK)
        r = FLOW_NEXT;
    s->vars_n = vars;
    return r;
}

static const struct gt_def *definition_find(const struct gt_set *set, const char *name)
{
    for (const struct gt_def *d = set->defs; d; d = d->next)
        if (!strcmp(d->name, name))
            return d;
    return NULL;
}

/* Renders another template, which cannot access the variables of its caller. */
static enum gt_flow run_definition(struct gt_run *s, const struct gt_def *d, gtv dot)
{
    const struct gt_def *was = s->def;
    size_t base = s->vars_base, n = s->vars_n;
    enum gt_flow r;

    s->def = d;
    s->vars_base = s->vars_n;
    s->depth++;
    variable_add(s, "$", dot);
    r = run_node_list(s, dot, d->root);
    if (r == FLOW_FAIL)
        return r;
    s->depth--;
    s->def = was;
    s->vars_base = base;
    s->vars_n = n;
    return FLOW_NEXT;
}

static enum gt_flow run_template(struct gt_run *s, gtv dot, const struct gt_node *n)
{
    const struct gt_def *d = definition_find(s->set, n->s);
    struct nm_buf q = { 0 };

    if (!d) {
        nm_buf_quote(&q, n->s, n->n, false);
        gt_run_fail(s, "template %s not defined", nm_buf_cstr(&q));
        nm_buf_done(&q);
        return FLOW_FAIL;
    }
    if (s->depth >= NM_DEPTH_MAX) {
        gt_run_fail(s, "exceeded maximum template depth (%d)", NM_DEPTH_MAX);
        return FLOW_FAIL;
    }
    dot = eval_pipe(s, dot, n->pipe);
    return dot ? run_definition(s, d, dot) : FLOW_FAIL;
}

static enum gt_flow run_node(struct gt_run *s, gtv dot, const struct gt_node *n)
{
    gtv v;

    s->at = n;
    if (!run_count_step(s))
        return FLOW_FAIL;
    switch (n->type) {
    case NODE_TEXT:
        return output_write(s, n->s, n->n);
    case NODE_ACTION:
        v = eval_pipe(s, dot, n->pipe);
        if (!v)
            return FLOW_FAIL;
        return n->pipe->ident_n ? FLOW_NEXT : output_write_value(s, n, v);
    case NODE_IF:
    case NODE_WITH:
        return run_if(s, dot, n);
    case NODE_RANGE:
        return run_range(s, dot, n);
    case NODE_TEMPLATE:
        return run_template(s, dot, n);
    case NODE_BREAK:
        return FLOW_BREAK;
    case NODE_CONTINUE:
        return FLOW_CONTINUE;
    default:
        return run_node_list(s, dot, n);
    }
}

int gt_execute_within(struct gt_run *outer, const struct gt_set *set, gtv dot,
                      struct nm_arena *a, struct nm_buf *out, struct nm_error *reterr)
{
    struct nm_error e = { 0 };
    struct gt_usage unshared = { 0 };
    struct gt_run s = { .set = set,
                        .def = set->main,
                        .a = a,
                        .out = out,
                        .err = reterr ? reterr : &e,
                        .usage = set->o->usage ? set->o->usage : &unshared,
                        .arena_was = nm_arena_size(a) };
    enum gt_flow r;

    if (outer) {
        s.usage = outer->usage;
        s.nest = outer->nest;
        s.arena_was = outer->arena_was;
    }
    if (!dot)
        dot = &gt_none;
    s.at = set->main->root;
    current_run = &s;
    r = run_definition(&s, set->main, dot);
    current_run = outer;
    free(s.vars);
    if (!outer)
        s.usage->bytes = run_get_bytes(&s);
    return r == FLOW_FAIL ? s.err->code : 0;
}

int gt_execute(const struct gt_set *set, const struct gt_value *dot, struct nm_arena *a,
               struct nm_buf *out, struct nm_error *reterr)
{
    return gt_execute_within(NULL, set, dot, a, out, reterr);
}

const struct gt_value *gt_call_template(struct gt_call *c, const char *name,
                                        const struct gt_value *dot)
{
    struct gt_run *s = c->run;
    const struct gt_def *d = definition_find(s->set, name);
    struct nm_buf out = { 0 }, *was = s->out;
    const struct gt_node *at = s->at;
    struct nm_error e = { 0 }, *err = s->err;
    enum gt_flow r = FLOW_FAIL;

    if (!d)
        return gt_call_fail(
            c, "template: no template \"%s\" associated with template \"%s\"", name,
            s->set->main->name);
    if (s->depth >= NM_DEPTH_MAX)
        return gt_call_fail(c, "exceeded maximum template depth (%d)", NM_DEPTH_MAX);
    s->out = &out;
    s->err = &e;
    s->usage->bytes += was->n; /* each level of a recursion holds its own output */
    r = run_definition(s, d, dot);
    s->usage->bytes -= was->n;
    s->out = was;
    s->err = err;
    s->at = at;
    if (r == FLOW_FAIL) {
        nm_buf_done(&out);
        return gt_call_fail(c, "%s", e.what);
    }
    return gt_call_return_text(c, &out);
}
