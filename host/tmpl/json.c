/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes JSON like Go's encoding/json: numbers are float64, error messages are
 * those of Go, and maps are written in the order of their keys. */
#include <math.h>

#include "model/model.h"
#include "tmpl/internal.h"

/* ---- reading, with the JSON reader of the model ------------------------------------ */

const struct gt_value *gt_from_value(struct nm_arena *a, const struct nm_value *v,
                                     bool floats)
{
    struct gt_value *to;

    switch (v->type) {
    case NM_NULL:
        return &gt_nil;
    case NM_BOOL:
        return gt_bool(v->b);
    case NM_INT:
        return floats ? gt_float(a, (double)v->i) : gt_int64(a, v->i);
    case NM_FLOAT:
        return gt_float(a, v->f);
    case NM_STRING:
        return gt_strn(a, v->s, v->len);
    case NM_LIST:
    case NM_MAP:
        break;
    }
    to = gt_value_new(a, v->type == NM_MAP ? &gt_t_map : &gt_t_list);
    for (size_t i = 0; i < v->n; i++)
        if (v->type == NM_MAP)
            gt_map_put(a, to, v->k[i], gt_from_value(a, v->v[i], floats));
        else
            gt_list_add(a, to, gt_from_value(a, v->v[i], floats));
    if (v->type == NM_MAP)
        gt_map_done(to);
    return to;
}

int gt_json_parse(struct nm_arena *a, const char *s, size_t n,
                  const struct gt_value **ret, struct nm_error *reterr)
{
    struct nm_value *v;
    int r = nm_value_from_json_text(a, s, n, &v, reterr ? reterr : NM_UNREAD);

    if (r < 0)
        return r;
    *ret = gt_from_value(a, v, true);
    return 0;
}

gtv gt_call_parse_json(struct gt_call *call, gtv text)
{
    const size_t value_bytes_min = 32;
    size_t value_count = 0;
    gtv value;

    /* The parser cannot be interrupted, so estimate its memory first. */
    for (size_t i = 0; i < text->len; i++)
        value_count += text->s[i] == ',' || text->s[i] == '[' || text->s[i] == '{';
    if (!gt_call_reserve(call, value_count * value_bytes_min) ||
        gt_json_parse(call->a, text->s, text->len, &value, call->err) < 0)
        return NULL;
    return value;
}

/* ---- writing ----------------------------------------------------------------------- */

struct writer {
    struct nm_buf *out;
    const char *indent;
    bool html;
    struct nm_error *err;
    int depth;
};

static void json_write_string(struct writer *w, const char *s, size_t n)
{
    uint32_t c;

    nm_buf_putc(w->out, '"');
    for (size_t i = 0, k; i < n; i += k) {
        k = nm_utf8_next(s + i, n - i, &c);
        if (k == 0) {
            nm_buf_puts(w->out, "\\ufffd");
            k = 1;
        } else if (c == '"' || c == '\\') {
            nm_buf_putc(w->out, '\\');
            nm_buf_putc(w->out, (int)c);
        } else if (c == '\n' || c == '\r' || c == '\t' || c == '\b' || c == '\f') {
            nm_buf_printf(w->out, "\\%c",
                          c == '\n'   ? 'n'
                          : c == '\r' ? 'r'
                          : c == '\t' ? 't'
                          : c == '\b' ? 'b'
                                      : 'f');
        } else if (c < ' ' || c == 0x2028 || c == 0x2029 ||
                   (w->html && (c == '<' || c == '>' || c == '&'))) {
            nm_buf_printf(w->out, "\\u%04x", c);
        } else {
            nm_buf_put(w->out, s + i, k);
        }
    }
    nm_buf_putc(w->out, '"');
}

/* Writes numbers from 1e-6 up to 1e21 as plain digits, others with an exponent without
 * leading zeros. */
