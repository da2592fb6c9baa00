/* SPDX-License-Identifier: Apache-2.0 */
/* Limits for a single address on the port that servers and clients share. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/request_limits.h"
#include "net/net.h"
#include "rpc/rpc.h"

#define HANDSHAKE (50 * NM_MILLISECOND)

struct world {
    struct net_loop *loop;
    struct rpc_server *server;
};

static int limits_set_up(void **state)
{
    struct world *world = nm_alloc(sizeof *world);
    struct nm_error error = { 0 };

    world->loop = net_loop_new();
    world->server = rpc_server_new(net_loop_env(world->loop));
    *state = world;
    return rpc_listen(world->server, world->loop, "tcp://127.0.0.1:0", &error);
}

static int limits_tear_down(void **state)
{
    struct world *world = *state;

    rpc_server_close(world->server);
    while (!rpc_server_idle(world->server))
        net_loop_run_once(world->loop);
    rpc_server_free(world->server);
    net_loop_free(world->loop);
    free(world);
    return 0;
}

static int client_connect_from(const struct world *world, uint32_t address)
{
    struct sockaddr_in from = { .sin_family = AF_INET,
                                .sin_addr.s_addr = htonl(address) };
    struct sockaddr_in to = { .sin_family = AF_INET,
                              .sin_port = htons((uint16_t)rpc_port(world->server)),
                              .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    assert_int_equal(bind(fd, (const struct sockaddr *)&from, sizeof from), 0);
    assert_int_equal(connect(fd, (const struct sockaddr *)&to, sizeof to), 0);
    return fd;
}

static int client_connect(const struct world *world)
{
    return client_connect_from(world, INADDR_LOOPBACK);
}

static void timer_wake_loop(void *arg)
{
    (void)arg;
}

/* Runs the loop for this time. Returns true if the server has closed the connection. */
static bool connection_is_closed(struct world *world, int fd, int64_t ns)
{
    struct nm_env *env = net_loop_env(world->loop);
    int64_t end = env_mono(env) + ns;
    char byte;

    while (env_mono(env) < end) {
        struct nm_timer timer = { 0 };

        env_timer(env, &timer, 5 * NM_MILLISECOND, timer_wake_loop, NULL);
        net_loop_run_once(world->loop);
        env_timer_cancel(env, &timer);
        if (recv(fd, &byte, 1, MSG_DONTWAIT) == 0)
            return true;
    }
    return false;
}

/* One address cannot use all connections (CVE-2020-7218). */
static void connections_of_an_address_are_limited(void **state)
{
    struct world *world = *state;
    int fds[3];

    rpc_set_limits(world->server, 2, NM_MINUTE);
    for (size_t i = 0; i < NM_COUNT(fds); i++)
        fds[i] = client_connect(world);
    assert_true(connection_is_closed(world, fds[2], NM_MINUTE));
    assert_false(connection_is_closed(world, fds[0], 20 * NM_MILLISECOND));
    for (size_t i = 0; i < NM_COUNT(fds); i++)
        close(fds[i]);
}

/* The server closes a connection that does not select a protocol. */
static void silent_connection_is_closed(void **state)
{
    struct world *world = *state;
    int fd;

    rpc_set_limits(world->server, 2, HANDSHAKE);
    fd = client_connect(world);
    assert_true(connection_is_closed(world, fd, NM_MINUTE));
    close(fd);
}

/* ---- callers that do not read ------------------------------------------------------ */
#define CALL_SIZE 256

/* Appends a call of an unknown method. The answer repeats the name twice. */
static void call_put(struct nm_buf *out)
{
    char name[CALL_SIZE - 19];

    memset(name, 'x', sizeof name);
    nm_buf_puts(out, "\x81\xadServiceMethod\xd9");
    nm_buf_put(out, &(uint8_t){ sizeof name }, 1);
    nm_buf_put(out, name, sizeof name);
    nm_buf_puts(out, "\x91\xc0");
}

