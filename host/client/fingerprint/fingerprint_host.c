/* SPDX-License-Identifier: Apache-2.0 */
/* Probes the operating system: kernel, distribution, memory, disk, and control groups. */
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "base/node_attributes.h"
#include "base/signal_names.h"
#include "base/node_mounts.h"
#include "client/node/node.h"

#define MIB (INT64_C(1) << 20)

/* Reads the value of KEY= in /etc/os-release, without quotes; "" if it is missing. */
static void os_release_get(const char *key, char *out, size_t cap)
{
    char text[8192], *line, *save = NULL;
    size_t n = strlen(key);

    out[0] = 0;
    if (fp_read("/etc/os-release", text, sizeof text) < 0)
        return;
    for (line = strtok_r(text, "\n", &save); line; line = strtok_r(NULL, "\n", &save)) {
        if (strncmp(line, key, n) != 0 || line[n] != '=')
            continue;
        line += n + 1;
        if (*line == '"' || *line == '\'')
            line[strcspn(line + 1, "\"'") + 1] = 0, line++;
        snprintf(out, cap, "%s", line);
        return;
    }
}

static const char *arch_go_name(const char *machine)
{
    static const char *const names[][2] = {
        { "x86_64", "amd64" }, { "aarch64", "arm64" },   { "i686", "386" },
        { "armv7l", "arm" },   { "riscv64", "riscv64" }, { "ppc64le", "ppc64le" },
        { "s390x", "s390x" },
    };

    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (nm_streq(machine, names[i][0]))
            return names[i][1];
    return machine;
}

static void fp_landlock(struct nm_node *n)
{
#ifdef SYS_landlock_create_ruleset
    long v = syscall(SYS_landlock_create_ruleset, NULL, 0, 1 /* VERSION */);

    if (v > 0) {
        fp_attrf(n, "kernel.landlock", "v%ld", v);
        return;
    }
#endif
    fp_attr(n, "kernel.landlock", "unavailable");
}

/* Sets the version of the distribution. Some distributions have their own version file,
 * with more details than os-release: "12.11", "CentOS Linux release 7.9.2009 (Core)". */
static void fp_os_version(struct nm_node *node, const char *id)
{
    static const struct {
        const char *id, *file;
    } files[] = {
        { "debian", "/etc/debian_version" },    { "raspbian", "/etc/debian_version" },
        { "alpine", "/etc/alpine-release" },    { "centos", "/etc/redhat-release" },
        { "rhel", "/etc/redhat-release" },      { "rocky", "/etc/redhat-release" },
        { "almalinux", "/etc/redhat-release" },
    };
    char text[256];

    for (size_t i = 0; i < NM_COUNT(files); i++) {
        const char *value = text, *release;

        if (!nm_streq(files[i].id, id) || fp_read(files[i].file, text, sizeof text) < 0)
            continue;
        release = strstr(text, "release ");
        if (release)
            value = release + 8;
        fp_attr(node, "os.version",
                nm_arena_strn(nm_arena_of(node), value, strcspn(value, " \n")));
        return;
    }
    os_release_get("VERSION_ID", text, sizeof text);
    fp_attr(node, "os.version", text);
}

void fp_host(struct client *client, struct nm_node *node)
{
    struct utsname utsname;
    char text[256];

    (void)client;
    if (uname(&utsname) == 0) {
        fp_attr(node, "kernel.name", "linux");
        fp_attr(node, "kernel.version", utsname.release);
        fp_attr(node, "kernel.arch", utsname.machine);
        fp_attr(node, "cpu.arch", arch_go_name(utsname.machine));
        fp_attr(node, "unique.hostname", utsname.nodename);
    }
    os_release_get("ID", text, sizeof text);
    fp_attr(node, "os.name", *text ? text : "linux");
    fp_os_version(node, text);
    fp_landlock(node);
    fp_attr(node, "os.signals", NM_SIGNAL_NAMES);
}

void fp_memory(struct client *client, struct nm_node *node)
{
    char text[8192];
    const char *p;
    int64_t bytes = 0;

    if (fp_read("/proc/meminfo", text, sizeof text) == 0 &&
        (p = strstr(text, "MemTotal:")))
        bytes = strtoll(p + 9, NULL, 10) * 1024;
    if (client->o.memory_total_mb > 0)
        bytes = client->o.memory_total_mb * MIB;
    fp_attrf(node, "memory.totalbytes", "%lld", (long long)bytes);
    node->node_resources->memory->memory_mb = bytes / MIB;
}

/* Finds the device that holds `path`: the device of the longest mount point that contains
 * the path. */
static void path_find_device(const char *path, char *out, size_t cap)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_mounts mounts = nm_node_mounts_list(arena);
    size_t best = 0;

    snprintf(out, cap, "unknown");
    for (uint32_t i = 0; i < mounts.n; i++) {
        const struct nm_mount_row *mount = &mounts.v[i];
        size_t n = strlen(mount->point);

        if (n < best || strncmp(path, mount->point, n) != 0 ||
            (n > 1 && path[n] != '/' && path[n] != 0))
            continue;
        best = n;
        snprintf(out, cap, "%s", mount->source);
    }
}

void fp_storage(struct client *client, struct nm_node *node)
{
    struct statvfs s;
    char dev[1024];
    int64_t total = 0;

    if (statvfs(client->o.alloc_dir, &s) == 0)
        total = (int64_t)s.f_blocks * (int64_t)s.f_frsize;
    if (client->o.disk_total_mb > 0)
        total = client->o.disk_total_mb * MIB;
    path_find_device(client->o.alloc_dir, dev, sizeof dev);
    fp_attr(node, "unique.storage.volume", dev);
    fp_attrf(node, "unique.storage.bytestotal", "%lld", (long long)total);
    if (client->lacks_space)
        fp_attr(node, NM_STORAGE_FULL, "true");
    node->node_resources->disk->disk_mb =
        client->o.disk_free_mb > 0 ? client->o.disk_free_mb : total / MIB;
}

void fp_cgroup(struct client *client, struct nm_node *node)
{
    bool v2 = access("/sys/fs/cgroup/cgroup.controllers", R_OK) == 0;
    bool v1 = !v2 && access("/sys/fs/cgroup/cpu", F_OK) == 0;

    (void)client;
    if (v1 || v2)
        fp_attr(node, "os.cgroups.version", v2 ? "2" : "1");
    node->cgroup_parent = "nomad.slice"; /* the same for cgroups v1 and v2, as in Nomad */
}
