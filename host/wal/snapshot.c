/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and reads snapshot files, and receives them from other servers.
 *
 *   begin, write..., end  snap-<index>-<term>.tmp -> sync -> rename -> sync directory
 *   stage, receive...     the same, but the final name is stage-<index>-<term>; a
 *                         received file is checked completely
 *   extend, write..., end append a part to snap-<older> -> verify the earlier parts ->
 *                         sync -> rename -> sync directory
 *   adopt, install        stage-<index>-<term> -> rename -> sync directory
 *
 * A part consists of a header, the caller's meta, chunks {length, checksum, bytes}, and
 * an end {0, checksum, total}. Each checksum includes the previous checksum, so missing
 * and misplaced chunks are detected as well as changed chunks. The name of a file says
 * which part is its last one. Readers ignore what a crash has left after that part.
 *
 * Snapshots do not use the queue of steps: an fsync of the log never waits for them. A
 * crash leaves a .tmp file, which the next start removes. */
#include "wal/wal_internal.h"

#include "base/logging/log.h"

#include <fcntl.h>

struct wal_writer {
    struct wal *wal;
    struct nm_work work;
    uint64_t index, term;
    bool staged, busy, aborted;
    int fd;
    char *path;
    /* offset: position of the next write; total: bytes of payload; expect: announced size
     */
    uint64_t offset, total, expect;
    uint32_t crc;
    struct nm_buf buf; /* bytes that the worker writes next */
    struct wal_snap_info info;
    uint64_t base_index;     /* the snapshot that is extended, or 0 */
    struct wal_reader *base; /* reads it; NULL if it cannot be opened */
    int r;
    wal_cb *cb;
    void *arg;
};

struct wal_reader {
    struct wal *wal;
    int fd;
    char *path;
    uint64_t offset, total;
    uint32_t crc;
    struct nm_buf buf;
    struct wal_snap_info info, part; /* the last part; the part that is being read */
};

char *wal_snapshot_path(const struct wal *wal, uint64_t index, uint64_t term, bool staged)
{
    return nm_asprintf("%s/%s-%016llx-%016llx", wal->disk.dir, staged ? "stage" : "snap",
                       (unsigned long long)index, (unsigned long long)term);
}

static int snapshot_fail_damaged(struct nm_error *error, const char *path, uint64_t at,
                                 const char *reason)
{
    nm_fail(error, -NM_ECORRUPT, "damaged at byte %llu: %s", (unsigned long long)at,
            reason);
    snprintf(error->file, sizeof error->file, "%s", path);
    return -NM_ECORRUPT;
}

/* ---- parts of a file --------------------------------------------------------------- */
static uint64_t part_align(uint64_t offset)
{
    return (offset + WAL_PART_ALIGNMENT - 1) / WAL_PART_ALIGNMENT * WAL_PART_ALIGNMENT;
}

/* Reads the header and the meta of the part at this offset into reader->part. */
static int reader_enter_part(struct wal_reader *reader, uint64_t at,
                             struct nm_error *reterr)
{
    struct nm_env *env = reader->wal->env;
    struct wal_snap_info *part = &reader->part;
    uint8_t bytes[WAL_SNAP_HEAD] = { 0 };
    struct wal_snap_head head;
    int64_t n = wal_read_all(env, reader->fd, bytes, sizeof bytes, at);
    int64_t size = env->fs.size(env, reader->fd);

