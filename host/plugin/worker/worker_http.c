/* SPDX-License-Identifier: Apache-2.0 */
/* Performs HTTP requests for plugins, with one libcurl handle for each request, on the
 * calling thread. */
#include <ctype.h>
#include <curl/curl.h>
#include <fcntl.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/crypto/untrusted.h"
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
    CURL *curl;
    struct curl_slist *to;  /* CURLOPT_CONNECT_TO; must live as long as `curl` */
    struct nm_arena *arena; /* arena of the response */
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
    struct nm_arena *arena;
    char *body;
    size_t wipe; /* bytes of the body to wipe before it is freed */
};

static int http_get_status(struct http_call *call)
{
    long code = 0;

    curl_easy_getinfo(call->curl, CURLINFO_RESPONSE_CODE, &code);
    return (int)code;
}

/* Judges a redirect before libcurl follows it. Returns 0, or the code of the refusal. */
static int http_check_redirect(struct http_call *call, const char *location)
{
    /* libcurl repeats headers such as PRIVATE-TOKEN at each address. */
    if (call->rq->headers.n && !strncasecmp(call->rq->url, "https:", strlen("https:")) &&
        !strncasecmp(location, "http:", strlen("http:")))
        return nm_fail(&call->guard.refusal, -EPERM,
                       "the server redirects from https to http, which would expose the "
                       "headers of the request: remove them, or use another address");
    return http_guard_check_redirect(&call->guard, call->curl, location);
}

static size_t http_on_header(char *p, size_t size, size_t n, void *arg)
{
    struct http_call *call = arg;
    size_t len = size * n, name;
    char *key, *val;

    /* a new response; the previous one was 1xx */
    if (len >= 5 && !memcmp(p, "HTTP/", 5)) {
        call->rs->headers = (nomad_map){ 0 };
        return len;
    }
    for (name = 0; name < len && p[name] != ':'; name++)
        ;
    if (name == len)
        return len;
    key = nm_arena_strn(call->arena, p, name);
    for (char *k = key; *k; k++)
        *k = (char)(*k >= 'A' && *k <= 'Z' ? *k + 32 : *k);
    for (val = p + name + 1; val < p + len && isspace((uint8_t)*val);
         val++) /* as libcurl does */
        ;
    while (p + len > val && strchr("\r\n \t", p[len - 1]))
        len--;
    val = nm_arena_strn(call->arena, val, (size_t)(p + len - val));
    nm_map_set(call->arena, &call->rs->headers, key, val);
    if (call->rq->follow && nm_streq(key, "location") &&
        http_get_status(call) / 100 == 3 && http_check_redirect(call, val) < 0)
        return 0;
    return size * n;
}

static size_t http_on_body(char *p, size_t size, size_t n, void *arg)
{
    struct http_call *call = arg;
    size_t len = size * n;

    call->rs->status = http_get_status(call);
    if (call->rq->write && (!call->rq->body_on_ok || call->rs->status / 100 == 2)) {
        if (call->rq->write(call->rq->ref, p, len) == 0)
            return len;
        call->stop = -ECANCELED;
        return 0;
    }
    if (call->body.n + len > call->max) {
        call->stop = -EFBIG;
        return 0;
    }
    nm_buf_put(&call->body, p, len);
    return len;
}

static size_t http_on_send(char *p, size_t size, size_t n, void *arg)
{
    struct http_call *call = arg;
    int64_t k = call->rq->read(call->rq->ref, p, size * n);

    if (k >= 0)
        return (size_t)k;
    call->stop = -ECANCELED;
    return CURL_READFUNC_ABORT;
}

static int http_on_progress(void *arg, curl_off_t dltotal, curl_off_t dlnow,
                            curl_off_t ultotal, curl_off_t ulnow)
{
    struct http_call *call = arg;
    int64_t now = nm_mono_ns();

    (void)dltotal;
    (void)ultotal;
    if (dlnow + ulnow != call->received || !call->progress_at) {
        call->received = dlnow + ulnow;
        call->progress_at = now;
    }
    if (NOMAD_KNOWS(call->rq, poll) && call->rq->poll &&
        call->rq->poll(call->rq->ref) != 0) {
        call->stop = -ECANCELED;
        return 1;
    }
    if (call->rq->idle_timeout.ns <= 0 ||
        now - call->progress_at < call->rq->idle_timeout.ns)
        return 0;
    call->stop = -ETIMEDOUT;
    return 1;
}

