/* SPDX-License-Identifier: Apache-2.0 */
/* Deletes folders with everything in them, changes their owner, moves or measures them.
 *
 * Tasks have created these files. The folders can be deep and wide and can change at any
 * time. Therefore all operations use descriptors, follow no links and enter no mounts,
 * and the depth is limited by neither the stack nor the number of descriptors. */
#include <dirent.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/crypto/entropy.h"
#include "launcher/serve.h"

#define OPEN_DEPTH_MAX 64 /* folders held open at the same time */
#define ROUNDS_MAX 100000
#define MOUNTS_MAX 64        /* file systems that are mounted at the same place */
#define CHOWN_DEPTH_MAX 1000 /* folders inside each other; each is held open */

/* Opens an entry of a folder like openat(), but fails with EXDEV if it is a mount point.
 * st_dev cannot detect this: a bind mount of the same file system has the same value. */
static int tree_open_entry(int dir, const char *name, int flags)
{
    struct open_how how = { .flags = (unsigned)(flags | O_NOFOLLOW | O_CLOEXEC),
                            .resolve = RESOLVE_NO_XDEV };

    return (int)syscall(SYS_openat2, dir, name, &how, sizeof how);
}

static DIR *tree_open_dir(int dir, const char *name)
{
    int fd = tree_open_entry(dir, name, O_RDONLY | O_DIRECTORY);
    DIR *d = fd < 0 ? NULL : fdopendir(fd);

    if (!d && fd >= 0)
        close(fd);
    return d;
}

static bool name_is_dots(const char *name)
{
    return name[0] == '.' && (!name[1] || (name[1] == '.' && !name[2]));
}

/* ---- deleting ---------------------------------------------------------------------- */
struct tree_sweep {
    bool unmount; /* mounted file systems are unmounted; otherwise they are an error */
    int top;      /* folder into which too deeply nested folders are moved */
    bool repeat;  /* a folder was moved: another round is needed */
};

static int tree_empty_dir(struct tree_sweep *sweep, DIR *dir, int depth);

/* Deletes a file (flags 0) or an empty folder (AT_REMOVEDIR). The kernel refuses the name
 * of a mount with EBUSY, whatever is mounted there. Returns 0 or -errno. */
static int tree_unlink(const struct tree_sweep *sweep, int dir, const char *name,
                       int flags)
{
    for (int mounts = 0; unlinkat(dir, name, flags) < 0; mounts++) {
        int code = -errno;

        if (code != -EBUSY || !sweep->unmount || mounts == MOUNTS_MAX ||
            mount_detach(dir, name) < 0)
            return code == -ENOENT ? 0 : code;
    }
    return 0;
}

static int tree_remove_entry(struct tree_sweep *sweep, int dir, const char *name,
                             int depth)
{
    struct stat st;
    char up[32];
    DIR *d;
    int code = tree_unlink(sweep, dir, name, 0);

    if (code != -EISDIR && code != -EPERM)
        return code;
    code = tree_unlink(sweep, dir, name, AT_REMOVEDIR);
    if (code == 0 || code == -EBUSY)
        return code;
    if (fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) < 0)
        return errno == ENOENT ? 0 : -errno;
    if (!S_ISDIR(st.st_mode))
        return -EPERM;
    if (depth >= OPEN_DEPTH_MAX) {
        unsigned long long random; /* a task could occupy a predictable name */

        nm_entropy(&random, sizeof random);
        snprintf(up, sizeof up, ".nomad-deep-%llx", random);
        sweep->repeat = true;
        return renameat(dir, name, sweep->top, up) < 0 && errno != ENOENT ? -errno : 0;
    }
    d = tree_open_dir(dir, name);
    if (!d && errno == EXDEV)
        return -EBUSY; /* a file system was mounted meanwhile */
    if (!d)
        return errno == ENOENT ? 0 : -errno;
    code = tree_empty_dir(sweep, d, depth + 1);
    closedir(d);
    if (code == 0 && unlinkat(dir, name, AT_REMOVEDIR) < 0 && errno != ENOENT)
        code = -errno;
    return code;
}

static int tree_empty_dir(struct tree_sweep *sweep, DIR *dir, int depth)
{
    int code = 0;

    for (struct dirent *entry; (entry = readdir(dir));) {
        int r = name_is_dots(entry->d_name)
                    ? 0
                    : tree_remove_entry(sweep, dirfd(dir), entry->d_name, depth);

        if (r < 0)
            code = r;
    }
    return code;
}

/* Opens the folder that tree_remove() deletes, and detaches the mounts at its name.
 * Returns NULL and sets errno on failure. */
static DIR *tree_open_top(const struct tree_sweep *sweep, int dir, const char *name)
{
    for (int mounts = 0;; mounts++) {
        DIR *top = tree_open_dir(dir, name);

        if (top || errno != EXDEV)
            return top;
        if (!sweep->unmount || mounts == MOUNTS_MAX || mount_detach(dir, name) < 0) {
            errno = EBUSY;
            return NULL;
        }
    }
}

