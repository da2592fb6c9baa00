/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the list of servers that the gossip reports, and adds servers to or removes them
 * from the Raft configuration.
 *
 *    no server has a log yet: form.c creates the cluster
 *    the leader: alive and not in the configuration -> added as a voter
 *                left or failed, and in it          -> removed
 *                in it, and unknown to the gossip   -> removed after a while
 *
 * [F4] If servers use TLS, the gossip alone proves nothing: any program that has the
 * gossip key can claim to be a server. A member counts as a server when a connection to
 * its RPC address has shown a server's certificate. Until then it is not listed, and gets
 * no requests and no vote.
 *
 * [F5] Without TLS and without a gossip key, a server must answer at its RPC address with
 * its ID, and an operator must have named its host (allowed_servers.c).
 *
 * [F3] A server that has created a cluster of its own (bootstrap_expect = 1) is not added
 * to another cluster, because its log would be lost. Its own cluster adds it again. */
#include "server/internal.h"

#include "base/backoff.h"
#include "base/logging/log.h"
#include "base/logging/metric.h"
#include "server/cluster/vote.h"

/* Interval for comparing the health of servers with the configuration. Health depends on
 * the time since the last contact, so it can change without an event. */
#define CHECK_EVERY_NS (1 * NM_SECOND)
/* longest time between two comparisons of the members with the Raft configuration; a
 * comparison adds a server again that was removed by hand */
#define RECONCILE_EVERY_NS (60 * NM_SECOND)
/* how long a failed server stays in the configuration, because its machine may only be
 * suspended */
#define FAILED_GRACE_NS (25 * NM_SECOND)
#define CHANGE_RETRY_NS (5 * NM_SECOND) /* time until a failed change is tried again */
/* after this time, a new leader has learned of all live servers through gossip */
#define UNKNOWN_GRACE_NS (60 * NM_SECOND)

struct members {
    struct server *s;
    struct nm_list all;
    struct nm_timer timer;
    int64_t led; /* monotonic time of the first check in this term */
    /* ID of the server that is being removed although the gossip does not know it; 0:
     * none */
    uint64_t expelled;
    /* IDs of servers that had failed or left when the gossip forgot them */
    uint64_t gone[CONSENSUS_SERVERS_MAX];
    size_t gone_n; /* total ever added; the array is a ring of the latest ones */
    /* Servers that replace a voter, because its machine came back with an empty disk. */
    uint64_t successors[CONSENSUS_SERVERS_MAX];
    size_t successors_n; /* total ever added; the array is a ring of the latest ones */
    uint64_t term;       /* term of the last check as leader */
    uint64_t autopilot;  /* index of the autopilot configuration at that check */
    int64_t reconcile;   /* monotonic time of the next comparison */
    struct nm_repeat doubts, others, apart; /* limits for log lines of one kind */
    /* true once it was logged that the other servers have a newer version */
    bool outdated;
    bool has_reported_founding; /* members_report_founding() has logged */
};

/* ---- members ----------------------------------------------------------------------- */
uint64_t member_id(const char *node_id)
{
    return nm_hash64(node_id, strlen(node_id), 0) | 1;
}

/* A "leaving" member counts as alive until it has left, because it may not know that
 * another member has marked it as leaving. */
static bool status_is_alive(const char *status)
{
    return nm_streq(status, "alive") || nm_streq(status, "leaving");
}

bool member_is_self(const struct server *s, const struct member *m)
{
    return m->id == s->id && !strcmp(m->pub.name, s->name_region);
}

bool member_is_listed(const struct server *s, const struct member *m)
{
    return !m->doubted || named_is_open(s);
}

bool member_is_up(const struct member *m)
{
    return m->same_region && !m->doubted && !m->foreign && status_is_alive(m->pub.status);
}

const struct member *member_next(const struct server *s, const struct member *after)
{
    const struct nm_list *i = after ? after->item.next : s->members->all.next;

    return i == &s->members->all ? NULL : NM_CONTAINER(i, const struct member, item);
}

