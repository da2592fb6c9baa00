/* SPDX-License-Identifier: Apache-2.0 */
/* Translates a pattern from RE2's syntax to PCRE2's.
 *
 * Rejects with RE2's messages what RE2 does not support: back-references, look-around,
 * possessive repetition, more than 1000 repetitions. Rewrites what PCRE2 would interpret
 * differently: a repeated anchor, "[:alpha:]" outside a class, a single brace. */
#include <ctype.h>

#include "base/text/re2.h"

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

enum { REPEAT_MAX = 1000, DEPTH_MAX = 1000 };

struct re2_reader {
    const char *whole, *s;
    struct nm_buf *out;
    /* `fault` is the error message; it quotes n bytes of the pattern, starting at `at` */
    const char *fault, *at;
    size_t n;
    bool operand;         /* the preceding expression can be repeated */
    const char *repeated; /* start of the previous repetition operator, or NULL */
    int depth;
    long times[DEPTH_MAX + 1]; /* highest repeat count inside each open group */
    long last;                 /* highest repeat count inside the preceding expression */
    bool names_case;           /* the flag "i" has occurred */
    int64_t folded;            /* characters in the ranges that follow this flag */
};

static bool re2_fail(struct re2_reader *reader, const char *fault, const char *from,
                     const char *to)
{
    reader->fault = fault;
    reader->at = from;
    reader->n = (size_t)(to - from);
    return false;
}

static const char *re2_next_char(const char *text)
{
    uint32_t cp;
    size_t n = *text ? nm_utf8_next(text, strnlen(text, 4), &cp) : 0;

    return text + (n ? n : *text != 0);
}

/* ---- escapes and classes ----------------------------------------------------------- */
static int re2_hex_digit(char c)
{
    return isdigit((uint8_t)c) ? c - '0' : c % 32 + 9;
}

static const char *re2_parse_hex(const char *text, uint32_t *ret)
{
    const char *p = text;

    *ret = 0;
    if (*text != '{') {
        if (!isxdigit((uint8_t)text[0]) || !isxdigit((uint8_t)text[1]))
            return NULL;
        *ret = (uint32_t)(re2_hex_digit(text[0]) << 4 | re2_hex_digit(text[1]));
        return text + 2;
    }
    for (p++; isxdigit((uint8_t)*p) && *ret <= 0x10ffff; p++)
        *ret = *ret << 4 | (uint32_t)re2_hex_digit(*p);
    return *p == '}' && p > text + 1 && *ret <= 0x10ffff ? p + 1 : NULL;
}

/* Returns the end of the part of an invalid "\x..." that RE2 quotes in its message. */
static const char *re2_find_hex_fault(const char *text)
{
    unsigned long value = 0;
    const char *p = text;

    if (*text != '{')
        return re2_next_char(re2_next_char(text));
    for (p++; isxdigit((uint8_t)*p); p++) {
        value = value << 4 | (unsigned long)re2_hex_digit(*p);
        if (value > 0x10ffff)
            break;
    }
    return re2_next_char(p);
}

/* Reads an escaped character and writes it as its code. reader->s is at the backslash. */
static bool re2_read_escape(struct re2_reader *reader, uint32_t *ret)
{
    static const char letters[] = "afnrtv", codes[] = "\a\f\n\r\t\v";
    const char *text = reader->s, *p = text + 2;

    *ret = (uint8_t)text[1];
    if (!text[1])
        return re2_fail(reader, "trailing backslash at end of expression", text, text);
    if (text[1] == 'x') {
        p = re2_parse_hex(text + 2, ret);
        if (!p)
            return re2_fail(reader, "invalid escape sequence", text,
                            re2_find_hex_fault(text + 2));
    } else if (text[1] == '0' ||
               (text[1] >= '1' && text[1] <= '7' && text[2] >= '0' && text[2] <= '7')) {
        for (*ret = (uint32_t)(text[1] - '0'); p < text + 4 && *p >= '0' && *p <= '7';
             p++)
            *ret = *ret << 3 | (uint32_t)(*p - '0');
    } else if (strchr(letters, text[1])) {
        *ret = (uint8_t)codes[strchr(letters, text[1]) - letters];
    } else if ((text[1] & 0x80) || isalnum((uint8_t)text[1])) {
        return re2_fail(reader, "invalid escape sequence", text, re2_next_char(text + 1));
    }
    nm_buf_printf(reader->out, "\\x{%x}", *ret);
    reader->s = p;
    return true;
}

