/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a Sentinel policy, and writes the report about a policy that did not pass:
 *
 *     Result: false
 *
 *     FALSE - exec-only:1:1 - Rule "main"
 *       FALSE - exec-only:3:5 - task.driver is "exec" */
#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>

#include "internal.h"

#define MIB ((size_t)1 << 20)

struct sentinel_limits sentinel_default_limits(void)
{
    return (struct sentinel_limits){ .steps = 20 * 1000 * 1000,
                                     .memory = 256 * MIB,
                                     .stack = 512 * 1024,
                                     .report_n = 16 * 1024 };
}

/* ---- the report -------------------------------------------------------------------- */
struct sentinel_report {
    char *p;
    size_t n, max;
};

static void report_add(struct sentinel_report *report, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
static void report_add(struct sentinel_report *report, const char *format, ...)
{
    va_list args;
    int n;

    if (!report->p || report->n + 1 >= report->max)
        return;
    va_start(args, format);
    n = vsnprintf(report->p + report->n, report->max - report->n, format, args);
    va_end(args);
    report->n +=
        (size_t)n < report->max - report->n ? (size_t)n : report->max - report->n - 1;
}

static void report_add_result(struct sentinel_report *report, const char *indent,
                              struct sentinel_value value)
{
    report_add(report, "%s%s - ", indent,
               value.type == BOOL        ? value.b ? "TRUE" : "FALSE"
               : value.type == UNDEFINED ? "UNDEFINED"
                                         : value_type_name(value));
}

static void report_add_trace(struct sentinel_report *report,
                             const struct sentinel_run *run)
{
    for (const struct trace_line *line = run->trace; line; line = line->next) {
        char indent[24] = "";
        size_t n = 2 * (size_t)(line->depth < 10 ? line->depth + 1 : 10);

        memset(indent, ' ', n);
        report_add_result(report, indent, line->value);
        report_add(report, "%s:%u:%u - %.*s\n", run->policy->name, line->node->line,
                   line->node->column,
                   (int)(line->node->end - line->node->start > 400
                             ? 400
                             : line->node->end - line->node->start),
                   line->node->start);
    }
}

/* Adds to the report the origin of an undefined value: usually a member that does not
 * exist. */
static void report_add_undefined(struct sentinel_report *report,
                                 const struct sentinel_run *run,
                                 struct sentinel_value value)
{
    if (value.type != UNDEFINED || !value.where)
        return;
    report_add(report, "\nThe value is undefined at %s:%u:%u: %.*s\n", run->policy->name,
               value.where->line, value.where->column,
               (int)(value.where->end - value.where->start > 100
                         ? 100
                         : value.where->end - value.where->start),
               value.where->start);
}

static char *report_write(struct sentinel_run *run, struct sentinel_value result,
                          const char *result_text)
{
    struct sentinel_report report = { malloc(run->policy->limits.report_n), 0,
                                      run->policy->limits.report_n };

    report_add(&report, "Result: %.1000s\n\n", result_text);
    for (const struct sentinel_rule *rule = run->rules; rule; rule = rule->next) {
        const struct sentinel_node *at = rule->named ? rule->named : rule->node;

        report_add_result(&report, "", rule->value);
        report_add(&report, "%s:%u:%u - Rule \"%.100s\"\n", run->policy->name, at->line,
                   at->column, rule->name);
        if (rule == run->rules)
            report_add_trace(&report, run);
        report_add(&report, "%s", rule->next ? "\n" : "");
    }
    report_add_undefined(&report, run, result);
    if (run->printed)
        report_add(&report, "\nOutput of print():\n%s", run->printed->s);
    return report.p;
}

/* ---- a run ------------------------------------------------------------------------- */
static void run_init(struct sentinel_run *run, const struct sentinel_policy *policy)
{
    *run = (struct sentinel_run){ .policy = policy,
                                  .error_result = SENTINEL_ERROR,
                                  .memory_left = policy->limits.memory,
                                  .steps_left = policy->limits.steps,
                                  .stack = __builtin_frame_address(0) };
    run->rules_end = &run->rules;
    run->trace_end = &run->trace;
}

static char *report_write_error(const struct sentinel_run *run)
{
    struct sentinel_report report = { malloc(sizeof run->error + 16), 0,
                                      sizeof run->error + 16 };

    report_add(&report, "%s", run->error);
    return report.p;
}

/* A policy passes if `main` is true, or has no violations: an empty list, map or string,
 * or zero. */
static bool result_passes(struct sentinel_value value)
{
    return (value.type == BOOL && value.b) || (value.type == LIST && !value.list->n) ||
           (value.type == MAP && !value.map->n) ||
           (value.type == STRING && !value.text->n) || (value.type == INT && !value.i) ||
           (value.type == FLOAT && value.f == 0);
}

static enum sentinel_result run_evaluate(struct sentinel_run *run, json_t *globals,
                                         char **report)
{
    const struct sentinel_node *policy = parse_policy(run);
    struct sentinel_scope *scope = scope_new(run, NULL);
    const struct sentinel_variable *main;
    struct sentinel_value result;
    const char *name;
    json_t *j;

    json_object_foreach (globals, name, j)
        scope_declare(run, scope, name, value_from_api(run, j), false);
    if (statement_execute(run, scope, policy) != FLOW_NEXT)
        run_fail(run, policy,
                 "return, break and continue are only possible in functions "
                 "and loops");
    main = scope_find(run, scope, "main");
    if (!main)
        run_fail(run, NULL, "the policy needs a rule with the name \"main\"");
    result =
        main->value.type == RULE ? rule_evaluate(run, main->value.rule) : main->value;
    if (result_passes(result))
        return SENTINEL_PASSED;
    *report = report_write(run, result, value_to_text(run, result)->s);
    return SENTINEL_FAILED;
}

enum sentinel_result sentinel_evaluate(const struct sentinel_policy *policy,
                                       json_t *globals, char **ret_report)
{
    enum sentinel_result result;
    struct sentinel_run run;

    *ret_report = NULL;
    run_init(&run, policy);
    if (setjmp(run.on_error) == 0) {
        result = run_evaluate(&run, globals, ret_report);
    } else {
        result = run.error_result;
        *ret_report = report_write_error(&run);
    }
    json_decref(run.json);
    run_free(&run);
    return result;
}

enum sentinel_result sentinel_check(const struct sentinel_policy *policy,
                                    char **ret_report)
{
    enum sentinel_result result;
    struct sentinel_run run;

    *ret_report = NULL;
    run_init(&run, policy);
    if (setjmp(run.on_error) == 0) {
        parse_policy(&run);
        result = SENTINEL_PASSED;
    } else {
        result = SENTINEL_ERROR;
        *ret_report = report_write_error(&run);
    }
    run_free(&run);
    return result;
}
