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
#include "model/model.h"

#include <math.h>

#define PAGE 500 /* rows of a page */
#define FRESH (2 * NM_SECOND)
#define STALE (15 * NM_SECOND)
#define AGAIN (5 * NM_SECOND)
#define HEALTH_PAUSE_NS NM_SECOND
#define HEALTH_OVERDUE_NS (9 * NM_SECOND) /* after the pause; a query blocks for 5 s */
#define USAGE_OVERDUE_NS (2 * NM_SECOND)
#define AT_ONCE 8
/* Of AT_ONCE connections, the events, a log and the health need one each. */
#define USAGE_AT_ONCE (AT_ONCE - 3)
#define LIVE                                                                             \
    "ClientStatus%20%3D%3D%20%22running%22%20or%20ClientStatus%20%3D%3D%20%22pending%"   \
    "22%20or%20ClientStatus%20%3D%3D%20%22unknown%22"

/* If an answer has a further page, the next filter is also read. So waiting jobs hide no
 * fault, and the many children of one job hide no other job. */
static const char *const health_filters[] = {
    "State != healthy and (State != stopped or Ended == false) "
    "and " CLI_HEALTH_IS_CURRENT,
    "(State == down or State == degraded) and " CLI_HEALTH_IS_CURRENT,
    "(State == down or State == degraded) and ParentID == \"\"",
};

static const char *text_intern(struct top *top, const char *text)
{
    char *own = nm_map_get(top->names, text);

    if (!own) {
        own = nm_arena_str(top->text, text);
        nm_map_put(top->names, text, own);
    }
    return own;
}

static struct top_row *row_get(struct top *top, enum top_view view, const char *id)
{
    struct top_row *row = nm_map_get(top->rows[view], id);

    if (!row) {
        row = nm_alloc(sizeof *row);
        row->id = nm_strdup(id);
        row->use.cpu = row->use.mem = -1;
        nm_map_put(top->rows[view], id, row);
    }
    return row;
}

static void row_remove(struct top *top, enum top_view view, const char *id)
{
    struct top_row *row = nm_map_del(top->rows[view], id);

    if (!row)
        return;
    for (size_t i = 0; i < top->n; i++) /* also remove the row from the sorted view */
        if (top->sorted[i] == row)
            memmove(&top->sorted[i], &top->sorted[i + 1],
                    (--top->n - i) * sizeof *top->sorted);
    free((char *)(uintptr_t)row->id);
    free(row);
}

/* ---- rows from JSON ---------------------------------------------------------------- */
static void fill_alloc(struct top *top, struct top_row *row, const json_t *a)
{
    const char *key;
    json_t *value;

    row->name = text_intern(top, json_text(a, "Name"));
    row->job = text_intern(top, json_text(a, "JobID"));
    row->ns = text_intern(top, json_text(a, "Namespace"));
    row->group = text_intern(top, json_text(a, "TaskGroup"));
    row->node = text_intern(top, json_text(a, "NodeID"));
    row->node_name = text_intern(top, json_text(a, "NodeName"));
    row->status = text_intern(top, json_text(a, "ClientStatus"));
    row->is_wanted = nm_state_is(json_text(a, "DesiredStatus"), NM_DESIRED_RUN);
    row->since = json_int(a, "CreateTime");
    row->restarts = 0;
    row->is_starting = row->is_wanted && nm_state_is(row->status, NM_ALLOC_PENDING);
    json_object_foreach (json_member(a, "TaskStates"), key, value) {
        row->restarts += (uint32_t)json_int(value, "Restarts");
        row->is_starting &= !nm_has_suffix(json_text(value, "Paused"), "_pause");
    }
    if (!json_object_size(json_member(json_member(a, "AllocatedResources"), "Tasks")))
        return;
    row->use.cpu_want = row->use.mem_want = 0;
    json_object_foreach (json_member(json_member(a, "AllocatedResources"), "Tasks"), key,
                         value) {
        row->use.cpu_want += json_double(json_member(value, "Cpu"), "CpuShares");
        row->use.mem_want +=
            json_double(json_member(value, "Memory"), "MemoryMB") * 1048576;
    }
}

