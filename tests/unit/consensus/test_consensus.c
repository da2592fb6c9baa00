/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the consensus module with a single server, and the format of its messages.
 * tests/sim/sim_consensus.c tests clusters with faults. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "../../sim/simenv.c"
#include "base/logging/log.h"
#include "consensus/internal.h"

struct fixture {
    struct sim *sim;
    struct sim_node *node;
    struct consensus *consensus;
    struct nm_buf state; /* the bytes of all applied entries */
    uint64_t applied;
    int leader, lost, done, failed, code;
    uint64_t index;
    void *origin;
    struct nm_error e;
    uint64_t snapshot_entries;
    size_t servers; /* number of voters in the first configuration; 0: one */
    int asked_for_votes, votes_given;
};

static void on_apply(void *arg, const struct consensus_entry *entry)
{
    struct fixture *fixture = arg;

    assert_true(entry->index > fixture->applied);
    fixture->applied = entry->index;
    fixture->origin = entry->origin;
    nm_buf_put(&fixture->state, entry->bytes, entry->n);
}
static void on_leader(void *arg, uint64_t term)
{
    (void)term;
    ((struct fixture *)arg)->leader++;
}
static void on_leadership_lost(void *arg)
{
    ((struct fixture *)arg)->lost++;
}
static void fixture_on_send(void *arg, uint64_t to, const char *address,
                            const void *bytes, size_t size)
{
    struct fixture *fixture = arg;
    struct c_message message;

    (void)to;
    (void)address;
    assert_int_equal(raft_message_decode(bytes, size, &message), 0);
    fixture->asked_for_votes += message.type == MSG_VOTE;
    fixture->votes_given +=
        message.type == MSG_VOTE_RESULT && message.m.request_vote_result.vote_granted;
    raft_message_done(&message);
}

struct test_snapshot_state {
    struct nm_buf all;
    size_t at;
};

static void *on_begin(void *arg, uint64_t index)
{
    struct fixture *fixture = arg;
    struct test_snapshot_state *state = nm_alloc(sizeof *state);

    assert_int_equal(index, fixture->applied);
    nm_buf_put(&state->all, fixture->state.p, fixture->state.n);
    return state;
}
static int on_next(void *arg, void *snap, struct nm_buf *out)
{
    struct test_snapshot_state *state = snap;
    size_t n = NM_MIN(state->all.n - state->at, NM_MAX(state->all.n / 50, (size_t)1000));

    (void)arg;
    nm_buf_put(out, state->all.p + state->at, n);
    state->at += n;
    return state->at < state->all.n;
}
static void snapshot_on_end(void *arg, void *snap)
{
    struct test_snapshot_state *state = snap;

    (void)arg;
    nm_buf_done(&state->all);
    free(state);
}
static void on_restore(void *arg, uint64_t index, struct consensus_saved *take)
{
    struct fixture *fixture = arg;
    const void *p;
    int64_t n;

    nm_buf_clear(&fixture->state);
    while ((n = consensus_saved_read(take, &p, &fixture->e)) > 0)
        nm_buf_put(&fixture->state, p, (size_t)n);
    assert_int_equal(n, 0);
    consensus_saved_free(take);
    fixture->applied = index;
    consensus_finish_apply(fixture->consensus, NULL);
}
static void fatal_error_ignore(void *arg, const char *what)
{
    (void)arg;
    (void)what;
}

static void fixture_start(struct fixture *fixture)
{
    struct consensus_server first[] = { { 1, "s1", CONSENSUS_VOTER },
                                        { 2, "s2", CONSENSUS_VOTER },
                                        { 3, "s3", CONSENSUS_VOTER } };
    struct consensus_options options = { .id = 1,
                                         .address = "s1",
                                         .dir = "raft",
                                         .bootstrap = first,
                                         .bootstrap_n = NM_MAX(fixture->servers, 1),
                                         .segment_bytes = 16384,
                                         .snapshot_entries = fixture->snapshot_entries };
    struct consensus_callbacks cb = {
        .apply = on_apply,
        .became_leader = on_leader,
        .lost_leader = on_leadership_lost,
        .send = fixture_on_send,
        .snapshot_begin = on_begin,
        .snapshot_next = on_next,
        .snapshot_end = snapshot_on_end,
        .snapshot_restore = on_restore,
        .fatal = fatal_error_ignore,
    };

    nm_buf_clear(&fixture->state);
    fixture->applied = 0;
    assert_int_equal(consensus_new(&fixture->node->env, &options, &cb, fixture,
                                   &fixture->consensus, &fixture->e),
                     0);
    assert_int_equal(consensus_start(fixture->consensus, &fixture->e), 0);
}