const struct member *member_by_id(const struct server *s, uint64_t id)
{
    const struct member *doubted = NULL; /* another member may claim the same ID */

    for (const struct member *m = member_next(s, NULL); m && id; m = member_next(s, m)) {
        if (!m->same_region || m->id != id)
            continue;
        if (!m->doubted && !m->foreign)
            return m;
        doubted = m;
    }
    return doubted;
}

bool server_has_member(const struct server *s, uint64_t id)
{
    return member_by_id(s, id) != NULL;
}

const char *server_address(const struct server *s, const char *who)
{
    if (nm_streq(who, "leader"))
        return server_leader_address(s);
    if (nm_streq(who, s->name_region) || nm_streq(who, s->node_id))
        return s->o.rpc_address;
    for (const struct member *m = member_next(s, NULL); m; m = member_next(s, m))
        if (member_is_up(m) && (nm_streq(who, m->pub.name) || nm_streq(who, m->node_id)))
            return m->rpc_address;
    return NULL;
}

size_t server_get_other_addresses(const struct server *s, const char **out, size_t max)
{
    size_t n = 0;

    for (const struct member *m = member_next(s, NULL); m && n < max;
         m = member_next(s, m))
        if (member_is_up(m) && m->id != s->id)
            out[n++] = m->rpc_address;
    return n;
}

/* ---- other regions ----------------------------------------------------------------- */
void server_regions(const struct server *s, struct nm_arena *a, nomad_strings *ret)
{
    nm_strings_push(a, ret, s->o.region);
    for (const struct member *m = member_next(s, NULL); m; m = member_next(s, m)) {
        uint32_t i = 0;

        while (i < ret->n && strcmp(ret->v[i], m->region))
            i++;
        if (i == ret->n && *m->region && !m->doubted && !nm_streq(m->pub.status, "left"))
            nm_strings_push(a, ret, m->region);
    }
    qsort(ret->v, ret->n, sizeof *ret->v, nm_text_compare);
}

static size_t members_get_region_addresses(const struct server *s, const char *region,
                                           bool exists, const char **out, size_t max)
{
    size_t n = 0;

    for (const struct member *m = member_next(s, NULL); m && n < max;
         m = member_next(s, m))
        if (*m->region && !m->doubted && !m->foreign && !strcmp(m->region, region) &&
            (exists ? status_is_alive(m->pub.status) : nm_streq(m->pub.status, "failed")))
            out[n++] = m->rpc_address;
    return n;
}

size_t server_get_region_addresses(const struct server *s, const char *region,
                                   const char **out, size_t max)
{
    size_t n = members_get_region_addresses(s, region, true, out, max);

    return n ? n : members_get_region_addresses(s, region, false, out, max);
}

const char *server_region_of(const struct server *s, uint64_t id)
{
    for (const struct member *m = member_next(s, NULL); m; m = member_next(s, m))
        if (*m->region && !m->same_region && m->id == id)
            return m->region;
    return NULL;
}

static struct member *members_find(struct members *ms, const char *name)
{
    NM_LIST_EACH(i, &ms->all)
    {
        struct member *m = NM_CONTAINER(i, struct member, item);

        if (!strcmp(m->pub.name, name))
            return m;
    }
    return NULL;
}

static void member_free(struct member *m)
{
    nm_list_del(&m->item);
    nm_arena_unref(m->a);
    free(m);
}

static void member_fill(struct server *s, struct member *m,
                        const struct server_member *from)
{
    struct nm_arena *a = nm_arena_new(), *old = m->a;
    const char *host, *port, *was = m->rpc_address;
    uint64_t id = m->id;

    m->pub = *from;
    m->pub.name = nm_arena_str(a, from->name);
    m->pub.host = nm_arena_str(a, from->host);
    m->pub.status = nm_arena_str(a, from->status);
    m->pub.tags = (nomad_map){ 0 };
    for (uint32_t i = 0; i < from->tags.n; i++)
        nm_map_set(a, &m->pub.tags, nm_arena_str(a, from->tags.k[i]),
                   nm_arena_str(a, from->tags.v[i]));
    m->a = a;
    host = nm_s(nm_map_value(&m->pub.tags, "rpc_addr"));
    port = nm_s(nm_map_value(&m->pub.tags, "port"));
    m->node_id = nm_s(nm_map_value(&m->pub.tags, "id"));
    m->rpc_address =
        nm_arena_printf(a, strchr(host, ':') ? "[%s]:%s" : "%s:%s", host, port);
    m->region = nm_streq(nm_map_value(&m->pub.tags, "role"), SERVER_ROLE) &&
                        nm_is_uuid(m->node_id) && *host && *port &&
                        strlen(m->rpc_address) < CONSENSUS_ADDRESS_MAX
                    ? nm_s(nm_map_value(&m->pub.tags, "region"))
                    : "";
    m->same_region = *m->region && !strcmp(m->region, s->o.region);
    m->id = *m->region ? member_id(m->node_id) : 0;
    m->proven = m->proven && m->id == id && nm_streq(m->rpc_address, was);
    nm_arena_unref(old);
}

