/* SPDX-License-Identifier: Apache-2.0 */
/* Defines struct store, and declares the functions that the files of the module store
 * share. */
#ifndef STORE_INTERNAL_H
#define STORE_INTERNAL_H

#include "store/alloc.h"
#include "store/store.h"
#include "store/tree.h"

#define STORE_HOOKS_MAX 12

struct watch_chan;

struct store {
    struct alloc_heap *heap;               /* memory of the allocation records */
    struct node_templates *node_templates; /* NULL in a frozen store */
    struct store_tree tree[STORE_INDEXES];
    uint64_t index[STORE_TABLES];
    uint64_t latest;
    uint64_t writing; /* index of the open entry, 0: none */
    struct {
        store_change_fn *fn;
        void *arg;
    } hook[STORE_HOOKS_MAX];
    size_t hooks_n;
    /* [T1] Rows that the current entry has replaced or deleted. The next store_begin
     *      drops them. */
    struct store_row {
        enum store_table table;
        const void *p;
    } * retired;
    size_t retired_n, retired_cap;
    /* Watches: channels by hash, and the number of channels per index and depth, so that
     * a put costs nothing where there are no watches. */
    struct watch_chan *chans;
    size_t watched[STORE_INDEXES][STORE_PARTS_MAX + 1];
    struct nm_list fired;
    struct nm_scheduler_configuration *scheduler_default;
    struct nm_autopilot_config *autopilot_default;
    size_t jobs_by_status[3];   /* pending, running, dead; 0 in a frozen store */
    struct recent_rows *recent; /* NULL in a frozen store */
    struct usage_table *usage;  /* by namespace; NULL in a frozen store */
    struct namespace_sizes *sizes; /* NULL in a frozen store */
    /* Index of the last entry that deleted an allocation, for each node. loaded_index
     * applies to all nodes: it is the index of the state that was loaded. */
    struct nm_map *removal_index;
    uint64_t loaded_index;
    uint64_t generation; /* number of calls of store_swap() */
};

extern const struct store_index_def store_defs[STORE_INDEXES];

void store_retire_row(struct store *store, enum store_table table, const void *row);

/* alloc.c: rows of the table of allocations are records; rows of other tables are the
 * objects. */
struct alloc_heap *alloc_heap_new(void);
/* Frees the heap. If records still exist, the last one frees it. */
void alloc_heap_free(struct alloc_heap *heap);
/* Packs the allocations that have been open (unpacked) for the longest time, if too many
 * are open. */
void alloc_heap_settle(struct alloc_heap *heap);
const struct store_alloc *alloc_put(struct alloc_heap *heap,
                                    const struct nm_alloc *alloc);
/* Fills a record that serves as a search key. */
void alloc_key(const struct nm_alloc *alloc, struct store_alloc *ret);
void alloc_close(const struct store_alloc *row);
/* Returns the bytes of the packed record, which never change. An open one stays open. */
size_t alloc_measure(const struct store_alloc *row);

/* recent.c: finds recently written rows without a search of their tree. */
struct recent_rows *recent_new(void); /* Free the result with free(). */
void recent_put(struct recent_rows *rows, enum store_table table, const void *row);
void recent_remove(struct recent_rows *rows, enum store_table table, const void *row);
/* Returns the row whose key consists of `left` and `right` (NULL: of `left` alone). NULL
 * means that the caller must search the tree. */
const void *recent_find(const struct recent_rows *rows, enum store_table table,
                        const char *left, const char *right);

/* usage.c */
struct usage_table *usages_new(void);
void usages_free(struct usage_table *table);
void usage_update(struct store *store, enum store_table table, const void *old,
                  const void *now, uint64_t index);
void usage_load(struct store *store, enum store_table table, const void *const *rows,
                size_t count);

/* namespace_size.c */
struct namespace_sizes *namespace_sizes_new(void);
void namespace_sizes_free(struct namespace_sizes *sizes);
void namespace_sizes_update(struct namespace_sizes *sizes, enum store_table table,
                            const void *old, const void *now);

/* node.c */
struct node_templates *node_templates_new(void);
void node_templates_free(struct node_templates *all); /* Stored nodes stay valid. */
/* Returns a new reference to a node that is equal to `node`, and may need less memory. */
const struct nm_node *node_make_row(struct node_templates *all,
                                    const struct nm_node *node);

void watch_touch(struct store *store, enum store_table table, const void *old_,
                 const void *new_);
void watch_touch_table(struct store *store, enum store_table table);
void watch_touch_all(struct store *store);
void watch_fire(struct store *store);
/* Returns true if no fired watch is left. */
bool watch_fire_some(struct store *store, size_t n);
void watch_clear(struct store *store); /* disarms all watches before the store is freed */

#endif
