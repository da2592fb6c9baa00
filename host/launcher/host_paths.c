/* SPDX-License-Identifier: Apache-2.0 */
/* Checks which host paths a task may see if a policy restricts the agent. Paths are
 * normalized first, so that each path is unambiguous. Inside a protected folder, a task
 * can see only paths that the agent's own user can access. Also checks the paths whose
 * contents the launcher itself trusts: only root must be able to change them. */
#include <fcntl.h>
#include <linux/openat2.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/fsuid.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "launcher/serve.h"

#define LINKS_MAX 8 /* symbolic links that lead to further links */
#define LOOKUP_TIMEOUT_SECONDS 20
#define LOOKUP_PATIENCE_MS 2000 /* for one path, after the launcher has exited */

/* Removes "//" and "/./" from a path. Otherwise the path would not match an exclusion in
 * a list of the policy. */
static const char *host_path_clean(struct nm_arena *arena, const char *path)
{
    char *out = nm_arena_str(arena, path), *to = out;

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

void host_paths_normalize(struct exec_spec *spec, struct nm_arena *arena)
{
    spec->root = host_path_clean(arena, nm_s(spec->root));
    for (uint32_t i = 0; i < spec->chroot.n; i++)
        spec->chroot.k[i] = host_path_clean(arena, nm_s(spec->chroot.k[i]));
    for (uint32_t i = 0; i < spec->mounts.n; i++) {
        struct nomad_mount *mount = spec->mounts.v[i];

        mount->host_path = host_path_clean(arena, nm_s(mount->host_path));
    }
    for (uint32_t i = 0; i < spec->devices.n; i++) {
        struct nomad_device_file *file = spec->devices.v[i];

        file->host_path = host_path_clean(arena, nm_s(file->host_path));
    }
}

/* Returns true if the agent's user can open `path`, starting from a folder that the
 * operator has listed. Uses the file system permissions of that user. */
static bool host_path_agent_can_reach(const char *folder, const char *path,
                                      const void *arg)
{
    struct open_how how = { .flags = O_PATH | O_CLOEXEC,
                            .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS };
    const struct launcher_state *launcher = arg;
    const char *rest = path + NM_MIN(strlen(folder), strlen(path));
    _cleanup_close_ int at = open(folder, O_PATH | O_CLOEXEC), fd = -1;
    int code = 0;

    rest += strspn(rest, "/");
    if (at < 0 || !*rest)
        return true; /* the executor reports the error */
    (void)setfsgid(launcher->agent_group);
    (void)setfsuid(launcher->agent);
    fd = (int)syscall(SYS_openat2, at, rest, &how, sizeof how);
    code = fd < 0 ? -errno : 0;
    (void)setfsuid(0);
    (void)setfsgid(0);
    return code != -EACCES;
}

static int host_path_check(const struct launcher_state *launcher, const char *path,
                           bool write, struct nm_error *error)
{
    if (policy_find_folder(launcher->policy->writable, path, host_path_agent_can_reach,
                           launcher) ||
        (!write && policy_find_folder(launcher->policy->folders, path,
                                      host_path_agent_can_reach, launcher)))
        return 0;
    return nm_fail(error, -EACCES,
                   "'%s' is in a folder that the agent's user cannot read. To allow it, "
                   "add it to '%s' in " POLICY_PATH,
                   path, write ? "writable" : "folders");
}

/* A message of the process that looks up paths. Each is smaller than PIPE_BUF. */
struct lookup_report {
    bool is_final;
    struct nm_error error; /* the result if no further message follows */
};

/* Names the path of the next lookups on stdout. */
static void lookup_announce(const char *path)
{
    struct lookup_report report = { 0 };

    nm_fail(&report.error, -EAGAIN,
            "the file system of '%s' does not answer within %d seconds", path,
            LOOKUP_TIMEOUT_SECONDS);
    if (write(STDOUT_FILENO, &report, sizeof report) < 0)
        _exit(1);
}

static int lookup_check_path(const struct launcher_state *launcher, const char *path,
                             bool is_writable, struct nm_error *error)
{
    struct stat status;
    int code;

    lookup_announce(path);
    code = launcher->policy ? host_path_check(launcher, path, is_writable, error) : 0;
    if (code == 0) /* The executor would hang here, and could not name the path. */
        (void)lstat(path, &status);
    return code;
}

/* Checks a path of the chroot map, and stores its real path in `ret_real` unless it stays
 * as it is. With a policy, the system's own symbolic links, like /bin, are resolved once
 * and in advance, and the executor follows no links. Other links are not trusted: anyone
 * who can write in a visible folder could have created them. */
static int lookup_check_shown(const struct launcher_state *launcher, const char *path,
                              char ret_real[static PATH_MAX], struct nm_error *error)
{
    char real[PATH_MAX];

    lookup_announce(path);
    if (realpath(path, real))
        path = real;
    if (policy_check_folder(launcher->policy, path, false, error) < 0)
        return error->code;
    if (launcher->policy && path == real)
        memcpy(ret_real, real, strlen(real) + 1);
    return lookup_check_path(launcher, path, false, error);
}

/* Checks all paths, and reports to `fd`. A lookup that hangs can outlast each signal, so
 * this process keeps no other descriptor, such as the lock of the launcher. */
[[noreturn]] static void lookup_run(const struct launcher_state *launcher,
                                    const struct exec_spec *spec,
                                    char (*real_paths)[PATH_MAX], int fd)
{
    struct lookup_report report = { .is_final = true };
    struct nm_error *error = &report.error;
    int code = 0;

    if (dup2(fd, STDOUT_FILENO) < 0)
        _exit(1);
    (void)syscall(SYS_close_range, STDOUT_FILENO + 1, ~0U, 0);
    alarm(LOOKUP_TIMEOUT_SECONDS); /* The parent can be killed first. */
    for (uint32_t i = 0; code == 0 && i < spec->chroot.n; i++)
        code = lookup_check_shown(launcher, spec->chroot.k[i], real_paths[i], error);
    for (uint32_t i = 0; code == 0 && i < spec->mounts.n; i++) {
        const struct nomad_mount *mount = spec->mounts.v[i];

        if (!path_is_below(nm_s(mount->host_path), launcher->alloc_path))
            code = lookup_check_path(launcher, nm_s(mount->host_path), !mount->readonly,
                                     error);
    }
    for (uint32_t i = 0; code == 0 && i < spec->devices.n; i++) {
        const struct nomad_device_file *file = spec->devices.v[i];

        code = lookup_check_path(launcher, nm_s(file->host_path), true, error);
    }
    error->code = code;
    _exit(write(STDOUT_FILENO, &report, sizeof report) < 0);
}

static int lookup_wait(const struct launcher_state *launcher,
                       const struct exec_spec *spec, char (*real_paths)[PATH_MAX],
                       int result_fd, struct nm_error *error)
{
    int64_t deadline_ns = nm_mono_ns() + LOOKUP_TIMEOUT_SECONDS * NM_SECOND;
    struct lookup_report last = { 0 }, next;
    int ends[2];
    pid_t pid;

    if (pipe2(ends, O_CLOEXEC) < 0)
        return nm_fail(error, -errno, "cannot create a pipe: %s", nm_code_text(-errno));
    nm_fail(&last.error, -EAGAIN, "cannot run the process that checks the task's paths");
    pid = fork();
    if (pid == 0)
        lookup_run(launcher, spec, real_paths, ends[1]);
    close(ends[1]);
    while (!last.is_final && nm_mono_ns() < deadline_ns) {
        struct pollfd answer = { .fd = ends[0], .events = POLLIN };
        struct pollfd result = { .fd = result_fd };

        if (poll(&answer, 1, LOOKUP_PATIENCE_MS) <= 0) {
            if (poll(&result, 1, 0) > 0)
                break; /* The launcher has exited, and the next one waits for the lock. */
            continue;
        }
        if (read(ends[0], &next, sizeof next) != sizeof next)
            break;
        last = next;
    }
    close(ends[0]);
    if (last.is_final) /* The executor must not inherit a child. */
        (void)waitpid(pid, NULL, 0);
    *error = last.error;
    return error->code;
}

int host_path_check_access(const struct launcher_state *launcher, struct exec_spec *spec,
                           int result_fd, struct nm_error *error)
{
    char(*real_paths)[PATH_MAX];
    int code;

    if (!(spec->chroot.n || spec->mounts.n || spec->devices.n))
        return 0;
    /* The specification points into this memory until the process ends. */
    real_paths = mmap(NULL, ((size_t)spec->chroot.n + 1) * PATH_MAX,
                      PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (real_paths == MAP_FAILED)
        return nm_fail(error, -errno, "cannot check the task's paths: %s",
                       nm_code_text(-errno));
    code = lookup_wait(launcher, spec, real_paths, result_fd, error);
    for (uint32_t i = 0; code == 0 && i < spec->chroot.n; i++)
        if (*real_paths[i])
            spec->chroot.k[i] = real_paths[i];
    return code;
}

/* ---- data directories -------------------------------------------------------------- */
static int host_path_open_folder(const char *path, uint64_t resolve)
{
    struct open_how how = { .flags = O_PATH | O_DIRECTORY | O_CLOEXEC,
                            .resolve = resolve };
    int fd = (int)syscall(SYS_openat2, AT_FDCWD, path, &how, sizeof how);

    return fd < 0 ? -errno : fd;
}

void host_path_read_current(int folder, char ret_path[static PATH_MAX])
{
    char link[40];
    ssize_t length;

    snprintf(link, sizeof link, "/proc/self/fd/%d", folder);
    length = readlink(link, ret_path, PATH_MAX - 1);
    ret_path[NM_MAX(length, 0)] = 0;
}

/* Replaces *path by the real path. Uses the permissions of the agent's user, so that no
 * answer reveals the names and links in a closed folder. Returns 0 or -errno. */
static int host_path_resolve_as_agent(const struct launcher_state *launcher,
                                      struct nm_arena *arena, const char **path)
{
    _cleanup_close_ int folder = -1;
    char real[PATH_MAX];

    (void)setfsgid(launcher->agent_group);
    (void)setfsuid(launcher->agent);
    folder = host_path_open_folder(*path, RESOLVE_NO_MAGICLINKS);
    (void)setfsuid(0);
    (void)setfsgid(0);
    /* The launcher lacks the agent's supplementary groups. The path must then be real. */
    if (folder == -EACCES && !strstr(*path, "..")) {
        *path = host_path_clean(arena, *path);
        return 0;
    }
    if (folder < 0)
        return folder;
    host_path_read_current(folder, real);
    *path = nm_arena_str(arena, real);
    return 0;
}

static bool host_path_is_mount(const char *path)
{
    struct statx status;

    return statx(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW, 0, &status) == 0 &&
           status.stx_attributes & STATX_ATTR_MOUNT_ROOT;
}

/* Makes a folder a mount point, unless it is one. Returns 0 or -errno. */
static int host_path_make_mount(const struct launcher_state *launcher, const char *path)
{
    _cleanup_close_ int folder = -1, lock = -1;

    if (host_path_is_mount(path))
        return 0;
    /* Several launchers can start at the same time. Only root can open this folder. */
    lock = openat(launcher->net_dir, ".", O_RDONLY | O_CLOEXEC);
    if (lock < 0 || flock(lock, LOCK_EX) < 0)
        return -errno;
    if (host_path_is_mount(path))
        return 0;
    folder = host_path_open_folder(path, RESOLVE_NO_SYMLINKS);
    return folder < 0 ? folder : mount_onto_itself(folder);
}

int host_paths_mount_data_dirs(const struct launcher_state *launcher, const char *path,
                               struct nm_error *reterr)
{
    _cleanup_free_ char *list = nm_strdup(launcher->policy->data_dirs);
    char *rest = list;

    for (const char *folder; (folder = strtok_r(rest, " \t", &rest));) {
        int code;

        if (*folder != '/' || (path && !path_is_below(path, folder)))
            continue;
        code = host_path_make_mount(launcher, folder);
        /* No launcher can work below a missing folder, or below a symbolic link. */
        if (code < 0 && (path || (code != -ENOENT && code != -ELOOP)))
            return nm_fail(reterr, code,
                           "cannot make '%s' a mount point: %s. In a container, use a "
                           "volume for this folder, or run the agent as root",
                           folder, nm_code_text(code));
    }
    return 0;
}

int host_path_open_data_dir(const struct launcher_state *launcher, struct nm_arena *arena,
                            const char **path, struct nm_error *reterr)
{
    const struct launcher_policy *policy = launcher->policy;
    int code = policy ? host_path_resolve_as_agent(launcher, arena, path) : 0;
    struct stat status;
    int folder;

    if (code < 0)
        return nm_fail(reterr, code, "cannot open the data directory '%s': %s", *path,
                       nm_code_text(code));
    if (policy && (policy_check_data_dir(policy, *path, reterr) < 0 ||
                   host_paths_mount_data_dirs(launcher, *path, reterr) < 0))
        return -EACCES;
    /* Open the real path: the agent's path may lead to a mount of another user. */
    folder = host_path_open_folder(*path, policy ? RESOLVE_NO_SYMLINKS : 0);
    if (folder < 0)
        return nm_fail(reterr, folder, "cannot open the data directory '%s': %s", *path,
                       nm_code_text(folder));
    if (!policy || (fstat(folder, &status) == 0 && status.st_uid == launcher->agent))
        return folder;
    close(folder);
    return nm_fail(reterr, -EPERM, "'%s' must belong to the agent's user (chown)", *path);
}

int host_path_check_data_dir(const struct launcher_policy *policy, int folder,
                             struct nm_error *reterr)
{
    char path[PATH_MAX];

    host_path_read_current(folder, path);
    return policy_check_data_dir(policy, path, reterr);
}

/* ---- paths that only root can change ----------------------------------------------- */
static int host_path_check_components(const struct launcher_policy *policy,
                                      const char *path, bool is_parent, int links_left,
                                      struct nm_error *reterr);

static int host_path_check_link_target(const struct launcher_policy *policy,
                                       const char *link, bool is_parent, int links_left,
                                       struct nm_error *reterr)
{
    _cleanup_free_ char *absolute = NULL;
    char target[PATH_MAX];
    ssize_t size = readlink(link, target, sizeof target - 1);
    int folder_size = (int)(strrchr(link, '/') - link) + 1;

    if (size <= 0 || links_left == 0)
        return nm_fail(reterr, -ELOOP, "cannot follow the link '%s'", link);
    target[size] = 0;
    absolute = nm_asprintf("%.*s%s", *target == '/' ? 0 : folder_size, link, target);
    return host_path_check_components(policy, absolute, is_parent, links_left - 1,
                                      reterr);
}

/* Checks the last component of a path whose parent folders were checked. */
static int host_path_check_component(const struct launcher_policy *policy,
                                     const char *path, bool is_parent, int links_left,
                                     struct nm_error *reterr)
{
    char real[PATH_MAX];
    struct stat status;
    bool is_open;

    if (lstat(path, &status) < 0)
        return nm_fail(reterr, -errno, "cannot use '%s': %s", path, nm_code_text(-errno));
    if (S_ISLNK(status.st_mode) && status.st_uid == 0)
        return host_path_check_link_target(policy, path, is_parent, links_left, reterr);
    /* A sticky folder protects a file of root that exists, such as the executor. But a
     * file that a policy names can be missing, and the agent can request files of root
     * and move them there. */
    is_open =
        status.st_mode & 022 && (policy || !is_parent || !(status.st_mode & S_ISVTX));
    if (status.st_uid != 0 || is_open)
        return nm_fail(reterr, -EPERM,
                       "'%s' must belong to root and must not be writable by other "
                       "users: use chown root and chmod go-w",
                       path);
    /* Below data_dirs, the launcher creates files of root at the request of the agent. */
    if (policy && !is_parent &&
        (!realpath(path, real) || policy_check_data_dir(policy, real, NM_UNREAD) == 0))
        return nm_fail(reterr, -EPERM,
                       "'%s' must be outside of 'data_dirs' in " POLICY_PATH, path);
    return 0;
}

/* Checks the components from the root downward, so that no checked component can change
 * while the next one is resolved. */
static int host_path_check_components(const struct launcher_policy *policy,
                                      const char *path, bool is_parent, int links_left,
                                      struct nm_error *reterr)
{
    _cleanup_free_ char *prefix = nm_strdup(path);
    int code = host_path_check_component(policy, "/", true, links_left, reterr);

    for (size_t end = strspn(path, "/"); code == 0 && path[end];) {
        size_t next;

        end += strcspn(path + end, "/");
        next = end + strspn(path + end, "/");
        prefix[end] = 0;
        code = host_path_check_component(policy, prefix, is_parent || path[next],
                                         links_left, reterr);
        prefix[end] = path[end];
        end = next;
    }
    return code;
}

int host_path_check_root_only(const struct launcher_policy *policy, const char *path,
                              struct nm_error *reterr)
{
    if (*path != '/')
        return nm_fail(reterr, -EINVAL, "'%s' is not an absolute path", path);
    return host_path_check_components(policy, path, false, LINKS_MAX, reterr);
}

/* Opens `state_dir` of the policy, and creates it first if `create` is true. */
static int state_dir_open_top(const struct launcher_policy *policy, bool create,
                              struct nm_error *reterr)
{
    const char *path = policy->state_dir + strspn(policy->state_dir, " \t");
    struct nm_error error = { 0 };
    int code, top;

    if (create && *path == '/')
        (void)mkdir(path, 0700);
    code = host_path_check_root_only(policy, path, &error);
    if (code < 0)
        return nm_fail(reterr, code, "'state_dir' in " POLICY_PATH ": %s", error.what);
    top = open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (top < 0)
        return nm_fail(reterr, -errno, "cannot open '%s': %s", path,
                       nm_code_text(-errno));
    return top;
}

int state_dir_open(const struct launcher_state *launcher, const char *subject,
                   bool create, struct nm_error *reterr)
{
    _cleanup_close_ int top = -1, created = -1;
    _cleanup_free_ char *path = NULL;
    int folder;

    if (launcher->policy) {
        top = state_dir_open_top(launcher->policy, create, reterr);
        if (top < 0)
            return top;
        /* Several agents can share the folder. */
        path = nm_asprintf("%s%s", subject, launcher->alloc_path);
    } else {
        top = fcntl(launcher->data_dir, F_DUPFD_CLOEXEC, 3);
        path = nm_strdup(subject);
    }
    created = create ? beneath_mkdir(top, path, 0700) : -1;
    folder = create && created < 0 ? created : beneath_open(top, path, O_RDONLY);
    if (folder < 0)
        return nm_fail(reterr, folder, "cannot open the launcher's folder '%s': %s", path,
                       nm_code_text(folder));
    return folder;
}
