/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes HCL bodies into objects of the model, with the rules that are common to all
 * schemas.
 *
 * [I1] The presence bit of a member is set exactly if the text gives it a value other
 *      than null. null is an error for members that are not pointers in Nomad's Go client
 *      library.
 * [I2] Decoding continues after an error, so that the user gets all errors at once. */
#include "base/text/duration.h"
#include "hcl/decode.h"
#include "model/model.h"

struct wants {
    struct hcl_want *v;
    size_t n;
};

static const struct nomad_field *schema_field(const struct nomad_schema *s, uint32_t i)
{
    return (const struct nomad_field *)((const char *)s->fields +
                                        (size_t)i * s->field_size);
}

static const struct hcl_shape *shape_find(const struct hcl_decoder *d,
                                          const struct nomad_schema *s, const char *name)
{
    for (size_t i = 0; i < d->n_shapes; i++)
        if (d->shapes[i].schema == s && !strcmp(d->shapes[i].name, name))
            return &d->shapes[i];
    return NULL;
}

static const struct hcl_hook *hook_find(const struct hcl_decoder *d,
                                        const struct nomad_schema *s)
{
    for (size_t i = 0; i < d->n_hooks; i++)
        if (d->hooks[i].schema == s)
            return &d->hooks[i];
    return NULL;
}

static bool kind_is_block(unsigned kind)
{
    return kind == NM_K_MAP || kind == NM_K_ANY || kind == NM_K_STRINGSMAP ||
           kind == NM_K_BLOCK || kind == NM_K_LIST || kind == NM_K_DICT ||
           kind == NOMAD_ANY;
}

static const struct nomad_field *schema_label_field(const struct nomad_schema *s)
{
    for (uint32_t i = 0; i < s->n; i++)
        if (schema_field(s, i)->flags & NOMAD_LABEL)
            return schema_field(s, i);
    return NULL;
}

/* Returns the field of the block's object that stores the label, or NULL. */
static const struct nomad_field *block_label_field(const struct hcl_shape *x,
                                                   const struct nomad_field *f)
{
    if (!f->sub)
        return NULL;
    if (!x || !x->label_api)
        return schema_label_field(f->sub);
    for (uint32_t i = 0; i < f->sub->n; i++)
        if (!strcmp(nm_s(schema_field(f->sub, i)->api), x->label_api))
            return schema_field(f->sub, i);
    return NULL;
}

static void wants_add(struct wants *w, const char *name, bool block, unsigned labels,
                      const char *label_name)
{
    w->v[w->n++] = (struct hcl_want){
        .name = name, .block = block, .labels = labels, .label_name = label_name
    };
}

/* Returns true if the field stores the label of the block b that is being decoded. */
static bool field_is_label_of(const struct hcl_decoder *d, const struct nomad_field *f,
                              const struct hcl_block *b)
{
    if (f->flags & NOMAD_LABEL)
        return true;
    if (!b || !b->n_labels)
        return false;
    for (size_t i = 0; i < d->n_shapes; i++)
        if (d->shapes[i].labels && d->shapes[i].label_api &&
            !strcmp(d->shapes[i].name, b->type) &&
            !strcmp(d->shapes[i].label_api, nm_s(f->api)))
            return true;
    return false;
}

