/* SPDX-License-Identifier: Apache-2.0 */
/* Relays one connection through the proxy, between a plain socket to the task and a TLS
 * socket to another proxy.
 *
 *   inbound:   HANDSHAKE ── rules allow the peer ──► CONNECT ──► RELAY
 *   upstream:  CONNECT ──► HANDSHAKE ── the peer is the service ──► RELAY
 *                 ^───────────┴── failure: the next endpoint
 *
 * Each direction has one buffer, and reads only while this buffer is empty: a slow
 * receiver slows its sender. End of file in one direction is forwarded, and the other
 * direction stays open. After an error both sockets are reset, so that neither side
 * mistakes a truncated stream for a complete one. */
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <unistd.h>

#include "proxy/internal.h"

/* A whole TLS record fits, so OpenSSL holds back no data that poll() would not report. */
#define BUFFER_BYTES 16384
#define CONNECT_TIMEOUT_MS 5000
#define HANDSHAKE_TIMEOUT_MS 15000
#define ATTEMPTS_MAX 5
/* Limits the memory for peers that have not presented a certificate yet. At the limit,
 * the oldest such connection is reset. */
#define STRANGERS_MAX 512
/* Limits the memory for each of them: OpenSSL keeps unused certificates of the peer, at
 * more than ten times their size. The authority's chains need at most half the limit. */
#define HANDSHAKE_BYTES_MAX (10 << 10)
#define KEEPALIVE_SECONDS 60

enum stage { STAGE_CONNECT, STAGE_HANDSHAKE, STAGE_RELAY };

struct connection_socket {
    uv_poll_t poll;
    int fd;
    int events; /* the events that `poll` waits for */
};

struct connection_direction {
    uint8_t *buffer;
    size_t sent, n;
    bool ended;    /* the sender has closed its direction */
    bool finished; /* all data and the end of file were forwarded to the receiver */
};

struct proxy_connection {
    struct proxy *proxy;
    struct nm_list link, stranger_link;
    /* holds a reference, so that the configuration with which the connection started
     * stays valid until RELAY */
    const struct nm_proxy_listener *listener;
    bool is_inbound;
    enum stage stage;
    size_t turn, attempts;
    struct connection_socket *plain, *secure;
    SSL *ssl;
    char *peer; /* the verified SPIFFE ID of the other proxy */
    struct connection_direction to_secure, to_plain;
    uv_timer_t deadline;
};

static void connection_on_event(uv_poll_t *poll, int status, int events);
static void connection_on_deadline(uv_timer_t *timer);

/* ---- sockets ----------------------------------------------------------------------- */
static void socket_on_closed(uv_handle_t *handle)
{
    free(NM_CONTAINER(handle, struct connection_socket, poll));
}

/* Takes ownership of the descriptor. Returns NULL if the loop cannot watch it. */
static struct connection_socket *socket_new(struct proxy_connection *connection, int fd)
{
    static const int on = 1, idle = KEEPALIVE_SECONDS;
    struct connection_socket *socket = nm_alloc(sizeof *socket);

    if (uv_poll_init_socket(&connection->proxy->loop, &socket->poll, fd) < 0) {
        close(fd);
        free(socket);
        return NULL;
    }
    socket->fd = fd;
    socket->poll.data = connection;
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle, sizeof idle);
    return socket;
}

