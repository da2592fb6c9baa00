/* SPDX-License-Identifier: Apache-2.0 */
/* Splits a template into tokens.
 *
 * Outside of delimiters everything is text. "{{- " and " -}}" remove the white space next
 * to them. A comment must be the only content between its delimiters. Inside of
 * delimiters, spaces separate arguments, so a sequence of spaces is a token. */
#include <ctype.h>

#include "tmpl/internal.h"

struct lexer {
    const char *text;
    size_t n, pos, start;
    const char *left, *right;
    size_t left_n, right_n;
    int line;       /* line of `start` */
    size_t counted; /* number of bytes whose newlines are counted in `line` */
    int parens;
    bool done;
    struct nm_arena *a;
    struct gt_token *tok;
    size_t tok_n, tok_cap;
};

static const struct {
    const char *word;
    enum gt_token_type type;
} words[] = {
    { "block", TOK_BLOCK },
    { "break", TOK_BREAK },
    { "continue", TOK_CONTINUE },
    { "define", TOK_DEFINE },
    { "else", TOK_ELSE },
    { "end", TOK_END },
    { "if", TOK_IF },
    { "nil", TOK_NIL },
    { "range", TOK_RANGE },
    { "template", TOK_TEMPLATE },
    { "with", TOK_WITH },
};

static bool char_is_space(int c)
{
    return c == ' ' || c == '\t' || c == '\r' || c == '\n';
}

/* Decodes the character at pos. Returns its length, 0 at the end of the text. An invalid
 * byte becomes U+FFFD. */
static size_t lexer_peek(const struct lexer *l, uint32_t *ret)
{
    size_t k;

    *ret = 0;
    if (l->pos >= l->n)
        return 0;
    k = nm_utf8_next(l->text + l->pos, l->n - l->pos, ret);
    if (k == 0) {
        *ret = 0xfffd;
        k = 1;
    }
    return k;
}

/* Returns true for letters and digits like Go's unicode package. Beyond ASCII this is an
 * approximation: all characters except the blocks for punctuation, spaces and symbols. */
static bool char_is_alphanumeric(uint32_t c)
{
    if (c < 0x80)
        return c == '_' || isalnum((int)c);
    if (c < 0xc0)
        return c == 0xaa || c == 0xb5 || c == 0xba;
    return c != 0xd7 && c != 0xf7 && !(c >= 0x2000 && c < 0x2c00) &&
           !(c >= 0x3000 && c < 0x3005) && c != 0xfffd && !(c >= 0x1f000 && c < 0x20000);
}

static bool lexer_is_at(const struct lexer *l, size_t pos, const char *s, size_t n)
{
    return pos <= l->n && l->n - pos >= n && memcmp(l->text + pos, s, n) == 0;
}

static void lexer_add_token(struct lexer *l, enum gt_token_type type, const char *s,
                            size_t n)
{
    for (; l->counted < l->start; l->counted++)
        l->line += l->text[l->counted] == '\n';
    if (l->tok_n == l->tok_cap) {
        l->tok_cap = l->tok_cap ? l->tok_cap * 2 : 32;
        l->tok = nm_realloc(l->tok, l->tok_cap, sizeof *l->tok);
    }
    l->tok[l->tok_n++] = (struct gt_token){ type, l->line, s, n, l->start };
}

static void lexer_emit(struct lexer *l, enum gt_token_type type)
{
    lexer_add_token(l, type, l->text + l->start, l->pos - l->start);
    l->start = l->pos;
}

NM_PRINTF(2, 3) static void lexer_fail(struct lexer *l, const char *fmt, ...)
{
    va_list ap;
    char *text;

    va_start(ap, fmt);
    if (vasprintf(&text, fmt, ap) < 0)
        abort();
    va_end(ap);
    lexer_add_token(l, TOK_ERROR, nm_arena_str(l->a, text), strlen(text));
    free(text);
    l->done = true;
}

/* ---- numbers and literals ---------------------------------------------------------- */

static bool lexer_accept(struct lexer *l, const char *set)
{
    if (l->pos < l->n && l->text[l->pos] && strchr(set, l->text[l->pos])) {
        l->pos++;
        return true;
    }
    return false;
}

static void lexer_accept_all(struct lexer *l, const char *set)
{
    while (lexer_accept(l, set))
        ;
}

static bool lexer_scan_number(struct lexer *l)
{
    static const char decimal[] = "0123456789_", hex[] = "0123456789abcdefABCDEF_";
    const char *digits = decimal;
    uint32_t c;
    size_t k;

    lexer_accept(l, "+-");
    if (lexer_accept(l, "0")) {
        if (lexer_accept(l, "xX"))
            digits = hex;
        else if (lexer_accept(l, "oO"))
            digits = "01234567_";
        else if (lexer_accept(l, "bB"))
            digits = "01_";
    }
    lexer_accept_all(l, digits);
    if (lexer_accept(l, "."))
        lexer_accept_all(l, digits);
    if ((digits == decimal && lexer_accept(l, "eE")) ||
        (digits == hex && lexer_accept(l, "pP"))) {
        lexer_accept(l, "+-");
        lexer_accept_all(l, decimal);
    }
    lexer_accept(l, "i");
    k = lexer_peek(l, &c);
    if (k && char_is_alphanumeric(c)) {
        l->pos += k;
        return false;
    }
    return true;
}

