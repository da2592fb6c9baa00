/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the KEY=value files that templates with env = true render:
 *
 *     line  = [ "export " ] key "=" value [ "#" comment ]
 *           | space text          continues the value of the line before it; has no "="
 *                                 (a "range" in a template writes such lines)
 *     key   = letter or "_", then also digits, "." and "/"
 *     value = any mix of  text          unchanged, up to a quote or "#"
 *                         "'" text "'"  unchanged
 *                         '"' text '"'  with the escapes of JSON
 *
 * Spaces at both ends of a value are removed, unless they are in quotes. */
#include <ctype.h>

#include "template/internal.h"

#define KEY_MAX 1024

struct envfile_line {
    const char *p, *end;
    struct nm_buf value;
    char what[80]; /* the error, without the line number */
};

static int envfile_fail(struct envfile_line *line, const char *fmt, ...) NM_PRINTF(2, 3);
static int envfile_fail(struct envfile_line *line, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(line->what, sizeof line->what, fmt, ap);
    va_end(ap);
    return -EINVAL;
}

static void envfile_skip_spaces(struct envfile_line *line)
{
    while (line->p < line->end && isspace((unsigned char)*line->p))
        line->p++;
}

/* ---- values ------------------------------------------------------------------------ */

static int envfile_parse_hex4(const struct envfile_line *line, uint32_t *ret)
{
    uint32_t v = 0;

    if (line->end - line->p < 4)
        return -EINVAL;
    for (int i = 0; i < 4; i++) {
        int c = tolower((unsigned char)line->p[i]);

        if (!isxdigit(c))
            return -EINVAL;
        v = v * 16 + (uint32_t)(c <= '9' ? c - '0' : c - 'a' + 10);
    }
    *ret = v;
    return 0;
}

/* Parses the digits after "\u". Two escapes that form a surrogate pair are one character.
 */
static int envfile_parse_unicode(struct envfile_line *line)
{
    uint32_t cp, low;
    char utf8[4];

    if (envfile_parse_hex4(line, &cp) < 0)
        return envfile_fail(line, "invalid \\u escape");
    line->p += 4;
    if (cp >= 0xd800 && cp < 0xdc00 && line->end - line->p >= 6 && line->p[0] == '\\' &&
        line->p[1] == 'u') {
        line->p += 2;
        if (envfile_parse_hex4(line, &low) == 0 && low >= 0xdc00 && low < 0xe000) {
            cp = 0x10000 + ((cp - 0xd800) << 10) + (low - 0xdc00);
            line->p += 4;
        } else {
            line->p -= 2;
        }
    }
    if (cp >= 0xd800 && cp < 0xe000)
        cp = 0xfffd;
    nm_buf_put(&line->value, utf8, nm_utf8_put(utf8, cp));
    return 0;
}

/* Parses the text after the opening quote, up to and including the closing quote. */
static int envfile_parse_double_quoted(struct envfile_line *line)
{
    static const char from[] = "nrtbf\"\\/", to[] = "\n\r\t\b\f\"\\/";

    while (line->p < line->end && *line->p != '"') {
        const char *at;

        if ((unsigned char)*line->p < ' ')
            return envfile_fail(line, "0x%02x is an invalid value character", *line->p);
        if (*line->p != '\\') {
            nm_buf_putc(&line->value, *line->p++);
            continue;
        }
        if (++line->p == line->end)
            break;
        if (*line->p == 'u') {
            line->p++;
            if (envfile_parse_unicode(line) < 0)
                return -EINVAL;
            continue;
        }
        at = strchr(from, *line->p++);
        if (!at || !*at)
            return envfile_fail(line, "invalid escape sequence: \"%c\"", line->p[-1]);
        nm_buf_putc(&line->value, to[at - from]);
    }
    if (line->p == line->end)
        return envfile_fail(line, "unmatched \"");
    line->p++;
    return 0;
}

static int envfile_parse_single_quoted(struct envfile_line *line)
{
    const char *q = memchr(line->p, '\'', (size_t)(line->end - line->p));

    if (!q)
        return envfile_fail(line, "unmatched '");
    nm_buf_put(&line->value, line->p, (size_t)(q - line->p));
    line->p = q + 1;
    return 0;
}