static void socket_close(struct connection_socket *socket, bool reset)
{
    static const struct linger at_once = { .l_onoff = 1 };

    if (!socket)
        return;
    if (reset)
        (void)setsockopt(socket->fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
    uv_close((uv_handle_t *)&socket->poll, socket_on_closed);
    close(socket->fd);
}

static void socket_wait(struct connection_socket *socket, int events)
{
    if (events == socket->events)
        return;
    socket->events = events;
    if (events)
        uv_poll_start(&socket->poll, events, connection_on_event);
    else
        uv_poll_stop(&socket->poll);
}

/* ---- the end ----------------------------------------------------------------------- */
static void connection_on_closed(uv_handle_t *handle)
{
    free(handle->data);
}

static void connection_unlist_unauthenticated(struct proxy_connection *connection)
{
    connection->proxy->strangers_n -= connection->stranger_link.next != NULL;
    nm_list_del(&connection->stranger_link);
}

static void connection_close(struct proxy_connection *connection, bool reset)
{
    connection_unlist_unauthenticated(connection);
    nm_list_del(&connection->link);
    SSL_free(connection->ssl);
    socket_close(connection->plain, reset);
    socket_close(connection->secure, reset);
    nm_unref(connection->listener);
    free(connection->peer);
    free(connection->to_secure.buffer);
    free(connection->to_plain.buffer);
    uv_close((uv_handle_t *)&connection->deadline, connection_on_closed);
}

/* ---- RELAY ------------------------------------------------------------------------- */
/* Returns the event for which an SSL function with this result waits, or -1. */
static int tls_get_awaited_event(const struct proxy_connection *connection, int result)
{
    int code = SSL_get_error(connection->ssl, result);

    return code == SSL_ERROR_WANT_READ    ? UV_READABLE
           : code == SSL_ERROR_WANT_WRITE ? UV_WRITABLE
                                          : -1;
}

/* Copies one buffer from the task to the peer. Adds the poll events that the transfer
 * waits for to *plain_events and *secure_events. Returns false after an error. */
static bool relay_to_secure(struct proxy_connection *connection, int *plain_events,
                            int *secure_events)
{
    struct connection_direction *direction = &connection->to_secure;
    int r;

    if (direction->finished)
        return true;
    if (!direction->n && !direction->ended) {
        ssize_t n = recv(connection->plain->fd, direction->buffer, BUFFER_BYTES, 0);

        if (n < 0) {
            *plain_events |= UV_READABLE;
            return errno == EAGAIN || errno == EINTR;
        }
        direction->n = (size_t)n;
        direction->ended = n == 0;
    }
    ERR_clear_error();
    r = direction->ended
            ? SSL_shutdown(connection->ssl)
            : SSL_write(connection->ssl, direction->buffer, (int)direction->n);
    if (direction->ended && r >= 0) {
        direction->finished = true;
    } else if (r > 0) {
        direction->n = 0;
        *plain_events |= UV_READABLE;
    } else {
        r = tls_get_awaited_event(connection, r);
        *secure_events |= NM_MAX(r, 0);
    }
    return r >= 0;
}

/* Like relay_to_secure(), but from the peer to the task. */
static bool relay_to_plain(struct proxy_connection *connection, int *plain_events,
                           int *secure_events)
{
    struct connection_direction *direction = &connection->to_plain;
    ssize_t n;

    if (direction->finished)
        return true;
    if (!direction->n) {
        int r;

        ERR_clear_error();
        r = SSL_read(connection->ssl, direction->buffer, BUFFER_BYTES);
        if (r <= 0 && SSL_get_error(connection->ssl, r) == SSL_ERROR_ZERO_RETURN) {
            direction->finished = true;
            return shutdown(connection->plain->fd, SHUT_WR) == 0;
        }
        if (r <= 0) {
            r = tls_get_awaited_event(connection, r);
            *secure_events |= NM_MAX(r, 0);
            return r >= 0;
        }
        direction->n = (size_t)r;
        direction->sent = 0;
    }
    n = send(connection->plain->fd, direction->buffer + direction->sent,
             direction->n - direction->sent, MSG_NOSIGNAL);
    if (n < 0 && errno != EAGAIN && errno != EINTR)
        return false;
    direction->sent += (size_t)NM_MAX(n, 0);
    if (direction->sent < direction->n) {
        *plain_events |= UV_WRITABLE;
    } else {
        direction->n = 0;
        *secure_events |= UV_READABLE;
    }
    return true;
}

static void connection_relay(struct proxy_connection *connection)
{
    int plain_events = 0, secure_events = 0;

    if (!relay_to_plain(connection, &plain_events, &secure_events) ||
        !relay_to_secure(connection, &plain_events, &secure_events)) {
        connection_close(connection, true);
    } else if (connection->to_plain.finished && connection->to_secure.finished) {
        connection_close(connection, false);
    } else {
        socket_wait(connection->plain, plain_events);
        socket_wait(connection->secure, secure_events);
    }
}

static void connection_start_relay(struct proxy_connection *connection)
{
    uv_timer_stop(&connection->deadline);
    nm_unref(nm_take(&connection->listener));
    connection->stage = STAGE_RELAY;
    connection->to_secure.buffer = nm_realloc(NULL, 1, BUFFER_BYTES);
    connection->to_plain.buffer = nm_realloc(NULL, 1, BUFFER_BYTES);
    connection_relay(connection);
}

/* ---- CONNECT ----------------------------------------------------------------------- */
/* Returns the socket that the proxy opens itself. */
static struct connection_socket **
connection_get_outgoing(struct proxy_connection *connection)
{
    return connection->is_inbound ? &connection->plain : &connection->secure;
}

static const struct nm_mesh_endpoint *
connection_get_endpoint(const struct proxy_connection *connection)
{
    const nm_list *all = &connection->listener->endpoints;

    return all->v[(connection->turn + connection->attempts) % all->n];
}

static void connection_end_attempt(struct proxy_connection *connection,
                                   const char *reason)
{
    const struct nm_mesh_endpoint *to = connection_get_endpoint(connection);

    log_warn(PROXY_LOG,
             connection->is_inbound ? "cannot connect to the task"
                                    : "cannot connect to an instance of an upstream",
             "address", nm_s(to->address), "port", LOG_INT(to->port), "reason", reason,
             NULL);
    if (!connection->is_inbound)
        SSL_free(nm_take(&connection->ssl));
    socket_close(nm_take(connection_get_outgoing(connection)), true);
    connection->attempts++;
}

static int connection_dial(struct proxy_connection *connection)
{
    const struct nm_mesh_endpoint *to = connection_get_endpoint(connection);
    struct connection_socket **s = connection_get_outgoing(connection);
    struct sockaddr_storage address = { 0 };
    int fd;

    if (proxy_address_parse(to->address, to->port, &address) < 0)
        return -EINVAL;
    fd = socket(address.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -errno;
    *s = socket_new(connection, fd);
    if (!*s)
        return -ENOMEM;
    if (connect(fd, (struct sockaddr *)&address, sizeof address) < 0 &&
        errno != EINPROGRESS)
        return -errno;
    connection->stage = STAGE_CONNECT;
    socket_wait(*s, UV_WRITABLE);
    uv_timer_start(&connection->deadline, connection_on_deadline, CONNECT_TIMEOUT_MS, 0);
    return 0;
}

/* Connects to the next endpoint, or resets the connection if none is left. */
static void connection_connect(struct proxy_connection *connection)
{
    if (!connection->listener->endpoints.n)
        log_warn(PROXY_LOG, "an upstream has no instance that is ready", "service",
                 nm_s(connection->listener->identity), NULL);
    while (connection->attempts <
           NM_MIN(connection->listener->endpoints.n, (uint32_t)ATTEMPTS_MAX)) {
        int r = connection_dial(connection);

        if (r == 0)
            return;
        connection_end_attempt(connection, strerror(-r));
    }
    connection_close(connection, true);
}

/* Handles a failure before RELAY. No data was sent yet, so another attempt is safe. */
static void connection_fail(struct proxy_connection *connection, const char *reason)
{
    if (connection->is_inbound && connection->stage == STAGE_HANDSHAKE) {
        log_info(PROXY_LOG, "a connection was rejected", "reason", reason, NULL);
        connection_close(connection, true);
        return;
    }
    connection_end_attempt(connection, reason);
    connection_connect(connection);
}

static void connection_on_deadline(uv_timer_t *timer)
{
    connection_fail(timer->data, "the peer does not respond");
}

/* ---- HANDSHAKE --------------------------------------------------------------------- */
/* Returns the only URI in the certificate of the peer, or NULL. The caller frees it. */
static char *tls_get_peer_identity(const SSL *ssl)
{
    const X509 *certificate = SSL_get0_peer_certificate(ssl);
    GENERAL_NAMES *names =
        certificate ? X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL)
                    : NULL;
    char *identity = NULL;
    int count = 0, length = 0;

    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);

        if (name->type != GEN_URI || count++)
            continue;
        length = ASN1_STRING_length(name->d.uniformResourceIdentifier);
        identity = nm_asprintf(
            "%.*s", length,
            (const char *)ASN1_STRING_get0_data(name->d.uniformResourceIdentifier));
    }
    GENERAL_NAMES_free(names);
    if (identity && (count > 1 || strlen(identity) != (size_t)length))
        free(nm_take(&identity));
    return identity;
}

