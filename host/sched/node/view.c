/* SPDX-License-Identifier: Apache-2.0 */
/* Maintains the node view: see view.h for its invariants. */
#include "sched/node/view.h"

#include "jobspec/jobspec.h"
#include "sched/node/driver_namespaces.h"
#include "sched/sched.h"

/* ---- texts as numbers -------------------------------------------------------------- */

uint32_t intern_get(struct view_intern *in, const char *name)
{
    uintptr_t found;

    if (!in->map)
        in->map = nm_map_new();
    found = (uintptr_t)nm_map_get(in->map, name);
    if (found)
        return (uint32_t)(found - 1);
    if (in->n == in->cap) {
        in->cap = in->cap ? in->cap * 2 : 16;
        in->name = nm_realloc(in->name, in->cap, sizeof *in->name);
    }
    in->name[in->n] = nm_strdup(name);
    nm_map_put(in->map, name, (void *)(uintptr_t)(in->n + 1));
    return in->n++;
}

void intern_done(struct view_intern *in)
{
    for (uint32_t i = 0; i < in->n; i++)
        free(in->name[i]);
    free(in->name);
    nm_map_free(in->map);
    memset(in, 0, sizeof *in);
}

/* ---- slots ------------------------------------------------------------------------- */

void view_init(struct cluster_view *view, const struct store *st)
{
    memset(view, 0, sizeof *view);
    view->st = st;
    view->slots = nm_map_new();
    view->dynamic_volumes = nm_map_new();
}

static void grow_i64(int64_t **p, uint32_t from, uint32_t to)
{
    *p = nm_realloc(*p, to, sizeof **p);
    memset(*p + from, 0, (to - from) * sizeof **p);
}

static void grow_u32(uint32_t **p, uint32_t from, uint32_t to)
{
    *p = nm_realloc(*p, to, sizeof **p);
    memset(*p + from, 0, (to - from) * sizeof **p);
}

static void view_grow(struct cluster_view *view)
{
    uint32_t cap = view->cap ? view->cap * 2 : 64;

    grow_i64(&view->cpu, view->cap, cap);
    grow_i64(&view->memory, view->cap, cap);
    grow_i64(&view->disk, view->cap, cap);
    grow_i64(&view->used_cpu, view->cap, cap);
    grow_i64(&view->used_memory, view->cap, cap);
    grow_i64(&view->used_disk, view->cap, cap);
    grow_i64(&view->devices, view->cap, cap);
    grow_i64(&view->used_devices, view->cap, cap);
    grow_u32(&view->class_id, view->cap, cap);
    grow_u32(&view->dc_id, view->cap, cap);
    grow_u32(&view->pool_id, view->cap, cap);
    view->healthy_drivers =
        nm_realloc(view->healthy_drivers, cap, sizeof *view->healthy_drivers);
    view->ready = nm_realloc(view->ready, cap, 1);
    memset(view->ready + view->cap, 0, cap - view->cap);
    view->node = nm_realloc(view->node, cap, sizeof *view->node);
    memset(view->node + view->cap, 0, (cap - view->cap) * sizeof *view->node);
    index_grow(&view->index, view->cap, cap);
    view->cap = cap;
}

uint32_t view_find_slot(const struct cluster_view *view, const char *node_id)
{
    uintptr_t found = (uintptr_t)nm_map_get(view->slots, nm_s(node_id));

    return found ? (uint32_t)(found - 1) : VIEW_NONE;
}

static uint32_t view_get_slot(struct cluster_view *view, const char *node_id)
{
    uint32_t i = view_find_slot(view, node_id);

    if (i != VIEW_NONE)
        return i;
    if (view->n_free) {
        i = view->free_slots[--view->n_free];
        assert(!view->node[i].id && !view->node[i].n); /* [V2] */
    } else {
        if (view->n == view->cap)
            view_grow(view);
        i = view->n++;
    }
    view->node[i] =
        (struct view_node){ .id = nm_strdup(nm_s(node_id)), .priority_floor = INT64_MAX };
    nm_map_put(view->slots, nm_s(node_id), (void *)(uintptr_t)(i + 1));
    return i;
}

