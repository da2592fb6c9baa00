/* SPDX-License-Identifier: Apache-2.0 */
/* Command top: shows running jobs and their resource usage on a full screen, or prints a
 * list if the output is not a terminal. */
#include "cli/top/top.h"

#include "base/clock.h"
#include "cli/top/tty.h"

#define TURN_MS 250
/* Maximum time to wait for usage data before the plain list is printed. */
#define PLAIN_NS (10 * NM_SECOND)

struct screen {
    struct top t;
    int cols, rows;
    bool typing, over;
    uint32_t wish;  /* key press that waits until the allocation's details have arrived */
    int64_t sorted; /* time of the last sort, monotonic ns */
};

/* ---- cursor ----------------------------------------------------------------------- */
static void cursor_scroll_into_view(struct screen *s)
{
    struct top *t = &s->t;
    size_t visible = top_list_rows(s->rows);

    t->cursor = NM_MIN(t->cursor, t->n ? t->n - 1 : 0);
    if (t->cursor < t->from)
        t->from = t->cursor;
    if (t->cursor >= t->from + visible)
        t->from = t->cursor + 1 - visible;
    t->from = NM_MIN(t->from, t->n > visible ? t->n - visible : 0);
    snprintf(t->selected, sizeof t->selected, "%s", t->n ? t->sorted[t->cursor]->id : "");
}

static void cursor_move(struct screen *s, long by)
{
    long to = (long)s->t.cursor + by;

    s->t.cursor = to < 0 ? 0 : (size_t)to;
    cursor_scroll_into_view(s);
}

static void screen_reset(struct screen *s)
{
    top_sort(&s->t);
    cursor_scroll_into_view(s);
    s->sorted = nm_mono_ns();
}

static void screen_set_view(struct screen *s, enum top_view v, const char *filter)
{
    struct top *t = &s->t;

    t->view = v;
    t->opened = false;
    top_open_job(t, NULL, NULL);
    t->reversed = false;
    t->cursor = t->from = 0;
    *t->selected = '\0';
    if (filter)
        snprintf(t->filter, sizeof t->filter, "%s", filter);
    screen_reset(s);
}

/* ---- opening and closing rows ----------------------------------------------------- */
/* Returns the task after this one, cyclically. */
static const char *task_get_next(const struct top *t, const char *name)
{
    const char *key, *first = "", *next = "";
    json_t *v;

    json_object_foreach(json_member(t->detail, "TaskStates"), key, v)
    {
        if (!*first || strcmp(key, first) < 0)
            first = key;
        if (strcmp(key, name) > 0 && (!*next || strcmp(key, next) < 0))
            next = key;
    }
    return *next ? next : first;
}

static void screen_open_row(struct screen *s)
{
    struct top *t = &s->t;
    const struct top_row *r = t->n ? t->sorted[t->cursor] : NULL;
    enum top_view from = t->view;
    const char *ns, *name;

    if (!r)
        return;
    if (from == TOP_ALLOCS) {
        top_open_alloc(t, r->id);
        return;
    }
    ns = r->ns;
    name = r->name;
    snprintf(t->opened_id, sizeof t->opened_id, "%s", r->id);
    screen_set_view(s, TOP_ALLOCS, name);
    t->opened = true;
    t->opened_in = from;
    if (from == TOP_JOBS)
        top_open_job(t, ns, name);
}

static void log_on_key(struct screen *s, uint32_t key)
{
    struct top *t = &s->t;
    const char *type = key == 'e' && !nm_streq(t->log, "stderr") ? "stderr" : "stdout";
    _cleanup_free_ char *task = NULL;

    if (key == 't' && t->log)
        type = t->log;
    task = nm_strdup(t->log && key != 't' ? t->task
                                          : task_get_next(t, t->log ? t->task : ""));
    if (*task)
        top_open_log(t, task, type);
}

static void screen_go_back(struct screen *s)
{
    struct top *t = &s->t;

    if (t->log)
        top_open_log(t, "", NULL);
    else if (*t->alloc)
        top_open_alloc(t, "");
    else if (t->opened) {
        screen_set_view(s, t->opened_in, "");
        snprintf(t->selected, sizeof t->selected, "%s", t->opened_id);
        screen_reset(s);
    } else if (*t->filter)
        screen_set_view(s, t->view, "");
}

