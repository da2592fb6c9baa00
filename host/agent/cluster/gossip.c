/* SPDX-License-Identifier: Apache-2.0 */
/* Sockets and timers of the gossip between servers. The module `gossip` decides what to
 * send; changes of members are reported to the module `server`.
 *
 *   udp -> gossip_receive_packet
 *   tcp, accepted -> read everything, answer
 *   timer at gossip_next_due -> gossip_tick
 *   join: connect -> write everything -> read everything */
#include "agent/cluster/gossip.h"

#include "agent/internal.h"
#include "base/logging/repeat.h"
#include "gossip/gossip.h"

#include <netdb.h>
#include <sys/socket.h>

#define EXCHANGE_TIME (10 * NM_SECOND)
#define EXCHANGES_MAX 64            /* limit of concurrent incoming exchanges */
#define EXCHANGES_OF_ADDRESS 8      /* the same limit for each remote address */
#define EXCHANGES_BYTES (32u << 20) /* bytes that all accepted exchanges can store */
#define LEAVE_TIME (6 * NM_SECOND)

/* An exchange of the complete member lists with another server. */
struct gossip_exchange {
    struct nm_list item;
    struct agent_gossip *gossip;
    struct net_dial *dial;
    struct net_conn *conn;
    struct nm_timer timer;
    bool outgoing, over;
    enum gossip_why why; /* for exchanges that this server started */
    struct gossip_scan scan;
    size_t stored; /* received bytes that are stored until the exchange is complete */
    char address[300];
    struct nm_error error;
    gossip_cb *done; /* for exchanges that this server started */
    void *arg;
};

struct agent_gossip {
    struct agent *ag;
    struct gossip *protocol;
    struct net_udp *udp;
    struct net_listener *listener;
    struct nm_timer tick, leaving;
    struct gossip_regions_finder *finder;
    struct nm_list exchanges;
    struct net_limit *limit; /* limits accepted exchanges of each address */
    size_t accepted;
    size_t stored;                          /* bytes stored by all accepted exchanges */
    size_t members;                         /* number of other members */
    struct nm_repeat news[GOSSIP_GONE + 1]; /* limits log lines of each kind */
    struct server_join *joining;
    /* time at which the server stops waiting for its leave to complete */
    int64_t give_up;
    void (*left)(void *arg);
    void *left_arg;
};

/* ---- the clock --------------------------------------------------------------------- */
static int64_t gossip_get_time(const struct agent_gossip *gossip)
{
    return env_mono(gossip->ag->env);
}

static void gossip_on_tick(void *arg);

static void gossip_schedule_tick(struct agent_gossip *gossip)
{
    int64_t next = gossip_next_due(gossip->protocol);

    if (next == INT64_MAX)
        env_timer_cancel(gossip->ag->env, &gossip->tick);
    else if (!gossip->tick.armed || gossip->tick.at_ns != next)
        env_timer(gossip->ag->env, &gossip->tick,
                  NM_MAX(next - gossip_get_time(gossip), 0), gossip_on_tick, gossip);
}

static void gossip_on_tick(void *arg)
{
    struct agent_gossip *gossip = arg;

    gossip_tick(gossip->protocol, gossip_get_time(gossip));
    gossip_schedule_tick(gossip);
}

/* ---- callbacks of gossip ----------------------------------------------------------- */
static void gossip_on_send(const struct nm_addr *to, const void *data, size_t size,
                           void *arg)
{
    struct agent_gossip *gossip = arg;

    if (gossip->udp)
        net_udp_send(gossip->udp, to, data, size);
}

static void gossip_ignore_result(const struct nm_error *error, void *arg)
{
    (void)error;
    (void)arg;
}

static void gossip_on_sync(const struct nm_addr *to, void *arg)
{
    char text[NM_ADDR_TEXT];

    nm_addr_text(to, text);
    agent_gossip_join(arg, text, GOSSIP_EXCHANGE, gossip_ignore_result, NULL);
}

static void gossip_report_member(struct agent_gossip *gossip,
                                 const struct gossip_member *member)
{
    char host[NM_ADDR_TEXT];
    struct server_member server_member = { .name = member->name,
                                           .host = host,
                                           .port = member->addr.port,
                                           .status = gossip_status_text(member->status),
                                           .tags = member->tags };

    nm_addr_host(&member->addr, host);
    memcpy(server_member.vsn, member->vsn, sizeof server_member.vsn);
    server_update_member(gossip->ag->server, &server_member);
}

