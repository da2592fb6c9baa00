/* SPDX-License-Identifier: Apache-2.0 */
/* Reads JSON as a syntax of HCL: each value has a position and can be converted to an
 * expression.
 *
 * A string is a template ("${...}" is evaluated), a number keeps its digits, and arrays
 * and objects become constructors. The member "//" is a comment. */
#include "hcl/syntax/scan.h"
#include "hcl/value.h"

struct reader {
    struct hcl_run *r;
    const char *s, *end;
    struct hcl_pos pos;
    bool failed;
};

static struct hcl_range json_range_from(const struct reader *d, struct hcl_pos from)
{
    return (struct hcl_range){ .file = d->r->source.file, .start = from, .end = d->pos };
}

static void json_advance(struct reader *d, size_t n)
{
    hcl_pos_advance(&d->pos, d->s, n);
    d->s += n;
}

static void json_skip_blanks(struct reader *d)
{
    size_t n = 0;

    while (d->s + n < d->end && strchr(" \t\r\n", d->s[n]) && d->s[n])
        n++;
    json_advance(d, n);
}

/* Reports an error at the next n bytes. */
static void json_fail(struct reader *d, size_t n, const char *summary, const char *detail)
{
    struct hcl_pos from = d->pos;

    if (d->failed || d->r->stopped) {
        d->failed = true;
        return;
    }
    d->failed = true;
    json_advance(d, NM_MIN(n, (size_t)(d->end - d->s)));
    hcl_error(d->r, json_range_from(d, from), summary, "%s", detail);
}

static struct hcl_json *json_node_new(struct reader *d, enum nm_value_type type,
                                      struct hcl_pos from)
{
    struct hcl_json *j = NM_GET(d->r->a, struct hcl_json);

    j->type = type;
    j->range = json_range_from(d, from);
    if (!hcl_spend_node(d->r, j->range))
        d->failed = true;
    return j;
}

/* ---- scalars ----------------------------------------------------------------------- */
/* Returns the closing quote of the string at the cursor, or NULL. */
static const char *json_string_end(const struct reader *d)
{
    for (const char *p = d->s + 1; p < d->end && *p != '\n'; p++) {
        if (*p == '\\')
            p++;
        else if (*p == '"')
            return p;
    }
    return NULL;
}

static struct hcl_json *json_parse_string(struct reader *d)
{
    const char *close = json_string_end(d);
    struct nm_value *v;
    struct nm_error e = { 0 };
    struct hcl_pos from = d->pos;
    struct hcl_json *j;
    size_t n;

    if (!close) {
        json_fail(d, 1, "Invalid JSON string", "The given string has no closing quote.");
        return json_node_new(d, NM_NULL, from);
    }
    n = (size_t)(close + 1 - d->s);
    if (nm_value_from_json(d->r->a, d->s, n, &v, &e) < 0 || v->type != NM_STRING) {
        json_fail(d, n, "Invalid JSON string",
                  "There is a syntax error in the given JSON string.");
        return json_node_new(d, NM_NULL, from);
    }
    json_advance(d, n);
    j = json_node_new(d, NM_STRING, from);
    j->s = v->s;
    j->len = v->len;
    return j;
}

/* Checks a number that hcl_num_parse() accepts: JSON permits no plus sign, no leading
 * zeros and no point without digits on both sides. */
static bool json_number_is_valid(const char *text, size_t n, struct nm_arena *a)
{
    const char *s = nm_arena_strn(a, text, n);
    size_t i = s[0] == '-', point = i + strspn(s + i, "0123456789");

    if (point == i || (s[i] == '0' && point > i + 1))
        return false;
    return point == n || s[point] != '.' || (s[point + 1] >= '0' && s[point + 1] <= '9');
}

static struct hcl_json *json_parse_number(struct reader *d)
{
    struct hcl_pos from = d->pos;
    const char *s = d->s;
    struct hcl_json *j;
    size_t n = 0;

    while (s + n < d->end && s[n] && strchr("0123456789+-.eE", s[n]))
        n++;
    if (!hcl_num_parse(d->r->a, s, n) || !json_number_is_valid(s, n, d->r->a)) {
        json_fail(d, n, "Invalid JSON number",
                  "There is a syntax error in the given JSON number.");
        return json_node_new(d, NM_NULL, from);
    }
    json_advance(d, n);
    j = json_node_new(d, NM_FLOAT, from);
    j->s = nm_arena_strn(d->r->a, s, n);
    j->len = n;
    return j;
}

static struct hcl_json *json_parse_keyword(struct reader *d)
{
    struct hcl_pos from = d->pos;
    struct hcl_json *j;
    size_t n = 0;

