/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the binary operators of the Sentinel language. With few exceptions, the
 * result for an undefined operand is undefined. */
#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>
#include <stdckdint.h>

#include <math.h>

#include "internal.h"

struct sentinel_value undefined_at(const struct sentinel_node *at)
{
    return (struct sentinel_value){ UNDEFINED, { .where = at } };
}

struct sentinel_value value_bool(bool b)
{
    return (struct sentinel_value){ BOOL, { .b = b } };
}

struct sentinel_value value_int(int64_t i)
{
    return (struct sentinel_value){ INT, { .i = i } };
}

/* ---- arithmetic -------------------------------------------------------------------- */
static struct sentinel_value calculate_int(struct sentinel_run *run,
                                           const struct sentinel_node *at,
                                           enum operation op, int64_t left, int64_t right)
{
    int64_t result = 0;
    bool overflow;

    if ((op == OP_DIVIDE || op == OP_MODULO) && right == 0)
        run_fail(run, at, "division by zero");
    if (op == OP_ADD)
        overflow = ckd_add(&result, left, right);
    else if (op == OP_SUBTRACT)
        overflow = ckd_sub(&result, left, right);
    else if (op == OP_MULTIPLY)
        overflow = ckd_mul(&result, left, right);
    else
        overflow = left == INT64_MIN && right == -1;
    if (overflow)
        run_fail(run, at, "the result is too large for an integer");
    if (op == OP_DIVIDE)
        result = left / right;
    if (op == OP_MODULO)
        result = left % right;
    return value_int(result);
}

static struct sentinel_value calculate_float(struct sentinel_run *run,
                                             const struct sentinel_node *at,
                                             enum operation op, double left, double right)
{
    double f = op == OP_ADD        ? left + right
               : op == OP_SUBTRACT ? left - right
               : op == OP_MULTIPLY ? left * right
               : op == OP_DIVIDE   ? left / right
                                   : fmod(left, right);

    if (!isfinite(f))
        run_fail(run, at,
                 right == 0 ? "division by zero" : "the result is not a finite number");
    return (struct sentinel_value){ FLOAT, { .f = f } };
}

static struct sentinel_value join_texts(struct sentinel_run *run,
                                        const struct sentinel_text *left,
                                        const struct sentinel_text *right)
{
    struct sentinel_text *text = run_alloc(run, sizeof *text + left->n + right->n + 1);

    text->n = left->n + right->n;
    memcpy(text->s, left->s, left->n);
    memcpy(text->s + left->n, right->s, right->n);
    return (struct sentinel_value){ STRING, { .text = text } };
}

static struct sentinel_value join_lists(struct sentinel_run *run,
                                        const struct sentinel_list *left,
                                        const struct sentinel_list *right)
{
    struct sentinel_value value = value_new_list(run);

    for (size_t i = 0; i < left->n; i++)
        list_add(run, value.list, left->v[i]);
    for (size_t i = 0; i < right->n; i++)
        list_add(run, value.list, right->v[i]);
    run_step(run, NULL, (left->n + right->n) / 8);
    return value;
}

static bool value_is_number(struct sentinel_value value)
{
    return value.type == INT || value.type == FLOAT;
}

static double value_to_float(struct sentinel_value value)
{
    return value.type == INT ? (double)value.i : value.f;
}

static const char *operation_get_text(enum operation op)
{
    static const char *const texts[] = {
        [OP_LESS] = "<",           [OP_LESS_EQUAL] = "<=", [OP_GREATER] = ">",
        [OP_GREATER_EQUAL] = ">=", [OP_IN] = "in",         [OP_CONTAINS] = "contains",
        [OP_MATCHES] = "matches",  [OP_ADD] = "+",         [OP_SUBTRACT] = "-",
        [OP_MULTIPLY] = "*",       [OP_DIVIDE] = "/",      [OP_MODULO] = "%",
    };

    return texts[op];
}

static void operate_fail(struct sentinel_run *run, const struct sentinel_node *at,
                         enum operation op, struct sentinel_value left,
                         struct sentinel_value right) __attribute__((noreturn));
