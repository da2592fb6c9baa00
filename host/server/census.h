/* SPDX-License-Identifier: Apache-2.0 */
/* A census lets a watcher examine the allocations of a large job again and again at the
 * cost of their changes. The first pass returns all allocations. The watcher settles
 * those that it only needs to count. Later passes omit them until they change.
 *
 * A pass can take several loop iterations. All functions run on the loop. */
#ifndef SERVER_CENSUS_H
#define SERVER_CENSUS_H

#include "store/store.h"

/* Embedded in its owner. A zeroed struct is ready for use. */
struct census {
    /* Settled allocations that count, and those of them with another job version. Read
     * these numbers at the beginning of a pass. */
    int64_t count, outdated_count;
    /* For the owner: Unix time at which a settled allocation needs another examination.
     * A first pass sets it to 0. */
    int64_t expiry_ns;
    uint64_t scan_index; /* of the allocations when the last first pass began */
    bool has_changed; /* an allocation was written since the last pass began */
    /* private members of census.c */
    const struct store *store;
    uint64_t generation, job_version;
    bool (*counts)(const struct nm_alloc *alloc);
    struct nm_map *groups;   /* group -> its part of `count` */
    struct nm_map *pending;  /* the same for the client status "pending" */
    struct nm_map *outdated; /* group -> its part of `outdated_count` */
    struct nm_map *marks;    /* group -> owned text, see census_get_mark() */
    /* IDs of the allocations that are not settled; NULL: the next pass returns all */
    struct nm_map *open;
    int64_t settled_count;
    struct census_pass *pass; /* NULL between passes */
};

/* Starts a pass. `rows` must be sorted by ID, and select the same allocations each time.
 * `counts` decides whether a settled allocation counts, and must read nothing else. */
void census_begin(struct census *census, struct store_iter rows, uint64_t job_version,
                  bool (*counts)(const struct nm_alloc *alloc));
/* In a build with sanitizers, aborts the process if the counts are wrong, or if `holds`
 * returns false for a settled allocation. `holds` can be NULL. Call this function
 * directly after census_begin(). */
void census_check(const struct census *census,
                  bool (*holds)(const struct nm_alloc *alloc, void *arg), void *arg);
/* Returns the part of census.count that belongs to a task group. */
int64_t census_count_group(const struct census *census, const char *group);
/* Returns how many of these allocations have the client status "pending". */
int64_t census_count_pending(const struct census *census, const char *group);
/* Returns the part of census.outdated_count that belongs to a task group. */
int64_t census_count_outdated(const struct census *census, const char *group);
/* Returns the next allocation in the order of the IDs, or NULL. It is valid until the
 * next call. Call census_settle() for it in the same loop iteration, or not at all. */
const struct nm_alloc *census_next(struct census *census);
void census_settle(struct census *census, const struct nm_alloc *alloc);
/* Settles the allocation, and lowers the mark of its group to its ID. */
void census_settle_marked(struct census *census, const struct nm_alloc *alloc);
/* Returns the lowest ID that was marked in the group since the last first pass began, or
 * NULL. The text is valid until the census changes. */
const char *census_get_mark(const struct census *census, const char *group);
/* Ends the pass, if there is one. */
void census_end(struct census *census);
/* Returns true if the census keeps settled allocations for its next pass. */
bool census_has_settled(const struct census *census);
/* The owner must report each change of its allocations (store_on_change). `old` or `new_`
 * can be NULL. If they are equal, the next pass returns the allocation again. */
void census_on_change(struct census *census, const struct store_alloc *old,
                      const struct store_alloc *new_);
/* Frees all memory. The next pass returns all allocations. */
void census_done(struct census *census);

#endif
