/* SPDX-License-Identifier: Apache-2.0 */
/* Sets the resource limits of a task's process, installs its system call filter, and
 * changes its groups, user and capabilities. */
#include <linux/capability.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "executor/child.h"

#define GROUPS_MAX 256

static const char *const cap_names[] = {
#define C(name) #name,
#include "common/text/caps.tbl.h"
#undef C
};

int caps_parse(const nomad_strings *names, uint64_t *ret, const char **ret_bad)
{
    uint64_t mask = 0;

    for (uint32_t i = 0; i < names->n; i++) {
        const char *name = names->v[i];
        size_t k = 0;

        if (nm_strcaseeq(name, "all")) {
            mask = (UINT64_C(1) << NM_COUNT(cap_names)) - 1;
            continue;
        }
        if ((name[0] | 32) == 'c' && (name[1] | 32) == 'a' && (name[2] | 32) == 'p' &&
            name[3] == '_')
            name += 4;
        while (k < NM_COUNT(cap_names) && !nm_strcaseeq(name, cap_names[k]))
            k++;
        if (k == NM_COUNT(cap_names)) {
            *ret_bad = names->v[i];
            return -EINVAL;
        }
        mask |= UINT64_C(1) << k;
    }
    *ret = mask;
    return 0;
}

/* ---- resource limits --------------------------------------------------------------- */
static int rlimit_parse_value(const char *text, size_t length, rlim_t *ret)
{
    char buf[32];
    uint64_t v;

    if (length >= sizeof buf)
        return -EINVAL;
    memcpy(buf, text, length);
    buf[length] = 0;
    if (!strcmp(buf, "unlimited") || !strcmp(buf, "-1"))
        v = RLIM_INFINITY;
    else if (nm_parse_u64(buf, &v) < 0)
        return -EINVAL;
    *ret = (rlim_t)v;
    return 0;
}

void child_set_rlimits(const struct executor_child *child)
{
    static const struct {
        const char *name;
        int resource;
    } limits[] = {
#define L(name, resource) { #name, resource },
#include "executor/isolation/rlimits.tbl.h"
#undef L
    };
    const nomad_map *map = &child->spec->rlimits;

    for (uint32_t i = 0; i < map->n; i++) {
        const char *text = map->v[i], *colon = strchr(text, ':');
        size_t n = colon ? (size_t)(colon - text) : strlen(text), k = 0;
        struct rlimit rlimit, now;

        while (k < NM_COUNT(limits) && !nm_strcaseeq(map->k[i], limits[k].name))
            k++;
        if (k == NM_COUNT(limits))
            child_fail(child, EINVAL, "unknown resource limit '%s'", map->k[i]);
        if (rlimit_parse_value(text, n, &rlimit.rlim_cur) < 0 ||
            rlimit_parse_value(colon ? colon + 1 : text, strlen(colon ? colon + 1 : text),
                               &rlimit.rlim_max) < 0)
            child_fail(child, EINVAL, "the resource limit %s = '%s' is not a number",
                       map->k[i], text);
        if (setrlimit((__rlimit_resource_t)limits[k].resource, &rlimit) == 0)
            continue;
        /* The value exceeds the hard limit, and the process lacks CAP_SYS_RESOURCE: use
         * the highest possible value. */
        if (errno != EPERM ||
            getrlimit((__rlimit_resource_t)limits[k].resource, &now) < 0)
            child_fail(child, errno, "cannot set resource limit %s: %s", map->k[i],
                       strerror(errno));
        rlimit.rlim_max = NM_MIN(rlimit.rlim_max, now.rlim_max);
        rlimit.rlim_cur = NM_MIN(rlimit.rlim_cur, rlimit.rlim_max);
        (void)setrlimit((__rlimit_resource_t)limits[k].resource, &rlimit);
    }
}

/* ---- user and capabilities --------------------------------------------------------- */
static int caps_get_permitted(uint64_t *ret_permitted)
{
    struct __user_cap_header_struct header_struct = { _LINUX_CAPABILITY_VERSION_3, 0 };
    struct __user_cap_data_struct d[2];

    if (syscall(SYS_capget, &header_struct, d) < 0)
        return -errno;
    *ret_permitted = d[0].permitted | (uint64_t)d[1].permitted << 32;
    return 0;
}

static int caps_set(uint64_t mask)
{
    struct __user_cap_header_struct header_struct = { _LINUX_CAPABILITY_VERSION_3, 0 };
    uint32_t low = (uint32_t)mask, high = (uint32_t)(mask >> 32);
    struct __user_cap_data_struct d[2] = { { low, low, low }, { high, high, high } };

    return syscall(SYS_capset, &header_struct, d) < 0 ? -errno : 0;
}

static size_t spec_list_groups(const struct exec_spec *spec, gid_t groups[GROUPS_MAX])
{
    size_t n = 0;
    int64_t v;

    for (uint32_t i = 0; i < spec->groups.n && n < GROUPS_MAX; i++)
        if (nm_parse_i64(spec->groups.v[i], &v) == 0)
            groups[n++] = (gid_t)v;
    return n;
}