static void gossip_on_news(const struct gossip_member *member, enum gossip_news what,
                           void *arg)
{
    static const char *const texts[] = { "a gossip member has "
                                         "joined",
                                         "a gossip member has changed",
                                         "a gossip member has "
                                         "left",
                                         "a gossip member has failed",
                                         "a gossip member was removed" };
    struct agent_gossip *gossip = arg;
    uint64_t hidden;

    if (nm_repeat_pass(&gossip->news[what], gossip_get_time(gossip), &hidden))
        log_info("gossip", texts[what], "name", member->name, NM_REPEATED(hidden), NULL);
    if (what == GOSSIP_JOINED)
        gossip->members++;
    if (what == GOSSIP_GONE)
        server_remove_member(gossip->ag->server, member->name);
    else
        gossip_report_member(gossip, member);
    rpc_regions_changed(gossip->ag->rpc);
    if (gossip->finder)
        finder_update_regions(gossip->finder);
}

static void gossip_on_entropy(void *data, size_t size, void *arg)
{
    struct nm_env *env = ((struct agent_gossip *)arg)->ag->env;

    env->entropy(env, data, size);
}

static void gossip_on_datagram(const struct nm_addr *from, const void *data, size_t size,
                               void *arg)
{
    struct agent_gossip *gossip = arg;

    gossip_receive_packet(gossip->protocol, gossip_get_time(gossip), from, data, size);
    gossip_schedule_tick(gossip);
}

/* ---- exchanges --------------------------------------------------------------------- */
static void exchange_end(struct gossip_exchange *exchange)
{
    struct agent_gossip *gossip = exchange->gossip;

    env_timer_cancel(gossip->ag->env, &exchange->timer);
    nm_list_del(&exchange->item);
    gossip->accepted -= !exchange->outgoing;
    gossip->stored -= exchange->stored;
    if (!exchange->outgoing)
        net_limit_release(gossip->limit, exchange->address);
    if (exchange->done)
        exchange->done(exchange->over ? NULL : &exchange->error, exchange->arg);
    free(exchange);
}

/* Counts the bytes that an accepted exchange stores. Returns false if all accepted
 * exchanges together store too much. */
static bool exchange_hold(struct gossip_exchange *exchange, size_t n)
{
    struct agent_gossip *gossip = exchange->gossip;

    if (exchange->outgoing)
        return true;
    gossip->stored += n - exchange->stored;
    exchange->stored = n;
    return gossip->stored <= EXCHANGES_BYTES;
}

static void exchange_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct gossip_exchange *exchange = arg;
    struct agent_gossip *gossip = exchange->gossip;
    struct nm_buf out = { 0 };
    int r;

    if (exchange->over || exchange->error.code)
        return;
    if (!exchange_hold(exchange, in->n)) {
        nm_fail(&exchange->error, -EBUSY,
                "too many members send their state at the same time");
        net_close(conn);
        return;
    }
    r = gossip_sync_read(gossip->protocol, &exchange->scan, gossip_get_time(gossip),
                         in->p, in->n, exchange->outgoing ? NULL : &out,
                         &exchange->error);
    if (r < 0) {
        if (!exchange->outgoing)
            log_debug("gossip",
                      "a state exchange was "
                      "rejected",
                      "peer", net_peer(conn), "reason", exchange->error.what, NULL);
        net_close(conn);
    } else if (r > 0) {
        exchange->over = true;
        nm_buf_drop(in, in->n);
        exchange_hold(exchange, 0);
        if (!exchange->outgoing && !out.n)
            gossip_sync_write(gossip->protocol, gossip_get_time(gossip), false, &out);
        if (exchange->outgoing && exchange->why != GOSSIP_EXCHANGE)
            gossip_announce_join(gossip->protocol, gossip_get_time(gossip));
        if (exchange->outgoing && exchange->why == GOSSIP_JOIN)
            gossip_name_address(gossip->ag, net_peer(conn));
        net_write(conn, out.p, out.n);
        net_finish(conn);
    }
    nm_buf_done(&out);
    gossip_schedule_tick(gossip);
}

