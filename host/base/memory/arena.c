/* SPDX-License-Identifier: Apache-2.0 */
/* Implements heap allocation, arenas and byte buffers. The process aborts if it runs out
 * of memory; its supervisor restarts it.
 *
 * An arena is a list of chunks that are filled from the front. The size of the chunks
 * doubles up to 64 KiB. A large object gets a chunk of its own, behind the current one.
 * Large arenas use chunks so large that malloc maps them separately, unless the heap
 * has space for them. Mapped chunks return to the system when the arena is freed, however
 * fragmented the heap is. */
#include "base/base.h"
#include "base/sanitizer.h"
#include "base/crypto/secret.h"
#include "base/memory/arena_fit.h"
#include "base/memory/heap.h"

#include <malloc.h>
#include <stdatomic.h>
#include <stdckdint.h>

atomic_bool nm_guarded;

#define CHUNK_FIRST 512u
#define CHUNK_MAX 65536u
#define LARGE (4u << 20)          /* bytes from which an arena counts as large */
#define CHUNK_MAPPED (256u << 10) /* bytes; above malloc's M_MMAP_THRESHOLD */
/* bytes; the largest block that glibc's per-thread cache holds */
#define CACHED_MAX 1032u
#define KEPT_FEW 16u
#define KEPT_PARTS 64u
#define ALIGN alignof(max_align_t)

struct arena_chunk {
    struct arena_chunk *next;
    size_t used, size;
    alignas(max_align_t) unsigned char data[];
};

struct arena_hold {
    struct arena_hold *next;
    struct nm_arena *arena;
    void (*fn)(void *);
    void *arg;
};

struct arena_cache {
    size_t n, cap;
    struct nm_arena **v;
};

struct nm_arena {
    atomic_uint refs;
    /* cost of freeing the arena, from its chunks and holds (struct arena_hold) */
    uint32_t pieces;
    struct arena_chunk *head;
    struct arena_hold *holds;
    /* hash sets of held arenas (KEPT_PARTS of them), or NULL while there are few */
    struct arena_cache *kept;
    size_t total;
};

static void *heap_check(void *data)
{
    if (!data) {
        fputs("nomad: out of memory\n", stderr);
        abort();
    }
    return data;
}

void *nm_alloc(size_t size)
{
    void *p;

    if (size > CACHED_MAX)
        return heap_check(calloc(1, size));
    /* Before glibc 2.41, calloc() does not use the per-thread cache, so call malloc().
     * Zero with explicit_bzero(), because the compiler would turn malloc() and memset()
     * back into calloc(). */
    p = heap_check(malloc(size ? size : 1));
    explicit_bzero(p, size);
    return p;
}

/* Frees memory. In a process with secrets it overwrites the memory first, because malloc
 * does not overwrite the small pieces that it caches. */
static void heap_free(void *data)
{
    if (data && atomic_load_explicit(&nm_guarded, memory_order_relaxed))
        explicit_bzero(data, malloc_usable_size(data));
    free(data);
}

void *nm_realloc(void *data, size_t n, size_t size)
{
    size_t bytes, old;
    void *moved;

    if (ckd_mul(&bytes, n, size))
        heap_check(NULL);
    old = data && atomic_load_explicit(&nm_guarded, memory_order_relaxed)
              ? malloc_usable_size(data)
              : 0;
    if (!old || old > CACHED_MAX || bytes <= old)
        return heap_check(realloc(data, bytes ? bytes : 1));
    /* realloc() would put the old piece into the cache without overwriting it. */
    moved = memcpy(heap_check(malloc(bytes)), data, old);
    heap_free(data);
    return moved;
}

/* ---- deferred freeing -------------------------------------------------------------- */
#define PIECES 250u   /* pieces that are freed in one loop iteration */
#define MANY 500u     /* arenas with more pieces are queued and freed in parts */
#define QUEUED_MAX 2u /* further arenas are freed at once */
#define QUEUED_KEEPERS_MAX 8u /* the same limit for arenas that keep many others */

