/* SPDX-License-Identifier: Apache-2.0 */
/* Outgoing HTTP requests: answered, refused, canceled while they wait, and too many at
 * the same time. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <dlfcn.h>
#include <netdb.h>
#include <semaphore.h>
#include <signal.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#include "net/net.h"

#define MANY 40
#define DAY_S 86400

struct result {
    int done, errors, status;
    char text[200];
};

static void fetch_on_done(const struct nm_error *error, int status, const char *body,
                          size_t length, void *arg)
{
    struct result *result = arg;

    result->done++;
    result->errors += error != NULL;
    result->status = status;
    snprintf(result->text, sizeof result->text, "%.*s", error ? 200 : (int)length,
             error ? error->what : body);
}

/* ---- a server that answers one request --------------------------------------------- */
static void server_send_not_found(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    static const char answer[] =
        "HTTP/1.1 404 Not Found\r\nContent-Length: 5\r\n\r\nnever";

    (void)arg;
    nm_buf_drop(in, in->n);
    net_write(conn, answer, sizeof answer - 1);
    net_finish(conn);
}

static void on_closed(struct net_conn *conn, int err, void *arg)
{
    (void)conn;
    (void)err;
    (void)arg;
}

static const struct net_conn_ops ops = { .data = server_send_not_found,
                                         .closed = on_closed };

static void on_connection(struct net_conn *conn, void *arg)
{
    (void)arg;
    net_start(conn, &ops, NULL);
}

static struct net_listener *server_listen(struct net_loop *loop, char url[64])
{
    struct net_listener *li;

    assert_int_equal(
        net_listen(loop, "tcp://127.0.0.1:0", on_connection, NULL, &li, NM_UNREAD), 0);
    snprintf(url, 64, "http://127.0.0.1:%d/x", net_listener_port(li));
    return li;
}

/* ---- tests ------------------------------------------------------------------------- */
static void response_and_error_are_reported(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct result one = { 0 }, two = { 0 };
    char url[64];
    struct net_listener *li = server_listen(loop, url);

    (void)state;
    net_fetch(loop, &(struct nm_fetch){ .url = url, .form = "a=b" }, fetch_on_done, &one);
    assert_int_equal(one.done, 0);
    while (!one.done)
        net_loop_run_once(loop);
    assert_int_equal(one.errors, 0);
    assert_int_equal(one.status, 404);
    assert_string_equal(one.text, "never");
    net_listener_free(li);
    net_loop_run_once(loop);
    net_fetch(loop, &(struct nm_fetch){ .url = url }, fetch_on_done, &two);
    while (!two.done)
        net_loop_run_once(loop);
    assert_int_equal(two.errors, 1);
    assert_non_null(strstr(two.text, "connection refused"));
    net_loop_free(loop);
}

/* The address of the connection counts, whatever the URL names. */
static void requests_of_jobs_reach_only_allowed_addresses(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct result refused = { 0 }, allowed = { 0 };
    char url[64], address[32];
    struct net_listener *li = server_listen(loop, url);
    struct nm_fetch request = { .url = "http://example.org/",
                                .connect_to = address,
                                .allowed_networks = "127.0.0.2/32" };

    (void)state;
    snprintf(address, sizeof address, "127.0.0.1:%d", net_listener_port(li));
    net_fetch(loop, &request, fetch_on_done, &refused);
    request.allowed_networks = "10.0.0.0/8,127.0.0.1/32";
    net_fetch(loop, &request, fetch_on_done, &allowed);
    while (!refused.done || !allowed.done)
        net_loop_run_once(loop);
    assert_non_null(strstr(refused.text, "allowed_networks"));
    assert_int_equal(allowed.status, 404);
    net_listener_free(li);
    net_loop_run_once(loop);
    net_loop_free(loop);
}

/* The listener accepts the connections, but this loop does not run: all requests wait. */
static void canceled_requests_do_not_call_back(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct result seen = { 0 };
    void *pending[MANY];
    char url[64];
    struct net_listener *li = server_listen(loop, url);

    (void)state;
    for (int i = 0; i < MANY; i++)
        pending[i] =
            net_fetch(loop, &(struct nm_fetch){ .url = url }, fetch_on_done, &seen);
    for (int i = 0; i < MANY; i++)
        net_fetch_cancel(pending[i]);
    net_listener_free(li);
    net_loop_free(loop);
    assert_int_equal(seen.done, 0);
}