static void exchange_on_closed(struct net_conn *conn, int err, void *arg)
{
    struct gossip_exchange *exchange = arg;

    (void)conn;
    exchange->conn = NULL;
    if (!exchange->over && !exchange->error.code)
        nm_fail(&exchange->error, err ? err : -ECONNRESET, "%s: %s", exchange->address,
                err ? nm_code_text(err)
                    : "the peer closed the connection; check whether it uses the same "
                      "gossip key");
    exchange_end(exchange);
}

static void exchange_on_timeout(void *arg)
{
    struct gossip_exchange *exchange = arg;

    nm_fail(&exchange->error, -ETIMEDOUT, "%s: i/o timeout", exchange->address);
    if (exchange->conn)
        net_close(exchange->conn);
}

static struct gossip_exchange *exchange_new(struct agent_gossip *gossip, bool ours)
{
    struct gossip_exchange *exchange = nm_alloc(sizeof *exchange);

    exchange->gossip = gossip;
    exchange->outgoing = ours;
    nm_list_add(&gossip->exchanges, &exchange->item);
    return exchange;
}

static void exchange_start(struct gossip_exchange *exchange, struct net_conn *conn)
{
    static const struct net_conn_ops ops = { .data = exchange_on_data,
                                             .closed = exchange_on_closed };

    exchange->conn = conn;
    net_start(conn, &ops, exchange);
    env_timer(exchange->gossip->ag->env, &exchange->timer, EXCHANGE_TIME,
              exchange_on_timeout, exchange);
}

static void exchange_on_dialed(struct net_conn *conn, const struct nm_error *error,
                               void *arg)
{
    struct gossip_exchange *exchange = arg;
    struct nm_buf out = { 0 };

    exchange->dial = NULL;
    if (!conn) {
        exchange->error = *error;
        exchange_end(exchange);
        return;
    }
    exchange_start(exchange, conn);
    gossip_sync_write(exchange->gossip->protocol, gossip_get_time(exchange->gossip),
                      exchange->why != GOSSIP_EXCHANGE, &out);
    net_write(conn, out.p, out.n);
    nm_buf_done(&out);
}

static void exchange_on_accept(struct net_conn *conn, void *arg)
{
    struct agent_gossip *gossip = arg;
    struct gossip_exchange *exchange;

    if (gossip->accepted >= EXCHANGES_MAX ||
        !net_limit_acquire(gossip->limit, net_peer(conn))) {
        net_close(conn);
        return;
    }
    gossip->accepted++;
    exchange = exchange_new(gossip, false);
    snprintf(exchange->address, sizeof exchange->address, "%s", net_peer(conn));
    nm_addr_parse(exchange->address, &exchange->scan.from);
    exchange_start(exchange, conn);
}

void agent_gossip_join(struct agent_gossip *gossip, const char *address,
                       enum gossip_why why, gossip_cb *done, void *arg)
{
    struct gossip_exchange *exchange = exchange_new(gossip, true);
    const char *colon = strrchr(address, ':');
    bool port = colon && !strchr(colon, ']') &&
                (address[0] == '[' || strchr(address, ':') == colon);

    exchange->why = why;
    exchange->done = done;
    exchange->arg = arg;
    snprintf(exchange->address, sizeof exchange->address, port ? "%s" : "%s:%lld",
             address, (long long)gossip->ag->cfg->ports->serf);
    exchange->dial = net_dial(gossip->ag->loop, exchange->address, EXCHANGE_TIME,
                              exchange_on_dialed, exchange);
}

size_t agent_gossip_count_joins(const struct agent_gossip *gossip, enum gossip_why why)
{
    size_t count = 0;

    NM_LIST_EACH (item, &gossip->exchanges) {
        const struct gossip_exchange *exchange =
            NM_CONTAINER(item, struct gossip_exchange, item);

        count += exchange->outgoing && exchange->why == why;
    }
    return count;
}

/* ---- keys -------------------------------------------------------------------------- */
static size_t agent_get_gossip_keys(const struct agent *ag,
                                    struct gossip_cipher_key out[GOSSIP_KEYS_MAX])
{
    size_t n = 0;

    for (uint32_t i = 0; i < ag->gossip_keys.l.n && n < GOSSIP_KEYS_MAX; i++) {
        struct nm_buf raw = { 0 };

        if (nm_unbase64(&raw, ag->gossip_keys.l.v[i], strlen(ag->gossip_keys.l.v[i]),
                        false) >= 0 &&
            raw.n <= sizeof out[n].p) {
            out[n].n = raw.n;
            memcpy(out[n++].p, raw.p, raw.n);
            nm_wipe(raw.p, raw.n);
        }
        nm_buf_done(&raw);
    }
    return n;
}