static int consensus_fixture_new(void **state)
{
    struct fixture *fixture = nm_alloc(sizeof *fixture);

    nm_log_set_level(NM_LOG_ERROR + 1);
    fixture->sim = sim_new(1);
    fixture->node = sim_node_new(fixture->sim, 1);
    *state = fixture;
    return 0;
}

static int consensus_fixture_free(void **state)
{
    struct fixture *fixture = *state;

    consensus_free(fixture->consensus);
    nm_buf_done(&fixture->state);
    sim_free(fixture->sim);
    free(fixture);
    return 0;
}

static void fixture_run(struct fixture *fixture, int64_t ns)
{
    int64_t until = sim_time(fixture->sim) + ns;

    while (sim_step(fixture->sim, until))
        ;
}

static void submit_on_done(void *arg, const struct nm_error *error, uint64_t index)
{
    struct fixture *fixture = arg;

    if (error) {
        fixture->failed++;
        fixture->code = error->code;
    } else {
        fixture->done++;
        fixture->index = index;
    }
}

static void fixture_submit(struct fixture *fixture, const char *text, size_t length,
                           consensus_cb *cb)
{
    struct nm_buf buffer = { 0 };

    nm_buf_put(&buffer, text, length);
    consensus_submit(fixture->consensus, &buffer, cb, fixture);
    assert_null(buffer.p);
}

static void single_server_restores_its_log(void **state)
{
    struct fixture *fixture = *state;

    fixture_start(fixture);
    /* a single server needs no election timeout */
    assert_true(consensus_is_leader(fixture->consensus));
    assert_int_equal(fixture->leader, 0);
    fixture_run(fixture, 1);
    assert_int_equal(fixture->leader, 1);
    fixture_submit(fixture, "hello", 5, submit_on_done);
    fixture_submit(fixture, " world", 6, submit_on_done);
    assert_int_equal(fixture->done, 0);
    fixture_run(fixture, 100 * NM_MILLISECOND);
    assert_int_equal(fixture->done, 2);
    assert_ptr_equal(fixture->origin, fixture);
    assert_memory_equal(fixture->state.p, "hello world", 11);
    consensus_barrier(fixture->consensus, submit_on_done, fixture);
    fixture_run(fixture, 100 * NM_MILLISECOND);
    assert_int_equal(fixture->done, 3);
    consensus_free(fixture->consensus);
    sim_node_crash(fixture->node);
    fixture_start(fixture);
    assert_int_equal(consensus_recovered_percent(fixture->consensus), 0);
    fixture_run(fixture, 1);
    assert_int_equal(fixture->state.n, 11);
    assert_int_equal(consensus_recovered_percent(fixture->consensus), -1);
    assert_null(fixture->origin); /* origins of an earlier process are not restored */
}

static void log_is_replaced_by_snapshots(void **state)
{
    struct fixture *fixture = *state;
    struct consensus_stats st;
    uint64_t before;

    fixture->snapshot_entries = 50;
    fixture_start(fixture);
    for (int i = 0; i < 600; i++) {
        fixture_submit(fixture, "0123456789", 10, submit_on_done);
        fixture_run(fixture, 5 * NM_MILLISECOND);
    }
    fixture_run(fixture, NM_SECOND);
    assert_int_equal(fixture->done, 600);
    consensus_get_stats(fixture->consensus, &st);
    assert_true(st.snapshot_index > 500);
    assert_true(st.first_index > 500);
    assert_string_equal(st.state, "Leader");
    before = fixture->applied;
    consensus_free(fixture->consensus);
    sim_node_crash(fixture->node);
    fixture_start(fixture);
    fixture_run(fixture, 1);
    assert_int_equal(fixture->state.n, 6000);
    assert_true(fixture->applied >= before);
    consensus_take_snapshot(fixture->consensus, submit_on_done, fixture);
    fixture->done = 0;
    fixture_run(fixture, NM_SECOND);
    assert_int_equal(fixture->done, 1);
}

/* Snapshots of a large state are taken less often than the number of entries alone would
 * require. */
