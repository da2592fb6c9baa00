/* SPDX-License-Identifier: Apache-2.0 */
/* Allocates the memory of a Sentinel policy run, enforces its limits, and aborts the run
 * on errors. */
#include <stdarg.h>
#include <stdio.h>
#include <time.h>

#include "internal.h"

#define BLOCK_SIZE 65536
#define STEPS_PER_TIME_CHECK 4096

struct sentinel_block {
    struct sentinel_block *next;
    size_t used, size;
    alignas(max_align_t) char data[];
};

/* Allocates memory of the run. Returns NULL at the memory limit instead of aborting the
 * run with longjmp(), so this function is safe to call from inside a library. */
void *run_try_alloc(struct sentinel_run *run, size_t n)
{
    struct sentinel_block *block = run->blocks;
    char *p;

    n = (n + 15) & ~(size_t)15;
    if (n > run->memory_left)
        return NULL;
    if (!block || block->size - block->used < n) {
        size_t size = n > BLOCK_SIZE / 4 ? n : BLOCK_SIZE;

        block = calloc(1, sizeof *block + size);
        if (!block)
            return NULL;
        block->size = size;
        /* a large piece has its own block, which does not replace the current one */
        if (size == n && run->blocks) {
            block->next = run->blocks->next;
            run->blocks->next = block;
        } else {
            block->next = run->blocks;
            run->blocks = block;
        }
    }
    p = block->data + block->used;
    block->used += n;
    run->memory_left -= n;
    return p;
}

void *run_alloc(struct sentinel_run *run, size_t n)
{
    void *p = run_try_alloc(run, n);

    if (!p) {
        run->error_result = SENTINEL_TOO_LARGE;
        run_fail(run, NULL, "the policy needs more than %zu MiB of memory",
                 run->policy->limits.memory >> 20);
    }
    return p;
}

const struct sentinel_text *run_text(struct sentinel_run *run, const char *text,
                                     size_t length)
{
    struct sentinel_text *sentinel_text =
        run_alloc(run, sizeof *sentinel_text + length + 1);

    sentinel_text->n = length;
    if (length)
        memcpy(sentinel_text->s, text, length);
    return sentinel_text;
}

struct sentinel_value run_string(struct sentinel_run *run, const char *text,
                                 size_t length)
{
    return (struct sentinel_value){ STRING, { .text = run_text(run, text, length) } };
}

int64_t sentinel_now_ns(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000000LL + now.tv_nsec;
}

void run_step(struct sentinel_run *run, const struct sentinel_node *at, size_t n)
{
    const char *here = __builtin_frame_address(0);
    size_t depth = (size_t)(here < run->stack ? run->stack - here : here - run->stack);

    if (depth > run->policy->limits.stack)
        run_fail(run, at, "the policy is nested too deeply");
    if (n >= run->steps_left) {
        run->error_result = SENTINEL_TOO_LARGE;
        run_fail(run, at, "the policy takes too long: it needs more than %llu steps",
                 (unsigned long long)run->policy->limits.steps);
    }
    if (n > run->steps_left % STEPS_PER_TIME_CHECK && run->policy->limits.until_ns &&
        sentinel_now_ns() > run->policy->limits.until_ns) {
        run->error_result = SENTINEL_TOO_SLOW;
        run_fail(run, at, "the policy takes too long: the server is busy; try again");
    }
    run->steps_left -= n;
}

static void run_leave(struct sentinel_run *run, uint32_t line, uint32_t column,
                      const char *format, va_list args)
{
    size_t n = 0;

    if (line)
        n = (size_t)snprintf(run->error, sizeof run->error,
                             "%.200s:%u:%u: ", run->policy->name, line, column);
    vsnprintf(run->error + n, sizeof run->error - n, format, args);
}

void run_fail_at(struct sentinel_run *run, uint32_t line, uint32_t column,
                 const char *format, ...)
{
    va_list args;

    va_start(args, format);
    run_leave(run, line, column, format, args);
    va_end(args);
    longjmp(run->on_error, 1);
}

void run_fail(struct sentinel_run *run, const struct sentinel_node *at,
              const char *format, ...)
{
    va_list args;

    va_start(args, format);
    run_leave(run, at ? at->line : 0, at ? at->column : 0, format, args);
    va_end(args);
    longjmp(run->on_error, 1);
}

void run_free(struct sentinel_run *run)
{
    while (run->blocks) {
        struct sentinel_block *block = run->blocks;

        run->blocks = block->next;
        free(block);
    }
}
