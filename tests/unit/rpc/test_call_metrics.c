/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the names of the metrics of RPC calls. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <fnmatch.h>

#include "base/logging/metric.h"
#include "rpc/internal.h"

static int64_t clock_read(struct nm_env *env)
{
    (void)env;
    return 0;
}

static void metric_check_name(struct nm_env *env, int metric, const char *part,
                              const char *const *labels, double value)
{
    const struct nm_metric_row *row = nm_metric_row(metric);
    char pattern[128];

    (void)env, (void)labels, (void)value;
    if (!part)
        return;
    snprintf(pattern, sizeof pattern, "%.*s%s", (int)strcspn(row->name, "*"), row->name,
             part);
    for (char *separator; (separator = strpbrk(pattern, "._"));)
        *separator = '?';
    for (int i = 0; i < NM_METRICS; i++) {
        const struct nm_metric_row *other = nm_metric_row(i);

        if (other->type != row->type && fnmatch(pattern, other->name, 0) == 0)
            fail_msg("the metric of %s has the name of %s", part, other->name);
    }
}

/* Prometheus has underscores instead of dots, and one type for each name. */
static void no_call_has_the_name_of_another_metric(void **state)
{
    struct nm_env env = { .mono = clock_read, .measure = metric_check_name };
    struct rpc_server server = { .env = &env };
    struct rpc_call_state call = { .server = &server };

    (void)state;
    for (int i = 0; i < RPC_METHODS_N; i++) {
        call.pub.method = rpc_method(i);
        rpc_report_metrics(&call);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_call_has_the_name_of_another_metric),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
