/* SPDX-License-Identifier: Apache-2.0 */
/* Downloads a file from another agent (download.h). A worker thread writes the file; the
 * request pauses if the disk is slower than the network.
 *
 * [D1] The download ends when it has neither a request nor a write in progress. */
#include "client/allocation/download.h"

#include <fcntl.h>
#include <unistd.h>

#define IDLE_TIMEOUT_NS (2 * NM_MINUTE)
#define FILE_BLOCK 4096       /* unit in which file systems store data or holes */
#define REFUSAL_BYTES_MAX 200 /* part of an error response that is reported */

struct artifact_download {
    struct client *client;
    download_cb *done;
    void *arg;
    struct net_transfer *transfer;
    struct nm_timer timer;
    struct nm_buf received; /* bytes of the body that wait for the next write */
    struct nm_error error;  /* the first error */
    bool is_writing;
    /* The worker thread owns these members while is_writing is true. */
    struct nm_work work;
    int fd;
    struct nm_buf writing;
    int write_code;
    off_t size;         /* of the file, including its holes */
    off_t stored_end;   /* end of the last block that is not a hole */
    int64_t bytes_left; /* space that further blocks can use */
};

static void download_continue(struct artifact_download *download);

/* Records the first error, and cancels the request. */
static void download_fail(struct artifact_download *download, int code,
                          const char *reason)
{
    if (!download->error.code)
        nm_fail(&download->error, code, "%s", reason);
    if (download->transfer)
        net_fetch_cancel(nm_take(&download->transfer));
}

/* ---- the file ---------------------------------------------------------------------- */
static bool bytes_are_zero(const uint8_t *bytes, size_t count)
{
    return bytes[0] == 0 && memcmp(bytes, bytes + 1, count - 1) == 0;
}

/* Appends bytes that lie in one block of the file. Returns 0 or -errno. */
static int download_append(struct artifact_download *download, const uint8_t *bytes,
                           size_t count)
{
    off_t offset = download->size;

    download->size += (off_t)count;
    if (bytes_are_zero(bytes, count))
        return 0;
    if (offset >= download->stored_end) {
        if (download->bytes_left < FILE_BLOCK)
            return -EFBIG;
        download->bytes_left -= FILE_BLOCK;
        download->stored_end = offset - offset % FILE_BLOCK + FILE_BLOCK;
    }
    for (size_t at = 0; at < count;) {
        ssize_t written =
            pwrite(download->fd, bytes + at, count - at, offset + (off_t)at);

        if (written >= 0)
            at += (size_t)written;
        else if (errno != EINTR)
            return -errno;
    }
    return 0;
}

static void download_write(void *arg)
{
    struct artifact_download *download = arg;
    const struct nm_buf *bytes = &download->writing;

    for (size_t at = 0, count; at < bytes->n && !download->write_code; at += count) {
        count = NM_MIN(bytes->n - at, (size_t)(FILE_BLOCK - download->size % FILE_BLOCK));
        download->write_code =
            download_append(download, (const uint8_t *)bytes->p + at, count);
    }
    if (!download->write_code && ftruncate(download->fd, download->size) < 0)
        download->write_code = -errno;
}

static void download_on_written(void *arg)
{
    struct artifact_download *download = arg;

    download->is_writing = false;
    nm_buf_clear(&download->writing);
    if (download->write_code)
        download_fail(download, download->write_code, nm_code_text(download->write_code));
    download_continue(download);
}

static void download_finish(struct artifact_download *download)
{
    env_timer_cancel(download->client->env, &download->timer);
    nm_closep(&download->fd);
    download->done(download->error.code ? &download->error : NULL, download->arg);
    nm_buf_done(&download->received);
    nm_buf_done(&download->writing);
    free(download);
}

