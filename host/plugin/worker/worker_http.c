/* SPDX-License-Identifier: Apache-2.0 */
/* Performs HTTP requests for plugins, with one libcurl handle for each request, on the
 * calling thread. */
#include <curl/curl.h>
#include <fcntl.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/curl.h"
#include "base/text/url.h"
#include "nomad/http.h"
#include "plugin/worker/http_guard.h"
#include "plugin/worker/relay.h"
#include "plugin/worker/worker.h"

#define MAX_DEFAULT (16u << 20)

struct http_call {
    const struct nomad_http_request *rq;
    struct nomad_http_response *rs;
    CURL *h;
    struct curl_slist *to; /* CURLOPT_CONNECT_TO; must live as long as `h` */
    struct nm_arena *a;    /* arena of the response */
    struct nm_buf body;
    size_t max;
    int64_t progress_at; /* monotonic time of the last progress, for the idle timeout */
    curl_off_t received;
    /* negative error code with which code in this file aborted the transfer, or 0 */
    int stop;
    struct http_guard guard;
};

/* Memory of a response: its arena and its body. */
struct response_memory {
    struct nm_arena *a;
    char *body;
    size_t wipe; /* bytes of the body to wipe before it is freed */
};

static int http_get_status(struct http_call *c)
{
    long code = 0;

    curl_easy_getinfo(c->h, CURLINFO_RESPONSE_CODE, &code);
    return (int)code;
}

static size_t http_on_header(char *p, size_t size, size_t n, void *arg)
{
    struct http_call *c = arg;
    size_t len = size * n, name;
    char *key, *val;

    /* a new response; the previous one was 1xx */
    if (len >= 5 && !memcmp(p, "HTTP/", 5)) {
        c->rs->headers = (nomad_map){ 0 };
        return len;
    }
    for (name = 0; name < len && p[name] != ':'; name++)
        ;
    if (name == len)
        return len;
    key = nm_arena_strn(c->a, p, name);
    for (char *k = key; *k; k++)
        *k = (char)(*k >= 'A' && *k <= 'Z' ? *k + 32 : *k);
    for (val = p + name + 1; val < p + len && (*val == ' ' || *val == '\t'); val++)
        ;
    while (p + len > val && strchr("\r\n \t", p[len - 1]))
        len--;
    val = nm_arena_strn(c->a, val, (size_t)(p + len - val));
    nm_map_set(c->a, &c->rs->headers, key, val);
    if (c->rq->follow && nm_streq(key, "location") && http_get_status(c) / 100 == 3 &&
        http_guard_check_redirect(&c->guard, c->h, val) < 0)
        return 0;
    return size * n;
}

static size_t http_on_body(char *p, size_t size, size_t n, void *arg)
{
    struct http_call *c = arg;
    size_t len = size * n;

    c->rs->status = http_get_status(c);
    if (c->rq->write && (!c->rq->body_on_ok || c->rs->status / 100 == 2)) {
        if (c->rq->write(c->rq->ref, p, len) == 0)
            return len;
        c->stop = -ECANCELED;
        return 0;
    }
    if (c->body.n + len > c->max) {
        c->stop = -EFBIG;
        return 0;
    }
    nm_buf_put(&c->body, p, len);
    return len;
}

static size_t http_on_send(char *p, size_t size, size_t n, void *arg)
{
    struct http_call *c = arg;
    int64_t k = c->rq->read(c->rq->ref, p, size * n);

    if (k >= 0)
        return (size_t)k;
    c->stop = -ECANCELED;
    return CURL_READFUNC_ABORT;
}

static int http_on_progress(void *arg, curl_off_t dltotal, curl_off_t dlnow,
                            curl_off_t ultotal, curl_off_t ulnow)
{
    struct http_call *c = arg;
    int64_t now = nm_mono_ns();

    (void)dltotal;
    (void)ultotal;
    if (dlnow + ulnow != c->received || !c->progress_at) {
        c->received = dlnow + ulnow;
        c->progress_at = now;
    }
    if (NOMAD_KNOWS(c->rq, poll) && c->rq->poll && c->rq->poll(c->rq->ref) != 0) {
        c->stop = -ECANCELED;
        return 1;
    }
    if (c->rq->idle_timeout.ns <= 0 || now - c->progress_at < c->rq->idle_timeout.ns)
        return 0;
    c->stop = -ETIMEDOUT;
    return 1;
}

