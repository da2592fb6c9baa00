/* SPDX-License-Identifier: Apache-2.0 */
/* Implements consul-template's arithmetic functions. The result is a float64 if one
 * argument is a float, a uint64 if both are unsigned, and otherwise an int64. The second
 * argument comes from a pipeline, so "7 | divide 2" is 7 / 2. */
#include <math.h>

#include "tmpl/library/funcs.h"

enum op { ADD, SUB, MUL, DIV, MOD, MIN, MAX };

static bool value_is_number(gtv v)
{
    return v->t->kind == GT_INT || v->t->kind == GT_UINT || v->t->kind == GT_FLOAT;
}

static gtv math_fail_type(struct gt_call *c, gtv v)
{
    struct nm_buf b = { 0 };
    gtv r;

    if (gt_is_nil(v))
        return gt_call_fail(c, "%s: unknown type for <invalid reflect.Value> (<nil>)",
                            c->func->name);
    gt_sprintf(&b, "%q", 2, &v, 1);
    r = gt_call_fail(c, "%s: unknown type for %s (%s)", c->func->name, nm_buf_cstr(&b),
                     gt_type_name(v));
    nm_buf_done(&b);
    return r;
}

static double value_to_double(gtv v)
{
    return v->t->kind == GT_FLOAT ? v->f
           : v->t->kind == GT_INT ? (double)v->i
                                  : (double)v->u;
}

static gtv math_floats(struct gt_call *c, enum op op, double a, double b)
{
    switch (op) {
    case ADD:
        return gt_float(c->a, a + b);
    case SUB:
        return gt_float(c->a, a - b);
    case MUL:
        return gt_float(c->a, a * b);
    case DIV:
        if (b == 0) /* NOLINT: division by zero is undefined in C */
            return gt_float(c->a, a == 0 ? (double)NAN : a < 0 ? -HUGE_VAL : HUGE_VAL);
        return gt_float(c->a, a / b);
    case MIN:
        return gt_float(c->a, fmin(a, b));
    default:
        return gt_float(c->a, fmax(a, b));
    }
}

/* Applies the operator to two signed integers. Overflow wraps around, as in Go. */
static gtv math_ints(struct gt_call *c, enum op op, int64_t a, int64_t b)
{
    uint64_t ua = (uint64_t)a, ub = (uint64_t)b;

    switch (op) {
    case ADD:
        return gt_int64(c->a, (int64_t)(ua + ub));
    case SUB:
        return gt_int64(c->a, (int64_t)(ua - ub));
    case MUL:
        return gt_int64(c->a, (int64_t)(ua * ub));
    case DIV:
    case MOD:
        if (b == 0)
            return gt_call_fail(c, "runtime error: integer divide by zero");
        if (b == -1)
            return gt_int64(c->a, op == DIV ? (int64_t)(0 - ua) : 0);
        return gt_int64(c->a, op == DIV ? a / b : a % b);
    case MIN:
        return gt_int64(c->a, NM_MIN(a, b));
    default:
        return gt_int64(c->a, NM_MAX(a, b));
    }
}

static gtv math_uints(struct gt_call *c, enum op op, uint64_t a, uint64_t b)
{
    switch (op) {
    case ADD:
        return gt_uint(c->a, a + b);
    case SUB:
        return gt_uint(c->a, a - b);
    case MUL:
        return gt_uint(c->a, a * b);
    case DIV:
    case MOD:
        if (b == 0)
            return gt_call_fail(c, "runtime error: integer divide by zero");
        return gt_uint(c->a, op == DIV ? a / b : a % b);
    case MIN:
        return gt_uint(c->a, NM_MIN(a, b));
    default:
        return gt_uint(c->a, NM_MAX(a, b));
    }
}

static gtv math_eval(struct gt_call *c, enum op op)
{
    gtv b = c->arg[0], a = c->arg[1];
    bool fa = a->t->kind == GT_FLOAT, fb = b->t->kind == GT_FLOAT;

    if (!value_is_number(a) || (op == MOD && fa))
        return math_fail_type(c, a);
    if (!value_is_number(b) || (op == MOD && fb))
        return math_fail_type(c, b);
    if (fa || fb)
        return math_floats(c, op, value_to_double(a), value_to_double(b));
    if (a->t->kind == GT_UINT && b->t->kind == GT_UINT)
        return math_uints(c, op, a->u, b->u);
    return math_ints(c, op, a->i,
                     b->i); /* an unsigned argument has the same bits in `i` */
}

