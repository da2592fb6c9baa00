/* SPDX-License-Identifier: Apache-2.0 */
/* Copies data between a plugin's TLS connection and a plain socket, until one side
 * closes.
 *
 * TLS may have buffered data that poll() does not report. So the connection is always
 * read until it is empty, before the thread waits. */
#include "plugin/worker/relay.h"

#include <errno.h>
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
    CURL *h;
    struct curl_slist *to;
    int net, out;
    struct relay_buffer in, up; /* from the connection, and to it */
};

/* Returns false if the connection has ended. */
static bool relay_receive(struct tls_relay *r)
{
    CURLcode c = CURLE_OK;

    while (c == CURLE_OK && !r->in.ended) {
        if (r->in.n == 0) {
            r->in.at = 0;
            c = curl_easy_recv(r->h, r->in.p, sizeof r->in.p, &r->in.n);
            if (c == CURLE_OK && r->in.n == 0)
                r->in.ended = true;
        }
        while (r->in.n) {
            ssize_t k =
                send(r->out, r->in.p + r->in.at, r->in.n, MSG_DONTWAIT | MSG_NOSIGNAL);
            if (k < 0)
                return errno == EAGAIN || errno == EINTR;
            r->in.at += (size_t)k;
            r->in.n -= (size_t)k;
        }
    }
    return !r->in.ended && (c == CURLE_OK || c == CURLE_AGAIN);
}

static bool relay_send(struct tls_relay *r)
{
    for (;;) {
        CURLcode c;
        size_t k = 0;
        if (r->up.n == 0) {
            ssize_t n =
                r->up.ended ? 0 : recv(r->out, r->up.p, sizeof r->up.p, MSG_DONTWAIT);
            if (n < 0)
                return errno == EAGAIN || errno == EINTR;
            /* TLS has no half-close, so the socket's end of input is not forwarded. Data
             * from the connection is still copied. */
            if (n == 0) {
                r->up.ended = true;
                return true;
            }
            r->up.at = 0;
            r->up.n = (size_t)n;
        }
        c = curl_easy_send(r->h, r->up.p + r->up.at, r->up.n, &k);
        r->up.at += k;
        r->up.n -= k;
        if (c != CURLE_OK)
            return c == CURLE_AGAIN;
    }
}

static void *relay_run(void *arg)
{
    struct tls_relay *r = arg;

    while (relay_receive(r) && relay_send(r)) {
        struct pollfd f[2] = { { r->net, (short)(POLLIN | (r->up.n ? POLLOUT : 0)), 0 },
                               { r->out,
                                 (short)((r->up.n || r->up.ended ? 0 : POLLIN) |
                                         (r->in.n ? POLLOUT : 0)),
                                 0 } };
        if (r->in.n)
            f[0].events &= ~POLLIN; /* wait until the socket's reader catches up */
        if (poll(f, 2, -1) < 0 && errno != EINTR)
            break;
        if (f[1].revents &
            (POLLHUP | POLLERR)) { /* socket closed: send its remaining data */
            relay_send(r);
            break;
        }
    }
    close(r->out);
    curl_easy_cleanup(r->h);
    curl_slist_free_all(r->to);
    free(r);
    return NULL;
}

int relay_start(CURL *h, int fd, struct curl_slist *to)
{
    struct tls_relay *r = nm_alloc(sizeof *r);
    pthread_t thread;
    int pair[2], e;

    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) < 0) {
        e = errno;
        free(r);
        return -e;
    }
    *r = (struct tls_relay){ .h = h, .to = to, .net = fd, .out = pair[0] };
    e = pthread_create(&thread, NULL, relay_run, r);
    if (e) {
        close(pair[0]);
        close(pair[1]);
        free(r);
        return -e;
    }
    pthread_detach(thread);
    return pair[1];
}
