/* SPDX-License-Identifier: Apache-2.0 */
/* The table of sprig's functions, and the functions that work on any value. */
#include "tmpl/sprig/sprig.h"

static gtv sp_missing(struct gt_call *c)
{
    return gt_call_fail(c, "not supported");
}

const struct gt_func gt_sprig[] = {
#define F(name, params, fn) { "sprig_" name, params, fn },
#include "tmpl/sprig/sprig.tbl.h"
#undef F
#define M(name) { "sprig_" name, "a*", sp_missing },
#include "tmpl/sprig/sprig_missing.tbl.h"
#undef M
};
const size_t gt_sprig_n = NM_COUNT(gt_sprig);

gtv sp_to_text(struct gt_call *c, gtv v)
{
    struct nm_buf b = { 0 };

    if (v->t->kind == GT_STRING)
        return v;
    gt_value_write(&b, v);
    return gt_call_return_text(c, &b);
}

gtv sp_to_string(struct gt_call *c)
{
    return sp_to_text(c, c->arg[0]);
}

/* Returns the value itself: values are immutable, so a copy makes no difference. */
gtv sp_deep_copy(struct gt_call *c)
{
    return gt_is_nil(c->arg[0])
               ? gt_call_fail(c, "reflect: call of reflect.Value.Type on zero Value")
               : c->arg[0];
}

gtv sp_hello(struct gt_call *c)
{
    return gt_str(c->a, "Hello!");
}

gtv sp_fail(struct gt_call *c)
{
    return gt_call_fail(c, "%s", c->arg[0]->s);
}

/* ---- empty values ------------------------------------------------------------------ */

gtv sp_empty(struct gt_call *c)
{
    return gt_bool(!gt_is_true(c->arg[0]));
}

gtv sp_default(struct gt_call *c)
{
    return c->n > 1 && gt_is_true(c->arg[1]) ? c->arg[1] : c->arg[0];
}

gtv sp_coalesce(struct gt_call *c)
{
    for (size_t i = 0; i < c->n; i++)
        if (gt_is_true(c->arg[i]))
            return c->arg[i];
    return &gt_none;
}

gtv sp_all(struct gt_call *c)
{
    for (size_t i = 0; i < c->n; i++)
        if (!gt_is_true(c->arg[i]))
            return &gt_false;
    return &gt_true;
}

gtv sp_any(struct gt_call *c)
{
    for (size_t i = 0; i < c->n; i++)
        if (gt_is_true(c->arg[i]))
            return &gt_true;
    return &gt_false;
}

gtv sp_ternary(struct gt_call *c)
{
    return c->arg[2]->b ? c->arg[0] : c->arg[1];
}

/* ---- types ------------------------------------------------------------------------- */

gtv sp_type_of(struct gt_call *c)
{
    return gt_str(c->a, gt_is_nil(c->arg[0]) ? "<nil>" : gt_type_name(c->arg[0]));
}

gtv sp_type_is(struct gt_call *c)
{
    return gt_bool(!strcmp(c->arg[0]->s, gt_type_name(c->arg[1])));
}

const char *sp_kind(gtv v)
{
    switch (v->t->kind) {
    case GT_LIST:
        return "slice";
    case GT_MAP:
        return "map";
    case GT_STRUCT:
        return *v->t->name == '*' ? "ptr" : "struct";
    case GT_NONE:
    case GT_NIL:
        return "invalid";
    default:
        return v->t->name;
    }
}

gtv sp_kind_of(struct gt_call *c)
{
    return gt_str(c->a, sp_kind(c->arg[0]));
}
gtv sp_kind_is(struct gt_call *c)
{
    return gt_bool(!strcmp(c->arg[0]->s, sp_kind(c->arg[1])));
}

static bool key_is_equal(struct gt_call *c, gtv a, gtv b)
{
    return gt_call_has_time(c, gt_value_size(a)) && gt_key_compare(a, b) == 0;
}

/* Compares two values recursively. *left is the remaining number of comparisons. The
 * limit is needed because parts of values can be shared many times. */
static bool value_is_equal(struct gt_call *c, gtv a, gtv b, int depth, size_t *left)
{
    if (!gt_call_has_time(c, a->t->kind == GT_STRING ? a->len : 0))
        return false;
    if (a == b)
        return true;
    if (gt_is_nil(a) || gt_is_nil(b))
        return gt_is_nil(a) && gt_is_nil(b);
    if (strcmp(a->t->name, b->t->name) != 0 || depth > NM_DEPTH_MAX || --*left == 0)
        return false;
    switch (a->t->kind) {
    case GT_LIST:
    case GT_MAP:
    case GT_STRUCT:
        if (a->n != b->n)
            return false;
        for (size_t i = 0; i < a->n; i++)
            if (*left == 0 || (a->k && b->k && !key_is_equal(c, a->k[i], b->k[i])) ||
                !value_is_equal(c, a->v[i], b->v[i], depth + 1, left))
                return false;
        return true;
    default:
        return gt_key_compare(a, b) == 0;
    }
}

bool sp_equal(struct gt_call *c, gtv a, gtv b)
{
    size_t remaining = NM_MEMBERS_MAX;

    return value_is_equal(c, a, b, 0, &remaining);
}

gtv sp_deep_equal(struct gt_call *c)
{
    return gt_bool(sp_equal(c, c->arg[0], c->arg[1]));
}

/* ---- JSON -------------------------------------------------------------------------- */

static gtv call_return_json(struct gt_call *c, const char *indent, bool html, bool must)
{
    struct nm_buf b = { 0 };
    struct nm_error e = { 0 };

    if (gt_json_write(&b, c->arg[0], indent, html, &e) == 0)
        return gt_call_return_text(c, &b);
    nm_buf_done(&b);
    return must ? gt_call_fail(c, "%s", e.what) : &gt_empty;
}

gtv sp_to_json(struct gt_call *c)
{
    return call_return_json(c, NULL, true, false);
}
gtv sp_to_pretty_json(struct gt_call *c)
{
    return call_return_json(c, "  ", true, false);
}
gtv sp_to_raw_json(struct gt_call *c)
{
    return call_return_json(c, NULL, false, false);
}
gtv sp_must_to_json(struct gt_call *c)
{
    return call_return_json(c, NULL, true, true);
}
gtv sp_must_to_pretty_json(struct gt_call *c)
{
    return call_return_json(c, "  ", true, true);
}
gtv sp_must_to_raw_json(struct gt_call *c)
{
    return call_return_json(c, NULL, false, true);
}

gtv sp_must_from_json(struct gt_call *c)
{
    return gt_call_parse_json(c, c->arg[0]);
}

gtv sp_from_json(struct gt_call *c)
{
    gtv value = gt_call_parse_json(c, c->arg[0]);

    return value || c->run->usage->is_exhausted ? value : &gt_nil;
}
