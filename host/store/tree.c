/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the B-tree behind each index of the store (tree.h): find, put, delete and
 * share. Nodes are split and joined on the way down, so one pass is sufficient (Cormen et
 * al., Introduction to Algorithms, chapter 18). */
#include "store/tree.h"

static int part_compare(const struct store_part *p, const void *a, const void *b)
{
    const char *pa = (const char *)a + p->offset, *pb = (const char *)b + p->offset;
    uint64_t ua, ub;

    if (p->kind == STORE_STR) {
        const char *sa = *(const char *const *)pa, *sb = *(const char *const *)pb;

        return sa == sb ? 0 : strcmp(nm_s(sa), nm_s(sb));
    }
    ua = *(const uint64_t *)pa;
    ub = *(const uint64_t *)pb;
    if (ua == ub)
        return 0;
    return (ua < ub) == (p->kind == STORE_U64) ? -1 : 1;
}

int tree_cmp(const struct store_index_def *def, const void *a, const void *b)
{
    for (size_t i = 0; i < def->n; i++) {
        int c = part_compare(&def->part[i], a, b);

        if (c)
            return c;
    }
    return 0;
}

/* ---- beginnings of keys ------------------------------------------------------------ */
#define KEY_CHARS 6 /* with 5 bits each */

/* The classes of characters, in the order of the characters. Hexadecimal digits, of which
 * IDs consist, have classes of their own. */
static const uint8_t char_class[256] = {
    [0] = 0,
    [1 ... '/'] = 1,
    ['0'] = 2,
    ['1'] = 3,
    ['2'] = 4,
    ['3'] = 5,
    ['4'] = 6,
    ['5'] = 7,
    ['6'] = 8,
    ['7'] = 9,
    ['8'] = 10,
    ['9'] = 11,
    [':' ... '`'] = 12,
    ['a'] = 13,
    ['b'] = 14,
    ['c'] = 15,
    ['d'] = 16,
    ['e'] = 17,
    ['f'] = 18,
    ['g' ... 'l'] = 19,
    ['m' ... 'r'] = 20,
    ['s' ... 255] = 21,
};

static bool class_is_one_char(uint8_t class)
{
    return (class >= 2 && class <= 11) || (class >= 13 && class <= 18);
}

uint32_t tree_text_key(const char *text)
{
    const uint8_t *p = (const uint8_t *)nm_s(text);
    uint32_t key = 0;

    for (int left = KEY_CHARS; left > 0; p++) {
        uint8_t class = char_class[*p];

        key = key << 5 | class;
        left--;
        /* this class contains several characters, so the following characters must not
         * affect the key */
        if (!class_is_one_char(class))
            return key << 5 * left;
    }
    return key;
}

uint32_t tree_key(const struct store_index_def *def, const void *obj)
{
    const char *part = (const char *)obj + def->part[0].offset;
    uint32_t number;

    if (!def->n)
        return 0;
    if (def->part[0].kind == STORE_STR)
        return tree_text_key(*(const char *const *)part);
    number = (uint32_t)NM_MIN(*(const uint64_t *)part, (uint64_t)UINT32_MAX);
    return def->part[0].kind == STORE_DOWN ? ~number : number;
}

/* ---- nodes ------------------------------------------------------------------------- */
/* Returns the position of the first item of node `n` that does not sort before `obj`.
 * Sets *ret_found to true if that item equals `obj`. */
