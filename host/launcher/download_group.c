/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the memory of all processes that download or unpack for jobs, with one control
 * group. The group lies outside of the agent's service: in version 2, the children of a
 * group with processes cannot have memory limits. If the operator has restricted the
 * service, the processes therefore stay in it. */
#include <fcntl.h>
#include <linux/bpf.h>
#include <sys/stat.h>
#include <sys/syscall.h>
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

/* Returns true if a BPF program sees the packets of the group, as for IPAddressDeny=. */
static bool group_filters_packets(const char *group)
{
    _cleanup_close_ int folder = open(group, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    union bpf_attr request;

    memset(&request, 0, sizeof request);
    request.query.target_fd = (uint32_t)folder;
    request.query.attach_type = BPF_CGROUP_INET_EGRESS;
    return syscall(SYS_bpf, BPF_PROG_QUERY, &request, sizeof request) == 0 &&
           request.query.prog_cnt > 0;
}

/* Returns true if this process would escape from a limit of its group or of a parent. */
static bool hierarchy_restricts_process(const struct memory_hierarchy *hierarchy,
                                        int64_t new_limit)
{
    char text[CGROUP_TEXT];
    const char *path =
        strstr(cgroup_read_file("/proc/self", "cgroup", text), hierarchy->marker);
    _cleanup_free_ char *group = NULL;

    if (!path)
        return false;
    path += strlen(hierarchy->marker);
    group = nm_asprintf("%s%.*s", hierarchy->mount, (int)strcspn(path, "\n"), path);
    for (char *slash; (slash = strrchr(group + strlen(hierarchy->mount), '/'));) {
        int64_t limit = cgroup_read_value(group, hierarchy->limit_file, NULL);

        if ((limit > 0 && limit <= new_limit) ||
            cgroup_read_value(group, "cpu.max", NULL) > 0 || group_filters_packets(group))
            return true;
        *slash = '\0';
    }
    return false;
}

void download_group_enter(const struct launcher_state *launcher)
{
    bool is_unified = access(CGROUP_MOUNT "/cgroup.controllers", F_OK) == 0;
    const struct memory_hierarchy *hierarchy = &hierarchies[is_unified];
    _cleanup_free_ char *group = nm_asprintf("%s/" GROUP_NAME, hierarchy->mount);
    int64_t total = (int64_t)sysconf(_SC_PHYS_PAGES) * sysconf(_SC_PAGESIZE);
    int64_t limit = NM_MAX(total / NODE_MEMORY_DIVISOR, (int64_t)NM_CONFINED_MEMORY_MAX);

    if (geteuid() != 0 || hierarchy_restricts_process(hierarchy, limit))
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
