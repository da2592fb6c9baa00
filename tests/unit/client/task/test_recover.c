/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the recovery of running tasks whose driver does not answer for some minutes after
 * a restart of the agent. */
#include "world.h"

#define ALLOC_1 "11111111-0000-4000-8000-000000000001"
/* longer than the client waits for a task on this machine */
#define UNAVAILABLE_SECONDS 100

static void world_run_task(struct world *world, uint32_t isolation)
{
    world_start_client(world);
    world->client->plugins->driver.isolation = isolation;
    world_put_alloc(world,
                    alloc_new(ALLOC_1, "service",
                              "{\"Name\":\"g\",\"Count\":1,\"Tasks\":[{\"Name\":\"t\","
                              "\"Driver\":\"fake\",\"Config\":{}}]}"));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    assert_int_equal(fake_started, 1);
}

/* Runs a task and restarts the client. Its driver is not available at first. */
static void world_restart_without_driver(struct world *world)
{
    world_run_task(world, NOMAD_FS_NONE);
    world_stop_client(world, false);
    fake_busy_calls = UNAVAILABLE_SECONDS;
    world_start_client(world);
    world_speed_up(world, 100);
}

/* A task on another machine may still run, so no second copy must start. */
static void task_on_another_machine_is_never_started_twice(void **state)
{
    struct world *world = *state;

    fake_flags = NOMAD_RUNS_ELSEWHERE;
    world_restart_without_driver(world);
    UNTIL(world, fake_recovered == 1 && alloc_has_status(world, ALLOC_1, "running"));
    assert_int_equal(fake_started, 1);
    assert_int_equal(fake_busy_calls, 0);
}

static void stop_on_another_machine_is_never_abandoned(void **state)
{
    struct world *world = *state;

    fake_flags = NOMAD_RUNS_ELSEWHERE;
    world_run_task(world, NOMAD_FS_NONE);
    fake_busy_calls = 6; /* more than the attempts for a task on this machine */
    world_speed_up(world, 200);
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    assert_int_equal(fake_stopped, 7);
}

static void stop_of_container_is_never_abandoned(void **state)
{
    struct world *world = *state;

    world_run_task(world, NOMAD_FS_IMAGE);
    fake_busy_calls = 6;
    world_speed_up(world, 200);
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    assert_int_equal(fake_stopped, 7);
}

static void check_stop_waits_for_driver(struct world *world, uint32_t isolation)
{
    world_run_task(world, isolation);
    world_stop_client(world, false);
    fake_missing_lookups = 200;
    world_set_desired_status(world, ALLOC_1, "stop");
    world_start_client(world);
    world_speed_up(world, 100);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    assert_int_equal(fake_recovered, 1);
    assert_int_equal(fake_stopped, 1);
}

static void container_waits_for_its_missing_driver(void **state)
{
    check_stop_waits_for_driver(*state, NOMAD_FS_IMAGE);
}

static void pod_waits_for_its_missing_driver(void **state)
{
    fake_flags = NOMAD_RUNS_ELSEWHERE;
    check_stop_waits_for_driver(*state, NOMAD_FS_NONE);
}

static void container_waits_for_an_answer_of_its_driver(void **state)
{
    struct world *world = *state;

    world_run_task(world, NOMAD_FS_IMAGE);
    world_stop_client(world, false);
    fake_rejected_configs = 4;
    fake_crashed_recoveries = 2;
    world_start_client(world);
    world_speed_up(world, 100);
    UNTIL(world, fake_recovered || fake_destroyed || fake_started > 1);
    assert_int_equal(fake_recovered, 1);
}

static void unreachable_local_task_is_started_again(void **state)
{
    struct world *world = *state;
    uint64_t index;

    world_restart_without_driver(world);
    /* The servers hold back their list, so that no start precedes the driver's return. */
    index = world->index;
    world->index = 0;
    UNTIL(world, strstr(task_event_types(world, ALLOC_1, "t"), "Failed Restoring Task"));
    assert_null(strstr(task_event_types(world, ALLOC_1, "t"), "Failed Validation"));
    UNTIL(world, world->held);
    assert_false(world->client->synced.contacted);
    fake_busy_calls = 0;
    world->index = index;
    world_answer_waiting_query(world);
    UNTIL(world, fake_started == 2);
    assert_int_equal(fake_recovered, 0);
}

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(task_on_another_machine_is_never_started_twice),
        WORLD_TEST(stop_on_another_machine_is_never_abandoned),
        WORLD_TEST(stop_of_container_is_never_abandoned),
        WORLD_TEST(container_waits_for_its_missing_driver),
        WORLD_TEST(pod_waits_for_its_missing_driver),
        WORLD_TEST(container_waits_for_an_answer_of_its_driver),
        WORLD_TEST(unreachable_local_task_is_started_again),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
