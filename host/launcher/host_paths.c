/* SPDX-License-Identifier: Apache-2.0 */
/* Checks which host paths a task may see if a policy restricts the agent. Paths are
 * normalized first, so that each path is unambiguous. Inside a protected folder, a task
 * can see only paths that the agent's own user can access. */
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <sys/fsuid.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "launcher/serve.h"

/* Removes "//" and "/./" from a path. Otherwise the path would not match an exclusion in
 * a list of the policy. */
static const char *host_path_clean(struct nm_arena *a, const char *path)
{
    char *out = nm_arena_str(a, path), *to = out;

    for (const char *p = path; *p;) {
        size_t n = strcspn(p, "/");

        if (n && !(n == 1 && *p == '.')) {
            if (to > out || *path == '/')
                *to++ = '/';
            memmove(to, p, n);
            to += n;
        }
        p += n + (p[n] == '/');
    }
    *to = 0;
    return *out || *path != '/' ? out : "/";
}

/* Resolves the system's own symbolic links, like /bin, once and in advance. Other links
 * are not trusted: anyone who can write in a visible folder could have created them. Only
 * paths that the policy allows are resolved. A missing path stays as it is; the executor
 * follows no links. */
static const char *host_path_resolve(const struct policy *p, struct nm_arena *a,
                                     const char *path)
{
    const char *name = host_path_clean(a, path);
    char real[PATH_MAX];

    return *name == '/' && policy_check_folder(p, name, false, NM_UNREAD) == 0 &&
                   realpath(name, real)
               ? nm_arena_str(a, real)
               : name;
}

void host_paths_normalize(const struct policy *p, struct exec_spec *s, struct nm_arena *a)
{
    s->root = host_path_clean(a, nm_s(s->root));
    for (uint32_t i = 0; i < s->chroot.n; i++)
        s->chroot.k[i] = host_path_resolve(p, a, nm_s(s->chroot.k[i]));
    for (uint32_t i = 0; i < s->mounts.n; i++) {
        struct nomad_mount *m = s->mounts.v[i];

        m->host_path = host_path_clean(a, nm_s(m->host_path));
    }
    for (uint32_t i = 0; i < s->devices.n; i++) {
        struct nomad_device_file *d = s->devices.v[i];

        d->host_path = host_path_clean(a, nm_s(d->host_path));
    }
}

/* Returns true if the agent's user can open `path`, starting from a folder that the
 * operator has listed. Uses the file system permissions of that user. */
static bool host_path_agent_can_reach(const char *folder, const char *path,
                                      const void *arg)
{
    struct open_how how = { .flags = O_PATH | O_CLOEXEC,
                            .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS };
    const struct launcher_state *l = arg;
    const char *rest = path + NM_MIN(strlen(folder), strlen(path));
    _cleanup_close_ int at = open(folder, O_PATH | O_CLOEXEC), fd = -1;
    int code = 0;

    rest += strspn(rest, "/");
    if (at < 0 || !*rest)
        return true; /* the executor reports the error */
    (void)setfsgid(l->agent_group);
    (void)setfsuid(l->agent);
    fd = (int)syscall(SYS_openat2, at, rest, &how, sizeof how);
    code = fd < 0 ? -errno : 0;
    (void)setfsuid(0);
    (void)setfsgid(0);
    return code != -EACCES;
}

static int host_path_check(const struct launcher_state *l, const char *path, bool write,
                           struct nm_error *e)
{
    if (policy_find_folder(l->policy->writable, path, host_path_agent_can_reach, l) ||
        (!write &&
         policy_find_folder(l->policy->folders, path, host_path_agent_can_reach, l)))
        return 0;
    return nm_fail(e, -EACCES,
                   "'%s' is in a folder that the agent's user cannot read. To allow it, "
                   "add it to '%s' in " POLICY_PATH,
                   path, write ? "writable" : "folders");
}

int host_path_check_access(const struct launcher_state *l, const struct exec_spec *s,
                           struct nm_error *e)
{
    int code = 0;

    for (uint32_t i = 0; code == 0 && i < s->chroot.n; i++)
        code = host_path_check(l, s->chroot.k[i], false, e);
    for (uint32_t i = 0; code == 0 && i < s->mounts.n; i++) {
        const struct nomad_mount *m = s->mounts.v[i];

        if (!path_is_below(m->host_path, l->alloc_path))
            code = host_path_check(l, m->host_path, !m->readonly, e);
    }
    for (uint32_t i = 0; code == 0 && i < s->devices.n; i++)
        code = host_path_check(
            l, ((const struct nomad_device_file *)s->devices.v[i])->host_path, true, e);
    return code;
}
