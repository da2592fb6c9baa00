/* SPDX-License-Identifier: Apache-2.0 */
/* Fetches and sorts the data of `nomad top`: the running allocations and the nodes of the
 * cluster.
 *
 * Lists are read in pages, so that ten thousand allocations do not delay the reaction to
 * a key. Then the event stream reports changes. If the token cannot read events, the
 * lists are read again periodically. The resource usage is requested from the node of
 * each allocation: every two seconds for visible rows, and less often for others. */
#include "base/clock.h"
#include "cli/top/top.h"

#include <math.h>

#define PAGE 500 /* rows of a page */
#define FRESH (2 * NM_SECOND)
#define STALE (15 * NM_SECOND)
#define AGAIN (5 * NM_SECOND)
#define AT_ONCE 8
#define LIVE                                                                             \
    "ClientStatus%20%3D%3D%20%22running%22%20or%20ClientStatus%20%3D%3D%20%22pending%"   \
    "22%20or%20ClientStatus%20%3D%3D%20%22unknown%22"

#define WAITING_EVALS_PATH                                                               \
    "/v1/evaluations?per_page=500&filter=Status%20%3D%3D%20%22blocked%22%20or%20"        \
    "Status%20%3D%3D%20%22pending%22"

static const char *text_intern(struct top *t, const char *s)
{
    char *own = nm_map_get(t->names, s);

    if (!own) {
        own = nm_arena_str(t->text, s);
        nm_map_put(t->names, s, own);
    }
    return own;
}

static struct top_row *row_get(struct top *t, enum top_view v, const char *id)
{
    struct top_row *r = nm_map_get(t->rows[v], id);

    if (!r) {
        r = nm_alloc(sizeof *r);
        r->id = nm_strdup(id);
        r->use.cpu = r->use.mem = -1;
        nm_map_put(t->rows[v], id, r);
    }
    return r;
}

static void row_remove(struct top *t, enum top_view v, const char *id)
{
    struct top_row *r = nm_map_del(t->rows[v], id);

    if (!r)
        return;
    for (size_t i = 0; i < t->n; i++) /* also remove the row from the sorted view */
        if (t->sorted[i] == r)
            memmove(&t->sorted[i], &t->sorted[i + 1], (--t->n - i) * sizeof *t->sorted);
    free((char *)(uintptr_t)r->id);
    free(r);
}

/* ---- rows from JSON ---------------------------------------------------------------- */
static void fill_alloc(struct top *t, struct top_row *r, const json_t *a)
{
    const char *key;
    json_t *v;

    r->name = text_intern(t, json_text(a, "Name"));
    r->job = text_intern(t, json_text(a, "JobID"));
    r->ns = text_intern(t, json_text(a, "Namespace"));
    r->group = text_intern(t, json_text(a, "TaskGroup"));
    r->node = text_intern(t, json_text(a, "NodeID"));
    r->node_name = text_intern(t, json_text(a, "NodeName"));
    r->status = text_intern(t, json_text(a, "ClientStatus"));
    r->since = json_int(a, "CreateTime");
    r->restarts = 0;
    json_object_foreach(json_member(a, "TaskStates"), key, v) r->restarts +=
        (uint32_t)json_int(v, "Restarts");
    if (!json_object_size(json_member(json_member(a, "AllocatedResources"), "Tasks")))
        return;
    r->use.cpu_want = r->use.mem_want = 0;
    json_object_foreach(json_member(json_member(a, "AllocatedResources"), "Tasks"), key,
                        v)
    {
        r->use.cpu_want += json_double(json_member(v, "Cpu"), "CpuShares");
        r->use.mem_want += json_double(json_member(v, "Memory"), "MemoryMB") * 1048576;
    }
}

static void row_from_alloc(struct top *t, const json_t *a)
{
    const char *id = json_text(a, "ID"), *status = json_text(a, "ClientStatus");
    struct top_row *r;

    if (strcmp(status, "running") && strcmp(status, "pending") &&
        strcmp(status, "unknown")) {
        row_remove(t, TOP_ALLOCS, id);
        return;
    }
    r = row_get(t, TOP_ALLOCS, id);
    r->list_number = t->lists;
    fill_alloc(t, r, a);
}

