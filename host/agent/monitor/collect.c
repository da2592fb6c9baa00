/* SPDX-License-Identifier: Apache-2.0 */
/* Collects metrics that are measured periodically: the process, the server's state, and
 * the client's tasks. Other metrics are recorded by the modules themselves
 * (base/logging/metric.h). */
#include "agent/internal.h"
#include "base/logging/metric.h"
#include "base/memory/heap.h"
#include "model/model.h"
#include "jobspec/jobspec.h"
#include "store/store.h"

#include <dirent.h>
#include <malloc.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#define TRIM_PAD (1u << 20) /* free bytes that a trim leaves at the top of the heap */
/* mallinfo2() is slow because it visits each free chunk of the heap. For every
 * HEAP_PIECES chunks, the next call is delayed by one interval, up to HEAP_SKIP_MAX
 * intervals. */
#define HEAP_PIECES 1000u
#define HEAP_SKIP_MAX 60u
/* With more bytes of anonymous memory, the heap is neither measured nor trimmed. Both
 * visit its free chunks, which blocks the loop for about 150 ms for each GiB. */
#define HEAP_VISITED_MAX ((size_t)512 << 20)

/* The health metric survives a shorter time without a leader, because each gap resets
 * the alerts. */
#define ELECTION_MAX_NS (5 * NM_SECOND)

struct metrics_collector {
    /* The number of ready nodes in this generation of the store, if it has the hook. */
    int64_t ready_nodes;
    uint64_t generation;
    bool has_hook;
    struct mallinfo2 heap;
    size_t heap_skips; /* intervals until `heap` is measured again */
    /* The index and generation of the store, and the start time of the metrics interval,
     * at which the job summaries were last measured. */
    uint64_t summaries_index, summaries_generation;
    int64_t summaries_interval;
    int64_t
        leaderless_ns; /* monotonic time of the first collection without a leader, or 0 */
};

static const char *const job_statuses[] = { "pending", "running", "dead" };
/* The first two states have the value 0 in the metric. */
static const char *const health_states[] = { NM_HEALTH_STOPPED, NM_HEALTH_STATES };

static void metric_record(struct agent *ag, enum nm_metric metric, double value)
{
    env_measure(ag->env, metric, NULL, NULL, value);
}

/* Reports the gauges of one task group. */
static void group_measure(struct nm_env *env, struct nm_arena *arena,
                          const struct nm_job_summary *summary, uint32_t group)
{
    const struct nm_task_group_summary *group_summary = summary->summary.v[group];
    struct nm_labels labels = { 0 };
    const struct {
        const char *name;
        int64_t value;
    } v[] = {
        { "queued", group_summary->queued },     { "complete", group_summary->complete },
        { "failed", group_summary->failed },     { "running", group_summary->running },
        { "starting", group_summary->starting }, { "lost", group_summary->lost },
        { "unknown", group_summary->unknown }
    };

    (void)nm_labels_add_job(&labels, arena, summary->namespace, summary->job_id);
    nm_labels_add(&labels, "task_group", summary->summary.k[group]);
    for (size_t i = 0; i < NM_COUNT(v); i++)
        env_measure(env, NM_M_JOB_SUMMARY, v[i].name, labels.v, (double)v[i].value);
}

/* Returns a pointer to "/dispatch-" or "/periodic-" in the ID of a child job, or NULL for
 * other jobs. */
static const char *child_find_infix(const char *job_id)
{
    const char *infix = strstr(job_id, "/dispatch-");

    return infix ? infix : strstr(job_id, "/periodic-");
}

/* The position in the task groups of one namespace. */
struct group_cursor {
    struct nm_list item;
    struct store_iter summaries;
    const struct nm_job_summary *summary; /* NULL before the first group */
    uint32_t group;
};

