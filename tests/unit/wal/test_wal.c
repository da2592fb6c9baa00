/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the write-ahead log on a simulated disk: order, group commit, damaged files, and
 * a full disk. A random test restarts 400 logs after crashes during any file
 * operation. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "../../sim/simenv.c"
#include "base/logging/log.h"
#include "wal/wal.h"

struct fixture {
    struct sim *sim;
    struct sim_node *node;
    struct wal *w;
    struct wal_recovered rec;
    struct nm_error e;
    int calls, fatals;
    int order[4096];
    uint64_t segment_bytes;
};

struct written_call {
    struct fixture *f;
    int n;
};

static void fatal_error_count(void *arg, const char *what)
{
    (void)what;
    ((struct fixture *)arg)->fatals++;
}

static void fixture_init(struct fixture *f, uint64_t seed)
{
    memset(f, 0, sizeof *f);
    f->sim = sim_new(seed);
    f->node = sim_node_new(f->sim, 1);
    f->segment_bytes = 8192;
}

static int fixture_open(struct fixture *f)
{
    struct wal_options o = { .dir = "raft",
                             .segment_bytes = f->segment_bytes,
                             .fatal = fatal_error_count,
                             .arg = f };

    memset(&f->e, 0, sizeof f->e);
    return wal_open(&f->node->env, &o, &f->w, &f->rec, &f->e);
}

static void fixture_close(struct fixture *f)
{
    wal_recovered_done(&f->rec);
    wal_close(f->w);
    f->w = NULL;
}

static void fixture_done(struct fixture *f)
{
    fixture_close(f);
    sim_free(f->sim);
}

static void fixture_run(struct fixture *f)
{
    while (sim_step(f->sim, sim_time(f->sim) + NM_SECOND / 2))
        ;
}

static void on_written(void *arg, int r)
{
    struct written_call *c = arg;

    assert_int_equal(r, 0);
    c->f->order[c->f->calls++] = c->n;
    free(c);
}

static struct written_call *written_call_new(struct fixture *f, int n)
{
    struct written_call *c = nm_alloc(sizeof *c);

    c->f = f;
    c->n = n;
    return c;
}

static void fixture_append(struct fixture *f, uint64_t index, uint64_t term,
                           const char *text, int n)
{
    struct wal_entry e = { term, 1, strlen(text), text };

    wal_append(f->w, index, &e, 1, on_written, written_call_new(f, n));
}

static void check_entry(struct fixture *f, uint64_t index, uint64_t term,
                        const char *text)
{
    struct wal_entry *e;

    assert_true(index >= f->rec.first && index < f->rec.first + f->rec.n);
    e = &f->rec.entries[index - f->rec.first];
    assert_int_equal(e->term, term);
    assert_int_equal(e->type, 1);
    assert_int_equal(e->n, strlen(text));
    assert_memory_equal(e->bytes, text, e->n);
}

static void fixture_reopen(struct fixture *f)
{
    fixture_run(f);
    fixture_close(f);
    assert_int_equal(fixture_open(f), 0);
}

static void entries_are_read_back(void **state)
{
    struct fixture f;
    (void)state;

    fixture_init(&f, 1);
    assert_int_equal(fixture_open(&f), 0);
    assert_true(f.rec.fresh);
    assert_int_equal(f.rec.first, 1);
    fixture_append(&f, 1, 1, "one", 0);
    fixture_append(&f, 2, 1, "two", 1);
    fixture_append(&f, 3, 1, "", 2);
    assert_int_equal(f.calls, 0);
    fixture_reopen(&f);
    assert_int_equal(f.calls, 3);
    assert_false(f.rec.fresh);
    assert_int_equal(f.rec.n, 3);
    check_entry(&f, 1, 1, "one");
    check_entry(&f, 2, 1, "two");
    check_entry(&f, 3, 1, "");
    fixture_append(&f, 2, 7, "zwei", 3); /* replaces entries 2 and 3 */
    fixture_reopen(&f);
    assert_int_equal(f.rec.n, 2);
    check_entry(&f, 1, 1, "one");
    check_entry(&f, 2, 7, "zwei");
    fixture_done(&f);
}

