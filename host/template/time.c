/* SPDX-License-Identifier: Apache-2.0 */
/* Formats times in UTC by Go's layouts, whose reference time is Mon Jan 2 15:04:05 MST
 * 2006. */
#include "template/time.h"

const char *const template_months[] = { "January",   "February", "March",    "April",
                                        "May",       "June",     "July",     "August",
                                        "September", "October",  "November", "December" };
const char *const template_days[] = { "Sunday",   "Monday", "Tuesday", "Wednesday",
                                      "Thursday", "Friday", "Saturday" };

/* The parts of a layout. If the text of one row is a prefix of another row's text, the
 * longer text must come first. */
static const struct {
    const char *text;
    enum template_time_part part;
} parts[] = {
    { "January", MONTH },
    { "Jan", MON },
    { "Monday", DAY },
    { "Mon", DAY3 },
    { "MST", ZONE },
    { "2006", YEAR },
    { "002", YDAY },
    { "01", MONTH02 },
    { "02", DAY02 },
    { "03", HOUR03 },
    { "04", MIN04 },
    { "05", SEC05 },
    { "06", YEAR2 },
    { "_2", DAY_2 },
    { "15", HOUR24 },
    { "PM", PM },
    { "pm", PM_LOW },
    { "Z07:00:00", Z },
    { "Z07:00", Z },
    { "Z070000", Z },
    { "Z0700", Z },
    { "Z07", Z },
    { "-07:00:00", NUM_ZONE },
    { "-07:00", NUM_ZONE },
    { "-070000", NUM_ZONE },
    { "-0700", NUM_ZONE },
    { "-07", NUM_ZONE },
    { "1", MONTH1 },
    { "2", DAY1 },
    { "3", HOUR3 },
    { "4", MIN4 },
    { "5", SEC5 },
};

static size_t fraction_length(const char *p)
{
    size_t n = 1;

    if ((*p != '.' && *p != ',') || (p[1] != '0' && p[1] != '9'))
        return 0;
    while (n < 10 && p[n] == p[1])
        n++;
    return p[n] >= '0' && p[n] <= '9' ? 0 : n;
}

size_t template_time_layout_part(const char *layout, enum template_time_part *ret)
{
    size_t n = fraction_length(layout);

    *ret = FRACTION;
    for (size_t i = 0; !n && i < NM_COUNT(parts); i++)
        if (nm_has_prefix(layout, parts[i].text)) {
            *ret = parts[i].part;
            n = strlen(parts[i].text);
        }
    return n;
}

static void time_write_part(struct nm_buf *buffer, enum template_time_part part,
                            const char *text, size_t length, const struct nm_civil *civil)
{
    int hour12 = civil->hour % 12 ? civil->hour % 12 : 12;

    switch (part) {
    case YEAR:
        nm_buf_printf(buffer, "%04d", civil->year);
        return;
    case YEAR2:
        nm_buf_printf(buffer, "%02d", civil->year % 100);
        return;
    case MONTH:
        nm_buf_puts(buffer, template_months[civil->month - 1]);
        return;
    case MON:
        nm_buf_put(buffer, template_months[civil->month - 1], 3);
        return;
    case MONTH02:
        nm_buf_printf(buffer, "%02d", civil->month);
        return;
    case MONTH1:
        nm_buf_printf(buffer, "%d", civil->month);
        return;
    case DAY:
        nm_buf_puts(buffer, template_days[civil->weekday]);
        return;
    case DAY3:
        nm_buf_put(buffer, template_days[civil->weekday], 3);
        return;
    case DAY02:
        nm_buf_printf(buffer, "%02d", civil->day);
        return;
    case DAY_2:
        nm_buf_printf(buffer, "%2d", civil->day);
        return;
    case DAY1:
        nm_buf_printf(buffer, "%d", civil->day);
        return;
    case YDAY:
        nm_buf_printf(buffer, "%03d", civil->yearday);
        return;
    case HOUR24:
        nm_buf_printf(buffer, "%02d", civil->hour);
        return;
    case HOUR03:
        nm_buf_printf(buffer, "%02d", hour12);
        return;
    case HOUR3:
        nm_buf_printf(buffer, "%d", hour12);
        return;
    case MIN04:
        nm_buf_printf(buffer, "%02d", civil->minute);
        return;
    case MIN4:
        nm_buf_printf(buffer, "%d", civil->minute);
        return;
    case SEC05:
        nm_buf_printf(buffer, "%02d", civil->second);
        return;
    case SEC5:
        nm_buf_printf(buffer, "%d", civil->second);
        return;
    case PM:
        nm_buf_puts(buffer, civil->hour >= 12 ? "PM" : "AM");
        return;
    case PM_LOW:
        nm_buf_puts(buffer, civil->hour >= 12 ? "pm" : "am");
        return;
    case ZONE:
        nm_buf_puts(buffer, "UTC");
        return;
    case Z:
        nm_buf_putc(buffer, 'Z');
        return;
    case NUM_ZONE:
        nm_buf_putc(buffer, '+');
        for (size_t i = 1; i < length; i++)
            nm_buf_putc(buffer, text[i] == ':' ? ':' : '0');
        return;
    case FRACTION:
        return; /* see fraction_write() */
    }
}

