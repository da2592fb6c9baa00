/* SPDX-License-Identifier: Apache-2.0 */
/* Tests of the HTTP server from the side of a client: which bytes are a request, how long
 * a request can take, and how much memory a connection uses. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <fcntl.h>
#include <malloc.h>
#include <netinet/in.h>
#include <pthread.h>
#include <semaphore.h>
#include <sys/socket.h>
#include <unistd.h>

#include "../ballast.h"
#include "http/http.h"

static struct net_loop *loop;
static struct http_server *server;
static char received[8192]; /* received requests: "METHOD path body-length;" */

/* With the address sanitizer, the C library's own statistics stay 0. */
size_t __sanitizer_get_current_allocated_bytes(void) __attribute__((weak));

static size_t heap_bytes(void)
{
    return __sanitizer_get_current_allocated_bytes
               ? __sanitizer_get_current_allocated_bytes()
               : mallinfo2().uordblks;
}

static void handle_any(struct http_request *request, void *arg)
{
    size_t n;

    (void)arg;
    http_body(request, &n);
    snprintf(received + strlen(received), sizeof received - strlen(received),
             "%s %s %zu;", http_method(request), http_path(request), n);
    http_reply(request, 200, "text/plain", "fine", 4);
}

static void handle_stream(struct http_request *request, void *arg)
{
    (void)arg;
    http_begin(request, 200, "text/plain");
    http_write(request, "one", 3);
    http_write(request, "two", 3);
    http_end(request);
}

/* A response that a worker thread writes. */
static struct {
    sem_t may; /* posted when the writer can start */
    _Atomic pthread_t by;
    _Atomic int begun;
    int over;
} long_response;

static void write_long(struct nm_buf *out, void *arg)
{
    long_response.begun++;
    sem_wait(&long_response.may);
    long_response.by = pthread_self();
    nm_buf_printf(out, "{\"a\":\"%s\"}", (const char *)arg);
}

static void on_long_done(void *arg)
{
    (void)arg;
    long_response.over++;
}

static void handle_long(struct http_request *request, void *arg)
{
    http_reply_async(request, write_long, on_long_done, arg);
}

/* A response that several requests share. */
static struct {
    int written, over;
} shared_response;

static void write_shared(struct nm_buf *out, void *arg)
{
    shared_response.written++;
    nm_buf_puts(out, arg);
}

static void on_shared_done(void *arg)
{
    (void)arg;
    shared_response.over++;
}

static void handle_shared(struct http_request *request, void *arg)
{
    http_reply_shared(request, http_query(request, "key"), "application/json",
                      !http_query(request, "long"), write_shared, on_shared_done, arg);
}

/* Long bodies: number of calls of options.admit, and whether it accepts them. */
static int admit_calls;
static bool admit_rejects;
static int full_reports; /* calls of options.full */

static void on_admit(struct http_request *request, void *arg)
{
    (void)arg;
    admit_calls++;
    assert_string_equal(http_path(request), "/x");
    if (admit_rejects)
        http_reply_text(request, 403, "not for you");
    else
        http_read_body(request);
}

static int http_set_up(void **state)
{
    static const struct http_options options = { .body_max = 100000,
                                                 .admit = on_admit,
                                                 .idle_ns = NM_SECOND };
    struct nm_error error = { 0 };

    (void)state;
    loop = net_loop_new();
    server = http_server_new(loop, &options);
    http_route(server, NULL, "/pieces", handle_stream, NULL);
    http_route(server, NULL, "/shared", handle_shared, (void *)(uintptr_t) "[1,2]");
    http_route(server, NULL, "/long", handle_long, (void *)(uintptr_t) "b");
    http_route(server, NULL, "/:any", handle_any, NULL);
    return http_listen(server, "tcp://127.0.0.1:0", &error);
}

static bool is_blocking_query(const struct http_request *request, void *arg)
{
    (void)arg;
    return http_query(request, "index") != NULL;
}

static void on_full(size_t connections, void *arg)
{
    (void)arg;
    assert_in_range(connections, 2, 4);
    full_reports++;
}

/* A server with four connections, two of them reserved for brief requests. */
static int setup_small(void **state)
{
    static const struct http_options options = { .connections_max = 4,
                                                 .reserved = 2,
                                                 .is_blocking = is_blocking_query,
                                                 .full = on_full };
    struct nm_error error = { 0 };

    (void)state;
    full_reports = 0;
    loop = net_loop_new();
    server = http_server_new(loop, &options);
    http_route(server, NULL, "/:any", handle_any, NULL);
    return http_listen(server, "tcp://127.0.0.1:0", &error);
}