static long timeout_to_ms(int64_t ns, int64_t dflt)
{
    return (long)((ns > 0 ? ns : dflt) / NM_MILLISECOND +
                  (ns > 0 && ns < NM_MILLISECOND));
}

/* Verifies the certificate against server_name, but still connects to the host of the
 * URL. */
static void http_set_server_name(struct http_call *c, struct curl_slist **headers)
{
    CURLU *u = curl_url();
    char *host = NULL, *port = NULL, *url = NULL;

    if (u && !curl_url_set(u, CURLUPART_URL, c->rq->url, 0) &&
        !curl_url_get(u, CURLUPART_HOST, &host, 0) &&
        !curl_url_get(u, CURLUPART_PORT, &port, CURLU_DEFAULT_PORT) &&
        !curl_url_set(u, CURLUPART_HOST, c->rq->server_name, 0) &&
        !curl_url_get(u, CURLUPART_URL, &url, 0)) {
        _cleanup_free_ char *to = nm_asprintf("::%s:%s", host, port),
                            *line = nm_asprintf("Host: %s:%s", host, port);
        c->to = curl_slist_append(c->to, to);
        *headers = curl_slist_append(*headers, line);
        curl_easy_setopt(c->h, CURLOPT_CONNECT_TO, c->to);
        curl_easy_setopt(c->h, CURLOPT_URL, url);
    }
    curl_free(host);
    curl_free(port);
    curl_free(url);
    curl_url_cleanup(u);
}

static void http_set_connection(struct http_call *c)
{
    const struct nomad_http_request *rq = c->rq;

    curl_easy_setopt(c->h, CURLOPT_URL, rq->url);
    nm_curl_allow_http(c->h);
    curl_easy_setopt(c->h, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(c->h, CURLOPT_CONNECTTIMEOUT_MS,
                     timeout_to_ms(rq->connect_timeout.ns, 10 * NM_SECOND));
    if (rq->unix_socket) {
        curl_easy_setopt(c->h, CURLOPT_UNIX_SOCKET_PATH, rq->unix_socket);
        curl_easy_setopt(c->h, CURLOPT_PROXY, "");
    }
    if (rq->direct)
        curl_easy_setopt(c->h, CURLOPT_PROXY, "");
    if (rq->timeout.ns > 0)
        curl_easy_setopt(c->h, CURLOPT_TIMEOUT_MS, timeout_to_ms(rq->timeout.ns, 0));
    if (rq->insecure) {
        curl_easy_setopt(c->h, CURLOPT_SSL_VERIFYPEER, 0L);
        curl_easy_setopt(c->h, CURLOPT_SSL_VERIFYHOST, 0L);
    }
    nm_curl_set_authorities(c->h, rq->ca_file, rq->ca_path);
    if (rq->cert_file)
        curl_easy_setopt(c->h, CURLOPT_SSLCERT, rq->cert_file);
    if (rq->key_file)
        curl_easy_setopt(c->h, CURLOPT_SSLKEY, rq->key_file);
}

static void http_set_body(struct http_call *c, struct curl_slist **headers)
{
    const struct nomad_http_request *rq = c->rq;
    bool typed = false;

    for (uint32_t i = 0; i < rq->headers.n; i++) {
        char *line = nm_asprintf("%s: %s", rq->headers.k[i], rq->headers.v[i]);
        *headers = curl_slist_append(*headers, line);
        typed = typed || nm_strcaseeq(rq->headers.k[i], "Content-Type");
        free(line);
    }
    *headers = curl_slist_append(*headers, "Expect:");
    if (rq->read) {
        curl_easy_setopt(c->h, CURLOPT_UPLOAD, 1L);
        curl_easy_setopt(c->h, CURLOPT_READFUNCTION, http_on_send);
        curl_easy_setopt(c->h, CURLOPT_READDATA, c);
    } else if (rq->body_n || !strcmp(rq->method, "POST") || !strcmp(rq->method, "PUT")) {
        curl_easy_setopt(c->h, CURLOPT_POST, 1L);
        curl_easy_setopt(c->h, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)rq->body_n);
        curl_easy_setopt(c->h, CURLOPT_POSTFIELDS, rq->body ? rq->body : "");
        if (!typed) /* otherwise curl would send the Content-Type of a form */
            *headers = curl_slist_append(*headers, "Content-Type:");
    }
    if (!strcmp(rq->method, "HEAD"))
        curl_easy_setopt(c->h, CURLOPT_NOBODY, 1L);
    else if (strcmp(rq->method, "GET") != 0 || rq->read || rq->body_n)
        curl_easy_setopt(c->h, CURLOPT_CUSTOMREQUEST, rq->method);
    curl_easy_setopt(c->h, CURLOPT_HTTPHEADER, *headers);
}

