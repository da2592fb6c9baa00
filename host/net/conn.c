/* SPDX-License-Identifier: Apache-2.0 */
/* Stream connections and listeners on TCP and unix sockets.
 *
 *   accept -> net_start -> data* -> net_finish / net_close / peer closes -> closed (once)
 *
 * [I1] closed() is the last callback. It runs in a loop iteration of its own (libuv's
 *      close callback).
 * [I2] `queued` counts the bytes that libuv has not written yet.
 * [I3] A connection owns memory only for unprocessed input: the loop lends it a buffer
 *      for reading and gets it back in the same iteration.
 * [I4] After net_finish(), input is neither delivered nor stored.
 * [I5] The peer of an accepted connection can be anybody, so these limits apply to every
 *      protocol: reading stops while the unsent output needs OUTPUT_MAX bytes of memory,
 *      unprocessed input is limited to INPUT_MAX, and after net_finish() the peer must
 *      keep reading. The side that has dialed does not stop reading for this reason, so
 *      the two sides cannot wait for each other.
 * [I6] The peer is named "unix" only if the socket is not a TCP socket. A TCP connection
 *      whose peer is unknown never reaches its owner.
 * [I7] If the unsent bytes of all accepted connections exceed net_get_buffer_limit(),
 *      the address with the most loses connections. The largest backlog does not count,
 *      so that a single answer can have any length. */
#include "net/internal.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/logging/log.h"
#include "net/task_socket.h"

#define READ_CHUNK 65535u /* with a terminator: a buffer of 64 KiB */
#define KEEPALIVE_S 30 /* seconds without data before TCP checks that the peer exists */
#define HEAR_OUT (5 * NM_SECOND) /* see net_finish_discard() */
#define OUTPUT_MAX (8u << 20)
/* An address keeps this much in any case: one change can answer thousands of nodes. */
#define UNSENT_ADDRESS_MIN (16u << 20)
#define UNSENT_CHECK_BYTES (16u << 20) /* growth after which the total is checked */
#define INPUT_MAX (96u << 20)          /* above the longest message of any protocol */
/* A finished connection must send PROGRESS_MIN_BYTES in each PROGRESS_INTERVAL_NS. */
#define PROGRESS_INTERVAL_NS (2 * NM_MINUTE)
#define PROGRESS_MIN_BYTES 1024
#define LONG_PAUSE_NS (24 * 60 * NM_MINUTE) /* after net_allow_long_pause() */
/* The socket of a task checks this often whether it can accept again: no event reports a
 * free descriptor or the end of a relay. */
#define ACCEPT_RETRY_NS (10 * NM_MILLISECOND)
/* At its limit, the socket retries before it starts to refuse: a new connection can
 * arrive before a relay has reported that the task closed an earlier one. */
#define ACCEPT_RETRIES_MAX 50

struct net_conn {
    union stream u;
    const struct net_conn_ops *ops;
    void *arg;
    struct nm_buf in;
    struct nm_list limited; /* in loop->limited_outputs */
    size_t held;            /* from net_set_held_output() */
    size_t queued;
    size_t write_count; /* number of pending writes, which contain the queued bytes */
    int err;
    struct conn_tls *tls; /* NULL: not encrypted */
    struct nm_timer redeliver_timer;
    uint64_t moved;             /* bytes received plus bytes passed to libuv */
    uint64_t yielded_iteration; /* loop->iteration at the last net_yield() */
    struct nm_timer progress_timer;
    size_t unsent_at_check; /* bytes that were unsent when progress_timer was started */
    bool started, closing, finishing, above_high, reading;
    bool accepted;   /* a listener has created the connection ([I5]) */
    bool paused;     /* the owner has stopped reading: net_pause() */
    bool discarding; /* input is discarded: net_finish_discard() */
    bool may_pause;  /* net_allow_long_pause() was called */
    bool throttled;  /* net_throttle() was called */
    char peer[64];
    struct net_listener *counted_by; /* the listener that limits it, or NULL */
};

