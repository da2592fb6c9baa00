/* SPDX-License-Identifier: Apache-2.0 */
/* Functions of sprig for dates and durations. */
#include "tmpl/sprig/sprig.h"
#include "tmpl/time.h"

gtv sp_duration(struct gt_call *c)
{
    gtv v = c->arg[0];
    int64_t sec = 0;
    char text[40];

    if (v->t->kind == GT_STRING)
        gt_parse_int(v->s, v->len, 10, &sec);
    else if (v->t == &gt_t_int64)
        sec = v->i;
    if (sec > INT64_MAX / NM_SECOND || sec < INT64_MIN / NM_SECOND)
        return gt_call_fail(c, "duration out of range");
    nm_duration_text(sec * NM_SECOND, text);
    return gt_str(c->a, text);
}

static int64_t time_age_ns(struct gt_call *c, gtv time)
{
    return gt_call_now(c) - nm_time_to_ns(gt_time_get(time));
}

/* Formats a duration in its largest unit only: "2h", "16d". */
gtv sp_duration_round(struct gt_call *c)
{
    static const struct {
        const char *unit;
        uint64_t sec;
    } units[] = { { "y", 31536000 }, { "mo", 2592000 }, { "d", 86400 },
                  { "h", 3600 },     { "m", 60 },       { "s", 1 } };
    gtv v = c->arg[0];
    int64_t ns = 0;
    uint64_t u;

    if (v->t->kind == GT_STRING)
        nm_duration_parse(v->s, &ns);
    else if (v->t == &gt_t_int64)
        ns = v->i;
    else if (!strcmp(v->t->name, "time.Time"))
        ns = time_age_ns(c, v);
    u = ns < 0 ? 0 - (uint64_t)ns : (uint64_t)ns;
    for (size_t i = 0; i < NM_COUNT(units); i++)
        if (u > units[i].sec * NM_SECOND)
            return gt_str(c->a, nm_arena_printf(
                                    c->a, "%llu%s",
                                    (unsigned long long)(u / (units[i].sec * NM_SECOND)),
                                    units[i].unit));
    return gt_str(c->a, "0s");
}

gtv sp_ago(struct gt_call *c)
{
    gtv v = c->arg[0];
    int64_t ns = 0;
    char text[40];

    if (v->t->kind == GT_INT)
        ns = gt_call_now(c) - v->i * NM_SECOND;
    else if (!strcmp(v->t->name, "time.Time"))
        ns = time_age_ns(c, v);
    nm_duration_text((ns + (ns < 0 ? -1 : 1) * (NM_SECOND / 2)) / NM_SECOND * NM_SECOND,
                     text);
    return gt_str(c->a, text);
}

gtv sp_to_date(struct gt_call *c)
{
    struct nm_time t = { .sec = NM_TIME_ZERO_SEC };

    gt_time_parse(c->arg[0]->s, c->arg[1]->s, &t, NM_UNREAD);
    return gt_time_new(c->a, t);
}

gtv sp_must_to_date(struct gt_call *c)
{
    struct nm_time t;

    return gt_time_parse(c->arg[0]->s, c->arg[1]->s, &t, c->err) < 0
               ? NULL
               : gt_time_new(c->a, t);
}

gtv sp_date_modify(struct gt_call *c)
{
    struct nm_time t = gt_time_get(c->arg[1]);
    struct nm_buf q = { 0 };
    int64_t ns;

    if (nm_duration_parse(c->arg[0]->s, &ns) < 0) {
        nm_buf_quote(&q, c->arg[0]->s, c->arg[0]->len, false);
        gt_call_fail(c, "time: invalid duration %s", nm_buf_cstr(&q));
        nm_buf_done(&q);
        return NULL;
    }
    t.sec += ns / NM_SECOND;
    t.nsec += (int32_t)(ns % NM_SECOND);
    if (t.nsec < 0 || t.nsec >= NM_SECOND) {
        int by = t.nsec < 0 ? -1 : 1;

        t.sec += by;
        t.nsec -= by * (int32_t)NM_SECOND;
    }
    return gt_time_new(c->a, t);
}

gtv sp_unix_epoch(struct gt_call *c)
{
    return gt_str(c->a,
                  nm_arena_printf(c->a, "%lld", (long long)gt_time_get(c->arg[0]).sec));
}
