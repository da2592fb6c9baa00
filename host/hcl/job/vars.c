/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the variable declarations of a job file, with their defaults and validation
 * rules, and evaluates its locals.
 *
 * A default is a literal, without references and functions. A validation rule can refer
 * only to its own variable. Locals can refer to each other in any order; each is
 * evaluated once, after the locals that it needs. */
#include "hcl/functions/call.h"
#include "hcl/decode.h"
#include "hcl/job/vars.h"

static const struct hcl_scope closed = { .no_refs = true, .no_calls = true };

static bool variable_name_is_valid(struct hcl_run *r, const char *s)
{
    struct hcl_expr *e;
    struct hcl_mark m = hcl_diags_mark(r);
    bool ok = hcl_parse_expr(r, s, strlen(s), (struct hcl_pos){ .line = 1, .col = 1 },
                             &e) == 0 &&
              hcl_expr_keyword(e) && !strcmp(hcl_expr_keyword(e), s);

    hcl_diags_truncate(r, m);
    return ok;
}

void hcl_vars_done(struct hcl_vars *vs)
{
    nm_places_done(&vs->names);
}

struct hcl_var *hcl_var_find(const struct hcl_vars *vs, const char *name)
{
    uint32_t i = nm_places_get(&vs->names, name);

    return i == NM_NOWHERE ? NULL : &vs->v[i];
}

static struct hcl_var *variable_add(struct hcl_run *r, struct hcl_vars *vs,
                                    const char *name, struct hcl_range range)
{
    if (hcl_var_find(vs, name)) {
        hcl_error(r, (struct hcl_range){ 0 }, "Duplicate variable",
                  "Duplicate %s variable definition found.", name);
        return NULL;
    }
    vs->v = hcl_list_grow(r->a, vs->v, vs->n, &vs->cap, sizeof *vs->v);
    vs->v[vs->n] = (struct hcl_var){ .name = name, .range = range };
    nm_places_put(&vs->names, name, (uint32_t)vs->n);
    return &vs->v[vs->n++];
}

static void variable_set_default(struct hcl_run *r, struct hcl_var *v,
                                 const struct hcl_attr *attr)
{
    struct hcl_expr *e = hcl_attr_expr(r, attr);
    struct hcl_val *val = hcl_eval(r, e, &closed), *typed = val;
    const char *reason;

    v->invalid = true;
    if (!hcl_is_known(val))
        return;
    if (v->type && !(typed = hcl_convert(r, val, v->type, &reason))) {
        hcl_error(r, e->range, "Invalid default value for variable",
                  "This default value is not compatible with the variable's type "
                  "constraint: %s.",
                  reason);
        return;
    }
    v->val = typed;
    v->from = "default";
    v->range = e->range;
}

static void variable_check_description(struct hcl_run *r, const struct hcl_attr *attr)
{
    const char *reason;
    struct hcl_expr *e = hcl_attr_expr(r, attr);
    struct hcl_val *v = hcl_eval(r, e, &closed);

    if (v->state != HCL_UNKNOWN && !hcl_convert(r, v, &hcl_string, &reason))
        hcl_error(r, hcl_start_range(e), "Unsuitable value type", "Unsuitable value: %s",
                  reason);
}

/* ---- validation rules -------------------------------------------------------------- */
/* Checks that e refers to no variable or local other than var.<name>. Reports other
 * references and returns false. Sets *ret_itself if e refers to var.<name>. */
