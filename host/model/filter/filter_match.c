/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates filter expressions for an object.
 *
 * An object has the structure of Nomad's own structs: API names with their exact case,
 * and the kinds of Go.
 * [M1] A path leads to a struct filter_match_ref: a kind and the location of the value.
 * [M2] A path whose last part is a missing key of a map is "not present", for which each
 *      operator has a defined result. Any other path that leads nowhere is an error.
 * [M3] A name bound by any or all stands for a path (elements) or a value (keys,
 *      indexes).
 * [M4] Each step is subtracted from FILTER_BUDGET. Without this limit, n nested
 *      collections over two elements would take 2^n steps.
 *
 * Members that exist only in HTTP responses or job files are invisible for filters. */
#include <math.h>

#include "model/filter/filter.h"

enum kind {
    K_INVALID, /* a nil pointer, or nothing */
    K_BOOL,
    K_INT,
    K_UINT,
    K_FLOAT,
    K_STRING,
    K_STRUCT,
    K_MAP,
    K_SLICE
};
static const char *const kind_names[] = { "invalid", "bool",   "int", "uint64", "float64",
                                          "string",  "struct", "map", "slice" };

struct filter_match_ref {
    enum kind kind;
    bool pointer;   /* can be nil: "is nil" is allowed */
    bool wide;      /* int64 instead of int in Go */
    uint16_t field; /* kind of the row that p belongs to; 0: the value is in `any` */
    const struct nomad_schema *schema;
    const void *p;
    const struct nm_value *any;
    union {
        bool b;
        int64_t i;
        uint64_t u;
        double f;
        const char *str;
    };
};

struct filter_match_bound {
    struct filter_match_bound *up;
    const char *name;
    bool is_path;
    const nomad_strings *path;     /* path of an element */
    struct filter_match_ref value; /* value of a key or an index */
};

struct filter_match_evaluation {
    struct nm_arena *arena; /* released after this evaluation */
    const struct nomad_schema *schema;
    const void *obj;
    struct filter_match_bound *bound;
    struct nm_error *error;
    int64_t budget; /* [M4] */
};

/* ---- references to values ---------------------------------------------------------- */

static struct filter_match_ref ref_from_value(const struct nm_value *value)
{
    struct filter_match_ref ref = { .any = value, .pointer = true };

    switch (value ? value->type : NM_NULL) {
    case NM_NULL:
        break;
    case NM_BOOL:
        ref.kind = K_BOOL;
        ref.b = value->b;
        break;
    case NM_INT:
        ref.kind = K_INT;
        ref.i = value->i;
        break;
    case NM_FLOAT:
        ref.kind = K_FLOAT;
        ref.f = value->f;
        break;
    case NM_STRING:
        ref.kind = K_STRING;
        ref.str = value->s;
        break;
    case NM_LIST:
        ref.kind = K_SLICE;
        break;
    case NM_MAP:
        ref.kind = K_MAP;
        break;
    }
    return ref;
}

static struct filter_match_ref ref_from_struct(const struct nomad_schema *schema,
                                               const void *data, bool pointer)
{
    return (struct filter_match_ref){ .kind = data ? K_STRUCT : K_INVALID,
                                      .pointer = pointer,
                                      .schema = schema,
                                      .p = data };
}

static struct filter_match_ref ref_from_string(const char *text)
{
    return (struct filter_match_ref){ .kind = K_STRING, .str = nm_s(text) };
}

static struct filter_match_ref ref_from_int(int64_t i)
{
    return (struct filter_match_ref){ .kind = K_INT, .i = i };
}

static struct filter_match_ref ref_from_strings(const nomad_strings *strings)
{
    return (
        struct filter_match_ref){ .kind = K_SLICE, .field = NOMAD_STRINGS, .p = strings };
}

/* Returns true if the field has the type int64 in Go, as times and durations do. Error
 * messages distinguish int64 from int. */
