/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the memory and the number of all processes that download or unpack for jobs,
 * with one control group. The group lies outside of the agent's service: in version 2,
 * the children of a group with processes cannot have memory limits. If the operator has
 * restricted the service, the processes therefore stay in it. */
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
#define NODE_PIDS_DIVISOR 4

static const struct group_hierarchy {
    const char *mount, *limit_file, *members_file;
    const char *marker; /* precedes the path in /proc/self/cgroup */
} hierarchies[] = {
    { CGROUP_MOUNT "/memory", "memory.limit_in_bytes", "tasks", ":memory:" },
    { CGROUP_MOUNT, "memory.max", "cgroup.procs", "0::" },
};
static const struct group_hierarchy pids_hierarchy = { CGROUP_MOUNT "/pids", "pids.max",
                                                       "tasks", ":pids:" };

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
static bool hierarchy_restricts_process(const struct group_hierarchy *hierarchy,
                                        int64_t new_limit)
{
    char text[CGROUP_TEXT];
    const char *path =
        nm_find_text(cgroup_read_file("/proc/self", "cgroup", text), hierarchy->marker);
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

static void hierarchy_enter(const struct group_hierarchy *hierarchy, int64_t limit)
{
    _cleanup_free_ char *group = nm_asprintf("%s/" GROUP_NAME, hierarchy->mount);

    if (cgroup_mkdir(hierarchy->mount, GROUP_NAME) == 0 && chmod(group, 0755) == 0 &&
        cgroup_write_int(group, hierarchy->limit_file, limit) == 0)
        (void)cgroup_write_int(group, hierarchy->members_file, 0);
}

/* Returns the limit for processes and threads, or 0 if that of the kernel is unknown. */
static int64_t download_group_get_pids_limit(void)
{
    int64_t pid_max = cgroup_read_value("/proc/sys/kernel", "pid_max", NULL);
    int64_t threads_max = cgroup_read_value("/proc/sys/kernel", "threads-max", NULL);

    return NM_MIN(pid_max, threads_max) / NODE_PIDS_DIVISOR;
}

void download_group_enter(const struct launcher_state *launcher)
{
    bool is_unified = access(CGROUP_MOUNT "/cgroup.controllers", F_OK) == 0;
    const struct group_hierarchy *hierarchy = &hierarchies[is_unified];
    int64_t total = (int64_t)sysconf(_SC_PHYS_PAGES) * sysconf(_SC_PAGESIZE);
    int64_t limit = NM_MAX(total / NODE_MEMORY_DIVISOR, (int64_t)NM_CONFINED_MEMORY_MAX);
    int64_t pids_limit = download_group_get_pids_limit();

    if (geteuid() != 0)
        return;
    if (!is_unified && pids_limit &&
        !hierarchy_restricts_process(&pids_hierarchy, pids_limit))
        hierarchy_enter(&pids_hierarchy, pids_limit);
    if (hierarchy_restricts_process(hierarchy, limit))
        return;
    /* Finished files would fill the group for as long as they exist. */
    if (folder_is_in_memory(launcher->alloc_dir))
        return;
    if (is_unified)
        (void)cgroup_write(CGROUP_MOUNT, "cgroup.subtree_control", "+memory");
    hierarchy_enter(hierarchy, limit);
    if (is_unified && pids_limit) {
        (void)cgroup_write(CGROUP_MOUNT, "cgroup.subtree_control", "+pids");
        (void)cgroup_write_int(CGROUP_MOUNT "/" GROUP_NAME, "pids.max", pids_limit);
    }
}
