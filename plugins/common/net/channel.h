/* SPDX-License-Identifier: Apache-2.0 */
/* A connection of a log plugin to its server: TCP, TLS, UDP or a unix socket.
 *
 * With TLS, the certificate of the server is always verified. A plugin that uses this
 * file links OpenSSL. */
#ifndef PLUGINS_CHANNEL_H
#define PLUGINS_CHANNEL_H

#include <pthread.h>
#include <stddef.h>
#include <sys/types.h>

#include "nomad/plugin.h"

/* Settings for an address "tls://host:port". */
struct channel_tls {
    const char *ca_file, *cert_file, *key_file, *server_name;
};
#define CHANNEL_FIELD(T, m, member, description)                                         \
    {                                                                                    \
        .size = sizeof(struct nomad_field), .offset = offsetof(T, m.member),             \
        .name = #member, .kind = NOMAD_STRING, .doc = description                        \
    }
/* Rows of a schema for the member `m` of the struct T, which is a struct channel_tls. */
#define CHANNEL_TLS_FIELDS(T, m)                                                         \
    CHANNEL_FIELD(T, m, ca_file,                                                         \
                  "PEM file with CA certificates. Empty: the CAs of the system."),       \
        CHANNEL_FIELD(T, m, cert_file,                                                   \
                      "PEM file with a client certificate, if the server wants one."),   \
        CHANNEL_FIELD(T, m, key_file, "PEM file with the key of cert_file."),            \
        CHANNEL_FIELD(T, m, server_name,                                                 \
                      "Name in the certificate of the server. Empty: the host of the "   \
                      "address.")

struct net_channel {
    int fd;             /* -1: not connected */
    int type;           /* SOCK_STREAM or SOCK_DGRAM */
    struct ssl_st *tls; /* NULL: not encrypted */
};

/* Checks the form of an address, and that the files of `tls` can be used. Returns 0, or
 * -EINVAL after nomad_fail. */
int channel_check(struct nomad_instance *in, const char *address,
                  const struct channel_tls *tls);
/* Locks the channel that all tasks share. The wait has a limit, because the host restarts
 * a plugin whose batch is late. Returns 0, or -EAGAIN after nomad_fail. */
int channel_lock(struct nomad_instance *in, pthread_mutex_t *lock);
/* Connects to "tcp://host:port", "tls://host:port", "udp://host:port" or "unix:///path".
 * Reads the files of `tls` again, so that renewed certificates are used. Every operation
 * on the socket takes at most `seconds`. Returns 0, or -EAGAIN after nomad_fail. */
int channel_open(struct nomad_instance *in, const char *address,
                 const struct channel_tls *tls, int seconds, struct net_channel *ret);
/* Sends all `size` bytes. Returns 0 or -errno. On a stream socket, returns -EPIPE without
 * sending if the peer has closed the connection. */
int channel_send(struct net_channel *channel, const void *data, size_t size);
/* Returns the number of received bytes, 0 if the peer has closed the connection, or -1.
 */
ssize_t channel_receive(struct net_channel *channel, void *data, size_t size);
void channel_close(struct net_channel *channel);

#endif
