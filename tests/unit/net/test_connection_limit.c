/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a task cannot use up the connections of the agent, or block its loop. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/descriptors.h"
#include "net/net.h"
#include "net/task_socket.h"

enum { FILES_MAX = 480, TASKS_SHARE = FILES_MAX / 8 / 3 };

struct task_socket {
    struct net_listener *listener;
    struct sockaddr_un address;
    socklen_t address_size;
    size_t open_count;
};

/* Ignores SO_PASSRIGHTS, which is missing before Linux 6.16. */
int setsockopt(int fd, int level, int name, const void *value, socklen_t size)
{
    if (level == SOL_SOCKET && name == 83)
        return 0;
    return (int)syscall(SYS_setsockopt, fd, level, name, value, size);
}

static void task_conn_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    (void)conn;
    (void)arg;
    nm_buf_clear(in);
}

static void task_conn_on_closed(struct net_conn *conn, int error, void *arg)
{
    (void)conn;
    (void)error;
    ((struct task_socket *)arg)->open_count--;
}

static void socket_on_accept(struct net_conn *conn, void *arg)
{
    static const struct net_conn_ops ops = { .data = task_conn_on_data,
                                             .closed = task_conn_on_closed };

    ((struct task_socket *)arg)->open_count++;
    net_start(conn, &ops, arg);
    net_write(conn, "+", 1);
}

static void socket_open(struct net_loop *loop, struct task_socket *ret)
{
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    struct sockaddr *address = (struct sockaddr *)&ret->address;

    *ret = (struct task_socket){ .address.sun_family = AF_UNIX,
                                 .address_size = sizeof ret->address };
    /* The kernel chooses a name. */
    assert_int_equal(bind(fd, address, sizeof(sa_family_t)), 0);
    assert_int_equal(getsockname(fd, address, &ret->address_size), 0);
    assert_int_equal(listen(fd, 1), 0);
    ret->listener = net_listen_fd(loop, fd, socket_on_accept, ret);
    assert_non_null(ret->listener);
}

static void loop_on_tick(void *arg)
{
    (void)arg;
}

/* Runs the loop for a moment. The progress of a relay does not always wake it. */
static void loop_step(struct net_loop *loop)
{
    struct nm_timer timer = { 0 };

    env_timer(net_loop_env(loop), &timer, NM_MILLISECOND, loop_on_tick, NULL);
    net_loop_run_once(loop);
    env_timer_cancel(net_loop_env(loop), &timer);
}

static int threads_count(void)
{
    struct stat folder;

    assert_int_equal(stat("/proc/self/task", &folder), 0);
    return (int)folder.st_nlink - 2;
}

static void relays_wait_for_end(struct net_loop *loop)
{
#ifdef __SANITIZE_THREAD__
    enum { OWN_THREADS = 2 };
#else
    enum { OWN_THREADS = 1 };
#endif

    while (threads_count() > OWN_THREADS)
        loop_step(loop);
}

static int socket_dial(const struct task_socket *target)
{
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);

    assert_int_equal(
        connect(fd, (const struct sockaddr *)&target->address, target->address_size), 0);
    return fd;
}

/* Returns the descriptor of a new connection, or -1 if the listener has closed it. */
static int socket_connect(struct net_loop *loop, const struct task_socket *target)
{
    int fd = socket_dial(target);
    ssize_t size;
    char greeting;

    while ((size = recv(fd, &greeting, 1, MSG_DONTWAIT)) < 0 && errno == EAGAIN)
        loop_step(loop);
    if (size == 1)
        return fd;
    close(fd);
    return -1;
}

static void connections_of_tasks_are_limited(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct task_socket hostile, other;
    struct rlimit original, lowered;
    int held[TASKS_SHARE], other_fd;

    (void)state;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &original), 0);
    lowered = (struct rlimit){ FILES_MAX, original.rlim_max };
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &lowered), 0);
    socket_open(loop, &hostile);
    socket_open(loop, &other);
    for (int round = 0; round < 2; round++) {
        for (size_t i = 0; i < NM_COUNT(held); i++)
            assert_true((held[i] = socket_connect(loop, &hostile)) >= 0);
        assert_int_equal(socket_connect(loop, &hostile), -1);
        assert_true((other_fd = socket_connect(loop, &other)) >= 0);
        if (round == 1)
            net_listener_free(hostile.listener); /* its connections outlive it */
        close(other_fd);
        for (size_t i = 0; i < NM_COUNT(held); i++)
            close(held[i]);
        while (hostile.open_count || other.open_count)
            net_loop_run_once(loop);
        relays_wait_for_end(loop);
    }
    net_listener_free(other.listener);
    net_loop_free(loop);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &original), 0);
}

static void closed_connections_cause_no_refusal(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct rlimit original, lowered;
    struct task_socket task;
    int held[TASKS_SHARE];

    (void)state;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &original), 0);
    lowered = (struct rlimit){ FILES_MAX, original.rlim_max };
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &lowered), 0);
    socket_open(loop, &task);
    for (size_t i = 0; i < NM_COUNT(held); i++)
        assert_true((held[i] = socket_connect(loop, &task)) >= 0);
    for (size_t i = 0; i < NM_COUNT(held); i++) {
        close(held[i]);
        assert_true((held[i] = socket_connect(loop, &task)) >= 0);
    }
    for (size_t i = 0; i < NM_COUNT(held); i++)
        close(held[i]);
    while (task.open_count)
        net_loop_run_once(loop);
    net_listener_free(task.listener);
    relays_wait_for_end(loop);
    net_loop_free(loop);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &original), 0);
}

