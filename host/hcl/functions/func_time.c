/* SPDX-License-Identifier: Apache-2.0 */
/* HCL functions for times: parsing and writing of RFC 3339 timestamps, and the format
 * verbs of formatdate(). */
#include "base/text/duration.h"
#include "hcl/functions/call.h"
#include "hcl/decode.h"

struct stamp {
    struct nm_civil c;
    int zone_min; /* offset from UTC in minutes, positive in the east */
    bool utc;     /* the zone is written as "Z" */
    int64_t unix_sec;
    int nsec;
};

/* ---- parsing ----------------------------------------------------------------------- */
static const struct element {
    char kind; /* n: a number; any other character: a separator */
    int width, min, max;
    const char *what;
} layout[] = {
    { 'n', 4, 0, 9999, "year" }, { '-', 0, 0, 0, NULL },      { 'n', 2, 1, 12, "month" },
    { '-', 0, 0, 0, NULL },      { 'n', 2, 0, 99, "day" },    { 'T', 0, 0, 0, NULL },
    { 'n', 2, 0, 23, "hour" },   { ':', 0, 0, 0, NULL },      { 'n', 2, 0, 59, "minute" },
    { ':', 0, 0, 0, NULL },      { 'n', 2, 0, 59, "second" },
};

static const char *parse_digits(const char *s, int width, int *ret)
{
    *ret = 0;
    for (int i = 0; i < width; i++, s++) {
        if (*s < '0' || *s > '9')
            return NULL;
        *ret = *ret * 10 + (*s - '0');
    }
    return s;
}

/* Parses "Z" or an offset. Returns the position after it, or NULL. */
static const char *parse_zone(const char *s, struct stamp *t)
{
    int hours, minutes, sign = *s == '-' ? -1 : 1;

    if (*s == 'Z') {
        t->utc = true;
        return s + 1;
    }
    if ((*s != '+' && *s != '-') || !parse_digits(s + 1, 2, &hours) || s[3] != ':' ||
        !parse_digits(s + 4, 2, &minutes) || hours > 23 || minutes > 59)
        return NULL;
    t->zone_min = sign * (hours * 60 + minutes);
    t->utc = !t->zone_min;
    return s + 6;
}

#define NOT_A_STAMP "not a valid RFC3339 timestamp: "

static const char *explain_separator(struct nm_arena *a, const char *rest, char wanted)
{
    if (wanted == 'T')
        return NOT_A_STAMP "missing required time introducer 'T'";
    if (!*rest)
        return nm_arena_printf(a, NOT_A_STAMP "end of string where \"%c\" is expected",
                               wanted);
    return nm_arena_printf(a, NOT_A_STAMP "found \"%s\" where \"%c\" is expected", rest,
                           wanted);
}

static const char *explain_part(struct nm_arena *a, const char *rest, const char *what)
{
    bool hour = !strcmp(what, "hour"), minute = !strcmp(what, "minute");

    if (!*rest)
        return nm_arena_printf(a, NOT_A_STAMP "end of string before %s", what);
    if (hour && strchr(rest, ':'))
        return NOT_A_STAMP "hour must be between 0 and 23 inclusive";
    if ((hour || minute) && strlen(rest) != 2)
        return nm_arena_printf(a, NOT_A_STAMP "%s must have exactly two digits", what);
    return nm_arena_printf(a, NOT_A_STAMP "cannot use \"%s\" as %s", rest,
                           !strcmp(what, "day") ? "day of month" : what);
}

static int month_days(int year, int month)
{
    static const int days[] = { 31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31 };
    bool leap = (year % 4 == 0 && year % 100 != 0) || year % 400 == 0;

    return days[month - 1] + (month == 2 && leap);
}

/* Parses a timestamp. Returns NULL, or the reason why it is invalid. For a number out of
 * range, the message quotes the text after it, as Nomad does. */
