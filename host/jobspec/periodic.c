/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the launch times of periodic jobs, for servers and commands. */
#include "jobspec/periodic.h"

#include "jobspec/jobspec.h"

static const struct nm_time never = { NM_TIME_ZERO_SEC, 0, -1 };

static int64_t cron_spec_next(const char *spec, const struct nm_zone *zone,
                              int64_t after_sec)
{
    struct jobspec_cron cron;

    return jobspec_cron_parse(spec, &cron, NM_UNREAD) < 0
               ? NM_CRON_NONE
               : jobspec_cron_next(&cron, zone, after_sec);
}

struct nm_time jobspec_periodic_next(const struct nm_job *job, int64_t after_ns)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_periodic_config *config = job->periodic;
    int64_t start = job->schedule ? jobspec_schedule_date_ns(job->schedule->start_at) : 0;
    int64_t stop = job->schedule ? jobspec_schedule_date_ns(job->schedule->stop_at) : 0;
    int64_t after = NM_MAX(after_ns, start - 1) / NM_SECOND, best = NM_CRON_NONE, t,
            begin, end;
    struct nm_time next;
    struct nm_zone *zone;

    if (!config || !config->enabled ||
        !jobspec_zone_load(config->time_zone, arena, &zone))
        return never;
    if (!nm_empty(config->spec))
        best = cron_spec_next(config->spec, zone, after);
    /* NM_CRON_NONE (no next time) compares as the earliest time, so a spec without a next
     * time discards the results of the specs before it. This matches Nomad. */
    for (uint32_t i = 0; nm_empty(config->spec) && i < config->specs.n; i++) {
        t = cron_spec_next(config->specs.v[i], zone, after);
        if (best == NM_CRON_NONE || t < best)
            best = t;
    }
    if (best == NM_CRON_NONE || (stop && best * NM_SECOND >= stop))
        return never;
    next = nm_time_from_ns(best * NM_SECOND);
    if (zone) /* the time is shown in the zone of the job */
        next.zone_min = (int16_t)(jobspec_zone_offset(zone, best, &begin, &end) / 60);
    return next;
}
