/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes the whole state as a snapshot, in pieces, and restores a state from a snapshot.
 *
 *   "NMSNAP1\n"  u64 index
 *   records:  kind u8, length u32, payload
 *     TABLE   u64 index number, name         the following rows belong to this table
 *     ROW     msgpack object
 *     JOB     msgpack job                    a job that allocations refer to although no
 *                                            table contains it any more
 *     ALLOC   u32 job number, msgpack        an allocation without its job (written
 *                                            before 0.2, still readable)
 *     SHAPE   description of an allocation   before the first PACKED (model/codec/pack.h)
 *     TEXTS   strings                        that the next PACKED needs, numbered in the
 *                                            order of their arrival
 *     PACKED  u32 job number, record         an allocation as the store keeps it
 *     END     u64 rows, u32 crc32c           of everything before this payload
 *
 * Increments can follow. Each lists all tables and rows again, and has its own END and
 * its own numbers for jobs and strings. It has two more kinds of records:
 *
 *     INCREMENT  u64 previous index, u64 index   in place of the header
 *     KEEP       u64 position, u64 count         unchanged rows of the previous state
 *
 * Integers are little endian. Jobs are numbered from 1 in the order of the rows of
 * job_version and the JOB records; 0 means no job. An unknown table, from a newer
 * version, is an error: data is never dropped silently. */
#include <uthash.h>

#include "fsm/internal.h"
#include "fsm/snapshot/baseline.h"

#define MAGIC "NMSNAP1\n"
#define MAGIC_LEN 8
/* For a job summary with more groups than this, the unused space of its arena does not
 * matter. */
#define SMALL_GROUPS_MAX 16u
#define RECORD_MAX (1u << 30)
/* Skipping an unchanged row takes about as long as encoding this many bytes. */
#define KEPT_ROW_BYTES 16u
/* Earlier builds kept an unfinished restore in this table. Readers skip it. */
#define OBSOLETE_TABLE "restore_pieces"

enum record {
    REC_TABLE = 1,
    REC_ROW,
    REC_JOB,
    REC_ALLOC,
    REC_END,
    REC_SHAPE,
    REC_TEXTS,
    REC_PACKED,
    REC_INCREMENT,
    REC_KEEP
};

static void buf_put_u32(struct nm_buf *buffer, uint32_t value)
{
    uint8_t p[4] = { (uint8_t)value, (uint8_t)(value >> 8), (uint8_t)(value >> 16),
                     (uint8_t)(value >> 24) };

    nm_buf_put(buffer, p, sizeof p);
}

static void buf_put_u64(struct nm_buf *buffer, uint64_t value)
{
    buf_put_u32(buffer, (uint32_t)value);
    buf_put_u32(buffer, (uint32_t)(value >> 32));
}

static uint32_t read_u32(const uint8_t *data)
{
    return (uint32_t)data[0] | (uint32_t)data[1] << 8 | (uint32_t)data[2] << 16 |
           (uint32_t)data[3] << 24;
}

static uint64_t read_u64(const uint8_t *data)
{
    return read_u32(data) | (uint64_t)read_u32(data + 4) << 32;
}

/* ---- writing ----------------------------------------------------------------------- */

struct job_number {
    const struct nm_job *job;
    uint32_t number;
    UT_hash_handle hh;
};

#define JOB_PARTS 256u

struct fsm_snapshot {
    struct store_snapshot *state;
    uint64_t index, rows;
    int table; /* -1: the header is next */
    bool in_table;
    struct store_iter it;
    /* The jobs are spread over several hash tables, because resizing a small table takes
     * little time. */
    struct job_number *jobs[JOB_PARTS];
    uint32_t jobs_n;
    uint32_t crc;
    struct nm_buf payload, packed;
    struct nm_pack_saver texts;
    struct fsm_baseline *baseline; /* NULL: no increment will follow */
    struct saved_rows previous;    /* empty unless this is an increment */
    size_t position;               /* in `previous`, after the last unchanged row */
    size_t keep_position, keep_count; /* the KEEP record that is not written yet */
    uint64_t kept_rows;
};

struct fsm_snapshot *fsm_snapshot_begin(struct store *store, uint64_t index)
{
    struct fsm_snapshot *sn = nm_alloc(sizeof *sn);