static bool field_is_int64(const struct nomad_field *field)
{
    return field->kind == NOMAD_DURATION ||
           (field->kind == NOMAD_INT && (nm_has_suffix(nm_s(field->api), "Time") ||
                                         nm_has_suffix(nm_s(field->api), "At")));
}

static const char *ref_kind_name(const struct filter_match_ref *ref)
{
    return ref->kind == K_INT && ref->wide ? "int64" : kind_names[ref->kind];
}

/* Returns a reference to the member of a row. */
static struct filter_match_ref ref_from_member(const struct nomad_field *field,
                                               uint32_t flags, const void *data)
{
    struct filter_match_ref ref = { .field = field->kind,
                                    .schema = field->sub,
                                    .p = data,
                                    .wide = field_is_int64(field) };

    switch (field->kind) {
    case NOMAD_BOOL:
        ref.kind = K_BOOL;
        ref.b = *(const bool *)data;
        break;
    case NOMAD_INT:
        ref.kind = K_INT;
        ref.i = *(const int64_t *)data;
        break;
    case NOMAD_DURATION:
        ref.kind = K_INT;
        ref.i = ((const nomad_duration *)data)->ns;
        break;
    case NOMAD_UINT:
        ref.kind = K_UINT;
        ref.u = *(const uint64_t *)data;
        break;
    case NOMAD_FLOAT:
        ref.kind = K_FLOAT;
        ref.f = *(const double *)data;
        break;
    case NOMAD_STRING:
        ref.kind = K_STRING;
        ref.str = nm_s(*(const char *const *)data);
        break;
    case NM_K_TIME:
        ref.kind = K_STRUCT;
        ref.schema = NULL;
        break;
    case NOMAD_BLOCK:
        return ref_from_struct(field->sub, *(void *const *)data, !(flags & NM_C_VALUE));
    case NM_K_EMBED:
        return ref_from_struct(field->sub, data, false);
    case NM_K_ANY:
        return ref_from_value(*(struct nm_value *const *)data);
    case NOMAD_STRINGS:
    case NM_K_INTS:
    case NM_K_BYTES:
    case NOMAD_BLOCKS:
        ref.kind = K_SLICE;
        break;
    default:
        ref.kind = K_MAP;
        break;
    }
    return ref;
}

/* Every list and map begins with its count, followed by keys or items. */
static uint32_t ref_count(const struct filter_match_ref *ref)
{
    return ref->any ? (uint32_t)ref->any->n : *(const uint32_t *)ref->p;
}

static bool ref_is_nil(const struct filter_match_ref *ref)
{
    if (ref->kind == K_INVALID)
        return true;
    if (ref->any || (ref->kind != K_MAP && ref->kind != K_SLICE))
        return false;
    return ref->field == NM_K_BYTES ? !((const nm_bytes *)ref->p)->p
                                    : !((const nomad_strings *)ref->p)->v;
}

static struct filter_match_ref ref_list_item(const struct filter_match_ref *ref,
                                             uint32_t index)
{
    if (ref->any)
        return ref_from_value(ref->any->v[index]);
    switch (ref->field) {
    case NOMAD_STRINGS:
        return ref_from_string(((const nomad_strings *)ref->p)->v[index]);
    case NM_K_INTS:
        return ref_from_int(((const nm_ints *)ref->p)->v[index]);
    case NM_K_BYTES:
        return (struct filter_match_ref){ .kind = K_UINT,
                                          .u = ((const nm_bytes *)ref->p)->p[index] };
    default:
        return ref_from_struct(ref->schema, ((const nm_list *)ref->p)->v[index], true);
    }
}