static bool rule_check_references(struct hcl_run *r, const struct hcl_expr *e,
                                  const char *name, bool *ret_itself)
{
    const struct hcl_expr *root = e ? hcl_traversal_root(e) : NULL;
    bool ok = true;

    if (!e)
        return true;
    if (root) {
        const struct hcl_expr *second = NULL;

        for (const struct hcl_expr *x = e; x != root; x = x->a)
            second = x;
        if (!strcmp(root->name, "var") && second && second->kind == HCL_E_ATTR &&
            !strcmp(second->name, name)) {
            *ret_itself = true;
            return true;
        }
        if (!strcmp(root->name, "var") || !strcmp(root->name, "local")) {
            hcl_error(r, second ? second->range : e->range,
                      "Invalid reference in variable validation",
                      "The condition for variable \"%s\" can only refer to the variable "
                      "itself, using var.%s.",
                      name, name);
            return false;
        }
        return true;
    }
    ok &= rule_check_references(r, e->a, name, ret_itself);
    ok &= rule_check_references(r, e->b, name, ret_itself);
    ok &= rule_check_references(r, e->c, name, ret_itself);
    ok &= rule_check_references(r, e->d, name, ret_itself);
    for (size_t i = 0; i < e->n; i++) {
        ok &= rule_check_references(r, e->items[i], name, ret_itself);
        if (e->keys)
            ok &= rule_check_references(r, e->keys[i], name, ret_itself);
    }
    return ok;
}

static const struct hcl_want rule_want[] = {
    { .name = "condition", .required = true },
    { .name = "error_message", .required = true },
};

/* Reads a validation block. An error in the condition or in the message does not prevent
 * the check of the other attribute. */
static struct hcl_var_rule rule_read(struct hcl_run *r, const char *name,
                                     const struct hcl_block *b)
{
    struct hcl_var_rule x = { .block = b, .message = "" };
    const struct hcl_attr *cond, *message;
    struct hcl_val *text = NULL;
    struct hcl_content c = { 0 };
    bool itself = false;

    hcl_body_content(r, b->body, rule_want, NM_COUNT(rule_want), false, NULL, &c);
    cond = hcl_content_find_attr(&c, "condition");
    message = hcl_content_find_attr(&c, "error_message");
    if (cond) {
        x.condition = hcl_attr_expr(r, cond);
        rule_check_references(r, x.condition, name, &itself);
        if (!itself)
            hcl_error(
                r, x.condition->range, "Invalid variable validation condition",
                "The condition for variable \"%s\" must refer to var.%s in order to "
                "test incoming values.",
                name, name);
    }
    if (message)
        text = hcl_read_value(r, message, &closed, &hcl_string);
    if (text && text->state == HCL_NULL) {
        hcl_report_unsuitable(r, hcl_attr_expr(r, message)->range,
                              "null value is not allowed");
    } else if (text) {
        x.message = text->s;
        if (strspn(x.message, " \t\r\n") == strlen(x.message))
            hcl_error(
                r, hcl_attr_expr(r, message)->range, "Invalid validation error message",
                "An empty or blank string is not a valid nor useful error message.");
    }
    return x;
}

static void rule_check_value(struct hcl_run *r, const struct hcl_var *v,
                             const struct hcl_var_rule *x)
{
    const char *reason = NULL, *roots[] = { "var" }, *names[] = { v->name };
    struct hcl_val *vals[] = { v->val }, *object = hcl_object(r->a, names, vals, 1),
                   *result;
    struct hcl_scope s = { .names = roots, .vals = &object, .n = 1 };
    const struct hcl_range *range = &x->block->def_range;

    if (!x->condition) {
        hcl_error(r, *range, "Invalid variable validation specification",
                  "validation requires a condition.");
        return;
    }
    result = hcl_eval(r, x->condition, &s);
    if (result->state == HCL_UNKNOWN)
        return;
    if (result->state == HCL_NULL) {
        hcl_error(r, x->condition->range, "Invalid variable validation result",
                  "Validation condition expression must return either true or false, not "
                  "null.");
        return;
    }
    result = hcl_convert(r, result, &hcl_bool, &reason);
    if (!result) {
        hcl_error(r, x->condition->range, "Invalid variable validation result",
                  "Invalid validation condition result value: %s.", reason);
        return;
    }
    if (!result->b)
        hcl_error(r, v->range,
                  nm_arena_printf(r->a, "Invalid value for %s variable", nm_s(v->from)),
                  "%s\n\nThis was checked by the validation rule at %s:%d,%d-%d.",
                  x->message, nm_s(range->file), range->start.line, range->start.col,
                  range->end.col);
}