    sn->state = store_snapshot_new(store);
    sn->index = index;
    sn->table = -1;
    nm_pack_save_begin(&sn->texts, store_string_pool(store));
    return sn;
}

struct fsm_snapshot *fsm_snapshot_begin_full(struct fsm_baseline *baseline,
                                             uint64_t index)
{
    struct fsm_snapshot *sn = fsm_snapshot_begin(baseline->store, index);
    struct saved_rows previous = baseline_advance(baseline, index);

    saved_rows_done(&previous);
    baseline->full_bytes = baseline->bytes = baseline->written_rows = 0;
    baseline->increments = 0;
    sn->baseline = baseline;
    return sn;
}

struct fsm_snapshot *fsm_snapshot_begin_increment(struct fsm_baseline *baseline,
                                                  uint64_t index)
{
    struct fsm_snapshot *sn;

    if (!baseline_allows_increment(baseline))
        return NULL;
    sn = fsm_snapshot_begin(baseline->store, index);
    sn->previous = baseline_advance(baseline, index);
    baseline->increments++;
    sn->baseline = baseline;
    return sn;
}

static void snapshot_write_record(struct fsm_snapshot *sn, struct nm_buf *out,
                                  enum record kind)
{
    assert(sn->payload.n <= RECORD_MAX); /* readers reject longer records */
    nm_buf_putc(out, (int)kind);
    buf_put_u32(out, (uint32_t)sn->payload.n);
    nm_buf_put(out, sn->payload.p, sn->payload.n);
    nm_buf_clear(&sn->payload);
}

static struct job_number **snapshot_job_table(struct fsm_snapshot *sn,
                                              const struct nm_job *job)
{
    return &sn->jobs[nm_hash64(&job, sizeof job, 0) % JOB_PARTS];
}

static uint32_t snapshot_number_job(struct fsm_snapshot *sn, const struct nm_job *job)
{
    struct job_number *number = nm_alloc(sizeof *number),
                      **of = snapshot_job_table(sn, job);

    number->job = job;
    number->number = ++sn->jobs_n;
    HASH_ADD_PTR(*of, job, number);
    return number->number;
}

static uint32_t snapshot_write_job(struct fsm_snapshot *sn, const struct nm_job *job,
                                   struct nm_buf *out)
{
    struct job_number *number, **of = snapshot_job_table(sn, job);

    if (!job)
        return 0;
    HASH_FIND_PTR(*of, &job, number);
    if (number)
        return number->number;
    nm_msgpack_encode(&nm_job_schema, job, &sn->payload);
    snapshot_write_record(sn, out, REC_JOB);
    return snapshot_number_job(sn, job);
}

static void snapshot_write_row(struct fsm_snapshot *sn, struct nm_buf *out, const void *o)
{
    assert(!sn->payload.n);
    fsm_encode_row((enum store_table)sn->table, o, &sn->payload);
    snapshot_write_record(sn, out, REC_ROW);
}

static void snapshot_write_alloc(struct fsm_snapshot *sn, struct nm_buf *out,
                                 const struct store_alloc *row)
{
    uint32_t number = snapshot_write_job(sn, row->job, out);

    assert(!sn->payload.n && !row->job == !number);
    nm_buf_clear(&sn->packed);
    store_alloc_save(row, &sn->texts, &sn->packed);
    if (sn->texts.texts.n) {
        nm_buf_put(&sn->payload, sn->texts.texts.p, sn->texts.texts.n);
        nm_buf_clear(&sn->texts.texts);
        snapshot_write_record(sn, out, REC_TEXTS);
    }
    buf_put_u32(&sn->payload, number);
    nm_buf_put(&sn->payload, sn->packed.p, sn->packed.n);
    snapshot_write_record(sn, out, REC_PACKED);
}

static void snapshot_write_kept(struct fsm_snapshot *sn, struct nm_buf *out)
{
    if (!sn->keep_count)
        return;
    buf_put_u64(&sn->payload, sn->keep_position);
    buf_put_u64(&sn->payload, sn->keep_count);
    snapshot_write_record(sn, out, REC_KEEP);
    sn->keep_count = 0;
}

