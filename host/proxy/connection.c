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
#define KEEPALIVE_SECONDS 60

enum stage { STAGE_CONNECT, STAGE_HANDSHAKE, STAGE_RELAY };

struct socket {
    uv_poll_t poll;
    int fd;
    int events; /* the events that `poll` waits for */
};

struct direction {
    uint8_t *buffer;
    size_t sent, n;
    bool ended;    /* the sender has closed its direction */
    bool finished; /* all data and the end of file were forwarded to the receiver */
};

struct connection {
    struct proxy *p;
    struct nm_list link, stranger_link;
    /* holds a reference, so that the configuration with which the connection started
     * stays valid until RELAY */
    const struct nm_proxy_listener *listener;
    bool is_inbound;
    enum stage stage;
    size_t turn, attempts;
    struct socket *plain, *secure;
    SSL *ssl;
    char *peer; /* the verified SPIFFE ID of the other proxy */
    struct direction to_secure, to_plain;
    uv_timer_t deadline;
};

static void connection_on_event(uv_poll_t *poll, int status, int events);
static void connection_on_deadline(uv_timer_t *timer);

/* ---- sockets ----------------------------------------------------------------------- */
static void socket_on_closed(uv_handle_t *handle)
{
    free(NM_CONTAINER(handle, struct socket, poll));
}

/* Takes ownership of the descriptor. Returns NULL if the loop cannot watch it. */
static struct socket *socket_new(struct connection *c, int fd)
{
    static const int on = 1, idle = KEEPALIVE_SECONDS;
    struct socket *s = nm_alloc(sizeof *s);

    if (uv_poll_init_socket(&c->p->loop, &s->poll, fd) < 0) {
        close(fd);
        free(s);
        return NULL;
    }
    s->fd = fd;
    s->poll.data = c;
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle, sizeof idle);
    return s;
}

