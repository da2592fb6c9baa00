/* SPDX-License-Identifier: Apache-2.0 */
/* Parses, stores and formats HCL numbers, which are MPFR floats whose digits are
 * allocated in the arena.
 *
 * A number is never resized and never cleared, so it uses MPFR's custom interface on
 * plain memory. Precision follows Go's big.Float as HashiCorp's cty library uses it:
 * literals have 512 bits, machine numbers 64 or 53, and a result has the larger precision
 * of its operands.
 *
 * The text of a number is the shortest that reads back as the same number at its
 * precision, without an exponent (big.Float.Text('f', -1)). */
#include "hcl/value.h"

#define DIGITS_MAX 200000 /* longest text that is parsed as a number, in bytes */
#define EXP10_MAX 100000

struct hcl_val *hcl_num_new(struct nm_arena *a, mpfr_prec_t prec)
{
    struct hcl_val *v = NM_GET(a, struct hcl_val);
    void *digits = nm_arena_get(a, mpfr_custom_get_size(prec));

    v->type = &hcl_number;
    mpfr_custom_init(digits, prec);
    mpfr_custom_init_set(v->num, MPFR_ZERO_KIND, 0, prec, digits);
    return v;
}

struct hcl_val *hcl_int(struct nm_arena *a, int64_t i)
{
    struct hcl_val *v = hcl_num_new(a, 64);

    mpfr_set_sj(v->num, i, MPFR_RNDN);
    return v;
}

struct hcl_val *hcl_double(struct nm_arena *a, double d)
{
    struct hcl_val *v = hcl_num_new(a, 53);

    mpfr_set_d(v->num, d, MPFR_RNDN);
    return v;
}

/* Returns true for [+-]digits[.digits][e[+-]digits]. MPFR accepts more (names, other
 * bases, blanks), which is not a number in HCL. The exponent is bounded, because the text
 * of a number is written without one. */
static bool number_is_well_formed(const char *s, size_t n)
{
    size_t i = 0, digits = 0, exp_at;
    long exp = 0;

    if (i < n && (s[i] == '-' || s[i] == '+'))
        i++;
    for (; i < n && s[i] >= '0' && s[i] <= '9'; i++)
        digits++;
    if (i < n && s[i] == '.')
        for (i++; i < n && s[i] >= '0' && s[i] <= '9'; i++)
            digits++;
    if (!digits)
        return false;
    if (i == n)
        return true;
    if (s[i] != 'e' && s[i] != 'E')
        return false;
    if (++i < n && (s[i] == '-' || s[i] == '+'))
        i++;
    exp_at = i;
    for (; i < n && s[i] >= '0' && s[i] <= '9'; i++)
        exp = NM_MIN(exp * 10 + (s[i] - '0'), EXP10_MAX + 1);
    return i == n && i > exp_at && exp <= EXP10_MAX;
}

struct hcl_val *hcl_num_parse(struct nm_arena *a, const char *s, size_t n)
{
    struct hcl_val *v;
    char *end, *text;

    if (n > DIGITS_MAX || !number_is_well_formed(s, n))
        return NULL;
    v = hcl_num_new(a, HCL_PREC);
    text = nm_arena_strn(a, s, n);
    mpfr_strtofr(v->num, text, &end, 10, MPFR_RNDN);
    return *end ? NULL : v;
}

bool hcl_num_i64(const struct hcl_val *v, int64_t *ret)
{
    if (!mpfr_integer_p(v->num) || !mpfr_fits_intmax_p(v->num, MPFR_RNDZ))
        return false;
    *ret = mpfr_get_sj(v->num, MPFR_RNDZ);
    return true;
}

bool hcl_num_u64(const struct hcl_val *v, uint64_t *ret)
{
    if (!mpfr_integer_p(v->num) || !mpfr_fits_uintmax_p(v->num, MPFR_RNDZ))
        return false;
    *ret = mpfr_get_uj(v->num, MPFR_RNDZ);
    return true;
}

/* Returns true if v, rounded to n decimal digits, reads back as v. */
static bool number_digits_suffice(mpfr_srcptr v, mpfr_ptr back, size_t n)
{
    mpfr_exp_t exp;
    char *digits = mpfr_get_str(NULL, &exp, 10, n, v, MPFR_RNDN), *end, *text;
    bool negative = digits[0] == '-', same;

    text = nm_asprintf("%s0.%se%ld", negative ? "-" : "", digits + negative, (long)exp);
    mpfr_strtofr(back, text, &end, 10, MPFR_RNDN);
    same = mpfr_equal_p(back, v);
    free(text);
    mpfr_free_str(digits);
    return same;
}

/* Formats the number 0.<digits> * 10^exp without an exponent. */
static const char *number_format_digits(struct nm_arena *a, const char *digits, long exp,
                                        bool negative)
{
    struct nm_buf b = { 0 };
    long n = (long)strlen(digits);
    const char *text;

    if (negative)
        nm_buf_putc(&b, '-');
    if (exp <= 0) {
        nm_buf_puts(&b, "0.");
        for (long i = exp; i < 0; i++)
            nm_buf_putc(&b, '0');
        nm_buf_put(&b, digits, (size_t)n);
    } else {
        nm_buf_put(&b, digits, (size_t)NM_MIN(n, exp));
        for (long i = n; i < exp; i++)
            nm_buf_putc(&b, '0');
        if (n > exp) {
            nm_buf_putc(&b, '.');
            nm_buf_put(&b, digits + exp, (size_t)(n - exp));
        }
    }
    text = nm_arena_str(a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return text;
}

/* Returns the shortest digit string that parses back to v, without trailing zeros. The
 * value of v is 0.<digits> times 10 to the power of *ret_exp. v must be finite and not
 * zero. */
const char *hcl_num_digits(struct nm_arena *a, const struct hcl_val *v, long *ret_exp)
{
    size_t lo = 1, hi = (size_t)mpfr_get_str_ndigits(10, mpfr_get_prec(v->num)), n;
    const char *text;
    char *digits;
    mpfr_exp_t exp;
    mpfr_t back;

    mpfr_init2(back, mpfr_get_prec(v->num));
    while (lo < hi) {
        size_t mid = (lo + hi) / 2;

        if (number_digits_suffice(v->num, back, mid))
            hi = mid;
        else
            lo = mid + 1;
    }
    mpfr_clear(back);
    digits = mpfr_get_str(NULL, &exp, 10, lo, v->num, MPFR_RNDN);
    for (n = strlen(digits); n > 1 && digits[n - 1] == '0'; n--)
        ;
    text = nm_arena_strn(a, digits + (digits[0] == '-'), n - (digits[0] == '-'));
    mpfr_free_str(digits);
    *ret_exp = (long)exp;
    return text;
}

const char *hcl_num_text(struct nm_arena *a, const struct hcl_val *v)
{
    const char *digits;
    int64_t i;
    long exp;

    if (mpfr_zero_p(v->num))
        return mpfr_signbit(v->num) ? "-0" : "0";
    if (mpfr_inf_p(v->num))
        return mpfr_sgn(v->num) > 0 ? "+Inf" : "-Inf";
    if (hcl_num_i64(v, &i))
        return nm_arena_printf(a, "%lld", (long long)i);
    digits = hcl_num_digits(a, v, &exp);
    return number_format_digits(a, digits, exp, mpfr_sgn(v->num) < 0);
}