/* Arenas of this thread that are no longer used but not freed yet. `settles` is set when
 * the thread has called nm_heap_settle(): it then frees large arenas in parts. */
static thread_local struct {
    bool settles;
    bool is_freeing; /* nm_heap_settle() runs */
    struct nm_arena **v;
    size_t n, cap;
} gone;

/* ---- spare chunks ------------------------------------------------------------------
 * Each request and each log entry fills and frees several arenas. For chunks above
 * CACHED_MAX, malloc searches its bins, and with M_PERTURB it also overwrites the whole
 * chunk twice. So the loop's thread keeps some freed chunks of each usual size. */
#define SPARE_MIN 1024u
#define SPARE_SIZES 7u           /* the powers of two from SPARE_MIN to CHUNK_MAX */
#define SPARE_BYTES (128u << 10) /* limit for each size */
static_assert(SPARE_MIN << (SPARE_SIZES - 1) == CHUNK_MAX, "every usual size has a list");

static thread_local struct arena_spares {
    struct arena_chunk *first;
    size_t bytes;
} spares[SPARE_SIZES];

/* Returns the list for chunks of this size, or NULL if such chunks are not kept. */
static struct arena_spares *spares_of_size(size_t size)
{
#ifdef NM_SANITIZED
    size = 0; /* so that the sanitizers report every use of a freed arena */
#endif
    if (!gone.settles || size < SPARE_MIN || size > CHUNK_MAX || (size & (size - 1)))
        return NULL;
    return &spares[__builtin_ctzll(size / SPARE_MIN)];
}

static struct arena_chunk *chunk_new(size_t size)
{
    struct arena_spares *arena_spares = spares_of_size(size);
    struct arena_chunk *chunk = arena_spares ? arena_spares->first : NULL;

    if (chunk) {
        arena_spares->first = chunk->next;
        arena_spares->bytes -= size;
    } else {
        chunk = heap_check(malloc(sizeof *chunk + size));
    }
    *chunk = (struct arena_chunk){ .size = size };
    return chunk;
}

static void chunk_free(struct arena_chunk *chunk)
{
    struct arena_spares *arena_spares = spares_of_size(chunk->size);

    if (!arena_spares || arena_spares->bytes >= SPARE_BYTES) {
        heap_free(chunk);
        return;
    }
    if (atomic_load_explicit(&nm_guarded, memory_order_relaxed))
        explicit_bzero(chunk->data, chunk->used);
    chunk->next = arena_spares->first;
    arena_spares->first = chunk;
    arena_spares->bytes += chunk->size;
}

void nm_heap_free_spares(void)
{
    for (struct arena_spares *arena_spares = spares; arena_spares < spares + SPARE_SIZES;
         arena_spares++) {
        for (struct arena_chunk *chunk = arena_spares->first, *next; chunk;
             chunk = next) {
            next = chunk->next;
            free(chunk);
        }
        *arena_spares = (struct arena_spares){ 0 };
    }
}

/* Returns the cost of freeing a chunk, counted in pieces (see PIECES). Large chunks cost
 * more, because the kernel reclaims each page. */
static uint32_t chunk_free_cost(const struct arena_chunk *chunk)
{
    return (uint32_t)NM_MIN(NM_MAX(chunk->size / CHUNK_MAX, (size_t)1), (size_t)MANY);
}

static bool arena_free_part(struct nm_arena *arena, size_t *left)
{
    /* release the holds before the chunks, in which they are stored */
    for (; arena->holds && *left; --*left) {
        struct arena_hold *hold = arena->holds;

        arena->holds = hold->next;
        if (hold->fn)
            hold->fn(hold->arg);
        nm_arena_unref(hold->arena);
    }
    while (arena->head && !arena->holds && *left) {
        struct arena_chunk *chunk = arena->head;

        *left -= NM_MIN(*left, chunk_free_cost(chunk));
        arena->head = chunk->next;
        chunk_free(chunk);
    }
    if (arena->head)
        return false;
    free(arena);
    return true;
}

