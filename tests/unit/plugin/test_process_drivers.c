/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the drivers raw_exec and exec with all processes that take part: plugin worker,
 * launcher, executor, and program. */
#include <poll.h>
#include <signal.h>

#include "base/clock.h"
#include "common/task/proc_stat.h"
#include "executor/state.h"
#include "plugin/protocol.h"
#include "plugin_tasks.h"

#include "../as_root.h"

static void world_init_drivers(struct world *world, const char *raw, const char *exec,
                               struct nm_arena *arena)
{
    struct plugin_settings settings[2] = { { .name = "raw_exec" }, { .name = "exec" } };
    struct nm_value *value;

    world_init(world);
    if (raw) {
        world_add(world, NM_BUILD_DIR "/plugins/driver-raw_exec.so",
                  "driver-raw_exec.so");
        assert_int_equal(nm_value_from_json(arena, raw, strlen(raw), &value, NM_UNREAD),
                         0);
        settings[0].config = value;
    }
    if (exec) {
        world_add(world, NM_BUILD_DIR "/plugins/driver-exec.so", "driver-exec.so");
        assert_int_equal(nm_value_from_json(arena, exec, strlen(exec), &value, NM_UNREAD),
                         0);
        settings[1].config = value;
    }
    world_start(world, settings, 2);
}

static void check_log(struct world *world, const char *name, const char *wanted)
{
    char path[256], text[1024] = "";
    int fd;

    snprintf(path, sizeof path, "%s/a1/alloc/logs/%s", world->alloc, name);
    fd = open(path, O_RDONLY);
    assert_true(fd >= 0);
    assert_true(read(fd, text, sizeof text - 1) >= 0);
    close(fd);
    assert_string_equal(text, wanted);
}

static void check_start_fails(struct world *world, const char *driver, const char *json,
                              const char *why)
{
    struct task_record record;
    struct driver_task *task = task_new(&record, world, driver, "t9", json);

    driver_task_start(task, on_start, &record);
    wait_done(&record);
    assert_true(record.e.code < 0);
    if (!strstr(record.e.what, why))
        fail_msg("the error is '%s', expected '%s'", record.e.what, why);
    driver_task_destroy(task, on_done, &record);
    wait_done(&record);
}

