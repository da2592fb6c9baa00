/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the compact records in which the state stores allocations, and packs and
 * unpacks them: see alloc.h. */
#include "store/alloc.h"

#include "base/memory/slab.h"
#include "jobspec/jobspec.h"
#include "store/internal.h"
#include "store/usage.h"

/* Number of allocations that stay open (unpacked), for callers that soon need them again.
 * With sanitizers it is 0, so that the sanitizers detect callers that keep an object for
 * too long. */
#ifdef NM_SANITIZED
#define OPEN_KEPT 0u
#define SETTLE_MIN (UINT32_MAX / 2) /* leaves room for an addition */
#define SETTLE_MAX UINT32_MAX
#else
#define OPEN_KEPT 1024u
/* Budget for closing records (dropping their unpacked allocation) during one log entry;
 * closing one record costs 1. The budget grows from SETTLE_MIN to SETTLE_MAX with the
 * number of open records. */
#define SETTLE_MIN 192u
#define SETTLE_MAX 512u
#endif
#define PACK_COST 8u /* budget that closing costs if the record must be packed first */

/* The members of an allocation that a record holds, besides the ID. */
#define TEXTS(X)                                                                         \
    X(namespace) X(job_id) X(node_id) X(eval_id) X(deployment_id) X(task_group)
#define NUMBERS(X) X(create_index) X(modify_index) X(alloc_modify_index)
#define HEAD_MEMBERS 10

struct alloc_heap {
    struct nm_slab *slab; /* memory of the records; its owner is this heap */
    struct nm_pool *pool;
    /* The members of an allocation that a record holds, in the order of their rows. */
    struct head_member {
        uint32_t row;
        bool is_text;
        size_t offset; /* in the record */
    } head[HEAD_MEMBERS];
    /* The open records in the order of opening: a ring buffer whose positions ("seats")
     * are numbered from `first` to `next` - 1. A slot is NULL if its record was closed
     * since. */
    struct store_alloc **open;
    uint32_t first, next, cap;   /* cap: size of the ring, a power of two */
    struct store_keeper *keeper; /* the reader that runs now, or NULL */
    size_t records;
    bool orphaned; /* the store is freed: the last record frees the heap */
};

static void heap_list_head_members(struct alloc_heap *heap)
{
    size_t n = 0;

    for (uint32_t row = 0; row < nm_alloc_schema.n; row++) {
        const struct nomad_field *field = &nm_alloc_schema.fields[row];

#define X(m)                                                                             \
    if (field->offset == offsetof(struct nm_alloc, m))                                   \
        heap->head[n++] = (struct head_member){ row, field->kind == NOMAD_STRING,        \
                                                offsetof(struct store_alloc, m) };
        X(id)
        TEXTS(X)
        NUMBERS(X)
#undef X
    }
    assert(n == HEAD_MEMBERS);
}

struct alloc_heap *alloc_heap_new(void)
{
    struct alloc_heap *heap = nm_alloc(sizeof *heap);

    heap->slab = nm_slab_new(heap);
    heap->pool = nm_pool_new();
    heap_list_head_members(heap);
    return heap;
}

void alloc_heap_free(struct alloc_heap *heap)
{
    heap->orphaned = true;
    if (heap->records)
        return;
    free(heap->open);
    nm_pool_free(heap->pool);
    nm_slab_free(heap->slab);
    free(heap);
}

static struct alloc_heap *record_heap(const struct store_alloc *row)
{
    return nm_slab_owner(row);
}

static struct store_alloc *record_mutable(const struct store_alloc *row)
{
    return (struct store_alloc *)(uintptr_t)row;
}

static_assert(sizeof(struct store_alloc) <= 200,
              "a million of them are to fit into a small server");

/* ---- open records ------------------------------------------------------------------ */
static struct store_alloc **heap_open_slot(const struct alloc_heap *heap, uint32_t seat)
{
    return &heap->open[seat & (heap->cap - 1)];
}

static void heap_grow_open(struct alloc_heap *heap)
{
    struct alloc_heap wider = *heap;

    wider.cap = heap->cap ? heap->cap * 2 : 256;
    wider.open = nm_alloc(wider.cap * sizeof(struct store_alloc *));
    for (uint32_t i = heap->first; i != heap->next; i++)
        *heap_open_slot(&wider, i) = *heap_open_slot(heap, i);
    free(heap->open);
    *heap = wider;
}

