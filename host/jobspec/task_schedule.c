/* SPDX-License-Identifier: Apache-2.0 */
/* Computes when a task with a `schedule` block runs. */
#include "jobspec/cron.h"

#define DAY_SEC ((int64_t)24 * 60 * 60)
#define START_FIELDS 6
#define END_FIELDS 2
#define SPEC_BYTES_MAX 256 /* each evaluation parses the text again for each group */

static unsigned count_fields(const char *text)
{
    unsigned n = 1;

    for (; *text; text++)
        n += *text == ' ';
    return n;
}

/* Parses the end of a schedule: a cron minute and hour, which apply to every day. */
static int end_parse(const char *end, struct jobspec_cron *ret, struct nm_error *reterr)
{
    _cleanup_free_ char *spec = nm_asprintf("%s * * *", end);

    return jobspec_cron_parse(spec, ret, reterr);
}

static int field_validate(const char *name, const char *spec, unsigned fields,
                          struct nm_error *reterr)
{
    if (strlen(spec) > SPEC_BYTES_MAX)
        return nm_fail(reterr, NM_EVALIDATION, "cron.%s is longer than %d bytes", name,
                       SPEC_BYTES_MAX);
    if (count_fields(spec) != fields)
        return nm_fail(reterr, NM_EVALIDATION, "cron.%s must contain %u fields", name,
                       fields);
    if (strpbrk(spec, "/,"))
        return nm_fail(reterr, NM_EVALIDATION, "cron.%s must not contain \"/,\"", name);
    return 0;
}

int jobspec_task_schedule_validate(const struct nm_task_schedule_cron *cron,
                                   struct nm_error *reterr)
{
    const char *start = nm_s(cron->start), *end = nm_s(cron->end);
    struct nm_error why = { 0 };
    struct jobspec_cron c;

    if (field_validate("start", start, START_FIELDS, reterr) < 0 ||
        field_validate("end", end, END_FIELDS, reterr) < 0)
        return reterr->code;
    if (jobspec_cron_parse(start, &c, &why) < 0)
        return nm_fail(reterr, NM_EVALIDATION, "cron.start \"%s\" is invalid: %s", start,
                       why.what);
    if (end_parse(end, &c, &why) < 0)
        return nm_fail(reterr, NM_EVALIDATION, "cron.end \"%s\" is invalid: %s", end,
                       why.what);
    return 0;
}

/* Returns the last time up to `now_sec` at which the schedule ended. */
static int64_t end_last(const struct jobspec_cron *end, const struct nm_zone *zone,
                        int64_t now_sec)
{
    /* Start two days back: a clock change can skip the end time on one day. */
    int64_t last = now_sec - 2 * DAY_SEC, limit = now_sec;

    /* Bisect, because each second can match. No match is between `limit` and now. */
    while (last < limit) {
        int64_t middle = last + (limit - last) / 2;
        int64_t next = jobspec_cron_next(end, zone, middle);

        if (next != NM_CRON_NONE && next <= now_sec)
            last = NM_MAX(next, middle + 1);
        else
            limit = middle;
    }
    return last;
}

bool jobspec_task_schedule_is_open(const struct nm_task_schedule_cron *cron,
                                   const struct nm_zone *zone, int64_t now_sec,
                                   int64_t *ret_change_sec)
{
    struct jobspec_cron start, end;
    int64_t begin;

    *ret_change_sec = NM_CRON_NONE;
    if (jobspec_cron_parse(nm_s(cron->start), &start, NM_UNREAD) < 0 ||
        end_parse(nm_s(cron->end), &end, NM_UNREAD) < 0)
        return false;
    begin = jobspec_cron_next(&start, zone, end_last(&end, zone, now_sec) - 1);
    if (begin == NM_CRON_NONE || begin > now_sec) {
        *ret_change_sec = begin;
        return false;
    }
    *ret_change_sec = jobspec_cron_next(&end, zone, now_sec);
    return true;
}
