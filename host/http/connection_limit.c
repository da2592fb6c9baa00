/* SPDX-License-Identifier: Apache-2.0 */
/* Rejects clients when there are too many connections, from one address or in total.
 *
 *   0 ........................ max - reserved ............ max
 *   any request                | only brief requests       | 429 for each connection
 *
 * Thousands of blocking queries must not lock out the operator or other clients.
 * Therefore the last connections are reserved: each serves one request that is answered
 * immediately, and is closed after the response.
 *
 * Rejected clients receive an explanatory response at a limited rate. Above that rate,
 * connections are closed without a response, so that a flood costs no memory. */
#include "http/internal.h"

#define REFUSALS_BURST 100     /* rejections that get a response in a burst ... */
#define REFUSALS_PER_SECOND 10 /* ... and per second after it */
/* time to wait for the request of a TLS client */
#define REFUSAL_TLS_WAIT_NS (5 * NM_SECOND)

static const char *const reasons[] = {
    [REFUSAL_ADDRESS] =
        "Too many connections from this address: close some, or raise "
        "limits.http_max_conns_per_client in the agent's configuration.\n",
    [REFUSAL_FULL] =
        "Too many HTTP connections to this agent: close some, ask another agent, or "
        "raise the limit of open files of the agent (LimitNOFILE= of its systemd "
        "unit).\n",
};

void refusal_init(struct http_server *s)
{
    assert(s->o.reserved < s->o.connections_max);
    s->refusals = REFUSALS_BURST;
    s->refused_ns = env_mono(s->env);
}

bool refusal_is_crowded(const struct http_server *s)
{
    return s->connections >= s->o.connections_max - s->o.reserved;
}

/* Calls options.full to report that all connections are in use, at most once a minute. */
static void server_report_full(struct http_server *s)
{
    int64_t now = env_mono(s->env);

    if (!s->o.full || (s->full_ns && now - s->full_ns < NM_MINUTE))
        return;
    s->full_ns = now;
    s->o.full(s->connections, s->o.arg);
}

/* ---- rejected connections ---------------------------------------------------------- */
struct refused {
    /* environment of the event loop: the connection can outlive the server */
    struct nm_env *env;
    struct net_conn *net;
    struct nm_timer timer;
    const char *reason;
};

static void refused_write(struct refused *x)
{
    char text[512];
    int n = snprintf(text, sizeof text,
                     "HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\n"
                     "Content-Length: %zu\r\nConnection: close\r\n\r\n%s",
                     strlen(x->reason), x->reason);

    assert(n > 0 && (size_t)n < sizeof text);
    env_timer_cancel(x->env, &x->timer);
    net_write(x->net, text, (size_t)n);
    net_finish_discard(x->net); /* reads and discards the rest of the request */
}

static void refused_data(struct net_conn *net, struct nm_buf *in, void *arg)
{
    (void)net;
    nm_buf_clear(in);
    refused_write(arg);
}

static void refused_closed(struct net_conn *net, int err, void *arg)
{
    struct refused *x = arg;

    (void)net;
    (void)err;
    env_timer_cancel(x->env, &x->timer);
    free(x);
}

static void refused_expire(void *arg)
{
    net_close(((struct refused *)arg)->net);
}

void refusal_send(struct http_server *s, struct net_conn *net, enum refusal why)
{
    static const struct net_conn_ops refused_ops = { refused_data, NULL, refused_closed };
    int64_t now = env_mono(s->env);
    struct refused *x;

    if (why == REFUSAL_FULL)
        server_report_full(s);
    s->refusals += (double)(now - s->refused_ns) / 1e9 * REFUSALS_PER_SECOND;
    s->refusals = NM_MIN(s->refusals, (double)REFUSALS_BURST);
    s->refused_ns = now;
    if (s->refusals < 1) {
        net_close(net);
        return;
    }
    s->refusals--;
    x = nm_alloc(sizeof *x);
    x->env = s->env;
    x->net = net;
    x->reason = reasons[why];
    net_start(net, &refused_ops, x);
    if (s->o.tls && strcmp(net_peer(net), "unix")) {
        /* The client can read the response only after the handshake. */
        net_tls_accept(net, s->o.tls, s->o.ask_client);
        env_timer(s->env, &x->timer, REFUSAL_TLS_WAIT_NS, refused_expire, x);
    } else {
        refused_write(x);
    }
}

/* ---- requests on reserved connections ---------------------------------------------- */
bool refusal_answer(struct conn *c)
{
    struct http_server *s = c->server;
    struct http_request *r = c->current;

    c->uses_reserved = c->uses_reserved && refusal_is_crowded(s);
    if (!c->uses_reserved)
        return false;
    r->keep_alive = false;
    if (!s->o.is_blocking || !s->o.is_blocking(r, s->o.arg))
        return false;
    server_report_full(s);
    http_reply_text(r, 429, reasons[REFUSAL_FULL]);
    return true;
}
