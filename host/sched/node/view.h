/* SPDX-License-Identifier: Apache-2.0 */
/* The node view is the scheduler's index of all nodes and their allocations, stored as
 * arrays. The view follows the store and includes plans that are decided but not applied.
 *
 *  [V1] used_x[i] is the sum over the allocations of node i that have not terminated.
 *       They are live, or stopping (is_terminal): stopped by the servers, but not yet
 *       by their client. Only the plan that stops an allocation sees the node without it.
 *  [V2] Slots are stable: a node keeps its number until it is deleted and its last
 *       allocation is gone.
 *  [V3] After view_begin_undo every change of allocations is journaled, so an
 *       evaluation can try its plan on the view, and then undo it completely or keep it.
 *  [V4] A cache by node number must read the dirty log: each change of a node's sums
 *       appends its number. The log is truncated when no evaluation is running.
 *  [V5] devices[i] - used_devices[i] is never less than the number of free instances
 *       of node i: a request that does not fit here cannot be served by any choice.
 *  [V6] A stopping allocation and its successor on the same node never run together.
 *       When both are stored, only the larger amount of CPU, memory and devices counts.
 *  [V7] An allocation that was stopped while it waited for kept work is not in the view.
 *       It never starts, but it ends only after that work (reconcile/kept.c).
 *
 * Integers decide whether an allocation fits; floating-point numbers only rank
 * (performance 7.1). */
#ifndef SCHED_VIEW_H
#define SCHED_VIEW_H

#include "base/base.h"
#include "model/model.h"
#include "sched/node/index.h"
#include "sched/node/ports.h"
#include "sched/node/resources.h"
#include "store/store.h"

#define VIEW_NONE UINT32_MAX

/* Maps strings that repeat (classes, datacenters, pools) to small numbers. */
struct view_intern {
    struct nm_map *map;
    char **name;
    uint32_t n, cap;
};
uint32_t intern_get(struct view_intern *in, const char *name);
void intern_done(struct view_intern *in);

struct view_node {
    const struct nm_node *node; /* a reference; NULL: deleted from the store */
    char *id;
    const struct store_alloc **allocs; /* references */
    uint32_t n, cap;
    int32_t n_stopping; /* how many of `allocs` are stopping [V1] */
    /* A lower bound for the job priorities in `allocs`. Preemption raises the bound when
     * it reads the allocations. */
    int64_t priority_floor;
    int64_t core_mhz;        /* speed of the first core that tasks can reserve; 0: none */
    struct nm_arena *arena;  /* memory of `ports` */
    struct node_ports ports; /* ports that the node itself reserves */
    char *ports_error; /* error text if the reserved ports cannot be parsed, or NULL */
};

struct view_undo {
    char *id;
    /* a reference; NULL: the view did not have the allocation */
    const struct store_alloc *was;
};

/* Hash table of allocations by id; its capacity is a power of two. The allocations are
 * spread over many such tables, which grow one after another, so that no single resize
 * blocks the loop thread for long. */
#define VIEW_IDS 256u
struct view_ids {
    const struct store_alloc **v;
    uint32_t n, cap;
};

struct cluster_view {
    const struct store *st;
    uint32_t n, cap; /* slots in use, and allocated */
    uint32_t *free_slots, n_free, cap_free;
    int64_t *cpu, *memory, *disk; /* resources for tasks, by slot */
    int64_t *used_cpu, *used_memory, *used_disk;
    int64_t *devices, *used_devices; /* device instances of any kind [V5] */
    struct {
        int64_t count, cpu, memory;
    } with_devices; /* sums over the allocations that use devices */
    uint8_t *ready;
    uint32_t *class_id, *dc_id, *pool_id;
    /* Drivers that the node reports as healthy: one bit for each number in `drivers`. */
    uint64_t *healthy_drivers;
    struct view_node *node;
    struct view_intern classes, dcs, pools, drivers;
    struct node_index index; /* finds nodes by their resources */
    /* name -> number of nodes that have a dynamic host volume with this name */
    struct nm_map *dynamic_volumes;
    struct nm_map *slots;          /* node id -> slot + 1 */
    struct view_ids ids[VIEW_IDS]; /* all allocations of the view */
    size_t n_allocs;
    size_t n_ready;
    uint32_t *dirty;
    size_t n_dirty, cap_dirty;
    struct view_undo *undo;
    size_t n_undo, cap_undo;
    bool journal;
    struct nm_map *counted; /* namespace -> quota_use; NULL: no quota is used (quota.h) */
    /* ID -> reference to the record, for the allocations of the counted namespaces that
     * the running evaluation has stopped. They count for quotas, not for nodes. */
    struct nm_map *stopping;
    struct usage_groups groups; /* groups of the counted allocations */
    /* job for allocations that are added without a job pointer: the plan's job, or NULL
     */
    const struct nm_job *job;
};

