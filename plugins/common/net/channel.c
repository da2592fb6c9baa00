/* SPDX-License-Identifier: Apache-2.0 */
/* Connects log plugins to their servers, with or without TLS (channel.h).
 *
 * OpenSSL writes with write(), which can raise SIGPIPE. Plugin workers ignore it. */
#include "common/net/channel.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "common/net/dial.h"

#define LOCK_WAIT_S 20  /* a third of the deadline of a batch */
#define SCHEME_LENGTH 6 /* of "tcp://", "tls://" and "udp://" */
/* time in which a server with TLS 1.3 can still refuse the client's certificate */
#define REFUSAL_WAIT_MS 1000

static bool address_has_scheme(const char *address, const char *scheme)
{
    return !strncmp(address, scheme, strlen(scheme));
}

/* ---- TLS --------------------------------------------------------------------------- */
/* Returns the reason for the last failure of OpenSSL in this thread. */
static const char *tls_get_reason(void)
{
    unsigned long code = ERR_peek_error();
    const char *reason = ERR_reason_error_string(code);

    if (ERR_SYSTEM_ERROR(code))
        return strerror(ERR_GET_REASON(code));
    return reason ? reason : "the server has closed the connection, or does not answer";
}

/* Creates a context with the files of the settings. Returns NULL after nomad_fail. */
static SSL_CTX *tls_context_new(struct nomad_instance *in, const struct channel_tls *tls)
{
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    const char *setting = NULL, *path = NULL;

    ERR_clear_error();
    if (!context) {
        nomad_fail(in, -EINVAL, "cannot use TLS: no memory");
        return NULL;
    }
    SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION);
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
    SSL_CTX_set_default_passwd_cb_userdata(context, (char[]){ "" }); /* never prompt */
    if (!*tls->ca_file)
        SSL_CTX_set_default_verify_paths(context);
    if (*tls->ca_file && !SSL_CTX_load_verify_locations(context, tls->ca_file, NULL)) {
        setting = "ca_file";
        path = tls->ca_file;
    } else if (*tls->cert_file &&
               !SSL_CTX_use_certificate_chain_file(context, tls->cert_file)) {
        setting = "cert_file";
        path = tls->cert_file;
    } else if (*tls->key_file &&
               !SSL_CTX_use_PrivateKey_file(context, tls->key_file, SSL_FILETYPE_PEM)) {
        setting = "key_file";
        path = tls->key_file;
    }
    SSL_CTX_set_default_passwd_cb_userdata(context, NULL);
    if (!setting)
        return context;
    nomad_fail(in, -EINVAL, "%s: cannot use '%s': %s", setting, path, tls_get_reason());
    SSL_CTX_free(context);
    return NULL;
}

/* Sets the name or the IP address that the certificate of the server must have. */
static bool tls_set_server_name(SSL *session, const char *address, const char *name)
{
    const char *host = address + SCHEME_LENGTH;
    int length = (int)(strrchr(host, ':') - host);
    bool has_brackets = length > 1 && *host == '[';
    char expected[256];

    if (*name)
        snprintf(expected, sizeof expected, "%s", name);
    else
        snprintf(expected, sizeof expected, "%.*s", length - 2 * has_brackets,
                 host + has_brackets);
    if (X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(session), expected))
        return true;
    ERR_clear_error();
    return *expected && SSL_set1_host(session, expected) &&
           SSL_set_tlsext_host_name(session, expected);
}

/* Returns true if the server has ended the session. Does not wait. A look at the socket
 * is not enough: session tickets and alerts arrive as data. */
static bool tls_is_ended(struct net_channel *channel)
{
    int flags = fcntl(channel->fd, F_GETFL), result;
    bool is_ended;
    char byte;

    ERR_clear_error();
    fcntl(channel->fd, F_SETFL, flags | O_NONBLOCK);
    result = SSL_peek(channel->tls, &byte, 1);
    is_ended = result <= 0 && SSL_get_error(channel->tls, result) != SSL_ERROR_WANT_READ;
    fcntl(channel->fd, F_SETFL, flags);
    return is_ended;
}

/* Returns true if the server accepts this client. With TLS 1.3, the server checks the
 * client's certificate after the client has finished the handshake. Lines that are sent
 * before its refusal would be lost, because syslog has no acknowledgments. */
static bool tls_wait_until_accepted(struct net_channel *channel)
{
    struct pollfd input = { .fd = channel->fd, .events = POLLIN };

    if (SSL_version(channel->tls) >= TLS1_3_VERSION)
        poll(&input, 1, REFUSAL_WAIT_MS);
    return !tls_is_ended(channel);
}

static int channel_start_tls(struct nomad_instance *in, const char *address,
                             const struct channel_tls *tls, struct net_channel *channel)
{
    SSL_CTX *context = tls_context_new(in, tls);
    long verdict;

    if (!context)
        return -EAGAIN;
    channel->tls = SSL_new(context);
    SSL_CTX_free(context);
    if (!channel->tls || !SSL_set_fd(channel->tls, channel->fd) ||
        !tls_set_server_name(channel->tls, address, tls->server_name))
        return nomad_fail(in, -EAGAIN, "cannot start TLS with %s: check server_name",
                          address);
    if (SSL_connect(channel->tls) == 1 && tls_wait_until_accepted(channel))
        return 0;
    verdict = SSL_get_verify_result(channel->tls);
    if (verdict != X509_V_OK)
        return nomad_fail(in, -EAGAIN,
                          "the certificate of %s is not accepted: %s; check ca_file and "
                          "server_name",
                          address, X509_verify_cert_error_string(verdict));
    return nomad_fail(in, -EAGAIN,
                      "TLS with %s has failed: %s; check that the server uses TLS, and "
                      "whether it wants cert_file",
                      address, tls_get_reason());
}

