/* SPDX-License-Identifier: Apache-2.0 */
/* Tests processes that a driver starts with exec_start(): the worker, the launcher and
 * nomad-executor take part. */
#include <signal.h>

#include "plugin_tasks.h"

static void world_init_hello(struct world *world)
{
    world_init(world);
    world_add(world, NM_BUILD_DIR "/tests/plugins/driver-hello.so", "driver-hello.so");
    world_start(world, NULL, 0);
    assert_int_equal(world->health, NOMAD_HEALTHY);
}

static void check_log(struct world *world, const char *name, const char *wanted)
{
    char path[256], text[256] = "";
    int fd;

    snprintf(path, sizeof path, "%s/a1/alloc/logs/%s", world->alloc, name);
    fd = open(path, O_RDONLY);
    assert_true(fd >= 0);
    assert_true(read(fd, text, sizeof text - 1) >= 0);
    close(fd);
    assert_string_equal(text, wanted);
}

static size_t count_executor_folders(struct world *world)
{
    char path[256];
    size_t n = 0;
    DIR *dir;

    snprintf(path, sizeof path, "%s/executor", world->data);
    dir = opendir(path);
    for (struct dirent *entry; dir && (entry = readdir(dir));)
        n += entry->d_name[0] != '.';
    if (dir)
        closedir(dir);
    return n;
}

static struct driver_task *task_start(struct task_record *record, struct world *world,
                                      const char *json)
{
    struct driver_task *task = task_new(record, world, "hello", "t1", json);

    driver_task_start(task, on_start, record);
    wait_done(record);
    if (record->e.code)
        fail_msg("start: %s", record->e.what);
    return task;
}

static void task_destroy(struct task_record *record, struct driver_task *task)
{
    driver_task_destroy(task, on_done, record);
    wait_done(record);
    assert_int_equal(record->e.code, 0);
    assert_int_equal(count_executor_folders(record->world), 0);
}

static void process_runs_and_exits(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;

    (void)state;
    world_init_hello(&world);
    task = task_start(
        &record, &world,
        "{\"command\": \"/bin/sh\", \"args\": [\"-c\", \"echo out $A; echo err "
        ">&2; exit 5\"]}");
    world_until(&world, &record.exited);
    assert_int_equal(record.exit.code, 5);
    check_log(&world, "web.stdout.0", "out b\n");
    check_log(&world, "web.stderr.0", "err\n");
    task_destroy(&record, task);
    world_done(&world);
}