/* Requests a proof from the member if it must prove that it is a server [F4]. */
static void member_check_proof(struct server *s, struct member *m)
{
    int64_t now = env_mono(s->env);
    uint64_t hidden;

    if (m->proven || member_is_self(s, m) || !status_is_alive(m->pub.status) ||
        (!*m->region && named_is_open(s)))
        return;
    if (!m->doubted) {
        m->doubted = s->o.must_prove && s->o.must_prove(s->o.arg);
        m->prove_at = now;
        m->prove_pause = CHECK_EVERY_NS;
    }
    if (!m->doubted || now < m->prove_at)
        return;
    if (*m->region)
        s->o.prove(s->o.arg, m->region, m->rpc_address);
    if (!m->logged && m->prove_pause > 8 * CHECK_EVERY_NS &&
        nm_repeat_pass(&s->members->doubts, now, &hidden)) {
        log_error("server",
                  named_is_open(s)
                      ? "a gossip member does not respond as a server and is ignored. If "
                        "it belongs to this cluster, check that its address can be "
                        "reached; otherwise protect the cluster with server.encrypt"
                      : "a gossip member does not present a server certificate and is "
                        "ignored. If it belongs to this cluster, check that its address "
                        "can be reached; if you do not know it, change the gossip key",
                  "name", m->pub.name, "address",
                  *m->region ? m->rpc_address : m->pub.host, NM_REPEATED(hidden), NULL);
        m->logged = true;
    }
    m->prove_at = now + m->prove_pause;
    m->prove_pause =
        nm_backoff_double(m->prove_pause, CHECK_EVERY_NS, RECONCILE_EVERY_NS);
}

static void members_check(void *arg);

static void members_schedule_check(struct members *ms)
{
    ms->reconcile = 0;
    if (ms->s->started)
        env_timer(ms->s->env, &ms->timer, 0, members_check, ms);
}

void server_update_member(struct server *s, const struct server_member *from)
{
    struct member *m = members_find(s->members, from->name);
    const char *role = nm_map_value(&from->tags, "role");
    uint64_t hidden;

    nm_assert_loop();
    if (!m) {
        m = nm_alloc(sizeof *m);
        nm_list_add(&s->members->all, &m->item);
        if (nm_streq(role, "nomad") &&
            nm_streq(nm_map_value(&from->tags, "region"), s->o.region) &&
            nm_repeat_pass(&s->members->others, env_mono(s->env), &hidden))
            log_error("server",
                      "this region contains a server of HashiCorp Nomad. Servers of both "
                      "programs cannot form one cluster: remove one kind",
                      "name", from->name, "address", from->host, NM_REPEATED(hidden),
                      NULL);
    }
    if (!member_is_up(m) || !status_is_alive(from->status))
        m->since = env_mono(s->env);
    member_fill(s, m, from);
    member_check_proof(s, m);
    member_check_host(s, m);
    members_schedule_check(s->members);
}

void server_confirm_member(struct server *s, uint64_t id, const char *address)
{
    NM_LIST_EACH(i, &s->members->all)
    {
        struct member *m = NM_CONTAINER(i, struct member, item);

        if (m->id != id || !nm_streq(m->rpc_address, address))
            continue;
        m->proven = true;
        if (!m->doubted)
            continue;
        m->doubted = m->logged = false;
        members_schedule_check(s->members);
    }
}