    if (n < 0 || size < 0)
        return nm_fail(reterr, (int)NM_MIN(n, size), "cannot read '%s'", reader->path);
    if (n < (int64_t)sizeof bytes || !wal_snap_head_read(bytes, &head))
        return snapshot_fail_damaged(reterr, reader->path, at,
                                     "the header of the snapshot is damaged");
    free(part->meta);
    *part = (struct wal_snap_info){ .index = head.index,
                                    .term = head.term,
                                    .bytes = (uint64_t)size,
                                    .part_offset = at,
                                    .meta = nm_alloc((size_t)head.meta_n + 1),
                                    .meta_n = head.meta_n };
    at += sizeof bytes;
    n = wal_read_all(env, reader->fd, part->meta, head.meta_n, at);
    if (n < 0)
        return nm_fail(reterr, (int)n, "cannot read '%s'", reader->path);
    if (n != (int64_t)head.meta_n ||
        head.crc != nm_crc32c(wal_get32(bytes + 44), part->meta, head.meta_n))
        return snapshot_fail_damaged(reterr, reader->path, at,
                                     "the metadata of the snapshot is damaged");
    reader->crc = head.crc;
    reader->offset = at + head.meta_n;
    reader->total = 0;
    return 0;
}

/* Completes reader->info from the part with its index, and goes to the first part. The
 * search begins at info.part_offset, and reads all parts on its way. */
static int reader_load_info(struct wal_reader *reader, struct nm_error *reterr)
{
    int64_t r = reader_enter_part(reader, reader->info.part_offset, reterr);
    const void *chunk;

    while (r >= 0 && reader->part.index < reader->info.index)
        r = wal_snapshot_read(reader, &chunk, reterr);
    if (r < 0)
        return (int)r;
    if (reader->part.index != reader->info.index ||
        reader->part.term != reader->info.term)
        return snapshot_fail_damaged(reterr, reader->path, reader->part.part_offset,
                                     "the snapshot does not match the name of its file");
    reader->info = reader->part;
    reader->part.meta = NULL;
    return reader_enter_part(reader, 0, reterr);
}

/* Checks about WAL_CHUNK_MAX bytes, so that writes of the log do not wait for the worker.
 * Returns a positive number if more follow, 0 at the end, or a negative code. */
static int reader_verify_some(struct wal_reader *reader)
{
    uint64_t until = reader->offset + WAL_CHUNK_MAX;
    const void *chunk;
    int64_t n;

    do
        n = wal_snapshot_read(reader, &chunk, NM_UNREAD);
    while (n > 0 && reader->offset < until);
    return (int)n;
}

static void reader_free_buffers(struct wal_reader *reader)
{
    free(reader->info.meta);
    free(reader->part.meta);
    nm_buf_done(&reader->buf);
}

/* Completes `info`, which has the index and the term of a file. On success, the caller
 * frees its meta. */
static int snapshot_load_info(struct wal *wal, char *path, struct wal_snap_info *info,
                              struct nm_error *reterr)
{
    struct nm_env *env = wal->env;
    struct wal_reader reader = { .wal = wal, .path = path, .info = *info };
    int r;

    reader.fd = env->fs.open(env, path, O_RDONLY | O_CLOEXEC, 0);
    if (reader.fd < 0)
        return nm_fail(reterr, reader.fd, "cannot open '%s'", path);
    r = reader_load_info(&reader, reterr);
    env->fs.close(env, reader.fd);
    if (r >= 0) {
        *info = reader.info;
        reader.info.meta = NULL;
    }
    reader_free_buffers(&reader);
    return r;
}

/* ---- the list of snapshots --------------------------------------------------------- */
static void snapshot_remove_previous(struct wal *wal)
{
    _cleanup_free_ char *path = NULL;

    if (wal->snap_n < 2)
        return;
    path = wal_snapshot_path(wal, wal->snap[1].index, wal->snap[1].term, false);
    wal->env->fs.unlink(wal->env, path);
    free(wal->snap[1].meta);
    wal->snap_n = 1;
}

/* Adds the newest snapshot to the list, and removes all but the two newest. Takes
 * ownership of take->meta. */
void wal_snapshot_add(struct wal *wal, struct wal_snap_info *take)
{
    snapshot_remove_previous(wal);
    if (wal->snap_n == 1)
        wal->snap[1] = wal->snap[0];
    wal->snap[0] = *take;
    wal->snap_n++;
    memset(take, 0, sizeof *take);
}

