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
    struct blocked *b;
    struct nm_arena *a;
    struct nm_buf freed;
    int duplicates;
};

static void on_unblock(void *arg, const struct nm_eval *e, const char *token)
{
    struct fixture *f = arg;

    nm_buf_printf(&f->freed, "%s%s%s ", e->id, token ? "/" : "", nm_s(token));
}

static void on_duplicate(void *arg)
{
    ((struct fixture *)arg)->duplicates++;
}

static int blocked_fixture_new(void **state)
{
    struct fixture *f = nm_alloc(sizeof *f);
    struct blocked_options o = { on_unblock, on_duplicate, f };

    f->sim = sim_new(1);
    f->node = sim_node_new(f->sim, 1);
    f->a = nm_arena_new();
    f->b = blocked_new(&f->node->env, &o);
    blocked_set_enabled(f->b, true);
    *state = f;
    return 0;
}

static int blocked_fixture_free(void **state)
{
    struct fixture *f = *state;

    blocked_free(f->b);
    nm_buf_done(&f->freed);
    nm_arena_free(f->a);
    sim_free(f->sim);
    free(f);
    return 0;
}

static struct nm_eval *blocked_eval_new(struct fixture *f, const char *id,
                                        const char *job, uint64_t index)
{
    struct nm_eval *e = NM_NEW(f->a, nm_eval);

    e->id = id;
    e->namespace = "default";
    e->job_id = job;
    e->type = "service";
    e->status = "blocked";
    e->create_index = e->snapshot_index = index;
    return e;
}

/* Runs until the next sweep has ended, and compares the IDs of the unblocked
 * evaluations. */
static void check_unblocked(struct fixture *f, const char *ids)
{
    int64_t until = sim_time(f->sim) + NM_SECOND;

    while (sim_step(f->sim, until))
        ;
    assert_string_equal(nm_s(nm_buf_cstr(&f->freed)), ids);
    nm_buf_clear(&f->freed);
}

static void eval_is_unblocked_by_matching_classes(void **state)
{
    struct fixture *f = *state;
    struct nm_eval *e = blocked_eval_new(f, "captured", "j1", 10);
    struct blocked_stats st;

    nm_int_map_put(f->a, &e->class_eligibility, "v1:1", 1);
    nm_int_map_put(f->a, &e->class_eligibility, "v1:2", 0);
    blocked_block(f->b, e);
    e = blocked_eval_new(f, "escaped", "j2", 10);
    e->escaped_computed_class = true;
    blocked_block(f->b, e);
    blocked_get_stats(f->b, &st);
    assert_int_equal(st.captured, 1);
    assert_int_equal(st.escaped, 1);
    blocked_unblock_class(f->b, "v1:2", 20); /* this class is known not to fit */
    check_unblocked(f, "escaped ");
    blocked_unblock_class(f->b, "v1:1", 21);
    check_unblocked(f, "captured ");
    e = blocked_eval_new(f, "unknown", "j1", 30);
    nm_int_map_put(f->a, &e->class_eligibility, "v1:1", 0);
    blocked_block(f->b, e);
    blocked_unblock_class(f->b, "v1:9", 31);
    check_unblocked(f, "unknown ");
}

static void capacity_after_the_snapshot_unblocks_at_once(void **state)
{
    struct fixture *f = *state;
    struct nm_eval *e;

    blocked_unblock_class(f->b, "v1:1", 100);
    e = blocked_eval_new(f, "old", "j1", 90);
    /* capacity became free after the snapshot of this evaluation */
    blocked_block(f->b, e);
    check_unblocked(f, "old ");
    blocked_reblock(f->b, e, "tok");
    check_unblocked(f, "old/tok ");
    blocked_block(f->b, blocked_eval_new(f, "new", "j2", 110));
    check_unblocked(f, "");
}

static void only_the_newest_eval_of_a_job_stays_blocked(void **state)
{
    struct fixture *f = *state;
    const struct nm_eval *out[2];

    blocked_block(f->b, blocked_eval_new(f, "a", "job", 10));
    blocked_block(f->b, blocked_eval_new(f, "b", "job", 20));
    assert_int_equal(f->duplicates, 1);
    assert_int_equal(blocked_take_duplicates(f->b, out, 2), 1);
    assert_string_equal(out[0]->id, "a");
    nm_unref(out[0]);
    /* the snapshot is older than that of b */
    blocked_block(f->b, blocked_eval_new(f, "c", "job", 15));
    assert_int_equal(blocked_take_duplicates(f->b, out, 2), 1);
    assert_string_equal(out[0]->id, "c");
    nm_unref(out[0]);
    blocked_untrack(f->b, "default", "job");
    blocked_unblock_class(f->b, "v1:1", 50);
    check_unblocked(f, "");
}

