/* SPDX-License-Identifier: Apache-2.0 */
/* Reads JSON text token by token (json_text.h), and parses JSON into free-form values
 * (struct nm_value). */
#include "model/codec/json_text.h"
#include "model/codec/decode.h"

#include <ctype.h>

void json_skip_space(struct json_in *j)
{
    while (j->p < j->end &&
           (*j->p == ' ' || *j->p == '\n' || *j->p == '\t' || *j->p == '\r'))
        j->p++;
}

/* Fails with "invalid character" for the byte at j->p. As in Go, the message shows the
 * byte as the Unicode character with the same number. */
static int json_fail_byte(struct json_in *j, const char *where)
{
    unsigned char c = (unsigned char)*j->p;
    char text[16];

    if (c == '\n' || c == '\r' || c == '\t')
        snprintf(text, sizeof text, "\\%c", c == '\n' ? 'n' : c == '\r' ? 'r' : 't');
    else if (c > 0xa0 && c != 0xad)
        text[nm_utf8_put(text, c)] = 0;
    else
        snprintf(text, sizeof text, c < 0x80 ? "\\x%02x" : "\\u%04x", c);
    return nm_fail(j->e, -EINVAL, "invalid character '%s' %s", text, where);
}

int json_fail_syntax(struct json_in *j, const char *where)
{
    if (j->p >= j->end)
        return nm_fail(j->e, -EINVAL,
                       j->whole ? "unexpected end of JSON input" : "unexpected EOF");
    if (*j->p == '\'' || *j->p == '\\')
        return nm_fail(j->e, -EINVAL, "invalid character '\\%c' %s", *j->p, where);
    if ((unsigned char)*j->p < 0x20 || (unsigned char)*j->p >= 0x7f)
        return json_fail_byte(j, where);
    return nm_fail(j->e, -EINVAL, "invalid character '%c' %s", *j->p, where);
}

static int json_enter(struct json_in *j)
{
    if (++j->depth > NM_DEPTH_MAX)
        return nm_fail(j->e, -EINVAL, "JSON is nested deeper than %d levels",
                       NM_DEPTH_MAX);
    return 0;
}

static int json_read_hex4(struct json_in *j, uint32_t *ret)
{
    *ret = 0;
    if (j->end - j->p < 4)
        return nm_fail(j->e, -EINVAL, "unexpected EOF");
    for (int i = 0; i < 4; i++) {
        int c = tolower((unsigned char)*j->p);
        if (!isxdigit(c))
            return json_fail_syntax(j, "in \\u hexadecimal character escape");
        *ret = *ret << 4 | (uint32_t)(isdigit(c) ? c - '0' : c - 'a' + 10);
        j->p++;
    }
    return 0;
}

static int json_read_escape(struct json_in *j, struct nm_buf *b)
{
    static const char from[] = "\"\\/bfnrt", to[] = "\"\\/\b\f\n\r\t";
    uint32_t cp, low;
    const char *at;
    char utf8[4];

    if (j->p >= j->end)
        return json_fail_syntax(j, "");
    if (*j->p == 'u') {
        j->p++;
        if (json_read_hex4(j, &cp) < 0)
            return j->e ? j->e->code : -EINVAL;
        if (cp >= 0xd800 && cp < 0xdc00 && j->end - j->p >= 6 && j->p[0] == '\\' &&
            j->p[1] == 'u') {
            const char *back = j->p;
            j->p += 2;
            if (json_read_hex4(j, &low) < 0)
                return j->e ? j->e->code : -EINVAL;
            if (low >= 0xdc00 && low < 0xe000)
                cp = 0x10000 + ((cp - 0xd800) << 10) + (low - 0xdc00);
            else
                j->p = back;
        }
        nm_buf_put(b, utf8, nm_utf8_put(utf8, cp));
        return 0;
    }
    at = strchr(from, *j->p);
    if (!at || !*j->p)
        return json_fail_syntax(j, "in string escape code");
    nm_buf_putc(b, to[at - from]);
    j->p++;
    return 0;
}

/* Reads the string at p, which is its opening quote, into the arena. */
int json_read_string(struct json_in *j, const char **ret, size_t *ret_n)
{
    const char *from = ++j->p;
    struct nm_buf b = { 0 };
    int r = 0;

    while (j->p < j->end && *j->p != '"' && *j->p != '\\' && (unsigned char)*j->p >= 0x20)
        j->p++;
    if (j->p < j->end && *j->p == '"') { /* usual case: no escapes */
        *ret_n = (size_t)(j->p - from);
        *ret = j->skipping ? "" : nm_arena_strn(j->a, from, *ret_n);
        j->p++;
        return 0;
    }
    nm_buf_put(&b, from, (size_t)(j->p - from));
    while (r == 0 && j->p < j->end && *j->p != '"') {
        if (*j->p == '\\') {
            j->p++;
            r = json_read_escape(j, &b);
        } else if ((unsigned char)*j->p < 0x20) {
            r = json_fail_syntax(j, "in string literal");
        } else {
            nm_buf_putc(&b, *j->p++);
        }
    }
    if (r == 0 && j->p >= j->end)
        r = nm_fail(j->e, -EINVAL, "unexpected EOF");
    if (r == 0) {
        j->p++;
        *ret_n = b.n;
        *ret = j->skipping ? "" : nm_arena_strn(j->a, (const char *)b.p, b.n);
    }
    nm_buf_done(&b);
    return r;
}

