/* SPDX-License-Identifier: Apache-2.0 */
/* Validates policies: restart, reschedule, update, migrate, disconnect, scaling,
 * periodic. */
#include "rules/validate/validate.h"

#include <math.h>

#include "rules/cron.h"

#define FIVE_SECONDS ((nomad_duration){ 5 * NM_SECOND })
#define FIFTEEN_SECONDS ((nomad_duration){ 15 * NM_SECOND })

/* Multiplies and wraps around on overflow, like Go. */
static int64_t duration_multiply(int64_t n, nomad_duration d)
{
    return (int64_t)((uint64_t)n * (uint64_t)d.ns);
}

void restart_policy_validate(const struct nm_restart_policy *r, struct faults *f)
{
    if (!ONE_OF(r->mode, "delay", "fail"))
        faults_add(f, "Unsupported restart mode: %s", nm_quoted(f->a, r->mode));
    if (r->attempts == 0 && !nm_streq(r->mode, "fail"))
        faults_add(f, "Restart policy %s with %lld attempts is ambiguous",
                   nm_quoted(f->a, r->mode), (long long)r->attempts);
    if (r->interval.ns < FIVE_SECONDS.ns)
        faults_add(f, "Interval can not be less than 5s (got %s)",
                   duration_text(f->a, r->interval));
    if (duration_multiply(r->attempts, r->delay) > r->interval.ns)
        faults_add(
            f,
            "Nomad can't restart the TaskGroup %lld times in an interval of %s with a "
            "delay of %s",
            (long long)r->attempts, duration_text(f->a, r->interval),
            duration_text(f->a, r->delay));
}

/* ---- reschedule -------------------------------------------------------------------- */
/* These functions return how many of the attempts begin within the interval, and store in
 * *need how long all attempts take. A growing delay reaches max_delay in less than a
 * hundred steps; the remaining attempts are computed by multiplication. */
static int64_t attempts_with_constant_delay(const struct nm_reschedule_policy *r,
                                            double *need)
{
    int64_t all = duration_multiply(r->attempts, r->delay);

    assert(r->delay.ns > 0); /* reschedule_delay_validate() has checked this */
    *need = (double)all;
    return r->interval.ns < all ? r->interval.ns / r->delay.ns : r->attempts;
}

static int64_t attempts_with_exponential_delay(const struct nm_reschedule_policy *r,
                                               double *need)
{
    double next = (double)r->delay.ns, max = (double)r->max_delay.ns, left;
    int64_t possible = 0, i = 0, rest;

    /* reschedule_delay_validate() has checked this, so the loop ends */
    assert(next > 0 && max >= next);
    *need = 0;
    /* NOLINTNEXTLINE(cert-flp30-c): doubling is exact */
    for (; i < r->attempts && next <= max; i++, next *= 2) {
        *need = next;
        possible += next < (double)r->interval.ns;
    }
    rest = r->attempts - i;
    assert(rest >= 0);
    left = ((double)r->interval.ns - *need) / max;
    if (left > 0)
        possible += (int64_t)NM_MIN(ceil(left) - 1, (double)rest);
    *need += (double)rest * max;
    assert(possible >= 0 && possible <= r->attempts);
    return possible;
}

static int64_t attempts_with_fibonacci_delay(const struct nm_reschedule_policy *r,
                                             double *need)
{
    double before = (double)r->delay.ns, last = before, max = (double)r->max_delay.ns,
           next, late;
    int64_t too_late = 0, i = 2;
    bool ceiling = false;

    assert(before > 0 && max >= before);
    for (; i < r->attempts && !ceiling; i++) {
        next = last + before;
        ceiling = next > max;
        before = last;
        last = ceiling ? max : next;
        if (!too_late && last > (double)r->interval.ns)
            too_late = i;
    }
    if (i < r->attempts) {
        late = floor(((double)r->interval.ns - last) / max);
        if (!too_late && late < (double)(r->attempts - i))
            too_late = i + (int64_t)late;
        last += (double)(r->attempts - i) * max;
    }
    *need = last;
    assert(too_late >= 0 && too_late <= r->attempts);
    return (double)r->interval.ns < last ? too_late : r->attempts;
}

static void reschedule_attempts_validate(const struct nm_reschedule_policy *r,
                                         struct faults *f)
{
    int64_t possible;
    bool constant = nm_streq(r->delay_function, "constant");
    nomad_duration whole;
    double need;

