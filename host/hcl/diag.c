/* SPDX-License-Identifier: Apache-2.0 */
/* Collects HCL errors and warnings and prints them in three forms; also counts the
 * resources that an evaluation uses and enforces their limits.
 *
 * [I1] A limit is reported once: r->stopped stays set, and all later hcl_spend_*() calls
 *      fail without a message.
 * [I2] A diagnostic is complete when it is added: texts and excerpt are copied, so the
 *      source can be freed. */
#include "hcl/syntax/ast.h"

#define EXCERPT_MAX 160                   /* longest excerpt of a source line, in bytes */
#define ARENA_MAX (4u * NM_HCL_VALUE_MAX) /* memory of one evaluation, in bytes */
#define REPORT_WIDTH 80
#define DIAGS_MAX 200 /* further diagnostics are counted but not kept */

void *hcl_list_grow(struct nm_arena *a, void *v, size_t n, size_t *cap, size_t item)
{
    void *p;

    if (n < *cap)
        return v;
    *cap = *cap ? *cap * 2 : 8;
    p = nm_arena_get_n(a, *cap, item);
    if (n)
        memcpy(p, v, n * item);
    return p;
}

struct hcl_range hcl_range_join(struct hcl_range a, struct hcl_range b)
{
    a.end = b.end;
    return a;
}

/* Returns the Levenshtein distance of two names; SIZE_MAX if one has more than 64 bytes.
 */
static size_t name_edit_distance(const char *a, const char *b)
{
    size_t row[65], n = strlen(a), m = strlen(b);

    if (n > 64 || m > 64)
        return SIZE_MAX;
    for (size_t j = 0; j <= m; j++)
        row[j] = j;
    for (size_t i = 1; i <= n; i++) {
        size_t diagonal = row[0];

        row[0] = i;
        for (size_t j = 1; j <= m; j++) {
            size_t above = row[j], best = NM_MIN(above, row[j - 1]) + 1;

            row[j] = NM_MIN(best, diagonal + (a[i - 1] != b[j - 1]));
            diagonal = above;
        }
    }
    return row[m];
}

const char *hcl_name_suggest(const char *s, const char *const *names, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (names[i] && name_edit_distance(s, names[i]) < 3)
            return names[i];
    return NULL;
}

void hcl_diags_done(struct hcl_diags *d)
{
    if (d->own_arena)
        nm_arena_unref(d->arena);
    memset(d, 0, sizeof *d);
}

/* Returns the source line where `range` starts and a line of carets below it; NULL if
 * there is no source. */
static const char *source_excerpt(struct nm_arena *a, const struct hcl_source *src,
                                  struct hcl_range range)
{
    struct nm_buf b = { 0 };
    size_t from = range.start.byte, to, len;
    int carets;
    char *text;

