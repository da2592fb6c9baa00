/* SPDX-License-Identifier: Apache-2.0 */
/* The network protocol: sessions, msgpack-RPC messages, serving and connecting. Only
 * files of the module rpc include it.
 *
 * The first byte of a connection selects the protocol: 1 plain calls, 3 and 6 yamux, 5 a
 * single stream. A message is a header (a map) and a body. A yamux stream carries one
 * call at a time. */
#ifndef RPC_WIRE_H
#define RPC_WIRE_H

#include "net/net.h"
#include "rpc/internal.h"
#include "rpc/yamux.h"

#define WIRE_HANDSHAKE (5 * NM_SECOND)

/* Position of a text in a message; n is 0 if the message lacks it. */
struct wire_text {
    size_t offset, n;
};

/* Finds the end of a msgpack value in input that arrives in pieces, without reading bytes
 * twice. If the value is a map, as every request is, it also records the members Region
 * and AuthToken. */
struct wire_scan {
    uint64_t need;  /* values that are still expected; 0: not started */
    size_t scanned; /* bytes scanned */
    /* the part of `need` that counts keys and values of the outermost map */
    uint64_t top;
    struct wire_text region, token;
    struct wire_text *next; /* where to record the next value, or NULL; a key sets it */
};
/* Returns 1 if the value is complete and ends at offset scan->scanned (`need` is 0
 * again), 0 if more input is needed, or -EBADMSG. */
int wire_scan(struct wire_scan *scan, const uint8_t *data, size_t size);

/* A bidirectional byte channel: a stream of a session, or a whole connection. */
struct wire_chan {
    struct yamux_stream *stream;
    struct net_conn *conn;
};
size_t chan_write(struct wire_chan *ch, const void *data, size_t size);
void chan_end(struct wire_chan *ch); /* closes after the queued data is sent */

/* Header of a request or response. */
struct wire_header {
    uint64_t seq;
    const char *method, *error;
    const char *origin; /* of a forwarded request, as in struct rpc_peer */
};
int wire_header_read(const void *data, size_t size, struct nm_arena *arena,
                     struct wire_header *ret);
void wire_header_write(struct nm_buf *out, const struct wire_header *header, bool answer);
/* Encodes the body of a response. Methods with a plain string or list as response send it
 * without a map around it, as Nomad does. */
void wire_answer_write(struct nm_buf *out, const struct rpc_method *method,
                       const void *resp);
int wire_answer_read(const struct rpc_method *method, void *resp, const void *data,
                     size_t size, struct nm_arena *arena, struct nm_error *error);
/* Convert an error to its text form, "RPC Error:: 404,text" if it has an HTTP status, and
 * back. */
char *wire_error_text(struct nm_arena *arena, const struct nm_error *error);
void wire_error_read(const char *text, struct nm_error *error);

#define LINK_REGION_MAX 256

/* A session: one connection with streams in both directions. */
struct wire_session {
    struct nm_list item;       /* in server->sessions */
    struct rpc_server *server; /* answers calls from the other side; may be NULL */
    struct net_loop *loop;
    /* the connection; until its first byte arrives, the session is responsible for
     * closing it */
    struct net_conn *conn;
    struct yamux *yamux;
    struct nm_timer handshake;
    char peer[64];
    bool dialled;       /* we opened it: the other side is a server */
    bool tls;           /* the connection has switched to TLS */
    bool modes;         /* each stream starts with a byte for its kind */
    uint64_t server_id; /* ID of the server that has proved its identity, or 0 */
    char
        /* set if the other side is a server of another region, else "" */
        region[LINK_REGION_MAX];
    struct cert_holder holder; /* of the certificate; without one, its ID is "" */
    struct nm_list serving;    /* list of struct serve */
    struct nm_list nodes;      /* the nodes that use it (session.c) */
    struct nm_timer probe;     /* runs while nodes use the session */
    int64_t probe_ns;          /* monotonic time of the last probe */
    bool is_silent;            /* the answer to that probe is late */
    bool is_replaced;          /* its server sends messages over a newer connection */
    void (*closed)(struct wire_session *session, void *arg);
    void *arg;
};
/* Handles a request that is too large to be decoded on the loop (large_request.c). The
 * request is admitted based on the region and token that the scan has found, then decoded
 * by a worker thread. `done` is called once, in a later loop iteration, with the request
 * or the reason why it failed. The request lives until `done` returns; keep its arena to
 * use it longer. */
