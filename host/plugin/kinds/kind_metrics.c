/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the calls to metrics exporter plugins: the agent sends the metrics, and the
 * worker lets the plugin render or push them. */
#include <unistd.h>

#include "base/logging/log.h"
#include "base/logging/metric.h"
#include "plugin/internal.h"
#include "plugin/kinds/metrics.h"
#include "plugin/worker/worker.h"

#define MEMORY_LARGE (1ull << 30)
#define PAGE_BYTES_MAX (PW_FRAME_MAX / 2)

#define SAMPLE(X)                                                                        \
    X(value)                                                                             \
    X(count) X(sum) X(min) X(max) X(stddev) X(p50) X(p90) X(p99) X(labels) X(times)

static void metrics_pack(struct nm_arena *arena, struct metrics_batch *to,
                         const struct nomad_metrics_set *from)
{
    to->at_ns = from->at_ns;
    to->interval_ns = from->interval_ns;
    to->points.n = 0;
    to->points.v = NM_GET_N(arena, from->n + 1, void *);
    for (uint32_t i = 0; i < from->n; i++) {
        const struct nomad_metric *metric =
            (const struct nomad_metric *)((const char *)from->v +
                                          (size_t)i * from->v->size);
        struct metrics_point *point = NM_GET(arena, struct metrics_point);
        point->type = metric->type;
        point->name = metric->name;
#define X(member) point->member = metric->member;
        SAMPLE(X)
#undef X
        to->points.v[to->points.n++] = point;
    }
}

static void metrics_unpack(struct nm_arena *arena, struct nomad_metrics_set *to,
                           const struct metrics_batch *from)
{
    struct nomad_metric *v = NM_GET_N(arena, from->points.n + 1, struct nomad_metric);

    *to = (struct nomad_metrics_set){ sizeof *to, from->at_ns, from->interval_ns, 0, v };
    for (uint32_t i = 0; i < from->points.n; i++) {
        const struct metrics_point *point = from->points.v[i];
        struct nomad_metric *metric = &v[to->n];
        if (!point)
            continue;
        metric->size = sizeof *metric;
        metric->type = (uint32_t)point->type;
        metric->name = point->name;
#define X(member) metric->member = point->member;
        SAMPLE(X)
#undef X
        to->n++;
    }
}

/* ---- the agent --------------------------------------------------------------------- */
struct plugin *plugins_metrics(struct plugins *all, const char *format)
{
    NM_LIST_EACH (it, &all->all) {
        struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);
        if (plugin->kind == NOMAD_METRICS && plugin->state != PLUGIN_BAD &&
            plugin_has(plugin, "render") && nm_streq(plugin->desc->format, format))
            return plugin;
    }
    return NULL;
}

struct metrics_render_buffer {
    plugin_render_cb *cb;
    void *arg;
};

static void metrics_on_rendered(const struct nm_error *error,
                                const struct metrics_page *page, void *arg)
{
    _cleanup_free_ struct metrics_render_buffer *rendering = arg;

    if (error)
        rendering->cb(error, NULL, NULL, 0, rendering->arg);
    else
        rendering->cb(NULL, page->type, page->body.p, page->body.n, rendering->arg);
}

void plugin_render(struct plugin *plugin, const struct nomad_metrics_set *set,
                   plugin_render_cb *cb, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct metrics_batch batch;
    struct metrics_render_buffer *buffer = nm_alloc(sizeof *buffer);

    *buffer = (struct metrics_render_buffer){ cb, arg };
    metrics_pack(arena, &batch, set);
    plugin_metrics_render(plugin, &batch, metrics_on_rendered, buffer);
}

static void metrics_on_pushed(const struct nm_error *error,
                              const struct plugin_nothing *response, void *arg)
{
    struct plugin *plugin = arg;

    (void)response;
    plugin->pushing = false;
    if (error && error->code == -EDESTADDRREQ) {
        plugin_set_health(plugin, NOMAD_UNDETECTED, error->what);
        return;
    }
    plugin_set_health(plugin, error ? NOMAD_UNHEALTHY : NOMAD_HEALTHY,
                      error ? error->what : "");
    if (error && plugin->state == PLUGIN_RUNNING)
        log_warn("plugin", "cannot send metrics", "name", plugin->name, "reason",
                 error->what, NULL);
}

