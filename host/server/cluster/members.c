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
 * to another cluster, because its log would be lost. Its own cluster adds it again.
 *
 * [F8] A single server that would create a cluster again after the loss of its disk adds
 * no server. In a larger cluster it only warns: the others can need its vote. */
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

struct cluster_members {
    struct server *server;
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
    return nm_state_is(status, NM_MEMBER_ALIVE) || nm_state_is(status, NM_MEMBER_LEAVING);
}

bool member_is_self(const struct server *server, const struct cluster_member *member)
{
    return member->id == server->id && !strcmp(member->pub.name, server->name_region);
}

bool member_is_listed(const struct server *server, const struct cluster_member *member)
{
    return !member->doubted || named_is_open(server);
}

bool member_is_up(const struct cluster_member *member)
{
    return member->same_region && !member->doubted && !member->foreign &&
           status_is_alive(member->pub.status);
}

const struct cluster_member *member_next(const struct server *server,
                                         const struct cluster_member *after)
{
    const struct nm_list *i = after ? after->item.next : server->members->all.next;

    return i == &server->members->all
               ? NULL
               : NM_CONTAINER(i, const struct cluster_member, item);
}

const struct cluster_member *member_by_id(const struct server *server, uint64_t id)
{
    const struct cluster_member *doubted =
        NULL; /* another member may claim the same ID */

    for (const struct cluster_member *member = member_next(server, NULL); member && id;
         member = member_next(server, member)) {
        if (!member->same_region || member->id != id)
            continue;
        if (!member->doubted && !member->foreign)
            return member;
        doubted = member;
    }
    return doubted;
}

bool server_has_member(const struct server *server, uint64_t id)
{
    return member_by_id(server, id) != NULL;
}

const char *server_address(const struct server *server, const char *who)
{
    if (nm_streq(who, "leader"))
        return server_leader_address(server);
    if (nm_streq(who, server->name_region) || nm_streq(who, server->node_id))
        return server->o.rpc_address;
    for (const struct cluster_member *member = member_next(server, NULL); member;
         member = member_next(server, member))
        if (member_is_up(member) &&
            (nm_streq(who, member->pub.name) || nm_streq(who, member->node_id)))
            return member->rpc_address;
    return NULL;
}

size_t server_get_other_addresses(const struct server *server, const char **out,
                                  size_t max)
{
    size_t n = 0;

    for (const struct cluster_member *member = member_next(server, NULL);
         member && n < max; member = member_next(server, member))
        if (member_is_up(member) && member->id != server->id)
            out[n++] = member->rpc_address;
    return n;
}

const char *server_find_unknown_peer(const struct server *server)
{
    struct consensus_server peers[CONSENSUS_SERVERS_MAX];
    size_t count = consensus_get_servers(server->consensus, peers);

    for (size_t i = 0; i < count; i++)
        if (peers[i].id != server->id && !server_has_member(server, peers[i].id))
            return peers[i].address;
    return NULL;
}

/* ---- other regions ----------------------------------------------------------------- */
void server_regions(const struct server *server, struct nm_arena *arena,
                    nomad_strings *ret)
{
    nm_strings_push(arena, ret, server->o.region);
    for (const struct cluster_member *member = member_next(server, NULL); member;
         member = member_next(server, member)) {
        uint32_t i = 0;

        while (i < ret->n && strcmp(ret->v[i], member->region))
            i++;
        if (i == ret->n && *member->region && !member->doubted &&
            !nm_state_is(member->pub.status, NM_MEMBER_LEFT))
            nm_strings_push(arena, ret, member->region);
    }
    qsort(ret->v, ret->n, sizeof *ret->v, nm_text_compare);
}

static size_t members_get_region_addresses(const struct server *server,
                                           const char *region, bool exists,
                                           const char **out, size_t max)
{
    size_t n = 0;

    for (const struct cluster_member *member = member_next(server, NULL);
         member && n < max; member = member_next(server, member))
        if (*member->region && !member->doubted && !member->foreign &&
            !strcmp(member->region, region) &&
            (exists ? status_is_alive(member->pub.status)
                    : nm_state_is(member->pub.status, NM_MEMBER_FAILED)))
            out[n++] = member->rpc_address;
    return n;
}

