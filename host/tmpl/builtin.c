/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the built-in functions of Go's templates. */
#include "base/text/url.h"
#include "tmpl/internal.h"

typedef const struct gt_value *gtv;

/* Placeholder for `and` and `or`. exec.c evaluates them itself, because they
 * short-circuit. */
static gtv builtin_and_or(struct gt_call *c)
{
    return c->arg[0];
}

static gtv builtin_not(struct gt_call *c)
{
    return gt_bool(!gt_is_true(c->arg[0]));
}

static gtv builtin_len(struct gt_call *c)
{
    gtv v = c->arg[0];

    switch (v->t->kind) {
    case GT_LIST:
    case GT_MAP:
        return gt_int(c->a, (int64_t)v->n);
    case GT_STRING:
        return gt_int(c->a, (int64_t)v->len);
    case GT_NONE:
    case GT_NIL:
        return gt_call_fail(c, "reflect: call of reflect.Value.Type on zero Value");
    default:
        return gt_call_fail(c, "len of type %s", gt_type_name(v));
    }
}

static bool index_from_arg(struct gt_call *c, gtv v, size_t cap, size_t *ret)
{
    int64_t x;

    switch (v->t->kind) {
    case GT_INT:
        x = v->i;
        break;
    case GT_UINT:
        x = (int64_t)v->u;
        break;
    case GT_NONE:
    case GT_NIL:
        gt_call_fail(c, "cannot index slice/array with nil");
        return false;
    default:
        gt_call_fail(c, "cannot index slice/array with type %s", gt_type_name(v));
        return false;
    }
    if (x < 0 || (uint64_t)x > cap) {
        gt_call_fail(c, "index out of range: %lld", (long long)x);
        return false;
    }
    *ret = (size_t)x;
    return true;
}

static gtv index_list(struct gt_call *c, gtv item, gtv i)
{
    bool text = item->t->kind == GT_STRING;
    size_t n = text ? item->len : item->n, x;
    struct gt_value *byte;

    if (!index_from_arg(c, i, n, &x))
        return NULL;
    if (x == n)
        return gt_call_fail(c, "reflect: %s index out of range",
                            text ? "string" : "slice");
    if (!text)
        return item->v[x];
    byte = gt_value_new(c->a, &gt_t_uint8);
    byte->u = (uint8_t)item->s[x];
    return byte;
}

static gtv index_map(struct gt_call *c, gtv item, gtv key)
{
    const struct gt_type *t = item->t->key ? item->t->key : &gt_t_string;
    gtv v;

    if (gt_is_nil(key) && t->kind != GT_NIL)
        return gt_call_fail(c, "value is nil; should be of type %s", t->name);
    if (t->kind != GT_NIL && key->t != t &&
        !(t->kind == GT_INT && key->t->kind == GT_INT))
        return gt_call_fail(c, "value has type %s; should be %s", key->t->name, t->name);
    v = gt_map_get_key(item, key);
    if (v)
        return v;
    if (!item->t->elem)
        return &gt_nil;
    return item->t->elem->kind == GT_STRING ? &gt_empty
                                            : gt_value_new(c->a, item->t->elem);
}

static gtv builtin_index(struct gt_call *c)
{
    gtv item = c->arg[0];

    if (gt_is_nil(item))
        return gt_call_fail(c, "index of untyped nil");
    for (size_t i = 1; i < c->n && item; i++) {
        switch (item->t->kind) {
        case GT_LIST:
        case GT_STRING:
            item = index_list(c, item, c->arg[i]);
            break;
        case GT_MAP:
            item = index_map(c, item, c->arg[i]);
            break;
        case GT_NONE:
        case GT_NIL:
            return gt_call_fail(c, "index of nil pointer");
        default:
            return gt_call_fail(c, "can't index item of type %s", gt_type_name(item));
        }
    }
    return item;
}

static gtv builtin_slice(struct gt_call *c)
{
    gtv item = c->arg[0];
    bool text = item->t->kind == GT_STRING;
    size_t at[3] = { 0, 0, 0 }, cap;
    struct gt_value *out;

    if (gt_is_nil(item))
        return gt_call_fail(c, "slice of untyped nil");
    if (c->n > 4)
        return gt_call_fail(c, "too many slice indexes: %zu", c->n - 1);
    if (text && c->n == 4)
        return gt_call_fail(c, "cannot 3-index slice a string");
    if (!text && item->t->kind != GT_LIST)
        return gt_call_fail(c, "can't slice item of type %s", gt_type_name(item));
    cap = at[1] = text ? item->len : item->n;
    for (size_t i = 1; i < c->n; i++)
        if (!index_from_arg(c, c->arg[i], cap, &at[i - 1]))
            return NULL;
    if (at[0] > at[1])
        return gt_call_fail(c, "invalid slice index: %zu > %zu", at[0], at[1]);
    if (c->n == 4 && at[1] > at[2])
        return gt_call_fail(c, "invalid slice index: %zu > %zu", at[1], at[2]);
    if (text)
        return gt_strn(c->a, item->s + at[0], at[1] - at[0]);
    out = gt_value_new(c->a, item->t);
    out->v = item->v ? item->v + at[0] : NULL;
    out->n = out->cap = at[1] - at[0];
    return out;
}