/* A server whose time limit for headers is much shorter than its idle time. */
static int setup_head(void **state)
{
    static const struct http_options options = { .head_ns = 500 * NM_MILLISECOND };
    struct nm_error error = { 0 };

    (void)state;
    loop = net_loop_new();
    server = http_server_new(loop, &options);
    http_route(server, NULL, "/:any", handle_any, NULL);
    return http_listen(server, "tcp://127.0.0.1:0", &error);
}

static void on_server_closed(void *arg)
{
    *(bool *)arg = true;
}

static int http_tear_down(void **state)
{
    bool over = false;

    (void)state;
    http_server_close(server, on_server_closed, &over);
    while (!over)
        net_loop_run_once(loop);
    net_loop_free(loop);
    return 0;
}

static int client_connect(void)
{
    struct sockaddr_in to = { .sin_family = AF_INET,
                              .sin_port = htons((uint16_t)http_port(server)),
                              .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    assert_int_equal(connect(fd, (const struct sockaddr *)&to, sizeof to), 0);
    fcntl(fd, F_SETFL, O_NONBLOCK);
    return fd;
}

static void timer_wake_loop(void *arg)
{
    (void)arg;
}

/* Runs one iteration of the event loop that waits at most ns; the next event can be for
 * the client. */
static void loop_step(int64_t ns)
{
    struct nm_env *env = net_loop_env(loop);
    struct nm_timer timer = { 0 };

    env_timer(env, &timer, ns, timer_wake_loop, NULL);
    net_loop_run_once(loop);
    env_timer_cancel(env, &timer);
}

/* Sends all bytes and reads the response until the server closes the connection, or until
 * the response contains `until`. */
static const char *client_send(int fd, const char *text, size_t length, const char *until)
{
    static char in[65536];
    size_t at = 0, got = 0;
    ssize_t k;

    in[0] = '\0';
    for (;;) {
        if (at < length && (k = send(fd, text + at, length - at, MSG_NOSIGNAL)) > 0)
            at += (size_t)k;
        loop_step(5 * NM_MILLISECOND);
        k = recv(fd, in + got, sizeof in - 1 - got, 0);
        if (k == 0 || (k < 0 && errno != EAGAIN))
            return k == 0 ? in : "(reset)";
        got += k > 0 ? (size_t)k : 0;
        in[got] = '\0';
        if (until && strstr(in, until))
            return in;
    }
}

#define GET "GET /x HTTP/1.1\r\nHost: h\r\nConnection: close\r\n"
#define NINE "A: 1\r\nB: 2\r\nC: 3\r\nD: 4\r\nE: 5\r\nF: 6\r\nG: 7\r\nH: 8\r\nI: 9\r\n"
#define CHUNKED                                                                          \
    "POST /x HTTP/1.1\r\nHost: h\r\nConnection: close\r\nTransfer-Encoding: "            \
    "chunked\r\n\r\n"

/* Requests that two parsers could read differently are rejected; requests that RFC 9112
 * requires to accept are accepted. */
static void ambiguous_requests_are_rejected(void **state)
{
    static const struct {
        const char *text, *status, *seen;
    } all[] = {
        { GET "\r\n", "HTTP/1.1 200 OK", "GET /x 0;" },
        { GET "\r\nDELETE /y HTTP/1.1\r\nHost: h\r\n\r\n", "HTTP/1.1 200 OK",
          "GET /x 0;" }, /* bytes after the last chunk */
        { GET "Name : x\r\n\r\n", "HTTP/1.1 400 ", "" },
        { GET "Host: other\r\n\r\n", "HTTP/1.1 400 ", "" },
        { "GET /x HTTP/1.1\r\nConnection: close\r\n\r\n", "HTTP/1.1 400 ", "" },
        { "GET /x HTTP/1.0\r\n\r\n", "HTTP/1.0 200 OK", "GET /x 0;" },
        { "GET /x HTTP/2.0\r\nHost: h\r\n\r\n", "HTTP/1.1 505 ", "" },
        { "GET http://other:1/x?y=1 HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n",
          "HTTP/1.1 200 OK", "GET /x 0;" },
        { "OPTIONS * HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n", "HTTP/1.1 200 OK",
          "" },
        { "GET /x%zzy HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n", "HTTP/1.1 400 ",
          "" },
        { GET "Content-Length: 3\r\n\r\nabc", "HTTP/1.1 200 OK", "GET /x 3;" },
        { GET "Content-Length: 3\r\nContent-Length: 4\r\n\r\nabcd", "HTTP/1.1 400 ", "" },
        { GET "Content-Length: +3\r\n\r\nabc", "HTTP/1.1 400 ", "" },
        { GET NINE NINE "Content-Length: 3\r\n\r\nabc", "HTTP/1.1 200 OK", "GET /x 3;" },
        { GET NINE NINE "Host: other\r\n\r\n", "HTTP/1.1 400 ", "" },
        { GET "Content-Length: 100001\r\n\r\n", "HTTP/1.1 413 ", "" },
        { GET "Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
          "HTTP/1.1 400 ", "" },
        { GET "Transfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n0\r\n\r\n",
          "HTTP/1.1 400 ", "" },
        { GET "Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", "HTTP/1.1 501 ", "" },
        { GET "Transfer-Encoding: identity\r\n\r\n", "HTTP/1.1 501 ", "" },
        { GET "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
          "HTTP/1.1 501 ", "" },
        { "GET /x HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
          "HTTP/1.1 400 ", "" },
        { GET "Expect: magic\r\n\r\n", "HTTP/1.1 417 ", "" },
        { GET "Expect: 100-continue\r\nContent-Length: 1\r\n\r\na",
          "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK", "GET /x 1;" },
        { CHUNKED "3\r\nabc\r\nA;x=\"y\"\r\n0123456789\r\n0\r\nTrailer: x\r\n\r\n",
          "HTTP/1.1 200 OK", "POST /x 13;" },
        { CHUNKED "3\rXabc\r\n0\r\n\r\n", "HTTP/1.1 400 ", "" },
        { CHUNKED "3\nabc\r\n0\r\n\r\n", "HTTP/1.1 400 ", "" },
        { CHUNKED "3\r\nabcXX0\r\n\r\n", "HTTP/1.1 400 ", "" },
        { CHUNKED "3\r\nabcd\r\n0\r\n\r\n", "HTTP/1.1 400 ", "" },
        { CHUNKED "0x3\r\nabc\r\n0\r\n\r\n", "HTTP/1.1 400 ", "" },
        { CHUNKED "-1\r\nabc\r\n0\r\n\r\n", "HTTP/1.1 400 ", "" },
        { CHUNKED "\r\nabc\r\n0\r\n\r\n", "HTTP/1.1 400 ", "" },
        { CHUNKED "10000000000000003\r\nabc\r\n0\r\n\r\n", "HTTP/1.1 413 ", "" },
        { CHUNKED "ffffffffffffffff\r\nabc\r\n0\r\n\r\n", "HTTP/1.1 413 ", "" },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(all); i++) {
        int fd = client_connect();
        const char *got;

        received[0] = '\0';
        got = client_send(fd, all[i].text, strlen(all[i].text), NULL);
        if (strncmp(got, all[i].status, strlen(all[i].status)) != 0 ||
            strcmp(received, all[i].seen) != 0)
            fail_msg("request %zu:\n%s\nanswered:\n%s\nhandled: '%s'", i, all[i].text,
                     got, received);
        close(fd);
    }
}

/* The same bytes, sent one by one, have the same result. The bytes after them are the
 * next request. */
static void requests_can_arrive_byte_by_byte(void **state)
{
    static const char text[] =
        "POST /a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"
        "3\r\nabc\r\n2;x\r\nde\r\n0\r\nT: x\r\n\r\n"
        "PUT /b HTTP/1.1\r\nHost: h\r\nContent-Length: 4\r\n\r\n1234"
        "GET /c HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"
        "GET /d HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n";
    int fd = client_connect();

    (void)state;
    received[0] = '\0';
    client_send(fd, text, sizeof text - 1, NULL);
    close(fd);
    assert_string_equal(received, "POST /a 5;PUT /b 4;GET /c 0;GET /d 0;");
    fd = client_connect();
    received[0] = '\0';
    for (size_t i = 0; text[i]; i++) {
        assert_int_equal(send(fd, text + i, 1, MSG_NOSIGNAL), 1);
        loop_step(0);
    }
    client_send(fd, "", 0, NULL);
    close(fd);
    assert_string_equal(received, "POST /a 5;PUT /b 4;GET /c 0;GET /d 0;");
}

/* A long body is read only after options.admit has accepted its request. A rejected
 * client gets the response before it has sent any of the body. */
static void long_bodies_need_admission(void **state)
{
    static const char *const heads[] = {
        "PUT /x?a=b HTTP/1.1\r\nHost: h\r\nContent-Length: 70000\r\n\r\n",
        "PUT /x HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n11170\r\n",
    };
    static char body[70000 + 64];

    (void)state;
    memset(body, 'b', 70000);
    for (int i = 0; i < 4; i++) {
        const char *head = heads[i % 2];
        int fd = client_connect();

        admit_rejects = i < 2;
        admit_calls = 0;
        received[0] = '\0';
        if (admit_rejects) {
            assert_non_null(strstr(client_send(fd, head, strlen(head), "not for you"),
                                   "Connection: close"));
        } else {
            assert_int_equal(send(fd, head, strlen(head), 0), strlen(head));
            strcpy(body + 70000, i % 2 ? "\r\n0\r\n\r\n" : "");
            client_send(fd, body, strlen(body), "fine");
        }
        assert_int_equal(admit_calls, 1);
        assert_string_equal(received, admit_rejects ? "" : "PUT /x 70000;");
        close(fd);
    }
}

/* A client that is still sending gets the response with the reason for its rejection. */
static void sending_client_gets_the_rejection(void **state)
{
    size_t n = 2u << 20;
    char *text = malloc(n);
    int fd = client_connect();

    (void)state;
    memset(text, 'x', n);
    memcpy(text, GET "Long: ", strlen(GET "Long: "));
    assert_non_null(strstr(client_send(fd, text, n, NULL), "HTTP/1.1 431 "));
    close(fd);
    fd = client_connect();
    memcpy(text, GET "Content-Length: 2000000\r\n\r\n",
           strlen(GET "Content-Length: 2000000\r\n\r\n"));
    assert_non_null(strstr(client_send(fd, text, n, NULL), "HTTP/1.1 413 "));
    close(fd);
    free(text);
}

/* HTTP/1.0 clients get no chunks; responses to HEAD have no body. */
static void streams_depend_on_the_http_version(void **state)
{
    static const char old[] = "GET /pieces HTTP/1.0\r\nConnection: keep-alive\r\n\r\n";
    static const char head[] =
        "HEAD /pieces HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n";
    int fd = client_connect();
    const char *got = client_send(fd, old, sizeof old - 1, NULL);

    (void)state;
    assert_null(strstr(got, "chunked"));
    assert_non_null(strstr(got, "\r\n\r\nonetwo"));
    close(fd);
    fd = client_connect();
    got = client_send(fd, head, sizeof head - 1, NULL);
    assert_string_equal(strstr(got, "\r\n\r\n"), "\r\n\r\n");
    close(fd);
}

static void worker_writes_long_responses(void **state)
{
    static const char ask[] =
        "GET /long HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n";
    static const char pretty[] =
        "GET /long?pretty HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n";
    static const char packed[] = "GET /long HTTP/1.1\r\nHost: h\r\nConnection: close\r\n"
                                 "Accept-Encoding: gzip\r\n\r\n";
    int fd = client_connect();

    (void)state;
    long_response.over = 0;
    sem_init(&long_response.may, 0, 3);
    assert_non_null(
        strstr(client_send(fd, ask, sizeof ask - 1, NULL), "\r\n\r\n{\"a\":\"b\"}"));
    assert_false(pthread_equal(long_response.by, pthread_self()));
    close(fd);
    fd = client_connect();
    assert_non_null(
        strstr(client_send(fd, pretty, sizeof pretty - 1, NULL), "\"a\": \"b\"\n}\n"));
    close(fd);
    fd = client_connect();
    assert_non_null(strstr(client_send(fd, packed, sizeof packed - 1, NULL),
                           "Content-Encoding: gzip"));
    close(fd);
    assert_int_equal(long_response.over, 3);
    /* A client that disconnects leaves no data behind: the server is freed after the
     * worker thread has finished. */
    fd = client_connect();
    send(fd, ask, sizeof ask - 1, MSG_NOSIGNAL);
    for (int i = 0; i < 5; i++)
        loop_step(5 * NM_MILLISECOND);
    close(fd);
    for (int i = 0; i < 5; i++)
        loop_step(5 * NM_MILLISECOND);
    assert_int_equal(long_response.over, 3);
    sem_post(&long_response.may);
}

/* The disk needs worker threads, too, so only some of them write responses. */
static void number_of_writing_workers_is_limited(void **state)
{
    static const char ask[] =
        "GET /long HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n";
    int fds[5];

    (void)state;
    long_response.begun = long_response.over = 0;
    sem_init(&long_response.may, 0, 0);
    for (size_t i = 0; i < NM_COUNT(fds); i++) {
        fds[i] = client_connect();
        send(fds[i], ask, sizeof ask - 1, MSG_NOSIGNAL);
    }
    for (int i = 0; i < 20 || long_response.begun < 2; i++)
        loop_step(5 * NM_MILLISECOND);
    assert_int_equal(long_response.begun, 2);
    for (size_t i = 0; i < NM_COUNT(fds); i++)
        sem_post(&long_response.may);
    for (size_t i = 0; i < NM_COUNT(fds); i++) {
        assert_non_null(strstr(client_send(fds[i], "", 0, NULL), "{\"a\":\"b\"}"));
        close(fds[i]);
    }
    assert_int_equal(long_response.over, 5);
}

/* A connection without progress is closed; one with progress can take any time. */
static void slow_connection_is_not_closed(void **state)
{
    static const char head[] = "PUT /x HTTP/1.1\r\nHost: h\r\nConnection: "
                               "close\r\nContent-Length: 65536\r\n\r\n";
    static const char part[2048];
    struct nm_env *env = net_loop_env(loop);
    int64_t began = env_mono(env);
    int fd = client_connect();

    (void)state;
    received[0] = '\0';
    assert_int_equal(send(fd, head, sizeof head - 1, MSG_NOSIGNAL), sizeof head - 1);
    for (int i = 0; i < 32; i++) { /* 32 parts, one every 50 ms */
        int64_t next = began + i * 50 * NM_MILLISECOND;

        while (env_mono(env) < next)
            loop_step(next - env_mono(env));
        assert_int_equal(send(fd, part, sizeof part, MSG_NOSIGNAL), sizeof part);
    }
    assert_non_null(strstr(client_send(fd, "", 0, NULL), "200 OK"));
    assert_string_equal(received, "PUT /x 65536;");
    assert_true(env_mono(env) - began > NM_SECOND);
    close(fd);
    fd = client_connect(); /* this client sends only a part of a request */
    assert_string_equal(client_send(fd, "GET /x", 6, NULL), "");
    close(fd);
}

/* A client that sends its headers byte by byte is disconnected. */
static void headers_have_a_time_limit(void **state)
{
    static const char head[] = "PUT /x HTTP/1.1\r\nConnection: close\r\nHost: h\r\n"
                               "Content-Length: 3\r\n\r\n";
    struct nm_env *env = net_loop_env(loop);
    int64_t began = env_mono(env);
    int fd = client_connect();
    ssize_t n;
    char byte;

    (void)state;
    assert_int_equal(send(fd, head, 40, MSG_NOSIGNAL), 40);
    do {
        /* Without the pause, the header could reach its size limit first. */
        int64_t next_ns = env_mono(env) + 5 * NM_MILLISECOND;

        send(fd, "a", 1, MSG_NOSIGNAL);
        while (env_mono(env) < next_ns)
            loop_step(5 * NM_MILLISECOND);
        n = recv(fd, &byte, 1, 0);
    } while (n < 0 && errno == EAGAIN);
    close(fd);
    assert_true(env_mono(env) - began >= 500 * NM_MILLISECOND);
    fd = client_connect(); /* a body can take longer */
    began = env_mono(env);
    assert_int_equal(send(fd, head, sizeof head - 1, MSG_NOSIGNAL), sizeof head - 1);
    while (env_mono(env) - began < 800 * NM_MILLISECOND)
        loop_step(5 * NM_MILLISECOND);
    assert_non_null(strstr(client_send(fd, "abc", 3, NULL), "200 OK"));
    close(fd);
}

/* An idle connection has no buffers. */
static void idle_connection_has_no_buffers(void **state)
{
    static const char ask[] = "GET /x HTTP/1.1\r\nHost: h\r\nLong: "
                              "0123456789012345678901234567890123456789\r\n\r\n";
    enum { N = 50 };
    int fds[N];
    size_t before = 0, each;

    (void)state;
    for (int i = 0; i < N; i++) {
        if (i == 1)
            /* the first connection allocates memory that all share */
            before = heap_bytes();
        received[0] = '\0';
        fds[i] = client_connect();
        assert_non_null(
            strstr(client_send(fds[i], ask, sizeof ask - 1, "fine"), "200 OK"));
    }
    each = (heap_bytes() - before) / (N - 1);
    assert_in_range(each, 1, 2048);
    for (int i = 0; i < N; i++)
        close(fds[i]);
}

/* Requests for the same data get the same text. It is written once for each encoding and
 * is freed after a moment. */
static void readers_share_a_response(void **state)
{
    static const char *const paths[] = { "/shared?key=a", "/shared?key=a&long=1" };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(paths); i++) {
        char ask[200];
        int fds[20], n;

        shared_response.written = shared_response.over = 0;
        n = snprintf(ask, sizeof ask, "GET %s HTTP/1.1\r\nHost: h\r\n\r\n", paths[i]);
        for (size_t k = 0; k < NM_COUNT(fds); k++) {
            fds[k] = client_connect();
            assert_int_equal(send(fds[k], ask, (size_t)n, 0), n);
        }
        for (size_t k = 0; k < NM_COUNT(fds); k++) {
            assert_non_null(strstr(client_send(fds[k], "", 0, "[1,2]"), "200 OK"));
            close(fds[k]);
        }
        /* on a slow machine, it can be freed between two requests */
        assert_in_range(shared_response.written, 1, 5);
        while (shared_response.over < (int)NM_COUNT(fds))
            loop_step(5 * NM_MILLISECOND);
        assert_int_equal(shared_response.over, NM_COUNT(fds));
    }
}