void server_remove_member(struct server *s, const char *name)
{
    struct member *m = members_find(s->members, name);

    if (!m)
        return;
    if (m->same_region)
        form_forget_server(s, m->id);
    if (m->same_region && !status_is_alive(m->pub.status))
        s->members->gone[s->members->gone_n++ % NM_COUNT(s->members->gone)] = m->id;
    member_free(m);
    members_schedule_check(s->members);
}

/* ---- our tags ---------------------------------------------------------------------- */
void server_tags(const struct server *s, struct nm_arena *a, nomad_map *ret)
{
    const char *addr = s->o.rpc_address, *colon = strrchr(addr, ':');
    size_t n = (size_t)(colon - addr);
    bool six = *addr == '[';

    nm_map_set(a, ret, "role", SERVER_ROLE);
    nm_map_set(a, ret, SERVER_SPEAKS, nm_arena_printf(a, "%d", SERVER_SPEAKS_OWN));
    nm_map_set(a, ret, "region", s->o.region);
    nm_map_set(a, ret, "dc", s->o.datacenter);
    nm_map_set(a, ret, "id", s->node_id);
    nm_map_set(a, ret, "build", NM_COMPAT_VERSION);
    nm_map_set(a, ret, "revision", NM_VERSION);
    nm_map_set(a, ret, "vsn", "1");
    nm_map_set(a, ret, "raft_vsn", "3");
    nm_map_set(a, ret, "rpc_addr", nm_arena_strn(a, addr + six, n - 2 * six));
    nm_map_set(a, ret, "port", nm_arena_str(a, colon + 1));
    nm_map_set(a, ret, "expect",
               nm_arena_printf(a, "%d", NM_MAX(s->o.bootstrap_expect, 0)));
    if (s->o.bootstrap_expect == 1 && !consensus_is_empty(s->consensus)) {
        nm_map_set(a, ret, "bootstrap", "1");
        nm_map_set(a, ret, SERVER_ORIGIN, origin_format(s, a));
    }
    if (s->o.reader)
        nm_map_set(a, ret, "nonvoter", "1");
    if (*s->o.zone)
        nm_map_set(a, ret, "ap_zone", s->o.zone);
    if (*s->o.upgrade_version)
        nm_map_set(a, ret, "ap_version", s->o.upgrade_version);
}

/* ---- configuration of the cluster (leader) ----------------------------------------- */
struct change {
    struct server *s;
    uint64_t id;
    bool add;
    enum consensus_role role;
    /* used instead of the name if the gossip does not know the server */
    char address[CONSENSUS_ADDRESS_MAX];
};

static void member_on_changed(void *arg, const struct nm_error *e, uint64_t index)
{
    struct change *x = arg;
    struct member *m = (struct member *)(uintptr_t)member_by_id(x->s, x->id);
    const char *name = m ? m->pub.name : x->address;

    (void)index;
    if (m) {
        m->changing = false;
        if (x->add)
            m->unreachable = e && e->code == -ETIMEDOUT;
    }
    if (x->s->members->expelled == x->id)
        x->s->members->expelled = 0;
    /* Check again: the server may have come back or left meanwhile, or another server of
     * its zone may have become a voter first. */
    if (!e)
        members_schedule_check(x->s->members);
    x->s->members->reconcile =
        NM_MIN(x->s->members->reconcile, env_mono(x->s->env) + CHANGE_RETRY_NS);
    if (e)
        log_warn("server",
                 x->add ? "a server could not be added to the cluster"
                        : "a server could not be removed from the cluster",
                 "name", name, "reason", e->what, NULL);
    else
        log_info("server",
                 x->add && x->role != CONSENSUS_VOTER
                     ? "a server was added to the cluster as a non-voter"
                 : x->add ? "a server has joined the cluster"
                          : "a server has left the cluster",
                 "name", name, NULL);
    if (!e && !x->add && m && nm_streq(m->pub.status, "failed") && x->s->o.expel)
        x->s->o.expel(x->s->o.arg, name);
    free(x);
}

static void member_change_role(struct server *s, struct member *m, bool add,
                               enum consensus_role role)
{
    struct change *x = nm_alloc(sizeof *x);

    *x = (struct change){ .s = s, .id = m->id, .add = add, .role = role };
    m->changing = true;
    if (add)
        consensus_add_server(s->consensus, m->id, m->rpc_address, role, member_on_changed,
                             x);
    else
        consensus_remove_server(s->consensus, m->id, member_on_changed, x);
}

