/* SPDX-License-Identifier: Apache-2.0 */
/* Extracts from an HCL body the attributes and blocks that the caller expects, and
 * expands dynamic blocks.
 *
 * The result is the same for both syntaxes: a native body already has attributes and
 * blocks; members of a JSON body are sorted into them here. A dynamic block becomes one
 * block for each element, with a scope that contains the iterator. */
#include "hcl/value.h"

struct content {
    struct hcl_run *r;
    const struct hcl_want *want;
    size_t n_want;
    const struct hcl_scope *scope;
    bool dynamic, partial;
    struct hcl_content *out;
    size_t cap_attrs, cap_blocks;
};

static const struct hcl_want *content_find_want(const struct content *c, const char *name,
                                                bool block)
{
    for (size_t i = 0; i < c->n_want; i++)
        if (c->want[i].block == block && !strcmp(c->want[i].name, name))
            return &c->want[i];
    return NULL;
}

static const struct hcl_attr *content_find_attribute(const struct content *c,
                                                     const char *name)
{
    for (size_t i = 0; i < c->out->n_attrs; i++)
        if (!strcmp(c->out->attrs[i]->name, name))
            return c->out->attrs[i];
    return NULL;
}

/* Returns the first similar name in alphabetical order, like HashiCorp's HCL. free_only:
 * ignores attributes that are already set. */
static const char *content_suggest_name(const struct content *c, const char *name,
                                        bool block, bool free_only)
{
    const char *names[256];
    size_t n = 0;

    for (size_t i = 0; i < c->n_want && n < NM_COUNT(names); i++)
        if (c->want[i].block == block && !c->want[i].quiet &&
            !(free_only && content_find_attribute(c, c->want[i].name)))
            names[n++] = c->want[i].name;
    qsort(names, n, sizeof *names, nm_text_compare);
    return hcl_name_suggest(name, names, n);
}

static void content_add_attribute(struct content *c, struct hcl_attr *attr)
{
    c->out->attrs = hcl_list_grow(c->r->a, c->out->attrs, c->out->n_attrs, &c->cap_attrs,
                                  sizeof *c->out->attrs);
    c->out->attrs[c->out->n_attrs++] = attr;
}

static void content_add_block(struct content *c, struct hcl_block *b,
                              const struct hcl_scope *s)
{
    c->out->blocks = hcl_list_grow(c->r->a, c->out->blocks, c->out->n_blocks,
                                   &c->cap_blocks, sizeof *c->out->blocks);
    c->out->blocks[c->out->n_blocks++] = (struct hcl_found_block){ b, s };
}

/* ---- unexpected members ------------------------------------------------------------ */
static void report_unexpected_attribute(struct content *c, const struct hcl_attr *attr)
{
    const char *near = content_suggest_name(c, attr->name, false, true), *text = "";

    if (near)
        text = nm_arena_printf(c->r->a, " Did you mean \"%s\"?", near);
    else if (content_find_want(c, attr->name, true))
        text = nm_arena_printf(c->r->a, " Did you mean to define a block of type \"%s\"?",
                               attr->name);
    hcl_error(c->r, attr->name_range, "Unsupported argument",
              "An argument named \"%s\" is not expected here.%s", attr->name, text);
}

static void report_unexpected_block(struct content *c, const struct hcl_block *b)
{
    const char *near = content_suggest_name(c, b->type, true, false), *text = "";

    if (near)
        text = nm_arena_printf(c->r->a, " Did you mean \"%s\"?", near);
    else if (content_find_want(c, b->type, false))
        text = nm_arena_printf(
            c->r->a,
            " Did you mean to define argument \"%s\"? If so, use the equals sign to "
            "assign it a value.",
            b->type);
    hcl_error(c->r, b->type_range, "Unsupported block type",
              "Blocks of type \"%s\" are not expected here.%s", b->type, text);
}

static bool block_check_labels(struct content *c, const struct hcl_block *b,
                               const struct hcl_want *w)
{
    const char *name = nm_s(w->label_name);

    if (b->n_labels > w->labels) {
        const char *summary =
            nm_arena_printf(c->r->a, "Extraneous label for %s", b->type);

        if (!w->labels)
            hcl_error(c->r, b->label_ranges[0], summary,
                      "No labels are expected for %s blocks.", b->type);
        else
            hcl_error(c->r, b->label_ranges[w->labels], summary,
                      "Only %u labels (%s) are expected for %s blocks.", w->labels, name,
                      b->type);
        return false;
    }
    if (b->n_labels < w->labels) {
        hcl_error(c->r, b->open_range,
                  nm_arena_printf(c->r->a, "Missing %s for %s", name, b->type),
                  "All %s blocks must have %u labels (%s).", b->type, w->labels, name);
        return false;
    }
    return true;
}

