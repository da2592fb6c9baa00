/* SPDX-License-Identifier: Apache-2.0 */
/* Implements consul-template's functions for lists and maps: membership, merging,
 * grouping, JSON, YAML, TOML, dumps. */
#include "tmpl/library/funcs.h"

/* ---- membership -------------------------------------------------------------------- */

static bool value_is_same(gtv a, gtv b)
{
    if (a->t->kind == GT_STRING && b->t->kind == GT_STRING)
        return a->len == b->len && !memcmp(a->s, b->s, a->len);
    if (a->t->kind == GT_LIST || a->t->kind == GT_MAP || a->t->kind == GT_STRUCT)
        return a == b;
    return a->t->kind == b->t->kind && gt_key_compare(a, b) == 0;
}

static bool value_contains(struct gt_call *c, gtv l, gtv v)
{
    if (l->t->kind == GT_STRING)
        return v->t->kind == GT_STRING && memmem(l->s, l->len, v->s, v->len) != NULL;
    for (size_t i = 0; l->t->kind == GT_LIST && i < l->n; i++) {
        if (!gt_call_has_time(c, v->t->kind == GT_STRING ? v->len : 0))
            break;
        if (value_is_same(l->v[i], v))
            return true;
    }
    return false;
}

gtv fn_contains(struct gt_call *c)
{
    return gt_bool(value_contains(c, c->arg[1], c->arg[0]));
}
gtv fn_in(struct gt_call *c)
{
    return gt_bool(value_contains(c, c->arg[0], c->arg[1]));
}

/* Counts the elements of the first list that are in the second. Returns false after an
 * error. */
static bool list_count_contained(struct gt_call *c, size_t *ret, size_t *ret_all)
{
    gtv v = c->arg[0], l = c->arg[1];

    *ret = 0;
    for (int i = 0; i < 2; i++)
        if (c->arg[i]->t->kind != GT_LIST) {
            gt_call_fail(c, "%s: %s is not a list", c->func->name,
                         gt_type_name(c->arg[i]));
            return false;
        }
    if (v->n && l->n > NM_TMPL_STEPS_MAX / v->n) {
        gt_call_fail(c, "%s: the lists are too long to compare", c->func->name);
        return false;
    }
    for (size_t i = 0; i < v->n; i++)
        *ret += value_contains(c, l, v->v[i]);
    *ret_all = v->n;
    return true;
}

gtv fn_contains_all(struct gt_call *c)
{
    size_t n, all;

    return list_count_contained(c, &n, &all) ? gt_bool(n == all) : NULL;
}

gtv fn_contains_any(struct gt_call *c)
{
    size_t n, all;

    return list_count_contained(c, &n, &all) ? gt_bool(n > 0) : NULL;
}

gtv fn_contains_none(struct gt_call *c)
{
    size_t n, all;

    return list_count_contained(c, &n, &all) ? gt_bool(n == 0) : NULL;
}

gtv fn_contains_not_all(struct gt_call *c)
{
    size_t n, all;

    return list_count_contained(c, &n, &all) ? gt_bool(n < all) : NULL;
}

/* ---- maps -------------------------------------------------------------------------- */

/* Stores "a/b" = v as {a: {b: v}}. The member `own` of a map that this call has created
 * points to the result; other maps must not change. */
static bool map_explode_key(struct gt_call *c, struct gt_value *m, gtv key, gtv v)
{
    const char *path = "";
    struct gt_value *result = m;
    struct nm_buf q = { 0 };

    for (int depth = 0;; depth++) {
        const char *slash = memchr(key->s, '/', key->len);
        struct gt_value *sub;
        gtv top, rest;

        if (!slash)
            return !key->len || gt_call_map_set(c, m, key, v);
        if (!gt_call_reserve(c, key->len))
            return false;
        top = gt_strn(c->a, key->s, (size_t)(slash - key->s));
        rest = gt_strn(c->a, slash + 1, key->len - top->len - 1);
        sub = (struct gt_value *)(uintptr_t)gt_map_get_key(m, top);
        if (!sub) {
            sub = gt_value_new(c->a, &gt_t_map);
            sub->own = result;
            if (!gt_call_map_set(c, m, top, sub))
                return false;
        }
        if (sub->t != &gt_t_map || sub->own != result || depth >= NM_DEPTH_MAX) {
            gtv arg[3] = { gt_str(c->a, path), top, sub };

            gt_sprintf(&q, "not a map: %q: %q already has value %q", 38, arg, 3);
            gt_call_fail(c, "%s", nm_buf_cstr(&q));
            nm_buf_done(&q);
            return false;
        }
        path = key->s;
        m = sub;
        key = rest;
    }
}

