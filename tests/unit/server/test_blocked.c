/* SPDX-License-Identifier: Apache-2.0 */
/* Tests blocked evaluations. The rules [K1] to [K5] are those of the module's header. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "../../sim/simenv.c"
#include "server/evaluation/blocked.h"

struct fixture {
    struct sim *sim;
    struct sim_node *node;
    struct blocked_evals *blocked;
    struct nm_arena *arena;
    struct nm_buf freed;
    int duplicates;
};

static void on_unblock(void *arg, const struct nm_eval *eval, const char *token)
{
    struct fixture *fixture = arg;

    nm_buf_printf(&fixture->freed, "%s%s%s ", eval->id, token ? "/" : "", nm_s(token));
}

static void on_duplicate(void *arg)
{
    ((struct fixture *)arg)->duplicates++;
}

static int blocked_fixture_new(void **state)
{
    struct fixture *fixture = nm_alloc(sizeof *fixture);
    struct blocked_options options = { on_unblock, on_duplicate, fixture, NULL };

    fixture->sim = sim_new(1);
    fixture->node = sim_node_new(fixture->sim, 1);
    fixture->arena = nm_arena_new();
    fixture->blocked = blocked_new(&fixture->node->env, &options);
    blocked_set_enabled(fixture->blocked, true);
    *state = fixture;
    return 0;
}

static int blocked_fixture_free(void **state)
{
    struct fixture *fixture = *state;

    blocked_free(fixture->blocked);
    nm_buf_done(&fixture->freed);
    nm_arena_free(fixture->arena);
    sim_free(fixture->sim);
    free(fixture);
    return 0;
}

static struct nm_eval *blocked_eval_new(struct fixture *fixture, const char *id,
                                        const char *job, uint64_t index)
{
    struct nm_eval *eval = NM_NEW(fixture->arena, nm_eval);

    eval->id = id;
    eval->namespace = "default";
    eval->job_id = job;
    eval->type = "service";
    eval->status = "blocked";
    eval->create_index = eval->snapshot_index = index;
    return eval;
}

/* Runs until the next sweep has ended, and compares the IDs of the unblocked
 * evaluations. */
static void check_unblocked(struct fixture *fixture, const char *ids)
{
    int64_t until = sim_time(fixture->sim) + NM_SECOND;

    while (sim_step(fixture->sim, until))
        ;
    assert_string_equal(nm_s(nm_buf_cstr(&fixture->freed)), ids);
    nm_buf_clear(&fixture->freed);
}

static void eval_is_unblocked_by_matching_classes(void **state)
{
    struct fixture *fixture = *state;
    struct nm_eval *eval = blocked_eval_new(fixture, "captured", "j1", 10);
    struct blocked_stats st;

    nm_int_map_put(fixture->arena, &eval->class_eligibility, "v1:1", 1);
    nm_int_map_put(fixture->arena, &eval->class_eligibility, "v1:2", 0);
    blocked_block(fixture->blocked, eval);
    eval = blocked_eval_new(fixture, "escaped", "j2", 10);
    eval->escaped_computed_class = true;
    blocked_block(fixture->blocked, eval);
    blocked_get_stats(fixture->blocked, &st);
    assert_int_equal(st.captured, 1);
    assert_int_equal(st.escaped, 1);
    blocked_unblock_class(fixture->blocked, "v1:2",
                          20); /* this class is known not to fit */
    check_unblocked(fixture, "escaped ");
    blocked_unblock_class(fixture->blocked, "v1:1", 21);
    check_unblocked(fixture, "captured ");
    eval = blocked_eval_new(fixture, "unknown", "j1", 30);
    nm_int_map_put(fixture->arena, &eval->class_eligibility, "v1:1", 0);
    blocked_block(fixture->blocked, eval);
    blocked_unblock_class(fixture->blocked, "v1:9", 31);
    check_unblocked(fixture, "unknown ");
}

static void capacity_after_the_snapshot_unblocks_at_once(void **state)
{
    struct fixture *fixture = *state;
    struct nm_eval *eval;

    blocked_unblock_class(fixture->blocked, "v1:1", 100);
    eval = blocked_eval_new(fixture, "old", "j1", 90);
    /* capacity became free after the snapshot of this evaluation */
    blocked_block(fixture->blocked, eval);
    check_unblocked(fixture, "old ");
    blocked_reblock(fixture->blocked, eval, "tok");
    check_unblocked(fixture, "old/tok ");
    blocked_block(fixture->blocked, blocked_eval_new(fixture, "new", "j2", 110));
    check_unblocked(fixture, "");
}

static void only_the_newest_eval_of_a_job_stays_blocked(void **state)
{
    struct fixture *fixture = *state;
    const struct nm_eval *out[2];

    blocked_block(fixture->blocked, blocked_eval_new(fixture, "a", "job", 10));
    blocked_block(fixture->blocked, blocked_eval_new(fixture, "b", "job", 20));
    assert_int_equal(fixture->duplicates, 1);
    assert_int_equal(blocked_take_duplicates(fixture->blocked, out, 2), 1);
    assert_string_equal(out[0]->id, "a");
    nm_unref(out[0]);
    /* the snapshot is older than that of b */
    blocked_block(fixture->blocked, blocked_eval_new(fixture, "c", "job", 15));
    assert_int_equal(blocked_take_duplicates(fixture->blocked, out, 2), 1);
    assert_string_equal(out[0]->id, "c");
    nm_unref(out[0]);
    blocked_untrack(fixture->blocked, "default", "job");
    blocked_unblock_class(fixture->blocked, "v1:1", 50);
    check_unblocked(fixture, "");
}