/* ---- dynamic blocks ---------------------------------------------------------------- */
/* "labels" must be the last entry: it is dropped for blocks without labels. */
static const struct hcl_want dynamic_want[] = {
    { .name = "for_each", .required = true },
    { .name = "iterator" },
    { .name = "content", .block = true },
    { .name = "labels", .required = true },
};

struct expansion {
    struct hcl_block *block;     /* the dynamic block */
    const struct hcl_want *want; /* the type of block to generate */
    const struct hcl_scope *scope;
    const char *iterator;
    struct hcl_expr *labels;
    struct hcl_body *content;
};

static struct hcl_range body_start_range(const struct hcl_body *b)
{
    struct hcl_range range = b->range;

    range.end = range.start;
    return range;
}

int hcl_report_missing(struct hcl_run *r, const struct hcl_body *b, const char *name)
{
    return hcl_error(r, body_start_range(b), "Missing required argument",
                     "The argument \"%s\" is required, but no definition was found.",
                     name);
}

static void dynamic_expand_element(struct content *c, const struct expansion *x,
                                   struct hcl_val *key, struct hcl_val *val)
{
    static const char *keys[] = { "key", "value" };
    struct hcl_scope *s = NM_GET(c->r->a, struct hcl_scope);
    struct hcl_block *b = NM_GET(c->r->a, struct hcl_block);
    struct hcl_val *members[] = { key, val };
    const char *reason;

    s->parent = x->scope;
    s->n = 1;
    s->names = NM_GET(c->r->a, const char *);
    s->names[0] = x->iterator;
    s->vals = NM_GET(c->r->a, struct hcl_val *);
    s->vals[0] = hcl_object(c->r->a, keys, members, 2);
    *b = *x->block;
    b->type = x->want->name;
    b->body = x->content;
    b->n_labels = x->labels ? x->labels->n : 0;
    b->labels = NM_GET_N(c->r->a, b->n_labels + 1, const char *);
    b->label_ranges = NM_GET_N(c->r->a, b->n_labels + 1, struct hcl_range);
    for (size_t i = 0; i < b->n_labels; i++) {
        struct hcl_val *l = hcl_eval(c->r, x->labels->items[i], s), *text;

        b->label_ranges[i] = x->labels->items[i]->range;
        if (l->state == HCL_UNKNOWN)
            return;
        if (l->state == HCL_NULL) {
            hcl_error(c->r, b->label_ranges[i], "Invalid dynamic block label",
                      "Cannot use a null value as a dynamic block label.");
            return;
        }
        text = hcl_convert(c->r, l, &hcl_string, &reason);
        if (!text) {
            hcl_error(c->r, b->label_ranges[i], "Invalid dynamic block label",
                      "Cannot use this value as a dynamic block label: %s.", reason);
            return;
        }
        b->labels[i] = text->s;
    }
    if (hcl_spend_node(c->r, b->type_range) && block_check_labels(c, b, x->want))
        content_add_block(c, b, s);
}

static void dynamic_expand_elements(struct content *c, const struct expansion *x,
                                    struct hcl_expr *each)
{
    struct hcl_val *v = hcl_eval(c->r, each, x->scope);

    if (v->state == HCL_UNKNOWN)
        return;
    if (v->state == HCL_NULL || v->type->kind < HCL_LIST) {
        hcl_error(c->r, each->range, "Invalid dynamic for_each value",
                  v->state == HCL_NULL ? "Cannot use a null value in for_each."
                                       : "Cannot use a %s value in for_each. An iterable "
                                         "collection is required.",
                  hcl_type_short(v->type));
        return;
    }
    for (size_t i = 0; i < v->n && !c->r->stopped; i++)
        dynamic_expand_element(c, x,
                               v->k                       ? hcl_str(c->r->a, v->k[i])
                               : v->type->kind == HCL_SET ? v->v[i]
                                                          : hcl_int(c->r->a, (int64_t)i),
                               v->v[i]);
}