/* setfsuid(2) and setfsgid(2) report no error, but the next call returns the result. */
static bool process_set_file_ids(uid_t uid, gid_t gid)
{
    (void)syscall(SYS_setfsgid, gid);
    (void)syscall(SYS_setfsuid, uid);
    return (gid_t)syscall(SYS_setfsgid, gid) == gid &&
           (uid_t)syscall(SYS_setfsuid, uid) == uid;
}

int child_run_as_file_user(const struct executor_child *child, int (*step)(void *arg),
                           void *arg)
{
    const struct exec_spec *spec = child->spec;
    int own_count = getgroups(0, NULL), result;
    _cleanup_free_ gid_t *own =
        nm_alloc((size_t)(NM_MAX(own_count, 0) + 1) * sizeof *own);
    gid_t groups[GROUPS_MAX];

    if (own_count < 0 || getgroups(own_count, own) < 0 ||
        syscall(SYS_setgroups, spec_list_groups(spec, groups), groups) < 0 ||
        !process_set_file_ids((uid_t)spec->uid, (gid_t)spec->gid))
        child_fail(child, EPERM, "cannot take the rights of user '%s'", spec->user);
    result = step(arg);
    if (!process_set_file_ids(geteuid(), getegid()) ||
        syscall(SYS_setgroups, (size_t)own_count, own) < 0)
        child_fail(child, EPERM, "cannot give up the rights of user '%s'", spec->user);
    /* As in child_switch_user(). */
    prctl(PR_SET_DUMPABLE, 0);
    return result;
}

static void child_switch_user(const struct executor_child *child)
{
    const struct exec_spec *spec = child->spec;
    gid_t groups[GROUPS_MAX];
    size_t n = spec_list_groups(spec, groups);

    /* The functions of the C library would also try to change the supervisor's threads,
     * which do not exist in this process. */
    static_assert(sizeof(long) == 8, "these system calls can have IDs of 16 bits");
    if (syscall(SYS_setgroups, n, groups) < 0 && (errno != EPERM || geteuid() == 0))
        child_fail(child, errno, "cannot set supplementary groups: %s", strerror(errno));
    if (syscall(SYS_setresgid, spec->gid, spec->gid, spec->gid) < 0 ||
        syscall(SYS_setresuid, spec->uid, spec->uid, spec->uid) < 0)
        child_fail(child, errno, "cannot become user '%s': %s", spec->user,
                   strerror(errno));
    /* The change has set this attribute to fs.suid_dumpable, which can allow other
     * processes of the user to read the supervisor's memory. */
    prctl(PR_SET_DUMPABLE, 0);
}

void child_install_filter(const struct executor_child *child)
{
    struct sock_fprog prog = {
        .len = (unsigned short)(child->spec->seccomp_n / sizeof(struct sock_filter)),
        .filter = (struct sock_filter *)(uintptr_t)child->spec->seccomp,
    };

    if (!prog.len)
        return;
    if (syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, 0, &prog) < 0)
        child_fail(child, errno, "cannot install the system call filter: %s",
                   strerror(errno));
}

static uint64_t child_drop_bounding_caps(const struct executor_child *child)
{
    uint64_t permitted = 0, wanted = 0;
    const char *invalid;

    if (caps_parse(&child->spec->capabilities, &wanted, &invalid) < 0)
        child_fail(child, EINVAL, "unknown capability '%s'", invalid);
    if (caps_get_permitted(&permitted) < 0)
        child_fail(child, errno, "cannot read capabilities: %s", strerror(errno));
    wanted &= permitted;
    for (unsigned i = 0; i < 64; i++)
        if (!(wanted >> i & 1) && prctl(PR_CAPBSET_READ, i, 0, 0, 0) == 1 &&
            prctl(PR_CAPBSET_DROP, i, 0, 0, 0) < 0 && permitted >> CAP_SETPCAP & 1)
            child_fail(child, errno, "cannot drop capability %u: %s", i, strerror(errno));
    return wanted;
}

void child_become_user(const struct executor_child *child)
{
    const struct exec_spec *spec = child->spec;
    bool drop = !spec->keep_capabilities;
    uint64_t caps = drop ? child_drop_bounding_caps(child) : 0;

    if (spec->flags & NOMAD_NO_NEW_PRIVS && prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0)
        child_fail(child, errno, "cannot set no_new_privs: %s", strerror(errno));
    if (drop && spec->ids_set && spec->uid != 0)
        prctl(PR_SET_KEEPCAPS, 1, 0, 0, 0);
    if (spec->ids_set)
        child_switch_user(child);
    if (!drop)
        return;
    if (caps_set(caps) < 0)
        child_fail(child, errno, "cannot set capabilities: %s", strerror(errno));
    prctl(PR_SET_KEEPCAPS, 0, 0, 0, 0);
    /* Make the capabilities ambient. Otherwise a user other than root would lose them at
     * exec. */
    for (unsigned i = 0; geteuid() != 0 && i < 64; i++)
        if (caps >> i & 1)
            prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, i, 0, 0);
}