static void snapshot_add_row(struct fsm_snapshot *sn, struct nm_buf *out, const void *row)
{
    enum store_table table = (enum store_table)sn->table;
    bool is_kept = saved_rows_find(&sn->previous, table, row, &sn->position);

    if (!is_kept || sn->position != sn->keep_position + sn->keep_count) {
        snapshot_write_kept(sn, out);
        sn->keep_position = sn->position;
    }
    if (table == STORE_JOB_VERSIONS)
        snapshot_number_job(sn, row);
    if (is_kept) {
        sn->position++;
        sn->keep_count++;
        sn->kept_rows++;
    } else if (table == STORE_ALLOCS) {
        snapshot_write_alloc(sn, out, row);
    } else {
        snapshot_write_row(sn, out, row);
    }
    if (sn->baseline) {
        assert(sn->rows < sn->baseline->rows.starts[table + 1]);
        sn->baseline->rows.addresses[sn->rows] = (uintptr_t)row;
        sn->baseline->written_rows += !is_kept;
    }
    sn->rows++;
}

static void snapshot_write_header(struct fsm_snapshot *sn, struct nm_buf *out)
{
    if (sn->previous.addresses) {
        buf_put_u64(&sn->payload, sn->previous.index);
        buf_put_u64(&sn->payload, sn->index);
        snapshot_write_record(sn, out, REC_INCREMENT);
    } else {
        nm_buf_puts(out, MAGIC);
        buf_put_u64(out, sn->index);
    }
}

static void snapshot_write_table(struct fsm_snapshot *sn, struct nm_buf *out)
{
    enum store_table table = (enum store_table)sn->table;

    buf_put_u64(&sn->payload, store_snapshot_index(sn->state, table));
    nm_buf_puts(&sn->payload, store_table_name(table));
    snapshot_write_record(sn, out, REC_TABLE);
    sn->it = store_snapshot_scan(sn->state, table);
    if (table == STORE_ALLOCS) {
        nm_pack_shape(&nm_alloc_schema, &sn->payload);
        snapshot_write_record(sn, out, REC_SHAPE);
    }
    sn->in_table = true;
}

/* Writes the next record. Returns false after the last one. */
static bool snapshot_write_next(struct fsm_snapshot *sn, struct nm_buf *out)
{
    const void *o;

    if (sn->table < 0) {
        snapshot_write_header(sn, out);
        sn->table = 0;
        return true;
    }
    /* A table that was never written is omitted, so that earlier versions without this
     * table can read the snapshot. */
    while (!sn->in_table && sn->table < STORE_TABLES &&
           !store_snapshot_index(sn->state, (enum store_table)sn->table))
        sn->table++;
    if (sn->table == STORE_TABLES)
        return false;
    if (!sn->in_table) {
        snapshot_write_table(sn, out);
        return true;
    }
    o = sn->table == STORE_ALLOCS ? store_next_alloc(&sn->it) : store_next(&sn->it);
    if (o) {
        snapshot_add_row(sn, out, o);
        return true;
    }
    snapshot_write_kept(sn, out);
    sn->in_table = false;
    return ++sn->table < STORE_TABLES;
}

int fsm_snapshot_next(struct fsm_snapshot *sn, struct nm_buf *out, size_t size_hint)
{
    size_t start = out->n;
    uint64_t kept_before = sn->kept_rows;
    bool more = true;

    while (more &&
           out->n - start + (sn->kept_rows - kept_before) * KEPT_ROW_BYTES < size_hint)
        more = snapshot_write_next(sn, out);
    snapshot_write_kept(sn, out);
    if (sn->baseline) {
        sn->baseline->bytes += out->n - start;
        if (!sn->baseline->increments)
            sn->baseline->full_bytes = sn->baseline->bytes;
    }
    sn->crc = nm_crc32c(sn->crc, out->p + start, out->n - start);
    if (more)
        return 1;
    buf_put_u64(&sn->payload, sn->rows);
    buf_put_u32(&sn->payload, sn->crc);
    snapshot_write_record(sn, out, REC_END);
    return 0;
}

#define END_ROWS 64u /* freed in one call */