static int tls_send(struct net_channel *channel, const void *data, size_t size)
{
    size_t written;

    if (tls_is_ended(channel))
        return -EPIPE;
    if (SSL_write_ex(channel->tls, data, size, &written))
        return 0;
    return SSL_get_error(channel->tls, 0) == SSL_ERROR_WANT_WRITE ? -ETIMEDOUT : -EPIPE;
}

/* ---- channels ---------------------------------------------------------------------- */
static bool address_is_valid(const char *address)
{
    const char *colon = strrchr(address, ':');

    if (address_has_scheme(address, "unix:///"))
        return true;
    return (address_has_scheme(address, "tcp://") ||
            address_has_scheme(address, "tls://") ||
            address_has_scheme(address, "udp://")) &&
           colon > address + SCHEME_LENGTH && colon[1] &&
           !colon[1 + strspn(colon + 1, "0123456789")] && atoi(colon + 1) >= 1 &&
           atoi(colon + 1) <= 65535;
}

int channel_check(struct nomad_instance *in, const char *address,
                  const struct channel_tls *tls)
{
    SSL_CTX *context;

    if (!address_is_valid(address))
        return nomad_fail(in, -EINVAL,
                          "address must be tcp://HOST:PORT, tls://HOST:PORT, "
                          "udp://HOST:PORT or unix:///PATH, not '%s'",
                          address);
    if (!address_has_scheme(address, "tls://")) {
        if (*tls->ca_file || *tls->cert_file || *tls->key_file || *tls->server_name)
            return nomad_fail(in, -EINVAL,
                              "ca_file, cert_file, key_file and server_name need an "
                              "address tls://HOST:PORT, not '%s'",
                              address);
        return 0;
    }
    if (!*tls->cert_file != !*tls->key_file)
        return nomad_fail(in, -EINVAL, "set both cert_file and key_file, or neither");
    context = tls_context_new(in, tls);
    if (!context)
        return -EINVAL;
    SSL_CTX_free(context);
    return 0;
}

int channel_open(struct nomad_instance *in, const char *address,
                 const struct channel_tls *tls, int seconds, struct net_channel *ret)
{
    int fd;

    *ret = (struct net_channel){ .fd = -1, .type = SOCK_STREAM };
    if (address_has_scheme(address, "udp://"))
        ret->type = SOCK_DGRAM;
    if (address_has_scheme(address, "unix://"))
        fd = dial_unix(address + strlen("unix://"), seconds, &ret->type);
    else
        fd = dial_connect(address + SCHEME_LENGTH, ret->type, seconds);
    if (fd < 0)
        return nomad_fail(in, -EAGAIN, "cannot reach %s: %s", address,
                          fd == -EHOSTUNREACH
                              ? "the host does not exist or cannot be reached"
                              : strerror(-fd));
    ret->fd = fd;
    if (address_has_scheme(address, "tls://") &&
        channel_start_tls(in, address, tls, ret) < 0) {
        channel_close(ret);
        return -EAGAIN;
    }
    return 0;
}

int channel_lock(struct nomad_instance *in, pthread_mutex_t *lock)
{
    struct timespec until;

    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += LOCK_WAIT_S;
    if (pthread_mutex_timedlock(lock, &until) == 0)
        return 0;
    return nomad_fail(in, -EAGAIN, "the server is busy with the logs of other tasks");
}

int channel_send(struct net_channel *channel, const void *data, size_t size)
{
    const char *at = data;
    char byte;

    if (channel->tls)
        return tls_send(channel, data, size);
    if (channel->type == SOCK_STREAM &&
        recv(channel->fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT) == 0)
        return -EPIPE;
    while (size) {
        ssize_t sent = send(channel->fd, at, size, MSG_NOSIGNAL);

        if (sent < 0)
            return errno == EAGAIN ? -ETIMEDOUT : -errno;
        at += sent;
        size -= (size_t)sent;
    }
    return 0;
}

ssize_t channel_receive(struct net_channel *channel, void *data, size_t size)
{
    size_t received;

    if (!channel->tls)
        return recv(channel->fd, data, size, 0);
    ERR_clear_error();
    if (SSL_read_ex(channel->tls, data, size, &received))
        return (ssize_t)received;
    return SSL_get_error(channel->tls, 0) == SSL_ERROR_WANT_READ ? -1 : 0;
}

void channel_close(struct net_channel *channel)
{
    if (channel->tls && SSL_is_init_finished(channel->tls)) {
        /* A server that does not read must not delay the end. */
        fcntl(channel->fd, F_SETFL, O_NONBLOCK);
        SSL_shutdown(channel->tls);
    }
    SSL_free(channel->tls);
    channel->tls = NULL;
    if (channel->fd >= 0)
        close(channel->fd);
    channel->fd = -1;
}