static long timeout_to_ms(int64_t ns, int64_t dflt)
{
    return (long)((ns > 0 ? ns : dflt) / NM_MILLISECOND +
                  (ns > 0 && ns < NM_MILLISECOND));
}

/* Verifies the certificate against server_name, but still connects to the host of the
 * URL. */
static void http_set_server_name(struct http_call *call, struct curl_slist **headers)
{
    CURLU *u = curl_url();
    char *host = NULL, *port = NULL, *url = NULL;

    if (u && !curl_url_set(u, CURLUPART_URL, call->rq->url, 0) &&
        !curl_url_get(u, CURLUPART_HOST, &host, 0) &&
        !curl_url_get(u, CURLUPART_PORT, &port, CURLU_DEFAULT_PORT) &&
        !curl_url_set(u, CURLUPART_HOST, call->rq->server_name, 0) &&
        !curl_url_get(u, CURLUPART_URL, &url, 0)) {
        _cleanup_free_ char *to = nm_asprintf("::%s:%s", host, port),
                            *line = nm_asprintf("Host: %s:%s", host, port);
        call->to = curl_slist_append(call->to, to);
        *headers = curl_slist_append(*headers, line);
        curl_easy_setopt(call->curl, CURLOPT_CONNECT_TO, call->to);
        curl_easy_setopt(call->curl, CURLOPT_URL, url);
    }
    curl_free(host);
    curl_free(port);
    curl_free(url);
    curl_url_cleanup(u);
}

static CURLcode http_limit_peer(CURL *curl, void *context, void *arg)
{
    (void)curl;
    (void)arg;
    nm_tls_limit_peers(context);
    return CURLE_OK;
}

static void http_set_connection(struct http_call *call)
{
    const struct nomad_http_request *rq = call->rq;

    curl_easy_setopt(call->curl, CURLOPT_URL, rq->url);
    nm_curl_allow_http(call->curl);
    curl_easy_setopt(call->curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(call->curl, CURLOPT_CONNECTTIMEOUT_MS,
                     timeout_to_ms(rq->connect_timeout.ns, 10 * NM_SECOND));
    if (rq->unix_socket) {
        curl_easy_setopt(call->curl, CURLOPT_UNIX_SOCKET_PATH, rq->unix_socket);
        curl_easy_setopt(call->curl, CURLOPT_PROXY, "");
    }
    if (rq->direct)
        curl_easy_setopt(call->curl, CURLOPT_PROXY, "");
    if (rq->timeout.ns > 0)
        curl_easy_setopt(call->curl, CURLOPT_TIMEOUT_MS,
                         timeout_to_ms(rq->timeout.ns, 0));
    if (rq->insecure) {
        curl_easy_setopt(call->curl, CURLOPT_SSL_VERIFYPEER, 0L);
        curl_easy_setopt(call->curl, CURLOPT_SSL_VERIFYHOST, 0L);
    }
    if (call->guard.allowed) /* A job can have chosen the server. */
        curl_easy_setopt(call->curl, CURLOPT_SSL_CTX_FUNCTION, http_limit_peer);
    nm_curl_set_authorities(call->curl, rq->ca_file, rq->ca_path);
    if (rq->cert_file)
        curl_easy_setopt(call->curl, CURLOPT_SSLCERT, rq->cert_file);
    if (rq->key_file)
        curl_easy_setopt(call->curl, CURLOPT_SSLKEY, rq->key_file);
}

/* Returns true if a header announces a body that the request lacks. A job chooses the
 * headers of a download, and a proxy could take the next request as this body. */
static bool header_announces_missing_body(const struct nomad_http_request *request,
                                          const char *name)
{
    return nm_streq(request->method, "GET") && !request->read && !request->body_n &&
           (nm_strcaseeq(name, "Content-Length") ||
            nm_strcaseeq(name, "Transfer-Encoding"));
}

static void http_set_body(struct http_call *call, struct curl_slist **headers)
{
    const struct nomad_http_request *rq = call->rq;
    bool typed = false;

    for (uint32_t i = 0; i < rq->headers.n; i++) {
        char *line = nm_asprintf("%s: %s", rq->headers.k[i], rq->headers.v[i]);

        if (!header_announces_missing_body(rq, rq->headers.k[i]))
            *headers = curl_slist_append(*headers, line);
        typed = typed || nm_strcaseeq(rq->headers.k[i], "Content-Type");
        free(line);
    }
    *headers = curl_slist_append(*headers, "Expect:");
    if (rq->read) {
        curl_easy_setopt(call->curl, CURLOPT_UPLOAD, 1L);
        curl_easy_setopt(call->curl, CURLOPT_READFUNCTION, http_on_send);
        curl_easy_setopt(call->curl, CURLOPT_READDATA, call);
    } else if (rq->body_n || !strcmp(rq->method, "POST") || !strcmp(rq->method, "PUT")) {
        curl_easy_setopt(call->curl, CURLOPT_POST, 1L);
        curl_easy_setopt(call->curl, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)rq->body_n);
        curl_easy_setopt(call->curl, CURLOPT_POSTFIELDS, rq->body ? rq->body : "");
        if (!typed) /* otherwise curl would send the Content-Type of a form */
            *headers = curl_slist_append(*headers, "Content-Type:");
    }
    if (!strcmp(rq->method, "HEAD"))
        curl_easy_setopt(call->curl, CURLOPT_NOBODY, 1L);
    else if (strcmp(rq->method, "GET") != 0 || rq->read || rq->body_n)
        curl_easy_setopt(call->curl, CURLOPT_CUSTOMREQUEST, rq->method);
    curl_easy_setopt(call->curl, CURLOPT_HTTPHEADER, *headers);
}

