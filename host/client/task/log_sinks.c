/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the logs of tasks to plugins of kind logs:
 *
 *     task starts -> log_sink_read: reads new text, splits it into lines -> log_sink_send
 *                       ^  |                                                     |
 *                       |  `- nothing new: reads again later, the longer         |
 *                       |     nothing is written                                 |
 *                       `---- accepted: the positions advance; else they stay ---'
 *
 * [L1] Each task and plugin has at most one batch in progress.
 * [L2] Text is not kept in memory. If a batch is rejected, its text is read again from
 * the file.
 * [L3] All positions are saved in one file of the client's state, SAVE_AFTER after a
 * change. After a crash the last lines may be sent twice.
 * [L4] The time of a line is derived from the size of its file at each read. So lines
 * that waited for a plugin keep their times, except after a restart of the agent.
 * [L5] A worker thread fills a batch. Meanwhile only this thread uses `to`, `at_ns`, the
 * marks and `full` of the sink. */
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/text/strings.h"
#include "base/backoff.h"
#include "client/task/log_files.h"
#include "client/task/log_sinks.h"
#include "jobspec/environment/taskenv.h"
#include "plugin/kinds/logs.h"

/* Interval for reading new output of a task. It grows while the task writes nothing. A
 * watch for each log file would exceed the limits of inotify on large nodes. */
#define READ_INTERVAL_MIN (200 * NM_MILLISECOND)
#define READ_INTERVAL_MAX (3 * NM_SECOND)
#define RETRY_MIN (1 * NM_SECOND) /* retry delay after a plugin rejected a batch */
#define RETRY_MAX (60 * NM_SECOND)
#define SAVE_AFTER (2 * NM_SECOND)
#define LINES_MAX 5000
#define BYTES_MAX (256u << 10)
/* The labels of all lines of a batch. In JSON, they can be six times as long. */
#define LABELS_BYTES_MAX (1u << 20)
#define LINE_MAX_BYTES (32u << 10)
#define FILES_PER_READ 4 /* maximum number of completed log files in one read */
#define PLACES "logs"
#define SINKS_META "log_sinks" /* metadata of a task: names of plugins, or "none" */

#define MARKS 32
/* Number of reads without new text after which an incomplete last line is sent, because
 * it may be a prompt. */
#define QUIET_READS 12

struct log_places {
    struct nm_timer timer; /* saves positions in logs */
    /* positions of the last run, while its tasks are restored */
    struct nm_map *saved;
    struct nm_arena *arena;
};

void log_places_init(struct client *client)
{
    client->log_places = NM_GET(client->arena, struct log_places);
}

struct log_position {
    int64_t file, offset;
};
/* The text before `end` was written no later than `ns`. */
struct log_sinks_mark {
    struct log_position end;
    int64_t ns;
};

struct log_sink {
    struct log_sink *next;
    struct task_runner *task;      /* NULL: the sink was stopped during a read */
    struct log_sinks_batch *batch; /* the read in progress [L5], or NULL */
    char *name;                    /* name of the plugin */
    struct log_position from[2], to[2];
    struct plugin_request *call;
    struct nm_timer timer;
    int64_t at_ns[2]; /* time of the last line; the time of each line is unique */
    struct log_sinks_mark marks[2][MARKS]; /* [L4]; sorted by position */
    unsigned marks_n[2];
    int64_t pause_ns;
    unsigned idle;  /* consecutive reads without new text */
    uint32_t lines; /* limit for the next batch; lower after a batch was too large */
    bool full;      /* the batch in progress does not contain all new text */
    bool refusing;  /* the agent has logged that the plugin refuses lines */
    /* the logged reason why the plugin accepts no lines; NULL: it accepts them */
    char *why;
};

static const char *const streams[] = {
    [NOMAD_STDOUT] = "stdout", [NOMAD_STDERR] = "stderr"
};

static void log_sink_read(void *arg);

static struct client *log_sink_client(const struct log_sink *sink)
{
    return sink->task->alloc->client;
}

static void log_sink_schedule_read(struct log_sink *sink, int64_t ns)
{
    env_timer(log_sink_client(sink)->env, &sink->timer, ns, log_sink_read, sink);
}