/* Moves to the next group. Returns false if there is none. */
static bool group_cursor_next(struct group_cursor *cursor, bool without_dispatched,
                              struct nm_arena *arena)
{
    if (cursor->summary && ++cursor->group < cursor->summary->summary.n)
        return true;
    cursor->group = 0;
    while ((cursor->summary = store_next(&cursor->summaries)) != NULL) {
        const struct nm_job_summary *summary = cursor->summary;

        /* Skip the child jobs with one seek, because a parent can have a million of them.
         * Their IDs sort before "<parent>/dispatch.". */
        if (without_dispatched && child_find_infix(summary->job_id)) {
            const char *token = store_iter_token(&cursor->summaries, summary, arena);
            int length = (int)(strchr(child_find_infix(token), '-') - token);

            cursor->summaries =
                store_summaries(cursor->summaries.store, summary->namespace, NULL);
            store_iter_seek(&cursor->summaries,
                            nm_arena_printf(arena, "%.*s.", length, token));
        } else if (summary->summary.n) {
            return true;
        }
    }
    return false;
}

bool summaries_measure(struct nm_env *env, const struct store *store,
                       bool without_dispatched, uint64_t min_index)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct store_iter namespaces = store_namespaces(store, NULL);
    struct group_cursor *cursor;
    struct nm_list cursors;
    size_t group_count = 0;

    nm_list_init(&cursors);
    for (const struct nm_namespace *ns; (ns = store_next(&namespaces)) != NULL;) {
        cursor = NM_GET(arena, struct group_cursor);
        cursor->summaries = store_summaries(store, ns->name, NULL);
        nm_list_add(&cursors, &cursor->item);
    }
    while (!nm_list_empty(&cursors)) {
        cursor = NM_CONTAINER(cursors.next, struct group_cursor, item);
        nm_list_del(&cursor->item);
        if (!group_cursor_next(cursor, without_dispatched, arena))
            continue;
        if (++group_count > SUMMARY_GROUPS_MAX)
            return false;
        if (cursor->summary->modify_index >= min_index)
            group_measure(env, arena, cursor->summary, cursor->group);
        nm_list_add(&cursors, &cursor->item);
    }
    return true;
}

/* Records usage and limit for each limit of a quota. */
static void quota_measure(struct agent *ag, struct nm_arena *arena,
                          const struct nm_quota_spec *spec)
{
    const struct nm_quota_usage *usage = endpoints_quota_usage(ag->server, spec, arena);
    const struct nm_quota_limit *limit, *now;
    const struct nm_quota_resources *resources, *of;
    struct nm_labels labels = { 0 };

    if (!usage->used.n) /* no limit in this region */
        return;
    now = usage->used.v[0];
    limit = quota_limit_of(spec, now->region);
    resources = now->region_limit;
    of = limit->region_limit;
    const struct {
        const char *name;
        int64_t used, limit;
    } v[] = {
        { "cpu", resources->cpu, of->cpu },
        { "cores", resources->cores, of->cores },
        { "memory", resources->memory_mb, of->memory_mb },
        { "memory_max", resources->memory_max_mb, of->memory_max_mb },
        { "variables", resources->storage->variables_mb,
          quota_variables_limit(limit) >> 20 },
        { "host_volumes", resources->storage->host_volumes_mb,
          quota_host_volumes_limit(limit, NULL) >> 20 },
    };
    nm_labels_add(&labels, "quota", spec->name);
    for (size_t i = 0; i < NM_COUNT(v); i++) {
        env_measure(ag->env, NM_M_QUOTA_USED, v[i].name, labels.v, (double)v[i].used);
        if (v[i].limit)
            env_measure(ag->env, NM_M_QUOTA_LIMIT, v[i].name, labels.v,
                        (double)NM_MAX(v[i].limit, 0));
    }
}

