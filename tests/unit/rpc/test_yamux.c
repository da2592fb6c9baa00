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

/* A peer that does not read cannot keep the session with guessed answers to pings. */
static void unsolicited_ping_answers_are_ignored(void **state)
{
    static const struct yamux_ops ops = { on_open, on_close };
    struct net_loop *loop = net_loop_new();
    struct world w = { 0 };
    uint8_t ping[12];
    int fds[2], ping_count = 0;

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    yamux_set_ping_interval(yamux_new(loop, net_open_fd(loop, fds[0]), false, &ops, &w),
                            20 * NM_MILLISECOND);
    while (!w.closed) {
        if (recv(fds[1], ping, sizeof ping, MSG_DONTWAIT) == sizeof ping) {
            assert_int_equal(++ping_count, 1);
            ping[3] = 2; /* ACK */
            ping[11] ^= 1;
            send(fds[1], ping, sizeof ping, MSG_NOSIGNAL);
        }
        net_loop_run_once(loop);
    }
    close(fds[1]);
    net_loop_free(loop);
}

struct reader {
    struct ystream *stream;
    size_t received;
    int closed_count;
};

static void reader_on_data(struct ystream *s, struct nm_buf *in, void *arg)
{
    (void)s;
    ((struct reader *)arg)->received += in->n;
    nm_buf_clear(in);
}

static void reader_on_open(struct yamux *y, struct ystream *s, void *arg)
{
    static const struct ystream_ops ops = { reader_on_data, NULL, stream_ignore_end };

    (void)y;
    if (!((struct reader *)arg)->stream)
        ((struct reader *)arg)->stream = s;
    ystream_set_ops(s, &ops, arg);
    ystream_pause(s, true);
}

static void reader_on_close(struct yamux *y, int err, void *arg)
{
    (void)y;
    (void)err;
    ((struct reader *)arg)->closed_count++;
}