size_t server_get_region_addresses(const struct server *server, const char *region,
                                   const char **out, size_t max)
{
    size_t n = members_get_region_addresses(server, region, true, out, max);

    return n ? n : members_get_region_addresses(server, region, false, out, max);
}

const char *server_region_of(const struct server *server, uint64_t id)
{
    for (const struct cluster_member *member = member_next(server, NULL); member;
         member = member_next(server, member))
        if (*member->region && !member->same_region && member->id == id)
            return member->region;
    return NULL;
}

static struct cluster_member *members_find(struct cluster_members *ms, const char *name)
{
    NM_LIST_EACH (i, &ms->all) {
        struct cluster_member *member = NM_CONTAINER(i, struct cluster_member, item);

        if (!strcmp(member->pub.name, name))
            return member;
    }
    return NULL;
}

static void member_free(struct cluster_member *member)
{
    nm_list_del(&member->item);
    nm_arena_unref(member->arena);
    free(member);
}

static void member_fill(struct server *server, struct cluster_member *member,
                        const struct server_member *from)
{
    struct nm_arena *arena = nm_arena_new(), *old = member->arena;
    const char *host, *port, *was = member->rpc_address;
    uint64_t id = member->id;

    member->pub = *from;
    member->pub.name = nm_arena_str(arena, from->name);
    member->pub.host = nm_arena_str(arena, from->host);
    member->pub.status = nm_arena_str(arena, from->status);
    member->pub.tags = (nomad_map){ 0 };
    for (uint32_t i = 0; i < from->tags.n; i++)
        nm_map_set(arena, &member->pub.tags, nm_arena_str(arena, from->tags.k[i]),
                   nm_arena_str(arena, from->tags.v[i]));
    member->arena = arena;
    host = nm_s(nm_map_value(&member->pub.tags, "rpc_addr"));
    port = nm_s(nm_map_value(&member->pub.tags, "port"));
    member->node_id = nm_s(nm_map_value(&member->pub.tags, "id"));
    member->rpc_address =
        nm_arena_printf(arena, strchr(host, ':') ? "[%s]:%s" : "%s:%s", host, port);
    member->region = nm_streq(nm_map_value(&member->pub.tags, "role"), SERVER_ROLE) &&
                             nm_is_uuid(member->node_id) && *host && *port &&
                             strlen(member->rpc_address) < CONSENSUS_ADDRESS_MAX
                         ? nm_s(nm_map_value(&member->pub.tags, "region"))
                         : "";
    member->same_region = *member->region && !strcmp(member->region, server->o.region);
    member->id = *member->region ? member_id(member->node_id) : 0;
    member->proven =
        member->proven && member->id == id && nm_streq(member->rpc_address, was);
    nm_arena_unref(old);
}

/* Requests a proof from the member if it must prove that it is a server [F4]. */
static void member_check_proof(struct server *server, struct cluster_member *member)
{
    int64_t now = env_mono(server->env);
    uint64_t hidden;

    if (member->proven || member_is_self(server, member) ||
        !status_is_alive(member->pub.status) ||
        (!*member->region && named_is_open(server)))
        return;
    if (!member->doubted) {
        member->doubted = server->o.must_prove && server->o.must_prove(server->o.arg);
        member->prove_at = now;
        member->prove_pause = CHECK_EVERY_NS;
    }
    if (!member->doubted || now < member->prove_at)
        return;
    if (*member->region)
        server->o.prove(server->o.arg, member->region, member->rpc_address);
    if (!member->logged && member->prove_pause > 8 * CHECK_EVERY_NS &&
        nm_repeat_pass(&server->members->doubts, now, &hidden)) {
        log_error("server",
                  named_is_open(server)
                      ? "a gossip member does not respond as a server and is ignored. If "
                        "it belongs to this cluster, check that its address can be "
                        "reached; otherwise protect the cluster with server.encrypt"
                      : "a gossip member does not present a server certificate and is "
                        "ignored. If it belongs to this cluster, check that its address "
                        "can be reached; if you do not know it, change the gossip key",
                  "name", member->pub.name, "address",
                  *member->region ? member->rpc_address : member->pub.host,
                  NM_REPEATED(hidden), NULL);
        member->logged = true;
    }
    member->prove_at = now + member->prove_pause;
    member->prove_pause =
        nm_backoff_double(member->prove_pause, CHECK_EVERY_NS, RECONCILE_EVERY_NS);
}