static void wants_collect(const struct hcl_decoder *d, const struct nomad_schema *s,
                          const struct hcl_block *b, struct wants *w)
{
    w->n = 0;
    w->v = NM_GET_N(d->r->a, 2 * s->n + d->n_shapes + 1, struct hcl_want);
    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = schema_field(s, i);
        const struct hcl_shape *x = f->name ? shape_find(d, s, f->name) : NULL;
        enum hcl_how how = x ? x->how : HCL_BY_KIND;

        if (!f->name || how == HCL_HIDDEN || field_is_label_of(d, f, b))
            continue;
        if (how == HCL_AS_BOTH || how == HCL_AS_ATTR ||
            (how == HCL_BY_KIND && !kind_is_block(f->kind)))
            wants_add(w, f->name, false, 0, NULL);
        if (how == HCL_AS_BOTH)
            w->v[w->n - 1].quiet = true;
        if ((x && x->required) || (f->flags & NOMAD_REQUIRED && !kind_is_block(f->kind)))
            w->v[w->n - 1].required = true;
        if (how != HCL_AS_ATTR && kind_is_block(f->kind)) {
            unsigned labels = x                                      ? x->labels
                              : f->sub && schema_label_field(f->sub) ? 1
                                                                     : 0;
            wants_add(w, f->name, true, labels, x ? x->label_name : "name");
        }
    }
    for (size_t i = 0; i < d->n_shapes; i++) {
        const struct hcl_shape *x = &d->shapes[i];

        if (x->schema == s && (x->how == HCL_EXTRA_ATTR || x->how == HCL_EXTRA_BLOCK))
            wants_add(w, x->name, x->how == HCL_EXTRA_BLOCK, x->labels, x->label_name);
    }
}

const struct hcl_attr *hcl_content_find_attr(const struct hcl_content *c,
                                             const char *name)
{
    for (size_t i = 0; i < c->n_attrs; i++)
        if (!strcmp(c->attrs[i]->name, name))
            return c->attrs[i];
    return NULL;
}

/* ---- values ------------------------------------------------------------------------ */
void hcl_report_unsuitable(struct hcl_run *r, struct hcl_range range, const char *reason)
{
    hcl_error(r, range, "Unsuitable value type", "Unsuitable value: %s", reason);
}

struct hcl_val *hcl_read_value(struct hcl_run *r, const struct hcl_attr *attr,
                               const struct hcl_scope *s, const struct hcl_type *t)
{
    struct hcl_expr *e = hcl_attr_expr(r, attr);
    size_t errors = r->diags->errors;
    struct hcl_val *v = hcl_eval(r, e, s);
    const char *reason;

    v = hcl_convert(r, v, t, &reason);
    if (!v) {
        hcl_report_unsuitable(r, hcl_start_range(e), reason);
        return NULL;
    }
    if (!hcl_is_known(v)) {
        if (r->diags->errors == errors || !r->stopped)
            hcl_report_unsuitable(r, hcl_start_range(e), "value must be known");
        return NULL;
    }
    return v;
}

struct hcl_val *hcl_read_by_spec(struct hcl_run *r, const struct hcl_attr *attr,
                                 const struct hcl_scope *s, const struct hcl_type *t)
{
    struct hcl_expr *e = hcl_attr_expr(r, attr);
    const char *reason;
    struct hcl_val *v = hcl_convert(r, hcl_eval(r, e, s), t, &reason);

    if (!v)
        hcl_error(r, e->range, "Incorrect attribute value type",
                  "Inappropriate value for attribute \"%s\": %s.", attr->name, reason);
    return v && hcl_is_known(v) ? v : NULL;
}

static int integer_report_range(struct hcl_run *r, struct hcl_range range, bool is_signed,
                                int bits)
{
    const char *reason;

    if (is_signed)
        reason =
            nm_arena_printf(r->a, "value must be a whole number, between %lld and %lld",
                            bits >= 64 ? (long long)INT64_MIN : -(1ll << (bits - 1)),
                            bits >= 64 ? (long long)INT64_MAX : (1ll << (bits - 1)) - 1);
    else
        reason = nm_arena_printf(
            r->a, "value must be a whole number, between 0 and %llu inclusive",
            bits >= 64 ? UINT64_MAX : (1ull << bits) - 1);
    hcl_report_unsuitable(r, range, reason);
    return -EINVAL;
}

static int decode_integer(struct hcl_run *r, const struct hcl_val *v,
                          const struct nomad_field *f, int bits, void *p,
                          struct hcl_range range)
{
    uint64_t u;

