/* SPDX-License-Identifier: Apache-2.0 */
/* Creates mount points for container engines, which accept only names and follow links.
 *
 * The source is a file or folder that tasks can replace at any time. The launcher opens
 * the source once, and mounts the descriptor in a folder that no task sees. The name of
 * this mount point then leads to the same file until the task ends. */
#include <fcntl.h>
#include <unistd.h>

#include "base/mounts.h"
#include "base/resolve.h"
#include "launcher/serve.h"

enum { BIND_IS_FIXED }; /* the numbers of a request */

/* Opens a path below a folder, and follows the links that stay below this folder. */
static int bind_open_source(int folder, const char *path)
{
    int source = nm_resolve_beneath(folder, path, 0);

    /* Docker also creates a missing source as a folder. */
    return source == -ENOENT ? beneath_mkdir(folder, path, 0) : source;
}

int bind_attach(int tree, bool is_folder, int folder, const char *name)
{
    _cleanup_close_ int target = -1;

    if (is_folder ? mkdirat(folder, name, 0) : mknodat(folder, name, S_IFREG, 0))
        return -errno;
    target = beneath_open(folder, name, O_PATH);
    return target < 0 ? target : nm_mount_attach(tree, target, NM_MOUNT_SAFE);
}

/* Replaces the mount if the launcher lacks the permission to mount. A file gets a hard
 * link. A folder gets a symbolic link, which is safe only if no task can replace the
 * folder. Returns 0 or -ENOTSUP. */
static int bind_link(const struct launcher_state *launcher,
                     const struct op_request *request, int source, int folder,
                     const char *name)
{
    const char *path = nm_arena_printf(request->arena, "%s/%s", request->v[BIND_FOLDER],
                                       request->v[BIND_PATH]);
    const char *descriptor = nm_arena_printf(request->arena, "/proc/self/fd/%d", source);
    _cleanup_close_ int fixed = -1;

    if (launcher->policy)
        return -ENOTSUP; /* root must not create links at the request of the agent */
    if (linkat(AT_FDCWD, descriptor, folder, name, AT_SYMLINK_FOLLOW) == 0)
        return 0;
    if (request->f.v[BIND_IS_FIXED])
        fixed = beneath_open(launcher->alloc_dir, path, O_PATH | O_DIRECTORY);
    path = nm_arena_printf(request->arena, "%s/%s", launcher->alloc_path, path);
    return fixed >= 0 && symlinkat(path, folder, name) == 0 ? 0 : -ENOTSUP;
}

/* Creates the top folder of a mount point, with the protection of the source. This must
 * precede its subfolders: a user who has opened one of them would keep the access. */
static int bind_protect_target(const struct launcher_state *launcher,
                               const struct op_request *request)
{
    const char *target = request->v[BIND_TARGET];
    const char *top = nm_arena_strn(request->arena, target, strcspn(target, "/"));
    _cleanup_close_ int from = folder_open_allocation(launcher, request->v[BIND_FOLDER]);
    _cleanup_close_ int to = beneath_mkdir(launcher->alloc_dir, top, 0);
    struct stat status;

    if (from < 0 || to < 0)
        return NM_MIN(from, to);
    if (fstat(from, &status) < 0)
        return -errno;
    if (status.st_mode & S_IXOTH)
        return 0;
    if (launcher->policy &&
        fchownat(to, "", (uid_t)-1, launcher->owner_group, AT_EMPTY_PATH) < 0)
        return -errno;
    return beneath_chmod(to, launcher->policy ? 0750 : 0700);
}

int bind_prepare_target(const struct launcher_state *launcher,
                        const struct op_request *request, const char **ret_name)
{
    const char *target = request->v[BIND_TARGET];
    int folder = beneath_parent(launcher->alloc_dir, target, false, ret_name);
    int code;

    if (folder == -ENOENT) { /* This is the first mount point of a container. */
        mounts_remove_strays(launcher);
        folder = bind_protect_target(launcher, request);
        if (folder == 0)
            folder = beneath_parent(launcher->alloc_dir, target, true, ret_name);
    }
    if (folder == -ENOTDIR) /* strays.c has replaced the folder. */
        return -ENAMETOOLONG;
    /* An earlier launcher may have begun this request. */
    code = folder < 0 ? folder : tree_remove(folder, *ret_name, true);
    if (code < 0)
        nm_closep(&folder);
    return code < 0 ? code : folder;
}

static int bind_create(const struct launcher_state *launcher,
                       const struct op_request *request)
{
    _cleanup_close_ int top = -1, source = -1, folder = -1, tree = -1;
    char source_path[PATH_MAX];
    struct stat status;
    const char *name;

    top = beneath_mkdir(launcher->alloc_dir, request->v[BIND_FOLDER], 0);
    source = top < 0 ? top : bind_open_source(top, request->v[BIND_PATH]);
    if (source < 0)
        return source == -ELOOP ? -EXDEV : source;
    if (fstat(source, &status) < 0)
        return -errno;
    host_path_read_current(source, source_path);
    if (!*source_path || mount_path_is_long(source_path))
        return -ENAMETOOLONG;
    folder = bind_prepare_target(launcher, request, &name);
    if (folder < 0)
        return folder;
    /* The removal of a peer would also unmount the mounts below its source. */
    tree = mount_clone(source, MS_SLAVE, AT_RECURSIVE);
    if (tree == -EPERM || tree == -EACCES || tree == -ENOSYS)
        return bind_link(launcher, request, source, folder, name);
    return tree < 0 ? tree : bind_attach(tree, S_ISDIR(status.st_mode), folder, name);
}

int op_bind(struct launcher_state *launcher, const struct op_request *request,
            struct nm_error *reterr)
{
    int code = bind_create(launcher, request);
    const char *reason = nm_code_text(code);

    if (code == -EXDEV)
        reason = "a symbolic link in the path is broken, or leads out of the folder";
    else if (code == -ENAMETOOLONG)
        reason = "the path of a mount of this allocation has become too long; use fewer "
                 "nested folders, and replace the allocation";
    else if (code == -ENOTSUP)
        reason = "a task can replace this path, and the agent lacks the permission to "
                 "protect it with a mount";
    return code < 0 ? nm_fail(reterr, code, "cannot mount '%s/%s': %s",
                              request->v[BIND_FOLDER], request->v[BIND_PATH], reason)
                    : 0;
}

int op_unbind(struct launcher_state *launcher, const struct op_request *request,
              struct nm_error *reterr)
{
    const char *path = request->v[0], *name = NULL;
    _cleanup_close_ int parent = -1;
    int code;

    parent = beneath_parent(launcher->alloc_dir, path, false, &name);
    code = parent < 0 ? parent : tree_remove(parent, name, true);
    if (code == 0 || code == -ENOENT)
        code = read_only_remove(launcher, path);
    if (code < 0)
        return nm_fail(reterr, code, "cannot remove '%s': %s", path, nm_code_text(code));
    return 0;
}
