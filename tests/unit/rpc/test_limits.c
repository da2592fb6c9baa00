/* SPDX-License-Identifier: Apache-2.0 */
/* Limits for a single address on the port that servers and clients share. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include "net/net.h"
#include "rpc/rpc.h"

#define HANDSHAKE (50 * NM_MILLISECOND)

struct world {
    struct net_loop *loop;
    struct rpc_server *server;
};

static int limits_set_up(void **state)
{
    struct world *w = nm_alloc(sizeof *w);
    struct nm_error e = { 0 };

    w->loop = net_loop_new();
    w->server = rpc_server_new(net_loop_env(w->loop));
    *state = w;
    return rpc_listen(w->server, w->loop, "tcp://127.0.0.1:0", &e);
}

static int limits_tear_down(void **state)
{
    struct world *w = *state;

    rpc_server_close(w->server);
    while (!rpc_server_idle(w->server))
        net_loop_run_once(w->loop);
    rpc_server_free(w->server);
    net_loop_free(w->loop);
    free(w);
    return 0;
}

static int client_connect(const struct world *w)
{
    struct sockaddr_in to = { .sin_family = AF_INET,
                              .sin_port = htons((uint16_t)rpc_port(w->server)),
                              .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    assert_int_equal(connect(fd, (const struct sockaddr *)&to, sizeof to), 0);
    return fd;
}

static void timer_wake_loop(void *arg)
{
    (void)arg;
}

/* Runs the loop for this time. Returns true if the server has closed the connection. */
static bool connection_is_closed(struct world *w, int fd, int64_t ns)
{
    struct nm_env *env = net_loop_env(w->loop);
    int64_t end = env_mono(env) + ns;
    char byte;

    while (env_mono(env) < end) {
        struct nm_timer t = { 0 };

        env_timer(env, &t, 5 * NM_MILLISECOND, timer_wake_loop, NULL);
        net_loop_run_once(w->loop);
        env_timer_cancel(env, &t);
        if (recv(fd, &byte, 1, MSG_DONTWAIT) == 0)
            return true;
    }
    return false;
}

/* One address cannot use all connections (CVE-2020-7218). */
static void connections_of_an_address_are_limited(void **state)
{
    struct world *w = *state;
    int fds[3];

    rpc_set_limits(w->server, 2, NM_MINUTE);
    for (size_t i = 0; i < NM_COUNT(fds); i++)
        fds[i] = client_connect(w);
    assert_true(connection_is_closed(w, fds[2], NM_MINUTE));
    assert_false(connection_is_closed(w, fds[0], 20 * NM_MILLISECOND));
    for (size_t i = 0; i < NM_COUNT(fds); i++)
        close(fds[i]);
}

/* The server closes a connection that does not select a protocol. */
static void silent_connection_is_closed(void **state)
{
    struct world *w = *state;
    int fd;

    rpc_set_limits(w->server, 2, HANDSHAKE);
    fd = client_connect(w);
    assert_true(connection_is_closed(w, fd, NM_MINUTE));
    close(fd);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(connections_of_an_address_are_limited,
                                        limits_set_up, limits_tear_down),
        cmocka_unit_test_setup_teardown(silent_connection_is_closed, limits_set_up,
                                        limits_tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
