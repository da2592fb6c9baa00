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

#include "rules/cron.h"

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

struct entry {
    enum { NOTHING, ONE, SPAN, EVERYTHING } kind;
    int first, last, step;
};

/* ---- values ------------------------------------------------------------------------ */

static int name_find(const char *const *names, int n, const char *s, size_t len)
{
    for (int i = 0; i < n; i++) {
        if ((len == 3 || len == strlen(names[i])) && !memcmp(s, names[i], len))
            return i;
    }
    return -1;
}

static int parse_digits(const char *s, size_t n)
{
    int v = 0;

    if (n == 0 || n > 6)
        return -1;
    for (size_t i = 0; i < n; i++) {
        if (s[i] < '0' || s[i] > '9')
            return -1;
        v = v * 10 + (s[i] - '0');
    }
    return v;
}

/* Parses one number or name in the cron field `f`. Returns its value, or -1 if it is
 * invalid. */
static int field_parse_value(enum field f, const char *s, size_t n)
{
    int v = parse_digits(s, n);

    if (v < 0 && f == MONTH)
        return name_find(months, 12, s, n) + 1 ? name_find(months, 12, s, n) + 1 : -1;
    if (v < 0 && f == WEEKDAY)
        return name_find(weekdays, 7, s, n);
    if (f == YEAR)
        return n == 4 && v >= fields[YEAR].min && v <= fields[YEAR].max ? v : -1;
    if (v < 0 || n > 2 || (f == WEEKDAY && v > 7))
        return -1;
    if (f == WEEKDAY) /* 7 and the two-digit forms 00 to 07 all mean Sunday */
        return v == 7 || n == 2 ? 0 : v;
    return v >= fields[f].min && v <= fields[f].max ? v : -1;
}

/* Parses one entry of a cron field: a or a-b, each with an optional step /n; or *, ?, or
 * * /n. Returns a negative code if the step is invalid. */
static int entry_parse(enum field f, const char *s, size_t n, struct entry *ret)
{
    const char *slash = memchr(s, '/', n), *dash;
    size_t head = slash ? (size_t)(slash - s) : n;

    assert(n > 0); /* cron_parse_field() skips empty entries */
    *ret = (struct entry){
        .kind = NOTHING, .first = fields[f].min, .last = fields[f].max, .step = 1
    };
    if (n == 1 && (*s == '*' || *s == '?')) {
        ret->kind = EVERYTHING;
        return 0;
    }
    dash = memchr(s, '-', head);
    if (head == 1 && *s == '*') {
        ret->kind = slash ? SPAN : NOTHING;
    } else if (dash) {
        ret->first = field_parse_value(f, s, (size_t)(dash - s));
        ret->last = field_parse_value(f, dash + 1, head - (size_t)(dash + 1 - s));
        if (ret->first >= 0 && ret->last >= 0)
            ret->kind = SPAN;
    } else {
        ret->first = field_parse_value(f, s, head);
        if (ret->first >= 0)
            ret->kind = slash ? SPAN : ONE;
    }
    if (!slash || ret->kind == NOTHING)
        return 0;
    for (const char *p = slash + 1; p < s + n; p++) {
        if (*p < '0' || *p > '9')
            ret->kind = NOTHING;
    }
    if (slash + 1 == s + n)
        ret->kind = NOTHING;
    ret->step = parse_digits(slash + 1, n - head - 1);
    if (ret->kind != NOTHING && (ret->step < 1 || ret->step > fields[f].max))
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
    for (int i = first; i <= last; i += step)
        v |= bit_of(i);
    return v;
}

/* Parses 15W, L and LW. */
static bool cron_parse_special_day(struct nm_cron *c, const char *s, size_t n)
{
    int v;

    if (n == 1 && *s == 'l') {
        c->last_day = true;
        return true;
    }
    if (n == 2 && !memcmp(s, "lw", 2)) {
        c->last_workday = true;
        return true;
    }
    if (n < 2 || s[n - 1] != 'w')
        return false;
    v = field_parse_value(DAY, s, n - 1);
    if (v < 0)
        return false;
    c->workdays |= bit_of(v);
    return true;
}

/* Parses 5L and 1#2. */
static bool cron_parse_special_weekday(struct nm_cron *c, const char *s, size_t n)
{
    int v;

    if (n >= 2 && s[n - 1] == 'l') {
        v = field_parse_value(WEEKDAY, s, n - 1);
        if (v < 0)
            return false;
        c->last_weekdays |= bit_of(v);
        return true;
    }
    if (n < 3 || s[n - 2] != '#' || s[n - 1] < '1' || s[n - 1] > '5')
        return false;
    v = field_parse_value(WEEKDAY, s, n - 2);
    if (v < 0)
        return false;
    c->nth_weekdays |= bit_of((s[n - 1] - '1') * 7 + v);
    return true;
}

