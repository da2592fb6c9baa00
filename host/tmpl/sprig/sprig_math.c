/* SPDX-License-Identifier: Apache-2.0 */
/* Functions of sprig for numbers. Integers are converted to int64, floats to float64. */
#include <math.h>

#include "tmpl/sprig/sprig.h"

double sp_to_float(gtv v)
{
    double f = 0;

    switch (v->t->kind) {
    case GT_BOOL:
        return v->b;
    case GT_INT:
        return (double)v->i;
    case GT_UINT:
        return (double)v->u;
    case GT_FLOAT:
        return v->f;
    case GT_STRING:
        return gt_parse_float(v->s, v->len, true, &f) < 0 ? 0 : f;
    default:
        return 0;
    }
}

/* Returns the length of a number's text without its fraction if all digits of the
 * fraction are 0. For example, returns 1 for "2.00". */
static size_t number_trimmed_length(gtv v)
{
    size_t n = v->len;

    while (n && v->s[n - 1] == '0')
        n--;
    return n && n < v->len && v->s[n - 1] == '.' ? n - 1 : v->len;
}

int64_t sp_to_int(gtv v)
{
    int64_t i = 0;
    double f;

    switch (v->t->kind) {
    case GT_BOOL:
        return v->b;
    case GT_INT:
    case GT_UINT:
        return v->i;
    case GT_STRING:
        return gt_parse_int(v->s, number_trimmed_length(v), 0, &i) == 0 ? i : 0;
    case GT_FLOAT:
        f = sp_to_float(v);
        return f >= -9.2e18 && f <= 9.2e18 ? (int64_t)f
                                           /* out of range: the result that this
                                            * conversion has on x86-64 */
                                           : INT64_MIN;
    default:
        return 0;
    }
}

gtv sp_int64(struct gt_call *c)
{
    return gt_int64(c->a, sp_to_int(c->arg[0]));
}
gtv sp_int(struct gt_call *c)
{
    return gt_int(c->a, sp_to_int(c->arg[0]));
}
gtv sp_float64(struct gt_call *c)
{
    return gt_float(c->a, sp_to_float(c->arg[0]));
}

gtv sp_atoi(struct gt_call *c)
{
    int64_t i = 0;

    gt_parse_int(c->arg[0]->s, c->arg[0]->len, 10, &i);
    return gt_int(c->a, i);
}

gtv sp_to_decimal(struct gt_call *c)
{
    gtv s = sp_to_text(c, c->arg[0]);
    int64_t i = 0;

    if (!s)
        return NULL;
    gt_parse_int(s->s, s->len, 8, &i);
    return gt_int64(c->a, i);
}

/* ---- integers ---------------------------------------------------------------------- */

gtv sp_add(struct gt_call *c)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < c->n; i++)
        sum += (uint64_t)sp_to_int(c->arg[i]);
    return gt_int64(c->a, (int64_t)sum);
}

gtv sp_add1(struct gt_call *c)
{
    return gt_int64(c->a, (int64_t)((uint64_t)sp_to_int(c->arg[0]) + 1));
}

gtv sp_sub(struct gt_call *c)
{
    uint64_t a = (uint64_t)sp_to_int(c->arg[0]), b = (uint64_t)sp_to_int(c->arg[1]);

    return gt_int64(c->a, (int64_t)(a - b));
}

gtv sp_mul(struct gt_call *c)
{
    uint64_t p = 1;

    for (size_t i = 0; i < c->n; i++)
        p *= (uint64_t)sp_to_int(c->arg[i]);
    return gt_int64(c->a, (int64_t)p);
}

static gtv call_divide(struct gt_call *c, bool rest)
{
    int64_t a = sp_to_int(c->arg[0]), b = sp_to_int(c->arg[1]);

    if (b == 0)
        return gt_call_fail(c, "runtime error: integer divide by zero");
    if (b == -1)
        return gt_int64(c->a, rest ? 0 : (int64_t)(0 - (uint64_t)a));
    return gt_int64(c->a, rest ? a % b : a / b);
}

gtv sp_div(struct gt_call *c)
{
    return call_divide(c, false);
}
gtv sp_mod(struct gt_call *c)
{
    return call_divide(c, true);
}

gtv sp_max(struct gt_call *c)
{
    int64_t m = sp_to_int(c->arg[0]);

    for (size_t i = 1; i < c->n; i++)
        m = NM_MAX(m, sp_to_int(c->arg[i]));
    return gt_int64(c->a, m);
}

gtv sp_min(struct gt_call *c)
{
    int64_t m = sp_to_int(c->arg[0]);

    for (size_t i = 1; i < c->n; i++)
        m = NM_MIN(m, sp_to_int(c->arg[i]));
    return gt_int64(c->a, m);
}

/* ---- floats ------------------------------------------------------------------------ */

/* Returns v as the decimal number that it is printed as. sprig calculates with decimal
 * numbers, so that 0.1 + 0.2 is 0.3. A long double is precise enough to round the result
 * to the right float. */
