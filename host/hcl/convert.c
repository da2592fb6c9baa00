/* SPDX-License-Identifier: Apache-2.0 */
/* Converts an HCL value to another type. The caller has checked that the types permit it
 * (types.c). A conversion can still fail if a string is not a number or bool, or if a map
 * lacks an attribute that an object requires. */
#include "hcl/value.h"

static struct hcl_val *convert_fail(const char **ret_why, const char *reason)
{
    *ret_why = reason;
    return NULL;
}

static struct hcl_val *convert_value(struct hcl_run *r, struct hcl_val *v,
                                     const struct hcl_type *t, const char **ret_why);

static struct hcl_val *convert_to_primitive(struct hcl_run *r, struct hcl_val *v,
                                            const struct hcl_type *t,
                                            const char **ret_why)
{
    struct hcl_val *n;

    if (t->kind == HCL_STRING)
        return hcl_str(r->a, v->type->kind == HCL_BOOL ? v->b ? "true" : "false"
                                                       : hcl_num_text(r->a, v));
    if (t->kind == HCL_NUMBER) {
        n = hcl_num_parse(r->a, v->s, v->len);
        return n ? n : convert_fail(ret_why, "a number is required");
    }
    if (!strcmp(v->s, "true") || !strcmp(v->s, "1"))
        return hcl_bool_val(r->a, true);
    if (!strcmp(v->s, "false") || !strcmp(v->s, "0"))
        return hcl_bool_val(r->a, false);
    if (nm_strcaseeq(v->s, "true") || nm_strcaseeq(v->s, "false"))
        return convert_fail(
            ret_why,
            nm_arena_printf(
                r->a, "a bool is required; to convert from string, use lowercase \"%s\"",
                nm_strcaseeq(v->s, "true") ? "true" : "false"));
    return convert_fail(ret_why, "a bool is required");
}

/* Converts all elements to one type. If *elem is "any", chooses the type and stores it in
 * *elem. */
static struct hcl_val **convert_elements(struct hcl_run *r, struct hcl_val *v,
                                         const struct hcl_type **elem,
                                         const char **ret_why)
{
    struct hcl_val **out = NM_GET_N(r->a, v->n + 1, struct hcl_val *);
    const struct hcl_type **types = NM_GET_N(r->a, v->n + 1, const struct hcl_type *);

    if ((*elem)->kind == HCL_ANY && v->type->elem)
        *elem = v->type->elem;
    else if ((*elem)->kind == HCL_ANY && v->n)
        *elem = hcl_unify(r->a, v->type->elems, v->n);
    for (size_t i = 0; i < v->n; i++) {
        if (!(out[i] = convert_value(r, v->v[i], *elem, ret_why)))
            return NULL;
        types[i] = out[i]->type;
    }
    if (!v->n || !hcl_type_has_any(*elem))
        return out;
    *elem = hcl_unify(r->a, types, v->n);
    if (!*elem) {
        convert_fail(ret_why, "cannot find a common base type for all elements");
        return NULL;
    }
    for (size_t i = 0; i < v->n; i++)
        if (!(out[i] = convert_value(r, out[i], *elem, ret_why)))
            return NULL;
    return out;
}

static struct hcl_val *convert_to_collection(struct hcl_run *r, struct hcl_val *v,
                                             const struct hcl_type *t,
                                             const char **ret_why)
{
    const struct hcl_type *elem = t->elem;
    struct hcl_val **out = convert_elements(r, v, &elem, ret_why);

    if (!out)
        return NULL;
    if (t->kind == HCL_MAP)
        return hcl_map(r->a, elem, v->k, out, v->n);
    return t->kind == HCL_LIST ? hcl_list(r->a, elem, out, v->n)
                               : hcl_set(r->a, elem, out, v->n);
}

static struct hcl_val *convert_to_structure(struct hcl_run *r, struct hcl_val *v,
                                            const struct hcl_type *t,
                                            const char **ret_why)
{
    struct hcl_val **out = NM_GET_N(r->a, t->n + 1, struct hcl_val *);

    for (size_t i = 0; i < t->n; i++) {
        struct hcl_val *m = t->names ? hcl_val_member(v, t->names[i]) : v->v[i];

        if (t->names && !m)
            return convert_fail(
                ret_why,
                nm_arena_printf(r->a, "map has no element for required attribute \"%s\"",
                                t->names[i]));
        if (!(out[i] = convert_value(r, m, t->elems[i], ret_why)))
            return NULL;
    }
    return t->names ? hcl_object(r->a, t->names, out, t->n) : hcl_tuple(r->a, out, t->n);
}

static struct hcl_val *convert_value(struct hcl_run *r, struct hcl_val *v,
                                     const struct hcl_type *t, const char **ret_why)
{
    if (t->kind == HCL_ANY || hcl_type_equal(v->type, t))
        return v;
    if (v->state == HCL_UNKNOWN || !hcl_spend_step(r, (struct hcl_range){ 0 }))
        return hcl_unknown(r->a, t);
    if (v->state == HCL_NULL)
        return hcl_null(r->a, t);
    switch (t->kind) {
    case HCL_LIST:
    case HCL_SET:
    case HCL_MAP:
        return convert_to_collection(r, v, t, ret_why);
    case HCL_OBJECT:
    case HCL_TUPLE:
        return convert_to_structure(r, v, t, ret_why);
    default:
        return convert_to_primitive(r, v, t, ret_why);
    }
}

struct hcl_val *hcl_convert(struct hcl_run *r, struct hcl_val *v,
                            const struct hcl_type *t, const char **ret_why)
{
    if (!hcl_type_is_convertible(r->a, v->type, t))
        return convert_fail(ret_why, hcl_type_mismatch(r->a, v->type, t));
    return convert_value(r, v, t, ret_why);
}
