/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes policies in the Sentinel language: parsing and evaluation end within their
 * limits, and a policy that did not pass has a report. A line with "---" separates the
 * policy from the JSON object that it sees. */
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "../../../plugins/policy-sentinel/builtins.c"
#include "../../../plugins/policy-sentinel/expressions.c"
#include "../../../plugins/policy-sentinel/imports.c"
#include "../../../plugins/policy-sentinel/language.c"
#include "../../../plugins/policy-sentinel/lex.c"
#include "../../../plugins/policy-sentinel/memory.c"
#include "../../../plugins/policy-sentinel/operators.c"
#include "../../../plugins/policy-sentinel/parse.c"
#include "../../../plugins/policy-sentinel/parse_statements.c"
#include "../../../plugins/policy-sentinel/statements.c"
#include "../../../plugins/policy-sentinel/time.c"
#include "../../../plugins/policy-sentinel/value.c"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char *text = calloc(1, size + 1), *split, *report;
    struct sentinel_policy policy = { .name = "p", .text = text, .now = 1767366245 };
    enum sentinel_result result;
    json_t *input;

    memcpy(text, data, size);
    split = strstr(text, "\n---\n");
    input = split ? json_loads(split + 5, 0, NULL) : NULL;
    if (split)
        *split = '\0';
    policy.n = strlen(text);
    policy.limits = (struct sentinel_limits){ 200000, 8 << 20, 256 << 10, 4096, 0 };
    result = sentinel_check(&policy, &report);
    if ((result == SENTINEL_PASSED) != !report)
        abort();
    free(report);
    result = sentinel_evaluate(&policy, input, &report);
    if ((result == SENTINEL_PASSED) != !report)
        abort();
    free(report);
    json_decref(input);
    free(text);
    return 0;
}