static void entries_are_written_in_groups_and_in_order(void **state)
{
    struct fixture f;
    struct wal_stats st;
    (void)state;

    fixture_init(&f, 2);
    f.segment_bytes = 1 << 20;
    assert_int_equal(fixture_open(&f), 0);
    for (int i = 0; i < 1000; i++) {
        if (i == 500)
            wal_write_vote(f.w, 3, 4, on_written, written_call_new(&f, 2000));
        fixture_append(&f, (uint64_t)i + 1, 1, "some entry", i);
    }
    fixture_run(&f);
    assert_int_equal(f.calls, 1001);
    for (int i = 0; i < 500; i++)
        assert_int_equal(f.order[i], i);
    assert_int_equal(f.order[500], 2000);
    wal_get_stats(f.w, &st);
    assert_int_equal(st.entries, 1000);
    /* one for the first entry, and one each for the entries before and after the vote */
    assert_true(st.syncs <= 4);
    fixture_reopen(&f);
    assert_int_equal(f.rec.term, 3);
    assert_int_equal(f.rec.vote, 4);
    assert_int_equal(f.rec.n, 1000);
    fixture_done(&f);
}

static void log_is_split_into_segments(void **state)
{
    struct fixture f;
    struct wal_stats st;
    char text[300];
    (void)state;

    fixture_init(&f, 3);
    assert_int_equal(fixture_open(&f), 0);
    memset(text, 'x', sizeof text - 1);
    text[sizeof text - 1] = 0;
    for (uint64_t i = 1; i <= 200; i++) {
        fixture_append(&f, i, 1, text, (int)i);
        fixture_run(&f);
    }
    wal_get_stats(f.w, &st);
    assert_true(st.segments > 5);
    fixture_reopen(&f);
    assert_int_equal(f.rec.n, 200);
    assert_int_equal(f.rec.first, 1);
    fixture_done(&f);
}

static void check_large_entry(struct fixture *f)
{
    char *big = nm_alloc(100001);

    memset(big, 'b', 100000);
    fixture_append(f, 1, 1, big, 0); /* larger than a segment */
    fixture_append(f, 2, 1, "small", 1);
    fixture_reopen(f);
    check_entry(f, 1, 1, big);
    check_entry(f, 2, 1, "small");
    free(big);
}

static void entry_can_be_larger_than_a_segment(void **state)
{
    struct fixture f;
    (void)state;

    fixture_init(&f, 4);
    assert_int_equal(fixture_open(&f), 0);
    check_large_entry(&f);
    fixture_done(&f);
}

/* Truncates the last batch at every byte: the log can always be opened, and contains no
 * partial entry. */
static void truncated_batch_is_dropped(void **state)
{
    struct fixture f;
    struct sim_disk *d;
    size_t n, last = 0;
    uint8_t *p;
    (void)state;

    fixture_init(&f, 5);
    assert_int_equal(fixture_open(&f), 0);
    fixture_append(&f, 1, 1, "the first entry", 0);
    fixture_run(&f);
    fixture_append(&f, 2, 1, "the second entry, which is torn", 1);
    fixture_run(&f);
    fixture_close(&f);
    d = sim_disk_copy(f.node);
    p = sim_file(f.node, "raft/log-0000000000000001", &n);
    for (size_t i = 0; i < n; i++)
        if (p[i])
            last = i;
    for (size_t cut = 1024; cut <= last; cut++) {
        sim_disk_set(f.node, d);
        p = sim_file(f.node, "raft/log-0000000000000001", &n);
        memset(p + cut, 0, n - cut);
        assert_int_equal(fixture_open(&f), 0);
        assert_int_equal(f.rec.n, 1);
        check_entry(&f, 1, 1, "the first entry");
        fixture_append(&f, 2, 2, "again", 0);
        fixture_reopen(&f);
        check_entry(&f, 2, 2, "again");
        fixture_close(&f);
    }
    sim_disk_free(d);
    sim_free(f.sim);
}

/* Changes each byte: the log is rejected or lacks only the last batch, but never contains
 * wrong data. */