static void lexer_fail_number(struct lexer *l)
{
    struct nm_buf b = { 0 };

    nm_buf_quote(&b, l->text + l->start, l->pos - l->start, false);
    lexer_fail(l, "bad number syntax: %s", nm_buf_cstr(&b));
    nm_buf_done(&b);
}

static void lex_number(struct lexer *l)
{
    if (!lexer_scan_number(l)) {
        lexer_fail_number(l);
        return;
    }
    if (l->pos < l->n && (l->text[l->pos] == '+' || l->text[l->pos] == '-')) {
        if (!lexer_scan_number(l) || l->text[l->pos - 1] != 'i')
            lexer_fail_number(l);
        else
            lexer_emit(l, TOK_COMPLEX);
        return;
    }
    lexer_emit(l, TOK_NUMBER);
}

static void lex_quoted(struct lexer *l, char quote)
{
    for (l->pos++; l->pos < l->n; l->pos++) {
        char c = l->text[l->pos];

        if (c == quote) {
            l->pos++;
            lexer_emit(l, quote == '"'   ? TOK_STRING
                          : quote == '`' ? TOK_RAW
                                         : TOK_CHAR_CONST);
            return;
        }
        if (quote == '`')
            continue;
        if (c == '\n')
            break;
        if (c == '\\' && (++l->pos >= l->n || l->text[l->pos] == '\n'))
            break;
    }
    lexer_fail(l, quote == '"'   ? "unterminated quoted string"
                  : quote == '`' ? "unterminated raw quoted string"
                                 : "unterminated character constant");
}

static bool lexer_is_at_word_end(const struct lexer *l)
{
    char c;

    if (l->pos >= l->n)
        return true;
    c = l->text[l->pos];
    return char_is_space(c) || (c && strchr(".,|:)(", c)) ||
           lexer_is_at(l, l->pos, l->right, l->right_n);
}

static void lexer_fail_character(struct lexer *l, const char *what)
{
    struct nm_buf b = { 0 };
    struct gt_value v = { .t = &gt_t_int };
    const struct gt_value *arg = &v;
    uint32_t c;

    lexer_peek(l, &c);
    v.i = (int64_t)c;
    gt_sprintf(&b, "%#U", 3, &arg, 1);
    lexer_fail(l, "%s %s", what, nm_buf_cstr(&b));
    nm_buf_done(&b);
}

static bool lexer_scan_word(struct lexer *l)
{
    uint32_t c;
    size_t k;

    while ((k = lexer_peek(l, &c)) && char_is_alphanumeric(c))
        l->pos += k;
    if (lexer_is_at_word_end(l))
        return true;
    lexer_fail_character(l, "bad character");
    return false;
}

/* Reads ".name" or "$name". pos is after the first character. */
static void lex_field(struct lexer *l, enum gt_token_type type)
{
    if (lexer_is_at_word_end(l))
        lexer_emit(l, type == TOK_VAR ? TOK_VAR : TOK_DOT);
    else if (lexer_scan_word(l))
        lexer_emit(l, type);
}

static void lex_word(struct lexer *l)
{
    const char *s = l->text + l->start;
    enum gt_token_type type = TOK_IDENT;
    size_t n;

    if (!lexer_scan_word(l))
        return;
    n = l->pos - l->start;
    for (size_t i = 0; i < NM_COUNT(words); i++)
        if (strlen(words[i].word) == n && !memcmp(words[i].word, s, n))
            type = words[i].type;
    if ((n == 4 && !memcmp(s, "true", 4)) || (n == 5 && !memcmp(s, "false", 5)))
        type = TOK_BOOL;
    lexer_emit(l, type);
}

/* ---- delimiters -------------------------------------------------------------------- */

/* Returns true if " -" and the right delimiter are at pos. */
static bool lexer_is_at_trim_mark(const struct lexer *l, size_t pos)
{
    return pos + 1 < l->n && char_is_space(l->text[pos]) && l->text[pos + 1] == '-' &&
           lexer_is_at(l, pos + 2, l->right, l->right_n);
}

static void lexer_skip_space(struct lexer *l)
{
    while (l->pos < l->n && char_is_space(l->text[l->pos]))
        l->pos++;
    l->start = l->pos;
}

static void lex_right(struct lexer *l)
{
    bool trim = lexer_is_at_trim_mark(l, l->pos);

    if (trim)
        l->start = l->pos += 2;
    l->pos += l->right_n;
    lexer_emit(l, TOK_RIGHT);
    if (trim)
        lexer_skip_space(l);
}

