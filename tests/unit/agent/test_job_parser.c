/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the child process that evaluates job files. The child runs this program, which
 * imitates a fault of the evaluator if the job file is the name of the fault. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <fcntl.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/job_parser.h"
#include "base/crypto/guard.h"

#define PATIENT_NS (120 * NM_SECOND)
#define OPEN_FD 50 /* open in the parent, without close-on-exec */

static const char valid_job[] = "variable \"name\" {}\n"
                                "job \"x\" {\n meta {\n k = var.name\n }\n}\n";

[[noreturn]] static void child_run(void)
{
    static const char block[1 << 16];
    char start[16] = "";
    const char *fault = start + 1;
    struct rlimit cpu, memory;

    if (recv(STDIN_FILENO, start, sizeof start - 1, MSG_PEEK) < 0)
        _exit(1);
    if (!strcmp(fault, "crash")) {
        (void)!write(STDOUT_FILENO, "a{", 2);
        raise(SIGKILL);
    }
    while (!strcmp(fault, "hang"))
        pause();
    while (!strcmp(fault, "flood"))
        (void)!write(STDOUT_FILENO, block, sizeof block);
    if (strcmp(fault, "describe") != 0)
        job_parser_main();
    while (read(STDIN_FILENO, start, sizeof start) > 0)
        ;
    getrlimit(RLIMIT_CPU, &cpu);
    getrlimit(RLIMIT_AS, &memory);
    dprintf(STDOUT_FILENO, "adescriptor=%d secret=%d cpu=%ju memory=%ju%c",
            fcntl(OPEN_FD, F_GETFD) >= 0, getenv("VAULT_TOKEN") != NULL,
            (uintmax_t)cpu.rlim_max, (uintmax_t)memory.rlim_max >> 20, 0);
    _exit(0);
}

static void check_answer(const char *text, int64_t timeout_ns, int status,
                         const char *expected)
{
    struct nm_jobs_parse_request request = { .job_hcl = text,
                                             .variables = "name = \"given\"" };
    struct nm_buf answer = { 0 };

    if (job_parser_run(&request, timeout_ns, &answer) != status ||
        !strstr(nm_buf_cstr(&answer), expected))
        fail_msg("%.40s: %.300s", text, nm_buf_cstr(&answer));
    assert_int_equal(strlen(nm_buf_cstr(&answer)), answer.n);
    assert_int_equal(waitpid(-1, NULL, WNOHANG), -1); /* no child is left */
    nm_buf_done(&answer);
}

static void files_are_evaluated(void **state)
{
    /* larger than the buffer of a socket */
    _cleanup_free_ char *large = nm_asprintf("%s#%*s\n", valid_job, 1 << 20, "");

    (void)state;
    check_answer(large, PATIENT_NS, 200, "{\"k\":\"given\"}");
    check_answer("job {", PATIENT_NS, 400, "Failed to parse job: input.hcl:1");
}

static void faults_end_only_the_child(void **state)
{
    (void)state;
    check_answer("crash", PATIENT_NS, 400, "job: the evaluation crashed");
    check_answer("hang", NM_SECOND / 5, 400, "took too long");
    check_answer("flood", PATIENT_NS, 400, "more than 64 MiB");
}

static void child_has_limits_and_no_secrets(void **state)
{
#ifdef NM_SANITIZED
    const char *expected = "descriptor=0 secret=0 cpu=10 ";
#else
    const char *expected = "descriptor=0 secret=0 cpu=10 memory=1024";
#endif

    (void)state;
    assert_int_equal(dup2(STDERR_FILENO, OPEN_FD), OPEN_FD);
    assert_int_equal(setenv("VAULT_TOKEN", "secret", true), 0);
    check_answer("describe", PATIENT_NS, 200, expected);
    close(OPEN_FD);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(files_are_evaluated),
        cmocka_unit_test(faults_end_only_the_child),
        cmocka_unit_test(child_has_limits_and_no_secrets),
    };

    if (argc == 2 && !strcmp(argv[1], JOB_PARSER_ARGUMENT))
        child_run();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