/* One address cannot use all connections (CVE-2020-7218), and gets a response with the
 * reason. */
static void connections_of_an_address_are_limited(void **state)
{
    static const char ask[] = GET "\r\n";
    int fds[3];

    (void)state;
    http_set_address_limit(server, 2);
    for (size_t i = 0; i < NM_COUNT(fds); i++)
        fds[i] = client_connect();
    assert_non_null(
        strstr(client_send(fds[2], ask, sizeof ask - 1, NULL), "HTTP/1.1 429 "));
    for (size_t i = 0; i < 2; i++)
        assert_non_null(strstr(client_send(fds[i], ask, sizeof ask - 1, NULL), "200 OK"));
    for (size_t i = 0; i < NM_COUNT(fds); i++)
        close(fds[i]);
}

/* Waiting requests leave some connections for brief requests. A client that gets no
 * connection and the owner of the server are told the reason. */
static void connections_are_reserved_for_brief_requests(void **state)
{
    static const char brief[] = "GET /x HTTP/1.1\r\nHost: h\r\n\r\n",
                      query[] = "GET /x?index=5 HTTP/1.1\r\nHost: h\r\n\r\n";
    int fds[5];

    (void)state;
    for (size_t i = 0; i < 2; i++) {
        fds[i] = client_connect();
        assert_non_null(
            strstr(client_send(fds[i], query, sizeof query - 1, "fine"), "200 OK"));
    }
    fds[2] = client_connect();
    assert_non_null(
        strstr(client_send(fds[2], query, sizeof query - 1, NULL), "HTTP/1.1 429 "));
    close(fds[2]);
    assert_int_equal(full_reports, 1);
    for (int i = 0; i < 3; i++) { /* each connection is closed after its response */
        const char *got;

        fds[2] = client_connect();
        got = client_send(fds[2], brief, sizeof brief - 1, NULL);
        assert_non_null(strstr(got, "200 OK"));
        assert_non_null(strstr(got, "Connection: close"));
        close(fds[2]);
    }
    for (size_t i = 2; i < 5; i++)
        fds[i] = client_connect();
    assert_non_null(
        strstr(client_send(fds[4], brief, sizeof brief - 1, NULL), "HTTP/1.1 429 "));
    assert_int_equal(full_reports, 1); /* at most once a minute */
    for (size_t i = 0; i < 5; i++)
        close(fds[i]);
}

