/* SPDX-License-Identifier: Apache-2.0 */
/* Remote procedure calls: the table of methods, and how to serve and call them.
 *
 * A call is dispatched by its row of methods.tbl.h, whether it arrived from a socket
 * (msgpack-RPC over yamux) or comes from inside the process (HTTP API, tests). A handler
 * may answer later, but must answer exactly once.
 *
 * Use all functions on the loop thread. The objects of a call live in its arena, which is
 * freed after the response was delivered. */
#ifndef NM_RPC_H
#define NM_RPC_H

#include "base/base.h"
#include "base/env.h"
#include "model/model.h"

enum rpc_mode { RPC_WRITE, RPC_READ, RPC_BLOCKING, RPC_LOCAL, RPC_CLIENT, RPC_STREAM };
enum rpc_audience { RPC_USER, RPC_NODE, RPC_SERVER, RPC_REGION, RPC_ANY };

enum rpc_method_id {
#define M(id, ...) RPC_##id,
#include "rpc/methods.tbl.h"
#undef M
    RPC_METHODS_N
};

/* For methods that nodes call: the kind of object in the request that must belong to the
 * calling node. */
enum rpc_thing {
    RPC_NOT_FOR_NODES,
    RPC_ANYBODYS,
    RPC_OWN_NODE,
    RPC_OWN_ALLOC,
    RPC_OWN_OR_FORMER,
    RPC_OWN_SERVICE
};
struct rpc_whose {
    enum rpc_thing thing;
    const char *path; /* path of the object's ID in the request */
};

/* Describes which objects a request names, and how to find their namespaces. The caller
 * must have the method's capability in the namespace of each of them
 * (endpoints/access/authorize.c). */
enum rpc_named_kind {
    RPC_NAMED_END,
    RPC_NAMED_REQUEST_NS,     /* no path: the namespace of the request */
    RPC_NAMED_SAME_NS,        /* a namespace; must equal that of the request */
    RPC_NAMED_NS,             /* a namespace; "": that of the request */
    RPC_NAMED_ALLOC,          /* ID of an allocation */
    RPC_NAMED_EVAL,           /* ID of an evaluation */
    RPC_NAMED_DEPLOYMENT,     /* ID of a deployment */
    RPC_NAMED_SCALING_POLICY, /* ID of a scaling policy */
    RPC_NAMED_VOLUME_CLAIM,   /* ID of a claim of a host volume */
    RPC_NAMED_RECOMMENDATION, /* ID of a recommendation */
    /* The namespace of a source service in an intention (a rule of the service mesh). The
     * method reads and changes no objects in that namespace, so the caller needs no
     * capability there. */
    RPC_NAMED_SOURCE_NS,
    /* Every caller is accepted; the response is filtered by the caller's capabilities. */
    RPC_NAMED_ROWS,
    /* Like RPC_NAMED_ROWS, if the request is for all namespaces. */
    RPC_NAMED_ROWS_OF_ALL,
    RPC_NAMED_UNREAD /* a member that the method overwrites or ignores */
};
struct rpc_named {
    enum rpc_named_kind kind;
    /* path of the text in the request, as for rpc_request_each_text(), or NULL */
    const char *path;
};
#define RPC_NAMED_MAX 4

struct rpc_method {
    enum rpc_method_id id;
    const char *name; /* for example "Job.Register" */
    const struct nomad_schema *req, *resp;
    enum rpc_mode mode;
    const char *capability; /* for example "SUBMIT_JOB"; "NONE" */
    enum rpc_audience audience;
    struct rpc_whose whose;
    /* Terminated by RPC_NAMED_END. If the list is empty, the caller needs the capability
     * only in the namespace of the request. */
    struct rpc_named names[RPC_NAMED_MAX + 1];
    bool open;
    bool local_only; /* never forwarded to another region */
    /* name used when a node is called, or NULL if it equals `name` */
    const char *to_node;
};
const struct rpc_method *rpc_method(enum rpc_method_id id);
/* Returns true if the method renews the time to live of a node. */
bool rpc_method_is_heartbeat(enum rpc_method_id id);
/* Finds a method by the name that is used to call a server or, if `to_node` is set, a
 * node. Returns NULL if there is no such method. */
