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
struct report {
    char *p;
    size_t n, max;
};

static void report_add(struct report *o, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
static void report_add(struct report *o, const char *format, ...)
{
    va_list args;
    int n;

    if (!o->p || o->n + 1 >= o->max)
        return;
    va_start(args, format);
    n = vsnprintf(o->p + o->n, o->max - o->n, format, args);
    va_end(args);
    o->n += (size_t)n < o->max - o->n ? (size_t)n : o->max - o->n - 1;
}

static void report_add_result(struct report *o, const char *indent, struct value v)
{
    report_add(o, "%s%s - ", indent,
               v.type == BOOL        ? v.b ? "TRUE" : "FALSE"
               : v.type == UNDEFINED ? "UNDEFINED"
                                     : value_type_name(v));
}

static void report_add_trace(struct report *o, const struct run *r)
{
    for (const struct trace_line *t = r->trace; t; t = t->next) {
        char indent[24] = "";
        size_t n = 2 * (size_t)(t->depth < 10 ? t->depth + 1 : 10);

        memset(indent, ' ', n);
        report_add_result(o, indent, t->value);
        report_add(
            o, "%s:%u:%u - %.*s\n", r->policy->name, t->node->line, t->node->column,
            (int)(t->node->end - t->node->start > 400 ? 400
                                                      : t->node->end - t->node->start),
            t->node->start);
    }
}

/* Adds to the report the origin of an undefined value: usually a member that does not
 * exist. */
static void report_add_undefined(struct report *o, const struct run *r, struct value v)
{
    if (v.type != UNDEFINED || !v.where)
        return;
    report_add(
        o, "\nThe value is undefined at %s:%u:%u: %.*s\n", r->policy->name, v.where->line,
        v.where->column,
        (int)(v.where->end - v.where->start > 100 ? 100 : v.where->end - v.where->start),
        v.where->start);
}

static char *report_write(struct run *r, struct value result, const char *result_text)
{
    struct report o = { malloc(r->policy->limits.report_n), 0,
                        r->policy->limits.report_n };

    report_add(&o, "Result: %.1000s\n\n", result_text);
    for (const struct rule *rule = r->rules; rule; rule = rule->next) {
        const struct node *at = rule->named ? rule->named : rule->node;

        report_add_result(&o, "", rule->value);
        report_add(&o, "%s:%u:%u - Rule \"%.100s\"\n", r->policy->name, at->line,
                   at->column, rule->name);
        if (rule == r->rules)
            report_add_trace(&o, r);
        report_add(&o, "%s", rule->next ? "\n" : "");
    }
    report_add_undefined(&o, r, result);
    if (r->printed)
        report_add(&o, "\nOutput of print():\n%s", r->printed->s);
    return o.p;
}

/* ---- a run ------------------------------------------------------------------------- */
static void run_init(struct run *r, const struct sentinel_policy *p)
{
    *r = (struct run){ .policy = p,
                       .memory_left = p->limits.memory,
                       .steps_left = p->limits.steps,
                       .stack = __builtin_frame_address(0) };
    r->rules_end = &r->rules;
    r->trace_end = &r->trace;
}

static char *report_write_error(const struct run *r)
{
    struct report o = { malloc(sizeof r->error + 16), 0, sizeof r->error + 16 };

    report_add(&o, "%s", r->error);
    return o.p;
}

/* A policy passes if `main` is true, or has no violations: an empty list, map or string,
 * or zero. */
static bool result_passes(struct value v)
{
    return (v.type == BOOL && v.b) || (v.type == LIST && !v.list->n) ||
           (v.type == MAP && !v.map->n) || (v.type == STRING && !v.s->n) ||
           (v.type == INT && !v.i) || (v.type == FLOAT && v.f == 0);
}

static enum sentinel_result run_evaluate(struct run *r, json_t *globals, char **report)
{
    const struct node *policy = parse_policy(r);
    struct scope *s = scope_new(r, NULL);
    const struct variable *main;
    struct value result;
    const char *name;
    json_t *j;

    json_object_foreach(globals, name, j)
        scope_declare(r, s, name, value_from_api(r, j), false);
    if (statement_execute(r, s, policy) != FLOW_NEXT)
        run_fail(r, policy,
                 "return, break and continue are only possible in functions "
                 "and loops");
    main = scope_find(r, s, "main");
    if (!main)
        run_fail(r, NULL, "the policy needs a rule with the name \"main\"");
    result = main->value.type == RULE ? rule_evaluate(r, main->value.rule) : main->value;
    if (result_passes(result))
        return SENTINEL_PASSED;
    *report = report_write(r, result, value_to_text(r, result)->s);
    return SENTINEL_FAILED;
}

enum sentinel_result sentinel_evaluate(const struct sentinel_policy *p, json_t *globals,
                                       char **ret_report)
{
    enum sentinel_result result;
    struct run r;

    *ret_report = NULL;
    run_init(&r, p);
    if (setjmp(r.on_error) == 0) {
        result = run_evaluate(&r, globals, ret_report);
    } else {
        result = SENTINEL_ERROR;
        *ret_report = report_write_error(&r);
    }
    json_decref(r.json);
    run_free(&r);
    return result;
}

enum sentinel_result sentinel_check(const struct sentinel_policy *p, char **ret_report)
{
    enum sentinel_result result;
    struct run r;

    *ret_report = NULL;
    run_init(&r, p);
    if (setjmp(r.on_error) == 0) {
        parse_policy(&r);
        result = SENTINEL_PASSED;
    } else {
        result = SENTINEL_ERROR;
        *ret_report = report_write_error(&r);
    }
    run_free(&r);
    return result;
}