bool fsm_snapshot_end_some(struct fsm_snapshot *sn)
{
    struct job_number *number, *tmp;
    size_t remaining = END_ROWS;

    for (size_t i = 0; i < JOB_PARTS; i++)
        HASH_ITER (hh, sn->jobs[i], number, tmp) {
            HASH_DEL(sn->jobs[i], number);
            free(number);
            if (--remaining == 0)
                return false;
        }
    if (!store_snapshot_free_some(sn->state, remaining))
        return false;
    saved_rows_done(&sn->previous);
    nm_buf_done(&sn->payload);
    nm_buf_done(&sn->packed);
    nm_pack_save_end(&sn->texts);
    free(sn);
    return true;
}

void fsm_snapshot_end(struct fsm_snapshot *sn)
{
    while (sn && !fsm_snapshot_end_some(sn))
        ;
}

/* ---- reading ----------------------------------------------------------------------- */

struct snapshot_row {
    enum store_table table;
    const void *obj; /* an allocation is a packed record */
};

struct fsm_restore {
    struct store *store;
    struct nm_buf in;
    bool header, end;
    uint64_t index, indexes[STORE_TABLES];
    int table;
    bool skips_table;
    uint64_t skipped_rows;
    struct snapshot_row *rows;
    size_t n, cap;
    /* The rows before the current increment. KEEP moves objects from here to `rows`. */
    struct snapshot_row *previous;
    size_t previous_n;
    void **jobs; /* by number - 1; borrowed from rows or extra */
    size_t jobs_n, jobs_cap;
    void **extra; /* jobs of JOB records, with references of our own */
    size_t extra_n, extra_cap;
    const struct nm_job *last_job; /* the job that was read last; borrowed from rows */
    size_t next_job; /* position in rows of the next job that a version can be equal to */
    struct nm_pack_loader texts;
    bool untrusted; /* the data comes from outside: validate everything */
    uint32_t crc;   /* of everything except the last record */
    int failed;
};

struct fsm_restore *fsm_restore_new(struct store *store)
{
    struct fsm_restore *restore = nm_alloc(sizeof *restore);

    restore->store = store;
    restore->table = -1;
    nm_pack_load_begin(&restore->texts, store_string_pool(store));
    return restore;
}

void fsm_restore_set_untrusted(struct fsm_restore *restore)
{
    restore->untrusted = true;
}

static void pointers_add(void ***v, size_t *n, size_t *cap, void *data)
{
    if (*n == *cap) {
        *cap = *cap ? *cap * 2 : 64;
        *v = nm_realloc(*v, *cap, sizeof **v);
    }
    (*v)[(*n)++] = data;
}

static void restore_add_row(struct fsm_restore *restore, const void *obj)
{
    assert(restore->table >= 0 && obj && !restore->end);
    if (restore->n == restore->cap) {
        restore->cap = restore->cap ? restore->cap * 2 : 1024;
        restore->rows = nm_realloc(restore->rows, restore->cap, sizeof *restore->rows);
    }
    restore->rows[restore->n++] =
        (struct snapshot_row){ (enum store_table)restore->table, obj };
    if (restore->table == STORE_JOBS || restore->table == STORE_JOB_VERSIONS)
        restore->last_job = obj;
    if (restore->table == STORE_JOB_VERSIONS)
        pointers_add(&restore->jobs, &restore->jobs_n, &restore->jobs_cap,
                     (void *)(uintptr_t)obj);
}

static void snapshot_rows_free(struct snapshot_row *rows, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (rows[i].table == STORE_ALLOCS)
            store_alloc_unref(rows[i].obj);
        else
            nm_unref(rows[i].obj);
    }
    free(rows);
}

static int restore_fail(struct nm_error *error, const char *reason)
{
    return nm_fail(error, NM_ECORRUPT, "snapshot: %s", reason);
}

static int restore_read_table(struct fsm_restore *restore, const uint8_t *data,
                              size_t size, struct nm_error *error)
{
    char name[64];

    if (size < 9 || size - 8 >= sizeof name)
        return restore_fail(error, "invalid table record");
    memcpy(name, data + 8, size - 8);
    name[size - 8] = '\0';
    restore->table = store_table_find(name);
    restore->skips_table = nm_streq(name, OBSOLETE_TABLE);
    if (restore->skips_table)
        return 0;
    if (restore->table < 0)
        return nm_fail(error, NM_ECORRUPT,
                       "snapshot: unknown table '%s' (a newer version?)", name);
    restore->indexes[restore->table] = read_u64(data);
    return 0;
}

