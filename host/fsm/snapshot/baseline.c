/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks the rows that have changed since the last snapshot, and decides whether the next
 * snapshot is an increment. */
#include "fsm/snapshot/baseline.h"

/* Limits how long deleted data stays on the disk, and the passes of a restore. */
#define INCREMENTS_MAX 16u
#define CAPACITY_MIN 256u

/* A job and its current version can be one object, so the key includes the table. */
static uint64_t row_get_key(int table, const void *row)
{
    static_assert(STORE_TABLES <= 256, "the table must fit into the lowest byte");
    return (uint64_t)(uintptr_t)row << 8 | (uint64_t)table;
}

/* Returns the slot that has this key, or the empty slot for it. */
static size_t changes_find_slot(const struct saved_rows *rows, uint64_t key)
{
    size_t slot = nm_hash64(&key, sizeof key, 0) % rows->capacity;

    while (rows->changed[slot] && rows->changed[slot] != key)
        slot = (slot + 1) % rows->capacity;
    return slot;
}

static void changes_remove(struct saved_rows *rows, uint64_t key)
{
    size_t slot = changes_find_slot(rows, key);

    if (!rows->changed[slot])
        return;
    rows->changed[slot] = 0;
    rows->changed_count--;
    /* A search for the following keys must not end at the new gap. */
    for (slot = (slot + 1) % rows->capacity; rows->changed[slot];
         slot = (slot + 1) % rows->capacity) {
        key = rows->changed[slot];
        rows->changed[slot] = 0;
        rows->changed[changes_find_slot(rows, key)] = key;
    }
}

void fsm_baseline_on_change(struct fsm_baseline *baseline, int table, const void *old_,
                            const void *new_)
{
    struct saved_rows *rows = &baseline->rows;

    /* A removed root key must not stay in the next snapshot. */
    if (rows->changed_count >= rows->capacity / 2 || (old_ && table == STORE_ROOT_KEYS) ||
        baseline->generation != store_generation(baseline->store))
        free(nm_take(&rows->changed));
    if (!rows->changed)
        return;
    if (old_)
        changes_remove(rows, row_get_key(table, old_));
    if (new_) {
        uint64_t key = row_get_key(table, new_);

        rows->changed[changes_find_slot(rows, key)] = key;
        rows->changed_count++;
    }
}

bool saved_rows_find(const struct saved_rows *rows, enum store_table table,
                     const void *row, size_t *position)
{
    if (!rows->changed || rows->changed[changes_find_slot(rows, row_get_key(table, row))])
        return false;
    *position = NM_MAX(*position, rows->starts[table]);
    for (; *position < rows->starts[table + 1]; ++*position)
        if (rows->addresses[*position] == (uintptr_t)row)
            return true;
    return false;
}

void saved_rows_done(struct saved_rows *rows)
{
    free(nm_take(&rows->addresses));
    free(nm_take(&rows->changed));
}

bool baseline_allows_increment(const struct fsm_baseline *baseline)
{
    uint64_t rows = 0;

    for (int table = 0; table < STORE_TABLES; table++)
        rows += store_count(baseline->store, (enum store_table)table);
    /* A restore also decodes the rows that a later increment drops. */
    return baseline->rows.changed && baseline->increments < INCREMENTS_MAX &&
           baseline->generation == store_generation(baseline->store) &&
           baseline->bytes < baseline->full_bytes + baseline->full_bytes / 2 &&
           baseline->written_rows < rows + rows / 2;
}

struct saved_rows baseline_advance(struct fsm_baseline *baseline, uint64_t index)
{
    struct saved_rows previous = baseline->rows, *rows = &baseline->rows;

    *rows = (struct saved_rows){ .index = index };
    for (int table = 0; table < STORE_TABLES; table++) {
        /* Snapshots omit the tables that were never written. */
        bool is_saved = store_index(baseline->store, (enum store_table)table) > 0;

        rows->starts[table + 1] =
            rows->starts[table] +
            (is_saved ? store_count(baseline->store, (enum store_table)table) : 0);
    }
    rows->capacity = NM_MAX(rows->starts[STORE_TABLES], CAPACITY_MIN);
    rows->addresses = nm_realloc(NULL, rows->capacity, sizeof *rows->addresses);
    rows->changed = nm_alloc(rows->capacity * sizeof *rows->changed);
    baseline->generation = store_generation(baseline->store);
    return previous;
}

struct fsm_baseline *fsm_baseline_new(struct store *store)
{
    struct fsm_baseline *baseline = nm_alloc(sizeof *baseline);

    baseline->store = store;
    return baseline;
}

void fsm_baseline_free(struct fsm_baseline *baseline)
{
    if (baseline)
        saved_rows_done(&baseline->rows);
    free(baseline);
}
