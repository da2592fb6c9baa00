/* SPDX-License-Identifier: Apache-2.0 */
/* http: the server side of HTTP/1.1 on connections of the net module. It parses requests
 * (with llhttp, or http-parser on distributions without it), finds the route, and sends
 * whole or streamed responses.
 *
 * Behavior measured on Nomad 2.0.5 and copied: errors are text/plain with a charset, JSON
 * has no charset; Vary: Accept-Encoding is always sent; gzip or deflate is chosen by the
 * order in the request; repeated slashes and dot segments get status 307; only the first
 * letter of each part of a header name is a capital.
 *
 * All functions run on the event loop. A request is valid from the call of its handler
 * until the handler completes the response, even if the client disconnects earlier (see
 * http_on_close()). */
#ifndef NM_HTTP_H
#define NM_HTTP_H

#include "base/base.h"
#include "net/net.h"

struct http_server;
struct http_request;

struct http_options {
    size_t body_max; /* longest body in bytes; 0: NM_JSON_BODY_MAX */
    int64_t idle_ns; /* idle time after which a connection is closed; 0: 2 minutes */
    /* time limit from the first byte of a request to the end of its headers; 0: 30
     * seconds */
    int64_t head_ns;
    /* connections per server; 0: 10,000. Further clients get status 429. */
    size_t connections_max;
    /* how many of connections_max are reserved for requests that are answered immediately
     */
    size_t reserved;
    /* connections per client address; further ones get status 429; 0: no limit */
    size_t per_address_max;
    /* Returns true if the response to a request can take long, so that the request must
     * not use a reserved connection. NULL: no request waits. */
    bool (*is_blocking)(const struct http_request *request, void *arg);
    /* Called when a client was rejected because all connections are in use, at most once
     * a minute. Can be NULL. */
    void (*full)(size_t connections, void *arg);
    /* Called after each response. Can be NULL. */
    void (*done)(const char *method, const char *path, int64_t duration_ns, void *arg);
    /* Called before a long body is read, to decide whether to accept it. The headers are
     * complete, but the route is not known yet. The callback must call http_read_body()
     * or respond to the request, immediately or later. NULL: every body is read. */
    void (*admit)(struct http_request *request, void *arg);
    /* Returns true if the handler of this request reads a long body itself, with
     * http_read_piece(). Neither body_max nor `admit` apply then. Can be NULL. */
    bool (*reads_pieces)(const struct http_request *request);
    /* Called before a request is handled or admitted, and before its response is sent
     * (whole responses, and the start of streamed ones; `text` is an error message or
     * NULL). Each returns true if the request must wait until http_continue() is called.
     * Can be NULL. Protocol errors and WebSockets are not reported. */
    bool (*received)(struct http_request *request, void *arg);
    bool (*answered)(struct http_request *request, int status, const char *text,
                     void *arg);
    void *arg;
    struct net_tls *tls; /* TLS settings for TCP addresses; NULL: no encryption */
    bool ask_client;     /* accept only clients with a certificate of our CA */
    /* Headers of all responses of routes: name, value, ..., NULL. Must stay valid. */
    const char *const *headers;
};

/* Reads the body of a request for which `admit` was called. Then the request is handled.
 */
void http_read_body(struct http_request *request);
/* Returns true if http_body() is not the last piece of the body (`reads_pieces`). */
bool http_body_has_more(const struct http_request *request);
/* Replaces http_body() by the next piece, and then calls fn(arg). If the connection fails
 * first, the request is freed without any callback. */
void http_read_piece(struct http_request *request, void (*fn)(void *arg), void *arg);

/* Continues a request for which `received` or `answered` returned true. If `refusal` is
 * not NULL, the client gets status 500 with this text instead. */
void http_continue(struct http_request *request, const char *refusal);
/* Set and return a pointer that the callbacks in http_options can attach to a request. It
 * is NULL at first. */
void http_set_note(struct http_request *request, void *note);
void *http_note(const struct http_request *request);

struct http_server *http_server_new(struct net_loop *loop,
                                    const struct http_options *options);
