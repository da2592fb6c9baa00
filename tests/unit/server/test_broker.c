/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the evaluation broker. The rules [B1] to [B8] are those of the module's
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
    struct broker *broker;
    struct nm_arena *arena;
    int ready;
    struct broker_usage of_a, of_b;
    int64_t debt_of_a;
};

static const char *const types[] = { "service", "batch" };

static void on_ready(void *arg)
{
    ((struct fixture *)arg)->ready++;
}

static struct broker_usage get_usage(void *arg, const char *ns)
{
    const struct fixture *fixture = arg;

    return nm_streq(ns, "a") ? fixture->of_a : fixture->of_b;
}

static int64_t get_debt(void *arg, const char *ns)
{
    return nm_streq(ns, "a") ? ((const struct fixture *)arg)->debt_of_a : 0;
}

static int broker_fixture_new(void **state)
{
    struct fixture *fixture = nm_alloc(sizeof *fixture);
    struct broker_options options = { .on_ready = on_ready,
                                      .get_usage = get_usage,
                                      .get_debt = get_debt,
                                      .arg = fixture,
                                      .seed = 7 };

    fixture->sim = sim_new(1);
    fixture->node = sim_node_new(fixture->sim, 1);
    fixture->arena = nm_arena_new();
    fixture->broker = broker_new(&fixture->node->env, &options);
    broker_set_enabled(fixture->broker, true);
    *state = fixture;
    return 0;
}

static int broker_fixture_free(void **state)
{
    struct fixture *fixture = *state;

    broker_free(fixture->broker);
    nm_arena_free(fixture->arena);
    sim_free(fixture->sim);
    free(fixture);
    return 0;
}

static struct nm_eval *pending_eval_new(struct fixture *fixture, const char *id,
                                        const char *job, int64_t priority, uint64_t index)
{
    struct nm_eval *eval = NM_NEW(fixture->arena, nm_eval);

    eval->id = id;
    eval->namespace = "default";
    eval->job_id = job;
    eval->type = "service";
    eval->priority = priority;
    eval->create_index = eval->modify_index = index;
    eval->status = "pending";
    return eval;
}

static const char *token;
static uint64_t wait_index;

static const char *broker_take_id(struct fixture *fixture)
{
    const struct nm_eval *eval =
        broker_dequeue(fixture->broker, types, 2, &token, &wait_index);

    return eval ? eval->id : "-";
}

static void fixture_advance(struct fixture *fixture, int64_t ns)
{
    int64_t until = sim_time(fixture->sim) + ns;

    while (sim_step(fixture->sim, until))
        ;
}

static void namespace_with_a_debt_comes_last(void **state)
{
    static const char *const ids[] = { "a1", "a2", "a3" };
    struct fixture *fixture = *state;

    for (size_t i = 0; i < NM_COUNT(ids); i++) {
        struct nm_eval *eval = pending_eval_new(fixture, ids[i], ids[i], 100, 1 + i);

        eval->namespace = "a";
        broker_enqueue(fixture->broker, eval, NULL);
    }
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "other", "j", 1, 9), NULL);
    assert_string_equal(broker_take_id(fixture), "a1");
    fixture->debt_of_a = 1;
    assert_string_equal(broker_take_id(fixture), "other");
    assert_string_equal(broker_take_id(fixture), "a2");
}

static void evals_are_ordered_by_priority_and_index(void **state)
{
    struct fixture *fixture = *state;

    broker_enqueue(fixture->broker, pending_eval_new(fixture, "low", "j1", 10, 1), NULL);
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "late", "j2", 50, 9), NULL);
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "early", "j3", 50, 5),
                   NULL);
    fixture_advance(fixture, 1);
    assert_int_equal(fixture->ready, 1);
    assert_string_equal(broker_take_id(fixture), "early");
    assert_string_equal(broker_take_id(fixture), "late");
    assert_string_equal(broker_take_id(fixture), "low");
    assert_string_equal(broker_take_id(fixture), "-");
}

static void the_smallest_share_is_next(void **state)
{
    static const char *const ids[] = { "a1", "a2", "a3", "b1", "b2", "b3" };
    struct fixture *fixture = *state;

    broker_set_fair_share(fixture->broker, true);
    for (size_t i = 0; i < NM_COUNT(ids); i++) {
        struct nm_eval *eval =
            pending_eval_new(fixture, ids[i], ids[i], i == 2 ? 60 : 50, i + 1);

        eval->namespace = i < 3 ? "a" : "b";
        broker_enqueue(fixture->broker, eval, NULL);
        assert_int_equal(broker_is_contended(fixture->broker), i >= 3);
    }
    fixture->of_a = (struct broker_usage){ .cpu = 900, .memory = 40 };
    fixture->of_b = (struct broker_usage){ .cpu = 100, .memory = 60 };
    assert_string_equal(broker_take_id(fixture), "a3"); /* the priority comes first */
    assert_string_equal(broker_take_id(fixture), "b1");
    fixture->of_b.memory = 1000;
    assert_string_equal(broker_take_id(fixture), "a1");
    fixture->of_b = fixture->of_a;
    assert_string_equal(broker_take_id(fixture), "a2"); /* the older one */
    assert_false(broker_is_contended(fixture->broker));
}

