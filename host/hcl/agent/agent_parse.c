/* SPDX-License-Identifier: Apache-2.0 */
/* Parser for HCL 1, the format of agent configurations: names, values and blocks, without
 * expressions.
 *
 *     item   = key { label } "{" items "}"  |  key [ "=" ] value
 *     value  = string | number | bool | heredoc | "[" values "]" | "{" items "}"
 *
 * HCL 1 permits forms that HCL 2 rejects: several items on one line, quoted names, and an
 * object in place of a block. The result has the same shape as that of hcl_nodes_parse().
 * ${...} is kept as text; a quote inside of it does not end the string. */
#include "hcl/agent/agent.h"

#include <ctype.h>

struct parse {
    struct hcl_run *r;
    const char *p, *end, *text;
    int line;
    const char *bol; /* start of the current line */
};

static struct hcl_pos cursor_position(const struct parse *s)
{
    return (struct hcl_pos){ s->line, (int)(s->p - s->bol) + 1,
                             (size_t)(s->p - s->text) };
}

static struct hcl_range cursor_range_from(const struct parse *s, struct hcl_pos start)
{
    return (struct hcl_range){ s->r->source.file, start, cursor_position(s) };
}

static bool cursor_is_at(const struct parse *s, char c)
{
    return s->p < s->end && *s->p == c;
}

static int parse_fail(struct parse *s, const char *what)
{
    struct hcl_range range = cursor_range_from(s, cursor_position(s));

    range.end.col++;
    range.end.byte++;
    return hcl_error(s->r, range, "Invalid configuration", "%s", what);
}

/* Reports an error at the cursor. At the end of the text, moves the column `further` to
 * the right, and one more if a word precedes it, as in the messages of Nomad's parser. */
static int parse_fail_at_end(struct parse *s, int further, const char *what)
{
    bool word = s->p > s->text &&
                (isalnum((unsigned char)s->p[-1]) || (unsigned char)s->p[-1] >= 0x80);
    struct hcl_range range = cursor_range_from(s, cursor_position(s));

    if (s->p == s->end)
        range.start.col += further + word;
    range.end.col = range.start.col + 1;
    range.end.byte++;
    return hcl_error(s->r, range, "Invalid configuration", "%s", what);
}

/* Reports a character that can neither start a key nor follow one. */
static int parse_fail_key(struct parse *s)
{
    static const char signs[] = "{}[],.+-", *const names[] = {
        "LBRACE", "RBRACE", "LBRACK", "RBRACK", "COMMA", "PERIOD", "ADD", "SUB"
    };
    const char *sign = s->p < s->end && *s->p ? strchr(signs, *s->p) : NULL;

    if (cursor_is_at(s, '='))
        return parse_fail(s, "no object keys found!");
    if (!sign)
        return parse_fail(s, "illegal char");
    return parse_fail(
        s, nm_arena_printf(s->r->a, "expected: IDENT | STRING | ASSIGN | LBRACE got: %s",
                           names[sign - signs]));
}

static void cursor_advance(struct parse *s)
{
    if (*s->p++ == '\n') {
        s->line++;
        s->bol = s->p;
    }
}

static void cursor_skip_blanks(struct parse *s)
{
    while (s->p < s->end) {
        if (isspace((unsigned char)*s->p) || *s->p == ',') {
            cursor_advance(s);
        } else if (*s->p == '#' ||
                   (*s->p == '/' && s->p + 1 < s->end && s->p[1] == '/')) {
            while (s->p < s->end && *s->p != '\n')
                s->p++;
        } else if (*s->p == '/' && s->p + 1 < s->end && s->p[1] == '*') {
            while (s->p + 1 < s->end && !(s->p[0] == '*' && s->p[1] == '/'))
                cursor_advance(s);
            s->p = NM_MIN(s->p + 2, s->end);
        } else {
            return;
        }
    }
}