/* Appends the header of a yamux frame for stream 1. */
static void frame_put(struct nm_buf *out, uint8_t type, uint8_t flags, uint32_t length)
{
    uint32_t words[] = { htonl((uint32_t)type << 16 | flags), htonl(1), htonl(length) };

    nm_buf_put(out, words, sizeof words);
}

static void server_poll(struct world *world)
{
    struct nm_timer timer = { 0 };

    env_timer(net_loop_env(world->loop), &timer, 0, timer_wake_loop, NULL);
    net_loop_run_once(world->loop);
    env_timer_cancel(net_loop_env(world->loop), &timer);
}

/* Sends the bytes. Returns false if the server does not take them. */
static bool client_send(struct world *world, int fd, const struct nm_buf *bytes)
{
    size_t sent = 0;

    for (int refusals = 0; sent < bytes->n && refusals < 1000; refusals++) {
        ssize_t n =
            send(fd, bytes->p + sent, bytes->n - sent, MSG_DONTWAIT | MSG_NOSIGNAL);

        sent += n > 0 ? (size_t)n : 0;
        server_poll(world);
    }
    return sent == bytes->n;
}

/* Removes the complete yamux frames. Returns true if one of them has the flag FIN. */
static bool frames_take(struct nm_buf *in)
{
    uint32_t words[3];

    while (in->n >= sizeof words) {
        size_t size;

        memcpy(words, in->p, sizeof words);
        if (ntohl(words[0]) & 4)
            return true;
        size = sizeof words + (in->p[1] == 0 ? ntohl(words[2]) : 0);
        if (in->n < size)
            break;
        nm_buf_drop(in, size);
    }
    return false;
}

/* Sends many calls on one channel and reads afterwards. Returns the number of bytes that
 * the server answers before it ends the channel, or has answered `wanted` bytes. */
static size_t channel_flood(struct world *world, bool multiplexed, size_t call_count,
                            size_t wanted)
{
    static char received[1 << 16];
    struct nm_buf out = { 0 }, in = { 0 };
    int fd = client_connect(world);
    size_t total = 0;

    nm_buf_putc(&out, multiplexed ? 3 : 1);
    if (multiplexed)
        frame_put(&out, 1, 1, 1u << 30); /* opens the stream with a huge window */
    for (size_t i = 0; i < call_count; i++) {
        if (multiplexed)
            frame_put(&out, 0, 0, CALL_SIZE);
        call_put(&out);
        if (i % 64 == 63) {
            if (!client_send(world, fd, &out))
                break;
            nm_buf_clear(&out);
        }
    }
    while (total < wanted) {
        ssize_t n = recv(fd, received, sizeof received, MSG_DONTWAIT);

        if (n == 0 || (n < 0 && errno != EAGAIN))
            break;
        total += n > 0 ? (size_t)n : 0;
        if (multiplexed && n > 0)
            nm_buf_put(&in, received, (size_t)n);
        if (frames_take(&in))
            break;
        server_poll(world);
    }
    nm_buf_done(&in);
    nm_buf_done(&out);
    close(fd);
    return total;
}

/* The server does not store the answers to 32 MiB of calls, which are twice as long. */
static void unread_answers_are_limited(void **state)
{
    const size_t limit = 32u << 20;

    for (int multiplexed = 0; multiplexed < 2; multiplexed++)
        assert_true(channel_flood(*state, multiplexed, limit / CALL_SIZE, limit) < limit);
}

/* Calls that wait behind unread answers continue when the caller reads. */
static void slow_reader_gets_all_answers(void **state)
{
    const size_t call_count = (7u << 19) / CALL_SIZE, size = call_count * 2 * CALL_SIZE;

    for (int multiplexed = 0; multiplexed < 2; multiplexed++)
        assert_true(channel_flood(*state, multiplexed, call_count, size) >= size);
}

/* A stream whose handler does not pause, and whose caller reports any backlog. */
struct flood {
    struct rpc_stream *stream; /* NULL: not started, or closed */
    size_t backlog, payload_count;
    struct nm_error error;
    bool ended;
};

static void flood_on_close(struct rpc_stream *stream, void *arg)
{
    (void)stream;
    ((struct flood *)arg)->stream = NULL;
}