static void operate_fail(struct sentinel_run *run, const struct sentinel_node *at,
                         enum operation op, struct sentinel_value left,
                         struct sentinel_value right)
{
    run_fail(run, at, "the operator %s cannot be used with %s and %s",
             operation_get_text(op), value_type_name(left), value_type_name(right));
}

static struct sentinel_value numbers_calculate(struct sentinel_run *run,
                                               const struct sentinel_node *at,
                                               enum operation op,
                                               struct sentinel_value left,
                                               struct sentinel_value right)
{
    if (left.type == INT && right.type == INT)
        return calculate_int(run, at, op, left.i, right.i);
    if (value_is_number(left) && value_is_number(right))
        return calculate_float(run, at, op, value_to_float(left), value_to_float(right));
    if (op == OP_ADD && left.type == STRING && right.type == STRING)
        return join_texts(run, left.text, right.text);
    if (op == OP_ADD && left.type == LIST && right.type == LIST)
        return join_lists(run, left.list, right.list);
    operate_fail(run, at, op, left, right);
}

/* ---- comparisons ------------------------------------------------------------------- */
static struct sentinel_value compare_order(struct sentinel_run *run,
                                           const struct sentinel_node *at,
                                           enum operation op, struct sentinel_value left,
                                           struct sentinel_value right)
{
    double order;

    if (left.type == INT && right.type == INT) {
        order = left.i < right.i ? -1 : left.i > right.i;
    } else if (value_is_number(left) && value_is_number(right)) {
        order = value_to_float(left) - value_to_float(right);
    } else if (left.type == STRING && right.type == STRING) {
        size_t n = left.text->n < right.text->n ? left.text->n : right.text->n;
        int difference;

        run_step(run, at, n / 64);
        difference = memcmp(left.text->s, right.text->s, n);
        if (difference == 0)
            difference = left.text->n < right.text->n ? -1 : left.text->n > right.text->n;
        order = difference;
    } else if (left.type == NULL_VALUE || right.type == NULL_VALUE) {
        return undefined_at(at);
    } else {
        operate_fail(run, at, op, left, right);
    }
    return value_bool(op == OP_LESS         ? order < 0
                      : op == OP_LESS_EQUAL ? order <= 0
                      : op == OP_GREATER    ? order > 0
                                            : order >= 0);
}

/* Returns whether the collection contains `one` as an element, a key or a substring.
 * null, which the API uses for lists and maps without members, contains nothing. */
static bool collection_contains(struct sentinel_run *run, const struct sentinel_node *at,
                                enum operation op, struct sentinel_value all,
                                struct sentinel_value one)
{
    if (all.type == NULL_VALUE)
        return false;
    if (all.type == MAP)
        return map_find(run, all.map, one) != NULL;
    if (all.type == STRING && one.type == STRING) {
        run_step(run, at, all.text->n / 8);
        return memmem(all.text->s, all.text->n, one.text->s, one.text->n) != NULL;
    }
    if (all.type != LIST)
        operate_fail(run, at, op, op == OP_IN ? one : all, op == OP_IN ? all : one);
    for (size_t i = 0; i < all.list->n; i++)
        if (value_is_equal(run, all.list->v[i], one))
            return true;
    return false;
}

/* ---- regular expressions ----------------------------------------------------------- */
/* Allocator for PCRE2. These functions must not longjmp(): they return to the library,
 * which reports that memory is exhausted. */
static void *regex_alloc(size_t n, void *r)
{
    return run_try_alloc(r, n);
}

static void regex_free(void *p, void *r)
{
    (void)p; /* freed when the run ends */
    (void)r;
}

#define REGEX_BYTES_PER_STEP 8
#define REGEX_ITEM_BYTES                                                                 \
    4 /* trying one item of a pattern costs as much as these bytes                       \
       */

/* The work of one match. PCRE2's match limit is not sufficient: it starts again at each
 * position of the text, and ignores the bytes that a repeated item reads. */
struct regex_meter {
    const char *pattern;
    size_t position; /* in the text, at the previous item */
    uint64_t bytes, bytes_max;
};

