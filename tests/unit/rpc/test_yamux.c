/* SPDX-License-Identifier: Apache-2.0 */
/* Streams of a yamux session: what callbacks may do. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <fcntl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "rpc/yamux.h"

#define STREAMS 8

struct world {
    struct ystream *streams[STREAMS];
    int drained;
    bool closed;
};

static void stream_discard_data(struct ystream *s, struct nm_buf *in, void *arg)
{
    (void)s;
    (void)arg;
    nm_buf_clear(in);
}

static void stream_ignore_end(struct ystream *s, bool reset, void *arg)
{
    (void)s;
    (void)reset;
    (void)arg;
}

/* One callback resets all streams, including its own. */
static void on_drain(struct ystream *s, void *arg)
{
    struct world *w = arg;

    (void)s;
    w->drained++;
    for (int i = 0; i < STREAMS; i++)
        ystream_reset(nm_take(&w->streams[i]));
}

static void on_open(struct yamux *y, struct ystream *s, void *arg)
{
    (void)y;
    (void)s;
    (void)arg;
}

static void on_close(struct yamux *y, int err, void *arg)
{
    (void)y;
    (void)err;
    ((struct world *)arg)->closed = true;
}

static void callback_can_reset_all_streams(void **state)
{
    static const struct yamux_ops ops = { on_open, on_close };
    static const struct ystream_ops stream_ops = { stream_discard_data, on_drain,
                                                   stream_ignore_end };
    static char text[YAMUX_WINDOW];
    struct net_loop *l = net_loop_new();
    struct world w = { 0 };
    struct yamux *y;
    int fds[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    fcntl(fds[1], F_SETFL, O_NONBLOCK);
    y = yamux_new(l, net_open_fd(l, fds[0]), true, &ops, &w);
    for (int i = 0; i < STREAMS; i++)
        w.streams[i] = ystream_open(y, &stream_ops, &w);
    for (int i = 0; i < STREAMS; i++) /* more than the connection accepts at once */
        ystream_write(w.streams[i], text, sizeof text);
    while (!w.drained) {
        while (read(fds[1], text, sizeof text) > 0)
            ;
        net_loop_run_once(l);
    }
    assert_int_equal(w.drained, 1);
    close(fds[1]);
    while (!w.closed)
        net_loop_run_once(l);
    net_loop_free(l);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(
        callback_can_reset_all_streams) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
