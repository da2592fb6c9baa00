/* SPDX-License-Identifier: Apache-2.0 */
/* Tests processes that a driver starts with exec_start(): the worker, the launcher and
 * nomad-executor take part. */
#include <signal.h>

#include "net/net.h"
#include "plugin/plugin.h"
#include "plugin/internal.h"
#include "plugin/worker/worker.h"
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

/* ---- limits of unread input -------------------------------------------------------- */
#define INPUT_MAX (8u << 20)

static char zeros[INPUT_MAX];

/* A task with two commands that do not read their input. */
struct unread_input {
    struct world world;
    struct task_record task_record, records[2];
    struct driver_task *task;
    struct driver_exec *execs[2];
};

static void unread_init(struct unread_input *test)
{
    world_init_hello(&test->world);
    test->world.plugins->input_max = INPUT_MAX;
    test->task = task_start(&test->task_record, &test->world,
                            "{\"command\": \"/bin/sleep\", \"args\": [\"600\"]}");
}

static void unread_start_commands(struct unread_input *test)
{
    nomad_strings command = { 2, (const char *[]){ "/bin/sleep", "600" } };

    for (int i = 0; i < 2; i++) {
        struct driver_exec_events events = { on_output, on_end, &test->records[i] };

        test->execs[i] = driver_task_exec(test->task, &command, false, 0, &events);
    }
}

/* Checks that only the first command ends with an error, and frees the test. */
static void unread_done(struct unread_input *test, const char *reason)
{
    world_until(&test->world, &test->records[0].end);
    assert_int_equal(test->records[0].e.code, -ENOBUFS);
    assert_non_null(strstr(test->records[0].e.what, reason));
    assert_false(test->records[1].end);
    driver_exec_cancel(test->execs[1]);
    world_until(&test->world, &test->records[1].end);
    assert_int_not_equal(test->records[1].e.code, -ENOBUFS);
    task_destroy(&test->task_record, test->task);
    world_done(&test->world);
}

static void largest_unread_input_ends_its_command(void **state)
{
    struct unread_input test = { 0 };

    (void)state;
    unread_init(&test);
    unread_start_commands(&test);
    driver_exec_input(test.execs[0], zeros, INPUT_MAX / 8 * 7);
    driver_exec_input(test.execs[1], zeros, INPUT_MAX / 16 * 7);
    unread_done(&test, "input is unread");
}

static void short_inputs_count_with_their_overhead(void **state)
{
    struct unread_input test = { 0 };
    struct pw_header header = { .type = PW_INPUT, .length = INPUT_MAX / 2 };
    struct driver_exec_events events = { on_output, on_end, &test.records[0] };
    nomad_strings command = { 2, (const char *[]){ "/bin/sleep", "600" } };

    (void)state;
    unread_init(&test);
    driver_task_exec(test.task, &command, false, 0, &events);
    while (nm_list_empty(&test.task->plugin->runs))
        net_loop_run_once(test.world.loop);
    /* The worker would join short inputs. Its first request has started the task. */
    header.id = 2;
    for (size_t i = 0; i < INPUT_MAX / 128; i++) {
        supervise_stream(test.task->plugin, &header, (const uint8_t *)zeros);
        header.length = 1;
    }
    events.arg = &test.records[1];
    test.execs[1] = driver_task_exec(test.task, &command, false, 0, &events);
    unread_done(&test, "input is unread");
}

static void queue_to_a_stalled_worker_is_limited(void **state)
{
    struct unread_input test = { 0 };
    const struct plugin_link *link;
    size_t bytes;

    (void)state;
    unread_init(&test);
    unread_start_commands(&test);
    link = test.task->plugin->link;
    assert_int_equal(kill((pid_t)link->pid, SIGSTOP), 0);
    for (size_t i = 0; i < INPUT_MAX / 128; i++) {
        driver_exec_input(test.execs[0], zeros, 1);
        driver_exec_resize(test.execs[0], 24, 80);
        driver_exec_input(test.execs[1], NULL, 0);
    }
    bytes = net_backlog_memory(link->conn);
    assert_int_equal(kill((pid_t)link->pid, SIGCONT), 0);
    assert_in_range(bytes, INPUT_MAX, INPUT_MAX + 4096);
    unread_done(&test, "waits for plugin 'hello'");
}

static void queue_to_the_next_worker_is_limited(void **state)
{
    struct unread_input test = { 0 };

    (void)state;
    unread_init(&test);
    plugin_restart(test.task->plugin, "test");
    unread_start_commands(&test);
    driver_exec_input(test.execs[0], zeros, INPUT_MAX);
    driver_exec_input(test.execs[0], zeros, 1);
    unread_done(&test, "waits for plugin 'hello'");
}

