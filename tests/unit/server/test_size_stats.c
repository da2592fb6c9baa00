/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the values that are recommended for the CPU and the memory of tasks. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "server/scaling/task_size.h"

/* Returns the recommendation for the values 1 to 100 with this policy, or -1 if the
 * policy is invalid. */
static int64_t size_recommend(const char *type, int64_t min, int64_t max,
                              const char *policy)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_scaling_policy *scaling_policy = NM_NEW(arena, nm_scaling_policy);
    struct size_stats st = { 0 };
    struct size_policy read;
    struct nm_error error = { 0 };

    scaling_policy->type = type;
    scaling_policy->min = min;
    scaling_policy->max = max;
    assert_int_equal(nm_value_from_json(arena, policy, strlen(policy),
                                        &scaling_policy->policy, &error),
                     0);
    for (int i = 1; i <= 100; i++)
        size_stats_add(&st, i);
    if (size_policy_read(scaling_policy, &read, &error) < 0)
        return -1;
    return size_policy_recommend(&read, &st, nm_streq(type, "vertical_cpu"));
}

#define STRATEGY(name, config)                                                           \
    "{\"check\": {\"use\": {\"strategy\": {\"" name "\": " config "}}}}"

static void strategies_recommend_their_value(void **state)
{
    (void)state;
    assert_in_range(size_recommend("vertical_cpu", 0, 0, "{}"), 95,
                    100);                                              /* percentile 95 */
    assert_int_equal(size_recommend("vertical_mem", 0, 0, "{}"), 100); /* maximum */
    assert_int_equal(
        size_recommend("vertical_cpu", 0, 0, STRATEGY("app-sizing-avg", "{}")), 51);
    assert_int_equal(
        size_recommend("vertical_cpu", 0, 0, STRATEGY("app-sizing-max", "{}")), 100);
    assert_in_range(
        size_recommend("vertical_mem", 0, 0,
                       STRATEGY("app-sizing-percentile", "{\"percentile\": 50}")),
        50, 53);
    assert_int_equal(
        size_recommend("vertical_mem", 0, 0, STRATEGY("app-sizing-percentile", "{}")),
        size_recommend("vertical_mem", 0, 0,
                       STRATEGY("app-sizing-percentile", "{\"percentile\": 99}")));
    assert_int_equal(size_recommend("vertical_mem", 0, 0, STRATEGY("target-value", "{}")),
                     -1);
    assert_int_equal(
        size_recommend("vertical_mem", 0, 0,
                       STRATEGY("app-sizing-percentile", "{\"percentile\": 500}")),
        -1);
}

static void policy_limits_the_value(void **state)
{
    (void)state;
    assert_int_equal(size_recommend("vertical_mem", 200, -1, "{}"), 200);
    assert_int_equal(size_recommend("vertical_mem", 0, 64, "{}"), 64);
    assert_int_equal(size_recommend("vertical_mem", 0, 3, "{}"),
                     10); /* least memory of a task */
}

/* The load of the past loses its weight. */
static void new_values_replace_old_ones(void **state)
{
    struct size_stats st = { 0 };

    (void)state;
    for (int i = 0; i < 30000; i++)
        size_stats_add(&st, 1000);
    for (int i = 0; i < 200000; i++)
        size_stats_add(&st, 10);
    assert_in_range((int64_t)size_stats_get_percentile(&st, 99), 10, 11);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(strategies_recommend_their_value),
        cmocka_unit_test(policy_limits_the_value),
        cmocka_unit_test(new_values_replace_old_ones),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
