/* SPDX-License-Identifier: Apache-2.0 */
/* Parses cron expressions and finds their next matching time. Parser and search follow
 * the behavior of Nomad's library around clock changes:
 *
 *  [C1] On a day without a clock change nearby, the next time is computed field by
 *       field. Up to one day before or after a change the search steps through the
 *       hours, so a skipped hour does not run and a repeated one runs twice.
 *  [C2] If both days of the month and weekdays are restricted, a day matches if either
 *       does.
 *  [C3] A reversed range (58-2) matches nothing; for months it is an error. */
#include <ctype.h>

#include "jobspec/cron.h"

enum field { SECOND, MINUTE, HOUR, DAY, MONTH, WEEKDAY, YEAR };

static const struct {
    const char *name;
    int min, max;
} fields[] = {
    { "second", 0, 59 },
    { "minute", 0, 59 },
    { "hour", 0, 23 },
    { "day-of-month", 1, 31 },
    { "month", 1, 12 },
    { "day-of-week", 0, 6 },
    { "year", NM_CRON_YEAR_MIN, NM_CRON_YEAR_MAX },
};
static const char *const months[] = { "january",   "february", "march",    "april",
                                      "may",       "june",     "july",     "august",
                                      "september", "october",  "november", "december" };
static const char *const weekdays[] = { "sunday",   "monday", "tuesday", "wednesday",
                                        "thursday", "friday", "saturday" };

struct cron_entry {
    enum { NOTHING, ONE, SPAN, EVERYTHING } kind;
    int first, last, step;
};

/* ---- values ------------------------------------------------------------------------ */

static int name_find(const char *const *names, int n, const char *text, size_t len)
{
    for (int i = 0; i < n; i++) {
        if ((len == 3 || len == strlen(names[i])) && !memcmp(text, names[i], len))
            return i;
    }
    return -1;
}

static int parse_digits(const char *text, size_t length)
{
    int v = 0;

    if (length == 0 || length > 6)
        return -1;
    for (size_t i = 0; i < length; i++) {
        if (text[i] < '0' || text[i] > '9')
            return -1;
        v = v * 10 + (text[i] - '0');
    }
    return v;
}

/* Parses one number or name in the cron field `field`. Returns its value, or -1 if it is
 * invalid. */
static int field_parse_value(enum field field, const char *text, size_t length)
{
    int v = parse_digits(text, length);

    if (v < 0 && field == MONTH)
        return name_find(months, 12, text, length) + 1
                   ? name_find(months, 12, text, length) + 1
                   : -1;
    if (v < 0 && field == WEEKDAY)
        return name_find(weekdays, 7, text, length);
    if (field == YEAR)
        return length == 4 && v >= fields[YEAR].min && v <= fields[YEAR].max ? v : -1;
    if (v < 0 || length > 2 || (field == WEEKDAY && v > 7))
        return -1;
    if (field == WEEKDAY) /* 7 and the two-digit forms 00 to 07 all mean Sunday */
        return v == 7 || length == 2 ? 0 : v;
    return v >= fields[field].min && v <= fields[field].max ? v : -1;
}

/* Parses one entry of a cron field: a or a-b, each with an optional step /n; or *, ?, or
 * * /n. Returns a negative code if the step is invalid. */
static int entry_parse(enum field field, const char *text, size_t length,
                       struct cron_entry *ret)
{
    const char *slash = memchr(text, '/', length), *dash;
    size_t head = slash ? (size_t)(slash - text) : length;

    assert(length > 0); /* cron_parse_field() skips empty entries */
    *ret = (struct cron_entry){
        .kind = NOTHING, .first = fields[field].min, .last = fields[field].max, .step = 1
    };
    if (length == 1 && (*text == '*' || *text == '?')) {
        ret->kind = EVERYTHING;
        return 0;
    }
    dash = memchr(text, '-', head);
    if (head == 1 && *text == '*') {
        ret->kind = slash ? SPAN : NOTHING;
    } else if (dash) {
        ret->first = field_parse_value(field, text, (size_t)(dash - text));
        ret->last = field_parse_value(field, dash + 1, head - (size_t)(dash + 1 - text));
        if (ret->first >= 0 && ret->last >= 0)
            ret->kind = SPAN;
    } else {
        ret->first = field_parse_value(field, text, head);
        if (ret->first >= 0)
            ret->kind = slash ? SPAN : ONE;
    }
    if (!slash || ret->kind == NOTHING)
        return 0;
    for (const char *p = slash + 1; p < text + length; p++) {
        if (*p < '0' || *p > '9')
            ret->kind = NOTHING;
    }
    if (slash + 1 == text + length)
        ret->kind = NOTHING;
    ret->step = parse_digits(slash + 1, length - head - 1);
    if (ret->kind != NOTHING && (ret->step < 1 || ret->step > fields[field].max))
        return -EINVAL;
    assert(ret->kind == NOTHING || ret->step >= 1); /* a step of 0 would loop forever */
    return 0;
}