/* ---- saved positions [L3] ---------------------------------------------------------- */
static void log_sink_encode_places(struct nm_arena *arena, struct nm_value *to,
                                   const struct log_sink *sink)
{
    const struct log_position *p = sink->from;

    nm_value_add(
        arena, to,
        nm_value_str(arena, nm_arena_printf(arena, "%s/%s/%s", sink->task->alloc->id,
                                            sink->task->task->name, sink->name)));
    nm_value_add(arena, to,
                 nm_value_str(arena, nm_arena_printf(
                                         arena, "%lld:%lld,%lld:%lld",
                                         (long long)p[0].file, (long long)p[0].offset,
                                         (long long)p[1].file, (long long)p[1].offset)));
}

static void log_places_save(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    struct nm_value *all =
        nm_value_list(arena); /* name, positions, name, positions, ... */
    struct client *client = arg;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *al = iter.val;

        for (size_t k = 0; k < al->tasks_n; k++)
            for (const struct log_sink *sink = al->tasks[k]->log_sinks; sink;
                 sink = sink->next)
                log_sink_encode_places(arena, all, sink);
    }
    if (all->n)
        nm_msgpack_put_value(&out, all);
    statedb_put(client->db, PLACES, out.p, out.n);
}

static void log_places_schedule_save(struct client *client)
{
    if (!client->log_places->timer.armed)
        env_timer(client->env, &client->log_places->timer, SAVE_AFTER, log_places_save,
                  client);
}

void log_places_load(struct client *client)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    struct nm_value *all;

    client->log_places->arena = nm_arena_new();
    if (statedb_get(client->db, PLACES, &buffer) < 0 ||
        nm_msgpack_value(buffer.p, buffer.n, client->log_places->arena, &all, NULL,
                         NM_UNREAD) < 0 ||
        all->type != NM_LIST)
        return;
    client->log_places->saved = nm_map_new();
    for (size_t i = 0; i + 1 < all->n; i += 2)
        if (all->v[i]->type == NM_STRING && all->v[i + 1]->type == NM_STRING)
            nm_map_put(client->log_places->saved, all->v[i]->s,
                       nm_arena_str(client->log_places->arena, all->v[i + 1]->s));
}

void log_places_forget(struct client *client)
{
    nm_map_free(nm_take(&client->log_places->saved));
    nm_arena_free(nm_take(&client->log_places->arena));
}

void log_places_done(struct client *client)
{
    if (!client->log_places->timer.armed)
        return;
    env_timer_cancel(client->env, &client->log_places->timer);
    log_places_save(client);
}

static void log_sink_restore_places(struct log_sink *sink)
{
    struct client *client = log_sink_client(sink);
    long long v[4] = { 0 };
    _cleanup_free_ char *key = nm_asprintf("%s/%s/%s", sink->task->alloc->id,
                                           sink->task->task->name, sink->name);
    const char *text =
        client->log_places->saved ? nm_map_get(client->log_places->saved, key) : NULL;

    if (!text || sscanf(text, "%lld:%lld,%lld:%lld", &v[0], &v[1], &v[2], &v[3]) != 4)
        return;
    sink->from[0] = (struct log_position){ v[0], v[1] };
    sink->from[1] = (struct log_position){ v[2], v[3] };
}

/* ---- times of lines [L4] ----------------------------------------------------------- */
static bool place_is_before(const struct log_position *left,
                            const struct log_position *right)
{
    return left->file != right->file ? left->file < right->file
                                     : left->offset < right->offset;
}

/* Records the size of a file at time ns. When the array is full, every second mark is
 * dropped. */
static void log_sink_add_mark(struct log_sink *sink, int stream,
                              const struct log_position *end, int64_t ns)
{
    struct log_sinks_mark *v = sink->marks[stream];
    unsigned *n = &sink->marks_n[stream], k = 0;

    if (*n && !place_is_before(&v[*n - 1].end, end))
        return;
    if (*n == MARKS) {
        for (unsigned i = 1; i < MARKS; i += 2)
            v[k++] = v[i];
        *n = k;
    }
    v[(*n)++] = (struct log_sinks_mark){ *end, ns };
}

static int64_t log_sink_write_time(const struct log_sink *sink, int stream,
                                   const struct log_position *position, int64_t otherwise)
{
    for (unsigned i = 0; i < sink->marks_n[stream]; i++)
        if (place_is_before(position, &sink->marks[stream][i].end))
            return sink->marks[stream][i].ns;
    return otherwise;
}