static size_t large_count; /* requests that answer_large() has answered */

static void answer_large(struct http_request *request, void *arg)
{
    static char text[64 << 10];

    (void)arg;
    large_count++;
    memset(text, 'x', sizeof text);
    http_reply(request, 200, "text/plain", text, sizeof text);
}

/* Pipelined requests do not block the event loop, and their answers do not fill the
 * memory while the client does not read. Every request is answered in the end. */
static void pipelined_requests_are_limited(void **state)
{
    static const char one[] = "GET /large HTTP/1.1\r\nHost: h\r\n\r\n";
    enum { REQUESTS = 1000, ANSWER = 64 << 10 };
    static char in[ANSWER];
    struct nm_buf all = { 0 };
    size_t before, got = 0;
    int fd = client_connect();

    (void)state;
    large_count = 0;
    http_route(server, NULL, "/large", answer_large, NULL);
    for (size_t i = 0; i < REQUESTS; i++)
        nm_buf_puts(&all, one);
    before = heap_bytes();
    assert_int_equal(send(fd, all.p, all.n, MSG_NOSIGNAL), all.n);
    while (!large_count)
        loop_step(NM_MILLISECOND);
    assert_in_range(large_count, 1, 4);
    for (size_t i = 0; i < 2 * REQUESTS; i++)
        loop_step(0);
    assert_in_range(heap_bytes() - before, 0, 4 << 20);
    while (large_count < REQUESTS || got < (size_t)REQUESTS * ANSWER) {
        ssize_t n = recv(fd, in, sizeof in, 0);

        assert_int_not_equal(n, 0);
        got += n > 0 ? (size_t)n : 0;
        if (n < 0)
            loop_step(NM_MILLISECOND);
    }
    assert_int_equal(large_count, REQUESTS);
    nm_buf_done(&all);
    close(fd);
}

