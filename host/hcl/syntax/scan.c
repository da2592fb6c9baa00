/* SPDX-License-Identifier: Apache-2.0 */
/* The scanner converts HCL text to tokens, without knowledge of the grammar.
 *
 * It keeps a stack of modes, because a template contains expressions, which can contain
 * templates:
 *
 *   NORMAL   --'"'-->  QUOTED   --"${" or "%{"-->  NORMAL (inner)
 *   NORMAL   --"<<X"-> HEREDOC  --"${" or "%{"-->  NORMAL (inner)
 *   inner NORMAL --'}' at brace depth 0--> back to the template
 *   QUOTED   --'"'-->  back      HEREDOC --a line that is only X--> back
 *   BARE     the content of a JSON string: like a heredoc, ends with the text
 *
 * [I0] The text is valid UTF-8: it was checked before the first token.
 * [I1] Each byte except blanks belongs to exactly one token, in order; the formatter
 *      relies on this.
 * [I2] The text of a heredoc is one token per line, newline included; the parser uses
 *      these tokens to measure the indentation. */
#include "hcl/syntax/scan.h"
#include "text/text.h"

enum mode_kind { NORMAL, QUOTED, HEREDOC, BARE };
struct mode {
    enum mode_kind kind;
    int braces;
    bool inner; /* NORMAL: inside of a template */
    const char *marker;
    size_t marker_len;
};
struct scan {
    struct hcl_run *r;
    const char *s, *end;
    struct hcl_pos pos;
    struct hcl_toks *out;
    struct mode modes[NM_DEPTH_MAX];
    size_t depth;
};

void hcl_pos_advance(struct hcl_pos *p, const char *s, size_t n)
{
    const char *end = s + n;

    while (s < end) {
        size_t len = 1;

        if (*s == '\n') {
            p->line++;
            p->col = 0;
        } else if ((unsigned char)*s >= 0x80 || *s == '\r' ||
                   (s + 1 < end && (unsigned char)s[1] >= 0x80)) {
            len = text_cluster_length(s, (size_t)(end - s));
            if (len == 2 && s[1] == '\n') {
                p->line++;
                p->col = 0;
            }
        }
        p->col++;
        p->byte += len;
        s += len;
    }
}

static struct hcl_range scan_position(const struct scan *c)
{
    return (
        struct hcl_range){ .file = c->r->source.file, .start = c->pos, .end = c->pos };
}

static void scan_add_token(struct scan *c, enum hcl_tok_type type, size_t n)
{
    struct hcl_tok *t;

    if (c->out->n > NM_HCL_NODES_MAX) {
        hcl_spend_bytes(c->r, SIZE_MAX, scan_position(c));
        c->s = c->end;
        return;
    }
    c->out->v =
        hcl_list_grow(c->r->a, c->out->v, c->out->n, &c->out->cap, sizeof *c->out->v);
    t = &c->out->v[c->out->n++];
    t->type = type;
    t->start = c->pos;
    hcl_pos_advance(&c->pos, c->s, n);
    t->end = c->pos;
    c->s += n;
}

static void scan_skip_bytes(struct scan *c, size_t n)
{
    hcl_pos_advance(&c->pos, c->s, n);
    c->s += n;
}

static bool scan_push_mode(struct scan *c, struct mode m)
{
    if (c->depth == NM_DEPTH_MAX) {
        hcl_error(c->r, scan_position(c), "Nested too deeply",
                  "More than %d levels of templates are not supported.", NM_DEPTH_MAX);
        c->r->stopped = true;
        c->s = c->end;
        return false;
    }
    c->modes[c->depth++] = m;
    return true;
}

static bool scan_is_at(const struct scan *c, const char *s)
{
    size_t n = strlen(s);

    return (size_t)(c->end - c->s) >= n && !memcmp(c->s, s, n);
}

/* ---- templates --------------------------------------------------------------------- */
/* Scans "${" or "%{" at the cursor. */
static void scan_open_sequence(struct scan *c)
{
    bool trim = c->end - c->s > 2 && c->s[2] == '~';
    enum hcl_tok_type type = *c->s == '$' ? HCL_T_INTERP : HCL_T_CONTROL;

    scan_add_token(c, type, trim ? 3 : 2);
    scan_push_mode(c, (struct mode){ .kind = NORMAL, .inner = true });
}