static void flood_on_open(struct rpc_stream *stream, void *arg)
{
    ((struct flood *)arg)->stream = stream;
    stream->on_close = flood_on_close;
    stream->arg = arg;
}

static size_t flood_on_data(const void *data, size_t size, void *arg)
{
    struct flood *flood = arg;

    (void)data;
    (void)size;
    flood->payload_count++;
    return flood->backlog;
}

static void flood_on_end(const struct nm_error *error, void *arg)
{
    struct flood *flood = arg;

    flood->ended = true;
    if (error)
        flood->error = *error;
}

static void unread_output_ends_a_stream(void **state)
{
    static const struct rpc_stream_events events = { flood_on_data, flood_on_end };
    struct nm_alloc_exec_request *request = NM_MAKE(nm_alloc_exec_request);
    struct flood flood = { .backlog = NM_STREAM_UNREAD_MAX - 1 };
    struct world *world = *state;

    rpc_handle_stream(world->server, RPC_allocations_exec, flood_on_open, &flood);
    rpc_stream_local(world->server, RPC_allocations_exec, request, &events, &flood);
    nm_unref(request);
    while (!flood.stream)
        server_poll(world);
    for (size_t size = 0; size < 3; size++) { /* only two bytes exceed the limit */
        assert_non_null(flood.stream);
        rpc_stream_send(flood.stream, "xx", size);
        while (flood.payload_count == size && !flood.ended)
            server_poll(world);
    }
    assert_true(flood.ended);
    assert_null(flood.stream);
    assert_non_null(strstr(flood.error.what, "1 GiB of output is unread"));
}

struct slow_guard {
    rpc_guard_cb *go;
    void *go_args[3];
    size_t count;
};

static void guard_wait(const struct rpc_method *method, const void *request,
                       rpc_guard_cb *go, void *go_arg, void *arg)
{
    struct slow_guard *guard = arg;

    (void)method;
    (void)request;
    guard->go = go;
    guard->go_args[guard->count++] = go_arg;
}

static void input_before_the_authorization_is_limited(void **state)
{
    static const struct rpc_stream_events events = { flood_on_data, flood_on_end };
    static const size_t sizes[] = { 130u << 20, 130u << 20, 100 };
    _cleanup_unref_ struct nm_alloc_exec_request *request =
        NM_MAKE(nm_alloc_exec_request);
    _cleanup_free_ char *input = nm_alloc(sizes[0]);
    const struct nm_error refusal = { .code = -EACCES };
    struct world *world = *state;

    rpc_handle_stream(world->server, RPC_allocations_exec, flood_on_open, NULL);
    for (int round = 0; round < 2; round++) { /* Ended streams return their share. */
        struct flood floods[NM_COUNT(sizes)] = { 0 };
        struct slow_guard guard = { 0 };

        rpc_set_guard(world->server, guard_wait, &guard);
        for (size_t i = 0; i < NM_COUNT(sizes); i++) {
            struct rpc_stream_call *call = rpc_stream_local(
                world->server, RPC_allocations_exec, request, &events, &floods[i]);

            while (guard.count == i)
                server_poll(world);
            rpc_stream_input(call, input, sizes[i]);
        }
        for (size_t i = 0; i < NM_COUNT(sizes); i++) {
            guard.go(&refusal, guard.go_args[i]);
            while (!floods[i].ended)
                server_poll(world);
        }
        for (size_t i = 0; i < NM_COUNT(sizes); i++)
            assert_int_equal(floods[i].error.code, i == 1 ? -ENOBUFS : -EACCES);
    }
}

static void service_answer_large(struct rpc_call *call, void *address)
{
    struct nm_service_registration_by_name_response *response = call->resp;
    struct nm_service_registration *row = NM_NEW(call->arena, nm_service_registration);

    row->address = address;
    nm_list_push(call->arena, &response->services, row);
    rpc_reply(call);
}