const struct rpc_method *rpc_method_find(const char *name, bool to_node);
/* Calls fn for each string at a path like "Alloc.NodeID" until fn returns false. Follows
 * lists and blocks; for a map it visits the keys. Returns false if fn returned false. */
bool rpc_request_each_text(const struct nomad_schema *schema, const void *obj,
                           const char *path, bool (*fn)(const char *text, void *arg),
                           void *arg);

/* The identity of the sender of an RPC call. */
struct rpc_peer {
    const char *address; /* "127.0.0.1:50123"; "" inside the process */
    bool local;          /* this agent itself; its HTTP server has checked the token */
    bool server;         /* a server of this region that has proved its identity */
    bool dialed;         /* a server to which this agent has opened the connection */
    /* name of the other region if the caller is a server there, else "" */
    const char *region;
    /* The holder of the TLS certificate, as in struct cert_holder. These members are set
     * for calls, not for streams. The texts are NULL without a certificate. */
    const char *machine_id, *node_pool, *node_digest, *join_accessor_id;
    int64_t join_time;
    uint64_t join_ban_count;
    bool has_client_certificate, has_server_certificate;
    /* The address from which the first server has received the call or stream.
     * "": a server has started it itself. */
    const char *origin;
};

struct rpc_server;
struct rpc_call {
    const struct rpc_method *method;
    const void *req; /* of type method->req, in the arena */
    void *resp;      /* of type method->resp, in the arena; initially zero */
    struct nm_arena *arena;
    struct rpc_peer peer;
    void *impl; /* struct call */
};
typedef void rpc_handler(struct rpc_call *call, void *arg);

/* Send the response: rpc_reply() sends pub->resp, rpc_fail() an error. The call is freed
 * afterwards. */
void rpc_reply(struct rpc_call *pub);
void rpc_fail(struct rpc_call *pub, const struct nm_error *error);
/* Return the query or write options of the request, or NULL if its type has none. */
const struct nm_query_options *rpc_get_query_options(const struct rpc_call *call);
const struct nm_write_options *rpc_get_write_options(const struct rpc_call *call);
/* Sets a function that is called if the caller disconnects before the response. It runs
 * at most once. The handler must still answer the call. */
void rpc_on_cancel(struct rpc_call *pub, void (*fn)(void *arg), void *arg);
/* Records that the session of this call belongs to a node: calls to the node use this
 * session. Does nothing for calls from inside the process and for forwarded calls, whose
 * node is connected to the forwarding server. */
void rpc_conn_set_node(struct rpc_call *pub, const char *node_id);

struct rpc_server *rpc_server_new(struct nm_env *env);
void rpc_server_free(struct rpc_server *server); /* the server must be idle */
/* Returns true if no call, stream or session is active. */
bool rpc_server_idle(const struct rpc_server *server);
/* Frees the calls that were answered, without their callbacks. Only for a loop that has
 * stopped, and will therefore never deliver these answers. */
void rpc_server_drop_answers(struct rpc_server *server);
void rpc_handle(struct rpc_server *server, enum rpc_method_id id, rpc_handler *fn,
                void *arg);

/* ---- authorization of calls to nodes --------------------------------------------------
 * Sets the guard: a function that authorizes methods which a node serves (modes CLIENT
 * and STREAM). It calls `go` once, now or later, with NULL to accept the call or with the
 * reason for the refusal. Methods of servers authorize their callers themselves. Without
 * a guard every call is accepted. */
typedef void rpc_guard_cb(const struct nm_error *error, void *arg);
typedef void rpc_guard_fn(const struct rpc_method *method, const void *req,
                          rpc_guard_cb *go, void *go_arg, void *arg);
void rpc_set_guard(struct rpc_server *server, rpc_guard_fn *fn, void *arg);

/* ---- observing calls ------------------------------------------------------------------
 * An observer sees each call and stream that enters the region at this server, before it
 * is forwarded or handled. Calls of this process and of the region's servers are not
 * reported. */