struct net_listener {
    union stream u;
    void (*accept)(struct net_conn *conn, void *arg);
    void *arg;
    int port;
    bool is_closed; /* it is freed with its last connection */

    /* Only for net_listen_fd(), which polls: libuv would close sockets on the loop. */
    struct net_task_share *share;
    size_t connection_count;
    int fd;
    int accepted_fd; /* a connection that has no relay yet, or -1 */
    int retry_count; /* since the last admitted connection */
    struct nm_timer retry_timer;
};

struct conn_write {
    uv_write_t req;
    struct net_conn *conn;
    size_t n;
    uint8_t p[];
};

static void listener_free_if_unused(struct net_listener *listener)
{
    if (listener->is_closed && !listener->connection_count)
        free(listener);
}

static void conn_on_closed(uv_handle_t *h)
{
    struct net_conn *conn = (struct net_conn *)h;

    if (conn->ops)
        conn->ops->closed(conn, conn->err, conn->arg);
    if (conn->counted_by) {
        ((struct net_loop *)h->loop->data)->task_connection_count--;
        conn->counted_by->connection_count--;
        listener_free_if_unused(conn->counted_by);
    }
    tls_done(conn->tls);
    nm_buf_done(&conn->in);
    free(conn);
}

static struct nm_env *conn_get_env(struct net_conn *conn)
{
    return net_loop_env(conn->u.h.loop->data);
}

void net_close(struct net_conn *conn)
{
    nm_assert_loop();
    if (conn->closing)
        return;
    conn->closing = true;
    nm_list_del(&conn->limited);
    env_timer_cancel(conn_get_env(conn), &conn->redeliver_timer);
    env_timer_cancel(conn_get_env(conn), &conn->progress_timer);
    uv_close(&conn->u.h, conn_on_closed);
}

static void conn_fail(struct net_conn *conn, int error)
{
    conn->err = error;
    net_close(conn);
}

/* ---- the common limit for output ([I7]) -------------------------------------------- */
struct address_output {
    size_t bytes;
    struct net_conn *largest;
};

static size_t conn_count_unsent(const struct net_conn *conn)
{
    return conn ? conn->queued + conn->held : 0;
}

/* Returns the output of the address that has the most, without the connection `spared`.
 */
static struct address_output output_find_heaviest(struct net_loop *loop,
                                                  const struct net_conn *spared)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *addresses = nm_map_new();
    struct address_output heaviest = { 0 };

    NM_LIST_EACH (item, &loop->limited_outputs) {
        struct net_conn *conn = NM_CONTAINER(item, struct net_conn, limited);
        const char *port = strrchr(conn->peer, ':'), *address;
        struct address_output *output;

        if (conn == spared || !conn_count_unsent(conn))
            continue;
        address =
            nm_arena_strn(arena, conn->peer, port ? (size_t)(port - conn->peer) : 0);
        output = nm_map_get(addresses, address);
        if (!output) {
            output = NM_GET(arena, struct address_output);
            nm_map_put(addresses, address, output);
        }
        output->bytes += conn_count_unsent(conn);
        if (conn_count_unsent(conn) > conn_count_unsent(output->largest))
            output->largest = conn;
        if (output->bytes > heaviest.bytes)
            heaviest = *output;
    }
    return heaviest;
}

static void output_enforce_limit(struct net_loop *loop)
{
    const struct net_conn *largest = NULL;
    size_t total = 0;

    NM_LIST_EACH (item, &loop->limited_outputs) {
        const struct net_conn *conn = NM_CONTAINER(item, struct net_conn, limited);

        total += conn_count_unsent(conn);
        if (conn_count_unsent(conn) > conn_count_unsent(largest))
            largest = conn;
    }
    while (total - conn_count_unsent(largest) > net_get_buffer_limit(loop)) {
        struct address_output heaviest = output_find_heaviest(loop, largest);

        if (heaviest.bytes <= UNSENT_ADDRESS_MIN)
            return;
        log_warn("net", "closing a connection: too many answers are unread", "peer",
                 heaviest.largest->peer, NULL);
        total -= conn_count_unsent(heaviest.largest);
        conn_fail(heaviest.largest, -ENOBUFS);
    }
}

