/* SPDX-License-Identifier: Apache-2.0 */
/* Draws `nomad top`. Only the status has a color. On narrow terminals, less important
 * columns are omitted. */
#include "base/clock.h"
#include "cli/top/top.h"
#include "cli/top/tty.h"
#include "model/model.h"

#include <math.h>
#include <time.h>

#define ABOVE 4 /* lines above a list */
#define BELOW 1
#define PLAIN_COLS 132

/* ---- cells ------------------------------------------------------------------------- */
static const char *mhz_format(double value, char out[16])
{
    if (value < 0)
        return "-";
    snprintf(out, 16, value >= 100000 ? "%.0fG" : "%.0f",
             value >= 100000 ? value / 1000 : value);
    return out;
}

static const char *bytes_format(double value, char out[16])
{
    static const char units[] = "KMGTP";
    size_t u = 0;

    if (value < 0)
        return "-";
    for (value /= 1024; value >= 1000 && u < sizeof units - 2; u++)
        value /= 1024;
    snprintf(out, 16, value < 10 ? "%.1f%c" : "%.0f%c", value, units[u]);
    return out;
}

static const char *age_format(int64_t since, char out[16])
{
    int64_t s = (nm_now_ns() - since) / NM_SECOND;

    if (!since || s < 0)
        return "-";
    snprintf(out, 16, "%lld%c",
             (long long)(s < 100      ? s
                         : s < 6000   ? s / 60
                         : s < 172800 ? s / 3600
                                      : s / 86400),
             s < 100      ? 's'
             : s < 6000   ? 'm'
             : s < 172800 ? 'h'
                          : 'd');
    return out;
}

static const char *count_format(uint64_t n, char out[16])
{
    snprintf(out, 16, "%llu", (unsigned long long)n);
    return out;
}

enum cell {
    ID,
    NAME,
    JOB,
    GROUP,
    NODE,
    STATUS,
    POOL,
    SPACE,
    CPU,
    CPU_OF,
    MEM,
    MEM_OF,
    ALLOCS,
    WAITING,
    RESTARTS,
    AGE,
    NO_CELL
};
struct top_draw_column {
    const char *title;
    enum cell cell;
    /* Width in characters. A negative width aligns the text to the right. If SHARE is
     * added, the column gets a share of the remaining width. */
    int width;
    int from; /* the column is omitted on terminals narrower than this */
};
#define SHARE 1000

static const struct top_draw_column columns[TOP_VIEWS][12] = {
    [TOP_ALLOCS] = { { "ALLOC", ID, 8, 0 },
                     { "JOB", JOB, SHARE + 3, 0 },
                     { "GROUP", GROUP, SHARE + 2, 120 },
                     { "NODE", NODE, SHARE + 2, 70 },
                     { "STATUS", STATUS, 8, 0 },
                     { "CPU", CPU, -6, 0 },
                     { "OF MHZ", CPU_OF, -6, 96 },
                     { "MEM", MEM, -5, 0 },
                     { "OF", MEM_OF, -5, 96 },
                     { "RESTARTS", RESTARTS, -8, 80 },
                     { "AGE", AGE, -5, 50 },
                     { NULL, NO_CELL, 0, 0 } },
    [TOP_JOBS] = { { "JOB", JOB, SHARE + 3, 0 },
                   { "NAMESPACE", SPACE, SHARE + 1, 110 },
                   { "STATUS", STATUS, 11, 50 },
                   { "ALLOCS", ALLOCS, -6, 0 },
                   { "PENDING", WAITING, -7, 90 },
                   { "CPU", CPU, -6, 0 },
                   { "OF MHZ", CPU_OF, -6, 96 },
                   { "MEM", MEM, -5, 0 },
                   { "OF", MEM_OF, -5, 96 },
                   { "RESTARTS", RESTARTS, -8, 80 },
                   { "AGE", AGE, -5, 60 },
                   { NULL, NO_CELL, 0, 0 } },
    [TOP_NODES] = { { "NODE", NAME, SHARE + 3, 0 },
                    { "ID", ID, 8, 70 },
                    { "POOL", POOL, SHARE + 1, 90 },
                    { "STATUS", STATUS, 12, 0 },
                    { "ALLOCS", ALLOCS, -6, 50 },
                    { "CPU", CPU, -6, 0 },
                    { "OF MHZ", CPU_OF, -6, 70 },
                    { "MEM", MEM, -5, 0 },
                    { "OF", MEM_OF, -5, 70 },
                    { NULL, NO_CELL, 0, 0 } },
};