struct rpc_observed {
    const struct rpc_method *method;
    const void *req;
    struct nm_arena *arena; /* of the call; it contains this struct */
    struct rpc_peer peer;
    void *note; /* the observer can set it; NULL: ended() is not called */
};
struct rpc_observer {
    /* Returns true if the call must wait. The observer then calls `go` once, later, with
     * NULL or with the reason for a refusal. */
    bool (*received)(struct rpc_observed *call, rpc_guard_cb *go, void *go_arg,
                     void *arg);
    /* Reports the end of a call. A canceled stream can end before `go` is called. */
    void (*ended)(void *note, const struct nm_error *error);
    void *arg;
};
void rpc_set_observer(struct rpc_server *server, const struct rpc_observer *observer);

/* Returns the options of type `kind` in a request, or NULL. */
const void *rpc_request_get_options(const struct nomad_schema *schema, const void *req,
                                    const struct nomad_schema *kind);

/* ---- calls inside the process ---------------------------------------------------------
 * Calls a method of this process. `req` has the method's request type; its arena is kept
 * until the response. cb receives e == NULL on success. `resp` lives until cb returns;
 * keep its arena to use it longer. cb is never called before rpc_local() returns. */
struct rpc_local;
typedef void rpc_local_cb(const struct nm_error *error, void *resp, void *arg);
struct rpc_local *rpc_local(struct rpc_server *server, enum rpc_method_id id,
                            const void *req, rpc_local_cb *cb, void *arg);
/* Like rpc_local(), on behalf of the caller at the address `origin`. */
struct rpc_local *rpc_local_for(const char *origin, struct rpc_server *server,
                                enum rpc_method_id id, const void *req, rpc_local_cb *cb,
                                void *arg);
/* Cancels a call: cb is not called. */
void rpc_local_cancel(struct rpc_local *local);

/* ---- streams --------------------------------------------------------------------------
 * For FileSystem.Logs, Allocations.Exec, Event.Stream and Agent.Monitor. The handler of a
 * STREAM method gets a struct rpc_stream. Both sides send payloads until one of them ends
 * the stream. The method defines their format: the handler sends the Payload of Nomad's
 * frames (JSON text of a frame, plain bytes with PlainText, or for Event.Stream one line
 * of JSON). The caller sends payloads only with Allocations.Exec: one nm_exec_input in
 * msgpack each. */
struct rpc_stream {
    const struct rpc_method *method;
    const void *req;
    struct nm_arena *arena; /* freed when both sides are done */
    struct rpc_peer peer;
    /* Callbacks that the handler sets. They run on the loop. */
    void (*on_input)(struct rpc_stream *st, const void *data, size_t size, void *arg);
    /* the backlog fell below the limit */
    void (*on_drain)(struct rpc_stream *st, void *arg);
    void (*on_close)(struct rpc_stream *st, void *arg); /* the caller is gone */
    void *arg;
    void *impl;
};
typedef void rpc_stream_handler(struct rpc_stream *st, void *arg);
/* Sets the handler of a method. NULL removes the handler: its open streams end with
 * NM_ESHUTDOWN, and their on_close is called before this function returns. */
void rpc_handle_stream(struct rpc_server *server, enum rpc_method_id id,
                       rpc_stream_handler *fn, void *arg);
/* Sends one payload. Returns the backlog in bytes: above RPC_STREAM_HIGH the handler
 * should wait for on_drain(). */
#define RPC_STREAM_HIGH (256u << 10)
size_t rpc_stream_send(struct rpc_stream *st, const void *data, size_t size);
/* Returns the bytes that all streams of this method have sent, but not passed to their
 * callers yet. The next loop iterations pass them, even if the callers do not read. */
size_t rpc_stream_count_queued(const struct rpc_stream *st);
/* Ends the stream, with an error for the caller or NULL. The stream is freed afterwards.
 */
void rpc_stream_end(struct rpc_stream *st, const struct nm_error *error);

/* Forward a stream or call to another server. A handler calls them instead of serving the
 * request. */
struct rpc_caller;
void rpc_stream_forward(struct rpc_stream *st, struct rpc_caller *to);
void rpc_call_forward(struct rpc_call *call, struct rpc_caller *to);

