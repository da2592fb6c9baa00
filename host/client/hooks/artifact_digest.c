/* SPDX-License-Identifier: Apache-2.0 */
#include "client/hooks/artifact_digest.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#define READ_BYTES 65536

int artifact_open_download(const char *path)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    struct stat status = { 0 };

    if (fd < 0)
        return -errno;
    if (fstat(fd, &status) == 0 && S_ISREG(status.st_mode))
        return fd;
    close(fd);
    return S_ISDIR(status.st_mode) ? -EISDIR : -EINVAL;
}

static int entry_compare_names(const FTSENT **left, const FTSENT **right)
{
    return strcmp((*left)->fts_name, (*right)->fts_name);
}

/* The following functions return the same values as artifact_digest_step(). */
static int digest_open_file(struct artifact_digest *digest, const char *path)
{
    digest->fd = artifact_open_download(path);
    return digest->fd < 0 ? digest->fd : 1;
}

static int digest_start(struct artifact_digest *digest)
{
    char *roots[] = { (char *)(uintptr_t)digest->path, NULL };

    digest->context = nm_digest_new(digest->kind);
    digest->fd = -1;
    if (!digest->is_tree)
        return digest_open_file(digest, digest->path);
    digest->tree = fts_open(roots, FTS_PHYSICAL | FTS_NOCHDIR, entry_compare_names);
    return digest->tree ? 1 : -errno;
}

static int digest_read_file(struct artifact_digest *digest)
{
    char bytes[READ_BYTES];
    ssize_t size = read(digest->fd, bytes, sizeof bytes);

    if (size < 0)
        return -errno;
    nm_digest_add(digest->context, bytes, (size_t)size);
    if (!size) {
        close(digest->fd);
        digest->fd = -1;
    }
    return size || digest->is_tree;
}

static int digest_read_entry(struct artifact_digest *digest)
{
    FTSENT *entry = fts_read(digest->tree);
    char target[PATH_MAX];
    const char *name;
    ssize_t size;

    if (!entry)
        return 0;
    if (entry->fts_info == FTS_NS || entry->fts_info == FTS_DNR ||
        entry->fts_info == FTS_ERR)
        return -entry->fts_errno;
    if (nm_streq(entry->fts_name, ".git")) { /* differs in each clone */
        fts_set(digest->tree, entry, FTS_SKIP);
        return 1;
    }
    name = entry->fts_path + strlen(digest->path);
    nm_digest_add(digest->context, name, strlen(name) + 1);
    if (entry->fts_info == FTS_F && (entry->fts_statp->st_mode & S_IXUSR))
        nm_digest_add(digest->context, "x", 1);
    if (entry->fts_info == FTS_F)
        return digest_open_file(digest, entry->fts_path);
    if (entry->fts_info != FTS_SL)
        return 1;
    size = readlink(entry->fts_path, target, sizeof target);
    if (size < 0)
        return -errno;
    nm_digest_add(digest->context, target, (size_t)size);
    return 1;
}

int artifact_digest_step(struct artifact_digest *digest)
{
    int code = digest->context ? 1 : digest_start(digest);

    for (int i = 0; code > 0 && i < ARTIFACT_DIGEST_STEP_BYTES / READ_BYTES; i++)
        code = digest->fd >= 0 ? digest_read_file(digest) : digest_read_entry(digest);
    if (code > 0)
        return code;
    nm_closep(&digest->fd);
    if (digest->tree)
        fts_close(nm_take(&digest->tree));
    digest->sum_size = nm_digest_end(nm_take(&digest->context), digest->sum);
    return code;
}