static const char *cell_format(const struct top_row *row, enum cell cell, char out[16])
{
    switch (cell) {
    case ID:
        snprintf(out, 16, "%.8s", row->id);
        return out;
    case NAME:
        return row->name;
    case JOB:
        return row->job ? row->job : row->name;
    case GROUP:
        return row->group;
    case POOL:
        return row->pool;
    case SPACE:
        return row->ns;
    case STATUS:
        return row->idle && nm_state_is(row->status, NM_NODE_READY) ? "ineligible"
                                                                    : row->status;
    case CPU:
        return mhz_format(row->use.cpu, out);
    case CPU_OF:
        return mhz_format(row->use.cpu_want, out);
    case MEM:
        return bytes_format(row->use.mem, out);
    case MEM_OF:
        return bytes_format(row->use.mem_want, out);
    case ALLOCS:
        return count_format(row->allocs, out);
    case WAITING:
        return count_format(row->waiting, out);
    case RESTARTS:
        return count_format(row->restarts, out);
    case AGE:
        return age_format(row->since, out);
    case NODE:
        return row->node_name;
    default:
        return "";
    }
}

static const char *status_get_color(const char *status)
{
    static const char *const tones[][2] = {
        { "running", "\033[32m" },    { "ready", "\033[32m" },
        { "pending", "\033[33m" },    { "unknown", "\033[33m" },
        { "healthy", "\033[32m" },    { "progressing", "\033[33m" },
        { "ineligible", "\033[33m" }, { "initializing", "\033[33m" },
        { "degraded", "\033[31m" },   { "failed", "\033[31m" },
        { "down", "\033[31m" },       { "disconnected", "\033[31m" }
    };

    for (size_t i = 0; i < NM_COUNT(tones); i++)
        if (!strcmp(status, tones[i][0]))
            return tones[i][1];
    return "";
}

/* Returns the width of a column on a terminal with this width, without the following
 * space, or 0 if it is omitted. */
static int column_width(enum top_view view, const struct top_draw_column *column,
                        int cols)
{
    int fixed = 0, shares = 0;

    if (cols < column->from)
        return 0;
    if (column->width < SHARE)
        return column->width;
    for (const struct top_draw_column *draw_column = columns[view]; draw_column->title;
         draw_column++) {
        if (cols < draw_column->from)
            continue;
        fixed += (draw_column->width < SHARE ? abs(draw_column->width) : 0) + 1;
        shares += draw_column->width < SHARE ? 0 : draw_column->width - SHARE;
    }
    assert(shares > 0); /* `column` is one of the columns, and has a share */
    return NM_MAX(4, (cols - fixed) * (column->width - SHARE) / shares);
}

static void row_draw(const struct top *top, const struct top_row *row, int cols,
                     bool plain, struct nm_buf *out)
{
    char text[16];

    for (const struct top_draw_column *column = columns[top->view]; column->title;
         column++) {
        int width = column_width(top->view, column, cols);
        const char *s = row ? nm_s(cell_format(row, column->cell, text)) : column->title;
        const char *tone =
            row && column->cell == STATUS && !plain ? status_get_color(s) : "";
        if (!width)
            continue;
        nm_buf_puts(out, tone);
        (column->width < SHARE ? tty_append_text : tty_append_name)(out, s, width);
        nm_buf_puts(out, *tone ? "\033[39m " : " ");
    }
}

/* ---- header and footer ------------------------------------------------------------- */
static void bar_draw(struct nm_buf *out, const char *name, double part, double all,
                     int width)
{
    int n = all > 0 ? (int)lround(fmin(1, part / all) * width) : 0;

    nm_buf_printf(out, "%s ", name);
    for (int i = 0; i < width; i++)
        nm_buf_puts(out, i < n ? "█" : "░");
    nm_buf_printf(out, " %2.0f%%", all > 0 ? 100 * part / all : 0);
}