static void row_from_node(struct top *t, const json_t *n)
{
    struct top_row *r = row_get(t, TOP_NODES, json_text(n, "ID"));

    r->list_number = t->lists;
    r->name = text_intern(t, json_text(n, "Name"));
    r->pool = text_intern(t, json_text(n, "NodePool"));
    r->status = text_intern(t, json_text(n, "Status"));
    r->idle = !strcmp(json_text(n, "SchedulingEligibility"), "ineligible");
    r->use.cpu_want =
        json_double(json_member(json_member(n, "NodeResources"), "Cpu"), "CpuShares");
    r->use.mem_want =
        json_double(json_member(json_member(n, "NodeResources"), "Memory"), "MemoryMB") *
        1048576;
}

/* ---- lists ------------------------------------------------------------------------- */
static void top_set_error(struct top *t, const struct cli *c)
{
    snprintf(t->error, sizeof t->error, "%s", c->err.what);
    t->loading = false;
}

/* Removes rows that the complete list does not contain any more. */
static void rows_remove_missing(struct top *t, enum top_view v, uint64_t seen)
{
    for (struct nm_map_iter i = { 0 }; nm_map_next(t->rows[v], &i);)
        if (((struct top_row *)i.val)->list_number != seen)
            row_remove(t, v, i.key);
}

static void top_on_allocs(struct cli *c, int r, const json_t *answer, void *arg);

static void allocs_request(struct top *t, const char *next)
{
    _cleanup_free_ char *path =
        nm_asprintf("/v1/allocations?resources=true&per_page=%d&filter=%s%s%s", PAGE,
                    LIVE, *next ? "&next_token=" : "", next);

    cli_pool_get(t->pool, path, NULL, top_on_allocs, t);
}

static void top_on_event(struct top *t, const char *text, size_t n);

static bool top_on_stream(const char *p, size_t n, void *arg)
{
    struct top *t = arg;
    const char *end;

    for (; n && (end = memchr(p, '\n', n)); n -= (size_t)(end + 1 - p), p = end + 1) {
        nm_buf_put(&t->line, p, (size_t)(end - p));
        top_on_event(t, (const char *)t->line.p, t->line.n);
        nm_buf_clear(&t->line);
    }
    nm_buf_put(&t->line, p, n);
    return true;
}

static void events_on_end(struct cli *c, int r, const json_t *answer, void *arg)
{
    struct top *t = arg;

    (void)r;
    (void)answer;
    t->watching = false;
    nm_buf_clear(&t->line);
    if (c->status >= 400 && c->status < 500)
        t->events = false; /* not allowed with this token */
}

static void events_open(struct top *t)
{
    _cleanup_free_ char *path =
        nm_asprintf("/v1/event/stream?topic=Allocation&topic=Node&index=%llu",
                    (unsigned long long)t->index + 1);

    if (t->watching || !t->events)
        return;
    t->watching = true;
    cli_pool_get(t->pool, path, top_on_stream, events_on_end, t);
}

static void top_on_allocs(struct cli *c, int r, const json_t *answer, void *arg)
{
    struct top *t = arg;
    json_t *a;
    size_t i;

    if (r < 0) {
        top_set_error(t, c);
        return;
    }
    json_array_foreach((json_t *)(uintptr_t)answer, i, a) row_from_alloc(t, a);
    if (!t->index)
        t->index = c->index;
    if (*c->next_token) {
        allocs_request(t, c->next_token);
        return;
    }
    t->loading = false;
    *t->error = '\0';
    rows_remove_missing(t, TOP_ALLOCS, t->lists);
    events_open(t);
}

static void top_on_nodes(struct cli *c, int r, const json_t *answer, void *arg)
{
    struct top *t = arg;
    json_t *n;
    size_t i;

    /* a token without access to nodes can have access to jobs */
    if (r < 0 && c->status != 403) {
        top_set_error(t, c);
        return;
    }
    json_array_foreach((json_t *)(uintptr_t)answer, i, n) row_from_node(t, n);
    rows_remove_missing(t, TOP_NODES, t->lists);
    allocs_request(t, "");
}

