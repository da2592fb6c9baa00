/* SPDX-License-Identifier: Apache-2.0 */
/* Splits the text of a Sentinel policy into tokens. */
#include <ctype.h>
#include <errno.h>
#include <stdio.h>

#include "internal.h"

static void lexer_skip_newline(struct lexer *l)
{
    l->line++;
    l->line_start = l->at;
    l->token.first = true;
}

static void lexer_skip_comment(struct lexer *l)
{
    uint32_t line = l->line, column = (uint32_t)(l->at - l->line_start) + 1;

    for (l->at += 2; l->at < l->end; l->at++) {
        if (*l->at == '\n') {
            l->at++;
            lexer_skip_newline(l);
            l->at--;
        } else if (*l->at == '*' && l->at + 1 < l->end && l->at[1] == '/') {
            l->at += 2;
            return;
        }
    }
    run_fail_at(l->run, line, column, "the comment is not closed: add */");
}

static void lexer_skip_space(struct lexer *l)
{
    while (l->at < l->end) {
        char c = *l->at, next = l->at + 1 < l->end ? l->at[1] : '\0';

        if (c == '\n') {
            l->at++;
            lexer_skip_newline(l);
        } else if (isspace((unsigned char)c)) {
            l->at++;
        } else if (c == '#' || (c == '/' && next == '/')) {
            while (l->at < l->end && *l->at != '\n')
                l->at++;
        } else if (c == '/' && next == '*') {
            lexer_skip_comment(l);
        } else {
            return;
        }
    }
}

/* ---- strings ----------------------------------------------------------------------- */
static size_t character_encode(char *to, unsigned long c)
{
    if (c < 0x80) {
        to[0] = (char)c;
        return 1;
    }
    if (c < 0x800) {
        to[0] = (char)(0xc0 | c >> 6);
        to[1] = (char)(0x80 | (c & 0x3f));
        return 2;
    }
    if (c < 0x10000) {
        to[0] = (char)(0xe0 | c >> 12);
        to[1] = (char)(0x80 | (c >> 6 & 0x3f));
        to[2] = (char)(0x80 | (c & 0x3f));
        return 3;
    }
    to[0] = (char)(0xf0 | c >> 18);
    to[1] = (char)(0x80 | (c >> 12 & 0x3f));
    to[2] = (char)(0x80 | (c >> 6 & 0x3f));
    to[3] = (char)(0x80 | (c & 0x3f));
    return 4;
}

/* Decodes \x41, \u0041, \U00000041 and \101. l->at is at the letter or the first digit.
 */
static size_t lexer_read_number_escape(struct lexer *l, char *to)
{
    char c = *l->at;
    int digits = c == 'x' ? 2 : c == 'u' ? 4 : c == 'U' ? 8 : 3, base = 16;
    unsigned long v = 0;

    if (digits == 3)
        base = 8;
    else
        l->at++;
    for (int i = 0; i < digits; i++, l->at++) {
        int d = l->at < l->end && isxdigit((unsigned char)*l->at)
                    ? (isdigit((unsigned char)*l->at) ? *l->at - '0'
                                                      : tolower(*l->at) - 'a' + 10)
                    : 99;

        if (d >= base)
            run_fail_at(l->run, l->line, (uint32_t)(l->at - l->line_start) + 1,
                        "\\%c needs %d digits", c, digits);
        v = v * (unsigned long)base + (unsigned long)d;
    }
    if (c == 'u' || c == 'U') {
        if (v > 0x10ffff || (v >= 0xd800 && v < 0xe000))
            run_fail_at(l->run, l->line, (uint32_t)(l->at - l->line_start),
                        "the \\%c escape is not a valid Unicode code point", c);
        return character_encode(to, v);
    }
    *to = (char)v;
    return 1;
}

static size_t lexer_read_escape(struct lexer *l, char *to)
{
    static const char letters[] = "abfnrtv\\\"'", values[] = "\a\b\f\n\r\t\v\\\"'";
    const char *found = l->at < l->end && *l->at ? strchr(letters, *l->at) : NULL;

    if (found) {
        *to = values[found - letters];
        l->at++;
        return 1;
    }
    if (l->at < l->end && *l->at && strchr("xuU01234567", *l->at))
        return lexer_read_number_escape(l, to);
    run_fail_at(l->run, l->line, (uint32_t)(l->at - l->line_start),
                "unknown escape sequence: write \\\\ for a backslash");
}

static void lexer_read_string(struct lexer *l)
{
    const char *close = l->at + 1;
    size_t n = 0;
    char *to;

    while (close < l->end && *close != '"' && *close != '\n')
        close += *close == '\\' && close + 1 < l->end ? 2 : 1;
    if (close >= l->end || *close != '"')
        run_fail_at(l->run, l->token.line, l->token.column,
                    "the string has no closing quotation mark");
    to = run_alloc(l->run, (size_t)(close - l->at) * 4 + 4);
    for (l->at++; l->at < close;) {
        if (*l->at == '\\') {
            l->at++;
            n += lexer_read_escape(l, to + n);
        } else {
            to[n++] = *l->at++;
        }
    }
    l->at = close + 1;
    l->token.type = T_STRING;
    l->token.value = run_string(l->run, to, n);
}

