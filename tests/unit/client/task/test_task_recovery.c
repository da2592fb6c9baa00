/* SPDX-License-Identifier: Apache-2.0 */
/* Tests tasks during a restart of the agent: running tasks are recovered, lost ones start
 * again, and ended ones do not. */
#include "world.h"

#define ALLOC_1 "11111111-0000-4000-8000-000000000001"
#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)

static void running_task_is_recovered(void **state)
{
    struct world *w = *state;
    const struct nm_task_state *s;

    world_start_client(w);
    world_put_tasks(w, ALLOC_1, "service", task_json("t", "{}", ""));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running"));
    world_stop_client(w, false);
    assert_int_equal(fake_stopped, 0);
    nm_unref(nm_map_del(w->reports, ALLOC_1));
    world_start_client(w);
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running"));
    assert_int_equal(fake_recovered, 1);
    assert_int_equal(fake_started, 1);
    s = task_last_state(w, ALLOC_1, "t");
    assert_string_equal(task_event_types(w, ALLOC_1, "t"), "Received,Task Setup,Started");
    assert_int_equal(s->restarts, 0);
    fake_task_end(fake_task_find("t"), 0, 0);
    UNTIL(w, !alloc_has_status(w, ALLOC_1, "running"));
}

static void lost_task_starts_again(void **state)
{
    struct world *w = *state;

    world_start_client(w);
    world_put_tasks(w, ALLOC_1, "service", task_json("t", "{}", ""));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running"));
    world_stop_client(w, false);
    fake_unrecoverable = true;
    world_start_client(w);
    UNTIL(w, fake_started == 2 &&
                 strstr(task_event_types(w, ALLOC_1, "t"), "Failed Restoring Task"));
}

/* Stops the client while the driver is starting a task. */
static void world_stop_during_start(struct world *w)
{
    world_start_client(w);
    world_put_tasks(w, ALLOC_1, "service", task_json("t", "{\"hang\":true}", ""));
    UNTIL(w, fake_started == 1);
    world_stop_client(w, false);
}

static void interrupted_start_is_recovered(void **state)
{
    struct world *w = *state;

    world_stop_during_start(w);
    world_start_client(w);
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running"));
    assert_int_equal(fake_last_state_n, 0);
    assert_int_equal(fake_recovered, 1);
    assert_int_equal(fake_started, 1);
}

static void interrupted_start_is_repeated_if_it_failed(void **state)
{
    struct world *w = *state;

    world_stop_during_start(w);
    fake_unrecoverable = true;
    world_start_client(w);
    UNTIL(w, fake_started == 2);
    assert_int_equal(fake_destroyed, 1);
    assert_null(strstr(task_event_types(w, ALLOC_1, "t"), "Failed Restoring Task"));
}

/* If the client knew that the task has ended, the task does not run again, although the
 * driver cannot find it any more. */
static void ended_task_does_not_run_again(void **state)
{
    struct world *w = *state;

    world_start_client(w);
    world_put_tasks(w, ALLOC_1, "batch", task_json("t", "{}", ""));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running"));
    fake_hold_destroy = true;
    fake_task_end(fake_task_find("t"), 0, 0);
    UNTIL(w, strstr(task_event_types(w, ALLOC_1, "t"), "Terminated"));
    world_stop_client(w, false);
    fake_hold_destroy = false;
    fake_unrecoverable = true;
    world_start_client(w);
    UNTIL(w, alloc_has_status(w, ALLOC_1, "complete"));
    assert_int_equal(fake_started, 1);
    assert_string_equal(task_event_types(w, ALLOC_1, "t"),
                        "Received,Task Setup,Started,Terminated");
}

static void recovery_waits_for_a_slow_driver(void **state)
{
    struct world *w = *state;

    world_start_client(w);
    world_put_tasks(w, ALLOC_1, "service", task_json("t", "{}", ""));
    UNTIL(w, alloc_has_status(w, ALLOC_1, "running"));
    world_stop_client(w, false);
    fake_busy_calls = 1;
    world_start_client(w);
    UNTIL(w, fake_recovered == 1 && alloc_has_status(w, ALLOC_1, "running"));
    assert_int_equal(fake_started, 1);
    assert_int_equal(fake_busy_calls, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(running_task_is_recovered),
        WORLD_TEST(lost_task_starts_again),
        WORLD_TEST(interrupted_start_is_recovered),
        WORLD_TEST(interrupted_start_is_repeated_if_it_failed),
        WORLD_TEST(ended_task_does_not_run_again),
        WORLD_TEST(recovery_waits_for_a_slow_driver),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
