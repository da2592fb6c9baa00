/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the built-in functions of Go's templates. */
#include "base/text/url.h"
#include "template/internal.h"

typedef const struct template_value *gtv;

/* Placeholder for `and` and `or`. exec.c evaluates them itself, because they
 * short-circuit. */
static gtv builtin_and_or(struct template_call *call)
{
    return call->arg[0];
}

static gtv builtin_not(struct template_call *call)
{
    return template_bool(!template_is_true(call->arg[0]));
}

static gtv builtin_len(struct template_call *call)
{
    gtv value = call->arg[0];

    switch (value->type->kind) {
    case TEMPLATE_LIST:
    case TEMPLATE_MAP:
        return template_int(call->arena, (int64_t)value->n);
    case TEMPLATE_STRING:
        return template_int(call->arena, (int64_t)value->len);
    case TEMPLATE_NONE:
    case TEMPLATE_NIL:
        return template_call_fail(call,
                                  "reflect: call of reflect.Value.Type on zero Value");
    default:
        return template_call_fail(call, "len of type %s", template_type_name(value));
    }
}

static bool index_from_arg(struct template_call *call, gtv value, size_t cap, size_t *ret)
{
    int64_t x;

    switch (value->type->kind) {
    case TEMPLATE_INT:
        x = value->i;
        break;
    case TEMPLATE_UINT:
        x = (int64_t)value->u;
        break;
    case TEMPLATE_NONE:
    case TEMPLATE_NIL:
        template_call_fail(call, "cannot index slice/array with nil");
        return false;
    default:
        template_call_fail(call, "cannot index slice/array with type %s",
                           template_type_name(value));
        return false;
    }
    if (x < 0 || (uint64_t)x > cap) {
        template_call_fail(call, "index out of range: %lld", (long long)x);
        return false;
    }
    *ret = (size_t)x;
    return true;
}

static gtv index_list(struct template_call *call, gtv item, gtv value)
{
    bool text = item->type->kind == TEMPLATE_STRING;
    size_t n = text ? item->len : item->n, x;
    struct template_value *byte;

    if (!index_from_arg(call, value, n, &x))
        return NULL;
    if (x == n)
        return template_call_fail(call, "reflect: %s index out of range",
                                  text ? "string" : "slice");
    if (!text)
        return item->v[x];
    byte = template_value_new(call->arena, &template_t_uint8);
    byte->u = (uint8_t)item->s[x];
    return byte;
}

static gtv index_map(struct template_call *call, gtv item, gtv key)
{
    const struct template_type *type =
        item->type->key ? item->type->key : &template_t_string;
    gtv value;

    if (template_is_nil(key) && type->kind != TEMPLATE_NIL)
        return template_call_fail(call, "value is nil; should be of type %s", type->name);
    if (type->kind != TEMPLATE_NIL && key->type != type &&
        !(type->kind == TEMPLATE_INT && key->type->kind == TEMPLATE_INT))
        return template_call_fail(call, "value has type %s; should be %s",
                                  key->type->name, type->name);
    value = template_map_get_key(item, key);
    return value ? value : template_zero_value(call->arena, item->type->elem);
}

static gtv builtin_index(struct template_call *call)
{
    gtv item = call->arg[0];

    if (template_is_nil(item))
        return template_call_fail(call, "index of untyped nil");
    for (size_t i = 1; i < call->n && item; i++) {
        switch (item->type->kind) {
        case TEMPLATE_LIST:
        case TEMPLATE_STRING:
            item = index_list(call, item, call->arg[i]);
            break;
        case TEMPLATE_MAP:
            item = index_map(call, item, call->arg[i]);
            break;
        case TEMPLATE_NONE:
        case TEMPLATE_NIL:
            return template_call_fail(call, "index of nil pointer");
        default:
            return template_call_fail(call, "can't index item of type %s",
                                      template_type_name(item));
        }
    }
    return item;
}