static void row_from_alloc(struct top *top, const json_t *a)
{
    const char *id = json_text(a, "ID"), *status = json_text(a, "ClientStatus");
    struct top_row *row;

    if (!nm_state_is(status, NM_ALLOC_RUNNING) &&
        !nm_state_is(status, NM_ALLOC_PENDING) &&
        !nm_state_is(status, NM_ALLOC_UNKNOWN)) {
        row_remove(top, TOP_ALLOCS, id);
        return;
    }
    row = row_get(top, TOP_ALLOCS, id);
    row->list_number = top->lists;
    fill_alloc(top, row, a);
}

static void row_from_node(struct top *top, const json_t *n)
{
    struct top_row *row = row_get(top, TOP_NODES, json_text(n, "ID"));

    row->list_number = top->lists;
    row->name = text_intern(top, json_text(n, "Name"));
    row->pool = text_intern(top, json_text(n, "NodePool"));
    row->status = text_intern(top, json_text(n, "Status"));
    row->idle =
        nm_state_is(json_text(n, "SchedulingEligibility"), NM_SCHEDULING_INELIGIBLE);
    row->use.cpu_want =
        json_double(json_member(json_member(n, "NodeResources"), "Cpu"), "CpuShares");
    row->use.mem_want =
        json_double(json_member(json_member(n, "NodeResources"), "Memory"), "MemoryMB") *
        1048576;
}

/* ---- lists ------------------------------------------------------------------------- */
static void top_set_error(struct top *top, const struct cli *cli)
{
    snprintf(top->error, sizeof top->error, "%s", cli->err.what);
    top->loading = false;
}

/* Removes rows that the complete list does not contain any more. */
static void rows_remove_missing(struct top *top, enum top_view view, uint64_t seen)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(top->rows[view], &iter);)
        if (((struct top_row *)iter.val)->list_number != seen)
            row_remove(top, view, iter.key);
}

static void top_on_allocs(struct cli *cli, int result, const json_t *answer, void *arg);

static void allocs_request(struct top *top, const char *next)
{
    _cleanup_free_ char *path =
        nm_asprintf("/v1/allocations?resources=true&per_page=%d&filter=%s%s%s", PAGE,
                    LIVE, *next ? "&next_token=" : "", next);

    cli_pool_get(top->pool, path, NULL, top_on_allocs, top);
}

static void top_on_event(struct top *top, const char *text, size_t length);

static bool top_on_stream(const char *text, size_t length, void *arg)
{
    struct top *top = arg;
    const char *end;

    for (; length && (end = memchr(text, '\n', length));
         length -= (size_t)(end + 1 - text), text = end + 1) {
        nm_buf_put(&top->line, text, (size_t)(end - text));
        top_on_event(top, (const char *)top->line.p, top->line.n);
        nm_buf_clear(&top->line);
    }
    nm_buf_put(&top->line, text, length);
    return true;
}

static void events_on_end(struct cli *cli, int result, const json_t *answer, void *arg)
{
    struct top *top = arg;

    (void)result;
    (void)answer;
    top->watching = false;
    nm_buf_clear(&top->line);
    if (cli->status >= 400 && cli->status < 500)
        top->events = false; /* not allowed with this token */
}

static void events_open(struct top *top)
{
    _cleanup_free_ char *path =
        nm_asprintf("/v1/event/stream?topic=Allocation&topic=Job&topic=Node&index=%llu",
                    (unsigned long long)top->index + 1);

    if (top->watching || !top->events)
        return;
    top->watching = true;
    cli_pool_get(top->pool, path, top_on_stream, events_on_end, top);
}

static void top_on_allocs(struct cli *cli, int result, const json_t *answer, void *arg)
{
    struct top *top = arg;
    json_t *a;
    size_t i;

    if (result < 0) {
        top->has_lists = false;
        top_set_error(top, cli);
        return;
    }
    json_array_foreach ((json_t *)(uintptr_t)answer, i, a)
        row_from_alloc(top, a);
    if (!top->index)
        top->index = cli->index;
    if (*cli->next_token) {
        allocs_request(top, cli->next_token);
        return;
    }
    top->loading = false;
    top->has_lists = true;
    *top->error = '\0';
    rows_remove_missing(top, TOP_ALLOCS, top->lists);
    events_open(top);
}

