/* SPDX-License-Identifier: Apache-2.0 */
/* The event loop, and what runs on it: the agent's environment, stream connections, TLS,
 * listeners, datagrams, signals, outgoing HTTP requests.
 *
 * A process has one loop. Call all functions of this header on its thread. Callbacks run
 * from the loop, never inside the function that requested them. */
#ifndef NM_NET_H
#define NM_NET_H

#include "base/addr.h"
#include "base/base.h"
#include "base/env.h"
#include "base/fetch.h"

struct net_loop;
struct uv_loop_s;

/* Creates the loop. The calling thread becomes the loop thread. */
struct net_loop *net_loop_new(void);
void net_loop_run(struct net_loop *loop);      /* until net_loop_stop() */
void net_loop_run_once(struct net_loop *loop); /* one iteration; waits for an event */
void net_loop_stop(struct net_loop *loop);
/* Returns true while deferred calls or calls of env->work are pending. */
bool net_loop_is_busy(const struct net_loop *loop);
void net_loop_free(struct net_loop *loop); /* closes the loop's own handles */

/* Returns the loop's environment: clock, random bytes, timers, worker threads, but no
 * files. */
struct nm_env *net_loop_env(struct net_loop *loop);
int net_env(struct net_loop *loop, const char *root, struct nm_env **ret,
            struct nm_error *reterr);
/* Makes sync() of an environment do nothing, for files that need not survive a crash of
 * the machine (`nomad agent -dev`). */
void net_env_disable_sync(struct nm_env *env);
/* Returns a read-only environment for the files below `root`: writing, renaming and
 * removing report success and do nothing. Use it to inspect the files of another process.
 */
struct nm_env *net_env_read_only(struct net_loop *loop, const char *root);

/* Creates a folder with this mode, and its missing parents. Succeeds if it exists. Needs
 * no loop. */
int net_make_dir(const char *path, unsigned mode, struct nm_error *reterr);

/* Sets the function that receives the metrics reported to the loop's environments
 * (base/logging/metric.h). */
typedef void net_measure_fn(int metric, const char *part, const char *const *labels,
                            double value, void *arg);
void net_loop_on_metric(struct net_loop *loop, net_measure_fn *fn, void *arg);

/* Replaces the contents of a file atomically: after a failure the old contents remain.
 * Blocks until the data is durable. Needs no loop. Returns 0 or -errno. */
int net_file_save(const char *path, const void *data, size_t size, int mode);

/* Calls fn(signum, arg) on the loop for each arrival of a signal. A loop supports up to 8
 * signals. */
int net_signal(struct net_loop *loop, int signum, void (*fn)(int signum, void *arg),
               void *arg);

/* Calls fn(arg) whenever fd is readable. The caller still owns the descriptor and must
 * stop the watch before closing it. The callback may stop the watch. */
struct net_watch;
struct net_watch *net_watch(struct net_loop *loop, int fd, void (*fn)(void *arg),
                            void *arg);
void net_watch_stop(struct net_watch *watch); /* ignores NULL */

/* Calls fn(arg) after changes of the folder and of the files in it, until
 * net_folder_watch_stop(). Several changes can be reported as one. Returns NULL if the
 * folder cannot be watched, for example because it does not exist. */
struct net_folder;
struct net_folder *net_folder_watch(struct net_loop *loop, const char *path,
                                    void (*fn)(void *arg), void *arg);
void net_folder_watch_stop(struct net_folder *folder); /* ignores NULL */

/* ---- connections ------------------------------------------------------------------- */
struct net_conn;
struct net_conn_ops {
    /* Receives input. The callback removes the bytes that it has processed from the front
     * of `in` with nm_buf_drop(); the rest is delivered again together with the next
     * input. */
    void (*data)(struct net_conn *conn, struct nm_buf *in, void *arg);
    void (*drain)(struct net_conn *conn,
                  void *arg); /* The backlog fell below NET_LOW. May be NULL. */
    /* The connection ended: after net_close(), or because the peer closed it (err 0) or
     * an error occurred (-errno). This is the last call; the connection is freed after
     * it. */
    void (*closed)(struct net_conn *conn, int err, void *arg);
};
#define NET_HIGH (1u << 20) /* bytes of backlog above which a sender should pause */
#define NET_LOW (256u << 10)

