/* SPDX-License-Identifier: Apache-2.0 */
/* Declarations that only the files of the module rpc share. */
#ifndef RPC_INTERNAL_H
#define RPC_INTERNAL_H

#include "net/net.h"
#include "rpc/admission.h"
#include "rpc/rpc.h"

struct rpc_server {
    struct nm_env *env;
    struct {
        rpc_handler *fn;
        rpc_stream_handler *stream;
        void *arg;
        size_t queued_bytes; /* payloads that have not reached the callers (stream.c) */
    } handlers[RPC_METHODS_N];
    struct net_tls *tls;
    bool tls_required;
    const char *region;    /* for the names in certificates */
    rpc_ban_fn *is_banned; /* NULL: certificates are not read */
    void *ban_arg;
    rpc_guard_fn *guard;
    void *guard_arg;
    struct rpc_observer observer; /* all zero: none */
    rpc_admit_fn *admit;          /* NULL: every large request is decoded */
    void *admit_arg;
    size_t decoding;  /* large requests that are being admitted or decoded */
    size_t encoding;  /* long responses that are being encoded or sent */
    size_t undecoded; /* bytes of requests that are still arriving or wait for a thread */
    struct nm_list calls, streams;
    struct nm_map *long_answers;    /* those that more callers can join (serve.c) */
    struct nm_list waiting_answers; /* those that are not paced, and wait for a thread */
    size_t encoded_count;           /* those that are not paced, and wait no longer */
    struct nm_list paced_queues;    /* struct paced_queue (serve.c) */
    /* network */
    struct net_loop *loop;
    struct net_listener *listeners[4];
    size_t listeners_n;
    struct nm_list sessions; /* struct wire_session */
    struct net_limit *limit;
    int64_t handshake_ns;
    struct nm_map *nodes;     /* node ID -> struct node_link */
    struct wire_links *links; /* with other servers; NULL: not enabled */
    rpc_node_of *node_of;     /* NULL: all calls are handled in this process */
    void *node_arg;
    rpc_node_missed_fn *node_missed; /* can be NULL */
    void *node_missed_arg;
};

struct wire_session;

struct rpc_call_state {
    struct rpc_call pub;
    struct rpc_server *server;
    struct nm_list item;
    rpc_local_cb *cb;
    void *arg;
    void (*cancel_fn)(void *arg);
    void *cancel_arg;
    /* NULL: no failure. A pointer, because the struct is large and many calls can be
     * waiting */
    struct nm_error *error;
    /* session over which the call arrived; NULL: inside the process */
    struct wire_session *session;
    /* NULL: the observer has not seen the call */
    struct rpc_observed *observed;
    struct net_charge charge; /* set while a canceled call continues */
    size_t memory_bytes;      /* for that charge */
    int64_t began;            /* monotonic time, nanoseconds */
    bool running, answered, cancelled, guarded;
};

/* Returns the approximate memory of a waiting call or stream with this request. */
size_t rpc_request_count_memory(const void *req);
/* Start a call or stream on behalf of `peer`. session may be NULL. */
struct rpc_call_state *rpc_dispatch_call(struct rpc_server *server,
                                         const struct rpc_method *method, const void *req,
                                         struct rpc_peer peer,
                                         struct wire_session *session, rpc_local_cb *cb,
                                         void *arg);
struct rpc_stream_call *rpc_dispatch_stream(struct rpc_server *server,
                                            const struct rpc_method *method,
                                            const void *req, struct rpc_peer peer,
                                            const struct rpc_stream_events *ev,
                                            void *arg);
/* Returns what the observer gets about a call, in the arena of the call, or NULL if the
 * call is not reported to the observer. */
struct rpc_observed *rpc_observed_new(const struct rpc_server *server,
                                      const struct rpc_method *method, const void *req,
                                      struct rpc_peer peer, struct nm_arena *arena);
/* Reports the end of a call to the observer. `observed` and `error` can be NULL. */
void rpc_observed_end(const struct rpc_server *server,
                      const struct rpc_observed *observed, const struct nm_error *error);
/* Creates the caller's handle for a stream that another process serves; `ops` forward its
 * functions. */
struct remote_ops {
    void (*input)(void *impl, const void *data, size_t size);
    void (*drained)(void *impl);
    void (*cancel)(void *impl);
};
struct rpc_stream_call *rpc_stream_remote(const struct remote_ops *ops, void *impl);
void rpc_stream_remote_free(struct rpc_stream_call *call);
/* Reports a change to the function of rpc_stream_on_input_pause(). */
void rpc_stream_pause_caller(struct rpc_stream_call *call, bool pause);
/* Counts input that waits for the start of the stream. If this function fails, the
 * stream must end ([I6] of stream.c). */
int rpc_stream_count_early_input(struct rpc_stream_call *call, size_t size,
                                 struct nm_error *reterr);
void rpc_stream_release_early_input(struct rpc_stream_call *call);

/* The identity for calls inside the process. */
#define rpc_peer_local ((struct rpc_peer){ .address = "", .local = true, .region = "" })

/* Forward a request for another region. Return false if it is for this region. Otherwise
 * the request was forwarded, or answered with an error. */
bool region_forward_call(struct rpc_server *server, struct rpc_call *call);
bool region_forward_stream(struct rpc_server *server, struct rpc_stream *st);

/* Forward a request for a node. Return false if this process handles it. Otherwise the
 * request was forwarded, or answered with an error. */
bool node_forward_call(struct rpc_server *server, struct rpc_call *call);
bool node_forward_stream(struct rpc_server *server, struct rpc_stream *st);

/* Delivers the payloads that have already arrived. Call it when the handler is ready for
 * them. */
void rpc_stream_wake(struct rpc_stream *st);

void rpc_report_metrics(
    const struct rpc_call_state *state); /* call it when the call is answered */

/* Record which session belongs to a node. */
void rpc_nodes_set(struct rpc_server *server, const char *node_id,
                   struct wire_session *session);
void rpc_nodes_remove(struct rpc_server *server, struct wire_session *session);
void rpc_nodes_free(struct rpc_server *server);

#endif