static void paused_stream_receives_one_window(void **state)
{
    static const struct yamux_ops ops = { reader_on_open, reader_on_close };
    static const struct ystream_ops writer_ops = { stream_discard_data, NULL,
                                                   stream_ignore_end };
    static char text[8 * YAMUX_WINDOW];
    struct net_loop *loop = net_loop_new();
    struct reader reader = { 0 };
    struct yamux *dialer;
    struct ystream *writer;
    int fds[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    dialer = yamux_new(loop, net_open_fd(loop, fds[0]), true, &ops, &reader);
    yamux_new(loop, net_open_fd(loop, fds[1]), false, &ops, &reader);
    writer = ystream_open(dialer, &writer_ops, NULL);
    ystream_write(writer, text, sizeof text);
    while (reader.received < YAMUX_WINDOW)
        net_loop_run_once(loop);
    for (int i = 0; i < 10; i++) { /* empty streams keep the loop from waiting */
        ystream_reset(ystream_open(dialer, &writer_ops, NULL));
        net_loop_run_once(loop);
    }
    assert_int_equal(reader.received, YAMUX_WINDOW);
    ystream_pause(reader.stream, false);
    while (reader.received < sizeof text)
        net_loop_run_once(loop);
    yamux_close(dialer);
    while (reader.closed_count < 2)
        net_loop_run_once(loop);
    net_loop_free(loop);
}

/* A session whose other side is simulated by the test, and never extends a window. */
struct session {
    struct net_loop *loop;
    struct yamux *yamux;
    struct world world;
    int peer;
};

static const struct ystream_ops silent_ops = { stream_discard_data, NULL,
                                               stream_ignore_end };

static void session_open(struct session *session)
{
    static const struct yamux_ops ops = { on_open, on_close };
    int fds[2];

    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    *session = (struct session){ .loop = net_loop_new(), .peer = fds[1] };
    session->yamux = yamux_new(session->loop, net_open_fd(session->loop, fds[0]), true,
                               &ops, &session->world);
}

static void session_close(struct session *session)
{
    yamux_close(session->yamux);
    while (!session->world.closed)
        net_loop_run_once(session->loop);
    close(session->peer);
    net_loop_free(session->loop);
}

static void reset_frees_an_ended_stream_with_unsent_data(void **state)
{
    static const uint8_t reset_first[12] = { 0, 1, 0, 8, 0, 0, 0, 1 };
    static char text[2 * YAMUX_WINDOW];
    struct nm_buf in = { 0 };
    struct session session;
    struct ystream *first;

    (void)state;
    session_open(&session);
    first = ystream_open(session.yamux, &silent_ops, NULL);
    ystream_write(first, text, sizeof text);
    ystream_end(first);
    while (!yamux_is_full(session.yamux))
        ystream_open(session.yamux, &silent_ops, NULL);
    nm_buf_put(&in, reset_first, sizeof reset_first);
    yamux_input(session.yamux, &in);
    assert_false(yamux_is_full(session.yamux));
    nm_buf_done(&in);
    session_close(&session);
}

/* The other side has used its whole window when the paused stream ends. */
static void ended_stream_extends_the_window(void **state)
{
    static const uint8_t whole_window[12] = { 0, 0, 0, 0, 0, 0, 0, 1, 0, 4, 0, 0 };
    static char text[YAMUX_WINDOW];
    struct session session;
    struct ystream *stream;

    (void)state;
    session_open(&session);
    stream = ystream_open(session.yamux, &silent_ops, NULL);
    ystream_pause(stream, true);
    for (int i = 0; i < 3; i++) { /* a frame outside of the window closes the session */
        struct nm_buf in = { 0 };

        nm_buf_put(&in, whole_window, sizeof whole_window);
        nm_buf_put(&in, text, sizeof text);
        yamux_input(session.yamux, &in);
        nm_buf_done(&in);
        if (i == 0)
            ystream_end(stream);
    }
    assert_non_null(ystream_open(session.yamux, &silent_ops, NULL));
    session_close(&session);
}

static void unsent_data_of_a_session_is_limited(void **state)
{
    static char text[YAMUX_UNSENT_MAX / 8];
    struct session session;
    struct ystream *stream;
    int stream_count = 0;

    (void)state;
    session_open(&session);
    ystream_write(ystream_open(session.yamux, &silent_ops, NULL), text, sizeof text);
    while ((stream = ystream_open(session.yamux, &silent_ops, NULL)) != NULL) {
        ystream_set_limited(stream, true);
        assert_true(ystream_write(stream, text, 100) > 0); /* a heartbeat always fits */
        if (!ystream_write(stream, text, sizeof text))
            break;
        assert_true(++stream_count <= 9);
    }
    assert_true(stream_count >= 8);
    assert_null(ystream_open(session.yamux, &silent_ops, NULL));
    session_close(&session);
}

static void stream_without_an_answer_is_acknowledged(void **state)
{
    static const struct yamux_ops ops = { reader_on_open, reader_on_close };
    static const uint8_t syn[12] = { 0, 1, 0, 1, 0, 0, 0, 1 };
    static const uint8_t ack[12] = { 0, 1, 0, 2, 0, 0, 0, 1 };
    struct net_loop *loop = net_loop_new();
    struct reader reader = { 0 };
    struct yamux *session;
    uint8_t frame[12];
    int fds[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    session = yamux_new(loop, net_open_fd(loop, fds[0]), false, &ops, &reader);
    assert_int_equal(write(fds[1], syn, sizeof syn), sizeof syn);
    while (!reader.stream)
        net_loop_run_once(loop);
    yamux_set_ping_interval(session, 20 * NM_MILLISECOND);
    while (!reader.closed_count) /* The ping gets no answer. */
        net_loop_run_once(loop);
    assert_int_equal(read(fds[1], frame, sizeof frame), sizeof frame);
    assert_memory_equal(frame, ack, sizeof ack);
    close(fds[1]);
    net_loop_free(loop);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(callback_can_reset_all_streams),
        cmocka_unit_test(unsolicited_ping_answers_are_ignored),
        cmocka_unit_test(paused_stream_receives_one_window),
        cmocka_unit_test(reset_frees_an_ended_stream_with_unsent_data),
        cmocka_unit_test(ended_stream_extends_the_window),
        cmocka_unit_test(unsent_data_of_a_session_is_limited),
        cmocka_unit_test(stream_without_an_answer_is_acknowledged),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