static void system_evals_are_blocked_for_each_node(void **state)
{
    struct fixture *f = *state;
    struct nm_eval *e = blocked_eval_new(f, "n1", "sys", 10);

    e->type = "system";
    e->node_id = "node-1";
    blocked_block(f->b, e);
    e = blocked_eval_new(f, "n2", "sys", 10);
    e->type = "system";
    e->node_id = "node-2";
    blocked_block(f->b, e);
    assert_int_equal(f->duplicates, 0);
    blocked_unblock_class(f->b, "v1:1", 20);
    check_unblocked(f, "");
    blocked_unblock_node(f->b, "node-2", 20);
    check_unblocked(f, "n2 ");
}

static void eval_is_unblocked_by_its_volume_quota_or_failure(void **state)
{
    struct fixture *f = *state;
    struct nm_alloc_metric *why = NM_NEW(f->a, nm_alloc_metric);
    struct nm_eval *e = blocked_eval_new(f, "volume", "j1", 10);

    nm_int_map_put(f->a, &why->constraint_filtered, "CSI volume data has exhausted", 1);
    nm_dict_put(f->a, &e->failed_tg_allocs, "g", why);
    blocked_block(f->b, e);
    e = blocked_eval_new(f, "quota", "j2", 10);
    e->quota_limit_reached = "small";
    blocked_block(f->b, e);
    e = blocked_eval_new(f, "failed", "j3", 10);
    e->triggered_by = "max-plan-attempts";
    blocked_block(f->b, e);
    blocked_unblock_volume(f->b, "other", 20);
    check_unblocked(f, "");
    blocked_unblock_volume(f->b, "data", 20);
    check_unblocked(f, "volume ");
    blocked_unblock_failed(f->b);
    check_unblocked(f, "failed ");
    blocked_unblock_quota(f->b, "small", 20);
    check_unblocked(f, "quota ");
}

static void old_unblocks_are_forgotten(void **state)
{
    struct fixture *f = *state;
    int64_t until;

    blocked_unblock_class(f->b, "v1:1", 100);
    until = sim_time(f->sim) + 21 * NM_MINUTE;
    while (sim_step(f->sim, until))
        ;
    blocked_block(f->b, blocked_eval_new(f, "a", "j1", 90));
    check_unblocked(f, "");
}

/* Many blocked evaluations and many changes: each evaluation is unblocked once, in the
 * order in which they were blocked. */
static void each_eval_is_unblocked_once_in_order(void **state)
{
    struct fixture *f = *state;
    struct nm_buf want = { 0 };

    for (int i = 0; i < 300; i++) {
        char *id = nm_arena_printf(f->a, "e%d", i);

        blocked_block(f->b, blocked_eval_new(f, id, id, 10));
        nm_buf_printf(&want, "%s ", id);
    }
    for (int i = 0; i < 1000; i++)
        blocked_unblock_class(f->b, "v1:1", 20 + (uint64_t)i);
    check_unblocked(f, nm_buf_cstr(&want));
    nm_buf_done(&want);
}

/* Evaluations that the sweep has not reached yet can be removed during its pauses. */
static void eval_can_be_removed_during_a_sweep(void **state)
{
    struct fixture *f = *state;

    for (int i = 0; i < 200; i++) {
        char *id = nm_arena_printf(f->a, "e%d", i);
        struct nm_eval *e = blocked_eval_new(f, id, id, 10);

        nm_int_map_put(f->a, &e->class_eligibility, "v1:1", i == 199);
        blocked_block(f->b, e);
    }
    blocked_unblock_class(f->b, "v1:1", 20);
    /* the first part of the sweep */
    assert_true(sim_step(f->sim, sim_time(f->sim) + NM_SECOND));
    for (int i = 0; i < 199; i++)
        blocked_untrack(f->b, "default", nm_arena_printf(f->a, "e%d", i));
    check_unblocked(f, "e199 ");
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
