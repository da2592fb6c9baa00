/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and rotates the file of an audit log (file.h). Another program may rename or
 * delete the file at any time: the next write creates a new one. */
#include "agent/audit/file.h"
#include "base/clock.h"
#include "net/net.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

static int file_fail(const struct audit_file *f, const char *what, int err,
                     struct nm_error *e)
{
    return nm_fail(e, -err, "cannot %s '%s': %s", what, f->path, strerror(err));
}

/* Returns the time at which an open file was created, or now if the file system does not
 * store it. */
static int64_t file_get_creation(int fd)
{
    struct statx st;

    if (statx(fd, "", AT_EMPTY_PATH, STATX_BTIME, &st) == 0 && st.stx_mask & STATX_BTIME)
        return st.stx_btime.tv_sec * NM_SECOND + st.stx_btime.tv_nsec;
    return nm_now_ns();
}

int audit_file_open(struct audit_file *f, struct nm_error *e)
{
    _cleanup_free_ char *dir = nm_strdup(f->path);
    char *slash = strrchr(dir, '/');
    struct stat st;

    if (slash && slash > dir) {
        *slash = 0;
        if (net_make_dir(dir, 0700, e) < 0)
            return e->code;
    }
    f->fd = open(f->path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC | O_NOCTTY, f->mode);
    if (f->fd < 0)
        return file_fail(f, "open", errno, e);
    if (fstat(f->fd, &st) < 0)
        return file_fail(f, "open", errno, e);
    f->regular = S_ISREG(st.st_mode);
    /* The process's umask must not change the configured permissions. */
    if (f->regular && !st.st_size && fchmod(f->fd, f->mode) < 0)
        return file_fail(f, "set the permissions of", errno, e);
    f->created_ns = file_get_creation(f->fd);
    return 0;
}

void audit_file_close(struct audit_file *f)
{
    nm_closep(&f->fd);
    f->fd = -1;
}

/* ---- rotation ---------------------------------------------------------------------- */
/* The parts of the log's path from which the names of rotated files are built: folder,
 * text before the timestamp, and ending. Example: "/a", "audit-", ".log". */
struct file_names {
    char dir[PATH_MAX], before[NAME_MAX + 1], ending[NAME_MAX + 1];
};

static void file_split_path(const char *path, struct file_names *ret)
{
    const char *slash = strrchr(path, '/'), *name = slash ? slash + 1 : path;
    const char *dot = strrchr(name, '.');

    if (!dot || dot == name)
        dot = name + strlen(name);
    snprintf(ret->dir, sizeof ret->dir, "%.*s", slash ? (int)(slash - path + 1) : 2,
             slash ? path : "./");
    snprintf(ret->before, sizeof ret->before, "%.*s-", (int)(dot - name), name);
    snprintf(ret->ending, sizeof ret->ending, "%s", dot);
}

/* Digits of the timestamp (in nanoseconds) in a rotated file's name. Files with another
 * number of digits belong to other programs. */
#define TIME_DIGITS 19

/* Returns whether `name` is the name of a rotated file, and sets *ret_ns to its
 * timestamp. */
static bool name_is_rotated(const struct file_names *n, const char *name, int64_t *ret_ns)
{
    size_t len = strlen(name), before = strlen(n->before), ending = strlen(n->ending);
    char time[32];

    if (len != before + TIME_DIGITS + ending || !nm_has_prefix(name, n->before) ||
        !nm_has_suffix(name, n->ending))
        return false;
    snprintf(time, sizeof time, "%.*s", (int)(len - before - ending), name + before);
    return nm_parse_i64(time, ret_ns) == 0 && *ret_ns > 0;
}

/* Deletes the oldest of the rotated files until at most `max` are left. */
static void files_remove_old(const struct file_names *n, int64_t max)
{
    for (;;) {
        DIR *d = opendir(n->dir);
        char path[PATH_MAX + NAME_MAX + 1], oldest[NAME_MAX + 1] = "";
        int64_t count = 0, first_ns = 0, ns;

        if (!d)
            return;
        for (struct dirent *e; (e = readdir(d));) {
            if (!name_is_rotated(n, e->d_name, &ns))
                continue;
            if (!count++ || ns < first_ns) {
                first_ns = ns;
                snprintf(oldest, sizeof oldest, "%s", e->d_name);
            }
        }
        closedir(d);
        snprintf(path, sizeof path, "%s%s", n->dir, oldest);
        if (count <= max || unlink(path) < 0)
            return;
    }
}

static int file_rotate(struct audit_file *f, struct nm_error *e)
{
    _cleanup_free_ char *to = NULL;
    struct file_names n;

    file_split_path(f->path, &n);
    to = nm_asprintf("%s%s%lld%s", n.dir, n.before, (long long)nm_now_ns(), n.ending);
    if (rename(f->path, to) < 0)
        return file_fail(f, "rotate", errno, e);
    audit_file_close(f);
    if (f->rotate_max_files > 0)
        files_remove_old(&n, f->rotate_max_files);
    return audit_file_open(f, e);
}

/* ---- writing ----------------------------------------------------------------------- */
/* Opens the file if it is closed, or if its path no longer refers to the open file. */
static int file_ensure_open(struct audit_file *f, struct stat *ret, struct nm_error *e)
{
    struct stat named;

    if (f->fd >= 0 && f->regular &&
        (fstat(f->fd, ret) < 0 || stat(f->path, &named) < 0 ||
         named.st_ino != ret->st_ino || named.st_dev != ret->st_dev))
        audit_file_close(f);
    if (f->fd < 0 && audit_file_open(f, e) < 0) {
        audit_file_close(f);
        return e->code;
    }
    return fstat(f->fd, ret) < 0 ? file_fail(f, "read the size of", errno, e) : 0;
}

static bool file_must_rotate(const struct audit_file *f, uint64_t size, size_t more)
{
    return f->regular && size &&
           ((f->rotate_bytes && size + more > f->rotate_bytes) ||
            (f->rotate_ns && nm_now_ns() - f->created_ns > f->rotate_ns));
}

int audit_file_write(struct audit_file *f, const void *p, size_t n, struct nm_error *e)
{
    const char *at = p, *end = at + n;
    struct stat st;

    if (file_ensure_open(f, &st, e) < 0)
        return e->code;
    if (file_must_rotate(f, (uint64_t)st.st_size, n)) {
        if (file_rotate(f, e) < 0)
            return e->code;
        st.st_size = 0;
    }
    while (at < end) {
        ssize_t w = write(f->fd, at, (size_t)(end - at));
        int err = errno;

        if (w < 0 && err == EINTR)
            continue;
        if (w <= 0) {
            /* Remove the incomplete lines: their requests are refused. */
            if (f->regular && ftruncate(f->fd, st.st_size) < 0)
                audit_file_close(f);
            return file_fail(f, "write to", w ? err : EIO, e);
        }
        at += w;
    }
    return 0;
}