/* ---- requests to a server with a given answer -------------------------------------- */
struct exchange {
    struct net_loop *loop;
    struct net_listener *listener;
    char url[64];
    const char *answer;   /* NULL: the server does not answer */
    struct nm_buf frames; /* if not empty, the server sends them and does not close */
    struct net_tls *tls;  /* of the server, or NULL */
    char request[512];
    int closed_count, error_code;
    struct result result;
};

static void exchange_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct exchange *exchange = arg;

    net_write(conn, exchange->frames.p, exchange->frames.n);
    if (exchange->frames.n)
        exchange->answer = NULL;
    nm_buf_done(&exchange->frames);
    if (!strstr(nm_buf_cstr(in), "\r\n\r\n") || !exchange->answer)
        return;
    snprintf(exchange->request, sizeof exchange->request, "%s", nm_buf_cstr(in));
    nm_buf_drop(in, in->n);
    net_write(conn, exchange->answer, strlen(exchange->answer));
    net_finish(conn);
}

static void exchange_on_closed(struct net_conn *conn, int code, void *arg)
{
    (void)conn;
    (void)code;
    ((struct exchange *)arg)->closed_count++;
}

static void exchange_on_connection(struct net_conn *conn, void *arg)
{
    static const struct net_conn_ops handlers = { .data = exchange_on_data,
                                                  .closed = exchange_on_closed };
    struct exchange *exchange = arg;

    net_start(conn, &handlers, exchange);
    if (exchange->tls)
        net_tls_accept(conn, exchange->tls, false);
}

static void exchange_on_response(const struct net_response *response, void *arg)
{
    struct exchange *exchange = arg;

    exchange->error_code = response->error ? response->error->code : 0;
    fetch_on_done(response->error, response->status, response->body, response->body_size,
                  &exchange->result);
}

static int exchange_new(void **state)
{
    struct exchange *exchange = *state = nm_alloc(sizeof *exchange);

    signal(SIGPIPE, SIG_IGN);
    exchange->loop = net_loop_new();
    exchange->answer = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";
    assert_int_equal(net_listen(exchange->loop, "tcp://127.0.0.1:0",
                                exchange_on_connection, exchange, &exchange->listener,
                                NM_UNREAD),
                     0);
    snprintf(exchange->url, sizeof exchange->url, "http://127.0.0.1:%d/",
             net_listener_port(exchange->listener));
    return 0;
}

static int exchange_free(void **state)
{
    struct exchange *exchange = *state;

    net_listener_free(exchange->listener);
    net_loop_free(exchange->loop);
    free(exchange);
    return 0;
}

/* Sends the request, and returns its error code. */
static int exchange_run(struct exchange *exchange, struct net_request request)
{
    if (!request.fetch.url)
        request.fetch.url = exchange->url;
    exchange->result.done = 0;
    net_request_send(exchange->loop, &request, exchange_on_response, exchange);
    while (!exchange->result.done)
        net_loop_run_once(exchange->loop);
    return exchange->error_code;
}

static void responses_are_limited(void **state)
{
    _cleanup_(nm_buf_done) struct nm_buf answer = { 0 };
    struct net_request request = { .body_bytes_max = 4 };
    struct exchange *exchange = *state;

    assert_int_equal(exchange_run(exchange, request), -EFBIG);
    request.accepts_partial_body = true;
    assert_int_equal(exchange_run(exchange, request), 0);
    assert_string_equal(exchange->result.text, "hell");
    nm_buf_puts(&answer, "HTTP/1.1 200 OK\r\n");
    for (int i = 0; i < 200; i++)
        nm_buf_printf(&answer, "X: %01000d\r\n", i);
    exchange->answer = nm_buf_cstr(&answer);
    assert_int_equal(exchange_run(exchange, request), -EFBIG);
    exchange->answer = "HTTP/1.1 103 Early Hints\r\n\r\n";
    assert_int_not_equal(exchange_run(exchange, request), 0);
    exchange->answer = "HTTP/1.1 200 OK\r\nX: the headers do not end\r\n";
    assert_int_not_equal(exchange_run(exchange, request), 0);
    exchange->answer = NULL;
    request.fetch.timeout_ns = 20 * NM_MILLISECOND;
    assert_int_equal(exchange_run(exchange, request), -ETIME);
}