static void cron_add_years(struct nm_cron *c, const struct entry *e)
{
    int last = e->kind == ONE ? e->first : e->last;

    assert(e->first >= NM_CRON_YEAR_MIN && last <= NM_CRON_YEAR_MAX && e->step > 0);
    for (int y = e->first; y <= last; y += e->step)
        c->years[(y - NM_CRON_YEAR_MIN) / 64] |= bit_of((y - NM_CRON_YEAR_MIN) % 64);
}

static void cron_add_entry(struct nm_cron *c, enum field f, const struct entry *e)
{
    uint64_t *const sets[] = { &c->second, &c->minute, &c->hour,
                               &c->days,   &c->months, &c->weekdays };
    int last = e->kind == ONE ? e->first : e->last;

    if (f == YEAR) {
        cron_add_years(c, e);
        return;
    }
    if (f == WEEKDAY && e->kind == SPAN && last == 0)
        last = 6; /* the range ends on Sunday */
    assert(e->kind != NOTHING && (size_t)f < NM_COUNT(sets));
    *sets[f] |= bits_of_range(e->first, last, e->step);
    if (e->kind == EVERYTHING && f == DAY)
        c->days_restricted = false;
    if (e->kind == EVERYTHING && f == WEEKDAY)
        c->weekdays_restricted = false;
}

static int cron_parse_field(struct nm_cron *c, enum field f, const char *s, size_t n,
                            struct nm_error *e)
{
    char low[128];
    struct entry en;
    bool some = false;

    if (f == DAY)
        c->days_restricted = true;
    if (f == WEEKDAY)
        c->weekdays_restricted = true;
    for (size_t i = 0, k; i < n; i = k + 1) {
        for (k = i; k < n && s[k] != ','; k++)
            ;
        if (k == i)
            continue;
        some = true;
        if (k - i >= sizeof low)
            return nm_fail(e, -EINVAL, "syntax error in %s field: '%.*s'", fields[f].name,
                           (int)(k - i), s + i);
        for (size_t j = i; j < k; j++)
            low[j - i] = (char)tolower((unsigned char)s[j]);
        if (entry_parse(f, low, k - i, &en) < 0)
            return nm_fail(e, -EINVAL, "invalid interval %.*s", (int)(k - i), low);
        if (en.kind != NOTHING) {
            cron_add_entry(c, f, &en);
            continue;
        }
        if ((f == DAY && cron_parse_special_day(c, low, k - i)) ||
            (f == WEEKDAY && cron_parse_special_weekday(c, low, k - i)))
            continue;
        return nm_fail(e, -EINVAL, "syntax error in %s field: '%.*s'", fields[f].name,
                       (int)(k - i), s + i);
    }
    return some ? 0 : nm_fail(e, -EINVAL, "%s field: missing directive", fields[f].name);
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
    struct nm_buf b = { 0 };

    while (*spec) {
        size_t i = 0;

        while (i < NM_COUNT(macros) && !nm_has_prefix(spec, macros[i].name))
            i++;
        if (i < NM_COUNT(macros)) {
            nm_buf_puts(&b, macros[i].means);
            spec += strlen(macros[i].name);
        } else {
            nm_buf_putc(&b, *spec++);
        }
    }
    return nm_buf_steal(&b);
}

int nm_cron_parse(const char *spec, struct nm_cron *ret, struct nm_error *reterr)
{
    static const char blanks[] = " \t\n\v\f\r";
    _cleanup_free_ char *text = cron_expand_macros(nm_s(spec));
    const char *at[7];
    size_t len[7], n = 0;
    struct nm_cron c = { .second = 1, .years = { UINT64_MAX, UINT64_MAX, UINT64_MAX } };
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
        c.second = 0;
    if (n > 5)
        memset(c.years, 0, sizeof c.years);
    for (size_t i = 0; i < n; i++, f++) {
        assert(f <= YEAR && len[i] > 0);
        r = cron_parse_field(&c, (enum field)f, at[i], len[i], reterr);
        if (r < 0)
            return r;
    }
    *ret = c;
    return 0;
}

/* ---- days of a month --------------------------------------------------------------- */

struct month {
    int length, first_weekday;
};