static void changed_bytes_are_detected(void **state)
{
    struct fixture f;
    struct sim_disk *d;
    size_t n, refused = 0, cut = 0;
    uint8_t *p;
    (void)state;

    fixture_init(&f, 6);
    f.segment_bytes = 4096;
    assert_int_equal(fixture_open(&f), 0);
    for (uint64_t i = 1; i <= 9; i++) {
        fixture_append(&f, i, 1, "an entry of some length", 0);
        fixture_run(&f);
    }
    fixture_close(&f);
    d = sim_disk_copy(f.node);
    for (int seg = 1; seg <= 2; seg++) {
        char path[64];

        snprintf(path, sizeof path, "raft/log-%016x", seg);
        sim_file(f.node, path, &n);
        for (size_t i = 0; i < n; i++) {
            int r;

            sim_disk_set(f.node, d);
            p = sim_file(f.node, path, &n);
            p[i] ^= 0x10;
            r = fixture_open(&f);
            if (r < 0) {
                assert_int_equal(r, -NM_ECORRUPT);
                assert_true(strlen(f.e.file) > 0);
                refused++;
                continue;
            }
            assert_true(f.rec.n >= 8);
            cut += f.rec.n == 8;
            for (uint64_t k = 1; k <= f.rec.n; k++)
                check_entry(&f, k, 1, "an entry of some length");
            fixture_close(&f);
        }
    }
    assert_true(refused > 300);
    assert_true(cut > 0);
    sim_disk_free(d);
    sim_free(f.sim);
}

static void vote_survives_one_damaged_copy(void **state)
{
    struct fixture f;
    uint8_t *p;
    size_t n;
    (void)state;

    fixture_init(&f, 7);
    assert_int_equal(fixture_open(&f), 0);
    assert_int_equal(wal_write_vote_blocking(f.w, 5, 9), 0);
    for (int slot = 0; slot < 2; slot++) {
        fixture_reopen(&f);
        p = sim_file(f.node, "raft/meta", &n);
        p[slot * 512 + 33] ^= 1;
        fixture_reopen(&f);
        assert_int_equal(f.rec.term, 5);
        assert_int_equal(f.rec.vote, 9);
    }
    p = sim_file(f.node, "raft/meta", &n);
    p[33] ^= 1;
    p[512 + 33] ^= 1;
    fixture_close(&f);
    assert_int_equal(fixture_open(&f), -NM_ECORRUPT);
    sim_free(f.sim);
}

static void on_snapshot_done(void *arg, int r)
{
    *(int *)arg = r;
}

static int snapshot_write(struct fixture *f, uint64_t index, uint64_t term, size_t bytes)
{
    struct wal_writer *s = wal_snapshot_begin(f->w, index, term, "meta", 4);
    uint8_t *data = nm_alloc(bytes + 1);
    int r = 1;

    memset(data, 's', bytes);
    wal_snapshot_write(s, data, bytes, on_snapshot_done, &r);
    fixture_run(f);
    free(data);
    assert_int_equal(r, 0);
    r = 1;
    wal_snapshot_end(s, on_snapshot_done, &r);
    fixture_run(f);
    return r;
}

static void snapshot_and_compacted_log_are_read_back(void **state)
{
    struct fixture f;
    struct wal_reader *r;
    struct wal_snapshot info;
    const void *p;
    size_t total = 0;
    int64_t n;
    (void)state;

    fixture_init(&f, 8);
    assert_int_equal(fixture_open(&f), 0);
    for (uint64_t i = 1; i <= 50; i++) {
        fixture_append(&f, i, 2, "0123456789012345678901234567890123456789", 0);
        fixture_run(&f);
    }
    assert_int_equal(snapshot_write(&f, 40, 2, 3 << 20), 0);
    wal_compact(f.w, 30, on_written, written_call_new(&f, 0));
    fixture_reopen(&f);
    assert_int_equal(f.rec.snapshot.index, 40);
    assert_int_equal(f.rec.snapshot.meta_n, 4);
    assert_true(f.rec.first > 1 && f.rec.first <= 31);
    assert_int_equal(f.rec.first + f.rec.n, 51);
    assert_int_equal(wal_snapshot_open(f.w, 0, 0, &r, &info, NM_UNREAD), 0);
    assert_memory_equal(info.meta, "meta", 4);
    while ((n = wal_snapshot_read(r, &p, NM_UNREAD)) > 0)
        total += (size_t)n;
    assert_int_equal(n, 0);
    assert_int_equal(total, 3 << 20);
    wal_snapshot_close(r);
    fixture_done(&f);
}

