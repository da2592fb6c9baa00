/* SPDX-License-Identifier: Apache-2.0 */
/* Lanes: separate threads for different kinds of work, shared fairly between tenants. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <semaphore.h>

#include "net/lane.h"

#define GREEDY 20

struct step {
    struct nm_work work;
    struct test *test;
    sem_t *gate; /* the work ends when it can pass this semaphore */
    int id;
};

struct test {
    struct net_loop *loop;
    sem_t gate, shut;
    int order[GREEDY + 1], n;
};

static void step_run(void *arg)
{
    struct step *step = arg;

    sem_wait(step->gate);
}

static void on_step_done(void *arg)
{
    struct step *step = arg;
    struct test *t = step->test;

    t->order[t->n++] = step->id;
}

static void step_add(struct test *t, struct step *step, int id, enum net_lane lane,
                     uint64_t tenant, sem_t *gate)
{
    *step = (struct step){ .test = t, .gate = gate, .id = id };
    step->work = (struct nm_work){ .run = step_run, .done = on_step_done, .arg = step };
    net_lane_work(t->loop, lane, tenant, &step->work);
}

static int lane_set_up(void **state)
{
    struct test *t = nm_alloc(sizeof *t);

    t->loop = net_loop_new();
    sem_init(&t->gate, 0, 0);
    sem_init(&t->shut, 0, 0);
    *state = t;
    return 0;
}

static int lane_tear_down(void **state)
{
    struct test *t = *state;

    net_loop_free(t->loop);
    sem_destroy(&t->gate);
    sem_destroy(&t->shut);
    free(t);
    return 0;
}

/* Twenty works of one tenant are waiting, and one of another tenant that can end at once.
 * The latter runs as soon as the first of the twenty has ended. */
static void tenants_share_a_lane(void **state)
{
    struct test *t = *state;
    struct step steps[GREEDY + 1];

    for (int i = 0; i < GREEDY; i++)
        step_add(t, &steps[i], i, NET_LANE_REQUEST, 7, &t->gate);
    sem_post(&t->shut);
    step_add(t, &steps[GREEDY], GREEDY, NET_LANE_REQUEST, 8, &t->shut);
    sem_post(&t->gate);
    while (t->n < 2)
        net_loop_run_once(t->loop);
    assert_true(t->order[0] == GREEDY || t->order[1] == GREEDY);
    for (int i = 1; i < GREEDY; i++)
        sem_post(&t->gate);
    net_loop_run(t->loop);
    assert_int_equal(t->n, GREEDY + 1);
}

/* Endless scripts delay neither requests nor the files of the log. */
static void lanes_do_not_delay_each_other(void **state)
{
    struct test *t = *state;
    struct nm_env *env = net_loop_env(t->loop);
    struct step steps[5];

    step_add(t, &steps[0], 0, NET_LANE_SCRIPT, 1, &t->shut);
    step_add(t, &steps[1], 1, NET_LANE_SCRIPT, 2, &t->shut);
    step_add(t, &steps[2], 2, NET_LANE_REQUEST, 1, &t->gate);
    step_add(t, &steps[3], 3, NET_LANE_REQUEST, 1, &t->gate);
    steps[4] = (struct step){ .test = t, .gate = &t->gate, .id = 4 };
    steps[4].work =
        (struct nm_work){ .run = step_run, .done = on_step_done, .arg = &steps[4] };
    env->work(env, &steps[4].work);
    for (int i = 0; i < 3; i++)
        sem_post(&t->gate);
    while (t->n < 3)
        net_loop_run_once(t->loop);
    assert_true(t->order[0] > 1 && t->order[1] > 1 && t->order[2] > 1);
    sem_post(&t->shut);
    sem_post(&t->shut);
    net_loop_run(t->loop);
    assert_int_equal(t->n, 5);
}

/* The log is written while all other threads are blocked. */
static void log_does_not_wait_for_other_work(void **state)
{
    struct test *t = *state;
    struct step steps[12];
    struct nm_error e = { 0 };
    struct nm_env *env, *log_env;

    assert_int_equal(net_env(t->loop, "/tmp", &env, &e), 0);
    log_env = net_env_log(t->loop, env);
    for (int i = 0; i < 12; i++) {
        bool log = i == 11;

        steps[i] = (struct step){ .test = t, .gate = log ? &t->gate : &t->shut, .id = i };
        steps[i].work =
            (struct nm_work){ .run = step_run, .done = on_step_done, .arg = &steps[i] };
        (log ? log_env : env)->work(log ? log_env : env, &steps[i].work);
    }
    sem_post(&t->gate);
    while (!t->n)
        net_loop_run_once(t->loop);
    assert_int_equal(t->order[0], 11);
    for (int i = 0; i < 11; i++)
        sem_post(&t->shut);
    net_loop_run(t->loop);
    assert_int_equal(t->n, 12);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(tenants_share_a_lane, lane_set_up,
                                        lane_tear_down),
        cmocka_unit_test_setup_teardown(lanes_do_not_delay_each_other, lane_set_up,
                                        lane_tear_down),
        cmocka_unit_test_setup_teardown(log_does_not_wait_for_other_work, lane_set_up,
                                        lane_tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
