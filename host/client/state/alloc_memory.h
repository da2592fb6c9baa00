/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the memory that the agent keeps for all allocations together. Code that keeps
 * interpolated text, or data that a job requests, must charge its arena. */
#ifndef CLIENT_ALLOC_MEMORY_H
#define CLIENT_ALLOC_MEMORY_H

#include "client/state/state.h"

/* Charges the current size of the arena plus `extra_bytes`, until the event loop frees
 * the arena. Replaces an earlier charge for it. Only growth can fail; the caller must
 * then free what it has added. */
int alloc_memory_charge(struct alloc_runner *alloc, struct nm_arena *arena,
                        size_t extra_bytes, struct nm_error *reterr);
/* Charges an arena without a check, because it replaces one that was as large. */
void alloc_memory_record(struct alloc_runner *alloc, struct nm_arena *arena);
/* Passes a charge to the arena that replaces `from`, so that only growth can fail. */
void alloc_memory_move(struct alloc_runner *alloc, struct nm_arena *from,
                       struct nm_arena *to);
/* Ends all charges. Their arenas can outlive the allocation. */
void alloc_memory_done(struct alloc_runner *alloc);
/* Returns the bytes that the allocation uses beyond its assured memory. */
size_t alloc_memory_get_excess(const struct alloc_runner *alloc);
/* Returns the bytes of excess with which a single namespace can start allocations. */
size_t alloc_memory_get_share(const struct client *client);

#endif
