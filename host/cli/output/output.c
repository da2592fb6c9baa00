/* SPDX-License-Identifier: Apache-2.0 */
/* Formats output: columns, key-value blocks, times, sizes.
 *
 * Columns have Nomad's format (ryanuber/columnize): cells are separated by '|', columns
 * by two spaces, widths are counted in characters, and an empty cell is printed as
 * "<none>". */
#include "cli/cli_internal.h"

#include <math.h>
#include <signal.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"
#include "cli/output/template.h"

#define CELLS_MAX 24
#define RED "31"
#define YELLOW "33"

static struct {
    bool out, err;
} painted;

static void message_print_lines(const char *color, const char *text)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    fflush(stdout);
    if (painted.err)
        fprintf(stderr, "%c\033[%sm", CLI_OWN, color);
    fputs(cli_flatten_errors(arena, text), stderr);
    if (painted.err)
        fprintf(stderr, "%c\033[0m", CLI_OWN);
    fputc('\n', stderr);
}

static void message_print(const char *color, const char *fmt, va_list ap)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    nm_lines_vprintf(&text, NM_LINES_QUOTE, fmt, ap);
    message_print_lines(color, nm_buf_cstr(&text));
}

int cli_fail_lines(const char *text)
{
    message_print_lines(RED, text);
    return 1;
}

void cli_warn_lines(const char *text)
{
    message_print_lines(YELLOW, text);
}

NM_PRINTF(3, 4)
static void message_put(struct nm_buf *out, enum nm_lines_mode mode, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    nm_lines_vprintf(out, mode, fmt, ap);
    va_end(ap);
}

int cli_fail_submission(const struct cli *cli, const char *lead)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    message_put(&text, NM_LINES_KEEP, "%s: %s", lead, cli->err.what);
    return cli_fail_lines(nm_buf_cstr(&text));
}

void cli_warn_submission(const char *heading, const char *warnings)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    message_put(&text, NM_LINES_KEEP, "%s:\n%s\n", heading, warnings);
    cli_warn_lines(nm_buf_cstr(&text));
}

void cli_print_job_warnings(FILE *to, enum nm_lines_mode mode, const char *warnings)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    if (!*warnings)
        return;
    message_put(&text, mode, "Job Warnings:\n%s\n\n",
                cli_flatten_errors(arena, warnings));
    fputs(nm_buf_cstr(&text), to);
}

int cli_fail(const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    message_print(RED, fmt, ap);
    va_end(ap);
    return 1;
}

void cli_warn(const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    message_print(YELLOW, fmt, ap);
    va_end(ap);
}

static bool color_is_wanted(const struct cli *cli, int fd)
{
    const char *no = getenv("NOMAD_CLI_NO_COLOR"),
               *force = getenv("NOMAD_CLI_FORCE_COLOR");

    if (cli_flag(cli, "no-color") || (no && *no))
        return false;
    return cli_flag(cli, "force-color") || (force && *force) || isatty(fd);
}

bool cli_color_enabled(const struct cli *cli)
{
    return color_is_wanted(cli, STDOUT_FILENO);
}

void cli_color_init(const struct cli *cli)
{
    painted.out = color_is_wanted(cli, STDOUT_FILENO);
    painted.err = color_is_wanted(cli, STDERR_FILENO);
}

void cli_heading(const char *text)
{
    if (painted.out)
        printf("\n%c\033[1m%s%c\033[0m\n", CLI_OWN, text, CLI_OWN);
    else
        printf("\n%s\n", text);
}

void cli_print_event(struct cli *cli, const char *lead, const char *fmt, ...)
{
    va_list ap;

    fputs(lead, stdout);
    printf("%s: ", cli_timestamp(cli, nm_now_ns()));
    va_start(ap, fmt);
    cli_vfprintf(stdout, fmt, ap);
    va_end(ap);
    putchar('\n');
    fflush(stdout);
}

void cli_row(struct cli_table *table, const char *fmt, ...)
{
    char small[1024], *p = small;
    va_list ap;
    int n;

    va_start(ap, fmt);
    n = vsnprintf(small, sizeof small, fmt, ap);
    va_end(ap);
    if (n >= (int)sizeof small) {
        p = nm_alloc((size_t)n + 1);
        va_start(ap, fmt);
        vsnprintf(p, (size_t)n + 1, fmt, ap);
        va_end(ap);
    }
    for (char *q = p; *q; q++) /* a line end in a cell would break the row */
        if (*q == '\n')
            *q = ' ';
    nm_lines_printf(&table->rows, "%s\n", p);
    if (p != small)
        free(p);
}

const char *cli_errno(int code)
{
    static char text[128];

    if (abs(code) == EILSEQ)
        return "it contains null bytes and is not text";
    snprintf(text, sizeof text, "%s", strerror(abs(code)));
    /* keeps abbreviations such as "RFS ..." */
    if (text[0] >= 'A' && text[0] <= 'Z' && text[1] >= 'a')
        text[0] = (char)(text[0] - 'A' + 'a');
    return text;
}

static size_t text_get_width(const char *text)
{
    size_t n = 0;

    for (; *text; text++)
        n += (*text & 0xc0) != 0x80;
    return n;
}

