/* SPDX-License-Identifier: Apache-2.0 */
/* Creates read-only mounts of paths of the node, which container engines use as sources.
 *
 * The protection of a volume must not depend on the engine. So the source itself is
 * read-only, and the kernel locks this option for each copy (mount_namespaces(7)).
 *
 * The launcher reads below alloc_dir for the agent, so the mounts for an agent without
 * root are elsewhere. Nobody can enter a mount without access to its source. */
#include <fcntl.h>
#include <linux/openat2.h>
#include <sched.h>
#include <sys/fsuid.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/mount_table.h"
#include "base/mounts.h"
#include "base/node_mounts.h"
#include "launcher/serve.h"

#define TARGET_DEPTH 3   /* <allocation>.mounts/<task ID>/<number> */
#define SUBMOUNTS_MAX 32 /* All programs of the node share one table of mounts. */
#define UNUSED_ID 65535  /* No user or group has it: it was -1 in 16-bit calls. */

/* Returns the number of names in a path, or 0 if one is empty or begins with a dot. A
 * path with at most TARGET_DEPTH such names cannot lead into a mount. */
static unsigned path_count_plain_names(const char *path)
{
    for (unsigned count = 1; *path && *path != '/' && *path != '.'; count++) {
        path += strcspn(path, "/");
        if (!*path++)
            return count;
    }
    return 0;
}

/* Opens a source as the first user who can reach it. Stores the mode of a folder that
 * admits only such users, if its group is that of the agent. */
static int source_open(const struct launcher_state *launcher, const char *path,
                       mode_t *ret_mode)
{
    const struct {
        uid_t user;
        gid_t group;
        mode_t mode;
    } readers[] = { { UNUSED_ID, UNUSED_ID, 0711 },
                    { launcher->owner, launcher->owner_group, 0710 },
                    { geteuid(), getegid(), 0700 } };
    struct open_how how = { .flags = O_PATH | O_CLOEXEC,
                            .resolve = RESOLVE_NO_MAGICLINKS };
    int source = -EACCES;

    for (size_t i = 0; source == -EACCES && i < NM_COUNT(readers); i++) {
        (void)setfsgid(readers[i].group);
        (void)setfsuid(readers[i].user);
        if ((uid_t)setfsuid((uid_t)-1) != readers[i].user)
            continue; /* The user namespace of the launcher lacks this ID. */
        source = (int)syscall(SYS_openat2, AT_FDCWD, path, &how, sizeof how);
        source = source < 0 ? -errno : source;
        *ret_mode = readers[i].mode;
    }
    (void)setfsuid(geteuid());
    (void)setfsgid(getegid());
    return source;
}

/* Checks that a copy of `source` adds few mounts. If it contained the mount points, each
 * copy would also get all earlier and later copies. */
static int source_check_size(const struct launcher_state *launcher, int source)
{
    _cleanup_(nm_mount_table_done) struct nm_mount_table table = nm_mount_table_open();
    char path[PATH_MAX];
    size_t count = 0;

    host_path_read_current(source, path);
    if (path_is_below(launcher->policy ? NM_READ_ONLY_MOUNTS : launcher->alloc_path,
                      path))
        return -E2BIG;
    for (struct nm_mount_row row; nm_mount_table_next(&table, &row);)
        if (!nm_streq(row.point, path) && path_is_below(row.point, path) &&
            ++count > SUBMOUNTS_MAX)
            return -E2BIG;
    return 0;
}

/* Attaches `tree` in a mount namespace of this process, and returns a copy of it with
 * locked options, or -errno. The kernel locks them when it copies a mount to another user
 * namespace. */
static int helper_clone_locked(int tree, bool is_folder, int folder)
{
    int code;

    /* Unlike a descriptor, the working directory moves to each new namespace. */
    if (fchdir(folder) < 0 || unshare(CLONE_NEWNS) < 0)
        return -errno;
    code = nm_mount_set_propagation("/", MS_SLAVE);
    if (code == 0)
        code = bind_attach(tree, is_folder, AT_FDCWD, LAUNCHER_READ_ONLY_NAME);
    if (code < 0)
        return code;
    if (unshare(CLONE_NEWUSER | CLONE_NEWNS) < 0)
        return -EUSERS;
    code = open_tree(AT_FDCWD, LAUNCHER_READ_ONLY_NAME,
                     OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_RECURSIVE);
    return code < 0 ? -errno : code;
}

/* Replaces the descriptor `tree` by a locked copy, and creates its place in `folder`. */
static int mount_lock_options(int tree, bool is_folder, int folder)
{
    pid_t helper =
        (pid_t)syscall(SYS_clone, CLONE_FILES | SIGCHLD, NULL, NULL, NULL, NULL);
    int status;

    if (helper == 0) {
        int copy = helper_clone_locked(tree, is_folder, folder);

        _exit(copy < 0 ? -copy : dup3(copy, tree, O_CLOEXEC) < 0 || close(copy) < 0);
    }
    if (helper < 0 || waitpid(helper, &status, 0) < 0)
        return -errno;
    return WIFEXITED(status) ? -WEXITSTATUS(status) : -EINTR;
}

