/* SPDX-License-Identifier: Apache-2.0 */
/* Declares what the encoder of snapshots remembers about the snapshot that it wrote last.
 * Rows are identified by their addresses. No reference is held, so a deleted row is freed
 * at once. A new row at the same address is in the set of changed rows. */
#ifndef FSM_BASELINE_H
#define FSM_BASELINE_H

#include "fsm/fsm.h"

struct saved_rows {
    uint64_t index;                  /* of the snapshot */
    uintptr_t *addresses;            /* in the order of the snapshot */
    size_t starts[STORE_TABLES + 1]; /* position of the first row of each table */
    /* The existing rows that were stored after the snapshot: a hash set with linear
     * probing. It never grows. NULL: the next snapshot must be a full one. */
    uint64_t *changed;
    size_t changed_count, capacity;
};

struct fsm_baseline {
    struct store *store;
    uint64_t generation; /* of the store */
    struct saved_rows rows;
    /* These sums cover the last full snapshot and the increments after it. */
    uint64_t full_bytes, bytes, written_rows;
    unsigned increments;
};

/* Returns false if the next snapshot must or should be a full one. */
bool baseline_allows_increment(const struct fsm_baseline *baseline);
/* Makes the present state the baseline, and returns the previous rows. The caller fills
 * in the new addresses. */
struct saved_rows baseline_advance(struct fsm_baseline *baseline, uint64_t index);
/* Returns true if the snapshot contains this row at *position or later, and then sets
 * *position to its place. */
bool saved_rows_find(const struct saved_rows *rows, enum store_table table,
                     const void *row, size_t *position);
void saved_rows_done(struct saved_rows *rows);

#endif
