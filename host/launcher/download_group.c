/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the memory of all processes that download or unpack for jobs, with one control
 * group. The group lies outside of the agent's service: in version 2, the children of a
 * group with processes cannot have memory limits. */
#include <sys/stat.h>
#include <unistd.h>

#include "base/confine.h"
#include "executor/executor.h"
#include "launcher/serve.h"

#define GROUP_NAME "nomad_downloads"
#define NODE_MEMORY_DIVISOR 4

static const struct memory_hierarchy {
    const char *mount, *limit_file, *members_file;
    const char *marker; /* precedes the path in /proc/self/cgroup */
} hierarchies[] = {
    { CGROUP_MOUNT "/memory", "memory.limit_in_bytes", "tasks", ":memory:" },
    { CGROUP_MOUNT, "memory.max", "cgroup.procs", "0::" },
};

/* Returns the limit of this process's group, or -1. */
static int64_t hierarchy_read_own_limit(const struct memory_hierarchy *hierarchy)
{
    char text[CGROUP_TEXT];
    const char *path =
        strstr(cgroup_read_file("/proc/self", "cgroup", text), hierarchy->marker);
    _cleanup_free_ char *group = NULL;

    if (!path)
        return -1;
    path += strlen(hierarchy->marker);
    group = nm_asprintf("%s%.*s", hierarchy->mount, (int)strcspn(path, "\n"), path);
    return cgroup_read_value(group, hierarchy->limit_file, NULL);
}

void download_group_enter(const struct launcher_state *launcher)
{
    bool is_unified = access(CGROUP_MOUNT "/cgroup.controllers", F_OK) == 0;
    const struct memory_hierarchy *hierarchy = &hierarchies[is_unified];
    _cleanup_free_ char *group = nm_asprintf("%s/" GROUP_NAME, hierarchy->mount);
    int64_t total = (int64_t)sysconf(_SC_PHYS_PAGES) * sysconf(_SC_PAGESIZE);
    int64_t limit = NM_MAX(total / NODE_MEMORY_DIVISOR, (int64_t)NM_CONFINED_MEMORY_MAX);
    int64_t own_limit = hierarchy_read_own_limit(hierarchy);

    if (geteuid() != 0 || (own_limit > 0 && own_limit <= limit))
        return;
    /* Finished files would fill the group for as long as they exist. */
    if (folder_is_in_memory(launcher->alloc_dir))
        return;
    if (is_unified)
        (void)cgroup_write(CGROUP_MOUNT, "cgroup.subtree_control", "+memory");
    if (cgroup_mkdir(hierarchy->mount, GROUP_NAME) == 0 && chmod(group, 0755) == 0 &&
        cgroup_write_int(group, hierarchy->limit_file, limit) == 0)
        (void)cgroup_write_int(group, hierarchy->members_file, 0);
}