static void http_set_response_options(struct http_call *call)
{
    /* some servers reject requests without a User-Agent */
    curl_easy_setopt(call->curl, CURLOPT_USERAGENT, "nomad/" NM_COMPAT_VERSION);
    curl_easy_setopt(call->curl, CURLOPT_HEADERFUNCTION, http_on_header);
    curl_easy_setopt(call->curl, CURLOPT_HEADERDATA, call);
    curl_easy_setopt(call->curl, CURLOPT_WRITEFUNCTION, http_on_body);
    curl_easy_setopt(call->curl, CURLOPT_WRITEDATA, call);
    curl_easy_setopt(call->curl, CURLOPT_NOPROGRESS, 0L);
    curl_easy_setopt(call->curl, CURLOPT_XFERINFOFUNCTION, http_on_progress);
    curl_easy_setopt(call->curl, CURLOPT_XFERINFODATA, call);
    if (call->rq->follow) {
        curl_easy_setopt(call->curl, CURLOPT_FOLLOWLOCATION, 1L);
        curl_easy_setopt(call->curl, CURLOPT_MAXREDIRS, 10L);
    }
    if (call->rq->username) {
        curl_easy_setopt(call->curl, CURLOPT_USERNAME, call->rq->username);
        curl_easy_setopt(call->curl, CURLOPT_PASSWORD, nm_s(call->rq->password));
    }
}

/* Returns the error code for a failed connection attempt. -EACCES means that the program
 * behind a unix socket runs, but the caller has no permission to connect. */
static int http_get_connect_error(const struct http_call *call)
{
    long code = 0;

    curl_easy_getinfo(call->curl, CURLINFO_OS_ERRNO, &code);
    return call->rq->unix_socket && code == EACCES ? -EACCES : -ECONNREFUSED;
}

/* Sets the error text of the plugin call from curl's error, and returns the matching
 * error code. */
static int http_fail(struct http_call *call, CURLcode r, const char *text)
{
    const char *where = call->rq->unix_socket ? call->rq->unix_socket : call->rq->url;
    char what[700];
    int code;

    if (call->guard.refusal.code && !call->stop &&
        (r == CURLE_COULDNT_CONNECT || r == CURLE_WRITE_ERROR))
        return reason_set(call->guard.refusal.code, call->guard.refusal.what);
    if (call->stop == -EFBIG) {
        snprintf(what, sizeof what, "the response of %s is larger than %zu bytes", where,
                 call->max);
        return reason_set(call->stop, what);
    }
    if (call->stop == -ETIMEDOUT)
        text = "timed out while waiting for data";
    else if (call->stop)
        text = "given up";
    else if (nm_empty(text))
        text = curl_easy_strerror(r);
    code = call->stop                        ? call->stop
           : r == CURLE_OPERATION_TIMEDOUT   ? -ETIMEDOUT
           : r == CURLE_COULDNT_CONNECT      ? http_get_connect_error(call)
           : r == CURLE_COULDNT_RESOLVE_HOST ? -EHOSTUNREACH
                                             : -EIO;
    snprintf(what, sizeof what, "%s: %s", where, text);
    return reason_set(code, what);
}

