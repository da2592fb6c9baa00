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
#include "rules/validate/validate.h"

struct distribution {
    const struct nm_multiregion *m;
    bool lost[NM_FAILOVER_REGIONS_MAX];
    uint32_t own;
};

bool nm_job_has_failover(const struct nm_job *j)
{
    return nm_job_is_multiregion(j) && j->multiregion->failover &&
           nm_job_is(j, "service");
}

void nm_job_keep_counts(struct nm_job *j, struct nm_arena *a)
{
    struct nm_multiregion_failover *f = j->multiregion->failover;

    f->counts = (nm_ints){ j->task_groups.n, NULL };
    f->counts.v = nm_arena_get_n(a, (size_t)j->task_groups.n + 1, sizeof *f->counts.v);
    for (uint32_t i = 0; i < j->task_groups.n; i++)
        f->counts.v[i] = NM_AT(nm_task_group, j->task_groups, i)->count;
}

int64_t nm_job_region_count(const struct nm_job *j, uint32_t region, uint32_t group)
{
    const nm_ints *counts = &j->multiregion->failover->counts;
    int64_t in_file = group < counts->n ? counts->v[group] : 0;

    return in_file ? in_file
                   : NM_AT(nm_multiregion_region, j->multiregion->regions, region)->count;
}

/* Returns how many of a lost region's allocations, numbered from..to-1, this region runs.
 * `others` lists the `n` candidate regions. */
static int64_t range_count_own(const struct distribution *d, const uint32_t *others,
                               uint32_t n, uint64_t from, uint64_t to)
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
        if (others[i] == d->own) {
            count += (int64_t)(end - begin);
        } else if (d->lost[others[i]]) {
            memcpy(rest, others, i * sizeof *rest);
            memcpy(rest + i, others + i + 1, (n - i - 1) * sizeof *rest);
            count += range_count_own(d, rest, n - 1, begin, end);
        }
    }
    return count;
}

/* Adds this region's share of one lost region to `ret`. */
static void distribution_add_region(const struct distribution *d, const struct nm_job *j,
                                    uint32_t lost, int64_t *ret)
{
    uint32_t others[NM_FAILOVER_REGIONS_MAX], n = 0;
    uint64_t k = 0;

    for (uint32_t i = 1; i < d->m->regions.n; i++)
        others[n++] = (lost + i) % d->m->regions.n;
    for (uint32_t g = 0; g < j->task_groups.n; g++) {
        uint64_t count = (uint64_t)NM_MAX(nm_job_region_count(j, lost, g), 0);

        ret[g] += range_count_own(d, others, n, k, k + count);
        k += count;
    }
}

void nm_job_failover_shares(const struct nm_job *j, const nomad_strings *lost,
                            const char *region, int64_t *ret)
{
    struct distribution d = { .m = j->multiregion };

    memset(ret, 0, j->task_groups.n * sizeof *ret);
    if (!nm_job_has_failover(j) || d.m->regions.n > NM_FAILOVER_REGIONS_MAX)
        return;
    d.own = nm_job_region_at(j, region);
    for (uint32_t i = 0; i < lost->n; i++) {
        uint32_t at = nm_job_region_at(j, lost->v[i]);

        if (at < d.m->regions.n)
            d.lost[at] = true;
    }
    if (d.own == d.m->regions.n || d.lost[d.own])
        return;
    for (uint32_t r = 0; r < d.m->regions.n; r++)
        if (d.lost[r])
            distribution_add_region(&d, j, r, ret);
}

/* ---- validation -------------------------------------------------------------------- */
void failover_validate(const struct nm_job *j, struct faults *f)
{
    const struct nm_multiregion_failover *x = j->multiregion->failover;

    if (!x)
        return;
    if (!nm_job_is(j, "service"))
        faults_add(f, "multiregion.failover can only be used with jobs of type service");
    if (j->multiregion->regions.n < 2)
        faults_add(f, "multiregion.failover needs at least two regions");
    if (j->multiregion->regions.n > NM_FAILOVER_REGIONS_MAX)
        faults_add(f, "multiregion.failover supports at most %d regions, not %u",
                   NM_FAILOVER_REGIONS_MAX, j->multiregion->regions.n);
    if (x->after.ns < NM_SECOND)
        faults_add(f, "multiregion.failover.after must be at least 1s");
    if (x->back_after.ns < 0)
        faults_add(f, "multiregion.failover.back_after cannot be negative");
}

int64_t failover_count_elsewhere(const struct nm_job *j)
{
    uint32_t own = nm_job_has_failover(j) ? nm_job_region_at(j, nm_s(j->region)) : 0;
    int64_t total = 0;

    for (uint32_t r = 0; nm_job_has_failover(j) && r < j->multiregion->regions.n; r++)
        for (uint32_t g = 0; r != own && g < j->task_groups.n; g++)
            if (__builtin_add_overflow(total, NM_MAX(nm_job_region_count(j, r, g), 0),
                                       &total))
                total = INT64_MAX;
    return total;
}