void agent_gossip_retry_join(struct agent_gossip *gossip)
{
    if (gossip->joining)
        joining_retry(gossip->joining);
}

void agent_gossip_rekey(struct agent_gossip *gossip)
{
    struct gossip_cipher_key keys[GOSSIP_KEYS_MAX];
    size_t n = agent_get_gossip_keys(gossip->ag, keys);

    gossip_set_keys(gossip->protocol, keys, n);
    nm_wipe(keys, sizeof keys);
}

static size_t link_keys(struct rpc_link_key out[RPC_LINK_KEYS], void *arg)
{
    struct gossip_cipher_key keys[GOSSIP_KEYS_MAX];
    size_t n = agent_get_gossip_keys(arg, keys);

    for (size_t i = 0; i < n; i++) {
        out[i].n = keys[i].n;
        memcpy(out[i].p, keys[i].p, keys[i].n);
    }
    nm_wipe(keys, sizeof keys);
    return n;
}

/* ---- links between servers --------------------------------------------------------- */
static bool link_may_call(uint64_t id, void *arg)
{
    return server_trusts(((struct agent *)arg)->server, id);
}

static bool link_member(uint64_t id, void *arg)
{
    const struct server *server = ((struct agent *)arg)->server;

    return server_has_member(server, id) || server_region_of(server, id);
}

static size_t link_others(const char *out[RPC_OTHERS_MAX], void *arg)
{
    return server_get_other_addresses(((struct agent *)arg)->server, out, RPC_OTHERS_MAX);
}

static size_t link_region_others(const char *region, const char *out[RPC_OTHERS_MAX],
                                 void *arg)
{
    return server_get_region_addresses(((struct agent *)arg)->server, region, out,
                                       RPC_OTHERS_MAX);
}

static const char *link_region_of(uint64_t id, void *arg)
{
    return server_region_of(((struct agent *)arg)->server, id);
}

static void link_message(uint64_t from, const void *data, size_t size, void *arg)
{
    server_receive(((struct agent *)arg)->server, from, data, size);
}

static void link_proved(uint64_t id, const char *address, void *arg)
{
    server_confirm_member(((struct agent *)arg)->server, id, address);
}

bool gossip_must_prove(void *agent)
{
    const struct nm_agent_tls *tls = ((struct agent *)agent)->cfg->tls;

    return (tls->rpc && !tls->rpc_upgrade_mode) || gossip_is_open(agent);
}

void gossip_prove(void *agent, const char *region, const char *address)
{
    rpc_link_verify(((struct agent *)agent)->rpc, region, address);
}

static void link_on_outgoing_closed(uint64_t id, void *arg)
{
    server_outgoing_closed(((struct agent *)arg)->server, id);
}

static void link_on_incoming_closed(uint64_t id, void *arg)
{
    server_incoming_closed(((struct agent *)arg)->server, id);
}

static void link_refused(const char *who, const char *reason, void *arg)
{
    (void)arg;
    log_error("server",
              "an agent could not prove that it belongs to this "
              "cluster",
              "address", who, "reason", reason, NULL);
}

void gossip_link(struct agent *ag)
{
    const struct rpc_links_options options = { .id = server_id(ag->server),
                                               .region = ag->set.region,
                                               .keys = link_keys,
                                               .member = link_member,
                                               .may_call = link_may_call,
                                               .message = link_message,
                                               .proved = link_proved,
                                               .lost = link_on_outgoing_closed,
                                               .disconnected = link_on_incoming_closed,
                                               .others = link_others,
                                               .region_others = link_region_others,
                                               .region_of = link_region_of,
                                               .refused = link_refused,
                                               .arg = ag };

    rpc_links_start(ag->rpc, &options);
}

void gossip_message(void *arg, uint64_t to, const char *address, const void *data,
                    size_t size)
{
    rpc_link_send(((struct agent *)arg)->rpc, to, address, data, size);
}

/* ---- life -------------------------------------------------------------------------- */
/* Resolves the advertised address. Other servers receive the numeric IP address, so a
 * host name is resolved only once. */