static void arena_queue_free(struct nm_arena *arena)
{
    if (gone.n == gone.cap) {
        gone.cap = gone.cap ? gone.cap * 2 : 16;
        gone.v = nm_realloc(gone.v, gone.cap, sizeof(struct nm_arena *));
    }
    gone.v[gone.n++] = arena;
}

bool nm_heap_settle(void)
{
    size_t remaining = PIECES;
    void *volatile p;

    gone.settles = gone.is_freeing = true;
    while (gone.n && remaining) {
        struct nm_arena *arena = gone.v[--gone.n]; /* freeing it may queue others */

        if (!arena_free_part(arena, &remaining))
            arena_queue_free(arena);
    }
    gone.is_freeing = false;
    /* This size is too large for malloc's small bins, so this call makes malloc sort all
     * freed blocks into its bins now. */
    p = malloc(1500);
    free(p);
    return gone.n > 0;
}

char *nm_strdup(const char *text)
{
    return heap_check(strdup(text));
}

char *nm_asprintf(const char *fmt, ...)
{
    va_list ap;
    char *text;

    va_start(ap, fmt);
    if (vasprintf(&text, fmt, ap) < 0)
        heap_check(NULL);
    va_end(ap);
    return text;
}

/* ---- arena ------------------------------------------------------------------------- */
struct nm_arena *nm_arena_new(void)
{
    struct nm_arena *arena = nm_alloc(sizeof *arena);

    atomic_init(&arena->refs, 1);
    return arena;
}

struct nm_arena *nm_arena_new_sized(size_t size)
{
    struct nm_arena *arena = nm_arena_new();

    if (ckd_add(&arena->total, sizeof *arena->head, size))
        heap_check(NULL);
    arena->head = heap_check(malloc(arena->total));
    *arena->head = (struct arena_chunk){ .size = size };
    arena->pieces = chunk_free_cost(arena->head);
    return arena;
}

size_t nm_arena_get_used(const struct nm_arena *arena)
{
    size_t used = 0;

    for (const struct arena_chunk *chunk = arena->head; chunk; chunk = chunk->next)
        used += chunk->used + ALIGN; /* merged chunks can need more padding */
    return used;
}

size_t nm_arena_get_owned_size(const struct nm_arena *arena)
{
    size_t size = nm_arena_size(arena);

    for (const struct arena_hold *hold = arena->holds; hold; hold = hold->next)
        if (hold->arena && atomic_load(&hold->arena->refs) == 1)
            size += nm_arena_size(hold->arena);
    return size;
}

size_t nm_arena_get_deep_size(const struct nm_arena *arena, size_t limit)
{
    size_t size = nm_arena_size(arena);

    for (const struct arena_hold *hold = arena->holds; hold && size < limit;
         hold = hold->next)
        if (hold->arena)
            size += nm_arena_get_deep_size(hold->arena, limit - size);
    return size;
}

struct nm_arena *nm_arena_ref(struct nm_arena *arena)
{
    unsigned was = atomic_fetch_add_explicit(&arena->refs, 1, memory_order_relaxed);

    assert(was > 0 && was < UINT32_MAX / 2);
    return arena;
}

/* One iteration can fill more arenas than the next ones free, so the queue has a limit.
 * What a queued arena has kept adds no new garbage. */
static bool arena_can_wait(const struct nm_arena *arena)
{
    if (!arena->kept)
        return gone.n < QUEUED_MAX;
    return gone.is_freeing || gone.n < QUEUED_KEEPERS_MAX;
}