static struct wal_snap_info *snapshot_find(struct wal *wal, uint64_t index)
{
    for (size_t i = 0; i < wal->snap_n; i++)
        if (wal->snap[i].index == index)
            return &wal->snap[i];
    return NULL;
}

/* Replaces the entry of a snapshot that was extended, and removes an older snapshot. */
static void snapshot_replace(struct wal *wal, uint64_t index, struct wal_snap_info *take)
{
    struct wal_snap_info *entry = snapshot_find(wal, index);

    if (!entry)
        return; /* Newer snapshots were installed meanwhile. */
    if (entry == &wal->snap[0])
        snapshot_remove_previous(wal);
    free(entry->meta);
    *entry = *take;
    take->meta = NULL;
}

struct staged_sweep {
    struct wal *wal;
    uint64_t index;
};

static void staged_remove_if_obsolete(const char *name, void *arg)
{
    const struct staged_sweep *sweep = arg;
    _cleanup_free_ char *path = NULL;

    if (!nm_has_prefix(name, "stage-") || nm_has_suffix(name, ".tmp") ||
        strtoull(name + strlen("stage-"), NULL, 16) > sweep->index)
        return;
    path = nm_asprintf("%s/%s", sweep->wal->disk.dir, name);
    sweep->wal->env->fs.unlink(sweep->wal->env, path);
}

/* Removes the staged files that the durable snapshot at `index` makes obsolete. After an
 * error, they stay until the next snapshot. */
static void staged_sweep(struct wal *wal, uint64_t index)
{
    struct staged_sweep sweep = { wal, index };

    wal->env->fs.list(wal->env, wal->disk.dir, staged_remove_if_obsolete, &sweep);
}

/* Lists a snapshot file at start. The files come in order of their names, which is the
 * order of their indexes. Only the newest one is read; the others have no meta. */
int wal_snapshot_load(struct wal *wal, const char *name, bool is_newest,
                      struct nm_error *reterr)
{
    _cleanup_free_ char *path = nm_asprintf("%s/%s", wal->disk.dir, name);
    struct wal_snap_info info = { .index = strtoull(strchr(name, '-') + 1, NULL, 16),
                                  .term = strtoull(strrchr(name, '-') + 1, NULL, 16) };
    int r = is_newest ? snapshot_load_info(wal, path, &info, reterr) : 0;

    if (r >= 0)
        wal_snapshot_add(wal, &info);
    return r;
}

/* ---- writing ----------------------------------------------------------------------- */
static struct wal_writer *writer_new(struct wal *wal, uint64_t index, uint64_t term)
{
    struct wal_writer *writer = nm_alloc(sizeof *writer);

    nm_assert_loop();
    writer->wal = wal;
    writer->index = index;
    writer->term = term;
    writer->fd = -1;
    wal_work_begin(wal); /* keeps the wal alive until writer_free() */
    return writer;
}

static void writer_free(struct wal_writer *writer)
{
    struct nm_env *env = writer->wal->env;

    if (writer->aborted && writer->base && writer->fd >= 0)
        env->fs.truncate(env, writer->fd, writer->base->info.bytes);
    if (writer->fd >= 0)
        env->fs.close(env, writer->fd);
    if (writer->aborted && !writer->base_index)
        env->fs.unlink(env, writer->path);
    if (writer->wal->extension == writer)
        writer->wal->extension = NULL;
    wal_snapshot_close(writer->base);
    free(writer->path);
    nm_buf_done(&writer->buf);
    free(writer->info.meta);
    wal_work_end(writer->wal);
    free(writer);
}

static int writer_flush(struct wal_writer *writer)
{
    struct nm_env *env = writer->wal->env;
    int r;

    if (writer->fd < 0 && writer->base_index)
        return -NM_ECORRUPT;
    if (writer->fd < 0) {
        writer->fd =
            env->fs.open(env, writer->path, O_CREAT | O_RDWR | O_TRUNC | O_CLOEXEC, 0600);
        if (writer->fd < 0)
            return writer->fd;
    }
    r = wal_write_all(env, writer->fd, writer->buf.p, writer->buf.n, writer->offset);
    if (r < 0)
        return r;
    writer->offset += writer->buf.n;
    nm_buf_clear(&writer->buf);
    return 0;
}

