/* SPDX-License-Identifier: Apache-2.0 */
/* Tests of the errors of the parser: their positions and texts. */
#include "cases.h"

static bool diag_matches(const struct hcl_diag *d, const struct nm_value *w)
{
    const int at[] = { d->range.start.line, d->range.start.col, d->range.end.line,
                       d->range.end.col };

    for (size_t i = 0; i < 4; i++)
        if (w->v[i]->i != at[i])
            return false;
    return !strcmp(d->summary, w->v[4]->s) && !strcmp(d->detail, w->v[5]->s);
}

static void refusal_case_check(struct cases *c)
{
    const struct nm_value *text = nm_value_get(c->v, "hcl"),
                          *want = nm_value_get(c->v, "diags");
    bool any_order = nm_value_get(c->v, "any_order") != NULL,
         more = nm_value_get(c->v, "more") != NULL;
    struct nm_job *job = NULL;

    if (hcl_job_parse(text->s, text->len, &c->in, c->a, &job, &c->diags) == 0) {
        case_failed(c, "accepted");
        return;
    }
    if (!any_order && !more && want->n && want->n != c->diags.n)
        case_failed(c, "another number of diagnostics:");
    for (size_t i = 0; i < want->n && i < c->diags.n && !any_order; i++)
        if (!diag_matches(&c->diags.v[i], want->v[i])) {
            case_failed(c, "differs:");
            break;
        }
}

static void errors_have_recorded_positions(void **state)
{
    struct cases c;

    (void)state;
    cases_open(&c, "refused.jsonl");
    while (cases_next(&c))
        refusal_case_check(&c);
    cases_close(&c);
}

static const char invalid_job[] =
    "job \"x\" {\n\tprority\t= 1\n  group \"g\" {\n    counts = 3\n  }\n}\n";

static void errors_are_printed_with_excerpts(void **state)
{
    struct nm_arena *a = nm_arena_new();
    struct hcl_diags d = { 0 };
    struct nm_buf b = { 0 };
    struct nm_job *job;

    (void)state;
    assert_int_equal(hcl_job_parse(invalid_job, strlen(invalid_job), NULL, a, &job, &d),
                     -EINVAL);
    assert_int_equal(d.errors, 2);
    assert_string_equal(d.v[0].excerpt, "   2: \tprority\t= 1\n      \t^^^^^^^");
    hcl_diags_text(&d, &b);
    assert_string_equal(nm_buf_cstr(&b),
                        "input.hcl:2,2-9: Unsupported argument; An argument named "
                        "\"prority\" is not expected here. "
                        "Did you mean \"priority\"?\n"
                        "input.hcl:4,5-11: Unsupported argument; An argument named "
                        "\"counts\" is not expected here. "
                        "Did you mean \"count\"?");
    nm_buf_clear(&b);
    hcl_diags_report(&d, &b);
    assert_non_null(strstr(nm_buf_cstr(&b),
                           "Error: Unsupported argument\n\n  on input.hcl line 2:\n"));
    nm_buf_done(&b);
    hcl_diags_done(&d);
    nm_arena_free(a);
}

static void control_characters_are_replaced(void **state)
{
    static const char text[] = "job \"x\" {\n  prority = \"\x1b[2J\"\n}\n";
    struct nm_arena *a = nm_arena_new();
    struct hcl_diags d = { 0 };
    struct nm_buf b = { 0 };
    struct nm_job *job;

    (void)state;
    assert_int_equal(hcl_job_parse(text, strlen(text), NULL, a, &job, &d), -EINVAL);
    hcl_diags_report(&d, &b);
    assert_null(strchr(nm_buf_cstr(&b), '\x1b'));
    assert_non_null(strstr(nm_buf_cstr(&b), "prority = \"?[2J\""));
    nm_buf_done(&b);
    hcl_diags_done(&d);
    nm_arena_free(a);
}

/* Parsing ends at a syntax error: the first error is printed, the others are counted. */
static void further_errors_are_counted(void **state)
{
    static const char text[] = "job \"x\" {\n  a = 1;\n  b = 'x'\n}\n";
    struct nm_arena *a = nm_arena_new();
    struct hcl_diags d = { 0 };
    struct nm_buf b = { 0 };
    struct nm_job *job;

    (void)state;
    assert_int_equal(hcl_job_parse(text, strlen(text), NULL, a, &job, &d), -EINVAL);
    hcl_diags_text(&d, &b);
    assert_non_null(strstr(nm_buf_cstr(&b), "input.hcl:2,8-9: Invalid character; "));
    assert_non_null(strstr(nm_buf_cstr(&b), " other diagnostic(s)"));
    nm_buf_done(&b);
    hcl_diags_done(&d);
    nm_arena_free(a);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(errors_have_recorded_positions),
        cmocka_unit_test(errors_are_printed_with_excerpts),
        cmocka_unit_test(control_characters_are_replaced),
        cmocka_unit_test(further_errors_are_counted),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
