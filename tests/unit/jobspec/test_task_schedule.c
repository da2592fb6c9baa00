/* SPDX-License-Identifier: Apache-2.0 */
/* Tests when tasks with a `schedule` block run. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "jobspec/cron.h"

#define MONDAY INT64_C(1797811200) /* 2026-12-21 00:00 UTC */
#define HOUR INT64_C(3600)
#define DAY (24 * HOUR)

static void schedule_returns_its_next_change(void **state)
{
    static const struct {
        const char *start, *end, *zone;
        int64_t now, change;
        bool open;
    } cases[] = {
        /* weekdays from 9:30 to 16:00 */
        { "30 9 * * MON-FRI *", "0 16", "UTC", 9 * HOUR, 9 * HOUR + 1800, false },
        { "30 9 * * MON-FRI *", "0 16", "UTC", 9 * HOUR + 1800, 16 * HOUR, true },
        { "30 9 * * MON-FRI *", "0 16", "UTC", 16 * HOUR - 1, 16 * HOUR, true },
        { "30 9 * * MON-FRI *", "0 16", "UTC", 16 * HOUR, DAY + 9 * HOUR + 1800, false },
        { "30 9 * * MON-FRI *", "0 16", "UTC", 5 * DAY + 10 * HOUR,
          7 * DAY + 9 * HOUR + 1800, false },
        /* past midnight */
        { "0 22 * * * *", "0 6", "UTC", 23 * HOUR, DAY + 6 * HOUR, true },
        { "0 22 * * * *", "0 6", "UTC", DAY + 5 * HOUR, DAY + 6 * HOUR, true },
        { "0 22 * * * *", "0 6", "UTC", DAY + 7 * HOUR, DAY + 22 * HOUR, false },
        /* the last day of a month */
        { "0 9 * * * *", "0 17", "UTC", 10 * DAY + 18 * HOUR, 11 * DAY + 9 * HOUR,
          false },
        /* in winter, New York is 5 hours behind UTC */
        { "0 9 * * * *", "0 17", "America/New_York", 13 * HOUR, 14 * HOUR, false },
        { "0 9 * * * *", "0 17", "America/New_York", 14 * HOUR, 22 * HOUR, true },
        /* the end matches each minute of an hour */
        { "30 9 * * * *", "* 9", "UTC", 9 * HOUR + 1830, 9 * HOUR + 1860, true },
        { "30 9 * * * *", "* 9", "UTC", 11 * HOUR, DAY + 9 * HOUR + 1800, false },
        /* the schedule has no further start */
        { "0 9 * * * 2020", "0 17", "UTC", 10 * HOUR, NM_CRON_NONE, false },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct nm_task_schedule_cron cron = { .start = cases[i].start,
                                              .end = cases[i].end };
        int64_t change, want = cases[i].change;
        struct nm_zone *zone;

        assert_true(jobspec_zone_load(cases[i].zone, arena, &zone));
        assert_int_equal(
            jobspec_task_schedule_is_open(&cron, zone, MONDAY + cases[i].now, &change),
            cases[i].open);
        assert_int_equal(change, want == NM_CRON_NONE ? want : MONDAY + want);
    }
}

static void invalid_schedule_is_rejected(void **state)
{
    static const char *const cases[][3] = {
        { "30 9 * * *", "0 16", "cron.start must contain 6 fields" },
        { "30 9 * * * *", "16", "cron.end must contain 2 fields" },
        { "*/5 9 * * * *", "0 16", "cron.start must not contain \"/,\"" },
        { "30 9 * * * *", "0 16,18", "cron.end must not contain \"/,\"" },
        { "30 25 * * * *", "0 16", "cron.start \"30 25 * * * *\" is invalid: " },
        { "30 9 * * * *", "0 x", "cron.end \"0 x\" is invalid: " },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        struct nm_task_schedule_cron cron = { .start = cases[i][0], .end = cases[i][1] };
        struct nm_error error = { 0 };

        assert_true(jobspec_task_schedule_validate(&cron, &error) < 0);
        assert_true(nm_has_prefix(error.what, cases[i][2]));
    }
}

static void long_schedule_is_rejected(void **state)
{
    _cleanup_free_ char *start = nm_asprintf("0 9 * * * *\t%0300d", 0);
    struct nm_task_schedule_cron cron = { .start = start, .end = "0 16" };
    struct nm_error error = { 0 };

    (void)state;
    assert_true(jobspec_task_schedule_validate(&cron, &error) < 0);
    assert_string_equal(error.what, "cron.start is longer than 256 bytes");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(schedule_returns_its_next_change),
        cmocka_unit_test(invalid_schedule_is_rejected),
        cmocka_unit_test(long_schedule_is_rejected),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
