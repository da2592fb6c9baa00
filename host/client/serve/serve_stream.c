/* SPDX-License-Identifier: Apache-2.0 */
/* Streams one file (FileSystem.Stream), or the rotated logs of a task as if they were one
 * file (FileSystem.Logs):
 *
 *     open -> read and send, while there is more and the caller reads fast enough
 *          -> at the end: close; or with `follow`, read again every READ_INTERVAL
 *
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

struct stream_reader {
    struct rpc_stream *st;
    struct client *client;
    struct alloc_runner *alloc; /* own reference */
    bool plain, follow;
    int fd;                    /* -1: no file is open */
    char file[512];            /* the name in frames */
    int64_t offset, remaining; /* position; bytes to send, -1: all */
    struct nm_timer timer;
    int64_t sent_ns; /* monotonic time of the last frame */
    bool full;       /* the caller does not read fast enough */
    /* For logs: */
    char prefix[256]; /* such as "web.stdout."; empty: a single file */
    int64_t index;    /* number of the open file */
    char *times_path; /* the file of log_times.h; NULL: frames have no times */
};

static void reader_send_available(struct stream_reader *reader);

static void reader_free(struct stream_reader *reader)
{
    env_timer_cancel(reader->client->env, &reader->timer);
    if (reader->fd >= 0)
        close(reader->fd);
    alloc_runner_unref(reader->alloc);
    free(reader->times_path);
    free(reader);
}

static void reader_finish(struct stream_reader *reader, const struct nm_error *error)
{
    rpc_stream_end(reader->st, error);
    reader_free(reader);
}

static void reader_on_close(struct rpc_stream *st, void *arg)
{
    (void)st;
    reader_free(arg);
}

static void reader_on_drain(struct rpc_stream *st, void *arg)
{
    struct stream_reader *reader = arg;

    (void)st;
    reader->full = false;
    reader_send_available(reader);
}

static void reader_on_timer(void *arg)
{
    reader_send_available(arg);
}