static void top_on_nodes(struct cli *cli, int result, const json_t *answer, void *arg)
{
    struct top *top = arg;
    json_t *n;
    size_t i;

    /* a token without access to nodes can have access to jobs */
    top->lacks_nodes = result < 0 && cli->status == 403;
    if (result < 0 && (!top->lacks_nodes || top->view == TOP_NODES)) {
        top->has_lists = false;
        top_set_error(top, cli);
        return;
    }
    json_array_foreach ((json_t *)(uintptr_t)answer, i, n)
        row_from_node(top, n);
    rows_remove_missing(top, TOP_NODES, top->lists);
    allocs_request(top, "");
}

/* ---- failed allocations of the opened job ------------------------------------------ */
static void top_on_failed(struct cli *cli, int result, const json_t *answer, void *arg)
{
    struct top *top = arg;
    json_t *a;
    size_t i;

    (void)cli;
    if (result < 0)
        return;
    top->fails++;
    json_array_foreach ((json_t *)(uintptr_t)answer, i, a) {
        struct top_row *row;

        if (!nm_streq(json_text(a, "JobID"), top->job) ||
            !nm_streq(json_text(a, "Namespace"), top->job_ns))
            continue; /* the user has opened another job since the request */
        row = row_get(top, TOP_FAILED, json_text(a, "ID"));
        row->list_number = top->fails;
        fill_alloc(top, row, a);
    }
    rows_remove_missing(top, TOP_FAILED, top->fails);
}

static void failed_allocs_request(struct top *top, int64_t now)
{
    _cleanup_free_ char *filter = nm_asprintf(
        "ClientStatus == \"failed\" and Namespace == \"%s\" and JobID == \"%s\"",
        top->job_ns, top->job);
    _cleanup_free_ char *path = nm_asprintf(
        "/v1/allocations?reverse=true&per_page=20&filter=%s", cli_esc(top->cli, filter));

    top->failed_at = now;
    cli_pool_get(top->pool, path, NULL, top_on_failed, top);
}

void top_open_job(struct top *top, const char *ns, const char *job)
{
    top->job = job ? text_intern(top, job) : NULL;
    top->job_ns = job ? text_intern(top, ns) : NULL;
    top->failed_at = -AGAIN;
    rows_remove_missing(top, TOP_FAILED, UINT64_MAX);
}

static void top_on_count(struct cli *cli, int result, const json_t *answer, void *arg)
{
    struct top *top = arg;

    (void)cli;
    if (result == 0)
        top->blocked = (uint64_t)json_int(answer, "Count");
}

static void health_set_unknown(struct top *top, const char *cause)
{
    top->knows_health = false;
    snprintf(top->health_error, sizeof top->health_error,
             "The health of the jobs is unknown: %.200s", cause);
}

static void top_on_health(struct cli *cli, int result, const json_t *answer, void *arg);

static void health_send_query(struct top *top, uint64_t index)
{
    _cleanup_free_ char *path = nm_asprintf(
        "/v1/jobs/health?per_page=%d&filter=%s&index=%llu&wait=5s", PAGE,
        cli_esc(top->cli, health_filters[top->health_step]), (unsigned long long)index);

    cli_pool_get(top->pool, path, NULL, top_on_health, top);
}

/* Shows the collected answers, or none if the last query has failed. */
static void health_store(struct top *top, const struct cli *cli, int result)
{
    const char *key;
    json_t *health;

    json_decref(top->ailing);
    top->ailing = json_array();
    json_object_foreach (top->next_ailing, key, health)
        if (result == 0)
            json_array_append(top->ailing, health);
    json_decref(nm_take(&top->next_ailing));
    /* The index is 1 until the servers have judged a job. */
    top->knows_health = result == 0 && !top->health_step && cli->index > 1;
    top->has_more_ailing = result == 0 && top->health_step;
    *top->health_error = '\0';
    if (result < 0 && cli->status != 404) /* HashiCorp's agents have no health */
        health_set_unknown(top, cli->err.what);
    top->awaits_health = false;
    if (result < 0) {
        top->health_index = 0;
        top->health_due_ns += AGAIN;
    }
}