void view_init(struct cluster_view *view, const struct store *st);
void view_done(struct cluster_view *view);
/* Frees about `n` allocations and nodes of a view that is not used any more. Returns true
 * when all are freed; then call view_done(). */
bool view_free_some(struct cluster_view *view, size_t n);
/* Adds or replaces a node. The view holds a reference to it. */
void view_set_node(struct cluster_view *view, const struct nm_node *node);
void view_delete_node(struct cluster_view *view, const char *id);
/* Returns the bit of a driver in healthy_drivers, or 0 if the driver has none. */
uint64_t view_driver_bit(const struct cluster_view *view, const char *name);
/* Returns VIEW_NONE if there is no such node. */
uint32_t view_find_slot(const struct cluster_view *view, const char *node_id);
/* Adds or replaces an allocation. If it has terminated, it is removed. */
void view_set_alloc(struct cluster_view *view, const struct nm_alloc *alloc);
void view_set_record(struct cluster_view *view, const struct store_alloc *alloc);
/* Removes an allocation, whatever its state. */
void view_remove_alloc(struct cluster_view *view, const char *id);
/* Frees the resources of an allocation for the running evaluation, which stops it. The
 * allocation still counts for its quota. */
void view_stop_alloc(struct cluster_view *view, const char *id);
/* Returns the live or stopping allocation, or NULL. */
const struct store_alloc *view_find_alloc(const struct cluster_view *view,
                                          const char *id);
bool view_alloc_is_live(const struct cluster_view *view, const char *id);
/* Takes allocations of one node out of its list and its sums, to try a preemption. The
 * journal, the dirty log and the index do not notice this, so view_show_allocs() must
 * restore all `n` of them before the view is changed or searched. */
void view_hide_allocs(struct cluster_view *view, uint32_t slot, const nm_list *records);
/* Hides the stopping allocations of a node, and returns their number. An allocation that
 * gets their resources waits for them on its client. */
uint32_t view_hide_stopping(struct cluster_view *view, uint32_t slot);
void view_show_allocs(struct cluster_view *view, uint32_t slot, uint32_t n);
/* view_begin_undo() starts the journal of changes. view_undo_some() undoes the last `n`
 * of them at each call, and returns true when all are undone. */
void view_begin_undo(struct cluster_view *view);
bool view_undo_some(struct cluster_view *view, size_t n);
/* Keeps the changes and frees `n` journal entries at each call. Returns true when the
 * journal is empty. The journaled changes must not include the removal of an allocation.
 */
bool view_keep_some(struct cluster_view *view, size_t n);

static inline bool view_fits(const struct cluster_view *view, uint32_t index,
                             const struct resource_amounts *amounts)
{
    return view->used_cpu[index] + amounts->cpu <= view->cpu[index] &&
           view->used_memory[index] + amounts->memory <= view->memory[index] &&
           view->used_disk[index] + amounts->disk <= view->disk[index];
}
/* Adds (sign 1) or subtracts (-1) an allocation from the usage of its namespace, if that
 * is counted. See quota.c. */
void view_count_quota(struct cluster_view *view, const struct store_alloc *row, int sign);
/* Adds the record to view->stopping, if its namespace is counted. */
void view_add_stopping(struct cluster_view *view, const struct store_alloc *row);
void view_remove_stopping(struct cluster_view *view, const char *id);
void view_clear_quotas(struct cluster_view *view);
/* Returns false if the node certainly has fewer than `count` free device instances. */
static inline bool view_has_devices(const struct cluster_view *view, uint32_t index,
                                    int64_t count)
{
    return !count || view->used_devices[index] + count <= view->devices[index];
}
/* Returns the name of the resource of which node `index` has too little for `amounts`, or
 * NULL if `amounts` fits. */
const char *view_exhausted_dimension(const struct cluster_view *view, uint32_t index,
                                     const struct resource_amounts *amounts);

#endif