gtv fn_add(struct gt_call *c)
{
    return math_eval(c, ADD);
}
gtv fn_subtract(struct gt_call *c)
{
    return math_eval(c, SUB);
}
gtv fn_multiply(struct gt_call *c)
{
    return math_eval(c, MUL);
}
gtv fn_divide(struct gt_call *c)
{
    return math_eval(c, DIV);
}
gtv fn_modulo(struct gt_call *c)
{
    return math_eval(c, MOD);
}
gtv fn_minimum(struct gt_call *c)
{
    return math_eval(c, MIN);
}
gtv fn_maximum(struct gt_call *c)
{
    return math_eval(c, MAX);
}

/* ---- parsing numbers --------------------------------------------------------------- */

gtv gt_call_fail_number(struct gt_call *c, const char *who, const char *func, gtv s,
                        int code)
{
    struct nm_buf q = { 0 };
    gtv r;

    nm_buf_quote(&q, s->s, s->len, false);
    r = gt_call_fail(c, "%s: strconv.%s: parsing %s: %s", who, func, nm_buf_cstr(&q),
                     code == -ERANGE ? "value out of range" : "invalid syntax");
    nm_buf_done(&q);
    return r;
}

gtv fn_parse_bool(struct gt_call *c)
{
    static const char *const yes[] = { "1", "t", "T", "true", "TRUE", "True" },
                             *const no[] = {
                                 "", "0", "f", "F", "false", "FALSE", "False"
                             };

    for (size_t i = 0; i < NM_COUNT(yes); i++)
        if (!strcmp(c->arg[0]->s, yes[i]))
            return &gt_true;
    for (size_t i = 0; i < NM_COUNT(no); i++)
        if (!strcmp(c->arg[0]->s, no[i]))
            return &gt_false;
    return gt_call_fail_number(c, "parseBool", "ParseBool", c->arg[0], -EINVAL);
}

gtv fn_parse_int(struct gt_call *c)
{
    gtv s = c->arg[0];
    int64_t i = 0;
    int r = s->len ? gt_parse_int(s->s, s->len, 10, &i) : 0;

    return r < 0 ? gt_call_fail_number(c, "parseInt", "ParseInt", s, r)
                 : gt_int64(c->a, i);
}

gtv fn_parse_uint(struct gt_call *c)
{
    gtv s = c->arg[0];
    uint64_t u = 0;
    int r = s->len ? gt_parse_uint(s->s, s->len, 10, &u) : 0;

    return r < 0 ? gt_call_fail_number(c, "parseUint", "ParseUint", s, r)
                 : gt_uint(c->a, u);
}

gtv fn_parse_float(struct gt_call *c)
{
    gtv s = c->arg[0];
    double f = 0;
    int r = s->len ? gt_parse_float(s->s, s->len, true, &f) : 0;

    return r < 0 ? gt_call_fail_number(c, "parseFloat", "ParseFloat", s, r)
                 : gt_float(c->a, f);
}

/* ---- loop -------------------------------------------------------------------------- */

static bool loop_read_arg(struct gt_call *c, gtv v, int64_t *ret)
{
    int r;

    switch (v->t->kind) {
    case GT_INT:
    case GT_UINT:
        *ret = v->i;
        return true;
    case GT_STRING:
        r = v->len ? gt_parse_int(v->s, v->len, 10, ret) : (*ret = 0, 0);
        if (r == 0)
            return true;
        gt_call_fail_number(c, "parseInt", "ParseInt", v, r);
        return false;
    default:
        gt_call_fail(c, "loop: bad argument type: %s", gt_type_name(v));
        return false;
    }
}

static const struct gt_type numbers = { .name = "[]int64",
                                        .kind = GT_LIST,
                                        .elem = &gt_t_int64 };

gtv fn_loop(struct gt_call *c)
{
    struct gt_value *l = gt_value_new(c->a, &numbers);
    int64_t from = 0, to;

    if (c->n < 1 || c->n > 2)
        return gt_call_fail(
            c, "loop: wrong number of arguments, expected 1 or 2, but got %zu", c->n);
    if ((c->n == 2 && !loop_read_arg(c, c->arg[0], &from)) ||
        !loop_read_arg(c, c->arg[c->n - 1], &to))
        return NULL;
    if (to > from && (uint64_t)to - (uint64_t)from > NM_MEMBERS_MAX)
        return gt_call_fail(c, "loop: more than %u rounds", NM_MEMBERS_MAX);
    for (int64_t i = from; i < to; i++)
        gt_list_add(c->a, l, gt_int64(c->a, i));
    return l;
}
