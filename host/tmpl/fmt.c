/* SPDX-License-Identifier: Apache-2.0 */
/* Formats values like Go's fmt package: verbs, flags, widths, argument indexes, and the
 * notes about arguments that do not match ("%!d(string=x)"). */
#include <ctype.h>
#include <math.h>

#include "tmpl/internal.h"

#define WIDTH_MAX 1000000 /* the same limit as in Go */

struct fmt {
    struct nm_buf *out;
    bool minus, plus, sharp, space, zero, plus_v, sharp_v, has_width, has_prec;
    int width, prec;
    const struct gt_value *const *arg;
    size_t n, next;
    bool reordered, bad_index;
    int depth;
};

static void fmt_value(struct fmt *f, const struct gt_value *v, uint32_t verb, int depth);

/* ---- padding and text -------------------------------------------------------------- */

static size_t text_count_runes(const char *s, size_t n)
{
    size_t count = 0;
    uint32_t c;

    for (size_t i = 0, k; i < n; i += k ? k : 1, count++)
        k = nm_utf8_next(s + i, n - i, &c);
    return count;
}

static void fmt_fill(struct fmt *f, size_t n, char c)
{
    nm_buf_reserve(f->out, n);
    for (; n; n--)
        nm_buf_putc(f->out, c);
}

static void fmt_pad(struct fmt *f, const char *s, size_t n)
{
    size_t w = f->has_width ? (size_t)f->width : 0, have = w ? text_count_runes(s, n) : 0;
    size_t gap = w > have ? w - have : 0;

    if (!f->minus)
        fmt_fill(f, gap, f->zero ? '0' : ' ');
    nm_buf_put(f->out, s, n);
    if (f->minus)
        fmt_fill(f, gap, ' ');
}

static void fmt_pad_text(struct fmt *f, const char *s)
{
    fmt_pad(f, s, strlen(s));
}

static size_t fmt_cut_to_precision(struct fmt *f, const char *s, size_t n)
{
    size_t at = 0;
    uint32_t c;

    if (!f->has_prec)
        return n;
    for (int i = 0; i < f->prec && at < n; i++) {
        size_t k = nm_utf8_next(s + at, n - at, &c);
        at += k ? k : 1;
    }
    return at;
}

static void fmt_type_name(struct fmt *f, const char *name)
{
    char text[128];

    snprintf(text, sizeof text, "%.*s", (int)fmt_cut_to_precision(f, name, strlen(name)),
             name);
    fmt_pad_text(f, text);
}

static bool text_can_be_backquoted(const char *s, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (s[i] == '`' || s[i] == 0x7f || ((uint8_t)s[i] < ' ' && s[i] != '\t'))
            return false;
    return nm_utf8_valid(s, n);
}

static void fmt_quoted(struct fmt *f, const char *s, size_t n)
{
    struct nm_buf b = { 0 };

    n = fmt_cut_to_precision(f, s, n);
    if (f->sharp && text_can_be_backquoted(s, n)) {
        nm_buf_putc(&b, '`');
        nm_buf_put(&b, s, n);
        nm_buf_putc(&b, '`');
    } else {
        nm_buf_quote(&b, s, n, f->plus);
    }
    fmt_pad(f, (char *)b.p, b.n);
    nm_buf_done(&b);
}

static void fmt_hex(struct fmt *f, const char *s, size_t n, bool upper)
{
    struct nm_buf b = { 0 };

    if (f->has_prec && (size_t)f->prec < n)
        n = (size_t)f->prec;
    for (size_t i = 0; i < n && gt_output_can_continue(&b, 0); i++) {
        if (f->space && i)
            nm_buf_putc(&b, ' ');
        if (f->sharp && (f->space || i == 0))
            nm_buf_puts(&b, upper ? "0X" : "0x");
        nm_buf_printf(&b, upper ? "%02X" : "%02x", (uint8_t)s[i]);
    }
    fmt_pad(f, b.n ? (char *)b.p : "", b.n);
    nm_buf_done(&b);
}

/* ---- verbs that do not match the argument ------------------------------------------ */