static void *object_decode(const struct nomad_schema *schema, const uint8_t *data,
                           size_t size, struct nm_error *error)
{
    void *o = nm_make_(schema);

    if (nm_msgpack_decode_stored(schema, o, data, size, nm_arena_of(o), error) < 0) {
        nm_unref(o);
        return NULL;
    }
    return o;
}

/* Returns the row of the jobs table that is equal to job version `job`, or NULL. The jobs
 * table and the versions table have the same order, so each search continues where the
 * previous search stopped. */
static const struct nm_job *restore_find_job(struct fsm_restore *restore,
                                             const struct nm_job *job)
{
    for (; restore->next_job < restore->n; restore->next_job++) {
        const struct snapshot_row *row = &restore->rows[restore->next_job];
        const struct nm_job *j = row->obj;
        int order;

        if (row->table == STORE_JOB_VERSIONS)
            break;
        if (row->table != STORE_JOBS)
            continue;
        order = strcmp(nm_s(j->namespace), nm_s(job->namespace));
        order = order ? order : strcmp(nm_s(j->id), nm_s(job->id));
        if (order >= 0)
            return !order && nm_equal(&nm_job_schema, j, job) ? j : NULL;
    }
    return NULL;
}

/* Makes a child job use as little memory as before the snapshot. The child shares its
 * groups with its parent or a sibling, which precede it. The job and its current version
 * are one object. Takes ownership of `job`. */
static void *restore_share_job(struct fsm_restore *restore, struct nm_job *job)
{
    const struct nm_job *last = restore->last_job, *shared = NULL;
    bool is_child = !nm_empty(job->parent_id);

    if (is_child && restore->table == STORE_JOB_VERSIONS)
        shared = nm_ref(restore_find_job(restore, job));
    else if (is_child && last &&
             (nm_streq(last->id, job->parent_id) ||
              nm_streq(last->parent_id, job->parent_id)))
        shared = job_copy_sharing(job, last);
    if (shared)
        nm_unref(job);
    return shared ? (void *)(uintptr_t)shared : job;
}

/* Returns true for the small rows that exist once for each queued child job: its queue
 * row and its summary. */
static bool row_is_of_child(int table, const void *row)
{
    const struct nm_job_summary *summary = row;

    return table == STORE_QUEUED_JOBS ||
           (table == STORE_JOB_SUMMARIES && summary->summary.n <= SMALL_GROUPS_MAX &&
            strchr(nm_s(summary->job_id), '/'));
}

static int restore_read_row(struct fsm_restore *restore, const uint8_t *data, size_t size,
                            struct nm_error *error)
{
    void *o;

    if (restore->skips_table) {
        restore->skipped_rows++;
        return 0;
    }
    if (restore->table < 0)
        return restore_fail(error, "a row precedes its table");
    if (restore->table == STORE_ALLOCS)
        return restore_fail(error, "invalid allocation record");
    o = object_decode(store_table_schema((enum store_table)restore->table), data, size,
                      error);
    if (!o)
        return -NM_ECORRUPT;
    if (restore->table == STORE_JOBS || restore->table == STORE_JOB_VERSIONS)
        o = restore_share_job(restore, o);
    else if (row_is_of_child(restore->table, o))
        o = row_take_compact(store_table_schema((enum store_table)restore->table), o);
    restore_add_row(restore, o);
    return 0;
}

static int restore_read_job(struct fsm_restore *restore, const uint8_t *data, size_t size,
                            struct nm_error *error)
{
    void *o = object_decode(&nm_job_schema, data, size, error);

    if (!o)
        return -NM_ECORRUPT;
    pointers_add(&restore->extra, &restore->extra_n, &restore->extra_cap, o);
    pointers_add(&restore->jobs, &restore->jobs_n, &restore->jobs_cap, o);
    return 0;
}

