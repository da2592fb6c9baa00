/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the log at start, cuts off what a crash left incomplete, and rejects damage.
 *
 *   meta missing       a new log, unless other files exist (then damage)
 *   *.tmp              removed
 *   segments           the run of numbers that ends with the newest; those before a
 *                      gap, or before a segment that says "reset", are left over
 *   invalid batch      in the last segment, with no valid one after it: the incomplete
 *                      end after a crash, cut off; anywhere else: damage (format.h)
 *   snapshot           the log must continue from its index; a log that ends before the
 *                      snapshot, or differs from it, is discarded */
#include "wal/wal_internal.h"

#include <fcntl.h>

#define SCAN_WINDOW (64u << 10)

struct found_files {
    uint64_t clean_size; /* bytes of the batches, and of the rest if it has only zeros */
    uint64_t number;
    struct wal_segment_head head;
    bool head_ok;
};

struct recover_scan {
    struct wal *wal;
    struct wal_recovered *ret;
    struct nm_error *error;
    struct found_files *seg;
    size_t seg_n, seg_cap;
    size_t entries_cap;
    uint8_t **blocks; /* memory that the entries point to */
    size_t blocks_n, blocks_cap;
    uint64_t seq; /* sequence number expected for the next batch */
    char **names;
    size_t names_n, names_cap;
};

struct recover_blocks {
    size_t n;
    uint8_t **v;
};

static int recover_fail_damaged(struct nm_error *error, const char *path, uint64_t at,
                                const char *reason)
{
    nm_fail(error, -NM_ECORRUPT, "damaged at byte %llu: %s", (unsigned long long)at,
            reason);
    snprintf(error->file, sizeof error->file, "%s", path);
    return -NM_ECORRUPT;
}

static int recover_fail_io(struct nm_error *error, int result, const char *what,
                           const char *path)
{
    return nm_fail(error, result, "%s '%s': %s", what, path, nm_code_text(result));
}

static void scan_add_name(const char *name, void *arg)
{
    struct recover_scan *scan = arg;

    if (scan->names_n == scan->names_cap) {
        scan->names_cap = scan->names_cap ? scan->names_cap * 2 : 32;
        scan->names = nm_realloc(scan->names, scan->names_cap, sizeof *scan->names);
    }
    scan->names[scan->names_n++] = nm_strdup(name);
}

static bool name_parse_number(const char *text, uint64_t *ret)
{
    char *end;

    if (strlen(text) < 16)
        return false;
    errno = 0;
    *ret = strtoull(text, &end, 16);
    return errno == 0 && end == text + 16;
}

/* ---- files ------------------------------------------------------------------------- */
static int scan_remove_file(struct recover_scan *scan, const char *name)
{
    struct nm_env *env = scan->wal->env;
    _cleanup_free_ char *path = nm_asprintf("%s/%s", scan->wal->disk.dir, name);
    int r = env->fs.unlink(env, path);

    return r < 0 && r != -ENOENT ? recover_fail_io(scan->error, r, "cannot remove", path)
                                 : 0;
}

static int scan_sort_files(struct recover_scan *scan, bool *ret_meta)
{
    const char *newest = NULL;
    uint64_t number;
    int r;

    for (size_t i = 0; i < scan->names_n; i++)
        if (nm_has_prefix(scan->names[i], "snap-") &&
            !nm_has_suffix(scan->names[i], ".tmp"))
            newest = scan->names[i];
    for (size_t i = 0; i < scan->names_n; i++) {
        const char *name = scan->names[i];

        if (nm_has_suffix(name, ".tmp")) {
            r = scan_remove_file(scan, name);
            if (r < 0)
                return r;
        } else if (strcmp(name, "meta") == 0) {
            *ret_meta = true;
        } else if (nm_has_prefix(name, "log-") && name_parse_number(name + 4, &number)) {
            if (scan->seg_n == scan->seg_cap) {
                scan->seg_cap = scan->seg_cap ? scan->seg_cap * 2 : 16;
                scan->seg = nm_realloc(scan->seg, scan->seg_cap, sizeof *scan->seg);
            }
            scan->seg[scan->seg_n++] = (struct found_files){ .number = number };
        } else if (nm_has_prefix(name, "snap-")) {
            r = wal_snapshot_load(scan->wal, name, name == newest, scan->error);
            if (r < 0)
                return r;
        }
    }
    return 0;
}