static void rune_write(struct nm_buf *b, uint32_t c)
{
    char utf8[4];

    if (c > 0x10ffff || (c >= 0xd800 && c < 0xe000))
        c = 0xfffd;
    nm_buf_put(b, utf8, nm_utf8_put(utf8, c));
}

static void fmt_bad_verb(struct fmt *f, const struct gt_value *v, uint32_t verb)
{
    nm_buf_puts(f->out, "%!");
    rune_write(f->out, verb);
    nm_buf_putc(f->out, '(');
    if (v->t->kind == GT_NONE || v->t->kind == GT_NIL) {
        nm_buf_puts(f->out, "<nil>");
    } else {
        nm_buf_puts(f->out, v->t->name);
        nm_buf_putc(f->out, '=');
        fmt_value(f, v, 'v', 0);
    }
    nm_buf_putc(f->out, ')');
}

/* ---- numbers ----------------------------------------------------------------------- */

static size_t number_to_digits(uint64_t u, unsigned base, bool upper, char out[65])
{
    const char *digits = upper ? "0123456789ABCDEF" : "0123456789abcdef";
    char tmp[64];
    size_t n = 0;

    do
        tmp[n++] = digits[u % base];
    while ((u /= base));
    for (size_t i = 0; i < n; i++)
        out[i] = tmp[n - 1 - i];
    out[n] = '\0';
    return n;
}

static void fmt_digits(struct fmt *f, uint64_t u, bool neg, unsigned base, uint32_t verb)
{
    struct nm_buf b = { 0 };
    char digits[65], sign = neg ? '-' : f->plus ? '+' : f->space ? ' ' : 0;
    size_t n = number_to_digits(u, base, verb == 'X', digits), want = 0;
    bool zero = f->zero;

    if (f->has_prec) {
        want = (size_t)f->prec;
        if (want == 0 && u == 0) {
            f->zero = false;
            fmt_fill(f, f->has_width ? (size_t)f->width : 0, ' ');
            f->zero = zero;
            return;
        }
    } else if (f->zero && !f->minus && f->has_width) {
        want = (size_t)f->width - (sign && f->width > 0);
    }
    if (sign)
        nm_buf_putc(&b, sign);
    if (verb == 'O')
        nm_buf_puts(&b, "0o");
    if (f->sharp && base == 16)
        nm_buf_puts(&b, verb == 'X' ? "0X" : "0x");
    if (f->sharp && base == 2)
        nm_buf_puts(&b, "0b");
    if (f->sharp && base == 8 && verb != 'O' && want <= n && digits[0] != '0')
        nm_buf_putc(&b, '0');
    for (; want > n; want--)
        nm_buf_putc(&b, '0');
    nm_buf_put(&b, digits, n);
    f->zero = false;
    fmt_pad(f, (char *)b.p, b.n);
    f->zero = zero;
    nm_buf_done(&b);
}

static bool rune_is_printable(uint32_t c)
{
    return c >= ' ' && c != 0x7f && !(c >= 0x80 && c < 0xa1) && c != 0xad &&
           c <= 0x10ffff && !(c >= 0xd800 && c < 0xf900);
}

static void fmt_rune(struct fmt *f, uint64_t u, uint32_t verb)
{
    uint32_t c = u > 0x10ffff ? 0xfffd : (uint32_t)u;
    struct nm_buf b = { 0 }, q = { 0 };

    if (verb == 'U') {
        nm_buf_printf(&b, "U+%0*llX", f->has_prec && f->prec > 4 ? f->prec : 4,
                      (unsigned long long)u);
        if (f->sharp && u <= 0x10ffff && rune_is_printable(c)) {
            nm_buf_puts(&b, " '");
            rune_write(&b, c);
            nm_buf_putc(&b, '\'');
        }
    } else if (verb == 'q') {
        rune_write(&b, c);
        nm_buf_quote(&q, (char *)b.p, b.n, f->plus);
        nm_buf_clear(&b);
        if (c == '\'')
            nm_buf_puts(&b, "'\\''");
        else if (c == '"')
            nm_buf_puts(&b, "'\"'");
        else
            nm_buf_printf(&b, "'%.*s'", (int)q.n - 2, (char *)q.p + 1);
    } else {
        rune_write(&b, c);
    }
    fmt_pad(f, (char *)b.p, b.n);
    nm_buf_done(&b);
    nm_buf_done(&q);
}

