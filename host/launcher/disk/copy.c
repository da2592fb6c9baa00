/* SPDX-License-Identifier: Apache-2.0 */
/* Copies the data of an allocation to another file system, with owners, modes, times,
 * holes, hard links, access control lists and the extended attributes of users.
 *
 * An attacker can change both folders during the copy. Therefore each file is opened once
 * without following links, and is then used only by its descriptor. Device files, sockets
 * and mounted file systems are skipped. The copy runs in a child process.
 *
 * The attacker can also change the owner and the mode of an unfinished copy, whose access
 * control list then makes it executable. files_act_as_agent() lets the kernel clear the
 * set-group-ID bit at that step. */
#include <dirent.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/confine.h"
#include "launcher/serve.h"

#define COPY_DEPTH_MAX 256 /* nested folders; each holds three descriptors */

struct launcher_copy {
    const struct launcher_state *launcher;
    struct nm_arena *arena;
    int target_top;       /* folder that receives the copy */
    struct nm_buf path;   /* current file, relative to both top folders */
    struct nm_map *links; /* inode of a file with hard links -> path of its first copy */
    struct nm_error *error;
};

/* A path that names a descriptor, for calls that do not accept O_PATH descriptors. */
struct fd_path {
    char text[32];
};

static struct fd_path fd_get_path(int fd)
{
    struct fd_path path;

    snprintf(path.text, sizeof path.text, "/proc/self/fd/%d", fd);
    return path;
}

/* ---- attributes -------------------------------------------------------------------- */
static int copy_extended_attributes(int source, int target)
{
    static char names[XATTR_LIST_MAX], value[XATTR_SIZE_MAX];
    const struct fd_path from = fd_get_path(source), to = fd_get_path(target);
    ssize_t names_size = listxattr(from.text, names, sizeof names);

    for (ssize_t at = 0; at < names_size; at += (ssize_t)strlen(names + at) + 1) {
        const char *name = names + at;
        ssize_t size;

        /* Other attributes can grant privileges, for example security.capability. */
        if (!nm_has_prefix(name, "user.") && !nm_has_prefix(name, "system.posix_acl_"))
            continue;
        size = getxattr(from.text, name, value, sizeof value);
        if (size >= 0 && setxattr(to.text, name, value, (size_t)size, 0) < 0 &&
            errno != ENOTSUP)
            return -errno;
    }
    return 0;
}

static int copy_attributes(const struct launcher_copy *copy, int source,
                           const struct stat *status, int target)
{
    const struct timespec times[] = { status->st_atim, status->st_mtim };
    bool keeps_owner = copy->launcher->policy && S_ISLNK(status->st_mode);
    int code;

    /* file_keeps_owner() explains why links remain the agent's. */
    if (!keeps_owner &&
        fchownat(target, "", status->st_uid, status->st_gid, AT_EMPTY_PATH) < 0 &&
        geteuid() == 0)
        return -errno;
    if (utimensat(AT_FDCWD, fd_get_path(target).text, times, 0) < 0)
        return -errno;
    if (S_ISLNK(status->st_mode))
        return 0;
    code = copy_extended_attributes(source, target);
    return code < 0 ? code : beneath_chmod(target, status->st_mode);
}

/* ---- files ------------------------------------------------------------------------- */
static int copy_data(int source, int target, off_t size)
{
    off_t at = 0;

    while ((at = lseek(source, at, SEEK_DATA)) >= 0) {
        off_t hole = lseek(source, at, SEEK_HOLE);

        if (hole < 0 || lseek(target, at, SEEK_SET) < 0 ||
            sendfile(target, source, &at, (size_t)(hole - at)) < 0)
            return -errno;
    }
    return errno != ENXIO || ftruncate(target, size) < 0 ? -errno : 0;
}