/* Mounts a read-only copy of `source` in an empty folder. */
static int folder_mount_source(int folder, int source)
{
    struct mount_attr options = { .attr_set = MOUNT_ATTR_RDONLY };
    _cleanup_close_ int tree = mount_clone(source, MS_SLAVE, AT_RECURSIVE), place = -1;
    struct stat status;
    int code;

    if (tree < 0)
        return tree == -EPERM || tree == -EACCES || tree == -ENOSYS ? -ENOTSUP : tree;
    if (fstat(source, &status) < 0 ||
        mount_setattr(tree, "", AT_EMPTY_PATH | AT_RECURSIVE, &options, sizeof options) <
            0)
        return -errno;
    code = mount_lock_options(tree, S_ISDIR(status.st_mode), folder);
    place = code < 0 ? code : beneath_open(folder, LAUNCHER_READ_ONLY_NAME, O_PATH);
    return place < 0 ? place : nm_mount_attach(tree, place, NM_MOUNT_SAFE);
}

/* Opens the folder with the mounts for an agent without root. */
static int top_open(const struct launcher_state *launcher, bool create)
{
    _cleanup_free_ char *path = nm_asprintf(NM_READ_ONLY_MOUNTS "/%u", launcher->owner);
    int top;

    if (create) {
        (void)mkdir(NM_READ_ONLY_MOUNTS, 0755);
        (void)mkdir(path, 0755);
    }
    top = open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    return top < 0 ? -errno : top;
}

/* Returns a descriptor of the parent of the target, which has no entry *ret_name. */
static int target_prepare(const struct launcher_state *launcher,
                          const struct op_request *request, const char **ret_name)
{
    _cleanup_close_ int top = -1;
    int parent, code;

    if (!launcher->policy)
        return bind_prepare_target(launcher, request, ret_name);
    top = top_open(launcher, true);
    parent = top < 0 ? top : beneath_parent(top, request->v[BIND_TARGET], true, ret_name);
    code = parent < 0 ? parent : tree_remove(parent, *ret_name, true);
    if (code < 0)
        nm_closep(&parent);
    return code < 0 ? code : parent;
}

static int read_only_create(const struct launcher_state *launcher,
                            const struct op_request *request)
{
    _cleanup_close_ int source = -1, parent = -1, folder = -1;
    const char *name;
    mode_t mode;
    int code;

    if (*request->v[BIND_PATH] != '/' ||
        path_count_plain_names(request->v[BIND_TARGET]) != TARGET_DEPTH)
        return -EINVAL;
    if (geteuid() != 0)
        return -ENOTSUP;
    source = source_open(launcher, request->v[BIND_PATH], &mode);
    code = source < 0 ? source : source_check_size(launcher, source);
    parent = code < 0 ? code : target_prepare(launcher, request, &name);
    if (parent < 0)
        return parent;
    if (mkdirat(parent, name, 0700) < 0)
        return -errno;
    folder = beneath_open(parent, name, O_RDONLY | O_DIRECTORY);
    code = folder < 0 ? folder : folder_mount_source(folder, source);
    if (code == 0 && (fchown(folder, (uid_t)-1, launcher->owner_group) < 0 ||
                      fchmod(folder, mode) < 0))
        code = -errno;
    if (code < 0)
        (void)tree_remove(parent, name, true);
    return code;
}

int op_bind_read_only(struct launcher_state *launcher, const struct op_request *request,
                      struct nm_error *reterr)
{
    int code = read_only_create(launcher, request);
    const char *reason = nm_code_text(code);

    if (code == -ENOTSUP)
        reason = "the agent lacks the permission to mount";
    else if (code == -E2BIG)
        reason =
            "it contains the folders of the agent, or too many mounts; use a smaller "
            "volume, or list the namespace in old_runtime_namespaces of the driver";
    else if (code == -EUSERS)
        reason = "the kernel refuses a user namespace; raise the sysctl "
                 "user.max_user_namespaces";
    return code < 0 ? nm_fail(reterr, code, "cannot mount '%s' read-only: %s",
                              request->v[BIND_PATH], reason)
                    : 0;
}

int read_only_remove(const struct launcher_state *launcher, const char *path)
{
    unsigned depth = path_count_plain_names(path);
    _cleanup_close_ int top = -1, parent = -1;
    const char *name;

    if (!launcher->policy || depth == 0 || depth > TARGET_DEPTH)
        return 0;
    top = top_open(launcher, false);
    parent = top < 0 ? top : beneath_parent(top, path, false, &name);
    return parent == -ENOENT ? 0 : parent < 0 ? parent : tree_remove(parent, name, true);
}