static long double float_to_decimal(double v)
{
    char text[40];

    snprintf(text, sizeof text, "%.17g", v);
    for (int digits = 15; digits < 17; digits++) {
        char shorter[40];

        snprintf(shorter, sizeof shorter, "%.*g", digits, v);
        if (strtod(shorter, NULL) == v) { /* NOLINT: must be equal */
            memcpy(text, shorter, sizeof text);
            break;
        }
    }
    return strtold(text, NULL);
}

/* Divides with 16 decimal places, like Go's decimal library. */
static long double decimal_divide(long double x, long double y)
{
    long double q = x / y;

    return fabsl(q) < 1000 ? roundl(q * 1e16L) / 1e16L : q;
}

static gtv floats_reduce(struct gt_call *c, char op)
{
    long double x = c->n ? float_to_decimal(sp_to_float(c->arg[0])) : 0;

    for (size_t i = 1; i < c->n; i++) {
        long double y = float_to_decimal(sp_to_float(c->arg[i]));

        if (op == '/' && y == 0) /* NOLINT: exactly zero */
            return gt_call_fail(c, "decimal division by 0");
        switch (op) {
        case '+':
            x += y;
            break;
        case '-':
            x -= y;
            break;
        case '*':
            x *= y;
            break;
        case '/':
            x = decimal_divide(x, y);
            break;
        case '<':
            x = fminl(x, y);
            break;
        default:
            x = fmaxl(x, y);
        }
    }
    return gt_float(c->a, (double)x + 0.0); /* avoids -0 */
}

gtv sp_addf(struct gt_call *c)
{
    return floats_reduce(c, '+');
}
gtv sp_subf(struct gt_call *c)
{
    return floats_reduce(c, '-');
}
gtv sp_mulf(struct gt_call *c)
{
    return floats_reduce(c, '*');
}
gtv sp_divf(struct gt_call *c)
{
    return floats_reduce(c, '/');
}
gtv sp_minf(struct gt_call *c)
{
    return floats_reduce(c, '<');
}
gtv sp_maxf(struct gt_call *c)
{
    return floats_reduce(c, '>');
}
gtv sp_add1f(struct gt_call *c)
{
    return gt_float(c->a, sp_to_float(c->arg[0]) + 1);
}
gtv sp_floor(struct gt_call *c)
{
    return gt_float(c->a, floor(sp_to_float(c->arg[0])));
}
gtv sp_ceil(struct gt_call *c)
{
    return gt_float(c->a, ceil(sp_to_float(c->arg[0])));
}

/* Rounds a number to the given decimal places. Rounds up if the remaining fraction is at
 * least the third argument (default: 0.5). */
gtv sp_round(struct gt_call *c)
{
    double on = c->n > 2 ? sp_to_float(c->arg[2]) : 0.5;
    double scale = pow(10, (double)c->arg[1]->i), digit = scale * sp_to_float(c->arg[0]);
    double whole;

    if (modf(digit, &whole) >= on)
        whole = ceil(digit);
    else
        whole = floor(digit);
    return gt_float(c->a, whole / scale);
}

/* ---- sequences of numbers ---------------------------------------------------------- */

static const struct gt_type ints = { .name = "[]int",
                                     .kind = GT_LIST,
                                     .elem = &gt_t_int };

static struct gt_value *numbers_from_to(struct gt_call *c, int64_t start, int64_t stop,
                                        int64_t step)
{
    struct gt_value *l = gt_value_new(c->a, &ints);

    if (step == 0 || (stop < start) != (step < 0))
        return l;
    for (int64_t i = start; step > 0 ? i < stop : i > stop;) {
        gt_list_add(c->a, l, gt_int(c->a, i));
        if (l->n > NM_MEMBERS_MAX) {
            gt_call_fail(c, "more than %u items", NM_MEMBERS_MAX);
            return NULL;
        }
        if (__builtin_add_overflow(i, step, &i))
            break;
    }
    return l;
}

gtv sp_until(struct gt_call *c)
{
    return numbers_from_to(c, 0, c->arg[0]->i, c->arg[0]->i < 0 ? -1 : 1);
}

gtv sp_until_step(struct gt_call *c)
{
    return numbers_from_to(c, c->arg[0]->i, c->arg[1]->i, c->arg[2]->i);
}

gtv sp_seq(struct gt_call *c)
{
    int64_t start = 1, end, step;
    struct gt_value *l;
    struct nm_buf b = { 0 };

    if (c->n == 0 || c->n > 3)
        return &gt_empty;
    if (c->n > 1)
        start = c->arg[0]->i;
    end = c->arg[c->n - 1]->i;
    step = c->n == 3 ? c->arg[1]->i : end < start ? -1 : 1;
    if ((end < start) != (step < 0) || end == INT64_MAX || end == INT64_MIN)
        return &gt_empty;
    l = numbers_from_to(c, start, end + (step < 0 ? -1 : 1), step);
    for (size_t i = 0; l && i < l->n; i++)
        nm_buf_printf(&b, "%s%lld", i ? " " : "", (long long)l->v[i]->i);
    return l ? gt_call_return_text(c, &b) : NULL;
}
