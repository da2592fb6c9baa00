/* SPDX-License-Identifier: Apache-2.0 */
/* Information about processes from /proc, and signals for exactly one process. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/task/proc_stat.h"
#include "executor/state.h"

/* After a process has ended, its ID can belong to another process. */
static void only_the_intended_process_is_signaled(void **state)
{
    struct proc_stat st;
    pid_t pid = fork();
    int status;

    (void)state;
    if (pid == 0) {
        pause();
        _exit(0);
    }
    assert_int_equal(proc_read_stat(pid, &st), 0);
    proc_kill(pid, st.started - 1, SIGKILL);
    assert_int_equal(waitpid(pid, &status, WNOHANG), 0);
    assert_true(proc_is_alive(pid, st.started));
    proc_kill(pid, st.started, SIGKILL);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFSIGNALED(status));
}

int main(void)
{
    const struct CMUnitTest all[] = {
        cmocka_unit_test(only_the_intended_process_is_signaled),
    };

    return cmocka_run_group_tests(all, NULL, NULL);
}
