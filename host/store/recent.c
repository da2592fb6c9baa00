/* SPDX-License-Identifier: Apache-2.0 */
/* Caches the most recently written rows of the store by their primary key. A job, its
 * summary and its evaluation are read dozens of times soon after they are written, and
 * each search of a large tree compares about 15 rows that are not in the processor's
 * cache.
 *
 * Each key has one slot, which a write of that key always overwrites or clears. So a slot
 * never has an outdated row. Reads change nothing. */
#include "store/internal.h"

#define RECENT_SLOTS 2048u

struct recent_rows {
    const void *row[RECENT_SLOTS];
    uint8_t table[RECENT_SLOTS];
};
_Static_assert(STORE_TABLES <= UINT8_MAX, "a table is stored in a byte");

struct recent_rows *recent_new(void)
{
    return nm_alloc(sizeof(struct recent_rows));
}

/* Returns true if the primary key consists of one or two strings. */
static bool table_is_cached(enum store_table t)
{
    const struct store_index_def *d = &store_defs[t];

    return d->n >= 1 && d->n <= 2 && d->part[0].kind == STORE_STR &&
           d->part[d->n - 1].kind == STORE_STR;
}

static const char *row_key_part(enum store_table t, const void *row, size_t i)
{
    return nm_s(*(const char *const *)((const char *)row + store_defs[t].part[i].offset));
}

/* Returns the cache slot for a key. Only the ID, the last part of the key, is hashed,
 * because the namespace before it rarely differs. */
static size_t recent_slot_of_id(enum store_table t, const char *id)
{
    return nm_hash64(id, strlen(id), t) % RECENT_SLOTS;
}

static size_t recent_slot_of_row(enum store_table t, const void *row)
{
    return recent_slot_of_id(t, row_key_part(t, row, store_defs[t].n - 1));
}

void recent_put(struct recent_rows *r, enum store_table t, const void *row)
{
    size_t slot;

    if (!table_is_cached(t))
        return;
    slot = recent_slot_of_row(t, row);
    r->row[slot] = row;
    r->table[slot] = (uint8_t)t;
}

void recent_remove(struct recent_rows *r, enum store_table t, const void *row)
{
    if (table_is_cached(t))
        r->row[recent_slot_of_row(t, row)] = NULL;
}

const void *recent_find(const struct recent_rows *r, enum store_table t, const char *a,
                        const char *b)
{
    size_t slot;
    const void *row;

    if (!r || !table_is_cached(t) || store_defs[t].n != (b ? 2u : 1u))
        return NULL;
    slot = recent_slot_of_id(t, b ? b : a);
    row = r->row[slot];
    if (!row || r->table[slot] != t || strcmp(row_key_part(t, row, 0), a) != 0 ||
        (b && strcmp(row_key_part(t, row, 1), b) != 0))
        return NULL;
    return row;
}
