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

struct found {
    uint64_t number;
    struct wal_segment_head head;
    bool head_ok;
};

struct scan {
    struct wal *w;
    struct wal_recovered *ret;
    struct nm_error *e;
    struct found *seg;
    size_t seg_n, seg_cap;
    size_t entries_cap;
    uint8_t **blocks; /* memory that the entries point to */
    size_t blocks_n, blocks_cap;
    uint64_t seq; /* sequence number expected for the next batch */
    char **names;
    size_t names_n, names_cap;
};

struct blocks {
    size_t n;
    uint8_t **v;
};

static int recover_fail_damaged(struct nm_error *e, const char *path, uint64_t at,
                                const char *reason)
{
    nm_fail(e, -NM_ECORRUPT, "damaged at byte %llu: %s", (unsigned long long)at, reason);
    snprintf(e->file, sizeof e->file, "%s", path);
    return -NM_ECORRUPT;
}

static int recover_fail_io(struct nm_error *e, int r, const char *what, const char *path)
{
    return nm_fail(e, r, "%s '%s': %s", what, path, nm_code_text(r));
}

static void scan_add_name(const char *name, void *arg)
{
    struct scan *s = arg;

    if (s->names_n == s->names_cap) {
        s->names_cap = s->names_cap ? s->names_cap * 2 : 32;
        s->names = nm_realloc(s->names, s->names_cap, sizeof *s->names);
    }
    s->names[s->names_n++] = nm_strdup(name);
}

static bool name_parse_number(const char *s, uint64_t *ret)
{
    char *end;

    if (strlen(s) < 16)
        return false;
    errno = 0;
    *ret = strtoull(s, &end, 16);
    return errno == 0 && end == s + 16;
}

/* ---- files ------------------------------------------------------------------------- */
static int scan_remove_file(struct scan *s, const char *name)
{
    struct nm_env *env = s->w->env;
    _cleanup_free_ char *path = nm_asprintf("%s/%s", s->w->disk.dir, name);
    int r = env->fs.unlink(env, path);

    return r < 0 && r != -ENOENT ? recover_fail_io(s->e, r, "cannot remove", path) : 0;
}

static int scan_sort_files(struct scan *s, bool *ret_meta)
{
    uint64_t number;
    int r;

    for (size_t i = 0; i < s->names_n; i++) {
        const char *name = s->names[i];

        if (nm_has_suffix(name, ".tmp")) {
            r = scan_remove_file(s, name);
            if (r < 0)
                return r;
        } else if (strcmp(name, "meta") == 0) {
            *ret_meta = true;
        } else if (nm_has_prefix(name, "log-") && name_parse_number(name + 4, &number)) {
            if (s->seg_n == s->seg_cap) {
                s->seg_cap = s->seg_cap ? s->seg_cap * 2 : 16;
                s->seg = nm_realloc(s->seg, s->seg_cap, sizeof *s->seg);
            }
            s->seg[s->seg_n++] = (struct found){ .number = number };
        } else if (nm_has_prefix(name, "snap-")) {
            r = wal_snapshot_load(s->w, name, s->e);
            if (r < 0)
                return r;
        }
    }
    return 0;
}

static int meta_load(struct scan *s)
{
    struct nm_env *env = s->w->env;
    struct wal_disk *d = &s->w->disk;
    _cleanup_free_ char *path = nm_asprintf("%s/meta", d->dir);
    uint8_t slots[2 * WAL_BLOCK] = { 0 };
    struct wal_meta m[2];
    bool ok[2];
    int fd = env->fs.open(env, path, O_RDONLY | O_CLOEXEC, 0);
    int64_t n;

    if (fd < 0)
        return recover_fail_io(s->e, fd, "cannot open", path);
    n = wal_read_all(env, fd, slots, sizeof slots, 0);
    env->fs.close(env, fd);
    if (n < 0)
        return recover_fail_io(s->e, (int)n, "cannot read", path);
    for (int i = 0; i < 2; i++)
        ok[i] = wal_meta_read(slots + (size_t)i * WAL_BLOCK, &m[i]);
    if (!ok[0] && !ok[1])
        return recover_fail_damaged(s->e, path, 0,
                                    "both copies of term and vote are damaged");
    d->meta = !ok[1] || (ok[0] && m[0].seq >= m[1].seq) ? m[0] : m[1];
    d->wal_id = d->meta.wal_id;
    if (ok[0] && ok[1] && m[0].seq == m[1].seq)
        return 0;
    /* The two copies of term and vote differ, because of a crash between their writes or
     * because of damage. Write both again. */
    n = wal_disk_write_vote(d, d->meta.term, d->meta.vote);
    return n < 0 ? recover_fail_io(s->e, (int)n, d->error, "") : 0;
}

