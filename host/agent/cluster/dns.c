/* SPDX-License-Identifier: Apache-2.0 */
/* Answers DNS queries for service names (dns block of the configuration; message format:
 * dns/dns.h).
 *
 *   datagram, or message of a connection -> question -> found -> answer
 *                                                        \ ServiceRegistration.GetService
 *
 *   [D1] Answers of the servers are cached for a second, and questions for the same name
 *        wait for one call, so that many questions do not cause many calls. At most
 *        FOUND_MAX names are cached, which also limits questions for random names.
 *   [D2] The sender of a datagram can be forged. One address gets at most PER_SECOND
 *        answers, and they are short; for longer ones clients use TCP.
 *   [D3] A connection has one question at a time; the next one is read after the answer.
 */
#include "dns/dns.h"
#include "agent/internal.h"

#define KEPT_NS NM_SECOND
/* timeout of a call to the servers; resolvers give up after five seconds */
#define PATIENCE_NS (3 * NM_SECOND)
#define IDLE_NS (10 * NM_SECOND)
#define FOUND_MAX 4096
#define WAITING_MAX 4096
#define PER_SECOND 2000
#define PEERS_MAX 32 /* maximum number of TCP connections from one address */
#define BACKLOG_MAX (256u << 10)
#define BINDINGS_MAX 4

struct binding {
    struct responder *d;
    struct net_udp *udp;
    struct net_listener *tcp;
};
struct responder {
    struct agent *ag;
    struct dns_zone zone;
    struct nm_rng rng;
    struct binding bindings[BINDINGS_MAX];
    size_t bindings_n, waiting, peers_n;
    struct nm_map *found; /* "namespace/name" -> struct found */
    struct net_limit *limit;
    struct nm_list peers;
    uint16_t
        question_counts[4096]; /* questions in this second, by a hash of the address */
    int64_t second;
    uint64_t seed;
    bool ended, logged;
};
/* A TCP connection. */
struct peer {
    struct nm_list link;
    struct responder *d;
    struct net_conn *c;
    struct nm_timer idle;
    struct waiting *question; /* its question that waits for an answer, or NULL */
};
/* A question. The answer goes to `peer`, or through `binding` for a datagram. */
struct waiting {
    struct nm_list link;
    struct dns_question q;
    struct dns_place place;
    struct binding *binding;
    struct nm_addr from;
    struct peer *peer;
};
/* The instances of a service, cached or requested. */
struct found {
    struct responder *d;
    char *key;
    struct rpc_pending *pending;
    struct nm_timer timer; /* first the timeout of the call, then the cache expiry */
    struct nm_list waiting;
    enum dns_code code;
    struct nm_arena *arena; /* memory of the tags and names */
    struct dns_instance *v;
    size_t n;
};

/* ---- answers ----------------------------------------------------------------------- */
static void dns_send(const struct waiting *w, const struct nm_buf *answer)
{
    uint8_t n[2] = { (uint8_t)(answer->n >> 8), (uint8_t)answer->n };

    if (!w->peer) {
        net_udp_send(w->binding->udp, &w->from, answer->p, answer->n);
        return;
    }
    net_write(w->peer->c, n, sizeof n);
    net_write(w->peer->c, answer->p, answer->n);
}

static void dns_refuse(const struct waiting *w, enum dns_code code)
{
    struct nm_buf out = { 0 };

    dns_answer_error(&w->q, code, &out);
    dns_send(w, &out);
    nm_buf_done(&out);
}

/* Answers a question. `f` is NULL if the name does not belong to a service. */
static void dns_reply(struct responder *d, const struct waiting *w, struct found *f)
{
    struct nm_buf out = { 0 };
    size_t n = 0;

    if (f && f->code != DNS_OK) {
        dns_refuse(w, f->code);
        return;
    }
    if (f)
        n = dns_instances_select(f->v, f->n, w->place.tag, &d->rng);
    d->zone.serial = (uint32_t)(env_now(d->ag->env) / NM_SECOND);
    dns_answer(&d->zone, &w->q, &w->place, f ? f->v : NULL, n, w->peer != NULL, &out);
    dns_send(w, &out);
    nm_buf_done(&out);
}

/* ---- instances of services [D1] ---------------------------------------------------- */
static void peer_next(struct peer *p);