/* ---- failed allocations of the opened job ------------------------------------------ */
static void top_on_failed(struct cli *c, int r, const json_t *answer, void *arg)
{
    struct top *t = arg;
    json_t *a;
    size_t i;

    (void)c;
    if (r < 0)
        return;
    t->fails++;
    json_array_foreach((json_t *)(uintptr_t)answer, i, a)
    {
        struct top_row *row;

        if (!nm_streq(json_text(a, "JobID"), t->job) ||
            !nm_streq(json_text(a, "Namespace"), t->job_ns))
            continue; /* the user has opened another job since the request */
        row = row_get(t, TOP_FAILED, json_text(a, "ID"));
        row->list_number = t->fails;
        fill_alloc(t, row, a);
    }
    rows_remove_missing(t, TOP_FAILED, t->fails);
}

static void failed_allocs_request(struct top *t, int64_t now)
{
    _cleanup_free_ char *filter = nm_asprintf(
        "ClientStatus == \"failed\" and Namespace == \"%s\" and JobID == \"%s\"",
        t->job_ns, t->job);
    _cleanup_free_ char *path = nm_asprintf(
        "/v1/allocations?reverse=true&per_page=20&filter=%s", cli_esc(t->c, filter));

    t->failed_at = now;
    cli_pool_get(t->pool, path, NULL, top_on_failed, t);
}

void top_open_job(struct top *t, const char *ns, const char *job)
{
    t->job = job ? text_intern(t, job) : NULL;
    t->job_ns = job ? text_intern(t, ns) : NULL;
    t->failed_at = -AGAIN;
    rows_remove_missing(t, TOP_FAILED, UINT64_MAX);
}

static void top_on_count(struct cli *c, int r, const json_t *answer, void *arg)
{
    struct top *t = arg;

    (void)c;
    if (r == 0)
        t->blocked = (uint64_t)json_int(answer, "Count");
}

/* Reads which jobs need more allocations than are running: the missing allocations are
 * not placed yet, or have failed and are retried. */
static void top_on_waiting_jobs(struct cli *c, int r, const json_t *answer, void *arg)
{
    struct top *t = arg;
    char key[512];
    json_t *e;
    size_t i;

    (void)c;
    (void)r;
    nm_map_free(t->ailing);
    t->ailing = nm_map_new();
    json_array_foreach((json_t *)(uintptr_t)answer, i, e)
    {
        bool blocked = !strcmp(json_text(e, "Status"), "blocked");
        if (!blocked && (!*json_text(e, "WaitUntil") ||
                         nm_has_prefix(json_text(e, "WaitUntil"), "0001")))
            continue; /* its request is still running */
        snprintf(key, sizeof key, "%s/%s", json_text(e, "Namespace"),
                 json_text(e, "JobID"));
        nm_map_put(t->ailing, key, (char *)(uintptr_t)(blocked ? "waiting" : "failing"));
    }
}

/* ---- events ------------------------------------------------------------------------ */
static void top_on_event(struct top *t, const char *text, size_t n)
{
    json_error_t e;
    json_t *o = n > 2 ? json_loadb(text, n, 0, &e) : NULL, *v;
    size_t i;

    json_array_foreach(json_member(o, "Events"), i, v)
    {
        const json_t *what = json_member(v, "Payload");
        if (json_member(what, "Allocation"))
            row_from_alloc(t, json_member(what, "Allocation"));
        else if (!strcmp(json_text(v, "Type"), "NodeDeregistration"))
            row_remove(t, TOP_NODES, json_text(v, "Key"));
        else if (json_member(what, "Node"))
            row_from_node(t, json_member(what, "Node"));
    }
    if (json_int(o, "Index") > (int64_t)t->index)
        t->index = (uint64_t)json_int(o, "Index");
    json_decref(o);
}

/* ---- resource usage ---------------------------------------------------------------- */
struct top_request {
    struct top *t;
    enum top_view view;
    char id[NM_UUID_LEN + 1];
};

static void top_on_usage(struct cli *c, int r, const json_t *s, void *arg)
{
    struct top_request *q = arg;
    struct top_row *row = nm_map_get(q->t->rows[q->view], q->id);
    const json_t *u = json_member(s, "ResourceUsage"), *m = json_member(u, "MemoryStats");

    (void)c;
    if (row) {
        row->asking = false;
        row->use.cpu = r < 0 ? -1
                       : q->view == TOP_NODES
                           ? json_double(s, "CPUTicksConsumed")
                           : json_double(json_member(u, "CpuStats"), "TotalTicks");
        row->use.mem = r < 0 ? -1
                       : q->view == TOP_NODES
                           ? json_double(json_member(s, "Memory"), "Used")
                       : json_double(m, "RSS") > 0 ? json_double(m, "RSS")
                                                   : json_double(m, "Usage");
    }
    free(q);
}

