/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the records that the garbage collection keeps for the health of jobs. */
#ifndef SERVER_STATE_GC_H
#define SERVER_STATE_GC_H

#include "store/store.h"

/* Returns true if `alloc stop` has left an eligible node of a system job empty, and no
 * further evaluation has followed. `job` can be NULL. Runs on the loop. */
bool gc_alloc_marks_stopped_node(const struct store *store, const struct nm_alloc *alloc,
                                 const struct nm_job *job);
/* Returns true if the terminal allocation of an older version has ended by itself, and an
 * unfinished update has not replaced it. `job` can be NULL. */
bool gc_alloc_marks_gap_in_update(const struct store *store, const struct nm_alloc *alloc,
                                  const struct nm_job *job);
/* Returns the failed or lost predecessor of the allocation if none of its successors has
 * started all main tasks, else NULL. */
const struct nm_alloc *gc_alloc_find_outage(const struct store *store,
                                            const struct nm_alloc *alloc);

#endif
