/* SPDX-License-Identifier: Apache-2.0 */
/* Tasks with the real launcher and the real executor, without isolation, as the raw_exec
 * driver uses them. */
#include "fixture.h"

#include "common/task/proc_stat.h"

static void exit_code_is_returned(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec = shell_spec("exit 7");
    struct control_exit exit;

    task_must_start(fixture, &spec);
    exit = task_wait_exit(fixture);
    assert_int_equal(exit.code, 7);
    assert_int_equal(exit.signal, 0);
    assert_false(exit.oom);
    assert_true(exit.at_ns > 0);
    assert_string_equal(exit.error, "");
    task_forget(fixture);
}

static void output_goes_to_rotated_files(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec =
        shell_spec("echo $GREETING; echo $PWD >&2; i=0; while [ $i -lt 300 ]; do "
                   "echo 0123456789012345678901234567890123456789; i=$((i+1)); "
                   "done");
    struct stat st;
    char path[256];

    REQUEST_OK(fixture, mkdir, "a1/alloc/logs", 0777, "");
    spec.log_dir = "a1/alloc/logs";
    spec.log_name = "web";
    spec.log_files_max = 2;
    spec.log_file_bytes = 5000;
    spec.cwd = "/tmp";
    task_must_start(fixture, &spec);
    task_wait_exit(fixture);
    assert_string_equal(alloc_file_text(fixture, "a1/alloc/logs/web.stderr.0"), "/tmp\n");
    /* 6 + 300 * 41 bytes in whole lines: files 0 to 2, of which the first was deleted. */
    snprintf(path, sizeof path, "%s/a1/alloc/logs/web.stdout.0", fixture->alloc);
    assert_int_equal(stat(path, &st), -1);
    snprintf(path, sizeof path, "%s/a1/alloc/logs/web.stdout.1", fixture->alloc);
    assert_return_code(stat(path, &st), errno);
    assert_true(st.st_size > 5000 - 41 && st.st_size <= 5000 && st.st_size % 41 == 0);
    assert_int_equal(strlen(alloc_file_text(fixture, "a1/alloc/logs/web.stdout.2")) % 41,
                     0);
    task_forget(fixture);
}

/* Tasks can write in the log folder. The executor neither follows links that replace it
 * nor writes to files that a task has placed there (CVE-2026-6959). */
static void log_files_are_not_written_through_links(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec = shell_spec("echo text");
    char path[256], victim[256];

    REQUEST_OK(fixture, mkdir, "a1/alloc", 0777, "");
    REQUEST_OK(fixture, mkdir, "elsewhere", 0777, "");
    REQUEST_OK(fixture, write, "victim", "kept", 4, 0666, "");
    snprintf(path, sizeof path, "%s/a1/alloc/logs", fixture->alloc);
    assert_return_code(symlink("../../elsewhere", path), errno);
    spec.log_dir = "a1/alloc/logs";
    spec.log_name = "web";
    assert_true(task_start(fixture, &spec) < 0);
    assert_non_null(strstr(fixture->error, "cannot open the log folder"));
    assert_return_code(unlink(path), errno);
    REQUEST_OK(fixture, mkdir, "a1/alloc/logs", 0777, "");
    snprintf(victim, sizeof victim, "%s/victim", fixture->alloc);
    snprintf(path, sizeof path, "%s/a1/alloc/logs/web.stdout.0", fixture->alloc);
    assert_return_code(symlink(victim, path), errno);
    task_must_start(fixture, &spec);
    assert_int_equal(task_wait_exit(fixture).code, 0);
    task_forget(fixture);
    assert_string_equal(alloc_file_text(fixture, "victim"), "kept");
    assert_string_equal(alloc_file_text(fixture, "a1/alloc/logs/web.stdout.1"), "text\n");
}

static void start_errors_have_reasons(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec = shell_spec("");
    struct stat st;

    spec.command = "no-such-program";
    assert_int_equal(task_start(fixture, &spec), -ENOENT);
    assert_string_equal(fixture->error,
                        "exec: \"no-such-program\": executable file not found in $PATH");
    assert_int_equal(stat(fixture->folder, &st), -1);
    spec.command = "/no/such/program";
    assert_int_equal(task_start(fixture, &spec), -ENOENT);
    assert_string_equal(fixture->error,
                        "fork/exec /no/such/program: no such file or directory");
    spec.command = "/etc/passwd";
    assert_int_equal(task_start(fixture, &spec), -EACCES);
    assert_string_equal(fixture->error, "fork/exec /etc/passwd: permission denied");
    spec = shell_spec("");
    spec.cwd = "/no/such/folder";
    assert_int_equal(task_start(fixture, &spec), -ENOENT);
    assert_string_equal(fixture->error,
                        "cannot enter the working directory '/no/such/folder': "
                        "No such file or directory");
    spec = shell_spec("");
    spec.user = "nobody-of-that-name";
    assert_int_equal(task_start(fixture, &spec), -ENOENT);
    assert_string_equal(fixture->error, "unknown user nobody-of-that-name");
}

