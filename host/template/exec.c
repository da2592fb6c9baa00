/* SPDX-License-Identifier: Apache-2.0 */
/* Renders a template by a walk over its syntax tree.
 *
 * s->at is the node that error messages name. It is set at the same points as in Go's
 * evaluator, because its position and text are part of the message.
 *
 * Functions that evaluate return a value, or NULL after template_run_fail(). Each node
 * counts as one step. Steps differ in their cost, so the CPU time is limited, too. It is
 * checked after each function call, and whenever WORK_PER_CHECK bytes were read. */
#include "base/text/re2.h"
#include "template/internal.h"

#define NEST_MAX (10 * NM_DEPTH_MAX)
#define CHECKED_PATTERN_BYTES_MAX 256
#define OUT_OF_TIME "too much CPU time"
#define WORK_PER_CHECK (64u << 10)
#define WORK_PER_ITERATION 64
#define WORK_PER_STEP 1024
/* An operation of this size cannot be interrupted, and would not end in time. */
#define WORK_AT_ONCE_MAX (1u << 28)

/* the innermost rendering of this thread, or NULL */
static thread_local struct template_execution *current_run;

/* Arguments of a function call. */
struct exec_args {
    struct template_node *const *v; /* v[0] is the function itself */
    size_t n;
    gtv final; /* value of the previous command of the pipeline, or NULL */
};

static gtv eval_pipe(struct template_execution *run, gtv dot,
                     const struct template_node *pipe);
static gtv eval_arg(struct template_execution *run, gtv dot, const char *expected,
                    const struct template_node *node);
static enum template_flow run_node(struct template_execution *run, gtv dot,
                                   const struct template_node *node);

/* ---- messages ---------------------------------------------------------------------- */

void *template_run_fail(struct template_execution *run, const char *fmt, ...)
{
    const char *text = run->set->text, *name = nm_s(run->set->options->name);
    size_t pos = run->at->pos, line = 1, col = pos;
    struct nm_buf buffer = { 0 }, q = { 0 };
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
    template_node_write(run->at, &buffer);
    nm_buf_quote(&q, run->def->name, strlen(run->def->name), false);
    nm_fail(run->err, -EINVAL, "template: %s:%zu:%zu: executing %s at <%s>: %s", name,
            line, col, nm_buf_cstr(&q), nm_buf_cstr(&buffer), reason);
    nm_buf_done(&buffer);
    nm_buf_done(&q);
    free(reason);
    return NULL;
}

const struct template_value *template_call_fail(struct template_call *call,
                                                const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    nm_failv(call->err, -EINVAL, fmt, ap);
    va_end(ap);
    return NULL;
}

static size_t run_get_bytes(const struct template_execution *run)
{
    return run->usage->bytes + nm_arena_size(run->arena) - run->arena_was;
}

bool template_call_reserve(struct template_call *call, size_t n)
{
    if (n <= TEMPLATE_OUT_MAX && run_get_bytes(call->run) + n <= TEMPLATE_VALUE_MAX)
        return true;
    call->run->usage->is_exhausted = true;
    template_call_fail(call, "too much memory for one template");
    return false;
}

bool template_run_has_time(struct template_execution *run, size_t bytes)
{
    const struct template_usage *usage = run->usage;

    run->work += WORK_PER_ITERATION + bytes;
    if (run->work >= WORK_PER_CHECK && usage->cpu_ns && !run->out_of_time) {
        run->work = 0;
        run->out_of_time = bytes > WORK_AT_ONCE_MAX ||
                           usage->cpu_ns() > usage->cpu_deadline_ns ||
                           (usage->must_stop && *usage->must_stop);
    }
    return !run->out_of_time;
}

bool template_call_has_time(struct template_call *call, size_t bytes)
{
    return template_run_has_time(call->run, bytes);
}

bool template_output_can_continue(const struct nm_buf *out, size_t bytes)
{
    return out->n <= TEMPLATE_OUT_MAX &&
           (!current_run || template_run_has_time(current_run, bytes));
}

bool template_call_step(struct template_call *call)
{
    if (!template_call_has_time(call, 0))
        return template_call_fail(call, OUT_OF_TIME);
    if (++call->run->usage->steps <= TEMPLATE_STEPS_MAX)
        return (call->run->usage->steps & 63) != 0 || template_call_reserve(call, 0);
    call->run->usage->is_exhausted = true;
    template_call_fail(call, "more than %u steps", TEMPLATE_STEPS_MAX);
    return false;
}

const struct template_value *template_call_return_text(struct template_call *call,
                                                       struct nm_buf *buffer)
{
    gtv value =
        template_call_reserve(call, buffer->n)
            ? template_strn(call->arena, buffer->n ? (char *)buffer->p : "", buffer->n)
            : NULL;

