/* SPDX-License-Identifier: Apache-2.0 */
/* Interpreter of the Sentinel policy language.
 *
 * A run has limits for its steps, its memory and its stack, and no access to files,
 * processes or the network. It stops with an error when it reaches a limit. Runs share no
 * state, so that several threads can call these functions at the same time. */
#ifndef SENTINEL_LANGUAGE_H
#define SENTINEL_LANGUAGE_H

#include <jansson.h>
#include <stdint.h>
#include <stdlib.h>

struct sentinel_limits {
    uint64_t steps;   /* expressions and comparisons */
    size_t memory;    /* bytes, including the objects of the request */
    size_t stack;     /* bytes of the calling thread's stack */
    size_t report_n;  /* bytes of the report */
    int64_t until_ns; /* a time of sentinel_now_ns(); 0: no deadline */
};

/* Returns the monotonic time. */
int64_t sentinel_now_ns(void);

struct sentinel_policy {
    const char *name, *text; /* the name occurs in positions, such as "exec-only:2:1" */
    size_t n;                /* length of the text */
    int64_t now;             /* seconds since 1970, for `import "time"` */
    struct sentinel_limits limits;
};

/* Returns the limits for policies that the servers evaluate. */
struct sentinel_limits sentinel_default_limits(void);

enum sentinel_result {
    SENTINEL_PASSED,
    SENTINEL_FAILED,
    SENTINEL_ERROR,
    SENTINEL_TOO_LARGE, /* an evaluation has reached its limit of steps or memory */
    SENTINEL_TOO_SLOW,  /* an evaluation has reached its time limit */
};

/* Parses a policy. Returns SENTINEL_PASSED, or SENTINEL_ERROR with the position and the
 * reason in *ret_report, which the caller frees. */
enum sentinel_result sentinel_check(const struct sentinel_policy *policy,
                                    char **ret_report);
/* Evaluates the rule `main`. The members of `globals` are the objects that the policy
 * sees. *ret_report is NULL if the policy passed. Otherwise it explains the result, and
 * the caller frees it. */
enum sentinel_result sentinel_evaluate(const struct sentinel_policy *policy,
                                       json_t *globals, char **ret_report);

#endif