static bool dynamic_check_labels(struct content *c, const struct expansion *x)
{
    const struct hcl_expr *l = x->labels;
    unsigned want = x->want->labels;

    if (!l)
        return true;
    if (l->kind != HCL_E_TUPLE)
        return hcl_error(c->r, l->range, "Invalid expression",
                         "A static list expression is required.") == 0;
    if (l->n != want)
        return hcl_error(c->r, l->n < want ? l->range : l->items[want]->range,
                         l->n < want ? "Insufficient dynamic block labels"
                                     : "Extraneous dynamic block label",
                         "Blocks of type \"%s\" require %u label(s).", x->want->name,
                         want) == 0;
    return true;
}

static void dynamic_read_block(struct content *c, struct hcl_block *b)
{
    struct expansion x = { .block = b,
                           .scope = c->scope,
                           .want = content_find_want(c, b->labels[0], true) };
    struct hcl_expr *each = NULL;
    struct hcl_content in = { 0 };
    const char *near = content_suggest_name(c, b->labels[0], true, false);

    if ((x.want && x.want->done) || (!x.want && c->partial))
        return;
    if (!x.want) {
        hcl_error(c->r, b->label_ranges[0], "Unsupported block type",
                  "Blocks of type \"%s\" are not expected here.%s%s%s", b->labels[0],
                  near ? " Did you mean \"" : "", nm_s(near), near ? "\"?" : "");
        return;
    }
    if (hcl_body_content(c->r, b->body, dynamic_want,
                         NM_COUNT(dynamic_want) - !x.want->labels, false, c->scope,
                         &in) < 0)
        return;
    x.iterator = b->labels[0];
    for (size_t i = 0; i < in.n_attrs; i++) {
        struct hcl_expr *e = hcl_attr_expr(c->r, in.attrs[i]);

        if (!strcmp(in.attrs[i]->name, "for_each"))
            each = e;
        else if (!strcmp(in.attrs[i]->name, "labels"))
            x.labels = e;
        else if (hcl_expr_keyword(e))
            x.iterator = hcl_expr_keyword(e);
        else if (e->kind == HCL_E_LITERAL && hcl_is_string(e->val))
            x.iterator = e->val->s;
        else {
            hcl_error(c->r, e->range, "Invalid expression",
                      "A single static variable reference is required: only "
                      "attribute access and indexing with constant keys. No "
                      "calculations, function calls, template "
                      "expressions, etc are allowed here.");
            return;
        }
    }
    if (!dynamic_check_labels(c, &x))
        return;
    if (in.n_blocks != 1) {
        hcl_error(c->r,
                  in.n_blocks ? in.blocks[1].block->type_range
                              : body_start_range(b->body),
                  in.n_blocks ? "Extraneous dynamic content block"
                              : "Missing dynamic content block",
                  in.n_blocks
                      ? "Only one nested content block is allowed for each dynamic block."
                      : "A dynamic block must have a nested block of type \"content\" to "
                        "describe the body of each generated block.");
        return;
    }
    x.content = in.blocks[0].block->body;
    dynamic_expand_elements(c, &x, each);
}

static const struct hcl_want dynamic_self = {
    .name = "dynamic", .block = true, .labels = 1, .label_name = "type"
};

/* Adds block b to the content if the caller expects it. Unexpected blocks are reported
 * later, after all other blocks were read. */
static void content_read_block(struct content *c, struct hcl_block *b)
{
    const struct hcl_want *w = content_find_want(c, b->type, true);

    if (w && !w->done && block_check_labels(c, b, w))
        content_add_block(c, b, c->scope);
    else if (!w && c->dynamic && !strcmp(b->type, "dynamic") &&
             block_check_labels(c, b, &dynamic_self))
        dynamic_read_block(c, b);
}

static bool block_is_unexpected(const struct content *c, const struct hcl_block *b)
{
    return !content_find_want(c, b->type, true) &&
           !(c->dynamic && !strcmp(b->type, "dynamic"));
}

static void content_check_required(struct content *c, const struct hcl_body *b)
{
    for (size_t i = 0; i < c->n_want; i++)
        if (c->want[i].required && !content_find_attribute(c, c->want[i].name))
            hcl_report_missing(c->r, b, c->want[i].name);
}

/* ---- JSON -------------------------------------------------------------------------- */
static struct hcl_body *body_from_json(struct hcl_run *r, const struct hcl_json *j)
{
    struct hcl_body *b = NM_GET(r->a, struct hcl_body);

    b->json = j;
    b->range = j->range;
    b->end_range = j->close;
    return b;
}

static void json_read_block(struct content *c, const char *type, struct hcl_range range,
                            const struct hcl_json *j, const struct hcl_want *w,
                            const char **labels, struct hcl_range *ranges, unsigned n);

