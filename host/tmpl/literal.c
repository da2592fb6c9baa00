/* SPDX-License-Identifier: Apache-2.0 */
/* Parses string, character and number literals like Go's strconv. */
#include <ctype.h>
#include <errno.h>
#include <math.h>

#include "tmpl/internal.h"

/* Decodes the digits of \x, \u and \U. Returns the length of the escape sequence, or 0 if
 * it is invalid. */
static size_t unquote_hex(const char *s, size_t n, size_t digits, uint32_t *ret)
{
    uint32_t v = 0;

    if (n < 2 + digits)
        return 0;
    for (size_t i = 0; i < digits; i++) {
        int h = nm_hex_digit_value(s[2 + i]);

        if (h < 0)
            return 0;
        v = v << 4 | (uint32_t)h;
    }
    *ret = v;
    return 2 + digits;
}

size_t gt_unquote_char(const char *s, size_t n, char quote, uint32_t *ret, bool *ret_byte)
{
    static const char from[] = "abfnrtv\\", to[] = "\a\b\f\n\r\t\v\\";
    const char *p;
    size_t k;

    *ret_byte = false;
    if (n == 0 || (s[0] == quote && (quote == '\'' || quote == '"')))
        return 0;
    if (s[0] != '\\') {
        k = nm_utf8_next(s, n, ret);
        if (k == 0) { /* an invalid byte is kept */
            *ret = (uint8_t)s[0];
            *ret_byte = true;
            k = 1;
        }
        return k;
    }
    if (n < 2)
        return 0;
    if (s[1] && (p = strchr(from, s[1]))) {
        *ret = (uint32_t)to[p - from];
        return 2;
    }
    switch (s[1]) {
    case 'x':
        *ret_byte = true;
        return unquote_hex(s, n, 2, ret);
    case 'u':
    case 'U':
        k = unquote_hex(s, n, s[1] == 'u' ? 4 : 8, ret);
        return k && (*ret > 0x10ffff || (*ret >= 0xd800 && *ret < 0xe000)) ? 0 : k;
    case '\'':
    case '"':
        *ret = (uint8_t)s[1];
        return s[1] == quote ? 2 : 0;
    default:
        *ret_byte = true;
        for (k = 1; k < 4; k++)
            if (k >= n || s[k] < '0' || s[k] > '7')
                return 0;
        *ret = (uint32_t)(s[1] - '0') << 6 | (uint32_t)(s[2] - '0') << 3 |
               (uint32_t)(s[3] - '0');
        return *ret > 255 ? 0 : 4;
    }
}

bool gt_unquote(const char *s, size_t n, struct nm_arena *a, const char **ret,
                size_t *ret_n)
{
    struct nm_buf b = { 0 };
    char quote, utf8[4];
    bool ok = true;

    if (n < 2 || s[0] != s[n - 1])
        return false;
    quote = s[0];
    s++;
    n -= 2;
    while (n > 0) {
        uint32_t c;
        bool byte;
        size_t k;

        if (quote == '`') { /* carriage returns are dropped, as in Go */
            if (*s != '\r')
                nm_buf_putc(&b, (uint8_t)*s);
            s++;
            n--;
            continue;
        }
        k = gt_unquote_char(s, n, quote, &c, &byte);
        if (k == 0) {
            ok = false;
            break;
        }
        if (byte)
            nm_buf_putc(&b, (int)c);
        else
            nm_buf_put(&b, utf8, nm_utf8_put(utf8, c));
        s += k;
        n -= k;
    }
    if (ok) {
        *ret = nm_arena_strn(a, b.n ? (const char *)b.p : "", b.n);
        *ret_n = b.n;
    }
    nm_buf_done(&b);
    return ok;
}

/* ---- numbers ----------------------------------------------------------------------- */

/* Checks the positions of '_': between digits, or between a base prefix and a digit. */
static bool number_underscores_are_valid(const char *s, size_t n)
{
    char last = '^';
    size_t i = 0;
    bool is_hex = false;

    if (n && (*s == '+' || *s == '-'))
        i++;
    if (n - i >= 2 && s[i] == '0' && strchr("bBoOxX", s[i + 1])) {
        is_hex = s[i + 1] == 'x' || s[i + 1] == 'X';
        i += 2;
        last = '0';
    }
    for (; i < n; i++) {
        if (isdigit((unsigned char)s[i]) || (is_hex && nm_hex_digit_value(s[i]) >= 0)) {
            last = '0';
        } else if (s[i] == '_') {
            if (last != '0')
                return false;
            last = '_';
        } else {
            if (last == '_')
                return false;
            last = '!';
        }
    }
    return last != '_';
}

int gt_parse_uint(const char *s, size_t n, int base, uint64_t *ret)
{
    bool prefixed = base == 0;
    uint64_t v = 0;

    if (n == 0)
        return -EINVAL;
    if (prefixed) {
        if (!number_underscores_are_valid(s, n))
            return -EINVAL;
        base = 10;
        if (s[0] == '0' && n > 1) {
            const char *at = strchr("bBoOxX", s[1]);
            bool letter = at && n > 2;

            base = letter && (at[0] == 'b' || at[0] == 'B')   ? 2
                   : letter && (at[0] == 'x' || at[0] == 'X') ? 16
                                                              : 8;
            s += letter ? 2 : 1;
            n -= letter ? 2 : 1;
        }
    }
    for (size_t i = 0; i < n; i++) {
        int d = nm_hex_digit_value(s[i]);

        if (s[i] == '_' && prefixed)
            continue;
        if (d < 0 || d >= base)
            return -EINVAL;
        if (v > (UINT64_MAX - (uint64_t)d) / (uint64_t)base) {
            /* -EINVAL for a later digit takes precedence over -ERANGE */
            for (; i < n; i++)
                if (!(s[i] == '_' && prefixed) &&
                    (nm_hex_digit_value(s[i]) < 0 || nm_hex_digit_value(s[i]) >= base))
                    return -EINVAL;
            return -ERANGE;
        }
        v = v * (uint64_t)base + (uint64_t)d;
    }
    *ret = v;
    return 0;
}

