/* SPDX-License-Identifier: Apache-2.0 */
/* Durations and times in Go's text forms. Dates are converted with the algorithms of H.
 * Hinnant, "chrono-compatible low-level date algorithms". */
#include "base/base.h"
#include "base/text/duration.h"

#include <ctype.h>

static const struct {
    const char *unit;
    uint64_t ns;
} units[] = { { "ns", 1 },           { "us", 1000 },        { "\xc2\xb5s", 1000 },
              { "\xce\xbcs", 1000 }, { "ms", 1000000 },     { "s", 1000000000 },
              { "m", 60000000000 },  { "h", 3600000000000 } };

static const char *duration_parse_unit(const char *s, uint64_t *ret_ns)
{
    size_t n = strcspn(s, ".0123456789");

    for (size_t i = 0; i < NM_COUNT(units); i++)
        if (strlen(units[i].unit) == n && !strncmp(s, units[i].unit, n)) {
            *ret_ns = units[i].ns;
            return s + n;
        }
    return NULL;
}

/* Parses like Go's time.ParseDuration: [-+](number unit)+ or "0". */
int nm_duration_parse(const char *s, int64_t *ret_ns)
{
    bool neg = false;
    uint64_t total = 0;
    const uint64_t max = UINT64_C(1) << 63;

    if (!s)
        return -EINVAL;
    if (*s == '-' || *s == '+')
        neg = *s++ == '-';
    if (!strcmp(s, "0")) {
        *ret_ns = 0;
        return 0;
    }
    if (!*s)
        return -EINVAL;
    while (*s) {
        uint64_t whole = 0, frac = 0, ns, part;
        double scale = 1;
        bool any = false;

        for (; isdigit((unsigned char)*s); s++, any = true)
            if (__builtin_mul_overflow(whole, 10, &whole) ||
                __builtin_add_overflow(whole, (uint64_t)(*s - '0'), &whole) ||
                whole > max)
                return -ERANGE;
        if (*s == '.')
            for (s++; isdigit((unsigned char)*s); s++, any = true)
                if (frac < UINT64_MAX / 10 - 9 && scale < 1e18) {
                    frac = frac * 10 + (uint64_t)(*s - '0');
                    scale *= 10;
                }
        if (!any || !(s = duration_parse_unit(s, &ns)))
            return -EINVAL;
        if (__builtin_mul_overflow(whole, ns, &part) || part > max)
            return -ERANGE;
        if (frac)
            part += (uint64_t)((double)frac * ((double)ns / scale));
        if (__builtin_add_overflow(total, part, &total) || total > max)
            return -ERANGE;
    }
    if (!neg && total > INT64_MAX)
        return -ERANGE;
    *ret_ns = neg ? (int64_t)(0 - total) : (int64_t)total;
    return 0;
}

/* Writes v nanoseconds in the given unit, without trailing zeros: "1.5ms". */
static size_t duration_format_unit(char *out, size_t size, uint64_t v, uint64_t ns,
                                   const char *unit)
{
    uint64_t whole = v / ns, rest = v % ns;
    char digits[24];
    int width = 0, n;

    for (uint64_t x = ns; x > 1; x /= 10)
        width++;
    n = snprintf(digits, sizeof digits, "%0*llu", width, (unsigned long long)rest);
    while (n > 0 && digits[n - 1] == '0')
        digits[--n] = '\0';
    return (size_t)(rest
                        ? snprintf(out, size, "%llu.%s%s", (unsigned long long)whole,
                                   digits, unit)
                        : snprintf(out, size, "%llu%s", (unsigned long long)whole, unit));
}

