/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the structs of the HTTP server, its connections and requests, and the
 * functions that the files of the http module share. */
#ifndef HTTP_INTERNAL_H
#define HTTP_INTERNAL_H

#ifdef NM_LLHTTP
#include <llhttp.h>
typedef llhttp_t parser_t;
#else
#include <http_parser.h>
typedef http_parser parser_t;
#endif

#include "base/env.h"
#include "http/http.h"

/* The first 8 bytes of a route's pattern, and a mask that selects the bytes before the
 * first parameter. One comparison rules out most routes, without reading them. */
struct route_head {
    uint64_t head, mask;
    const struct http_route *route;
};

struct http_route {
    struct http_route *next;
    const char *method;
    char *pattern;
    /* number of characters outside of parameters; the route with the most is used */
    size_t literal;
    http_handler *fn;
    void *arg;
    const void *data;
};

struct http_server {
    struct net_loop *loop;
    struct nm_env *env;
    struct http_options o;
    struct net_listener *listeners[4];
    size_t listeners_n, connections;
    struct net_limit *limit;
    double refusals;    /* number of rejections that can still be explained
                           (connection_limit.c) */
    int64_t refused_ns; /* time of the last rejection, monotonic */
    int64_t full_ns;    /* time when options.full was last called, monotonic; 0: never */
    struct http_route *routes;
    struct route_head *heads; /* one for each route, in the same order */
    size_t heads_n;
    struct nm_list conns, unix_listeners;
    size_t writing; /* number of texts that worker threads are writing */
    /* number of reasons to keep a closed server: requests that wait for http_continue(),
     * and incomplete requests whose connection is gone */
    size_t held;
    struct nm_list to_write; /* texts that wait for a worker thread (async_reply.c) */
    struct nm_map *texts; /* texts that several requests share, by key (async_reply.c) */
    bool draining, closing;
    void (*closed)(void *arg);
    void *closed_arg;
};

struct http_header {
    const char *name, *value;
};

struct http_request {
    struct http_conn *conn; /* NULL: the client is gone */
    struct nm_list reader;  /* item in text.readers (async_reply.c) */
    struct http_server *server;
    struct nm_arena *arena;
    const char *method, *path, *query;
    struct http_header *headers;
    size_t headers_n;
    struct http_header *parameters; /* the query, with decoded values */
    size_t parameters_n;
    struct nm_buf body;
    struct net_charge charge; /* set while the request outlives its connection */
    size_t answer_bytes;      /* from http_count_answer() */
    const struct http_route *route;
    const char *params[8][2];
    size_t params_n;
    struct http_header answer[24];
    size_t answer_n;
    bool keep_alive, head, streaming, chunked, complete;
    int64_t began;     /* start time, monotonic */
    bool omit_headers; /* omit options.headers */
    bool admitted;     /* options.admit has accepted a long body */
    bool in_pieces;    /* the result of options.reads_pieces */
    bool body_unread;  /* the response is sent before the body was read */
    /* HTTP/1.0: no chunks, no status 100, and the connection closes unless the client
     * asks otherwise */
    bool is_http10;
    void *note;           /* http_set_note() */
    bool body_is_message; /* http_reply_text(): the body contains no data */
    int failure_status;   /* http_reply_failure_as_ok(), or 0 */
    /* what waits for http_continue() (hold.c) */
    enum { HELD_NOTHING, HELD_REQUEST, HELD_RESPONSE } held;
    struct nm_buf kept; /* buffered bytes of a held response */
    bool discards;      /* the rest of a streamed response is not sent */
    void (*on_piece)(void *arg);
    void *piece_arg;
    void (*on_drain)(void *arg);
    void *drain_arg;
    void (*on_close)(void *arg);
    void *close_arg;
};

struct http_unix_listener {
    struct nm_list item; /* item in server->unix_listeners */
    struct http_server *server;
    struct net_listener *listener; /* NULL: the server accepts no more connections */
};