static void writer_run_write(void *arg)
{
    struct wal_writer *writer = arg;

    writer->r = writer_flush(writer);
}

static void writer_write_done(void *arg)
{
    struct wal_writer *writer = arg;
    struct wal *wal = writer->wal;

    writer->busy = false;
    if (writer->aborted) {
        writer_free(writer);
        return;
    }
    if (wal->closing || wal->dead)
        return; /* the owner of the writer aborts it */
    if (writer->r < 0 && writer->r != -ENOSPC && writer->r != -EDQUOT &&
        writer->r != -NM_ECORRUPT) {
        wal_fail(wal, writer->path, writer->r);
        return;
    }
    writer->cb(writer->arg, writer->r);
}

static void writer_start_work(struct wal_writer *writer, void (*run)(void *),
                              void (*done)(void *), wal_cb *cb, void *arg)
{
    nm_assert_loop();
    assert(!writer->busy);
    writer->busy = true;
    writer->cb = cb;
    writer->arg = arg;
    writer->work = (struct nm_work){ .run = run, .done = done, .arg = writer };
    writer->wal->env->work(writer->wal->env, &writer->work);
}

struct wal_writer *wal_snapshot_begin(struct wal *wal, uint64_t index, uint64_t term,
                                      const void *meta, size_t meta_n)
{
    struct wal_writer *writer = writer_new(wal, index, term);
    uint8_t head[WAL_SNAP_HEAD];

    assert(meta_n <= WAL_META_MAX && index > 0);
    writer->path = nm_asprintf("%s/snap-%016llx-%016llx.tmp", wal->disk.dir,
                               (unsigned long long)index, (unsigned long long)term);
    wal_snap_head_write(head, index, term, meta, (uint32_t)meta_n);
    writer->crc = wal_get32(head + 40);
    nm_buf_put(&writer->buf, head, sizeof head);
    nm_buf_put(&writer->buf, meta, meta_n);
    writer->info = (struct wal_snap_info){ .index = index,
                                           .term = term,
                                           .meta_n = (uint32_t)meta_n };
    writer->info.meta = nm_alloc(meta_n + 1);
    if (meta_n)
        memcpy(writer->info.meta, meta, meta_n);
    return writer;
}

void wal_snapshot_extend(struct wal_writer *writer, uint64_t index)
{
    struct wal *wal = writer->wal;
    const struct wal_snap_info *base = snapshot_find(wal, index);

    assert(!writer->offset && index > 0 && index < writer->index);
    writer->base_index = index;
    if (!base || wal->extension ||
        wal_snapshot_open(wal, index, base->term, &writer->base, NULL, NM_UNREAD) < 0)
        return; /* The first write fails. */
    wal->extension = writer;
    free(writer->path);
    writer->path = wal_snapshot_path(wal, index, base->term, false);
    if (nm_streq(writer->path, writer->base->path)) /* not a staged copy */
        writer->fd = wal->env->fs.open(wal->env, writer->path, O_RDWR | O_CLOEXEC, 0);
    writer->offset = writer->info.part_offset = part_align(base->bytes);
}

static void writer_add_chunk(struct wal_writer *writer, const uint8_t *data, size_t size)
{
    uint8_t head[WAL_CHUNK_HEAD];

    writer->crc = nm_crc32c(writer->crc, data, size);
    writer->total += size;
    wal_put32(head, (uint32_t)size);
    wal_put32(head + 4, writer->crc);
    nm_buf_put(&writer->buf, head, sizeof head);
    nm_buf_put(&writer->buf, data, size);
}

