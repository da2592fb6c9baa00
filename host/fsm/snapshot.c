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
 * Integers are little endian. Jobs are numbered from 1 in the order of the rows of
 * job_version and the JOB records; 0 means no job. An unknown table, from a newer
 * version, is an error: data is never dropped silently. */
#include <uthash.h>

#include "fsm/internal.h"

#define MAGIC "NMSNAP1\n"
#define MAGIC_LEN 8
/* For a job summary with more groups than this, the unused space of its arena does not
 * matter. */
#define SMALL_GROUPS_MAX 16u
#define RECORD_MAX (1u << 30)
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
    REC_PACKED
};

static void buf_put_u32(struct nm_buf *b, uint32_t v)
{
    uint8_t p[4] = { (uint8_t)v, (uint8_t)(v >> 8), (uint8_t)(v >> 16),
                     (uint8_t)(v >> 24) };

    nm_buf_put(b, p, sizeof p);
}

static void buf_put_u64(struct nm_buf *b, uint64_t v)
{
    buf_put_u32(b, (uint32_t)v);
    buf_put_u32(b, (uint32_t)(v >> 32));
}

static uint32_t read_u32(const uint8_t *p)
{
    return (uint32_t)p[0] | (uint32_t)p[1] << 8 | (uint32_t)p[2] << 16 |
           (uint32_t)p[3] << 24;
}

static uint64_t read_u64(const uint8_t *p)
{
    return read_u32(p) | (uint64_t)read_u32(p + 4) << 32;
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
};

struct fsm_snapshot *fsm_snapshot_begin(struct store *s, uint64_t index)
{
    struct fsm_snapshot *sn = nm_alloc(sizeof *sn);

    sn->state = store_snapshot_new(s);
    sn->index = index;
    sn->table = -1;
    nm_pack_save_begin(&sn->texts, store_string_pool(s));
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
                                              const struct nm_job *j)
{
    return &sn->jobs[nm_hash64(&j, sizeof j, 0) % JOB_PARTS];
}

static uint32_t snapshot_number_job(struct fsm_snapshot *sn, const struct nm_job *j)
{
    struct job_number *n = nm_alloc(sizeof *n), **of = snapshot_job_table(sn, j);

    n->job = j;
    n->number = ++sn->jobs_n;
    HASH_ADD_PTR(*of, job, n);
    return n->number;
}

static uint32_t snapshot_write_job(struct fsm_snapshot *sn, const struct nm_job *j,
                                   struct nm_buf *out)
{
    struct job_number *n, **of = snapshot_job_table(sn, j);

    if (!j)
        return 0;
    HASH_FIND_PTR(*of, &j, n);
    if (n)
        return n->number;
    nm_msgpack_encode(&nm_job_schema, j, &sn->payload);
    snapshot_write_record(sn, out, REC_JOB);
    return snapshot_number_job(sn, j);
}

static void snapshot_write_row(struct fsm_snapshot *sn, struct nm_buf *out, const void *o)
{
    enum store_table t = (enum store_table)sn->table;

    assert(!sn->payload.n);
    if (t == STORE_JOB_VERSIONS)
        snapshot_number_job(sn, o);
    fsm_encode_row(t, o, &sn->payload);
    snapshot_write_record(sn, out, REC_ROW);
    sn->rows++;
}

static void snapshot_write_alloc(struct fsm_snapshot *sn, struct nm_buf *out,
                                 const struct store_alloc *r)
{
    uint32_t number = snapshot_write_job(sn, r->job, out);

    assert(!sn->payload.n && !r->job == !number);
    nm_buf_clear(&sn->packed);
    store_alloc_save(r, &sn->texts, &sn->packed);
    if (sn->texts.texts.n) {
        nm_buf_put(&sn->payload, sn->texts.texts.p, sn->texts.texts.n);
        nm_buf_clear(&sn->texts.texts);
        snapshot_write_record(sn, out, REC_TEXTS);
    }
    buf_put_u32(&sn->payload, number);
    nm_buf_put(&sn->payload, sn->packed.p, sn->packed.n);
    snapshot_write_record(sn, out, REC_PACKED);
    sn->rows++;
}

