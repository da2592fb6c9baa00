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
    struct store_watch *watch;
};

static uint64_t channel_key_start(enum store_index_id ix, size_t depth)
{
    return (uint64_t)ix * 64 + depth + 1;
}

static uint64_t channel_key_add(uint64_t h, const char *text)
{
    text = nm_s(text);
    return nm_hash64(text, strlen(text) + 1, h);
}

void store_watch_init(struct store_watch *watch, struct store *store, store_watch_fn *fn,
                      void *arg)
{
    memset(watch, 0, sizeof *watch);
    watch->store = store;
    watch->fn = fn;
    watch->arg = arg;
}

static void watch_arm(struct store_watch *watch, enum store_index_id ix, size_t depth,
                      uint64_t key)
{
    struct store *store = watch->store;
    struct watch_chan *chan;
    struct watch_link *link = nm_alloc(sizeof *link);

    assert(watch->n < STORE_WATCH_NAMES_MAX);
    HASH_FIND(hh, store->chans, &key, sizeof key, chan);
    if (!chan) {
        chan = nm_alloc(sizeof *chan);
        chan->key = key;
        chan->ix = ix;
        chan->depth = depth;
        nm_list_init(&chan->links);
        HASH_ADD(hh, store->chans, key, sizeof key, chan);
        store->watched[ix][depth]++;
    }
    link->chan = chan;
    link->watch = watch;
    nm_list_add(&chan->links, &link->node);
    watch->name[watch->n++] = link;
}

void store_watch_table(struct store_watch *watch, enum store_table table)
{
    /* The ID of a table's primary index equals the ID of the table. */
    enum store_index_id ix = (enum store_index_id)table;

    watch_arm(watch, ix, 0, channel_key_start(ix, 0));
}

void store_watch_key(struct store_watch *watch, enum store_index_id ix, const char *left,
                     const char *right)
{
    size_t depth = right ? 2 : 1;
    uint64_t key = channel_key_add(channel_key_start(ix, depth), left);

    if (right)
        key = channel_key_add(key, right);
    watch_arm(watch, ix, depth, key);
}

static void watch_disarm(struct store_watch *watch)
{
    for (size_t i = 0; i < watch->n; i++) {
        struct watch_link *link = watch->name[i];
        struct watch_chan *chan = link->chan;

        nm_list_del(&link->node);
        free(link);
        if (nm_list_empty(&chan->links)) {
            assert(watch->store->watched[chan->ix][chan->depth] > 0);
            watch->store->watched[chan->ix][chan->depth]--;
            assert(watch->store->chans); /* the table contains `chan` */
            HASH_DEL(watch->store->chans, chan);
            free(chan);
        }
    }
    watch->n = 0;
}

void store_watch_done(struct store_watch *watch)
{
    if (!watch->store)
        return;
    watch_disarm(watch);
    nm_list_del(&watch->fired);
}

static void watch_mark_channel(struct store *store, uint64_t key)
{
    struct watch_chan *chan;

    HASH_FIND(hh, store->chans, &key, sizeof key, chan);
    if (!chan)
        return;
    NM_LIST_EACH (n, &chan->links) {
        struct watch_link *link = NM_CONTAINER(n, struct watch_link, node);

        if (!link->watch->fired.next)
            nm_list_add(&store->fired, &link->watch->fired);
    }
}

static void watch_touch_row(struct store *store, enum store_index_id ix, const void *obj)
{
    const struct store_index_def *definition = &store_defs[ix];

    for (size_t depth = 1; depth <= definition->n && depth <= 2; depth++) {
        uint64_t key = channel_key_start(ix, depth);
        size_t i = 0;

        if (!store->watched[ix][depth])
            continue;
        for (; i < depth && definition->part[i].kind == STORE_STR; i++) {
            key =
                channel_key_add(key, *(const char *const *)((const char *)obj +
                                                            definition->part[i].offset));
        }
        if (i == depth)
            watch_mark_channel(store, key);
    }
}

void watch_touch_table(struct store *store, enum store_table table)
{
    enum store_index_id ix = (enum store_index_id)table;

    if (store->watched[ix][0])
        watch_mark_channel(store, channel_key_start(ix, 0));
}

void store_watch_touch_key(struct store *store, enum store_index_id ix, const char *key)
{
    watch_mark_channel(store, channel_key_add(channel_key_start(ix, 1), key));
}

void watch_touch_all(struct store *store)
{
    struct watch_chan *chan, *tmp;

    HASH_ITER (hh, store->chans, chan, tmp)
        watch_mark_channel(store, chan->key);
}

void watch_touch(struct store *store, enum store_table table, const void *old_,
                 const void *new_)
{
    watch_touch_table(store, table);
    if (!store->chans)
        return;
    /* A disconnected node keeps its services, but proxies then prefer other instances. */
    if (table == STORE_NODES && new_ &&
        store_node_is_disconnected(old_) != store_node_is_disconnected(new_)) {
        struct store_iter services =
            store_services_by_node(store, ((const struct nm_node *)new_)->id);
        const struct nm_service_registration *service;

        while ((service = store_next(&services)) != NULL)
            watch_touch(store, STORE_SERVICES, NULL, service);
    }
    for (int ix = 0; ix < STORE_INDEXES; ix++) {
        const struct store_index_def *definition = &store_defs[ix];

        if (definition->table != table)
            continue;
        if (new_)
            watch_touch_row(store, (enum store_index_id)ix, new_);
        if (old_)
            watch_touch_row(store, (enum store_index_id)ix, old_);
    }
}

static void watch_call(struct store *store, struct store_watch *watch)
{
    nm_list_del(&watch->fired);
    watch_disarm(watch);
    watch->fn(watch, store->latest, watch->arg);
}

bool watch_fire_some(struct store *store, size_t n)
{
    for (; n && !nm_list_empty(&store->fired); n--)
        watch_call(store, NM_CONTAINER(store->fired.next, struct store_watch, fired));
    return nm_list_empty(&store->fired);
}

void watch_fire(struct store *store)
{
    struct nm_list todo;

    /* A watch that a callback arms here can fire only after the next log entry. */
    nm_list_init(&todo);
    while (!nm_list_empty(&store->fired)) {
        struct nm_list *n = store->fired.next;

        nm_list_del(n);
        nm_list_add(&todo, n);
    }
    while (!nm_list_empty(&todo))
        watch_call(store, NM_CONTAINER(todo.next, struct store_watch, fired));
}

void watch_clear(struct store *store)
{
    while (store->chans) {
        struct nm_list *n = store->chans->links.next;
        struct store_watch *watch = NM_CONTAINER(n, struct watch_link, node)->watch;

        store_watch_done(watch);
        watch->store = NULL;
    }
}