static void connection_authorize(struct proxy_connection *connection)
{
    free(connection->peer);
    connection->peer = tls_get_peer_identity(connection->ssl);
    if (!connection->peer) {
        connection_fail(connection, "the certificate of the peer has no SPIFFE ID");
    } else if (!connection->is_inbound) {
        if (nm_streq(connection->peer, connection->listener->identity))
            connection_start_relay(connection);
        else
            connection_fail(connection,
                            "the peer has the certificate of another service");
    } else if (proxy_config_allows(connection->proxy->config, connection->peer)) {
        connection_unlist_unauthenticated(connection);
        socket_wait(connection->secure, 0);
        connection_connect(connection);
    } else {
        log_info(PROXY_LOG, "the intentions deny a connection", "source",
                 connection->peer, NULL);
        connection_close(connection, true);
    }
}

static void connection_continue_handshake(struct proxy_connection *connection)
{
    int r, event;
    long verdict;

    ERR_clear_error();
    r = SSL_do_handshake(connection->ssl);
    if (BIO_number_read(SSL_get_rbio(connection->ssl)) > HANDSHAKE_BYTES_MAX) {
        connection_fail(connection, "the handshake of the peer is too long");
        return;
    }
    if (r == 1) {
        connection_authorize(connection);
        return;
    }
    event = tls_get_awaited_event(connection, r);
    verdict = SSL_get_verify_result(connection->ssl);
    if (event > 0)
        socket_wait(connection->secure, event);
    else
        connection_fail(connection, verdict == X509_V_OK
                                        ? proxy_tls_reason()
                                        : X509_verify_cert_error_string(verdict));
}