static const char *stamp_parse(struct nm_arena *a, const char *s, struct stamp *t)
{
    int *fields[] = { &t->c.year, &t->c.month,  &t->c.day,
                      &t->c.hour, &t->c.minute, &t->c.second },
        at = 0;
    const char *behind;

    memset(t, 0, sizeof *t);
    for (size_t i = 0; i < NM_COUNT(layout); i++) {
        const struct element *e = &layout[i];
        int value;

        if (e->kind != 'n') {
            if (*s++ != e->kind)
                return explain_separator(a, s - 1, e->kind);
            continue;
        }
        behind = parse_digits(s, e->width, &value);
        if (!behind && !strcmp(e->what, "hour") && *s >= '0' && *s <= '9' && s[1] == ':')
            return NOT_A_STAMP "hour must have exactly two digits";
        if (!behind)
            return explain_part(a, s, e->what);
        if (value < e->min || value > e->max)
            return explain_part(a, behind, e->what);
        *fields[at++] = value;
        s = behind;
    }
    if (*s == '.' && s[1] >= '0' && s[1] <= '9') {
        int scale = 100000000;

        for (s++; *s >= '0' && *s <= '9'; s++, scale /= 10)
            t->nsec += (*s - '0') * scale;
    }
    behind = parse_zone(s, t);
    if (!behind)
        return explain_part(a, s, "UTC offset");
    if (*behind)
        return explain_part(a, behind, "timestamp segment");
    if (t->c.day < 1 || t->c.day > month_days(t->c.year, t->c.month))
        return NOT_A_STAMP "day out of range";
    t->unix_sec = nm_civil_to_unix(&t->c) - t->zone_min * 60;
    t->c = nm_civil_from_unix(t->unix_sec + t->zone_min * 60);
    return NULL;
}

static void zone_write(struct nm_buf *b, const struct stamp *t, bool colon)
{
    int minutes = abs(t->zone_min);

    nm_buf_printf(b, "%c%02d%s%02d", t->zone_min < 0 ? '-' : '+', minutes / 60,
                  colon ? ":" : "", minutes % 60);
}

struct hcl_val *hcl_fn_timeadd(struct hcl_call *c)
{
    struct nm_buf b = { 0 };
    struct stamp t;
    const char *reason = stamp_parse(c->r->a, c->v[0]->s, &t);
    int64_t ns, sec;
    struct hcl_val *v;

