/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the strategies that are included in HashiCorp's Nomad Autoscaler.
 *
 *   target-value   the count that brings the metric to its target
 *   threshold      changes the count by a step while the metric is between two bounds
 *   fixed-value    a constant count
 *   pass-through   the metric itself is the count */
#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "autoscaler.h"

/* Reads a number from the configuration. Returns 1 and the number, 0 if it is not set, or
 * -EINVAL after nomad_fail. */
static int config_get_number(struct nomad_instance *in, const nomad_map *config,
                             const char *name, double *ret)
{
    for (uint32_t i = 0; i < config->n; i++) {
        char *end;

        if (strcmp(config->k[i], name) != 0)
            continue;
        *ret = strtod(config->v[i], &end);
        if (!*config->v[i] || *end || !isfinite(*ret))
            return nomad_fail(in, -EINVAL, "%s must be a number, not '%s'", name,
                              config->v[i]);
        return 1;
    }
    return 0;
}

/* Converts a number to a count from 0 to 1e9. */
static int64_t number_round(double value)
{
    return value < 0 ? 0 : value > 1e9 ? 1000000000 : (int64_t)value;
}

/* Limits the change to the configured maximum. A maximum of 0 forbids this direction. */
static int change_apply_limits(struct nomad_instance *in, struct nomad_decide *decide)
{
    double up = INFINITY, down = INFINITY;

    if (config_get_number(in, &decide->config, "max_scale_up", &up) < 0 ||
        config_get_number(in, &decide->config, "max_scale_down", &down) < 0)
        return -EINVAL;
    if (up < 0 || down < 0)
        return nomad_fail(in, -EINVAL,
                          "max_scale_up and max_scale_down cannot be negative");
    if (decide->new_count > decide->count + number_round(up))
        decide->new_count = decide->count + number_round(up);
    if (decide->new_count < decide->count - number_round(down))
        decide->new_count = decide->count - number_round(down);
    return 0;
}

static const char *scale_direction(const struct nomad_decide *decide)
{
    return decide->new_count > decide->count ? "up" : "down";
}

static int target_value(struct nomad_instance *in, struct nomad_decide *decide)
{
    double target = 0, slack = 0.01, metric = decide->values[decide->n - 1], factor;
    int r = config_get_number(in, &decide->config, "target", &target);

    if (r == 0)
        return nomad_fail(in, -EINVAL,
                          "the strategy target-value needs the setting 'target'");
    if (r < 0 || config_get_number(in, &decide->config, "threshold", &slack) < 0)
        return -EINVAL;
    factor = target != 0 ? metric / target : metric;
    snprintf(decide->reason, sizeof decide->reason, "%g is %g times the target of %g",
             metric, factor, target);
    if (fabs(factor - 1) <= slack)
        return 0;
    decide->new_count =
        number_round(ceil(decide->count ? (double)decide->count * factor : factor));
    return 0;
}

static int strategy_threshold(struct nomad_instance *in, struct nomad_decide *decide)
{
    double low = -INFINITY, high = INFINITY, enough = 5, delta, percent, value;
    int a = config_get_number(in, &decide->config, "lower_bound", &low),
        b = config_get_number(in, &decide->config, "upper_bound", &high),
        by = config_get_number(in, &decide->config, "delta", &delta),
        part = config_get_number(in, &decide->config, "percentage", &percent),
        to = config_get_number(in, &decide->config, "value", &value);
    uint32_t n = 0;

    int given = config_get_number(in, &decide->config, "within_bounds_trigger", &enough);

    if (a < 0 || b < 0 || by < 0 || part < 0 || to < 0 || given < 0)
        return -EINVAL;
    if (!given && enough > decide->n) /* metrics of nodes have one sample */
        enough = decide->n;
    if (a && b && low >= high)
        return nomad_fail(in, -EINVAL, "lower_bound must be less than upper_bound");
    if (!a && !b)
        return nomad_fail(in, -EINVAL,
                          "the strategy threshold needs lower_bound or upper_bound");
    if (by + part + to != 1)
        return nomad_fail(
            in, -EINVAL,
            "the strategy threshold needs exactly one of delta, percentage, value");
    for (uint32_t i = 0; i < decide->n; i++)
        n += decide->values[i] >= low && decide->values[i] < high;
    snprintf(decide->reason, sizeof decide->reason,
             "%u of %u samples are within the bounds", n, decide->n);
    if (n < enough)
        return 0;
    if (by)
        decide->new_count = number_round((double)decide->count + delta);
    else if (part)
        decide->new_count =
            number_round(ceil((double)decide->count * (1 + percent / 100)));
    else
        decide->new_count = number_round(value);
    return 0;
}

static int fixed_value(struct nomad_instance *in, struct nomad_decide *decide)
{
    double value;
    int r = config_get_number(in, &decide->config, "value", &value);

    if (r == 0)
        return nomad_fail(in, -EINVAL,
                          "the strategy fixed-value needs the setting 'value'");
    if (r < 0)
        return r;
    decide->new_count = number_round(value);
    snprintf(decide->reason, sizeof decide->reason,
             "the count is fixed to "
             "%lld",
             (long long)decide->new_count);
    return 0;
}

static int pass_through(struct nomad_instance *in, struct nomad_decide *decide)
{
    (void)in;
    decide->new_count = number_round(ceil(decide->values[decide->n - 1]));
    snprintf(decide->reason, sizeof decide->reason, "the source returned %g",
             decide->values[decide->n - 1]);
    return 0;
}

/* host/hcl/job/scaling_policy.c lists the keys that each strategy reads. */
static const struct {
    const char *name;
    int (*decide)(struct nomad_instance *in, struct nomad_decide *d);
    bool blind; /* the strategy needs no samples */
} all[] = {
    { "target-value", target_value, false },
    { "threshold", strategy_threshold, false },
    { "fixed-value", fixed_value, true },
    { "pass-through", pass_through, false },
};

int strategy_decide(struct nomad_instance *in, struct nomad_decide *decide)
{
    int r = -ENOENT;
    size_t n;

    for (size_t i = 0; i < sizeof all / sizeof *all; i++)
        if (!strcmp(all[i].name, decide->strategy))
            r = decide->n || all[i].blind
                    ? all[i].decide(in, decide)
                    : nomad_fail(in, -EINVAL, "the strategy %s needs a query",
                                 decide->strategy);
    if (r == 0)
        r = change_apply_limits(in, decide);
    n = strlen(decide->reason);
    if (r == 0 && decide->new_count != decide->count)
        snprintf(decide->reason + n, sizeof decide->reason - n,
                 ": scale %s from %lld to %lld", scale_direction(decide),
                 (long long)decide->count, (long long)decide->new_count);
    return r;
}