static void http_set_response_options(struct http_call *c)
{
    /* some servers reject requests without a User-Agent */
    curl_easy_setopt(c->h, CURLOPT_USERAGENT, "nomad/" NM_COMPAT_VERSION);
    curl_easy_setopt(c->h, CURLOPT_HEADERFUNCTION, http_on_header);
    curl_easy_setopt(c->h, CURLOPT_HEADERDATA, c);
    curl_easy_setopt(c->h, CURLOPT_WRITEFUNCTION, http_on_body);
    curl_easy_setopt(c->h, CURLOPT_WRITEDATA, c);
    curl_easy_setopt(c->h, CURLOPT_NOPROGRESS, 0L);
    curl_easy_setopt(c->h, CURLOPT_XFERINFOFUNCTION, http_on_progress);
    curl_easy_setopt(c->h, CURLOPT_XFERINFODATA, c);
    if (c->rq->follow) {
        curl_easy_setopt(c->h, CURLOPT_FOLLOWLOCATION, 1L);
        curl_easy_setopt(c->h, CURLOPT_MAXREDIRS, 10L);
    }
    if (c->rq->username) {
        curl_easy_setopt(c->h, CURLOPT_USERNAME, c->rq->username);
        curl_easy_setopt(c->h, CURLOPT_PASSWORD, nm_s(c->rq->password));
    }
}

/* Returns the error code for a failed connection attempt. -EACCES means that the program
 * behind a unix socket runs, but the caller has no permission to connect. */
static int http_get_connect_error(const struct http_call *c)
{
    long code = 0;

    curl_easy_getinfo(c->h, CURLINFO_OS_ERRNO, &code);
    return c->rq->unix_socket && code == EACCES ? -EACCES : -ECONNREFUSED;
}

/* Sets the error text of the plugin call from curl's error, and returns the matching
 * error code. */
static int http_fail(struct http_call *c, CURLcode r, const char *text)
{
    const char *where = c->rq->unix_socket ? c->rq->unix_socket : c->rq->url;
    char what[700];
    int code;

    if (c->guard.refusal.code && !c->stop &&
        (r == CURLE_COULDNT_CONNECT || r == CURLE_WRITE_ERROR))
        return reason_set(c->guard.refusal.code, c->guard.refusal.what);
    if (c->stop == -EFBIG) {
        snprintf(what, sizeof what, "the response of %s is larger than %zu bytes", where,
                 c->max);
        return reason_set(c->stop, what);
    }
    if (c->stop == -ETIMEDOUT)
        text = "timed out while waiting for data";
    else if (c->stop)
        text = "given up";
    else if (nm_empty(text))
        text = curl_easy_strerror(r);
    code = c->stop                           ? c->stop
           : r == CURLE_OPERATION_TIMEDOUT   ? -ETIMEDOUT
           : r == CURLE_COULDNT_CONNECT      ? http_get_connect_error(c)
           : r == CURLE_COULDNT_RESOLVE_HOST ? -EHOSTUNREACH
                                             : -EIO;
    snprintf(what, sizeof what, "%s: %s", where, text);
    return reason_set(code, what);
}

static int http_perform(struct http_call *c)
{
    struct curl_slist *headers = NULL;
    char text[CURL_ERROR_SIZE] = "";
    CURLcode r;
    int code;

    curl_easy_setopt(c->h, CURLOPT_ERRORBUFFER, text);
    http_set_connection(c);
    if (!nm_empty(c->rq->server_name))
        http_set_server_name(c, &headers);
    http_set_body(c, &headers);
    http_set_response_options(c);
    r = curl_easy_perform(c->h);
    code = r == CURLE_OK ? 0 : http_fail(c, r, text);
    c->rs->status = http_get_status(c);
    curl_slist_free_all(headers);
    return code;
}

