/* SPDX-License-Identifier: Apache-2.0 */
/* Parses time zones in TZif format (RFC 8536): a table of offset changes, and a rule in
 * POSIX form for the time after the last one. */
#include "rules/cron.h"

/* number of offset changes that are computed from a rule: two in each of the previous,
 * the current and the next year */
#define RULE_CHANGES 6

struct rule_date {
    char form; /* 'M', 'J', or 'N' (zero-based day) */
    int month, week, day;
    int64_t second; /* second of the day; can be negative or > 24 h */
};

struct nm_zone {
    size_t n;
    int64_t *at;     /* times of the changes, ascending */
    int32_t *offset; /* offset from each change on */
    int32_t before;  /* offset before the first change */
    bool rule, summer;
    int64_t standard_offset, summer_offset;
    struct rule_date begin, end; /* begin and end of summer time, in local time */
};

/* ---- parsing ----------------------------------------------------------------------- */

static int64_t tzif_read_int(const uint8_t *p, int n)
{
    uint64_t v = n == 4 && (p[0] & 0x80) ? UINT64_MAX : 0;

    assert(n == 4 || n == 8); /* TZif files have numbers of these two sizes */
    for (int i = 0; i < n; i++)
        v = v << 8 | p[i];
    return (int64_t)v;
}

struct counts {
    int64_t isut, isstd, leap, changes, types, chars;
};

static struct counts tzif_read_counts(const uint8_t *p)
{
    return (struct counts){ tzif_read_int(p + 20, 4), tzif_read_int(p + 24, 4),
                            tzif_read_int(p + 28, 4), tzif_read_int(p + 32, 4),
                            tzif_read_int(p + 36, 4), tzif_read_int(p + 40, 4) };
}

static int64_t tzif_body_size(const struct counts *c, int64_t time_size)
{
    return c->changes * (time_size + 1) + c->types * 6 + c->chars +
           c->leap * (time_size + 4) + c->isstd + c->isut;
}

static const char *rule_parse_int(const char *s, int64_t *ret)
{
    int64_t v = 0;

    if (!s || *s < '0' || *s > '9')
        return NULL;
    for (; *s >= '0' && *s <= '9' && v < 10000000; s++)
        v = v * 10 + (*s - '0');
    *ret = v;
    return s;
}