bool net_output_has_room(const struct net_conn *conn, size_t bytes)
{
    struct net_loop *loop = conn->u.h.loop->data;

    if (conn_count_unsent(conn) + bytes <= UNSENT_ADDRESS_MIN)
        return true;
    bytes = 0;
    NM_LIST_EACH (item, &loop->limited_outputs)
        bytes += conn_count_unsent(NM_CONTAINER(item, struct net_conn, limited));
    return bytes <= net_get_buffer_limit(loop) / 2;
}

static void conn_on_output_grown(struct net_conn *conn, size_t bytes)
{
    struct net_loop *loop = conn->u.h.loop->data;

    if (!conn->limited.next)
        return;
    loop->unchecked_output_bytes += bytes;
    if (loop->unchecked_output_bytes < UNSENT_CHECK_BYTES)
        return;
    loop->unchecked_output_bytes = 0;
    output_enforce_limit(loop);
}

void net_set_held_output(struct net_conn *conn, size_t bytes)
{
    size_t before = conn->held;

    conn->held = bytes;
    if (bytes > before)
        conn_on_output_grown(conn, bytes - before);
}

void net_exempt_output(struct net_conn *conn)
{
    nm_list_del(&conn->limited);
}

/* ---- reading and writing ----------------------------------------------------------- */
/* Shared buffer for encrypted input, which is decrypted before the next read. */
static char cipher[READ_CHUNK];

/* Takes the loop's buffer for reading ([I3]). */
static void conn_borrow_buffer(struct net_conn *conn)
{
    struct net_loop *loop = conn->u.h.loop->data;

    if (!conn->in.p) {
        conn->in = loop->spare;
        loop->spare = (struct nm_buf){ 0 };
    }
    nm_buf_reserve(&conn->in, READ_CHUNK);
}

static void conn_return_buffer(struct net_conn *conn)
{
    struct net_loop *loop = conn->u.h.loop->data;
    struct nm_buf rest = { 0 };

    if (conn->in.n > conn->in.cap / 4)
        return; /* Copying the unprocessed input would cost more than the unused space. */
    nm_buf_put(&rest, conn->in.p, conn->in.n);
    nm_buf_clear(&conn->in);
    if (!loop->spare.p && conn->in.cap <= READ_CHUNK + 1)
        loop->spare = conn->in;
    else
        nm_buf_done(&conn->in);
    conn->in = rest;
}

static void conn_on_alloc(uv_handle_t *h, size_t hint, uv_buf_t *ret)
{
    struct net_conn *conn = (struct net_conn *)h;
    const struct net_loop *loop = h->loop->data;

    (void)hint;
    /* Without a buffer, libuv serves the next connection and keeps polling this one. */
    if (conn->yielded_iteration == loop->iteration) {
        *ret = uv_buf_init(NULL, 0);
        return;
    }
    if (conn->tls || conn->discarding) {
        *ret = uv_buf_init(cipher, sizeof cipher);
        return;
    }
    conn_borrow_buffer(conn);
    *ret = uv_buf_init((char *)conn->in.p + conn->in.n, READ_CHUNK);
}

/* Passes the input to the owner, and limits the input that remains ([I4], [I5]). */
static void conn_deliver(struct net_conn *conn)
{
    if (!conn->finishing)
        conn->ops->data(conn, &conn->in, conn->arg);
    if (conn->finishing)
        nm_buf_clear(&conn->in);
    else if (conn->accepted && conn->in.n > INPUT_MAX)
        conn_fail(conn, -EMSGSIZE);
}