static void fmt_integer(struct fmt *f, const struct gt_value *v, uint32_t verb)
{
    bool is_signed = v->t->kind == GT_INT, neg = is_signed && v->i < 0;
    uint64_t u = is_signed ? (neg ? 0 - (uint64_t)v->i : (uint64_t)v->i) : v->u;
    bool sharp = f->sharp;

    switch (verb) {
    case 'v':
        f->sharp = f->sharp_v && !is_signed;
        fmt_digits(f, u, neg, f->sharp ? 16 : 10, 'v');
        f->sharp = sharp;
        return;
    case 'd':
        fmt_digits(f, u, neg, 10, verb);
        return;
    case 'b':
        fmt_digits(f, u, neg, 2, verb);
        return;
    case 'o':
    case 'O':
        fmt_digits(f, u, neg, 8, verb);
        return;
    case 'x':
    case 'X':
        fmt_digits(f, u, neg, 16, verb);
        return;
    case 'c':
    case 'q':
    case 'U':
        fmt_rune(f, is_signed ? (uint64_t)v->i : v->u, verb);
        return;
    default:
        fmt_bad_verb(f, v, verb);
    }
}

/* Applies the flag '#' to a formatted float: ensures a decimal point, and for %g pads
 * with zeros to the precision. */
static void float_add_point(struct nm_buf *b, char verb, int digits)
{
    struct nm_buf tail = { 0 };
    bool point = false, nonzero = false;
    size_t i = 0;

    if (digits < 0)
        digits = 6;
    for (; i < b->n; i++) {
        char c = (char)b->p[i];

        if (c == '.')
            point = true;
        else if ((c == 'e' || c == 'E') && verb != 'x')
            break;
        else if (isdigit((unsigned char)c)) {
            nonzero |= c != '0';
            digits -= nonzero;
        }
    }
    nm_buf_put(&tail, b->p + i, b->n - i);
    b->n = i;
    if (!point) {
        if (b->n && b->p[b->n - 1] == '0' && b->n == 1)
            digits--;
        nm_buf_putc(b, '.');
    }
    if (verb == 'g' || verb == 'G')
        for (; digits > 0; digits--)
            nm_buf_putc(b, '0');
    nm_buf_put(b, tail.p ? (char *)tail.p : "", tail.n);
    nm_buf_done(&tail);
}

static void fmt_float(struct fmt *f, double d, char verb, int prec)
{
    struct nm_buf num = { 0 }, b = { 0 };
    const char *s;
    bool zero = f->zero, special = isnan(d) || isinf(d);
    char sign;
    size_t n;

    gt_format_float(&num, d, verb, f->has_prec ? f->prec : prec);
    s = nm_buf_cstr(&num);
    sign = *s == '-' || *s == '+' ? *s++ : '+';
    if (f->sharp && !special)
        float_add_point(&num, verb, f->has_prec ? f->prec : prec);
    s = nm_buf_cstr(&num);
    s += *s == '-' || *s == '+';
    n = strlen(s);
    if (f->space && sign == '+' && !f->plus)
        sign = ' ';
    if (isnan(d) && !f->plus && !f->space)
        sign = 0;
    if (isinf(d) || sign != '+' || f->plus) {
        bool show = sign && (sign != '+' || f->plus || isinf(d));

        if (special)
            f->zero = false;
        if (show && f->zero && !f->minus && f->has_width && (size_t)f->width > n + 1) {
            nm_buf_putc(f->out, sign);
            fmt_fill(f, (size_t)f->width - n - 1, '0');
            nm_buf_put(f->out, s, n);
        } else {
            if (show)
                nm_buf_putc(&b, sign);
            nm_buf_put(&b, s, n);
            fmt_pad(f, (char *)b.p, b.n);
        }
    } else {
        if (special)
            f->zero = false;
        fmt_pad(f, s, n);
    }
    f->zero = zero;
    nm_buf_done(&num);
    nm_buf_done(&b);
}