static void each_job_has_one_outstanding_eval(void **state)
{
    struct fixture *fixture = *state;
    const struct nm_eval *out[4];
    char t[NM_UUID_LEN + 1];

    broker_enqueue(fixture->broker, pending_eval_new(fixture, "a", "job", 50, 1), NULL);
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "b", "job", 50, 2), NULL);
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "c", "job", 50, 3), NULL);
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "d", "job", 50, 4), NULL);
    assert_string_equal(broker_take_id(fixture), "a");
    assert_int_equal(wait_index, 4);
    snprintf(t, sizeof t, "%s", token);
    assert_string_equal(broker_take_id(fixture), "-");
    assert_int_equal(broker_ack(fixture->broker, "a", "wrong"), -EPERM);
    assert_int_equal(broker_ack(fixture->broker, "a", t), 0);
    assert_int_equal(broker_ack(fixture->broker, "a", t), -ENOENT);
    /* the newest evaluation; the others are canceled */
    assert_string_equal(broker_take_id(fixture), "d");
    assert_int_equal(broker_take_cancelable(fixture->broker, out, 4), 2);
    nm_unref(out[0]);
    nm_unref(out[1]);
}

static void rejected_eval_is_retried_until_the_limit(void **state)
{
    struct fixture *fixture = *state;
    const char *const failed[] = { BROKER_FAILED_QUEUE };

    broker_enqueue(fixture->broker, pending_eval_new(fixture, "a", "job", 50, 1), NULL);
    assert_string_equal(broker_take_id(fixture), "a");
    assert_int_equal(broker_nack(fixture->broker, "a", token), 0);
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "b", "job", 90, 2), NULL);
    /* the job has an outstanding evaluation until the retry */
    assert_string_equal(broker_take_id(fixture), "-");
    fixture_advance(fixture, NM_SECOND);
    assert_string_equal(broker_take_id(fixture), "a");
    assert_int_equal(broker_nack(fixture->broker, "a", token), 0);
    fixture_advance(fixture, 19 * NM_SECOND);
    assert_string_equal(broker_take_id(fixture), "-");
    fixture_advance(fixture, 2 * NM_SECOND);
    assert_string_equal(broker_take_id(fixture), "a");
    fixture_advance(fixture, 61 * NM_SECOND); /* the worker never answers */
    assert_string_equal(broker_take_id(fixture), "-");
    assert_non_null(broker_dequeue(fixture->broker, failed, 1, &token, &wait_index));
    assert_int_equal(broker_ack(fixture->broker, "a", token), 0);
    assert_string_equal(broker_take_id(fixture), "b");
}

static void paused_eval_does_not_expire(void **state)
{
    struct fixture *fixture = *state;
    char t[NM_UUID_LEN + 1];

    broker_enqueue(fixture->broker, pending_eval_new(fixture, "a", "job", 50, 1), NULL);
    broker_take_id(fixture);
    snprintf(t, sizeof t, "%s", token);
    assert_int_equal(broker_pause(fixture->broker, "a", t), 0);
    fixture_advance(fixture, 10 * NM_MINUTE);
    assert_string_equal(broker_outstanding(fixture->broker, "a"), t);
}

static void eval_waits_until_its_time(void **state)
{
    struct fixture *fixture = *state;
    struct nm_eval *eval = pending_eval_new(fixture, "a", "job", 50, 1);
    struct broker_stats st;

    eval->wait.ns = 5 * NM_SECOND;
    broker_enqueue(fixture->broker, eval, NULL);
    eval = pending_eval_new(fixture, "b", "other", 50, 1);
    eval->wait_until =
        nm_time_from_ns(fixture->node->env.now(&fixture->node->env) + 3 * NM_SECOND);
    broker_enqueue(fixture->broker, eval, NULL);
    broker_get_stats(fixture->broker, &st);
    assert_int_equal(st.waiting, 2);
    assert_string_equal(broker_take_id(fixture), "-");
    fixture_advance(fixture, 3 * NM_SECOND);
    assert_string_equal(broker_take_id(fixture), "b");
    fixture_advance(fixture, 2 * NM_SECOND);
    assert_string_equal(broker_take_id(fixture), "a");
}

static void eval_can_be_enqueued_again_by_its_worker(void **state)
{
    struct fixture *fixture = *state;
    char t[NM_UUID_LEN + 1];

    broker_enqueue(fixture->broker, pending_eval_new(fixture, "a", "job", 50, 1), NULL);
    broker_take_id(fixture);
    snprintf(t, sizeof t, "%s", token);
    /* already known, so it is ignored */
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "a", "job", 50, 2), NULL);
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "a", "job", 50, 3), t);
    assert_string_equal(broker_take_id(fixture), "-");
    broker_ack(fixture->broker, "a", t);
    assert_string_equal(broker_take_id(fixture), "a");
    snprintf(t, sizeof t, "%s", token);
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "a", "job", 50, 4), t);
    broker_nack(fixture->broker, "a", t);
    fixture_advance(fixture, NM_SECOND);
    broker_take_id(fixture);
    broker_ack(fixture->broker, "a", token);
    assert_string_equal(broker_take_id(fixture), "-");
}

static void disabled_broker_drops_its_evals(void **state)
{
    struct fixture *fixture = *state;

    broker_enqueue(fixture->broker, pending_eval_new(fixture, "a", "job", 50, 1), NULL);
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "b", "job", 50, 2), NULL);
    broker_forget(fixture->broker, "a");
    assert_string_equal(broker_take_id(fixture), "b");
    broker_set_enabled(fixture->broker, false);
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "c", "job", 50, 1), NULL);
    broker_set_enabled(fixture->broker, true);
    assert_string_equal(broker_take_id(fixture), "-");
    broker_enqueue(fixture->broker, pending_eval_new(fixture, "c", "job", 50, 1), NULL);
    assert_string_equal(broker_take_id(fixture), "c");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(the_smallest_share_is_next, broker_fixture_new,
                                        broker_fixture_free),
        cmocka_unit_test_setup_teardown(evals_are_ordered_by_priority_and_index,
                                        broker_fixture_new, broker_fixture_free),
        cmocka_unit_test_setup_teardown(namespace_with_a_debt_comes_last,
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