static int restore_read_alloc(struct fsm_restore *restore, const uint8_t *data,
                              size_t size, struct nm_error *error)
{
    const struct store_alloc *rec;
    struct nm_alloc *alloc;
    uint32_t number;

    if (size < 4 || restore->table != STORE_ALLOCS)
        return restore_fail(error, "invalid allocation record");
    number = read_u32(data);
    if (number > restore->jobs_n)
        return restore_fail(error, "an allocation belongs to an unknown job");
    alloc = object_decode(&nm_alloc_schema, data + 4, size - 4, error);
    if (!alloc)
        return -NM_ECORRUPT;
    if (number) {
        assert(number <= restore->jobs_n && restore->jobs[number - 1]);
        alloc->job = restore->jobs[number - 1];
        nm_arena_keep(nm_arena_of(alloc), nm_arena_of(alloc->job));
    }
    rec = store_alloc_make(restore->store, alloc);
    store_alloc_pack(rec);
    nm_unref(alloc);
    restore_add_row(restore, rec);
    return 0;
}

static int restore_read_packed(struct fsm_restore *restore, const uint8_t *data,
                               size_t size, struct nm_error *error)
{
    const struct store_alloc *rec;
    uint32_t number = size < 4 ? UINT32_MAX : read_u32(data);

    if (restore->table != STORE_ALLOCS || number > restore->jobs_n)
        return restore_fail(error, "invalid allocation record");
    rec = store_alloc_load(restore->store, &restore->texts, !restore->untrusted, data + 4,
                           size - 4, number ? restore->jobs[number - 1] : NULL);
    if (!rec)
        return restore_fail(error, "an allocation cannot be read");
    restore_add_row(restore, rec);
    return 0;
}

static int restore_read_end(struct fsm_restore *restore, const uint8_t *data, size_t size,
                            struct nm_error *error)
{
    if (size != 12 || read_u64(data) != restore->n + restore->skipped_rows)
        return restore_fail(error, "rows are missing");
    if (read_u32(data + 8) != restore->crc)
        return restore_fail(error, "checksum does not match");
    snapshot_rows_free(nm_take(&restore->previous), restore->previous_n);
    restore->previous_n = 0;
    restore->end = true;
    return 0;
}

static int restore_read_increment(struct fsm_restore *restore, const uint8_t *data,
                                  size_t size, struct nm_error *error)
{
    if (size != 16 || !restore->end || read_u64(data) != restore->index)
        return restore_fail(error, "an increment belongs to another snapshot");
    restore->index = read_u64(data + 8);
    restore->previous = nm_take(&restore->rows);
    restore->previous_n = restore->n;
    restore->n = restore->cap = restore->jobs_n = restore->next_job = 0;
    restore->last_job = NULL;
    restore->table = -1;
    restore->skipped_rows = restore->crc = 0;
    restore->end = restore->skips_table = false;
    nm_pack_load_end(&restore->texts);
    nm_pack_load_begin(&restore->texts, store_string_pool(restore->store));
    return 0;
}

static int restore_read_kept(struct fsm_restore *restore, const uint8_t *data,
                             size_t size, struct nm_error *error)
{
    if (size != 16)
        return restore_fail(error, "invalid record of unchanged rows");
    for (uint64_t at = read_u64(data), left = read_u64(data + 8); left; at++, left--) {
        if (at >= restore->previous_n || !restore->previous[at].obj ||
            (int)restore->previous[at].table != restore->table)
            return restore_fail(error, "an increment refers to an unknown row");
        restore_add_row(restore, nm_take(&restore->previous[at].obj));
    }
    return 0;
}

static int restore_read_record(struct fsm_restore *restore, int kind, const uint8_t *data,
                               size_t size, struct nm_error *error)
{
    switch (kind) {
    case REC_TABLE:
        return restore_read_table(restore, data, size, error);
    case REC_ROW:
        return restore_read_row(restore, data, size, error);
    case REC_JOB:
        return restore_read_job(restore, data, size, error);
    case REC_ALLOC:
        return restore_read_alloc(restore, data, size, error);
    case REC_SHAPE:
        return nm_pack_load_shape(&restore->texts, &nm_alloc_schema, data, size) < 0
                   ? restore_fail(error, "invalid description of allocations")
                   : 0;
    case REC_TEXTS:
        return nm_pack_load_texts(&restore->texts, data, size) < 0
                   ? restore_fail(error, "bad texts")
                   : 0;
    case REC_PACKED:
        return restore_read_packed(restore, data, size, error);
    case REC_INCREMENT:
        return restore_read_increment(restore, data, size, error);
    case REC_KEEP:
        return restore_read_kept(restore, data, size, error);
    case REC_END:
        return restore_read_end(restore, data, size, error);
    default:
        return restore_fail(error, "unknown record");
    }
}

