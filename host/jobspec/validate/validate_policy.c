/* SPDX-License-Identifier: Apache-2.0 */
/* Validates policies: restart, reschedule, update, migrate, disconnect, scaling,
 * periodic. */
#include "jobspec/validate/validate.h"

#include <math.h>

#include "jobspec/cron.h"

#define FIVE_SECONDS ((nomad_duration){ 5 * NM_SECOND })
#define FIFTEEN_SECONDS ((nomad_duration){ 15 * NM_SECOND })

/* Multiplies and wraps around on overflow, like Go. */
static int64_t duration_multiply(int64_t n, nomad_duration d)
{
    return (int64_t)((uint64_t)n * (uint64_t)d.ns);
}

void restart_policy_validate(const struct nm_restart_policy *policy,
                             struct validation_faults *faults)
{
    if (!ONE_OF(policy->mode, "delay", "fail"))
        faults_add(faults, "Unsupported restart mode: %s",
                   nm_quoted(faults->arena, policy->mode));
    if (policy->attempts == 0 && !nm_streq(policy->mode, "fail"))
        faults_add(faults, "Restart policy %s with %lld attempts is ambiguous",
                   nm_quoted(faults->arena, policy->mode), (long long)policy->attempts);
    if (policy->interval.ns < FIVE_SECONDS.ns)
        faults_add(faults, "Interval can not be less than 5s (got %s)",
                   duration_text(faults->arena, policy->interval));
    if (duration_multiply(policy->attempts, policy->delay) > policy->interval.ns)
        faults_add(
            faults,
            "Nomad can't restart the TaskGroup %lld times in an interval of %s with a "
            "delay of %s",
            (long long)policy->attempts, duration_text(faults->arena, policy->interval),
            duration_text(faults->arena, policy->delay));
}

/* ---- reschedule -------------------------------------------------------------------- */
/* These functions return how many of the attempts begin within the interval, and store in
 * *need how long all attempts take. A growing delay reaches max_delay in less than a
 * hundred steps; the remaining attempts are computed by multiplication. */
static int64_t attempts_with_constant_delay(const struct nm_reschedule_policy *policy,
                                            double *need)
{
    int64_t all = duration_multiply(policy->attempts, policy->delay);

    assert(policy->delay.ns > 0); /* reschedule_delay_validate() has checked this */
    *need = (double)all;
    return policy->interval.ns < all ? policy->interval.ns / policy->delay.ns
                                     : policy->attempts;
}

static int64_t attempts_with_exponential_delay(const struct nm_reschedule_policy *policy,
                                               double *need)
{
    double next = (double)policy->delay.ns, max = (double)policy->max_delay.ns, left;
    int64_t possible = 0, i = 0, rest;

    /* reschedule_delay_validate() has checked this, so the loop ends */
    assert(next > 0 && max >= next);
    *need = 0;
    /* NOLINTNEXTLINE(cert-flp30-c): doubling is exact */
    for (; i < policy->attempts && next <= max; i++, next *= 2) {
        *need = next;
        possible += next < (double)policy->interval.ns;
    }
    rest = policy->attempts - i;
    assert(rest >= 0);
    left = ((double)policy->interval.ns - *need) / max;
    if (left > 0)
        possible += (int64_t)NM_MIN(ceil(left) - 1, (double)rest);
    *need += (double)rest * max;
    assert(possible >= 0 && possible <= policy->attempts);
    return possible;
}

static int64_t attempts_with_fibonacci_delay(const struct nm_reschedule_policy *policy,
                                             double *need)
{
    double before = (double)policy->delay.ns, last = before,
           max = (double)policy->max_delay.ns, next, late;
    int64_t too_late = 0, i = 2;
    bool ceiling = false;

    assert(before > 0 && max >= before);
    for (; i < policy->attempts && !ceiling; i++) {
        next = last + before;
        ceiling = next > max;
        before = last;
        last = ceiling ? max : next;
        if (!too_late && last > (double)policy->interval.ns)
            too_late = i;
    }
    if (i < policy->attempts) {
        late = floor(((double)policy->interval.ns - last) / max);
        if (!too_late && late < (double)(policy->attempts - i))
            too_late = i + (int64_t)late;
        last += (double)(policy->attempts - i) * max;
    }
    *need = last;
    assert(too_late >= 0 && too_late <= policy->attempts);
    return (double)policy->interval.ns < last ? too_late : policy->attempts;
}

