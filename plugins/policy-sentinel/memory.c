/* SPDX-License-Identifier: Apache-2.0 */
/* Allocates the memory of a Sentinel policy run, enforces its limits, and aborts the run
 * on errors. */
#include <stdarg.h>
#include <stdio.h>

#include "internal.h"

#define BLOCK_SIZE 65536

struct block {
    struct block *next;
    size_t used, size;
    _Alignas(max_align_t) char data[];
};

/* Allocates memory of the run. Returns NULL at the memory limit instead of aborting the
 * run with longjmp(), so this function is safe to call from inside a library. */
void *run_try_alloc(struct run *r, size_t n)
{
    struct block *b = r->blocks;
    char *p;

    n = (n + 15) & ~(size_t)15;
    if (n > r->memory_left)
        return NULL;
    if (!b || b->size - b->used < n) {
        size_t size = n > BLOCK_SIZE / 4 ? n : BLOCK_SIZE;

        b = calloc(1, sizeof *b + size);
        if (!b)
            return NULL;
        b->size = size;
        /* a large piece has its own block, which does not replace the current one */
        if (size == n && r->blocks) {
            b->next = r->blocks->next;
            r->blocks->next = b;
        } else {
            b->next = r->blocks;
            r->blocks = b;
        }
    }
    p = b->data + b->used;
    b->used += n;
    r->memory_left -= n;
    return p;
}

void *run_alloc(struct run *r, size_t n)
{
    void *p = run_try_alloc(r, n);

    if (!p)
        run_fail(r, NULL, "the policy needs more than %zu MiB of memory",
                 r->policy->limits.memory >> 20);
    return p;
}

const struct text *run_text(struct run *r, const char *s, size_t n)
{
    struct text *t = run_alloc(r, sizeof *t + n + 1);

    t->n = n;
    if (n)
        memcpy(t->s, s, n);
    return t;
}

struct value run_string(struct run *r, const char *s, size_t n)
{
    return (struct value){ STRING, { .s = run_text(r, s, n) } };
}

void run_step(struct run *r, const struct node *at, size_t n)
{
    const char *here = __builtin_frame_address(0);
    size_t depth = (size_t)(here < r->stack ? r->stack - here : here - r->stack);

    if (depth > r->policy->limits.stack)
        run_fail(r, at, "the policy is nested too deeply");
    if (n >= r->steps_left)
        run_fail(r, at, "the policy takes too long: it needs more than %llu steps",
                 (unsigned long long)r->policy->limits.steps);
    r->steps_left -= n;
}

static void run_leave(struct run *r, uint32_t line, uint32_t column, const char *format,
                      va_list args)
{
    size_t n = 0;

    if (line)
        n = (size_t)snprintf(r->error, sizeof r->error, "%.200s:%u:%u: ", r->policy->name,
                             line, column);
    vsnprintf(r->error + n, sizeof r->error - n, format, args);
}

void run_fail_at(struct run *r, uint32_t line, uint32_t column, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    run_leave(r, line, column, format, args);
    va_end(args);
    longjmp(r->on_error, 1);
}

void run_fail(struct run *r, const struct node *at, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    run_leave(r, at ? at->line : 0, at ? at->column : 0, format, args);
    va_end(args);
    longjmp(r->on_error, 1);
}

void run_free(struct run *r)
{
    while (r->blocks) {
        struct block *b = r->blocks;

        r->blocks = b->next;
        free(b);
    }
}
