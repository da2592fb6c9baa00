/* SPDX-License-Identifier: Apache-2.0 */
#include "base/child.h"

#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/base.h"

/* Returns the variables without which the program could fail to load its libraries, or
 * would leave FIPS mode. The caller frees the array, but not its elements. */
static char **child_select_environment(void)
{
    static const char *const prefixes[] = { "LD_LIBRARY_PATH=", "NOMAD_FIPS=",
                                            "OPENSSL_" };
    char **selected = nm_alloc(sizeof *selected);
    size_t count = 0;

    for (char **variable = environ; *variable; variable++)
        for (size_t i = 0; i < NM_COUNT(prefixes); i++) {
            if (strncmp(*variable, prefixes[i], strlen(prefixes[i])) != 0)
                continue;
            selected = nm_realloc(selected, count + 2, sizeof *selected);
            selected[count++] = *variable;
            selected[count] = NULL;
        }
    return selected;
}

/* The child inherits no other descriptor than `fd` and the error output. */
static int child_spawn(const struct nm_child_options *options, int fd, pid_t *ret)
{
    const char *argv[] = { options->name, options->argument, NULL };
    _cleanup_free_ char **environment = child_select_environment();
    posix_spawn_file_actions_t actions;
    int error = posix_spawn_file_actions_init(&actions);

    if (error)
        return -error;
    if (posix_spawn_file_actions_adddup2(&actions, fd, STDIN_FILENO) ||
        posix_spawn_file_actions_adddup2(&actions, fd, STDOUT_FILENO) ||
        (!options->shares_errors &&
         posix_spawn_file_actions_addopen(&actions, STDERR_FILENO, "/dev/null", O_WRONLY,
                                          0)) ||
        posix_spawn_file_actions_addclosefrom_np(&actions, STDERR_FILENO + 1))
        error = ENOMEM;
    else
        error = posix_spawn(ret, "/proc/self/exe", &actions, NULL,
                            (char *const *)(uintptr_t)argv, environment);
    posix_spawn_file_actions_destroy(&actions);
    return -error;
}

/* Keeps a lower limit of this process. 0 sets none. */
static int child_set_limit(pid_t child, int resource, rlim_t value)
{
    struct rlimit limit;

    if (!value)
        return 0;
    if (getrlimit(resource, &limit) < 0)
        return -errno;
    limit.rlim_cur = limit.rlim_max = NM_MIN(limit.rlim_cur, value);
    return prlimit(child, resource, &limit, NULL) < 0 ? -errno : 0;
}

int nm_child_stop(pid_t child)
{
    int status = 0;

    kill(child, SIGKILL);
    while (waitpid(child, &status, 0) < 0 && errno == EINTR)
        ;
    return status;
}

int nm_child_start(const struct nm_child_options *options, pid_t *ret_child)
{
    int ends[2], code;

    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0)
        return -errno;
    code = child_spawn(options, ends[1], ret_child);
    close(ends[1]);
    if (code < 0) {
        close(ends[0]);
        return code;
    }
    code = child_set_limit(*ret_child, RLIMIT_CPU, options->cpu_seconds);
#ifndef NM_SANITIZED /* sanitizers reserve terabytes of addresses */
    if (code == 0)
        code = child_set_limit(*ret_child, RLIMIT_AS, (rlim_t)options->memory_mb << 20);
#endif
    if (code == 0)
        return ends[0];
    (void)nm_child_stop(*ret_child);
    close(ends[0]);
    return code;
}
