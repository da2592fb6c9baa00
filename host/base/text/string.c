/* SPDX-License-Identifier: Apache-2.0 */
/* Strings: comparison, numbers, wildcards, suggestions, UTF-8, quoting. */
#include "base/base.h"

#include <ctype.h>
#include <math.h>
#include <strings.h>

bool nm_streq(const char *left, const char *right)
{
    left = nm_s(left);
    right = nm_s(right);
    /* Most comparisons are decided by the address or by the first character. */
    return left == right || (*left == *right && strcmp(left, right) == 0);
}

bool nm_strcaseeq(const char *left, const char *right)
{
    return strcasecmp(nm_s(left), nm_s(right)) == 0;
}

int nm_strcmp(const char *left, const char *right)
{
    return left == right ? 0 : strcmp(nm_s(left), nm_s(right));
}

bool nm_has_prefix(const char *text, const char *prefix)
{
    /* No strlen(): lists compare each row with a prefix of any length. */
    while (*prefix && *prefix == *text) {
        prefix++;
        text++;
    }
    return !*prefix;
}

bool nm_has_suffix(const char *text, const char *suffix)
{
    size_t n = strlen(text), m = strlen(suffix);

    return n >= m && memcmp(text + n - m, suffix, m) == 0;
}

int nm_text_compare(const void *left, const void *right)
{
    return strcmp(*(const char *const *)left, *(const char *const *)right);
}

char *nm_find_text(const char *text, const char *part)
{
    enum { SHORT_MAX = 32 };
    size_t length = strlen(part);

    if (length <= SHORT_MAX)
        return strstr(text, part);
    /* Doubles the searched range, so that an early result does not cost the length of the
     * whole text. */
    for (size_t range = 2 * length;; range *= 2) {
        size_t size = strnlen(text, range);
        char *at = memmem(text, size, part, length);

        if (at || size < range)
            return at;
    }
}

bool nm_glob(const char *pattern, const char *text)
{
    const char *star = strchr(pattern, '*'), *end;
    size_t length;

    if (!star)
        return !strcmp(pattern, text);
    length = (size_t)(star - pattern);
    if (strncmp(pattern, text, length) != 0)
        return false;
    text += length;
    end = text + strlen(text);
    /* The first occurrence of each inner part leaves the most text for the later ones. */
    for (pattern = star + 1; (star = strchr(pattern, '*')); pattern = star + 1) {
        length = (size_t)(star - pattern);
        text = memmem(text, (size_t)(end - text), pattern, length);
        if (!text)
            return false;
        text += length;
    }
    return nm_has_suffix(text, pattern);
}

/* Returns the edit distance, or a value above `max` if it is larger. An inserted, missing
 * or different letter counts 1, and so do two swapped letters, the most frequent mistake.
 */
static size_t string_edit_distance(const char *left, const char *right, size_t max)
{
    size_t n = strlen(left), m = strlen(right), rows[3][65], *last = rows[0],
           *row = rows[1], *next = rows[2];

    if (n > 64 || m > 64 || (n > m ? n - m : m - n) > max)
        return max + 1;
    for (size_t j = 0; j <= m; j++)
        row[j] = j;
    for (size_t i = 1; i <= n; i++) {
        size_t *free_row = last;

        next[0] = i;
        for (size_t j = 1; j <= m; j++) {
            next[j] = NM_MIN(NM_MIN(row[j], next[j - 1]) + 1,
                             row[j - 1] + (left[i - 1] != right[j - 1]));
            if (i > 1 && j > 1 && left[i - 1] == right[j - 2] &&
                left[i - 2] == right[j - 1])
                next[j] = NM_MIN(next[j], last[j - 2] + 1);
        }
        last = row;
        row = next;
        next = free_row;
    }
    return row[m];
}

const char *nm_did_you_mean(const char *text, const char *const *names, size_t count)
{
    size_t best = 4, len = strlen(text);
    const char *found = NULL;

    for (size_t i = 0; i < count; i++) {
        size_t d;
        if (!names[i])
            continue;
        d = string_edit_distance(text, names[i], 3);
        if (d < best && d < (NM_MAX(len, strlen(names[i])) + 1) / 2) {
            best = d;
            found = names[i];
        }
    }
    return found;
}

int nm_parse_i64(const char *text, int64_t *ret)
{
    char *end;
    long long v;

    if (!text || !(isdigit((unsigned char)*text) ||
                   ((*text == '-' || *text == '+') && isdigit((unsigned char)text[1]))))
        return -EINVAL;
    errno = 0;
    v = strtoll(text, &end, 10);
    if (*end)
        return -EINVAL;
    if (errno)
        return -ERANGE;
    *ret = v;
    return 0;
}

int nm_parse_u64(const char *text, uint64_t *ret)
{
    char *end;
    unsigned long long v;

    if (!text || !isdigit((unsigned char)*text))
        return -EINVAL;
    errno = 0;
    v = strtoull(text, &end, 10);
    if (*end)
        return -EINVAL;
    if (errno)
        return -ERANGE;
    *ret = v;
    return 0;
}