int hcl_vars_check(struct hcl_run *r, struct hcl_vars *vs)
{
    size_t errors = r->diags->errors;

    for (size_t i = 0; i < vs->n; i++) {
        const struct hcl_var *v = &vs->v[i];

        if (!v->val && v->invalid)
            continue;
        if (!v->val) {
            hcl_error(r, (struct hcl_range){ 0 },
                      nm_arena_printf(r->a, "Unset variable \"%s\"", v->name),
                      "A used variable must be set or have a default value; see "
                      "https://developer.hashicorp.com/nomad/docs/reference/hcl2/"
                      "variables  for details.");
            continue;
        }
        for (size_t k = 0; k < v->n_rules; k++)
            rule_check_value(r, v, &v->rules[k]);
    }
    return r->diags->errors > errors ? -EINVAL : 0;
}

/* ---- declarations ------------------------------------------------------------------ */
static const struct hcl_want var_want[] = {
    { .name = "type" },
    { .name = "default" },
    { .name = "description" },
    { .name = "validation", .block = true },
};

static const struct hcl_type *variable_declared_type(struct hcl_run *r,
                                                     const struct hcl_attr *attr)
{
    struct hcl_expr *e;

    if (attr->expr)
        return hcl_type_expr(r, attr->expr, false);
    if (attr->json->type !=
        NM_STRING) /* in JSON, the type is an expression in a string */
        return hcl_type_expr(r, hcl_json_expr(r, attr->json, true), false);
    if (hcl_parse_expr(r, attr->json->s, attr->json->len, attr->json->range.start, &e) <
        0)
        return NULL;
    return hcl_type_expr(r, e, false);
}

void hcl_var_declare(struct hcl_run *r, struct hcl_vars *vs, const struct hcl_block *b)
{
    struct hcl_content c;
    const struct hcl_attr *attr;
    struct hcl_var *v;

    if (!variable_name_is_valid(r, b->labels[0]))
        hcl_error(r, b->label_ranges[0], "Invalid variable name",
                  "A name must start with a letter or underscore and may contain only "
                  "letters, digits, underscores, "
                  "and dashes.");
    v = variable_add(r, vs, b->labels[0], b->def_range);
    if (!v ||
        hcl_body_content(r, b->body, var_want, NM_COUNT(var_want), false, NULL, &c) < 0)
        return;
    if ((attr = hcl_content_find_attr(&c, "description")) != NULL)
        variable_check_description(r, attr);
    if ((attr = hcl_content_find_attr(&c, "type")) != NULL &&
        !(v->type = variable_declared_type(r, attr))) {
        v->invalid = true;
        return;
    }
    if ((attr = hcl_content_find_attr(&c, "default")) != NULL)
        variable_set_default(r, v, attr);
    if (!v->type && v->val)
        v->type = v->val->type;
    v->rules = NM_GET_N(r->a, c.n_blocks + 1, struct hcl_var_rule);
    for (size_t i = 0; i < c.n_blocks; i++)
        v->rules[v->n_rules++] = rule_read(r, v->name, c.blocks[i].block);
}

void hcl_vars_declare_defaults(struct hcl_run *r, struct hcl_vars *vs,
                               const struct hcl_body *b)
{
    struct hcl_content c;

    hcl_body_attrs(r, b, &c);
    for (size_t i = 0; i < c.n_attrs; i++) {
        struct hcl_var *v = variable_add(r, vs, c.attrs[i]->name, c.attrs[i]->range);

        if (!v)
            continue;
        variable_set_default(r, v, c.attrs[i]);
        if (v->val)
            v->type = v->val->type;
    }
}

struct hcl_val *hcl_vars_to_object(struct hcl_run *r, const struct hcl_vars *vs)
{
    const char **k = NM_GET_N(r->a, vs->n + 1, const char *);
    struct hcl_val **v = NM_GET_N(r->a, vs->n + 1, struct hcl_val *);