static int restore_read_header(struct fsm_restore *restore, struct nm_error *error)
{
    if (memcmp(restore->in.p, MAGIC, MAGIC_LEN) != 0)
        return restore_fail(error, "the file is not a snapshot of this program, or has "
                                   "another version");
    restore->index = read_u64(restore->in.p + MAGIC_LEN);
    restore->crc = nm_crc32c(0, restore->in.p, MAGIC_LEN + 8);
    restore->header = true;
    nm_buf_drop(&restore->in, MAGIC_LEN + 8);
    return 0;
}

static int restore_read_all(struct fsm_restore *restore, struct nm_error *error)
{
    size_t at = 0;
    int x = 0;

    if (!restore->header) {
        if (restore->in.n < MAGIC_LEN + 8)
            return 0;
        x = restore_read_header(restore, error);
    }
    while (x == 0 && restore->in.n - at >= 5) {
        const uint8_t *p = restore->in.p + at;
        size_t n = read_u32(p + 1);

        if (restore->end && (p[0] != REC_INCREMENT || restore->untrusted))
            return restore_fail(error, "the file contains data after its end");
        if (n > RECORD_MAX)
            return restore_fail(error, "record too long");
        if (restore->in.n - at - 5 < n)
            break;
        x = restore_read_record(restore, p[0], p + 5, n, error);
        if (p[0] != REC_END)
            restore->crc = nm_crc32c(restore->crc, p, n + 5);
        at += n + 5;
    }
    assert(x != 0 || at <= restore->in.n);
    if (x == 0)
        nm_buf_drop(&restore->in, at);
    return x;
}

int fsm_restore_add(struct fsm_restore *restore, const void *data, size_t size,
                    struct nm_error *reterr)
{
    if (restore->failed)
        return restore->failed;
    nm_buf_put(&restore->in, data, size);
    restore->failed = restore_read_all(restore, reterr);
    return restore->failed;
}

void fsm_restore_abort(struct fsm_restore *restore)
{
    if (!restore)
        return;
    snapshot_rows_free(restore->rows, restore->n);
    snapshot_rows_free(restore->previous, restore->previous_n);
    for (size_t i = 0; i < restore->extra_n; i++)
        nm_unref(restore->extra[i]);
    nm_pack_load_end(&restore->texts);
    free(restore->jobs);
    free(restore->extra);
    nm_buf_done(&restore->in);
    free(restore);
}

/* Stores the rows of one table, which are contiguous. Returns their number. */
static size_t restore_store_table(struct fsm_restore *restore, size_t from,
                                  const void **v)
{
    enum store_table table = restore->rows[from].table;
    size_t n = 0;

    while (from + n < restore->n && restore->rows[from + n].table == table) {
        v[n] = restore->rows[from + n].obj;
        n++;
    }
    assert(n > 0);
    /* Data from outside can have another order: then store the rows one by one. */
    if (store_count(restore->store, table) ||
        !store_load_table(restore->store, table, v, n))
        for (size_t i = 0; i < n; i++) {
            if (table == STORE_ALLOCS)
                store_put_alloc_record(restore->store, v[i]);
            else
                store_put(restore->store, table, v[i]);
        }
    return n;
}

int fsm_restore_end(struct fsm_restore *restore, struct nm_error *reterr)
{
    const void **v;
    int x = restore->failed;

    if (x == 0 && (!restore->end || restore->in.n))
        x = restore_fail(reterr, "the file is incomplete");
    if (x == 0) {
        store_clear(restore->store);
        store_begin(restore->store, NM_MAX(restore->index, 1));
        v = nm_realloc(NULL, restore->n + 1, sizeof *v);
        for (size_t i = 0; i < restore->n;)
            i += restore_store_table(restore, i, v);
        assert(store_entry_index(restore->store)); /* the whole restore is one entry */
        free(v);
        for (int t = 0; t < STORE_TABLES; t++)
            store_set_index(restore->store, (enum store_table)t, restore->indexes[t]);
        store_end(restore->store);
    }
    fsm_restore_abort(restore);
    return x;
}