/* Calls a gRPC server that sends frames of an unknown type before its answer. */
static int exchange_run_grpc(struct exchange *exchange, int filler_count)
{
    static const char answer[] = "\0\0\1\1\4\0\0\0\1\x88" /* the status 200 */
                                 "\0\0\7\0\0\0\0\0\1\0\0\0\0\2ok"
                                 "\0\0\17\1\5\0\0\0\1\0\13grpc-status\1"
                                 "0";

    nm_buf_put(&exchange->frames, "\0\0\0\4\0\0\0\0\0", 9); /* SETTINGS */
    for (int i = 0; i < filler_count; i++)
        nm_buf_put(&exchange->frames, "\0\0\0\x63\0\0\0\0\0", 9);
    nm_buf_put(&exchange->frames, answer, sizeof answer - 1);
    return exchange_run(exchange,
                        (struct net_request){ .fetch.grpc = "",
                                              .fetch.allowed_networks = "127.0.0.1/32",
                                              .fetch.timeout_ns = NM_MINUTE,
                                              .body_bytes_max = 100 });
}

/* libcurl reads such frames in one call, for as long as they arrive. */
static void frames_without_content_are_limited(void **state)
{
    struct exchange *exchange = *state;

    assert_int_equal(exchange_run_grpc(exchange, 7000), 0);
    assert_string_equal(exchange->result.text, "ok");
    assert_int_equal(exchange_run_grpc(exchange, 8000), -EFBIG);
    while (exchange->closed_count < 2)
        net_loop_run_once(exchange->loop);
}

static void extensions_of_chunks_are_limited(void **state)
{
    _cleanup_(nm_buf_done) struct nm_buf answer = { 0 };
    struct net_request request = { .fetch.allowed_networks = "127.0.0.1/32",
                                   .body_bytes_max = 100 };
    struct exchange *exchange = *state;

    nm_buf_puts(&answer, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
    nm_buf_printf(&answer, "1\r\na\r\n1;%070000d\r\nb\r\n0\r\n\r\n", 0);
    exchange->answer = nm_buf_cstr(&answer);
    assert_int_equal(exchange_run(exchange, request), -EFBIG);
    request.accepts_partial_body = true;
    assert_int_equal(exchange_run(exchange, request), 0);
    assert_string_equal(exchange->result.text, "a");
}

static void headers_above_the_limit_are_too_large(void **state)
{
    _cleanup_free_ char *answer =
        nm_asprintf("HTTP/1.1 200 OK\r\nX: %070000d\r\n\r\n", 0);
    const struct net_request request = { .fetch.allowed_networks = "127.0.0.1/32",
                                         .body_bytes_max = 100,
                                         .accepts_partial_body = true };
    struct exchange *exchange = *state;

    exchange->answer = answer;
    assert_int_equal(exchange_run(exchange, request), -EFBIG);
}

static void exchange_on_poll(void *arg)
{
    (void)arg;
}

/* Runs one loop iteration that waits for at most a millisecond. */
static void exchange_poll(struct exchange *exchange)
{
    struct nm_env *env = net_loop_env(exchange->loop);
    struct nm_timer timer = { 0 };

    env_timer(env, &timer, NM_MILLISECOND, exchange_on_poll, NULL);
    net_loop_run_once(exchange->loop);
    env_timer_cancel(env, &timer);
}

/* Closing a socket with unread input resets its connection. */
static void reset_is_reported_through_the_relay(void **state)
{
    struct sockaddr_in address = { .sin_family = AF_INET,
                                   .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), fd;
    struct exchange *exchange = *state;
    socklen_t size = sizeof address;
    char byte;

    assert_int_equal(bind(listener, (struct sockaddr *)&address, size), 0);
    assert_int_equal(listen(listener, 1), 0);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&address, &size), 0);
    snprintf(exchange->url, sizeof exchange->url, "http://127.0.0.1:%d/",
             ntohs(address.sin_port));
    net_request_send(exchange->loop,
                     &(struct net_request){ .fetch.url = exchange->url,
                                            .fetch.allowed_networks = "127.0.0.1/32" },
                     exchange_on_response, exchange);
    while ((fd = accept(listener, NULL, NULL)) < 0)
        exchange_poll(exchange);
    while (recv(fd, &byte, 1, MSG_DONTWAIT) < 0)
        exchange_poll(exchange);
    close(fd);
    close(listener);
    while (!exchange->result.done)
        net_loop_run_once(exchange->loop);
    assert_non_null(strstr(exchange->result.text, "connection reset by peer"));
}