    assert(r->attempts > 0); /* reschedule_policy_validate() has checked this */
    possible = constant ? attempts_with_constant_delay(r, &need)
               : nm_streq(r->delay_function, "exponential")
                   ? attempts_with_exponential_delay(r, &need)
                   : attempts_with_fibonacci_delay(r, &need);
    if (possible >= r->attempts)
        return;
    if (constant)
        faults_add(
            f,
            "Nomad can only make %lld attempts in %s with initial delay %s and delay "
            "function %s",
            (long long)possible, duration_text(f->a, r->interval),
            duration_text(f->a, r->delay), nm_quoted(f->a, r->delay_function));
    else
        faults_add(f,
                   "Nomad can only make %lld attempts in %s with initial delay %s, delay "
                   "function %s, "
                   "and delay ceiling %s",
                   (long long)possible, duration_text(f->a, r->interval),
                   duration_text(f->a, r->delay), nm_quoted(f->a, r->delay_function),
                   duration_text(f->a, r->max_delay));
    whole.ns = need > 9e18 ? INT64_MAX / NM_SECOND * NM_SECOND
                           : (int64_t)round(need / (double)NM_SECOND) * NM_SECOND;
    faults_add(f, "Set the interval to at least %s to accommodate %lld attempts",
               duration_text(f->a, whole), (long long)r->attempts);
}

/* Returns true if the delay is valid, so that the attempts can be counted. */
static bool reschedule_delay_validate(const struct nm_reschedule_policy *r,
                                      struct faults *f)
{
    uint32_t before = f->v.n;

    if (r->delay.ns < FIVE_SECONDS.ns)
        faults_add(f, "Delay cannot be less than 5s (got %s)",
                   duration_text(f->a, r->delay));
    if (!ONE_OF(r->delay_function, "constant", "exponential", "fibonacci"))
        faults_add(
            f,
            "Invalid delay function %s, must be one of [\"constant\" \"exponential\" "
            "\"fibonacci\"]",
            nm_quoted(f->a, r->delay_function));
    if (!nm_streq(r->delay_function, "constant")) {
        if (r->max_delay.ns < FIVE_SECONDS.ns)
            faults_add(f, "Max Delay cannot be less than 5s (got %s)",
                       duration_text(f->a, r->delay));
        if (r->max_delay.ns < r->delay.ns)
            faults_add(f, "Max Delay cannot be less than Delay %s (got %s)",
                       duration_text(f->a, r->delay), duration_text(f->a, r->max_delay));
    }
    return f->v.n == before;
}

void reschedule_policy_validate(const struct nm_reschedule_policy *r, struct faults *f)
{
    bool countable;

    if (r->attempts <= 0 && !r->unlimited)
        return;
    if (r->attempts > 0 && r->interval.ns <= 0)
        faults_add(f, "Interval must be a non zero value if Attempts > 0");
    if (r->attempts > 0 && r->unlimited)
        faults_add(
            f,
            "Reschedule Policy with Attempts = %lld, Interval = %s, and Unlimited = "
            "true is ambiguous",
            (long long)r->attempts, duration_text(f->a, r->interval));
    if (r->attempts > 0 && r->unlimited)
        faults_add(f, "If Attempts >0, Unlimited cannot also be set to true");
    countable = reschedule_delay_validate(r, f);
    if (r->unlimited)
        return;
    if (r->interval.ns < FIFTEEN_SECONDS.ns)
        faults_add(f, "Interval cannot be less than 15s (got %s)",
                   duration_text(f->a, r->interval));
    if (countable)
        reschedule_attempts_validate(r, f);
}

/* ---- update, migrate, disconnect --------------------------------------------------- */
void update_strategy_validate(const struct nm_update_strategy *u, struct faults *f)
{
    if (!ONE_OF(u->health_check, "checks", "task_states", "manual"))
        faults_add(f, "Invalid health check given: %s", nm_quoted(f->a, u->health_check));
    if (u->max_parallel < 0)
        faults_add(f, "Max parallel can not be less than zero: %lld < 0",
                   (long long)u->max_parallel);
    if (u->canary < 0)
        faults_add(f, "Canary count can not be less than zero: %lld < 0",
                   (long long)u->canary);
    if (u->canary == 0 && u->auto_promote)
        faults_add(f, "Auto Promote requires a Canary count greater than zero");
    if (u->min_healthy_time.ns < 0)
        faults_add(f, "Minimum healthy time may not be less than zero: %s",
                   duration_text(f->a, u->min_healthy_time));
    if (u->healthy_deadline.ns <= 0)
        faults_add(f, "Healthy deadline must be greater than zero: %s",
                   duration_text(f->a, u->healthy_deadline));
    if (u->progress_deadline.ns < 0)
        faults_add(f, "Progress deadline must be zero or greater: %s",
                   duration_text(f->a, u->progress_deadline));
    if (u->min_healthy_time.ns >= u->healthy_deadline.ns)
        faults_add(f, "Minimum healthy time must be less than healthy deadline: %s > %s",
                   duration_text(f->a, u->min_healthy_time),
                   duration_text(f->a, u->healthy_deadline));
    if (u->progress_deadline.ns && u->healthy_deadline.ns >= u->progress_deadline.ns)
        faults_add(f, "Healthy deadline must be less than progress deadline: %s > %s",
                   duration_text(f->a, u->healthy_deadline),
                   duration_text(f->a, u->progress_deadline));
    if (u->stagger.ns <= 0)
        faults_add(f, "Stagger must be greater than zero: %s",
                   duration_text(f->a, u->stagger));
}