/* An unread answer delays the answer on another connection, but not forever. */
static void large_answers_are_paced(void **state)
{
    static const char call[] = "\x01\x81\xadServiceMethod\xbe"
                               "ServiceRegistration.GetService\x80";
    _cleanup_free_ char *address = nm_alloc((32u << 20) + 1);
    struct world *world = *state;
    struct nm_env *env = net_loop_env(world->loop);
    int64_t began_ns = env_mono(env);
    int fds[2];
    char byte;

    memset(address, 'x', 32u << 20);
    rpc_handle(world->server, RPC_service_get, service_answer_large, address);
    for (size_t i = 0; i < NM_COUNT(fds); i++) {
        fds[i] = client_connect(world);
        assert_int_equal(send(fds[i], call, strlen(call), 0), strlen(call));
        while (recv(fds[i], &byte, 1, MSG_DONTWAIT) < 0)
            server_poll(world);
    }
    for (size_t i = 0; i < NM_COUNT(fds); i++)
        close(fds[i]);
    assert_true(env_mono(env) - began_ns >= 2 * NM_SECOND);
}

/* Each unread answer holds its queue for two seconds. */
static void namespaces_are_paced_separately(void **state)
{
    char call[] = "\x01\x81\xadServiceMethod\xbe"
                  "ServiceRegistration.GetService\x81\xa9Namespace\xa1x";
    static char address[(32u << 20) + 1]; /* used until the server is closed */
    struct world *world = *state;
    int fds[10], last = NM_COUNT(fds) - 1;
    bool has_overtaken;
    char byte;

    memset(address, 'x', 32u << 20);
    rpc_handle(world->server, RPC_service_get, service_answer_large, address);
    for (int i = 0; i <= last; i++) {
        call[strlen(call) - 1] = i == last ? 'y' : 'x';
        fds[i] = client_connect(world);
        assert_int_equal(send(fds[i], call, strlen(call), 0), strlen(call));
        server_poll(world);
    }
    while (recv(fds[last], &byte, 1, MSG_DONTWAIT) < 0)
        server_poll(world);
    has_overtaken = recv(fds[last - 1], &byte, 1, MSG_DONTWAIT) < 0;
    for (int i = 0; i <= last; i++)
        close(fds[i]);
    assert_true(has_overtaken);
}

static void addresses_take_turns(void **state)
{
    static const char call[] = "\x01\x81\xadServiceMethod\xbe"
                               "ServiceRegistration.GetService\x80";
    static char address[(8u << 20) + 1]; /* used until the server is closed */
    struct world *world = *state;
    int fds[40], last = NM_COUNT(fds) - 1, answered = 0;
    char byte;

    memset(address, 'x', 8u << 20);
    rpc_handle(world->server, RPC_service_get, service_answer_large, address);
    for (int i = 0; i <= last; i++) {
        fds[i] = client_connect_from(world, INADDR_LOOPBACK + (i == last));
        assert_int_equal(send(fds[i], call, strlen(call), 0), strlen(call));
        server_poll(world);
    }
    while (recv(fds[last], &byte, 1, MSG_DONTWAIT) < 0) {
        if (answered < last && recv(fds[answered], &byte, 1, MSG_DONTWAIT) > 0)
            close(fds[answered++]);
        server_poll(world);
    }
    for (int i = answered; i <= last; i++)
        close(fds[i]);
    assert_in_range(answered, 0, 32);
}

/* ---- the memory of waiting calls --------------------------------------------------- */
#define HELD_LIMIT (20u << 20)
#define HELD_PREFIX 60000
#define HELD_CALLS 480

/* Calls wait until the test answers them. A call that was canceled becomes NULL. */
struct held_calls {
    struct rpc_call *calls[HELD_CALLS + 2];
    size_t count;
    bool ignores_cancel;
};

static void held_answer(void *arg)
{
    struct rpc_call **call = arg;

    rpc_reply(nm_take(call));
}

static void held_on_call(struct rpc_call *call, void *arg)
{
    struct held_calls *held = arg;

    if (!held->ignores_cancel)
        rpc_on_cancel(call, held_answer, &held->calls[held->count]);
    held->calls[held->count++] = call;
}