static void conn_deliver_tls(struct net_conn *conn, const void *data, size_t size)
{
    size_t had = conn->in.n;
    int r;

    conn_borrow_buffer(conn);
    r = tls_input(conn, conn->tls, data, size, &conn->in);
    if (conn->in.n > had && !conn->closing)
        conn_deliver(conn);
    if (r && !conn->closing) {
        conn->err = r < 0 ? r : 0;
        net_close(conn);
    }
}

static void conn_on_read(uv_stream_t *s, ssize_t n, const uv_buf_t *buf)
{
    struct net_conn *conn = (struct net_conn *)s;

    if (n == UV_ENOBUFS && !buf->len)
        return; /* net_yield() */
    if (n < 0) {
        conn->err = n == UV_EOF ? 0 : (int)n;
        net_close(conn);
    } else if (n > 0 && !conn->discarding) {
        conn->moved += (uint64_t)n;
        if (conn->tls) {
            conn_deliver_tls(conn, buf->base, (size_t)n);
        } else {
            conn->in.n += (size_t)n;
            conn_deliver(conn);
        }
    }
    conn_return_buffer(conn);
}

static void conn_on_redeliver(void *arg)
{
    struct net_conn *conn = arg;

    if (conn->tls)
        conn_deliver_tls(conn, NULL, 0);
    if (conn->in.n && !conn->closing && !conn->discarding)
        conn_deliver(conn);
    conn_return_buffer(conn);
}

void net_redeliver(struct net_conn *conn)
{
    if (!conn->closing && conn->in.n)
        env_timer(conn_get_env(conn), &conn->redeliver_timer, 0, conn_on_redeliver, conn);
}

/* Starts or stops reading, as the owner and the unsent output require ([I5]). */
static void conn_update_reading(struct net_conn *conn)
{
    size_t output_size = net_backlog_memory(conn);
    /* A finished connection answers no input, and its peer may write before it reads. */
    bool is_congested = conn->accepted && !conn->finishing && output_size >= OUTPUT_MAX;
    bool reading = conn->started && !conn->paused && !is_congested;

    if (conn->closing || conn->reading == reading)
        return;
    conn->reading = reading;
    if (reading)
        uv_read_start(&conn->u.s, conn_on_alloc, conn_on_read);
    else
        uv_read_stop(&conn->u.s);
}

void net_start(struct net_conn *conn, const struct net_conn_ops *ops, void *arg)
{
    assert(!conn->started);
    conn->started = true;
    conn->ops = ops;
    conn->arg = arg;
    conn_update_reading(conn);
}

void net_set_ops(struct net_conn *conn, const struct net_conn_ops *ops, void *arg)
{
    if (!conn->started) {
        net_start(conn, ops, arg);
        return;
    }
    conn->ops = ops;
    conn->arg = arg;
}

void net_pause(struct net_conn *conn, bool pause)
{
    conn->paused = pause;
    conn_update_reading(conn);
}

void net_yield(struct net_conn *conn)
{
    const struct net_loop *loop = conn->u.h.loop->data;

    conn->yielded_iteration = loop->iteration;
}

void net_throttle(struct net_conn *conn, bool pause)
{
    conn->throttled = true;
    net_pause(conn, pause);
}

uint64_t net_bytes_moved(const struct net_conn *conn)
{
    return conn->moved - uv_stream_get_write_queue_size(&conn->u.s);
}

void net_set_send_timeout(struct net_conn *conn, int64_t timeout_ns)
{
    unsigned timeout_ms = (unsigned)(timeout_ns / NM_MILLISECOND);
    uv_os_fd_t fd;

    if (uv_fileno(&conn->u.h, &fd) == 0)
        (void)setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout_ms,
                         sizeof timeout_ms);
}

static void conn_on_discard_timeout(void *arg)
{
    net_close(arg);
}

static void conn_on_shutdown(uv_shutdown_t *req, int status)
{
    (void)status; /* the peer or the timeout closes the connection */
    free(req);
}

