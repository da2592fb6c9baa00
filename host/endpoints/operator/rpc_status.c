/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Status.* and Region.List: information that any server returns about itself and
 * its cluster. */
#include "endpoints/internal.h"

static void status_ping(struct srv_call *c)
{
    srv_reply(c);
}

/* Answers the call if a leader is known. Otherwise calls `fill` again later, until the
 * call's deadline. */
static void status_reply_with_leader(struct srv_call *c, void (*fill)(void *c))
{
    struct nm_error e = { 0 };

    c->waiting = false;
    if (!server_leader_address(c->s)) {
        if (env_mono(server_env(c->s)) >= c->deadline) {
            nm_fail(&e, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
            srv_fail(c, &e);
            return;
        }
        c->waiting = true;
        srv_wait_until_ready(c, c->deadline, fill);
        return;
    }
    srv_reply(c);
}

static void status_fill_leader(void *arg)
{
    struct srv_call *c = arg;
    struct nm_string_response *r = c->resp;

    r->value = nm_arena_str(c->a, nm_s(server_leader_address(c->s)));
    status_reply_with_leader(c, status_fill_leader);
}

static void status_leader(struct srv_call *c)
{
    status_fill_leader(c);
}

static void status_fill_peers(void *arg)
{
    struct srv_call *c = arg;
    struct nm_strings_response *r = c->resp;
    struct consensus_server all[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(server_consensus(c->s), all);

    r->values = (nomad_strings){ 0, NM_GET_N(c->a, 1, const char *) };
    for (size_t i = 0; i < n; i++) {
        if (all[i].role != CONSENSUS_SPARE)
            nm_strings_push(c->a, &r->values, all[i].address);
    }
    status_reply_with_leader(c, status_fill_peers);
}

static void status_peers(struct srv_call *c)
{
    status_fill_peers(c);
}

static void status_regions(struct srv_call *c)
{
    struct nm_region_list_response *r = c->resp;

    server_regions(c->s, c->a, &r->regions);
    srv_reply(c);
}

/* Adds a member as Nomad's clients expect it: with the role "nomad", and without internal
 * tags. */
static void members_add(struct srv_call *c, const struct server_member *from)
{
    struct nm_members_response *r = c->resp;
    struct nm_server_member *m = NM_NEW(c->a, nm_server_member);

    m->name = nm_arena_str(c->a, from->name);
    m->addr = nm_arena_str(c->a, from->host);
    m->port = from->port;
    m->status = nm_arena_str(c->a, from->status);
    for (uint32_t i = 0; i < from->tags.n; i++) {
        const char *v = from->tags.v[i];

        if (nm_streq(from->tags.k[i], SERVER_SPEAKS) ||
            nm_streq(from->tags.k[i], SERVER_ORIGIN))
            continue;
        nm_map_set(c->a, &m->tags, nm_arena_str(c->a, from->tags.k[i]),
                   nm_streq(v, SERVER_ROLE) ? "nomad" : nm_arena_str(c->a, v));
    }
    m->protocol_min = from->vsn[0];
    m->protocol_max = from->vsn[1];
    m->protocol_cur = from->vsn[2];
    m->delegate_min = from->vsn[3];
    m->delegate_max = from->vsn[4];
    m->delegate_cur = from->vsn[5];
    nm_list_push(c->a, &r->members, m);
}

/* Adds this server if gossip knows no members yet, for example right after the start. */
static void members_add_self(struct srv_call *c)
{
    const char *addr = server_get_options(c->s)->gossip_address,
               *colon = strrchr(addr, ':');
    size_t n = colon ? (size_t)(colon - addr) : strlen(addr);
    bool six = *addr == '[' && n > 2;
    struct server_member m = { .name = server_full_name(c->s),
                               .status = "alive",
                               .host = nm_arena_strn(c->a, addr + six, n - 2 * six),
                               .port = colon ? (int)strtol(colon + 1, NULL, 10) : 0,
                               .vsn = { 1, 5, 2, 2, 5, 4 } };

    server_tags(c->s, c->a, &m.tags);
    members_add(c, &m);
}

static void status_members(struct srv_call *c)
{
    struct nm_members_response *r = c->resp;

    r->server_name = server_get_options(c->s)->name;
    r->server_region = server_region(c->s);
    r->server_dc = server_get_options(c->s)->datacenter;
    for (const struct member *m = member_next(c->s, NULL); m; m = member_next(c->s, m))
        if (member_is_listed(c->s, m))
            members_add(c, &m->pub);
    if (!r->members.n)
        members_add_self(c);
    srv_reply(c);
}

/* Returns whether the node is connected to this server. Other servers use this to find a
 * route to the node. */
static void status_has_node_connection(struct srv_call *c)
{
    const struct nm_node_specific_request *in = c->req;
    struct nm_node_conn_query_response *r = c->resp;

    r->connected = rpc_node_known(server_rpc(c->s), in->node_id);
    srv_reply(c);
}

static void status_get_raft_stats(struct srv_call *c)
{
    struct nm_raft_stats *r = c->resp;
    struct consensus_stats st;
    char text[40];

    consensus_get_stats(server_consensus(c->s), &st);
    nm_duration_text(NM_MAX(st.last_contact_ns, 0), text);
    r->last_contact = st.last_contact_ns < 0   ? "never"
                      : st.last_contact_ns > 0 ? nm_arena_str(c->a, text)
                                               : "0";
    r->clock_ns = env_now(server_env(c->s));
    r->last_term = st.durable_term;
    r->last_index = server_state_index(c->s, st.durable_index);
    srv_reply(c);
}

/* Returns the index of the last entry that has changed a table. Each server has the same
 * value, whether it has applied the entries or has loaded a snapshot. */
static uint64_t status_get_change_index(const struct store *store)
{
    uint64_t index = 0;

    for (int table = 0; table < STORE_TABLES; table++)
        index = NM_MAX(index, store_index(store, (enum store_table)table));
    return index;
}

static void status_on_elected(struct server *s, void *arg)
{
    (void)arg;
    srv_methods(s)->election_time = server_now(s);
    srv_methods(s)->election_index = status_get_change_index(server_store(s));
}

/* Returns the values that client/node/history.c compares. */
static void status_get_history(struct srv_call *c)
{
    const struct nm_cluster_metadata *cluster = store_cluster_meta(srv_store(c));
    const struct nm_node_specific_request *in = c->req;
    struct nm_history_response *r = c->resp;

    if (cluster) {
        r->cluster_id = nm_arena_str(c->a, cluster->cluster_id);
        r->create_time = cluster->create_time;
    }
    if (server_is_ready(c->s)) {
        r->election_time = srv_methods(c->s)->election_time;
        r->election_index = srv_methods(c->s)->election_index;
    }
    r->has_node = store_node(srv_store(c), nm_s(in->node_id)) != NULL;
    r->meta.index = status_get_change_index(srv_store(c));
    srv_reply(c);
}

void rpc_status_init(struct server *s)
{
    static const struct srv_row rows[] = {
        { RPC_status_ping, status_ping },
        { RPC_status_leader, status_leader },
        { RPC_status_peers, status_peers },
        { RPC_status_members, status_members },
        { RPC_status_regions, status_regions },
        { RPC_status_has_node_conn, status_has_node_connection },
        { RPC_status_raft_stats, status_get_raft_stats },
        { RPC_status_history, status_get_history },
    };

    srv_register(s, rows, NM_COUNT(rows));
    server_leader_hook(s, "history", status_on_elected, NULL, NULL);
}
