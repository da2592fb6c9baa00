/* SPDX-License-Identifier: Apache-2.0 */
/* Durations and times in Go's text forms. Dates are converted with the algorithms of H.
 * Hinnant, "chrono-compatible low-level date algorithms". */
#include "base/base.h"
#include "base/text/duration.h"

#include <ctype.h>
#include <stdckdint.h>

static const struct {
    const char *unit;
    uint64_t ns;
} units[] = { { "ns", 1 },           { "us", 1000 },        { "\xc2\xb5s", 1000 },
              { "\xce\xbcs", 1000 }, { "ms", 1000000 },     { "s", 1000000000 },
              { "m", 60000000000 },  { "h", 3600000000000 } };

static const char *duration_parse_unit(const char *text, uint64_t *ret_ns)
{
    size_t n = strcspn(text, ".0123456789");

    for (size_t i = 0; i < NM_COUNT(units); i++)
        if (strlen(units[i].unit) == n && !strncmp(text, units[i].unit, n)) {
            *ret_ns = units[i].ns;
            return text + n;
        }
    return NULL;
}

/* Parses like Go's time.ParseDuration: [-+](number unit)+ or "0". */
int nm_duration_parse(const char *text, int64_t *ret_ns)
{
    bool neg = false;
    uint64_t total = 0;
    const uint64_t max = UINT64_C(1) << 63;

    if (!text)
        return -EINVAL;
    if (*text == '-' || *text == '+')
        neg = *text++ == '-';
    if (!strcmp(text, "0")) {
        *ret_ns = 0;
        return 0;
    }
    if (!*text)
        return -EINVAL;
    while (*text) {
        uint64_t whole = 0, frac = 0, ns, part;
        double scale = 1;
        bool any = false;

        for (; isdigit((unsigned char)*text); text++, any = true)
            if (ckd_mul(&whole, whole, 10) ||
                ckd_add(&whole, whole, (uint64_t)(*text - '0')) || whole > max)
                return -ERANGE;
        if (*text == '.')
            for (text++; isdigit((unsigned char)*text); text++, any = true)
                if (frac < UINT64_MAX / 10 - 9 && scale < 1e18) {
                    frac = frac * 10 + (uint64_t)(*text - '0');
                    scale *= 10;
                }
        if (!any || !(text = duration_parse_unit(text, &ns)))
            return -EINVAL;
        if (ckd_mul(&part, whole, ns) || part > max)
            return -ERANGE;
        if (frac)
            part += (uint64_t)((double)frac * ((double)ns / scale));
        if (ckd_add(&total, total, part) || total > max)
            return -ERANGE;
    }
    if (!neg && total > INT64_MAX)
        return -ERANGE;
    *ret_ns = neg ? (int64_t)(0 - total) : (int64_t)total;
    return 0;
}

/* Writes `value` nanoseconds in the given unit, without trailing zeros: "1.5ms". */
static size_t duration_format_unit(char *out, size_t size, uint64_t value, uint64_t ns,
                                   const char *unit)
{
    uint64_t whole = value / ns, rest = value % ns;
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
    struct nm_civil civil;

    if (rest < 0) {
        rest += 86400;
        days--;
    }
    civil.weekday = (int)(((days + 4) % 7 + 7) % 7);
    days += 719468;
    era = (days >= 0 ? days : days - 146096) / 146097;
    doe = days - era * 146097;
    yoe = (doe - doe / 1460 + doe / 36524 - doe / 146096) / 365;
    doy = doe - (365 * yoe + yoe / 4 - yoe / 100);
    mp = (5 * doy + 2) / 153;
    civil.day = (int)(doy - (153 * mp + 2) / 5 + 1);
    civil.month = (int)(mp < 10 ? mp + 3 : mp - 9);
    civil.year = (int)(yoe + era * 400 + (civil.month <= 2));
    civil.hour = (int)(rest / 3600);
    civil.minute = (int)(rest / 60 % 60);
    civil.second = (int)(rest % 60);
    civil.yearday = (int)(days - 719468 - civil_to_days(civil.year, 1, 1)) + 1;
    return civil;
}