void nm_duration_text(int64_t ns, char out[40])
{
    uint64_t v = ns < 0 ? 0 - (uint64_t)ns : (uint64_t)ns;
    size_t at = 0;

    if (!ns) {
        strcpy(out, "0s");
        return;
    }
    if (ns < 0)
        out[at++] = '-';
    if (v < 1000) {
        snprintf(out + at, 40 - at, "%lluns", (unsigned long long)v);
    } else if (v < 1000000) {
        duration_format_unit(out + at, 40 - at, v, 1000, "\xc2\xb5s");
    } else if (v < 1000000000) {
        duration_format_unit(out + at, 40 - at, v, 1000000, "ms");
    } else {
        uint64_t h = v / 3600000000000ull, m = v / 60000000000ull % 60;
        if (h)
            at += (size_t)snprintf(out + at, 40 - at, "%lluh", (unsigned long long)h);
        if (h || m)
            at += (size_t)snprintf(out + at, 40 - at, "%llum", (unsigned long long)m);
        duration_format_unit(out + at, 40 - at, v % 60000000000ull, 1000000000, "s");
    }
}

/* ---- calendar ---------------------------------------------------------------------- */
static int64_t civil_to_days(int64_t y, int m, int d)
{
    int64_t era, yoe, doy, doe;

    y -= m <= 2;
    era = (y >= 0 ? y : y - 399) / 400;
    yoe = y - era * 400;
    doy = (153 * (m + (m > 2 ? -3 : 9)) + 2) / 5 + d - 1;
    doe = yoe * 365 + yoe / 4 - yoe / 100 + doy;
    return era * 146097 + doe - 719468;
}

struct nm_civil nm_civil_from_unix(int64_t sec)
{
    int64_t days = sec / 86400, rest = sec % 86400, era, doe, yoe, doy, mp;
    struct nm_civil c;

    if (rest < 0) {
        rest += 86400;
        days--;
    }
    c.weekday = (int)(((days + 4) % 7 + 7) % 7);
    days += 719468;
    era = (days >= 0 ? days : days - 146096) / 146097;
    doe = days - era * 146097;
    yoe = (doe - doe / 1460 + doe / 36524 - doe / 146096) / 365;
    doy = doe - (365 * yoe + yoe / 4 - yoe / 100);
    mp = (5 * doy + 2) / 153;
    c.day = (int)(doy - (153 * mp + 2) / 5 + 1);
    c.month = (int)(mp < 10 ? mp + 3 : mp - 9);
    c.year = (int)(yoe + era * 400 + (c.month <= 2));
    c.hour = (int)(rest / 3600);
    c.minute = (int)(rest / 60 % 60);
    c.second = (int)(rest % 60);
    c.yearday = (int)(days - 719468 - civil_to_days(c.year, 1, 1)) + 1;
    return c;
}

int64_t nm_civil_to_unix(const struct nm_civil *c)
{
    return civil_to_days(c->year, c->month, c->day) * 86400 + c->hour * 3600 +
           c->minute * 60 + c->second;
}

struct nm_time nm_time_from_ns(int64_t ns)
{
    int64_t sec = ns / NM_SECOND, rest = ns % NM_SECOND;

    if (rest < 0) {
        rest += NM_SECOND;
        sec--;
    }
    return (struct nm_time){ .sec = sec, .nsec = (int32_t)rest, .zone_min = -1 };
}

int64_t nm_time_to_ns(struct nm_time t)
{
    int64_t ns;

    if (nm_time_is_zero(t) || __builtin_mul_overflow(t.sec, NM_SECOND, &ns))
        return 0;
    return ns + t.nsec;
}

void nm_time_rfc3339(struct nm_time t, char out[48])
{
    int zone = t.zone_min == -1 ? 0 : t.zone_min;
    struct nm_civil c = nm_civil_from_unix(t.sec + zone * 60);
    size_t at = (size_t)snprintf(out, 48, "%04d-%02d-%02dT%02d:%02d:%02d", c.year,
                                 c.month, c.day, c.hour, c.minute, c.second);

    if (t.nsec) {
        at += (size_t)snprintf(out + at, 48 - at, ".%09d", (int)t.nsec);
        while (out[at - 1] == '0')
            out[--at] = '\0';
    }
    if (!zone)
        snprintf(out + at, 48 - at, "Z");
    else
        snprintf(out + at, 48 - at, "%c%02d:%02d", zone < 0 ? '-' : '+', abs(zone) / 60,
                 abs(zone) % 60);
}