static void socket_close(struct socket *s, bool reset)
{
    static const struct linger at_once = { .l_onoff = 1 };

    if (!s)
        return;
    if (reset)
        (void)setsockopt(s->fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
    uv_close((uv_handle_t *)&s->poll, socket_on_closed);
    close(s->fd);
}

static void socket_wait(struct socket *s, int events)
{
    if (events == s->events)
        return;
    s->events = events;
    if (events)
        uv_poll_start(&s->poll, events, connection_on_event);
    else
        uv_poll_stop(&s->poll);
}

/* ---- the end ----------------------------------------------------------------------- */
static void connection_on_closed(uv_handle_t *handle)
{
    free(handle->data);
}

static void connection_unlist_unauthenticated(struct connection *c)
{
    c->p->strangers_n -= c->stranger_link.next != NULL;
    nm_list_del(&c->stranger_link);
}

static void connection_close(struct connection *c, bool reset)
{
    connection_unlist_unauthenticated(c);
    nm_list_del(&c->link);
    SSL_free(c->ssl);
    socket_close(c->plain, reset);
    socket_close(c->secure, reset);
    nm_unref(c->listener);
    free(c->peer);
    free(c->to_secure.buffer);
    free(c->to_plain.buffer);
    uv_close((uv_handle_t *)&c->deadline, connection_on_closed);
}

/* ---- RELAY ------------------------------------------------------------------------- */
/* Returns the event for which an SSL function with this result waits, or -1. */
static int tls_get_awaited_event(const struct connection *c, int result)
{
    int code = SSL_get_error(c->ssl, result);

    return code == SSL_ERROR_WANT_READ    ? UV_READABLE
           : code == SSL_ERROR_WANT_WRITE ? UV_WRITABLE
                                          : -1;
}

/* Copies one buffer from the task to the peer. Adds the poll events that the transfer
 * waits for to *plain_events and *secure_events. Returns false after an error. */
static bool relay_to_secure(struct connection *c, int *plain_events, int *secure_events)
{
    struct direction *d = &c->to_secure;
    int r;

    if (d->finished)
        return true;
    if (!d->n && !d->ended) {
        ssize_t n = recv(c->plain->fd, d->buffer, BUFFER_BYTES, 0);

        if (n < 0) {
            *plain_events |= UV_READABLE;
            return errno == EAGAIN || errno == EINTR;
        }
        d->n = (size_t)n;
        d->ended = n == 0;
    }
    ERR_clear_error();
    r = d->ended ? SSL_shutdown(c->ssl) : SSL_write(c->ssl, d->buffer, (int)d->n);
    if (d->ended && r >= 0) {
        d->finished = true;
    } else if (r > 0) {
        d->n = 0;
        *plain_events |= UV_READABLE;
    } else {
        r = tls_get_awaited_event(c, r);
        *secure_events |= NM_MAX(r, 0);
    }
    return r >= 0;
}

/* Like relay_to_secure(), but from the peer to the task. */
static bool relay_to_plain(struct connection *c, int *plain_events, int *secure_events)
{
    struct direction *d = &c->to_plain;
    ssize_t n;

    if (d->finished)
        return true;
    if (!d->n) {
        int r;

        ERR_clear_error();
        r = SSL_read(c->ssl, d->buffer, BUFFER_BYTES);
        if (r <= 0 && SSL_get_error(c->ssl, r) == SSL_ERROR_ZERO_RETURN) {
            d->finished = true;
            return shutdown(c->plain->fd, SHUT_WR) == 0;
        }
        if (r <= 0) {
            r = tls_get_awaited_event(c, r);
            *secure_events |= NM_MAX(r, 0);
            return r >= 0;
        }
        d->n = (size_t)r;
        d->sent = 0;
    }
    n = send(c->plain->fd, d->buffer + d->sent, d->n - d->sent, MSG_NOSIGNAL);
    if (n < 0 && errno != EAGAIN && errno != EINTR)
        return false;
    d->sent += (size_t)NM_MAX(n, 0);
    if (d->sent < d->n) {
        *plain_events |= UV_WRITABLE;
    } else {
        d->n = 0;
        *secure_events |= UV_READABLE;
    }
    return true;
}

static void connection_relay(struct connection *c)
{
    int plain_events = 0, secure_events = 0;

    if (!relay_to_plain(c, &plain_events, &secure_events) ||
        !relay_to_secure(c, &plain_events, &secure_events)) {
        connection_close(c, true);
    } else if (c->to_plain.finished && c->to_secure.finished) {
        connection_close(c, false);
    } else {
        socket_wait(c->plain, plain_events);
        socket_wait(c->secure, secure_events);
    }
}

static void connection_start_relay(struct connection *c)
{
    uv_timer_stop(&c->deadline);
    nm_unref(nm_take(&c->listener));
    c->stage = STAGE_RELAY;
    c->to_secure.buffer = nm_realloc(NULL, 1, BUFFER_BYTES);
    c->to_plain.buffer = nm_realloc(NULL, 1, BUFFER_BYTES);
    connection_relay(c);
}

/* ---- CONNECT ----------------------------------------------------------------------- */
/* Returns the socket that the proxy opens itself. */
static struct socket **connection_get_outgoing(struct connection *c)
{
    return c->is_inbound ? &c->plain : &c->secure;
}

static const struct nm_mesh_endpoint *connection_get_endpoint(const struct connection *c)
{
    const nm_list *all = &c->listener->endpoints;

    return all->v[(c->turn + c->attempts) % all->n];
}

static void connection_end_attempt(struct connection *c, const char *reason)
{
    const struct nm_mesh_endpoint *to = connection_get_endpoint(c);

    log_warn(PROXY_LOG,
             c->is_inbound ? "cannot connect to the task"
                           : "cannot connect to an instance of an upstream",
             "address", nm_s(to->address), "port", LOG_INT(to->port), "reason", reason,
             NULL);
    if (!c->is_inbound)
        SSL_free(nm_take(&c->ssl));
    socket_close(nm_take(connection_get_outgoing(c)), true);
    c->attempts++;
}

static int connection_dial(struct connection *c)
{
    const struct nm_mesh_endpoint *to = connection_get_endpoint(c);
    struct socket **s = connection_get_outgoing(c);
    struct sockaddr_storage address = { 0 };
    int fd;

    if (proxy_address_parse(to->address, to->port, &address) < 0)
        return -EINVAL;
    fd = socket(address.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -errno;
    *s = socket_new(c, fd);
    if (!*s)
        return -ENOMEM;
    if (connect(fd, (struct sockaddr *)&address, sizeof address) < 0 &&
        errno != EINPROGRESS)
        return -errno;
    c->stage = STAGE_CONNECT;
    socket_wait(*s, UV_WRITABLE);
    uv_timer_start(&c->deadline, connection_on_deadline, CONNECT_TIMEOUT_MS, 0);
    return 0;
}

/* Connects to the next endpoint, or resets the connection if none is left. */
static void connection_connect(struct connection *c)
{
    if (!c->listener->endpoints.n)
        log_warn(PROXY_LOG, "an upstream has no instance that is ready", "service",
                 nm_s(c->listener->identity), NULL);
    while (c->attempts < NM_MIN(c->listener->endpoints.n, (uint32_t)ATTEMPTS_MAX)) {
        int r = connection_dial(c);

        if (r == 0)
            return;
        connection_end_attempt(c, strerror(-r));
    }
    connection_close(c, true);
}

/* Handles a failure before RELAY. No data was sent yet, so another attempt is safe. */
static void connection_fail(struct connection *c, const char *reason)
{
    if (c->is_inbound && c->stage == STAGE_HANDSHAKE) {
        log_info(PROXY_LOG, "a connection was rejected", "reason", reason, NULL);
        connection_close(c, true);
        return;
    }
    connection_end_attempt(c, reason);
    connection_connect(c);
}

static void connection_on_deadline(uv_timer_t *timer)
{
    connection_fail(timer->data, "the peer does not respond");
}

/* ---- HANDSHAKE --------------------------------------------------------------------- */
/* Returns the only URI in the certificate of the peer, or NULL. The caller frees it. */
static char *tls_get_peer_identity(const SSL *ssl)
{
    const X509 *x = SSL_get0_peer_certificate(ssl);
    GENERAL_NAMES *names =
        x ? X509_get_ext_d2i(x, NID_subject_alt_name, NULL, NULL) : NULL;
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

static void connection_authorize(struct connection *c)
{
    free(c->peer);
    c->peer = tls_get_peer_identity(c->ssl);
    if (!c->peer) {
        connection_fail(c, "the certificate of the peer has no SPIFFE ID");
    } else if (!c->is_inbound) {
        if (nm_streq(c->peer, c->listener->identity))
            connection_start_relay(c);
        else
            connection_fail(c, "the peer has the certificate of another service");
    } else if (proxy_config_allows(c->p->config, c->peer)) {
        connection_unlist_unauthenticated(c);
        socket_wait(c->secure, 0);
        connection_connect(c);
    } else {
        log_info(PROXY_LOG, "the intentions deny a connection", "source", c->peer, NULL);
        connection_close(c, true);
    }
}

static void connection_continue_handshake(struct connection *c)
{
    int r, event;
    long verdict;

    ERR_clear_error();
    r = SSL_do_handshake(c->ssl);
    if (r == 1) {
        connection_authorize(c);
        return;
    }
    event = tls_get_awaited_event(c, r);
    verdict = SSL_get_verify_result(c->ssl);
    if (event > 0)
        socket_wait(c->secure, event);
    else
        connection_fail(c, verdict == X509_V_OK ? proxy_tls_reason()
                                                : X509_verify_cert_error_string(verdict));
}

static void connection_start_handshake(struct connection *c)
{
    const char *server_name = c->p->config->server_name;

    c->stage = STAGE_HANDSHAKE;
    c->ssl = SSL_new(c->p->tls);
    if (!c->ssl || !SSL_set_fd(c->ssl, c->secure->fd) ||
        (!c->is_inbound && !nm_empty(server_name) &&
         !SSL_set_tlsext_host_name(c->ssl, (char *)(uintptr_t)server_name))) {
        connection_fail(c, proxy_tls_reason());
        return;
    }
    if (c->is_inbound)
        SSL_set_accept_state(c->ssl);
    else
        SSL_set_connect_state(c->ssl);
    uv_timer_start(&c->deadline, connection_on_deadline, HANDSHAKE_TIMEOUT_MS, 0);
    connection_continue_handshake(c);
}

/* ---- events ------------------------------------------------------------------------ */
static void connection_on_connected(struct connection *c)
{
    int error = 0;
    socklen_t size = sizeof error;

    if (getsockopt((*connection_get_outgoing(c))->fd, SOL_SOCKET, SO_ERROR, &error,
                   &size) < 0)
        error = errno;
    if (error)
        connection_fail(c, strerror(error));
    else if (c->is_inbound)
        connection_start_relay(c);
    else
        connection_start_handshake(c);
}

static void connection_on_event(uv_poll_t *poll, int status, int events)
{
    struct connection *c = poll->data;

    (void)events;
    /* libuv has stopped the watch. The next call on the socket returns the error. */
    if (status < 0)
        NM_CONTAINER(poll, struct socket, poll)->events = 0;
    if (c->stage == STAGE_CONNECT)
        connection_on_connected(c);
    else if (c->stage == STAGE_HANDSHAKE)
        connection_continue_handshake(c);
    else
        connection_relay(c);
}

void connection_start(struct proxy *p, const struct nm_proxy_listener *listener,
                      size_t turn, int fd)
{
    struct connection *c = nm_alloc(sizeof *c);
    struct socket *accepted;

    c->p = p;
    c->listener = nm_ref(listener);
    c->is_inbound = nm_empty(listener->identity);
    c->turn = turn;
    uv_timer_init(&p->loop, &c->deadline);
    c->deadline.data = c;
    nm_list_add(&p->connections, &c->link);
    accepted = socket_new(c, fd);
    if (!accepted) {
        connection_close(c, true);
    } else if (!c->is_inbound) {
        c->plain = accepted;
        connection_connect(c);
    } else {
        if (p->strangers_n == STRANGERS_MAX)
            connection_fail(
                NM_CONTAINER(p->strangers.next, struct connection, stranger_link),
                "too many handshakes are in progress");
        nm_list_add(&p->strangers, &c->stranger_link);
        p->strangers_n++;
        c->secure = accepted;
        connection_start_handshake(c);
    }
}

void connections_close_denied(struct proxy *p)
{
    NM_LIST_EACH_SAFE(i, &p->connections)
    {
        struct connection *c = NM_CONTAINER(i, struct connection, link);

        if (!c->is_inbound || !c->peer || proxy_config_allows(p->config, c->peer))
            continue;
        log_info(PROXY_LOG, "the intentions deny an open connection", "source", c->peer,
                 NULL);
        connection_close(c, true);
    }
}
