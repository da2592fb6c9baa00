/* SPDX-License-Identifier: Apache-2.0 */
/* Declarations that the files of the proxy share. All functions run on its only thread.
 */
#ifndef NM_PROXY_INTERNAL_H
#define NM_PROXY_INTERNAL_H

#include <openssl/ssl.h>
#include <uv.h>

#include "base/logging/log.h"
#include "proxy/proxy.h"

#define PROXY_LOG "proxy"

struct proxy {
    uv_loop_t loop;
    const char *path;
    struct nm_proxy_config *config; /* holds a reference */
    SSL_CTX *tls;                   /* for both directions; belongs to `config` */
    struct nm_list listeners;
    struct nm_list connections; /* oldest first */
    struct nm_list strangers;   /* inbound connections in their handshake, oldest first */
    size_t strangers_n;
    uv_fs_event_t folder;
    uv_timer_t poll;        /* runs only if `folder` cannot be watched */
    int64_t file_change_ns; /* of the file at the last poll */
    ino_t file_inode;
    uv_signal_t signals[2];
    uv_pipe_t ready;
    bool is_draining; /* a signal has closed the listeners */
};

/* config.c */
int proxy_address_parse(const char *ip, int64_t port, struct sockaddr_storage *ret);
int proxy_tls_new(const struct nm_proxy_config *config, SSL_CTX **ret,
                  struct nm_error *reterr);
/* Returns OpenSSL's text for its last error, and clears its errors. */
const char *proxy_tls_reason(void);

/* Takes ownership of an accepted socket. `turn` selects the endpoint that is tried first.
 * (connection.c) */
void connection_start(struct proxy *proxy, const struct nm_proxy_listener *listener,
                      size_t turn, int fd);
/* Resets the inbound connections that the current rules do not allow. */
void connections_close_denied(struct proxy *proxy);

#endif