struct http_conn {
    struct nm_list item;
    struct http_server *server;
    struct net_conn *net;
    parser_t parser;
    struct nm_timer idle;
    struct net_charge charge; /* the sum of the next three members */
    size_t request_bytes;     /* memory of the open request */
    size_t input_bytes;       /* input that waits behind the request */
    size_t message_bytes;     /* memory of an incomplete websocket message */
    /* the request that is being read */
    struct http_request *reading;
    enum {
        PART_HEAD,
        PART_LENGTH,
        PART_SIZE,
        PART_DATA,
        PART_END,
        PART_TRAILER,
        PART_WHOLE
    } part;
    uint64_t body_remaining; /* remaining bytes of the body or of the chunk */
    struct nm_buf url, field, value;
    size_t head_bytes;
    bool in_value;
    int error_status;       /* status of the error response; 0: 400 */
    const char *error_text; /* explanation for the error response, or NULL */
    uint64_t moved;         /* net_bytes_moved() when the idle timer was set */
    bool head_timed;        /* the timer limits the time for the headers */
    bool asking;            /* options.admit or the handler must allow more reading */
    bool is_trusted;        /* given to http_serve_fd() */
    bool requires_token;    /* accepted by http_listen_fd(): requests must have a token */
    bool uses_reserved;     /* uses a reserved connection (connection_limit.c) */
    bool ending; /* closes after the current response; further input is ignored */
    /* The request that is being answered. No other request is read until it is complete.
     */
    struct http_request *current;
    /* the websocket that the connection was upgraded to, or NULL */
    struct http_socket *socket;
};

/* ---- parse.c ----------------------------------------------------------------------- */
void parse_start(struct http_conn *conn); /* prepares for the next request */
/* Parses bytes and returns how many it has read. Sets conn->current when a request is
 * complete. Returns -1 if the request is invalid; conn->error_status and conn->error_text
 * describe the error.
 */
ssize_t request_parse(struct http_conn *conn, const void *data, size_t size);
void parse_continue(
    struct http_conn *conn); /* sends "100 Continue" if the client waits for it */
int parse_refuse(struct http_conn *conn, int status, const char *reason);
/* ---- server.c ---------------------------------------------------------------------- */
void conn_finish_request(
    struct http_request *request); /* called when the response is complete */
/* frees a closing server after its last connection */
void server_free_if_closed(struct http_server *server);
/* ---- route.c ----------------------------------------------------------------------- */
bool http_dispatch(
    struct http_request *request); /* false: a redirect or an error was sent */
bool http_escapes_ok(const char *text, size_t length);
char *http_decode(struct nm_arena *arena, const char *text, size_t length, bool plus);
/* ---- websocket.c ------------------------------------------------------------------- */
void socket_data(struct http_socket *socket, struct nm_buf *in);
void socket_drain(struct http_socket *socket);
void socket_gone(struct http_socket *socket);
/* ---- connection_limit.c ------------------------------------------------------------ */
enum refusal { REFUSAL_ADDRESS, REFUSAL_FULL };
void refusal_init(struct http_server *server);
/* Returns true if only reserved connections are left. */
bool refusal_is_crowded(const struct http_server *server);
/* Responds to a new connection with status 429 and closes it. */
void refusal_send(struct http_server *server, struct net_conn *net, enum refusal why);
/* Responds to the current request with status 429 if it would occupy a reserved
 * connection for long, and returns true. Returns false if the request can be handled. */
bool refusal_answer(struct http_conn *conn);
/* ---- hold.c ------------------------------------------------------------------------ */
/* calls options.received, then handles the request */
void request_start(struct http_request *request);
/* Calls options.answered for a response that is about to be sent. `data`: text of an
 * error, of `size` bytes. */
void response_report(struct http_request *request, int status, const void *data,
                     size_t size);
/* Sends bytes of the response, or buffers them while the response is held. Returns the
 * backlog in bytes. */
size_t response_write(struct http_request *request, const void *data, size_t size);
/* Completes the request. If the response is held, http_continue() completes the request
 * later. */
void response_end(struct http_request *request);
/* ---- response.c -------------------------------------------------------------------- */
void request_free(struct http_request *request);
/* Returns "gzip" or "deflate" if the client prefers it, else NULL. */
const char *answer_encoding(const struct http_request *request);
bool answer_compress(struct nm_buf *out, const char *how, const void *data, size_t size);
bool answer_wants_pretty(const struct http_request *request);
void answer_pretty(const void *data, size_t size, struct nm_buf *out);
/* Sends the whole response and ends the request. how: encoding of the body, or NULL. */
void answer_send(struct http_request *request, int status, const char *type,
                 const void *data, size_t size, const char *how);
/* ---- async_reply.c ----------------------------------------------------------------- */
void texts_init(struct http_server *server);
void texts_free(struct http_server *server); /* no worker thread may be writing a text */

#endif