void nm_arena_unref(struct nm_arena *arena)
{
    unsigned was;

    if (!arena)
        return;
    was = atomic_fetch_sub_explicit(&arena->refs, 1, memory_order_acq_rel);
    assert(was > 0);
    if (was != 1)
        return;
    if (gone.settles && arena->pieces > MANY && arena_can_wait(arena))
        arena_queue_free(arena);
    else
        arena_free_part(arena, &(size_t){ SIZE_MAX });
}

void nm_arena_clear(struct nm_arena *a, size_t keep)
{
    struct arena_chunk *c = a->head;
    size_t size;

    assert(atomic_load(&a->refs) == 1);
#ifdef __SANITIZE_ADDRESS__
    keep = 0; /* so that AddressSanitizer reports every later use of an object */
#endif
    while (a->holds) {
        struct arena_hold *h = a->holds;

        a->holds = h->next;
        if (h->fn)
            h->fn(h->arg);
        nm_arena_unref(h->arena);
    }
    if (c && !c->next && sizeof *c + c->size <= keep) {
        if (atomic_load_explicit(&nm_guarded, memory_order_relaxed))
            explicit_bzero(c->data, c->used);
        c->used = 0;
    } else {
        for (struct arena_chunk *next; c; c = next) {
            next = c->next;
            heap_free(c);
        }
        size = NM_MIN(a->total, keep);
        c = size > sizeof *c ? heap_check(malloc(size)) : NULL;
        if (c)
            *c = (struct arena_chunk){ .size = size - sizeof *c };
    }
    *a = (struct nm_arena){ .head = c };
    atomic_init(&a->refs, 1);
    a->total = c ? sizeof *c + c->size : 0;
    a->pieces = c ? chunk_free_cost(c) : 0;
}

void nm_arena_freep(struct nm_arena **a)
{
    nm_arena_unref(*a);
}

/* Returns the first position in the chunk where an object can be placed. */
static size_t chunk_next_position(const struct arena_chunk *chunk, size_t align)
{
    return (chunk->used + align - 1) & ~(align - 1);
}

/* Returns the size of the chunk that follows `last`, for an object of `need` bytes. */
static size_t chunk_next_size(const struct arena_chunk *last, size_t need)
{
    size_t size = SPARE_MIN;

    /* The first chunk has extra space, because a few short strings usually follow the
     * first object. */
    if (!last)
        return need <= CHUNK_FIRST ? CHUNK_FIRST : need + NM_MIN(need, 2 * CHUNK_FIRST);
    while (size < CHUNK_MAX && (size <= last->size || size < need))
        size *= 2;
    return size;
}

/* Takes memory from a new chunk. */
__attribute__((noinline)) static void *arena_grow(struct nm_arena *arena, size_t size)
{
    size_t need = (size + ALIGN - 1) & ~(size_t)(ALIGN - 1), cap;
    size_t chunk_max = arena->total >= LARGE ? CHUNK_MAPPED : CHUNK_MAX;
    bool alone =
        arena->head && need > chunk_max / 4; /* gets a chunk of exactly its size */
    struct arena_chunk *chunk;

    if (need < size || need > SIZE_MAX / 2)
        heap_check(NULL);
    cap = chunk_max == CHUNK_MAPPED ? chunk_max : chunk_next_size(arena->head, need);
    chunk = chunk_new(alone ? need : NM_MAX(cap, need));
    arena->total += sizeof *chunk + chunk->size;
    arena->pieces += chunk_free_cost(chunk);
    if (alone) { /* continue to fill the current chunk */
        chunk->next = arena->head->next;
        arena->head->next = chunk;
    } else {
        chunk->next = arena->head;
        arena->head = chunk;
    }
    chunk->used = size;
    return chunk->data;
}

static inline void *arena_take(struct nm_arena *arena, size_t size, size_t align)
{
    struct arena_chunk *chunk = arena->head;
    size_t at = chunk ? chunk_next_position(chunk, align) : 0;

    if (!chunk || at > chunk->size || chunk->size - at < size)
        return arena_grow(arena, size);
    chunk->used = at + size;
    return chunk->data + at;
}