static int http_perform(struct http_call *call)
{
    struct curl_slist *headers = NULL;
    char text[CURL_ERROR_SIZE] = "";
    CURLcode r;
    int code;

    curl_easy_setopt(call->curl, CURLOPT_ERRORBUFFER, text);
    http_set_connection(call);
    if (!nm_empty(call->rq->server_name))
        http_set_server_name(call, &headers);
    http_set_body(call, &headers);
    http_set_response_options(call);
    r = curl_easy_perform(call->curl);
    code = r == CURLE_OK ? 0 : http_fail(call, r, text);
    call->rs->status = http_get_status(call);
    curl_slist_free_all(headers);
    return code;
}

/* ---- upgrade: curl connects, this file sends the request, the caller gets the socket */
static void upgrade_write_request(struct http_call *call, struct nm_buf *buffer)
{
    const struct nomad_http_request *rq = call->rq;
    const char *host = strstr(rq->url, "://"), *path;
    bool has_host = false, has_upgrade = false;

    host = host ? host + 3 : rq->url;
    path = strchr(host, '/');
    nm_buf_printf(buffer, "%s %s HTTP/1.1\r\n", rq->method, path ? path : "/");
    for (uint32_t i = 0; i < rq->headers.n; i++) {
        has_host = has_host || nm_strcaseeq(rq->headers.k[i], "Host");
        has_upgrade = has_upgrade || nm_strcaseeq(rq->headers.k[i], "Upgrade");
        nm_buf_printf(buffer, "%s: %s\r\n", rq->headers.k[i], rq->headers.v[i]);
    }
    if (!has_host)
        nm_buf_printf(buffer, "Host: %.*s\r\n",
                      (int)(path ? path - host : (ptrdiff_t)strlen(host)), host);
    nm_buf_printf(buffer, "Connection: Upgrade\r\n%sContent-Length: %zu\r\n\r\n",
                  has_upgrade ? "" : "Upgrade: tcp\r\n", rq->body_n);
    nm_buf_put(buffer, rq->body, rq->body_n);
}

/* Waits for the socket until the deadline. Returns 0 or -ETIMEDOUT. */
static int socket_wait(int fd, short events, int64_t until)
{
    for (;;) {
        struct pollfd poll_fd = { fd, events, 0 };
        int64_t remaining = until - nm_mono_ns();
        int r =
            poll(&poll_fd, 1,
                 remaining > 0 ? (int)NM_MIN(remaining / NM_MILLISECOND + 1, 60000) : 0);
        if (r > 0)
            return 0;
        if ((r < 0 && errno != EINTR) || remaining <= 0)
            return -ETIMEDOUT;
    }
}

static int upgrade_send(struct http_call *call, int fd, const struct nm_buf *buffer,
                        int64_t until)
{
    for (size_t done = 0; done < buffer->n;) {
        size_t k = 0;
        CURLcode r = curl_easy_send(call->curl, buffer->p + done, buffer->n - done, &k);
        if (r != CURLE_OK && r != CURLE_AGAIN)
            return -EPIPE;
        if (r == CURLE_AGAIN && socket_wait(fd, POLLOUT, until) < 0)
            return -ETIMEDOUT;
        done += k;
    }
    return 0;
}

/* Reads once. Returns the number of bytes, 0 at the end, or -errno. */
static int64_t upgrade_receive(struct http_call *call, int fd, struct nm_buf *buffer,
                               int64_t until)
{
    for (;;) {
        size_t k = 0;
        CURLcode r;
        nm_buf_reserve(buffer, 4096);
        r = curl_easy_recv(call->curl, buffer->p + buffer->n, 4096, &k);
        buffer->n += k;
        if (r != CURLE_AGAIN)
            return r == CURLE_OK ? (int64_t)k : -ECONNRESET;
        if (socket_wait(fd, POLLIN, until) < 0)
            return -ETIMEDOUT;
    }
}

