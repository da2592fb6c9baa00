/* SPDX-License-Identifier: Apache-2.0 */
/* Streams one file (FileSystem.Stream), or the rotated logs of a task as if they were one
 * file (FileSystem.Logs):
 *
 *     open -> read and send, while there is more and the caller reads fast enough
 *          -> at the end: close; or with `follow`, read again every READ_INTERVAL
 *
 * A worker thread does each step, which produces at most one frame.
 * After each HEARTBEAT_INTERVAL without data, the empty frame {} is sent.
 *
 * Frames are JSON objects {"Data", "File", "FileEvent", "Offset"}. Offset is the position
 * in the file after the data. With PlainText, only the data is sent. On request,
 * frames of logs have "Times": pairs of an index in the data and the Unix milliseconds at
 * which the text from there on was written. */
#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/logging/log_times.h"
#include "client/serve/serve.h"
#include "client/task/log_files.h"

#define FRAME_CHUNK (64 << 10)  /* bytes of a file in one frame */
#define PLAIN_CHUNK (120 << 10) /* below the size for which malloc() maps new pages */
/* Interval for reading new text of a file that is followed. Heartbeats need a timer
 * anyway, and container and network file systems do not report all changes. */
#define READ_INTERVAL (200 * NM_MILLISECOND)
#define HEARTBEAT_INTERVAL (1 * NM_SECOND)
#define NEXT_LOG_PAUSE NM_MILLISECOND

enum reader_next { READER_CONTINUE, READER_NEXT_LOG, READER_WAIT, READER_END };

struct stream_reader {
    struct rpc_stream *st; /* NULL: it was closed during a step */
    struct client *client;
    struct alloc_runner *alloc; /* own reference */
    struct alloc_work work;
    struct nm_timer timer;
    int64_t sent_ns; /* monotonic time of the last frame */
    bool full;       /* the caller does not read fast enough */

    /* During a step, only the worker thread uses the other members. */
    const struct alloc_folder *folder;
    bool plain, follow, from_end;
    int fd;                    /* -1: no file is open */
    char *path;                /* of a single file; NULL: logs */
    char file[512];            /* the name in frames */
    int64_t offset, remaining; /* position; bytes to send, -1: all */
    /* For logs: */
    char prefix[256];  /* such as "web.stdout." */
    int64_t index;     /* number of the open file */
    char *times_path;  /* the file of log_times.h; NULL: frames have no times */
    bool can_search;   /* see alloc_get_log_pause_ns() */
    int64_t search_ns; /* for alloc_charge_log_search() */
    /* The result of a step: */
    struct nm_buf frame;
    enum reader_next next;
    struct nm_error error;
};

/* ---- frames ------------------------------------------------------------------------ */
/* Writes the member Times for the `size` bytes before the position. */
static void reader_write_times(struct stream_reader *reader, size_t size,
                               struct nm_buf *out)
{
    struct nm_error error = { 0 };
    _cleanup_close_ int fd = alloc_open_file(reader->folder, reader->times_path,
                                             O_RDONLY | O_NOFOLLOW, "open", &error);
    _cleanup_free_ struct nm_log_time *times = nm_alloc(NM_LOG_TIMES_MAX * sizeof *times);
    int64_t end = reader->index << NM_LOG_MARK_BITS | reader->offset;
    int64_t begin = end - (int64_t)size;

    if (fd < 0)
        return;
    nm_buf_puts(out, ",\"Times\":[");
    for (size_t i = nm_log_times_find(fd, begin, end, times); i > 0; i--)
        nm_buf_printf(out, "[%lld,%lld]%s",
                      (long long)(NM_MAX(times[i - 1].mark, begin) - begin),
                      (long long)times[i - 1].unix_ms, i > 1 ? "," : "");
    nm_buf_puts(out, "]");
}

static void reader_write_frame(struct stream_reader *reader, const void *data,
                               size_t size, const char *event)
{
    struct nm_buf *out = &reader->frame;

    if (reader->plain)
        return;
    nm_buf_puts(out, "{");
    if (size) {
        nm_buf_puts(out, "\"Data\":\"");
        nm_base64(out, data, size, false);
        nm_buf_puts(out, "\",");
    }
    nm_buf_puts(out, "\"File\":");
    nm_json_string(out, reader->file, strlen(reader->file));
    if (event)
        nm_buf_printf(out, ",\"FileEvent\":\"%s\"", event);
    if (reader->offset)
        nm_buf_printf(out, ",\"Offset\":%lld", (long long)reader->offset);
    if (size && reader->times_path)
        reader_write_times(reader, size, out);
    nm_buf_puts(out, "}");
}