static void reschedule_attempts_validate(const struct nm_reschedule_policy *policy,
                                         struct validation_faults *faults)
{
    int64_t possible;
    bool constant = nm_streq(policy->delay_function, "constant");
    nomad_duration whole;
    double need;

    assert(policy->attempts > 0); /* reschedule_policy_validate() has checked this */
    possible = constant ? attempts_with_constant_delay(policy, &need)
               : nm_streq(policy->delay_function, "exponential")
                   ? attempts_with_exponential_delay(policy, &need)
                   : attempts_with_fibonacci_delay(policy, &need);
    if (possible >= policy->attempts)
        return;
    if (constant)
        faults_add(
            faults,
            "Nomad can only make %lld attempts in %s with initial delay %s and delay "
            "function %s",
            (long long)possible, duration_text(faults->arena, policy->interval),
            duration_text(faults->arena, policy->delay),
            nm_quoted(faults->arena, policy->delay_function));
    else
        faults_add(faults,
                   "Nomad can only make %lld attempts in %s with initial delay %s, delay "
                   "function %s, "
                   "and delay ceiling %s",
                   (long long)possible, duration_text(faults->arena, policy->interval),
                   duration_text(faults->arena, policy->delay),
                   nm_quoted(faults->arena, policy->delay_function),
                   duration_text(faults->arena, policy->max_delay));
    whole.ns = need > 9e18 ? INT64_MAX / NM_SECOND * NM_SECOND
                           : (int64_t)round(need / (double)NM_SECOND) * NM_SECOND;
    faults_add(faults, "Set the interval to at least %s to accommodate %lld attempts",
               duration_text(faults->arena, whole), (long long)policy->attempts);
}

/* Returns true if the delay is valid, so that the attempts can be counted. */
static bool reschedule_delay_validate(const struct nm_reschedule_policy *policy,
                                      struct validation_faults *faults)
{
    uint32_t before = faults->v.n;

    if (policy->delay.ns < FIVE_SECONDS.ns)
        faults_add(faults, "Delay cannot be less than 5s (got %s)",
                   duration_text(faults->arena, policy->delay));
    if (!ONE_OF(policy->delay_function, "constant", "exponential", "fibonacci"))
        faults_add(
            faults,
            "Invalid delay function %s, must be one of [\"constant\" \"exponential\" "
            "\"fibonacci\"]",
            nm_quoted(faults->arena, policy->delay_function));
    if (!nm_streq(policy->delay_function, "constant")) {
        if (policy->max_delay.ns < FIVE_SECONDS.ns)
            faults_add(faults, "Max Delay cannot be less than 5s (got %s)",
                       duration_text(faults->arena, policy->delay));
        if (policy->max_delay.ns < policy->delay.ns)
            faults_add(faults, "Max Delay cannot be less than Delay %s (got %s)",
                       duration_text(faults->arena, policy->delay),
                       duration_text(faults->arena, policy->max_delay));
    }
    return faults->v.n == before;
}

void reschedule_policy_validate(const struct nm_reschedule_policy *policy,
                                struct validation_faults *faults)
{
    bool countable;

    if (policy->attempts <= 0 && !policy->unlimited)
        return;
    if (policy->attempts > 0 && policy->interval.ns <= 0)
        faults_add(faults, "Interval must be a non zero value if Attempts > 0");
    if (policy->attempts > 0 && policy->unlimited)
        faults_add(
            faults,
            "Reschedule Policy with Attempts = %lld, Interval = %s, and Unlimited = "
            "true is ambiguous",
            (long long)policy->attempts, duration_text(faults->arena, policy->interval));
    if (policy->attempts > 0 && policy->unlimited)
        faults_add(faults, "If Attempts >0, Unlimited cannot also be set to true");
    countable = reschedule_delay_validate(policy, faults);
    if (policy->unlimited)
        return;
    if (policy->interval.ns < FIFTEEN_SECONDS.ns)
        faults_add(faults, "Interval cannot be less than 15s (got %s)",
                   duration_text(faults->arena, policy->interval));
    if (countable)
        reschedule_attempts_validate(policy, faults);
}