static void count_draw(struct nm_buf *out, uint64_t n, const char *one,
                       const char *behind)
{
    nm_buf_printf(out, "%llu %s%s%s", (unsigned long long)n, one, n == 1 ? "" : "s",
                  behind);
}

/* Appends the number of the jobs that have this health, unless it is zero. */
static void health_count_draw(const struct top *top, const char *state,
                              struct nm_buf *out)
{
    size_t count = 0;

    for (size_t i = 0; i < json_array_size(top->ailing); i++)
        count += nm_streq(json_text(json_array_get(top->ailing, i), "State"), state);
    if (count)
        nm_buf_printf(out, "; %zu %s", count, state);
}

static void head_draw(const struct top *top, int cols, struct nm_buf *out)
{
    static const char *const things[] = { "allocation", "job", "node" };
    struct top_use all = { 0 };
    size_t waiting = 0, unknown = 0, pos;
    char clock[16];
    time_t now = time(NULL);
    struct tm tm;
    struct nm_buf line = { 0 };

    for (struct nm_map_iter iter = { 0 }; nm_map_next(top->rows[TOP_NODES], &iter);) {
        const struct top_row *node = iter.val;

        if (nm_state_is(node->status, NM_NODE_DOWN))
            continue;
        all.cpu_want += node->use.cpu_want;
        all.mem_want += node->use.mem_want;
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(top->rows[TOP_ALLOCS], &iter);) {
        const struct top_row *row = iter.val;
        const struct top_row *node = nm_map_get(top->rows[TOP_NODES], row->node);

        if (!node || !nm_state_is(node->status, NM_NODE_DOWN)) {
            all.cpu += row->use.cpu_want;
            all.mem += row->use.mem_want;
        }
        waiting += nm_state_is(row->status, NM_ALLOC_PENDING);
        unknown += nm_state_is(row->status, NM_ALLOC_UNKNOWN);
    }
    for (int v = top->lacks_nodes ? TOP_JOBS : TOP_NODES; v >= 0; v--)
        count_draw(&line, nm_map_count(top->rows[v]), things[v], v ? ", " : "");
    if (waiting)
        nm_buf_printf(&line, ", %zu pending", waiting);
    if (unknown)
        nm_buf_printf(&line, ", %zu unknown", unknown);
    if (!top->has_lists) {
        nm_buf_clear(&line);
        nm_buf_puts(&line, "nodes, jobs and allocations: unknown");
    }
    if (top->has_more_ailing)
        nm_buf_puts(&line, "; health incomplete");
    health_count_draw(top, "down", &line);
    health_count_draw(top, "degraded", &line);
    if (top->blocked) {
        nm_buf_puts(&line, "; ");
        count_draw(&line, top->blocked, "job",
                   top->blocked == 1 ? " waits for resources" : " wait for resources");
    }
    strftime(clock, sizeof clock, "%H:%M:%S", localtime_r(&now, &tm));
    nm_buf_puts(out, "\033[1m");
    tty_append_text(out, nm_buf_cstr(&line), NM_MAX(1, cols - 10));
    nm_buf_printf(out, "\033[0m %s\n", clock);
    nm_buf_done(&line);
    if (top->lacks_nodes || !top->has_lists) {
        nm_buf_printf(out, "reserved: unknown%s\n",
                      top->lacks_nodes ? " without node:read" : "");
        return;
    }
    pos = (size_t)NM_MAX(4, NM_MIN(40, (cols - 36) / 2));
    nm_buf_puts(out, "reserved: ");
    bar_draw(out, "CPU", all.cpu, all.cpu_want, (int)pos);
    nm_buf_puts(out, "  ");
    bar_draw(out, "memory", all.mem, all.mem_want, (int)pos);
    nm_buf_putc(out, '\n');
}