/* Removes a server that the gossip does not know: it stopped before this leadership term,
 * or its machine came back as a new server. */
static void members_remove_unknown(struct server *s, const struct consensus_server *who)
{
    struct change *x = nm_alloc(sizeof *x);

    *x = (struct change){ .s = s, .id = who->id };
    snprintf(x->address, sizeof x->address, "%s", who->address);
    s->members->expelled = who->id;
    consensus_remove_server(s->consensus, who->id, member_on_changed, x);
}

/* Returns true if another server now uses the address of `who`. */
static bool server_address_is_reused(const struct server *s,
                                     const struct consensus_server *who)
{
    for (const struct member *m = member_next(s, NULL); m; m = member_next(s, m))
        if (member_is_up(m) && nm_streq(m->rpc_address, who->address))
            return true;
    return false;
}

/* Returns true if the server had failed or left before the gossip forgot it (force-leave
 * -prune). */
static bool server_was_forgotten(const struct members *ms, uint64_t id)
{
    for (size_t i = 0; i < NM_MIN(ms->gone_n, NM_COUNT(ms->gone)); i++)
        if (ms->gone[i] == id)
            return true;
    return false;
}

static bool server_is_dead(struct server *s, const struct consensus_server *who)
{
    const struct member *m = member_by_id(s, who->id);
    int64_t sure = s->members->led + UNKNOWN_GRACE_NS;

    if (who->id == s->id)
        return false;
    if (m && nm_streq(m->pub.status, "failed")) {
        int64_t over = m->since + FAILED_GRACE_NS;

        if (env_mono(s->env) >= over)
            return true;
        s->members->reconcile = NM_MIN(s->members->reconcile, over);
    }
    if (m)
        return false;
    if (server_address_is_reused(s, who) || server_was_forgotten(s->members, who->id) ||
        (env_mono(s->env) >= sure &&
         consensus_peer_silence_ns(s->consensus, who->id) >= UNKNOWN_GRACE_NS))
        return true;
    if (env_mono(s->env) < sure)
        s->members->reconcile = NM_MIN(s->members->reconcile, sure);
    return false;
}

/* Removes dead servers, so that the cluster can tolerate the next failure. A server that
 * comes back is added again. Never removes more than a minority at a time, and keeps at
 * least min_quorum voters. */
static void members_remove_dead(struct server *s, const struct consensus_server *in,
                                size_t n)
{
    const struct nm_autopilot_config *cfg = store_autopilot_config(s->store);
    int64_t voters = 0, may;

    for (size_t i = 0; i < n; i++)
        voters += in[i].role == CONSENSUS_VOTER;
    may = (voters - 1) / 2;
    for (size_t i = 0; cfg->cleanup_dead_servers && i < n; i++) {
        struct member *m = (struct member *)(uintptr_t)member_by_id(s, in[i].id);

        if (!server_is_dead(s, &in[i]))
            continue;
        if (in[i].role == CONSENSUS_VOTER) {
            if (may < 1 || voters - 1 < cfg->min_quorum)
                continue;
            may--;
            voters--;
        }
        if (m && !m->changing)
            member_change_role(s, m, false, CONSENSUS_VOTER);
        else if (!m && !s->members->expelled)
            members_remove_unknown(s, &in[i]);
    }
}

static bool server_is_voter(const struct consensus_server *in, size_t n, uint64_t id)
{
    for (size_t i = 0; i < n; i++)
        if (in[i].id == id)
            return in[i].role == CONSENSUS_VOTER;
    return false;
}

/* Returns the server in the Raft configuration that had this member's address before.
 * This happens when a machine comes back with an empty disk, or is replaced. The Raft
 * library allows each address only once in a configuration. Returns NULL if the server
 * with this address is still alive: one of the two advertises a wrong address, and the
 * cluster must not lose a voter for that. The old server can still be replaced by mistake
 * if it was down at that moment. The new server then never receives the state, and the
 * old server replaces it when it is back. */