/* ---- log files --------------------------------------------------------------------- */
static bool reader_open_log(struct stream_reader *reader, int64_t index)
{
    int fd = alloc_open_log(reader->folder, reader->prefix, index, reader->file,
                            sizeof reader->file);

    if (fd < 0)
        return false;
    if (reader->fd >= 0)
        close(reader->fd);
    reader->fd = fd;
    reader->index = index;
    reader->offset = 0;
    return true;
}

static int64_t file_size(int fd)
{
    struct stat st;

    return fstat(fd, &st) == 0 ? st.st_size : 0;
}

/* Opens the file that contains the offset, which counts from the start or the end of the
 * log. Returns false if there is no file. As in Nomad, 0 from the end means the whole
 * last file. */
static bool reader_seek_log(struct stream_reader *reader, int64_t offset, bool from_end)
{
    struct log_files files;

    reader->search_ns += alloc_list_logs(reader->folder, reader->prefix,
                                         from_end ? LOG_FILES_NEWEST : 0, &files);
    for (size_t k = 0; k < files.n; k++) {
        size_t i = from_end ? files.n - 1 - k : k;
        bool last = k + 1 == files.n;
        int64_t size;

        if (!reader_open_log(reader, files.v[i]))
            continue;
        size = file_size(reader->fd);
        if (offset <= size || last) {
            if (from_end)
                reader->offset = offset && size > offset ? size - offset : 0;
            else
                reader->offset = NM_MIN(offset, size);
            return true;
        }
        offset -= size;
    }
    return reader->fd >= 0;
}

/* Opens the next log file, unless the open one has grown. Returns false if there is
 * nothing more to read yet. */
static bool reader_open_next_log(struct stream_reader *reader)
{
    struct log_files files;

    reader->search_ns +=
        alloc_list_logs(reader->folder, reader->prefix, reader->index + 1, &files);
    /* The writer can have completed the open file between the last read and the list. */
    if (file_size(reader->fd) > reader->offset)
        return true;
    for (size_t i = 0; i < files.n; i++)
        if (reader_open_log(reader, files.v[i]))
            return true;
    return false;
}

/* ---- one file ---------------------------------------------------------------------- */
/* Opens the file, and converts the requested offset to a position. */
static int reader_open_file(struct stream_reader *reader, struct nm_error *error)
{
    const struct alloc_folder *folder = reader->folder;
    const char *path = reader->path;
    /* O_PATH, because a socket cannot be opened */
    _cleanup_close_ int found = alloc_open_file(folder, path, O_PATH, "stat", error);
    struct stat st;

    if (found < 0) {
        error->http =
            /* as in Nomad, for this method only */
            nm_error_http(error) == 404 ? 400 : error->http;
        return found;
    }
    if (fstat(found, &st) == 0 && S_ISDIR(st.st_mode))
        return nm_fail_http(error, 400, "file \"%s\" is a directory", path);
    if (serve_check_secret(folder, found, path, error) < 0)
        return -EPERM;
    reader->fd = alloc_open_file(folder, path, O_RDONLY, "open", error);
    if (reader->fd < 0)
        return reader->fd;
    /* Check again: the task may have replaced the file with a link after the first check.
     */
    if (serve_check_secret(folder, reader->fd, path, error) < 0)
        return -EPERM;
    if (fstat(reader->fd, &st) < 0 || !S_ISREG(st.st_mode))
        return nm_fail_http(error, 400, "file \"%s\" is not a regular file", path);
    if (reader->from_end)
        reader->offset = NM_MAX(st.st_size - reader->offset, 0);
    if (reader->offset < 0)
        return nm_fail_http(
            error, 500, "can't seek to offset %lld: seek %s/%s: invalid argument",
            (long long)reader->offset, folder->path, path + (*path == '/'));
    return 0;
}

/* Checks whether the file was deleted or truncated. */
static enum reader_next reader_check_file(struct stream_reader *reader)
{
    struct stat st;

    if (fstat(reader->fd, &st) < 0)
        return READER_WAIT;
    if (st.st_nlink == 0) {
        reader_write_frame(reader, NULL, 0, "file deleted");
        return READER_END;
    }
    if (st.st_size < reader->offset) {
        reader->offset = 0;
        reader_write_frame(reader, NULL, 0, "file truncated");
    }
    return READER_WAIT;
}