/* Callbacks of the calling side, inside the process. */
struct rpc_stream_events {
    /* Receives a payload. Returns the receiver's own backlog in bytes: if it is NET_HIGH
     * or more, the stream pauses until rpc_stream_drained(). */
    size_t (*data)(const void *data, size_t size, void *arg);
    /* called once; the handle is invalid afterwards */
    void (*end)(const struct nm_error *error, void *arg);
};
struct rpc_stream_call;
struct rpc_stream_call *rpc_stream_local(struct rpc_server *server, enum rpc_method_id id,
                                         const void *req,
                                         const struct rpc_stream_events *ev, void *arg);
void rpc_stream_input(struct rpc_stream_call *call, const void *data, size_t size);
/* Sets the function that stops or resumes the caller's source of input. The function can
 * run inside rpc_stream_input(), and must not end the stream. */
void rpc_stream_on_input_pause(struct rpc_stream_call *call,
                               void (*fn)(bool pause, void *arg), void *arg);
/* Asks the caller to stop or resume. Input that was already sent is still delivered. */
void rpc_stream_pause_input(struct rpc_stream *stream, bool pause);
/* Call it when the receiver has processed its backlog, to resume the stream. */
void rpc_stream_drained(struct rpc_stream_call *call);
/* Cancels the stream and invalidates the handle. No callback runs afterward. */
void rpc_stream_cancel(struct rpc_stream_call *call);

/* ---- calling servers ------------------------------------------------------------------
 * A caller sends requests to servers: either to this process (rpc_caller_local), or over
 * the network with a list of servers, failover and a single session (rpc_caller_dial).
 * Callbacks behave as with rpc_local(). */
struct net_loop;
struct rpc_caller;
struct rpc_pending;
struct rpc_caller *rpc_caller_local(struct rpc_server *server);
/* `servers` are "host:port" (default port 4647) and are tried in turn. `serve` answers
 * calls that a server sends over the same session (methods of mode CLIENT); it may be
 * NULL. */
struct rpc_caller *rpc_caller_dial(struct net_loop *loop, const nomad_strings *servers,
                                   struct rpc_server *serve);
void rpc_caller_set_servers(struct rpc_caller *caller, const nomad_strings *servers);
/* Sets the servers that a server has announced. They are tried before the servers that
 * rpc_caller_set_servers() has set. */
void rpc_caller_set_learned(struct rpc_caller *caller, const nomad_strings *servers);
/* Sets the announced address of the only configured server, so that the caller does not
 * take it for another machine. The string must outlive `caller`. */
void rpc_caller_set_alias(struct rpc_caller *caller, const char *address);
/* Sets the region of the servers. Answers from other regions then close no session. */
void rpc_caller_set_region(struct rpc_caller *caller, const char *region);
/* Returns the announced servers or, if there are none, the configured ones. The list is
 * valid until it changes. */
nomad_strings rpc_caller_servers(const struct rpc_caller *caller);
/* Enables TLS. The certificate of the servers must be valid for `name` ("": any
 * certificate of our authorities). If our certificate has another machine ID than before,
 * the caller reconnects, because servers identify a machine by its connection. */
struct net_tls;
void rpc_caller_set_tls(struct rpc_caller *caller, struct net_tls *tls, const char *name);
/* Describes the first call of each new session. All other calls wait until its answer is
 * accepted. The caller treats a rejected server like one that it cannot reach. */
struct rpc_session_check {
    enum rpc_method_id method;
    /* Returns a new request, or NULL to accept the server without a call. */
    void *(*request_new)(void *arg);
    /* Returns 0 to accept the server, or an error. */
    int (*verify)(const struct nm_error *error, const void *response, void *arg,
                  struct nm_error *reterr);
};
/* Sets the check, which must stay valid. NULL removes it. */
void rpc_caller_set_check(struct rpc_caller *caller,
                          const struct rpc_session_check *check, void *arg);
/* Repeats the check on the open session, if there is one. Later calls wait for it. */
void rpc_caller_repeat_check(struct rpc_caller *caller);
/* Returns the address of the server in use, or NULL. */
const char *rpc_caller_server(const struct rpc_caller *caller);
/* Fails all pending calls with NM_ESHUTDOWN, before it returns. */
void rpc_caller_fail_calls(struct rpc_caller *caller);
void rpc_caller_free(
    struct rpc_caller *caller); /* pending calls fail with NM_ESHUTDOWN */