/* ---- update, migrate, disconnect --------------------------------------------------- */
void update_strategy_validate(const struct nm_update_strategy *strategy,
                              struct validation_faults *faults)
{
    if (!ONE_OF(strategy->health_check, "checks", "task_states", "manual"))
        faults_add(faults, "Invalid health check given: %s",
                   nm_quoted(faults->arena, strategy->health_check));
    if (strategy->max_parallel < 0)
        faults_add(faults, "Max parallel can not be less than zero: %lld < 0",
                   (long long)strategy->max_parallel);
    if (strategy->canary < 0)
        faults_add(faults, "Canary count can not be less than zero: %lld < 0",
                   (long long)strategy->canary);
    if (strategy->canary == 0 && strategy->auto_promote)
        faults_add(faults, "Auto Promote requires a Canary count greater than zero");
    if (strategy->min_healthy_time.ns < 0)
        faults_add(faults, "Minimum healthy time may not be less than zero: %s",
                   duration_text(faults->arena, strategy->min_healthy_time));
    if (strategy->healthy_deadline.ns <= 0)
        faults_add(faults, "Healthy deadline must be greater than zero: %s",
                   duration_text(faults->arena, strategy->healthy_deadline));
    if (strategy->progress_deadline.ns < 0)
        faults_add(faults, "Progress deadline must be zero or greater: %s",
                   duration_text(faults->arena, strategy->progress_deadline));
    if (strategy->min_healthy_time.ns >= strategy->healthy_deadline.ns)
        faults_add(faults,
                   "Minimum healthy time must be less than healthy deadline: %s > %s",
                   duration_text(faults->arena, strategy->min_healthy_time),
                   duration_text(faults->arena, strategy->healthy_deadline));
    if (strategy->progress_deadline.ns &&
        strategy->healthy_deadline.ns >= strategy->progress_deadline.ns)
        faults_add(faults,
                   "Healthy deadline must be less than progress deadline: %s > %s",
                   duration_text(faults->arena, strategy->healthy_deadline),
                   duration_text(faults->arena, strategy->progress_deadline));
    if (strategy->stagger.ns <= 0)
        faults_add(faults, "Stagger must be greater than zero: %s",
                   duration_text(faults->arena, strategy->stagger));
}

void migrate_strategy_validate(const struct nm_migrate_strategy *strategy,
                               struct validation_faults *faults)
{
    if (strategy->max_parallel < 0)
        faults_add(faults, "MaxParallel must be >= 0 but found %lld",
                   (long long)strategy->max_parallel);
    if (nm_empty(strategy->health_check)) {
        if (strategy->max_parallel > 0)
            faults_add(faults, "Missing HealthCheck");
    } else if (!ONE_OF(strategy->health_check, "checks", "task_states")) {
        faults_add(faults, "Invalid HealthCheck: %s",
                   nm_quoted(faults->arena, strategy->health_check));
    }
    if (strategy->min_healthy_time.ns < 0)
        faults_add(faults, "MinHealthyTime is %s and must be >= 0",
                   duration_text(faults->arena, strategy->min_healthy_time));
    if (strategy->healthy_deadline.ns < 0)
        faults_add(faults, "HealthyDeadline is %s and must be >= 0",
                   duration_text(faults->arena, strategy->healthy_deadline));
    if (strategy->min_healthy_time.ns > strategy->healthy_deadline.ns)
        faults_add(faults, "MinHealthyTime must be less than HealthyDeadline");
}

void disconnect_strategy_validate(const struct nm_disconnect_strategy *strategy,
                                  const struct nm_job *job,
                                  struct validation_faults *faults)
{
    bool stops = NM_HAS(nm_disconnect_strategy, strategy, stop_on_client_after);

    if (stops) {
        if (strategy->stop_on_client_after.ns < 0)
            faults_add(faults, "stop_after cannot be a negative duration");
        if (!jobspec_is(job, "service") && !jobspec_is(job, "batch"))
            faults_add(faults,
                       "stop_after can only be used with service or batch job types");
    }
    if (strategy->lost_after.ns < 0)
        faults_add(faults, "lost_after cannot be a negative duration");
    if (stops && strategy->lost_after.ns)
        faults_add(faults,
                   "Disconnect cannot be configured with both lost_after and stop_after");
    if (!ONE_OF(strategy->reconcile, "best_score", "keep_original", "keep_replacement",
                "longest_running"))
        faults_add(faults, "reconcile option is invalid: %s", strategy->reconcile);
}

/* ---- scaling, periodic ------------------------------------------------------------- */
#define SCALING "Scaling policy invalid: "
/* An autoscaler reads the targets of all namespaces in pages of limited size, and
 * puts the job's ID into URLs. */
#define SCALING_NAME_BYTES_MAX 512
/* One autoscaler parses the policies of all namespaces, and sends their queries to the
 * leader in each round. */
#define SCALING_POLICY_KIB_MAX 256