static void members_check(void *arg);

static void members_schedule_check(struct cluster_members *ms)
{
    ms->reconcile = 0;
    if (ms->server->started)
        env_timer(ms->server->env, &ms->timer, 0, members_check, ms);
}

void server_update_member(struct server *server, const struct server_member *from)
{
    struct cluster_member *member = members_find(server->members, from->name);
    const char *role = nm_map_value(&from->tags, "role");
    uint64_t hidden;

    nm_assert_loop();
    if (!member) {
        member = nm_alloc(sizeof *member);
        nm_list_add(&server->members->all, &member->item);
        if (nm_streq(role, "nomad") &&
            nm_streq(nm_map_value(&from->tags, "region"), server->o.region) &&
            nm_repeat_pass(&server->members->others, env_mono(server->env), &hidden))
            log_error("server",
                      "this region contains a server of HashiCorp Nomad. Servers of both "
                      "programs cannot form one cluster: remove one kind",
                      "name", from->name, "address", from->host, NM_REPEATED(hidden),
                      NULL);
    }
    if (!member_is_up(member) || !status_is_alive(from->status))
        member->since = env_mono(server->env);
    member_fill(server, member, from);
    member_check_proof(server, member);
    member_check_host(server, member);
    members_schedule_check(server->members);
}

void server_confirm_member(struct server *server, uint64_t id, const char *address)
{
    NM_LIST_EACH (i, &server->members->all) {
        struct cluster_member *member = NM_CONTAINER(i, struct cluster_member, item);

        if (member->id != id || !nm_streq(member->rpc_address, address))
            continue;
        member->proven = true;
        if (!member->doubted)
            continue;
        member->doubted = member->logged = false;
        members_schedule_check(server->members);
    }
}

void server_remove_member(struct server *server, const char *name)
{
    struct cluster_member *member = members_find(server->members, name);

    if (!member)
        return;
    if (member->same_region)
        form_forget_server(server, member->id);
    if (member->same_region && !status_is_alive(member->pub.status))
        server->members
            ->gone[server->members->gone_n++ % NM_COUNT(server->members->gone)] =
            member->id;
    member_free(member);
    members_schedule_check(server->members);
}

/* ---- our tags ---------------------------------------------------------------------- */
void server_tags(const struct server *server, struct nm_arena *arena, nomad_map *ret)
{
    const char *addr = server->o.rpc_address, *colon = strrchr(addr, ':');
    size_t n = (size_t)(colon - addr);
    bool six = *addr == '[';

    nm_map_set(arena, ret, "role", SERVER_ROLE);
    nm_map_set(arena, ret, SERVER_SPEAKS,
               nm_arena_printf(arena, "%d", SERVER_SPEAKS_OWN));
    nm_map_set(arena, ret, "region", server->o.region);
    nm_map_set(arena, ret, "dc", server->o.datacenter);
    nm_map_set(arena, ret, "id", server->node_id);
    nm_map_set(arena, ret, "build", NM_COMPAT_VERSION);
    nm_map_set(arena, ret, "revision", NM_VERSION);
    nm_map_set(arena, ret, "vsn", "1");
    nm_map_set(arena, ret, "raft_vsn", "3");
    nm_map_set(arena, ret, "rpc_addr", nm_arena_strn(arena, addr + six, n - 2 * six));
    nm_map_set(arena, ret, "port", nm_arena_str(arena, colon + 1));
    nm_map_set(arena, ret, "expect",
               nm_arena_printf(arena, "%d", NM_MAX(server->o.bootstrap_expect, 0)));
    if (server->o.bootstrap_expect == 1 && !consensus_is_empty(server->consensus)) {
        nm_map_set(arena, ret, "bootstrap", "1");
        nm_map_set(arena, ret, SERVER_ORIGIN, origin_format(server, arena));
    }
    if (server->o.reader)
        nm_map_set(arena, ret, "nonvoter", "1");
    if (*server->o.zone)
        nm_map_set(arena, ret, "ap_zone", server->o.zone);
    if (*server->o.upgrade_version)
        nm_map_set(arena, ret, "ap_version", server->o.upgrade_version);
}