/* Closes the connection after everything was written. */
static void conn_close_written(struct net_conn *conn)
{
    uv_shutdown_t *end;

    if (!conn->discarding) {
        net_close(conn);
        return;
    }
    end = nm_alloc(sizeof *end);
    if (uv_shutdown(end, &conn->u.s, conn_on_shutdown) < 0) {
        free(end);
        net_close(conn);
    }
}

void net_finish_discard(struct net_conn *conn)
{
    if (conn->closing || conn->discarding)
        return;
    conn->discarding = true;
    nm_buf_clear(&conn->in);
    env_timer(conn_get_env(conn), &conn->redeliver_timer, HEAR_OUT,
              conn_on_discard_timeout, conn);
    net_pause(conn, false);
    net_finish(conn);
}

static void conn_on_written(uv_write_t *req, int status)
{
    struct conn_write *write = NM_CONTAINER(req, struct conn_write, req);
    struct net_conn *conn = write->conn;

    conn->queued -= write->n;
    conn->write_count--;
    free(write);
    if (conn->closing)
        return;
    conn_update_reading(conn);
    if (status < 0) {
        conn_fail(conn, status);
    } else if (conn->finishing && !conn->queued) {
        conn_close_written(conn);
    } else if (conn->above_high && net_backlog_memory(conn) < NET_LOW) {
        conn->above_high = false;
        if (conn->ops && conn->ops->drain)
            conn->ops->drain(conn, conn->arg);
    }
}

size_t net_write(struct net_conn *conn, const void *data, size_t size)
{
    nm_assert_loop();
    if (conn->closing || !size)
        return conn->queued;
    if (!conn->tls) {
        conn_write_raw(conn, data, size);
    } else if (tls_output(conn, conn->tls, data, size) < 0) {
        conn_fail(conn, -EPROTO);
    }
    return conn->queued;
}

void conn_write_raw(struct net_conn *conn, const void *data, size_t size)
{
    uv_buf_t direct =
        uv_buf_init((char *)(uintptr_t)data, (unsigned)NM_MIN(size, INT_MAX));
    struct conn_write *write;
    uv_buf_t b;
    int done = 0;

    if (conn->closing || !size)
        return;
    conn->moved += size;
    if (!conn->queued) { /* Most responses are sent at once, without a copy. */
        done = uv_try_write(&conn->u.s, &direct, 1);
        if (done < 0)
            done = 0;
        if ((size_t)done == size)
            return;
    }
    size -= (size_t)done;
    write = nm_realloc(NULL, sizeof *write + size, 1);
    *write = (struct conn_write){ .conn = conn, .n = size };
    memcpy(write->p, (const char *)data + done, size);
    b = uv_buf_init((char *)write->p, (unsigned)size);
    if (uv_write(&write->req, &conn->u.s, &b, 1, conn_on_written) < 0) {
        free(write);
        net_close(conn);
        return;
    }
    conn->queued += size;
    conn->write_count++;
    conn->above_high = conn->above_high || net_backlog_memory(conn) >= NET_HIGH;
    conn_update_reading(conn);
    conn_on_output_grown(conn, size);
}

struct conn_tls *conn_tls(const struct net_conn *conn)
{
    return conn->tls;
}

void conn_set_tls(struct net_conn *conn, struct conn_tls *tls)
{
    assert(!conn->tls);
    conn->tls = tls;
}

void conn_reread_as_tls(struct net_conn *conn, struct conn_tls *tls)
{
    if (!conn->in.n)
        return;
    tls_push_input(tls, conn->in.p, conn->in.n);
    nm_buf_clear(&conn->in);
    env_timer(conn_get_env(conn), &conn->redeliver_timer, 0, conn_on_redeliver, conn);
}

size_t net_backlog(const struct net_conn *conn)
{
    return conn->queued;
}

size_t net_backlog_memory(const struct net_conn *conn)
{
    return conn->queued + conn->write_count * sizeof(struct conn_write);
}

