/* SPDX-License-Identifier: Apache-2.0 */
/* Starts and stops the proxy, watches its configuration file, and accepts connections. A
 * new configuration affects open connections only if its rules deny them. */
#include <libgen.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "proxy/internal.h"

#define ACCEPTS_PER_EVENT 32
/* When no descriptors are free, accept() fails and the listener stays readable. The
 * listener then pauses for this time, to avoid a busy loop. */
#define ACCEPT_PAUSE_MS 100
/* Other tasks of the same user can exhaust inotify. The proxy then polls its file. */
#define FILE_POLL_MS 250

struct proxy_listener {
    struct proxy *proxy;
    struct nm_list link;
    const struct nm_proxy_listener *config; /* in p->config */
    int fd;
    uv_poll_t poll;
    uv_timer_t pause;
    size_t turn; /* counts connections, to select endpoints round-robin */
};

/* ---- listeners --------------------------------------------------------------------- */
static void listener_on_readable(uv_poll_t *poll, int status, int events);

static void listener_resume(uv_timer_t *timer)
{
    struct proxy_listener *listener = NM_CONTAINER(timer, struct proxy_listener, pause);

    uv_poll_start(&listener->poll, UV_READABLE, listener_on_readable);
}

static void listener_on_readable(uv_poll_t *poll, int status, int events)
{
    struct proxy_listener *listener = NM_CONTAINER(poll, struct proxy_listener, poll);

    (void)events;
    for (int i = 0; i < ACCEPTS_PER_EVENT; i++) {
        int fd = accept4(listener->fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);

        if (fd >= 0) {
            connection_start(listener->proxy, listener->config, listener->turn++, fd);
        } else if (errno == EAGAIN) {
            break;
        } else if (errno != ECONNABORTED && errno != EINTR) {
            status = -errno;
            break;
        }
    }
    if (status < 0) {
        log_warn(PROXY_LOG, "cannot accept a connection", "reason", strerror(-status),
                 NULL);
        uv_poll_stop(poll);
        uv_timer_start(&listener->pause, listener_resume, ACCEPT_PAUSE_MS, 0);
    }
}

static int listener_open(struct proxy *proxy, const struct nm_proxy_listener *config,
                         struct nm_error *reterr)
{
    static const int on = 1;
    struct sockaddr_storage address = { 0 };
    struct proxy_listener *listener = nm_alloc(sizeof *listener);
    int r;

    /* the address was validated earlier */
    (void)proxy_address_parse(config->address, config->port, &address);
    listener->fd =
        socket(address.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (listener->fd < 0 ||
        setsockopt(listener->fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) < 0 ||
        bind(listener->fd, (struct sockaddr *)&address, sizeof address) < 0 ||
        listen(listener->fd, SOMAXCONN) < 0)
        r = -errno;
    else
        r = uv_poll_init_socket(&proxy->loop, &listener->poll, listener->fd);
    if (r < 0) {
        nm_closep(&listener->fd);
        free(listener);
        return nm_fail(reterr, r, "cannot listen on port %lld of %s: %s",
                       (long long)config->port, config->address, strerror(-r));
    }
    listener->proxy = proxy;
    listener->config = config;
    listener->turn =
        (size_t)(uv_hrtime() / 1000); /* proxies begin with different endpoints */
    nm_list_add(&proxy->listeners, &listener->link);
    uv_timer_init(&proxy->loop, &listener->pause);
    listener_resume(&listener->pause);
    return 0;
}

static void listener_on_timer_closed(uv_handle_t *handle)
{
    free(NM_CONTAINER(handle, struct proxy_listener, pause));
}

static void listener_on_poll_closed(uv_handle_t *handle)
{
    struct proxy_listener *listener = NM_CONTAINER(handle, struct proxy_listener, poll);

    uv_close((uv_handle_t *)&listener->pause, listener_on_timer_closed);
}

static void listener_close(struct proxy_listener *listener)
{
    nm_list_del(&listener->link);
    uv_timer_stop(&listener->pause);
    uv_close((uv_handle_t *)&listener->poll, listener_on_poll_closed);
    close(listener->fd);
}

/* Opens and closes listeners to match proxy->config. A socket whose address is unchanged
 * stays open. */
static int listeners_update(struct proxy *proxy, struct nm_error *reterr)
{
    const nm_list *wanted = &proxy->config->listeners;
    _cleanup_free_ bool *is_open = nm_alloc(wanted->n + 1);
    int result = 0;

    NM_LIST_EACH_SAFE (i, &proxy->listeners) {
        struct proxy_listener *listener = NM_CONTAINER(i, struct proxy_listener, link);
        const struct nm_proxy_listener *was = nm_take(&listener->config);

        for (uint32_t k = 0; k < wanted->n && !listener->config; k++) {
            const struct nm_proxy_listener *now = wanted->v[k];

            if (now->port == was->port && nm_streq(now->address, was->address)) {
                listener->config = now;
                is_open[k] = true;
            }
        }
        if (!listener->config)
            listener_close(listener);
    }
    for (uint32_t k = 0; k < wanted->n; k++)
        if (!is_open[k] && listener_open(proxy, wanted->v[k], reterr) < 0)
            result = reterr->code;
    return result;
}

/* ---- the file ---------------------------------------------------------------------- */
static int proxy_read_config(const char *path, struct nm_proxy_config **ret,
                             struct nm_error *reterr)
{
    _cleanup_(nm_fclosep) FILE *file = fopen(path, "re");
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    char part[4096];
    size_t n;