static const struct consensus_server *
member_find_predecessor(const struct server *s, const struct member *m,
                        const struct consensus_server *in, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        const struct member *old = member_by_id(s, in[i].id);

        if (in[i].id == m->id || !nm_streq(in[i].address, m->rpc_address))
            continue;
        if (in[i].id == s->id || m->unreachable)
            return NULL;
        return old && member_is_up(old) && !old->unreachable ? NULL : &in[i];
    }
    return NULL;
}

/* Returns true if the member advertises a wrong address: it never received the state, and
 * another live member has the same address. */
static bool member_has_wrong_address(const struct server *s, const struct member *m)
{
    for (const struct member *o = member_next(s, NULL); o && m->unreachable;
         o = member_next(s, o))
        if (o != m && member_is_up(o) && nm_streq(o->rpc_address, m->rpc_address))
            return true;
    return false;
}

static void members_add_successor(struct members *ms, uint64_t id)
{
    ms->successors[ms->successors_n++ % NM_COUNT(ms->successors)] = id;
}

/* Returns the monotonic time at which the member may become a voter, which is after the
 * stabilization time. A server that replaces a voter may vote as soon as it has the
 * state, because the cluster lacks that vote until then. */
static int64_t member_stable_since(const struct server *s, const struct member *m)
{
    const struct members *ms = s->members;

    for (size_t i = 0; i < NM_MIN(ms->successors_n, NM_COUNT(ms->successors)); i++)
        if (ms->successors[i] == m->id)
            return m->since;
    return m->since + store_autopilot_config(s->store)->server_stabilization_time.ns;
}

static bool member_should_vote(const struct server *s, const struct member *who,
                               const struct consensus_server *in, size_t n)
{
    const struct nm_autopilot_config *cfg = store_autopilot_config(s->store);
    struct vote_server all[2 * CONSENSUS_SERVERS_MAX];
    size_t count = 0, at = 0;

    for (const struct member *m = member_next(s, NULL); m && count < NM_COUNT(all);
         m = member_next(s, m)) {
        if (!m->same_region)
            continue;
        if (m == who)
            at = count;
        all[count++] = (struct vote_server){
            /* Use the lowest ID, 0, for the leader, so that it wins ties and keeps its
             * vote. */
            .id = m->id == s->id ? 0 : m->id,
            .zone = nm_s(nm_map_value(&m->pub.tags, "ap_zone")),
            .version = nm_s(nm_map_value(&m->pub.tags, "ap_version")),
            .reader = nm_map_value(&m->pub.tags, "nonvoter"),
            .alive = member_is_up(m),
            .votes = server_is_voter(in, n, m->id),
            .steady = member_stable_since(s, m) <= env_mono(s->env)
        };
    }
    return vote_wanted(all, count, at,
                       (struct vote_rules){ cfg->enable_redundancy_zones,
                                            cfg->enable_custom_upgrades &&
                                                !cfg->disable_upgrade_migration });
}

/* Transfers leadership if this server should not vote. The new leader then makes this
 * server a non-voter. */
static void server_yield_to_newer_version(struct server *s,
                                          const struct consensus_server *in, size_t n)
{
    const struct member *own = member_by_id(s, s->id);

    if (!own || member_should_vote(s, own, in, n))
        return;
    for (const struct member *m = member_next(s, NULL); m; m = member_next(s, m))
        if (m != own && member_is_up(m) && server_is_voter(in, n, m->id) &&
            member_should_vote(s, m, in, n)) {
            log_info("server",
                     "transferring leadership to a server of a newer "
                     "version",
                     "name", m->pub.name, NULL);
            consensus_transfer_leadership(s->consensus, m->id);
            return;
        }
}