static struct month month_init(int year, int month)
{
    struct nm_civil c = { .year = year, .month = month, .day = 1 };
    int64_t first = nm_civil_to_unix(&c);
    struct month m = { .first_weekday = nm_civil_from_unix(first).weekday };

    assert(month >= 1 && month <= 12);
    c.month = month == 12 ? 1 : month + 1;
    c.year += month == 12;
    m.length = (int)((nm_civil_to_unix(&c) - first) / 86400);
    assert(m.length >= 28 && m.length <= 31);
    return m;
}

static int month_weekday(const struct month *m, int day)
{
    assert(m->first_weekday >= 0 && m->first_weekday < 7 && day >= 1);
    return (m->first_weekday + day - 1) % 7;
}

/* Returns the working day nearest to the day, in the same month. */
static int month_nearest_workday(const struct month *m, int day)
{
    assert(day >= 1 && day <= m->length);
    switch (month_weekday(m, day)) {
    case 6:
        return day > 1 ? day - 1 : day + 2;
    case 0:
        return day < m->length ? day + 1 : day - 2;
    default:
        return day;
    }
}

static uint64_t cron_days_by_day(const struct nm_cron *c, const struct month *m)
{
    uint64_t set = c->days & bits_of_range(1, m->length, 1);

    if (c->last_day)
        set |= bit_of(m->length);
    if (c->last_workday)
        set |= bit_of(month_nearest_workday(m, m->length));
    for (int d = 1; d <= m->length; d++) {
        if (c->workdays & bit_of(d))
            set |= bit_of(month_nearest_workday(m, d));
    }
    return set;
}

static uint64_t cron_days_by_weekday(const struct nm_cron *c, const struct month *m)
{
    uint64_t set = 0;

    for (int d = 1; d <= m->length; d++) {
        int w = month_weekday(m, d);

        if ((c->weekdays & bit_of(w)) ||
            (c->nth_weekdays & bit_of((d - 1) / 7 * 7 + w)) ||
            ((c->last_weekdays & bit_of(w)) && d > m->length - 7))
            set |= bit_of(d);
    }
    return set;
}