static void raft_measure_stat(const char *name, const char *value, void *arg)
{
    static const struct {
        const char *name;
        enum nm_metric metric;
    } shown[] = { { "applied_index", NM_M_RAFT_APPLIED },
                  { "last_log_index", NM_M_RAFT_LAST },
                  { "last_snapshot_index", NM_M_STATE_SNAPSHOT },
                  { "fsm_pending", NM_M_RAFT_PENDING } };
    double v;

    for (size_t i = 0; i < NM_COUNT(shown); i++)
        if (!strcmp(name, shown[i].name) && nm_parse_f64(value, &v) == 0)
            metric_record(arg, shown[i].metric, v);
}

static bool node_is_ready(const struct nm_node *node)
{
    return node && nm_state_is(node->status, NM_NODE_READY);
}

static void health_measure_job(struct nm_env *env, struct nm_arena *arena,
                               const struct nm_job_health *health, double value)
{
    struct nm_labels labels = { 0 };

    (void)nm_labels_add_job(&labels, arena, health->namespace, health->job_id);
    env_measure(env, NM_M_JOB_HEALTH, NULL, labels.v, value);
}

/* Corrects an existing gauge. The next measurement can omit the job, which is then purged
 * or no longer among the worst, and its gauge would keep its value until it expires. */
static void health_update_gauge(struct agent *ag, const struct nm_job_health *old,
                                const struct nm_job_health *health)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
    struct nm_labels labels = { 0 };
    double value = 0;

    if (health && nm_streq(health->state, old->state))
        return;
    for (size_t i = 1; health && i < NM_COUNT(health_states); i++)
        if (nm_streq(health->state, health_states[i]))
            value = (double)(i - 1);
    arena = nm_arena_new();
    (void)nm_labels_add_job(&labels, arena, old->namespace, old->job_id);
    if (metrics_has_job_health(ag->metrics, labels.v))
        env_measure(ag->env, NM_M_JOB_HEALTH, NULL, labels.v, value);
}

static void collector_on_change(int table, const void *old, const void *new_,
                                uint64_t index, void *arg)
{
    struct agent *ag = arg;
    struct metrics_collector *collector = ag->collector;

    (void)index;
    if (collector && table == STORE_NODES)
        collector->ready_nodes += node_is_ready(new_) - node_is_ready(old);
    if (collector && table == STORE_JOB_HEALTH && old)
        health_update_gauge(ag, old, new_);
}

/* Reads all nodes only at the first call, and after a restore. */
static int64_t collector_count_ready_nodes(struct agent *ag)
{
    struct metrics_collector *collector = ag->collector;
    struct store *store = server_store(ag->server);
    struct store_iter nodes = store_nodes(store, NULL);
    const struct nm_node *node;

    if (!collector->has_hook)
        store_on_change(store, collector_on_change, ag);
    else if (collector->generation == store_generation(store))
        return collector->ready_nodes;
    collector->has_hook = true;
    collector->generation = store_generation(store);
    collector->ready_nodes = 0;
    while ((node = store_next(&nodes)) != NULL)
        collector->ready_nodes += node_is_ready(node);
    return collector->ready_nodes;
}

/* Returns the health of the dispatched jobs that are periodic. No parent shows their
 * faults. Only the table of launches lists them without all other dispatched jobs. */
static nm_list health_list_periodic_children(const struct store *store, const char *ns,
                                             size_t limit, struct nm_arena *arena)
{
    struct store_iter launches =
        store_scan(store, STORE_BY_PERIODIC_LAUNCHES, ns ? 1 : 0, ns, NULL, NULL);
    const struct nm_periodic_launch *launch;
    nm_list children = { 0 };

    while (children.n < limit && (launch = store_next(&launches)) != NULL) {
        const struct nm_job_health *health =
            child_find_infix(launch->id)
                ? store_job_health(store, launch->namespace, launch->id)
                : NULL;

        if (health && !nm_empty(health->parent_id))
            nm_list_push(arena, &children, NM_COPY(arena, nm_job_health, health));
    }
    return children;
}

/* Reports the health of the `limit` worst jobs that are no single run of a parent. `ns`
 * NULL means all namespaces. Returns false if jobs can be missing. */