static void system_evals_are_blocked_for_each_node(void **state)
{
    struct fixture *fixture = *state;
    struct nm_eval *eval = blocked_eval_new(fixture, "n1", "sys", 10);

    eval->type = "system";
    eval->node_id = "node-1";
    blocked_block(fixture->blocked, eval);
    eval = blocked_eval_new(fixture, "n2", "sys", 10);
    eval->type = "system";
    eval->node_id = "node-2";
    blocked_block(fixture->blocked, eval);
    assert_int_equal(fixture->duplicates, 0);
    blocked_unblock_class(fixture->blocked, "v1:1", 20);
    check_unblocked(fixture, "");
    blocked_unblock_node(fixture->blocked, "node-2", 20);
    check_unblocked(fixture, "n2 ");
}

static void eval_is_unblocked_by_its_volume_quota_or_failure(void **state)
{
    struct fixture *fixture = *state;
    struct nm_alloc_metric *why = NM_NEW(fixture->arena, nm_alloc_metric);
    struct nm_eval *eval = blocked_eval_new(fixture, "volume", "j1", 10);

    nm_int_map_put(fixture->arena, &why->constraint_filtered,
                   "CSI volume data has exhausted", 1);
    nm_dict_put(fixture->arena, &eval->failed_tg_allocs, "g", why);
    blocked_block(fixture->blocked, eval);
    eval = blocked_eval_new(fixture, "quota", "j2", 10);
    eval->quota_limit_reached = "small";
    blocked_block(fixture->blocked, eval);
    eval = blocked_eval_new(fixture, "failed", "j3", 10);
    eval->triggered_by = "max-plan-attempts";
    blocked_block(fixture->blocked, eval);
    blocked_unblock_volume(fixture->blocked, "other", 20);
    check_unblocked(fixture, "");
    blocked_unblock_volume(fixture->blocked, "data", 20);
    check_unblocked(fixture, "volume ");
    blocked_unblock_failed(fixture->blocked);
    check_unblocked(fixture, "failed ");
    blocked_unblock_quota(fixture->blocked, "small", 20);
    check_unblocked(fixture, "quota ");
}

static void old_unblocks_are_forgotten(void **state)
{
    struct fixture *fixture = *state;
    int64_t until;

    blocked_unblock_class(fixture->blocked, "v1:1", 100);
    until = sim_time(fixture->sim) + 21 * NM_MINUTE;
    while (sim_step(fixture->sim, until))
        ;
    blocked_block(fixture->blocked, blocked_eval_new(fixture, "a", "j1", 90));
    check_unblocked(fixture, "");
}

/* Many blocked evaluations and many changes: each evaluation is unblocked once, in the
 * order in which they were blocked. */
static void each_eval_is_unblocked_once_in_order(void **state)
{
    struct fixture *fixture = *state;
    struct nm_buf want = { 0 };

    for (int i = 0; i < 300; i++) {
        char *id = nm_arena_printf(fixture->arena, "e%d", i);

        blocked_block(fixture->blocked, blocked_eval_new(fixture, id, id, 10));
        nm_buf_printf(&want, "%s ", id);
    }
    for (int i = 0; i < 1000; i++)
        blocked_unblock_class(fixture->blocked, "v1:1", 20 + (uint64_t)i);
    check_unblocked(fixture, nm_buf_cstr(&want));
    nm_buf_done(&want);
}

/* Evaluations that the sweep has not reached yet can be removed during its pauses. */
static void eval_can_be_removed_during_a_sweep(void **state)
{
    struct fixture *fixture = *state;

    for (int i = 0; i < 200; i++) {
        char *id = nm_arena_printf(fixture->arena, "e%d", i);
        struct nm_eval *eval = blocked_eval_new(fixture, id, id, 10);

        nm_int_map_put(fixture->arena, &eval->class_eligibility, "v1:1", i == 199);
        blocked_block(fixture->blocked, eval);
    }
    blocked_unblock_class(fixture->blocked, "v1:1", 20);
    /* the first part of the sweep */
    assert_true(sim_step(fixture->sim, sim_time(fixture->sim) + NM_SECOND));
    for (int i = 0; i < 199; i++)
        blocked_untrack(fixture->blocked, "default",
                        nm_arena_printf(fixture->arena, "e%d", i));
    check_unblocked(fixture, "e199 ");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(eval_is_unblocked_by_matching_classes,
                                        blocked_fixture_new, blocked_fixture_free),
        cmocka_unit_test_setup_teardown(capacity_after_the_snapshot_unblocks_at_once,
                                        blocked_fixture_new, blocked_fixture_free),
        cmocka_unit_test_setup_teardown(only_the_newest_eval_of_a_job_stays_blocked,
                                        blocked_fixture_new, blocked_fixture_free),
        cmocka_unit_test_setup_teardown(system_evals_are_blocked_for_each_node,
                                        blocked_fixture_new, blocked_fixture_free),
        cmocka_unit_test_setup_teardown(eval_is_unblocked_by_its_volume_quota_or_failure,
                                        blocked_fixture_new, blocked_fixture_free),
        cmocka_unit_test_setup_teardown(each_eval_is_unblocked_once_in_order,
                                        blocked_fixture_new, blocked_fixture_free),
        cmocka_unit_test_setup_teardown(eval_can_be_removed_during_a_sweep,
                                        blocked_fixture_new, blocked_fixture_free),
        cmocka_unit_test_setup_teardown(old_unblocks_are_forgotten, blocked_fixture_new,
                                        blocked_fixture_free),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