/* ---- one segment ------------------------------------------------------------------- */
/* Searches for a valid batch at or after `from`, and sets *ret_good if one exists. In
 * that case the invalid bytes before the batch are damage, not an incomplete write. */
static int segment_find_valid_batch(struct scan *s, int fd, uint64_t number,
                                    uint64_t from, uint64_t size, bool *ret_good,
                                    uint64_t *ret_zero_from)
{
    struct nm_env *env = s->w->env;
    _cleanup_free_ uint8_t *win = nm_alloc(SCAN_WINDOW);
    struct wal_batch_head h;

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

            if (!wal_batch_head_read(win + o, &h) || h.len > size - at - o)
                continue;
            whole = nm_alloc(WAL_BATCH_HEAD + (size_t)h.len);
            if (wal_read_all(env, fd, whole, WAL_BATCH_HEAD + (size_t)h.len, at + o) ==
                    (int64_t)(WAL_BATCH_HEAD + (size_t)h.len) &&
                h.crc == wal_batch_crc(whole, h.len, s->w->disk.wal_id, number, at + o))
                *ret_good = true;
            free(whole);
            if (*ret_good)
                return 0;
        }
    }
    return 0;
}

static int scan_add_entry(struct scan *s, uint64_t index, const struct wal_entry *e)
{
    struct wal_recovered *r = s->ret;

    if (r->n == 0 || index < r->first) {
        r->n = 0;
        r->first = index;
    }
    if (index > r->first + r->n)
        return -1;
    /* An entry with an existing index replaces the old entry and discards all later
     * entries. */
    r->n = index - r->first;
    if (r->n == s->entries_cap) {
        s->entries_cap = s->entries_cap ? s->entries_cap * 2 : 1024;
        r->entries = nm_realloc(r->entries, s->entries_cap, sizeof *r->entries);
    }
    r->entries[r->n++] = *e;
    return 0;
}

static const char *scan_add_records(struct scan *s, const uint8_t *p,
                                    const struct wal_batch_head *h,
                                    struct wal_segment *seg)
{
    const uint8_t *end = p + h->len;

    for (uint32_t i = 0; i < h->count; i++) {
        struct wal_entry e;
        uint64_t index;

        if (end - p < (ptrdiff_t)WAL_RECORD_HEAD)
            return "a record is incomplete";
        index = wal_get64(p);
        e.term = wal_get64(p + 8);
        e.n = wal_get32(p + 16);
        e.type = p[20];
        p += WAL_RECORD_HEAD;
        if ((size_t)(end - p) < e.n)
            return "a record is incomplete";
        e.bytes = p;
        p += e.n;
        if (index == 0 || scan_add_entry(s, index, &e) < 0)
            return "an index is missing in the log";
        seg->last = NM_MAX(seg->last, index);
    }
    return p == end ? NULL : "a batch contains additional data";
}

static void scan_keep_block(struct scan *s, uint8_t *take)
{
    if (s->blocks_n == s->blocks_cap) {
        s->blocks_cap = s->blocks_cap ? s->blocks_cap * 2 : 64;
        s->blocks = nm_realloc(s->blocks, s->blocks_cap, sizeof *s->blocks);
    }
    s->blocks[s->blocks_n++] = take;
}

/* Reads the batch at `at`. Returns 1 if it is valid, 0 if it is not, or a negative error.
 */