static void top_on_health(struct cli *cli, int result, const json_t *answer, void *arg)
{
    struct top *top = arg;
    json_t *health;
    size_t i;

    if (!top->health_step) {
        top->next_ailing = json_object();
        top->health_index = cli->index;
    }
    json_array_foreach (answer, i, health) {
        _cleanup_free_ char *key = nm_asprintf("%s/%s", json_text(health, "Namespace"),
                                               json_text(health, "JobID"));

        json_object_set_new(top->next_ailing, key, json_deep_copy(health));
    }
    if (result == 0 && *cli->next_token &&
        top->health_step + 1 < NM_COUNT(health_filters)) {
        top->health_step++;
        health_send_query(top, 0);
        return;
    }
    health_store(top, cli, result);
}

static void health_request(struct top *top, int64_t now)
{
    top->awaits_health = true;
    top->health_due_ns = now + HEALTH_PAUSE_NS;
    top->health_step = 0;
    health_send_query(top, top->health_index);
}

/* ---- events ------------------------------------------------------------------------ */
/* Removes the allocations of a purged job, whose deletion has no events of its own. */
static void top_remove_job(struct top *top, const json_t *job)
{
    const char *id = nm_map_get(top->names, json_text(job, "ID"));
    const char *ns = nm_map_get(top->names, json_text(job, "Namespace"));

    for (struct nm_map_iter iter = { 0 };
         id && nm_map_next(top->rows[TOP_ALLOCS], &iter);) {
        const struct top_row *row = iter.val;

        if (row->job == id && row->ns == ns) /* The strings are interned. */
            row_remove(top, TOP_ALLOCS, iter.key);
    }
}

static void top_on_event(struct top *top, const char *text, size_t length)
{
    json_error_t e;
    json_t *object = length > 2 ? json_loadb(text, length, 0, &e) : NULL, *value;
    size_t i;

    json_array_foreach (json_member(object, "Events"), i, value) {
        const json_t *what = json_member(value, "Payload");
        if (json_member(what, "Allocation"))
            row_from_alloc(top, json_member(what, "Allocation"));
        else if (json_bool(what, "Deleted"))
            top_remove_job(top, json_member(what, "Job"));
        else if (!strcmp(json_text(value, "Type"), "NodeDeregistration"))
            row_remove(top, TOP_NODES, json_text(value, "Key"));
        else if (json_member(what, "Node"))
            row_from_node(top, json_member(what, "Node"));
    }
    if (json_int(object, "Index") > (int64_t)top->index)
        top->index = (uint64_t)json_int(object, "Index");
    json_decref(object);
}

/* ---- resource usage ---------------------------------------------------------------- */
struct top_request {
    struct top *top;
    enum top_view view;
    char id[NM_UUID_LEN + 1];
};

static void top_on_usage(struct cli *cli, int result, const json_t *s, void *arg)
{
    struct top_request *request = arg;
    struct top_row *row = nm_map_get(request->top->rows[request->view], request->id);
    const json_t *u = json_member(s, "ResourceUsage"), *m = json_member(u, "MemoryStats");

    (void)cli;
    if (row) {
        row->asking = false;
        row->use.cpu = result < 0 ? -1
                       : request->view == TOP_NODES
                           ? json_double(s, "CPUTicksConsumed")
                           : json_double(json_member(u, "CpuStats"), "TotalTicks");
        row->use.mem = result < 0 ? -1
                       : request->view == TOP_NODES
                           ? json_double(json_member(s, "Memory"), "Used")
                       : json_double(m, "RSS") > 0 ? json_double(m, "RSS")
                                                   : json_double(m, "Usage");
    }
    free(request);
}

static void usage_request(struct top *top, enum top_view view, struct top_row *row,
                          int64_t now)
{
    struct top_request *request = nm_alloc(sizeof *request);
    char path[128];

    *request = (struct top_request){ .top = top, .view = view };
    snprintf(request->id, sizeof request->id, "%s", row->id);
    snprintf(path, sizeof path,
             view == TOP_NODES ? "/v1/client/stats?node_id=%s"
                               : "/v1/client/allocation/%s/stats",
             row->id);
    row->requested_ns = now;
    row->asking = true;
    cli_pool_get(top->pool, path, NULL, top_on_usage, request);
}