void migrate_strategy_validate(const struct nm_migrate_strategy *m, struct faults *f)
{
    if (m->max_parallel < 0)
        faults_add(f, "MaxParallel must be >= 0 but found %lld",
                   (long long)m->max_parallel);
    if (nm_empty(m->health_check)) {
        if (m->max_parallel > 0)
            faults_add(f, "Missing HealthCheck");
    } else if (!ONE_OF(m->health_check, "checks", "task_states")) {
        faults_add(f, "Invalid HealthCheck: %s", nm_quoted(f->a, m->health_check));
    }
    if (m->min_healthy_time.ns < 0)
        faults_add(f, "MinHealthyTime is %s and must be >= 0",
                   duration_text(f->a, m->min_healthy_time));
    if (m->healthy_deadline.ns < 0)
        faults_add(f, "HealthyDeadline is %s and must be >= 0",
                   duration_text(f->a, m->healthy_deadline));
    if (m->min_healthy_time.ns > m->healthy_deadline.ns)
        faults_add(f, "MinHealthyTime must be less than HealthyDeadline");
}

void disconnect_strategy_validate(const struct nm_disconnect_strategy *d,
                                  const struct nm_job *j, struct faults *f)
{
    bool stops = NM_HAS(nm_disconnect_strategy, d, stop_on_client_after);

    if (stops) {
        if (d->stop_on_client_after.ns < 0)
            faults_add(f, "stop_after cannot be a negative duration");
        if (!nm_job_is(j, "service") && !nm_job_is(j, "batch"))
            faults_add(f, "stop_after can only be used with service or batch job types");
    }
    if (d->lost_after.ns < 0)
        faults_add(f, "lost_after cannot be a negative duration");
    if (stops && d->lost_after.ns)
        faults_add(f,
                   "Disconnect cannot be configured with both lost_after and stop_after");
    if (!ONE_OF(d->reconcile, "best_score", "keep_original", "keep_replacement",
                "longest_running"))
        faults_add(f, "reconcile option is invalid: %s", d->reconcile);
}

/* ---- scaling, periodic ------------------------------------------------------------- */
#define SCALING "Scaling policy invalid: "

void scaling_validate(const struct nm_scaling_policy *p, const struct nm_task_group *tg,
                      struct faults *f)
{
    if (nm_empty(tg->name))
        faults_add(f, SCALING "missing target group");
    if (!nm_streq(p->type, "horizontal"))
        faults_add(f, SCALING "scaling policy type %s is not valid",
                   nm_quoted(f->a, p->type));
    if (p->max < 0)
        faults_add(f, SCALING "maximum count must be specified and non-negative");
    else if (p->max < p->min)
        faults_add(f, SCALING "maximum count must not be less than minimum count");
    if (p->min < 0)
        faults_add(f, SCALING "minimum count must be specified and non-negative");
    if (p->max < tg->count)
        faults_add(
            f, SCALING
            "task group count must not be greater than maximum count in scaling policy");
    if (tg->count < p->min)
        faults_add(
            f, SCALING
            "task group count must not be less than minimum count in scaling policy");
}

static void cron_validate(const char *spec, struct faults *f)
{
    struct nm_error e = { 0 };
    struct nm_cron c;

    if (nm_cron_parse(spec, &c, &e) < 0)
        faults_add(f, "Invalid cron spec %s: %s", nm_quoted(f->a, spec), e.what);
}

void time_zone_validate(const char *zone, struct faults *f)
{
    if (strstr(zone, "..") || zone[0] == '/' || strchr(zone, '\\'))
        faults_add(f, "Invalid time zone %s: time: invalid location name",
                   nm_quoted(f->a, zone));
    else if (!ONE_OF(zone, "", "UTC", "Local") && f->admission &&
             f->admission->zone_known && !f->admission->zone_known(zone))
        faults_add(f, "Invalid time zone %s: unknown time zone %s", nm_quoted(f->a, zone),
                   zone);
}

void periodic_validate(const struct nm_periodic_config *p, struct faults *f)
{
    if (nm_empty(p->spec) && !p->specs.n)
        faults_add(f, "Must specify a spec");
    if (!nm_empty(p->spec) && p->specs.n)
        faults_add(f, "Only cron or crons may be used");
    time_zone_validate(p->time_zone, f);
    if (p->specs.n > NM_CRON_SPECS_MAX) {
        faults_add(
            f,
            "Periodic block has %u cron expressions: the limit is %d. Use lists and "
            "ranges in one expression, or several jobs",
            p->specs.n, NM_CRON_SPECS_MAX);
        return;
    }
    if (nm_streq(p->spec_type, "cron")) {
        if (!nm_empty(p->spec))
            cron_validate(p->spec, f);
        for (uint32_t i = 0; i < p->specs.n; i++)
            cron_validate(p->specs.v[i], f);
    } else if (!nm_streq(p->spec_type, "_internal_test")) {
        faults_add(f, "Unknown periodic specification type %s",
                   nm_quoted(f->a, p->spec_type));
    }
}