static void view_mark_dirty(struct cluster_view *view, uint32_t index)
{
    index_mark(&view->index, index);
    if (!view->journal)
        return;
    if (view->n_dirty == view->cap_dirty) {
        view->cap_dirty = view->cap_dirty ? view->cap_dirty * 2 : 256;
        view->dirty = nm_realloc(view->dirty, view->cap_dirty, sizeof *view->dirty);
    }
    view->dirty[view->n_dirty++] = index;
}

/* Releases a slot if it has neither a node nor allocations [V2]. */
static void view_release_slot(struct cluster_view *view, uint32_t index)
{
    struct view_node *node = &view->node[index];

    if (node->node || node->n || view->journal)
        return;
    assert(!view->used_cpu[index] && !view->used_memory[index] &&
           !view->used_disk[index]); /* [V1] */
    assert(!view->used_devices[index]);
    assert(!view->ready[index]);
    nm_map_del(view->slots, node->id);
    free(node->id);
    free(node->allocs);
    memset(node, 0, sizeof *node);
    if (view->n_free == view->cap_free) {
        view->cap_free = view->cap_free ? view->cap_free * 2 : 16;
        view->free_slots =
            nm_realloc(view->free_slots, view->cap_free, sizeof *view->free_slots);
    }
    view->free_slots[view->n_free++] = index;
}

/* ---- nodes ------------------------------------------------------------------------- */

bool sched_node_ready(const struct nm_node *node)
{
    return nm_state_is(node->status, NM_NODE_READY) && !node->drain_strategy &&
           !nm_state_is(node->scheduling_eligibility, NM_SCHEDULING_INELIGIBLE);
}

/* Adds (sign 1) or subtracts (-1) the node's dynamic host volumes in
 * view->dynamic_volumes.
 */
static void view_count_dynamic_volumes(struct cluster_view *view,
                                       const struct nm_node *node, int sign)
{
    for (uint32_t i = 0; node && i < node->host_volumes.n; i++) {
        const struct nm_client_host_volume_config *volume = node->host_volumes.v[i];
        const char *name = node->host_volumes.k[i];
        intptr_t count;

        if (!volume || nm_empty(volume->id))
            continue;
        count = (intptr_t)nm_map_get(view->dynamic_volumes, name) + sign;
        if (count)
            nm_map_put(view->dynamic_volumes, name, (void *)count);
        else
            nm_map_del(view->dynamic_volumes, name);
    }
}

static void view_clear_node(struct cluster_view *view, uint32_t index)
{
    struct view_node *node = &view->node[index];

    view_count_dynamic_volumes(view, node->node, -1);
    nm_unref(node->node);
    nm_arena_free(node->arena);
    free(node->ports_error);
    node->node = NULL;
    node->arena = NULL;
    node->ports_error = NULL;
    assert(view->n_ready >= view->ready[index]);
    view->n_ready -= view->ready[index];
    view->ready[index] = 0;
    view->cpu[index] = view->memory[index] = view->disk[index] = view->devices[index] = 0;
}

/* ---- devices [V5] ------------------------------------------------------------------ */
static bool node_has_device_instance(const struct nm_node_resources *have,
                                     const struct nm_allocated_device_resource *used,
                                     uint32_t k)
{
    for (uint32_t i = 0; have && i < have->devices.n; i++) {
        const struct nm_node_device_resource *device =
            NM_AT(nm_node_device_resource, have->devices, i);

        if (!nm_streq(device->vendor, used->vendor) ||
            !nm_streq(device->type, used->type) || !nm_streq(device->name, used->name))
            continue;
        for (uint32_t j = 0; j < device->instances.n; j++)
            if (nm_streq(NM_AT(nm_node_device, device->instances, j)->id,
                         used->device_ids.v[k]))
                return true;
    }
    return false;
}

/* Returns how many of the allocation's device instances its node no longer lists. Using
 * these instances leaves all listed instances available. */