static int meta_load(struct recover_scan *scan)
{
    struct nm_env *env = scan->wal->env;
    struct wal_disk *disk = &scan->wal->disk;
    _cleanup_free_ char *path = nm_asprintf("%s/meta", disk->dir);
    uint8_t slots[2 * WAL_BLOCK] = { 0 };
    struct wal_meta m[2];
    bool ok[2];
    int fd = env->fs.open(env, path, O_RDONLY | O_CLOEXEC, 0);
    int64_t n;

    if (fd < 0)
        return recover_fail_io(scan->error, fd, "cannot open", path);
    n = wal_read_all(env, fd, slots, sizeof slots, 0);
    env->fs.close(env, fd);
    if (n < 0)
        return recover_fail_io(scan->error, (int)n, "cannot read", path);
    for (int i = 0; i < 2; i++)
        ok[i] = wal_meta_read(slots + (size_t)i * WAL_BLOCK, &m[i]);
    if (!ok[0] && !ok[1])
        return recover_fail_damaged(scan->error, path, 0,
                                    "both copies of term and vote are damaged");
    disk->meta = !ok[1] || (ok[0] && m[0].seq >= m[1].seq) ? m[0] : m[1];
    disk->wal_id = disk->meta.wal_id;
    if (ok[0] && ok[1] && m[0].seq == m[1].seq)
        return 0;
    /* The two copies of term and vote differ, because of a crash between their writes or
     * because of damage. Write both again. */
    n = wal_disk_write_vote(disk, disk->meta.term, disk->meta.vote);
    return n < 0 ? recover_fail_io(scan->error, (int)n, disk->error, "") : 0;
}

/* ---- one segment ------------------------------------------------------------------- */
/* Searches for a valid batch at or after `from`, and sets *ret_good if one exists. In
 * that case the invalid bytes before the batch are damage, not an incomplete write. */
static int segment_find_valid_batch(struct recover_scan *scan, int fd, uint64_t number,
                                    uint64_t from, uint64_t size, bool *ret_good,
                                    uint64_t *ret_zero_from)
{
    struct nm_env *env = scan->wal->env;
    _cleanup_free_ uint8_t *win = nm_alloc(SCAN_WINDOW);
    struct wal_batch_head head;

    *ret_good = false;
    *ret_zero_from = from;
    for (uint64_t at = from; at < size; at += SCAN_WINDOW) {
        int64_t n = wal_read_all(env, fd, win, SCAN_WINDOW, at);

        if (n < 0)
            return (int)n;
        for (int64_t o = n; o > 0; o--) {
            if (win[o - 1]) {
                *ret_zero_from = at + (uint64_t)o;
                break;
            }
        }
        for (uint64_t o = 0; o + WAL_BATCH_HEAD <= (uint64_t)n; o += WAL_BLOCK) {
            uint8_t *whole;

            if (!wal_batch_head_read(win + o, &head) || head.len > size - at - o)
                continue;
            whole = nm_alloc(WAL_BATCH_HEAD + (size_t)head.len);
            if (wal_read_all(env, fd, whole, WAL_BATCH_HEAD + (size_t)head.len, at + o) ==
                    (int64_t)(WAL_BATCH_HEAD + (size_t)head.len) &&
                head.crc == wal_batch_crc(whole, head.len, scan->wal->disk.wal_id, number,
                                          at + o))
                *ret_good = true;
            free(whole);
            if (*ret_good)
                return 0;
        }
    }
    return 0;
}

