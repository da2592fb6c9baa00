/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the evaluation broker. The rules [B1] to [B7] are those of the module's
 * header. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "../../sim/simenv.c"
#include "server/evaluation/broker.h"

struct fixture {
    struct sim *sim;
    struct sim_node *node;
    struct broker *b;
    struct nm_arena *a;
    int ready;
    struct broker_usage of_a, of_b;
};

static const char *const types[] = { "service", "batch" };

static void on_ready(void *arg)
{
    ((struct fixture *)arg)->ready++;
}

static struct broker_usage get_usage(void *arg, const char *ns)
{
    const struct fixture *f = arg;

    return nm_streq(ns, "a") ? f->of_a : f->of_b;
}

static int broker_fixture_new(void **state)
{
    struct fixture *f = nm_alloc(sizeof *f);
    struct broker_options o = {
        .on_ready = on_ready, .get_usage = get_usage, .arg = f, .seed = 7
    };

    f->sim = sim_new(1);
    f->node = sim_node_new(f->sim, 1);
    f->a = nm_arena_new();
    f->b = broker_new(&f->node->env, &o);
    broker_set_enabled(f->b, true);
    *state = f;
    return 0;
}

static int broker_fixture_free(void **state)
{
    struct fixture *f = *state;

    broker_free(f->b);
    nm_arena_free(f->a);
    sim_free(f->sim);
    free(f);
    return 0;
}

static struct nm_eval *pending_eval_new(struct fixture *f, const char *id,
                                        const char *job, int64_t priority, uint64_t index)
{
    struct nm_eval *e = NM_NEW(f->a, nm_eval);

    e->id = id;
    e->namespace = "default";
    e->job_id = job;
    e->type = "service";
    e->priority = priority;
    e->create_index = e->modify_index = index;
    e->status = "pending";
    return e;
}

static const char *token;
static uint64_t wait_index;

static const char *broker_take_id(struct fixture *f)
{
    const struct nm_eval *e = broker_dequeue(f->b, types, 2, &token, &wait_index);

    return e ? e->id : "-";
}

static void fixture_advance(struct fixture *f, int64_t ns)
{
    int64_t until = sim_time(f->sim) + ns;

    while (sim_step(f->sim, until))
        ;
}

static void evals_are_ordered_by_priority_and_index(void **state)
{
    struct fixture *f = *state;

    broker_enqueue(f->b, pending_eval_new(f, "low", "j1", 10, 1), NULL);
    broker_enqueue(f->b, pending_eval_new(f, "late", "j2", 50, 9), NULL);
    broker_enqueue(f->b, pending_eval_new(f, "early", "j3", 50, 5), NULL);
    fixture_advance(f, 1);
    assert_int_equal(f->ready, 1);
    assert_string_equal(broker_take_id(f), "early");
    assert_string_equal(broker_take_id(f), "late");
    assert_string_equal(broker_take_id(f), "low");
    assert_string_equal(broker_take_id(f), "-");
}

static void the_smallest_share_is_next(void **state)
{
    static const char *const ids[] = { "a1", "a2", "a3", "b1", "b2", "b3" };
    struct fixture *f = *state;

    broker_set_fair_share(f->b, true);
    for (size_t i = 0; i < NM_COUNT(ids); i++) {
        struct nm_eval *e = pending_eval_new(f, ids[i], ids[i], i == 2 ? 60 : 50, i + 1);

        e->namespace = i < 3 ? "a" : "b";
        broker_enqueue(f->b, e, NULL);
        assert_int_equal(broker_is_contended(f->b), i >= 3);
    }
    f->of_a = (struct broker_usage){ .cpu = 900, .memory = 40 };
    f->of_b = (struct broker_usage){ .cpu = 100, .memory = 60 };
    assert_string_equal(broker_take_id(f), "a3"); /* the priority comes first */
    assert_string_equal(broker_take_id(f), "b1");
    f->of_b.memory = 1000;
    assert_string_equal(broker_take_id(f), "a1");
    f->of_b = f->of_a;
    assert_string_equal(broker_take_id(f), "a2"); /* the older one */
    assert_false(broker_is_contended(f->b));
}

static void each_job_has_one_outstanding_eval(void **state)
{
    struct fixture *f = *state;
    const struct nm_eval *out[4];
    char t[NM_UUID_LEN + 1];

    broker_enqueue(f->b, pending_eval_new(f, "a", "job", 50, 1), NULL);
    broker_enqueue(f->b, pending_eval_new(f, "b", "job", 50, 2), NULL);
    broker_enqueue(f->b, pending_eval_new(f, "c", "job", 50, 3), NULL);
    broker_enqueue(f->b, pending_eval_new(f, "d", "job", 50, 4), NULL);
    assert_string_equal(broker_take_id(f), "a");
    assert_int_equal(wait_index, 4);
    snprintf(t, sizeof t, "%s", token);
    assert_string_equal(broker_take_id(f), "-");
    assert_int_equal(broker_ack(f->b, "a", "wrong"), -EPERM);
    assert_int_equal(broker_ack(f->b, "a", t), 0);
    assert_int_equal(broker_ack(f->b, "a", t), -ENOENT);
    /* the newest evaluation; the others are canceled */
    assert_string_equal(broker_take_id(f), "d");
    assert_int_equal(broker_take_cancelable(f->b, out, 4), 2);
    nm_unref(out[0]);
    nm_unref(out[1]);
}