static void members_reconcile(struct server *s)
{
    struct consensus_server in[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(s->consensus, in);
    uint64_t hidden;

    NM_LIST_EACH(i, &s->members->all)
    {
        struct member *m = NM_CONTAINER(i, struct member, item);
        enum consensus_role role =
            /* A server stays a spare, without the state, if the leader was lost while
             * adding it. */
            CONSENSUS_SPARE;
        bool inside = false;

        for (size_t k = 0; k < n; k++)
            if (in[k].id == m->id) {
                inside = true;
                role = in[k].role;
            }
        if (!m->same_region || m->changing || m->id == s->id ||
            (member_is_up(m) && member_has_wrong_address(s, m)))
            continue;
        if (inside && nm_streq(m->pub.status, "left"))
            member_change_role(s, m, false, CONSENSUS_VOTER);
        else if (member_is_up(m) && !inside && member_has_other_origin(s, m)) {
            if (!m->refused && /* [F3] */
                nm_repeat_pass(&s->members->apart, env_mono(s->env), &hidden))
                log_error(
                    "server",
                    "a server belongs to another cluster and cannot join; set its "
                    "bootstrap_expect to the value of this cluster, and start it with an "
                    "empty data_dir",
                    "name", m->pub.name, NM_REPEATED(hidden), NULL);
            m->refused = true;
        } else if (member_is_up(m) && !inside && member_is_outdated(s, m, in, n)) {
            member_report_outdated(m);
        } else if (member_is_up(m) && !inside && member_find_predecessor(s, m, in, n)) {
            const struct consensus_server *old = member_find_predecessor(s, m, in, n);

            if (s->members->expelled)
                continue;
            if (old->role == CONSENSUS_VOTER)
                members_add_successor(s->members, m->id);
            members_remove_unknown(s, old);
        } else if (member_is_up(m)) {
            enum consensus_role wanted =
                member_should_vote(s, m, in, n) ? CONSENSUS_VOTER : CONSENSUS_STANDBY;

            if (!inside || role != wanted)
                member_change_role(s, m, true, wanted);
            if (member_stable_since(s, m) > env_mono(s->env))
                s->members->reconcile =
                    NM_MIN(s->members->reconcile, member_stable_since(s, m));
        }
    }
    members_remove_dead(s, in, n);
    server_yield_to_newer_version(s, in, n);
}

/* ---- periodic check ---------------------------------------------------------------- */
/* Logs once that the settings of a single server are unsafe in a larger cluster. */
static void members_report_founding(struct members *members)
{
    struct consensus_server servers[CONSENSUS_SERVERS_MAX];

    if (!members->s->o.founds_again || members->has_reported_founding ||
        consensus_get_servers(members->s->consensus, servers) < 2)
        return;
    members->has_reported_founding = true;
    log_warn("server",
             "the cluster has several servers, but this server would create a second "
             "cluster after the loss of its disk. Replace bootstrap_expect = 1 by "
             "server_join with the addresses of the other servers",
             NULL);
}

static void members_check(void *arg)
{
    struct members *ms = arg;
    struct server *s = ms->s;
    int64_t began;

    if (s->stopping || s->dead)
        return;
    members_name_known_hosts(s);
    members_report_founding(ms);
    progress_report(s);
    if (!ms->outdated)
        ms->outdated = server_report_if_outdated(s);
    NM_LIST_EACH(i, &ms->all)
    {
        struct member *m = NM_CONTAINER(i, struct member, item);

        member_check_proof(s, m);
        if (member_check_host(s, m))
            ms->reconcile = 0;
    }
    if (s->ready && (s->term != ms->term || env_mono(s->env) >= ms->reconcile ||
                     ms->autopilot != store_autopilot_config(s->store)->modify_index)) {
        if (s->term != ms->term)
            ms->led = env_mono(s->env);
        ms->term = s->term;
        ms->autopilot = store_autopilot_config(s->store)->modify_index;
        began = env_mono(s->env);
        ms->reconcile = began + RECONCILE_EVERY_NS;
        members_reconcile(s);
        env_measure_since(s->env, NM_M_RPC_TIME, "leader.reconcile", NULL, began);
    } else if (consensus_is_empty(s->consensus)) {
        form_try_bootstrap(s);
    }
    env_timer(s->env, &ms->timer, CHECK_EVERY_NS, members_check, ms);
}

struct members *members_new(struct server *s)
{
    struct members *ms = nm_alloc(sizeof *ms);

    ms->s = s;
    nm_list_init(&ms->all);
    return ms;
}

void members_free(struct members *ms)
{
    if (!ms)
        return;
    env_timer_cancel(ms->s->env, &ms->timer);
    while (!nm_list_empty(&ms->all))
        member_free(NM_CONTAINER(ms->all.next, struct member, item));
    free(ms);
}