static gtv builtin_call(struct gt_call *c)
{
    gtv v = c->arg[0];

    if (gt_is_nil(v))
        return gt_call_fail(c, "call of nil");
    return gt_call_fail(c, "non-function %s of type %s", c->run->callee, gt_type_name(v));
}

/* ---- text -------------------------------------------------------------------------- */

static gtv builtin_print(struct gt_call *c)
{
    struct nm_buf b = { 0 };

    gt_sprint(&b, c->arg, c->n, false);
    return gt_call_return_text(c, &b);
}

static gtv builtin_println(struct gt_call *c)
{
    struct nm_buf b = { 0 };

    gt_sprint(&b, c->arg, c->n, true);
    return gt_call_return_text(c, &b);
}

static gtv builtin_printf(struct gt_call *c)
{
    struct nm_buf b = { 0 };

    gt_sprintf(&b, c->arg[0]->s, c->arg[0]->len, c->arg + 1, c->n - 1);
    return gt_call_return_text(c, &b);
}

/* Writes the arguments as print does; a missing value becomes "<no value>". */
static void args_write(struct gt_call *c, struct nm_buf *b)
{
    const struct gt_value **v = NM_GET_N(c->a, c->n + 1, const struct gt_value *);

    for (size_t i = 0; i < c->n; i++)
        v[i] = gt_is_nil(c->arg[i]) ? gt_str(c->a, "<no value>") : c->arg[i];
    gt_sprint(b, v, c->n, false);
}

void gt_html_escape(struct nm_buf *b, const char *s, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        switch (s[i]) {
        case '"':
            nm_buf_puts(b, "&#34;");
            break;
        case '\'':
            nm_buf_puts(b, "&#39;");
            break;
        case '&':
            nm_buf_puts(b, "&amp;");
            break;
        case '<':
            nm_buf_puts(b, "&lt;");
            break;
        case '>':
            nm_buf_puts(b, "&gt;");
            break;
        case '\0':
            nm_buf_puts(b, "\xef\xbf\xbd");
            break;
        default:
            nm_buf_putc(b, (uint8_t)s[i]);
        }
    }
}

static gtv builtin_html(struct gt_call *c)
{
    struct nm_buf in = { 0 }, b = { 0 };

    args_write(c, &in);
    gt_html_escape(&b, (char *)in.p, in.n);
    nm_buf_done(&in);
    return gt_call_return_text(c, &b);
}

static void js_escape(struct nm_buf *b, const char *s, size_t n)
{
    uint32_t ch;

    for (size_t i = 0, k; i < n; i += k) {
        k = nm_utf8_next(s + i, n - i, &ch);
        if (k > 1) {
            nm_buf_put(b, s + i, k);
            continue;
        }
        k = 1;
        switch (s[i]) {
        case '\\':
        case '\'':
        case '"':
            nm_buf_putc(b, '\\');
            nm_buf_putc(b, s[i]);
            break;
        case '<':
        case '>':
        case '&':
        case '=':
            nm_buf_printf(b, "\\u%04X", (uint8_t)s[i]);
            break;
        default:
            if ((uint8_t)s[i] < ' ')
                nm_buf_printf(b, "\\u%04X", (uint8_t)s[i]);
            else if ((uint8_t)s[i] >= 0x80)
                nm_buf_puts(b, "\\uFFFD");
            else
                nm_buf_putc(b, s[i]);
        }
    }
}

static gtv builtin_js(struct gt_call *c)
{
    struct nm_buf in = { 0 }, b = { 0 };

    args_write(c, &in);
    js_escape(&b, (char *)in.p, in.n);
    nm_buf_done(&in);
    return gt_call_return_text(c, &b);
}

static gtv builtin_urlquery(struct gt_call *c)
{
    struct nm_buf in = { 0 }, b = { 0 };

    args_write(c, &in);
    nm_url_put_query(&b, (const char *)in.p, in.n);
    nm_buf_done(&in);
    return gt_call_return_text(c, &b);
}

/* ---- comparisons ------------------------------------------------------------------- */

static bool value_is_comparable(gtv v)
{
    return v->t->kind != GT_LIST && v->t->kind != GT_MAP;
}

static bool value_is_same(gtv a, gtv b)
{
    switch (a->t->kind) {
    case GT_BOOL:
        return a->b == b->b;
    case GT_INT:
        return a->i == b->i;
    case GT_UINT:
        return a->u == b->u;
    case GT_FLOAT:
        return a->f == b->f; /* NOLINT: Go compares floats exactly */
    case GT_COMPLEX:
        return a->re == b->re && a->im == b->im; /* NOLINT */
    case GT_STRING:
        return a->len == b->len && !memcmp(a->s, b->s, a->len);
    default:
        return a == b;
    }
}