void net_request_drain(struct net_conn *conn)
{
    conn->above_high = conn->queued > 0;
}

static void conn_check_progress(void *arg);

static void conn_schedule_progress_check(struct net_conn *conn)
{
    conn->unsent_at_check = uv_stream_get_write_queue_size(&conn->u.s);
    env_timer(conn_get_env(conn), &conn->progress_timer,
              conn->may_pause ? LONG_PAUSE_NS : PROGRESS_INTERVAL_NS, conn_check_progress,
              conn);
}

void net_allow_long_pause(struct net_conn *conn)
{
    conn->may_pause = true;
}

/* Closes a finished connection whose peer does not read. Input is not progress. */
static void conn_check_progress(void *arg)
{
    struct net_conn *conn = arg;

    if (uv_stream_get_write_queue_size(&conn->u.s) + PROGRESS_MIN_BYTES >
        conn->unsent_at_check)
        conn_fail(conn, -ETIMEDOUT);
    else
        conn_schedule_progress_check(conn);
}

void net_finish(struct net_conn *conn)
{
    if (conn->tls && !conn->finishing && !tls_has_pending(conn->tls))
        tls_finish(conn, conn->tls);
    if (conn->accepted && !conn->finishing && !conn->closing)
        conn_schedule_progress_check(conn);
    if (conn->throttled) {
        conn->discarding = true;
        conn->paused = false;
    }
    conn->finishing = true;
    conn_update_reading(conn);
    if (!conn->queued && !(conn->tls && tls_has_pending(conn->tls)))
        conn_close_written(conn);
}

const char *net_peer(const struct net_conn *conn)
{
    return conn->peer;
}

/* ---- listeners --------------------------------------------------------------------- */
static int conn_set_peer_name(struct net_conn *conn)
{
    struct sockaddr_storage storage;
    int n = sizeof storage, r;
    char ip[48] = "";

    if (conn->u.h.type != UV_TCP) {
        strcpy(conn->peer, "unix");
        return 0;
    }
    r = uv_tcp_getpeername(&conn->u.tcp, (struct sockaddr *)&storage, &n);
    if (r < 0)
        return r; /* [I6] The input that arrived before a reset is still readable. */
    if (storage.ss_family == AF_INET6) {
        uv_ip6_name((struct sockaddr_in6 *)&storage, ip, sizeof ip);
        snprintf(conn->peer, sizeof conn->peer, "[%s]:%d", ip,
                 ntohs(((struct sockaddr_in6 *)&storage)->sin6_port));
    } else {
        uv_ip4_name((struct sockaddr_in *)&storage, ip, sizeof ip);
        snprintf(conn->peer, sizeof conn->peer, "%s:%d", ip,
                 ntohs(((struct sockaddr_in *)&storage)->sin_port));
    }
    return 0;
}

struct net_conn *conn_new(struct net_loop *loop, bool tcp)
{
    struct net_conn *conn = nm_alloc(sizeof *conn);

    if (tcp)
        uv_tcp_init(&loop->uv, &conn->u.tcp);
    else
        uv_pipe_init(&loop->uv, &conn->u.pipe, 0);
    return conn;
}

union stream *conn_stream(struct net_conn *conn)
{
    return &conn->u;
}

int conn_on_connected(struct net_conn *conn)
{
    if (conn->u.h.type == UV_TCP) {
        uv_tcp_nodelay(&conn->u.tcp, 1);
        uv_tcp_keepalive(&conn->u.tcp, 1, KEEPALIVE_S);
    }
    return conn_set_peer_name(conn);
}

static void listener_deliver(struct net_listener *listener, struct net_conn *conn)
{
    struct net_loop *loop = listener->u.h.loop->data;

    conn->accepted = true;
    nm_list_add(&loop->limited_outputs, &conn->limited);
    listener->accept(conn, listener->arg);
}

