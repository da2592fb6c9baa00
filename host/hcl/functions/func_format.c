/* SPDX-License-Identifier: Apache-2.0 */
/* The HCL functions format and formatlist, whose output matches Go's fmt package. A
 * format specifier is: "%" flags width .precision [n] verb.
 *
 * Width and precision of text count grapheme clusters. Verbs: v t b d o x X e E f g G s q
 * and %%. */
#include "hcl/functions/call.h"
#include "hcl/syntax/scan.h"
#include "text/text.h"

enum { WIDTH_MAX = 1 << 20 };

struct verb {
    const char *text; /* source text of the verb ("%-5.2f"), for messages */
    size_t len, offset;
    char verb;
    bool sharp, zero, minus, plus, space;
    long width, prec; /* -1: not set */
    long arg;         /* number of the argument, 1-based */
};
struct formatting {
    struct hcl_call *c;
    struct nm_buf out;
    long next, highest; /* number of the last argument used, and the highest one */
    struct hcl_val **args;
    size_t n_args;
};

/* ---- parsing a verb ---------------------------------------------------------------- */
static long parse_number(const char **p)
{
    long n = 0;

    for (; **p >= '0' && **p <= '9'; (*p)++)
        n = NM_MIN(n * 10 + (**p - '0'), WIDTH_MAX + 1L);
    return n;
}

static bool verb_set_flag(struct verb *v, char ch)
{
    switch (ch) {
    case '#':
        return v->sharp = true;
    case '0':
        return v->zero = true;
    case '-':
        return v->minus = true;
    case '+':
        return v->plus = true;
    case ' ':
        return v->space = true;
    default:
        return false;
    }
}

/* Reports an invalid character at p and returns NULL. */
static const char *report_invalid_verb(struct formatting *f, const char *p,
                                       const char *format)
{
    uint32_t cp;
    size_t k = nm_utf8_next(p, strlen(p), &cp);

    if (!*p)
        hcl_call_fail(f->c, "invalid format string starting at offset %zu",
                      (size_t)(p - format));
    else
        hcl_call_fail(f->c, "unrecognized format character '%.*s' at offset %zu",
                      (int)(k ? k : 1), p, (size_t)(p - format));
    return NULL;
}

/* Parses the verb that starts at "%". Returns the position after it, or NULL after an
 * error. */
static const char *verb_parse(struct formatting *f, const char *s, const char *format,
                              struct verb *v)
{
    const char *p = s + 1;

    *v = (struct verb){
        .text = s, .offset = (size_t)(s - format), .width = -1, .prec = -1
    };
    while (verb_set_flag(v, *p))
        p++;
    if (*p >= '1' && *p <= '9')
        v->width = parse_number(&p);
    if (*p == '.') {
        p++;
        v->prec = parse_number(&p);
    }
    v->arg = f->next + 1;
    if (*p == '[') {
        p++;
        if (*p < '1' || *p > '9')
            return report_invalid_verb(f, p, format);
        v->arg = parse_number(&p);
        if (*p != ']')
            return report_invalid_verb(f, p, format);
        p++;
    }
    f->next = v->arg;
    if (!((*p >= 'a' && *p <= 'z') || (*p >= 'A' && *p <= 'Z')))
        return report_invalid_verb(f, p, format);
    v->verb = *p;
    v->len = (size_t)(p + 1 - s);
    if (v->width > WIDTH_MAX || v->prec > WIDTH_MAX) {
        hcl_call_fail(f->c, "the width at offset %zu is too large", v->offset);
        return NULL;
    }
    return p + 1;
}

/* ---- writing values ---------------------------------------------------------------- */
static bool report_unsupported_value(struct formatting *f, const struct verb *v,
                                     const char *reason)
{
    hcl_call_fail(f->c, "unsupported value for \"%.*s\" at %zu: %s", (int)v->len, v->text,
                  v->offset, reason);
    return false;
}

static void format_pad(struct formatting *f, long n, char with)
{
    for (; n > 0; n--)
        nm_buf_putc(&f->out, with);
}

/* Writes text with the width and the precision of the verb. */
static void format_text(struct formatting *f, const struct verb *v, const char *s,
                        size_t n)
{
    size_t cut = 0, count;

    if (v->prec >= 0) {
        for (long k = 0; k < v->prec && cut < n; k++)
            cut += text_cluster_length(s + cut, n - cut);
        n = cut;
    }
    count = text_count_clusters(s, n);
    if (!v->minus)
        format_pad(f, v->width - (long)count, v->zero ? '0' : ' ');
    nm_buf_put(&f->out, s, n);
    if (v->minus)
        format_pad(f, v->width - (long)count, ' ');
}

/* Writes the digits of a number with sign, prefix, and zeros or blanks up to the width.
 */