static int parse_escape(struct parse *s, struct nm_buf *out)
{
    static const char from[] = "abfnrtv\\\"", to[] = "\a\b\f\n\r\t\v\\\"";
    const char *k;
    char utf8[4];
    uint32_t cp = 0;
    int digits;

    cursor_advance(s);
    if (s->p == s->end)
        return parse_fail(s, "literal not terminated");
    if (*s->p && (k = strchr(from, *s->p))) {
        nm_buf_putc(out, to[k - from]);
        cursor_advance(s);
        return 0;
    }
    digits = *s->p == 'u' ? 4 : *s->p == 'U' ? 8 : 0;
    if (!digits)
        return parse_fail(s, "illegal char escape");
    cursor_advance(s);
    for (; digits; digits--, cursor_advance(s)) {
        if (s->p == s->end || !isxdigit((unsigned char)*s->p))
            return parse_fail(
                s,
                "A hexadecimal digit is missing: \\u needs 4 digits, and \\U needs 8.");
        cp = cp * 16 + (uint32_t)(isdigit((unsigned char)*s->p)
                                      ? *s->p - '0'
                                      : tolower((unsigned char)*s->p) - 'a' + 10);
    }
    if (cp > 0x10ffff || (cp >= 0xd800 && cp < 0xe000))
        return parse_fail(s, "The escape sequence is not a valid Unicode character.");
    nm_buf_put(out, utf8, nm_utf8_put(utf8, cp));
    return 0;
}

static int parse_quoted(struct parse *s, struct nm_buf *out)
{
    int inside = 0; /* open braces of ${...} */

    cursor_advance(s);
    while (s->p < s->end && (inside || *s->p != '"')) {
        if (*s->p == '\n' && !inside)
            return parse_fail(s, "literal not terminated");
        if (*s->p == '\\' && !inside) {
            if (parse_escape(s, out) < 0)
                return -EINVAL;
            continue;
        }
        if (*s->p == '$' && s->p + 1 < s->end && s->p[1] == '{' && !inside) {
            inside = 1;
            nm_buf_puts(out, "${");
            s->p += 2;
            continue;
        }
        inside += inside ? (*s->p == '{') - (*s->p == '}') : 0;
        nm_buf_putc(out, *s->p);
        cursor_advance(s);
    }
    if (s->p == s->end)
        return parse_fail(s, "literal not terminated");
    cursor_advance(s);
    return 0;
}

/* Reads a heredoc: from <<EOF or <<-EOF to a line that contains only EOF. */
static int parse_heredoc(struct parse *s, struct nm_buf *out)
{
    bool indented;
    const char *mark;
    size_t n = 0, strip = SIZE_MAX, from;

    s->p += 2;
    indented = cursor_is_at(s, '-');
    s->p += indented;
    mark = s->p;
    while (mark + n < s->end && (isalnum((unsigned char)mark[n]) || mark[n] == '_'))
        n++;
    s->p += n;
    if (!n || !cursor_is_at(s, '\n'))
        return parse_fail(
            s, "Expected a heredoc marker and a line break after \"<<\", as in <<EOF.");
    cursor_advance(s);
    from = out->n;
    for (;;) {
        const char *eol = memchr(s->p, '\n', (size_t)(s->end - s->p)), *word = s->p;
        if (!eol)
            eol = s->end;
        while (word < eol && (*word == ' ' || *word == '\t'))
            word++;
        if ((size_t)(eol - word) == n && !memcmp(word, mark, n)) {
            if (indented)
                strip = NM_MIN(strip, (size_t)(word - s->p));
            s->p = eol;
            break;
        }
        if (eol == s->end)
            return parse_fail(s, "heredoc not terminated");
        if (word < eol)
            strip = NM_MIN(strip, (size_t)(word - s->p));
        nm_buf_put(out, s->p, (size_t)(eol - s->p) + 1);
        s->p = eol;
        cursor_advance(s);
    }
    if (indented && strip && strip != SIZE_MAX) {
        struct nm_buf lines = { 0 };
        for (size_t i = from; i < out->n;) {
            const uint8_t *eol = memchr(out->p + i, '\n', out->n - i);
            size_t len = (size_t)(eol - (out->p + i)) + 1, cut = NM_MIN(strip, len - 1);
            nm_buf_put(&lines, out->p + i + cut, len - cut);
            i += len;
        }
        out->n = from;
        nm_buf_put(out, lines.p, lines.n);
        nm_buf_done(&lines);
    }
    return 0;
}

static bool char_is_word(char c)
{
    return isalnum((unsigned char)c) || c == '_' || c == '-' || c == '.' ||
           (unsigned char)c >= 0x80;
}