    while (d->s + n < d->end &&
           ((d->s[n] >= 'a' && d->s[n] <= 'z') || (d->s[n] >= 'A' && d->s[n] <= 'Z')))
        n++;
    if ((n == 4 && !memcmp(d->s, "true", 4)) || (n == 5 && !memcmp(d->s, "false", 5))) {
        bool yes = n == 4;

        json_advance(d, n);
        j = json_node_new(d, NM_BOOL, from);
        j->b = yes;
        return j;
    }
    if (n == 4 && !memcmp(d->s, "null", 4)) {
        json_advance(d, n);
        return json_node_new(d, NM_NULL, from);
    }
    if (n)
        json_fail(d, n, "Invalid JSON keyword", "This is not a valid JSON keyword.");
    else
        json_fail(d, 1, d->s == d->end ? "Missing JSON value" : "Invalid start of value",
                  "A JSON value must start with a brace, a bracket, a number, a string, "
                  "or a keyword.");
    return json_node_new(d, NM_NULL, from);
}

/* ---- arrays and objects ------------------------------------------------------------ */
static struct hcl_json *json_parse_value(struct reader *d);

static bool json_next_is(struct reader *d, char c)
{
    json_skip_blanks(d);
    return d->s < d->end && *d->s == c;
}

static void json_add_member(struct reader *d, struct hcl_json *j, size_t cap[3],
                            const char *key, struct hcl_range range, struct hcl_json *v)
{
    j->v = hcl_list_grow(d->r->a, j->v, j->n, &cap[0], sizeof *j->v);
    if (key) {
        j->k = hcl_list_grow(d->r->a, j->k, j->n, &cap[1], sizeof *j->k);
        j->k_range =
            hcl_list_grow(d->r->a, j->k_range, j->n, &cap[2], sizeof *j->k_range);
        j->k[j->n] = key;
        j->k_range[j->n] = range;
    }
    j->v[j->n++] = v;
}

/* Skips one token: a string, a punctuation character, or a sequence of other characters.
 */
static void json_skip_token(struct reader *d)
{
    const char *close;

    json_skip_blanks(d);
    if (d->s == d->end)
        return;
    close = *d->s == '"' ? json_string_end(d) : NULL;
    if (close)
        json_advance(d, (size_t)(close + 1 - d->s));
    else if (strchr("{}[]:,\"", *d->s))
        json_advance(d, 1);
    else
        json_advance(d, NM_MAX(strcspn(d->s, " \t\r\n{}[]:,\""), 1));
}

/* Skips to the end of the brackets that are open at an unexpected token, because HCL
 * reports the position after the closing brackets. */
static void json_skip_open_brackets(struct reader *d)
{
    int open = 0;

    do {
        json_skip_blanks(d);
        if (d->s == d->end)
            return;
        open += *d->s == '{' || *d->s == '[';
        if (*d->s == '}' || *d->s == ']') {
            open--;
            json_skip_token(d);
            if (open < 1)
                break;
            continue;
        }
        json_skip_token(d);
    } while (true);
    json_skip_blanks(d);
}

/* Reads the comma before the next member or element. Returns false at the closing bracket
 * and after an error. */
static bool json_read_comma(struct reader *d, char close)
{
    const char *p;

    json_skip_blanks(d);
    if (d->failed || (d->s < d->end && *d->s == close))
        return false;
    if (d->s == d->end) {
        json_fail(d, 1, close == '}' ? "Unclosed object" : "Unclosed array",
                  "The document ends before this value is closed.");
        return false;
    }
    if (close == ']' && *d->s == ':') {
        json_skip_open_brackets(d);
        json_fail(d, 1, "Invalid array value",
                  "A colon is not used to introduce values in a JSON array.");
        return false;
    }
    if (*d->s != ',') {
        json_skip_open_brackets(d);
        if (close == ']')
            json_skip_token(d);
        json_skip_blanks(d);
        json_fail(
            d, 1, "Missing attribute separator comma",
            close == '}'
                ? "A comma must appear between each property definition in an object."
                : "A comma must appear between each value in an array.");
        return false;
    }
    for (p = d->s + 1; p < d->end && *p && strchr(" \t\r\n", *p); p++)
        ;
    if (p < d->end && *p == close) {
        json_fail(d, 1,
                  close == '}' ? "Trailing comma in object" : "Trailing comma in array",
                  close == '}' ? "JSON does not permit a trailing comma after the final "
                                 "property in an object."
                               : "JSON does not permit a trailing comma after the final "
                                 "element in an array.");
        return false;
    }
    json_advance(d, 1);
    return true;
}

static void json_parse_member(struct reader *d, struct hcl_json *j, size_t cap[3])
{
    struct hcl_json *key;

    json_skip_blanks(d);
    if (d->s == d->end || *d->s != '"') {
        json_fail(d, 1, "Invalid object property name",
                  "A JSON object property name must be a quoted string.");
        return;
    }
    key = json_parse_string(d);
    if (!d->failed && !json_next_is(d, ':')) {
        json_fail(d, 1, "Missing property value colon",
                  "A colon must appear between an object property's name and its "
                  "value.");
        return;
    }
    if (d->failed)
        return;
    json_advance(d, 1);
    json_add_member(d, j, cap, key->s, key->range, json_parse_value(d));
}