static void log_sink_drop_marks(struct log_sink *sink, int stream)
{
    struct log_sinks_mark *v = sink->marks[stream];
    unsigned n = 0;

    for (unsigned i = 0; i < sink->marks_n[stream]; i++)
        if (place_is_before(&sink->from[stream], &v[i].end))
            v[n++] = v[i];
    sink->marks_n[stream] = n;
}

/* ---- reading ----------------------------------------------------------------------- */
struct log_sinks_batch {
    struct alloc_work work;
    struct log_sink *sink;
    struct nm_arena *arena; /* owns this struct */
    const char *task_name;
    size_t bytes_max;
    bool ends; /* An incomplete last line is sent, too. */
    const struct alloc_folder *folder;
    int64_t search_ns;  /* for alloc_charge_log_search() */
    int64_t lost_count; /* of files that were deleted before they were read */
    struct nomad_log_line *v;
    uint32_t n, max;
    size_t space; /* bytes that the batch may still contain */
    /* The text that is being split. */
    int stream;
    const char *text;
    int64_t at_ns;
};

static bool batch_add_line(void *arg, size_t at, size_t n, bool partial)
{
    struct log_sinks_batch *batch = arg;
    const struct log_position *position = &batch->sink->to[batch->stream];

    const struct log_position here = { position->file, position->offset + (int64_t)at };

    if (batch->n == batch->max) {
        batch->sink->full = true;
        return false;
    }
    batch->sink->at_ns[batch->stream] =
        NM_MAX(log_sink_write_time(batch->sink, batch->stream, &here, batch->at_ns),
               batch->sink->at_ns[batch->stream] + 1);
    batch->v[batch->n++] = (struct nomad_log_line){
        .size = sizeof *batch->v,
        .stream = (uint32_t)batch->stream,
        .at_ns = batch->sink->at_ns[batch->stream],
        .text = batch->text + at,
        .n = n,
        .partial = partial,
        .file = position->file,
        .offset = position->offset + (int64_t)at,
    };
    return true;
}

/* Advances *position to the next log file, because the current file is read completely
 * or, if `gone` is true, was not found. Returns false if *position cannot advance. */
static bool batch_next_file(struct log_sinks_batch *batch, const char *prefix,
                            struct log_position *position, bool gone)
{
    struct log_files files;
    size_t i = 0;

    batch->search_ns += alloc_list_logs(batch->folder, prefix, position->file, &files);
    if (i < files.n && files.v[i] == position->file) {
        if (gone) /* it exists, but cannot be read now */
            return false;
        i++;
    }
    if (i == files.n)
        return false;
    batch->lost_count += files.v[i] - position->file - !gone;
    *position = (struct log_position){ files.v[i], 0 };
    return true;
}

static bool log_file_exists(const struct alloc_folder *folder, const char *prefix,
                            int64_t index)
{
    char path[512];
    int fd = alloc_open_log(folder, prefix, index, path, sizeof path);

    if (fd >= 0)
        close(fd);
    return fd >= 0;
}

/* Reads the new text of one file. Returns true if the file is complete and all of its
 * text is in the batch. */
static bool batch_read_file(struct log_sinks_batch *batch, const char *prefix, int fd)
{
    struct log_position *position = &batch->sink->to[batch->stream];
    /* The next file is created after the last byte was written to this one. */
    bool over = log_file_exists(batch->folder, prefix, position->file + 1);
    struct stat st;
    char *text;
    ssize_t n;
    size_t used;
    bool end;

    if (fstat(fd, &st) < 0)
        return false;
    if (st.st_size < position->offset) /* the file was truncated */
        position->offset = 0;
    /* A task can create a hole of any size at no cost. */
    if (st.st_size - position->offset > (int64_t)batch->space) {
        n = lseek(fd, position->offset, SEEK_DATA);
        if (n >= 0 || errno == ENXIO)
            position->offset = n >= 0 ? NM_MIN(n, st.st_size) : st.st_size;
    }
    n = NM_MIN(st.st_size - position->offset, (int64_t)batch->space);
    text = nm_arena_get(batch->arena, (size_t)n + 1);
    n = pread(fd, text, (size_t)n, position->offset);
    if (n < 0)
        return false;
    end = position->offset + n >= st.st_size;
    batch->sink->full = batch->sink->full || !end;
    batch->text = text;
    /* A task can set st_mtim to any value, and log servers create an index or a buffer
     * for each day of the lines. */
    batch->at_ns = st.st_ctim.tv_sec * NM_SECOND + st.st_ctim.tv_nsec;
    log_sink_add_mark(batch->sink, batch->stream,
                      &(struct log_position){ position->file, st.st_size }, batch->at_ns);
    used = log_cut(text, (size_t)n, LINE_MAX_BYTES,
                   !end          ? LOG_REST_WAITS
                   : over        ? LOG_REST_SPLIT
                   : batch->ends ? LOG_REST_ENDS
                                 : LOG_REST_WAITS,
                   batch_add_line, batch);
    position->offset += (int64_t)used;
    batch->space -= used;
    return over && end && used == (size_t)n;
}