/* Returns a descriptor of the new file, or -errno. */
static int copy_regular_file(int source, off_t size, int folder, const char *name)
{
    _cleanup_close_ int readable = open(fd_get_path(source).text, O_RDONLY | O_CLOEXEC);
    int target, code;

    if (readable < 0)
        return -errno;
    target = openat(folder, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (target < 0)
        return -errno;
    code = copy_data(readable, target, size);
    if (code < 0)
        close(target);
    return code < 0 ? code : target;
}

/* Creates a symbolic link or a named pipe. Returns its descriptor, or -errno. */
static int copy_special_file(const struct launcher_copy *copy, int source, mode_t type,
                             int folder, const char *name)
{
    static char link[PATH_MAX];
    struct stat created;
    ssize_t size;
    int target;

    if (type == S_IFLNK) {
        size = readlinkat(source, "", link, sizeof link - 1);
        link[NM_MAX(size, 0)] = 0;
        if (size < 0 || symlinkat(link, folder, name) < 0)
            return -errno;
    } else if (mkfifoat(folder, name, 0600) < 0) {
        return -errno;
    }
    target = openat(folder, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (target < 0)
        return -errno;
    /* The name can refer to another file by now, whose owner must not change. */
    if (fstat(target, &created) == 0 && (created.st_mode & S_IFMT) == type &&
        created.st_uid == copy->launcher->owner && created.st_nlink == 1)
        return target;
    close(target);
    return -ESTALE;
}

static int copy_hard_link(const struct launcher_copy *copy, const char *first_path,
                          int folder, const char *name)
{
    _cleanup_close_ int first =
        beneath_open(copy->target_top, first_path, O_PATH | O_NOFOLLOW);

    if (first < 0)
        return first;
    if (linkat(AT_FDCWD, fd_get_path(first).text, folder, name, AT_SYMLINK_FOLLOW) < 0)
        return -errno;
    return 0;
}

static int copy_file(struct launcher_copy *copy, int source, const struct stat *status,
                     int folder, const char *name)
{
    _cleanup_close_ int target = -1;
    const char *first_path;
    char inode[48];

    if (unlinkat(folder, name, 0) < 0 && errno != ENOENT)
        return -errno;
    snprintf(inode, sizeof inode, "%llu:%llu", (unsigned long long)status->st_dev,
             (unsigned long long)status->st_ino);
    first_path = nm_map_get(copy->links, inode);
    if (first_path)
        return copy_hard_link(copy, first_path, folder, name);
    if (status->st_nlink > 1)
        nm_map_put(copy->links, inode,
                   nm_arena_str(copy->arena, nm_buf_cstr(&copy->path)));
    if (S_ISREG(status->st_mode))
        target = copy_regular_file(source, status->st_size, folder, name);
    else
        target = copy_special_file(copy, source, status->st_mode & S_IFMT, folder, name);
    return target < 0 ? target : copy_attributes(copy, source, status, target);
}

/* ---- folders ----------------------------------------------------------------------- */
static int copy_folder(struct launcher_copy *copy, int source, const struct stat *status,
                       int target, int depth);

static int copy_entry(struct launcher_copy *copy, int source_folder, int target_folder,
                      const char *name, int depth)
{
    /* st_dev cannot detect a mount: it also differs within overlayfs and btrfs. */
    struct open_how how = { .flags = O_PATH | O_NOFOLLOW | O_CLOEXEC,
                            .resolve = RESOLVE_NO_XDEV };
    _cleanup_close_ int source =
        (int)syscall(SYS_openat2, source_folder, name, &how, sizeof how);
    _cleanup_close_ int target = -1;
    struct stat status;

    if (source < 0 || fstat(source, &status) < 0)
        return errno == ENOENT || errno == EXDEV ? 0 : -errno;
    if (S_ISREG(status.st_mode) || S_ISLNK(status.st_mode) || S_ISFIFO(status.st_mode))
        return copy_file(copy, source, &status, target_folder, name);
    if (!S_ISDIR(status.st_mode))
        return 0;
    if (depth == COPY_DEPTH_MAX)
        return nm_fail(copy->error, -ELOOP,
                       "cannot copy folders that are nested more than %d levels deep",
                       COPY_DEPTH_MAX);
    if (mkdirat(target_folder, name, 0700) < 0 && errno != EEXIST)
        return -errno;
    target = beneath_open(target_folder, name, O_PATH | O_DIRECTORY);
    return target < 0 ? target : copy_folder(copy, source, &status, target, depth + 1);
}

/* After a failure, copy->path names the file that was not copied. */
static int copy_folder(struct launcher_copy *copy, int source, const struct stat *status,
                       int target, int depth)
{
    DIR *entries = opendir(fd_get_path(source).text);
    size_t path_size = copy->path.n;
    int code = 0;

    if (!entries)
        return -errno;
    while (code == 0) {
        const struct dirent *entry;

        copy->path.n = path_size;
        errno = 0;
        entry = readdir(entries);
        if (!entry) {
            code = -errno;
            break;
        }
        if (nm_streq(entry->d_name, ".") || nm_streq(entry->d_name, ".."))
            continue;
        nm_buf_printf(&copy->path, "%s%s", path_size ? "/" : "", entry->d_name);
        code = copy_entry(copy, source, target, entry->d_name, depth);
    }
    closedir(entries);
    return code < 0 ? code : copy_attributes(copy, source, status, target);
}

/* Opens the folder if it is on the disk of an allocation, and otherwise returns -1. */
static int copy_open_own_disk(const struct launcher_state *launcher, int folder)
{
    struct stat own, node;

    if (fstat(folder, &own) < 0 || fstat(launcher->alloc_dir, &node) < 0 ||
        own.st_dev == node.st_dev)
        return -1;
    return openat(folder, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
}

int op_copy(struct launcher_state *launcher, const struct op_request *request,
            struct nm_error *reterr)
{
    const char *from = request->v[0], *to = request->v[1];
    _cleanup_close_ int source =
        beneath_open(launcher->alloc_dir, from, O_PATH | O_DIRECTORY);
    _cleanup_close_ int target =
        beneath_open(launcher->alloc_dir, to, O_PATH | O_DIRECTORY);
    _cleanup_close_ int disk = copy_open_own_disk(launcher, target);
    _cleanup_(nm_map_freep) struct nm_map *links = nm_map_new();
    struct launcher_copy copy = { .launcher = launcher,
                                  .arena = request->arena,
                                  .target_top = target,
                                  .links = links,
                                  .error = reterr };
    struct stat status;
    int code = source < 0 ? source : target;

    nm_oom_score_raise(); /* the task chooses the size of `links` */
    if (hard_links_check_protected(launcher, reterr) < 0 ||
        files_act_as_agent(launcher, reterr) < 0)
        return -EACCES;
    if (code >= 0 && fstat(source, &status) < 0)
        code = -errno;
    if (code < 0)
        return nm_fail(reterr, code, "cannot copy '%s' to '%s': %s", from, to,
                       nm_code_text(code));
    code = copy_folder(&copy, source, &status, target, 0);
    /* The disk has no reserved space yet, so it can lose writes that it has accepted. */
    if (code == 0 && disk >= 0 && syncfs(disk) < 0)
        code = -errno;
    if (code < 0 && !reterr->code)
        nm_fail(reterr, code, "cannot copy '%s/%s' to '%s': %s", from,
                nm_buf_cstr(&copy.path), to, nm_code_text(code));
    nm_buf_done(&copy.path);
    /* For the agent, -ENOENT means that there is nothing to copy. */
    return code == -ENOENT ? -EIO : code;
}
