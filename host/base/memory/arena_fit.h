/* SPDX-License-Identifier: Apache-2.0 */
/* Arenas without unused space, for objects that exist in large numbers for a long time.
 * The chunks of other arenas double, which leaves a third of them empty on average. */
#ifndef NM_ARENA_FIT_H
#define NM_ARENA_FIT_H

#include "base/base.h"

/* Creates an arena whose first chunk has `size` bytes. It grows like any other. */
struct nm_arena *nm_arena_new_sized(size_t size);
/* Returns a size for nm_arena_new_sized() with which all objects of this arena fit into
 * the first chunk. */
size_t nm_arena_get_used(const struct nm_arena *arena);
/* Returns the bytes of the arena and of the arenas that only this one keeps alive. No
 * other thread may allocate from them meanwhile. */
size_t nm_arena_get_owned_size(const struct nm_arena *arena);
/* Does the same for all arenas that it keeps alive, also indirectly. An arena that is
 * kept several times counts several times. Stops counting at `limit` bytes. */
size_t nm_arena_get_deep_size(const struct nm_arena *arena, size_t limit);

#endif