static int batch_read(struct scan *s, int fd, const char *path, uint64_t at,
                      uint64_t size, struct wal_segment *seg, uint64_t *ret_next)
{
    struct nm_env *env = s->w->env;
    uint8_t head[WAL_BATCH_HEAD];
    struct wal_batch_head h;
    const char *reason;
    uint8_t *whole;
    int64_t n;

    n = wal_read_all(env, fd, head, sizeof head, at);
    if (n < 0)
        return recover_fail_io(s->e, (int)n, "cannot read", path);
    if (n < (int64_t)sizeof head || !wal_batch_head_read(head, &h) || h.seq != s->seq ||
        h.len > size - at)
        return 0;
    whole = nm_alloc(sizeof head + (size_t)h.len);
    n = wal_read_all(env, fd, whole, sizeof head + (size_t)h.len, at);
    if (n != (int64_t)(sizeof head + (size_t)h.len) ||
        h.crc != wal_batch_crc(whole, h.len, s->w->disk.wal_id, seg->number, at)) {
        free(whole);
        return n < 0 ? recover_fail_io(s->e, (int)n, "cannot read", path) : 0;
    }
    scan_keep_block(s, whole);
    reason = scan_add_records(s, whole + sizeof head, &h, seg);
    if (reason)
        return recover_fail_damaged(s->e, path, at, reason);
    *ret_next = at + wal_round_up(sizeof head + (uint64_t)h.len);
    return 1;
}

/* Reads all batches of a segment, and stores in *ret_end the offset at which the next
 * batch would begin. */
static int segment_read(struct scan *s, struct found *f, bool last, uint64_t *ret_end)
{
    struct nm_env *env = s->w->env;
    _cleanup_free_ char *path = wal_segment_path(&s->w->disk, f->number);
    struct wal_segment *seg = wal_disk_segment_add(&s->w->disk, f->number);
    int fd = env->fs.open(env, path, O_RDONLY | O_CLOEXEC, 0);
    uint64_t at = WAL_BLOCK, dirty = 0;
    int64_t size;
    bool good;
    int r;

    if (fd < 0)
        return recover_fail_io(s->e, fd, "cannot open", path);
    size = env->fs.size(env, fd);
    for (;;) {
        r = size < 0 ? (int)size : batch_read(s, fd, path, at, (uint64_t)size, seg, &at);
        if (r <= 0)
            break;
        s->seq++;
    }
    if (r == 0) {
        r = segment_find_valid_batch(s, fd, f->number, at, (uint64_t)size, &good, &dirty);
        if (r < 0)
            recover_fail_io(s->e, r, "cannot read", path);
        else if (good)
            r = recover_fail_damaged(s->e, path, at,
                                     "a batch is damaged, but a later one is valid");
        else if (!last && dirty > at)
            r = recover_fail_damaged(s->e, path, at,
                                     "a batch is damaged, but a later segment exists");
    }
    env->fs.close(env, fd);
    *ret_end = at;
    return r;
}

/* ---- the set of segments ----------------------------------------------------------- */
static int segments_read_heads(struct scan *s)
{
    struct nm_env *env = s->w->env;

    for (size_t i = 0; i < s->seg_n; i++) {
        struct found *f = &s->seg[i];
        _cleanup_free_ char *path = wal_segment_path(&s->w->disk, f->number);
        uint8_t block[WAL_BLOCK] = { 0 };
        uint64_t dirty;
        int fd = env->fs.open(env, path, O_RDONLY | O_CLOEXEC, 0);
        bool good = false;
        int64_t n;

        if (fd < 0)
            return recover_fail_io(s->e, fd, "cannot open", path);
        n = wal_read_all(env, fd, block, sizeof block, 0);
        f->head_ok = n == (int64_t)sizeof block &&
                     wal_segment_head_read(block, &f->head) &&
                     f->head.number == f->number && f->head.wal_id == s->w->disk.wal_id;
        if (!f->head_ok && n >= 0)
            n = segment_find_valid_batch(s, fd, f->number, WAL_BLOCK,
                                         (uint64_t)NM_MAX(env->fs.size(env, fd), 0),
                                         &good, &dirty);
        env->fs.close(env, fd);
        if (n < 0)
            return recover_fail_io(s->e, (int)n, "cannot read", path);
        if (!f->head_ok && (good || i + 1 < s->seg_n))
            return recover_fail_damaged(s->e, path, 0, "the header is damaged");
    }
    return 0;
}