    if (!src || !src->text || from > src->n || !range.start.line)
        return NULL;
    while (from > 0 && src->text[from - 1] != '\n')
        from--;
    for (to = from; to < src->n && src->text[to] != '\n' && src->text[to] != '\r'; to++)
        ;
    len = to - from;
    if (len > EXCERPT_MAX) {
        len = EXCERPT_MAX;
        while (len > 0 && (src->text[from + len] & 0xc0) == 0x80)
            len--;
    }
    if (range.start.byte > from + len)
        return NULL;
    nm_buf_printf(&b, "%4d: ", range.start.line);
    nm_buf_put(&b, src->text + from, len);
    nm_buf_puts(&b, "\n      ");
    for (size_t i = from; i < range.start.byte; i++)
        if ((src->text[i] & 0xc0) != 0x80)
            nm_buf_putc(&b, src->text[i] == '\t' ? '\t' : ' ');
    carets = range.end.line == range.start.line ? range.end.col - range.start.col : 1;
    for (int i = 0; i < NM_MIN(NM_MAX(carets, 1), EXCERPT_MAX); i++)
        nm_buf_putc(&b, '^');
    text = nm_arena_str(a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return text;
}

void hcl_diag_add(struct hcl_diags *d, enum hcl_severity sev,
                  const struct hcl_source *source, struct hcl_range range,
                  const char *summary, const char *detail)
{
    struct hcl_diag *x;

    if (!d->arena) {
        d->arena = nm_arena_new();
        d->own_arena = true;
    }
    if (sev == HCL_ERROR)
        d->errors++;
    if (d->n >= DIAGS_MAX)
        return;
    d->v = hcl_list_grow(d->arena, d->v, d->n, &d->cap, sizeof *d->v);
    x = &d->v[d->n++];
    *x = (struct hcl_diag){ .severity = sev, .range = range };
    x->range.file = nm_arena_str(d->arena, range.file);
    x->summary = nm_arena_str(d->arena, summary);
    x->detail = nm_arena_str(d->arena, detail);
    if (range.file)
        x->excerpt = source_excerpt(d->arena, source, range);
}

static void diag_add_formatted(struct hcl_run *r, enum hcl_severity sev,
                               struct hcl_range range, const char *summary,
                               const char *fmt, va_list ap)
{
    const struct hcl_source *src =
        nm_streq(range.file, r->source.file) ? &r->source : NULL;
    char *detail;

    if (vasprintf(&detail, fmt, ap) < 0)
        abort();
    hcl_diag_add(r->diags, sev, src, range, summary, detail);
    free(detail);
}

int hcl_error(struct hcl_run *r, struct hcl_range range, const char *summary,
              const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    diag_add_formatted(r, HCL_ERROR, range, summary, fmt, ap);
    va_end(ap);
    return -EINVAL;
}

void hcl_warn(struct hcl_run *r, struct hcl_range range, const char *summary,
              const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    diag_add_formatted(r, HCL_WARNING, range, summary, fmt, ap);
    va_end(ap);
}

/* ---- limits ------------------------------------------------------------------------ */
static bool run_report_limit(struct hcl_run *r, struct hcl_range range, const char *what,
                             size_t max)
{
    if (!r->stopped)
        hcl_error(r, range, "Too much to evaluate",
                  "This file needs more than %zu %s, which is the limit.", max, what);
    r->stopped = true;
    return false;
}

/* Returns the limit for this evaluation: `max` on the command line, and a quarter of
 * `max` on servers, because they evaluate files from any client. */
static size_t run_limit(const struct hcl_run *r, size_t max)
{
    return r->in && !r->in->allow_fs ? max / 4 : max;
}

bool hcl_spend_node(struct hcl_run *r, struct hcl_range range)
{
    return !r->stopped &&
           (++r->nodes <= NM_HCL_NODES_MAX ||
            run_report_limit(r, range, "syntax elements", NM_HCL_NODES_MAX));
}

/* Checks the growth of the arena, which also contains what the other counters miss:
 * numbers, types, syntax trees. */
static bool run_check_arena(struct hcl_run *r, struct hcl_range range)
{
    size_t size = nm_arena_size(r->a), max = run_limit(r, ARENA_MAX);

    if (!r->arena_start)
        r->arena_start = size + 1;
    return size - r->arena_start < max || size < r->arena_start ||
           run_report_limit(r, range, "bytes of memory", max);
}

bool hcl_spend_step(struct hcl_run *r, struct hcl_range range)
{
    size_t max = run_limit(r, NM_HCL_STEPS_MAX);

    return !r->stopped &&
           (++r->steps <= max || run_report_limit(r, range, "evaluation steps", max)) &&
           (r->steps % 64 || run_check_arena(r, range));
}

bool hcl_spend_bytes(struct hcl_run *r, size_t n, struct hcl_range range)
{
    size_t max = run_limit(r, NM_HCL_VALUE_MAX);

    if (r->stopped)
        return false;
    if (n > max - r->bytes)
        return run_report_limit(r, range, "bytes of values", max);
    r->bytes += n;
    return true;
}

bool hcl_depth_enter(struct hcl_run *r, struct hcl_range range)
{
    if (++r->depth <= NM_DEPTH_MAX && !r->stopped)
        return true;
    if (!r->stopped)
        hcl_error(r, range, "Nested too deeply",
                  "More than %d levels of nesting are not supported.", NM_DEPTH_MAX);
    r->stopped = true;
    return false;
}

struct hcl_mark hcl_diags_mark(const struct hcl_run *r)
{
    return (struct hcl_mark){ r->diags->n, r->diags->errors };
}

/* A limit that was reached stays reported [I1], even inside of try(). */
void hcl_diags_truncate(struct hcl_run *r, struct hcl_mark m)
{
    if (r->stopped)
        return;
    r->diags->n = m.n;
    r->diags->errors = m.errors;
}

struct hcl_detached_diags hcl_diags_detach(struct hcl_run *r, struct hcl_mark m)
{
    struct hcl_detached_diags x = { .n = r->diags->n - m.n,
                                    .errors = r->diags->errors - m.errors };