static bool scaling_policy_is_too_long(const struct nm_value *policy)
{
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };

    if (policy)
        nm_value_to_json(policy, &json);
    return json.n > SCALING_POLICY_KIB_MAX << 10;
}

void scaling_validate(const struct nm_scaling_policy *policy,
                      const struct nm_task_group *tg, struct validation_faults *faults)
{
    if (nm_empty(tg->name))
        faults_add(faults, SCALING "missing target group");
    for (uint32_t i = 0; i < policy->target.n; i++)
        if (strlen(policy->target.v[i]) > SCALING_NAME_BYTES_MAX)
            faults_add(faults,
                       SCALING
                       "the name of the target's %s has more than %d bytes: shorten it",
                       policy->target.k[i], SCALING_NAME_BYTES_MAX);
    if (scaling_policy_is_too_long(policy->policy))
        faults_add(faults, SCALING "the policy has more than %d KiB as JSON: shorten it",
                   SCALING_POLICY_KIB_MAX);
    if (!nm_streq(policy->type, "horizontal"))
        faults_add(faults, SCALING "scaling policy type %s is not valid",
                   nm_quoted(faults->arena, policy->type));
    if (policy->max < 0)
        faults_add(faults, SCALING "maximum count must be specified and non-negative");
    else if (policy->max < policy->min)
        faults_add(faults, SCALING "maximum count must not be less than minimum count");
    if (policy->min < 0)
        faults_add(faults, SCALING "minimum count must be specified and non-negative");
    if (policy->max < tg->count)
        faults_add(
            faults, SCALING
            "task group count must not be greater than maximum count in scaling policy");
    if (tg->count < policy->min)
        faults_add(
            faults, SCALING
            "task group count must not be less than minimum count in scaling policy");
}

/* Servers parse all expressions of a job again for each launch and each list of jobs. */
#define CRON_BYTES_MAX 16384

static void cron_validate(const char *spec, struct validation_faults *faults)
{
    struct nm_error error = { 0 };
    struct jobspec_cron cron;

    if (jobspec_cron_parse(spec, &cron, &error) < 0)
        faults_add(faults, "Invalid cron spec %s: %s", nm_quoted(faults->arena, spec),
                   error.what);
}

void time_zone_validate(const char *zone, struct validation_faults *faults)
{
    if (strstr(zone, "..") || zone[0] == '/' || strchr(zone, '\\'))
        faults_add(faults, "Invalid time zone %s: time: invalid location name",
                   nm_quoted(faults->arena, zone));
    else if (!ONE_OF(zone, "", "UTC", "Local") && faults->admission &&
             faults->admission->zone_known && !faults->admission->zone_known(zone))
        faults_add(faults, "Invalid time zone %s: unknown time zone %s",
                   nm_quoted(faults->arena, zone), zone);
}

static size_t periodic_count_bytes(const struct nm_periodic_config *config)
{
    size_t bytes = strlen(nm_s(config->spec));

    for (uint32_t i = 0; i < config->specs.n; i++)
        bytes += strlen(nm_s(config->specs.v[i]));
    return bytes;
}

void periodic_validate(const struct nm_periodic_config *config,
                       struct validation_faults *faults)
{
    if (nm_empty(config->spec) && !config->specs.n)
        faults_add(faults, "Must specify a spec");
    if (!nm_empty(config->spec) && config->specs.n)
        faults_add(faults, "Only cron or crons may be used");
    time_zone_validate(config->time_zone, faults);
    if (config->specs.n > NM_CRON_SPECS_MAX) {
        faults_add(
            faults,
            "Periodic block has %u cron expressions: the limit is %d. Use lists and "
            "ranges in one expression, or several jobs",
            config->specs.n, NM_CRON_SPECS_MAX);
        return;
    }
    if (periodic_count_bytes(config) > CRON_BYTES_MAX) {
        faults_add(faults, "The cron expressions have %zu bytes: the limit is %d",
                   periodic_count_bytes(config), CRON_BYTES_MAX);
        return;
    }
    if (nm_streq(config->spec_type, "cron")) {
        if (!nm_empty(config->spec))
            cron_validate(config->spec, faults);
        for (uint32_t i = 0; i < config->specs.n; i++)
            cron_validate(config->specs.v[i], faults);
    } else if (!nm_streq(config->spec_type, "_internal_test")) {
        faults_add(faults, "Unknown periodic specification type %s",
                   nm_quoted(faults->arena, config->spec_type));
    }
}