static bool row_has_usage(const struct top_row *row)
{
    return !nm_state_is(row->status, NM_ALLOC_PENDING) &&
           !nm_state_is(row->status, NM_NODE_DOWN) &&
           !nm_state_is(row->status, NM_ALLOC_FAILED);
}

/* Removes a usage that no request would update. */
static void row_remove_old_usage(struct top_row *row)
{
    if (!row_has_usage(row))
        row->use.cpu = row->use.mem = -1;
}

static bool row_is_due(const struct top_row *row, int64_t now, int64_t age)
{
    return !row->asking && (!row->requested_ns || now - row->requested_ns > age) &&
           row_has_usage(row);
}

void top_send_requests(struct top *top, int64_t now, size_t seen)
{
    enum top_view view = top->view == TOP_NODES ? TOP_NODES : TOP_ALLOCS;

    if (!top->loading && !top->watching && now - top->listed > AGAIN) {
        top->loading = true;
        top->listed = now;
        top->lists++;
        top->index = 0;
        cli_pool_get(top->pool, "/v1/nodes?resources=true", NULL, top_on_nodes, top);
    }
    if (now - top->counted > AGAIN) {
        top->counted = now;
        cli_pool_get(top->pool,
                     "/v1/evaluations/count?filter=Status%20%3D%3D%20%22blocked%22", NULL,
                     top_on_count, top);
    }
    if (!top->awaits_health && now >= top->health_due_ns)
        health_request(top, now);
    if (top->awaits_health && now - top->health_due_ns > HEALTH_OVERDUE_NS)
        health_set_unknown(top, "the agent does not answer");
    if (top->job && now - top->failed_at > AGAIN)
        failed_allocs_request(top, now);
    /* A silent node blocks these requests, so one connection stays free for the health.
     */
    for (size_t i = top->from;
         top->view != TOP_JOBS && i < top->n && i < top->from + seen &&
         cli_pool_count_pending(top->pool) - top->awaits_health < USAGE_AT_ONCE;
         i++)
        if (row_is_due(top->sorted[i], now, FRESH))
            usage_request(top, view, top->sorted[i], now);
    for (struct nm_map_iter iter = { 0 };
         cli_pool_count_pending(top->pool) - top->awaits_health < AT_ONCE / 2 &&
         nm_map_next(top->rows[view], &iter);)
        if (row_is_due(iter.val, now, STALE))
            usage_request(top, view, iter.val, now);
}

bool top_is_complete(const struct top *top, int64_t now)
{
    enum top_view view = top->view == TOP_NODES ? TOP_NODES : TOP_ALLOCS;

    if (top->loading || !top->lists || !top->ailing)
        return false;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(top->rows[view], &iter);) {
        const struct top_row *row = iter.val;

        if (row->asking && now - row->requested_ns < USAGE_OVERDUE_NS)
            return false;
    }
    return true;
}

/* ---- jobs, summed up from allocations ---------------------------------------------- */
static void add_use(struct top_use *to, const struct top_use *use)
{
    to->cpu_want += use->cpu_want;
    to->mem_want += use->mem_want;
    if (use->cpu >= 0)
        to->cpu = fmax(to->cpu, 0) + use->cpu;
    if (use->mem >= 0)
        to->mem = fmax(to->mem, 0) + use->mem;
}

static void row_add_alloc(struct top_row *row, const struct top_row *a)
{
    row->allocs++;
    row->waiting += nm_state_is(a->status, NM_ALLOC_PENDING);
    row->unknown += nm_state_is(a->status, NM_ALLOC_UNKNOWN);
    row->restarts += a->restarts;
    row->since = NM_MAX(row->since, a->since);
}

/* Returns the row of a job, whose sums are reset before each calculation. */
static struct top_row *job_row(struct top *top, const char *key, const char *ns,
                               const char *name)
{
    struct top_row *job = row_get(top, TOP_JOBS, key);

    if (job->list_number != top->sums)
        *job = (struct top_row){ .id = job->id,
                                 .name = name,
                                 .ns = ns,
                                 .list_number = top->sums,
                                 .use = { .cpu = -1, .mem = -1 } };
    return job;
}