void *nm_arena_get(struct nm_arena *arena, size_t size)
{
    return memset(arena_take(arena, size, ALIGN), 0, size);
}

void *nm_arena_get_n(struct nm_arena *arena, size_t n, size_t size)
{
    size_t bytes;

    if (ckd_mul(&bytes, n, size))
        heap_check(NULL);
    return nm_arena_get(arena, bytes ? bytes : 1);
}

static struct arena_hold *arena_add_hold(struct nm_arena *arena)
{
    struct arena_hold *hold = NM_GET(arena, struct arena_hold);

    hold->next = arena->holds;
    arena->holds = hold;
    arena->pieces++;
    return hold;
}

/* Returns the hash set for `other`. An arena records which arenas it keeps alive. While
 * there are few, it searches its list of holds. With many (for example in the response to
 * a list request), it uses hash sets, which are allocated in the arena too. There are
 * KEPT_PARTS sets, so that growing one of them is quick. */
static struct arena_cache *kept_get_set(struct arena_cache *k,
                                        const struct nm_arena *other, uint64_t *ret_hash)
{
    *ret_hash = ((uintptr_t)other >> 4) * UINT64_C(0x9e3779b97f4a7c15);
    return &k[*ret_hash / (UINT64_MAX / KEPT_PARTS + 1)];
}

/* Returns the slot of `other` in the set, or the free slot for it. */
static struct nm_arena **kept_find_slot(const struct arena_cache *cache,
                                        const struct nm_arena *other, uint64_t hash)
{
    size_t i = hash >> 20;

    for (i &= cache->cap - 1; cache->v[i] && cache->v[i] != other;)
        i = (i + 1) & (cache->cap - 1);
    return &cache->v[i];
}

static void kept_add(struct nm_arena *arena, struct nm_arena *other)
{
    uint64_t hash;
    struct arena_cache *cache = kept_get_set(arena->kept, other, &hash), was = *cache;

    if (cache->n * 2 >= cache->cap) {
        cache->cap = cache->cap ? cache->cap * 2 : 4;
        cache->v = NM_GET_N(arena, cache->cap, struct nm_arena *);
        for (size_t i = 0; i < was.cap; i++)
            if (was.v[i]) {
                uint64_t h;

                kept_get_set(arena->kept, was.v[i], &h);
                *kept_find_slot(cache, was.v[i], h) = was.v[i];
            }
    }
    *kept_find_slot(cache, other, hash) = other;
    cache->n++;
}

static bool arena_is_kept(struct nm_arena *arena, const struct nm_arena *other)
{
    size_t n = 0;

    if (arena->kept) {
        uint64_t hash;
        const struct arena_cache *cache = kept_get_set(arena->kept, other, &hash);

        return cache->n && *kept_find_slot(cache, other, hash);
    }
    for (struct arena_hold *hold = arena->holds; hold; hold = hold->next) {
        if (hold->arena == other)
            return true;
        n++;
    }
    if (n < KEPT_FEW)
        return false;
    arena->kept = NM_GET_N(arena, KEPT_PARTS, struct arena_cache);
    for (struct arena_hold *hold = arena->holds; hold; hold = hold->next)
        if (hold->arena)
            kept_add(arena, hold->arena);
    return false;
}

void nm_arena_keep(struct nm_arena *arena, struct nm_arena *other)
{
    if (arena == other || !other || arena_is_kept(arena, other))
        return;
    arena_add_hold(arena)->arena = nm_arena_ref(other);
    if (arena->kept)
        kept_add(arena, other);
}

void nm_arena_atexit(struct nm_arena *arena, void (*fn)(void *), void *arg)
{
    struct arena_hold *hold = arena_add_hold(arena);

    hold->fn = fn;
    hold->arg = arg;
}