/* ---- a step, on the worker thread -------------------------------------------------- */
/* Returns the number of bytes, or -errno. */
static ssize_t reader_read_chunk(struct stream_reader *reader)
{
    _cleanup_(nm_buf_done) struct nm_buf raw = { 0 };
    struct nm_buf *data = reader->plain ? &reader->frame : &raw;
    int64_t chunk = reader->plain ? PLAIN_CHUNK : FRAME_CHUNK;
    ssize_t n;

    if (reader->remaining > 0)
        chunk = NM_MIN(chunk, reader->remaining);
    data->p = nm_realloc(NULL, (size_t)chunk + 1, 1);
    data->cap = (size_t)chunk + 1;
    n = pread(reader->fd, data->p, (size_t)chunk, reader->offset);
    if (n <= 0)
        return n < 0 ? -errno : 0;
    data->n = (size_t)n;
    reader->offset += n;
    if (reader->remaining > 0)
        reader->remaining -= n;
    reader_write_frame(reader, data->p, data->n, NULL);
    return n;
}

static enum reader_next reader_advance(struct stream_reader *reader)
{
    ssize_t n;

    if (reader->fd < 0 && reader->path && reader_open_file(reader, &reader->error) < 0)
        return READER_END;
    if (reader->fd < 0 && !reader->can_search)
        return READER_WAIT;
    if (reader->fd < 0 &&
        !reader_seek_log(reader, NM_MAX(reader->offset, 0), reader->from_end))
        return READER_END;
    n = reader_read_chunk(reader);
    if (n < 0)
        nm_fail_http(&reader->error, 500, "cannot read %s: %s", reader->file,
                     nm_code_text((int)n));
    if (n)
        return n < 0 || !reader->remaining ? READER_END : READER_CONTINUE;
    if (!reader->path && !reader->can_search)
        return READER_WAIT;
    if (!reader->path && reader_open_next_log(reader))
        return READER_NEXT_LOG;
    if (!reader->follow)
        return READER_END;
    return reader->path ? reader_check_file(reader) : READER_WAIT;
}

static void reader_run_step(const struct alloc_folder *folder, void *arg)
{
    struct stream_reader *reader = arg;

    reader->folder = folder;
    reader->search_ns = 0;
    reader->next = reader_advance(reader);
}

/* ---- on the loop ------------------------------------------------------------------- */
static void reader_free(struct stream_reader *reader)
{
    env_timer_cancel(reader->client->env, &reader->timer);
    alloc_file_close_later(reader->client->env, reader->fd);
    alloc_runner_unref(reader->alloc);
    nm_buf_done(&reader->frame);
    free(reader->times_path);
    free(reader->path);
    free(reader);
}

static void reader_finish(struct stream_reader *reader, const struct nm_error *error)
{
    rpc_stream_end(reader->st, error);
    reader_free(reader);
}

static void reader_start_step(void *arg)
{
    struct stream_reader *reader = arg;
    const struct alloc_runner *alloc = reader->alloc;
    struct nm_error error = { 0 };

    if (reader->full || reader->work.queue)
        return;
    env_timer_cancel(reader->client->env, &reader->timer);
    /* Each step would delay the end of the client. */
    if (alloc->detached ||
        (reader->client->stopping && alloc->phase == ALLOC_DESTROYING)) {
        nm_fail_http(&error, 503, "the client is stopping");
        reader_finish(reader, &error);
        return;
    }
    reader->can_search = !alloc_get_log_pause_ns(alloc);
    alloc_work_start(reader->alloc, &reader->work);
}

static void reader_send(struct stream_reader *reader, const void *data, size_t size)
{
    reader->sent_ns = env_mono(reader->client->env);
    reader->full = rpc_stream_send(reader->st, data, size) >= RPC_STREAM_HIGH;
}

static void reader_wait(struct stream_reader *reader)
{
    struct nm_env *env = reader->client->env;
    int64_t pause_ns = READ_INTERVAL;

    if (!reader->path && !reader->can_search)
        pause_ns = NM_MIN(alloc_get_log_pause_ns(reader->alloc), READ_INTERVAL);
    if (!reader->plain && reader->follow && reader->fd >= 0 &&
        env_mono(env) - reader->sent_ns >= HEARTBEAT_INTERVAL)
        reader_send(reader, "{}", 2);
    env_timer(env, &reader->timer, pause_ns, reader_start_step, reader);
}

static void reader_on_step_done(void *arg)
{
    struct stream_reader *reader = arg;

    alloc_charge_log_search(reader->alloc, reader->search_ns);
    if (!reader->st) {
        reader_free(reader);
        return;
    }
    if (reader->frame.n)
        reader_send(reader, reader->frame.p, reader->frame.n);
    nm_buf_done(&reader->frame);
    if (reader->next == READER_END && reader->fd < 0 && !reader->path) {
        const struct nm_fs_logs_request *rq = reader->st->req;

        nm_fail_http(&reader->error, 404,
                     "log entry for task \"%s\" and log type \"%s\" not found", rq->task,
                     rq->log_type);
    }
    if (reader->next == READER_END)
        reader_finish(reader, reader->error.code ? &reader->error : NULL);
    else if (reader->next == READER_WAIT)
        reader_wait(reader);
    else if (reader->next == READER_NEXT_LOG)
        env_timer(reader->client->env, &reader->timer, NEXT_LOG_PAUSE, reader_start_step,
                  reader);
    else
        reader_start_step(reader);
}