static void top_add_ailing_jobs(struct top *top)
{
    const json_t *health;
    size_t i;

    json_array_foreach (top->ailing, i, health) {
        const char *ns = text_intern(top, json_text(health, "Namespace"));
        const char *name = text_intern(top, json_text(health, "JobID"));
        _cleanup_free_ char *key = nm_asprintf("%s/%s", ns, name);
        struct top_row *job = nm_map_get(top->rows[TOP_JOBS], key);

        /* The scheduler may not have stopped the allocations yet. */
        if (nm_streq(json_text(health, "State"), "stopped")) {
            if (job)
                job->status = "stopping";
            continue;
        }
        job = job_row(top, key, ns, name);
        job->status = text_intern(top, json_text(health, "State"));
        job->reason = text_intern(top, json_text(health, "Reason"));
        if (!job->allocs)
            job->use.cpu_want = job->use.mem_want = -1;
    }
}

static void top_update_totals(struct top *top)
{
    struct top_row *job = NULL, *node;
    const char *name = NULL;
    char key[512];

    top->sums++;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(top->rows[TOP_NODES], &iter);) {
        node = iter.val;
        node->allocs = node->waiting = node->unknown = node->restarts = 0;
        row_remove_old_usage(node);
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(top->rows[TOP_ALLOCS], &iter);) {
        struct top_row *row = iter.val;

        row_remove_old_usage(row);
        /* The strings are interned, so comparing their addresses is sufficient. */
        if (!job || row->job != name || row->ns != job->ns) {
            snprintf(key, sizeof key, "%s/%s", row->ns, row->job);
            job = job_row(top, key, row->ns, row->job);
            name = row->job;
        }
        add_use(&job->use, &row->use);
        row_add_alloc(job, row);
        job->status = job->waiting ? "pending" : "running";
        if (job->unknown)
            job->status = "unknown";
        job->is_wanted |= row->is_wanted;
        job->is_starting |= row->is_starting; /* The health can be older than a start. */
        if (!job->is_wanted)
            job->status = "stopping";
        else if (top->knows_health && !job->is_starting)
            job->status = "healthy";
        if ((node = nm_map_get(top->rows[TOP_NODES], row->node)))
            row_add_alloc(node, row);
    }
    top_add_ailing_jobs(top);
    rows_remove_missing(top, TOP_JOBS, top->sums);
}

/* ---- sorting ----------------------------------------------------------------------- */
static const char *const orders[TOP_VIEWS][8] = {
    [TOP_ALLOCS] = { "cpu", "memory", "restarts", "age", "job", "node", NULL },
    [TOP_JOBS] = { "cpu", "memory", "restarts", "age", "job", "allocations", NULL },
    [TOP_NODES] = { "cpu", "memory", "name", "allocations", NULL },
};

const char *const *top_sort_orders(enum top_view view)
{
    return orders[view];
}

static struct {
    const char *by;
    bool reversed;
} order; /* used by the running sort */

static int row_compare(const void *left, const void *right)
{
    const struct top_row *x = *(struct top_row *const *)left,
                         *y = *(struct top_row *const *)right;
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
        d = order.by[1] == 'g' ? (double)(y->since - x->since)
                               : (double)y->allocs - x->allocs;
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

static bool row_matches_filter(const struct top *top, const struct top_row *row)
{
    return strcasestr(row->name, top->filter) || strcasestr(row->id, top->filter) ||
           strcasestr(nm_s(row->ns), top->filter) ||
           (row->node && nm_has_prefix(row->node, top->filter)) ||
           strcasestr(nm_s(row->node_name), top->filter) ||
           strcasestr(row->status, top->filter);
}

static void add_rows(struct top *top, enum top_view view)
{
    top->sorted = nm_realloc(top->sorted, top->n + nm_map_count(top->rows[view]) + 1,
                             sizeof *top->sorted);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(top->rows[view], &iter);)
        if (!*top->filter || row_matches_filter(top, iter.val))
            top->sorted[top->n++] = iter.val;
}

