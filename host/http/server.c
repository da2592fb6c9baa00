/* SPDX-License-Identifier: Apache-2.0 */
/* Manages the connections of the HTTP server: reads bytes, starts one request at a time
 * (parsed by parse.c), and closes idle connections.
 *
 *   accept -> READING -> (request complete) -> ANSWERING -> READING ... -> closed
 *
 * A pipelined request waits in the buffer of the connection until the previous request is
 * answered. Parsing pauses, so the memory per connection is bounded by one request.
 *
 * [I1] The headers of a request have a time limit. Otherwise a connection is closed only
 *      if it makes no progress: a timer checks whether enough bytes have moved since its
 *      last check.
 *
 * [I2] conn->current is set from the start of the handler to the end of the response;
 *      parsing is paused meanwhile.
 *
 * [I3] A connection starts at most one request in each call of conn_on_data(), and none
 *      while NET_HIGH or more bytes of earlier responses wait to be sent. Otherwise one
 *      client with many pipelined requests would block the event loop and fill the
 *      memory. */
#include "http/internal.h"

#define BRIEF_IDLE_NS (10 * NM_SECOND) /* idle time of a reserved connection */
/* bytes that must move in each interval of the idle timer */
#define PROGRESS_MIN_BYTES 1024

static void conn_send_protocol_error(struct http_conn *conn)
{
    static const struct {
        int status;
        const char *text;
    } lines[] = {
        { 400, "Bad Request" },       { 413, "Request Entity Too Large" },
        { 414, "URI Too Long" },      { 417, "Expectation Failed" },
        { 429, "Too Many Requests" }, { 431, "Request Header Fields Too Large" },
        { 501, "Not Implemented" },   { 505, "HTTP Version Not Supported" }
    };
    int status = conn->error_status ? conn->error_status : 400;
    char line[256];

    for (size_t i = 0; i < NM_COUNT(lines); i++)
        if (lines[i].status == status) {
            int n = snprintf(
                line, sizeof line,
                "HTTP/1.1 %d %s\r\nContent-Type: text/plain; charset=utf-8\r\n"
                "Connection: close\r\n\r\n%d %s%s%s",
                status, lines[i].text, status, lines[i].text,
                conn->error_text ? ": " : "", conn->error_text ? conn->error_text : "");
            net_write(conn->net, line, (size_t)n);
        }
    conn->ending = true;
    net_finish_discard(conn->net);
}

static void conn_update_charge(struct http_conn *conn)
{
    size_t bytes = conn->request_bytes + conn->input_bytes + conn->message_bytes;

    if (bytes && !conn->is_trusted)
        net_charge_set(conn->server->loop, &conn->charge, net_peer(conn->net), bytes);
    else
        net_charge_release(&conn->charge);
}

static void conn_on_charge_end(struct net_charge *charge)
{
    net_close(NM_CONTAINER(charge, struct http_conn, charge)->net);
}

void http_count_memory(struct http_request *request)
{
    struct http_conn *conn = request->conn;

    if (!conn)
        return;
    conn->request_bytes = nm_arena_size(request->arena) + request->body.n +
                          request->answer_bytes + conn->url.cap + conn->field.cap +
                          conn->value.cap;
    conn_update_charge(conn);
}

void http_count_answer(struct http_request *request, size_t bytes)
{
    /* One answer alone must not exceed the budget. */
    request->answer_bytes =
        NM_MIN(bytes, net_get_buffer_limit(request->server->loop) / 2);
    http_count_memory(request);
}

static void conn_restart_timer(struct http_conn *conn);
static void conn_resume(void *arg);

/* [P5] of parse.c: calls options.admit. Until the body is read, the request is treated as
 * one that is being answered. */
static void conn_ask_admission(struct http_conn *conn)
{
    struct http_request *request = nm_take(&conn->reading);

    conn->asking = false;
    conn->current = request;
    request->body_unread = true;
    request->head = !strcmp(request->method, "HEAD");
    request->began = env_mono(conn->server->env);
    request_start(request);
}

void http_read_body(struct http_request *request)
{
    struct http_conn *conn = request->conn;

    assert(request->body_unread && conn->current == request);
    request->body_unread = false;
    conn->reading = request;
    conn->current = NULL;
    if (conn->part == PART_LENGTH && !request->admitted)
        parse_continue(conn);
    request->admitted = true;
    net_pause(conn->net, false);
    conn_resume(conn);
}

