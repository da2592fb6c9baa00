/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a program of the machine with the privileges of the launcher, and waits for it.
 * The caller must have checked the program, its environment and its input. */
#include <poll.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "launcher/serve.h"

[[noreturn]] static void program_exec(const struct serve_program *program, int output,
                                      int errors, pid_t parent)
{
    (void)setpgid(0, 0);
    child_die_with_parent(parent);
    if (dup2(program->input, 0) >= 0 && dup2(output, 1) >= 0 && dup2(errors, 2) >= 0) {
        environ = (char **)(uintptr_t)program->env; /* execvp() searches its PATH */
        execvp(program->argv[0], (char *const *)(uintptr_t)program->argv);
    }
    dprintf(errors, "%s", strerror(errno));
    _exit(127);
}

/* Returns the wait status of the process, or -ETIMEDOUT after killing its group. */
static int program_wait(pid_t pid, int64_t timeout_ns)
{
    _cleanup_close_ int pidfd = (int)syscall(SYS_pidfd_open, pid, 0);
    struct pollfd exit_event = { .fd = pidfd, .events = POLLIN };
    bool is_late =
        pidfd >= 0 && poll(&exit_event, 1, (int)(timeout_ns / NM_MILLISECOND)) == 0;
    int status;

    if (is_late)
        (void)kill(-pid, SIGKILL);
    if (waitpid(pid, &status, 0) < 0)
        return -errno;
    return is_late ? -ETIMEDOUT : status;
}

static char *program_read_text(int fd, struct nm_arena *arena)
{
    off_t size = NM_MAX(lseek(fd, 0, SEEK_END), 0);
    char *text = NM_GET_N(arena, (size_t)size + 1, char);

    (void)!pread(fd, text, (size_t)size, 0);
    return text;
}

int program_run(const struct serve_program *program, struct nm_arena *arena,
                const char **ret_output, struct nm_error *reterr)
{
    _cleanup_close_ int output = memfd_create("output", MFD_CLOEXEC);
    _cleanup_close_ int errors = memfd_create("errors", MFD_CLOEXEC);
    const char *name = program->argv[0];
    pid_t self = getpid(), pid = output < 0 || errors < 0 ? -1 : fork();
    char *reason;
    int status;

    *ret_output = "";
    if (pid < 0)
        return nm_fail(reterr, -errno, "cannot start %s: %s", name, nm_code_text(-errno));
    if (pid == 0)
        program_exec(program, output, errors, self);
    status = program_wait(pid, program->timeout_ns);
    if (status < 0)
        return nm_fail(reterr, status, "%s did not finish: %s", name,
                       nm_code_text(status));
    *ret_output = program_read_text(output, arena);
    if (status == 0)
        return 0;
    reason = program_read_text(errors, arena);
    for (char *c = reason; (c = strchr(c, '\n'));)
        *c = ' ';
    return nm_fail(reterr, -EIO, "%s has failed: %s", name, reason);
}
