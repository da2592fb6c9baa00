/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the pool of strings that many packed objects share: a hash table of copies
 * with reference counts. */
#include "model/codec/pool.h"

#include "base/memory/hash.h"

#define SLOTS_FIRST 1024u

struct nm_pool *nm_pool_new(void)
{
    struct nm_pool *p = nm_alloc(sizeof *p);

    p->mask = SLOTS_FIRST - 1;
    p->slot = nm_alloc(SLOTS_FIRST * sizeof *p->slot);
    p->blocks = nm_slab_new(p);
    return p;
}

void nm_pool_free(struct nm_pool *p)
{
    if (!p)
        return;
    assert(p->n == 0);
    nm_buf_done(&p->body);
    nm_buf_done(&p->head);
    nm_slab_free(p->blocks);
    free(p->slot);
    free(p->text);
    free(p);
}

void nm_pool_get_stats(const struct nm_pool *p, struct nm_pool_stats *ret)
{
    *ret = (struct nm_pool_stats){ p->n, p->bytes };
}

/* Returns the slot of the text, or the free slot where it belongs. */
static uint32_t pool_find_slot(const struct nm_pool *p, const char *s, uint32_t hash)
{
    uint32_t i = hash & p->mask;

    for (; p->slot[i]; i = (i + 1) & p->mask) {
        const struct pool_text *t = p->text[p->slot[i] - 1];

        if (t->hash == hash && !strcmp(t->s, s))
            break;
    }
    return i;
}

static uint32_t text_hash(const char *s)
{
    return (uint32_t)nm_hash64(s, strlen(s), 0);
}

struct pool_text *pool_find(const struct nm_pool *p, const char *s)
{
    uint32_t i = p->slot[pool_find_slot(p, s, text_hash(s))];

    return i ? p->text[i - 1] : NULL;
}

static void pool_grow_slots(struct nm_pool *p)
{
    uint32_t old = p->mask + 1, *was = p->slot;

    p->mask = old * 2 - 1;
    p->slot = nm_alloc((size_t)old * 2 * sizeof *p->slot);
    for (uint32_t i = 0; i < old; i++) {
        uint32_t k;

        if (!was[i])
            continue;
        for (k = p->text[was[i] - 1]->hash & p->mask; p->slot[k];)
            k = (k + 1) & p->mask;
        p->slot[k] = was[i];
    }
    free(was);
}

/* Returns an unused ID. The IDs of released texts form a free list within text[]. */
static uint32_t pool_new_id(struct nm_pool *p)
{
    uint32_t id = p->free_id;

    if (id) {
        p->free_id = (uint32_t)(uintptr_t)p->text[id - 1];
        return id - 1;
    }
    if (p->used == p->cap) {
        p->cap = p->cap ? p->cap * 2 : 256;
        p->text = nm_realloc(p->text, p->cap, sizeof *p->text);
    }
    return p->used++;
}

struct pool_text *pool_text_ref(struct nm_pool *p, const char *s)
{
    uint32_t hash = text_hash(s), at = pool_find_slot(p, s, hash);
    struct pool_text *t;
    size_t n;

    if (p->slot[at]) {
        t = p->text[p->slot[at] - 1];
        t->refs++;
        return t;
    }
    if (p->n >= (p->mask + 1) / 4 * 3) {
        pool_grow_slots(p);
        at = pool_find_slot(p, s, hash);
    }
    n = strlen(s) + 1;
    t = nm_alloc(sizeof *t + n);
    memcpy(t->s, s, n);
    t->hash = hash;
    t->refs = 1;
    t->id = pool_new_id(p);
    p->text[t->id] = t;
    p->slot[at] = t->id + 1;
    p->n++;
    p->bytes += sizeof *t + n;
    return t;
}

/* Closes the gap that a deletion leaves in the hash table, by moving later entries of the
 * probe sequence back (Knuth, The Art of Computer Programming, volume 3, 6.4, algorithm
 * R). */
static void pool_close_gap(struct nm_pool *p, uint32_t hole)
{
    for (uint32_t i = (hole + 1) & p->mask; p->slot[i]; i = (i + 1) & p->mask) {
        uint32_t home = p->text[p->slot[i] - 1]->hash & p->mask;

        if (((i - home) & p->mask) < ((i - hole) & p->mask))
            continue;
        p->slot[hole] = p->slot[i];
        hole = i;
    }
    p->slot[hole] = 0;
}

void pool_text_unref(struct nm_pool *p, struct pool_text *t)
{
    uint32_t at;

    assert(t->refs > 0);
    if (--t->refs)
        return;
    for (at = t->hash & p->mask; p->slot[at] != t->id + 1;)
        at = (at + 1) & p->mask;
    pool_close_gap(p, at);
    p->text[t->id] = (void *)(uintptr_t)p->free_id;
    p->free_id = t->id + 1;
    p->n--;
    p->bytes -= sizeof *t + strlen(t->s) + 1;
    free(t);
}

const char *nm_pool_ref(struct nm_pool *p, const char *text)
{
    return pool_text_ref(p, text)->s;
}

void nm_pool_unref(struct nm_pool *p, const char *text)
{
    pool_text_unref(p, NM_CONTAINER(text, struct pool_text, s));
}