bool http_body_has_more(const struct http_request *request)
{
    return request->body_unread;
}

void http_read_piece(struct http_request *request, void (*fn)(void *arg), void *arg)
{
    assert(request->in_pieces);
    request->on_piece = fn;
    request->piece_arg = arg;
    nm_buf_clear(&request->body);
    http_read_body(request);
}

/* Parses until a request is complete, and starts its handler. [I3] */
static void conn_parse_next(struct http_conn *conn, struct nm_buf *in)
{
    if (net_backlog(conn->net) >= NET_HIGH)
        return; /* conn_on_drain() resumes parsing */
    while (!conn->current && in->n && !conn->socket && !conn->ending) {
        bool began = conn->reading != NULL;
        ssize_t n;

        if (conn->is_trusted ||
            net_charge_admits(conn->server->loop, net_peer(conn->net)))
            n = request_parse(conn, in->p, in->n);
        else
            n = parse_refuse(conn, 429, NET_CHARGE_TEXT);
        if (!began)
            conn_restart_timer(conn);
        if (conn->reading || conn->current)
            http_count_memory(conn->reading ? conn->reading : conn->current);
        if (n < 0) {
            conn_send_protocol_error(conn);
            return;
        }
        nm_buf_drop(in, (size_t)n);
        if (conn->asking) {
            conn_ask_admission(conn);
            continue;
        }
        if (!conn->current)
            return;
        if (!refusal_answer(conn))
            request_start(conn->current);
        return; /* conn_finish_request() schedules the next pipelined request */
    }
}

static void conn_on_data(struct net_conn *net, struct nm_buf *in, void *arg)
{
    struct http_conn *conn = arg;

    (void)net;
    if (conn->socket)
        socket_data(conn->socket, in);
    else if (conn->ending)
        nm_buf_clear(in);
    else if (!conn->current)
        conn_parse_next(conn, in);
    conn->input_bytes = in->n;
    conn_update_charge(conn);
    /* Leave further pipelined requests in the kernel. Reading must also be resumed here:
     * the call that empties the buffer can leave a request without the rest of its body,
     * and then no response follows that would resume reading. */
    if (!conn->socket && !conn->ending)
        net_pause(conn->net, in->n > NM_HTTP_HEADERS_MAX);
}

static void conn_on_drain(struct net_conn *net, void *arg)
{
    struct http_conn *conn = arg;

    (void)net;
    if (conn->socket)
        socket_drain(conn->socket);
    else if (conn->current && conn->current->on_drain)
        conn->current->on_drain(conn->current->drain_arg);
    else if (!conn->current && !conn->ending) {
        net_pause(conn->net, false);
        conn_resume(conn);
    }
}

static void conn_free(struct http_conn *conn)
{
    net_charge_release(&conn->charge);
    nm_buf_done(&conn->url);
    nm_buf_done(&conn->field);
    nm_buf_done(&conn->value);
    free(conn);
}

void server_free_if_closed(struct http_server *server)
{
    if (!server->closing || !nm_list_empty(&server->conns) || server->writing ||
        server->held)
        return;
    texts_free(server);
    NM_LIST_EACH_SAFE (it, &server->unix_listeners)
        free(NM_CONTAINER(it, struct http_unix_listener, item));
    for (struct http_route *route = server->routes, *next; route; route = next) {
        next = route->next;
        free(route->pattern);
        free(route);
    }
    free(server->heads);
    if (server->closed)
        server->closed(server->closed_arg);
    net_limit_free(server->limit);
    free(server);
}

/* Ends one of the reasons that `held` counts. It must be a deferred call, because it can
 * free the server. */
static void server_release(void *arg)
{
    struct http_server *server = arg;

    server->held--;
    server_free_if_closed(server);
}

static void conn_on_closed(struct net_conn *net, int err, void *arg)
{
    struct http_conn *conn = arg;
    struct http_server *server = conn->server;
    struct http_request *request = conn->current;

    (void)err;
    env_timer_cancel(server->env, &conn->idle);
    nm_list_del(&conn->item);
    server->connections--;
    net_limit_release(server->limit, net_peer(net));
    if (conn->reading)
        request_free(conn->reading);
    if (conn->socket)
        socket_gone(conn->socket);
    if (request) {
        request->conn = NULL;
        if (!conn->is_trusted)
            net_charge_set(server->loop, &request->charge, net_peer(net),
                           conn->request_bytes);
        server->held++; /* until the handler has completed the response */
        if (request->on_close)
            request->on_close(request->close_arg);
    }
    conn_free(conn);
    server_free_if_closed(server);
}