static void titles_draw(const struct top *top, struct nm_buf *out)
{
    static const char *const names[] = { "Allocations", "Jobs", "Nodes" };

    for (int v = 0; v < TOP_VIEWS; v++)
        nm_buf_printf(out,
                      (int)top->view == v ? "\033[1;4m%d %s\033[0m  "
                                          : "\033[2m%d %s\033[0m  ",
                      v + 1, names[v]);
    nm_buf_printf(out, "\033[2mby %s%s", top_sort_orders(top->view)[top->sort[top->view]],
                  top->reversed ? ", least first" : "");
    if (*top->filter) {
        nm_buf_puts(out, ", only ");
        tty_append_text(out, top->filter, (int)strlen(top->filter));
    }
    nm_buf_puts(out, top->loading ? ", reading ...\033[0m\n" : "\033[0m\n");
}

static void foot_draw(const struct top *top, int cols, const char *typing,
                      struct nm_buf *out)
{
    const char *keys =
        top->log ? "e other stream  t other task  x shell  Esc back  q quit"
        : *top->alloc
            ? "l log  e stderr  x shell  R restart  S stop  Esc back  q quit"
            : "Enter open  l log  / filter  s sort  r reverse  1 2 3 view  q quit";

    if (typing) {
        nm_buf_puts(out, "filter: ");
        tty_append_text(out, typing, cols - 8);
    } else if (*top->notice) {
        nm_buf_puts(out, "\033[1m");
        tty_append_text(out, top->notice, cols);
    } else if (*top->error || *top->health_error) {
        nm_buf_puts(out, "\033[31m");
        tty_append_text(out, *top->error ? top->error : top->health_error, cols);
    } else if (top->view == TOP_JOBS && top->cursor < top->n &&
               top->sorted[top->cursor]->reason) {
        tty_append_text(out, top->sorted[top->cursor]->reason, cols);
    } else {
        nm_buf_puts(out, "\033[2m");
        tty_append_text(out, keys, cols);
    }
}

/* ---- list, task and allocation ----------------------------------------------------- */
size_t top_list_rows(int rows)
{
    return (size_t)NM_MAX(1, rows - ABOVE - BELOW);
}

/* Draws the message for an empty list, with a hint if the selected job has no
 * allocations, for example because no node accepts it. */
static void empty_list_draw(const struct top *top, struct nm_buf *out)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(top->rows[TOP_JOBS], &iter);) {
        const struct top_row *row = iter.val;
        if (!strcmp(row->name, top->filter) && !row->allocs) {
            nm_buf_printf(
                out, "No allocation is running. To see the reason: nomad job status %s",
                cli_format_object(top->cli, cli_printable(top->cli, row->ns),
                                  cli_printable(top->cli, row->name)));
            return;
        }
    }
    if (*top->filter)
        nm_buf_puts(out, "No row matches; Esc removes the filter.");
    else if (*top->error || (top->view == TOP_NODES && top->lacks_nodes))
        nm_buf_puts(out, "The list cannot be read.");
    else
        nm_buf_puts(out, "Nothing runs.");
}

static void list_draw(struct top *top, int cols, int rows, struct nm_buf *out)
{
    size_t visible = top_list_rows(rows);

    titles_draw(top, out);
    nm_buf_puts(out, "\033[2m");
    row_draw(top, NULL, cols, false, out);
    nm_buf_puts(out, "\033[0m\n");
    for (size_t i = top->from; i < top->from + visible; i++) {
        if (i < top->n) {
            nm_buf_puts(out, i == top->cursor ? "\033[7m" : "");
            row_draw(top, top->sorted[i], cols, i == top->cursor, out);
        } else if (i == 0 && !top->loading && top->lists) {
            empty_list_draw(top, out);
        }
        nm_buf_puts(out, "\033[0m\n");
    }
}

static void task_draw(const struct top *top, const char *name, const json_t *state,
                      int cols, struct nm_buf *out)
{
    const json_t *events = json_member(state, "Events");
    char when[16];

    nm_buf_puts(out, "\n\033[1m");
    tty_append_text(out, name, NM_MIN(cols, 30));
    nm_buf_printf(out, "\033[0m %s%s\033[0m  %lld restarts\n",
                  status_get_color(
                      json_bool(state, "Failed") ? "failed" : json_text(state, "State")),
                  json_text(state, "State"), (long long)json_int(state, "Restarts"));
    for (size_t i = json_array_size(events), n = 0; i > 0 && n < 6; i--, n++) {
        const json_t *e = json_array_get(events, i - 1);
        _cleanup_free_ char *text =
            nm_asprintf("%-5s %s: %s", age_format(json_int(e, "Time"), when),
                        json_text(e, "Type"), json_text(e, "DisplayMessage"));
        nm_buf_puts(out, "  ");
        tty_append_text(out, text, cols - 2);
        nm_buf_putc(out, '\n');
    }
    (void)top;
}