int http_listen(struct http_server *server, const char *addr, struct nm_error *reterr);
size_t
http_connections(const struct http_server *server); /* number of open connections */
void http_set_address_limit(struct http_server *server, size_t per_address_max);
/* Listens on a unix socket that is already in the listening state; the server takes
 * ownership of fd. Clients of such a socket must send a token: http_requires_token()
 * returns true for their requests. */
struct http_unix_listener;
struct http_unix_listener *http_listen_fd(struct http_server *server, int fd);
void http_unlisten(struct http_server *server,
                   struct http_unix_listener *listener); /* open connections continue */
/* Serves a connected unix socket of a trusted process, even if the server is full or
 * drains. Takes over fd. */
void http_serve_fd(struct http_server *server, int fd);
/* Returns true if the connection of a request was given to http_serve_fd(). */
bool http_peer_is_trusted(const struct http_request *request);
bool http_requires_token(const struct http_request *request);
/* port of the first TCP listener, 0 if there is none */
int http_port(const struct http_server *server);
/* Replaces the TLS settings for new connections, for example after a certificate was
 * renewed. */
void http_set_tls(struct http_server *server, struct net_tls *tls);
/* Stops listening and closes idle connections. Requests in progress can finish. */
void http_server_drain(struct http_server *server);
/* Closes all connections. Calls fn(arg) later and then frees the server: when all
 * connections are closed, and the handlers have completed all responses. */
void http_server_close(struct http_server *server, void (*fn)(void *arg), void *arg);

/* ---- routes ------------------------------------------------------------------------ */
/* A pattern looks like "/v1/job/:id/allocations". ":name" matches one or more characters,
 * including slashes, because job IDs can contain them ("a/b" and "a%2Fb" are equal); at
 * the end of a pattern it also matches an empty text. The longest matching pattern is
 * used, regardless of the methods that it has routes for. Method NULL means any method.
 * If the pattern has no route for the method, the response is 405. A path that lacks only
 * the slash before the last parameter is redirected. */
typedef void http_handler(struct http_request *request, void *arg);
void http_route(struct http_server *server, const char *method, const char *pattern,
                http_handler *fn, void *arg);
/* Like http_route(), with data of the caller, which http_route_data() returns. */
void http_route_with(struct http_server *server, const char *method, const char *pattern,
                     http_handler *fn, void *arg, const void *data);
const void *http_route_data(const struct http_request *request);

/* ---- the request ------------------------------------------------------------------- */
const char *http_method(const struct http_request *request);
const char *
http_path(const struct http_request *request); /* path without the query, decoded */
const char *http_param(const struct http_request *request,
                       const char *name); /* parameter of the pattern */
/* the whole query, not decoded */
const char *http_query_text(const struct http_request *request);
const char *http_query(const struct http_request *request,
                       const char *name); /* query parameter, decoded; NULL: absent */
const char *http_query_at(const struct http_request *request, const char *name,
                          size_t skip); /* value number i of a repeated query parameter */
const char *http_header(const struct http_request *request,
                        const char *name); /* NULL: absent */
const void *http_body(const struct http_request *request, size_t *ret_n);
const char *http_peer(const struct http_request *request);
struct nm_arena *http_arena(struct http_request *request); /* freed with the request */
/* Charges the request's current memory to its sender (net/charge.h). Call it after the
 * body is decoded, while no other thread uses the arena. */
void http_count_memory(struct http_request *request);
/* Adds the memory of the objects from which a thread will generate the response. */
void http_count_answer(struct http_request *request, size_t bytes);

/* ---- the response ------------------------------------------------------------------ */
/* Sets a header of the response; replaces one with the same name. */
void http_set_header(struct http_request *request, const char *name, const char *value);
/* Omits the headers that all responses of routes have (options.headers). */
void http_omit_headers(struct http_request *request);
/* Sends the whole response. type NULL: no Content-Type. JSON is indented if the query has
 * ?pretty. */
void http_reply(struct http_request *request, int status, const char *type,
                const void *data, size_t size);
