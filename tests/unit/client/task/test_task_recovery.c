/* SPDX-License-Identifier: Apache-2.0 */
/* Tests tasks during a restart of the agent: running tasks are recovered, lost ones start
 * again, and ended ones do not. */
#include "world.h"

#include "client/task/task.h"

#define ALLOC_1 "11111111-0000-4000-8000-000000000001"
#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)

static void running_task_is_recovered(void **state)
{
    struct world *world = *state;
    const struct nm_task_state *task_state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    world_stop_client(world, false);
    assert_int_equal(fake_stopped, 0);
    nm_unref(nm_map_del(world->reports, ALLOC_1));
    world_start_client(world);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    assert_int_equal(fake_recovered, 1);
    assert_int_equal(fake_started, 1);
    task_state = task_last_state(world, ALLOC_1, "t");
    assert_string_equal(task_event_types(world, ALLOC_1, "t"),
                        "Received,Task Setup,Started");
    assert_int_equal(task_state->restarts, 0);
    fake_task_end(fake_task_find("t"), 0, 0);
    UNTIL(world, !alloc_has_status(world, ALLOC_1, "running"));
}

static void lost_task_starts_again(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    world_stop_client(world, false);
    fake_unrecoverable = true;
    world_start_client(world);
    UNTIL(world, fake_started == 2 && strstr(task_event_types(world, ALLOC_1, "t"),
                                             "Failed Restoring Task"));
}

/* Stops the client while the driver is starting a task. */
static void world_stop_during_start(struct world *world)
{
    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", task_json("t", "{\"hang\":true}", ""));
    UNTIL(world, fake_started == 1);
    world_stop_client(world, false);
}

static void interrupted_start_is_recovered(void **state)
{
    struct world *world = *state;

    world_stop_during_start(world);
    world_start_client(world);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    assert_int_equal(fake_last_state_n, 0);
    assert_int_equal(fake_recovered, 1);
    assert_int_equal(fake_started, 1);
}

static void interrupted_start_is_repeated_if_it_failed(void **state)
{
    struct world *world = *state;

    world_stop_during_start(world);
    fake_unrecoverable = true;
    world_start_client(world);
    UNTIL(world, fake_started == 2);
    assert_int_equal(fake_destroyed, 1);
    assert_null(strstr(task_event_types(world, ALLOC_1, "t"), "Failed Restoring Task"));
}

/* If the client knew that the task has ended, the task does not run again, although the
 * driver cannot find it any more. */
static void ended_task_does_not_run_again(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    fake_hold_destroy = true;
    fake_task_end(fake_task_find("t"), 0, 0);
    UNTIL(world, strstr(task_event_types(world, ALLOC_1, "t"), "Terminated"));
    world_stop_client(world, false);
    fake_hold_destroy = false;
    fake_unrecoverable = true;
    world_start_client(world);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    assert_int_equal(fake_started, 1);
    assert_string_equal(task_event_types(world, ALLOC_1, "t"),
                        "Received,Task Setup,Started,Terminated");
}

static void recovery_waits_for_a_slow_driver(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    world_stop_client(world, false);
    fake_busy_calls = 1;
    world_start_client(world);
    UNTIL(world, fake_recovered == 1 && alloc_has_status(world, ALLOC_1, "running"));
    assert_int_equal(fake_started, 1);
    assert_int_equal(fake_busy_calls, 0);
}

static void world_run_batch(struct world *world, const char *more)
{
    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch", task_json("t", "{}", more));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
}

static void world_expect_end(struct world *world, const char *status, int64_t code)
{
    const struct nm_task_state *task;
    const struct nm_task_event *event;
    uint32_t i = 0;

    UNTIL(world, fake_started > 1 || alloc_has_status(world, ALLOC_1, status));
    assert_int_equal(fake_started, 1);
    task = task_last_state(world, ALLOC_1, "t");
    do {
        assert_true(i < task->events.n);
        event = task->events.v[i++];
        assert_string_not_equal(event->type, "Killing");
        assert_string_not_equal(event->type, "Restart Signaled");
    } while (!nm_streq(event->type, "Terminated"));
    assert_int_equal(event->exit_code, code);
}

