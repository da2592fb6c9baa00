/* SPDX-License-Identifier: Apache-2.0 */
/* The distribution of the allocations of lost regions among the others. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "jobspec/jobspec.h"

#define REGIONS 5
#define GROUPS 4

static const char *const names[REGIONS] = { "a", "b", "c", "d", "e" };

/* Creates a job as it is stored in `region`. `in_file` has the counts of the groups in
 * the job file, and `counts` those of the regions. */
static struct nm_job *regional_job_new(struct nm_arena *arena, const char *region,
                                       uint32_t regions, const int64_t *counts,
                                       uint32_t groups, const int64_t *in_file)
{
    struct nm_job *job = NM_NEW(arena, nm_job);

    job->type = "service";
    job->multiregion = NM_NEW(arena, nm_multiregion);
    job->multiregion->failover = NM_NEW(arena, nm_multiregion_failover);
    for (uint32_t i = 0; i < regions; i++) {
        struct nm_multiregion_region *multiregion_region =
            NM_NEW(arena, nm_multiregion_region);

        multiregion_region->name = names[i];
        multiregion_region->count = counts[i];
        nm_list_push(arena, &job->multiregion->regions, multiregion_region);
    }
    for (uint32_t i = 0; i < groups; i++) {
        struct nm_task_group *group = NM_NEW(arena, nm_task_group);

        group->count = in_file[i];
        nm_list_push(arena, &job->task_groups, group);
    }
    jobspec_for_region(job, region, arena);
    return job;
}

static int64_t failover_share(const struct nm_job *job, const nomad_strings *lost)
{
    int64_t v[GROUPS], sum = 0;

    jobspec_failover_shares(job, lost, job->region, v);
    for (uint32_t g = 0; g < job->task_groups.n; g++)
        sum += v[g];
    return sum;
}

static void one_lost_region_is_shared(void **state)
{
    static const int64_t counts[] = { 3, 1, 0 }, in_file[] = { 0, 2 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_job *b = regional_job_new(arena, "b", 3, counts, 2, in_file),
                        *c = regional_job_new(arena, "c", 3, counts, 2, in_file);
    nomad_strings lost = { 0 };
    int64_t v[2], w[2];

    (void)state;
    /* The group with a count of its own has it in every region. */
    assert_int_equal(NM_AT(nm_task_group, b->task_groups, 0)->count, 1);
    assert_int_equal(NM_AT(nm_task_group, c->task_groups, 0)->count, 0);
    assert_int_equal(NM_AT(nm_task_group, c->task_groups, 1)->count, 2);

    jobspec_failover_shares(b, &lost, "b", v);
    assert_int_equal(v[0] + v[1], 0);
    nm_strings_push(arena, &lost, "a");
    nm_strings_push(arena, &lost, "unknown"); /* a region that the job does not have */
    jobspec_failover_shares(b, &lost, "b", v);
    jobspec_failover_shares(c, &lost, "c", w);
    assert_int_equal(v[0], 2); /* allocations 0, 2 and 4 of five */
    assert_int_equal(v[1], 1);
    assert_int_equal(w[0], 1);
    assert_int_equal(w[1], 1);
}

static void jobs_without_failover_have_no_share(void **state)
{
    static const int64_t counts[] = { 3, 1 }, in_file[] = { 0 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_job *job = regional_job_new(arena, "b", 2, counts, 1, in_file);
    nomad_strings lost = { 0 };

    (void)state;
    nm_strings_push(arena, &lost, "a");
    assert_int_equal(failover_share(job, &lost), 3);
    nm_strings_push(arena, &lost, "b"); /* a region that counts as lost gets nothing */
    assert_int_equal(failover_share(job, &lost), 0);
    lost.n = 1;
    job->type = "batch";
    assert_int_equal(failover_share(job, &lost), 0);
    job->type = "service";
    job->multiregion->failover = NULL;
    assert_int_equal(failover_share(job, &lost), 0);
}

/* Every allocation of the lost regions runs in exactly one other region. If one region is
 * lost, the shares differ by one at most. If another one follows, no share decreases. */
static void every_allocation_runs_once(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 3000; seed++) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        int64_t counts[REGIONS], in_file[GROUPS], before[REGIONS] = { 0 }, total = 0;
        bool is_lost[REGIONS] = { false };
        nomad_strings lost = { 0 };
        struct nm_rng rng;
        uint32_t n, groups;

        nm_rng_seed(&rng, seed);
        n = 2 + (uint32_t)nm_rng_below(&rng, REGIONS - 1);
        groups = 1 + (uint32_t)nm_rng_below(&rng, GROUPS);
        for (uint32_t i = 0; i < n; i++)
            counts[i] = (int64_t)nm_rng_below(&rng, 30);
        for (uint32_t g = 0; g < groups; g++)
            in_file[g] = (int64_t)nm_rng_below(&rng, 3);
        while (lost.n + 1 < n) {
            uint32_t next = (uint32_t)nm_rng_below(&rng, n);
            int64_t sum = 0, low = INT64_MAX, high = 0;

            if (is_lost[next])
                continue;
            is_lost[next] = true;
            nm_strings_push(arena, &lost, names[next]);
            for (uint32_t g = 0; g < groups; g++)
                total += in_file[g] ? in_file[g] : counts[next];
            for (uint32_t i = 0; i < n; i++) {
                int64_t got = failover_share(
                    regional_job_new(arena, names[i], n, counts, groups, in_file), &lost);

                if (is_lost[i]) {
                    assert_int_equal(got, 0);
                    continue;
                }
                if (got < before[i])
                    fail_msg("seed %llu: the share of %s has decreased",
                             (unsigned long long)seed, names[i]);
                before[i] = got;
                sum += got;
                low = NM_MIN(low, got);
                high = NM_MAX(high, got);
            }
            if (sum != total || (lost.n == 1 && high - low > 1))
                fail_msg("seed %llu: %lld of %lld, shares %lld to %lld",
                         (unsigned long long)seed, (long long)sum, (long long)total,
                         (long long)low, (long long)high);
        }
    }
}

