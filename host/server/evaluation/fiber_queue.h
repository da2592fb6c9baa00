/* SPDX-License-Identifier: Apache-2.0 */
/* Runs tasks of the scheduler one after another, a limited amount of work in each loop
 * iteration. A task is a plain function. It runs on a stack of its own (a fiber), and
 * reports regularly how much work it has done (sched_pace).
 *
 * [D1] A task that ends within its first slice ends before fiber_queue_run() returns.
 *
 * [D2] Tasks without a debt run in the order in which they were added. So a task that
 * removes an abandoned plan from the scheduler runs before all later decisions.
 *
 * [D3] A namespace that uses more than half of the time for some seconds gets a debt. Its
 * tasks then wait for all that have less, so that no team can keep the scheduler from the
 * others.
 *
 * All functions run on the loop. */
#ifndef SERVER_EVALUATION_FIBER_QUEUE_H
#define SERVER_EVALUATION_FIBER_QUEUE_H

#include "base/base.h"
#include "base/env.h"
#include "sched/sched.h"

struct fiber_queue;

struct fiber_task {
    void (*run)(struct fiber_task *task, const struct sched_pace *pace);
    void (*done)(struct fiber_task *task); /* called once; may free the task */
    const char
        *namespace;    /* pays for the time [D3], or NULL; valid until the end of run() */
    bool ignores_debt; /* The work of other namespaces waits for this task. */
    bool unwanted;     /* set by the owner of the task: the task must end soon */
    struct nm_list link;
};

/* Creates a queue. `slice` is the number of work units in one loop iteration; 0 means a
 * number that takes less than a millisecond. */
struct fiber_queue *fiber_queue_new(struct nm_env *env, uint32_t slice);
/* Finishes all tasks first. `queue` may be NULL. */
void fiber_queue_free(struct fiber_queue *queue);
/* Runs a task, or queues it if other tasks come first. Returns true if the task has
 * ended; then done() is not called. */
bool fiber_queue_run(struct fiber_queue *queue, struct fiber_task *task);
bool fiber_queue_is_idle(const struct fiber_queue *queue);
/* Returns the debt of a namespace in nanoseconds, which is usually 0 [D3]. */
int64_t fiber_queue_get_debt(const struct fiber_queue *queue, const char *namespace);
/* Marks the running task as unwanted and finishes it, because the state is about to be
 * replaced. */
void fiber_queue_finish_current(struct fiber_queue *queue);

#endif