static bool fmt_float_verb(struct fmt *f, double d, uint32_t verb)
{
    switch (verb) {
    case 'v':
        fmt_float(f, d, 'g', -1);
        return true;
    case 'g':
    case 'G':
    case 'x':
    case 'X':
        fmt_float(f, d, (char)verb, -1);
        return true;
    case 'e':
    case 'E':
    case 'f':
    case 'F':
        fmt_float(f, d, (char)verb, 6);
        return true;
    default:
        return false;
    }
}

static void fmt_complex(struct fmt *f, const struct gt_value *v, uint32_t verb)
{
    bool plus = f->plus;

    if (!strchr("vgGxXeEfF", (int)verb)) {
        fmt_bad_verb(f, v, verb);
        return;
    }
    nm_buf_putc(f->out, '(');
    fmt_float_verb(f, v->re, verb);
    f->plus = true;
    fmt_float_verb(f, v->im, verb);
    nm_buf_puts(f->out, "i)");
    f->plus = plus;
}

static void fmt_string(struct fmt *f, const struct gt_value *v, uint32_t verb)
{
    switch (verb) {
    case 'v':
        if (f->sharp_v) {
            fmt_quoted(f, v->s, v->len);
            return;
        }
        /* fall through */
    case 's':
        fmt_pad(f, v->s, fmt_cut_to_precision(f, v->s, v->len));
        return;
    case 'x':
    case 'X':
        fmt_hex(f, v->s, v->len, verb == 'X');
        return;
    case 'q':
        fmt_quoted(f, v->s, v->len);
        return;
    default:
        fmt_bad_verb(f, v, verb);
    }
}

/* ---- lists, maps, structs ---------------------------------------------------------- */

static void fmt_members(struct fmt *f, const struct gt_value *v, uint32_t verb, int depth)
{
    bool map = v->t->kind == GT_MAP, list = v->t->kind == GT_LIST;

    if (f->sharp_v)
        nm_buf_puts(f->out, v->t->name);
    nm_buf_puts(f->out, f->sharp_v ? "{" : list ? "[" : map ? "map[" : "{");
    for (size_t i = 0; i < v->n && gt_output_can_continue(f->out, 0); i++) {
        if (i)
            nm_buf_puts(f->out, f->sharp_v ? ", " : " ");
        if (map) {
            fmt_value(f, v->k[i], verb, depth + 1);
            nm_buf_putc(f->out, ':');
        } else if (!list && (f->plus_v || f->sharp_v)) {
            nm_buf_put(f->out, v->k[i]->s, v->k[i]->len);
            nm_buf_putc(f->out, ':');
        }
        fmt_value(f, v->v[i], verb, depth + 1);
    }
    nm_buf_putc(f->out, f->sharp_v || !(map || list) ? '}' : ']');
}