/* Returns true if PCRE2 knows the name in "\p{Greek}". */
static bool re2_class_is_known(const char *text, size_t length)
{
    int err;
    PCRE2_SIZE at;
    pcre2_code *code =
        pcre2_compile((PCRE2_SPTR)text, length, PCRE2_UTF, &err, &at, NULL);

    pcre2_code_free(code);
    return code != NULL;
}

/* Reads a class like "\d" or "\p{Greek}". Returns 1 if there is one, 0 if there is none,
 * -1 on failure. */
static int re2_read_perl_class(struct re2_reader *reader, bool in_class)
{
    const char *text = reader->s, *end;

    if (*text != '\\' || !text[1])
        return 0;
    if (strchr("dDsSwW", text[1])) {
        reader->s = text + 2;
        if (text[1] == 's' || text[1] == 'S') /* only PCRE2 counts \v as a space */
            nm_buf_printf(reader->out, in_class ? "%s" : "[%s]",
                          text[1] == 's' ? "\\t\\n\\f\\r\\x20" : "\\S\\x0b");
        else
            nm_buf_put(reader->out, text, 2);
        return 1;
    }
    if ((text[1] != 'p' && text[1] != 'P') || !text[2])
        return 0;
    end = text[2] == '{' ? strchr(text, '}') : text + 2;
    if (!end) {
        re2_fail(reader, "invalid character class range", text, text + strlen(text));
        return -1;
    }
    reader->s = re2_next_char(end);
    if (!re2_class_is_known(text, (size_t)(reader->s - text))) {
        re2_fail(reader, "invalid character class range", text, reader->s);
        return -1;
    }
    nm_buf_put(reader->out, text, (size_t)(reader->s - text));
    return 1;
}

/* Reads "[:alpha:]" inside a class. The return value is as for re2_read_perl_class(). */
static int re2_read_posix_class(struct re2_reader *reader)
{
    static const char names[] = " alnum alpha ascii blank cntrl digit graph lower print "
                                "punct space upper word xdigit ";
    const char *text = reader->s,
               *end = strncmp(text, "[:", 2) != 0 ? NULL : strstr(text + 2, ":]");
    char name[16];

    if (!end)
        return 0;
    text += 2 + (text[2] == '^');
    snprintf(name, sizeof name, " %.*s ", (int)NM_MIN(end - text, 12), text);
    if (!nm_find_text(names, name) || end == text) {
        re2_fail(reader, "invalid character class range", reader->s, end + 2);
        return -1;
    }
    nm_buf_put(reader->out, reader->s, (size_t)(end + 2 - reader->s));
    reader->s = end + 2;
    return 1;
}

/* Reads one character of a class. */
static bool re2_read_class_char(struct re2_reader *reader, const char *open,
                                uint32_t *ret)
{
    const char *text = reader->s;

    *ret = 0;
    if (!*text)
        return re2_fail(reader, "missing closing ]", open, text);
    if (*text == '\\')
        return re2_read_escape(reader, ret);
    reader->s = re2_next_char(text);
    nm_utf8_next(text, strnlen(text, 4), ret);
    if (ispunct((uint8_t)*text))
        nm_buf_putc(reader->out, '\\');
    nm_buf_put(reader->out, text, (size_t)(reader->s - text));
    return true;
}