static int upgrade_read_head(struct http_call *call, struct nm_buf *in, int fd,
                             int64_t until)
{
    const char *end;
    int status;

again:
    while (!(end = in->n ? memmem(in->p, in->n, "\r\n\r\n", 4) : NULL)) {
        int64_t k = in->n > NM_HTTP_HEADERS_MAX ? -EMSGSIZE
                                                : upgrade_receive(call, fd, in, until);
        if (k <= 0)
            return k < 0 ? (int)k : -EPIPE;
    }
    if (sscanf(nm_buf_cstr(in), "HTTP/1.%*1[01] %3d", &status) != 1)
        return -EPROTO;
    end = (const char *)memmem(in->p, in->n, "\r\n\r\n", 4) + 4;
    for (char *line = (char *)in->p; line < end - 2;) {
        char *nl = strstr(line, "\r\n");
        http_on_header(line, 1, (size_t)(nl - line), call);
        line = nl + 2;
    }
    nm_buf_drop(in, (size_t)(end - (const char *)in->p));
    if (status / 100 == 1 && status != 101)
        goto again; /* 1xx: another status line and headers follow */
    call->rs->status = status;
    return 0;
}

/* Stores the upgraded socket in the response. For TLS, the caller gets an unencrypted
 * socket, and a relay (relay.h) takes over the TLS connection. */
static int upgrade_return_socket(struct http_call *call, int fd, bool has_tls)
{
    if (!has_tls) {
        call->rs->fd = fcntl(fd, F_DUPFD_CLOEXEC, 3);
        fcntl(call->rs->fd, F_SETFL, fcntl(call->rs->fd, F_GETFL) & ~O_NONBLOCK);
        return call->rs->fd < 0 ? -errno : 0;
    }
    call->rs->fd = relay_start(call->curl, fd, call->to, call->rq->upgrade);
    if (call->rs->fd < 0)
        return call->rs->fd;
    call->curl = NULL;
    call->to = NULL;
    return 0;
}

