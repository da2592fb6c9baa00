/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the files of the Raft log: the segments with its entries, and the meta file with
 * term and vote.
 *
 * These functions run on a worker thread (or at start), one call at a time, and block.
 * Each leaves the files in a state that recover.c understands, whenever a crash occurs:
 *
 *   new segment   create the file, reserve space, write the header, sync file and
 *                 directory; only then the first batch
 *   batch         write it completely, sync; only then the next one (format.h)
 *   vote          write and sync slot 0, then slot 1: one slot is valid at any time, and
 *                 later damage to one slot does no harm, since both are equal
 *   compaction    remove whole segments, the oldest first
 *   reset         write a segment whose header says that all earlier ones are void, then
 *                 remove these
 *
 * If the disk has no space for a segment of the usual size, the segment is smaller and
 * uses at most half of the free space. The other half is left for snapshots, which allow
 * old segments to be removed.
 *
 * Tasks can fill the disk at any time, and stopping their job needs the log. The file
 * "spare" therefore holds space, and becomes the next segment if no other one fits. It is
 * renamed and not removed, because a task would take the freed blocks or the inode.
 *
 * Writes are buffered, and fdatasync makes them durable in space that was reserved
 * before. The first write to reserved space changes the metadata of the file, which makes
 * its sync several times slower. So a small batch also writes zeros to the space of the
 * next batches. Batches begin and end on block boundaries, so that O_DIRECT can be
 * enabled here without a change of the format. */
#include "wal/wal_internal.h"

#include <fcntl.h>

#define SEGMENT_LEAST (1u << 20) /* smallest segment, on a disk that is nearly full */
#define AHEAD_PAGE 4096u         /* most bytes of zeros in one write */
#define AHEAD_MAX (256u << 10)   /* bytes of zeros that are written after a batch */
#define SPARE_DIVISOR 4          /* of the size of a segment */
#define SPARE_ATTEMPTS 64        /* to create a missing spare file, in each segment */

int wal_disk_set_error(struct wal_disk *disk, int result, const char *what,
                       const char *path)
{
    snprintf(disk->error, sizeof disk->error, "%s '%s'", what, path);
    return result;
}

int wal_write_all(struct nm_env *env, int fd, const void *data, size_t size, uint64_t at)
{
    const uint8_t *q = data;

    while (size > 0) {
        ssize_t w = env->fs.pwrite(env, fd, q, size, at);

        if (w == -EINTR)
            continue;
        if (w < 0)
            return (int)w;
        if (w == 0)
            return -EIO;
        q += w;
        size -= (size_t)w;
        at += (uint64_t)w;
    }
    return 0;
}

int64_t wal_read_all(struct nm_env *env, int fd, void *data, size_t size, uint64_t at)
{
    uint8_t *q = data;
    size_t got = 0;

    while (got < size) {
        ssize_t r = env->fs.pread(env, fd, q + got, size - got, at + got);

        if (r == -EINTR)
            continue;
        if (r < 0)
            return r;
        if (r == 0)
            break;
        got += (size_t)r;
    }
    return (int64_t)got;
}

char *wal_segment_path(const struct wal_disk *disk, uint64_t number)
{
    return nm_asprintf("%s/log-%016llx", disk->dir, (unsigned long long)number);
}

struct wal_segment *wal_disk_segment_add(struct wal_disk *disk, uint64_t number)
{
    if (disk->seg_n == disk->seg_cap) {
        disk->seg_cap = disk->seg_cap ? disk->seg_cap * 2 : 16;
        disk->seg = nm_realloc(disk->seg, disk->seg_cap, sizeof *disk->seg);
    }
    disk->seg[disk->seg_n] = (struct wal_segment){ .number = number };
    return &disk->seg[disk->seg_n++];
}

void wal_disk_done(struct wal_disk *disk)
{
    if (disk->fd >= 0)
        disk->env->fs.close(disk->env, disk->fd);
    if (disk->dirfd >= 0)
        disk->env->fs.close(disk->env, disk->dirfd);
    free(disk->seg);
    free(disk->dir);
}

static bool error_is_disk_full(int result)
{
    return result == -ENOSPC || result == -EDQUOT;
}

