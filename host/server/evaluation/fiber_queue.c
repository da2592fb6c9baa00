/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the scheduler's work on a fiber, one task at a time, in slices that do not block
 * the loop (fiber_queue.h).
 *
 *    run --queue is idle--> running --ended--> done(), in a loop iteration of its own,
 *     |                     ^  |               or nothing if it ended in its first slice
 *     `--> waiting --next---'  `--slice is used up--> continues in the next iteration */
#include "server/evaluation/fiber_queue.h"

#include "base/memory/fiber.h"

#define SLICE 3000u
/* The first slice is shorter, because the caller also uses time in the same loop
 * iteration. */
#define FIRST(slice) ((slice) - (slice) / 4)

struct fiber_queue {
    struct nm_env *env;
    struct nm_fiber *fiber;
    struct sched_pace pace;
    uint32_t slice;
    struct fiber_task *now;
    bool over; /* `now` has ended, and its done() is still to be called */
    struct nm_list waiting;
    struct nm_timer more;
};

static bool fiber_queue_pause(void *arg)
{
    struct fiber_queue *d = arg;

    if (!d->now->unwanted)
        nm_fiber_pause(d->fiber);
    d->pace.slice = d->slice;
    return !d->now->unwanted;
}

struct fiber_queue *fiber_queue_new(struct nm_env *env, uint32_t slice)
{
    struct fiber_queue *d = nm_alloc(sizeof *d);

    d->env = env;
    d->fiber = nm_fiber_new();
    d->slice = slice ? slice : SLICE;
    d->pace = (struct sched_pace){ fiber_queue_pause, d, d->slice };
    nm_list_init(&d->waiting);
    return d;
}

static void fiber_queue_run_current(void *arg)
{
    struct fiber_queue *d = arg;

    d->now->run(d->now, &d->pace);
}

static void fiber_queue_on_timer(void *arg);

static void fiber_queue_schedule(struct fiber_queue *d)
{
    if (!d->more.armed && (d->now || !nm_list_empty(&d->waiting)))
        env_timer(d->env, &d->more, 0, fiber_queue_on_timer, d);
}

/* Returns true if the task has ended within its first slice. */
static bool fiber_queue_start_task(struct fiber_queue *d, struct fiber_task *t)
{
    assert(!d->now && !d->over);
    d->now = t;
    d->pace.slice = FIRST(d->slice);
    if (!nm_fiber_start(d->fiber, fiber_queue_run_current, d))
        return false;
    d->now = NULL;
    return true;
}

/* Continues the current task, or starts the next one. */
static void fiber_queue_continue(struct fiber_queue *d)
{
    struct fiber_task *t = d->now;

    if (t && !d->over) {
        d->over = nm_fiber_resume(d->fiber);
        return;
    }
    if (t) {
        d->now = NULL;
        d->over = false;
    } else {
        t = NM_CONTAINER(d->waiting.next, struct fiber_task, link);
        nm_list_del(&t->link);
        if (!fiber_queue_start_task(d, t))
            return;
    }
    t->done(t);
}

static void fiber_queue_on_timer(void *arg)
{
    struct fiber_queue *d = arg;

    if (d->now || !nm_list_empty(&d->waiting))
        fiber_queue_continue(d);
    fiber_queue_schedule(d);
}

bool fiber_queue_run(struct fiber_queue *d, struct fiber_task *t)
{
    assert(!nm_fiber_inside(d->fiber)); /* a task must not wait for another one */
    if (fiber_queue_is_idle(d) && fiber_queue_start_task(d, t))
        return true;
    if (d->now != t)
        nm_list_add(&d->waiting, &t->link);
    fiber_queue_schedule(d);
    return false;
}

bool fiber_queue_is_idle(const struct fiber_queue *d)
{
    return !d->now && nm_list_empty(&d->waiting);
}

void fiber_queue_finish_current(struct fiber_queue *d)
{
    struct fiber_task *t = d->now;

    if (!t)
        return;
    t->unwanted = true;
    while (d->now == t)
        fiber_queue_continue(d);
}

void fiber_queue_free(struct fiber_queue *d)
{
    if (!d)
        return;
    while (!fiber_queue_is_idle(d)) {
        if (d->now)
            fiber_queue_finish_current(d);
        else
            fiber_queue_continue(d);
    }
    env_timer_cancel(d->env, &d->more);
    nm_fiber_free(d->fiber);
    free(d);
}