static struct filter_match_ref ref_map_item(const struct filter_match_ref *ref,
                                            uint32_t index)
{
    if (ref->any)
        return ref_from_value(ref->any->v[index]);
    switch (ref->field) {
    case NOMAD_MAP:
        return ref_from_string(((const nomad_map *)ref->p)->v[index]);
    case NM_K_INTMAP:
        return ref_from_int(((const nm_int_map *)ref->p)->v[index]);
    case NM_K_UINTMAP:
        return (struct filter_match_ref){
            .kind = K_UINT, .u = (uint64_t)((const nm_int_map *)ref->p)->v[index]
        };
    case NM_K_BOOLMAP:
        return (struct filter_match_ref){
            .kind = K_BOOL, .b = ((const nm_int_map *)ref->p)->v[index] != 0
        };
    case NM_K_FLOATMAP:
        return (struct filter_match_ref){ .kind = K_FLOAT,
                                          .f = ((const nm_float_map *)ref->p)->v[index] };
    case NM_K_STRINGSMAP:
        return ref_from_strings(&((const nm_strings_map *)ref->p)->v[index]);
    case NM_K_DICT:
        return ref_from_struct(ref->schema, ((const nm_dict *)ref->p)->v[index], true);
    default: /* DICTLIST */
        return (struct filter_match_ref){ .kind = K_SLICE,
                                          .field = NOMAD_BLOCKS,
                                          .schema = ref->schema,
                                          .p =
                                              &((const nm_dict_list *)ref->p)->v[index] };
    }
}

static const char *ref_map_key(const struct filter_match_ref *ref, uint32_t index)
{
    return ref->any ? ref->any->k[index] : ((const nomad_map *)ref->p)->k[index];
}

/* ---- following a path -------------------------------------------------------------- */

enum walked { FOUND, NO_KEY, DEAD_END };

static bool ref_find_member(const struct filter_match_ref *ref, const char *name,
                            struct filter_match_ref *ret)
{
    for (uint32_t i = 0; ref->schema && i < ref->schema->n; i++) {
        const struct nomad_field *field = nm_row(ref->schema, i);
        uint32_t flags = nm_row_flags(ref->schema, i);
        const char *api = field->api ? field->api : field->name;

        if (field->kind == NM_K_EMBED) {
            struct filter_match_ref inner =
                ref_from_struct(field->sub, NM_CAT_OFFSET(ref->p, field), false);

            if (ref_find_member(&inner, name, ret))
                return true;
            continue;
        }
        if (flags & (NM_C_HTTP_ONLY | NM_C_CLIENT) || strcmp(nm_s(api), name) != 0)
            continue;
        /* Otherwise a caller could guess the secret character by character. */
        if (flags & NM_C_SECRET) {
            *ret = (struct filter_match_ref){ .kind = K_STRING,
                                              .field = NOMAD_STRING,
                                              .str = "" };
            return true;
        }
        *ret = ref_from_member(field, flags, NM_CAT_OFFSET(ref->p, field));
        if (flags & NM_C_PTR) {
            ret->pointer = true;
            if (!nm_has_bit(ref->p, i) && field->kind != NOMAD_BLOCK)
                ret->kind = K_INVALID;
        }
        return true;
    }
    return false;
}

static enum walked ref_enter_list(struct filter_match_evaluation *evaluation,
                                  const struct filter_match_ref *ref, const char *part,
                                  struct filter_match_ref *ret, char **reason)
{
    int64_t i;

    if (nm_parse_i64(part, &i) < 0) {
        *reason = nm_arena_printf(evaluation->arena,
                                  "couldn't convert value \"%s\" to type int", part);
        return DEAD_END;
    }
    if (i < 0 || i >= (int64_t)ref_count(ref)) {
        *reason =
            nm_arena_printf(evaluation->arena, "index %lld is out of range (length = %u)",
                            (long long)i, ref_count(ref));
        return DEAD_END;
    }
    *ret = ref_list_item(ref, (uint32_t)i);
    return FOUND;
}

static enum walked ref_enter(struct filter_match_evaluation *evaluation,
                             const struct filter_match_ref *ref, const char *part,
                             struct filter_match_ref *ret, char **reason)
{
    if (ref->kind == K_SLICE)
        return ref_enter_list(evaluation, ref, part, ret, reason);
    if (ref->kind == K_MAP) {
        for (uint32_t i = 0; i < ref_count(ref); i++) {
            if (!strcmp(ref_map_key(ref, i), part)) {
                *ret = ref_map_item(ref, i);
                return FOUND;
            }
        }
        *reason = nm_arena_printf(evaluation->arena, "couldn't find key \"%s\"", part);
        return NO_KEY;
    }
    if (ref_find_member(ref, part, ret))
        return FOUND;
    *reason = nm_arena_printf(evaluation->arena,
                              "couldn't find key: struct field with name \"%s\"", part);
    return DEAD_END;
}