    if (r->stopped || !x.errors)
        return (struct hcl_detached_diags){ 0 };
    x.v = NM_GET_N(r->a, x.n + 1, struct hcl_diag);
    if (x.n)
        memcpy(x.v, r->diags->v + m.n, x.n * sizeof *x.v);
    hcl_diags_truncate(r, m);
    return x;
}

void hcl_diags_attach(struct hcl_run *r, const struct hcl_detached_diags *x)
{
    struct hcl_diags *d = r->diags;

    for (size_t i = 0; i < x->n; i++) {
        d->v = hcl_list_grow(d->arena, d->v, d->n, &d->cap, sizeof *d->v);
        d->v[d->n++] = x->v[i];
    }
    d->errors += x->errors;
}

/* ---- printing ---------------------------------------------------------------------- */
static void range_write(const struct hcl_range *range, struct nm_buf *out)
{
    if (!range->file)
        nm_buf_puts(out, "<nil>");
    else if (range->start.line == range->end.line)
        nm_buf_printf(out, "%s:%d,%d-%d", range->file, range->start.line,
                      range->start.col, range->end.col);
    else
        nm_buf_printf(out, "%s:%d,%d-%d,%d", range->file, range->start.line,
                      range->start.col, range->end.line, range->end.col);
}

const char *hcl_range_text(struct nm_arena *a, struct hcl_range range)
{
    struct nm_buf b = { 0 };
    const char *text;

    range_write(&range, &b);
    text = nm_arena_str(a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return text;
}

void hcl_diag_text(const struct hcl_diag *d, struct nm_buf *out)
{
    range_write(&d->range, out);
    nm_buf_printf(out, ": %s; %s", d->summary, d->detail);
}

void hcl_diags_text(const struct hcl_diags *d, struct nm_buf *out)
{
    size_t shown = 0;

    for (size_t i = 0; i < d->n; i++) {
        if (d->v[i].severity != HCL_ERROR)
            continue;
        if (shown++)
            nm_buf_putc(out, '\n');
        hcl_diag_text(&d->v[i], out);
        if (d->first_only)
            break;
    }
    if (shown && shown < d->errors)
        nm_buf_printf(out, ", and %zu other diagnostic(s)", d->errors - shown);
}

/* Writes text in lines of at most REPORT_WIDTH bytes, broken at blanks. */
static void text_write_wrapped(const char *s, struct nm_buf *out)
{
    size_t col = 0;

    while (*s) {
        size_t blanks = strspn(s, " "), n = strcspn(s + blanks, " \n");

        if (s[blanks] == '\n') {
            nm_buf_putc(out, '\n');
            s += blanks + 1;
            col = 0;
            continue;
        }
        if (col && col + blanks + n > REPORT_WIDTH) {
            nm_buf_putc(out, '\n');
            col = blanks = 0;
            s += strspn(s, " ");
        }
        nm_buf_put(out, s, blanks + n);
        col += blanks + n;
        s += blanks + n;
    }
    nm_buf_putc(out, '\n');
}

/* Writes a line of the user's file. Control characters, which a terminal would execute,
 * and invalid UTF-8 become "?". */
static void excerpt_write(const char *s, struct nm_buf *out)
{
    size_t remaining = strlen(s), n;
    uint32_t cp;

    for (; remaining; s += n, remaining -= n) {
        n = nm_utf8_next(s, remaining, &cp);
        if (n == 0 || (cp < 0x20 && cp != '\n' && cp != '\t') ||
            (cp >= 0x7f && cp < 0xa0)) {
            nm_buf_putc(out, '?');
            n = n ? n : 1;
        } else {
            nm_buf_put(out, s, n);
        }
    }
    nm_buf_putc(out, '\n');
}

void hcl_diags_report(const struct hcl_diags *d, struct nm_buf *out)
{
    for (size_t i = 0; i < d->n; i++) {
        const struct hcl_diag *x = &d->v[i];

        nm_buf_printf(out, "%s%s: %s\n\n", i ? "\n" : "",
                      x->severity == HCL_ERROR ? "Error" : "Warning", x->summary);
        if (x->range.file)
            nm_buf_printf(out, "  on %s line %d:\n", x->range.file, x->range.start.line);
        if (x->excerpt)
            excerpt_write(x->excerpt, out);
        if (x->range.file)
            nm_buf_putc(out, '\n');
        text_write_wrapped(x->detail, out);
    }
}