static void request_uses_no_proxy_and_no_redirect(void **state)
{
    struct exchange *exchange = *state;

    exchange->answer = "HTTP/1.1 302 Found\r\nLocation: /other\r\n\r\n";
    unsetenv("no_proxy");
    unsetenv("NO_PROXY");
    setenv("http_proxy", "http://127.0.0.1:1", 1);
    exchange_run(exchange, (struct net_request){ 0 });
    unsetenv("http_proxy");
    assert_int_equal(exchange->error_code, 0);
    assert_int_equal(exchange->result.status, 302);
}

static void connection_without_request_is_closed(void **state)
{
    struct exchange *exchange = *state;

    assert_int_equal(
        exchange_run(exchange, (struct net_request){ .only_connects = true }), 0);
    while (!exchange->closed_count)
        net_loop_run_once(exchange->loop);
    assert_string_equal(exchange->request, "");
}

/* Returns the result of a handshake for "a.test". The server's certificate has this name
 * and age, is valid for one day, and comes from an unknown authority. */
static int exchange_check_certificate(struct exchange *exchange, const char *name,
                                      int64_t age_s)
{
    _cleanup_(nm_buf_done) struct nm_buf ca = { 0 }, ca_key = { 0 }, chain = { 0 },
                                         key = { 0 };
    const struct cert_subject subject = { .common_name = "Test" };
    const struct cert_leaf leaf = { .common_name = name, .dns = &name, .dns_n = 1 };
    int64_t start_s = time(NULL) - age_s;
    int fd = memfd_create("certificate", 0), closed_count = exchange->closed_count, code;
    char path[64], url[64];
    const struct net_tls_options options = { .ca_file = path,
                                             .cert_file = path,
                                             .key_file = path,
                                             .min_version = "",
                                             .ciphers = "" };

    assert_int_equal(
        cert_make_ca(&subject, NULL, 0, 10 * DAY_S, start_s, &ca, &ca_key, NM_UNREAD), 0);
    assert_int_equal(
        cert_make(&leaf, &ca, &ca_key, DAY_S, start_s, &chain, &key, NM_UNREAD), 0);
    assert_int_equal(write(fd, chain.p, chain.n), chain.n);
    assert_int_equal(write(fd, key.p, key.n), key.n);
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    assert_int_equal(net_tls_new(&options, &exchange->tls, NM_UNREAD), 0);
    close(fd);
    snprintf(url, sizeof url, "https%s", exchange->url + strlen("http"));
    code = exchange_run(exchange,
                        (struct net_request){ .fetch.url = url,
                                              .fetch.any_certificate = true,
                                              .fetch.allowed_networks = "127.0.0.0/8",
                                              .server_name = "a.test",
                                              .certificate_names = "a.test",
                                              .only_connects = true });
    while (exchange->closed_count == closed_count)
        net_loop_run_once(exchange->loop);
    net_tls_free(nm_take(&exchange->tls));
    return code;
}

static void any_authority_still_needs_name_and_dates(void **state)
{
    assert_int_equal(exchange_check_certificate(*state, "a.test", DAY_S / 2), 0);
    assert_int_equal(exchange_check_certificate(*state, "b.test", DAY_S / 2),
                     -EKEYREJECTED);
    assert_int_equal(exchange_check_certificate(*state, "a.test", 2 * DAY_S),
                     -EKEYREJECTED);
}

static sem_t lookup_started, lookup_released, hanging_started, hanging_released;

/* Replaces the function of the C library. The name "slow.test" resolves to 127.0.0.1, but
 * only after lookup_released. The lookup of "hanging.test" fails after hanging_released.
 */
