/* SPDX-License-Identifier: Apache-2.0 */
/* Writes TOML: first the values of a table, then its subtables, each with its full name.
 */
#include <math.h>

#include "tmpl/library/funcs.h"

static bool value_is_table(gtv v)
{
    return v->t->kind == GT_MAP || v->t->kind == GT_STRUCT;
}

static bool value_is_table_list(gtv v)
{
    return v->t->kind == GT_LIST && v->n && value_is_table(v->v[0]);
}

static void toml_write_key(struct nm_buf *b, gtv k)
{
    struct nm_buf s = { 0 };
    const char *p;
    bool bare;

    gt_value_write(&s, k);
    p = nm_buf_cstr(&s);
    bare = s.n > 0;
    for (size_t i = 0; i < s.n; i++)
        bare = bare && (p[i] == '-' || p[i] == '_' || (p[i] >= '0' && p[i] <= '9') ||
                        (p[i] >= 'a' && p[i] <= 'z') || (p[i] >= 'A' && p[i] <= 'Z'));
    if (bare)
        nm_buf_put(b, p, s.n);
    else
        nm_buf_quote(b, p, s.n, false);
    nm_buf_done(&s);
}

static void toml_write_inline(struct nm_buf *b, gtv v, int depth)
{
    bool first = true;

    if (depth > NM_DEPTH_MAX || !gt_output_can_continue(b, 0))
        return;
    switch (v->t->kind) {
    case GT_STRING:
        nm_buf_quote(b, v->s, v->len, false);
        return;
    case GT_FLOAT:
        if (isfinite(v->f) && v->f == trunc(v->f) && fabs(v->f) < 1e15) /* NOLINT */
            nm_buf_printf(b, "%.1f", v->f);
        else
            gt_value_write(b, v);
        return;
    case GT_LIST:
        nm_buf_putc(b, '[');
        for (size_t i = 0; i < v->n && gt_output_can_continue(b, 0); i++) {
            if (gt_is_nil(v->v[i]))
                continue;
            nm_buf_puts(b, first ? "" : ", ");
            first = false;
            toml_write_inline(b, v->v[i], depth + 1);
        }
        nm_buf_putc(b, ']');
        return;
    case GT_MAP:
    case GT_STRUCT:
        nm_buf_putc(b, '{');
        for (size_t i = 0; i < v->n && gt_output_can_continue(b, 0); i++) {
            if (gt_is_nil(v->v[i]))
                continue;
            nm_buf_puts(b, first ? "" : ", ");
            first = false;
            toml_write_key(b, v->k[i]);
            nm_buf_puts(b, " = ");
            toml_write_inline(b, v->v[i], depth + 1);
        }
        nm_buf_putc(b, '}');
        return;
    default:
        if (!gt_is_nil(v))
            gt_value_write(b, v);
    }
}

static void toml_write_table(struct nm_buf *b, gtv v, const char *name, int depth)
{
    for (size_t i = 0; i < v->n && gt_output_can_continue(b, 0); i++) {
        if (gt_is_nil(v->v[i]) || value_is_table(v->v[i]) || value_is_table_list(v->v[i]))
            continue;
        nm_buf_printf(b, "%*s", 2 * depth, "");
        toml_write_key(b, v->k[i]);
        nm_buf_puts(b, " = ");
        toml_write_inline(b, v->v[i], depth);
        nm_buf_putc(b, '\n');
    }
    for (size_t i = 0; i < v->n && depth < NM_DEPTH_MAX && gt_output_can_continue(b, 0);
         i++) {
        gtv x = v->v[i];
        bool many = value_is_table_list(x);
        struct nm_buf full = { 0 };
        const char *path;

        if (!many && !value_is_table(x))
            continue;
        nm_buf_printf(&full, "%s%s", name, *name ? "." : "");
        toml_write_key(&full, v->k[i]);
        path = nm_buf_cstr(&full);
        for (size_t k = 0; k < (many ? x->n : 1) && gt_output_can_continue(b, 0); k++) {
            gtv t = many ? x->v[k] : x;

            if (b->n)
                nm_buf_putc(b, '\n');
            nm_buf_printf(b, "%*s%s%s%s\n", 2 * depth, "", many ? "[[" : "[", path,
                          many ? "]]" : "]");
            if (value_is_table(t))
                toml_write_table(b, t, path, depth + 1);
        }
        nm_buf_done(&full);
    }
}

void gt_toml_write(struct nm_buf *out, const struct gt_value *v)
{
    if (value_is_table(v))
        toml_write_table(out, v, "", 0);
    else
        toml_write_inline(out, v, 0);
}