static bool re2_read_class(struct re2_reader *reader)
{
    const char *open = reader->s++;

    reader->s += *reader->s == '^';
    nm_buf_put(reader->out, open, (size_t)(reader->s - open));
    for (bool first = true; *reader->s != ']' || first; first = false) {
        const char *from = reader->s;
        uint32_t low, high;
        int found = re2_read_posix_class(reader);

        found = found ? found : re2_read_perl_class(reader, true);
        if (found < 0)
            return false;
        if (found)
            continue;
        if (!re2_read_class_char(reader, open, &low))
            return false;
        if (reader->s[0] != '-' || !reader->s[1] || reader->s[1] == ']')
            continue;
        reader->s++;
        nm_buf_putc(reader->out, '-');
        if (!re2_read_class_char(reader, open, &high))
            return false;
        if (high < low)
            return re2_fail(reader, "invalid character class range", from, reader->s);
        if (reader->names_case)
            reader->folded += high - low;
    }
    reader->s++;
    nm_buf_putc(reader->out, ']');
    reader->operand = true;
    reader->last = 1;
    return true;
}

/* ---- groups ------------------------------------------------------------------------ */
static bool re2_open_group(struct re2_reader *reader)
{
    if (reader->depth >= DEPTH_MAX)
        return re2_fail(reader, "expression nests too deeply", reader->whole,
                        reader->whole + strlen(reader->whole));
    reader->times[++reader->depth] = 1;
    reader->operand = false;
    return true;
}

/* Reads the start of "(?P<name>", "(?i)" or "(?i-s:". */
static bool re2_read_perl_group(struct re2_reader *reader)
{
    const char *text = reader->s, *p = text + 2, *end;
    bool minus = false, flag = false;

    if (*p == '<' || (p[0] == 'P' && p[1] == '<')) {
        p += *p == '<' ? 1 : 2;
        end = strchr(p, '>');
        if (!end)
            return re2_fail(reader, "invalid named capture", text, text + strlen(text));
        for (reader->s = p; isalnum((uint8_t)*reader->s) || *reader->s == '_';
             reader->s++)
            ;
        if (reader->s != end || end == p)
            return re2_fail(reader, "invalid named capture", text, end + 1);
        reader->s = end + 1;
        return re2_open_group(reader);
    }
    for (; *p && (strchr("imsU", *p) || (*p == '-' && !minus)); p++) {
        flag = *p != '-';
        minus = minus || !flag;
        reader->names_case = reader->names_case || *p == 'i';
    }
    if ((*p != ':' && *p != ')') || (minus && !flag))
        return re2_fail(reader, "invalid or unsupported Perl syntax", text,
                        re2_next_char(p));
    reader->s = p + 1;
    return *p == ')' || re2_open_group(reader);
}

static void re2_record_repeats(struct re2_reader *reader)
{
    if (reader->operand)
        reader->times[reader->depth] = NM_MAX(reader->times[reader->depth], reader->last);
}

static bool re2_close_group(struct re2_reader *reader)
{
    if (!reader->depth)
        return re2_fail(reader, "unexpected )", reader->whole,
                        reader->whole + strlen(reader->whole));
    re2_record_repeats(reader);
    reader->last = reader->times[reader->depth--];
    reader->operand = true;
    reader->s++;
    return true;
}

/* ---- repetition -------------------------------------------------------------------- */
static const char *re2_parse_count(const char *text, long *ret)
{
    const char *p = text;

    if (!isdigit((uint8_t)*text) || (text[0] == '0' && isdigit((uint8_t)text[1])))
        return NULL;
    for (*ret = 0; isdigit((uint8_t)*p); p++)
        *ret = NM_MIN(*ret * 10 + (*p - '0'), REPEAT_MAX + 1L);
    return p;
}

/* Returns the end of "{2,5}", or NULL if the brace is an ordinary character. *most is -1
 * without an upper bound. */
static const char *re2_parse_counts(const char *text, long *least, long *most)
{
    const char *p = re2_parse_count(text + 1, least);

    if (!p)
        return NULL;
    *most = *least;
    if (*p == ',' && p[1] == '}') {
        *most = -1;
        p++;
    } else if (*p == ',') {
        p = re2_parse_count(p + 1, most);
    }
    return p && *p == '}' ? p + 1 : NULL;
}