gtv fn_explode_map(struct gt_call *c)
{
    struct gt_value *m = gt_value_new(c->a, &gt_t_map);
    gtv in = c->arg[0];

    if (in->n > 4096)
        return gt_call_fail(c, "explodeMap: more than 4096 keys");
    for (size_t i = 0; i < in->n; i++)
        if (!map_explode_key(c, m, in->k[i], in->v[i]))
            return NULL;
    return m;
}

/* Returns a copy of dst, extended by the members that only src has. If `over` is true,
 * members of src also replace members of dst with the same key. */
static gtv map_merge(struct gt_call *c, gtv dst, gtv src, bool over, int depth)
{
    struct gt_value *m = gt_value_new(c->a, dst->t);

    if (depth > NM_DEPTH_MAX)
        return gt_call_fail(c, "%s: more than %d levels", c->func->name, NM_DEPTH_MAX);
    if (!gt_call_step(c))
        return NULL;
    for (size_t i = 0; i < dst->n; i++) {
        gtv d = dst->v[i], s = gt_map_get_key(src, dst->k[i]);

        if (s && d->t->kind == GT_MAP && s->t->kind == GT_MAP) {
            d = map_merge(c, d, s, over, depth + 1);
            if (!d)
                return NULL;
        } else if (s && gt_is_true(s) && (over || !gt_is_true(d))) {
            d = s;
        }
        if (!gt_call_map_set(c, m, dst->k[i], d))
            return NULL;
    }
    for (size_t i = 0; i < src->n && gt_call_has_time(c, gt_value_size(src->k[i])); i++)
        if (!gt_is_nil(src->v[i]) && !gt_map_get_key(dst, src->k[i]) &&
            !gt_call_map_set(c, m, src->k[i], src->v[i]))
            return NULL;
    return gt_call_reserve(c, 0) ? m : NULL;
}

gtv fn_merge(struct gt_call *c)
{
    return map_merge(c, c->arg[0], c->arg[1], false, 0);
}
gtv fn_merge_over(struct gt_call *c)
{
    return map_merge(c, c->arg[0], c->arg[1], true, 0);
}

/* ---- grouping ---------------------------------------------------------------------- */

static const struct gt_type groups = { .name = "map[string][]*dependency.NomadService",
                                       .kind = GT_MAP,
                                       .elem = &gt_t_list };
static const struct gt_type port_groups = { .name = "map[int][]*dependency.NomadService",
                                            .kind = GT_MAP,
                                            .elem = &gt_t_list,
                                            .key = &gt_t_int };

static bool groups_add(struct gt_call *c, struct gt_value *m, gtv key, gtv item)
{
    struct gt_value *group = (struct gt_value *)(uintptr_t)gt_map_get_key(m, key);

    if (!group) {
        group = gt_value_new(c->a, &gt_t_list);
        if (!gt_call_map_set(c, m, key, group))
            return false;
    }
    gt_list_add(c->a, group, item);
    return gt_call_has_time(c, gt_value_size(key)) && gt_call_reserve(c, 0);
}

static gtv services_group_by(struct gt_call *c, const char *member,
                             const struct gt_type *t)
{
    struct gt_value *m = gt_value_new(c->a, t);
    gtv l = c->arg[0];

    for (size_t i = 0; l->t->kind == GT_LIST && i < l->n; i++) {
        gtv k = gt_map_get(l->v[i], member);

        if (!k)
            return gt_call_fail(c, "%s: wrong argument type %s", c->func->name,
                                gt_type_name(l));
        if (k->t->kind != GT_LIST && !groups_add(c, m, k, l->v[i]))
            return NULL;
        for (size_t j = 0; k->t->kind == GT_LIST && j < k->n; j++)
            if (!groups_add(c, m, k->v[j], l->v[i]))
                return NULL;
        if (m->n > 4096)
            return gt_call_fail(c, "%s: more than 4096 groups", c->func->name);
    }
    if (l->t->kind != GT_LIST)
        return gt_call_fail(c, "%s: wrong argument type %s", c->func->name,
                            gt_type_name(l));
    return m;
}

gtv fn_by_tag(struct gt_call *c)
{
    return services_group_by(c, "Tags", &groups);
}
gtv fn_by_port(struct gt_call *c)
{
    return services_group_by(c, "Port", &port_groups);
}

/* ---- JSON, YAML, TOML -------------------------------------------------------------- */

gtv fn_parse_json(struct gt_call *c)
{
    if (c->arg[0]->len == 0)
        return gt_value_new(c->a, &gt_t_map);
    return gt_call_parse_json(c, c->arg[0]);
}

gtv fn_parse_yaml(struct gt_call *c)
{
    gtv v;

    if (c->arg[0]->len == 0)
        return gt_value_new(c->a, &gt_t_map);
    return gt_yaml_parse(c, c->arg[0], &v) < 0 ? NULL : v;
}