/* Returns the length of the plain text of a template at the cursor. */
static size_t scan_plain_length(const struct scan *c, enum mode_kind kind)
{
    const char *p = c->s;

    while (p < c->end) {
        if ((*p == '$' || *p == '%') && c->end - p > 1) {
            if (p[1] == '{')
                break;
            if (c->end - p > 2 && p[1] == *p && p[2] == '{')
                p += 2;
        } else if (kind == QUOTED) {
            if (*p == '"' || *p == '\n' || *p == '\r')
                break;
            if (*p == '\\' && c->end - p > 1 && p[1] != '\n' && p[1] != '\r')
                p++;
        } else if (kind == HEREDOC && *p == '\n') {
            p++;
            break;
        }
        p++;
    }
    return (size_t)(p - c->s);
}

static void scan_quoted(struct scan *c)
{
    size_t n;

    if (*c->s == '"') {
        scan_add_token(c, HCL_T_CQUOTE, 1);
        c->depth--;
    } else if (*c->s == '\n' || *c->s == '\r') {
        for (n = 1; c->s + n < c->end && (c->s[n] == '\n' || c->s[n] == '\r');)
            n++;
        scan_add_token(c, HCL_T_QUOTED_NEWLINE, n);
    } else if ((n = scan_plain_length(c, QUOTED)) > 0) {
        scan_add_token(c, HCL_T_QUOTED_LIT, n);
    } else {
        scan_open_sequence(c);
    }
}

/* Returns the length of the closing marker, leading blanks included, if it is the line at
 * the cursor; else 0. */
static size_t scan_closing_marker_length(const struct scan *c, const struct mode *m)
{
    const char *p = c->s;

    if (c->s[-1] != '\n')
        return 0;
    while (p < c->end && (*p == ' ' || *p == '\t'))
        p++;
    if ((size_t)(c->end - p) < m->marker_len || memcmp(p, m->marker, m->marker_len) != 0)
        return 0;
    p += m->marker_len;
    for (const char *q = p;; q++) {
        if (q == c->end || *q == '\n')
            break;
        if (*q != ' ' && *q != '\t' && *q != '\r')
            return 0;
    }
    return (size_t)(p - c->s);
}

static void scan_text(struct scan *c, const struct mode *m)
{
    size_t n = m->kind == HEREDOC ? scan_closing_marker_length(c, m) : 0;

    if (n) {
        scan_add_token(c, HCL_T_CHEREDOC, n);
        c->depth--;
    } else if ((n = scan_plain_length(c, m->kind)) > 0) {
        scan_add_token(c, HCL_T_STRING_LIT, n);
    } else {
        scan_open_sequence(c);
    }
}

/* Scans "<<EOT" and the rest of its line. Returns false if there is no heredoc. */
static bool scan_open_heredoc(struct scan *c)
{
    const char *p = c->s + 2, *marker;
    size_t n;
    struct mode m = { .kind = HEREDOC };

    if (p < c->end && *p == '-')
        p++;
    marker = p;
    for (bool first = true; p < c->end; p += n, first = false)
        if (!(n = hcl_id_char_size(p, (size_t)(c->end - p), first)))
            break;
    if (p == marker)
        return false;
    m.marker = marker;
    m.marker_len = (size_t)(p - marker);
    while (p < c->end && (*p == ' ' || *p == '\t' || *p == '\r'))
        p++;
    if (p == c->end || *p != '\n')
        return false;
    scan_add_token(c, HCL_T_OHEREDOC, (size_t)(p + 1 - c->s));
    scan_push_mode(c, m);
    return true;
}

/* ---- configuration ----------------------------------------------------------------- */
static void scan_comment_line(struct scan *c)
{
    const char *p = memchr(c->s, '\n', (size_t)(c->end - c->s));

    p = p ? p : c->end;
    if (p > c->s && p < c->end && p[-1] == '\r')
        p--;
    scan_add_token(c, HCL_T_COMMENT, (size_t)(p - c->s));
}

static bool scan_comment_block(struct scan *c)
{
    const char *p = memmem(c->s + 2, (size_t)(c->end - c->s) - 2, "*/", 2);

    if (!p)
        return false;
    scan_add_token(c, HCL_T_COMMENT, (size_t)(p + 2 - c->s));
    return true;
}

static bool is_digit_at(const char *p, const char *end)
{
    return p < end && *p >= '0' && *p <= '9';
}

/* Scans digits, points and exponents in any order, without a point at the end. The parser
 * decides whether that is a number. */