int nm_parse_f64(const char *text, double *ret)
{
    char *end;
    double v;

    if (!text || !*text || isspace((unsigned char)*text) || strpbrk(text, "xXnN"))
        return -EINVAL;
    errno = 0;
    v = strtod(text, &end);
    if (*end)
        return -EINVAL;
    if (errno && fabs(v) > 1)
        return -ERANGE;
    *ret = v;
    return 0;
}

size_t nm_utf8_next(const char *text, size_t length, uint32_t *ret)
{
    const unsigned char *p = (const unsigned char *)text;
    static const uint32_t least[] = { 0, 0, 0x80, 0x800, 0x10000 };
    size_t len;
    uint32_t cp;

    if (!length)
        return 0;
    if (p[0] < 0x80) {
        *ret = p[0];
        return 1;
    }
    len = p[0] >= 0xf0 && p[0] < 0xf8 ? 4 : p[0] >= 0xe0 ? 3 : p[0] >= 0xc2 ? 2 : 0;
    if (p[0] >= 0xf8 || !len || length < len)
        return 0;
    cp = p[0] & (0xffu >> (len + 1));
    for (size_t i = 1; i < len; i++) {
        if ((p[i] & 0xc0) != 0x80)
            return 0;
        cp = cp << 6 | (p[i] & 0x3fu);
    }
    if (cp < least[len] || cp > 0x10ffff || (cp >= 0xd800 && cp < 0xe000))
        return 0;
    *ret = cp;
    return len;
}

size_t nm_utf8_put(char out[4], uint32_t cp)
{
    if (cp > 0x10ffff || (cp >= 0xd800 && cp < 0xe000))
        cp = 0xfffd;
    if (cp < 0x80) {
        out[0] = (char)cp;
        return 1;
    }
    if (cp < 0x800) {
        out[0] = (char)(0xc0 | cp >> 6);
        out[1] = (char)(0x80 | (cp & 0x3f));
        return 2;
    }
    if (cp < 0x10000) {
        out[0] = (char)(0xe0 | cp >> 12);
        out[1] = (char)(0x80 | (cp >> 6 & 0x3f));
        out[2] = (char)(0x80 | (cp & 0x3f));
        return 3;
    }
    out[0] = (char)(0xf0 | cp >> 18);
    out[1] = (char)(0x80 | (cp >> 12 & 0x3f));
    out[2] = (char)(0x80 | (cp >> 6 & 0x3f));
    out[3] = (char)(0x80 | (cp & 0x3f));
    return 4;
}

bool nm_utf8_valid(const char *text, size_t length)
{
    uint32_t cp;

    while (length) {
        size_t k = nm_utf8_next(text, length, &cp);
        if (!k)
            return false;
        text += k;
        length -= k;
    }
    return true;
}

bool nm_is_uuid(const char *text)
{
    for (int i = 0; i < NM_UUID_LEN; i++) {
        bool dash = i == 8 || i == 13 || i == 18 || i == 23;
        if (dash ? text[i] != '-' : !isxdigit((unsigned char)text[i]))
            return false;
    }
    return text[NM_UUID_LEN] == '\0';
}

/* ---- quoting as in Go -------------------------------------------------------------- */
void nm_buf_quote(struct nm_buf *out, const char *text, size_t length, bool ascii)
{
    static const char from[] = "\a\b\f\n\r\t\v\\\"", to[] = "abfnrtv\\\"";
    const char *p;
    uint32_t c;

    nm_buf_putc(out, '"');
    for (size_t i = 0, k; i < length; i += k) {
        k = nm_utf8_next(text + i, length - i, &c);
        if (k == 0) {
            nm_buf_printf(out, "\\x%02x", (uint8_t)text[i]);
            k = 1;
        } else if (c && c < 0x80 && (p = strchr(from, (int)c))) {
            nm_buf_putc(out, '\\');
            nm_buf_putc(out, to[p - from]);
        } else if (c < ' ' || c == 0x7f) {
            nm_buf_printf(out, "\\x%02x", c);
        } else if ((ascii && c >= 0x80) || (c >= 0x80 && c < 0xa1) || c == 0xad ||
                   c == 0xfeff || (c >= 0x2000 && c <= 0x200f) ||
                   (c >= 0x2028 && c <= 0x202f)) {
            nm_buf_printf(out, c > 0xffff ? "\\U%08x" : "\\u%04x", c);
        } else {
            nm_buf_put(out, text + i, k);
        }
    }
    nm_buf_putc(out, '"');
}

void nm_buf_expand(struct nm_buf *out, const char *text, nm_value_of *value_of,
                   const void *arg)
{
    while (*text) {
        /* The search ends at the next "{", so that "${${${..." takes linear time. */
        const char *end =
            nm_has_prefix(text, "${") ? text + 2 + strcspn(text + 2, "{}") : "";
        char *name = *end == '}' ? strndup(text + 2, (size_t)(end - text - 2)) : NULL;
        const char *value = name ? value_of(arg, name) : NULL;

        if (value) {
            nm_buf_puts(out, value);
            text = end + 1;
        } else {
            nm_buf_putc(out, *text++);
        }
        free(name);
    }
}

const char *nm_quoted(struct nm_arena *arena, const char *text)
{
    struct nm_buf buffer = { 0 };
    const char *out;

    text = nm_s(text);
    nm_buf_quote(&buffer, text, strlen(text), false);
    out = nm_arena_strn(arena, (const char *)buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return out;
}
