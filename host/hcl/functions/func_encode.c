/* SPDX-License-Identifier: Apache-2.0 */
/* HCL functions that encode and decode base64, URLs, JSON and CSV. */
#include "base/text/url.h"
#include "hcl/functions/call.h"

#define STR(i) (c->v[i]->s)
#define LEN(i) (c->v[i]->len)

static struct hcl_val *call_return_text(struct hcl_call *c, struct nm_buf *b)
{
    struct hcl_val *v = NULL;

    if (hcl_call_reserve(c, b->n))
        v = hcl_strn(c->r->a, b->p ? (char *)b->p : "", b->n);
    nm_buf_done(b);
    return v;
}

struct hcl_val *hcl_fn_base64encode(struct hcl_call *c)
{
    struct nm_buf b = { 0 };

    nm_base64(&b, STR(0), LEN(0), false);
    return call_return_text(c, &b);
}

/* Padding is required; line ends are ignored. */
struct hcl_val *hcl_fn_base64decode(struct hcl_call *c)
{
    struct nm_buf b = { 0 };

    if (nm_unbase64(&b, STR(0), LEN(0), false) < 0) {
        nm_buf_done(&b);
        return hcl_call_fail(c, "failed to decode base64 data '%s'", STR(0));
    }
    if (!nm_utf8_valid(b.p ? (char *)b.p : "", b.n)) {
        nm_buf_done(&b);
        return hcl_call_fail(
            c, "the result of decoding the the provided string is not valid UTF-8");
    }
    return call_return_text(c, &b);
}

struct hcl_val *hcl_fn_urlencode(struct hcl_call *c)
{
    struct nm_buf b = { 0 };

    nm_url_put_query(&b, STR(0), LEN(0));
    return call_return_text(c, &b);
}

/* Writes a JSON string in which <, > and & are escaped, so that it is safe inside of
 * HTML. */
static void json_write_string(const char *s, size_t n, struct nm_buf *out)
{
    struct nm_buf b = { 0 };

    nm_json_string(&b, s, n);
    for (size_t i = 0; i < b.n; i++) {
        if (strchr("<>&", b.p[i]) && b.p[i])
            nm_buf_printf(out, "\\u%04x", b.p[i]);
        else
            nm_buf_putc(out, b.p[i]);
    }
    nm_buf_done(&b);
}

/* ---- JSON -------------------------------------------------------------------------- */
void hcl_json_text(struct hcl_run *r, const struct hcl_val *v, struct nm_buf *out)
{
    if (out->n > NM_HCL_VALUE_MAX)
        return;
    if (v->state != HCL_KNOWN) {
        nm_buf_puts(out, "null");
        return;
    }
    switch (v->type->kind) {
    case HCL_BOOL:
        nm_buf_puts(out, v->b ? "true" : "false");
        return;
    case HCL_NUMBER:
        nm_buf_puts(out, hcl_num_text(r->a, v));
        return;
    case HCL_STRING:
        json_write_string(v->s, v->len, out);
        return;
    default:
        break;
    }
    nm_buf_putc(out, v->k ? '{' : '[');
    for (size_t i = 0; i < v->n; i++) {
        if (i)
            nm_buf_putc(out, ',');
        if (v->k) {
            json_write_string(v->k[i], strlen(v->k[i]), out);
            nm_buf_putc(out, ':');
        }
        hcl_json_text(r, v->v[i], out);
    }
    nm_buf_putc(out, v->k ? '}' : ']');
}

struct hcl_val *hcl_fn_jsonencode(struct hcl_call *c)
{
    struct nm_buf b = { 0 };

    hcl_json_text(c->r, c->v[0], &b);
    return call_return_text(c, &b);
}

static struct hcl_val *val_from_json(struct hcl_run *r, const struct hcl_json *j)
{
    struct hcl_val **v;

    switch (j->type) {
    case NM_NULL:
        return hcl_null(r->a, &hcl_any);
    case NM_BOOL:
        return hcl_bool_val(r->a, j->b);
    case NM_STRING:
        return hcl_strn(r->a, j->s, j->len);
    case NM_LIST:
    case NM_MAP:
        break;
    default:
        return hcl_num_parse(r->a, j->s, j->len);
    }
    v = NM_GET_N(r->a, j->n + 1, struct hcl_val *);
    for (size_t i = 0; i < j->n; i++)
        v[i] = val_from_json(r, j->v[i]);
    return j->type == NM_MAP ? hcl_object(r->a, j->k, v, j->n) : hcl_tuple(r->a, v, j->n);
}

