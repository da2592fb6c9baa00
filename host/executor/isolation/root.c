/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the root file system of a task from mounts.
 *
 * The folder of the task becomes "/". The host folders in the operator's chroot map are
 * mounted there, not copied: this needs neither disk space nor time, and a task cannot
 * change the host's files through a hard link. Changes by the task go to an overlay
 * (layer.h). Without an overlay these folders are read-only. If a mount point is missing
 * inside such a folder, the folder is created and its entries are mounted one by one
 * (chroot_split_folder). The same applies if the job has put files there, such as a
 * template in etc/: these files stay visible, and replace the host's files of their
 * names.
 *
 * A task can send an open folder to another process, such as root in a container. The
 * host folders of a hardened task are therefore views, which give each process only the
 * rights of the task's user (layer_mount_view).
 *
 * The agent's configuration, keys and state are hidden in each mount (hide.h).
 *
 * Everything is mounted with nodev, including /dev: its device nodes are separate mounts.
 * The capability to create device nodes therefore gives no access to a disk.
 *
 * Uses the mount calls that take descriptors (Linux 5.12): a target is the descriptor
 * that root_create() has returned, never a name that could have changed since. */
#include <dirent.h>
#include <fcntl.h>
#include <linux/capability.h>
#include <linux/openat2.h>
#include <sched.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/mounts.h"
#include "base/resolve.h"
#include "executor/child.h"
#include "executor/isolation/hide.h"
#include "executor/isolation/layer.h"
#include "executor/isolation/root.h"

#define SPLIT_DEPTH_MAX 32

#ifndef OPEN_TREE_CLONE
#define OPEN_TREE_CLONE 1
#endif
#ifndef AT_RECURSIVE
#define AT_RECURSIVE 0x8000
#endif

/* Views need attached mounts, at a place that no job can remove. */
#define VIEWS_PLACE "/proc/fs"

struct root_views {
    const char *mount_points; /* of the host */
    int empty;                /* the second layer of each view */
    int folder;               /* the view from which single files are cloned, or -1 */
    char *folder_path;
};

struct executor_root {
    const struct executor_child *child;
    int fd;                      /* the new "/" */
    int task_folder;             /* the folder of the new "/", without the mounts in it */
    nomad_strings private_paths; /* real paths of the host that the task must not see */
    struct root_views *views;    /* NULL unless the chroot map needs views now */
};

/* ---- mounts by descriptor ---------------------------------------------------------- */
static int mount_clone_tree(const char *path)
{
    int fd =
        open_tree(AT_FDCWD, path, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_RECURSIVE);

    return fd < 0 ? -errno : fd;
}

/* Opens the source of a mount. Follows no symbolic links inside the allocation's folder,
 * where tasks create them, and none at all if the agent's user could have changed the
 * path since the launcher checked it. */
static int mount_open_source(const struct exec_spec *spec, const char *path)
{
    struct open_how how = { .flags = O_PATH | O_CLOEXEC,
                            .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS };
    _cleanup_free_ char *own =
        nm_asprintf("%s/%s/", spec->alloc_dir, nm_s(spec->own_dir));
    _cleanup_close_ int folder = -1;
    int source;

    if (spec->no_links || nm_empty(spec->own_dir) || !nm_has_prefix(path, own))
        return path_open(path, spec->no_links);
    folder = path_open(own, false);
    if (folder < 0)
        return folder;
    source = (int)syscall(SYS_openat2, folder, path + strlen(own), &how, sizeof how);
    return source < 0 ? -errno : source;
}

/* Returns a detached mount of `fd`, and closes `fd`. Passes on an error code in `fd`. */
static int mount_clone_opened(int fd)
{
    int tree;

    if (fd < 0)
        return fd;
    tree = open_tree(fd, "",
                     OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_EMPTY_PATH | AT_RECURSIVE);
    tree = tree < 0 ? -errno : tree;
    close(fd);
    return tree;
}

static int mount_clone_source(const struct executor_child *child, const char *path)
{
    return mount_clone_opened(mount_open_source(child->spec, path));
}

static int mount_set_attributes(int tree, uint64_t set, uint64_t propagation,
                                bool recursive)
{
    struct mount_attr attr = { .attr_set = set, .propagation = propagation };

    return mount_setattr(tree, "", AT_EMPTY_PATH | (recursive ? AT_RECURSIVE : 0), &attr,
                         sizeof attr) < 0
               ? -errno
               : 0;
}

/* Sets attributes of a tree and makes it private, or ends the process. */
static void root_restrict_tree(const struct executor_root *root, int tree,
                               uint64_t attributes, const char *what)
{
    int code = tree < 0 ? tree : mount_set_attributes(tree, attributes, MS_PRIVATE, true);

    if (code < 0)
        child_fail(root->child, code, "cannot protect '%s' in the task's root: %s", what,
                   nm_code_text(code));
}

static bool root_is_target(const struct executor_root *root, int target)
{
    struct stat top, status;

    return fstat(root->fd, &top) == 0 && fstat(target, &status) == 0 &&
           top.st_dev == status.st_dev && top.st_ino == status.st_ino;
}

