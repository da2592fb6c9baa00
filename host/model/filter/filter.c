/* SPDX-License-Identifier: Apache-2.0 */
/* Parses filter expressions (the language of go-bexpr) into a tree.
 *
 *   or      = { and "or" } (and | ("all" | "any") selector "as" names "{" or "}")
 *   and     = not { "and" not }
 *   not     = "not" not | "(" or ")" | match
 *   match   = selector ("==" | "!=" | "contains" | "matches" | ...) value
 *           | selector "is" ["not"] ("empty" | "nil") | value ["not"] "in" selector
 *   value   = selector | number | string
 *
 * go-bexpr uses a parsing expression grammar: alternatives are ordered, and an error
 * names the furthest position that was reached, with everything that could have followed
 * there. This parser tries the same alternatives and records the same positions [F1].
 * Where a rule of go-bexpr has an error message of its own (an unmatched parenthesis),
 * the message is kept even if another alternative succeeds [F2]. Unlike go-bexpr, this
 * parser never parses a sub-expression twice, so nesting does not make it slow. */
#include <ctype.h>

#include "model/filter/filter.h"

#define WANT_SPACE "[ \\t\\r\\n]"
#define WANT_FIRST "[a-zA-Z]"
#define WANT_END                                                                         \
    "\x7f"                                                                               \
    "EOF" /* sorts last */
#define WANTS_MAX 24
#define MESSAGES_MAX 8 /* each message costs a pass over the text */
#define SELECTOR_PARTS_MAX 32
#define COST_MATCH 200 /* of a comparison, in FILTER_BUDGET */

struct filter_parser {
    struct nm_arena *arena;
    const char *text;
    size_t n, at, far;
    const char *expected[WANTS_MAX];
    size_t expected_n;
    struct nm_buf messages; /* messages of rules [F2] */
    int messages_n;
    int64_t budget; /* negative: the filter is refused */
    int depth;
    bool deep;
    const struct filter_node *bare; /* the last collection, unless it is in parentheses */
};

/* ---- errors ------------------------------------------------------------------------ */
static void filter_expect(struct filter_parser *parser, size_t at, const char *what)
{
    if (at < parser->far)
        return;
    if (at > parser->far) {
        parser->far = at;
        parser->expected_n = 0;
    }
    for (size_t i = 0; i < parser->expected_n; i++) {
        if (!strcmp(parser->expected[i], what))
            return;
    }
    if (parser->expected_n < WANTS_MAX)
        parser->expected[parser->expected_n++] = what;
}

/* Formats "line:column (offset)". A newline counts as column 0 of the line that it
 * begins. */
static char *filter_format_position(struct filter_parser *parser, size_t at)
{
    size_t line = 1, col = 0;
    uint32_t cp;

    for (size_t i = 0; i <= at;) {
        size_t k = i < parser->n ? nm_utf8_next(parser->text + i, parser->n - i, &cp) : 1;

        col++;
        if (i < parser->n && parser->text[i] == '\n') {
            line++;
            col = 0;
        }
        i += k ? k : 1;
    }
    return nm_arena_printf(parser->arena, "%zu:%zu (%zu)", line, col, at);
}

static void filter_add_error(struct filter_parser *parser, size_t at, const char *rule,
                             const char *what)
{
    char *line;

    if (parser->messages_n++ >= MESSAGES_MAX)
        return;
    line = nm_arena_printf(parser->arena, "%s: rule \"%s\": %s",
                           filter_format_position(parser, at), rule, what);
    if (parser->messages.n && nm_find_text(nm_buf_cstr(&parser->messages), line))
        return;
    if (parser->messages.n)
        nm_buf_putc(&parser->messages, '\n');
    nm_buf_puts(&parser->messages, line);
}

