/* SPDX-License-Identifier: Apache-2.0 */
/* Finds and kills the processes of a task at a cost that does not depend on the node. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "executor/state.h"
#include "executor/supervisor.h"
#include "executor/tree.h"

#define OTHERS 100 /* other processes of the node */

/* Returns the number of read calls of this process, or -1. */
static long long read_count(void)
{
    FILE *file = fopen("/proc/self/io", "re");
    long long n = -1;

    if (file && fscanf(file, "rchar: %*s wchar: %*s syscr: %lld", &n) != 1)
        n = -1;
    if (file)
        fclose(file);
    return n;
}

[[noreturn]] static void sleep_forever(void)
{
    for (;;)
        pause();
}

static void *start_sleeper(void *ready)
{
    if (fork() == 0) {
        (void)!write(*(int *)ready, "x", 1);
        sleep_forever();
    }
    return NULL; /* its child process moves to another thread */
}

/* Starts a child process with a grandchild that one of its threads has started. */
static void task_start(void)
{
    int ready[2];
    pthread_t th;
    char c;

    if (pipe(ready) < 0)
        _exit(10);
    if (fork() == 0) {
        pthread_create(&th, NULL, start_sleeper, &ready[1]);
        sleep_forever();
    }
    if (read(ready[0], &c, 1) != 1)
        _exit(11);
}

/* Does the same as the executor. Returns the exit code of its process. */
static int task_supervise(void)
{
    struct nomad_stats st = { .size = sizeof st };
    long long before, after;

    prctl(PR_SET_CHILD_SUBREAPER, 1);
    task_start();
    before = read_count();
    tree_read_stats(&st);
    after = read_count();
    if (st.pids_n != 2 || !st.memory_rss)
        return 1;
    if (after - before > OTHERS / 2)
        return 2;
    while (tree_kill())
        while (waitpid(-1, NULL, WNOHANG) > 0)
            ;
    while (waitpid(-1, NULL, 0) > 0)
        ;
    return errno == ECHILD ? 0 : 3;
}

static void cost_does_not_depend_on_other_processes(void **state)
{
    pid_t others[OTHERS], pid;
    int status;

    (void)state;
    for (size_t i = 0; i < OTHERS; i++)
        if ((others[i] = fork()) == 0)
            sleep_forever();
    pid = fork();
    if (pid == 0)
        _exit(task_supervise());
    assert_int_equal(waitpid(pid, &status, 0), pid);
    for (size_t i = 0; i < OTHERS; i++) {
        kill(others[i], SIGKILL);
        waitpid(others[i], NULL, 0);
    }
    assert_true(WIFEXITED(status));
    assert_int_equal(WEXITSTATUS(status), 0);
}

static void *thread_outlive_main(void *ready)
{
    char text[1024] = "";

    while (!strstr(text, ") Z "))
        (void)file_read(AT_FDCWD, "/proc/self/stat", text, sizeof text);
    prctl(PR_SET_PDEATHSIG, SIGKILL); /* ends the process after a failed test */
    (void)!write(*(int *)ready, "x", 1);
    pause();
    _exit(0);
}

/* The kernel shows such a process as a zombie, although its other threads run. */
static void process_without_main_thread_is_killed(void **state)
{
    static int ready[2];
    pthread_t thread;
    siginfo_t info;
    pid_t pid;
    char c;

    (void)state;
    assert_return_code(pipe(ready), errno);
    pid = fork();
    if (pid == 0) {
        pthread_create(&thread, NULL, thread_outlive_main, &ready[1]);
        syscall(SYS_exit, 0);
    }
    assert_int_equal(read(ready[0], &c, 1), 1);
    assert_int_equal(tree_kill(), 1);
    assert_return_code(waitid(P_PID, (id_t)pid, &info, WEXITED | WNOWAIT), errno);
    assert_int_equal(info.si_code, CLD_KILLED);
    assert_int_equal(tree_kill(), 0);
    assert_int_equal(waitpid(pid, NULL, 0), pid);
    close(ready[0]);
    close(ready[1]);
}

/* A task can stop or delay a process of the supervisor before it executes its program. */
static void stalled_child_is_killed(void **state)
{
    (void)state;
    for (int stops = 0; stops < 2; stops++) {
        int64_t deadline_ns = nm_mono_ns() + (stops ? NM_HOUR : NM_MILLISECOND);
        struct nm_error error = { 0 };
        int why[2], status;
        pid_t pid;

        assert_return_code(pipe(why), errno);
        pid = fork();
        assert_return_code(pid, errno);
        if (pid == 0) {
            if (stops)
                raise(SIGSTOP);
            for (;;)
                pause();
        }
        close(why[1]);
        assert_int_equal(super_read_child_error(why[0], pid, deadline_ns, &error),
                         -ETIMEDOUT);
        assert_non_null(strstr(error.what, stops ? "a signal stopped" : "timeout"));
        assert_int_equal(waitpid(pid, &status, 0), pid);
        assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL);
        close(why[0]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(cost_does_not_depend_on_other_processes),
        cmocka_unit_test(process_without_main_thread_is_killed),
        cmocka_unit_test(stalled_child_is_killed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
