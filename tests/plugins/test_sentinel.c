/* SPDX-License-Identifier: Apache-2.0 */
/* Tests policy-sentinel: the language, its limits, and the report about a failed policy.
 * tests/plugins/src/sentinel.txt has the cases of the language. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "policy-sentinel/language.h"

/* Friday, 2026-01-02 15:04:05 UTC */
#define NOW 1767366245

static const char input[] =
    "{\"job\": {\"ID\": \"web\", \"ParentID\": \"\", \"Meta\": {\"Owner\": \"anna\"},"
    " \"Constraints\": null, \"TaskGroups\": [{\"Name\": \"g\", \"Count\": 2,"
    " \"EphemeralDisk\": {\"SizeMB\": 300}, \"Tasks\": [{\"Name\": \"t\","
    " \"Driver\": \"docker\", \"Config\": {\"image\": \"registry.example/web:1\","
    " \"ExtraHosts\": [\"a\"]}, \"Resources\": {\"CPU\": 500, \"MemoryMB\": 256}}]}]},"
    " \"existing_job\": null, \"job_exists\": false}";

static enum sentinel_result policy_run(const char *text, char **ret_report)
{
    struct sentinel_policy policy = { "p", text, strlen(text), NOW,
                                      sentinel_default_limits() };
    json_t *globals = json_loads(input, 0, NULL);
    enum sentinel_result result;

    assert_non_null(globals);
    result = sentinel_evaluate(&policy, globals, ret_report);
    json_decref(globals);
    return result;
}

/* A case is a line "pass EXPRESSION", "fail EXPRESSION", "undefined EXPRESSION" or "error
 * TEXT | EXPRESSION". An indented line continues the policy before `main`. */
static void expressions_have_their_documented_value(void **state)
{
    FILE *file = fopen(SENTINEL_CASES, "re");
    char line[2000], before[4000] = "", policy[8000], word[20], *e, *reason, *report;
    int n = 0;

    (void)state;
    assert_non_null(file);
    while (fgets(line, sizeof line, file)) {
        enum sentinel_result result, expected;

        n++;
        if (line[0] == ' ') {
            strncat(before, line, sizeof before - strlen(before) - 1);
            continue;
        }
        if (line[0] == '#' || line[0] == '\n')
            continue;
        line[strcspn(line, "\n")] = '\0';
        assert_int_equal(sscanf(line, "%19s", word), 1);
        e = line + strlen(word) + 1;
        reason = !strcmp(word, "error") ? e : NULL;
        if (reason) {
            e = strstr(reason, " | ");
            assert_non_null(e);
            *e = '\0';
            e += 3;
        }
        snprintf(policy, sizeof policy, "%smain = rule { %s }\n", before, e);
        *before = '\0';
        result = policy_run(policy, &report);
        expected = !strcmp(word, "pass") ? SENTINEL_PASSED
                   : reason              ? SENTINEL_ERROR
                                         : SENTINEL_FAILED;
        if (result != expected || (reason && !strstr(report, reason)) ||
            (!strcmp(word, "undefined") && !strstr(report, "Result: undefined")))
            fail_msg("line %d: %s: result %d: %s", n, e, result,
                     report ? report : "passed");
        free(report);
    }
    fclose(file);
}

/* The form is that of Nomad's documentation. */
static void report_shows_rules_and_conditions(void **state)
{
    char *report;

    (void)state;
    assert_int_equal(
        policy_run("# comment\n"
                   "main = rule { only_exec }\n"
                   "only_exec = rule {\n"
                   "    all job.task_groups as tg {\n"
                   "        all tg.tasks as task { task.driver is \"exec\" }\n"
                   "    }\n"
                   "}\n",
                   &report),
        SENTINEL_FAILED);
    assert_string_equal(report,
                        "Result: false\n\n"
                        "FALSE - p:2:1 - Rule \"main\"\n"
                        "  FALSE - p:4:5 - all job.task_groups as tg {\n"
                        "        all tg.tasks as task { task.driver is \"exec\" }\n"
                        "    }\n"
                        "    FALSE - p:5:9 - all tg.tasks as task { task.driver is "
                        "\"exec\" }\n"
                        "      FALSE - p:5:32 - task.driver is \"exec\"\n\n"
                        "FALSE - p:3:1 - Rule \"only_exec\"\n");
    free(report);
}

static void limits_end_a_policy(void **state)
{
    static const struct {
        const char *text, *reason;
    } all[] = {
        { "f = func(x) { return f(x) }\nmain = rule { f(1) }", "nested too deeply" },
        { "l = [1]\nfor l as x { append(l, x) }\nmain = rule { true }",
          "needs more than" },
        { "s = \"abcdefgh\"\nfor range(40) as i { s += s }\nmain = rule { true }",
          "MiB of memory" },
        { "main = rule { main }", "depends on itself" },
        { "main = rule { \"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa!\" matches "
          "\"^(a+)+$\" }",
          "matching the regular expression failed" },
        { "s = \"a\"\nfor range(16) as i { s += s }\n"
          "main = rule { s matches \"[ab]+[cd]\" }",
          "takes too long" },
        { "s = \"a\"\nfor range(15) as i { s += s }\ns += \"!\" + s\n"
          "main = rule { s matches \"[ab]{40000}\" }",
          "takes too long" },
    };
    char *report, *deep = malloc(200001);

    (void)state;
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        bool is_too_large = strstr(all[i].reason, "needs more") ||
                            strstr(all[i].reason, "MiB") ||
                            strstr(all[i].reason, "too long");

        assert_int_equal(policy_run(all[i].text, &report),
                         is_too_large ? SENTINEL_TOO_LARGE : SENTINEL_ERROR);
        if (!strstr(report, all[i].reason))
            fail_msg("%s: %s", all[i].text, report);
        free(report);
    }
    memset(deep, '(', 200000);
    deep[200000] = '\0';
    assert_int_equal(policy_run(deep, &report), SENTINEL_ERROR);
    assert_non_null(strstr(report, "nested too deeply"));
    free(report);
    free(deep);
}

static void deadline_ends_a_policy(void **state)
{
    static const char text[] = "main = rule { all range(10000) as i { i >= 0 } }";
    struct sentinel_policy policy = { "p", text, strlen(text), NOW,
                                      sentinel_default_limits() };
    json_t *globals = json_object();
    char *report;

    (void)state;
    policy.limits.until_ns = sentinel_now_ns() - 1;
    assert_int_equal(sentinel_evaluate(&policy, globals, &report), SENTINEL_TOO_SLOW);
    assert_non_null(strstr(report, "the server is busy"));
    free(report);
    json_decref(globals);
}

static void syntax_errors_have_a_position(void **state)
{
    struct sentinel_policy policy = { "p", "main = rule {\n  1 +\n}\n", 22, NOW,
                                      sentinel_default_limits() };
    char *report;

    (void)state;
    assert_int_equal(sentinel_check(&policy, &report), SENTINEL_ERROR);
    assert_string_equal(report, "p:3:1: a value is expected before '}'");
    free(report);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(expressions_have_their_documented_value),
        cmocka_unit_test(report_shows_rules_and_conditions),
        cmocka_unit_test(limits_end_a_policy),
        cmocka_unit_test(deadline_ends_a_policy),
        cmocka_unit_test(syntax_errors_have_a_position),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