static void record_add_open(struct store_alloc *row)
{
    struct alloc_heap *heap = record_heap(row);

    assert(!row->seat && row->open);
    while (!row->seat) { /* seat 0 means "no seat", so skip it when the numbers wrap */
        if (heap->next - heap->first == heap->cap)
            heap_grow_open(heap);
        row->seat = heap->next++;
        *heap_open_slot(heap, row->seat) = row->seat ? row : NULL;
    }
}

static void record_remove_open(struct store_alloc *row)
{
    assert(!row->seat || *heap_open_slot(record_heap(row), row->seat) == row);
    if (row->seat)
        *heap_open_slot(record_heap(row), row->seat) = NULL;
    row->seat = 0;
}

/* ---- packing ----------------------------------------------------------------------- */
/* Copies the members that the record holds from `head`. Strings are interned in the pool:
 * equal strings of two records have the same address, so the indexes can compare them
 * without reading them. */
static void record_set_head(struct store_alloc *row, const struct nm_alloc *head)
{
    struct nm_pool *pool = record_heap(row)->pool;
    size_t n = strlen(head->id);

    assert(!row->owns_texts);
    row->owns_texts = true;
    if (n < sizeof row->own_id)
        row->id = memcpy(row->own_id, head->id, n + 1);
    else
        row->id = nm_pool_ref(pool, head->id);
#define X(m) row->m = nm_pool_ref(pool, head->m);
    TEXTS(X)
#undef X
#define X(m) row->m = head->m;
    NUMBERS(X)
#undef X
}

static void record_pack(struct store_alloc *row)
{
    struct alloc_heap *heap = record_heap(row);
    /* `rest` becomes the allocation without the members that the record holds. */
    struct nm_alloc rest = *row->open;

    if (!row->owns_texts)
        record_set_head(row, row->open);
    rest.id = "";
#define X(m) rest.m = "";
    TEXTS(X)
#undef X
#define X(m) rest.m = 0;
    NUMBERS(X)
#undef X
    row->packed = nm_pack(heap->pool, &nm_alloc_schema, &rest);
}

static void record_close(struct store_alloc *row)
{
    assert(row->open);
    if (!row->packed)
        record_pack(row);
    record_remove_open(row);
    nm_unref(row->open);
    row->open = NULL;
}

void alloc_heap_settle(struct alloc_heap *heap)
{
    uint32_t open = heap->next - heap->first, remaining;

    if (open <= OPEN_KEPT)
        return;
    /* If many were opened at once (a plan of thousands), close more per entry. */
    remaining = NM_MIN(SETTLE_MIN + (open - OPEN_KEPT) / 16, SETTLE_MAX);
    for (; remaining && heap->next - heap->first > OPEN_KEPT;
         heap->first++, remaining--) {
        struct store_alloc *row = *heap_open_slot(heap, heap->first);

        if (!row)
            continue;
        remaining -= row->packed ? 0 : NM_MIN(PACK_COST, remaining) - 1;
        record_close(row);
    }
}

bool store_has_allocs_to_pack(const struct store *store)
{
    return store->heap->next - store->heap->first > OPEN_KEPT;
}

void store_pack_some_allocs(struct store *store)
{
    assert(!store->writing);
    alloc_heap_settle(store->heap);
}

static const struct nm_alloc *record_open(const struct store_alloc *row)
{
    struct store_alloc *alloc = record_mutable(row);
    struct nm_arena *arena;
    struct nm_alloc *stored;

    if (row->open)
        return row->open;
    assert(row->packed); /* [A1] a record is open, packed, or both */
    arena = nm_arena_new();
    stored = NM_NEW(arena, nm_alloc);
    nm_unpack(record_heap(row)->pool, &nm_alloc_schema, row->packed, stored, arena);
    stored->id = nm_arena_str(arena, row->id);
#define X(m_) stored->m_ = nm_arena_str(arena, row->m_);
    TEXTS(X)
#undef X
#define X(m_) stored->m_ = row->m_;
    NUMBERS(X)
#undef X
    if (row->job) {
        nm_arena_keep(arena, nm_arena_of(row->job));
        stored->job = (struct nm_job *)(uintptr_t)row->job;
    }
    alloc->open = stored;
    record_add_open(alloc);
    return stored;
}