/* Removes what a crash left over: a last segment that was never finished, and all
 * segments before a gap in the numbers or before a reset. */
static int segments_remove_unused(struct scan *s)
{
    size_t from = 0;

    /* The number of an unfinished segment is used again, because numbers must have no
     * gap. */
    s->w->disk.next_number = s->seg_n ? s->seg[s->seg_n - 1].number + 1 : 1;
    if (s->seg_n && !s->seg[s->seg_n - 1].head_ok)
        s->w->disk.next_number = s->seg[--s->seg_n].number;
    for (size_t i = 0; i < s->seg_n; i++)
        if (s->seg[i].head.reset ||
            (i > 0 && s->seg[i].number != s->seg[i - 1].number + 1))
            from = i;
    for (size_t i = 0; i < s->names_n; i++) {
        uint64_t number;
        int r;

        if (!nm_has_prefix(s->names[i], "log-") ||
            !name_parse_number(s->names[i] + 4, &number) ||
            (s->seg_n && number >= s->seg[from].number &&
             number <= s->seg[s->seg_n - 1].number))
            continue;
        r = scan_remove_file(s, s->names[i]);
        if (r < 0)
            return r;
    }
    if (from > 0)
        memmove(s->seg, s->seg + from, (s->seg_n - from) * sizeof *s->seg);
    s->seg_n -= from;
    return 0;
}

/* Prepares the last segment for further batches: cuts off the incomplete end and reserves
 * its space again. */
static int segment_continue(struct scan *s, uint64_t end)
{
    struct wal_disk *d = &s->w->disk;
    struct nm_env *env = s->w->env;
    _cleanup_free_ char *path = wal_segment_path(d, s->seg[s->seg_n - 1].number);
    uint64_t size = NM_MAX(d->segment_bytes, end);
    int fd = env->fs.open(env, path, O_RDWR | O_CLOEXEC, 0600);
    int r;

    if (fd < 0)
        return recover_fail_io(s->e, fd, "cannot open", path);
    r = env->fs.truncate(env, fd, end);
    if (r >= 0) {
        r = env->fs.allocate(env, fd, size);
        if (r == -ENOSPC || r == -EDQUOT)
            size = end; /* the disk is full: the next write creates a new segment */
        r = env->fs.sync(env, fd);
    }
    if (r < 0) {
        env->fs.close(env, fd);
        return recover_fail_io(s->e, r, "cannot truncate", path);
    }
    d->fd = fd;
    d->offset = d->written = end;
    d->size = size;
    return 0;
}

static int segments_read(struct scan *s)
{
    struct wal_disk *d = &s->w->disk;
    uint64_t end = 0;
    int r = segments_read_heads(s);

    if (r >= 0)
        r = segments_remove_unused(s);
    if (r < 0)
        return r;
    if (!s->seg_n && d->meta.began)
        return recover_fail_damaged(
            s->e, d->dir, 0,
            "the log had entries, but none of its files is complete: the files were "
            "truncated or removed");
    d->next_seq = s->seq = s->seg_n ? s->seg[0].head.first_seq : 1;
    for (size_t i = 0; i < s->seg_n; i++) {
        if (s->seg[i].head.first_seq != s->seq) {
            _cleanup_free_ char *path = wal_segment_path(d, s->seg[i].number);

            return recover_fail_damaged(s->e, path, 0,
                                        "batches before this segment are missing");
        }
        r = segment_read(s, &s->seg[i], i + 1 == s->seg_n, &end);
        if (r < 0)
            return r;
    }
    d->next_seq = s->seq;
    if (s->ret->n == 0)
        s->ret->first = s->seg_n && s->seg[0].head.reset ? s->seg[0].head.reset : 1;
    return s->seg_n ? segment_continue(s, end) : 0;
}