static int node_find_position(const struct store_tree *t, const struct store_tnode *n,
                              const void *obj, uint32_t key, bool *ret_found)
{
    int lo = 0, hi = n->n;

    *ret_found = false;
    while (lo < hi) {
        int mid = (lo + hi) / 2;
        int c = n->key[mid] != key ? (n->key[mid] < key ? -1 : 1)
                                   : tree_cmp(t->def, n->item[mid], obj);

        if (c == 0) {
            *ret_found = true;
            return mid;
        }
        if (c < 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

static struct store_tnode *node_new(bool leaf)
{
    struct store_tnode *n;

    n = nm_alloc(sizeof *n + (leaf ? 0 : (TREE_MAX + 1) * sizeof n->child[0]));
    n->rc = 1;
    n->leaf = leaf;
    return n;
}

/* Copies n items of one node, or moves them within a node. */
static void node_copy_items(struct store_tnode *to, int at,
                            const struct store_tnode *from, int first, int n)
{
    memmove(&to->item[at], &from->item[first], (size_t)n * sizeof to->item[0]);
    memmove(&to->key[at], &from->key[first], (size_t)n * sizeof to->key[0]);
}

static void node_unref(const struct store_tree *t, struct store_tnode *n)
{
    assert(n->rc > 0);
    if (--n->rc > 0)
        return;
    if (!n->leaf) {
        for (int i = 0; i <= n->n; i++)
            node_unref(t, n->child[i]);
    }
    if (t->owns) {
        for (int i = 0; i < n->n; i++)
            row_unref(t->def->table, n->item[i]);
    }
    free(n);
}

/* [I1] Returns the node in *slot, after replacing it by a copy if it is shared. */
static struct store_tnode *node_own(const struct store_tree *t, struct store_tnode **slot)
{
    struct store_tnode *n = *slot, *c;

    if (n->rc == 1)
        return n;
    c = node_new(n->leaf);
    c->n = n->n;
    node_copy_items(c, 0, n, 0, n->n);
    if (t->owns) {
        for (int i = 0; i < c->n; i++)
            row_ref(t->def->table, c->item[i]);
    }
    if (!n->leaf) {
        memcpy(c->child, n->child, (n->n + 1u) * sizeof n->child[0]);
        for (int i = 0; i <= c->n; i++)
            c->child[i]->rc++;
    }
    n->rc--;
    *slot = c;
    return c;
}

static void node_insert_item(struct store_tnode *n, int at, const void *obj, uint32_t key)
{
    assert(n->rc == 1 && n->n < TREE_MAX && at <= n->n); /* [I1] */
    node_copy_items(n, at + 1, n, at, n->n - at);
    n->item[at] = obj;
    n->key[at] = key;
    n->n++;
}

static const void *node_remove_item(struct store_tnode *n, int at, uint32_t *ret_key)
{
    const void *obj = n->item[at];

    *ret_key = n->key[at];

    assert(n->rc == 1 && at < n->n);
    n->n--;
    node_copy_items(n, at, n, at + 1, n->n - at);
    return obj;
}

/* Splits the full child i of p: its middle item moves up, its right half becomes child i
 * + 1. */
static void node_split_child(const struct store_tree *t, struct store_tnode *p, int i)
{
    struct store_tnode *l = node_own(t, &p->child[i]), *r = node_new(l->leaf);

    assert(l->n == TREE_MAX && p->n < TREE_MAX);
    r->n = TREE_MAX - TREE_MIN - 1;
    node_copy_items(r, 0, l, TREE_MIN + 1, r->n);
    if (!l->leaf)
        memcpy(r->child, &l->child[TREE_MIN + 1], (r->n + 1u) * sizeof r->child[0]);
    l->n = TREE_MIN;
    memmove(&p->child[i + 2], &p->child[i + 1], (size_t)(p->n - i) * sizeof p->child[0]);
    p->child[i + 1] = r;
    node_insert_item(p, i, l->item[TREE_MIN], l->key[TREE_MIN]);
}

const void *tree_put(struct store_tree *t, const void *obj)
{
    uint32_t key = tree_key(t->def, obj);
    struct store_tnode *n;

    t->writes++;
    if (!t->root)
        t->root = node_new(true);
    if (t->root->n == TREE_MAX) {
        struct store_tnode *top = node_new(false);

        top->child[0] = t->root;
        t->root = top;
        node_split_child(t, top, 0);
    }
    n = node_own(t, &t->root);
    for (;;) {
        bool found;
        int i = node_find_position(t, n, obj, key, &found);

        if (!found && !n->leaf && n->child[i]->n == TREE_MAX) {
            node_split_child(t, n, i);
            i = node_find_position(t, n, obj, key, &found);
        }
        if (found) {
            const void *old = n->item[i];

            n->item[i] = obj;
            return old;
        }
        if (n->leaf) {
            node_insert_item(n, i, obj, key);
            t->count++;
            return NULL;
        }
        n = node_own(t, &n->child[i]);
    }
}

/* Builds a subtree of n rows. `full` determines its height: it is one more than the
 * largest number of rows that a subtree of this height can hold. */
static struct store_tnode *node_build(const struct store_index_def *def,
                                      const void *const *rows, size_t n, size_t full,
                                      bool root)
{
    size_t below = full / (TREE_MAX + 1), children, each, more;
    struct store_tnode *t = node_new(below == 1);

    if (t->leaf) {
        assert(n <= TREE_MAX);
        t->n = (uint16_t)n;
        memcpy(t->item, rows, n * sizeof *rows);
        for (size_t i = 0; i < n; i++)
            t->key[i] = tree_key(def, rows[i]);
        return t;
    }
    /* [I3] Choose enough children, each with enough rows. */
    children = NM_MAX((n + below) / below, root ? (size_t)2 : (size_t)TREE_MIN + 1);
    assert(children <= TREE_MAX + 1);
    each = (n + 1) / children - 1;
    more = (n + 1) % children;
    for (size_t i = 0; i < children; i++) {
        size_t k = each + (i < more);

        t->child[i] = node_build(def, rows, k, below, false);
        rows += k;
        if (i + 1 < children) {
            t->key[t->n] = tree_key(def, *rows);
            t->item[t->n++] = *rows++;
        }
    }
    return t;
}

void tree_build(struct store_tree *t, const void *const *rows, size_t n)
{
    size_t full = TREE_MAX + 1;

    assert(!t->root);
    while (full <= n)
        full *= TREE_MAX + 1;
    t->writes++;
    t->count = n;
    if (n)
        t->root = node_build(t->def, rows, n, full, true);
}

/* Joins the children i and i + 1 of p and the item between them into one child. */
static void node_join_children(const struct store_tree *t, struct store_tnode *p, int i)
{
    struct store_tnode *l = node_own(t, &p->child[i]), *r = node_own(t, &p->child[i + 1]);

    assert(l->n + r->n < TREE_MAX && l->leaf == r->leaf); /* [I3] */
    l->item[l->n] = node_remove_item(p, i, &l->key[l->n]);
    node_copy_items(l, l->n + 1, r, 0, r->n);
    if (!l->leaf)
        memcpy(&l->child[l->n + 1], r->child, (r->n + 1u) * sizeof r->child[0]);
    l->n = (uint16_t)(l->n + r->n + 1);
    memmove(&p->child[i + 1], &p->child[i + 2], (size_t)(p->n - i) * sizeof p->child[0]);
    free(r); /* its items and children have moved */
}

static void node_borrow_left(const struct store_tree *t, struct store_tnode *p, int i)
{
    struct store_tnode *n = node_own(t, &p->child[i]), *l = node_own(t, &p->child[i - 1]);

    assert(l->n > TREE_MIN);
    if (!n->leaf) {
        memmove(&n->child[1], &n->child[0], (n->n + 1u) * sizeof n->child[0]);
        n->child[0] = l->child[l->n];
    }
    node_insert_item(n, 0, p->item[i - 1], p->key[i - 1]);
    l->n--;
    node_copy_items(p, i - 1, l, l->n, 1);
}

static void node_borrow_right(const struct store_tree *t, struct store_tnode *p, int i)
{
    struct store_tnode *n = node_own(t, &p->child[i]), *r = node_own(t, &p->child[i + 1]);

    assert(r->n > TREE_MIN);
    node_copy_items(n, n->n++, p, i, 1);
    if (!n->leaf) {
        n->child[n->n] = r->child[0];
        memmove(&r->child[0], &r->child[1], r->n * sizeof r->child[0]);
    }
    p->item[i] = node_remove_item(r, 0, &p->key[i]);
}

/* Ensures that child i of p has more than TREE_MIN items before an item is removed below
 * it. Returns the position of the child, which can change. */
static int node_fill_child(const struct store_tree *t, struct store_tnode *p, int i)
{
    if (p->child[i]->n > TREE_MIN)
        return i;
    if (i > 0 && p->child[i - 1]->n > TREE_MIN) {
        node_borrow_left(t, p, i);
    } else if (i < p->n && p->child[i + 1]->n > TREE_MIN) {
        node_borrow_right(t, p, i);
    } else {
        if (i == p->n)
            i--;
        node_join_children(t, p, i);
    }
    return i;
}

/* Removes and returns the last (or first) item below n. n must be unshared and have more
 * than TREE_MIN items. */
static const void *node_remove_edge(const struct store_tree *t, struct store_tnode *n,
                                    bool last, uint32_t *ret_key)
{
    while (!n->leaf) {
        int i = node_fill_child(t, n, last ? n->n : 0);

        n = node_own(t, &n->child[last ? n->n : i]);
    }
    return node_remove_item(n, last ? n->n - 1 : 0, ret_key);
}

static const void *node_delete_item(const struct store_tree *t, struct store_tnode *n,
                                    const void *obj)
{
    uint32_t key = tree_key(t->def, obj), removed;

    for (;;) {
        bool found;
        int i = node_find_position(t, n, obj, key, &found);

        if (n->leaf)
            return found ? node_remove_item(n, i, &removed) : NULL;
        if (found) {
            const void *old = n->item[i];

            if (n->child[i]->n > TREE_MIN) {
                n->item[i] =
                    node_remove_edge(t, node_own(t, &n->child[i]), true, &n->key[i]);
                return old;
            }
            if (n->child[i + 1]->n > TREE_MIN) {
                n->item[i] =
                    node_remove_edge(t, node_own(t, &n->child[i + 1]), false, &n->key[i]);
                return old;
            }
            node_join_children(t, n, i);
        } else {
            i = node_fill_child(t, n, i);
        }
        n = node_own(t, &n->child[i]);
    }
}

const void *tree_delete(struct store_tree *t, const void *obj)
{
    const void *old;

    if (!t->root)
        return NULL;
    t->writes++;
    old = node_delete_item(t, node_own(t, &t->root), obj);
    if (t->root->n == 0) {
        struct store_tnode *empty = t->root;

        t->root = empty->leaf ? NULL : empty->child[0];
        free(empty);
    }
    assert(!old || t->count > 0);
    if (old)
        t->count--;
    return old;
}

void tree_clear(struct store_tree *t)
{
    if (t->root)
        node_unref(t, t->root);
    t->root = NULL;
    t->count = 0;
    t->writes++;
}

/* Frees nodes of a subtree until *budget is used up. Starts at the end of the subtree, so
 * that the remainder is always a valid node with its children. */
static void node_free_some(const struct store_tree *t, struct store_tnode **slot,
                           size_t *budget)
{
    struct store_tnode *n = *slot;

    while (n->rc == 1 && !n->leaf && n->n > 0) {
        node_free_some(t, &n->child[n->n], budget);
        if (n->child[n->n])
            return;
        n->n--;
        if (t->owns)
            row_unref(t->def->table, n->item[n->n]);
    }
    if (n->rc == 1 && !n->leaf) {
        node_free_some(t, &n->child[0], budget);
        if (n->child[0])
            return;
        free(n);
    } else if (*budget == 0) {
        return;
    } else {
        *budget -= NM_MIN(*budget, n->rc > 1 ? 1u : n->n + 1u);
        node_unref(t, n);
    }
    *slot = NULL;
}

bool tree_clear_some(struct store_tree *t, size_t *budget)
{
    if (t->root)
        node_free_some(t, &t->root, budget);
    if (t->root)
        return false;
    tree_clear(t);
    return true;
}

struct store_tree tree_share(const struct store_tree *t)
{
    struct store_tree c = *t;

    if (c.root)
        c.root->rc++;
    return c;
}