static void writer_add_chunks(struct wal_writer *writer, const uint8_t *data, size_t size)
{
    while (size > 0) {
        size_t k = NM_MIN(size, (size_t)WAL_CHUNK_MAX);

        writer_add_chunk(writer, data, k);
        data += k;
        size -= k;
    }
}

void wal_snapshot_write(struct wal_writer *writer, const void *data, size_t size,
                        wal_cb *cb, void *arg)
{
    writer_add_chunks(writer, data, size);
    writer_start_work(writer, writer_run_write, writer_write_done, cb, arg);
}

/* Gives the synced file its final name. */
static int writer_rename(struct wal_writer *writer)
{
    struct nm_env *env = writer->wal->env;
    _cleanup_free_ char *path =
        wal_snapshot_path(writer->wal, writer->index, writer->term, writer->staged);
    int r = env->fs.rename(env, writer->path, path);

    if (r < 0)
        return r == -ENOENT && writer->base ? -NM_ECORRUPT : r;
    r = env->fs.sync(env, writer->wal->disk.dirfd);
    /* An extension cannot be aborted now: a crash can leave either name. */
    return r < 0 && writer->base ? -EIO : r;
}

static void writer_run_end(void *arg)
{
    struct wal_writer *writer = arg;
    struct nm_env *env = writer->wal->env;
    uint8_t end[WAL_SNAP_END] = { 0 };

    if (writer->base) {
        int more = reader_verify_some(writer->base);

        writer->r = more < 0 ? -NM_ECORRUPT : more;
        if (more)
            return;
    }
    wal_put64(end + 8, writer->total);
    wal_put32(end + 4, nm_crc32c(writer->crc, end + 8, 8));
    nm_buf_put(&writer->buf, end, sizeof end);
    writer->r = writer_flush(writer);
    if (writer->r >= 0)
        writer->r = env->fs.sync(env, writer->fd);
    if (writer->r < 0)
        return;
    writer->r = writer_rename(writer);
    if (writer->r >= 0 && !writer->staged)
        staged_sweep(writer->wal, writer->index);
}

static void writer_end_done(void *arg)
{
    struct wal_writer *writer = arg;
    struct wal *wal = writer->wal;
    wal_cb *cb = writer->cb;
    void *cb_arg = writer->arg;
    int r = writer->r;

    if (!wal->closing && !wal->dead && r < 0 && r != -ENOSPC && r != -EDQUOT &&
        r != -NM_ECORRUPT)
        wal_fail(wal, writer->path, r);
    if (wal->closing || wal->dead) {
        writer_free(writer);
        return;
    }
    if (r > 0) { /* The verification of the earlier parts continues. */
        wal->env->work(wal->env, &writer->work);
        return;
    }
    writer->aborted = r < 0;
    writer->info.bytes = writer->offset;
    if (r >= 0 && writer->staged)
        wal->received = (struct wal_snap_info){ .index = writer->index,
                                                .term = writer->term,
                                                .part_offset = writer->info.part_offset };
    else if (r >= 0 && writer->base)
        snapshot_replace(wal, writer->base_index, &writer->info);
    else if (r >= 0)
        wal_snapshot_add(wal, &writer->info);
    wal_work_begin(wal);
    writer_free(writer);
    cb(cb_arg, r);
    wal_work_end(wal);
}

void wal_snapshot_end(struct wal_writer *writer, wal_cb *cb, void *arg)
{
    writer_start_work(writer, writer_run_end, writer_end_done, cb, arg);
}

void wal_snapshot_stage(struct wal_writer *writer, wal_cb *cb, void *arg)
{
    writer->staged = true;
    wal_snapshot_end(writer, cb, arg);
}