static bool health_measure_worst(struct nm_env *env, const struct store *store,
                                 const char *ns, size_t limit, uint64_t min_index)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_list children = health_list_periodic_children(store, ns, limit, arena);
    const struct nm_job_health *health;
    size_t job_count = 0;

    for (size_t i = NM_COUNT(health_states); i-- > 0;) {
        struct store_iter it =
            store_scan(store, STORE_JOB_HEALTH_BY_STATE, 2, health_states[i], "", NULL);
        double value = i ? (double)(i - 1) : 0;

        if (ns)
            it.part[it.n++].s = ns;
        while ((health = store_next(&it)) != NULL && job_count++ < limit)
            if (health->modify_index >= min_index)
                health_measure_job(env, arena, health, value);
        for (uint32_t k = 0; k < children.n; k++) {
            health = children.v[k];
            if (nm_streq(health->state, health_states[i]) && job_count++ < limit &&
                health->modify_index >= min_index)
                health_measure_job(env, arena, health, value);
        }
    }
    return job_count < limit;
}

void health_measure(struct nm_env *env, const struct store *store, uint64_t min_index)
{
    struct store_iter namespaces = store_namespaces(store, NULL);
    size_t share = SUMMARY_GROUPS_MAX / NM_MAX(store_count(store, STORE_NAMESPACES), 1u);

    if (health_measure_worst(env, store, NULL, SUMMARY_GROUPS_MAX, min_index))
        return;
    /* The failed jobs of one namespace must not hide those of the others. */
    for (const struct nm_namespace *ns; (ns = store_next(&namespaces)) != NULL;)
        health_measure_worst(env, store, ns->name, NM_MAX(share, 1u), min_index);
}

/* Measures the summaries that have changed since the last call. Gauges keep their values,
 * so unchanged summaries are measured only once in each interval of the metrics. */
static void summaries_measure_changed(struct agent *ag, const struct store *store)
{
    struct metrics_collector *collector = ag->collector;
    int64_t interval = metrics_get_interval_start(ag->metrics);
    uint64_t min_index =
        interval == collector->summaries_interval ? collector->summaries_index + 1 : 0;

    /* A restore reports no deleted jobs, and its rows can have lower indexes. */
    if (collector->summaries_generation != store_generation(store)) {
        metrics_remove_job_health(ag->metrics);
        min_index = 0;
    }
    collector->summaries_generation = store_generation(store);
    collector->summaries_interval = interval;
    collector->summaries_index = store_latest_index(store);
    /* Without a leader or commits, the stored health can be outdated for any time. */
    if (server_check_reports(ag->server, NM_UNREAD) < 0) {
        collector->summaries_interval = 0;
        metrics_remove_job_health(ag->metrics);
    } else if (server_leader_address(ag->server)) {
        health_measure(ag->env, store, min_index);
        collector->leaderless_ns = 0;
    } else {
        collector->summaries_interval = 0;
        if (!collector->leaderless_ns)
            collector->leaderless_ns = env_mono(ag->env);
        if (env_mono(ag->env) - collector->leaderless_ns >= ELECTION_MAX_NS)
            metrics_remove_job_health(ag->metrics);
    }
    if (!summaries_measure(ag->env, store,
                           ag->cfg->telemetry->disable_dispatched_job_summary_metrics,
                           min_index) &&
        !ag->summaries_cut) {
        ag->summaries_cut = true;
        log_warn("agent",
                 "too many task groups; additional groups have no "
                 "metrics",
                 "limit", LOG_INT(SUMMARY_GROUPS_MAX), NULL);
    }
}