static int parse_key(struct parse *s, const char **ret)
{
    struct nm_buf text = { 0 };
    const char *from = s->p;
    int r = 0;

    if (cursor_is_at(s, '"')) {
        r = parse_quoted(s, &text);
        *ret = nm_arena_strn(s->r->a, (const char *)text.p, text.n);
        nm_buf_done(&text);
        return r;
    }
    while (s->p < s->end && char_is_word(*s->p))
        s->p++;
    if (s->p == from)
        return parse_fail_key(s);
    *ret = nm_arena_strn(s->r->a, from, (size_t)(s->p - from));
    return 0;
}

/* ---- nodes ------------------------------------------------------------------------- */
static struct hcl_node *parse_node_new(struct parse *s, struct nm_value *v)
{
    struct hcl_node *n = NM_GET(s->r->a, struct hcl_node);

    n->type = v->type;
    n->value = v;
    return n;
}

static void node_append(struct parse *s, struct hcl_node *to, struct hcl_node *item)
{
    to->items = hcl_list_grow(s->r->a, to->items, to->n, &to->cap, sizeof *to->items);
    to->items[to->n++] = item;
    if (to->type == NM_MAP)
        nm_value_put(s->r->a, to->value, item->key, item->value);
    else
        nm_value_add(s->r->a, to->value, item->value);
}

static int parse_items(struct parse *s, struct hcl_node *map, bool inner);

static int parse_number(struct parse *s, struct hcl_node **ret)
{
    const char *from = s->p;
    char *end, digits[64];
    size_t n;
    long long i;
    double d;

    while (s->p < s->end && (char_is_word(*s->p) || *s->p == '+'))
        s->p++;
    n = (size_t)(s->p - from);
    if (n >= sizeof digits)
        return parse_fail(s, "The number is too long.");
    memcpy(digits, from, n);
    digits[n] = '\0';
    errno = 0;
    i = strtoll(digits, &end, 0);
    if (!*end && !errno && n) {
        *ret = parse_node_new(s, nm_value_int(s->r->a, i));
        return 0;
    }
    d = strtod(digits, &end);
    if (*end || !n)
        return parse_fail(s,
                          "Expected a value: a quoted string, a number, true or false.");
    *ret = parse_node_new(s, nm_value_float(s->r->a, d));
    return 0;
}

static int parse_value(struct parse *s, struct hcl_node **ret);

static int parse_list(struct parse *s, struct hcl_node **ret)
{
    struct hcl_node *item;

    *ret = parse_node_new(s, nm_value_list(s->r->a));
    cursor_advance(s);
    for (cursor_skip_blanks(s); !cursor_is_at(s, ']'); cursor_skip_blanks(s)) {
        if (s->p == s->end)
            return parse_fail(s, "The list has no closing bracket (\"]\").");
        if (parse_value(s, &item) < 0)
            return -EINVAL;
        node_append(s, *ret, item);
    }
    cursor_advance(s);
    return 0;
}

static bool cursor_is_at_word(const struct parse *s, const char *word)
{
    size_t n = strlen(word);

    return (size_t)(s->end - s->p) >= n && !memcmp(s->p, word, n) &&
           (s->p + n == s->end || !char_is_word(s->p[n]));
}

static int parse_scalar(struct parse *s, struct hcl_node **ret)
{
    struct nm_buf text = { 0 };
    int r;

    if (cursor_is_at(s, '"') ||
        (cursor_is_at(s, '<') && s->p + 1 < s->end && s->p[1] == '<')) {
        r = cursor_is_at(s, '"') ? parse_quoted(s, &text) : parse_heredoc(s, &text);
        *ret = parse_node_new(
            s, nm_value_strn(s->r->a, text.p ? (const char *)text.p : "", text.n));
        nm_buf_done(&text);
        return r;
    }
    if (cursor_is_at_word(s, "true") || cursor_is_at_word(s, "false")) {
        *ret = parse_node_new(s, nm_value_bool(s->r->a, *s->p == 't'));
        s->p += *s->p == 't' ? 4 : 5;
        return 0;
    }
    return parse_number(s, ret);
}

static int parse_value(struct parse *s, struct hcl_node **ret)
{
    struct hcl_pos start = cursor_position(s);
    int r;

    if (!hcl_depth_enter(s->r, cursor_range_from(s, start)) ||
        !hcl_spend_node(s->r, cursor_range_from(s, start)))
        return -EINVAL;
    if (cursor_is_at(s, '[')) {
        r = parse_list(s, ret);
    } else if (cursor_is_at(s, '{')) {
        *ret = parse_node_new(s, nm_value_map(s->r->a));
        cursor_advance(s);
        r = parse_items(s, *ret, true);
    } else {
        r = parse_scalar(s, ret);
    }
    hcl_depth_leave(s->r);
    if (r == 0)
        (*ret)->range = cursor_range_from(s, start);
    return r;
}

