/* SPDX-License-Identifier: Apache-2.0 */
/* Copies data between a plugin's TLS connection and a plain socket, until one side
 * closes.
 *
 * TLS may have buffered data that poll() does not report. So the connection is always
 * read until it is empty, before the thread waits. */
#include "plugin/worker/relay.h"

#include <errno.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <pthread.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/base.h"

struct relay_buffer {
    char p[16384];
    size_t at, n;
    bool ended; /* end of the input */
};

struct tls_relay {
    CURL *curl;
    struct curl_slist *to;
    int net, out;
    struct relay_buffer in, up; /* from the connection, and to it */
    bool can_half_close;        /* false after the end of the input was encrypted */
    BIO *end; /* the unsent part of that end, or NULL; the TLS connection owns it */
};

/* Returns the TLS connection to the peer, or NULL if libcurl does not use OpenSSL. */
static SSL *relay_get_ssl(const struct tls_relay *relay)
{
    struct curl_tlssessioninfo *tls = NULL;

    if (curl_easy_getinfo(relay->curl, CURLINFO_TLS_SSL_PTR, &tls) != CURLE_OK ||
        tls->backend != CURLSSLBACKEND_OPENSSL)
        return NULL;
    return tls->internals;
}

/* Returns false if the connection has ended. */
static bool relay_receive(struct tls_relay *relay)
{
    CURLcode c = CURLE_OK;

    while (c == CURLE_OK && !relay->in.ended) {
        if (relay->in.n == 0) {
            relay->in.at = 0;
            c = curl_easy_recv(relay->curl, relay->in.p, sizeof relay->in.p,
                               &relay->in.n);
            if (c == CURLE_OK && relay->in.n == 0)
                relay->in.ended = true;
        }
        while (relay->in.n) {
            ssize_t k = send(relay->out, relay->in.p + relay->in.at, relay->in.n,
                             MSG_DONTWAIT | MSG_NOSIGNAL);
            if (k < 0)
                return errno == EAGAIN || errno == EINTR;
            relay->in.at += (size_t)k;
            relay->in.n -= (size_t)k;
        }
    }
    return !relay->in.ended && (c == CURLE_OK || c == CURLE_AGAIN);
}

static bool relay_has_unsent_end(const struct tls_relay *relay)
{
    return relay->end && BIO_ctrl_pending(relay->end) > 0;
}

/* Sends the encrypted end before libcurl reads. Its transport, which can be the tunnel of
 * an HTTPS proxy, works only during its own calls. */
static long relay_on_transport_call(BIO *transport, int operation, const char *data,
                                    size_t size, int command, long argument, int result,
                                    size_t *processed)
{
    struct tls_relay *relay = (void *)BIO_get_callback_arg(transport);
    char *end = NULL;
    int length, sent;

    (void)data, (void)size, (void)command, (void)argument, (void)processed;
    if (operation != BIO_CB_READ || !relay_has_unsent_end(relay))
        return result;
    length = (int)BIO_get_mem_data(relay->end, &end);
    sent = BIO_write(transport, end, NM_MIN(length, (int)sizeof relay->up.p));
    if (sent > 0)
        BIO_read(relay->end, relay->up.p, sent);
    else if (!BIO_should_retry(transport))
        relay->end = NULL;
    return result;
}

/* Encrypts the alert close_notify, after which the peer can still send (RFC 8446, section
 * 6.1). libcurl has no function for this. */
static void relay_encrypt_end(struct tls_relay *relay)
{
    SSL *ssl = relay_get_ssl(relay);

    relay->can_half_close = false;
    if (!ssl)
        return;
    relay->end = BIO_new(BIO_s_mem());
    if (!relay->end)
        abort();
    SSL_set0_wbio(ssl, relay->end);
    SSL_shutdown(ssl);
    BIO_set_callback_arg(SSL_get_rbio(ssl), (void *)relay);
    BIO_set_callback_ex(SSL_get_rbio(ssl), relay_on_transport_call);
}

/* Returns false if the plain socket has failed. */
static bool relay_send(struct tls_relay *relay)
{
    while (!relay->up.ended) {
        CURLcode c;
        size_t k = 0;
        if (relay->up.n == 0) {
            ssize_t n = recv(relay->out, relay->up.p, sizeof relay->up.p, MSG_DONTWAIT);
            if (n < 0)
                return errno == EAGAIN || errno == EINTR;
            relay->up.ended = n == 0;
            relay->up.at = 0;
            relay->up.n = (size_t)n;
            continue;
        }
        c = curl_easy_send(relay->curl, relay->up.p + relay->up.at, relay->up.n, &k);
        relay->up.at += k;
        relay->up.n -= k;
        if (c == CURLE_AGAIN)
            return true;
        if (c != CURLE_OK) { /* The last output of the peer can still be unread. */
            shutdown(relay->out, SHUT_RD);
            relay->up.n = 0;
            relay->up.ended = true;
            relay->can_half_close = false;
        }
    }
    if (relay->can_half_close)
        relay_encrypt_end(relay);
    return true;
}

/* Closes the plain socket. A unix socket cannot send a reset, so it gets an automatic
 * address to report a failure (unix(7), "Autobind feature"). */
static void relay_close_socket(struct tls_relay *relay)
{
    const SSL *ssl = relay_get_ssl(relay);

    if (!relay->in.ended || (ssl && !(SSL_get_shutdown(ssl) & SSL_RECEIVED_SHUTDOWN)))
        (void)bind(relay->out, &(struct sockaddr){ .sa_family = AF_UNIX },
                   sizeof(sa_family_t));
    close(relay->out);
}

static void *relay_run(void *arg)
{
    struct tls_relay *relay = arg;

    while (relay_receive(relay) && relay_send(relay)) {
        bool must_send = relay->up.n || (relay_has_unsent_end(relay) && !relay->in.n);
        struct pollfd f[2] = { { relay->net, (short)(POLLIN | (must_send ? POLLOUT : 0)),
                                 0 },
                               { relay->out,
                                 (short)((relay->up.n || relay->up.ended ? 0 : POLLIN) |
                                         (relay->in.n ? POLLOUT : 0)),
                                 0 } };
        if (relay->in.n)
            f[0].events &= ~POLLIN; /* wait until the socket's reader catches up */
        if (!f[0].events)
            f[0].fd = -1; /* poll() would report a reset again and again. */
        if (poll(f, 2, -1) < 0 && errno != EINTR)
            break;
        if (f[1].revents &
            (POLLHUP | POLLERR)) { /* socket closed: send its remaining data */
            relay_send(relay);
            break;
        }
    }
    relay_close_socket(relay);
    curl_easy_cleanup(relay->curl);
    curl_slist_free_all(relay->to);
    free(relay);
    return NULL;
}

int relay_start(CURL *curl, int fd, struct curl_slist *to, bool can_half_close)
{
    struct tls_relay *relay = nm_alloc(sizeof *relay);
    pthread_t thread;
    int pair[2], e;

    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) < 0) {
        e = errno;
        free(relay);
        return -e;
    }
    *relay = (struct tls_relay){ .curl = curl, .to = to, .net = fd, .out = pair[0] };
    relay->can_half_close = can_half_close;
    e = pthread_create(&thread, NULL, relay_run, relay);
    if (e) {
        close(pair[0]);
        close(pair[1]);
        free(relay);
        return -e;
    }
    pthread_detach(thread);
    return pair[1];
}