static void command_waits_for_the_recovery_of_its_task(void **state)
{
    nomad_strings command = { 1, (const char *[]){ "/bin/true" } };
    _cleanup_(nm_buf_done) struct nm_buf config = { 0 };
    struct task_record started = { 0 }, record = { 0 };
    struct driver_exec_events events = { on_output, on_end, &record };
    struct driver_task *task;
    struct world world;

    (void)state;
    /* The next worker needs some time to decode these arguments. */
    nm_buf_puts(&config,
                "{\"command\": \"/bin/sh\", \"args\": [\"-c\", \"exec sleep 600\"");
    for (int i = 0; i < 20000; i++)
        nm_buf_puts(&config, ", \"a\"");
    nm_buf_puts(&config, "]}");
    world_init_hello(&world);
    task = task_start(&started, &world, nm_buf_cstr(&config));
    plugin_restart(task->plugin, "test");
    (void)driver_task_exec(task, &command, false, 0, &events);
    world_until(&world, &record.end);
    assert_string_equal(record.e.what, "");
    task_destroy(&started, task);
    world_done(&world);
}

static void streams_of_a_worker_share_a_limit(void **state)
{
    struct worker_stream *small = stream_new(NULL, 1), *large = stream_new(NULL, 2);
    char data[100];

    (void)state;
    small->next = large;
    stream_add_input(large, zeros, 70);
    assert_int_equal(stream_read(large, data, 10), 10);
    stream_add_input(small, zeros, 40);
    streams_limit_input(small, 100);
    assert_int_equal(stream_check_result(large, 0), 0);
    stream_add_input(small, zeros, 1);
    streams_limit_input(small, 100);
    stream_add_input(large, zeros, 1);
    assert_int_equal(large->in.cap, 0);
    assert_int_equal(stream_read(large, data, sizeof data), -ECANCELED);
    assert_int_equal(stream_check_result(large, 0), -ENOBUFS);
    assert_int_equal(stream_read(small, data, sizeof data), 41);
    assert_int_equal(stream_check_result(small, 0), 0);
    assert_true(small->in.cap < 41);
    stream_free(small);
    stream_free(large);
}

/* ---- flow control ------------------------------------------------------------------ */
static struct flow {
    size_t sent, received;
    bool is_paused;
} flow;

static void flow_on_output(int stream, const void *data, size_t size, void *arg)
{
    (void)stream, (void)data, (void)arg;
    flow.received += size;
}

static void flow_on_pause(bool pause, void *arg)
{
    (void)arg;
    flow.is_paused = pause;
}

static void flow_send(struct driver_exec *exec)
{
    for (; !flow.is_paused && flow.sent < INPUT_MAX; flow.sent += 10000)
        driver_exec_input(exec, zeros, 10000);
}

/* Starts a command whose output pauses. Sends input while the worker runs other commands,
 * and checks that both directions have stopped. */
static struct driver_exec *flow_start(struct unread_input *test, const char *script)
{
    nomad_strings command = { 3, (const char *[]){ "/bin/sh", "-c", script } };
    nomad_strings other = { 1, (const char *[]){ "/bin/true" } };
    struct driver_exec_events events = { flow_on_output, on_end, &test->records[0] };
    struct driver_exec *exec;

    flow = (struct flow){ 0 };
    unread_init(test);
    exec = driver_task_exec(test->task, &command, false, 0, &events);
    driver_exec_on_input_pause(exec, flow_on_pause);
    driver_exec_pause_output(exec, true);
    events.arg = &test->records[1];
    for (int i = 0; i < 20; i++) {
        flow_send(exec);
        test->records[1].end = false;
        driver_task_exec(test->task, &other, false, 0, &events);
        world_until(&test->world, &test->records[1].end);
    }
    assert_true(flow.sent < 3u << 20);
    assert_true(flow.received <= PW_WINDOW + PW_CHUNK);
    return exec;
}

static void paused_command_loses_no_data(void **state)
{
    struct unread_input test = { 0 };
    struct driver_exec *exec = flow_start(&test, "cat");

    (void)state;
    driver_exec_pause_output(exec, false);
    for (; flow.sent < INPUT_MAX; flow_send(exec))
        net_loop_run_once(test.world.loop);
    driver_exec_input(exec, NULL, 0);
    world_until(&test.world, &test.records[0].end);
    assert_int_equal(flow.received, flow.sent);
    task_destroy(&test.task_record, test.task);
    world_done(&test.world);
}