static void usage_request(struct top *t, enum top_view v, struct top_row *r, int64_t now)
{
    struct top_request *q = nm_alloc(sizeof *q);
    char path[128];

    *q = (struct top_request){ .t = t, .view = v };
    snprintf(q->id, sizeof q->id, "%s", r->id);
    snprintf(path, sizeof path,
             v == TOP_NODES ? "/v1/client/stats?node_id=%s"
                            : "/v1/client/allocation/%s/stats",
             r->id);
    r->requested_ns = now;
    r->asking = true;
    cli_pool_get(t->pool, path, NULL, top_on_usage, q);
}

static bool row_is_due(const struct top_row *r, int64_t now, int64_t age)
{
    return !r->asking && (!r->requested_ns || now - r->requested_ns > age) &&
           strcmp(r->status, "pending") && strcmp(r->status, "down") &&
           strcmp(r->status, "failed");
}

void top_send_requests(struct top *t, int64_t now, size_t seen)
{
    enum top_view v = t->view == TOP_NODES ? TOP_NODES : TOP_ALLOCS;

    if (!t->loading && !t->watching && now - t->listed > AGAIN) {
        t->loading = true;
        t->listed = now;
        t->lists++;
        t->index = 0;
        cli_pool_get(t->pool, "/v1/nodes?resources=true", NULL, top_on_nodes, t);
    }
    if (now - t->counted > AGAIN) {
        t->counted = now;
        cli_pool_get(t->pool,
                     "/v1/evaluations/count?filter=Status%20%3D%3D%20%22blocked%22", NULL,
                     top_on_count, t);
        cli_pool_get(t->pool, WAITING_EVALS_PATH, NULL, top_on_waiting_jobs, t);
    }
    if (t->job && now - t->failed_at > AGAIN)
        failed_allocs_request(t, now);
    for (size_t i = t->from; t->view != TOP_JOBS && i < t->n && i < t->from + seen &&
                             cli_pool_count_pending(t->pool) < AT_ONCE;
         i++)
        if (row_is_due(t->sorted[i], now, FRESH))
            usage_request(t, v, t->sorted[i], now);
    for (struct nm_map_iter i = { 0 };
         cli_pool_count_pending(t->pool) < AT_ONCE / 2 && nm_map_next(t->rows[v], &i);)
        if (row_is_due(i.val, now, STALE))
            usage_request(t, v, i.val, now);
}

bool top_is_complete(const struct top *t)
{
    enum top_view v = t->view == TOP_NODES ? TOP_NODES : TOP_ALLOCS;

    if (t->loading || !t->lists || !t->ailing)
        return false;
    for (struct nm_map_iter i = { 0 }; nm_map_next(t->rows[v], &i);) {
        const struct top_row *r = i.val;
        if (r->asking || (!r->requested_ns && strcmp(r->status, "pending") &&
                          strcmp(r->status, "down")))
            return false;
    }
    return true;
}

/* ---- jobs, summed up from allocations ---------------------------------------------- */
static void add_use(struct top_use *to, const struct top_use *u)
{
    to->cpu_want += u->cpu_want;
    to->mem_want += u->mem_want;
    if (u->cpu >= 0)
        to->cpu = fmax(to->cpu, 0) + u->cpu;
    if (u->mem >= 0)
        to->mem = fmax(to->mem, 0) + u->mem;
}

static void row_add_alloc(struct top_row *r, const struct top_row *a)
{
    r->running += !strcmp(a->status, "running");
    r->waiting += strcmp(a->status, "running") != 0;
    r->restarts += a->restarts;
    r->since = NM_MAX(r->since, a->since);
}

/* Returns the row of a job, whose sums are reset before each calculation. */
static struct top_row *job_row(struct top *t, const char *key, const char *ns,
                               const char *name)
{
    struct top_row *job = row_get(t, TOP_JOBS, key);

    if (job->list_number != t->sums)
        *job = (struct top_row){ .id = job->id,
                                 .name = name,
                                 .ns = ns,
                                 .list_number = t->sums,
                                 .use = { .cpu = -1, .mem = -1 } };
    return job;
}