    nm_buf_done(buffer);
    return value;
}

int64_t template_call_now(const struct template_call *call)
{
    return call->run->set->options->now_ns;
}

/* Counts a step. Returns false if a limit is reached. */
static bool run_count_step(struct template_execution *run)
{
    if (!template_run_has_time(run, WORK_PER_STEP)) {
        template_run_fail(run, OUT_OF_TIME);
        return false;
    }
    if (++run->usage->steps > TEMPLATE_STEPS_MAX)
        template_run_fail(run, "more than %u steps", TEMPLATE_STEPS_MAX);
    else if (run_get_bytes(run) > TEMPLATE_VALUE_MAX)
        template_run_fail(run, "too much memory for one template");
    else
        return true;
    run->usage->is_exhausted = true;
    return false;
}

/* Enters one level of nested pipelines, blocks and templates. Returns false if there are
 * too many. */
static bool run_enter_level(struct template_execution *run)
{
    if (++run->nest <= NEST_MAX)
        return true;
    template_run_fail(run, "exceeded maximum nesting (%d)", NEST_MAX);
    return false;
}

/* ---- variables --------------------------------------------------------------------- */

static void variable_add(struct template_execution *run, const char *name, gtv value)
{
    if (run->vars_n == run->vars_cap) {
        run->vars_cap = run->vars_cap ? run->vars_cap * 2 : 16;
        run->vars = nm_realloc(run->vars, run->vars_cap, sizeof *run->vars);
    }
    run->vars[run->vars_n++] = (struct template_var){ name, value };
}

static struct template_var *variable_find(struct template_execution *run,
                                          const char *name)
{
    for (size_t i = run->vars_n; i-- > run->vars_base;)
        if (!strcmp(run->vars[i].name, name))
            return &run->vars[i];
    return template_run_fail(run, "undefined variable: %s", name);
}

static bool variable_set(struct template_execution *run, const char *name, gtv value)
{
    struct template_var *var = variable_find(run, name);

    if (var)
        var->v = value;
    return var != NULL;
}

/* ---- calls ------------------------------------------------------------------------- */

/* Returns the type letter (see struct template_func) of parameter `index`. */
static const char *function_param_type(const struct template_func *func, size_t fixed,
                                       bool variadic, size_t index)
{
    return variadic && index >= fixed ? func->params + fixed : func->params + index;
}

static bool function_is_and_or(const struct template_func *func)
{
    return func >= template_builtins && func < template_builtins + template_builtins_n &&
           (!strcmp(func->name, "and") || !strcmp(func->name, "or"));
}

static gtv eval_and_or(struct template_execution *run, gtv dot,
                       const struct exec_args *args, bool is_or)
{
    gtv value = &template_none;

    for (size_t i = 1; i < args->n; i++) {
        value = eval_arg(run, dot, "a", args->v[i]);
        if (!value || template_is_true(value) == is_or)
            return value;
    }
    return args->final ? args->final : value;
}