static void short_inputs_pause_their_sender(void **state)
{
    struct unread_input test = { 0 };
    struct pw_header header = { .type = PW_INPUT, .id = 2, .length = 1 };
    struct driver_exec_events events = { flow_on_output, on_end, &test.records[0] };
    nomad_strings command = { 1, (const char *[]){ "/bin/cat" } };
    struct driver_exec *exec;

    (void)state;
    flow = (struct flow){ 0 };
    unread_init(&test);
    exec = driver_task_exec(test.task, &command, false, 0, &events);
    driver_exec_on_input_pause(exec, flow_on_pause);
    while (nm_list_empty(&test.task->plugin->runs))
        net_loop_run_once(test.world.loop);
    /* The loop does not run, so the pipes become full. */
    for (; !flow.is_paused && flow.sent < NET_HIGH; flow.sent++)
        supervise_stream(test.task->plugin, &header, (const uint8_t *)zeros);
    assert_true(flow.sent < NET_HIGH);
    while (flow.is_paused)
        net_loop_run_once(test.world.loop);
    driver_exec_input(exec, NULL, 0);
    world_until(&test.world, &test.records[0].end);
    assert_int_equal(flow.received, flow.sent);
    task_destroy(&test.task_record, test.task);
    world_done(&test.world);
}

static void paused_command_does_not_delay_a_destroy(void **state)
{
    const char *scripts[] = { "yes", "sleep 600" };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(scripts); i++) {
        struct unread_input test = { 0 };

        flow_start(&test, scripts[i]);
        task_destroy(&test.task_record, test.task);
        assert_true(test.records[0].end);
        world_done(&test.world);
    }
}

/* The owner of a command holds references, for which a stopping agent waits. */
static void command_ends_when_its_task_is_freed(void **state)
{
    struct unread_input test = { 0 };

    (void)state;
    flow_start(&test, "cat");
    driver_task_free(test.task);
    assert_true(test.records[0].end);
    world_stop(&test.world);
    world_start(&test.world, NULL, 0);
    test.task = task_new(&test.task_record, &test.world, "hello", "t1",
                         "{\"command\": \"/bin/sh\"}");
    driver_task_recover(test.task, NULL, 0, on_done, &test.task_record);
    wait_done(&test.task_record);
    task_destroy(&test.task_record, test.task);
    world_done(&test.world);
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
    driver_task_free(task);
    world_stop(&world);
    world_start(&world, NULL, 0);
    task = task_new(&record, &world, "hello", "t1", "{\"command\": \"/bin/sh\"}");
    driver_task_recover(task, "corrupt", 7, on_done, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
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

/* Only a timeout or a cancellation ends the wait for a background process. */
static void output_after_the_exit_arrives(void **state)
{
    const char *argv[] = { "/bin/sh", "-c", "exec 3<&0; cat <&3 &" };
    nomad_strings command = { 3, argv };
    struct unread_input test = { 0 };
    struct task_record records[3] = { 0 };
    struct driver_exec *execs[3];
    enum { WAITING, CANCELED, TIMED };

    (void)state;
    unread_init(&test);
    for (int i = WAITING; i <= TIMED; i++)
        execs[i] = driver_task_exec(
            test.task, &command, false, i == TIMED ? NM_MINUTE : 0,
            &(struct driver_exec_events){ on_output, on_end, &records[i] });
    world_until(&test.world, &records[TIMED].end);
    assert_int_equal(records[TIMED].e.code, 0);
    assert_false(records[CANCELED].end);
    driver_exec_cancel(execs[CANCELED]);
    world_until(&test.world, &records[CANCELED].end);
    assert_false(records[WAITING].end);
    driver_exec_input(execs[WAITING], "late", 4);
    driver_exec_input(execs[WAITING], NULL, 0);
    world_until(&test.world, &records[WAITING].end);
    assert_int_equal(records[WAITING].e.code, 0);
    assert_string_equal(records[WAITING].out, "late");
    task_destroy(&test.task_record, test.task);
    world_done(&test.world);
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
        cmocka_unit_test(largest_unread_input_ends_its_command),
        cmocka_unit_test(short_inputs_count_with_their_overhead),
        cmocka_unit_test(queue_to_a_stalled_worker_is_limited),
        cmocka_unit_test(queue_to_the_next_worker_is_limited),
        cmocka_unit_test(command_waits_for_the_recovery_of_its_task),
        cmocka_unit_test(streams_of_a_worker_share_a_limit),
        cmocka_unit_test(paused_command_loses_no_data),
        cmocka_unit_test(output_after_the_exit_arrives),
        cmocka_unit_test(short_inputs_pause_their_sender),
        cmocka_unit_test(paused_command_does_not_delay_a_destroy),
        cmocka_unit_test(command_ends_when_its_task_is_freed),
        cmocka_unit_test(process_is_recovered_after_an_agent_restart),
        cmocka_unit_test(process_is_recovered_by_its_id),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