/* For an incomplete keyword such as "tru.", moves *at to the first wrong character and
 * returns which character is expected. */
static const char *json_describe_keyword(struct nm_arena *a, const char *s, size_t n,
                                         size_t *at)
{
    static const char *const words[] = { "true", "false", "null" };

    for (size_t i = 0; i < NM_COUNT(words); i++) {
        size_t k = 0;

        while (*at + k < n && words[i][k] && s[*at + k] == words[i][k])
            k++;
        if (!k || !words[i][k])
            continue;
        *at += k;
        return nm_arena_printf(a, "in literal %s (expecting '%c')", words[i],
                               words[i][k]);
    }
    return "looking for beginning of value";
}

/* Reports a JSON syntax error in the words of Go's decoder. */
static struct hcl_val *json_report_error(struct hcl_call *c, const struct hcl_diag *d)
{
    static const struct {
        const char *summary, *where;
    } places[] = {
        { "Invalid start of value", "looking for beginning of value" },
        { "Trailing comma in array", "looking for beginning of value" },
        { "Trailing comma in object", "looking for beginning of object key string" },
        { "Invalid object property name", "" },
        { "Missing property value colon", "after object key" },
        { "Missing attribute separator", "after object key:value pair" },
        { "Missing array element separator", "after array element" },
    };
    size_t at = d->range.start.byte;
    bool number = !strcmp(d->summary, "Invalid JSON number"),
         cut = LEN(0) && strchr(".eE+-", STR(0)[LEN(0) - 1]);
    const char *where = "in string literal";
    uint32_t cp;

    if (!strcmp(d->summary, "Extraneous data after value") || (number && !cut))
        return hcl_call_fail(c, "extraneous data after JSON object");
    if (!strcmp(d->summary, "Invalid JSON keyword"))
        where = json_describe_keyword(c->r->a, STR(0), LEN(0), &at);
    for (size_t i = 0; i < NM_COUNT(places); i++)
        if (!strcmp(d->summary, places[i].summary))
            where = places[i].where;
    if (number || strstr(d->detail, "no closing quote"))
        return hcl_call_fail(c, "unexpected EOF");
    if (at >= LEN(0))
        return hcl_call_fail(c, "EOF");
    return hcl_call_fail(c, "invalid character '%.*s'%s%s",
                         (int)NM_MAX(nm_utf8_next(STR(0) + at, LEN(0) - at, &cp), 1),
                         STR(0) + at, *where ? " " : "", where);
}

struct hcl_val *hcl_fn_jsondecode(struct hcl_call *c)
{
    struct hcl_source back = c->r->source;
    struct hcl_mark m = hcl_diags_mark(c->r);
    const struct hcl_json *j;
    struct hcl_val *v = NULL;

    if (!hcl_call_reserve(c, LEN(0)))
        return NULL;
    if (hcl_json_parse(c->r, STR(0), LEN(0), back.file, &j) == 0)
        v = val_from_json(c->r, j);
    else if (c->r->diags->n > m.n)
        json_report_error(c, &c->r->diags->v[m.n]);
    else
        hcl_call_fail(c, "invalid JSON");
    c->r->source = back;
    hcl_diags_truncate(c->r, m);
    return v;
}

/* ---- CSV --------------------------------------------------------------------------- */
struct csv {
    struct hcl_call *c;
    const char *p, *end;
    int line;
    struct hcl_val **v; /* fields of the current record */
    size_t n, cap;
};

static void csv_add_field(struct csv *d, const char *s, size_t n)
{
    d->v = hcl_list_grow(d->c->r->a, d->v, d->n, &d->cap, sizeof *d->v);
    d->v[d->n++] = hcl_strn(d->c->r->a, s, n);
}

static bool csv_is_at_line_end(const struct csv *d)
{
    return d->p == d->end || *d->p == '\n' ||
           (*d->p == '\r' && (d->p + 1 == d->end || d->p[1] == '\n'));
}

