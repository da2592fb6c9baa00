/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and compares the typed attributes of devices, such as "8 GiB". The rules follow
 * recorded answers of Nomad (attribute_parse, constraint_device).
 *
 * Two whole numbers with different units are compared as whole numbers of the base unit,
 * so 1500 mW equals 1 W. If one of them is a fraction, they are compared exactly: a long
 * double holds the product of a double and a factor with sufficient precision. */
#include "model/attribute.h"

#include <ctype.h>
#include <math.h>

#define K INT64_C(1000)
#define KI INT64_C(1024)
static const struct nm_attr_unit units[] = {
    { "KiB/s", "B/s", KI, false },
    { "MiB/s", "B/s", KI *KI, false },
    { "GiB/s", "B/s", KI *KI *KI, false },
    { "TiB/s", "B/s", KI *KI *KI *KI, false },
    { "PiB/s", "B/s", KI *KI *KI *KI *KI, false },
    { "EiB/s", "B/s", KI *KI *KI *KI *KI *KI, false },
    { "kB/s", "B/s", K, false },
    { "KB/s", "B/s", K, false },
    { "MB/s", "B/s", K *K, false },
    { "GB/s", "B/s", K *K *K, false },
    { "TB/s", "B/s", K *K *K *K, false },
    { "PB/s", "B/s", K *K *K *K *K, false },
    { "EB/s", "B/s", K *K *K *K *K *K, false },
    { "KiB", "B", KI, false },
    { "MiB", "B", KI *KI, false },
    { "GiB", "B", KI *KI *KI, false },
    { "TiB", "B", KI *KI *KI *KI, false },
    { "PiB", "B", KI *KI *KI *KI *KI, false },
    { "EiB", "B", KI *KI *KI *KI *KI *KI, false },
    { "kB", "B", K, false },
    { "KB", "B", K, false },
    { "MB", "B", K *K, false },
    { "GB", "B", K *K *K, false },
    { "TB", "B", K *K *K *K, false },
    { "PB", "B", K *K *K *K *K, false },
    { "EB", "B", K *K *K *K *K *K, false },
    { "MHz", "Hz", K *K, false },
    { "GHz", "Hz", K *K *K, false },
    { "mW", "W", K, true },
    { "kW", "W", K, false },
    { "MW", "W", K *K, false },
    { "GW", "W", K *K *K, false },
    { "W", "W", 1, false },
};

static const struct nm_attr_unit *attr_unit_find(const char *name)
{
    for (size_t i = 0; i < NM_COUNT(units); i++) {
        if (nm_streq(units[i].name, name))
            return &units[i];
    }
    return NULL;
}

static bool attr_parse_int(const char *s, int64_t *ret)
{
    const char *p = s + (*s == '+' || *s == '-');
    char *end;

    if (!isdigit((unsigned char)*p))
        return false;
    errno = 0;
    *ret = strtoll(s, &end, 10);
    return !*end && !errno;
}

static bool attr_parse_float(const char *s, double *ret)
{
    const char *p = s + (*s == '+' || *s == '-');
    char *end;

    if (!*p || isspace((unsigned char)*p) || (p[0] == '0' && (p[1] | 32) == 'x'))
        return false;
    errno = 0;
    *ret = strtod(s, &end);
    return !*end && end != s && !(errno == ERANGE && fabs(*ret) > 1);
}

static bool attr_parse_bool(const char *s, bool *ret)
{
    static const char *const yes[] = { "t", "T", "TRUE", "true", "True" };
    static const char *const no[] = { "f", "F", "FALSE", "false", "False" };

    for (size_t i = 0; i < NM_COUNT(yes); i++) {
        if (nm_streq(s, yes[i]) || nm_streq(s, no[i])) {
            *ret = nm_streq(s, yes[i]);
            return true;
        }
    }
    return false;
}

static bool attr_parse_number(const char *s, struct nm_attr *ret)
{
    if (attr_parse_int(s, &ret->i))
        ret->kind = NM_ATTR_INT;
    else if (attr_parse_float(s, &ret->f))
        ret->kind = NM_ATTR_FLOAT;
    else
        return false;
    return true;
}