/* ---- frames ------------------------------------------------------------------------ */
/* Writes the member Times for the `size` bytes before the position. */
static void reader_write_times(struct stream_reader *reader, size_t size,
                               struct nm_buf *out)
{
    struct nm_error error = { 0 };
    _cleanup_close_ int fd = alloc_open_file(reader->alloc, reader->times_path,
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

static void reader_send_frame(struct stream_reader *reader, const void *data, size_t size,
                              const char *event)
{
    struct nm_buf out = { 0 };

    reader->sent_ns = env_mono(reader->client->env);
    if (reader->plain) {
        reader->full = size && rpc_stream_send(reader->st, data, size) >= RPC_STREAM_HIGH;
        return;
    }
    nm_buf_puts(&out, "{");
    if (size) {
        nm_buf_puts(&out, "\"Data\":\"");
        nm_base64(&out, data, size, false);
        nm_buf_puts(&out, "\",");
    }
    nm_buf_puts(&out, "\"File\":");
    nm_json_string(&out, reader->file, strlen(reader->file));
    if (event)
        nm_buf_printf(&out, ",\"FileEvent\":\"%s\"", event);
    if (reader->offset)
        nm_buf_printf(&out, ",\"Offset\":%lld", (long long)reader->offset);
    if (size && reader->times_path)
        reader_write_times(reader, size, &out);
    nm_buf_puts(&out, "}");
    reader->full = rpc_stream_send(reader->st, out.p, out.n) >= RPC_STREAM_HIGH;
    nm_buf_done(&out);
}

static void reader_send_heartbeat(struct stream_reader *reader)
{
    if (reader->plain || !reader->follow ||
        env_mono(reader->client->env) - reader->sent_ns < HEARTBEAT_INTERVAL)
        return;
    reader->sent_ns = env_mono(reader->client->env);
    reader->full = rpc_stream_send(reader->st, "{}", 2) >= RPC_STREAM_HIGH;
}

/* ---- log files --------------------------------------------------------------------- */
static bool reader_open_log(struct stream_reader *reader, int64_t index)
{
    int fd = alloc_open_log(reader->alloc, reader->prefix, index, reader->file,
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

    alloc_list_logs(reader->alloc, reader->prefix, from_end ? LOG_FILES_NEWEST : 0,
                    &files);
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

/* Returns true, and sets the timer, if the reader cannot search for log files now. */
static bool reader_postpone_search(struct stream_reader *reader)
{
    int64_t pause_ns = alloc_get_log_pause_ns(reader->alloc);

    if (pause_ns)
        env_timer(reader->client->env, &reader->timer, NM_MIN(pause_ns, READ_INTERVAL),
                  reader_on_timer, reader);
    return pause_ns > 0;
}

/* Returns false if the reader waits, or has been freed. */
static bool reader_open_first_log(struct stream_reader *reader)
{
    const struct nm_fs_logs_request *rq = reader->st->req;
    struct nm_error error = { 0 };

    if (reader_postpone_search(reader))
        return false;
    if (reader_seek_log(reader, NM_MAX(rq->offset, 0), nm_streq(rq->origin, "end")))
        return true;
    nm_fail_http(&error, 404, "log entry for task \"%s\" and log type \"%s\" not found",
                 rq->task, rq->log_type);
    reader_finish(reader, &error);
    return false;
}

/* Opens the next log file, unless the open one has grown. Returns false if there is
 * nothing more to read yet. */
static bool reader_open_next_log(struct stream_reader *reader)
{
    struct log_files files;

    alloc_list_logs(reader->alloc, reader->prefix, reader->index + 1, &files);
    /* The writer can have completed the open file between the last read and the list. */
    if (file_size(reader->fd) > reader->offset)
        return true;
    for (size_t i = 0; i < files.n; i++)
        if (reader_open_log(reader, files.v[i]))
            return true;
    return false;
}

/* ---- reading ----------------------------------------------------------------------- */
/* Checks whether the file was deleted or truncated. Returns false if the stream has
 * ended. */
static bool reader_check_file(struct stream_reader *reader)
{
    struct stat st;

    if (*reader->prefix || fstat(reader->fd, &st) < 0)
        return true;
    if (st.st_nlink == 0) {
        reader_send_frame(reader, NULL, 0, "file deleted");
        reader_finish(reader, NULL);
        return false;
    }
    if (st.st_size < reader->offset) {
        reader->offset = 0;
        reader_send_frame(reader, NULL, 0, "file truncated");
    }
    return true;
}

static void reader_send_available(struct stream_reader *reader)
{
    /* On the stack, each call would fill the buffer with zeros. */
    static char buf[PLAIN_CHUNK];
    int64_t chunk = reader->plain ? PLAIN_CHUNK : FRAME_CHUNK;

    if (reader->fd < 0 && !reader_open_first_log(reader))
        return;
    while (!reader->full && reader->remaining) {
        size_t want =
            (size_t)(reader->remaining > 0 ? NM_MIN(chunk, reader->remaining) : chunk);
        ssize_t n = pread(reader->fd, buf, want, reader->offset);

        if (n > 0) {
            reader->offset += n;
            if (reader->remaining > 0)
                reader->remaining -= n;
            reader_send_frame(reader, buf, (size_t)n, NULL);
            continue;
        }
        if (n < 0) {
            struct nm_error error = { 0 };

            nm_fail_http(&error, 500, "cannot read %s: %s", reader->file,
                         nm_code_text(-errno));
            reader_finish(reader, &error);
            return;
        }
        if (*reader->prefix && reader_postpone_search(reader)) {
            reader_send_heartbeat(reader);
            return;
        }
        if (*reader->prefix && reader_open_next_log(reader)) {
            env_timer(reader->client->env, &reader->timer, NEXT_LOG_PAUSE,
                      reader_on_timer, reader);
            return;
        }
        if (!reader->follow) {
            reader_finish(reader, NULL);
            return;
        }
        if (!reader_check_file(reader))
            return;
        reader_send_heartbeat(reader);
        env_timer(reader->client->env, &reader->timer, READ_INTERVAL, reader_on_timer,
                  reader);
        return;
    }
    if (!reader->remaining)
        reader_finish(reader, NULL);
}

static struct stream_reader *reader_new(struct rpc_stream *st, struct client *client,
                                        struct alloc_runner *alloc)
{
    struct stream_reader *reader = nm_alloc(sizeof *reader);

    reader->st = st;
    reader->client = client;
    reader->alloc = alloc_runner_ref(alloc);
    reader->fd = -1;
    reader->remaining = -1;
    reader->sent_ns = env_mono(client->env);
    st->on_close = reader_on_close;
    st->on_drain = reader_on_drain;
    st->arg = reader;
    return reader;
}

/* ---- one file ---------------------------------------------------------------------- */
static int stream_open_file(struct alloc_runner *alloc,
                            const struct nm_fs_stream_request *rq, int *ret_fd,
                            int64_t *ret_at, struct nm_error *error)
{
    _cleanup_free_ char *root = alloc_path(alloc, "");
    struct stat st;
    int fd;

    if (nm_empty(rq->path))
        return nm_fail_http(error, 400, "must provide a file name");
    /* O_PATH, because a socket cannot be opened */
    fd = alloc_open_file(alloc, rq->path, O_PATH, "stat", error);
    if (fd < 0) {
        error->http =
            /* as in Nomad, for this method only */
            nm_error_http(error) == 404 ? 400 : error->http;
        return fd;
    }
    *ret_fd = fd;
    if (fstat(fd, &st) == 0 && S_ISDIR(st.st_mode))
        return nm_fail_http(error, 400, "file \"%s\" is a directory", rq->path);
    if (serve_check_secret(alloc, fd, rq->path, error) < 0)
        return -EPERM;
    close(fd);
    *ret_fd = fd = alloc_open_file(alloc, rq->path, O_RDONLY, "open", error);
    if (fd < 0)
        return fd;
    /* Check again: the task may have replaced the file with a link after the first check.
     */
    if (serve_check_secret(alloc, fd, rq->path, error) < 0)
        return -EPERM;
    if (fstat(fd, &st) < 0 || !S_ISREG(st.st_mode))
        return nm_fail_http(error, 400, "file \"%s\" is not a regular file", rq->path);
    if (nm_streq(rq->origin, "end"))
        *ret_at = NM_MAX(st.st_size - rq->offset, 0);
    else
        *ret_at = rq->offset;
    if (*ret_at < 0)
        return nm_fail_http(
            error, 500, "can't seek to offset %lld: seek %s%s: invalid argument",
            (long long)rq->offset, root, rq->path[0] == '/' ? rq->path + 1 : rq->path);
    return 0;
}

void serve_fs_stream(struct rpc_stream *st, void *arg)
{
    const struct nm_fs_stream_request *rq = st->req;
    struct nm_error error = { 0 };
    struct alloc_runner *alloc = serve_alloc(arg, rq->alloc_id, &error);
    struct stream_reader *reader;
    int64_t at = 0;
    int fd = -1;

    if (!alloc || stream_open_file(alloc, rq, &fd, &at, &error) < 0) {
        if (fd >= 0)
            close(fd);
        rpc_stream_end(st, &error);
        return;
    }
    reader = reader_new(st, arg, alloc);
    reader->fd = fd;
    reader->offset = at;
    reader->plain = rq->plain_text;
    reader->follow = rq->follow;
    reader->remaining = rq->limit > 0 ? rq->limit : -1;
    snprintf(reader->file, sizeof reader->file, "%s", rq->path);
    reader_send_available(reader);
}

/* ---- logs -------------------------------------------------------------------------- */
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
    snprintf(reader->prefix, sizeof reader->prefix, "%s.%s.", rq->task, rq->log_type);
    if (rq->times) {
        _cleanup_free_ char *log_name = nm_asprintf("%s.%s", rq->task, rq->log_type);
        _cleanup_free_ char *name = nm_log_times_name(log_name);

        reader->times_path = nm_asprintf("alloc/logs/%s", name);
    }
    reader_send_available(reader);
}