/* ---- tokens ------------------------------------------------------------------------ */
static void lexer_read_number(struct lexer *l)
{
    const char *p = l->at;
    bool is_float = false;
    char text[64], *end;

    while (p < l->end && (isalnum((unsigned char)*p) || *p == '.' ||
                          ((*p == '+' || *p == '-') && strchr("eE", p[-1]) &&
                           !(l->at[0] == '0' && strchr("xX", l->at[1]))))) {
        is_float = is_float || *p == '.';
        p++;
    }
    if ((size_t)(p - l->at) >= sizeof text)
        run_fail_at(l->run, l->token.line, l->token.column, "the number is too long");
    memcpy(text, l->at, (size_t)(p - l->at));
    text[p - l->at] = '\0';
    if (!is_float && strncasecmp(text, "0x", 2) != 0)
        is_float = strpbrk(text, "eE") != NULL;
    errno = 0;
    if (is_float) {
        l->token.type = T_FLOAT;
        l->token.value = (struct value){ FLOAT, { .f = strtod(text, &end) } };
    } else {
        l->token.type = T_INT;
        l->token.value = (struct value){ INT, { .i = strtoll(text, &end, 0) } };
    }
    if (*end || errno)
        run_fail_at(l->run, l->token.line, l->token.column, "'%s' is not a number", text);
    l->at = p;
}

static void lexer_read_sign(struct lexer *l)
{
    static const char *const all[] = {
        "==", "!=", "<=", ">=", "+=", "-=", "*=", "/=", "%=", "<", ">", "=", "+", "-",
        "*",  "/",  "%",  "!",  "(",  ")",  "[",  "]",  "{",  "}", ",", ":", ".", ";"
    };

    l->token.type = T_SIGN;
    for (size_t i = 0; i < COUNT_OF(all); i++) {
        size_t n = strlen(all[i]);

        if ((size_t)(l->end - l->at) >= n && !memcmp(l->at, all[i], n)) {
            memcpy(l->token.sign, all[i], n + 1);
            l->at += n;
            return;
        }
    }
    run_fail_at(l->run, l->token.line, l->token.column, "unexpected character '%c'",
                isprint((unsigned char)*l->at) ? *l->at : '?');
}

static bool is_letter(char c)
{
    return isalpha((unsigned char)c) || c == '_' || (unsigned char)c >= 0x80;
}

void lexer_next(struct lexer *l)
{
    const char *before = l->at;

    run_step(l->run, NULL, 1);
    l->token = (struct token){ .before = before, .first = l->at == l->run->policy->text };
    lexer_skip_space(l);
    l->token.start = l->at;
    l->token.line = l->line;
    l->token.column = (uint32_t)(l->at - l->line_start) + 1;
    if (l->at >= l->end) {
        l->token.type = T_END;
        l->token.first = true;
    } else if (is_letter(*l->at)) {
        while (l->at < l->end && (is_letter(*l->at) || isdigit((unsigned char)*l->at)))
            l->at++;
        l->token.type = T_WORD;
    } else if (isdigit((unsigned char)*l->at)) {
        lexer_read_number(l);
    } else if (*l->at == '"') {
        lexer_read_string(l);
    } else {
        lexer_read_sign(l);
    }
    l->token.end = l->at;
}

void lexer_start(struct lexer *l, struct run *r)
{
    const char *text = r->policy->text;

    *l = (struct lexer){
        .run = r, .at = text, .end = text + r->policy->n, .line_start = text, .line = 1
    };
    lexer_next(l);
}

/* ---- the parser's view ------------------------------------------------------------- */
bool token_is(const struct lexer *l, const char *text)
{
    const struct token *t = &l->token;
    size_t n = strlen(text);

    return (t->type == T_WORD || t->type == T_SIGN) && (size_t)(t->end - t->start) == n &&
           !memcmp(t->start, text, n);
}

bool lexer_accept(struct lexer *l, const char *text)
{
    if (!token_is(l, text))
        return false;
    lexer_next(l);
    return true;
}

void lexer_fail(const struct lexer *l, const char *expected)
{
    const struct token *t = &l->token;

    if (t->type == T_END)
        run_fail_at(l->run, t->line, t->column, "%s is expected at the end of the policy",
                    expected);
    run_fail_at(l->run, t->line, t->column, "%s is expected before '%.*s'", expected,
                (int)(t->end - t->start > 40 ? 40 : t->end - t->start), t->start);
}

void lexer_expect(struct lexer *l, const char *text, const char *after)
{
    char expected[100];

    if (lexer_accept(l, text))
        return;
    snprintf(expected, sizeof expected, "'%s' %s", text, after);
    lexer_fail(l, expected);
}

const char *lexer_read_name(struct lexer *l, const char *what)
{
    const char *name;

    if (l->token.type != T_WORD)
        lexer_fail(l, what);
    name = run_text(l->run, l->token.start, (size_t)(l->token.end - l->token.start))->s;
    lexer_next(l);
    return name;
}