static const char *call_describe_callee(struct template_execution *run,
                                        const struct exec_args *args)
{
    struct nm_buf buffer = { 0 };
    const char *text;

    if (args->n > 1)
        template_node_write(args->v[1], &buffer);
    else
        nm_buf_printf(&buffer, "<%s Value>", template_type_name(args->final));
    text = nm_arena_str(run->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

static bool call_check_arg_count(struct template_execution *run,
                                 const struct template_func *func, size_t args, size_t n)
{
    size_t len = strlen(func->params);
    bool variadic = nm_has_suffix(func->params, "*");

    if (variadic && n < len - 2)
        template_run_fail(run, "wrong number of args for %s: want at least %zu got %zu",
                          func->name, len - 2, args);
    else if (!variadic && n != len)
        template_run_fail(run, "wrong number of args for %s: want %zu got %zu",
                          func->name, len, n);
    else
        return true;
    return false;
}

/* Runs a function within the limits of the rendering. The limit of the arguments' size
 * bounds each function that reads them once, even if they repeat one large value. */
static gtv call_run(struct template_call *call)
{
    size_t size = 0;
    gtv result;

    for (size_t i = 0; i < call->n; i++)
        size += template_value_size(call->arg[i]);
    if (size > TEMPLATE_VALUE_MAX)
        return template_call_fail(call, "too much memory for one template");
    result = call->func->fn(call);
    if (!template_call_has_time(call, WORK_PER_CHECK))
        return template_call_fail(call, OUT_OF_TIME);
    return result && template_call_reserve(call, 0) ? result : NULL;
}

static gtv eval_call(struct template_execution *run, const struct template_func *func,
                     void *ctx, const struct template_node *node, gtv dot,
                     const struct exec_args *exec_args, gtv receiver)
{
    size_t len = strlen(func->params), args = exec_args->n ? exec_args->n - 1 : 0,
           n = args + (exec_args->final != NULL);
    bool variadic = len && func->params[len - 1] == '*';
    size_t fixed = variadic ? len - 2 : len, at = 0;
    struct nm_error err = { 0 };
    struct template_call call = { run, run->arena, func, ctx, NULL, 0, &err };
    const struct template_value **argv;
    gtv value;

    if (!call_check_arg_count(run, func, args, n))
        return NULL;
    if (function_is_and_or(func))
        return eval_and_or(run, dot, exec_args, func->name[0] == 'o');
    argv = NM_GET_N(run->arena, n + 2, const struct template_value *);
    if (receiver)
        argv[at++] = receiver;
    for (size_t i = 0; i < args; i++) {
        value = eval_arg(run, dot, function_param_type(func, fixed, variadic, i),
                         exec_args->v[i + 1]);
        if (!value)
            return NULL;
        argv[at++] = value;
    }
    if (exec_args->final) {
        value = template_arg_convert(run, exec_args->final,
                                     function_param_type(func, fixed, variadic, args));
        if (!value)
            return NULL;
        argv[at++] = value;
    }
    call.arg = argv;
    call.n = at;
    if (!strcmp(func->name, "call"))
        run->callee = call_describe_callee(run, exec_args);
    value = call_run(&call);
    if (!value) {
        run->at = node;
        return template_run_fail(run, "error calling %s: %s", func->name, err.what);
    }
    return value;
}

/* ---- fields ------------------------------------------------------------------------ */

static gtv eval_map_member(struct template_execution *run, gtv map, const char *name)
{
    gtv value = template_map_get(map, name);

    if (value)
        return value;
    switch (run->set->options->missing) {
    case TEMPLATE_MISSING_ERROR:
        return template_run_fail(run, "map has no entry for key \"%s\"", name);
    case TEMPLATE_MISSING_ZERO:
        return template_zero_value(run->arena, map->type->elem);
    default:
        return &template_none;
    }
}

static gtv value_method_string(struct template_call *call)
{
    struct nm_buf text = { 0 };

    call->arg[0]->type->show(call->arg[0], &text);
    return template_call_return_text(call, &text);
}

static gtv eval_field(struct template_execution *run, gtv dot, const char *name,
                      const struct template_node *node, const struct exec_args *args,
                      gtv receiver)
{
    static const struct template_func string_method = { "String", "",
                                                        value_method_string };
    bool has_args = args->n > 1 || args->final;
    gtv value;

    if (receiver->type->kind == TEMPLATE_NONE) {
        if (run->set->options->missing == TEMPLATE_MISSING_ERROR)
            return template_run_fail(run, "nil data; no entry for key \"%s\"", name);
        return &template_none;
    }
    if (receiver->type->kind == TEMPLATE_NIL)
        return template_run_fail(run, "nil pointer evaluating interface {}.%s", name);
    for (size_t i = 0; i < receiver->type->n; i++)
        if (!strcmp(receiver->type->methods[i].name, name))
            return eval_call(run, &receiver->type->methods[i], receiver->own, node, dot,
                             args, receiver);
    if (receiver->type->show && !strcmp(name, string_method.name))
        return eval_call(run, &string_method, NULL, node, dot, args, receiver);
    if (receiver->type->kind == TEMPLATE_STRUCT &&
        (value = template_map_get(receiver, name)))
        return !has_args
                   ? value
                   : template_run_fail(
                         run, "%s has arguments but cannot be invoked as function", name);
    if (receiver->type->kind == TEMPLATE_MAP &&
        (!receiver->type->key || receiver->type->key->kind != TEMPLATE_INT)) {
        if (has_args)
            return template_run_fail(run, "%s is not a method but has arguments", name);
        return eval_map_member(run, receiver, name);
    }
    return template_run_fail(run, "can't evaluate field %s in type %s", name,
                             receiver->type->name);
}

static gtv eval_fields(struct template_execution *run, gtv dot,
                       const struct template_node *node, size_t from,
                       const struct exec_args *args, gtv receiver)
{
    static const struct exec_args none = { 0 };

    for (size_t i = from; i < node->ident_n && receiver; i++)
        receiver = eval_field(run, dot, node->ident[i], node,
                              i + 1 == node->ident_n ? args : &none, receiver);
    return receiver;
}

/* ---- commands ---------------------------------------------------------------------- */

static bool command_check_no_args(struct template_execution *run,
                                  const struct exec_args *args)
{
    struct nm_buf buffer = { 0 };

    if (args->n <= 1 && !args->final)
        return true;
    template_node_write(args->v[0], &buffer);
    template_run_fail(run, "can't give argument to non-function %s",
                      nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return false;
}

/* Evaluates a term that can have arguments. If `node` cannot have arguments, sets *ret_is
 * to false and returns NULL. */
static gtv eval_callable(struct template_execution *run, gtv dot,
                         const struct template_node *node,
                         const struct template_node *cmd, const struct exec_args *args,
                         bool *ret_is)
{
    struct template_var *var;
    gtv value;

    *ret_is = true;
    switch (node->type) {
    case NODE_FIELD:
        run->at = node;
        return eval_fields(run, dot, node, 0, args, dot);
    case NODE_CHAIN:
        run->at = node;
        if (node->pipe->type == NODE_NIL)
            return template_run_fail(run, "indirection through explicit nil in nil");
        value = eval_arg(run, dot, NULL, node->pipe);
        return value ? eval_fields(run, dot, node, 0, args, value) : NULL;
    case NODE_IDENT:
        run->at = node;
        return eval_call(run, node->func, node->ctx, cmd, dot, args, NULL);
    case NODE_VARIABLE:
        run->at = node;
        var = variable_find(run, node->ident[0]);
        if (!var)
            return NULL;
        if (node->ident_n > 1)
            return eval_fields(run, dot, node, 1, args, var->v);
        value = var->v;
        return args->n == 0 || command_check_no_args(run, args) ? value : NULL;
    default:
        *ret_is = false;
        return NULL;
    }
}

static gtv eval_command(struct template_execution *run, gtv dot,
                        const struct template_node *cmd, gtv final)
{
    const struct template_node *first = cmd->kids[0];
    struct exec_args args = { cmd->kids, cmd->kids_n, final };
    bool is;
    gtv value = eval_callable(run, dot, first, cmd, &args, &is);

    if (is)
        return value;
    if (first->type == NODE_PIPE)
        return command_check_no_args(run, &args) ? eval_pipe(run, dot, first) : NULL;
    run->at = first;
    if (!command_check_no_args(run, &args))
        return NULL;
    switch (first->type) {
    case NODE_BOOL:
        return template_bool(first->b);
    case NODE_DOT:
        return dot;
    case NODE_NIL:
        return template_run_fail(run, "nil is not a command");
    case NODE_NUMBER:
        return template_number_to_value(run, first);
    default:
        return template_strn(run->arena, first->text, first->text_n);
    }
}

static gtv eval_arg(struct template_execution *run, gtv dot, const char *expected,
                    const struct template_node *node)
{
    struct exec_args args = { 0 };
    bool is;
    gtv value;

    run->at = node;
    if (!run_count_step(run))
        return NULL;
    switch (node->type) {
    case NODE_DOT:
        return template_arg_convert(run, dot, expected);
    case NODE_NIL:
        if (expected && strchr("sbiIuUfTC", *expected))
            return template_run_fail(run, "cannot assign nil to %s",
                                     template_param_type_name(*expected));
        return expected && *expected != 'a'
                   ? template_arg_convert(run, &template_none, expected)
                   : &template_nil;
    case NODE_PIPE:
        return template_arg_convert(run, eval_pipe(run, dot, node), expected);
    default:
        value = eval_callable(run, dot, node, node, &args, &is);
        return is ? template_arg_convert(run, value, expected)
                  : template_arg_from_literal(run, expected, node);
    }
}

static gtv eval_pipe(struct template_execution *run, gtv dot,
                     const struct template_node *pipe)
{
    gtv value = NULL;

    if (!pipe)
        return &template_none;
    run->at = pipe;
    if (!run_count_step(run) || !run_enter_level(run))
        return NULL;
    for (size_t i = 0; i < pipe->kids_n; i++) {
        value = eval_command(run, dot, pipe->kids[i], value);
        if (!value)
            return NULL;
        if (value->type->kind == TEMPLATE_NIL)
            value = &template_none;
    }
    for (size_t i = 0; i < pipe->ident_n; i++) {
        if (!pipe->assign)
            variable_add(run, pipe->ident[i], value);
        else if (!variable_set(run, pipe->ident[i], value))
            return NULL;
    }
    run->nest--;
    return value;
}

/* ---- actions ----------------------------------------------------------------------- */

static enum template_flow output_write(struct template_execution *run, const void *data,
                                       size_t size)
{
    if (run->out_of_time) {
        template_run_fail(run, OUT_OF_TIME);
        return FLOW_FAIL;
    }
    if (run->out->n + size > TEMPLATE_OUT_MAX) {
        template_run_fail(run, "the output is larger than %u bytes", TEMPLATE_OUT_MAX);
        return FLOW_FAIL;
    }
    if (size)
        nm_buf_put(run->out, data, size);
    return FLOW_NEXT;
}

static enum template_flow output_write_value(struct template_execution *run,
                                             const struct template_node *node, gtv value)
{
    struct nm_buf buffer = { 0 };
    enum template_flow flow;

    run->at = node;
    if (value->type->kind == TEMPLATE_STRING)
        return output_write(run, value->s, value->len);
    if (template_is_nil(value))
        return output_write(run, "<no value>", 10);
    template_value_write(&buffer, value);
    flow = output_write(run, buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return flow;
}

static enum template_flow run_node_list(struct template_execution *run, gtv dot,
                                        const struct template_node *list)
{
    enum template_flow flow = FLOW_NEXT;

    run->at = list;
    if (!run_enter_level(run))
        return FLOW_FAIL;
    for (size_t i = 0; i < list->kids_n && flow == FLOW_NEXT; i++)
        flow = run_node(run, dot, list->kids[i]);
    run->nest--;
    return flow;
}

static enum template_flow run_if(struct template_execution *run, gtv dot,
                                 const struct template_node *node)
{
    size_t vars = run->vars_n;
    gtv value = eval_pipe(run, dot, node->pipe);
    enum template_flow flow = FLOW_NEXT;

    if (!value)
        return FLOW_FAIL;
    if (template_is_true(value))
        flow = run_node_list(run, node->type == NODE_WITH ? value : dot, node->list);
    else if (node->other)
        flow = run_node_list(run, dot, node->other);
    run->vars_n = vars;
    return flow;
}

/* Runs one iteration of a range. */
static enum template_flow run_range_iteration(struct template_execution *run,
                                              const struct template_node *node,
                                              size_t mark, gtv index, gtv elem)
{
    const struct template_node *template_node = node->pipe;
    enum template_flow flow;

    if (!run_count_step(run))
        return FLOW_FAIL;
    if (template_node->ident_n == 1) {
        if (template_node->assign)
            variable_set(run, template_node->ident[0], elem);
        else
            run->vars[mark - 1].v = elem;
    } else if (template_node->ident_n == 2) {
        if (template_node->assign) {
            variable_set(run, template_node->ident[0], index);
            variable_set(run, template_node->ident[1], elem);
        } else {
            run->vars[mark - 2].v = index;
            run->vars[mark - 1].v = elem;
        }
    }
    flow = run_node_list(run, elem, node->list);
    run->vars_n = mark;
    return flow == FLOW_CONTINUE ? FLOW_NEXT : flow;
}

static enum template_flow run_range_number(struct template_execution *run,
                                           const struct template_node *node, size_t mark,
                                           gtv value, bool *ret_any)
{
    int64_t end = value->type->kind == TEMPLATE_INT ? value->i
                  : value->u > INT64_MAX            ? INT64_MAX
                                                    : (int64_t)value->u;
    enum template_flow flow = FLOW_NEXT;

    if (node->pipe->ident_n > 1) {
        template_run_fail(run, "can't use %lld to iterate over more than one variable",
                          (long long)end);
        return FLOW_FAIL;
    }
    for (int64_t i = 0; i < end && flow == FLOW_NEXT; i++) {
        struct template_value *template_value =
            template_value_new(run->arena, value->type);

        template_value->i = i;
        *ret_any = true;
        flow = run_range_iteration(run, node, mark, &template_none, template_value);
    }
    return flow;
}

static enum template_flow run_range(struct template_execution *run, gtv dot,
                                    const struct template_node *node)
{
    size_t vars = run->vars_n, mark;
    gtv value = eval_pipe(run, dot, node->pipe);
    enum template_flow flow = FLOW_NEXT;
    struct nm_buf buffer = { 0 };
    bool any = false;

    if (!value)
        return FLOW_FAIL;
    mark = run->vars_n;
    switch (value->type->kind) {
    case TEMPLATE_LIST:
    case TEMPLATE_MAP:
        any = value->n > 0;
        for (size_t i = 0; i < value->n && flow == FLOW_NEXT; i++)
            flow = run_range_iteration(run, node, mark,
                                       value->type->kind == TEMPLATE_MAP
                                           ? value->k[i]
                                           : template_int(run->arena, (int64_t)i),
                                       value->v[i]);
        break;
    case TEMPLATE_INT:
    case TEMPLATE_UINT:
        flow = run_range_number(run, node, mark, value, &any);
        break;
    case TEMPLATE_NONE:
    case TEMPLATE_NIL:
        break;
    default:
        template_value_write(&buffer, value);
        template_run_fail(run, "range can't iterate over %s", nm_buf_cstr(&buffer));
        nm_buf_done(&buffer);
        return FLOW_FAIL;
    }
    if (!any && flow == FLOW_NEXT && node->other)
        flow = run_node_list(run, dot, node->other);
    else if (flow == FLOW_BREAK)
        flow = FLOW_NEXT;
    run->vars_n = vars;
    return flow;
}

static const struct template_def *definition_find(const struct template_set *set,
                                                  const char *name)
{
    for (const struct template_def *def = set->defs; def; def = def->next)
        if (!strcmp(def->name, name))
            return def;
    return NULL;
}

/* Renders another template, which cannot access the variables of its caller. */
static enum template_flow run_definition(struct template_execution *run,
                                         const struct template_def *def, gtv dot)
{
    const struct template_def *was = run->def;
    size_t base = run->vars_base, n = run->vars_n;
    enum template_flow flow;

    run->def = def;
    run->vars_base = run->vars_n;
    run->depth++;
    variable_add(run, "$", dot);
    flow = run_node_list(run, dot, def->root);
    if (flow == FLOW_FAIL)
        return flow;
    run->depth--;
    run->def = was;
    run->vars_base = base;
    run->vars_n = n;
    return FLOW_NEXT;
}

/* Returns the template that a node names, or reports an error and returns NULL. */
static const struct template_def *run_find_definition(struct template_execution *run,
                                                      const struct template_node *node)
{
    const struct template_def *def = definition_find(run->set, node->s);
    struct nm_buf buffer = { 0 };

    if (!def) {
        nm_buf_quote(&buffer, node->s, node->n, false);
        template_run_fail(run, "template %s not defined", nm_buf_cstr(&buffer));
        nm_buf_done(&buffer);
    }
    return def;
}

static enum template_flow run_template(struct template_execution *run, gtv dot,
                                       const struct template_node *node)
{
    const struct template_def *def = run_find_definition(run, node);

    if (!def)
        return FLOW_FAIL;
    if (run->depth >= NM_DEPTH_MAX) {
        template_run_fail(run, "exceeded maximum template depth (%d)", NM_DEPTH_MAX);
        return FLOW_FAIL;
    }
    dot = eval_pipe(run, dot, node->pipe);
    return dot ? run_definition(run, def, dot) : FLOW_FAIL;
}

static enum template_flow run_node(struct template_execution *run, gtv dot,
                                   const struct template_node *node)
{
    gtv value;

    run->at = node;
    if (!run_count_step(run))
        return FLOW_FAIL;
    switch (node->type) {
    case NODE_TEXT:
        return output_write(run, node->s, node->n);
    case NODE_ACTION:
        value = eval_pipe(run, dot, node->pipe);
        if (!value)
            return FLOW_FAIL;
        return node->pipe->ident_n ? FLOW_NEXT : output_write_value(run, node, value);
    case NODE_IF:
    case NODE_WITH:
        return run_if(run, dot, node);
    case NODE_RANGE:
        return run_range(run, dot, node);
    case NODE_TEMPLATE:
        return run_template(run, dot, node);
    case NODE_BREAK:
        return FLOW_BREAK;
    case NODE_CONTINUE:
        return FLOW_CONTINUE;
    default:
        return run_node_list(run, dot, node);
    }
}

int template_execute_within(struct template_execution *outer,
                            const struct template_set *set, gtv dot,
                            struct nm_arena *arena, struct nm_buf *out,
                            struct nm_error *reterr)
{
    struct nm_error error = { 0 };
    struct template_usage unshared = { 0 };
    struct template_execution run = { .set = set,
                                      .def = set->main,
                                      .arena = arena,
                                      .out = out,
                                      .err = reterr ? reterr : &error,
                                      .usage = set->options->usage ? set->options->usage
                                                                   : &unshared,
                                      .arena_was = nm_arena_size(arena) };
    enum template_flow flow;

    if (outer) {
        run.usage = outer->usage;
        run.nest = outer->nest;
        run.arena_was = outer->arena_was;
    }
    if (!dot)
        dot = &template_none;
    run.at = set->main->root;
    current_run = &run;
    flow = run_definition(&run, set->main, dot);
    current_run = outer;
    free(run.vars);
    if (!outer)
        run.usage->bytes = run_get_bytes(&run);
    return flow == FLOW_FAIL ? run.err->code : 0;
}

int template_execute(const struct template_set *set, const struct template_value *dot,
                     struct nm_arena *arena, struct nm_buf *out, struct nm_error *reterr)
{
    return template_execute_within(NULL, set, dot, arena, out, reterr);
}

const struct template_value *template_call_template(struct template_call *call,
                                                    const char *name,
                                                    const struct template_value *dot)
{
    struct template_execution *run = call->run;
    const struct template_def *def = definition_find(run->set, name);
    struct nm_buf out = { 0 }, *was = run->out;
    const struct template_node *at = run->at;
    struct nm_error error = { 0 }, *err = run->err;
    enum template_flow flow = FLOW_FAIL;

    if (!def)
        return template_call_fail(
            call, "template: no template \"%s\" associated with template \"%s\"", name,
            run->set->main->name);
    if (run->depth >= NM_DEPTH_MAX)
        return template_call_fail(call, "exceeded maximum template depth (%d)",
                                  NM_DEPTH_MAX);
    run->out = &out;
    run->err = &error;
    run->usage->bytes += was->n; /* each level of a recursion holds its own output */
    flow = run_definition(run, def, dot);
    run->usage->bytes -= was->n;
    run->out = was;
    run->err = err;
    run->at = at;
    if (flow == FLOW_FAIL) {
        nm_buf_done(&out);
        return template_call_fail(call, "%s", error.what);
    }
    return template_call_return_text(call, &out);
}

/* ---- checks without a rendering ---------------------------------------------------- */

static bool pipe_check_calls(struct template_execution *run,
                             template_literal_check *check,
                             const struct template_node *pipe);

static bool term_calls_one_of(const struct template_node *term, const char *const *names)
{
    for (; term->type == NODE_IDENT && *names; names++)
        if (nm_streq(term->func->name, *names))
            return true;
    return false;
}

/* Returns true if the value of a term, or of a command that begins with it, is certainly
 * a string. */
static bool term_is_text(const struct template_node *term)
{
    static const char *const readers[] = { "env", "mustEnv",      "envOrDefault",
                                           "key", "keyOrDefault", NULL };

    if (term->type == NODE_PIPE && term->kids_n)
        return term_is_text(term->kids[term->kids_n - 1]->kids[0]);
    return term->type == NODE_STRING || term_calls_one_of(term, readers);
}

/* Returns true if words[0] is an arithmetic function that gets a string. */
static bool term_calculates_with_text(struct template_node *const *words, size_t count,
                                      const struct template_node *piped)
{
    static const char *const arithmetic[] = { "add",    "subtract", "multiply", "divide",
                                              "modulo", "minimum",  "maximum",  NULL };

    if (!term_calls_one_of(words[0], arithmetic))
        return false;
    for (size_t i = 1; i < count; i++)
        if (term_is_text(words[i]))
            return true;
    return piped && term_is_text(piped);
}

/* Returns true if words[0] compares a string with a literal of another type. `eq` stops
 * at its first match, so only the first pair is certain. */
static bool term_compares_other_types(struct template_node *const *words, size_t count,
                                      const struct template_node *piped)
{
    static const char *const comparisons[] = { "eq", "ne", "lt", "le", "gt", "ge", NULL };
    const struct template_node *pair[] = { count > 1 ? words[1] : NULL,
                                           count > 2 ? words[2] : piped };

    if (!pair[0] || !pair[1] || !term_calls_one_of(words[0], comparisons))
        return false;
    for (size_t i = 0; i < 2; i++)
        if (term_is_text(pair[i]) &&
            (pair[!i]->type == NODE_NUMBER || pair[!i]->type == NODE_BOOL))
            return true;
    return false;
}

/* Checks the syntax of a literal regular expression. A compilation could take too long.
 * sprig_regexMatch is missing because it returns false for an invalid pattern. */
static bool term_check_pattern(struct template_execution *run,
                               struct template_node *const *words, size_t count)
{
    const char *name = words[0]->func->name;
    bool takes_pattern =
        nm_has_prefix(name, "regex") || nm_has_prefix(name, "sprig_mustRegex") ||
        (nm_has_prefix(name, "sprig_regex") && !nm_has_suffix(name, "Match") &&
         !nm_has_suffix(name, "QuoteMeta"));
    _cleanup_(nm_buf_done) struct nm_buf translated = { 0 };
    struct nm_error error = { 0 };
    int64_t folded;

    if (!takes_pattern || count < 2 || words[1]->type != NODE_STRING ||
        words[1]->text_n > CHECKED_PATTERN_BYTES_MAX ||
        nm_re2_to_pcre2(words[1]->text, &translated, &folded, &error))
        return true;
    return template_run_fail(
        run, "error calling %s: %s; correct the pattern, which has the syntax of RE2",
        name, error.what);
}

/* Checks the variadic functions that reject some numbers of arguments themselves. */
static bool call_check_variadic_count(struct template_execution *run,
                                      const struct template_func *func, size_t count)
{
    static const struct {
        const char *name, *counts; /* as digits; 9 stands for each higher number, too */
        const char *text;
    } rows[] = {
        { "nomadService", "13", "1 or 3" },
        { "nomadVarList", "01", "0 or 1" },
        { "nomadVarListSafe", "01", "0 or 1" },
        { "secret", "123456789", "at least 1" },
        { "secrets", "123456789", "at least 1" },
        { "pkiCert", "123456789", "at least 1" },
        { "loop", "12", "1 or 2" },
        { "timestamp", "01", "0 or 1" },
        { "executeTemplate", "12", "1 or 2" },
        { "sprig_dig", "3456789", "at least 3" },
        { "eq", "23456789", "at least 2" },
        { "slice", "1234", "at most 4" },
    };

    for (size_t i = 0; i < NM_COUNT(rows); i++)
        if (nm_streq(rows[i].name, func->name) && func->fn != template_call_disabled &&
            !strchr(rows[i].counts, '0' + (int)NM_MIN(count, (size_t)9)))
            return template_run_fail(run, "wrong number of args for %s: want %s got %zu",
                                     func->name, rows[i].text, count);
    return true;
}

/* Converts the literal arguments of a call as a rendering does. */
static bool call_check_literals(struct template_execution *run,
                                struct template_node *const *words, size_t count)
{
    const struct template_func *func = words[0]->func;
    bool is_variadic = nm_has_suffix(func->params, "*");
    size_t fixed = strlen(func->params) - (is_variadic ? 2 : 0);

    for (size_t i = 1; i < count && !function_is_and_or(func); i++) {
        enum template_node_type type = words[i]->type;

        run->at = words[i];
        if ((type == NODE_STRING || type == NODE_NUMBER || type == NODE_BOOL) &&
            !template_arg_from_literal(
                run, function_param_type(func, fixed, is_variadic, i - 1), words[i]))
            return false;
    }
    run->at = words[0];
    return true;
}

static bool terms_are_strings(struct template_node *const *terms, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (terms[i]->type != NODE_STRING)
            return false;
    return true;
}

/* Checks the term words[0] and the arguments that follow it. `piped` is the first term
 * of the command whose value is the last argument, or NULL. */
static bool term_check_calls(struct template_execution *run,
                             template_literal_check *check,
                             struct template_node *const *words, size_t count,
                             const struct template_node *piped)
{
    const struct template_node *term = words[0];
    const struct template_func *func = term->func;
    struct nm_error error = { 0 };
    int code = 0;

    if (term->type == NODE_PIPE)
        return pipe_check_calls(run, check, term);
    if (term->type == NODE_CHAIN)
        return term_check_calls(run, check, &term->pipe, 1, NULL);
    if (term->type != NODE_IDENT)
        return true;
    run->at = term;
    if (!call_check_arg_count(run, func, count - 1, count - 1 + (piped != NULL)) ||
        !call_check_variadic_count(run, func, count - 1 + (piped != NULL)))
        return false;
    if (func->fn == template_call_disabled)
        return template_run_fail(run, "error calling %s: function is disabled",
                                 func->name);
    if (term_calculates_with_text(words, count, piped))
        return template_run_fail(run,
                                 "error calling %s: an argument is a text; convert it "
                                 "with parseInt or parseFloat",
                                 func->name);
    if (term_compares_other_types(words, count, piped))
        return template_run_fail(run,
                                 "error calling %s: only one argument is a text; put the "
                                 "other one in quotes, or convert the text with parseInt "
                                 "or parseBool",
                                 func->name);
    if (!call_check_literals(run, words, count) || !term_check_pattern(run, words, count))
        return false;
    if (count > 1 && words[1]->type == NODE_STRING)
        code = check(func, words[1]->text, term->ctx, &error);
    if (code < 0)
        return template_run_fail(run, "error calling %s: %s", func->name, error.what);
    if (code > 0 && !piped && terms_are_strings(words + 1, count - 1))
        return eval_call(run, func, term->ctx, term, &template_none,
                         &(struct exec_args){ .v = words, .n = count }, NULL) != NULL;
    for (size_t i = 1; i < count && (i == 1 || !function_is_and_or(func)); i++)
        if (!term_check_calls(run, check, &words[i], 1, NULL))
            return false;
    return true;
}

static bool pipe_check_calls(struct template_execution *run,
                             template_literal_check *check,
                             const struct template_node *pipe)
{
    for (size_t i = 0; pipe && i < pipe->kids_n; i++)
        if (!term_check_calls(run, check, pipe->kids[i]->kids, pipe->kids[i]->kids_n,
                              i ? pipe->kids[i - 1]->kids[0] : NULL))
            return false;
    return true;
}

int template_check_calls(const struct template_set *set, template_literal_check *check,
                         struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct template_usage usage = { 0 };
    struct template_execution run = {
        .set = set, .def = set->main, .arena = arena, .usage = &usage, .err = reterr
    };
    const struct template_node *root = set->main->root;

    /* The condition of a block is always evaluated, but its body is not. */
    for (size_t i = 0; i < root->kids_n; i++) {
        const struct template_node *node = run.at = root->kids[i];

        if ((node->type == NODE_TEMPLATE && !run_find_definition(&run, node)) ||
            !pipe_check_calls(&run, check, node->pipe))
            return reterr->code;
    }
    return 0;
}
