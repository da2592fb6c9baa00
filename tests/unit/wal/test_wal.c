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
#include "wal/format.h"
#include "wal/wal.h"

struct fixture {
    struct sim *sim;
    struct sim_node *node;
    struct wal *wal;
    struct wal_recovered rec;
    struct nm_error e;
    int calls, fatals;
    int order[4096];
    uint64_t segment_bytes;
};

struct written_call {
    struct fixture *fixture;
    int n;
};

static void fatal_error_count(void *arg, const char *what)
{
    (void)what;
    ((struct fixture *)arg)->fatals++;
}

static void fixture_init(struct fixture *fixture, uint64_t seed)
{
    memset(fixture, 0, sizeof *fixture);
    fixture->sim = sim_new(seed);
    fixture->node = sim_node_new(fixture->sim, 1);
    fixture->segment_bytes = 8192;
}

static int fixture_open(struct fixture *fixture)
{
    struct wal_options options = { .dir = "raft",
                                   .segment_bytes = fixture->segment_bytes,
                                   .fatal = fatal_error_count,
                                   .arg = fixture };

    memset(&fixture->e, 0, sizeof fixture->e);
    return wal_open(&fixture->node->env, &options, &fixture->wal, &fixture->rec,
                    &fixture->e);
}

static void fixture_close(struct fixture *fixture)
{
    wal_recovered_done(&fixture->rec);
    wal_close(fixture->wal);
    fixture->wal = NULL;
}

static void fixture_done(struct fixture *fixture)
{
    fixture_close(fixture);
    sim_free(fixture->sim);
}

static void fixture_run(struct fixture *fixture)
{
    while (sim_step(fixture->sim, sim_time(fixture->sim) + NM_SECOND / 2))
        ;
}

static void on_written(void *arg, int result)
{
    struct written_call *call = arg;

    assert_int_equal(result, 0);
    call->fixture->order[call->fixture->calls++] = call->n;
    free(call);
}

static struct written_call *written_call_new(struct fixture *fixture, int n)
{
    struct written_call *call = nm_alloc(sizeof *call);

    call->fixture = fixture;
    call->n = n;
    return call;
}

static void fixture_append(struct fixture *fixture, uint64_t index, uint64_t term,
                           const char *text, int n)
{
    struct wal_entry entry = { term, 1, strlen(text), text };

    wal_append(fixture->wal, index, &entry, 1, on_written, written_call_new(fixture, n));
}

static void check_entry(struct fixture *fixture, uint64_t index, uint64_t term,
                        const char *text)
{
    struct wal_entry *entry;

    assert_true(index >= fixture->rec.first &&
                index < fixture->rec.first + fixture->rec.n);
    entry = &fixture->rec.entries[index - fixture->rec.first];
    assert_int_equal(entry->term, term);
    assert_int_equal(entry->type, 1);
    assert_int_equal(entry->n, strlen(text));
    assert_memory_equal(entry->bytes, text, entry->n);
}

static void fixture_reopen(struct fixture *fixture)
{
    fixture_run(fixture);
    fixture_close(fixture);
    assert_int_equal(fixture_open(fixture), 0);
}

static void entries_are_read_back(void **state)
{
    struct fixture fixture;
    (void)state;

    fixture_init(&fixture, 1);
    assert_int_equal(fixture_open(&fixture), 0);
    assert_true(fixture.rec.fresh);
    assert_int_equal(fixture.rec.first, 1);
    fixture_append(&fixture, 1, 1, "one", 0);
    fixture_append(&fixture, 2, 1, "two", 1);
    fixture_append(&fixture, 3, 1, "", 2);
    assert_int_equal(fixture.calls, 0);
    fixture_reopen(&fixture);
    assert_int_equal(fixture.calls, 3);
    assert_false(fixture.rec.fresh);
    assert_int_equal(fixture.rec.n, 3);
    check_entry(&fixture, 1, 1, "one");
    check_entry(&fixture, 2, 1, "two");
    check_entry(&fixture, 3, 1, "");
    fixture_append(&fixture, 2, 7, "zwei", 3); /* replaces entries 2 and 3 */
    fixture_reopen(&fixture);
    assert_int_equal(fixture.rec.n, 2);
    check_entry(&fixture, 1, 1, "one");
    check_entry(&fixture, 2, 7, "zwei");
    fixture_done(&fixture);
}

