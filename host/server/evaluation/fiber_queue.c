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
/* A task costs twice its time, and passing time pays for it [D3]. */
#define CREDIT_NS (3 * NM_SECOND)
#define COST_MAX_NS NM_MINUTE
/* A longer slice means that the whole machine has stalled. */
#define SLICE_MAX_NS (200 * NM_MILLISECOND)

struct fiber_queue {
    struct nm_env *env;
    struct nm_fiber *fiber;
    struct sched_pace pace;
    uint32_t slice;
    int64_t resumed_ns; /* start of the current slice */
    struct fiber_task *now;
    bool over; /* `now` has ended, and its done() is still to be called */
    struct nm_list waiting;
    struct nm_timer more;
    struct nm_map *paid_ns; /* int64_t by namespace: when its tasks will be paid for */
    int64_t all_paid_ns;    /* the latest of these times */
};

static void fiber_queue_clear_accounts(struct fiber_queue *queue)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(queue->paid_ns, &iter);)
        free(iter.val);
    nm_map_free(queue->paid_ns);
    queue->paid_ns = nm_map_new();
}

static void fiber_queue_charge(struct fiber_queue *queue, const char *namespace,
                               int64_t began_ns)
{
    int64_t now_ns = env_mono(queue->env), *paid_ns;

    if (queue->all_paid_ns < began_ns - NM_SECOND) /* Namespaces can be deleted. */
        fiber_queue_clear_accounts(queue);
    paid_ns = nm_map_get(queue->paid_ns, namespace);
    if (!paid_ns) {
        paid_ns = nm_alloc(sizeof *paid_ns);
        nm_map_put(queue->paid_ns, namespace, paid_ns);
    }
    *paid_ns = NM_MAX(*paid_ns, began_ns) + 2 * (now_ns - began_ns);
    *paid_ns = NM_MIN(*paid_ns, now_ns + COST_MAX_NS);
    queue->all_paid_ns = NM_MAX(queue->all_paid_ns, *paid_ns);
}

int64_t fiber_queue_get_debt(const struct fiber_queue *queue, const char *namespace)
{
    const int64_t *paid_ns = namespace ? nm_map_get(queue->paid_ns, namespace) : NULL;

    return paid_ns ? NM_MAX(*paid_ns - env_mono(queue->env) - CREDIT_NS, 0) : 0;
}

static bool fiber_queue_pause(void *arg)
{
    struct fiber_queue *queue = arg;

    queue->pace.used_ns += NM_MIN(env_mono(queue->env) - queue->resumed_ns, SLICE_MAX_NS);
    if (!queue->now->unwanted)
        nm_fiber_pause(queue->fiber);
    queue->resumed_ns = env_mono(queue->env);
    queue->pace.slice = queue->slice;
    return !queue->now->unwanted;
}

struct fiber_queue *fiber_queue_new(struct nm_env *env, uint32_t slice)
{
    struct fiber_queue *queue = nm_alloc(sizeof *queue);

    queue->env = env;
    queue->fiber = nm_fiber_new();
    queue->slice = slice ? slice : SLICE;
    queue->pace = (struct sched_pace){ fiber_queue_pause, queue, queue->slice, 0 };
    queue->paid_ns = nm_map_new();
    nm_list_init(&queue->waiting);
    return queue;
}

static void fiber_queue_run_current(void *arg)
{
    struct fiber_queue *queue = arg;
    int64_t began_ns = env_mono(queue->env);

    queue->resumed_ns = began_ns;
    queue->pace.used_ns = 0;
    queue->now->run(queue->now, &queue->pace);
    if (queue->now->namespace)
        fiber_queue_charge(queue, queue->now->namespace, began_ns);
}

static void fiber_queue_on_timer(void *arg);

static void fiber_queue_schedule(struct fiber_queue *queue)
{
    if (!queue->more.armed && (queue->now || !nm_list_empty(&queue->waiting)))
        env_timer(queue->env, &queue->more, 0, fiber_queue_on_timer, queue);
}

/* Returns true if the task has ended within its first slice. */
static bool fiber_queue_start_task(struct fiber_queue *queue, struct fiber_task *task)
{
    assert(!queue->now && !queue->over);
    queue->now = task;
    queue->pace.slice = FIRST(queue->slice);
    if (!nm_fiber_start(queue->fiber, fiber_queue_run_current, queue))
        return false;
    queue->now = NULL;
    return true;
}

static struct fiber_task *fiber_queue_choose_task(struct fiber_queue *queue)
{
    struct fiber_task *best = NULL;
    int64_t least_ns = INT64_MAX;

    NM_LIST_EACH (item, &queue->waiting) {
        struct fiber_task *task = NM_CONTAINER(item, struct fiber_task, link);
        int64_t debt_ns;

        if (task->ignores_debt)
            return task;
        if (best && nm_streq(best->namespace, nm_s(task->namespace)))
            continue;
        debt_ns = fiber_queue_get_debt(queue, task->namespace);
        if (!debt_ns)
            return task;
        if (debt_ns < least_ns) {
            best = task;
            least_ns = debt_ns;
        }
    }
    return best;
}

/* Continues the current task, or starts the next one. */
static void fiber_queue_continue(struct fiber_queue *queue)
{
    struct fiber_task *task = queue->now;

    if (task && !queue->over) {
        queue->over = nm_fiber_resume(queue->fiber);
        return;
    }
    if (task) {
        queue->now = NULL;
        queue->over = false;
    } else {
        task = fiber_queue_choose_task(queue);
        nm_list_del(&task->link);
        if (!fiber_queue_start_task(queue, task))
            return;
    }
    task->done(task);
}

static void fiber_queue_on_timer(void *arg)
{
    struct fiber_queue *queue = arg;

    if (queue->now || !nm_list_empty(&queue->waiting))
        fiber_queue_continue(queue);
    fiber_queue_schedule(queue);
}

bool fiber_queue_run(struct fiber_queue *queue, struct fiber_task *task)
{
    assert(!nm_fiber_inside(queue->fiber)); /* a task must not wait for another one */
    if (fiber_queue_is_idle(queue) && fiber_queue_start_task(queue, task))
        return true;
    if (queue->now != task)
        nm_list_add(&queue->waiting, &task->link);
    fiber_queue_schedule(queue);
    return false;
}

bool fiber_queue_is_idle(const struct fiber_queue *queue)
{
    return !queue->now && nm_list_empty(&queue->waiting);
}

void fiber_queue_finish_current(struct fiber_queue *queue)
{
    struct fiber_task *task = queue->now;

    if (!task)
        return;
    task->unwanted = true;
    while (queue->now == task)
        fiber_queue_continue(queue);
}

void fiber_queue_free(struct fiber_queue *queue)
{
    if (!queue)
        return;
    while (!fiber_queue_is_idle(queue)) {
        if (queue->now)
            fiber_queue_finish_current(queue);
        else
            fiber_queue_continue(queue);
    }
    env_timer_cancel(queue->env, &queue->more);
    fiber_queue_clear_accounts(queue);
    nm_map_free(queue->paid_ns);
    nm_fiber_free(queue->fiber);
    free(queue);
}