static void batch_read_stream(struct log_sinks_batch *batch, int stream)
{
    struct log_position *position = &batch->sink->to[stream];
    char prefix[256], path[512];

    snprintf(prefix, sizeof prefix, "%s.%s.", batch->task_name, streams[stream]);
    batch->stream = stream;
    batch->space = batch->bytes_max / 2;
    for (int i = 0;
         i < FILES_PER_READ && batch->space > LINE_MAX_BYTES && batch->n < batch->max;
         i++) {
        int fd = alloc_open_log(batch->folder, prefix, position->file, path, sizeof path);
        bool over = fd < 0 || batch_read_file(batch, prefix, fd);

        if (fd >= 0)
            close(fd);
        if (!over || !batch_next_file(batch, prefix, position, fd < 0))
            return;
    }
}

static void batch_read(const struct alloc_folder *folder, void *arg)
{
    struct log_sinks_batch *batch = arg;

    batch->folder = folder;
    batch->v = nm_arena_get_n(batch->arena, batch->max, sizeof *batch->v);
    batch_read_stream(batch, NOMAD_STDOUT);
    batch_read_stream(batch, NOMAD_STDERR);
}

/* ---- sending ----------------------------------------------------------------------- */
static void log_sink_advance(struct log_sink *sink)
{
    memcpy(sink->from, sink->to, sizeof sink->from);
    log_sink_drop_marks(sink, NOMAD_STDOUT);
    log_sink_drop_marks(sink, NOMAD_STDERR);
    log_places_schedule_save(log_sink_client(sink));
}

static void log_sink_warn(const struct log_sink *sink, const char *text,
                          const char *reason)
{
    log_warn(CLIENT_LOG, text, "sink", sink->name, "alloc_id", sink->task->alloc->id,
             "task", sink->task->task->name, "reason", reason, NULL);
}

static void log_sink_retry(struct log_sink *sink, int64_t after_ns, const char *reason)
{
    if (!sink->why || strcmp(sink->why, nm_s(reason)) != 0) {
        log_sink_warn(sink,
                      "a log sink does not accept logs; the client keeps them and "
                      "retries",
                      reason);
        free(sink->why);
        sink->why = nm_strdup(nm_s(reason));
    }
    sink->pause_ns = nm_backoff_double(sink->pause_ns, RETRY_MIN, RETRY_MAX);
    log_sink_schedule_read(sink, after_ns > 0 ? NM_MIN(after_ns, 10 * RETRY_MAX)
                                              : sink->pause_ns);
}

static void log_sink_confirm_batch(struct log_sink *sink,
                                   const struct logs_answer *answer)
{
    bool refused = answer->code < 0 || answer->refused;

    if (refused && !sink->refusing)
        log_sink_warn(sink, "a log sink rejects lines permanently; the client skips them",
                      answer->why);
    sink->refusing = refused;
    if (sink->why)
        log_info(CLIENT_LOG, "a log sink accepts logs again", "sink", sink->name,
                 "alloc_id", sink->task->alloc->id, "task", sink->task->task->name, NULL);
    free(nm_take(&sink->why));
    sink->pause_ns = 0;
    log_sink_advance(sink);
    log_sink_schedule_read(sink, sink->full ? 0 : READ_INTERVAL_MIN);
}

static void log_sink_on_sent(const struct nm_error *error,
                             const struct logs_answer *answer, void *arg)
{
    struct log_sink *sink = arg;
    uint32_t was = sink->lines;

    sink->call = NULL;
    if (error || answer->code == -EAGAIN) {
        log_sink_retry(sink, error ? 0 : answer->after_ns,
                       error ? error->what : answer->why);
        return;
    }
    if (answer->code == -EMSGSIZE && was > 1) {
        sink->lines = was / 2;
        log_sink_schedule_read(sink, 0);
        return;
    }
    sink->lines = NM_MIN(was * 2, LINES_MAX);
    log_sink_confirm_batch(sink, answer);
}