static const char *rule_skip_name(const char *s)
{
    size_t n;

    if (*s == '<') {
        s = strchr(s, '>');
        return s ? s + 1 : NULL;
    }
    n = strspn(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz");
    return n >= 3 ? s + n : NULL;
}

/* Parses [+-]hh[:mm[:ss]]. */
static const char *rule_parse_time(const char *s, int64_t *ret)
{
    int64_t part, v, unit = 3600;
    bool minus = s && *s == '-';

    if (s && (*s == '-' || *s == '+'))
        s++;
    s = rule_parse_int(s, &part);
    v = s ? part * unit : 0;
    while (s && *s == ':' && unit > 1) {
        unit /= 60;
        s = rule_parse_int(s + 1, &part);
        v += s ? part * unit : 0;
    }
    *ret = minus ? -v : v;
    return s;
}

static const char *rule_parse_date(const char *s, struct rule_date *d)
{
    int64_t v[3] = { 0 };

    if (!s || *s != ',')
        return NULL;
    d->form = s[1] == 'M' || s[1] == 'J' ? s[1] : 'N';
    s = rule_parse_int(s + 1 + (d->form != 'N'), &v[0]);
    for (int i = 1; s && d->form == 'M' && i < 3; i++)
        s = *s == '.' ? rule_parse_int(s + 1, &v[i]) : NULL;
    d->month = (int)v[0];
    d->week = (int)v[1];
    d->day = d->form == 'M' ? (int)v[2] : (int)v[0];
    d->second = 7200;
    if (s && d->form == 'M' &&
        (v[0] < 1 || v[0] > 12 || v[1] < 1 || v[1] > 5 || v[2] > 6))
        return NULL;
    if (s && *s == '/')
        s = rule_parse_time(s + 1, &d->second);
    return s;
}

static void zone_parse_rule(struct nm_zone *z, const char *s)
{
    int64_t west;

    s = rule_skip_name(s);
    s = s ? rule_parse_time(s, &west) : NULL;
    if (!s)
        return;
    z->standard_offset = -west;
    z->rule = true;
    if (!*s)
        return;
    s = rule_skip_name(s);
    z->summer_offset = z->standard_offset + 3600;
    if (s && *s != ',') {
        s = rule_parse_time(s, &west);
        z->summer_offset = -west;
    }
    s = rule_parse_date(s, &z->begin);
    s = rule_parse_date(s, &z->end);
    z->summer = s && !*s;
    z->rule = z->summer;
}

static int zone_read_changes(struct nm_zone *z, const uint8_t *p, const struct counts *c,
                             int size, struct nm_arena *a)
{
    const uint8_t *types = p + c->changes * size, *t = types + c->changes;

    assert(c->changes >= 0 && c->types >= 1); /* nm_zone_parse() has checked this */
    z->n = (size_t)c->changes;
    z->at = NM_GET_N(a, z->n + 1, int64_t);
    z->offset = NM_GET_N(a, z->n + 1, int32_t);
    z->before = (int32_t)tzif_read_int(t, 4);
    for (int64_t i = 0; i < c->types; i++) {
        if (!t[i * 6 + 4]) { /* the first type that is not summer time */
            z->before = (int32_t)tzif_read_int(t + i * 6, 4);
            break;
        }
    }
    for (size_t i = 0; i < z->n; i++) {
        if (types[i] >= c->types)
            return -EINVAL;
        z->at[i] = tzif_read_int(p + i * (size_t)size, size);
        z->offset[i] = (int32_t)tzif_read_int(t + types[i] * 6, 4);
    }
    return 0;
}

int nm_zone_parse(const void *bytes, size_t n, struct nm_arena *a, struct nm_zone **ret)
{
    const uint8_t *p = bytes, *foot, *stop;
    struct nm_zone *z = NM_GET(a, struct nm_zone);
    struct counts c;
    int size = 4;

    if (n < 44 || memcmp(p, "TZif", 4) != 0)
        return -EINVAL;
    c = tzif_read_counts(p);
    if (p[4] >= '2') { /* the second part of the file repeats the data with 64 bits */
        size_t skip = 44 + (size_t)tzif_body_size(&c, 4);

        if (skip + 44 > n)
            return -EINVAL;
        p += skip;
        n -= skip;
        c = tzif_read_counts(p);
        size = 8;
    }
    if (c.changes < 0 || c.types < 1 || c.changes > 1 << 16 ||
        tzif_body_size(&c, size) < 0 || 44 + (size_t)tzif_body_size(&c, size) > n)
        return -EINVAL;
    if (zone_read_changes(z, p + 44, &c, size, a) < 0)
        return -EINVAL;
    foot = p + 44 + tzif_body_size(&c, size);
    assert(foot > p && foot <= p + n);
    stop = size == 8 && foot < p + n ? memchr(foot + 1, '\n', (size_t)(p + n - foot - 1))
                                     : NULL;
    if (stop)
        zone_parse_rule(
            z, nm_arena_strn(a, (const char *)foot + 1, (size_t)(stop - foot - 1)));
    *ret = z;
    return 0;
}

/* ---- queries ----------------------------------------------------------------------- */

static int64_t rule_date_in_year(const struct rule_date *d, int year)
{
    struct nm_civil c = { .year = year, .month = 1, .day = 1 };
    bool leap = (year % 4 == 0 && year % 100 != 0) || year % 400 == 0;
    int64_t first;
    int day, length;

    if (d->form != 'M') {
        day = d->form == 'N' ? d->day : d->day - 1 + (leap && d->day > 59);
        return nm_civil_to_unix(&c) + day * INT64_C(86400) + d->second;
    }
    c.month = d->month;
    assert(d->month >= 1 && d->month <= 12 && d->week >= 1 && d->day >= 0);
    first = nm_civil_to_unix(&c);
    day = (d->day - nm_civil_from_unix(first).weekday + 7) % 7 + (d->week - 1) * 7;
    c.month++;
    if (c.month > 12) {
        c.month = 1;
        c.year++;
    }
    length = (int)((nm_civil_to_unix(&c) - first) / 86400);
    assert(length >= 28 && length <= 31);
    while (day >= length)
        day -= 7;
    assert(day >= 0); /* if the month has no fifth such day, the fourth is used */
    return first + day * INT64_C(86400) + d->second;
}

struct change {
    int64_t at, offset;
};

static int change_compare_by_time(const void *a, const void *b)
{
    const struct change *x = a, *y = b;

    return x->at < y->at ? -1 : x->at > y->at;
}

static int64_t zone_offset_by_rule(const struct nm_zone *z, int64_t t, int64_t *start,
                                   int64_t *end)
{
    struct change c[RULE_CHANGES];
    int year = nm_civil_from_unix(t).year, n = 0;
    int64_t offset;

    assert(z->rule); /* without a rule the last change applies forever */
    if (!z->summer)
        return z->standard_offset;
    for (int y = year - 1; y <= year + 1; y++) {
        c[n++] = (struct change){ rule_date_in_year(&z->begin, y) - z->standard_offset,
                                  z->summer_offset };
        c[n++] = (struct change){ rule_date_in_year(&z->end, y) - z->summer_offset,
                                  z->standard_offset };
    }
    assert(n == RULE_CHANGES);
    qsort(c, RULE_CHANGES, sizeof *c, change_compare_by_time);
    offset = z->standard_offset;
    for (int i = 0; i < n; i++) {
        if (c[i].at > t) {
            *end = NM_MIN(*end, c[i].at);
            break;
        }
        *start = NM_MAX(*start, c[i].at);
        offset = c[i].offset;
    }
    assert(*start <= t && t <= *end);
    return offset;
}

int64_t nm_zone_offset(const struct nm_zone *z, int64_t t, int64_t *start, int64_t *end)
{
    size_t lo = 0, hi = z ? z->n : 0;

    *start = INT64_MIN;
    *end = INT64_MAX;
    if (!z)
        return 0;
    while (lo < hi) { /* find the number of changes at or before `t` */
        size_t mid = (lo + hi) / 2;

        if (z->at[mid] <= t)
            lo = mid + 1;
        else
            hi = mid;
    }
    assert(lo == hi && lo <= z->n);
    if (lo < z->n)
        *end = z->at[lo];
    if (lo > 0)
        *start = z->at[lo - 1];
    assert(*start <= t && t <= *end);
    if (lo == z->n && z->rule)
        return zone_offset_by_rule(z, t, start, end);
    return lo ? z->offset[lo - 1] : z->before;
}

struct nm_civil nm_zone_civil(const struct nm_zone *z, int64_t t)
{
    int64_t start, end;

    return nm_civil_from_unix(t + nm_zone_offset(z, t, &start, &end));
}

int64_t nm_zone_unix(const struct nm_zone *z, const struct nm_civil *c)
{
    struct nm_civil first = { .year = c->year, .month = c->month, .day = 1 };
    int64_t local, utc, offset, start, end;

    assert(c->month >= 1); /* only months that are too large are normalized */
    while (first.month > 12) {
        first.month -= 12;
        first.year++;
    }
    local = nm_civil_to_unix(&first) + (c->day - 1) * INT64_C(86400) +
            c->hour * INT64_C(3600) + c->minute * INT64_C(60) + c->second;
    offset = nm_zone_offset(z, local, &start, &end);
    utc = local - offset;
    if (offset && (utc < start || utc >= end))
        utc = local - nm_zone_offset(z, utc, &start, &end);
    return utc;
}
