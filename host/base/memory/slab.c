/* SPDX-License-Identifier: Apache-2.0 */
/* Allocator for large numbers of small objects (slab.h).
 *
 *   page:  header | object object object ...        64 KiB, aligned to 64 KiB
 *
 * For each object size there is a list of pages with free space, the most recently used
 * page first. Objects that were never allocated are not touched, so that their memory is
 * not used. */
#include "base/memory/slab.h"

#include "base/base.h"
#include "base/sanitizer.h"
#include "base/crypto/secret.h"

#ifdef __SANITIZE_ADDRESS__
#define CLOSE(p, n) ASAN_POISON_MEMORY_REGION(p, n)
#define OPEN(p, n) ASAN_UNPOISON_MEMORY_REGION(p, n)
#define GAP 16u /* poisoned bytes between objects, to detect overflows */
#else
#define CLOSE(p, n) (void)(p)
#define OPEN(p, n) (void)(p)
#define GAP 0u
#endif

#define PAGE ((size_t)64 << 10)
/* malloc adds its own bytes to each page. This margin keeps consecutive pages on
 * consecutive multiples of PAGE. */
#define PAGE_USED (PAGE - 128)
#define LARGE 1024u
#define SIZES (LARGE / 8u)

struct page {
    struct nm_slab *slab;
    struct page *prev, *next; /* list of pages with free space */
    void *free;               /* list of freed objects */
    uint32_t used, fresh; /* number of allocated objects; offset of the untouched space */
    uint32_t size, listed;
};

struct nm_slab {
    void *owner;
    size_t used;
    struct page *open[SIZES + 1]; /* pages with free space, by object size / 8 */
};

struct nm_slab *nm_slab_new(void *owner)
{
    struct nm_slab *s = nm_alloc(sizeof *s);

    s->owner = owner;
    return s;
}

static struct page *slab_page_of(const void *p)
{
    return (struct page *)((uintptr_t)p & ~(uintptr_t)(PAGE - 1));
}

void *nm_slab_owner(const void *p)
{
    return slab_page_of(p)->slab->owner;
}

/* ---- pages ------------------------------------------------------------------------- */
static void page_link(struct page *g)
{
    struct page **head = &g->slab->open[g->size / 8];

    assert(!g->listed);
    g->listed = true;
    g->prev = NULL;
    g->next = *head;
    if (*head)
        (*head)->prev = g;
    *head = g;
}

static void page_unlink(struct page *g)
{
    assert(g->listed);
    g->listed = false;
    if (g->prev)
        g->prev->next = g->next;
    else
        g->slab->open[g->size / 8] = g->next;
    if (g->next)
        g->next->prev = g->prev;
}

static struct page *page_new(struct nm_slab *s, uint32_t size)
{
    void *memory;
    struct page *g;

    if (posix_memalign(&memory, PAGE, PAGE_USED) != 0) {
        fputs("nomad: out of memory\n", stderr);
        abort();
    }
    g = memory;
    *g = (struct page){ .slab = s, .fresh = sizeof *g, .size = size };
    CLOSE(g + 1, PAGE_USED - sizeof *g);
    page_link(g);
    return g;
}

static void page_free(struct page *g)
{
    page_unlink(g);
    OPEN(g, PAGE_USED);
    free(g);
}

static bool page_is_full(const struct page *g)
{
    return !g->free && g->fresh + g->size + GAP > PAGE_USED;
}

/* ---- objects ----------------------------------------------------------------------- */
static uint32_t slab_round_size(size_t n)
{
    return (uint32_t)(NM_MAX(n, sizeof(void *)) + 7) & ~7u;
}

void *nm_slab_get(struct nm_slab *s, size_t n)
{
    uint32_t size = slab_round_size(NM_MIN(n, LARGE));
    struct page *g = s->open[size / 8];
    uint8_t *p;

    s->used++;
    if (n > LARGE)
        return nm_realloc(NULL, n, 1);
    if (!g)
        g = page_new(s, size);
    p = g->free;
    if (p) {
        OPEN(p, size);
        memcpy(&g->free, p, sizeof g->free);
    } else {
        p = (uint8_t *)g + g->fresh;
        g->fresh += size + GAP;
        OPEN(p, size);
    }
    g->used++;
    if (page_is_full(g))
        page_unlink(g);
    return p;
}

void nm_slab_put(struct nm_slab *s, void *p, size_t n)
{
    struct page *g;

    if (!p)
        return;
    assert(s->used > 0);
    s->used--;
    if (n > LARGE) {
        free(p);
        return;
    }
    g = slab_page_of(p);
    assert(g->slab == s && g->size == slab_round_size(n) && g->used > 0); /* [S1] */
    /* Wipe the piece, as free() does after nm_guard_memory(). */
    if (atomic_load_explicit(&nm_guarded, memory_order_relaxed))
        explicit_bzero(p, g->size);
    memcpy(p, &g->free, sizeof g->free);
    CLOSE(p, g->size);
    g->free = p;
    g->used--;
    if (!g->listed)
        page_link(g);
    /* Keep one empty page, for callers that allocate and free a single object repeatedly.
     */
    if (!g->used && (g->prev || g->next))
        page_free(g);
}

void nm_slab_free(struct nm_slab *s)
{
    if (!s)
        return;
    assert(s->used == 0);
    for (uint32_t i = 0; i <= SIZES; i++)
        while (s->open[i])
            page_free(s->open[i]);
    free(s);
}