/* Downloaded and rendered programs need not be executable if they belong to the task. */
static void name_is_found_in_the_task_folder_first(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec = shell_spec("");
    char own[200], path[260];
    struct stat st;

    REQUEST_OK(fixture, mkdir, "a1/web/local", 0777, "");
    REQUEST_OK(fixture, write, "a1/web/local/sh", "#!/bin/sh\nexit 42\n", 18, 0644, "");
    snprintf(own, sizeof own, "%s/a1/web/local", fixture->alloc);
    snprintf(path, sizeof path, "%s/sh", own);
    spec.search = (nomad_strings)STRINGS(own);
    spec.command = "sh";
    assert_int_equal(task_start(fixture, &spec), -EACCES);
    spec.own_dir = "a2";
    assert_int_equal(task_start(fixture, &spec), -EACCES);
    spec.own_dir = "a1";
    task_must_start(fixture, &spec);
    assert_int_equal(task_wait_exit(fixture).code, 42);
    task_forget(fixture);
    assert_int_equal(stat(path, &st), 0);
    assert_int_equal(st.st_mode & 07777, 0755);
}

static void task_can_be_signaled_and_stopped(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec =
        shell_spec("trap 'echo usr1' USR1; trap 'echo term; exit 3' TERM; "
                   "echo up; while :; do sleep 0.05; done");
    struct control_event ev;
    int64_t end = nm_mono_ns() + WAIT_MS * NM_MILLISECOND;

    REQUEST_OK(fixture, mkdir, "a1/logs", 0777, "");
    spec.log_dir = "a1/logs";
    spec.log_name = "web";
    task_must_start(fixture, &spec);
    while (!strstr(alloc_file_text(fixture, "a1/logs/web.stdout.0"), "up"))
        assert_true(nm_mono_ns() < end);
    assert_true(control_signal(fixture->control, SIGUSR1) > 0);
    ev = task_wait_event(fixture, CONTROL_DONE);
    assert_int_equal(ev.code, 0);
    while (!strstr(alloc_file_text(fixture, "a1/logs/web.stdout.0"), "usr1"))
        assert_true(nm_mono_ns() < end);
    assert_true(control_stop(fixture->control, SIGTERM, 20 * NM_SECOND) > 0);
    assert_int_equal(task_wait_exit(fixture).code, 3);
    ev = task_wait_event(fixture, CONTROL_DONE);
    assert_int_equal(ev.code, 0);
    assert_true(control_signal(fixture->control, SIGUSR1) > 0);
    assert_int_equal(task_wait_event(fixture, CONTROL_DONE).code, -ESRCH);
    task_forget(fixture);
}

/* Processes that ignore the signal, or have left their process group, are killed. */
static void stop_kills_all_processes(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec =
        shell_spec("trap '' TERM; (setsid sh -c 'echo $$ > pid; exec sleep 1000' &"
                   "); echo up; while :; do sleep 0.05; done");
    int64_t end = nm_mono_ns() + WAIT_MS * NM_MILLISECOND, pid = 0;
    struct control_exit exit;
    struct proc_stat ps;
    char cwd[200];
    struct stat st;

    REQUEST_OK(fixture, mkdir, "a1/logs", 0777, "");
    snprintf(cwd, sizeof cwd, "%s/a1", fixture->alloc);
    spec.cwd = cwd;
    spec.log_dir = "a1/logs";
    spec.log_name = "web";
    task_must_start(fixture, &spec);
    snprintf(cwd + strlen(cwd), 8, "/pid");
    while (stat(cwd, &st) < 0 || st.st_size == 0)
        assert_true(nm_mono_ns() < end);
    pid = strtoll(alloc_file_text(fixture, "a1/pid"), NULL, 10);
    assert_int_equal(proc_read_stat(pid, &ps), 0);
    assert_true(control_stop(fixture->control, SIGTERM, 50 * NM_MILLISECOND) > 0);
    exit = task_wait_exit(fixture);
    assert_int_equal(exit.signal, SIGKILL);
    assert_int_equal(exit.code, 128 + SIGKILL);
    /* It may still be a zombie, but it does not run. */
    assert_false(proc_is_alive(pid, ps.started));
    task_forget(fixture);
}