/* Copies a snapshot to another server whose log has other entries. */
static void received_snapshot_replaces_the_log(void **state)
{
    struct fixture a, b;
    struct wal_reader *r;
    struct wal_snapshot info;
    struct wal_writer *s;
    uint8_t raw[10000];
    uint64_t at = 0;
    int64_t n;
    int res = 1;
    (void)state;

    fixture_init(&a, 9);
    fixture_init(&b, 10);
    assert_int_equal(fixture_open(&a), 0);
    assert_int_equal(fixture_open(&b), 0);
    fixture_append(&a, 1, 1, "x", 0);
    fixture_append(&b, 1, 1, "y", 0);
    fixture_append(&b, 2, 1, "z", 0);
    fixture_run(&a);
    fixture_run(&b);
    assert_int_equal(snapshot_write(&a, 70, 3, 50000), 0);
    assert_int_equal(wal_snapshot_open(a.w, 70, 3, &r, &info, NM_UNREAD), 0);
    s = wal_receive_begin(b.w, 70, 3, info.bytes);
    while ((n = wal_snapshot_read_raw(r, at, raw, sizeof raw)) > 0) {
        wal_receive_write(s, raw, (size_t)n, on_snapshot_done, &res);
        at += (uint64_t)n;
        fixture_run(&b);
    }
    assert_int_equal(at, info.bytes);
    wal_snapshot_close(r);
    wal_receive_finish(s, on_snapshot_done, &res);
    fixture_run(&b);
    assert_int_equal(res, 0);
    wal_install_snapshot(b.w, 70, 3, on_snapshot_done, &res);
    fixture_append(&b, 71, 3, "after", 0);
    fixture_reopen(&b);
    assert_int_equal(b.rec.snapshot.index, 70);
    assert_int_equal(b.rec.first, 71);
    assert_int_equal(b.rec.n, 1);
    check_entry(&b, 71, 3, "after");
    fixture_done(&a);
    fixture_done(&b);
}

static void damaged_snapshot_is_rejected(void **state)
{
    struct fixture a, b;
    struct wal_reader *r;
    struct wal_snapshot info;
    uint8_t *raw;
    (void)state;

    fixture_init(&a, 11);
    fixture_init(&b, 12);
    assert_int_equal(fixture_open(&a), 0);
    assert_int_equal(fixture_open(&b), 0);
    assert_int_equal(snapshot_write(&a, 5, 1, 600), 0);
    assert_int_equal(wal_snapshot_open(a.w, 5, 1, &r, &info, NM_UNREAD), 0);
    raw = nm_alloc(info.bytes);
    assert_int_equal(wal_snapshot_read_raw(r, 0, raw, info.bytes), info.bytes);
    wal_snapshot_close(r);
    for (size_t i = 0; i < info.bytes; i++) {
        struct wal_writer *s = wal_receive_begin(b.w, 5, 1, info.bytes);
        int res = 1;

        raw[i] ^= 4;
        wal_receive_write(s, raw, info.bytes, on_snapshot_done, &res);
        fixture_run(&b);
        wal_receive_finish(s, on_snapshot_done, &res);
        fixture_run(&b);
        assert_int_equal(res, -NM_ECORRUPT);
        raw[i] ^= 4;
    }
    free(raw);
    fixture_done(&a);
    fixture_done(&b);
}

static void writes_continue_when_the_disk_has_space(void **state)
{
    struct fixture f;
    int before;
    (void)state;

    fixture_init(&f, 13);
    assert_int_equal(fixture_open(&f), 0);
    f.node->space = 20000;
    for (uint64_t i = 1; i <= 100; i++)
        fixture_append(
            &f, i, 1,
            "0123456789012345678901234567890123456789012345678901234567890123456", 0);
    fixture_run(&f);
    for (uint64_t i = 101; i <= 200; i++) {
        fixture_append(
            &f, i, 1,
            "0123456789012345678901234567890123456789012345678901234567890123456", 0);
        fixture_run(&f);
    }
    assert_true(wal_is_full(f.w));
    before = f.calls;
    assert_true(before < 200);
    f.node->space = 0;
    sim_step(f.sim, sim_time(f.sim) + 2 * NM_SECOND);
    fixture_run(&f);
    assert_int_equal(f.calls, 200);
    assert_false(wal_is_full(f.w));
    fixture_reopen(&f);
    assert_int_equal(f.rec.n, 200);
    assert_int_equal(f.fatals, 0);
    fixture_done(&f);
}

static void on_unexpected_call(void *arg, int r)
{
    (void)arg;
    (void)r;
    fail_msg("called back after a failed write");
}