static void found_free(struct found *f)
{
    NM_LIST_EACH_SAFE(i, &f->waiting)
    {
        struct waiting *w = NM_CONTAINER(i, struct waiting, link);

        if (w->peer)
            w->peer->question = NULL;
        f->d->waiting--;
        free(w);
    }
    if (f->pending)
        rpc_call_cancel(f->pending);
    env_timer_cancel(f->d->ag->env, &f->timer);
    nm_map_del(f->d->found, f->key);
    nm_arena_unref(f->arena);
    free(f->v);
    free(f->key);
    free(f);
}

static void found_expire(void *arg)
{
    found_free(arg);
}

/* Answers all waiting questions and keeps the result for KEPT_NS. */
static void found_answer_waiting(struct found *f)
{
    NM_LIST_EACH_SAFE(i, &f->waiting)
    {
        struct waiting *w = NM_CONTAINER(i, struct waiting, link);
        struct peer *p = w->peer;

        nm_list_del(&w->link);
        dns_reply(f->d, w, f);
        f->d->waiting--;
        free(w);
        if (p)
            peer_next(p);
    }
    env_timer(f->d->ag->env, &f->timer, KEPT_NS, found_expire, f);
}

static void found_on_timeout(void *arg)
{
    struct found *f = arg;

    rpc_call_cancel(nm_take(&f->pending));
    f->code = DNS_FAILED;
    found_answer_waiting(f);
}

static struct dns_instance
dns_instance_from_service(const struct nm_service_registration *s)
{
    struct dns_instance to = { .host = s->address, .tags = &s->tags };
    char text[NM_ADDR_TEXT + 16];

    snprintf(text, sizeof text, strchr(nm_s(s->address), ':') ? "[%.64s]:%u" : "%.64s:%u",
             nm_s(s->address), (unsigned)(uint16_t)s->port);
    if (nm_addr_parse(text, &to.addr) < 0)
        to.addr = (struct nm_addr){ .port = (uint16_t)s->port };
    return to;
}

static void found_set_error(struct found *f, const struct nm_error *e)
{
    struct responder *d = f->d;

    f->code = nm_error_http(e) == 403 ? DNS_REFUSED : DNS_FAILED;
    if (f->code == DNS_REFUSED && !d->logged) {
        /* log this once, because anyone can send any number of questions */
        d->logged = true;
        log_warn("dns",
                 "the query was rejected: dns.token, or the anonymous token, needs the "
                 "capability read-job in the namespace",
                 "service", f->key, NULL);
    } else {
        log_debug("dns", "the servers did not respond", "service", f->key, "reason",
                  e->what, NULL);
    }
}

static void found_on_response(const struct nm_error *e, void *resp, void *arg)
{
    struct found *f = arg;
    const struct nm_service_registration_by_name_response *r = resp;

    f->pending = NULL;
    if (e) {
        found_set_error(f, e);
    } else {
        f->arena = nm_arena_ref(nm_arena_of(resp));
        f->n = r->services.n;
        f->v = nm_alloc((f->n + 1) * sizeof *f->v);
        for (size_t i = 0; i < f->n; i++)
            f->v[i] = dns_instance_from_service(r->services.v[i]);
    }
    found_answer_waiting(f);
}

static struct found *found_request(struct responder *d, const struct dns_place *at,
                                   char *key)
{
    struct nm_service_registration_by_name_request *rq =
        NM_MAKE(nm_service_registration_by_name_request);
    struct nm_arena *a = nm_arena_of(rq);
    struct found *f = nm_alloc(sizeof *f);

    f->d = d;
    f->key = key;
    nm_list_init(&f->waiting);
    nm_map_put(d->found, key, f);
    rq->service_name = nm_arena_str(a, at->service);
    rq->opt.namespace = nm_arena_str(a, at->namespace);
    rq->opt.region = d->ag->set.region;
    rq->opt.auth_token = d->ag->cfg->dns->token;
    rq->opt.allow_stale = true; /* any server can answer, also without a leader */
    f->pending = rpc_call(d->ag->caller, RPC_service_get, rq, found_on_response, f);
    env_timer(d->ag->env, &f->timer, PATIENCE_NS, found_on_timeout, f);
    nm_unref(rq);
    return f;
}