/* Returns the most lines for a batch. Plugins can repeat the names and metadata of the
 * task in each line, and the job chooses their length. */
static uint32_t task_get_lines_max(const struct task_runner *task)
{
    const struct nm_alloc *alloc = task->alloc->alloc;
    const nomad_map *maps[] = { &alloc->job->meta, &task->alloc->tg->meta,
                                &task->task->meta };
    size_t bytes = strlen(nm_s(alloc->job_id)) + strlen(nm_s(alloc->task_group)) +
                   strlen(nm_s(alloc->name)) + strlen(task->task->name);

    for (size_t i = 0; i < NM_COUNT(maps); i++)
        for (uint32_t k = 0; k < maps[i]->n; k++)
            bytes += strlen(nm_s(maps[i]->v[k]));
    return (uint32_t)(LABELS_BYTES_MAX / (bytes + 1) + 1);
}

static void log_sink_send(struct log_sink *sink, const struct log_sinks_batch *batch)
{
    const struct nm_alloc *al = sink->task->alloc->alloc;
    const struct client *client = log_sink_client(sink);
    struct nomad_log_source from = {
        .size = sizeof from,
        .node_id = client->node.id,
        .node_name = client->o.name,
        .region = client->o.region,
        .datacenter = client->o.datacenter,
        .ns = al->namespace,
        .job_id = al->job_id,
        .group = al->task_group,
        .task = sink->task->task->name,
        .alloc_id = al->id,
        .alloc_name = al->name,
        .meta =
            task_env_meta(al->job, sink->task->alloc->tg, sink->task->task, batch->arena),
    };
    const struct nomad_log_batch log_batch = {
        .size = sizeof log_batch, .source = &from, .n = batch->n, .v = batch->v
    };

    sink->lines = batch->n;
    sink->call =
        plugin_logs_send_batch(plugins_find(client->plugins, NOMAD_LOGS, sink->name),
                               &log_batch, log_sink_on_sent, sink);
}

/* Schedules the next read after a read without new text. If the task has ended, no read
 * follows. */
static void log_sink_wait_for_text(struct log_sink *sink)
{
    if (memcmp(sink->from, sink->to, sizeof sink->from) != 0)
        log_sink_advance(sink);
    if (++sink->idle > 3 && !sink->task->handle)
        return;
    sink->pause_ns =
        NM_MAX(READ_INTERVAL_MIN, NM_MIN(sink->pause_ns * 3 / 2, READ_INTERVAL_MAX));
    log_sink_schedule_read(sink, sink->pause_ns);
}

static void log_sink_free(struct log_sink *sink)
{
    if (sink->batch)
        nm_arena_free(sink->batch->arena);
    free(sink->name);
    free(sink->why);
    free(sink);
}

static void log_sink_on_read(void *arg)
{
    struct log_sinks_batch *batch = arg;
    struct log_sink *sink = batch->sink;

    if (!sink->task) {
        log_sink_free(sink);
        return;
    }
    sink->batch = NULL;
    alloc_charge_log_search(sink->task->alloc, batch->search_ns);
    if (batch->lost_count)
        log_warn(CLIENT_LOG,
                 "parts of a log were deleted before a log sink accepted them",
                 "alloc_id", sink->task->alloc->id, "task", batch->task_name, "sink",
                 sink->name, "files", LOG_INT(batch->lost_count), NULL);
    if (!batch->n) {
        log_sink_wait_for_text(sink);
    } else if (plugins_find(log_sink_client(sink)->plugins, NOMAD_LOGS, sink->name)) {
        sink->idle = 0;
        log_sink_send(sink, batch);
    }
    nm_arena_free(batch->arena);
}