/* Formats a path as a JSON pointer (RFC 6901): a slash within a part is ~1, a tilde
 * ~0. */
static char *path_format(struct filter_match_evaluation *evaluation,
                         const nomad_strings *path)
{
    struct nm_buf buffer = { 0 };
    char *ret;

    for (uint32_t i = 0; i < path->n; i++) {
        nm_buf_putc(&buffer, '/');
        for (const char *c = path->v[i]; *c; c++)
            if (*c == '~' || *c == '/')
                nm_buf_puts(&buffer, *c == '~' ? "~0" : "~1");
            else
                nm_buf_putc(&buffer, *c);
    }
    ret = nm_arena_strn(evaluation->arena, (const char *)buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return ret;
}

/* Follows a path from the root object. *ret_found false: not present [M2]. */
static int path_follow(struct filter_match_evaluation *evaluation,
                       const nomad_strings *path, struct filter_match_ref *ret,
                       bool *ret_found)
{
    struct filter_match_ref ref = ref_from_struct(evaluation->schema, evaluation->obj,
                                                  false),
                            next = ref;
    char *reason = NULL;
    enum walked walked;

    *ret_found = true;
    for (uint32_t i = 0; i < path->n; i++, ref = next) {
        if (ref.kind != K_STRUCT && ref.kind != K_MAP && ref.kind != K_SLICE)
            return nm_fail(
                evaluation->error, -EINVAL,
                "error finding value in datum: %s: at part %u, invalid value kind: %s",
                path_format(evaluation, path), i, ref_kind_name(&ref));
        walked = ref_enter(evaluation, &ref, path->v[i], &next, &reason);
        if (walked == NO_KEY && i + 1 == path->n) {
            *ret_found = false;
            return 0;
        }
        if (walked != FOUND)
            return nm_fail(evaluation->error, -EINVAL,
                           "error finding value in datum: %s at part %u: %s",
                           path_format(evaluation, path), i, reason);
    }
    *ret = ref;
    return 0;
}

/* [M4] Appends a part and charges for it, because the key of a map can be long. */
static void path_push(struct filter_match_evaluation *evaluation, nomad_strings *path,
                      const char *part)
{
    evaluation->budget -= (int64_t)strlen(part) / 32;
    nm_strings_push(evaluation->arena, path, part);
}

static int selector_find(struct filter_match_evaluation *evaluation,
                         const struct filter_selector *sel, struct filter_match_ref *ret,
                         bool *ret_found)
{
    struct filter_match_bound *bound = evaluation->bound;
    nomad_strings path = { 0 };

    while (bound && (sel->path.n == 0 || !nm_streq(bound->name, sel->path.v[0])))
        bound = bound->up;
    if (!bound)
        return path_follow(evaluation, &sel->path, ret, ret_found);
    if (!bound->is_path) {
        *ret_found = true;
        *ret = bound->value;
        if (sel->path.n == 1)
            return 0;
        return nm_fail(evaluation->error, -EINVAL, "/%s references a %s so %s is invalid",
                       bound->name, kind_names[bound->value.kind],
                       path_format(evaluation, &sel->path));
    }
    for (uint32_t i = 0; i < bound->path->n; i++)
        path_push(evaluation, &path, bound->path->v[i]);
    for (uint32_t i = 1; i < sel->path.n; i++)
        path_push(evaluation, &path, sel->path.v[i]);
    return path_follow(evaluation, &path, ret, ret_found);
}

/* ---- operators --------------------------------------------------------------------- */

/* Compares a value with text. Returns 0, a negative code, or FILTER_SYNTAX if the text
 * cannot be parsed as the value's kind; evaluation->e is set in that case too. */
static int ref_equals(struct filter_match_evaluation *evaluation,
                      const struct filter_match_ref *ref, const char *raw,
                      const char *none, bool *ret)
{
    int64_t i = 0;
    uint64_t u = 0;
    double f = 0;
    bool b = false;
    int rc;

    switch (ref->kind) {
    case K_BOOL:
        rc = filter_bool(evaluation->error, raw, &b);
        *ret = rc == 0 && b == ref->b;
        return rc;
    case K_INT:
        rc = filter_int(evaluation->error, raw, &i);
        *ret = rc == 0 && i == ref->i;
        return rc;
    case K_UINT:
        rc = filter_uint(evaluation->error, raw, &u);
        *ret = rc == 0 && u == ref->u;
        return rc;
    case K_FLOAT:
        rc = filter_float(evaluation->error, raw, &f);
        *ret = rc == 0 && !islessgreater(f, ref->f) && !isunordered(f, ref->f);
        return rc;
    case K_STRING:
        *ret = !strcmp(raw, ref->str);
        return 0;
    default:
        return nm_fail(evaluation->error, -EINVAL, "%s", none);
    }
}

static int ref_list_contains(struct filter_match_evaluation *evaluation,
                             const struct filter_match_ref *ref, const char *raw,
                             bool *ret)
{
    static const char none[] =
        "unable to find suitable primitive comparison function for \"in\" comparison";
    struct filter_match_ref it;
    int rc;

    *ret = false;
    if (!ref->any && (ref->field == NOMAD_BLOCKS))
        return nm_fail(evaluation->error, -EINVAL, "%s", none);
    for (uint32_t i = 0; i < ref_count(ref) && !*ret; i++) {
        it = ref_list_item(ref, i);
        if (it.kind == K_INVALID)
            continue;
        rc = ref_equals(evaluation, &it, raw, none, ret);
        if (rc == FILTER_SYNTAX && ref->any)
            continue; /* a list with values of several kinds: skip this one */
        if (rc)
            return rc;
    }
    return 0;
}

static char *selector_quote(struct filter_match_evaluation *evaluation,
                            const struct filter_node *node)
{
    char *text = nm_filter_selector_text(evaluation->arena, &node->sel);
    struct nm_buf buffer = { 0 };
    char *ret;

    nm_json_string(&buffer, text, strlen(text));
    ret = nm_arena_strn(evaluation->arena, (const char *)buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return ret;
}

static int ref_fail_operation(struct filter_match_evaluation *evaluation,
                              const struct filter_node *node,
                              const struct filter_match_ref *ref, const char *what)
{
    return nm_fail(evaluation->error, -EINVAL,
                   "cannot perform %s operations on type %s for selector: %s", what,
                   ref_kind_name(ref), selector_quote(evaluation, node));
}

static int ref_contains(struct filter_match_evaluation *evaluation,
                        const struct filter_node *node,
                        const struct filter_match_ref *ref, bool *ret)
{
    int rc;

    switch (ref->kind) {
    case K_MAP:
        *ret = false;
        for (uint32_t i = 0; i < ref_count(ref) && !*ret; i++)
            *ret = !strcmp(ref_map_key(ref, i), node->raw);
        return 0;
    case K_SLICE:
        return ref_list_contains(evaluation, ref, node->raw, ret);
    case K_STRING:
        *ret = nm_find_text(ref->str, node->raw) != NULL;
        return 0;
    case K_BOOL:
    case K_INT:
    case K_UINT:
    case K_FLOAT:
        rc = ref_equals(evaluation, ref, node->raw, "", ret);
        if (rc)
            return rc;
        break;
    default:
        break;
    }
    return ref_fail_operation(evaluation, node, ref, "in/contains");
}

static const char *ref_type_name(struct filter_match_evaluation *evaluation,
                                 const struct filter_match_ref *ref)
{
    static const char *const maps[] = { "string", "int",     "uint64",
                                        "bool",   "float64", "[]string" };

    if (ref->any && ref->kind == K_MAP)
        return "map[string]interface {}";
    if (ref->any && ref->kind == K_SLICE)
        return "[]interface {}";
    switch (ref->field) {
    case NOMAD_STRINGS:
        return "[]string";
    case NM_K_INTS:
        return "[]uint16";
    case NOMAD_BLOCKS:
        return nm_arena_printf(evaluation->arena, "[]*structs.%s", ref->schema->name);
    case NOMAD_MAP:
        return "map[string]string";
    case NOMAD_DURATION:
        return "time.Duration";
    case NM_K_TIME:
        return "time.Time";
    case NM_K_DICT:
        return nm_arena_printf(evaluation->arena, "map[string]*structs.%s",
                               ref->schema->name);
    case NM_K_DICTLIST:
        return nm_arena_printf(evaluation->arena, "map[string][]*structs.%s",
                               ref->schema->name);
    default:
        break;
    }
    if (ref->field >= NM_K_INTMAP && ref->field <= NM_K_STRINGSMAP)
        return nm_arena_printf(evaluation->arena, "map[string]%s",
                               maps[ref->field - NM_K_INTMAP + 1]);
    if (ref->kind == K_STRUCT)
        return nm_arena_printf(evaluation->arena, "structs.%s", ref->schema->name);
    return ref_kind_name(ref);
}

static int ref_matches_regex(struct filter_match_evaluation *evaluation,
                             const struct filter_node *node,
                             const struct filter_match_ref *ref, bool *ret)
{
    const char *text = ref->kind == K_STRING ? ref->str : NULL;
    struct nm_buf buffer = { 0 };

    if (ref->field == NM_K_BYTES && ref->kind == K_SLICE) {
        const nm_bytes *bytes = ref->p;

        text = nm_arena_strn(evaluation->arena, (const char *)bytes->p, bytes->n);
    }
    if (!text)
        return nm_fail(evaluation->error, -EINVAL,
                       "value of type %s is not convertible to []byte",
                       ref_type_name(evaluation, ref));
    if (node->re) {
        *ret = nm_regex_match_metered(node->re, text, &evaluation->budget);
        return 0;
    }
    nm_json_string(&buffer, node->raw, strlen(node->raw));
    nm_fail(evaluation->error, -EINVAL, "failed to compile regular expression %s: %s",
            nm_buf_cstr(&buffer), node->re_error);
    nm_buf_done(&buffer);
    return -EINVAL;
}

static int ref_apply_operator(struct filter_match_evaluation *evaluation,
                              const struct filter_node *node,
                              const struct filter_match_ref *ref, bool *ret)
{
    bool mapping = ref->kind == K_MAP || ref->kind == K_SLICE;

    switch (node->op) {
    case FILTER_EQUAL:
    case FILTER_NOT_EQUAL:
        return ref_equals(
            evaluation, ref, node->raw,
            "unable to find suitable primitive comparison function for matching", ret);
    case FILTER_IN:
    case FILTER_NOT_IN:
        return ref_contains(evaluation, node, ref, ret);
    case FILTER_MATCHES:
    case FILTER_NOT_MATCHES:
        return ref_matches_regex(evaluation, node, ref, ret);
    case FILTER_EMPTY:
    case FILTER_NOT_EMPTY:
        if (!mapping && ref->kind != K_STRING)
            return ref_fail_operation(evaluation, node, ref, "is-empty");
        *ret = mapping ? ref_count(ref) == 0 : !*ref->str;
        return 0;
    case FILTER_NIL:
    case FILTER_NOT_NIL:
        if (!mapping && !ref->pointer)
            return ref_fail_operation(evaluation, node, ref, "is-nil");
        *ret = ref_is_nil(ref);
        return 0;
    }
    return nm_fail(evaluation->error, -EINVAL, "invalid match operation: %d",
                   (int)node->op);
}

/* [M4] Returns the cost of reading a value once. */
static int64_t ref_get_cost(const struct filter_match_ref *ref)
{
    if (ref->kind == K_STRING)
        return (int64_t)strlen(ref->str) / 32;
    return ref->kind == K_MAP || ref->kind == K_SLICE ? ref_count(ref) : 0;
}

static int filter_eval_match(struct filter_match_evaluation *evaluation,
                             const struct filter_node *node, bool *ret)
{
    bool negative = node->op == FILTER_NOT_EQUAL || node->op == FILTER_NOT_IN ||
                    node->op == FILTER_NOT_MATCHES || node->op == FILTER_NOT_EMPTY ||
                    node->op == FILTER_NOT_NIL;
    struct filter_match_ref ref = { 0 };
    bool found;
    int rc = selector_find(evaluation, &node->sel, &ref, &found);

    if (rc < 0)
        return rc;
    if (!found) {
        *ret = node->op == FILTER_NOT_EQUAL || node->op == FILTER_NOT_IN ||
               node->op == FILTER_NOT_MATCHES || node->op == FILTER_EMPTY ||
               node->op == FILTER_NIL;
        return 0;
    }
    evaluation->budget -= ref_get_cost(&ref) + (int64_t)strlen(nm_s(node->raw)) / 32;
    rc = ref_apply_operator(evaluation, node, &ref, ret);
    if (rc)
        return -EINVAL;
    *ret = *ret != negative;
    return 0;
}

/* ---- expressions ------------------------------------------------------------------- */

static int filter_eval(struct filter_match_evaluation *evaluation,
                       const struct filter_node *node, bool *ret);

static const nomad_strings *path_append(struct filter_match_evaluation *evaluation,
                                        const nomad_strings *base, const char *last)
{
    nomad_strings *path = NM_GET(evaluation->arena, nomad_strings);

    for (uint32_t i = 0; i < base->n; i++)
        path_push(evaluation, path, base->v[i]);
    path_push(evaluation, path, last);
    return path;
}

/* Returns the path that the selector of a collection stands for, with bound names
 * resolved. */
static const nomad_strings *
selector_resolve_path(struct filter_match_evaluation *evaluation,
                      const struct filter_selector *sel)
{
    nomad_strings *path = NM_GET(evaluation->arena, nomad_strings);
    struct filter_match_bound *bound = evaluation->bound;

    while (bound &&
           !(bound->is_path && sel->path.n && nm_streq(bound->name, sel->path.v[0])))
        bound = bound->up;
    for (uint32_t i = 0; bound && i < bound->path->n; i++)
        path_push(evaluation, path, bound->path->v[i]);
    for (uint32_t i = bound ? 1 : 0; i < sel->path.n; i++)
        path_push(evaluation, path, sel->path.v[i]);
    return path;
}

/* Evaluates the expression for one element, with its key or index and the element bound
 * to names. */
static int filter_eval_element(struct filter_match_evaluation *evaluation,
                               const struct filter_node *node,
                               const struct filter_match_ref *ref,
                               const nomad_strings *base, uint32_t index, bool *ret)
{
    bool map = ref->kind == K_MAP;
    const char *last =
        map ? ref_map_key(ref, index) : nm_arena_printf(evaluation->arena, "%u", index);
    struct filter_match_bound key = { .up = evaluation->bound,
                                      .name = node->two || map ? node->one : NULL,
                                      .value = map ? ref_from_string(last)
                                                   : ref_from_int(index) };
    struct filter_match_bound element = { .up = &key,
                                          .name = node->two ? node->two
                                                  : map     ? NULL
                                                            : node->one,
                                          .is_path = true,
                                          .path = path_append(evaluation, base, last) };
    int rc;

    evaluation->bound = &element;
    rc = filter_eval(evaluation, node->kids.v[0], ret);
    evaluation->bound = key.up;
    return rc;
}

static int filter_eval_collection(struct filter_match_evaluation *evaluation,
                                  const struct filter_node *node, bool *ret)
{
    const nomad_strings *base = selector_resolve_path(evaluation, &node->sel);
    struct filter_match_ref ref = { 0 };
    bool found, stop = node->type == FILTER_ANY;
    int rc = selector_find(evaluation, &node->sel, &ref, &found);

    if (rc < 0)
        return rc;
    *ret = false;
    if (!found)
        return 0;
    if (ref.kind != K_MAP && ref.kind != K_SLICE)
        return nm_fail(evaluation->error, -EINVAL, "%s is not a list or a map",
                       nm_filter_selector_text(evaluation->arena, &node->sel));
    if (node->two && nm_streq(node->one, node->two))
        return nm_fail(
            evaluation->error, -EINVAL,
            "\"%s\" cannot be used as a placeholder for both the index and the value",
            node->one);
    *ret = !stop;
    for (uint32_t i = 0; i < ref_count(&ref) && *ret != stop; i++) {
        rc = filter_eval_element(evaluation, node, &ref, base, i, ret);
        if (rc < 0)
            return rc;
    }
    return 0;
}

/* [M4] Returns the cost of visiting a node. Names and paths are compared and copied. */
static int64_t filter_get_step_cost(const struct filter_match_evaluation *evaluation,
                                    const struct filter_node *node)
{
    int64_t cost = 25;

    for (const struct filter_match_bound *bound = evaluation->bound; bound;
         bound = bound->up)
        cost += 1 + (int64_t)strlen(nm_s(bound->name)) / 32;
    for (uint32_t i = 0; i < node->sel.path.n; i++)
        cost += 4 + (int64_t)strlen(node->sel.path.v[i]) / 32;
    return cost;
}

static int filter_eval(struct filter_match_evaluation *evaluation,
                       const struct filter_node *node, bool *ret)
{
    bool stop = node->type == FILTER_OR;
    int rc = 0;

    evaluation->budget -= filter_get_step_cost(evaluation, node);
    if (evaluation->budget < 0)
        return -EINVAL;
    switch (node->type) {
    case FILTER_MATCH:
        return filter_eval_match(evaluation, node, ret);
    case FILTER_ALL:
    case FILTER_ANY:
        return filter_eval_collection(evaluation, node, ret);
    case FILTER_NOT:
        rc = filter_eval(evaluation, node->kids.v[0], ret);
        *ret = !*ret;
        return rc;
    case FILTER_OR:
    case FILTER_AND:
        for (uint32_t i = 0; i < node->kids.n; i++) {
            rc = filter_eval(evaluation, node->kids.v[i], ret);
            if (rc < 0 || *ret == stop)
                break;
        }
        return rc;
    }
    return rc;
}

int nm_filter_match(const struct nm_filter *filter, const struct nomad_schema *schema,
                    const void *obj, bool *ret_match, struct nm_error *reterr)
{
    struct filter_match_evaluation evaluation = { .arena = nm_arena_new(),
                                                  .schema = schema,
                                                  .obj = obj,
                                                  .error = reterr,
                                                  .budget = FILTER_BUDGET };
    struct nm_error before = *evaluation.error;
    bool match = false;
    int rc = filter_eval(&evaluation, filter->root, &match);

    nm_arena_unref(evaluation.arena);
    if (evaluation.budget < 0)
        return nm_fail(reterr, -E2BIG,
                       "the filter needs too many steps for one object: nest fewer "
                       "\"any\" and \"all\", or simplify its regular expressions");
    if (rc < 0)
        return rc;
    /* Restore the error: a comparison with a list of mixed kinds can set it although the
     * evaluation succeeds. */
    *evaluation.error = before;
    *ret_match = match;
    return 0;
}

static bool filter_node_names_key(const struct filter_node *node, const char *map,
                                  const char *key)
{
    const nomad_strings *path = &node->sel.path;

    for (uint32_t i = 0; i < node->kids.n; i++)
        if (filter_node_names_key(node->kids.v[i], map, key))
            return true;
    return path->n && nm_streq(path->v[0], map) &&
           (path->n == 1 || nm_streq(path->v[1], key));
}

bool nm_filter_names_key(const struct nm_filter *filter, const char *map, const char *key)
{
    return filter_node_names_key(filter->root, map, key);
}