static int scan_add_entry(struct recover_scan *scan, uint64_t index,
                          const struct wal_entry *entry)
{
    struct wal_recovered *recovered = scan->ret;

    if (recovered->n == 0 || index < recovered->first) {
        recovered->n = 0;
        recovered->first = index;
    }
    if (index > recovered->first + recovered->n)
        return -1;
    /* An entry with an existing index replaces the old entry and discards all later
     * entries. */
    recovered->n = index - recovered->first;
    if (recovered->n == scan->entries_cap) {
        scan->entries_cap = scan->entries_cap ? scan->entries_cap * 2 : 1024;
        recovered->entries =
            nm_realloc(recovered->entries, scan->entries_cap, sizeof *recovered->entries);
    }
    recovered->entries[recovered->n++] = *entry;
    return 0;
}

static const char *scan_add_records(struct recover_scan *scan, const uint8_t *data,
                                    const struct wal_batch_head *head,
                                    struct wal_segment *seg)
{
    const uint8_t *end = data + head->len;

    for (uint32_t i = 0; i < head->count; i++) {
        struct wal_entry entry;
        uint64_t index;

        if (end - data < (ptrdiff_t)WAL_RECORD_HEAD)
            return "a record is incomplete";
        index = wal_get64(data);
        entry.term = wal_get64(data + 8);
        entry.n = wal_get32(data + 16);
        entry.type = data[20];
        data += WAL_RECORD_HEAD;
        if ((size_t)(end - data) < entry.n)
            return "a record is incomplete";
        entry.bytes = data;
        data += entry.n;
        if (index == 0 || scan_add_entry(scan, index, &entry) < 0)
            return "an index is missing in the log";
        seg->last = NM_MAX(seg->last, index);
    }
    return data == end ? NULL : "a batch contains additional data";
}

static void scan_keep_block(struct recover_scan *scan, uint8_t *take)
{
    if (scan->blocks_n == scan->blocks_cap) {
        scan->blocks_cap = scan->blocks_cap ? scan->blocks_cap * 2 : 64;
        scan->blocks = nm_realloc(scan->blocks, scan->blocks_cap, sizeof *scan->blocks);
    }
    scan->blocks[scan->blocks_n++] = take;
}

/* Reads the batch at `at`. Returns 1 if it is valid, 0 if it is not, or a negative error.
 */
static int batch_read(struct recover_scan *scan, int fd, const char *path, uint64_t at,
                      uint64_t size, struct wal_segment *seg, uint64_t *ret_next)
{
    struct nm_env *env = scan->wal->env;
    uint8_t head[WAL_BATCH_HEAD];
    struct wal_batch_head batch_head;
    const char *reason;
    uint8_t *whole;
    int64_t n;

    n = wal_read_all(env, fd, head, sizeof head, at);
    if (n < 0)
        return recover_fail_io(scan->error, (int)n, "cannot read", path);
    if (n < (int64_t)sizeof head || !wal_batch_head_read(head, &batch_head) ||
        batch_head.seq != scan->seq || batch_head.len > size - at)
        return 0;
    whole = nm_alloc(sizeof head + (size_t)batch_head.len);
    n = wal_read_all(env, fd, whole, sizeof head + (size_t)batch_head.len, at);
    if (n != (int64_t)(sizeof head + (size_t)batch_head.len) ||
        batch_head.crc != wal_batch_crc(whole, batch_head.len, scan->wal->disk.wal_id,
                                        seg->number, at)) {
        free(whole);
        return n < 0 ? recover_fail_io(scan->error, (int)n, "cannot read", path) : 0;
    }
    scan_keep_block(scan, whole);
    reason = scan_add_records(scan, whole + sizeof head, &batch_head, seg);
    if (reason)
        return recover_fail_damaged(scan->error, path, at, reason);
    *ret_next = at + wal_round_up(sizeof head + (uint64_t)batch_head.len);
    return 1;
}

/* Reads all batches of a segment, and stores in *ret_end the offset at which the next
 * batch would begin. */
