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
static_assert(STORE_TABLES <= UINT8_MAX, "a table is stored in a byte");

struct recent_rows *recent_new(void)
{
    return nm_alloc(sizeof(struct recent_rows));
}

/* Returns true if the primary key consists of one or two strings. */
static bool table_is_cached(enum store_table table)
{
    const struct store_index_def *definition = &store_defs[table];

    return definition->n >= 1 && definition->n <= 2 &&
           definition->part[0].kind == STORE_STR &&
           definition->part[definition->n - 1].kind == STORE_STR;
}

static const char *row_key_part(enum store_table table, const void *row, size_t index)
{
    return nm_s(
        *(const char *const *)((const char *)row + store_defs[table].part[index].offset));
}

/* Returns the cache slot for a key. Only the ID, the last part of the key, is hashed,
 * because the namespace before it rarely differs. */
static size_t recent_slot_of_id(enum store_table table, const char *id)
{
    return nm_hash64(id, strlen(id), table) % RECENT_SLOTS;
}

static size_t recent_slot_of_row(enum store_table table, const void *row)
{
    return recent_slot_of_id(table, row_key_part(table, row, store_defs[table].n - 1));
}

void recent_put(struct recent_rows *rows, enum store_table table, const void *row)
{
    size_t slot;

    if (!table_is_cached(table))
        return;
    slot = recent_slot_of_row(table, row);
    rows->row[slot] = row;
    rows->table[slot] = (uint8_t)table;
}

void recent_remove(struct recent_rows *rows, enum store_table table, const void *row)
{
    if (table_is_cached(table))
        rows->row[recent_slot_of_row(table, row)] = NULL;
}

const void *recent_find(const struct recent_rows *rows, enum store_table table,
                        const char *left, const char *right)
{
    size_t slot;
    const void *row;

    if (!rows || !table_is_cached(table) || store_defs[table].n != (right ? 2u : 1u))
        return NULL;
    slot = recent_slot_of_id(table, right ? right : left);
    row = rows->row[slot];
    if (!row || rows->table[slot] != table ||
        strcmp(row_key_part(table, row, 0), left) != 0 ||
        (right && strcmp(row_key_part(table, row, 1), right) != 0))
        return NULL;
    return row;
}