int json_read_literal(struct json_in *j, const char *word)
{
    size_t n = strlen(word);

    for (size_t i = 0; i < n; i++, j->p++)
        if (j->p >= j->end || *j->p != word[i])
            return json_fail_syntax(
                j,
                nm_arena_printf(j->a, "in literal %s (expecting '%c')", word, word[i]));
    return 0;
}

/* Reads the number at p as text. *ret_int: it has neither fraction nor exponent. */
int json_read_number(struct json_in *j, char text[64], bool *ret_int)
{
    const char *from = j->p;
    size_t n;

    *ret_int = true;
    if (j->p < j->end && *j->p == '-')
        j->p++;
    if (j->p >= j->end || !isdigit((unsigned char)*j->p))
        return json_fail_syntax(j, from == j->p ? "looking for beginning of value"
                                                : "in numeric literal");
    if (*j->p == '0')
        j->p++;
    else
        while (j->p < j->end && isdigit((unsigned char)*j->p))
            j->p++;
    if (j->p < j->end && *j->p == '.') {
        *ret_int = false;
        j->p++;
        if (j->p >= j->end || !isdigit((unsigned char)*j->p))
            return json_fail_syntax(j, "after decimal point in numeric literal");
        while (j->p < j->end && isdigit((unsigned char)*j->p))
            j->p++;
    }
    if (j->p < j->end && (*j->p == 'e' || *j->p == 'E')) {
        *ret_int = false;
        j->p++;
        if (j->p < j->end && (*j->p == '+' || *j->p == '-'))
            j->p++;
        if (j->p >= j->end || !isdigit((unsigned char)*j->p))
            return json_fail_syntax(j, "in exponent of numeric literal");
        while (j->p < j->end && isdigit((unsigned char)*j->p))
            j->p++;
    }
    n = (size_t)(j->p - from);
    if (n > 63)
        return nm_fail(j->e, -EINVAL, "number is longer than 63 characters");
    memcpy(text, from, n);
    text[n] = '\0';
    return 0;
}

/* ---- memory limit ------------------------------------------------------------------ */
int nm_decode_too_large(struct nm_error *e, const char *format, size_t size)
{
    return nm_fail_http(e, 413,
                        "%s: the %zu bytes of this message would take more than %zu MiB "
                        "of memory: send fewer list elements at once",
                        format, size, nm_decode_memory_max(size) >> 20);
}

struct json_in json_in_new(const char *text, size_t n, struct nm_arena *a,
                           struct nm_error *e)
{
    return (struct json_in){ .p = text,
                             .end = text + n,
                             .a = a,
                             .e = e,
                             .size = n,
                             .memory_max = nm_arena_size(a) + nm_decode_memory_max(n) };
}

/* Checks the memory limit. Called after each element of a list or map. */
static int json_check_memory(const struct json_in *j)
{
    return nm_arena_size(j->a) <= j->memory_max
               ? 0
               : nm_decode_too_large(j->e, "JSON", j->size);
}

/* ---- lists and maps: one call per element ------------------------------------------ */
int json_each_item(struct json_in *j, json_element *fn, void *arg)
{
    size_t n = 0;
    int r = json_enter(j);

    j->p++;
    json_skip_space(j);
    if (r == 0 && j->p < j->end && *j->p == ']') {
        j->p++;
        j->depth--;
        return 0;
    }
    while (r == 0) {
        if (++n > NM_MEMBERS_MAX)
            return nm_fail(j->e, -EINVAL, "a list has more than %u members",
                           NM_MEMBERS_MAX);
        r = fn(j, arg, NULL);
        if (r == 0)
            r = json_check_memory(j);
        json_skip_space(j);
        if (r == 0 && j->p < j->end && *j->p == ',') {
            j->p++;
            json_skip_space(j);
            continue;
        }
        if (r == 0 && j->p < j->end && *j->p == ']') {
            j->p++;
            break;
        }
        if (r == 0)
            r = json_fail_syntax(j, "after array element");
    }
    j->depth--;
    return r;
}

