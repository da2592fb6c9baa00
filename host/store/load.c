/* SPDX-License-Identifier: Apache-2.0 */
/* Loads a whole table at once, for restores: builds the trees from sorted rows instead of
 * inserting row by row.
 *
 * The rows arrive in the order of their primary key, and every secondary index ends with
 * the parts of that key. So the rows need not be sorted for each index: rows with the
 * same leading parts form a group, within a group their order is already right, and only
 * the groups are sorted. */
#include <uthash.h>

#include "store/internal.h"

struct group {
    uint64_t key; /* hash of the leading parts */
    const void *first;
    size_t n, at;
    UT_hash_handle hh;
};

struct index_builder {
    const struct store_index_def *def;
    size_t leading;
    struct group *groups;
    bool clash; /* two groups have the same hash: insert row by row */
};

static uint64_t row_hash_group(const struct index_builder *p, const void *row)
{
    uint64_t h = 1;

    for (size_t i = 0; i < p->leading; i++) {
        const char *at = (const char *)row + p->def->part[i].offset;
        const char *s =
            p->def->part[i].kind == STORE_STR ? nm_s(*(const char *const *)at) : at;

        h = nm_hash64(s, s == at ? sizeof(uint64_t) : strlen(s) + 1, h);
    }
    return h;
}

static bool row_compare_leading(const struct index_builder *p, const void *a,
                                const void *b, int *ret)
{
    struct store_index_def d = *p->def;

    d.n = p->leading;
    *ret = tree_cmp(&d, a, b);
    return *ret == 0;
}

static struct group *group_find_or_add(struct index_builder *p, const void *row)
{
    uint64_t key = row_hash_group(p, row);
    struct group *g;
    int order;

    HASH_FIND(hh, p->groups, &key, sizeof key, g);
    if (!g) {
        g = nm_alloc(sizeof *g);
        g->key = key;
        g->first = row;
        HASH_ADD(hh, p->groups, key, sizeof key, g);
    }
    p->clash |= !row_compare_leading(p, g->first, row, &order);
    return g;
}

static int group_compare(const void *a, const void *b, void *arg)
{
    int order;

    row_compare_leading(arg, (*(struct group *const *)a)->first,
                        (*(struct group *const *)b)->first, &order);
    return order;
}

/* Sorts the groups and sets the offset at which each group begins. */
static void groups_set_offsets(struct index_builder *p)
{
    size_t n = HASH_COUNT(p->groups), i = 0, at = 0;
    struct group **v = nm_realloc(NULL, n + 1, sizeof *v), *g, *tmp;

    HASH_ITER(hh, p->groups, g, tmp)
    v[i++] = g;
    qsort_r(v, n, sizeof *v, group_compare, p);
    for (i = 0; i < n; i++) {
        v[i]->at = at;
        at += v[i]->n;
    }
    free(v);
}

static bool index_ends_with_key(const struct store_index_def *d,
                                const struct store_index_def *key)
{
    for (size_t i = 0; i < key->n; i++)
        if (d->n < key->n || d->part[d->n - key->n + i].offset != key->part[i].offset ||
            d->part[d->n - key->n + i].kind != key->part[i].kind)
            return false;
    return true;
}

static bool row_is_indexed(const struct store_index_def *d, const void *row)
{
    return !d->optional ||
           !nm_empty(*(const char *const *)((const char *)row + d->part[0].offset));
}

static void index_load(struct store_tree *t, const struct store_index_def *key,
                       const void *const *rows, size_t n)
{
    struct index_builder p = { .def = t->def,
                               .leading = t->def->n - NM_MIN(key->n, t->def->n) };
    const void **sorted = nm_realloc(NULL, n + 1, sizeof *sorted);
    struct group *g, *tmp;
    size_t held = 0;

    p.clash = !index_ends_with_key(t->def, key);
    for (size_t i = 0; i < n && !p.clash; i++)
        if (row_is_indexed(t->def, rows[i])) {
            group_find_or_add(&p, rows[i])->n++;
            held++;
        }
    if (!p.clash) {
        groups_set_offsets(&p);
        for (size_t i = 0; i < n; i++)
            if (row_is_indexed(t->def, rows[i]))
                sorted[group_find_or_add(&p, rows[i])->at++] = rows[i];
        tree_build(t, sorted, held);
    }
    for (size_t i = 0; i < n && p.clash; i++)
        if (row_is_indexed(t->def, rows[i]))
            tree_put(t, rows[i]);
    HASH_ITER(hh, p.groups, g, tmp)
    {
        HASH_DEL(p.groups, g);
        free(g);
    }
    free(sorted);
}

bool store_load_table(struct store *s, enum store_table t, const void *const *rows,
                      size_t n)
{
    const struct store_index_def *key = &store_defs[t];
    _cleanup_free_ const void **nodes = NULL;

    assert(s->writing && !s->tree[t].count);
    for (size_t i = 1; i < n; i++)
        if (tree_cmp(key, rows[i - 1], rows[i]) >= 0)
            return false;
    if (t == STORE_NODES) {
        nodes = nm_realloc(NULL, n + 1, sizeof *nodes);
        for (size_t i = 0; i < n; i++)
            nodes[i] = node_make_row(s->node_templates, rows[i]);
        rows = nodes;
    } else {
        for (size_t i = 0; i < n; i++)
            row_ref(t, rows[i]);
    }
    tree_build(&s->tree[t], rows, n);
    for (int i = STORE_TABLES; i < STORE_INDEXES; i++)
        if (store_defs[i].table == t)
            index_load(&s->tree[i], key, rows, n);
    usage_load(s, t, rows, n);
    watch_touch_all(s);
    return true;
}
