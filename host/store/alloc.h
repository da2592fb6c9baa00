/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the compact records in which the state stores allocations. A cluster can have a
 * million allocations. Therefore a small record contains what indexes, lists and the
 * scheduler read often, and the rest is packed (model/codec/pack.h) until it is read.
 *
 *   from an object --> OPEN --store_begin, if many are open--> PACKED
 *                       ^------------store_alloc_open-------------'
 *
 * [A1] A record is frozen: a changed allocation gets a new record. Opening and packing
 *      change nothing that a reader can see.
 * [A2] An object returned by store_alloc_open is valid until the next store_begin or
 *      store_pack_some_allocs. Take a reference (nm_ref) to keep it longer.
 *
 * All functions run on the loop thread. */
#ifndef STORE_ALLOC_H
#define STORE_ALLOC_H

#include "base/base.h"
#include "model/model.h"

struct store;

struct store_alloc {
    const char *id, *namespace, *job_id, *node_id, *eval_id, *deployment_id, *task_group;
    uint64_t create_index, modify_index, alloc_modify_index;
    const struct nm_job *job;  /* version of the job for which it was placed, or NULL */
    int32_t cpu, memory, disk; /* resources on its node: MHz, MiB, MiB */
    /* Position in the scheduler's view; written by the scheduler. */
    uint32_t seat_node, seat_at;
    /* The following members are private to the store. */
    uint32_t refs, seat;         /* seat: position in the ring of open records; 0: none */
    const struct nm_alloc *open; /* the unpacked allocation, or NULL */
    /* the members that the record does not hold, packed; NULL: never packed */
    uint8_t *packed;
    /* is_terminal: stopped or terminated; is_client_terminal: terminated on its node. */
    bool is_terminal, is_client_terminal;
    bool is_exclusive : 1; /* the allocation reserves ports, devices or cores */
    bool is_planned : 1;   /* the record was made for a plan and is not in the state */
    /* Placed while memory oversubscription was off: memory_max does not apply. */
    bool lacks_memory_max : 1;
    /* Number of device instances, at most 15; 0 if the record was loaded from the file of
     * an older version. */
    uint8_t devices : 4;
    char own_id[NM_UUID_LEN + 1];
    uint16_t excess_kib; /* of a live allocation, beyond STORE_LIVE_ALLOC_FREE_BYTES */
    bool owns_texts;     /* the texts above are in the pool or in own_id, not in `open` */
};

/* Returns the complete allocation [A2]. */
const struct nm_alloc *store_alloc_open(const struct store_alloc *row);
/* These functions create a record for an allocation that is not part of the state, such
 * as a planned allocation. The caller owns one reference. Such a record is never packed,
 * because its allocation can point to memory that other objects own and free earlier.
 * store_alloc_make_planned uses `job` if the allocation has no job of its own. */
const struct store_alloc *store_alloc_make(const struct store *store,
                                           const struct nm_alloc *alloc);
const struct store_alloc *store_alloc_make_planned(const struct store *store,
                                                   const struct nm_alloc *alloc,
                                                   const struct nm_job *job);
const struct store_alloc *store_alloc_ref(const struct store_alloc *row);
void store_alloc_unref(const struct store_alloc *row); /* NULL is allowed */
static inline void store_alloc_seat(const struct store_alloc *row, uint32_t node,
                                    uint32_t at)
{
    ((struct store_alloc *)(uintptr_t)row)->seat_node = node;
    ((struct store_alloc *)(uintptr_t)row)->seat_at = at;
}
/* Write a record to a state file and read it back (fsm/snapshot/). The job is not
 * included. store_alloc_load returns NULL if the data is damaged; see model/codec/pack.h
 * for `trusted`. */
struct nm_pool *store_string_pool(const struct store *store);
void store_alloc_save(const struct store_alloc *row, struct nm_pack_saver *sv,
                      struct nm_buf *out);
const struct store_alloc *store_alloc_load(struct store *store, struct nm_pack_loader *ld,
                                           bool trusted, const void *bytes, size_t size,
                                           const struct nm_job *job);
/* Packs the allocation now. For callers that create very many in one loop iteration. */
void store_alloc_pack(const struct store_alloc *row);
bool store_has_allocs_to_pack(const struct store *store);
/* Packs as many allocations as store_begin does. Call this function only where a log
 * entry could be applied, too [A2]. */
void store_pack_some_allocs(struct store *store);

#endif