static gtv builtin_slice(struct template_call *call)
{
    gtv item = call->arg[0];
    bool text = item->type->kind == TEMPLATE_STRING;
    size_t at[3] = { 0, 0, 0 }, cap;
    struct template_value *out;

    if (template_is_nil(item))
        return template_call_fail(call, "slice of untyped nil");
    if (call->n > 4)
        return template_call_fail(call, "too many slice indexes: %zu", call->n - 1);
    if (text && call->n == 4)
        return template_call_fail(call, "cannot 3-index slice a string");
    if (!text && item->type->kind != TEMPLATE_LIST)
        return template_call_fail(call, "can't slice item of type %s",
                                  template_type_name(item));
    cap = at[1] = text ? item->len : item->n;
    for (size_t i = 1; i < call->n; i++)
        if (!index_from_arg(call, call->arg[i], cap, &at[i - 1]))
            return NULL;
    if (at[0] > at[1])
        return template_call_fail(call, "invalid slice index: %zu > %zu", at[0], at[1]);
    if (call->n == 4 && at[1] > at[2])
        return template_call_fail(call, "invalid slice index: %zu > %zu", at[1], at[2]);
    if (text)
        return template_strn(call->arena, item->s + at[0], at[1] - at[0]);
    out = template_value_new(call->arena, item->type);
    out->v = item->v ? item->v + at[0] : NULL;
    out->n = out->cap = at[1] - at[0];
    return out;
}

static gtv builtin_call(struct template_call *call)
{
    gtv value = call->arg[0];

    if (template_is_nil(value))
        return template_call_fail(call, "call of nil");
    return template_call_fail(call, "non-function %s of type %s", call->run->callee,
                              template_type_name(value));
}

/* ---- text -------------------------------------------------------------------------- */

static gtv builtin_print(struct template_call *call)
{
    struct nm_buf buffer = { 0 };

    template_sprint(&buffer, call->arg, call->n, false);
    return template_call_return_text(call, &buffer);
}

static gtv builtin_println(struct template_call *call)
{
    struct nm_buf buffer = { 0 };

    template_sprint(&buffer, call->arg, call->n, true);
    return template_call_return_text(call, &buffer);
}

static gtv builtin_printf(struct template_call *call)
{
    struct nm_buf buffer = { 0 };

    template_sprintf(&buffer, call->arg[0]->s, call->arg[0]->len, call->arg + 1,
                     call->n - 1);
    return template_call_return_text(call, &buffer);
}

/* Writes the arguments as print does; a missing value becomes "<no value>". */
static void args_write(struct template_call *call, struct nm_buf *buffer)
{
    const struct template_value **v =
        NM_GET_N(call->arena, call->n + 1, const struct template_value *);

    for (size_t i = 0; i < call->n; i++)
        v[i] = template_is_nil(call->arg[i]) ? template_str(call->arena, "<no value>")
                                             : call->arg[i];
    template_sprint(buffer, v, call->n, false);
}

void template_html_escape(struct nm_buf *buffer, const char *text, size_t length)
{
    for (size_t i = 0; i < length; i++) {
        switch (text[i]) {
        case '"':
            nm_buf_puts(buffer, "&#34;");
            break;
        case '\'':
            nm_buf_puts(buffer, "&#39;");
            break;
        case '&':
            nm_buf_puts(buffer, "&amp;");
            break;
        case '<':
            nm_buf_puts(buffer, "&lt;");
            break;
        case '>':
            nm_buf_puts(buffer, "&gt;");
            break;
        case '\0':
            nm_buf_puts(buffer, "\xef\xbf\xbd");
            break;
        default:
            nm_buf_putc(buffer, (uint8_t)text[i]);
        }
    }
}

static gtv builtin_html(struct template_call *call)
{
    struct nm_buf in = { 0 }, buffer = { 0 };

    args_write(call, &in);
    template_html_escape(&buffer, (char *)in.p, in.n);
    nm_buf_done(&in);
    return template_call_return_text(call, &buffer);
}

