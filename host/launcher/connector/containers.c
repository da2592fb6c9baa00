/* SPDX-License-Identifier: Apache-2.0 */
/* Implements nomad-launcher --kill-container and --kill-start, which kill the processes
 * of a container whose engine fails to do so.
 *
 * The caller chooses only an ID. The container belongs to a task if its configuration
 * names a mount point of bind.c, or has the variable that marks the probes of drivers.
 * The code searches the text of this file, because a job could make it exceed the limits
 * of the JSON parser. */
#include <glob.h>
#include <poll.h>
#include <regex.h>
#include <unistd.h>

#include "launcher/connector/supervisor.h"
#include "launcher/serve.h"

/* The second subexpression is the ID of the task. */
#define TASK_PATTERN                                                                     \
    "(\"source\": ?\"[^\"]*/[0-9a-f-]{36}[.]mounts/|\"NOMAD_PROBE_OF=)([^\"/]*)"
#define KILL_TRIES 100
#define KILL_PAUSE_MS 50 /* Version 1 has no event for an empty group. */

struct kill_request {
    const char *id;
    struct nm_error *error;
    int code;
};

/* Returns true if the container belongs to the task; with NULL, to any task. */
static bool container_belongs_to_task(const struct container_supervisor *supervisor,
                                      const char *task)
{
    const char *text = supervisor_read_config(supervisor);
    bool is_found = false;
    regmatch_t match[3];
    regex_t pattern;

    if (!text || regcomp(&pattern, TASK_PATTERN, REG_EXTENDED) != 0)
        return false;
    for (; !is_found && regexec(&pattern, text, NM_COUNT(match), match, 0) == 0;
         text += match[0].rm_eo)
        is_found = !task || (strlen(task) == (size_t)(match[2].rm_eo - match[2].rm_so) &&
                             nm_has_prefix(text + match[2].rm_so, task));
    regfree(&pattern);
    return is_found;
}

/* Returns true if the group is empty afterwards. */
static bool group_kill(int version, char *folder)
{
    struct cgroup group = { .version = version, .created = true };

    group.path[version == 2 ? 0 : CG_FREEZER] = folder;
    for (int i = 0; i < KILL_TRIES; i++) {
        if (cgroup_kill(&group) == 0)
            return true;
        (void)poll(NULL, 0, KILL_PAUSE_MS);
    }
    return false;
}

static int container_kill_groups(const char *id, struct nm_error *reterr)
{
    int version = access(CGROUP_MOUNT "/cgroup.controllers", F_OK) == 0 ? 2 : 1;
    /* The parent and the form of the name depend on the settings of the engine. */
    _cleanup_free_ char *pattern =
        nm_asprintf("%s/{,*/,*/*/,*/*/*/}{,docker-,libpod-}%s{,.scope}",
                    version == 2 ? CGROUP_MOUNT : CGROUP_MOUNT "/freezer", id);
    glob_t groups = { 0 };
    int code = 0;

    if (glob(pattern, GLOB_BRACE, NULL, &groups) != 0)
        code = nm_fail(reterr, -ENOENT, "container %s has no control group", id);
    for (size_t i = 0; i < groups.gl_pathc; i++)
        if (!group_kill(version, groups.gl_pathv[i]))
            code = nm_fail(reterr, -EBUSY, "container %s still has processes", id);
    globfree(&groups);
    return code;
}

static int supervisor_kill_container(const struct container_supervisor *supervisor,
                                     void *arg)
{
    const struct kill_request *request = arg;

    if (!nm_streq(supervisor->container, request->id) ||
        !container_belongs_to_task(supervisor, NULL))
        return -ESRCH;
    return container_kill_groups(supervisor->container, request->error);
}

int connector_kill_container(const struct launcher_state *launcher, char **arguments,
                             struct nm_error *reterr)
{
    struct kill_request request = { .id = arguments[0], .error = reterr };
    int code = supervisors_visit(supervisor_kill_container, &request);

    (void)launcher;
    if (code == -ESRCH)
        return nm_fail(reterr, code, "'%s' is not the container of a task", request.id);
    return code;
}

/* Continues the search in each case, because another container can imitate the text. */
static int supervisor_kill_start(const struct container_supervisor *supervisor, void *arg)
{
    struct kill_request *request = arg;

    if (supervisor->runtime[0] &&
        faccessat(supervisor->process, supervisor->pid_path, F_OK, 0) < 0 &&
        errno == ENOENT && container_belongs_to_task(supervisor, request->id) &&
        faccessat(supervisor->process, supervisor->pid_path, F_OK, 0) < 0)
        request->code = container_kill_groups(supervisor->container, request->error);
    return -ESRCH;
}

int connector_kill_start(const struct launcher_state *launcher, char **arguments,
                         struct nm_error *reterr)
{
    struct kill_request request = { .id = arguments[0], .error = reterr, .code = -ESRCH };

    (void)launcher;
    (void)supervisors_visit(supervisor_kill_start, &request);
    return request.code;
}