static void large_state_is_saved_less_often(void **state)
{
    struct fixture *fixture = *state;
    struct consensus_stats st;
    char *large = nm_alloc(1 << 20);
    uint64_t first;

    fixture->snapshot_entries = 10;
    fixture_start(fixture);
    for (int i = 0; i < 20; i++) {
        fixture_submit(fixture, large, 1 << 20, submit_on_done);
        fixture_run(fixture, 50 * NM_MILLISECOND);
    }
    fixture_run(fixture, NM_SECOND);
    consensus_get_stats(fixture->consensus, &st);
    first = st.snapshot_index;
    assert_true(first >= 10);
    for (int i = 0; i < 100; i++) {
        fixture_submit(fixture, "0123456789", 10, submit_on_done);
        fixture_run(fixture, 5 * NM_MILLISECOND);
    }
    fixture_run(fixture, NM_SECOND);
    consensus_get_stats(fixture->consensus, &st);
    assert_int_equal(st.snapshot_index, first);
    for (int i = 0; i < 6; i++) /* a third of the state */
        fixture_submit(fixture, large, 1 << 20, submit_on_done);
    fixture_run(fixture, NM_SECOND / 2);
    consensus_get_stats(fixture->consensus, &st);
    assert_int_equal(st.snapshot_index, first);
    for (int i = 0; i < 5; i++)
        fixture_submit(fixture, large, 1 << 20, submit_on_done);
    fixture_run(fixture, NM_SECOND);
    consensus_get_stats(fixture->consensus, &st);
    assert_true(st.snapshot_index > first + 100);
    free(large);
}

static uint64_t fixture_snapshot_index(const struct fixture *fixture)
{
    struct consensus_stats stats;

    consensus_get_stats(fixture->consensus, &stats);
    return stats.snapshot_index;
}

static void snapshot_follows_a_burst_of_writes(void **state)
{
    static const char block[1 << 18];
    struct fixture *fixture = *state;

    fixture_start(fixture);
    fixture_run(fixture, 1);
    fixture_submit(fixture, block, sizeof block, submit_on_done);
    fixture_run(fixture, NM_MINUTE);
    assert_int_equal(fixture_snapshot_index(fixture), 0); /* the log is short */
    for (int i = 0; i < 24; i++) {
        fixture_submit(fixture, block, sizeof block, submit_on_done);
        fixture_run(fixture, NM_SECOND);
    }
    assert_int_equal(fixture_snapshot_index(fixture), 0); /* the server is busy */
    fixture_run(fixture, NM_MINUTE);
    assert_int_equal(fixture_snapshot_index(fixture), fixture->index);
}

static void fixture_submit_mib(struct fixture *fixture, int count)
{
    static char block[1 << 20];

    for (int i = 0; i < count; i++)
        fixture_submit(fixture, block, sizeof block, submit_on_done);
    fixture_run(fixture, NM_SECOND);
}

static void loaded_state_is_not_saved_again(void **state)
{
    struct fixture *fixture = *state;
    uint64_t first;

    fixture->snapshot_entries = 10;
    fixture_start(fixture);
    fixture_submit_mib(fixture, 6);
    fixture_run(fixture, NM_MINUTE);
    first = fixture_snapshot_index(fixture);
    assert_int_equal(first, fixture->index);
    for (int i = 0; i < 100; i++)
        fixture_submit(fixture, "x", 1, submit_on_done);
    fixture_run(fixture, NM_SECOND);

    consensus_free(fixture->consensus);
    sim_node_crash(fixture->node);
    fixture_start(fixture);
    fixture_run(fixture, NM_MINUTE);
    assert_int_equal(fixture->state.n, (6 << 20) + 100);
    assert_int_equal(fixture_snapshot_index(fixture), first);
    fixture_submit_mib(fixture, 4);
    assert_true(fixture_snapshot_index(fixture) > first);
}

