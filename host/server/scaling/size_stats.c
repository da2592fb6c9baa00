/* SPDX-License-Identifier: Apache-2.0 */
/* Collects statistics of a task's measured CPU or memory use, and computes the value that
 * a policy recommends from them. */
#include <math.h>

#include "hcl/hcl.h"
#include "nomad/autoscaler.h"
#include "server/scaling/task_size.h"

#define GROWTH 1.05
/* When the histogram holds this many values, all buckets are halved, so that the current
 * load weighs more than past load. With one value each minute, this happens after two
 * weeks. */
#define COUNTED_MAX 20000

#define CPU_MIN 1     /* MHz */
#define MEMORY_MIN 10 /* MiB */

static uint32_t bucket_of(double value)
{
    double i = value <= 1 ? 0 : ceil(log(value) / log(GROWTH));

    return i < SIZE_BUCKETS ? (uint32_t)i : SIZE_BUCKETS - 1;
}

void size_stats_add(struct size_stats *st, double value)
{
    if (!(value >= 0)) /* also true for NaN */
        return;
    st->min = st->n ? NM_MIN(st->min, value) : value;
    st->max = st->n ? NM_MAX(st->max, value) : value;
    st->sum += value;
    st->n++;
    st->bucket[bucket_of(value)]++;
    st->counted++;
    if (st->counted < COUNTED_MAX)
        return;
    st->counted = 0;
    for (size_t i = 0; i < SIZE_BUCKETS; i++)
        st->counted += st->bucket[i] /= 2;
}

double size_stats_get_percentile(const struct size_stats *st, double percent)
{
    double below = 0, wanted = percent / 100 * st->counted;

    for (size_t i = 0; i < SIZE_BUCKETS; i++) {
        below += st->bucket[i];
        if (below > 0 && below >= wanted)
            return NM_MIN(pow(GROWTH, (double)i), st->max);
    }
    return st->max;
}

/* ---- policies ---------------------------------------------------------------------- */
int size_policy_read(const struct nm_scaling_policy *policy, struct size_policy *ret,
                     struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nomad_scale_policy plan = { 0 };
    const char *strategy, *percent;
    double value;

    *ret = (struct size_policy){ .strategy = nm_streq(policy->type, "vertical_cpu")
                                                 ? SIZING_PERCENTILE
                                                 : SIZING_MAX,
                                 .percent = 95,
                                 .min = policy->min,
                                 .max = policy->max > 0 ? policy->max : -1,
                                 .interval_ns = NM_MINUTE };
    if (!policy->policy)
        return 0;
    if (hcl_scaling_policy_read(policy->policy, arena, &plan, reterr) < 0)
        return -EINVAL;
    if (nm_value_get(policy->policy, "evaluation_interval"))
        ret->interval_ns = plan.interval_ns;
    for (uint32_t i = 0; i < plan.check_count; i++) {
        strategy = nm_s(plan.checks[i]->strategy);
        percent = nm_map_value(&plan.checks[i]->config, "percentile");
        if (nm_streq(strategy, "app-sizing-avg"))
            ret->strategy = SIZING_AVERAGE;
        else if (nm_streq(strategy, "app-sizing-max"))
            ret->strategy = SIZING_MAX;
        else if (nm_streq(strategy, "app-sizing-percentile"))
            ret->strategy = SIZING_PERCENTILE;
        else
            return nm_fail(reterr, -EINVAL,
                           "unknown strategy '%s': use app-sizing-avg, app-sizing-max or "
                           "app-sizing-percentile",
                           strategy);
        value = percent ? strtod(percent, NULL) : 99;
        if (!(value > 0 && value <= 100))
            return nm_fail(reterr, -EINVAL, "percentile must be between 0 and 100");
        ret->percent = value;
    }
    return 0;
}

int64_t size_policy_recommend(const struct size_policy *policy,
                              const struct size_stats *st, bool is_cpu)
{
    double v = policy->strategy == SIZING_AVERAGE ? st->sum / (st->n ? st->n : 1)
               : policy->strategy == SIZING_MAX
                   ? st->max
                   : size_stats_get_percentile(st, policy->percent);
    int64_t to = (int64_t)ceil(NM_MIN(v, 1e12));

    to = NM_MAX(to, policy->min);
    if (policy->max > 0)
        to = NM_MIN(to, policy->max);
    return NM_MAX(to, is_cpu ? CPU_MIN : MEMORY_MIN);
}
