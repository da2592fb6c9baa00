/* SPDX-License-Identifier: Apache-2.0 */
/* Functions of sprig for numbers. Integers are converted to int64, floats to float64. */
#include <math.h>
#include <stdckdint.h>

#include "template/sprig/sprig.h"

double sp_to_float(gtv value)
{
    double f = 0;

    switch (value->type->kind) {
    case TEMPLATE_BOOL:
        return value->b;
    case TEMPLATE_INT:
        return (double)value->i;
    case TEMPLATE_UINT:
        return (double)value->u;
    case TEMPLATE_FLOAT:
        return value->f;
    case TEMPLATE_STRING:
        return template_parse_float(value->s, value->len, true, &f) < 0 ? 0 : f;
    default:
        return 0;
    }
}

/* Returns the length of a number's text without its fraction if all digits of the
 * fraction are 0. For example, returns 1 for "2.00". */
static size_t number_trimmed_length(gtv value)
{
    size_t n = value->len;

    while (n && value->s[n - 1] == '0')
        n--;
    return n && n < value->len && value->s[n - 1] == '.' ? n - 1 : value->len;
}

int64_t sp_to_int(gtv value)
{
    int64_t i = 0;
    double f;

    switch (value->type->kind) {
    case TEMPLATE_BOOL:
        return value->b;
    case TEMPLATE_INT:
    case TEMPLATE_UINT:
        return value->i;
    case TEMPLATE_STRING:
        return template_parse_int(value->s, number_trimmed_length(value), 0, &i) == 0 ? i
                                                                                      : 0;
    case TEMPLATE_FLOAT:
        f = sp_to_float(value);
        return f >= -9.2e18 && f <= 9.2e18 ? (int64_t)f
                                           /* out of range: the result that this
                                            * conversion has on x86-64 */
                                           : INT64_MIN;
    default:
        return 0;
    }
}

gtv sp_int64(struct template_call *call)
{
    return template_int64(call->arena, sp_to_int(call->arg[0]));
}
gtv sp_int(struct template_call *call)
{
    return template_int(call->arena, sp_to_int(call->arg[0]));
}
gtv sp_float64(struct template_call *call)
{
    return template_float(call->arena, sp_to_float(call->arg[0]));
}

gtv sp_atoi(struct template_call *call)
{
    int64_t i = 0;

    template_parse_int(call->arg[0]->s, call->arg[0]->len, 10, &i);
    return template_int(call->arena, i);
}

gtv sp_to_decimal(struct template_call *call)
{
    gtv value = sp_to_text(call, call->arg[0]);
    int64_t i = 0;

    if (!value)
        return NULL;
    template_parse_int(value->s, value->len, 8, &i);
    return template_int64(call->arena, i);
}

/* ---- integers ---------------------------------------------------------------------- */

gtv sp_add(struct template_call *call)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < call->n; i++)
        sum += (uint64_t)sp_to_int(call->arg[i]);
    return template_int64(call->arena, (int64_t)sum);
}

gtv sp_add1(struct template_call *call)
{
    return template_int64(call->arena, (int64_t)((uint64_t)sp_to_int(call->arg[0]) + 1));
}

gtv sp_sub(struct template_call *call)
{
    uint64_t a = (uint64_t)sp_to_int(call->arg[0]), b = (uint64_t)sp_to_int(call->arg[1]);

    return template_int64(call->arena, (int64_t)(a - b));
}

gtv sp_mul(struct template_call *call)
{
    uint64_t p = 1;

    for (size_t i = 0; i < call->n; i++)
        p *= (uint64_t)sp_to_int(call->arg[i]);
    return template_int64(call->arena, (int64_t)p);
}

static gtv call_divide(struct template_call *call, bool rest)
{
    int64_t a = sp_to_int(call->arg[0]), b = sp_to_int(call->arg[1]);

    if (b == 0)
        return template_call_fail(call, "runtime error: integer divide by zero");
    if (b == -1)
        return template_int64(call->arena, rest ? 0 : (int64_t)(0 - (uint64_t)a));
    return template_int64(call->arena, rest ? a % b : a / b);
}

gtv sp_div(struct template_call *call)
{
    return call_divide(call, false);
}
gtv sp_mod(struct template_call *call)
{
    return call_divide(call, true);
}

gtv sp_max(struct template_call *call)
{
    int64_t m = sp_to_int(call->arg[0]);

    for (size_t i = 1; i < call->n; i++)
        m = NM_MAX(m, sp_to_int(call->arg[i]));
    return template_int64(call->arena, m);
}

gtv sp_min(struct template_call *call)
{
    int64_t m = sp_to_int(call->arg[0]);

    for (size_t i = 1; i < call->n; i++)
        m = NM_MIN(m, sp_to_int(call->arg[i]));
    return template_int64(call->arena, m);
}