static const struct net_conn_ops ops = { conn_on_data, conn_on_drain, conn_on_closed };

static void conn_on_idle(void *arg);

static bool conn_reads_headers(const struct http_conn *conn)
{
    return conn->reading && conn->part == PART_HEAD;
}

static void conn_restart_timer(struct http_conn *conn)
{
    int64_t wait_ns = conn->server->o.idle_ns;

    if (conn->uses_reserved)
        wait_ns = NM_MIN(wait_ns, BRIEF_IDLE_NS);
    conn->head_timed = conn_reads_headers(conn) && conn->server->o.head_ns < wait_ns;
    if (conn->head_timed)
        wait_ns = conn->server->o.head_ns;
    conn->moved = net_bytes_moved(conn->net);
    env_timer(conn->server->env, &conn->idle, wait_ns, conn_on_idle, conn);
}

/* [I1] Called when the idle timer expires. A connection that waits for a response or
 * reads a stream stays open; a connection that sends or receives data must make progress.
 */
static void conn_on_idle(void *arg)
{
    struct http_conn *conn = arg;

    if (conn->current || conn->socket)
        conn_restart_timer(conn);
    else if (conn_reads_headers(conn))
        net_close(conn->net);
    else if (conn->head_timed ||
             net_bytes_moved(conn->net) - conn->moved >= PROGRESS_MIN_BYTES)
        conn_restart_timer(conn); /* the body has the whole idle time */
    else
        net_close(conn->net);
}

static void conn_resume(void *arg)
{
    struct http_conn *conn = arg;

    if (conn->net && !conn->current)
        net_redeliver(conn->net);
}

void conn_finish_request(struct http_request *request)
{
    struct http_conn *conn = request->conn;
    struct http_server *server = request->server;

    if (server->o.done)
        server->o.done(request->method, request->path,
                       env_mono(server->env) - request->began, server->o.arg);
    if (conn) {
        assert(conn->current == request);
        conn->current = NULL;
        conn->request_bytes = 0;
        conn_update_charge(conn);
        conn_restart_timer(conn);
        if (request->body_unread) {
            conn->ending = true;
            net_finish_discard(conn->net);
        } else if (!request->keep_alive || conn->server->draining) {
            conn->ending = true; /* RFC 9112, 9.6 */
            net_finish(conn->net);
        } else {
            net_pause(conn->net, false);
            conn_resume(conn); /* the buffer can contain a pipelined request */
        }
    } else {
        server->env->defer(server->env, server_release, server);
    }
    request_free(request);
}

/* ---- new connections --------------------------------------------------------------- */
static struct http_conn *conn_start(struct http_server *server, struct net_conn *net,
                                    bool requires_token)
{
    struct http_conn *conn = nm_alloc(sizeof *conn);

    conn->server = server;
    conn->net = net;
    conn->charge.end = conn_on_charge_end;
    conn->requires_token = requires_token;
    parse_start(conn);
    nm_list_add(&server->conns, &conn->item);
    server->connections++;
    conn_restart_timer(conn);
    net_start(net, &ops, conn);
    if (server->o.tls && strcmp(net_peer(net), "unix"))
        net_tls_accept(net, server->o.tls, server->o.ask_client);
    return conn;
}

static void conn_new(struct http_server *server, struct net_conn *net,
                     bool requires_token)
{
    bool is_crowded = refusal_is_crowded(server);

    if (server->draining) {
        net_close(net);
        return;
    }
    if (server->connections >= server->o.connections_max) {
        refusal_send(server, net, REFUSAL_FULL);
        return;
    }
    if (!net_limit_acquire(server->limit, net_peer(net))) {
        refusal_send(server, net, REFUSAL_ADDRESS);
        return;
    }
    conn_start(server, net, requires_token)->uses_reserved = is_crowded;
}