/* Sends a call on a new stream, and waits until the server has read it. */
static void held_send(struct world *world, int fd, uint32_t stream, uint16_t length)
{
    static const char call[] = "\x81\xadServiceMethod\xa8Job.List\x81\xa6Prefix\xda";
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 }, in = { 0 };
    uint32_t head[] = { htonl(1), htonl(stream),
                        htonl((uint32_t)strlen(call) + 2 + length) };

    if (stream == 1)
        nm_buf_putc(&out, 3);
    nm_buf_put(&out, head, sizeof head);
    nm_buf_puts(&out, call);
    nm_buf_put(&out, &(uint16_t){ htons(length) }, 2);
    nm_buf_reserve(&out, length);
    memset(out.p + out.n, 'x', length);
    out.n += length;
    frame_put(&out, 2, 1, 0x50494e47); /* The answer to this ping contains "PING". */
    assert_true(client_send(world, fd, &out));
    while (!in.n || !memmem(in.p, in.n, "PING", 4)) {
        char bytes[512];
        ssize_t n = recv(fd, bytes, sizeof bytes, MSG_DONTWAIT);

        assert_true(n > 0 || (n < 0 && errno == EAGAIN));
        nm_buf_put(&in, bytes, n > 0 ? (size_t)n : 0);
        server_poll(world);
    }
}

/* A flood affects neither a small call of its connection nor another address. */
static void memory_of_waiting_calls_is_limited(void **state)
{
    struct world *world = *state;

    net_charge_set_limit(world->loop, HELD_LIMIT);
    for (int round = 0; round < 2; round++) { /* Ended calls return their share. */
        struct held_calls held = { .ignores_cancel = round == 0 };
        int fd = client_connect(world), other;
        size_t flood_count, waiting = 0;
        bool are_spared;

        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){ 1 }, sizeof(int));
        rpc_handle(world->server, RPC_job_list, held_on_call, &held);
        for (uint32_t i = 0; i <= HELD_CALLS; i++)
            held_send(world, fd, 2 * i + 1, i ? HELD_PREFIX : 1);
        flood_count = held.count;
        other = client_connect_from(world, INADDR_LOOPBACK + 1);
        held_send(world, other, 1, HELD_PREFIX);
        are_spared = held.calls[0] && held.calls[flood_count];
        for (size_t i = 0; i < held.count; i++)
            if (held.calls[i]) {
                waiting++;
                held_answer(&held.calls[i]);
            }
        shutdown(fd, SHUT_WR);
        shutdown(other, SHUT_WR);
        rpc_handle(world->server, RPC_job_list, NULL, NULL);
        while (!rpc_server_idle(world->server))
            server_poll(world);
        close(fd);
        close(other);
        assert_true(are_spared);
        assert_in_range(waiting * HELD_PREFIX, HELD_LIMIT / 4 * 3,
                        held.ignores_cancel ? HELD_LIMIT / 4 * 5 : HELD_LIMIT);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(memory_of_waiting_calls_is_limited, limits_set_up,
                                        limits_tear_down),
        cmocka_unit_test_setup_teardown(connections_of_an_address_are_limited,
                                        limits_set_up, limits_tear_down),
        cmocka_unit_test_setup_teardown(silent_connection_is_closed, limits_set_up,
                                        limits_tear_down),
        cmocka_unit_test_setup_teardown(unread_answers_are_limited, limits_set_up,
                                        limits_tear_down),
        cmocka_unit_test_setup_teardown(slow_reader_gets_all_answers, limits_set_up,
                                        limits_tear_down),
        cmocka_unit_test_setup_teardown(unread_output_ends_a_stream, limits_set_up,
                                        limits_tear_down),
        cmocka_unit_test_setup_teardown(input_before_the_authorization_is_limited,
                                        limits_set_up, limits_tear_down),
        cmocka_unit_test_setup_teardown(namespaces_are_paced_separately, limits_set_up,
                                        limits_tear_down),
        cmocka_unit_test_setup_teardown(addresses_take_turns, limits_set_up,
                                        limits_tear_down),
        cmocka_unit_test_setup_teardown(large_answers_are_paced, limits_set_up,
                                        limits_tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