static int address_resolve_own(const char *text, struct nm_addr *ret,
                               struct nm_error *error)
{
    const char *colon = strrchr(text, ':');
    struct addrinfo hints = { .ai_family = AF_UNSPEC, .ai_socktype = SOCK_DGRAM },
                    *addrinfo = NULL;
    char host[256], number[NM_ADDR_TEXT], full[NM_ADDR_TEXT + 16];

    if (nm_addr_parse(text, ret) == 0)
        return 0;
    snprintf(host, sizeof host, "%.*s", (int)(colon ? colon - text : 0), text);
    if (!colon || getaddrinfo(host, NULL, &hints, &addrinfo) != 0)
        return nm_fail(error, -EINVAL,
                       "advertise.serf: '%s' is neither an IP address nor a name that "
                       "this machine can resolve",
                       text);
    getnameinfo(addrinfo->ai_addr, addrinfo->ai_addrlen, number, sizeof number, NULL, 0,
                NI_NUMERICHOST);
    freeaddrinfo(addrinfo);
    snprintf(full, sizeof full, strchr(number, ':') ? "[%s]%s" : "%s%s", number, colon);
    return nm_addr_parse(full, ret);
}

static int gossip_open_sockets(struct agent_gossip *gossip, struct nm_error *error)
{
    int r = net_udp_new(gossip->ag->loop, gossip->ag->set.serf_addr, gossip_on_datagram,
                        gossip, &gossip->udp, error);

    if (r == 0)
        r = net_listen(gossip->ag->loop, gossip->ag->set.serf_addr, exchange_on_accept,
                       gossip, &gossip->listener, error);
    return r;
}

int agent_gossip_start(struct agent *ag, struct nm_error *error)
{
    struct agent_gossip *gossip = nm_alloc(sizeof *gossip);
    char *name = nm_arena_printf(ag->arena, "%s.%s", ag->set.name, ag->set.region);
    struct gossip_cipher_key keys[GOSSIP_KEYS_MAX];
    nomad_map tags = { 0 };
    struct gossip_options options = {
        .name = name,
        .tags = &tags,
        .keys = keys,
        .keys_n = agent_get_gossip_keys(ag, keys),
        /* A killed server is detected after about 8 s; memberlist's
         * intervals for wide networks would take 40 s. */
        .probe_ns = NM_SECOND,
        .probe_wait_ns = NM_SECOND / 2,
        .send = gossip_on_send,
        .sync = gossip_on_sync,
        .news = gossip_on_news,
        .entropy = gossip_on_entropy,
        .arg = gossip
    };
    int r = address_resolve_own(ag->set.serf_advertise, &options.addr, error);

    gossip->ag = ag;
    named_load(ag);
    nm_list_init(&gossip->exchanges);
    gossip->limit = net_limit_new(EXCHANGES_OF_ADDRESS);
    gossip_on_entropy(&options.seed, sizeof options.seed, gossip);
    server_tags(ag->server, ag->arena, &tags);
    if (r == 0)
        r = gossip_open_sockets(gossip, error);
    if (r < 0 && !ag->flags.dev) {
        net_limit_free(gossip->limit);
        free(gossip);
        return r;
    }
    if (r < 0) /* several -dev agents can share a machine */
        log_warn("gossip", "other servers cannot join this one", "reason", error->what,
                 NULL);
    gossip->protocol = gossip_new(&options, gossip_get_time(gossip));
    nm_wipe(keys, sizeof keys);
    ag->gossip = gossip;
    gossip_report_member(gossip, gossip_find_member(gossip->protocol, name));
    if (gossip_is_open(ag) && !ag->flags.dev)
        log_warn("server",
                 "neither server.encrypt nor tls protects this cluster: anyone who can "
                 "connect to its ports can read the traffic between servers, act as a "
                 "server, and read or change the whole state. Set server.encrypt ('nomad "
                 "operator gossip keyring generate')",
                 NULL);
    gossip->joining = joining_new(ag);
    gossip->finder = finder_new(ag, gossip->protocol, name);
    gossip_schedule_tick(gossip);
    return 0;
}

/* Checks whether all members had time to learn that this server leaves. This depends only
 * on elapsed time, so there is no event to wait for and a timer polls. */
