/* SPDX-License-Identifier: Apache-2.0 */
/* A map with strings as keys that keeps the order of insertion.
 *
 * A hash table with chained entries. When the table is full, a new one of twice the size
 * is created beside it, and each insertion moves a few chains to it. No single insertion
 * has to move all entries.
 *
 * [M1] An entry is in `old` if its chain there has not been moved yet, else in `now`. A
 * lookup therefore searches one chain only. */
#include "base/memory/hash.h"

#define PLACES_FIRST 8u
/* chains moved per insertion; 1 would suffice to finish before `now` is full */
#define MOVED_BY_PUT 4u

struct entry {
    struct entry *chain;
    struct entry *before, *after; /* order of insertion */
    uint64_t hash;
    void *val;
    char key[];
};

struct table {
    struct entry **at;
    size_t n; /* a power of two, or 0 if there is no table */
};

struct nm_map {
    struct entry *first, *last;
    size_t count;
    struct table now, old;
    size_t moved; /* number of chains of `old` that were moved */
};

struct nm_map *nm_map_new(void)
{
    return nm_alloc(sizeof(struct nm_map));
}

void nm_map_free(struct nm_map *m)
{
    if (!m)
        return;
    for (struct entry *e = m->first, *next; e; e = next) {
        next = e->after;
        free(e);
    }
    free(m->now.at);
    free(m->old.at);
    free(m);
}

void nm_map_freep(struct nm_map **m)
{
    nm_map_free(*m);
}

/* Returns the start of the chain for a hash ([M1]), or NULL if the map has no table yet.
 */
static struct entry **map_get_chain(const struct nm_map *m, uint64_t hash)
{
    if (m->old.n && (hash & (m->old.n - 1)) >= m->moved)
        return &m->old.at[hash & (m->old.n - 1)];
    return m->now.n ? &m->now.at[hash & (m->now.n - 1)] : NULL;
}

/* Returns the link that points to the entry, or the link at the end of its chain if the
 * key is absent. Returns NULL if the map has no table yet. */
static struct entry **map_find(const struct nm_map *m, const char *key, uint64_t hash)
{
    struct entry **at = map_get_chain(m, hash);

    while (at && *at && ((*at)->hash != hash || strcmp((*at)->key, key)))
        at = &(*at)->chain;
    return at;
}

void *nm_map_get(const struct nm_map *m, const char *key)
{
    struct entry **at =
        m->count ? map_find(m, key, nm_hash_text(key, strlen(key))) : NULL;

    return at && *at ? (*at)->val : NULL;
}

static void map_move_chains(struct nm_map *m)
{
    for (unsigned i = 0; i < MOVED_BY_PUT && m->old.n; i++) {
        struct entry *e = m->old.at[m->moved++], *next;

        for (; e; e = next) {
            struct entry **to = &m->now.at[e->hash & (m->now.n - 1)];

            next = e->chain;
            e->chain = *to;
            *to = e;
        }
        if (m->moved == m->old.n) {
            free(m->old.at);
            m->old = (struct table){ 0 };
        }
    }
}

static void map_grow(struct nm_map *m)
{
    map_move_chains(m);
    if (m->count < m->now.n)
        return;
    /* MOVED_BY_PUT is large enough to empty `old` before `now` is full */
    assert(!m->old.n);
    m->old = m->now;
    m->moved = 0;
    m->now.n = m->old.n ? m->old.n * 2 : PLACES_FIRST;
    m->now.at = nm_alloc(m->now.n * sizeof(struct entry *));
}

void *nm_map_put(struct nm_map *m, const char *key, void *val)
{
    size_t n = strlen(key);
    uint64_t hash = nm_hash_text(key, n);
    struct entry **at = map_find(m, key, hash), *e;

    if (at && *at) {
        void *old = (*at)->val;

        (*at)->val = val;
        return old;
    }
    map_grow(m);
    at = map_get_chain(m, hash);
    e = nm_alloc(sizeof *e + n + 1);
    memcpy(e->key, key, n);
    e->hash = hash;
    e->val = val;
    e->chain = *at;
    *at = e;
    e->before = m->last;
    *(m->last ? &m->last->after : &m->first) = e;
    m->last = e;
    m->count++;
    return NULL;
}

void *nm_map_del(struct nm_map *m, const char *key)
{
    struct entry **at =
        m->count ? map_find(m, key, nm_hash_text(key, strlen(key))) : NULL;
    struct entry *e = at ? *at : NULL;
    void *old;

    if (!e)
        return NULL;
    old = e->val;
    *at = e->chain;
    *(e->before ? &e->before->after : &m->first) = e->after;
    *(e->after ? &e->after->before : &m->last) = e->before;
    m->count--;
    free(e);
    return old;
}

size_t nm_map_count(const struct nm_map *m)
{
    return m->count;
}

bool nm_map_next(const struct nm_map *m, struct nm_map_iter *i)
{
    struct entry *e = i->started_ ? i->next_ : m->first;

    i->started_ = true;
    if (!e)
        return false;
    i->key = e->key;
    i->val = e->val;
    i->next_ = e->after;
    return true;
}