/* Requests that were waiting behind a long response are read afterwards, also if the last
 * one has not arrived completely. */
static void reading_continues_after_a_long_response(void **state)
{
    enum { HEAD = 10000, BODY = 60000, LATE = 100 };
    struct nm_buf all = { 0 };
    int fd = client_connect();

    (void)state;
    received[0] = '\0';
    long_response.begun = 0;
    sem_init(&long_response.may, 0, 0);
    nm_buf_puts(&all, "GET /long HTTP/1.1\r\nHost: h\r\n\r\n"
                      "GET /b HTTP/1.1\r\nHost: h\r\n\r\n"
                      "PUT /c HTTP/1.1\r\nHost: h\r\nConnection: close\r\n");
    nm_buf_printf(&all, "Content-Length: %d\r\nX: %0*d\r\n\r\n%0*d", BODY, HEAD, 0, BODY,
                  0);
    assert_int_equal(send(fd, all.p, all.n - LATE, MSG_NOSIGNAL), all.n - LATE);
    for (int i = 0; i < 5 || !long_response.begun; i++)
        loop_step(NM_MILLISECOND);
    sem_post(&long_response.may);
    for (int i = 0; i < 1000 && !strstr(received, "/b"); i++)
        loop_step(NM_MILLISECOND);
    for (int i = 0; i < 5; i++)
        loop_step(NM_MILLISECOND);
    client_send(fd, (const char *)all.p + all.n - LATE, LATE, NULL);
    assert_string_equal(received, "GET /b 0;PUT /c 60000;");
    nm_buf_done(&all);
    close(fd);
}