/* Skips a comment. pos is after the left delimiter and its "- ". */
static void lex_comment(struct lexer *l)
{
    const char *end = memmem(l->text + l->pos, l->n - l->pos, "*/", 2);
    bool trim;

    if (!end) {
        lexer_fail(l, "unclosed comment");
        return;
    }
    l->pos = (size_t)(end - l->text) + 2;
    trim = lexer_is_at_trim_mark(l, l->pos);
    if (trim)
        l->pos += 2;
    if (!lexer_is_at(l, l->pos, l->right, l->right_n)) {
        lexer_fail(l, "comment ends before closing delimiter");
        return;
    }
    l->start = l->pos += l->right_n;
    if (trim)
        lexer_skip_space(l);
}

static void lex_char(struct lexer *l, uint32_t c, size_t k)
{
    l->pos += k;
    switch (c) {
    case '=':
        lexer_emit(l, TOK_ASSIGN);
        return;
    case ':':
        if (!lexer_accept(l, "="))
            lexer_fail(l, "expected :=");
        else
            lexer_emit(l, TOK_DECLARE);
        return;
    case '|':
        lexer_emit(l, TOK_PIPE);
        return;
    case '(':
        l->parens++;
        lexer_emit(l, TOK_LPAREN);
        return;
    case ')':
        if (--l->parens < 0)
            lexer_fail(l, "unexpected right paren");
        else
            lexer_emit(l, TOK_RPAREN);
        return;
    default:
        if (c > ' ' && c < 0x7f) {
            lexer_emit(l, TOK_CHAR);
            return;
        }
        l->pos -= k;
        lexer_fail_character(l, "unrecognized character in action:");
    }
}

/* Reads one token inside of an action. Returns false at the end of the action and after
 * an error. */
static bool lex_inside(struct lexer *l)
{
    uint32_t c;
    size_t k = lexer_peek(l, &c);
    bool digit = l->pos + 1 < l->n && isdigit((unsigned char)l->text[l->pos + 1]);

    if (lexer_is_at_trim_mark(l, l->pos) ||
        lexer_is_at(l, l->pos, l->right, l->right_n)) {
        if (l->parens == 0) {
            lex_right(l);
            return false;
        }
        lexer_fail(l, "unclosed left paren");
    } else if (k == 0) {
        lexer_fail(l, "unclosed action");
    } else if (c < 0x80 && char_is_space((int)c)) {
        while (l->pos < l->n && char_is_space(l->text[l->pos]) &&
               !lexer_is_at_trim_mark(l, l->pos))
            l->pos++;
        lexer_emit(l, TOK_SPACE);
    } else if (c == '"' || c == '`' || c == '\'') {
        lex_quoted(l, (char)c);
    } else if (c == '$' || (c == '.' && !digit)) {
        l->pos++;
        lex_field(l, c == '$' ? TOK_VAR : TOK_FIELD);
    } else if (c == '.' || c == '+' || c == '-' || (c >= '0' && c <= '9')) {
        lex_number(l);
    } else if (char_is_alphanumeric(c)) {
        lex_word(l);
    } else {
        lex_char(l, c, k);
    }
    return !l->done;
}

static void lex_action(struct lexer *l)
{
    bool trim = l->pos + l->left_n + 1 < l->n && l->text[l->pos + l->left_n] == '-' &&
                char_is_space(l->text[l->pos + l->left_n + 1]);
    size_t after = l->pos + l->left_n + (trim ? 2 : 0);

    if (lexer_is_at(l, after, "/*", 2)) {
        l->start = l->pos;
        l->pos = after;
        lex_comment(l);
        return;
    }
    l->pos += l->left_n;
    lexer_emit(l, TOK_LEFT);
    l->start = l->pos = after;
    l->parens = 0;
    while (l->tok_n <= NM_MEMBERS_MAX && lex_inside(l))
        ;
}

static void lex_text(struct lexer *l)
{
    const char *next = memmem(l->text + l->pos, l->n - l->pos, l->left, l->left_n);
    size_t end = next ? (size_t)(next - l->text) : l->n, keep = end;

    if (next && end + l->left_n + 1 < l->n && l->text[end + l->left_n] == '-' &&
        char_is_space(l->text[end + l->left_n + 1]))
        while (keep > l->pos && char_is_space(l->text[keep - 1]))
            keep--;
    if (keep > l->pos) {
        l->pos = keep;
        lexer_emit(l, TOK_TEXT);
    }
    l->start = l->pos = end;
    if (next)
        lex_action(l);
}

struct gt_token *gt_tokenize(const char *text, size_t n, const char *left,
                             const char *right, struct nm_arena *a, size_t *ret_n)
{
    struct lexer l = { .text = text,
                       .n = n,
                       .left = left,
                       .right = right,
                       .left_n = strlen(left),
                       .right_n = strlen(right),
                       .line = 1,
                       .a = a };

    while (!l.done && l.pos < l.n && l.tok_n <= NM_MEMBERS_MAX)
        lex_text(&l);
    if (l.tok_n > NM_MEMBERS_MAX) { /* each token can become two nodes */
        l.tok_n = 0;
        lexer_fail(&l, "more than %u tokens", NM_MEMBERS_MAX);
    }
    if (!l.done) {
        l.start = l.pos;
        lexer_emit(&l, TOK_EOF);
    }
    *ret_n = l.tok_n;
    return l.tok;
}
