/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the output of -json and -t: objects have the form of Nomad's client library. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "cli/cli_internal.h"

static json_t *json_normalize_text(const char *type, const char *text)
{
    json_t *value = json_loads(text, 0, NULL), *r;

    assert_non_null(value);
    r = cli_json_normalize(type, value);
    json_decref(value);
    return r;
}

static void missing_members_have_zero_values(void **state)
{
    json_t *e = json_normalize_text("Evaluation", "{\"ID\": \"e1\", \"Priority\": 50}");

    (void)state;
    assert_string_equal(json_text(e, "ID"), "e1");
    assert_true(json_is_string(json_object_get(e, "NextEval")));
    assert_true(json_is_false(json_object_get(e, "AnnotatePlan")));
    assert_true(json_is_null(json_object_get(e, "FailedTGAllocs")));
    assert_null(json_object_get(e, "LeaderACL")); /* an internal member of the servers */
    json_decref(e);
}

static void optional_stub_members_are_omitted(void **state)
{
    json_t *list = json_normalize_text(
        "NodeListStub", "[{\"ID\": \"n1\", \"Attributes\": null},"
                        " {\"ID\": \"n2\", \"Attributes\": {\"os.name\": \"x\"}}]");

    (void)state;
    assert_int_equal(json_array_size(list), 2);
    assert_null(json_object_get(json_array_get(list, 0), "Attributes"));
    assert_string_equal(
        json_text(json_member(json_array_get(list, 1), "Attributes"), "os.name"), "x");
    json_decref(list);
}

static void null_stays_null(void **state)
{
    json_t *value = cli_json_normalize("Deployment", NULL);

    (void)state;
    assert_true(json_is_null(value));
    json_decref(value);
}

static void words_are_quoted_for_the_shell(void **state)
{
    struct cli cli = { .arena = nm_arena_new() };

    (void)state;
    assert_string_equal(cli_shell_quote(&cli, "a-b/c=1"), "a-b/c=1");
    assert_string_equal(cli_shell_quote(&cli, "a b"), "'a b'");
    assert_string_equal(cli_shell_quote(&cli, "it's"), "'it'\\''s'");
    assert_string_equal(cli_shell_quote(&cli, ""), "''");
    assert_string_equal(cli_shell_quote(&cli, "*"), "'*'");
    nm_arena_free(cli.arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(missing_members_have_zero_values),
        cmocka_unit_test(optional_stub_members_are_omitted),
        cmocka_unit_test(null_stays_null),
        cmocka_unit_test(words_are_quoted_for_the_shell),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
