/* SPDX-License-Identifier: Apache-2.0 */
/* Opens outgoing connections: resolves the host name on a worker thread, then tries one
 * address after the other. libuv resolves only two names at a time, and their servers can
 * be slow, so an IP address does not use these threads.
 *
 * [I1] `done` is called once, in an iteration of its own, unless the dial was canceled.
 * [I2] The struct lives until libuv has called back for all pending operations. */
#include "net/internal.h"

#include <netdb.h>
#include <sys/un.h>

struct net_dial {
    struct net_loop *loop;
    char *addr;
    net_dial_cb *done;
    void *arg;
    struct nm_timer timer, start_timer;
    uv_getaddrinfo_t lookup;
    uv_connect_t connect;
    struct addrinfo *list, *next;
    struct net_conn *conn; /* the connection attempt in progress */
    int last_error;        /* error of the last address */
    bool is_done, resolving, connecting;
};

static void dial_free_if_unused(struct net_dial *dial)
{
    if (!dial->is_done || dial->resolving || dial->connecting)
        return;
    if (dial->list)
        uv_freeaddrinfo(dial->list);
    free(dial->addr);
    free(dial);
}

static void dial_stop(struct net_dial *dial)
{
    env_timer_cancel(net_loop_env(dial->loop), &dial->timer);
    env_timer_cancel(net_loop_env(dial->loop), &dial->start_timer);
    dial->is_done = true;
    if (dial->conn)
        net_close(nm_take(&dial->conn));
    if (dial->resolving)
        uv_cancel((uv_req_t *)&dial->lookup);
}

static void dial_finish(struct net_dial *dial, struct net_conn *conn, const char *reason)
{
    struct nm_error error = { 0 };

    dial_stop(dial);
    if (!conn)
        nm_fail(&error, dial->last_error ? dial->last_error : -ETIMEDOUT, "dial %s: %s",
                dial->addr, reason);
    dial->done(conn, conn ? NULL : &error, dial->arg);
    dial_free_if_unused(dial);
}

static void dial_try_next_address(struct net_dial *dial);

static void dial_on_connect(uv_connect_t *req, int status)
{
    struct net_dial *dial = req->data;
    struct net_conn *conn = nm_take(&dial->conn);

    dial->connecting = false;
    if (!dial->is_done && status >= 0 && conn_on_connected(conn) < 0)
        status = UV_ECONNRESET;
    if (dial->is_done || status < 0) {
        if (conn)
            net_close(conn);
        if (dial->is_done) {
            dial_free_if_unused(dial);
        } else {
            dial->last_error = status;
            dial_try_next_address(dial);
        }
        return;
    }
    dial_finish(dial, conn, NULL);
}

static void dial_try_next_address(struct net_dial *dial)
{
    while (dial->next) {
        struct addrinfo *addrinfo = dial->next;
        int r;

        dial->next = addrinfo->ai_next;
        dial->conn = conn_new(dial->loop, true);
        dial->connect.data = dial;
        r = uv_tcp_connect(&dial->connect, &conn_stream(dial->conn)->tcp,
                           addrinfo->ai_addr, dial_on_connect);
        if (r == 0) {
            dial->connecting = true;
            return;
        }
        dial->last_error = r;
        net_close(nm_take(&dial->conn));
    }
    dial_finish(dial, NULL,
                dial->last_error ? uv_strerror(dial->last_error) : "no address");
}

static void dial_on_lookup(uv_getaddrinfo_t *req, int status, struct addrinfo *list)
{
    struct net_dial *dial = req->data;

    dial->resolving = false;
    dial->loop->dial_lookup_count--;
    dial->list = dial->next = list;
    if (dial->is_done) {
        dial_free_if_unused(dial);
        return;
    }
    if (status < 0) {
        dial->last_error = status;
        dial_finish(dial, NULL, uv_strerror(status));
        return;
    }
    dial_try_next_address(dial);
}

static void dial_on_timeout(void *arg)
{
    struct net_dial *dial = arg;

    dial->last_error = -ETIMEDOUT;
    dial_finish(dial, NULL, "i/o timeout");
}

static void dial_on_bad_address(void *arg)
{
    struct net_dial *dial = arg;

    dial_finish(dial, NULL,
                dial->last_error ? uv_strerror(dial->last_error)
                                 : "the address is not host:port");
}

static void dial_on_numeric_address(void *arg)
{
    dial_try_next_address(arg);
}

static int dial_resolve(struct net_dial *dial, const char *addr)
{
    struct addrinfo hints = { .ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM };
    const char *colon = strrchr(addr, ':');
    char host[256];
    size_t n, skip = addr[0] == '[';
    struct addrinfo numeric = hints;
    int code;

    if (!colon || colon == addr || (size_t)(colon - addr) >= sizeof host)
        return -EINVAL;
    n = (size_t)(colon - addr);
    if (skip && addr[n - 1] != ']')
        return -EINVAL;
    snprintf(host, sizeof host, "%.*s", (int)(n - 2 * skip), addr + skip);
    numeric.ai_flags = AI_NUMERICHOST | AI_NUMERICSERV;
    if (getaddrinfo(host, colon + 1, &numeric, &dial->next) == 0) {
        dial->list = dial->next;
        env_timer(net_loop_env(dial->loop), &dial->start_timer, 0,
                  dial_on_numeric_address, dial);
        return 0;
    }
    dial->lookup.data = dial;
    code = uv_getaddrinfo(&dial->loop->uv, &dial->lookup, dial_on_lookup, host, colon + 1,
                          &hints);
    dial->resolving = code == 0;
    dial->loop->dial_lookup_count += dial->resolving;
    return code;
}

struct net_dial *net_dial(struct net_loop *loop, const char *addr, int64_t timeout_ns,
                          net_dial_cb *done, void *arg)
{
    struct net_dial *dial = nm_alloc(sizeof *dial);
    struct nm_env *env = net_loop_env(loop);
    int r = 0;

    nm_assert_loop();
    dial->loop = loop;
    dial->addr = nm_strdup(addr);
    dial->done = done;
    dial->arg = arg;
    env_timer(env, &dial->timer, timeout_ns, dial_on_timeout, dial);
    if (nm_has_prefix(addr, "unix://")) {
        if (strlen(addr + 7) >= sizeof((struct sockaddr_un *)0)->sun_path) {
            r = -ENAMETOOLONG;
        } else {
            dial->conn = conn_new(loop, false);
            dial->connect.data = dial;
            dial->connecting = true;
            uv_pipe_connect(&dial->connect, &conn_stream(dial->conn)->pipe, addr + 7,
                            dial_on_connect);
        }
    } else {
        r = dial_resolve(dial, nm_has_prefix(addr, "tcp://") ? addr + 6 : addr);
    }
    if (r < 0) {
        dial->last_error = r;
        env_timer(env, &dial->timer, 0, dial_on_bad_address, dial);
    }
    return dial;
}

void net_dial_cancel(struct net_dial *dial)
{
    dial_stop(dial);
    dial_free_if_unused(dial);
}

bool net_dial_is_resolving(const struct net_loop *loop)
{
    return loop->dial_lookup_count > 0;
}