/* Returns the list of blocks of this name in a map. Creates it if it is absent. */
static struct hcl_node *node_block_list(struct parse *s, struct hcl_node *map,
                                        const char *name, struct hcl_range at_key)
{
    struct hcl_node *l = hcl_node_get(map, name);

    if (l && l->block)
        return l;
    l = parse_node_new(s, nm_value_list(s->r->a));
    l->block = true;
    l->key = name;
    l->key_range = l->range = at_key;
    node_append(s, map, l);
    return l;
}

/* Reads the labels and the body of a block. Its first name, which starts at `from`, was
 * already read. */
static int parse_block(struct parse *s, struct hcl_node *map, const char *name,
                       struct hcl_range at_key, const char *from)
{
    const char *last = from + (at_key.end.byte - at_key.start.byte);
    struct hcl_node *body;
    const char *label;
    int r;

    while (!cursor_is_at(s, '{')) {
        struct hcl_node *l = node_block_list(s, map, name, at_key),
                        *m = parse_node_new(s, nm_value_map(s->r->a));
        struct hcl_pos start = cursor_position(s);
        if (s->p == s->end || cursor_is_at(s, '}'))
            return parse_fail_at_end(
                s, 0,
                nm_arena_printf(s->r->a,
                                "key '%.*s' expected start of object ('{') "
                                "or assignment ('=')",
                                (int)(last - from), from));
        if (cursor_is_at(s, '='))
            return parse_fail(s, "nested object expected: LBRACE got: ASSIGN");
        if (parse_key(s, &label) < 0)
            return -EINVAL;
        last = s->p;
        at_key = m->range = cursor_range_from(s, start);
        node_append(s, l, m);
        map = m;
        name = label;
        cursor_skip_blanks(s);
    }
    r = parse_value(s, &body);
    if (r == 0)
        node_append(s, node_block_list(s, map, name, at_key), body);
    return r;
}

static int parse_items(struct parse *s, struct hcl_node *map, bool inner)
{
    for (cursor_skip_blanks(s); s->p < s->end && !(inner && cursor_is_at(s, '}'));
         cursor_skip_blanks(s)) {
        struct hcl_pos start = cursor_position(s);
        struct hcl_range at_key;
        const char *name;
        struct hcl_node *n;
        if (parse_key(s, &name) < 0)
            return -EINVAL;
        at_key = cursor_range_from(s, start);
        cursor_skip_blanks(s);
        if (cursor_is_at(s, '=') || cursor_is_at(s, ':')) {
            cursor_advance(s);
            cursor_skip_blanks(s);
            if (parse_value(s, &n) < 0)
                return -EINVAL;
            n->key = name;
            n->key_range = at_key;
            node_append(s, map, n);
        } else if (parse_block(s, map, name, at_key, s->text + start.byte) < 0) {
            return -EINVAL;
        }
    }
    if (inner && s->p == s->end)
        return parse_fail_at_end(s, 1, "object expected closing RBRACE got: EOF");
    if (inner)
        cursor_advance(s);
    return 0;
}

int agent_parse(struct hcl_run *r, const char *text, size_t n, const char *file,
                struct hcl_node **ret)
{
    struct parse s = {
        .r = r, .p = text, .text = text, .end = text + n, .bol = text, .line = 1
    };

    r->source = (struct hcl_source){ file, text, n };
    if (n > NM_HCL_FILE_MAX)
        return parse_fail(&s, "The file is too long.");
    if (n >= 3 && !memcmp(text, "\xef\xbb\xbf", 3))
        s.p = s.bol = text + 3;
    *ret = parse_node_new(&s, nm_value_map(r->a));
    (*ret)->range = cursor_range_from(&s, cursor_position(&s));
    return parse_items(&s, *ret, false);
}

int hcl1_tree_read(const char *text, size_t n, const char *filename, struct nm_arena *a,
                   struct nm_value **ret, struct hcl_diags *diags)
{
    struct hcl_run r = { .a = a, .diags = diags };
    struct hcl_node *root = NULL;

    if (!diags->arena)
        diags->arena = a;
    if (agent_parse(&r, text, n, filename, &root) < 0)
        return -EINVAL;
    *ret = root->value;
    return 0;
}