static void reader_on_close(struct rpc_stream *st, void *arg)
{
    struct stream_reader *reader = arg;

    (void)st;
    reader->st = NULL;
    if (alloc_work_cancel(&reader->work))
        reader_free(reader);
}

static void reader_on_drain(struct rpc_stream *st, void *arg)
{
    struct stream_reader *reader = arg;

    (void)st;
    reader->full = false;
    reader_start_step(reader);
}

static struct stream_reader *reader_new(struct rpc_stream *st, struct client *client,
                                        struct alloc_runner *alloc)
{
    struct stream_reader *reader = nm_alloc(sizeof *reader);

    reader->st = st;
    reader->client = client;
    reader->alloc = alloc_runner_ref(alloc);
    reader->work = (struct alloc_work){ .run = reader_run_step,
                                        .done = reader_on_step_done,
                                        .arg = reader };
    reader->fd = -1;
    reader->remaining = -1;
    reader->sent_ns = env_mono(client->env);
    st->on_close = reader_on_close;
    st->on_drain = reader_on_drain;
    st->arg = reader;
    return reader;
}

void serve_fs_stream(struct rpc_stream *st, void *arg)
{
    const struct nm_fs_stream_request *rq = st->req;
    struct nm_error error = { 0 };
    struct alloc_runner *alloc = serve_alloc(arg, rq->alloc_id, &error);
    struct stream_reader *reader;

    if (alloc && nm_empty(rq->path))
        nm_fail_http(&error, 400, "must provide a file name");
    if (error.code) {
        rpc_stream_end(st, &error);
        return;
    }
    reader = reader_new(st, arg, alloc);
    reader->path = nm_strdup(rq->path);
    reader->offset = rq->offset;
    reader->from_end = nm_streq(rq->origin, "end");
    reader->plain = rq->plain_text;
    reader->follow = rq->follow;
    reader->remaining = rq->limit > 0 ? rq->limit : -1;
    snprintf(reader->file, sizeof reader->file, "%s", rq->path);
    reader_start_step(reader);
}

static int stream_check_logs(struct client *client, const struct nm_fs_logs_request *rq,
                             struct alloc_runner **ret, struct nm_error *error)
{
    struct task_runner *task;

    if (nm_empty(rq->task))
        return nm_fail_http(error, 400, "must provide task name");
    if (!nm_streq(rq->log_type, "stdout") && !nm_streq(rq->log_type, "stderr"))
        return nm_fail_http(error, 400, "must provide log type (stdout/stderr)");
    if (!nm_empty(rq->origin) && !nm_streq(rq->origin, "start") &&
        !nm_streq(rq->origin, "end"))
        return nm_fail_http(error, 400, "origin must be start or end");
    *ret = serve_alloc(client, rq->alloc_id, error);
    if (!*ret)
        return -ENOENT;
    task = alloc_runner_task(*ret, rq->task);
    if (!task)
        return nm_fail_http(error, 400, "unknown task name \"%s\"", rq->task);
    if (!task->started_ns)
        return nm_fail_http(error, 404, "task \"%s\" not started yet. No logs available",
                            rq->task);
    return 0;
}

void serve_fs_logs(struct rpc_stream *st, void *arg)
{
    const struct nm_fs_logs_request *rq = st->req;
    struct nm_error error = { 0 };
    struct alloc_runner *alloc = NULL;
    struct stream_reader *reader;

    if (stream_check_logs(arg, rq, &alloc, &error) < 0) {
        rpc_stream_end(st, &error);
        return;
    }
    reader = reader_new(st, arg, alloc);
    reader->plain = rq->plain_text;
    reader->follow = rq->follow;
    reader->offset = rq->offset;
    reader->from_end = nm_streq(rq->origin, "end");
    snprintf(reader->prefix, sizeof reader->prefix, "%s.%s.", rq->task, rq->log_type);
    if (rq->times) {
        _cleanup_free_ char *log_name = nm_asprintf("%s.%s", rq->task, rq->log_type);
        _cleanup_free_ char *name = nm_log_times_name(log_name);

        reader->times_path = nm_asprintf("alloc/logs/%s", name);
    }
    reader_start_step(reader);
}