/* Sends a TCP socket whose release blocks until the caller closes the result. */
static int socket_attack(int taken_connection)
{
    static const char unsent[65536];
    struct sockaddr_in address = { .sin_family = AF_INET,
                                   .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    _cleanup_close_ int connection = taken_connection;
    _cleanup_close_ int sent = socket(AF_INET, SOCK_STREAM, 0);
    int peer = socket(AF_INET, SOCK_STREAM, 0);
    socklen_t size = sizeof address;
    struct linger hour = { 1, 3600 };

    assert_int_equal(bind(peer, (struct sockaddr *)&address, size), 0);
    assert_int_equal(getsockname(peer, (struct sockaddr *)&address, &size), 0);
    assert_int_equal(listen(peer, 1), 0);
    assert_int_equal(connect(sent, (struct sockaddr *)&address, size), 0);
    while (send(sent, unsent, sizeof unsent, MSG_DONTWAIT) > 0)
        ;
    assert_int_equal(setsockopt(sent, SOL_SOCKET, SO_LINGER, &hour, sizeof hour), 0);
    assert_int_equal(
        nm_descriptors_send(connection, &(struct iovec){ &hour, 1 }, 1, &sent, 1), 1);
    return peer;
}

static void sent_descriptors_do_not_block_the_loop(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct task_socket hostile, other;
    struct rlimit original, lowered;
    int peers[2 * TASKS_SHARE], fd;

    (void)state;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &original), 0);
    lowered = (struct rlimit){ FILES_MAX, original.rlim_max };
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &lowered), 0);
    socket_open(loop, &hostile);
    socket_open(loop, &other);
    relays_wait_for_end(loop);
    /* The first connections are read, one is refused, and the last are never accepted. */
    for (size_t i = 0; i < NM_COUNT(peers); i++) {
        peers[i] = socket_attack(socket_dial(&hostile));
        do
            loop_step(loop);
        while (i == TASKS_SHARE && threads_count() < TASKS_SHARE + 2);
    }
    assert_in_range(threads_count(), TASKS_SHARE + 2, TASKS_SHARE + 3);
    net_listener_free(hostile.listener);
    assert_true((fd = socket_connect(loop, &other)) >= 0);
    close(fd);
    for (size_t i = 0; i < NM_COUNT(peers); i++)
        close(peers[i]);
    while (hostile.open_count || other.open_count)
        net_loop_run_once(loop);
    net_listener_free(other.listener);
    relays_wait_for_end(loop);
    net_loop_free(loop);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &original), 0);
}

/* Sends more than the buffers of a relay hold. */
static void connection_fill(int connection)
{
    static const char input[4096];
    int size;

    assert_int_equal(
        getsockopt(connection, SOL_SOCKET, SO_SNDBUF, &size, &(socklen_t){ sizeof size }),
        0);
    /* The kernel doubles this value. */
    assert_int_equal(setsockopt(connection, SOL_SOCKET, SO_SNDBUF, &size, sizeof size),
                     0);
    for (int sent = 0; sent < size + (80 << 10); sent += (int)sizeof input)
        assert_int_equal(write(connection, input, sizeof input), sizeof input);
}

static void answer_of_a_task_does_not_block_the_loop(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct net_task_share *share = net_task_share_new();
    struct sockaddr_un address = { .sun_family = AF_UNIX };
    _cleanup_close_ int listener = socket(AF_UNIX, SOCK_STREAM, 0);
    _cleanup_close_ int file = -1;
    int connection, peer, fd;
    char byte;

    (void)state;
    snprintf(address.sun_path, sizeof address.sun_path, "/tmp/nm-task-%d.sock", getpid());
    assert_int_equal(bind(listener, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(listen(listener, 1), 0);
    file = open(address.sun_path, O_PATH);
    unlink(address.sun_path);
    assert_true((fd = net_task_connect(share, file)) >= 0);
    connection = accept(listener, NULL, NULL);
    /* With this input, the relay reads the descriptor only after its sender closed it. */
    connection_fill(connection);
    peer = socket_attack(connection);
    assert_int_equal(read(fd, &byte, 1), 1);
    close(fd);
    net_task_share_free(share);
    close(peer);
    relays_wait_for_end(loop);
    net_loop_free(loop);
}

static void loopback_addresses_share_a_limit(void **state)
{
    struct net_limit *limit = net_limit_new(1);
    int accepted = 0;

    (void)state;
    for (int i = 2; i < 200; i++) {
        _cleanup_free_ char *peer =
            nm_asprintf(i % 2 ? "127.0.0.%d:9" : "[::ffff:127.0.0.%d]:9", i);

        accepted += net_limit_acquire(limit, peer);
    }
    assert_int_equal(accepted, 32);
    assert_true(net_limit_acquire(limit, "127.0.0.1:9"));
    assert_true(net_limit_acquire(limit, "10.0.0.1:9"));
    net_limit_release(limit, "127.0.0.3:9");
    assert_true(net_limit_acquire(limit, "127.9.9.9:9"));
    net_limit_free(limit);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(connections_of_tasks_are_limited),
        cmocka_unit_test(closed_connections_cause_no_refusal),
        cmocka_unit_test(sent_descriptors_do_not_block_the_loop),
        cmocka_unit_test(answer_of_a_task_does_not_block_the_loop),
        cmocka_unit_test(loopback_addresses_share_a_limit),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
