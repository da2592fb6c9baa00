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
 * Writes are buffered, and fdatasync makes them durable in space that was reserved
 * before. The first write to reserved space changes the metadata of the file, which makes
 * its sync several times slower. So a small batch also writes zeros to the space of the
 * next batches. Batches begin and end on block boundaries, so that O_DIRECT can be
 * enabled here without a change of the format. */
#include "wal/wal_internal.h"

#include <fcntl.h>

#define SEGMENT_LEAST (1u << 20) /* smallest segment, on a disk that is nearly full */
#define AHEAD_MAX (256u << 10)   /* bytes of zeros that are written after a batch */

int wal_disk_set_error(struct wal_disk *d, int r, const char *what, const char *path)
{
    snprintf(d->error, sizeof d->error, "%s '%s'", what, path);
    return r;
}

int wal_write_all(struct nm_env *e, int fd, const void *p, size_t n, uint64_t at)
{
    const uint8_t *q = p;

    while (n > 0) {
        ssize_t w = e->fs.pwrite(e, fd, q, n, at);

        if (w == -EINTR)
            continue;
        if (w < 0)
            return (int)w;
        if (w == 0)
            return -EIO;
        q += w;
        n -= (size_t)w;
        at += (uint64_t)w;
    }
    return 0;
}

int64_t wal_read_all(struct nm_env *e, int fd, void *p, size_t n, uint64_t at)
{
    uint8_t *q = p;
    size_t got = 0;

    while (got < n) {
        ssize_t r = e->fs.pread(e, fd, q + got, n - got, at + got);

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

char *wal_segment_path(const struct wal_disk *d, uint64_t number)
{
    return nm_asprintf("%s/log-%016llx", d->dir, (unsigned long long)number);
}

struct wal_segment *wal_disk_segment_add(struct wal_disk *d, uint64_t number)
{
    if (d->seg_n == d->seg_cap) {
        d->seg_cap = d->seg_cap ? d->seg_cap * 2 : 16;
        d->seg = nm_realloc(d->seg, d->seg_cap, sizeof *d->seg);
    }
    d->seg[d->seg_n] = (struct wal_segment){ .number = number };
    return &d->seg[d->seg_n++];
}

void wal_disk_done(struct wal_disk *d)
{
    if (d->fd >= 0)
        d->env->fs.close(d->env, d->fd);
    if (d->dirfd >= 0)
        d->env->fs.close(d->env, d->dirfd);
    free(d->seg);
    free(d->dir);
}

static bool error_is_disk_full(int r)
{
    return r == -ENOSPC || r == -EDQUOT;
}

/* Reserves at least `least` bytes for the file. On entry, *size is the requested size; on
 * return, it is the reserved size. */
static int segment_reserve_space(struct nm_env *e, int fd, uint64_t least, uint64_t *size)
{
    int r = e->fs.allocate(e, fd, *size);

    while (error_is_disk_full(r) && *size > least) {
        *size = NM_MAX(*size / 2, least);
        e->fs.truncate(e, fd, 0); /* free what the attempt reserved */
        r = e->fs.allocate(e, fd, 2 * *size);
        if (r >= 0)
            r = e->fs.truncate(e, fd, *size);
    }
    return r;
}

/* Reserves space and writes the header of a new file. */
static int segment_write_head(struct wal_disk *d, int fd, uint64_t number, uint64_t least,
                              uint64_t *size, uint64_t reset, const char *path)
{
    struct nm_env *e = d->env;
    uint8_t block[WAL_BLOCK];
    int r = segment_reserve_space(e, fd, least, size);

    if (r < 0 && r != -EOPNOTSUPP && r != -ENOSYS && r != -EINVAL)
        return wal_disk_set_error(d, r, "cannot reserve space for", path);
    wal_segment_head_write(block, &(struct wal_segment_head){ .number = number,
                                                              .wal_id = d->wal_id,
                                                              .first_seq = d->next_seq,
                                                              .reset = reset });
    r = wal_write_all(e, fd, block, sizeof block, 0);
    if (r < 0)
        return wal_disk_set_error(d, r, "cannot write", path);
    r = e->fs.sync(e, fd);
    if (r < 0)
        return wal_disk_set_error(d, r, "cannot sync", path);
    r = e->fs.sync(e, d->dirfd);
    if (r < 0)
        return wal_disk_set_error(d, r, "cannot sync directory", d->dir);
    return 0;
}

/* Creates the next segment, large enough for a batch of `batch_bytes`. */
static int segment_new(struct wal_disk *d, uint64_t batch_bytes, uint64_t reset)
{
    struct nm_env *e = d->env;
    uint64_t size = NM_MAX(d->segment_bytes, WAL_BLOCK + batch_bytes);
    _cleanup_free_ char *path = wal_segment_path(d, d->next_number);
    int fd, r;

    /* If an earlier attempt failed on a full disk, its file can still exist and is
     * reused. */
    fd = e->fs.open(e, path, O_CREAT | O_RDWR | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0)
        return wal_disk_set_error(d, fd, "cannot make", path);
    r = segment_write_head(d, fd, d->next_number,
                           NM_MIN(size, NM_MAX(SEGMENT_LEAST, WAL_BLOCK + batch_bytes)),
                           &size, reset, path);
    if (r < 0) {
        e->fs.close(e, fd);
        if (error_is_disk_full(r))
            e->fs.unlink(e, path);
        return r;
    }
    if (d->fd >= 0) {
        /* Free the unused end of the previous segment. If a crash undoes this, recovery
         * reads zeros there. */
        e->fs.truncate(e, d->fd, d->offset);
        e->fs.close(e, d->fd);
    }
    d->fd = fd;
    d->offset = d->written = WAL_BLOCK;
    d->size = size;
    wal_disk_segment_add(d, d->next_number++);
    return 0;
}

/* Records in the meta file, after the first batch, that the log has entries. From then
 * on, recovery does not mistake a log without segments for a new log. */
static int meta_mark_begun(struct wal_disk *d)
{
    int r;

    if (d->meta.began)
        return 0;
    d->meta.began = true;
    r = wal_disk_write_vote(d, d->meta.term, d->meta.vote);
    d->meta.began = r >= 0;
    return error_is_disk_full(r)
               ? 0
               : r; /* disk full: the entry is durable; the next batch retries */
}

/* Writes zeros after a batch of `n` bytes that extends into space that was never written.
 * Skips this for a large batch, because the zeros would cover only a few batches of that
 * size. */
static int segment_write_ahead(struct wal_disk *d, uint64_t n)
{
    static const uint8_t zeros[WAL_BLOCK];
    uint64_t end = d->offset + n, ahead = NM_MIN(AHEAD_MAX, d->size / 8);
    int r = 0;

    ahead = NM_MIN(ahead, d->size - end) / WAL_BLOCK * WAL_BLOCK;
    if (end <= d->written || n > ahead / 16)
        return 0;
    /* Write block by block: one large write would create a large folio in the page cache,
     * and each later batch would make the whole folio dirty. */
    for (d->written = end; d->written < end + ahead && r >= 0; d->written += WAL_BLOCK)
        r = wal_write_all(d->env, d->fd, zeros, WAL_BLOCK, d->written);
    return error_is_disk_full(r) ? 0 : r;
}

int wal_disk_write_batch(struct wal_disk *d, struct wal_step *s)
{
    struct nm_env *e = d->env;
    uint32_t len = (uint32_t)(s->buf.n - WAL_BATCH_HEAD);
    uint64_t whole = wal_round_up(s->buf.n);
    struct wal_segment *seg;
    size_t keep = s->buf.n;
    int r;

    if (d->fd < 0 || d->offset + whole > d->size) {
        r = segment_new(d, whole, 0);
        if (r < 0)
            return r;
    }
    seg = &d->seg[d->seg_n - 1];
    wal_batch_seal(s->buf.p, len, s->count, d->next_seq, d->wal_id, seg->number,
                   d->offset);
    nm_buf_reserve(&s->buf, whole - s->buf.n);
    memset(s->buf.p + s->buf.n, 0, whole - s->buf.n);
    r = wal_write_all(e, d->fd, s->buf.p, whole, d->offset);
    s->buf.n = keep;
    if (r >= 0)
        r = segment_write_ahead(d, whole);
    if (r < 0)
        return wal_disk_set_error(d, r, "cannot write the log in", d->dir);
    r = e->fs.sync(e, d->fd);
    if (r < 0)
        return wal_disk_set_error(d, r == -ENOSPC ? -EIO : r, "cannot sync the log in",
                                  d->dir);
    d->offset += whole;
    d->next_seq++;
    seg->last = NM_MAX(seg->last, s->last);
    return meta_mark_begun(d);
}

static int meta_write(struct wal_disk *d, int fd, const char *path)
{
    struct nm_env *e = d->env;
    uint8_t block[WAL_BLOCK];
    int r;

    wal_meta_write(block, &d->meta);
    for (unsigned slot = 0; slot < 2; slot++) {
        r = wal_write_all(e, fd, block, sizeof block, slot * WAL_BLOCK);
        if (r < 0)
            return wal_disk_set_error(d, r, "cannot write", path);
        r = e->fs.sync(e, fd);
        if (r < 0)
            return wal_disk_set_error(d, r == -ENOSPC ? -EIO : r, "cannot sync", path);
    }
    return 0;
}

int wal_disk_write_vote(struct wal_disk *d, uint64_t term, uint64_t vote)
{
    _cleanup_free_ char *path = nm_asprintf("%s/meta", d->dir);
    struct wal_meta old = d->meta;
    int fd = d->env->fs.open(d->env, path, O_RDWR | O_CLOEXEC, 0600);
    int r;

    if (fd < 0)
        return wal_disk_set_error(d, fd, "cannot open", path);
    d->meta.seq++;
    d->meta.term = term;
    d->meta.vote = vote;
    r = meta_write(d, fd, path);
    d->env->fs.close(d->env, fd);
    if (r < 0)
        d->meta = old;
    return r;
}

/* Creates the meta file, which is the first file of a new log. After a crash, the file
 * exists completely or not at all. */
int wal_disk_meta_create(struct wal_disk *d)
{
    struct nm_env *e = d->env;
    _cleanup_free_ char *path = nm_asprintf("%s/meta", d->dir);
    _cleanup_free_ char *tmp = nm_asprintf("%s/meta.tmp", d->dir);
    int fd = e->fs.open(e, tmp, O_CREAT | O_RDWR | O_TRUNC | O_CLOEXEC, 0600);
    int r;

    if (fd < 0)
        return wal_disk_set_error(d, fd, "cannot make", tmp);
    r = meta_write(d, fd, tmp);
    e->fs.close(e, fd);
    if (r < 0)
        return r;
    r = e->fs.rename(e, tmp, path);
    if (r < 0)
        return wal_disk_set_error(d, r, "cannot rename", tmp);
    r = e->fs.sync(e, d->dirfd);
    return r < 0 ? wal_disk_set_error(d, r, "cannot sync directory", d->dir) : 0;
}

/* Removes the n oldest segments. */
static int segments_remove_oldest(struct wal_disk *d, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        _cleanup_free_ char *path = wal_segment_path(d, d->seg[i].number);
        int r = d->env->fs.unlink(d->env, path);

        if (r < 0 && r != -ENOENT)
            return wal_disk_set_error(d, r, "cannot remove", path);
    }
    memmove(d->seg, d->seg + n, (d->seg_n - n) * sizeof *d->seg);
    d->seg_n -= n;
    return 0;
}

int wal_disk_compact(struct wal_disk *d, uint64_t index)
{
    size_t n = 0;

    while (n + 1 < d->seg_n && d->seg[n].last <= index)
        n++;
    return n ? segments_remove_oldest(d, n) : 0;
}

int wal_disk_reset(struct wal_disk *d, uint64_t next)
{
    int r = segment_new(d, 0, next);

    return r < 0 ? r : segments_remove_oldest(d, d->seg_n - 1);
}