/* Reads one level of labels of a JSON block. j is an object or a list of objects; the
 * name of each member of these objects is label number n of a block. */
static void json_read_labeled_blocks(struct content *c, const char *type,
                                     struct hcl_range range, const struct hcl_json *j,
                                     const struct hcl_want *w, const char **labels,
                                     struct hcl_range *ranges, unsigned n)
{
    const struct hcl_json *const *objects =
        j->type == NM_LIST ? (const struct hcl_json *const *)j->v : &j;
    size_t members = 0;

    for (size_t i = 0; i < (j->type == NM_LIST ? j->n : 1); i++) {
        const struct hcl_json *o = objects[i];

        if (o->type != NM_MAP)
            hcl_error(
                c->r, o->range, "Incorrect JSON value type",
                "Either a JSON object or JSON array of objects is required here, to "
                "specify name labels for this block.");
        for (size_t k = 0; o->type == NM_MAP && k < o->n; k++) {
            if (!strcmp(o->k[k], "//"))
                continue;
            members++;
            labels[n] = o->k[k];
            ranges[n] = o->k_range[k];
            json_read_block(c, type, range, o->v[k], w, labels, ranges, n + 1);
        }
    }
    if (!members)
        hcl_error(
            c->r, j->type == NM_LIST || j->type == NM_MAP ? j->open : j->range,
            "Missing block label",
            "At least one object property is required, whose name represents the %s "
            "block's %s.",
            type, nm_s(w->label_name));
}

static void json_read_block(struct content *c, const char *type, struct hcl_range range,
                            const struct hcl_json *j, const struct hcl_want *w,
                            const char **labels, struct hcl_range *ranges, unsigned n)
{
    struct hcl_block *b;

    if (j->type == NM_NULL)
        return;
    if (n < w->labels) {
        json_read_labeled_blocks(c, type, range, j, w, labels, ranges, n);
        return;
    }
    if (j->type == NM_LIST) {
        for (size_t i = 0; i < j->n; i++)
            json_read_block(c, type, range, j->v[i], w, labels, ranges, n);
        return;
    }
    if (j->type != NM_MAP) {
        hcl_error(c->r, j->range, "Incorrect JSON value type",
                  "Either a JSON object or a JSON array is required, "
                  "representing the contents of one or more \"%s\" blocks.",
                  type);
        return;
    }
    b = NM_GET(c->r->a, struct hcl_block);
    b->type = type;
    b->type_range = range;
    b->def_range = n ? ranges[n - 1] : range;
    b->open_range = j->open;
    b->n_labels = n;
    b->labels = nm_arena_mem(c->r->a, labels, (n + 1) * sizeof *labels);
    b->label_ranges = nm_arena_mem(c->r->a, ranges, (n + 1) * sizeof *ranges);
    b->body = body_from_json(c->r, j);
    if (!strcmp(type, "dynamic") && c->dynamic && !content_find_want(c, type, true))
        dynamic_read_block(c, b);
    else
        content_add_block(c, b, c->scope);
}

static void json_read_member(struct content *c, const char *name, struct hcl_range range,
                             const struct hcl_json *j)
{
    const struct hcl_want *w = content_find_want(c, name, false);
    const char *labels[4] = { 0 }, *near;
    struct hcl_range ranges[4] = { 0 };
    bool is_block = content_find_want(c, name, true) && (!w || j->type == NM_LIST);

    if (w && !is_block) {
        struct hcl_attr *a = NM_GET(c->r->a, struct hcl_attr);

        if (content_find_attribute(c, name)) {
            hcl_error(c->r, hcl_range_join(range, j->range), "Duplicate argument",
                      "The argument \"%s\" was already set at %s.", name,
                      hcl_range_text(c->r->a, content_find_attribute(c, name)->range));
            return;
        }
        *a = (struct hcl_attr){ .name = name,
                                .name_range = range,
                                .range = hcl_range_join(range, j->range),
                                .json = j };
        content_add_attribute(c, a);
        return;
    }
    w = content_find_want(c, name, true);
    if (!w && c->dynamic && !strcmp(name, "dynamic"))
        w = &dynamic_self;
    if (w) {
        if (!w->done)
            json_read_block(c, name, range, j, w, labels, ranges, 0);
        return;
    }
    if (c->partial)
        return;
    near = content_suggest_name(c, name, false, true);
    near = near ? near : content_suggest_name(c, name, true, false);
    hcl_error(c->r, range, "Extraneous JSON object property",
              "No argument or block type is named \"%s\".%s%s%s", name,
              near ? " Did you mean \"" : "", nm_s(near), near ? "\"?" : "");
}