static int64_t alloc_count_unlisted_devices(const struct nm_node *node,
                                            const struct store_alloc *row)
{
    const struct nm_allocated_resources *res =
        node && row->devices ? store_alloc_open(row)->allocated_resources : NULL;
    int64_t n = 0;

    for (uint32_t i = 0; res && i < res->tasks.n; i++) {
        const nm_list *l =
            &((struct nm_allocated_task_resources *)res->tasks.v[i])->devices;

        for (uint32_t k = 0; k < l->n; k++) {
            const struct nm_allocated_device_resource *device =
                NM_AT(nm_allocated_device_resource, *l, k);

            for (uint32_t j = 0; j < device->device_ids.n; j++)
                n += !node_has_device_instance(node->node_resources, device, j);
        }
    }
    return n;
}

static int64_t node_count_listed_devices(const struct nm_node *node)
{
    const struct nm_node_resources *have = node->node_resources;
    int64_t sum = 0;

    for (uint32_t i = 0; have && i < have->devices.n; i++)
        sum += NM_AT(nm_node_device_resource, have->devices, i)->instances.n;
    return sum;
}

static int64_t node_count_devices(const struct view_node *node)
{
    int64_t sum = node_count_listed_devices(node->node);

    for (uint32_t i = 0; i < node->n; i++)
        sum += alloc_count_unlisted_devices(node->node, node->allocs[i]);
    return sum;
}

static uint32_t view_class_of_node(struct cluster_view *view, const struct nm_node *node)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    return intern_get(&view->classes, sched_state_class(node, arena));
}

uint64_t view_driver_bit(const struct cluster_view *view, const char *name)
{
    uintptr_t found =
        view->drivers.map ? (uintptr_t)nm_map_get(view->drivers.map, name) : 0;

    return found ? UINT64_C(1) << (found - 1) : 0;
}

static uint64_t view_list_healthy_drivers(struct cluster_view *view,
                                          const struct nm_node *node)
{
    uint64_t bits = 0;

    for (uint32_t i = 0; i < node->drivers.n; i++) {
        const struct nm_driver_info *info = node->drivers.v[i];

        if (!info || !info->detected || !info->healthy)
            continue;
        /* Without the bit, the scheduler checks the driver by name for each job. */
        if (node_get_driver_namespaces(node, node->drivers.k[i]))
            continue;
        if (view->drivers.n < sizeof bits * CHAR_BIT)
            intern_get(&view->drivers, node->drivers.k[i]);
        bits |= view_driver_bit(view, node->drivers.k[i]);
    }
    return bits;
}

void view_set_node(struct cluster_view *view, const struct nm_node *node)
{
    uint32_t i = view_get_slot(view, node->id);
    struct view_node *view_node = &view->node[i];
    struct resource_amounts amounts = res_of_node(node);
    struct nm_error error = { 0 };

    assert(!view->journal); /* [V3] the journal contains allocations only */
    nm_ref(node); /* before the old node is released: it can be the same object */
    view_clear_node(view, i);
    view_node->node = node;
    view_node->core_mhz = res_first_core_mhz(node);
    view_count_dynamic_volumes(view, node, 1);
    view_node->arena = nm_arena_new();
    if (ports_init(&view_node->ports, node, view_node->arena, &error) < 0)
        view_node->ports_error = nm_strdup(error.what);
    view->cpu[i] = amounts.cpu;
    view->memory[i] = amounts.memory;
    view->disk[i] = amounts.disk;
    view->devices[i] = node_count_devices(view_node);
    view->ready[i] = sched_node_ready(node);
    view->n_ready += view->ready[i];
    assert(view->n_ready <= view->n);
    view->class_id[i] = view_class_of_node(view, node);
    view->healthy_drivers[i] = view_list_healthy_drivers(view, node);
    view->dc_id[i] = intern_get(&view->dcs, nm_s(node->datacenter));
    view->pool_id[i] = intern_get(&view->pools, nm_s(node->node_pool));
    index_set_group(view, i);
    view_mark_dirty(view, i);
}

void view_delete_node(struct cluster_view *view, const char *id)
{
    uint32_t i = view_find_slot(view, id);

    assert(!view->journal);
    if (i == VIEW_NONE)
        return;
    view_clear_node(view, i);
    view_mark_dirty(view, i);
    view_release_slot(view, i);
}