static int envfile_parse_value(struct envfile_line *line)
{
    size_t kept = 0; /* length without spaces at the end */
    int r = 0;

    envfile_skip_spaces(line);
    while (r == 0 && line->p < line->end && *line->p != '#') {
        char c = *line->p++;

        if (c == '"') {
            r = envfile_parse_double_quoted(line);
        } else if (c == '\'') {
            r = envfile_parse_single_quoted(line);
        } else {
            nm_buf_putc(&line->value, c);
            if (isspace((unsigned char)c))
                continue;
        }
        kept = line->value.n;
    }
    line->value.n = kept;
    return r;
}

/* ---- lines ------------------------------------------------------------------------- */

static int envfile_parse_key(struct envfile_line *line, struct nm_arena *arena,
                             const char **ret)
{
    const char *from = line->p, *eq = memchr(from, '=', (size_t)(line->end - from)),
               *stop = eq;

    if (!eq)
        return envfile_fail(line, "missing =");
    while (stop > from && isspace((unsigned char)stop[-1]))
        stop--;
    if (stop == from)
        return envfile_fail(line, "empty key");
    if (stop - from > KEY_MAX)
        return envfile_fail(line, "key is longer than %d bytes", KEY_MAX);
    if (!isalpha((unsigned char)*from) && *from != '_')
        return envfile_fail(line, "key must start with [A-Za-z_] but found '%c'", *from);
    for (const char *p = from; p < stop; p++)
        if (!isalnum((unsigned char)*p) && !strchr("/_.", *p))
            return envfile_fail(
                line, "key characters must be [A-Za-z0-9/_.] but found '%c'", *p);
    *ret = nm_arena_strn(arena, from, (size_t)(stop - from));
    line->p = eq + 1;
    return 0;
}

/* The variable of the last assignment, whose value further lines can continue. */
struct envfile_variable {
    const char *name; /* NULL: none */
    struct nm_buf value;
};

static void variable_store(struct envfile_variable *variable, struct nm_arena *arena,
                           nomad_map *map)
{
    if (variable->name)
        nm_map_add(arena, map, variable->name, nm_buf_cstr(&variable->value));
    variable->name = NULL;
    nm_buf_clear(&variable->value);
}

static int envfile_parse_line(struct envfile_line *line, struct nm_arena *arena,
                              struct envfile_variable *last, nomad_map *ret)
{
    const char *name = NULL;
    int r;

    envfile_skip_spaces(line);
    if (line->p == line->end || *line->p == '#')
        return 0;
    if (line->end - line->p > 7 && strncmp(line->p, "export ", 7) == 0)
        line->p += 7;
    r = envfile_parse_key(line, arena, &name);
    if (r == 0)
        r = envfile_parse_value(line);
    if (r < 0)
        return r;
    variable_store(last, arena, ret);
    last->name = name;
    nm_buf_puts(&last->value, nm_buf_cstr(&line->value));
    return 0;
}

/* Appends an indented line without "=" to the value before it. Returns false if the line
 * does not continue a value. */
static bool envfile_append_continuation(const struct envfile_line *line,
                                        struct envfile_variable *last)
{
    const char *from = line->p, *to = line->end;

    if (!last->name || from == to || !isblank((unsigned char)*from) ||
        memchr(from, '=', (size_t)(to - from)))
        return false;
    while (from < to && isspace((unsigned char)*from))
        from++;
    while (to > from && isspace((unsigned char)to[-1]))
        to--;
    if (from == to || *from == '#')
        return false;
    nm_buf_printf(&last->value, "%s%.*s", last->value.n ? " " : "", (int)(to - from),
                  from);
    return true;
}

int envfile_parse(const char *text, size_t length, struct nm_arena *arena, nomad_map *ret,
                  struct nm_error *reterr)
{
    const char *p = text, *end = text + length;
    struct envfile_variable last = { 0 };
    int r = 0;

    for (int no = 1; r == 0 && p < end; no++) {
        const char *nl = memchr(p, '\n', (size_t)(end - p));
        struct envfile_line line = { .p = p, .end = nl ? nl : end };

        if (!envfile_append_continuation(&line, &last) &&
            envfile_parse_line(&line, arena, &last, ret) < 0)
            r = nm_fail(reterr, NM_EINVALID, "error on line %d: %s", no, line.what);
        nm_buf_done(&line.value);
        p = nl ? nl + 1 : end;
    }
    variable_store(&last, arena, ret);
    nm_buf_done(&last.value);
    return r;
}

