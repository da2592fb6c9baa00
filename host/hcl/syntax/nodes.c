/* SPDX-License-Identifier: Apache-2.0 */
/* Converts HCL in native or JSON syntax to trees without a schema (ast.h). Also
 * implements hcl_tree_read(). */
#include "hcl/decode.h"

static const struct hcl_scope closed = { .no_refs = true, .no_calls = true };
static const struct hcl_scope lenient = { .no_calls = true };

static struct hcl_node *tree_node_new(struct hcl_run *r, enum nm_value_type type,
                                      struct hcl_range range)
{
    struct hcl_node *n = NM_GET(r->a, struct hcl_node);

    n->type = type;
    n->range = range;
    hcl_spend_node(r, range);
    return n;
}

static void node_add_child(struct hcl_run *r, struct hcl_node *to, struct hcl_node *n,
                           const char *key, struct hcl_range range)
{
    to->items = hcl_list_grow(r->a, to->items, to->n, &to->cap, sizeof *to->items);
    to->items[to->n++] = n;
    n->key = key;
    n->key_range = range;
}

struct hcl_node *hcl_node_get(const struct hcl_node *map, const char *key)
{
    for (size_t i = 0; i < map->n; i++)
        if (map->items[i]->key && !strcmp(map->items[i]->key, key))
            return map->items[i];
    return NULL;
}

/* ---- native syntax ----------------------------------------------------------------- */
/* Converts an expression to a node. Items of constructors keep their positions. */
static struct hcl_node *node_from_expr(struct hcl_run *r, const struct hcl_expr *e)
{
    struct hcl_node *n;
    struct hcl_val *v;

    if (!hcl_depth_enter(r, e->range)) {
        n = tree_node_new(r, NM_NULL, e->range);
    } else if (e->kind == HCL_E_TUPLE || e->kind == HCL_E_OBJECT) {
        n = tree_node_new(r, e->kind == HCL_E_TUPLE ? NM_LIST : NM_MAP, e->range);
        for (size_t i = 0; i < e->n && !r->stopped; i++) {
            const char *key = NULL;

            if (e->kind == HCL_E_OBJECT) {
                key = hcl_expr_keyword(e->keys[i]);
                v = key ? NULL : hcl_eval(r, e->keys[i], &closed);
                if (v && hcl_is_string(v))
                    key = v->s;
                if (!key)
                    hcl_error(r, e->keys[i]->range, "Incorrect key type",
                              "A key must be text.");
            }
            node_add_child(r, n, node_from_expr(r, e->items[i]), key,
                           key ? e->keys[i]->range : e->items[i]->range);
        }
    } else {
        v = hcl_eval(r, e, &lenient);
        n = tree_node_new(r, NM_NULL, e->range);
        n->value = hcl_to_value(r, v);
        n->type = n->value->type;
    }
    hcl_depth_leave(r);
    return n;
}

static struct hcl_node *node_from_body(struct hcl_run *r, const struct hcl_body *b);

static void node_add_block(struct hcl_run *r, struct hcl_node *to,
                           const struct hcl_block *b)
{
    const char *key = b->type;
    struct hcl_range range = b->type_range;

    for (size_t i = 0;; i++) {
        struct hcl_node *list = hcl_node_get(to, key), *map;

        if (!list || list->type != NM_LIST) {
            list = tree_node_new(r, NM_LIST, range);
            list->block = true;
            node_add_child(r, to, list, key, range);
        }
        if (i == b->n_labels) {
            node_add_child(r, list, node_from_body(r, b->body), NULL, b->def_range);
            return;
        }
        map = tree_node_new(r, NM_MAP, b->body->range);
        node_add_child(r, list, map, NULL, b->def_range);
        to = map;
        key = b->labels[i];
        range = b->label_ranges[i];
    }
}

static struct hcl_node *node_from_body(struct hcl_run *r, const struct hcl_body *b)
{
    struct hcl_node *n = tree_node_new(r, NM_MAP, b->range);

    if (hcl_depth_enter(r, b->range)) {
        for (size_t i = 0; i < b->n_attrs && !r->stopped; i++)
            node_add_child(r, n, node_from_expr(r, b->attrs[i].expr), b->attrs[i].name,
                           b->attrs[i].name_range);
        for (size_t i = 0; i < b->n_blocks && !r->stopped; i++)
            node_add_block(r, n, &b->blocks[i]);
    }
    hcl_depth_leave(r);
    return n;
}

/* ---- JSON -------------------------------------------------------------------------- */
static struct hcl_node *node_from_json(struct hcl_run *r, const struct hcl_json *j)
{
    struct hcl_node *n;

    if (j->type != NM_LIST && j->type != NM_MAP)
        return node_from_expr(r, hcl_json_expr(r, j, true));
    n = tree_node_new(r, j->type, j->range);
    for (size_t i = 0; i < j->n && !r->stopped; i++)
        if (!j->k || strcmp(j->k[i], "//") != 0)
            node_add_child(r, n, node_from_json(r, j->v[i]), j->k ? j->k[i] : NULL,
                           j->k ? j->k_range[i] : j->v[i]->range);
    return n;
}

/* ---- free-form values -------------------------------------------------------------- */
static struct nm_value *node_build_value(struct hcl_run *r, struct hcl_node *n)
{
    struct nm_value *v = n->value;

    if (v)
        return v;
    v = n->type == NM_LIST  ? nm_value_list(r->a)
        : n->type == NM_MAP ? nm_value_map(r->a)
                            : nm_value_null(r->a);
    for (size_t i = 0; i < n->n; i++) {
        struct nm_value *x = node_build_value(r, n->items[i]);

        if (n->type == NM_LIST)
            nm_value_add(r->a, v, x);
        else if (n->items[i]->key)
            nm_value_put(r->a, v, n->items[i]->key, x);
    }
    n->value = v;
    return v;
}

int hcl_nodes_parse(struct hcl_run *r, const char *text, size_t n, const char *file,
                    enum hcl_syntax syntax, struct hcl_node **ret)
{
    size_t errors = r->diags->errors;
    struct hcl_body *b;

    r->literal_refs = r->quoted_refs = true;
    if (hcl_parse(r, text, n, file, syntax, &b) < 0)
        return -EINVAL;
    *ret = b->json ? node_from_json(r, b->json) : node_from_body(r, b);
    if ((*ret)->type != NM_MAP)
        return hcl_error(r, b->range, "Root value must be object",
                         "An object is required here.");
    node_build_value(r, *ret);
    return r->diags->errors > errors ? -EINVAL : 0;
}

int hcl_tree_read(const char *text, size_t n, const char *filename, struct nm_arena *a,
                  struct nm_value **ret, struct hcl_diags *diags)
{
    struct hcl_run r = { .a = a, .diags = diags, .one_line = true };
    struct hcl_node *root;
    int code;

    if (!diags->arena)
        diags->arena = a;
    code =
        hcl_nodes_parse(&r, text, n, filename ? filename : "input.hcl", HCL_GUESS, &root);
    mpfr_free_cache();
    if (code < 0)
        return code;
    *ret = root->value;
    return 0;
}