/* Reserves at least `least` bytes for the file. On entry, *size is the requested size; on
 * return, it is the reserved size. */
static int segment_reserve_space(struct nm_env *env, int fd, uint64_t least,
                                 uint64_t *size)
{
    int r = env->fs.allocate(env, fd, *size);

    while (error_is_disk_full(r) && *size > least) {
        *size = NM_MAX(*size / 2, least);
        env->fs.truncate(env, fd, 0); /* free what the attempt reserved */
        r = env->fs.allocate(env, fd, 2 * *size);
        if (r >= 0)
            r = env->fs.truncate(env, fd, *size);
    }
    return r;
}

static char *spare_path(const struct wal_disk *disk)
{
    return nm_asprintf("%s/spare", disk->dir);
}

/* Creates the spare file if it is missing, with at most half of the free space. */
static int spare_create(struct wal_disk *disk)
{
    struct nm_env *env = disk->env;
    _cleanup_free_ char *path = spare_path(disk);
    uint64_t size = disk->segment_bytes / SPARE_DIVISOR;
    int fd = env->fs.open(env, path, O_CREAT | O_RDWR | O_CLOEXEC, 0600);
    int64_t found;
    int r, truncated;

    if (fd < 0)
        return fd;
    found = env->fs.size(env, fd);
    r = found < (int64_t)size ? env->fs.allocate(env, fd, 2 * size) : 0;
    truncated = env->fs.truncate(env, fd, r < 0 ? 0 : size);
    env->fs.close(env, fd);
    if (found < 0)
        return (int)found;
    return truncated < 0 ? truncated : r;
}

/* Renames the spare file to `path` if it has `least` bytes. Returns a descriptor. */
static int spare_take(struct wal_disk *disk, const char *path, uint64_t least,
                      uint64_t *ret_size)
{
    struct nm_env *env = disk->env;
    _cleanup_free_ char *spare = spare_path(disk);
    int fd = env->fs.open(env, spare, O_RDWR | O_CLOEXEC, 0600);
    int64_t size;

    if (fd < 0)
        return -ENOSPC;
    size = env->fs.size(env, fd);
    if (size < (int64_t)least || env->fs.rename(env, spare, path) < 0) {
        env->fs.close(env, fd);
        return -ENOSPC;
    }
    disk->took_spare = true;
    *ret_size = (uint64_t)size;
    return fd;
}

/* Creates a file with reserved space for at least `least` bytes. Returns a descriptor. */
static int segment_create_file(struct wal_disk *disk, const char *path, uint64_t least,
                               uint64_t *ret_size)
{
    struct nm_env *env = disk->env;
    /* If an earlier attempt failed on a full disk, its file can still exist and is
     * reused. */
    int fd = env->fs.open(env, path, O_CREAT | O_RDWR | O_TRUNC | O_CLOEXEC, 0600);
    int r;

    if (fd < 0)
        return wal_disk_set_error(disk, fd, "cannot make", path);
    *ret_size = NM_MAX(disk->segment_bytes, least);
    r = segment_reserve_space(env, fd, NM_MIN(*ret_size, NM_MAX(SEGMENT_LEAST, least)),
                              ret_size);
    if (r >= 0 || r == -EOPNOTSUPP || r == -ENOSYS || r == -EINVAL)
        return fd;
    env->fs.close(env, fd);
    if (error_is_disk_full(r))
        env->fs.unlink(env, path);
    return wal_disk_set_error(disk, r, "cannot reserve space for", path);
}

static int segment_write_head(struct wal_disk *disk, int fd, uint64_t number,
                              uint64_t reset, const char *path)
{
    struct nm_env *env = disk->env;
    uint8_t block[WAL_BLOCK];
    int r;

    wal_segment_head_write(block, &(struct wal_segment_head){ .number = number,
                                                              .wal_id = disk->wal_id,
                                                              .first_seq = disk->next_seq,
                                                              .reset = reset });
    r = wal_write_all(env, fd, block, sizeof block, 0);
    if (r < 0)
        return wal_disk_set_error(disk, r, "cannot write", path);
    r = env->fs.sync(env, fd);
    if (r < 0)
        return wal_disk_set_error(disk, r, "cannot sync", path);
    r = env->fs.sync(env, disk->dirfd);
    if (r < 0)
        return wal_disk_set_error(disk, r, "cannot sync directory", disk->dir);
    return 0;
}