static void task_survives_agent_and_launcher(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec = shell_spec("while :; do sleep 0.05; done");
    int64_t pid, started;
    struct control_event ev;
    struct nm_error error = { 0 };

    task_must_start(fixture, &spec);
    pid = control_pid(fixture->control);
    started = control_started(fixture->control);
    control_close(fixture->control);
    launcher_free(fixture->launcher);
    launcher_start(fixture);
    assert_int_equal(
        control_open(fixture->folder, pid, started, &fixture->control, &error), 0);
    assert_true(proc_is_alive(pid, started));
    assert_int_equal(control_forget(fixture->folder, NULL), -EBUSY);
    assert_true(control_stop(fixture->control, 0, 0) > 0);
    ev = task_wait_event(fixture, CONTROL_EXIT);
    assert_int_equal(ev.exit.signal, SIGKILL);
    assert_int_equal(
        control_open(fixture->folder, pid, started + 1, &fixture->control, &error),
        -ESTALE);
    task_forget(fixture);
}

/* If no agent is connected when the task ends, the result remains on disk. */
static void exit_is_stored(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec = shell_spec("exit 9");
    int64_t end = nm_mono_ns() + WAIT_MS * NM_MILLISECOND;
    struct exec_state st;
    int dir;

    assert_int_equal(task_start(fixture, &spec), 0);
    dir = open(fixture->folder, O_RDONLY | O_DIRECTORY);
    assert_int_equal(state_read(dir, &st), 0);
    close(dir);
    assert_int_equal(st.task_pid, fixture->pid);
    while (proc_is_alive(st.pid, st.started))
        assert_true(nm_mono_ns() < end);
    task_attach(fixture);
    assert_int_equal(control_fd(fixture->control), -1);
    assert_int_equal(task_wait_exit(fixture).code, 9);
    assert_int_equal(control_next_event(fixture->control, &(struct control_event){ 0 }),
                     -EPIPE);
    task_forget(fixture);
}

static void lost_supervisor_is_reported(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec = shell_spec("sleep 1000 & echo $! > pid; wait");
    int64_t end = nm_mono_ns() + WAIT_MS * NM_MILLISECOND;
    struct exec_state st;
    char cwd[200];
    int dir;

    REQUEST_OK(fixture, mkdir, "a1", 0777, "");
    snprintf(cwd, sizeof cwd, "%s/a1", fixture->alloc);
    spec.cwd = cwd;
    task_must_start(fixture, &spec);
    dir = open(fixture->folder, O_RDONLY | O_DIRECTORY);
    assert_int_equal(state_read(dir, &st), 0);
    close(dir);
    assert_return_code(kill((pid_t)st.pid, SIGKILL), errno);
    assert_string_equal(task_wait_exit(fixture).error,
                        "the task's supervisor was killed, and the task with it");
    while (proc_is_alive(st.task_pid, st.task_started))
        assert_true(nm_mono_ns() < end);
    REQUEST_OK(fixture, clean, fixture->id);
    REQUEST_OK(fixture, clean, fixture->id);
    control_close(fixture->control);
    fixture->control = NULL;
    assert_int_equal(access(fixture->folder, F_OK), -1);
}

static void stats_are_measured(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec =
        shell_spec("i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done; echo up; "
                   "while :; do sleep 0.05; done");
    int64_t end = nm_mono_ns() + WAIT_MS * NM_MILLISECOND;
    struct control_event ev;

    REQUEST_OK(fixture, mkdir, "a1/logs", 0777, "");
    spec.log_dir = "a1/logs";
    spec.log_name = "web";
    task_must_start(fixture, &spec);
    while (!strstr(alloc_file_text(fixture, "a1/logs/web.stdout.0"), "up"))
        assert_true(nm_mono_ns() < end);
    assert_true(control_stats(fixture->control) > 0);
    ev = task_wait_event(fixture, CONTROL_STATS);
    assert_int_equal(ev.code, 0);
    assert_true(ev.stats.cpu_ns > 0 && ev.stats.memory_rss > 100000);
    assert_true(ev.stats.measured & 1u << NOMAD_M_RSS);
    assert_true(ev.stats.pids_n >= 1);
    control_stop(fixture->control, 0, 0);
    task_wait_exit(fixture);
    task_forget(fixture);
}