static void format_digits(struct formatting *f, const struct verb *v, bool negative,
                          const char *prefix, const char *digits)
{
    const char *sign = negative ? "-" : v->plus ? "+" : v->space ? " " : "";
    long used = (long)(strlen(sign) + strlen(prefix) + strlen(digits));

    if (!v->minus && !v->zero)
        format_pad(f, v->width - used, ' ');
    nm_buf_puts(&f->out, sign);
    nm_buf_puts(&f->out, prefix);
    if (!v->minus && v->zero)
        format_pad(f, v->width - used, '0');
    nm_buf_puts(&f->out, digits);
    if (v->minus)
        format_pad(f, v->width - used, ' ');
}

static bool format_integer(struct formatting *f, const struct verb *v,
                           const struct hcl_val *n)
{
    int base = v->verb == 'd' ? 10 : v->verb == 'b' ? 2 : v->verb == 'o' ? 8 : 16;
    const char *prefix = !v->sharp        ? ""
                         : v->verb == 'o' ? "0"
                         : v->verb == 'x' ? "0x"
                         : v->verb == 'X' ? "0X"
                         : v->verb == 'b' ? "0b"
                                          : "";
    char *digits;
    mpz_t z;

    if (!mpfr_integer_p(n->num))
        return report_unsupported_value(f, v, "an integer is required");
    mpz_init(z);
    mpfr_get_z(z, n->num, MPFR_RNDN);
    digits = mpz_get_str(NULL, v->verb == 'X' ? -base : base, z);
    format_digits(f, v, digits[0] == '-', prefix, digits + (digits[0] == '-'));
    free(digits);
    mpz_clear(z);
    return true;
}

/* Writes the shortest form of a number. Uses an exponent if the magnitude is below 10^-4
 * or at least 10^6. */
static void format_shortest(struct formatting *f, const struct verb *v,
                            const struct hcl_val *n)
{
    struct nm_buf b = { 0 };
    const char *digits;
    long exp;

    if (mpfr_zero_p(n->num) || mpfr_inf_p(n->num)) {
        format_digits(f, v, mpfr_signbit(n->num) && !mpfr_zero_p(n->num), "",
                      mpfr_zero_p(n->num) ? "0" : "Inf");
        return;
    }
    digits = hcl_num_digits(f->c->r->a, n, &exp);
    if (exp - 1 < -4 || exp - 1 >= 6) {
        nm_buf_putc(&b, digits[0]);
        if (digits[1])
            nm_buf_printf(&b, ".%s", digits + 1);
        nm_buf_printf(&b, "%c%c%02ld", v->verb == 'G' ? 'E' : 'e',
                      exp - 1 < 0 ? '-' : '+', labs(exp - 1));
        format_digits(f, v, mpfr_sgn(n->num) < 0, "", nm_buf_cstr(&b));
    } else {
        const char *text = hcl_num_text(f->c->r->a, n);

        format_digits(f, v, text[0] == '-', "", text + (text[0] == '-'));
    }
    nm_buf_done(&b);
}

static bool format_float(struct formatting *f, const struct verb *v,
                         const struct hcl_val *n)
{
    char spec[] = "%.*R?", *text;

    if ((v->verb == 'g' || v->verb == 'G') && v->prec < 0) {
        format_shortest(f, v, n);
        return true;
    }
    if (mpfr_number_p(n->num) && mpfr_get_exp(n->num) > 400000 && v->verb == 'f')
        return report_unsupported_value(f, v, "the number is too large");
    spec[4] = v->verb;
    if (mpfr_asprintf(&text, spec, (int)(v->prec < 0 ? 6 : v->prec), n->num) < 0)
        abort();
    format_digits(f, v, text[0] == '-', "", text + (text[0] == '-'));
    mpfr_free_str(text);
    return true;
}

static bool format_json(struct formatting *f, const struct verb *v, struct hcl_val *x)
{
    struct nm_buf b = { 0 };

    hcl_json_text(f->c->r, x, &b);
    format_text(f, v, nm_buf_cstr(&b), b.n);
    nm_buf_done(&b);
    return true;
}

static bool format_any(struct formatting *f, const struct verb *v, struct hcl_val *x)
{
    if (v->sharp || x->state == HCL_NULL)
        return format_json(f, v, x);
    switch (x->type->kind) {
    case HCL_STRING:
        format_text(f, v, x->s, x->len);
        return true;
    case HCL_NUMBER:
        format_shortest(f, v, x);
        return true;
    default:
        return format_json(f, v, x);
    }
}