/* ---- keys -------------------------------------------------------------------------- */
static void screen_edit_filter(struct screen *s, uint32_t key)
{
    struct top *t = &s->t;
    size_t n = strlen(t->filter);

    if (key == '\r' || key == '\n' || key == 27) {
        s->typing = false;
        if (key == 27)
            *t->filter = '\0';
    } else if (key == 127 || key == 8) {
        while (n && ((unsigned char)t->filter[--n] & 0xc0) == 0x80)
            ;
        t->filter[n] = '\0';
    } else if (key >= 32 && key < 0x110000 && n + 5 < sizeof t->filter) {
        n += nm_utf8_put(t->filter + n, key);
        t->filter[n] = '\0';
    }
    t->from = t->cursor = 0;
    *t->selected = '\0';
    screen_reset(s);
}

static void list_on_key(struct screen *s, uint32_t key)
{
    struct top *t = &s->t;
    long page = (long)top_list_rows(s->rows);

    switch (key) {
    case TTY_UP:
    case 'k':
        cursor_move(s, -1);
        break;
    case TTY_DOWN:
    case 'j':
        cursor_move(s, 1);
        break;
    case TTY_PAGE_UP:
        cursor_move(s, -page);
        break;
    case TTY_PAGE_DOWN:
    case ' ':
        cursor_move(s, page);
        break;
    case TTY_HOME:
    case 'g':
        cursor_move(s, -(long)t->n);
        break;
    case TTY_END:
    case 'G':
        cursor_move(s, (long)t->n);
        break;
    case '1':
    case '2':
    case '3':
        screen_set_view(s, (enum top_view)(key - '1'), NULL);
        break;
    case '\t':
        screen_set_view(s, (t->view + 1) % TOP_VIEWS, NULL);
        break;
    case '/':
        s->typing = true;
        break;
    case 'r':
        t->reversed = !t->reversed;
        screen_reset(s);
        break;
    case 's':
        if (!top_sort_orders(t->view)[++t->sort[t->view]])
            t->sort[t->view] = 0;
        screen_reset(s);
        break;
    case '\r':
    case '\n':
        screen_open_row(s);
        break;
    case 'l':
    case 'e':
        if (t->view == TOP_ALLOCS) {
            screen_open_row(s);
            s->wish = key;
        }
        break;
    default:
        break;
    }
}

/* Opens a shell in the task whose log is shown, or else in the first one that runs. */
static void screen_open_shell(struct screen *s)
{
    struct top *t = &s->t;
    const json_t *states = json_member(t->detail, "TaskStates");
    const char *task = t->log ? t->task : task_get_next(t, "");

    for (size_t i = 0; !t->log && i < json_object_size(states) &&
                       strcmp(json_text(json_member(states, task), "State"), "running");
         i++)
        task = task_get_next(t, task);
    if (strcmp(json_text(json_member(states, task), "State"), "running") != 0) {
        snprintf(t->notice, sizeof t->notice,
                 "Cannot open a shell: the task is not running.");
        return;
    }
    tty_close();
    top_action_run_shell(t, task);
    s->over = tty_open() < 0;
}

static void screen_on_key(struct screen *s, uint32_t key)
{
    *s->t.notice = '\0';
    if (key == TTY_EOF || (key == 'q' && !s->typing))
        s->over = true;
    else if (s->t.asked)
        top_action_answer(&s->t, key == 'y');
    else if (s->typing)
        screen_edit_filter(s, key);
    else if (key == 27)
        screen_go_back(s);
    else if (!*s->t.alloc)
        list_on_key(s, key);
    else if (key == 'l' || key == 'e' || key == 't')
        log_on_key(s, key);
    else if (key == 'R' || key == 'S')
        top_action_ask(&s->t, key == 'R' ? TOP_RESTART : TOP_STOP);
    else if (key == 'x')
        screen_open_shell(s);
}