char *nm_arena_strn(struct nm_arena *arena, const char *text, size_t length)
{
    char *p = arena_take(arena, length + 1, 1); /* texts need no alignment */

    if (length)
        memcpy(p, text, length);
    p[length] = '\0';
    return p;
}

char *nm_arena_str(struct nm_arena *arena, const char *text)
{
    return text ? nm_arena_strn(arena, text, strlen(text)) : NULL;
}

void *nm_arena_mem(struct nm_arena *arena, const void *data, size_t size)
{
    return size ? memcpy(arena_take(arena, size, ALIGN), data, size)
                : nm_arena_get(arena, 1);
}

char *nm_arena_printf(struct nm_arena *arena, const char *fmt, ...)
{
    char small[256], *p;
    va_list ap;
    int n;

    va_start(ap, fmt);
    n = vsnprintf(small, sizeof small, fmt, ap);
    va_end(ap);
    if (n < 0)
        heap_check(NULL);
    if ((size_t)n < sizeof small)
        return nm_arena_strn(arena, small, (size_t)n);
    p = nm_arena_get(arena, (size_t)n + 1);
    va_start(ap, fmt);
    vsnprintf(p, (size_t)n + 1, fmt, ap);
    va_end(ap);
    return p;
}

size_t nm_arena_size(const struct nm_arena *arena)
{
    return sizeof *arena + arena->total;
}

/* ---- byte buffer ------------------------------------------------------------------- */
void nm_buf_done(struct nm_buf *buffer)
{
    heap_free(buffer->p);
    *buffer = (struct nm_buf){ 0 };
}

void nm_buf_reserve(struct nm_buf *buffer, size_t more)
{
    size_t need, cap;

    if (ckd_add(&need, buffer->n, more) || need == SIZE_MAX)
        heap_check(NULL);
    need++; /* space for a terminator */
    if (need <= buffer->cap)
        return;
    cap = buffer->cap ? buffer->cap : 64;
    while (cap < need)
        if (ckd_mul(&cap, cap, 2))
            heap_check(NULL);
    buffer->p = nm_realloc(buffer->p, cap, 1);
    buffer->cap = cap;
}

void nm_buf_put(struct nm_buf *buffer, const void *data, size_t size)
{
    if (!size)
        return;
    if (size >= buffer->cap - buffer->n)
        nm_buf_reserve(buffer, size);
    memcpy(buffer->p + buffer->n, data, size);
    buffer->n += size;
}

void nm_buf_puts(struct nm_buf *buffer, const char *text)
{
    nm_buf_put(buffer, text, strlen(text));
}

void nm_buf_printf(struct nm_buf *buffer, const char *fmt, ...)
{
    va_list ap;
    int n;

    nm_buf_reserve(buffer, 128);
    va_start(ap, fmt);
    n = vsnprintf((char *)buffer->p + buffer->n, buffer->cap - buffer->n, fmt, ap);
    va_end(ap);
    if (n < 0)
        heap_check(NULL);
    if ((size_t)n >= buffer->cap - buffer->n) {
        nm_buf_reserve(buffer, (size_t)n);
        va_start(ap, fmt);
        vsnprintf((char *)buffer->p + buffer->n, buffer->cap - buffer->n, fmt, ap);
        va_end(ap);
    }
    buffer->n += (size_t)n;
}

void nm_buf_drop(struct nm_buf *buffer, size_t n)
{
    assert(n <= buffer->n);
    buffer->n -= n;
    if (buffer->n && n)
        memmove(buffer->p, buffer->p + n, buffer->n);
}

const char *nm_buf_cstr(struct nm_buf *buffer)
{
    nm_buf_reserve(buffer, 0);
    buffer->p[buffer->n] = '\0';
    return (const char *)buffer->p;
}

char *nm_buf_steal(struct nm_buf *buffer)
{
    char *text;

    nm_buf_cstr(buffer);
    text = (char *)buffer->p;
    *buffer = (struct nm_buf){ 0 };
    return text;
}
