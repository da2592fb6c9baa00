/* SPDX-License-Identifier: Apache-2.0 */
/* Compares cron expressions and clock changes with recorded results. The columns of
 * cron.tsv are: time zone, start, number of results, the results (or "error" and its
 * text), and the expressions. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "jobspec/cron.h"

#define SPECS_MAX 8

static struct nm_zone *zone_load(struct nm_arena *arena, const char *name)
{
    char path[256];
    uint8_t bytes[65536];
    struct nm_zone *zone = NULL;
    size_t n;
    FILE *file;

    if (!strcmp(name, "UTC"))
        return NULL;
    snprintf(path, sizeof path, "/usr/share/zoneinfo/%s", name);
    file = fopen(path, "rb");
    if (!file)
        fail_msg("cannot open %s: install the package tzdata", path);
    n = fread(bytes, 1, sizeof bytes, file);
    fclose(file);
    assert_int_equal(jobspec_zone_parse(bytes, n, arena, &zone), 0);
    return zone;
}

static void cell_unescape(char *text)
{
    char *to = text;

    for (; *text; text++) {
        if (*text == '\\')
            *to++ = *++text == 't' ? '\t' : *text == 'n' ? '\n' : *text;
        else
            *to++ = *text;
    }
    *to = '\0';
}

static void text_add_time(struct nm_buf *buffer, const struct nm_zone *zone, int64_t t)
{
    int64_t start, end, offset = jobspec_zone_offset(zone, t, &start, &end);
    struct nm_time nt = { .sec = t, .zone_min = (int16_t)(zone ? offset / 60 : -1) };
    char text[48];

    nm_time_rfc3339(nt, text);
    if (buffer->n)
        nm_buf_putc(buffer, ' ');
    nm_buf_puts(buffer, text);
}

/* Returns the next time of several expressions, as in a periodic block. */
static int64_t cron_next_of_all(const struct jobspec_cron *c, int n,
                                const struct nm_zone *zone, int64_t t)
{
    int64_t best = NM_CRON_NONE;

    for (int i = 0; i < n; i++) {
        int64_t x = jobspec_cron_next(&c[i], zone, t);

        if (best == NM_CRON_NONE || x < best)
            best = x;
    }
    return best;
}

static void text_add_results(struct nm_buf *out, struct nm_arena *arena,
                             const char *zone_name, const char *from, int64_t n,
                             char **spec, int specs)
{
    struct nm_zone *zone = zone_load(arena, zone_name);
    struct jobspec_cron c[SPECS_MAX];
    struct nm_error error = { 0 };
    struct nm_time time;
    int64_t at;

    if (specs == 1 && !*spec[0])
        return; /* there is no expression */
    for (int i = 0; i < specs; i++) {
        int r = jobspec_cron_parse(spec[i], &c[i], &error);

        if (r == 0 && c[i].months)
            continue;
        nm_buf_puts(out, "error ");
        if (specs > 1)
            nm_buf_printf(out, "failed parsing cron expression %s: ", spec[i]);
        if (r == 0)
            nm_buf_printf(out, "failed parsing cron expression: \"%s\"", spec[i]);
        else
            nm_buf_printf(out, "failed parsing cron expression: %s: %s", spec[i],
                          error.what);
        return;
    }
    assert_int_equal(nm_time_parse(from, &time), 0);
    at = time.sec;
    for (int64_t i = 0; i < n; i++) {
        at = cron_next_of_all(c, specs, zone, at);
        if (at == NM_CRON_NONE)
            break;
        text_add_time(out, zone, at);
    }
}

static void times_match_recorded_ones(void **state)
{
    FILE *in = fopen(NM_TEST_DIR "/cron.tsv", "r");
    char *line = NULL, *save, *spec[SPECS_MAX];
    size_t cap = 0, bad = 0, all = 0;

    (void)state;
    assert_non_null(in);
    while (getline(&line, &cap, in) > 0) {
        struct nm_arena *arena = nm_arena_new();
        struct nm_buf out = { 0 };
        const char *zone_name, *from, *n;
        char *want;
        int specs = 0;

        line[strcspn(line, "\n")] = '\0';
        save = line;
        zone_name = strsep(&save, "\t");
        from = strsep(&save, "\t");
        n = strsep(&save, "\t");
        want = strsep(&save, "\t");
        cell_unescape(want);
        while (save && specs < SPECS_MAX) {
            spec[specs] = strsep(&save, "\t");
            cell_unescape(spec[specs++]);
        }
        text_add_results(&out, arena, zone_name, from, atoi(n), spec, specs);
        all++;
        if (strcmp(nm_buf_cstr(&out), want) != 0) {
            bad++;
            print_message("'%s' in %s from %s\n  expected %s\n  got      %s\n", spec[0],
                          zone_name, from, want, nm_buf_cstr(&out));
        }
        nm_buf_done(&out);
        nm_arena_unref(arena);
    }
    free(line);
    fclose(in);
    print_message("%zu of %zu differ\n", bad, all);
    assert_int_equal(bad, 0);
}

/* Damaged time zone data is rejected. */
static void damaged_zone_data_is_rejected(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    uint8_t bytes[100] = "TZif2";
    struct nm_zone *zone;

    (void)state;
    assert_true(jobspec_zone_parse(bytes, sizeof bytes, arena, &zone) < 0);
    memset(bytes + 5, 0xff, sizeof bytes - 5);
    assert_true(jobspec_zone_parse(bytes, sizeof bytes, arena, &zone) < 0);
    assert_true(jobspec_zone_parse("x", 1, arena, &zone) < 0);
    nm_arena_unref(arena);
}

/* In Cairo and Beirut, some days begin at one o'clock. Shortly before such a day, the
 * next time must not be on the previous evening. */
static void days_without_midnight_are_handled(void **state)
{
    static const struct {
        const char *zone, *spec;
        int64_t change; /* the first second of the day */
    } days[] = { { "Africa/Cairo", "0 23 * * 5", 1745532000 },
                 { "Asia/Beirut", "0 23 * * 0", 1743285600 } };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(days); i++) {
        struct nm_arena *arena = nm_arena_new();
        struct nm_zone *zone = zone_load(arena, days[i].zone);
        struct jobspec_cron cron;

        assert_int_equal(jobspec_cron_parse(days[i].spec, &cron, NM_UNREAD), 0);
        for (int64_t before = 1; before < 7200; before += 600)
            assert_int_equal(jobspec_cron_next(&cron, zone, days[i].change - before),
                             days[i].change + 22 * INT64_C(3600));
        nm_arena_free(arena);
    }
}

/* In Paraguay, October 2023 began at one o'clock. */
static void months_without_midnight_are_handled(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_zone *zone = zone_load(arena, "America/Asuncion");
    const int64_t change = 1696132800;
    struct jobspec_cron cron;

    (void)state;
    assert_int_equal(jobspec_cron_parse("0 3 1 * *", &cron, NM_UNREAD), 0);
    assert_int_equal(jobspec_cron_next(&cron, zone, change - 864000), change + 7200);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(times_match_recorded_ones),
        cmocka_unit_test(damaged_zone_data_is_rejected),
        cmocka_unit_test(days_without_midnight_are_handled),
        cmocka_unit_test(months_without_midnight_are_handled),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