static void fmt_value(struct fmt *f, const struct gt_value *v, uint32_t verb, int depth)
{
    struct nm_buf b = { 0 };

    /* Limit depth and size, because shared values can make the output grow without bound.
     */
    if (depth > NM_DEPTH_MAX ||
        !gt_output_can_continue(f->out, (size_t)NM_MAX(f->prec, 0))) {
        nm_buf_puts(f->out, depth > NM_DEPTH_MAX ? "..." : "");
        return;
    }
    if (v->t->show && !f->sharp_v && verb < 0x80 && strchr("vsxXq", (int)verb)) {
        struct gt_value s = { .t = &gt_t_string };

        v->t->show(v, &b);
        s.s = nm_buf_cstr(&b);
        s.len = b.n;
        if (gt_output_can_continue(f->out, b.n))
            fmt_string(f, &s, verb);
        nm_buf_done(&b);
        return;
    }
    switch (v->t->kind) {
    case GT_NONE:
    case GT_NIL:
        if (depth > 0 && f->sharp_v)
            nm_buf_puts(f->out, "interface {}(nil)");
        else if (depth > 0)
            nm_buf_puts(f->out, "<nil>");
        else if (verb == 'v' || verb == 'T')
            fmt_pad_text(f, "<nil>");
        else
            fmt_bad_verb(f, v, verb);
        return;
    case GT_BOOL:
        if (verb == 't' || verb == 'v')
            fmt_pad_text(f, v->b ? "true" : "false");
        else
            fmt_bad_verb(f, v, verb);
        return;
    case GT_INT:
    case GT_UINT:
        fmt_integer(f, v, verb);
        return;
    case GT_FLOAT:
        if (!fmt_float_verb(f, v->f, verb))
            fmt_bad_verb(f, v, verb);
        return;
    case GT_COMPLEX:
        fmt_complex(f, v, verb);
        return;
    case GT_STRING:
        fmt_string(f, v, verb);
        return;
    case GT_STRUCT:
        if (v->t->opaque) {
            nm_buf_puts(f->out, "{}");
            return;
        }
        /* fall through */
    case GT_LIST:
    case GT_MAP:
        fmt_members(f, v, verb, depth);
    }
}

void gt_value_write(struct nm_buf *out, const struct gt_value *v)
{
    struct fmt f = { .out = out };

    fmt_value(&f, v, 'v', 0);
}

void gt_sprint(struct nm_buf *out, const struct gt_value *const *arg, size_t n, bool line)
{
    for (size_t i = 0; i < n; i++) {
        bool text = arg[i]->t->kind == GT_STRING;

        if (i && (line || (!text && arg[i - 1]->t->kind != GT_STRING)))
            nm_buf_putc(out, ' ');
        gt_value_write(out, arg[i]);
    }
    if (line)
        nm_buf_putc(out, '\n');
}

/* ---- format strings ---------------------------------------------------------------- */

static bool format_parse_number(const char **p, const char *end, int *ret)
{
    int v = 0;
    bool any = false;

    while (*p < end && **p >= '0' && **p <= '9') {
        v = v * 10 + (**p - '0');
        any = true;
        ++*p;
        if (v > WIDTH_MAX) {
            v = 0;
            any = false;
            break;
        }
    }
    *ret = v;
    return any;
}

/* Parses "[3]", which selects the next argument. Returns true if there is a valid index.
 */
static bool format_parse_index(struct fmt *f, const char **p, const char *end)
{
    const char *q = *p + 1, *close;
    int v;

    if (*p >= end || **p != '[')
        return false;
    f->reordered = true;
    close = memchr(*p, ']', (size_t)(end - *p));
    if (close && format_parse_number(&q, end, &v) && q == close && v >= 1 &&
        (size_t)v <= f->n) {
        f->next = (size_t)v - 1;
        *p = close + 1;
        return true;
    }
    f->bad_index = true;
    *p = close ? close + 1 : *p + 1;
    return false;
}

/* Reads the next argument as the width or precision that '*' stands for. Returns false if
 * it is missing, not an int, or too large. */
static bool fmt_read_int_arg(struct fmt *f, int *ret)
{
    const struct gt_value *v = f->next < f->n ? f->arg[f->next] : NULL;

    if (!v)
        return false;
    f->next++;
    if (v->t->kind != GT_INT || v->i > WIDTH_MAX || v->i < -WIDTH_MAX)
        return false;
    *ret = (int)v->i;
    return true;
}

static void format_parse_flags(struct fmt *f, const char **p, const char *end)
{
    f->minus = f->plus = f->sharp = f->space = f->zero = f->plus_v = f->sharp_v = false;
    f->has_width = f->has_prec = false;
    f->width = f->prec = 0;
    for (; *p < end; ++*p) {
        switch (**p) {
        case '#':
            f->sharp = true;
            break;
        case '0':
            f->zero = true;
            break;
        case '+':
            f->plus = true;
            break;
        case '-':
            f->minus = true;
            break;
        case ' ':
            f->space = true;
            break;
        default:
            return;
        }
    }
}