static void full_disk_rejects_writes_until_there_is_space(void **state)
{
    struct fixture *fixture = *state;
    static char big[3000];

    fixture_start(fixture);
    fixture_run(fixture, 1);
    fixture->node->space = sim_disk_used(fixture->node) + 100;
    for (int i = 0; i < 20; i++) {
        fixture_submit(fixture, big, sizeof big, submit_on_done);
        fixture_run(fixture, 50 * NM_MILLISECOND);
    }
    assert_true(fixture->failed > 0);
    assert_int_equal(fixture->code, -ENOSPC);
    assert_int_equal(consensus_check_ready(fixture->consensus), -ENOSPC);
    fixture->node->space = 0;
    fixture_run(fixture, 2 * NM_SECOND);
    assert_int_equal(consensus_check_ready(fixture->consensus), 0);
    /* each request was answered exactly once */
    assert_int_equal(fixture->done + fixture->failed, 20);
    assert_int_equal(fixture->state.n, (size_t)fixture->done * sizeof big);
}

static void shutdown_answers_pending_requests(void **state)
{
    struct fixture *fixture = *state;

    fixture_start(fixture);
    fixture_submit(fixture, "x", 1, submit_on_done);
    consensus_barrier(fixture->consensus, submit_on_done, fixture);
    consensus_free(fixture->consensus);
    fixture->consensus = NULL;
    assert_int_equal(fixture->failed, 2);
    assert_int_equal(fixture->code, -NM_ESHUTDOWN);
    sim_node_stop(fixture->node);
}

static void last_voter_cannot_be_removed(void **state)
{
    struct fixture *fixture = *state;

    fixture_start(fixture);
    consensus_remove_server(fixture->consensus, 1, submit_on_done, fixture);
    fixture_run(fixture, NM_SECOND);
    assert_int_equal(fixture->failed, 1);
    assert_int_equal(fixture->code, -EINVAL);
    consensus_add_server(fixture->consensus, 1, "s1", CONSENSUS_STANDBY, submit_on_done,
                         fixture);
    fixture_run(fixture, NM_SECOND);
    assert_int_equal(fixture->failed, 2);
    consensus_add_server(fixture->consensus, 2, "s2", CONSENSUS_STANDBY, submit_on_done,
                         fixture);
    fixture_run(fixture, NM_SECOND);
    assert_int_equal(fixture->done, 1);
    assert_true(consensus_is_leader(fixture->consensus));
}

/* An invalid configuration change does not block the following ones. */
static void used_address_is_rejected(void **state)
{
    struct fixture *fixture = *state;

    fixture_start(fixture);
    consensus_add_server(fixture->consensus, 2, "s1", CONSENSUS_VOTER, submit_on_done,
                         fixture);
    consensus_add_server(fixture->consensus, 3, "s3", CONSENSUS_STANDBY, submit_on_done,
                         fixture);
    fixture_run(fixture, NM_SECOND);
    assert_int_equal(fixture->failed, 1);
    assert_int_equal(fixture->code, -EINVAL);
    assert_int_equal(fixture->done, 1);
}

static void fixture_receive(struct fixture *fixture, uint64_t from,
                            const struct raft_message *message)
{
    struct c_log none = { .first = 1 };
    struct nm_buf buffer = { 0 };

    raft_message_encode(&buffer, message, from == 2 ? "s2" : "s3", &none, 1, 0, 0);
    consensus_receive(fixture->consensus, from, buffer.p, buffer.n);
    nm_buf_done(&buffer);
}

/* The leader has committed ten entries, but this server has only the first one. */
static void server_without_committed_entries_gets_no_votes(void **state)
{
    struct fixture *fixture = *state;
    struct raft_message message = { .type = RAFT_APPEND_ENTRIES };

    fixture->servers = 3;
    fixture_start(fixture);
    message.append_entries.term = 2;
    message.append_entries.prev_log_index = message.append_entries.prev_log_term = 1;
    message.append_entries.leader_commit = 10;
    fixture_receive(fixture, 2, &message);
    fixture_run(fixture, 20 * NM_SECOND);
    /* the server lacks nine committed entries, so it must not become a candidate */
    assert_int_equal(fixture->asked_for_votes, 0);
    message = (struct raft_message){ .type = RAFT_REQUEST_VOTE };
    message.request_vote.term = 3;
    message.request_vote.candidate_id = 3;
    message.request_vote.last_log_index = 9;
    message.request_vote.last_log_term = 2;
    fixture_receive(fixture, 3, &message);
    fixture_run(fixture, NM_SECOND);
    assert_int_equal(fixture->votes_given, 0);
    message.request_vote.last_log_index = 10;
    fixture_receive(fixture, 3, &message);
    fixture_run(fixture, NM_SECOND);
    assert_int_equal(fixture->votes_given, 1);
}