    if (reason)
        return hcl_call_fail(c, "%s", reason);
    if (nm_duration_parse(c->v[1]->s, &ns) < 0)
        return hcl_call_fail(c, "%s", nm_duration_error_text(c->r->a, c->v[1]->s));
    sec = ns / NM_SECOND;
    ns = ns % NM_SECOND + t.nsec;
    if (ns < 0 || ns >= NM_SECOND)
        sec += ns < 0 ? -1 : 1;
    t.c = nm_civil_from_unix(t.unix_sec + sec + t.zone_min * 60);
    nm_buf_printf(&b, "%04d-%02d-%02dT%02d:%02d:%02d", t.c.year, t.c.month, t.c.day,
                  t.c.hour, t.c.minute, t.c.second);
    if (t.utc)
        nm_buf_putc(&b, 'Z');
    else
        zone_write(&b, &t, true);
    v = hcl_str(c->r->a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return v;
}

/* ---- formatdate -------------------------------------------------------------------- */
static const char *const months[] = { "January",   "February", "March",    "April",
                                      "May",       "June",     "July",     "August",
                                      "September", "October",  "November", "December" };
static const char *const weekdays[] = { "Sunday",   "Monday", "Tuesday", "Wednesday",
                                        "Thursday", "Friday", "Saturday" };

/* For each letter of a formatdate() verb: how often the letter can be repeated, and the
 * error message for other counts. */
static const struct {
    char letter;
    const char *lengths; /* "24": the letter can occur two or four times */
    const char *otherwise;
} verbs[] = {
    { 'Y', "24", "year must either be \"YY\" or \"YYYY\"" },
    { 'M', "1234", "month must be \"M\", \"MM\", \"MMM\", or \"MMMM\"" },
    { 'D', "12", "day of month must either be \"D\" or \"DD\"" },
    { 'E', "34", "day of week must either be \"EEE\" or \"EEEE\"" },
    { 'h', "12", "24-hour must either be \"h\" or \"hh\"" },
    { 'H', "12", "12-hour must either be \"H\" or \"HH\"" },
    { 'A', "2", "must be \"AA\"" },
    { 'a', "2", "must be \"aa\"" },
    { 'm', "12", "minute must either be \"m\" or \"mm\"" },
    { 's', "12", "second must either be \"s\" or \"ss\"" },
    { 'Z', "1345", "timezone must be Z, ZZZZ, or ZZZZZ" },
};

static void zone_write_verb(struct nm_buf *b, const struct stamp *t, size_t n)
{
    if (n == 1 && t->utc)
        nm_buf_putc(b, 'Z');
    else if (n == 3 && t->utc)
        nm_buf_puts(b, "UTC");
    else
        zone_write(b, t, n == 1 || n == 5);
}

static void date_write_verb(struct nm_buf *b, const struct stamp *t, char letter,
                            size_t n)
{
    int hour12 = t->c.hour % 12 ? t->c.hour % 12 : 12, width = (int)n;

    switch (letter) {
    case 'Y':
        nm_buf_printf(b, "%0*d", width, n == 2 ? t->c.year % 100 : t->c.year);
        break;
    case 'M':
        if (n > 2)
            nm_buf_printf(b, "%.*s", n == 3 ? 3 : 20, months[t->c.month - 1]);
        else
            nm_buf_printf(b, "%0*d", width, t->c.month);
        break;
    case 'D':
        nm_buf_printf(b, "%0*d", width, t->c.day);
        break;
    case 'E':
        nm_buf_printf(b, "%.*s", n == 3 ? 3 : 20, weekdays[t->c.weekday]);
        break;
    case 'h':
        nm_buf_printf(b, "%0*d", width, t->c.hour);
        break;
    case 'H':
        nm_buf_printf(b, "%0*d", width, hour12);
        break;
    case 'A':
        nm_buf_puts(b, t->c.hour < 12 ? "AM" : "PM");
        break;
    case 'a':
        nm_buf_puts(b, t->c.hour < 12 ? "am" : "pm");
        break;
    case 'm':
        nm_buf_printf(b, "%0*d", width, t->c.minute);
        break;
    case 's':
        nm_buf_printf(b, "%0*d", width, t->c.second);
        break;
    default:
        zone_write_verb(b, t, n);
        break;
    }
}

/* Writes the quoted literal that starts at p. Returns the position after it, or NULL if
 * the closing quote is missing. */
static const char *date_write_literal(struct nm_buf *b, const char *p)
{
    if (p[1] == '\'') {
        nm_buf_putc(b, '\'');
        return p + 2;
    }
    for (p++; *p; p++) {
        if (*p == '\'' && p[1] != '\'')
            return p + 1;
        if (*p == '\'')
            p++;
        nm_buf_putc(b, *p);
    }
    return NULL;
}

static bool date_format_verb(struct hcl_call *c, struct nm_buf *b, const struct stamp *t,
                             const char *p, size_t n)
{
    for (size_t i = 0; i < NM_COUNT(verbs); i++) {
        if (verbs[i].letter != *p)
            continue;
        if (n < 6 && strchr(verbs[i].lengths, (int)('0' + n))) {
            date_write_verb(b, t, *p, n);
            return true;
        }
        hcl_call_fail_arg(c, 0, "invalid date format verb \"%.*s\": %s", (int)n, p,
                          verbs[i].otherwise);
        return false;
    }
    hcl_call_fail_arg(c, 0, "invalid date format verb \"%.*s\"", (int)n, p);
    return false;
}

struct hcl_val *hcl_fn_formatdate(struct hcl_call *c)
{
    struct nm_buf b = { 0 };
    struct hcl_val *v = NULL;
    struct stamp t;
    const char *reason = stamp_parse(c->r->a, c->v[1]->s, &t);

    if (reason)
        return hcl_call_fail_arg(c, 1, "%s", reason);
    for (const char *p = c->v[0]->s; *p;) {
        size_t n = 1;

        if (*p == '\'') {
            p = date_write_literal(&b, p);
            if (!p) {
                hcl_call_fail_arg(c, 0, "unterminated literal '");
                goto out;
            }
            continue;
        }
        if (!((*p >= 'a' && *p <= 'z') || (*p >= 'A' && *p <= 'Z'))) {
            nm_buf_putc(&b, *p++);
            continue;
        }
        while (p[n] == *p)
            n++;
        if (!date_format_verb(c, &b, &t, p, n))
            goto out;
        p += n;
    }
    if (hcl_call_reserve(c, b.n))
        v = hcl_strn(c->r->a, b.p ? (char *)b.p : "", b.n);
out:
    nm_buf_done(&b);
    return v;
}