/* Sends a JSON response with status 200 whose body takes long to generate. put(out, arg)
 * generates the body on a worker thread, from data that no thread changes. over(arg) is
 * called once, on the event loop, when the data is no longer read. */
void http_reply_async(struct http_request *request,
                      void (*put)(struct nm_buf *out, void *arg), void (*over)(void *arg),
                      void *arg);
/* Like http_reply_async(), for a response that several requests can get at about the same
 * time. The body is generated once for each key; the key must identify everything on
 * which the body depends. `arg` keeps the data alive until over(arg). brief: the body is
 * short and is generated immediately, on the event loop. The content type `type` must be
 * valid until over(arg), too. */
void http_reply_shared(struct http_request *request, const char *key, const char *type,
                       bool brief, void (*put)(struct nm_buf *out, void *arg),
                       void (*over)(void *arg), void *arg);
/* Sends a response with status 200 whose body is already compressed with gzip. Clients
 * that do not accept gzip get the decompressed body of plain_n bytes. */
void http_reply_gzip(struct http_request *request, const char *type, const void *data,
                     size_t size, size_t plain_n);
/* Sends an error message as text/plain. */
void http_reply_text(struct http_request *request, int status, const char *text);
/* Replies with status 200 and the text of a failure, as some routes of Nomad do. The
 * callback `answered` receives `status`. */
void http_reply_failure_as_ok(struct http_request *request, int status, const char *text);
/* Returns nm_buf_limit.total_bytes_max for the answer. http_reply_async() and
 * http_reply_shared() apply it themselves. */
size_t http_get_answer_limit(const struct http_request *request);
void http_reply_error(struct http_request *request, const struct nm_error *error);
/* Redirects to a path with status 307. The query is kept. */
void http_redirect(struct http_request *request, const char *to);
/* Starts a streamed response (chunked). http_write() returns the number of bytes that are
 * not sent yet; if this number exceeds NET_HIGH, stop writing until the drain callback is
 * called. */
void http_begin(struct http_request *request, int status, const char *type);
/* Like http_begin(), but without chunks: closing the connection marks the end of the
 * response. */
void http_begin_close(struct http_request *request, int status, const char *type);
size_t http_write(struct http_request *request, const void *data, size_t size);
void http_end(struct http_request *request);
/* Ends a streamed response without its last chunk, so that the client sees an error. */
void http_abort(struct http_request *request);
void http_on_drain(struct http_request *request, void (*fn)(void *arg), void *arg);
/* Sets a callback for a client that disconnects before the response is complete. fn(arg)
 * is called once. The handler must still complete the response, which is then discarded.
 */
void http_on_close(struct http_request *request, void (*fn)(void *arg), void *arg);

/* ---- websockets -------------------------------------------------------------------- */
/* http_upgrade() accepts a request for a websocket with status 101. The request is freed,
 * but its arena exists as long as the socket. closed() is the last callback and is called
 * exactly once, whichever side closed the socket. `code` is the close code of the client,
 * or 1006 if the connection was lost. */
struct http_socket;
struct http_socket_ops {
    void (*message)(struct http_socket *socket, const void *data, size_t size, void *arg);
    /* called when the backlog of unsent bytes has shrunk; can be NULL */
    void (*drain)(struct http_socket *socket, void *arg);
    void (*closed)(int code, void *arg);
};
bool http_is_websocket(const struct http_request *request);
struct http_socket *http_upgrade(struct http_request *request,
                                 const struct http_socket_ops *ops, void *arg);
/* returns the number of bytes that are not sent yet */
size_t http_socket_text(struct http_socket *socket, const void *data, size_t size);
/* Stops or resumes reading. Messages that were already read are still delivered. */
void http_socket_pause(struct http_socket *socket, bool pause);
/* Sends a frame that the client ignores. A paused socket detects only in this way that
 * its client has disconnected. */
void http_socket_probe(struct http_socket *socket);
/* Sends a close frame (code 0: none) and closes the connection after it is sent. Then
 * closed() is called. */
void http_socket_close(struct http_socket *socket, int code, const char *reason);

#endif