static void scan_number(struct scan *c)
{
    const char *p = c->s, *last = p;

    while (p < c->end) {
        if (is_digit_at(p, c->end)) {
            last = ++p;
        } else if (*p == '.') {
            p++;
        } else if (*p == 'e' || *p == 'E') {
            p += p + 1 < c->end && (p[1] == '+' || p[1] == '-') ? 2 : 1;
            if (!is_digit_at(p, c->end))
                break;
        } else {
            break;
        }
    }
    scan_add_token(c, HCL_T_NUMBER, (size_t)(last - c->s));
}

static void scan_word(struct scan *c)
{
    const char *p = c->s;
    uint32_t cp;
    size_t n;

    for (bool first = true; p < c->end; p += n, first = false)
        if (!(n = hcl_id_char_size(p, (size_t)(c->end - p), first)))
            break;
    if (p > c->s) {
        scan_add_token(c, HCL_T_IDENT, (size_t)(p - c->s));
        return;
    }
    n = nm_utf8_next(c->s, (size_t)(c->end - c->s), &cp);
    scan_add_token(c, HCL_T_INVALID, n ? n : 1);
}

static const struct op {
    const char *text;
    enum hcl_tok_type type;
} operators[] = {
    /* longer operators must come first */
    { "...", HCL_T_ELLIPSIS }, { "==", HCL_T_EQ_OP },  { "!=", HCL_T_NE_OP },
    { "<=", HCL_T_LE },        { ">=", HCL_T_GE },     { "&&", HCL_T_AND },
    { "||", HCL_T_OR },        { "=>", HCL_T_ARROW },  { "=", HCL_T_EQUAL },
    { "!", HCL_T_BANG },       { "<", HCL_T_LT },      { ">", HCL_T_GT },
    { "+", HCL_T_PLUS },       { "-", HCL_T_MINUS },   { "*", HCL_T_STAR },
    { "/", HCL_T_SLASH },      { "%", HCL_T_PERCENT }, { "?", HCL_T_QUESTION },
    { ":", HCL_T_COLON },      { ",", HCL_T_COMMA },   { ".", HCL_T_DOT },
    { "(", HCL_T_OPAREN },     { ")", HCL_T_CPAREN },  { "[", HCL_T_OBRACK },
    { "]", HCL_T_CBRACK },     { "{", HCL_T_OBRACE },  { "}", HCL_T_CBRACE },
};

static void scan_operator(struct scan *c)
{
    struct mode *m = &c->modes[c->depth - 1];

    if (m->inner && m->braces == 0 && (*c->s == '}' || scan_is_at(c, "~}"))) {
        scan_add_token(c, HCL_T_SEQ_END, *c->s == '}' ? 1 : 2);
        c->depth--;
        return;
    }
    for (size_t i = 0; i < NM_COUNT(operators); i++) {
        if (!scan_is_at(c, operators[i].text))
            continue;
        if (operators[i].type == HCL_T_OBRACE)
            m->braces++;
        if (operators[i].type == HCL_T_CBRACE)
            m->braces--;
        scan_add_token(c, operators[i].type, strlen(operators[i].text));
        return;
    }
    scan_word(c);
}

static void scan_normal(struct scan *c)
{
    switch (*c->s) {
    case ' ':
    case '\t':
        scan_skip_bytes(c, 1);
        return;
    case '\n':
        scan_add_token(c, HCL_T_NEWLINE, 1);
        return;
    case '\r':
        if (scan_is_at(c, "\r\n"))
            scan_add_token(c, HCL_T_NEWLINE, 2);
        else
            scan_add_token(c, HCL_T_INVALID, 1);
        return;
    case '#':
        scan_comment_line(c);
        return;
    case '"':
        scan_add_token(c, HCL_T_OQUOTE, 1);
        scan_push_mode(c, (struct mode){ .kind = QUOTED });
        return;
    case '0' ... '9':
        scan_number(c);
        return;
    default:
        break;
    }
    if (scan_is_at(c, "//"))
        scan_comment_line(c);
    else if (!(scan_is_at(c, "/*") && scan_comment_block(c)) &&
             !(scan_is_at(c, "<<") && scan_open_heredoc(c)))
        scan_operator(c);
}

/* ---- invalid characters ------------------------------------------------------------ */
/* Counts how often each kind of invalid character was found. Only the first quote of a
 * pair is reported, and other characters only a few times. */
struct invalid_counts {
    int operators, quotes, ticks, semicolons;
};

static void scan_report_invalid(struct scan *c, const struct hcl_tok *t, const char *p,
                                struct invalid_counts *met)
{
    struct hcl_range range = { .file = c->r->source.file,
                               .start = t->start,
                               .end = t->end };
    const char *summary = "Invalid character", *reason = NULL;

