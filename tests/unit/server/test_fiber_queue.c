/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the order in which the scheduler's tasks run. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "../../sim/simenv.c"
#include "server/evaluation/fiber_queue.h"

static int64_t clock_ns = NM_HOUR;
static char order[16];

static int64_t clock_read(struct nm_env *env)
{
    (void)env;
    return clock_ns;
}

/* Takes two seconds, and more than one slice. */
static void task_take_time(struct fiber_task *task, const struct sched_pace *pace)
{
    assert_true(pace->pause(pace->arg));
    clock_ns += 2 * NM_SECOND;
    order[strlen(order)] = task->namespace[0];
}

static void task_on_done(struct fiber_task *task)
{
    (void)task;
}

static void busy_namespace_lets_others_pass(void **state)
{
    static const char *const namespaces[] = { "a", "a", "a", "a", "a", "b", "c" };
    struct sim *sim = sim_new(1);
    struct nm_env *env = &sim_node_new(sim, 1)->env;
    struct fiber_queue *queue = fiber_queue_new(env, 0);
    struct fiber_task tasks[NM_COUNT(namespaces)];

    (void)state;
    env->mono = clock_read;
    for (size_t i = 0; i < NM_COUNT(tasks); i++) {
        tasks[i] = (struct fiber_task){ .run = task_take_time,
                                        .done = task_on_done,
                                        .namespace = namespaces[i] };
        assert_false(fiber_queue_run(queue, &tasks[i]));
    }
    while (!fiber_queue_is_idle(queue))
        assert_true(sim_step(sim, INT64_MAX));
    assert_string_equal(order, "aabacaa");
    assert_true(fiber_queue_get_debt(queue, "a") > 0);
    clock_ns += NM_MINUTE;
    assert_int_equal(fiber_queue_get_debt(queue, "a"), 0);
    fiber_queue_free(queue);
    sim_free(sim);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(busy_namespace_lets_others_pass),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