/* Parses "8 GiB": a number, optional space, and a known unit at the end. */
static bool attr_parse_with_unit(const char *text, struct nm_attr *ret)
{
    size_t n = strlen(text);

    for (size_t i = 0; i < NM_COUNT(units); i++) {
        size_t u = strlen(units[i].name), len;
        char buf[64];

        if (n <= u || strcmp(text + n - u, units[i].name))
            continue;
        len = n - u;
        while (len && isspace((unsigned char)text[len - 1]))
            len--;
        if (!len || len >= sizeof buf)
            return false;
        memcpy(buf, text, len);
        buf[len] = '\0';
        if (attr_parse_number(buf, ret)) {
            ret->unit = &units[i];
            return true;
        }
    }
    return false;
}

struct nm_attr nm_attr_parse(const char *text)
{
    struct nm_attr a = { 0 };

    text = nm_s(text);
    if (attr_parse_number(text, &a))
        return a;
    if (attr_parse_bool(text, &a.b)) {
        a.kind = NM_ATTR_BOOL;
        return a;
    }
    if (attr_parse_with_unit(text, &a))
        return a;
    return (struct nm_attr){ .kind = NM_ATTR_STRING, .s = text };
}

struct nm_attr nm_attr_from(const struct nm_attribute *from)
{
    struct nm_attr a = { .unit = attr_unit_find(from->unit) };

    if (NM_HAS(nm_attribute, from, int_)) {
        a.kind = NM_ATTR_INT;
        a.i = from->int_;
    } else if (NM_HAS(nm_attribute, from, float_)) {
        a.kind = NM_ATTR_FLOAT;
        a.f = from->float_;
    } else if (NM_HAS(nm_attribute, from, bool_)) {
        a.kind = NM_ATTR_BOOL;
        a.b = from->bool_;
    } else {
        a.kind = NM_ATTR_STRING;
        a.s = nm_s(from->string);
    }
    return a;
}

struct nm_attribute *nm_attr_new(struct nm_arena *a, struct nm_attr v)
{
    struct nm_attribute *to = NM_NEW(a, nm_attribute);

    to->unit = v.unit ? v.unit->name : "";
    switch (v.kind) {
    case NM_ATTR_INT:
        to->int_ = v.i;
        NM_SET(nm_attribute, to, int_);
        break;
    case NM_ATTR_FLOAT:
        to->float_ = v.f;
        NM_SET(nm_attribute, to, float_);
        break;
    case NM_ATTR_BOOL:
        to->bool_ = v.b;
        NM_SET(nm_attribute, to, bool_);
        break;
    default:
        to->string = nm_arena_str(a, nm_s(v.s));
        NM_SET(nm_attribute, to, string);
    }
    return to;
}

static bool attr_is_comparable(const struct nm_attr *a, const struct nm_attr *b)
{
    if (a->unit && b->unit)
        return nm_streq(a->unit->base, b->unit->base);
    if (a->unit || b->unit)
        return false;
    if (a->kind == NM_ATTR_STRING || b->kind == NM_ATTR_STRING ||
        a->kind == NM_ATTR_BOOL || b->kind == NM_ATTR_BOOL)
        return a->kind == b->kind;
    return true;
}

static __int128 attr_to_base_int(const struct nm_attr *a)
{
    if (!a->unit)
        return a->i;
    return a->unit->inverse ? a->i / a->unit->mul : (__int128)a->i * a->unit->mul;
}

static long double attr_to_base_float(const struct nm_attr *a)
{
    long double v = a->kind == NM_ATTR_INT ? (long double)a->i : (long double)a->f;

    if (!a->unit)
        return v;
    return a->unit->inverse ? v / (long double)a->unit->mul
                            : v * (long double)a->unit->mul;
}

bool nm_attr_compare(const struct nm_attr *a, const struct nm_attr *b, int *ret_order)
{
    long double x, y;

    if (!attr_is_comparable(a, b))
        return false;
    if (a->kind == NM_ATTR_STRING) {
        *ret_order = strcmp(a->s, b->s);
        return true;
    }
    if (a->kind == NM_ATTR_BOOL) {
        *ret_order = (int)a->b - (int)b->b;
        return true;
    }
    if (a->kind == NM_ATTR_INT && b->kind == NM_ATTR_INT) {
        __int128 p = a->unit == b->unit ? a->i : attr_to_base_int(a);
        __int128 q = a->unit == b->unit ? b->i : attr_to_base_int(b);

        *ret_order = (p > q) - (p < q);
        return true;
    }
    x = attr_to_base_float(a);
    y = attr_to_base_float(b);
    if (isnan(x) || isnan(y))
        return false;
    *ret_order = (x > y) - (x < y);
    return true;
}