static void top_add_waiting_jobs(struct top *t)
{
    for (struct nm_map_iter i = { 0 }; t->ailing && nm_map_next(t->ailing, &i);) {
        const char *name = strchr(i.key, '/') + 1;
        struct top_row *job;
        char ns[256];

        snprintf(ns, sizeof ns, "%.*s", (int)(name - i.key) - 1, i.key);
        job = job_row(t, i.key, text_intern(t, ns), text_intern(t, name));
        job->status = i.val;
        if (!(job->running + job->waiting))
            job->use.cpu_want = job->use.mem_want = -1;
    }
}

static void top_update_totals(struct top *t)
{
    struct top_row *job = NULL, *node;
    const char *name = NULL;
    char key[512];

    t->sums++;
    for (struct nm_map_iter i = { 0 }; nm_map_next(t->rows[TOP_NODES], &i);) {
        node = i.val;
        node->running = node->waiting = node->restarts = 0;
    }
    for (struct nm_map_iter i = { 0 }; nm_map_next(t->rows[TOP_ALLOCS], &i);) {
        const struct top_row *a = i.val;
        /* The strings are interned, so comparing their addresses is sufficient. */
        if (!job || a->job != name || a->ns != job->ns) {
            snprintf(key, sizeof key, "%s/%s", a->ns, a->job);
            job = job_row(t, key, a->ns, a->job);
            name = a->job;
        }
        add_use(&job->use, &a->use);
        row_add_alloc(job, a);
        job->status = job->waiting ? "pending" : "running";
        if ((node = nm_map_get(t->rows[TOP_NODES], a->node)))
            row_add_alloc(node, a);
    }
    top_add_waiting_jobs(t);
    rows_remove_missing(t, TOP_JOBS, t->sums);
}

/* ---- sorting ----------------------------------------------------------------------- */
static const char *const orders[TOP_VIEWS][8] = {
    [TOP_ALLOCS] = { "cpu", "memory", "restarts", "age", "job", "node", NULL },
    [TOP_JOBS] = { "cpu", "memory", "restarts", "age", "job", "allocations", NULL },
    [TOP_NODES] = { "cpu", "memory", "name", "allocations", NULL },
};

const char *const *top_sort_orders(enum top_view v)
{
    return orders[v];
}

static struct {
    const char *by;
    bool reversed;
} order; /* used by the running sort */

static int row_compare(const void *a, const void *b)
{
    const struct top_row *x = *(struct top_row *const *)a,
                         *y = *(struct top_row *const *)b;
    double d = 0;
    int r = 0;

    switch (order.by[0]) {
    case 'c': /* compares the printed values, so that equal ones keep their order */
        d = rint(y->use.cpu) - rint(x->use.cpu);
        break;
    case 'm':
        d = rint(y->use.mem / 1048576) - rint(x->use.mem / 1048576);
        break;
    case 'r':
        d = (double)y->restarts - x->restarts;
        break;
    case 'a':
        d = order.by[1] == 'g'
                ? (double)(y->since - x->since)
                : (double)(y->running + y->waiting) - (x->running + x->waiting);
        break;
    case 'n':
        r = strcmp(nm_s(order.by[1] == 'o' ? x->node : x->name),
                   nm_s(order.by[1] == 'o' ? y->node : y->name));
        break;
    default:
        r = strcmp(nm_s(x->job ? x->job : x->name), nm_s(y->job ? y->job : y->name));
    }
    r = r ? r : d < 0 ? -1 : d > 0;
    r = order.reversed ? -r : r;
    return r ? r : strcmp(x->id, y->id); /* makes the order unique */
}

static bool row_matches_filter(const struct top *t, const struct top_row *r)
{
    return strcasestr(r->name, t->filter) || strcasestr(r->id, t->filter) ||
           strcasestr(nm_s(r->ns), t->filter) ||
           (r->node && nm_has_prefix(r->node, t->filter)) ||
           strcasestr(nm_s(r->node_name), t->filter) || strcasestr(r->status, t->filter);
}

static void add_rows(struct top *t, enum top_view v)
{
    t->sorted =
        nm_realloc(t->sorted, t->n + nm_map_count(t->rows[v]) + 1, sizeof *t->sorted);
    for (struct nm_map_iter i = { 0 }; nm_map_next(t->rows[v], &i);)
        if (!*t->filter || row_matches_filter(t, i.val))
            t->sorted[t->n++] = i.val;
}