/* Sets the callbacks of a new connection and starts to read. */
void net_start(struct net_conn *conn, const struct net_conn_ops *ops, void *arg);
/* Replaces the callbacks, for example when the first bytes have identified the protocol.
 * Starts the connection if necessary. When called inside data(), the remaining input goes
 * to the new callbacks. */
void net_set_ops(struct net_conn *conn, const struct net_conn_ops *ops, void *arg);
/* Creates a connection from an open stream socket, for example a socket pair with a child
 * process. Takes over fd. */
struct net_conn *net_open_fd(struct net_loop *loop, int fd);
/* net_write() copies and queues bytes. Both functions return the backlog in bytes. */
size_t net_write(struct net_conn *conn, const void *data, size_t size);
size_t net_backlog(const struct net_conn *conn);
/* Returns the bytes of memory that the backlog needs. A short write needs much more
 * memory for its request than for its data. */
size_t net_backlog_memory(const struct net_conn *conn);
/* Requests the callback `drain` for a backlog that has not reached NET_HIGH. */
void net_request_drain(struct net_conn *conn);
/* Like net_pause(), for an accepted connection. A later net_finish() discards the input
 * until the peer closes: unread input would cause a reset, which destroys the output. */
void net_throttle(struct net_conn *conn, bool pause);
/* The unsent output of all accepted connections has a common limit, so a write can close
 * any of them. This function reports how many further bytes wait in the owner's queues.
 */
void net_set_held_output(struct net_conn *conn, size_t bytes);
/* Returns false if the connection would have much output with `bytes` more, while all
 * connections together use over half of their common limit. Can visit all of them. */
bool net_output_has_room(const struct net_conn *conn, size_t bytes);
/* Exempts the connection of a trusted peer from that limit. */
void net_exempt_output(struct net_conn *conn);
/* Stops or resumes reading, to slow the sender down. */
void net_pause(struct net_conn *conn, bool pause);
/* Reads no more in this loop iteration. The next one reads before it runs timers. */
void net_yield(struct net_conn *conn);
/* Delivers the unprocessed input again in a later loop iteration. */
void net_redeliver(struct net_conn *conn);
void net_finish(struct net_conn *conn); /* closes after everything is written */
/* After net_finish(), an accepted connection closes if its peer does not read for two
 * minutes. This function extends the time to one day, for an authorized peer. */
void net_allow_long_pause(struct net_conn *conn);
/* Like net_finish(), for a peer that still sends data which will not be processed.
 * Discards its input until it closes, for at most 5 s. Closing a socket with unread input
 * would send a reset, which can destroy the response before the peer has read it. */
void net_finish_discard(struct net_conn *conn);
/* Returns the number of bytes received plus those accepted by the kernel for sending.
 * Compare two values to see whether a connection makes progress. */
uint64_t net_bytes_moved(const struct net_conn *conn);
/* Closes a TCP connection if sent data stays unacknowledged, or the peer accepts none,
 * for `timeout_ns` (the user timeout of RFC 9293). Otherwise, the pauses between
 * retransmissions grow to two minutes, and outlast the outage that has caused them. */
void net_set_send_timeout(struct net_conn *conn, int64_t timeout_ns);
void net_close(struct net_conn *conn);             /* closes now; queued data is lost */
const char *net_peer(const struct net_conn *conn); /* "127.0.0.1:50123" or "unix" */

/* ---- connection limits ---------------------------------------------------------------
 * Limits the number of connections from one address (max 0: no limit).
 * net_limit_acquire() returns false if the address has reached the limit. Otherwise call
 * net_limit_release() when the connection closes. */
