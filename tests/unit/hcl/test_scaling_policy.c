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

#define CHECK(settings, strategy, config)                                                \
    "'check':{'c':{" settings "'strategy':{'" strategy "':{" config "}}}}"
#define TARGET(config) CHECK("", "pass-through", "") ",'target':{'t':{" config "}}"

static void ignored_settings_are_named(void **state)
{
    static const struct {
        enum hcl_scaled scaled;
        const char *members, *warning; /* NULL: none */
    } rows[] = {
        { HCL_SCALED_GROUP, "", NULL },
        { HCL_SCALED_GROUP, CHECK("", "target-value", "'target':1,'max_scale_up':0"),
          NULL },
        { HCL_SCALED_GROUP, CHECK("", "of-a-plugin", "'any':1"), NULL },
        { HCL_SCALED_GROUP, CHECK("", "target-value", "'treshold':1"),
          "mean threshold?" },
        { HCL_SCALED_GROUP, CHECK("", "fixed-value", "'delta':1"),
          "delta in check \"c\"" },
        { HCL_SCALED_GROUP, CHECK("'query_window':'5m',", "pass-through", ""),
          "current value" },
        { HCL_SCALED_GROUP,
          CHECK("'source':'p','query_window':'5m',", "threshold",
                "'within_bounds_trigger':3"),
          NULL },
        { HCL_SCALED_GROUP, CHECK("", "threshold", "'within_bounds_trigger':3"),
          "must be 1" },
        { HCL_SCALED_GROUP, TARGET("'Job':'other'"), "ignores settings: target" },
        { HCL_SCALED_GROUP, "'target':[{'dry-run':'true'}]",
          "no effect: the target block needs a name" },
        { HCL_SCALED_GROUP, "'check':{'c':{'strategy':[{'a':[{}]},{'b':[{}]}]}}",
          "only one strategy" },
        { HCL_SCALED_MACHINES, "", "needs a check" },
        { HCL_SCALED_MACHINES, TARGET("'node_purge':true,'node_class':'a','own':1"),
          NULL },
        { HCL_SCALED_MACHINES, TARGET("'dry_run':'true'"), "no effect: 'dry_run'" },
        { HCL_SCALED_MACHINES, TARGET("'dry-run':'True'"), "no effect: dry-run must be" },
        { HCL_SCALED_MACHINES, TARGET("'node_selector_strategy':'Empty'"),
          "no effect: node_selector" },
        { HCL_SCALED_MACHINES, TARGET("'node_selector_strategy':'newest_create_index'"),
          "least work" },
        { HCL_SCALED_MACHINES, TARGET("'node_filter_ignore_drain':true"),
          "settings: node_filter" },
        { HCL_SCALED_TASK, CHECK("", "app-sizing-percentile", "'percentile':9"), NULL },
        { HCL_SCALED_TASK, CHECK("", "target-value", ""), "no effect: use the strategy" },
        { HCL_SCALED_TASK, CHECK("'query':'q',", "app-sizing-max", ""),
          "query in check" },
        { HCL_SCALED_TASK, "'cooldown':'1m'", "ignores settings: cooldown" },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        char *json = nm_arena_printf(arena, "{%s}", rows[i].members);
        struct nm_error error = { 0 };
        struct nm_value *value;
        const char *text;

        for (char *quote = json; (quote = strchr(quote, '\''));)
            *quote = '"';
        assert_int_equal(nm_value_from_json(arena, json, strlen(json), &value, &error),
                         0);
        text = hcl_scaling_policy_explain(value, rows[i].scaled, arena);
        if (rows[i].warning ? !strstr(nm_s(text), rows[i].warning) : text != NULL)
            fail_msg("%s: %s", json, nm_s(text));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(policy_of_a_job_file_is_read),
        cmocka_unit_test(invalid_policy_is_rejected),
        cmocka_unit_test(dry_run_has_no_effect),
        cmocka_unit_test(ignored_settings_are_named),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
