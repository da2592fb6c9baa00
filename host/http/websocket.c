/* SPDX-License-Identifier: Apache-2.0 */
/* Implements websockets on connections that were upgraded from HTTP, with the wslay
 * library for the frames and the net module for I/O.
 *
 *   request -> 101 -> OPEN
 *           -> (close frame sent or received, or connection lost) -> closed
 *
 * [I1] closed() is called exactly once, from the event loop, after the connection is
 * closed. */
#include "http/internal.h"

#include <strings.h>
#include <wslay/wslay.h>

#include "net/net.h"

#define MESSAGE_MAX (1u << 20)
/* Pings and pongs in one interval, which lasts longer while the client does not read.
 * Each answer needs a system call or memory, and a client needs no token to send them. */
#define CONTROL_FRAMES_MAX 1000
#define CONTROL_INTERVAL_NS NM_SECOND
#define FRAGMENTS_MAX 4096 /* frames of one message */
#define FRAGMENT_BYTES 100 /* approximate memory of the library for each of them */

struct http_socket {
    struct http_conn *conn;
    struct nm_arena *arena; /* arena of the upgraded request; contains this struct */
    wslay_event_context_ptr ws;
    const struct nm_buf *in; /* received bytes, while socket_data() runs */
    size_t consumed;
    const struct http_socket_ops *ops;
    void *arg;
    int code;
    size_t control_count;   /* control frames of the current interval */
    int64_t control_end_ns; /* monotonic time at which this interval can end */
    size_t fragment_count;  /* frames of the latest message */
    bool has_sent_message;
    bool closing;
};

static ssize_t socket_receive(wslay_event_context_ptr ctx, uint8_t *data, size_t size,
                              int flags, void *arg)
{
    struct http_socket *socket = arg;
    size_t have = socket->in ? socket->in->n - socket->consumed : 0;

    (void)flags;
    if (!have) {
        wslay_event_set_error(ctx, WSLAY_ERR_WOULDBLOCK);
        return -1;
    }
    size = NM_MIN(size, have);
    memcpy(data, socket->in->p + socket->consumed, size);
    socket->consumed += size;
    return (ssize_t)size;
}

static ssize_t socket_send(wslay_event_context_ptr ctx, const uint8_t *data, size_t size,
                           int flags, void *arg)
{
    struct http_socket *socket = arg;

    (void)ctx;
    (void)flags;
    if (socket->conn)
        net_write(socket->conn->net, data, size);
    return (ssize_t)size;
}

static void socket_finish(struct http_socket *socket)
{
    socket->closing = true;
    wslay_event_send(socket->ws);
    if (socket->conn && socket->has_sent_message) /* A late frame must not destroy it. */
        net_throttle(socket->conn->net, false);
    if (socket->conn)
        net_finish(socket->conn->net);
}

static void socket_count_control(struct http_socket *socket)
{
    int64_t now_ns = env_mono(socket->conn->server->env);

    if (now_ns >= socket->control_end_ns && net_backlog(socket->conn->net) < NET_HIGH) {
        socket->control_count = 0;
        socket->control_end_ns = now_ns + CONTROL_INTERVAL_NS;
    }
    if (++socket->control_count > CONTROL_FRAMES_MAX)
        wslay_event_shutdown_read(socket->ws);
}

static void socket_on_frame(wslay_event_context_ptr ctx,
                            const struct wslay_event_on_frame_recv_start_arg *frame,
                            void *arg)
{
    struct http_socket *socket = arg;

    if (wslay_is_ctrl_frame(frame->opcode)) {
        socket_count_control(socket);
        return;
    }
    if (frame->opcode != WSLAY_CONTINUATION_FRAME)
        socket->fragment_count = 0;
    socket->conn->message_bytes +=
        FRAGMENT_BYTES + (size_t)NM_MIN(frame->payload_length, (uint64_t)MESSAGE_MAX);
    if (++socket->fragment_count <= FRAGMENTS_MAX)
        return;
    wslay_event_shutdown_read(ctx);
    wslay_event_queue_close(ctx, WSLAY_CODE_MESSAGE_TOO_BIG, NULL, 0);
}

static void socket_on_message(wslay_event_context_ptr ctx,
                              const struct wslay_event_on_msg_recv_arg *recv_arg,
                              void *arg)
{
    struct http_socket *socket = arg;

    (void)ctx;
    if (!wslay_is_ctrl_frame(recv_arg->opcode) && socket->conn)
        socket->conn->message_bytes = 0;
    if (recv_arg->opcode == WSLAY_CONNECTION_CLOSE)
        socket->code = recv_arg->status_code ? recv_arg->status_code : 1005;
    else if (!wslay_is_ctrl_frame(recv_arg->opcode) && !socket->closing)
        socket->ops->message(socket, recv_arg->msg, recv_arg->msg_length, socket->arg);
}