static void listener_on_connection(uv_stream_t *s, int status)
{
    struct net_listener *li = (struct net_listener *)s;
    struct net_loop *loop = s->loop->data;
    struct net_conn *conn;

    if (status < 0)
        return; /* out of descriptors: libuv tries again */
    conn = conn_new(loop, li->u.h.type == UV_TCP);
    if (uv_accept(s, &conn->u.s) < 0 || conn_on_connected(conn) < 0)
        net_close(conn);
    else
        listener_deliver(li, conn);
}

static void listener_on_closed(uv_handle_t *h)
{
    struct net_listener *listener = (struct net_listener *)h;

    listener->is_closed = true; /* libuv has deleted the file of a unix socket */
    listener_free_if_unused(listener);
}

void net_listener_free(struct net_listener *li)
{
    if (!li || uv_is_closing(&li->u.h))
        return;
    uv_close(&li->u.h, listener_on_closed);
    if (li->share) {
        env_timer_cancel(net_loop_env(li->u.h.loop->data), &li->retry_timer);
        net_task_close(li->accepted_fd);
        net_task_close(li->fd);
        net_task_share_free(li->share);
    }
}

int net_listener_port(const struct net_listener *li)
{
    return li->port;
}

static int listener_parse_tcp(const char *addr, struct sockaddr_storage *ret)
{
    char host[64], *end;
    const char *colon = strrchr(addr, ':');
    size_t n;
    int64_t port;

    if (!colon || nm_parse_i64(colon + 1, &port) < 0 || port < 0 || port > 65535)
        return -EINVAL;
    n = (size_t)(colon - addr);
    if (n >= sizeof host)
        return -EINVAL;
    memcpy(host, addr, n);
    host[n] = '\0';
    if (host[0] == '[' && (end = strchr(host, ']'))) {
        *end = '\0';
        return uv_ip6_addr(host + 1, (int)port, (struct sockaddr_in6 *)ret);
    }
    return uv_ip4_addr(host, (int)port, (struct sockaddr_in *)ret);
}

static int listener_bind_tcp(struct net_loop *loop, struct net_listener *li,
                             const char *addr)
{
    struct sockaddr_storage storage = { 0 };
    int r = listener_parse_tcp(addr, &storage), n = sizeof storage;

    uv_tcp_init(&loop->uv, &li->u.tcp);
    if (r < 0)
        return r;
    r = uv_tcp_bind(&li->u.tcp, (struct sockaddr *)&storage, 0);
    if (r == 0)
        r = uv_listen(&li->u.s, 1024, listener_on_connection);
    if (r == 0 && uv_tcp_getsockname(&li->u.tcp, (struct sockaddr *)&storage, &n) == 0)
        li->port = storage.ss_family == AF_INET6
                       ? ntohs(((struct sockaddr_in6 *)&storage)->sin6_port)
                       : ntohs(((struct sockaddr_in *)&storage)->sin_port);
    return r;
}

/* Deletes a socket that a terminated process has left behind. Such a socket is recognized
 * because it refuses connections. Fails if another process listens on it, or if the path
 * is not a socket. */
static int listener_remove_stale_socket(const struct sockaddr_un *sockaddr_un)
{
    struct stat st;
    int fd, r;

    if (lstat(sockaddr_un->sun_path, &st) < 0)
        return errno == ENOENT ? 0 : -errno;
    if (!S_ISSOCK(st.st_mode))
        return -EEXIST;
    fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -errno;
    r = connect(fd, (const struct sockaddr *)sockaddr_un, sizeof *sockaddr_un) < 0 ? errno
                                                                                   : 0;
    close(fd);
    if (r != ECONNREFUSED)
        return -EADDRINUSE;
    return unlink(sockaddr_un->sun_path) < 0 ? -errno : 0;
}

