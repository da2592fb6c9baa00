/* SPDX-License-Identifier: Apache-2.0 */
/* Implements nomad-launcher --kill-container, which kills the processes of a container
 * whose engine fails to do so.
 *
 * The caller chooses only the ID. The container belongs to a task if its configuration
 * names a mount point of bind.c. This file comes from the container's supervisor, so
 * neither the agent nor the task can change it. */
#include <fcntl.h>
#include <glob.h>
#include <poll.h>
#include <regex.h>
#include <unistd.h>

#include "launcher/connector/containers.h"
#include "launcher/serve.h"

#define MOUNT_POINT_PATTERN "\"source\": ?\"[^\"]*/[0-9a-f-]{36}[.]mounts/"
#define KILL_TRIES 100
#define KILL_PAUSE_MS 50 /* Version 1 has no event for an empty group. */

/* Searches config.json of the OCI Runtime Specification. A job could make this file
 * exceed the limits of the JSON parser. */
static bool container_belongs_to_task(const char *id)
{
    _cleanup_close_ int bundle = container_open_bundle(id);
    _cleanup_free_ char *text = NULL;
    struct stat status;
    regex_t pattern;
    bool is_found;

    if (bundle < 0 || fstatat(bundle, "config.json", &status, 0) < 0)
        return false;
    text = nm_alloc((size_t)status.st_size + 1);
    if (file_read(bundle, "config.json", text, (size_t)status.st_size + 1) < 0 ||
        regcomp(&pattern, MOUNT_POINT_PATTERN, REG_EXTENDED | REG_NOSUB) != 0)
        return false;
    is_found = regexec(&pattern, text, 0, NULL, 0) == 0;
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

int container_kill(const char *id, struct nm_error *reterr)
{
    int version = access(CGROUP_MOUNT "/cgroup.controllers", F_OK) == 0 ? 2 : 1;
    _cleanup_free_ char *pattern = NULL;
    glob_t groups = { 0 };
    int code = 0;

    if (strspn(id, "0123456789abcdef") != CONTAINER_ID_LENGTH ||
        id[CONTAINER_ID_LENGTH] || !container_belongs_to_task(id))
        return nm_fail(reterr, -ESRCH, "'%s' is not the container of a task", id);
    /* The parent and the form of the name depend on the settings of the engine. */
    pattern = nm_asprintf("%s/{,*/,*/*/,*/*/*/}{,docker-,libpod-}%s{,.scope}",
                          version == 2 ? CGROUP_MOUNT : CGROUP_MOUNT "/freezer", id);
    if (glob(pattern, GLOB_BRACE, NULL, &groups) != 0)
        code = nm_fail(reterr, -ENOENT, "container %s has no control group", id);
    for (size_t i = 0; i < groups.gl_pathc; i++)
        if (!group_kill(version, groups.gl_pathv[i]))
            code = nm_fail(reterr, -EBUSY, "container %s still has processes", id);
    globfree(&groups);
    return code;
}