static struct nomad_exit task_run(struct world *world, const char *driver,
                                  const char *json)
{
    struct task_record record;
    struct driver_task *task = task_new(&record, world, driver, "t1", json);

    driver_task_start(task, on_start, &record);
    wait_done(&record);
    if (record.e.code)
        fail_msg("start: %s", record.e.what);
    world_until(world, &record.exited);
    driver_task_destroy(task, on_done, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    return record.exit;
}

static void raw_exec_is_disabled_by_default(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct world world;

    (void)state;
    world_init_drivers(&world, "{}", NULL, arena);
    assert_int_equal(world.health, NOMAD_UNDETECTED);
    assert_non_null(strstr(world.description, "disabled: "));
    /* the text says how to enable the driver */
    assert_non_null(strstr(world.description, "enabled = true"));
    assert_string_equal(world.attrs, "");
    /* The driver also rejects tasks that are placed on this node nevertheless
     * (CVE-2019-15928). */
    check_start_fails(&world, "raw_exec", "{\"command\": \"sh\"}", "disabled: ");
    world_done(&world);
    nm_arena_free(arena);
}

static void raw_exec_runs_a_program(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct world world;

    (void)state;
    world_init_drivers(&world,
                       "{\"enabled\": true, \"denied_envvars\": [\"SECRET*\", \"A\"]}",
                       NULL, arena);
    assert_int_equal(world.health, NOMAD_HEALTHY);
    assert_string_equal(world.attrs, "driver.raw_exec=1;");
    assert_int_equal(
        task_run(&world, "raw_exec",
                 "{\"command\": \"sh\", \"args\": [\"-c\", \"echo a=$A; basename $PWD; "
                 "exit 4\"]}")
            .code,
        4);
    check_log(&world, "web.stdout.0", "a=\nweb\n");
    check_start_fails(&world, "raw_exec", "{\"command\": \"nothing-like-it\"}",
                      "exec: \"nothing-like-it\": executable file not found in $PATH");
    check_start_fails(&world, "raw_exec", "{\"command\": \"sh\", \"work_dir\": \"tmp\"}",
                      "work_dir must be absolute but got relative path \"tmp\"");
    check_start_fails(&world, "raw_exec", "{\"command\": \"sh\", \"oom_score_adj\": -5}",
                      "oom_score_adj must be");
    check_start_fails(
        &world, "raw_exec",
        "{\"command\": \"sh\", \"cgroup_v1_override\": {\"memory\": \"a\"}, "
        "\"cgroup_v2_override\": \"b\"}",
        "only one of");
    world_done(&world);
    nm_arena_free(arena);
}

static void raw_exec_reports_a_group_of_the_other_version(void **state)
{
    bool has_v2 = access("/sys/fs/cgroup/cgroup.controllers", F_OK) == 0;
    struct nm_arena *arena = nm_arena_new();
    struct task_record record;
    struct driver_task *task;
    struct world world;

    (void)state;
    world_init_drivers(&world, "{\"enabled\": true}", NULL, arena);
    task = task_new(
        &record, &world, "raw_exec", "t1",
        has_v2 ? "{\"command\": \"true\", \"cgroup_v1_override\": {\"memory\": \"a\"}}"
               : "{\"command\": \"true\", \"cgroup_v2_override\": \"a\"}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    world_until(&world, &record.exited);
    assert_non_null(strstr(record.event, has_v2 ? "cgroup_v1_override has no effect"
                                                : "cgroup_v2_override has no effect"));
    driver_task_destroy(task, on_done, &record);
    wait_done(&record);
    world_done(&world);
    nm_arena_free(arena);
}

static void as_root_denied_users_cannot_run_tasks(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct world world;

    (void)state;
    world_init_drivers(&world, "{\"enabled\": true, \"denied_host_uids\": \"5-7, 0\"}",
                       "{\"denied_host_gids\": \"65534\"}", arena);
    check_start_fails(
        &world, "raw_exec", "{\"command\": \"sh\"}",
        "running as uid 0 is disallowed (denied_host_uids of the agent's plugin "
        "\"raw_exec\")");
    check_start_fails(
        &world, "exec", "{\"command\": \"sh\"}",
        "running as gid 65534 is disallowed (denied_host_gids of the agent's plugin "
        "\"exec\")");
    world_done(&world);
    world_init_drivers(&world, "{\"enabled\": true, \"denied_host_gids\": \"0-3\"}",
                       "{\"denied_host_uids\": \"65534\"}", arena);
    check_start_fails(&world, "raw_exec", "{\"command\": \"sh\"}",
                      "running as gid 0 is disallowed (denied_host_gids");
    check_start_fails(&world, "exec", "{\"command\": \"sh\"}",
                      "running as uid 65534 is disallowed (denied_host_uids");
    world_done(&world);
    nm_arena_free(arena);
}

static void as_root_exec_isolates_its_task(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct world world;

    (void)state;
    world_init_drivers(&world, NULL, "{}", arena);
    if (world.health != NOMAD_HEALTHY)
        fail_msg("the driver exec cannot be used: %s", world.description);
    assert_string_equal(world.attrs, "driver.exec=1;");
    assert_int_equal(
        task_run(&world, "exec",
                 "{\"command\": \"/bin/sh\", \"cap_drop\": [\"all\"], \"args\": [\"-c\", "
                 "\"id -u; pwd; ls -d /alloc/logs; cat /proc/1/comm; "
                 "grep CapEff /proc/self/status\"]}")
            .code,
        0);
    check_log(&world, "web.stdout.0",
              "65534\n/\n/alloc/logs\nsh\nCapEff:\t0000000000000000\n");
    /* By default, a task has the capabilities of a container except net_raw, with which
     * it could answer for the addresses of other tasks (CVE-2021-32575). */
    assert_int_equal(
        task_run(&world, "exec",
                 "{\"command\": \"/bin/sh\", \"args\": [\"-c\", \"[ $((0x$(grep "
                 "CapEff /proc/self/status | cut -f2) >> 13 & 1)) = 0 ]\"]}")
            .code,
        0);
    check_start_fails(
        &world, "exec",
        "{\"command\": \"sh\", \"cap_add\": [\"net_admin\", \"CAP_CHOWN\"]}",
        "driver does not allow the following capabilities: net_admin (allow_caps of");
    check_start_fails(&world, "exec", "{\"command\": \"sh\", \"pid_mode\": \"mine\"}",
                      "pid_mode must be \"private\" or \"host\", got \"mine\"");
    check_start_fails(&world, "exec",
                      "{\"command\": \"sh\", \"pid_mode\": \"${unknown}\"}",
                      "pid_mode must be");
    world_done(&world);
    nm_arena_free(arena);
}

/* With `hardened = true`, a job cannot choose to see the processes of the node, because
 * it could read secrets of other tasks in /proc. The default of the operator can still
 * allow it. */
static void as_root_hardened_driver_keeps_tasks_private(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct world world;

    (void)state;
    world_init_drivers(&world, NULL,
                       "{\"hardened\": true, \"default_ipc_mode\": \"host\"}", arena);
    check_start_fails(&world, "exec", "{\"command\": \"sh\", \"pid_mode\": \"host\"}",
                      "pid_mode = \"host\" is not allowed");
    assert_int_equal(task_run(&world, "exec",
                              "{\"command\": \"/bin/sh\", \"ipc_mode\": \"host\", "
                              "\"args\": [\"-c\", \"true\"]}")
                         .code,
                     0);
    world_done(&world);
    nm_arena_free(arena);
}

/* Measures a running task, runs a command in it, and stops it. */
static void check_running_task(struct world *world, const char *driver, const char *who)
{
    const char *argv[] = { "sh", "-c", "id -u; exit 6" };
    nomad_strings command = { 3, argv };
    struct driver_exec_events ev = { on_output, on_end, NULL };
    struct driver_task *task;
    struct task_record record;

    task = task_new(&record, world, driver, "t1",
                    "{\"command\": \"sleep\", \"args\": [\"60\"]}");
    ev.arg = &record;
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    if (record.e.code)
        fail_msg("start: %s", record.e.what);
    driver_task_stats(task, on_stats, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    (void)driver_task_exec(task, &command, false, 0, &ev);
    world_until(world, &record.end);
    assert_int_equal(record.e.code, 0);
    assert_int_equal(record.exit.code, 6);
    assert_string_equal(record.out, who);
    driver_task_stop(task, (nomad_duration){ 10 * NM_MILLISECOND }, "SIGTERM", on_done,
                     &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
    world_until(world, &record.exited);
    driver_task_destroy(task, on_done, &record);
    wait_done(&record);
    assert_int_equal(record.e.code, 0);
}

static void running_task_can_be_controlled(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    char own[32];
    struct world world;

    (void)state;
    world_init_drivers(&world, "{\"enabled\": true}", NULL, arena);
    snprintf(own, sizeof own, "%u\n", geteuid());
    check_running_task(&world, "raw_exec", own);
    world_done(&world);
    nm_arena_free(arena);
}

static void as_root_isolated_task_can_be_controlled(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct world world;

    (void)state;
    world_init_drivers(&world, NULL, "{}", arena);
    check_running_task(&world, "exec", "65534\n");
    world_done(&world);
    nm_arena_free(arena);
}

/* If the supervisor of a task is killed, the task is killed, too. The exit is reported
 * with its reason, and no files remain. */
static void end_of_the_supervisor_ends_the_task(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct driver_task *task;
    struct world world;
    struct task_record record;
    char path[512] = "", text[128];
    long long pid = 0;
    bool gone = false;
    DIR *dir;
    FILE *file;

    (void)state;
    world_init_drivers(&world, "{\"enabled\": true}", NULL, arena);
    task = task_new(&record, &world, "raw_exec", "t1",
                    "{\"command\": \"sh\", \"args\": [\"-c\", \"sleep 60 & wait\"]}");
    driver_task_start(task, on_start, &record);
    wait_done(&record);
    snprintf(text, sizeof text, "%s/executor", world.data);
    dir = opendir(text);
    for (struct dirent *entry; (entry = readdir(dir));)
        if (entry->d_name[0] != '.')
            snprintf(path, sizeof path, "%s/%s/state", text, entry->d_name);
    closedir(dir);
    file = fopen(path, "r");
    assert_int_equal(fscanf(file, "%lld", &pid), 1);
    fclose(file);
    assert_return_code(kill((pid_t)pid, SIGKILL), errno);
    world_until(&world, &record.exited);
    assert_int_equal(record.exit.code, 137);
    driver_task_destroy(task, on_done, &record);
    wait_done(&record);
    *strrchr(path, '/') = 0;
    for (int i = 0; i < 12000 && !gone; i++) {
        gone = access(path, F_OK) < 0;
        if (!gone)
            poll(NULL, 0, 5);
    }
    assert_true(gone);
    world_done(&world);
    nm_arena_free(arena);
}

/* ---- killed helper processes ------------------------------------------------------- */
/* Returns a child process with this name, or 0 if there is none at the moment. */
static pid_t process_find_child(pid_t parent, const char *name)
{
    DIR *dir = opendir("/proc");
    pid_t found = 0;

    for (struct dirent *entry; (entry = readdir(dir)) && !found;) {
        struct proc_stat st;
        char path[64], text[64];
        int64_t pid;

        if (nm_parse_i64(entry->d_name, &pid) < 0 || proc_read_stat(pid, &st) < 0 ||
            st.parent != parent || st.state == 'Z')
            continue;
        snprintf(path, sizeof path, "/proc/%lld/comm", (long long)pid);
        if (file_read(AT_FDCWD, path, text, sizeof text) > 0 && nm_has_prefix(text, name))
            found = (pid_t)pid;
    }
    closedir(dir);
    return found;
}

#define STARTS 24

/* Starts many tasks while the launcher and the worker are killed repeatedly. Each task
 * must run exactly once, and the next worker must find it. */
static void starts_survive_killed_helper_processes(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct task_record s[STARTS];
    struct driver_task *t[STARTS];
    struct nm_rng rng;
    struct world world;
    struct nm_env *env;
    uint64_t seed = (uint64_t)nm_now_ns();
    int killed = 0;

    (void)state;
    print_message("seed %llu\n", (unsigned long long)seed);
    nm_rng_seed(&rng, seed);
    world_init_drivers(&world, "{\"enabled\": true}", NULL, arena);
    env = net_loop_env(world.loop);
    for (int i = 0; i < STARTS; i++) {
        char id[32], json[200];

        snprintf(id, sizeof id, "k%d", i);
        snprintf(json, sizeof json,
                 "{\"command\": \"sh\", \"args\": [\"-c\", \"echo ran >> ../runs.%d; "
                 "exec sleep 600\"]}",
                 i);
        t[i] = task_new(&s[i], &world, "raw_exec", id, json);
        driver_task_start(t[i], on_start, &s[i]);
    }
    for (int i = 0; i < STARTS; i++) {
        pid_t launcher = process_find_child(getpid(), "nomad-launcher");
        pid_t worker = launcher ? process_find_child(launcher, "raw_exec") : 0;
        int64_t until = env_mono(env) + (int64_t)nm_rng_below(&rng, 300) * NM_MILLISECOND;

        if (killed < 4 && (i % 2 ? worker : launcher)) {
            kill(i % 2 ? worker : launcher, SIGKILL);
            killed++;
        }
        world_guard(&world);
        while (killed < 4 && env_mono(env) < until)
            net_loop_run_once(world.loop);
        wait_done(&s[i]);
        if (s[i].e.code)
            fail_msg("start %d: %s", i, s[i].e.what);
    }
    for (int i = 0; i < STARTS; i++) {
        char name[64];

        driver_task_stats(t[i], on_stats, &s[i]);
        wait_done(&s[i]);
        if (s[i].e.code || s[i].exited || s[i].lost)
            fail_msg("task %d: exited %d (%lld, signal %lld), lost %d: %s (%s)", i,
                     s[i].exited, (long long)s[i].exit.code, (long long)s[i].exit.signal,
                     s[i].lost, s[i].e.what, nm_s(s[i].exit.error));
        snprintf(name, sizeof name, "../../runs.%d", i);
        check_log(&world, name, "ran\n");
    }
    /* in this test, all tasks can share one control group, so the end of one task can
     * kill all of them */
    for (int i = 0; i < STARTS; i++) {
        driver_task_destroy(t[i], on_done, &s[i]);
        wait_done(&s[i]);
        assert_int_equal(s[i].e.code, 0);
    }
    world_done(&world);
    nm_arena_free(arena);
}

/* The task fits into a message to the driver. The driver's request for the process does
 * not fit, because each `false` becomes a text. */
static void huge_request_of_a_driver_fails_only_its_task(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const size_t length = PW_FRAME_MAX - 8000;
    struct nm_buf json = { 0 };
    struct world world;

    (void)state;
    world_init_drivers(&world, "{\"enabled\":true}", NULL, arena);
    nm_buf_puts(&json, "{\"command\":\"/bin/true\",\"args\":[");
    for (int i = 0; i < 4000; i++)
        nm_buf_puts(&json, "false,");
    nm_buf_putc(&json, '"');
    nm_buf_reserve(&json, length);
    memset(json.p + json.n, 'a', length);
    json.n += length;
    nm_buf_puts(&json, "\"]}");
    check_start_fails(&world, "raw_exec", nm_buf_cstr(&json), "request to the agent");
    nm_buf_done(&json);
    assert_int_equal(task_run(&world, "raw_exec", "{\"command\":\"/bin/true\"}").code, 0);
    world_done(&world);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(raw_exec_is_disabled_by_default),
        cmocka_unit_test(raw_exec_runs_a_program),
        cmocka_unit_test(raw_exec_reports_a_group_of_the_other_version),
        cmocka_unit_test(as_root_denied_users_cannot_run_tasks),
        cmocka_unit_test(as_root_exec_isolates_its_task),
        cmocka_unit_test(as_root_hardened_driver_keeps_tasks_private),
        cmocka_unit_test(running_task_can_be_controlled),
        cmocka_unit_test(as_root_isolated_task_can_be_controlled),
        cmocka_unit_test(end_of_the_supervisor_ends_the_task),
        cmocka_unit_test(starts_survive_killed_helper_processes),
        cmocka_unit_test(huge_request_of_a_driver_fails_only_its_task),
    };

    cases_select(argc, argv);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