static bool json_write_float(struct writer *w, double d)
{
    struct nm_buf b = { 0 };
    double m = fabs(d);

    if (isnan(d) || isinf(d)) {
        nm_fail(w->err, -EINVAL, "json: unsupported value: %s",
                isnan(d) ? "NaN"
                : d < 0  ? "-Inf"
                         : "+Inf");
        return false;
    }
    if (m > 0 && (m < 1e-6 || m >= 1e21)) {
        gt_format_float(&b, d, 'e', -1);
        if (b.n >= 4 && b.p[b.n - 4] == 'e' && b.p[b.n - 3] == '-' &&
            b.p[b.n - 2] == '0') {
            b.p[b.n - 2] = b.p[b.n - 1];
            b.n--;
        }
    } else {
        gt_format_float(&b, d, 'f', -1);
    }
    nm_buf_put(w->out, b.p, b.n);
    nm_buf_done(&b);
    return true;
}

static void json_write_newline(struct writer *w)
{
    if (!w->indent)
        return;
    nm_buf_putc(w->out, '\n');
    for (int i = 0; i < w->depth; i++)
        nm_buf_puts(w->out, w->indent);
}

static bool json_write_value(struct writer *w, const struct gt_value *v);

static void json_write_key(struct writer *w, const struct gt_value *k)
{
    struct nm_buf b = { 0 };

    gt_value_write(&b, k);
    json_write_string(w, nm_buf_cstr(&b), b.n);
    nm_buf_done(&b);
    nm_buf_puts(w->out, w->indent ? ": " : ":");
}

static bool json_write_members(struct writer *w, const struct gt_value *v)
{
    bool keys = v->t->kind != GT_LIST;

    if (v->t->kind == GT_MAP && v->t->key && v->t->key->kind == GT_NIL) {
        nm_fail(w->err, -EINVAL, "json: unsupported type: %s", v->t->name);
        return false;
    }
    if (++w->depth > NM_DEPTH_MAX) {
        nm_fail(w->err, -EINVAL, "json: more than %d levels", NM_DEPTH_MAX);
        return false;
    }
    nm_buf_putc(w->out, keys ? '{' : '[');
    for (size_t i = 0; i < v->n; i++) {
        if (i)
            nm_buf_putc(w->out, ',');
        json_write_newline(w);
        if (keys)
            json_write_key(w, v->k[i]);
        if (!json_write_value(w, v->v[i]))
            return false;
    }
    w->depth--;
    if (v->n)
        json_write_newline(w);
    nm_buf_putc(w->out, keys ? '}' : ']');
    return true;
}

static bool json_write_value(struct writer *w, const struct gt_value *v)
{
    if (!gt_output_can_continue(w->out, 0)) {
        nm_fail(w->err, -EINVAL, "json: longer than %u bytes", NM_TMPL_OUT_MAX);
        return false;
    }
    if (v->t->show && v->t->kind == GT_LIST) { /* a nil list */
        nm_buf_puts(w->out, "null");
        return true;
    }
    if (v->t->show) {
        struct nm_buf b = { 0 };

        v->t->show(v, &b);
        json_write_string(w, nm_buf_cstr(&b), b.n);
        nm_buf_done(&b);
        return true;
    }
    switch (v->t->kind) {
    case GT_NONE:
    case GT_NIL:
        nm_buf_puts(w->out, "null");
        return true;
    case GT_BOOL:
        nm_buf_puts(w->out, v->b ? "true" : "false");
        return true;
    case GT_INT:
        nm_buf_printf(w->out, "%lld", (long long)v->i);
        return true;
    case GT_UINT:
        nm_buf_printf(w->out, "%llu", (unsigned long long)v->u);
        return true;
    case GT_FLOAT:
        return json_write_float(w, v->f);
    case GT_COMPLEX:
        nm_fail(w->err, -EINVAL, "json: unsupported type: complex128");
        return false;
    case GT_STRING:
        json_write_string(w, v->s, v->len);
        return true;
    default:
        return json_write_members(w, v);
    }
}

int gt_json_write(struct nm_buf *out, const struct gt_value *v, const char *indent,
                  bool html, struct nm_error *reterr)
{
    struct nm_error e = { 0 };
    struct writer w = { out, indent, html, reterr ? reterr : &e, 0 };

    return json_write_value(&w, v) ? 0 : -EINVAL;
}