__attribute__((visibility("default"))) int getaddrinfo(const char *name,
                                                       const char *service,
                                                       const struct addrinfo *hints,
                                                       struct addrinfo **ret)
{
    void *symbol = dlsym(RTLD_NEXT, "getaddrinfo");
    typeof(getaddrinfo) *original;

    memcpy(&original, &symbol, sizeof original);
    if (hints && (hints->ai_flags & AI_NUMERICHOST))
        return original(name, service, hints, ret);
    if (hints && hints->ai_family == AF_INET6) /* libcurl 8.23 asks for each family */
        return EAI_NONAME;
    if (nm_streq(nm_s(name), "slow.test")) {
        sem_post(&lookup_started);
        sem_wait(&lookup_released);
        name = "127.0.0.1";
    }
    if (nm_streq(nm_s(name), "hanging.test")) {
        sem_post(&hanging_started);
        sem_wait(&hanging_released);
        return EAI_NONAME;
    }
    if (nm_streq(nm_s(name), "many.test")) {
        for (int i = 8; i > 0; i--, ret = &(*ret)->ai_next) {
            _cleanup_free_ char *address = nm_asprintf("127.0.0.%d", i);

            if (original(address, service, hints, ret) != 0)
                abort();
        }
        return 0;
    }
    return original(name, service, hints, ret);
}

/* The listener has only the last of the eight addresses of "many.test". */
static void next_address_is_tried_after_a_refusal(void **state)
{
    struct exchange *exchange = *state;
    _cleanup_free_ char *url =
        nm_asprintf("http://many.test:%d/", net_listener_port(exchange->listener));
    struct net_request request = { .fetch.url = url,
                                   .fetch.allowed_networks = "127.0.0.0/8",
                                   .fetch.timeout_ns = NM_MINUTE };

    assert_int_equal(exchange_run(exchange, request), 0);
    request.only_connects = true;
    assert_int_equal(exchange_run(exchange, request), 0);
    request.fetch.url = "http://many.test:1/";
    assert_int_equal(exchange_run(exchange, request), -ECONNREFUSED);
}

/* This test hangs if the loop waits for a lookup. */
static void slow_lookup_does_not_block_the_loop(void **state)
{
    struct exchange *exchange = *state, canceled = { 0 };
    _cleanup_free_ char *url =
        nm_asprintf("http://slow.test:%d/", net_listener_port(exchange->listener));
    struct net_request request = { .fetch.url = url, .fetch.timeout_ns = NM_MINUTE };
    struct net_transfer *transfer;

    sem_init(&lookup_started, 0, 0);
    sem_init(&lookup_released, 0, 0);
    transfer =
        net_request_send(exchange->loop, &request, exchange_on_response, &canceled);
    while (sem_trywait(&lookup_started) < 0)
        exchange_run(exchange, (struct net_request){ 0 });
    net_fetch_cancel(transfer);
    request.fetch.timeout_ns = 20 * NM_MILLISECOND;
    assert_int_equal(exchange_run(exchange, request), -ETIME);
    assert_int_equal(exchange_run(exchange, (struct net_request){ 0 }), 0);
    for (int i = 0; i < 3; i++)
        sem_post(&lookup_released);
    request.fetch.timeout_ns = NM_MINUTE;
    assert_int_equal(exchange_run(exchange, request), 0);
    assert_int_equal(canceled.result.done, 0);
}