/* An entry of an open-addressing table. The record can have been freed. */
struct store_kept_alloc {
    const struct store_alloc *row;
    const struct nm_alloc *alloc;
};

static struct store_kept_alloc *keeper_find_entry(const struct store_keeper *keeper,
                                                  const struct store_alloc *row)
{
    size_t at = (size_t)((uintptr_t)row * UINT64_C(0x9e3779b97f4a7c15) >> 32);

    for (;; at++) {
        struct store_kept_alloc *entry = &keeper->entries[at & (keeper->cap - 1)];

        if (!entry->row || entry->row == row)
            return entry;
    }
}

static void keeper_grow(struct store_keeper *keeper)
{
    struct store_keeper old = *keeper;

    keeper->cap = old.cap ? 2 * old.cap : 256;
    keeper->entries = nm_alloc(keeper->cap * sizeof *keeper->entries);
    for (size_t i = 0; i < old.cap; i++)
        if (old.entries[i].row)
            *keeper_find_entry(keeper, old.entries[i].row) = old.entries[i];
    free(old.entries);
}

static const struct nm_alloc *keeper_open(struct store_keeper *keeper,
                                          const struct store_alloc *row)
{
    struct store_kept_alloc *entry;

    if (keeper->n >= keeper->cap / 2)
        keeper_grow(keeper);
    entry = keeper_find_entry(keeper, row);
    if (entry->row && entry->alloc->modify_index == row->modify_index &&
        entry->alloc->job == row->job && nm_streq(entry->alloc->id, row->id))
        return entry->alloc;
    keeper->n += !entry->row;
    *entry = (struct store_kept_alloc){ row, record_open(row) };
    nm_arena_keep(keeper->arena, nm_arena_of(entry->alloc));
    return entry->alloc;
}

const struct nm_alloc *store_alloc_open(const struct store_alloc *row)
{
    struct store_keeper *keeper = row->owns_texts ? record_heap(row)->keeper : NULL;

    return keeper ? keeper_open(keeper, row) : record_open(row);
}

void store_set_keeper(const struct store *store, struct store_keeper *keeper)
{
    store->heap->keeper = keeper;
}

void store_keeper_done(struct store_keeper *keeper)
{
    free(keeper->entries);
    *keeper = (struct store_keeper){ 0 };
}

void store_alloc_pack(const struct store_alloc *row)
{
    if (row->open)
        record_close(record_mutable(row));
}

size_t alloc_measure(const struct store_alloc *row)
{
    if (!row->packed)
        record_pack(record_mutable(row));
    return sizeof *row + nm_pack_measure(record_heap(row)->pool, row->packed);
}

void alloc_close(const struct store_alloc *row)
{
    if (row->open && row->packed)
        record_close(record_mutable(row));
}

void store_keep_open_allocs(const struct store *store, uint32_t *since,
                            struct nm_arena *arena)
{
    const struct alloc_heap *heap = store->heap;
    /* Seat numbers wrap around. Skip the records that earlier calls have already kept. */
    uint32_t from =
        *since && *since - heap->first <= heap->next - heap->first ? *since : heap->first;

    for (; from != heap->next; from++) {
        const struct store_alloc *row = *heap_open_slot(heap, from);

        if (row)
            nm_arena_keep(arena, nm_arena_of(row->open));
    }
    *since = heap->next;
}

/* ---- creation and release ---------------------------------------------------------- */
static bool task_has_exclusive(const struct nm_allocated_task_resources *resources)
{
    return resources->networks.n || resources->devices.n ||
           (resources->cpu && resources->cpu->reserved_cores.n);
}

static uint8_t resources_count_devices(const struct nm_allocated_resources *resources)
{
    uint32_t n = 0;

    for (uint32_t i = 0; resources && i < resources->tasks.n; i++) {
        const nm_list *l =
            &((struct nm_allocated_task_resources *)resources->tasks.v[i])->devices;

        for (uint32_t k = 0; k < l->n; k++)
            n += NM_AT(nm_allocated_device_resource, *l, k)->device_ids.n;
    }
    return (uint8_t)NM_MIN(n, 15u);
}

static bool resources_are_exclusive(const struct nm_allocated_resources *resources)
{
    bool any = resources && resources->shared &&
               (resources->shared->networks.n || resources->shared->ports.n);

    for (uint32_t i = 0; resources && !any && i < resources->tasks.n; i++)
        any = task_has_exclusive(resources->tasks.v[i]);
    return any;
}

