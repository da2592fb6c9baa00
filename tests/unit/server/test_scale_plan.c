/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how scaling policies are read, and which of the values that their checks propose
 * is chosen. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "server/scaling/autoscale.h"

static int scale_plan_parse(struct nm_arena *a, const char *text, struct scale_plan *ret,
                            struct nm_error *e)
{
    struct nm_value *v = NULL;

    assert_int_equal(nm_value_from_json(a, text, strlen(text), &v, e), 0);
    return scale_plan_read(v, a, ret, e);
}

/* The policy has the form of a parsed job file: blocks are lists, and labels are
 * members. */
static void policy_of_a_job_file_is_read(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct scale_plan p;
    struct nm_error e = { 0 };

    (void)state;
    assert_int_equal(
        scale_plan_parse(
            a,
            "{\"evaluation_interval\":\"5s\",\"cooldown\":\"1m\","
            "\"on_check_error\":\"fail\",\"check\":[{\"cpu\":[{\"source\":"
            "\"prometheus\",\"query\":\"up\",\"strategy\":[{\"target-value\":"
            "[{\"target\":70,\"deep\":[1]}]}]}],\"x\":[{\"on_error\":\"ignore\","
            "\"group\":\"g\",\"query_window\":\"2m\","
            "\"strategy\":[{\"fixed-value\":[{\"value\":\"3\"}]}]}]}]}",
            &p, &e),
        0);
    assert_int_equal(p.interval_ns, 5 * NM_SECOND);
    assert_int_equal(p.cooldown_ns, NM_MINUTE);
    assert_int_equal(p.cooldown_up_ns, NM_MINUTE);
    assert_int_equal(p.n, 2);
    assert_string_equal(p.v[0].source, "prometheus");
    assert_string_equal(p.v[0].strategy, "target-value");
    assert_string_equal(nm_map_value(&p.v[0].config, "target"), "70");
    assert_string_equal(nm_map_value(&p.v[0].config, "deep"), "[1]");
    assert_true(p.v[0].fails);
    assert_false(p.v[1].fails);
    assert_string_equal(p.v[1].source, "nomad-apm");
    assert_int_equal(p.v[1].window_ns, 2 * NM_MINUTE);
    assert_string_equal(p.v[1].group, "g");
}

static void invalid_policy_is_rejected(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct scale_plan p;
    struct nm_error e = { 0 };

    (void)state;
    assert_int_equal(scale_plan_parse(a, "{}", &p, &e), 0);
    assert_int_equal(p.n, 0);
    assert_int_equal(scale_plan_parse(a, "{\"cooldown\":\"soon\"}", &p, &e), -EINVAL);
    assert_non_null(strstr(e.what, "cooldown is not a valid duration"));
    assert_int_equal(scale_plan_parse(a, "{\"cooldown_on_scale_up\":\"soon\"}", &p, &e),
                     -EINVAL);
    assert_non_null(strstr(e.what, "cooldown_on_scale_up is not a valid duration"));
    assert_int_equal(
        scale_plan_parse(a, "{\"check\":{\"cpu\":{\"query\":\"x\"}}}", &p, &e), -EINVAL);
    assert_string_equal(e.what, "check \"cpu\": it contains no strategy block");
    assert_int_equal(scale_plan_parse(a, "{\"check\":[3,[],{\"cpu\":7}]}", &p, &e),
                     -EINVAL);
    assert_int_equal(scale_plan_parse(a, "[]", &p, &e), 0);
    assert_int_equal(scale_plan_parse(a, "7", &p, &e), 0);
}

static void largest_proposed_count_wins(void **state)
{
    const char *why;
    const struct scale_vote up = { "", 7, "up", true }, more = { "", 9, "more", true },
                            none = { "", 5, "none", true },
                            down = { "", 2, "down", true },
                            in_g = { "g", 5, "none", true },
                            g_down = { "g", 3, "g", true },
                            missing = { "", 99, "", false };

    (void)state;
    assert_int_equal(scale_choose(5, NULL, 0, &why), 5);
    assert_int_equal(scale_choose(5, (struct scale_vote[]){ up, more, down }, 3, &why),
                     9);
    assert_string_equal(why, "more");
    assert_int_equal(scale_choose(5, (struct scale_vote[]){ none, down }, 2, &why), 5);
    assert_int_equal(scale_choose(5, (struct scale_vote[]){ in_g, g_down }, 2, &why), 3);
    assert_int_equal(
        scale_choose(5, (struct scale_vote[]){ in_g, g_down, none }, 3, &why), 5);
    assert_int_equal(scale_choose(5, (struct scale_vote[]){ down, missing }, 2, &why), 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(policy_of_a_job_file_is_read),
        cmocka_unit_test(invalid_policy_is_rejected),
        cmocka_unit_test(largest_proposed_count_wins),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