static void format_parse_width(struct fmt *f, const char **p, const char *end)
{
    bool after = format_parse_index(f, p, end);

    if (*p < end && **p == '*') {
        ++*p;
        f->has_width = fmt_read_int_arg(f, &f->width);
        if (!f->has_width)
            nm_buf_puts(f->out, "%!(BADWIDTH)");
        if (f->width < 0) {
            f->width = -f->width;
            f->minus = true;
        }
        after = false;
    } else {
        f->has_width = format_parse_number(p, end, &f->width);
        if (after && f->has_width)
            f->bad_index = true;
    }
    if (*p < end && **p == '.') {
        ++*p;
        if (after)
            f->bad_index = true;
        after = format_parse_index(f, p, end);
        if (*p < end && **p == '*') {
            ++*p;
            f->has_prec = fmt_read_int_arg(f, &f->prec) && f->prec >= 0;
            if (!f->has_prec)
                nm_buf_puts(f->out, "%!(BADPREC)");
            after = false;
        } else {
            f->has_prec = true;
            format_parse_number(p, end, &f->prec);
        }
    }
    if (!after)
        format_parse_index(f, p, end);
}

static void fmt_write_note(struct fmt *f, uint32_t verb, const char *what)
{
    nm_buf_puts(f->out, "%!");
    rune_write(f->out, verb);
    nm_buf_puts(f->out, what);
}

static void fmt_next_arg(struct fmt *f, uint32_t verb)
{
    const struct gt_value *v;

    if (f->bad_index) {
        fmt_write_note(f, verb, "(BADINDEX)");
        return;
    }
    if (f->next >= f->n) {
        fmt_write_note(f, verb, "(MISSING)");
        return;
    }
    v = f->arg[f->next++];
    if (f->minus)
        f->zero = false;
    if (verb == 'v') {
        f->sharp_v = f->sharp;
        f->plus_v = f->plus;
        f->sharp = f->plus = false;
    }
    if (verb == 'T')
        fmt_type_name(f, v->t->kind == GT_NIL ? "<nil>" : v->t->name);
    else if (verb == 'p')
        fmt_bad_verb(f, v, verb);
    else
        fmt_value(f, v, verb, 0);
}

static void fmt_extra_args(struct fmt *f)
{
    nm_buf_puts(f->out, "%!(EXTRA ");
    for (size_t i = f->next; i < f->n; i++) {
        const struct gt_value *v = f->arg[i];

        nm_buf_puts(f->out, i > f->next ? ", " : "");
        if (gt_is_nil(v)) {
            nm_buf_puts(f->out, "<nil>");
            continue;
        }
        nm_buf_puts(f->out, v->t->name);
        nm_buf_putc(f->out, '=');
        gt_value_write(f->out, v);
    }
    nm_buf_putc(f->out, ')');
}

void gt_sprintf(struct nm_buf *out, const char *fmt, size_t fmt_n,
                const struct gt_value *const *arg, size_t n)
{
    struct fmt f = { .out = out, .arg = arg, .n = n };
    const char *p = fmt, *end = fmt + fmt_n;

    while (p < end && gt_output_can_continue(out, (size_t)(end - p))) {
        const char *pct = memchr(p, '%', (size_t)(end - p));
        uint32_t verb;
        size_t k;

        nm_buf_put(out, p, (size_t)((pct ? pct : end) - p));
        if (!pct)
            break;
        p = pct + 1;
        f.bad_index = false;
        format_parse_flags(&f, &p, end);
        format_parse_width(&f, &p, end);
        if (p >= end) {
            nm_buf_puts(out, "%!(NOVERB)");
            break;
        }
        k = nm_utf8_next(p, (size_t)(end - p), &verb);
        if (k == 0) {
            verb = 0xfffd;
            k = 1;
        }
        p += k;
        if (verb == '%')
            nm_buf_putc(out, '%');
        else
            fmt_next_arg(&f, verb);
    }
    if (!f.reordered && f.next < f.n)
        fmt_extra_args(&f);
}