/* ---- fields ------------------------------------------------------------------------ */

static uint64_t bit_of(int i)
{
    assert(i >= 0 && i < 64);
    return UINT64_C(1) << i;
}

static uint64_t bits_of_range(int first, int last, int step)
{
    uint64_t v = 0;

    assert(step > 0);
    if (step == 1 && first <= last)
        return bit_of(last + 1) - bit_of(first);
    for (int i = first; i <= last; i += step)
        v |= bit_of(i);
    return v;
}

/* Parses 15W, L and LW. */
static bool cron_parse_special_day(struct jobspec_cron *cron, const char *text,
                                   size_t length)
{
    int v;

    if (length == 1 && *text == 'l') {
        cron->last_day = true;
        return true;
    }
    if (length == 2 && !memcmp(text, "lw", 2)) {
        cron->last_workday = true;
        return true;
    }
    if (length < 2 || text[length - 1] != 'w')
        return false;
    v = field_parse_value(DAY, text, length - 1);
    if (v < 0)
        return false;
    cron->workdays |= bit_of(v);
    return true;
}

/* Parses 5L and 1#2. */
static bool cron_parse_special_weekday(struct jobspec_cron *cron, const char *text,
                                       size_t length)
{
    int v;

    if (length >= 2 && text[length - 1] == 'l') {
        v = field_parse_value(WEEKDAY, text, length - 1);
        if (v < 0)
            return false;
        cron->last_weekdays |= bit_of(v);
        return true;
    }
    if (length < 3 || text[length - 2] != '#' || text[length - 1] < '1' ||
        text[length - 1] > '5')
        return false;
    v = field_parse_value(WEEKDAY, text, length - 2);
    if (v < 0)
        return false;
    cron->nth_weekdays |= bit_of((text[length - 1] - '1') * 7 + v);
    return true;
}

static void cron_add_years(struct jobspec_cron *cron, const struct cron_entry *entry)
{
    int last = entry->kind == ONE ? entry->first : entry->last;

    assert(entry->first >= NM_CRON_YEAR_MIN && last <= NM_CRON_YEAR_MAX &&
           entry->step > 0);
    for (int y = entry->first; y <= last; y += entry->step)
        cron->years[(y - NM_CRON_YEAR_MIN) / 64] |= bit_of((y - NM_CRON_YEAR_MIN) % 64);
}

static void cron_add_entry(struct jobspec_cron *cron, enum field field,
                           const struct cron_entry *entry)
{
    uint64_t *const sets[] = { &cron->second, &cron->minute, &cron->hour,
                               &cron->days,   &cron->months, &cron->weekdays };
    int last = entry->kind == ONE ? entry->first : entry->last;

    if (field == YEAR) {
        cron_add_years(cron, entry);
        return;
    }
    if (field == WEEKDAY && entry->kind == SPAN && last == 0)
        last = 6; /* the range ends on Sunday */
    assert(entry->kind != NOTHING && (size_t)field < NM_COUNT(sets));
    *sets[field] |= bits_of_range(entry->first, last, entry->step);
    if (entry->kind == EVERYTHING && field == DAY)
        cron->days_restricted = false;
    if (entry->kind == EVERYTHING && field == WEEKDAY)
        cron->weekdays_restricted = false;
}