/* ---- messages ---------------------------------------------------------------------- */
static void entry_push(struct c_log *log, uint64_t term, const char *text)
{
    struct c_entry entry = { .term = term,
                             .type = RAFT_COMMAND,
                             .n = (uint32_t)strlen(text) };

    entry.data = (uint8_t *)nm_strdup(text);
    clog_append(log, &entry);
}

static void message_is_decoded_and_damage_detected(void **state)
{
    struct raft_message message = { .type = RAFT_APPEND_ENTRIES };
    struct c_log log = { .first = 8 };
    struct c_message got;
    struct nm_buf buffer = { 0 };
    (void)state;

    entry_push(&log, 3, "first");
    entry_push(&log, 4, "");
    message.append_entries.term = 5;
    message.append_entries.prev_log_index = 7;
    message.append_entries.prev_log_term = 2;
    message.append_entries.leader_commit = 6;
    raft_message_encode(&buffer, &message, "host:1", &log, 8, 2, 1234567890123);
    assert_int_equal(raft_message_decode(buffer.p, buffer.n, &got), 0);
    assert_int_equal(got.clock, 1234567890123);
    assert_string_equal(got.address, "host:1");
    assert_int_equal(got.m.append_entries.n_entries, 2);
    assert_int_equal(got.m.append_entries.prev_log_index, 7);
    assert_int_equal(got.m.append_entries.entries[0].buf.len, 5);
    assert_memory_equal(got.m.append_entries.entries[0].buf.base, "first", 5);
    assert_int_equal(got.m.append_entries.entries[1].term, 4);
    raft_message_done(&got);
    for (size_t i = 0; i < buffer.n;
         i++) { /* every changed or missing byte is detected */
        buffer.p[i] ^= 0x20;
        assert_int_equal(raft_message_decode(buffer.p, buffer.n, &got), -EBADMSG);
        buffer.p[i] ^= 0x20;
        assert_int_equal(raft_message_decode(buffer.p, i, &got), -EBADMSG);
    }
    nm_buf_done(&buffer);
    clog_done(&log);
}

/* Servers of an earlier version, which send no clocks, can be in the same cluster. */
static void messages_of_earlier_versions_are_decoded(void **state)
{
    struct raft_message message = { .type = RAFT_APPEND_ENTRIES_RESULT };
    struct c_log log = { .first = 1 };
    struct c_message got;
    struct nm_buf buffer = { 0 };

    (void)state;
    message.append_entries_result.term = 5;
    message.append_entries_result.features = 3;
    raft_message_encode(&buffer, &message, "host:1", &log, 0, 0, 0);
    assert_int_equal(buffer.p[0], 1);
    assert_int_equal(buffer.n, 8 + 6 + 3 * 8 + 2 * 4);
    assert_int_equal(raft_message_decode(buffer.p, buffer.n, &got), 0);
    assert_int_equal(got.m.append_entries_result.features, 3);
    assert_true(got.knows_clocks);
    raft_message_encode(&buffer, &message, "host:1", &log, 0, 0, 77);
    assert_int_equal(buffer.p[0], 2);
    assert_int_equal(raft_message_decode(buffer.p, buffer.n, &got), 0);
    assert_int_equal(got.clock, 77);
    message = (struct raft_message){ .type = RAFT_APPEND_ENTRIES };
    message.append_entries.term = 5;
    raft_message_encode(&buffer, &message, "host:1", &log, 1, 0, 0);
    assert_int_equal(buffer.p[0], 1);
    assert_int_equal(buffer.n, 8 + 6 + 4 * 8 + 4);
    assert_int_equal(raft_message_decode(buffer.p, buffer.n, &got), 0);
    assert_int_equal(got.clock, 0);
    raft_message_done(&got);
    nm_buf_done(&buffer);
    clog_done(&log);
}

/* Random bytes with a valid checksum are rejected or decoded, but never cause a crash. */
static void random_messages_do_not_crash(void **state)
{
    struct nm_rng rng;
    uint8_t p[200];
    (void)state;

    nm_rng_seed(&rng, 5);
    for (int i = 0; i < 20000; i++) {
        size_t n = 8 + nm_rng_below(&rng, sizeof p - 8);
        struct c_message got;
        uint32_t crc;

        for (size_t k = 0; k < n; k++)
            p[k] = nm_rng_below(&rng, 3) ? 0 : (uint8_t)nm_rng_u64(&rng);
        p[0] = 1;
        p[1] = (uint8_t)(1 + nm_rng_below(&rng, 10));
        p[2] = (uint8_t)nm_rng_below(&rng, 4);
        p[3] = 0;
        crc = nm_crc32c(0, p + 8, n - 8);
        for (int k = 0; k < 4; k++)
            p[4 + k] = (uint8_t)(crc >> (8 * k));
        if (raft_message_decode(p, n, &got) == 0)
            raft_message_done(&got);
    }
}

