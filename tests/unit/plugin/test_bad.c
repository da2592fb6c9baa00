/* SPDX-License-Identifier: Apache-2.0 */
/* Tests faulty plugins and insecure plugin folders: each fault is reported with its
 * reason, and the agent continues. */
#include "base/clock.h"
#include "plugin/internal.h"
#include "plugin/kinds/controller.h"
#include "plugin_tasks.h"

/* the ABI version of this host, as in error texts */
#define HOST_ABI NOMAD_STR(NOMAD_ABI_MAJOR) "." NOMAD_STR(NOMAD_ABI_MINOR)

static struct plugin_info world_plugin_info(struct world *world, size_t index)
{
    struct plugin_info info;

    assert_true(plugins_info(world->plugins, index, &info));
    return info;
}

/* Loads this faulty plugin, and checks that the error contains the text. */
static void check_rejected(const char *bad, const char *words)
{
    struct world world;
    struct plugin_info info;
    char built[256];

    world_init(&world);
    snprintf(built, sizeof built, NM_BUILD_DIR "/tests/plugins/driver-bad-%s.so", bad);
    world_add(&world, built, "driver-bad.so");
    snprintf(built, sizeof built, "%s/driver-bad.so", world.plugins_dir);
    assert_return_code(chmod(built, 0755), errno); /* the file mode that a linker sets */
    world_start(&world, NULL, 0);
    info = world_plugin_info(&world, 0);
    assert_false(info.running);
    if (!strstr(info.error, words))
        fail_msg("%s: the error is '%s', expected '%s'", bad, info.error, words);
    world_done(&world);
}

static void faulty_plugin_is_rejected_with_a_reason(void **state)
{
    (void)state;
    check_rejected("abi", "was built for ABI " NOMAD_STR(
                              NOMAD_ABI_MAJOR) ".99, but this host supports " HOST_ABI);
    check_rejected("sizes", "offset 4096 is outside of the struct of 8 bytes");
    check_rejected("ops", "a driver plugin must implement start");
    check_rejected("symbol", "undefined symbol: nobody_defines_this");
    check_rejected("load", "the worker process was terminated by SIGABRT");
    check_rejected("default", "task_config.command: the default [1] is invalid");
    check_rejected("init", "this plugin never works");
    check_rejected("none", "the file has no plugin note. Use the macro NOMAD_PLUGIN");
    check_rejected("name", "the name is 'good' in the note, but 'bad' in the descriptor");
}