static void entries_are_written_in_groups_and_in_order(void **state)
{
    struct fixture fixture;
    struct wal_stats st;
    (void)state;

    fixture_init(&fixture, 2);
    fixture.segment_bytes = 1 << 20;
    assert_int_equal(fixture_open(&fixture), 0);
    for (int i = 0; i < 1000; i++) {
        if (i == 500)
            wal_write_vote(fixture.wal, 3, 4, on_written,
                           written_call_new(&fixture, 2000));
        fixture_append(&fixture, (uint64_t)i + 1, 1, "some entry", i);
    }
    fixture_run(&fixture);
    assert_int_equal(fixture.calls, 1001);
    for (int i = 0; i < 500; i++)
        assert_int_equal(fixture.order[i], i);
    assert_int_equal(fixture.order[500], 2000);
    wal_get_stats(fixture.wal, &st);
    assert_int_equal(st.entries, 1000);
    /* one for the first entry, and one each for the entries before and after the vote */
    assert_true(st.syncs <= 4);
    fixture_reopen(&fixture);
    assert_int_equal(fixture.rec.term, 3);
    assert_int_equal(fixture.rec.vote, 4);
    assert_int_equal(fixture.rec.n, 1000);
    fixture_done(&fixture);
}

static void log_is_split_into_segments(void **state)
{
    struct fixture fixture;
    struct wal_stats st;
    char text[300];
    (void)state;

    fixture_init(&fixture, 3);
    assert_int_equal(fixture_open(&fixture), 0);
    memset(text, 'x', sizeof text - 1);
    text[sizeof text - 1] = 0;
    for (uint64_t i = 1; i <= 200; i++) {
        fixture_append(&fixture, i, 1, text, (int)i);
        fixture_run(&fixture);
    }
    wal_get_stats(fixture.wal, &st);
    assert_true(st.segments > 5);
    fixture_reopen(&fixture);
    assert_int_equal(fixture.rec.n, 200);
    assert_int_equal(fixture.rec.first, 1);
    fixture_done(&fixture);
}

static void check_large_entry(struct fixture *fixture)
{
    char *big = nm_alloc(100001);

    memset(big, 'b', 100000);
    fixture_append(fixture, 1, 1, big, 0); /* larger than a segment */
    fixture_append(fixture, 2, 1, "small", 1);
    fixture_reopen(fixture);
    check_entry(fixture, 1, 1, big);
    check_entry(fixture, 2, 1, "small");
    free(big);
}

static void entry_can_be_larger_than_a_segment(void **state)
{
    struct fixture fixture;
    (void)state;

    fixture_init(&fixture, 4);
    assert_int_equal(fixture_open(&fixture), 0);
    check_large_entry(&fixture);
    fixture_done(&fixture);
}

/* Truncates the last batch at every byte: the log can always be opened, and contains no
 * partial entry. */
static void truncated_batch_is_dropped(void **state)
{
    struct fixture fixture;
    struct sim_disk *disk;
    size_t n, last = 0;
    uint8_t *p;
    (void)state;

    fixture_init(&fixture, 5);
    assert_int_equal(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 1, "the first entry", 0);
    fixture_run(&fixture);
    fixture_append(&fixture, 2, 1, "the second entry, which is torn", 1);
    fixture_run(&fixture);
    fixture_close(&fixture);
    disk = sim_disk_copy(fixture.node);
    p = sim_file(fixture.node, "raft/log-0000000000000001", &n);
    for (size_t i = 0; i < n; i++)
        if (p[i])
            last = i;
    for (size_t cut = 1024; cut <= last; cut++) {
        sim_disk_set(fixture.node, disk);
        p = sim_file(fixture.node, "raft/log-0000000000000001", &n);
        memset(p + cut, 0, n - cut);
        assert_int_equal(fixture_open(&fixture), 0);
        assert_int_equal(fixture.rec.n, 1);
        check_entry(&fixture, 1, 1, "the first entry");
        fixture_append(&fixture, 2, 2, "again", 0);
        fixture_reopen(&fixture);
        check_entry(&fixture, 2, 2, "again");
        fixture_close(&fixture);
    }
    sim_disk_free(disk);
    sim_free(fixture.sim);
}

/* Changes each byte: the log is rejected or lacks only the last batch, but never contains
 * wrong data. */
