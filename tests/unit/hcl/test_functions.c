/* SPDX-License-Identifier: Apache-2.0 */
/* Tests of all functions and operators: their values, their text inside of a template,
 * and their errors. */
#include "cases.h"

static void check_failure(struct cases *c)
{
    const struct nm_value *at = nm_value_get(c->v, "at");
    const struct hcl_diag *d = c->diags.n ? &c->diags.v[0] : NULL;

    if (!d || strcmp(d->summary, nm_value_get_str(c->v, "summary", "")) != 0 ||
        strcmp(d->detail, nm_value_get_str(c->v, "detail", d->detail)) != 0 ||
        d->range.start.col != at->v[0]->i || d->range.end.col != at->v[1]->i)
        case_failed(c, "fails differently:");
}

static void expression_case_check(struct cases *c)
{
    const struct nm_value *expr = nm_value_get(c->v, "expr"),
                          *want = nm_value_get(c->v, "value");
    const char *text = NULL, *want_text = nm_value_get_str(c->v, "text", NULL),
               *diff = "";
    bool fails = nm_value_get(c->v, "at") != NULL;
    struct nm_value *got = NULL;

    c->name = expr->s;
    if (hcl_eval_text(expr->s, expr->len, &c->in, c->a, &got, &text, &c->diags) < 0) {
        if (fails)
            check_failure(c);
        else
            case_failed(c, "fails:");
        return;
    }
    if (fails)
        case_failed(c, "does not fail");
    if (want)
        diff = value_difference(c->a, value_prune(c->a, got), value_prune(c->a, want),
                                "value");
    if (*diff)
        case_failed(c, diff);
    if (want_text && (!text || strcmp(text, want_text) != 0))
        case_failed(
            c, nm_arena_printf(c->a, "text is %s, expected %s", nm_s(text), want_text));
}

static void functions_return_recorded_values(void **state)
{
    struct cases c;

    (void)state;
    cases_open(&c, "functions.jsonl");
    while (cases_next(&c))
        expression_case_check(&c);
    cases_close(&c);
}

/* Cases that were not recorded from Nomad. */
static const struct {
    const char *expr, *text;
} additional_cases[] = {
    { "upper(\"gr\\u00fc\\u00df\")", "GR\u00dc\u00df" },
    { "strlen(\"e\\u0301\")", "1" },
    { "reverse(\"ab\\u0301c\")", "cb\u0301a" },
    { "strlen(\"\\U0001F680\\U0001F469\")", "2" },
    { "join(\",\", sort(setunion([\"b\"], [\"a\"])))", "a,b" },
    { "format(\"%05d|%-5s|%+d\", 42, \"ab\", 7)", "00042|ab   |+7" },
    { "cidrsubnet(\"10.0.0.0/8\", 8, 255)", "10.255.0.0/16" },
    { "regex_replace(\"abc\", \"b*\", \"-\")", "-a-c-" },
    { "jsonencode(yamldecode(\"a: &x [1, 2]\\nb: *x\\n\"))",
      "{\"a\":[1,2],\"b\":[1,2]}" },
    { "timeadd(\"2024-02-28T23:59:59Z\", \"1s\")", "2024-02-29T00:00:00Z" },
    { "formatdate(\"EEEE\", \"2024-02-29T00:00:00Z\")", "Thursday" },
    { "parseint(\"-zZ\", 62)", "-2231" },
    { "jsonencode({ for k, v in { a = 1, b = 2 } : v => k })",
      "{\"1\":\"a\",\"2\":\"b\"}" },
    { "jsonencode([for x in [1, 2, 3] : x if x != 2])", "[1,3]" },
    { "\"%{ for x in [1, 2] ~}\\n ${x},\\n%{ endfor ~}\\n\"", "1,\n2,\n" },
    { "1 + 2 * 3 == 7 ? \"yes\" : \"no\"", "yes" },
    { "\"$${x}%%{y}\"", "${x}%{y}" },
    { "\"${node.meta[\"a b\"].c}\"", "${node.meta[\"a b\"].c}" },
};

static void additional_cases_return_expected_values(void **state)
{
    (void)state;
    for (size_t i = 0; i < NM_COUNT(additional_cases); i++) {
        struct nm_arena *a = nm_arena_new();
        struct hcl_diags d = { 0 };
        struct nm_value *v;
        const char *text = NULL;
        struct nm_buf b = { 0 };

        if (hcl_eval_text(additional_cases[i].expr, strlen(additional_cases[i].expr),
                          NULL, a, &v, &text, &d) < 0) {
            hcl_diags_text(&d, &b);
            fail_msg("%s: %s", additional_cases[i].expr, nm_buf_cstr(&b));
        }
        if (!text || strcmp(text, additional_cases[i].text) != 0)
            fail_msg("%s: is %s, expected %s", additional_cases[i].expr, nm_s(text),
                     additional_cases[i].text);
        hcl_diags_done(&d);
        nm_arena_free(a);
    }
}

/* Variables of -var options need no declaration here. */
static void given_variables_need_no_declaration(void **state)
{
    struct nm_arena *a = nm_arena_new();
    struct hcl_job_input in = { 0 };
    struct hcl_diags d = { 0 };
    const char *text;
    struct nm_value *v;

    (void)state;
    nm_strings_push(a, &in.vars, "who=you");
    assert_int_equal(hcl_eval_text("upper(var.who)", 14, &in, a, &v, &text, &d), 0);
    assert_string_equal(text, "YOU");
    hcl_diags_done(&d);
    nm_arena_free(a);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(functions_return_recorded_values),
        cmocka_unit_test(additional_cases_return_expected_values),
        cmocka_unit_test(given_variables_need_no_declaration)
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