/* The checks of a job time out again and again, while their lookups continue. */
static void hanging_lookups_are_limited(void **state)
{
    struct exchange *exchange = *state;
    struct net_request request = { .fetch.url = "http://hanging.test:1/",
                                   .fetch.allowed_networks = "127.0.0.1/32",
                                   .fetch.timeout_ns = NM_MINUTE };
    const struct net_request literal = { .fetch.allowed_networks = "127.0.0.1/32" };
    _cleanup_free_ char *url =
        nm_asprintf("http://localhost:%d/", net_listener_port(exchange->listener));
    struct net_request neighbor = request;
    struct exchange slow = { 0 };
    int count = 0;

    sem_init(&hanging_started, 0, 0);
    sem_init(&hanging_released, 0, 0);
    for (; count < 200 && !slow.result.done; count++) {
        struct net_transfer *transfer =
            net_request_send(exchange->loop, &request, exchange_on_response, &slow);

        while (!slow.result.done && sem_trywait(&hanging_started) < 0)
            assert_int_equal(exchange_run(exchange, literal), 0);
        if (!slow.result.done)
            net_fetch_cancel(transfer);
    }
    assert_int_equal(slow.error_code, -EAGAIN);
    neighbor.fetch.url = url;
    neighbor.tenant = "neighbor";
    assert_int_equal(exchange_run(exchange, neighbor), 0);
    while (count--)
        sem_post(&hanging_released);
    while (exchange_run(exchange, request) == -EAGAIN)
        continue;
    assert_int_equal(exchange->error_code, -EHOSTUNREACH);
    /* A remaining thread would take a release of the next test. */
    while (sem_getvalue(&hanging_released, &count) == 0 && count > 0)
        assert_int_equal(exchange_run(exchange, literal), 0);
}

static void (*original_timer_set)(struct nm_env *env, struct nm_timer *timer,
                                  int64_t after_ns);
static int64_t slow_lookup_ns;

static void lookup_timer_set(struct nm_env *env, struct nm_timer *timer, int64_t after_ns)
{
    original_timer_set(env, timer, after_ns == NM_SECOND ? slow_lookup_ns : after_ns);
}

/* Replaces the second after which a lookup counts as slow. */
static void exchange_set_slow_lookup(struct exchange *exchange, int64_t after_ns)
{
    struct nm_env *env = net_loop_env(exchange->loop);

    original_timer_set = env->timer_set;
    env->timer_set = lookup_timer_set;
    slow_lookup_ns = after_ns;
}

/* Each lookup is a thread, whose CPU time depends on the answer of the job's server. */
static void exchange_check_lookups(struct exchange *exchange, int running_count)
{
    enum { COUNT = 80 };
    struct exchange results[COUNT] = { 0 }, canceled = { 0 };
    _cleanup_free_ char *url =
        nm_asprintf("http://localhost:%d/", net_listener_port(exchange->listener));
    struct net_request request = { .fetch.url = "http://hanging.test:1/",
                                   .fetch.allowed_networks = "127.0.0.1/32",
                                   .fetch.timeout_ns = NM_MINUTE };
    struct net_request neighbor = request;
    const char *odd_urls[] = { "https://[bad.cafe]:1/", "https://1.2.3.4.5:1/",
                               "https:///" };
    struct net_transfer *waiting[1 + NM_COUNT(odd_urls)];

    neighbor.fetch.url = url;
    neighbor.tenant = "neighbor";
    sem_init(&hanging_started, 0, 0);
    sem_init(&hanging_released, 0, 0);
    for (int i = 0; i < COUNT; i++)
        net_request_send(exchange->loop, &request, exchange_on_response, &results[i]);
    request.fetch.timeout_ns = 1; /* The timeout does not run while a request waits. */
    for (size_t i = 0; i < NM_COUNT(waiting); i++) {
        if (i > 0) {
            request.fetch.url = odd_urls[i - 1];
            request.server_name = "localhost";
        }
        waiting[i] =
            net_request_send(exchange->loop, &request, exchange_on_response, &canceled);
    }
    for (int i = 0; i < running_count; i++)
        while (sem_trywait(&hanging_started) < 0)
            assert_int_equal(exchange_run(exchange, neighbor), 0);
    assert_int_equal(exchange_run(exchange, neighbor), 0);
    assert_int_equal(sem_trywait(&hanging_started), -1);
    assert_false(canceled.result.done);
    for (size_t i = 0; i < NM_COUNT(waiting); i++)
        net_fetch_cancel(waiting[i]);
    for (int i = 0; i < COUNT; i++)
        sem_post(&hanging_released);
    for (int i = 0; i < COUNT; i++) {
        while (!results[i].result.done)
            assert_int_equal(exchange_run(exchange, neighbor), 0);
        assert_int_equal(results[i].error_code, -EHOSTUNREACH);
    }
}

static void further_lookups_of_a_tenant_wait(void **state)
{
    exchange_set_slow_lookup(*state, 60 * NM_MINUTE);
    exchange_check_lookups(*state, 16);
}

