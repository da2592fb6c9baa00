/* SPDX-License-Identifier: Apache-2.0 */
/* Iterates over one index of the store, forwards or backwards, from any position, and
 * across writes. A query selects the rows whose key has given leading parts and a given
 * prefix of the next part.
 *
 * path[] holds for each level the node and the position of the next item: forwards
 * item[at], after the subtree child[at]; backwards item[at - 1], after child[at]. If the
 * tree has been written since, the position is searched again from the last returned
 * item. */
#include "store/internal.h"

static const char *row_string_part(const struct store_index_def *definition, size_t index,
                                   const void *item)
{
    return *(const char *const *)((const char *)item + definition->part[index].offset);
}

static uint64_t row_number_part(const struct store_index_def *definition, size_t index,
                                const void *item)
{
    return *(const uint64_t *)((const char *)item + definition->part[index].offset);
}

/* Returns -1 if item is before the wanted rows, 0 if it is one of them, 1 if it is after
 * them. */
static int iter_compare_range(const struct store_iter *it, const void *item)
{
    const struct store_index_def *definition = it->def;

    for (size_t i = 0; i < it->n; i++) {
        int c;

        if (definition->part[i].kind == STORE_STR) {
            c = nm_strcmp(row_string_part(definition, i, item), it->part[i].s);
        } else {
            uint64_t u = row_number_part(definition, i, item);

            c = u == it->part[i].u                                               ? 0
                : (u < it->part[i].u) == (definition->part[i].kind == STORE_U64) ? -1
                                                                                 : 1;
        }
        if (c)
            return c < 0 ? -1 : 1;
    }
    if (it->prefix) {
        int c = strncmp(nm_s(row_string_part(definition, it->n, item)), it->prefix,
                        strlen(it->prefix));

        if (c)
            return c < 0 ? -1 : 1;
    }
    return 0;
}

static bool iter_is_outside(const struct store_iter *it, const void *item)
{
    return iter_compare_range(it, item) != 0;
}

/* Returns the abbreviated key (tree_key) that all wanted rows have. */
static uint32_t iter_first_key(const struct store_iter *it)
{
    const struct store_part *part = &it->def->part[0];
    uint32_t number;

    if (part->kind == STORE_STR)
        return tree_text_key(it->part[0].s);
    number = (uint32_t)NM_MIN(it->part[0].u, (uint64_t)UINT32_MAX);
    return part->kind == STORE_DOWN ? ~number : number;
}

/* Returns the number of items of `node` that are before the wanted position. `key`, if
 * not NULL, is the abbreviated key (tree_key) of the items at that position; it saves
 * most calls of before(). */