struct wire_large;
struct wire_body {
    struct nm_buf buf;
    size_t from, n; /* position of the request in buf */
};
typedef void wire_large_cb(const struct nm_error *error, const void *req, void *arg);
struct wire_large *wire_large_start(struct wire_session *session,
                                    const struct rpc_method *method,
                                    const struct wire_scan *scan,
                                    struct wire_body body, /* takes ownership */
                                    wire_large_cb *done, void *arg);
void wire_large_cancel(struct wire_large *large); /* `done` is not called; ignores NULL */

/* Serves a stream that the other side has opened. */
void wire_serve(struct wire_session *session, struct yamux_stream *st);
/* Serves a connection of kind 1 or 5. `in` has the bytes after the first one. */
void wire_serve_plain(struct wire_session *session, struct net_conn *conn, int kind,
                      struct nm_buf *in);
struct wire_session *wire_session_new_client(struct net_loop *loop, struct net_conn *conn,
                                             struct rpc_server *server,
                                             void (*gone)(struct wire_session *, void *),
                                             void *arg);
void wire_session_close(struct wire_session *session);
bool wire_session_is_banned(const struct wire_session *session, struct nm_error *reterr);
/* Reads the kind of the connection again, after a server has proved its identity. */
void wire_session_reread(struct wire_session *session, struct net_conn *conn,
                         struct nm_buf *in);
/* Returns the session of a node. Returns NULL and sets *ret_here if the node is this
 * process. */
struct wire_session *rpc_node_session(struct rpc_server *server, const char *node_id,
                                      bool *ret_here);
/* Sends a call over a session, regardless of which side opened the session. */
struct rpc_pending *wire_call(struct wire_session *session, struct nm_env *env,
                              enum rpc_method_id id, const void *req, const char *origin,
                              rpc_local_cb *cb, void *arg);
void wire_call_cancel(struct rpc_pending *pending);
/* The unsent input and output of all streaming calls of this process. */
extern struct yamux_budget wire_stream_budget;
struct rpc_stream_call *wire_stream(struct wire_session *session, struct nm_env *env,
                                    enum rpc_method_id id, const void *req,
                                    const char *origin,
                                    const struct rpc_stream_events *ev, void *arg);

/* ---- connections between servers (server_auth.c, link.c) --------------------------- */
#define LINK_ADDRESS_MAX 300

struct wire_links {
    struct rpc_server *server;
    struct rpc_links_options o;
    struct nm_list peers;   /* struct peer: servers to which messages are sent */
    struct nm_list proofs;  /* struct proof: identity checks in progress */
    struct nm_map *callers; /* address -> struct rpc_caller */
    struct nm_map *regions; /* name of another region -> struct rpc_caller */
    struct nm_map *refused; /* refused servers with the reason; each is reported once */
};
/* net_set_send_timeout() of the connections to the other servers of the region */
#define LINK_SEND_TIMEOUT_NS (10 * NM_SECOND)
void links_free(struct wire_links *links);
void links_close(struct wire_links *links);
void link_report_refused(struct rpc_server *server, const char *who, const char *reason);
/* Receives messages from another server on this connection. */
void link_serve(struct wire_session *session, struct net_conn *conn, struct nm_buf *in);

/* Connects to a server and checks its identity. `done` must take over c; if c is NULL, e
 * has the reason. */
struct server_handshake;
typedef void greet_cb(struct net_conn *conn, const struct nm_error *error, void *arg);
struct server_handshake *greet_dial(struct rpc_server *server, const char *address,
                                    const char *region, greet_cb *done, void *arg);
void greet_cancel(struct server_handshake *handshake);
void greet_accept(struct wire_session *session, struct net_conn *conn, struct nm_buf *in);
/* Like rpc_caller_dial(), for the address of one server of this region. */
struct rpc_caller *rpc_caller_new_link(struct rpc_server *server, const char *address);
/* Like rpc_caller_dial(), for the servers of another region. Each server is tried once,
 * then calls fail. The session closes if rpc_caller_set_servers() removes its server. */
struct rpc_caller *rpc_caller_new_region(struct rpc_server *server, const char *region,
                                         const nomad_strings *servers);
/* Returns the identity of the session's other side. */
struct rpc_peer wire_session_get_peer(const struct wire_session *session);

#endif
