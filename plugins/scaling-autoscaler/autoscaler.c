/* SPDX-License-Identifier: Apache-2.0 */
/* scaling-autoscaler: implements the strategies that are included in HashiCorp's Nomad
 * Autoscaler.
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

#include "nomad/scaling.h"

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
static int64_t number_round(double v)
{
    return v < 0 ? 0 : v > 1e9 ? 1000000000 : (int64_t)v;
}

/* Limits the change to the configured maximum. */
static int change_apply_limits(struct nomad_instance *in, struct nomad_decide *d)
{
    double up = 0, down = 0;

    if (config_get_number(in, &d->config, "max_scale_up", &up) < 0 ||
        config_get_number(in, &d->config, "max_scale_down", &down) < 0)
        return -EINVAL;
    if (up > 0 && d->new_count > d->count + number_round(up))
        d->new_count = d->count + number_round(up);
    if (down > 0 && d->new_count < d->count - number_round(down))
        d->new_count = d->count - number_round(down);
    return 0;
}

static const char *scale_direction(const struct nomad_decide *d)
{
    return d->new_count > d->count ? "up" : "down";
}

static int target_value(struct nomad_instance *in, struct nomad_decide *d)
{
    double target = 0, slack = 0.01, metric = d->values[d->n - 1], factor;
    int r = config_get_number(in, &d->config, "target", &target);

    if (r == 0)
        return nomad_fail(in, -EINVAL,
                          "the strategy target-value needs the setting 'target'");
    if (r < 0 || config_get_number(in, &d->config, "threshold", &slack) < 0)
        return -EINVAL;
    factor = target != 0 ? metric / target : metric;
    snprintf(d->reason, sizeof d->reason, "%g is %g times the target of %g", metric,
             factor, target);
    if (fabs(factor - 1) <= slack)
        return 0;
    d->new_count = number_round(ceil(d->count ? (double)d->count * factor : factor));
    return change_apply_limits(in, d);
}

static int strategy_threshold(struct nomad_instance *in, struct nomad_decide *d)
{
    double low = -INFINITY, high = INFINITY, enough = 5, delta, percent, value;
    int a = config_get_number(in, &d->config, "lower_bound", &low),
        b = config_get_number(in, &d->config, "upper_bound", &high),
        by = config_get_number(in, &d->config, "delta", &delta),
        part = config_get_number(in, &d->config, "percentage", &percent),
        to = config_get_number(in, &d->config, "value", &value);
    uint32_t n = 0;

    int given = config_get_number(in, &d->config, "within_bounds_trigger", &enough);

    if (a < 0 || b < 0 || by < 0 || part < 0 || to < 0 || given < 0)
        return -EINVAL;
    if (!given && enough > d->n) /* metrics of nodes have one sample */
        enough = d->n;
    if (a && b && low >= high)
        return nomad_fail(in, -EINVAL, "lower_bound must be less than upper_bound");
    if (!a && !b)
        return nomad_fail(in, -EINVAL,
                          "the strategy threshold needs lower_bound or upper_bound");
    if (by + part + to != 1)
        return nomad_fail(
            in, -EINVAL,
            "the strategy threshold needs exactly one of delta, percentage, value");
    for (uint32_t i = 0; i < d->n; i++)
        n += d->values[i] >= low && d->values[i] < high;
    snprintf(d->reason, sizeof d->reason, "%u of %u samples are within the bounds", n,
             d->n);
    if (n < enough)
        return 0;
    if (by)
        d->new_count = number_round((double)d->count + delta);
    else if (part)
        d->new_count = number_round(ceil((double)d->count * (1 + percent / 100)));
    else
        d->new_count = number_round(value);
    return 0;
}

static int fixed_value(struct nomad_instance *in, struct nomad_decide *d)
{
    double value;
    int r = config_get_number(in, &d->config, "value", &value);

    if (r == 0)
        return nomad_fail(in, -EINVAL,
                          "the strategy fixed-value needs the setting 'value'");
    if (r < 0)
        return r;
    d->new_count = number_round(value);
    snprintf(d->reason, sizeof d->reason,
             "the count is fixed to "
             "%lld",
             (long long)d->new_count);
    return 0;
}

static int pass_through(struct nomad_instance *in, struct nomad_decide *d)
{
    d->new_count = number_round(ceil(d->values[d->n - 1]));
    snprintf(d->reason, sizeof d->reason, "the source returned %g", d->values[d->n - 1]);
    return change_apply_limits(in, d);
}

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
static const char *const names[] = { "target-value", "threshold", "fixed-value",
                                     "pass-through", NULL };

static int autoscaler_decide(struct nomad_instance *in, struct nomad_decide *d)
{
    int r = -ENOENT;
    size_t n;

    for (size_t i = 0; i < sizeof all / sizeof *all; i++)
        if (!strcmp(all[i].name, d->strategy))
            r = d->n || all[i].blind
                    ? all[i].decide(in, d)
                    : nomad_fail(in, -EINVAL, "the strategy %s needs a query",
                                 d->strategy);
    n = strlen(d->reason);
    if (r == 0 && d->new_count != d->count)
        snprintf(d->reason + n, sizeof d->reason - n, ": scale %s from %lld to %lld",
                 scale_direction(d), (long long)d->count, (long long)d->new_count);
    return r == -ENOENT
               ? nomad_fail(in, r, "the strategy '%s' does not exist", d->strategy)
               : r;
}

static const struct nomad_scaling scaling = {
    .size = sizeof scaling,
    .strategies = names,
    .decide = autoscaler_decide,
};
NOMAD_PLUGIN(SCALING, "autoscaler", "1.0.0", &scaling);