static int listener_bind_unix(struct net_loop *loop, struct net_listener *li,
                              const char *path)
{
    struct sockaddr_un sockaddr_un = { .sun_family = AF_UNIX };
    int r;

    uv_pipe_init(&loop->uv, &li->u.pipe, 0);
    if (strlen(path) >= sizeof sockaddr_un.sun_path)
        return -ENAMETOOLONG;
    strcpy(sockaddr_un.sun_path, path);
    r = listener_remove_stale_socket(&sockaddr_un);
    if (r == 0)
        r = uv_pipe_bind(&li->u.pipe, path);
    if (r == 0)
        r = uv_listen(&li->u.s, 1024, listener_on_connection);
    return r;
}

int net_listen(struct net_loop *loop, const char *addr,
               void (*accept)(struct net_conn *, void *), void *arg,
               struct net_listener **ret, struct nm_error *reterr)
{
    struct net_listener *li = nm_alloc(sizeof *li);
    int r;

    nm_assert_loop();
    li->accept = accept;
    li->arg = arg;
    if (nm_has_prefix(addr, "unix://"))
        r = listener_bind_unix(loop, li, addr + 7);
    else
        r = listener_bind_tcp(loop, li, nm_has_prefix(addr, "tcp://") ? addr + 6 : addr);
    if (r < 0) {
        net_listener_free(li);
        return nm_fail(reterr, r, "cannot listen on '%s': %s%s", addr, uv_strerror(r),
                       r == -EACCES && !nm_has_prefix(addr, "unix://") ? NET_HINT_LOW_PORT
                                                                       : "");
    }
    *ret = li;
    return 0;
}

/* Accepts or refuses a connection of a task. Returns false if the listener must wait. */
static bool listener_accept_task(struct net_listener *listener)
{
    struct net_loop *loop = listener->u.h.loop->data;
    struct net_conn *conn;
    int fd = -1;

    if (listener->accepted_fd < 0)
        listener->accepted_fd = accept4(listener->fd, NULL, NULL, SOCK_CLOEXEC);
    if (listener->accepted_fd < 0)
        return errno == EAGAIN;
    /* A connection and its relay are counted separately, because either can end first. */
    if (limit_admits_task(listener->connection_count, loop->task_connection_count))
        fd = net_task_relay(listener->share, listener->accepted_fd);
    if (fd < 0 && listener->retry_count < ACCEPT_RETRIES_MAX) {
        listener->retry_count++;
        return false;
    }
    if (fd < 0 && net_task_refuse(listener->share, listener->accepted_fd) < 0)
        return false;
    listener->accepted_fd = -1;
    if (fd < 0)
        return true;
    listener->retry_count = 0;
    conn = net_open_fd(loop, fd);
    conn->counted_by = listener;
    listener->connection_count++;
    loop->task_connection_count++;
    listener_deliver(listener, conn);
    return true;
}

static void listener_retry(void *arg);

static void listener_on_readable(uv_poll_t *poll, int status, int events)
{
    struct net_listener *listener = (struct net_listener *)poll;

    (void)status;
    (void)events;
    if (listener_accept_task(listener))
        return;
    uv_poll_stop(poll);
    env_timer(net_loop_env(poll->loop->data), &listener->retry_timer, ACCEPT_RETRY_NS,
              listener_retry, listener);
}

static void listener_retry(void *arg)
{
    struct net_listener *listener = arg;

    uv_poll_start(&listener->u.poll, UV_READABLE, listener_on_readable);
    listener_on_readable(&listener->u.poll, 0, UV_READABLE);
}

struct net_listener *net_listen_fd(struct net_loop *loop, int fd,
                                   void (*accept)(struct net_conn *, void *), void *arg)
{
    struct net_listener *li = nm_alloc(sizeof *li);

    nm_assert_loop();
    if (listen(fd, 128) < 0 || uv_poll_init(&loop->uv, &li->u.poll, fd) < 0) {
        net_task_close(fd);
        free(li);
        return NULL;
    }
    li->accept = accept;
    li->arg = arg;
    li->share = net_task_share_new();
    li->fd = fd;
    li->accepted_fd = -1;
    uv_poll_start(&li->u.poll, UV_READABLE, listener_on_readable);
    return li;
}