/* Returns 1 if the values are equal, 0 if not, -1 after an error. */
static int compare_equal(struct gt_call *c, gtv a, gtv b)
{
    enum gt_kind ka = a->t->kind, kb = b->t->kind;
    struct nm_buf text = { 0 };

    if (gt_is_nil(a) || gt_is_nil(b))
        return gt_is_nil(a) && gt_is_nil(b);
    if (ka == GT_INT && kb == GT_UINT)
        return a->i >= 0 && (uint64_t)a->i == b->u;
    if (ka == GT_UINT && kb == GT_INT)
        return b->i >= 0 && (uint64_t)b->i == a->u;
    if (value_is_comparable(a) && value_is_comparable(b)) {
        if (ka == kb)
            return value_is_same(a, b);
    } else if (!value_is_comparable(a) && !value_is_comparable(b)) {
        if (a->t == b->t) {
            gt_sprintf(&text, "%s", 2, &b, 1);
            gt_call_fail(c, "non-comparable type %s: %s", nm_buf_cstr(&text),
                         gt_type_name(b));
        } else {
            struct nm_buf first = { 0 };

            gt_value_write(&text, b);
            gt_sprintf(&first, "%s", 2, &a, 1);
            gt_call_fail(c, "non-comparable types %s: %s, %s: %s", nm_buf_cstr(&first),
                         gt_type_name(a), gt_type_name(b), nm_buf_cstr(&text));
            nm_buf_done(&first);
        }
        nm_buf_done(&text);
        return -1;
    }
    gt_call_fail(c, "incompatible types for comparison: %s and %s", gt_type_name(a),
                 gt_type_name(b));
    return -1;
}

static gtv builtin_eq(struct gt_call *c)
{
    if (c->n < 2)
        return gt_call_fail(c, "missing argument for comparison");
    for (size_t i = 1; i < c->n; i++) {
        int r = compare_equal(c, c->arg[0], c->arg[i]);

        if (r != 0)
            return r > 0 ? &gt_true : NULL;
    }
    return &gt_false;
}

static gtv builtin_ne(struct gt_call *c)
{
    int r = compare_equal(c, c->arg[0], c->arg[1]);

    return r < 0 ? NULL : gt_bool(!r);
}

static bool value_is_ordered(gtv v)
{
    return v->t->kind == GT_INT || v->t->kind == GT_UINT || v->t->kind == GT_FLOAT ||
           v->t->kind == GT_STRING;
}

static bool value_is_basic(gtv v)
{
    return value_is_ordered(v) || v->t->kind == GT_BOOL || v->t->kind == GT_COMPLEX;
}

/* Returns 1 if a is less than b, 0 if not, -1 after an error. */
static int compare_less(struct gt_call *c, gtv a, gtv b)
{
    enum gt_kind ka = a->t->kind, kb = b->t->kind;
    int r;

    if (!value_is_basic(a) || !value_is_basic(b) || (ka == kb && !value_is_ordered(a))) {
        gt_call_fail(c, "invalid type for comparison");
        return -1;
    }
    if (ka == GT_INT && kb == GT_UINT)
        return a->i < 0 || (uint64_t)a->i < b->u;
    if (ka == GT_UINT && kb == GT_INT)
        return b->i >= 0 && a->u < (uint64_t)b->i;
    if (ka != kb) {
        gt_call_fail(c, "incompatible types for comparison: %s and %s", gt_type_name(a),
                     gt_type_name(b));
        return -1;
    }
    switch (ka) {
    case GT_INT:
        return a->i < b->i;
    case GT_UINT:
        return a->u < b->u;
    case GT_FLOAT:
        return a->f < b->f;
    default:
        r = memcmp(a->s, b->s, NM_MIN(a->len, b->len));
        return r ? r < 0 : a->len < b->len;
    }
}

static int compare_less_or_equal(struct gt_call *c)
{
    int r = compare_less(c, c->arg[0], c->arg[1]);

    return r ? r : compare_equal(c, c->arg[0], c->arg[1]);
}

static gtv builtin_lt(struct gt_call *c)
{
    int r = compare_less(c, c->arg[0], c->arg[1]);

    return r < 0 ? NULL : gt_bool(r);
}

static gtv builtin_le(struct gt_call *c)
{
    int r = compare_less_or_equal(c);

    return r < 0 ? NULL : gt_bool(r);
}

static gtv builtin_gt(struct gt_call *c)
{
    int r = compare_less_or_equal(c);

    return r < 0 ? NULL : gt_bool(!r);
}

static gtv builtin_ge(struct gt_call *c)
{
    int r = compare_less(c, c->arg[0], c->arg[1]);

    return r < 0 ? NULL : gt_bool(!r);
}

const struct gt_func gt_builtins[] = {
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
const size_t gt_builtins_n = NM_COUNT(gt_builtins);