static bool csv_fail(struct csv *d, const char *what)
{
    hcl_call_fail(d->c, "CSV parse error on line %d: %s", d->line, what);
    return false;
}

/* Reads a quoted field. The cursor is after the opening quote. */
static bool csv_read_quoted_field(struct csv *d)
{
    struct nm_buf b = { 0 };
    int started = d->line;

    for (;;) {
        if (d->p == d->end) {
            nm_buf_done(&b);
            d->line = started;
            return csv_fail(d, "extraneous or missing \" in quoted-field");
        }
        if (*d->p == '"') {
            d->p++;
            if (d->p == d->end || *d->p != '"')
                break;
        }
        if (*d->p == '\n')
            d->line++;
        if (!(*d->p == '\r' && d->p + 1 < d->end && d->p[1] == '\n'))
            nm_buf_putc(&b, *d->p);
        d->p++;
    }
    csv_add_field(d, b.p ? (char *)b.p : "", b.n);
    nm_buf_done(&b);
    if (!csv_is_at_line_end(d) && *d->p != ',')
        return csv_fail(d, "extraneous or missing \" in quoted-field");
    return true;
}

static bool csv_read_plain_field(struct csv *d)
{
    const char *from = d->p;

    for (; !csv_is_at_line_end(d) && *d->p != ','; d->p++)
        if (*d->p == '"')
            return csv_fail(d, "bare \" in non-quoted-field");
    csv_add_field(d, from, (size_t)(d->p - from));
    return true;
}

/* Reads one record. Returns false at the end of the text and after an error. */
static bool csv_read_record(struct csv *d)
{
    while (d->p < d->end && csv_is_at_line_end(d)) { /* empty lines are not records */
        d->line += *d->p == '\n';
        d->p++;
    }
    if (d->p == d->end || !hcl_call_reserve(d->c, 64))
        return false;
    d->n = 0;
    for (;;) {
        bool more = false;

        if (*d->p == '"') {
            d->p++;
            more = csv_read_quoted_field(d);
        } else {
            more = csv_read_plain_field(d);
        }
        if (!more)
            return false;
        if (csv_is_at_line_end(d))
            break;
        d->p++;
        if (d->p == d->end) {
            csv_add_field(d, "", 0);
            break;
        }
    }
    return true;
}

static const char **csv_read_header(struct hcl_call *c, struct csv *d)
{
    const char **k;

    if (!csv_read_record(d)) {
        if (!c->why)
            hcl_call_fail(c, "missing header line");
        return NULL;
    }
    k = NM_GET_N(c->r->a, d->n + 1, const char *);
    for (size_t i = 0; i < d->n; i++) {
        k[i] = d->v[i]->s;
        for (size_t j = 0; j < i; j++)
            if (!strcmp(k[i], k[j])) {
                hcl_call_fail(c, "duplicate column name \"%s\"", k[i]);
                return NULL;
            }
    }
    return k;
}

struct hcl_val *hcl_fn_csvdecode(struct hcl_call *c)
{
    struct csv d = { .c = c, .p = STR(0), .end = STR(0) + LEN(0), .line = 1 };
    const char **k = csv_read_header(c, &d);
    size_t columns = d.n, n = 0, cap = 0;
    struct hcl_val **rows = NULL,
                   **texts = NM_GET_N(c->r->a, columns + 1, struct hcl_val *);

    while (k && csv_read_record(&d)) {
        if (d.n != columns) {
            csv_fail(&d, "wrong number of fields");
            return NULL;
        }
        if (!hcl_call_reserve(c, columns * 64))
            return NULL;
        rows = hcl_list_grow(c->r->a, rows, n, &cap, sizeof *rows);
        rows[n++] = hcl_object(c->r->a, k, d.v, d.n);
        d.line += d.p < d.end;
        d.p += d.p < d.end && *d.p == '\r';
        d.p += d.p < d.end;
    }
    if (c->why || !k)
        return NULL;
    for (size_t i = 0; i < columns; i++)
        texts[i] = hcl_str(c->r->a, "");
    return hcl_list(c->r->a, hcl_object(c->r->a, k, texts, columns)->type, rows, n);
}
