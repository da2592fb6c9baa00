/* SPDX-License-Identifier: Apache-2.0 */
/* Large requests over the network: admitted by region and token, decoded by a worker
 * thread, with limited memory. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/request_limits.h"
#include "net/net.h"
#include "rpc/admission.h"
#include "rpc/internal.h"
#include "rpc/wire.h"

struct world {
    struct net_loop *loop;
    struct rpc_server *server;
    struct nm_buf out, in; /* bytes to the server and from the server */
    const char *refusal;   /* the reason why requests are rejected, or NULL */
    char region[32], token[64];
    size_t asked, served, allocs;
    rpc_guard_cb *go; /* a request that waits for its admission */
    void *go_arg;
};

static void on_update_alloc(struct rpc_call *c, void *arg)
{
    struct world *w = arg;

    w->served++;
    w->allocs = ((const struct nm_alloc_update_request *)c->req)->alloc.n;
    rpc_reply(c);
}

static void on_admission(const struct rpc_envelope *env, rpc_guard_cb *go, void *go_arg,
                         void *arg)
{
    struct world *w = arg;
    struct nm_error e = { 0 };

    w->asked++;
    assert_int_equal(env->method->id, RPC_node_update_alloc);
    snprintf(w->region, sizeof w->region, "%s", env->region);
    snprintf(w->token, sizeof w->token, "%s", env->token);
    if (w->refusal)
        nm_fail(&e, NM_EDENIED, "%s", w->refusal);
    go(w->refusal ? &e : NULL, go_arg);
}

static int large_set_up(void **state)
{
    struct world *w = nm_alloc(sizeof *w);
    struct nm_error e = { 0 };

    w->loop = net_loop_new();
    w->server = rpc_server_new(net_loop_env(w->loop));
    rpc_handle(w->server, RPC_node_update_alloc, on_update_alloc, w);
    rpc_set_admission(w->server, on_admission, w);
    assert_int_equal(rpc_listen(w->server, w->loop, "127.0.0.1:0", &e), 0);
    *state = w;
    return 0;
}

static int large_tear_down(void **state)
{
    struct world *w = *state;

    rpc_server_close(w->server);
    while (!rpc_server_idle(w->server))
        net_loop_run_once(w->loop);
    rpc_server_free(w->server);
    net_loop_free(w->loop);
    nm_buf_done(&w->out);
    nm_buf_done(&w->in);
    free(w);
    return 0;
}

static void put_text(struct nm_buf *b, const char *s)
{
    nm_msgpack_put_str(b, s, strlen(s));
}

/* Adds a call of Node.UpdateAlloc whose allocations are n times the same byte. The token
 * comes last, as Nomad's clients send it. */
static void put_call(struct world *w, size_t n, uint8_t element, const char *token)
{
    wire_header_write(&w->out,
                      &(struct wire_header){ .seq = 65537, .method = "Node.UpdateAlloc" },
                      false);
    nm_msgpack_put_map(&w->out, 3);
    put_text(&w->out, "Alloc");
    nm_msgpack_put_array(&w->out, (uint32_t)n);
    for (size_t i = 0; i < n; i++)
        nm_buf_putc(&w->out, element);
    put_text(&w->out, "Region");
    put_text(&w->out, "global");
    put_text(&w->out, "AuthToken");
    put_text(&w->out, token);
}