/* ---- configuration of the cluster (leader) ----------------------------------------- */
struct members_change {
    struct server *server;
    uint64_t id;
    bool add;
    enum consensus_role role;
    /* used instead of the name if the gossip does not know the server */
    char address[CONSENSUS_ADDRESS_MAX];
};

static void member_on_changed(void *arg, const struct nm_error *error, uint64_t index)
{
    struct members_change *change = arg;
    struct cluster_member *member =
        (struct cluster_member *)(uintptr_t)member_by_id(change->server, change->id);
    const char *name = member ? member->pub.name : change->address;

    (void)index;
    if (member) {
        member->changing = false;
        if (change->add)
            member->unreachable = error && error->code == -ETIMEDOUT;
    }
    if (change->server->members->expelled == change->id)
        change->server->members->expelled = 0;
    /* Check again: the server may have come back or left meanwhile, or another server of
     * its zone may have become a voter first. */
    if (!error)
        members_schedule_check(change->server->members);
    change->server->members->reconcile =
        NM_MIN(change->server->members->reconcile,
               env_mono(change->server->env) + CHANGE_RETRY_NS);
    if (error)
        log_warn("server",
                 change->add ? "a server could not be added to the cluster"
                             : "a server could not be removed from the cluster",
                 "name", name, "reason", error->what, NULL);
    else
        log_info("server",
                 change->add && change->role != CONSENSUS_VOTER
                     ? "a server was added to the cluster as a non-voter"
                 : change->add ? "a server has joined the cluster"
                               : "a server has left the cluster",
                 "name", name, NULL);
    if (!error && !change->add && member &&
        nm_state_is(member->pub.status, NM_MEMBER_FAILED) && change->server->o.expel)
        change->server->o.expel(change->server->o.arg, name);
    free(change);
}

static void member_change_role(struct server *server, struct cluster_member *member,
                               bool add, enum consensus_role role)
{
    struct members_change *change = nm_alloc(sizeof *change);

    *change = (struct members_change){
        .server = server, .id = member->id, .add = add, .role = role
    };
    member->changing = true;
    if (add)
        consensus_add_server(server->consensus, member->id, member->rpc_address, role,
                             member_on_changed, change);
    else
        consensus_remove_server(server->consensus, member->id, member_on_changed, change);
}

/* Removes a server that the gossip does not know: it stopped before this leadership term,
 * or its machine came back as a new server. */
static void members_remove_unknown(struct server *server,
                                   const struct consensus_server *who)
{
    struct members_change *change = nm_alloc(sizeof *change);

    *change = (struct members_change){ .server = server, .id = who->id };
    snprintf(change->address, sizeof change->address, "%s", who->address);
    server->members->expelled = who->id;
    consensus_remove_server(server->consensus, who->id, member_on_changed, change);
}

/* Returns true if another server now uses the address of `who`. */
static bool server_address_is_reused(const struct server *server,
                                     const struct consensus_server *who)
{
    for (const struct cluster_member *member = member_next(server, NULL); member;
         member = member_next(server, member))
        if (member_is_up(member) && nm_streq(member->rpc_address, who->address))
            return true;
    return false;
}

/* Returns true if the server had failed or left before the gossip forgot it (force-leave
 * -prune). */