static bool plugin_accepts_push(const struct plugin *plugin)
{
    /* A plugin whose previous push is still running does not receive this collection. */
    return plugin->kind == NOMAD_METRICS && plugin_is_up(plugin) && !plugin->pushing &&
           plugin->health != NOMAD_UNDETECTED && plugin_has(plugin, "push");
}

bool plugins_accept_push(const struct plugins *all)
{
    NM_LIST_EACH (it, &all->all) {
        if (plugin_accepts_push(NM_CONTAINER(it, struct plugin, item)))
            return true;
    }
    return false;
}

void plugins_push(struct plugins *all, const struct nomad_metrics_set *set)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct metrics_batch batch;

    metrics_pack(arena, &batch, set);
    NM_LIST_EACH (it, &all->all) {
        struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);
        if (!plugin_accepts_push(plugin))
            continue;
        plugin->pushing = true;
        plugin_metrics_push(plugin, &batch, metrics_on_pushed, plugin);
    }
}

/* Warns when the memory use of a plugin's worker reaches MEMORY_LARGE, and again each
 * time that the use has doubled: the plugin probably leaks memory. Restarts a worker
 * that exceeds the limit. RLIMIT_AS cannot be the limit: the programs that a plugin
 * starts would inherit it, and it also counts the unused stacks of threads. */
static void plugin_check_memory(struct plugin *plugin)
{
    unsigned long long pages = 0;
    uint64_t bytes;
    char path[40];
    FILE *file;

    if (plugin->inline_ || !plugin->link || plugin->link->pid <= 0)
        return;
    snprintf(path, sizeof path, "/proc/%lld/statm", (long long)plugin->link->pid);
    file = fopen(path, "re");
    if (!file)
        return;
    if (fscanf(file, "%*u %llu", &pages) != 1)
        pages = 0;
    fclose(file);
    bytes = (uint64_t)pages * (uint64_t)sysconf(_SC_PAGESIZE);
    if (bytes > plugin->all->memory_max) {
        char reason[100];

        snprintf(reason, sizeof reason,
                 "the worker process exceeded its memory limit of %llu MiB",
                 (unsigned long long)(plugin->all->memory_max >> 20));
        plugin_stop_and_retry(plugin, reason);
    } else if (bytes < MEMORY_LARGE) {
        plugin->memory_told = 0;
    } else if (bytes >= 2 * plugin->memory_told) {
        plugin->memory_told = bytes;
        log_warn("plugin", "a plugin's worker process uses a lot of memory", "name",
                 plugin->name, "pid", LOG_INT(plugin->link->pid), "mib",
                 LOG_INT(bytes >> 20), NULL);
    }
}

/* Reports the metrics of each plugin. A plugin that waits for its first call, or is
 * starting, counts neither as up nor as down. */
void plugins_measure(const struct plugins *all)
{
    NM_LIST_EACH (it, &all->all) {
        struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);
        const char *const labels[] = { "plugin", plugin->name, "kind",
                                       plugin_kind_text(plugin->kind), NULL };
        bool down = plugin->state == PLUGIN_BAD ||
                    (plugin->state == PLUGIN_DOWN && !plugin->resting);

        if (plugin_is_up(plugin) || down)
            env_measure(all->env, NM_M_PLUGIN_UP, NULL, labels, !down);
        env_measure(all->env, NM_M_PLUGIN_RESTARTS, NULL, labels,
                    (double)plugin->restarts);
        plugin_check_memory(plugin);
    }
}

/* ---- the worker -------------------------------------------------------------------- */
struct text_out {
    struct nm_arena *arena;
    struct nm_buf b;
    const char *type;
    bool is_too_long;
};