/* Mounts a tree at a path below the root. Closes `tree`. */
static void root_place_mount(const struct executor_root *root, int tree, const char *what,
                             const char *path, bool folder, unsigned exceptions)
{
    int target = root_create(root->fd, path, folder), code;

    if (target < 0)
        child_fail(root->child, target, "cannot create '%s' in the task's root: %s", path,
                   nm_code_text(target));
    /* mounts_lock() would fail: a covered root counts as a chroot (clone(2), EPERM). */
    if (root->child->spec->flags & NOMAD_NO_NEW_PRIVS && root_is_target(root, target))
        child_fail(root->child, EINVAL,
                   "cannot mount %s at '%s': a link of the job leads from there to the "
                   "task's root. Remove this link",
                   what, path);
    code = nm_mount_attach(tree, target, exceptions);
    if (code < 0)
        child_fail(root->child, code, "cannot mount %s at '%s': %s", what, path,
                   nm_code_text(code));
    close(target);
    close(tree);
}

/* Mounts a tree that shows the host path `from`, without the private paths below it.
 * Closes `tree`. `is_system` is true for an entry of the chroot map. */
static void root_place_host_path(const struct executor_root *root, int tree,
                                 const char *from, const char *to, bool folder,
                                 bool is_system)
{
    /* Only tasks that are not hardened can use set-user-ID programs, such as sudo. */
    bool keeps_set_id = is_system && !(root->child->spec->flags & NOMAD_NO_NEW_PRIVS);
    unsigned exceptions = keeps_set_id ? NM_MOUNT_KEEP_SET_ID : NM_MOUNT_SAFE;
    _cleanup_close_ int placed = fcntl(tree, F_DUPFD_CLOEXEC, 3);
    int code = placed < 0 ? -errno : 0;

    root_place_mount(root, tree, from, to, folder, exceptions);
    if (code == 0)
        code = hide_below(&root->private_paths, from, placed, is_system);
    if (code < 0)
        child_fail(root->child, code, "cannot hide the agent's files in '%s': %s", from,
                   nm_code_text(code));
}

/* Does the same as root_place_mount() for a folder, and returns `tree`. Further steps
 * must use this descriptor: a task can arrange its links so that `path` now leads to
 * another folder. */
static int root_place_and_keep(const struct executor_root *root, int tree,
                               const char *what, const char *path, unsigned exceptions)
{
    int copy = fcntl(tree, F_DUPFD_CLOEXEC, 3);

    if (copy < 0)
        child_fail(root->child, errno, "cannot mount %s: %s", what, strerror(errno));
    root_place_mount(root, copy, what, path, true, exceptions);
    return tree;
}

/* Creates a file system. options: "key=value" and "key",
 * terminated by NULL. */
static int root_new_filesystem(const struct executor_root *root, const char *type,
                               const char *const *options, unsigned attributes)
{
    int fs = fsopen(type, FSOPEN_CLOEXEC), tree, failed = 0;
    char key[64];

    if (fs < 0)
        return -errno;
    for (size_t i = 0; options && options[i] && !failed; i++) {
        const char *eq = strchr(options[i], '=');

        snprintf(key, sizeof key, "%.*s", eq ? (int)(eq - options[i]) : 60, options[i]);
        failed = eq ? fsconfig(fs, FSCONFIG_SET_STRING, key, eq + 1, 0)
                    : fsconfig(fs, FSCONFIG_SET_FLAG, key, NULL, 0);
    }
    (void)root;
    tree = failed ? -errno : nm_mount_create(fs, attributes);
    close(fs);
    return tree;
}

/* ---- chroot map -------------------------------------------------------------------- */
static bool chroot_path_is_below(const char *path, const char *folder)
{
    size_t n = strlen(folder);

    while (n && folder[n - 1] == '/')
        n--;
    return !strncmp(path, folder, n) && path[n] == '/' && path[n + 1];
}

/* Returns true if the mount point `target` is missing in the host folder `from`, which
 * the task sees at `to`. `target` is below `to`. */
static bool mount_point_is_missing(const char *from, const char *to, const char *target)
{
    char path[PATH_MAX];
    size_t n = strlen(to);

    while (n && to[n - 1] == '/')
        n--;
    snprintf(path, sizeof path, "%s%s", from, target + n);
    return access(path, F_OK) < 0;
}

/* Opens the entry of the task's folder that a mount at `to` would cover. Returns -1 if
 * there is none, or if the job must not replace files of the host. */
static int chroot_open_covered(const struct executor_root *root, const char *to,
                               uint64_t flags)
{
    struct open_how how = { .flags = flags | O_NOFOLLOW | O_CLOEXEC,
                            .resolve = RESOLVE_IN_ROOT | RESOLVE_NO_SYMLINKS };

    if (!(root->child->spec->flags & EXEC_OWN_FILES_ON_TOP))
        return -1;
    return (int)syscall(SYS_openat2, root->task_folder, to, &how, sizeof how);
}

/* Returns true if a mount at `to` would cover a folder that is not empty. */
static bool chroot_covers_entries(const struct executor_root *root, const char *to)
{
    int fd = chroot_open_covered(root, to, O_RDONLY | O_DIRECTORY), count = 0;
    DIR *entries = fd < 0 ? NULL : fdopendir(fd);

    if (!entries) {
        nm_closep(&fd);
        return false;
    }
    while (count <= 2 && readdir(entries))
        count++;
    closedir(entries);
    return count > 2; /* "." and ".." */
}

/* Returns the type of the job's own entry at `to`, such as S_IFREG, or 0 if there is
 * none. An empty file without permissions is a mount point that root_create() has left.
 */
static mode_t chroot_get_covered_type(const struct executor_root *root, const char *to)
{
    _cleanup_close_ int fd = chroot_open_covered(root, to, O_PATH);
    struct stat status;

    if (fd < 0 || fstat(fd, &status) < 0 ||
        (status.st_mode == S_IFREG && !status.st_size))
        return 0;
    return status.st_mode & S_IFMT;
}