void top_sort(struct top *t)
{
    top_update_totals(t);
    t->n = 0;
    add_rows(t, t->view);
    if (t->view == TOP_ALLOCS)
        add_rows(t, TOP_FAILED);
    order.by = orders[t->view][t->sort[t->view]];
    order.reversed = t->reversed;
    qsort(t->sorted, t->n, sizeof *t->sorted, row_compare);
    for (size_t i = 0; *t->selected && i < t->n; i++)
        if (!strcmp(t->sorted[i]->id, t->selected))
            t->cursor = i;
}

/* ---- allocation and log ------------------------------------------------------------ */
static void top_on_detail(struct cli *c, int r, const json_t *answer, void *arg)
{
    struct top *t = arg;

    if (r < 0) {
        top_set_error(t, c);
    } else if (!strcmp(json_text(answer, "ID"), t->alloc)) {
        json_decref(t->detail);
        t->detail = json_incref((json_t *)(uintptr_t)answer);
    }
}

void top_open_alloc(struct top *t, const char *alloc)
{
    _cleanup_free_ char *path = nm_asprintf("/v1/allocation/%s", alloc);

    if (strcmp(t->alloc, alloc)) {
        json_decref(t->detail);
        t->detail = NULL;
    }
    memmove(t->alloc, alloc, NM_MIN(strlen(alloc) + 1, sizeof t->alloc));
    if (*t->alloc)
        cli_pool_get(t->pool, path, NULL, top_on_detail, t);
}

static void end_line(struct top_lines *l)
{
    free(l->line[l->next]);
    l->line[l->next] = nm_strdup(nm_buf_cstr(&l->part));
    l->next = (l->next + 1) % NM_COUNT(l->line);
    l->n = NM_MIN(l->n + 1, NM_COUNT(l->line));
    nm_buf_clear(&l->part);
}

static bool top_on_log(const char *p, size_t n, void *arg)
{
    struct top_lines *l = &((struct top *)arg)->lines;

    for (size_t i = 0; i < n; i++)
        if (p[i] == '\n')
            end_line(l);
        else if (p[i] && p[i] != '\r' && l->part.n < 4096)
            nm_buf_putc(&l->part, p[i]);
    return true;
}

static void log_on_end(struct cli *c, int r, const json_t *answer, void *arg)
{
    struct top *t = arg;

    (void)answer;
    t->following = 0;
    if (t->lines.part.n)
        end_line(&t->lines);
    nm_buf_puts(&t->lines.part, r < 0 ? c->err.what : "-- the log ends here --");
    end_line(&t->lines);
}

void top_open_log(struct top *t, const char *task, const char *type)
{
    _cleanup_free_ char *path = NULL;

    cli_pool_cancel(t->pool, t->following);
    t->following = 0;
    for (size_t i = 0; i < NM_COUNT(t->lines.line); i++)
        free(nm_take(&t->lines.line[i]));
    nm_buf_done(&t->lines.part);
    t->lines = (struct top_lines){ 0 };
    t->log = type;
    if (!type)
        return;
    snprintf(t->task, sizeof t->task, "%s", task);
    path =
        nm_asprintf("/v1/client/fs/logs/"
                    "%s?task=%s&type=%s&follow=true&plain=true&origin=end&offset=50000",
                    t->alloc, cli_esc(t->c, task), type);
    t->following = cli_pool_get(t->pool, path, top_on_log, log_on_end, t);
}

/* ---- start and end ----------------------------------------------------------------- */
void top_start(struct top *t)
{
    t->pool = cli_pool_new(t->c);
    t->names = nm_map_new();
    t->text = nm_arena_new();
    t->events = true;
    t->listed = t->counted = -AGAIN;
    for (int v = 0; v < TOP_LISTS; v++)
        t->rows[v] = nm_map_new();
}

void top_stop(struct top *t)
{
    top_open_log(t, "", NULL);
    cli_pool_free(t->pool);
    for (int v = 0; v < TOP_LISTS; v++) {
        for (struct nm_map_iter i = { 0 }; nm_map_next(t->rows[v], &i);)
            row_remove(t, (enum top_view)v, i.key);
        nm_map_free(t->rows[v]);
    }
    nm_map_free(t->names);
    nm_map_free(t->ailing);
    nm_arena_free(t->text);
    nm_buf_done(&t->line);
    json_decref(t->detail);
    free(t->sorted);
}