/* Answers a question immediately, or copies it to wait for the servers. */
static void dns_handle_question(struct responder *d, struct waiting *w)
{
    _cleanup_free_ char *key = NULL;
    struct found *f;
    struct waiting *kept;

    if (w->q.code == DNS_OK)
        dns_name_parse(w->q.name, d->zone.domain, &w->place);
    if (w->q.code != DNS_OK || w->place.kind == DNS_ELSEWHERE) {
        dns_refuse(w, w->q.code != DNS_OK ? w->q.code : DNS_REFUSED);
        return;
    }
    if (w->place.kind != DNS_SERVICE) {
        dns_reply(d, w, NULL);
        return;
    }
    key = nm_asprintf("%s/%s", w->place.namespace, w->place.service);
    f = nm_map_get(d->found, key);
    if (f && !f->pending) {
        dns_reply(d, w, f);
        return;
    }
    if (d->waiting >= WAITING_MAX || (!f && nm_map_count(d->found) >= FOUND_MAX)) {
        dns_refuse(w, DNS_FAILED);
        return;
    }
    if (!f)
        f = found_request(d, &w->place, nm_take(&key));
    kept = nm_alloc(sizeof *kept);
    *kept = *w;
    nm_list_add(&f->waiting, &kept->link);
    d->waiting++;
    if (w->peer)
        w->peer->question = kept;
}

/* ---- datagrams [D2] ---------------------------------------------------------------- */
static bool address_exceeds_limit(struct responder *d, const struct nm_addr *from)
{
    int64_t second = env_mono(d->ag->env) / NM_SECOND;
    size_t n = from->n == 16
                   ? 8
                   /* Count IPv6 senders by /64 network, because one owner usually has the
                    * whole network. */
                   : from->n;
    uint16_t *asked = &d->question_counts[nm_hash64(from->ip, n, d->seed) %
                                          NM_COUNT(d->question_counts)];

    if (second != d->second) {
        d->second = second;
        memset(d->question_counts, 0, sizeof d->question_counts);
    }
    if (*asked >= PER_SECOND)
        return true;
    ++*asked;
    return false;
}

static void dns_on_datagram(const struct nm_addr *from, const void *p, size_t n,
                            void *arg)
{
    struct binding *binding = arg;
    struct waiting w = { .binding = binding, .from = *from };

    if (!address_exceeds_limit(binding->d, from) && dns_question_parse(p, n, &w.q) == 0)
        dns_handle_question(binding->d, &w);
}

/* ---- connections [D3] -------------------------------------------------------------- */
static void peer_on_idle(void *arg)
{
    net_close(((struct peer *)arg)->c);
}

static void peer_next(struct peer *p)
{
    p->question = NULL;
    net_pause(p->c, false);
    net_redeliver(p->c);
}

/* Handles a message, which is preceded by its length (RFC 1035, section 4.2.2). Handles
 * one in each loop iteration, so that a client with many questions does not block the
 * loop. */
static void peer_on_data(struct net_conn *c, struct nm_buf *in, void *arg)
{
    struct peer *p = arg;
    struct waiting w = { .peer = p };
    size_t n = in->n < 2 ? 0 : (size_t)(in->p[0] << 8 | in->p[1]);

    if (p->question || in->n < 2 || in->n < 2 + n)
        return;
    if (dns_question_parse(in->p + 2, n, &w.q) < 0 || net_backlog(c) > BACKLOG_MAX) {
        /* an invalid question, or a client that does not read its answers */
        net_close(c);
        return;
    }
    nm_buf_drop(in, 2 + n);
    env_timer(p->d->ag->env, &p->idle, IDLE_NS, peer_on_idle, p);
    dns_handle_question(p->d, &w);
    if (p->question)
        net_pause(c, true);
    else
        net_redeliver(c);
}

static void responder_free(struct responder *d)
{
    nm_map_free(d->found);
    net_limit_free(d->limit);
    free(d);
}