static void filter_format_expected(struct filter_parser *parser, struct nm_buf *out)
{
    qsort(parser->expected, parser->expected_n, sizeof parser->expected[0],
          nm_text_compare);
    nm_buf_printf(out, "%s: no match found, expected: ",
                  filter_format_position(parser, parser->far));
    for (size_t i = 0; i < parser->expected_n; i++) {
        if (i)
            nm_buf_puts(out, i + 1 == parser->expected_n ? " or " : ", ");
        nm_buf_puts(out, parser->expected[i] + (parser->expected[i][0] == '\x7f'));
    }
}

/* ---- terminals --------------------------------------------------------------------- */
static int filter_peek(const struct filter_parser *parser)
{
    return parser->at < parser->n ? (unsigned char)parser->text[parser->at] : -1;
}

static bool is_space(int c)
{
    return c == ' ' || c == '\t' || c == '\r' || c == '\n';
}

static bool is_alpha(int c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

static bool is_digit(int c)
{
    return c >= '0' && c <= '9';
}

static bool filter_skip_space(struct filter_parser *parser)
{
    size_t from = parser->at;

    while (is_space(filter_peek(parser)))
        parser->at++;
    filter_expect(parser, parser->at, WANT_SPACE);
    return parser->at > from;
}

/* Consumes the literal `text` if the input continues with it. quoted: the literal as a Go
 * string, for the list of expected texts. */
static bool filter_accept(struct filter_parser *parser, const char *text,
                          const char *quoted)
{
    size_t n = strlen(text);

    if (parser->n - parser->at >= n && !memcmp(parser->text + parser->at, text, n)) {
        parser->at += n;
        return true;
    }
    filter_expect(parser, parser->at, quoted);
    return false;
}
#define LIT(p, s) filter_accept((p), s, "\"" s "\"")

static bool filter_accept_end(struct filter_parser *parser)
{
    if (parser->at == parser->n)
        return true;
    filter_expect(parser, parser->at, WANT_END);
    return false;
}

static char *filter_copy(struct filter_parser *parser, size_t from)
{
    return nm_arena_strn(parser->arena, parser->text + from, parser->at - from);
}

static char *filter_parse_name(struct filter_parser *parser)
{
    size_t from = parser->at;

    if (!is_alpha(filter_peek(parser))) {
        filter_expect(parser, parser->at, WANT_FIRST);
        return NULL;
    }
    while (is_alpha(filter_peek(parser)) || is_digit(filter_peek(parser)) ||
           filter_peek(parser) == '_' || filter_peek(parser) == '/')
        parser->at++;
    filter_expect(parser, parser->at, "[a-zA-Z0-9_/]");
    return filter_copy(parser, from);
}

/* ---- strings and numbers ----------------------------------------------------------- */
static int hex_escape(const char **s, const char *e, int digits, uint32_t *ret)
{
    uint32_t v = 0;

    for (int i = 0; i < digits; i++, (*s)++) {
        const char *at = "0123456789abcdef", *d;

        if (*s >= e || (d = strchr(at, tolower((unsigned char)**s))) == NULL || !**s)
            return -1;
        v = v * 16 + (uint32_t)(d - at);
    }
    *ret = v;
    return 0;
}

static int octal_escape(const char **s, const char *e, struct nm_buf *out)
{
    int v = 0;

    for (int i = 0; i < 3; i++, (*s)++) {
        if (*s >= e || **s < '0' || **s > '7')
            return -1;
        v = v * 8 + (**s - '0');
    }
    if (v > 255)
        return -1;
    nm_buf_putc(out, v);
    return 0;
}

/* Reads one escape of a Go string; *s is behind the backslash. */
static int string_unescape(const char **s, const char *e, struct nm_buf *out)
{
    static const char from[] = "abfnrtv\\\"", to[] = "\a\b\f\n\r\t\v\\\"";
    const char *hit;
    uint32_t cp;
    char utf[4];
    int c;

    if (*s >= e)
        return -1;
    c = (unsigned char)**s;
    if (c >= '0' && c <= '7')
        return octal_escape(s, e, out);
    (*s)++;
    hit = strchr(from, c);
    if (c && hit) {
        nm_buf_putc(out, to[hit - from]);
        return 0;
    }
    if (c != 'x' && c != 'u' && c != 'U')
        return -1;
    if (hex_escape(s, e, c == 'x' ? 2 : c == 'u' ? 4 : 8, &cp) < 0)
        return -1;
    if (c == 'x') {
        nm_buf_putc(out, (int)cp);
        return 0;
    }
    if (cp > 0x10ffff || (cp >= 0xd800 && cp < 0xe000))
        return -1;
    nm_buf_put(out, utf, nm_utf8_put(utf, cp));
    return 0;
}

static char *filter_unquote(struct filter_parser *parser, const char *text, size_t length)
{
    struct nm_buf out = { 0 };
    const char *e = text + length;
    char *ret = NULL;
    bool bad = false;

    while (text < e && !bad) {
        if (*text == '\\') {
            text++;
            bad = string_unescape(&text, e, &out) < 0;
        } else {
            bad = *text == '\n';
            nm_buf_putc(&out, *text++);
        }
    }
    if (!bad)
        ret = nm_arena_strn(parser->arena, (const char *)out.p, out.n);
    nm_buf_done(&out);
    return ret;
}

static char *filter_parse_string(struct filter_parser *parser)
{
    size_t from = parser->at;
    int quote = filter_peek(parser);
    const char *close;
    char *text;

    if (quote != '"' && quote != '`') {
        filter_expect(parser, parser->at, "\"\\\"\"");
        filter_expect(parser, parser->at, "\"`\"");
        return NULL;
    }
    close = memchr(parser->text + from + 1, quote, parser->n - from - 1);
    if (!close) {
        filter_add_error(parser, parser->n, "string", "Unterminated string literal");
        return NULL;
    }
    parser->at = (size_t)(close - parser->text) + 1;
    if (quote == '`')
        return nm_arena_strn(parser->arena, parser->text + from + 1,
                             parser->at - from - 2);
    text = filter_unquote(parser, parser->text + from + 1, parser->at - from - 2);
    if (!text) {
        filter_add_error(parser, from, "string", "invalid syntax");
        return nm_arena_str(parser->arena, "");
    }
    return text;
}

static char *filter_parse_number(struct filter_parser *parser)
{
    size_t from = parser->at, before;

    LIT(parser, "-");
    if (filter_peek(parser) == '0') {
        parser->at++;
    } else if (is_digit(filter_peek(parser))) {
        while (is_digit(filter_peek(parser)))
            parser->at++;
        filter_expect(parser, parser->at, "[0-9]");
    } else {
        filter_expect(parser, parser->at, "\"0\"");
        filter_expect(parser, parser->at, "[1-9]");
        parser->at = from;
        return NULL;
    }
    before = parser->at;
    if (LIT(parser, ".")) {
        if (!is_digit(filter_peek(parser)))
            parser->at = before;
        while (is_digit(filter_peek(parser)))
            parser->at++;
    }
    if (filter_peek(parser) == -1 || is_space(filter_peek(parser)) ||
        filter_peek(parser) == ')')
        return filter_copy(parser, from);
    filter_add_error(parser, parser->at, "number", "Invalid number literal");
    parser->at = from;
    return NULL;
}

/* ---- selectors --------------------------------------------------------------------- */
/* Parses an index of the form ["name"]. */
static char *filter_parse_index(struct filter_parser *parser)
{
    size_t from = parser->at;
    char *text;

    if (!LIT(parser, "["))
        return NULL;
    filter_skip_space(parser);
    if (filter_peek(parser) != '"' && filter_peek(parser) != '`') {
        filter_expect(parser, parser->at, "\"\\\"\"");
        filter_add_error(parser, parser->at, "index", "Invalid index");
        parser->at = from;
        return NULL;
    }
    text = filter_parse_string(parser);
    if (text)
        filter_skip_space(parser);
    if (text && LIT(parser, "]"))
        return text;
    filter_add_error(parser, parser->at, "index",
                     text ? "Unclosed index expression" : "Invalid index");
    parser->at = from;
    return NULL;
}

static char *filter_parse_part(struct filter_parser *parser)
{
    size_t from = parser->at;
    char *text;

    if (filter_peek(parser) == '[')
        return filter_parse_index(parser);
    filter_expect(parser, parser->at, "\"[\"");
    if (!LIT(parser, "."))
        return NULL;
    text = filter_parse_name(parser);
    if (text)
        return text;
    filter_expect(parser, parser->at, "[0-9]");
    from = parser->at;
    while (is_digit(filter_peek(parser)))
        parser->at++;
    if (parser->at > from)
        return filter_copy(parser, from);
    parser->at = from - 1;
    return NULL;
}

static bool char_is_pointer(int c)
{
    return is_alpha(c) || is_digit(c) || c >= 0x80 || (c > 0 && strchr("-_.~:|", c));
}

/* ~1 is a slash, ~0 a tilde (RFC 6901). */
static char *pointer_unescape(struct filter_parser *parser, size_t from)
{
    char *text = filter_copy(parser, from), *to = text;

    for (const char *c = text; *c; c++) {
        if (*c == '~' && (c[1] == '0' || c[1] == '1'))
            *to++ = *++c == '0' ? '~' : '/';
        else
            *to++ = *c;
    }
    *to = '\0';
    return text;
}

static void selector_add_part(struct filter_parser *parser,
                              struct filter_selector *selector, const char *part)
{
    if (selector->path.n < SELECTOR_PARTS_MAX)
        nm_strings_push(parser->arena, &selector->path, part);
    else
        parser->budget = -1;
}

static bool filter_parse_pointer(struct filter_parser *parser,
                                 struct filter_selector *ret)
{
    size_t from = parser->at, begin;

    if (!filter_accept(parser, "\"", "\"\\\"\""))
        return false;
    ret->pointer = true;
    while (filter_peek(parser) == '/' && parser->budget >= 0) {
        begin = ++parser->at;
        while (char_is_pointer(filter_peek(parser)))
            parser->at++;
        if (parser->at == begin) {
            parser->at = from;
            return false;
        }
        selector_add_part(parser, ret, pointer_unescape(parser, begin));
    }
    if (filter_peek(parser) == '"') {
        parser->at++;
        return true;
    }
    parser->at = from;
    return false;
}

static bool filter_parse_selector(struct filter_parser *parser,
                                  struct filter_selector *ret)
{
    char *text;

    *ret = (struct filter_selector){ 0 };
    text = filter_parse_name(parser);
    if (!text)
        return filter_parse_pointer(parser, ret);
    for (; text && parser->budget >= 0; text = filter_parse_part(parser))
        selector_add_part(parser, ret, text);
    return true;
}

char *nm_filter_selector_text(struct nm_arena *arena,
                              const struct filter_selector *selector)
{
    struct nm_buf buffer = { 0 };
    char *ret;

    for (uint32_t i = 0; i < selector->path.n; i++) {
        if (i)
            nm_buf_putc(&buffer, selector->pointer ? '/' : '.');
        nm_buf_puts(&buffer, selector->path.v[i]);
    }
    ret = nm_arena_strn(arena, (const char *)buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return ret;
}

static char *filter_parse_value(struct filter_parser *parser)
{
    struct filter_selector sel;
    char *text;

    if (filter_parse_selector(parser, &sel))
        return nm_filter_selector_text(parser->arena, &sel);
    text = filter_parse_number(parser);
    return text ? text : filter_parse_string(parser);
}

/* ---- matches ----------------------------------------------------------------------- */
struct filter_words {
    const char *first, *second, *third;
    enum filter_op op;
};

static bool filter_accept_word(struct filter_parser *parser, const char *w)
{
    char *quoted;

    if (parser->n - parser->at < strlen(w) ||
        memcmp(parser->text + parser->at, w, strlen(w))) {
        quoted = nm_arena_printf(parser->arena, "\"%s\"", w);
        filter_expect(parser, parser->at, quoted);
        return false;
    }
    parser->at += strlen(w);
    return true;
}

/* Consumes the words of `words`, each preceded by white space. If `tail` is true, white
 * space must also follow the last word. */
static bool filter_accept_words(struct filter_parser *parser,
                                const struct filter_words *words, bool tail)
{
    size_t from = parser->at;

    if (filter_skip_space(parser) && filter_accept_word(parser, words->first) &&
        (!words->second ||
         (filter_skip_space(parser) && filter_accept_word(parser, words->second))) &&
        (!words->third ||
         (filter_skip_space(parser) && filter_accept_word(parser, words->third))) &&
        (!tail || filter_skip_space(parser)))
        return true;
    parser->at = from;
    return false;
}

static bool filter_parse_value_op(struct filter_parser *parser, enum filter_op *ret)
{
    static const struct filter_words list[] = {
        { "contains", NULL, NULL, FILTER_IN },
        { "not", "contains", NULL, FILTER_NOT_IN },
        { "matches", NULL, NULL, FILTER_MATCHES },
        { "not", "matches", NULL, FILTER_NOT_MATCHES },
    };
    size_t from = parser->at;

    filter_skip_space(parser);
    *ret = FILTER_EQUAL;
    if (LIT(parser, "==")) {
        filter_skip_space(parser);
        return true;
    }
    *ret = FILTER_NOT_EQUAL;
    if (LIT(parser, "!=")) {
        filter_skip_space(parser);
        return true;
    }
    parser->at = from;
    for (size_t i = 0; i < NM_COUNT(list); i++) {
        *ret = list[i].op;
        if (filter_accept_words(parser, &list[i], true))
            return true;
    }
    return false;
}

static bool filter_parse_unary_op(struct filter_parser *parser, enum filter_op *ret)
{
    static const struct filter_words list[] = {
        { "is", "empty", NULL, FILTER_EMPTY },
        { "is", "not", "empty", FILTER_NOT_EMPTY },
        { "is", "nil", NULL, FILTER_NIL },
        { "is", "not", "nil", FILTER_NOT_NIL },
    };

    for (size_t i = 0; i < NM_COUNT(list); i++) {
        *ret = list[i].op;
        if (filter_accept_words(parser, &list[i], false))
            return true;
    }
    return false;
}

static bool filter_parse_in_op(struct filter_parser *parser, enum filter_op *ret)
{
    static const struct filter_words in = { "in", NULL, NULL, FILTER_IN };
    static const struct filter_words not_in = { "not", "in", NULL, FILTER_NOT_IN };

    *ret = FILTER_IN;
    if (filter_accept_words(parser, &in, true))
        return true;
    *ret = FILTER_NOT_IN;
    return filter_accept_words(parser, &not_in, true);
}

static struct filter_node *filter_node_new(struct filter_parser *parser,
                                           enum filter_type type)
{
    struct filter_node *node = NM_GET(parser->arena, struct filter_node);

    node->type = type;
    return node;
}

static void regex_free(void *arg)
{
    nm_regex_free(arg);
}

static void filter_compile_regex(struct filter_parser *parser, struct filter_node *node)
{
    struct nm_error error = { 0 };

    if (node->op != FILTER_MATCHES && node->op != FILTER_NOT_MATCHES)
        return;
    if (nm_regex_new_metered(node->raw, &parser->budget, &node->re, &error) < 0)
        node->re_error = nm_arena_str(parser->arena, error.what);
    else
        nm_arena_atexit(parser->arena, regex_free, node->re);
}

static struct filter_node *filter_parse_match(struct filter_parser *parser)
{
    struct filter_node *node = filter_node_new(parser, FILTER_MATCH);
    size_t from = parser->at, after;

    parser->budget -= COST_MATCH;
    if (parser->budget < 0)
        return NULL;
    if (filter_parse_selector(parser, &node->sel)) {
        after = parser->at;
        if (filter_parse_value_op(parser, &node->op)) {
            node->raw = filter_parse_value(parser);
            if (node->raw) {
                filter_compile_regex(parser, node);
                return node;
            }
        }
        parser->at = after;
        if (filter_parse_unary_op(parser, &node->op))
            return node;
    }
    parser->at = from;
    node->raw = filter_parse_value(parser);
    if (node->raw && filter_parse_in_op(parser, &node->op)) {
        if (filter_parse_selector(parser, &node->sel))
            return node;
        filter_add_error(parser, parser->at, "match", "Invalid selector");
    }
    parser->at = from;
    return NULL;
}

/* ---- expressions ------------------------------------------------------------------- */
static struct filter_node *filter_parse_or(struct filter_parser *parser);

static struct filter_node *filter_parse_group(struct filter_parser *parser)
{
    size_t from = parser->at;
    struct filter_node *node;

    if (LIT(parser, "(")) {
        filter_skip_space(parser);
        node = filter_parse_or(parser);
        if (node) {
            filter_skip_space(parser);
            if (LIT(parser, ")")) {
                parser->bare = NULL;
                return node;
            }
            filter_add_error(parser, parser->at, "grouping", "Unmatched parentheses");
        }
        parser->at = from;
        return NULL;
    }
    return filter_parse_match(parser);
}

static bool filter_enter(struct filter_parser *parser)
{
    if (parser->depth >= NM_DEPTH_MAX) {
        parser->deep = true;
        return false;
    }
    parser->depth++;
    return true;
}

/* "not" can also be the name of a member: not == 3. */
static struct filter_node *filter_parse_not(struct filter_parser *parser)
{
    struct filter_node *node, *kid = NULL;
    size_t from = parser->at;

    if (LIT(parser, "not") && filter_skip_space(parser) && filter_enter(parser)) {
        kid = filter_parse_not(parser);
        parser->depth--;
    }
    if (!kid) {
        parser->at = from;
        return filter_parse_group(parser);
    }
    node = filter_node_new(parser, FILTER_NOT);
    nm_list_push(parser->arena, &node->kids, kid);
    return node;
}

/* Parses operands that the word `name` joins. */
static struct filter_node *
filter_parse_chain(struct filter_parser *parser, enum filter_type type, const char *name,
                   struct filter_node *(*operand)(struct filter_parser *parser))
{
    struct filter_node *first = operand(parser), *next, *node = NULL;
    size_t before;

    if (!first || first == parser->bare)
        return first;
    for (;;) {
        before = parser->at;
        if (!filter_skip_space(parser) || !filter_accept_word(parser, name) ||
            !filter_skip_space(parser) || (next = operand(parser)) == NULL)
            break;
        if (!node) {
            node = filter_node_new(parser, type);
            nm_list_push(parser->arena, &node->kids, first);
        }
        nm_list_push(parser->arena, &node->kids, next);
        if (next == parser->bare)
            return node; /* only the end of the expression can follow a collection */
    }
    parser->at = before;
    return node ? node : first;
}

static struct filter_node *filter_parse_and(struct filter_parser *parser)
{
    return filter_parse_chain(parser, FILTER_AND, "and", filter_parse_not);
}

static char *filter_parse_bound_name(struct filter_parser *parser)
{
    if (filter_peek(parser) == '_') {
        parser->at++;
        return nm_arena_str(parser->arena, "_");
    }
    return filter_parse_name(parser);
}

/* Parses the names after "as": "name" or "name, name". One of two names can be "_". */
static bool filter_parse_names(struct filter_parser *parser, struct filter_node *node)
{
    size_t before;

    node->one = filter_parse_bound_name(parser);
    if (!node->one)
        return false;
    before = parser->at;
    filter_skip_space(parser);
    if (!LIT(parser, ",")) {
        parser->at = before;
        return !nm_streq(node->one, "_");
    }
    filter_skip_space(parser);
    node->two = nm_streq(node->one, "_") ? filter_parse_name(parser)
                                         : filter_parse_bound_name(parser);
    return node->two != NULL;
}

static struct filter_node *filter_parse_collection(struct filter_parser *parser)
{
    size_t from = parser->at;
    struct filter_node *node = filter_node_new(parser, FILTER_ANY), *kid;

    if (LIT(parser, "all"))
        node->type = FILTER_ALL;
    else if (!LIT(parser, "any"))
        return NULL;
    if (filter_skip_space(parser) && filter_parse_selector(parser, &node->sel) &&
        filter_skip_space(parser) && LIT(parser, "as") && filter_skip_space(parser) &&
        filter_parse_names(parser, node)) {
        filter_skip_space(parser);
        if (LIT(parser, "{")) {
            filter_skip_space(parser);
            kid = filter_parse_or(parser);
            filter_skip_space(parser);
            if (kid && LIT(parser, "}")) {
                nm_list_push(parser->arena, &node->kids, kid);
                parser->bare = node;
                return node;
            }
        }
    }
    parser->at = from;
    return NULL;
}

static struct filter_node *filter_parse_or_operand(struct filter_parser *parser)
{
    struct filter_node *node = filter_parse_and(parser);

    return node ? node : filter_parse_collection(parser);
}

static struct filter_node *filter_parse_or(struct filter_parser *parser)
{
    struct filter_node *node;

    if (!filter_enter(parser))
        return NULL;
    node = filter_parse_chain(parser, FILTER_OR, "or", filter_parse_or_operand);
    parser->depth--;
    return node;
}

int nm_filter_parse(const char *text, struct nm_arena *arena, struct nm_filter **ret,
                    struct nm_error *reterr)
{
    struct filter_parser parser = { .arena = arena,
                                    .text = nm_s(text),
                                    .n = strlen(nm_s(text)),
                                    .budget = FILTER_BUDGET };
    struct nm_buf out = { 0 };
    struct filter_node *root;
    int r = 0;

    if (parser.n > NM_HTTP_URL_MAX) /* limit the cost: the filter runs for every row */
        return nm_fail(reterr, -EINVAL,
                       "the filter has %zu bytes, at most %u are allowed", parser.n,
                       NM_HTTP_URL_MAX);
    filter_skip_space(&parser);
    root = filter_parse_or(&parser);
    if (root) {
        filter_skip_space(&parser);
        if (!filter_accept_end(&parser))
            root = NULL;
    }
    if (parser.deep) {
        r = nm_fail(reterr, -EINVAL, "expression is nested deeper than %d", NM_DEPTH_MAX);
    } else if (parser.budget < 0) {
        r = nm_fail(reterr, -EINVAL,
                    "the filter is too complex: use at most 1000 comparisons, selectors "
                    "of at most %d parts, and fewer or shorter regular expressions",
                    SELECTOR_PARTS_MAX);
    } else if (parser.messages.n) {
        r = nm_fail(reterr, -EINVAL, "%s", nm_buf_cstr(&parser.messages));
    } else if (!root) {
        filter_format_expected(&parser, &out);
        r = nm_fail(reterr, -EINVAL, "%s", nm_buf_cstr(&out));
    } else {
        *ret = NM_GET(arena, struct nm_filter);
        (*ret)->root = root;
    }
    nm_buf_done(&parser.messages);
    nm_buf_done(&out);
    return r;
}