static bool chroot_must_split(const struct executor_root *root, const char *from,
                              const char *to)
{
    const struct exec_spec *spec = root->child->spec;

    for (uint32_t i = 0; i < spec->mounts.n; i++) {
        const struct nomad_mount *mount = spec->mounts.v[i];

        if (chroot_path_is_below(mount->task_path, to) &&
            mount_point_is_missing(from, to, mount->task_path))
            return true;
    }
    return chroot_covers_entries(root, to);
}

static bool path_is_mount_target(const struct executor_root *root, const char *to)
{
    const struct exec_spec *spec = root->child->spec;

    for (uint32_t i = 0; i < spec->mounts.n; i++)
        if (!strcmp(((const struct nomad_mount *)spec->mounts.v[i])->task_path, to))
            return true;
    return false;
}

static void chroot_map_entry(const struct executor_root *root, const char *from,
                             const char *to, int depth);

/* Copies the owner and mode of the folder `from`. The files in it may be readable by
 * everyone, and protected only by the folder's mode. */
static int chroot_copy_owner_and_mode(int here, const char *from)
{
    char self[40];
    struct stat st;

    snprintf(self, sizeof self, "/proc/self/fd/%d", here);
    if (stat(from, &st) < 0 ||
        fchownat(here, "", st.st_uid, st.st_gid, AT_EMPTY_PATH) < 0 ||
        chmod(self, st.st_mode & 01777) < 0)
        return -errno;
    return 0;
}

/* Creates and opens the folder `to` in the task's own folder, or returns -errno. Links of
 * the job can lead into an earlier mount, where a new mode would open files of the host.
 */
static int chroot_create_own_folder(const struct executor_root *root, const char *to)
{
    struct open_how how = { .flags = O_PATH | O_DIRECTORY | O_CLOEXEC,
                            .resolve = RESOLVE_IN_ROOT | RESOLVE_NO_XDEV };
    int folder = root_create(root->fd, to, true);

    if (folder < 0)
        return folder;
    close(folder);
    do
        folder = (int)syscall(SYS_openat2, root->fd, to, &how, sizeof how);
    while (folder < 0 && errno == EAGAIN);
    return folder < 0 ? -errno : folder;
}

/* Opens the folder in which a split places its links and mount points, or returns -errno.
 * In the task's own folder, they would outlast a restart and hide changes of the host. So
 * a task with views gets a new file system, unless the job has files there. */
static int chroot_create_split(const struct executor_root *root, const char *to)
{
    static const char *const options[] = { "mode=0755", "size=16m", NULL };
    int tree;

    if (!root->views || chroot_covers_entries(root, to))
        return chroot_create_own_folder(root, to);
    tree = root_new_filesystem(root, "tmpfs", options, 0);
    return tree < 0 ? tree
                    : root_place_and_keep(root, tree, "a tmpfs", to, NM_MOUNT_SAFE);
}

static int file_try_read(void *source)
{
    _cleanup_free_ char *path = nm_asprintf("/proc/self/fd/%d", *(const int *)source);
    _cleanup_close_ int file = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    _cleanup_close_ int inside = file < 0 ? -1 : openat(file, ".", O_PATH | O_CLOEXEC);

    return file >= 0 && (inside >= 0 || errno == ENOTDIR);
}

/* Returns true if the user of a task with views can read the file, or can list and enter
 * the folder. */
static bool chroot_user_can_read(const struct executor_root *root, const char *from)
{
    _cleanup_close_ int source = root->views ? path_open(from, true) : -1;

    return source >= 0 && child_run_as_file_user(root->child, file_try_read, &source);
}

static void chroot_split_folder(const struct executor_root *root, const char *from,
                                const char *to, int depth)
{
    int here = chroot_create_split(root, to);
    DIR *dir = opendir(from);

    /* The mode of the copy would not protect the entries of a closed folder: an agent
     * without root can change that mode, and a task can replace the copy. */
    if (dir && !layer_folder_is_open(dirfd(dir)) && !chroot_user_can_read(root, from))
        child_fail(root->child, EACCES, "cannot mount into the closed folder '%s'", to);
    if (here < 0 || !dir || chroot_copy_owner_and_mode(here, from) < 0)
        child_fail(root->child, here < 0 ? here : errno,
                   "cannot create '%s' in the task's root", to);
    for (struct dirent *entry; (entry = readdir(dir));) {
        _cleanup_free_ char *f = nm_asprintf("%s/%s", from, entry->d_name);
        _cleanup_free_ char *t = nm_asprintf("%s/%s", to, entry->d_name);
        char link[PATH_MAX];
        ssize_t n;

        if (!strcmp(entry->d_name, ".") || !strcmp(entry->d_name, ".."))
            continue;
        n = readlink(f, link, sizeof link - 1);
        if (n < 0) {
            if (!hide_is_needed(&root->private_paths, f))
                chroot_map_entry(root, f, t, depth + 1);
            continue;
        }
        link[n] = 0;
        /* Nothing can be mounted on a broken link: create a file instead. */
        if (!path_is_mount_target(root, t))
            (void)!symlinkat(link, here, entry->d_name);
        else if (chroot_get_covered_type(root, t) != S_IFREG)
            (void)unlinkat(here, entry->d_name, 0);
    }
    closedir(dir);
    close(here);
}

/* Opens the folder of the allocation. Overlays are stored there in .root-<task>/<n>,
 * beside the folder that the task sees. Returns -1 if there is none. */
