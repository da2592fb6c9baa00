/* SPDX-License-Identifier: Apache-2.0 */
/* Requests transparent huge pages for a heap that has become large (heap.h). The indexes
 * of a large state are read in random order, so that most reads would miss the TLB, and
 * each new 4 KiB would cost a page fault. Both are slow in a virtual machine.
 *
 * The advice is only a hint: without the support of the kernel, nothing changes (Linux,
 * Documentation/admin-guide/mm/transhuge.rst). */
#include "base/memory/heap.h"

#include <malloc.h>
#include <stdint.h>
#include <sys/mman.h>
#include <unistd.h>

/* A smaller heap keeps small pages, because one huge page would be a large part of it. */
#define HEAP_LARGE ((uintptr_t)32 << 20)
/* Bytes by which a large heap grows at once. The kernel does not apply the advice to
 * memory that is added later, so most of it must be untouched when it is advised. */
#define HEAP_STEP (16 << 20)

/* The end of the heap at the first call, and at the last advice. */
static uintptr_t heap_start, heap_advised;

static uintptr_t heap_get_end(void)
{
    return (uintptr_t)sbrk(0) & ~((uintptr_t)sysconf(_SC_PAGESIZE) - 1);
}

void nm_heap_advise_growth(void)
{
    uintptr_t end = heap_get_end();

    if (!heap_start)
        heap_start = heap_advised = end;
    if (end > heap_advised && end - heap_start >= HEAP_LARGE) {
        mallopt(M_TOP_PAD, HEAP_STEP);
        (void)madvise((void *)heap_advised, end - heap_advised, MADV_HUGEPAGE);
    }
    heap_advised = end;
}

void nm_heap_trim(size_t keep)
{
    uintptr_t end = heap_get_end();

    /* Otherwise khugepaged would fill the returned pages again, to make huge pages. */
    if (heap_start && end > heap_start)
        (void)madvise((void *)heap_start, end - heap_start, MADV_NOHUGEPAGE);
    nm_heap_free_spares();
    malloc_trim(keep);
}