static void failed_start_has_a_reason(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;

    (void)state;
    world_init_hello(&world);
    task =
        task_new(&record, &world, "hello", "t1", "{\"command\": \"/no/such/program\"}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    assert_true(record.e.code < 0);
    assert_non_null(strstr(record.e.what, "/no/such/program"));
    task_destroy(&record, task);
    task = task_new(&record, &world, "hello", "t2", "{}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    assert_string_equal(record.e.what, "'command' is required");
    driver_task_free(task);
    world_done(&world);
}

static void process_can_be_stopped_measured_and_signaled(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;

    (void)state;
    world_init_hello(&world);
    task = task_start(&record, &world,
                      "{\"command\": \"/bin/sh\", \"args\": [\"-c\","
                      "\"while :; do sleep 0.05; done\"]}");
    driver_task_stats(task, on_stats, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    driver_task_signal(task, "SIGCONT", on_done,
                       &record); /* this signal has no effect on a running process */
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    driver_task_stop(task, (nomad_duration){ 5 * NM_SECOND }, "SIGTERM", on_done,
                     &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    world_until(&world, &record.exited);
    assert_int_equal(record.exit.signal, 15);
    task_destroy(&record, task);
    task =
        task_start(&record, &world, "{\"command\": \"/bin/sleep\", \"args\": [\"100\"]}");
    driver_task_signal(task, "SIGNONSENSE", on_done,
                       &record); /* an invalid signal is not sent */
    wait_done(&record);
    assert_int_equal(record.e.code, -EINVAL);
    assert_string_equal(record.e.what, "'SIGNONSENSE' is not a signal");
    driver_task_signal(task, "SIGUSR1", on_done, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    world_until(&world, &record.exited);
    assert_int_equal(record.exit.signal, SIGUSR1);
    task_destroy(&record, task);
    world_done(&world);
}

static void destroy_kills_a_running_process(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;

    (void)state;
    world_init_hello(&world);
    task =
        task_start(&record, &world, "{\"command\": \"/bin/sleep\", \"args\": [\"60\"]}");
    task_destroy(&record, task);
    assert_false(record.exited);
    world_done(&world);
}

static void commands_run_in_the_task(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;
    struct driver_exec_events ev = { on_output, on_end, &record };
    const char *argv[] = { "/bin/sh", "-c", "cat; echo err >&2; exit 3" };
    const char *tty[] = { "/bin/sh", "-c",
                          "stty size; tty >/dev/null && echo terminal; read x" };
    nomad_strings command = { 3, argv }, terminal = { 3, tty };
    struct driver_exec *exec;

    (void)state;
    world_init_hello(&world);
    task =
        task_start(&record, &world, "{\"command\": \"/bin/sleep\", \"args\": [\"60\"]}");
    exec = driver_task_exec(task, &command, false, 0, &ev);
    driver_exec_input(exec, "in\n", 3);
    driver_exec_input(exec, NULL, 0);
    world_until(&world, &record.end);
    assert_int_equal(record.e.code, 0);
    assert_int_equal(record.exit.code, 3);
    assert_non_null(strstr(record.out, "in\n"));
    assert_non_null(strstr(record.out, "err\n"));
    record.end = false;
    record.out[0] = '\0';
    exec = driver_task_exec(task, &terminal, true, 0, &ev);
    /* Read the output before the command ends: the kernel may discard the last output of
     * a session leader. */
    while (!strstr(record.out, "terminal") && !record.end)
        net_loop_run_once(world.loop);
    assert_false(record.end);
    driver_exec_input(exec, "\n", 1);
    world_until(&world, &record.end);
    assert_int_equal(record.exit.code, 0);
    record.end = false;
    argv[2] = "sleep 60";
    exec = driver_task_exec(task, &command, false, 0, &ev);
    driver_exec_cancel(exec);
    world_until(&world, &record.end);
    record.end = false;
    exec = driver_task_exec(task, &command, false, 100 * NM_MILLISECOND, &ev);
    world_until(&world, &record.end);
    assert_int_equal(record.e.code, -ETIMEDOUT);
    task_destroy(&record, task);
    world_done(&world);
}

/* The worker receives this input faster than its driver reads it. */
static void long_input_arrives_completely(void **state)
{
    const char *argv[] = { "/bin/sh", "-c",
                           "test \"$(cksum)\" = \"$(seq 500000 | cksum)\"" };
    _cleanup_(nm_buf_done) struct nm_buf input = { 0 };
    nomad_strings command = { 3, argv };
    struct task_record record;
    struct driver_exec_events events = { on_output, on_end, &record };
    struct driver_task *task;
    struct driver_exec *exec;
    struct world world;

    (void)state;
    for (int i = 1; i <= 500000; i++)
        nm_buf_printf(&input, "%d\n", i);
    world_init_hello(&world);
    task =
        task_start(&record, &world, "{\"command\": \"/bin/sleep\", \"args\": [\"60\"]}");
    exec = driver_task_exec(task, &command, false, 0, &events);
    driver_exec_input(exec, input.p, input.n);
    driver_exec_input(exec, NULL, 0);
    world_until(&world, &record.end);
    assert_int_equal(record.e.code, 0);
    assert_int_equal(record.exit.code, 0);
    assert_int_equal(record.exit.signal, 0);
    assert_string_equal(record.out, "");
    task_destroy(&record, task);
    world_done(&world);
}

/* After a restart of the agent, the same process is still supervised. */
static void process_is_recovered_after_an_agent_restart(void **state)
{
    struct world world;
    struct task_record record, s2;
    struct driver_task *task;

    (void)state;
    world_init_hello(&world);
    task = task_start(
        &record, &world,
        "{\"command\": \"/bin/sh\", \"args\": [\"-c\", \"while ! [ -e go ]; do "
        "sleep 0.02; done; exit 9\"]}");
    driver_task_free(task);
    world_stop(&world);
    world_start(&world, NULL, 0);
    task = task_new(&s2, &world, "hello", "t1", "{\"command\": \"/bin/sh\"}");
    driver_task_recover(task, record.state, record.state_n, on_done, &s2);
    wait_done(&s2);
    if (s2.e.code)
        fail_msg("recover: %s", s2.e.what);
    assert_false(s2.exited);
    {
        char path[256];
        snprintf(path, sizeof path, "%s/a1/web/go", world.alloc);
        close(open(path, O_WRONLY | O_CREAT, 0644));
    }
    world_until(&world, &s2.exited);
    assert_int_equal(s2.exit.code, 9);
    task_destroy(&s2, task);
    world_done(&world);
}

/* If the agent was killed before it received the result of the start, it knows only the
 * ID of the task. */
static void process_is_recovered_by_its_id(void **state)
{
    char path[192];
    struct world world;
    struct task_record record;
    struct driver_task *task;

    (void)state;
    world_init_hello(&world);
    task = task_new(&record, &world, "hello", "t1", "{\"command\": \"/bin/sh\"}");
    driver_task_recover(task, NULL, 0, on_done, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, -ENOENT); /* the task was never started */
    task_destroy(&record, task);
    task = task_new(&record, &world, "hello", "t1", "{\"command\": \"/bin/sh\"}");
    snprintf(path, sizeof path, "%s/executor", world.data);
    (void)mkdir(path, 0700);
    snprintf(path, sizeof path, "%s/executor/t1-%d.0", world.data, (int)getpid());
    /* the launcher was killed before it started the executor */
    assert_int_equal(mkdir(path, 0700), 0);
    driver_task_recover(task, NULL, 0, on_done, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, -ENOENT);
    task_destroy(&record, task);
    task = task_start(
        &record, &world,
        "{\"command\": \"/bin/sh\", \"args\": [\"-c\", \"trap 'exit 9' TERM; while :; do "
        "sleep 0.02; done\"]}");
    driver_task_free(task);
    world_stop(&world);
    world_start(&world, NULL, 0);
    task = task_new(&record, &world, "hello", "t1", "{\"command\": \"/bin/sh\"}");
    driver_task_recover(task, NULL, 0, on_done, &record);
    wait_done(&record);
    if (record.e.code)
        fail_msg("recover: %s", record.e.what);
    driver_task_stats(task, on_stats, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    driver_task_stop(task, (nomad_duration){ 5 * NM_SECOND }, "SIGTERM", on_done,
                     &record);
    wait_done(&record);
    world_until(&world, &record.exited);
    assert_int_equal(count_executor_folders(&world), 1);
    task_destroy(&record, task);
    world_done(&world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(process_runs_and_exits),
        cmocka_unit_test(failed_start_has_a_reason),
        cmocka_unit_test(process_can_be_stopped_measured_and_signaled),
        cmocka_unit_test(destroy_kills_a_running_process),
        cmocka_unit_test(commands_run_in_the_task),
        cmocka_unit_test(long_input_arrives_completely),
        cmocka_unit_test(process_is_recovered_after_an_agent_restart),
        cmocka_unit_test(process_is_recovered_by_its_id),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