/* ---- screen and list --------------------------------------------------------------- */
static void screen_run(struct screen *s)
{
    struct top *t = &s->t;
    int fds[2];

    tty_fds(fds);
    while (!s->over && !tty_is_ending()) {
        struct nm_buf frame = { 0 };
        int64_t now = nm_mono_ns();
        tty_size(&s->cols, &s->rows);
        if (now - s->sorted > NM_SECOND || !t->lists) {
            screen_reset(s);
            if (*t->alloc && !t->log)
                top_open_alloc(t, t->alloc);
        }
        if (s->wish && t->detail) {
            log_on_key(s, s->wish);
            s->wish = 0;
        }
        top_send_requests(t, now, top_list_rows(s->rows));
        top_draw(t, s->cols, s->rows, s->typing ? t->filter : NULL, &frame);
        tty_draw(&frame, s->cols);
        nm_buf_done(&frame);
        cli_pool_wait(t->pool, fds, 2, TURN_MS);
        for (uint32_t key; !s->over && (key = tty_key()) != TTY_NONE;)
            screen_on_key(s, key);
    }
}

/* Prints pending jobs, which have no allocations to show. */
static void hint_pending_jobs(struct cli *c)
{
    const char *names = "", *first = NULL;
    json_t *evals = NULL, *e;
    size_t i;

    if (!cli_hints_enabled(c) || cli_get(c, &evals, "/v1/evaluations?status=blocked") < 0)
        return;
    json_array_foreach(evals, i, e)
    {
        const char *ns = json_text(e, "Namespace");
        bool other = strcmp(ns, "default") != 0;

        if (i < 10)
            names = nm_arena_printf(c->arena, "%s%s%s", names, i ? ", " : "",
                                    json_text(e, "JobID"));
        if (!first)
            first = nm_arena_printf(c->arena, "%s%s%s%s", other ? "-namespace " : "",
                                    other ? cli_shell_quote(c, ns) : "", other ? " " : "",
                                    cli_shell_quote(c, json_text(e, "JobID")));
    }
    if (first) {
        fflush(stdout);
        fprintf(stderr,
                "\n==> Jobs that wait for a suitable node: %s%s\n    To see the reason: "
                "nomad job status %s\n",
                names, i > 10 ? ", ..." : "", first);
    }
    json_decref(evals);
}

static int screen_print(struct screen *s)
{
    int64_t end = nm_mono_ns() + PLAIN_NS, n = 0;

    while (nm_mono_ns() < end && !top_is_complete(&s->t) && !*s->t.error) {
        top_send_requests(&s->t, nm_mono_ns(), 0);
        cli_pool_wait(s->t.pool, NULL, 0, TURN_MS);
    }
    if (*s->t.error)
        return cli_fail("Error querying the cluster: %s", s->t.error);
    top_sort(&s->t);
    nm_parse_i64(cli_value(s->t.c, "n"), &n);
    top_print(&s->t, n > 0 ? (size_t)n : SIZE_MAX);
    if (s->t.view != TOP_NODES)
        hint_pending_jobs(s->t.c);
    return 0;
}

/* Applies the options. Returns 0 or an exit code. */
static int top_read_options(struct cli *c, struct top *t)
{
    static const char *const views[] = { "allocations", "jobs", "nodes" };
    const char *v = c->args_n ? c->args[0] : views[0], *by = cli_value(c, "sort");
    const char *const *orders;
    size_t i;

    for (i = 0; i < TOP_VIEWS && strcmp(views[i], v); i++)
        ;
    if (i == TOP_VIEWS)
        return cli_usage_error(c, "Only allocations, jobs and nodes can be shown");
    t->view = (enum top_view)i;
    orders = top_sort_orders(t->view);
    for (i = 0; by && orders[i] && strcmp(orders[i], by); i++)
        ;
    if (by && !orders[i]) {
        struct nm_buf b = { 0 };
        for (size_t k = 0; orders[k]; k++)
            nm_buf_printf(&b, "%s%s", k ? ", " : "", orders[k]);
        cli_fail("-sort: %s cannot be sorted by \"%s\"; use one of: %s", v, by,
                 nm_buf_cstr(&b));
        nm_buf_done(&b);
        return 1;
    }
    t->sort[t->view] = by ? (int)i : 0;
    snprintf(t->filter, sizeof t->filter, "%s", nm_s(cli_value(c, "filter")));
    return 0;
}

int cli_top(struct cli *c)
{
    struct screen s = { .t = { .c = c } };
    int r = top_read_options(c, &s.t);

    if (r)
        return r;
    if (nm_empty(c->ns))
        c->ns = "*";
    top_start(&s.t);
    if (!cli_flag(c, "once") && tty_open() == 0) {
        screen_run(&s);
        tty_close();
    } else {
        r = screen_print(&s);
    }
    top_stop(&s.t);
    return r;
}