/* rmdir() holds the lock of `dir`, which all allocations can share, while it waits for
 * the lock of the folder. An earlier removal holds that lock as long as it waits for a
 * task's folder inside. So only a folder that was emptied is passed to rmdir(). */
int tree_remove(int dir, const char *name, bool unmount)
{
    struct tree_sweep sweep = { .unmount = unmount };

    for (int i = 0; i < ROUNDS_MAX; i++) {
        DIR *top = tree_open_top(&sweep, dir, name);
        int code = top ? 0 : -errno;

        if (code == -ENOTDIR || code == -ELOOP)
            return tree_unlink(&sweep, dir, name, 0);
        if (code == -EACCES) /* An unreadable folder can be empty. */
            return tree_unlink(&sweep, dir, name, AT_REMOVEDIR) == 0 ? 0 : code;
        if (!top)
            return code == -ENOENT ? 0 : code;
        sweep.top = dirfd(top);
        sweep.repeat = false;
        code = tree_empty_dir(&sweep, top, 0);
        closedir(top);
        if (code < 0)
            return code;
        if (sweep.repeat)
            continue;
        code = tree_unlink(&sweep, dir, name, AT_REMOVEDIR);
        if (code != -ENOTEMPTY && code != -EEXIST) /* Another process can still write. */
            return code;
    }
    return -ENOTEMPTY;
}

/* ---- changing the owner ------------------------------------------------------------ */
/* Stores the first error. Files that were deleted meanwhile are no error. */
static void tree_keep_first_error(int *code, int result)
{
    if (result < 0 && result != -ENOENT && *code == 0)
        *code = result;
}

/* Changes the owner of one file, by descriptor, because names can change at any time.
 * Returns 1 for a folder, 0 for another file or one that is skipped, or -errno. */
static int tree_chown_entry(const struct launcher_state *launcher, int dir,
                            const char *name, const struct serve_user *owner)
{
    _cleanup_close_ int fd = tree_open_entry(dir, name, O_PATH);
    struct stat st;

    if (fd < 0 || fstat(fd, &st) < 0)
        return errno == EXDEV ? 0 : -errno;
    if (file_keeps_owner(launcher, &st))
        return 0;
    if (fchownat(fd, "", owner->uid, owner->gid, AT_EMPTY_PATH) < 0)
        return -errno;
    return S_ISDIR(st.st_mode);
}

static int tree_chown_dir(const struct launcher_state *launcher, DIR *dir,
                          const struct serve_user *owner, int depth)
{
    int code = 0;

    for (struct dirent *entry; (entry = readdir(dir));) {
        int r = name_is_dots(entry->d_name)
                    ? 0
                    : tree_chown_entry(launcher, dirfd(dir), entry->d_name, owner);
        DIR *sub;

        tree_keep_first_error(&code, r);
        if (r <= 0)
            continue;
        sub = depth < CHOWN_DEPTH_MAX ? tree_open_dir(dirfd(dir), entry->d_name) : NULL;
        if (sub) {
            tree_keep_first_error(&code, tree_chown_dir(launcher, sub, owner, depth + 1));
            closedir(sub);
        } else {
            tree_keep_first_error(&code, depth < CHOWN_DEPTH_MAX ? -errno : -ELOOP);
        }
    }
    return code;
}

int tree_chown(const struct launcher_state *launcher, int dir,
               const struct serve_user *owner)
{
    DIR *d = tree_open_dir(dir, ".");
    int code;

    if (!d)
        return -errno;
    code = tree_chown_dir(launcher, d, owner, 0);
    closedir(d);
    return code;
}

/* ---- moving ------------------------------------------------------------------------ */
#define MERGE_DEPTH_MAX 256 /* folders inside each other; three descriptors for each */

/* A file or folder that is being moved. */
struct tree_move {
    int from_dir, to_dir;
    const char *from_name, *to_name;
    uid_t owner; /* the user of the agent */
    int depth;
    int fd; /* the source, open with O_PATH */
    struct stat st;
};

static int move_entry(struct tree_move *move);

/* An agent must not get copies of files that only the launcher can read. An agent of root
 * can read all files, and its downloads belong to another user. */
static bool move_can_copy(const struct tree_move *move)
{
    return move->owner == 0 || move->st.st_uid == move->owner;
}

static int move_rename(const struct tree_move *move)
{
    return renameat(move->from_dir, move->from_name, move->to_dir, move->to_name) < 0
               ? -errno
               : 0;
}

/* Gives a new file or folder the mode and the times of the source. */
static int move_copy_attributes(const struct tree_move *move, int fd)
{
    const struct timespec times[] = { move->st.st_atim, move->st.st_mtim };

    return fchmod(fd, move->st.st_mode & 0777) < 0 || futimens(fd, times) < 0 ? -errno
                                                                              : 0;
}

static int move_copy_link(const struct tree_move *move)
{
    char target[PATH_MAX];
    ssize_t length = readlinkat(move->fd, "", target, sizeof target - 1);

    if (length < 0)
        return -errno;
    target[length] = 0;
    return symlinkat(target, move->to_dir, move->to_name) < 0 ? -errno : 0;
}