/* Starts the next write, or ends the download ([D1]). */
static void download_continue(struct artifact_download *download)
{
    struct nm_env *env = download->client->env;
    struct nm_buf empty = download->writing;

    if (!download->is_writing && download->received.n && !download->error.code) {
        download->writing = download->received;
        download->received = empty;
        download->is_writing = true;
        download->work = (struct nm_work){ .run = download_write,
                                           .done = download_on_written,
                                           .arg = download };
        env->work(env, &download->work);
    }
    if (download->transfer && download->received.n < NET_HIGH)
        net_request_resume(download->transfer);
    else if (!download->transfer && !download->is_writing)
        download_finish(download);
}

/* ---- the request ------------------------------------------------------------------- */
static bool download_on_body(const void *bytes, size_t size, void *arg)
{
    struct artifact_download *download = arg;

    if (download->received.n >= NET_HIGH)
        return false;
    nm_buf_put(&download->received, bytes, size);
    download_continue(download);
    return true;
}

static void download_on_response(const struct net_response *response, void *arg)
{
    struct artifact_download *download = arg;
    bool is_busy = response->status == 429 || response->status == 503;

    download->transfer = NULL;
    if (response->error && response->error->code == -ETIME)
        download_fail(download, -ETIMEDOUT, "no data has arrived for two minutes");
    else if (response->error)
        download_fail(download, -EIO, response->error->what);
    else if (response->status != 200)
        nm_fail(&download->error, is_busy ? -EAGAIN : -EREMOTEIO,
                "the response is %d: %s", response->status, response->body);
    download_continue(download);
}

/* Sends the request. An agent that is both server and client
 * has the certificate of a server. */
static void download_send(struct artifact_download *download, const char *url,
                          const char *token, struct net_tls *tls)
{
    const struct client_options *options = &download->client->o;
    _cleanup_free_ char *names =
        nm_asprintf("client.%s.nomad,server.%s.nomad", options->region, options->region);
    const struct net_request request = {
        .fetch = { .url = url, .timeout_ns = IDLE_TIMEOUT_NS },
        .header_names = (const char *[]){ "X-Nomad-Token" },
        .header_values = &token,
        .header_count = 1,
        .tls = tls,
        .certificate_names = names,
        .body_bytes_max = REFUSAL_BYTES_MAX,
        .accepts_partial_body = true,
        .on_body = download_on_body,
    };

    download->transfer =
        net_request_send(options->loop, &request, download_on_response, download);
}

/* ---- public functions -------------------------------------------------------------- */
static void download_on_timer(void *arg)
{
    download_continue(arg);
}

/* Fails the download, but calls `done` in a later loop iteration. */
static void download_fail_later(struct artifact_download *download, int code,
                                const char *reason)
{
    download_fail(download, code, reason);
    env_timer(download->client->env, &download->timer, 0, download_on_timer, download);
}

struct artifact_download *download_start(struct client *client,
                                         const struct nm_node *node, const char *path,
                                         const char *token, const char *file,
                                         int64_t bytes_max, download_cb *done, void *arg)
{
    _cleanup_free_ char *url = nm_asprintf(
        "%s://%s%s", node->tls_enabled ? "https" : "http", node->http_addr, path);
    struct net_tls *tls = client->o.agent_tls ? *client->o.agent_tls : NULL;
    struct artifact_download *download = nm_alloc(sizeof *download);

    download->client = client;
    download->done = done;
    download->arg = arg;
    download->bytes_left = bytes_max;
    download->fd = open(file, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (download->fd < 0)
        download_fail_later(download, -errno, nm_code_text(-errno));
    else if (nm_empty(node->http_addr) || strpbrk(node->http_addr, "/?#@\\"))
        /* The other node must not choose the path of a request with our certificate. */
        download_fail_later(download, -EINVAL, "the address is not a host and a port");
    else if (node->tls_enabled && !tls)
        download_fail_later(download, -EPROTO,
                            "that agent uses TLS, but this agent does not");
    else
        download_send(download, url, token, tls);
    return download;
}

void download_cancel(struct artifact_download *download)
{
    download_fail_later(download, -ECANCELED, "the download was canceled");
}
