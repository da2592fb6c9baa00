/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how scaling policies are read. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "hcl/hcl.h"
#include "nomad/autoscaler.h"

static int policy_parse(struct nm_arena *arena, const char *text,
                        struct nomad_scale_policy *ret, struct nm_error *error)
{
    struct nm_value *value = NULL;

    assert_int_equal(nm_value_from_json(arena, text, strlen(text), &value, error), 0);
    return hcl_scaling_policy_read(value, arena, ret, error);
}

/* The policy has the form of a parsed job file: blocks are lists, and labels are
 * members. */
static void policy_of_a_job_file_is_read(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nomad_scale_policy plan;
    struct nm_error error = { 0 };

    (void)state;
    assert_int_equal(
        policy_parse(arena,
                     "{\"evaluation_interval\":\"5s\",\"cooldown\":\"1m\","
                     "\"on_check_error\":\"fail\",\"check\":[{\"cpu\":[{\"source\":"
                     "\"prometheus\",\"query\":\"up\",\"strategy\":[{\"target-value\":"
                     "[{\"target\":70,\"deep\":[1]}]}]}],\"x\":[{\"on_error\":\"ignore\","
                     "\"group\":\"g\",\"query_window\":\"2m\","
                     "\"strategy\":[{\"fixed-value\":[{\"value\":\"3\"}]}]}]}]}",
                     &plan, &error),
        0);
    assert_int_equal(plan.interval_ns, 5 * NM_SECOND);
    assert_int_equal(plan.cooldown_ns, NM_MINUTE);
    assert_int_equal(plan.cooldown_up_ns, NM_MINUTE);
    assert_int_equal(plan.check_count, 2);
    assert_string_equal(plan.checks[0]->source, "prometheus");
    assert_string_equal(plan.checks[0]->strategy, "target-value");
    assert_string_equal(nm_map_value(&plan.checks[0]->config, "target"), "70");
    assert_string_equal(nm_map_value(&plan.checks[0]->config, "deep"), "[1]");
    assert_true(plan.checks[0]->fails);
    assert_false(plan.checks[1]->fails);
    assert_string_equal(plan.checks[1]->source, "nomad-apm");
    assert_int_equal(plan.checks[1]->window_ns, 2 * NM_MINUTE);
    assert_string_equal(plan.checks[1]->group, "g");
}

static void invalid_policy_is_rejected(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nomad_scale_policy plan;
    struct nm_error error = { 0 };

    (void)state;
    assert_int_equal(policy_parse(arena, "{}", &plan, &error), 0);
    assert_int_equal(plan.check_count, 0);
    assert_int_equal(policy_parse(arena, "{\"cooldown\":\"soon\"}", &plan, &error),
                     -EINVAL);
    assert_non_null(strstr(error.what, "cooldown is not a valid duration"));
    assert_int_equal(
        policy_parse(arena, "{\"cooldown_on_scale_up\":\"soon\"}", &plan, &error),
        -EINVAL);
    assert_non_null(strstr(error.what, "cooldown_on_scale_up is not a valid duration"));
    assert_int_equal(
        policy_parse(arena, "{\"check\":{\"cpu\":{\"query\":\"x\"}}}", &plan, &error),
        -EINVAL);
    assert_string_equal(error.what, "check \"cpu\": it contains no strategy block");
    assert_int_equal(policy_parse(arena, "{\"check\":[3,[],{\"cpu\":7}]}", &plan, &error),
                     -EINVAL);
    assert_int_equal(policy_parse(arena, "[]", &plan, &error), 0);
    assert_int_equal(policy_parse(arena, "7", &plan, &error), 0);
}

static void dry_run_has_no_effect(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nomad_scale_policy plan;
    struct nm_error error = { 0 };

    (void)state;
    assert_int_equal(policy_parse(arena, "{\"target\":{\"t\":{\"dry-run\":\"false\"}}}",
                                  &plan, &error),
                     0);
    assert_int_equal(
        policy_parse(arena, "{\"target\":{\"t\":{\"dry-run\":\"true\"}}}", &plan, &error),
        -EINVAL);
    assert_int_equal(
        policy_parse(arena, "{\"target\":{\"t\":{\"dry-run\":true}}}", &plan, &error),
        -EINVAL);
    assert_non_null(strstr(error.what, "dry-run"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(policy_of_a_job_file_is_read),
        cmocka_unit_test(invalid_policy_is_rejected),
        cmocka_unit_test(dry_run_has_no_effect),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