    if (f->kind == NM_K_UINT) { /* fractions of unsigned numbers are cut off */
        u = mpfr_get_uj(v->num, MPFR_RNDZ);
        if (mpfr_sgn(v->num) < 0 || !mpfr_fits_uintmax_p(v->num, MPFR_RNDZ) ||
            (bits && bits < 64 && u >> bits))
            return integer_report_range(r, range, false, bits ? bits : 64);
        *(uint64_t *)p = u;
        return 0;
    }
    if (bits == -8) {
        /* NOLINTNEXTLINE(bugprone-signed-char-misuse,cert-str34-c): a signed number */
        *(int64_t *)p = (int8_t)mpfr_get_sj(v->num, MPFR_RNDZ);
        return 0;
    }
    if (!hcl_num_i64(v, p))
        return integer_report_range(r, range, true, bits > 0 ? bits : 64);
    if (bits > 0 && bits < 64 && (*(int64_t *)p + (1ll << (bits - 1))) >> bits)
        return integer_report_range(r, range, true, bits);
    return 0;
}

static int decode_duration(struct hcl_run *r, const struct hcl_attr *attr,
                           const struct hcl_scope *s, nomad_duration *p)
{
    struct hcl_expr *e = hcl_attr_expr(r, attr);
    struct hcl_val *v = hcl_eval(r, e, s);
    struct hcl_range start = hcl_start_range(e);
    const char *reason;

    if (v->state == HCL_UNKNOWN) {
        hcl_report_unsuitable(r, start, "value must be known");
        return -EINVAL;
    }
    if (v->state == HCL_NULL)
        return hcl_error(r, start, "Unsuitable value", "Unsuitable duration value: nil");
    if (v->type->kind == HCL_NUMBER)
        return hcl_num_i64(v, &p->ns) ? 1 : integer_report_range(r, start, true, 64);
    v = hcl_convert(r, v, &hcl_string, &reason);
    if (!v || v->type->kind != HCL_STRING) {
        hcl_report_unsuitable(r, start,
                              v ? "a duration such as \"30s\" is required" : reason);
        return -EINVAL;
    }
    if (nm_duration_parse(v->s, &p->ns) < 0)
        return hcl_error(r, start, "Unsuitable value type",
                         "Unsuitable duration value: %s",
                         nm_duration_error_text(r->a, v->s));
    return 1;
}

/* Returns why a string, or one inside of a list or map, cannot be stored as a C string;
 * NULL if it can. */
static const char *text_reject_reason(const struct hcl_val *v)
{
    const char *reason = NULL;

    if (v->state == HCL_NULL)
        return "null value is not allowed";
    if (v->type->kind == HCL_STRING)
        return strlen(v->s) == v->len ? NULL : "text must not contain a null character";
    if (v->type->kind >= HCL_LIST)
        for (size_t i = 0; i < v->n && !reason; i++)
            reason = text_reject_reason(v->v[i]);
    return reason;
}

static void decode_strings(struct hcl_run *r, const struct hcl_val *v, nomad_strings *l)
{
    l->n = 0;
    l->v = NM_GET_N(r->a, nm_array_capacity((uint32_t)v->n), const char *);
    for (size_t i = 0; i < v->n; i++)
        l->v[l->n++] = v->v[i]->state == HCL_KNOWN ? v->v[i]->s : "";
}

static void decode_map(struct hcl_run *r, const struct hcl_val *v, nomad_map *m)
{
    m->n = 0;
    m->k = NM_GET_N(r->a, nm_array_capacity((uint32_t)v->n), const char *);
    m->v = NM_GET_N(r->a, nm_array_capacity((uint32_t)v->n), const char *);
    for (size_t i = 0; i < v->n; i++) {
        m->k[m->n] = v->k[i];
        m->v[m->n++] = v->v[i]->state == HCL_KNOWN ? v->v[i]->s : "";
    }
}