static int chroot_open_layer_home(const struct exec_spec *spec)
{
    struct open_how how = { .flags = O_PATH | O_DIRECTORY | O_CLOEXEC,
                            .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS };
    _cleanup_close_ int all =
        nm_empty(spec->own_dir) ? -1 : path_open(spec->alloc_dir, spec->no_links);

    return all < 0 ? -1 : (int)syscall(SYS_openat2, all, spec->own_dir, &how, sizeof how);
}

static bool chroot_map_writable(const struct executor_root *root, const char *from,
                                const char *to, uint32_t n)
{
    const char *task = strrchr(root->child->spec->root, '/');
    _cleanup_free_ char *hidden = nm_asprintf(".root-%s", task ? task + 1 : "");
    _cleanup_free_ char *store = nm_asprintf("%s/%u", hidden, n);
    _cleanup_close_ int home = task ? chroot_open_layer_home(root->child->spec) : -1;
    struct stat st;
    int tree;

    /* The agent's user and the API have access to the overlays and copies in the
     * allocation's folder, and so reach closed files of the node. If the agent is not
     * root or the task is hardened, the task sees the node's files read-only. */
    if (root->child->spec->no_links || root->child->spec->flags & NOMAD_NO_NEW_PRIVS)
        return false;
    if (home < 0 || stat(from, &st) < 0)
        return false;
    if (S_ISREG(st.st_mode))
        return layer_copy_file(from, root->fd, to) == 0;
    if (chroot_covers_entries(root, to))
        return false;
    (void)mkdirat(home, hidden, 0700);
    tree = S_ISDIR(st.st_mode)
               ? layer_mount_folder(root->child->mount_points, from, home, store)
               : -ENOTDIR;
    if (tree >= 0)
        root_place_host_path(root, tree, from, to, true, true);
    return tree >= 0;
}

static bool spec_needs_views(const struct exec_spec *spec)
{
    return spec->flags & NOMAD_NO_NEW_PRIVS && spec->ids_set && spec->uid != 0 &&
           geteuid() == 0;
}

static int view_create(void *layers)
{
    return layer_mount_view(((const int *)layers)[0], ((const int *)layers)[1]);
}

/* Returns a detached view of a folder of the host, or -errno. The result is -EOPNOTSUPP
 * if the kernel or the file system allows none; the job has no influence on this. */
static int chroot_create_view(const struct executor_root *root, const char *folder)
{
    _cleanup_close_ int source = path_open(folder, true);
    int tree = source < 0 ? source
                          : child_run_as_file_user(root->child, view_create,
                                                   (int[]){ source, root->views->empty });

    return tree == -ENODEV || tree == -EINVAL ? -EOPNOTSUPP : tree;
}

static void views_close_folder(struct root_views *views)
{
    if (views->folder >= 0)
        (void)umount2(VIEWS_PLACE, MNT_DETACH);
    nm_closep(&views->folder);
    views->folder = -1;
    free(nm_take(&views->folder_path));
}

/* Returns a detached mount of a file in a view of its folder, or -errno. With the host's
 * own file, root in a container could take a lease, which blocks each open(2) on the
 * node. Older kernels cannot clone a detached mount, so the view is attached. */
static int chroot_clone_viewed_file(const struct executor_root *root, const char *path)
{
    struct root_views *views = root->views;
    const char *name = strrchr(path, '/') + 1;
    _cleanup_free_ char *folder =
        nm_asprintf("%.*s", (int)NM_MAX(name - path - 1, 1), path);
    int tree;

    if (!views->folder_path || !nm_streq(views->folder_path, folder)) {
        _cleanup_close_ int view = chroot_create_view(root, folder);
        int code;

        views_close_folder(views);
        code = view < 0 ? view : nm_mount_attach(view, views->empty, NM_MOUNT_SAFE);
        if (code < 0)
            return code;
        views->folder = view;
        view = -1;
        views->folder_path = nm_take(&folder);
    }
    tree = open_tree(views->folder, name,
                     OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_SYMLINK_NOFOLLOW);
    /* The operator can list a single file of a closed folder. */
    return tree >= 0 ? tree : errno == EACCES ? -EOPNOTSUPP : -errno;
}

/* Returns a detached mount of an entry of the chroot map, or -errno. */
static int chroot_clone_entry(const struct executor_root *root, const char *from,
                              bool is_folder)
{
    int tree = -EOPNOTSUPP;

    if (root->views && is_folder)
        tree = chroot_create_view(root, from);
    else if (root->views && !layer_is_mount_point(root->views->mount_points, from))
        tree = chroot_clone_viewed_file(root, from);
    return tree == -EOPNOTSUPP ? mount_clone_opened(path_open(from, true)) : tree;
}

static void chroot_map_entry(const struct executor_root *root, const char *from,
                             const char *to, int depth)
{
    mode_t covered = chroot_get_covered_type(root, to);
    struct stat st;
    bool has_mounts;
    int tree, code;

    if (stat(from, &st) < 0)
        return; /* the map may name folders that only other machines have */
    if (covered == S_IFREG || (covered == S_IFLNK && depth > 0) ||
        (covered == S_IFDIR && !S_ISDIR(st.st_mode)))
        return; /* the job's own entry replaces that of the host */
    /* A view omits inner mounts, and shows the files that they cover. */
    has_mounts = root->views && S_ISDIR(st.st_mode) &&
                 layer_has_mounts(root->views->mount_points, from);
    if (root->views && (has_mounts || S_ISREG(st.st_mode)) &&
        !chroot_user_can_read(root, from))
        return;
    if (S_ISDIR(st.st_mode) && depth < SPLIT_DEPTH_MAX &&
        (has_mounts || chroot_must_split(root, from, to))) {
        chroot_split_folder(root, from, to, depth);
        return;
    }
    if (!S_ISDIR(st.st_mode) && !S_ISREG(st.st_mode))
        return;
    tree = chroot_clone_entry(root, from, S_ISDIR(st.st_mode));
    if (tree < 0)
        child_fail(root->child, tree, "cannot mount '%s' in the task's root: %s", from,
                   nm_code_text(tree));
    code = mount_set_attributes(tree, MOUNT_ATTR_RDONLY, MS_PRIVATE, true);
    if (code < 0)
        child_fail(root->child, code, "cannot set '%s' to read-only: %s", from,
                   nm_code_text(code));
    root_place_host_path(root, tree, from, to, S_ISDIR(st.st_mode), true);
}