static void peer_on_closed(struct net_conn *c, int err, void *arg)
{
    struct peer *p = arg;
    struct responder *d = p->d;

    (void)err;
    if (p->question) {
        nm_list_del(&p->question->link);
        free(p->question);
        d->waiting--;
    }
    env_timer_cancel(d->ag->env, &p->idle);
    net_limit_release(d->limit, net_peer(c));
    nm_list_del(&p->link);
    free(p);
    if (!--d->peers_n && d->ended)
        responder_free(d);
}

static void dns_on_connection(struct net_conn *c, void *arg)
{
    static const struct net_conn_ops ops = { .data = peer_on_data,
                                             .closed = peer_on_closed };
    struct responder *d = ((struct binding *)arg)->d;
    struct peer *p;

    if (!net_limit_acquire(d->limit, net_peer(c))) {
        net_close(c);
        return;
    }
    p = nm_alloc(sizeof *p);
    p->d = d;
    p->c = c;
    nm_list_add(&d->peers, &p->link);
    d->peers_n++;
    net_start(c, &ops, p);
    env_timer(d->ag->env, &p->idle, IDLE_NS, peer_on_idle, p);
}

/* ---- beginning and end ------------------------------------------------------------- */
static int dns_listen(struct responder *d, const char *host, struct nm_error *e)
{
    struct binding *binding = &d->bindings[d->bindings_n];
    char addr[128], tcp[144];
    int r;

    if (d->bindings_n == BINDINGS_MAX)
        return nm_fail(e, -EINVAL, "the DNS server can listen on at most %d addresses",
                       BINDINGS_MAX);
    snprintf(addr, sizeof addr, strchr(host, ':') && *host != '[' ? "[%s]:%d" : "%s:%d",
             host, (int)d->ag->cfg->dns->port);
    snprintf(tcp, sizeof tcp, "tcp://%s", addr);
    binding->d = d;
    r = net_udp_new(d->ag->loop, addr, dns_on_datagram, binding, &binding->udp, e);
    if (r < 0)
        return r;
    d->bindings_n++;
    r = net_listen(d->ag->loop, tcp, dns_on_connection, binding, &binding->tcp, e);
    if (r == 0)
        log_info("dns",
                 "the DNS server for services is "
                 "running",
                 "domain", d->zone.domain, "address", addr, NULL);
    return r;
}

static const char *domain_normalize(const char *text, struct nm_arena *a)
{
    size_t n = strlen(text);
    char *s = nm_arena_strn(a, text, n && text[n - 1] == '.' ? n - 1 : n);

    for (char *p = s; *p; p++)
        if (*p >= 'A' && *p <= 'Z')
            *p = (char)(*p + 'a' - 'A');
    return s;
}

int agent_start_dns(struct agent *ag, struct nm_error *e)
{
    const struct nm_agent_dns *cfg = ag->cfg->dns;
    struct responder *d = nm_alloc(sizeof *d);
    uint64_t seed[2];
    const char *hosts;
    int r;

    ag->dns = d;
    d->ag = ag;
    d->zone.domain = domain_normalize(cfg->domain, ag->arena);
    d->zone.ttl = (uint32_t)(cfg->ttl.ns / NM_SECOND);
    d->found = nm_map_new();
    d->limit = net_limit_new(PEERS_MAX);
    nm_list_init(&d->peers);
    ag->env->entropy(ag->env, seed, sizeof seed);
    nm_rng_seed(&d->rng, seed[0]);
    d->seed = seed[1];
    r = sockaddr_text(cfg->address, ag->arena, &hosts, e);
    while (r == 0 && *hosts) {
        size_t n = strcspn(hosts, " ");

        if (n)
            r = dns_listen(d, nm_arena_strn(ag->arena, hosts, n), e);
        hosts += n + strspn(hosts + n, " ");
    }
    return r < 0 ? nm_error_prepend(e, "dns.address") : 0;
}

void dns_stop(struct responder *d)
{
    if (!d)
        return;
    for (struct nm_map_iter i = { 0 }; nm_map_next(d->found, &i);)
        found_free(i.val);
    for (size_t i = 0; i < d->bindings_n; i++) {
        net_udp_free(d->bindings[i].udp);
        net_listener_free(d->bindings[i].tcp);
    }
    NM_LIST_EACH(i, &d->peers)
    net_close(NM_CONTAINER(i, struct peer, link)->c);
    d->ended = true;
    if (!d->peers_n)
        responder_free(d);
}