static int decode_integers(struct hcl_run *r, const struct hcl_val *v, nm_ints *l,
                           struct hcl_range range)
{
    l->n = 0;
    l->v = NM_GET_N(r->a, v->n + 1, int64_t);
    for (size_t i = 0; i < v->n; i++)
        if (v->v[i]->state != HCL_KNOWN || !hcl_num_i64(v->v[i], &l->v[l->n++]))
            return integer_report_range(r, range, true, 64);
    return 0;
}

static const struct hcl_type *field_type(struct nm_arena *a, const struct nomad_field *f)
{
    switch (f->kind) {
    case NM_K_BOOL:
        return &hcl_bool;
    case NM_K_INT:
    case NM_K_UINT:
    case NM_K_FLOAT:
        return &hcl_number;
    case NM_K_STRING:
        return &hcl_string;
    case NM_K_STRINGS:
        return hcl_type_of(a, HCL_LIST, &hcl_string);
    case NM_K_INTS:
        return hcl_type_of(a, HCL_LIST, &hcl_number);
    case NM_K_MAP:
        return hcl_type_of(a, HCL_MAP, &hcl_string);
    default:
        return &hcl_any;
    }
}

static int decode_any(struct hcl_run *r, const struct nomad_field *f, struct nm_value *v,
                      void *p)
{
    struct nm_buf json = { 0 };

    if (f->kind == NM_K_ANY) {
        *(struct nm_value **)p = v;
        return 1;
    }
    nm_value_to_json(v, &json);
    ((nomad_any *)p)->json = nm_arena_str(r->a, nm_buf_cstr(&json));
    nm_buf_done(&json);
    return 1;
}

/* Decodes one attribute into p. Returns 1 if the member has a value, 0 if it is null, or
 * -EINVAL. */
static int decode_member(struct hcl_run *r, const struct nomad_field *f, int bits,
                         bool plain, void *p, const struct hcl_attr *attr,
                         const struct hcl_scope *s)
{
    size_t errors = r->diags->errors;
    struct hcl_range start;
    struct hcl_val *v;
    const char *reason;

    if (f->kind == NM_K_DURATION)
        return decode_duration(r, attr, s, p);
    v = hcl_read_value(r, attr, s, field_type(r->a, f));
    if (!v)
        return -EINVAL;
    start = hcl_start_range(hcl_attr_expr(r, attr));
    if (v->state == HCL_NULL) {
        if (plain && f->kind != NM_K_STRINGS && f->kind != NM_K_MAP)
            hcl_report_unsuitable(r, start, "null value is not allowed");
        return r->diags->errors > errors ? -EINVAL : 0;
    }
    if ((f->kind == NM_K_STRING || f->kind == NM_K_STRINGS || f->kind == NM_K_MAP) &&
        (reason = text_reject_reason(v)) != NULL) {
        hcl_report_unsuitable(r, start, reason);
        return -EINVAL;
    }
    switch (f->kind) {
    case NM_K_BOOL:
        *(bool *)p = v->b;
        return 1;
    case NM_K_INT:
    case NM_K_UINT:
        return decode_integer(r, v, f, bits, p, start) < 0 ? -EINVAL : 1;
    case NM_K_FLOAT:
        *(double *)p = mpfr_get_d(v->num, MPFR_RNDN);
        return 1;
    case NM_K_STRING:
        *(const char **)p = v->s;
        return 1;
    case NM_K_STRINGS:
        decode_strings(r, v, p);
        return 1;
    case NM_K_INTS:
        return decode_integers(r, v, p, start) < 0 ? -EINVAL : 1;
    case NM_K_MAP:
        decode_map(r, v, p);
        return 1;
    case NM_K_ANY:
    case NOMAD_ANY:
        return decode_any(r, f, hcl_to_value(r, v), p);
    default:
        return hcl_error(r, attr->name_range, "Unsupported argument",
                         "\"%s\" cannot be set here.", attr->name);
    }
}

static void member_set_present(const struct nomad_schema *s, void *obj, uint32_t i)
{
    if (nm_columns(s))
        nm_set_bit(obj, i, true);
}