static struct hcl_json *json_parse_container(struct reader *d)
{
    struct hcl_pos from = d->pos;
    char close = *d->s == '{' ? '}' : ']';
    struct hcl_json *j;
    size_t cap[3] = { 0 };

    json_advance(d, 1);
    j = json_node_new(d, close == '}' ? NM_MAP : NM_LIST, from);
    j->open = j->range;
    if (!hcl_depth_enter(d->r, j->open))
        d->failed = true;
    if (!json_next_is(d, close)) {
        do {
            if (d->failed)
                break;
            if (close == '}')
                json_parse_member(d, j, cap);
            else
                json_add_member(d, j, cap, NULL, j->open, json_parse_value(d));
        } while (json_read_comma(d, close));
    }
    hcl_depth_leave(d->r);
    if (d->failed)
        return j;
    from = d->pos;
    json_advance(d, 1);
    j->close = json_range_from(d, from);
    j->range = hcl_range_join(j->open, j->close);
    return j;
}

static struct hcl_json *json_parse_value(struct reader *d)
{
    json_skip_blanks(d);
    if (d->s == d->end)
        return json_parse_keyword(d);
    switch (*d->s) {
    case '{':
    case '[':
        return json_parse_container(d);
    case '"':
        return json_parse_string(d);
    case '-':
    case '0' ... '9':
        return json_parse_number(d);
    default:
        return json_parse_keyword(d);
    }
}

int hcl_json_parse(struct hcl_run *r, const char *text, size_t n, const char *file,
                   const struct hcl_json **ret)
{
    struct reader d = {
        .r = r, .s = text, .end = text + n, .pos = { .line = 1, .col = 1 }
    };

    r->source = (struct hcl_source){ .file = file, .text = text, .n = n };
    *ret = NM_GET(r->a, struct hcl_json);
    if (hcl_utf8_check(r, text, n, d.pos) < 0)
        return -EINVAL;
    *ret = json_parse_value(&d);
    json_skip_blanks(&d);
    if (!d.failed && d.s < d.end)
        json_fail(&d, 1, "Extraneous data after value",
                  "Extra characters appear after the JSON value.");
    return d.failed ? -EINVAL : 0;
}

/* ---- expressions ------------------------------------------------------------------- */
static struct hcl_expr *json_expr_new(struct hcl_run *r, enum hcl_expr_kind k,
                                      struct hcl_range range)
{
    struct hcl_expr *e = NM_GET(r->a, struct hcl_expr);

    e->kind = hcl_spend_node(r, range) ? k : HCL_E_BAD;
    e->range = range;
    return e;
}

static struct hcl_expr *json_expr_literal(struct hcl_run *r, struct hcl_range range,
                                          struct hcl_val *v)
{
    struct hcl_expr *e = json_expr_new(r, HCL_E_LITERAL, range);

    e->val = v;
    return e;
}

static struct hcl_expr *json_expr_template(struct hcl_run *r, const char *s, size_t n,
                                           struct hcl_range range, bool literal)
{
    struct hcl_expr *e;
    struct hcl_pos inside = range.start;

    if (literal || !(memmem(s, n, "${", 2) || memmem(s, n, "%{", 2)))
        return json_expr_literal(r, range, hcl_strn(r->a, s, n));
    inside.col++;
    inside.byte++;
    if (hcl_parse_template(r, s, n, inside, &e) < 0)
        return json_expr_new(r, HCL_E_BAD, range);
    return e;
}

struct hcl_expr *hcl_json_expr(struct hcl_run *r, const struct hcl_json *j, bool literal)
{
    struct hcl_expr *e;

    switch (j->type) {
    case NM_NULL:
        return json_expr_literal(r, j->range, hcl_null(r->a, &hcl_any));
    case NM_BOOL:
        return json_expr_literal(r, j->range, hcl_bool_val(r->a, j->b));
    case NM_STRING:
        return json_expr_template(r, j->s, j->len, j->range, literal);
    case NM_LIST:
    case NM_MAP:
        break;
    default:
        return json_expr_literal(r, j->range, hcl_num_parse(r->a, j->s, j->len));
    }
    e = json_expr_new(r, j->type == NM_LIST ? HCL_E_TUPLE : HCL_E_OBJECT, j->range);
    e->items = NM_GET_N(r->a, j->n + 1, struct hcl_expr *);
    e->keys = NM_GET_N(r->a, j->n + 1, struct hcl_expr *);
    for (size_t i = 0; i < j->n; i++) {
        if (j->k && !strcmp(j->k[i], "//"))
            continue;
        if (j->k)
            e->keys[e->n] =
                json_expr_template(r, j->k[i], strlen(j->k[i]), j->k_range[i], literal);
        e->items[e->n++] = hcl_json_expr(r, j->v[i], literal);
    }
    return e;
}

struct hcl_expr *hcl_attr_expr(struct hcl_run *r, const struct hcl_attr *attr)
{
    return attr->expr ? attr->expr : hcl_json_expr(r, attr->json, false);
}