static bool re2_read_repeat(struct re2_reader *reader, const char *before)
{
    const char *text = reader->s, *p = text + 1;
    long least = 0, most = 0;

    if (*text == '{') {
        p = re2_parse_counts(text, &least, &most);
        if (least > REPEAT_MAX || most > REPEAT_MAX || (most >= 0 && least > most))
            return re2_fail(reader, "invalid repeat count", text, p);
    }
    p += *p == '?';
    if (before)
        return re2_fail(reader, "invalid nested repetition operator", before, p);
    if (!reader->operand)
        return re2_fail(reader, "missing argument to repetition operator", text, p);
    reader->last *= NM_MAX(most < 0 ? least : most, 1);
    if (reader->last > REPEAT_MAX)
        return re2_fail(reader, "invalid repeat count", text, p);
    reader->repeated = text;
    reader->s = p;
    return true;
}

/* ---- patterns ---------------------------------------------------------------------- */
static bool re2_read_backslash(struct re2_reader *reader)
{
    const char *text = reader->s, *end;
    uint32_t code;
    int found;

    if (text[1] == 'Q') {
        end = strstr(text + 2, "\\E");
        reader->s = end ? end + 2 : text + strlen(text);
    } else if (text[1] && strchr("AbBz", text[1])) {
        reader->s = text + 2;
        nm_buf_printf(reader->out, "(?:%.2s)", text);
    } else {
        found = re2_read_perl_class(reader, false);
        if (found < 0 || (!found && !re2_read_escape(reader, &code)))
            return false;
    }
    reader->operand = true;
    reader->last = 1;
    return true;
}

static bool re2_read_piece(struct re2_reader *reader, const char *before)
{
    const char *text = reader->s;
    long least, most;

    switch (*text) {
    case '(':
        re2_record_repeats(reader);
        if (text[1] == '?')
            return re2_read_perl_group(reader);
        reader->s++;
        return re2_open_group(reader);
    case ')':
        return re2_close_group(reader);
    case '|':
        re2_record_repeats(reader);
        reader->operand = false;
        reader->s++;
        return true;
    case '*':
    case '+':
    case '?':
        return re2_read_repeat(reader, before);
    case '{':
        if (re2_parse_counts(text, &least, &most))
            return re2_read_repeat(reader, before);
        break;
    case '[':
        re2_record_repeats(reader);
        return re2_read_class(reader);
    case '\\':
        re2_record_repeats(reader);
        return re2_read_backslash(reader);
    default:
        break;
    }
    re2_record_repeats(reader);
    reader->s = re2_next_char(text);
    reader->operand = true;
    reader->last = 1;
    if (*text == '^' || *text == '$')
        nm_buf_printf(reader->out, "(?:%c)", *text);
    else if (*text == '{')
        nm_buf_puts(reader->out, "\\{");
    return true;
}

bool nm_re2_to_pcre2(const char *pattern, struct nm_buf *out, int64_t *ret_folded,
                     struct nm_error *reterr)
{
    struct re2_reader *reader = nm_alloc(sizeof *reader);
    bool ok = true;

    reader->whole = reader->s = pattern;
    reader->out = out;
    reader->times[0] = reader->last = 1;
    while (ok && *reader->s) {
        const char *before = reader->repeated, *from = reader->s;
        size_t written = out->n;

        reader->repeated = NULL;
        ok = re2_read_piece(reader, before);
        if (ok && out->n == written) /* nothing was rewritten: copy the piece unchanged */
            nm_buf_put(out, from, (size_t)(reader->s - from));
    }
    if (ok && reader->depth)
        ok = re2_fail(reader, "missing closing )", pattern, reader->s);
    if (!ok)
        nm_fail(reterr, -EINVAL, "error parsing regexp: %s: `%.*s`", reader->fault,
                (int)reader->n, reader->at);
    *ret_folded = reader->folded;
    free(reader);
    return ok;
}