static void truncated_configuration_is_rejected(void **state)
{
    struct raft_configuration configuration;
    struct raft_buffer buf;
    (void)state;

    raft_configuration_init(&configuration);
    raft_configuration_add(&configuration, 1, "one", RAFT_VOTER);
    raft_configuration_add(&configuration, 2, "two", RAFT_SPARE);
    raft_configuration_encode(&configuration, &buf);
    raft_configuration_close(&configuration);
    assert_int_equal(configuration_decode(buf.base, buf.len, &configuration), 0);
    assert_int_equal(configuration.n, 2);
    raft_configuration_close(&configuration);
    /* libraft would read past the end of these texts */
    for (size_t i = 0; i < 9 + 2 * 13; i++) {
        uint8_t *cut = nm_alloc(i + 1);

        memcpy(cut, buf.base, i);
        assert_int_equal(configuration_decode(cut, i, &configuration), -EBADMSG);
        free(cut);
    }
    raft_free(buf.base);
    assert_true(engine_is_supported());
}

/* When the disk completes hundreds of writes at once, their entries are applied in
 * several loop iterations. */
static void entries_are_applied_in_several_iterations(void **state)
{
    struct fixture *fixture = *state;
    uint64_t before, most = 0;
    int64_t now;

    fixture_start(fixture);
    while (!fixture->leader)
        assert_true(sim_step(fixture->sim, sim_time(fixture->sim) + NM_SECOND));
    now = sim_time(fixture->sim);
    for (int i = 0; i < 1000; i++) {
        fixture_submit(fixture, "x", 1, NULL);
        /* the time stands still, so the first write is not complete yet */
        while (sim_step(fixture->sim, now)) {
        }
    }
    while (fixture->state.n < 1000) {
        before = fixture->applied;
        assert_true(sim_step(fixture->sim, sim_time(fixture->sim) + NM_SECOND));
        most = NM_MAX(most, fixture->applied - before);
    }
    assert_in_range(most, 2, 256);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(single_server_restores_its_log,
                                        consensus_fixture_new, consensus_fixture_free),
        cmocka_unit_test_setup_teardown(log_is_replaced_by_snapshots,
                                        consensus_fixture_new, consensus_fixture_free),
        cmocka_unit_test_setup_teardown(large_state_is_saved_less_often,
                                        consensus_fixture_new, consensus_fixture_free),
        cmocka_unit_test_setup_teardown(snapshot_follows_a_burst_of_writes,
                                        consensus_fixture_new, consensus_fixture_free),
        cmocka_unit_test_setup_teardown(loaded_state_is_not_saved_again,
                                        consensus_fixture_new, consensus_fixture_free),
        cmocka_unit_test_setup_teardown(full_disk_rejects_writes_until_there_is_space,
                                        consensus_fixture_new, consensus_fixture_free),
        cmocka_unit_test_setup_teardown(shutdown_answers_pending_requests,
                                        consensus_fixture_new, consensus_fixture_free),
        cmocka_unit_test_setup_teardown(last_voter_cannot_be_removed,
                                        consensus_fixture_new, consensus_fixture_free),
        cmocka_unit_test_setup_teardown(used_address_is_rejected, consensus_fixture_new,
                                        consensus_fixture_free),
        cmocka_unit_test_setup_teardown(server_without_committed_entries_gets_no_votes,
                                        consensus_fixture_new, consensus_fixture_free),
        cmocka_unit_test_setup_teardown(entries_are_applied_in_several_iterations,
                                        consensus_fixture_new, consensus_fixture_free),
        cmocka_unit_test(message_is_decoded_and_damage_detected),
        cmocka_unit_test(messages_of_earlier_versions_are_decoded),
        cmocka_unit_test(random_messages_do_not_crash),
        cmocka_unit_test(truncated_configuration_is_rejected),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