/* ---- allocations ------------------------------------------------------------------- */

static uint32_t id_hash(const char *id)
{
    return (uint32_t)nm_hash64(id, strlen(id), 0);
}

/* Returns the position of the id in the table, or the empty position where it would be
 * inserted. */
static uint32_t ids_find_place(const struct view_ids *ids, const char *id, uint32_t hash)
{
    uint32_t mask = ids->cap - 1, i = hash & mask;

    while (ids->v[i] && strcmp(ids->v[i]->id, id))
        i = (i + 1) & mask;
    return i;
}

static struct view_ids *view_id_table(const struct cluster_view *view, uint32_t hash)
{
    return (struct view_ids *)&view->ids[hash >> 24];
}

const struct store_alloc *view_find_alloc(const struct cluster_view *view, const char *id)
{
    uint32_t hash = id_hash(id);
    const struct view_ids *ids = view_id_table(view, hash);

    return ids->n ? ids->v[ids_find_place(ids, id, hash)] : NULL;
}

bool view_alloc_is_live(const struct cluster_view *view, const char *id)
{
    const struct store_alloc *row = view_find_alloc(view, id);

    return row && !row->is_terminal;
}

static void ids_grow(struct view_ids *ids)
{
    struct view_ids new = { .n = ids->n, .cap = ids->cap ? ids->cap * 2 : 8 };

    new.v = nm_alloc(new.cap * sizeof(struct store_alloc *));
    for (uint32_t i = 0; i < ids->cap; i++)
        if (ids->v[i])
            new.v[ids_find_place(&new, ids->v[i]->id, id_hash(ids->v[i]->id))] =
                ids->v[i];
    free(ids->v);
    *ids = new;
}

static void ids_add(struct cluster_view *view, const struct store_alloc *row)
{
    uint32_t hash = id_hash(row->id), at;
    struct view_ids *ids = view_id_table(view, hash);

    if (ids->n >= ids->cap / 4 * 3)
        ids_grow(ids);
    assert(ids->n < ids->cap); /* an empty position ends every search */
    at = ids_find_place(ids, row->id, hash);
    assert(!ids->v[at]); /* the caller has removed the old record */
    ids->v[at] = row;
    ids->n++;
    view->n_allocs++;
}

/* Removes a record. Later records of the probe sequence move into the hole if their hash
 * position allows it. */
static void ids_remove(struct cluster_view *view, const struct store_alloc *row)
{
    uint32_t hash = id_hash(row->id);
    struct view_ids *ids = view_id_table(view, hash);
    uint32_t mask = ids->cap - 1, hole = ids_find_place(ids, row->id, hash);

    assert(ids->n > 0 && ids->v[hole] == row);
    for (uint32_t i = (hole + 1) & mask; ids->v[i]; i = (i + 1) & mask) {
        if (((i - id_hash(ids->v[i]->id)) & mask) < ((i - hole) & mask))
            continue;
        ids->v[hole] = ids->v[i];
        hole = i;
    }
    ids->v[hole] = NULL;
    ids->n--;
    view->n_allocs--;
}

static void view_journal_add(struct cluster_view *view, const char *id,
                             const struct store_alloc *was)
{
    if (!view->journal)
        return;
    assert(!was || !strcmp(was->id, id));
    if (view->n_undo == view->cap_undo) {
        view->cap_undo = view->cap_undo ? view->cap_undo * 2 : 64;
        view->undo = nm_realloc(view->undo, view->cap_undo, sizeof *view->undo);
    }
    view->undo[view->n_undo++] =
        (struct view_undo){ nm_strdup(id), was ? store_alloc_ref(was) : NULL };
}

/* Returns the allocation `id` if it counts on the node of `row`, or NULL. */
static const struct store_alloc *view_find_neighbor(const struct cluster_view *view,
                                                    const struct store_alloc *row,
                                                    const char *id)
{
    const struct store_alloc *other = nm_empty(id) ? NULL : view_find_alloc(view, id);

    if (!other || other == row || other->seat_node != row->seat_node)
        return NULL;
    return other->seat_at < view->node[row->seat_node].n ? other : NULL;
}