static void log_sink_read(void *arg)
{
    struct log_sink *sink = arg;
    struct plugin *plugin =
        plugins_find(log_sink_client(sink)->plugins, NOMAD_LOGS, sink->name);
    int64_t pause_ns = alloc_get_log_pause_ns(sink->task->alloc);
    struct log_sinks_batch *batch;
    struct nm_arena *arena;
    uint32_t lines, bytes;

    if (!plugin || sink->call || sink->batch)
        return; /* log_sinks_resume reads again when the plugin is back */
    if (pause_ns) {
        log_sink_schedule_read(sink, pause_ns);
        return;
    }
    plugin_logs_limits(plugin, &lines, &bytes);
    arena = nm_arena_new();
    batch = sink->batch = NM_GET(arena, struct log_sinks_batch);
    batch->work =
        (struct alloc_work){ .run = batch_read, .done = log_sink_on_read, .arg = batch };
    batch->sink = sink;
    batch->arena = arena;
    batch->task_name = nm_arena_str(arena, sink->task->task->name);
    batch->max = NM_MIN(sink->lines ? sink->lines : LINES_MAX, lines ? lines : LINES_MAX);
    batch->max = NM_MIN(batch->max, task_get_lines_max(sink->task));
    batch->bytes_max =
        NM_MAX(bytes ? NM_MIN(bytes, BYTES_MAX) : BYTES_MAX, 4 * LINE_MAX_BYTES);
    batch->ends = sink->idle >= (sink->task->handle ? QUIET_READS : 1);
    memcpy(sink->to, sink->from, sizeof sink->to);
    sink->full = false;
    alloc_work_start(sink->task->alloc, &batch->work);
}

/* ---- which tasks and plugins ------------------------------------------------------- */
static bool task_declines_sink(const struct task_runner *task, const char *name)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const nomad_map meta =
        task_env_meta(task->alloc->alloc->job, task->alloc->tg, task->task, arena);
    const char *list = nm_map_value(&meta, SINKS_META);

    return list && !nm_comma_list_has(list, name, strlen(name));
}

/* Warns about unknown plugin names when the task starts, because the user would otherwise
 * notice the mistake much later. */
static void task_check_sink_names(const struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const nomad_map meta =
        task_env_meta(task->alloc->alloc->job, task->alloc->tg, task->task, arena);
    const char *list = nm_map_value(&meta, SINKS_META), *item;
    size_t n;

    while (list && (item = nm_comma_list_next(&list, &n))) {
        const char *name = nm_arena_strn(arena, item, n);

        if (strcmp(name, "none") &&
            !plugins_find(task->alloc->client->plugins, NOMAD_LOGS, name))
            log_warn(CLIENT_LOG,
                     "a task selects a log sink that is not installed on "
                     "this node",
                     "alloc_id", task->alloc->id, "task", task->task->name, "sink", name,
                     NULL);
    }
}

static struct log_sink *task_find_sink(const struct task_runner *task, const char *name)
{
    for (struct log_sink *sink = task->log_sinks; sink; sink = sink->next)
        if (!strcmp(sink->name, name))
            return sink;
    return NULL;
}

void task_logs_follow(struct task_runner *task)
{
    struct plugins *all = task->alloc->client->plugins;
    struct plugin *plugin;
    struct log_sink *sink;

    if (task->task->log_config && task->task->log_config->disabled)
        return;
    if (all && !task->log_sinks && plugins_configured(all, NOMAD_LOGS, 0))
        task_check_sink_names(task);
    for (size_t i = 0; all && (plugin = plugins_configured(all, NOMAD_LOGS, i)); i++) {
        sink = task_find_sink(task, plugin_name(plugin));
        if (!sink && task_declines_sink(task, plugin_name(plugin)))
            continue;
        if (!sink) {
            sink = nm_alloc(sizeof *sink);
            sink->task = task;
            sink->name = nm_strdup(plugin_name(plugin));
            log_sink_restore_places(sink);
            sink->next = task->log_sinks;
            task->log_sinks = sink;
        }
        sink->idle = 0;
        if (!sink->call)
            log_sink_schedule_read(sink, READ_INTERVAL_MIN);
    }
}

void task_logs_stop(struct task_runner *task)
{
    for (struct log_sink *sink; (sink = task->log_sinks);) {
        task->log_sinks = sink->next;
        if (sink->call)
            plugin_request_cancel(sink->call);
        env_timer_cancel(log_sink_client(sink)->env, &sink->timer);
        sink->task = NULL;
        if (!sink->batch || alloc_work_cancel(&sink->batch->work))
            log_sink_free(sink);
    }
}

void alloc_logs_warn_lost(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        for (const struct log_sink *sink = alloc->tasks[i]->log_sinks; sink;
             sink = sink->next)
            if (sink->why || sink->call)
                log_sink_warn(
                    sink, "a log was deleted before a log sink received all of it",
                    sink->why ? sink->why : "the allocation was garbage-collected");
}

void log_sinks_resume(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        for (size_t k = 0; k < alloc->tasks_n; k++)
            if (alloc->tasks[k]->started_ns)
                task_logs_follow(alloc->tasks[k]);
    }
}