/* Creates the next segment, large enough for a batch of `batch_bytes`. */
static int segment_new(struct wal_disk *disk, uint64_t batch_bytes, uint64_t reset)
{
    struct nm_env *env = disk->env;
    uint64_t least = WAL_BLOCK + batch_bytes, size = 0;
    _cleanup_free_ char *path = wal_segment_path(disk, disk->next_number);
    int fd = segment_create_file(disk, path, least, &size);
    int r;

    if (error_is_disk_full(fd))
        fd = spare_take(disk, path, least, &size);
    if (fd < 0)
        return fd;
    r = segment_write_head(disk, fd, disk->next_number, reset, path);
    if (r < 0) {
        env->fs.close(env, fd);
        if (error_is_disk_full(r))
            env->fs.unlink(env, path);
        return r;
    }
    if (disk->fd >= 0) {
        /* Free the unused end of the previous segment. If a crash undoes this, recovery
         * reads zeros there. */
        env->fs.truncate(env, disk->fd, disk->offset);
        env->fs.close(env, disk->fd);
    }
    disk->fd = fd;
    disk->offset = disk->written = WAL_BLOCK;
    disk->size = size;
    disk->spare_offset = 0;
    wal_disk_segment_add(disk, disk->next_number++);
    return 0;
}

/* Records in the meta file, after the first batch, that the log has entries. From then
 * on, recovery does not mistake a log without segments for a new log. */
static int meta_mark_begun(struct wal_disk *disk)
{
    int r;

    if (disk->meta.began)
        return 0;
    disk->meta.began = true;
    r = wal_disk_write_vote(disk, disk->meta.term, disk->meta.vote);
    disk->meta.began = r >= 0;
    return error_is_disk_full(r)
               ? 0
               : r; /* disk full: the entry is durable; the next batch retries */
}

/* Writes zeros after a batch of `n` bytes that extends into space that was never written.
 * Skips this for a large batch, because the zeros would cover only a few batches of that
 * size. */
static int segment_write_ahead(struct wal_disk *disk, uint64_t n)
{
    static const uint8_t zeros[AHEAD_PAGE];
    uint64_t end = disk->offset + n, ahead = NM_MIN(AHEAD_MAX, disk->size / 8);
    int r = 0;

    ahead = NM_MIN(ahead, disk->size - end) / WAL_BLOCK * WAL_BLOCK;
    if (end <= disk->written || n > ahead / 16)
        return 0;
    /* Write page by page: one large write would create a large folio in the page cache,
     * and each later batch would make the whole folio dirty. */
    for (disk->written = end; disk->written < end + ahead && r >= 0;) {
        size_t size =
            NM_MIN(AHEAD_PAGE - disk->written % AHEAD_PAGE, end + ahead - disk->written);

        r = wal_write_all(disk->env, disk->fd, zeros, size, disk->written);
        disk->written += size;
    }
    return error_is_disk_full(r) ? 0 : r;
}

int wal_disk_write_batch(struct wal_disk *disk, struct wal_step *step)
{
    struct nm_env *env = disk->env;
    uint32_t len = (uint32_t)(step->buf.n - WAL_BATCH_HEAD);
    uint64_t whole = wal_round_up(step->buf.n);
    struct wal_segment *seg;
    size_t keep = step->buf.n;
    int r;

    if (disk->fd < 0 || disk->offset + whole > disk->size) {
        r = segment_new(disk, whole, 0);
        if (r < 0)
            return r;
    }
    if (disk->offset >= disk->spare_offset) {
        disk->spare_offset = UINT64_MAX;
        r = spare_create(disk);
        if (r == -EIO)
            return wal_disk_set_error(disk, r, "cannot reserve space in", disk->dir);
        if (r < 0) /* The log also works without this file. */
            disk->spare_offset = disk->offset + disk->segment_bytes / SPARE_ATTEMPTS;
    }
    seg = &disk->seg[disk->seg_n - 1];
    wal_batch_seal(step->buf.p, len, step->count, disk->next_seq, disk->wal_id,
                   seg->number, disk->offset);
    nm_buf_reserve(&step->buf, whole - step->buf.n);
    memset(step->buf.p + step->buf.n, 0, whole - step->buf.n);
    r = wal_write_all(env, disk->fd, step->buf.p, whole, disk->offset);
    step->buf.n = keep;
    if (r >= 0)
        r = segment_write_ahead(disk, whole);
    if (r < 0)
        return wal_disk_set_error(disk, r, "cannot write the log in", disk->dir);
    r = env->fs.sync(env, disk->fd);
    if (r < 0)
        return wal_disk_set_error(disk, r == -ENOSPC ? -EIO : r, "cannot sync the log in",
                                  disk->dir);
    disk->offset += whole;
    disk->next_seq++;
    seg->last = NM_MAX(seg->last, step->last);
    return meta_mark_begun(disk);
}