static void js_escape(struct nm_buf *buffer, const char *text, size_t length)
{
    uint32_t ch;

    for (size_t i = 0, k; i < length; i += k) {
        k = nm_utf8_next(text + i, length - i, &ch);
        if (k > 1) {
            nm_buf_put(buffer, text + i, k);
            continue;
        }
        k = 1;
        switch (text[i]) {
        case '\\':
        case '\'':
        case '"':
            nm_buf_putc(buffer, '\\');
            nm_buf_putc(buffer, text[i]);
            break;
        case '<':
        case '>':
        case '&':
        case '=':
            nm_buf_printf(buffer, "\\u%04X", (uint8_t)text[i]);
            break;
        default:
            if ((uint8_t)text[i] < ' ')
                nm_buf_printf(buffer, "\\u%04X", (uint8_t)text[i]);
            else if ((uint8_t)text[i] >= 0x80)
                nm_buf_puts(buffer, "\\uFFFD");
            else
                nm_buf_putc(buffer, text[i]);
        }
    }
}

static gtv builtin_js(struct template_call *call)
{
    struct nm_buf in = { 0 }, buffer = { 0 };

    args_write(call, &in);
    js_escape(&buffer, (char *)in.p, in.n);
    nm_buf_done(&in);
    return template_call_return_text(call, &buffer);
}

static gtv builtin_urlquery(struct template_call *call)
{
    struct nm_buf in = { 0 }, buffer = { 0 };

    args_write(call, &in);
    nm_url_put_query(&buffer, (const char *)in.p, in.n);
    nm_buf_done(&in);
    return template_call_return_text(call, &buffer);
}

/* ---- comparisons ------------------------------------------------------------------- */

static bool value_is_comparable(gtv value)
{
    return value->type->kind != TEMPLATE_LIST && value->type->kind != TEMPLATE_MAP;
}

static bool value_is_same(gtv left, gtv right)
{
    switch (left->type->kind) {
    case TEMPLATE_BOOL:
        return left->b == right->b;
    case TEMPLATE_INT:
        return left->i == right->i;
    case TEMPLATE_UINT:
        return left->u == right->u;
    case TEMPLATE_FLOAT:
        return left->f == right->f; /* NOLINT: Go compares floats exactly */
    case TEMPLATE_COMPLEX:
        return left->re == right->re && left->im == right->im; /* NOLINT */
    case TEMPLATE_STRING:
        return left->len == right->len && !memcmp(left->s, right->s, left->len);
    default:
        return left == right;
    }
}

/* Returns 1 if the values are equal, 0 if not, -1 after an error. */
static int compare_equal(struct template_call *call, gtv left, gtv right)
{
    enum template_kind ka = left->type->kind, kb = right->type->kind;
    struct nm_buf text = { 0 };

    if (template_is_nil(left) || template_is_nil(right))
        return template_is_nil(left) && template_is_nil(right);
    if (ka == TEMPLATE_INT && kb == TEMPLATE_UINT)
        return left->i >= 0 && (uint64_t)left->i == right->u;
    if (ka == TEMPLATE_UINT && kb == TEMPLATE_INT)
        return right->i >= 0 && (uint64_t)right->i == left->u;
    if (value_is_comparable(left) && value_is_comparable(right)) {
        if (ka == kb)
            return value_is_same(left, right);
    } else if (!value_is_comparable(left) && !value_is_comparable(right)) {
        if (left->type == right->type) {
            template_sprintf(&text, "%s", 2, &right, 1);
            template_call_fail(call, "non-comparable type %s: %s", nm_buf_cstr(&text),
                               template_type_name(right));
        } else {
            struct nm_buf first = { 0 };

            template_value_write(&text, right);
            template_sprintf(&first, "%s", 2, &left, 1);
            template_call_fail(call, "non-comparable types %s: %s, %s: %s",
                               nm_buf_cstr(&first), template_type_name(left),
                               template_type_name(right), nm_buf_cstr(&text));
            nm_buf_done(&first);
        }
        nm_buf_done(&text);
        return -1;
    }
    template_call_fail(call, "incompatible types for comparison: %s and %s",
                       template_type_name(left), template_type_name(right));
    return -1;
}