/* An incomplete request is ended above the budget. An idle connection costs nothing. */
static void memory_of_open_requests_is_limited(void **state)
{
    static const char ask[] = "GET /x HTTP/1.1\r\nHost: h\r\n\r\n";
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    int idle = client_connect(), fd = client_connect();

    (void)state;
    net_charge_set_limit(loop, 16u << 20);
    client_send(idle, ask, strlen(ask), "fine");
    nm_buf_printf(&text, GET "Content-Length: %d\r\n\r\n%*s", 32 << 20, 32 << 20, "");
    assert_null(strstr(client_send(fd, (const char *)text.p, text.n, NULL), "fine"));
    assert_non_null(strstr(client_send(idle, ask, strlen(ask), "fine"), "fine"));
    close(idle);
    close(fd);
}

static void held_socket_on_closed(int code, void *arg)
{
    (void)code;
    (void)arg;
}

static void held_socket_on_message(struct http_socket *socket, const void *data,
                                   size_t size, void *arena)
{
    nm_arena_get(arena, 2 * BALLAST_BYTES);
    http_socket_text(socket, data, size);
}

static void handle_held(struct http_request *request, void *arg)
{
    static const struct http_socket_ops ops = { .message = held_socket_on_message,
                                                .closed = held_socket_on_closed };

    if (http_is_websocket(request)) {
        http_upgrade(request, &ops, http_arena(request));
        return;
    }
    http_begin(request, 200, "text/plain");
    http_write(request, "one", 3);
    *(struct http_request **)arg = request;
}