static bool format_verb(struct formatting *f, const struct verb *v)
{
    static const char verbs[] = "vtbdoxXeEfgGsq";
    const struct hcl_type *t = strchr("sq", v->verb) ? &hcl_string
                               : v->verb == 't'      ? &hcl_bool
                                                     : &hcl_number;
    struct hcl_val *x;
    const char *reason;

    if (v->arg < 1 || (size_t)v->arg > f->n_args) {
        hcl_call_fail(
            f->c,
            "not enough arguments for \"%.*s\" at %zu: need index %ld but have %zu total",
            (int)v->len, v->text, v->offset, v->arg, f->n_args);
        return false;
    }
    f->highest = NM_MAX(f->highest, v->arg);
    x = f->args[v->arg - 1];
    if (v->verb == 'v')
        return format_any(f, v, x);
    if (x->state == HCL_NULL)
        return report_unsupported_value(f, v, "null value cannot be formatted");
    if (!strchr(verbs, v->verb)) {
        hcl_call_fail(f->c, "unsupported format verb '%c' in \"%.*s\" at offset %zu",
                      v->verb, (int)v->len, v->text, v->offset);
        return false;
    }
    x = hcl_convert(f->c->r, x, t, &reason);
    if (!x)
        return report_unsupported_value(f, v, reason);
    switch (v->verb) {
    case 't':
        format_text(f, v, x->b ? "true" : "false", x->b ? 4 : 5);
        return true;
    case 's':
        format_text(f, v, x->s, x->len);
        return true;
    case 'q':
        return format_json(f, v, x);
    case 'e':
    case 'E':
    case 'f':
    case 'g':
    case 'G':
        return format_float(f, v, x);
    default:
        return format_integer(f, v, x);
    }
}

/* Formats the arguments once. Returns NULL after an error. */
static struct hcl_val *format_args(struct hcl_call *c, const char *format,
                                   struct hcl_val **args, size_t n)
{
    struct formatting f = { .c = c, .args = args, .n_args = n };
    struct hcl_val *v = NULL;
    const char *p = format;

    while (*p && f.out.n <= NM_HCL_VALUE_MAX) {
        struct verb verb;
        const char *next;

        if (*p != '%') {
            nm_buf_putc(&f.out, *p++);
            continue;
        }
        if (p[1] == '%') {
            nm_buf_putc(&f.out, '%');
            p += 2;
            continue;
        }
        next = verb_parse(&f, p, format, &verb);
        if (!next || !format_verb(&f, &verb))
            goto out;
        p = next;
    }
    if ((size_t)f.highest < n && !f.highest)
        hcl_call_fail_arg(c, 1, "too many arguments; no verbs in format string");
    else if ((size_t)f.highest < n)
        hcl_call_fail_arg(c, (size_t)f.highest + 1,
                          "too many arguments; only %ld used by format string",
                          f.highest);
    else if (hcl_call_reserve(c, f.out.n))
        v = hcl_strn(c->r->a, f.out.p ? (char *)f.out.p : "", f.out.n);
out:
    nm_buf_done(&f.out);
    return v;
}

struct hcl_val *hcl_fn_format(struct hcl_call *c)
{
    return format_args(c, c->v[0]->s, c->v + 1, c->n - 1);
}

struct hcl_val *hcl_fn_formatlist(struct hcl_call *c)
{
    size_t length = 1, chooser = 0, n = c->n - 1;
    struct hcl_val **row = NM_GET_N(c->r->a, n + 1, struct hcl_val *), **out;

    for (size_t i = 0; i < n; i++) {
        const struct hcl_val *v = c->v[i + 1];

        if (v->state != HCL_KNOWN || v->type->kind < HCL_LIST || v->k)
            continue;
        if (!chooser) {
            length = v->n;
            chooser = i + 1;
        } else if (v->n != length) {
            return hcl_call_fail_arg(
                c, i + 1,
                "argument %zu has length %zu, which is inconsistent with argument %zu of "
                "length %zu",
                i + 1, v->n, chooser, length);
        }
    }
    if (!hcl_call_reserve(c, length * sizeof *out))
        return NULL;
    out = NM_GET_N(c->r->a, length + 1, struct hcl_val *);
    for (size_t k = 0; k < length; k++) {
        for (size_t i = 0; i < n; i++) {
            struct hcl_val *v = c->v[i + 1];
            bool list = v->state == HCL_KNOWN && v->type->kind >= HCL_LIST && !v->k;

            row[i] = list ? v->v[k] : v;
        }
        out[k] =
            hcl_spend_step(c->r, c->e->range) ? format_args(c, c->v[0]->s, row, n) : NULL;
        if (!out[k])
            return c->why && n
                       ? hcl_call_fail(c, "error on format iteration %zu: %s", k, c->why)
                       : NULL;
    }
    return hcl_list(c->r->a, &hcl_string, out, length);
}