static void changed_bytes_are_detected(void **state)
{
    struct fixture fixture;
    struct sim_disk *disk;
    size_t n, refused = 0, cut = 0;
    uint8_t *p;
    (void)state;

    fixture_init(&fixture, 6);
    fixture.segment_bytes = 4096;
    assert_int_equal(fixture_open(&fixture), 0);
    for (uint64_t i = 1; i <= 9; i++) {
        fixture_append(&fixture, i, 1, "an entry of some length", 0);
        fixture_run(&fixture);
    }
    fixture_close(&fixture);
    disk = sim_disk_copy(fixture.node);
    for (int seg = 1; seg <= 2; seg++) {
        char path[64];

        snprintf(path, sizeof path, "raft/log-%016x", seg);
        sim_file(fixture.node, path, &n);
        for (size_t i = 0; i < n; i++) {
            int r;

            sim_disk_set(fixture.node, disk);
            p = sim_file(fixture.node, path, &n);
            p[i] ^= 0x10;
            r = fixture_open(&fixture);
            if (r < 0) {
                assert_int_equal(r, -NM_ECORRUPT);
                assert_true(strlen(fixture.e.file) > 0);
                refused++;
                continue;
            }
            assert_true(fixture.rec.n >= 8);
            cut += fixture.rec.n == 8;
            for (uint64_t k = 1; k <= fixture.rec.n; k++)
                check_entry(&fixture, k, 1, "an entry of some length");
            fixture_close(&fixture);
        }
    }
    assert_true(refused > 300);
    assert_true(cut > 0);
    sim_disk_free(disk);
    sim_free(fixture.sim);
}

static void vote_survives_one_damaged_copy(void **state)
{
    struct fixture fixture;
    uint8_t *p;
    size_t n;
    (void)state;

    fixture_init(&fixture, 7);
    assert_int_equal(fixture_open(&fixture), 0);
    assert_int_equal(wal_write_vote_blocking(fixture.wal, 5, 9), 0);
    for (int slot = 0; slot < 2; slot++) {
        fixture_reopen(&fixture);
        p = sim_file(fixture.node, "raft/meta", &n);
        p[slot * 512 + 33] ^= 1;
        fixture_reopen(&fixture);
        assert_int_equal(fixture.rec.term, 5);
        assert_int_equal(fixture.rec.vote, 9);
    }
    p = sim_file(fixture.node, "raft/meta", &n);
    p[33] ^= 1;
    p[512 + 33] ^= 1;
    fixture_close(&fixture);
    assert_int_equal(fixture_open(&fixture), -NM_ECORRUPT);
    sim_free(fixture.sim);
}

static void on_snapshot_done(void *arg, int result)
{
    *(int *)arg = result;
}

static int snapshot_write(struct fixture *fixture, uint64_t index, uint64_t term,
                          size_t bytes)
{
    struct wal_writer *writer = wal_snapshot_begin(fixture->wal, index, term, "meta", 4);
    uint8_t *data = nm_alloc(bytes + 1);
    int r = 1;

    memset(data, 's', bytes);
    wal_snapshot_write(writer, data, bytes, on_snapshot_done, &r);
    fixture_run(fixture);
    free(data);
    assert_int_equal(r, 0);
    r = 1;
    wal_snapshot_end(writer, on_snapshot_done, &r);
    fixture_run(fixture);
    return r;
}

static void snapshot_and_compacted_log_are_read_back(void **state)
{
    struct fixture fixture;
    struct wal_reader *reader;
    struct wal_snapshot info;
    const void *p;
    size_t total = 0;
    int64_t n;
    (void)state;

    fixture_init(&fixture, 8);
    assert_int_equal(fixture_open(&fixture), 0);
    for (uint64_t i = 1; i <= 50; i++) {
        fixture_append(&fixture, i, 2, "0123456789012345678901234567890123456789", 0);
        fixture_run(&fixture);
    }
    assert_int_equal(snapshot_write(&fixture, 40, 2, 3 << 20), 0);
    wal_compact(fixture.wal, 30, on_written, written_call_new(&fixture, 0));
    fixture_reopen(&fixture);
    assert_int_equal(fixture.rec.snapshot.index, 40);
    assert_int_equal(fixture.rec.snapshot.meta_n, 4);
    assert_true(fixture.rec.first > 1 && fixture.rec.first <= 31);
    assert_int_equal(fixture.rec.first + fixture.rec.n, 51);
    assert_int_equal(wal_snapshot_open(fixture.wal, 0, 0, &reader, &info, NM_UNREAD), 0);
    assert_memory_equal(info.meta, "meta", 4);
    while ((n = wal_snapshot_read(reader, &p, NM_UNREAD)) > 0)
        total += (size_t)n;
    assert_int_equal(n, 0);
    assert_int_equal(total, 3 << 20);
    wal_snapshot_close(reader);
    fixture_done(&fixture);
}

