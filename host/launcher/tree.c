/* SPDX-License-Identifier: Apache-2.0 */
/* Deletes folders with everything in them, changes their owner, or measures them.
 *
 * Tasks have created these files. The folders can be deep and wide and can change at any
 * time. Therefore all operations use descriptors, follow no links and enter no other file
 * system, and the depth is limited by neither the stack nor the number of descriptors. */
#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "launcher/serve.h"

#define OPEN_DEPTH_MAX 64 /* folders held open at the same time */
#define ROUNDS_MAX 100000
#define MOUNTS_MAX 64        /* file systems that are mounted at the same place */
#define CHOWN_DEPTH_MAX 1000 /* folders inside each other; each is held open */

static DIR *tree_open_dir(int dir, const char *name)
{
    int fd = openat(dir, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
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
struct sweep {
    bool unmount; /* mounted file systems are unmounted; otherwise they are an error */
    int top;      /* folder into which too deeply nested folders are moved */
    dev_t dev;
    unsigned moved; /* number of moved folders, for their names */
    bool repeat;    /* a folder was moved: another round is needed */
};

static int tree_empty_dir(struct sweep *s, DIR *d, int depth);

/* Deletes a file (flags 0) or an empty folder (AT_REMOVEDIR). The kernel refuses the name
 * of a mount with EBUSY, whatever is mounted there. Returns 0 or -errno. */
static int tree_unlink(const struct sweep *s, int dir, const char *name, int flags)
{
    for (int mounts = 0; unlinkat(dir, name, flags) < 0; mounts++) {
        int code = -errno;

        if (code != -EBUSY || !s->unmount || mounts == MOUNTS_MAX ||
            mount_detach(dir, name) < 0)
            return code == -ENOENT ? 0 : code;
    }
    return 0;
}

static int tree_remove_entry(struct sweep *s, int dir, const char *name, int depth)
{
    struct stat st;
    char up[32];
    DIR *d;
    int code = tree_unlink(s, dir, name, 0);

    if (code != -EISDIR && code != -EPERM)
        return code;
    code = tree_unlink(s, dir, name, AT_REMOVEDIR);
    if (code == 0 || code == -EBUSY)
        return code;
    if (fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) < 0)
        return errno == ENOENT ? 0 : -errno;
    if (!S_ISDIR(st.st_mode))
        return -EPERM;
    if (st.st_dev != s->dev)
        return -EBUSY; /* a file system was mounted meanwhile */
    if (depth >= OPEN_DEPTH_MAX) {
        snprintf(up, sizeof up, ".nomad-deep-%u", s->moved++);
        s->repeat = true;
        return renameat(dir, name, s->top, up) < 0 ? -errno : 0;
    }
    d = tree_open_dir(dir, name);
    if (!d)
        return errno == ENOENT ? 0 : -errno;
    code = tree_empty_dir(s, d, depth + 1);
    closedir(d);
    if (code == 0 && unlinkat(dir, name, AT_REMOVEDIR) < 0 && errno != ENOENT)
        code = -errno;
    return code;
}

static int tree_empty_dir(struct sweep *s, DIR *d, int depth)
{
    int code = 0;

    for (struct dirent *e; (e = readdir(d));) {
        int r = name_is_dots(e->d_name)
                    ? 0
                    : tree_remove_entry(s, dirfd(d), e->d_name, depth);

        if (r < 0)
            code = r;
    }
    return code;
}

int tree_remove(int dir, const char *name, bool unmount)
{
    struct sweep s = { .unmount = unmount };
    struct stat st;
    int code = tree_unlink(&s, dir, name, AT_REMOVEDIR);

    if (code == 0 || code == -EBUSY)
        return code;

    if (fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) < 0)
        return errno == ENOENT ? 0 : -errno;
    if (!S_ISDIR(st.st_mode))
        return tree_unlink(&s, dir, name, 0);
    s.dev = st.st_dev;
    for (int i = 0; i < ROUNDS_MAX; i++) {
        DIR *d = tree_open_dir(dir, name);

        if (!d)
            return errno == ENOENT ? 0 : -errno;
        s.top = dirfd(d);
        s.repeat = false;
        code = tree_empty_dir(&s, d, 0);
        closedir(d);
        if (unlinkat(dir, name, AT_REMOVEDIR) == 0 || errno == ENOENT)
            return 0;
        /* Deep folders were moved up, or another process still writes: repeat. */
        if (code < 0 || (!s.repeat && errno != ENOTEMPTY && errno != EEXIST))
            return code < 0 ? code : -errno;
    }
    return -ENOTEMPTY;
}