static int segment_read(struct recover_scan *scan, struct found_files *files, bool last,
                        uint64_t *ret_end)
{
    struct nm_env *env = scan->wal->env;
    _cleanup_free_ char *path = wal_segment_path(&scan->wal->disk, files->number);
    struct wal_segment *seg = wal_disk_segment_add(&scan->wal->disk, files->number);
    int fd = env->fs.open(env, path, O_RDONLY | O_CLOEXEC, 0);
    uint64_t at = WAL_BLOCK, dirty = 0;
    int64_t size;
    bool good;
    int r;

    if (fd < 0)
        return recover_fail_io(scan->error, fd, "cannot open", path);
    size = env->fs.size(env, fd);
    for (;;) {
        r = size < 0 ? (int)size
                     : batch_read(scan, fd, path, at, (uint64_t)size, seg, &at);
        if (r <= 0)
            break;
        scan->seq++;
    }
    if (r == 0) {
        r = segment_find_valid_batch(scan, fd, files->number, at, (uint64_t)size, &good,
                                     &dirty);
        if (r < 0)
            recover_fail_io(scan->error, r, "cannot read", path);
        else if (good)
            r = recover_fail_damaged(scan->error, path, at,
                                     "a batch is damaged, but a later one is valid");
        else if (!last && dirty > at)
            r = recover_fail_damaged(scan->error, path, at,
                                     "a batch is damaged, but a later segment exists");
    }
    env->fs.close(env, fd);
    *ret_end = at;
    files->clean_size = dirty > at ? at : NM_MAX(at, (uint64_t)size);
    return r;
}

/* ---- the set of segments ----------------------------------------------------------- */
static int segments_read_heads(struct recover_scan *scan)
{
    struct nm_env *env = scan->wal->env;

    for (size_t i = 0; i < scan->seg_n; i++) {
        struct found_files *files = &scan->seg[i];
        _cleanup_free_ char *path = wal_segment_path(&scan->wal->disk, files->number);
        uint8_t block[WAL_BLOCK] = { 0 };
        uint64_t dirty;
        int fd = env->fs.open(env, path, O_RDONLY | O_CLOEXEC, 0);
        bool good = false;
        int64_t n;

        if (fd < 0)
            return recover_fail_io(scan->error, fd, "cannot open", path);
        n = wal_read_all(env, fd, block, sizeof block, 0);
        files->head_ok = n == (int64_t)sizeof block &&
                         wal_segment_head_read(block, &files->head) &&
                         files->head.number == files->number &&
                         files->head.wal_id == scan->wal->disk.wal_id;
        if (!files->head_ok && n >= 0)
            n = segment_find_valid_batch(scan, fd, files->number, WAL_BLOCK,
                                         (uint64_t)NM_MAX(env->fs.size(env, fd), 0),
                                         &good, &dirty);
        env->fs.close(env, fd);
        if (n < 0)
            return recover_fail_io(scan->error, (int)n, "cannot read", path);
        if (!files->head_ok && (good || i + 1 < scan->seg_n))
            return recover_fail_damaged(scan->error, path, 0, "the header is damaged");
    }
    return 0;
}

/* Removes what a crash left over: a last segment that was never finished, and all
 * segments before a gap in the numbers or before a reset. */
static int segments_remove_unused(struct recover_scan *scan)
{
    size_t from = 0;

    /* The number of an unfinished segment is used again, because numbers must have no
     * gap. */
    scan->wal->disk.next_number = scan->seg_n ? scan->seg[scan->seg_n - 1].number + 1 : 1;
    if (scan->seg_n && !scan->seg[scan->seg_n - 1].head_ok)
        scan->wal->disk.next_number = scan->seg[--scan->seg_n].number;
    for (size_t i = 0; i < scan->seg_n; i++)
        if (scan->seg[i].head.reset ||
            (i > 0 && scan->seg[i].number != scan->seg[i - 1].number + 1))
            from = i;
    for (size_t i = 0; i < scan->names_n; i++) {
        uint64_t number;
        int r;

        if (!nm_has_prefix(scan->names[i], "log-") ||
            !name_parse_number(scan->names[i] + 4, &number) ||
            (scan->seg_n && number >= scan->seg[from].number &&
             number <= scan->seg[scan->seg_n - 1].number))
            continue;
        r = scan_remove_file(scan, scan->names[i]);
        if (r < 0)
            return r;
    }
    if (from > 0)
        memmove(scan->seg, scan->seg + from, (scan->seg_n - from) * sizeof *scan->seg);
    scan->seg_n -= from;
    return 0;
}