static void *member_address(const struct nomad_schema *s, void *obj, uint32_t i)
{
    return (char *)obj + schema_field(s, i)->offset;
}

static void decode_attribute(struct hcl_decoder *d, const struct nomad_schema *s,
                             void *obj, const struct hcl_attr *attr,
                             const struct hcl_scope *scope)
{
    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = schema_field(s, i);
        const struct hcl_shape *x;
        bool plain;
        int bits;

        if (!f->name || strcmp(f->name, attr->name) != 0)
            continue;
        x = shape_find(d, s, f->name);
        if (x && x->how == HCL_EXTRA_ATTR)
            return;
        if (hook_find(d, s) && hook_find(d, s)->by_spec &&
            !hcl_read_by_spec(d->r, attr, scope, field_type(d->r->a, f)))
            return;
        plain = nm_columns(s) && nm_columns(s)[i].flags & NM_C_CV && !(x && x->nullable);
        bits = x && x->bits    ? x->bits
               : nm_columns(s) ? nm_integer_bits(nm_columns(s)[i].flags)
                               : 64;
        if (decode_member(d->r, f, bits, plain, member_address(s, obj, i), attr, scope) >
            0)
            member_set_present(s, obj, i);
        return;
    }
}

/* ---- blocks ------------------------------------------------------------------------ */
int hcl_read_map(struct hcl_decoder *d, const struct hcl_body *b,
                 const struct hcl_scope *s, nomad_map *ret)
{
    size_t errors = d->r->diags->errors;
    struct hcl_content c;

    if (!ret->k) {
        ret->k = NM_GET(d->r->a, const char *);
        ret->v = NM_GET(d->r->a, const char *);
    }
    hcl_body_attrs(d->r, b, &c);
    for (size_t i = 0; i < c.n_attrs; i++) {
        struct hcl_expr *e = c.attrs[i]->expr;
        struct hcl_val *v;

        /* Nomad reads an object here as a block, which is a list of one map. */
        if (e && e->kind == HCL_E_OBJECT) {
            hcl_eval(d->r, e, s);
            hcl_report_unsuitable(d->r, hcl_start_range(e),
                                  "string required, but have tuple");
            continue;
        }
        v = hcl_read_value(d->r, c.attrs[i], s, &hcl_string);
        if (v && !text_reject_reason(v))
            nm_map_add(d->r->a, ret, c.attrs[i]->name, v->s);
        else if (v)
            hcl_report_unsuitable(d->r, hcl_start_range(hcl_attr_expr(d->r, c.attrs[i])),
                                  text_reject_reason(v));
    }
    nm_map_normalize(ret, NM_K_MAP);
    return d->r->diags->errors > errors ? -EINVAL : 0;
}

static void decode_strings_map(struct hcl_decoder *d, const struct hcl_body *b,
                               const struct hcl_scope *s, nm_strings_map *m)
{
    const struct hcl_type *t = hcl_type_of(d->r->a, HCL_LIST, &hcl_string);
    struct hcl_content c;

    hcl_body_attrs(d->r, b, &c);
    m->n = 0;
    m->k = NM_GET_N(d->r->a, c.n_attrs + 1, const char *);
    m->v = NM_GET_N(d->r->a, c.n_attrs + 1, nomad_strings);
    for (size_t i = 0; i < c.n_attrs; i++) {
        struct hcl_val *v = hcl_read_value(d->r, c.attrs[i], s, t);

        if (v && v->state == HCL_KNOWN && text_reject_reason(v))
            hcl_report_unsuitable(d->r, hcl_start_range(hcl_attr_expr(d->r, c.attrs[i])),
                                  text_reject_reason(v));
        if (!v || v->state != HCL_KNOWN)
            continue;
        m->k[m->n] = c.attrs[i]->name;
        decode_strings(d->r, v, &m->v[m->n++]);
    }
}