static int node_count_before(const struct store_tnode *node, const uint32_t *key,
                             tree_before *before, void *arg)
{
    int lo = 0, hi = node->n;

    while (lo < hi) {
        int mid = (lo + hi) / 2;

        if (key && node->key[mid] != *key ? node->key[mid] < *key
                                          : before(node->item[mid], arg))
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

static bool row_is_before_bound(const void *item, void *arg);

void tree_seek(struct store_iter *it, tree_before *before, void *arg)
{
    const struct store_tnode *node = it->tree->root;
    /* A page token from a caller can name any position, also outside the wanted rows, so
     * their abbreviated key cannot be used to search for it. */
    bool has_key = it->n > 0 && before != row_is_before_bound;
    uint32_t key = has_key ? iter_first_key(it) : 0;

    it->depth = 0;
    it->writes = it->tree->writes;
    while (node) {
        int at = node_count_before(node, has_key ? &key : NULL, before, arg);

        assert(it->depth < (int)NM_COUNT(it->path));
        it->path[it->depth].node = node;
        it->path[it->depth++].index = at;
        node = node->leaf ? NULL : node->child[at];
    }
}

static void iter_descend(struct store_iter *it, const struct store_tnode *node)
{
    for (; node; node = node->leaf ? NULL : node->child[it->reverse ? node->n : 0]) {
        assert(it->depth < (int)NM_COUNT(it->path));
        it->path[it->depth].node = node;
        it->path[it->depth++].index = it->reverse ? node->n : 0;
    }
}

const void *tree_step(struct store_iter *it)
{
    while (it->depth > 0) {
        const struct store_tnode *node = it->path[it->depth - 1].node;
        int *at = &it->path[it->depth - 1].index;
        const void *item;

        if (it->reverse ? *at == 0 : *at == node->n) {
            it->depth--;
            continue;
        }
        item = node->item[it->reverse ? --*at : (*at)++];
        if (!node->leaf)
            iter_descend(it, node->child[*at]);
        return item;
    }
    return NULL;
}

/* ---- positions --------------------------------------------------------------------- */

static bool row_is_before_range(const void *item, void *arg)
{
    struct store_iter *it = arg;
    int c = iter_compare_range(it, item);

    return it->reverse ? c <= 0 : c < 0;
}

static bool row_is_before_last(const void *item, void *arg)
{
    struct store_iter *it = arg;
    int c = tree_cmp(it->def, item, it->last);

    return it->reverse ? c < 0 : c <= 0;
}

/* Returns true if a page token contains this part of the key. A token always contains the
 * first part. It omits the other parts that the query fixes, because they are equal in
 * all rows of the query. */
static bool token_has_part(const struct store_iter *it, size_t part)
{
    return part == 0 || part >= it->n;
}

/* Appends a text to a token. Writes "%XX" for each byte that an HTTP header or its reader
 * can change, and for each dot that would end the part. */
static void token_encode_part(struct nm_buf *token, const char *text, bool is_last)
{
    for (; *text; text++) {
        unsigned char byte = (unsigned char)*text;

        if (byte <= ' ' || byte > '~' || byte == '%' || (byte == '.' && !is_last))
            nm_buf_printf(token, "%%%02X", byte);
        else
            nm_buf_putc(token, byte);
    }
}

/* Reverses token_encode_part() in place, and returns `part`. */
static const char *token_decode_part(char *part)
{
    char *to = part;

    for (const char *from = part; *from;) {
        int high = *from == '%' ? nm_hex_digit_value(from[1]) : -1;
        int low = high >= 0 ? nm_hex_digit_value(from[2]) : -1;

        if (low < 0) {
            *to++ = *from++;
        } else {
            *to++ = (char)(high << 4 | low);
            from += 3;
        }
    }
    *to = '\0';
    return part;
}

char *store_iter_token(const struct store_iter *it, const void *row,
                       struct nm_arena *arena)
{
    const struct store_index_def *definition = it->def;
    struct store_alloc key;
    struct nm_buf token = { 0 };
    char *text;

    if (definition->table == STORE_ALLOCS) {
        alloc_key(row, &key);
        row = &key;
    }
    for (size_t i = 0; i < definition->n; i++) {
        if (!token_has_part(it, i))
            continue;
        if (i > 0)
            nm_buf_putc(&token, '.');
        if (definition->part[i].kind == STORE_STR)
            token_encode_part(&token, nm_s(row_string_part(definition, i, row)),
                              i + 1 == definition->n);
        else
            nm_buf_printf(&token, "%llu",
                          (unsigned long long)row_number_part(definition, i, row));
    }
    text = nm_arena_str(arena, nm_buf_cstr(&token));
    nm_buf_done(&token);
    return text;
}

struct iter_bound {
    const struct store_iter *it;
    size_t n; /* number of parts in the token */
    union {
        const char *s;
        uint64_t u;
    } part[STORE_PARTS_MAX];
};

/* Compares item with a token. Parts that the token lacks count as equal. */
static int bound_compare(const struct iter_bound *bound, const void *item)
{
    const struct store_index_def *definition = bound->it->def;
    int c = 0;

    for (size_t i = 0; i < bound->n && c == 0; i++) {
        if (!token_has_part(bound->it, i))
            continue;
        if (definition->part[i].kind == STORE_STR) {
            c = nm_strcmp(row_string_part(definition, i, item), bound->part[i].s);
        } else {
            uint64_t u = row_number_part(definition, i, item);

            c = u == bound->part[i].u ? 0 : u < bound->part[i].u ? -1 : 1;
            c = definition->part[i].kind == STORE_U64 ? c : -c;
        }
    }
    return c;
}

static bool row_is_before_bound(const void *item, void *arg)
{
    struct iter_bound *bound = arg;
    int c = iter_compare_range(bound->it, item);

    /* A token omits parts of the key, so it can order only the rows of its query. */
    if (c == 0)
        c = bound_compare(bound, item);
    return bound->it->reverse ? c <= 0 : c < 0;
}

void store_iter_seek(struct store_iter *it, const char *token)
{
    const struct store_index_def *definition = it->def;
    struct iter_bound bound = { .it = it };
    char *text = nm_strdup(token), *p = text;

    assert(!it->started);
    for (size_t i = 0; i < definition->n && p; i++) {
        /* The last part is an ID, which can contain dots. */
        char *dot = i + 1 < definition->n ? strchr(p, '.') : NULL;

        bound.n = i + 1;
        if (!token_has_part(it, i))
            continue;
        if (dot)
            *dot = '\0';
        if (definition->part[i].kind == STORE_STR)
            bound.part[i].s = token_decode_part(p);
        else if (nm_parse_u64(p, &bound.part[i].u) < 0)
            bound.part[i].u = UINT64_MAX; /* invalid token: after all rows */
        p = dot ? dot + 1 : NULL;
    }
    it->started = true;
    tree_seek(it, row_is_before_bound, &bound);
    free(text);
}

void store_iter_reverse(struct store_iter *it)
{
    assert(!it->started);
    it->reverse = true;
}

const void *iter_next_row(struct store_iter *it)
{
    const void *item;

    if (it->ended)
        return NULL;
    if (!it->started) {
        it->started = true;
        tree_seek(it, row_is_before_range, it);
    } else if (it->writes != it->tree->writes && it->last) {
        tree_seek(it, row_is_before_last, it);
    }
    item = tree_step(it);
    if (!item || iter_is_outside(it, item)) {
        it->ended = true;
        item = NULL;
    }
    if (it->holds_alloc) {
        if (it->last)
            row_unref(it->def->table, it->last);
        if (item)
            row_ref(it->def->table, item);
    }
    it->last = item;
    return item;
}

/* Keeps the allocation returned last valid while the iterator is held, also across
 * entries. */
static void iter_keep_alloc(struct store_iter *it, const struct store_alloc *row)
{
    const struct nm_alloc *was = it->last_alloc;

    it->last_alloc = row ? nm_ref(store_alloc_open(row)) : NULL;
    nm_unref(was);
}

const void *store_next(struct store_iter *it)
{
    const struct store_alloc *alloc;

    if (it->def->table != STORE_ALLOCS)
        return iter_next_row(it);
    alloc = store_next_alloc(it);
    it->opened = it->transient && alloc && !alloc->open;
    if (it->holds_alloc)
        iter_keep_alloc(it, alloc);
    return alloc ? store_alloc_open(alloc) : NULL;
}

const struct store_alloc *store_next_alloc(struct store_iter *it)
{
    assert(it->def->table == STORE_ALLOCS);
    if (it->opened && it->last)
        alloc_close(it->last);
    it->opened = false;
    return iter_next_row(it);
}

void store_iter_set_transient(struct store_iter *it)
{
    it->transient = true;
}

void store_iter_hold(struct store_iter *it)
{
    if (it->holds_alloc)
        return;
    it->holds_alloc = true;
    if (it->last)
        row_ref(it->def->table, it->last);
    if (it->last && it->def->table == STORE_ALLOCS)
        iter_keep_alloc(it, it->last);
}

void store_iter_release(struct store_iter *it)
{
    if (it->holds_alloc && it->last)
        row_unref(it->def->table, it->last);
    iter_keep_alloc(it, NULL);
    it->holds_alloc = false;
    it->last = NULL;
    it->ended = true;
}