static void metrics_set_type(void *ref, const char *type)
{
    struct text_out *text_out = ref;

    text_out->type = nm_arena_str(text_out->arena, type);
}

static void metrics_write(void *ref, const void *data, size_t size)
{
    struct text_out *text_out = ref;

    text_out->is_too_long |= text_out->b.n + size >= PAGE_BYTES_MAX;
    if (!text_out->is_too_long)
        nm_buf_put(&text_out->b, data, size);
}

static size_t metric_count_label_bytes(const struct nomad_metric *metric)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < metric->labels.n; i++)
        bytes += strlen(metric->labels.k[i]) + strlen(nm_s(metric->labels.v[i]));
    return bytes;
}

/* Removes the metrics whose labels have more than 3/4 of the length of the longest ones.
 * Returns false if no metric has labels. */
static bool metrics_remove_longest(struct nomad_metrics_set *set, struct nm_arena *arena)
{
    struct nomad_metric *kept = NM_GET_N(arena, set->n + 1, struct nomad_metric);
    uint32_t kept_count = 0;
    size_t longest = 0;

    for (uint32_t i = 0; i < set->n; i++)
        longest = NM_MAX(longest, metric_count_label_bytes(&set->v[i]));
    for (uint32_t i = 0; i < set->n; i++)
        if (metric_count_label_bytes(&set->v[i]) <= longest * 3 / 4)
            kept[kept_count++] = set->v[i];
    set->v = kept;
    set->n = kept_count;
    return longest > 0;
}

static int metrics_run_render(struct worker_job *job, const struct nomad_metrics *ops,
                              struct metrics_batch *request,
                              struct metrics_page *response)
{
    struct text_out text = { .arena = job->arena, .type = "" };
    struct nomad_metrics_out out = { sizeof out, &text, metrics_set_type, metrics_write };
    struct nomad_metrics_set set;
    int result;

    metrics_unpack(job->arena, &set, request);
    /* Jobs choose labels, and a collector rejects a cut page with all its metrics. */
    do {
        nm_buf_clear(&text.b);
        text.is_too_long = false;
        result = ops->render(&job->worker->instance, &set, &out);
    } while (result >= 0 && text.is_too_long && metrics_remove_longest(&set, job->arena));
    if (result >= 0 && text.is_too_long)
        result = reason_set(-EMSGSIZE, "the metrics are too long for one response");
    else if (set.n < request->points.n)
        nomad_warn(&job->worker->instance,
                   "the metrics exceed %u MiB; the %u with the longest labels are "
                   "omitted. Shorten the names and the metadata of jobs",
                   PAGE_BYTES_MAX >> 20, request->points.n - set.n);
    response->type = text.type;
    if (text.b.n)
        response->body = (nm_bytes){ (uint32_t)text.b.n,
                                     nm_arena_mem(job->arena, text.b.p, text.b.n) };
    nm_buf_done(&text.b);
    return result;
}

static int metrics_run_push(struct worker_job *job, const struct nomad_metrics *ops,
                            struct metrics_batch *request,
                            struct plugin_nothing *response)
{
    struct nomad_metrics_set set;

    (void)response;
    metrics_unpack(job->arena, &set, request);
    return ops->push(&job->worker->instance, &set);
}

static int metrics_check(const struct worker *worker, struct nm_error *error)
{
    const struct nomad_metrics *ops = (const void *)&worker->ops;

    if (!ops->render && !ops->push)
        return nm_fail(error, -ENOEXEC, "a metrics plugin must implement render or push");
    return 0;
}

static void metrics_describe(const struct worker *worker, struct nm_arena *arena,
                             struct pw_plugin *description)
{
    const struct nomad_metrics *ops = (const void *)&worker->ops;

    (void)arena;
    description->format = ops->format;
}

#define KIND metrics
#define KIND_TABLE "plugin/kinds/metrics.tbl.h"
#define KIND_HOOKS .check = metrics_check, .describe = metrics_describe
#include "plugin/kinds/define.h"