static void rejected_eval_is_retried_until_the_limit(void **state)
{
    struct fixture *f = *state;
    const char *const failed[] = { BROKER_FAILED_QUEUE };

    broker_enqueue(f->b, pending_eval_new(f, "a", "job", 50, 1), NULL);
    assert_string_equal(broker_take_id(f), "a");
    assert_int_equal(broker_nack(f->b, "a", token), 0);
    broker_enqueue(f->b, pending_eval_new(f, "b", "job", 90, 2), NULL);
    /* the job has an outstanding evaluation until the retry */
    assert_string_equal(broker_take_id(f), "-");
    fixture_advance(f, NM_SECOND);
    assert_string_equal(broker_take_id(f), "a");
    assert_int_equal(broker_nack(f->b, "a", token), 0);
    fixture_advance(f, 19 * NM_SECOND);
    assert_string_equal(broker_take_id(f), "-");
    fixture_advance(f, 2 * NM_SECOND);
    assert_string_equal(broker_take_id(f), "a");
    fixture_advance(f, 61 * NM_SECOND); /* the worker never answers */
    assert_string_equal(broker_take_id(f), "-");
    assert_non_null(broker_dequeue(f->b, failed, 1, &token, &wait_index));
    assert_int_equal(broker_ack(f->b, "a", token), 0);
    assert_string_equal(broker_take_id(f), "b");
}

static void paused_eval_does_not_expire(void **state)
{
    struct fixture *f = *state;
    char t[NM_UUID_LEN + 1];

    broker_enqueue(f->b, pending_eval_new(f, "a", "job", 50, 1), NULL);
    broker_take_id(f);
    snprintf(t, sizeof t, "%s", token);
    assert_int_equal(broker_pause(f->b, "a", t), 0);
    fixture_advance(f, 10 * NM_MINUTE);
    assert_string_equal(broker_outstanding(f->b, "a"), t);
}

static void eval_waits_until_its_time(void **state)
{
    struct fixture *f = *state;
    struct nm_eval *e = pending_eval_new(f, "a", "job", 50, 1);
    struct broker_stats st;

    e->wait.ns = 5 * NM_SECOND;
    broker_enqueue(f->b, e, NULL);
    e = pending_eval_new(f, "b", "other", 50, 1);
    e->wait_until = nm_time_from_ns(f->node->env.now(&f->node->env) + 3 * NM_SECOND);
    broker_enqueue(f->b, e, NULL);
    broker_get_stats(f->b, &st);
    assert_int_equal(st.waiting, 2);
    assert_string_equal(broker_take_id(f), "-");
    fixture_advance(f, 3 * NM_SECOND);
    assert_string_equal(broker_take_id(f), "b");
    fixture_advance(f, 2 * NM_SECOND);
    assert_string_equal(broker_take_id(f), "a");
}

static void eval_can_be_enqueued_again_by_its_worker(void **state)
{
    struct fixture *f = *state;
    char t[NM_UUID_LEN + 1];

    broker_enqueue(f->b, pending_eval_new(f, "a", "job", 50, 1), NULL);
    broker_take_id(f);
    snprintf(t, sizeof t, "%s", token);
    /* already known, so it is ignored */
    broker_enqueue(f->b, pending_eval_new(f, "a", "job", 50, 2), NULL);
    broker_enqueue(f->b, pending_eval_new(f, "a", "job", 50, 3), t);
    assert_string_equal(broker_take_id(f), "-");
    broker_ack(f->b, "a", t);
    assert_string_equal(broker_take_id(f), "a");
    snprintf(t, sizeof t, "%s", token);
    broker_enqueue(f->b, pending_eval_new(f, "a", "job", 50, 4), t);
    broker_nack(f->b, "a", t);
    fixture_advance(f, NM_SECOND);
    broker_take_id(f);
    broker_ack(f->b, "a", token);
    assert_string_equal(broker_take_id(f), "-");
}

static void disabled_broker_drops_its_evals(void **state)
{
    struct fixture *f = *state;

    broker_enqueue(f->b, pending_eval_new(f, "a", "job", 50, 1), NULL);
    broker_enqueue(f->b, pending_eval_new(f, "b", "job", 50, 2), NULL);
    broker_forget(f->b, "a");
    assert_string_equal(broker_take_id(f), "b");
    broker_set_enabled(f->b, false);
    broker_enqueue(f->b, pending_eval_new(f, "c", "job", 50, 1), NULL);
    broker_set_enabled(f->b, true);
    assert_string_equal(broker_take_id(f), "-");
    broker_enqueue(f->b, pending_eval_new(f, "c", "job", 50, 1), NULL);
    assert_string_equal(broker_take_id(f), "c");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(the_smallest_share_is_next, broker_fixture_new,
                                        broker_fixture_free),
        cmocka_unit_test_setup_teardown(evals_are_ordered_by_priority_and_index,
                                        broker_fixture_new, broker_fixture_free),
        cmocka_unit_test_setup_teardown(each_job_has_one_outstanding_eval,
                                        broker_fixture_new, broker_fixture_free),
        cmocka_unit_test_setup_teardown(rejected_eval_is_retried_until_the_limit,
                                        broker_fixture_new, broker_fixture_free),
        cmocka_unit_test_setup_teardown(paused_eval_does_not_expire, broker_fixture_new,
                                        broker_fixture_free),
        cmocka_unit_test_setup_teardown(eval_waits_until_its_time, broker_fixture_new,
                                        broker_fixture_free),
        cmocka_unit_test_setup_teardown(eval_can_be_enqueued_again_by_its_worker,
                                        broker_fixture_new, broker_fixture_free),
        cmocka_unit_test_setup_teardown(disabled_broker_drops_its_evals,
                                        broker_fixture_new, broker_fixture_free),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