/* Corrects the sums if `next` replaces `old` [V6]. Each of them can be NULL. */
static void view_count_handover(struct cluster_view *view, const struct store_alloc *old,
                                const struct store_alloc *next, int64_t sign)
{
    if (!old || !next || !old->is_terminal ||
        !nm_streq(store_alloc_open(old)->next_allocation, next->id) ||
        !nm_streq(store_alloc_open(next)->previous_allocation, old->id))
        return;
    view->used_cpu[old->seat_node] -= sign * NM_MIN(old->cpu, next->cpu);
    view->used_memory[old->seat_node] -= sign * NM_MIN(old->memory, next->memory);
    view->used_devices[old->seat_node] -=
        sign * NM_MIN((int)old->devices, (int)next->devices);
}

static void view_count_handovers(struct cluster_view *view, const struct store_alloc *row,
                                 int sign)
{
    const struct store_alloc *old, *next;
    const struct nm_alloc *alloc;

    if (!row->is_terminal && !view->node[row->seat_node].n_stopping)
        return;
    alloc = store_alloc_open(row);
    old = view_find_neighbor(view, row, alloc->previous_allocation);
    next = view_find_neighbor(view, row, alloc->next_allocation);
    view_count_handover(view, old, row, sign);
    view_count_handover(view, row, next, sign);
}

/* Adds (sign 1) or subtracts (-1) the allocation's resources in the sums of the view. */
static void view_count_resources(struct cluster_view *view, const struct store_alloc *row,
                                 int sign)
{
    view_count_handovers(view, row, sign);
    view->used_cpu[row->seat_node] += sign * (int64_t)row->cpu;
    view->used_memory[row->seat_node] += sign * (int64_t)row->memory;
    view->used_disk[row->seat_node] += sign * (int64_t)row->disk;
    view->node[row->seat_node].n_stopping += sign * row->is_terminal;
    if (!row->devices)
        return;
    view->used_devices[row->seat_node] += sign * row->devices;
    view->with_devices.count += sign * row->devices;
    view->with_devices.cpu += sign * (int64_t)row->cpu;
    view->with_devices.memory += sign * (int64_t)row->memory;
    assert(view->used_devices[row->seat_node] >= 0 && view->with_devices.count >= 0);
}

static void view_unlink_alloc(struct cluster_view *view, const struct store_alloc *row)
{
    uint32_t i = row->seat_node, at = row->seat_at;
    struct view_node *node = &view->node[i];

    /* the record stores its index in the node's list */
    assert(i < view->n && at < node->n && node->allocs[at] == row);
    view_count_resources(view, row, -1);
    if (view->counted)
        view_count_quota(view, row, -1);
    node->allocs[at] = node->allocs[--node->n];
    store_alloc_seat(node->allocs[at], i, at);
    /* view->devices includes unlisted instances only while an allocation uses them, so
     * count again. */
    if (row->devices && node->node &&
        view->devices[i] > node_count_listed_devices(node->node))
        view->devices[i] = node_count_devices(node);
    ids_remove(view, row);
    store_alloc_unref(row);
    view_mark_dirty(view, i);
    view_release_slot(view, i);
}

static void node_lower_priority_floor(struct view_node *node,
                                      const struct store_alloc *row)
{
    if (row->job)
        node->priority_floor = NM_MIN(node->priority_floor, row->job->priority);
}

static void view_link_alloc(struct cluster_view *view, const struct store_alloc *row)
{
    uint32_t i = view_get_slot(view, row->node_id);
    struct view_node *node = &view->node[i];

    if (node->n == node->cap) {
        node->cap = node->cap ? node->cap * 2 : 8;
        node->allocs = nm_realloc(node->allocs, node->cap, sizeof(struct store_alloc *));
    }
    store_alloc_seat(row, i, node->n);
    assert(node->id); /* a slot with allocations has an id even if its node was deleted */
    node->allocs[node->n++] = store_alloc_ref(row);
    node_lower_priority_floor(node, row);
    ids_add(view, row);
    view_count_resources(view, row, 1);
    view->devices[i] += alloc_count_unlisted_devices(node->node, row);
    if (view->counted) {
        view_remove_stopping(view, row->id);
        view_count_quota(view, row, 1);
    }
    view_mark_dirty(view, i);
}