/* Returns true if no task has a memory_max, as when memory oversubscription is off. */
static bool resources_lack_memory_max(const struct nm_allocated_resources *resources)
{
    for (uint32_t i = 0; resources && i < resources->tasks.n; i++) {
        const struct nm_allocated_task_resources *task_resources = resources->tasks.v[i];

        if (task_resources->memory && task_resources->memory->memory_max_mb)
            return false;
    }
    return resources != NULL;
}

static int32_t int32_clamp(int64_t value)
{
    return (int32_t)NM_MAX(NM_MIN(value, INT32_MAX), 0);
}

static struct store_alloc *record_new(struct alloc_heap *heap)
{
    struct store_alloc *row = nm_slab_get(heap->slab, sizeof *row);

    *row = (struct store_alloc){ .refs = 1 };
    heap->records++;
    return row;
}

static void record_free(struct alloc_heap *heap, struct store_alloc *row)
{
    nm_slab_put(heap->slab, row, sizeof *row);
    assert(heap->records > 0);
    if (--heap->records == 0 && heap->orphaned)
        alloc_heap_free(heap);
}

static void record_copy_key(struct store_alloc *row, const struct nm_alloc *alloc)
{
    row->id = alloc->id;
#define X(m) row->m = alloc->m;
    TEXTS(X)
    NUMBERS(X)
#undef X
}

static struct store_alloc *record_make(struct alloc_heap *heap,
                                       const struct nm_alloc *alloc)
{
    struct store_alloc *row = record_new(heap);
    struct resource_amounts need = res_of_alloc(alloc);

    record_copy_key(row, alloc);
    row->open = nm_ref(alloc);
    row->job = alloc->job ? nm_ref(alloc->job) : NULL;
    row->is_exclusive = resources_are_exclusive(alloc->allocated_resources);
    row->lacks_memory_max = resources_lack_memory_max(alloc->allocated_resources);
    row->devices = resources_count_devices(alloc->allocated_resources) & 15u;
    row->is_client_terminal = client_status_is_terminal(alloc->client_status);
    row->is_terminal =
        row->is_client_terminal || desired_status_is_terminal(alloc->desired_status);
    row->cpu = int32_clamp(need.cpu);
    row->memory = int32_clamp(need.memory);
    row->disk = int32_clamp(need.disk);
    return row;
}

void alloc_key(const struct nm_alloc *alloc, struct store_alloc *ret)
{
    *ret = (struct store_alloc){ 0 };
    record_copy_key(ret, alloc);
}

/* Returns false if the members that a job can enlarge are small. Measuring packs a
 * record, which would slow down each placement and each report. */
static bool alloc_can_be_large(const struct nm_alloc *alloc, bool is_exclusive)
{
    enum { FEW_TASKS = 3, FEW_EVENTS = 9, SMALL_RESOURCES_BYTES = 4096 };
    const struct nm_allocated_resources *resources = alloc->allocated_resources;
    size_t events = 0;

    if (alloc->results.n || (resources && resources->tasks.n > FEW_TASKS))
        return true;
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *state = alloc->task_states.v[i];

        events += state ? state->events.n : 0;
    }
    return events > FEW_EVENTS ||
           (is_exclusive && store_measure_object(&nm_allocated_resources_schema,
                                                 resources) > SMALL_RESOURCES_BYTES);
}

static void record_measure_excess(struct store_alloc *row)
{
    int64_t bytes = (int64_t)alloc_measure(row) - STORE_LIVE_ALLOC_FREE_BYTES;

    row->excess_kib = (uint16_t)NM_MIN(NM_MAX(bytes, 0) >> 10, UINT16_MAX);
}

const struct store_alloc *alloc_put(struct alloc_heap *heap, const struct nm_alloc *alloc)
{
    struct store_alloc *row = record_make(heap, alloc);

    record_set_head(row, alloc);
    record_add_open(row);
    if (!row->is_terminal && alloc_can_be_large(alloc, row->is_exclusive))
        record_measure_excess(row);
    return row;
}

const struct store_alloc *store_alloc_make(const struct store *store,
                                           const struct nm_alloc *alloc)
{
    return record_make(store->heap, alloc);
}