static void chroot_map_all(const struct executor_root *root)
{
    const nomad_map *map = &root->child->spec->chroot;
    char real[PATH_MAX];

    for (uint32_t i = 0; i < map->n; i++) {
        if (!nm_path_is_below_root(map->v[i]))
            child_fail(root->child, EINVAL, "'%s' is not a valid path in the task's root",
                       map->v[i]);
        if (chroot_map_writable(root, map->k[i], map->v[i], i))
            continue;
        /* Follow only the links in the operator's own path. With no_links, the launcher
         * has resolved them. */
        if (root->child->spec->no_links)
            chroot_map_entry(root, map->k[i], map->v[i], 0);
        else if (realpath(map->k[i], real))
            chroot_map_entry(root, real, map->v[i], 0);
    }
}

static void chroot_map_views(struct executor_root *root)
{
    static const char *const options[] = { "size=4k", "mode=0555", NULL };
    const char *mount_points = root->child->mount_points;
    _cleanup_close_ int target = path_open(VIEWS_PLACE, true);
    _cleanup_close_ int empty =
        root_new_filesystem(root, "tmpfs", options, MOUNT_ATTR_RDONLY);
    struct root_views views = { .mount_points = mount_points,
                                .empty = empty,
                                .folder = -1 };
    int code = mount_points ? NM_MIN(target, empty) : -ENOENT;

    if (code >= 0)
        code = nm_mount_attach(empty, target, NM_MOUNT_SAFE);
    if (code < 0)
        child_fail(root->child, code, "cannot prepare the folders of chroot_env: %s",
                   nm_code_text(code));
    root->views = &views;
    chroot_map_all(root);
    root->views = NULL;
    views_close_folder(&views);
    (void)umount2(VIEWS_PLACE, MNT_DETACH);
}

/* ---- mounts of the task ------------------------------------------------------------ */
static bool task_can_mount(const struct executor_root *root)
{
    uint64_t capabilities;
    const char *invalid;

    return root->child->spec->keep_capabilities ||
           (caps_parse(&root->child->spec->capabilities, &capabilities, &invalid) == 0 &&
            capabilities & UINT64_C(1) << CAP_SYS_ADMIN);
}

/* A task that cannot mount has no use for a shared mount. With one, the volumes that the
 * job places below this mount would appear on the node. */
static uint64_t mount_get_propagation(const struct executor_root *root,
                                      const struct nomad_mount *mount)
{
    const char *mode = nm_s(mount->propagation);

    if (!strcmp(mode, "bidirectional"))
        return task_can_mount(root) ? MS_SHARED : MS_SLAVE;
    return !strcmp(mode, "host-to-task") ? MS_SLAVE : MS_PRIVATE;
}

/* Opens the task's mounts while the process still shares mount propagation with the host:
 * "bidirectional" mounts must remain peers of the host's mounts. */
static void mounts_open(const struct executor_root *root, int *trees)
{
    const nomad_blocks *b = &root->child->spec->mounts;

    for (uint32_t i = 0; i < b->n; i++) {
        const struct nomad_mount *mount = b->v[i];
        uint64_t kind = mount_get_propagation(root, mount);
        uint64_t set = mount->readonly ? MOUNT_ATTR_RDONLY : 0;
        int code;

        trees[i] = mount_clone_source(root->child, mount->host_path);
        if (trees[i] < 0)
            child_fail(root->child, trees[i], "cannot mount '%s': %s", mount->host_path,
                       nm_code_text(trees[i]));
        code = mount_set_attributes(trees[i], set, kind, true);
        if (code < 0)
            child_fail(root->child, code, "cannot set up the mount of '%s': %s",
                       mount->host_path, nm_code_text(code));
    }
}

/* Runs first, because later steps look up the targets with the rights of root. */
static void mounts_check_targets(const struct executor_child *child)
{
    for (uint32_t i = 0; i < child->spec->mounts.n; i++) {
        const struct nomad_mount *mount = child->spec->mounts.v[i];

        if (!nm_path_is_below_root(mount->task_path))
            child_fail(child, EINVAL, "'%s' is not a valid path in the task's root",
                       mount->task_path);
    }
}

static void mounts_place(const struct executor_root *root, const int *trees)
{
    const nomad_blocks *b = &root->child->spec->mounts;

    for (uint32_t i = 0; i < b->n; i++) {
        const struct nomad_mount *mount = b->v[i];
        struct stat st;

        if (fstat(trees[i], &st) < 0)
            child_fail(root->child, errno, "cannot mount '%s'", mount->host_path);
        /* A cover in a bidirectional mount would also hide the files from the agent. */
        if (mount_get_propagation(root, mount) == MS_SHARED)
            root_place_mount(root, trees[i], mount->host_path, mount->task_path,
                             S_ISDIR(st.st_mode), NM_MOUNT_SAFE);
        else
            root_place_host_path(root, trees[i], mount->host_path, mount->task_path,
                                 S_ISDIR(st.st_mode), false);
    }
}

