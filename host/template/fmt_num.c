/* SPDX-License-Identifier: Apache-2.0 */
/* Formats floats like Go's strconv.FormatFloat. */
#include <math.h>

#include "template/internal.h"

/* Returns the fewest digits that read back as `value`, which must be positive and finite.
 * *ret_point is the position of the decimal point, counted from the first digit. */
void template_float_digits(double value, char digits[24], int *ret_n, int *ret_point)
{
    char buf[40];
    int n = 0, point;

    for (int prec = 0; prec < 17; prec++) {
        snprintf(buf, sizeof buf, "%.*e", prec, value);
        if (strtod(buf, NULL) == value) /* NOLINT: must be equal */
            break;
    }
    for (const char *p = buf; *p != 'e'; p++)
        if (*p != '.')
            digits[n++] = *p;
    point = atoi(strchr(buf, 'e') + 1) + 1;
    while (n > 1 && digits[n - 1] == '0')
        n--;
    digits[n] = '\0';
    *ret_n = n;
    *ret_point = point;
}

static void exponent_write(struct nm_buf *out, int e, char letter)
{
    nm_buf_printf(out, "%c%c%02d", letter, e < 0 ? '-' : '+', e < 0 ? -e : e);
}

static void digits_write_exponential(struct nm_buf *out, const char *d, int n, int point,
                                     bool zero, char letter)
{
    nm_buf_putc(out, d[0]);
    if (n > 1) {
        nm_buf_putc(out, '.');
        nm_buf_put(out, d + 1, (size_t)n - 1);
    }
    exponent_write(out, zero ? 0 : point - 1, letter);
}

static void digits_write_plain(struct nm_buf *out, const char *d, int n, int point)
{
    if (point <= 0) {
        nm_buf_puts(out, "0.");
        for (int i = point; i < 0; i++)
            nm_buf_putc(out, '0');
        nm_buf_put(out, d, (size_t)n);
        return;
    }
    for (int i = 0; i < point; i++)
        nm_buf_putc(out, i < n ? d[i] : '0');
    if (n > point) {
        nm_buf_putc(out, '.');
        nm_buf_put(out, d + point, (size_t)(n - point));
    }
}

/* Writes a float for %x: a hexadecimal mantissa and a binary exponent of at least two
 * digits. */
static void float_write_hex(struct nm_buf *out, double value, int prec, bool upper)
{
    char buf[1200];
    const char *p;
    char *e;

    if (prec < 0)
        snprintf(buf, sizeof buf, "%a", value);
    else
        snprintf(buf, sizeof buf, "%.*a", NM_MIN(prec, 1000), value);
    e = strchr(buf, 'p');
    for (p = buf; p < e; p++)
        nm_buf_putc(out, upper && *p >= 'a' ? *p - 32 : *p);
    exponent_write(out, value != 0 ? atoi(e + 1) : 0, upper ? 'P' : 'p'); /* NOLINT */
}

static void float_write_precision(struct nm_buf *out, double value, char verb, int prec)
{
    char small[512], *big = NULL;
    char spec[8] = { '%', '.', '*', verb, 0 };
    int n = snprintf(small, sizeof small, spec, prec, value); /* NOLINT */

    if (n >= (int)sizeof small) {
        big = nm_alloc((size_t)n + 1);
        snprintf(big, (size_t)n + 1, spec, prec, value); /* NOLINT */
    }
    nm_buf_put(out, big ? big : small, (size_t)n);
    free(big);
}

void template_format_float(struct nm_buf *out, double value, char verb, int prec)
{
    char digits[24];
    char letter = verb == 'E' || verb == 'G' ? 'E' : 'e';
    int n = 1, point = 0;

    if (isnan(value) || isinf(value)) {
        nm_buf_puts(out, isnan(value) ? "NaN" : value < 0 ? "-Inf" : "+Inf");
        return;
    }
    if (verb == 'x' || verb == 'X') {
        float_write_hex(out, value, prec, verb == 'X');
        return;
    }
    if (verb == 'F')
        verb = 'f';
    if (prec >= 0) {
        float_write_precision(out, value, verb,
                              verb == 'g' || verb == 'G' ? NM_MAX(prec, 1) : prec);
        return;
    }
    if (signbit(value)) {
        nm_buf_putc(out, '-');
        value = -value;
    }
    strcpy(digits, "0");
    if (value > 0)
        template_float_digits(value, digits, &n, &point);
    if (verb == 'f') {
        digits_write_plain(out, digits, n, value > 0 ? point : 1);
    } else if (verb == 'e' || verb == 'E') {
        digits_write_exponential(out, digits, n, point, !(value > 0), letter);
    } else if (value > 0 && (point - 1 < -4 || point - 1 >= 6)) {
        digits_write_exponential(out, digits, n, point, false, letter);
    } else {
        digits_write_plain(out, digits, n, value > 0 ? point : 1);
    }
}