struct rpc_pending *rpc_call(struct rpc_caller *caller, enum rpc_method_id id,
                             const void *req, rpc_local_cb *cb, void *arg);
/* Like rpc_call(), on behalf of the caller at the address `origin`. A server accepts this
 * address only from its own process and from other servers. On a node, the call counts
 * toward the share of forwarded requests, and can fail with NM_ELIMIT. */
struct rpc_pending *rpc_call_for(const char *origin, struct rpc_caller *caller,
                                 enum rpc_method_id id, const void *req, rpc_local_cb *cb,
                                 void *arg);
void rpc_call_cancel(struct rpc_pending *pending); /* cb is not called */
bool rpc_call_sent(
    const struct rpc_pending *pending); /* false: it waits for a connection */
/* Returns the nanoseconds since the last input on the server link of a call, or INT64_MAX
 * without a connection. Pings an idle link, so that a slow server is not silent. */
int64_t rpc_call_probe_link(struct rpc_pending *pending);
/* Opens a stream to a server, with an `origin` as for rpc_call_for(). Returns NULL if no
 * session exists at the moment. */
struct rpc_stream_call *rpc_stream(const char *origin, struct rpc_caller *caller,
                                   enum rpc_method_id id, const void *req,
                                   const struct rpc_stream_events *ev, void *arg);

/* ---- calling nodes --------------------------------------------------------------------
 * These functions use the session that the node has opened (rpc_conn_set_node), or call
 * this process if the node is part of it, or go through the server to which the node is
 * connected. They return NULL if the node cannot be reached; the caller then fails with
 * NM_ENONODE. */
bool rpc_node_known(const struct rpc_server *server, const char *node_id);
struct rpc_pending *rpc_call_node(struct rpc_server *server, const char *node_id,
                                  enum rpc_method_id id, const void *req,
                                  rpc_local_cb *cb, void *arg);
struct rpc_stream_call *rpc_stream_node(struct rpc_server *server, const char *node_id,
                                        enum rpc_method_id id, const void *req,
                                        const struct rpc_stream_events *ev, void *arg);

/* Sets the callback that determines which node must handle a request. The callback sets
 * *ret_node to the node's ID, or to NULL for this process, or returns an error, for
 * example for an unknown allocation. The ID must stay valid until the call returns. */
typedef int rpc_node_of(const struct rpc_method *method, const void *req,
                        const char **ret_node, struct nm_error *error, void *arg);
void rpc_set_node_lookup(struct rpc_server *server, rpc_node_of *fn, void *arg);

/* ---- connections between servers ------------------------------------------------------
 * Servers call each other on the RPC port. Both sides first prove that they are servers
 * of the region (server_auth.c). The connection then carries either Raft messages or
 * calls, including those of methods that only servers may call. */
#define RPC_SERVERS_BYTE 0x4e /* first byte of such a connection */
#define RPC_LINK_KEYS 16
#define RPC_OTHERS_MAX 64
#define RPC_MESSAGE_MAX (80u << 20) /* bytes */
struct rpc_link_key {
    uint8_t p[32];
    size_t n;
};
struct rpc_links_options {
    uint64_t id; /* ID of this server, not 0 */
    /* The caller must keep this string alive, and also the strings that the callbacks
     * return. */
    const char *region;
    /* Returns the gossip keys, the active one first, and their number. May be NULL. */
    size_t (*keys)(struct rpc_link_key out[RPC_LINK_KEYS], void *arg);
    /* Returns true if a server with this ID is a gossip member. Used only without TLS and
     * without a gossip key. */
    bool (*member)(uint64_t id, void *arg);
    /* Returns true if server `id` may call us. Used only without TLS and without a gossip
     * key. NULL: every member may call. */
    bool (*may_call)(uint64_t id, void *arg);
    void (*message)(uint64_t from, const void *data, size_t size, void *arg);
    /* The server at this address has proved its identity. May be NULL. */
    void (*proved)(uint64_t id, const char *address, void *arg);
    /* The connection for messages to server `id` has closed. May be NULL. */
    void (*lost)(uint64_t id, void *arg);
    /* The newest connection for messages from server `id` has closed. May be NULL. */
    void (*disconnected)(uint64_t id, void *arg);
    /* Returns the addresses of the other servers of this region, and their number. */
    size_t (*others)(const char *out[RPC_OTHERS_MAX], void *arg);
    /* region_others() returns the servers of another region. region_of() returns the
     * region of a server, or NULL if it is our region. Both pointers are NULL if there
     * are no other regions. */
    size_t (*region_others)(const char *region, const char *out[RPC_OTHERS_MAX],
                            void *arg);
    const char *(*region_of)(uint64_t id, void *arg);
    /* A server was refused. Called once for each server and reason. */
    void (*refused)(const char *who, const char *reason, void *arg);
    void *arg;
};
/* Enables connections between servers. Call it after rpc_listen(). */
void rpc_links_start(struct rpc_server *server, const struct rpc_links_options *options);
/* Sends a message to a server. The message is lost if the server is unreachable or too
 * slow. */