/* Prepares the last segment for further batches: cuts off the incomplete end and reserves
 * its space again. An unused end stays, because a full disk would not return it. */
static int segment_continue(struct recover_scan *scan, uint64_t end)
{
    struct wal_disk *disk = &scan->wal->disk;
    struct nm_env *env = scan->wal->env;
    _cleanup_free_ char *path = wal_segment_path(disk, scan->seg[scan->seg_n - 1].number);
    uint64_t clean_size = scan->seg[scan->seg_n - 1].clean_size;
    uint64_t size = NM_MAX(disk->segment_bytes, end), kept = NM_MIN(clean_size, size);
    int fd = env->fs.open(env, path, O_RDWR | O_CLOEXEC, 0600);
    int r;

    if (fd < 0)
        return recover_fail_io(scan->error, fd, "cannot open", path);
    r = env->fs.truncate(env, fd, kept);
    if (r >= 0) {
        r = env->fs.allocate(env, fd, size);
        if (r == -ENOSPC || r == -EDQUOT)
            size = kept;
        r = env->fs.sync(env, fd);
    }
    if (r < 0) {
        env->fs.close(env, fd);
        return recover_fail_io(scan->error, r, "cannot truncate", path);
    }
    disk->fd = fd;
    disk->offset = disk->written = end;
    disk->size = size;
    return 0;
}

static int segments_read(struct recover_scan *scan)
{
    struct wal_disk *disk = &scan->wal->disk;
    uint64_t end = 0;
    int r = segments_read_heads(scan);

    if (r >= 0)
        r = segments_remove_unused(scan);
    if (r < 0)
        return r;
    if (!scan->seg_n && disk->meta.began)
        return recover_fail_damaged(
            scan->error, disk->dir, 0,
            "the log had entries, but none of its files is complete: the files were "
            "truncated or removed");
    disk->next_seq = scan->seq = scan->seg_n ? scan->seg[0].head.first_seq : 1;
    for (size_t i = 0; i < scan->seg_n; i++) {
        if (scan->seg[i].head.first_seq != scan->seq) {
            _cleanup_free_ char *path = wal_segment_path(disk, scan->seg[i].number);

            return recover_fail_damaged(scan->error, path, 0,
                                        "batches before this segment are missing");
        }
        r = segment_read(scan, &scan->seg[i], i + 1 == scan->seg_n, &end);
        if (r < 0)
            return r;
    }
    disk->next_seq = scan->seq;
    if (scan->ret->n == 0)
        scan->ret->first =
            scan->seg_n && scan->seg[0].head.reset ? scan->seg[0].head.reset : 1;
    return scan->seg_n ? segment_continue(scan, end) : 0;
}

/* ---- log and snapshot -------------------------------------------------------------- */
static int recover_check_snapshot(struct recover_scan *scan)
{
    struct wal *wal = scan->wal;
    struct wal_recovered *recovered = scan->ret;
    uint64_t index = wal->snap_n ? wal->snap[0].index : 0;
    uint64_t last = recovered->first + recovered->n - 1;
    bool forget;

    if (recovered->first > index + 1) {
        _cleanup_free_ char *path =
            scan->seg_n ? wal_segment_path(&wal->disk, scan->seg[0].number)
                        : nm_strdup(wal->disk.dir);

        nm_fail(scan->error, -NM_ECORRUPT,
                "the log begins at entry %llu, but the snapshot ends at entry %llu",
                (unsigned long long)recovered->first, (unsigned long long)index);
        if (scan->error)
            snprintf(scan->error->file, sizeof scan->error->file, "%s", path);
        return -NM_ECORRUPT;
    }
    if (index == 0)
        return 0;
    forget = last < index ||
             (index >= recovered->first && recovered->n > 0 &&
              recovered->entries[index - recovered->first].term != wal->snap[0].term);
    if (!forget)
        return 0;
    recovered->n = 0;
    recovered->first = index + 1;
    if (scan->seg_n || last + 1 != recovered->first) {
        int x = wal_disk_reset(&wal->disk, index + 1);

        if (x < 0)
            return nm_fail(scan->error, x, "%s: %s", wal->disk.error, nm_code_text(x));
    }
    return 0;
}