static void state_measure(struct agent *ag)
{
    const struct store *store = server_store(ag->server);
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct store_iter it;
    const void *row;

    for (size_t i = 0; i < NM_COUNT(job_statuses); i++)
        env_measure(ag->env, NM_M_JOB_STATUS, job_statuses[i], NULL,
                    (double)store_count_jobs(store, job_statuses[i]));
    metric_record(ag, NM_M_HEARTBEAT_ACTIVE, (double)collector_count_ready_nodes(ag));
    summaries_measure_changed(ag, store);
    it = store_quotas(store, NULL);
    while (!ag->cfg->telemetry->disable_quota_utilization_metrics &&
           (row = store_next(&it)))
        quota_measure(ag, arena, row);
    server_stats(ag->server, raft_measure_stat, ag);
    endpoints_publish_metrics(ag->server);
    metric_record(ag, NM_M_RAFT_LEADER, server_is_leader(ag->server));
    metric_record(ag, NM_M_STATE_LATEST, (double)store_latest_index(store));
}

static size_t dir_count_entries(const char *path)
{
    DIR *dir = opendir(path);
    size_t n = 0;

    while (dir && readdir(dir))
        n++;
    if (dir)
        closedir(dir);
    return n > 2 ? n - 2 : 0; /* "." and ".." */
}

/* Returns the number of open files. Since Linux 6.2, stat() reports it as the size of
 * /proc/self/fd. Listing that folder instead takes 2 microseconds for each connection. */
static size_t process_count_files(void)
{
    struct stat st;

    if (stat("/proc/self/fd", &st) == 0 && st.st_size > 0)
        return (size_t)st.st_size;
    return dir_count_entries("/proc/self/fd");
}

static struct mallinfo2 heap_measure(struct metrics_collector *collector)
{
    if (collector->heap_skips) {
        collector->heap_skips--;
    } else {
        collector->heap = mallinfo2();
        collector->heap_skips =
            NM_MIN(collector->heap.ordblks / HEAP_PIECES, HEAP_SKIP_MAX);
    }
    return collector->heap;
}

/* Returns free memory to the system when the agent is idle. */
static void memory_trim(struct agent *ag, size_t free_bytes, const struct rusage *rusage)
{
    int64_t cpu_ns =
        (rusage->ru_utime.tv_sec + rusage->ru_stime.tv_sec) * NM_SECOND +
        (rusage->ru_utime.tv_usec + rusage->ru_stime.tv_usec) * (NM_MILLISECOND / 1000);
    int64_t began = env_mono(ag->env);
    char took[40];

    if (!trim_is_due(&ag->trim, free_bytes, cpu_ns, began))
        return;
    nm_heap_trim(TRIM_PAD);
    ag->collector->heap_skips = 0;
    ag->trim.free_least = heap_measure(ag->collector).fordblks;
    nm_duration_text(env_mono(ag->env) - began, took);
    log_debug("agent", "free memory was returned to the system", "duration", took, NULL);
}

static void memory_measure(struct agent *ag, const struct rusage *rusage)
{
    size_t page = (size_t)sysconf(_SC_PAGESIZE), size, resident, shared, anonymous = 0;
    struct mallinfo2 mi;
    FILE *file = fopen("/proc/self/statm", "re");

    if (file) {
        if (fscanf(file, "%zu %zu %zu", &size, &resident, &shared) == 3) {
            metric_record(ag, NM_M_PROCESS_VIRTUAL, (double)(size * page));
            metric_record(ag, NM_M_PROCESS_RESIDENT, (double)(resident * page));
            anonymous = (resident - shared) * page;
        }
        fclose(file);
    }
    if (anonymous > HEAP_VISITED_MAX) {
        metric_record(ag, NM_M_RUNTIME_ALLOC, (double)anonymous);
        metric_record(ag, NM_M_RUNTIME_FREE, 0);
        metric_record(ag, NM_M_RUNTIME_SYS, (double)anonymous);
        return;
    }
    mi = heap_measure(ag->collector);
    metric_record(ag, NM_M_RUNTIME_ALLOC, (double)mi.uordblks + (double)mi.hblkhd);
    metric_record(ag, NM_M_RUNTIME_FREE, (double)mi.ordblks);
    metric_record(ag, NM_M_RUNTIME_SYS, (double)mi.arena + (double)mi.hblkhd);
    memory_trim(ag, mi.fordblks, rusage);
}