/* Splits a row into trimmed cells. */
static size_t row_split_cells(char *row, char **cells)
{
    size_t n = 0;

    for (char *cell; n < CELLS_MAX && (cell = strsep(&row, "|"));) {
        cell += strspn(cell, " ");
        for (size_t k = strlen(cell); k && cell[k - 1] == ' ';)
            cell[--k] = '\0';
        cells[n++] = cell;
    }
    return n;
}

static void print_rows(struct cli_table *table, const char *indent, const char *glue,
                       const char *empty)
{
    FILE *to = table->to ? table->to : stdout;
    size_t width[CELLS_MAX] = { 0 };

    for (int pass = 0; pass < 2; pass++) {
        _cleanup_free_ char *text = nm_strdup(nm_buf_cstr(&table->rows));
        char *at = text, *cells[CELLS_MAX];

        for (char *row; (row = strsep(&at, "\n")) && at;) {
            size_t n = row_split_cells(row, cells);
            if (pass)
                fputs(indent, to);
            for (size_t i = 0; i < n; i++) {
                const char *cell = *cells[i] ? cells[i] : empty;
                size_t w = text_get_width(cell);
                if (!pass)
                    width[i] = NM_MAX(width[i], w);
                else if (i + 1 == n)
                    fputs(cell, to);
                else
                    fprintf(to, "%s%*s%s", cell, (int)(width[i] - w), "", glue);
            }
            if (pass)
                fputc('\n', to);
        }
    }
    nm_buf_done(&table->rows);
}

void cli_table_print(struct cli_table *table, const char *indent)
{
    print_rows(table, indent, "  ", "<none>");
}

void cli_table_print_raw(struct cli_table *table)
{
    print_rows(table, "", "  ", "");
}

void cli_kv_print(struct cli_table *table)
{
    print_rows(table, "", " = ", "<none>");
}

const char *cli_id(const struct cli *cli, const char *uuid)
{
    if (cli_flag(cli, "verbose") || strlen(uuid) < 8)
        return uuid;
    return nm_arena_strn(cli->arena, uuid, 8);
}

const char *cli_timestamp(const struct cli *cli, int64_t unix_ns)
{
    time_t sec = (time_t)(unix_ns / NM_SECOND);
    struct tm tm;
    char text[48];
    size_t n;

    localtime_r(&sec, &tm);
    n = strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%S%z", &tm);
    if (n >= 5 && !strcmp(text + n - 5, "+0000"))
        strcpy(text + n - 5, "Z");
    else if (n >= 5) { /* "+0200" becomes "+02:00" */
        memmove(text + n - 1, text + n - 2, 3);
        text[n - 2] = ':';
    }
    return nm_arena_str(cli->arena, text);
}

/* Rounds to whole seconds like Go: half a second is rounded up. */
static int64_t time_round_seconds(int64_t unix_ns)
{
    return (unix_ns + NM_SECOND / 2) / NM_SECOND;
}

/* Formats a duration with its two largest units, like prettyTimeDiff in Nomad's
 * command/helpers.go. */
const char *cli_ago(const struct cli *cli, int64_t unix_ns, int64_t now_ns)
{
    static const struct {
        const char *unit;
        int64_t sec;
    } units[] = { { "y", 31104000 }, { "mo", 2592000 }, { "d", 86400 },
                  { "h", 3600 },     { "m", 60 },       { "s", 1 } };
    int64_t d = time_round_seconds(now_ns) - time_round_seconds(unix_ns);
    const char *suffix = d >= 0 ? " ago" : " from now";
    char text[64] = "0s";
    size_t at = 0;

    if (unix_ns <= 0)
        return "";
    d = d < 0 ? -d : d;
    for (size_t i = 0, shown = 0; i < NM_COUNT(units) && shown < 2; i++) {
        int64_t v = d / units[i].sec;

        d -= v * units[i].sec;
        if (!v)
            continue;
        at += (size_t)snprintf(text + at, sizeof text - at, "%lld%s", (long long)v,
                               units[i].unit);
        shown++;
    }
    return nm_arena_printf(cli->arena, "%s%s", text, suffix);
}

const char *cli_time(const struct cli *cli, int64_t unix_ns)
{
    return cli_flag(cli, "verbose") ? cli_timestamp(cli, unix_ns)
                                    : cli_ago(cli, unix_ns, nm_now_ns());
}

const char *cli_bytes(const struct cli *cli, double bytes)
{
    char text[32];

    nm_bytes_text(bytes, text);
    return nm_arena_str(cli->arena, text);
}

void cli_print_json(json_t *value)
{
    _cleanup_free_ char *text =
        json_dumps(value, JSON_INDENT(4) | JSON_SORT_KEYS | JSON_ENCODE_ANY);

    fprintf(cli_content(stdout), "%s\n", nm_s(text));
}

bool cli_print_formatted(struct cli *cli, json_t *value, int *ret)
{
    const char *t = cli_value(cli, "t");

    if (cli_flag(cli, "json") && t) {
        *ret = cli_fail("Both json and template formatting are not allowed");
        return true;
    }
    if (cli_flag(cli, "json")) {
        cli_print_json(value);
        *ret = 0;
        return true;
    }
    if (t) {
        *ret = cli_print_template(cli, value, t);
        return true;
    }
    return false;
}

static void exit_on_signal(int sig)
{
    (void)sig;
    _exit(0); /* the output was already flushed */
}

void cli_exit_on_interrupt(void)
{
    signal(SIGINT, exit_on_signal);
    signal(SIGTERM, exit_on_signal);
}