static int recover_create_log(struct recover_scan *scan)
{
    struct wal_disk *disk = &scan->wal->disk;
    int r;

    if (scan->seg_n || scan->wal->snap_n) {
        _cleanup_free_ char *path = nm_asprintf("%s/meta", disk->dir);

        return recover_fail_damaged(
            scan->error, path, 0,
            "the file is missing, although log or snapshot files exist");
    }
    scan->ret->fresh = true;
    scan->wal->env->entropy(scan->wal->env, &disk->wal_id, sizeof disk->wal_id);
    disk->meta = (struct wal_meta){ .wal_id = disk->wal_id, .seq = 1 };
    r = wal_disk_meta_create(disk);
    return r < 0 ? nm_fail(scan->error, r, "%s: %s", disk->error, nm_code_text(r)) : 0;
}

static int recover_log(struct recover_scan *scan)
{
    struct nm_env *env = scan->wal->env;
    struct wal_disk *disk = &scan->wal->disk;
    bool meta = false;
    int r = env->fs.mkdir(env, disk->dir, 0700);

    if (r < 0)
        return recover_fail_io(scan->error, r, "cannot create the directory", disk->dir);
    disk->dirfd = env->fs.open(env, disk->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC, 0);
    if (disk->dirfd < 0)
        return recover_fail_io(scan->error, disk->dirfd, "cannot open directory",
                               disk->dir);
    r = env->fs.list(env, disk->dir, scan_add_name, scan);
    if (r < 0)
        return recover_fail_io(scan->error, r, "cannot list", disk->dir);
    r = scan_sort_files(scan, &meta);
    if (r < 0)
        return r;
    r = meta ? meta_load(scan) : recover_create_log(scan);
    if (r < 0)
        return r;
    r = segments_read(scan);
    if (r < 0)
        return r;
    return recover_check_snapshot(scan);
}

int wal_recover(struct wal *wal, struct wal_recovered *ret, struct nm_error *reterr)
{
    struct recover_scan scan = { .wal = wal, .ret = ret, .error = reterr };
    struct recover_blocks *blocks;
    int r;

    memset(ret, 0, sizeof *ret);
    r = recover_log(&scan);
    blocks = nm_alloc(sizeof *blocks);
    blocks->v = scan.blocks;
    blocks->n = scan.blocks_n;
    ret->impl[0] = blocks;
    ret->term = wal->disk.meta.term;
    ret->vote = wal->disk.meta.vote;
    if (wal->snap_n)
        ret->snapshot = (struct wal_snapshot){ .index = wal->snap[0].index,
                                               .term = wal->snap[0].term,
                                               .bytes = wal->snap[0].bytes,
                                               .meta_n = wal->snap[0].meta_n,
                                               .meta = wal->snap[0].meta };
    for (size_t i = 0; i < scan.names_n; i++)
        free(scan.names[i]);
    free(scan.names);
    free(scan.seg);
    if (r < 0)
        wal_recovered_done(ret);
    return r;
}

void wal_recovered_done(struct wal_recovered *recovered)
{
    struct recover_blocks *blocks = recovered->impl[0];

    if (blocks) {
        for (size_t i = 0; i < blocks->n; i++)
            free(blocks->v[i]);
        free(blocks->v);
        free(blocks);
    }
    free(recovered->entries);
    memset(recovered, 0, sizeof *recovered);
}