int gt_parse_int(const char *s, size_t n, int base, int64_t *ret)
{
    bool neg = n && *s == '-';
    size_t sign = n && (*s == '-' || *s == '+');
    uint64_t v;
    int r = gt_parse_uint(s + sign, n - sign, base, &v);

    if (r < 0)
        return r;
    if (v > (uint64_t)INT64_MAX + neg)
        return -ERANGE;
    *ret = neg ? (int64_t)(0 - v) : (int64_t)v;
    return 0;
}

int gt_parse_float(const char *s, size_t n, bool under, double *ret)
{
    char buf[512], *end;
    size_t k = 0, at = n && (*s == '-' || *s == '+');
    bool is_hex = n - at > 2 && s[at] == '0' && (s[at + 1] == 'x' || s[at + 1] == 'X');

    if (n == 0 || n >= sizeof buf || (under && !number_underscores_are_valid(s, n)))
        return -EINVAL;
    for (size_t i = 0; i < n; i++) {
        if (s[i] == '_') {
            if (!under)
                return -EINVAL;
            continue;
        }
        buf[k++] = s[i];
    }
    buf[k] = '\0';
    if (is_hex && !strpbrk(buf, "pP"))
        return -EINVAL; /* unlike strtod(), Go requires an exponent here */
    if (isspace((unsigned char)buf[0]) || strchr(buf, '('))
        return -EINVAL;
    *ret = strtod(buf, &end);
    if (*end || end == buf)
        return -EINVAL;
    return isinf(*ret) && !strpbrk(buf, "iI") ? -ERANGE : 0;
}

static void number_set_float(struct gt_number *n, double f)
{
    n->is_float = true;
    n->f = f;
    if (fabs(f) < 9.2e18 && trunc(f) == f) {
        n->is_int = true;
        n->i = (int64_t)f;
        if (f >= 0) {
            n->is_uint = true;
            n->u = (uint64_t)f;
        }
    }
}

static const char *number_parse_char(struct nm_arena *a, const struct gt_token *t,
                                     struct gt_number *n)
{
    uint32_t c;
    bool byte;
    size_t k = gt_unquote_char(t->s + 1, t->n - 1, '\'', &c, &byte);

    if (k == 0)
        return "invalid syntax";
    if (k + 2 != t->n || t->s[k + 1] != '\'')
        return nm_arena_printf(a, "malformed character constant: %.*s", (int)t->n, t->s);
    *n = (struct gt_number){ .is_int = true,
                             .is_uint = true,
                             .is_float = true,
                             .i = (int64_t)c,
                             .u = c,
                             .f = (double)c };
    return NULL;
}

static void number_simplify_complex(struct gt_number *n)
{
    n->is_complex = true;
    if (n->im < 0 || n->im > 0)
        return;
    number_set_float(n, n->re);
}

static const char *number_parse_complex(struct nm_arena *a, const struct gt_token *t,
                                        struct gt_number *n)
{
    size_t i = t->n - 1;

    while (i > 0 && (!strchr("+-", t->s[i]) || strchr("eEpP", t->s[i - 1])))
        i--;
    if (gt_parse_float(t->s, i, true, &n->re) < 0 ||
        gt_parse_float(t->s + i, t->n - i - 1, true, &n->im) < 0)
        return nm_arena_printf(a, "illegal number syntax: \"%.*s\"", (int)t->n, t->s);
    number_simplify_complex(n);
    return NULL;
}

const char *gt_number_parse(struct nm_arena *a, const struct gt_token *t,
                            struct gt_number *n)
{
    double f;

    memset(n, 0, sizeof *n);
    if (t->type == TOK_CHAR_CONST)
        return number_parse_char(a, t, n);
    if (t->type == TOK_COMPLEX)
        return number_parse_complex(a, t, n);
    if (t->n && t->s[t->n - 1] == 'i' &&
        gt_parse_float(t->s, t->n - 1, true, &n->im) == 0) {
        number_simplify_complex(n);
        return NULL;
    }
    n->is_uint = gt_parse_uint(t->s, t->n, 0, &n->u) == 0;
    n->is_int = gt_parse_int(t->s, t->n, 0, &n->i) == 0;
    if (n->is_int && n->i == 0) {
        n->is_uint = true;
        n->u = 0;
    }
    if (n->is_int || n->is_uint) {
        n->is_float = true;
        n->f = n->is_int ? (double)n->i : (double)n->u;
        return NULL;
    }
    if (gt_parse_float(t->s, t->n, true, &f) == 0) {
        bool looks_float = false;

        for (size_t i = 0; i < t->n; i++)
            looks_float |= strchr(".eEpP", t->s[i]) != NULL;
        if (!looks_float)
            return nm_arena_printf(a, "integer overflow: \"%.*s\"", (int)t->n, t->s);
        number_set_float(n, f);
        return NULL;
    }
    return nm_arena_printf(a, "illegal number syntax: \"%.*s\"", (int)t->n, t->s);
}