static void alloc_draw(const struct top *top, int cols, struct nm_buf *out)
{
    static const struct top_row none = { .name = "", .node_name = "", .status = "" };
    const struct top_row *known = nm_map_get(top->rows[TOP_ALLOCS], top->alloc),
                         *row = known ? known : &none;
    const char *name = top->detail ? json_text(top->detail, "Name") : row->name;
    const char *node = top->detail ? json_text(top->detail, "NodeName") : row->node_name;
    const char *status =
        top->detail ? json_text(top->detail, "ClientStatus") : row->status;
    char a[16], b[16], c[16], d[16];
    json_t *state;
    _cleanup_free_ char *text = nm_asprintf("%s  %s on %s", name, top->alloc, node);

    nm_buf_puts(out, "\033[1m");
    tty_append_text(out, text, cols);
    nm_buf_printf(out, "\033[0m\n%s%s\033[0m", status_get_color(status), status);
    if (known)
        nm_buf_printf(out, "  CPU %s of %s MHz, memory %s of %s",
                      mhz_format(row->use.cpu, a), mhz_format(row->use.cpu_want, b),
                      bytes_format(row->use.mem, c), bytes_format(row->use.mem_want, d));
    nm_buf_putc(out, '\n');
    json_object_foreach (json_member(top->detail, "TaskStates"), name, state)
        task_draw(top, name, state, cols, out);
}

static void log_lines(const struct top *top, int cols, int rows, struct nm_buf *out)
{
    const struct top_lines *lines = &top->lines;
    size_t n = NM_MIN(lines->n, (size_t)NM_MAX(0, rows - 2));
    _cleanup_free_ char *text = nm_asprintf("%s of %s in %s", top->log, top->task,
                                            json_text(top->detail, "Name"));

    nm_buf_puts(out, "\033[1m");
    tty_append_text(out, text, cols);
    nm_buf_puts(out, "\033[0m\n");
    if (!lines->n)
        nm_buf_printf(out, "Nothing was written to %s yet; e shows %s.\n", top->log,
                      strcmp(top->log, "stderr") ? "stderr" : "stdout");
    for (size_t i = 0; i < n; i++) {
        tty_append_text(out,
                        nm_s(lines->line[(lines->next + NM_COUNT(lines->line) - n + i) %
                                         NM_COUNT(lines->line)]),
                        cols);
        nm_buf_putc(out, '\n');
    }
}

void top_draw(struct top *top, int cols, int rows, const char *typing, struct nm_buf *out)
{
    int lines = 0;

    if (top->log)
        log_lines(top, cols, rows, out);
    else if (*top->alloc)
        alloc_draw(top, cols, out);
    else
        head_draw(top, cols, out), list_draw(top, cols, rows, out);
    for (size_t i = 0; i < out->n; i++)
        if (out->p[i] == '\n' && ++lines == rows - BELOW)
            out->n = i + 1;
    for (; lines < rows - BELOW; lines++)
        nm_buf_putc(out, '\n');
    foot_draw(top, cols, typing, out);
}

void top_print(struct top *top, size_t most)
{
    struct nm_buf out = { 0 };

    for (size_t i = 0; i <= top->n && i <= most; i++) { /* row 0 has the titles */
        row_draw(top, i ? top->sorted[i - 1] : NULL, PLAIN_COLS, true, &out);
        while (out.n && out.p[out.n - 1] == ' ')
            out.n--;
        nm_buf_putc(&out, '\n');
    }
    fwrite(out.p, 1, out.n, stdout);
    cli_hint_unhealthy_jobs(top->cli, false);
    nm_buf_done(&out);
}