/* ---- floats ------------------------------------------------------------------------ */

/* Returns `value` as the decimal number that it is printed as. sprig calculates with
 * decimal numbers, so that 0.1 + 0.2 is 0.3. A long double is precise enough to round the
 * result to the right float. */
static long double float_to_decimal(double value)
{
    char text[40];

    snprintf(text, sizeof text, "%.17g", value);
    for (int digits = 15; digits < 17; digits++) {
        char shorter[40];

        snprintf(shorter, sizeof shorter, "%.*g", digits, value);
        if (strtod(shorter, NULL) == value) { /* NOLINT: must be equal */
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

static gtv floats_reduce(struct template_call *call, char op)
{
    long double x = call->n ? float_to_decimal(sp_to_float(call->arg[0])) : 0;

    for (size_t i = 1; i < call->n; i++) {
        long double y = float_to_decimal(sp_to_float(call->arg[i]));

        if (op == '/' && y == 0) /* NOLINT: exactly zero */
            return template_call_fail(call, "decimal division by 0");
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
    return template_float(call->arena, (double)x + 0.0); /* avoids -0 */
}

gtv sp_addf(struct template_call *call)
{
    return floats_reduce(call, '+');
}
gtv sp_subf(struct template_call *call)
{
    return floats_reduce(call, '-');
}
gtv sp_mulf(struct template_call *call)
{
    return floats_reduce(call, '*');
}
gtv sp_divf(struct template_call *call)
{
    return floats_reduce(call, '/');
}
gtv sp_minf(struct template_call *call)
{
    return floats_reduce(call, '<');
}
gtv sp_maxf(struct template_call *call)
{
    return floats_reduce(call, '>');
}
gtv sp_add1f(struct template_call *call)
{
    return template_float(call->arena, sp_to_float(call->arg[0]) + 1);
}
gtv sp_floor(struct template_call *call)
{
    return template_float(call->arena, floor(sp_to_float(call->arg[0])));
}
gtv sp_ceil(struct template_call *call)
{
    return template_float(call->arena, ceil(sp_to_float(call->arg[0])));
}

/* Rounds a number to the given decimal places. Rounds up if the remaining fraction is at
 * least the third argument (default: 0.5). */
gtv sp_round(struct template_call *call)
{
    double on = call->n > 2 ? sp_to_float(call->arg[2]) : 0.5;
    double scale = pow(10, (double)call->arg[1]->i),
           digit = scale * sp_to_float(call->arg[0]);
    double whole;

    if (modf(digit, &whole) >= on)
        whole = ceil(digit);
    else
        whole = floor(digit);
    return template_float(call->arena, whole / scale);
}

/* ---- sequences of numbers ---------------------------------------------------------- */

static const struct template_type ints = { .name = "[]int",
                                           .kind = TEMPLATE_LIST,
                                           .elem = &template_t_int };

static struct template_value *numbers_from_to(struct template_call *call, int64_t start,
                                              int64_t stop, int64_t step)
{
    struct template_value *value = template_value_new(call->arena, &ints);

    if (step == 0 || (stop < start) != (step < 0))
        return value;
    for (int64_t i = start; step > 0 ? i < stop : i > stop;) {
        template_list_add(call->arena, value, template_int(call->arena, i));
        if (value->n > NM_MEMBERS_MAX) {
            template_call_fail(call, "more than %u items", NM_MEMBERS_MAX);
            return NULL;
        }
        if (ckd_add(&i, i, step))
            break;
    }
    return value;
}

gtv sp_until(struct template_call *call)
{
    return numbers_from_to(call, 0, call->arg[0]->i, call->arg[0]->i < 0 ? -1 : 1);
}

gtv sp_until_step(struct template_call *call)
{
    return numbers_from_to(call, call->arg[0]->i, call->arg[1]->i, call->arg[2]->i);
}

gtv sp_seq(struct template_call *call)
{
    int64_t start = 1, end, step;
    struct template_value *value;
    struct nm_buf buffer = { 0 };

    if (call->n == 0 || call->n > 3)
        return &template_empty;
    if (call->n > 1)
        start = call->arg[0]->i;
    end = call->arg[call->n - 1]->i;
    step = call->n == 3 ? call->arg[1]->i : end < start ? -1 : 1;
    if ((end < start) != (step < 0) || end == INT64_MAX || end == INT64_MIN)
        return &template_empty;
    value = numbers_from_to(call, start, end + (step < 0 ? -1 : 1), step);
    for (size_t i = 0; value && i < value->n; i++)
        nm_buf_printf(&buffer, "%s%lld", i ? " " : "", (long long)value->v[i]->i);
    return value ? template_call_return_text(call, &buffer) : NULL;
}