static int move_copy_file(const struct tree_move *move)
{
    _cleanup_close_ int in = beneath_reopen(move->fd), out = -1;
    ssize_t copied;

    if (in < 0)
        return in;
    out = openat(move->to_dir, move->to_name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC,
                 0600);
    if (out < 0)
        return -errno;
    while ((copied = sendfile(out, in, NULL, 1 << 30)) > 0)
        ;
    return copied < 0 ? -errno : move_copy_attributes(move, out);
}

/* Moves a file that is not a folder. It replaces a file, but never a folder: a link must
 * not replace local/, which container engines mount by name if the launcher cannot. */
static int move_file(const struct tree_move *move)
{
    int code = move_rename(move);

    if (code != -EXDEV || !move_can_copy(move))
        return code;
    if (unlinkat(move->to_dir, move->to_name, 0) < 0 && errno != ENOENT)
        return -errno;
    code = S_ISLNK(move->st.st_mode) ? move_copy_link(move) : move_copy_file(move);
    if (code == 0 && unlinkat(move->from_dir, move->from_name, 0) < 0)
        code = -errno;
    return code;
}

static int move_contents(const struct tree_move *move, int target)
{
    DIR *source = tree_open_dir(move->fd, ".");
    int code = source ? 0 : -errno;

    for (struct dirent *entry; code == 0 && (entry = readdir(source));) {
        struct tree_move child = { .from_dir = dirfd(source),
                                   .to_dir = target,
                                   .from_name = entry->d_name,
                                   .to_name = entry->d_name,
                                   .owner = move->owner,
                                   .depth = move->depth + 1 };

        if (!name_is_dots(entry->d_name))
            code = move_entry(&child);
    }
    if (source)
        closedir(source);
    return code;
}

/* Moves the contents of a folder into the target folder. Creates the target if it is
 * missing, or if a file or a link has its name. */
static int move_folder(const struct tree_move *move)
{
    _cleanup_close_ int target = -1;
    bool is_new;
    int code;

    if (move->depth == MERGE_DEPTH_MAX)
        return -ELOOP;
    if (!move_can_copy(move))
        return -EPERM;
    if (geteuid() != 0) /* an archive can contain folders that are not writable */
        (void)beneath_chmod(move->fd, 0700);
    (void)unlinkat(move->to_dir, move->to_name, 0);
    is_new = mkdirat(move->to_dir, move->to_name, 0700) == 0;
    if (!is_new && errno != EEXIST)
        return -errno;
    target = beneath_open(move->to_dir, move->to_name, O_RDONLY | O_DIRECTORY);
    code = target < 0 ? target : move_contents(move, target);
    if (code == 0 && is_new)
        code = move_copy_attributes(move, target);
    if (code == 0 && unlinkat(move->from_dir, move->from_name, AT_REMOVEDIR) < 0)
        code = -errno;
    return code;
}

static int move_entry(struct tree_move *move)
{
    _cleanup_close_ int fd =
        beneath_open(move->from_dir, move->from_name, O_PATH | O_NOFOLLOW);

    if (fd < 0)
        return fd;
    if (fstat(fd, &move->st) < 0)
        return -errno;
    move->fd = fd;
    return S_ISDIR(move->st.st_mode) ? move_folder(move) : move_file(move);
}

int tree_merge(int from_dir, const char *from_name, int to_dir, const char *to_name,
               uid_t owner)
{
    return move_entry(&(struct tree_move){ .from_dir = from_dir,
                                           .to_dir = to_dir,
                                           .from_name = from_name,
                                           .to_name = to_name,
                                           .owner = owner });
}

/* ---- measuring --------------------------------------------------------------------- */
/* Returns the bytes that the contents of a folder occupy. Files that disappear meanwhile,
 * and folders deeper than CHOWN_DEPTH_MAX, are not counted. */
static int64_t tree_measure_dir(DIR *dir, int depth)
{
    int64_t bytes = 0;

    for (struct dirent *entry; (entry = readdir(dir));) {
        struct statx st;
        int64_t own_bytes;
        DIR *sub;

        if (name_is_dots(entry->d_name) ||
            statx(dirfd(dir), entry->d_name, AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT,
                  STATX_BASIC_STATS, &st) < 0 ||
            st.stx_attributes & STATX_ATTR_MOUNT_ROOT)
            continue;
        own_bytes = (int64_t)st.stx_blocks * S_BLKSIZE;
        if (!S_ISDIR(st.stx_mode)) { /* divide the size among the hard links */
            bytes += own_bytes / NM_MAX((int64_t)st.stx_nlink, 1);
            continue;
        }
        bytes += own_bytes;
        sub = depth < CHOWN_DEPTH_MAX ? tree_open_dir(dirfd(dir), entry->d_name) : NULL;
        if (sub) {
            bytes += tree_measure_dir(sub, depth + 1);
            closedir(sub);
        }
    }
    return bytes;
}

int64_t tree_measure(int dir)
{
    DIR *d = tree_open_dir(dir, ".");
    int64_t bytes;

    if (!d)
        return -errno;
    bytes = tree_measure_dir(d, 0);
    closedir(d);
    return bytes;
}