static void process_measure(struct agent *ag)
{
    struct rlimit files;
    struct rusage rusage;

    metric_record(ag, NM_M_RUNTIME_THREADS, (double)dir_count_entries("/proc/self/task"));
    metric_record(ag, NM_M_PROCESS_FILES, (double)process_count_files());
    if (getrlimit(RLIMIT_NOFILE, &files) == 0)
        metric_record(ag, NM_M_PROCESS_FILES_MAX, (double)files.rlim_cur);
    metric_record(ag, NM_M_PROCESS_START, (double)ag->started_ns / 1e9);
    if (getrusage(RUSAGE_SELF, &rusage) == 0) {
        metric_record(ag, NM_M_PROCESS_CPU,
                      (double)(rusage.ru_utime.tv_sec + rusage.ru_stime.tv_sec) +
                          (double)(rusage.ru_utime.tv_usec + rusage.ru_stime.tv_usec) /
                              1e6);
        memory_measure(ag, &rusage);
    }
}

static void certificates_measure(struct agent *agent)
{
    const struct cert_expiry *expiry = &agent->tls_expiry;
    int64_t now = env_now(agent->env) / NM_SECOND;

    if (expiry->own.not_after)
        metric_record(agent, NM_M_TLS_CERT_EXPIRY, (double)(expiry->own.not_after - now));
    if (expiry->authority.not_after)
        metric_record(agent, NM_M_TLS_CA_EXPIRY,
                      (double)(expiry->authority.not_after - now));
}

struct client_metrics_wish
metrics_get_client_options(const struct nm_agent_telemetry *telemetry)
{
    return (struct client_metrics_wish){
        .tasks = telemetry->publish_allocation_metrics,
        .machine = telemetry->publish_node_metrics,
        .metadata = telemetry->include_alloc_metadata_in_metrics,
        .metadata_keys = &telemetry->allowed_metadata_keys_in_metrics
    };
}

static void collect_metrics(void *arg)
{
    struct agent *ag = arg;
    const struct client_metrics_wish wish =
        metrics_get_client_options(ag->cfg->telemetry);
    struct plugins *plugins = agent_plugins(ag);
    int64_t mono = env_mono(ag->env), late = mono - ag->collect_due;

    /* The timer should have fired at collect_due: the delay is the time for which the
     * loop was busy. */
    metric_record(ag, NM_M_LOOP_LATE, (double)NM_MAX(late, 0) / 1e6);
    process_measure(ag);
    certificates_measure(ag);
    metric_record(ag, NM_M_HTTP_CONNECTIONS, (double)http_connections(ag->http));
    if (ag->server)
        state_measure(ag);
    if (ag->client)
        client_metrics(ag->client, &wish);
    if (plugins)
        plugins_measure(plugins);
    if (++ag->collected % ag->collect_push == 0 && plugins &&
        plugins_accept_push(plugins)) {
        struct nm_arena *arena = nm_arena_new();
        struct nomad_metrics_set set;
        metrics_set(ag->metrics, false, arena, &set);
        plugins_push(plugins, &set);
        nm_arena_unref(arena);
    }
    collect_start(ag);
}

void collect_start(struct agent *ag)
{
    int64_t every = NM_SECOND;

    if (nm_duration_parse(ag->cfg->telemetry->collection_interval, &every) < 0 ||
        every < NM_SECOND / 10)
        every = NM_SECOND;
    if (!ag->collector)
        ag->collector = nm_alloc(sizeof *ag->collector);
    ag->collect_push = (uint64_t)NM_MAX(10 * NM_SECOND / every, 1);
    ag->collect_due = env_mono(ag->env) + every;
    env_timer(ag->env, &ag->collect, every, collect_metrics, ag);
}

void collect_stop(struct agent *ag)
{
    env_timer_cancel(ag->env, &ag->collect);
    free(nm_take(&ag->collector));
}
