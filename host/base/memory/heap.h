/* SPDX-License-Identifier: Apache-2.0 */
/* Lets an event loop maintain the heap in small steps, so that no single loop iteration
 * is delayed by cleaning up memory that was freed earlier. */
#ifndef NM_HEAP_H
#define NM_HEAP_H

#include <stddef.h>

/* Does a bounded part of the heap's pending work. Call it at the end of each loop
 * iteration. It sorts the freed pieces of the heap, which malloc would otherwise do in
 * some later call, up to ten thousand at once. It also frees a part of the large arenas:
 * after the first call, nm_arena_unref() on this thread only queues them. Returns true if
 * there is more to free, so that the caller runs another iteration soon. */
bool nm_heap_settle(void);
/* Frees the spare chunks that this thread keeps for new arenas. A thread keeps spare
 * chunks after its first call of nm_heap_settle(). */
void nm_heap_free_spares(void);

/* Requests huge pages for the memory by which a large heap has grown since the last call.
 * Call it at the end of each loop iteration, on the main thread. */
void nm_heap_advise_growth(void);
/* Returns the free pages of the heap to the system, except for `keep` bytes at its end.
 * This can take many milliseconds. Call it on the main thread. */
void nm_heap_trim(size_t keep);

#endif