static void command_runs_inside_the_task(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec = shell_spec("while :; do sleep 0.05; done");
    nomad_strings argv =
        STRINGS("sh", "-c", "read x; echo got $x $GREETING $EXTRA; exit 5");
    nomad_strings env = STRINGS("EXTRA=more");
    int in[2], out[2];
    struct control_event ev;
    char text[128] = "";
    int64_t seq;
    ssize_t n;

    task_must_start(fixture, &spec);
    assert_return_code(pipe(in), errno);
    assert_return_code(pipe(out), errno);
    seq = control_exec(fixture->control, &argv, &env, NULL, (int[]){ in[0], out[1], -1 },
                       false);
    assert_true(seq > 0);
    ev = task_wait_event(fixture, CONTROL_EXEC_STARTED);
    assert_int_equal(ev.code, 0);
    assert_int_equal(ev.seq, seq);
    close(in[0]);
    close(out[1]);
    assert_int_equal(write(in[1], "it\n", 3), 3);
    ev = task_wait_event(fixture, CONTROL_EXEC_EXIT);
    assert_int_equal(ev.seq, seq);
    assert_int_equal(ev.exit.code, 5);
    n = read(out[0], text, sizeof text - 1);
    assert_true(n > 0);
    assert_string_equal(text, "got it hello more\n");
    close(in[1]);
    close(out[0]);

    argv = (nomad_strings)STRINGS("no-such-program");
    assert_true(control_exec(fixture->control, &argv, NULL, NULL, (int[]){ -1, -1, -1 },
                             false) > 0);
    ev = task_wait_event(fixture, CONTROL_EXEC_STARTED);
    assert_int_equal(ev.code, -ENOENT);
    assert_string_equal(ev.error,
                        "exec: \"no-such-program\": executable file not found in $PATH");
    control_stop(fixture->control, 0, 0);
    task_wait_exit(fixture);
    task_forget(fixture);
}

static void command_can_use_a_terminal(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec spec = shell_spec("while :; do sleep 0.05; done");
    nomad_strings argv = STRINGS("sh", "-c",
                                 "tty >/dev/null && stty size < /dev/tty; "
                                 "read x; kill -TERM $$");
    int64_t end = nm_mono_ns() + WAIT_MS * NM_MILLISECOND;
    struct control_event ev;
    char text[128] = "";
    size_t n = 0;
    int master, slave;

    task_must_start(fixture, &spec);
    assert_int_equal(control_open_pty(24, 80, &master, &slave), 0);
    assert_int_equal(control_resize(master, 50, 132), 0);
    assert_true(control_exec(fixture->control, &argv, NULL, "/",
                             (int[]){ slave, slave, slave }, true) > 0);
    close(slave);
    ev = task_wait_event(fixture, CONTROL_EXEC_STARTED);
    assert_int_equal(ev.code, 0);
    /* Read it before the end: the kernel may discard the last output of a session leader.
     */
    while (!strstr(text, "\n") && nm_mono_ns() < end) {
        ssize_t r = read(master, text + n, sizeof text - 1 - n);

        n += r > 0 ? (size_t)r : 0;
    }
    assert_string_equal(text, "50 132\r\n");
    assert_int_equal(write(master, "\n", 1), 1);
    ev = task_wait_event(fixture, CONTROL_EXEC_EXIT);
    assert_int_equal(ev.exit.signal, SIGTERM);
    close(master);
    control_stop(fixture->control, 0, 0);
    task_wait_exit(fixture);
    task_forget(fixture);
}

/* The child of the worker has the pipe too: it closes when both have exited. */
static void worker_ends_with_its_children(void **state)
{
    struct fixture *fixture = *state;
    const char *argv[] = { "/bin/sh", "-c", "sleep 600 & echo begun >&3; wait", NULL };
    struct pollfd poll_fd = { .events = POLLIN };
    char text[16];
    int ends[2];

    assert_int_equal(pipe2(ends, O_CLOEXEC), 0);
    REQUEST_OK(fixture, start_worker, argv, (const char *[]){ "PATH=/bin", NULL },
               &ends[1], 1, false);
    close(ends[1]);
    poll_fd.fd = ends[0];
    assert_int_equal(poll(&poll_fd, 1, WAIT_MS), 1);
    assert_int_equal(read(ends[0], text, sizeof text), 6);
    launcher_kill(fixture->launcher, fixture->pid, SIGKILL);
    assert_int_equal(poll(&poll_fd, 1, WAIT_MS), 1);
    assert_int_equal(read(ends[0], text, sizeof text), 0);
    close(ends[0]);
    close(fixture->fd);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define FIXTURE_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
        FIXTURE_TEST(exit_code_is_returned),
        FIXTURE_TEST(output_goes_to_rotated_files),
        FIXTURE_TEST(log_files_are_not_written_through_links),
        FIXTURE_TEST(start_errors_have_reasons),
        FIXTURE_TEST(name_is_found_in_the_task_folder_first),
        FIXTURE_TEST(task_can_be_signaled_and_stopped),
        FIXTURE_TEST(stop_kills_all_processes),
        FIXTURE_TEST(task_survives_agent_and_launcher),
        FIXTURE_TEST(exit_is_stored),
        FIXTURE_TEST(lost_supervisor_is_reported),
        FIXTURE_TEST(stats_are_measured),
        FIXTURE_TEST(command_runs_inside_the_task),
        FIXTURE_TEST(command_can_use_a_terminal),
        FIXTURE_TEST(worker_ends_with_its_children),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