static int cron_parse_field(struct jobspec_cron *cron, enum field field, const char *text,
                            size_t length, struct nm_error *error)
{
    char low[128];
    struct cron_entry en;
    bool some = false;

    if (field == DAY)
        cron->days_restricted = true;
    if (field == WEEKDAY)
        cron->weekdays_restricted = true;
    for (size_t i = 0, k; i < length; i = k + 1) {
        for (k = i; k < length && text[k] != ','; k++)
            ;
        if (k == i)
            continue;
        some = true;
        if (k - i >= sizeof low)
            return nm_fail(error, -EINVAL, "syntax error in %s field: '%.*s'",
                           fields[field].name, (int)(k - i), text + i);
        for (size_t j = i; j < k; j++)
            low[j - i] = (char)tolower((unsigned char)text[j]);
        if (entry_parse(field, low, k - i, &en) < 0)
            return nm_fail(error, -EINVAL, "invalid interval %.*s", (int)(k - i), low);
        if (en.kind != NOTHING) {
            cron_add_entry(cron, field, &en);
            continue;
        }
        if ((field == DAY && cron_parse_special_day(cron, low, k - i)) ||
            (field == WEEKDAY && cron_parse_special_weekday(cron, low, k - i)))
            continue;
        return nm_fail(error, -EINVAL, "syntax error in %s field: '%.*s'",
                       fields[field].name, (int)(k - i), text + i);
    }
    return some ? 0
                : nm_fail(error, -EINVAL, "%s field: missing directive",
                          fields[field].name);
}

/* Returns a copy of the expression in which @daily etc. are replaced, wherever they
 * stand. */
static char *cron_expand_macros(const char *spec)
{
    static const struct {
        const char *name, *means;
    } macros[] = {
        { "@yearly", "0 0 0 1 1 * *" },  { "@annually", "0 0 0 1 1 * *" },
        { "@monthly", "0 0 0 1 * * *" }, { "@weekly", "0 0 0 * * 0 *" },
        { "@daily", "0 0 0 * * * *" },   { "@hourly", "0 0 * * * * *" },
    };
    struct nm_buf buffer = { 0 };

    while (*spec) {
        size_t i = 0;

        while (i < NM_COUNT(macros) && !nm_has_prefix(spec, macros[i].name))
            i++;
        if (i < NM_COUNT(macros)) {
            nm_buf_puts(&buffer, macros[i].means);
            spec += strlen(macros[i].name);
        } else {
            nm_buf_putc(&buffer, *spec++);
        }
    }
    return nm_buf_steal(&buffer);
}

int jobspec_cron_parse(const char *spec, struct jobspec_cron *ret,
                       struct nm_error *reterr)
{
    static const char blanks[] = " \t\n\v\f\r";
    _cleanup_free_ char *text = cron_expand_macros(nm_s(spec));
    const char *at[7];
    size_t len[7], n = 0;
    struct jobspec_cron cron = { .second = 1,
                                 .years = { UINT64_MAX, UINT64_MAX, UINT64_MAX } };
    int r, f;

    for (const char *p = text + strspn(text, blanks); *p && n < 7; n++) {
        at[n] = p;
        len[n] = strcspn(p, blanks);
        p += len[n];
        p += strspn(p, blanks);
    }
    if (n < 5)
        return nm_fail(reterr, -EINVAL, "missing field(s)");
    f = n == 7 ? SECOND : MINUTE;
    if (f == SECOND)
        cron.second = 0;
    if (n > 5)
        memset(cron.years, 0, sizeof cron.years);
    for (size_t i = 0; i < n; i++, f++) {
        assert(f <= YEAR && len[i] > 0);
        r = cron_parse_field(&cron, (enum field)f, at[i], len[i], reterr);
        if (r < 0)
            return r;
    }
    *ret = cron;
    return 0;
}

/* ---- days of a month --------------------------------------------------------------- */

struct cron_month {
    int length, first_weekday;
};

static struct cron_month month_init(int year, int month)
{
    struct nm_civil civil = { .year = year, .month = month, .day = 1 };
    int64_t first = nm_civil_to_unix(&civil);
    struct cron_month cron_month = { .first_weekday = nm_civil_from_unix(first).weekday };

    assert(month >= 1 && month <= 12);
    civil.month = month == 12 ? 1 : month + 1;
    civil.year += month == 12;
    cron_month.length = (int)((nm_civil_to_unix(&civil) - first) / 86400);
    assert(cron_month.length >= 28 && cron_month.length <= 31);
    return cron_month;
}

static int month_weekday(const struct cron_month *month, int day)
{
    assert(month->first_weekday >= 0 && month->first_weekday < 7 && day >= 1);
    return (month->first_weekday + day - 1) % 7;
}