const struct store_alloc *store_alloc_make_planned(const struct store *store,
                                                   const struct nm_alloc *alloc,
                                                   const struct nm_job *job)
{
    struct store_alloc *row = record_make(store->heap, alloc);

    row->is_planned = true;
    if (!row->job && job)
        row->job = nm_ref(job);
    return row;
}

const struct store_alloc *store_alloc_ref(const struct store_alloc *row)
{
    assert(row->refs > 0);
    record_mutable(row)->refs++;
    return row;
}

void store_alloc_unref(const struct store_alloc *row)
{
    struct store_alloc *alloc = record_mutable(row);
    struct alloc_heap *heap;

    assert(!row || row->refs > 0);
    if (!row || --alloc->refs)
        return;
    heap = record_heap(alloc);
    record_remove_open(alloc);
    nm_unref(row->open);
    nm_unref(row->job);
    if (row->owns_texts) {
        struct nm_pool *pool = heap->pool;

#define X(m_) nm_pool_unref(pool, row->m_);
        TEXTS(X)
#undef X
        if (row->id != row->own_id)
            nm_pool_unref(pool, row->id);
    }
    nm_pack_free(heap->pool, row->packed);
    record_free(heap, alloc);
}

/* ---- state files ------------------------------------------------------------------- */
struct nm_pool *store_string_pool(const struct store *store)
{
    return store->heap->pool;
}

#define TAIL (3 * sizeof(int32_t) + 1)

/* Format: two packed objects (members of the record, the rest), then the numbers of the
 * record. */
void store_alloc_save(const struct store_alloc *row, struct nm_pack_saver *sv,
                      struct nm_buf *out)
{
    struct alloc_heap *heap = record_heap(row);
    struct nm_pack_member head[HEAD_MEMBERS];
    uint8_t tail[TAIL];

    if (!row->packed)
        record_pack(record_mutable(row));
    assert(row->owns_texts);
    for (size_t i = 0; i < HEAD_MEMBERS; i++) {
        const void *member = (const char *)row + heap->head[i].offset;

        head[i] = (struct nm_pack_member){ .row = heap->head[i].row };
        if (heap->head[i].is_text)
            head[i].text = *(const char *const *)member;
        else
            head[i].number = *(const uint64_t *)member;
        head[i].is_pooled = head[i].text != row->own_id;
    }
    nm_pack_save_members(sv, head, HEAD_MEMBERS, out);
    nm_pack_save(sv, row->packed, out);
    memcpy(tail, (int32_t[]){ row->cpu, row->memory, row->disk }, TAIL - 1);
    tail[TAIL - 1] = (uint8_t)(row->is_exclusive | row->is_terminal << 1 |
                               row->is_client_terminal << 2 | row->lacks_memory_max << 3 |
                               row->devices << 4);
    nm_buf_put(out, tail, TAIL);
}

const struct store_alloc *store_alloc_load(struct store *store, struct nm_pack_loader *ld,
                                           bool trusted, const void *bytes, size_t size,
                                           const struct nm_job *job)
{
    const uint8_t *p = bytes, *end = p + size;
    uint8_t *block = nm_pack_load(ld, &nm_alloc_schema, false, &p, end), *rest;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_alloc *head = NM_NEW(arena, nm_alloc);
    struct store_alloc *row;
    int32_t counted[3];

    if (!block)
        return NULL;
    nm_unpack(store->heap->pool, &nm_alloc_schema, block, head, arena);
    nm_pack_free(store->heap->pool, block);
    rest = nm_pack_load(ld, &nm_alloc_schema, trusted, &p, end);
    if (!rest || end - p != TAIL || nm_empty(head->id)) {
        nm_pack_free(store->heap->pool, rest);
        return NULL;
    }
    row = record_new(store->heap);
    row->packed = rest;
    memcpy(counted, p, sizeof counted);
    row->cpu = counted[0];
    row->memory = counted[1];
    row->disk = counted[2];
    row->is_exclusive = p[sizeof counted] & 1;
    row->is_terminal = p[sizeof counted] & 2;
    row->is_client_terminal = p[sizeof counted] & 4;
    row->lacks_memory_max = p[sizeof counted] & 8;
    row->devices = (unsigned)p[sizeof counted] >> 4 & 15u;
    row->job = job ? nm_ref(job) : NULL;
    record_set_head(row, head);
    if (!row->is_terminal)
        record_measure_excess(row);
    return row;
}