    if (!file)
        return nm_fail(reterr, -errno, "cannot open %s: %s", path, strerror(errno));
    while (text.n <= PROXY_CONFIG_MAX && (n = fread(part, 1, sizeof part, file)) > 0)
        nm_buf_put(&text, part, n);
    if (ferror(file) || text.n > PROXY_CONFIG_MAX)
        return nm_fail(reterr, -EIO, "cannot read %s, or it has more than %u bytes", path,
                       PROXY_CONFIG_MAX);
    n = text.n;
    return proxy_config_parse(nm_buf_cstr(&text), n, ret, reterr);
}

/* Loads and applies the configuration file. If it is invalid, the previous configuration
 * stays. */
static int proxy_load(struct proxy *proxy, struct nm_error *reterr)
{
    _cleanup_unref_ struct nm_proxy_config *config = NULL;
    _cleanup_unref_ struct nm_proxy_config *previous = NULL;
    SSL_CTX *tls = NULL;
    int r = proxy_read_config(proxy->path, &config, reterr);

    if (r == 0)
        r = proxy_tls_new(config, &tls, reterr);
    if (r < 0)
        return r;
    SSL_CTX_free(proxy->tls); /* open connections have references to it */
    proxy->tls = tls;
    previous = proxy->config;
    proxy->config = nm_take(&config);
    connections_close_denied(proxy);
    return proxy->is_draining ? 0 : listeners_update(proxy, reterr);
}

static void proxy_close_listeners(struct proxy *proxy)
{
    NM_LIST_EACH_SAFE (i, &proxy->listeners)
        listener_close(NM_CONTAINER(i, struct proxy_listener, link));
}

static void proxy_on_folder_change(uv_fs_event_t *watch, const char *name, int events,
                                   int status)
{
    struct proxy *proxy = NM_CONTAINER(watch, struct proxy, folder);
    struct nm_error error = { 0 };

    (void)events;
    (void)status;
    if (name && !nm_streq(name, strrchr(proxy->path, '/') + 1))
        return;
    if (proxy_load(proxy, &error) < 0)
        log_error(PROXY_LOG, "cannot apply the new configuration", "reason", error.what,
                  NULL);
}

static void proxy_poll_file(uv_timer_t *timer)
{
    struct proxy *proxy = NM_CONTAINER(timer, struct proxy, poll);
    int64_t previous_ns = proxy->file_change_ns;
    struct stat status;

    if (stat(proxy->path, &status) < 0)
        return;
    proxy->file_change_ns = status.st_ctim.tv_sec * NM_SECOND + status.st_ctim.tv_nsec;
    if (proxy->file_change_ns != previous_ns || status.st_ino != proxy->file_inode)
        proxy_on_folder_change(&proxy->folder, NULL, 0, 0);
    proxy->file_inode = status.st_ino;
}

/* ---- readiness --------------------------------------------------------------------- */
static void ready_on_closed(uv_handle_t *handle)
{
    free(handle);
}

static void ready_get_buffer(uv_handle_t *handle, size_t suggested, uv_buf_t *ret)
{
    static char ignored[1024];

    (void)handle;
    (void)suggested;
    *ret = uv_buf_init(ignored, sizeof ignored);
}

static void ready_on_request(uv_stream_t *asker, ssize_t n, const uv_buf_t *request)
{
    static char text[] = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    uv_buf_t answer = uv_buf_init(text, sizeof text - 1);

    (void)request;
    if (n > 0)
        (void)uv_try_write(asker, &answer, 1);
    if (n != 0)
        uv_close((uv_handle_t *)asker, ready_on_closed);
}

static void ready_on_connection(uv_stream_t *server, int status)
{
    uv_pipe_t *asker;

    if (status < 0)
        return;
    asker = nm_alloc(sizeof *asker);
    uv_pipe_init(server->loop, asker, 0);
    uv_unref((uv_handle_t *)asker);
    if (uv_accept(server, (uv_stream_t *)asker) < 0 ||
        uv_read_start((uv_stream_t *)asker, ready_get_buffer, ready_on_request) < 0)
        uv_close((uv_handle_t *)asker, ready_on_closed);
}

/* Listens on the readiness socket, to which the client connects to learn whether the
 * other tasks can start. Binds a relative name, because the path of a socket can have
 * only 107 bytes. */
static int ready_open(struct proxy *proxy, struct nm_error *reterr)
{
    _cleanup_free_ char *folder = nm_strdup(nm_s(proxy->config->ready_socket));
    _cleanup_free_ char *path = nm_strdup(folder);
    const char *name = basename(path);
    int r = chdir(dirname(folder)) < 0 ? -errno : 0;

    uv_pipe_init(&proxy->loop, &proxy->ready, 0);
    uv_unref((uv_handle_t *)&proxy->ready);
    if (r == 0) {
        /* Use umask(), not chmod(): other tasks can write to the folder, so chmod() could
         * follow a symbolic link that they have created. */
        mode_t mask = umask(0111);

        (void)unlink(name); /* left by an earlier run */
        r = uv_pipe_bind(&proxy->ready, name);
        umask(mask);
    }
    if (r == 0)
        r = uv_listen((uv_stream_t *)&proxy->ready, SOMAXCONN, ready_on_connection);
    return r < 0 ? nm_fail(reterr, r, "cannot listen on %s: %s",
                           nm_s(proxy->config->ready_socket), uv_strerror(r))
                 : 0;
}

/* ---- start and end ----------------------------------------------------------------- */
/* Begins the shutdown. Afterward only open connections keep the loop running, so the loop
 * exits when the last connection closes. */
static void proxy_on_signal(uv_signal_t *signal, int number)
{
    struct proxy *proxy = signal->data;

    (void)number;
    log_info(PROXY_LOG,
             "the proxy is shutting down: it exits when its open connections are closed",
             NULL);
    proxy->is_draining = true;
    proxy_close_listeners(proxy);
    for (size_t i = 0; i < NM_COUNT(proxy->signals); i++)
        uv_unref((uv_handle_t *)&proxy->signals[i]);
}

static int proxy_start(struct proxy *proxy, struct nm_error *reterr)
{
    static const int stops[] = { SIGINT, SIGTERM };
    _cleanup_free_ char *folder = nm_strdup(proxy->path);
    int r;

    for (size_t i = 0; i < NM_COUNT(stops); i++) {
        uv_signal_init(&proxy->loop, &proxy->signals[i]);
        proxy->signals[i].data = proxy;
        uv_signal_start(&proxy->signals[i], proxy_on_signal, stops[i]);
    }
    /* Start the watch before reading the file for the first time, so that no change is
     * missed. */
    uv_fs_event_init(&proxy->loop, &proxy->folder);
    uv_unref((uv_handle_t *)&proxy->folder);
    r = uv_fs_event_start(&proxy->folder, proxy_on_folder_change, dirname(folder), 0);
    if (r < 0) {
        uv_timer_init(&proxy->loop, &proxy->poll);
        uv_unref((uv_handle_t *)&proxy->poll);
        uv_timer_start(&proxy->poll, proxy_poll_file, FILE_POLL_MS, FILE_POLL_MS);
    }
    r = proxy_load(proxy, reterr);
    return r < 0 ? r : ready_open(proxy, reterr);
}

static void handle_close(uv_handle_t *handle, void *arg)
{
    struct proxy *proxy = arg;
    bool is_asker =
        handle->type == UV_NAMED_PIPE && handle != (uv_handle_t *)&proxy->ready;

    if (!uv_is_closing(handle))
        uv_close(handle, is_asker ? ready_on_closed : NULL);
}

int proxy_run(const char *config_path, struct nm_error *reterr)
{
    struct proxy proxy = { .path = config_path };
    struct rlimit files;
    int r;

    if (config_path[0] != '/')
        return nm_fail(reterr, -EINVAL,
                       "the path of the configuration file must be absolute");
    if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
        files.rlim_cur = files.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &files);
    }
    nm_list_init(&proxy.listeners);
    nm_list_init(&proxy.connections);
    nm_list_init(&proxy.strangers);
    r = uv_loop_init(&proxy.loop);
    if (r < 0)
        return nm_fail(reterr, r, "cannot create the event loop: %s", uv_strerror(r));
    r = proxy_start(&proxy, reterr);
    if (r == 0) {
        log_info(PROXY_LOG, "the proxy is ready", NULL);
        uv_run(&proxy.loop, UV_RUN_DEFAULT);
    }
    proxy.is_draining = true;
    proxy_close_listeners(&proxy);
    uv_run(&proxy.loop, UV_RUN_NOWAIT); /* listeners close their own handles */
    uv_walk(&proxy.loop, handle_close, &proxy);
    uv_run(&proxy.loop, UV_RUN_DEFAULT);
    uv_loop_close(&proxy.loop);
    SSL_CTX_free(proxy.tls);
    nm_unref(proxy.config);
    return r;
}