static int upgrade_exchange(struct http_call *call, int fd, int64_t until)
{
    struct nm_buf buffer = { 0 };
    int64_t k = 1;
    const char *length;
    int64_t expected = -1;
    int r;

    upgrade_write_request(call, &buffer);
    r = upgrade_send(call, fd, &buffer, until);
    nm_buf_clear(&buffer);
    if (r == 0)
        r = upgrade_read_head(call, &buffer, fd, until);
    if (r == 0 && (call->rs->status == 101 || call->rs->status == 200)) {
        r = upgrade_return_socket(call, fd, nm_has_prefix(call->rq->url, "https:"));
    } else if (r == 0) {
        length = nm_map_value(&call->rs->headers, "content-length");
        if (length)
            nm_parse_i64(length, &expected);
        while (k > 0 && buffer.n < call->max &&
               (expected < 0 || (int64_t)buffer.n < expected))
            k = upgrade_receive(call, fd, &buffer, until);
    }
    nm_buf_put(&call->body, buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return r;
}

static int upgrade_perform(struct http_call *call)
{
    curl_socket_t fd = CURL_SOCKET_BAD;
    struct curl_slist *headers = NULL;
    char text[CURL_ERROR_SIZE] = "";
    CURLcode r;
    int code;

    curl_easy_setopt(call->curl, CURLOPT_ERRORBUFFER, text);
    http_set_connection(call);
    if (!nm_empty(call->rq->server_name))
        http_set_server_name(call, &headers);
    curl_slist_free_all(headers); /* upgrade_write_request() writes the host of the URL */
    /* the timeout applies only to the status line and headers, see below */
    curl_easy_setopt(call->curl, CURLOPT_TIMEOUT_MS, 0L);
    /* HTTP/2 has no upgrade */
    curl_easy_setopt(call->curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    curl_easy_setopt(call->curl, CURLOPT_CONNECT_ONLY, 1L);
    r = curl_easy_perform(call->curl);
    curl_easy_setopt(call->curl, CURLOPT_ERRORBUFFER,
                     NULL); /* a relay can outlive `text` */
    if (r == CURLE_OK)
        r = curl_easy_getinfo(call->curl, CURLINFO_ACTIVESOCKET, &fd);
    if (r != CURLE_OK)
        return http_fail(call, r, text);
    code =
        upgrade_exchange(call, fd,
                         nm_mono_ns() + (call->rq->timeout.ns > 0 ? call->rq->timeout.ns
                                                                  : 60 * NM_SECOND));
    if (code < 0) {
        snprintf(text, sizeof text, "%s: %s",
                 call->rq->unix_socket ? call->rq->unix_socket : call->rq->url,
                 strerror(-code));
        reason_set(code, text);
    }
    return code;
}

/* Connects to the host of the URL, if necessary through a tunnel of the proxy. */
static int connection_open(struct http_call *call)
{
    const char *proxy = call->rq->direct ? NULL : http_proxy_find(call->rq->url);
    _cleanup_free_ char *url = nm_asprintf("http%s", nm_s(strchr(call->rq->url, ':')));
    curl_socket_t fd = CURL_SOCKET_BAD;
    char text[CURL_ERROR_SIZE] = "";
    CURLcode result;

    http_set_connection(call);
    curl_easy_setopt(call->curl, CURLOPT_ERRORBUFFER, text);
    curl_easy_setopt(call->curl, CURLOPT_URL, url);
    curl_easy_setopt(call->curl, CURLOPT_PROXY, nm_s(proxy));
    curl_easy_setopt(call->curl, CURLOPT_HTTPPROXYTUNNEL, 1L);
    curl_easy_setopt(call->curl, CURLOPT_CONNECT_ONLY, 1L);
    result = curl_easy_perform(call->curl);
    curl_easy_setopt(call->curl, CURLOPT_ERRORBUFFER,
                     NULL); /* a relay can outlive `text` */
    if (result == CURLE_OK)
        result = curl_easy_getinfo(call->curl, CURLINFO_ACTIVESOCKET, &fd);
    if (result != CURLE_OK)
        return http_fail(call, result, text);
    return upgrade_return_socket(call, fd, nm_has_prefix(nm_s(proxy), "https:"));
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
    nm_arena_unref(held->arena);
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

static int http_run(struct http_call *call)
{
    if (http_guard_start(&call->guard, call->curl, call->rq->url, call->rq->direct) < 0)
        return reason_set(call->guard.refusal.code, call->guard.refusal.what);
    if (call->rq->flags & NOMAD_HTTP_CONNECT_ONLY)
        return connection_open(call);
    return call->rq->upgrade ? upgrade_perform(call) : http_perform(call);
}

int service_http(const void *ref, const struct nomad_http_request *given,
                 struct nomad_http_response *rs)
{
    struct nomad_http_request rq = { 0 };
    struct response_memory *held = nm_alloc(sizeof *held);
    struct http_call call = { .rq = &rq, .rs = rs };
    int r;

    pthread_once(&curl_once, curl_init_once);
    memcpy(&rq, given, NM_MIN(given->size, sizeof rq));
    if (!rq.method)
        rq.method = "GET";
    held->arena = call.arena = nm_arena_new();
    rs->impl = held;
    rs->fd = -1;
    rs->status = 0;
    rs->headers = (nomad_map){ 0 };
    call.max = rq.max ? rq.max : MAX_DEFAULT;
    call.guard.allowed = http_get_allowed_networks(ref, &rq);
    if (call.guard.allowed)
        call.guard.denies_containers = worker_of_instance(ref)->denies_containers;
    call.curl = curl_easy_init();
    r = call.curl ? http_check_request(&rq) : reason_set(-ENOMEM, "out of memory");
    if (r == 0 && !http_limit_timeout(&rq))
        r = reason_set(
            -ETIMEDOUT,
            "timed out: earlier attempts used up the time limit of the request");
    else if (r == 0)
        r = http_run(&call);
    if (call.curl)
        curl_easy_cleanup(call.curl);
    curl_slist_free_all(call.to);
    held->wipe = rq.secret ? call.body.n : 0;
    rs->body_n = call.body.n;
    rs->body = held->body = nm_buf_steal(&call.body);
    if (r < 0) {
        if (rs->fd >= 0)
            close(rs->fd);
        rs->fd = -1;
        service_http_free(rs);
    }
    return r;
}