static void connection_start_handshake(struct proxy_connection *connection)
{
    const char *server_name = connection->proxy->config->server_name;

    connection->stage = STAGE_HANDSHAKE;
    connection->ssl = SSL_new(connection->proxy->tls);
    if (!connection->ssl || !SSL_set_fd(connection->ssl, connection->secure->fd) ||
        (!connection->is_inbound && !nm_empty(server_name) &&
         !SSL_set_tlsext_host_name(connection->ssl, (char *)(uintptr_t)server_name))) {
        connection_fail(connection, proxy_tls_reason());
        return;
    }
    if (connection->is_inbound)
        SSL_set_accept_state(connection->ssl);
    else
        SSL_set_connect_state(connection->ssl);
    uv_timer_start(&connection->deadline, connection_on_deadline, HANDSHAKE_TIMEOUT_MS,
                   0);
    connection_continue_handshake(connection);
}

/* ---- events ------------------------------------------------------------------------ */
static void connection_on_connected(struct proxy_connection *connection)
{
    int error = 0;
    socklen_t size = sizeof error;

    if (getsockopt((*connection_get_outgoing(connection))->fd, SOL_SOCKET, SO_ERROR,
                   &error, &size) < 0)
        error = errno;
    if (error)
        connection_fail(connection, strerror(error));
    else if (connection->is_inbound)
        connection_start_relay(connection);
    else
        connection_start_handshake(connection);
}

static void connection_on_event(uv_poll_t *poll, int status, int events)
{
    struct proxy_connection *connection = poll->data;

    (void)events;
    /* libuv has stopped the watch. The next call on the socket returns the error. */
    if (status < 0)
        NM_CONTAINER(poll, struct connection_socket, poll)->events = 0;
    if (connection->stage == STAGE_CONNECT)
        connection_on_connected(connection);
    else if (connection->stage == STAGE_HANDSHAKE)
        connection_continue_handshake(connection);
    else
        connection_relay(connection);
}

void connection_start(struct proxy *proxy, const struct nm_proxy_listener *listener,
                      size_t turn, int fd)
{
    struct proxy_connection *connection = nm_alloc(sizeof *connection);
    struct connection_socket *accepted;

    connection->proxy = proxy;
    connection->listener = nm_ref(listener);
    connection->is_inbound = nm_empty(listener->identity);
    connection->turn = turn;
    uv_timer_init(&proxy->loop, &connection->deadline);
    connection->deadline.data = connection;
    nm_list_add(&proxy->connections, &connection->link);
    accepted = socket_new(connection, fd);
    if (!accepted) {
        connection_close(connection, true);
    } else if (!connection->is_inbound) {
        connection->plain = accepted;
        connection_connect(connection);
    } else {
        if (proxy->strangers_n == STRANGERS_MAX)
            connection_fail(NM_CONTAINER(proxy->strangers.next, struct proxy_connection,
                                         stranger_link),
                            "too many handshakes are in progress");
        nm_list_add(&proxy->strangers, &connection->stranger_link);
        proxy->strangers_n++;
        connection->secure = accepted;
        connection_start_handshake(connection);
    }
}

void connections_close_denied(struct proxy *proxy)
{
    NM_LIST_EACH_SAFE (i, &proxy->connections) {
        struct proxy_connection *connection =
            NM_CONTAINER(i, struct proxy_connection, link);

        if (!connection->is_inbound || !connection->peer ||
            proxy_config_allows(proxy->config, connection->peer))
            continue;
        log_info(PROXY_LOG, "the intentions deny an open connection", "source",
                 connection->peer, NULL);
        connection_close(connection, true);
    }
}