/* Writes the fraction of a second. The layout ".000" writes a fixed number of digits;
 * ".999" drops trailing zeros. */
static void fraction_write(struct nm_buf *buffer, const char *text, size_t length,
                           int32_t nsec)
{
    char d[16];

    snprintf(d, sizeof d, "%c%09d", *text, nsec);
    d[length] = '\0';
    if (text[1] == '9')
        for (size_t k = length; k > 1 && d[k - 1] == '0';)
            d[--k] = '\0';
    nm_buf_puts(buffer, d[1] ? d : "");
}

static void time_write(struct nm_buf *out, const char *layout, struct nm_time time)
{
    struct nm_civil civil = nm_civil_from_unix(time.sec);
    enum template_time_part part;

    for (size_t n; *layout; layout += n) {
        n = template_time_layout_part(layout, &part);
        if (!n)
            nm_buf_putc(out, layout[n++]);
        else if (part == FRACTION)
            fraction_write(out, layout, n, time.nsec);
        else
            time_write_part(out, part, layout, n, &civil);
    }
}

void template_time_format(struct nm_buf *out, const char *layout, int64_t ns)
{
    time_write(out, layout, nm_time_from_ns(ns));
}

/* ---- time.Time values -------------------------------------------------------------- */

struct nm_time template_time_get(const struct template_value *value)
{
    const struct nm_time *time = value->own;

    return time ? *time : (struct nm_time){ .sec = NM_TIME_ZERO_SEC };
}

static void time_show(gtv value, struct nm_buf *out)
{
    time_write(out, "2006-01-02 15:04:05.999999999 -0700 MST", template_time_get(value));
}

static gtv time_method_self(struct template_call *call)
{
    return call->arg[0];
}

static gtv time_method_unix(struct template_call *call)
{
    return template_int64(call->arena, template_time_get(call->arg[0]).sec);
}

static gtv time_method_format(struct template_call *call)
{
    struct nm_buf buffer = { 0 };

    time_write(&buffer, call->arg[1]->s, template_time_get(call->arg[0]));
    return template_call_return_text(call, &buffer);
}

static void month_show(gtv value, struct nm_buf *out)
{
    nm_buf_puts(out,
                value->i >= 1 && value->i <= 12 ? template_months[value->i - 1] : "");
}

static void weekday_show(gtv value, struct nm_buf *out)
{
    nm_buf_puts(out, value->i >= 0 && value->i <= 6 ? template_days[value->i] : "");
}

/* Returns the part of the time that the method names. */
static gtv time_method_part(struct template_call *call)
{
    static const struct template_type month = { .name = "time.Month",
                                                .kind = TEMPLATE_INT,
                                                .show = month_show };
    static const struct template_type weekday = { .name = "time.Weekday",
                                                  .kind = TEMPLATE_INT,
                                                  .show = weekday_show };
    struct nm_civil civil = nm_civil_from_unix(template_time_get(call->arg[0]).sec);
    const struct {
        const char *name;
        const struct template_type *type;
        int number;
    } members[] = {
        { "Year", &template_t_int, civil.year },
        { "Month", &month, civil.month },
        { "Day", &template_t_int, civil.day },
        { "Hour", &template_t_int, civil.hour },
        { "Minute", &template_t_int, civil.minute },
        { "Second", &template_t_int, civil.second },
        { "Weekday", &weekday, civil.weekday },
        { "YearDay", &template_t_int, civil.yearday },
    };
    struct template_value *value;
    size_t i = 0;

    while (strcmp(members[i].name, call->func->name) != 0)
        i++;
    value = template_value_new(call->arena, members[i].type);
    value->i = members[i].number;
    return value;
}

static const struct template_func methods[] = {
    { "Format", "s", time_method_format }, { "Time", "", time_method_self },
    { "UTC", "", time_method_self },       { "Unix", "", time_method_unix },
    { "Year", "", time_method_part },      { "Month", "", time_method_part },
    { "Day", "", time_method_part },       { "Hour", "", time_method_part },
    { "Minute", "", time_method_part },    { "Second", "", time_method_part },
    { "Weekday", "", time_method_part },   { "YearDay", "", time_method_part },
};
static const struct template_type time_type = { .name = "time.Time",
                                                .kind = TEMPLATE_STRUCT,
                                                .opaque = true,
                                                .show = time_show,
                                                .methods = methods,
                                                .n = NM_COUNT(methods) };

const struct template_value *template_time_new(struct nm_arena *arena,
                                               struct nm_time time)
{
    struct template_value *value = template_value_new(arena, &time_type);

    value->own = nm_arena_mem(arena, &time, sizeof time);
    return value;
}

const struct template_value *template_time(struct nm_arena *arena, int64_t unix_ns)
{
    return template_time_new(arena, nm_time_from_ns(unix_ns));
}