static bool server_was_forgotten(const struct cluster_members *ms, uint64_t id)
{
    for (size_t i = 0; i < NM_MIN(ms->gone_n, NM_COUNT(ms->gone)); i++)
        if (ms->gone[i] == id)
            return true;
    return false;
}

static bool server_is_dead(struct server *server, const struct consensus_server *who)
{
    const struct cluster_member *member = member_by_id(server, who->id);
    int64_t sure = server->members->led + UNKNOWN_GRACE_NS;

    if (who->id == server->id)
        return false;
    if (member && nm_state_is(member->pub.status, NM_MEMBER_FAILED)) {
        int64_t over = member->since + FAILED_GRACE_NS;

        if (env_mono(server->env) >= over)
            return true;
        server->members->reconcile = NM_MIN(server->members->reconcile, over);
    }
    if (member)
        return false;
    if (server_address_is_reused(server, who) ||
        server_was_forgotten(server->members, who->id) ||
        (env_mono(server->env) >= sure &&
         consensus_peer_silence_ns(server->consensus, who->id) >= UNKNOWN_GRACE_NS))
        return true;
    if (env_mono(server->env) < sure)
        server->members->reconcile = NM_MIN(server->members->reconcile, sure);
    return false;
}

/* Removes dead servers, so that the cluster can tolerate the next failure. A server that
 * comes back is added again. Never removes more than a minority at a time, and keeps at
 * least min_quorum voters. */
