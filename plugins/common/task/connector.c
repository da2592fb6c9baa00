/* SPDX-License-Identifier: Apache-2.0 */
#include "common/task/connector.h"

#include <errno.h>
#include <libgen.h>
#include <limits.h>
#include <spawn.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

#define CONNECTOR_FD 3

/* Finds the launcher beside this program, which is a plugin's worker. If the plugin runs
 * inline, this program is the agent. */
static bool connector_find_program(char ret_path[static PATH_MAX])
{
    static const char *const folders[] = { ".", NM_LIBEXEC_REL };
    char self[PATH_MAX] = "";
    const char *own_folder;

    if (readlink("/proc/self/exe", self, sizeof self - 1) < 0)
        return false;
    own_folder = dirname(self);
    for (size_t i = 0; i < sizeof folders / sizeof *folders; i++)
        if (snprintf(ret_path, PATH_MAX, "%s/%s/nomad-launcher", own_folder, folders[i]) <
                PATH_MAX &&
            access(ret_path, X_OK) == 0)
            return true;
    return false;
}

pid_t connector_spawn(const char *const *argv, int connection)
{
    char *const environment[] = { NULL };
    posix_spawn_file_actions_t actions;
    char program[PATH_MAX];
    pid_t connector;

    if (!connector_find_program(program) || posix_spawn_file_actions_init(&actions))
        return -1;
    if ((connection >= 0 &&
         posix_spawn_file_actions_adddup2(&actions, connection, CONNECTOR_FD)) ||
        posix_spawn(&connector, program, &actions, NULL, (char *const *)(uintptr_t)argv,
                    environment))
        connector = -1;
    posix_spawn_file_actions_destroy(&actions);
    return connector;
}

pid_t connector_start(const char *option, const char *argument, int connection)
{
    const char *argv[] = { CONNECTOR_NAME, option, argument, NULL };

    return connector_spawn(argv, connection);
}

bool connector_wait(pid_t connector)
{
    int status = -1;

    while (connector > 0 && waitpid(connector, &status, 0) < 0 && errno == EINTR)
        ;
    return status == 0;
}