/* ---- changing the owner ------------------------------------------------------------ */
/* Stores the first error. Files that were deleted meanwhile are no error. */
static void tree_keep_first_error(int *code, int r)
{
    if (r < 0 && r != -ENOENT && *code == 0)
        *code = r;
}

/* Changes the owner of one file, by descriptor, because names can change at any time.
 * Returns 1 for a folder, 0 for another file or one that is skipped, or -errno. */
static int tree_chown_entry(int dir, const char *name, uid_t uid, gid_t gid, dev_t dev)
{
    _cleanup_close_ int fd = openat(dir, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    struct stat st;

    if (fd < 0 || fstat(fd, &st) < 0)
        return -errno;
    /* A file with several hard links may belong to someone else. */
    if (st.st_dev != dev || (!S_ISDIR(st.st_mode) && st.st_nlink > 1))
        return 0;
    if (fchownat(fd, "", uid, gid, AT_EMPTY_PATH) < 0)
        return -errno;
    return S_ISDIR(st.st_mode);
}

static int tree_chown_dir(DIR *d, uid_t uid, gid_t gid, dev_t dev, int depth)
{
    int code = 0;

    for (struct dirent *e; (e = readdir(d));) {
        int r = name_is_dots(e->d_name)
                    ? 0
                    : tree_chown_entry(dirfd(d), e->d_name, uid, gid, dev);
        DIR *sub;

        tree_keep_first_error(&code, r);
        if (r <= 0)
            continue;
        sub = depth < CHOWN_DEPTH_MAX ? tree_open_dir(dirfd(d), e->d_name) : NULL;
        if (sub) {
            tree_keep_first_error(&code, tree_chown_dir(sub, uid, gid, dev, depth + 1));
            closedir(sub);
        } else {
            tree_keep_first_error(&code, depth < CHOWN_DEPTH_MAX ? -errno : -ELOOP);
        }
    }
    return code;
}

int tree_chown(int dir, uid_t uid, gid_t gid)
{
    DIR *d = tree_open_dir(dir, ".");
    struct stat st;
    int code;

    if (!d)
        return -errno;
    code = fstat(dirfd(d), &st) < 0 ? -errno : tree_chown_dir(d, uid, gid, st.st_dev, 0);
    closedir(d);
    return code;
}

/* ---- measuring --------------------------------------------------------------------- */
/* Returns the bytes that the contents of a folder occupy. Files that disappear meanwhile,
 * and folders deeper than CHOWN_DEPTH_MAX, are not counted. */
static int64_t tree_measure_dir(DIR *d, dev_t dev, int depth)
{
    int64_t bytes = 0;

    for (struct dirent *e; (e = readdir(d));) {
        struct stat st;
        DIR *sub;

        if (name_is_dots(e->d_name) ||
            fstatat(dirfd(d), e->d_name, &st, AT_SYMLINK_NOFOLLOW) < 0 ||
            st.st_dev != dev)
            continue;
        if (!S_ISDIR(st.st_mode)) { /* divide the size among the hard links */
            bytes += (int64_t)st.st_blocks * S_BLKSIZE / NM_MAX((int64_t)st.st_nlink, 1);
            continue;
        }
        bytes += (int64_t)st.st_blocks * S_BLKSIZE;
        sub = depth < CHOWN_DEPTH_MAX ? tree_open_dir(dirfd(d), e->d_name) : NULL;
        if (sub) {
            bytes += tree_measure_dir(sub, dev, depth + 1);
            closedir(sub);
        }
    }
    return bytes;
}

int64_t tree_measure(int dir)
{
    DIR *d = tree_open_dir(dir, ".");
    struct stat st;
    int64_t bytes;

    if (!d)
        return -errno;
    bytes = fstat(dirfd(d), &st) < 0 ? -errno : tree_measure_dir(d, st.st_dev, 0);
    closedir(d);
    return bytes;
}