static void *decode_block_object(struct hcl_decoder *d, const struct nomad_field *f,
                                 const struct hcl_shape *x,
                                 const struct hcl_found_block *fb)
{
    const struct nomad_field *label =
        fb->block->n_labels ? block_label_field(x, f) : NULL;
    void *sub = nm_new_(f->sub, d->r->a);

    if (label) {
        *(const char **)((char *)sub + label->offset) = fb->block->labels[0];
        for (uint32_t i = 0; nm_columns(f->sub) && i < f->sub->n; i++)
            if (schema_field(f->sub, i) == label)
                nm_set_bit(sub, i, true);
    }
    hcl_read_object(d, f->sub, sub, fb->block, fb->block->body, fb->scope);
    return sub;
}

static void block_report_duplicate(struct hcl_run *r, const struct hcl_block *b,
                                   const struct hcl_block *first)
{
    const struct hcl_range *range = &first->def_range;

    hcl_error(r, b->def_range, nm_arena_printf(r->a, "Duplicate %s block", b->type),
              "Only one %s block is allowed. Another was defined at %s:%d,%d-%d.",
              b->type, nm_s(range->file), range->start.line, range->start.col,
              range->end.col);
}

static bool kind_is_single_block(unsigned kind)
{
    return kind == NM_K_BLOCK || kind == NM_K_MAP || kind == NM_K_ANY ||
           kind == NM_K_STRINGSMAP || kind == NOMAD_ANY;
}

/* First and last block for a field that takes one block: if they differ, there are
 * duplicates. */
struct ends {
    const struct hcl_block *first, *last;
};

/* Decodes a map that can be a block or an attribute. A nested block is an error: it would
 * be a value that is not a string. */
static void decode_map_block(struct hcl_decoder *d, const struct hcl_found_block *fb,
                             nomad_map *p)
{
    struct hcl_body flat = *fb->block->body;

    flat.n_blocks = 0;
    hcl_read_map(d, &flat, fb->scope, p);
    for (size_t i = 0; i < fb->block->body->n_blocks; i++)
        hcl_report_unsuitable(d->r, fb->block->body->blocks[i].open_range,
                              "string required, but have tuple");
}

static void decode_block_value(struct hcl_decoder *d, const struct nomad_field *f,
                               void *p, const struct hcl_shape *x,
                               const struct hcl_found_block *fb)
{
    switch (f->kind) {
    case NM_K_MAP:
        if (x && x->how == HCL_AS_BOTH)
            decode_map_block(d, fb, p);
        else
            hcl_read_map(d, fb->block->body, fb->scope, p);
        return;
    case NM_K_STRINGSMAP:
        decode_strings_map(d, fb->block->body, fb->scope, p);
        return;
    case NM_K_ANY:
    case NOMAD_ANY:
        decode_any(d->r, f, hcl_read_free(d, fb->block->body, fb->scope), p);
        return;
    case NM_K_BLOCK:
        *(void **)p = decode_block_object(d, f, x, fb);
        return;
    case NM_K_LIST:
        nm_list_push(d->r->a, p, decode_block_object(d, f, x, fb));
        return;
    case NM_K_DICT:
        nm_dict_put(d->r->a, p, fb->block->labels[0], decode_block_object(d, f, x, fb));
        return;
    default:
        return;
    }
}

static void block_report_both_forms(struct hcl_run *r, const struct hcl_block *b,
                                    const struct hcl_attr *attr)
{
    hcl_error(r, b->type_range, nm_arena_printf(r->a, "Duplicate %s block", b->type),
              "%s may not be defined more than once. Another definition is defined at "
              "%s:%d,%d-%d.",
              b->type, nm_s(attr->range.file), attr->range.start.line,
              attr->range.start.col, attr->range.end.col);
}

static uint32_t schema_field_index(const struct nomad_schema *s, const char *name)
{
    uint32_t i = 0;

    while (i < s->n &&
           (!schema_field(s, i)->name || strcmp(schema_field(s, i)->name, name) != 0))
        i++;
    return i;
}

