/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the compact records in which the state stores allocations, and packs and
 * unpacks them: see alloc.h. */
#include "store/alloc.h"

#include "base/memory/slab.h"
#include "rules/rules.h"
#include "store/internal.h"

/* Number of allocations that stay open (unpacked), for callers that soon need them again.
 * With sanitizers it is 0, so that the sanitizers detect callers that keep an object for
 * too long. */
#ifdef NM_SANITIZED
#define OPEN_KEPT 0u
#define SETTLE_MIN UINT32_MAX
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
    uint32_t first, next, cap; /* cap: size of the ring, a power of two */
    size_t records;
    bool orphaned; /* the store is freed: the last record frees the heap */
};

static void heap_list_head_members(struct alloc_heap *h)
{
    size_t n = 0;

    for (uint32_t row = 0; row < nm_alloc_schema.n; row++) {
        const struct nomad_field *f = &nm_alloc_schema.fields[row];

#define X(m)                                                                             \
    if (f->offset == offsetof(struct nm_alloc, m))                                       \
        h->head[n++] = (struct head_member){ row, f->kind == NOMAD_STRING,               \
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
    struct alloc_heap *h = nm_alloc(sizeof *h);

    h->slab = nm_slab_new(h);
    h->pool = nm_pool_new();
    heap_list_head_members(h);
    return h;
}

void alloc_heap_free(struct alloc_heap *h)
{
    h->orphaned = true;
    if (h->records)
        return;
    free(h->open);
    nm_pool_free(h->pool);
    nm_slab_free(h->slab);
    free(h);
}

static struct alloc_heap *record_heap(const struct store_alloc *r)
{
    return nm_slab_owner(r);
}

static struct store_alloc *record_mutable(const struct store_alloc *r)
{
    return (struct store_alloc *)(uintptr_t)r;
}

_Static_assert(sizeof(struct store_alloc) <= 200,
               "a million of them are to fit into a small server");

/* ---- open records ------------------------------------------------------------------ */
static struct store_alloc **heap_open_slot(const struct alloc_heap *h, uint32_t seat)
{
    return &h->open[seat & (h->cap - 1)];
}

static void heap_grow_open(struct alloc_heap *h)
{
    struct alloc_heap wider = *h;

    wider.cap = h->cap ? h->cap * 2 : 256;
    wider.open = nm_alloc(wider.cap * sizeof(struct store_alloc *));
    for (uint32_t i = h->first; i != h->next; i++)
        *heap_open_slot(&wider, i) = *heap_open_slot(h, i);
    free(h->open);
    *h = wider;
}

static void record_add_open(struct store_alloc *r)
{
    struct alloc_heap *h = record_heap(r);

    assert(!r->seat && r->open);
    while (!r->seat) { /* seat 0 means "no seat", so skip it when the numbers wrap */
        if (h->next - h->first == h->cap)
            heap_grow_open(h);
        r->seat = h->next++;
        *heap_open_slot(h, r->seat) = r->seat ? r : NULL;
    }
}

static void record_remove_open(struct store_alloc *r)
{
    assert(!r->seat || *heap_open_slot(record_heap(r), r->seat) == r);
    if (r->seat)
        *heap_open_slot(record_heap(r), r->seat) = NULL;
    r->seat = 0;
}

/* ---- packing ----------------------------------------------------------------------- */
/* Copies the members that the record holds from `head`. Strings are interned in the pool:
 * equal strings of two records have the same address, so the indexes can compare them
 * without reading them. */
static void record_set_head(struct store_alloc *r, const struct nm_alloc *head)
{
    struct nm_pool *p = record_heap(r)->pool;
    size_t n = strlen(head->id);

    assert(!r->owns_texts);
    r->owns_texts = true;
    if (n < sizeof r->own_id)
        r->id = memcpy(r->own_id, head->id, n + 1);
    else
        r->id = nm_pool_ref(p, head->id);
#define X(m) r->m = nm_pool_ref(p, head->m);
    TEXTS(X)
#undef X
#define X(m) r->m = head->m;
    NUMBERS(X)
#undef X
}

static void record_pack(struct store_alloc *r)
{
    struct alloc_heap *h = record_heap(r);
    /* `rest` becomes the allocation without the members that the record holds. */
    struct nm_alloc rest = *r->open;

    if (!r->owns_texts)
        record_set_head(r, r->open);
    rest.id = "";
#define X(m) rest.m = "";
    TEXTS(X)
#undef X
#define X(m) rest.m = 0;
    NUMBERS(X)
#undef X
    r->packed = nm_pack(h->pool, &nm_alloc_schema, &rest);
}

static void record_close(struct store_alloc *r)
{
    assert(r->open);
    if (!r->packed)
        record_pack(r);
    record_remove_open(r);
    nm_unref(r->open);
    r->open = NULL;
}

void alloc_heap_settle(struct alloc_heap *h)
{
    uint32_t open = h->next - h->first, remaining;

    if (open <= OPEN_KEPT)
        return;
    /* If many were opened at once (a plan of thousands), close more per entry. */
    remaining = NM_MIN(SETTLE_MIN + (open - OPEN_KEPT) / 16, SETTLE_MAX);
    for (; remaining && h->next - h->first > OPEN_KEPT; h->first++, remaining--) {
        struct store_alloc *r = *heap_open_slot(h, h->first);

        if (!r)
            continue;
        remaining -= r->packed ? 0 : NM_MIN(PACK_COST, remaining) - 1;
        record_close(r);
    }
}

const struct nm_alloc *store_alloc_open(const struct store_alloc *r)
{
    struct store_alloc *m = record_mutable(r);
    struct nm_arena *a;
    struct nm_alloc *o;

    if (r->open)
        return r->open;
    assert(r->packed); /* [A1] a record is open, packed, or both */
    a = nm_arena_new();
    o = NM_NEW(a, nm_alloc);
    nm_unpack(record_heap(r)->pool, &nm_alloc_schema, r->packed, o, a);
    o->id = nm_arena_str(a, r->id);
#define X(m_) o->m_ = nm_arena_str(a, r->m_);
    TEXTS(X)
#undef X
#define X(m_) o->m_ = r->m_;
    NUMBERS(X)
#undef X
    if (r->job) {
        nm_arena_keep(a, nm_arena_of(r->job));
        o->job = (struct nm_job *)(uintptr_t)r->job;
    }
    m->open = o;
    record_add_open(m);
    return o;
}

void store_alloc_pack(const struct store_alloc *r)
{
    if (r->open)
        record_close(record_mutable(r));
}

void alloc_close(const struct store_alloc *r)
{
    if (r->open && r->packed)
        record_close(record_mutable(r));
}

void store_keep_open_allocs(const struct store *s, uint32_t *since, struct nm_arena *a)
{
    const struct alloc_heap *h = s->heap;
    /* Seat numbers wrap around. Skip the records that earlier calls have already kept. */
    uint32_t from = *since && *since - h->first <= h->next - h->first ? *since : h->first;

    for (; from != h->next; from++) {
        const struct store_alloc *r = *heap_open_slot(h, from);

        if (r)
            nm_arena_keep(a, nm_arena_of(r->open));
    }
    *since = h->next;
}

/* ---- creation and release ---------------------------------------------------------- */
static bool task_has_exclusive(const struct nm_allocated_task_resources *t)
{
    return t->networks.n || t->devices.n || (t->cpu && t->cpu->reserved_cores.n);
}

static uint8_t resources_count_devices(const struct nm_allocated_resources *r)
{
    uint32_t n = 0;

    for (uint32_t i = 0; r && i < r->tasks.n; i++) {
        const nm_list *l =
            &((struct nm_allocated_task_resources *)r->tasks.v[i])->devices;

        for (uint32_t k = 0; k < l->n; k++)
            n += NM_AT(nm_allocated_device_resource, *l, k)->device_ids.n;
    }
    return (uint8_t)NM_MIN(n, 15u);
}

static bool resources_are_exclusive(const struct nm_allocated_resources *r)
{
    bool any = r && r->shared && (r->shared->networks.n || r->shared->ports.n);

    for (uint32_t i = 0; r && !any && i < r->tasks.n; i++)
        any = task_has_exclusive(r->tasks.v[i]);
    return any;
}

/* Returns true if no task has a memory_max, as when memory oversubscription is off. */
static bool resources_lack_memory_max(const struct nm_allocated_resources *r)
{
    for (uint32_t i = 0; r && i < r->tasks.n; i++) {
        const struct nm_allocated_task_resources *t = r->tasks.v[i];

        if (t->memory && t->memory->memory_max_mb)
            return false;
    }
    return r != NULL;
}

static int32_t int32_clamp(int64_t v)
{
    return (int32_t)NM_MAX(NM_MIN(v, INT32_MAX), 0);
}

static struct store_alloc *record_new(struct alloc_heap *h)
{
    struct store_alloc *r = nm_slab_get(h->slab, sizeof *r);

    *r = (struct store_alloc){ .refs = 1 };
    h->records++;
    return r;
}

static void record_free(struct alloc_heap *h, struct store_alloc *r)
{
    nm_slab_put(h->slab, r, sizeof *r);
    assert(h->records > 0);
    if (--h->records == 0 && h->orphaned)
        alloc_heap_free(h);
}

static void record_copy_key(struct store_alloc *r, const struct nm_alloc *a)
{
    r->id = a->id;
#define X(m) r->m = a->m;
    TEXTS(X)
    NUMBERS(X)
#undef X
}

static struct store_alloc *record_make(struct alloc_heap *h, const struct nm_alloc *a)
{
    struct store_alloc *r = record_new(h);
    struct res need = res_of_alloc(a);

    record_copy_key(r, a);
    r->open = nm_ref(a);
    r->job = a->job ? nm_ref(a->job) : NULL;
    r->is_exclusive = resources_are_exclusive(a->allocated_resources);
    r->lacks_memory_max = resources_lack_memory_max(a->allocated_resources);
    r->devices = resources_count_devices(a->allocated_resources) & 15u;
    r->is_client_terminal = client_status_is_terminal(a->client_status);
    r->is_terminal =
        r->is_client_terminal || desired_status_is_terminal(a->desired_status);
    r->cpu = int32_clamp(need.cpu);
    r->memory = int32_clamp(need.memory);
    r->disk = int32_clamp(need.disk);
    return r;
}

void alloc_key(const struct nm_alloc *a, struct store_alloc *ret)
{
    *ret = (struct store_alloc){ 0 };
    record_copy_key(ret, a);
}

const struct store_alloc *alloc_put(struct alloc_heap *h, const struct nm_alloc *a)
{
    struct store_alloc *r = record_make(h, a);

    record_set_head(r, a);
    record_add_open(r);
    return r;
}

const struct store_alloc *store_alloc_make(const struct store *s,
                                           const struct nm_alloc *a)
{
    return record_make(s->heap, a);
}

const struct store_alloc *store_alloc_make_planned(const struct store *s,
                                                   const struct nm_alloc *a,
                                                   const struct nm_job *job)
{
    struct store_alloc *r = record_make(s->heap, a);

    r->is_planned = true;
    if (!r->job && job) {
        r->job = nm_ref(job);
        r->has_plan_job = true;
    }
    return r;
}

const struct store_alloc *store_alloc_ref(const struct store_alloc *r)
{
    assert(r->refs > 0);
    record_mutable(r)->refs++;
    return r;
}

void store_alloc_unref(const struct store_alloc *r)
{
    struct store_alloc *m = record_mutable(r);
    struct alloc_heap *h;

    assert(!r || r->refs > 0);
    if (!r || --m->refs)
        return;
    h = record_heap(m);
    record_remove_open(m);
    nm_unref(r->open);
    nm_unref(r->job);
    if (r->owns_texts) {
        struct nm_pool *p = h->pool;

#define X(m_) nm_pool_unref(p, r->m_);
        TEXTS(X)
#undef X
        if (r->id != r->own_id)
            nm_pool_unref(p, r->id);
    }
    nm_pack_free(h->pool, r->packed);
    record_free(h, m);
}

/* ---- state files ------------------------------------------------------------------- */
struct nm_pool *store_string_pool(const struct store *s)
{
    return s->heap->pool;
}

#define TAIL (3 * sizeof(int32_t) + 1)

/* Format: two packed objects (members of the record, the rest), then the numbers of the
 * record. */
void store_alloc_save(const struct store_alloc *r, struct nm_pack_saver *sv,
                      struct nm_buf *out)
{
    struct alloc_heap *h = record_heap(r);
    struct nm_pack_member head[HEAD_MEMBERS];
    uint8_t tail[TAIL];

    if (!r->packed)
        record_pack(record_mutable(r));
    assert(r->owns_texts);
    for (size_t i = 0; i < HEAD_MEMBERS; i++) {
        const void *member = (const char *)r + h->head[i].offset;

        head[i] = (struct nm_pack_member){ .row = h->head[i].row };
        if (h->head[i].is_text)
            head[i].text = *(const char *const *)member;
        else
            head[i].number = *(const uint64_t *)member;
        head[i].is_pooled = head[i].text != r->own_id;
    }
    nm_pack_save_members(sv, head, HEAD_MEMBERS, out);
    nm_pack_save(sv, r->packed, out);
    memcpy(tail, (int32_t[]){ r->cpu, r->memory, r->disk }, TAIL - 1);
    tail[TAIL - 1] =
        (uint8_t)(r->is_exclusive | r->is_terminal << 1 | r->is_client_terminal << 2 |
                  r->lacks_memory_max << 3 | r->devices << 4);
    nm_buf_put(out, tail, TAIL);
}

const struct store_alloc *store_alloc_load(struct store *s, struct nm_pack_loader *ld,
                                           bool trusted, const void *bytes, size_t n,
                                           const struct nm_job *job)
{
    const uint8_t *p = bytes, *end = p + n;
    uint8_t *block = nm_pack_load(ld, &nm_alloc_schema, false, &p, end), *rest;
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct nm_alloc *head = NM_NEW(a, nm_alloc);
    struct store_alloc *r;
    int32_t counted[3];

    if (!block)
        return NULL;
    nm_unpack(s->heap->pool, &nm_alloc_schema, block, head, a);
    nm_pack_free(s->heap->pool, block);
    rest = nm_pack_load(ld, &nm_alloc_schema, trusted, &p, end);
    if (!rest || end - p != TAIL || nm_empty(head->id)) {
        nm_pack_free(s->heap->pool, rest);
        return NULL;
    }
    r = record_new(s->heap);
    r->packed = rest;
    memcpy(counted, p, sizeof counted);
    r->cpu = counted[0];
    r->memory = counted[1];
    r->disk = counted[2];
    r->is_exclusive = p[sizeof counted] & 1;
    r->is_terminal = p[sizeof counted] & 2;
    r->is_client_terminal = p[sizeof counted] & 4;
    r->lacks_memory_max = p[sizeof counted] & 8;
    r->devices = (unsigned)p[sizeof counted] >> 4 & 15u;
    r->job = job ? nm_ref(job) : NULL;
    record_set_head(r, head);
    return r;
}