    for (size_t i = 0; i < vs->n; i++) {
        k[i] = vs->v[i].name;
        v[i] = vs->v[i].val ? vs->v[i].val : hcl_unknown(r->a, &hcl_any);
    }
    return hcl_object(r->a, k, v, vs->n);
}

/* ---- locals ------------------------------------------------------------------------ */
struct local {
    const char *name;
    const struct hcl_attr *attr;
    struct hcl_expr *expr;
    enum { LOCAL_NEW, LOCAL_OPEN, LOCAL_DONE, LOCAL_FAILED } state;
    bool whole; /* refers to the whole object `local`, not only to its members */
    size_t *needs, n_needs, cap;
};
struct locals {
    struct hcl_run *r;
    const struct hcl_scope *scope;
    /* The object `local`: keys are sorted; a value is NULL until it is evaluated. */
    struct hcl_val *all;
    struct local *v; /* in the order of `all` */
    size_t *todo, n_todo, cap;
};

static int local_compare_by_name(const void *a, const void *b)
{
    return strcmp(((const struct local *)a)->name, ((const struct local *)b)->name);
}

/* Collects the locals of all blocks, sorted by name. If a name occurs more than once, the
 * last definition counts. *ret_order has their indexes in the order of the file. */
static struct local *locals_collect(struct hcl_run *r, struct hcl_body **blocks, size_t n,
                                    size_t *ret_n, size_t **ret_order)
{
    _cleanup_(nm_map_freep) struct nm_map *seen = nm_map_new();
    const char **names = NULL;
    struct local *v = NULL;
    size_t out = 0, cap = 0;

    for (size_t i = 0; i < n; i++) {
        struct hcl_content c;

        hcl_body_attrs(r, blocks[i], &c);
        for (size_t k = 0; k < c.n_attrs; k++) {
            size_t at = (size_t)(uintptr_t)nm_map_get(seen, c.attrs[k]->name);

            if (!at) {
                v = hcl_list_grow(r->a, v, out, &cap, sizeof *v);
                v[at = out++] = (struct local){ .name = c.attrs[k]->name };
                nm_map_put(seen, c.attrs[k]->name, (void *)(uintptr_t)++at);
            }
            v[at - 1].attr = c.attrs[k];
        }
    }
    names = NM_GET_N(r->a, out + 1, const char *);
    for (size_t i = 0; i < out; i++)
        names[i] = v[i].name;
    if (out)
        qsort(v, out, sizeof *v, local_compare_by_name);
    for (size_t i = 0; i < out; i++)
        nm_map_put(seen, v[i].name, (void *)(uintptr_t)(i + 1));
    *ret_order = NM_GET_N(r->a, out + 1, size_t);
    for (size_t i = 0; i < out; i++)
        (*ret_order)[i] = (size_t)(uintptr_t)nm_map_get(seen, names[i]) - 1;
    *ret_n = out;
    return v;
}

/* Adds each local that expression e refers to as a dependency in me->needs. */
static void local_find_dependencies(struct locals *l, struct local *me,
                                    const struct hcl_expr *e)
{
    if (!e)
        return;
    if (e->kind == HCL_E_ROOT && !strcmp(e->name, "local"))
        me->whole = true;
    if (e->kind == HCL_E_ATTR && e->a->kind == HCL_E_ROOT &&
        !strcmp(e->a->name, "local")) {
        struct local key = { .name = e->name },
                     *x = bsearch(&key, l->v, l->all->n, sizeof key,
                                  local_compare_by_name);

        if (x) {
            me->needs =
                hcl_list_grow(l->r->a, me->needs, me->n_needs, &me->cap, sizeof(size_t));
            me->needs[me->n_needs++] = (size_t)(x - l->v);
        }
        return;
    }
    local_find_dependencies(l, me, e->a);
    local_find_dependencies(l, me, e->b);
    local_find_dependencies(l, me, e->c);
    local_find_dependencies(l, me, e->d);
    for (size_t i = 0; i < e->n; i++) {
        local_find_dependencies(l, me, e->items[i]);
        if (e->keys)
            local_find_dependencies(l, me, e->keys[i]);
    }
}