static void gossip_check_left(void *arg)
{
    struct agent_gossip *gossip = arg;

    if (gossip_is_leaving(gossip->protocol) &&
        gossip_get_time(gossip) < gossip->give_up) {
        env_timer(gossip->ag->env, &gossip->leaving, 50 * NM_MILLISECOND,
                  gossip_check_left, gossip);
        return;
    }
    gossip->left(gossip->left_arg);
}

void agent_gossip_leave(struct agent_gossip *gossip, void (*done)(void *arg), void *arg)
{
    gossip->left = done;
    gossip->left_arg = arg;
    finder_leave(gossip->finder);
    finder_free(nm_take(&gossip->finder));
    gossip->give_up = gossip_get_time(gossip) + LEAVE_TIME;
    gossip_leave(gossip->protocol, gossip_get_time(gossip));
    gossip_schedule_tick(gossip);
    env_timer(gossip->ag->env, &gossip->leaving, 0, gossip_check_left, gossip);
}

size_t agent_gossip_count_others(const struct agent_gossip *gossip)
{
    return gossip->members;
}

static void member_find_failed(const struct gossip_member *member, void *arg)
{
    const char **name = arg;

    if (member->status == GOSSIP_FAILED)
        *name = member->name;
}

const char *agent_gossip_failed(const struct agent_gossip *gossip)
{
    const char *name = NULL;

    gossip_for_each_member(gossip->protocol, member_find_failed, &name);
    return name;
}

const char *agent_gossip_find_absent_region(const struct agent_gossip *gossip,
                                            struct nm_arena *arena)
{
    return gossip->finder ? finder_find_absent_region(gossip->finder, arena) : NULL;
}

int agent_gossip_force_leave(struct agent_gossip *gossip, const char *name, bool prune)
{
    int r = gossip_force_leave(gossip->protocol, gossip_get_time(gossip), name, prune);

    if (r == -ENOENT && gossip->finder)
        finder_forget_region(gossip->finder, name);
    gossip_schedule_tick(gossip);
    return r;
}

void agent_gossip_expel(void *agent, const char *name)
{
    agent_gossip_force_leave(((struct agent *)agent)->gossip, name, false);
}

static void member_count_by_status(const struct gossip_member *member, void *arg)
{
    size_t *n = arg;

    n[0]++;
    n[1] += member->status == GOSSIP_FAILED;
    n[2] += member->status == GOSSIP_LEFT;
}

void agent_gossip_stats(const struct agent_gossip *gossip, struct nm_buf *out)
{
    size_t n[3] = { 0 };

    gossip_for_each_member(gossip->protocol, member_count_by_status, n);
    nm_buf_printf(out,
                  ",\"serf\":{\"coordinate_resets\":\"0\",\"encrypted\":\"%s\",\"event_"
                  "queue\":\"0\","
                  "\"event_time\":\"1\",\"failed\":\"%zu\",\"health_score\":\"%d\","
                  "\"intent_queue\":\"0\",\"left\":\"%zu\",\"member_time\":\"1\","
                  "\"members\":\"%zu\","
                  "\"query_queue\":\"0\",\"query_time\":\"1\"}",
                  gossip->ag->gossip_keys.l.n ? "true" : "false", n[1],
                  gossip_health(gossip->protocol), n[2], n[0]);
}

void agent_gossip_close(struct agent_gossip *gossip)
{
    if (!gossip)
        return;
    finder_free(nm_take(&gossip->finder));
    env_timer_cancel(gossip->ag->env, &gossip->tick);
    joining_stop(gossip->joining);
    env_timer_cancel(gossip->ag->env, &gossip->leaving);
    net_udp_free(nm_take(&gossip->udp));
    if (gossip->listener)
        net_listener_free(nm_take(&gossip->listener));
    NM_LIST_EACH_SAFE (i, &gossip->exchanges) {
        struct gossip_exchange *exchange = NM_CONTAINER(i, struct gossip_exchange, item);

        if (exchange->dial) {
            net_dial_cancel(nm_take(&exchange->dial));
            nm_fail(&exchange->error, NM_ESHUTDOWN, "%s", nm_code_text(NM_ESHUTDOWN));
            exchange_end(exchange);
        } else if (exchange->conn) {
            net_close(exchange->conn);
        }
    }
}

void agent_gossip_free(struct agent_gossip *gossip)
{
    if (!gossip)
        return;
    gossip_free(gossip->protocol);
    net_limit_free(gossip->limit);
    joining_free(gossip->joining);
    free(gossip);
}
