/* SPDX-License-Identifier: Apache-2.0 */
/* The limits that an accepted connection has with every protocol. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include "net/net.h"

#define MIB ((size_t)1 << 20)

struct world {
    struct net_loop *loop;
    struct net_listener *listener;
    struct net_conn *conn; /* the accepted connection, or NULL */
    int peer;              /* the other end of conn */
    size_t accepted_count, input_max;
    bool echoes; /* false: the input is never processed */
    int error;
};

static char chunk[1 << 16];
static void (*real_timer_set)(struct nm_env *, struct nm_timer *, int64_t);
static struct nm_timer *long_timer; /* the last timer that was set to a minute or more */
static int64_t long_timer_ns;       /* the time to which long_timer was set */

static void timer_record(struct nm_env *env, struct nm_timer *timer, int64_t after_ns)
{
    if (after_ns >= NM_MINUTE) {
        long_timer = timer;
        long_timer_ns = after_ns;
    }
    real_timer_set(env, timer, after_ns);
}

static void loop_wake(void *arg)
{
    (void)arg;
}

/* Runs one iteration of the loop without waiting. */
static void loop_poll(struct world *world)
{
    struct nm_timer timer = { 0 };

    env_timer(net_loop_env(world->loop), &timer, 0, loop_wake, NULL);
    net_loop_run_once(world->loop);
    env_timer_cancel(net_loop_env(world->loop), &timer);
}

static void world_expire_long_timer(struct world *world)
{
    assert_non_null(long_timer);
    real_timer_set(net_loop_env(world->loop), nm_take(&long_timer), 0);
    while (world->conn && !long_timer)
        loop_poll(world);
}

static void echo_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct world *world = arg;

    world->input_max = NM_MAX(world->input_max, in->n);
    if (world->echoes) {
        net_write(conn, in->p, in->n);
        nm_buf_clear(in);
    }
}

static void echo_on_closed(struct net_conn *conn, int error, void *arg)
{
    struct world *world = arg;

    (void)conn;
    world->conn = NULL;
    world->error = error;
}

static void echo_on_accept(struct net_conn *conn, void *arg)
{
    static const struct net_conn_ops ops = { echo_on_data, NULL, echo_on_closed };
    struct world *world = arg;

    world->accepted_count++;
    world->conn = conn;
    net_start(conn, &ops, world);
}

static int peer_connect_from(const struct world *world, uint32_t address)
{
    struct sockaddr_in from = { .sin_family = AF_INET,
                                .sin_addr.s_addr = htonl(address) };
    struct sockaddr_in to = { .sin_family = AF_INET,
                              .sin_port =
                                  htons((uint16_t)net_listener_port(world->listener)),
                              .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    assert_int_equal(bind(fd, (const struct sockaddr *)&from, sizeof from), 0);
    assert_int_equal(connect(fd, (const struct sockaddr *)&to, sizeof to), 0);
    return fd;
}

static int peer_connect(const struct world *world)
{
    return peer_connect_from(world, INADDR_LOOPBACK);
}

/* Sends up to `size` bytes, until the connection takes no more. Returns their number. */
static size_t peer_send(struct world *world, size_t size)
{
    size_t sent = 0;

    for (int refusals = 0; world->conn && sent < size && refusals < 1000; refusals++) {
        ssize_t n = send(world->peer, chunk, sizeof chunk, MSG_DONTWAIT | MSG_NOSIGNAL);

        if (n > 0) {
            sent += (size_t)n;
            refusals = 0;
        }
        loop_poll(world);
    }
    return sent;
}

static void peer_receive(struct world *world, size_t size)
{
    while (size) {
        ssize_t n = recv(world->peer, chunk, NM_MIN(size, sizeof chunk), MSG_DONTWAIT);

        assert_true(n > 0 || (n < 0 && errno == EAGAIN));
        size -= n > 0 ? (size_t)n : 0;
        loop_poll(world);
    }
}

static int world_set_up(void **state)
{
    struct world *world = *state = nm_alloc(sizeof *world);
    struct nm_error error = { 0 };
    int buffer_size = sizeof chunk;

    world->loop = net_loop_new();
    long_timer = NULL;
    real_timer_set = net_loop_env(world->loop)->timer_set;
    net_loop_env(world->loop)->timer_set = timer_record;
    if (net_listen(world->loop, "127.0.0.1:0", echo_on_accept, world, &world->listener,
                   &error) < 0)
        return -1;
    world->peer = peer_connect(world);
    while (!world->conn)
        loop_poll(world);
    return setsockopt(world->peer, SOL_SOCKET, SO_RCVBUF, &buffer_size,
                      sizeof buffer_size);
}

static int world_tear_down(void **state)
{
    struct world *world = *state;

    if (world->conn)
        net_close(world->conn);
    net_listener_free(world->listener);
    loop_poll(world);
    net_loop_free(world->loop);
    close(world->peer);
    free(world);
    return 0;
}

static void reading_stops_until_the_peer_reads(void **state)
{
    struct world *world = *state;
    size_t sent;

    world->echoes = true;
    sent = peer_send(world, 128 * MIB);
    assert_in_range(net_backlog(world->conn), 0, 9 * MIB);
    peer_receive(world, sent);
}

static void unprocessed_input_is_limited(void **state)
{
    struct world *world = *state;

    for (size_t sent = 0; world->conn && sent < 192 * MIB;)
        sent += peer_send(world, MIB);
    assert_null(world->conn);
    assert_int_equal(world->error, -EMSGSIZE);
}

/* A slow reader keeps a finished connection. A peer that only sends loses it. */
static void finished_connection_must_make_progress(void **state)
{
    struct world *world = *state;

    while (net_write(world->conn, chunk, sizeof chunk) < 32 * MIB)
        ;
    net_finish(world->conn);
    peer_send(world, MIB);
    assert_int_equal(world->input_max, 0);
    assert_int_equal(long_timer_ns, 2 * NM_MINUTE);
    peer_receive(world, 16 * MIB);
    world_expire_long_timer(world);
    assert_non_null(world->conn);
    for (int i = 0; i < 10 && world->conn;
         i++) { /* the kernel can take some more bytes */
        peer_send(world, MIB);
        world_expire_long_timer(world);
    }
    assert_null(world->conn);
    assert_int_equal(world->error, -ETIMEDOUT);
}

static void authorized_peer_can_pause_for_a_day(void **state)
{
    struct world *world = *state;

    net_allow_long_pause(world->conn);
    while (net_write(world->conn, chunk, sizeof chunk) < MIB)
        ;
    net_finish(world->conn);
    assert_int_equal(long_timer_ns, 24 * 60 * NM_MINUTE);
}

/* The HTTP server trusts the name "unix": it starts no TLS, and counts no address. */
static void connection_without_a_peer_is_not_accepted(void **state)
{
    struct world *world = *state;
    struct linger reset = { .l_onoff = 1 };
    int fd;

    net_close(world->conn);
    loop_poll(world);
    fd = peer_connect(world);
    assert_int_equal(write(fd, "request", 7), 7);
    assert_int_equal(setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset), 0);
    close(fd);
    close(world->peer);
    world->peer = peer_connect(world);
    while (!world->conn)
        loop_poll(world);
    assert_true(nm_has_prefix(net_peer(world->conn), "127.0.0.1:"));
    assert_int_equal(world->accepted_count, 2);
    assert_int_equal(world->input_max, 0);
}

