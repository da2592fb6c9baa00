/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the life of a task with driver-mock, in a worker process and inline. */
#include <glob.h>

#include "plugin_tasks.h"

static void world_init_mock(struct world *world, const char *isolation)
{
    struct plugin_settings set = { .name = "mock_driver", .isolation = isolation };

    world_init(world);
    world_add(world, NM_BUILD_DIR "/tests/plugins/driver-mock.so", "driver-mock.so");
    world_start(world, &set, 1);
    assert_int_equal(world->health, NOMAD_HEALTHY);
    assert_string_equal(world->attrs, "driver.mock_driver=1;");
}

static void check_task_life(const char *isolation)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;
    struct plugin_info info;
    char path[256], text[32] = "";
    int fd;

    world_init_mock(&world, isolation);
    assert_true(plugins_info(world.plugins, 0, &info));
    assert_true(info.running);
    assert_int_equal(info.inline_, !strcmp(isolation, "inline"));
    task = task_new(
        &record, &world, "mock_driver", "t1",
        "{\"run_for\": \"30s\", \"exit_code\": 3, \"stdout_string\": \"hello\\n\","
        "\"driver_ip\": \"10.1.2.3\"}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    assert_string_equal(record.ip, "10.1.2.3");
    assert_true(record.state_n > 0);
    driver_task_stats(task, on_stats, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    driver_task_signal(task, "SIGHUP", on_done, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    driver_task_stop(task, (nomad_duration){ NM_SECOND }, "", on_done, &record);
    world_until(&world, &record.exited);
    assert_int_equal(record.exit.code, 3);
    world_until(&world, &record.done);
    record.done = false;
    driver_task_destroy(task, on_done, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    snprintf(path, sizeof path, "%s/a1/alloc/logs/web.stdout.0", world.alloc);
    fd = open(path, O_RDONLY);
    assert_true(fd >= 0);
    assert_int_equal(read(fd, text, sizeof text), 6);
    assert_string_equal(text, "hello\n");
    close(fd);
    world_done(&world);
}

static void task_runs_in_a_worker(void **state)
{
    (void)state;
    check_task_life("worker");
}

static void task_runs_inline(void **state)
{
    (void)state;
    check_task_life("inline");
}

static void exit_is_reported_after_the_start(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;

    (void)state;
    world_init_mock(&world, "worker");
    task = task_new(&record, &world, "mock_driver", "t1", "{\"exit_signal\": 9}");
    driver_task_start(task, on_start, &record);
    world_until(&world, &record.exited);
    assert_true(record.done); /* the start is reported before the exit */
    assert_int_equal(record.exit.signal, 9);
    driver_task_free(task);
    world_done(&world);
}

static void start_fails_with_a_reason(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;

    (void)state;
    world_init_mock(&world, "worker");
    task = task_new(&record, &world, "mock_driver", "t1",
                    "{\"start_error\": \"no luck\", \"start_error_recoverable\": true}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, -EAGAIN);
    assert_string_equal(record.e.what, "no luck");
    driver_task_destroy(task, on_done, &record);
    wait_done(&record);
    task = task_new(&record, &world, "mock_driver", "t2", "{\"run_fro\": \"1s\"}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, -EINVAL);
    assert_non_null(strstr(record.e.what, "did you mean 'run_for'?"));
    assert_string_equal(record.e.where, "config");
    driver_task_free(task);
    world_done(&world);
}

static void new_worker_recovers_the_task(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;
    struct plugin_info info;

    (void)state;
    world_init_mock(&world, "worker");
    task = task_new(&record, &world, "mock_driver", "t1",
                    "{\"run_for\": \"30s\", \"plugin_exit_after\": \"500ms\"}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    while (!plugins_info(world.plugins, 0, &info) || !info.running ||
           info.restarts != 1 || world.health != NOMAD_HEALTHY)
        net_loop_run_once(world.loop);
    driver_task_stats(task, on_stats, &record); /* the new worker knows the task */
    wait_done(&record);
    assert_false(record.lost);
    driver_task_free(task);
    world_done(&world);
}

static void freed_handle_answers_pending_queries(void **state)
{
    struct world world;
    struct task_record record, stats, signal;
    struct driver_task *task;

    (void)state;
    world_init_mock(&world, "worker");
    task = task_new(&record, &world, "mock_driver", "t1", "{\"run_for\": \"30s\"}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    stats = signal = record;
    driver_task_stats(task, on_stats, &stats);
    driver_task_signal(task, "SIGHUP", on_done, &signal);
    driver_task_free(task);
    assert_int_equal(stats.e.code, -ECANCELED);
    assert_int_equal(signal.e.code, -ECANCELED);
    world_done(&world);
}

static void restarted_agent_recovers_the_task(void **state)
{
    struct world world;
    struct task_record record, s2;
    struct driver_task *task;

    (void)state;
    world_init_mock(&world, "worker");
    task = task_new(&record, &world, "mock_driver", "t1",
                    "{\"run_for\": \"300ms\", \"exit_code\": 7}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    driver_task_free(task);
    world_stop(&world);
    world_start(&world, NULL, 0);
    /* A rejected configuration says nothing about the task. */
    task = task_new(&s2, &world, "mock_driver", "t1", "{\"of_another_version\": 1}");
    driver_task_recover(task, record.state, record.state_n, on_done, &s2);
    wait_done(&s2);
    assert_int_equal(s2.e.code, -EAGAIN);
    driver_task_free(task);
    task = task_new(&s2, &world, "mock_driver", "t1",
                    "{\"run_for\": \"300ms\", \"exit_code\": 7}");
    driver_task_recover(task, record.state, record.state_n, on_done, &s2);
    wait_done(&s2);
    assert_int_equal(s2.e.code, 0);
    world_until(&world, &s2.exited);
    assert_int_equal(s2.exit.code, 7);
    driver_task_free(task);
    task = task_new(&s2, &world, "mock_driver", "t2", "{}");
    driver_task_recover(task, "garbage", 7, on_done, &s2);
    wait_done(&s2);
    assert_int_equal(s2.e.code, -NM_ECORRUPT);
    driver_task_free(task);
    world_done(&world);
}

/* On SIGHUP, a worker with the new settings replaces the old one, and recovers its
 * tasks. */
static void new_settings_restart_the_worker_not_the_tasks(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_value *value = nm_value_map(arena);
    struct plugin_settings set = { .name = "mock_driver", .isolation = "worker" };
    struct plugin_info info;
    struct world world;
    struct task_record record;
    struct driver_task *task;
    char path[256];

    (void)state;
    world_init_mock(&world, "worker");
    task = task_new(&record, &world, "mock_driver", "t1", "{\"run_for\": \"30s\"}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    plugins_reload(world.plugins, &set, 1);
    assert_true(plugins_info(world.plugins, 0, &info));
    assert_true(info.running && !info.restarts); /* the settings have not changed */

    nm_value_put(arena, value, "fs_isolation", nm_value_str(arena, "none"));
    set.config = value;
    plugins_reload(world.plugins, &set, 1);
    assert_true(plugins_info(world.plugins, 0, &info) && !info.running);
    driver_task_stats(task, on_stats, &record); /* waits for the new worker */
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    assert_true(plugins_info(world.plugins, 0, &info));
    assert_true(info.running && info.restarts == 1);
    assert_false(record.exited || record.lost);

    snprintf(path, sizeof path, "%s/driver-mock.so", world.plugins_dir);
    assert_int_equal(unlink(path), 0);
    plugins_reload(world.plugins, &set, 1);
    assert_true(plugins_info(world.plugins, 0, &info) && !info.running);
    assert_string_equal(info.error, "the plugin file was removed");
    assert_false(record.exited || record.lost);
    driver_task_free(task);
    nm_arena_unref(arena);
    world_done(&world);
}

static void command_does_not_block_other_calls(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;
    struct driver_exec_events ev = { on_output, on_end, &record };
    const char *argv[] = { "cat" };
    nomad_strings command = { 1, argv };
    struct driver_exec *exec;

    (void)state;
    world_init_mock(&world, "worker");
    task = task_new(&record, &world, "mock_driver", "t1",
                    "{\"run_for\": \"30s\", \"exec_command\": {\"exit_code\": 4,"
                    "\"stdout_string\": \"hi \"}}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    exec = driver_task_exec(task, &command, false, 0, &ev);
    driver_exec_input(exec, "there", 5);
    driver_task_stats(task, on_stats,
                      &record); /* does not wait for the running command */
    wait_done(&record);
    driver_exec_input(exec, NULL, 0);
    world_until(&world, &record.end);
    assert_int_equal(record.e.code, 0);
    assert_int_equal(record.exit.code, 4);
    assert_string_equal(record.out, "hi there");
    record.end = false;
    exec = driver_task_exec(task, &command, true, 0, &ev);
    driver_exec_resize(exec, 40, 100);
    driver_exec_cancel(exec);
    world_until(&world, &record.end);
    record.end = false;
    exec = driver_task_exec(task, &command, false, 0, &ev);
    driver_task_destroy(task, on_done, &record); /* cancels the command first */
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    world_done(&world);
}

static void slow_start_does_not_block_other_tasks(void **state)
{
    struct world world;
    struct task_record slow, quick, stop;
    struct driver_task *a, *b;

    (void)state;
    world_init_mock(&world, "worker");
    a = task_new(&slow, &world, "mock_driver", "t1",
                 "{\"run_for\": \"30s\", \"start_block_for\": \"20s\"}");
    b = task_new(&quick, &world, "mock_driver", "t2", "{\"run_for\": \"30s\"}");
    driver_task_start(a, on_start, &slow);
    driver_task_start(b, on_start, &quick);
    wait_done(&quick);
    assert_false(slow.done);
    stop = (struct task_record){ .world = &world };
    driver_task_stop(a, (nomad_duration){ NM_SECOND }, "", on_done,
                     &stop); /* cancels the start */
    wait_done(&stop);
    assert_int_equal(stop.e.code, -ESRCH);
    assert_int_equal(slow.e.code, -ECANCELED);
    driver_task_free(a);
    driver_task_free(b);
    world_done(&world);
}

static size_t count_descriptors(void)
{
    glob_t found;
    size_t count;

    assert_int_equal(glob("/proc/self/fd/*", 0, NULL, &found), 0);
    count = found.gl_pathc;
    globfree(&found);
    return count;
}

static void on_network(const struct nm_error *error, const char *path, void *is_done)
{
    (void)path;
    assert_null(error);
    *(bool *)is_done = true;
}

static void network_calls_keep_no_descriptors(void **state)
{
    const size_t rounds = 20;
    struct world world;
    struct plugin *driver;
    size_t before;

    (void)state;
    world_init_mock(&world, "inline");
    driver = plugins_find(world.plugins, NOMAD_DRIVER, "mock_driver");
    before = count_descriptors();
    for (size_t i = 0; i < rounds; i++) {
        bool is_done = false;

        driver_network_remove(driver, "old");
        driver_network_create(driver, "new", "", on_network, &is_done);
        world_until(&world, &is_done);
    }
    assert_in_range(count_descriptors(), 0, before + rounds / 2);
    world_done(&world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(task_runs_in_a_worker),
        cmocka_unit_test(task_runs_inline),
        cmocka_unit_test(exit_is_reported_after_the_start),
        cmocka_unit_test(start_fails_with_a_reason),
        cmocka_unit_test(new_worker_recovers_the_task),
        cmocka_unit_test(freed_handle_answers_pending_queries),
        cmocka_unit_test(restarted_agent_recovers_the_task),
        cmocka_unit_test(new_settings_restart_the_worker_not_the_tasks),
        cmocka_unit_test(command_does_not_block_other_calls),
        cmocka_unit_test(slow_start_does_not_block_other_tasks),
        cmocka_unit_test(network_calls_keep_no_descriptors),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
