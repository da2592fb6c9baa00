/* SPDX-License-Identifier: Apache-2.0 */
/* Implements watches, which call a function when given rows of the store change.
 *
 * A channel stands for an index and the first d string parts of its key. It is found by a
 * 64-bit hash of both. A put checks only the depths that have channels. If two keys have
 * the same hash, their watches fire for each other's changes, which watchers must
 * tolerate. */
#include <uthash.h>

#include "store/internal.h"

struct watch_chan {
    uint64_t key;
    enum store_index_id ix;
    size_t depth;
    struct nm_list links;
    UT_hash_handle hh;
};

struct watch_link {
    struct nm_list node; /* entry in the list of the channel */
    struct watch_chan *chan;
    struct store_watch *w;
};

static uint64_t channel_key_start(enum store_index_id ix, size_t depth)
{
    return (uint64_t)ix * 64 + depth + 1;
}

static uint64_t channel_key_add(uint64_t h, const char *s)
{
    s = nm_s(s);
    return nm_hash64(s, strlen(s) + 1, h);
}

void store_watch_init(struct store_watch *w, struct store *s, store_watch_fn *fn,
                      void *arg)
{
    memset(w, 0, sizeof *w);
    w->s = s;
    w->fn = fn;
    w->arg = arg;
}

static void watch_arm(struct store_watch *w, enum store_index_id ix, size_t depth,
                      uint64_t key)
{
    struct store *s = w->s;
    struct watch_chan *c;
    struct watch_link *l = nm_alloc(sizeof *l);

    assert(w->n < STORE_WATCH_NAMES_MAX);
    HASH_FIND(hh, s->chans, &key, sizeof key, c);
    if (!c) {
        c = nm_alloc(sizeof *c);
        c->key = key;
        c->ix = ix;
        c->depth = depth;
        nm_list_init(&c->links);
        HASH_ADD(hh, s->chans, key, sizeof key, c);
        s->watched[ix][depth]++;
    }
    l->chan = c;
    l->w = w;
    nm_list_add(&c->links, &l->node);
    w->name[w->n++] = l;
}

void store_watch_table(struct store_watch *w, enum store_table t)
{
    /* The ID of a table's primary index equals the ID of the table. */
    enum store_index_id ix = (enum store_index_id)t;

    watch_arm(w, ix, 0, channel_key_start(ix, 0));
}

void store_watch_key(struct store_watch *w, enum store_index_id ix, const char *a,
                     const char *b)
{
    size_t depth = b ? 2 : 1;
    uint64_t key = channel_key_add(channel_key_start(ix, depth), a);

    if (b)
        key = channel_key_add(key, b);
    watch_arm(w, ix, depth, key);
}

static void watch_disarm(struct store_watch *w)
{
    for (size_t i = 0; i < w->n; i++) {
        struct watch_link *l = w->name[i];
        struct watch_chan *c = l->chan;

        nm_list_del(&l->node);
        free(l);
        if (nm_list_empty(&c->links)) {
            assert(w->s->watched[c->ix][c->depth] > 0);
            w->s->watched[c->ix][c->depth]--;
            assert(w->s->chans); /* the table contains `c` */
            HASH_DEL(w->s->chans, c);
            free(c);
        }
    }
    w->n = 0;
}

void store_watch_done(struct store_watch *w)
{
    if (!w->s)
        return;
    watch_disarm(w);
    nm_list_del(&w->fired);
}

static void watch_mark_channel(struct store *s, uint64_t key)
{
    struct watch_chan *c;

    HASH_FIND(hh, s->chans, &key, sizeof key, c);
    if (!c)
        return;
    NM_LIST_EACH(n, &c->links)
    {
        struct watch_link *l = NM_CONTAINER(n, struct watch_link, node);

        if (!l->w->fired.next)
            nm_list_add(&s->fired, &l->w->fired);
    }
}

static void watch_touch_row(struct store *s, enum store_index_id ix, const void *obj)
{
    const struct store_index_def *d = &store_defs[ix];

    for (size_t depth = 1; depth <= d->n && depth <= 2; depth++) {
        uint64_t key = channel_key_start(ix, depth);
        size_t i = 0;

        if (!s->watched[ix][depth])
            continue;
        for (; i < depth && d->part[i].kind == STORE_STR; i++) {
            key = channel_key_add(
                key, *(const char *const *)((const char *)obj + d->part[i].offset));
        }
        if (i == depth)
            watch_mark_channel(s, key);
    }
}

void watch_touch_table(struct store *s, enum store_table t)
{
    enum store_index_id ix = (enum store_index_id)t;

    if (s->watched[ix][0])
        watch_mark_channel(s, channel_key_start(ix, 0));
}

void watch_touch_all(struct store *s)
{
    struct watch_chan *c, *tmp;

    HASH_ITER(hh, s->chans, c, tmp)
    watch_mark_channel(s, c->key);
}

void watch_touch(struct store *s, enum store_table t, const void *old_, const void *new_)
{
    watch_touch_table(s, t);
    if (!s->chans)
        return;
    for (int ix = 0; ix < STORE_INDEXES; ix++) {
        const struct store_index_def *d = &store_defs[ix];

        if (d->table != t)
            continue;
        if (new_)
            watch_touch_row(s, (enum store_index_id)ix, new_);
        if (old_)
            watch_touch_row(s, (enum store_index_id)ix, old_);
    }
}

static void watch_call(struct store *s, struct store_watch *w)
{
    nm_list_del(&w->fired);
    watch_disarm(w);
    w->fn(w, s->latest, w->arg);
}

bool watch_fire_some(struct store *s, size_t n)
{
    for (; n && !nm_list_empty(&s->fired); n--)
        watch_call(s, NM_CONTAINER(s->fired.next, struct store_watch, fired));
    return nm_list_empty(&s->fired);
}

void watch_fire(struct store *s)
{
    struct nm_list todo;

    /* A watch that a callback arms here can fire only after the next log entry. */
    nm_list_init(&todo);
    while (!nm_list_empty(&s->fired)) {
        struct nm_list *n = s->fired.next;

        nm_list_del(n);
        nm_list_add(&todo, n);
    }
    while (!nm_list_empty(&todo))
        watch_call(s, NM_CONTAINER(todo.next, struct store_watch, fired));
}

void watch_clear(struct store *s)
{
    while (s->chans) {
        struct nm_list *n = s->chans->links.next;
        struct store_watch *w = NM_CONTAINER(n, struct watch_link, node)->w;

        store_watch_done(w);
        w->s = NULL;
    }
}