/* ---- log and snapshot -------------------------------------------------------------- */
static int recover_check_snapshot(struct scan *s)
{
    struct wal *w = s->w;
    struct wal_recovered *r = s->ret;
    uint64_t index = w->snap_n ? w->snap[0].index : 0;
    uint64_t last = r->first + r->n - 1;
    bool forget;

    if (r->first > index + 1) {
        _cleanup_free_ char *path = s->seg_n
                                        ? wal_segment_path(&w->disk, s->seg[0].number)
                                        : nm_strdup(w->disk.dir);

        nm_fail(s->e, -NM_ECORRUPT,
                "the log begins at entry %llu, but the snapshot ends at entry %llu",
                (unsigned long long)r->first, (unsigned long long)index);
        if (s->e)
            snprintf(s->e->file, sizeof s->e->file, "%s", path);
        return -NM_ECORRUPT;
    }
    if (index == 0)
        return 0;
    forget = last < index || (index >= r->first && r->n > 0 &&
                              r->entries[index - r->first].term != w->snap[0].term);
    if (!forget)
        return 0;
    r->n = 0;
    r->first = index + 1;
    if (s->seg_n || last + 1 != r->first) {
        int x = wal_disk_reset(&w->disk, index + 1);

        if (x < 0)
            return nm_fail(s->e, x, "%s: %s", w->disk.error, nm_code_text(x));
    }
    return 0;
}

static int recover_create_log(struct scan *s)
{
    struct wal_disk *d = &s->w->disk;
    int r;

    if (s->seg_n || s->w->snap_n) {
        _cleanup_free_ char *path = nm_asprintf("%s/meta", d->dir);

        return recover_fail_damaged(
            s->e, path, 0, "the file is missing, although log or snapshot files exist");
    }
    s->ret->fresh = true;
    s->w->env->entropy(s->w->env, &d->wal_id, sizeof d->wal_id);
    d->meta = (struct wal_meta){ .wal_id = d->wal_id, .seq = 1 };
    r = wal_disk_meta_create(d);
    return r < 0 ? nm_fail(s->e, r, "%s: %s", d->error, nm_code_text(r)) : 0;
}

static int recover_log(struct scan *s)
{
    struct nm_env *env = s->w->env;
    struct wal_disk *d = &s->w->disk;
    bool meta = false;
    int r = env->fs.mkdir(env, d->dir, 0700);

    if (r < 0)
        return recover_fail_io(s->e, r, "cannot create the directory", d->dir);
    d->dirfd = env->fs.open(env, d->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC, 0);
    if (d->dirfd < 0)
        return recover_fail_io(s->e, d->dirfd, "cannot open directory", d->dir);
    r = env->fs.list(env, d->dir, scan_add_name, s);
    if (r < 0)
        return recover_fail_io(s->e, r, "cannot list", d->dir);
    r = scan_sort_files(s, &meta);
    if (r < 0)
        return r;
    r = meta ? meta_load(s) : recover_create_log(s);
    if (r < 0)
        return r;
    r = segments_read(s);
    if (r < 0)
        return r;
    return recover_check_snapshot(s);
}

int wal_recover(struct wal *w, struct wal_recovered *ret, struct nm_error *reterr)
{
    struct scan s = { .w = w, .ret = ret, .e = reterr };
    struct blocks *b;
    int r;

    memset(ret, 0, sizeof *ret);
    r = recover_log(&s);
    b = nm_alloc(sizeof *b);
    b->v = s.blocks;
    b->n = s.blocks_n;
    ret->impl[0] = b;
    ret->term = w->disk.meta.term;
    ret->vote = w->disk.meta.vote;
    if (w->snap_n)
        ret->snapshot = (struct wal_snapshot){ .index = w->snap[0].index,
                                               .term = w->snap[0].term,
                                               .bytes = w->snap[0].bytes,
                                               .meta_n = w->snap[0].meta_n,
                                               .meta = w->snap[0].meta };
    for (size_t i = 0; i < s.names_n; i++)
        free(s.names[i]);
    free(s.names);
    free(s.seg);
    if (r < 0)
        wal_recovered_done(ret);
    return r;
}

void wal_recovered_done(struct wal_recovered *r)
{
    struct blocks *b = r->impl[0];

    if (b) {
        for (size_t i = 0; i < b->n; i++)
            free(b->v[i]);
        free(b->v);
        free(b);
    }
    free(r->entries);
    memset(r, 0, sizeof *r);
}