/* A log whose file was overwritten with zeros is not treated as a new one. */
static void overwritten_log_is_not_a_new_one(void **state)
{
    struct wal_entry e = { 1, 1, 3, "abc" };
    struct fixture f;
    uint8_t *p;
    size_t n;

    (void)state;
    fixture_init(&f, 15);
    assert_int_equal(fixture_open(&f), 0);
    wal_append(f.w, 1, &e, 1, NULL, NULL);
    fixture_run(&f);
    fixture_close(&f);
    p = sim_file(f.node, "raft/log-0000000000000001", &n);
    memset(p, 0, n);
    assert_int_equal(fixture_open(&f), -NM_ECORRUPT);
    sim_free(f.sim);
}

static void io_error_is_fatal(void **state)
{
    (void)state;
    for (int at = 0; at < 8; at++) {
        struct fixture f;
        struct wal_entry e = { 1, 1, 3, "abc" };

        fixture_init(&f, 14);
        assert_int_equal(fixture_open(&f), 0);
        f.node->eio_in = at;
        wal_append(f.w, 1, &e, 1, NULL, NULL);
        fixture_run(&f);
        if (f.fatals)
            wal_append(f.w, 2, &e, 1, on_unexpected_call, NULL);
        fixture_run(&f);
        assert_true(f.fatals == 1 || f.node->eio_in >= 0);
        fixture_done(&f);
    }
}

/* ---- random operations and crashes: rules [W1] and [W3] ---------------------------- */
struct model {
    struct fixture f;
    uint64_t acked, acked_term; /* all entries up to this index must be durable */
    /* the term of the last entry that was written at each index */
    uint64_t terms[4000];
    uint64_t snap, snap_done, last;
    uint64_t vote_term; /* the vote that must be durable */
    uint64_t next_term;
    struct wal_writer *s;
    uint64_t making;
    struct nm_arena *a; /* owns the calls that a crash can cancel */
};

struct model_call {
    struct model *m;
    uint64_t index, term;
};

static void model_on_appended(void *arg, int r)
{
    struct model_call *c = arg;

    assert_int_equal(r, 0);
    if (c->index <= c->m->last && c->m->terms[c->index] == c->term &&
        c->index > c->m->acked)
        c->m->acked = c->index;
}

static void model_on_vote(void *arg, int r)
{
    struct model_call *c = arg;

    assert_int_equal(r, 0);
    c->m->vote_term = c->term;
}

static void model_on_snapshot_done(void *arg, int r)
{
    struct model *m = arg;

    m->s = NULL;
    if (r == 0)
        m->snap_done = m->making;
}

static void model_on_snapshot_written(void *arg, int r)
{
    struct model *m = arg;

    assert_int_equal(r, 0);
    wal_snapshot_end(m->s, model_on_snapshot_done, m);
}

static struct model_call *model_call_new(struct model *m, uint64_t index, uint64_t term)
{
    struct model_call *c = NM_GET(m->a, struct model_call);

    *c = (struct model_call){ m, index, term };
    return c;
}

static void model_do_random_operation(struct model *m)
{
    struct sim *s = m->f.sim;
    uint8_t data[700];
    int64_t what = sim_between(s, 0, 99);

    if (what < 80 && m->last < 3000) {
        uint64_t from = m->last + 1;
        struct wal_entry e[4];
        size_t n = (size_t)sim_between(s, 1, 4);

        if (what < 10 && m->last > m->acked && m->last > m->snap)
            from = (uint64_t)sim_between(s, (int64_t)NM_MAX(m->acked, m->snap) + 1,
                                         (int64_t)m->last);
        m->next_term += what < 10;
        for (size_t i = 0; i < n; i++) {
            size_t len = (size_t)sim_between(s, 8, sizeof data);

            memset(data, (int)(from + i), sizeof data);
            e[i] = (struct wal_entry){ m->next_term, 1, len, data };
            m->terms[from + i] = m->next_term;
        }
        m->last = from + n - 1;
        wal_append(m->f.w, from, e, n, NULL, NULL);
        wal_append(m->f.w, m->last + 1, e, 1, model_on_appended,
                   model_call_new(m, m->last + 1, m->next_term));
        m->terms[++m->last] = m->next_term;
    } else if (what < 90) {
        m->next_term++;
        wal_write_vote(m->f.w, m->next_term, 1, model_on_vote,
                       model_call_new(m, 0, m->next_term));
    } else if (what < 95 && !m->s && m->acked > m->snap_done && m->acked > m->snap) {
        m->making = m->snap = m->acked;
        m->s = wal_snapshot_begin(m->f.w, m->making, m->terms[m->making], "m", 1);
        wal_snapshot_write(m->s, data, 1 + m->making % sizeof data,
                           model_on_snapshot_written, m);
    } else if (m->snap_done > 5) {
        wal_compact(m->f.w, m->snap_done - 5, NULL, NULL);
    }
}