/* The peers need a limit of 512 MiB divided by `divisor`. */
static void output_check_limit(struct world *world, uint32_t divisor)
{
    static const struct net_conn_ops ops = { echo_on_data, NULL, echo_on_closed };
    static const struct {
        uint32_t host, held_mb;
    } peers[] = { { 1, 900 }, { 2, 900 }, { 3, 200 }, { 4, 100 }, { 4, 160 }, { 4, 50 } };
    enum { TRUSTED = 0, CLOSED = 4, GROWING = 5 };
    struct world ends[NM_COUNT(peers)] = { 0 };
    struct net_conn *first = nm_take(&world->conn);

    for (size_t i = 0; i < NM_COUNT(peers); i++) {
        ends[i].peer = peer_connect_from(world, INADDR_LOOPBACK + peers[i].host);
        while (!world->conn)
            loop_poll(world);
        ends[i].conn = nm_take(&world->conn);
        net_set_ops(ends[i].conn, &ops, &ends[i]);
        if (i == TRUSTED)
            net_exempt_output(ends[i].conn);
        net_set_held_output(ends[i].conn, peers[i].held_mb * MIB / divisor);
    }
    world->conn = first;
    loop_poll(world);
    assert_non_null(ends[CLOSED].conn);
    for (size_t written = 0; written < 32 * MIB; written += sizeof chunk)
        net_write(ends[GROWING].conn, chunk, sizeof chunk);
    loop_poll(world);
    for (size_t i = 0; i < NM_COUNT(peers); i++) {
        assert_int_equal(ends[i].error, i == CLOSED ? -ENOBUFS : 0);
        if (ends[i].conn)
            net_close(ends[i].conn);
        close(ends[i].peer);
    }
    loop_poll(world);
}

static void address_with_most_unread_output_loses_a_connection(void **state)
{
    struct world *world = *state;

    net_scale_budgets(world->loop, (uint64_t)64 << 30);
    output_check_limit(world, 1);
}

static void small_machine_keeps_less_unread_output(void **state)
{
    struct world *world = *state;

    net_scale_budgets(world->loop, (uint64_t)2 << 30);
    output_check_limit(world, 2);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, world_set_up, world_tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(reading_stops_until_the_peer_reads),
        TEST(address_with_most_unread_output_loses_a_connection),
        TEST(small_machine_keeps_less_unread_output),
        TEST(unprocessed_input_is_limited),
        TEST(finished_connection_must_make_progress),
        TEST(authorized_peer_can_pause_for_a_day),
        TEST(connection_without_a_peer_is_not_accepted),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