static void waiting_answer_is_charged(void **state)
{
    static const char ask[] = "GET /a/held HTTP/1.1\r\nHost: h\r\n\r\n";
    struct http_request *request = NULL;
    int fd = client_connect();

    (void)state;
    http_route(server, NULL, "/a/held", handle_held, &request);
    client_send(fd, ask, strlen(ask), "one");
    http_count_answer(request, 2 * BALLAST_BYTES);
    http_count_memory(request); /* as after further input */
    net_charge_set_limit(loop, BALLAST_BYTES);
    assert_false(net_charge_admits(loop, "127.0.0.1:1"));
    http_end(request);
    close(fd);
}

static void kept_messages_are_charged(void **state)
{
    static const char ask[] = "GET /a/held HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\n"
                              "Sec-WebSocket-Key: k\r\n\r\n\x81\x84\0\0\0\0kept";
    int fd = client_connect();

    (void)state;
    http_route(server, NULL, "/a/held", handle_held, NULL);
    assert_non_null(strstr(client_send(fd, ask, sizeof ask - 1, "kept"), "kept"));
    net_charge_set_limit(loop, BALLAST_BYTES);
    assert_false(net_charge_admits(loop, "127.0.0.1:1"));
    close(fd);
}

/* A request stays charged until its handler has finished, even without a connection. */
static void budget_ends_streams_and_websockets(void **state)
{
    static const char *const asks[] = {
        "GET /a/held HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\n"
        "Sec-WebSocket-Key: k\r\n\r\n\x81\xfe\xff\xffmask, and a part of the message",
        "GET /a/held HTTP/1.1\r\nHost: h\r\n\r\n",
    };
    struct http_request *request = NULL;
    const char *peer = "127.0.0.1:1";

    (void)state;
    http_route(server, NULL, "/a/held", handle_held, &request);
    for (size_t i = 0; i < NM_COUNT(asks); i++) {
        int fd = client_connect();
        bool is_charged;

        client_send(fd, asks[i], strlen(asks[i]), i ? "one" : "101");
        ballast_end_requests(loop, peer);
        assert_null(strstr(client_send(fd, "", 0, NULL), "0\r\n\r\n"));
        close(fd);
        is_charged = ballast_is_peer_charged(loop, peer);
        if (request)
            http_end(request);
        assert_int_equal(is_charged, request != NULL);
        assert_false(ballast_is_peer_charged(loop, peer));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(waiting_answer_is_charged, setup_small,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(kept_messages_are_charged, setup_small,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(budget_ends_streams_and_websockets, setup_small,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(memory_of_open_requests_is_limited, setup_small,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(ambiguous_requests_are_rejected, http_set_up,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(requests_can_arrive_byte_by_byte, http_set_up,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(long_bodies_need_admission, http_set_up,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(sending_client_gets_the_rejection, http_set_up,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(streams_depend_on_the_http_version, http_set_up,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(worker_writes_long_responses, http_set_up,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(number_of_writing_workers_is_limited, http_set_up,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(reading_continues_after_a_long_response,
                                        http_set_up, http_tear_down),
        cmocka_unit_test_setup_teardown(slow_connection_is_not_closed, http_set_up,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(headers_have_a_time_limit, setup_head,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(idle_connection_has_no_buffers, http_set_up,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(connections_of_an_address_are_limited,
                                        http_set_up, http_tear_down),
        cmocka_unit_test_setup_teardown(readers_share_a_response, http_set_up,
                                        http_tear_down),
        cmocka_unit_test_setup_teardown(connections_are_reserved_for_brief_requests,
                                        setup_small, http_tear_down),
        cmocka_unit_test_setup_teardown(pipelined_requests_are_limited, setup_small,
                                        http_tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