/* Copies a snapshot to another server whose log has other entries. */
static void received_snapshot_replaces_the_log(void **state)
{
    struct fixture a, b;
    struct wal_reader *reader;
    struct wal_snapshot info;
    struct wal_writer *writer;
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
    assert_int_equal(wal_snapshot_open(a.wal, 70, 3, &reader, &info, NM_UNREAD), 0);
    writer = wal_receive_begin(b.wal, 70, 3, info.bytes);
    while ((n = wal_snapshot_read_raw(reader, at, raw, sizeof raw)) > 0) {
        wal_receive_write(writer, raw, (size_t)n, on_snapshot_done, &res);
        at += (uint64_t)n;
        fixture_run(&b);
    }
    assert_int_equal(at, info.bytes);
    wal_snapshot_close(reader);
    wal_receive_finish(writer, on_snapshot_done, &res);
    fixture_run(&b);
    assert_int_equal(res, 0);
    wal_install_snapshot(b.wal, 70, 3, on_snapshot_done, &res);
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
    struct wal_reader *reader;
    struct wal_snapshot info;
    uint8_t *raw;
    (void)state;

    fixture_init(&a, 11);
    fixture_init(&b, 12);
    assert_int_equal(fixture_open(&a), 0);
    assert_int_equal(fixture_open(&b), 0);
    assert_int_equal(snapshot_write(&a, 5, 1, 600), 0);
    assert_int_equal(wal_snapshot_open(a.wal, 5, 1, &reader, &info, NM_UNREAD), 0);
    raw = nm_alloc(info.bytes);
    assert_int_equal(wal_snapshot_read_raw(reader, 0, raw, info.bytes), info.bytes);
    wal_snapshot_close(reader);
    for (size_t i = 0; i < info.bytes; i++) {
        struct wal_writer *writer = wal_receive_begin(b.wal, 5, 1, info.bytes);
        int res = 1;

        raw[i] ^= 4;
        wal_receive_write(writer, raw, info.bytes, on_snapshot_done, &res);
        fixture_run(&b);
        wal_receive_finish(writer, on_snapshot_done, &res);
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
    struct fixture fixture;
    int before;
    (void)state;

    fixture_init(&fixture, 13);
    assert_int_equal(fixture_open(&fixture), 0);
    fixture.node->space = 20000;
    for (uint64_t i = 1; i <= 100; i++)
        fixture_append(
            &fixture, i, 1,
            "0123456789012345678901234567890123456789012345678901234567890123456", 0);
    fixture_run(&fixture);
    for (uint64_t i = 101; i <= 200; i++) {
        fixture_append(
            &fixture, i, 1,
            "0123456789012345678901234567890123456789012345678901234567890123456", 0);
        fixture_run(&fixture);
    }
    assert_true(wal_is_full(fixture.wal));
    before = fixture.calls;
    assert_true(before < 200);
    fixture.node->space = 0;
    sim_step(fixture.sim, sim_time(fixture.sim) + 2 * NM_SECOND);
    fixture_run(&fixture);
    assert_int_equal(fixture.calls, 200);
    assert_false(wal_is_full(fixture.wal));
    fixture_reopen(&fixture);
    assert_int_equal(fixture.rec.n, 200);
    assert_int_equal(fixture.fatals, 0);
    fixture_done(&fixture);
}

/* The disk becomes full at each position in a segment, and takes all freed space. */
static void full_disk_leaves_space_for_some_entries(void **state)
{
    (void)state;
    for (int before = 1; before <= 33; before++) {
        struct fixture fixture;
        int index = 0;

        fixture_init(&fixture, 13);
        fixture.segment_bytes = 32 * WAL_BLOCK;
        assert_int_equal(fixture_open(&fixture), 0);
        for (int round = 0; round < 2; round++) {
            for (int i = 0; i < before + 7; i++) {
                fixture.node->space = i < before ? 0 : 1;
                if (i == before + 3)
                    fixture_reopen(&fixture);
                fixture_append(&fixture, (uint64_t)++index, 1, "stop", 0);
                fixture_run(&fixture);
                assert_int_equal(fixture.calls, index);
            }
        }
        fixture_reopen(&fixture);
        assert_int_equal(fixture.rec.n, index);
        fixture_done(&fixture);
    }
}

static void on_unexpected_call(void *arg, int result)
{
    (void)arg;
    (void)result;
    fail_msg("called back after a failed write");
}

/* A log whose file was overwritten with zeros is not treated as a new one. */
static void overwritten_log_is_not_a_new_one(void **state)
{
    struct wal_entry entry = { 1, 1, 3, "abc" };
    struct fixture fixture;
    uint8_t *p;
    size_t n;

    (void)state;
    fixture_init(&fixture, 15);
    assert_int_equal(fixture_open(&fixture), 0);
    wal_append(fixture.wal, 1, &entry, 1, NULL, NULL);
    fixture_run(&fixture);
    fixture_close(&fixture);
    p = sim_file(fixture.node, "raft/log-0000000000000001", &n);
    memset(p, 0, n);
    assert_int_equal(fixture_open(&fixture), -NM_ECORRUPT);
    sim_free(fixture.sim);
}

static void io_error_is_fatal(void **state)
{
    (void)state;
    for (int at = 0; at < 8; at++) {
        struct fixture fixture;
        struct wal_entry entry = { 1, 1, 3, "abc" };

        fixture_init(&fixture, 14);
        assert_int_equal(fixture_open(&fixture), 0);
        fixture.node->eio_in = at;
        wal_append(fixture.wal, 1, &entry, 1, NULL, NULL);
        fixture_run(&fixture);
        if (fixture.fatals)
            wal_append(fixture.wal, 2, &entry, 1, on_unexpected_call, NULL);
        fixture_run(&fixture);
        assert_true(fixture.fatals == 1 || fixture.node->eio_in >= 0);
        fixture_done(&fixture);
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
    struct wal_writer *writer;
    uint64_t making;
    struct nm_arena *arena; /* owns the calls that a crash can cancel */
};

struct model_call {
    struct model *model;
    uint64_t index, term;
};

static void model_on_appended(void *arg, int result)
{
    struct model_call *call = arg;

    assert_int_equal(result, 0);
    if (call->index <= call->model->last &&
        call->model->terms[call->index] == call->term && call->index > call->model->acked)
        call->model->acked = call->index;
}

static void model_on_vote(void *arg, int result)
{
    struct model_call *call = arg;

    assert_int_equal(result, 0);
    call->model->vote_term = call->term;
}

static void model_on_snapshot_done(void *arg, int result)
{
    struct model *model = arg;

    model->writer = NULL;
    if (result == 0)
        model->snap_done = model->making;
}

static void model_on_snapshot_written(void *arg, int result)
{
    struct model *model = arg;

    assert_int_equal(result, 0);
    wal_snapshot_end(model->writer, model_on_snapshot_done, model);
}

static struct model_call *model_call_new(struct model *model, uint64_t index,
                                         uint64_t term)
{
    struct model_call *call = NM_GET(model->arena, struct model_call);

    *call = (struct model_call){ model, index, term };
    return call;
}

static void model_do_random_operation(struct model *model)
{
    struct sim *sim = model->f.sim;
    uint8_t data[700];
    int64_t what = sim_between(sim, 0, 99);

    if (what < 80 && model->last < 3000) {
        uint64_t from = model->last + 1;
        struct wal_entry e[4];
        size_t n = (size_t)sim_between(sim, 1, 4);

        if (what < 10 && model->last > model->acked && model->last > model->snap)
            from =
                (uint64_t)sim_between(sim, (int64_t)NM_MAX(model->acked, model->snap) + 1,
                                      (int64_t)model->last);
        model->next_term += what < 10;
        for (size_t i = 0; i < n; i++) {
            size_t len = (size_t)sim_between(sim, 8, sizeof data);

            memset(data, (int)(from + i), sizeof data);
            e[i] = (struct wal_entry){ model->next_term, 1, len, data };
            model->terms[from + i] = model->next_term;
        }
        model->last = from + n - 1;
        wal_append(model->f.wal, from, e, n, NULL, NULL);
        wal_append(model->f.wal, model->last + 1, e, 1, model_on_appended,
                   model_call_new(model, model->last + 1, model->next_term));
        model->terms[++model->last] = model->next_term;
    } else if (what < 90) {
        model->next_term++;
        wal_write_vote(model->f.wal, model->next_term, 1, model_on_vote,
                       model_call_new(model, 0, model->next_term));
    } else if (what < 95 && !model->writer && model->acked > model->snap_done &&
               model->acked > model->snap && !model->f.node->space) {
        model->making = model->snap = model->acked;
        model->writer = wal_snapshot_begin(model->f.wal, model->making,
                                           model->terms[model->making], "m", 1);
        wal_snapshot_write(model->writer, data, 1 + model->making % sizeof data,
                           model_on_snapshot_written, model);
    } else if (model->snap_done > 5) {
        wal_compact(model->f.wal, model->snap_done - 5, NULL, NULL);
    }
}

static void model_check_recovered(struct model *model)
{
    struct wal_recovered *recovered = &model->f.rec;
    uint64_t last = recovered->first + recovered->n - 1;

    assert_true(last >= model->acked);
    assert_true(recovered->term >= model->vote_term);
    assert_true(recovered->snapshot.index >= model->snap_done);
    assert_true(recovered->first <= recovered->snapshot.index + 1);
    for (uint64_t i = NM_MAX(recovered->first, recovered->snapshot.index + 1);
         i <= model->acked; i++)
        assert_int_equal(recovered->entries[i - recovered->first].term, model->terms[i]);
    for (uint64_t i = recovered->first; i <= last; i++)
        model->terms[i] = recovered->entries[i - recovered->first].term;
    model->last = last;
    model->acked = last;
    model->snap = model->snap_done = recovered->snapshot.index;
    model->next_term = NM_MAX(model->next_term, recovered->term) + 1;
}

static void check_random_crashes(uint64_t seed, uint64_t segment_bytes, bool fills_disk)
{
    struct model model = { .next_term = 1, .arena = nm_arena_new() };
    int lives = 0;

    fixture_init(&model.f, seed);
    model.f.segment_bytes = segment_bytes;
    while (lives < 12) {
        int r = fixture_open(&model.f);

        if (r < 0 && !model.f.node->dead)
            fail_msg("seed %llu: refused: %s %s", (unsigned long long)seed,
                     model.f.e.file, model.f.e.what);
        if (r == 0) {
            model_check_recovered(&model);
            wal_recovered_done(&model.f.rec);
            model.f.node->crash_in = sim_between(model.f.sim, 0, 150);
            while (!model.f.node->dead) {
                /* The log takes its spare file. The model's snapshots must not fail. */
                if (fills_disk && !model.writer && sim_chance(model.f.sim, 0.1))
                    model.f.node->space = !model.f.node->space;
                model_do_random_operation(&model);
                for (int64_t k = sim_between(model.f.sim, 0, 6);
                     k > 0 && !model.f.node->dead; k--)
                    sim_step(model.f.sim, sim_time(model.f.sim) + NM_MILLISECOND);
            }
            wal_snapshot_abort(model.writer);
            model.writer = NULL;
            wal_close(model.f.wal);
        }
        sim_node_crash(model.f.node);
        lives++;
        if (sim_chance(model.f.sim, 0.3)) /* the next crash happens during the recovery */
            model.f.node->crash_in = sim_between(model.f.sim, 0, 40);
    }
    sim_free(model.f.sim);
    nm_arena_free(model.arena);
}

static void acknowledged_writes_survive_crashes(void **state)
{
    const char *more = getenv("WAL_SEEDS");
    uint64_t n = more ? strtoull(more, NULL, 10) : 400;
    (void)state;

    for (uint64_t seed = 1; seed <= n; seed++)
        check_random_crashes(seed, 4096u << (seed % 3), false);
    /* Only a larger segment gets zeros ahead of its batches. */
    for (uint64_t seed = 1; seed <= n / 8; seed++)
        check_random_crashes(seed, 512u << 10, false);
    for (uint64_t seed = 1; seed <= n / 16; seed++)
        check_random_crashes(seed, 64u << 10, true);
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
        cmocka_unit_test(full_disk_leaves_space_for_some_entries),
        cmocka_unit_test(io_error_is_fatal),
        cmocka_unit_test(overwritten_log_is_not_a_new_one),
        cmocka_unit_test(acknowledged_writes_survive_crashes),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
