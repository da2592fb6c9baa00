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

#include "../ballast.h"
#include "rpc/wire.h"

#define STREAMS 8

struct world {
    struct yamux_stream *streams[STREAMS];
    int drained;
    bool closed;
};

static void stream_discard_data(struct yamux_stream *stream, struct nm_buf *in, void *arg)
{
    (void)stream;
    (void)arg;
    nm_buf_clear(in);
}

static void stream_ignore_end(struct yamux_stream *stream, bool reset, void *arg)
{
    (void)stream;
    (void)reset;
    (void)arg;
}

/* One callback resets all streams, including its own. */
static void on_drain(struct yamux_stream *stream, void *arg)
{
    struct world *world = arg;

    (void)stream;
    world->drained++;
    for (int i = 0; i < STREAMS; i++)
        yamux_stream_reset(nm_take(&world->streams[i]));
}

static void on_open(struct yamux *yamux, struct yamux_stream *stream, void *arg)
{
    (void)yamux;
    (void)stream;
    (void)arg;
}

static void on_close(struct yamux *yamux, int err, void *arg)
{
    (void)yamux;
    (void)err;
    ((struct world *)arg)->closed = true;
}

static void callback_can_reset_all_streams(void **state)
{
    static const struct yamux_ops ops = { on_open, on_close };
    static const struct yamux_stream_ops stream_ops = { stream_discard_data, on_drain,
                                                        stream_ignore_end };
    static char text[YAMUX_WINDOW];
    struct net_loop *loop = net_loop_new();
    struct world world = { 0 };
    struct yamux *yamux;
    int fds[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    fcntl(fds[1], F_SETFL, O_NONBLOCK);
    yamux = yamux_new(loop, net_open_fd(loop, fds[0]), true, &ops, &world);
    for (int i = 0; i < STREAMS; i++)
        world.streams[i] = yamux_stream_open(yamux, &stream_ops, &world);
    for (int i = 0; i < STREAMS; i++) /* more than the connection accepts at once */
        yamux_stream_write(world.streams[i], text, sizeof text);
    while (!world.drained) {
        while (read(fds[1], text, sizeof text) > 0)
            ;
        net_loop_run_once(loop);
    }
    assert_int_equal(world.drained, 1);
    close(fds[1]);
    while (!world.closed)
        net_loop_run_once(loop);
    net_loop_free(loop);
}

/* A peer that does not read cannot keep the session with guessed answers to pings. */
static void unsolicited_ping_answers_are_ignored(void **state)
{
    static const struct yamux_ops ops = { on_open, on_close };
    struct net_loop *loop = net_loop_new();
    struct world world = { 0 };
    uint8_t ping[12];
    int fds[2], ping_count = 0;

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    yamux_set_ping_interval(
        yamux_new(loop, net_open_fd(loop, fds[0]), false, &ops, &world),
        20 * NM_MILLISECOND);
    while (!world.closed) {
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
    struct yamux_stream *stream;
    size_t received;
    int closed_count;
};

static void reader_on_data(struct yamux_stream *stream, struct nm_buf *in, void *arg)
{
    (void)stream;
    ((struct reader *)arg)->received += in->n;
    nm_buf_clear(in);
}

static void reader_on_open(struct yamux *yamux, struct yamux_stream *stream, void *arg)
{
    static const struct yamux_stream_ops ops = { reader_on_data, NULL,
                                                 stream_ignore_end };

    (void)yamux;
    if (!((struct reader *)arg)->stream)
        ((struct reader *)arg)->stream = stream;
    yamux_stream_set_ops(stream, &ops, arg);
    yamux_stream_pause(stream, true);
}

static void reader_on_close(struct yamux *yamux, int err, void *arg)
{
    (void)yamux;
    (void)err;
    ((struct reader *)arg)->closed_count++;
}

static void paused_stream_receives_one_window(void **state)
{
    static const struct yamux_ops ops = { reader_on_open, reader_on_close };
    static const struct yamux_stream_ops writer_ops = { stream_discard_data, NULL,
                                                        stream_ignore_end };
    static char text[8 * YAMUX_WINDOW];
    struct net_loop *loop = net_loop_new();
    struct reader reader = { 0 };
    struct yamux *dialer;
    struct yamux_stream *writer;
    int fds[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    dialer = yamux_new(loop, net_open_fd(loop, fds[0]), true, &ops, &reader);
    yamux_new(loop, net_open_fd(loop, fds[1]), false, &ops, &reader);
    writer = yamux_stream_open(dialer, &writer_ops, NULL);
    yamux_stream_write(writer, text, sizeof text);
    while (reader.received < YAMUX_WINDOW)
        net_loop_run_once(loop);
    for (int i = 0; i < 10; i++) { /* empty streams keep the loop from waiting */
        yamux_stream_reset(yamux_stream_open(dialer, &writer_ops, NULL));
        net_loop_run_once(loop);
    }
    assert_int_equal(reader.received, YAMUX_WINDOW);
    yamux_stream_pause(reader.stream, false);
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

static const struct yamux_stream_ops silent_ops = { stream_discard_data, NULL,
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
    struct yamux_stream *first;

    (void)state;
    session_open(&session);
    first = yamux_stream_open(session.yamux, &silent_ops, NULL);
    yamux_stream_write(first, text, sizeof text);
    yamux_stream_end(first);
    while (!yamux_is_full(session.yamux))
        yamux_stream_open(session.yamux, &silent_ops, NULL);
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
    struct yamux_stream *stream;

    (void)state;
    session_open(&session);
    stream = yamux_stream_open(session.yamux, &silent_ops, NULL);
    yamux_stream_pause(stream, true);
    for (int i = 0; i < 3; i++) { /* a frame outside of the window closes the session */
        struct nm_buf in = { 0 };

        nm_buf_put(&in, whole_window, sizeof whole_window);
        nm_buf_put(&in, text, sizeof text);
        yamux_input(session.yamux, &in);
        nm_buf_done(&in);
        if (i == 0)
            yamux_stream_end(stream);
    }
    assert_non_null(yamux_stream_open(session.yamux, &silent_ops, NULL));
    session_close(&session);
}

static void stream_take_long_messages(struct yamux_stream *stream, struct nm_buf *in,
                                      void *arg)
{
    (void)stream;
    (void)arg;
    if (in->n >= 3 * YAMUX_WINDOW / 2)
        nm_buf_drop(in, in->n);
}

/* The bytes of a message that exceeds the window are granted once, and not again when the
 * message is processed. */
static void long_messages_do_not_enlarge_the_window(void **state)
{
    static const struct yamux_stream_ops ops = { stream_take_long_messages, NULL,
                                                 stream_ignore_end };
    static const uint8_t half_window[12] = { 0, 0, 0, 0, 0, 0, 0, 1, 0, 2, 0, 0 };
    static char text[YAMUX_WINDOW / 2];
    struct session session;
    uint8_t frame[12];
    uint64_t granted = 0;

    (void)state;
    session_open(&session);
    yamux_stream_open(session.yamux, &ops, NULL);
    for (int i = 0; i < 6; i++) {
        struct nm_buf in = { 0 };

        nm_buf_put(&in, half_window, sizeof half_window);
        nm_buf_put(&in, text, sizeof text);
        yamux_input(session.yamux, &in);
        nm_buf_done(&in);
    }
    while (recv(session.peer, frame, sizeof frame, MSG_DONTWAIT) == sizeof frame)
        if (frame[1] == 1)
            granted +=
                (uint64_t)frame[8] << 24 | frame[9] << 16 | frame[10] << 8 | frame[11];
    assert_int_equal(granted, 6 * sizeof text);
    session_close(&session);
}

static void unsent_data_of_a_session_is_limited(void **state)
{
    static char text[YAMUX_UNSENT_MAX / 8];
    struct session session;
    struct yamux_stream *stream;
    int stream_count = 0;

    (void)state;
    session_open(&session);
    yamux_stream_write(yamux_stream_open(session.yamux, &silent_ops, NULL), text,
                       sizeof text);
    while ((stream = yamux_stream_open(session.yamux, &silent_ops, NULL)) != NULL) {
        yamux_stream_set_limited(stream, true);
        assert_true(yamux_stream_write(stream, text, 100) >
                    0); /* a heartbeat always fits */
        if (!yamux_stream_write(stream, text, sizeof text))
            break;
        assert_true(++stream_count <= 9);
    }
    assert_true(stream_count >= 8);
    assert_null(yamux_stream_open(session.yamux, &silent_ops, NULL));
    session_close(&session);
}

static void stream_end_at_reset(struct yamux_stream *stream, bool reset, void *arg)
{
    assert_true(reset);
    *(struct yamux_stream **)arg = NULL;
    yamux_stream_end(stream);
}

static void budget_resets_the_largest_streams(void **state)
{
    static const struct yamux_stream_ops ops = { stream_discard_data, NULL,
                                                 stream_end_at_reset };
    static char text[YAMUX_WINDOW + 900];
    struct yamux_budget budget = { .limit = 1000 };
    struct yamux_stream *streams[3];
    struct session session;

    (void)state;
    session_open(&session);
    for (size_t i = 0; i < NM_COUNT(streams); i++) {
        streams[i] = yamux_stream_open(session.yamux, &ops, &streams[i]);
        yamux_stream_set_budget(streams[i], &budget);
        yamux_stream_write(streams[i], text, sizeof text - 100 * i);
    }
    yamux_stream_end(streams[0]); /* Its data still counts. */
    while (streams[1])
        net_loop_run_once(session.loop);
    assert_non_null(streams[2]);
    assert_int_equal(budget.bytes, 700);
    session_close(&session);
    assert_int_equal(budget.bytes, 0);
}

/* Other streams write as much as the peer reads, so the connection never drains. */
static void waiting_stream_continues_on_a_busy_connection(void **state)
{
    enum { STREAM_COUNT = 64 };
    static const uint8_t ping[12] = { 0, 2, 0, 1 };
    static char text[YAMUX_WINDOW];
    struct yamux_budget budget = { .limit = SIZE_MAX };
    struct yamux_stream *last = NULL;
    struct session session;

    (void)state;
    session_open(&session);
    for (int i = 0; i < STREAM_COUNT; i++) {
        last = yamux_stream_open(session.yamux, &silent_ops, NULL);
        yamux_stream_set_budget(last, &budget);
        yamux_stream_write(last, text, sizeof text);
    }
    assert_true(yamux_stream_is_blocked(last));
    for (int i = 0; yamux_stream_is_blocked(last); i++) {
        assert_true(i < 4 * STREAM_COUNT);
        yamux_stream_write(yamux_stream_open(session.yamux, &silent_ops, NULL), text,
                           sizeof text);
        for (size_t taken = 0; taken < sizeof text;) {
            ssize_t n = recv(session.peer, text, sizeof text - taken, MSG_DONTWAIT);

            taken += n > 0 ? (size_t)n : 0;
            assert_int_equal(write(session.peer, ping, sizeof ping), sizeof ping);
            net_loop_run_once(session.loop);
        }
    }
    session_close(&session);
}

static void stream_store_code(const struct nm_error *error, void *arg)
{
    *(int *)arg = error->code;
}

static void call_store_code(const struct nm_error *error, void *response, void *arg)
{
    (void)response;
    stream_store_code(error, arg);
}

static void huge_message_of_a_node_fails_only_its_call(void **state)
{
    static const struct rpc_stream_events events = { NULL, stream_store_code };
    /* The body begins a text of 64 MiB. */
    static uint8_t frame[12 + YAMUX_WINDOW] = {
        [9] = YAMUX_WINDOW >> 16, [12] = 0xdb, [13] = 4
    };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf in = { 0 };
    struct wire_session node = { 0 };
    struct session session;
    int codes[2] = { 0 };

    (void)state;
    session_open(&session);
    node.yamux = session.yamux;
    wire_call(&node, net_loop_env(session.loop), RPC_status_ping,
              NM_NEW(arena, nm_generic_request), NULL, call_store_code, &codes[0]);
    wire_stream(&node, net_loop_env(session.loop), RPC_fs_logs,
                NM_NEW(arena, nm_fs_logs_request), NULL, &events, &codes[1]);
    for (int i = 0; i < 260; i++) {
        frame[7] = i % 2 ? 3 : 1;
        nm_buf_put(&in, frame, sizeof frame);
        yamux_input(session.yamux, &in);
    }
    assert_non_null(yamux_stream_open(session.yamux, &silent_ops, NULL));
    session_close(&session);
    assert_int_equal(codes[0], -EMSGSIZE);
    assert_int_equal(codes[1], -EMSGSIZE);
}

static void stream_keep_data(struct yamux_stream *stream, struct nm_buf *in, void *arg)
{
    (void)stream;
    (void)in;
    (void)arg;
}

/* A node answers two calls of a server with messages that never end. */
static void unfinished_answers_of_a_node_are_limited(void **state)
{
    static const struct yamux_ops ops = { on_open, on_close };
    static const struct yamux_stream_ops keeping_ops = { stream_keep_data, NULL,
                                                         stream_end_at_reset };
    static uint8_t frame[12 + YAMUX_WINDOW] = { [9] = YAMUX_WINDOW >> 16 };
    _cleanup_(nm_buf_done) struct nm_buf in = { 0 };
    struct session session = { .loop = net_loop_new() };
    struct yamux_stream *streams[2];
    size_t frame_count = 0;
    int fds[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    session.peer = fds[1];
    session.yamux = yamux_new(session.loop, net_open_fd(session.loop, fds[0]), false,
                              &ops, &session.world);
    for (int i = 0; i < 2; i++)
        streams[i] = yamux_stream_open(session.yamux, &keeping_ops, &streams[i]);
    while (frame_count < 600 && streams[0]) {
        frame[7] = frame_count++ % 2 ? 4 : 2;
        nm_buf_put(&in, frame, sizeof frame);
        yamux_input(session.yamux, &in);
    }
    assert_non_null(streams[1]);
    session_close(&session);
    assert_int_equal(frame_count, (128u << 20) / YAMUX_WINDOW + 1);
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

size_t __sanitizer_get_current_allocated_bytes(void) __attribute__((weak));

/* The peer reads all but one byte of an answer, and never ends its side. */
static void ended_stream_keeps_no_uncounted_memory(void **state)
{
    static const struct yamux_ops ops = { reader_on_open, reader_on_close };
    static const uint8_t syn[12] = { 0, 1, 0, 1, 0, 0, 0, 1 };
    static const uint8_t rst[12] = { 0, 1, 0, 8, 0, 0, 0, 1 };
    static char text[YAMUX_WINDOW + 1];
    size_t (*count_heap)(void) = __sanitizer_get_current_allocated_bytes, heap_bytes;
    struct net_loop *loop = net_loop_new();
    struct reader reader = { 0 };
    struct net_conn *conn;
    int fds[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    conn = net_open_fd(loop, fds[0]);
    yamux_new(loop, conn, false, &ops, &reader);
    assert_int_equal(write(fds[1], syn, sizeof syn), sizeof syn);
    while (!reader.stream)
        net_loop_run_once(loop);
    heap_bytes = count_heap ? count_heap() : 0;
    yamux_stream_write(reader.stream, text, sizeof text);
    yamux_stream_end(reader.stream);
    while (recv(fds[1], text, sizeof text, MSG_DONTWAIT) > 0 || net_backlog(conn))
        ballast_poll(loop);
    if (count_heap)
        assert_in_range(count_heap(), 0, heap_bytes + YAMUX_WINDOW);
    assert_true(ballast_is_peer_charged(loop, net_peer(conn)));
    ballast_end_requests(loop, net_peer(conn));
    while (recv(fds[1], text, sizeof text, MSG_DONTWAIT) < 0)
        ballast_poll(loop);
    assert_memory_equal(text, rst, sizeof rst);
    assert_false(ballast_is_peer_charged(loop, net_peer(conn)));
    close(fds[1]);
    while (!reader.closed_count)
        net_loop_run_once(loop);
    net_loop_free(loop);
}

static void small_machine_keeps_less_input_of_streams(void **state)
{
    static const struct yamux_stream_ops ops = { stream_discard_data, NULL,
                                                 stream_end_at_reset };
    static char text[129 << 20];
    struct yamux_stream *stream;
    struct session session;

    (void)state;
    session_open(&session);
    net_scale_budgets(session.loop, 1 << 30);
    stream = yamux_stream_open(session.yamux, &ops, &stream);
    yamux_stream_set_budget(stream, &wire_stream_budget);
    yamux_stream_write(stream, text, sizeof text);
    assert_true(wire_stream_budget.bytes > wire_stream_budget.limit);
    while (stream)
        net_loop_run_once(session.loop);
    assert_int_equal(wire_stream_budget.bytes, 0);
    session_close(&session);
}

/* The packets of a client can be lost while those of its server still arrive. */
static void ping_of_the_server_is_no_answer(void **state)
{
    static const struct yamux_ops ops = { reader_on_open, reader_on_close };
    static const uint8_t ping[12] = { 0, 2, 0, 1 }, answer[12] = { 0, 2, 0, 2 };
    struct net_loop *loop = net_loop_new();
    struct reader reader = { 0 };
    struct yamux *yamux;
    uint8_t frame[12];
    int64_t before_ns;
    int fds[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    yamux = yamux_new(loop, net_open_fd(loop, fds[0]), true, &ops, &reader);
    before_ns = yamux_get_input_ns(yamux);
    assert_int_equal(send(fds[1], ping, sizeof ping, 0), sizeof ping);
    while (recv(fds[1], frame, sizeof frame, MSG_DONTWAIT) <= 0)
        net_loop_run_once(loop);
    assert_int_equal(yamux_get_input_ns(yamux), before_ns);
    assert_int_equal(send(fds[1], answer, sizeof answer, 0), sizeof answer);
    while (yamux_get_input_ns(yamux) == before_ns)
        net_loop_run_once(loop);
    close(fds[1]);
    while (!reader.closed_count)
        net_loop_run_once(loop);
    net_loop_free(loop);
}

static void flood_of_frames_leaves_time_for_others(void **state)
{
    static const struct yamux_ops ops = { reader_on_open, reader_on_close };
    static const uint8_t ping[12] = { 0, 2, 0, 1 };
    static const uint8_t syn[12] = { 0, 1, 0, 1, 0, 0, 0, 1 };
    _cleanup_(nm_buf_done) struct nm_buf flood = { 0 };
    struct net_loop *loop = net_loop_new();
    struct reader reader = { 0 };
    struct net_conn *conn;
    size_t answer_count = 0;
    uint8_t frame[12];
    int fds[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    conn = net_open_fd(loop, fds[0]);
    yamux_new(loop, conn, false, &ops, &reader);
    while (flood.n < 100000) /* more than one read */
        nm_buf_put(&flood, ping, sizeof ping);
    nm_buf_put(&flood, syn, sizeof syn);
    assert_int_equal(send(fds[1], flood.p, flood.n, MSG_DONTWAIT), flood.n);
    net_loop_run_once(loop);
    assert_null(reader.stream);
    while (!reader.stream)
        net_loop_run_once(loop);
    while (recv(fds[1], frame, sizeof frame, MSG_DONTWAIT) > 0)
        answer_count++;
    /* Each of the two reads gets at most 100 answers. */
    assert_in_range(answer_count + net_backlog(conn) / sizeof frame, 100, 200);
    close(fds[1]);
    while (!reader.closed_count)
        net_loop_run_once(loop);
    net_loop_free(loop);
}

struct reader_timeout {
    const struct reader *reader;
    bool has_expired;
};

static void reader_on_timeout(void *arg)
{
    struct reader_timeout *timeout = arg;

    assert_non_null(timeout->reader->stream);
    timeout->has_expired = true;
}

/* A timeout must not declare a peer dead whose message has arrived in time. */
static void input_after_many_frames_precedes_timers(void **state)
{
    static const struct yamux_ops ops = { reader_on_open, reader_on_close };
    static const uint8_t frames[1024][12]; /* empty data for an unknown stream */
    static const uint8_t syn[12] = { 0, 1, 0, 1, 0, 0, 0, 1 };
    struct net_loop *loop = net_loop_new();
    struct reader reader = { 0 };
    struct reader_timeout timeout = { .reader = &reader };
    struct nm_timer timer = { 0 };
    int fds[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    yamux_new(loop, net_open_fd(loop, fds[0]), false, &ops, &reader);
    assert_int_equal(send(fds[1], frames, sizeof frames, 0), sizeof frames);
    net_loop_run_once(loop);
    assert_int_equal(send(fds[1], syn, sizeof syn, 0), sizeof syn);
    env_timer(net_loop_env(loop), &timer, 0, reader_on_timeout, &timeout);
    while (!timeout.has_expired)
        net_loop_run_once(loop);
    close(fds[1]);
    while (!reader.closed_count)
        net_loop_run_once(loop);
    net_loop_free(loop);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ended_stream_keeps_no_uncounted_memory),
        cmocka_unit_test(callback_can_reset_all_streams),
        cmocka_unit_test(flood_of_frames_leaves_time_for_others),
        cmocka_unit_test(ping_of_the_server_is_no_answer),
        cmocka_unit_test(input_after_many_frames_precedes_timers),
        cmocka_unit_test(unsolicited_ping_answers_are_ignored),
        cmocka_unit_test(paused_stream_receives_one_window),
        cmocka_unit_test(reset_frees_an_ended_stream_with_unsent_data),
        cmocka_unit_test(ended_stream_extends_the_window),
        cmocka_unit_test(unsent_data_of_a_session_is_limited),
        cmocka_unit_test(budget_resets_the_largest_streams),
        cmocka_unit_test(waiting_stream_continues_on_a_busy_connection),
        cmocka_unit_test(long_messages_do_not_enlarge_the_window),
        cmocka_unit_test(small_machine_keeps_less_input_of_streams),
        cmocka_unit_test(huge_message_of_a_node_fails_only_its_call),
        cmocka_unit_test(unfinished_answers_of_a_node_are_limited),
        cmocka_unit_test(stream_without_an_answer_is_acknowledged),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