static void json_read_members(struct content *c, const struct hcl_json *j)
{
    if (j->type == NM_LIST) {
        for (size_t i = 0; i < j->n; i++)
            json_read_members(c, j->v[i]);
        return;
    }
    if (j->type == NM_NULL)
        return;
    if (j->type != NM_MAP) {
        hcl_error(c->r, j->range, "Incorrect JSON value type",
                  "A JSON object is required here.");
        return;
    }
    for (size_t i = 0; i < j->n; i++)
        if (strcmp(j->k[i], "//") != 0)
            json_read_member(c, j->k[i], j->k_range[i], j->v[i]);
}

/* ---- functions of the header ------------------------------------------------------- */
static int content_read(struct content *c, const struct hcl_body *b)
{
    struct hcl_run *r = c->r;
    size_t errors = r->diags->errors;

    memset(c->out, 0, sizeof *c->out);
    if (!hcl_depth_enter(r, b->range)) {
        hcl_depth_leave(r);
        return -EINVAL;
    }
    if (b->json)
        json_read_members(c, b->json);
    for (size_t i = 0; i < b->n_attrs; i++)
        if (content_find_want(c, b->attrs[i].name, false))
            content_add_attribute(c, &b->attrs[i]);
    content_check_required(c, b);
    for (size_t i = 0; i < b->n_blocks && !r->stopped; i++)
        content_read_block(c, &b->blocks[i]);
    for (size_t i = 0; i < b->n_attrs && !c->partial; i++)
        if (!content_find_want(c, b->attrs[i].name, false))
            report_unexpected_attribute(c, &b->attrs[i]);
    for (size_t i = 0; i < b->n_blocks && !c->partial && !r->stopped; i++)
        if (block_is_unexpected(c, &b->blocks[i]))
            report_unexpected_block(c, &b->blocks[i]);
    hcl_depth_leave(r);
    return r->diags->errors > errors ? -EINVAL : 0;
}

int hcl_body_content(struct hcl_run *r, const struct hcl_body *b,
                     const struct hcl_want *want, size_t n_want, bool dynamic,
                     const struct hcl_scope *scope, struct hcl_content *ret)
{
    struct content c = { .r = r,
                         .want = want,
                         .n_want = n_want,
                         .scope = scope,
                         .dynamic = dynamic,
                         .out = ret };

    return content_read(&c, b);
}

int hcl_body_partial_content(struct hcl_run *r, const struct hcl_body *b,
                             const struct hcl_want *want, size_t n_want, bool dynamic,
                             const struct hcl_scope *scope, struct hcl_content *ret)
{
    struct content c = { .r = r,
                         .want = want,
                         .n_want = n_want,
                         .scope = scope,
                         .dynamic = dynamic,
                         .out = ret,
                         .partial = true };

    return content_read(&c, b);
}

static void json_read_attributes(struct content *c, const struct hcl_json *j)
{
    for (size_t i = 0; i < j->n; i++) {
        struct hcl_attr *a;

        if (j->type == NM_LIST) {
            json_read_attributes(c, j->v[i]);
            continue;
        }
        if (!strcmp(j->k[i], "//"))
            continue;
        a = NM_GET(c->r->a, struct hcl_attr);
        *a = (struct hcl_attr){ .name = j->k[i],
                                .name_range = j->k_range[i],
                                .range = hcl_range_join(j->k_range[i], j->v[i]->range),
                                .json = j->v[i] };
        content_add_attribute(c, a);
    }
}

int hcl_body_attrs(struct hcl_run *r, const struct hcl_body *b, struct hcl_content *ret)
{
    struct content c = { .r = r, .out = ret };
    size_t errors = r->diags->errors;

    memset(ret, 0, sizeof *ret);
    if (b->json)
        json_read_attributes(&c, b->json);
    for (size_t i = 0; i < b->n_attrs; i++)
        content_add_attribute(&c, &b->attrs[i]);
    for (size_t i = 0; i < b->n_blocks; i++)
        hcl_error(r, b->blocks[i].type_range,
                  nm_arena_printf(r->a, "Unexpected \"%s\" block", b->blocks[i].type),
                  "Blocks are not allowed here.");
    return r->diags->errors > errors ? -EINVAL : 0;
}
