/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which servers may join an open cluster, which has neither a gossip key nor TLS.
 * Any program that reaches its ports can claim to be a server. So the leader offers the
 * state only to servers on hosts that were named in one of these ways:
 *
 *    - in the configuration of a server
 *    - with `nomad server join`
 *    - by the cluster itself: one of its servers ran there before
 *
 * A server on another host is a stranger: it is listed, and gets no state, no vote and no
 * requests. The leader asks the voters whether the host was named to one of them:
 *
 *    leader -- ASK, number, host --> voter     at the address that the log has for it
 *    leader <-- YES, number -------- voter
 *
 * [H1] The number is a random nonce, and only the voter's address receives it, so no
 * other program can answer.
 *
 * [H2] A server without a log treats no server as a stranger: it waits until a cluster
 * adds it, or creates one with the servers that have the same bootstrap_expect.
 *
 * [H3] A follower that receives nothing from a leader asks the voters, too: the leader
 * can be a server that became a member after the last entry that this follower has. */
#include "server/internal.h"

#include "base/ip.h"
#include "base/logging/log.h"

#define MARK 'N' /* first byte; consensus messages begin with a different byte */
#define HEAD 10  /* bytes: MARK, type, number */
#define HOST_MAX NAMED_HOST_MAX
/* Interval for repeating the request: gossip messages can be lost. */
#define REQUEST_INTERVAL (5 * NM_SECOND)

enum { ASK, YES };

int named_decode(const uint8_t *p, size_t n, struct named_message *ret)
{
    memset(ret, 0, sizeof *ret);
    if (n < HEAD || n - HEAD >= sizeof ret->host || p[0] != MARK || p[1] > YES)
        return -EBADMSG;
    ret->is_answer = p[1] == YES;
    for (int i = 0; i < 8; i++)
        ret->number |= (uint64_t)p[2 + i] << (8 * i);
    memcpy(ret->host, p + HEAD, n - HEAD);
    return 0;
}

/* Copies the host of "host:port" or "[host]:port". */
static const char *address_get_host(const char *address, char out[HOST_MAX])
{
    const char *colon = strrchr(address, ':');
    size_t n = colon ? (size_t)(colon - address) : strlen(address);
    bool six = *address == '[' && n > 2;

    snprintf(out, HOST_MAX, "%.*s", (int)(six ? n - 2 : n), address + six);
    return out;
}

bool named_is_open(const struct server *s)
{
    return s->o.is_open && s->o.is_open(s->o.arg);
}

static void named_send_message(struct server *s, uint64_t to, const char *address,
                               int what, uint64_t number, const char *host)
{
    uint8_t out[HEAD + HOST_MAX] = { MARK, (uint8_t)what };
    size_t n = strlen(host);

    for (int i = 0; i < 8; i++)
        out[2 + i] = (uint8_t)(number >> (8 * i));
    memcpy(out + HEAD, host, n);
    if (s->o.send)
        s->o.send(s->o.arg, to, address, out, HEAD + n);
}

/* Returns true if this server is the leader, or has had no contact with a leader within
 * REQUEST_INTERVAL [H3]. */
static bool server_may_ask_voters(const struct server *s)
{
    struct consensus_stats st;

    consensus_get_stats(s->consensus, &st);
    return s->leader || st.last_contact_ns < 0 || st.last_contact_ns > REQUEST_INTERVAL;
}

/* Asks the voters whether they allow the host of `m`, a server whose host was not named
 * to this server. */
static void unknown_server_ask_voters(struct server *s, struct member *m,
                                      const struct consensus_server *in, size_t n)
{
    char host[HOST_MAX];

    if (!server_may_ask_voters(s) || env_mono(s->env) < m->ask_at)
        return;
    m->ask_at = env_mono(s->env) + REQUEST_INTERVAL;
    while (!m->question)
        s->env->entropy(s->env, &m->question, sizeof m->question);
    address_get_host(m->rpc_address, host);
    for (size_t i = 0; i < n; i++)
        if (in[i].id != s->id)
            named_send_message(s, in[i].id, in[i].address, ASK, m->question, host);
}

static void unknown_server_report(struct server *s, struct member *m)
{
    uint64_t hidden;

    if (m->reported || !s->leader ||
        !nm_repeat_pass(&s->strangers, env_mono(s->env), &hidden))
        return;
    m->reported = true;
    log_warn("server",
             "a server tries to join, but no operator has allowed its address, so it "
             "receives no state and no vote. If the server belongs to this cluster, run "
             "'nomad server join ADDRESS' on a member; otherwise protect the cluster "
             "with server.encrypt or tls",
             "name", m->pub.name, "address", m->pub.host, NM_REPEATED(hidden), NULL);
}

bool member_check_host(struct server *s, struct member *m)
{
    struct consensus_server in[CONSENSUS_SERVERS_MAX];
    bool was = m->foreign;
    char host[HOST_MAX];
    size_t n;

    if (!m->same_region || member_is_self(s, m) || !named_is_open(s) ||
        consensus_is_empty(s->consensus)) { /* [H2] */
        m->foreign = false;
        return was;
    }
    m->foreign = !s->o.named(s->o.arg, address_get_host(m->rpc_address, host));
    if (m->foreign && !m->doubted) {
        n = consensus_get_servers(s->consensus, in);
        unknown_server_ask_voters(s, m, in, n);
        unknown_server_report(s, m);
    }
    return m->foreign != was;
}

void members_name_known_hosts(struct server *s)
{
    struct consensus_server in[CONSENSUS_SERVERS_MAX];
    size_t n = named_is_open(s) ? consensus_get_servers(s->consensus, in) : 0;
    char host[HOST_MAX];

    for (size_t i = 0; i < n; i++)
        if (!s->o.named(s->o.arg, address_get_host(in[i].address, host)))
            s->o.name_host(s->o.arg, host);
}

bool server_trusts(const struct server *s, uint64_t id)
{
    const struct member *m = member_by_id(s, id);

    return m ? consensus_is_empty(s->consensus) || (!m->doubted && !m->foreign)
             : server_region_of(s, id) != NULL;
}

bool named_receive(struct server *s, uint64_t from, const uint8_t *p, size_t n)
{
    const struct member *asker = member_by_id(s, from);
    struct named_message in;
    char host[HOST_MAX];

    if (n < HEAD || p[0] != MARK)
        return false;
    if (named_decode(p, n, &in) < 0 || !named_is_open(s))
        return true;
    if (!in.is_answer && asker && member_is_up(asker) && s->o.named(s->o.arg, in.host))
        named_send_message(s, from, asker->rpc_address, YES, in.number, "");
    for (const struct member *m = member_next(s, NULL); m && in.is_answer && in.number;
         m = member_next(s, m))
        if (m->question == in.number) /* [H1] */
            s->o.name_host(s->o.arg, address_get_host(m->rpc_address, host));
    return true;
}