/* Returns the working day nearest to the day, in the same month. */
static int month_nearest_workday(const struct cron_month *month, int day)
{
    assert(day >= 1 && day <= month->length);
    switch (month_weekday(month, day)) {
    case 6:
        return day > 1 ? day - 1 : day + 2;
    case 0:
        return day < month->length ? day + 1 : day - 2;
    default:
        return day;
    }
}

static uint64_t cron_days_by_day(const struct jobspec_cron *cron,
                                 const struct cron_month *month)
{
    uint64_t set = cron->days & bits_of_range(1, month->length, 1);

    if (cron->last_day)
        set |= bit_of(month->length);
    if (cron->last_workday)
        set |= bit_of(month_nearest_workday(month, month->length));
    for (int d = 1; cron->workdays && d <= month->length; d++) {
        if (cron->workdays & bit_of(d))
            set |= bit_of(month_nearest_workday(month, d));
    }
    return set;
}

static uint64_t cron_days_by_weekday(const struct jobspec_cron *cron,
                                     const struct cron_month *month)
{
    uint64_t set = 0;

    for (int d = 1; d <= month->length; d++) {
        int w = month_weekday(month, d);

        if ((cron->weekdays & bit_of(w)) ||
            (cron->nth_weekdays & bit_of((d - 1) / 7 * 7 + w)) ||
            ((cron->last_weekdays & bit_of(w)) && d > month->length - 7))
            set |= bit_of(d);
    }
    return set;
}

/* Returns the matching days of a month as a bit set [C2]. */
static uint64_t cron_days_of_month(const struct jobspec_cron *cron, int year, int month)
{
    struct cron_month cron_month = month_init(year, month);
    uint64_t set = 0;

    if (!cron->days_restricted && !cron->weekdays_restricted)
        return bits_of_range(1, cron_month.length, 1);
    if (cron->days_restricted)
        set |= cron_days_by_day(cron, &cron_month);
    if (cron->weekdays_restricted)
        set |= cron_days_by_weekday(cron, &cron_month);
    assert(!(set &
             ~bits_of_range(1, cron_month.length, 1))); /* only days that the month has */
    return set;
}

/* ---- searching --------------------------------------------------------------------- */

/* Returns the first member of the set that is >= i, or -1. */
static int set_find_from(uint64_t set, int i)
{
    assert(i >= 0);
    if (i > 63)
        return -1;
    set &= ~(bit_of(i) - 1);
    return set ? __builtin_ctzll(set) : -1;
}

static int cron_find_year(const struct jobspec_cron *cron, int year)
{
    for (int y = NM_MAX(year, NM_CRON_YEAR_MIN); y <= NM_CRON_YEAR_MAX; y++) {
        int i = y - NM_CRON_YEAR_MIN;

        assert((size_t)i / 64 < NM_COUNT(cron->years));
        if (cron->years[i / 64] & bit_of(i % 64))
            return y;
    }
    return -1;
}

static int64_t zone_time_of(const struct nm_zone *zone, int year, int month, int day,
                            int hour, int minute, int second)
{
    struct nm_civil civil = { year, month, day, hour, minute, second, 0, 0 };

    return jobspec_zone_unix(zone, &civil);
}

/* Returns true if the clock changes within a day of `t` [C1]. */
static bool zone_changes_near(const struct nm_zone *zone, int64_t t)
{
    struct nm_civil civil = jobspec_zone_civil(zone, t);
    int64_t before = zone_time_of(zone, civil.year, civil.month, civil.day - 1,
                                  civil.hour, civil.minute, civil.second);
    int64_t after = zone_time_of(zone, civil.year, civil.month, civil.day + 1, civil.hour,
                                 civil.minute, civil.second);
    int64_t a, b;

    return zone && jobspec_zone_offset(zone, before, &a, &b) !=
                       jobspec_zone_offset(zone, after, &a, &b);
}

enum found { FOUND, AGAIN };

static int64_t zone_start_of_day(const struct nm_zone *zone, int year, int month, int day)
{
    int64_t start = zone_time_of(zone, year, month, day, 0, 0, 0);
    int hour = jobspec_zone_civil(zone, start).hour;

    /* After a clock change, a day can begin at one o'clock. */
    return hour > 12 ? start + (24 - hour) * INT64_C(3600) : start;
}

/* Advances *t to the start of the first matching day, or returns false if there is none.
 * If the day of *t already matches, the time of day is kept. The search uses only the
 * calendar, because a conversion in the zone is slow and can return the previous day. */