/* Returns an object with the locals that are evaluated so far. */
static struct hcl_val *locals_evaluated(struct locals *l)
{
    struct hcl_val **v = NM_GET_N(l->r->a, l->all->n + 1, struct hcl_val *);
    const char **k = NM_GET_N(l->r->a, l->all->n + 1, const char *);
    size_t n = 0;

    for (size_t i = 0; i < l->all->n; i++)
        if (l->all->v[i]) {
            k[n] = l->all->k[i];
            v[n++] = l->all->v[i];
        }
    return hcl_object(l->r->a, k, v, n);
}

static void local_eval(struct locals *l, struct local *me)
{
    size_t errors = l->r->diags->errors, i = (size_t)(me - l->v);
    const char *name = "local";
    struct hcl_scope inner = { .parent = l->scope, .names = &name, .n = 1 };
    struct hcl_val *v, *known;

    for (size_t k = 0; k < me->n_needs; k++)
        /* the error was already reported for the dependency */
        if (l->v[me->needs[k]].state == LOCAL_FAILED) {
            me->state = LOCAL_FAILED;
            return;
        }
    if (me->whole) {
        if (!hcl_spend_bytes(l->r, l->all->n * 2 * sizeof(void *), me->attr->range))
            return;
        known = locals_evaluated(l);
        inner.vals = &known;
    }
    v = hcl_eval(l->r, me->expr, me->whole ? &inner : l->scope);
    me->state = l->r->diags->errors == errors ? LOCAL_DONE : LOCAL_FAILED;
    if (me->state == LOCAL_DONE)
        l->all->v[i] = v;
}

static void locals_schedule(struct locals *l, size_t i)
{
    l->todo = hcl_list_grow(l->r->a, l->todo, l->n_todo, &l->cap, sizeof *l->todo);
    l->todo[l->n_todo++] = i;
}

/* Evaluates local i after the locals that it depends on. In a cycle, one local refers to
 * a local that has no value yet. That lookup fails and is reported as an error. */
static void local_eval_with_dependencies(struct locals *l, size_t i)
{
    locals_schedule(l, i);
    while (l->n_todo && !l->r->stopped) {
        struct local *me = &l->v[l->todo[l->n_todo - 1]];

        if (me->state != LOCAL_NEW) {
            l->n_todo--;
            if (me->state == LOCAL_OPEN)
                local_eval(l, me);
            continue;
        }
        me->state = LOCAL_OPEN;
        me->expr = hcl_attr_expr(l->r, me->attr);
        local_find_dependencies(l, me, me->expr);
        for (size_t k = me->n_needs; k-- > 0;)
            if (l->v[me->needs[k]].state == LOCAL_NEW)
                locals_schedule(l, me->needs[k]);
    }
}

int hcl_locals_eval(struct hcl_run *r, struct hcl_body **blocks, size_t n,
                    const struct hcl_scope *scope, struct hcl_val *local)
{
    struct locals l = { .r = r, .scope = scope, .all = local };
    size_t errors = r->diags->errors, *order;
    struct hcl_val *all;

    l.v = locals_collect(r, blocks, n, &local->n, &order);
    local->k = NM_GET_N(r->a, local->n + 1, const char *);
    local->v = NM_GET_N(r->a, local->n + 1, struct hcl_val *);
    for (size_t i = 0; i < local->n; i++)
        local->k[i] = l.v[i].name;
    for (size_t i = 0; i < local->n && !r->stopped; i++)
        local_eval_with_dependencies(&l, order[i]);
    if (r->diags->errors > errors)
        return -EINVAL;
    all = locals_evaluated(&l);
    *local = *all;
    return 0;
}