static struct ends *block_ends_find(const struct hcl_decoder *d,
                                    const struct nomad_schema *s,
                                    const struct hcl_content *c)
{
    struct ends *e = nm_arena_get_n(d->r->a, s->n + 1, sizeof *e);

    for (size_t i = 0; i < c->n_blocks; i++) {
        struct ends *x = &e[schema_field_index(s, c->blocks[i].block->type)];

        x->first = x->first ? x->first : c->blocks[i].block;
        x->last = c->blocks[i].block;
    }
    return e;
}

/* Decodes block number `at` of the content. If a block that can occur only once is
 * repeated, reports the duplicates and decodes none of these blocks, not even the first.
 */
static void decode_block(struct hcl_decoder *d, const struct nomad_schema *s, void *obj,
                         const struct hcl_content *c, size_t at, const struct ends *ends)
{
    const struct hcl_found_block *fb = &c->blocks[at];
    uint32_t i = schema_field_index(s, fb->block->type);
    const struct nomad_field *f = i < s->n ? schema_field(s, i) : NULL;
    const struct hcl_shape *x = f ? shape_find(d, s, f->name) : NULL;

    if (!f || (x && (x->how == HCL_EXTRA_BLOCK || x->how == HCL_HIDDEN)))
        return;
    if (kind_is_single_block(f->kind) && ends[i].first != ends[i].last) {
        if (fb->block != ends[i].first)
            block_report_duplicate(d->r, fb->block, ends[i].first);
        return;
    }
    if (x && x->how == HCL_AS_BOTH && hcl_content_find_attr(c, f->name)) {
        block_report_both_forms(d->r, fb->block, hcl_content_find_attr(c, f->name));
        return;
    }
    decode_block_value(d, f, member_address(s, obj, i), x, fb);
    member_set_present(s, obj, i);
}

/* Decodes the blocks that the hook's `early` function reads, before the rest of the body,
 * and marks them as done. */
static void decode_early_blocks(struct hcl_decoder *d, const struct hcl_hook *hook,
                                void *obj, struct wants *w, const struct hcl_body *body,
                                const struct hcl_scope *scope)
{
    struct hcl_content c;

    hcl_body_partial_content(d->r, body, hook->early_want, hook->n_early, d->dynamic,
                             scope, &c);
    hook->early(d, obj, &c);
    for (size_t i = 0; i < w->n; i++)
        for (size_t k = 0; k < hook->n_early; k++)
            w->v[i].done |=
                w->v[i].block && !strcmp(w->v[i].name, hook->early_want[k].name);
}

int hcl_read_object(struct hcl_decoder *d, const struct nomad_schema *s, void *obj,
                    const struct hcl_block *b, const struct hcl_body *body,
                    const struct hcl_scope *scope)
{
    const struct hcl_hook *hook = hook_find(d, s);
    size_t errors = d->r->diags->errors;
    struct hcl_content c;
    struct ends *ends;
    struct wants w;

    if (!hcl_depth_enter(d->r, body->range)) {
        hcl_depth_leave(d->r);
        return -EINVAL;
    }
    wants_collect(d, s, b, &w);
    if (hook && hook->before)
        hook->before(d, obj);
    if (hook && hook->early)
        decode_early_blocks(d, hook, obj, &w, body, scope);
    hcl_body_content(d->r, body, w.v, w.n, d->dynamic, scope, &c);
    for (size_t i = 0; i < c.n_attrs && !d->r->stopped; i++)
        decode_attribute(d, s, obj, c.attrs[i], scope);
    ends = block_ends_find(d, s, &c);
    for (size_t i = 0; i < c.n_blocks && !d->r->stopped; i++)
        decode_block(d, s, obj, &c, i, ends);
    if (hook && hook->after)
        hook->after(d, obj, &c, b, scope);
    hcl_depth_leave(d->r);
    return d->r->diags->errors > errors ? -EINVAL : 0;
}