/* Sends the queued data and runs the loop until the response contains `text`. */
static void send_and_expect(struct world *w, const char *text)
{
    struct sockaddr_in to = { .sin_family = AF_INET,
                              .sin_port = htons((uint16_t)rpc_port(w->server)),
                              .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    char in[4096];
    size_t at = 0;
    ssize_t n = 0;

    assert_int_equal(connect(fd, (const struct sockaddr *)&to, sizeof to), 0);
    assert_int_equal(send(fd, "\x01", 1, 0), 1);
    fcntl(fd, F_SETFL, O_NONBLOCK);
    nm_buf_clear(&w->in);
    while (!w->in.n || !memmem(w->in.p, w->in.n, text, strlen(text))) {
        if (at < w->out.n &&
            (n = send(fd, w->out.p + at, w->out.n - at, MSG_NOSIGNAL)) > 0)
            at += (size_t)n;
        net_loop_run_once(w->loop);
        while ((n = recv(fd, in, sizeof in, 0)) > 0)
            nm_buf_put(&w->in, in, (size_t)n);
        if (n == 0)
            fail_msg("closed without '%s' in the answer '%s'", text, nm_buf_cstr(&w->in));
    }
    close(fd);
    nm_buf_clear(&w->out);
}

static void request_is_rejected_before_it_is_decoded(void **state)
{
    struct world *w = *state;

    w->refusal = "no right here";
    put_call(w, 1000000, 0xc0, "secret-token");
    send_and_expect(w, "no right here");
    assert_int_equal(w->asked, 1);
    assert_int_equal(w->served, 0);
    assert_string_equal(w->region, "global");
    assert_string_equal(w->token, "secret-token");
}

static void request_with_too_much_memory_is_rejected(void **state)
{
    struct world *w = *state;

    put_call(w, 1000000, 0xc0, "t");
    send_and_expect(w, "MiB of memory");
    put_call(w, NM_DECODE_LOOP_MAX / 2, 0x80, "t"); /* decoded on the loop */
    send_and_expect(w, "MiB of memory");
    assert_int_equal(w->asked, 1);
    assert_int_equal(w->served, 0);
}

static void large_requests_are_served(void **state)
{
    struct world *w = *state;
    struct nm_arena *a = nm_arena_new();
    struct nm_alloc_update_request *req = NM_NEW(a, nm_alloc_update_request);

    for (int i = 0; i < 3000; i++) {
        struct nm_alloc *alloc = NM_NEW(a, nm_alloc);

        alloc->id = "5f0a2c9e-6c1b-4a55-9d0c-6a3a1d1c0f11";
        nm_list_push(a, &req->alloc, alloc);
    }
    req->opt.region = "global";
    req->opt.auth_token = "t";
    for (int i = 0; i < 2; i++) { /* the second waits behind the first */
        wire_header_write(
            &w->out, &(struct wire_header){ .seq = 77, .method = "Node.UpdateAlloc" },
            false);
        nm_msgpack_encode(&nm_alloc_update_request_schema, req, &w->out);
        assert_true(w->out.n > NM_DECODE_LOOP_MAX);
    }
    put_call(w, 3, 0x80, "t");
    nm_arena_unref(a);
    send_and_expect(w, "\xce\x00\x01\x00\x01"); /* number of the last call */
    assert_int_equal(w->served, 3);
    assert_int_equal(w->asked, 2);
    assert_int_equal(w->allocs, 3);
}

static void on_admission_wait(const struct rpc_envelope *env, rpc_guard_cb *go,
                              void *go_arg, void *arg)
{
    struct world *w = arg;

    (void)env;
    w->asked++;
    w->go = go;
    w->go_arg = go_arg;
}

/* A request counts against the memory of the server until it is decoded. */
static void waiting_requests_count_as_memory(void **state)
{
    struct world *w = *state;
    struct sockaddr_in to = { .sin_family = AF_INET,
                              .sin_port = htons((uint16_t)rpc_port(w->server)),
                              .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    rpc_set_admission(w->server, on_admission_wait, w);
    assert_int_equal(connect(fd, (const struct sockaddr *)&to, sizeof to), 0);
    put_call(w, 100000, 0x80, "t");
    assert_int_equal(send(fd, "\x01", 1, 0), 1);
    for (size_t at = 0; !w->asked;) {
        ssize_t n = send(fd, w->out.p + at, w->out.n - at, MSG_DONTWAIT | MSG_NOSIGNAL);

        at += n > 0 ? (size_t)n : 0;
        net_loop_run_once(w->loop);
    }
    assert_in_range(w->server->undecoded, 100000, 200000);
    close(fd);
    w->go(NULL, w->go_arg);
    while (w->server->decoding)
        net_loop_run_once(w->loop);
    assert_int_equal(w->server->undecoded, 0);
}

static void long_tokens_are_rejected(void **state)
{
    struct world *w = *state;
    char *token = nm_alloc(NM_TOKEN_MAX + 2);

    memset(token, 'x', NM_TOKEN_MAX + 1);
    put_call(w, 0, 0, token);
    send_and_expect(w, "Permission denied: the token has 16385 bytes");
    put_call(w, 1000000, 0xc0, token);
    send_and_expect(w, "Permission denied: the token has 16385 bytes");
    assert_int_equal(w->asked + w->served, 0);
    token[NM_TOKEN_MAX] = '\0';
    put_call(w, 0, 0, token);
    send_and_expect(w, "Node.UpdateAlloc");
    assert_int_equal(w->served, 1);
    free(token);
}

/* The scan finds both texts, however the bytes arrive, and only at the top level. */
static void scan_finds_region_and_token(void **state)
{
    struct nm_buf b = { 0 };
    struct wire_scan s = { 0 };

    (void)state;
    nm_msgpack_put_map(&b, 4);
    put_text(&b, "Job");
    nm_msgpack_put_map(&b, 2);
    put_text(&b, "Region");
    put_text(&b, "inner");
    put_text(&b, "AuthToken");
    nm_msgpack_put_array(&b, 1);
    put_text(&b, "AuthToken");
    put_text(&b, "region");
    put_text(&b, "eu");
    put_text(&b, "AuthToken");
    put_text(&b, "first");
    put_text(&b, "AuthToken");
    put_text(&b, "last");
    for (size_t n = 0; n < b.n; n++)
        assert_int_equal(wire_scan(&s, b.p, n), 0);
    assert_int_equal(wire_scan(&s, b.p, b.n), 1);
    assert_int_equal(s.region.n, 2);
    assert_memory_equal(b.p + s.region.offset, "eu", 2);
    assert_int_equal(s.token.n, 4);
    assert_memory_equal(b.p + s.token.offset, "last", 4);
    nm_buf_done(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(request_is_rejected_before_it_is_decoded,
                                        large_set_up, large_tear_down),
        cmocka_unit_test_setup_teardown(request_with_too_much_memory_is_rejected,
                                        large_set_up, large_tear_down),
        cmocka_unit_test_setup_teardown(large_requests_are_served, large_set_up,
                                        large_tear_down),
        cmocka_unit_test_setup_teardown(waiting_requests_count_as_memory, large_set_up,
                                        large_tear_down),
        cmocka_unit_test_setup_teardown(long_tokens_are_rejected, large_set_up,
                                        large_tear_down),
        cmocka_unit_test(scan_finds_region_and_token),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