static void members_remove_dead(struct server *server, const struct consensus_server *in,
                                size_t n)
{
    const struct nm_autopilot_config *cfg = store_autopilot_config(server->store);
    int64_t voters = 0, may;

    for (size_t i = 0; i < n; i++)
        voters += in[i].role == CONSENSUS_VOTER;
    may = (voters - 1) / 2;
    for (size_t i = 0; cfg->cleanup_dead_servers && i < n; i++) {
        struct cluster_member *member =
            (struct cluster_member *)(uintptr_t)member_by_id(server, in[i].id);

        if (!server_is_dead(server, &in[i]))
            continue;
        if (in[i].role == CONSENSUS_VOTER) {
            if (may < 1 || voters - 1 < cfg->min_quorum)
                continue;
            may--;
            voters--;
        }
        if (member && !member->changing)
            member_change_role(server, member, false, CONSENSUS_VOTER);
        else if (!member && !server->members->expelled)
            members_remove_unknown(server, &in[i]);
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
member_find_predecessor(const struct server *server, const struct cluster_member *member,
                        const struct consensus_server *in, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        const struct cluster_member *old = member_by_id(server, in[i].id);

        if (in[i].id == member->id || !nm_streq(in[i].address, member->rpc_address))
            continue;
        if (in[i].id == server->id || member->unreachable)
            return NULL;
        return old && member_is_up(old) && !old->unreachable ? NULL : &in[i];
    }
    return NULL;
}

/* Returns true if the member advertises a wrong address: it never received the state, and
 * another live member has the same address. */
static bool member_has_wrong_address(const struct server *server,
                                     const struct cluster_member *member)
{
    for (const struct cluster_member *cluster_member = member_next(server, NULL);
         cluster_member && member->unreachable;
         cluster_member = member_next(server, cluster_member))
        if (cluster_member != member && member_is_up(cluster_member) &&
            nm_streq(cluster_member->rpc_address, member->rpc_address))
            return true;
    return false;
}

static void members_add_successor(struct cluster_members *ms, uint64_t id)
{
    ms->successors[ms->successors_n++ % NM_COUNT(ms->successors)] = id;
}

/* Returns the monotonic time at which the member may become a voter, which is after the
 * stabilization time. A server that replaces a voter may vote as soon as it has the
 * state, because the cluster lacks that vote until then. */
static int64_t member_stable_since(const struct server *server,
                                   const struct cluster_member *member)
{
    const struct cluster_members *ms = server->members;

    for (size_t i = 0; i < NM_MIN(ms->successors_n, NM_COUNT(ms->successors)); i++)
        if (ms->successors[i] == member->id)
            return member->since;
    return member->since +
           store_autopilot_config(server->store)->server_stabilization_time.ns;
}

static bool member_should_vote(const struct server *server,
                               const struct cluster_member *who,
                               const struct consensus_server *in, size_t n)
{
    const struct nm_autopilot_config *cfg = store_autopilot_config(server->store);
    struct vote_server all[2 * CONSENSUS_SERVERS_MAX];
    size_t count = 0, at = 0;

    for (const struct cluster_member *member = member_next(server, NULL);
         member && count < NM_COUNT(all); member = member_next(server, member)) {
        if (!member->same_region)
            continue;
        if (member == who)
            at = count;
        all[count++] = (struct vote_server){
            /* Use the lowest ID, 0, for the leader, so that it wins ties and keeps its
             * vote. */
            .id = member->id == server->id ? 0 : member->id,
            .zone = nm_s(nm_map_value(&member->pub.tags, "ap_zone")),
            .version = nm_s(nm_map_value(&member->pub.tags, "ap_version")),
            .reader = nm_map_value(&member->pub.tags, "nonvoter"),
            .alive = member_is_up(member),
            .votes = server_is_voter(in, n, member->id),
            .steady = member_stable_since(server, member) <= env_mono(server->env)
        };
    }
    return vote_wanted(all, count, at,
                       (struct vote_rules){ cfg->enable_redundancy_zones,
                                            cfg->enable_custom_upgrades &&
                                                !cfg->disable_upgrade_migration });
}

/* Transfers leadership if this server should not vote. The new leader then makes this
 * server a non-voter. */
static void server_yield_to_newer_version(struct server *server,
                                          const struct consensus_server *in, size_t n)
{
    const struct cluster_member *own = member_by_id(server, server->id);

    if (!own || member_should_vote(server, own, in, n))
        return;
    for (const struct cluster_member *member = member_next(server, NULL); member;
         member = member_next(server, member))
        if (member != own && member_is_up(member) && server_is_voter(in, n, member->id) &&
            member_should_vote(server, member, in, n)) {
            log_info("server",
                     "transferring leadership to a server of a newer "
                     "version",
                     "name", member->pub.name, NULL);
            consensus_transfer_leadership(server->consensus, member->id);
            return;
        }
}

#define FOUNDS_AGAIN                                                                     \
    "with bootstrap_expect = 1 and without other servers in server_join, this server "   \
    "would create a second cluster after the loss of its disk. Remove "                  \
    "bootstrap_expect, and restart this agent"

static void members_report_founding(struct cluster_members *members)
{
    struct consensus_server servers[CONSENSUS_SERVERS_MAX];

    if (!members->server->o.founds_again || members->has_reported_founding ||
        consensus_get_servers(members->server->consensus, servers) < 2)
        return;
    members->has_reported_founding = true;
    log_warn("server", "the cluster has several servers: " FOUNDS_AGAIN, NULL);
}

bool member_is_kept_out(const struct server *server, const struct cluster_member *member)
{
    struct consensus_server servers[CONSENSUS_SERVERS_MAX];

    return server->o.founds_again && member_is_up(member) && member->id != server->id &&
           consensus_get_servers(server->consensus, servers) == 1;
}

static void members_reconcile(struct server *server)
{
    struct consensus_server in[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(server->consensus, in);
    uint64_t hidden;

    NM_LIST_EACH (i, &server->members->all) {
        struct cluster_member *member = NM_CONTAINER(i, struct cluster_member, item);
        enum consensus_role role =
            /* A server stays a spare, without the state, if the leader was lost while
             * adding it. */
            CONSENSUS_SPARE;
        bool inside = false;

        for (size_t k = 0; k < n; k++)
            if (in[k].id == member->id) {
                inside = true;
                role = in[k].role;
            }
        if (!member->same_region || member->changing || member->id == server->id ||
            (member_is_up(member) && member_has_wrong_address(server, member)))
            continue;
        if (inside && nm_state_is(member->pub.status, NM_MEMBER_LEFT))
            member_change_role(server, member, false, CONSENSUS_VOTER);
        else if (member_is_up(member) && !inside &&
                 member_has_other_origin(server, member)) {
            if (!member->refused && /* [F3] */
                nm_repeat_pass(&server->members->apart, env_mono(server->env), &hidden))
                log_error(
                    "server",
                    "a server belongs to another cluster and cannot join; set its "
                    "bootstrap_expect to the value of this cluster, and start it with an "
                    "empty data_dir",
                    "name", member->pub.name, NM_REPEATED(hidden), NULL);
            member->refused = true;
        } else if (member_is_kept_out(server, member)) {
            if (nm_repeat_pass(&server->members->apart, env_mono(server->env), &hidden))
                log_error("server", "a further server cannot join: " FOUNDS_AGAIN, "name",
                          member->pub.name, NM_REPEATED(hidden), NULL);
        } else if (member_is_up(member) && !inside &&
                   member_is_outdated(server, member, in, n)) {
            member_report_outdated(member);
        } else if (member_is_up(member) && !inside &&
                   member_find_predecessor(server, member, in, n)) {
            const struct consensus_server *old =
                member_find_predecessor(server, member, in, n);

            if (server->members->expelled)
                continue;
            if (old->role == CONSENSUS_VOTER)
                members_add_successor(server->members, member->id);
            members_remove_unknown(server, old);
        } else if (member_is_up(member)) {
            enum consensus_role wanted = member_should_vote(server, member, in, n)
                                             ? CONSENSUS_VOTER
                                             : CONSENSUS_STANDBY;

            if (!inside || role != wanted)
                member_change_role(server, member, true, wanted);
            if (member_stable_since(server, member) > env_mono(server->env))
                server->members->reconcile = NM_MIN(server->members->reconcile,
                                                    member_stable_since(server, member));
        }
    }
    members_remove_dead(server, in, n);
    server_yield_to_newer_version(server, in, n);
}

/* ---- periodic check ---------------------------------------------------------------- */
static void members_check(void *arg)
{
    struct cluster_members *ms = arg;
    struct server *server = ms->server;
    int64_t began;

    if (server->stopping || server->dead)
        return;
    members_name_known_hosts(server);
    members_report_founding(ms);
    progress_report(server);
    server_record_cluster_version(server);
    if (!ms->outdated)
        ms->outdated = server_report_if_outdated(server);
    NM_LIST_EACH (i, &ms->all) {
        struct cluster_member *member = NM_CONTAINER(i, struct cluster_member, item);

        member_check_proof(server, member);
        if (member_check_host(server, member))
            ms->reconcile = 0;
    }
    if (server->ready &&
        (server->term != ms->term || env_mono(server->env) >= ms->reconcile ||
         ms->autopilot != store_autopilot_config(server->store)->modify_index)) {
        if (server->term != ms->term)
            ms->led = env_mono(server->env);
        ms->term = server->term;
        ms->autopilot = store_autopilot_config(server->store)->modify_index;
        began = env_mono(server->env);
        ms->reconcile = began + RECONCILE_EVERY_NS;
        members_reconcile(server);
        env_measure_since(server->env, NM_M_RPC_TIME, "leader.reconcile", NULL, began);
    } else if (consensus_is_empty(server->consensus)) {
        form_try_bootstrap(server);
    }
    env_timer(server->env, &ms->timer, CHECK_EVERY_NS, members_check, ms);
}

struct cluster_members *members_new(struct server *server)
{
    struct cluster_members *ms = nm_alloc(sizeof *ms);

    ms->server = server;
    nm_list_init(&ms->all);
    return ms;
}

void members_free(struct cluster_members *ms)
{
    if (!ms)
        return;
    env_timer_cancel(ms->server->env, &ms->timer);
    while (!nm_list_empty(&ms->all))
        member_free(NM_CONTAINER(ms->all.next, struct cluster_member, item));
    free(ms);
}