void view_remove_alloc(struct cluster_view *view, const char *id)
{
    const struct store_alloc *row = view_find_alloc(view, id);

    if (!row) {
        view_remove_stopping(view, id);
        return;
    }
    view_journal_add(view, id, row);
    view_unlink_alloc(view, row);
}

void view_stop_alloc(struct cluster_view *view, const char *id)
{
    const struct store_alloc *row = view_find_alloc(view, id);

    if (!row)
        return;
    view_add_stopping(view, row);
    view_remove_alloc(view, id);
}

/* Returns true if replacing `was` by `now` changes none of the view's sums. Does not read
 * was->node_id: in a planned record it points into a node object, which may have been
 * freed. */
static bool records_use_the_same(const struct cluster_view *view,
                                 const struct store_alloc *was,
                                 const struct store_alloc *now)
{
    return !view->counted && !was->devices && !now->devices && !now->is_client_terminal &&
           !view->node[was->seat_node].n_stopping && !now->is_terminal &&
           was->cpu == now->cpu && was->memory == now->memory && was->disk == now->disk &&
           nm_streq(view->node[was->seat_node].id, now->node_id);
}

static void view_replace_record(struct cluster_view *view, const struct store_alloc *was,
                                const struct store_alloc *row)
{
    uint32_t hash = id_hash(row->id);
    struct view_ids *ids = view_id_table(view, hash);

    assert(view->node[was->seat_node].allocs[was->seat_at] == was);
    store_alloc_seat(row, was->seat_node, was->seat_at);
    view->node[row->seat_node].allocs[row->seat_at] = store_alloc_ref(row);
    node_lower_priority_floor(&view->node[row->seat_node], row);
    ids->v[ids_find_place(ids, row->id, hash)] = row;
    store_alloc_unref(was);
}

bool sched_alloc_holds_resources(const struct nm_alloc *alloc)
{
    if (sched_alloc_client_terminal(alloc))
        return false;
    if (!sched_alloc_server_terminal(alloc) ||
        !(alloc->is_prefetching || alloc->awaits_successor))
        return true;
    /* [V7] Kept work is also pending while its tasks restart or pause. */
    return !nm_state_is(alloc->client_status, NM_ALLOC_PENDING) ||
           jobspec_alloc_has_started(alloc);
}

/* Decodes only the records of stopping allocations. */
static bool record_holds_resources(const struct store_alloc *row)
{
    if (!row->is_terminal || row->is_client_terminal)
        return !row->is_terminal;
    return sched_alloc_holds_resources(store_alloc_open(row));
}

void view_set_record(struct cluster_view *view, const struct store_alloc *alloc)
{
    const struct store_alloc *was = view_find_alloc(view, alloc->id);
    bool holds_resources = record_holds_resources(alloc);

    if (was == alloc || (!was && !holds_resources))
        return;
    /* The usual case: a plan is applied, or a client reports that a task runs. */
    if (was && !view->journal && records_use_the_same(view, was, alloc)) {
        view_replace_record(view, was, alloc);
        return;
    }
    view_journal_add(view, alloc->id, was);
    store_alloc_ref(alloc);
    if (was)
        view_unlink_alloc(view, was);
    if (holds_resources)
        view_link_alloc(view, alloc);
    store_alloc_unref(alloc);
}

void view_set_alloc(struct cluster_view *view, const struct nm_alloc *alloc)
{
    const struct store_alloc *row = store_alloc_make_planned(view->st, alloc, view->job);

    view_set_record(view, row);
    store_alloc_unref(row);
}