void top_sort(struct top *top)
{
    top_update_totals(top);
    top->n = 0;
    add_rows(top, top->view);
    if (top->view == TOP_ALLOCS)
        add_rows(top, TOP_FAILED);
    order.by = orders[top->view][top->sort[top->view]];
    order.reversed = top->reversed;
    qsort(top->sorted, top->n, sizeof *top->sorted, row_compare);
    for (size_t i = 0; *top->selected && i < top->n; i++)
        if (!strcmp(top->sorted[i]->id, top->selected))
            top->cursor = i;
}

/* ---- allocation and log ------------------------------------------------------------ */
static void top_on_detail(struct cli *cli, int result, const json_t *answer, void *arg)
{
    struct top *top = arg;

    if (result < 0) {
        top_set_error(top, cli);
    } else if (!strcmp(json_text(answer, "ID"), top->alloc)) {
        json_decref(top->detail);
        top->detail = json_incref((json_t *)(uintptr_t)answer);
    }
}

void top_open_alloc(struct top *top, const char *alloc)
{
    _cleanup_free_ char *path = nm_asprintf("/v1/allocation/%s", alloc);

    if (strcmp(top->alloc, alloc)) {
        json_decref(top->detail);
        top->detail = NULL;
    }
    memmove(top->alloc, alloc, NM_MIN(strlen(alloc) + 1, sizeof top->alloc));
    if (*top->alloc)
        cli_pool_get(top->pool, path, NULL, top_on_detail, top);
}

static void end_line(struct top_lines *lines)
{
    free(lines->line[lines->next]);
    lines->line[lines->next] = nm_strdup(nm_buf_cstr(&lines->part));
    lines->next = (lines->next + 1) % NM_COUNT(lines->line);
    lines->n = NM_MIN(lines->n + 1, NM_COUNT(lines->line));
    nm_buf_clear(&lines->part);
}

static bool top_on_log(const char *text, size_t length, void *arg)
{
    struct top_lines *lines = &((struct top *)arg)->lines;

    for (size_t i = 0; i < length; i++)
        if (text[i] == '\n')
            end_line(lines);
        else if (text[i] && text[i] != '\r' && lines->part.n < 4096)
            nm_buf_putc(&lines->part, text[i]);
    return true;
}

static void log_on_end(struct cli *cli, int result, const json_t *answer, void *arg)
{
    struct top *top = arg;

    (void)answer;
    top->following = 0;
    if (top->lines.part.n)
        end_line(&top->lines);
    nm_buf_puts(&top->lines.part, result < 0 ? cli->err.what : "-- the log ends here --");
    end_line(&top->lines);
}

void top_open_log(struct top *top, const char *task, const char *type)
{
    _cleanup_free_ char *path = NULL;

    cli_pool_cancel(top->pool, top->following);
    top->following = 0;
    for (size_t i = 0; i < NM_COUNT(top->lines.line); i++)
        free(nm_take(&top->lines.line[i]));
    nm_buf_done(&top->lines.part);
    top->lines = (struct top_lines){ 0 };
    top->log = type;
    if (!type)
        return;
    snprintf(top->task, sizeof top->task, "%s", task);
    path =
        nm_asprintf("/v1/client/fs/logs/"
                    "%s?task=%s&type=%s&follow=true&plain=true&origin=end&offset=50000",
                    top->alloc, cli_esc(top->cli, task), type);
    top->following = cli_pool_get(top->pool, path, top_on_log, log_on_end, top);
}

/* ---- start and end ----------------------------------------------------------------- */
void top_start(struct top *top)
{
    top->pool = cli_pool_new(top->cli);
    top->names = nm_map_new();
    top->text = nm_arena_new();
    top->events = true;
    top->listed = top->counted = -AGAIN;
    for (int v = 0; v < TOP_LISTS; v++)
        top->rows[v] = nm_map_new();
}

void top_stop(struct top *top)
{
    top_open_log(top, "", NULL);
    cli_pool_free(top->pool);
    for (int v = 0; v < TOP_LISTS; v++) {
        for (struct nm_map_iter iter = { 0 }; nm_map_next(top->rows[v], &iter);)
            row_remove(top, (enum top_view)v, iter.key);
        nm_map_free(top->rows[v]);
    }
    nm_map_free(top->names);
    json_decref(top->ailing);
    json_decref(top->next_ailing);
    nm_arena_free(top->text);
    nm_buf_done(&top->line);
    json_decref(top->detail);
    free(top->sorted);
}