int64_t nm_civil_to_unix(const struct nm_civil *civil)
{
    return civil_to_days(civil->year, civil->month, civil->day) * 86400 +
           civil->hour * 3600 + civil->minute * 60 + civil->second;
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

int64_t nm_time_to_ns(struct nm_time time)
{
    int64_t ns;

    if (nm_time_is_zero(time) || ckd_mul(&ns, time.sec, NM_SECOND))
        return 0;
    return ns + time.nsec;
}

void nm_time_rfc3339(struct nm_time time, char out[48])
{
    int zone = time.zone_min == -1 ? 0 : time.zone_min;
    struct nm_civil civil = nm_civil_from_unix(time.sec + zone * 60);
    size_t at =
        (size_t)snprintf(out, 48, "%04d-%02d-%02dT%02d:%02d:%02d", civil.year,
                         civil.month, civil.day, civil.hour, civil.minute, civil.second);

    if (time.nsec) {
        at += (size_t)snprintf(out + at, 48 - at, ".%09d", (int)time.nsec);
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

int nm_time_parse(const char *text, struct nm_time *ret)
{
    struct nm_civil civil = { 0 };
    int zh = 0, zm = 0, sign = 0, width = 0;
    int32_t nsec = 0;

    if (!time_parse_digits(&text, 4, &civil.year) || !time_skip_char(&text, '-') ||
        !time_parse_digits(&text, 2, &civil.month) || !time_skip_char(&text, '-') ||
        !time_parse_digits(&text, 2, &civil.day) || !time_skip_char(&text, 'T') ||
        !time_parse_hour(&text, &civil.hour) || !time_skip_char(&text, ':') ||
        !time_parse_digits(&text, 2, &civil.minute) || !time_skip_char(&text, ':') ||
        !time_parse_digits(&text, 2, &civil.second))
        return -EINVAL;
    if (civil.month < 1 || civil.month > 12 || civil.day < 1 ||
        civil.day > civil_days_in_month(civil.year, civil.month) || civil.hour > 23 ||
        civil.minute > 59 || civil.second > 59)
        return -EINVAL;
    if (time_skip_char(&text, '.') || time_skip_char(&text, ',')) {
        for (; isdigit((unsigned char)*text); text++)
            if (width++ < 9)
                nsec = nsec * 10 + (*text - '0');
        if (!width)
            return -EINVAL;
        for (; width < 9; width++)
            nsec *= 10;
    }
    if (!time_skip_char(&text, 'Z')) {
        sign = *text == '-' ? -1 : 1;
        if ((*text != '+' && *text != '-') ||
            (text++, !time_parse_digits(&text, 2, &zh)) || !time_skip_char(&text, ':') ||
            !time_parse_digits(&text, 2, &zm) || zh > 24 || zm > 60)
            return -EINVAL;
    }
    if (*text)
        return -EINVAL;
    ret->zone_min = sign ? (int16_t)(sign * (zh * 60 + zm)) : -1;
    ret->sec = nm_civil_to_unix(&civil) - sign * (zh * 60 + zm) * 60;
    ret->nsec = nsec;
    return 0;
}

const char *nm_duration_error_text(struct nm_arena *arena, const char *text)
{
    static const char *const units[] = { "ns", "us", "\u00b5s", "\u03bcs",
                                         "ms", "s",  "m",       "h" };
    const char *p = text + (*text == '-' || *text == '+');

    while (*p) {
        size_t digits = strspn(p, "0123456789."), n;
        bool known = false;

        if (!digits || digits == strspn(p, "."))
            break;
        p += digits;
        n = strcspn(p, "0123456789.");
        if (!n)
            return nm_arena_printf(arena, "time: missing unit in duration %s",
                                   nm_quoted(arena, text));
        for (size_t i = 0; i < NM_COUNT(units); i++)
            known |= strlen(units[i]) == n && !memcmp(units[i], p, n);
        if (!known)
            return nm_arena_printf(arena, "time: unknown unit %s in duration %s",
                                   nm_quoted(arena, nm_arena_strn(arena, p, n)),
                                   nm_quoted(arena, text));
        p += n;
    }
    return nm_arena_printf(arena, "time: invalid duration %s", nm_quoted(arena, text));
}