int wal_snapshot_write_blocking(struct wal *wal, uint64_t index, uint64_t term,
                                const void *meta, size_t meta_n,
                                int (*next)(void *arg, struct nm_buf *out), void *arg)
{
    struct wal_writer *writer = wal_snapshot_begin(wal, index, term, meta, meta_n);
    struct nm_buf piece = { 0 };
    int more = 1, r = 0;

    while (r >= 0 && more > 0) {
        nm_buf_clear(&piece);
        more = next(arg, &piece);
        writer_add_chunks(writer, piece.p, piece.n);
        r = more < 0 ? more : writer_flush(writer);
    }
    nm_buf_done(&piece);
    if (r >= 0) {
        writer_run_end(writer);
        r = writer->r;
    }
    writer->aborted = r < 0;
    writer->info.bytes = writer->offset;
    if (r >= 0)
        wal_snapshot_add(wal, &writer->info);
    writer_free(writer);
    return r;
}

void wal_snapshot_abort(struct wal_writer *writer)
{
    if (!writer)
        return;
    writer->aborted = true;
    if (!writer->busy)
        writer_free(writer);
}

/* ---- receiving --------------------------------------------------------------------- */
struct wal_writer *wal_receive_begin(struct wal *wal, uint64_t index, uint64_t term,
                                     uint64_t bytes)
{
    struct wal_writer *writer = writer_new(wal, index, term);
    _cleanup_free_ char *path = wal_snapshot_path(wal, index, term, true);

    writer->staged = true;
    writer->expect = bytes;
    writer->path = nm_asprintf("%s.tmp", path);
    return writer;
}

void wal_receive_write(struct wal_writer *writer, const void *data, size_t size,
                       wal_cb *cb, void *arg)
{
    nm_buf_put(&writer->buf, data, size);
    writer_start_work(writer, writer_run_write, writer_write_done, cb, arg);
}

/* Checks every checksum of a file that another server sent. */
static int writer_check_file(struct wal_writer *writer)
{
    struct wal_reader reader = { .wal = writer->wal,
                                 .fd = writer->fd,
                                 .path = writer->path,
                                 .info = { .index = writer->index,
                                           .term = writer->term } };
    int r = writer->offset == writer->expect ? reader_load_info(&reader, NM_UNREAD)
                                             : -NM_ECORRUPT;

    if (r >= 0) /* The search has checked the earlier parts. */
        r = reader_enter_part(&reader, reader.info.part_offset, NM_UNREAD);
    for (bool more = r >= 0; more; more = r > 0)
        r = reader_verify_some(&reader);
    writer->info.part_offset = reader.info.part_offset;
    reader_free_buffers(&reader);
    return r;
}

static void receive_run_finish(void *arg)
{
    struct wal_writer *writer = arg;
    struct nm_env *env = writer->wal->env;

    writer->r = writer_flush(writer);
    if (writer->r >= 0)
        writer->r = writer_check_file(writer);
    if (writer->r >= 0)
        writer->r = env->fs.sync(env, writer->fd);
    if (writer->r >= 0)
        writer->r = writer_rename(writer);
}

void wal_receive_finish(struct wal_writer *writer, wal_cb *cb, void *arg)
{
    writer_start_work(writer, receive_run_finish, writer_end_done, cb, arg);
}

/* Renames a staged snapshot. Runs on the worker, in the queue of steps. */
int wal_adopt_run(struct wal *wal, uint64_t index, uint64_t term)
{
    struct wal_disk *disk = &wal->disk;
    _cleanup_free_ char *from = wal_snapshot_path(wal, index, term, true);
    _cleanup_free_ char *to = wal_snapshot_path(wal, index, term, false);
    int r = wal->env->fs.rename(wal->env, from, to);

    /* already renamed: this is a retry after the reset found the disk full */
    if (r == -ENOENT) {
        int fd = wal->env->fs.open(wal->env, to, O_RDONLY | O_CLOEXEC, 0);

        if (fd >= 0)
            wal->env->fs.close(wal->env, fd);
        r = fd < 0 ? fd : 0;
    }
    if (r < 0)
        return wal_disk_set_error(disk, r, "cannot rename", from);
    r = wal->env->fs.sync(wal->env, disk->dirfd);
    if (r < 0)
        return wal_disk_set_error(disk, r, "cannot sync directory", disk->dir);
    staged_sweep(wal, index);
    return 0;
}