static void view_hide_alloc(struct cluster_view *view, uint32_t slot,
                            const struct store_alloc *row)
{
    struct view_node *node = &view->node[slot];
    uint32_t at = row->seat_at;

    assert(at < node->n && node->allocs[at] == row);
    node->allocs[at] = node->allocs[--node->n];
    store_alloc_seat(node->allocs[at], slot, at);
    node->allocs[node->n] = row; /* hidden records are kept after the end of the list */
    store_alloc_seat(row, slot, node->n);
    view_count_resources(view, row, -1);
}

void view_hide_allocs(struct cluster_view *view, uint32_t slot, const nm_list *records)
{
    for (uint32_t i = 0; i < records->n; i++)
        view_hide_alloc(view, slot, records->v[i]);
}

uint32_t view_hide_stopping(struct cluster_view *view, uint32_t slot)
{
    struct view_node *node = &view->node[slot];
    uint32_t listed = node->n;

    for (uint32_t i = listed; node->n_stopping && i-- > 0;)
        if (node->allocs[i]->is_terminal)
            view_hide_alloc(view, slot, node->allocs[i]);
    return listed - node->n;
}

void view_show_allocs(struct cluster_view *view, uint32_t slot, uint32_t n)
{
    struct view_node *node = &view->node[slot];

    assert(node->n + n <= node->cap);
    while (n--)
        view_count_resources(view, node->allocs[node->n++], 1);
}

void view_begin_undo(struct cluster_view *view)
{
    assert(!view->journal);
    view->journal = true;
}

bool view_undo_some(struct cluster_view *view, size_t n)
{
    view->journal = false;
    for (; view->n_undo && n; n--) {
        struct view_undo undo = view->undo[--view->n_undo];

        view_remove_alloc(view, undo.id);
        if (undo.was)
            view_link_alloc(view, undo.was);
        store_alloc_unref(undo.was);
        free(undo.id);
    }
    if (!view->n_undo) /* [V3] */
        view->n_dirty = 0;
    return !view->n_undo;
}

bool view_keep_some(struct cluster_view *view, size_t n)
{
    view->journal = false;
    for (; view->n_undo && n; n--) {
        struct view_undo undo = view->undo[--view->n_undo];

        store_alloc_unref(undo.was);
        free(undo.id);
    }
    if (!view->n_undo) /* [V3] */
        view->n_dirty = 0;
    return !view->n_undo;
}

const char *view_exhausted_dimension(const struct cluster_view *view, uint32_t index,
                                     const struct resource_amounts *amounts)
{
    if (view->used_cpu[index] + amounts->cpu > view->cpu[index])
        return "cpu";
    if (view->used_memory[index] + amounts->memory > view->memory[index])
        return "memory";
    return view->used_disk[index] + amounts->disk > view->disk[index] ? "disk" : NULL;
}

bool view_free_some(struct cluster_view *view, size_t n)
{
    view->journal = false;
    for (size_t t = 0; t < VIEW_IDS; t++) {
        for (; view->ids[t].cap && n; n--)
            store_alloc_unref(view->ids[t].v[--view->ids[t].cap]);
        if (view->ids[t].cap)
            return false;
        free(nm_take(&view->ids[t].v));
    }
    for (; view->n && n; n--) {
        struct view_node *last = &view->node[--view->n];

        view_clear_node(view, view->n);
        free(last->id);
        free(last->allocs);
    }
    return !view->n;
}

void view_done(struct cluster_view *view)
{
    while (!view_free_some(view, SIZE_MAX)) {
    }
    free(view->node);
    free(view->cpu), free(view->memory), free(view->disk);
    free(view->used_cpu), free(view->used_memory), free(view->used_disk);
    free(view->devices), free(view->used_devices);
    free(view->ready), free(view->class_id), free(view->dc_id), free(view->pool_id);
    free(view->free_slots), free(view->dirty), free(view->undo);
    index_done(&view->index);
    intern_done(&view->classes);
    intern_done(&view->dcs);
    intern_done(&view->pools);
    intern_done(&view->drivers);
    free(view->healthy_drivers);
    nm_map_free(view->slots);
    nm_map_free(view->dynamic_volumes);
    view_clear_quotas(view);
    memset(view, 0, sizeof *view);
}