/* ---- upgrade: curl connects, this file sends the request, the caller gets the socket */
static void upgrade_write_request(struct http_call *c, struct nm_buf *b)
{
    const struct nomad_http_request *rq = c->rq;
    const char *host = strstr(rq->url, "://"), *path;
    bool has_host = false, has_upgrade = false;

    host = host ? host + 3 : rq->url;
    path = strchr(host, '/');
    nm_buf_printf(b, "%s %s HTTP/1.1\r\n", rq->method, path ? path : "/");
    for (uint32_t i = 0; i < rq->headers.n; i++) {
        has_host = has_host || nm_strcaseeq(rq->headers.k[i], "Host");
        has_upgrade = has_upgrade || nm_strcaseeq(rq->headers.k[i], "Upgrade");
        nm_buf_printf(b, "%s: %s\r\n", rq->headers.k[i], rq->headers.v[i]);
    }
    if (!has_host)
        nm_buf_printf(b, "Host: %.*s\r\n",
                      (int)(path ? path - host : (ptrdiff_t)strlen(host)), host);
    nm_buf_printf(b, "Connection: Upgrade\r\n%sContent-Length: %zu\r\n\r\n",
                  has_upgrade ? "" : "Upgrade: tcp\r\n", rq->body_n);
    nm_buf_put(b, rq->body, rq->body_n);
}

/* Waits for the socket until the deadline. Returns 0 or -ETIMEDOUT. */
static int socket_wait(int fd, short events, int64_t until)
{
    for (;;) {
        struct pollfd p = { fd, events, 0 };
        int64_t remaining = until - nm_mono_ns();
        int r =
            poll(&p, 1,
                 remaining > 0 ? (int)NM_MIN(remaining / NM_MILLISECOND + 1, 60000) : 0);
        if (r > 0)
            return 0;
        if ((r < 0 && errno != EINTR) || remaining <= 0)
            return -ETIMEDOUT;
    }
}

static int upgrade_send(struct http_call *c, int fd, const struct nm_buf *b,
                        int64_t until)
{
    for (size_t done = 0; done < b->n;) {
        size_t k = 0;
        CURLcode r = curl_easy_send(c->h, b->p + done, b->n - done, &k);
        if (r != CURLE_OK && r != CURLE_AGAIN)
            return -EPIPE;
        if (r == CURLE_AGAIN && socket_wait(fd, POLLOUT, until) < 0)
            return -ETIMEDOUT;
        done += k;
    }
    return 0;
}

/* Reads once. Returns the number of bytes, 0 at the end, or -errno. */
static int64_t upgrade_receive(struct http_call *c, int fd, struct nm_buf *b,
                               int64_t until)
{
    for (;;) {
        size_t k = 0;
        CURLcode r;
        nm_buf_reserve(b, 4096);
        r = curl_easy_recv(c->h, b->p + b->n, 4096, &k);
        b->n += k;
        if (r != CURLE_AGAIN)
            return r == CURLE_OK ? (int64_t)k : -ECONNRESET;
        if (socket_wait(fd, POLLIN, until) < 0)
            return -ETIMEDOUT;
    }
}

static int upgrade_read_head(struct http_call *c, struct nm_buf *in, int fd,
                             int64_t until)
{
    const char *end;
    int status;

again:
    while (!(end = in->n ? memmem(in->p, in->n, "\r\n\r\n", 4) : NULL)) {
        int64_t k =
            in->n > NM_HTTP_HEADERS_MAX ? -EMSGSIZE : upgrade_receive(c, fd, in, until);
        if (k <= 0)
            return k < 0 ? (int)k : -EPIPE;
    }
    if (sscanf(nm_buf_cstr(in), "HTTP/1.%*1[01] %3d", &status) != 1)
        return -EPROTO;
    end = (const char *)memmem(in->p, in->n, "\r\n\r\n", 4) + 4;
    for (char *line = (char *)in->p; line < end - 2;) {
        char *nl = strstr(line, "\r\n");
        http_on_header(line, 1, (size_t)(nl - line), c);
        line = nl + 2;
    }
    nm_buf_drop(in, (size_t)(end - (const char *)in->p));
    if (status / 100 == 1 && status != 101)
        goto again; /* 1xx: another status line and headers follow */
    c->rs->status = status;
    return 0;
}

/* Stores the upgraded socket in the response. For TLS, the caller gets an unencrypted
 * socket, and a relay (relay.h) takes over the TLS connection. */
static int upgrade_return_socket(struct http_call *c, int fd, bool has_tls)
{
    if (!has_tls) {
        c->rs->fd = fcntl(fd, F_DUPFD_CLOEXEC, 3);
        fcntl(c->rs->fd, F_SETFL, fcntl(c->rs->fd, F_GETFL) & ~O_NONBLOCK);
        return c->rs->fd < 0 ? -errno : 0;
    }
    c->rs->fd = relay_start(c->h, fd, c->to);
    if (c->rs->fd < 0)
        return c->rs->fd;
    c->h = NULL;
    c->to = NULL;
    return 0;
}