/* The new name of the snapshot is durable before the log is discarded. After a crash
 * between the two, recovery finds a log that ends before the snapshot, or differs from
 * it, and discards it. */
int wal_install_run(struct wal *wal, uint64_t index, uint64_t term)
{
    int r = wal_adopt_run(wal, index, term);

    return r < 0 ? r : wal_disk_reset(&wal->disk, index + 1);
}

/* Returns the offset of the last part of a staged file, or 0 if it is unknown. */
static uint64_t staged_find_part(const struct wal *wal, uint64_t index, uint64_t term)
{
    return wal->received.index == index && wal->received.term == term
               ? wal->received.part_offset
               : 0;
}

void wal_install_done(struct wal *wal, uint64_t index, uint64_t term)
{
    _cleanup_free_ char *path = wal_snapshot_path(wal, index, term, false);
    struct wal_snap_info info = { .index = index,
                                  .term = term,
                                  .part_offset = staged_find_part(wal, index, term) };
    int r = snapshot_load_info(wal, path, &info, NM_UNREAD);

    if (r < 0)
        wal_fail(wal, path, r);
    else
        wal_snapshot_add(wal, &info);
}

/* ---- reading ----------------------------------------------------------------------- */
static void reader_open_file(struct wal_reader *reader, uint64_t index, uint64_t term,
                             bool staged)
{
    free(reader->path);
    reader->path = wal_snapshot_path(reader->wal, index, term, staged);
    reader->fd = reader->wal->env->fs.open(reader->wal->env, reader->path,
                                           O_RDONLY | O_CLOEXEC, 0);
}

int wal_snapshot_open(struct wal *wal, uint64_t index, uint64_t term,
                      struct wal_reader **ret, struct wal_snapshot *ret_info,
                      struct nm_error *reterr)
{
    const struct wal_snap_info *known = NULL;
    struct wal_reader *reader;
    int x;

    nm_assert_loop();
    if (index == 0 && wal->snap_n) {
        index = wal->snap[0].index;
        term = wal->snap[0].term;
    }
    reader = nm_alloc(sizeof *reader);
    reader->wal = wal;
    /* In this order, a file is found even while a worker renames it. */
    reader_open_file(reader, index, term, true);
    if (reader->fd == -ENOENT) {
        known = snapshot_find(wal, index);
        reader->info.part_offset = known ? known->part_offset : 0;
        reader_open_file(reader, index, term, false);
    } else {
        reader->info.part_offset = staged_find_part(wal, index, term);
    }
    if (reader->fd == -ENOENT && wal->extension && wal->extension->base_index == index)
        reader_open_file(reader, wal->extension->index, wal->extension->term, false);
    reader->info.index = index;
    reader->info.term = term;
    x = reader->fd < 0 ? nm_fail(reterr, reader->fd, "cannot open '%s'", reader->path)
                       : reader_load_info(reader, reterr);
    wal_work_begin(wal);
    if (x < 0) {
        wal_snapshot_close(reader);
        return x;
    }
    if (known && known->meta) /* A writer may be appending to the file. */
        reader->info.bytes = known->bytes;
    if (ret_info)
        *ret_info = (struct wal_snapshot){ .index = reader->info.index,
                                           .term = reader->info.term,
                                           .bytes = reader->info.bytes,
                                           .meta_n = reader->info.meta_n,
                                           .meta = reader->info.meta };
    *ret = reader;
    return 0;
}

/* Like wal_snapshot_read(), but returns 0 at the end of each part. */
static int64_t reader_read_chunk(struct wal_reader *reader, const void **ret_p,
                                 struct nm_error *reterr)
{
    struct nm_env *env = reader->wal->env;
    uint8_t head[WAL_SNAP_END];
    uint32_t len, crc;
    int64_t n = wal_read_all(env, reader->fd, head, WAL_CHUNK_HEAD, reader->offset);