static void lost_batch_work_has_an_unknown_result(void **state)
{
    struct world *world = *state;

    world_run_batch(world, "");
    world_stop_client(world, false);
    fake_unrecoverable = true;
    world_start_client(world);
    world_expect_end(world, "failed", -1);
}

static void batch_work_without_a_driver_has_an_unknown_result(void **state)
{
    struct world *world = *state;

    world_run_batch(world, "");
    world_stop_client(world, false);
    fake_busy_calls = 100;
    world_start_client(world);
    world_speed_up(world, 100);
    world_expect_end(world, "failed", -1);
}

static void exit_with_only_an_error_is_unknown(void **state)
{
    struct nomad_exit exit = { .size = sizeof exit, .error = "connection lost" };
    struct world *world = *state;
    struct driver_task *task;

    world_run_batch(world, "");
    task = fake_task_find("t");
    task->ev.exited(&exit, task->ev.arg);
    world_expect_end(world, "failed", -1);
}

static void interruption_before_a_stop_is_no_success(void **state)
{
    struct nomad_exit exit = { .size = sizeof exit, .interrupted = true };
    struct world *world = *state;
    struct driver_task *task;

    world_run_batch(world, "");
    task = fake_task_find("t");
    task->ev.exited(&exit, task->ev.arg);
    task_runner_kill(task->ev.arg, task_event_new("Killing"));
    world_expect_end(world, "complete", -1);
}

/* The work has finished without the agent, and a request overtakes the report. */
static struct task_runner *world_recover_batch(struct world *world)
{
    world_run_batch(world, "");
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, fake_recovered == 1);
    return client_alloc(world->client, ALLOC_1)->tasks[0];
}

static void stop_does_not_overtake_a_recovered_result(void **state)
{
    task_runner_kill(world_recover_batch(*state), task_event_new("Killing"));
    fake_task_end(fake_task_find("t"), 0, 0);
    world_expect_end(*state, "complete", 0);
}

static void restart_does_not_overtake_a_recovered_result(void **state)
{
    struct task_runner *task = world_recover_batch(*state);

    assert_int_equal(task_runner_restart(task, "new template", false, NM_UNREAD), 0);
    fake_task_end(fake_task_find("t"), 0, 0);
    world_expect_end(*state, "complete", 0);
}

static void work_can_finish_during_its_shutdown_delay(void **state)
{
    struct world *world = *state;

    world_run_batch(world, ",\"ShutdownDelay\":600000000000");
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, strstr(task_event_types(world, ALLOC_1, "t"), "Killing"));
    fake_task_end(fake_task_find("t"), 0, 0);
    world_expect_end(world, "complete", 0);
}

static void unsent_stop_of_an_earlier_agent_interrupts_nothing(void **state)
{
    struct world *world = *state;

    world_run_batch(world, ",\"ShutdownDelay\":600000000000");
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, strstr(task_event_types(world, ALLOC_1, "t"), "Killing"));
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, fake_recovered == 1);
    fake_task_end(fake_task_find("t"), 0, 0);
    world_expect_end(world, "complete", 0);
}

static void stop_of_an_earlier_agent_still_interrupts(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch", task_json("t", "{\"stubborn\":true}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, fake_stopped == 1);
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, fake_recovered == 1);
    fake_task_end(fake_task_find("t"), 0, 0);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    assert_non_null(strstr(task_event_types(world, ALLOC_1, "t"), "Killing,Terminated"));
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
        WORLD_TEST(lost_batch_work_has_an_unknown_result),
        WORLD_TEST(batch_work_without_a_driver_has_an_unknown_result),
        WORLD_TEST(exit_with_only_an_error_is_unknown),
        WORLD_TEST(interruption_before_a_stop_is_no_success),
        WORLD_TEST(stop_does_not_overtake_a_recovered_result),
        WORLD_TEST(restart_does_not_overtake_a_recovered_result),
        WORLD_TEST(work_can_finish_during_its_shutdown_delay),
        WORLD_TEST(unsent_stop_of_an_earlier_agent_interrupts_nothing),
        WORLD_TEST(stop_of_an_earlier_agent_still_interrupts),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