bool http_is_websocket(const struct http_request *request)
{
    const char *u = http_header(request, "Upgrade"),
               *key = http_header(request, "Sec-WebSocket-Key");

    return request->conn && u && key && !strcasecmp(u, "websocket");
}

struct http_socket *http_upgrade(struct http_request *request,
                                 const struct http_socket_ops *ops, void *arg)
{
    static const struct wslay_event_callbacks callbacks = {
        .recv_callback = socket_receive,
        .send_callback = socket_send,
        .on_frame_recv_start_callback = socket_on_frame,
        .on_msg_recv_callback = socket_on_message,
    };
    struct http_conn *conn = request->conn;
    struct http_socket *socket = NM_GET(request->arena, struct http_socket);
    struct nm_buf accept = { 0 }, out = { 0 };
    uint8_t sum[64];
    char *key;
    size_t n;

    assert(http_is_websocket(request) && conn->current == request);
    key = nm_arena_printf(request->arena, "%s258EAFA5-E914-47DA-95CA-C5AB0DC85B11",
                          http_header(request, "Sec-WebSocket-Key"));
    n = nm_digest(NM_SHA1, key, strlen(key), sum);
    nm_base64(&accept, sum, n, false);
    nm_buf_printf(&out,
                  "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: "
                  "Upgrade\r\n"
                  "Sec-WebSocket-Accept: %s\r\n\r\n",
                  nm_buf_cstr(&accept));
    net_write(conn->net, out.p, out.n);
    nm_buf_done(&accept);
    nm_buf_done(&out);
    socket->conn = conn;
    socket->arena = nm_arena_ref(request->arena);
    socket->ops = ops;
    socket->arg = arg;
    socket->code = 1006;
    if (wslay_event_context_server_init(&socket->ws, &callbacks, socket) != 0)
        abort(); /* fails only if memory is exhausted */
    wslay_event_config_set_max_recv_msg_length(socket->ws, MESSAGE_MAX);
    conn->socket = socket;
    conn->current = NULL;
    request_free(request);
    net_pause(conn->net, false);
    net_redeliver(conn->net);
    return socket;
}

void socket_data(struct http_socket *socket, struct nm_buf *in)
{
    int r;

    socket->in = in;
    socket->consumed = 0;
    r = wslay_event_recv(socket->ws);
    nm_buf_drop(in, socket->consumed);
    socket->in = NULL;
    /* The handler can keep messages in the arena until the connection is closed. */
    socket->conn->request_bytes = nm_arena_size(socket->arena);
    if (socket->control_count > CONTROL_FRAMES_MAX) {
        socket->closing = true;
        net_close(socket->conn->net);
    }
    if (!socket->closing)
        wslay_event_send(socket->ws);
    /* wslay stops reading after a close frame, and after a frame that it rejects. */
    if (!socket->closing && (r != 0 || !wslay_event_want_read(socket->ws)))
        socket_finish(socket);
}

void socket_drain(struct http_socket *socket)
{
    if (socket->ops->drain && !socket->closing)
        socket->ops->drain(socket, socket->arg);
}

void socket_gone(struct http_socket *socket)
{
    socket->conn = NULL;
    socket->closing = true;
    socket->ops->closed(socket->code, socket->arg);
    wslay_event_context_free(socket->ws);
    nm_arena_unref(socket->arena); /* frees `socket`, too */
}

size_t http_socket_text(struct http_socket *socket, const void *data, size_t size)
{
    struct wslay_event_msg msg = { .opcode = WSLAY_TEXT_FRAME,
                                   .msg = data,
                                   .msg_length = size };

    if (socket->closing || !socket->conn)
        return 0;
    /* Only authorized clients get messages; a refusal is a close frame. Such a client can
     * be a pager, which stops reading while its user reads. */
    net_allow_long_pause(socket->conn->net);
    socket->has_sent_message = true;
    if (wslay_event_queue_msg(socket->ws, &msg) == 0)
        wslay_event_send(socket->ws);
    return net_backlog(socket->conn->net);
}

void http_socket_pause(struct http_socket *socket, bool pause)
{
    if (!socket->closing)
        net_throttle(socket->conn->net, pause);
}

void http_socket_probe(struct http_socket *socket)
{
    /* A pong needs no answer (RFC 6455, section 5.5.3). */
    struct wslay_event_msg pong = { .opcode = WSLAY_PONG };

    if (!socket->closing && !net_backlog(socket->conn->net) &&
        wslay_event_queue_msg(socket->ws, &pong) == 0)
        wslay_event_send(socket->ws);
}

void http_socket_close(struct http_socket *socket, int code, const char *reason)
{
    size_t n = strlen(reason);

    if (socket->closing)
        return;
    if (code)
        wslay_event_queue_close(socket->ws, (uint16_t)code, (const uint8_t *)reason,
                                NM_MIN(n, 123));
    socket_finish(socket);
}