struct net_limit;
struct net_limit *net_limit_new(size_t max);
void net_limit_set(struct net_limit *limit, size_t max); /* applies to new connections */
void net_limit_free(struct net_limit *limit);
bool net_limit_acquire(struct net_limit *limit,
                       const char *peer); /* peer: from net_peer() */
void net_limit_release(struct net_limit *limit, const char *peer);

/* Connects to "tcp://host:port" or "unix:///path" within timeout_ns. A worker thread
 * resolves the host name. `done` is called once, in a later loop iteration. It must start
 * or close the connection c; if c is NULL, e has the reason. After net_dial_cancel()
 * `done` is not called. */
struct net_dial;
typedef void net_dial_cb(struct net_conn *conn, const struct nm_error *error, void *arg);
struct net_dial *net_dial(struct net_loop *loop, const char *addr, int64_t timeout_ns,
                          net_dial_cb *done, void *arg);
void net_dial_cancel(struct net_dial *dial);
/* Returns true while any name lookup of a dial runs or waits. Only two can run at a time,
 * and a lookup continues after its dial has timed out or was canceled. */
bool net_dial_is_resolving(const struct net_loop *loop);

/* ---- TLS -----------------------------------------------------------------------------
 * Settings are read once and shared by connections, which keep them alive. File names may
 * be "" (no certificate of our own; the system's certificate authorities). */
struct net_tls;
struct net_tls_options {
    const char *ca_file, *cert_file, *key_file;
    const char *min_version; /* "tls10" to "tls13"; "": "tls12" */
    /* names, separated by commas, for versions before 1.3; "": OpenSSL's choice */
    const char *ciphers;
};
int net_tls_new(const struct net_tls_options *options, struct net_tls **ret,
                struct nm_error *reterr);
void net_tls_free(struct net_tls *tls); /* ignores NULL */
/* Switches a connection to TLS, as the server. Input that was received but not processed
 * is the start of the TLS data. If `ask` is true, the client must present a certificate
 * from one of our certificate authorities. */
void net_tls_accept(struct net_conn *conn, struct net_tls *tls, bool ask);
/* Switches a connection to TLS, as the client. The peer's certificate must come from one
 * of our authorities and be valid for this name ("": any name). */
void net_tls_connect(struct net_conn *conn, struct net_tls *tls, const char *name);
/* Returns the reason why TLS failed on a connection, for example whose certificate was
 * rejected, or "". The text lives as long as the connection. */
const char *net_tls_error_text(const struct net_conn *conn);
/* Returns true if the peer has presented a certificate for this name. */
bool net_tls_peer_has_name(const struct net_conn *conn, const char *name);
/* Reads the holder of the peer's certificate. Returns false if that is not possible. */
struct cert_holder;
bool net_tls_get_peer(const struct net_conn *conn, const char *region,
                      struct cert_holder *ret);
/* Reads the holder of our own certificate. Returns false if there is none. */
bool net_tls_get_own(const struct net_tls *tls, const char *region,
                     struct cert_holder *ret);

/* ---- outgoing HTTP requests ----------------------------------------------------------
 * A request follows no redirect and uses no proxy. All members but `fetch.url` are
 * optional. */