static bool cron_find_day(const struct jobspec_cron *cron, const struct nm_zone *zone,
                          int64_t *t)
{
    struct nm_civil now = jobspec_zone_civil(zone, *t);

    for (int year = cron_find_year(cron, now.year); year >= 0;
         year = cron_find_year(cron, year + 1)) {
        for (int month = set_find_from(cron->months, year == now.year ? now.month : 1);
             month >= 0; month = set_find_from(cron->months, month + 1)) {
            bool is_this_month = year == now.year && month == now.month;
            int day = set_find_from(cron_days_of_month(cron, year, month),
                                    is_this_month ? now.day : 1);

            if (day < 0)
                continue;
            if (!is_this_month || day != now.day)
                *t = zone_start_of_day(zone, year, month, day);
            return true;
        }
    }
    return false;
}

static enum found cron_find_time(const struct jobspec_cron *cron,
                                 const struct nm_zone *zone, int64_t *t)
{
    struct nm_civil civil = jobspec_zone_civil(zone, *t);
    int minute = set_find_from(cron->minute, 0), second = set_find_from(cron->second, 0);
    int i = set_find_from(cron->hour, civil.hour);

    /* jobspec_cron_next() checks that both sets are not empty */
    assert(minute >= 0 && second >= 0);
    if (i < 0) {
        *t = zone_time_of(zone, civil.year, civil.month, civil.day + 1, 0, 0, 0);
        return AGAIN;
    }
    if (i != civil.hour)
        *t = zone_time_of(zone, civil.year, civil.month, civil.day, i, minute, second);
    civil = jobspec_zone_civil(zone, *t);
    i = set_find_from(cron->minute, civil.minute);
    if (i < 0) {
        *t = zone_time_of(zone, civil.year, civil.month, civil.day, civil.hour + 1, 0, 0);
        return AGAIN;
    }
    if (i != civil.minute)
        *t =
            zone_time_of(zone, civil.year, civil.month, civil.day, civil.hour, i, second);
    civil = jobspec_zone_civil(zone, *t);
    i = set_find_from(cron->second, civil.second);
    if (i < 0) {
        *t = zone_time_of(zone, civil.year, civil.month, civil.day, civil.hour,
                          civil.minute + 1, 0);
        return AGAIN;
    }
    if (i != civil.second)
        *t = zone_time_of(zone, civil.year, civil.month, civil.day, civil.hour,
                          civil.minute, i);
    return FOUND;
}

static int64_t time_start_of_minute(int64_t t)
{
    return t - ((t % 60) + 60) % 60;
}

static enum found cron_find_time_near_change(const struct jobspec_cron *cron,
                                             const struct nm_zone *zone, int64_t *t)
{
    struct nm_civil civil = jobspec_zone_civil(zone, *t);
    int hour;

    while (!(cron->hour & bit_of(civil.hour))) {
        hour = civil.hour;
        *t += 3600;
        if (jobspec_zone_civil(zone, *t).hour == hour)
            *t += 3600;
        *t = time_start_of_minute(*t);
        *t -= jobspec_zone_civil(zone, *t).minute * INT64_C(60);
        civil = jobspec_zone_civil(zone, *t);
        if (civil.hour == 0) {
            *t = zone_time_of(zone, civil.year, civil.month, civil.day, 0, 0, 0);
            return AGAIN;
        }
    }
    while (!(cron->minute & bit_of(civil.minute))) {
        hour = civil.hour;
        *t = time_start_of_minute(*t) + 60;
        civil = jobspec_zone_civil(zone, *t);
        if (civil.hour != hour)
            return AGAIN;
    }
    hour = set_find_from(cron->second, civil.second);
    *t = time_start_of_minute(*t) + (hour < 0 ? 60 : hour);
    return hour < 0 ? AGAIN : FOUND;
}

int64_t jobspec_cron_next(const struct jobspec_cron *cron, const struct nm_zone *zone,
                          int64_t after_sec)
{
    int64_t t = after_sec + 1;

    if (!cron->second || !cron->minute || !cron->hour || !cron->months) /* [C3] */
        return NM_CRON_NONE;
    while (cron_find_day(cron, zone, &t)) {
        enum found found = zone_changes_near(zone, t)
                               ? cron_find_time_near_change(cron, zone, &t)
                               : cron_find_time(cron, zone, &t);
        if (found == FOUND)
            return t;
    }
    return NM_CRON_NONE;
}