static gtv builtin_eq(struct template_call *call)
{
    if (call->n < 2)
        return template_call_fail(call, "missing argument for comparison");
    for (size_t i = 1; i < call->n; i++) {
        int r = compare_equal(call, call->arg[0], call->arg[i]);

        if (r != 0)
            return r > 0 ? &template_true : NULL;
    }
    return &template_false;
}

static gtv builtin_ne(struct template_call *call)
{
    int r = compare_equal(call, call->arg[0], call->arg[1]);

    return r < 0 ? NULL : template_bool(!r);
}

static bool value_is_ordered(gtv value)
{
    return value->type->kind == TEMPLATE_INT || value->type->kind == TEMPLATE_UINT ||
           value->type->kind == TEMPLATE_FLOAT || value->type->kind == TEMPLATE_STRING;
}

static bool value_is_basic(gtv value)
{
    return value_is_ordered(value) || value->type->kind == TEMPLATE_BOOL ||
           value->type->kind == TEMPLATE_COMPLEX;
}

/* Returns 1 if a is less than `right`, 0 if not, -1 after an error. */
static int compare_less(struct template_call *call, gtv left, gtv right)
{
    enum template_kind ka = left->type->kind, kb = right->type->kind;
    int r;

    if (!value_is_basic(left) || !value_is_basic(right) ||
        (ka == kb && !value_is_ordered(left))) {
        template_call_fail(call, "invalid type for comparison");
        return -1;
    }
    if (ka == TEMPLATE_INT && kb == TEMPLATE_UINT)
        return left->i < 0 || (uint64_t)left->i < right->u;
    if (ka == TEMPLATE_UINT && kb == TEMPLATE_INT)
        return right->i >= 0 && left->u < (uint64_t)right->i;
    if (ka != kb) {
        template_call_fail(call, "incompatible types for comparison: %s and %s",
                           template_type_name(left), template_type_name(right));
        return -1;
    }
    switch (ka) {
    case TEMPLATE_INT:
        return left->i < right->i;
    case TEMPLATE_UINT:
        return left->u < right->u;
    case TEMPLATE_FLOAT:
        return left->f < right->f;
    default:
        r = memcmp(left->s, right->s, NM_MIN(left->len, right->len));
        return r ? r < 0 : left->len < right->len;
    }
}

static int compare_less_or_equal(struct template_call *call)
{
    int r = compare_less(call, call->arg[0], call->arg[1]);

    return r ? r : compare_equal(call, call->arg[0], call->arg[1]);
}

static gtv builtin_lt(struct template_call *call)
{
    int r = compare_less(call, call->arg[0], call->arg[1]);

    return r < 0 ? NULL : template_bool(r);
}

static gtv builtin_le(struct template_call *call)
{
    int r = compare_less_or_equal(call);

    return r < 0 ? NULL : template_bool(r);
}

static gtv builtin_gt(struct template_call *call)
{
    int r = compare_less_or_equal(call);

    return r < 0 ? NULL : template_bool(!r);
}

static gtv builtin_ge(struct template_call *call)
{
    int r = compare_less(call, call->arg[0], call->arg[1]);

    return r < 0 ? NULL : template_bool(!r);
}

const struct template_func template_builtins[] = {
    { "and", "aa*", builtin_and_or },
    { "call", "aa*", builtin_call },
    { "eq", "aa*", builtin_eq },
    { "ge", "aa", builtin_ge },
    { "gt", "aa", builtin_gt },
    { "html", "a*", builtin_html },
    { "index", "aa*", builtin_index },
    { "js", "a*", builtin_js },
    { "le", "aa", builtin_le },
    { "len", "a", builtin_len },
    { "lt", "aa", builtin_lt },
    { "ne", "aa", builtin_ne },
    { "not", "a", builtin_not },
    { "or", "aa*", builtin_and_or },
    { "print", "a*", builtin_print },
    { "printf", "sa*", builtin_printf },
    { "println", "a*", builtin_println },
    { "slice", "aa*", builtin_slice },
    { "urlquery", "a*", builtin_urlquery },
};
const size_t template_builtins_n = NM_COUNT(template_builtins);