/* Returns the matching days of a month as a bit set [C2]. */
static uint64_t cron_days_of_month(const struct nm_cron *c, int year, int month)
{
    struct month m = month_init(year, month);
    uint64_t set = 0;

    if (!c->days_restricted && !c->weekdays_restricted)
        return bits_of_range(1, m.length, 1);
    if (c->days_restricted)
        set |= cron_days_by_day(c, &m);
    if (c->weekdays_restricted)
        set |= cron_days_by_weekday(c, &m);
    assert(!(set & ~bits_of_range(1, m.length, 1))); /* only days that the month has */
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

static int cron_find_year(const struct nm_cron *c, int year)
{
    for (int y = NM_MAX(year, NM_CRON_YEAR_MIN); y <= NM_CRON_YEAR_MAX; y++) {
        int i = y - NM_CRON_YEAR_MIN;

        assert((size_t)i / 64 < NM_COUNT(c->years));
        if (c->years[i / 64] & bit_of(i % 64))
            return y;
    }
    return -1;
}

static int64_t zone_time_of(const struct nm_zone *z, int year, int month, int day,
                            int hour, int minute, int second)
{
    struct nm_civil c = { year, month, day, hour, minute, second, 0, 0 };

    return nm_zone_unix(z, &c);
}

/* Returns true if the clock changes within a day of `t` [C1]. */
static bool zone_changes_near(const struct nm_zone *z, int64_t t)
{
    struct nm_civil c = nm_zone_civil(z, t);
    int64_t before =
        zone_time_of(z, c.year, c.month, c.day - 1, c.hour, c.minute, c.second);
    int64_t after =
        zone_time_of(z, c.year, c.month, c.day + 1, c.hour, c.minute, c.second);
    int64_t a, b;

    return z && nm_zone_offset(z, before, &a, &b) != nm_zone_offset(z, after, &a, &b);
}

enum found { FOUND, AGAIN, NEVER };

/* Advances *t to midnight of the first matching day. If the day of *t already matches,
 * the time of day is kept. */
static enum found cron_find_day(const struct nm_cron *c, const struct nm_zone *z,
                                int64_t *t)
{
    struct nm_civil now = nm_zone_civil(z, *t);
    int first_month = set_find_from(c->months, 1), i = cron_find_year(c, now.year);

    if (i < 0)
        return NEVER;
    /* nm_cron_next() checks that the set of months is not empty */
    assert(i >= now.year && first_month >= 1);
    if (i != now.year)
        *t = zone_time_of(z, i, first_month, 1, 0, 0, 0);
    now = nm_zone_civil(z, *t);
    i = set_find_from(c->months, now.month);
    if (i < 0) {
        *t = zone_time_of(z, now.year + 1, first_month, 1, 0, 0, 0);
        return AGAIN;
    }
    if (i != now.month)
        *t = zone_time_of(z, now.year, i, 1, 0, 0, 0);
    now = nm_zone_civil(z, *t);
    i = set_find_from(cron_days_of_month(c, now.year, now.month), now.day);
    if (i < 0) {
        *t = zone_time_of(z, now.year, now.month + 1, 1, 0, 0, 0);
        return AGAIN;
    }
    if (i == now.day)
        return FOUND;
    *t = zone_time_of(z, now.year, now.month, i, 0, 0, 0);
    now = nm_zone_civil(z, *t); /* after a clock change a day can begin at one o'clock */
    if (now.hour > 12)
        *t += (24 - now.hour) * INT64_C(3600);
    return FOUND;
}

static enum found cron_find_time(const struct nm_cron *c, const struct nm_zone *z,
                                 int64_t *t)
{
    struct nm_civil n = nm_zone_civil(z, *t);
    int minute = set_find_from(c->minute, 0), second = set_find_from(c->second, 0);
    int i = set_find_from(c->hour, n.hour);

    /* nm_cron_next() checks that both sets are not empty */
    assert(minute >= 0 && second >= 0);
    if (i < 0) {
        *t = zone_time_of(z, n.year, n.month, n.day + 1, 0, 0, 0);
        return AGAIN;
    }
    if (i != n.hour)
        *t = zone_time_of(z, n.year, n.month, n.day, i, minute, second);
    n = nm_zone_civil(z, *t);
    i = set_find_from(c->minute, n.minute);
    if (i < 0) {
        *t = zone_time_of(z, n.year, n.month, n.day, n.hour + 1, 0, 0);
        return AGAIN;
    }
    if (i != n.minute)
        *t = zone_time_of(z, n.year, n.month, n.day, n.hour, i, second);
    n = nm_zone_civil(z, *t);
    i = set_find_from(c->second, n.second);
    if (i < 0) {
        *t = zone_time_of(z, n.year, n.month, n.day, n.hour, n.minute + 1, 0);
        return AGAIN;
    }
    if (i != n.second)
        *t = zone_time_of(z, n.year, n.month, n.day, n.hour, n.minute, i);
    return FOUND;
}

static int64_t time_start_of_minute(int64_t t)
{
    return t - ((t % 60) + 60) % 60;
}

static enum found cron_find_time_near_change(const struct nm_cron *c,
                                             const struct nm_zone *z, int64_t *t)
{
    struct nm_civil n = nm_zone_civil(z, *t);
    int hour;

    while (!(c->hour & bit_of(n.hour))) {
        hour = n.hour;
        *t += 3600;
        if (nm_zone_civil(z, *t).hour == hour)
            *t += 3600;
        *t = time_start_of_minute(*t);
        *t -= nm_zone_civil(z, *t).minute * INT64_C(60);
        n = nm_zone_civil(z, *t);
        if (n.hour == 0) {
            *t = zone_time_of(z, n.year, n.month, n.day, 0, 0, 0);
            return AGAIN;
        }
    }
    while (!(c->minute & bit_of(n.minute))) {
        hour = n.hour;
        *t = time_start_of_minute(*t) + 60;
        n = nm_zone_civil(z, *t);
        if (n.hour != hour)
            return AGAIN;
    }
    hour = set_find_from(c->second, n.second);
    *t = time_start_of_minute(*t) + (hour < 0 ? 60 : hour);
    return hour < 0 ? AGAIN : FOUND;
}

int64_t nm_cron_next(const struct nm_cron *c, const struct nm_zone *z, int64_t after_sec)
{
    int64_t t = after_sec + 1;

    if (!c->second || !c->minute || !c->hour || !c->months) /* [C3] */
        return NM_CRON_NONE;
    for (;;) {
        enum found f = cron_find_day(c, z, &t);

        if (f == NEVER)
            return NM_CRON_NONE;
        if (f == AGAIN)
            continue;
        f = zone_changes_near(z, t) ? cron_find_time_near_change(c, z, &t)
                                    : cron_find_time(c, z, &t);
        if (f == FOUND)
            return t;
    }
}
