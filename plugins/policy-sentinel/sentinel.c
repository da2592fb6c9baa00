/* SPDX-License-Identifier: Apache-2.0 */
/* policy-sentinel: evaluates the policies of the cluster that are written in the Sentinel
 * language (`nomad sentinel apply`). */
#include <errno.h>
#include <string.h>
#include <time.h>

#include "language.h"
#include "nomad/policy.h"

/* Concurrent runs share the processors. After 5 seconds, the host would restart this
 * plugin, and refuse the requests of all namespaces. */
#define RUN_TIMEOUT_NS 3000000000LL
/* The parser allocates each value before the limits of a run apply. */
#define INPUT_VALUES_MAX 1000000

/* Removes trailing empty lines, which would separate the report from the text that
 * follows it. */
static void report_trim(char *report)
{
    size_t n = strlen(report);

    while (n && report[n - 1] == '\n')
        report[--n] = '\0';
}

/* Returns an upper bound for the number of values in a JSON text. */
static size_t input_count_values(const char *text)
{
    size_t count = 1;

    for (; *text; text++) {
        count += *text == ',' || *text == '{' || *text == '[';
        if (*text != '"')
            continue;
        while (*++text && *text != '"')
            text += *text == '\\' && text[1];
        if (!*text)
            break;
    }
    return count;
}

static int sentinel_decide(struct nomad_instance *in,
                           const struct nomad_policy_request *rq,
                           struct nomad_policy_verdict *out)
{
    struct sentinel_policy sentinel_policy = {
        .name = rq->policy_name,
        .text = rq->policy_text,
        .now = (int64_t)time(NULL),
        .limits = sentinel_default_limits(),
    };
    enum sentinel_result result;
    json_error_t e;
    json_t *input;
    const char *reason;
    char *report;
    bool is_check = !strcmp(rq->operation, "policy.check");
    int code = 0;

    if (!rq->policy_name) /* the plugin has no rules of its own */
        return 0;
    sentinel_policy.limits.until_ns = sentinel_now_ns() + RUN_TIMEOUT_NS;
    sentinel_policy.n = strlen(rq->policy_text);
    if (is_check) {
        result = sentinel_check(&sentinel_policy, &report);
    } else {
        if (input_count_values(rq->policy_input) > INPUT_VALUES_MAX)
            return nomad_fail(in, -EMSGSIZE,
                              "the objects have more than %d values: split the job",
                              INPUT_VALUES_MAX);
        input = json_loads(rq->policy_input, 0, &e);
        if (!input)
            return nomad_fail(in, -EMSGSIZE, "the request cannot be read: %s", e.text);
        result = sentinel_evaluate(&sentinel_policy, input, &report);
        json_decref(input);
    }
    if (report)
        report_trim(report);
    reason = report ? report : "the policy needs too much memory";
    if (result == SENTINEL_TOO_LARGE || result == SENTINEL_TOO_SLOW)
        code = nomad_fail(in, result == SENTINEL_TOO_SLOW ? -EAGAIN : -EMSGSIZE, "%s",
                          reason);
    else if (result == SENTINEL_ERROR && !is_check)
        code = nomad_fail(in, -EDOM, "%s", reason);
    else if (result != SENTINEL_PASSED)
        out->deny(out->ref, reason);
    free(report);
    return code;
}

static const struct nomad_policy policy = { .size = sizeof policy,
                                            .decide = sentinel_decide };
NOMAD_FACT("policy_language", "Sentinel");
NOMAD_FACT("policy_keyword", "*");
NOMAD_PLUGIN(POLICY, "sentinel", "1.0.0", &policy);
