/* SPDX-License-Identifier: Apache-2.0 */
/* Distributes the allocations of unreachable regions among the other regions of a job.
 *
 * [R1] Each region computes the distribution alone and adopts only its own share. Regions
 *      that know the same job and the same unreachable regions get the same distribution.
 * [R2] If one more region is lost, only its allocations move: the choice for an
 *      allocation does not depend on the regions that would be tried after the chosen
 *      one.
 *
 * The allocations of a lost region are numbered. Each number k selects one of the other
 * regions (k mod n); if that one is lost, too, k / n selects one of the remaining, and so
 * on. So the shares differ by one at most, whichever single region is lost. */
#include <stdckdint.h>

#include "jobspec/validate/validate.h"

struct region_failover_distribution {
    const struct nm_multiregion *multiregion;
    bool lost[NM_FAILOVER_REGIONS_MAX];
    uint32_t own;
};

bool jobspec_has_failover(const struct nm_job *job)
{
    return jobspec_is_multiregion(job) && job->multiregion->failover &&
           jobspec_is(job, "service");
}

void jobspec_keep_counts(struct nm_job *job, struct nm_arena *arena)
{
    struct nm_multiregion_failover *failover = job->multiregion->failover;

    failover->counts = (nm_ints){ job->task_groups.n, NULL };
    failover->counts.v =
        nm_arena_get_n(arena, (size_t)job->task_groups.n + 1, sizeof *failover->counts.v);
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        failover->counts.v[i] = NM_AT(nm_task_group, job->task_groups, i)->count;
}

int64_t jobspec_region_count(const struct nm_job *job, uint32_t region, uint32_t group)
{
    const nm_ints *counts = &job->multiregion->failover->counts;
    int64_t in_file = group < counts->n ? counts->v[group] : 0;

    return in_file
               ? in_file
               : NM_AT(nm_multiregion_region, job->multiregion->regions, region)->count;
}

/* Returns how many of a lost region's allocations, numbered from..to-1, this region runs.
 * `others` lists the `n` candidate regions. */
static int64_t range_count_own(const struct region_failover_distribution *distribution,
                               const uint32_t *others, uint32_t n, uint64_t from,
                               uint64_t to)
{
    uint32_t rest[NM_FAILOVER_REGIONS_MAX];
    int64_t count = 0;

    for (uint32_t i = 0; i < n; i++) {
        /* the values of k / n for all k in the range with k % n = i */
        uint64_t begin = from > i ? (from - i + n - 1) / n : 0;
        uint64_t end = to > i ? (to - i + n - 1) / n : 0;

        assert(begin <= end);
        if (begin == end)
            continue;
        if (others[i] == distribution->own) {
            count += (int64_t)(end - begin);
        } else if (distribution->lost[others[i]]) {
            memcpy(rest, others, i * sizeof *rest);
            memcpy(rest + i, others + i + 1, (n - i - 1) * sizeof *rest);
            count += range_count_own(distribution, rest, n - 1, begin, end);
        }
    }
    return count;
}

/* Adds this region's share of one lost region to `ret`. */
static void
distribution_add_region(const struct region_failover_distribution *distribution,
                        const struct nm_job *job, uint32_t lost, int64_t *ret)
{
    uint32_t others[NM_FAILOVER_REGIONS_MAX], n = 0;
    uint64_t k = 0;

    for (uint32_t i = 1; i < distribution->multiregion->regions.n; i++)
        others[n++] = (lost + i) % distribution->multiregion->regions.n;
    for (uint32_t g = 0; g < job->task_groups.n; g++) {
        uint64_t count = (uint64_t)NM_MAX(jobspec_region_count(job, lost, g), 0);

        ret[g] += range_count_own(distribution, others, n, k, k + count);
        k += count;
    }
}

void jobspec_failover_shares(const struct nm_job *job, const nomad_strings *lost,
                             const char *region, int64_t *ret)
{
    struct region_failover_distribution distribution = { .multiregion =
                                                             job->multiregion };

    memset(ret, 0, job->task_groups.n * sizeof *ret);
    if (!jobspec_has_failover(job) ||
        distribution.multiregion->regions.n > NM_FAILOVER_REGIONS_MAX)
        return;
    distribution.own = jobspec_region_at(job, region);
    for (uint32_t i = 0; i < lost->n; i++) {
        uint32_t at = jobspec_region_at(job, lost->v[i]);

        if (at < distribution.multiregion->regions.n)
            distribution.lost[at] = true;
    }
    if (distribution.own == distribution.multiregion->regions.n ||
        distribution.lost[distribution.own])
        return;
    for (uint32_t r = 0; r < distribution.multiregion->regions.n; r++)
        if (distribution.lost[r])
            distribution_add_region(&distribution, job, r, ret);
}

/* ---- validation -------------------------------------------------------------------- */
void failover_validate(const struct nm_job *job, struct validation_faults *faults)
{
    const struct nm_multiregion_failover *failover = job->multiregion->failover;

    if (!failover)
        return;
    if (!jobspec_is(job, "service"))
        faults_add(faults,
                   "multiregion.failover can only be used with jobs of type service");
    if (job->multiregion->regions.n < 2)
        faults_add(faults, "multiregion.failover needs at least two regions");
    if (job->multiregion->regions.n > NM_FAILOVER_REGIONS_MAX)
        faults_add(faults, "multiregion.failover supports at most %d regions, not %u",
                   NM_FAILOVER_REGIONS_MAX, job->multiregion->regions.n);
    if (failover->after.ns < NM_SECOND)
        faults_add(faults, "multiregion.failover.after must be at least 1s");
    if (failover->back_after.ns < 0)
        faults_add(faults, "multiregion.failover.back_after cannot be negative");
}

int64_t failover_count_elsewhere(const struct nm_job *job, uint32_t from, uint32_t to)
{
    uint32_t own =
        jobspec_has_failover(job) ? jobspec_region_at(job, nm_s(job->region)) : 0;
    int64_t total = 0;

    for (uint32_t r = 0; jobspec_has_failover(job) && r < job->multiregion->regions.n;
         r++)
        for (uint32_t g = from; r != own && g < to; g++)
            if (ckd_add(&total, total, NM_MAX(jobspec_region_count(job, r, g), 0)))
                total = INT64_MAX;
    return total;
}