static void model_check_recovered(struct model *m)
{
    struct wal_recovered *r = &m->f.rec;
    uint64_t last = r->first + r->n - 1;

    assert_true(last >= m->acked);
    assert_true(r->term >= m->vote_term);
    assert_true(r->snapshot.index >= m->snap_done);
    assert_true(r->first <= r->snapshot.index + 1);
    for (uint64_t i = NM_MAX(r->first, r->snapshot.index + 1); i <= m->acked; i++)
        assert_int_equal(r->entries[i - r->first].term, m->terms[i]);
    for (uint64_t i = r->first; i <= last; i++)
        m->terms[i] = r->entries[i - r->first].term;
    m->last = last;
    m->acked = last;
    m->snap = m->snap_done = r->snapshot.index;
    m->next_term = NM_MAX(m->next_term, r->term) + 1;
}

static void check_random_crashes(uint64_t seed, uint64_t segment_bytes)
{
    struct model m = { .next_term = 1, .a = nm_arena_new() };
    int lives = 0;

    fixture_init(&m.f, seed);
    m.f.segment_bytes = segment_bytes;
    while (lives < 12) {
        int r = fixture_open(&m.f);

        if (r < 0 && !m.f.node->dead)
            fail_msg("seed %llu: refused: %s %s", (unsigned long long)seed, m.f.e.file,
                     m.f.e.what);
        if (r == 0) {
            model_check_recovered(&m);
            wal_recovered_done(&m.f.rec);
            m.f.node->crash_in = sim_between(m.f.sim, 0, 150);
            while (!m.f.node->dead) {
                model_do_random_operation(&m);
                for (int64_t k = sim_between(m.f.sim, 0, 6); k > 0 && !m.f.node->dead;
                     k--)
                    sim_step(m.f.sim, sim_time(m.f.sim) + NM_MILLISECOND);
            }
            wal_snapshot_abort(m.s);
            m.s = NULL;
            wal_close(m.f.w);
        }
        sim_node_crash(m.f.node);
        lives++;
        if (sim_chance(m.f.sim, 0.3)) /* the next crash happens during the recovery */
            m.f.node->crash_in = sim_between(m.f.sim, 0, 40);
    }
    sim_free(m.f.sim);
    nm_arena_free(m.a);
}

static void acknowledged_writes_survive_crashes(void **state)
{
    const char *more = getenv("WAL_SEEDS");
    uint64_t n = more ? strtoull(more, NULL, 10) : 400;
    (void)state;

    for (uint64_t seed = 1; seed <= n; seed++)
        check_random_crashes(seed, 4096u << (seed % 3));
    /* Only a larger segment gets zeros ahead of its batches. */
    for (uint64_t seed = 1; seed <= n / 8; seed++)
        check_random_crashes(seed, 512u << 10);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(entries_are_read_back),
        cmocka_unit_test(entries_are_written_in_groups_and_in_order),
        cmocka_unit_test(log_is_split_into_segments),
        cmocka_unit_test(entry_can_be_larger_than_a_segment),
        cmocka_unit_test(truncated_batch_is_dropped),
        cmocka_unit_test(changed_bytes_are_detected),
        cmocka_unit_test(vote_survives_one_damaged_copy),
        cmocka_unit_test(snapshot_and_compacted_log_are_read_back),
        cmocka_unit_test(received_snapshot_replaces_the_log),
        cmocka_unit_test(damaged_snapshot_is_rejected),
        cmocka_unit_test(writes_continue_when_the_disk_has_space),
        cmocka_unit_test(io_error_is_fatal),
        cmocka_unit_test(overwritten_log_is_not_a_new_one),
        cmocka_unit_test(acknowledged_writes_survive_crashes),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