/* ---- predictions ------------------------------------------------------------------- */

/* Returns true if a word of the text is `name`, or if later output can complete it. */
static bool text_can_begin_key(const char *text, size_t size, const char *name)
{
    size_t length = strlen(name);

    for (size_t i = 0; i < size; i++)
        if ((!i || isspace((unsigned char)text[i - 1])) &&
            !memcmp(text + i, name, NM_MIN(length, size - i)) &&
            (size - i <= length || text[i + length] == '=' ||
             isspace((unsigned char)text[i + length])))
            return true;
    return false;
}

/* Any other value can contain a line break, and then a further assignment. */
static bool pipe_prints_one_line(const struct template_node *pipe)
{
    const struct template_node *last = pipe->kids[pipe->kids_n - 1]->kids[0];

    return last->type == NODE_IDENT && nm_streq(last->func->name, "toJSON");
}

static bool node_can_set(const struct template_node *node, const char *name)
{
    if (!node)
        return false;
    switch (node->type) {
    case NODE_TEXT:
        return text_can_begin_key(node->s, node->n, name);
    case NODE_ACTION: /* An assignment prints nothing. */
        return !node->pipe->ident_n && !pipe_prints_one_line(node->pipe);
    case NODE_IF:
    case NODE_RANGE:
    case NODE_WITH:
        return node_can_set(node->list, name) || node_can_set(node->other, name);
    case NODE_LIST:
        for (size_t i = 0; i < node->kids_n; i++)
            if (node_can_set(node->kids[i], name))
                return true;
        return false;
    default:
        return true;
    }
}

bool envfile_can_set(const struct template_set *set, const char *name)
{
    return node_can_set(set->main->root, name);
}

/* Returns the first line of a text between two actions that no env file can have, or
 * NULL. `is_first` and `is_last` mean that the text begins or ends the template. */
static const char *text_find_invalid_line(const struct template_token *text,
                                          bool is_first, bool is_last,
                                          struct nm_arena *arena)
{
    const char *end = text->s + text->n, *next;

    for (const char *from = text->s; from < end; from = next) {
        const char *to = memchr(from, '\n', (size_t)(end - from));
        struct envfile_variable last = { .name = "A" }; /* An action can have set it. */
        struct envfile_line line = { .p = from, .end = to ? to : end };
        nomad_map variables = { 0 };
        bool is_valid;

        next = to ? to + 1 : end;
        if (from == text->s && !is_first) /* An action begins this line. */
            continue;
        if (!to && !is_last) { /* An action completes this line, so only a name counts. */
            to = memchr(from, '=', (size_t)(end - from));
            line.end = to ? to + 1 : from;
        }
        is_valid = envfile_append_continuation(&line, &last) ||
                   envfile_parse_line(&line, arena, &last, &variables) == 0;
        nm_buf_done(&line.value);
        nm_buf_done(&last.value);
        if (!is_valid)
            return from;
    }
    return NULL;
}

unsigned envfile_find_invalid_line(const char *text, const char *left, const char *right,
                                   bool *ret_is_certain)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    size_t count;
    _cleanup_free_ struct template_token *tokens =
        template_tokenize(text, strlen(text), nm_empty(left) ? "{{" : left,
                          nm_empty(right) ? "}}" : right, arena, &count);
    enum template_token_type before = TOK_TEXT;
    const char *found = NULL;
    unsigned number = 1;
    int depth = 0;

    *ret_is_certain = false;
    for (size_t i = 0; i + 1 < count && !*ret_is_certain; i++) {
        enum template_token_type type = tokens[i].type;

        if (type == TOK_TEXT && (!found || !depth)) {
            const char *line = text_find_invalid_line(
                &tokens[i], i == 0, tokens[i + 1].type == TOK_EOF, arena);

            found = line ? line : found;
            *ret_is_certain = line && !depth;
        }
        if (before == TOK_LEFT)
            depth += (type == TOK_IF || type == TOK_WITH || type == TOK_RANGE ||
                      type == TOK_DEFINE || type == TOK_BLOCK) -
                     (type == TOK_END);
        if (type != TOK_SPACE)
            before = type;
    }
    if (!found)
        return 0;
    for (; text < found; text++)
        number += *text == '\n';
    return number;
}