static int meta_write(struct wal_disk *disk, int fd, const char *path)
{
    struct nm_env *env = disk->env;
    uint8_t block[WAL_BLOCK];
    int r;

    wal_meta_write(block, &disk->meta);
    for (unsigned slot = 0; slot < 2; slot++) {
        r = wal_write_all(env, fd, block, sizeof block, slot * WAL_BLOCK);
        if (r < 0)
            return wal_disk_set_error(disk, r, "cannot write", path);
        r = env->fs.sync(env, fd);
        if (r < 0)
            return wal_disk_set_error(disk, r == -ENOSPC ? -EIO : r, "cannot sync", path);
    }
    return 0;
}

int wal_disk_write_vote(struct wal_disk *disk, uint64_t term, uint64_t vote)
{
    _cleanup_free_ char *path = nm_asprintf("%s/meta", disk->dir);
    struct wal_meta old = disk->meta;
    int fd = disk->env->fs.open(disk->env, path, O_RDWR | O_CLOEXEC, 0600);
    int r;

    if (fd < 0)
        return wal_disk_set_error(disk, fd, "cannot open", path);
    disk->meta.seq++;
    disk->meta.term = term;
    disk->meta.vote = vote;
    r = meta_write(disk, fd, path);
    disk->env->fs.close(disk->env, fd);
    if (r < 0)
        disk->meta = old;
    return r;
}

/* Creates the meta file, which is the first file of a new log. After a crash, the file
 * exists completely or not at all. */
int wal_disk_meta_create(struct wal_disk *disk)
{
    struct nm_env *env = disk->env;
    _cleanup_free_ char *path = nm_asprintf("%s/meta", disk->dir);
    _cleanup_free_ char *tmp = nm_asprintf("%s/meta.tmp", disk->dir);
    int fd = env->fs.open(env, tmp, O_CREAT | O_RDWR | O_TRUNC | O_CLOEXEC, 0600);
    int r;

    if (fd < 0)
        return wal_disk_set_error(disk, fd, "cannot make", tmp);
    r = meta_write(disk, fd, tmp);
    env->fs.close(env, fd);
    if (r < 0)
        return r;
    r = env->fs.rename(env, tmp, path);
    if (r < 0)
        return wal_disk_set_error(disk, r, "cannot rename", tmp);
    r = env->fs.sync(env, disk->dirfd);
    return r < 0 ? wal_disk_set_error(disk, r, "cannot sync directory", disk->dir) : 0;
}

/* Removes the n oldest segments. */
static int segments_remove_oldest(struct wal_disk *disk, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        _cleanup_free_ char *path = wal_segment_path(disk, disk->seg[i].number);
        int r = disk->env->fs.unlink(disk->env, path);

        if (r < 0 && r != -ENOENT)
            return wal_disk_set_error(disk, r, "cannot remove", path);
    }
    memmove(disk->seg, disk->seg + n, (disk->seg_n - n) * sizeof *disk->seg);
    disk->seg_n -= n;
    return 0;
}

int wal_disk_compact(struct wal_disk *disk, uint64_t index)
{
    size_t n = 0;

    while (n + 1 < disk->seg_n && disk->seg[n].last <= index)
        n++;
    return n ? segments_remove_oldest(disk, n) : 0;
}

int wal_disk_reset(struct wal_disk *disk, uint64_t next)
{
    int r = segment_new(disk, 0, next);

    return r < 0 ? r : segments_remove_oldest(disk, disk->seg_n - 1);
}