/* Counts the work before each item of the pattern, and ends the match at the limit. */
static int regex_on_item(pcre2_callout_block *block, void *arg)
{
    struct regex_meter *meter = arg;
    const char *item = meter->pattern + block->pattern_position;
    size_t length = block->next_item_length, repeats = 0;

    /* An item such as a{500} can read that many bytes before it fails. */
    while (length && item[length - 1] != '{')
        length--;
    for (; length && length < block->next_item_length; length++) {
        if (item[length] < '0' || item[length] > '9')
            break;
        repeats = repeats * 10 + (size_t)(item[length] - '0');
    }
    if (repeats > block->subject_length - block->current_position)
        repeats = block->subject_length - block->current_position;
    meter->bytes += REGEX_ITEM_BYTES + repeats;
    if (block->current_position > meter->position)
        meter->bytes += block->current_position - meter->position;
    meter->position = block->current_position;
    return meter->bytes > meter->bytes_max ? PCRE2_ERROR_CALLOUT : 0;
}

static struct sentinel_value match_regex(struct sentinel_run *run,
                                         const struct sentinel_node *at,
                                         const struct sentinel_text *text,
                                         const struct sentinel_text *pattern)
{
    pcre2_general_context *g = pcre2_general_context_create(regex_alloc, regex_free, run);
    pcre2_match_context *m = g ? pcre2_match_context_create(g) : NULL;
    /* As in RE2, "$" does not match before a final newline. */
    const uint32_t options = PCRE2_UTF | PCRE2_DOLLAR_ENDONLY | PCRE2_AUTO_CALLOUT;
    struct regex_meter meter = { .pattern = pattern->s };
    pcre2_match_data *d;
    pcre2_code *code;
    PCRE2_SIZE where;
    unsigned char reason[200] = "";
    int error, n;

    run_step(run, at, 100 + pattern->n + text->n / 8);
    if (!m)
        run_fail(run, at, "the policy needs too much memory");
    code = pcre2_compile((PCRE2_SPTR)pattern->s, pattern->n, options, &error, &where,
                         pcre2_compile_context_create(g));
    if (!code) {
        pcre2_get_error_message(error, reason, sizeof reason);
        run_fail(run, at, "the regular expression has an error at character %zu: %s",
                 where + 1, (const char *)reason);
    }
    d = pcre2_match_data_create(1, g);
    if (!d)
        run_fail(run, at, "the policy needs too much memory");
    pcre2_set_match_limit(m, 100000);
    pcre2_set_depth_limit(m, 1000);
    meter.bytes_max = run->steps_left * REGEX_BYTES_PER_STEP;
    pcre2_set_callout(m, regex_on_item, &meter);
    n = pcre2_match(code, (PCRE2_SPTR)text->s, text->n, 0, 0, d, m);
    run_step(run, at, meter.bytes / REGEX_BYTES_PER_STEP);
    if (n < 0 && n != PCRE2_ERROR_NOMATCH) {
        pcre2_get_error_message(n, reason, sizeof reason);
        run_fail(run, at, "matching the regular expression failed: %s",
                 (const char *)reason);
    }
    return value_bool(n >= 0);
}

/* ---- all --------------------------------------------------------------------------- */
struct sentinel_value operator_apply(struct sentinel_run *run,
                                     const struct sentinel_node *at, enum operation op,
                                     struct sentinel_value left,
                                     struct sentinel_value right)
{
    run_step(run, at, 1);
    if (left.type == UNDEFINED)
        return left;
    if (right.type == UNDEFINED)
        return right;
    switch (op) {
    case OP_EQUAL:
    case OP_DIFFERENT:
        return value_bool(value_is_equal(run, left, right) == (op == OP_EQUAL));
    case OP_LESS:
    case OP_LESS_EQUAL:
    case OP_GREATER:
    case OP_GREATER_EQUAL:
        return compare_order(run, at, op, left, right);
    case OP_IN:
        return value_bool(collection_contains(run, at, op, right, left));
    case OP_CONTAINS:
        return value_bool(collection_contains(run, at, op, left, right));
    case OP_MATCHES:
        if (left.type != STRING || right.type != STRING)
            operate_fail(run, at, op, left, right);
        return match_regex(run, at, left.text, right.text);
    default:
        return numbers_calculate(run, at, op, left, right);
    }
}