void http_serve_fd(struct http_server *server, int fd)
{
    assert(!server->closing);
    conn_start(server, net_open_fd(server->loop, fd), false)->is_trusted = true;
}

bool http_peer_is_trusted(const struct http_request *request)
{
    return request->conn && request->conn->is_trusted;
}

static void server_on_accept(struct net_conn *net, void *arg)
{
    conn_new(arg, net, false);
}

static void server_on_accept_unix(struct net_conn *net, void *arg)
{
    conn_new(((struct http_unix_listener *)arg)->server, net, true);
}

/* ---- the server -------------------------------------------------------------------- */
struct http_server *http_server_new(struct net_loop *loop,
                                    const struct http_options *options)
{
    struct http_server *server = nm_alloc(sizeof *server);

    server->loop = loop;
    server->env = net_loop_env(loop);
    if (options)
        server->o = *options;
    server->o.body_max = server->o.body_max ? server->o.body_max : NM_JSON_BODY_MAX;
    server->o.idle_ns = server->o.idle_ns ? server->o.idle_ns : 2 * NM_MINUTE;
    server->o.head_ns = server->o.head_ns ? server->o.head_ns : 30 * NM_SECOND;
    server->o.connections_max =
        server->o.connections_max ? server->o.connections_max : 10000;
    server->limit = net_limit_new(server->o.per_address_max);
    refusal_init(server);
    nm_list_init(&server->conns);
    texts_init(server);
    nm_list_init(&server->unix_listeners);
    return server;
}

size_t http_connections(const struct http_server *server)
{
    return server->connections;
}

void http_set_address_limit(struct http_server *server, size_t per_address_max)
{
    net_limit_set(server->limit, per_address_max);
}

int http_listen(struct http_server *server, const char *addr, struct nm_error *reterr)
{
    int r;

    if (server->listeners_n == NM_COUNT(server->listeners))
        return nm_fail(reterr, -ENOSPC, "more than %zu HTTP addresses",
                       NM_COUNT(server->listeners));
    r = net_listen(server->loop, addr, server_on_accept, server,
                   &server->listeners[server->listeners_n], reterr);
    if (r == 0)
        server->listeners_n++;
    return r;
}

struct http_unix_listener *http_listen_fd(struct http_server *server, int fd)
{
    struct http_unix_listener *listener = nm_alloc(sizeof *listener);

    listener->server = server;
    nm_list_add(&server->unix_listeners, &listener->item);
    listener->listener = net_listen_fd(server->loop, fd, server_on_accept_unix, listener);
    if (server->draining)
        net_listener_free(nm_take(&listener->listener));
    return listener;
}

void http_unlisten(struct http_server *server, struct http_unix_listener *listener)
{
    assert(listener->server == server);
    if (listener->listener)
        net_listener_free(listener->listener);
    nm_list_del(&listener->item);
    free(listener);
}

bool http_requires_token(const struct http_request *request)
{
    return request->conn && request->conn->requires_token;
}

int http_port(const struct http_server *server)
{
    for (size_t i = 0; i < server->listeners_n; i++)
        if (net_listener_port(server->listeners[i]))
            return net_listener_port(server->listeners[i]);
    return 0;
}

void http_set_tls(struct http_server *server, struct net_tls *tls)
{
    server->o.tls = tls;
}

void http_server_drain(struct http_server *server)
{
    server->draining = true;
    for (size_t i = 0; i < server->listeners_n; i++)
        net_listener_free(server->listeners[i]);
    server->listeners_n = 0;
    NM_LIST_EACH (it, &server->unix_listeners) {
        struct http_unix_listener *listener =
            NM_CONTAINER(it, struct http_unix_listener, item);
        if (listener->listener)
            net_listener_free(nm_take(&listener->listener));
    }
    NM_LIST_EACH (it, &server->conns) {
        struct http_conn *conn = NM_CONTAINER(it, struct http_conn, item);
        if (!conn->current)
            net_finish(conn->net);
    }
}

void http_server_close(struct http_server *server, void (*fn)(void *arg), void *arg)
{
    http_server_drain(server);
    server->closing = true;
    server->closed = fn;
    server->closed_arg = arg;
    NM_LIST_EACH (it, &server->conns)
        net_close(NM_CONTAINER(it, struct http_conn, item)->net);
    server->held++;
    server->env->defer(server->env, server_release, server);
}