static int upgrade_exchange(struct http_call *c, int fd, int64_t until)
{
    struct nm_buf b = { 0 };
    int64_t k = 1;
    const char *length;
    int64_t expected = -1;
    int r;

    upgrade_write_request(c, &b);
    r = upgrade_send(c, fd, &b, until);
    nm_buf_clear(&b);
    if (r == 0)
        r = upgrade_read_head(c, &b, fd, until);
    if (r == 0 && (c->rs->status == 101 || c->rs->status == 200)) {
        r = upgrade_return_socket(c, fd, nm_has_prefix(c->rq->url, "https:"));
    } else if (r == 0) {
        length = nm_map_value(&c->rs->headers, "content-length");
        if (length)
            nm_parse_i64(length, &expected);
        while (k > 0 && b.n < c->max && (expected < 0 || (int64_t)b.n < expected))
            k = upgrade_receive(c, fd, &b, until);
    }
    nm_buf_put(&c->body, b.p, b.n);
    nm_buf_done(&b);
    return r;
}

static int upgrade_perform(struct http_call *c)
{
    curl_socket_t fd = CURL_SOCKET_BAD;
    struct curl_slist *headers = NULL;
    char text[CURL_ERROR_SIZE] = "";
    CURLcode r;
    int code;

    curl_easy_setopt(c->h, CURLOPT_ERRORBUFFER, text);
    http_set_connection(c);
    if (!nm_empty(c->rq->server_name))
        http_set_server_name(c, &headers);
    curl_slist_free_all(headers); /* upgrade_write_request() writes the host of the URL */
    /* the timeout applies only to the status line and headers, see below */
    curl_easy_setopt(c->h, CURLOPT_TIMEOUT_MS, 0L);
    /* HTTP/2 has no upgrade */
    curl_easy_setopt(c->h, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    curl_easy_setopt(c->h, CURLOPT_CONNECT_ONLY, 1L);
    r = curl_easy_perform(c->h);
    curl_easy_setopt(c->h, CURLOPT_ERRORBUFFER, NULL); /* a relay can outlive `text` */
    if (r == CURLE_OK)
        r = curl_easy_getinfo(c->h, CURLINFO_ACTIVESOCKET, &fd);
    if (r != CURLE_OK)
        return http_fail(c, r, text);
    code = upgrade_exchange(
        c, fd,
        nm_mono_ns() + (c->rq->timeout.ns > 0 ? c->rq->timeout.ns : 60 * NM_SECOND));
    if (code < 0) {
        snprintf(text, sizeof text, "%s: %s",
                 c->rq->unix_socket ? c->rq->unix_socket : c->rq->url, strerror(-code));
        reason_set(code, text);
    }
    return code;
}

/* Connects to the host of the URL, if necessary through a tunnel of the proxy. */
static int connection_open(struct http_call *c)
{
    const char *proxy = c->rq->direct ? NULL : http_proxy_find(c->rq->url);
    _cleanup_free_ char *url = nm_asprintf("http%s", nm_s(strchr(c->rq->url, ':')));
    curl_socket_t fd = CURL_SOCKET_BAD;
    char text[CURL_ERROR_SIZE] = "";
    CURLcode result;

    http_set_connection(c);
    curl_easy_setopt(c->h, CURLOPT_ERRORBUFFER, text);
    curl_easy_setopt(c->h, CURLOPT_URL, url);
    curl_easy_setopt(c->h, CURLOPT_PROXY, nm_s(proxy));
    curl_easy_setopt(c->h, CURLOPT_HTTPPROXYTUNNEL, 1L);
    curl_easy_setopt(c->h, CURLOPT_CONNECT_ONLY, 1L);
    result = curl_easy_perform(c->h);
    curl_easy_setopt(c->h, CURLOPT_ERRORBUFFER, NULL); /* a relay can outlive `text` */
    if (result == CURLE_OK)
        result = curl_easy_getinfo(c->h, CURLINFO_ACTIVESOCKET, &fd);
    if (result != CURLE_OK)
        return http_fail(c, result, text);
    return upgrade_return_socket(c, fd, nm_has_prefix(nm_s(proxy), "https:"));
}

/* ---- the service ------------------------------------------------------------------- */

/* Rejects a request line or header that a server would read as several lines. A plugin
 * may have inserted text from a job specification, and the request contains the plugin's
 * credentials. */
static int http_check_request(const struct nomad_http_request *rq)
{
    if (!rq->url)
        return reason_set(-EINVAL, "a request needs a URL");
    if (!nm_http_is_target(rq->url))
        return reason_set(-EINVAL, "the URL contains a space or a control character");
    if (!nm_http_is_token(rq->method))
        return reason_set(-EINVAL, "the HTTP method contains an invalid character");
    for (uint32_t i = 0; i < rq->headers.n; i++)
        if (!nm_http_is_token(rq->headers.k[i]) ||
            !nm_http_is_value(nm_s(rq->headers.v[i])))
            return reason_set(
                -EINVAL, "the name or value of a header contains a control character");
    return 0;
}

static pthread_once_t curl_once = PTHREAD_ONCE_INIT;

static void curl_init_once(void)
{
    curl_global_init(CURL_GLOBAL_DEFAULT);
}

void service_http_free(struct nomad_http_response *rs)
{
    struct response_memory *held = rs->impl;

    if (!held)
        return;
    nm_arena_unref(held->a);
    if (held->wipe)
        explicit_bzero(held->body, held->wipe);
    free(held->body);
    free(held);
    rs->impl = NULL;
    rs->body = NULL;
    rs->body_n = 0;
    rs->headers = (nomad_map){ 0 };
}

/* Limits the timeout to the deadline of the current call. The agent restarts a plugin
 * that answers too late, and a slow HTTP server must not cause a restart. Returns false
 * if no time is left. */
static bool http_limit_timeout(struct nomad_http_request *rq)
{
    int64_t remaining = thread_get_deadline() - nm_mono_ns();

    if (!thread_get_deadline())
        return true;
    if (rq->timeout.ns <= 0 || rq->timeout.ns > remaining)
        rq->timeout.ns = remaining;
    return remaining > 0;
}

/* Returns the exceptions for a request whose destination a job can have chosen, or NULL
 * for other requests. */
static const char *http_get_allowed_networks(const void *ref,
                                             const struct nomad_http_request *rq)
{
    const struct nomad_instance *instance = ref; /* a task also begins with `ref` */
    const struct worker *worker;

    if ((rq->flags & NOMAD_HTTP_FIXED_URL) || rq->unix_socket ||
        instance->ref != NOMAD_REF_INSTANCE)
        return NULL;
    worker = worker_of_instance(instance);
    return worker->plugin.kind == NOMAD_FETCH ? nm_s(worker->allowed_networks) : NULL;
}

static int http_run(struct http_call *c)
{
    if (http_guard_start(&c->guard, c->h, c->rq->url, c->rq->direct) < 0)
        return reason_set(c->guard.refusal.code, c->guard.refusal.what);
    if (c->rq->flags & NOMAD_HTTP_CONNECT_ONLY)
        return connection_open(c);
    return c->rq->upgrade ? upgrade_perform(c) : http_perform(c);
}

int service_http(const void *ref, const struct nomad_http_request *given,
                 struct nomad_http_response *rs)
{
    struct nomad_http_request rq = { 0 };
    struct response_memory *held = nm_alloc(sizeof *held);
    struct http_call c = { .rq = &rq, .rs = rs };
    int r;

    pthread_once(&curl_once, curl_init_once);
    memcpy(&rq, given, NM_MIN(given->size, sizeof rq));
    if (!rq.method)
        rq.method = "GET";
    held->a = c.a = nm_arena_new();
    rs->impl = held;
    rs->fd = -1;
    rs->status = 0;
    rs->headers = (nomad_map){ 0 };
    c.max = rq.max ? rq.max : MAX_DEFAULT;
    c.guard.allowed = http_get_allowed_networks(ref, &rq);
    c.h = curl_easy_init();
    r = c.h ? http_check_request(&rq) : reason_set(-ENOMEM, "out of memory");
    if (r == 0 && !http_limit_timeout(&rq))
        r = reason_set(
            -ETIMEDOUT,
            "timed out: earlier attempts used up the time limit of the request");
    else if (r == 0)
        r = http_run(&c);
    if (c.h)
        curl_easy_cleanup(c.h);
    curl_slist_free_all(c.to);
    held->wipe = rq.secret ? c.body.n : 0;
    rs->body_n = c.body.n;
    rs->body = held->body = nm_buf_steal(&c.body);
    if (r < 0) {
        if (rs->fd >= 0)
            close(rs->fd);
        rs->fd = -1;
        service_http_free(rs);
    }
    return r;
}
