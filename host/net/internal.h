/* SPDX-License-Identifier: Apache-2.0 */
/* Declarations that only the files of the module net share. */
#ifndef NET_INTERNAL_H
#define NET_INTERNAL_H

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wconversion"
#include <uv.h>
#pragma GCC diagnostic pop

#include "net/net.h"

#define NET_HINT_LOW_PORT                                                                \
    "; for a port below 1024, set AmbientCapabilities=CAP_NET_BIND_SERVICE in the unit " \
    "nomad.service"

#define NET_SIGNALS_MAX 8

struct net_deferred {
    void (*fn)(void *arg);
    void *arg;
};

/* An environment with files: a copy of the loop's environment, and a root folder. */
struct net_files {
    struct nm_env env;
    char *root;
    struct net_files *next;
};

struct net_loop {
    uv_loop_t uv;
    struct nm_env env;
    struct net_files *files;
    size_t dial_lookup_count;       /* calls of uv_getaddrinfo() that have not ended */
    size_t task_connection_count;   /* of all listeners of net_listen_fd() */
    struct nm_list tls_connections; /* of struct conn_tls */
    struct nm_list limited_outputs; /* of struct net_conn: [I7] of conn.c */
    size_t unchecked_output_bytes;  /* their growth since the last check */
    struct charge_budget *charges;  /* NULL until the first charge (charge.c) */
    /* armed timers as a binary heap, the earliest first */
    struct nm_timer **heap;
    size_t heap_n, heap_cap;
    uv_timer_t tick;
    /* active while a timer is due, so that the loop does not wait for events */
    uv_idle_t timers_due;
    uv_check_t after_input; /* runs the due timers after the loop has read its input */
    uv_prepare_t before_wait;
    uint64_t iteration; /* number of the current wait for input, from 1 */
    /* calls for the next iteration; those before defer_first have run */
    struct net_deferred *defer;
    size_t defer_first, defer_n, defer_cap;
    size_t work_n; /* calls of env->work whose `done` has not run yet */
    uv_idle_t idle;
    /* active while memory is to be freed, so that the loop does not wait */
    uv_idle_t heap_pending;
    struct {
        uv_signal_t h;
        void (*fn)(int signum, void *arg);
        void *arg;
    } signals[NET_SIGNALS_MAX];
    size_t signals_n;
    net_measure_fn *measure; /* NULL: metrics are not collected */
    void *measure_arg;
    struct net_workers *workers; /* NULL until the first net_lane_work() */
    struct net_fetcher *fetcher; /* NULL until the first HTTP request */
    /* input buffer that the loop lends to whichever connection it is reading: [I3] of
     * conn.c */
    struct nm_buf spare;
};

/* The libuv handle of a stream socket. It is the first member of a connection. */
union stream {
    uv_handle_t h;
    uv_stream_t s;
    uv_tcp_t tcp;
    uv_pipe_t pipe;
    uv_poll_t poll; /* only for net_listen_fd() */
};
struct net_conn *conn_new(struct net_loop *loop, bool tcp);
union stream *conn_stream(struct net_conn *conn);
/* Prepares a socket that has just connected. Fails if the peer of a TCP socket is
 * unknown, because it has reset the connection; the caller then closes the connection. */
int conn_on_connected(struct net_conn *conn);

/* tls.c: the TLS state of a connection. */
struct conn_tls;
void conn_set_tls(struct net_conn *conn, struct conn_tls *tls);
struct conn_tls *conn_tls(const struct net_conn *conn);
void conn_reread_as_tls(struct net_conn *conn, struct conn_tls *tls); /* [T3] of tls.c */
void conn_write_raw(struct net_conn *conn, const void *data, size_t size);
/* Processes `size` bytes from the socket and appends the decrypted data to `in`. Returns
 * 0, 1 if the peer has ended TLS, or a negative error, which ends the connection. */
int tls_input(struct net_conn *conn, struct conn_tls *tls, const void *data, size_t size,
              struct nm_buf *in);
int tls_output(struct net_conn *conn, struct conn_tls *tls, const void *data,
               size_t size);
bool tls_has_pending(const struct conn_tls *tls); /* data waits for the handshake */
void tls_push_input(struct conn_tls *tls, const void *data, size_t size);
void tls_finish(struct net_conn *conn, struct conn_tls *tls);
void tls_done(struct conn_tls *tls); /* ignores NULL */
struct net_tls *tls_ref(struct net_tls *tls);
/* Applies the settings to an SSL_CTX of libcurl. Returns false on failure. */
bool tls_apply_settings(const struct net_tls *tls, void *context);
/* Makes an SSL_CTX of libcurl require one of the names, which commas separate. */
bool tls_require_names(void *context, const char *names);

/* fetch.c */
void fetcher_free(struct net_fetcher *fetcher); /* ignores NULL */

/* work.c */
void workers_close(struct net_workers *workers); /* closes the handle; ignores NULL */
/* call it after the handle has closed; ignores NULL */
void workers_free(struct net_workers *workers);

void net_env_init(struct net_loop *loop);
extern const struct nm_fs net_fs;

/* Returns true if the socket of a task can accept another connection. The parameters
 * count the open connections of this socket, and those of all sockets of tasks. */
bool limit_admits_task(size_t own_count, size_t total_count);

void charge_budget_free(struct charge_budget *budget);

/* Takes over both sockets. on_input() reports that limited_relay_release() has work, and
 * the error of the peer's connection: 0, or -EFBIG if it sent more than bytes_max. */
struct limited_relay *limited_relay_new(struct net_loop *loop, int peer_fd, int pair_fd,
                                        size_t bytes_max,
                                        void (*on_input)(int error, void *arg),
                                        void *arg);
/* Writes a piece of the input, or its end, to the pair. Returns true if more waits. */
bool limited_relay_release(struct limited_relay *relay);
void limited_relay_close(struct limited_relay *relay);

#endif