struct sockaddr;
struct net_request {
    struct nm_fetch fetch;
    const char *const *header_names, *const *header_values;
    size_t header_count;
    const char *body;
    const char *unix_socket;   /* path to connect to instead of the host of the URL */
    struct net_tls *tls;       /* authorities and own certificate; NULL: the system's */
    const char *server_name;   /* for TLS, instead of the host of the URL */
    const char *wanted_header; /* name of the header that the response reports */
    const char *tenant;        /* namespace whose share of the name lookups is used */
    size_t body_bytes_max;     /* of the response; 0: 1 MiB */
    /* After the headers, a body that is too long, cut or too slow is not an error. */
    bool accepts_partial_body;
    bool only_connects; /* Send nothing. The status of the response is 0. */
    /* Comma-separated names of which the certificate needs one, instead of the host. With
     * `any_certificate`, only names and dates count, and a failure is -EKEYREJECTED. */
    const char *certificate_names;
    /* Receives the body of a response with the status 200 in parts, with the `arg` of
     * `done`. The body then has no limit, and the timeout applies to each part. If this
     * function returns false, it gets the same part again after net_request_resume(). It
     * must not cancel the request. */
    bool (*on_body)(const void *bytes, size_t size, void *arg);
    /* Is called with the `arg` of `done` for each address that `allowed_networks` admits.
     * A negative result prevents the connection. */
    int (*check_address)(const struct sockaddr *address, void *arg,
                         struct nm_error *reterr);
};
struct net_response {
    /* Not NULL if no response arrived. The code is -EAGAIN if this process lacks
     * descriptors or memory, and -ETIME after the timeout of the request. */
    const struct nm_error *error;
    int status;
    const char *header; /* value of `wanted_header`, or NULL */
    const char *body;
    size_t body_size;
};
typedef void net_response_cb(const struct net_response *response, void *arg);
/* Copies and starts a request. Calls `done` once, later, unless the caller passes the
 * result to net_fetch_cancel() before. The response is valid during that call. */
struct net_transfer *net_request_send(struct net_loop *loop,
                                      const struct net_request *request,
                                      net_response_cb *done, void *arg);
/* Continues a request if its `on_body` has returned false. Can call `on_body` at once. */
void net_request_resume(struct net_transfer *transfer);
/* Resolves the target of a redirect against the URL `base`. Returns NULL unless the
 * result is an HTTP or HTTPS URL. The caller frees the result. */
char *net_url_resolve(const char *base, const char *location);

/* Implement struct nm_fetcher (base/fetch.h); its `arg` is the loop. These requests ask
 * for JSON, use the proxy of the environment, and follow redirects unless they post. */
void *net_fetch(void *loop, const struct nm_fetch *fetch, nm_fetch_done *done, void *arg);
void net_fetch_cancel(void *pending);

/* ---- datagrams -----------------------------------------------------------------------
 * Opens a UDP socket on an address like "127.0.0.1:4648". Calls `got` for each datagram.
 */
struct net_udp;
int net_udp_new(struct net_loop *loop, const char *addr,
                void (*got)(const struct nm_addr *from, const void *data, size_t size,
                            void *arg),
                void *arg, struct net_udp **ret, struct nm_error *reterr);
void net_udp_free(struct net_udp *udp); /* ignores NULL */
/* Sends a datagram. It is lost if the kernel cannot accept it at once. */
void net_udp_send(struct net_udp *udp, const struct nm_addr *to, const void *data,
                  size_t size);

/* ---- listeners -----------------------------------------------------------------------
 * Listens on "tcp://127.0.0.1:4646", "tcp://[::1]:4646" or "unix:///run/nomad.sock".
 * Passes each new connection to `accept`, which must call net_start() or net_close(). */
struct net_listener;
int net_listen(struct net_loop *loop, const char *addr,
               void (*accept)(struct net_conn *conn, void *arg), void *arg,
               struct net_listener **ret, struct nm_error *reterr);
/* Listens on the unix socket of a task, and limits its connections. Takes over fd.
 * Returns NULL if fd is not a socket in the listening state. */
struct net_listener *net_listen_fd(struct net_loop *loop, int fd,
                                   void (*accept)(struct net_conn *conn, void *arg),
                                   void *arg);
void net_listener_free(struct net_listener *li); /* stops accepting */
/* the bound port; 0 for unix sockets */
int net_listener_port(const struct net_listener *li);
/* Returns a socket for another process that listens on an address like "127.0.0.1:53", or
 * an error code. `type` is SOCK_DGRAM or SOCK_STREAM. */
int net_bind_socket(const char *address, int type, struct nm_error *reterr);

/* Returns the memory of the machine, or the limit of this process if that is lower. */
uint64_t net_get_memory_bytes(void);

/* The other public headers of the module. */
#include "net/cert.h"
#include "net/charge.h"
#include "net/site_certificate.h"
#include "net/lane.h"
#include "net/revocation.h"

#endif