/* ---- /dev, /proc, /sys ------------------------------------------------------------- */
static const struct {
    const char *name;
    unsigned major, minor;
    int64_t flag; /* enum nomad_exec_flags: the flag with which a task gets the node */
} nodes[] = { { "null", 1, 3, NOMAD_DEV },      { "zero", 1, 5, NOMAD_DEV },
              { "full", 1, 7, NOMAD_DEV },      { "random", 1, 8, NOMAD_DEV },
              { "urandom", 1, 9, NOMAD_DEV },   { "tty", 5, 0, NOMAD_DEV },
              { "kvm", 10, 232, NOMAD_DEV_KVM } };

/* Creates the i-th device node in `dev` and returns a mount of it, or -errno. In a user
 * namespace, device nodes cannot be created, but the host's device nodes can be mounted.
 */
static int dev_create_node(int dev, size_t index)
{
    mode_t mask = umask(0);
    int made = mknodat(dev, nodes[index].name, S_IFCHR | 0666,
                       makedev(nodes[index].major, nodes[index].minor));
    char host[64];
    int tree;

    (void)umask(mask);
    snprintf(host, sizeof host, "/dev/%s", nodes[index].name);
    if (made < 0)
        return mount_clone_tree(host);
    tree = open_tree(dev, nodes[index].name, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    return tree < 0 ? -errno : tree;
}

/* Creates a file system for /dev, and returns its detached mount. */
static int dev_new_filesystem(const struct executor_root *root, unsigned attributes)
{
    static const char *const options[] = { "mode=0755", "size=65536k", NULL };
    int tree = root_new_filesystem(root, "tmpfs", options, attributes);

    if (tree < 0)
        child_fail(root->child, tree, "cannot create /dev: %s", nm_code_text(tree));
    return tree;
}

/* Mounts /dev twice. Programs may create sockets, links and folders there, but no working
 * devices: the visible file system has the option nodev. The device nodes are in a second
 * file system, which is mounted underneath. */
static int dev_mount_with_nodes(const struct executor_root *root)
{
    int below = root_place_and_keep(root, dev_new_filesystem(root, MOUNT_ATTR_NOEXEC),
                                    "a tmpfs", "dev", NM_MOUNT_KEEP_DEVICES);
    int dev = dev_new_filesystem(root, MOUNT_ATTR_NOEXEC);
    int trees[NM_COUNT(nodes)], code;
    char path[64];

    for (size_t i = 0; i < NM_COUNT(nodes); i++)
        trees[i] =
            root->child->spec->flags & nodes[i].flag ? dev_create_node(below, i) : -1;
    code = nm_mount_attach(dev, below, NM_MOUNT_SAFE);
    if (code < 0)
        child_fail(root->child, code, "cannot create /dev: %s", nm_code_text(code));
    close(below);
    for (size_t i = 0; i < NM_COUNT(nodes); i++) {
        snprintf(path, sizeof path, "dev/%s", nodes[i].name);
        if (trees[i] >= 0)
            root_place_mount(root, trees[i], path, path, false, NM_MOUNT_KEEP_DEVICES);
    }
    return dev;
}

static void dev_place_task_devices(const struct executor_root *root)
{
    const nomad_blocks *b = &root->child->spec->devices;

    for (uint32_t i = 0; i < b->n; i++) {
        const struct nomad_device_file *file = b->v[i];
        const char *to = nm_empty(file->task_path) ? file->host_path : file->task_path;
        int tree = mount_clone_source(root->child, file->host_path);

        if (tree < 0)
            child_fail(root->child, tree, "cannot create the device '%s': %s",
                       file->host_path, nm_code_text(tree));
        if (!nm_path_is_below_root(to))
            child_fail(root->child, EINVAL, "'%s' is not a valid path for a device", to);
        /* Programs can still write to the device, but cannot change its mode. */
        root_restrict_tree(root, tree, MOUNT_ATTR_RDONLY, to);
        root_place_mount(root, tree, file->host_path, to, false, NM_MOUNT_KEEP_DEVICES);
    }
}

static void root_build_dev(const struct executor_root *root)
{
    static const char *const links[][2] = { { "/proc/self/fd", "fd" },
                                            { "/proc/self/fd/0", "stdin" },
                                            { "/proc/self/fd/1", "stdout" },
                                            { "/proc/self/fd/2", "stderr" },
                                            { "pts/ptmx", "ptmx" } };
    static const char *const shm_options[] = { "mode=1777", "size=65536k", NULL };
    static const char *const pts_options[] = { "newinstance", "ptmxmode=0666",
                                               "mode=0620", "gid=5", NULL };
    int dev = dev_mount_with_nodes(root), tree;

    for (size_t i = 0; i < NM_COUNT(links); i++)
        (void)!symlinkat(links[i][0], dev, links[i][1]);
    if ((tree = root_new_filesystem(root, "devpts", pts_options, MOUNT_ATTR_NOEXEC)) >= 0)
        root_place_mount(root, tree, "devpts", "dev/pts", true, NM_MOUNT_KEEP_DEVICES);
    if ((tree = root_new_filesystem(root, "tmpfs", shm_options, MOUNT_ATTR_NOEXEC)) >= 0)
        root_place_mount(root, tree, "a tmpfs", "dev/shm", true, NM_MOUNT_SAFE);
    if ((tree = root_new_filesystem(root, "mqueue", NULL, MOUNT_ATTR_NOEXEC)) >= 0)
        root_place_mount(root, tree, "mqueue", "dev/mqueue", true, NM_MOUNT_SAFE);
    dev_place_task_devices(root);
    close(dev);
}

/* Makes a path below the mount `top` read-only, or hides its contents. Skips only a path
 * that this kernel does not have. */
static void root_protect_path(const struct executor_root *root, int top, const char *path,
                              bool hide)
{
    static const char *const none[] = { "size=0", "mode=0555", NULL };
    int at = root_open(top, path), tree, code;
    struct stat st;

    if (at == -ENOENT)
        return;
    if (at < 0) {
        tree = at;
    } else if (hide && fstat(at, &st) == 0 && S_ISDIR(st.st_mode)) {
        tree = root_new_filesystem(root, "tmpfs", none, MOUNT_ATTR_NODEV);
    } else if (hide) {
        tree = mount_clone_tree("/dev/null");
    } else {
        tree = open_tree(
            at, "", OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_EMPTY_PATH | AT_RECURSIVE);
        tree = tree < 0 ? -errno : tree;
    }
    root_restrict_tree(root, tree, MOUNT_ATTR_RDONLY, path);
    code = nm_mount_attach(tree, at, hide ? NM_MOUNT_KEEP_DEVICES : NM_MOUNT_SAFE);
    if (code < 0)
        child_fail(root->child, code, "cannot protect '%s' in the task's root: %s", path,
                   nm_code_text(code));
    close(tree);
    close(at);
}

static void root_show_cgroup(const struct executor_root *root, const char *folder,
                             const char *path)
{
    int tree = mount_clone_tree(folder);

    if (tree < 0)
        return; /* the task can run without this mount */
    root_restrict_tree(root, tree, MOUNT_ATTR_RDONLY | MOUNT_ATTR_NOEXEC, path);
    root_place_mount(root, tree, folder, path, true, NM_MOUNT_SAFE);
}

/* Mounts the task's own control group read-only at /sys/fs/cgroup. Language runtimes
 * (Java, Go, .NET, Node.js) read the limits of memory and processors there. */
static void root_build_cgroup(const struct executor_root *root)
{
    static const char at[] = "sys/fs/cgroup";
    static const char *const options[] = { "mode=0755", "size=64k", NULL };
    const struct cgroup *cgroup = root->child->group;
    int mount_point = root_open(root->fd, at), tree;
    char path[64];
    const char *name;

    if (mount_point < 0 || !cgroup || !cgroup->version ||
        !(root->child->spec->flags & NOMAD_CGROUP)) {
        nm_closep(&mount_point);
        return;
    }
    close(mount_point);
    if (cgroup->version == 2) {
        root_show_cgroup(root, cgroup->path[0], at);
        return;
    }
    tree = root_new_filesystem(root, "tmpfs", options, 0);
    if (tree < 0)
        return;
    (void)root_place_and_keep(root, tree, "a tmpfs", at, NM_MOUNT_SAFE);
    for (int i = 0; i < CG_CONTROLLERS; i++) {
        const char *folder = cgroup_get_folder(cgroup, i, &name);

        snprintf(path, sizeof path, "%s/%s", at, name);
        if (folder)
            root_show_cgroup(root, folder, path);
    }
    root_restrict_tree(root, tree, MOUNT_ATTR_RDONLY, at);
    close(tree);
}

static void root_build_proc_sys(const struct executor_root *root)
{
    static const char *const readonly[] = { "bus", "irq", "sys", "sysrq-trigger", "fs" };
    static const char *const hidden[] = { "kcore", "keys", "timer_list", "acpi", "scsi" };
    bool own_pids = root->child->spec->flags & NOMAD_NS_PID;
    int tree = own_pids ? root_new_filesystem(root, "proc", NULL, MOUNT_ATTR_NOEXEC)
                        : mount_clone_tree("/proc");

    if (tree < 0)
        child_fail(root->child, tree, "cannot create /proc: %s", nm_code_text(tree));
    (void)root_place_and_keep(root, tree, "proc", "proc", NM_MOUNT_SAFE);
    for (size_t i = 0; i < NM_COUNT(readonly); i++)
        root_protect_path(root, tree, readonly[i], false);
    for (size_t i = 0; i < NM_COUNT(hidden); i++)
        root_protect_path(root, tree, hidden[i], true);
    if (root->child->spec->flags & EXEC_READ_ONLY_PROC)
        root_restrict_tree(root, tree, MOUNT_ATTR_RDONLY, "proc");
    close(tree);
    tree =
        root_new_filesystem(root, "sysfs", NULL, MOUNT_ATTR_NOEXEC | MOUNT_ATTR_RDONLY);
    if (tree < 0 && (tree = mount_clone_tree("/sys")) >= 0)
        root_restrict_tree(root, tree, MOUNT_ATTR_NOEXEC | MOUNT_ATTR_RDONLY, "sys");
    if (tree < 0)
        return;
    root_protect_path(root,
                      root_place_and_keep(root, tree, "sysfs", "sys", NM_MOUNT_SAFE),
                      "firmware", true);
    close(tree);
}

/* ---- putting it together ----------------------------------------------------------- */
static void root_pivot(const struct executor_root *root)
{
    if (fchdir(root->fd) < 0)
        child_fail(root->child, errno, "cannot enter the task's root: %s",
                   strerror(errno));
    if (syscall(SYS_pivot_root, ".", ".") == 0) {
        /* The old root is now mounted over the new one. */
        if (umount2(".", MNT_DETACH) < 0)
            child_fail(root->child, errno, "cannot leave the host's root: %s",
                       strerror(errno));
    } else {
        /* pivot_root() fails on an initramfs. */
        if (errno != EINVAL || nm_mount_move_to_root() < 0 || chroot(".") < 0)
            child_fail(root->child, errno, "cannot create the task's root: %s",
                       strerror(errno));
    }
    if (chdir("/") < 0)
        child_fail(root->child, errno, "cannot enter the task's root: %s",
                   strerror(errno));
}

/* Locks each mount of this process to its parent mount. Returns 0 or -errno, and changes
 * the target of `proc`, a descriptor of the node's /proc.
 *
 * When a mount namespace ends, the kernel separates all mounts that are not locked. A
 * folder that the task has sent to another task would then show the files below its
 * covers. The kernel locks mounts only when it copies them to another user namespace
 * (mount_namespaces(7)). The task itself stays in the user namespace of the node. */
static int mounts_lock(int proc)
{
    const long flags = CLONE_NEWUSER | CLONE_NEWNS | CLONE_FILES | SIGCHLD;
    pid_t helper = (pid_t)syscall(SYS_clone, flags, NULL, NULL, NULL, NULL);

    if (helper == 0) {
        int copy = openat(proc, "self/ns/mnt", O_RDONLY | O_CLOEXEC);

        _exit(copy < 0 || dup3(copy, proc, O_CLOEXEC) < 0 || close(copy) < 0);
    }
    /* If the helper fails, `proc` is not a namespace, and setns() fails too. */
    if (helper < 0 || waitpid(helper, NULL, 0) < 0 || setns(proc, CLONE_NEWNS) < 0 ||
        unshare(CLONE_NEWNS) < 0)
        return -errno;
    return 0;
}

static void root_pivot_and_lock(const struct executor_root *root)
{
    _cleanup_close_ int proc = path_open("/proc", false);
    int code;

    root_pivot(root);
    if (task_can_mount(root))
        return; /* the copies of bidirectional mounts would not be shared */
    code = proc < 0 ? proc : mounts_lock(proc);
    /* A task that is not hardened can also reach these files with pid_mode = "host". */
    if (code < 0 && root->child->spec->flags & NOMAD_NO_NEW_PRIVS)
        child_fail(root->child, code,
                   "cannot lock the task's mounts: %s. Root must be able to create a "
                   "user namespace: check the sysctl user.max_user_namespaces",
                   nm_code_text(code));
}

/* Returns a detached file system that contains only the folder tmp, or -errno. */
static int root_new_empty(const struct executor_root *root)
{
    static const char *const options[] = { "mode=0755", "size=65536k", NULL };
    int tree = root_new_filesystem(root, "tmpfs", options, 0);

    if (tree >= 0 && (mkdirat(tree, "tmp", 0) < 0 || fchmodat(tree, "tmp", 01777, 0) < 0))
        child_fail(root->child, errno, "cannot create /tmp: %s", strerror(errno));
    return tree;
}

static void root_mount(struct executor_root *root, const char *path)
{
    bool is_empty = root->child->spec->flags & NOMAD_EMPTY_ROOT;
    int tree = is_empty ? root_new_empty(root) : mount_clone_source(root->child, path);
    int on, code;

    if (tree < 0)
        child_fail(root->child, tree, "cannot use '%s' as root: %s", path,
                   nm_code_text(tree));
    root_restrict_tree(root, tree, 0, "/");
    on = path_open(path, root->child->spec->no_links);
    code = on < 0 ? on : nm_mount_attach(tree, on, NM_MOUNT_SAFE);
    if (code < 0)
        child_fail(root->child, code, "cannot use '%s' as root: %s", path,
                   nm_code_text(code));
    root->task_folder = on;
    root->fd = tree;
}

void root_enter(const struct executor_child *child)
{
    const struct exec_spec *spec = child->spec;
    struct executor_root root = { .child = child, .fd = -1 };
    int *trees = nm_alloc((spec->mounts.n + 1) * sizeof *trees);

    mounts_check_targets(child);
    mounts_open(&root, trees);
    if (nm_mount_set_propagation("/", MS_SLAVE) < 0)
        child_fail(child, errno, "cannot make the mounts private: %s", strerror(errno));
    if (!nm_empty(spec->root)) {
        root.private_paths = hide_resolve_paths(spec);
        root_mount(&root, spec->root);
        if (spec_needs_views(spec))
            chroot_map_views(&root);
        else
            chroot_map_all(&root);
        close(root.task_folder);
        if (spec->flags & NOMAD_DEV) {
            root_build_dev(&root);
            root_build_proc_sys(&root);
            root_build_cgroup(&root);
        }
    } else {
        /* Use the host's root with additional mounts. */
        root.fd = open("/", O_PATH | O_DIRECTORY | O_CLOEXEC);
        if (spec->flags & NOMAD_NS_PID) {
            int tree = root_new_filesystem(&root, "proc", NULL, MOUNT_ATTR_NOEXEC);

            if (tree < 0)
                child_fail(child, tree, "cannot create /proc: %s", nm_code_text(tree));
            root_place_mount(&root, tree, "proc", "proc", true, NM_MOUNT_SAFE);
        }
    }
    mounts_place(&root, trees);
    free(trees);
    if (!nm_empty(spec->root))
        root_pivot_and_lock(&root);
    close(root.fd);
}