/* The work does not grow with the counts. */
static void large_counts_take_no_time(void **state)
{
    static const int64_t counts[] = { INT64_C(1) << 50, 1, 1, 1, 1 }, in_file[] = { 0 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_job *job = regional_job_new(arena, "c", REGIONS, counts, 1, in_file);
    nomad_strings lost = { 0 };

    (void)state;
    nm_strings_push(arena, &lost, "a");
    nm_strings_push(arena, &lost, "b");
    assert_in_range(failover_share(job, &lost), (INT64_C(1) << 50) / 3,
                    (INT64_C(1) << 50) / 3 + 2);
}

static void expect_error(struct nm_job *job, struct nm_arena *arena, const char *text)
{
    struct jobspec_warnings found = { 0 };

    jobspec_validate(job, arena, &found);
    for (uint32_t i = 0; i < found.errors.n; i++)
        if (strstr(found.errors.v[i], text))
            return;
    fail_msg("no error contains: %s", text);
}

static void a_volume_for_one_allocation_gets_a_warning(void **state)
{
    static const struct {
        int64_t counts[2];
        const char *mode;
        bool per_alloc, warns;
    } cases[] = {
        { { 1, 1 }, "single-node-writer", false, true },
        { { 1, 0 }, "single-node-writer", false, false },
        { { 0, 1 }, "single-node-writer", false, false },
        { { 1, 1 }, "single-node-writer", true, false },
        { { 1, 1 }, "multi-node-multi-writer", false, false },
    };
    static const int64_t in_file[] = { 0 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        struct nm_job *job = regional_job_new(arena, "a", 2, cases[i].counts, 1, in_file);
        struct nm_volume_request *volume = NM_NEW(arena, nm_volume_request);
        struct nm_task_group *group = job->task_groups.v[0];
        struct jobspec_warnings found = { 0 };
        bool warns = false;

        volume->type = "csi";
        volume->access_mode = cases[i].mode;
        volume->per_alloc = cases[i].per_alloc;
        nm_dict_put(arena, &group->volumes, "data", volume);
        jobspec_canonicalize(job, arena);
        jobspec_validate(job, arena, &found);
        for (uint32_t k = 0; k < found.warnings.n; k++)
            warns |= strstr(found.warnings.v[k], "a failover adds") != NULL;
        assert_int_equal(warns, cases[i].warns);
    }
}

static void wrong_blocks_are_rejected(void **state)
{
    static const int64_t counts[] = { 3, 40000 }, in_file[] = { 0 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_job *job = regional_job_new(arena, "a", 1, counts, 1, in_file);
    struct nm_error error = { 0 };

    (void)state;
    jobspec_canonicalize(job, arena);
    expect_error(job, arena, "multiregion.failover needs at least two regions");
    expect_error(job, arena, "multiregion.failover.after must be at least 1s");
    job->multiregion->failover->back_after.ns = -1;
    expect_error(job, arena, "multiregion.failover.back_after cannot be negative");
    job->type = "system";
    expect_error(job, arena,
                 "multiregion.failover can only be used with jobs of type service");

    /* A region can have to run the allocations of all others. */
    job = regional_job_new(arena, "a", 2, counts, 1, in_file);
    assert_int_equal(jobspec_check_count(job, NULL, &error), 0);
    NM_AT(nm_task_group, job->task_groups, 0)->count = 20000;
    assert_true(jobspec_check_count(job, NULL, &error) < 0);
    job->multiregion->failover = NULL;
    assert_int_equal(jobspec_check_count(job, NULL, &error), 0);
}

static void plans_list_changes(void **state)
{
    static const int64_t counts[] = { 3, 1 }, in_file[] = { 0 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_job *old = regional_job_new(arena, "a", 2, counts, 1, in_file),
                  *now = regional_job_new(arena, "a", 2, counts, 1, in_file);
    const struct nm_object_diff *m, *f;

    (void)state;
    now->multiregion->failover->after.ns = NM_MINUTE;
    assert_true(jobspec_spec_changed(old, now));
    m = jobspec_diff_make(old, now, false, arena)->objects.v[0];
    assert_string_equal(m->name, "Multiregion");
    assert_int_equal(m->objects.n, 1);
    f = m->objects.v[0];
    assert_string_equal(f->name, "Failover");
    assert_int_equal(f->fields.n, 1);
    assert_string_equal(NM_AT(nm_field_diff, f->fields, 0)->name, "After");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_lost_region_is_shared),
        cmocka_unit_test(jobs_without_failover_have_no_share),
        cmocka_unit_test(every_allocation_runs_once),
        cmocka_unit_test(large_counts_take_no_time),
        cmocka_unit_test(a_volume_for_one_allocation_gets_a_warning),
        cmocka_unit_test(wrong_blocks_are_rejected),
        cmocka_unit_test(plans_list_changes),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