int json_each_member(struct json_in *j, json_element *fn, void *arg)
{
    size_t n = 0, len;
    int r = json_enter(j);

    j->p++;
    json_skip_space(j);
    if (r == 0 && j->p < j->end && *j->p == '}') {
        j->p++;
        j->depth--;
        return 0;
    }
    while (r == 0) {
        const char *key = "";
        if (++n > NM_MEMBERS_MAX)
            return nm_fail(j->e, -EINVAL, "an object has more than %u members",
                           NM_MEMBERS_MAX);
        if (j->p >= j->end || *j->p != '"')
            return json_fail_syntax(j, "looking for beginning of object key string");
        r = json_read_string(j, &key, &len);
        json_skip_space(j);
        if (r == 0 && (j->p >= j->end || *j->p != ':'))
            return json_fail_syntax(j, "after object key");
        j->p++;
        json_skip_space(j);
        if (r == 0)
            r = fn(j, arg, key);
        if (r == 0)
            r = json_check_memory(j);
        json_skip_space(j);
        if (r == 0 && j->p < j->end && *j->p == ',') {
            j->p++;
            json_skip_space(j);
            continue;
        }
        if (r == 0 && j->p < j->end && *j->p == '}') {
            j->p++;
            break;
        }
        if (r == 0)
            r = json_fail_syntax(j, "after object key:value pair");
    }
    j->depth--;
    return r;
}

static int json_skip_next(struct json_in *j);

static int json_skip_element(struct json_in *j, void *arg, const char *key)
{
    (void)arg;
    (void)key;
    return json_skip_next(j);
}

int json_skip_value(struct json_in *j)
{
    bool was = j->skipping;
    int r;

    j->skipping = true;
    r = json_skip_next(j);
    j->skipping = was;
    return r;
}

static int json_skip_next(struct json_in *j)
{
    const char *s;
    char text[64];
    size_t n;
    bool whole;

    json_skip_space(j);
    if (j->p >= j->end)
        return json_fail_syntax(j, "");
    switch (*j->p) {
    case '{':
        return json_each_member(j, json_skip_element, NULL);
    case '[':
        return json_each_item(j, json_skip_element, NULL);
    case '"':
        return json_read_string(j, &s, &n);
    case 't':
        return json_read_literal(j, "true");
    case 'f':
        return json_read_literal(j, "false");
    case 'n':
        return json_read_literal(j, "null");
    default:
        return json_read_number(j, text, &whole);
    }
}

/* ---- values of any type ------------------------------------------------------------ */

static int json_read_value_item(struct json_in *j, void *arg, const char *key)
{
    struct nm_value *parent = arg, *v = NULL;
    int r = json_read_value(j, &v);

    if (r == 0 && key)
        nm_value_put(j->a, parent, key, v);
    else if (r == 0)
        nm_value_add(j->a, parent, v);
    return r;
}

int json_read_value(struct json_in *j, struct nm_value **ret)
{
    const char *s;
    char text[64];
    int64_t i;
    size_t n;
    bool whole;
    int r;

    json_skip_space(j);
    if (j->p >= j->end)
        return json_fail_syntax(j, "");
    switch (*j->p) {
    case '{':
        *ret = nm_value_map(j->a);
        return json_each_member(j, json_read_value_item, *ret);
    case '[':
        *ret = nm_value_list(j->a);
        return json_each_item(j, json_read_value_item, *ret);
    case '"':
        r = json_read_string(j, &s, &n);
        if (r == 0)
            *ret = nm_value_strn(j->a, s, n);
        return r;
    case 't':
        *ret = nm_value_bool(j->a, true);
        return json_read_literal(j, "true");
    case 'f':
        *ret = nm_value_bool(j->a, false);
        return json_read_literal(j, "false");
    case 'n':
        *ret = nm_value_null(j->a);
        return json_read_literal(j, "null");
    default:
        r = json_read_number(j, text, &whole);
        if (r == 0)
            *ret = whole && nm_parse_i64(text, &i) == 0
                       ? nm_value_int(j->a, i)
                       : nm_value_float(j->a, strtod(text, NULL));
        return r;
    }
}

int nm_value_from_json(struct nm_arena *a, const char *text, size_t n,
                       struct nm_value **ret, struct nm_error *reterr)
{
    struct json_in j = json_in_new(text, n, a, reterr);

    return json_read_value(&j, ret);
}

int nm_value_from_json_text(struct nm_arena *a, const char *text, size_t n,
                            struct nm_value **ret, struct nm_error *reterr)
{
    struct json_in j = json_in_new(text, n, a, reterr);
    int r;

    j.whole = true;
    r = json_read_value(&j, ret);
    if (r < 0)
        return r;
    json_skip_space(&j);
    return j.p < j.end ? json_fail_syntax(&j, "after top-level value") : 0;
}