static void crash_fails_only_the_current_call(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-bad-crash.so", "driver-bad.so");
    world_start(&world, NULL, 0);
    assert_true(world_plugin_info(&world, 0).running);
    task = task_new(&record, &world, "bad", "t1", "{}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, -EPIPE);
    assert_string_equal(record.e.what,
                        "plugin 'bad': the worker process was terminated by "
                        "SIGSEGV; its last output: cannot go on");
    /* the next worker does not know the task, which is not an error */
    driver_task_destroy(task, on_done, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    assert_int_equal(world_plugin_info(&world, 0).restarts, 1);
    world_done(&world);
}

/* After a failed start, the client would start the running task again. */
static void started_task_is_found_after_many_crashes(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;
    char config[128];

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-bad-recover.so",
              "driver-bad.so");
    world_start(&world, NULL, 0);
    snprintf(config, sizeof config, "{\"command\": \"%s/calls\"}", world.dir);
    task = task_new(&record, &world, "bad", "t1", config);
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    assert_int_equal(world_plugin_info(&world, 0).restarts, 5);
    driver_task_destroy(task, on_done, &record);
    wait_done(&record);
    world_done(&world);
}

/* Sets the deadline of the calls from now on. Calls that start a plugin need the default,
 * because they can take long on a busy machine. */
static void world_set_call_time(struct world *world, int64_t ns)
{
    world->plugins->call_ns = ns;
}

static void hung_worker_is_stopped(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-bad-hang.so", "driver-bad.so");
    world_start(&world, NULL, 0);
    task = task_new(&record, &world, "bad", "t1", "{}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    world_set_call_time(&world, 200 * NM_MILLISECOND);
    driver_task_stats(task, on_stats, &record);
    wait_done(&record);
    world_set_call_time(&world, CALL_NS);
    assert_int_equal(record.e.code, -EPIPE);
    assert_non_null(
        strstr(record.e.what, "did not respond to stats within 900ms and was stopped"));
    while (!world_plugin_info(&world, 0).running || world.health != NOMAD_HEALTHY)
        net_loop_run_once(world.loop);
    assert_int_equal(world_plugin_info(&world, 0).restarts, 1);
    /* the driver does not save its state, so the task is lost */
    world_until(&world, &record.lost);
    assert_string_equal(record.e.what, "the driver cannot recover tasks");
    driver_task_free(task);
    world_done(&world);
}

static void call_flag_set(void *flag)
{
    *(bool *)flag = true;
}

/* A task can block a call about itself, by the lock of a file. */
static void one_namespace_does_not_stop_a_shared_worker(void **state)
{
    struct task_record records[2];
    struct driver_task *tasks[2];
    struct world world;
    struct nm_timer timer = { 0 };
    bool is_late = false;
    pid_t worker;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-bad-hang.so", "driver-bad.so");
    world_start(&world, NULL, 0);
    for (int i = 0; i < 2; i++) {
        const char *name = i ? "other" : "team";

        tasks[i] = task_new_in(&records[i], &world, "bad", name, name, "{}");
        driver_task_start(tasks[i], on_start, &records[i]);
        wait_done(&records[i]);
    }
    worker = (pid_t)tasks[0]->plugin->link->pid;
    world_set_call_time(&world, 50 * NM_MILLISECOND);
    driver_task_stats(tasks[0], on_stats, &records[0]);
    world_set_call_time(&world, CALL_NS);
    env_timer(world.plugins->env, &timer, NM_SECOND, call_flag_set, &is_late);
    world_until(&world, &is_late);
    assert_int_equal(kill(worker, 0), 0);
    assert_false(records[0].done);

    /* Late calls of two namespaces show that the driver itself hangs. */
    world_set_call_time(&world, 50 * NM_MILLISECOND);
    driver_task_stats(tasks[1], on_stats, &records[1]);
    world_set_call_time(&world, CALL_NS);
    for (int i = 0; i < 2; i++)
        world_until(&world, &records[i].lost);
    assert_int_equal(world_plugin_info(&world, 0).restarts, 1);
    for (int i = 0; i < 2; i++) {
        wait_done(&records[i]);
        driver_task_free(tasks[i]);
    }
    world_done(&world);
}

static void on_session_ended(const struct nm_error *error, void *arg)
{
    (void)error;
    *(bool *)arg = true;
}

/* Expires the timer of the next ping. */
static void ping_send_now(struct plugin *plugin)
{
    assert_true(plugin->timer.armed);
    env_timer_cancel(plugin->all->env, &plugin->timer);
    plugin->timer.fn(plugin->timer.arg);
}

/* A worker answers pings during a call without a deadline, unless it is frozen. */
static void only_frozen_worker_is_restarted(void **state)
{
    bool has_ended = false;
    const struct controller_options options = { .start = { "{}", "" },
                                                .ended = on_session_ended,
                                                .arg = &has_ended };
    struct plugin *plugin;
    struct world world;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/plugins/controller-dns.so", "controller-dns.so");
    world_start(&world, NULL, 0);
    world.plugins->ping_ns = NM_HOUR;
    plugin = plugins_find(world.plugins, NOMAD_CONTROL, "dns");
    assert_int_equal(controller_session_start(plugin, &options, NM_UNREAD), 0);
    while (plugin->state != PLUGIN_RUNNING || plugin->link->pid <= 0)
        net_loop_run_once(world.loop);
    for (int i = 0; i < 2 * PINGS_UNANSWERED_MAX; i++) {
        ping_send_now(plugin);
        while (plugin->link->unanswered_pings)
            net_loop_run_once(world.loop);
    }
    assert_false(has_ended);

    assert_int_equal(kill((pid_t)plugin->link->pid, SIGSTOP), 0);
    world.plugins->ping_ns = NM_MILLISECOND;
    ping_send_now(plugin);
    world_until(&world, &has_ended);
    assert_string_equal(plugin->error,
                        "the worker process did not respond for 10ms and was stopped");
    while (plugin->state != PLUGIN_RUNNING)
        net_loop_run_once(world.loop);
    assert_int_equal(plugin->restarts, 1);
    world_done(&world);
}

static void worker_above_its_memory_limit_is_restarted(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-bad-hang.so", "driver-bad.so");
    world_start(&world, NULL, 0);
    while (world.health != NOMAD_HEALTHY)
        net_loop_run_once(world.loop);
    plugins_measure(world.plugins);
    assert_true(world_plugin_info(&world, 0).running);
    world.plugins->memory_max = 0;
    plugins_measure(world.plugins);
    while (
        world_plugin_info(&world, 0).running) { /* the launcher reports the pid later */
        net_loop_run_once(world.loop);
        plugins_measure(world.plugins);
    }
    assert_string_equal(world_plugin_info(&world, 0).error,
                        "the worker process exceeded its memory limit of 0 MiB");
    while (!world_plugin_info(&world, 0).running || world.health != NOMAD_HEALTHY)
        net_loop_run_once(world.loop);
    assert_int_equal(world_plugin_info(&world, 0).restarts, 1);
    world_done(&world);
}

/* A command in a task never ends, and the driver ignores the cancellation. Other tasks of
 * the driver are not affected. */
static void hung_command_fails_alone(void **state)
{
    const char *argv[] = { "sleep" };
    nomad_strings command = { 1, argv };
    struct world world;
    struct task_record record, other;
    struct driver_exec_events ev = { on_output, on_end, &record };
    struct driver_task *task, *t2;
    struct driver_exec *exec;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-bad-hang.so", "driver-bad.so");
    world_start(&world, NULL, 0);
    task = task_new(&record, &world, "bad", "t1", "{}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    world_set_call_time(&world, 200 * NM_MILLISECOND);
    exec = driver_task_exec(task, &command, false, 0, &ev);
    driver_exec_cancel(exec);
    world_until(&world, &record.end);
    world_set_call_time(&world, CALL_NS);
    assert_int_equal(record.e.code, -ETIMEDOUT);
    assert_string_equal(record.e.what,
                        "plugin 'bad' did not respond to exec within 200ms");
    t2 = task_new(&other, &world, "bad", "t2", "{}");
    driver_task_start(t2, on_start, &other);
    wait_done(&other);
    assert_int_equal(other.e.code, 0);
    assert_false(record.lost);
    assert_true(world_plugin_info(&world, 0).running &&
                !world_plugin_info(&world, 0).restarts);
    driver_task_free(task);
    driver_task_free(t2);
    world_done(&world);
}

/* The deadline of a signal must not include the time of earlier signals. */
static void worker_gets_one_signal_at_a_time(void **state)
{
    static struct task_record signals[129];
    struct world world;
    struct task_record record;
    struct driver_task *task;
    int sent_count = 0;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-bad-hang.so", "driver-bad.so");
    world_start(&world, NULL, 0);
    task = task_new(&record, &world, "bad", "t1", "{}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    for (size_t i = 0; i < NM_COUNT(signals); i++)
        driver_task_signal(task, "SIGHUP", on_done, &signals[i]);
    NM_LIST_EACH (it, &task->plugin->calls) {
        sent_count +=
            nm_streq(NM_CONTAINER(it, struct plugin_pending_call, item)->name, "signal");
    }
    assert_int_equal(sent_count, 1);
    for (size_t i = 0; i < NM_COUNT(signals); i++) {
        world_until(&world, &signals[i].done);
        assert_int_equal(signals[i].e.code, i < 128 ? -ENOTSUP : -EAGAIN);
    }
    driver_task_free(task);
    world_done(&world);
}

/* All events of a task arrive, but their rate is limited. */
static void rate_of_events_is_limited(void **state)
{
    struct world world;
    struct task_record record;
    struct driver_task *task;
    int64_t began = nm_mono_ns();

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-bad-flood.so", "driver-bad.so");
    world_start(&world, NULL, 0);
    task = task_new(&record, &world, "bad", "t1", "{}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    assert_int_equal(record.events, 1100);
    assert_true(nm_mono_ns() - began >
                /* 1,000 events are free, and then 100 are sent in each second */
                900 * NM_MILLISECOND);
    driver_task_destroy(task, on_done, &record);
    wait_done(&record);
    world_done(&world);
}

static void world_add_file(struct world *world, const char *file, const char *text,
                           unsigned mode)
{
    char path[256];
    int fd;

    snprintf(path, sizeof path, "%s/%s", world->plugins_dir, file);
    fd = open(path, O_WRONLY | O_CREAT, 0600);
    assert_int_equal(write(fd, text, strlen(text)), (ssize_t)strlen(text));
    fchmod(fd, mode);
    close(fd);
}

static void files_that_are_no_plugins_are_reported(void **state)
{
    struct world world;
    char path[256];

    (void)state;
    world_init(&world);
    world_add_file(&world, "a-go-plugin", "#!/bin/sh\n", 0755);
    world_add_file(&world, "b-text.so", "hello", 0644);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-mock.so", "c-writable.so");
    snprintf(path, sizeof path, "%s/c-writable.so", world.plugins_dir);
    chmod(path, 0666);
    snprintf(path, sizeof path, "%s/d-link.so", world.plugins_dir);
    assert_int_equal(symlink("c-writable.so", path), 0);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-mock.so", "e-good.so");
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-mock.so", "f-again.so");
    world_add_file(&world, "g.la", "dlname='e-good.so'\n", 0644);
    world_start(&world, NULL, 0);
    assert_string_equal(
        world_plugin_info(&world, 0).error,
        "this program is not a plugin, or cannot run: it exited with code 0 before it "
        "printed its address");
    assert_string_equal(world_plugin_info(&world, 1).error,
                        "the file is not a shared object");
    assert_non_null(
        strstr(world_plugin_info(&world, 2).error, "is writable by all users"));
    assert_non_null(strstr(world_plugin_info(&world, 3).error, "symbolic link"));
    assert_true(world_plugin_info(&world, 4).running);
    assert_non_null(strstr(world_plugin_info(&world, 5).error, "was found first"));
    assert_false(plugins_info(world.plugins, 6, &(struct plugin_info){ 0 }));
    world_done(&world);
}

static void plugin_folder_must_not_be_writable_by_all(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-mock.so", "driver-mock.so");
    chmod(world.plugins_dir, 0777);
    world_start(&world, NULL, 0);
    assert_non_null(strstr(world_plugin_info(&world, 0).error,
                           "is writable by all users (mode 0777)"));
    assert_null(plugins_find(world.plugins, NOMAD_DRIVER, "mock_driver"));
    world_done(&world);
}

/* The dynamic loader would not run a program whose library is an empty file, so this one
 * must not be loaded. */
static void libraries_in_the_plugin_folder_are_not_loaded(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-mock.so", "driver-mock.so");
    world_add_file(&world, "libjansson.so.4", "", 0755);
    setenv("LD_LIBRARY_PATH", world.plugins_dir, true);
    setenv("LTDL_LIBRARY_PATH", world.plugins_dir, true);
    world_start(&world, NULL, 0);
    assert_true(world_plugin_info(&world, 0).running);
    assert_int_equal(world_plugin_info(&world, 0).restarts, 0);
    unsetenv("LD_LIBRARY_PATH");
    unsetenv("LTDL_LIBRARY_PATH");
    world_done(&world);
}

static void settings_file_of_a_plugin_is_read(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-hello.so", "driver-hello.so");
    world_add_file(&world, "hello.cfg", "enabled = false;\n", 0644);
    world_start(&world, NULL, 0);
    assert_int_equal(world.health, NOMAD_UNDETECTED);
    world_done(&world);

    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-hello.so", "driver-hello.so");
    world_add_file(&world, "hello.cfg", "enabeld = false;\n", 0644);
    world_start(&world, NULL, 0);
    assert_non_null(strstr(world_plugin_info(&world, 0).error,
                           "'enabeld' is not known here; did you mean 'enabled'?"));
    world_done(&world);
}

static void reload_retries_failed_plugins(void **state)
{
    struct world world;
    char path[256];

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-hello.so", "driver-hello.so");
    world_add_file(&world, "hello.cfg", "enabeld = true;\n", 0644);
    chmod(world.plugins_dir, 0777);
    world_start(&world, NULL, 0);
    assert_string_equal(world_plugin_info(&world, 0).path, world.plugins_dir);
    chmod(world.plugins_dir, 0755);
    plugins_reload(world.plugins, NULL, 0);
    while (!strstr(world_plugin_info(&world, 0).error, "enabeld"))
        net_loop_run_once(world.loop);
    snprintf(path, sizeof path, "%s/hello.cfg", world.plugins_dir);
    assert_int_equal(unlink(path), 0);
    plugins_reload(world.plugins, NULL, 0);
    while (!world_plugin_info(&world, 0).running)
        net_loop_run_once(world.loop);
    assert_false(plugins_info(world.plugins, 1, &(struct plugin_info){ 0 }));
    world_done(&world);
}

static void reload_finds_new_plugins(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    world_start(&world, NULL, 0);
    assert_false(plugins_info(world.plugins, 0, &(struct plugin_info){ 0 }));
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-mock.so", "driver-mock.so");
    plugins_reload(world.plugins, NULL, 0);
    plugins_reload(world.plugins, NULL, 0); /* the same file is not loaded again */
    while (world.prints < 1)
        net_loop_run_once(world.loop);
    assert_int_equal(world.health, NOMAD_HEALTHY);
    assert_false(plugins_info(world.plugins, 1, &(struct plugin_info){ 0 }));
    world_done(&world);
}

/* The agent checks the configuration of a task without calling the plugin. */
static void task_config_is_checked_without_the_plugin(void **state)
{
    struct world world;
    struct nm_arena *arena = nm_arena_new();
    struct nm_value *value;
    struct nm_error error = { 0 };
    struct plugin *plugin;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-hello.so", "driver-hello.so");
    world_start(&world, NULL, 0);
    plugin = plugins_find(world.plugins, NOMAD_DRIVER, "hello");
    assert_int_equal(nm_value_from_json(arena, "{\"command\":\"x\",\"args\":[\"a\"]}", 28,
                                        &value, NM_UNREAD),
                     0);
    assert_int_equal(plugin_check_config(plugin, value, arena, &error), 0);
    assert_int_equal(nm_value_from_json(arena, "{\"command\":\"x\",\"args\":true}", 27,
                                        &value, NM_UNREAD),
                     0);
    assert_true(plugin_check_config(plugin, value, arena, &error) < 0);
    assert_string_equal(error.where, "config.args");
    nm_arena_unref(arena);
    world_done(&world);
}

/* Blocks with a label have the form of a parsed job file. Missing members get their
 * defaults. */
static void labeled_blocks_are_decoded(void **state)
{
    static const char json[] =
        "{\"run_for\": \"30s\", \"speed\": 2.5, \"echo\": {\"a\": [1, true]}, \"file\": ["
        "{\"a.txt\": [{\"text\": \"one\"}]}, {\"b.txt\": [{\"text\": \"two\", \"mode\": "
        "384}]}]}";
    struct world world;
    struct task_record record;
    struct driver_task *task;
    struct stat st;
    char path[256], text[64] = "";
    int fd;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/tests/plugins/driver-mock.so", "driver-mock.so");
    world_start(&world, NULL, 0);
    task = task_new(&record, &world, "mock_driver", "t1", json);
    snprintf(path, sizeof path, "%s/a1/web/local", world.alloc);
    mkdir(path, 0755);
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    if (record.e.code)
        fail_msg("%s: %s", record.e.where, record.e.what);
    snprintf(path, sizeof path, "%s/a1/web/local/a.txt", world.alloc);
    assert_return_code(stat(path, &st), errno);
    assert_int_equal(st.st_mode & 0777, 0644);
    snprintf(path, sizeof path, "%s/a1/web/local/b.txt", world.alloc);
    assert_return_code(stat(path, &st), errno);
    assert_int_equal(st.st_mode & 0777, 0600);
    assert_int_equal(st.st_size, 3);
    snprintf(path, sizeof path, "%s/a1/alloc/logs/web.stdout.0", world.alloc);
    fd = open(path, O_RDONLY);
    assert_true(read(fd, text, sizeof text - 1) > 0);
    close(fd);
    assert_string_equal(text, "{\"a\":[1,true]}");
    driver_task_free(task);
    world_done(&world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(faulty_plugin_is_rejected_with_a_reason),
        cmocka_unit_test(started_task_is_found_after_many_crashes),
        cmocka_unit_test(crash_fails_only_the_current_call),
        cmocka_unit_test(hung_worker_is_stopped),
        cmocka_unit_test(one_namespace_does_not_stop_a_shared_worker),
        cmocka_unit_test(only_frozen_worker_is_restarted),
        cmocka_unit_test(worker_above_its_memory_limit_is_restarted),
        cmocka_unit_test(hung_command_fails_alone),
        cmocka_unit_test(worker_gets_one_signal_at_a_time),
        cmocka_unit_test(rate_of_events_is_limited),
        cmocka_unit_test(files_that_are_no_plugins_are_reported),
        cmocka_unit_test(plugin_folder_must_not_be_writable_by_all),
        cmocka_unit_test(libraries_in_the_plugin_folder_are_not_loaded),
        cmocka_unit_test(settings_file_of_a_plugin_is_read),
        cmocka_unit_test(reload_retries_failed_plugins),
        cmocka_unit_test(reload_finds_new_plugins),
        cmocka_unit_test(task_config_is_checked_without_the_plugin),
        cmocka_unit_test(labeled_blocks_are_decoded),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