static void snapshot_write_table(struct fsm_snapshot *sn, struct nm_buf *out)
{
    enum store_table t = (enum store_table)sn->table;

    buf_put_u64(&sn->payload, store_snapshot_index(sn->state, t));
    nm_buf_puts(&sn->payload, store_table_name(t));
    snapshot_write_record(sn, out, REC_TABLE);
    sn->it = store_snapshot_scan(sn->state, t);
    if (t == STORE_ALLOCS) {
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
        nm_buf_puts(out, MAGIC);
        buf_put_u64(out, sn->index);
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
    if (sn->table == STORE_ALLOCS) {
        o = store_next_alloc(&sn->it);
        if (o)
            snapshot_write_alloc(sn, out, o);
    } else {
        o = store_next(&sn->it);
        if (o)
            snapshot_write_row(sn, out, o);
    }
    if (o)
        return true;
    sn->in_table = false;
    return ++sn->table < STORE_TABLES;
}

int fsm_snapshot_next(struct fsm_snapshot *sn, struct nm_buf *out, size_t size_hint)
{
    size_t start = out->n;
    bool more = true;

    while (more && out->n - start < size_hint)
        more = snapshot_write_next(sn, out);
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
    struct job_number *n, *tmp;
    size_t remaining = END_ROWS;

    for (size_t i = 0; i < JOB_PARTS; i++)
        HASH_ITER(hh, sn->jobs[i], n, tmp)
        {
            HASH_DEL(sn->jobs[i], n);
            free(n);
            if (--remaining == 0)
                return false;
        }
    if (!store_snapshot_free_some(sn->state, remaining))
        return false;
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

struct row {
    enum store_table table;
    const void *obj; /* an allocation is a packed record */
};

struct fsm_restore {
    struct store *s;
    struct nm_buf in;
    bool header, end;
    uint64_t index, indexes[STORE_TABLES];
    int table;
    bool skips_table;
    uint64_t skipped_rows;
    struct row *rows;
    size_t n, cap;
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

struct fsm_restore *fsm_restore_new(struct store *s)
{
    struct fsm_restore *r = nm_alloc(sizeof *r);

    r->s = s;
    r->table = -1;
    nm_pack_load_begin(&r->texts, store_string_pool(s));
    return r;
}

void fsm_restore_set_untrusted(struct fsm_restore *r)
{
    r->untrusted = true;
}

static void pointers_add(void ***v, size_t *n, size_t *cap, void *p)
{
    if (*n == *cap) {
        *cap = *cap ? *cap * 2 : 64;
        *v = nm_realloc(*v, *cap, sizeof **v);
    }
    (*v)[(*n)++] = p;
}

static void restore_add_row(struct fsm_restore *r, const void *obj)
{
    assert(r->table >= 0 && obj && !r->end);
    if (r->n == r->cap) {
        r->cap = r->cap ? r->cap * 2 : 1024;
        r->rows = nm_realloc(r->rows, r->cap, sizeof *r->rows);
    }
    r->rows[r->n++] = (struct row){ (enum store_table)r->table, obj };
}

static int restore_fail(struct nm_error *e, const char *reason)
{
    return nm_fail(e, NM_ECORRUPT, "snapshot: %s", reason);
}

static int restore_read_table(struct fsm_restore *r, const uint8_t *p, size_t n,
                              struct nm_error *e)
{
    char name[64];

    if (n < 9 || n - 8 >= sizeof name)
        return restore_fail(e, "invalid table record");
    memcpy(name, p + 8, n - 8);
    name[n - 8] = '\0';
    r->table = store_table_find(name);
    r->skips_table = nm_streq(name, OBSOLETE_TABLE);
    if (r->skips_table)
        return 0;
    if (r->table < 0)
        return nm_fail(e, NM_ECORRUPT, "snapshot: unknown table '%s' (a newer version?)",
                       name);
    r->indexes[r->table] = read_u64(p);
    return 0;
}

static void *object_decode(const struct nomad_schema *schema, const uint8_t *p, size_t n,
                           struct nm_error *e)
{
    void *o = nm_make_(schema);

    if (nm_msgpack_decode_stored(schema, o, p, n, nm_arena_of(o), e) < 0) {
        nm_unref(o);
        return NULL;
    }
    return o;
}

/* Returns the row of the jobs table that is equal to job version `v`, or NULL. The jobs
 * table and the versions table have the same order, so each search continues where the
 * previous search stopped. */
static const struct nm_job *restore_find_job(struct fsm_restore *r,
                                             const struct nm_job *v)
{
    for (; r->next_job < r->n; r->next_job++) {
        const struct row *row = &r->rows[r->next_job];
        const struct nm_job *j = row->obj;
        int order;

        if (row->table == STORE_JOB_VERSIONS)
            break;
        if (row->table != STORE_JOBS)
            continue;
        order = strcmp(nm_s(j->namespace), nm_s(v->namespace));
        order = order ? order : strcmp(nm_s(j->id), nm_s(v->id));
        if (order >= 0)
            return !order && nm_equal(&nm_job_schema, j, v) ? j : NULL;
    }
    return NULL;
}

/* Makes a child job use as little memory as before the snapshot. The child shares its
 * groups with its parent or a sibling, which precede it. The job and its current version
 * are one object. Takes ownership of `j`. */
static void *restore_share_job(struct fsm_restore *r, struct nm_job *j)
{
    const struct nm_job *last = r->last_job, *shared = NULL;
    bool is_child = !nm_empty(j->parent_id);

    if (is_child && r->table == STORE_JOB_VERSIONS)
        shared = nm_ref(restore_find_job(r, j));
    else if (is_child && last &&
             (nm_streq(last->id, j->parent_id) ||
              nm_streq(last->parent_id, j->parent_id)))
        shared = job_copy_sharing(j, last);
    if (shared)
        nm_unref(j);
    r->last_job = shared ? shared : j;
    return (void *)(uintptr_t)r->last_job;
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

static int restore_read_row(struct fsm_restore *r, const uint8_t *p, size_t n,
                            struct nm_error *e)
{
    void *o;

    if (r->skips_table) {
        r->skipped_rows++;
        return 0;
    }
    if (r->table < 0)
        return restore_fail(e, "a row precedes its table");
    if (r->table == STORE_ALLOCS)
        return restore_fail(e, "invalid allocation record");
    o = object_decode(store_table_schema((enum store_table)r->table), p, n, e);
    if (!o)
        return -NM_ECORRUPT;
    if (r->table == STORE_JOBS || r->table == STORE_JOB_VERSIONS)
        o = restore_share_job(r, o);
    else if (row_is_of_child(r->table, o))
        o = row_take_compact(store_table_schema((enum store_table)r->table), o);
    restore_add_row(r, o);
    if (r->table == STORE_JOB_VERSIONS)
        pointers_add(&r->jobs, &r->jobs_n, &r->jobs_cap, o);
    return 0;
}

static int restore_read_job(struct fsm_restore *r, const uint8_t *p, size_t n,
                            struct nm_error *e)
{
    void *o = object_decode(&nm_job_schema, p, n, e);

    if (!o)
        return -NM_ECORRUPT;
    pointers_add(&r->extra, &r->extra_n, &r->extra_cap, o);
    pointers_add(&r->jobs, &r->jobs_n, &r->jobs_cap, o);
    return 0;
}

static int restore_read_alloc(struct fsm_restore *r, const uint8_t *p, size_t n,
                              struct nm_error *e)
{
    const struct store_alloc *rec;
    struct nm_alloc *a;
    uint32_t number;

    if (n < 4 || r->table != STORE_ALLOCS)
        return restore_fail(e, "invalid allocation record");
    number = read_u32(p);
    if (number > r->jobs_n)
        return restore_fail(e, "an allocation belongs to an unknown job");
    a = object_decode(&nm_alloc_schema, p + 4, n - 4, e);
    if (!a)
        return -NM_ECORRUPT;
    if (number) {
        assert(number <= r->jobs_n && r->jobs[number - 1]);
        a->job = r->jobs[number - 1];
        nm_arena_keep(nm_arena_of(a), nm_arena_of(a->job));
    }
    rec = store_alloc_make(r->s, a);
    store_alloc_pack(rec);
    nm_unref(a);
    restore_add_row(r, rec);
    return 0;
}

static int restore_read_packed(struct fsm_restore *r, const uint8_t *p, size_t n,
                               struct nm_error *e)
{
    const struct store_alloc *rec;
    uint32_t number = n < 4 ? UINT32_MAX : read_u32(p);

    if (r->table != STORE_ALLOCS || number > r->jobs_n)
        return restore_fail(e, "invalid allocation record");
    rec = store_alloc_load(r->s, &r->texts, !r->untrusted, p + 4, n - 4,
                           number ? r->jobs[number - 1] : NULL);
    if (!rec)
        return restore_fail(e, "an allocation cannot be read");
    restore_add_row(r, rec);
    return 0;
}

static int restore_read_end(struct fsm_restore *r, const uint8_t *p, size_t n,
                            struct nm_error *e)
{
    if (n != 12 || read_u64(p) != r->n + r->skipped_rows)
        return restore_fail(e, "rows are missing");
    if (read_u32(p + 8) != r->crc)
        return restore_fail(e, "checksum does not match");
    r->end = true;
    return 0;
}

static int restore_read_record(struct fsm_restore *r, int kind, const uint8_t *p,
                               size_t n, struct nm_error *e)
{
    switch (kind) {
    case REC_TABLE:
        return restore_read_table(r, p, n, e);
    case REC_ROW:
        return restore_read_row(r, p, n, e);
    case REC_JOB:
        return restore_read_job(r, p, n, e);
    case REC_ALLOC:
        return restore_read_alloc(r, p, n, e);
    case REC_SHAPE:
        return nm_pack_load_shape(&r->texts, &nm_alloc_schema, p, n) < 0
                   ? restore_fail(e, "invalid description of allocations")
                   : 0;
    case REC_TEXTS:
        return nm_pack_load_texts(&r->texts, p, n) < 0 ? restore_fail(e, "bad texts") : 0;
    case REC_PACKED:
        return restore_read_packed(r, p, n, e);
    case REC_END:
        return restore_read_end(r, p, n, e);
    default:
        return restore_fail(e, "unknown record");
    }
}

static int restore_read_header(struct fsm_restore *r, struct nm_error *e)
{
    if (memcmp(r->in.p, MAGIC, MAGIC_LEN) != 0)
        return restore_fail(e, "the file is not a snapshot of this program, or has "
                               "another version");
    r->index = read_u64(r->in.p + MAGIC_LEN);
    r->crc = nm_crc32c(0, r->in.p, MAGIC_LEN + 8);
    r->header = true;
    nm_buf_drop(&r->in, MAGIC_LEN + 8);
    return 0;
}

static int restore_read_all(struct fsm_restore *r, struct nm_error *e)
{
    size_t at = 0;
    int x = 0;

    if (!r->header) {
        if (r->in.n < MAGIC_LEN + 8)
            return 0;
        x = restore_read_header(r, e);
    }
    while (x == 0 && r->in.n - at >= 5) {
        const uint8_t *p = r->in.p + at;
        size_t n = read_u32(p + 1);

        if (r->end || n > RECORD_MAX)
            return restore_fail(e, r->end ? "the file contains data after its "
                                            "end"
                                          : "record too long");
        if (r->in.n - at - 5 < n)
            break;
        x = restore_read_record(r, p[0], p + 5, n, e);
        if (p[0] != REC_END)
            r->crc = nm_crc32c(r->crc, p, n + 5);
        at += n + 5;
    }
    assert(x != 0 || at <= r->in.n);
    if (x == 0)
        nm_buf_drop(&r->in, at);
    return x;
}

int fsm_restore_add(struct fsm_restore *r, const void *p, size_t n,
                    struct nm_error *reterr)
{
    if (r->failed)
        return r->failed;
    nm_buf_put(&r->in, p, n);
    r->failed = restore_read_all(r, reterr);
    return r->failed;
}

void fsm_restore_abort(struct fsm_restore *r)
{
    if (!r)
        return;
    for (size_t i = 0; i < r->n; i++) {
        if (r->rows[i].table == STORE_ALLOCS)
            store_alloc_unref(r->rows[i].obj);
        else
            nm_unref(r->rows[i].obj);
    }
    for (size_t i = 0; i < r->extra_n; i++)
        nm_unref(r->extra[i]);
    nm_pack_load_end(&r->texts);
    free(r->rows);
    free(r->jobs);
    free(r->extra);
    nm_buf_done(&r->in);
    free(r);
}

/* Stores the rows of one table, which are contiguous. Returns their number. */
static size_t restore_store_table(struct fsm_restore *r, size_t from, const void **v)
{
    enum store_table t = r->rows[from].table;
    size_t n = 0;

    while (from + n < r->n && r->rows[from + n].table == t) {
        v[n] = r->rows[from + n].obj;
        n++;
    }
    assert(n > 0);
    /* Data from outside can have another order: then store the rows one by one. */
    if (store_count(r->s, t) || !store_load_table(r->s, t, v, n))
        for (size_t i = 0; i < n; i++) {
            if (t == STORE_ALLOCS)
                store_put_alloc_record(r->s, v[i]);
            else
                store_put(r->s, t, v[i]);
        }
    return n;
}

int fsm_restore_end(struct fsm_restore *r, struct nm_error *reterr)
{
    const void **v;
    int x = r->failed;

    if (x == 0 && !r->end)
        x = restore_fail(reterr, "the file is incomplete");
    if (x == 0) {
        store_clear(r->s);
        store_begin(r->s, NM_MAX(r->index, 1));
        v = nm_realloc(NULL, r->n + 1, sizeof *v);
        for (size_t i = 0; i < r->n;)
            i += restore_store_table(r, i, v);
        assert(store_entry_index(r->s)); /* the whole restore is one entry */
        free(v);
        for (int t = 0; t < STORE_TABLES; t++)
            store_set_index(r->s, (enum store_table)t, r->indexes[t]);
        store_end(r->s);
    }
    fsm_restore_abort(r);
    return x;
}
