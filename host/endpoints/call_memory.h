/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the limits for the memory that calls and their answers need. All functions
 * run on the event loop. Those that count return 0, or a negative code with `reterr`. */
#ifndef NM_ENDPOINTS_CALL_MEMORY_H
#define NM_ENDPOINTS_CALL_MEMORY_H

#include "endpoints/internal.h"

/* Returns true if the call can work on its request, and on the stored objects that the
 * request names. Otherwise the call has failed, or `again` runs when it is its turn. */
bool call_memory_reserve(struct endpoint_call *call, void (*again)(void *arg));
/* Does the same for a read that compares versions of a job. `base` can be NULL. */
bool call_memory_reserve_diffs(struct endpoint_call *call, const nm_list *versions,
                               const struct nm_job *base, void (*again)(void *arg));
/* Ends the reservation of the call, or its wait. */
void call_memory_release(struct endpoint_call *call);

/* Counts the current size of the arena in which a read builds its answer. Fails with the
 * status 429 if the open answers of the caller's address need too much memory. */
int call_memory_count_run(struct endpoint_call *call, struct nm_arena *arena,
                          struct nm_error *reterr);
/* Does the same for an allocation that the read has unpacked. The size of a namespace
 * includes only its packed form, which is far smaller. `has_one_job` is for the list of
 * one job, which only other answers can block: the scheduler unpacks a whole job, too. */
int call_memory_count_unpacked(struct endpoint_call *call, const struct nm_alloc *alloc,
                               bool has_one_job, struct nm_error *reterr);
/* Counts the memory of a call that is being answered, until the answer is encoded. */
void call_memory_count_reply(struct endpoint_call *call);

#endif