    if (t->type == HCL_T_QUOTED_NEWLINE) {
        summary = "Invalid multi-line string";
        reason = "Quoted strings may not be split over multiple lines. To produce a "
                 "multi-line string, either use the \\n escape to represent a newline "
                 "character or use the \"heredoc\" multi-line template syntax.";
    } else if (*p == ';') {
        if (!met->semicolons++)
            reason =
                "The \";\" character is not valid. Use newlines to separate arguments "
                "and blocks, and commas to separate items in collection values.";
    } else if (*p == '\'') {
        if (met->quotes % 2 == 0)
            reason =
                "Single quotes are not valid. Use double quotes (\") to enclose strings.";
        met->quotes += met->quotes <= 2;
    } else if (*p == '`') {
        if (met->ticks % 2 == 0)
            reason =
                "The \"`\" character is not valid. To create a multi-line string, use "
                "the \"heredoc\" syntax, like \"<<EOT\".";
        met->ticks += met->ticks <= 2;
    } else if (*p == '&' || *p == '|' || *p == '^' || *p == '~') {
        summary = "Unsupported operator";
        if (met->operators++ < 4)
            reason =
                *p == '&'   ? "Bitwise operators are not supported. Did you mean boolean "
                              "AND (\"&&\")?"
                : *p == '|' ? "Bitwise operators are not supported. Did you mean boolean "
                              "OR (\"||\")?"
                : *p == '~' ? "Bitwise operators are not supported. Did you mean boolean "
                              "NOT (\"!\")?"
                            : "Bitwise operators are not supported.";
    } else if (!strncmp(p, "\xe2\x80\x9c", 3) || !strncmp(p, "\xe2\x80\x9d", 3)) {
        reason =
            "\"Curly quotes\" are not valid here. These can sometimes be inadvertently "
            "introduced when sharing code via documents or discussion forums. It might "
            "help to replace the character with a \"straight quote\".";
    } else {
        reason = "This character is not used within the language.";
    }
    if (reason)
        hcl_error(c->r, range, summary, "%s", reason);
}

int hcl_utf8_check(struct hcl_run *r, const char *text, size_t n, struct hcl_pos start)
{
    struct hcl_range range = { .file = r->source.file, .start = start };
    size_t i = 0, k;
    uint32_t cp;

    if (nm_utf8_valid(text, n))
        return 0;
    while (i < n && (k = nm_utf8_next(text + i, n - i, &cp)) > 0)
        i += k;
    hcl_pos_advance(&range.start, text, i);
    range.end = range.start;
    range.end.col++;
    range.end.byte++;
    return hcl_error(
        r, range, "Invalid character encoding",
        "All input files must be UTF-8 encoded. Ensure that UTF-8 encoding is "
        "selected in your editor.");
}

int hcl_tokenize(struct hcl_run *r, const char *text, size_t n, struct hcl_pos start,
                 enum hcl_scan_mode mode, struct hcl_toks *ret)
{
    struct scan *c = NM_GET(r->a, struct scan);
    struct invalid_counts met = { 0 };
    bool clean = true;

    if (hcl_utf8_check(r, text, n, start) < 0)
        return -EINVAL;
    c->r = r;
    c->s = text;
    c->end = text + n;
    c->pos = start;
    c->out = ret;
    c->depth = 1;
    c->modes[0].kind = mode == HCL_SCAN_TEMPLATE ? BARE : NORMAL;
    if (mode == HCL_SCAN_CONFIG && start.byte == 0 &&
        scan_is_at(c, "\xef\xbb\xbf")) { /* skip a byte order mark */
        c->s += 3;
        c->pos.byte += 3;
    }
    while (c->s < c->end) {
        struct mode *m = &c->modes[c->depth - 1];

        if (m->kind == NORMAL)
            scan_normal(c);
        else if (m->kind == QUOTED)
            scan_quoted(c);
        else
            scan_text(c, m);
    }
    if (!r->stopped)
        scan_add_token(c, HCL_T_EOF, 0);
    for (size_t i = 0; i < ret->n; i++)
        if (ret->v[i].type >= HCL_T_QUOTED_NEWLINE) {
            scan_report_invalid(c, &ret->v[i], text + (ret->v[i].start.byte - start.byte),
                                &met);
            clean = false;
        }
    return clean && !r->stopped ? 0 : -EINVAL;
}