void rpc_link_send(struct rpc_server *server, uint64_t to, const char *address,
                   const void *bytes, size_t size);
/* Checks whether a server of this region runs at an address. If so, calls o.proved(). */
void rpc_link_verify(struct rpc_server *server, const char *region, const char *address);
/* Returns a caller for the server at this address. The module owns it. Returns NULL if
 * connections between servers are not enabled. */
struct rpc_caller *rpc_link_caller(struct rpc_server *server, const char *address);

/* ---- other regions --------------------------------------------------------------------
 * Requests for another region are forwarded automatically (region.c). This function is
 * for requests that the agent sends itself. It returns a caller, which the module owns
 * and which may be used in this loop iteration only, or NULL if the region is not
 * reachable. */
struct rpc_caller *rpc_region_caller(struct rpc_server *server, const char *region);
/* Forwards a call to another region. A handler calls it instead of answering. */
void rpc_call_forward_region(struct rpc_call *call, const char *region);
/* Call this function when the gossip membership has changed. Calls that wait for a server
 * that has left are sent to another server. */
void rpc_regions_changed(struct rpc_server *server);

/* ---- listening ------------------------------------------------------------------------
 * Serves RPC on "host:port" (see net_listen). Supports up to 4 addresses. */
int rpc_listen(struct rpc_server *server, struct net_loop *loop, const char *addr,
               struct nm_error *reterr);
/* Accepts TLS connections (first byte 4) from peers with a certificate of our
 * authorities. If `required` is set, connections without TLS are rejected. The caller
 * owns `tls` and can replace it with another call. */
void rpc_set_tls(struct rpc_server *server, struct net_tls *tls, bool required);
/* Makes the server read the certificates of its peers, as agents of `region`, and refuse
 * each request of a machine that `is_banned` reports, with its error. Servers that have
 * proved their identity are exempt. `region` must stay valid; NULL for `is_banned` ends
 * the checks. */
typedef bool rpc_ban_fn(const struct rpc_peer *peer, void *arg, struct nm_error *reterr);
void rpc_set_bans(struct rpc_server *server, const char *region, rpc_ban_fn *is_banned,
                  void *arg);
/* Closes the sessions of banned machines, with their calls and streams. */
void rpc_close_banned(struct rpc_server *server);
/* Closes all sessions except those of servers. Their calls receive no further answer. */
void rpc_close_clients(struct rpc_server *server);
/* Limits the number of connections from one address (0: no limit) and the time until a
 * connection has sent its first byte (0: 5 s). */
void rpc_set_limits(struct rpc_server *server, size_t per_address_max,
                    int64_t handshake_ns);
/* Returns the port of the first address, or 0 if the server listens at none. */
int rpc_port(const struct rpc_server *server);
/* Stops listening and closes all sessions. rpc_server_idle() returns true when they are
 * gone. */
void rpc_server_close(struct rpc_server *server);

/* The other public headers of the module. */
#include "rpc/admission.h"
#include "rpc/find_node.h"
#include "rpc/remote_error.h"

#endif
