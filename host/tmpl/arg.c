/* SPDX-License-Identifier: Apache-2.0 */
/* Converts literals and values to the types of function parameters. The type letters are
 * explained at struct gt_func. */
#include "tmpl/internal.h"

/* ---- parameter types --------------------------------------------------------------- */

const char *gt_param_type_name(char p)
{
    static const char *const names[128] = {
        ['s'] = "string",
        ['b'] = "bool",
        ['i'] = "int",
        ['I'] = "int64",
        ['u'] = "uint",
        ['U'] = "uint32",
        ['f'] = "float64",
        ['l'] = "[]string",
        ['L'] = "[]interface {}",
        ['m'] = "map[string]interface {}",
        ['T'] = "time.Time",
        ['A'] = "sockaddr.IfAddrs",
        ['C'] = "sprig.certificate",
        ['a'] = "interface {}",
    };

    return names[(unsigned char)p & 127];
}

/* As in Go, a value of a named type (such as the tags of a service) can be assigned to a
 * parameter of its underlying type. */
static bool type_is_assignable(const struct gt_type *t, char want)
{
    return strcmp(t->name, gt_param_type_name(want)) == 0 ||
           (want == 'l' && t->kind == GT_LIST && t->elem == &gt_t_string);
}

/* Converts a value to the type of a parameter (NULL: any type). */
gtv gt_arg_convert(struct gt_run *s, gtv v, const char *expected)
{
    if (!v || !expected || *expected == 'a')
        return v && v->t->kind == GT_NONE && expected ? &gt_nil : v;
    if (v->t->kind == GT_NONE) {
        if (strchr("lLm", *expected))
            return gt_value_new(s->a, *expected == 'm'   ? &gt_t_map
                                      : *expected == 'l' ? &gt_t_strings
                                                         : &gt_t_list);
        return gt_run_fail(s, "invalid value; expected %s",
                           gt_param_type_name(*expected));
    }
    if (!type_is_assignable(v->t, *expected))
        return gt_run_fail(s, "wrong type for value; expected %s; got %s",
                           gt_param_type_name(*expected), v->t->name);
    return v;
}

/* ---- constants --------------------------------------------------------------------- */

static bool number_is_float(const struct gt_node *n)
{
    bool hex = n->n > 2 && n->s[0] == '0' && (n->s[1] == 'x' || n->s[1] == 'X');

    if (n->n && (n->s[0] == '\'' ||
                 (hex && !memchr(n->s, 'p', n->n) && !memchr(n->s, 'P', n->n))))
        return false;
    for (size_t i = 0; i < n->n; i++)
        if (strchr(".eEpP", n->s[i]))
            return true;
    return false;
}

gtv gt_number_to_value(struct gt_run *s, const struct gt_node *n)
{
    struct gt_value *v;

    s->at = n;
    if (n->num.is_complex) {
        v = gt_value_new(s->a, &gt_t_complex);
        v->re = n->num.re;
        v->im = n->num.im;
        return v;
    }
    if (n->num.is_float && number_is_float(n))
        return gt_float(s->a, n->num.f);
    if (n->num.is_int)
        return gt_int(s->a, n->num.i);
    if (n->num.is_uint)
        return gt_run_fail(s, "%.*s overflows int", (int)n->n, n->s);
    return gt_float(s->a, n->num.f);
}

static void *literal_report_type(struct gt_run *s, const char *what,
                                 const struct gt_node *n)
{
    struct nm_buf b = { 0 };

    gt_node_write(n, &b);
    gt_run_fail(s, "expected %s; found %s", what, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return NULL;
}

/* Converts a literal to the type of a parameter. */
gtv gt_arg_from_literal(struct gt_run *s, const char *expected, const struct gt_node *n)
{
    struct nm_buf b = { 0 };

    switch (expected ? *expected : 'a') {
    case 'b':
        return n->type == NODE_BOOL ? gt_bool(n->b) : literal_report_type(s, "bool", n);
    case 's':
        return n->type == NODE_STRING ? gt_strn(s->a, n->text, n->text_n)
                                      : literal_report_type(s, "string", n);
    case 'i':
    case 'I':
        if (n->type != NODE_NUMBER || !n->num.is_int)
            return literal_report_type(s, "integer", n);
        return *expected == 'I' ? gt_int64(s->a, n->num.i) : gt_int(s->a, n->num.i);
    case 'u':
    case 'U':
        if (n->type != NODE_NUMBER || !n->num.is_uint)
            return literal_report_type(s, "unsigned integer", n);
        return gt_uint(s->a, *expected == 'U' ? (uint32_t)n->num.u : n->num.u);
    case 'f':
        return n->type == NODE_NUMBER && n->num.is_float
                   ? gt_float(s->a, n->num.f)
                   : literal_report_type(s, "float", n);
    case 'a':
        if (n->type == NODE_BOOL)
            return gt_bool(n->b);
        return n->type == NODE_STRING ? gt_strn(s->a, n->text, n->text_n)
                                      : gt_number_to_value(s, n);
    default:
        gt_node_write(n, &b);
        gt_run_fail(s, "can't handle %s for arg of type %s", nm_buf_cstr(&b),
                    gt_param_type_name(*expected));
        nm_buf_done(&b);
        return NULL;
    }
}