static bool time_parse_digits(const char **s, int n, int *ret)
{
    *ret = 0;
    for (; n > 0; n--, (*s)++) {
        if (!isdigit((unsigned char)**s))
            return false;
        *ret = *ret * 10 + (**s - '0');
    }
    return true;
}

static bool time_skip_char(const char **s, char c)
{
    if (**s != c)
        return false;
    (*s)++;
    return true;
}

/* Parses the hour. Like Go, also accepts one digit: "8:17" for "08:17". */
static bool time_parse_hour(const char **s, int *ret)
{
    bool one = isdigit((unsigned char)**s) && (*s)[1] == ':';

    return time_parse_digits(s, one ? 1 : 2, ret);
}

static int civil_days_in_month(int year, int month)
{
    if (month == 2)
        return year % 4 || (year % 100 == 0 && year % 400) ? 28 : 29;
    return month == 4 || month == 6 || month == 9 || month == 11 ? 30 : 31;
}

int nm_time_parse(const char *s, struct nm_time *ret)
{
    struct nm_civil c = { 0 };
    int zh = 0, zm = 0, sign = 0, width = 0;
    int32_t nsec = 0;

    if (!time_parse_digits(&s, 4, &c.year) || !time_skip_char(&s, '-') ||
        !time_parse_digits(&s, 2, &c.month) || !time_skip_char(&s, '-') ||
        !time_parse_digits(&s, 2, &c.day) || !time_skip_char(&s, 'T') ||
        !time_parse_hour(&s, &c.hour) || !time_skip_char(&s, ':') ||
        !time_parse_digits(&s, 2, &c.minute) || !time_skip_char(&s, ':') ||
        !time_parse_digits(&s, 2, &c.second))
        return -EINVAL;
    if (c.month < 1 || c.month > 12 || c.day < 1 ||
        c.day > civil_days_in_month(c.year, c.month) || c.hour > 23 || c.minute > 59 ||
        c.second > 59)
        return -EINVAL;
    if (time_skip_char(&s, '.') || time_skip_char(&s, ',')) {
        for (; isdigit((unsigned char)*s); s++)
            if (width++ < 9)
                nsec = nsec * 10 + (*s - '0');
        if (!width)
            return -EINVAL;
        for (; width < 9; width++)
            nsec *= 10;
    }
    if (!time_skip_char(&s, 'Z')) {
        sign = *s == '-' ? -1 : 1;
        if ((*s != '+' && *s != '-') || (s++, !time_parse_digits(&s, 2, &zh)) ||
            !time_skip_char(&s, ':') || !time_parse_digits(&s, 2, &zm) || zh > 24 ||
            zm > 60)
            return -EINVAL;
    }
    if (*s)
        return -EINVAL;
    ret->zone_min = sign ? (int16_t)(sign * (zh * 60 + zm)) : -1;
    ret->sec = nm_civil_to_unix(&c) - sign * (zh * 60 + zm) * 60;
    ret->nsec = nsec;
    return 0;
}

const char *nm_duration_error_text(struct nm_arena *a, const char *s)
{
    static const char *const units[] = { "ns", "us", "\u00b5s", "\u03bcs",
                                         "ms", "s",  "m",       "h" };
    const char *p = s + (*s == '-' || *s == '+');

    while (*p) {
        size_t digits = strspn(p, "0123456789."), n;
        bool known = false;

        if (!digits || digits == strspn(p, "."))
            break;
        p += digits;
        n = strcspn(p, "0123456789.");
        if (!n)
            return nm_arena_printf(a, "time: missing unit in duration %s",
                                   nm_quoted(a, s));
        for (size_t i = 0; i < NM_COUNT(units); i++)
            known |= strlen(units[i]) == n && !memcmp(units[i], p, n);
        if (!known)
            return nm_arena_printf(a, "time: unknown unit %s in duration %s",
                                   nm_quoted(a, nm_arena_strn(a, p, n)), nm_quoted(a, s));
        p += n;
    }
    return nm_arena_printf(a, "time: invalid duration %s", nm_quoted(a, s));
}