static void slow_lookups_have_a_higher_limit(void **state)
{
    exchange_set_slow_lookup(*state, 0);
    exchange_check_lookups(*state, 64);
}

static void dial_store_result(struct net_conn *conn, const struct nm_error *error,
                              void *arg)
{
    fetch_on_done(error, 0, "", 0, arg);
    if (conn)
        net_close(conn);
}

/* libuv resolves two names at a time, and a stranger can name hosts in a join. */
static void dial_does_not_wait_for_other_lookups(void **state)
{
    enum { RUNNING = 2 };
    struct exchange *exchange = *state;
    _cleanup_free_ char *address =
        nm_asprintf("127.0.0.1:%d", net_listener_port(exchange->listener));
    struct result hanging = { 0 }, expired = { 0 }, numeric = { 0 };

    sem_init(&hanging_started, 0, 0);
    sem_init(&hanging_released, 0, 0);
    for (int i = 0; i < RUNNING; i++) {
        net_dial(exchange->loop, "hanging.test:1", NM_MINUTE, dial_store_result,
                 &hanging);
        sem_wait(&hanging_started);
    }
    net_dial(exchange->loop, "hanging.test:1", 1, dial_store_result, &expired);
    net_dial_cancel(
        net_dial(exchange->loop, address, NM_MINUTE, dial_store_result, &numeric));
    net_dial(exchange->loop, address, 30 * NM_SECOND, dial_store_result, &numeric);
    while (!numeric.done || !expired.done || (!numeric.errors && !exchange->closed_count))
        net_loop_run_once(exchange->loop);
    for (int i = 0; i <= RUNNING; i++)
        sem_post(&hanging_released);
    net_dial(exchange->loop, "localhost:1", NM_MINUTE, dial_store_result, &hanging);
    while (hanging.done <= RUNNING || net_dial_is_resolving(exchange->loop))
        net_loop_run_once(exchange->loop);
    assert_int_equal(numeric.done, 1);
    assert_int_equal(numeric.errors, 0);
    assert_int_equal(sem_trywait(&hanging_started), -1); /* The third has never run. */
}

static void lookup_counts_after_its_dial(void **state)
{
    struct exchange *exchange = *state;
    struct result result = { 0 };

    sem_init(&hanging_started, 0, 0);
    sem_init(&hanging_released, 0, 0);
    net_dial(exchange->loop, "hanging.test:1", 1, dial_store_result, &result);
    sem_wait(&hanging_started);
    while (!result.done)
        net_loop_run_once(exchange->loop);
    assert_true(net_dial_is_resolving(exchange->loop));
    sem_post(&hanging_released);
    while (net_dial_is_resolving(exchange->loop))
        net_loop_run_once(exchange->loop);
}

#define EXCHANGE_TEST(f) cmocka_unit_test_setup_teardown(f, exchange_new, exchange_free)

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(response_and_error_are_reported),
        cmocka_unit_test(requests_of_jobs_reach_only_allowed_addresses),
        cmocka_unit_test(canceled_requests_do_not_call_back),
        EXCHANGE_TEST(slow_lookup_does_not_block_the_loop),
        EXCHANGE_TEST(next_address_is_tried_after_a_refusal),
        EXCHANGE_TEST(hanging_lookups_are_limited),
        EXCHANGE_TEST(further_lookups_of_a_tenant_wait),
        EXCHANGE_TEST(slow_lookups_have_a_higher_limit),
        EXCHANGE_TEST(dial_does_not_wait_for_other_lookups),
        EXCHANGE_TEST(lookup_counts_after_its_dial),
        EXCHANGE_TEST(responses_are_limited),
        EXCHANGE_TEST(frames_without_content_are_limited),
        EXCHANGE_TEST(extensions_of_chunks_are_limited),
        EXCHANGE_TEST(headers_above_the_limit_are_too_large),
        EXCHANGE_TEST(reset_is_reported_through_the_relay),
        EXCHANGE_TEST(request_uses_no_proxy_and_no_redirect),
        EXCHANGE_TEST(connection_without_request_is_closed),
        EXCHANGE_TEST(any_authority_still_needs_name_and_dates),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