    if (n < 0)
        return nm_fail(reterr, (int)n, "cannot read '%s'", reader->path);
    if (n < (int64_t)WAL_CHUNK_HEAD)
        return snapshot_fail_damaged(reterr, reader->path, reader->offset,
                                     "the snapshot is incomplete");
    len = wal_get32(head);
    crc = wal_get32(head + 4);
    if (len == 0) {
        n = wal_read_all(env, reader->fd, head + 8, 8, reader->offset + 8);
        if (n != 8 || crc != nm_crc32c(reader->crc, head + 8, 8) ||
            wal_get64(head + 8) != reader->total)
            return snapshot_fail_damaged(reterr, reader->path, reader->offset,
                                         "the end of the snapshot is damaged");
        return 0;
    }
    if (len > WAL_CHUNK_MAX)
        return snapshot_fail_damaged(reterr, reader->path, reader->offset,
                                     "a chunk is too long");
    nm_buf_clear(&reader->buf);
    nm_buf_reserve(&reader->buf, len);
    n = wal_read_all(env, reader->fd, reader->buf.p, len,
                     reader->offset + WAL_CHUNK_HEAD);
    if (n < 0)
        return nm_fail(reterr, (int)n, "cannot read '%s'", reader->path);
    reader->crc = nm_crc32c(reader->crc, reader->buf.p, len);
    if (n != (int64_t)len || crc != reader->crc)
        return snapshot_fail_damaged(reterr, reader->path, reader->offset,
                                     "a chunk is damaged");
    reader->offset += WAL_CHUNK_HEAD + (uint64_t)len;
    reader->total += len;
    *ret_p = reader->buf.p;
    return (int64_t)len;
}

int64_t wal_snapshot_read(struct wal_reader *reader, const void **ret_p,
                          struct nm_error *reterr)
{
    for (;;) {
        int64_t n = reader_read_chunk(reader, ret_p, reterr);

        if (n != 0 || reader->part.index >= reader->info.index)
            return n;
        n = reader_enter_part(reader, part_align(reader->offset + WAL_SNAP_END), reterr);
        if (n < 0)
            return n;
    }
}

int64_t wal_snapshot_read_raw(struct wal_reader *reader, uint64_t at, void *data,
                              size_t size)
{
    uint64_t left = reader->info.bytes - NM_MIN(at, reader->info.bytes);

    return wal_read_all(reader->wal->env, reader->fd, data, NM_MIN(size, left), at);
}

void wal_snapshot_close(struct wal_reader *reader)
{
    if (!reader)
        return;
    if (reader->fd >= 0)
        reader->wal->env->fs.close(reader->wal->env, reader->fd);
    free(reader->path);
    reader_free_buffers(reader);
    wal_work_end(reader->wal);
    free(reader);
}

/* ---- verifying --------------------------------------------------------------------- */
struct snapshot_verification {
    struct wal_reader *reader;
    struct nm_work work;
    int result; /* of the last read */
    wal_cb *cb;
    void *arg;
};

static void verification_read(void *arg)
{
    struct snapshot_verification *check = arg;

    check->result = reader_verify_some(check->reader);
}

static void verification_continue(void *arg)
{
    struct snapshot_verification *check = arg;
    struct wal *wal = check->reader->wal;
    bool is_open = !wal->closing && !wal->dead;

    if (is_open && check->result > 0) {
        wal->env->work(wal->env, &check->work);
        return;
    }
    if (is_open)
        check->cb(check->arg, check->result);
    wal_snapshot_close(check->reader);
    free(check);
}

void wal_snapshot_verify(struct wal_reader *take, wal_cb *cb, void *arg)
{
    struct snapshot_verification *check = nm_alloc(sizeof *check);

    *check = (struct snapshot_verification){ .reader = take, .cb = cb, .arg = arg };
    check->work = (struct nm_work){ .run = verification_read,
                                    .done = verification_continue,
                                    .arg = check };
    take->wal->env->work(take->wal->env, &check->work);
}