static gtv call_return_json(struct gt_call *c, const char *indent, bool html)
{
    struct nm_buf b = { 0 };
    struct nm_error e = { 0 };

    if (gt_json_write(&b, c->arg[0], indent, html, &e) == 0)
        return gt_call_return_text(c, &b);
    nm_buf_done(&b);
    return gt_call_fail(c, "%s: %s", c->func->name, e.what);
}

gtv fn_to_json(struct gt_call *c)
{
    return call_return_json(c, NULL, true);
}
gtv fn_to_json_pretty(struct gt_call *c)
{
    return call_return_json(c, "  ", true);
}
gtv fn_to_raw_json(struct gt_call *c)
{
    return call_return_json(c, NULL, false);
}
gtv fn_to_raw_json_pretty(struct gt_call *c)
{
    return call_return_json(c, "  ", false);
}

static gtv call_return_trimmed(struct gt_call *c, struct nm_buf *b)
{
    const char *s = nm_buf_cstr(b);
    size_t n = b->n;
    gtv v;

    gt_trim_space(&s, &n);
    v = gt_call_reserve(c, b->n) ? gt_strn(c->a, s, n) : NULL;
    nm_buf_done(b);
    return v;
}

gtv fn_to_yaml(struct gt_call *c)
{
    struct nm_buf b = { 0 };

    gt_yaml_write(&b, c->arg[0]);
    return call_return_trimmed(c, &b);
}

gtv fn_to_toml(struct gt_call *c)
{
    struct nm_buf b = { 0 };

    gt_toml_write(&b, c->arg[0]);
    return call_return_trimmed(c, &b);
}

/* ---- time and dumps ---------------------------------------------------------------- */

gtv fn_timestamp(struct gt_call *c)
{
    struct nm_buf b = { 0 };

    if (c->n > 1)
        return gt_call_fail(
            c, "timestamp: wrong number of arguments, expected 0 or 1, but got %zu",
            c->n);
    if (c->n == 1 && nm_streq(c->arg[0]->s, "unix"))
        nm_buf_printf(&b, "%lld", (long long)(gt_call_now(c) / NM_SECOND));
    else
        gt_time_format(&b, c->n ? c->arg[0]->s : "2006-01-02T15:04:05Z07:00",
                       gt_call_now(c));
    return gt_call_return_text(c, &b);
}

gtv fn_quiet(struct gt_call *c)
{
    (void)c;
    return &gt_empty;
}

gtv fn_spew_sprintf(struct gt_call *c)
{
    struct nm_buf b = { 0 };

    gt_sprintf(&b, c->arg[0]->s, c->arg[0]->len, c->arg + 1, c->n - 1);
    return gt_call_return_text(c, &b);
}

static void value_dump(struct nm_buf *b, gtv v, int depth)
{
    enum gt_kind k = v->t->kind;

    if (gt_is_nil(v) || !gt_output_can_continue(b, 0)) {
        nm_buf_puts(b, gt_is_nil(v) ? "(interface {}) <nil>" : "");
        return;
    }
    nm_buf_printf(b, "(%s) ", v->t->name);
    if (k == GT_STRING) {
        nm_buf_printf(b, "(len=%zu) ", v->len);
        nm_buf_quote(b, v->s, v->len, false);
        return;
    }
    if (k != GT_LIST && k != GT_MAP && k != GT_STRUCT) {
        gt_value_write(b, v);
        return;
    }
    if (k != GT_STRUCT)
        nm_buf_printf(b, k == GT_LIST ? "(len=%zu cap=%zu) " : "(len=%zu) ", v->n, v->n);
    nm_buf_puts(b, "{\n");
    for (size_t i = 0; i < v->n && depth < NM_DEPTH_MAX && gt_output_can_continue(b, 0);
         i++) {
        nm_buf_printf(b, "%*s", depth + 1, "");
        if (k == GT_MAP) {
            value_dump(b, v->k[i], depth + 1);
            nm_buf_puts(b, ": ");
        } else if (k == GT_STRUCT) {
            nm_buf_printf(b, "%s: ", v->k[i]->s);
        }
        value_dump(b, v->v[i], depth + 1);
        nm_buf_puts(b, i + 1 < v->n ? ",\n" : "\n");
    }
    nm_buf_printf(b, "%*s}", depth, "");
}

gtv fn_sdump(struct gt_call *c)
{
    struct nm_buf b = { 0 };

    for (size_t i = 0; i < c->n; i++) {
        value_dump(&b, c->arg[i], 0);
        nm_buf_putc(&b, '\n');
    }
    return gt_call_return_text(c, &b);
}
