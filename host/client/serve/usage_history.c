/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the resource usage of the machine and of each task for the last hour, in memory.
 *
 * A round has TICKS_PER_ROUND ticks, and adds one point to each series. The ID of an
 * allocation selects its tick, so that the drivers do not get all requests at once.
 * A measurement holds no reference to the client: a slow driver must not delay its end.
 */
#include "client/serve/serve.h"
#include "client/task/task.h"

#define TICK_NS (5 * NM_SECOND)
#define TICKS_PER_ROUND 6
#define HISTORY_NS NM_HOUR
#define POINTS_MAX (HISTORY_NS / (TICK_NS * TICKS_PER_ROUND))

struct usage_series {
    struct nm_usage_point points[POINTS_MAX]; /* a ring */
    uint64_t count;                           /* of all points that were ever added */
};

struct task_history {
    struct client *client;
    char alloc_id[NM_UUID_LEN + 1];
    bool is_pending;     /* the driver has not answered yet */
    int64_t started_ns;  /* the start of the task to which the next members refer */
    int64_t measured_ns; /* Unix time of the previous measurement; 0: none */
    uint64_t cpu_ns;     /* CPU time at the previous measurement */
    struct usage_series series;
};

struct usage_history {
    struct nm_timer timer;
    unsigned tick;        /* within the round */
    struct nm_map *tasks; /* "allocation ID/task" -> struct task_history */
    struct cpu_times cpu; /* of the machine, at the previous point */
    struct usage_series machine;
};

static void series_add(struct usage_series *series, struct nm_usage_point point)
{
    series->points[series->count++ % POINTS_MAX] = point;
}

static nm_list series_list(const struct usage_series *series, int64_t now_ns,
                           struct nm_arena *arena)
{
    uint64_t first = series->count > POINTS_MAX ? series->count - POINTS_MAX : 0;
    nm_list list = { 0 };

    for (uint64_t i = first; i < series->count; i++) {
        const struct nm_usage_point *point = &series->points[i % POINTS_MAX];

        if (point->time >= (now_ns - HISTORY_NS) / NM_SECOND)
            nm_list_push(arena, &list, NM_SHALLOW(arena, nm_usage_point, point));
    }
    return list;
}

static char *task_history_key(const struct task_runner *task)
{
    return nm_asprintf("%s/%s", task->alloc->id, task->task->name);
}

static void task_history_on_stats(const struct nm_error *error,
                                  const struct nomad_stats *reported, void *arg)
{
    struct task_history *history = arg;
    struct nomad_stats stats = { 0 };
    int64_t now_ns;

    history->is_pending = false;
    if (error || !reported)
        return;
    memcpy(&stats, reported, NM_MIN((size_t)reported->size, sizeof stats));
    now_ns = env_now(history->client->env);
    if (history->measured_ns && now_ns > history->measured_ns &&
        stats.cpu_ns >= history->cpu_ns) {
        double cores = (double)(stats.cpu_ns - history->cpu_ns) /
                       (double)(now_ns - history->measured_ns);
        struct nm_usage_point point = {
            .time = now_ns / NM_SECOND,
            .cpu = (int64_t)(cores * serve_core_mhz(history->client) + 0.5),
            .memory = (int64_t)(stats.memory_rss ? stats.memory_rss : stats.memory_usage),
        };

        series_add(&history->series, point);
    }
    history->measured_ns = now_ns;
    history->cpu_ns = stats.cpu_ns;
}

static void task_history_measure(struct client *client, struct task_runner *task)
{
    _cleanup_free_ char *key = task_history_key(task);
    struct task_history *history = nm_map_get(client->usage_history->tasks, key);

    if (!history) {
        history = nm_alloc(sizeof *history);
        history->client = client;
        snprintf(history->alloc_id, sizeof history->alloc_id, "%s", task->alloc->id);
        nm_map_put(client->usage_history->tasks, key, history);
    }
    if (history->is_pending)
        return;
    if (history->started_ns != task->started_ns) {
        /* A new process began without CPU time. A recovered one needs two measurements.
         */
        bool is_new =
            env_now(client->env) - task->started_ns < 2 * TICKS_PER_ROUND * TICK_NS;

        history->started_ns = task->started_ns;
        history->measured_ns = is_new ? task->started_ns : 0;
        history->cpu_ns = 0;
    }
    history->is_pending = true;
    driver_task_stats(task->handle, task_history_on_stats, history);
}

/* Excludes remote tasks, because each measurement would be a request to another cluster.
 */
static bool task_needs_history(const struct task_runner *task)
{
    return task->handle && task->plugin && nm_state_is(task->state, NM_TASK_RUNNING) &&
           !(plugin_driver_flags(task->plugin) & NOMAD_RUNS_ELSEWHERE);
}

static void usage_history_on_tick(void *arg)
{
    struct client *client = arg;
    struct usage_history *history = client->usage_history;

    if (client->stopping)
        return;
    if (history->tick == 0) {
        serve_samples_drop(client, false);
        series_add(&history->machine, serve_host_point(client, &history->cpu));
        for (struct nm_map_iter iter = { 0 }; nm_map_next(history->tasks, &iter);) {
            const struct task_history *task = iter.val;

            if (!client_alloc(client, task->alloc_id) && !task->is_pending)
                free(nm_map_del(history->tasks, iter.key));
        }
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        if (strtoul(alloc->id, NULL, 16) % TICKS_PER_ROUND != history->tick)
            continue;
        for (size_t i = 0; i < alloc->tasks_n; i++)
            if (task_needs_history(alloc->tasks[i]))
                task_history_measure(client, alloc->tasks[i]);
    }
    history->tick = (history->tick + 1) % TICKS_PER_ROUND;
    env_timer(client->env, &history->timer, TICK_NS, usage_history_on_tick, client);
}

void client_enable_usage_history(struct client *client)
{
    struct usage_history *history = nm_alloc(sizeof *history);

    assert(!client->usage_history);
    client->usage_history = history;
    history->tasks = nm_map_new();
    serve_host_point(client, &history->cpu);
    env_timer(client->env, &history->timer, TICK_NS, usage_history_on_tick, client);
}

void usage_history_done(struct client *client)
{
    struct usage_history *history = client->usage_history;

    if (!history)
        return;
    env_timer_cancel(client->env, &history->timer);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(history->tasks, &iter);)
        free(iter.val);
    nm_map_free(history->tasks);
    free(history);
    client->usage_history = NULL;
}

nm_list usage_history_of_machine(const struct client *client, struct nm_arena *arena)
{
    if (!client->usage_history)
        return (nm_list){ 0 };
    return series_list(&client->usage_history->machine, env_now(client->env), arena);
}

nm_list usage_history_of_task(const struct task_runner *task, struct nm_arena *arena)
{
    const struct client *client = task->alloc->client;
    _cleanup_free_ char *key = task_history_key(task);
    const struct task_history *history =
        client->usage_history ? nm_map_get(client->usage_history->tasks, key) : NULL;

    if (!history)
        return (nm_list){ 0 };
    return series_list(&history->series, env_now(client->env), arena);
}
